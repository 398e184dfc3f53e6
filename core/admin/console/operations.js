// Operations on objects that take several requests: listing, copying, deleting, restoring and archiving.

import { AS_STORED, decodeKey, elements, s3, sendXml, text, xml } from "./api.js";
import { baseName, bytes, count, crc32, number } from "./format.js";
import { ZIP_BYTES_MAX, ZIP_FILES_MAX, ZipWriter } from "./zip.js";

/** The limit of S3 for one request. */
const DELETE_MAX = 1000;

export const folderEntry = (key) => ({ key, name: baseName(key), isFolder: true, size: -1, modified: "" });

function parseEntry(element) {
  const key = decodeKey(text(element, "Key"));
  return {
    key,
    name: baseName(key),
    isFolder: false,
    isDeleted: element.tagName === "DeleteMarker",
    isLatest: text(element, "IsLatest") !== "false",
    versionId: text(element, "VersionId"),
    etag: text(element, "ETag"),
    size: Number(text(element, "Size") ?? 0),
    modified: text(element, "LastModified"),
  };
}

/** The pages of a listing: of objects, or of all `versions` and delete markers. */
export async function* listPages(bucket, { prefix, delimiter, versions, signal }) {
  const parameters = { ...(versions ? { versions: "" } : { "list-type": 2 }), prefix, delimiter, "encoding-type": "url" };
  for (let marker = {}; marker; ) {
    const { responseXML: page } = await s3("GET", bucket, { ...parameters, ...marker }, { signal });
    const folders = elements(page, "CommonPrefixes").map((element) => folderEntry(decodeKey(text(element, "Prefix"))));
    // In the order of the listing, the newest version of a key first. Its times are whole seconds, so they give no order.
    const files = Array.from(page.querySelectorAll("Contents, Version, DeleteMarker"), parseEntry);
    if (text(page, "IsTruncated") !== "true") marker = null;
    else if (versions) marker = { "key-marker": decodeKey(text(page, "NextKeyMarker")), "version-id-marker": text(page, "NextVersionIdMarker") };
    else marker = { "continuation-token": text(page, "NextContinuationToken") };
    yield { entries: [...folders, ...files], hasMore: marker !== null };
  }
}

/** All versions and delete markers of an object, or of the objects in a folder. */
export async function listVersions(bucket, { key, isFolder }, signal) {
  const all = [];
  for await (const { entries } of listPages(bucket, { prefix: key, versions: true, signal })) {
    const own = entries.filter((entry) => isFolder || entry.key === key);
    all.push(...own);
    if (own.length < entries.length) break;
  }
  return all;
}

/** The objects of entries, page by page, with all that are in their folders. */
async function* expandFolders(bucket, entries, signal) {
  yield entries.filter(({ isFolder, isDeleted }) => !isFolder && !isDeleted);
  for (const { key } of entries.filter(({ isFolder }) => isFolder)) {
    for await (const page of listPages(bucket, { prefix: key, signal })) yield page.entries;
  }
}

/**
 * Deletes objects, or versions if they have a `versionId`. Returns the keys of those that stay, with the reasons.
 * It cannot be cancelled, because the node would finish an aborted request, and nobody would know its result.
 */
async function deleteObjects(bucket, objects) {
  // XML cannot represent all control characters.
  const isPlain = ({ key }) => [...key].every((each) => each >= " " && each !== "\ufffe" && each !== "\uffff");
  const problems = [];
  for (const { key, versionId } of objects.filter((object) => !isPlain(object))) {
    await s3("DELETE", bucket, { key, versionId }).catch((error) => {
      if (error.status !== 403) throw error;
      problems.push({ key, reason: error.message });
    });
  }
  const plain = objects.filter(isPlain);
  const toElement = ({ key, versionId }) => xml("Object", [xml("Key", key), ...(versionId ? [xml("VersionId", versionId)] : [])]);
  for (let at = 0; at < plain.length; at += DELETE_MAX) {
    const request = xml("Delete", [...plain.slice(at, at + DELETE_MAX).map(toElement), xml("Quiet", "true")]);
    const { responseXML } = await sendXml("POST", bucket, { delete: "" }, request);
    problems.push(...elements(responseXML, "Error").map((error) => ({ key: text(error, "Key"), reason: text(error, "Message") })));
  }
  return problems;
}

/** Work that the user has stopped. Its message says how far it got. */
export class CancelledError extends Error {
  constructor(done, noun, verb) {
    super(`Cancelled. ${count(done, `${noun} was`, `${noun}s were`)} already ${verb}.`);
    this.done = done;
  }
}

/** Deletes pages of objects, and returns their number. Goes on after a refusal, and fails at the end. A key with a refused version keeps its current one. */
async function deletePages(bucket, pages, noun, { signal, report }) {
  let [deleted, refused, first] = [0, 0, null];
  const refusedKeys = new Set();
  const deleteBatch = async (listed) => {
    signal?.throwIfAborted();
    const objects = listed.filter(({ key, isLatest }) => !isLatest || !refusedKeys.has(key));
    const problems = await deleteObjects(bucket, objects);
    for (const { key } of problems) refusedKeys.add(key);
    deleted += objects.length - problems.length;
    refused += listed.length - objects.length + problems.length;
    first ??= problems[0];
    report(`${count(deleted, noun)} deleted`);
  };
  try {
    for await (const listed of pages) {
      for (let at = 0; at < listed.length; at += DELETE_MAX) await deleteBatch(listed.slice(at, at + DELETE_MAX));
    }
  } catch (error) {
    throw error.name === "AbortError" ? new CancelledError(deleted, noun, "deleted") : error;
  }
  if (refused > 0) throw new Error(`${count(refused, noun)} could not be deleted. ${first.key}: ${first.reason}`);
  return deleted;
}

export function deleteEntries(bucket, entries, progress) {
  async function* listKeys() {
    // Without their version IDs, so that versioning keeps them.
    for await (const objects of expandFolders(bucket, entries, progress.signal)) yield objects.map(({ key }) => ({ key }));
  }
  return deletePages(bucket, listKeys(), "object", progress);
}

/** The current version of a key is deleted after all its others, so that no refusal or interruption makes an older one current. */
export function deleteAllVersions(bucket, progress) {
  async function* listInOrder() {
    let waiting = [];
    for await (const { entries, hasMore } of listPages(bucket, { versions: true, signal: progress.signal })) {
      const current = [...waiting, ...entries.filter(({ isLatest }) => isLatest)];
      // The versions of the last key may continue on the next page.
      waiting = hasMore ? current.splice(-1) : [];
      yield entries.filter(({ isLatest }) => !isLatest);
      yield current;
    }
  }
  return deletePages(bucket, listInOrder(), "version", progress);
}

/** Whether any key begins with this prefix. False for an access key that may not list it. */
export async function hasKeysBelow(bucket, prefix) {
  try {
    const { value } = await listPages(bucket, { prefix, delimiter: "/" }).next();
    return value.entries.length > 0;
  } catch (error) {
    if (error.status !== 403 || error.isSignedOut) throw error;
    return false;
  }
}

/** Resolves with false if the folder exists. Its key may hold data, which must not be replaced. */
export async function createFolder(bucket, key) {
  // Browsers add a Cache-Control to a conditional request that has none, and S3 would store it.
  const headers = { "if-none-match": "*", "cache-control": "", "x-amz-checksum-crc32": crc32([]) };
  return s3("PUT", bucket, { key }, { body: "", headers }).then(() => true, (error) => (error.status === 412 ? false : Promise.reject(error)));
}

/**
 * The deleted objects that have a version to restore, also those in folders. Each has its `key`,
 * the time at which it was `deleted`, and the delete `markers` that hide that version.
 */
export async function listRestorable(bucket, entries, signal) {
  const objects = [];
  for (const entry of entries.filter(({ isFolder, isDeleted }) => isFolder || isDeleted)) {
    for (const [key, versions] of Map.groupBy(await listVersions(bucket, entry, signal), ({ key }) => key)) {
      const newest = versions.findIndex(({ isDeleted }) => !isDeleted);
      if (newest > 0) objects.push({ key, deleted: versions[newest - 1].modified, markers: versions.slice(0, newest) });
    }
  }
  return objects;
}

/** Removes the delete markers of objects from `listRestorable`, and copies nothing. */
export async function restoreObjects(bucket, objects, { signal, report }) {
  for (let at = 0; at < objects.length; at += DELETE_MAX) {
    if (signal?.aborted) throw new CancelledError(at, "object", "restored");
    report(`${number(at)} of ${count(objects.length, "object")} restored`);
    const markers = objects.slice(at, at + DELETE_MAX).flatMap(({ markers }) => markers);
    const [problem] = await deleteObjects(bucket, markers);
    if (problem) throw new Error(`${problem.key}: ${problem.reason}`);
  }
}

/** Why one object cannot be read, by status. Other errors concern all objects. */
const OMISSION_REASONS = {
  400: "it is encrypted with a customer-provided key (SSE-C)",
  403: "access is denied",
  404: "it has since been deleted",
  500: "the node cannot read it",
};

/** A ZIP archive of entries, with their paths below `prefix`. `notes` names the omitted and renamed files, as does the file `notesPath` in it. */
export async function archiveEntries(bucket, prefix, entries, { signal, report }) {
  const objects = [];
  let size = 0;
  for await (const page of expandFolders(bucket, entries, signal)) {
    for (const object of page) {
      objects.push(object);
      size += object.size;
    }
    if (size > ZIP_BYTES_MAX || objects.length > ZIP_FILES_MAX) {
      throw new Error(`A ZIP archive holds at most ${ZIP_BYTES_MAX / 1e9} GB and ${number(ZIP_FILES_MAX)} files. Select fewer files, or use an S3 client such as rclone.`);
    }
  }
  if (objects.length === 0) throw new Error("The selection contains only deleted files. Restore them first.");
  // An object with data is no folder, whatever its name.
  const paths = objects.map(({ key, size }) => (size > 0 ? key.replace(/\/$/, "/_") : key).slice(prefix.length));
  const [zip, omitted, renamed] = [new ZipWriter(paths), [], []];
  for (const [at, { key, modified }] of objects.entries()) {
    report(`File ${number(at + 1)} of ${number(objects.length)}, ${bytes(size)} in total`);
    try {
      const { response } = await s3("GET", bucket, { key, ...AS_STORED }, { type: "blob", signal });
      const path = await zip.add(paths[at], response, modified);
      if (prefix + path !== key) renamed.push(`Renamed ${JSON.stringify(key)} to ${JSON.stringify(path)}.`);
    } catch (error) {
      if (signal.aborted || error.isSignedOut) throw error;
      if (!OMISSION_REASONS[error.status]) throw new Error(`${key}: ${error.message}`, { cause: error });
      omitted.push(`Left out ${JSON.stringify(key)}: ${OMISSION_REASONS[error.status]}.`);
    }
  }
  if (omitted.length === objects.length) throw new Error(`None of the files could be read. ${omitted[0]}`);
  const notes = [...omitted, ...renamed];
  const notesPath = notes.length > 0 && (await zip.add("ARCHIVE-NOTES.txt", new Blob(notes.map((note) => `${note}\n`)), Date.now()));
  return { archive: zip.finish(), notes, notesPath };
}

/** The canned ACL that has the grants of this document, unless it is private. */
function findCannedAcl(document) {
  const grants = (group, permission) =>
    elements(document, "Grant").some((grant) => text(grant, "URI")?.endsWith(`/${group}`) && text(grant, "Permission") === permission);
  if (grants("AllUsers", "WRITE")) return "public-read-write";
  if (grants("AllUsers", "READ")) return "public-read";
  return grants("AuthenticatedUsers", "READ") ? "authenticated-read" : null;
}

/** Copies an object or a version with all its properties, and returns its ETag. S3 itself copies only metadata and tags. */
export async function copyObject(bucket, { key, versionId }, target, condition = {}) {
  const [head, acl] = await Promise.all([s3("HEAD", bucket, { key, versionId }), s3("GET", bucket, { key, versionId, acl: "" })]);
  const etag = head.getResponseHeader("etag");
  const names = ["server-side-encryption", "storage-class", "website-redirect-location", "object-lock-legal-hold"];
  // S3 refuses a retention that has ended.
  if (new Date(head.getResponseHeader("x-amz-object-lock-retain-until-date")) > Date.now()) names.push("object-lock-mode", "object-lock-retain-until-date");
  const kept = [...names.map((name) => [`x-amz-${name}`, head.getResponseHeader(`x-amz-${name}`)]), ["x-amz-acl", findCannedAcl(acl.responseXML)]];
  const headers = {
    ...Object.fromEntries(kept.filter(([, value]) => value)),
    ...condition,
    "x-amz-copy-source": `/${bucket}/${encodeURIComponent(key)}${versionId ? `?versionId=${encodeURIComponent(versionId)}` : ""}`,
    "x-amz-copy-source-if-match": etag,
  };
  await s3("PUT", bucket, { key: target }, { headers });
  return etag;
}
