// Brings deleted and overwritten objects back from the trash and the snapshots, as `mews undo`
// does: a choice, a plan, and the work.

import { estimateNodeTime, get, permits, post } from "./api.js";
import { askForChoice, formatCommand } from "./deletions.js";
import { count, describeOddPrefix, exactTime, number } from "./format.js";
import { CancelledError } from "./operations.js";
import { listOverwrites } from "./overwrites.js";
import { listExceptions, listReturning, readPages, showFacts } from "./plan.js";
import { button, checkbox, confirmWork, copyable, dialog, h, showWork, toast } from "./ui.js";

/** Added to the end of a period, because the clocks of nodes differ. */
const MARGIN_MS = 60 * 1000;

const UNKNOWN_START = "The start of these deletions is no longer in the history, so they may have begun earlier.";

/** The facts of a plan that matter if it only lists the times of overwrites. */
const OVERWRITE_FACTS = ["bucket", "earlierGap", "missingNode"];

const REPLACED_BY_UNDO = "Contents that an undo has replaced are not listed here. To get them back, open the file and click “Earlier contents”.";

/**
 * Resolves with the time `since` which the console can undo deletions, and `hasTrash`; null if it
 * cannot, and undefined if that is unknown.
 */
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

/** If the plan exceeds a quota, it skips the short-lived objects, which would take the room of older ones. */
async function makePlan(request, { signal, report }) {
  const reportPage = ({ summary }) => report(`${count(summary.planned, "object")} so far.`);
  const plan = await readPages({ ...request, dryRun: true }, signal, reportPage);
  if (!plan.shouldSkipShortLived) return plan;
  return { ...(await readPages({ ...request, dryRun: true, skipShortLived: true }, signal, reportPage)), skipShortLived: true };
}

/**
 * Keeps `outcome` current, which outlasts a failure: the `restored` objects of all attempts, and the
 * request of their `reversal`, which is known before the first write.
 */
async function runWork(request, total, outcome, { signal, report }) {
  const { bucketId, key, prefix } = request;
  const restoredBefore = outcome.restored;
  try {
    const done = await readPages(request, signal, ({ isWaiting, target, time, summary }) => {
      if (isWaiting) return report("Waiting for a snapshot so that this undo can be reversed.");
      if (request.overwrite && target.state === "same") outcome.reversal ??= { bucketId, key, prefix, since: time, overwrite: true };
      outcome.restored = restoredBefore + summary.restored;
      const command = outcome.reversal && formatReversal(target.name, { ...outcome.reversal, until: undefined });
      report(`${number(summary.restored)} of ${count(total, "object")}.${command ? ` To reverse this: ${command}` : ""}`);
    });
    return { ...done, total };
  } finally {
    // Without an end, a late click would also revert all edits since.
    if (outcome.reversal) outcome.reversal.until = chooseEndOfPeriod();
  }
}

const chooseEndOfPeriod = () => new Date(estimateNodeTime() + MARGIN_MS).toISOString();

const formatReversal = (bucket, request) => formatCommand(bucket, { ...request, prefix: request.key ?? request.prefix });

const offerReversal = ({ target }, { reversal }, choose) => reversal && [
  h("p", {}, button("Reverse this undo", (event) => choose(reversal, event))),
  h("p", { class: "hint" }, "To reverse this later, keep this command:"),
  copyable(formatReversal(target.name, reversal)),
];

function showInterruption(plan, outcome, { request }, choose) {
  const progress = h("p", { class: "warning" }, `${number(outcome.restored)} of ${count(plan.planned, "object")} are known to be restored.`);
  const resume = h("p", {}, button("Plan the rest", (event) => choose(request, event)));
  return dialog({ title: "The undo is incomplete", body: [progress, resume, offerReversal(plan, outcome, choose)], cancel: "Close", isWide: true });
}

function describeFormerBucket({ target, formerBucket }) {
  if (target.state !== "new") return [];
  const keys = formerBucket?.grants.map(({ accessKeyId }) => accessKeyId) ?? [];
  return [
    h("p", {}, `The bucket ${target.name} is private and has no permissions, lifecycle rules, event notifications or default retention. Configure them on the bucket's page.`),
    keys.length > 0 && h("p", {}, `These access keys previously had access: ${keys.join(", ")}.`),
  ];
}

async function showResult(plan, done, outcome, { request, isStartUnknown }, choose) {
  const isShort = done.omitted === 0 && done.restored < done.total;
  const title = `Restored ${count(done.restored, "object")}.`;
  const body = [
    isStartUnknown && h("p", { class: "warning" }, `The undo may be incomplete. ${UNKNOWN_START} Repeat the undo and include the earlier deletions.`),
    isShort && h("p", { class: "warning" }, `The plan included ${count(done.total, "object")}. The others were written by an earlier attempt or by a client, or are no longer kept by the nodes.`),
    ...await showFacts(done, request),
    ...listExceptions(done),
    ...describeFormerBucket(plan),
    offerReversal(plan, outcome, choose),
  ].filter(Boolean);
  // Most buckets have recent edits, and the plan has listed them, so they alone get no dialog.
  if (body.length === 0) return toast(title);
  await dialog({ title, body: [body, listOverwrites(done, request, { choose })], cancel: "Close", isWide: true });
}

async function showOverwrites(title, plan, request, choose) {
  const facts = await showFacts(plan, request, (kind) => OVERWRITE_FACTS.includes(kind));
  const total = plan.overwrites.reduce((sum, { hour }) => sum + hour.objects, 0);
  const list = listOverwrites(plan, request, { choose, isOpen: true, heading: `Overwritten: ${count(total, "object")}` });
  const absence = h("p", {}, "No overwrite that can be undone was found. ", describeOddPrefix(plan.target.name, request.prefix ?? ""));
  await dialog({ title, body: [facts, list || absence, h("p", { class: "hint" }, REPLACED_BY_UNDO)], cancel: "Close", isWide: true });
}

/** The labels of the other plans, each with its choice. A slow wipe has several bursts, and ransomware overwrites first. */
function listAlternatives(plan, choice) {
  const vary = (fields) => ({ ...choice, request: { ...choice.request, ...fields } });
  const since = choice.isStartUnknown ? plan.burstStart : plan.earlierStart;
  return [
    plan.changed > 0 && [`Use the contents as of ${exactTime(choice.request.since)}`, vary({ asDeleted: undefined })],
    since && ["Include the earlier deletions", { ...vary({ since }), isStartUnknown: false }],
    plan.deletedLater > 0 && ["Include the later deletions", vary({ until: undefined })],
  ].filter(Boolean);
}

/** Shows the plan, and does the work after a confirmation. Resolves with true if the work has begun. */
async function planAndUndo(title, choice) {
  const { request, isStartUnknown, note, wantsOverwrites } = choice;
  const plan = await showWork("Planning", (progress) => makePlan(request, progress));
  let nextChoice = null;
  const switchTo = (other, { target }) => {
    nextChoice = other;
    target.closest("dialog").close();
  };
  const choose = (request, event) => switchTo({ request }, event);
  if (wantsOverwrites) {
    await showOverwrites(title, plan, request, choose);
    return Boolean(nextChoice) && planAndUndo(title, nextChoice);
  }
  // An open list would push an ordinary plan out of the dialog.
  const overwrites = listOverwrites(plan, request, { choose, isOpen: request.overwrite || plan.planned === 0 });
  const alternatives = listAlternatives(plan, choice).map(([label, other]) => button(label, (event) => switchTo(other, event)));
  const newest = checkbox("The changes were harmless: restore the newest contents", "newest", false);
  const access = checkbox("Allow access: keep public ACLs and restore objects that would be exposed to new readers", "allowAccess", false);
  const details = [
    note && h("p", {}, note),
    isStartUnknown && h("p", { class: "warning" }, UNKNOWN_START),
    await showFacts(plan, request),
    request.scopes && plan.planned === 0 && h("p", {}, "There is nothing to restore for the deleted entries."),
    alternatives.length > 0 && h("p", { class: "row" }, alternatives),
    plan.needsChoiceOfContents && newest,
    listExceptions(plan),
    listReturning(plan),
    overwrites,
    plan.publicAcls + plan.exposed > 0 && access,
  ];
  let hasBegun = false;
  const outcome = { restored: 0, reversal: null };
  const work = async (progress) => {
    const allowAccess = request.allowAccess || access.querySelector("input").checked;
    if (plan.planned === 0 && !allowAccess) throw new Error("No objects can be restored unless you allow access.");
    // The first plan has not counted the exposed objects, also not towards a quota.
    const finalPlan = allowAccess && plan.exposed > 0 ? await makePlan({ ...request, allowAccess }, progress) : plan;
    if (finalPlan.changed > plan.changed) {
      // The operator has not seen these changes yet.
      nextChoice = { ...choice, request: { ...request, allowAccess } };
      return undefined;
    }
    if (plan.needsChoiceOfContents && !newest.querySelector("input").checked) {
      throw new Error(`Many objects were overwritten before they were deleted. Choose either the newest contents or the contents as of ${exactTime(request.since)}.`);
    }
    hasBegun = true;
    for (const element of [...alternatives, ...(overwrites ? overwrites.querySelectorAll("button") : [])]) element.disabled = true;
    // Each request with `overwrite` costs a snapshot.
    const overwrite = request.overwrite && finalPlan.overwritten > 0;
    return runWork({ ...request, overwrite, allowAccess, skipShortLived: finalPlan.skipShortLived }, finalPlan.planned, outcome, progress);
  };
  let done;
  if (plan.planned + plan.exposed === 0) await dialog({ title, body: details, cancel: "Close", isWide: true });
  else done = await confirmWork({ title, details, action: "Restore objects", work });
  if (done && !nextChoice) await showResult(plan, done, outcome, choice, choose);
  else if (hasBegun) await showInterruption(plan, outcome, choice, choose);
  return (Boolean(nextChoice) && (await planAndUndo(title, nextChoice))) || hasBegun;
}

/**
 * Leads through an undo. Resolves with true if the work has begun. The options are the suggested
 * `prefix`, and an `entry` of the history to which the menu keeps.
 */
export async function undoDeletions(bucketId, name, options = {}) {
  const title = `Undo deletions in ${name}`;
  const choice = await askForChoice(bucketId, title, options);
  return Boolean(choice) && planAndUndo(title, choice);
}

/** Leads to the contents that an object had before its last write, at `modified`. Resolves like `undoDeletions`. */
export async function restoreEarlierContents(bucketId, key, modified) {
  const atLastWrite = { bucketId, key, since: new Date(modified).toISOString() };
  const { overwritten, keptOverwrites: [line] } = await post("UndoDeletions", { ...atLastWrite, dryRun: true });
  // The line has the exact time at which these contents first appeared. After an undo, only the last write leads to what that replaced.
  const isLineBetter = line && (overwritten.objects === 0 || line.first >= atLastWrite.since);
  const request = { ...atLastWrite, ...(isLineBetter && { since: line.first }), overwrite: true };
  return planAndUndo(`Earlier contents of ${key}`, { request });
}

/**
 * Runs a deletion, and announces the message that it returns, or how far it got before it was
 * cancelled. The notice offers an undo of just this period and these `scopes`, each a `key` or a
 * `prefix`, and calls `refresh` after it.
 */
export async function runDeletion(bucket, { name, scopes, refresh }, deleteObjects) {
  const since = new Date(estimateNodeTime()).toISOString();
  let message;
  let kind = "good";
  try {
    message = await deleteObjects();
  } catch (error) {
    if (!(error instanceof CancelledError)) throw error;
    if (error.done === 0) return toast("Cancelled. Nothing was deleted.");
    [message, kind] = [error.message, "warning"];
  }
  if (!bucket.undoReach || !permits("UndoDeletions")) return toast(message, kind);
  const period = { bucketId: bucket.id, since, until: chooseEndOfPeriod(), asDeleted: true };
  const request = scopes.length === 1 ? { ...period, ...scopes[0] } : { ...period, scopes };
  const { hash } = location;
  const undo = async ({ target }) => {
    target.closest(".toast").remove();
    const hasBegun = await planAndUndo(`Undo deletions in ${name}`, { request });
    // The notice outlasts a change of the page.
    if (hasBegun && location.hash === hash) refresh();
  };
  toast([h("span", {}, message), button("Undo", undo, { class: "small" })], kind);
}
