//! The list-append checker, after Elle (Kingsbury and Alvaro, VLDB 2020).
//!
//! A list reveals its own history: a read of `[1 2 3]` shows that 1 was appended before 2 and 2 before 3, and no two
//! reads may disagree. The longest read of each key yields these edges between the transactions that took effect:
//!
//! ```text
//!   ww   T1 ─► T2   T2 appended the value that follows T1's value
//!   wr   T1 ─► T2   T1 appended the last value that T2 read
//!   rw   T1 ─► T2   T2 appended the first value that T1's read lacks
//!   Further edges give the order within each session and in real time.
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

/// Returns all anomalies of a list-append history, whichever isolation level forbids them. If several dependency cycles
/// share transactions, only the most severe one is reported.
///
/// # Errors
/// Fails if one value was appended twice to one key.
pub fn check(transactions: &[Transaction]) -> Result<Vec<Anomaly>, MalformedHistory> {
    let versions = versions::VersionOrder::infer(transactions)?;
    let mut anomalies = versions.anomalies();
    let graph = graph::Graph::build(&versions);
    anomalies.extend(search::cycles(&graph));
    Ok(anomalies)
}
