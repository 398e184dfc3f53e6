// Who has deleted or changed what, and why requests were slow.

import { post } from "./api.js";
import { badge, failed, field, h, select, table } from "./ui.js";

const LIMIT = 200;

const KINDS = [["", "All"], ["deletion", "Deletions"], ["change", "Changes"], ["object-setting", "Settings of objects"], ["slow", "Slow requests"]];

const hint = (text) => text && h("div", { class: "hint" }, text);

function describeActor({ actorKind, actorId, actorName, client }) {
  if (!actorId) return actorName ?? (client ? "unsigned" : "–");
  return [`${actorKind === "client" ? "key" : "token"} ${actorName ?? actorId}`, hint(actorName && actorId)];
}

const COLUMNS = [
  { label: "Action", main: true, cell: ({ operation, kind, failure, detail }) =>
    [operation, " ", kind === "slow" && badge("slow", "warning"), " ", failure && badge(`failed: ${failure}`, "bad"), hint(detail)] },
  { label: "Target", cell: ({ bucket, bucketId, key }) => [bucket ?? bucketId, key].filter(Boolean).join("/") || "–" },
  { label: "By", cell: describeActor },
  { label: "From", cell: ({ client, nodeName }) => [client ?? "–", hint(`on ${nodeName}`)] },
  { label: "Time", cell: ({ time }) => new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" }) },
];

export async function show({ signal }) {
  const results = h("div", { class: "history" });
  let latest = null;
  const search = async (filter) => {
    latest = filter;
    const until = filter.until && new Date(filter.until).toISOString();
    const { entries, hasMore, warnings } = await post("ListHistory", { ...filter, until, limit: LIMIT }, {}, { signal });
    if (latest !== filter) return;
    results.replaceChildren(
      ...warnings.map((text) => h("p", { class: "notice warning", role: "status" }, text)),
      table(COLUMNS, entries.reverse(), { empty: "No entries match." }),
      hint(hasMore ? "These are the newest matches. For older ones, narrow the search." : ""));
  };
  const onsubmit = (event) => {
    event.preventDefault();
    search(Object.fromEntries([...new FormData(event.target)].filter(([, value]) => value))).catch(failed);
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
      h("button", { type: "submit", class: "primary" }, "Search")),
    results,
  ];
}
