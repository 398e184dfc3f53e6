// Who has deleted or changed what, and why requests were slow.

import { permits, post } from "./api.js";
import { describeOddPrefix, exactTime } from "./format.js";
import { describeEntry, isSignIn } from "./sentences.js";
import { badge, button, checkbox, failed, field, h, select, table } from "./ui.js";
import { isUndoable, loadReach, undoDeletions } from "./undo.js";

const SHOWN = 200;

/** The greatest limit of the call. Sign-ins may fill most of its answer, and groups have no further pages. */
const LIMIT = 2000;

const KINDS = [["", "All"], ["deletion", "Deletions"], ["change", "Changes"], ["object-setting", "Object settings"], ["slow", "Slow requests"]];

const hint = (text) => text && h("div", { class: "hint" }, text);

/** Names are bold, so that none passes for a part of the sentence. */
const formatSentence = (entry) => describeEntry(entry).map((part, at) => (at % 2 ? h("strong", {}, h("bdi", {}, part)) : part));

function formatEvent(entry, reach) {
  const { kind, failure, detail, bucket, bucketId } = entry;
  return [
    h("span", { class: "sentence" }, formatSentence(entry)), " ",
    failure && badge(`failed: ${failure}`, "bad"),
    isUndoable(entry, reach) && permits("UndoDeletions") && button("Undo", () => undoDeletions(bucketId, bucket ?? bucketId, { entry }), { class: "small" }),
    failure && kind !== "slow" && hint("The change may still have taken effect."),
    kind === "slow" && hint(detail),
    h("details", {}, h("summary", {}, "Raw entry"), h("pre", {}, JSON.stringify(entry, null, 2))),
  ];
}

const listColumns = (reach) => [
  { label: "Event", main: true, cell: (entry) => formatEvent(entry, reach) },
  { label: "From", cell: ({ client, nodeName }) => [client ?? "–", hint(`on ${nodeName}`)] },
  { label: "Time", cell: ({ time }) => exactTime(time) },
];

/** The newest matches, newest first. */
async function findEntries({ signIns, eachObject, until, ...filter }, options) {
  const request = { ...filter, until: until && new Date(until).toISOString(), limit: LIMIT, group: eachObject ? undefined : true };
  const { entries, hasMore, warnings } = await post("ListHistory", request, {}, options);
  const wanted = entries.filter((entry) => signIns || !isSignIn(entry)).reverse();
  return { entries: wanted.slice(0, SHOWN), hasMore: hasMore || wanted.length > SHOWN, warnings };
}

export async function show({ signal }) {
  const results = h("div", { class: "history" });
  let latest = null;
  const search = async (filter) => {
    latest = filter;
    const [{ entries, hasMore, warnings }, reach] = await Promise.all([findEntries(filter, { signal }), loadReach({ signal })]);
    if (latest !== filter) return;
    results.replaceChildren(
      ...warnings.map((text) => h("p", { class: "notice warning", role: "status" }, text)),
      table(listColumns(reach), entries, { empty: `No entries match. ${describeOddPrefix(filter.bucket ?? "", filter.prefix ?? "") ?? ""}` }),
      hint(hasMore ? "Only the most recent matches are shown. Narrow the search to see older ones." : ""));
  };
  const onsubmit = (event) => {
    event.preventDefault();
    // A pasted name may have a space around it, whereas that of a prefix counts.
    const values = [...new FormData(event.target)].map(([name, value]) => [name, name === "prefix" ? value : value.trim()]);
    search(Object.fromEntries(values.filter(([, value]) => value))).catch(failed);
  };
  const input = (name, type = "text") => h("input", { name, type, autocapitalize: "off", spellcheck: "false" });
  await search({});
  return [
    h("h1", {}, "History"),
    h("form", { class: "history-search", role: "search", onsubmit },
      field("Kind", select("kind", KINDS, "")),
      field("Bucket", input("bucket")),
      field("Path prefix", input("prefix")),
      field("Key or token", input("actor")),
      field("Until", input("until", "datetime-local")),
      checkbox("Show sign-ins", "signIns", false, ({ target }) => target.form.requestSubmit()),
      checkbox("List each deleted object", "eachObject", false, ({ target }) => target.form.requestSubmit()),
      h("button", { type: "submit", class: "primary" }, "Search")),
    results,
  ];
}
