// The cluster at a glance: health, problems with their remedies, nodes by zone, and how much is stored.

import { get, getAll } from "./api.js";
import { bytes, count, countDiskErrors, duration, findDiskTrouble, givenBytes, millis, nameNodes, number, rateDisk, shortId, time } from "./format.js";
import { drawMap, findProblems, formatRate } from "./map.js";
import { listAccepted, listCauses } from "./remedy.js";
import { badge, failed, formatCommands, h, link, meter, section, table, tiles } from "./ui.js";

async function load(options) {
  const [health, status, space] = await Promise.all([
    get("GetClusterHealth", {}, options),
    get("GetClusterStatus", {}, options),
    get("GetClusterStatistics", {}, options),
  ]);
  // Without digits that change with each answer.
  for (const node of status.nodes) {
    if (node.rttMillis !== null) node.rttMillis = node.rttMillis < 10 ? Math.round(node.rttMillis) : Math.round(node.rttMillis / 5) * 5;
    node.diskTrouble = findDiskTrouble(node);
    for (const disk of node.disks) disk.verifiedAt &&= `${disk.verifiedAt.slice(0, 16)}:00Z`;
    node.lastSeenSecsAgo = node.lastSeenSecsAgo === null ? null : duration(node.lastSeenSecsAgo);
  }
  const round = (value, digits) => (value === null ? null : Number(value.toPrecision(digits)));
  const lines = status.lines.map((line) => ({ ...line, rttMillis: round(line.rttMillis, 1), bytesPerSecond: round(line.bytesPerSecond, 2) }));
  const { layoutVersion, nodes, advice, problems, acceptedProblems, node, relayed, backups, hasAlertTarget, undo } = status;
  const copies = { wanted: status.wantedCopies, complete: status.completeCopies, beingChecked: status.copiesBeingChecked, reachable: status.reachableCopies };
  return { health, space, layoutVersion, nodes, advice, problems, acceptedProblems, node, copies, lines, relayed, backups, hasAlertTarget, undo };
}

const usage = async (options) => {
  // Without a quorum, nobody knows. That is not the same as nothing.
  const calls = [getAll("ListBucketsInfo", options), get("GetClusterStatistics", { showUsage: true }, options)];
  const [buckets, space] = await Promise.all(calls.map((call) => call.catch(() => null)));
  const sum = (field) => buckets && buckets.reduce((total, bucket) => total + bucket[field], 0);
  return { buckets: buckets && buckets.length, objects: sum("objects"), bytes: sum("bytes"), kinds: space?.usage };
};

const hint = (text) => h("div", { class: "hint" }, text);

/** The space that current objects do not explain. */
function explainUsage({ oldVersions, openUploads, heldBySnapshots, freeSoon, isEstimate, hasMoreDeleted }) {
  const deleted = (size) => (hasMoreDeleted ? `${bytes(size)} (counted in part)` : `up to ${bytes(size)}`);
  return [
    oldVersions > 0 && `including ${isEstimate ? "about " : ""}${bytes(oldVersions)} of old versions`,
    openUploads > 0 && `plus ${bytes(openUploads)} of incomplete uploads`,
    heldBySnapshots > 0 && `plus ${deleted(heldBySnapshots)} of deleted data, kept for undo`,
    freeSoon > 0 && `plus ${deleted(freeSoon)} that will be freed in a few minutes`,
  ].filter(Boolean).map(hint);
}

/** The colour of the verdict. Only the node calls a cluster safe: a healthy one may have one copy, or depend on one router. */
function rateHealth({ status, survival }, problems) {
  if (survival?.isSafe) return "good";
  if (status === "unavailable") return "bad";
  return status === "healthy" && problems.length === 0 ? "plain" : "warning";
}

export function nodeState(node) {
  if (node.refusal) return badge("refused", "bad");
  if (!node.isUp) return badge(node.lastSeenSecsAgo ? `down for ${node.lastSeenSecsAgo}` : "down", "bad");
  if (node.mayBeSwitchedOff) return badge("can be switched off", "good");
  if (node.isNeededAsRelay) return badge("needed as a relay: keep it running", "warning");
  if (node.mayBeSwitchedOff === false) return badge("leaving: keep it running", "warning");
  if (node.diskTrouble) return badge(`${node.recovering ? "recovering" : "up"}, ${node.diskTrouble.text}`, node.diskTrouble.kind);
  return node.recovering ? badge("recovering", "warning") : badge("up", "good");
}

export const formatCapacity = (role) => (!role ? "–" : role.capacity === null ? "gateway" : givenBytes(role.capacity));

function diskItem(disk) {
  const errors = countDiskErrors(disk);
  return [
    h("dt", {}, disk.kind === "data" ? "Data" : "Metadata"),
    h("dd", {}, h("code", {}, disk.path), " ", badge(errors ? `${disk.state}, ${count(errors, "error")}` : disk.state, rateDisk(disk)),
      disk.verifiedAt && h("div", { class: "hint" }, `verified ${time(disk.verifiedAt)}`)),
  ];
}

function nodeCard(node, own, nameOf) {
  const { dataPartition: disk, role } = node;
  const place = node.id === own ? "this node" : node.rttMillis === null ? null : `${millis(node.rttMillis)} away`;
  const used = disk && disk.total - disk.available;
  return h("article", { class: "card" },
    h("h3", {}, nameOf(node.id)),
    h("p", {}, nodeState(node), place && h("span", { class: "hint" }, place)),
    // A dead disk must not look full.
    disk && !node.unwritableDirectories && meter(used, disk.total, `${bytes(disk.available)} free`),
    h("dl", {},
      h("dt", {}, "ID"), h("dd", {}, h("code", {}, shortId(node.id))),
      h("dt", {}, "Address"), h("dd", {}, node.addr ?? "–"),
      h("dt", {}, "Capacity"), h("dd", {}, formatCapacity(role)),
      node.lagBytes > 0 && [h("dt", {}, "Behind"), h("dd", {}, bytes(node.lagBytes), node.catchUpSecs ? `, about ${duration(node.catchUpSecs)}` : "")],
      node.disks.flatMap(diskItem),
      h("dt", {}, "Version"), h("dd", {}, node.commit ? `${node.garageVersion} (${node.commit})` : node.garageVersion ?? "–")));
}

function problemItem({ code, severity, since, seen, advice }) {
  return h("li", { class: severity === "critical" ? "bad" : "warning" },
    formatCommands(`${seen} ${advice}`), " ", h("span", { class: "hint" }, `${code}, since ${time(since)}`));
}

function foldDetails(problems, advice) {
  // Each warning is one of the problems.
  const notes = advice.filter(({ isWarning }) => !isWarning).map(({ text }) => h("li", {}, formatCommands(text)));
  const items = [...problems.map(problemItem), ...notes];
  return items.length > 0 && h("details", {}, h("summary", {}, "Details"), h("ul", { class: "advice" }, items));
}

const LINE_COLUMNS = [
  { label: "From", cell: ({ from }) => from },
  { label: "To", cell: ({ to }) => to },
  { label: "Round trip", cell: ({ rttMillis }) => millis(rttMillis) },
  { label: "Rate", cell: ({ bytesPerSecond, yielding }) =>
    (bytesPerSecond === null ? "not measured yet" : formatRate(bytesPerSecond)) + (yielding ? ", copies yield to other traffic" : "") },
];

function backupState({ overdue, failure, lastRun }) {
  const state = overdue ? badge("overdue", "warning") : failure === null ? badge("ok", "good") : badge("failed", "warning");
  return [state, failure !== null && hint(`${time(lastRun)}: ${failure}`)];
}

const BACKUP_COLUMNS = [
  { label: "Name", main: true, cell: ({ name }) => name },
  { label: "State", cell: backupState },
  { label: "Last success", cell: ({ lastSuccess }) => (lastSuccess ? time(lastSuccess) : "never") },
  { label: "Objects", number: true, cell: ({ lastSuccess, objects }) => (lastSuccess ? number(objects) : "–") },
  { label: "Size", number: true, cell: (backup) => (backup.lastSuccess ? bytes(backup.bytes) : "–") },
  { label: "Overdue after", number: true, cell: ({ overdueAfterSecs }) => duration(overdueAfterSecs) },
];

/** A copy that is being checked is not lost. Nor is one without a quorum, although nothing proves it complete. */
function describeCopies({ wanted, complete, beingChecked, reachable }) {
  if (wanted === null) return "–";
  const counted = complete + beingChecked;
  if (reachable === 0) return ["unknown", hint("no complete copy of some objects is reachable")];
  return [
    reachable < wanted ? `${reachable} of ${wanted}` : number(wanted),
    beingChecked > 0 && hint(`${beingChecked} being checked`),
    reachable > counted && hint("may lack the latest writes"),
  ];
}

function describePause(pause) {
  if (!pause) return false;
  const reason = pause.problem ? `a doubt about data (${pause.problem})` : "the check of data after a loss or a recovery";
  return ` Deleted data is kept until a day after the end of ${reason}.`;
}

function describeUndo(undo, nameOf) {
  if (undo.isOff) return h("p", { class: "hint" }, formatCommands("The undo is off. Turn it on with `mews settings undo 4d`."));
  const full = undo.nearlyFullNodes.map((id) => nameOf(id)).join(", ");
  const since = undo.trashSince ?? undo.since;
  if (!since) return full !== "" && h("p", { class: "hint" }, `Deletions cannot be undone: a disk on ${full} is nearly full.`);
  const earlier = undo.since && undo.since < since ? ` Daily snapshots go back to ${time(undo.since)}.` : "";
  const trash = undo.trashSince ? earlier : " Objects that were less than a day old may not be recoverable.";
  const dropped = undo.hasDroppedEarly && " Some deleted objects were purged early because space ran out or their records were damaged.";
  return h("p", { class: "hint" }, `Deletions since ${time(since)} can be undone from the bucket's page.`, full ? ` This period is shorter than usual because a disk on ${full} is nearly full.` : dropped, trash, describePause(undo.pause));
}

function view({ health, space, layoutVersion, nodes, advice, problems, acceptedProblems, node, copies, lines, relayed, backups, hasAlertTarget, undo }, stored, context) {
  const nameOf = nameNodes(nodes);
  const groups = Map.groupBy(nodes.toSorted((a, b) => nameOf(a.id).localeCompare(nameOf(b.id))), ({ role }) => role?.zone ?? null);
  const zones = Array.from(groups, ([name, nodes]) => ({ name, nodes })).sort((a, b) => (a.name === null) - (b.name === null) || (a.name > b.name ? 1 : -1));
  const placed = zones.filter(({ name }) => name !== null);
  // A few nodes of a single zone get a box each.
  const boxes = placed.length === 1 && placed[0].nodes.length <= 4 ? placed[0].nodes.map((each) => ({ name: nameOf(each.id), nodes: [each] })) : placed;
  const mapped = findProblems(problems, placed.flatMap((zone) => zone.nodes));
  const hasTrouble = mapped.some(({ severity }) => severity !== "warning");
  const withSteps = problems.map((problem) => ({ ...problem, advice: problem.remedy.step }));
  const isCounted = health.storageNodesUp === health.storageNodes;
  const missing = !isCounted ? "unknown" : health.bytesMissing ? bytes(health.bytesMissing) : health.blocksMissing ? count(health.blocksMissing, "block") : "none";
  const verdict = rateHealth(health, problems);
  return [
    h("div", { class: `notice ${verdict}` },
      // Without the word of the status: `unavailable` also stands for read-only.
      h("p", {}, badge("", verdict), health.message),
      listCauses(problems, context, nodes.filter(({ isAwayOnPurpose }) => isAwayOnPurpose).map(({ id }) => id)),
      listAccepted(acceptedProblems),
      foldDetails(problems, advice),
      layoutVersion === 0 && h("p", {}, link("Assign roles to the nodes", "#/layout"))),
    h("div", { class: "summary" },
      h("div", { class: "figures" },
        tiles(["Storage nodes", `${health.storageNodesUp} of ${health.storageNodes} up`], ["Copies", describeCopies(copies)], ["Missing copies", missing], ["Free for new data", [bytes(space.dataAvail), space.limitedBy && hint(`limited by ${space.limitedBy.text}`)]]),
        stored),
      (boxes.length > 1 || hasTrouble) && drawMap(boxes, { lines, relayed, problems: withSteps, nameOf })),
    !backups.some(({ lastSuccess }) => lastSuccess) && h("p", { class: "hint" }, formatCommands("No backup yet. Create one with `mews backup DIR`.")),
    hasAlertTarget === false && h("p", { class: "hint" }, formatCommands("Alerts have no target. Add one with `mews alert add URL`.")),
    describeUndo(undo, nameOf),
    h("div", { class: "zones" }, zones.map(({ name, nodes }) => section(name === null ? "No zone" : `Zone ${name}`,
      h("div", { class: "cards" }, nodes.map((each) => nodeCard(each, node, nameOf)))))),
    backups.length > 0 && section("Backups", table(BACKUP_COLUMNS, backups)),
    lines.length > 0 && h("details", {}, h("summary", {}, "Connections between zones"), table(LINE_COLUMNS, lines)),
  ];
}

const usageTiles = (sum) => tiles(
  ["Stored", [bytes(sum.bytes), sum.kinds && explainUsage(sum.kinds)]],
  ["Objects", [number(sum.objects), " ", link(`in ${count(sum.buckets, "bucket")}`, "#/buckets", { class: "hint" })]]);

export async function show({ live, refresh }) {
  // Usage needs a look at each bucket, so it is loaded less often. It may wait for absent nodes, and the remedies must not.
  const stored = h("div", { class: "stored" }, usageTiles({}));
  live(60, usage, usageTiles).then((element) => stored.replaceChildren(element), failed);
  return [h("h1", {}, "Overview"), await live(5, load, (data) => view(data, stored, { refresh }))];
}
