// Charts, and the page "Metrics". The node draws each chart as SVG; the page adds the legend and the values under the pointer.

import { call } from "./api.js";
import { card, choice, dot, format, h, tooltip } from "./dom.js";
import { poll } from "./polling.js";

/** Nodes take a sample every five seconds. */
const POLL_MS = 5000;
/** The number of lines that a legend or a tooltip lists. */
const LEGEND_MAX = 10;
const WINDOWS = { "5 min": 300000, "15 min": 900000, "1 hour": 3600000 };
const ALL_CHARTS = ["throughput", "latency", "errors", "sessions", "cpu", "memory", "disk_writes", "disk_space"];

/** The only markup that the console parses. It holds numbers and units, and no name from the cluster. */
const policy = globalThis.trustedTypes?.createPolicy("chart", { createHTML: (svg) => svg });
const parseSvg = (svg) =>
  new DOMParser().parseFromString(policy?.createHTML(svg) ?? svg, "image/svg+xml").documentElement;

function legend({ series, colors, unit }, point) {
  const entry = ({ name, values }, at) =>
    h("span.key", dot(colors[at]), name, h("b", values[point] == null ? "–" : format[unit](values[point])));
  return series.slice(0, LEGEND_MAX).map(entry);
}

function plot(chart, { end_ms, step_ms, points }) {
  const [left, right] = chart.plot;
  const cursor = h(".cursor", { hidden: true });
  function onpointermove(event) {
    const x = event.clientX - element.getBoundingClientRect().left;
    const point = Math.round(Math.min(1, Math.max(0, (x - left) / (right - left))) * (points - 1));
    cursor.hidden = false;
    cursor.style.left = `${left + ((right - left) * point) / (points - 1)}px`;
    tooltip(event, [format.time(end_ms - (points - 1 - point) * step_ms), ...legend(chart, point)]);
  }
  function onpointerleave() {
    cursor.hidden = true;
    tooltip();
  }
  const element = h(".plot", { onpointermove, onpointerleave }, parseSvg(chart.svg), cursor);
  return element;
}

/** Cards with the charts called `names`, which stay up to date. `windowMs` returns the time span; `onupdate` gets each answer's charts. */
export function chartCards(signal, names, windowMs, onupdate = () => {}) {
  const bodies = names.map(() => h(".chart"));
  const cards = bodies.map((body) => card("", null, body));
  const refresh = poll(
    signal,
    () => POLL_MS,
    async () => {
      const { window, charts } = await call(
        `charts?names=${names}&window_ms=${windowMs()}&width=${bodies[0].clientWidth}`,
      );
      charts.forEach((chart, at) => {
        cards[at].querySelector("h2").textContent = chart.title;
        bodies[at].replaceChildren(plot(chart, window), h(".legend", legend(chart, window.points - 1)));
      });
      onupdate(charts);
    },
  );
  addEventListener("resize", refresh, { signal });
  return { cards, refresh };
}

export function metricsPage(signal) {
  let windowMs = WINDOWS["15 min"];
  const { cards, refresh } = chartCards(signal, ALL_CHARTS, () => windowMs);
  const span = choice(WINDOWS, windowMs, (chosen) => {
    windowMs = chosen;
    refresh();
  });
  return [h(".toolbar", h("span.muted", "All nodes, sampled every five seconds"), span), h(".columns", cards)];
}
