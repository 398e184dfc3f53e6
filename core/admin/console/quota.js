// The quotas of buckets and access keys.

import { bytes, bytesOfLimit, count, givenBytes, number, parseBytes, parseWhole } from "./format.js";
import { field, h, meter } from "./ui.js";

const OBJECTS_MAX = 1e15;

/** Zero is a quota, too. */
export const hasQuota = ({ maxSize, maxObjects }) => maxSize !== null || maxObjects !== null;

export function describeLimits({ maxSize, maxObjects }) {
  return [maxSize !== null && givenBytes(maxSize), maxObjects !== null && count(maxObjects, "object")].filter(Boolean).join(", ");
}

/** The size, and a bar for each limit. */
export function showUsage(usage, { maxSize, maxObjects }) {
  return h("span", { class: "usage" },
    maxSize === null ? bytes(usage.bytes) : meter(usage.bytes, maxSize, bytesOfLimit(usage.bytes, maxSize)),
    maxObjects !== null && meter(usage.objects, maxObjects, `${number(usage.objects)} of ${count(maxObjects, "object")}`));
}

/** The names of the buckets that a key can fill despite its quota. */
export function listUncovered(buckets) {
  const isUncovered = ({ permissions, prefixes }) => !permissions.owner && (permissions.write || prefixes.some(({ write }) => write));
  return buckets.filter(isUncovered).map(({ name }) => name).sort();
}

/** The quota of a key that has one. Its usage is missing while too few nodes answer. */
export function showKeyQuota({ quotas, usage }, buckets) {
  const uncovered = listUncovered(buckets);
  return [
    usage ? showUsage(usage, quotas) : `${describeLimits(quotas)}; usage unknown`,
    uncovered.length > 0 && h("div", { class: "hint" }, `Does not cover ${uncovered.join(", ")}`),
  ];
}

/** The `fields` of a dialog, and a function that turns their values into the body of an update. */
export function buildQuotaForm(quotas) {
  const shownSize = quotas.maxSize === null ? "" : givenBytes(quotas.maxSize).replace(" ", "");
  const fields = [
    field("Maximum size", h("input", { name: "size", value: shownSize, autocomplete: "off" }), "For example, 500GB or 2TiB. Leave empty for no limit."),
    field("Maximum number of objects", h("input", { name: "objects", value: quotas.maxObjects, autocomplete: "off", inputmode: "numeric" }), "Leave empty for no limit."),
  ];
  const readChange = ({ size, objects }) => {
    // Rounding for display must not change the quota.
    const maxSize = size === shownSize ? quotas.maxSize : parseBytes(size);
    if (size !== shownSize && size.trim() && !maxSize) throw new Error(`“${size}” is not a valid size. Examples: 500GB, 2TiB.`);
    const parseCount = () => (objects.trim() ? parseWhole(objects, "The number of objects", OBJECTS_MAX) : null);
    const maxObjects = objects === String(quotas.maxObjects) ? quotas.maxObjects : parseCount();
    return { quotas: { maxSize, maxObjects } };
  };
  return { fields, readChange };
}
