// A web application at another origin, in Chromium: it fetches a picture that its page has shown, and uploads with the manual's page.
import { deepEqual, equal, match, rejects } from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { GetObjectCommand, PutObjectCommand, S3 } from "@aws-sdk/client-s3";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";
import { chromium } from "playwright-core";

const { ADMIN, ADMIN_TOKEN, CHROMIUM, ENDPOINT, MANY: Bucket, MEWS, TREE } = process.env;
const PICTURE = '<svg xmlns="http://www.w3.org/2000/svg" width="8" height="8"/>';
// More than a block.
const PHOTO = { name: "photo.jpg", mimeType: "image/jpeg", buffer: randomBytes(1_200_000) };
const [, UPLOAD_PAGE] = readFileSync(`${TREE}/../docs/websites.md`, "utf8").match(/```html\n(.*?)```/s);

const step = (name) => console.log(`ok ${name}`);
const runMews = (...words) => execFileSync(MEWS, ["--admin", ADMIN, "--token", ADMIN_TOKEN, ...words], { encoding: "utf8" });
const s3 = new S3({ endpoint: ENDPOINT, region: "mews", forcePathStyle: true, requestChecksumCalculation: "WHEN_REQUIRED" });

// A real server, because Playwright's routes would turn the browser's cache off.
const application = createServer(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, "http://localhost");
  if (pathname === "/upload-url") {
    const upload = { Bucket, Key: PHOTO.name, ContentLength: Number(searchParams.get("size")), ContentType: searchParams.get("type") };
    response.end(await getSignedUrl(s3, new PutObjectCommand(upload)));
  } else {
    response.setHeader("content-type", "text/html");
    response.end(UPLOAD_PAGE);
  }
});
await once(application.listen(0, "127.0.0.1"), "listening");
const allowedOrigin = `http://127.0.0.1:${application.address().port}`;
const otherOrigin = `http://localhost:${application.address().port}`;
runMews("bucket", "cors", Bucket, "--allow", `${allowedOrigin}/`);

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const page = await browser.newPage();
page.setDefaultTimeout(120000);
page.on("console", (message) => console.log(`the browser says: ${message.text()}`));

async function showAndFetch(url) {
  const picture = new Image();
  picture.src = url;
  document.body.append(picture);
  await picture.decode();
  const response = await fetch(url);
  return response.text();
}

await page.goto(allowedOrigin);
// The browser reuses the first picture without a request, and revalidates the second.
for (const [Key, CacheControl] of [["kept.svg", "max-age=31536000, immutable"], ["revalidated.svg", "no-cache"]]) {
  await s3.putObject({ Bucket, Key, CacheControl, Body: PICTURE, ContentType: "image/svg+xml", ACL: "public-read" });
  const presigned = await getSignedUrl(s3, new GetObjectCommand({ Bucket, Key }));
  for (const url of [`${ENDPOINT}/${Bucket}/${Key}`, presigned]) equal(await page.evaluate(showAndFetch, url), PICTURE);
}
step("a script fetches a picture that its page has shown");

async function uploadFrom(origin) {
  await page.goto(origin);
  await page.locator("input").setInputFiles(PHOTO);
  return page.locator("output:not(:empty)").textContent();
}

match(await uploadFrom(otherOrigin), /Failed to fetch/);
await rejects(s3.headObject({ Bucket, Key: PHOTO.name }), { name: "NotFound" });
match(runMews("trace", "--failed"), new RegExp(otherOrigin));
step("another origin cannot upload, and the trace names it");

equal(await uploadFrom(allowedOrigin), "Uploaded");
const stored = await s3.getObject({ Bucket, Key: PHOTO.name });
equal(stored.ContentType, PHOTO.mimeType);
deepEqual(Buffer.from(await stored.Body.transformToByteArray()), PHOTO.buffer);
step("the allowed origin uploads with a presigned URL");

await browser.close();
application.close();
