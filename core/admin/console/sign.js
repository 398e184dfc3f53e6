// Signature V4, for sessions with an access key. Browsers withhold `crypto.subtle` from pages without TLS, so SHA-256
// (FIPS 180-4) is here, too. It only hashes the heads of requests.

const PRIMES = [];
for (let n = 2; PRIMES.length < 64; n += 1) if (PRIMES.every((prime) => n % prime)) PRIMES.push(n);

const takeFraction = (value) => ((value % 1) * 2 ** 32) >>> 0;
const INITIAL = PRIMES.slice(0, 8).map((prime) => takeFraction(Math.sqrt(prime)));
const ROUNDS = PRIMES.map((prime) => takeFraction(Math.cbrt(prime)));

const rotateRight = (word, bits) => (word >>> bits) | (word << (32 - bits));

export function sha256(bytes) {
  const padded = new Uint8Array(Math.ceil((bytes.length + 9) / 64) * 64);
  const input = new DataView(padded.buffer);
  padded.set(bytes);
  padded[bytes.length] = 0x80;
  input.setBigUint64(padded.length - 8, BigInt(bytes.length * 8));
  let state = INITIAL;
  for (let block = 0; block < padded.length; block += 64) {
    const words = Array.from({ length: 16 }, (_, at) => input.getInt32(block + at * 4));
    for (let at = 16; at < 64; at += 1) {
      const [x, y] = [words[at - 15], words[at - 2]];
      words[at] = (words[at - 16] + words[at - 7] + (rotateRight(x, 7) ^ rotateRight(x, 18) ^ (x >>> 3)) + (rotateRight(y, 17) ^ rotateRight(y, 19) ^ (y >>> 10))) | 0;
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let at = 0; at < 64; at += 1) {
      const first = h + (rotateRight(e, 6) ^ rotateRight(e, 11) ^ rotateRight(e, 25)) + ((e & f) ^ (~e & g)) + ROUNDS[at] + words[at];
      const second = (rotateRight(a, 2) ^ rotateRight(a, 13) ^ rotateRight(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
      [a, b, c, d, e, f, g, h] = [(first + second) | 0, a, b, c, (d + first) | 0, e, f, g];
    }
    const before = state;
    state = [a, b, c, d, e, f, g, h].map((word, at) => (word + before[at]) | 0);
  }
  return Uint8Array.from(state.flatMap((word) => [word >>> 24, word >>> 16, word >>> 8, word]));
}

const toUtf8 = (text) => new TextEncoder().encode(text);

const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

export function hmac(key, text) {
  const short = key.length > 64 ? sha256(key) : key;
  const padKey = (mask) => Array.from({ length: 64 }, (_, at) => (short[at] ?? 0) ^ mask);
  return sha256([...padKey(0x5c), ...sha256([...padKey(0x36), ...toUtf8(text)])]);
}

const ALGORITHM = "AWS4-HMAC-SHA256";
const UNSIGNED = "UNSIGNED-PAYLOAD";

const formatStamp = (time) => new Date(time).toISOString().replace(/[-:]|\.\d+/g, "");

/** The signing keys of today and tomorrow, by day. A session keeps these instead of the secret. */
export function deriveSigningKeys(secret, region, now) {
  const days = [now, now + 86400000].map((time) => formatStamp(time).slice(0, 8));
  return Object.fromEntries(days.map((day) => [day, [...[day, region, "s3", "aws4_request"].reduce(hmac, toUtf8(`AWS4${secret}`))]]));
}

/** Percent-encodes all but the unreserved characters. */
export const encodeStrictly = (text) => encodeURIComponent(text).replace(/[!'()*]/g, (each) => `%${each.charCodeAt(0).toString(16).toUpperCase()}`);

const sortByName = (pairs) => pairs.toSorted(([a], [b]) => (a < b ? -1 : 1));

export function encodeQuery(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null);
  return sortByName(given.map((pair) => pair.map(encodeStrictly))).map((pair) => pair.join("=")).join("&");
}

const formatScope = ({ region }, stamp) => `${stamp.slice(0, 8)}/${region}/s3/aws4_request`;

function computeSignature(signer, stamp, { method, path, query }, headers) {
  const fields = sortByName(Object.entries(headers));
  const names = fields.map(([name]) => name).join(";");
  const lines = fields.map(([name, value]) => `${name}:${value.replace(/[ \t]+/g, " ").replace(/^ | $/g, "")}\n`).join("");
  const canonical = [method, path.split("/").map(encodeStrictly).join("/"), encodeQuery(query), lines, names, UNSIGNED].join("\n");
  // Browsers send each character of a header as one byte. All other parts are ASCII.
  const hash = toHex(sha256(Uint8Array.from(canonical, (each) => each.charCodeAt(0))));
  const text = [ALGORITHM, stamp, formatScope(signer, stamp), hash].join("\n");
  return { names, signature: toHex(hmac(signer.keys[stamp.slice(0, 8)], text)) };
}

/** The headers of a request with its signature. `signer` has the key's `id`, the `region` and the signing `keys`. */
export function signHeaders(signer, now, request, headers) {
  const stamp = formatStamp(now);
  const sent = { ...headers, "x-amz-content-sha256": UNSIGNED, "x-amz-date": stamp };
  // Browsers and proxies may change the others.
  const covered = Object.fromEntries(Object.entries(sent).filter(([name]) => name.startsWith("x-amz-")));
  const { names, signature } = computeSignature(signer, stamp, request, { ...covered, host: request.host });
  return { ...sent, authorization: `${ALGORITHM} Credential=${signer.id}/${formatScope(signer, stamp)}, SignedHeaders=${names}, Signature=${signature}` };
}

/** The parameters of a presigned URL. */
export function signQuery(signer, now, request, seconds) {
  const stamp = formatStamp(now);
  const query = {
    ...request.query,
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${signer.id}/${formatScope(signer, stamp)}`,
    "X-Amz-Date": stamp,
    "X-Amz-Expires": seconds,
    "X-Amz-SignedHeaders": "host",
  };
  return { ...query, "X-Amz-Signature": computeSignature(signer, stamp, { ...request, query }, { host: request.host }).signature };
}
