// The sizes of databases, tables and indexes. The pages share one measurement, so that they show the same figures.

import { call, state } from "./api.js";
import { format } from "./dom.js";
import { poll } from "./polling.js";

/** The most rows that the node sends of a list: `ROWS_MAX` in queries.rs. */
export const ROWS_MAX = 500;
/** The stores read small tables to measure them. So a measurement is kept this many times as long as it took. */
const LIFETIME_FACTOR = 100;
const LIFETIME_MS_MIN = 5000;
const LIFETIME_MS_MAX = 60000;

/** The latest measurement. `answer` is a promise, so that a page that opens meanwhile starts no second one. */
let latest = null;

function measure(query) {
  const start = performance.now();
  if (latest?.session === state.session && latest.query === query && start < latest.expiry) return latest.answer;

  const measurement = { session: state.session, query, expiry: Infinity };
  measurement.answer = call(`sizes?${query}`).finally(() => {
    const end = performance.now();
    measurement.expiry = end + Math.min(Math.max(LIFETIME_FACTOR * (end - start), LIFETIME_MS_MIN), LIFETIME_MS_MAX);
  });
  // A failure is kept only briefly, however long it took.
  measurement.answer.catch(() => (measurement.expiry = performance.now() + LIFETIME_MS_MIN));
  latest = measurement;
  return measurement.answer;
}

/**
 * Calls `listener` with a promise of the sizes, now and whenever they expire, until `signal` aborts.
 * `query` returns the URL's query that chooses the tables. Returns a function that follows a change of it.
 */
export function pollSizes(signal, query, listener) {
  return poll(
    signal,
    () => Math.min(latest.expiry - performance.now(), LIFETIME_MS_MAX),
    () => listener(measure(query())),
    LIFETIME_MS_MAX,
  );
}

/** The size of all databases, as text. */
export function totalSize({ databases }) {
  const total = format.bytes(databases.reduce((sum, { bytes }) => sum + bytes, 0));
  return databases.length < ROWS_MAX ? total : `over ${total}`;
}
