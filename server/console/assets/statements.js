// The page "Statements": the statements that take the most time and its causes, a search among all, and their plans.

import { call } from "./api.js";
import { causeBar } from "./causes.js";
import { button, card, choice, dialog, fill, format, h, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 5000;
const ORDERS = { "Total time": "total_ms", "Mean time": "mean_ms", Calls: "calls", Rows: "rows", "Rows read": "rows_read" };
/** Hides the button for statements such as COMMIT. The node decides what it plans. */
const MAY_HAVE_PLAN = /^[\s(]*(\/\*|--|select|insert|update|delete|merge|with|values|table)/i;
const NOTHING_COUNTED =
  "No statement has been counted. Counting starts with CREATE EXTENSION pg_stat_statements, in any database. Insights needs no extension.";

const duration = (field) => (row) => format.seconds(row[field] / 1000);

function recentPlansTable(plans) {
  return table(
    [
      ["Plan", (row) => [h("pre", row.plan), row.advice && h("code.muted", row.advice)], "wrap"],
      ["Calls", (row) => format.count(row.calls), "number"],
      ["Mean", duration("mean_ms"), "number"],
      ["Max", duration("max_ms"), "number"],
      ["Last call", (row) => `${format.seconds(Math.max(0, row.idle_seconds))} ago`, "number"],
    ],
    plans,
    "No node remembers a plan of this statement.",
  );
}

async function showPlan({ query, query_id, role_oid, database_oid }) {
  const key = { query_id, role_oid, database_oid };
  const recent = h("", { id: "recent-plans" });
  const plan = h("pre", { id: "plan" }, "Planning…");
  const note = h("p.muted", "The generic plan, for unknown parameters. The statement is not executed.");
  const heading = h("p.muted", `Recent plans of query id ${query_id}, each with the advice that reproduces it:`);
  dialog("Plan", h("pre.statement", query), heading, recent, plan, note).classList.add("wide");

  call("recent-plans", key).then(
    ({ plans }) => fill(recent, recentPlansTable(plans)),
    (error) => fill(recent, `No recent plans: ${error.message}`),
  );
  plan.textContent = await call("plan", key).then(
    ({ plan }) => plan.join("\n"),
    (error) => `No plan: ${error.message}`,
  );
}

export const statementCell = ({ query, role, datname }) => [
  h("code.clamp", query),
  h("span.muted", `${role ?? "a dropped role"} · ${datname ?? "a dropped database"}`),
];

export const planButton = (statement) =>
  h(".actions", MAY_HAVE_PLAN.test(statement.query) && button("Plan", () => showPlan(statement)));

export function statementsPage(signal) {
  let order = ORDERS["Total time"];
  const list = h("", { id: "statements" });
  const search = h("input", {
    type: "search",
    placeholder: "Text, role or database",
    ariaLabel: "Find a statement",
    oninput: () => refresh(),
  });
  function show(top) {
    const longest = Math.max(...top.map((row) => row.total_ms));
    fill(
      list,
      table(
        [
          ["Statement", statementCell, "wrap"],
          ["Time by cause", (row) => causeBar(row.cause_ms, row.total_ms / longest), "causes"],
          ["Total", duration("total_ms"), "number"],
          ["Mean", duration("mean_ms"), "number"],
          ["Max", duration("max_ms"), "number"],
          ["Calls", (row) => format.count(row.calls), "number"],
          ["Rows", (row) => format.count(row.rows), "number"],
          ["Rows read", (row) => format.count(row.rows_read), "number"],
          ["", planButton],
        ],
        top,
        search.value.trim() ? "No statement matches." : NOTHING_COUNTED,
      ),
    );
  }
  const refresh = poll(
    signal,
    () => POLL_MS,
    async () => {
      const query = new URLSearchParams({ search: search.value.trim(), order });
      show((await call(`statements?${query}`)).statements);
    },
  );
  const orders = choice(ORDERS, order, (chosen) => {
    order = chosen;
    refresh();
  });
  return [card("Top statements of all nodes", [search, orders], list)];
}
