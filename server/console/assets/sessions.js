// The page "Sessions": who waits for whom, and the sessions of all nodes.

import { call, confirmAction, state } from "./api.js";
import { badge, button, card, empty, fill, format, h, storeName, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 2000;
/** Longer chains of waits are not indented further. */
const INDENT_MAX = 6;

/** Stands for the holders of locks that have no session. */
const NO_SESSION = { pid: 0, blocked_by: [] };

const age = (seconds) => (seconds == null ? "" : format.seconds(seconds));

/** The node that runs a session, by its store and its SQL address. */
function node({ store_id }) {
  const stores = state.snapshot?.stores.filter((store) => store.id === store_id) ?? [];
  return stores.map((store) => [storeName(store.id), h(".muted", store.sql_address)]);
}

function stateBadge({ state, wait_event_type, wait_event }) {
  if (wait_event_type === "Lock") return badge("waits for a lock", "bad");
  if (wait_event_type === "Admission") return badge(`waits for ${wait_event}`, "warn");
  return badge(state ?? "unknown", state === "active" ? "good" : state?.startsWith("idle in") ? "warn" : "plain");
}

/** Each action names the start of what it is meant for, so that it hits no later statement or session. */
function actions({ pid, state, usename, query, statement_us, session_us }) {
  const who = `session ${pid} of ${usename}`;
  const cancel = () =>
    confirmAction(
      "Cancel statement",
      [`This statement of ${who} fails, and the session stays open:`, h("code.clamp", query)],
      { action: "cancel", pid, started_us: statement_us },
      "The statement was cancelled.",
    );
  const terminate = () =>
    confirmAction(
      "End session",
      `The transaction of ${who} is rolled back, and its connection is closed.`,
      { action: "terminate", pid, started_us: session_us },
      "The session was ended.",
    );
  const buttons = h(".actions", state === "active" && button("Cancel", cancel), button("End", terminate));
  // `fill` keeps buttons that look the same, with their handlers.
  buttons.dataset.target = `${session_us} ${statement_us}`;
  return buttons;
}

const isBlocked = (session) => session.blocked_by.length > 0 || session.wait_event_type === "Lock";

/** The sessions that wait or are waited for, each after the session that blocks it. A session appears once, also in a deadlock. */
function waitTree(sessions) {
  const waiters = Map.groupBy(
    sessions.flatMap((session) => session.blocked_by.map((pid) => [pid, session])),
    ([pid]) => pid,
  );
  const [rows, seen] = [[], new Set()];
  function visit(session, depth) {
    if (seen.has(session.pid)) return;
    seen.add(session.pid);
    rows.push({ ...session, depth });
    for (const [, waiter] of waiters.get(session.pid) ?? []) visit(waiter, depth + 1);
  }
  sessions.filter((session) => waiters.has(session.pid) && !isBlocked(session)).forEach((session) => visit(session, 0));
  sessions.filter(isBlocked).forEach((session) => visit(session, 0));
  return rows;
}

function describeLock(lock) {
  if (lock?.key === "table lock") return `table ${lock.table_name ?? ""}`;
  if (lock?.key === "<insufficient privilege>") return `a row of ${lock.table_name ?? "a table"}`;
  return [lock?.table_name, lock?.key].join(" ");
}

function waitList(sessions, waits) {
  const rows = waitTree([NO_SESSION, ...sessions]);
  if (rows.length === 0) return empty("No session waits for a lock.");
  return rows.map((session) => {
    const { pid, usename, blocked_by, depth, query } = session;
    if (pid === NO_SESSION.pid) return h(".wait", "A prepared or an ended transaction holds the lock. See pg_prepared_xacts.");
    const lock = waits.find((wait) => wait.pid === pid);
    const wanted = describeLock(lock);
    const blockers = blocked_by.map((blocker) => blocker || "that transaction").join(", ");
    const why = isBlocked(session)
      ? `wants ${wanted.trim() || "a lock"}, blocked${blockers && ` by ${blockers}`} for ${age(session.statement_seconds)}`
      : `holds the lock${session.transaction_seconds ? `, in a transaction for ${age(session.transaction_seconds)}` : ""}`;
    const text = h(
      "",
      h("", h("b", `${pid} `), `${usename} `, stateBadge(session), h("span.muted", ` ${why}`)),
      h("code.clamp", query),
    );
    const style = { marginLeft: `${28 * Math.min(depth, INDENT_MAX)}px` };
    return h(isBlocked(session) ? ".wait.blocked" : ".wait", { style }, text, actions(session));
  });
}

export function sessionsPage(signal) {
  const [blocked, all] = [h("", { id: "waits" }), h("", { id: "sessions" })];
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { sessions, waits } = await call("sessions");
      for (const session of sessions) {
        session.blocked_by = [...new Set(waits.flatMap((wait) => (wait.pid === session.pid ? wait.blocked_by : [])))];
      }
      fill(blocked, waitList(sessions, waits));
      fill(
        all,
        table(
          [
            ["Process", (session) => session.pid],
            ["Node", node],
            [
              "Role",
              (session) => [
                h("", session.usename),
                h(
                  ".muted",
                  [session.datname, session.application_name, session.client_addr].filter(Boolean).join(" · "),
                ),
              ],
              "wrap",
            ],
            ["State", stateBadge],
            ["Transaction", (session) => age(session.transaction_seconds), "number"],
            ["Latest statement", (session) => h("code.clamp", session.query), "wrap"],
            ["", actions],
          ],
          sessions,
          "No client is connected.",
        ),
      );
    },
  );
  return [card("Who waits for whom", null, blocked), card("Sessions of all nodes", null, all)];
}
