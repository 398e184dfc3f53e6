// Sign-in, navigation and the life of pages.

import { show as showActivity } from "./activity.js";
import { show as showAlerts } from "./alerts.js";
import { ApiError, estimateNodeTime, get, keySession, loadScope, permits, post, SESSION, signInWithKey, token } from "./api.js";
import { show as showBucket } from "./bucket.js";
import { show as showBuckets } from "./buckets.js";
import { silenceNotice } from "./connection.js";
import { show as showFiles } from "./files.js";
import { show as showHistory } from "./history.js";
import { show as showKeys } from "./keys.js";
import { nameElement, refocus, showLive } from "./live.js";
import { show as showMetrics } from "./metrics.js";
import { show as showNodes } from "./nodes.js";
import { show as showOverview } from "./overview.js";
import { addSignOutListener, broadcastSignOut, requestSession } from "./tabs.js";
import { show as showTrace } from "./trace.js";
import { button, failed, field, formatCommands, h, link, tabs, toast } from "./ui.js";
import { stopUploads } from "./upload.js";

/**
 * The pages by the first part of the URL's fragment. The navigation has those with a title, unless
 * the token lacks the scope that they need. All are loaded at the start, because a browser does not
 * fetch a module again that has failed while the node was down.
 */
const PAGES = {
  overview: { title: "Overview", show: showOverview },
  buckets: { title: "Buckets", show: showBuckets },
  bucket: { parent: "buckets", show: showBucket },
  files: { parent: "buckets", show: showFiles },
  keys: { title: "Keys", show: showKeys },
  nodes: { title: "Nodes", show: showNodes },
  layout: { parent: "nodes", show: showNodes },
  history: { title: "History", needs: "ListHistory", show: showHistory },
  trace: { title: "Trace", needs: "*", show: showTrace },
  activity: { title: "Activity", show: showActivity },
  metrics: { title: "Metrics", show: showMetrics },
  alerts: { title: "Alerts", show: showAlerts },
};

/** The pages of this session. An access key has no use for the others: the Admin API refuses it. */
const listPages = () => (keySession.get() ? { buckets: PAGES.buckets, files: PAGES.files } : PAGES);

const isSignedIn = () => Boolean(token.get() || keySession.get());

/** Keeps a session within its limit if another node, whose clock may be behind, creates the token. */
const CLOCK_MARGIN_MS = 60000;

/** How long a new tab waits for another tab's session before it shows the login form. */
const OFFER_WAIT_MS = 200;

const REVOCATION_TIMEOUT_MS = 10000;

const USED_LINK = "This link was already used or has expired. Run `mews console` again for a new one.";

/** Exchanges a token for a session token, which expires after `SESSION` or together with the given token. */
async function signIn(given) {
  const current = await get("GetCurrentAdminTokenInfo", {}, { as: given });
  const expiration = new Date(estimateNodeTime() + SESSION - CLOCK_MARGIN_MS).toISOString();
  const isLink = current.name === "console link" && Boolean(current.parent);
  const body = { name: "console", expiration, scope: current.scope, session: true };
  try {
    const { id, secretToken } = await post("CreateAdminToken", body, {}, { as: given });
    token.set(secretToken, id);
  } catch (error) {
    // Before the first layout, no node can store a session. A token with a narrow scope may not create others.
    if (!(error instanceof ApiError) || error.status === 0) throw error;
    token.set(given);
    return;
  }
  // A link works once. If this fails, it ends after some minutes.
  if (isLink) await post("DeleteAdminToken", undefined, { id: current.id }, { as: given }).catch(console.info);
}

/** Resolves with whether the token is now invalid. The request survives a reload or a closed tab. */
async function revokeSession({ id, secret }) {
  try {
    await post("DeleteAdminToken", undefined, { id }, { as: secret, keepalive: true, signal: AbortSignal.timeout(REVOCATION_TIMEOUT_MS) });
    return true;
  } catch (error) {
    // Another tab may have revoked it first.
    return error.isSignedOut || error.code === "NoSuchAdminToken";
  }
}

/** Forgets the credentials before it contacts the node, so that signing out also works while the node is down. */
async function signOutThisTab() {
  takeover?.abort();
  if (!isSignedIn()) return;
  const session = token.getSession();
  history.replaceState(null, "", location.pathname);
  const error = showLogin();
  if (!session || (await revokeSession(session))) return;
  error.textContent = "You are signed out, but the session token could not be revoked. It expires within 12 hours.";
}

/** Also ends the different sessions of other tabs, because a reload would otherwise take one of them over. */
function signOutAllTabs() {
  broadcastSignOut();
  return signOutThisTab();
}

/** Aborts once this tab no longer accepts a session from another tab. */
let takeover = null;
let loginTimer = null;

/** A throttled tab may answer late. Its session is still accepted, unless the user has begun to sign in. */
function takeOverSession() {
  takeover = new AbortController();
  const { signal } = takeover;
  clearTimeout(loginTimer);
  loginTimer = setTimeout(showLogin, OFFER_WAIT_MS);
  for (const type of ["input", "submit"]) addEventListener(type, () => takeover.abort(), { signal });
  requestSession(({ id, secret }) => {
    token.set(secret, id);
    start();
  }, signal);
}

/** Ends the session in this tab only, if there is one. Returns the element for error messages. */
function showLogin(message, usedToken = Boolean(token.get())) {
  clearTimeout(loginTimer);
  page?.abort();
  stopUploads();
  token.clear();
  keySession.clear();
  const error = h("p", { class: "error", role: "alert" }, formatCommands(message ?? ""));
  const input = (name, type, autocomplete) => h("input", { name, type, autocomplete, required: true, autocapitalize: "off", spellcheck: "false" });
  const form = (action, fields, hint) => {
    const onsubmit = async (event) => {
      event.preventDefault();
      error.textContent = "";
      try {
        await action(...Array.from(new FormData(event.target).values(), (value) => value.trim()));
        start();
      } catch (reason) {
        error.replaceChildren(...formatCommands(reason.message));
        event.target.querySelector("[type=password]").select();
      }
    };
    return h("form", { onsubmit }, fields, h("button", { type: "submit", class: "primary" }, "Sign in"), h("p", { class: "hint" }, hint));
  };
  const forms = {
    "Access key": form(signInWithKey,
      [field("Access key ID", input("id", "text", "username")), field("Secret key", input("secret", "password", "current-password"))],
      "An access key gives you access to its buckets and files."),
    Administrator: form(signIn, field("Admin token", input("token", "password", "current-password")),
      ["Or run ", h("code", {}, "mews console"), " and open the link that it prints."]),
  };
  document.title = "Sign in – Mews";
  document.body.replaceChildren(h("main", { class: "login" },
    h("img", { src: "icon.svg", alt: "", width: 56, height: 56 }),
    h("h1", {}, "Mews"),
    tabs("Sign-in method", forms, usedToken ? "Administrator" : "Access key"),
    error));
  document.querySelector("input").focus();
  return error;
}

let page = null;
let main = null;
let navigation = null;

function frame() {
  const items = Object.entries(listPages()).filter(([, { title }]) => title);
  navigation = h("nav", { "aria-label": "Pages" }, items.map(([name, { title }]) => link(title, `#/${name}`, { "data-page": name })));
  main = h("main", { tabindex: -1, id: "main" });
  const skip = (event) => {
    event.preventDefault();
    main.focus();
  };
  document.body.replaceChildren(
    link("Skip to content", "#main", { class: "skip", onclick: skip }),
    h("header", {},
      h("a", { href: "#/", class: "brand" }, h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), "Mews"),
      navigation,
      button("Sign out", signOutAllTabs, { class: "quiet" })),
    h("div", { class: "page" }, silenceNotice, main));
}

/** People type addresses, in which a `%` need not begin an escape. */
function decodePart(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** The parts of the URL's fragment: `#/files/ID/a%2Fb` has three. */
const route = () => location.hash.replace(/^#\/?/, "").split("/").map(decodePart);

async function open() {
  page?.abort();
  // Their page is no longer there.
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
  const own = new AbortController();
  page = own;
  const [name, ...path] = route();
  const pages = listPages();
  const shown = Object.hasOwn(pages, name) ? name : Object.keys(pages)[0];
  const { title, parent, show } = pages[shown];
  for (const each of navigation.children) {
    const isCurrent = each.dataset.page === (parent ?? shown);
    isCurrent ? each.setAttribute("aria-current", "page") : each.removeAttribute("aria-current");
  }
  const context = {
    name: shown,
    path,
    signal: own.signal,
    setTitle: (text) => (document.title = `${text} – Mews`),
    live: (seconds, load, view) => showLive(own.signal, seconds, load, view),
    refresh: open,
  };
  if (title) context.setTitle(title);
  const focused = nameElement(main.contains(document.activeElement) ? document.activeElement : null);
  main.setAttribute("aria-busy", "true");
  try {
    await loadScope();
    for (const each of navigation.children) {
      const { needs } = pages[each.dataset.page];
      each.hidden = Boolean(needs) && !permits(needs);
    }
    const content = await show(context);
    if (own.signal.aborted) return;
    main.replaceChildren(...[content].flat(Infinity).filter(Boolean));
    refocus(main, focused);
  } catch (error) {
    if (own.signal.aborted) return;
    if (error instanceof ApiError && error.isSignedOut) return showLogin(keySession.get() ? error.message : "The session has ended. Sign in again.");
    console.info(error);
    addEventListener("reconnected", open, { signal: own.signal });
    main.replaceChildren(h("h1", {}, title ?? PAGES[parent].title),
      h("div", { class: "notice bad", role: "alert" }, h("p", {}, error.message), button("Try again", open)));
  } finally {
    if (!own.signal.aborted) main.removeAttribute("aria-busy");
  }
}

function start() {
  takeover?.abort();
  clearTimeout(loginTimer);
  frame();
  open();
}

addEventListener("hashchange", () => {
  if (isSignedIn() && !location.hash.startsWith("#token=")) open();
  else begin();
});
addSignOutListener(signOutThisTab);
addEventListener("signedout", ({ detail }) => isSignedIn() && showLogin(detail));
// An idle tab sends no request, which would notice the end.
setInterval(() => {
  const session = keySession.get();
  if (session && Date.now() + session.offset >= session.ends) showLogin("The session has ended. Sign in again.");
}, 60000);
addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  failed(event.reason);
});

/** A link of `mews console` has a token in its fragment, which never leaves the browser. */
async function begin() {
  takeover?.abort();
  const given = location.hash.startsWith("#token=") ? location.hash.slice(7) : null;
  if (given) {
    history.replaceState(null, "", location.pathname);
    try {
      await signIn(given);
      keySession.clear();
    } catch (error) {
      const message = error.isSignedOut ? USED_LINK : error.message;
      if (!isSignedIn()) return showLogin(message, true);
      start();
      return toast([formatCommands(message), " You are still signed in as before."], "warning");
    }
  }
  isSignedIn() ? start() : takeOverSession();
}

begin();
