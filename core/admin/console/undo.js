// Brings deleted and overwritten objects back from the trash and the snapshots, as `mews undo` does: a choice, a plan, and the work.

import { get, permits, post } from "./api.js";
import { bytes, count, exactTime, nameNodes, number, quoteForShell, time, timeWithAge } from "./format.js";
import { addHours, chooseDestination, countOverwrites, selectHours } from "./overwrites.js";
import { button, checkbox, confirmWork, dialog, field, h, select, showWork, toast } from "./ui.js";

/** The deletions of a request can be older than its entry in the history, and the clocks of nodes differ. */
const MARGIN_MS = 60 * 1000;

/** A longer pause between two deletions ends a burst. */
const PAUSE_MS = 60 * 1000;

/** The newest spans of earlier deletions that a plan keeps. They cover at least a week. */
const SPANS_MAX = 7 * 24 * 60;

/** If more objects were changed before their deletion, ransomware is likely, and the operator must choose their contents. */
const HARMLESS_CHANGES_MAX = 10;

const WITH_OVERWRITE = "Because overwritten objects are included, all objects are restored as they were at the start of the period.";

const UNKNOWN_START = "The start of these deletions is no longer in the history, so they may have begun earlier.";

const OVERWRITE_ADVICE = "If you suspect ransomware, open the objects below and run the first command whose object is damaged, which also reverts later edits and deletions:";

/** The number of short-lived objects, and of changed ones, that a plan names. */
const EXAMPLES_MAX = 5;

/** The age of the time that the dialog suggests. */
const SUGGESTED_AGE_MS = 60 * 60 * 1000;

/** A bucket may have millions of objects in each list. `mews undo --dry-run` prints all. */
const LISTED_MAX = 100;

/** How often a page is repeated after a 503, at intervals of a second. */
const RETRIES_MAX = 30;

const COUNTERS = ["publicAcls", "exposed", "expired", "written", "outdated", "changed", "deletedEarlier", "deletedLater", "overwrittenLater"];

const AMOUNTS = ["deleted", "overwritten", "restored", "shortLived", "skipped", "growth"];

/** Resolves with the time `since` which the console can undo deletions, and `hasTrash`; null if it cannot, and undefined if that is unknown. */
export async function loadReach(options) {
  try {
    const { undo } = await get("GetClusterStatus", {}, options);
    const [since] = [undo.since, undo.trashSince].filter(Boolean).sort();
    return since ? { since, hasTrash: Boolean(undo.trashSince) } : null;
  } catch (error) {
    if (error.name === "AbortError" || error.isSignedOut) throw error;
    console.info(error);
    return undefined;
  }
}

/** For the question before a deletion. */
export function describeWayBack(reach) {
  if (reach === undefined) return "Only an administrator can undo this: by default for four days, unless the undo is off.";
  if (!reach) return "This cannot be undone.";
  return reach.hasTrash ? "“Undo deletions” can restore objects, by default for four days." : "“Undo deletions” can restore only objects that are more than a day old.";
}

/** Whether an entry of the history is a deletion that an undo reaches. The work of a lifecycle rule is no accident. */
export function isUndoable({ kind, actorKind, bucketId, time }, reach) {
  return Boolean(reach && bucketId) && kind === "deletion" && actorKind !== "lifecycle" && Date.parse(time) >= Date.parse(reach.since);
}

/** The `bursts` that the node offers, and its `warnings`. If the token lacks the history, the operator enters a time. */
async function loadMenu(filter) {
  try {
    const { bursts = [], warnings, expiries } = await post("ListHistory", { ...filter, bursts: true });
    return { bursts, warnings, expiries };
  } catch (error) {
    if (error.refusal !== "OutOfScope") throw error;
    return { bursts: [], warnings: [] };
  }
}

function describeBurst({ entry, isStartUnknown }) {
  const begun = entry.firstTime ?? entry.time;
  const minutes = Math.floor((Date.parse(entry.time) - Date.parse(begun)) / 60000);
  const length = minutes > 0 ? ` in ${count(minutes, "minute")}` : "";
  const actor = entry.actorName ?? entry.actorId ?? "an anonymous client";
  return `${timeWithAge(begun)}: ${count(entry.count ?? 1, "object")}${length}, by ${actor}${isStartUnknown ? " (start no longer in the history)" : ""}`;
}

/** A field for a time has no milliseconds, so exact times need the command. */
function formatCommand(bucket, { since, until, asDeleted, overwrite, prefix, to }) {
  const formatOption = (name, value) => value && `--${name} ${quoteForShell(value)}`;
  const flags = [formatOption("until", until), asDeleted && "--as-deleted", overwrite && "--overwrite", formatOption("prefix", prefix), formatOption("to", to)];
  return [`mews undo ${quoteForShell(bucket)} --since ${since}`, ...flags.filter(Boolean)].join(" ");
}

function describeExpiries({ entry, since, until, isStartUnknown }, prefix) {
  const loss = isStartUnknown ? ", and possibly more that require an earlier --since" : "";
  const command = formatCommand(entry.bucketId, { since, until, prefix, asDeleted: true });
  return h("p", { class: "hint" }, `Expired by lifecycle rules: ${count(entry.count ?? 1, "object")}${loss}. To undo all deletions in that period, remove the rule and run `, h("code", {}, command));
}

/** The fields have whole minutes, and the last minute counts in full. */
function parsePeriod({ since, until }) {
  if (!since) throw new Error("Enter a time before the deletion.");
  if (until && until < since) throw new Error("“Deleted until” is earlier than “Deleted since”. Swap the two times.");
  return { since: new Date(since).toISOString(), until: until ? new Date(Date.parse(until) + 59999).toISOString() : undefined };
}

/** Resolves with a choice, whose `request` is the body of `UndoDeletions`, or with undefined if the dialog was cancelled. */
function askForChoice(bucketId, name, { bursts, warnings, expiries }, { prefix = "", prefersNewest }) {
  const input = (name, type = "text") => h("input", { name, type, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const newest = bursts.findIndex(({ entry }) => bursts.every((other) => other.entry.time <= entry.time));
  const choices = bursts.map((burst, at) => [String(at), describeBurst(burst) + (at === newest ? " (newest)" : "")]);
  const choice = select("choice", [...choices, ["other", "Another time"]], String(prefersNewest ? newest : 0));
  const sinceInput = input("since", "datetime-local");
  sinceInput.value = time(Date.now() - SUGGESTED_AGE_MS).replace(" ", "T");
  const ownTimes = [field("Deleted since", sinceInput), field("Deleted until", input("until", "datetime-local"), "Leave empty to include everything up to now.")];
  const toggleOwnTimes = () => ownTimes.forEach((element) => (element.hidden = choice.value !== "other"));
  toggleOwnTimes();
  choice.addEventListener("change", toggleOwnTimes);
  const prefixInput = input("prefix");
  prefixInput.value = prefix;
  const body = [
    bursts.length > 0 && field("Deletion", choice),
    expiries && describeExpiries(expiries, prefix),
    ...warnings.map((text) => h("p", { class: "warning" }, text)),
    h("p", { class: "hint" }, "For overwritten objects, choose your own time, or run ", h("code", {}, formatCommand(bucketId, { since: "0s", prefix }), " --dry-run")),
    ...ownTimes,
    field("Limit to prefix", prefixInput, "Leave empty for all objects."),
    checkbox("Also restore the earlier contents of overwritten objects", "overwrite"),
    field("Restore into another bucket", input("to"), "Leave empty to use the same bucket. The bucket is created if it does not exist."),
  ];
  const submit = (values) => {
    const burst = bursts[values.choice];
    const { since, until, isStartUnknown } = burst ?? parsePeriod(values);
    const request = { bucketId, since, until, prefix: values.prefix || undefined, to: values.to.trim() || undefined, overwrite: Boolean(values.overwrite) };
    if (burst && !request.overwrite) request.asDeleted = true;
    return { request, isStartUnknown, note: burst && request.overwrite && WITH_OVERWRITE };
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

/** Adds the spans of a page to those so far, and joins them up to the pauses. */
function joinSpans(known, ofPage) {
  const spans = known.concat(ofPage.map(({ first, last }) => ({ first: Date.parse(first), last: Date.parse(last) })));
  const joined = [];
  for (const span of spans.sort((a, b) => a.first - b.first)) {
    const previous = joined.at(-1);
    if (previous && span.first <= previous.last + PAUSE_MS) previous.last = Math.max(previous.last, span.last);
    else joined.push(span);
  }
  return joined.slice(-SPANS_MAX);
}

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
  const listMarked = (mark) => page.returning.filter((object) => object[mark]).map(({ key }) => key);
  sums.changedKeys = sums.changedKeys.concat(listMarked("isChanged")).slice(0, EXAMPLES_MAX);
  sums.earlierSpans = joinSpans(sums.earlierSpans, page.earlierSpans);
  sums.now = Date.parse(page.time);
  const undated = page.undated.concat(listMarked("mayBeDeletedLater"));
  sums.undatedObjects += undated.length;
  sums.undated.push(...undated.slice(0, LISTED_MAX - sums.undated.length));
  const examples = sums.examples.concat(page.returning.filter(({ isShortLived }) => isShortLived));
  sums.examples = examples.sort((a, b) => Boolean(b.isPublic) - Boolean(a.isPublic)).slice(0, EXAMPLES_MAX);
  sums.publicSince ??= page.publicSince;
  for (const gap of page.gaps) addGap(sums.gaps, gap);
  Object.assign(sums.missingNodes, page.missingNodes);
  // The times have one format, so their texts sort like them.
  if (page.lastEarlierDeletion > sums.lastEarlierDeletion) sums.lastEarlierDeletion = page.lastEarlierDeletion;
  if (page.earlierGapUntil > sums.earlierGapUntil) sums.earlierGapUntil = page.earlierGapUntil;
  addHours(sums.keptOverwrites, page.keptOverwrites);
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
    examples: [],
    changedKeys: [],
    earlierSpans: [],
    keptOverwrites: new Map(),
    undated: [],
    undatedObjects: 0,
    gaps: {},
    publicSettings: new Set(),
    omitted: [],
    omittedObjects: 0,
    tooNew: 0,
    missingNodes: {},
    lastEarlierDeletion: "",
    earlierGapUntil: "",
  };
  let cursor;
  do {
    const page = await fetchPage({ ...request, cursor }, signal);
    addPage(sums, page);
    visit(sums, page);
    cursor = page.next;
  } while (cursor);
  return sums;
}

function describeQuota({ growth, quotaRoom }) {
  const findExcess = (unit) => growth[unit] - (quotaRoom?.[unit] ?? Infinity);
  const lacking = [findExcess("objects") > 0 && count(findExcess("objects"), "object"), findExcess("bytes") > 0 && bytes(findExcess("bytes"))].filter(Boolean);
  return lacking.length > 0 && `A quota is too small by ${lacking.join(" and ")}, so some objects will be rejected. Raise the quota of the bucket or of its owner's key first.`;
}

/** If the plan exceeds a quota, it skips the short-lived objects, which would take the room of older ones. */
async function makePlan(request, progress) {
  const report = ({ deleted }) => progress.report(`${count(deleted.objects, "deleted object")} so far.`);
  const plan = await sumPages({ ...request, dryRun: true }, progress.signal, report);
  const exceedsQuota = Boolean(describeQuota(plan));
  if (!exceedsQuota || plan.shortLived.objects === 0) return plan;
  const smallerPlan = await sumPages({ ...request, dryRun: true, skipShortLived: true }, progress.signal, report);
  return { ...smallerPlan, skipShortLived: true };
}

const formatAmount = (amount) => `${count(amount.objects, "object")} (${bytes(amount.bytes)})`;

const formatKey = (key) => h("code", {}, h("bdi", {}, key));

function describeSkipped({ skipped }) {
  return skipped.objects > 0 && `A quota is too small to restore everything, so the undo skips ${formatAmount(skipped)} created in this period. Raise the quota of the bucket or of its owner's key, then repeat the undo.`;
}

function describeDeleted({ deleted, now }, { since, until, prefix }) {
  const period = until ? `between ${timeWithAge(since, now)} and ${timeWithAge(until, now)}` : `since ${timeWithAge(since, now)}`;
  if (deleted.objects === 1) return `${formatAmount(deleted)} was deleted ${period} and will be restored.`;
  if (deleted.objects > 1) return `${formatAmount(deleted)} were deleted ${period} and will be restored.`;
  if (!prefix) return `Deleted ${period}: nothing to restore.`;
  return [`Deleted ${period} with the prefix `, formatKey(prefix), ": nothing to restore. The prefix is matched literally, so omit the bucket name, leading slash and wildcards."];
}

/** Such objects are often temporary files, locks or withdrawn uploads. The list below the plan suffices for a single private one. */
function describeShortLived({ deleted, shortLived, examples }) {
  if (examples.length === 0 || (deleted.objects === 1 && !examples[0].isPublic)) return false;
  const names = examples.flatMap(({ key, isPublic }, at) => [at > 0 ? ", " : "", formatKey(key), isPublic ? " (becomes public again)" : ""]);
  const unnamed = shortLived.objects - examples.length;
  return [
    `${count(shortLived.objects, "object was", "objects were")} also created in this period and may have been deleted on purpose: `,
    ...names,
    unnamed > 0 ? ` and ${number(unnamed)} more.` : ".",
  ];
}

const formatOverwrite = (bucket, since, { until, prefix, to }) => formatCommand(bucket, { since, until, prefix, to, overwrite: true });

/** Never "the original contents": an attack may have begun before the period. */
const nameContentsAtStart = ({ since }) => `contents as of ${exactTime(since)}`;

/** The objects that have two contents to choose from. */
function describeChanged({ changed, outdated, changedKeys }, request) {
  const total = changed + outdated;
  const contents = nameContentsAtStart(request);
  const fate = changed > 0 ? `The newest contents will be restored. If they were written by ransomware, restore the ${contents} instead.` : `The ${contents} will be restored.`;
  const names = changedKeys.flatMap((key, at) => [at > 0 ? ", " : ", such as ", formatKey(key)]);
  return total > 0 && [`Modified in this period and then deleted: ${count(total, "object")}`, ...names, `. ${fate}`];
}

function describeOverwriteHour(hour, request, target) {
  const bucket = target.state === "same" ? target.name : request.bucketId;
  const command = formatOverwrite(bucket, hour.first, { prefix: request.prefix, to: chooseDestination(hour, request, target) });
  return h("li", {}, count(hour.objects, "object"), hour.objects === 1 ? ", " : ", such as ", formatKey(hour.key), ": ", h("code", {}, command));
}

/** The overwrites that the undo leaves in place. `verbs` are the singular and the plural for their total. */
function describeKeptOverwrites({ keptOverwrites, target }, request, { verbs, isOpen }) {
  if (keptOverwrites.size === 0) return false;
  const total = count(countOverwrites(keptOverwrites), ...verbs);
  const hours = selectHours(keptOverwrites, request.since);
  const unlisted = keptOverwrites.size - hours.length;
  return h("details", { open: isOpen },
    h("summary", {}, `${total} contents that replaced earlier ones`),
    h("p", {}, OVERWRITE_ADVICE),
    h("ul", {},
      hours.map((hour) => describeOverwriteHour(hour, request, target)),
      unlisted > 0 && h("li", {}, `and ${count(unlisted, "more hour")} (use `, h("code", {}, "mews undo --dry-run"), " to list them)")));
}

function describePlan(plan, request) {
  const { since, overwrite } = request;
  const oldestSnapshot = Date.parse(plan.oldestSnapshot);
  const trashStart = plan.hasTrash ? plan.gaps["not-kept"]?.end ?? 0 : Infinity;
  const { deleted, overwritten, target } = plan;
  const fate = overwrite ? `The ${nameContentsAtStart(request)} will be restored.` : "The current contents will be kept.";
  // New objects are normal. They matter only if they may hide an overwrite.
  const mayHideOverwrites = overwrite || !plan.hasTrash || Object.keys(plan.gaps).length > 0;
  return [
    describeDeleted(plan, request),
    describeShortLived(plan),
    overwritten.objects > 0 && `Overwritten in this period${request.asDeleted ? " or recreated after a deletion" : ""}: ${formatAmount(overwritten)}. ${fate}`,
    target.state === "new" && `The bucket ${target.name} will be created as a private bucket with no permissions.`,
    target.state === "other" && `The objects will be restored into the bucket ${target.name}. No existing objects will be replaced.`,
    plan.tooNew > 0 && `Not found in the trash or any snapshot: ${count(plan.tooNew, "object")}.`,
    plan.written > 0 && mayHideOverwrites && `Created since then: ${count(plan.written, "object")}. New objects are left unchanged.${plan.hasTrash ? "" : " If they replaced objects that were less than a day old, those cannot be restored."}`,
    plan.earlierGapUntil !== "" && `The trash has a gap up to ${timeWithAge(plan.earlierGapUntil, plan.now)}, so this plan may miss earlier overwrites.`,
    describeChanged(plan, request),
    plan.deletedEarlier > 0 && `Deleted earlier (not restored): ${count(plan.deletedEarlier, "object")}${plan.lastEarlierDeletion && `, the last at ${timeWithAge(plan.lastEarlierDeletion, plan.now)}`}. Choose an earlier time to include more.`,
    plan.deletedLater > 0 && `Deleted later (not restored): ${count(plan.deletedLater, "object")}.`,
    plan.overwrittenLater > 0 && overwrite && `Overwritten later (not restored): ${count(plan.overwrittenLater, "object")}.`,
    plan.expired > 0 && `Expired by a lifecycle rule (not restored): ${count(plan.expired, "object")}. If the rule is a mistake, remove it first.`,
    plan.publicAcls > 0 && `With a public ACL: ${count(plan.publicAcls, "object")}. Such objects will be restored as private unless you allow access below.`,
    plan.exposed > 0 && `Would be exposed to new readers: ${count(plan.exposed, "object")}. Such objects will be restored only if you allow access below.`,
    ...Array.from(plan.publicSettings, (text) => `Reason: ${text}.`),
    plan.exposed > 0 && plan.publicSince && `The bucket became public with its current settings at ${timeWithAge(plan.publicSince, plan.now)}.`,
    describeSkipped(plan),
    describeQuota(plan),
    !plan.hasTrash && deleted.objects + (overwrite ? overwritten.objects : 0) > 0 && "Objects modified after their last daily snapshot may be restored with their earlier contents.",
    plan.isShortened && "A nearly full disk has shortened the undo period, so the data of some objects may have been purged.",
    oldestSnapshot > Date.parse(since) && oldestSnapshot <= trashStart && `The oldest snapshot is from ${timeWithAge(plan.oldestSnapshot, plan.now)}. Earlier deletions cannot be undone.`,
    plan.hasVersions && "Only the current version of each object will be restored.",
  ].filter(Boolean).map((text) => h("p", {}, text));
}

/** `rows` are the keys and remarks of the first of `total` objects. */
function listObjects(label, rows, total) {
  return rows.length > 0 && h("details", { open: rows.length <= 10 },
    h("summary", {}, `${label}: ${count(total, "object")}`),
    h("ul", {}, rows.map(([key, remark]) => h("li", {}, formatKey(key), `: ${remark}`))),
    total > rows.length && h("p", { class: "hint" }, `Showing the first ${number(rows.length)}. Use `, h("code", {}, "mews undo --dry-run"), " to list them all."));
}

const describeReturning = ({ key, size, lastModified, isOverwritten }, now) => [key, `${bytes(size)}, from ${timeWithAge(lastModified, now)}${isOverwritten ? "; replaces the current contents" : ""}`];

function describeGap(kind, { nodes, end }, nameOf, now) {
  const names = Array.from(nodes, (id) => nameOf(id)).join(", ");
  const until = end === Infinity ? "now" : timeWithAge(end, now);
  if (kind === "metadata-evicted") return h("p", { class: "warning" }, `Because of low space, damage or a disk change, ${names} purged the records of deletions and overwrites in this bucket up to ${until}. Objects may be missing or be restored with earlier contents without being reported.`);
  if (kind === "data-evicted") return h("p", {}, `Because of low space, ${names} purged some of the data deleted up to ${until}. The plan cannot tell which objects are affected, but the undo will list them.`);
  return h("p", {}, `The trash of ${names} does not cover deletions and overwrites before ${until}. Objects that were deleted or overwritten before then, when less than a day old, may be missing or be restored with earlier contents.`);
}

/** The objects that are left out or lack a date, the missing nodes, and these gaps of the trash. */
async function describeMissing({ omitted, omittedObjects, undated, undatedObjects, missingNodes, hasTrash, restored, now }, gaps) {
  const missing = Object.entries(missingNodes);
  // Without the status, the IDs identify the nodes as well.
  const nameOf = nameNodes(missing.length + gaps.length > 0 ? await get("GetClusterStatus").then(({ nodes }) => nodes, () => []) : []);
  return [
    ...gaps.map(([kind, gap]) => describeGap(kind, gap, nameOf, now)),
    ...missing.map(([id, reason]) => h("p", { class: "warning" }, `The snapshots or trash of ${nameOf(id)} are unavailable (${reason}). They may contain additional or newer objects.`)),
    listObjects("Included, but possibly outside the period", undated.map((key) => [key, "may have been deleted or overwritten later"]), undatedObjects),
    listObjects(hasTrash && restored.objects > 0 ? "Skipped or restored in an older version" : "Skipped", omitted.map(({ key, message }) => [key, message]), omittedObjects),
  ].filter(Boolean);
}

/** Adds its reversal to `reversals` before the first write. Each attempt has one, which covers only the objects that it replaces. */
async function runWork(request, total, reversals, { signal, report }) {
  let reversal = null;
  let start = null;
  const done = await sumPages(request, signal, ({ restored }, page) => {
    if (page.isWaiting) return report("Waiting for a snapshot so that this undo can be reversed.");
    if (request.overwrite && page.target.state === "same" && !reversal) {
      reversal = formatOverwrite(page.target.name, page.time, { prefix: request.prefix });
      start = { time: page.time, at: performance.now() };
      reversals.push(reversal);
    }
    report(`${number(restored.objects)} of ${count(total, "object")}.${reversal ? ` To reverse this: ${reversal}` : ""}`);
  });
  if (start && request.until) {
    // The end of the reversal is known only now. It counts from the node's time, because the browser's clock may differ.
    const until = new Date(Date.parse(start.time) + performance.now() - start.at + MARGIN_MS).toISOString();
    reversals[reversals.length - 1] = formatOverwrite(done.target.name, start.time, { until, prefix: request.prefix });
  }
  return { ...done, total };
}

/** The latest attempt is reversed first. */
const describeReversals = (reversals) => reversals.map((command) => h("p", {}, "To reverse this: ", h("code", {}, command))).reverse();

function describeFormerBucket({ target, formerBucket }) {
  if (target.state !== "new") return [];
  const keys = formerBucket?.grants.map(({ accessKeyId }) => accessKeyId) ?? [];
  return [
    h("p", {}, `The bucket ${target.name} is private and has no permissions, lifecycle rules, event notifications or default retention. Configure them on the bucket's page.`),
    keys.length > 0 && h("p", {}, `These access keys previously had access: ${keys.join(", ")}.`),
  ].filter(Boolean);
}

async function showResult(plan, done, reversals, { request, isStartUnknown }) {
  const isShort = done.omittedObjects === 0 && done.restored.objects < done.total;
  const title = `Restored ${count(done.restored.objects, "object")}.`;
  const body = [
    isStartUnknown && h("p", { class: "warning" }, `The undo may be incomplete. ${UNKNOWN_START} Repeat the undo and include the earlier deletions.`),
    isShort && h("p", { class: "warning" }, `The plan included ${count(done.total, "object")}. The others were written by an earlier attempt or by a client, or are no longer kept by the nodes.`),
    done.skipped.objects > 0 && h("p", { class: "warning" }, describeSkipped(done)),
    ...await describeMissing(done, Object.entries(done.gaps).filter(([kind]) => kind === "metadata-evicted")),
    ...describeFormerBucket(plan),
    ...describeReversals(reversals),
    describeKeptOverwrites(done, request, { verbs: ["object still has", "objects still have"], isOpen: true }),
  ].filter(Boolean);
  if (body.length === 0) return toast(title);
  await dialog({ title, body, cancel: "Close", isWide: true });
}

const countPlanned = (plan, { overwrite }) => plan.deleted.objects + (overwrite ? plan.overwritten.objects : 0);

/** The `since` at the previous pause of a minute, or undefined. An unknown start stays if a pause precedes it. */
function findEarlierStart({ earlierSpans }, since, isStartUnknown) {
  const span = earlierSpans.at(-1);
  if (span && (!isStartUnknown || span.last + PAUSE_MS >= Date.parse(since))) return new Date(span.first - MARGIN_MS).toISOString();
  return isStartUnknown ? since : undefined;
}

/** The labels of the other plans, each with its choice. A slow wipe has several bursts, and ransomware overwrites first. */
function listAlternatives(plan, choice) {
  const vary = (fields) => ({ ...choice, request: { ...choice.request, ...fields } });
  const since = findEarlierStart(plan, choice.request.since, choice.isStartUnknown);
  return [
    plan.changed > 0 && [`Use the ${nameContentsAtStart(choice.request)}`, vary({ asDeleted: undefined })],
    since && ["Include the earlier deletions", { ...vary({ since }), isStartUnknown: false }],
    plan.deletedLater > 0 && ["Include the later deletions", vary({ until: undefined })],
  ].filter(Boolean);
}

/** Shows the plan, and does the work after a confirmation. Resolves with true if the work has begun. */
async function planAndUndo(title, choice) {
  const { request, isStartUnknown, note } = choice;
  const plan = await showWork("Planning", (progress) => makePlan(request, progress));
  const planned = countPlanned(plan, request);
  let nextChoice = null;
  const alternatives = listAlternatives(plan, choice).map(([label, alternative]) => button(label, ({ target }) => {
    nextChoice = alternative;
    target.closest("dialog").close();
  }));
  const newest = checkbox("The changes were harmless: restore the newest contents", "newest", false);
  const access = checkbox("Allow access: keep public ACLs and restore objects that would be exposed to new readers", "allowAccess", false);
  const details = [
    note && h("p", {}, note),
    isStartUnknown && h("p", { class: "warning" }, UNKNOWN_START),
    ...describePlan(plan, request),
    ...alternatives.map((element) => h("p", {}, element)),
    plan.changed > HARMLESS_CHANGES_MAX && newest,
    ...await describeMissing(plan, Object.entries(plan.gaps)),
    listObjects("To be restored", plan.returning.map((object) => describeReturning(object, plan.now)), planned),
    // The open list would push the plan out of the dialog.
    describeKeptOverwrites(plan, request, { verbs: ["object will keep", "objects will keep"], isOpen: planned === 0 }),
    plan.publicAcls + plan.exposed > 0 && access,
  ].filter(Boolean);
  let hasBegun = false;
  const reversals = [];
  const work = async (progress) => {
    const allowAccess = request.allowAccess || access.querySelector("input").checked;
    if (planned === 0 && !allowAccess) throw new Error("No objects can be restored unless you allow access.");
    // The first plan has not counted the exposed objects, also not towards a quota.
    const finalPlan = allowAccess && plan.exposed > 0 ? await makePlan({ ...request, allowAccess }, progress) : plan;
    if (finalPlan.changed > plan.changed) {
      // The operator has not seen these changes yet.
      nextChoice = { ...choice, request: { ...request, allowAccess } };
      return undefined;
    }
    if (plan.changed > HARMLESS_CHANGES_MAX && !newest.querySelector("input").checked) throw new Error(`Many objects were overwritten before they were deleted. Choose either the newest contents or the ${nameContentsAtStart(request)}.`);
    hasBegun = true;
    for (const element of alternatives) element.disabled = true;
    // Each request with `overwrite` costs a snapshot.
    const overwrite = request.overwrite && finalPlan.overwritten.objects > 0;
    const { skipShortLived } = finalPlan;
    return runWork({ ...request, overwrite, allowAccess, skipShortLived }, countPlanned(finalPlan, request), reversals, progress);
  };
  let done;
  if (planned + plan.exposed === 0) await dialog({ title, body: details, cancel: "Close", isWide: true });
  else done = await confirmWork({ title, details, action: "Restore objects", work });
  if (nextChoice) return (await planAndUndo(title, nextChoice)) || hasBegun;
  if (done) await showResult(plan, done, reversals, choice);
  else if (reversals.length > 0) await dialog({ title: "The undo was interrupted", body: describeReversals(reversals), cancel: "Close", isWide: true });
  return hasBegun;
}

/**
 * Leads through an undo. Resolves with true if the work has begun. The options are the suggested `prefix`, an `entry` of the
 * history to which the menu keeps, and whether the menu `prefersNewest` to the largest burst.
 */
export async function undoDeletions(bucketId, name, options = {}) {
  const { prefix, entry } = options;
  const ofEntry = entry && { since: entry.firstTime ?? entry.time, until: entry.time, actor: entry.actorId };
  const menu = await loadMenu({ bucket: bucketId, prefix: prefix || undefined, ...ofEntry });
  const choice = await askForChoice(bucketId, name, menu, options);
  if (!choice) return false;
  return planAndUndo(`Undo deletions in ${name}`, choice);
}

/** The notice of a deletion below `prefix`. It offers the undo where that can work, and calls `refresh` after it. */
export function announceDeletion(message, bucket, { name, key, prefix = key, refresh }) {
  if (!bucket.undoReach || !permits("UndoDeletions")) return toast(message);
  const { hash } = location;
  const undo = async ({ target }) => {
    target.closest(".toast").remove();
    const hasBegun = await undoDeletions(bucket.id, name, { prefix, prefersNewest: true });
    // The notice outlasts a change of the page.
    if (hasBegun && location.hash === hash) refresh();
  };
  toast([h("span", {}, message), button("Undo", undo, { class: "small" })]);
}
