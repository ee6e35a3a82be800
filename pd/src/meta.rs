//! The interface to PD's durable state: keys of region 1, implemented by `node` and, in tests, by a map.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;
use proto::{KeyRange, wire::RegionError};

/// One durable change: set a key, or remove it when there is no value.
pub type MetaWrite = (Bytes, Option<Bytes>);

/// PD's durable records, by key.
pub type Records = BTreeMap<Bytes, Bytes>;

/// An error from reading or writing PD's durable state.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum MetaError {
    /// This node no longer leads region 1 in this `MetaStore`'s term, or cannot prove that it does.
    #[error("no longer PD: {0}")]
    NotLeading(Box<RegionError>),
    /// The write's outcome is unknown. The PD service must restart and reread its durable state.
    #[error("the outcome of a write to region 1 is unknown: {0}")]
    Unknown(String),
    /// A record of region 1 does not decode.
    #[error("corrupt PD record {key:02x?}: {reason}")]
    Corrupt {
        /// The record's key.
        key: Bytes,
        /// Why the record could not be decoded.
        reason: String,
    },
}

/// Access to region 1 during one leadership term. Every call fails once that term has ended.
#[async_trait]
pub trait MetaStore: Send + Sync + 'static {
    /// Returns the key-value pairs of `range` in key order, including every write acknowledged before the call.
    async fn scan(&self, range: &KeyRange) -> Result<Vec<(Bytes, Bytes)>, MetaError>;
    /// Replicates the changes atomically, provided that this node still leads region 1 in the same term.
    async fn write(&self, writes: Vec<MetaWrite>) -> Result<(), MetaError>;
    /// Returns whether this term's leader lease is valid. Cheap; `false` does not prove that the leadership is lost.
    fn holds_lease(&self) -> bool;
    /// Confirms that this node still led region 1 in this term at some instant after the call began. It uses the leader
    /// lease if that is valid, and otherwise asks a quorum.
    async fn confirm(&self) -> Result<(), MetaError>;
}

pub(crate) fn corrupt(key: &Bytes, reason: impl ToString) -> MetaError {
    MetaError::Corrupt { key: key.clone(), reason: reason.to_string() }
}

pub(crate) fn decode<M: Message + Default>(key: &Bytes, value: &Bytes) -> Result<M, MetaError> {
    M::decode(value.clone()).map_err(|error| corrupt(key, error))
}

pub(crate) fn load<M: Message + Default>(durable: &Records, key: &Bytes) -> Result<Option<M>, MetaError> {
    durable.get(key).map(|value| decode(key, value)).transpose()
}

pub(crate) fn load_u64(durable: &Records, key: &Bytes) -> Result<Option<u64>, MetaError> {
    let Some(value) = durable.get(key) else { return Ok(None) };
    crate::keys::decode_u64(value).ok_or_else(|| corrupt(key, format!("{} bytes, not 8", value.len()))).map(Some)
}

pub(crate) fn put(key: Bytes, message: &impl Message) -> MetaWrite {
    (key, Some(message.encode_to_vec().into()))
}
