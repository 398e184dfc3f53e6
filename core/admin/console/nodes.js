// The nodes and the number of copies. Each change is one step.

import { get, loadScope, post } from "./api.js";
import { count, findDiskTrouble, nameNodes } from "./format.js";
import { foldLayout } from "./layout.js";
import { formatCapacity, nodeState } from "./overview.js";
import { addressField, describeInvitation, runStep } from "./step.js";
import { badge, button, dialog, field, h, section, table, toast } from "./ui.js";

async function inviteNodes(context) {
  const created = await dialog({
    title: "Add a node", action: "Create a token",
    body: [
      await addressField(),
      field("New machines", h("input", { name: "nodes", type: "number", min: 1, max: 100, value: 1, required: true }), "To go from a single node to three copies, add two machines."),
    ],
    submit: ({ address, nodes }) => post("CreateInvitation", { address, nodes: Number(nodes) }),
  });
  if (!created) return;
  await dialog({
    title: "Run this on each new machine", cancel: "Done", action: context.permits("RevokeInvitation") && "Revoke the token", isDangerous: true, isWide: true,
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
    submit: ({ copies }) => {
      if (!/^[1-9]\d*$/.test(copies)) throw new Error("Enter a whole number of at least 1.");
      return { copies: Number(copies) };
    },
  });
  if (request) await runStep(context, title, "SetCopies", request);
}

function offerSteps(context, { id, name, isGone, mayBeSwitchedOff }) {
  const offer = (label, isReplaced) => {
    const title = `${label} ${name}`;
    return button(label, () => runStep(context, title, "RemoveNode", { node: id, isReplaced }), { class: "small", "aria-label": title });
  };
  return h("span", { class: "row" },
    context.permits("RemoveNode", "CreateInvitation") && offer("Replace", true),
    context.permits("RemoveNode") && !isGone && !mayBeSwitchedOff && offer("Remove", false));
}

async function load(options) {
  const { nodes, goneNodes, copies, wantedCopies } = await get("GetClusterStatus", {}, options);
  // A successor has the name of the node that it has replaced.
  const gone = goneNodes.filter(({ hostname }) => !hostname || !nodes.some((node) => node.hostname === hostname));
  const nameOf = nameNodes([...nodes, ...gone]);
  const rows = nodes.map(({ id, role, refusal, isUp, recovering, mayBeSwitchedOff, isNeededAsRelay, ...rest }) =>
    ({ id, name: nameOf(id), role, refusal, isUp, recovering, mayBeSwitchedOff, isNeededAsRelay, diskTrouble: findDiskTrouble(rest) }));
  rows.sort((a, b) => a.name.localeCompare(b.name));
  rows.push(...gone.map(({ id }) => ({ id, name: nameOf(id), isGone: true })));
  return { rows, copies, wanted: wantedCopies };
}

function view(context, { rows, copies, wanted }) {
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
      `Each object has ${count(copies, "copy", "copies")}${wanted > copies ? `; the target is ${wanted}` : ""}. `,
      context.permits("SetCopies") && button("Set the number of copies", () => setCopies(context, wanted), { class: "small" }))),
  ];
}

export async function show(page) {
  page.setTitle("Nodes");
  const context = { ...page, permits: await loadScope({ signal: page.signal }) };
  return [
    h("div", { class: "heading" }, h("h1", {}, "Nodes"), context.permits("CreateInvitation") && button("Add a node", () => inviteNodes(context), { class: "primary" })),
    await context.live(5, load, (data) => view(context, data)),
    context.permits("GetClusterLayout") && (await foldLayout(context)),
  ];
}
