// The overwrites that an undo leaves in place, each hour with a button that plans its reversal.

import { count, timeWithSeconds } from "./format.js";
import { formatKey } from "./plan.js";
import { button, h } from "./ui.js";

const ADVICE = "Each button shows a plan for the contents as of just before that time, which also reverts later edits " +
  "and deletions. If you suspect ransomware, open these objects and choose the first one that is damaged.";

const LATER_OBJECTS = "An object that was created after the chosen time is left unchanged. The plan then lists a later time for it.";

/** `choose` gets the request of the chosen hour. */
export function listOverwrites({ overwrites, overwriteTotal }, { bucketId, prefix, key }, { isOpen, choose }) {
  const offerHour = ({ hour: { objects, first, key: example }, to }) => {
    const time = timeWithSeconds(first);
    const plan = (event) => choose({ bucketId, prefix, key, to, since: first, overwrite: true }, event);
    return h("li", {},
      h("span", {}, `${time}: ${count(objects, "object")}`, objects === 1 ? ", " : ", such as ", formatKey(example)),
      button("Plan the undo", plan, { class: "small", "aria-label": `Plan the undo of the overwrites from ${time}` }));
  };
  return overwrites.length > 0 && h("details", { class: "overwrites", open: isOpen },
    h("summary", {}, overwriteTotal),
    h("p", {}, ADVICE),
    h("ul", {}, overwrites.map(offerHour)),
    overwrites.some(({ hour }) => hour.objects > 1) && h("p", { class: "hint" }, LATER_OBJECTS));
}
