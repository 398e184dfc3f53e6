// Edits of a bucket's settings that never overwrite somebody else's change, however long the page has been open.
// Each edit reads the setting again, and its write names that revision.

import { get, post, s3, sendXml } from "./api.js";

/** An attempt fails only if another edit succeeds. */
const ATTEMPTS_MAX = 10;

async function repeatOnConflict(edit) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await edit();
    } catch (error) {
      const isConflict = error.status === 412 || error.refusal === "Outdated";
      if (!isConflict || attempt === ATTEMPTS_MAX) throw error;
    }
  }
}

/** `change` maps the present bucket to the body of UpdateBucket. Resolves with the changed bucket. */
export const editBucket = (id, change) => repeatOnConflict(async () => {
  const bucket = await get("GetBucketInfo", { id });
  return post("UpdateBucket", { ...change(bucket), ifRevision: bucket.revision }, { id });
});

/** The content is an XML document, the text of a policy, or null if the setting is not set. */
export async function readDocument(id, name) {
  try {
    const request = await s3("GET", id, { [name]: "" }, { type: name === "policy" ? "text" : "document" });
    return { content: request.response, revision: request.getResponseHeader("x-mews-revision") };
  } catch (error) {
    if (error.status !== 404 || ["", "NoSuchBucket"].includes(error.code)) throw error;
    return { content: null, revision: error.revision };
  }
}

/** `change` maps the present content to the new one, or to null for a deletion. */
export const editDocument = (id, name, change) => repeatOnConflict(async () => {
  const { content, revision } = await readDocument(id, name);
  const headers = { "x-mews-if-revision": revision };
  const parameters = { [name]: "" };
  const body = change(content);
  if (body === null) return s3("DELETE", id, parameters, { headers });
  return body instanceof Node ? sendXml("PUT", id, parameters, body, { headers }) : s3("PUT", id, parameters, { body, headers });
});

const serialize = (value) => (value instanceof Node ? new XMLSerializer().serializeToString(value) : JSON.stringify(value));

const buildOutdatedError = () => new Error("This setting was changed elsewhere after you loaded the page. Reload the page to see the current value, then try again.");

/** For a form that replaces a whole setting. */
export function requireUnchanged(shown, present) {
  if (serialize(shown) !== serialize(present)) throw buildOutdatedError();
}

/** Fails if the rule is no longer as the page shows it, because a changed rule would stay in force. */
export function removeRule(rules, shown) {
  const at = rules.map(serialize).indexOf(serialize(shown));
  if (at < 0) throw buildOutdatedError();
  return rules.toSpliced(at, 1);
}

/** A repeated edit may meet its own rule, which has the same `identify`. */
export const addRule = (rules, added, identify) => (rules.some((rule) => identify(rule) === identify(added)) ? rules : [...rules, added]);
