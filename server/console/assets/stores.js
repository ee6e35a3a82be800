// The page "Stores", and the controls of the demo's nodes.

import { act, confirmAction, onSnapshot, state } from "./api.js";
import { badge, bar, button, card, fill, format, h, storeColor, storeName, table } from "./dom.js";

const STATE_TONES = { up: "good", draining: "warn", drained: "plain" };

const demoNode = (store) => state.demo?.find((node) => node.address === store.address);
/** The demo knows that a node is stopped some seconds before PD notices. */
const shownState = (store) => (demoNode(store)?.running === false ? "stopped" : store.state);

export const isLost = (store) => ["stopped", "disconnected", "down"].includes(shownState(store));

/** A store's state as a badge. With `onlyUnusual`, a store that is up has none. */
export function stateBadge(store, onlyUnusual = false) {
  const shown = shownState(store) === "draining" && store.replicas === 0 ? "drained" : shownState(store);
  return !(onlyUnusual && shown === "up") && badge(shown, STATE_TONES[shown] ?? "bad");
}

/** The button that starts a stopped node of the demo, or with which a superuser kills a running one. */
export function demoButton({ node, running }, isShort) {
  if (running && !state.session?.admin) return null;
  const [verb, path, done] = running ? ["Stop", "demo/stop", "was killed"] : ["Start", "demo/start", "is starting"];
  const send = () => act(path, { node }, `The node ${done}.`);
  return button(isShort === true ? verb : `${verb} node ${node}`, send, running ? "plain" : "primary");
}

function actions(store) {
  const { id } = store;
  const explanation = `PD moves all leaders and replicas from store ${id} to other stores. The store stays a member of the cluster.`;
  const drain = () =>
    confirmAction(
      `Drain store ${id}`,
      explanation,
      { action: "drain", store: id },
      `Store ${id} is empty.`,
      `PD drains store ${id}.`,
    );
  const undrain = () => act("action", { action: "undrain", store: id }, `Store ${id} takes replicas again.`);
  const change = store.is_draining ? button("Stop draining", undrain) : button("Drain", drain);
  return h(".actions", state.session.admin && change, demoNode(store) && demoButton(demoNode(store), true));
}

function disk({ id, capacity_bytes, available_bytes }) {
  const text = `${format.bytes(available_bytes)} free of ${format.bytes(capacity_bytes)}`;
  return [h(".muted", text), bar(1 - available_bytes / capacity_bytes, storeColor(id))];
}

export function storesPage(signal) {
  const list = h(".scroll", { id: "stores" });
  const show = ({ stores, pd_store }) =>
    fill(
      list,
      table(
        [
          ["Store", (store) => [storeName(store.id), " ", store.id === pd_store && badge("PD", "accent")]],
          ["State", (store) => stateBadge(store)],
          ["Address", (store) => [h("", store.address), h(".muted", `SQL ${store.sql_address}`)]],
          ["Labels", (store) => store.labels.join(", "), "wrap"],
          ["Leaders", (store) => format.count(store.leaders), "number"],
          ["Replicas", (store) => format.count(store.replicas), "number"],
          ["CPU", (store) => format.percent(store.cpu_percent), "number"],
          ["Last heartbeat", (store) => `${format.seconds(store.silent_ms / 1000)} ago`, "number"],
          ["Disk", disk],
          ["", actions],
        ],
        stores,
        "PD knows no stores yet.",
      ),
    );
  onSnapshot(signal, show);
  addEventListener("demo", () => state.snapshot && show(state.snapshot), { signal });
  return [card("Stores", null, list)];
}
