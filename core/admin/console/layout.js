// The layout by hand: changes of roles are staged and previewed before they are applied.

import { get, permits, post } from "./api.js";
import { bytes, count, givenBytes, nameNodes, parseBytes } from "./format.js";
import { badge, button, confirm, dialog, field, h, select, table, toast } from "./ui.js";

const nodeName = (node) => node.name;

const capacity = (role) => (!role ? "no role" : role.capacity === null ? "gateway" : givenBytes(role.capacity));

const roleText = (role) => (role ? `${capacity(role)} in ${role.zone}` : "no role");

/** Stages a change, and shows the page again. */
function stage(context, title, body, submit, action = "Stage") {
  return dialog({ title, body, action, submit }).then((done) => {
    if (!done) return;
    toast("Staged. Nothing changes until you apply it.");
    context.refresh();
  });
}

function editRole(context, node, role, zones) {
  const list = h("datalist", { id: "zones" }, zones.map((zone) => h("option", { value: zone })));
  const room = node.dataPartition ? `Currently free: ${bytes(node.dataPartition.available)}.` : "";
  const body = [
    field("Zone", h("input", { name: "zone", value: role?.zone ?? "", list: "zones", autocomplete: "off" }), "Put nodes that can fail together in the same zone, such as a home, a rack or a datacentre."),
    list,
    field("Capacity", h("input", { name: "capacity", value: role?.capacity ? givenBytes(role.capacity).replace(" ", "") : "", autocomplete: "off" }), `For example, 500GB or 2TiB. ${room} Leave empty for a gateway, which stores no data.`),
    field("Tags", h("input", { name: "tags", value: role?.tags.join(", ") ?? "", autocomplete: "off" })),
  ];
  return stage(context, nodeName(node), body, ({ zone, capacity, tags }) => {
    if (!zone.trim()) throw new Error("Enter a zone.");
    const size = capacity.trim() ? parseBytes(capacity) : null;
    if (capacity.trim() && !size) throw new Error(`“${capacity}” is not a valid size. Examples: 500GB, 2TiB.`);
    // Rounding for display must not change the capacity.
    const same = role?.capacity && capacity === givenBytes(role.capacity).replace(" ", "");
    const all = tags.split(",").map((tag) => tag.trim()).filter(Boolean);
    return post("UpdateClusterLayout", { roles: [{ id: node.id, zone: zone.trim(), capacity: same ? role.capacity : size, tags: all }] });
  });
}

function drain(context, node) {
  const text = "The node will move its data to the other nodes and leave the cluster. Keep it running until this page shows that it can be switched off.";
  return stage(context, `Drain ${nodeName(node)}`, h("p", {}, text), () => post("DrainNode", { node: node.id }), "Stage the removal");
}

function replace(context, node, others) {
  const body = [
    h("p", {}, "Another node will take over this node's role and data."),
    field("New node", select("node", others.map((other) => [other.id, nodeName(other)]))),
  ];
  return stage(context, `Swap ${nodeName(node)}`, body, ({ node: other }) => post("ReplaceNode", { old: node.id, new: other }));
}

const forget = (context, node) => confirm({
  title: `Forget ${nodeName(node)}`, text: "This node has no role and will be removed from the list. If it is still running, it will reconnect.", action: "Forget",
  submit: () => post("ForgetNode", { node: node.id }),
}).then((done) => done && context.refresh());

function connect(context) {
  const body = field("Address", h("input", { name: "address", placeholder: "node2.example.org:3901", autocomplete: "off" }), "HOST:PORT of the other node. Both nodes must use the same rpc_secret.");
  return dialog({
    title: "Connect a node", body, action: "Connect",
    submit: async ({ address }) => {
      const [result] = await post("ConnectClusterNodes", [address.trim()]);
      if (!result.success) throw new Error(result.error);
    },
  }).then((done) => done && context.refresh());
}

function nodes(context, status, layout) {
  const staged = new Map(layout.stagedRoleChanges.map((change) => [change.id, change]));
  const roles = new Map(layout.roles.map((role) => [role.id, role]));
  const zones = [...new Set(layout.roles.concat(layout.stagedRoleChanges).map(({ zone }) => zone).filter(Boolean))];
  const free = status.nodes.filter(({ id, isUp }) => isUp && !roles.has(id));
  const planned = (node) => {
    const change = staged.get(node.id);
    return change && badge(`staged: ${change.remove ? "removal" : roleText(change)}`, "warning");
  };
  const actions = (node) => {
    const role = roles.get(node.id);
    const small = (call, label, action) => permits(call) && button(label, action, { class: "small", "aria-label": `${label} ${nodeName(node)}` });
    return h("span", { class: "row" },
      small("UpdateClusterLayout", role ? "Change" : "Assign a role", () => editRole(context, node, staged.get(node.id)?.remove ? role : staged.get(node.id) ?? role, zones)),
      role && small("DrainNode", "Drain", () => drain(context, node)),
      role && free.length > 0 && small("ReplaceNode", "Swap", () => replace(context, node, free)),
      !role && node.id !== status.node && small("ForgetNode", "Forget", () => forget(context, node)));
  };
  const columns = [
    { label: "Node", main: true, cell: nodeName },
    { label: "Zone", cell: ({ id }) => roles.get(id)?.zone ?? "–" },
    { label: "Capacity", number: true, cell: ({ id }) => [capacity(roles.get(id)), " ", planned({ id })] },
    { label: "Change", cell: actions },
  ];
  const zone = ({ id }) => roles.get(id)?.zone ?? "\uffff";
  return table(columns, status.nodes.toSorted((a, b) => zone(a).localeCompare(zone(b)) || a.id.localeCompare(b.id)));
}

const survives = ({ zones, nodes }) => (zones === 0 && nodes === 0 ? "none" : `any ${count(zones, "zone")} or any ${count(nodes, "node")}`);

const discardButton = ({ refresh }) => permits("RevertClusterLayout") && button("Discard", () => post("RevertClusterLayout").then(refresh));

function preview(context, { plan, newLayout }, nameOf) {
  const apply = async () => {
    await post("ApplyClusterLayout", { version: newLayout.version });
    toast("Layout applied. The nodes are now moving data.");
    context.refresh();
  };
  const before = plan.usableCapacityBefore === null ? "" : ` (now ${givenBytes(plan.usableCapacityBefore)})`;
  const share = Math.round((plan.partitionsMoved / (plan.partitions * plan.replicationFactor)) * 100);
  const moved = plan.bytesMoved === null ? `${share} % of the copies` : `${bytes(plan.bytesMoved)}, ${share} % of the copies`;
  const percent = (partitions) => `${Math.round((partitions / plan.partitions) * 100)} %`;
  const columns = [
    { label: "Node", main: true, cell: ({ id }) => nameOf(id) },
    { label: "Before", cell: ({ before }) => roleText(before) },
    { label: "After", cell: ({ after }) => roleText(after) },
    { label: "Share of the data", number: true, cell: ({ partitions }) => percent(partitions) },
    { label: "Data to receive", number: true, cell: ({ gained, bytesGained }) => (bytesGained === null ? percent(gained) : bytes(bytesGained)) },
  ];
  return h("div", { class: "notice warning" },
    h("h2", {}, `Staged: version ${newLayout.version}`),
    h("dl", { class: "tiles" },
      h("div", {}, h("dt", {}, "Usable capacity"), h("dd", {}, givenBytes(plan.usableCapacity), before)),
      h("div", {}, h("dt", {}, "Data to move"), h("dd", {}, moved)),
      h("div", {}, h("dt", {}, "Failures tolerated without an outage"), h("dd", {}, survives(plan.survives.writes))),
      h("div", {}, h("dt", {}, "Failures tolerated without data loss"), h("dd", {}, survives(plan.survives.data)))),
    table(columns, plan.nodes),
    h("p", { class: "row" }, permits("ApplyClusterLayout") && button("Apply", apply, { class: "primary" }), discardButton(context)));
}

async function load(options) {
  const [status, layout] = await Promise.all([get("GetClusterStatus", {}, options), get("GetClusterLayout", {}, options)]);
  const hasChanges = layout.stagedRoleChanges.length > 0 || layout.stagedParameters;
  // An impossible layout is part of the answer: the operator stages more changes then.
  const draft = hasChanges ? await post("PreviewClusterLayoutChanges", undefined, {}, options).catch((error) => ({ error: error.message })) : null;
  const nameOf = nameNodes(status.nodes);
  const nodes = status.nodes.map(({ id, displayName, isUp, dataPartition }) => ({ id, displayName, name: nameOf(id), isUp, dataPartition }));
  return { node: status.node, nodes, layout, draft };
}

function parameters(context, { replicationFactor, zoneRedundancy }) {
  const zones = zoneRedundancy === "maximum" ? "as many zones as possible" : `at least ${count(zoneRedundancy.atLeast, "zone")}`;
  const options = [["maximum", "as many as possible"], ...[1, 2, 3, 4, 5].map((n) => [String(n), `at least ${n}`])];
  const buildFields = () => [
    field("Copies of each object", select("copies", [1, 2, 3, 4, 5, 7].map((n) => [String(n), String(n)]), String(replicationFactor))),
    field("Zones with a copy", select("zones", options, zoneRedundancy === "maximum" ? "maximum" : String(zoneRedundancy.atLeast))),
  ];
  const submit = ({ copies, zones }) => {
    const zoneRedundancy = zones === "maximum" ? "maximum" : { atLeast: Number(zones) };
    return post("UpdateClusterLayout", { parameters: { replicationFactor: Number(copies), zoneRedundancy } });
  };
  const change = () => stage(context, "Copies", buildFields(), submit);
  return h("p", {}, `${count(replicationFactor, "copy", "copies")} of each object in ${zones}. `, permits("UpdateClusterLayout") && button("Change", change, { class: "small" }));
}

/** Each staged change shows the page again, which must not fold the controls. */
let isUnfolded = false;

/** The controls of the layout, folded away. */
export async function foldLayout(context) {
  const view = ({ node, nodes: known, layout, draft }) => [
    draft?.error && h("div", { class: "notice warning" }, h("p", {}, `The staged changes cannot be applied yet: ${draft.error}`), discardButton(context)),
    draft?.plan && preview(context, draft, nameNodes(known)),
    nodes(context, { node, nodes: known }, layout),
    parameters(context, layout.stagedParameters ?? layout.parameters),
    permits("ConnectClusterNodes") && button("Connect a node", () => connect(context)),
  ];
  const content = await context.live(10, load, view);
  const ontoggle = ({ target }) => (isUnfolded = target.open);
  return h("details", { class: "layout", open: isUnfolded || context.name === "layout", ontoggle }, h("summary", {}, "Change the layout by hand"), content);
}
