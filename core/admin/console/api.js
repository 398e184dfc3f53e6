// Requests to the node: calls of the Admin API, and requests to objects.

import { recordResponse } from "./connection.js";
import { crc32 } from "./format.js";
import { isChange } from "./sentences.js";
import { deriveSigningKeys, encodeQuery, encodeStrictly, signHeaders, signQuery } from "./sign.js";

/** The root of the Admin API. The console is one level below it, so it works behind any proxy. */
const ROOT = new URL("../", document.baseURI);

/** Tells apart consoles that a proxy serves from one origin. Empty at the root. */
export const CONSOLE_PATH = ROOT.pathname.slice(0, -1);

const TOKEN = `mews-token${CONSOLE_PATH}`;
const SESSION_ID = `mews-session-id${CONSOLE_PATH}`;
const KEY = `mews-key${CONSOLE_PATH}`;

/** The host in signatures for this node, whatever its address. */
const SIGNED_HOST = "console";

/** The length of a session, in milliseconds. */
export const SESSION = 12 * 3600 * 1000;

/** Appended if a change gets no response from the node, whose own errors include this warning. */
const DOUBT = " The change may have taken effect. Reload the page or check History before you retry.";

const INCOMPLETE = "The response from the node was incomplete.";

/** The node explains its own errors in a document, so these statuses without one come from a proxy. */
const PROXY_MESSAGES = {
  413: "A reverse proxy has refused the request as too large (HTTP status 413). Raise its limit, such as client_max_body_size in nginx.",
  502: "A reverse proxy got no valid response from the node (HTTP status 502). Check that the node is running.",
  504: "A reverse proxy has stopped waiting for the node (HTTP status 504).",
};

/** Any other status may come from the node or from a proxy. */
const describeStatus = (status) => PROXY_MESSAGES[status] ?? `The request failed with HTTP status ${status}.`;

export class ApiError extends Error {
  constructor(status, code, message) {
    super(message);
    Object.assign(this, { status, code });
  }

  /** Whether the token or the access key has ended, so that the user must sign in again. */
  get isSignedOut() {
    return this.code === "SignedOut" || this.refusal === "InvalidToken";
  }
}

export const token = {
  get: () => sessionStorage.getItem(TOKEN),
  /** `sessionId` is given only for a session token, and never for a token that the user entered. */
  set(secret, sessionId) {
    token.clear();
    sessionStorage.setItem(TOKEN, secret);
    if (sessionId) sessionStorage.setItem(SESSION_ID, sessionId);
  },
  /** Null unless the token is a session token, the only kind that the console may share or revoke. */
  getSession() {
    const id = sessionStorage.getItem(SESSION_ID);
    return id && { id, secret: token.get() };
  },
  clear() {
    sessionStorage.removeItem(TOKEN);
    sessionStorage.removeItem(SESSION_ID);
  },
};

/** A session with an access key: its ID, the region, signing keys, the offset of the node's clock, and its end. */
export const keySession = {
  get: () => JSON.parse(sessionStorage.getItem(KEY)),
  set: (value) => sessionStorage.setItem(KEY, JSON.stringify(value)),
  clear: () => sessionStorage.removeItem(KEY),
};

let clockOffset = 0;

/** The node's time, from the `Date` header of the last Admin API response. It may lag by a second. */
export const estimateNodeTime = () => Date.now() + clockOffset;

async function call(method, name, parameters, body, { signal, as, keepalive } = {}) {
  const secret = as ?? token.get();
  const url = new URL(`v2/${name}`, ROOT);
  for (const [key, value] of Object.entries(parameters)) {
    if (value !== undefined) url.searchParams.set(key, value);
  }
  const headers = { authorization: `Bearer ${secret}`, prefer: "refusal" };
  if (body !== undefined) headers["content-type"] = "application/json";
  const doubt = isChange(name, body) ? DOUBT : "";
  let response;
  try {
    const text = body === undefined ? undefined : JSON.stringify(body);
    response = await fetch(url, { method, headers, body: text, signal, keepalive });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError(0, "Unreachable", `The node is not responding. Check that it is running.${doubt}`);
  }
  recordResponse(response.status);
  const nodeTime = Date.parse(response.headers.get("date"));
  if (nodeTime) clockOffset = nodeTime - Date.now();
  const answer = await response.json().catch(() => undefined);
  if (response.ok && answer === undefined && doubt) throw new ApiError(0, "Unreachable", INCOMPLETE + doubt);
  if (response.ok) return answer ?? null;
  const message = answer?.message ?? describeStatus(response.status) + ([500, 502, 504].includes(response.status) ? doubt : "");
  const error = new ApiError(response.status, answer?.code ?? "", message);
  error.refusal = response.headers.get("x-mews-refusal");
  // The user may have signed in again while the request was under way.
  if (error.isSignedOut && !as && secret === token.get()) {
    dispatchEvent(new CustomEvent("signedout", { detail: "The session has ended. Sign in again." }));
  }
  throw error;
}

/** A call that only reads. */
export const get = (name, parameters = {}, options) => call("GET", name, parameters, undefined, options);

/** A call that may change something. */
export const post = (name, body, parameters = {}, options) => call("POST", name, parameters, body, options);

let known = { secret: null, scope: [] };

/** Reads the scope of the session's token once, for `permits`. */
export async function loadScope() {
  const secret = token.get();
  if (!secret || secret === known.secret) return;
  known = { secret, scope: (await get("GetCurrentAdminTokenInfo")).scope };
}

/** Whether to offer an action that makes these calls. An access key has grants instead. */
export function permits(...calls) {
  return !token.get() || known.scope.includes("*") || calls.every((name) => known.scope.includes(name));
}

/** The answer of this node, from a call about nodes. */
export const only = (answer) => Object.values(answer.success)[0];

const objectUrl = (bucket, parameters) => new URL(`s3/${bucket}?${encodeQuery(parameters)}`, ROOT);

/** A request as the S3 API sees it. */
const toS3Request = (method, bucket, { key, ...query }) => ({ method, host: SIGNED_HOST, path: key === undefined ? `/${bucket}` : `/${bucket}/${key}`, query });

/** The time of the node, which signatures need. Fails once the session has ended. */
function readSessionTime({ offset, ends }) {
  if (Date.now() + offset >= ends) throw new ApiError(403, "SignedOut", "The session has ended. Sign in again.");
  return Date.now() + offset;
}

/** The access key's name and grants, the region, and the address and time of the S3 API. */
export async function describeKey({ signal, withUsage } = {}) {
  const headers = withUsage ? { "x-mews-usage": "true" } : {};
  try {
    return JSON.parse((await sendRequest("GET", "", {}, { type: "text", signal, headers })).response);
  } catch (error) {
    if (error.status !== 403 || error.isSignedOut) throw error;
    const reason = ["AccessDenied", "InvalidAccessKeyId"].includes(error.code) ? "the access key has expired or was deleted."
      : error.code === "SignatureDoesNotMatch" ? "the access key's secret was rotated." : error.message;
    throw new ApiError(403, "SignedOut", `The session has ended: ${reason}`);
  }
}

/** Starts a session with an access key. The secret is neither sent nor stored. */
export async function signInWithKey(id, secret) {
  if (/[^!-~]/.test(id)) throw new Error("An access key ID cannot contain spaces or non-ASCII characters.");
  const buildSession = (region, now) => ({ id, region, keys: deriveSigningKeys(secret, region, now), offset: now - Date.now(), ends: now + SESSION });
  // Refusals name the node's region and time, if it insists on these.
  let [region, now] = ["us-east-1", Date.now()];
  for (let attempt = 1; ; attempt += 1) {
    try {
      const described = JSON.parse((await sendRequest("GET", "", {}, { type: "text", session: buildSession(region, now) })).response);
      return keySession.set(buildSession(described.region, Date.parse(described.time)));
    } catch (error) {
      if (["InvalidAccessKeyId", "SignatureDoesNotMatch"].includes(error.code)) throw new Error("The access key ID or the secret key is wrong.", { cause: error });
      if (attempt === 3 || !(error.region || error.serverTime)) throw error;
      [region, now] = [error.region ?? region, error.serverTime ? Date.parse(error.serverTime) : now];
    }
  }
}

/** Resolves with the error of a token that has ended, or with null. The errors of the S3 API do not tell that. */
const findEndOfToken = () => get("GetCurrentAdminTokenInfo").then(() => null, (error) => (error.isSignedOut ? error : null));

/** A request of the S3 API. If the credential has ended, the event `signedout` ends its session. */
export async function s3(method, bucket, parameters, options) {
  try {
    return await sendRequest(method, bucket, parameters, options);
  } catch (error) {
    if (error.status !== 403) throw error;
    if (!keySession.get()) throw (await findEndOfToken()) ?? error;
    const ended = error.isSignedOut ? error : await describeKey().then(() => null, (reason) => reason);
    if (!ended?.isSignedOut) throw error;
    dispatchEvent(new CustomEvent("signedout", { detail: ended.message }));
    throw ended;
  }
}

/**
 * Resolves with the XMLHttpRequest, which unlike `fetch` reports the progress of uploads and parses XML without the
 * sinks that the content security policy forbids.
 */
function sendRequest(method, bucket, parameters, { body, headers = {}, type = "document", signal, onprogress, session = keySession.get() } = {}) {
  return new Promise((resolve, reject) => {
    const authorized = session
      ? signHeaders(session, readSessionTime(session), toS3Request(method, bucket, parameters), headers)
      : { ...headers, authorization: `Bearer ${token.get()}` };
    const request = new XMLHttpRequest();
    const stop = () => request.abort();
    request.open(method, objectUrl(bucket, parameters));
    // With the default type, both the text and the document of an error can be read.
    request.responseType = type === "text" ? "" : type;
    for (const [name, value] of Object.entries(authorized)) request.setRequestHeader(name, value);
    if (onprogress) request.upload.onprogress = (event) => onprogress(event.loaded);
    request.onprogress = () => recordResponse(request.status);
    request.onloadend = () => signal?.removeEventListener("abort", stop);
    request.onload = () => {
      recordResponse(request.status);
      const status = findLateStatus(method, request) ?? request.status;
      return status < 300 ? resolve(request) : reject(s3Error(request, status));
    };
    request.onerror = () => reject(new ApiError(0, "Unreachable", "The connection to the node failed."));
    request.onabort = () => reject(new DOMException("aborted", "AbortError"));
    signal?.addEventListener("abort", stop);
    if (signal?.aborted) return reject(new DOMException("aborted", "AbortError"));
    request.send(body);
  });
}

/**
 * A long copy or completion can fail after its 200. The node then breaks the connection, which a
 * proxy may turn into an incomplete document. The body of a GET may be any object.
 */
function findLateStatus(method, request) {
  const isWrite = request.status === 200 && ["PUT", "POST"].includes(method);
  return isWrite && hasXml(request) && !request.responseXML ? 503 : undefined;
}

/** Empty responses, and those of proxies, are no XML. The browser would log an error while it parses them. */
const hasXml = (request) => request.responseType !== "blob" && request.getResponseHeader("content-type") === "application/xml";

/** The message of a failure without an error document. */
const STATUS_MESSAGES = { 200: INCOMPLETE, 403: "Access is denied.", 404: "It no longer exists." };

function s3Error(request, status) {
  const document = hasXml(request) ? request.responseXML : null;
  const message = text(document, "Message") ?? STATUS_MESSAGES[request.status] ?? describeStatus(request.status);
  const error = new ApiError(status, text(document, "Code") ?? "", message);
  error.revision = request.getResponseHeader("x-mews-revision");
  return Object.assign(error, { region: text(document, "Region"), serverTime: text(document, "ServerTime"), argumentValue: text(document, "ArgumentValue") });
}

/** Reads a setting of a bucket; null if it is not set. */
export async function readSetting(bucket, name, { signal } = {}) {
  try {
    return (await s3("GET", bucket, { [name]: "" }, { signal })).responseXML;
  } catch (error) {
    if (error.status === 404 && error.code !== "NoSuchBucket") return null;
    throw error;
  }
}

/** Sends an XML document, with the checksum that S3 requires for some. */
export function sendXml(method, bucket, parameters, element, options = {}) {
  const body = new XMLSerializer().serializeToString(element);
  return s3(method, bucket, parameters, { ...options, body, headers: { ...options.headers, "x-amz-checksum-crc32": crc32(new TextEncoder().encode(body)) } });
}

/** The text of the first element with this name. */
export function text(node, name) {
  return node?.getElementsByTagName(name)[0]?.textContent;
}

export const elements = (node, name) => Array.from(node?.getElementsByTagName(name) ?? []);

const S3 = "http://s3.amazonaws.com/doc/2006-03-01/";

/** Creates an XML element with a text or with elements. */
export function xml(name, content) {
  const element = document.implementation.createDocument(S3, name).documentElement;
  element.append(...(Array.isArray(content) ? content.map((child) => element.ownerDocument.importNode(child, true)) : [String(content)]));
  return element;
}

/** Decodes a key in a listing with `encoding-type=url`. */
export const decodeKey = (value) => decodeURIComponent((value ?? "").replaceAll("+", "%20"));

/** Without this parameter, browsers unpack an object that has a `Content-Encoding`. */
export const AS_STORED = { "response-content-encoding": "identity" };

/** A URL for images, videos and downloads, to which a page cannot add a token. It is valid for ten minutes. */
export async function objectLink(bucket, key, { versionId, download } = {}) {
  const disposition = download ? `attachment; filename*=UTF-8''${encodeStrictly(key.split("/").at(-1) || "object")}` : undefined;
  const parameters = { key, versionId, "response-content-disposition": disposition, ...(download && AS_STORED) };
  const session = keySession.get();
  if (session) return objectUrl(bucket, { key, ...signQuery(session, readSessionTime(session), toS3Request("GET", bucket, parameters), 600) }).href;
  const { ticket } = await post("CreateObjectTicket", { bucketId: bucket, key, versionId });
  return objectUrl(bucket, { ...parameters, ticket }).href;
}

/** A link to an object at the S3 API, signed with the access key of the session. */
export function presignLink(bucket, key, endpoint, seconds) {
  if (!/^https?:\/\/[^/?#@]+\/?$/.test(endpoint)) throw new Error("Enter the URL of the S3 API without a path, such as https://s3.example.org.");
  const [session, { host, origin }] = [keySession.get(), new URL(endpoint)];
  const now = readSessionTime(session);
  const query = signQuery(session, now, { ...toS3Request("GET", bucket, { key }), host }, seconds);
  // Clients remove segments such as `..` from paths, but not encoded slashes.
  const segments = [bucket, ...key.split("/")];
  const path = segments.map(encodeStrictly).join(segments.some((each) => each === "." || each === "..") ? "%2F" : "/");
  return { url: `${origin}/${path}?${encodeQuery(query)}`, expiration: new Date(now + seconds * 1000).toISOString() };
}

/** Saves the content of a URL. The attribute tells the browser that the page stays. */
export function saveUrl(href, name = "") {
  Object.assign(document.createElement("a"), { href, download: name }).click();
}

/**
 * The browser would not tell the page that a download has failed, so this checks the object first.
 */
export async function download(bucket, key, options) {
  await s3("HEAD", bucket, { key, versionId: options?.versionId }).catch((error) => {
    throw Object.assign(error, { message: `Cannot download “${key}”. ${error.message}` });
  });
  saveUrl(await objectLink(bucket, key, { ...options, download: true }));
}

/** The addresses of the S3 API and the websites, as this browser reaches them. */
export async function endpoints(options) {
  const { s3Api, s3Web, region } = keySession.get() ? await describeKey(options) : only(await get("GetNodeInfo", {}, options));
  const url = ({ port, tlsPort }, host) => {
    const isSecure = tlsPort && (location.protocol === "https:" || !port);
    const number = isSecure ? tlsPort : port;
    if (!number) return null;
    const usual = isSecure ? 443 : 80;
    return `${isSecure ? "https" : "http"}://${host}${number === usual ? "" : `:${number}`}`;
  };
  return {
    region,
    s3: s3Api.publicUrl ?? url(s3Api, location.hostname),
    website: (name) => url(s3Web, s3Web.rootDomain ? `${name}.${s3Web.rootDomain}` : name),
  };
}

/** The largest page of a list. Each page makes the node scan its buckets and keys. */
const PAGE_MAX = 10000;

/** All entries of a list. */
export async function getAll(name, options) {
  const all = [];
  for (;;) {
    const page = await get(name, { offset: all.length, limit: PAGE_MAX }, options);
    all.push(...page);
    if (page.length < PAGE_MAX) return all;
  }
}
