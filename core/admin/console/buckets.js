// The list of buckets.

import { describeKey, endpoints, get, getAll, keySession, permits, post, readSetting, s3, text } from "./api.js";
import { describeGrants, number } from "./format.js";
import { hasQuota, showKeyQuota, showUsage } from "./quota.js";
import { badge, button, checkbox, copyable, dialog, field, h, link, section, select, setting, table, toast } from "./ui.js";
import { loadReach } from "./undo.js";

const NAME_HINT = "3 to 63 characters: lowercase letters, digits, hyphens and dots.";

/** The name of a bucket for people: an alias, or its ID if no global alias exists. */
export function bucketName(bucket) {
  if (bucket.name) return bucket.name;
  const local = bucket.keys?.flatMap((key) => key.bucketLocalAliases) ?? [];
  return bucket.globalAliases[0] ?? local[0] ?? bucket.id.slice(0, 16);
}

/** A bucket for its pages. A token also gets the `undoReach`. An access key knows it by its name, and has `grants` for it. */
export async function loadBucket(id, options) {
  if (!keySession.get()) {
    const [bucket, undoReach] = await Promise.all([get("GetBucketInfo", { id }, options), loadReach(options)]);
    return { ...bucket, undoReach };
  }
  if (!/^[\w.-]{3,}$/.test(id)) throw new Error(`“${id}” is not a valid bucket name.`);
  // A policy may hide settings.
  const read = (name) => readSetting(id, name, options).catch((error) => (error.code === "AccessDenied" ? null : Promise.reject(error)));
  const [{ buckets }, versioning, lock] = await Promise.all([describeKey(options), read("versioning"), read("object-lock")]);
  return { id, name: id, grants: buckets.find(({ name }) => name === id), versioning: text(versioning, "Status"), objectLock: lock !== null };
}

/** Whether to offer actions that `read` or `write` this key. The node decides. */
export function isGranted({ grants }, permission, key) {
  if (!grants) return permits(permission === "write" ? "WriteObjects" : "ReadObjects");
  return grants.permissions[permission] || grants.prefixes.some((grant) => grant[permission] && key.startsWith(grant.prefix));
}

/** Who can read a bucket without a permission. */
export function audience(bucket) {
  const { isPublic, openings } = bucket.publicAccess;
  if (!isPublic) {
    const { ways } = bucket;
    const isOpenTo = (grantee) => ways.some(({ who, setting }) => who === grantee && setting !== "objectAcl");
    if (isOpenTo("anybody")) return badge("public with conditions", "warning");
    if (isOpenTo("everyKey")) return badge("open to every key", "warning");
    const hasObjectAcls = ways.some(({ setting }) => setting === "objectAcl");
    return [badge("private"), hasObjectAcls && h("small", { class: "hint block" }, "except objects with a public ACL"),
      ["key", "keysById", "permittedKeys"].some(isOpenTo) && h("small", { class: "hint block" }, "some keys by policy")];
  }
  if (openings.length > 1) return badge("public", "warning");
  if (openings[0].setting === "website") return badge("public as a website", "warning");
  return badge(openings[0].setting === "prefixes" && bucket.publicRead.prefixes.length > 0 ? "partly public" : "public", "warning");
}

async function create({ refresh }) {
  const keys = await getAll("ListKeys");
  const name = h("input", { name: "name", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const options = [["", "None yet"], ...keys.map((key) => [key.id, `${key.name} (${key.id})`])];
  let bucket = null;
  const configure = async ({ key, versioning }) => {
    if (versioning) await post("UpdateBucket", { versioning: "Enabled" }, { id: bucket.id });
    if (key) await post("AllowBucketKey", { bucketId: bucket.id, accessKeyId: key, permissions: { read: true, write: true, owner: true } });
  };
  const done = await dialog({
    title: "Create a bucket",
    action: "Create",
    body: [
      field("Name", name, NAME_HINT),
      field("Access key with all permissions", select("key", options, "")),
      checkbox("Keep old versions so that deleted and overwritten files can be restored", "versioning"),
    ],
    submit: async (values) => {
      // A retry after a refused setting continues with the same bucket.
      bucket ??= await post("CreateBucket", { globalAlias: values.name.trim() });
      name.readOnly = true;
      await configure(values).catch((error) => {
        throw new Error(`The bucket was created, but not all of its settings were saved: ${error.message}`, { cause: error });
      });
    },
  });
  if (done) toast("Bucket created.");
  if (bucket) refresh();
}

/** The quota of the session's access key, and the settings for its S3 clients. */
function showOwnKey(key, reach) {
  return section("This access key", h("div", { class: "settings" },
    hasQuota(key.quotas) && setting("Quota", ["Across all buckets that this key owns:", showKeyQuota(key, key.buckets)]),
    setting("S3 endpoint", reach.s3 ? copyable(reach.s3) : "Ask an administrator."),
    setting("Region", copyable(reach.region))));
}

/** The buckets of the session's access key. */
async function showOwn(context) {
  const [key, reach] = await Promise.all([describeKey({ signal: context.signal, withUsage: true }), endpoints(context)]);
  const { name, buckets, mayCreateBuckets } = key;
  const askName = async (title, action, hint, prepare) => {
    const submit = async ({ name }) => {
      if (!/^[\w.-]{3,}$/.test(name.trim())) throw new Error("Enter a bucket name.");
      await prepare(name.trim());
      location.hash = `#/files/${name.trim()}`;
    };
    await dialog({ title, action, submit, body: field("Name", h("input", { name: "name", autocomplete: "off", autocapitalize: "off" }), hint) });
  };
  const create = () => askName("Create a bucket", "Create", NAME_HINT, (name) => s3("PUT", name, {}));
  const open = () => askName("Open another bucket", "Open", "Buckets that are shared with this key only through a bucket policy do not appear in the list.", (name) => loadBucket(name));
  const columns = [
    { label: "Name", main: true, cell: ({ name }) => link(name, `#/files/${name}`) },
    { label: "Permissions", cell: (grants) => describeGrants(grants).map(({ text }) => h("div", {}, text)) },
    { label: "Objects", number: true, cell: ({ usage }) => usage && number(usage.objects) },
    { label: "Size", number: true, cell: ({ usage, quotas }) => usage && showUsage(usage, quotas) },
  ];
  return [
    h("div", { class: "heading" }, h("h1", {}, "Buckets"),
      h("span", { class: "row" }, button("Open another bucket", open), mayCreateBuckets && button("Create a bucket", create, { class: "primary" }))),
    h("p", { class: "hint" }, `Signed in with the access key ${name || keySession.get().id}.`),
    table(columns, buckets.toSorted((a, b) => a.name.localeCompare(b.name)), { empty: "This access key has no buckets yet. Ask an administrator to grant it access to one." }),
    showOwnKey(key, reach),
  ];
}

export async function show(context) {
  if (keySession.get()) return showOwn(context);
  const load = (options) => getAll("ListBucketsInfo", options);
  const columns = [
    { label: "Name", main: true, cell: (bucket) => link(bucketName(bucket), `#/${permits("ReadObjects") ? "files" : "bucket"}/${bucket.id}`) },
    { label: "Objects", number: true, cell: (bucket) => number(bucket.objects) },
    { label: "Size", number: true, cell: (bucket) => showUsage(bucket, bucket.quotas) },
    { label: "Access", cell: audience },
    { label: "Keys", number: true, cell: (bucket) => number(bucket.keys.length) },
    { label: "Settings", cell: (bucket) => link("Settings", `#/bucket/${bucket.id}`, { "aria-label": `Settings of ${bucketName(bucket)}` }) },
  ];
  const view = (buckets) => {
    const rows = buckets.toSorted((a, b) => bucketName(a).localeCompare(bucketName(b)));
    return table(columns, rows, { empty: "No buckets yet. Create one to store files." });
  };
  return [
    h("div", { class: "heading" }, h("h1", {}, "Buckets"), permits("CreateBucket") && button("Create a bucket", () => create(context), { class: "primary" })),
    await context.live(30, load, view),
  ];
}
