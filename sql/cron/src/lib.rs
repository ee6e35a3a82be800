//! The job scheduler of the extension `pg_cron`.
//!
//! ```text
//!   each node, each second:   read cron.job and cron.job_state ─► plan ─► claim a firing ─► run ─► record the end
//! ```
//!
//! There is no leader. Every node computes the same plan, by the time of PD's timestamps. A *claim* is a transaction
//! that advances the job's row in `cron.job_state` only if it is still as it was read. So one node wins each firing,
//! and the jobs go on as long as any node can commit.
//!
//! A run holds a lease in that row, which keeps runs of one job from overlapping. A node that cannot renew the lease
//! cancels the run. When a lease has expired, any node records the run as failed. It is not repeated, because its
//! command may have committed.
//!
//! | file | |
//! | --- | --- |
//! | `plan` | decides what to do in a second |
//! | `launcher` | starts the actions of each second, and has no timer while the extension is not installed |
//! | `run` | one run: its session and its lease |
//! | `tables` | the statements on the extension's tables |

mod launcher;
mod plan;
mod run;
mod tables;

pub use launcher::{TASK_NAME, run};
pub use run::FailureCounts;
