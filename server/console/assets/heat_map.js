// The page "Heat map": keys from top to bottom, time from left to right, and load as colour.

import { call } from "./api.js";
import { COLORS, card, choice, context2d, fit, format, h, tooltip } from "./dom.js";
import { poll } from "./polling.js";

/** The node adds a column every ten seconds at most. */
const POLL_MS = 10000;
/** The space for table names at the left and for times at the bottom, in pixels. */
const [LEFT, BOTTOM] = [240, 24];
const LABEL_HEIGHT = 12;
/** The colours from no load to the highest load, as [red, green, blue]. */
const RAMP = [
  [16, 20, 32],
  [59, 28, 110],
  [156, 46, 127],
  [240, 96, 77],
  [255, 176, 84],
  [255, 244, 190],
];
const METRICS = { "Reads and writes": ["reads", "writes"], Reads: ["reads"], Writes: ["writes"] };

/** The colour of a load, as a share of the highest. The square root keeps small loads visible. */
function color(share) {
  const position = Math.sqrt(share) * (RAMP.length - 1);
  const step = Math.min(RAMP.length - 2, Math.floor(position));
  return `rgb(${RAMP[step].map((from, at) => Math.round(from + (RAMP[step + 1][at] - from) * (position - step)))})`;
}

/** The pixel borders of the rows and the columns. A column reaches back to the time of the one before it. */
function geometry(canvas, { rows, columns }) {
  const height = Math.max(320, innerHeight - 190);
  const times = [columns[0].at_ms - POLL_MS, ...columns.map((column) => column.at_ms)];
  const xs = times.map((ms) =>
    Math.round(LEFT + ((canvas.clientWidth - LEFT) * (ms - times[0])) / (times.at(-1) - times[0])),
  );
  const ys = Array.from({ length: rows.length + 1 }, (_, row) => Math.round(((height - BOTTOM) * row) / rows.length));
  return { height, xs, ys };
}

/** Where the rows are too thin for all labels, those with the most load get theirs. `totals` has the load of each row. */
function drawLabels(context, rows, totals, { xs, ys }) {
  const runs = [];
  for (let first = 0, next = 0; first < rows.length; first = next) {
    let load = 0;
    while (next < rows.length && rows[next].label === rows[first].label) load += totals[next++];
    runs.push({ label: rows[first].label, top: ys[first], middle: Math.max(LABEL_HEIGHT / 2, (ys[first] + ys[next]) / 2), load });
  }
  const taken = [];
  for (const { label, top, middle } of runs.toSorted((one, other) => other.load - one.load)) {
    if (taken.some((other) => Math.abs(other - middle) < LABEL_HEIGHT)) continue;
    taken.push(middle);
    context.fillStyle = "#ffffff26";
    context.fillRect(LEFT, top, xs.at(-1), 1);
    context.fillStyle = COLORS.text;
    context.fillText(fit(context, label, LEFT - 10), 0, middle + 1);
  }
}

function drawTimes(context, columns, { height, xs }) {
  context.fillStyle = COLORS.muted;
  context.textAlign = "right";
  for (let at = columns.length - 1, free = Infinity; at >= 0; at--) {
    if (xs[at + 1] > free) continue;
    context.fillText(format.time(columns[at].at_ms), xs[at + 1], height - BOTTOM / 2 + 2);
    free = xs[at + 1] - 120;
  }
}

export function heatMapPage(signal) {
  let [grid, metric] = [null, METRICS["Reads and writes"]];
  const [canvas, highest] = [h("canvas", { role: "img", ariaLabel: "Requests by key range and time" }), h("span")];
  function draw() {
    if (!grid?.columns.length) return;
    const shape = geometry(canvas, grid);
    const { xs, ys } = shape;
    const context = context2d(canvas, shape.height);
    const loads = grid.columns.map((column) =>
      grid.rows.map((_, row) => metric.reduce((sum, name) => sum + column[name][row], 0)),
    );
    const max = Math.max(1, ...loads.map((column) => Math.max(...column)));
    loads.forEach((column, at) =>
      column.forEach((load, row) => {
        context.fillStyle = color(load / max);
        context.fillRect(xs[at], ys[row], xs[at + 1] - xs[at], ys[row + 1] - ys[row]);
      }),
    );
    const totals = grid.rows.map((_, row) => loads.reduce((sum, column) => sum + column[row], 0));
    drawLabels(context, grid.rows, totals, shape);
    drawTimes(context, grid.columns, shape);
    highest.textContent = `${format.count(max)} requests/s`;
  }
  function cellAt({ offsetX, offsetY }) {
    if (!grid?.columns.length) return null;
    const { xs, ys } = geometry(canvas, grid);
    const [at, index] = [xs.findIndex((x) => x > offsetX) - 1, ys.findIndex((y) => y > offsetY) - 1];
    return at >= 0 && index >= 0 ? { column: grid.columns[at], row: grid.rows[index], index } : null;
  }
  function describe({ column, row, index }) {
    const regions = row.regions > 1 ? `${row.regions} regions from region ${row.region} on` : `Region ${row.region}`;
    const load = `${format.count(column.reads[index])} reads/s · ${format.count(column.writes[index])} writes/s`;
    return [regions, row.label, `${format.time(column.at_ms)} · ${load}`];
  }
  canvas.onpointermove = (event) => tooltip(event, cellAt(event) && describe(cellAt(event)));
  canvas.onpointerleave = () => tooltip();
  canvas.onclick = (event) => cellAt(event) && (location.hash = `regions/${cellAt(event).row.region}`);
  addEventListener("resize", draw, { signal });
  poll(
    signal,
    () => POLL_MS,
    async () => {
      grid = await call("heat_map");
      draw();
    },
  );
  const gradient = `linear-gradient(to right, ${RAMP.map((rgb) => `rgb(${rgb})`)})`;
  const scale = h("span.key", "0", h("span.ramp", { style: { background: gradient } }), highest);
  const metrics = choice(METRICS, metric, (chosen) => {
    metric = chosen;
    draw();
  });
  return [card("Load by key over time", [scale, metrics], canvas)];
}
