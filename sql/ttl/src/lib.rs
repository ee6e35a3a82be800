//! Row-level TTL (time to live): background jobs that delete a table's expired rows.
//!
//! ```text
//!   launcher (each node) ─► job (one node, one table or partition) ─► scan a page ─► DELETE by key
//! ```
//!
//! A job reads its table once in storage order, each page at a new snapshot. So its cost is linear for any kind of key,
//! and it does not hold back garbage collection. The scan only proposes rows. An ordinary session of the table's owner
//! deletes them, with a statement that checks their expiry again. So privileges, triggers, foreign keys and the change
//! feed need no special case.
//!
//! Jobs store nothing. A node starts one unless another node reports the same job as running or recent. Nodes that
//! cannot reach each other may both run it, which is harmless. A job that takes over from a dead node starts again at
//! the first row.
//!
//! | file | |
//! | --- | --- |
//! | `policy` | a table's parameters, with those that it inherits |
//! | `launcher` | starts the jobs that are due |
//! | `job` | the scan, the pace, and rows that cannot be deleted |
//! | `deletion` | the transaction that deletes a batch |
//! | `search_path` | where its triggers find their names |

mod deletion;
mod job;
mod launcher;
mod policy;
mod search_path;

pub use job::FailureCounts;
pub use launcher::{TASK_NAME, run};
