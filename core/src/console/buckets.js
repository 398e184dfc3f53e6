// The list of buckets.

import { getAll, post } from "./api.js";
import { bytes, givenBytes, number } from "./format.js";
import { badge, button, checkbox, dialog, field, h, link, meter, select, table, toast } from "./ui.js";

/** The name of a bucket for people: an alias, or its ID if no global alias exists. */
export function bucketName(bucket) {
  const local = bucket.keys?.flatMap((key) => key.bucketLocalAliases) ?? [];
  return bucket.globalAliases[0] ?? local[0] ?? bucket.id.slice(0, 16);
}

/** Who can read a bucket without an access key. */
export function audience(bucket) {
  const { isPublic, openings } = bucket.publicAccess;
  if (!isPublic) return badge("private");
  if (openings.length > 1) return badge("public", "warning");
  if (openings[0].setting === "website") return badge("public as a website", "warning");
  return badge(openings[0].setting === "prefixes" && bucket.publicRead.prefixes.length > 0 ? "partly public" : "public", "warning");
}

export function size(bucket) {
  const { maxSize, maxObjects } = bucket.quotas;
  if (maxSize) return meter(bucket.bytes, maxSize, `${bytes(bucket.bytes)} of ${givenBytes(maxSize)}`);
  return maxObjects ? meter(bucket.objects, maxObjects, bytes(bucket.bytes)) : bytes(bucket.bytes);
}

async function create({ refresh }) {
  const keys = await getAll("ListKeys");
  const name = h("input", { name: "name", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const options = [["", "None yet"], ...keys.map((key) => [key.id, `${key.name} (${key.id})`])];
  const done = await dialog({
    title: "Create a bucket",
    action: "Create",
    body: [
      field("Name", name, "3 to 63 lower-case letters, digits and hyphens."),
      field("Access key with all permissions", select("key", options, "")),
      checkbox("Keep old versions, so that deleted and replaced files can be restored", "versioning"),
    ],
    submit: async ({ name, key, versioning }) => {
      const bucket = await post("CreateBucket", { globalAlias: name.trim() });
      const permissions = { read: true, write: true, owner: true };
      if (key) await post("AllowBucketKey", { bucketId: bucket.id, accessKeyId: key, permissions });
      if (versioning) await post("UpdateBucket", { versioning: "Enabled" }, { id: bucket.id });
    },
  });
  if (!done) return;
  toast("Bucket created.");
  refresh();
}

export async function show(context) {
  const load = (options) => getAll("ListBucketsInfo", options);
  const columns = [
    { label: "Name", main: true, cell: (bucket) => link(bucketName(bucket), `#/files/${bucket.id}`) },
    { label: "Objects", number: true, cell: (bucket) => number(bucket.objects) },
    { label: "Size", number: true, cell: size },
    { label: "Access", cell: audience },
    { label: "Keys", number: true, cell: (bucket) => number(bucket.keys.length) },
    { label: "Settings", cell: (bucket) => link("Settings", `#/bucket/${bucket.id}`, { "aria-label": `Settings of ${bucketName(bucket)}` }) },
  ];
  const view = (buckets) => {
    const rows = buckets.toSorted((a, b) => bucketName(a).localeCompare(bucketName(b)));
    return table(columns, rows, { empty: "No buckets yet. Create one to store files." });
  };
  return [
    h("div", { class: "heading" }, h("h1", {}, "Buckets"), button("Create a bucket", () => create(context), { class: "primary" })),
    await context.live(30, load, view),
  ];
}
