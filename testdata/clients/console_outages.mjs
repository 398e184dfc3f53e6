// The web console, in Chromium: real nodes hang, stop and are removed, and no page hides that.
import { doesNotMatch, equal, match, ok } from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { button, expectRefusal, expectText, finish, get, node, page, PHONE, post, runScenario, signIn, submitDialog, visit, waitUntil } from "./console_harness.mjs";
import { destroyMachine, findFreeAddresses, machines, mews, startMachine } from "./console_machines.mjs";

const WORK = process.argv[4];

const readToken = (folder) => readFileSync(`${WORK}/${folder}/admin.token`, "utf8").trim();

const readVisibleText = () => page.locator("body").innerText();

const waitForThreeCopies = () => waitUntil("three copies and no problem", async () => {
  const { completeCopies, problems } = await get("GetClusterStatus");
  return completeCopies === 3 && problems.length === 0;
});

async function joinMachines(...names) {
  const { token } = mews("node", "invite", "--nodes", String(names.length), "--address", machines.get("home").rpc);
  for (const name of names) await startMachine(name, "join", token, "--name", name);
  await waitForThreeCopies();
}

/** The notice has the local time, and replaces the verdict and the states of the nodes. */
async function expectSilence() {
  await expectText(/This node has not answered since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d \+0[12]:00/);
  doesNotMatch(await readVisibleText(), /Everything is safe|3 of 3 up|● up/);
}

await startMachine("home", "quickstart");
Object.assign(node, { url: `http://${machines.get("home").admin}/`, token: readToken("home") });
await joinMachines("office", "parents");

await runScenario("over TLS, a file is uploaded and shared with a secure link", async () => {
  const [secureAdmin, secureS3] = await findFreeAddresses(2);
  mkdirSync(`${WORK}/secure`, { mode: 0o700 });
  const config = `[admin]\ntls_bind_addr = "${secureAdmin}"\n[s3_api]\ntls_bind_addr = "${secureS3}"\n[tls]\nself_signed = true\n`;
  writeFileSync(`${WORK}/secure/mews.toml`, config, { mode: 0o600 });
  await startMachine("secure", "quickstart", "--prefer-config");
  await page.goto(`https://${secureAdmin}/console/#token=${readToken("secure")}`);
  await visit("buckets");
  await page.getByRole("link", { name: "default", exact: true }).click();
  await page.locator("#pick-files").setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from("secret") });
  await button("a.txt").click();
  await button("Share").click();
  await submitDialog("Create the link");
  await page.goto(await page.locator(".copyable pre").textContent());
  equal(new URL(page.url()).origin, `https://${secureS3}`);
  equal(await readVisibleText(), "secret");
  await destroyMachine("secure");
}, { ignoreHTTPSErrors: true });

await runScenario("the overview says that its node hangs, until it answers", async () => {
  await signIn("overview");
  await expectText("3 of 3 up");
  const { child } = machines.get("home");
  child.kill("SIGSTOP");
  await expectSilence().finally(() => child.kill("SIGCONT"));
  await expectText("3 of 3 up");
  doesNotMatch(await readVisibleText(), /has not answered/);
}, PHONE);

await runScenario("a page that was opened during an outage continues afterwards", async () => {
  await signIn("buckets");
  await page.route("**/*", (route) => route.abort());
  await page.getByRole("navigation").getByRole("link", { name: "Nodes" }).click();
  await expectText("The node is not responding");
  await expectSilence();
  await page.unrouteAll();
  await button("Replace office").waitFor();
});

await runScenario("the overview shows an error instead of an old verdict", async () => {
  await signIn("overview");
  await expectText("3 of 3 up");
  await page.route(/GetClusterHealth/, (route) => route.fulfill({ status: 500, json: { message: "Out of order." } }));
  await expectText(/No current data since .* Out of order\./);
  doesNotMatch(await readVisibleText(), /3 of 3 up/);
  await page.unrouteAll();
  await expectText("3 of 3 up");
});

await runScenario("an open invitation is listed, and can be revoked", async () => {
  await signIn("nodes");
  await button("Add a node").click();
  await submitDialog("Create a token");
  await submitDialog("Done");
  await page.getByRole("button", { name: "Revoke the invitation" }).click();
  await expectText("Token revoked.");
  ok(Object.values((await get("ListInvitations")).success).flat().every(({ open }) => !open));
});

await waitForThreeCopies();
const { id: officeId } = (await get("GetClusterStatus")).nodes.find(({ hostname }) => hostname === "office");
await destroyMachine("office");

await runScenario("the page of nodes counts only the reachable copies", async () => {
  await signIn("nodes");
  await expectText("Each object should have 3 copies. For some objects, only 2 copies are reachable now.");
});

await runScenario("a new address must lead to the missing node, and the map points to the buttons", async () => {
  await signIn("overview");
  await button("Its address has changed").click();
  await page.getByLabel("New address").fill(machines.get("parents").rpc);
  await expectRefusal("Connect", "Another node of the cluster answers");
  await submitDialog("Cancel");
  await page.getByRole("button", { name: "office: office is down" }).click();
  await expectText("use the buttons at the top of the Overview");
});

await runScenario("the overview shows that a node is off on purpose, and stops asking", async () => {
  await signIn("overview");
  await button("It is off on purpose").click();
  await button("Confirm").click();
  await button("Done").click();
  await expectText("It is off on purpose and will not trigger an alert");
  doesNotMatch(await readVisibleText(), /What has happened to/);
  await page.getByText("Give another answer").click();
  await button("It is destroyed: continue without it").waitFor();
});

const removal = { node: officeId, isDestroyed: true };
await post("RemoveNode", { ...removal, state: (await post("RemoveNode", removal)).state });

await runScenario("the history says that the entries of a removed node are gone", async () => {
  await signIn("history");
  match(await readVisibleText(), /The entries of removed nodes are gone.*: office\./);
});

await runScenario("a gone node leaves the list once a machine with another name has its place", async () => {
  await signIn("nodes");
  await button("Replace office").waitFor();
  await joinMachines("cabin");
  await visit("overview");
  await visit("nodes");
  await button("Replace cabin").waitFor();
  equal(await page.getByRole("rowheader", { name: "office" }).count(), 0);
});

await runScenario("only the place that lacks a machine is offered, after earlier replacements", async () => {
  await destroyMachine("cabin");
  const { id } = (await get("GetClusterStatus")).nodes.find(({ hostname }) => hostname === "cabin");
  await waitUntil("the node is down", async () => (await get("GetClusterHealth")).storageNodesUp === 2);
  const request = { node: id, isDestroyed: true };
  await post("RemoveNode", { ...request, state: (await post("RemoveNode", request)).state });
  await signIn("nodes");
  await button("Replace cabin").waitFor();
  equal(await page.getByText("gone", { exact: true }).count(), 1);
  await joinMachines("cellar");
});

await runScenario("the overview says that its node has stopped", async () => {
  await signIn("overview");
  await expectText("3 of 3 up");
  await destroyMachine("home");
  await expectSilence();
});

await finish();
