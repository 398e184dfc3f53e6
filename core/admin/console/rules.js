// The settings of a bucket that only the S3 API has: default retention, default encryption, events
// and lifecycle rules.

import { elements, permits, readSetting, s3, sendXml, text, xml } from "./api.js";
import { bucketName } from "./buckets.js";
import { addRule, editDocument, removeRule, requireUnchanged } from "./editing.js";
import { count, parseWhole } from "./format.js";
import { lifecycleSetting } from "./lifecycle.js";
import { buildPrefixCheck } from "./prefixes.js";
import { askForCompliance, RETENTION_MODES } from "./protection.js";
import { badge, button, checkbox, dialog, field, h, select, setting } from "./ui.js";

const EVENTS = { "s3:ObjectCreated:*": "created", "s3:ObjectRemoved:*": "deleted", "s3:LifecycleExpiration:*": "expired" };

const editSetting = (context, options) => dialog({ action: "Save", ...options }).then((done) => done && context.refresh());

async function retentionSetting(context, bucket, title) {
  if (bucket.versioning !== "Enabled") return setting(title, "None. Object lock requires versioning.");
  const current = bucket.objectLock ? await readSetting(bucket.id, "object-lock", context) : null;
  const [mode, unit] = [text(current, "Mode"), text(current, "Years") ? "Years" : "Days"];
  const change = () => {
    const modes = select("mode", RETENTION_MODES, mode ?? "GOVERNANCE");
    const [understood, checkUnderstood] = askForCompliance(modes);
    const body = [
      h("p", {}, "New versions cannot be deleted until their retention period ends. Existing versions are not affected."),
      !bucket.objectLock && h("p", { class: "warning" }, "This permanently enables object lock. You will no longer be able to suspend versioning."),
      field("Mode", modes),
      field("Period", h("input", { name: "period", value: text(current, unit) ?? "", inputmode: "numeric", autocomplete: "off" })),
      field("Unit", select("unit", [["Days", "days"], ["Years", "years"]], unit)),
      understood,
    ];
    const submit = (values) => {
      const { mode, period, unit } = values;
      checkUnderstood(values);
      const length = mode && parseWhole(period, "The period", unit === "Years" ? 100 : 36500);
      const rule = mode ? [xml("Rule", [xml("DefaultRetention", [xml("Mode", mode), xml(unit, length)])])] : [];
      return editDocument(bucket.id, "object-lock", (present) => {
        requireUnchanged(current, present);
        return xml("ObjectLockConfiguration", [xml("ObjectLockEnabled", "Enabled"), ...rule]);
      });
    };
    return editSetting(context, { title, body, submit });
  };
  const state = mode && `${count(Number(text(current, unit)), unit === "Years" ? "year" : "day")}, ${mode.toLowerCase()} mode`;
  return setting(title, state ? badge(state, "good") : "None", "Change", change);
}

async function encryptionSetting(context, bucket, title) {
  const isOn = (await readSetting(bucket.id, "encryption", context)) !== null;
  const rule = xml("Rule", [xml("ApplyServerSideEncryptionByDefault", [xml("SSEAlgorithm", "AES256")])]);
  const submit = () => (isOn ? s3("DELETE", bucket.id, { encryption: "" }) : sendXml("PUT", bucket.id, { encryption: "" }, xml("ServerSideEncryptionConfiguration", [rule])));
  const body = h("p", {}, isOn
    ? "New objects will be encrypted only if the client requests it. Objects that are already encrypted remain encrypted."
    : "New objects will be encrypted with the cluster's encryption key. Keep a copy of that key, because the objects cannot be recovered without it. Existing objects are not affected.");
  const action = isOn ? "Disable" : "Enable";
  return setting(title, isOn ? badge("on", "good") : "Off", action, () => editSetting(context, { title, body, action, submit }));
}

function describeEventRule(rule) {
  const events = elements(rule, "Event").map(({ textContent }) => EVENTS[textContent] ?? textContent);
  const filters = elements(rule, "FilterRule").map((filter) => `${text(filter, "Name").toLowerCase()} ${text(filter, "Value")}`);
  const arn = text(rule, "Queue") ?? text(rule, "Topic") ?? text(rule, "CloudFunction");
  return `${events.join(", ")}${filters.length ? ` (${filters.join(", ")})` : ""} → ${arn.replace("arn:mews:webhook:::", "")}`;
}

async function eventSetting(context, bucket, title) {
  // Rules can say more than this page shows, so the others are kept as they are.
  const rules = Array.from((await readSetting(bucket.id, "notification", context)).documentElement.children);
  const save = (change) => editDocument(bucket.id, "notification", (present) => {
    const all = change(Array.from(present.documentElement.children));
    // The elements of one kind must be neighbours.
    return xml("NotificationConfiguration", all.toSorted((a, b) => a.tagName.localeCompare(b.tagName)));
  });
  const input = (name) => h("input", { name, autocomplete: "off", autocapitalize: "off" });
  const add = () => {
    const [literalBox, checkPrefixes] = buildPrefixCheck();
    const body = [
      field("Webhook", input("webhook"), "The name of a [[webhook]] in the nodes' configuration files."),
      h("fieldset", {}, h("legend", {}, "Notify when objects are"), Object.entries(EVENTS).map(([name, word]) => checkbox(word, name, word === "created"))),
      field("Prefix", input("prefix"), "Leave empty for all objects."),
      field("Suffix", input("suffix"), "For example, .jpg. Leave empty for all objects."),
      literalBox,
    ];
    const submit = (values) => {
      const events = Object.keys(EVENTS).filter((name) => values[name]).map((name) => xml("Event", name));
      if (!values.webhook.trim() || events.length === 0) throw new Error("Enter a webhook name and choose at least one event.");
      checkPrefixes(bucketName(bucket), [values.prefix]);
      const filters = ["prefix", "suffix"].filter((name) => values[name]).map((name) => xml("FilterRule", [xml("Name", name), xml("Value", values[name])]));
      const filter = filters.length ? [xml("Filter", [xml("S3Key", filters)])] : [];
      const arn = `arn:mews:webhook:::${values.webhook.trim()}`;
      const rule = xml("QueueConfiguration", [xml("Id", `console-${Date.now()}`), xml("Queue", arn), ...events, ...filter]);
      return save((all) => addRule(all, rule, (each) => text(each, "Id"))).catch((error) => {
        throw error.argumentValue === arn ? new Error(`This node has no webhook “${values.webhook.trim()}”. Add it to the configuration file on every node, then restart the nodes.`) : error;
      });
    };
    return editSetting(context, { title: "Add an event rule", action: "Add", body, submit });
  };
  const item = (rule) => h("li", {}, describeEventRule(rule), " ",
    button("Remove", () => save((all) => removeRule(all, rule)).then(context.refresh), { class: "small", "aria-label": `Remove the rule: ${describeEventRule(rule)}` }));
  return setting(title, rules.length ? h("ul", {}, rules.map(item)) : "No event notifications.", "Add a rule", add);
}

/** A setting that cannot be read shows the reason, and leaves the others usable. */
export function ruleSettings(context, bucket) {
  const all = { "Default retention": retentionSetting, Lifecycle: lifecycleSetting, "Default encryption": encryptionSetting, Events: eventSetting };
  const show = ([title, build]) => {
    if (!permits("*")) return setting(title, "Visible only to a token with full access.");
    return build(context, bucket, title).catch((error) => setting(title, error.message));
  };
  return Promise.all(Object.entries(all).map(show));
}
