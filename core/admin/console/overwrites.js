// The overwrites that an undo leaves in place, each hour with a button that plans its reversal.

import { count, timeWithSeconds } from "./format.js";
import { formatKey, groupDigits } from "./plan.js";
import { button, h } from "./ui.js";

const ADVICE = "Each button shows a plan for the contents as of just before that time, which also reverts later edits " +
  "and deletions, except of objects that were restored since. If you suspect ransomware, open these objects and choose the first one that is damaged.";

const LATER_OBJECTS = "An object that was created after the chosen time is left unchanged. The plan then lists a later time for it.";

/** `choose` gets the request of the chosen hour. Without a plan around it, the list needs a `heading` of its own. */
export function listOverwrites({ overwrites, overwriteTotal }, { bucketId, prefix, key }, { isOpen, choose, heading }) {
  const offerHour = ({ hour: { objects, first, key: example }, to }) => {
    const time = timeWithSeconds(first);
    const plan = (event) => choose({ bucketId, prefix, key, to, since: first, overwrite: true, keepRestored: true }, event);
    return h("li", {},
      h("span", {}, `${time}: ${count(objects, "object")}`, objects === 1 ? ", " : ", such as ", formatKey(example)),
      button("Plan the undo", plan, { class: "small", "aria-label": `Plan the undo of the overwrites from ${time}` }));
  };
  return overwrites.length > 0 && h("details", { class: "overwrites", open: isOpen },
    h("summary", {}, heading ?? groupDigits(overwriteTotal)),
    h("p", {}, ADVICE),
    h("ul", {}, overwrites.map(offerHour)),
    overwrites.some(({ hour }) => hour.objects > 1) && h("p", { class: "hint" }, LATER_OBJECTS));
}
