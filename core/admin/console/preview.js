// The preview of an object: a picture, a player, or the beginning of a text.

import { objectLink, s3 } from "./api.js";
import { bytes } from "./format.js";
import { guessKind } from "./icons.js";
import { h } from "./ui.js";

/** How much of a text is shown. */
const TEXT_SHOWN = 65536;

/** The types to try for objects that were stored without one. */
const GUESSED_TYPES = { picture: "image/png", text: "text/plain", code: "text/plain" };

const describeLack = (text) => h("p", { class: "empty" }, text);

/** A link lasts ten minutes, so after an error the player continues with a new one. */
async function buildPlayer(tag, createLink) {
  let failedAt = null;
  const onerror = async () => {
    // A player that has not loaded the new link yet is back at zero.
    const position = player.readyState > 0 ? player.currentTime : failedAt ?? 0;
    const isPlaying = !player.paused;
    if (position === failedAt) return player.replaceWith(describeLack("The browser cannot play this file, or it no longer exists."));
    failedAt = position;
    try {
      Object.assign(player, { src: await createLink(), currentTime: position, autoplay: isPlaying });
    } catch (error) {
      player.replaceWith(describeLack(`Cannot continue to play: ${error.message}`));
    }
  };
  const player = h(tag, { src: await createLink(), controls: true, preload: "metadata", class: "preview", onerror });
  return player;
}

/** Text that is no UTF-8 mostly comes from Windows: UTF-16 with a byte order mark, or Latin-1. */
function decodeText(content, isComplete) {
  const decode = (encoding, fatal) => new TextDecoder(encoding, { fatal }).decode(content, { stream: !isComplete });
  if (content[0] === 0xff && content[1] === 0xfe) return decode("utf-16le");
  try {
    return decode("utf-8", true);
  } catch {
    return decode("windows-1252");
  }
}

/** `head` is the response to HEAD. */
export async function buildPreview(bucket, entry, head) {
  const { key } = entry;
  const [stored, size] = [head.getResponseHeader("content-type") ?? "", Number(head.getResponseHeader("content-length"))];
  const type = stored.endsWith("/octet-stream") ? GUESSED_TYPES[guessKind(entry)] ?? "" : stored;
  const createLink = () => objectLink(bucket, key);
  if (/^image\/(png|jpeg|gif|webp|avif)\b/.test(type)) {
    const onerror = ({ target }) => target.replaceWith(describeLack("No preview: the browser cannot display this image."));
    return h("img", { src: await createLink(), alt: "", class: "preview", onerror });
  }
  if (/^(video|audio)\//.test(type)) return buildPlayer(type.split("/")[0], createLink);
  // A range of an encoded text cannot be decoded.
  if (size > 0 && !head.getResponseHeader("content-encoding") && /^text\/|\b(json|xml|yaml|toml|javascript|x-sh)\b/.test(type)) {
    const headers = { range: `bytes=0-${TEXT_SHOWN - 1}` };
    const { response } = await s3("GET", bucket, { key }, { type: "blob", headers });
    const text = decodeText(new Uint8Array(await response.arrayBuffer()), size <= TEXT_SHOWN);
    return [h("pre", { class: "preview", tabindex: 0 }, text), size > TEXT_SHOWN && h("small", {}, `Showing the first ${bytes(TEXT_SHOWN)}`)];
  }
  return describeLack("No preview for this file type.");
}
