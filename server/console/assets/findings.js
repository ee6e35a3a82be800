// The findings: what slows the cluster down, with the evidence and the remedy of each.

import { call } from "./api.js";
import { badge, format, h } from "./dom.js";
import { poll } from "./polling.js";
import { statementCell } from "./statements.js";

/** Each node records every ten seconds. */
const POLL_MS = 10000;
const PATIENCE_MS = 20000;

export const NOT_KEPT = "There are no findings and no history of waits until the upgrade is finalized.";

/** Calls `show` with each answer of `GET /api/findings`. */
export function pollFindings(signal, show) {
  return poll(
    signal,
    () => POLL_MS,
    async () => show(await call("findings")),
    PATIENCE_MS,
  );
}

/** What an answer could not look at, or null. */
export function findingGaps({ is_kept, unexamined_databases }) {
  if (!is_kept) return NOT_KEPT;
  if (unexamined_databases === 0) return null;
  return `Not examined: ${format.counted(unexamined_databases, "other busy database")}. Log in to one to see its findings.`;
}

export function findingEntry({ kind, database, summary, evidence, advice, remedy, statement, seen_ms }) {
  const place = [database && `Database ${database}`, `last seen at ${format.time(seen_ms)}`].filter(Boolean).join(" · ");
  return h(
    ".diagnosis",
    h("", badge(kind, "warn"), " ", h("b", summary)),
    h(".muted", place),
    h("p", evidence),
    statement && h("p", h("span.muted", "A statement that it concerns:"), statementCell(statement)),
    h("p.muted", advice),
    h("pre", remedy),
  );
}
