// The page "Usage": what each database or role uses of each node, and its limits.

import { call } from "./api.js";
import { badge, bar, card, fill, format, h, storeName, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 2000;

function groupName({ database_name, role_name }) {
  if (!role_name) return database_name;
  return database_name ? `role ${role_name} in ${database_name}` : `role ${role_name}`;
}

/** The recent CPU use in percent of one core, with the limit while other groups compete. */
function cpu({ cpu_cores, cpu_limit_cores }) {
  const used = h("", format.percent(cpu_cores * 100));
  return cpu_limit_cores === null ? used : [used, badge(`limited to ${format.percent(cpu_limit_cores * 100)}`, "warn")];
}

/** A number of bytes, with a bar if it has a limit. `bytes` is null if it is unknown. */
function quota(bytes, limit) {
  const used = bytes === null ? "–" : format.bytes(bytes);
  if (limit === null) return used;
  const mark = bytes > limit ? badge("exceeded", "bad") : bytes !== null && bar(bytes / Math.max(limit, 1));
  return [h(".muted", `${used} of ${format.bytes(limit)}`), mark];
}

const COLUMNS = [
  ["Database or role", groupName, "wrap"],
  ["Store", (group) => storeName(group.store_id)],
  ["Sessions", (group) => format.count(group.sessions), "number"],
  ["Weight", (group) => format.count(group.cpu_weight), "number"],
  ["CPU", cpu],
  ["CPU time", (group) => format.seconds(group.cpu_ms / 1000), "number"],
  ["Waited", (group) => format.seconds(group.cpu_wait_ms / 1000), "number"],
  ["Memory", (group) => quota(group.memory_bytes, group.memory_limit)],
  ["Temporary files", (group) => format.bytes(group.temp_bytes), "number"],
  ["Size", (group) => quota(group.database_bytes, group.max_database_size)],
];

export function usagePage(signal) {
  const groupList = h("", { id: "usage" });
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { groups } = await call("usage");
      fill(groupList, table(COLUMNS, groups, "No session has run yet."));
    },
  );
  return [card("Shares and quotas", null, groupList)];
}
