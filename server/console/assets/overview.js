// The page "Overview": key figures, the map, two charts, what needs attention, and the latest events.

import { call, onSnapshot, state } from "./api.js";
import { chartCards } from "./charts.js";
import { card, fill, format, h } from "./dom.js";
import { findingGaps, pollFindings } from "./findings.js";
import { poll, staleness } from "./polling.js";
import { RegionMap } from "./region_map.js";
import { eventList } from "./regions.js";
import { pollSizes, totalSize } from "./sizes.js";
import { isLost } from "./stores.js";

const ATTENTION_POLL_MS = 3000;
const CHART_WINDOW_MS = 300000;
/** The number of events on this page. */
const EVENTS = 12;
/** The number of findings of the page Insights on this page. */
const SLOWNESS_MAX = 5;

/** Findings for the demo's stopped nodes, during the seconds until PD notices them. */
function unnoticedStops() {
  const stopped = (state.snapshot?.stores ?? []).filter((store) => store.state === "up" && isLost(store));
  return stopped.map(({ id }) => ({ severity: "critical", text: `Store ${id} is stopped`, page: "stores" }));
}

/** The first findings of the page Insights, from an answer of `GET /api/findings`, if there has been one. */
function slownessList(answer) {
  const texts = answer?.findings.map((finding) => finding.summary) ?? [];
  if (texts.length > SLOWNESS_MAX) texts.splice(SLOWNESS_MAX - 1, Infinity, `${texts.length - SLOWNESS_MAX + 1} more findings`);
  return texts.map((text) => ({ severity: "warning", text, page: "insights" }));
}

function findingList(findings, slowness) {
  const isUnknown = !slowness || staleness() !== null || !state.snapshot || state.snapshot.stores.some(isLost);
  if (findings.length === 0 && isUnknown) return h(".finding.warn", "It is unknown whether anything needs attention");
  const gaps = slowness && findingGaps(slowness);
  if (findings.length === 0) return h(".finding.good", "Nothing needs attention", gaps && h("span.muted", ` ${gaps}`));
  return findings.map(({ severity, text, page }) =>
    h(`a.finding.${severity === "critical" ? "bad" : "warn"}`, { href: `#${page}` }, text),
  );
}

export function overviewPage(signal) {
  const titles = ["Stores up", "Regions", "Size of databases", "Statements per second", "Latency p50", "Latency p99"];
  const figures = titles.map(() => h(".figure", "–"));
  const [stores, regions, data, throughput, median, tail] = figures;
  const [attention, events] = [h(".findings", { id: "attention" }), h(".scroll.short", { id: "events" })];
  const map = new RegionMap(signal, (id) => (location.hash = `regions/${id}`));
  let [findings, slowness, storeStates] = [null, null, null];
  const showFindings = () =>
    findings && fill(attention, findingList([...unnoticedStops(), ...findings, ...slownessList(slowness)], slowness));
  pollFindings(signal, (answer) => {
    slowness = answer;
    showFindings();
  });
  const refreshFindings = poll(
    signal,
    () => ATTENTION_POLL_MS,
    async () => {
      findings = await call("attention");
      showFindings();
    },
  );
  addEventListener("staleness", showFindings, { signal });
  onSnapshot(signal, (snapshot) => {
    const up = snapshot.stores.filter((store) => !isLost(store)).length;
    fill(stores, `${up} of ${snapshot.stores.length}`);
    stores.classList.toggle("bad", up < snapshot.stores.length);
    fill(regions, format.count(snapshot.regions.length));
    fill(events, eventList(EVENTS));
    showFindings();
    const current = snapshot.stores.map((store) => store.state).join();
    if (storeStates && storeStates !== current) refreshFindings();
    storeStates = current;
  });
  // A failure needs no message here, because the findings say when SQL does not answer.
  pollSizes(signal, () => "", async (answer) => fill(data, await answer.then(totalSize, () => "–")));
  const { cards } = chartCards(
    signal,
    ["throughput", "latency"],
    () => CHART_WINDOW_MS,
    ([statements, latency]) => {
      const latest = ({ series, unit }, line) =>
        series[line].values.at(-1) == null ? "–" : format[unit](series[line].values.at(-1));
      fill(throughput, latest(statements, 0));
      fill(median, latest(latency, 0));
      fill(tail, latest(latency, 1));
    },
  );
  return [
    h(
      ".figures",
      figures.map((figure, at) => h(".card", h(".muted", titles[at]), figure)),
    ),
    attention,
    card("Regions by store", map.tools, map.element),
    h(".columns.three", cards, card("Splits, moves and elections", h("a", { href: "#regions" }, "All"), events)),
  ];
}
