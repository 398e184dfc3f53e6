// Files and folders that are dropped onto the page.

import { failed } from "./ui.js";

/** Yields the path and the `File` of each file in an entry, and adds its `emptyFolders`. */
async function* walkEntry(entry, parent, emptyFolders) {
  const path = parent + entry.name;
  if (entry.isFile) {
    yield [path, await new Promise((resolve, reject) => entry.file(resolve, reject))];
    return;
  }
  const reader = entry.createReader();
  const readBatch = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
  let batch = await readBatch();
  if (batch.length === 0) emptyFolders.push(`${path}/`);
  for (; batch.length > 0; batch = await readBatch()) {
    for (const each of batch) yield* walkEntry(each, `${path}/`, emptyFolders);
  }
}

/** The `files` of a drop, which are read as they are needed. Afterwards, it has its `emptyFolders`. */
function readDrop(items) {
  // The browser empties the items once the event has been handled.
  const entries = Array.from(items, (item) => item.webkitGetAsEntry()).filter(Boolean);
  const emptyFolders = [];
  async function* walkEntries() {
    for (const entry of entries) yield* walkEntry(entry, "", emptyFolders);
  }
  return { files: walkEntries(), emptyFolders };
}

/**
 * Passes drops anywhere on the page to `accept`, until `signal` aborts. `area` shows the target.
 */
export function acceptDrops(area, signal, accept) {
  const listen = (type, handle) => document.addEventListener(type, (event) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    // The browser would otherwise open the file.
    event.preventDefault();
    const isCovered = Boolean(document.querySelector("dialog[open]"));
    if (isCovered) event.dataTransfer.dropEffect = "none";
    area.classList.toggle("dropping", type === "dragover" && !isCovered);
    if (!isCovered) handle?.(event);
  }, { signal });
  listen("dragover");
  listen("dragleave");
  listen("drop", ({ dataTransfer }) => accept(readDrop(dataTransfer.items)).catch(failed));
}
