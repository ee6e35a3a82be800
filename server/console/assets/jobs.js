// The page "Jobs": long commands of sessions, and the background jobs of all nodes.

import { call, confirmAction } from "./api.js";
import { badge, bar, button, card, fill, format, h, storeName, table } from "./dom.js";
import { poll } from "./polling.js";

const POLL_MS = 2000;
const STATE_TONES = { running: "accent", succeeded: "good", retrying: "warn", paused: "warn", failed: "bad" };
const ENDED_STATES = ["succeeded", "failed", "cancelled"];
const ENDLESS_KINDS = ["branch filling", "backup schedule"];

/** The amount of work done, with a bar while the work goes on and its total is known. */
function progress({ done, total, unit = "rows", state }) {
  if (state !== "succeeded" && total > 0) {
    return [h(".muted", `${format.count(done ?? 0)} of ${format.count(total)} ${unit}`), bar(done / total)];
  }
  return `${format.count(done ?? 0)} ${done === 1 ? unit.slice(0, -1) : unit}`;
}

/** The buttons that pause, resume and cancel a durable job. */
function actions({ job_id, is_durable, kind, state }) {
  if (!is_durable || ENDED_STATES.includes(state)) return null;
  const steer = (label, explanation, success) =>
    button(label, () =>
      confirmAction(
        `${label} job`,
        `Job ${job_id} (${kind}) ${explanation}`,
        { action: "job", job: Number(job_id), verb: label.toLowerCase() },
        success,
      ),
    );
  return h(
    ".actions",
    state === "paused" && steer("Resume", "goes on where it has stopped.", "The job was resumed."),
    state !== "paused" && kind !== "flashback" && steer("Pause", "stops until it is resumed.", "The job was paused."),
    !ENDLESS_KINDS.includes(kind) &&
      steer("Cancel", "ends. If it recurs, it runs again when it is next due.", "The job was cancelled."),
  );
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
            ["Table", (job) => [h("", job.table_name), h(".muted", job.index_name)], "wrap"],
            ["Store", (job) => storeName(job.store_id)],
            ["State", (job) => badge(job.state, STATE_TONES[job.state])],
            ["Progress", progress],
            ["Started", (job) => job.started_ms && format.time(job.started_ms), "number"],
            ["Duration", (job) => job.started_ms && format.seconds(job.seconds), "number"],
            ["", actions],
          ],
          jobs,
          "No background job has run lately.",
        ),
      );
    },
  );
  return [card("Long commands", null, commandList), card("Background jobs", null, jobList)];
}
