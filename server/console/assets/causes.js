// The causes among which time divides, in the order of `kv::waits::Cause`.

import { dot, format, h } from "./dom.js";

export const CAUSES = [
  { name: "CPU", color: "#3ddc97" },
  { name: "Waiting for a CPU", color: "#c3e86b" },
  { name: "Locks", color: "#ff5d6c" },
  { name: "Other nodes", color: "#b18cff" },
  { name: "Raft and disk", color: "#4cc2ff" },
  { name: "Admission", color: "#ffc857" },
  { name: "Client, sleep, other", color: "#8b97ad" },
];
/** A smaller share of a time is drawn, but not named. */
const NAMED_SHARE_MIN = 0.1;

export const sum = (values) => values.reduce((total, value) => total + value, 0);

export const causeKey = (at, ...rest) => h("span.key", dot(CAUSES[at].color), CAUSES[at].name, rest);

/** A bar of `times` by cause that is `share` of the full width, above the names of the largest causes. */
export function causeBar(times, share = 1) {
  const total = sum(times);
  if (!(total > 0)) return "–";
  const parts = times.map((time, at) => ({ at, share: time / total })).filter((part) => part.share > 0);
  const segment = ({ at, share: part }) =>
    h("", { style: { width: `${(100 * part * share).toFixed(1)}%`, background: CAUSES[at].color } });
  const named = parts.filter((part) => part.share >= NAMED_SHARE_MIN).toSorted((one, other) => other.share - one.share);
  return [
    h(".bar.stacked", parts.map(segment)),
    h(
      ".legend",
      named.map((part) => causeKey(part.at, h("b", format.percent(100 * part.share)))),
    ),
  ];
}
