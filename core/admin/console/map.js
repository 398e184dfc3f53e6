// The zones with their disks, and the lines between them. Trouble has a colour and words, and a click gives the remedy.

import { count, millis, rateDisk } from "./format.js";
import { dialog, formatCommands, h, hintAtOverview, svg } from "./ui.js";

const BOX = { width: 128, height: 72 };
const DISK_WIDTH = 19;
const DISKS_MAX = 6;
const WORST_FIRST = ["bad", "warning", "plain", "good"];

export const formatRate = (bytesPerSecond) => `${Number((bytesPerSecond / 125000).toPrecision(2))} Mbit/s`;

/** The centres of the zones: around an ellipse that fills the picture. */
function placeZones(count, width, height) {
  const angles = Array.from({ length: count }, (_, at) => (2 * Math.PI * at) / count - (count % 2 ? 0 : Math.PI / count));
  const stretch = (values, size, margin) => {
    const [low, high] = [Math.min(...values), Math.max(...values)];
    return values.map((value) => (high - low < 0.01 ? size / 2 : margin + ((value - low) / (high - low)) * (size - 2 * margin)));
  };
  const ys = stretch(angles.map((angle) => -Math.cos(angle)), height, BOX.height / 2 + 2);
  return stretch(angles.map(Math.sin), width, BOX.width / 2 + 2).map((x, at) => ({ x, y: ys[at] }));
}

/** The problems of these nodes and their disks. Other problems name a node only as their reporter. */
export const findProblems = (problems, nodes) => problems.filter(({ subject }) => ["node", "disk"].includes(subject.kind) && nodes.some(({ id }) => id === subject.node));

const isReachable = ({ nodes }) => nodes.some(({ isUp }) => isUp);

function describeZone({ nodes }, { problems, nameOf }) {
  const [remedies, down] = [findProblems(problems, nodes), nodes.filter(({ isUp }) => !isUp)];
  // A disk is usually the cause of the other problems.
  remedies.sort((a, b) => (b.subject.kind === "disk") - (a.subject.kind === "disk"));
  const troubles = nodes.flatMap(({ diskTrouble }) => diskTrouble ?? []);
  const disk = troubles.find(({ kind }) => kind === "bad") ?? troubles[0];
  const isBad = down.length > 0 || disk?.kind === "bad" || remedies.some(({ severity }) => severity !== "warning");
  const kind = isBad ? "bad" : disk || remedies.length > 0 ? "warning" : "good";
  const up = `${nodes.length - down.length} of ${nodes.length} up`;
  let state = disk?.text ?? (remedies.length > 0 ? count(remedies.length, "problem") : nodes.length === 1 ? nameOf(nodes[0].id) : up);
  if (down.length > 0) state = down.length === 1 ? `${nameOf(down[0].id)} is down` : up;
  // The status has no problem for an absent gateway.
  const unexplained = down.filter((node) => findProblems(remedies, [node]).length === 0);
  remedies.push(...unexplained.map(({ id }) => ({ seen: `${nameOf(id)} is down.`, advice: "Check its power and network connection, and make sure that `mewsd` is running." })));
  return { kind, state: state.length <= 18 ? state : up, remedies };
}

/** The state of the line between two zones, with the worse figures of its two directions. */
function describeLine(a, b, { lines, relayed, nameOf }) {
  const absent = [a, b].filter((zone) => !isReachable(zone));
  // This node may be the one that is cut off.
  if (absent.length === 2) return { kind: "plain", words: ["unknown"], remedies: [] };
  if (absent.length === 1) {
    const seen = `This node cannot reach ${absent[0].name}. It cannot tell whether the connection is down or the machine is off.`;
    const advice = "Run `mews status` there. If it responds, check the routers at both ends and the port for nodes (3901 by default). Nodes reconnect automatically.";
    return { kind: "bad", words: ["down"], remedies: [{ seen, advice }] };
  }
  const both = lines.filter(({ from, to }) => (from === a.name && to === b.name) || (from === b.name && to === a.name));
  const [times, rates] = ["rttMillis", "bytesPerSecond"].map((name) => both.map((line) => line[name]).filter((value) => value !== null));
  const relay = relayed.find((pair) => [a, b].every(({ nodes }) => nodes.some(({ id }) => pair.nodes.includes(id))))?.relay;
  const words = [times.length > 0 && millis(Math.max(...times)), rates.length > 0 && formatRate(Math.min(...rates)), relay && `through ${nameOf(relay)}`];
  const remedy = relay && {
    seen: `${a.name} and ${b.name} have no direct connection, so their traffic depends on ${nameOf(relay)}.`,
    advice: "To connect them directly, forward the port for nodes (3901 by default) on one of the two routers and check the firewalls.",
  };
  return { kind: relay ? "warning" : "good", words: words.filter(Boolean), remedies: relay ? [remedy] : [] };
}

/** A part of the map. With remedies, it is a button that shows them. */
function drawPart(title, state, { kind, remedies }, ...shapes) {
  const onclick = () => dialog({
    title,
    cancel: "Close",
    body: [
      remedies.map(({ seen, advice }) => h("div", { class: `notice ${kind}` }, h("strong", {}, formatCommands(seen)), h("p", {}, formatCommands(advice)))),
      hintAtOverview(remedies.map(({ advice }) => advice)),
    ],
  });
  const onkeydown = (event) => {
    if (!["Enter", " "].includes(event.key)) return;
    event.preventDefault();
    onclick();
  };
  const behaviour = remedies.length > 0 ? { role: "button", tabindex: 0, onclick, onkeydown } : { role: "img" };
  return svg("g", { class: kind, "aria-label": `${title}: ${state}`, ...behaviour }, svg("title", {}, `${title}: ${state}`), shapes);
}

/** A row of cylinders. Faulty disks come first, so that they always fit. */
function drawDisks({ nodes, x, y }) {
  const rank = (disk) => WORST_FIRST.indexOf(rateDisk(disk));
  const disks = nodes.flatMap((node) => node.disks).sort((a, b) => rank(a) - rank(b)).slice(0, DISKS_MAX);
  return disks.map((disk, at) => svg("g", { class: `disk ${rateDisk(disk)}`, transform: `translate(${x + DISK_WIDTH * (at - (disks.length - 1) / 2)} ${y + 21})` },
    svg("title", {}, `${disk.path}: ${disk.state}`),
    svg("path", { d: "M-7-5a7 3 0 0 1 14 0v10a7 3 0 0 1-14 0z" }),
    svg("path", { class: "mark", d: rateDisk(disk) === "bad" ? "M-3-3l6 6m0-6l-6 6" : "M-7-5a7 3 0 0 0 14 0" })));
}

/** Draws zones, or the nodes of the only zone: `{ name, nodes }`. */
export function drawMap(zones, network) {
  // In pixels, so that the text stays readable on phones.
  const width = zones.length === 1 ? 240 : Math.min(500, innerWidth - 56);
  const height = zones.length <= 2 ? BOX.height + 4 : 80 * zones.length;
  const placed = placeZones(zones.length, width, height).map((centre, at) => ({ ...zones[at], ...centre }));
  const pairs = placed.flatMap((a, at) => placed.slice(at + 1).map((b, gap) => ({ a, b, isDiagonal: gap > 0 && gap < zones.length - 2, ...describeLine(a, b, network) })));
  // Between two close zones, a label would cover both. It goes below them.
  const isTight = ({ a, b }) => Math.abs(a.y - b.y) < 1 && Math.abs(a.x - b.x) < BOX.width + 110;
  const drawLabel = ({ a, b, isDiagonal, words }) => {
    if (isTight({ a, b })) return svg("text", { class: "figure", x: (a.x + b.x) / 2, y: a.y + BOX.height / 2 + 20 }, words.join(", "));
    // Diagonals cross in their middles.
    const share = isDiagonal ? 0.33 : 0.5;
    const [x, y] = [a.x + (b.x - a.x) * share, a.y + (b.y - a.y) * share];
    return words.map((word, at) => svg("text", { class: "figure", x, y: y + 4 + 15 * (at - (words.length - 1) / 2) }, word));
  };
  const drawZone = (zone) => {
    const [{ name, x, y }, described] = [zone, describeZone(zone, network)];
    return drawPart(name, described.state, described,
      svg("rect", { x: x - BOX.width / 2, y: y - BOX.height / 2, ...BOX, rx: 8 }),
      svg("text", { class: "zone", x, y: y - 15 }, name.length <= 12 ? name : `${name.slice(0, 11)}…`),
      svg("text", { x, y: y + 3 }, described.state),
      drawDisks(zone));
  };
  const hasRoom = zones.length <= (width < 500 ? 3 : 4);
  const drawLine = (pair) => {
    const ends = { x1: pair.a.x, y1: pair.a.y, x2: pair.b.x, y2: pair.b.y };
    return drawPart(`Connection between ${pair.a.name} and ${pair.b.name}`, pair.words.join(", "), pair,
      svg("line", { class: "target", ...ends }), svg("line", ends), hasRoom && drawLabel(pair));
  };
  const picture = svg("svg", { viewBox: `0 0 ${width} ${height + (hasRoom && pairs.some(isTight) ? 24 : 0)}`, width, role: "group", "aria-label": "Map of the cluster" },
    pairs.map(drawLine), placed.map(drawZone));
  return h("figure", { class: "map" }, picture, picture.querySelector("[role=button]") && h("figcaption", { class: "hint" }, "Select a highlighted item to see how to fix it."));
}
