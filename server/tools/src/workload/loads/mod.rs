//! The transactions of each workload. A write is recorded in the history before it is sent, a read after it returns.

mod append;
mod bank;
mod register;
mod sequence;
mod unique;
mod write_skew;

use async_trait::async_trait;
use isolation_checker::Accounts;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{WorkloadName, session::TransactionAttempt};

/// One in this many transactions locks its rows in random order, the others in key order. Deadlocks should occur, but
/// rarely, because PostgreSQL takes a second to detect each.
const DISORDERLY: u32 = 100;

/// A workload of `flaredb workload`: it defines the tables, the random transactions and the final read.
#[async_trait]
pub(super) trait Load: Send + Sync {
    /// Returns the statements that drop and recreate the workload's tables.
    fn tables(&self) -> Vec<String>;

    /// Returns the statements that split the tables into regions. They are run only on FlareDB.
    fn borders(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the number and initial balance of the accounts, for the bank workload.
    fn accounts(&self) -> Option<Accounts> {
        None
    }

    /// Runs one randomly chosen transaction.
    async fn step(&self, attempt: &mut TransactionAttempt<'_>, chance: &mut ChaCha8Rng) -> Result<(), Error>;

    /// Reads the final state after all sessions have ended.
    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error>;
}

/// Creates the workload with this name.
pub(super) fn create_workload(name: WorkloadName) -> Box<dyn Load> {
    match name {
        WorkloadName::Append => Box::new(append::Append::default()),
        WorkloadName::Glance => Box::new(append::Append::with_autocommit_reads()),
        WorkloadName::Bank => Box::new(bank::Bank::default()),
        WorkloadName::Register => Box::new(register::Register::default()),
        WorkloadName::Sequence => Box::new(sequence::Sequence),
        WorkloadName::Unique => Box::new(unique::Unique::default()),
        WorkloadName::WriteSkew => Box::new(write_skew::WriteSkew),
    }
}
