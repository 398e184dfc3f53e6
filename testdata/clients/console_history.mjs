// The web console, in Chromium: the history and the trace say who did what, and why it failed.
import { deepEqual, doesNotMatch, equal } from "node:assert/strict";
import { once } from "node:events";
import { get as sendGet } from "node:http";
import {
  button, createBucket, expectText, finish, get, node, page, post, runScenario, send, signIn, submitDialog, submitKey, visit,
} from "./console_harness.mjs";

const { ENDPOINT } = process.env;

/** Submits the form of the history or the trace, and resolves with the rows that it finds. */
async function search(label, value, cell) {
  const results = await page.locator(".history .table, .history .empty").elementHandle();
  if (label === "Kind") await page.getByLabel(label).selectOption(value);
  else await page.getByLabel(label, { exact: true }).fill(value);
  await button("Search").click();
  await results.waitForElementState("hidden");
  await page.locator(".history .table, .history .empty").waitFor();
  return page.locator(cell).allTextContents();
}

const searchHistory = (label, value) => search(label, value, ".sentence");

const searchTrace = async (label, value) => (await search(label, value, ".trace tbody th")).join("\n");

await runScenario("the history and the list of tokens name the token behind a session", async () => {
  const { secretToken } = await post("CreateAdminToken", { name: "ops", scope: ["*"] });
  const bucket = await createBucket("doomed");
  await signIn(`bucket/${bucket.id}`, secretToken);
  await button("Delete: Delete the bucket").click();
  await page.getByLabel("Type “doomed”").fill("doomed");
  await submitDialog("Delete");
  await page.getByRole("button", { name: "Create a bucket" }).waitFor();
  await visit("history");
  deepEqual(await searchHistory("Key or token", "ops"), ["The token ops deleted the bucket doomed"]);
  await visit("keys");
  await expectText("session of ops");
  await Promise.all([page.waitForResponse(/DeleteAdminToken/), button("Sign out").click()]);
  await signIn("history");
  await page.getByLabel("Show sign-ins").check();
  for (const event of ["in", "out"]) await expectText(`The token ops signed ${event}`);
});

await runScenario("deleted buckets are listed under deletions", async () => {
  const bucket = await createBucket("removed");
  await post(`DeleteBucket?id=${bucket.id}`);
  await signIn("history");
  await page.getByLabel("Bucket", { exact: true }).fill("removed");
  deepEqual(await searchHistory("Kind", "deletion"), ["admin deleted the bucket removed"]);
});

await runScenario("the history says what a change of settings changed", async () => {
  const bucket = await createBucket("site");
  const changes = [
    [{ publicRead: { enabled: true, prefixes: [] } }, "made all objects of the bucket site public"],
    [{ publicRead: { enabled: true, prefixes: ["a/", "b/"] } }, "made the objects below a/, b/ in the bucket site public"],
    [{ publicRead: { enabled: false } }, "turned off public reading of the bucket site"],
    [{ websiteAccess: { enabled: true, indexDocument: "index.html" } }, "configured the website of the bucket site"],
    [{ closePublicAccess: true }, "closed all public access to the bucket site"],
    [{ quotas: { maxSize: 5e9, maxObjects: 1 } }, "set the quota of the bucket site to 5 GB and 1 object"],
    [{ quotas: { maxSize: null, maxObjects: null } }, "removed the quota of the bucket site"],
    [{ corsRules: [{ AllowedOrigin: ["*"], AllowedMethod: ["GET"] }] }, "set the CORS rules of the bucket site"],
    [{ corsRules: [], versioning: "Enabled" }, "removed the CORS rules of the bucket site, and enabled versioning for the bucket site"],
  ];
  for (const [change] of changes) await bucket.update(change);
  const { accessKeyId } = await post("CreateKey", { name: "tablet" });
  await post(`UpdateKey?id=${accessKeyId}`, { allow: { createBucket: true } });
  await signIn("history");
  await expectText("admin allowed the key tablet to create buckets");
  const expected = ["created the bucket site", ...changes.map(([, text]) => text)];
  deepEqual(await searchHistory("Bucket", "site"), expected.map((text) => `admin ${text}`).reverse());
});

await runScenario("the filter finds the names that the history shows, also with a pasted space", async () => {
  await createBucket("filtered");
  const { secretToken } = await post("CreateAdminToken", { name: "console", scope: ["*"] });
  await send("POST", "v2/CreateBucket", JSON.stringify({ globalAlias: "by-token" }), { authorization: `Bearer ${secretToken}` });
  await signIn("history");
  await expectText("The token console created the bucket by-token");
  await page.getByLabel("Bucket", { exact: true }).fill("filtered ");
  for (const name of ["admin ", "admin_token"]) deepEqual(await searchHistory("Key or token", name), ["admin created the bucket filtered"]);
});

await runScenario("the history says what was granted and revoked", async () => {
  const bucket = await createBucket("granted");
  const key = await post("CreateKey", { name: "wide" });
  await bucket.grant(key, { read: true, write: true });
  await bucket.grant(key, { read: true }, "2026/");
  await post("DenyBucketKey", { bucketId: bucket.id, accessKeyId: key.accessKeyId, permissions: { read: false, write: true } });
  await bucket.update({ publicRead: { enabled: true, prefixes: ["a/, b/"] } });
  await signIn("history");
  deepEqual((await searchHistory("Bucket", "granted")).slice(0, 4), [
    "admin made the objects below “a/, b/” in the bucket granted public",
    "admin revoked write permission for the whole bucket granted from the key wide",
    "admin granted read permission for the objects below 2026/ in the bucket granted to the key wide",
    "admin granted read and write permission for the whole bucket granted to the key wide",
  ]);
});

await runScenario("the trace names the public access block that overrides a website", async () => {
  const bucket = await createBucket("blocked.test", { websiteAccess: { enabled: true } });
  await bucket.sendDocument("PUT", "publicAccessBlock", "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>");
  const [{ s3Web }] = Object.values((await get("GetNodeInfo")).success);
  const [response] = await once(sendGet({ host: new URL(node.url).hostname, port: s3Web.port, headers: { host: "blocked.test" } }), "response");
  doesNotMatch((await response.toArray()).join(""), /access block/);
  await signIn("trace");
  await searchTrace("Bucket", "blocked.test");
  await expectText("is on, but the public access block of the bucket overrides it");
});

await runScenario("the trace finds a deleted key by its name, and says that it was deleted", async () => {
  const bucket = await createBucket("links");
  const key = await post("CreateKey", { name: "retired" });
  await bucket.grant(key, { read: true });
  const link = { bucketId: bucket.id, key: "a", accessKeyId: key.accessKeyId, endpoint: ENDPOINT, expiresInSecs: 3600 };
  const { url } = await post("CreateShareLink", link);
  await post(`DeleteKey?id=${key.accessKeyId}`);
  equal((await fetch(url)).status, 403);
  await signIn("trace");
  doesNotMatch(await searchTrace("Access key", "retired"), /swapped/);
  await expectText("The access key was deleted.");
});

await runScenario("the trace says that a website is off, and the visitor learns nothing", async () => {
  await createBucket("wiki.test");
  const [{ s3Web }] = Object.values((await get("GetNodeInfo")).success);
  const [response] = await once(sendGet({ host: new URL(node.url).hostname, port: s3Web.port, headers: { host: "wiki.test" } }), "response");
  doesNotMatch((await response.toArray()).join(""), /website is off/);
  await signIn("trace");
  await searchTrace("Bucket", "wiki.test");
  await expectText("The bucket wiki.test exists, but its website is off.");
});

await runScenario("the trace blames no proxy for a wrong secret at the sign-in", async () => {
  const key = await post("CreateKey", { name: "mistyped" });
  await submitKey("buckets", { ...key, secretAccessKey: "wrong" });
  await expectText("secret key is wrong");
  await signIn("trace");
  doesNotMatch(await searchTrace("Access key", "mistyped"), /Host|nginx/);
  await expectText("entered at the sign-in is probably wrong");
});

await runScenario("the trace names a key's requests in the console, and browsing is no failure", async () => {
  const bucket = await createBucket("browsed");
  const key = await post("CreateKey", { name: "browser" });
  await bucket.grant(key, { read: true });
  await submitKey("files/browsed", key);
  await expectText("This folder is empty");
  await button("Sign out").click();
  await signIn("trace");
  doesNotMatch(await searchTrace("Access key", "browser"), /404| Objects /);
  await expectText("ListObjectsV2");
});

await finish();
