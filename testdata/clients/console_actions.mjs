// The web console, in a browser: the page shows what an action has done, also after "Cancel" and on an outdated page.
import { deepEqual, equal, ok } from "node:assert/strict";
import {
  button, createBucket, expectRefusal, expectText, findDialog, finish, holdRequests, page, runScenario, signIn, submitDialog,
} from "./console_harness.mjs";

async function openFiles(name, keys, settings) {
  const bucket = await createBucket(name, settings);
  for (const key of keys) await bucket.put(key);
  await signIn(`files/${bucket.id}`);
  return bucket;
}

/** Submits the open dialog, and cancels it while the matching request is under way. */
async function cancelDuring(label, isHeld) {
  const held = await holdRequests(isHeld);
  await findDialog().getByRole("button", { name: label, exact: true }).click();
  await held.arrived;
  await expectText("Working…");
  await submitDialog("Cancel");
  return held.release;
}

const nameFocus = () => page.evaluate(() => document.activeElement.getAttribute("aria-label") ?? document.activeElement.textContent);

const hasLostFocus = () => page.evaluate(() => document.activeElement === document.body);

await runScenario("a deletion and a rename that end after Cancel are shown", async () => {
  await openFiles("slow", ["b.txt", "c.txt"]);
  await button("c.txt").click();
  await button("Delete").click();
  const releaseDeletion = await cancelDuring("Delete", (request) => request.method() === "DELETE");
  await button("Close").click();
  releaseDeletion();
  await page.locator(".toast", { hasText: "Deleted." }).waitFor();
  await button("c.txt").waitFor({ state: "detached" });

  await button("b.txt").click();
  await button("Rename").click();
  await findDialog().getByLabel("Name").fill("b2.txt");
  const releaseRename = await cancelDuring("Rename", (request) => request.method() === "PUT");
  await expectText("The request was already sent");
  await button("Close").click();
  releaseRename();
  await button("b2.txt").waitFor();
});

await runScenario("a cancelled deletion stops, and says how far it got", async () => {
  const bucket = await openFiles("stopped", ["file", "folder/a"]);
  await page.getByLabel("Select all").check();
  await button("Delete").click();
  const release = await cancelDuring("Delete", (request) => request.method() === "POST");
  release();
  await expectText("Cancelled. 1 object was already deleted.");
  deepEqual(await bucket.list(), ["folder/a"]);
});

await runScenario("an outdated page removes no version that it has promised to keep", async () => {
  const bucket = await openFiles("suspended", ["a.txt"], { versioning: "Enabled" });
  await bucket.update({ versioning: "Suspended" });
  await bucket.put("a.txt", "newest");
  await page.getByLabel("Select a.txt").check();
  await button("Delete").click();
  await expectRefusal("Delete", "versioning has been suspended");
  equal(await bucket.read("a.txt"), "newest");
  await submitDialog("Delete");
  deepEqual(await bucket.list(), []);
});

await runScenario("an outdated list of versions deletes no newer contents", async () => {
  const bucket = await openFiles("replaced", ["a.txt"], { versioning: "Suspended" });
  await button("a.txt").click();
  await page.getByRole("button", { name: "Delete the version from" }).click();
  await bucket.put("a.txt", "newest");
  await expectRefusal("Delete", "has been replaced");
  equal(await bucket.read("a.txt"), "newest");
});

await runScenario("a file that was deleted elsewhere leaves the list", async () => {
  const bucket = await openFiles("vanished", ["a.txt"]);
  await bucket.delete("a.txt");
  await button("a.txt").click();
  await expectText("no longer exists");
  await button("Close").click();
  await expectText("This folder is empty");
});

await runScenario("a folder without a key of its own counts as existing", async () => {
  await openFiles("implied", ["docs/a.txt"]);
  await button("New folder").click();
  await findDialog().getByLabel("Name").fill("docs");
  await expectRefusal("Create", "already exists");
});

await runScenario("the keyboard reaches the actions and the uploads at once, and keeps its place", async () => {
  await openFiles("keyboard", Array.from({ length: 40 }, (_, at) => `${at}.txt`));
  await page.getByLabel("Select 1.txt").press("Space");
  await page.getByLabel("Select 30.txt").focus();
  const [row, bar] = await Promise.all([page.getByLabel("Select 30.txt"), page.locator(".selection")].map((it) => it.boundingBox()));
  ok(row.y + row.height <= bar.y, "the selection does not cover the focused row");
  await page.getByLabel("Select 1.txt").focus();
  for (const key of ["Tab", "Enter", "Tab"]) await page.keyboard.press(key);
  equal(await nameFocus(), "Delete");
  await page.keyboard.press("Enter");
  await submitDialog("Delete");
  await button("1.txt").waitFor({ state: "detached" });
  equal(await hasLostFocus(), false);

  await page.locator("#pick-files").setInputFiles({ name: "2.txt", mimeType: "text/plain", buffer: Buffer.from("new") });
  await page.locator(".uploads .exists").waitFor();
  await button("Upload a folder").focus();
  for (const key of ["Tab", "Enter", "Tab"]) await page.keyboard.press(key);
  equal(await nameFocus(), "Replace keyboard/2.txt");
  await page.keyboard.press("Enter");
  await expectText("1 file uploaded.");
  equal(await hasLostFocus(), false);
});

await finish();
