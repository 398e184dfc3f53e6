// The web console, in Chromium: renaming, restoring, searching, previewing and sharing files.
import { deepEqual, equal, match, ok } from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import {
  button, createBucket, expectRefusal, expectText, findDialog, finish, node, OTHER_HOST, page, post, request, runScenario, signIn,
  submitDialog, visit, waitUntil,
} from "./console_harness.mjs";

const listRows = () => page.locator(".files:not([aria-busy]) tbody th").allTextContents();

async function beginRename(name, target) {
  await button(name).click();
  await button("Rename").click();
  await findDialog().getByLabel("Name").fill(target);
}

await runScenario("a rename to a folder moves the file into it", async () => {
  const bucket = await createBucket("moves");
  await bucket.put("rn/f.txt");
  await signIn(`files/${bucket.id}/rn%2F`);
  await beginRename("f.txt", "archive/");
  await submitDialog("Rename");
  await expectText("The file is now moves/rn/archive/f.txt.");
  await visit(`files/${bucket.id}/rn%2Farchive%2F`);
  await beginRename("f.txt", "g.txt");
  await submitDialog("Rename");
  deepEqual(await bucket.list(), ["rn/archive/g.txt"]);
  await beginRename("g.txt", "g.txt");
  await findDialog().getByLabel("Folder").fill("other");
  await submitDialog("Rename");
  deepEqual(await bucket.list(), ["other/g.txt"]);
});

await runScenario("a rename refuses names that would hide the file", async () => {
  const bucket = await createBucket("odd-names");
  await bucket.put("rn/f.txt");
  await signIn(`files/${bucket.id}/rn%2F`);
  await beginRename("f.txt", "");
  for (const [name, error] of [[" ", "only of spaces"], ["/rn/c.txt", "begin with a slash"], ["rn/../e.txt", "cannot be “.”"], ["rn//", "two slashes"]]) {
    await findDialog().getByLabel("Name").fill(name);
    await expectRefusal("Rename", error);
  }
  deepEqual(await bucket.list(), ["rn/f.txt"]);
});

await runScenario("a new folder replaces no object, and such an object is listed", async () => {
  const bucket = await createBucket("folders");
  await bucket.put("archive/", "contents");
  await signIn(`files/${bucket.id}`);
  await button("New folder").click();
  await findDialog().getByLabel("Name").fill("archive");
  await expectRefusal("Create", "already exists");
  equal(await bucket.read("archive/"), "contents");
  await visit(`files/${bucket.id}/archive%2F`);
  await button("archive/").waitFor();
});

await runScenario("restoring a version asks first if that replaces another one", async () => {
  const bucket = await createBucket("suspended", { versioning: "Enabled" });
  await bucket.put("a.txt", "old");
  await signIn(`files/${bucket.id}`);
  // The open page does not know of this.
  await bucket.update({ versioning: "Suspended" });
  await bucket.put("a.txt", "newer");
  await button("a.txt").click();
  await page.getByRole("button", { name: "Restore the version" }).click();
  await expectText(/Versioning is suspended, so restoring replaces the version from .* \(5 B\)/);
  equal(await bucket.read("a.txt"), "newer");
  await button("Replace").click();
  await expectText("Version restored.");
  equal(await bucket.read("a.txt"), "old");
});

await runScenario("versions show seconds, and their dialog stays open after a deletion", async () => {
  const bucket = await createBucket("versions", { versioning: "Enabled" });
  for (const body of ["1", "22", "333"]) await bucket.put("a.txt", body);
  await signIn(`files/${bucket.id}`);
  await button("a.txt").click();
  const rows = page.locator(".object tbody th");
  await page.getByRole("button", { name: "Delete the version" }).first().click();
  await submitDialog("Delete");
  await page.locator("pre.preview", { hasText: "22" }).waitFor();
  equal(await rows.count(), 2);
  match(await rows.last().textContent(), /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d$/);
});

async function deleteFolderAfterOneFile(name) {
  const bucket = await createBucket(name, { versioning: "Enabled" });
  for (const key of ["f/a", "f/b", "f/on-purpose", "kept/c"]) await bucket.put(key);
  await bucket.delete("f/on-purpose");
  // Long enough to count as another deletion, in whole seconds.
  await sleep(3100);
  await bucket.sendDocument("POST", "delete", "<Delete><Object><Key>f/a</Key></Object><Object><Key>f/b</Key></Object></Delete>");
  await signIn(`files/${bucket.id}`);
  await page.getByLabel("Show deleted").check();
  await page.getByLabel("Select f/").waitFor();
  return bucket;
}

await runScenario("restoring a folder brings back only its last deletion, after a plan", async () => {
  const bucket = await deleteFolderAfterOneFile("revived");
  await page.getByLabel("Select f/").check();
  await button("Restore").click();
  ok(await page.getByLabel("2 objects deleted").isChecked());
  ok(!(await page.getByLabel("1 object deleted").isChecked()));
  await submitDialog("Restore");
  await expectText("2 objects restored.");
  deepEqual(await bucket.list(), ["f/a", "f/b", "kept/c"]);
});

await runScenario("a deleted folder is marked, and shows its deleted files", async () => {
  await deleteFolderAfterOneFile("marked");
  deepEqual(await listRows(), ["f/ ■ deleted", "kept/"]);
  await page.getByRole("link", { name: "f/" }).click();
  await button("on-purpose").waitFor();
});

await runScenario("the search ignores a final space, and says what it deselects", async () => {
  const bucket = await createBucket("search");
  for (const key of ["invoice.pdf", "photo.jpg"]) await bucket.put(key);
  await signIn(`files/${bucket.id}`);
  await page.getByLabel("Select all").check();
  await page.getByLabel("Search in this folder").fill("invoice ");
  await expectText("The search has hidden and deselected 1 entry.");
  deepEqual(await listRows(), ["invoice.pdf"]);
});

await runScenario("a typed address may have a bare percent sign", async () => {
  const bucket = await createBucket("percent");
  await bucket.put("100%/sure/a.txt");
  await signIn(`files/${bucket.id}`);
  await visit(`files/${bucket.id}/100%/sure`);
  await button("a.txt").waitFor();
});

await runScenario("a file that was deleted elsewhere says so", async () => {
  const bucket = await createBucket("vanished");
  await bucket.put("a.txt");
  await signIn(`files/${bucket.id}`);
  await bucket.delete("a.txt");
  await page.getByLabel("Select a.txt").check();
  await button("Download").click();
  await expectText("Cannot download “a.txt”. It no longer exists.");
  await button("a.txt").click();
  await expectText("This file no longer exists.");
});

await runScenario("a preview reads UTF-8 and Latin-1", async () => {
  const bucket = await createBucket("encodings");
  const encodings = ["latin1", "utf8"];
  for (const name of encodings) await bucket.put(name, Buffer.from("café;crème", name), { "content-type": "text/csv" });
  await signIn(`files/${bucket.id}`);
  for (const name of encodings) {
    await button(name).click();
    equal(await page.locator("pre.preview").textContent(), "café;crème");
    await button("Close").click();
  }
});

/** Half an hour of silence, with 8,000 samples of one byte a second. */
function buildWave() {
  const wave = Buffer.alloc(44 + 1800 * 8000, 128);
  Buffer.from("524946460000000057415645666d74201000000001000100401f0000401f00000100080064617461", "hex").copy(wave);
  wave.writeUInt32LE(wave.length - 8, 4);
  wave.writeUInt32LE(wave.length - 44, 40);
  return wave;
}

await runScenario("a player continues after its ticket has expired", async () => {
  const bucket = await createBucket("media");
  const wave = buildWave();
  await bucket.put("talk.wav", wave, { "content-type": "audio/wav" });
  let firstTicket;
  await page.route(/ticket=/, (route) => {
    firstTicket ??= route.request().url();
    if (route.request().url() !== firstTicket) return route.fallback();
    if (route.request().headers().range !== "bytes=0-") return route.fulfill({ status: 403 });
    const headers = { "content-range": `bytes 0-999999/${wave.length}`, "accept-ranges": "bytes" };
    return route.fulfill({ status: 206, headers, contentType: "audio/wav", body: wave.subarray(0, 1000000) });
  });
  await signIn(`files/${bucket.id}`);
  await button("talk.wav").click();
  await page.waitForFunction(() => document.querySelector("audio")?.duration === 1800);
  await page.locator("audio").evaluate((player) => {
    player.currentTime = 1500;
    player.play().catch(console.info);
  });
  await page.waitForFunction(() => document.querySelector("audio").currentTime > 1500.5);
});

await runScenario("a player says if it cannot play a file", async () => {
  const bucket = await createBucket("noise");
  await bucket.put("film.mp4", "no film", { "content-type": "video/mp4" });
  await signIn(`files/${bucket.id}`);
  await button("film.mp4").click();
  await expectText("The browser cannot play this file");
});

await runScenario("a recipient at another address reads shared text as it was uploaded", async () => {
  const bucket = await createBucket("shared");
  await page.goto(`${node.url.replace("127.0.0.1", OTHER_HOST)}console/#token=${node.token}`);
  await visit(`files/${bucket.id}`);
  await page.locator("#pick-files").setInputFiles({ name: "menu.txt", mimeType: "text/plain", buffer: Buffer.from("café crème") });
  await button("menu.txt").click();
  await button("Share").click();
  await submitDialog("Create the link");
  const url = await findDialog().locator("pre").textContent();
  equal(new URL(url).hostname, OTHER_HOST);
  await page.goto(url);
  equal(await page.locator("body").textContent(), "café crème");
});

await runScenario("an expired key signs no link", async () => {
  const bucket = await createBucket("expiring");
  await bucket.put("a.txt");
  const key = await post("CreateKey", { name: "former" });
  await bucket.grant(key, { read: true });
  const expiration = new Date(Date.now() + 1000).toISOString();
  await waitUntil("the key expires", async () => (await post(`UpdateKey?id=${key.accessKeyId}`, { expiration })).expired);
  await signIn(`files/${bucket.id}`);
  await button("a.txt").click();
  await button("Share").click();
  await page.getByLabel("Signed by").waitFor();
  deepEqual(await page.getByLabel("Signed by").locator("option").allTextContents(), ["A new read-only key for this bucket"]);
  const link = { bucketId: bucket.id, key: "a.txt", accessKeyId: key.accessKeyId, endpoint: "https://s3.test", expiresInSecs: 60 };
  match(await (await request("POST", "v2/CreateShareLink", JSON.stringify(link))).text(), /expired at/);
});

await finish();
