// The cluster at a glance: health, advice, nodes by zone, and how much is stored.

import { get, getAll } from "./api.js";
import { bytes, count, duration, givenBytes, millis, number, shortId } from "./format.js";
import { badge, h, link, meter, section, table } from "./ui.js";

async function load(options) {
  const [health, status, space] = await Promise.all([
    get("GetClusterHealth", {}, options),
    get("GetClusterStatus", {}, options),
    get("GetClusterStatistics", {}, options),
  ]);
  // Without digits that change with each answer.
  for (const node of status.nodes) {
    if (node.rttMillis !== null) node.rttMillis = node.rttMillis < 10 ? Math.round(node.rttMillis) : Math.round(node.rttMillis / 5) * 5;
    node.lastSeenSecsAgo = node.lastSeenSecsAgo === null ? null : duration(node.lastSeenSecsAgo);
  }
  const lines = status.lines.map(({ from, to, rttMillis, bytesPerSecond }) =>
    [from, to, millis(Number(rttMillis.toPrecision(1))), bytesPerSecond === null ? "not measured yet" : `${Number((bytesPerSecond / 125000).toPrecision(2))} Mbit/s`]);
  const { layoutVersion, nodes, advice, node } = status;
  return { health, space, layoutVersion, nodes, advice, node, lines };
}

const usage = async (options) => {
  // Without a quorum, nobody knows. That is not the same as nothing.
  const buckets = await getAll("ListBucketsInfo", options).catch(() => null);
  const sum = (field) => buckets && buckets.reduce((total, bucket) => total + bucket[field], 0);
  return { buckets: buckets && buckets.length, objects: sum("objects"), bytes: sum("bytes") };
};

const KINDS = { healthy: "good", degraded: "warning", unavailable: "bad" };

export function nodeState(node) {
  if (node.refusal) return badge("refused", "bad");
  if (!node.isUp) return badge(node.lastSeenSecsAgo ? `down for ${node.lastSeenSecsAgo}` : "down", "bad");
  return node.recovering ? badge("recovering", "warning") : badge("up", "good");
}

function nodeCard(node, own) {
  const { dataPartition: disk, role } = node;
  const place = node.id === own ? "this node" : node.rttMillis === null ? null : `${millis(node.rttMillis)} away`;
  const used = disk && disk.total - disk.available;
  return h("article", { class: "card" },
    h("h3", {}, node.hostname || shortId(node.id)),
    h("p", {}, nodeState(node), place && h("span", { class: "hint" }, place)),
    disk && meter(used, disk.total, `${bytes(disk.available)} free`),
    h("dl", {},
      h("dt", {}, "ID"), h("dd", {}, h("code", {}, shortId(node.id))),
      h("dt", {}, "Address"), h("dd", {}, node.addr ?? "–"),
      h("dt", {}, "Capacity"), h("dd", {}, role ? (role.capacity === null ? "gateway" : givenBytes(role.capacity)) : "no role"),
      node.lagBytes > 0 && [h("dt", {}, "Behind"), h("dd", {}, bytes(node.lagBytes), node.catchUpSecs ? `, about ${duration(node.catchUpSecs)}` : "")],
      h("dt", {}, "Version"), h("dd", {}, node.commit ? `${node.garageVersion} (${node.commit})` : node.garageVersion ?? "–")));
}

function view({ health, space, layoutVersion, nodes, advice, node, lines }) {
  const zones = Map.groupBy(nodes, ({ role }) => role?.zone ?? null);
  const names = [...zones.keys()].sort((a, b) => (a === null) - (b === null) || (a > b ? 1 : -1));
  const isCounted = health.storageNodesUp === health.storageNodes;
  const missing = health.blocksMissing ? count(health.blocksMissing, "block") : isCounted ? "none" : "unknown";
  const notes = advice.filter(({ isWarning, text }) => isWarning || !text.startsWith("Layout version"));
  return [
    h("div", { class: `notice ${KINDS[health.status]}` },
      h("p", {}, badge(health.status, KINDS[health.status]), " ", health.message),
      notes.length > 0 && h("ul", {}, notes.map(({ text }) => h("li", {}, text))),
      layoutVersion === 0 && h("p", {}, link("Assign roles to the nodes", "#/layout"))),
    h("dl", { class: "tiles" },
      h("div", {}, h("dt", {}, "Free for new data"), h("dd", {}, bytes(space.dataAvail))),
      h("div", {}, h("dt", {}, "Storage nodes"), h("dd", {}, `${health.storageNodesUp} of ${health.storageNodes} up`)),
      h("div", {}, h("dt", {}, "Missing copies"), h("dd", {}, missing))),
    h("div", { class: "zones" }, names.map((zone) => section(zone === null ? "Without a role" : `Zone ${zone}`,
      h("div", { class: "cards" }, zones.get(zone).map((each) => nodeCard(each, node)))))),
    lines.length > 0 && section("Lines between zones",
      table(["From", "To", "Round trip", "Rate"].map((label, at) => ({ label, cell: (line) => line[at] })), lines)),
  ];
}

export async function show({ live }) {
  // Usage needs a look at each bucket, so it is loaded less often.
  const stored = (sum) => h("dl", { class: "tiles" },
    h("div", {}, h("dt", {}, "Objects"), h("dd", {}, number(sum.objects))),
    h("div", {}, h("dt", {}, "Stored"), h("dd", {}, bytes(sum.bytes))),
    h("div", {}, h("dt", {}, "Buckets"), h("dd", {}, link(number(sum.buckets), "#/buckets"))));
  return [h("h1", {}, "Overview"), await live(5, load, view), await live(60, usage, stored)];
}
