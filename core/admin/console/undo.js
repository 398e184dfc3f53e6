// Brings deleted and overwritten objects back from the trash and the snapshots, as `mews undo`
// does: a choice, a plan, and the work.

import { get, permits } from "./api.js";
import { askForChoice, formatCommand } from "./deletions.js";
import { count, exactTime, number } from "./format.js";
import { listOverwrites } from "./overwrites.js";
import { listExceptions, listReturning, readPages, showFacts } from "./plan.js";
import { button, checkbox, confirmWork, dialog, h, showWork, toast } from "./ui.js";

/** Added to the end of a reversal, because the clocks of nodes differ. */
const MARGIN_MS = 60 * 1000;

const UNKNOWN_START = "The start of these deletions is no longer in the history, so they may have begun earlier.";

/** The facts of a plan that matter if it only lists the times of overwrites. */
const OVERWRITE_FACTS = ["bucket", "unmatchedPrefix", "earlierGap", "missingNode"];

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

/** Adds its reversal to `reversals` before the first write. Each attempt has one, which covers only the objects that it replaces. */
async function runWork(request, total, reversals, { signal, report }) {
  const formatReversal = (bucket, since, until) => formatCommand(bucket, { since, until, prefix: request.key ?? request.prefix, overwrite: true });
  let reversal = null;
  let start = null;
  const done = await readPages(request, signal, (page) => {
    if (page.isWaiting) return report("Waiting for a snapshot so that this undo can be reversed.");
    if (request.overwrite && page.target.state === "same" && !reversal) {
      reversal = formatReversal(page.target.name, page.time);
      start = { time: page.time, at: performance.now() };
      reversals.push(reversal);
    }
    report(`${number(page.summary.restored)} of ${count(total, "object")}.${reversal ? ` To reverse this: ${reversal}` : ""}`);
  });
  if (start && request.until) {
    // The end of the reversal is known only now. It counts from the node's time, because the browser's clock may differ.
    const until = new Date(Date.parse(start.time) + performance.now() - start.at + MARGIN_MS).toISOString();
    reversals[reversals.length - 1] = formatReversal(done.target.name, start.time, until);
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
  ];
}

async function showResult(plan, done, reversals, { request, isStartUnknown }, choose) {
  const isShort = done.omitted === 0 && done.restored < done.total;
  const title = `Restored ${count(done.restored, "object")}.`;
  const body = [
    isStartUnknown && h("p", { class: "warning" }, `The undo may be incomplete. ${UNKNOWN_START} Repeat the undo and include the earlier deletions.`),
    isShort && h("p", { class: "warning" }, `The plan included ${count(done.total, "object")}. The others were written by an earlier attempt or by a client, or are no longer kept by the nodes.`),
    ...await showFacts(done, request),
    ...listExceptions(done),
    ...describeFormerBucket(plan),
    ...describeReversals(reversals),
  ].filter(Boolean);
  // Most buckets have recent edits, and the plan has listed them, so they alone get no dialog.
  if (body.length === 0) return toast(title);
  await dialog({ title, body: [body, listOverwrites(done, request, { choose })], cancel: "Close", isWide: true });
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
  // An open list would push an ordinary plan out of the dialog.
  const overwrites = listOverwrites(plan, request, { choose, isOpen: wantsOverwrites || request.overwrite || plan.planned === 0 });
  if (wantsOverwrites) {
    const facts = await showFacts(plan, request, (kind) => OVERWRITE_FACTS.includes(kind));
    await dialog({ title, body: [facts, overwrites || h("p", {}, "No overwrite that can be undone was found.")], cancel: "Close", isWide: true });
    return Boolean(nextChoice) && planAndUndo(title, nextChoice);
  }
  const alternatives = listAlternatives(plan, choice).map(([label, other]) => button(label, (event) => switchTo(other, event)));
  const newest = checkbox("The changes were harmless: restore the newest contents", "newest", false);
  const access = checkbox("Allow access: keep public ACLs and restore objects that would be exposed to new readers", "allowAccess", false);
  const details = [
    note && h("p", {}, note),
    isStartUnknown && h("p", { class: "warning" }, UNKNOWN_START),
    await showFacts(plan, request),
    alternatives.length > 0 && h("p", { class: "row" }, alternatives),
    plan.needsChoiceOfContents && newest,
    listExceptions(plan),
    listReturning(plan),
    overwrites,
    plan.publicAcls + plan.exposed > 0 && access,
  ];
  let hasBegun = false;
  const reversals = [];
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
    return runWork({ ...request, overwrite, allowAccess, skipShortLived: finalPlan.skipShortLived }, finalPlan.planned, reversals, progress);
  };
  let done;
  if (plan.planned + plan.exposed === 0) await dialog({ title, body: details, cancel: "Close", isWide: true });
  else done = await confirmWork({ title, details, action: "Restore objects", work });
  if (done && !nextChoice) await showResult(plan, done, reversals, choice, choose);
  else if (reversals.length > 0) await dialog({ title: "The undo was interrupted", body: describeReversals(reversals), cancel: "Close", isWide: true });
  return (Boolean(nextChoice) && (await planAndUndo(title, nextChoice))) || hasBegun;
}

/**
 * Leads through an undo. Resolves with true if the work has begun. The options are the suggested
 * `prefix` or the `key` of a single object, and an `entry` of the history to which the menu keeps.
 */
export async function undoDeletions(bucketId, name, options = {}) {
  const title = `Undo deletions in ${name}`;
  const choice = await askForChoice(bucketId, title, options);
  return Boolean(choice) && planAndUndo(title, choice);
}

/**
 * The notice of a deletion of `key` or below `prefix`. It offers the undo where that can work, and
 * calls `refresh` after it.
 */
export function announceDeletion(message, bucket, { name, prefix, key, refresh }) {
  if (!bucket.undoReach || !permits("UndoDeletions")) return toast(message);
  const { hash } = location;
  const undo = async ({ target }) => {
    target.closest(".toast").remove();
    const hasBegun = await undoDeletions(bucket.id, name, { prefix, key });
    // The notice outlasts a change of the page.
    if (hasBegun && location.hash === hash) refresh();
  };
  toast([h("span", {}, message), button("Undo", undo, { class: "small" })]);
}
