// The page "Tables": the databases, and the tables and indexes of one of them, with their sizes and load.

import { call, state } from "./api.js";
import { badge, bar, card, choice, fill, format, h, table } from "./dom.js";
import { poll } from "./polling.js";
import { ROWS_MAX, pollSizes, totalSize } from "./sizes.js";

const POLL_MS = 3000;
/** A rate needs two samples of its counter, so the second follows the first sooner. */
const SECOND_POLL_MS = 500;
/** Sizes are costly, so they follow the search only after this pause. */
const TYPING_MS = 700;
const COUNTERS = ["transactions", "scans", "full_scans", "writes"];
const ORDERS = { Size: "bytes", Scans: "scans", Writes: "writes", Name: "name" };

const byOid = (lists) => new Map(Object.values(lists).flatMap((rows) => rows.map((row) => [row.oid, row])));
const qualifiedName = ({ schema, name }) => (schema === "public" ? name : `${schema}.${name}`);
const count = (field) => (row) => field in row && (row[field] === null ? "–" : format.count(row[field]));
const size = ({ bytes }) => (bytes == null ? "–" : format.bytes(bytes));

/** Returns a row with its counters turned into rates per second. They are null until there is a `previous` row. */
function withRates(row, previous, seconds) {
  // A counter falls when it is reset, and when a node stops.
  const rate = (name) => (previous ? Math.max(0, row[name] - previous[name]) / seconds : null);
  return { ...row, ...Object.fromEntries(COUNTERS.filter((name) => name in row).map((name) => [name, rate(name)])) };
}

function databaseTable(databases) {
  function name({ name, is_current }) {
    if (is_current) return h("b", name);
    return state.session.admin ? h("a", { href: `#tables/${encodeURIComponent(name)}` }, name) : name;
  }
  const columns = [
    ["Database", name, "wrap"],
    ["Size", size, "number"],
    ["Sessions", count("sessions"), "number"],
    ["Transactions/s", count("transactions"), "number"],
    ["Rows written/s", count("writes"), "number"],
  ];
  return table(columns, databases, "");
}

/** The tables, sorted by the field `order`. Each is followed by its indexes. */
function relationTable(tables, indexes, order, search) {
  const indexesOf = Map.groupBy(indexes, (index) => index.table_oid);
  const rows = tables
    .map((row) => ({ ...row, name: qualifiedName(row) }))
    .sort((a, b) => (order !== "name" && b[order] - a[order]) || a.name.localeCompare(b.name))
    .flatMap((row) => [row, ...(indexesOf.get(row.oid) ?? [])]);
  const measure = order === "name" ? "bytes" : order;
  const highest = Math.max(...rows.map((row) => row[measure] ?? 0));
  const name = (row) =>
    row.table_oid ? h(".index", row.name, " ", row.is_primary && badge("primary key")) : h("b", row.name);
  const columns = [
    ["Table or index", name, "wrap"],
    ["", (row) => row[measure] > 0 && bar(row[measure] / highest)],
    ["Size", (row) => (row.is_primary ? h(".muted", "in the table") : size(row)), "number"],
    ["Rows, about", count("rows"), "number"],
    ["Scans/s", count("scans"), "number"],
    ["Full scans/s", count("full_scans"), "number"],
    ["Rows written/s", count("writes"), "number"],
  ];
  const isCut = Math.max(tables.length, indexes.length) >= ROWS_MAX;
  return [
    table(columns, rows, search ? "No table or index matches." : "This database has no tables."),
    isCut && h("p.muted", `At most ${ROWS_MAX} tables and ${ROWS_MAX} indexes are listed. The search finds the others.`),
  ];
}

/** `argument` is the URL-encoded name of a database. Without it, the page shows the database of the login. */
export function tablesPage(signal, argument) {
  let [lists, sizes, order] = [null, new Map(), ORDERS.Size];
  let previous = { rows: new Map(), at: 0 };
  let samples = 0;
  let typing;
  const total = h("span.muted", { id: "total-size" });
  const [databaseList, relationList, title] = [h("", { id: "databases" }), h("", { id: "tables" }), h("span")];
  const search = h("input", { type: "search", placeholder: "Table or index", ariaLabel: "Search", oninput: relist });
  /** Without any choice it is empty, like the overview's, so that both pages share their sizes. */
  function query() {
    const choices = { database: argument && decodeURIComponent(argument), search: search.value.trim() };
    if (order !== ORDERS.Size) choices.order = order;
    return `${new URLSearchParams(Object.entries(choices).filter(([, value]) => value))}`;
  }
  function relist() {
    refresh();
    clearTimeout(typing);
    typing = setTimeout(refreshSizes, TYPING_MS);
  }
  function show() {
    if (!lists) return;
    const [databases, tables, indexes] = lists.map((rows) => rows.map((row) => ({ ...row, ...sizes.get(row.oid) })));
    fill(title, databases.filter((row) => row.is_current).map((row) => ` of ${row.name}`));
    fill(databaseList, databaseTable(databases));
    fill(relationList, relationTable(tables, indexes, order, search.value.trim()));
  }
  const refresh = poll(
    signal,
    () => (samples === 1 ? SECOND_POLL_MS : POLL_MS),
    async () => {
      const answer = await call(`tables?${query()}`);
      const at = performance.now();
      const rates = (row) => withRates(row, previous.rows.get(row.oid), (at - previous.at) / 1000);
      lists = [answer.databases, answer.tables, answer.indexes].map((rows) => rows.map(rates));
      previous = { rows: byOid(answer), at };
      samples += 1;
      show();
    },
  );
  const refreshSizes = pollSizes(signal, query, async (answer) => {
    const measurement = await answer;
    sizes = new Map([...sizes, ...byOid(measurement)]);
    fill(total, `${totalSize(measurement)} in all`);
    show();
  });
  const orders = choice(ORDERS, order, (chosen) => {
    order = chosen;
    show();
    relist();
  });
  return [card("Databases", total, databaseList), card(["Tables and indexes", title], [search, orders], relationList)];
}
