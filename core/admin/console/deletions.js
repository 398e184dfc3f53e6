// The first dialog of an undo: which deletion, or which period.

import { estimateNodeTime, post } from "./api.js";
import { count, quoteForShell, timeWithAge, timeWithSeconds } from "./format.js";
import { prefixInput } from "./prefixes.js";
import { checkbox, dialog, field, h, select, showWork } from "./ui.js";

/** The age of the time that the dialog suggests. */
const SUGGESTED_AGE_MS = 60 * 60 * 1000;

const WITH_OVERWRITE = "Because overwritten objects are included, all objects are restored as they were at the start of the period.";

/** The `bursts`, newest first. If the token lacks the history, the operator enters a time. */
async function loadMenu(filter, signal) {
  try {
    const { bursts = [], warnings, expiries } = await post("ListHistory", { ...filter, bursts: true }, {}, { signal });
    return { bursts: bursts.toSorted((a, b) => Date.parse(b.entry.time) - Date.parse(a.entry.time)), warnings, expiries };
  } catch (error) {
    if (error.refusal !== "OutOfScope") throw error;
    return { bursts: [], warnings: [] };
  }
}

/**
 * A whole plan can take minutes. This reads only its first page, and in a larger bucket also the
 * page of the burst's last object. After an error, the plan itself will show the reason.
 */
async function isUndone({ entry, since, until }, scope, signal) {
  const readPage = (limits) => post("UndoDeletions", { ...limits, since, until, asDeleted: true, dryRun: true }, {}, { signal });
  const isEmpty = ({ deleted, exposed }) => deleted.objects + exposed === 0;
  try {
    const first = await readPage(scope);
    return isEmpty(first) && (!first.next || isEmpty(await readPage({ bucketId: scope.bucketId, key: entry.key })));
  } catch (error) {
    if (signal.aborted || error.isSignedOut) throw error;
    return false;
  }
}

/** The position of the newest burst that is not yet undone, or else of the newest one. */
async function preselectBurst(bursts, scope, signal) {
  for (const [at, burst] of bursts.length > 1 ? bursts.entries() : []) {
    if (!(await isUndone(burst, scope, signal))) return at;
  }
  return 0;
}

function describeBurst({ entry, isStartUnknown }) {
  const begun = entry.firstTime ?? entry.time;
  const minutes = Math.floor((Date.parse(entry.time) - Date.parse(begun)) / 60000);
  const length = minutes > 0 ? ` in ${count(minutes, "minute")}` : "";
  const actor = entry.actorId === "config" ? "admin" : entry.actorName ?? entry.actorId ?? "an anonymous client";
  return `${timeWithAge(begun)}: ${count(entry.count ?? 1, "object")}${length}, by ${actor}${isStartUnknown ? " (start no longer in the history)" : ""}`;
}

/** A field for a time has no milliseconds, so exact times need the command. */
export function formatCommand(bucket, { since, until, asDeleted, overwrite, prefix }) {
  const formatOption = (name, value) => value && `--${name} ${quoteForShell(value)}`;
  const flags = [formatOption("until", until), asDeleted && "--as-deleted", overwrite && "--overwrite", formatOption("prefix", prefix)];
  return [`mews undo ${quoteForShell(bucket)} --since ${since}`, ...flags.filter(Boolean)].join(" ");
}

function describeExpiries({ entry, since, until, isStartUnknown }, prefix) {
  const loss = isStartUnknown ? ", and possibly more that require an earlier --since" : "";
  const command = formatCommand(entry.bucketId, { since, until, prefix, asDeleted: true });
  return h("p", { class: "hint" }, `Expired by lifecycle rules: ${count(entry.count ?? 1, "object")}${loss}. To undo all deletions in that period, remove the rule and run `, h("code", {}, command));
}

/** The fields have whole seconds, and the last second counts in full. */
function parsePeriod({ since, until }) {
  if (!since) throw new Error("Enter a time before the deletion.");
  if (until && Date.parse(until) < Date.parse(since)) throw new Error("“Deleted until” is earlier than “Deleted since”. Swap the two times.");
  return { since: new Date(since).toISOString(), until: until ? new Date(Date.parse(until) + 999).toISOString() : undefined };
}

function readChoice(values, bursts, { bucketId }) {
  const scope = { bucketId, prefix: values.prefix || undefined, to: values.to.trim() || undefined };
  // A plan without a period restores nothing, and lists the times of all overwrites.
  if (values.choice === "overwrites") return { request: { ...scope, since: new Date(estimateNodeTime()).toISOString() }, wantsOverwrites: true };
  const burst = bursts[values.choice];
  const { since, until, isStartUnknown } = burst ?? parsePeriod(values);
  const overwrite = Boolean(values.overwrite);
  const request = { ...scope, since, until, overwrite, asDeleted: burst && !overwrite ? true : undefined };
  return { request, isStartUnknown, note: burst && overwrite && WITH_OVERWRITE };
}

/**
 * Resolves with a choice, whose `request` is the body of `UndoDeletions`, or with undefined if the
 * dialog was cancelled. The options are those of `undoDeletions`.
 */
export async function askForChoice(bucketId, title, { prefix, entry }) {
  const scope = { bucketId, prefix: prefix || undefined };
  const ofEntry = entry && { since: entry.firstTime ?? entry.time, until: entry.time, actor: entry.actorId };
  const { bursts, warnings, expiries, preselected } = await showWork("Looking for deletions", async ({ signal }) => {
    const menu = await loadMenu({ bucket: bucketId, prefix: scope.prefix, ...ofEntry }, signal);
    return { ...menu, preselected: await preselectBurst(menu.bursts, scope, signal) };
  });
  const options = [
    ...bursts.map((burst, at) => [String(at), describeBurst(burst)]),
    ["other", "Deletions at another time"],
    ["overwrites", "Overwritten objects"],
  ];
  const choice = select("choice", options, bursts.length > 0 ? String(preselected) : "other");
  const timeInput = (name, value) => h("input", { name, type: "datetime-local", step: 1, value });
  const ownTimes = [
    field("Deleted since", timeInput("since", timeWithSeconds(Date.now() - SUGGESTED_AGE_MS).replace(" ", "T"))),
    field("Deleted until", timeInput("until"), "Leave empty to include everything up to now."),
  ];
  const overwriteBox = checkbox("Also restore the earlier contents of objects that were overwritten in this period", "overwrite");
  // A phone cuts the text of the menu off.
  const fullChoice = h("p", { class: "hint narrow-only", "aria-hidden": "true" });
  const showFields = () => {
    fullChoice.textContent = bursts[choice.value] ? choice.selectedOptions[0].textContent : "";
    for (const element of ownTimes) element.hidden = choice.value !== "other";
    overwriteBox.hidden = choice.value === "overwrites";
  };
  showFields();
  choice.addEventListener("change", showFields);
  const body = [
    field("What to undo", choice, "If a file was replaced, choose “Overwritten objects”."),
    fullChoice,
    expiries && describeExpiries(expiries, prefix),
    warnings.map((text) => h("p", { class: "warning" }, text)),
    ownTimes,
    field("Limit to prefix", prefixInput(prefix), "Leave empty for all objects."),
    overwriteBox,
    field("Restore into another bucket", h("input", { name: "to", autocomplete: "off", autocapitalize: "off", spellcheck: "false" }),
      "Leave empty to use the same bucket. The bucket is created if it does not exist."),
  ];
  return dialog({ title, action: "Show the plan", body, submit: (values) => readChoice(values, bursts, scope) });
}
