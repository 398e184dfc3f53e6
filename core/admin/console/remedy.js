// The remedies of problems. The node builds them, so nothing here knows the code of a problem.

import { permits, post } from "./api.js";
import { runStep, showMessage } from "./step.js";
import { badge, button, dialog, field, formatCommands, h, toast } from "./ui.js";

async function askForNewAddress(context, title, wanted) {
  const input = h("input", { name: "address", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const isConnected = await dialog({
    title, action: "Connect",
    body: field("New address", input, "HOST or HOST:PORT. If the node is behind a router, forward the port for nodes (usually 3901)."),
    submit: async ({ address }) => {
      const text = address.trim();
      if (!text) throw new Error("Enter an address.");
      const [{ error, node }] = await post("ConnectClusterNodes", [/:\d+$/.test(text) ? text : `${text}:3901`]);
      if (error) throw new Error(error);
      if (wanted && node !== wanted) throw new Error("Another node of the cluster answers at this address. Enter the address of the missing one.");
    },
  });
  if (!isConnected) return;
  toast("Connected.");
  await context.refresh();
}

function offerChoice({ remedy, seen, advice }, { id, kind, label, calls, command, nodes }, context) {
  const properties = { "data-kind": kind };
  // The operator acts instead of Mews.
  const place = kind === "restoreBackup" && "Run this command on the machine that has the backup's folder:";
  if (kind === "leave" || kind === "restoreBackup" || kind === "export") return button(label, () => showMessage(label, [seen, advice, place, command && `\`${command}\``].filter(Boolean)), properties);
  if (kind === "newAddress") return permits("ConnectClusterNodes") && button(label, () => askForNewAddress(context, label, nodes[0]), properties);
  const request = { problem: remedy.problem, choice: id };
  return permits("ApplyRemedy", ...calls) && button(label, () => runStep(context, label, "ApplyRemedy", request), properties);
}

function describeCause(problem, context, awayNodes) {
  const { summary, step, question, choices } = problem.remedy;
  const buttons = choices.map((choice) => offerChoice(problem, choice, context)).filter(Boolean);
  const offers = [
    // As in `mews fix`, a question takes the place of the step, which would only lead to that question.
    h("p", {}, formatCommands(question ?? step)),
    buttons.length > 0 && h("div", { class: "row", role: "group", "aria-label": question ?? summary }, buttons),
    buttons.length < choices.length && h("p", { class: "hint" }, "Some options require a token with a wider scope."),
  ];
  // The step then states the answer that the operator has given.
  const isAnswered = choices.some(({ kind, nodes }) => kind === "away" && awayNodes.includes(nodes[0]));
  return h("li", {},
    h("p", {}, badge(problem.severity, problem.severity === "warning" ? "warning" : "bad"), " ", h("strong", {}, formatCommands(summary))),
    isAnswered ? [h("p", {}, formatCommands(step)), h("details", {}, h("summary", {}, "Give another answer"), offers)] : offers);
}

/** The weaknesses that the operator has accepted. They have no buttons, because they need no answer. */
export function listAccepted(problems) {
  const describe = ({ remedy }) => h("li", {}, h("p", {}, badge("accepted"), " ", formatCommands(remedy.summary)));
  return problems.length > 0 && h("ul", { class: "accepted", "aria-label": "Accepted problems" }, problems.map(describe));
}

/** One item for each problem that no other one explains. `awayNodes` are off on purpose. */
export function listCauses(problems, context, awayNodes) {
  const causes = problems.filter(({ remedy }) => !remedy.causedBy);
  return causes.length > 0 && h("ul", { class: "causes" }, causes.map((problem) => describeCause(problem, context, awayNodes)));
}
