// The page "Replication": slots and subscriptions, with their lag.

import { call } from "./api.js";
import { badge, card, fill, format, h, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 2000;
const STATE_TONES = { active: "good", applying: "good", copying: "accent", lost: "bad", failing: "bad" };

const stateBadge = ({ state }) => badge(state, STATE_TONES[state]);
const lag = ({ lag_seconds }) => lag_seconds !== null && format.seconds(lag_seconds);

const SLOT_COLUMNS = [
  ["Slot", (slot) => slot.name, "wrap"],
  ["Database", (slot) => slot.database, "wrap"],
  ["State", stateBadge],
  ["Process", (slot) => slot.pid],
  ["Lag", lag, "number"],
];
const SUBSCRIPTION_COLUMNS = [
  ["Subscription", (subscription) => [h("", subscription.name), h(".error", subscription.error)], "wrap"],
  ["Database", (subscription) => subscription.database, "wrap"],
  ["State", stateBadge],
  ["Tables to copy", (subscription) => subscription.tables_copying, "number"],
  ["Lag", lag, "number"],
];

export function replicationPage(signal) {
  const [slotList, subscriptionList] = ["slots", "subscriptions"].map((id) => h("", { id }));
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { slots, subscriptions } = await call("replication");
      fill(slotList, table(SLOT_COLUMNS, slots, "There is no replication slot."));
      fill(subscriptionList, table(SUBSCRIPTION_COLUMNS, subscriptions, "There is no subscription."));
    },
  );
  return [card("Slots", null, slotList), card("Subscriptions", null, subscriptionList)];
}
