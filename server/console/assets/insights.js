// The page "Insights": the findings, and the history of waits with the statements and the locks of any time in it.

import { call } from "./api.js";
import { CAUSES, causeBar, causeKey, sum } from "./causes.js";
import { COLORS, button, card, choice, context2d, empty, fill, format, h, storeName, table, tooltip } from "./dom.js";
import { NOT_KEPT, findingEntry, findingGaps, pollFindings } from "./findings.js";
import { poll } from "./polling.js";
import { planButton, statementCell } from "./statements.js";

const WINDOWS = { "5 min": 300000, "1 hour": 3600000, "6 hours": 21600000, "24 hours": 86400000 };
/** A long window is read again after this share of it, because that takes long and changes little. */
const REFRESH_SHARE = 1 / 360;
const POLL_MS_MIN = 5000;
const PATIENCE_MS = 20000;
/** The chart's height, and the space for its axes at the left and at the bottom, in pixels. */
const [HEIGHT, LEFT, BOTTOM] = [200, 44, 22];
/** The number of events that a statement lists. */
const EVENTS_MAX = 3;

/** A chart of the active sessions by cause. `onselect` gets the time that is clicked or dragged over, or null. */
class WaitChart {
  canvas = h("canvas", { role: "img", ariaLabel: "Active sessions by cause and time" });
  #history = null;
  /** The chosen time as [start, end] in milliseconds, and the step at which a drag has begun. */
  #selection = null;
  #dragStart = null;

  constructor(onselect) {
    const canvas = this.canvas;
    canvas.onpointerdown = (event) => {
      if (!this.#history) return;
      canvas.setPointerCapture(event.pointerId);
      this.#dragStart = this.#stepAt(event);
      this.#dragTo(event);
    };
    canvas.onpointermove = (event) => {
      if (!this.#history) return;
      if (this.#dragStart !== null) this.#dragTo(event);
      tooltip(event, this.#describe(this.#stepAt(event)));
    };
    canvas.onpointerup = () => {
      if (this.#dragStart !== null) onselect(this.#selection);
      this.#dragStart = null;
    };
    canvas.onpointerleave = () => tooltip();
  }

  show(history) {
    this.#history = history;
    this.draw();
  }

  select(selection) {
    this.#selection = selection;
    this.draw();
  }

  /** The time of the highest bar, with the bars beside it that are half as high. */
  peak() {
    const totals = this.#history?.steps.map(sum) ?? [];
    const highest = Math.max(0, ...totals);
    if (highest === 0) return null;
    let [first, last] = [totals.indexOf(highest), totals.indexOf(highest)];
    while (totals[first - 1] >= highest / 2) first--;
    while (totals[last + 1] >= highest / 2) last++;
    return [this.#timeOf(first), this.#timeOf(last + 1)];
  }

  #timeOf(step) {
    return this.#history.start_ms + step * this.#history.step_ms;
  }

  #stepAt({ offsetX }) {
    const count = this.#history.steps.length;
    return Math.min(count - 1, Math.max(0, Math.floor(((offsetX - LEFT) / (this.canvas.clientWidth - LEFT)) * count)));
  }

  #dragTo(event) {
    const ends = [this.#dragStart, this.#stepAt(event)];
    this.select([this.#timeOf(Math.min(...ends)), this.#timeOf(Math.max(...ends) + 1)]);
  }

  #sessions(step) {
    return this.#history.steps[step].map((seconds) => (1000 * seconds) / this.#history.step_ms);
  }

  #describe(step) {
    const causes = this.#sessions(step).map((sessions, at) => sessions > 0 && causeKey(at, h("b", format.count(sessions))));
    return [format.time(this.#timeOf(step)), ...causes.filter(Boolean)];
  }

  draw() {
    if (!this.#history) return;
    const { steps, start_ms, step_ms } = this.#history;
    const context = context2d(this.canvas, HEIGHT);
    const width = this.canvas.clientWidth;
    const top = Math.ceil(Math.max(1, ...steps.map((_, step) => sum(this.#sessions(step)))));
    const x = (ms) => Math.round(LEFT + ((width - LEFT) * (ms - start_ms)) / (steps.length * step_ms));
    const y = (sessions) => Math.round(HEIGHT - BOTTOM - ((HEIGHT - BOTTOM - 8) * sessions) / top);

    context.textAlign = "right";
    for (const sessions of [0, top / 2, top]) {
      context.fillStyle = COLORS.line;
      context.fillRect(LEFT, y(sessions), width, 1);
      context.fillStyle = COLORS.muted;
      context.fillText(format.count(sessions), LEFT - 8, y(sessions));
    }
    for (let step = steps.length, free = Infinity; x(this.#timeOf(step)) > 2 * LEFT; step--) {
      const ms = this.#timeOf(step);
      if (x(ms) > free) continue;
      context.fillText(format.time(ms), x(ms), HEIGHT - BOTTOM / 2 + 2);
      free = x(ms) - 140;
    }

    steps.forEach((_, step) => {
      const [left, right] = [x(this.#timeOf(step)), x(this.#timeOf(step + 1))];
      let below = 0;
      this.#sessions(step).forEach((sessions, at) => {
        context.fillStyle = CAUSES[at].color;
        context.fillRect(left, y(below + sessions), Math.max(1, right - left - 1), y(below) - y(below + sessions));
        below += sessions;
      });
    });
    if (this.#selection) {
      const [left, right] = this.#selection.map((ms) => Math.max(LEFT, x(ms)));
      context.fillStyle = "#ffffff26";
      context.fillRect(left, 0, right - left, HEIGHT - BOTTOM);
    }
  }
}

function statementTable({ statements }) {
  const longest = sum(statements[0]?.seconds ?? []);
  const events = (row) =>
    row.events.slice(0, EVENTS_MAX).map(([name, seconds]) => h(".muted", `${name} ${format.seconds(seconds)}`));
  return table(
    [
      ["Statement", (row) => statementCell(row.statement), "wrap"],
      ["Time", (row) => format.seconds(sum(row.seconds)), "number"],
      ["By cause", (row) => causeBar(row.seconds, sum(row.seconds) / longest), "causes"],
      ["Wait events", events],
      ["", (row) => planButton(row.statement)],
    ],
    statements,
    "No statement was seen running in this time.",
  );
}

function lockTable({ locks }) {
  const name = ({ pid, is_idle }) => (pid ? `Session ${pid}, ${is_idle ? "idle after" : "running"}` : "No session, since");
  const blocker = ({ blocker: by }) =>
    by ? [h("", name(by)), h("code.clamp", by.statement.query)] : h(".muted", "Short transactions");
  return table(
    [
      ["Lock", (row) => [h("", [row.table, row.key].filter(Boolean).join(" ")), h(".muted", row.event)], "wrap"],
      ["Waited", (row) => format.seconds(row.seconds), "number"],
      ["Last waiter", (row) => statementCell(row.waiter), "wrap"],
      ["Blocked by", blocker, "wrap"],
    ],
    locks,
    "No session was seen waiting for a lock in this time.",
  );
}

function storeTable({ stores }) {
  const longest = Math.max(...stores.map((store) => sum(store.seconds)));
  return table(
    [
      ["Node of the sessions", (row) => storeName(row.id)],
      ["Time", (row) => format.seconds(sum(row.seconds)), "number"],
      ["By cause", (row) => causeBar(row.seconds, sum(row.seconds) / longest), "causes"],
    ],
    stores,
    "No session was active in this time.",
  );
}

function findingsCard(signal) {
  const list = h("", { id: "findings" }, empty("Looking…"));
  pollFindings(signal, (answer) => {
    const gaps = findingGaps(answer);
    const none = answer.findings.length === 0 && answer.is_kept && empty("The last minutes show no known cause of slowness.");
    fill(list, answer.findings.map(findingEntry), none, gaps && h("p.muted", gaps));
  });
  return card("Findings", null, list);
}

export function insightsPage(signal) {
  let [windowMs, selection] = [WINDOWS["5 min"], null];
  const [statements, locks, stores] = ["wait-statements", "wait-locks", "wait-stores"].map((id) => h("", { id }));
  const [scope, note] = [h(".tools", { id: "wait-scope" }), h("p.muted")];
  function select(chosen) {
    selection = chosen;
    chart.select(chosen);
    refresh();
  }
  const chart = new WaitChart(select);
  const refresh = poll(
    signal,
    () => Math.max(POLL_MS_MIN, windowMs * REFRESH_SHARE),
    async () => {
      const chosen = selection;
      const whole = await call(`waits?length_ms=${windowMs}`);
      chart.show(whole);
      const shown = chosen ? await call(`waits?length_ms=${chosen[1] - chosen[0]}&end_ms=${chosen[1]}`) : whole;
      const span = `${format.time(shown.start_ms)} to ${format.time(shown.start_ms + shown.steps.length * shown.step_ms)}`;
      fill(scope, h("span.muted", span), chosen && button("Whole chart", () => select(null)));
      fill(note, whole.is_kept ? "Click or drag to choose a time. The last ten seconds are still being recorded." : NOT_KEPT);
      fill(statements, statementTable(shown));
      fill(locks, lockTable(shown));
      fill(stores, storeTable(shown));
    },
    PATIENCE_MS,
  );
  addEventListener("resize", () => chart.draw(), { signal });
  const windows = choice(WINDOWS, windowMs, (chosen) => {
    windowMs = chosen;
    select(null);
  });
  const legend = h(
    ".legend",
    CAUSES.map((_, at) => causeKey(at)),
  );
  return [
    findingsCard(signal),
    card("Active sessions by what they wait for", [button("Peak", () => select(chart.peak())), windows], chart.canvas, legend, note),
    card("Statements", scope, statements),
    card("Locks", null, locks),
    card("Nodes", null, stores),
  ];
}
