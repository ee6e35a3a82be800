//! What changes about a subscription without DDL, in the system table [`SUBSCRIPTION_STATE`].
//!
//! ```text
//!   index 0   subscription id u32                → Report        written by the worker, about once a second
//!   index 1   subscription id u32 ‖ table id u32 → TableState    commits with the table's first copy
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    store::SUBSCRIPTION_STATE,
};
use kv::{Client, Txn};
use prost::Message;

use super::records;

const REPORTS: (u64, u32) = (SUBSCRIPTION_STATE, 0);
const TABLES: (u64, u32) = (SUBSCRIPTION_STATE, 1);

/// How far a table of a subscription is. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub enum TablePhase {
    /// The first copy has not begun.
    Waiting = 0,
    /// The first copy has begun. None of its rows is committed.
    Copying = 1,
    /// The first copy is committed, and is newer than the stream's position.
    Copied = 2,
    /// The table follows the stream.
    Ready = 3,
}

/// A row of `pg_subscription_rel`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TableState {
    /// The id of the local table, which may have been dropped since.
    #[prost(uint32, tag = "1")]
    pub table: u32,
    /// A [`TablePhase`] as its protobuf number. The method `phase` decodes it.
    #[prost(enumeration = "TablePhase", tag = "2")]
    pub phase: i32,
    /// The first copy includes the remote transactions that committed before this LSN; 0 without a copy.
    #[prost(uint64, tag = "3")]
    pub copied_lsn: u64,
}

impl TableState {
    /// Creates the state of the local table with the id `table`. `copied_lsn` is 0 if it has no first copy.
    pub fn new(table: u32, phase: TablePhase, copied_lsn: u64) -> Self {
        TableState { table, phase: phase.into(), copied_lsn }
    }

    /// Returns whether the table's first copy is not committed yet.
    pub fn awaits_copy(&self) -> bool {
        self.phase() < TablePhase::Copied
    }
}

/// What the workers of a subscription have reported. Times are in microseconds since 1970, and 0 if there is none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    /// The progress of the stream at the last report.
    #[prost(message, required, tag = "1")]
    pub activity: Activity,
    /// The last error, until a worker has got past it.
    #[prost(message, optional, tag = "2")]
    pub failure: Option<Failure>,
    /// The number of errors while applying changes, for `pg_stat_subscription_stats`.
    #[prost(uint64, tag = "3")]
    pub apply_errors: u64,
    /// The number of errors during first copies of tables, for `pg_stat_subscription_stats`.
    #[prost(uint64, tag = "4")]
    pub copy_errors: u64,
    /// The number of updates and deletes whose row did not exist.
    #[prost(uint64, tag = "5")]
    pub missing_rows: u64,
    /// When the counts were last reset.
    #[prost(uint64, tag = "6")]
    pub reset_us: u64,
}

/// What a worker was doing at its last report.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Activity {
    /// The worker's process id; 0 if it has ended.
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    /// The id of the table that is being copied; 0 if there is none.
    #[prost(uint32, tag = "2")]
    pub copied_table: u32,
    /// All remote transactions that committed before this LSN are applied.
    #[prost(uint64, tag = "3")]
    pub position: u64,
    /// When the publisher sent its last message, by its own clock; 0 until the worker streams.
    #[prost(uint64, tag = "4")]
    pub sent_us: u64,
    /// When that message arrived.
    #[prost(uint64, tag = "5")]
    pub received_us: u64,
    /// How long after its remote commit the last transaction was applied; 0 if the stream has been idle since.
    #[prost(uint64, tag = "6")]
    pub lag_us: u64,
    /// When `lag_us` was measured.
    #[prost(uint64, tag = "7")]
    pub measured_us: u64,
    /// The publisher's process that sent the last stream; 0 if there has been none.
    #[prost(uint32, tag = "8")]
    pub sender_pid: u32,
}

/// An error that has stopped a worker or a table's first copy.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Failure {
    /// The error's code of five characters, such as `23505`.
    #[prost(string, tag = "1")]
    pub sqlstate: String,
    /// The primary message, without detail and context.
    #[prost(string, tag = "2")]
    pub message: String,
    /// Names the row, if the error is about one.
    #[prost(string, tag = "3")]
    pub detail: String,
    /// Names the table and the remote transaction.
    #[prost(string, tag = "4")]
    pub context: String,
    /// The commit LSN of the remote transaction that could not be applied; 0 for another error.
    #[prost(uint64, tag = "5")]
    pub lsn: u64,
    /// When the error occurred, in microseconds since 1970.
    #[prost(uint64, tag = "6")]
    pub time_us: u64,
    /// Whether the error is expected to go away by itself, as a lost connection is.
    #[prost(bool, tag = "7")]
    pub is_transient: bool,
    /// The version of the subscription's descriptor at the time.
    #[prost(uint64, tag = "8")]
    pub version: u64,
}

fn table_key(subscription: u32, table: u32) -> Bytes {
    records::key(TABLES, &[subscription, table])
}

/// Returns the tables of a subscription, ordered by id.
pub async fn tables(txn: &Txn, subscription: u32) -> SqlResult<Vec<TableState>> {
    records::list(txn, table_key(subscription, 0), table_key(subscription, u32::MAX)).await
}

/// Makes `table_ids` the tables of a subscription. New ones begin in `phase`, and the others keep their state.
pub async fn set_tables(txn: &Txn, subscription: u32, table_ids: &[u32], phase: TablePhase) -> SqlResult<()> {
    let stored_ids =
        BTreeSet::from_iter(tables(&txn.at_fresh_snapshot(), subscription).await?.iter().map(|state| state.table));
    let table_ids = BTreeSet::from_iter(table_ids.iter().copied());
    let changed = Vec::from_iter(stored_ids.symmetric_difference(&table_ids).copied());

    let keys = Vec::from_iter(changed.iter().map(|table| table_key(subscription, *table)));
    records::lock_all::<TableState>(txn, &keys).await?;
    for (table, key) in changed.into_iter().zip(keys) {
        if table_ids.contains(&table) {
            records::put(txn, key, &TableState::new(table, phase, 0))?
        } else {
            txn.delete(key)?
        }
    }
    Ok(())
}

/// Replaces the states of tables. Fails with 40001 if one has left the subscription.
pub async fn update_tables(txn: &Txn, subscription: u32, states: &[TableState]) -> SqlResult<()> {
    let keys = Vec::from_iter(states.iter().map(|state| table_key(subscription, state.table)));
    if records::lock_all::<TableState>(txn, &keys).await?.contains(&None) {
        return Err(SqlError::serialization("A table has left the subscription."));
    }
    keys.into_iter().zip(states).try_for_each(|(key, state)| records::put(txn, key, state))
}

/// Creates the empty report of a new subscription.
pub async fn create(txn: &Txn, subscription: u32) -> SqlResult<()> {
    let key = records::key(REPORTS, &[subscription]);
    records::lock::<Report>(txn, &key).await?;
    records::put(txn, key, &Report::default())
}

/// Deletes the report and the tables' states of a subscription.
pub async fn remove(txn: &Txn, subscription: u32) -> SqlResult<()> {
    set_tables(txn, subscription, &[], TablePhase::Waiting).await?;
    let key = records::key(REPORTS, &[subscription]);
    records::lock::<Report>(txn, &key).await?;
    Ok(txn.delete(key)?)
}

/// Returns a subscription's report.
pub async fn report(txn: &Txn, subscription: u32) -> SqlResult<Report> {
    Ok(records::get(txn, &records::key(REPORTS, &[subscription])).await?.unwrap_or_default())
}

/// Changes a subscription's report in a transaction of its own. Does nothing if the subscription was dropped.
pub async fn update_report(client: &Client, subscription: u32, change: impl FnOnce(&mut Report)) -> SqlResult<()> {
    let replace = |mut report: Option<Report>| {
        if let Some(report) = &mut report {
            change(report);
        }
        Ok(report)
    };
    records::update(client, records::key(REPORTS, &[subscription]), replace).await
}
