// The recent requests of all nodes, with the reasons of refusals, as `mews trace` shows them.

import { post } from "./api.js";
import { bytes, exactTime, millis } from "./format.js";
import { badge, checkbox, field, formatCommands, h, table } from "./ui.js";

const SHOWN = 200;

const FOLLOW_INTERVAL_MS = 2000;

const hint = (text) => h("div", { class: "hint" }, text);

const notice = (text, kind) => h("p", { class: `notice ${kind}`, role: "status" }, text);

function formatRequest({ api, operation, bucket, object, source, status, error, reason, advice }) {
  return [
    badge(error ? `${status} ${error}` : status, error ? "bad" : "good"),
    api === "web" ? ` Website ${operation} ` : ` ${operation} `,
    h("strong", {}, h("bdi", {}, [bucket, object].filter(Boolean).join("/"))),
    source && hint(["from ", h("bdi", {}, source)]),
    reason && h("p", {}, reason),
    advice && h("p", { class: "hint" }, formatCommands(advice)),
  ];
}

function formatSender({ accessKeyId, accessKeyName, usedPreviousSecret, client }) {
  return [
    h("bdi", { title: accessKeyId }, accessKeyName || accessKeyId || "none"),
    usedPreviousSecret && hint("with its previous secret"),
    client && hint(`from ${client}`),
  ];
}

const COLUMNS = [
  { label: "Request", main: true, cell: formatRequest },
  { label: "Key", cell: formatSender },
  { label: "Transfer", cell: ({ bytesReceived, bytesSent, durationMicros }) => [`${bytes(bytesReceived)} in, ${bytes(bytesSent)} out`, hint(millis(durationMicros / 1000))] },
  { label: "Time", cell: ({ time, nodeName }) => [exactTime(time), hint(`on ${nodeName}`)] },
];

/** The matches of one filter. Each has its own element, so a late answer cannot replace that of a newer filter. */
class Trace {
  constructor(context, filter) {
    Object.assign(this, { context, filter, requests: [], hasMore: false, gaps: [], isLoading: false });
    this.notices = h("div", { class: "part" });
    this.list = h("div", { class: "part" }, hint("Loading…"));
    this.element = h("div", { class: "history trace" }, this.notices, this.list);
  }

  /** Adds the requests since the last answer. After an error, the next call continues at the same cursor. */
  async load() {
    if (this.isLoading) return;
    this.isLoading = true;
    try {
      this.addAnswer(await post("ListRequests", { ...this.filter, after: this.cursor, limit: SHOWN }, {}, this.context));
    } catch (error) {
      if (this.cursor === undefined) this.list.replaceChildren();
      this.notices.replaceChildren(notice(error.message, "bad"));
    } finally {
      this.isLoading = false;
    }
  }

  addAnswer({ requests, cursor, hasMore, missingNodes, warnings }) {
    const isFirst = this.cursor === undefined;
    this.cursor = cursor;
    // Only one answer reports missed requests, but the gap stays in the list. The warnings about missing nodes come first.
    if (warnings.length > Object.keys(missingNodes).length) this.gaps = warnings.slice(Object.keys(missingNodes).length);
    this.notices.replaceChildren(...Array.from(new Set([...warnings, ...this.gaps]), (text) => notice(text, "warning")));
    // A new table would drop the selection of a command that is being copied.
    if (!isFirst && requests.length === 0) return;
    // A node that was missing delivers its requests late.
    const all = [...requests.toReversed(), ...this.requests].sort((a, b) => Date.parse(b.time) - Date.parse(a.time));
    this.hasMore ||= hasMore || all.length > SHOWN;
    this.requests = all.slice(0, SHOWN);
    this.list.replaceChildren(
      table(COLUMNS, this.requests, { empty: "No recent requests match." }),
      hint(this.hasMore ? "Showing the newest matches. Narrow the search to see older ones." : "Each node keeps its recent requests in memory until it restarts."));
  }
}

export function show(context) {
  const input = (name, value) => h("input", { name, value, autocapitalize: "off", spellcheck: "false" });
  const results = h("div");
  let trace;
  const search = () => {
    const { accessKey, bucket, failed } = form.elements;
    trace = new Trace(context, { accessKey: accessKey.value.trim() || undefined, bucket: bucket.value.trim() || undefined, failed: failed.checked });
    results.replaceChildren(trace.element);
    trace.load();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    search();
  };
  const form = h("form", { class: "history-search", role: "search", onsubmit },
    field("Access key", input("accessKey", context.path[0])),
    field("Bucket", input("bucket")),
    checkbox("Only failures", "failed", false, search),
    checkbox("Follow", "follow", false),
    h("button", { type: "submit", class: "primary" }, "Search"));
  const timer = setInterval(() => {
    if (context.signal.aborted) clearInterval(timer);
    else if (form.elements.follow.checked && !document.hidden) trace.load();
  }, FOLLOW_INTERVAL_MS);
  search();
  return [h("h1", {}, "Trace"), form, results];
}
