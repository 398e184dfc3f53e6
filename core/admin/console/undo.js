// Brings deleted and overwritten objects back from the trash and the snapshots, as `mews undo` does: a choice, a plan, and the work.

import { get, post } from "./api.js";
import { bytes, count, nameNodes, number, quoteForShell, time } from "./format.js";
import { checkbox, confirmWork, dialog, field, h, select, showWork, toast } from "./ui.js";

/** The deletions of a request can be older than its entry in the history, and the clocks of nodes differ. */
const MARGIN_MS = 60 * 1000;

const CHOICES_MAX = 5;

/** The age of the time that the dialog suggests. */
const SUGGESTED_AGE_MS = 60 * 60 * 1000;

/** A bucket may have millions of objects in each list. `mews undo --dry-run` prints all. */
const LISTED_MAX = 100;

/** How often a page is repeated after a 503, at intervals of a second. */
const RETRIES_MAX = 30;

const COUNTERS = ["publicAcls", "exposed", "expired", "written", "outdated", "deletedEarlier", "rewritten"];

const AMOUNTS = ["deleted", "overwritten", "restored", "shortLived", "growth"];

/** Resolves with the time `since` which the console can undo deletions, and `hasTrash`; or with null. A token may lack the status. */
export async function loadReach(options) {
  try {
    const { undo } = await get("GetClusterStatus", {}, options);
    const [since] = [undo?.since, undo?.trashSince].filter(Boolean).sort();
    return since && undo.isAvailable ? { since, hasTrash: Boolean(undo.trashSince) } : null;
  } catch (error) {
    if (error.name === "AbortError" || error.isSignedOut) throw error;
    console.info(error);
    return null;
  }
}

/** For the question before a deletion. */
export function describeWayBack(reach) {
  if (!reach) return "This cannot be undone.";
  return reach.hasTrash ? "“Undo deletions” can bring objects back, by default for four days." : "“Undo deletions” can bring back only objects that are older than a day.";
}

/** Whether an entry of the history is a deletion that an undo reaches. The work of a lifecycle rule is no accident. */
export function isUndoable({ kind, actorKind, bucketId, time }, reach) {
  return Boolean(reach && bucketId) && kind === "deletion" && actorKind !== "lifecycle" && Date.parse(time) >= Date.parse(reach.since);
}

/** The newest groups of deletions in a bucket, newest first. Without the history, the operator enters a time. */
export async function findDeletions(bucketId, reach, prefix) {
  try {
    const { entries } = await post("ListHistory", { kind: "deletion", bucket: bucketId, prefix: prefix || undefined, group: true });
    return entries.filter((entry) => isUndoable(entry, reach)).slice(-CHOICES_MAX).reverse();
  } catch (error) {
    if (error.refusal !== "OutOfScope") throw error;
    return [];
  }
}

function describeChoice(entry) {
  const begun = entry.firstTime ?? entry.time;
  const actor = entry.actorName ?? entry.actorId ?? "somebody without a key";
  return [new Date(Date.parse(begun) - MARGIN_MS).toISOString(), `${time(begun)}: ${count(entry.count ?? 1, "object")}, by ${actor}`];
}

/** Resolves with the body of `UndoDeletions`, or with undefined if the dialog was cancelled. */
function askForRequest(bucketId, name, deletions, folder) {
  const input = (name, type = "text") => h("input", { name, type, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const choices = [...deletions.map(describeChoice), ["", "Another time"]];
  const choice = select("choice", choices, choices[0][0]);
  const ownTime = input("ownTime", "datetime-local");
  ownTime.value = time(Date.now() - SUGGESTED_AGE_MS).replace(" ", "T");
  ownTime.disabled = deletions.length > 0;
  choice.addEventListener("change", () => (ownTime.disabled = choice.value !== ""));
  const prefixInput = input("prefix");
  prefixInput.value = folder;
  const body = [
    deletions.length > 0 && field("Deletion", choice, "Later deletions are undone, too."),
    field("Deleted since", ownTime),
    field("Only below the prefix", prefixInput, "Empty: all objects."),
    checkbox("Also bring back the earlier contents of overwritten objects", "overwrite"),
    field("Into another bucket", input("to"), "Empty: the same bucket. A bucket that does not exist is created."),
  ];
  const submit = ({ choice, ownTime, prefix, overwrite, to }) => {
    if (!choice && !ownTime) throw new Error("Enter a time before the deletion.");
    const since = choice || new Date(ownTime).toISOString();
    return { bucketId, since, prefix: prefix || undefined, to: to.trim() || undefined, overwrite: Boolean(overwrite) };
  };
  return dialog({ title: `Undo deletions in ${name}`, action: "Show the plan", body, submit });
}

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

/** `gaps` has the nodes and the latest end of each kind. */
function addGap(gaps, { node, kind, until }) {
  gaps[kind] ??= { nodes: new Set(), end: 0 };
  gaps[kind].nodes.add(node);
  gaps[kind].end = Math.max(gaps[kind].end, until ? Date.parse(until) : Infinity);
}

/** Behind a load balancer, a node of 0.6.0 may answer, which lacks these fields. */
const PAGE_DEFAULTS = { shortLived: { objects: 0, bytes: 0 }, growth: { objects: 0, bytes: 0 }, rewritten: 0, returning: [], gaps: [] };

function addPage(sums, page) {
  for (const name of AMOUNTS) {
    sums[name].objects += page[name].objects;
    sums[name].bytes += page[name].bytes;
  }
  for (const name of COUNTERS) sums[name] += page[name];
  for (const text of page.publicSettings) sums.publicSettings.add(text);
  sums.omittedObjects += page.omitted.length;
  sums.tooNew += page.omitted.filter(({ reason }) => reason === "too-new").length;
  sums.omitted.push(...page.omitted.slice(0, LISTED_MAX - sums.omitted.length));
  sums.returning.push(...page.returning.slice(0, LISTED_MAX - sums.returning.length));
  for (const gap of page.gaps) addGap(sums.gaps, gap);
  Object.assign(sums.missingNodes, page.missingNodes);
  // The times have one format, so their texts sort like them.
  if (page.lastEarlierDeletion > sums.lastEarlierDeletion) sums.lastEarlierDeletion = page.lastEarlierDeletion;
  [sums.firstRewrite] = [sums.firstRewrite, page.firstRewrite].filter(Boolean).sort();
  sums.quotaRoom ??= page.quotaRoom;
  sums.hasTrash ||= page.hasTrash;
  sums.isShortened ||= page.isShortened;
  sums.hasVersions ||= page.hasVersions;
  sums.oldestSnapshot ??= page.oldestSnapshot;
  sums.formerBucket ??= page.formerBucket;
  sums.target = page.target;
}

/** Requests all pages, and resolves with their sums. `visit` gets the sums and the page after each. */
async function sumPages(request, signal, visit) {
  const sums = {
    ...Object.fromEntries(COUNTERS.map((name) => [name, 0])),
    ...Object.fromEntries(AMOUNTS.map((name) => [name, { objects: 0, bytes: 0 }])),
    returning: [],
    gaps: {},
    publicSettings: new Set(),
    omitted: [],
    omittedObjects: 0,
    tooNew: 0,
    missingNodes: {},
    lastEarlierDeletion: "",
  };
  let cursor;
  do {
    const page = await fetchPage({ ...request, cursor }, signal);
    addPage(sums, { ...PAGE_DEFAULTS, ...page });
    visit(sums, page);
    cursor = page.next;
  } while (cursor);
  return sums;
}

function describeQuota({ growth, quotaRoom }) {
  const findExcess = (unit) => growth[unit] - (quotaRoom?.[unit] ?? Infinity);
  const lacking = [findExcess("objects") > 0 && count(findExcess("objects"), "object"), findExcess("bytes") > 0 && bytes(findExcess("bytes"))].filter(Boolean);
  return lacking.length > 0 && `A quota is too small by ${lacking.join(" and ")}, so some objects will be refused. First raise the quota of the bucket, or of its owner's key.`;
}

/** A field for a time has no milliseconds, so exact times need the command. */
function formatOverwrite(bucket, since, { prefix, to }) {
  const formatOption = (name, value) => (value ? ` --${name} ${quoteForShell(value)}` : "");
  return `mews undo ${quoteForShell(bucket)} --since ${since} --overwrite${formatOption("prefix", prefix)}${formatOption("to", to)}`;
}

function describeRewrites({ rewritten, firstRewrite, target }, request) {
  const command = formatOverwrite(target.state === "same" ? target.name : request.bucketId, firstRewrite, request);
  return [`Created since then, and then overwritten: ${count(rewritten, "object")}. For their earlier contents, first try a later time, such as ${time(firstRewrite)}, or run `, h("code", {}, command)];
}

function describePlan(plan, request) {
  const { since, overwrite } = request;
  const oldestSnapshot = Date.parse(plan.oldestSnapshot);
  const trashStart = plan.hasTrash ? plan.gaps["not-kept"]?.end ?? 0 : Infinity;
  const { deleted, overwritten, target } = plan;
  const formatAmount = (amount) => `${count(amount.objects, "object")}, ${bytes(amount.bytes)}`;
  const fate = overwrite ? "Their earlier contents come back." : "They stay as they are.";
  return [
    deleted.objects > 0 ? `Deleted since ${time(since)}: ${formatAmount(deleted)}. They come back.` : `Deleted since ${time(since)}: nothing to bring back.`,
    plan.shortLived.objects > 0 && `Of these, created since then: ${formatAmount(plan.shortLived)}. They may include temporary files and locks.`,
    overwritten.objects > 0 && `Overwritten since then: ${formatAmount(overwritten)}. ${fate}`,
    target.state === "new" && `The bucket ${target.name} is created for them: private, and without permissions.`,
    target.state === "other" && `They go into the bucket ${target.name}. Nothing is replaced there.`,
    plan.tooNew > 0 && `In neither the trash nor a snapshot: ${count(plan.tooNew, "object")}.`,
    plan.written > 0 && `New since then: ${count(plan.written, "object")}. They stay.${plan.hasTrash ? "" : " Any object under a day old that they have replaced cannot come back."}`,
    plan.firstRewrite && describeRewrites(plan, request),
    plan.outdated > 0 && `Changed after that time, and then deleted: ${count(plan.outdated, "object")}. They come back as they were before. For their last contents, choose a later time.`,
    plan.deletedEarlier > 0 && `Deleted before that time: ${count(plan.deletedEarlier, "object")}${plan.lastEarlierDeletion && `, the last at ${time(plan.lastEarlierDeletion)}`}. For them, choose an earlier time.`,
    plan.expired > 0 && `Expired by a lifecycle rule: ${count(plan.expired, "object")}. They do not come back. If the rule is a mistake, remove it first.`,
    plan.publicAcls > 0 && `With a public ACL: ${count(plan.publicAcls, "object")}. They come back private, unless you allow the access below.`,
    plan.exposed > 0 && `Would get new readers: ${count(plan.exposed, "object")}. They do not come back, unless you allow the access below.`,
    ...Array.from(plan.publicSettings, (text) => `The reason: ${text}.`),
    describeQuota(plan),
    !plan.hasTrash && deleted.objects + (overwrite ? overwritten.objects : 0) > 0 && "An object that was changed after its last daily snapshot may come back with its earlier contents.",
    plan.isShortened && "A nearly full disk has shortened the undo, so some objects may have lost their data.",
    oldestSnapshot > Date.parse(since) && oldestSnapshot <= trashStart && `The oldest snapshot is from ${time(plan.oldestSnapshot)}. Earlier deletions cannot be undone.`,
    plan.hasVersions && "Only the current version of each object comes back.",
  ].filter(Boolean).map((text) => h("p", {}, text));
}

/** `rows` are the keys and remarks of the first of `total` objects. */
function listObjects(label, rows, total) {
  return rows.length > 0 && h("details", { open: rows.length <= 10 },
    h("summary", {}, `${label}: ${count(total, "object")}`),
    h("ul", {}, rows.map(([key, remark]) => h("li", {}, h("code", {}, h("bdi", {}, key)), `: ${remark}`))),
    total > rows.length && h("p", { class: "hint" }, `These are the first ${number(rows.length)}. `, h("code", {}, "mews undo --dry-run"), " lists all."));
}

const describeReturning = ({ key, size, lastModified, isOverwritten }) => [key, `${bytes(size)}, from ${time(lastModified)}${isOverwritten ? "; replaces the present contents" : ""}`];

function describeGap(kind, { nodes, end }, nameOf) {
  const names = Array.from(nodes, (id) => nameOf(id)).join(", ");
  const until = end === Infinity ? "now" : time(end);
  if (kind === "metadata-evicted") return h("p", { class: "warning" }, `For lack of room or after damage, ${names} dropped records of deletions and overwrites in this bucket up to ${until}. Objects may be missing, or come back with earlier contents, without being named.`);
  if (kind === "data-evicted") return h("p", {}, `For lack of room, ${names} freed some data that was deleted up to ${until}. The undo names each object that has lost its data; the plan cannot.`);
  return h("p", {}, `The trash of ${names} does not cover deletions and overwrites before ${until}. An object that was lost before then, and was under a day old, may be missing or come back with earlier contents.`);
}

/** The objects that do not come back, the missing nodes, and these gaps of the trash. */
async function describeMissing({ omitted, omittedObjects, missingNodes, hasTrash, restored }, gaps) {
  const missing = Object.entries(missingNodes);
  // Without the status, the IDs identify the nodes as well.
  const nameOf = nameNodes(missing.length + gaps.length > 0 ? await get("GetClusterStatus").then(({ nodes }) => nodes, () => []) : []);
  return [
    ...gaps.map(([kind, gap]) => describeGap(kind, gap, nameOf)),
    ...missing.map(([id, reason]) => h("p", { class: "warning" }, `The snapshots or the trash of ${nameOf(id)} are missing (${reason}). They may have further or newer objects.`)),
    listObjects(hasTrash && restored.objects > 0 ? "Left out, or back in an older version" : "Left out", omitted.map(({ key, message }) => [key, message]), omittedObjects),
  ].filter(Boolean);
}

/** Adds its reversal to `reversals` before the first write. Each attempt has one, which covers only the objects that it replaces. */
async function runWork(request, total, reversals, { signal, report }) {
  let reversal = null;
  const done = await sumPages(request, signal, ({ restored }, page) => {
    if (page.isWaiting) return report("Waiting for a snapshot, so that this undo can be reversed.");
    if (request.overwrite && page.target.state === "same" && !reversal) {
      reversal = formatOverwrite(page.target.name, page.time, request);
      reversals.push(reversal);
    }
    report(`${number(restored.objects)} of ${count(total, "object")}.${reversal ? ` To reverse this: ${reversal}` : ""}`);
  });
  return { ...done, total };
}

/** The latest attempt is reversed first. */
const describeReversals = (reversals) => reversals.map((command) => h("p", {}, "To reverse this: ", h("code", {}, command))).reverse();

function describeFormerBucket({ target, formerBucket }) {
  if (target.state !== "new") return [];
  const keys = formerBucket?.grants.map(({ accessKeyId }) => accessKeyId) ?? [];
  return [
    h("p", {}, `The bucket ${target.name} is private, and has no permissions, lifecycle rules, events or default retention. Set them on its page.`),
    keys.length > 0 && h("p", {}, `These access keys could use it: ${keys.join(", ")}.`),
  ].filter(Boolean);
}

async function showResult(plan, done, reversals) {
  const isShort = done.omittedObjects === 0 && done.restored.objects < done.total;
  const title = `${count(done.restored.objects, "object is", "objects are")} back.`;
  const body = [
    isShort && h("p", { class: "warning" }, `The plan had ${count(done.total, "object")}. An earlier attempt or a client has written the others, or the nodes no longer keep them.`),
    ...await describeMissing(done, Object.entries(done.gaps).filter(([kind]) => kind === "metadata-evicted")),
    ...describeFormerBucket(plan),
    ...describeReversals(reversals),
  ].filter(Boolean);
  if (body.length === 0) return toast(title);
  await dialog({ title, body, cancel: "Close", isWide: true });
}

/** Leads through an undo. `deletions` are the entries of the history to choose from, and `folder` is the suggested prefix. Resolves with true if the work has begun. */
export async function undoDeletions(bucketId, name, deletions, folder = "") {
  const request = await askForRequest(bucketId, name, deletions, folder);
  if (!request) return false;
  const plan = await showWork("Making the plan", ({ signal, report }) =>
    sumPages({ ...request, dryRun: true }, signal, ({ deleted }) => report(`${count(deleted.objects, "deleted object")} so far.`)));
  const title = `Undo deletions in ${name}`;
  const planned = plan.deleted.objects + (request.overwrite ? plan.overwritten.objects : 0);
  const details = [
    ...describePlan(plan, request),
    ...await describeMissing(plan, Object.entries(plan.gaps)),
    listObjects("Coming back", plan.returning.map(describeReturning), planned),
  ].filter(Boolean);
  if (planned + plan.exposed === 0) {
    await dialog({ title, body: details, cancel: "Close", isWide: true });
    return false;
  }
  const access = checkbox("Allow this access: keep public ACLs, and bring back the objects that get new readers", "allowAccess", false);
  if (plan.publicAcls + plan.exposed > 0) details.push(access);
  let hasBegun = false;
  const reversals = [];
  const work = (progress) => {
    const allowAccess = access.querySelector("input").checked;
    const exposed = allowAccess ? plan.exposed : 0;
    if (planned + exposed === 0) throw new Error("Without this access, no object comes back.");
    hasBegun = true;
    // Each request with `overwrite` costs a snapshot.
    const overwrite = request.overwrite && plan.overwritten.objects + exposed > 0;
    return runWork({ ...request, overwrite, allowAccess }, planned + exposed, reversals, progress);
  };
  const done = await confirmWork({ title, details, action: "Bring them back", work });
  if (done) await showResult(plan, done, reversals);
  else if (reversals.length > 0) await dialog({ title: "The undo was interrupted", body: describeReversals(reversals), cancel: "Close", isWide: true });
  return hasBegun;
}
