// Calls the console's API.

import { button, dialog, h, toast } from "./dom.js";

/** The key of the session's token in localStorage, which no other origin can read. */
const TOKEN_KEY = "flaredb-token";

/** A request is given up after this time, so that a connection that was lost in silence does not hold its poll. */
const TIMEOUT_MS = 60000;

/** What all pages share: the logged-in role, the latest snapshot, and the demo's nodes (null outside of the demo). */
export const state = { session: null, snapshot: null, events: [], demo: null };

/** Sends a GET request, or a POST request when there is a body. A failure throws an Error with the HTTP `status`. */
export async function call(path, body) {
  const response = await fetch(`/api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { "X-FlareDB-Token": localStorage.getItem(TOKEN_KEY) ?? "none", "Content-Type": "application/json" },
    body: body && JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => Promise.reject(new Error("this node does not answer")));
  if (response.ok) return response.json();
  const { error } = await response.json().catch(() => ({ error: response.statusText }));
  throw Object.assign(new Error(error), { status: response.status });
}

export async function logIn(user, password, database) {
  localStorage.setItem(TOKEN_KEY, (await call("login", { user, password, database })).token);
}

export async function logOut() {
  await call("logout", {}).catch((error) => toast(error.message, "bad"));
  localStorage.removeItem(TOKEN_KEY);
}

/** Calls `listener` with the current snapshot and with each later one, until `signal` aborts. */
export function onSnapshot(signal, listener) {
  const notify = () => state.snapshot && listener(state.snapshot);
  addEventListener("snapshot", notify, { signal });
  addEventListener("resize", notify, { signal });
  queueMicrotask(notify);
}

/** The requests that wait for their answers. */
const pendingActions = new Set();

/**
 * Sends a request that changes something, unless the same one is under way, and shows its outcome: `success`, or
 * `running` if the change goes on.
 */
export async function act(path, body, success, running = "The change goes on. Its outcome will be among the events.") {
  const request = path + JSON.stringify(body);
  if (pendingActions.has(request)) return;
  pendingActions.add(request);
  await call(path, body).then(
    (answer) => (answer.running ? toast(running, "plain") : toast(success)),
    (error) => toast(error.status ? error.message : `The outcome is unknown: ${error.message}`, "bad"),
  );
  pendingActions.delete(request);
}

/** Asks the user before an action of `POST /api/action`. */
export function confirmAction(title, explanation, body, success, running) {
  const confirm = () => {
    question.close();
    act("action", body, success, running);
  };
  const question = dialog(title, h("p", explanation), h(".actions", button(title, confirm, "danger")));
}
