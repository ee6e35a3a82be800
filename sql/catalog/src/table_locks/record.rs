//! The KV keys of a table's lock, and the stored record of the sessions that hold it in a strong mode (SHARE UPDATE
//! EXCLUSIVE or above). Pure logic, without I/O.
//!
//! ```text
//!   record := version u8 (1) ‖ { gateway u64 BE ‖ process id u32 BE ‖ change_seq u64 BE ‖ modes u8 } …
//! ```
//!
//! A table without holders has no record.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_prefix, index_range},
};

use super::mode::Modes;
use crate::RelationId;

/// The id of the internal table that stores table locks.
pub const TABLE: u64 = 10;
/// The index id, within the internal lock table, of the records that list each lock's holders.
const HOLDERS: u32 = 0;
/// The index id of the queue keys. A session queues for a table lock by taking a row lock on the table's queue key.
/// These keys are never written.
const QUEUES: u32 = 1;

const VERSION: u8 = 1;
const HOLDER_LEN: usize = 21;

/// The cluster-wide identity of a session that holds table locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId {
    /// The id of the SQL node that runs the session. A node gets a new id at each start.
    pub gateway: u64,
    /// The session's process id.
    pub pid: u32,
}

/// A session that locks a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The session that holds the lock.
    pub session: SessionId,
    /// A sequence number that increases with each change of the session's locks, so that late messages can be ignored.
    pub change_seq: u64,
    /// The lock modes that the session holds.
    pub modes: Modes,
}

fn key(index: u32, table: RelationId) -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, TABLE, index)[..]);
    key.put_slice(&table.to_be_bytes());
    key.freeze()
}

fn table_id_from_key(index: u32, key: &[u8]) -> Option<RelationId> {
    let table: &[u8; 8] = key.strip_prefix(&index_prefix(SQL_KEYSPACE, TABLE, index)[..])?.try_into().ok()?;
    debug_assert_eq!(key.len(), PREFIX_LEN + 8);
    Some(RelationId::from_be_bytes(*table))
}

/// Returns the key of the record with the holders of a table's lock.
pub fn holders_key(table: RelationId) -> Bytes {
    key(HOLDERS, table)
}

/// Returns the table id in a key built by [`holders_key`], or `None` for any other key.
pub fn table_of_holders(key: &[u8]) -> Option<RelationId> {
    table_id_from_key(HOLDERS, key)
}

/// Returns the key range of all holder records.
pub fn all_holders() -> KeyRange {
    index_range(SQL_KEYSPACE, TABLE, HOLDERS)
}

/// Returns the key whose row lock serves as the wait queue for a table's lock.
pub fn queue_key(table: RelationId) -> Bytes {
    key(QUEUES, table)
}

/// Returns the table id in a key built by [`queue_key`], or `None` for any other key.
pub fn table_of_queue(key: &[u8]) -> Option<RelationId> {
    table_id_from_key(QUEUES, key)
}

/// Encodes the stored record that lists the holders of a table's lock.
pub fn encode(holders: &[Holder]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + holders.len() * HOLDER_LEN);
    out.put_u8(VERSION);
    for holder in holders {
        out.put_u64(holder.session.gateway);
        out.put_u32(holder.session.pid);
        out.put_u64(holder.change_seq);
        out.put_u8(holder.modes.bits());
    }
    out.freeze()
}

/// Decodes the stored record that lists the holders of a table's lock. Returns `None` if it is corrupt.
pub fn decode(mut record: Bytes) -> Option<Vec<Holder>> {
    if record.is_empty() || record.get_u8() != VERSION || !record.len().is_multiple_of(HOLDER_LEN) {
        return None;
    }

    let mut holders = Vec::with_capacity(record.len() / HOLDER_LEN);
    while record.has_remaining() {
        holders.push(Holder {
            session: SessionId { gateway: record.get_u64(), pid: record.get_u32() },
            change_seq: record.get_u64(),
            modes: Modes::from_bits(record.get_u8()),
        });
    }
    Some(holders)
}

#[cfg(test)]
mod tests {
    use super::{super::mode::Mode, *};

    #[test]
    fn records_and_keys_come_back() {
        let holder = |pid, mode| Holder {
            session: SessionId { gateway: 7, pid },
            change_seq: 3,
            modes: Modes::of([mode, Mode::Share]),
        };
        let holders = vec![holder(1, Mode::AccessExclusive), holder(2, Mode::Share)];
        assert_eq!(decode(encode(&holders)), Some(holders));
        assert!(decode(Bytes::new()).is_none() && decode(Bytes::from_static(b"\x01abc")).is_none());

        let table = RelationId { database: 5, oid: 100 };
        assert_eq!(table_of_queue(&queue_key(table)), Some(table));
        assert_eq!(table_of_queue(&holders_key(table)), None);
        assert_eq!(table_of_holders(&holders_key(table)), Some(table));
        assert_eq!(table_of_queue(b""), None);
    }
}
