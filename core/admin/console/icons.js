// The kinds of files, and their icons.

import { svg } from "./ui.js";

const SHEET = "M6 3h8l5 5v13H6zM14 3v5h5";

/** The outline of each kind on a grid of 24 by 24, and its extensions. */
const KINDS = {
  folder: ["M3 5h7l2 3h9v11H3z"],
  picture: ["M3 5h18v14H3zM3 17l5-6 5 5 3-3 5 5M16 8.5v1", "avif gif jpeg jpg png webp"],
  // Pictures that the console does not show.
  graphic: ["M3 5h18v14H3zM3 17l5-6 5 5 3-3 5 5", "bmp cr2 dng heic ico nef psd svg tif tiff"],
  video: ["M3 5h18v14H3zM10 9l5 3-5 3z", "avi m4v mkv mov mp4 webm"],
  audio: ["M9 18V6l10-2v12M9 18a2.5 2.5 0 1 1 0-.1M19 16a2.5 2.5 0 1 1 0-.1", "aac flac m4a mp3 ogg opus wav"],
  text: [`${SHEET}M9 13h7M9 17h7`, "csv log md rst txt"],
  code: ["M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14", "c conf css go html ini js json nix py rs sh sql toml ts xml yaml yml"],
  document: [`${SHEET}M9 12h7v6H9z`, "doc docx epub odp ods odt pdf ppt pptx xls xlsx"],
  archive: ["M3 4h18v5H3zM5 9v11h14V9M10 13h4", "7z bz2 deb gz iso rar rpm tar tgz xz zip zst"],
  file: [SHEET],
};

const BY_EXTENSION = new Map(Object.entries(KINDS).flatMap(([kind, [, extensions]]) => extensions?.split(" ").map((each) => [each, kind]) ?? []));

/** By the name, because listings have no content types. */
export const guessKind = ({ name, isFolder }) => (isFolder ? "folder" : BY_EXTENSION.get(/\.(\w+)$/.exec(name)?.[1].toLowerCase()) ?? "file");

export function drawIcon(entry) {
  const kind = guessKind(entry);
  return svg("svg", { class: `icon icon-${kind}`, viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: KINDS[kind][0] }));
}
