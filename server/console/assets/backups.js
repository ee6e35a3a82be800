// The page "Backups": the backup schedule, and the times that can be restored.

import { call } from "./api.js";
import { card, fill, format, h, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 2000;
const NO_SCHEDULE = "No backups are scheduled. Schedule them with: flaredb backup schedule set --to LOCATION";

// As `--to-time` reads it.
const dateTime = (ms) => ms && new Date(ms).toISOString();
const verified = (seconds) => (seconds === null ? "never" : `${format.seconds(seconds)} ago`);

const COLUMNS = [
  ["Location", (backup) => [h("", backup.location), h(".error", backup.error), h("", backup.warning)], "wrap"],
  ["Last backup", (backup) => dateTime(backup.last_backup_ms), "number"],
  ["Restorable from", (backup) => dateTime(backup.restorable_ms?.[0]), "number"],
  ["Restorable to", (backup) => dateTime(backup.restorable_ms?.[1]), "number"],
  ["Lag", (backup) => backup.lag_seconds !== null && format.seconds(backup.lag_seconds), "number"],
  ["Verified", (backup) => verified(backup.verified_seconds_ago), "number"],
];

const STANDBY_COLUMNS = [
  ["Source's time", (standby) => [h("", dateTime(standby.replayed_ms)), h(".error", standby.error)], "wrap"],
  ["Lag", (standby) => format.seconds(standby.lag_seconds), "number"],
];

export function backupsPage(signal) {
  const list = h("", { id: "backups" });
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { backup, standby } = await call("replication");
      // A standby can have no schedule of its own.
      const schedules = backup ? [backup] : [];
      fill(list, standby ? table(STANDBY_COLUMNS, [standby], "") : table(COLUMNS, schedules, NO_SCHEDULE));
    },
  );
  return [card("Scheduled backups", null, list)];
}
