//! Names of advisory locks, and the keys derived from them. Pure logic, without I/O.
//!
//! ```text
//!   key   keyspace ‖ table ‖ index ‖ form u8 ‖ value u64 BE ‖ namespace u32 BE
//! ```
//!
//! The namespace is the id of the session's database. All keys have one length, so none is a prefix of another.

use bytes::{BufMut, Bytes, BytesMut};
use proto::keyspace::{SQL_KEYSPACE, index_prefix};

/// The id of the system table that stores advisory locks.
pub const TABLE: u64 = proto::keyspace::ADVISORY_LOCKS_TABLE;
/// The index id (a part of the key prefix) of the records that list the sessions holding each advisory lock.
const HOLDERS: u32 = 0;
/// The index id in the key prefix of the advisory locks' wait queues. A session queues by requesting a row lock on such
/// a key; no value is ever stored there.
const QUEUES: u32 = 1;
/// The index id of the records that list where each session that has moved may be, by its process id.
const MOVED_SESSIONS: u32 = 2;
/// The length in bytes of an encoded lock name: one byte for its form, and eight for its value.
const NAME_LEN: usize = 9;

/// The name of an advisory lock: one bigint or two integers. The two forms never denote the same lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// One 64-bit key, as in `pg_advisory_lock(bigint)`.
    One(i64),
    /// Two 32-bit keys, as in `pg_advisory_lock(int, int)`.
    Two(i32, i32),
}

impl Name {
    /// Returns the values of `classid`, `objid` and `objsubid` by which `pg_locks` identifies this advisory lock.
    pub fn ids(self) -> (u32, u32, i16) {
        match self {
            Name::One(key) => ((key as u64 >> 32) as u32, key as u32, 1),
            Name::Two(first, second) => (first as u32, second as u32, 2),
        }
    }

    fn key(self, index: u32, namespace: u32) -> Bytes {
        let (class, object, kind) = self.ids();
        let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, TABLE, index)[..]);
        key.put_u8(kind as u8);
        key.put_u32(class);
        key.put_u32(object);
        key.put_u32(namespace);
        key.freeze()
    }

    /// Returns the key of the record that lists the sessions holding this lock.
    pub fn holders(self, namespace: u32) -> Bytes {
        self.key(HOLDERS, namespace)
    }

    /// Returns the key whose row lock serves as the lock's wait queue.
    pub fn queue(self, namespace: u32) -> Bytes {
        self.key(QUEUES, namespace)
    }

    /// Decodes the lock name from a key made by [`Name::queue`]. Returns `None` for any other key.
    pub fn of_queue(key: &[u8]) -> Option<Name> {
        let name: &[u8; NAME_LEN] = key.strip_prefix(&index_prefix(SQL_KEYSPACE, TABLE, QUEUES)[..])?.first_chunk()?;
        let word = |at: usize| u32::from_be_bytes([name[at], name[at + 1], name[at + 2], name[at + 3]]);
        match name[0] {
            1 => Some(Name::One((u64::from(word(1)) << 32 | u64::from(word(5))) as i64)),
            2 => Some(Name::Two(word(1) as i32, word(5) as i32)),
            _ => None,
        }
    }
}

/// Returns the key of the record that lists where the session with this process id may be, once it has moved.
pub(crate) fn pid_key(pid: u32) -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, TABLE, MOVED_SESSIONS)[..]);
    key.put_u32(pid);
    key.freeze()
}

/// The inverse of [`pid_key`].
pub(crate) fn pid_of_key(key: &[u8]) -> Option<u32> {
    let pid = key.strip_prefix(&index_prefix(SQL_KEYSPACE, TABLE, MOVED_SESSIONS)[..])?;
    Some(u32::from_be_bytes(pid.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_back_from_their_keys() {
        for name in [Name::One(-1), Name::One(i64::MIN), Name::One(7), Name::Two(0, 7), Name::Two(-1, i32::MAX)] {
            assert_eq!(Name::of_queue(&name.queue(0)), Some(name));
            assert_eq!(Name::of_queue(&name.queue(4711)), Some(name));
            assert_eq!(Name::of_queue(&name.holders(0)), None);
            assert_ne!(name.holders(0), name.holders(4711));
        }
        assert_ne!(Name::One(7).queue(0), Name::Two(0, 7).queue(0));
        assert_eq!(Name::One(-1).ids(), (u32::MAX, u32::MAX, 1));
        assert_eq!(Name::of_queue(b""), None);
    }
}
