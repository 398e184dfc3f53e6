// Pure functions: formats for people, and rules that need no browser. `node --test` runs their tests.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const DECIMAL_UNITS = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/** A size, rounded down as `mews` prints it: 1.5 MiB. */
export const bytes = (count) => scaleBytes(count, 1024, UNITS);

function scaleBytes(count, base, units) {
  if (count === null || count === undefined) return "–";
  let unit = 0;
  while (count >= base && unit < units.length - 1) {
    count /= base;
    unit += 1;
  }
  const rounded = unit > 0 && count < 100 ? (Math.floor(count * 10) / 10).toFixed(1) : Math.floor(count);
  return `${rounded} ${units[unit]}`;
}

/** The units above bytes, each with its size: decimal ones first, and the largest first. */
const GIVEN_UNITS = [[1000, DECIMAL_UNITS], [1024, UNITS]].flatMap(([base, names]) =>
  names.map((name, power) => ({ name, base, size: base ** power })).slice(1).reverse());

/** A size that somebody has chosen, in the unit that was given: 20 GB, and not 18.6 GiB. */
export function givenBytes(count) {
  // People give hundredths, eighths or whole numbers. A capacity may also be slightly rounded.
  const forms = [
    { steps: 100, tolerance: 0.5 },
    { steps: 8, tolerance: 0.5 },
    { steps: 1, tolerance: 0, max: 10000 },
    { steps: 100, tolerance: count / 1e6 },
  ];
  for (const { steps, tolerance, max } of forms) {
    for (const { name, base, size } of GIVEN_UNITS) {
      const value = Math.round((count / size) * steps) / steps;
      const isClose = Math.abs(value * size - count) <= tolerance;
      if (value >= 1 && value < (max ?? base) && isClose) return `${value} ${name}`;
    }
  }
  return bytes(count);
}

/** Uses the limit's kind of units for both: a full quota must not read “186 GiB of 200 GB”. */
export function bytesOfLimit(count, limit) {
  const given = givenBytes(limit);
  return `${given.endsWith("iB") ? bytes(count) : scaleBytes(count, 1000, DECIMAL_UNITS)} of ${given}`;
}

/** The origin that a browser sends for the pages at this address. Patterns and the schemes of apps only lose their path. */
export function parseOrigin(address) {
  if (address === "*") return address;
  const site = /^[a-z*][a-z\d+.*-]*:\/\/[^/?#]+/i.exec(address)?.[0];
  if (!site) throw new Error(`“${address}” is not a valid origin. It must start with https:// or http://.`);
  const origin = /^https?:[^*]+$/i.test(site) ? URL.parse(site)?.origin : site;
  if (!origin || address.split("://").length > 2) throw new Error(`“${address}” is not a valid origin. Enter addresses such as https://www.example.org, separated by commas.`);
  return origin;
}

/** The items of a list whose items contain no spaces, however people separate them. */
export const splitList = (text) => text.split(/[\s,;]+/).filter(Boolean);

/** A whole number from 1 to `max`. `label` names the field in the error. */
export function parseWhole(text, label, max) {
  const value = /^\d+$/.test(text.trim()) ? Number(text) : 0;
  if (value < 1 || value > max) throw new Error(`${label} must be a whole number from 1 to ${number(max)}.`);
  return value;
}

/** The advice of `mews` for a prefix that was probably meant as a path, a URL or a pattern. */
export function describeOddPrefix(bucket, prefix) {
  const path = prefix.trim().replace(/^s3:\/\//, "").replace(/^(\.\/)*\/*/, "");
  const [plain] = (path.startsWith(`${bucket}/`) ? path.slice(bucket.length + 1) : path).split("*");
  if (plain === prefix) return prefix.includes(",") ? `“${prefix}” is taken as one prefix, with its comma. Enter each prefix by itself.` : null;
  const warning = `The prefix “${prefix}” is taken literally: it needs no bucket name, leading slash, wildcard or surrounding space.`;
  // `logs/` would delete or publish more than `logs/*.tmp` was meant to.
  const isWider = plain === "" || prefix.trim().replace(/\*+$/, "").includes("*");
  return isWider ? warning : `${warning} Did you mean “${plain}”?`;
}

/** Quotes a prefix whose spaces would be invisible, or that would look like two. */
export const formatPrefix = (prefix) => (prefix === prefix.trim() && !prefix.includes(",") ? prefix : `“${prefix}”`);

/** The words before a prefix. One without a final slash is no folder: `2026` also covers `2026-private/`. */
export const introducePrefix = (prefix) => (prefix.trim().endsWith("/") ? "below" : "with the prefix");

/** The bytes of a size such as `1.5 TB` or `20GiB`; null if it is none, or beyond 64 bits. */
export function parseBytes(text) {
  const match = /^\s*(\d+(?:\.\d+)?)\s*([kmgtpe]?)(i?)b?\s*$/i.exec(text);
  if (!match) return null;
  const power = "kmgtpe".indexOf(match[2].toLowerCase()) + 1;
  if (match[2] === "" && match[3]) return null;
  // Rounded up, because `bytes` rounds down: 1.1 KiB must not come back as 1.0 KiB.
  const value = Number(match[1]);
  const size = match[3] ? Math.ceil(value * 1024 ** power) : Math.round(value * 1000 ** (match[2] ? power : 0));
  return size < 2 ** 64 ? size : null;
}

export function number(count) {
  return count === null || count === undefined ? "–" : count.toLocaleString("en");
}

/** A number with its noun. */
export function count(n, one, several = `${one}s`) {
  return `${number(n)} ${n === 1 ? one : several}`;
}

export function duration(seconds) {
  if (seconds === null || seconds === undefined || !Number.isFinite(seconds)) return "–";
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} d`;
}

export function millis(value) {
  if (value === null || value === undefined) return "–";
  if (value >= 1000) return `${(value / 1000).toFixed(1)} s`;
  return value >= 10 ? `${Math.round(value)} ms` : `${value.toFixed(1)} ms`;
}

/** The local time of an ISO date, to the minute. */
export function time(iso) {
  if (!iso) return "–";
  const date = new Date(iso);
  const two = (part) => String(part).padStart(2, "0");
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return `${day} ${two(date.getHours())}:${two(date.getMinutes())}`;
}

/** The local time of an ISO date, to the second. */
export const timeWithSeconds = (iso) => exactTime(iso).slice(0, 19);

/** Such as "2026-01-31 12:00 (2 h 5 min ago)". */
export function timeWithAge(iso, now = Date.now()) {
  const age = now - new Date(iso).getTime();
  const seconds = Math.floor(Math.abs(age) / 1000);
  const [days, hours, minutes] = [86400, 3600, 60].map((unit) => Math.floor(seconds / unit));
  let length = `${seconds} s`;
  if (days > 0) length = `${days} d ${hours % 24} h`;
  else if (hours > 0) length = `${hours} h ${minutes % 60} min`;
  else if (minutes > 0) length = `${minutes} min`;
  return `${time(iso)} (${age < 0 ? `in ${length}` : `${length} ago`})`;
}

/** The local time to the second, with its zone, so that `mews undo --since` reads it correctly. */
export function exactTime(iso) {
  const date = new Date(iso);
  const ahead = -date.getTimezoneOffset() * 60000;
  const local = new Date(date.getTime() + ahead).toISOString().slice(0, 19).replace("T", " ");
  return `${local} ${ahead < 0 ? "-" : "+"}${new Date(Math.abs(ahead)).toISOString().slice(11, 16)}`;
}

/** The first characters of an ID, as `mews` shows and accepts them. */
export const shortId = (id) => id.slice(0, 16);

/** A function from the ID of a node to its name. */
export function nameNodes(nodes) {
  return (id) => nodes.find((node) => node.id === id)?.displayName ?? shortId(id);
}

/** The last segment of a key, with the slash of a folder. */
export function baseName(key) {
  if (key.length < 2) return key;
  const cut = key.lastIndexOf("/", key.length - 2);
  return key.slice(cut + 1);
}

/** Refuses a new path that would hide a file, or that clients and ZIP archives would change. */
export function checkPath(path) {
  const segments = path.split("/");
  if (segments.includes("")) throw new Error("A path cannot begin with a slash, or have two slashes in a row.");
  if (segments.some((name) => ["", ".", ".."].includes(name.trim()))) throw new Error("A name cannot be “.” or “..”, or consist only of spaces.");
}

/** The folders above a prefix such as `a/b/`, from the bucket on: names and prefixes. */
export function folders(prefix) {
  const parts = prefix.split("/").slice(0, -1);
  return parts.map((name, at) => ({ name: name || "/", prefix: `${parts.slice(0, at + 1).join("/")}/` }));
}

const MIB = 1024 * 1024;

/** Files up to this size are uploaded in one request. */
export const SINGLE_MAX = 16 * MIB;

/** The size of the parts of an upload: at most 10,000 of them, which is the limit of S3. */
export function partSize(size) {
  return Math.max(SINGLE_MAX, Math.ceil(size / 10000 / MIB) * MIB);
}

/** Sorts entries by a field. Folders come first, and names as people count: 2 before 10. */
export function sorted(entries, field, descending) {
  const names = new Intl.Collator("en", { numeric: true });
  const order = (a, b) => {
    if (field === "name") return names.compare(a.name, b.name);
    return a[field] < b[field] ? -1 : a[field] > b[field] ? 1 : names.compare(a.name, b.name);
  };
  const sign = descending ? -1 : 1;
  return entries.toSorted((a, b) => b.isFolder - a.isFolder || sign * order(a, b));
}

const CRC = Array.from({ length: 256 }, (_, n) => {
  for (let bit = 0; bit < 8; bit += 1) n = n & 1 ? (n >>> 1) ^ 0xedb88320 : n >>> 1;
  return n >>> 0;
});

/** Continues a CRC-32, which begins at 0, with more bytes. */
export function updateCrc32(before, bytes) {
  let crc = ~before;
  for (let at = 0; at < bytes.length; at += 1) crc = CRC[(crc ^ bytes[at]) & 255] ^ (crc >>> 8);
  return ~crc >>> 0;
}

/** The value of `x-amz-checksum-crc32` for these bytes. */
export function crc32(bytes) {
  const crc = updateCrc32(0, bytes);
  return btoa(String.fromCharCode(crc >>> 24, (crc >>> 16) & 255, (crc >>> 8) & 255, crc & 255));
}

/** A key's grants for a bucket, each with its `text`: that for the whole bucket, and those for prefixes. */
export function describeGrants({ permissions, prefixes }) {
  const words = ({ read, write, owner }) => [read && "read", write && "write", owner && "settings"].filter(Boolean).join(", ");
  const all = [permissions, ...prefixes].filter(words);
  return all.map((grant) => ({ ...grant, text: grant.prefix ? `${words(grant)} ${introducePrefix(grant.prefix)} ${formatPrefix(grant.prefix)}` : words(grant) }));
}

/** A warning about an address that only this machine reaches. */
export function localHint(endpoint) {
  const isLocal = /^https?:\/\/(localhost|127\.|\[::1\])/.test(endpoint ?? "");
  return isLocal ? "Other devices cannot reach this address. Open the console using the node's host name or IP address, or set public_url." : "";
}

/** Quotes a text, so that a shell takes it as one word, unchanged. */
export const quoteForShell = (text) => (/^[\w+/=.:@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** Settings for clients, by the name of the program. */
export function clientSettings({ endpoint, region, id, secret, bucket = "BUCKET", prefix = "" }) {
  const path = prefix ? `${bucket}/${prefix}` : bucket;
  const exports = `export AWS_ACCESS_KEY_ID=${quoteForShell(id)}
export AWS_SECRET_ACCESS_KEY=${quoteForShell(secret)}
export AWS_DEFAULT_REGION=${quoteForShell(region)}`;
  return {
    "aws-cli": `${exports}
aws --endpoint-url ${quoteForShell(endpoint)} s3 ls ${quoteForShell(`s3://${path}`)}`,
    rclone: `# ~/.config/rclone/rclone.conf
[mews]
type = s3
provider = Other
endpoint = ${endpoint}
region = ${region}
access_key_id = ${id}
secret_access_key = ${secret}`,
    restic: `${exports}
restic -r ${quoteForShell(`s3:${endpoint}/${path}`)} init`,
    ".env": `S3_ENDPOINT=${quoteForShell(endpoint)}
S3_REGION=${quoteForShell(region)}
S3_BUCKET=${quoteForShell(bucket)}
AWS_ACCESS_KEY_ID=${quoteForShell(id)}
AWS_SECRET_ACCESS_KEY=${quoteForShell(secret)}`,
  };
}

/** Round values from zero to at least `max`, for the axis of a plot. */
export function ticks(max, base = 10) {
  if (!(max > 0)) return [0, 1];
  const power = base ** Math.floor(Math.log(max) / Math.log(base));
  const steps = base === 10 ? [0.2, 0.5, 1, 2.5] : [0.25, 0.5, 1, 2, 4, 8, 16, 32, 64, 128, 256];
  const step = (steps.find((each) => max / (each * power) <= 4) ?? steps.at(-1)) * power;
  return Array.from({ length: Math.ceil(max / step - 1e-9) + 1 }, (_, at) => at * step);
}

export const countDiskErrors = (disk) => disk.readErrors + disk.writeErrors + disk.checksumErrors;

/** The worst finding about the disks of a node: `{ text, kind }`, or null. */
export function findDiskTrouble({ disks, unwritableDirectories }) {
  const faulty = disks.find(({ state }) => !["ok", "full", "unknown"].includes(state));
  // A disk can be unwritable in a state that this node does not know.
  if (faulty || unwritableDirectories > 0) return { text: `disk ${faulty?.state ?? "failing"}`, kind: "bad" };
  if (disks.some(({ state }) => state === "full")) return { text: "disk full", kind: "warning" };
  return disks.some(countDiskErrors) ? { text: "disk errors", kind: "warning" } : null;
}

/** The colour of a disk, as a kind of badge. */
export const rateDisk = (disk) => ({ ok: countDiskErrors(disk) ? "warning" : "good", full: "warning", unknown: "plain" })[disk.state] ?? "bad";
