// The web console, in Chromium: the usual tasks, and names and contents that try to run scripts.
import { createHash, createHmac } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { chromium } from "playwright-core";

const { ADMIN, ADMIN_TOKEN, BIG, MANY, TREE, WORK } = process.env;

const step = (name) => console.log(`ok ${name}`);
const check = (condition, what) => {
  if (!condition) throw new Error(`FAILED: ${what}`);
};
const equal = (actual, expected) => check(JSON.stringify(actual) === JSON.stringify(expected), `${JSON.stringify(actual)}, not ${JSON.stringify(expected)}`);

// Functions that need no browser.
const load = (name) => import(`${TREE}/console/${name}`);
const [format, sign] = [await load("format.js"), await load("sign.js")];
equal([0, 1023, 1536, 2 ** 40, null].map(format.bytes), ["0 B", "1023 B", "1.5 KiB", "1.0 TiB", "–"]);
equal(["5 GB", "1.5KiB", "20", "2tib", "lots", "1i"].map(format.parseBytes), [5e9, 1536, 20, 2 ** 41, null, null]);
equal([2e10, 2 ** 40, 512 * 2 ** 30, 499999999744, 123456789].map(format.givenBytes), ["20 GB", "1 TiB", "512 GiB", "500 GB", "117 MiB"]);
equal([251.9 * 2 ** 30, 99.99 * 2 ** 20, 2047].map(format.bytes), ["251 GiB", "99.9 MiB", "1.9 KiB"]);
// The console accepts each size that it prints. Its durations and times have forms that `mews` accepts.
for (let count = 0; count < 2 ** 50; count = Math.floor(count * 1.01) + 1) {
  equal(format.bytes(format.parseBytes(format.bytes(count))), format.bytes(count));
  const round = Number(count.toPrecision(3));
  check(Math.abs(format.parseBytes(format.givenBytes(round)) - round) <= round / 10, `the size ${round} is accepted`);
  check(/^\d+ (s|min|h|d)$/.test(format.duration(count)), `the duration ${count} has a known unit`);
}
const ownZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
for (const [zone, text] of [["Asia/Kolkata", "2027-01-01 05:00:05 +05:30"], ["America/Lima", "2026-12-31 18:30:05 -05:00"]]) {
  process.env.TZ = zone;
  equal(format.exactTime("2026-12-31T23:30:05.250Z"), text);
}
process.env.TZ = ownZone;
equal(["a/b/c.txt", "a/b/", "c"].map(format.baseName), ["c.txt", "b/", "c"]);
equal(format.folders("a/b/"), [{ name: "a", prefix: "a/" }, { name: "b", prefix: "a/b/" }]);
equal(format.crc32(Buffer.from("123456789")), Buffer.from("cbf43926", "hex").toString("base64"));
check(Math.ceil(5 * 2 ** 40 / format.partSize(5 * 2 ** 40)) <= 10000, "the largest object has at most 10,000 parts");
const files = ["b10", "b2"].map((name) => ({ name, isFolder: false })).concat({ name: "z/", isFolder: true });
equal(format.sorted(files, "name", false).map(({ name }) => name), ["z/", "b2", "b10"]);
equal([format.ticks(0), format.ticks(9), format.ticks(3000, 1024)], [[0, 1], [0, 2.5, 5, 7.5, 10], [0, 1024, 2048, 3072]]);
equal(["a", "b"].map(format.nameNodes([{ id: "a", displayName: "pi" }])), ["pi", "b"]);
// Every length around the ends of the first blocks.
for (let length = 0; length < 200; length += 1) {
  const bytes = Buffer.from(Array.from({ length }, (_, at) => at * 37));
  check(createHash("sha256").update(bytes).digest().equals(sign.sha256(bytes)), `SHA-256 of ${length} bytes`);
  check(createHmac("sha256", bytes).update("é").digest().equals(sign.hmac(bytes, "é")), `HMAC with a key of ${length} bytes`);
}
step("formats");

const { describeEntry, isSignIn } = await load("sentences.js");
const entry = (operation, detail, rest) => ({ kind: "change", actorKind: "admin", actorId: "config", operation, detail, ...rest });
for (const [given, sentence] of [
  [entry("DeleteBucket", null, { bucket: "photos" }), "admin deleted the bucket photos"],
  [entry("RemoveNode", 'isDestroyed=true nodeName="office"'), "admin declared office destroyed"],
  [entry("RemoveNode", 'isDestroyed=false nodeName="cabin"'), "admin removed cabin"],
  [entry("ApplyRemedy", 'choiceKind="remove" nodeName="a" nodeName="b"'), "admin declared a, b destroyed"],
  [entry("ApplyRemedy", 'choiceKind="restore" answer="Restore" summary="Found 2."'), "admin answered “Restore” to “Found 2.”"],
  [entry("CreateKey", String.raw`name="a\" name=\"{bucket}" accessKeyId="GK1"`), 'admin created the key a" name="{bucket}'],
  [entry("CreateKey", 'name="cut off'), "admin created the key cut off"],
  [entry("DeleteObjects", null, { actorKind: "client", actorId: "GK1", actorName: "tablet", bucket: "b", key: "k" }), "The key tablet deleted b/k"],
  [entry("DeleteObjects", null, { bucket: "photos", key: "k", count: 48210 }), "admin deleted 48,210 objects in photos"],
  [entry("UndoDeletions", null, { bucket: "photos", count: 49 }), "admin undid deletions in the bucket photos"],
  [entry("OfALaterRelease", null), "admin called OfALaterRelease"],
]) equal(describeEntry(given).join(""), sentence);
// A token that outlives its creator is no sign-in, whatever its name.
equal([true, false].map((session) => isSignIn(entry("CreateAdminToken", `expiration="2030" name="console" session=${session}`))), [true, false]);
step("sentences of the history");

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  // No sandbox, because tests may run as root.
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const context = await browser.newContext({ viewport: { width: 1200, height: 800 } });
const page = await context.newPage();
page.setDefaultTimeout(30000);
// The clock of the page runs as usual, but the test can skip its timers.
await page.clock.install();

// Violations of the content security policy are errors on the console, too.
const problems = [];
// The browser also reports each refused request. Part of the test are invalid input, an existing file, settings that are
// not set, and the refusals that a step announces.
let expectsRefusals = false;
// Chromium marks an answer that is no valid XML with an element that has two styles.
const PARSER_ERROR_STYLES = ["sha256-ICa0DhwZQJsOd", "sha256-ZD0chCyBaNHl"];
const isExpected = (text, url) =>
  PARSER_ERROR_STYLES.some((hash) => text.includes(hash)) ||
  /status of (400|412)/.test(text) || (/status of 404/.test(text) && /\?(encryption|lifecycle|object-lock|publicAccessBlock)=/.test(url)) || (/status of 403/.test(text) && expectsRefusals);
page.on("console", (message) => message.type() === "error" && !isExpected(message.text(), message.location().url) && problems.push(`${message.text()} ${message.location().url}`));
page.on("pageerror", (error) => problems.push(String(error.stack)));
page.on("dialog", (dialog) => {
  problems.push(`a dialog of the browser: ${dialog.message()}`);
  dialog.dismiss();
});

// A timeout alone does not tell a slow machine from a request that hangs, or from an error on the page.
const pending = new Map();
page.on("request", (request) => pending.set(request, Date.now()));
for (const end of ["requestfinished", "requestfailed"]) page.on(end, (request) => pending.delete(request));
process.once("uncaughtException", async (error) => {
  console.error(error, problems);
  for (const [request, since] of pending) console.error(`no response for ${Date.now() - since} ms: ${request.method()} ${request.url()}`);
  console.error(await page.locator("body").innerText({ timeout: 5000 }).catch(String));
  process.exit(1);
});

const button = (name, exact = true) => page.getByRole("button", { name, exact });
const open = (name) => page.getByRole("navigation").getByRole("link", { name }).click();
const dialog = page.getByRole("dialog").last();
/** The list of files is complete. Until then, it is replaced, and a click may be lost. */
const listed = () => page.locator(".files:not([aria-busy])").waitFor();
const close = () => dialog.getByRole("button", { name: "Close" }).click();

await page.goto(ADMIN);
await page.getByRole("tab", { name: "Administrator" }).click();
await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
await page.keyboard.press("Enter");
await page.locator(".notice", { hasText: "Each object has 1 copy" }).waitFor();
equal(await page.locator(".notice.good").count(), 0);
step("sign in");

await page.route(/GetClusterStatus/, async (route) => {
  const status = await (await route.fetch()).json();
  const accepted = { code: "only-relay", severity: "warning", remedy: { summary: "Only home accepts connections.", choices: [] } };
  await route.fulfill({ json: { ...status, acceptedProblems: [accepted] } });
});
await page.getByRole("list", { name: "Accepted problems" }).getByText("Only home accepts connections.").waitFor();
await page.unrouteAll({ behavior: "wait" });
step("an accepted problem stays visible");

await page.evaluate(async () => {
  const { drawMap } = await import("./map.js");
  const zone = (name, isUp, state) => ({ name, nodes: [{ id: name, isUp, disks: [{ path: "/data", state }] }] });
  const problems = [{ severity: "error", subject: { kind: "disk", node: "home" }, seen: "It is <b>missing</b>.", advice: "Mount it." }];
  const zones = [zone("home", true, "missing"), zone("office", true, "ok"), zone("parents", false, "unknown")];
  document.querySelector("main").prepend(drawMap(zones, { lines: [], relayed: [], problems, nameOf: String }));
});
equal(await page.locator(".map .bad[role=button]").count(), 4);
await page.locator(".map .disk.bad").click();
await dialog.getByText("It is <b>missing</b>.").waitFor();
await close();
await button("Connection between home and parents: down").press("Enter");
await dialog.getByText("check the routers").waitFor();
await close();
step("the map marks trouble, and gives the remedy");

await open("Keys");
await button("Create an access key").click();
await page.getByLabel("Name", { exact: true }).fill("<b>tablet</b>");
await button("Create").click();
await page.getByText("Client settings").waitFor();
const [keyId, secret] = (await dialog.locator(".secret pre").allTextContents()).slice(-2);
await page.getByRole("tab", { name: "aws-cli" }).press("ArrowRight");
await page.getByText("[mews]").waitFor();
await button("Done").click();
await button("Grant access to <b>tablet</b>").click();
await dialog.getByLabel("Bucket", { exact: true }).selectOption({ label: MANY });
await page.getByLabel("Limit to prefix").fill("dir-07/");
await dialog.getByLabel("Write").check();
await button("Grant").click();
await button(`<b>tablet</b> in ${MANY}: read, write below dir-07/`).click();
await dialog.getByLabel("Write").uncheck();
await button("Save").click();
await button(`<b>tablet</b> in ${MANY}: read below dir-07/`).waitFor();
step("create an access key, grant a prefix");

const name = `console-${process.pid}`;
await open("Buckets");
await button("Create a bucket").click();
await page.getByLabel("Name", { exact: true }).fill("No Bucket");
await button("Create").click();
await dialog.getByRole("alert").filter({ hasText: "bucket" }).waitFor();
await page.getByLabel("Name", { exact: true }).fill(name);
await page.getByLabel("Access key with all permissions").selectOption({ label: await page.locator("option", { hasText: "<b>tablet" }).last().textContent() });
await page.getByLabel("Keep old versions").check();
await button("Create").click();
await page.getByRole("link", { name, exact: true }).click();
step("create a bucket");

const PIXEL = Buffer.from("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==", "base64");
const ATTACK = "<script>alert(1)</script><img src=x onerror=alert(2)>";
const IMAGE = "<img src=x onerror=alert(3)>.png";
const PAGE = "page & more?#%41.html";
const upload = (all) => page.locator("#pick-files").setInputFiles(all.map(([name, mimeType, text]) => ({ name, mimeType, buffer: Buffer.from(text) })));
await upload([[IMAGE, "image/png", PIXEL], [PAGE, "text/html", ATTACK], ["drawing.svg", "image/svg+xml", `<svg xmlns="http://www.w3.org/2000/svg" onload="alert(4)"/>`]]);
await button(IMAGE).click();
await page.waitForFunction(() => document.querySelector("img.preview")?.naturalWidth === 1);
await button("Share").click();
await button("Create the link").click();
const url = await dialog.locator("pre").textContent();
const shared = Buffer.from(await (await fetch(url)).arrayBuffer());
check(PIXEL.equals(shared), "the link gives everybody the object");
await button("Done").click();
await close();
await button(PAGE).click();
await page.locator("pre.preview", { hasText: ATTACK }).waitFor();
await close();
step("upload, preview, share");

// Opened as pages, stored scripts run neither here nor with the operator's token.
const links = await page.evaluate(async ([bucket, keys]) => {
  const { get, objectLink } = await import("./api.js");
  const { id } = await get("GetBucketInfo", { globalAlias: bucket });
  return Promise.all(keys.map((key) => objectLink(id, key)));
}, [name, [PAGE, "drawing.svg"]]);
const tab = await context.newPage();
tab.on("dialog", () => problems.push("a stored script runs"));
await tab.goto(links[0]);
check((await tab.locator("body").textContent()).includes(ATTACK), "a stored page is shown as text");
const svg = await fetch(links[1]);
check(svg.headers.get("content-disposition") === "attachment", "an SVG is downloaded");
check((await fetch(links[1].replace("drawing.svg", "other.svg"))).status === 403, "a ticket is for one object");
check((await fetch(links[1], { method: "DELETE" })).status === 403, "a ticket only reads");
await tab.close();
step("stored scripts do not run");

writeFileSync(`${WORK}/big`, readFileSync(BIG).subarray(0, 40 << 20));
await page.locator("#pick-files").setInputFiles(`${WORK}/big`);
await button("big").waitFor();
await upload([[PAGE, "text/html", "new"]]);
await page.getByText("A file with this name already exists").waitFor();
// The panel would close now if all uploads had ended. The question stays.
await page.clock.fastForward(4000);
await button("Replace", false).click();
await page.getByText("A file with this name already exists").waitFor({ state: "detached" });
await page.getByText("1 file uploaded").last().waitFor();
// The list is loaded a second after an upload.
await page.clock.fastForward(1200);
await listed();
await button(PAGE).click();
await page.locator("pre.preview", { hasText: "new" }).waitFor();
await button("Restore the version", false).click();
await dialog.waitFor({ state: "detached" });
await listed();
await button(PAGE).click();
await page.locator("pre.preview", { hasText: ATTACK }).waitFor();
await close();
step("upload in parts, replace, restore");

/** A request of the S3 API to the open bucket. Resolves with the body and the headers of the response. */
const request = (method, parameters, options = {}) => page.evaluate(async ([method, parameters, options]) => {
  const [{ s3 }, { crc32 }] = await Promise.all([import("./api.js"), import("./format.js")]);
  const checksum = options.body && { "x-amz-checksum-crc32": crc32(new TextEncoder().encode(options.body)) };
  const answer = await s3(method, location.hash.split("/")[2], parameters, { ...options, type: "text", headers: { ...options.headers, ...checksum } });
  return { body: answer.response, headers: Object.fromEntries(answer.getAllResponseHeaders().split("\r\n").map((line) => line.split(/: (.*)/s, 2))) };
}, [method, parameters, options]);
const PROPERTIES = {
  "cache-control": "max-age=5",
  "x-amz-meta-owner": "tax office",
  "x-amz-server-side-encryption": "AES256",
  "x-amz-storage-class": "STANDARD_IA",
  "x-amz-website-redirect-location": "/other",
  "x-amz-object-lock-mode": "GOVERNANCE",
  "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00.000Z",
  "x-amz-object-lock-legal-hold": "ON",
};
const checkProperties = async (key) => {
  const [{ headers }, { body }] = [await request("HEAD", { key }), await request("GET", { key })];
  equal([body, ...Object.keys(PROPERTIES).map((name) => headers[name])], ["figures", ...Object.values(PROPERTIES)]);
  check((await request("GET", { key, tagging: "" })).body.includes("<Key>year</Key><Value>2026</Value>"), "a copy keeps the tags");
  check((await request("GET", { key, acl: "" })).body.includes("AllUsers"), "a copy keeps the ACL");
};
await request("PUT", { "object-lock": "" }, { body: "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>" });
await Promise.all(["trip/lake.txt", "trip/../../ö", "trip/day 2/"].map((key) => request("PUT", { key }, { body: key.endsWith("/") ? "" : key })));
await request("PUT", { key: "draft" }, { body: "figures", headers: { ...PROPERTIES, "x-amz-tagging": "year=2026", "x-amz-acl": "public-read" } });
await page.reload();
await button("draft").click();
await button("Rename").click();
await dialog.getByLabel("Name").fill("report");
await page.keyboard.press("Enter");
await button("report").waitFor();
await checkProperties("report");
await request("PUT", { key: "report" }, { body: "plain" });
await button("report").click();
await button("Restore the version", false).click();
await dialog.waitFor({ state: "detached" });
await checkProperties("report");
await listed();
step("rename and restore keep encryption, locks, tags, ACL and metadata");

await button(PAGE).click();
await button("Change: Tags").click();
await page.getByLabel("Name of tag 1").fill("kind");
await page.getByLabel("Value of tag 1").fill("a + b");
await button("Save").click();
await dialog.getByText("kind: a + b").waitFor();
await button("Change: Retention").click();
await page.getByLabel("Until").fill("2098-05-06T07:08");
await button("Save").click();
await dialog.getByText("governance until 2098-05-06 07:08").waitFor();
await button("Change: Retention").click();
await dialog.getByLabel("Mode", { exact: true }).selectOption("");
await page.getByLabel("Bypass").check();
await button("Save").click();
await dialog.locator(".setting", { hasText: "RetentionNone" }).waitFor();
await button("Set: Legal hold").click();
await button("Set").click();
await button("Lift: Legal hold").click();
await button("Lift").click();
await button("Set: Legal hold").waitFor();
await close();
step("tags, retention, legal hold");

await page.getByLabel("Grid").check();
await page.waitForFunction(() => document.querySelector(".thumbnail img")?.naturalWidth === 1);
await button(IMAGE).click();
await button("Next file").click();
await dialog.getByRole("heading", { name: "big" }).waitFor();
await page.keyboard.press("ArrowLeft");
await page.locator("img.preview").waitFor();
await close();
await page.getByLabel("Grid").uncheck();
step("grid, next and previous");

/** The names and contents in a ZIP archive, by its central directory. */
const readZip = (zip) => {
  const entries = [];
  for (let at = zip.readUInt32LE(zip.length - 6); entries.length < zip.readUInt16LE(zip.length - 12); at += 46 + zip.readUInt16LE(at + 28)) {
    const length = zip.readUInt16LE(at + 28);
    const content = zip.subarray(zip.readUInt32LE(at + 42) + 30 + length).subarray(0, zip.readUInt32LE(at + 24));
    equal(Buffer.from(format.crc32(content), "base64").readUInt32BE(), zip.readUInt32LE(at + 16));
    entries.push([zip.toString("utf8", at + 46, at + 46 + length), content.toString()]);
  }
  return entries;
};
const selected = (action) => page.locator(".selection").getByRole("button", { name: action }).click();
const download = async (start) => (await Promise.all([page.waitForEvent("download"), start()]))[0];
const customerKey = Buffer.alloc(32);
const sseC = { algorithm: "AES256", key: customerKey.toString("base64"), "key-md5": createHash("md5").update(customerKey).digest("base64") };
const awkward = {
  // Its content is no gzip, so a browser that unpacks it fails.
  "trip/dump.gz": { "content-encoding": "gzip" },
  "trip/f": {},
  "trip/f/g": {},
  "trip/f_": {},
  "trip/secret": Object.fromEntries(Object.entries(sseC).map(([name, value]) => [`x-amz-server-side-encryption-customer-${name}`, value])),
};
for (const [key, headers] of Object.entries(awkward)) await request("PUT", { key }, { body: key, headers });
await page.getByLabel("Select trip/").check();
const archive = await download(() => selected("Download"));
equal(archive.suggestedFilename(), "trip.zip");
const notes = [
  `Left out "trip/secret": it is encrypted with a customer-provided key (SSE-C).`,
  `Renamed "trip/../../ö" to "trip/_../_../ö".`,
  `Renamed "trip/f" to "trip/f__".`,
];
equal(readZip(readFileSync(await archive.path())), [
  ["trip/_../_../ö", "trip/../../ö"], ["trip/day 2/", ""], ["trip/dump.gz", "trip/dump.gz"], ["trip/f__", "trip/f"],
  ...["trip/f/g", "trip/f_", "trip/lake.txt"].map((key) => [key, key]), ["ARCHIVE-NOTES.txt", `${notes.join("\n")}\n`],
]);
equal(await dialog.getByRole("listitem").allTextContents(), notes);
await close();
step("a folder as ZIP, without paths that lead out of it");

await page.getByLabel("Select all").check();
await selected("Delete");
await dialog.getByRole("button", { name: "Delete" }).click();
await page.getByText("This folder is empty").waitFor();
// A second delete marker.
await request("DELETE", { key: "report" });
await page.getByLabel("Show deleted").check();
await button(IMAGE).click();
await button("Restore").click();
await page.getByText("1 object restored.").waitFor();
await listed();
for (const each of ["trip/", "report"]) await page.getByLabel(`Select ${each}`).check();
await selected("Restore");
await dialog.getByRole("button", { name: "Restore" }).click();
await page.getByText("9 objects restored.").waitFor();
await checkProperties("report");
await page.getByLabel("Show deleted").uncheck();
await button("drawing.svg").waitFor({ state: "detached" });
equal(await page.locator(".files tbody th").allTextContents(), ["trip/", IMAGE, "report"]);
step("delete, and restore deleted files");

// Changes within one second have equal times in a listing.
for (const method of ["PUT", "DELETE", "PUT", "DELETE", "DELETE"]) await request(method, { key: "quick" });
const markers = await page.evaluate(async () => {
  const [{ listVersions }, { restoreEntries }] = await Promise.all([import("./operations.js"), import("./restore.js")]);
  const [bucket, entry] = [location.hash.split("/")[2], { key: "quick", isDeleted: true }];
  await restoreEntries(bucket, [entry]);
  return (await listVersions(bucket, entry)).map(({ isDeleted }) => isDeleted);
});
equal(markers, [false, true, false]);
await request("DELETE", { key: "quick" });
step("restoring keeps the order of versions, and older delete markers");

// Late failures behind a proxy that hides the broken connection.
for (const end of ["<!-- InternalError", ""]) {
  const body = `<?xml version="1.0" encoding="UTF-8"?>\n  ${end}`;
  await page.route(/key=late/, (route) => route.fulfill({ contentType: "application/xml", body }), { times: 1 });
  const copy = async () => (await import("./api.js")).s3("PUT", "bucket", { key: "late" }).then(() => 200, (error) => error.status);
  equal(await page.evaluate(copy), 503);
}
step("a copy that fails after its 200");

// Storing that many objects would take long.
await page.route(/list-type=2&prefix=huge/, (route) => {
  const first = Number(new URL(route.request().url()).searchParams.get("continuation-token"));
  const contents = Array.from({ length: 1000 }, (_, at) => `<Contents><Key>huge/${first + at}</Key><Size>${first + at}</Size></Contents>`);
  const body = `<R><IsTruncated>${first < 10000}</IsTruncated><NextContinuationToken>${first + 1000}</NextContinuationToken>${contents.join("")}</R>`;
  return route.fulfill({ contentType: "application/xml", body });
}, { times: 21 });
await page.evaluate(() => (location.hash += "/huge%2F"));
await page.getByText("more than 10,000 entries").waitFor();
await page.getByLabel("Select all").check();
await page.getByText("10,000 selected, not the whole folder").waitFor();
await button("Load 10,000 more").click();
await page.getByText("1 to 200 of 11,000").waitFor();
for (let click = 0; click < 2; click += 1) await page.locator("#sort-size").click();
await page.locator("#page-Next").click();
const rows = await page.locator(".files tbody th").allTextContents();
equal([rows.length, rows[0]], [200, "10799"]);
step("a large folder");

await page.getByRole("link", { name: "Settings" }).click();
const change = (setting) => page.locator(".setting", { has: page.getByRole("heading", { name: setting }) }).getByRole("button").last().click();
await change("Quota");
await page.getByLabel("Maximum size").fill("5GiB");
await button("Save").click();
await page.getByText("Limit: 5 GiB").waitFor();
await change("Lifecycle");
await page.getByLabel("Delete old versions after (days)").fill("30");
await button("Add").click();
await page.getByText("delete old versions after 30 days").waitFor();
await change("CORS");
await page.getByLabel("Origins").fill("https://A.example/");
await button("Add").click();
await page.getByText("https://a.example: GET").waitFor();
await change("Default encryption");
await button("Enable").click();
await button("Disable: Default encryption").waitFor();
await change("Default retention");
await page.getByLabel("Period", { exact: true }).fill("3");
await button("Save").click();
await page.getByText("3 days, governance mode").waitFor();
const { headers } = await request("PUT", { key: "new" }, { body: "x" }).then(() => request("HEAD", { key: "new" }));
equal([headers["x-amz-server-side-encryption"], headers["x-amz-object-lock-mode"]], ["AES256", "GOVERNANCE"]);
await change("Events");
await page.getByLabel("Webhook").fill("none");
await page.getByLabel("Suffix").fill(".jpg");
await button("Add").click();
// The node checks the name only after it has accepted the rule.
await page.getByText("This node has no webhook “none”").waitFor();
await button("Cancel").click();
step("settings of a bucket");

await change("Empty the bucket");
await dialog.getByRole("textbox").fill(name);
await button("Empty").click();
await dialog.getByText("5 versions could not be deleted").waitFor();
const left = (await request("GET", { versions: "" })).body;
equal(left.match(/(?<=<Key>)\w+/g), ["draft", "draft", "new", "report", "report"]);
check(/<DeleteMarker><Key>draft</.test(left), "the locked version of a deleted object does not become current");
await button("Cancel").click();
step("empty the bucket, except for locked versions");

const callAdmin = async (method, call, body) => {
  const response = await fetch(`${ADMIN}v2/${call}`, { method, headers: { authorization: `Bearer ${ADMIN_TOKEN}` }, body: JSON.stringify(body) });
  check(response.ok, `${call} has status ${response.status}`);
  return response.json();
};
const waitUntil = async (what, isDone) => {
  for (let attempt = 0; !(await isDone()); attempt += 1) {
    check(attempt < 600, what);
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
};
const undone = `undone-${process.pid}`;
const { id: undoneId } = await callAdmin("POST", "CreateBucket", { globalAlias: undone });
const LETTERS = [["a.txt", "text/plain", "short"], ["b.txt", "text/plain", "long ".repeat(9000)], ["<i>c.txt", "text/plain", "odd"]];
await page.evaluate((id) => (location.hash = `#/files/${id}`), undoneId);
await listed();
await upload(LETTERS);
for (const [letter] of LETTERS) await button(letter).waitFor();
await page.getByLabel("Select all").check();
await selected("Delete");
await dialog.getByText("by default for four days").waitFor();
await dialog.getByRole("button", { name: "Delete" }).click();
await page.getByText("This folder is empty").waitFor();
await waitUntil("the history has the deletions", async () => (await callAdmin("POST", "ListHistory", { kind: "deletion", bucket: undone })).entries.length === 3);
await open("History");
await page.getByRole("rowheader", { name: `admin deleted 3 objects in ${undone}` }).getByRole("button", { name: "Undo" }).click();
await dialog.getByRole("heading", { name: `Undo deletions in ${undone}` }).waitFor();
await button("Cancel").click();
equal(await page.getByRole("rowheader", { name: `deleted ${undone}/` }).count(), 0);
await page.evaluate((id) => (location.hash = `#/bucket/${id}`), undoneId);
await button("Undo: Undo deletions").click();
await button("Show the plan").click();
await page.getByText(/^3 objects .* were deleted between/).waitFor();
await button("Restore objects").click();
await page.getByText("Restored 3 objects.").waitFor();
await page.getByRole("link", { name: "Files", exact: true }).click();
await listed();
for (const [letter, , content] of LETTERS) {
  await button(letter).click();
  const file = await download(() => button("Download").click());
  check(readFileSync(await file.path(), "utf8") === content, `${letter} is back with its contents`);
  await close();
}
step("a deletion is one line in the history, and is undone on the bucket's page");

const deleteAll = async () => {
  await page.getByLabel("Select all").check();
  await selected("Delete");
  await dialog.getByRole("button", { name: "Delete" }).click();
  await page.getByText("This folder is empty").waitFor();
};
await deleteAll();
await page.evaluate((id) => (location.hash = `#/files/${id}/drafts%2F`), undoneId);
await page.getByRole("heading", { name: "drafts" }).waitFor();
await upload([["<b>d.txt", "text/plain", "draft"]]);
await button("<b>d.txt").waitFor();
await deleteAll();
await button("Undo deletions").click();
equal(await dialog.getByLabel("Limit to prefix").inputValue(), "drafts/");
await button("Show the plan").click();
await page.getByText("To be restored: 1 object").waitFor();
await dialog.getByRole("listitem").getByText("drafts/<b>d.txt").waitFor();
await button("Restore objects").click();
await button("<b>d.txt").waitFor();
step("the undo beside the files lists and brings back only the open folder");

await deleteAll();
await page.locator(".toast").getByRole("button", { name: "Undo" }).last().click();
await button("Restore objects").click();
await button("<b>d.txt").waitFor();
step("the notice of a deletion offers its undo, without a choice of time");

await open("Nodes");
await page.getByText("Change the layout by hand").click();
await page.locator(".layout").getByRole("button", { name: "Change " }).first().click();
await page.getByLabel("Capacity").fill("10GB");
await button("Stage").click();
await page.getByText("Usable capacity").waitFor();
await button("Discard").click();
await page.getByText("Usable capacity").waitFor({ state: "detached" });
await button("Add a node").click();
await page.getByLabel("Address of this node").fill("127.0.0.1");
await button("Create a token").click();
await page.getByText("mewsd join mews1-").waitFor();
await button("Revoke the token").click();
await page.getByText("Token revoked.").waitFor();
await open("History");
const reverted = page.getByRole("rowheader", { name: "admin discarded the planned changes of nodes" });
await reverted.getByText("Raw entry").click();
await reverted.getByText('"operation": "RevertClusterLayout"').waitFor();
const signedIn = page.getByRole("rowheader", { name: "admin signed in" });
equal(await signedIn.count(), 0);
await page.getByLabel("Show sign-ins").check();
await signedIn.first().waitFor();
await page.getByLabel("Kind").selectOption("deletion");
await button("Search").click();
await reverted.waitFor({ state: "detached" });
await page.getByLabel("List each deleted object").check();
await page.getByRole("rowheader", { name: `deleted ${name}/` }).first().waitFor();
await open("Activity");
await page.getByRole("cell", { name: /^not started yet$|checked, 0 bad$/ }).first().waitFor();
await page.getByText("Idle jobs").click();
await page.getByText("Aborts idle uploads").first().waitFor();
await open("Alerts");
await button("Add a target").click();
await dialog.getByLabel("URL", { exact: true }).fill(`${ADMIN}health`);
await dialog.getByLabel("Format").selectOption("heartbeat");
await button("Add").click();
await button("Send a test").click();
await page.getByText("● Delivered").waitFor();
await button("Remove http", false).click();
await button("Remove").click();
await page.getByText("No alert targets yet").waitFor();
await open("Metrics");
await page.getByRole("heading", { name: "Totals" }).waitFor();
step("layout, activity, metrics");

await button("Sign out").click();
await page.getByLabel("Admin token").waitFor();
check((await page.evaluate(() => sessionStorage.length)) === 0, "no token is left");
step("sign out");

const signInWithKey = async (secret) => {
  await page.getByLabel("Access key ID").fill(keyId);
  await page.getByLabel("Secret key").fill(secret);
  await page.keyboard.press("Enter");
};
page.on("request", (request) => JSON.stringify([request.url(), request.headers()]).includes(secret) && problems.push("the secret was sent"));
expectsRefusals = true;
await page.getByRole("tab", { name: "Access key" }).click();
await signInWithKey("wrong");
await page.getByText("The access key ID or the secret key is wrong").waitFor();
// Signatures follow the node's clock.
await page.clock.setSystemTime(Date.now() - 3 * 3600 * 1000);
await signInWithKey(secret);
await page.getByText("read below dir-07/").waitFor();
equal(await page.getByRole("navigation").getByRole("link").allTextContents(), ["Buckets"]);
check(!(await page.evaluate(() => JSON.stringify([sessionStorage, localStorage]))).includes(secret), "the secret is not stored");
await page.getByRole("link", { name: MANY, exact: true }).click();
await listed();
equal(await page.locator(".files tbody th").allTextContents(), ["dir-07/"]);
await page.getByRole("link", { name: "dir-07/" }).click();
await button("key-00").waitFor();
equal(await button("Upload files").count(), 0);
for (const [method, key] of [["PUT", "dir-07/new"], ["GET", "dir-08/key-00"]]) {
  check(await request(method, { key }).then(() => false, ({ message }) => message.includes("Access Denied")), `${method} ${key} is denied`);
}
await open("Buckets");
await page.getByRole("link", { name, exact: true }).click();
const ODD = "é +*'(%2F).png";
// The bucket has a default retention now, which needs checksums.
await button("New folder").click();
await dialog.getByLabel("Name").fill("own");
await page.keyboard.press("Enter");
await page.getByRole("link", { name: "own/" }).waitFor();
await upload([[ODD, "image/png", PIXEL]]);
await button(ODD).click();
await page.waitForFunction(() => document.querySelector("img.preview")?.naturalWidth === 1);
const saved = await download(() => button("Download").click());
check(PIXEL.equals(readFileSync(await saved.path())), "a download is signed");
await button("Share").click();
await button("Create the link").click();
const signedLink = await dialog.locator("pre").textContent();
check(PIXEL.equals(Buffer.from(await (await fetch(signedLink)).arrayBuffer())), "the S3 API accepts the link");
await button("Done").click();
await close();
await button("report").click();
await button("Rename").click();
await dialog.getByLabel("Name").fill("final  é");
await page.keyboard.press("Enter");
await button("final é").waitFor();
await checkProperties("final  é");
await fetch(`${ADMIN}v2/DeleteKey?id=${keyId}`, { method: "POST", headers: { authorization: `Bearer ${ADMIN_TOKEN}` } });
await button(ODD).click();
await page.getByText("the access key has expired or was deleted").waitFor();
equal([await page.evaluate(() => sessionStorage.length), (await fetch(signedLink)).status], [0, 403]);
step("a session with an access key has its permissions, and ends with it");

await browser.close();
check(problems.length === 0, problems.join("\n"));
