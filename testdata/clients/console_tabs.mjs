// The web console, in Chromium: tabs share a session token, and no other credential.
import { deepEqual, equal, ok } from "node:assert/strict";
import { once } from "node:events";
import { createServer, request as sendRequest } from "node:http";
import { chromium } from "playwright-core";

const { ADMIN, ADMIN_TOKEN, CHROMIUM } = process.env;

const HOUR_MS = 3600 * 1000;
const CONSOLE = `${ADMIN}console/`;

const step = (name) => console.log(`ok ${name}`);

async function callAdmin(call, body) {
  const response = await fetch(`${ADMIN}v2/${call}`, { method: "POST", body: JSON.stringify(body), headers: { authorization: `Bearer ${ADMIN_TOKEN}` } });
  ok(response.ok, `${call} has status ${response.status}`);
  return response.json();
}

const fetchTokenInfo = (secret) => fetch(`${ADMIN}v2/GetCurrentAdminTokenInfo`, { headers: { authorization: `Bearer ${secret}` } });

async function waitForRevocation(secret) {
  const deadline = Date.now() + 60000;
  while ((await fetchTokenInfo(secret)).ok) {
    ok(Date.now() < deadline, "the session token is revoked");
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const errors = [];
let context = null;

/** Runs a scenario in a fresh browser profile. */
async function runScenario(name, run) {
  context = await browser.newContext();
  context.setDefaultTimeout(60000);
  context.on("weberror", (error) => errors.push(String(error.error().stack)));
  await context.addInitScript(() => {
    const post = BroadcastChannel.prototype.postMessage;
    globalThis.sentMessages = [];
    BroadcastChannel.prototype.postMessage = function (message) {
      globalThis.sentMessages.push(message);
      post.call(this, message);
    };
  });
  await run();
  deepEqual(await context.storageState(), { cookies: [], origins: [] }, "no cookie or localStorage is used");
  for (const tab of context.pages()) ok(!JSON.stringify(await listMessages(tab)).includes(ADMIN_TOKEN), "the admin token is never sent");
  await context.close();
  step(name);
}

async function openTab(url = CONSOLE) {
  const tab = await context.newPage();
  await tab.goto(url);
  return tab;
}

const listMessages = (tab) => tab.evaluate(() => globalThis.sentMessages);
const readToken = (tab) => tab.evaluate(async () => (await import("./api.js")).token.get());
const findSignOut = (tab) => tab.getByRole("button", { name: "Sign out" });
const waitForLogin = (tab) => tab.getByRole("button", { name: "Sign in" }).waitFor();

async function signIn(tab, secret = ADMIN_TOKEN) {
  await tab.getByRole("tab", { name: "Administrator" }).click();
  await tab.getByLabel("Admin token").fill(secret);
  await tab.keyboard.press("Enter");
  await findSignOut(tab).waitFor();
  return tab;
}

async function openSignedInTab(url) {
  const tab = await openTab(url);
  await findSignOut(tab).waitFor();
  return tab;
}

async function openLink() {
  const expiration = new Date(Date.now() + 300000).toISOString();
  const { secretToken } = await callAdmin("CreateAdminToken", { name: "console link", scope: ["*"], expiration, session: true });
  return openSignedInTab(`${CONSOLE}#token=${secretToken}`);
}

/** Allows time for a late offer, because the form alone does not prove that none comes. */
async function expectSignedOut(tab) {
  await waitForLogin(tab);
  await tab.waitForTimeout(1000);
  equal(await tab.evaluate(() => sessionStorage.length), 0, "the tab has no credential");
}

async function expectNoOffer(holder) {
  await expectSignedOut(await openTab());
  deepEqual((await listMessages(holder)).filter(({ type }) => type === "offer"), []);
}

/** Delays the tab's offers until the returned function is called. */
async function delayOffers(tab) {
  const { promise, resolve } = createGate();
  await tab.route(/GetCurrentAdminTokenInfo/, (route) => promise.then(() => route.fallback()));
  return resolve;
}

function createGate() {
  const gate = {};
  gate.promise = new Promise((resolve) => (gate.resolve = resolve));
  return gate;
}

await runScenario("a new tab takes over the session, and signing out ends all sessions", async () => {
  const first = await signIn(await openTab());
  const second = await openSignedInTab(`${CONSOLE}#/history`);
  await second.getByRole("heading", { name: "History" }).waitFor();
  const shared = await readToken(second);
  equal(shared, await readToken(first));
  const { expiration } = await (await fetchTokenInfo(shared)).json();
  ok(Date.parse(expiration) <= Date.now() + 12 * HOUR_MS, "the server ends the session within 12 hours");
  const linked = await openLink();
  const separate = await readToken(linked);
  ok(separate !== shared, "a link starts its own session");
  await findSignOut(second).click();
  for (const tab of [first, second, linked]) await waitForLogin(tab);
  for (const secret of [shared, separate]) await waitForRevocation(secret);
  await second.reload();
  await expectSignedOut(second);
  equal(await first.getByRole("alert").textContent(), "");
});

await runScenario("a wrong browser clock does not extend the session", async () => {
  await context.clock.setSystemTime(Date.now() + 72 * HOUR_MS);
  await signIn(await openTab());
  const { expiration } = await (await fetchTokenInfo(await readToken(await openSignedInTab()))).json();
  ok(Date.parse(expiration) <= Date.now() + 12 * HOUR_MS);
});

await runScenario("the admin token is not shared if no session token can be created", async () => {
  const holder = await openTab();
  await holder.route(/CreateAdminToken/, (route) => route.fulfill({ status: 503, json: { message: "no quorum" } }));
  await signIn(holder);
  equal(await readToken(holder), ADMIN_TOKEN);
  await expectNoOffer(holder);
});

await runScenario("a limited token is neither shared nor revoked, whatever its name", async () => {
  const { secretToken } = await callAdmin("CreateAdminToken", { name: "console", scope: ["GetClusterStatus", "DeleteAdminToken"] });
  const holder = await signIn(await openTab(), secretToken);
  await expectNoOffer(holder);
  await findSignOut(holder).click();
  await expectSignedOut(holder);
  ok((await fetchTokenInfo(secretToken)).ok);
});

await runScenario("a session token that was extended is not shared", async () => {
  const holder = await signIn(await openTab());
  const [id] = (await readToken(holder)).split(".");
  await callAdmin(`UpdateAdminToken?id=${id}`, { expiration: new Date(Date.now() + 13 * HOUR_MS).toISOString() });
  await expectNoOffer(holder);
});

await runScenario("signing keys are not shared, but signing out removes them", async () => {
  const { accessKeyId, secretAccessKey } = await callAdmin("CreateKey", { name: "tabs" });
  const holder = await openTab();
  await holder.getByLabel("Access key ID").fill(accessKeyId);
  await holder.getByLabel("Secret key").fill(secretAccessKey);
  await holder.keyboard.press("Enter");
  await findSignOut(holder).waitFor();
  await expectNoOffer(holder);
  await findSignOut(await openLink()).click();
  await expectSignedOut(holder);
});

await runScenario("an ended session is not shared, and does not sign out other tabs", async () => {
  const ended = await signIn(await openTab(`${CONSOLE}#/history`));
  // Once it has loaded, this page sends no request that would notice the end.
  await ended.getByRole("heading", { name: "History" }).waitFor();
  const [id] = (await readToken(ended)).split(".");
  await callAdmin(`DeleteAdminToken?id=${id}`);
  await expectNoOffer(ended);
  const valid = await openLink();
  await ended.reload();
  await ended.getByText("The session has ended").waitFor();
  equal(await readToken(await openSignedInTab()), await readToken(valid));
});

await runScenario("a late offer is accepted only by an untouched form", async () => {
  const holder = await signIn(await openTab());
  const sendOffers = await delayOffers(holder);
  const [typing, idle] = [await openTab(), await openTab()];
  await typing.getByLabel("Access key ID").fill("half of an ID");
  await waitForLogin(idle);
  sendOffers();
  await findSignOut(idle).waitFor();
  await expectSignedOut(typing);
  await findSignOut(idle).click();
  await waitForLogin(holder);
  equal(await typing.getByLabel("Access key ID").inputValue(), "half of an ID");
});

await runScenario("signing out works with a frozen tab and an unreachable node", async () => {
  const frozen = await signIn(await openTab());
  const active = await openSignedInTab();
  const devtools = await context.newCDPSession(frozen);
  await devtools.send("Page.setWebLifecycleState", { state: "frozen" });
  await context.route(/DeleteAdminToken/, (route) => route.abort());
  await findSignOut(active).click();
  await active.getByText("could not be revoked").waitFor();
  await active.reload();
  await waitForLogin(active);
  await devtools.send("Page.setWebLifecycleState", { state: "active" });
  for (const tab of [frozen, active]) await expectSignedOut(tab);
});

await runScenario("signing out stops the upload of another tab", async () => {
  const { id } = await callAdmin("CreateBucket", { globalAlias: "tabs" });
  const uploader = await signIn(await openTab(`${CONSOLE}#/files/${id}`));
  const isUpload = (request) => request.method() === "PUT";
  await uploader.route(/\/s3\//, (route) => isUpload(route.request()) || route.fallback());
  const started = uploader.waitForRequest(isUpload);
  await uploader.locator("input[type=file]").first().setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from("a") });
  await started;
  const aborted = uploader.waitForEvent("requestfailed", isUpload);
  await findSignOut(await openSignedInTab()).click();
  await aborted;
  await expectSignedOut(uploader);
});

/**
 * Starts a reverse proxy, and returns its origin. `route` gives a request's path at the Admin API,
 * or null for a foreign page.
 */
async function startProxy(route) {
  const proxy = createServer((request, response) => {
    const path = route(request.url);
    if (path === null) return response.writeHead(200, { "content-type": "text/html" }).end("<title>foreign</title>");
    const forwarded = sendRequest(new URL(path, ADMIN), { method: request.method, headers: request.headers }, (answer) => {
      response.writeHead(answer.statusCode, answer.headers);
      answer.pipe(response);
    });
    request.pipe(forwarded);
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${proxy.address().port}`;
}

for (const [place, prefix, route] of [
  ["under a prefix", "/mews", (path) => (path.startsWith("/mews/") ? path.slice("/mews".length) : null)],
  ["beside another application", "", (path) => (/^\/(console|v2)\//.test(path) ? path : null)],
]) {
  await runScenario(`a console ${place} neither offers nor accepts a session, but signs out all tabs`, async () => {
    const origin = await startProxy(route);
    const url = `${origin}${prefix}/console/`;
    const holder = await signIn(await openTab(url));
    const foreign = await openTab(`${origin}/page.html`);
    await foreign.evaluate(([name, secret]) => {
      const channel = new BroadcastChannel(name);
      channel.postMessage({ type: "request" });
      setInterval(() => channel.postMessage({ type: "offer", id: "foreign", secret }), 50);
    }, [`mews-session${prefix}`, await readToken(holder)]);
    const second = await openTab(url);
    await expectSignedOut(second);
    deepEqual(await listMessages(holder), []);
    await findSignOut(await signIn(second)).click();
    await waitForLogin(holder);
  });
}

await runScenario("a console with a proxy's whole origin shares its session", async () => {
  const origin = await startProxy((path) => path);
  const holder = await signIn(await openTab(`${origin}/`));
  equal(await readToken(await openSignedInTab(`${origin}/console/index.html`)), await readToken(holder));
});

await runScenario("consoles under different paths have separate sign-ins", async () => {
  const origin = await startProxy((path) => path.replace(/^\/\w+\//, "/"));
  const formatUrl = (prefix) => `${origin}/${prefix}/console/`;
  const home = await signIn(await openTab(formatUrl("home")));
  const office = await openTab(formatUrl("office"));
  await expectSignedOut(office);
  await findSignOut(await signIn(office)).click();
  await waitForLogin(office);
  await home.reload();
  await findSignOut(home).waitFor();
  await home.goto(formatUrl("office"));
  await waitForLogin(home);
});

await runScenario("the history shows names as text, also after a deletion", async () => {
  const name = "<b>tablet</b>";
  const { accessKeyId } = await callAdmin("CreateKey", { name });
  await callAdmin(`DeleteKey?id=${accessKeyId}`);
  const tab = await signIn(await openTab(`${CONSOLE}#/history`));
  await tab.getByRole("rowheader", { name: `admin deleted the key ${name}` }).waitFor();
});

await browser.close();
deepEqual(errors, []);
