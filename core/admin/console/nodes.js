// The nodes and the number of copies. Each change is one step.

import { get, permits, post } from "./api.js";
import { count, findDiskTrouble, nameNodes, parseWhole, time } from "./format.js";
import { foldLayout } from "./layout.js";
import { formatCapacity, nodeState } from "./overview.js";
import { addressField, describeInvitation, runStep } from "./step.js";
import { badge, button, dialog, failed, field, h, section, table, toast } from "./ui.js";

/** The most machines of one invitation, and so also the most copies that the form takes. */
const NODES_MAX = 100;

async function inviteNodes(context) {
  const created = await dialog({
    title: "Add a node", action: "Create a token",
    body: [
      await addressField(),
      field("New machines", h("input", { name: "nodes", type: "number", min: 1, max: NODES_MAX, value: 1, required: true }), "To go from a single node to three copies, add two machines."),
    ],
    submit: ({ address, nodes }) => post("CreateInvitation", { address, nodes: parseWhole(nodes, "The number of new machines", NODES_MAX) }),
  });
  if (!created) return;
  await dialog({
    title: "Run this on each new machine", cancel: "Done", action: permits("RevokeInvitation") && "Revoke the token", isDangerous: true, isWide: true,
    body: describeInvitation(created),
    submit: () => post("RevokeInvitation", { id: created.invitation.id }).then(() => toast("Token revoked.")),
  });
  context.refresh();
}

async function setCopies(context, current) {
  const title = "Set the number of copies";
  const request = await dialog({
    title, action: "Continue",
    body: field("Copies of each object", h("input", { name: "copies", type: "number", min: 1, value: current, required: true }), "Each copy requires a separate node."),
    submit: ({ copies }) => ({ copies: parseWhole(copies, "The number of copies", NODES_MAX) }),
  });
  if (request) await runStep(context, title, "SetCopies", request);
}

function offerSteps(context, { id, name, isGone, mayBeSwitchedOff }) {
  const offer = (label, isReplaced) => {
    const title = `${label} ${name}`;
    return button(label, () => runStep(context, title, "RemoveNode", { node: id, isReplaced }), { class: "small", "aria-label": title });
  };
  return h("span", { class: "row" },
    permits("RemoveNode", "CreateInvitation") && offer("Replace", true),
    permits("RemoveNode") && !isGone && !mayBeSwitchedOff && offer("Remove", false));
}

async function load(options) {
  const { nodes, goneNodes, copies, wantedCopies, reachableCopies } = await get("GetClusterStatus", {}, options);
  const gone = goneNodes.filter(({ vacant }) => vacant);
  const nameOf = nameNodes(nodes);
  const rows = nodes.map(({ id, role, refusal, isUp, recovering, mayBeSwitchedOff, isNeededAsRelay, ...rest }) =>
    ({ id, name: nameOf(id), role, refusal, isUp, recovering, mayBeSwitchedOff, isNeededAsRelay, diskTrouble: findDiskTrouble(rest) }));
  rows.sort((a, b) => a.name.localeCompare(b.name));
  rows.push(...gone.map(({ id, display_name: name }) => ({ id, name, isGone: true })));
  return { rows, copies, wanted: wantedCopies, reachable: reachableCopies };
}

function describeCopies({ copies, wanted, reachable }) {
  const target = wanted > copies ? `; the target is ${wanted}` : "";
  if (reachable >= copies) return `Each object has ${count(copies, "copy", "copies")}${target}. `;
  const present = reachable > 0 ? `only ${count(reachable, "copy is", "copies are")}` : "no complete copy is";
  return `Each object should have ${count(copies, "copy", "copies")}${target}. For some objects, ${present} reachable now. `;
}

/** Each node keeps the invitations that it has created. */
async function loadInvitations(options) {
  const { success } = await get("ListInvitations", { node: "*" }, options);
  return Object.entries(success).flatMap(([node, all]) => all.filter(({ open }) => open).map((invitation) => ({ ...invitation, node })));
}

function listInvitations(context, invitations) {
  const revoke = async ({ id, node }) => {
    const { error } = await post("RevokeInvitation", { id }, { node });
    if (error[node]) throw new Error(error[node]);
    toast("Token revoked.");
    context.refresh();
  };
  const offerRevocation = (invitation) => permits("RevokeInvitation") &&
    button("Revoke", () => revoke(invitation), { class: "small", "aria-label": `Revoke the invitation ${invitation.id}` });
  const columns = [
    { label: "Invitation", main: true, cell: ({ id }) => h("code", {}, id) },
    { label: "Joined", cell: ({ joined, nodes }) => `${joined.length} of ${count(nodes, "machine")}` },
    { label: "Expires", cell: ({ expiration }) => time(expiration) },
    { label: "Actions", cell: offerRevocation },
  ];
  return invitations.length > 0 && section("Open invitations", table(columns, invitations));
}

function view(context, { rows, copies, wanted, reachable }) {
  const columns = [
    { label: "Node", main: true, cell: ({ name }) => name },
    { label: "State", cell: (node) => (node.isGone ? badge("gone") : nodeState(node)) },
    { label: "Zone", cell: ({ role }) => role?.zone ?? "–" },
    { label: "Capacity", number: true, cell: ({ role }) => formatCapacity(role) },
    { label: "Actions", cell: (node) => offerSteps(context, node) },
  ];
  return [
    table(columns, rows),
    copies !== null && section("Copies", h("p", {},
      describeCopies({ copies, wanted, reachable }),
      permits("SetCopies") && button("Set the number of copies", () => setCopies(context, wanted), { class: "small" }))),
  ];
}

export async function show(context) {
  context.setTitle("Nodes");
  // The call waits for a hung node, which must not delay the page that replaces that node.
  const invitations = h("div", { class: "stored" });
  if (permits("ListInvitations")) {
    context.live(10, loadInvitations, (all) => listInvitations(context, all)).then((element) => invitations.append(element), failed);
  }
  return [
    h("div", { class: "heading" }, h("h1", {}, "Nodes"), permits("CreateInvitation") && button("Add a node", () => inviteNodes(context), { class: "primary" })),
    await context.live(5, load, (data) => view(context, data)),
    invitations,
    permits("GetClusterLayout") && (await foldLayout(context)),
  ];
}
