// The grants of access keys, for whole buckets and for prefixes.

import { get, getAll, permits, post } from "./api.js";
import { bucketName } from "./buckets.js";
import { requireUnchanged } from "./editing.js";
import { describeGrants, formatPrefix, introducePrefix } from "./format.js";
import { buildPrefixCheck, prefixInput } from "./prefixes.js";
import { button, checkbox, dialog, field, h, select, toast } from "./ui.js";

const PERMISSIONS = ["read", "write", "owner"];

/** The permissions for which `isSet` holds, as the Admin API takes them; null if there are none. */
function selectPermissions(isSet) {
  return PERMISSIONS.some(isSet) ? Object.fromEntries(PERMISSIONS.map((name) => [name, Boolean(isSet(name))])) : null;
}

function permissionBoxes({ read, write, owner, prefix }) {
  return [checkbox("Read", "read", read), checkbox("Write", "write", write), !prefix && checkbox("Change bucket settings", "owner", owner)];
}

/** Whether the first grant covers all objects of the second, and more. */
const isWider = ({ prefix: wide = "" }, { prefix: narrow = "" }) => wide !== narrow && narrow.startsWith(wide);

/** Permissions add up, so a grant for a prefix limits nothing while a wider one has more. */
function warnOfWiderGrants(grants, limited) {
  const hasMore = (grant) => PERMISSIONS.some((name) => grant[name] && !limited[name]);
  const wider = describeGrants(grants).filter((grant) => isWider(grant, limited) && hasMore(grant));
  const texts = wider.map(({ text, prefix }) => (prefix ? text : `${text} in the whole bucket`));
  if (wider.length > 0) toast(`Saved, but the key still has a wider grant: ${texts.join("; ")}. Change that grant to limit the key.`, "warning");
}

/** The present grants of a key for a bucket. A token may have the call of either page that shows them. */
async function fetchGrants(accessKeyId, bucketId) {
  if (permits("GetBucketInfo")) return (await get("GetBucketInfo", { id: bucketId })).keys.find((key) => key.accessKeyId === accessKeyId);
  const key = (await getAll("ListKeysInfo")).find((each) => each.accessKeyId === accessKeyId);
  return key?.buckets.find(({ id }) => id === bucketId);
}

const listGrantTexts = (grants) => (grants ? describeGrants(grants).map(({ text }) => text) : []);

async function changeGrant(context, key, bucket, grant, grants) {
  const narrower = grants.prefixes.filter((other) => isWider(grant, other));
  const send = (call, prefix, permissions) => permissions && post(call, { bucketId: bucket.id, accessKeyId: key.accessKeyId, prefix, permissions });
  let hasBegun = false;
  const submit = async (values) => {
    // The calls below change only what the page shows. After a failure, they are repeated over their own changes.
    if (!hasBegun) requireUnchanged(listGrantTexts(grants), listGrantTexts(await fetchGrants(key.accessKeyId, bucket.id)));
    hasBegun = true;
    const isRevoked = (name) => grant[name] && !values[name];
    await send("AllowBucketKey", grant.prefix, selectPermissions((name) => values[name] && !grant[name]));
    try {
      await send("DenyBucketKey", grant.prefix, selectPermissions(isRevoked));
    } catch (error) {
      if (error.refusal !== "BroaderGrant") throw error;
    }
    // A denial also takes the permission from the prefixes below.
    for (const other of values.revokesBelow ? [] : narrower) {
      await send("AllowBucketKey", other.prefix, selectPermissions((name) => other[name] && isRevoked(name)));
    }
    return values;
  };
  const saved = await dialog({
    title: `${key.name} in ${bucketName(bucket)}${grant.prefix ? `, ${introducePrefix(grant.prefix)} ${formatPrefix(grant.prefix)}` : ""}`,
    action: "Save",
    body: [
      permissionBoxes(grant),
      h("p", { class: "hint" }, "Clear all permissions to remove the grant."),
      narrower.length > 0 && checkbox(`Also revoke the cleared permissions below ${narrower.map(({ prefix }) => formatPrefix(prefix)).join(", ")}`, "revokesBelow"),
    ],
    submit,
  });
  if (saved) warnOfWiderGrants(grants, { ...saved, prefix: grant.prefix });
  // Also after an error: some of the calls may have succeeded.
  context.refresh();
}

/** A button for each of a key's `grants` for a bucket, which changes it. */
export function grantButtons(context, key, bucket, grants) {
  return describeGrants(grants).map((grant) => {
    if (!permits("AllowBucketKey", "DenyBucketKey")) return h("span", { class: "tag" }, grant.text);
    const properties = { class: "small grant", "aria-label": `${key.name} in ${bucketName(bucket)}: ${grant.text}` };
    return button(grant.text, () => changeGrant(context, key, bucket, grant, grants), properties);
  });
}

export const buildPrefixField = () => field("Limit to prefix", prefixInput(), "For example, photos/2026/. Leave empty for the whole bucket.");

/** Adds a grant for the given `accessKeyId` or `bucket`, and asks for the other. */
export async function addGrant(context, given) {
  const items = await getAll(given.bucket ? "ListKeys" : "ListBuckets");
  if (items.length === 0) return toast(given.bucket ? "Create an access key on the Keys page first." : "Create a bucket on the Buckets page first.", "warning");
  const options = items.map((item) => [item.id, given.bucket ? `${item.name} (${item.id})` : bucketName(item)]);
  options.sort(([, a], [, b]) => a.localeCompare(b));
  const [literalBox, checkPrefixes] = buildPrefixCheck();
  const body = [
    field(given.bucket ? "Access key" : "Bucket", select("id", [["", "Choose…"], ...options], "")),
    buildPrefixField(),
    permissionBoxes({ read: true }),
    literalBox,
  ];
  const submit = async (values) => {
    if (!values.id) throw new Error(given.bucket ? "Choose an access key." : "Choose a bucket.");
    const bucket = given.bucket ?? items.find(({ id }) => id === values.id);
    const accessKeyId = given.accessKeyId ?? values.id;
    const permissions = selectPermissions((name) => values[name]);
    if (!permissions) throw new Error("Choose at least one permission.");
    checkPrefixes(bucketName(bucket), [values.prefix]);
    const { keys } = await post("AllowBucketKey", { bucketId: bucket.id, accessKeyId, prefix: values.prefix || undefined, permissions });
    warnOfWiderGrants(keys.find((key) => key.accessKeyId === accessKeyId), values);
  };
  if (await dialog({ title: "Grant access", action: "Grant", body, submit })) context.refresh();
}
