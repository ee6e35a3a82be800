// The page "Jobs": long commands of sessions, and the background jobs of all nodes.

import { call, poll } from "./api.js";
import { badge, bar, card, fill, format, h, storeName, table } from "./dom.js";

const POLL_MS = 2000;
const STATE_TONES = { running: "accent", succeeded: "good", retrying: "warn", failed: "bad" };

/** The amount of work done, with a bar while the work goes on and its total is known. */
function progress({ done, total, unit = "rows", state }) {
  if (state !== "succeeded" && total > 0) {
    return [h(".muted", `${format.count(done ?? 0)} of ${format.count(total)} ${unit}`), bar(done / total)];
  }
  return `${format.count(done ?? 0)} ${done === 1 ? unit.slice(0, -1) : unit}`;
}

export function jobsPage(signal) {
  const [commandList, jobList] = [h(""), h("", { id: "jobs" })];
  poll(
    signal,
    () => POLL_MS,
    async () => {
      const { jobs, commands } = await call("jobs");
      fill(
        commandList,
        table(
          [
            ["Process", (command) => command.pid],
            ["Command", (command) => command.command],
            ["Database", (command) => command.datname, "wrap"],
            ["Table", (command) => command.relname, "wrap"],
            ["Progress", progress],
          ],
          commands,
          "No COPY, index build or table rewrite is running.",
        ),
      );
      fill(
        jobList,
        table(
          [
            ["Job", (job) => [h("", job.kind), h(".error", job.last_error)], "wrap"],
            ["Table", (job) => job.table_name, "wrap"],
            ["Store", (job) => storeName(job.store_id)],
            ["State", (job) => badge(job.state, STATE_TONES[job.state])],
            ["Progress", progress],
            ["Started", (job) => job.started_ms && format.time(job.started_ms), "number"],
            ["Duration", (job) => job.started_ms && format.seconds(job.seconds), "number"],
          ],
          jobs,
          "No background job has run lately.",
        ),
      );
    },
  );
  return [card("Long commands", null, commandList), card("Background jobs", null, jobList)];
}
