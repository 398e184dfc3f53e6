// The check of prefixes in forms.

import { describeOddPrefix } from "./format.js";
import { checkbox, h } from "./ui.js";

export const prefixInput = (value = "") =>
  h("input", { name: "prefix", value, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });

const describeMissingSlash = (prefix) => prefix !== "" && !prefix.endsWith("/") &&
  `The prefix “${prefix}” also covers names such as “${prefix}-private/”. For one folder, enter “${prefix}/”.`;

/**
 * Returns a hidden checkbox for a form, and a function that refuses odd prefixes with advice. Keys
 * may contain any character, so the checkbox then appears, and lets the same prefixes pass.
 */
export function buildPrefixCheck() {
  const box = checkbox("Use the prefix exactly as typed", "isLiteral");
  const input = box.querySelector("input");
  box.hidden = true;
  let shownAdvice = "";
  const check = (bucket, prefixes) => {
    const advice = prefixes.map((prefix) => describeOddPrefix(bucket, prefix) ?? describeMissingSlash(prefix)).filter(Boolean).join(" ");
    if (!advice || (advice === shownAdvice && input.checked)) return;
    shownAdvice = advice;
    input.checked = false;
    box.hidden = false;
    throw new Error(advice);
  };
  return [box, check];
}
