// The targets of alerts and heartbeats.

import { get, only, permits, post } from "./api.js";
import { badge, button, confirm, dialog, field, formatCommands, h, select, table } from "./ui.js";

const FORMATS = { ntfy: "ntfy", gotify: "Gotify", slack: "Slack or Mattermost", discord: "Discord", json: "Plain JSON", heartbeat: "Heartbeat" };

async function addTarget(context) {
  const input = (name, type) => h("input", { name, type, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const added = await dialog({
    title: "Add a target",
    action: "Add",
    body: [
      field("URL", input("url", "url"), "For example, https://ntfy.sh/TOPIC. The path is treated as a secret and will not be shown again."),
      field("Format", select("format", [["", "Detect from the URL"], ...Object.entries(FORMATS)], "")),
      field("Token", input("auth", "text"), "Required only if the service uses a bearer token."),
    ],
    submit: ({ url, format, auth }) => post("AddAlertTarget", { url: url.trim(), format: format || null, auth: auth.trim() || null }),
  });
  if (added) context.refresh();
}

async function removeTarget(context, { id, address }) {
  const submit = () => post("RemoveAlertTarget", undefined, { id });
  if (await confirm({ title: "Remove the target", text: `Mews will stop sending messages to ${address}.`, action: "Remove", submit })) context.refresh();
}

async function sendTest(results) {
  results.replaceChildren(h("p", {}, "Sending…"));
  const tests = only(await post("TestAlertTargets").finally(() => results.replaceChildren()));
  const describe = ({ target, error }) => h("p", {}, error ? badge("Not delivered", "bad") : badge("Delivered", "good"), ` ${target.address} (${FORMATS[target.format] ?? target.format})`, error && `: ${error}`);
  results.replaceChildren(...tests.map(describe));
}

export async function show(context) {
  const [targets, { problems }] = await Promise.all([get("ListAlertTargets", {}, context), get("GetClusterStatus", {}, context)]);
  const results = h("div", { role: "status" });
  const remove = (target) => permits("RemoveAlertTarget") && button("Remove", () => removeTarget(context, target), { class: "small", "aria-label": `Remove ${target.address}` });
  const columns = [
    { label: "Address", main: true, cell: ({ address }) => address },
    { label: "Format", cell: ({ format }) => FORMATS[format] ?? format },
    { label: "ID", cell: ({ id }) => h("code", {}, id) },
    { label: "Actions", cell: (target) => (target.format === "command" ? "In the configuration file" : remove(target)) },
  ];
  return [
    h("div", { class: "heading" }, h("h1", {}, "Alerts"), permits("AddAlertTarget") && button("Add a target", () => addTarget(context), { class: "primary" })),
    h("section", {},
      h("p", {}, "Mews sends an alert when a problem has lasted three minutes, a daily reminder after that, and a message when the problem is resolved."),
      problems.filter(({ code }) => code === "alert-failing").map(({ seen }) => h("p", { class: "warning" }, seen)),
      table(columns, targets, { empty: "No alert targets yet. Add one to be notified of problems." }),
      targets.length > 0 && permits("TestAlertTargets") && h("p", {}, button("Send a test", () => sendTest(results))),
      results,
      h("p", { class: "hint" }, formatCommands("To be notified even if all nodes fail, add a heartbeat to Healthchecks or Uptime Kuma. For email alerts, set `alert_command` in the configuration file."))),
  ];
}
