//! Where PD's durable state lives in region 1.
//!
//! ```text
//! key  := 0000 (PD's keyspace) ‖ kind u48 BE ‖ id u64 BE
//!
//! kind 1  id 0         the timestamp window: u64 BE, milliseconds; every timestamp handed out is below it
//! kind 2  id 0         next id for callers of AllocIds: u64 BE
//! kind 2  id 1         next id for regions and peers: u64 BE
//! kind 2  id 2         next id for stores: u64 BE
//! kind 3  id 0         oldest catalog version that gets a lease: u64 BE
//! kind 4  id store id  a store: wire::Store
//! kind 5  id 0         the administrator's settings: wire::PdSettings
//! kind 6  id 0         the GC safe point: u64 BE, a timestamp; older snapshots are refused
//! kind 7  id 0         the placement rules: wire::PlacementRules
//! kind 8  id 0         the cluster version: wire::ClusterVersion; without it, that of the founding record
//! kind 9  id 0         the service safe points and the timeline: wire::ServiceSafePoints
//! kind 10 id 0         the clock history: wire::ClockHistory
//! kind 11 id 0         the id of the cluster whose addresses the stores' records hold: u64 BE
//! kind 12 id sequence  an administrator's operation: wire::Operation
//! kind 13 id sequence  the hold that this operation has left: wire::Hold
//! kind 15 id 0         the base values of the cluster's settings: wire::ClusterSettings
//! kind 16 id store id  a stop lease: wire::StopLease
//! ```
//!
//! All keys have one length, so none is a prefix of another.

use bytes::{BufMut, Bytes, BytesMut};
use proto::{KeyRange, StoreId, keyspace};

/// The length of every key, in bytes.
const LEN: usize = 16;
const KIND_WINDOW: u32 = 1;
const KIND_IDS: u32 = 2;
const KIND_CATALOG: u32 = 3;
const KIND_STORE: u32 = 4;
const KIND_SETTINGS: u32 = 5;
const KIND_SAFE_POINT: u32 = 6;
const KIND_PLACEMENT_RULES: u32 = 7;
const KIND_CLUSTER_VERSION: u32 = 8;
const KIND_SERVICE_SAFE_POINTS: u32 = 9;
const KIND_CLOCK_HISTORY: u32 = 10;
const KIND_CLUSTER_ID: u32 = 11;
const KIND_OPERATION: u32 = 12;
const KIND_HOLD: u32 = 13;
const KIND_BASE_SETTINGS: u32 = 15;
const KIND_STOP_LEASE: u32 = 16;

fn key(kind: u32, id: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(LEN);
    key.put_u64(keyspace::table_word(keyspace::PD_KEYSPACE, kind.into()));
    key.put_u64(id);
    key.freeze()
}

/// The key of the persisted upper bound of all issued timestamps.
pub fn window() -> Bytes {
    key(KIND_WINDOW, 0)
}
/// The key of a sequence's next id.
pub fn next_id(sequence: crate::ids::Sequence) -> Bytes {
    key(KIND_IDS, sequence as u64)
}
/// Returns the key that stores the oldest catalog version for which a SQL gateway may get a lease.
pub fn catalog_version() -> Bytes {
    key(KIND_CATALOG, 0)
}
/// The key of a store's record.
pub fn store(id: StoreId) -> Bytes {
    key(KIND_STORE, id.0)
}
/// The key of the administrator's settings.
pub fn settings() -> Bytes {
    key(KIND_SETTINGS, 0)
}
/// The key of the base values of the cluster's settings.
pub fn base_settings() -> Bytes {
    key(KIND_BASE_SETTINGS, 0)
}
/// The key of the GC safe point.
pub fn safe_point() -> Bytes {
    key(KIND_SAFE_POINT, 0)
}
/// The key of the placement rules.
pub fn placement_rules() -> Bytes {
    key(KIND_PLACEMENT_RULES, 0)
}
/// The key of the cluster version.
pub fn cluster_version() -> Bytes {
    key(KIND_CLUSTER_VERSION, 0)
}
/// The key of the service safe points.
pub fn service_safe_points() -> Bytes {
    key(KIND_SERVICE_SAFE_POINTS, 0)
}
/// The key of the cluster's id, by which a fork notices that the stores' records are its original's.
pub fn cluster_id() -> Bytes {
    key(KIND_CLUSTER_ID, 0)
}
/// The key of the clock history.
pub fn clock_history() -> Bytes {
    key(KIND_CLOCK_HISTORY, 0)
}
/// The key of an administrator's operation.
pub fn operation(sequence: u64) -> Bytes {
    key(KIND_OPERATION, sequence)
}
/// The key of the hold that an operation has left.
pub fn hold(sequence: u64) -> Bytes {
    key(KIND_HOLD, sequence)
}
/// The key of a store's stop lease.
pub fn stop_lease(store: StoreId) -> Bytes {
    key(KIND_STOP_LEASE, store.0)
}
/// The range of all of PD's keys.
pub fn all() -> KeyRange {
    keyspace::keyspace_range(keyspace::PD_KEYSPACE)
}
/// Whether the key is a store's record.
pub fn is_store(key: &[u8]) -> bool {
    key.len() == LEN && key[4..8] == KIND_STORE.to_be_bytes()
}

/// Encodes a counter as eight big-endian bytes.
pub fn encode_u64(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}
/// Reads a counter; `None` when it is not eight bytes.
pub fn decode_u64(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.try_into().ok()?))
}
