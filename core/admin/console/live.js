// Parts of a page that reload their data, and never show old data as current.

import { exactTime } from "./format.js";
import { h } from "./ui.js";

/** The node ends its own waits sooner, so a longer one means that the connection is lost. */
const LOAD_TIMEOUT_MS = 120000;

export const nameElement = (element) => element && (element.getAttribute("aria-label") ?? element.textContent);

/** After new content has replaced the focused element: focuses its namesake, or else the page. */
export function refocus(content, name) {
  if (document.activeElement !== document.body) return;
  const controls = Array.from(content.querySelectorAll("a, button, input, select, summary"));
  const same = name && controls.find((element) => nameElement(element) === name);
  (same || document.querySelector("main")).focus({ preventScroll: true });
}

/** Keeps the focus, and the details that are open. */
function replaceContent(element, content) {
  const focused = element.contains(document.activeElement) ? nameElement(document.activeElement) : null;
  const unfolded = Array.from(element.querySelectorAll("details[open] > summary"), nameElement);
  element.replaceChildren(...[content].flat(Infinity).filter(Boolean));
  for (const summary of element.querySelectorAll("summary")) {
    summary.parentElement.open = unfolded.includes(nameElement(summary));
  }
  if (focused) refocus(element, focused);
}

/** An element with data that is loaded again while the page is visible. */
export async function showLive(signal, seconds, load, view) {
  const element = h("div", { class: "live" });
  // The element changes only if this text does, so that a selection or a click is not lost.
  let shown = null;
  let loadedAt = null;
  let isLoading = false;
  const loadData = async () => {
    const data = await load({ signal: AbortSignal.any([signal, AbortSignal.timeout(LOAD_TIMEOUT_MS)]) });
    loadedAt = Date.now();
    element.classList.remove("stale");
    if (JSON.stringify(data) === shown) return;
    shown = JSON.stringify(data);
    replaceContent(element, view(data));
  };
  const showFailure = ({ message }) => {
    const text = `No current data since ${exactTime(loadedAt)}. ${message}`;
    element.classList.remove("stale");
    if (text === shown) return;
    shown = text;
    replaceContent(element, h("div", { class: "notice bad", role: "alert" }, h("p", {}, text)));
  };
  const update = async () => {
    if (isLoading || document.hidden || document.querySelector("dialog[open]")) return;
    isLoading = true;
    await loadData().catch(showFailure);
    isLoading = false;
  };
  await loadData();
  if (signal.aborted) return element;
  const timer = setInterval(update, seconds * 1000);
  signal.addEventListener("abort", () => clearInterval(timer));
  addEventListener("disconnected", () => element.classList.add("stale"), { signal });
  addEventListener("reconnected", update, { signal });
  document.addEventListener("visibilitychange", update, { signal });
  return element;
}
