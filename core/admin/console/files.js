// The objects of a bucket, as files in folders.

import { download, keySession, objectLink, permits, saveUrl } from "./api.js";
import { bucketName, isGranted, loadBucket } from "./buckets.js";
import { acceptDrops } from "./drop.js";
import { baseName, bytes, checkPath, count, folders, number, sorted, time } from "./format.js";
import { drawIcon, guessKind } from "./icons.js";
import { confirmDeletion, openObject } from "./object.js";
import { archiveEntries, createFolder, deleteEntries, folderEntry, hasKeysBelow, listPages } from "./operations.js";
import { restoreEntries } from "./restore.js";
import { badge, button, checkbox, dialog, failed, field, h, jumpButton, link, showWork, toast } from "./ui.js";
import { undoDeletions } from "./undo.js";
import { upload, uploadPanel } from "./upload.js";

/** The entries that are loaded without asking. S3 sorts only by name, so other orders need all of them. */
const LOADED = 10000;

/** The entries on the screen. With many more, each change of the table would take seconds. */
const SHOWN = 200;

/** The grid loads whole pictures, so it leaves out larger ones. */
const THUMBNAIL_MAX = 20 * 1024 * 1024;

const VIEW = "mews-view";

/** The bucket in which “Show deleted” is on. It stays on from one folder to the next. */
let bucketWithDeleted = null;

const folderUrl = (bucket, prefix) => `#/files/${bucket}${prefix ? `/${encodeURIComponent(prefix)}` : ""}`;

/** Names from macOS have decomposed accents, unlike typed text. */
const foldName = (name) => name.normalize().toLowerCase();

/** Returns a function that tells, for ascending folders, whether each has only deleted files. */
function findDeletedFolders(bucket, prefix, signal) {
  const pages = listPages(bucket, { prefix, delimiter: "/", signal });
  const present = new Set();
  let [last, hasMore] = ["", true];
  return async (folder) => {
    while (hasMore && last < folder) {
      const { value } = await pages.next();
      hasMore = value.hasMore;
      for (const { key, isFolder } of value.entries) {
        if (isFolder) present.add(key);
        if (key > last) last = key;
      }
    }
    return !present.has(folder);
  };
}

/** The pages of a folder's keys that begin with `start`. An access key that may not list them sees the ways to its own prefixes. */
async function* listFolder({ bucket, prefix, deleted }, start, signal) {
  let listed = [start];
  if (bucket.grants && !isGranted(bucket, "read", start)) {
    const below = bucket.grants.prefixes.filter((grant) => grant.prefix.startsWith(start));
    const readable = below.filter((grant) => grant.read && !grant.prefix.includes("/", start.length)).map((grant) => grant.prefix);
    listed = readable.filter((each) => !readable.some((other) => other !== each && each.startsWith(other)));
    const ways = below.map((grant) => grant.prefix.slice(0, grant.prefix.indexOf("/", start.length) + 1)).filter(Boolean);
    yield { entries: [...new Set(ways)].map(folderEntry), hasMore: false };
  }
  for (const each of listed) {
    const isDeletedFolder = deleted && findDeletedFolders(bucket.id, each, signal);
    for await (const { entries, hasMore } of listPages(bucket.id, { prefix: each, delimiter: "/", versions: deleted, signal })) {
      for (const entry of deleted ? entries.filter(({ isFolder }) => isFolder) : []) entry.isDeleted = await isDeletedFolder(entry.key);
      // The key of the folder itself is only a marker, unless it has data.
      const isShown = ({ key, size, isFolder, isLatest }) => (key !== prefix || size > 0) && (isFolder || isLatest);
      yield { entries: entries.filter(isShown), hasMore };
    }
  }
}

class Folder {
  constructor(context, bucket, prefix) {
    Object.assign(this, { context, bucket, prefix, entries: [], hasMore: false, search: "", deleted: bucketWithDeleted === bucket.id, sort: ["name", false], selected: new Set() });
    Object.assign(this, { limit: LOADED, first: 0, deselected: 0, isGrid: localStorage.getItem(VIEW) === "grid", mayWrite: isGranted(bucket, "write", prefix) });
    // `entries` has the matches of the search among these two maps: the folder's first entries, and those of `searchByPrefix`.
    Object.assign(this, { loaded: new Map(), prefixMatches: new Map(), hasAllPrefixMatches: false });
    this.body = h("div", { class: "files", "aria-live": "off", tabindex: -1 });
    this.selection = h("div", { class: "selection row" });
    this.jump = jumpButton("Go to the actions", () => this.selection);
    this.thumbnails = new IntersectionObserver((all) => all.filter(({ isIntersecting }) => isIntersecting).forEach(({ target }) => this.loadThumbnail(target)));
    context.signal.addEventListener("abort", () => this.thumbnails.disconnect());
    // An upload may have begun on an earlier visit to the folder.
    const onstored = ({ detail }) => detail.bucket === bucket.id && detail.key.startsWith(prefix) && this.stored();
    addEventListener("stored", onstored, { signal: context.signal });
  }

  /** Lists the folder up to the limit. With `onfirst`, the first page is shown while the others load. */
  async load(onfirst) {
    // A slower answer to an earlier listing must not replace this one.
    this.loading?.abort();
    this.loading = new AbortController();
    const signal = AbortSignal.any([this.loading.signal, this.context.signal]);
    const found = new Map();
    const show = (hasMore, isLoading) => {
      Object.assign(this, { hasMore, isLoading, loaded: found });
      this.runSearch();
    };
    this.body.setAttribute("aria-busy", "true");
    try {
      for await (const { entries, hasMore } of listFolder(this, this.prefix, signal)) {
        const isFirst = found.size === 0;
        for (const entry of entries) found.set(entry.key, entry);
        if (hasMore && found.size >= this.limit) return show(true, false);
        if (hasMore && isFirst && onfirst) {
          show(true, true);
          onfirst();
        }
      }
      show(false, false);
    } finally {
      if (!signal.aborted) this.body.removeAttribute("aria-busy");
      // A later page has failed.
      if (!signal.aborted && this.isLoading && found.size > 0) show(true, false);
    }
  }

  /** Filters the loaded entries at once. If the folder has more, or the text is a path, asks the node after a pause in the typing. */
  runSearch() {
    this.searching?.abort();
    this.searching = new AbortController();
    const signal = AbortSignal.any([this.searching.signal, this.context.signal]);
    Object.assign(this, { prefixMatches: new Map(), hasAllPrefixMatches: false });
    this.showMatches();
    const needsNode = this.hasMore || this.search.includes("/");
    if (this.search && needsNode && !this.isLoading) setTimeout(() => this.searchByPrefix(signal).catch(failed), 200);
  }

  /** S3 finds the exact beginning of a name in a folder of any size. */
  async searchByPrefix(signal) {
    const found = new Map();
    let isComplete = true;
    for await (const { entries, hasMore } of listFolder(this, this.prefix + this.search, signal)) {
      for (const entry of entries) found.set(entry.key, entry);
      isComplete = !hasMore;
      if (hasMore && found.size >= this.limit) break;
    }
    signal.throwIfAborted();
    Object.assign(this, { prefixMatches: found, hasAllPrefixMatches: isComplete });
    this.showMatches();
  }

  showMatches() {
    const wanted = foldName(this.search);
    const matches = new Map([...[...this.loaded].filter(([, { name }]) => foldName(name).includes(wanted)), ...this.prefixMatches]);
    this.entries = sorted([...matches.values()], ...this.sort);
    // No action may reach a file that is out of sight.
    const kept = new Set([...this.selected].filter((key) => matches.has(key)));
    this.deselected = this.search ? this.deselected + this.selected.size - kept.size : 0;
    this.selected = kept;
    this.draw();
  }

  /** Resolves once there is something to show. */
  open = () => new Promise((resolve, reject) => this.load(resolve).then(resolve, (error) => (this.hasMore ? failed(error) : reject(error))));

  reload = () => (this.context.signal.aborted ? null : this.load().catch(failed));

  /** After an upload. Many small files cause one listing, not one each. */
  stored = () => {
    this.later ??= setTimeout(() => {
      this.later = null;
      // A large folder would never finish loading.
      this.body.hasAttribute("aria-busy") ? this.stored() : this.reload();
    }, 1000);
  };

  add(files) {
    return upload({ id: this.bucket.id, name: bucketName(this.bucket) }, this.prefix, files);
  }

  async addDropped({ files, emptyFolders }) {
    if (!(await this.add(files)) || emptyFolders.length === 0) return;
    for (const path of emptyFolders) await createFolder(this.bucket.id, this.prefix + path);
    toast(`${count(emptyFolders.length, "empty folder")} added.`);
    this.stored();
  }

  async newFolder() {
    const body = field("Name", h("input", { name: "name", autocomplete: "off" }));
    const submit = async ({ name }) => {
      if (!name.trim() || name.includes("/")) throw new Error("Enter a name without a slash.");
      checkPath(name.trim());
      const key = `${this.prefix}${name.trim()}/`;
      // Most folders have no key of their own.
      if ((await hasKeysBelow(this.bucket.id, key)) || !(await createFolder(this.bucket.id, key))) throw new Error("A folder with this name already exists.");
    };
    if (await dialog({ title: "Create a folder", body, action: "Create", submit })) this.reload();
  }

  get chosen() {
    return this.entries.filter(({ key }) => this.selected.has(key));
  }

  /** One file as it is; several, or a folder, as a ZIP archive. */
  async download() {
    const { bucket, prefix, chosen } = this;
    if (chosen.length === 1 && !chosen[0].isFolder && !chosen[0].isDeleted) return download(bucket.id, chosen[0].key);
    const { archive, notes, notesPath } = await showWork("Creating the ZIP archive", (progress) => archiveEntries(bucket.id, prefix, chosen, progress));
    const name = (chosen.length === 1 ? chosen[0].name : baseName(prefix)).replace(/\/$/, "") || bucketName(bucket);
    const url = URL.createObjectURL(archive);
    saveUrl(url, `${name}.zip`);
    // The browser needs it until the download has begun.
    setTimeout(() => URL.revokeObjectURL(url), 60000);
    if (notes.length === 0) return;
    const body = [h("ul", {}, notes.slice(0, 10).map((note) => h("li", {}, note))), h("p", {}, `See ${notesPath} in the archive for the full list.`)];
    await dialog({ title: `${count(notes.length, "file")} left out or renamed`, body, cancel: "Close" });
  }

  async delete() {
    const chosen = this.chosen.filter(({ isDeleted }) => !isDeleted);
    if (chosen.length === 0) return toast("The selected files are already deleted.", "warning");
    const what = chosen.length === 1 ? `“${chosen[0].name}”` : count(chosen.length, "entry", "entries");
    const warning = chosen.some(({ isFolder }) => isFolder) ? "All objects in the selected folders will also be deleted. " : "";
    // Each scope costs its undo a request.
    const isWholeFolder = chosen.length > SHOWN && chosen.length === this.loaded.size && !this.hasMore && !this.search;
    const scopes = isWholeFolder ? [{ prefix: this.prefix }] : chosen.map(({ key, isFolder }) => (isFolder ? { prefix: key } : { key }));
    const deleteChosen = async (progress) => `${count(await deleteEntries(this.bucket.id, chosen, progress), "object")} deleted.`;
    if (await confirmDeletion(this.bucket, { title: `Delete ${what}?`, warning, scopes, refresh: this.reload }, deleteChosen)) this.reload();
  }

  async restore() {
    await restoreEntries(this.bucket.id, this.chosen).finally(this.reload);
  }

  async undo() {
    const { bucket, prefix } = this;
    if (await undoDeletions(bucket.id, bucketName(bucket), { prefix })) this.reload();
  }

  toggle(keys, box) {
    this.deselected = 0;
    for (const key of keys) box.checked ? this.selected.add(key) : this.selected.delete(key);
    (box.closest("label") ?? box).after(this.jump);
    this.drawSelection();
  }

  /** Changes the page in place, so that a click costs the same in every folder. */
  drawSelection() {
    const { entries, selected } = this;
    for (const [key, box] of this.boxes) box.checked = selected.has(key);
    this.all.checked = entries.length > 0 && selected.size === entries.length;
    this.all.indeterminate = selected.size > 0 && !this.all.checked;
    const mayWrite = this.chosen.some(({ key }) => isGranted(this.bucket, "write", key));
    this.selection.hidden = selected.size === 0;
    this.jump.hidden = selected.size === 0;
    this.selection.replaceChildren(...[
      h("span", { role: "status" }, `${number(selected.size)} selected${this.all.checked && this.hasMore ? ", not the whole folder" : ""}`),
      button("Download", () => this.download()),
      mayWrite && this.deleted && button("Restore", () => this.restore()),
      mayWrite && button("Delete", () => this.delete(), { class: "danger" }),
    ].filter(Boolean));
  }

  heading(label, name, className) {
    const [current, descending] = this.sort;
    const order = current === name ? (descending ? "descending" : "ascending") : undefined;
    const sort = () => {
      this.sort = [name, current === name && !descending];
      this.entries = sorted(this.entries, ...this.sort);
      this.first = 0;
      this.draw();
    };
    const arrow = order && h("span", { "aria-hidden": "true" }, descending ? " ↓" : " ↑");
    return h("th", { scope: "col", "aria-sort": order, class: className }, button([label, arrow].filter(Boolean), sort, { class: "link", id: `sort-${name}` }));
  }

  selectBox({ key, name }) {
    const box = h("input", { type: "checkbox", "aria-label": `Select ${name}`, id: `select-${key}`, onchange: (event) => this.toggle([key], event.target) });
    this.boxes.set(key, box);
    return box;
  }

  /** The link or button that opens an entry. */
  opener(entry, content) {
    if (entry.isFolder) return link(content, folderUrl(this.bucket.id, entry.key), { class: "entry" });
    const open = () => openObject(this.bucket, entry, this.entries.filter(({ isFolder }) => !isFolder), this.reload);
    return button(content, open, { class: "link entry", id: `open-${entry.key}` });
  }

  row(entry) {
    const { name, isFolder, isDeleted, size, modified } = entry;
    return h("tr", {},
      h("td", { class: "select" }, this.selectBox(entry)),
      h("th", { scope: "row" }, this.opener(entry, [drawIcon(entry), h("span", {}, name)]), isDeleted && [" ", badge("deleted", "bad")]),
      h("td", { class: "number" }, !isFolder && !isDeleted && bytes(size)),
      h("td", { class: "time" }, !isFolder && time(modified)));
  }

  tile(entry) {
    const picture = h("span", { class: "thumbnail", "data-key": entry.key }, drawIcon(entry));
    if (guessKind(entry) === "picture" && !entry.isDeleted && entry.size <= THUMBNAIL_MAX) this.thumbnails.observe(picture);
    return h("li", { title: entry.name }, this.selectBox(entry), this.opener(entry, [picture, h("span", { class: "name" }, entry.name)]), entry.isDeleted && badge("deleted", "bad"));
  }

  /** The icon stays if the picture cannot be shown. Opening the file tells why. */
  loadThumbnail(element) {
    this.thumbnails.unobserve(element);
    const onload = ({ target }) => element.replaceChildren(target);
    objectLink(this.bucket.id, element.dataset.key).then((src) => h("img", { onload, alt: "", decoding: "async", src }), console.info);
  }

  describeEmpty() {
    if (this.search && this.loaded.size > 0) return `No match for “${this.search}”.`;
    if (!isGranted(this.bucket, "read", this.prefix)) return `This access key does not have permission to list this folder.${this.mayWrite ? " You can still upload files here." : ""}`;
    return `This folder is empty.${this.mayWrite ? " Drop files here, or use the buttons above." : ""}`;
  }

  /** Says which entries the search, the order and the selection cover. */
  coverage() {
    const loaded = count(this.loaded.size, "entry", "entries");
    if (this.isLoading) return h("p", { class: "hint" }, `Loaded the first ${loaded}. Loading more…`);
    if (this.search.includes("/") && this.hasAllPrefixMatches) return h("p", { class: "hint" }, `Searched for paths that begin exactly with “${this.search}”.`);
    if (!this.hasMore) return this.search && h("p", { class: "hint" }, `Searched this folder's ${loaded}, but not inside subfolders.`);
    const loadMore = () => {
      this.limit = this.loaded.size + LOADED;
      return this.load();
    };
    const rest = this.hasAllPrefixMatches ? ` Of the rest, only names that begin exactly with “${this.search}” are shown.` : "";
    const text = this.search
      ? `Searched only this folder's first ${loaded}, and not inside subfolders.${rest}`
      : `This folder has more than ${loaded}. Sorting and “Select all” apply only to those loaded so far.`;
    return h("p", { class: "row warning" }, text, button(`Load ${number(LOADED)} more`, loadMore, { class: "small" }));
  }

  pager() {
    const { first, entries: { length } } = this;
    const turn = (label, to) => button(label, () => {
      this.first = to;
      this.draw();
      scrollTo(0, 0);
    }, { class: "small", id: `page-${label}`, disabled: to < 0 || to >= length });
    if (length <= SHOWN) return h("p", { class: "hint" }, count(length, "entry", "entries"));
    return h("p", { class: "row" }, turn("Previous", first - SHOWN), `${number(first + 1)} to ${number(Math.min(length, first + SHOWN))} of ${number(length)}`, turn("Next", first + SHOWN));
  }

  draw() {
    const focused = this.body.contains(document.activeElement) ? document.activeElement.id : null;
    const { entries } = this;
    if (this.first >= entries.length) this.first = 0;
    const shown = entries.slice(this.first, this.first + SHOWN);
    this.thumbnails.disconnect();
    this.boxes = new Map();
    this.all = h("input", { type: "checkbox", "aria-label": "Select all", id: "select-all", onchange: (event) => this.toggle(entries.map(({ key }) => key), event.target) });
    const grid = () => [h("label", { class: "checkbox" }, this.all, "Select all"), h("ul", { class: "gallery" }, shown.map((entry) => this.tile(entry)))];
    const table = () => [h("div", { class: "table" }, h("table", {},
      h("thead", {}, h("tr", {}, h("th", { class: "select" }, this.all), this.heading("Name", "name"), this.heading("Size", "size", "number"), this.heading("Modified", "modified", "time"))),
      h("tbody", {}, shown.map((entry) => this.row(entry)))))];
    const content = entries.length === 0 ? [h("p", { class: "empty" }, this.describeEmpty())] : [...(this.isGrid ? grid() : table()), this.pager()];
    const deselection = this.deselected > 0 &&
      h("p", { class: "warning", role: "status" }, `The search has hidden and deselected ${count(this.deselected, "entry", "entries")}.`);
    this.body.replaceChildren(...[this.coverage(), deselection, ...content, this.selection].filter(Boolean));
    this.drawSelection();
    // The focused entry may be gone. The keyboard then continues in the list, and not at the top of the page.
    if (focused !== null) (document.getElementById(focused) ?? this.body).focus({ preventScroll: true });
  }

  toolbar() {
    const pick = (properties) => {
      const input = h("input", { type: "file", multiple: true, hidden: true, ...properties });
      input.addEventListener("change", () => {
        this.add([...input.files].values().map((file) => [file.webkitRelativePath || file.name, file])).catch(failed);
        if (properties.webkitdirectory) toast("Browsers leave out empty folders here. To keep them, drop the folder onto the page.", "plain");
        input.value = "";
      });
      return input;
    };
    const [files, folder] = [pick({ id: "pick-files" }), pick({ webkitdirectory: true })];
    const search = h("input", { type: "search", placeholder: "Name contains…", "aria-label": "Search in this folder", autocomplete: "off" });
    search.addEventListener("input", () => {
      Object.assign(this, { search: search.value.trim(), first: 0 });
      this.runSearch();
    });
    const showDeleted = ({ target }) => {
      this.deleted = target.checked;
      bucketWithDeleted = this.deleted ? this.bucket.id : null;
      this.reload();
    };
    const showGrid = ({ target }) => {
      this.isGrid = target.checked;
      localStorage.setItem(VIEW, this.isGrid ? "grid" : "list");
      this.draw();
    };
    return h("div", { class: "toolbar" },
      this.mayWrite && h("span", { class: "row" }, files, folder,
        button("Upload files", () => files.click(), { class: "primary" }),
        button("Upload a folder", () => folder.click()),
        jumpButton("Go to the uploads", () => uploadPanel, "to-uploads"),
        button("New folder", () => this.newFolder()),
        this.bucket.undoReach && permits("UndoDeletions") && button("Undo deletions", () => this.undo())),
      h("span", { class: "row filters" }, search,
        checkbox("Grid", "grid", this.isGrid, showGrid),
        this.bucket.versioning && checkbox("Show deleted", "deleted", this.deleted, showDeleted)));
  }
}

export async function show(context) {
  // A typed address may have plain slashes, and lack the last one.
  const [id, ...segments] = context.path;
  const prefix = segments.join("/").replace(/[^/]$/, "$&/");
  const bucket = await loadBucket(id, context);
  const name = bucketName(bucket);
  context.setTitle(prefix ? `${baseName(prefix)} – ${name}` : name);
  const folder = new Folder(context, bucket, prefix);
  await folder.open();
  const path = [{ name, prefix: "" }, ...folders(prefix)];
  const crumb = ({ name, prefix }, at) => [" / ", at === path.length - 1 ? h("span", { "aria-current": "page" }, name) : link(name, folderUrl(id, prefix))];
  const area = h("div", { class: "drop" },
    h("div", { class: "heading" },
      h("h1", {}, link("Buckets", "#/buckets"), path.map(crumb)),
      !keySession.get() && link("Settings", `#/bucket/${id}`, { class: "button" })),
    folder.toolbar(), folder.body);
  acceptDrops(area, context.signal, (drop) => folder.addDropped(drop));
  return area;
}
