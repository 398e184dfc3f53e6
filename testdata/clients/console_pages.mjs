// The paged loops of the web console, with one item less, exactly, and one more than one and two pages.
import { deepEqual } from "node:assert/strict";
import { chromium } from "playwright-core";

const { ADMIN, ADMIN_TOKEN, CHROMIUM } = process.env;
const PAGE = 1000;
const COUNTS = [PAGE, 2 * PAGE].flatMap((full) => [full - 1, full, full + 1]);
const listNumbers = (from, until) => Array.from({ length: until - from }, (_, at) => from + at);

async function send(method, path, body) {
  const response = await fetch(ADMIN + path, { method, body, headers: { authorization: `Bearer ${ADMIN_TOKEN}` } });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
  return text;
}

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const page = await browser.newPage();
page.setDefaultTimeout(120000);
await page.goto(ADMIN);
await page.getByRole("tab", { name: "Administrator" }).click();
await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
await page.keyboard.press("Enter");
await page.locator(".notice", { hasText: "Each object has 1 copy" }).waitFor();

const createVersionedBucket = (globalAlias) => page.evaluate(async (globalAlias) => {
  const { post, sendXml, xml } = await import("./api.js");
  const { id } = await post("CreateBucket", { globalAlias });
  await sendXml("PUT", id, { versioning: "" }, xml("VersioningConfiguration", [xml("Status", "Enabled")]), {});
  return id;
}, globalAlias);
const operate = (name, ...parameters) =>
  page.evaluate(async ([name, parameters]) => (await import("./operations.js"))[name](...parameters, { report() {} }), [name, parameters]);

const files = await createVersionedBucket("files");
const folder = [{ key: "folder/", isFolder: true }];
let stored = 0;
for (const count of COUNTS) {
  await Promise.all(listNumbers(0, 16).map(async () => {
    while (stored < count) await send("PUT", `s3/${files}?key=folder%2F${stored++}`, "");
  }));
  deepEqual(await operate("deleteEntries", files, folder), count);
  const restorable = await page.evaluate(async ([id, folder]) => (await import("./operations.js")).listRestorable(id, folder), [files, folder]);
  deepEqual(restorable.length, count);
  await operate("restoreObjects", files, restorable);
  await page.evaluate((id) => (location.hash = `#/files/${id}/folder%2F`), files);
  await page.reload();
  await page.locator(".files:not([aria-busy])").getByText(`1 to 200 of ${count.toLocaleString("en")}`).waitFor();
}
console.log("ok delete, restore and show a folder");

// Delete markers are the cheapest versions: one request makes a page of them.
const markers = await createVersionedBucket("markers");
for (const count of COUNTS) {
  await operate("deleteEntries", markers, listNumbers(0, count).map((number) => ({ key: String(number) })));
  deepEqual(await operate("deleteAllVersions", markers), count);
  deepEqual(await operate("deleteAllVersions", markers), 0);
}
console.log("ok empty a bucket");

const readNumber = (route, name) => Number(new URL(route.request().url()).searchParams.get(name));
for (const count of [10 * PAGE - 1, 10 * PAGE, 20 * PAGE + 1]) {
  const all = listNumbers(0, count);
  await page.route(/ListKeysInfo/, (route) => {
    const limit = readNumber(route, "limit");
    return route.fulfill({ json: all.slice(readNumber(route, "offset")).slice(0, limit) });
  });
  deepEqual(await page.evaluate(async () => (await import("./api.js")).getAll("ListKeysInfo")), all);
  await page.unrouteAll();
}
console.log("ok lists of keys and buckets");

// The only match is the last entry. At 10 pages, the console stops loading.
const search = page.getByLabel("Search in this folder");
const listNames = () => page.locator(".files tbody th").allTextContents();
for (const count of [...COUNTS, 10 * PAGE, 10 * PAGE + 1]) {
  const keys = [...listNumbers(1, count), "Invoice-March.pdf"].map((name) => `${count}/${name}`);
  await page.unrouteAll();
  await page.route(/list-type=2/, (route) => {
    const prefix = new URL(route.request().url()).searchParams.get("prefix");
    const first = readNumber(route, "continuation-token");
    const rest = keys.filter((key) => key.startsWith(prefix)).slice(first);
    const contents = rest.slice(0, PAGE).map((key) => `<Contents><Key>${key}</Key></Contents>`);
    const body = `<R><IsTruncated>${rest.length > PAGE}</IsTruncated><NextContinuationToken>${first + PAGE}</NextContinuationToken>${contents.join("")}</R>`;
    return route.fulfill({ contentType: "application/xml", body });
  });
  await page.evaluate((hash) => (location.hash = hash), `#/files/${files}/${count}%2F`);
  await page.locator("h1", { hasText: String(count) }).waitFor();
  if (count > 10 * PAGE) {
    for (const [text, found] of [["Invoice", ["Invoice-March.pdf"]], ["march", []]]) {
      await search.fill(text);
      await page.getByText(new RegExp(`only this folder's first 10,000 entries.*begin exactly with “${text}”`)).waitFor();
      deepEqual(await listNames(), found);
    }
    await page.getByText("Load 10,000 more").click();
  } else {
    await search.fill("march");
  }
  await page.getByText(`Searched this folder's ${count.toLocaleString("en")} entries`).waitFor();
  deepEqual(await listNames(), ["Invoice-March.pdf"]);
}
await page.unrouteAll();
console.log("ok search a folder");

// The node adds up the pages, and the cursor carries its sums.
const since = new Date().toISOString();
const count = await operate("deleteEntries", files, folder);
const burst = { entry: { time: since }, since };
await page.route(/ListHistory/, (route) => route.fulfill({ json: { bursts: [burst], warnings: [] } }));
const undone = page.evaluate(async (id) => (await import("./undo.js")).undoDeletions(id, "files"), files);
await page.getByText("Show the plan").click();
await page.getByText(`${count.toLocaleString("en")} objects (0 B) were deleted`).waitFor();
await page.getByText("Showing the first 100.").waitFor({ state: "attached" });
await page.getByText("Restore objects").click();
await page.getByText(`Restored ${count.toLocaleString("en")} objects.`).waitFor();
deepEqual(await undone, true);
await page.unrouteAll();
console.log("ok undo deletions");

// Real parts would take 32 GiB. These are empty, so their checksum is zero.
for (const count of COUNTS) {
  const changes = [];
  await page.route(/uploadId=begun/, (route) => {
    const request = route.request();
    if (request.method() !== "GET") {
      changes.push([request.method(), request.postData()?.match(/<Part>/g).length]);
      return route.fulfill();
    }
    const marker = readNumber(route, "part-number-marker");
    const last = Math.min(count, marker + PAGE);
    const parts = listNumbers(marker + 1, last + 1).map((number) => `<Part><PartNumber>${number}</PartNumber><ETag>e</ETag><ChecksumCRC32>AAAAAA==</ChecksumCRC32></Part>`);
    const body = `<R><IsTruncated>${last < count}</IsTruncated><NextPartNumberMarker>${last}</NextPartNumberMarker>${parts.join("")}</R>`;
    return route.fulfill({ contentType: "application/xml", body });
  });
  await page.evaluate(async ([bucket, count]) => {
    const [{ upload }, { SINGLE_MAX }] = await Promise.all([import("./upload.js"), import("./format.js")]);
    localStorage.setItem(`upload:${bucket}/video`, "begun");
    const file = { size: count * SINGLE_MAX, slice: () => ({ size: SINGLE_MAX, arrayBuffer: () => new ArrayBuffer(0) }) };
    upload({ id: bucket, name: "files" }, "", [["video", file]]);
    await new Promise((resolve) => addEventListener("stored", resolve));
  }, [files, count]);
  deepEqual(changes, [["POST", count]]);
  await page.unrouteAll();
}
console.log("ok resume an upload");

await browser.close();
