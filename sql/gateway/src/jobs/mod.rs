//! Durable jobs: background work that outlives its node, and that users can pause, resume and cancel.
//!
//! ```text
//!               claim                 last batch, or too many errors
//!   (nothing) ─────────► owned ────────────────────────────────────► succeeded, failed
//!                        │   ▲ claim
//!    the owner dies or   ▼   │            pause            cancel
//!    resigns            without owner ◄─────────► paused ──────────► cancelled
//!                                        resume
//! ```
//!
//! A job has one [record](catalog::store::jobs), with its owner, position and progress. The owner is a gateway. Each
//! claim begins a *term*, and only the newest term can write the record. A kind of job supplies two things
//! ([`JobService`]): which jobs are due, and one batch from a position. Batches must be safe to repeat, because the
//! position is saved only every few seconds.
//!
//! Another gateway claims a job once PD has declared its owner dead. The owner runs it only while its catalog lease
//! holds, and after a lapse first writes the record, which fails if there is a newer term. So two batches of one job
//! overlap only by requests that were already sent.
//!
//! Nobody polls a record. One task of each node reads the open jobs when the set of live gateways changes, when a user
//! has steered a job, and once a minute.
//!
//! A job may *hold* a snapshot by a service safe point, which goes when the job fails or is cancelled.
//!
//! Until the cluster's version allows the records, each node keeps its own in memory. Several nodes may then do the same
//! work, which every kind tolerates.
//!
//! | file | |
//! | --- | --- |
//! | `transitions` | the changes of a record; pure |
//! | `records` | reads and writes them |
//! | `running` | a job during one term |
//! | `runner` | starts, adopts and runs the jobs of one kind |
//! | `watcher` | finds the jobs without a live owner, and forgets old ones |
//! | `steering` | pause, resume and cancel |

mod records;
mod runner;
mod running;
mod steering;
mod transitions;
mod watcher;

pub(crate) use self::watcher::watch_forever;
pub use self::{
    records::{Jobs, hold_name},
    runner::{BatchEnd, JobService, JobWork, run_jobs},
    running::{HOLD_TIME, RunningJob},
    transitions::{JobAction, JobSpec, Refusal},
};
