// The page "Sessions": who waits for whom, and the sessions of all nodes.

import { call, confirmAction, poll, state } from "./api.js";
import { badge, button, card, empty, fill, format, h, storeName, table } from "./dom.js";

const POLL_MS = 2000;
/** Longer chains of waits are not indented further. */
const INDENT_MAX = 6;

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

function actions({ pid, state, usename }) {
  const who = `session ${pid} of ${usename}`;
  const cancel = () =>
    confirmAction(
      "Cancel statement",
      `The running statement of ${who} fails, and the session stays open.`,
      { action: "cancel", pid },
      "The statement was cancelled.",
    );
  const terminate = () =>
    confirmAction(
      "End session",
      `The transaction of ${who} is rolled back, and its connection is closed.`,
      { action: "terminate", pid },
      "The session was ended.",
    );
  return h(".actions", state === "active" && button("Cancel", cancel), button("End", terminate));
}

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
  const isBlocked = (session) => session.blocked_by.length > 0;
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
  const rows = waitTree(sessions);
  if (rows.length === 0) return empty("No session waits for a lock.");
  return rows.map((session) => {
    const { pid, usename, blocked_by, depth, query } = session;
    const lock = waits.find((wait) => wait.pid === pid);
    const wanted = describeLock(lock);
    const why = blocked_by.length
      ? `wants ${wanted.trim() || "a lock"}, blocked by ${blocked_by.join(", ")} for ${age(session.statement_seconds)}`
      : `holds the lock${session.transaction_seconds ? `, in a transaction for ${age(session.transaction_seconds)}` : ""}`;
    const text = h(
      "",
      h("", h("b", `${pid} `), `${usename} `, stateBadge(session), h("span.muted", ` ${why}`)),
      h("code.clamp", query),
    );
    const style = { marginLeft: `${28 * Math.min(depth, INDENT_MAX)}px` };
    return h(blocked_by.length ? ".wait.blocked" : ".wait", { style }, text, actions(session));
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
