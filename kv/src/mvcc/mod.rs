//! Multi-version concurrency control: the versions and locks of keys. It only reads an engine snapshot.
//!
//! A key's versions are stored next to each other, newest first. A read at a timestamp takes the first put or delete at
//! or below it. A lock announces a pending version: a read that might see that version has to wait for the
//! transaction's outcome.
//!
//! ```text
//!   key   lock            versions (commit_ts: what)
//!   a                     30: put a3   20: delete   10: put a1        read at 25: none;  at 30: a3
//!   b     start 27, put   20: put b2                                  read at 26: b2;    at 27 and later: locked
//!   c     start 27, lock  20: put c2                                  read at 28: c2 (the lock changes nothing)
//! ```
//!
//! Garbage collection is in [`crate::gc`].

pub mod changes;
pub mod committed;
pub mod durable_row_lock;
pub mod history;
pub mod lock;
#[cfg(test)]
mod property;
pub mod reader;
mod row_end;
pub mod scan;
pub mod spilled;
pub mod version;
mod version_cursor;

use bytes::Bytes;
use proto::wire;
use raftstore::engine::EngineError;

pub use lock::{Lock, WriteKind};
pub use reader::{BypassedLocks, Reader};
pub use version::Version;

/// An error while reading or processing stored versions and locks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MvccError {
    /// The disk failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A stored record is malformed.
    #[error("key {}: {reason}", crate::error::hex(key))]
    Corrupt {
        /// The record's key.
        key: Bytes,
        /// A description of the defect, for the error message.
        reason: &'static str,
    },
    /// The store-side half of a pushed-down scan failed.
    #[error("pushed-down scan: {0}")]
    Pushdown(String),
}

impl MvccError {
    /// Returns the error for a malformed record stored under `key`.
    pub fn corrupt(key: &[u8], reason: &'static str) -> Self {
        MvccError::Corrupt { key: Bytes::copy_from_slice(key), reason }
    }
}

impl From<MvccError> for wire::KeyError {
    fn from(fault: MvccError) -> Self {
        let unreadable = matches!(fault, MvccError::Engine(_));
        let corrupt = match fault {
            MvccError::Corrupt { key, reason } => wire::Corrupt { key, reason: reason.into(), unreadable },
            other => wire::Corrupt { key: Bytes::new(), reason: other.to_string(), unreadable },
        };
        wire::KeyError { kind: Some(wire::key_error::Kind::Corrupt(corrupt)) }
    }
}
