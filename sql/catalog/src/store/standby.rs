//! The two records of a standby, a cluster that applies the change log of another (`backup::cluster`).
//!
//! ```text
//!   table 26   0 u32 → format version ‖ StandbyState (backup.proto)    how far the log is applied
//!   table 44   0 u32 → format version                                  the mark: this cluster is a standby
//! ```
//!
//! The mark belongs to the catalog's cluster part, so a session knows it without a read. The state changes with each
//! step of the log, and raises no catalog version. It stays after the promotion, which removes the mark.

use std::time::Duration;

use bytes::Bytes;
use kv::{Client, Txn};
use proto::wire::StandbyState;

use super::{
    CATALOG_VERSION, STANDBY_MARK, STANDBY_STATE, id_key,
    journal::{self, RecordWrite, Version},
    load_cluster, set_counter,
};
use crate::{
    envelope::{VERSION, record_of, versioned},
    error::SqlResult,
};

/// How far a standby is.
#[derive(Clone, Debug, PartialEq)]
pub struct StandbyStatus {
    /// The stored state.
    pub state: StandbyState,
    /// The age of the source's state that the standby has. It grows while no step is applied.
    pub lag: Duration,
}

fn state_key() -> Bytes {
    id_key(STANDBY_STATE, 0)
}

fn mark_key() -> Bytes {
    id_key(STANDBY_MARK, 0)
}

/// Returns the state that `txn` sees, or `None` if the cluster has never been a standby.
pub async fn read_state(txn: &Txn) -> SqlResult<Option<StandbyState>> {
    txn.get(&state_key()).await?.map(|stored| record_of(&stored)).transpose()
}

/// Replaces the state in `txn`. Of two concurrent transactions that do so, only one commits.
pub fn write_state(txn: &Txn, state: &StandbyState) -> SqlResult<()> {
    Ok(txn.put(state_key(), versioned(state))?)
}

/// Returns how far the standby is, or `None` unless the cluster is one now.
pub async fn status(client: &Client) -> SqlResult<Option<StandbyStatus>> {
    let state = read_state(&client.begin().await?).await?;
    let Some(state) = state.filter(|state| !state.is_promoted) else { return Ok(None) };

    let (now, history) = client.pd().cluster_time().await?;
    let lag = Duration::from_millis(history.unix_ms(now).saturating_sub(state.position_unix_ms));
    Ok(Some(StandbyStatus { state, lag }))
}

/// Makes the cluster a standby in `txn`. The caller raises the catalog version without a journal entry.
pub fn mark(txn: &Txn, state: &StandbyState) -> SqlResult<()> {
    txn.put(mark_key(), vec![VERSION])?;
    write_state(txn, state)
}

/// Promotes the standby in `txn`, which has read `state`. Returns the catalog version to publish after the commit.
pub async fn promote(txn: &Txn, state: &StandbyState) -> SqlResult<Version> {
    write_state(txn, &StandbyState { is_promoted: true, error: String::new(), ..state.clone() })?;
    txn.delete(mark_key())?;

    // The summaries of databases hold catalog versions of the source, which no later change may repeat.
    let cluster = load_cluster(txn).await?;
    let number =
        cluster.databases().map(|database| cluster.ttl_version(database.id)).fold(cluster.version, u64::max) + 1;
    set_counter(txn, CATALOG_VERSION, number)?;

    let entry = journal::write(txn, number, &[RecordWrite { key: mark_key(), value: None }], Vec::new())?;
    Ok(Version { number, entry, ..Version::default() })
}
