// The web console, in Chromium: undoing deletions and overwrites without a terminal.
import { deepEqual, doesNotMatch, equal, match, ok } from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import {
  button, createBucket, expectRefusal, expectText, findDialog, finish, get, holdRequests, page, PHONE, post, runScenario, signIn,
  submitDialog, waitUntil,
} from "./console_harness.mjs";

/** A time between the requests before and after the call. */
async function markTime() {
  await sleep(20);
  const time = new Date().toISOString();
  await sleep(20);
  return time;
}

/** Runs deletions, and resolves with their burst. Real bursts would have to be minutes apart. */
async function recordBurst(bucket, keys) {
  const since = await markTime();
  for (const key of keys) await bucket.delete(key);
  const until = await markTime();
  return { since, until, entry: { time: until, bucketId: bucket.id, key: keys.at(-1), count: keys.length, actorId: "config" } };
}

const offerBursts = (bursts, expiries) => page.route(/ListHistory/, (route) => route.fulfill({ json: { bursts, expiries, warnings: [] } }));

async function openMenu(bucket, folder = "") {
  await signIn(`files/${bucket.id}/${encodeURIComponent(folder)}`);
  await button("Undo deletions").click();
  await button("Show the plan").waitFor();
}

async function planOverwrites() {
  await page.getByLabel("What to undo").selectOption("Overwritten objects");
  await submitDialog("Show the plan");
}

const findHour = () => page.getByRole("button", { name: "Plan the undo" });

const readPlan = async () => {
  await button("Restore objects").waitFor();
  return findDialog().innerText();
};

// The console offers the undo only once the status has its reach, which a new node reports late.
await waitUntil("the undo's reach", async () => (await get("GetClusterStatus")).undo.trashSince);

await runScenario("a file that was replaced within a second comes back by its local time", async () => {
  const bucket = await createBucket("docs");
  await bucket.put("deleted.txt");
  await bucket.delete("deleted.txt");
  await bucket.put("notes/a.txt", "earlier");
  const since = await markTime();
  await bucket.put("notes/a.txt", "later");
  const [{ first }] = (await post("UndoDeletions", { bucketId: bucket.id, since, dryRun: true })).keptOverwrites;
  await openMenu(bucket);
  await planOverwrites();
  await expectText(`${new Date(first).toLocaleString("sv", { timeZone: "Europe/Berlin" })}: 1 object, notes/a.txt`);
  await findHour().click();
  match(await readPlan(), /^Bucket: docs$[^]*replaces the current contents/m);
  await button("Restore objects").click();
  await expectText("To reverse this");
  equal(await bucket.read("notes/a.txt"), "earlier");
}, PHONE);

await runScenario("a file that is newer than its hour's first overwrite gets a later time", async () => {
  const bucket = await createBucket("site");
  for (const key of ["index.html", "site.css"]) {
    await bucket.put(key, "earlier");
    await markTime();
    await bucket.put(key, "later");
    await markTime();
  }
  await openMenu(bucket);
  await planOverwrites();
  await findHour().first().click();
  await readPlan();
  await page.getByRole("listitem").filter({ hasText: "1 object, site.css" }).getByRole("button").click();
  await findDialog().getByText(/site\.css: 7 B/).waitFor();
  await button("Restore objects").click();
  await expectText("Restored 1 object.");
  equal(await bucket.read("site.css"), "earlier");
});

await runScenario("the follow-up in a result leaves the restored file alone", async () => {
  const bucket = await createBucket("follow-up");
  for (const key of ["report.txt", "budget.txt"]) {
    for (const contents of ["good", "bad"]) await bucket.put(key, contents).then(markTime);
  }
  await openMenu(bucket);
  await planOverwrites();
  await expectText("Overwritten: 2 objects");
  await findHour().first().click();
  await readPlan();
  await submitDialog("Restore objects");
  await page.getByText("1 object still has contents").click();
  await findHour().click();
  doesNotMatch(await readPlan(), /report\.txt/);
  await submitDialog("Restore objects");
  deepEqual(await Promise.all(["report.txt", "budget.txt"].map(bucket.read)), ["good", "good"]);
});

await runScenario("a button reverses an undo, and its period has an end", async () => {
  const bucket = await createBucket("reversed");
  for (const contents of ["first", "second"]) await bucket.put("edit.txt", contents).then(markTime);
  await openMenu(bucket);
  await planOverwrites();
  await findHour().click();
  await readPlan();
  await submitDialog("Restore objects");
  const [request] = await Promise.all([page.waitForRequest(/UndoDeletions/), button("Reverse this undo").click()]);
  ok(Date.parse(request.postDataJSON().until) < Date.now() + 120000);
  await readPlan();
  await submitDialog("Restore objects");
  equal(await bucket.read("edit.txt"), "second");
});

await runScenario("a file's dialog leads to its earlier contents, also those that an undo has replaced", async () => {
  const bucket = await createBucket("earlier-contents");
  for (const contents of ["first", "second"]) {
    for (const key of ["r.txt", "r.txt.bak"]) await bucket.put(key, contents).then(markTime);
  }
  await signIn(`files/${bucket.id}`);
  for (const expected of ["first", "second"]) {
    // The time of an undo's write is known only to the second.
    await sleep(1100);
    await button("r.txt").click();
    await button("Earlier contents").click();
    await readPlan();
    await submitDialog("Restore objects");
    await button("Reverse this undo").waitFor();
    await submitDialog("Close");
    deepEqual(await Promise.all(["r.txt", "r.txt.bak"].map(bucket.read)), [expected, "second"]);
  }
});

await runScenario("the notice of several deleted entries restores just these", async () => {
  const bucket = await createBucket("selected");
  for (const key of ["secret", "AB/1", "f1", "f2", "trip/a", "trip/b"]) await bucket.put(key);
  await bucket.delete("trip/b");
  // The page knows the node's time only to the second.
  await sleep(2100);
  await signIn(`files/${bucket.id}`);
  for (const name of ["f1", "f2", "trip/"]) await page.getByLabel(`Select ${name}`).check();
  await button("Delete").click();
  await submitDialog("Delete");
  for (const key of ["secret", "AB/1"]) await bucket.delete(key);
  await page.locator(".toast").getByRole("button", { name: "Undo" }).click();
  match(await readPlan(), /To be restored: 3 objects/);
  await submitDialog("Restore objects");
  deepEqual(await bucket.list(), ["f1", "f2", "trip/a"]);
});

await runScenario("a cancelled undo says how far it got", async () => {
  const bucket = await createBucket("halfway");
  for (const key of "ab") await bucket.put(key);
  await signIn(`files/${bucket.id}`);
  await page.getByLabel("Select all").check();
  await button("Delete").click();
  await submitDialog("Delete");
  await page.locator(".toast").getByRole("button", { name: "Undo" }).click();
  await readPlan();
  const work = await holdRequests((request) => request.url().endsWith("UndoDeletions"));
  await button("Restore objects").click();
  await work.arrived;
  await submitDialog("Cancel");
  await expectText("Stopping after the request");
  work.release();
  await expectText("1 of 2 objects are known to be restored");
  deepEqual(await bucket.list(), ["a"]);
  await submitDialog("Plan the rest");
  match(await readPlan(), /To be restored: 1 object/);
});

await runScenario("on a phone, the menu's choice is readable and a plan opens at its title", async () => {
  const bucket = await createBucket("small-screen");
  const keys = [..."abcdefghij"].map((letter) => `a long name of a file/${letter}`);
  for (const key of keys) await bucket.put(key);
  for (const key of keys) await bucket.delete(key);
  await openMenu(bucket);
  await findDialog().getByRole("paragraph", { includeHidden: true }).filter({ hasText: "10 objects, by admin" }).waitFor();
  await submitDialog("Show the plan");
  match(await readPlan(), /deleted between .* and now /);
  ok(await findDialog().evaluate(({ scrollTop, scrollHeight, clientHeight }) => scrollTop === 0 && scrollHeight > clientHeight));
}, PHONE);

await runScenario("a plan for another bucket replaces nothing, and blames no correct prefix", async () => {
  const bucket = await createBucket("source");
  await bucket.put("notes/a.txt", "earlier");
  await markTime();
  await bucket.put("notes/a.txt", "later");
  await openMenu(bucket, "notes/");
  await page.getByLabel("Restore into another bucket").fill("rescue");
  await planOverwrites();
  await findHour().click();
  const plan = await readPlan();
  match(plan, /^Bucket: source$[^]*The bucket rescue will be created/m);
  doesNotMatch(plan, /replaces the current|literally/);
});

await runScenario("only a prefix without any match gets advice", async () => {
  const bucket = await createBucket("prefixes");
  await bucket.put("notes/a.txt");
  await openMenu(bucket, "notes/");
  await submitDialog("Show the plan");
  await expectText("nothing to restore");
  doesNotMatch(await findDialog().innerText(), /literally/);
  await submitDialog("Close");
  await button("Undo deletions").click();
  await page.getByLabel("Limit to prefix").fill("/notes/*");
  await submitDialog("Show the plan");
  await expectText("Did you mean “notes/”?");
});

await runScenario("the menu preselects the newest deletion that is not yet undone", async () => {
  const bucket = await createBucket("menu");
  for (const key of "abcdef") await bucket.put(key);
  const bursts = [await recordBurst(bucket, [..."abc"]), await recordBurst(bucket, [..."de"]), await recordBurst(bucket, ["f"])];
  for (const { since, until } of [bursts[0], bursts[2]]) await post("UndoDeletions", { bucketId: bucket.id, since, until, asDeleted: true });
  await offerBursts(bursts);
  await openMenu(bucket);
  match(await findDialog().locator("option:checked").textContent(), /: 2 objects/);
});

await runScenario("the notice of a deleted file restores no other one that begins with its name", async () => {
  const bucket = await createBucket("reports");
  for (const key of ["report.doc", "report.docx"]) await bucket.put(key);
  await bucket.delete("report.docx");
  await signIn(`files/${bucket.id}`);
  await page.getByLabel("Select report.doc").check();
  await button("Delete").click();
  await submitDialog("Delete");
  await page.locator(".toast").getByRole("button", { name: "Undo" }).click();
  await readPlan();
  await submitDialog("Restore objects");
  deepEqual(await bucket.list(), ["report.doc"]);
});

await runScenario("an ordinary undo ends without a dialog about overwrites", async () => {
  const bucket = await createBucket("ordinary");
  for (const [key, body] of [["edited", "1"], ["edited", "2"], ["deleted", "3"]]) await bucket.put(key, body);
  await bucket.delete("deleted");
  await openMenu(bucket);
  await submitDialog("Show the plan");
  await expectText("1 object will keep contents that replaced earlier ones");
  await submitDialog("Restore objects");
  await page.locator(".toast", { hasText: "Restored 1 object." }).waitFor();
});

await runScenario("later deletions are included, and a quota skips the temporary files", async () => {
  const bucket = await createBucket("quota");
  const temporary = [..."vwxyz"];
  for (const key of "ab") await bucket.put(key);
  await offerBursts([await recordBurst(bucket, [..."ab"])]);
  for (const key of temporary) await bucket.put(key);
  await recordBurst(bucket, temporary);
  await bucket.put("c");
  await bucket.update({ quotas: { maxObjects: 4 } });
  await openMenu(bucket);
  await submitDialog("Show the plan");
  await button("Include the later deletions").click();
  await expectText("the undo skips 5 objects");
  await submitDialog("Restore objects");
  await expectText("Raise the quota");
  deepEqual(await bucket.list(), [..."abc"]);
});

/**
 * Ransomware has overwritten eleven objects, and the history has lost the start of their deletion.
 */
async function planAfterRansomware(name) {
  const bucket = await createBucket(name);
  const keys = Array.from({ length: 11 }, (_, at) => `<b>${at}`);
  for (const key of ["first", ...keys]) await bucket.put(key, "original");
  await bucket.delete("first");
  const since = await markTime();
  for (const key of keys) await bucket.put(key, "ciphertext");
  const burst = { ...(await recordBurst(bucket, keys)), since, isStartUnknown: true };
  await offerBursts([burst], burst);
  await openMenu(bucket);
  await expectText(/Expired by lifecycle rules: 11 objects.* --as-deleted/);
  await submitDialog("Show the plan");
  match(await readPlan(), /Modified in this period and then deleted: 11 objects[^]*<b>0[^]*and 6 more/);
  await expectRefusal("Restore objects", "Choose either the newest contents or the contents as of");
  return bucket;
}

await runScenario("after ransomware, the contents at the start can be chosen", async () => {
  const bucket = await planAfterRansomware("originals");
  await page.getByRole("button", { name: "Use the contents as of" }).click();
  await expectText(/The contents as of .* \+0[12]:00 will be restored/);
  await submitDialog("Restore objects");
  await expectText("The undo may be incomplete");
  equal(await bucket.read("<b>0"), "original");
});

await runScenario("after harmless changes, the newest contents can be chosen", async () => {
  const bucket = await planAfterRansomware("harmless");
  await page.getByLabel("The changes were harmless").check();
  await submitDialog("Restore objects");
  await expectText("Restored 11 objects.");
  equal(await bucket.read("<b>0"), "ciphertext");
});

await runScenario("a burst with an unknown start can include the earlier deletions", async () => {
  await planAfterRansomware("earlier");
  await button("Include the earlier deletions").click();
  await expectText(/^12 objects .* were deleted between/);
  doesNotMatch(await readPlan(), /no longer in the history/);
});

await runScenario("the overwrites of a recreated bucket are reverted into another one", async () => {
  const bucket = await createBucket("wiped");
  await bucket.put("thesis", "original");
  await markTime();
  await bucket.put("thesis", "ciphertext");
  await bucket.delete("thesis");
  await post(`DeleteBucket?id=${bucket.id}`);
  await signIn("history");
  await page.getByRole("rowheader", { name: "deleted wiped/thesis" }).getByRole("button", { name: "Undo" }).click();
  await submitDialog("Show the plan");
  await submitDialog("Restore objects");
  await page.getByText("1 object still has contents that replaced earlier ones").click();
  await findHour().click();
  match(await readPlan(), /^Bucket: wiped$[^]*The bucket wiped-\d{8}-\d{6}-\d{3} will be created/m);
});

await finish();
