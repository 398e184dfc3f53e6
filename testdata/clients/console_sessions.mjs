// The web console, in Chromium: sessions that end, and credentials that may do little.
import { deepEqual, doesNotMatch, equal } from "node:assert/strict";
import { button, createBucket, expectText, findDialog, finish, node, page, post, runScenario, signIn, submitDialog, submitKey, visit } from "./console_harness.mjs";

const HOUR_MS = 3600 * 1000;

const expectSignInForm = async () => {
  await expectText("The session has ended");
  await button("Sign in").waitFor();
};

for (const [action, act] of [
  ["opening", () => button("a.txt").click()],
  ["uploading", () => page.locator("#pick-files").setInputFiles({ name: "b.txt", mimeType: "text/plain", buffer: Buffer.from("b") })],
]) {
  await runScenario(`${action} a file after the token's deletion leads to the sign-in form`, async () => {
    const bucket = await createBucket(action);
    await bucket.put("a.txt");
    const { id, secretToken } = await post("CreateAdminToken", { name: action, scope: ["*"] });
    await signIn(`files/${bucket.id}`, secretToken);
    await post(`DeleteAdminToken?id=${id}`);
    await act();
    await expectSignInForm();
  });
}

await runScenario("a used link says how to get a new one", async () => {
  const { id, secretToken } = await post("CreateAdminToken", { name: "console link", session: true });
  await post(`DeleteAdminToken?id=${id}`);
  await page.goto(`${node.url}console/#token=${secretToken}`);
  await expectText("already used or has expired. Run mews console again");
  await page.getByLabel("Admin token").waitFor();
});

await runScenario("a used link does not sign a tab out", async () => {
  await signIn("buckets");
  await page.evaluate(() => (location.hash = "#token=used"));
  await expectText("You are still signed in");
  await button("Sign out").waitFor();
});

await runScenario("the session of a token lasts twelve hours, and then leads to the sign-in form", async () => {
  await signIn("buckets");
  const session = await page.evaluate(async () => (await import("./api.js")).get("GetCurrentAdminTokenInfo"));
  equal(Math.round((Date.parse(session.expiration) - Date.parse(session.created)) / HOUR_MS), 12);
  await post(`UpdateAdminToken?id=${session.id}`, { expiration: session.created });
  await page.getByRole("link", { name: "Overview" }).click();
  await expectSignInForm();
});

await runScenario("the session of an access key ends after twelve hours, also in an idle tab", async () => {
  await page.clock.install();
  await submitKey("buckets", await post("CreateKey", { name: "idle" }));
  await expectText("Signed in with the access key idle");
  await page.clock.fastForward(12 * HOUR_MS + 60000);
  await expectSignInForm();
  equal(await page.evaluate(() => sessionStorage.length), 0);
});

await runScenario("an access key is not told that a deletion is final", async () => {
  const bucket = await createBucket("own");
  await bucket.put("a.txt");
  const key = await post("CreateKey", { name: "writer" });
  await bucket.grant(key, { read: true, write: true });
  await submitKey("files/own", key);
  await page.getByLabel("Select a.txt").check();
  await button("Delete").click();
  await expectText("Only an administrator can undo this");
});

await runScenario("a token that only views is offered no change", async () => {
  const bucket = await createBucket("viewed", { corsRules: [{ AllowedOrigin: ["*"], AllowedMethod: ["GET"] }] });
  await bucket.grant(await post("CreateKey", { name: "reader" }), { read: true });
  await signIn("keys");
  await button("Create an admin token").click();
  await page.getByLabel("Scope").selectOption("read");
  await submitDialog("Create");
  const token = await findDialog().locator("pre").textContent();
  await submitDialog("Done");
  await button("Sign out").click();
  await signIn("overview", token);
  for (const path of ["buckets", `bucket/${bucket.id}`, "keys", "nodes", "activity", "alerts"]) {
    await visit(path);
    deepEqual(await page.getByRole("main").getByRole("button").allTextContents(), [], path);
    doesNotMatch(await page.getByRole("main").textContent(), /has no access/, path);
  }
  equal(await page.getByRole("link", { name: /History|Trace/ }).count(), 0);
});

await finish();
