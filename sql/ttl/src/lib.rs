//! Row-level TTL (time to live): background jobs that delete a table's expired rows.
//!
//! ```text
//!   service (each node) ─► job (one node, one table or partition) ─► scan a page ─► DELETE by key
//! ```
//!
//! A job reads its table once in storage order, each page at a new snapshot. So its cost is linear for any kind of key,
//! and it does not hold back garbage collection. The scan only proposes rows. An ordinary session of the table's owner
//! deletes them, with a statement that checks their expiry again. So privileges, triggers, foreign keys and the change
//! feed need no special case.
//!
//! The jobs are durable ([`gateway::jobs`]). The position is the key of the next page.
//!
//! | file | |
//! | --- | --- |
//! | `policy` | a table's parameters, with those that it inherits |
//! | `service` | proposes the jobs that are due |
//! | `job` | the scan, the pace, and rows that cannot be deleted |
//! | `deletion` | the transaction that deletes a batch |
//! | `search_path` | where its triggers find their names |

mod deletion;
mod job;
mod policy;
mod search_path;
mod service;

pub use job::FailureCounts;
pub use service::{TASK_NAME, run};
