// The data on the screen. A page calls `read` while it is drawn. The store fetches all such paths in parallel, draws
// again as each answer arrives, refreshes them, and forgets those that the last drawing did not read.

import { ask, setCsrfToken } from "./api.js";

const REFRESH_MS = 5000;
/** A broker that has not answered for this long counts as silent, so that a frozen one does not look healthy. */
const LATE_MS = 10_000;

/** A slow route rests this many times as long as it took, so that open consoles do not keep a broker busy. */
const REST_FACTOR = 3;

const entries = new Map();
let render = () => {};
/** null while the user is logged in or needs no login; else the note for the login page. */
let loggedOut = null;

/** Draws the console. */
export function draw() {
  for (const entry of entries.values()) entry.isRead = false;
  render();
  for (const [slot, entry] of entries) {
    if (entry.isRead) continue;
    entry.pending?.abort();
    entries.delete(slot);
  }
}

/** Sets the function that draws the console, begins the refreshes, and returns `draw`. */
export function drawWith(renderer) {
  render = renderer;
  setInterval(tick, REFRESH_MS);
  document.addEventListener("visibilitychange", tick);
  return draw;
}

/**
 * Returns `{ data, error }` for a path; both are undefined at first. Paths that share a `slot` replace each other, and
 * the old data stays until the new arrives. A list uses that while its filter is typed.
 */
export function read(path, slot = path) {
  if (!entries.has(slot)) entries.set(slot, {});
  const entry = entries.get(slot);
  entry.isRead = true;
  if (entry.path !== path) load(Object.assign(entry, { path }));
  return entry;
}

async function load(entry) {
  entry.pending?.abort();
  const pending = new AbortController();
  Object.assign(entry, { pending, since: performance.now() });
  const answer = await ask(entry.path, pending).then((data) => ({ data, error: undefined }), (error) => ({ error }));
  if (pending.signal.aborted) return;
  const status = answer.error?.status;
  if (status === 401) return logOut(session() ? "The session has ended." : "");
  // After a passing fault the old data stays, marked as stale. Data that is gone or forbidden does not.
  Object.assign(entry, answer, { pending: null }, status < 500 && { data: undefined });
  entry.restsUntil = answer.error ? 0 : performance.now() + REST_FACTOR * (performance.now() - entry.since);
  if (entry.path === "session") setCsrfToken(entry.data?.csrf_token);
  draw();
}

/** Fetches a result of `read` again, unless it is on its way or rests. Returns whether it does. */
export function reload(entry) {
  // Asking again after a 403 would only add refusals to the audit log.
  const isDue = !entry.pending && entry.error?.status !== 403 && performance.now() > entry.restsUntil;
  if (isDue) load(entry);
  return isDue;
}

function tick() {
  if (document.hidden) return;
  for (const entry of entries.values()) {
    reload(entry);
    if (entry.pending && performance.now() - entry.since > LATE_MS) {
      entry.error = new Error("The broker does not answer.");
      draw();
    }
  }
}

/** Fetches everything on the screen again, as after a change. */
export const refresh = () => entries.forEach(load);

/** The user and its permissions, as the broker has last reported them. */
export const session = () => entries.get("session")?.data;
export const userName = () => session().principal.replace(/^User:/, "");
/** The console hides actions for which the user has no permission. The broker checks each request anyway. */
export const mayOnCluster = (operation) => session()?.cluster_operations.includes(operation) ?? false;

export const isLoggedOut = () => loggedOut !== null;
export const loginNote = () => loggedOut;

/** Shows the login page. Its drawing reads nothing, so the store forgets all that the previous user has seen. */
export function logOut(note) {
  loggedOut = note;
  setCsrfToken(null);
  draw();
}

export function logIn() {
  loggedOut = null;
  draw();
}
