// The page "Backups": the backup schedule, and the times that can be restored.

import { call, poll } from "./api.js";
import { card, fill, format, h, table } from "./dom.js";

const POLL_MS = 2000;
const NO_SCHEDULE = "No backups are scheduled. Schedule them with: flaredb backup schedule set --to LOCATION";

const dateTime = (ms) => ms && new Date(ms).toLocaleString("en-GB");

const COLUMNS = [
  ["Location", (backup) => [h("", backup.location), h(".error", backup.error)], "wrap"],
  ["Last backup", (backup) => dateTime(backup.last_backup_ms), "number"],
  ["Restorable from", (backup) => dateTime(backup.restorable_ms?.[0]), "number"],
  ["Restorable to", (backup) => dateTime(backup.restorable_ms?.[1]), "number"],
  ["Lag", (backup) => backup.lag_seconds !== null && format.seconds(backup.lag_seconds), "number"],
];

export function backupsPage(signal) {
  const list = h("", { id: "backups" });
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { backup } = await call("replication");
      fill(list, table(COLUMNS, backup ? [backup] : [], NO_SCHEDULE));
    },
  );
  return [card("Scheduled backups", null, list)];
}
