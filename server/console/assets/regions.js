// The page "Regions": the map, the details and actions of one region, the busiest regions, and the events.

import { act, call, onSnapshot, state } from "./api.js";
import { badge, button, card, empty, fill, format, h, storeName, table, toast } from "./dom.js";
import { RegionMap } from "./region_map.js";
import { isLost } from "./stores.js";

/** The number of regions in the list of the busiest. */
const BUSIEST = 8;
const OPERATOR_TONES = { running: "accent", failed: "warn", timed_out: "warn" };
/** A step of an operator that moves a leader, as PD words it. */
const LEADER_STEP = /let s(\d+) lead/g;

const regionLink = (id) => h("a", { href: `#regions/${id}` }, `Region ${id}`);

const isLostStore = (id) => state.snapshot.stores.some((store) => store.id === id && isLost(store));

/** PD needs some seconds to notice that a store has stopped. The leader moves that it plans meanwhile never happen. */
const isFutile = (event) =>
  event.state !== "done" && [...event.text.matchAll(LEADER_STEP)].some(([, id]) => isLostStore(Number(id)));

/** The latest `count` events, with PD's reasons. */
export function eventList(count) {
  const events = state.events.filter((event) => !isFutile(event));
  if (events.length === 0) return empty("No region has split or moved lately.");
  return events.slice(0, count).map(({ at_ms, kind, region, text, reason, state, outcome }) => {
    const unusual = state && state !== "done" && badge(state.replace("_", " "), OPERATOR_TONES[state]);
    const steps = text.replace(LEADER_STEP, `${state === "done" ? "leader moved" : "move the leader"} to store $1`);
    const details = h(
      "",
      h("", region > 0 && [regionLink(region), ": "], steps, " ", unusual),
      h(".muted", [reason, outcome].filter(Boolean).join(" · ")),
    );
    return h(
      ".event",
      h("time.muted", format.time(at_ms)),
      h("", badge(kind, region > 0 ? "plain" : "accent")),
      details,
    );
  });
}

function replicaTable(region, stores) {
  const { id, leader, voters, learners } = region;
  const free = stores.filter((store) => store.state === "up" && !isLost(store) && !voters.includes(store.id));
  const held = "and stays there for an hour";
  const lead = (to) =>
    act("action", { action: "transfer_leader", region: id, to }, `Region ${id} is led by store ${to}, ${held}.`);
  const move = (from, to) =>
    act("action", { action: "move", region: id, from, to }, `Region ${id} has moved to store ${to}, ${held}.`);
  const actions = (store) =>
    h(
      ".actions",
      state.session.admin &&
        voters.includes(store) && [
          store !== leader && !isLostStore(store) && button("Make leader", () => lead(store)),
          free.map((target) => button(`Move to store ${target.id}`, () => move(store, target.id))),
        ],
    );
  const role = (store) =>
    store === leader ? badge("leader", "good") : badge(voters.includes(store) ? "follower" : "learner");
  return table(
    [
      ["Replica", storeName],
      ["Role", role],
      ["", actions],
    ],
    [...voters, ...learners].sort((a, b) => a - b),
    "",
  );
}

function facts(region, { tables, start, end, violations, pinned, held_ms }) {
  const names = region.label.startsWith("system and ") ? ["system tables", ...tables] : tables;
  const rows = {
    Tables: names.join(", ") || region.label,
    From: start || "the first key",
    To: end || "the last key",
    "Size, about": format.bytes(region.bytes),
    Load: `${format.count(region.reads)} reads/s, ${format.count(region.writes)} writes/s`,
    Placement: violations.join("; ") || "as the policy demands",
  };
  if (held_ms !== null) rows["Held by hand"] = pinned ? "pinned" : `for another ${format.seconds(held_ms / 1000)}`;
  return h(
    "dl",
    Object.entries(rows).map(([name, value]) => [h("dt", name), h("dd", value)]),
  );
}

function busiest(regions) {
  const top = regions.toSorted((a, b) => b.reads + b.writes - a.reads - a.writes).slice(0, BUSIEST);
  return table(
    [
      ["Region", (region) => regionLink(region.id)],
      ["Tables", (region) => region.label, "wrap"],
      ["Leader", (region) => (region.leader ? storeName(region.leader) : "none")],
      ["Size, about", (region) => format.bytes(region.bytes), "number"],
      ["Reads/s", (region) => format.count(region.reads), "number"],
      ["Writes/s", (region) => format.count(region.writes), "number"],
    ],
    top,
    "PD knows no regions yet.",
  );
}

export function regionsPage(signal, argument) {
  let selected = Number(argument) || null;
  const [details, top, events] = [h("", { id: "region" }), h(""), h(".scroll.tall", { id: "events" })];
  function select(id) {
    selected = id;
    history.replaceState(null, "", `#regions/${id}`);
    map.select(id);
    fill(details, card(`Region ${id}`, null));
    showDetails();
  }
  async function showDetails() {
    const region = state.snapshot.regions.find((region) => region.id === selected);
    if (!region)
      return fill(
        details,
        selected && card(`Region ${selected}`, null, empty("There is no such region. It may have been merged.")),
      );
    const borders = await call(`region?id=${region.id}`).catch((error) => error);
    if (region.id !== selected) return;
    if (borders instanceof Error) return fill(details, card(`Region ${region.id}`, null, empty(borders.message)));
    const { id } = region;
    const split = () => act("action", { action: "split", region: id, epoch: borders.epoch }, `Region ${id} is split.`);
    const release = () => act("action", { action: "release", region: id }, `PD may move region ${id} again.`);
    const tools =
      state.session.admin &&
      h(".actions", borders.held_ms !== null && button("Release", release), button("Split in half", split));
    fill(
      details,
      card(`Region ${region.id}`, tools, facts(region, borders), replicaTable(region, state.snapshot.stores)),
    );
  }
  function find({ target: { value } }) {
    if (!value.trim()) return;
    call(`find-region?${new URLSearchParams({ search: value.trim() })}`).then(
      ({ id }) => select(id),
      (error) => toast(error.message, "bad"),
    );
  }
  const map = new RegionMap(signal, select);
  const search = h("input", {
    type: "search",
    placeholder: "Table or region id",
    ariaLabel: "Find a region",
    onchange: find,
  });
  onSnapshot(signal, ({ regions }) => {
    if (selected && map.selected !== selected) map.select(selected);
    fill(top, busiest(regions));
    fill(events, eventList(Infinity));
    showDetails();
  });
  const left = h(".stack", details, card("Busiest regions", null, top));
  return [
    card("Regions by store", [map.tools, search], map.element),
    h(".columns", left, card("Splits, moves and elections", null, events)),
  ];
}
