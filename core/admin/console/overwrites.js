// The overwrites that an undo leaves in place, by the hour. `KeptOverwrites` in the Admin API's crate makes the same decisions for `mews undo`.

const HOUR_MS = 60 * 60 * 1000;

/** The number of busiest hours that a plan lists. */
const BUSIEST_HOURS = 5;

const BUCKET_NAME_MAX = 63;

/** Adds the hours of a page to a map of the hours so far. */
export function addHours(sums, hours) {
  for (const { objects, first, key } of hours) {
    const index = Math.floor(Date.parse(first) / HOUR_MS);
    const sum = sums.get(index) ?? { objects: 0, first, key, keyWeight: 0 };
    sum.objects += objects;
    // The times have one format, so their texts sort like them.
    if (first < sum.first) sum.first = first;
    // The busiest page has the most typical key.
    if (objects > sum.keyWeight) Object.assign(sum, { key, keyWeight: objects });
    sums.set(index, sum);
  }
}

export function countOverwrites(sums) {
  return Array.from(sums.values()).reduce((total, { objects }) => total + objects, 0);
}

/** The busiest hours and the last one that begins before `since`, oldest first. */
export function selectHours(sums, since) {
  const hours = Array.from(sums.values()).sort((a, b) => Date.parse(a.first) - Date.parse(b.first));
  const busiest = [...hours].sort((a, b) => b.objects - a.objects).slice(0, BUSIEST_HOURS);
  const lastEarlier = hours.findLast(({ first }) => Date.parse(first) < Date.parse(since));
  return hours.filter((hour) => busiest.includes(hour) || hour === lastEarlier);
}

/** The `--to` of an hour's command. An undo replaces no object in another bucket, or in one that it has created again. */
export function chooseDestination({ first }, request, target) {
  if (target.state === "same" || !target.id) return request.to;
  const suffix = `-${first.slice(0, 23).replace(/[-:]/g, "").replace(/[T.]/g, "-")}`;
  const stem = target.name.slice(0, BUCKET_NAME_MAX - suffix.length).replace(/[.-]+$/, "");
  return stem + suffix;
}
