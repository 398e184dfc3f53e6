// The zones, and the lines between them. A table below has the same values for screen readers.

import { millis } from "./format.js";
import { h, svg } from "./ui.js";

const BOX = { width: 128, height: 52 };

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

/** The state of the line between two zones, with the worse figures of its two directions. */
function describeLine(a, b, { lines, relayed, nameOf }) {
  if ([a, b].some(({ nodes }) => !nodes.some(({ isUp }) => isUp))) return { kind: "bad", words: ["down"] };
  const both = lines.filter(({ from, to }) => (from === a.name && to === b.name) || (from === b.name && to === a.name));
  const [times, rates] = ["rttMillis", "bytesPerSecond"].map((name) => both.map((line) => line[name]).filter((value) => value !== null));
  const relay = relayed.find((pair) => [a, b].every(({ nodes }) => nodes.some(({ id }) => pair.nodes.includes(id))))?.relay;
  const words = [times.length > 0 && millis(Math.max(...times)), rates.length > 0 && formatRate(Math.min(...rates)), relay && `through ${nameOf(relay)}`];
  return { kind: relay ? "warning" : "good", words: words.filter(Boolean) };
}

/** Draws two or more zones: `{ name, nodes }`. */
export function drawMap(zones, network) {
  // In pixels, so that the text stays readable on phones.
  const width = Math.min(500, innerWidth - 56);
  const height = zones.length === 2 ? BOX.height + 4 : 70 * zones.length;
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
  const drawZone = ({ name, nodes, x, y }) => {
    const up = nodes.filter(({ isUp }) => isUp).length;
    const troubles = up === nodes.length ? nodes.flatMap(({ diskTrouble }) => diskTrouble ?? []) : [];
    const trouble = troubles.find(({ kind }) => kind === "bad") ?? troubles[0];
    const state = trouble ? trouble.text : nodes.length === 1 ? `${network.nameOf(nodes[0].id)}${up ? "" : " is down"}` : `${up} of ${nodes.length} nodes up`;
    const fits = (text) => text.length <= 18;
    return svg("g", { class: up === nodes.length ? trouble?.kind ?? "good" : up ? "warning" : "bad" },
      svg("title", {}, `${name}: ${state}`),
      svg("rect", { x: x - BOX.width / 2, y: y - BOX.height / 2, ...BOX, rx: 8 }),
      svg("text", { class: "zone", x, y: y - 4 }, name.length <= 12 ? name : `${name.slice(0, 11)}…`),
      svg("text", { x, y: y + 15 }, fits(state) ? state : `${up} of ${nodes.length} up`));
  };
  const hasRoom = zones.length <= (width < 500 ? 3 : 4);
  return h("figure", { class: "map" }, svg("svg", { viewBox: `0 0 ${width} ${height + (hasRoom && pairs.some(isTight) ? 24 : 0)}`, width, role: "img", "aria-label": "The zones and the lines between them" },
    pairs.map(({ a, b, kind }) => svg("line", { class: kind, x1: a.x, y1: a.y, x2: b.x, y2: b.y })),
    placed.map(drawZone),
    hasRoom && pairs.map(drawLabel)));
}
