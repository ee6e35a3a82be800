//! The errors of transactions, classified by how the caller reacts.

use bytes::Bytes;
use proto::{
    Timestamp,
    wire::{KeyError, LockRecord, key_error::Kind},
};

use crate::concurrency::deadlock::Deadlock;

/// Why a read, a write or a commit did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another transaction committed a change of this key after this one's snapshot. Run the transaction again.
    #[error("write conflict on key {}", hex(key))]
    Conflict {
        /// The key that both transactions wrote.
        key: Bytes,
    },
    /// A serialization failure: another transaction has changed data that this serializable transaction has read. Run
    /// the transaction again.
    #[error("key {} was read, and changed by another transaction", hex(key))]
    ReadConflict {
        /// The key that was read.
        key: Bytes,
    },
    /// Another transaction holds the row lock, and the caller chose not to wait.
    #[error("the row {} is locked by another transaction", hex(key))]
    RowLocked {
        /// The key of the locked row.
        key: Bytes,
    },
    /// The wait for a row lock exceeded the caller's timeout.
    #[error("gave up waiting for a row lock")]
    LockTimeout,
    /// The transaction was chosen as the victim of a deadlock.
    #[error("transactions wait for each other in a circle")]
    Deadlock(Box<Deadlock>),
    /// An insert has failed because its key already has a value.
    #[error("key {} already exists", hex(key))]
    AlreadyExists {
        /// The duplicate key.
        key: Bytes,
    },
    /// The transaction was rolled back: by its owner, or by another one that found its locks expired. Run it again.
    #[error("the transaction was rolled back")]
    Aborted,
    /// The commit timestamp would be at or above `CommitOptions::max_commit_ts`, because the gateway's catalog lease
    /// has expired. Nothing was written. Renew the lease, then run the transaction again.
    #[error("the commit timestamp reached the fence of the gateway's catalog lease")]
    Fenced,
    /// The response to a commit was lost, and the outcome could not be determined in time. The transaction may or may
    /// not be committed.
    #[error("the outcome of the commit is unknown: {0}")]
    CommitUnknown(String),
    /// A region's leader or PD could not be reached before the deadline. Nothing was committed.
    #[error("{0}")]
    Unavailable(String),
    /// A store is below its disk reserve and refuses writes.
    #[error("disk full: {0}")]
    DiskFull(String),
    /// The transaction would store more than its [`crate::WriteQuota`] allows. The refused writes were not sent.
    #[error("the transaction may store at most {max_bytes} bytes")]
    QuotaExceeded {
        /// The limit of the quota.
        max_bytes: u64,
    },
    /// A size limit was exceeded; the text names it.
    #[error("too large: {0}")]
    TooLarge(String),
    /// A request has used a timestamp that PD cannot have issued, or a historical transaction has tried to write.
    #[error("bad timestamp: {0}")]
    BadTimestamp(String),
    /// The snapshot is below the GC safe point, so its versions may be deleted. Begin again with a newer one.
    #[error("the snapshot {ts} is older than the GC safe point {safe_point}")]
    SnapshotTooOld {
        /// The timestamp of the snapshot or the transaction.
        ts: Timestamp,
        /// The oldest readable timestamp.
        safe_point: Timestamp,
    },
    /// An internal error: stored data or a response is malformed, or a store has refused a pushed-down scan.
    #[error("{0}")]
    Corrupt(String),
}

impl Error {
    /// Whether running the whole transaction again, with a new snapshot, can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Error::Conflict { .. } | Error::ReadConflict { .. } | Error::Aborted | Error::Fenced)
    }
}

/// A key error from a store, split into the cases that the client handles itself and final errors.
pub(crate) enum KeyErrorClass {
    /// A lock blocks the request. Resolve it or wait, then retry.
    Locked(LockRecord),
    /// The commit timestamp must be at least this.
    CommitTsTooLow(Timestamp),
    /// The primary has no record of the transaction.
    TxnNotFound,
    /// A final error for the caller.
    Error(Error),
}

impl From<KeyError> for KeyErrorClass {
    fn from(error: KeyError) -> Self {
        KeyErrorClass::Error(match error.kind {
            Some(Kind::Locked(lock)) => return KeyErrorClass::Locked(lock),
            Some(Kind::CommitTsTooLow(low)) => return KeyErrorClass::CommitTsTooLow(Timestamp(low.min_commit_ts)),
            Some(Kind::TxnNotFound(_)) => return KeyErrorClass::TxnNotFound,
            Some(Kind::Conflict(conflict)) => Error::Conflict { key: conflict.key },
            Some(Kind::ReadConflict(conflict)) => Error::ReadConflict { key: conflict.key },
            Some(Kind::AlreadyExists(duplicate)) => Error::AlreadyExists { key: duplicate.key },
            Some(Kind::Aborted(_)) => Error::Aborted,
            Some(Kind::CommitFenced(_)) => Error::Fenced,
            Some(Kind::BadTimestamp(refusal)) => Error::BadTimestamp(refusal.reason),
            Some(Kind::SnapshotTooOld(old)) => {
                Error::SnapshotTooOld { ts: Timestamp(old.ts), safe_point: Timestamp(old.safe_point) }
            }
            Some(Kind::RowLocked(row)) => Error::RowLocked { key: row.key },
            Some(Kind::Deadlock(deadlock)) => Error::Deadlock(Box::new(deadlock.into())),
            Some(Kind::TooManyRowLocks(excess)) => {
                Error::TooLarge(format!("a store keeps at most {} row locks", excess.limit))
            }
            Some(Kind::TooMuchKept(excess)) => Error::TooLarge(format!(
                "what savepoints keep of the row with key {} has at most {} bytes",
                format_key_ids(&excess.key),
                excess.limit
            )),
            Some(Kind::Corrupt(damage)) if damage.key.is_empty() => Error::Corrupt(damage.reason),
            Some(Kind::Corrupt(damage)) => {
                tracing::error!(key = hex(&damage.key), reason = damage.reason, "a stored record is damaged");
                Error::Corrupt(format!("key {}: {}", format_key_ids(&damage.key), damage.reason))
            }
            None => Error::Corrupt("an empty error came over the wire".into()),
        })
    }
}

/// Formats the ids at the start of a key, for an error whose text reaches a client. The client may have no right to
/// read the values that follow them.
pub(crate) fn format_key_ids(key: &[u8]) -> String {
    match key.split_at_checked(proto::keyspace::PREFIX_LEN) {
        Some((ids, [_, ..])) => format!("{}…", hex(ids)),
        _ => hex(key),
    }
}

/// Formats a key for messages: hexadecimal, truncated to 32 bytes.
pub(crate) fn hex(key: &[u8]) -> String {
    const MAX_SHOWN_KEY_BYTES: usize = 32;
    let mut text = hex::encode(&key[..key.len().min(MAX_SHOWN_KEY_BYTES)]);
    if key.len() > MAX_SHOWN_KEY_BYTES {
        text.push('…');
    }
    text
}
