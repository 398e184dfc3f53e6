// The web console, in Chromium: the forms for the settings of buckets and access keys.
import { deepEqual, equal, ok } from "node:assert/strict";
import {
  button, createBucket, expectRefusal, expectText, findDialog, finish, get, page, post, runScenario, signIn, submitDialog, visit,
} from "./console_harness.mjs";

async function openSettings(name, settings) {
  const bucket = await createBucket(name, settings);
  await signIn(`bucket/${bucket.id}`);
  return bucket;
}

/** The grants of a bucket's only key, such as `2026/ read`. */
async function listGrants(bucket) {
  const [{ permissions, prefixes }] = (await bucket.describe()).keys;
  const describe = (grant) => ["read", "write"].filter((name) => grant[name]).map((name) => `${grant.prefix ?? "*"} ${name}`);
  return [permissions, ...prefixes].flatMap(describe);
}

await runScenario("lifecycle rules show their filters and dates", async () => {
  const bucket = await createBucket("filters");
  const expire = (time) => `<Expiration>${time}</Expiration>`;
  const rules = [
    ["<Tag><Key>temp</Key><Value>yes</Value></Tag>", expire("<Days>1</Days>"), "delete objects with the tag temp=yes after 1 day"],
    ["<ObjectSizeGreaterThan>1000000000</ObjectSizeGreaterThan>", expire("<Days>2</Days>"), "delete objects larger than 1 GB after 2 days"],
    [
      "<And><Prefix>a/</Prefix><ObjectSizeLessThan>500</ObjectSizeLessThan></And>",
      expire("<Date>2099-03-01T00:00:00Z</Date>"),
      "delete objects below a/ and smaller than 500 B from 2099-03-01 (UTC) on",
    ],
    [
      "<Prefix>b/</Prefix>",
      "<AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
      "abort incomplete uploads below b/ after 3 days",
    ],
  ];
  const elements = rules.map(([filter, effect], at) => `<Rule><ID>${at}</ID><Filter>${filter}</Filter><Status>Enabled</Status>${effect}</Rule>`);
  await bucket.sendDocument("PUT", "lifecycle", `<LifecycleConfiguration>${elements.join("")}</LifecycleConfiguration>`);
  await signIn(`bucket/${bucket.id}`);
  deepEqual(await page.locator(".setting", { hasText: /^Lifecycle/ }).locator("li").allTextContents(), rules.map(([, , text]) => `${text} Remove`));
});

await runScenario("origins and headers may be separated by commas", async () => {
  const bucket = await openSettings("origins");
  await button("Add a rule: CORS").click();
  await page.getByLabel("Origins").fill("https://a.example/https://b.example");
  await expectRefusal("Add", "is not a valid origin");
  await page.getByLabel("Origins").fill("https://a.example, https://b.example/,https://c.example/\nhttps://d.example");
  await page.getByLabel("Request headers").fill("content-type, authorization");
  await submitDialog("Add");
  const [rule] = (await bucket.describe()).corsRules;
  deepEqual(rule.AllowedOrigin, [..."abcd"].map((name) => `https://${name}.example`));
  deepEqual(rule.AllowedHeader, ["content-type", "authorization"]);
});

await runScenario("an odd prefix gets advice in each form, and passes only on request", async () => {
  const { accessKeyId } = await post("CreateKey", { name: "typist" });
  const bucket = await openSettings("prefixes");
  const forms = [
    ["Change: Public access", "Limit to these prefixes", "Save", () => page.getByLabel("Allow anyone").check()],
    ["Add a rule: Lifecycle", "Prefix", "Add", () => page.getByLabel("Delete objects after").fill("1")],
    ["Add a rule: Events", "Prefix", "Add", () => page.getByLabel("Webhook").fill("hook")],
    ["Grant access", "Limit to prefix", "Grant", () => findDialog().getByLabel("Access key").selectOption(accessKeyId)],
  ];
  for (const [opener, label, action, fillRest] of forms) {
    await button(opener).click();
    await fillRest();
    for (const prefix of ["pub/*", "/pub/", "prefixes/pub/", "pub/ "]) {
      await page.getByLabel(label, { exact: true }).fill(prefix);
      await expectRefusal(action, new RegExp(`“${RegExp.escape(prefix)}” is taken literally.*Did you mean “pub/”\\?`));
    }
    if (action !== "Grant") await button("Cancel").click();
  }
  await page.getByLabel("Use the prefix exactly as typed").check();
  await submitDialog("Grant");
  await expectText("read below “pub/ ”");
  deepEqual(await listGrants(bucket), ["pub/  read"]);
});

await runScenario("a dialog opens with the stored values after it was cancelled", async () => {
  await openSettings("cancelled");
  const readValues = () => findDialog().locator("form").evaluate((form) => [...new FormData(form)]);
  const expectReset = async (opener, edit) => {
    await opener.click();
    const stored = await readValues();
    await edit();
    await submitDialog("Cancel");
    await opener.click();
    deepEqual(await readValues(), stored);
    await submitDialog("Cancel");
  };
  await expectReset(button("Change: Quota"), () => page.getByLabel("Maximum size").fill("1kB"));
  await expectReset(button("Change: Public access"), () => page.getByLabel("Allow anyone").check());
  await expectReset(button("Change: Website"), () => page.getByLabel("Serve the objects").check());
  await expectReset(button("Add a rule: CORS"), () => page.getByLabel("Origins").fill("*"));
  await visit("layout");
  await expectReset(button("Change"), () => page.getByLabel("Copies of each object").selectOption("3"));
});

await runScenario("prefixes without the tick are not discarded", async () => {
  const bucket = await openSettings("unticked", { publicRead: { enabled: true, prefixes: ["old/"] } });
  await button("Change: Public access").click();
  await page.getByLabel("Allow anyone").uncheck();
  await page.getByLabel("Limit to these prefixes").fill("pub/");
  await expectRefusal("Save", "also tick");
  await page.getByLabel("Limit to these prefixes").fill("old/");
  await submitDialog("Save");
  equal((await bucket.describe()).publicRead.enabled, false);
});

await runScenario("a quota keeps its unit", async () => {
  await openSettings("units");
  for (const size of ["1.125 TB", "1536 MB", "1234 MB", "1.1 GiB", "1234 MiB"]) {
    await button("Change: Quota").click();
    await page.getByLabel("Maximum size").fill(size.replace(" ", ""));
    await submitDialog("Save");
    await expectText(`Limit: ${size}`);
  }
});

await runScenario("numbers out of range get a plain error", async () => {
  await openSettings("numbers");
  await button("Change: Quota").click();
  await page.getByLabel("Maximum size").fill("99999999EB");
  await expectRefusal("Save", "is not a valid size");
  await page.getByLabel("Maximum size").fill("");
  await page.getByLabel("Maximum number").fill("1e30");
  await expectRefusal("Save", "must be a whole number");
  await visit("nodes");
  await button("Add a node").click();
  await page.getByLabel("New machines").fill("1.5");
  await expectRefusal("Create a token", "must be a whole number from 1 to 100");
});

await runScenario("a website that only redirects says so", async () => {
  const bucket = await openSettings("redirect", { websiteAccess: { enabled: true, redirectAllRequestsTo: { HostName: "www.example.org" } } });
  await expectText("Redirects all requests to www.example.org, and serves no objects.");
  await button("Remove: Website").click();
  await submitDialog("Remove");
  equal((await bucket.describe()).websiteAccess, false);
});

await runScenario("a read-only key for one prefix takes one dialog", async () => {
  const bucket = await createBucket("albums");
  await signIn("keys");
  await button("Create an access key").click();
  await page.getByLabel("Name", { exact: true }).fill("frame");
  await page.getByLabel("Access to the bucket").selectOption("albums");
  await page.getByLabel("Permissions").selectOption("Read only");
  await page.getByLabel("Limit to prefix").fill("2026/");
  await submitDialog("Create");
  deepEqual(await listGrants(bucket), ["2026/ read"]);
});

await runScenario("a grant preselects little, and narrowing it keeps the prefix", async () => {
  const bucket = await createBucket("narrowed");
  await bucket.grant(await post("CreateKey", { name: "wide" }), { read: true, write: true });
  await signIn("keys");
  await button("Grant access to wide").click();
  ok(!(await findDialog().getByLabel("Write").isChecked()));
  await expectRefusal("Grant", "Choose a bucket.");
  await findDialog().getByLabel("Bucket", { exact: true }).selectOption("narrowed");
  await page.getByLabel("Limit to prefix").fill("2026/");
  await submitDialog("Grant");
  await expectText("still has a wider grant: read, write in the whole bucket");
  await button("wide in narrowed: read below 2026/").waitFor();
  await button("wide in narrowed: read, write").click();
  for (const name of ["Read", "Write"]) await findDialog().getByLabel(name, { exact: true }).uncheck();
  await submitDialog("Save");
  deepEqual(await listGrants(bucket), ["2026/ read"]);
});

await runScenario("removing a grant below a wider one closes its dialog, with a warning", async () => {
  const bucket = await createBucket("nested");
  const key = await post("CreateKey", { name: "nested" });
  await bucket.grant(key, { read: true }, "a/b/");
  await bucket.grant(key, { read: true }, "a/");
  await signIn("keys");
  await button("nested in nested: read below a/b/").click();
  await findDialog().getByLabel("Read").uncheck();
  await submitDialog("Save");
  await expectText("still has a wider grant: read below a/");
  deepEqual(await listGrants(bucket), ["a/ read"]);
});

await runScenario("a key shows its old secret, needs a name, changes its expiry and is deleted", async () => {
  const { accessKeyId: id } = await post("CreateKey", { name: "laptop" });
  await post(`RotateKey?id=${id}`, { overlapSecs: 3600 });
  await signIn("keys");
  await expectText("The old secret is valid until");
  await button("laptop").click();
  await page.getByLabel("Name", { exact: true }).fill("  ");
  await expectRefusal("Save", "Enter a name.");
  await page.getByLabel("Name", { exact: true }).fill("laptop");
  await page.getByLabel("Expires").selectOption("In a week");
  await submitDialog("Save");
  const { expiration } = await get(`GetKeyInfo?id=${id}`);
  equal(Math.round((Date.parse(expiration) - Date.now()) / 86400000), 7);
  await page.reload();
  await button("Delete the key laptop").click();
  await submitDialog("Delete");
  ok((await get("ListKeys")).every((key) => key.id !== id));
});

await finish();
