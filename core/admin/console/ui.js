// Elements and dialogs. Every text becomes a text node: names and contents of objects can never inject markup.

const SVG = "http://www.w3.org/2000/svg";

function build(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") element.value = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Creates an HTML element. */
export const h = (tag, properties, ...children) => build(document.createElement(tag), properties, children);

/** Creates an SVG element. */
export const svg = (tag, properties, ...children) => build(document.createElementNS(SVG, tag), properties, children);

/** A button. It ignores clicks until the action of the last one has ended. */
export function button(label, action, properties = {}) {
  let isBusy = false;
  const onclick = async (event) => {
    if (isBusy) return;
    isBusy = true;
    try {
      await action(event);
    } catch (error) {
      failed(error);
    } finally {
      isBusy = false;
    }
  };
  return h("button", { type: "button", onclick, ...properties }, label);
}

export const link = (label, href, properties = {}) => h("a", { href, ...properties }, label);

/** A text of the node, in which backticks mark commands. */
export const formatCommands = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** A word with a colour and a symbol, so that the colour alone says nothing. */
export function badge(text, kind = "plain") {
  const symbols = { good: "●", warning: "▲", bad: "■", plain: "" };
  const symbol = symbols[kind] && h("span", { "aria-hidden": "true" }, `${symbols[kind]} `);
  return h("span", { class: `badge ${kind}` }, symbol, text);
}

/** A table. Each column: its heading, a function from a row to the cell, and options. */
export function table(columns, rows, { caption, empty = "Nothing here yet." } = {}) {
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  const head = columns.map(({ label, number, sort }) => h("th", { scope: "col", class: number && "number", "aria-sort": sort }, label));
  const cell = (row) => ({ cell, number, label, main }) => {
    // On phones, each cell shows its heading. Buttons explain themselves.
    const name = ["Change", "Delete", "Settings", "Actions"].includes(label) ? undefined : label;
    return h(main ? "th" : "td", { class: number && "number", scope: main && "row", "data-label": name }, cell(row));
  };
  return h("div", { class: "table" }, h("table", {},
    caption && h("caption", {}, caption),
    h("thead", {}, h("tr", {}, head)),
    h("tbody", {}, rows.map((row) => h("tr", {}, columns.map(cell(row)))))));
}

/** A bar that shows a share, with the numbers as text. */
export function meter(value, max, text) {
  const share = max > 0 ? Math.min(1, value / max) : 0;
  const element = h("meter", { min: 0, max: 1, high: 0.9, optimum: 0, "aria-label": text, value: share });
  return h("span", { class: "meter" }, element, h("span", {}, text));
}

let fields = 0;

/** A labelled control. */
export function field(label, control, hint) {
  fields += 1;
  control.id ||= `field-${fields}`;
  if (hint) control.setAttribute("aria-describedby", `${control.id}-hint`);
  return h("div", { class: "field" },
    h("label", { for: control.id }, label),
    control,
    hint && h("small", { id: `${control.id}-hint` }, hint));
}

export function checkbox(label, name, checked, onchange) {
  return h("label", { class: "checkbox" }, h("input", { type: "checkbox", name, checked, onchange }), h("span", {}, label));
}

export function select(name, options, value) {
  const option = ([key, text]) => h("option", { value: key, selected: key === value }, text);
  return h("select", { name }, options.map(option));
}

/** A message about the result of an action. Screen readers announce it. */
export function toast(message, kind = "good") {
  let area = document.querySelector(".toasts");
  if (!area) {
    area = h("div", { class: "toasts", role: "status", "aria-live": "polite" });
    document.body.append(area);
  }
  // A modal dialog would cover it.
  (document.querySelector("dialog[open]") ?? document.body).append(area);
  const element = h("div", { class: `toast ${kind}` }, message);
  area.append(element);
  setTimeout(() => element.remove(), kind === "bad" || element.querySelector("button") ? 10000 : 5000);
}

export const failed = (error) => error.name === "AbortError" || error.isSignedOut || toast(error.message, "bad");

/**
 * Opens a dialog with a form. `submit` gets its values, and may fail: then the dialog stays open and shows the error.
 * Resolves with the result of `submit`, or with undefined if the dialog was cancelled.
 *
 * A request cannot be taken back, so a dialog that closes during `submit` still waits for its result. `stop` then asks
 * work with several requests to end.
 */
export function dialog({ title, body, action, cancel = "Cancel", isDangerous, submit, stop, isWide }) {
  return new Promise((resolve) => {
    const error = h("p", { class: "error", role: "alert", hidden: true });
    const working = h("span", { class: "hint", hidden: true }, "Working…");
    const confirm = action && h("button", { type: "submit", class: isDangerous ? "danger" : "primary" }, action);
    const form = h("form", { novalidate: true }, h("h2", {}, title), body, error,
      h("div", { class: "buttons" }, working, cancel && button(cancel, () => element.close()), confirm));
    const element = h("dialog", { class: isWide && "wide" }, form);
    let result;
    let submission = null;
    const runSubmit = async () => {
      [confirm.disabled, working.hidden, error.hidden] = [true, false, true];
      try {
        result = (await submit?.(Object.fromEntries(new FormData(form)), form)) ?? true;
        element.close();
      } catch (reason) {
        error.textContent = reason.message;
        error.hidden = false;
        if (!element.open) failed(reason);
      }
      [confirm.disabled, working.hidden] = [false, true];
      // A disabled button has lost the focus.
      if (element.open && !element.contains(document.activeElement)) confirm.focus();
    };
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      if (confirm && !confirm.disabled) submission = runSubmit();
    });
    element.addEventListener("close", async () => {
      document.body.append(...element.querySelectorAll(".toasts"));
      element.remove();
      if (confirm?.disabled) {
        stop?.();
        toast(stop ? "Stopping after the request that is under way." : "The request was already sent. The page will show its result.", "warning");
      }
      await submission;
      resolve(result);
    });
    document.body.append(element);
    element.showModal();
    // Enter must not delete anything by itself.
    const first = isDangerous ? form.querySelector(".buttons button") : confirm;
    (form.querySelector("input, select, textarea") ?? first)?.focus();
    // The buttons of a long dialog are at its end, and it is read from its title on.
    element.scrollTop = 0;
  });
}

/** Asks before something is lost. With `name`, the operator must type it. `details` are elements above the text. */
export function confirm({ title, details, text, action, name, submit, stop }) {
  const typed = name && h("input", { name: "typed", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const check = ({ typed }) => {
    if (name && typed !== name) throw new Error(`Type “${name}” to confirm.`);
    return submit?.();
  };
  const body = [details, h("p", {}, text), name && field(`Type “${name}” to confirm`, typed)];
  return dialog({ title, body, action, isDangerous: true, submit: check, stop });
}

/** The `progress` of long work, which can `report` a text in `status`. `stop` aborts its `signal`. */
function createProgress() {
  const [status, controller] = [h("span", { role: "status", class: "block" }), new AbortController()];
  const report = (text) => (status.textContent = text);
  return { status, stop: () => controller.abort(), progress: { signal: controller.signal, report } };
}

/** Like `confirm`, for work that reports its progress and can be cancelled. */
export function confirmWork({ text, work, ...options }) {
  const { status, stop, progress } = createProgress();
  return confirm({ ...options, text: [text, status], submit: () => work(progress), stop });
}

/** Runs work at once, with a dialog that shows its progress and can cancel it. */
export function showWork(title, work) {
  const { status, stop, progress } = createProgress();
  dialog({ title, body: status }).then(stop);
  return work(progress).finally(() => status.closest("dialog").close());
}

/** A button that only the keyboard reaches. It saves the way through a long list to the first control of `findTarget()`. */
export const jumpButton = (label, findTarget, className = "") =>
  button(label, () => findTarget().querySelector("button:not([hidden])").focus(), { class: `small jump ${className}` });

/** The node's texts name `mews fix`, which is not needed in a browser. */
export const hintAtOverview = (texts) => texts.some((text) => text.includes("`mews fix`")) &&
  h("p", { class: "hint" }, "Instead of ", h("code", {}, "mews fix"), ", you can use the buttons at the top of the Overview.");

/** A setting: its state in words, and a button that opens a dialog. */
export function setting(title, state, label, change) {
  return h("div", { class: "setting" }, h("h3", {}, title), h("div", {}, state), label && button(label, change, { "aria-label": `${label}: ${title}` }));
}

/** Figures with their names: pairs of both. */
export const tiles = (...pairs) => h("dl", { class: "tiles" }, pairs.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));

/** Text to copy, with a button. */
export function copyable(text, label = "Copy") {
  const copy = async () => {
    try {
      // Browsers offer this to secure pages only.
      await navigator.clipboard.writeText(text);
    } catch {
      getSelection().selectAllChildren(code);
      document.execCommand("copy");
    }
    toast("Copied.");
  };
  const code = h("pre", { tabindex: 0 }, text);
  return h("div", { class: "copyable" }, code, button(label, copy, { class: "small" }));
}

/** Tabs: one button for each name, and the selected content below. */
export function tabs(label, contents, selected) {
  const names = Object.keys(contents);
  const panel = h("div", { role: "tabpanel", tabindex: 0 });
  const open = (name) => {
    for (const each of buttons) each.setAttribute("aria-selected", String(each.textContent === name));
    for (const each of buttons) each.tabIndex = each.textContent === name ? 0 : -1;
    panel.replaceChildren(contents[name]);
  };
  const move = (event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const at = (buttons.indexOf(event.target) + step + names.length) % names.length;
    open(names[at]);
    buttons[at].focus();
  };
  const buttons = names.map((name) => button(name, () => open(name), { role: "tab" }));
  open(selected ?? names[0]);
  return h("div", {}, h("div", { class: "tabs", role: "tablist", "aria-label": label, onkeydown: move }, buttons), panel);
}

/** A section with a heading. */
export const section = (title, ...children) => h("section", {}, h("h2", {}, title), children);
