// The web console, in Chromium: conflicts, cancellations, lost responses and drops of uploads.
import { deepEqual, equal, ok } from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { button, createBucket, expectText, finish, holdRequests, page, PHONE, runScenario, signIn, visit, waitUntil } from "./console_harness.mjs";

const { WORK } = process.env;

/** Three parts. */
const LARGE_FILE = `${WORK}/large.bin`;
writeFileSync(LARGE_FILE, Buffer.alloc(33 << 20));

const upload = (...names) => page.locator("#pick-files").setInputFiles(names.map((name) => ({ name, mimeType: "text/plain", buffer: Buffer.from("new") })));

const waitForConflicts = (count) => waitUntil(`${count} conflicts`, async () => (await page.locator(".uploads .exists").count()) === count);

await runScenario("“Replace all” leaves the conflicts of an earlier upload alone", async () => {
  const bucket = await createBucket("conflicts");
  for (const key of ["100%.txt", "quick/a.txt", "quick/b.txt"]) await bucket.put(key, "old");
  await signIn(`files/${bucket.id}`);
  await upload("100%.txt");
  await waitForConflicts(1);
  await visit(`files/${bucket.id}/quick%2F`);
  await upload("a.txt", "b.txt");
  await waitForConflicts(3);
  await page.getByRole("button", { name: "Replace all" }).click();
  await expectText("2 files uploaded.");
  deepEqual(await Promise.all(["100%.txt", "quick/a.txt", "quick/b.txt"].map(bucket.read)), ["old", "new", "new"]);
  await upload("c.txt");
  await expectText("1 file uploaded.");
  await button("Skip conflicts/100%.txt").click();
  await waitForConflicts(0);
  equal(await bucket.read("100%.txt"), "old");
});

await runScenario("an upload appears in a folder that was left and opened again", async () => {
  const bucket = await createBucket("revisited");
  const { promise, resolve } = Promise.withResolvers();
  await page.route(/key=slow/, (route) => promise.then(() => route.fallback()));
  await signIn(`files/${bucket.id}/slow%2F`);
  await upload("a.txt");
  await visit(`files/${bucket.id}`);
  await visit(`files/${bucket.id}/slow%2F`);
  resolve();
  await button("a.txt").waitFor();
});

await runScenario("a large file asks before it sends a part", async () => {
  const bucket = await createBucket("large");
  await bucket.put("large.bin", "old");
  let parts = 0;
  page.on("request", (request) => (parts += request.url().includes("partNumber")));
  await signIn(`files/${bucket.id}`);
  await page.locator("#pick-files").setInputFiles(LARGE_FILE);
  await waitForConflicts(1);
  equal(parts, 0);
  deepEqual(await bucket.list("uploads"), []);
});

await runScenario("a cancelled or skipped upload leaves no parts", async () => {
  const bucket = await createBucket("cancelled");
  const waitForUploads = (count) => waitUntil(`${count} open uploads`, async () => (await bucket.list("uploads")).length === count);
  const { promise, resolve } = Promise.withResolvers();
  await page.route(/partNumber=/, (route) => promise.then(() => route.fallback()));
  await signIn(`files/${bucket.id}`);
  await page.locator("#pick-files").setInputFiles(LARGE_FILE);
  await waitForUploads(1);
  await button("Cancel cancelled/large.bin").click();
  await waitForUploads(0);
  // Another client takes the name while the parts are under way.
  await page.locator("#pick-files").setInputFiles(LARGE_FILE);
  await waitForUploads(1);
  await bucket.put("large.bin", "other");
  resolve();
  await waitForConflicts(1);
  await button("Close").click();
  await waitForUploads(0);
  equal(await bucket.read("large.bin"), "other");
});

await runScenario("a lost response causes no conflict with the user's own file", async () => {
  const bucket = await createBucket("lost");
  const loseResponse = async (route) => {
    await route.fetch();
    await route.abort();
  };
  await signIn(`files/${bucket.id}`);
  await page.route(/key=a\.txt/, loseResponse, { times: 1 });
  await upload("a.txt");
  await page.locator(".uploads .done", { hasText: "a.txt" }).waitFor();
  // The completion is the only request with an upload ID and without a part number.
  await page.route((url) => url.searchParams.has("uploadId") && !url.searchParams.has("partNumber"), loseResponse, { times: 1 });
  await page.locator("#pick-files").setInputFiles(LARGE_FILE);
  await page.locator(".uploads .done", { hasText: "large.bin" }).waitFor();
});

await runScenario("a drop works at the bottom of the page, and keeps empty folders", async () => {
  const bucket = await createBucket("drops");
  mkdirSync(`${WORK}/trip/empty`, { recursive: true });
  writeFileSync(`${WORK}/trip/a.txt`, "a");
  await signIn(`files/${bucket.id}`);
  const session = await page.context().newCDPSession(page);
  const data = { items: [], files: [`${WORK}/trip`], dragOperationsMask: 1 };
  for (const type of ["dragEnter", "dragOver", "drop"]) await session.send("Input.dispatchDragEvent", { type, x: 700, y: 780, data });
  await waitUntil("both are stored", async () => (await bucket.list()).length === 2);
  deepEqual(await bucket.list(), ["trip/a.txt", "trip/empty/"]);
});

await runScenario("a large folder costs only the shown rows, and one button cancels it", async () => {
  const bucket = await createBucket("many");
  await signIn(`files/${bucket.id}`);
  await holdRequests((request) => request.method() === "PUT");
  // Counts instead of times, which would depend on the machine.
  const atFirstPanel = await page.evaluate(async (id) => {
    const { upload, uploadPanel } = await import("./upload.js");
    const file = new File(["x"], "x");
    let read = 0;
    function* listFiles() {
      for (; read < 8000; read += 1) yield [`folder/${read}`, file];
    }
    const createElement = document.createElement.bind(document);
    globalThis.createdRows = 0;
    document.createElement = (tag) => {
      globalThis.createdRows += tag === "li";
      return createElement(tag);
    };
    upload({ id, name: "many" }, "", listFiles());
    await new Promise((resolve) => new MutationObserver(resolve).observe(document.body, { childList: true }));
    return { read, isShown: uploadPanel.isConnected };
  }, bucket.id);
  ok(atFirstPanel.isShown && atFirstPanel.read <= 200, JSON.stringify(atFirstPanel));
  await expectText("8,000 files uploading");
  equal(await page.evaluate(() => globalThis.createdRows), 50);
  await button("Cancel all").click();
  await page.locator(".uploads").waitFor({ state: "detached" });
  await expectText("0 files were already uploaded");
});

await runScenario("the picker for folders says that it leaves out empty ones", async () => {
  const bucket = await createBucket("picked");
  await signIn(`files/${bucket.id}`);
  await page.locator("input[webkitdirectory]").setInputFiles(`${WORK}/trip`);
  await expectText("Browsers leave out empty folders");
  await expectText("1 file uploaded.");
});

await runScenario("on a phone, the selection and the uploads both stay usable", async () => {
  const bucket = await createBucket("phone");
  await Promise.all(Array.from({ length: 30 }, (_, at) => bucket.put(`${at}.txt`)));
  await signIn(`files/${bucket.id}`);
  await page.getByLabel("Select 0.txt").check();
  await upload("1.txt");
  await waitForConflicts(1);
  const [panel, bar] = await Promise.all([".uploads", ".selection"].map((name) => page.locator(name).boundingBox()));
  equal(Math.max(0, panel.y + panel.height - bar.y), 0, "pixels of overlap");
}, PHONE);

await finish();
