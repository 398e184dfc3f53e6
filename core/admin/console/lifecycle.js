// The lifecycle rules of a bucket.

import { elements, s3, text, xml } from "./api.js";
import { bucketName } from "./buckets.js";
import { editDocument, removeRule } from "./editing.js";
import { count, formatPrefix, givenBytes, introducePrefix, parseWhole } from "./format.js";
import { buildPrefixCheck, prefixInput } from "./prefixes.js";
import { button, dialog, field, h, setting, toast } from "./ui.js";
import { describeWayBack } from "./undo.js";

/** A hundred years. */
const DAYS_MAX = 36500;

const describeAge = (effect, name) => `after ${count(Number(text(effect, name)), "day")}`;

/** Continues a noun. It is empty for a rule that covers the whole bucket. */
function describeFilter(rule) {
  const prefix = text(rule, "Prefix");
  const describeSize = (words, name) => text(rule, name) && `${words} ${givenBytes(Number(text(rule, name)))}`;
  const conditions = [
    prefix && `${introducePrefix(prefix)} ${formatPrefix(prefix)}`,
    ...elements(rule, "Tag").map((tag) => `with the tag ${text(tag, "Key")}=${text(tag, "Value")}`),
    describeSize("larger than", "ObjectSizeGreaterThan"),
    describeSize("smaller than", "ObjectSizeLessThan"),
  ].filter(Boolean);
  return conditions.length > 0 ? ` ${conditions.join(" and ")}` : "";
}

function describeExpiration(effect, filter) {
  const markers = text(effect, "ExpiredObjectDeleteMarker");
  if (markers) return `${markers === "true" ? "remove" : "keep"} expired delete markers${filter}`;
  const date = text(effect, "Date");
  const time = date ? `from ${date.slice(0, 10)} (UTC) on` : describeAge(effect, "Days");
  return `delete ${filter ? `objects${filter}` : "all objects"} ${time}`;
}

/** A rule for old versions has an age, a number of versions to keep, or both. */
function describeOldVersions(effect, filter) {
  const kept = text(effect, "NewerNoncurrentVersions");
  const limits = [text(effect, "NoncurrentDays") && describeAge(effect, "NoncurrentDays"), kept && `except the newest ${kept}`];
  return `delete old versions${filter} ${limits.filter(Boolean).join(", ")}`;
}

function describeRule(rule) {
  const filter = describeFilter(rule);
  const current = elements(rule, "Expiration").map((effect) => describeExpiration(effect, filter));
  const old = elements(rule, "NoncurrentVersionExpiration").map((effect) => describeOldVersions(effect, filter));
  const uploads = elements(rule, "AbortIncompleteMultipartUpload")
    .map((effect) => `abort incomplete uploads${filter} ${describeAge(effect, "DaysAfterInitiation")}`);
  const effects = text(rule, "ExpiredObjectDeleteMarker") ? [...old, ...current] : [...current, ...old];
  return [...effects, ...uploads].join("; ") + (text(rule, "Status") === "Enabled" ? "" : " (disabled)");
}

function buildRule(values) {
  const parseDays = (name) => values[name].trim() && parseWhole(values[name], "The number of days", DAYS_MAX);
  const [days, versions, uploads] = ["days", "versions", "uploads"].map(parseDays);
  const effects = [
    days && xml("Expiration", [xml("Days", days)]),
    // An expiry in days removes delete markers too, and excludes this element.
    versions && !days && xml("Expiration", [xml("ExpiredObjectDeleteMarker", "true")]),
    versions && xml("NoncurrentVersionExpiration", [xml("NoncurrentDays", versions)]),
    uploads && xml("AbortIncompleteMultipartUpload", [xml("DaysAfterInitiation", uploads)]),
  ].filter(Boolean);
  if (effects.length === 0) throw new Error("Enter a number of days in at least one field.");
  const filter = xml("Filter", values.prefix ? [xml("Prefix", values.prefix)] : []);
  return xml("Rule", [xml("ID", `console-${Date.now()}`), filter, xml("Status", "Enabled"), ...effects]);
}

const EFFECTS = "Expiration, NoncurrentVersionExpiration, AbortIncompleteMultipartUpload";

/** The elements with the number of days of each effect. */
const AGES = ["Days", "NoncurrentDays", "DaysAfterInitiation"];

const readPrefix = (rule) => text(rule, "Prefix") ?? "";

const isEnabled = (rule) => text(rule, "Status") === "Enabled";

/** Whether a rule covers just the objects of a prefix, without further conditions. */
const hasOnlyPrefix = (rule, prefix) => readPrefix(rule) === prefix && !rule.querySelector("Tag, ObjectSizeGreaterThan, ObjectSizeLessThan");

/**
 * Of two rules, the shorter one would win. So the ages of the new rule replace those that other
 * rules have for the same prefix, as in `mews bucket expire`. Their other effects stay.
 */
function replaceAges(rules, added) {
  for (const rule of rules.filter((each) => isEnabled(each) && hasOnlyPrefix(each, readPrefix(added)))) {
    const ages = AGES.filter((name) => text(added, name)).flatMap((name) => elements(rule, name));
    for (const { parentNode: effect } of ages) {
      if (!text(effect, "NewerNoncurrentVersions")) effect.remove();
    }
    // The new rule removes the delete markers, too.
    if (ages.length > 0 && text(added, "NoncurrentDays")) elements(rule, "ExpiredObjectDeleteMarker")[0]?.parentNode.remove();
  }
  return [...rules.filter((rule) => rule.querySelector(EFFECTS)), added];
}

/** The other rules that delete some of the same objects or versions sooner. */
function listShorterRules(rules, added) {
  const sharesKeys = (rule) => readPrefix(rule).startsWith(readPrefix(added)) || readPrefix(added).startsWith(readPrefix(rule));
  const isSooner = (rule) => AGES.some((name) => Number(text(rule, name)) < Number(text(added, name))) || (text(rule, "Date") && text(added, "Days"));
  return rules.filter((rule) => isEnabled(rule) && sharesKeys(rule) && isSooner(rule));
}

function askForRule(bucket, save) {
  const daysInput = (name) => h("input", { name, autocomplete: "off", inputmode: "numeric" });
  const [literalBox, checkPrefixes] = buildPrefixCheck();
  return dialog({
    title: "Add a lifecycle rule",
    action: "Add",
    body: [
      h("p", {}, "The rule also applies to existing objects and versions. Any that are old enough will be deleted within a day."),
      h("p", {}, describeWayBack(bucket.undoReach), bucket.undoReach && " Remove the rule before you undo. Old versions cannot be restored."),
      field("Prefix", prefixInput(), "Leave empty for all objects. The days replace those of an earlier rule for the same prefix."),
      field("Delete objects after (days)", daysInput("days")),
      field("Delete old versions after (days)", daysInput("versions")),
      field("Abort incomplete uploads after (days)", daysInput("uploads")),
      literalBox,
    ],
    submit: async (values) => {
      const added = buildRule(values);
      checkPrefixes(bucketName(bucket), [values.prefix]);
      let saved = [];
      await save((all) => (saved = replaceAges(all, added)));
      const shorter = listShorterRules(saved, added).map(describeRule);
      if (shorter.length > 0) toast(`Saved, but another rule acts sooner: ${shorter.join("; ")}.`, "warning");
    },
  });
}

export async function lifecycleSetting(context, bucket, title) {
  // The form cannot express every rule, so an edit keeps the other elements of the document.
  const current = bucket.lifecycleRules ? (await s3("GET", bucket.id, { lifecycle: "" }, context)).responseXML : null;
  const rules = elements(current, "Rule");
  const save = async (change) => {
    await editDocument(bucket.id, "lifecycle", (present) => {
      const all = change(elements(present, "Rule"));
      return all.length > 0 ? xml("LifecycleConfiguration", all) : null;
    });
    context.refresh();
  };
  const item = (rule) => h("li", {}, describeRule(rule), " ",
    button("Remove", () => save((all) => removeRule(all, rule)), { class: "small", "aria-label": `Remove the rule: ${describeRule(rule)}` }));
  const state = rules.length ? h("ul", {}, rules.map(item)) : "No lifecycle rules. Objects are kept until they are deleted.";
  return setting(title, state, "Add a rule", () => askForRule(bucket, save));
}
