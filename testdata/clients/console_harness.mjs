// Runs scenarios of the web console in Chromium, each in a new profile and outside UTC.
import { deepEqual, ok } from "node:assert/strict";
import { hash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

export const TIMEOUT_MS = 120000;

export const PHONE = { viewport: { width: 390, height: 844 } };

/** The browser finds the node under this name, too. Unlike 127.0.0.1, it is no secure context. */
export const OTHER_HOST = "nas.test";

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    `--host-resolver-rules=MAP ${OTHER_HOST} 127.0.0.1`,
  ],
});

/** The node under test. A script that starts its own nodes sets both fields. */
export const node = { url: process.env.ADMIN, token: process.env.ADMIN_TOKEN };

/** The tab of the running scenario. */
export let page;

export async function waitUntil(what, isDone) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await isDone())) {
    ok(Date.now() < deadline, `timeout: ${what}`);
    await sleep(200);
  }
}

export const request = (method, path, body, headers) =>
  fetch(node.url + path, { method, body, headers: { authorization: `Bearer ${node.token}`, ...headers } });

export async function send(method, path, body, headers) {
  const response = await request(method, path, body, headers);
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
  return response;
}

export const get = async (call) => (await send("GET", `v2/${call}`)).json();

export const post = async (call, body) => (await send("POST", `v2/${call}`, JSON.stringify(body))).json();

/** A new bucket, with functions for its objects and settings. */
export async function createBucket(name, settings) {
  const { id } = await post("CreateBucket", { globalAlias: name });
  const locate = (key) => `s3/${id}?key=${encodeURIComponent(key)}`;
  const bucket = {
    id,
    put: (key, body = key, headers = {}) => send("PUT", locate(key), body, headers),
    delete: (key) => send("DELETE", locate(key)),
    read: async (key) => (await send("GET", locate(key))).text(),
    list: async (query = "list-type=2") => {
      const listing = await (await send("GET", `s3/${id}?${query}`)).text();
      return Array.from(listing.matchAll(/<Key>(.*?)<\/Key>/g), ([, key]) => key);
    },
    sendDocument: (method, query, body) =>
      send(method, `s3/${id}?${query}`, body, { "content-md5": hash("md5", body, "base64") }),
    describe: () => get(`GetBucketInfo?id=${id}`),
    update: (change) => post(`UpdateBucket?id=${id}`, change),
    grant: ({ accessKeyId }, permissions, prefix) => post("AllowBucketKey", { bucketId: id, accessKeyId, permissions, prefix }),
  };
  if (settings) await bucket.update(settings);
  return bucket;
}

export const button = (name) => page.getByRole("button", { name, exact: true });

export const findDialog = () => page.getByRole("dialog").last();

export const expectText = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();

/** Submits the open dialog, and waits until it has closed. */
export async function submitDialog(label) {
  const submit = await findDialog().getByRole("button", { name: label, exact: true }).elementHandle();
  await submit.click();
  await submit.waitForElementState("hidden");
}

/** Submits the open dialog, which must stay open with this error. */
export async function expectRefusal(label, error) {
  await findDialog().getByRole("button", { name: label, exact: true }).click();
  await findDialog().getByRole("alert").filter({ hasText: error }).waitFor();
}

export async function signIn(path, token = node.token) {
  // A mere change of the fragment would redraw an open sign-in form a moment later.
  await page.goto("about:blank");
  await page.goto(`${node.url}console/#/${path}`);
  await page.getByRole("tab", { name: "Administrator" }).click();
  await page.getByLabel("Admin token").fill(token);
  await page.keyboard.press("Enter");
  await page.locator("#main:not([aria-busy]) h1").waitFor();
}

export async function submitKey(path, { accessKeyId, secretAccessKey }) {
  await page.goto(`${node.url}console/#/${path}`);
  await page.getByLabel("Access key ID").fill(accessKeyId);
  await page.getByLabel("Secret key").fill(secretAccessKey);
  await page.keyboard.press("Enter");
}

/** Goes to another page of the console, and waits until it has replaced the present one. */
export async function visit(path) {
  const heading = await page.locator("#main h1").elementHandle();
  await page.evaluate((hash) => (location.hash = hash), `#/${path}`);
  await heading.waitForElementState("hidden");
}

/** Holds the matching requests back. `arrived` resolves at the first one, and `release` lets them pass. */
export async function holdRequests(isHeld) {
  const [arrival, gate] = [Promise.withResolvers(), Promise.withResolvers()];
  await page.route("**/*", async (route) => {
    if (isHeld(route.request())) {
      arrival.resolve();
      await gate.promise;
    }
    await route.fallback();
  });
  return { arrived: arrival.promise, release: gate.resolve };
}

let hasFailed = false;

/** A failure is reported, and the next scenario still runs. `options` are those of the profile. */
export async function runScenario(name, scenario, options) {
  const context = await browser.newContext({ timezoneId: "Europe/Berlin", viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  page = await context.newPage();
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  try {
    await scenario();
    deepEqual(errors, []);
    console.log(`ok ${name}`);
  } catch (error) {
    hasFailed = true;
    console.error(`FAILED ${name}\n`, error, errors, await page.locator("body").innerText({ timeout: 5000 }).catch(String));
  }
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await context.close();
}

/** Ends the process, which nodes that the script has started would keep alive. */
export async function finish() {
  await browser.close();
  process.exit(hasFailed ? 1 : 0);
}
