// Uploads: a few requests at a time, large files in parts. An upload can be paused, and resumed after a reload.

import { ApiError, elements, s3, text, xml } from "./api.js";
import { bytes, count, crc32, duration, number, partSize, SINGLE_MAX } from "./format.js";
import { listPages } from "./operations.js";
import { button, h, toast } from "./ui.js";

/** Requests at a time. More would not fill a line better, and would make single files slower. */
const PARALLEL = 3;

const ATTEMPTS = 6;

/** Rows in the panel. Finished files make room for those that need attention. */
const SHOWN = 50;

/** The files that are added before the page can paint and take a click again. */
const ADDED_AT_ONCE = 200;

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
    const part = async (partNumber) => {
      // The browser sends a slice from the disk. If it got a buffer instead, it would block the page while it copies that.
      const body = file.slice((partNumber - 1) * size, partNumber * size);
      const checksum = crc32(new Uint8Array(await body.arrayBuffer()));
      // The upload may have been paused meanwhile.
      this.signal.throwIfAborted();
      this.upload.state = "running";
      if (parts.get(partNumber)?.checksum === checksum) {
        // It is this part of this file, and not of another one of the same name.
        this.stored += body.size;
        return;
      }
      const response = await this.send({ uploadId, partNumber }, body, { "x-amz-checksum-crc32": checksum });
      parts.set(partNumber, { etag: response.getResponseHeader("etag"), checksum });
    };
    const numbers = Array.from({ length: Math.ceil(file.size / size) }, (_, at) => at + 1);
    await Promise.all(numbers.map((partNumber) => limit(this.signal, () => part(partNumber))));
    const list = numbers.map((partNumber) => {
      const { etag, checksum } = parts.get(partNumber);
      return xml("Part", [xml("PartNumber", partNumber), xml("ETag", etag), xml("ChecksumCRC32", checksum)]);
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

/**
 * The uploads of the panel. A folder may have a hundred thousand files, so each change of a state
 * updates these sets and sums, and nothing that happens for each file reads all uploads.
 */
const uploads = {
  unfinished: new Set(),
  done: new Set(),
  /** Those that wait or run. */
  open: new Set(),
  /** Those that wait for their attempt, in order. */
  queue: new Set(),
  conflicts: new Set(),
  /** The conflicts among the files that were added last. */
  latestConflicts: new Set(),
  /** The results since the last announcement, by state. */
  ended: { done: new Set(), exists: new Set(), failed: new Set() },
  openBytes: 0,
  doneBytes: 0,
};

/** The attempts that have not ended yet. */
const attempts = new Set();

function setMember(set, item, isMember) {
  if (isMember) set.add(item);
  else set.delete(item);
}

class Upload {
  #state = "paused";

  /** `batch` is the same for all files that were added together. */
  constructor(bucket, key, file, batch) {
    Object.assign(this, { bucket: bucket.id, key, file, batch, replaces: false, error: null, attempt: null });
    // The panel outlasts the folder, and may have uploads to several buckets.
    this.path = `${bucket.name}/${key}`;
  }

  get state() {
    return this.#state;
  }

  /** The state `removed` takes it out of the panel. */
  set state(state) {
    if (this.isOpen) uploads.openBytes -= this.file.size;
    this.#state = state;
    if (this.isOpen) uploads.openBytes += this.file.size;
    if (state === "done") uploads.doneBytes += this.file.size;
    setMember(uploads.unfinished, this, state !== "done" && state !== "removed");
    setMember(uploads.done, this, state === "done");
    setMember(uploads.open, this, this.isOpen);
    setMember(uploads.conflicts, this, state === "exists");
    setMember(uploads.latestConflicts, this, state === "exists" && this.batch === latestBatch);
    for (const [name, set] of Object.entries(uploads.ended)) setMember(set, this, name === state);
    if (!this.isOpen) uploads.queue.delete(this);
  }

  get isOpen() {
    return this.state === "running" || this.state === "waiting";
  }

  get sent() {
    return this.state === "done" ? this.file.size : (this.attempt?.sent ?? 0);
  }

  act() {
    if (this.isOpen) return this.stop("paused");
    this.replaces ||= this.state === "exists";
    this.enqueue();
  }

  stop(state) {
    this.state = state;
    this.attempt?.controller.abort();
  }

  /** Removes the upload from the panel, and its parts from the bucket. */
  async cancel() {
    this.stop("removed");
    if (this.file.size <= SINGLE_MAX) return;
    await this.running;
    const uploadId = memory.get(this);
    if (!uploadId) return;
    await s3("DELETE", this.bucket, { key: this.key, uploadId }).catch((error) => {
      if (error.status !== 404) throw new Error(`The parts of ${this.path} could not be deleted: ${error.message}`);
    });
    memory.clear(this);
  }

  enqueue() {
    this.state = "waiting";
    uploads.queue.add(this);
    startAttempts();
  }

  async runAttempt() {
    const attempt = new Attempt(this);
    this.attempt = attempt;
    attempts.add(attempt);
    try {
      await attempt.run();
      if (this.state !== "removed") this.state = "done";
      dispatchEvent(new CustomEvent("stored", { detail: { bucket: this.bucket, key: this.key } }));
    } catch (error) {
      // A paused attempt has nothing more to say: another one may run.
      if (!attempt.signal.aborted) {
        this.error = error.message;
        this.state = error.status === 412 ? "exists" : "failed";
      }
      // The other parts stop, too.
      attempt.controller.abort();
    }
    attempts.delete(attempt);
    startAttempts();
    if (uploads.open.size === 0 && timer) draw();
  }

  #createRow() {
    this.bar = h("progress", { max: Math.max(1, this.file.size), "aria-label": this.path });
    this.status = h("small");
    this.button = panelButton("", () => this.act());
    this.cancelButton = panelButton("", () => this.cancel());
    return h("li", {}, h("bdi", { class: "name" }, this.path), this.bar, this.status, h("span", { class: "row" }, this.button, this.cancelButton));
  }

  /** Changes the row in place, so that a click never misses its button. */
  draw() {
    const { text, action } = STATES[this.state];
    this.row ??= this.#createRow();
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

function startAttempts() {
  for (const upload of uploads.queue) {
    if (attempts.size >= PARALLEL) return;
    uploads.queue.delete(upload);
    upload.running = upload.runAttempt();
  }
}

/** The calls of `upload` that are still adding their files. */
const growingBatches = new Set();
let latestBatch = null;
let began = { at: 0, sent: 0 };
let timer = null;
let closing = null;

/** The panel shows the effect at once, also of an action that waits for the node. */
const panelButton = (label, action) => button(label, () => {
  const result = action();
  draw();
  return result;
}, { class: "small" });

const title = h("strong");
const replaceAll = panelButton("", () => [...uploads.latestConflicts].forEach((each) => each.act()));
const cancelAllButton = panelButton("Cancel all", cancelAll);
const closeButton = button("Close", dismiss, { class: "small" });
const rows = h("ul");
const more = h("small");
export const uploadPanel = h("aside", { class: "uploads", "aria-label": "Uploads", tabindex: -1 },
  h("div", { class: "heading" }, title, h("span", { class: "row" }, replaceAll, cancelAllButton, closeButton)), rows, more);

/** The bytes that the running uploads have sent. */
const countBytesUnderWay = () => attempts.values().filter(({ signal }) => !signal.aborted).reduce((sum, { sent }) => sum + sent, 0);

/**
 * Uploads to a bucket with `id` and `name`. `files` yields pairs of a path below `prefix` and a
 * `File`. Each success causes the event `stored`. Resolves once all are in the queue, with false if
 * the user has cancelled them before.
 */
export async function upload(bucket, prefix, files) {
  const batch = {};
  latestBatch = batch;
  uploads.latestConflicts.clear();
  uploads.done.clear();
  began = { at: Date.now(), sent: uploads.doneBytes + countBytesUnderWay() };
  // The panel stays for these, also if one of them needs an answer.
  clearTimeout(closing);
  growingBatches.add(batch);
  let added = 0;
  try {
    for await (const [path, file] of files) {
      if (!growingBatches.has(batch)) return false;
      new Upload(bucket, prefix + path, file, batch).enqueue();
      added += 1;
      if (added === 1) draw();
      if (added % ADDED_AT_ONCE === 0) await new Promise((resolve) => setTimeout(resolve));
    }
    return true;
  } finally {
    growingBatches.delete(batch);
    draw();
  }
}

/** Stops everything, for the end of the session. */
export function stopUploads() {
  growingBatches.clear();
  for (const each of uploads.open) each.stop("paused");
  close();
}

async function cancelAll() {
  growingBatches.clear();
  const stored = uploads.ended.done.size;
  uploads.ended.done.clear();
  const cancellations = [...uploads.unfinished].map((each) => each.cancel());
  toast(`Cancelled. ${count(stored, "file was", "files were")} already uploaded.`, "warning");
  await Promise.all(cancellations);
}

/** Paused and failed uploads keep their parts, to be resumed. */
function close() {
  for (const each of [...uploads.unfinished, ...uploads.done]) each.state = "removed";
  draw();
}

/** Skips the files that wait for an answer. */
async function dismiss() {
  const skipped = [...uploads.conflicts];
  close();
  await Promise.all(skipped.map((each) => each.cancel()));
}

/** Tells the result once nothing is open any more. */
function finish() {
  clearInterval(timer);
  timer = null;
  const { done, exists, failed } = uploads.ended;
  if (failed.size > 0) toast(`${count(failed.size, "file")} could not be uploaded.`, "bad");
  else if (exists.size > 0) toast(`${count(exists.size, "file already exists", "files already exist")}.`, "warning");
  else if (done.size > 0) toast(`${count(done.size, "file")} uploaded.`);
  for (const set of [done, exists, failed]) set.clear();
  if (uploads.unfinished.size === 0) closing = setTimeout(close, 4000);
}

function describeProgress() {
  const underWay = countBytesUnderWay();
  const speed = ((uploads.doneBytes + underWay - began.sent) / Math.max(1, Date.now() - began.at)) * 1000;
  const rate = speed > 0 ? `, ${bytes(speed)}/s, ${duration((uploads.openBytes - underWay) / speed)} left` : "";
  return `${count(uploads.open.size, "file")} uploading${rate}`;
}

function drawRows() {
  const shown = [uploads.unfinished, uploads.done].values().flatMap((set) => set).take(SHOWN).toArray();
  shown.forEach((each) => each.draw());
  if (shown.some(({ row }, at) => rows.children[at] !== row) || rows.children.length !== shown.length) rows.replaceChildren(...shown.map(({ row }) => row));
  const unlisted = uploads.unfinished.size + uploads.done.size - shown.length;
  more.textContent = unlisted > 0 ? `and ${number(unlisted)} more` : "";
}

function draw() {
  const isBusy = uploads.open.size > 0 || growingBatches.size > 0;
  const focused = uploadPanel.contains(document.activeElement) ? document.activeElement : null;
  if (isBusy) timer ??= setInterval(draw, 500);
  else if (timer) finish();
  if (uploads.unfinished.size + uploads.done.size === 0) {
    uploadPanel.remove();
    if (focused) document.querySelector("main").focus({ preventScroll: true });
    return;
  }
  if (!uploadPanel.isConnected) document.body.append(uploadPanel);
  title.textContent = isBusy ? describeProgress() : "Uploads";
  closeButton.hidden = isBusy;
  cancelAllButton.hidden = !isBusy || uploads.unfinished.size < 2;
  const label = uploads.latestConflicts.size < uploads.conflicts.size ? "Replace all of the last upload" : "Replace all";
  if (replaceAll.textContent !== label) replaceAll.textContent = label;
  replaceAll.hidden = uploads.conflicts.size < 2 || uploads.latestConflicts.size === 0;
  drawRows();
  // Its button may have moved, or be gone.
  if (focused) (focused.isConnected && !focused.hidden ? focused : uploadPanel).focus({ preventScroll: true });
}

addEventListener("beforeunload", (event) => {
  if (uploads.open.size > 0) event.preventDefault();
});
