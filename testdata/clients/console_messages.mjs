// The web console, in Chromium: the notes of the overview, the headings of a list, and the errors
// of a reverse proxy.
import { match, ok } from "node:assert/strict";
import { chromium } from "playwright-core";

const { ADMIN, ADMIN_TOKEN, CHROMIUM } = process.env;

async function send(method, path, body) {
  const headers = { authorization: `Bearer ${ADMIN_TOKEN}` };
  const response = await fetch(ADMIN + path, { method, body, headers });
  ok(response.ok, `${method} ${path} has status ${response.status}`);
  return response;
}

async function callAdmin(call, body) {
  const response = await send("POST", `v2/${call}`, JSON.stringify(body));
  return response.json();
}

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
  ],
});
const page = await browser.newPage();
page.setDefaultTimeout(120000);
await page.goto(ADMIN);
await page.getByRole("tab", { name: "Administrator" }).click();
await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
await page.keyboard.press("Enter");

const noBackup = page.getByText("No backup yet. Create one with mews backup DIR.");
await noBackup.waitFor();
await page.route(/GetClusterStatus/, async (route) => {
  const status = await (await route.fetch()).json();
  const lastSuccess = new Date().toISOString();
  const backups = [{ name: "usb", lastSuccess, failure: null, objects: 1, bytes: 1 }];
  await route.fulfill({ json: { ...status, backups } });
});
await page.reload();
await page.getByRole("heading", { name: "Backups" }).waitFor();
ok(await noBackup.isHidden(), "a successful backup ends the note");
await page.unrouteAll({ behavior: "wait" });
console.log("ok the overview says that there is no backup");

await callAdmin("SetWorkerVariable?node=*", { variable: "metadata-snapshot-hold", value: "0s" });
await page.getByText("The undo is off. Turn it on with mews settings undo 4d.").waitFor();
console.log("ok the overview says that the undo is off");

const { id: bucketId } = await callAdmin("CreateBucket", { globalAlias: "photos" });
await send("PUT", `s3/${bucketId}?key=2026%2Fcat.jpg`, "cat");
await page.goto(`${ADMIN}console/#/files/${bucketId}`);
const folder = page.locator(".files tbody tr", { hasText: "2026" });
await folder.waitFor();
const row = await folder.boundingBox();
const headings = await page.locator(".files thead tr").boundingBox();
ok(headings.height < 1.5 * row.height, `the headings are ${headings.height} pixels high`);
console.log("ok the headings of a list of folders take one line");

/** Resolves with the error messages of an upload and of a call of the Admin API. */
const collectErrors = () => page.evaluate(async (bucketId) => {
  const { get, s3 } = await import("./api.js");
  const requests = [s3("PUT", bucketId, { key: "video" }, { body: "frames" }), get("ListKeys")];
  const results = await Promise.allSettled(requests);
  return results.map(({ reason }) => reason.message);
}, bucketId);

for (const [status, expected] of [
  [413, /^A reverse proxy has refused.*client_max_body_size/],
  [502, /^A reverse proxy got no valid response/],
  [504, /^A reverse proxy has stopped waiting/],
  [429, /^The request failed with HTTP status 429/],
]) {
  const errorPage = { status, contentType: "text/html", body: "<html>" };
  await page.route(/key=video|ListKeys/, (route) => route.fulfill(errorPage));
  for (const message of await collectErrors()) match(message, expected);
  await page.unrouteAll();
}
console.log("ok the errors of a proxy are not attributed to the node");

await browser.close();
