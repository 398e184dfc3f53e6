// Background jobs, repairs and damaged blocks of all nodes.

import { get, permits, post } from "./api.js";
import { bytes, count, duration, nameNodes, number, shortId } from "./format.js";
import { badge, button, confirm, dialog, field, h, section, select, table, toast } from "./ui.js";

/** What each job does, for people who have not read the documentation. */
const JOBS = {
  queue: "Deletes replaced and deleted data",
  sync: "Syncs metadata with the other nodes",
  intents: "Cleans up after interrupted writes",
  uploads: "Aborts idle uploads",
  lifecycle: "Applies lifecycle rules",
  reshard: "Moves large buckets to more index shards",
  orphans: "Scans for orphaned files",
  scrub: "Reads and verifies all blocks",
  fetch: "Fetches missing copies",
  offload: "Removes copies that belong to other nodes",
  repair: "Runs automatic and manual repairs",
  snapshot: "Takes metadata snapshots",
  certificates: "Orders and renews TLS certificates",
  events: "Delivers events to webhooks",
  alerts: "Sends alerts and heartbeats",
  watch: "Detects data loss and clock jumps",
  keep: "Retains old data while this zone lags behind another",
  access: "Catches up on changes to keys, tokens and buckets",
  quotas: "Detects quotas that are nearly used up",
  trash: "Removes old entries from the trash",
};

const REPAIRS = {
  scrub: "Check all blocks now",
  blocks: "Look for missing blocks",
  tables: "Check and compare all metadata",
  counters: "Recount objects and sizes",
  rebalance: "Rebalance blocks across data directories",
};

const PACES = [["idle", "idle: only when there are no requests"], ["normal", "normal"], ["fast", "fast: no pauses for requests"]];

async function load(options) {
  const node = { node: "*" };
  const [status, workers, errors, variables] = await Promise.all([
    get("GetClusterStatus", {}, options),
    post("ListWorkers", {}, node, options),
    get("ListBlockErrors", node, options),
    post("GetWorkerVariable", {}, node, options),
  ]);
  const nameOf = nameNodes(status.nodes);
  const names = Object.fromEntries(status.nodes.map(({ id }) => [id, nameOf(id)]));
  const lagging = status.nodes.filter(({ lagBytes }) => lagBytes > 0).map(({ id, lagBytes, catchUpSecs }) => ({ id, lagBytes, catchUpSecs }));
  return { names, lagging, workers, errors: errors.success, variables: variables.success };
}

function state(worker) {
  if (worker.consecutiveErrors > 0) return badge(`failed ${count(worker.consecutiveErrors, "time")} in a row`, "bad");
  if (needsAttention(worker)) return badge("needs attention", "warning");
  if (worker.state === "idle") return worker.queueLength ? badge("waiting", "warning") : badge("idle");
  return badge("running", "good");
}

const needsAttention = ({ persistentErrors, unrepaired, stall }) => persistentErrors > 0 || Object.keys(unrepaired ?? {}).length > 0 || Boolean(stall);

const isActive = (worker) => worker.state !== "idle" || worker.queueLength > 0 || worker.consecutiveErrors > 0 || needsAttention(worker);

function left({ progress, queueLength, secsLeft, bytesLeft, state }) {
  const parts = [progress, queueLength ? `${number(queueLength)} queued` : null, bytesLeft ? `${bytes(bytesLeft)} left` : null];
  if (state !== "idle" && secsLeft) parts.push(`about ${duration(secsLeft)} left`);
  return parts.filter(Boolean).join(", ") || "–";
}

const SCRUB_ENDS = { complete: "pass complete: ", cancelled: "pass cancelled: " };

function describeScrub({ scrub, progress }) {
  const counts = scrub && progress && `${SCRUB_ENDS[scrub.state] ?? ""}${number(scrub.checked)} checked, ${number(scrub.badBlocks)} bad`;
  return [scrub?.pausedForSecs && `paused for ${duration(scrub.pausedForSecs)}`, counts].filter(Boolean).join(", ") || "not started yet";
}

const COLUMNS = [
  { label: "Job", main: true, cell: ({ name }) => [JOBS[name] ?? name, JOBS[name] && h("small", { class: "hint block" }, name)] },
  { label: "Node", cell: ({ node }) => node },
  { label: "State", cell: state },
  { label: "Progress", cell: left },
  { label: "Details", cell: ({ freeform, lastError }) => [freeform.join(", "), lastError && h("small", { class: "block" }, `Last error: ${lastError.message}`)] },
];

const SCRUB_COLUMNS = [
  { label: "Node", main: true, cell: ({ node }) => node },
  { label: "Scrub", cell: describeScrub },
  { label: "Progress", number: true, cell: ({ progress }) => progress ?? "–" },
];

function blockErrors(name, node, errors) {
  if (errors.length === 0) return null;
  const retry = () => post("RetryBlockResync", { all: true }, { node }).then(() => toast("Fetching the blocks."));
  const columns = [
    { label: "Block", main: true, cell: ({ blockHash }) => h("code", {}, shortId(blockHash)) },
    { label: "Reason", cell: ({ reason }) => reason },
    { label: "Attempts", number: true, cell: ({ errorCount }) => errorCount },
    { label: "Next attempt", cell: ({ nextTryInSecs }) => `in ${duration(nextTryInSecs)}` },
  ];
  return h("div", { class: "notice bad" },
    h("h3", {}, `${count(errors.length, "block")} without an intact copy on ${name}`),
    h("p", {}, "If a node that holds a copy is down, start it. ", h("code", {}, "mews lost"), " lists the objects that cannot be read."),
    table(columns, errors.slice(0, 100)), permits("RetryBlockResync") && button("Retry now", retry));
}

function repair(context, nodes) {
  const all = Object.entries(nodes);
  return dialog({
    title: "Start a repair",
    action: "Start",
    body: [
      field("Repair", select("repair", Object.entries(REPAIRS))),
      field("Nodes", select("node", [["*", "all"], ...all])),
    ],
    submit: ({ repair, node }) => post("LaunchRepairOperation", { repairType: repair === "scrub" ? { scrub: "start" } : repair }, { node }),
  }).then((done) => {
    if (!done) return;
    toast("Repair started.");
    context.refresh();
  });
}

function pace(context, variables) {
  const current = Object.values(variables)[0]?.pace ?? "normal";
  const body = field("Speed", select("pace", PACES, current), "At normal speed, background jobs pause between their steps only while clients use the node.");
  const submit = ({ pace }) => post("SetWorkerVariable", { variable: "pace", value: pace }, { node: "*" });
  return dialog({ title: "Background job speed", action: "Save", body, submit }).then((done) => done && context.refresh());
}

const snapshot = () => confirm({
  title: "Create a metadata snapshot", text: "Each node saves a copy of its metadata database. Objects can be restored from it for three days.", action: "Create",
  submit: () => post("CreateMetadataSnapshot", undefined, { node: "*" }),
}).then((done) => done && toast("Creating snapshots."));

export async function show(context) {
  let known = { names: {}, variables: {} };
  const view = (data) => {
    known = data;
    const unreachable = Object.entries(data.workers.error);
    const nameOf = (id) => data.names[id] ?? shortId(id);
    const jobs = Object.entries(data.workers.success).flatMap(([id, all]) => all.map((job) => ({ ...job, node: nameOf(id) }))).sort((a, b) => a.node.localeCompare(b.node));
    const active = jobs.filter(isActive).sort((a, b) => b.consecutiveErrors - a.consecutiveErrors);
    const scrubs = jobs.filter(({ name }) => name === "scrub");
    const empty = `No jobs are running${unreachable.length > 0 ? " on the reachable nodes" : ""}.`;
    return [
      unreachable.map(([id, error]) => h("div", { class: "notice warning" }, h("p", {}, `${nameOf(id)} is not responding: ${error}`))),
      Object.entries(data.errors).map(([id, errors]) => blockErrors(nameOf(id), id, errors)),
      section("Active jobs",
        data.lagging.map(({ id, lagBytes, catchUpSecs }) => h("p", {}, `${nameOf(id)} is ${bytes(lagBytes)} behind${catchUpSecs ? ` and needs about ${duration(catchUpSecs)} to catch up` : ""}.`)),
        table(COLUMNS, active, { empty })),
      section("Data integrity checks", table(SCRUB_COLUMNS, scrubs)),
      h("details", {}, h("summary", {}, "Idle jobs"), table(COLUMNS, jobs.filter((job) => !isActive(job)))),
    ];
  };
  const content = await context.live(3, load, view);
  return [
    h("div", { class: "heading" }, h("h1", {}, "Activity"), h("span", { class: "row" },
      permits("LaunchRepairOperation") && button("Start a repair", () => repair(context, known.names)),
      permits("SetWorkerVariable") && button("Speed", () => pace(context, known.variables)),
      permits("CreateMetadataSnapshot") && button("Snapshot", snapshot))),
    content,
  ];
}
