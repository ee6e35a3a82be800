//! The errors of reading stored versions and locks.

use bytes::Bytes;
use proto::wire;
use raftstore::engine::EngineError;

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
