// Files and folders that are dropped onto the page.

import { failed } from "./ui.js";

/** The `files` of a drop, each with its path inside dropped folders, and its `emptyFolders`. */
async function readDrop(items) {
  const [files, emptyFolders] = [[], []];
  const walk = async (entry, parent) => {
    const path = parent + entry.name;
    if (entry.isFile) {
      files.push([path, await new Promise((resolve, reject) => entry.file(resolve, reject))]);
      return;
    }
    const reader = entry.createReader();
    const readBatch = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    let batch = await readBatch();
    if (batch.length === 0) emptyFolders.push(`${path}/`);
    for (; batch.length > 0; batch = await readBatch()) {
      for (const each of batch) await walk(each, `${path}/`);
    }
  };
  // The browser empties the items once the event has been handled.
  const entries = Array.from(items, (item) => item.webkitGetAsEntry()).filter(Boolean);
  for (const entry of entries) await walk(entry, "");
  return { files, emptyFolders };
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
  listen("drop", ({ dataTransfer }) => readDrop(dataTransfer.items).then(accept).catch(failed));
}
