// Notices when the node stops answering, on every page and whether it is down or hangs.

import { exactTime } from "./format.js";
import { h } from "./ui.js";

/** After this long without any response, the node is asked for a small file. */
const PROBE_INTERVAL_MS = 3000;

const PROBE_TIMEOUT_MS = 7000;

/** With these statuses, a reverse proxy reports that it cannot reach the node. */
const PROXY_FAILURES = [502, 504];

let lastResponse = Date.now();
let isProbing = false;

/** Visible for as long as the node is silent. The style sheet then hides all live data. */
export const silenceNotice = h("div", { class: "notice bad silence", role: "alert", hidden: true });

/** Any response counts, because uploads can fill a slow line so that the probe times out. */
export function recordResponse(status = 200) {
  if (PROXY_FAILURES.includes(status)) return;
  lastResponse = Date.now();
  if (silenceNotice.hidden) return;
  silenceNotice.hidden = true;
  dispatchEvent(new Event("reconnected"));
}

function reportSilence() {
  if (!silenceNotice.hidden) return;
  silenceNotice.replaceChildren(
    h("strong", {}, `This node has not answered since ${exactTime(lastResponse)}.`),
    h("p", {}, "The state of the cluster is unknown. Check the node and your connection to it, ",
      "or open the console of another node. This page continues when the node answers."));
  silenceNotice.hidden = false;
  dispatchEvent(new Event("disconnected"));
}

async function probeNode() {
  const before = lastResponse;
  const isDue = Date.now() - before >= PROBE_INTERVAL_MS;
  if (!isDue || isProbing || document.hidden || !silenceNotice.isConnected) return;
  isProbing = true;
  const options = { method: "HEAD", cache: "no-store", signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) };
  const isAnswered = await fetch("icon.svg", options).then(({ ok }) => ok, () => false);
  isProbing = false;
  if (isAnswered) recordResponse();
  else if (lastResponse === before) reportSilence();
}

setInterval(probeNode, 1000);
