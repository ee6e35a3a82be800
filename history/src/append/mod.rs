//! The list-append checker, after Elle (Kingsbury and Alvaro, VLDB 2020).
//!
//! A list reveals its own history: a read of `[1 2 3]` shows that 1 was appended before 2 and 2 before 3, and no two
//! reads may disagree. The longest read of each key yields these edges between the transactions that took effect:
//!
//! ```text
//!   ww   the next value in the list is the other's        wr   the last value I saw is the other's
//!   rw   the first value I did not see is the other's     and the order of sessions and of real time
//! ```
//!
//! A cycle of such edges means that no serial order exists. The isolation level ([`crate::Guarantee`]) decides which
//! cycles are forbidden. `search` looks for them from the most severe kind to the mildest.
//!
//! A transaction with an unknown outcome counts as having taken effect if a transaction that took effect read one of
//! its values. An acknowledged value that was never read is ordered after all values that were read.

mod graph;
mod search;
mod versions;

use crate::{Anomaly, MalformedHistory, Transaction};

/// Returns all anomalies, at any isolation level. Of cycles that share transactions, only the most severe is reported.
///
/// # Errors
/// One value was appended twice to one key.
pub fn check(transactions: &[Transaction]) -> Result<Vec<Anomaly>, MalformedHistory> {
    let versions = versions::Versions::infer(transactions)?;
    let mut anomalies = versions.anomalies();
    let graph = graph::Graph::build(&versions);
    anomalies.extend(search::cycles(&graph));
    Ok(anomalies)
}
