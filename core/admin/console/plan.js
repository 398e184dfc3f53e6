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
    signal.throwIfAborted();
    try {
      // The node would finish an aborted page of the work, and nobody would know its result.
      return await post("UndoDeletions", request, {}, { signal: request.dryRun ? signal : undefined });
    } catch (error) {
      if (error.status !== 503 || retries === RETRIES_MAX) throw error;
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

/** The facts that are of no interest for each of many selected entries. */
const FACTS_OF_ONE_SCOPE = ["deleted", "deletedEarlier", "afterPeriod", "unmatchedPrefix"];

const SUMMED_FIELDS = ["planned", "overwritten", "restored", "publicAcls", "exposed", "changed", "omitted", "undated"];

/** Adds up the summaries of several scopes. It offers no other times, which would apply to all of them. */
function addSummaries(total, summary) {
  const facts = new Map(total?.facts.map((fact) => [fact.id, fact]));
  for (const fact of summary.facts.filter(({ kind }) => !FACTS_OF_ONE_SCOPE.includes(kind))) {
    const id = JSON.stringify(fact);
    if (facts.has(id) || facts.size < LISTED_MAX) facts.set(id, { ...fact, id, scopes: (facts.get(id)?.scopes ?? 0) + 1 });
  }
  return {
    ...Object.fromEntries(SUMMED_FIELDS.map((name) => [name, (total?.[name] ?? 0) + summary[name]])),
    facts: [...facts.values()],
    needsChoiceOfContents: Boolean(total?.needsChoiceOfContents) || summary.needsChoiceOfContents,
    overwrites: [],
  };
}

/**
 * Requests all pages, and passes each to `visit`, with the summary so far. Resolves with the last
 * summary, and with the first objects of each list. Each of the `scopes`, a `key` or a `prefix`, is
 * an undo of its own.
 */
export async function readPages({ scopes = [{}], ...request }, signal, visit) {
  const lists = { returning: [], omitted: [], undated: [] };
  let [page, formerBucket, summary] = [null, null, null];
  for (const scope of scopes) {
    const earlier = summary;
    do {
      page = await fetchPage({ ...request, ...scope, summarize: true, cursor: page?.next }, signal);
      const undated = page.undated.concat(page.returning.filter((object) => object.mayBeDeletedLater).map(({ key }) => key));
      for (const [name, items] of Object.entries({ returning: page.returning, omitted: page.omitted, undated })) {
        lists[name].push(...items.slice(0, LISTED_MAX - lists[name].length));
      }
      formerBucket ??= page.formerBucket;
      summary = scopes.length > 1 ? addSummaries(earlier, page.summary) : page.summary;
      visit({ ...page, summary });
    } while (page.next);
  }
  return { ...summary, lists, formerBucket, target: page.target, now: Date.parse(page.time) };
}

/** The node writes its counts without separators, unlike the console. */
export const groupDigits = (text) => text.replaceAll(/\b\d{4,}(?= objects\b)/g, (digits) => number(Number(digits)));

export const formatKey = (key) => h("code", {}, h("bdi", {}, key));

const QUOTA_ADVICE = "Raise the quota of the bucket or of its owner's key";

/** Follows the fact of this kind. */
const ADVICE = {
  overwrittenKept: "To restore the earlier contents, see the times below.",
  changedNewest: "If they were written by ransomware, use the earlier contents instead.",
  alreadyRestored: "If no undo has done that, open such a file and click “Earlier contents”.",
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
  // The end of a period has a margin for the clocks of other nodes, so it may lie ahead.
  const formatTime = (time) => (Date.parse(time) > now ? "now" : timeWithAge(time, now));
  const formats = { text: groupDigits, key: formatKey, node: nameOf, time: formatTime, exactTime };
  const formatParts = (parts) => parts.map(({ kind, value }) => formats[kind](value));
  const advise = (kind) => (kind === "unmatchedPrefix" ? describeOddPrefix(target.name, prefix) : ADVICE[kind]);
  const countScopes = (kind, scopes) => scopes > 1 && kind !== "bucket" && `This applies to each of ${number(scopes)} entries. `;
  return facts.filter(({ kind }) => isWanted(kind)).map(({ kind, parts, items, unlisted, scopes }) => h("div", {},
    h("p", { class: WARNING_KINDS.includes(kind) && "warning" }, formatParts(parts), " ", countScopes(kind, scopes), advise(kind)),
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
