//! Replication origins (PostgreSQL manual, chapter 50), in the system table [`REPLICATION_ORIGINS`].
//!
//! ```text
//!   index 0   id u32 → Origin      written by the transaction that creates or drops the origin
//!   index 1   id u32 → Progress    written by each transaction that applies remote changes
//! ```
//!
//! One session at a time holds an origin. Its transactions lock the progress, check that the session is still the
//! holder, and commit the new position together with their rows. So each remote transaction is applied exactly once,
//! even if a former holder is still running on a node that is cut off.
//!
//! An unsafe recovery may take the position back, or leave it without its rows. The remote server would not send what it
//! has seen confirmed, so nobody gets such an origin until an operator has set its position.

use bytes::Bytes;
use catalog::{
    SessionRef,
    error::{Redaction, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    store::REPLICATION_ORIGINS,
};
use gateway::liveness::{LivenessRule, is_alive};
use kv::{Client, Txn};
use prost::Message;

use super::records;
use crate::Lsn;

const DEFINITIONS: (u64, u32) = (REPLICATION_ORIGINS, 0);
const PROGRESS: (u64, u32) = (REPLICATION_ORIGINS, 1);
/// The highest id of an origin, as in PostgreSQL.
const MAX_ID: u32 = 65_534;
/// The maximum length of an origin's name, in bytes, as in PostgreSQL 18.
const MAX_NAME_BYTES: usize = 512;

/// A row of `pg_replication_origin`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Origin {
    /// From 1. The id of a dropped origin is used again.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The name by which SQL functions refer to the origin: `pg_replication_origin.roname`.
    #[prost(string, tag = "2")]
    pub name: String,
    /// A timestamp of the creation, which tells the origin from earlier ones with its id.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
}

/// A row of `pg_replication_origin_status`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Progress {
    /// The [`Origin::incarnation`]. A record with another one is left over from a dropped origin, and counts as absent.
    #[prost(uint64, tag = "1")]
    incarnation: u64,
    /// The end of the last remote transaction that is applied; 0 if there is none.
    #[prost(uint64, tag = "2")]
    pub remote_lsn: u64,
    /// The local position at which that transaction began.
    #[prost(uint64, tag = "3")]
    pub local_lsn: u64,
    /// The last holder, unless it has released the origin. Its session may have ended.
    #[prost(message, optional, tag = "4")]
    pub holder: Option<SessionRef>,
    /// The start of the timeline in which an operator has last set the position; see [`Client::timeline_start`].
    #[prost(uint64, tag = "5")]
    pub timeline_start: u64,
}

/// Returns all origins, ordered by id.
pub async fn all(txn: &Txn) -> SqlResult<Vec<Origin>> {
    records::list(txn, records::key(DEFINITIONS, &[1]), records::key(DEFINITIONS, &[MAX_ID + 1])).await
}

/// Looks up an origin by name.
pub async fn find(txn: &Txn, name: &str) -> SqlResult<Option<Origin>> {
    Ok(all(txn).await?.into_iter().find(|origin| origin.name == name))
}

/// Waits for other transactions that create or drop origins. Returns a handle of `txn` that sees their changes.
async fn lock_definitions(txn: &Txn) -> SqlResult<Txn> {
    records::lock::<Origin>(txn, &records::key(DEFINITIONS, &[0])).await?;
    Ok(txn.at_fresh_snapshot())
}

/// Creates an origin in `txn`. Fails with 23505 if the name is taken, and with 54000 if it is too long or no id is free.
pub async fn create(txn: &Txn, name: &str) -> SqlResult<Origin> {
    let exceeded = |message: &str| SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
    if name.len() > MAX_NAME_BYTES {
        return Err(exceeded("replication origin name is too long"));
    }

    let newest = lock_definitions(txn).await?;
    let origins = all(&newest).await?;
    if origins.iter().any(|origin| origin.name == name) {
        let message = "duplicate key value violates unique constraint \"pg_replication_origin_roname_index\"";
        return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
            .with_row_detail(format!("Key (roname)=({name}) already exists."), Redaction::SUPERUSERS_ONLY));
    }

    let id = (1..=MAX_ID).find(|id| origins.get(*id as usize - 1).is_none_or(|origin| origin.id != *id));
    let id = id.ok_or_else(|| exceeded("could not find free replication origin ID"))?;
    let origin = Origin { id, name: name.to_owned(), incarnation: newest.read_ts().await?.0 };

    records::lock::<Origin>(txn, &origin.key(DEFINITIONS)).await?;
    records::put(txn, origin.key(DEFINITIONS), &origin)?;
    Ok(origin)
}

/// Drops the origin with this name in `txn`, if there is one.
pub async fn remove(txn: &Txn, name: &str) -> SqlResult<()> {
    let Some(origin) = find(&lock_definitions(txn).await?, name).await? else { return Ok(()) };
    records::lock::<Origin>(txn, &origin.key(DEFINITIONS)).await?;
    Ok(txn.delete(origin.key(DEFINITIONS))?)
}

impl Origin {
    fn key(&self, index: (u64, u32)) -> Bytes {
        records::key(index, &[self.id])
    }

    /// Returns the stored progress if it is this origin's, and else that of a new origin.
    fn progress_or_default(&self, stored: Option<Progress>) -> Progress {
        let new = Progress { incarnation: self.incarnation, ..Progress::default() };
        stored.filter(|progress| progress.incarnation == self.incarnation).unwrap_or(new)
    }

    /// Reads the progress at the snapshot of `txn`. `None` if the origin was never set up or advanced.
    pub async fn progress(&self, txn: &Txn) -> SqlResult<Option<Progress>> {
        let stored: Option<Progress> = records::get(txn, &self.key(PROGRESS)).await?;
        Ok(stored.filter(|progress| progress.incarnation == self.incarnation))
    }

    /// Reads the newest progress.
    pub async fn newest_progress(&self, client: &Client) -> SqlResult<Progress> {
        Ok(self.progress_or_default(self.progress(&client.begin().await?).await?))
    }

    /// Fails with 55000 if the origin's position is from before an unsafe recovery.
    pub async fn check_timeline(&self, client: &Client) -> SqlResult<()> {
        let start = client.timeline_start().await?.0;
        if self.incarnation >= start || self.newest_progress(client).await?.timeline_start == start {
            return Ok(());
        }
        let message = format!("replication origin \"{}\" is from before an unsafe recovery", self.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail("Remote transactions may be missing, or would be applied twice.")
            .with_hint("Copy the tables anew, or accept a position with pg_replication_origin_advance."))
    }

    /// Returns error 55006 for an origin that another session holds.
    fn in_use_error(&self, holder: SessionRef) -> SqlError {
        sql_error!(OBJECT_IN_USE, "replication origin with ID {} is already active for PID {}", self.id, holder.pid)
    }

    /// Returns the last holder, whose session has ended. Fails with 55006 if it has not.
    pub async fn former_holder(&self, client: &Client) -> SqlResult<Option<SessionRef>> {
        match self.newest_progress(client).await?.holder {
            Some(holder) if is_alive(client, holder, LivenessRule::LeaseExpiry).await? => {
                Err(self.in_use_error(holder))
            }
            former => Ok(former),
        }
    }

    /// Changes the progress in a transaction of its own, and returns it. Fails with 55006 if the origin has a holder
    /// other than `expected`.
    pub async fn change(
        &self,
        client: &Client,
        expected: Option<SessionRef>,
        change: impl FnOnce(&mut Progress),
    ) -> SqlResult<Progress> {
        let mut progress = Progress::default();
        let replace = |stored: Option<Progress>| {
            progress = self.progress_or_default(stored);
            if let Some(other) = progress.holder.filter(|holder| Some(*holder) != expected) {
                return Err(self.in_use_error(other));
            }
            change(&mut progress);
            Ok(Some(progress))
        };

        records::update(client, self.key(PROGRESS), replace).await?;
        Ok(progress)
    }

    /// Frees the origin. Fails with 55006 if another session has taken it from `holder`.
    pub async fn release(&self, client: &Client, holder: SessionRef) -> SqlResult<()> {
        self.change(client, Some(holder), |progress| progress.holder = None).await.map(drop)
    }

    /// Makes `txn` move the position forward to `remote`, unless it is there already. Fails with 55006 if `holder` no
    /// longer holds the origin.
    pub async fn advance(&self, txn: &Txn, holder: SessionRef, remote: Lsn) -> SqlResult<()> {
        let mut progress = self.progress_or_default(records::lock(txn, &self.key(PROGRESS)).await?);
        if progress.holder != Some(holder) {
            sql_bail!(OBJECT_IN_USE, "replication origin \"{}\" was taken over by another session", self.name);
        }

        if remote.0 > progress.remote_lsn {
            progress.remote_lsn = remote.0;
            progress.local_lsn = Lsn::at(txn.start_ts()).0;
        }
        records::put(txn, self.key(PROGRESS), &progress)
    }
}
