// One object: preview, properties, versions, and a link to share it.

import { download, endpoints, getAll, keySession, permits, post, presignLink, readSetting, s3, text } from "./api.js";
import { bucketName, isGranted, loadBucket } from "./buckets.js";
import { baseName, bytes, checkPath, localHint, number, time, timeWithSeconds } from "./format.js";
import { CancelledError, copyObject, listVersions } from "./operations.js";
import { buildPreview } from "./preview.js";
import { protectionSettings } from "./protection.js";
import { restoreEntries } from "./restore.js";
import { badge, button, confirm, confirmWork, copyable, dialog, field, h, select, table, toast } from "./ui.js";
import { describeWayBack, restoreEarlierContents, runDeletion } from "./undo.js";

const VERSIONS_SHOWN = 200;

/**
 * While versioning is suspended, each write replaces the version without an ID. Resolves with that
 * version if restoring another would destroy it. The page may be outdated, so this asks again.
 */
async function findEndangeredVersion(bucket, { key, versionId }) {
  const [versions, versioning] = await Promise.all([listVersions(bucket, { key }), readSetting(bucket, "versioning")]);
  if (text(versioning, "Status") === "Enabled" || versionId === "null") return undefined;
  return versions.find((version) => version.versionId === "null" && !version.isDeleted);
}

/** Calls `changed` after a version was restored, and `redraw` after one was deleted. */
function versionTable(bucket, key, all, mayWrite, { changed, redraw }) {
  const restore = async ({ versionId }) => {
    const lost = await findEndangeredVersion(bucket.id, { key, versionId });
    const isConfirmed = !lost || await confirm({
      title: "Replace a version?",
      text: `Versioning is suspended, so restoring replaces the version from ${timeWithSeconds(lost.modified)} (${bytes(lost.size)}) instead of keeping it. To keep it, enable versioning or download it first.`,
      action: "Replace",
    });
    if (!isConfirmed) return;
    await copyObject(bucket.id, { key, versionId }, key);
    toast("Version restored.");
    changed();
  };
  const remove = (version) => {
    const submit = async () => {
      // While versioning is suspended, each write gets this ID.
      if (version.versionId === "null") {
        const present = (await listVersions(bucket.id, { key })).find(({ versionId }) => versionId === "null");
        if (present?.modified !== version.modified || present.etag !== version.etag) throw new Error("This version has been replaced since you opened the file. Open it again.");
      }
      await s3("DELETE", bucket.id, { key, versionId: version.versionId });
      redraw();
    };
    const next = version.isLatest && all[1];
    const revival = next && !next.isDeleted ? `The version from ${timeWithSeconds(next.modified)} will become the current version. ` : "";
    return confirm({ title: "Delete this version?", text: `${revival}This cannot be undone.`, action: "Delete", submit });
  };
  const small = (label, version, action) => button(label, () => action(version), { class: "small", "aria-label": `${label} the version from ${timeWithSeconds(version.modified)}` });
  const save = ({ versionId }) => download(bucket.id, key, { versionId });
  const columns = [
    { label: "Modified", main: true, cell: ({ modified, isLatest }) => [timeWithSeconds(modified), isLatest && [" ", badge("current", "good")]] },
    { label: "Size", number: true, cell: ({ size, isDeleted }) => (isDeleted ? "deleted" : bytes(size)) },
    {
      label: "Actions",
      cell: (version) => h("span", { class: "row" },
        !version.isDeleted && small("Download", version, save),
        mayWrite && !version.isDeleted && !version.isLatest && small("Restore", version, restore),
        mayWrite && small("Delete", version, remove)),
    },
  ];
  const newest = all.slice(0, VERSIONS_SHOWN);
  return [h("h3", {}, "Versions"), table(columns, newest), all.length > newest.length && h("small", {}, `Showing the newest ${newest.length} of ${number(all.length)}`)];
}

/** The access keys that can sign a link, as options. An empty ID stands for a new key, because all others may be missing or expired. */
async function listSigners(bucket, key) {
  // Without this list, the node refuses an expired key when it creates the link.
  const known = permits("ListKeys") ? await getAll("ListKeys") : [];
  const expired = new Set(known.filter((each) => each.expired).map(({ id }) => id));
  const usable = bucket.keys.filter((grants) => isGranted({ grants }, "read", key) && !expired.has(grants.accessKeyId));
  const readers = usable.map(({ accessKeyId, name }) => [accessKeyId, name || accessKeyId]);
  return permits("CreateKey", "AllowBucketKey") ? [...readers, ["", "A new read-only key for this bucket"]] : readers;
}

async function share(bucket, key) {
  // A session with an access key signs the link itself.
  const signers = keySession.get() ? null : await listSigners(bucket, key);
  if (signers?.length === 0) return toast("Sharing requires an access key that can read this object, and your token is not allowed to create one. Ask an administrator.", "warning");
  let newKey = null;
  const createSigner = async () => {
    // A retry after an error must not create a second key.
    newKey ??= await post("CreateKey", { name: `links-${bucketName(bucket)}` });
    const { keys } = await post("AllowBucketKey", { bucketId: bucket.id, accessKeyId: newKey.accessKeyId, permissions: { read: true } });
    bucket.keys = keys;
    return newKey.accessKeyId;
  };
  const { s3: endpoint } = await endpoints();
  const lives = [["3600", "an hour"], ["86400", "a day"], ["604800", "a week"]];
  const created = await dialog({
    title: "Share a link",
    action: "Create the link",
    body: [
      h("p", {}, "Anyone with the link can download the object until it expires.", !signers && " The link stops working earlier if your access key does."),
      field("Valid for", select("expires", lives, "86400")),
      signers && field("Signed by", select("key", signers), "The link is signed with an access key and stops working if that key expires or is deleted."),
      field("S3 endpoint", h("input", { name: "endpoint", value: endpoint ?? "", type: "url" }), `Use an address that the recipient can reach. ${localHint(endpoint)}`),
    ],
    submit: async (values) => {
      const [endpoint, expiresInSecs] = [values.endpoint.trim(), Number(values.expires)];
      if (!signers) return presignLink(bucket.id, key, endpoint, expiresInSecs);
      const accessKeyId = values.key || (await createSigner());
      return post("CreateShareLink", { bucketId: bucket.id, key, accessKeyId, endpoint, expiresInSecs });
    },
  });
  if (created) await dialog({ title: "Link", cancel: "Done", body: [copyable(created.url), h("p", {}, `Valid until ${time(created.expiration)}.`)] });
}

/**
 * Asks before a deletion. `deleteObjects` gets the progress, and returns the message of the notice.
 * The other options are those of `runDeletion`. Resolves with true if the deletion has begun.
 */
export async function confirmDeletion(bucket, { title, warning = "", scopes, refresh }, deleteObjects) {
  const describeOutcome = () => (bucket.versioning === "Enabled" ? "Old versions are kept. To restore them, turn on “Show deleted”." : describeWayBack(bucket.undoReach));
  const outcome = h("span", {}, describeOutcome());
  let hasBegun = false;
  const work = async (progress) => {
    const wasVersioned = bucket.versioning === "Enabled";
    // The page may be outdated, and a deletion without versioning removes the current version.
    Object.assign(bucket, await loadBucket(bucket.id));
    outcome.textContent = describeOutcome();
    if (wasVersioned && bucket.versioning !== "Enabled") {
      throw new Error("Nothing was deleted, because versioning has been suspended since you loaded the page. The current versions may now be removed. To delete anyway, click “Delete” again.");
    }
    await runDeletion(bucket, { name: bucketName(bucket), scopes, refresh }, () => {
      if (progress.signal.aborted) throw new CancelledError(0, "object", "deleted");
      hasBegun = true;
      return deleteObjects(progress);
    });
  };
  await confirmWork({ title, text: [warning, outcome], action: "Delete", work });
  return hasBegun;
}

/** S3 has no renaming: the object is copied, and then deleted. */
async function rename(bucket, key, changed) {
  const folder = key.slice(0, key.length - baseName(key).length);
  const fileName = baseName(key).replace(/\/$/, "");
  const input = (name, value) => h("input", { name, value, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const body = [
    field("Name", input("name", fileName), bucket.versioning && "Existing versions remain at the old path."),
    field("Folder", input("folder", folder), "Change it to move the file, as in photos/2026/. Leave empty for the top of the bucket."),
  ];
  const submit = async (values) => {
    if (!values.name) throw new Error("Enter a name.");
    const name = values.folder.replace(/[^/]$/, "$&/") + values.name + (values.name.endsWith("/") ? fileName : "");
    if (name === key) throw new Error("Enter a different name or folder.");
    // Another client may have given the present folder an odd name.
    checkPath(name.startsWith(folder) ? name.slice(folder.length) : name);
    const etag = await copyObject(bucket.id, { key }, name, { "if-none-match": "*" }).catch((error) => {
      throw error.status === 412 ? new Error("An object with this name already exists, or the original has just changed.") : error;
    });
    // Somebody may have replaced the object since the copy.
    await s3("DELETE", bucket.id, { key }, { headers: { "if-match": etag } }).catch((error) => {
      throw new Error(`The object was copied to “${name}”, but “${key}” could not be deleted: ${error.message}`);
    });
    return name;
  };
  const target = await dialog({ title: "Rename", action: "Rename", body, submit });
  if (!target) return;
  toast(`The file is now ${bucketName(bucket)}/${target}.`);
  changed();
}

const HEADERS = { "content-type": "Type", "cache-control": "Cache-Control", "content-encoding": "Encoding", etag: "ETag", "x-amz-server-side-encryption": "Encryption", "x-amz-storage-class": "Storage class" };

function properties(request, path) {
  const all = request.getAllResponseHeaders().trim().split("\r\n").map((line) => line.split(/: (.*)/s, 2));
  const known = all.filter(([name]) => HEADERS[name]).map(([name, value]) => [HEADERS[name], value]);
  const own = all.filter(([name]) => name.startsWith("x-amz-meta-")).map(([name, value]) => [name.slice(11), value]);
  const first = [["Path", path], ["Size", bytes(Number(request.getResponseHeader("content-length")))], ["Modified", time(request.getResponseHeader("last-modified"))]];
  return h("dl", { class: "properties" }, [...first, ...known, ...own].map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

/** The content of an object's dialog. `changed` closes it, `redraw` shows it again, and `markStale` only updates the list. */
async function describeObject(bucket, entry, { changed, redraw, markStale, refresh }) {
  const { key, name } = entry;
  const mayWrite = isGranted(bucket, "write", key);
  const remove = async () => {
    const deleteObject = () => s3("DELETE", bucket.id, { key }).then(() => "Deleted.");
    if (await confirmDeletion(bucket, { title: `Delete “${name}”?`, scopes: [{ key }], refresh }, deleteObject)) changed();
  };
  const restoreEarlier = async (head) => {
    if (await restoreEarlierContents(bucket.id, key, head.getResponseHeader("last-modified"))) changed();
  };
  const restore = async () => {
    await restoreEntries(bucket.id, [entry]);
    changed();
  };
  const problem = (what) => (error) => h("p", { class: "empty" }, `${what}: ${error.message}`);
  const deleteButton = mayWrite && button("Delete", remove, { class: "danger" });
  const showCurrent = async (head) => {
    const [shown, settings] = await Promise.all([buildPreview(bucket.id, entry, head).catch(problem("No preview")), protectionSettings(bucket, key, head, mayWrite, redraw)]);
    return [
      shown,
      h("p", { class: "row" },
        button("Download", () => download(bucket.id, key), { class: "primary" }),
        permits("CreateShareLink") && button("Share", () => share(bucket, key)),
        mayWrite && button("Rename", () => rename(bucket, key, changed)),
        // With versioning, the list of versions below has them.
        bucket.versioning !== "Enabled" && bucket.undoReach && permits("UndoDeletions") && button("Earlier contents", () => restoreEarlier(head)),
        deleteButton),
      h("div", { class: "facts" }, properties(head, `${bucketName(bucket)}/${key}`), h("div", {}, settings)),
    ];
  };
  // A response to HEAD has no message. The status 400 is that of an object with SSE-C.
  const showRefusal = (error) => {
    if (error.status === 404) {
      markStale();
      return h("p", { class: "empty" }, "This file no longer exists.");
    }
    return [
      error.status === 400 ? h("p", { class: "empty" }, "This object can only be read by a client that has its encryption key.") : problem("Cannot be read")(error),
      h("p", { class: "row" }, deleteButton),
    ];
  };
  let versionList = null;
  let isDeleted = entry.isDeleted;
  if (bucket.versioning) {
    try {
      const versions = await listVersions(bucket.id, entry);
      isDeleted = versions[0]?.isDeleted;
      if (isDeleted && !entry.isDeleted) markStale();
      versionList = versions.length > 0 && versionTable(bucket, key, versions, mayWrite, { changed, redraw });
    } catch (error) {
      if (error.isSignedOut) throw error;
      versionList = problem("Cannot list the versions")(error);
    }
  }
  const current = isDeleted
    ? h("p", { class: "row" }, badge("deleted", "bad"), mayWrite && button("Restore", restore, { class: "primary" }))
    : await s3("HEAD", bucket.id, { key }).then(showCurrent, showRefusal);
  return [current, versionList];
}

/** Opens an object, from which the buttons and the arrow keys lead to its neighbours in `files`. Calls `refresh` if the list is outdated afterwards. */
export async function openObject(bucket, entry, files, refresh) {
  let [at, isStale, isClosed, draws] = [files.indexOf(entry), false, false, 0];
  const [title, position, content] = [h("span"), h("span", { class: "hint", role: "status" }), h("div", { class: "object" })];
  const markStale = () => {
    isStale = true;
    // A slow change may end after the dialog has closed.
    if (isClosed) refresh();
  };
  const changed = () => {
    markStale();
    content.closest("dialog")?.close();
  };
  const redraw = () => {
    markStale();
    return draw();
  };
  const draw = async () => {
    const own = (draws += 1);
    // The buttons still belong to the object before.
    content.inert = true;
    const parts = await describeObject(bucket, files[at], { changed, redraw, markStale, refresh });
    if (own !== draws) return;
    title.textContent = files[at].name;
    position.textContent = `${number(at + 1)} of ${number(files.length)}`;
    content.replaceChildren(...parts.flat(Infinity).filter(Boolean));
    content.inert = false;
    if (content.isConnected && !content.closest("dialog").contains(document.activeElement)) content.closest("dialog").querySelector("button").focus();
  };
  const move = (step) => {
    at = (at + step + files.length) % files.length;
    draw();
  };
  const control = (symbol, label, action) => button(symbol, action, { class: "small", "aria-label": label });
  const arrows = files.length > 1 && [control("←", "Previous file", () => move(-1)), position, control("→", "Next file", () => move(1))];
  const controls = h("span", { class: "row" }, arrows, control("✕", "Close", () => content.closest("dialog").close()));
  await draw();
  // The session may have ended meanwhile.
  if (document.querySelector(".login")) return;
  const closed = dialog({ title: [title, controls], cancel: null, isWide: true, body: content });
  content.closest("dialog").addEventListener("keydown", ({ key, target }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step && arrows && !target.matches("video, audio")) move(step);
  });
  await closed;
  isClosed = true;
  if (isStale) refresh();
}
