// The dialogs of a call with two halves: its plan, the confirmation, and the result. The node decides, and writes the texts.

import { get, only, post } from "./api.js";
import { count, localHint, time } from "./format.js";
import { checkbox, copyable, dialog, field, formatCommands, h, hintAtOverview, tabs } from "./ui.js";

const paragraphs = (lines) => [...lines.map((line) => h("p", {}, formatCommands(line))), hintAtOverview(lines)];

export const showMessage = (title, lines) => dialog({ title, body: paragraphs(lines), cancel: "Close" });

/** The commands with which a new machine joins. */
export function describeInvitation({ token, invitation, warning }) {
  const commands = { Program: `mewsd join ${token}`, Package: `sudo mews-setup --join ${token}`, Container: `MEWS_JOIN=${token}` };
  return [
    tabs("Installation", Object.fromEntries(Object.entries(commands).map(([name, text]) => [name, copyable(text)]))),
    h("p", {}, `The token lets ${count(invitation.nodes, "node")} join until ${time(invitation.expiration)}. Keep it secret, because any node can read and delete all data.`),
    ...paragraphs(warning ? [warning] : []),
  ];
}

/** An address at which another node knows the one that answers, unless that is a loopback address. */
async function findKnownAddress() {
  const [own, all] = await Promise.all([get("GetNodeInfo"), get("GetNodeInfo", { node: "*" })]);
  const { nodeId } = only(own);
  const others = Object.values(all.success).filter((info) => info.nodeId !== nodeId);
  return others.flatMap((info) => info.nodeAddresses[nodeId] ?? []).find((address) => !localHint(`http://${address}`));
}

/** Proposes an address that other nodes know, or else the host name of the page. The token may not permit the former. */
export async function addressField() {
  const known = await findKnownAddress().catch(() => undefined);
  const input = h("input", { name: "address", value: known ?? location.hostname, required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const warning = known ? " Other nodes already use the suggested address." : localHint(location.origin) && " Other machines cannot reach the suggested address.";
  return field("Address of this node", input, `The HOST or HOST:PORT that new machines will connect to. If this node is behind a router, forward the port for nodes (usually 3901).${warning}`);
}

/** The questions with which the operator answers a refusal of a plan. Each resolves with further fields of the request. */
const QUESTIONS = {
  NoAddress: async (title) => dialog({
    title, body: await addressField(), action: "Continue",
    submit: ({ address }) => {
      if (!address.trim()) throw new Error("Enter an address.");
      return { address: address.trim() };
    },
  }),
  NodeDown: (title) => dialog({
    title, action: "It is destroyed", isDangerous: true,
    body: paragraphs(["This node is down. Is the machine permanently lost?", "If you can bring it back, start it first."]),
    submit: () => ({ isDestroyed: true }),
  }),
};

/** Waits for a call behind a dialog. The call cannot be cancelled: its answer may have the only copy of a join line. */
async function waitForCall(title, text, call) {
  const status = h("p", { role: "status" }, text);
  dialog({ title, body: status, cancel: null });
  return call.finally(() => status.closest("dialog").close());
}

/** Resolves with the plan and its completed request, or with undefined if the operator cancels. */
async function fetchPlan(title, name, request) {
  try {
    return { request, plan: await waitForCall(title, "Preparing the plan…", post(name, request)) };
  } catch (error) {
    if (!Object.hasOwn(QUESTIONS, error.refusal)) throw error;
    const answer = await QUESTIONS[error.refusal](title);
    return answer && fetchPlan(title, name, { ...request, ...answer });
  }
}

function confirmPlan(title, { message, losesData }) {
  const warning = h("div", { class: "notice bad", role: "alert" }, h("strong", {}, "This step can cause data loss."), checkbox("I accept the loss", "isAccepted"));
  return dialog({
    // Enter confirms no plan.
    title, action: "Confirm", isDangerous: true,
    body: [paragraphs(message), losesData && warning],
    submit: ({ isAccepted }) => {
      if (losesData && !isAccepted) throw new Error("Accept the loss to continue, or cancel.");
    },
  });
}

function showResult(title, { message, invitation }) {
  const machine = invitation?.replaces ? `the machine that replaces ${invitation.replaces.name}` : "each new machine";
  const joining = invitation && [h("h3", {}, `Run this on ${machine}`), describeInvitation(invitation)];
  return dialog({ title, body: [paragraphs(message), joining], cancel: "Done", isWide: Boolean(invitation) });
}

/** Leads through `ApplyRemedy`, `RemoveNode` or `SetCopies`, and shows the page again. */
export async function runStep({ refresh }, title, name, given) {
  try {
    const { request, plan } = (await fetchPlan(title, name, given)) ?? {};
    if (!plan || !(await confirmPlan(title, plan))) return;
    const result = await waitForCall(title, "Working…", post(name, { ...request, state: plan.state }));
    await showResult(title, result);
  } catch (error) {
    const isOutdated = error.refusal === "Outdated";
    await showMessage(title, [isOutdated ? "Nothing was done because the cluster has changed since the plan was made. Review its current state." : error.message]);
  }
  await refresh();
}
