// Access keys, their grants, and the admin tokens.

import { endpoints, estimateNodeTime, get, getAll, permits, post } from "./api.js";
import { bucketName } from "./buckets.js";
import { bytes, clientSettings, count, exactTime, localHint, time } from "./format.js";
import { addGrant, buildPrefixField, grantButtons } from "./grants.js";
import { buildPrefixCheck } from "./prefixes.js";
import { buildQuotaForm, hasQuota, listUncovered, showKeyQuota } from "./quota.js";
import { badge, button, checkbox, confirm, copyable, dialog, field, h, link, section, select, table, tabs, toast } from "./ui.js";

/** An expiry for a key or token: the values of a select, in days. */
const LIVES = [["", "Never"], ["1", "In a day"], ["7", "In a week"], ["30", "In 30 days"], ["365", "In a year"]];

/** How long the old secret stays valid after a rotation, in days. */
const OVERLAPS = [["0", "Immediately"], ["1", "In a day"], ["7", "In a week"], ["30", "In 30 days"]];

const expiry = (days) => (days ? new Date(estimateNodeTime() + days * 86400000).toISOString() : undefined);

const showTime = (iso) => h("span", { class: "unbroken" }, time(iso));

const showExpiry = ({ expiration, expired }) => (expired ? badge("expired", "bad") : expiration ? showTime(expiration) : "never");

async function showSecret(key, bucket, prefix) {
  const { s3, region } = await endpoints();
  const settings = clientSettings({ endpoint: s3 ?? "https://S3-ENDPOINT", region, id: key.accessKeyId, secret: key.secretAccessKey, bucket, prefix });
  const fields = { Endpoint: s3 ?? "–", Region: region, Bucket: bucket ?? "your bucket name", ...(prefix && { Prefix: prefix }), "Access key ID": key.accessKeyId, "Secret key": key.secretAccessKey };
  const contents = {
    "Other apps": h("dl", { class: "secret" }, Object.entries(fields).map(([name, text]) => [h("dt", {}, name), h("dd", {}, copyable(text))])),
    ...Object.fromEntries(Object.entries(settings).map(([name, text]) => [name, copyable(text)])),
  };
  await dialog({
    title: `Access key ${key.name}`,
    cancel: "Done",
    isWide: true,
    body: [
      h("h3", {}, "Client settings"),
      prefix && h("p", {}, "This key only has access to ", h("code", {}, `${bucket}/${prefix}`), ", so give that path to each client. Listing the whole bucket is refused."),
      localHint(s3) && h("p", { class: "warning" }, localHint(s3)),
      tabs("Clients", contents),
    ],
  });
}

async function create(context, buckets, keys) {
  const options = [["", "None yet"], ...buckets.map((bucket) => [bucket.id, bucketName(bucket)])];
  const choice = select("bucket", options, "");
  const limits = [field("Permissions", select("access", [["write", "Read and write"], ["read", "Read only"]], "write")), buildPrefixField()];
  const showLimits = () => limits.forEach((element) => (element.hidden = !choice.value));
  choice.addEventListener("change", showLimits);
  showLimits();
  const [literalBox, checkPrefixes] = buildPrefixCheck();
  let created = null;
  const key = await dialog({
    title: "Create an access key",
    action: "Create",
    body: [
      field("Name", h("input", { name: "name", required: true, autocomplete: "off" }), "The device or application that will use this key."),
      field("Access to the bucket", choice),
      limits,
      checkbox("Allow this key to create buckets", "createBucket"),
      field("Expires", select("days", LIVES, "")),
      literalBox,
    ],
    submit: async ({ name, access, prefix, createBucket, days }) => {
      const bucket = buckets.find(({ id }) => id === choice.value);
      if (!name.trim()) throw new Error("Enter a name.");
      if (bucket) checkPrefixes(bucketName(bucket), [prefix]);
      const allow = createBucket ? { createBucket: true } : undefined;
      // A retry after a refused grant must not create a second key.
      created ??= await post("CreateKey", { name: name.trim(), expiration: expiry(days), allow });
      const grant = { prefix: prefix || undefined, permissions: { read: true, write: access === "write" } };
      if (bucket) await post("AllowBucketKey", { bucketId: bucket.id, accessKeyId: created.accessKeyId, ...grant });
      return { ...created, bucket, prefix: bucket && grant.prefix };
    },
  });
  if (!key) return created && context.refresh();
  await showSecret(key, key.bucket && bucketName(key.bucket), key.prefix);
  if (keys.some(({ name }) => name === key.name)) toast(`Another key is already named “${key.name}”. Rename one of them, or you will have to use their IDs in commands.`, "warning");
  context.refresh();
}

const nameBuckets = (key) => key.buckets.map((bucket) => ({ ...bucket, name: bucket.globalAliases[0] ?? bucket.localAliases[0] ?? bucket.id.slice(0, 16) }));

async function rotateSecret(context, key) {
  const overlapEnd = key.previousSecretExpiration;
  const rotated = await dialog({
    title: `Rotate the secret of ${key.name}`,
    action: "Rotate",
    isDangerous: true,
    body: [
      h("p", {}, "The key gets a new secret but keeps its ID and permissions. Clients, shared links and sessions stop working when the secret that they use expires."),
      overlapEnd && h("p", { class: "warning" }, `A previous secret is still valid until ${time(overlapEnd)}. Rotating before then invalidates both it and the current secret immediately.`),
      field("Old secret expires", select("days", overlapEnd ? OVERLAPS.slice(0, 1) : OVERLAPS, "0"), "If the secret was stolen, choose “Immediately”."),
    ],
    submit: ({ days }) => post("RotateKey", { overlapSecs: days * 86400 }, { id: key.accessKeyId }),
  });
  if (!rotated) return;
  await showSecret(rotated);
  context.refresh();
}

async function setQuota(context, key) {
  const { fields, readChange } = buildQuotaForm(key.quotas);
  const uncovered = listUncovered(nameBuckets(key));
  const done = await dialog({
    title: `Quota of ${key.name}`,
    action: "Save",
    body: [
      h("p", {}, "The quota limits the combined usage of all buckets that the key owns, meaning those on which it has the “settings” permission."),
      uncovered.length > 0 && h("p", { class: "warning" },
        `It does not cover ${uncovered.join(", ")}, which the key can write to but does not own. To limit an individual bucket, set a quota in its settings.`),
      fields,
    ],
    submit: (values) => post("UpdateKey", readChange(values), { id: key.accessKeyId }),
  });
  if (done) context.refresh();
}

async function deleteKey(context, key) {
  const text = "Clients that use this key will lose access immediately. This cannot be undone.";
  const submit = () => post("DeleteKey", undefined, { id: key.accessKeyId });
  if (await confirm({ title: `Delete the access key ${key.name}`, text, action: "Delete", submit })) context.refresh();
}

async function manage(context, key) {
  const reveal = () => get("GetKeyInfo", { id: key.accessKeyId, showSecretKey: true }).then((info) => showSecret(info));
  const present = key.expiration ? `${time(key.expiration)} (unchanged)` : "Never (unchanged)";
  const done = await dialog({
    title: `Access key ${key.name}`,
    action: "Save",
    body: [
      field("Name", h("input", { name: "name", value: key.name })),
      checkbox("Allow this key to create buckets", "createBucket", key.permissions.createBucket),
      field("Expires", select("days", [["unchanged", present], ...LIVES.filter(([days]) => days || key.expiration)], "unchanged")),
      h("p", { class: "hint" }, `Created ${time(key.created)}.`),
      permits("GetKeyInfo") && h("p", {}, button("Show the secret", reveal)),
    ],
    submit: ({ name, createBucket, days }) => {
      if (!name.trim()) throw new Error("Enter a name.");
      // Only what the user has changed is sent, so that the history names nothing else.
      const change = {};
      if (name.trim() !== key.name) change.name = name.trim();
      if (Boolean(createBucket) !== key.permissions.createBucket) change[createBucket ? "allow" : "deny"] = { createBucket: true };
      if (days === "") change.neverExpires = true;
      else if (days !== "unchanged") change.expiration = expiry(days);
      if (Object.keys(change).length === 0) return undefined;
      return post("UpdateKey", change, { id: key.accessKeyId });
    },
  });
  if (done) context.refresh();
}

/** Nodes count in memory, so each figure names its start, and a missing node makes it a lower bound. */
function describeTraffic({ keys, since, missingNodes }, accessKeyId) {
  const isComplete = Object.keys(missingNodes).length === 0;
  const hint = (text) => h("div", { class: "hint" }, text);
  if (!Object.hasOwn(keys, accessKeyId)) return isComplete ? ["no requests", hint(`since ${exactTime(since)}`)] : ["unknown"];
  const traffic = keys[accessKeyId];
  // A node that has restarted since then may have forgotten a later use.
  const isLastUseKnown = isComplete && Date.parse(traffic.lastUsed) >= Date.parse(since);
  return [
    link(`${isComplete ? "" : "at least "}${count(traffic.requests, "request")}`, `#/trace/${encodeURIComponent(accessKeyId)}`),
    hint(`${bytes(traffic.bytesReceived)} in, ${bytes(traffic.bytesSent)} out`),
    hint(["counted since ", showTime(traffic.since)]),
    hint(["last used ", showTime(traffic.lastUsed), !isLastUseKnown && " or later"]),
  ];
}

/** A column and a note that fill themselves later, because the call waits for a hung node. */
function loadTraffic(context, keys) {
  const cells = new Map(keys.map(({ accessKeyId }) => [accessKeyId, h("span", {}, "…")]));
  const note = h("p", { class: "warning", role: "status", hidden: true });
  const fill = (describe, warnings) => {
    for (const [id, cell] of cells) cell.replaceChildren(...describe(id));
    note.textContent = warnings.join(" ");
    note.hidden = warnings.length === 0;
  };
  get("ListKeyTraffic", {}, context).then(
    (answer) => fill((id) => describeTraffic(answer, id), answer.warnings),
    (error) => fill(() => ["unknown"], [`Cannot load the traffic: ${error.message}`]));
  return { column: { label: "Traffic", cell: ({ accessKeyId }) => cells.get(accessKeyId) }, note };
}

/** The ways in which a key has access without a permission, apart from those that need no key. */
function listWays(key, buckets) {
  const isOwn = (bucket) => ({ who, accessKeyId, setting }) => (who === "everyKey" && setting !== "objectAcl") || who === "keysById" || accessKeyId === key.accessKeyId
    || (who === "permittedKeys" && key.buckets.some(({ id }) => id === bucket.id));
  return buckets.flatMap((bucket) => bucket.ways.filter(isOwn(bucket))
    .map(({ text }) => h("li", {}, link(bucketName(bucket), `#/bucket/${bucket.id}`), `: ${text}`)));
}

function keyTable(context, keys, buckets, traffic) {
  const grantsOf = (key) => {
    const items = nameBuckets(key).toSorted((a, b) => a.name.localeCompare(b.name)).flatMap((bucket) => {
      const buttons = grantButtons(context, key, bucket, bucket);
      return buttons.length > 0 ? [h("li", { class: "row" }, link(bucket.name, `#/bucket/${bucket.id}`), buttons)] : [];
    });
    items.push(...listWays(key, buckets));
    if (key.permissions.createBucket) items.push(h("li", {}, "can create buckets"));
    return items.length > 0 ? h("ul", { class: "grants" }, items) : "none";
  };
  const name = (key) => [
    permits("UpdateKey") ? button(key.name || key.accessKeyId, () => manage(context, key), { class: "link key-name" }) : key.name,
    h("code", { class: "hint block" }, key.accessKeyId),
    key.previousSecretExpiration && h("small", { class: "warning block" }, `The old secret is valid until ${time(key.previousSecretExpiration)}.`),
  ];
  const offer = (call, label, description, action) => permits(call) && button(label, action, { class: "small", "aria-label": description });
  const listActions = (key) => h("span", { class: "row actions" },
    offer("AllowBucketKey", "Grant access", `Grant access to ${key.name}`, () => addGrant(context, { accessKeyId: key.accessKeyId })),
    offer("UpdateKey", "Quota", `Quota of ${key.name}`, () => setQuota(context, key)),
    offer("RotateKey", "Rotate", `Rotate the secret of ${key.name}`, () => rotateSecret(context, key)),
    offer("DeleteKey", "Delete", `Delete the key ${key.name}`, () => deleteKey(context, key)));
  const columns = [
    { label: "Access key", main: true, cell: name },
    { label: "Grants", cell: grantsOf },
    { label: "Quota", cell: (key) => (hasQuota(key.quotas) ? showKeyQuota(key, nameBuckets(key)) : "none") },
    ...(traffic ? [traffic.column] : []),
    { label: "Expires", cell: showExpiry },
    { label: "Actions", cell: listActions },
  ];
  return table(columns, keys.toSorted((a, b) => a.name.localeCompare(b.name)), { empty: "No access keys yet. S3 clients need one." });
}

async function createToken(context) {
  const created = await dialog({
    title: "Create an admin token",
    action: "Create",
    body: [
      field("Name", h("input", { name: "name", required: true, autocomplete: "off" })),
      field("Scope", select("scope", [["Metrics", "read metrics"], ["read", "view the cluster, except secrets and objects"], ["Backup", "back up all buckets"], ["*", "full access"]], "Metrics")),
      field("Expires", select("days", LIVES, "")),
    ],
    submit: ({ name, scope, days }) => {
      const reads = ["GetCurrentAdminTokenInfo", "GetClusterStatus", "GetClusterHealth", "GetClusterStatistics", "GetClusterLayout", "GetClusterLayoutHistory", "GetNodeInfo",
        "GetNodeStatistics", "GetNodeHistory", "ListWorkers", "ListBlockErrors", "ListBuckets", "ListBucketsInfo", "GetBucketInfo", "ListKeys", "ListKeysInfo",
        "ListAdminTokens", "ListBackups", "ListAlertTargets", "GetWorkerVariable", "Metrics"];
      const names = scope === "read" ? reads : [scope];
      return post("CreateAdminToken", { name: name.trim() || "Unnamed token", scope: names, expiration: expiry(days) });
    },
  });
  if (!created) return;
  await dialog({ title: `Admin token ${created.name}`, cancel: "Done", body: [h("p", {}, "Copy the token now. It will not be shown again."), copyable(created.secretToken)] });
  context.refresh();
}

function tokens(context, all, own) {
  const remove = async (token) => {
    const submit = () => post("DeleteAdminToken", undefined, { id: token.id });
    const text = "Programs and console sessions that use this token will lose access immediately.";
    if (await confirm({ title: `Delete the token ${token.name}`, text, action: "Delete", submit })) {
      toast("Token deleted.");
      context.refresh();
    }
  };
  const nameParent = (parent) => all.find(({ id }) => id === parent)?.name ?? parent;
  const columns = [
    { label: "Name", main: true, cell: ({ name, parent }) => [name, parent && h("small", { class: "block" }, `session of ${nameParent(parent)}`)] },
    { label: "Scope", cell: ({ scope }) => (scope.length > 3 ? `${scope.length} calls` : scope.join(", ").replace("*", "everything")) },
    { label: "Created", cell: ({ id, created }) => [showTime(created), id && id === own && [" ", badge("this session", "good")]] },
    { label: "Expires", cell: showExpiry },
    { label: "Delete", cell: (token) => token.id && permits("DeleteAdminToken") && button("Delete", () => remove(token), { class: "small", "aria-label": `Delete ${token.name}` }) },
  ];
  return section("Admin tokens", h("p", {}, "Admin tokens are used by this console, ", h("code", {}, "mews"), " and monitoring. S3 clients use access keys."),
    table(columns, all), permits("CreateAdminToken") && button("Create an admin token", () => createToken(context)));
}

export async function show(context) {
  const [keys, buckets, all, current] = await Promise.all([
    getAll("ListKeysInfo", context), getAll("ListBucketsInfo", context), get("ListAdminTokens", {}, context), get("GetCurrentAdminTokenInfo", {}, context),
  ]);
  const byName = (a, b) => bucketName(a).localeCompare(bucketName(b));
  const traffic = permits("*") ? loadTraffic(context, keys) : null;
  return [
    h("div", { class: "heading" }, h("h1", {}, "Keys"), permits("CreateKey") && button("Create an access key", () => create(context, buckets.sort(byName), keys), { class: "primary" })),
    keyTable(context, keys, buckets, traffic),
    traffic?.note,
    tokens(context, all, current.id),
  ];
}
