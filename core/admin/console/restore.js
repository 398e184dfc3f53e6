// Restores deleted files and folders of a bucket with versions.

import { count, number, timeWithSeconds } from "./format.js";
import { listRestorable, restoreObjects } from "./operations.js";
import { checkbox, dialog, h, showWork, toast } from "./ui.js";

/** A longer pause separates two deletions. Listings have whole seconds. */
const PAUSE_MS = 2000;

/** The last of this many groups also takes all earlier deletions. */
const GROUPS_MAX = 10;

const NAMED_MAX = 10;

/** The objects by their deletion, newest first. */
function groupByDeletion(objects) {
  const groups = [];
  for (const object of objects.toSorted((a, b) => Date.parse(b.deleted) - Date.parse(a.deleted))) {
    const later = groups.at(-1)?.at(-1);
    const isApart = !later || Date.parse(later.deleted) - Date.parse(object.deleted) > PAUSE_MS;
    if (isApart && groups.length < GROUPS_MAX) groups.push([]);
    groups.at(-1).push(object);
  }
  return groups;
}

function offerGroup(group, at) {
  const [first, last] = [group.at(-1), group[0]].map(({ deleted }) => timeWithSeconds(deleted));
  const period = first === last ? `at ${last}` : `from ${first} to ${last}`;
  const names = group.slice(0, NAMED_MAX).map(({ key }) => h("li", {}, h("bdi", {}, key)));
  return h("div", {},
    checkbox(`${count(group.length, "object")} deleted ${period}`, String(at), at === 0),
    h("ul", { class: "hint" }, names, group.length > NAMED_MAX && h("li", {}, `and ${number(group.length - NAMED_MAX)} more`)));
}

/**
 * A folder also contains the files that were deleted or renamed on purpose, before the accident.
 */
function chooseDeletions(objects) {
  const groups = groupByDeletion(objects);
  return dialog({
    title: "Restore deleted files",
    action: "Restore",
    body: [groups.length > 1 && h("p", {}, "These files were deleted at different times. Choose the deletions to revert."), groups.map(offerGroup)],
    submit: (values) => {
      const chosen = groups.filter((_, at) => values[at]).flat();
      if (chosen.length === 0) throw new Error("Choose at least one deletion.");
      return chosen;
    },
  });
}

/** Restores files at once, and the contents of folders after a plan. */
export async function restoreEntries(bucket, entries) {
  const found = await showWork("Looking for deleted files", ({ signal }) => listRestorable(bucket, entries, signal));
  if (found.length === 0) return toast("The selection contains no deleted file that has a version to restore.", "warning");
  const named = new Set(entries.filter(({ isFolder }) => !isFolder).map(({ key }) => key));
  const { files = [], inFolders } = Object.groupBy(found, ({ key }) => (named.has(key) ? "files" : "inFolders"));
  const chosen = inFolders ? await chooseDeletions(inFolders) : [];
  if (!chosen) return;
  const objects = files.concat(chosen);
  await showWork("Restoring", (progress) => restoreObjects(bucket, objects, progress));
  toast(`${count(objects.length, "object")} restored.`);
}
