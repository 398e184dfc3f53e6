// The bad days in the console, in Chromium: real nodes are killed, and only the page says how they are replaced.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";
import { destroyMachine, machines, mews, startMachine } from "./console_machines.mjs";

const TIMEOUT = 120000;

const step = (name) => console.log(`ok ${name}`);

async function waitUntil(what, isDone) {
  const deadline = Date.now() + TIMEOUT;
  while (!(await isDone())) {
    assert(Date.now() < deadline, `timeout: ${what}`);
    await sleep(200);
  }
}

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  // No sandbox, because tests may run as root.
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const errors = [];
let page;

process.once("uncaughtException", async (error) => {
  console.error(error, errors);
  console.error(await page?.locator("body").innerText({ timeout: 5000 }).catch(String));
  for (const [folder, { output }] of machines) console.error(`${folder}:\n${output}`);
  process.exit(1);
});

/** Opens a URL in a tab without a session. */
async function openTab(url) {
  await page?.close();
  page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT);
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  await page.goto(url);
}

const button = (name) => page.getByRole("button", { name, exact: true });
const open = (name) => page.getByRole("navigation").getByRole("link", { name }).click();
const choice = (kind) => page.locator(`.causes [data-kind=${kind}]`).first();

const callApi = (method, ...args) => page.evaluate(async ([method, args]) => (await import("./api.js"))[method](...args), [method, args]);

async function waitForThreeCopies() {
  await waitUntil("three copies and no problem", async () => {
    const { completeCopies, problems, nodes } = await callApi("get", "GetClusterStatus");
    return completeCopies === 3 && problems.length === 0 && nodes.length === 3;
  });
  await page.locator(".notice.good:not(:has(.causes))").waitFor();
  await page.locator(".tiles > div", { hasText: /^Copies3$/ }).waitFor();
}

/** Goes on to the plan. A node that only listens on a loopback address asks for its address. */
async function waitForPlan() {
  const address = page.getByLabel("Address of this node");
  await address.or(button("Confirm")).waitFor();
  if (await address.isVisible()) {
    assert.equal(await address.inputValue(), "127.0.0.1");
    await button("Continue").click();
  }
  await button("Confirm").waitFor();
}

/** Resolves with the arguments of `mewsd` in the join line. */
async function readJoinLine() {
  const line = await page.getByRole("dialog").locator(".copyable pre").textContent();
  assert.match(line, /^mewsd join mews1-\S+$/);
  await button("Copy").waitFor();
  await button("Done").click();
  return line.split(" ").slice(1);
}

await startMachine("home", "quickstart");
const { token } = mews("node", "invite", "--nodes", "2", "--address", machines.get("home").rpc);
for (const name of ["office", "parents"]) await startMachine(name, "join", token, "--name", name);
const consoleUrl = mews("console").url;
await openTab(consoleUrl);
await page.getByRole("heading", { name: "Overview" }).waitFor();
await waitForThreeCopies();
step("three nodes");

await destroyMachine("office");
await choice("replace").waitFor();
assert.match(await page.locator(".causes > li").first().textContent(), /office/);
// The plan of another state of the cluster.
await page.route(/ApplyRemedy/, (route) => {
  const body = route.request().postDataJSON();
  return route.continue(body.state ? { postData: JSON.stringify({ ...body, state: "0".repeat(body.state.length) }) } : {});
});
await choice("replace").click();
await waitForPlan();
await button("Confirm").click();
await page.getByText("Nothing was done because the cluster has changed").waitFor();
await page.unroute(/ApplyRemedy/);
await button("Close").click();
step("an outdated plan is refused");

await choice("replace").click();
await waitForPlan();
assert.equal(await page.locator(":focus").textContent(), "Cancel");
assert.equal(await page.getByLabel("I accept the loss").count(), 0);
await button("Confirm").click();
await page.getByRole("heading", { name: "Run this on the machine that replaces office" }).waitFor();
await startMachine("new-office", ...(await readJoinLine()));
await waitForThreeCopies();
await page.getByRole("heading", { name: "office", exact: true }).waitFor();
await open("History");
await page.getByRole("rowheader", { name: "admin declared office destroyed" }).waitFor();
step("a destroyed node is replaced, and its successor has its name");

const scope = ["GetClusterStatus", "GetClusterHealth", "GetClusterStatistics"];
const { secretToken } = await callApi("post", "CreateAdminToken", { name: "viewer", scope });
const viewerUrl = new URL(`#token=${secretToken}`, consoleUrl).href;
await destroyMachine("new-office");
await openTab(viewerUrl);
await page.getByText("Some options require a token with a wider scope").first().waitFor();
assert.equal(await page.locator(".causes button:not([data-kind=leave])").count(), 0);
await open("Nodes");
await page.getByRole("rowheader", { name: "parents" }).waitFor();
assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
step("a token without the scope has no buttons");

await destroyMachine("parents");
await waitUntil("a refused sign-in", async () => {
  await openTab(viewerUrl);
  const refusal = page.getByText("too few nodes to know whether the token is still valid");
  await refusal.or(page.getByRole("heading", { name: "Overview" })).first().waitFor();
  return refusal.isVisible();
});
step("a stored token does not sign in without a quorum");

const { url } = mews("console");
await openTab(url);
await page.getByRole("heading", { name: "Overview" }).waitFor();
const usedLink = { authorization: `Bearer ${url.split("#token=")[1]}` };
assert(!(await fetch(new URL("../v2/GetClusterStatus", url), { headers: usedLink })).ok, "a link works once");
step("a link signs in without a quorum");

await page.locator(".tiles > div", { hasText: /^Copies1 of 3may lack the latest writes$/ }).waitFor();
step("the last copy is shown without a quorum");

await openTab(viewerUrl);
await page.getByRole("alert").getByText("mews console").waitFor();
await openTab(mews("console").url);
step("the refusal of a stored token names the way to sign in");

// Each new machine joins at once, so the first one is running during the second answer.
for (const [name, left] of [["cabin", 2], ["cellar", 1]]) {
  await waitUntil("a question for each destroyed node", async () => (await page.locator(".causes [data-kind=replace]").count()) === left);
  assert.match(await page.locator(".causes > li").first().textContent(), /What has happened to/);
  assert.doesNotMatch(await page.locator(".causes").textContent(), /has only 2 of/);
  await choice("replace").click();
  await waitForPlan();
  await page.getByText("The entries of the history that").waitFor();
  // The remaining node may lack the last writes.
  for (const loss of await page.getByLabel("I accept the loss").all()) await loss.check();
  await button("Confirm").click();
  await startMachine(name, ...(await readJoinLine()), "--name", name);
}
await choice("acceptLoss").click();
await button("Confirm").click();
await button("Done").click();
await waitForThreeCopies();
step("two of three nodes are replaced");

await open("Nodes");
await button("Set the number of copies").click();
await page.getByLabel("Copies of each object").fill("2");
await button("Continue").click();
await button("Confirm").click();
await button("Done").click();
await page.getByText("Each object has 2 copies.").waitFor();
await waitUntil("the copies have moved", async () => (await callApi("get", "GetClusterStatus")).waitingFor.length === 0);
await button("Remove cabin").click();
await button("Confirm").click();
await button("Done").click();
await page.getByRole("row", { name: "cabin" }).getByText("can be switched off").waitFor();
step("the copies are set, and a running node leaves");

const shortLived = await callApi("post", "CreateAdminToken", { name: "short-lived", scope });
await openTab(new URL(`#token=${shortLived.secretToken}`, consoleUrl).href);
await page.getByRole("heading", { name: "Overview" }).waitFor();
mews("token", "delete", shortLived.id, "--yes");
await page.getByText("The session has ended").waitFor();
step("the end of a token signs out");

await browser.close();
assert.deepEqual(errors, []);
// The nodes would keep this process alive.
process.exit(0);
