// Shares the sign-in between the open tabs of one console, without cookies or persistent storage.
//
// Only a session token is shared. The signing keys of an access key are not, because the server accepts them until the end
// of the next day (UTC), which is longer than a session.

import { CONSOLE_PATH, get, SESSION, token } from "./api.js";

const channel = new BroadcastChannel(`mews-session${CONSOLE_PATH}`);

function addListener(type, handle, signal) {
  channel.addEventListener("message", ({ data }) => data?.type === type && handle(data), { signal });
}

/**
 * The channel reaches every page of the origin. Behind a proxy, that may include uploaded objects
 * and other applications, which could take a session or plant one. The console has the whole origin
 * if the Admin API also answers its root.
 */
async function hasOwnOrigin() {
  if (CONSOLE_PATH) return false;
  const root = await fetch("/", { method: "HEAD", cache: "no-store" }).catch(() => null);
  return Boolean(root?.ok) && root.url === new URL("/console/", location).href;
}

/** Asks the other tabs for a session token. Calls `onOffer` for each answer, until `signal` aborts. */
export async function requestSession(onOffer, signal) {
  if (!(await hasOwnOrigin())) return;
  addListener("offer", onOffer, signal);
  channel.postMessage({ type: "request" });
}

export const broadcastSignOut = () => channel.postMessage({ type: "sign-out" });

export const addSignOutListener = (handle) => addListener("sign-out", handle);

/** The server decides, because the token may have been revoked or extended since the sign-in. */
async function isShareable(secret) {
  const info = await get("GetCurrentAdminTokenInfo", {}, { as: secret }).catch(() => null);
  if (!info?.expiration) return false;
  return Date.parse(info.expiration) - Date.parse(info.created) <= SESSION;
}

async function offerSession() {
  const session = token.getSession();
  if (!session) return;
  const permissions = await Promise.all([hasOwnOrigin(), isShareable(session.secret)]);
  if (permissions.includes(false)) return;
  // The user may have signed out during the check.
  if (token.get() === session.secret) channel.postMessage({ type: "offer", ...session });
}

addListener("request", offerSession);
