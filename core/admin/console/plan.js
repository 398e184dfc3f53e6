// The plan and the result of an undo. The node adds up the pages and states the facts; this module
// adds the local times, and the advice that names a control of the console.

import { get, post } from "./api.js";
import { bytes, count, describeOddPrefix, exactTime, nameNodes, number, timeWithAge } from "./format.js";
import { h } from "./ui.js";

/** A bucket may have millions of objects in each list. `mews undo --dry-run` prints all. */
const LISTED_MAX = 100;

/** How often a page is repeated after a 503, at intervals of a second. */
const RETRIES_MAX = 30;

async function fetchPage(request, signal) {
  for (let retries = 0; ; retries += 1) {
    try {
      return await post("UndoDeletions", request, {}, { signal });
    } catch (error) {
      if (error.status !== 503 || retries === RETRIES_MAX) throw error;
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

/**
 * Requests all pages, and passes each to `visit`. Resolves with the last summary, and with the
 * first objects of each list.
 */
export async function readPages(request, signal, visit) {
  const lists = { returning: [], omitted: [], undated: [] };
  let [page, formerBucket] = [null, null];
  do {
    page = await fetchPage({ ...request, summarize: true, cursor: page?.next }, signal);
    const undated = page.undated.concat(page.returning.filter((object) => object.mayBeDeletedLater).map(({ key }) => key));
    for (const [name, items] of Object.entries({ returning: page.returning, omitted: page.omitted, undated })) {
      lists[name].push(...items.slice(0, LISTED_MAX - lists[name].length));
    }
    formerBucket ??= page.formerBucket;
    visit(page);
  } while (page.next);
  return { ...page.summary, lists, formerBucket, target: page.target, now: Date.parse(page.time) };
}

export const formatKey = (key) => h("code", {}, h("bdi", {}, key));

const QUOTA_ADVICE = "Raise the quota of the bucket or of its owner's key";

/** Follows the fact of this kind. */
const ADVICE = {
  overwrittenKept: "To restore the earlier contents, see the times below.",
  changedNewest: "If they were written by ransomware, use the earlier contents instead.",
  publicAcls: "To keep it, allow access below.",
  exposed: "Such objects will be restored only if you allow access below.",
  skipped: `${QUOTA_ADVICE}, then repeat the undo.`,
  overQuota: `${QUOTA_ADVICE} first.`,
};

const WARNING_KINDS = ["recordsPurged", "missingNode", "skipped", "overQuota"];

/** Resolves with the elements of the facts that `isWanted` accepts. */
export async function showFacts({ facts, target, now }, { prefix }, isWanted = () => true) {
  const hasNodes = facts.some(({ parts }) => parts.some(({ kind }) => kind === "node"));
  // Without the status, the IDs identify the nodes as well.
  const nameOf = nameNodes(hasNodes ? await get("GetClusterStatus").then(({ nodes }) => nodes, () => []) : []);
  const formats = { text: String, key: formatKey, node: nameOf, time: (time) => timeWithAge(time, now), exactTime };
  const formatParts = (parts) => parts.map(({ kind, value }) => formats[kind](value));
  const advise = (kind) => (kind === "unmatchedPrefix" ? describeOddPrefix(target.name, prefix) : ADVICE[kind]);
  return facts.filter(({ kind }) => isWanted(kind)).map(({ kind, parts, items, unlisted }) => h("div", {},
    h("p", { class: WARNING_KINDS.includes(kind) && "warning" }, formatParts(parts), " ", advise(kind)),
    items.length > 0 && h("ul", {},
      items.map((item) => h("li", {}, formatParts(item))),
      unlisted > 0 && h("li", {}, `and ${number(unlisted)} more`))));
}

/** `rows` are the keys and remarks of the first of `total` objects. */
function listObjects(label, rows, total) {
  return rows.length > 0 && h("details", { open: rows.length <= 10 },
    h("summary", {}, `${label}: ${count(total, "object")}`),
    h("ul", {}, rows.map(([key, remark]) => h("li", {}, formatKey(key), `: ${remark}`))),
    total > rows.length && h("p", { class: "hint" }, `Showing the first ${number(rows.length)}. Use `, h("code", {}, "mews undo --dry-run"), " to list them all."));
}

/** The objects that are left out or lack a date. */
export function listExceptions({ lists, omitted, undated, restored }) {
  return [
    listObjects("Included, but possibly outside the period", lists.undated.map((key) => [key, "may have been deleted or overwritten later"]), undated),
    listObjects(restored > 0 ? "Skipped or restored in an older version" : "Skipped", lists.omitted.map(({ key, message }) => [key, message]), omitted),
  ];
}

export function listReturning({ lists, planned, target, now }) {
  // An undo replaces no object in another bucket.
  const describeFate = (isOverwritten) => (isOverwritten && target.state === "same" ? "; replaces the current contents" : "");
  const describe = ({ key, size, lastModified, isOverwritten }) => [key, `${bytes(size)}, from ${timeWithAge(lastModified, now)}${describeFate(isOverwritten)}`];
  return listObjects("To be restored", lists.returning.map(describe), planned);
}
