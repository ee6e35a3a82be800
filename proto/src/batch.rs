//! The changes of one proposal: an ordered list of operations on a region's keys.
//!
//! The wire form is `wire::Op`; this module only gives it a name and short constructors.

use bytes::Bytes;

use crate::{
    KeyRange,
    wire::{self, op::Kind},
};

pub use crate::wire::Cf;

impl wire::Ingest {
    /// Returns the key range that covers all user keys of the file to ingest.
    pub fn range(&self) -> KeyRange {
        KeyRange::new(self.first_key.clone(), [&self.last_key[..], &[0]].concat())
    }
}

/// Mutations of one proposal, applied in order and all at once.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// The operations, in the order in which they are applied.
    pub ops: Vec<wire::Op>,
    /// The fullest that most of the region's disks may be, or the batch is refused. By default it uses no reserve.
    pub fullest_disk: wire::DiskRoom,
}

impl Batch {
    /// Returns whether the batch has no operations.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }
    /// Adds an operation that sets `key` to `value` in the column family `cf`.
    pub fn put(&mut self, cf: Cf, key: Bytes, value: Bytes) {
        self.push(Kind::Put(wire::Put { cf: cf as i32, key, value }));
    }
    /// Adds an operation that deletes `key` from the column family `cf`. The key need not exist.
    pub fn delete(&mut self, cf: Cf, key: Bytes) {
        self.push(Kind::Delete(wire::Delete { cf: cf as i32, key }));
    }
    /// Removes all keys of `start..end`; both borders must be inside the region.
    pub fn delete_range(&mut self, cf: Cf, start_key: Bytes, end_key: Bytes) {
        self.push(Kind::DeleteRange(wire::DeleteRange { cf: cf as i32, start_key, end_key }));
    }
    /// Sets key `to` to `prefix` followed by the value of key `from` from `offset` on, and deletes `from`. A value
    /// written at prewrite thus need not pass through the Raft log again at commit.
    pub fn move_value(&mut self, from: (Cf, Bytes), offset: u64, to: (Cf, Bytes), prefix: Bytes) {
        self.push(Kind::Move(wire::Move {
            from_cf: from.0 as i32,
            from_key: from.1,
            offset,
            to_cf: to.0 as i32,
            to_key: to.1,
            prefix,
        }));
    }
    /// Makes every replica ingest a sorted file of versions at `ts`, whose user keys range from `first_key` to `last_key`.
    pub fn ingest(&mut self, cf: Cf, first_key: Bytes, last_key: Bytes, file: Bytes, ts: crate::Timestamp) {
        self.push(Kind::Ingest(wire::Ingest { cf: cf as i32, first_key, last_key, file, version_ts: ts.0 }));
    }

    /// Moves the entries of the run under `key` to the `data` column family; see [`wire::Unpack`].
    pub fn unpack(&mut self, key: Bytes, offset: u32, key_suffix: Bytes) {
        self.push(Kind::Unpack(wire::Unpack { key, offset, key_suffix }));
    }

    /// Replaces the run under `key` by single records for its entries, except those of the sorted `omitted_keys`.
    pub fn dissolve_run(&mut self, key: Bytes, omitted_keys: Vec<Bytes>) {
        self.push(Kind::DissolveRun(wire::DissolveRun { key, omitted_keys }));
    }
    /// Makes every replica hash the region's state at this entry, to compare replicas; `id` identifies the comparison.
    pub fn mark(&mut self, id: u64) {
        self.push(Kind::Mark(wire::Mark { id }));
    }
    fn push(&mut self, kind: Kind) {
        self.ops.push(wire::Op { kind: Some(kind) });
    }
}
