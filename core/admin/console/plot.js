// Plots of values over time, drawn with SVG. A table below has the same values for screen readers.

import { ticks } from "./format.js";
import { h, svg } from "./ui.js";

const HEIGHT = 180;
const LEFT = 64;
const BOTTOM = 24;
const TOP = 8;

const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit" });

/**
 * Draws one line for each series: `{ name, values }`, with null for times without a value. `base` is 1024 for bytes.
 */
export function plot({ title, times, series, format, base = 10 }) {
  // In pixels, so that the text stays readable on phones.
  const width = Math.min(640, innerWidth - 48);
  const max = series.flatMap(({ values }) => values).reduce((a, b) => Math.max(a, b ?? 0), 0);
  const marks = ticks(max, base);
  const top = marks.at(-1);
  const [first, last] = [times[0], times.at(-1)];
  const x = (time) => LEFT + ((time - first) / Math.max(1, last - first)) * (width - LEFT - 8);
  const y = (value) => TOP + (1 - value / top) * (HEIGHT - TOP - BOTTOM);
  const path = (values) => {
    let isDown = false;
    const steps = values.map((value, at) => {
      const step = value === null ? "" : `${isDown ? "L" : "M"}${x(times[at]).toFixed(1)} ${y(value).toFixed(1)}`;
      isDown = value !== null;
      return step;
    });
    return steps.join("");
  };
  const lines = marks.map((mark) => [
    svg("line", { class: "grid", x1: LEFT, x2: width - 8, y1: y(mark), y2: y(mark) }),
    svg("text", { x: LEFT - 6, y: y(mark) + 4, "text-anchor": "end" }, format(mark)),
  ]);
  const parts = width < 400 ? 2 : 4;
  const moments = Array.from({ length: parts + 1 }, (_, at) => first + ((last - first) * at) / parts);
  const anchor = (at) => (at === 0 ? "start" : at === parts ? "end" : "middle");
  const labels = moments.map((time, at) => svg("text", { x: x(time), y: HEIGHT - 6, "text-anchor": anchor(at) }, clock(time)));
  const curves = series.map(({ values }, at) => svg("path", { class: `line line-${at}`, d: path(values) }));
  const legend = series.length > 1 && h("p", { class: "legend" }, series.map(({ name }, at) => h("span", { class: `key key-${at}` }, name)));
  return h("figure", { class: "plot" },
    h("figcaption", {}, title),
    svg("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, role: "img", "aria-label": `${title}, from ${clock(first)} to ${clock(last)}` }, lines, labels, curves),
    legend);
}
