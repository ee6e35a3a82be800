// Polls the node, and knows how old each answer is. What the page shows is stale while a poll fails or is overdue.

import { format } from "./dom.js";

/** How much later than planned an answer may come, unless its poll says otherwise. */
const PATIENCE_MS = 10000;
const CHECK_MS = 250;
/** The longest pause after a refused login, which the demo renews by itself. */
const RELOGIN_MS = 1000;

/** For each running poll: the time of its last data, the time by which the next must come, and its last error. */
const polls = new Set();

/** Returns null while all is up to date, or else the reasons and the age of the oldest data, if there is any. */
export function staleness() {
  const now = performance.now();
  const stale = [...polls].filter(({ error, dueAt }) => error || now > dueAt);
  if (stale.length === 0) return null;

  const reasons = new Set(stale.map(({ error }) => error?.message ?? "an answer of this node is overdue"));
  const oldest = Math.min(...stale.map(({ dataAt }) => dataAt));
  return { reasons: [...reasons].join("; "), age: oldest < Infinity && format.seconds(Math.round((now - oldest) / 1000)) };
}

const announce = () => dispatchEvent(new Event("staleness"));
setInterval(announce, CHECK_MS);
document.addEventListener("visibilitychange", announce);

/**
 * Runs `step` now, and again `pause()` milliseconds after each run, until `signal` aborts. A hidden tab does not poll.
 * A step whose data was not new at the node tells its age in milliseconds to the function that it gets. An ended login is
 * announced as an event "unauthorized". Returns a function that runs the step at once.
 */
export function poll(signal, pause, step, patienceMs = PATIENCE_MS) {
  const record = { dataAt: Infinity, dueAt: performance.now() + patienceMs, error: null };
  let timer;
  let running = false;
  let again = false;
  async function attempt() {
    let dataAt;
    try {
      await step((ageMs) => (record.dataAt = dataAt = performance.now() - ageMs));
      Object.assign(record, { dataAt: dataAt ?? performance.now(), error: null });
    } catch (error) {
      record.error = error;
      if (error.status === 401 && !signal.aborted) dispatchEvent(new CustomEvent("unauthorized", { detail: step }));
    }
  }
  async function run() {
    clearTimeout(timer);
    if (signal.aborted || document.hidden) return;
    if (running) return void (again = true);
    running = true;
    await attempt();
    running = false;

    const waitMs = again ? 0 : Math.min(pause(), record.error?.status === 401 ? RELOGIN_MS : Infinity);
    again = false;
    record.dueAt = performance.now() + waitMs + patienceMs;
    timer = setTimeout(run, waitMs);
    announce();
  }
  polls.add(record);
  signal.addEventListener("abort", () => polls.delete(record));
  document.addEventListener("visibilitychange", run, { signal });
  // The first run waits until the caller has put its elements on the page.
  queueMicrotask(run);
  return run;
}
