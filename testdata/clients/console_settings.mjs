// The web console, in a browser: "Saved" means in force, and no form loses or leaves anything unsaid.
import { deepEqual, equal, match, ok } from "node:assert/strict";
import {
  button, createBucket, expectRefusal, expectText, findDialog, finish, get, page, post, runScenario, signIn, submitDialog,
} from "./console_harness.mjs";

async function openSettings(name, prepare) {
  const bucket = await createBucket(name);
  await prepare?.(bucket);
  await signIn(`bucket/${bucket.id}`);
  return bucket;
}

const findSetting = (title) => page.locator(".setting", { has: page.getByRole("heading", { name: title, exact: true }) });

await runScenario("a setting under a public access block says so, and the block can be removed", async () => {
  const flags = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"].map((flag) => `<${flag}>true</${flag}>`);
  const block = `<PublicAccessBlockConfiguration>${flags.join("")}</PublicAccessBlockConfiguration>`;
  const bucket = await openSettings("blocked", ({ sendDocument }) => sendDocument("PUT", "publicAccessBlock", block));
  for (const [title, box] of [["Public access", "Allow anyone"], ["Website", "Serve the objects"]]) {
    await button(`Change: ${title}`).click();
    await page.getByLabel(box).check();
    await submitDialog("Save");
    await expectText("Saved, but not in force");
    await findSetting(title).getByText("Not in force, because the public access block").waitFor();
  }
  equal(await findSetting("Website").getByRole("link").count(), 0);
  await button("Remove: Public access block").click();
  await expectText("This can take effect at once: public read access, the website.");
  await submitDialog("Remove");
  ok((await bucket.describe()).publicAccess.isPublic);
});

await runScenario("a second expiry for a prefix replaces the first, and a shorter wider one is named", async () => {
  const bucket = await openSettings("expiries");
  const addRule = async (prefix, days, uploads = "") => {
    await button("Add a rule: Lifecycle").click();
    await page.getByLabel("Prefix", { exact: true }).fill(prefix);
    await page.getByLabel("Delete objects after").fill(days);
    await page.getByLabel("Abort incomplete uploads after").fill(uploads);
    await submitDialog("Add");
    await findSetting("Lifecycle").getByText(`below ${prefix} after ${days} days`).waitFor();
  };
  await addRule("logs/", "3", "2");
  await addRule("logs/", "30");
  const { lifecycleRules } = await bucket.describe();
  deepEqual(lifecycleRules.map((rule) => rule.Expiration?.Days), [undefined, 30]);
  await addRule("logs/audit/", "400");
  await expectText("another rule acts sooner: delete objects below logs/ after 30 days");
});

await runScenario("turning a website off says what is lost, and no error document is dropped", async () => {
  const routingRules = [{ Condition: { KeyPrefixEquals: "old/" }, Redirect: { ReplaceKeyPrefixWith: "new/" } }];
  await openSettings("site", ({ update }) => update({ websiteAccess: { enabled: true, errorDocument: "404.html", routingRules } }));
  await expectText("With the error document 404.html and 1 routing rule.");
  await button("Change: Website").click();
  await page.getByLabel("Error document").fill("/404.html");
  await expectRefusal("Save", "without a leading slash");
  await page.getByLabel("Serve the objects").uncheck();
  await expectText("deletes the error document 404.html and 1 routing rule");
  equal(await page.getByLabel("Error document").isVisible(), false);
});

await runScenario("prefixes with a comma or without a slash get advice", async () => {
  await openSettings("commas");
  await button("Change: Public access").click();
  await page.getByLabel("Allow anyone").check();
  for (const [prefix, advice] of [["2026", "also covers names such as “2026-private/”"], ["pub/, logs/", "taken as one prefix"]]) {
    await page.getByLabel("Limit to these prefixes").fill(prefix);
    await expectRefusal("Save", advice);
  }
});

await runScenario("an outdated grant dialog changes nothing, and says so", async () => {
  const key = await post("CreateKey", { name: "laptop" });
  const bucket = await openSettings("stale", ({ grant }) => grant(key, { read: true }));
  await bucket.grant(key, { write: true });
  await button("laptop in stale: read").click();
  await page.getByLabel("Read", { exact: true }).uncheck();
  await expectRefusal("Save", "changed elsewhere");
});

await runScenario("a bucket whose key has been deleted is finished by a retry", async () => {
  const { accessKeyId } = await post("CreateKey", { name: "fleeting" });
  await signIn("buckets");
  await button("Create a bucket").click();
  await page.getByLabel("Name").fill("half");
  await page.getByLabel("Access key with").selectOption(accessKeyId);
  await page.getByLabel("Keep old versions").check();
  await post(`DeleteKey?id=${accessKeyId}`);
  await expectRefusal("Create", "The bucket was created, but");
  await page.getByLabel("Access key with").selectOption("");
  await submitDialog("Create");
  equal((await get("GetBucketInfo?globalAlias=half")).versioning, "Enabled");
});

await runScenario("a key for a prefix gets a command that works, and expires by the node's clock", async () => {
  const bucket = await createBucket("photos");
  const name = "a very long name of a key for a tablet in the kitchen of the summer house";
  await page.clock.install({ time: Date.now() + 30 * 86400000 });
  await signIn("keys");
  await button("Create an access key").click();
  await findDialog().getByLabel("Name").fill(name);
  await page.getByLabel("Access to the bucket").selectOption(bucket.id);
  await page.getByLabel("Limit to prefix").fill("2026/");
  await page.getByLabel("Expires").selectOption("In a day");
  await submitDialog("Create");
  await page.getByRole("tab", { name: "aws-cli" }).click();
  match(await page.getByRole("tabpanel").innerText(), /s3 ls s3:\/\/photos\/2026\/$/m);
  const { expiration } = (await get("ListKeys")).find((key) => key.name === name);
  ok(Date.parse(expiration) < Date.now() + 2 * 86400000, expiration);
  await submitDialog("Done");
  const date = page.getByRole("row", { name }).locator("[data-label=Expires] span");
  equal(await date.evaluate((element) => element.getClientRects().length), 1, "the date takes one line");
});

await finish();
