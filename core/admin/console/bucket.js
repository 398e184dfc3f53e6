// The settings of a bucket.

import { endpoints, get, permits, post, readSetting, s3, text as readText } from "./api.js";
import { audience, bucketName, loadBucket } from "./buckets.js";
import { addRule, editBucket, editDocument, readDocument, removeRule, requireUnchanged } from "./editing.js";
import { bytes, count, parseOrigin, splitList, time } from "./format.js";
import { addGrant, grantButtons } from "./grants.js";
import { deleteAllVersions } from "./operations.js";
import { buildPrefixCheck } from "./prefixes.js";
import { buildQuotaForm, describeLimits, hasQuota, showUsage } from "./quota.js";
import { ruleSettings } from "./rules.js";
import { badge, button, checkbox, confirm, confirmWork, dialog, field, h, link, section, setting, table, toast } from "./ui.js";
import { describeWayBack, runDeletion, undoDeletions } from "./undo.js";

/** Prefixes may contain commas, and begin or end with a space. */
const prefixLines = (value) => value.split(/\r?\n/).filter(Boolean);

const input = (name, value, properties) => h("input", { name, value: value ?? "", autocomplete: "off", ...properties });

/** What stays public after a change that has closed one way, or all that it can close. */
function remainingAccess(before, after, isClosingAll) {
  const ways = after.ways.filter(({ who, setting }) => who === "anybody" && setting !== "objectAcl");
  const hasClosed = (before.publicRead.enabled && !after.publicRead.enabled) || (before.websiteAccess && !after.websiteAccess);
  return hasClosed || isClosingAll ? ways.map(({ text }) => text).join("; ") : "";
}

/** Why a public setting is stored but not in force; undefined if nothing overrides it. */
const findOverride = ({ publicAccess }, name) => publicAccess.overridden?.find(({ setting }) => setting === name)?.reason;

function warnOfOverride(bucket, name) {
  const reason = findOverride(bucket, name);
  return reason && h("p", { class: "warning" }, `Not in force, because ${reason}.`);
}

/** Says “Saved” without a reservation only if the public setting with this name, if any, is in force. */
function announceSave(changed, name, remaining) {
  const reason = findOverride(changed, name);
  if (reason) toast(`Saved, but not in force, because ${reason}.`, "warning");
  else if (remaining) toast(`Saved, but the bucket is still public: ${remaining}.`, "warning");
  else toast("Saved.");
}

/** For the fields of UpdateBucket that a form replaces as a whole: the field of GetBucketInfo that fills the form. */
const FORM_SOURCES = { publicRead: "publicRead", websiteAccess: "websiteConfig", quotas: "quotas" };

async function edit(context, bucket, title, body, changes, action = "Save") {
  const submit = async (values, form) => {
    const update = changes(values, form);
    const changed = await editBucket(bucket.id, (present) => {
      for (const [name, source] of Object.entries(FORM_SOURCES)) {
        if (name in update) requireUnchanged(bucket[source], present[source]);
      }
      return update;
    });
    return { update, changed };
  };
  const { update, changed } = (await dialog({ title, body, action, submit })) ?? {};
  if (!update) return;
  const name = update.publicRead ? "prefixes" : update.websiteAccess && "website";
  announceSave(changed, name, remainingAccess(bucket, changed, update.closePublicAccess));
  context.refresh();
}

/** The label of a button that changes the bucket, if the token may do that. */
const offerUpdate = (label) => permits("UpdateBucket") && label;

function keys(context, bucket) {
  const columns = [
    { label: "Access key", main: true, cell: ({ name, accessKeyId }) => [name, " ", h("code", {}, accessKeyId)] },
    { label: "Permissions", cell: (key) => h("span", { class: "row" }, grantButtons(context, key, bucket, key)) },
  ];
  const add = () => addGrant(context, { bucket });
  const ways = bucket.ways.filter(({ who }) => ["key", "keysById", "permittedKeys"].includes(who));
  const empty = ways.length > 0 ? "No access keys have permissions on this bucket." : "No access keys have access to this bucket yet.";
  return section("Access keys", table(columns, bucket.keys, { empty }),
    ways.length > 0 && [h("p", {}, "Apart from permissions:"), h("ul", {}, ways.map(({ text }) => h("li", {}, text)))],
    permits("AllowBucketKey") && button("Grant access", add));
}

function editPublicAccess(context, bucket) {
  const stored = bucket.publicRead;
  const parts = listWebsiteParts(bucket.websiteConfig);
  const others = bucket.publicAccess.openings.filter(({ setting }) => setting !== "prefixes").map(({ text }) => text);
  const [literalBox, checkPrefixes] = buildPrefixCheck();
  const body = [
    checkbox("Allow anyone to read objects without a key", "enabled", stored.enabled),
    field("Limit to these prefixes", h("textarea", { name: "prefixes", rows: 3, value: stored.prefixes.join("\n") }), "One per line. Leave empty for all objects."),
    others.length > 0 && h("p", { class: "warning" }, `Regardless of the setting above, ${others.join("; ")}.`),
    checkbox("Close all public access instead (prefixes, policy, ACLs and website)", "close"),
    parts.length > 0 && h("p", { class: "hint" }, `That also deletes ${parts.join(" and ")} from the settings of the website.`),
    literalBox,
  ];
  return edit(context, bucket, "Public access", body, (values) => {
    if (values.close) return { closePublicAccess: true };
    const prefixes = prefixLines(values.prefixes);
    const added = prefixes.filter((prefix) => !stored.prefixes.includes(prefix));
    if (!values.enabled && added.length > 0) throw new Error("To publish these prefixes, also tick “Allow anyone to read objects without a key”.");
    checkPrefixes(bucketName(bucket), added);
    return { publicRead: { enabled: Boolean(values.enabled), prefixes: values.enabled ? prefixes : [] } };
  });
}

function publicAccess(context, bucket) {
  const limitedSites = bucket.publicAccess.openings.filter(({ isLimited }) => isLimited);
  // The badge tells of the ACLs of a private bucket, and the section of the keys has their ways.
  const isWide = ({ who, setting }) => (who === "anybody" || who === "everyKey") && (setting !== "objectAcl" || bucket.publicAccess.isPublic);
  const notes = [...bucket.ways.filter(isWide), ...limitedSites].map(({ text }) => text);
  const state = [audience(bucket), notes.length > 0 && h("ul", {}, notes.map((text) => h("li", {}, text))), warnOfOverride(bucket, "prefixes")];
  return setting("Public access", state, offerUpdate("Change"), () => editPublicAccess(context, bucket));
}

/** The settings of a website that differ from those of a new one. */
const listWebsiteParts = (config) => [
  config?.indexDocument && config.indexDocument !== "index.html" && `the index document ${config.indexDocument}`,
  config?.errorDocument && `the error document ${config.errorDocument}`,
  config?.routingRules?.length > 0 && count(config.routingRules.length, "routing rule"),
].filter(Boolean);

function editWebsite(context, bucket) {
  const config = bucket.websiteConfig;
  const parts = listWebsiteParts(config);
  const settings = [
    h("p", { class: "warning" }, "Anyone will be able to read all objects in this bucket."),
    field("Index document", input("index", config?.indexDocument || "index.html")),
    field("Error document", input("error", config?.errorDocument), "Optional. Shown when a page does not exist."),
  ];
  const loss = h("p", { class: "warning", role: "status" }, `Turning the website off deletes ${parts.join(" and ")} from its settings. Turning it on again does not bring that back.`);
  const showSettings = (isOn) => {
    for (const element of settings) element.hidden = !isOn;
    loss.hidden = isOn || parts.length === 0;
  };
  showSettings(bucket.websiteAccess);
  const body = [checkbox("Serve the objects as a website", "enabled", bucket.websiteAccess, ({ target }) => showSettings(target.checked)), settings, loss];
  const changes = ({ enabled, index, error }) => {
    if (!enabled && !bucket.websiteAccess) throw new Error("The website is already off. To turn it on, tick the box.");
    if (!enabled) return { websiteAccess: { enabled: false } };
    if (error.trim().startsWith("/")) throw new Error("Enter the error document without a leading slash, as in 404.html.");
    return { websiteAccess: { enabled: true, indexDocument: index.trim(), errorDocument: error.trim() || null } };
  };
  return edit(context, bucket, "Website", body, changes);
}

function website(context, bucket, endpoints) {
  const url = bucket.globalAliases[0] && endpoints.website(bucket.globalAliases[0]);
  const override = warnOfOverride(bucket, "website");
  const address = override ?? (url ? link(url, url, { target: "_blank", rel: "noreferrer" }) : "This node has no website port configured.");
  const redirect = bucket.websiteConfig?.redirectAllRequestsTo;
  if (redirect) {
    const text = `Redirects all requests to ${redirect.HostName}, and serves no objects.`;
    const turnOff = () => edit(context, bucket, "Remove the redirect", h("p", {}, text), () => ({ websiteAccess: { enabled: false } }), "Remove");
    return setting("Website", [text, " ", address], offerUpdate("Remove"), turnOff);
  }
  const parts = listWebsiteParts(bucket.websiteConfig);
  const details = parts.length > 0 && h("small", { class: "block" }, `With ${parts.join(" and ")}.`);
  const state = bucket.websiteAccess ? [badge("on", override ? "plain" : "good"), " ", address, details] : "Off";
  return setting("Website", state, offerUpdate("Change"), () => editWebsite(context, bucket));
}

const BLOCK_EFFECTS = {
  BlockPublicAcls: "refuses new public ACLs",
  IgnorePublicAcls: "ignores public ACLs",
  BlockPublicPolicy: "refuses a new public policy",
  RestrictPublicBuckets: "overrides public prefixes, a public policy and the website",
};

const SETTING_NAMES = { prefixes: "public read access", policy: "the public policy", acl: "the bucket's public ACL", website: "the website" };

/** Only for a bucket that has one. Tools such as Terraform set it, and so does closing all public access. */
async function publicAccessBlock(context, bucket) {
  const stored = permits("*") ? await readSetting(bucket.id, "publicAccessBlock", context) : null;
  const effects = Object.entries(BLOCK_EFFECTS).filter(([flag]) => readText(stored, flag) === "true").map(([, effect]) => effect);
  if (effects.length === 0) return null;
  const listOverridden = ({ publicAccess }) => publicAccess.overridden?.map(({ setting }) => SETTING_NAMES[setting]) ?? [];
  const waking = listOverridden(bucket);
  const submit = async () => {
    requireUnchanged(waking, listOverridden(await get("GetBucketInfo", { id: bucket.id })));
    await s3("DELETE", bucket.id, { publicAccessBlock: "" });
  };
  const warning = `${waking.length > 0 ? `This can take effect at once: ${waking.join(", ")}. ` : ""}Anyone may then be able to read the objects that have a public ACL.`;
  const remove = async () => {
    if (await confirm({ title: "Remove the public access block", text: warning, action: "Remove", submit })) context.refresh();
  };
  return setting("Public access block", h("ul", {}, effects.map((effect) => h("li", {}, effect))), "Remove", remove);
}

function quotas(context, bucket) {
  const change = () => {
    const { fields, readChange } = buildQuotaForm(bucket.quotas);
    return edit(context, bucket, "Quota", fields, readChange);
  };
  const state = hasQuota(bucket.quotas) ? [`Limit: ${describeLimits(bucket.quotas)}`, showUsage(bucket, bucket.quotas)] : `${bytes(bucket.bytes)}, no limit`;
  return setting("Quota", state, offerUpdate("Change"), change);
}

function versioning(context, bucket) {
  const isOn = bucket.versioning === "Enabled";
  const text = isOn
    ? "Overwritten and deleted objects will no longer be kept as versions. Existing versions are not affected."
    : "Overwritten and deleted objects will be kept as versions. They take up space until you or a lifecycle rule deletes them.";
  const change = () => edit(context, bucket, isOn ? "Suspend versioning" : "Enable versioning", h("p", {}, text),
    () => ({ versioning: isOn ? "Suspended" : "Enabled" }), isOn ? "Suspend" : "Enable");
  const state = [isOn ? badge("on", "good") : bucket.versioning === "Suspended" ? "Suspended" : "Off", bucket.objectLock && ", with object lock"];
  return setting("Versioning", state, !bucket.objectLock && offerUpdate(isOn ? "Suspend" : "Enable"), change);
}

/** The node serves the list that `mews bucket cors` uses. */
async function fetchExposedHeaders() {
  const response = await fetch("exposed-headers.txt");
  if (!response.ok) throw new Error(`The node responded with status ${response.status}. Reload the page.`);
  return (await response.text()).split(",");
}

const CORS_METHODS = ["GET", "HEAD", "PUT", "POST", "DELETE"];

const identifyCorsRule = (rule) => JSON.stringify([rule.AllowedOrigin, rule.AllowedMethod, rule.AllowedHeader, rule.ExposeHeader]);

/** The first matching rule decides, so a stored rule that exposes only ETag is updated in place. */
function addCorsRule(rules, added) {
  const narrower = identifyCorsRule({ ...added, ExposeHeader: ["ETag"] });
  return addRule(rules.map((rule) => (identifyCorsRule(rule) === narrower ? { ...rule, ...added } : rule)), added, identifyCorsRule);
}

function cors(context, bucket) {
  const rules = bucket.corsRules ?? [];
  const save = (change) => editBucket(bucket.id, ({ corsRules }) => ({ corsRules: change(corsRules ?? []) }));
  const rule = (rule) => h("li", {},
    `${rule.AllowedOrigin.join(", ")}: ${rule.AllowedMethod.join(", ")} `,
    permits("UpdateBucket") && button("Remove", () => save((all) => removeRule(all, rule)).then(context.refresh), { class: "small", "aria-label": `Remove the rule for ${rule.AllowedOrigin.join(", ")}` }));
  const add = () => dialog({
    title: "Add a CORS rule",
    action: "Add",
    body: [
      field("Origins", h("textarea", { name: "origins", rows: 2 }), "Such as https://www.example.org, separated by commas or line breaks. Use * to allow any origin."),
      h("fieldset", {}, h("legend", {}, "Methods"), CORS_METHODS.map((method) => checkbox(method, method, method === "GET"))),
      field("Request headers", input("headers", "*"), "Separated by commas. Use * to allow any header."),
    ],
    submit: async (values) => {
      const origins = splitList(values.origins).map(parseOrigin);
      const methods = CORS_METHODS.filter((method) => values[method]);
      if (origins.length === 0 || methods.length === 0) throw new Error("Enter an origin and choose at least one method.");
      const added = { AllowedOrigin: origins, AllowedMethod: methods, AllowedHeader: splitList(values.headers), ExposeHeader: await fetchExposedHeaders() };
      return save((all) => addCorsRule(all, added));
    },
  }).then((done) => done && context.refresh());
  return setting("CORS", rules.length ? h("ul", {}, rules.map(rule)) : "No CORS rules. Scripts on other websites cannot access this bucket.", offerUpdate("Add a rule"), add);
}

/** The bucket policy as JSON. Its owner can always change it, even if it denies everything else. */
function policy(context, bucket) {
  const change = async () => {
    const current = (await readDocument(bucket.id, "policy")).content ?? "";
    const editor = h("textarea", { name: "policy", rows: 14, spellcheck: "false", value: current && JSON.stringify(JSON.parse(current), null, 2) });
    const submit = ({ policy }) => editDocument(bucket.id, "policy", (present) => {
      requireUnchanged(current, present ?? "");
      return policy.trim() ? policy : null;
    });
    const done = await dialog({ title: "Bucket policy", action: "Save", isWide: true, body: field("Policy in AWS JSON format", editor, "Leave empty for no policy."), submit });
    if (!done) return;
    context.refresh();
    announceSave(await get("GetBucketInfo", { id: bucket.id }), "policy");
  };
  return setting("Policy", bucket.policy ? [`A policy is set (${bucket.policy}).`, warnOfOverride(bucket, "policy")] : "None", permits("*") && "Change", change);
}

function aliases(context, bucket) {
  const remove = (name) => post("RemoveBucketAlias", { bucketId: bucket.id, globalAlias: name }).then(context.refresh);
  const local = bucket.keys.flatMap(({ name, bucketLocalAliases }) => bucketLocalAliases.map((alias) => h("li", {}, `${alias} (only for ${name})`)));
  const list = bucket.globalAliases.map((name) => h("li", {}, name, " ",
    bucket.globalAliases.length + local.length > 1 && permits("RemoveBucketAlias") && button("Remove", () => remove(name), { class: "small", "aria-label": `Remove ${name}` })));
  const add = () => dialog({
    title: "Add a name",
    action: "Add",
    body: field("Name", input("name"), "Clients can access the bucket under any of its names."),
    submit: ({ name }) => post("AddBucketAlias", { bucketId: bucket.id, globalAlias: name.trim() }),
  }).then((done) => done && context.refresh());
  return setting("Names", h("ul", {}, list, local), permits("AddBucketAlias") && "Add a name", add);
}

function uploads(context, bucket) {
  const open = bucket.unfinishedUploads;
  const clean = () => confirm({
    title: "Abort incomplete uploads",
    text: "Uploads that started more than a day ago will be aborted and their parts deleted, even if they are still in progress.",
    action: "Abort uploads",
    submit: async () => {
      const { uploadsDeleted } = await post("CleanupIncompleteUploads", { bucketId: bucket.id, olderThanSecs: 86400 });
      toast(`${count(uploadsDeleted, "upload")} aborted.`);
      context.refresh();
    },
  });
  const state = open ? `${count(open, "upload")}, ${bytes(bucket.unfinishedMultipartUploadBytes)}` : "None";
  return setting("Incomplete uploads", state, open > 0 && permits("CleanupIncompleteUploads") && "Abort", clean);
}

function emptySetting(context, bucket) {
  const name = bucketName(bucket);
  let hasBegun = false;
  const work = async (progress) => {
    hasBegun = true;
    await post("CleanupIncompleteUploads", { bucketId: bucket.id, olderThanSecs: 0 });
    const deleteAll = async () => `The bucket is empty: ${count(await deleteAllVersions(bucket.id, progress), "version")} deleted.`;
    await runDeletion(bucket, { name, scopes: [{}], refresh: context.refresh }, deleteAll);
  };
  const versions = bucket.versioning && bucket.undoReach ? " Their old versions cannot be restored." : "";
  const text = `All objects and all their versions will be deleted, and incomplete uploads will be aborted. ${bucket.objectLock ? "Locked versions are kept, along with the current version of those objects. " : ""}${describeWayBack(bucket.undoReach)}${versions}`;
  const ask = () => confirmWork({ title: `Empty the bucket ${name}`, text, action: "Empty", name, work }).then(() => hasBegun && context.refresh());
  return setting("Empty the bucket", "Deletes all objects, old versions and incomplete uploads.", permits("CleanupIncompleteUploads", "ReadObjects", "WriteObjects") && "Empty", ask);
}

function undoSetting(context, bucket) {
  const undo = async () => {
    if (await undoDeletions(bucket.id, bucketName(bucket))) context.refresh();
  };
  const { since, hasTrash } = bucket.undoReach;
  return setting("Undo deletions", `Objects that were deleted or overwritten since ${time(since)} can be restored${hasTrash ? "" : " if they were more than a day old"}.`, permits("UndoDeletions") && "Undo", undo);
}

function remove(bucket) {
  const name = bucketName(bucket);
  const submit = async () => {
    await post("DeleteBucket", undefined, { id: bucket.id });
    toast(`Bucket ${name} deleted.`);
    location.hash = "#/buckets";
  };
  const ask = () => confirm({ title: `Delete the bucket ${name}`, text: "Only an empty bucket can be deleted. Its settings and names will be lost.", action: "Delete", name, submit });
  const state = bucket.objects ? `The bucket contains ${count(bucket.objects, "object")}. Empty it first.` : bucket.versioning ? "The bucket has no current objects. If it contains old versions, empty it first." : "The bucket is empty.";
  return setting("Delete the bucket", state, permits("DeleteBucket") && "Delete", ask);
}

export async function show(context) {
  const [bucket, reach] = await Promise.all([loadBucket(context.path[0], context), endpoints(context)]);
  const name = bucketName(bucket);
  context.setTitle(name);
  const [[retention, lifecycle, ...rules], block] = await Promise.all([ruleSettings(context, bucket), publicAccessBlock(context, bucket)]);
  const group = (title, kind, note, ...settings) => section(title, note && h("p", { class: "hint" }, note), h("div", { class: `settings ${kind}` }, settings));
  return [
    h("div", { class: "heading" },
      h("h1", {}, link("Buckets", "#/buckets"), " / ", name),
      permits("ReadObjects") && link("Files", `#/files/${bucket.id}`, { class: "button" })),
    h("p", { class: "hint" }, `${count(bucket.objects, "object")}, ${bytes(bucket.bytes)}. Created ${time(bucket.created)}. ID `, h("code", {}, bucket.id)),
    keys(context, bucket),
    bucket.undoReach && group("Recovery", "", null, undoSetting(context, bucket)),
    group("Settings", "", null, versioning(context, bucket), rules, quotas(context, bucket), cors(context, bucket), aliases(context, bucket)),
    group("Anonymous access", "apart warning", "These settings can make the bucket public.",
      publicAccess(context, bucket), website(context, bucket, reach), policy(context, bucket), block),
    group("Dangerous settings", "apart bad", "These settings delete data or lock it permanently.",
      retention, lifecycle, uploads(context, bucket), emptySetting(context, bucket), remove(bucket)),
  ];
}
