//! Records of what clients observed, and checkers that decide whether an isolation level allows those observations.
//!
//! ```text
//!   sessions ──► transactions with times, outcomes, what they wrote and saw ──► check(promise) ──► verdict
//!                a file of JSON lines (docs/internals/formats.md), or a Vec in the simulator
//! ```
//!
//! A checker knows nothing of the database's clocks or versions. It asks whether *any* execution explains the answers:
//! an order of the operations on one register ([`linearizable`]), a history without forbidden cycles ([`append`]),
//! constant sums ([`bank`]), constraints that hold ([`write_skew`]), values that are handed out once ([`unique`],
//! [`sequence`]). It reports each anomaly with the transactions involved, and with the reasons why one had to precede
//! another.
//!
//! A transaction has three possible outcomes: committed, failed or unknown. One whose answer was lost may have taken
//! effect, once, at any time after its call. It counts as committed if its effect was observed, and is ignored
//! otherwise.
//!
//! This crate is pure: no clock, no files, no threads. It does not generate load (`flaredb workload` and tests/sim do).
//! It does not prove the database correct: it only finds the anomalies of one history.

pub mod append;
pub mod bank;
mod level;
pub mod linearizable;
mod record;
pub mod register;
pub mod sequence;
mod show;
pub mod unique;
mod verdict;
pub mod write_skew;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod properties;

pub use self::{
    level::{Guarantee, Kind, Level, Order},
    record::{
        Accounts, FORMAT, Header, History, MalformedHistory, Operation, Outcome, Transaction, Transfer, Workload,
    },
    verdict::{Anomaly, Verdict},
};

/// Checks a history with the checker of its workload.
///
/// # Errors
/// The history is malformed: for example, a transaction returned before it was called, or a value was written twice.
pub fn check(history: &History, promise: Guarantee) -> Result<Verdict, MalformedHistory> {
    let transactions = &history.transactions;
    record::validate(transactions)?;
    let anomalies = match history.header.workload {
        Workload::Append => append::check(transactions)?,
        Workload::Register => register::check(transactions)?,
        Workload::Bank => {
            let accounts = history.header.accounts.ok_or(MalformedHistory::NoAccounts)?;
            bank::check(transactions, accounts)
        }
        Workload::WriteSkew => write_skew::check(transactions),
        Workload::Unique => unique::check(transactions),
        Workload::Sequence => sequence::check(transactions),
    };
    Ok(Verdict::new(transactions, promise, anomalies))
}
