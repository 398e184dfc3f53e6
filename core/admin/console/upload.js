// Uploads: a few requests at a time, large files in parts. An upload can be paused, and resumed after a reload.

import { ApiError, elements, s3, text, xml } from "./api.js";
import { bytes, count, crc32, duration, partSize, SINGLE_MAX } from "./format.js";
import { listPages } from "./operations.js";
import { button, h, toast } from "./ui.js";

/** Requests at a time. More would not fill a line better, and would make single files slower. */
const PARALLEL = 3;

const ATTEMPTS = 6;

/** Rows in the panel. Finished files make room for those that need attention. */
const SHOWN = 50;

/** The IDs of unfinished uploads, so that the same file continues where it was. */
const memory = {
  name: ({ bucket, key }) => `upload:${bucket}/${key}`,
  get: (upload) => localStorage.getItem(memory.name(upload)),
  set: (upload, id) => localStorage.setItem(memory.name(upload), id),
  clear: (upload) => localStorage.removeItem(memory.name(upload)),
};

/** Repeats a request that failed for a reason that may pass. */
async function persistent(signal, request) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await request();
    } catch (error) {
      const isTemporary = error instanceof ApiError && (error.status === 0 || error.status >= 500 || error.status === 429);
      if (!isTemporary || attempt === ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** attempt));
      signal.throwIfAborted();
    }
  }
}

/** Runs at most `PARALLEL` functions at a time. */
function limiter() {
  let free = PARALLEL;
  const waiting = [];
  return async (signal, work) => {
    if (free > 0) free -= 1;
    else await new Promise((resolve) => waiting.push(resolve));
    try {
      signal.throwIfAborted();
      return await work();
    } finally {
      // The next one takes over the place.
      const next = waiting.shift();
      next ? next() : (free += 1);
    }
  };
}

const limit = limiter();

/** Without a charset, browsers show UTF-8 as Latin-1. Only the first part of a file is examined. */
async function chooseContentType(file) {
  if (!file.type?.startsWith("text/") || file.type.includes(";")) return file.type;
  const start = await file.slice(0, SINGLE_MAX).arrayBuffer();
  let decoded;
  try {
    decoded = new TextDecoder("utf-8", { fatal: true }).decode(start, { stream: true });
  } catch {
    return file.type;
  }
  return decoded.length < start.byteLength ? `${file.type}; charset=utf-8` : file.type;
}

/** One attempt to store a file. It ends when it is paused, and the next attempt is another object. */
class Attempt {
  constructor(upload) {
    this.upload = upload;
    this.controller = new AbortController();
    this.signal = this.controller.signal;
    this.inFlight = new Map();
    this.stored = 0;
  }

  get sent() {
    return this.stored + [...this.inFlight.values()].reduce((a, b) => a + b, 0);
  }

  /** The condition under which the object is written: an existing one is only replaced if the operator says so. */
  get condition() {
    return this.upload.replaces ? {} : { "if-none-match": "*" };
  }

  request(method, parameters, options) {
    const { bucket, key } = this.upload;
    return persistent(this.signal, () => s3(method, bucket, { key, ...parameters }, { signal: this.signal, ...options }));
  }

  async send(parameters, body, headers) {
    const id = {};
    const onprogress = (loaded) => this.inFlight.set(id, loaded);
    try {
      const response = await this.request("PUT", parameters, { body, headers, onprogress });
      this.stored += body.size;
      return response;
    } finally {
      this.inFlight.delete(id);
    }
  }

  async run() {
    const { file } = this.upload;
    if (file.size > SINGLE_MAX) return this.sendParts();
    await limit(this.signal, async () => {
      // A bucket with a default retention requires it.
      const checksum = crc32(new Uint8Array(await file.arrayBuffer()));
      const headers = { ...(await this.buildMetadata()), ...this.condition, "x-amz-checksum-crc32": checksum };
      this.signal.throwIfAborted();
      this.upload.state = "running";
      this.upload.firstSent ??= Date.now();
      try {
        await this.send({}, file, headers);
      } catch (error) {
        if (error.status !== 412 || !(await this.isStoredByItself(checksum))) throw error;
      }
    });
  }

  async buildMetadata() {
    const type = await chooseContentType(this.upload.file);
    // Browsers add their own Cache-Control to a conditional request that has none, and S3 would
    // store it. An empty value is not stored.
    return { "cache-control": "", ...(type && { "content-type": type }) };
  }

  /** Whether the existing object comes from a request of this upload whose response was lost. */
  async isStoredByItself(checksum) {
    const { file, firstSent } = this.upload;
    const head = await this.request("HEAD", {}, { headers: { "x-amz-checksum-mode": "ENABLED" } }).catch((error) => {
      if (![400, 403, 404].includes(error.status)) throw error;
    });
    if (!head) return false;
    const read = (name) => head.getResponseHeader(name);
    // Both times are the node's, in whole seconds.
    const age = Date.parse(read("date")) - Date.parse(read("last-modified"));
    const isSame = read("x-amz-checksum-crc32") === checksum && Number(read("content-length")) === file.size;
    return isSame && age <= Date.now() - firstSent + 1000;
  }

  /**
   * Asks before the parts are sent. The completion has the condition, for keys that cannot list.
   */
  async checkAbsence() {
    const { bucket, key } = this.upload;
    const listFirstPage = () => listPages(bucket, { prefix: key, delimiter: "/", signal: this.signal }).next();
    const page = await persistent(this.signal, listFirstPage).catch((error) => {
      if (error.status !== 403 || error.isSignedOut) throw error;
    });
    if (page?.value.entries.some((entry) => entry.key === key)) throw new ApiError(412, "PreconditionFailed", "");
  }

  /** The parts of an earlier attempt that the store has: their checksums by number. */
  async resume() {
    const uploadId = memory.get(this.upload);
    if (!uploadId) return null;
    const parts = new Map();
    try {
      for (let marker = 0; ; ) {
        const { responseXML } = await this.request("GET", { uploadId, "part-number-marker": marker });
        for (const part of elements(responseXML, "Part")) {
          parts.set(Number(text(part, "PartNumber")), { etag: text(part, "ETag"), checksum: text(part, "ChecksumCRC32") });
        }
        if (text(responseXML, "IsTruncated") !== "true") return { uploadId, parts };
        marker = text(responseXML, "NextPartNumberMarker");
      }
    } catch (error) {
      if (error.status === 404) return null;
      throw error;
    }
  }

  async begin() {
    const headers = { ...(await limit(this.signal, () => this.buildMetadata())), "x-amz-checksum-algorithm": "CRC32" };
    // Without the response, nobody could resume or abort the upload, so a pause lets it arrive.
    const { responseXML } = await this.request("POST", { uploads: "" }, { headers, signal: undefined });
    const uploadId = text(responseXML, "UploadId");
    memory.set(this.upload, uploadId);
    return { uploadId, parts: new Map() };
  }

  async sendParts() {
    const { file, replaces } = this.upload;
    if (!replaces) await this.checkAbsence();
    const { uploadId, parts } = (await this.resume()) ?? (await this.begin());
    const size = partSize(file.size);
    const part = async (number) => {
      // The browser sends a slice from the disk. If it got a buffer instead, it would block the page while it copies that.
      const body = file.slice((number - 1) * size, number * size);
      const checksum = crc32(new Uint8Array(await body.arrayBuffer()));
      // The upload may have been paused meanwhile.
      this.signal.throwIfAborted();
      this.upload.state = "running";
      if (parts.get(number)?.checksum === checksum) {
        // It is this part of this file, and not of another one of the same name.
        this.stored += body.size;
        return;
      }
      const response = await this.send({ uploadId, partNumber: number }, body, { "x-amz-checksum-crc32": checksum });
      parts.set(number, { etag: response.getResponseHeader("etag"), checksum });
    };
    const numbers = Array.from({ length: Math.ceil(file.size / size) }, (_, at) => at + 1);
    await Promise.all(numbers.map((number) => limit(this.signal, () => part(number))));
    const list = numbers.map((number) => {
      const { etag, checksum } = parts.get(number);
      return xml("Part", [xml("PartNumber", number), xml("ETag", etag), xml("ChecksumCRC32", checksum)]);
    });
    const body = new XMLSerializer().serializeToString(xml("CompleteMultipartUpload", list));
    await this.request("POST", { uploadId }, { body, headers: this.condition });
    memory.clear(this.upload);
  }
}

const STATES = {
  waiting: { text: () => "waiting", action: "Pause" },
  running: { text: ({ sent, file }) => `${bytes(sent)} of ${bytes(file.size)}`, action: "Pause" },
  paused: { text: () => "paused", action: "Resume" },
  exists: { text: () => "A file with this name already exists.", action: "Replace" },
  failed: { text: ({ error }) => error, action: "Try again" },
  done: { text: () => "done" },
};

class Upload {
  constructor(bucket, key, file) {
    Object.assign(this, { bucket: bucket.id, key, file, state: "waiting", replaces: false, error: null, attempt: null });
    // The panel outlasts the folder, and may have uploads to several buckets.
    this.path = `${bucket.name}/${key}`;
    this.bar = h("progress", { max: Math.max(1, file.size), "aria-label": this.path });
    this.status = h("small");
    this.button = button("", () => this.act(), { class: "small" });
    this.cancelButton = button("", () => this.cancel(), { class: "small" });
    this.row = h("li", {}, h("bdi", { class: "name" }, this.path), this.bar, this.status, h("span", { class: "row" }, this.button, this.cancelButton));
  }

  get isOpen() {
    return this.state === "running" || this.state === "waiting";
  }

  get sent() {
    return this.state === "done" ? this.file.size : (this.attempt?.sent ?? 0);
  }

  act() {
    if (this.isOpen) return this.pause();
    this.replaces ||= this.state === "exists";
    this.start();
  }

  pause() {
    this.state = "paused";
    this.attempt.controller.abort();
    draw();
  }

  /** Removes the upload from the panel, and its parts from the bucket. */
  async cancel() {
    uploads = uploads.filter((each) => each !== this);
    this.pause();
    await this.running;
    const uploadId = memory.get(this);
    if (!uploadId) return;
    await s3("DELETE", this.bucket, { key: this.key, uploadId }).catch((error) => {
      if (error.status !== 404) throw new Error(`The parts of ${this.path} could not be deleted: ${error.message}`);
    });
    memory.clear(this);
  }

  start() {
    this.running = this.runAttempt();
  }

  async runAttempt() {
    unreported.add(this);
    const attempt = new Attempt(this);
    this.attempt = attempt;
    this.state = "waiting";
    draw();
    try {
      await attempt.run();
      this.state = "done";
      dispatchEvent(new CustomEvent("stored", { detail: { bucket: this.bucket, key: this.key } }));
    } catch (error) {
      // The other parts stop, too. A paused attempt has nothing more to say: another one may run.
      attempt.controller.abort();
      if (this.attempt !== attempt || this.state === "paused") return;
      this.state = error.status === 412 ? "exists" : "failed";
      this.error = error.message;
    }
    draw();
  }

  /** Changes the row in place, so that a click never misses its button. */
  draw() {
    const { text, action } = STATES[this.state];
    this.row.className = this.state;
    this.bar.value = this.sent;
    this.status.textContent = text(this);
    const labels = [[this.button, action], [this.cancelButton, action && (this.state === "exists" ? "Skip" : "Cancel")]];
    for (const [element, label = ""] of labels) {
      element.hidden = !label;
      if (element.textContent !== label) element.textContent = label;
      element.setAttribute("aria-label", `${label} ${this.path}`);
    }
  }
}

let uploads = [];
/** The files that were added last, and those that have started since the last announcement. */
let latest = new Set();
const unreported = new Set();
let began = { at: 0, sent: 0 };
let timer = null;
let closing = null;

const title = h("strong");
const listConflicts = () => uploads.filter(({ state }) => state === "exists");
const listLatestConflicts = () => listConflicts().filter((each) => latest.has(each));
const replaceAll = button("", () => listLatestConflicts().forEach((each) => each.act()), { class: "small" });
const closeButton = button("Close", () => dismiss(), { class: "small" });
const rows = h("ul");
const more = h("small");
const panel = h("aside", { class: "uploads", "aria-label": "Uploads" }, h("div", { class: "heading" }, title, h("span", { class: "row" }, replaceAll, closeButton)), rows, more);

const total = (field) => uploads.reduce((sum, each) => sum + field(each), 0);

/**
 * Uploads pairs of a key and a `File` to a bucket with `id` and `name`. Each success causes the
 * event `stored`.
 */
export function upload(bucket, files) {
  const added = files.map(([key, file]) => new Upload(bucket, key, file));
  latest = new Set(added);
  uploads = uploads.filter(({ state }) => state !== "done").concat(added);
  began = { at: Date.now(), sent: total(({ sent }) => sent) };
  // The panel stays for these, also if one of them needs an answer.
  clearTimeout(closing);
  added.forEach((each) => each.start());
}

/** Stops everything, for the end of the session. */
export function stopUploads() {
  uploads.filter(({ isOpen }) => isOpen).forEach((each) => each.pause());
  close();
}

function close() {
  uploads = uploads.filter(({ isOpen }) => isOpen);
  panel.remove();
}

/**
 * Skips the files that wait for an answer. Paused and failed uploads keep their parts, to be
 * resumed.
 */
async function dismiss() {
  const skipped = listConflicts();
  close();
  await Promise.all(skipped.map((each) => each.cancel()));
}

/** Tells the result once nothing is open any more. */
function finish() {
  clearInterval(timer);
  timer = null;
  const ended = uploads.filter((each) => unreported.has(each));
  unreported.clear();
  const of = (wanted) => ended.filter(({ state }) => state === wanted).length;
  if (of("failed")) toast(`${count(of("failed"), "file")} could not be uploaded.`, "bad");
  else if (of("exists")) toast(`${count(of("exists"), "file already exists", "files already exist")}.`, "warning");
  else if (of("done")) toast(`${count(of("done"), "file")} uploaded.`);
  if (uploads.every(({ state }) => state === "done")) closing = setTimeout(close, 4000);
}

function draw() {
  const open = uploads.filter(({ isOpen }) => isOpen).length;
  if (!panel.isConnected) document.body.append(panel);
  if (open > 0) timer ??= setInterval(draw, 500);
  else if (timer) finish();
  if (uploads.length === 0) return panel.remove();
  const speed = ((total(({ sent }) => sent) - began.sent) / Math.max(1, Date.now() - began.at)) * 1000;
  const left = total(({ file, sent }) => file.size - sent) / speed;
  title.textContent = open === 0 ? "Uploads" : `${count(open, "file")} uploading${speed > 0 ? `, ${bytes(speed)}/s, ${duration(left)} left` : ""}`;
  closeButton.hidden = open > 0;
  const [conflicts, latestConflicts] = [listConflicts().length, listLatestConflicts().length];
  const label = latestConflicts < conflicts ? "Replace all of the last upload" : "Replace all";
  if (replaceAll.textContent !== label) replaceAll.textContent = label;
  replaceAll.hidden = conflicts < 2 || latestConflicts === 0;
  const shown = uploads.toSorted((a, b) => (a.state === "done") - (b.state === "done")).slice(0, SHOWN);
  shown.forEach((each) => each.draw());
  if (shown.some(({ row }, at) => rows.children[at] !== row) || rows.children.length !== shown.length) rows.replaceChildren(...shown.map(({ row }) => row));
  more.textContent = uploads.length > SHOWN ? `and ${uploads.length - SHOWN} more` : "";
}

addEventListener("beforeunload", (event) => {
  if (uploads.some(({ isOpen }) => isOpen)) event.preventDefault();
});
