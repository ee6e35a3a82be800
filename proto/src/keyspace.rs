//! The layout of the user key space.
//!
//! ```text
//! key := keyspace u16 BE ‖ table u48 BE ‖ index u32 BE ‖ …
//!
//! keyspace 0   PD's own small state; all of it is region 1, which never splits or merges
//! keyspace 1   SQL: `table` is a storage id; those below FIRST_USER_TABLE are system tables; index 0 has the rows
//! keyspace 2   names of the public KV service's namespaces
//! keyspace 3   the keys of those namespaces: `table` is the namespace's id
//! ```
//!
//! The rest of a key is up to its owner, as long as its encoding is prefix-free: no key may be a proper prefix of
//! another one, because `kv` appends a timestamp. PD treats table boundaries as opaque prefixes.

use bytes::{BufMut, Bytes, BytesMut};

use crate::KeyRange;

/// The keyspace of PD's own state. Region 1 holds all of it, and nothing else.
pub const PD_KEYSPACE: u16 = 0;
/// The keyspace of SQL tables.
pub const SQL_KEYSPACE: u16 = 1;
/// The keyspace in which the public KV service records its namespaces.
pub const NAMESPACES_KEYSPACE: u16 = 2;
/// The keyspace of the keys that clients of the public KV service store.
pub const NAMESPACE_DATA_KEYSPACE: u16 = 3;
/// The first storage id of user tables. Lower ids are system tables (the catalog).
pub const FIRST_USER_TABLE: u64 = 100;
/// The greatest storage id. At 1,000 ids a second, it is reached after 8,900 years.
pub const LAST_TABLE: u64 = (1 << TABLE_BITS) - 1;
/// The index that has the chunks of a table's long values.
pub const TOAST_INDEX: u32 = 1;
/// The system table that stores advisory locks.
pub const ADVISORY_LOCKS_TABLE: u64 = 8;
/// The system table that stores the notifications of NOTIFY.
pub const NOTIFICATIONS_TABLE: u64 = 9;
/// Length of keyspace ‖ table ‖ index.
pub const PREFIX_LEN: usize = 12;
/// Length of keyspace ‖ table.
pub const TABLE_PREFIX_LEN: usize = 8;

const TABLE_BITS: u32 = 48;

/// Returns the prefix `keyspace ‖ table` as a number. `table` must be at most [`LAST_TABLE`].
pub fn table_word(keyspace: u16, table: u64) -> u64 {
    debug_assert!(table <= LAST_TABLE);
    u64::from(keyspace) << TABLE_BITS | table
}

/// Returns the prefix `keyspace ‖ table ‖ index`, with which all keys of an index begin.
pub fn index_prefix(keyspace: u16, table: u64, index: u32) -> Bytes {
    let mut key = BytesMut::with_capacity(PREFIX_LEN);
    key.put_u64(table_word(keyspace, table));
    key.put_u32(index);
    key.freeze()
}

/// Returns the prefix `keyspace ‖ table`, with which all keys of a table begin. It is a good key to split regions at.
pub fn table_prefix(keyspace: u16, table: u64) -> Bytes {
    Bytes::copy_from_slice(&table_word(keyspace, table).to_be_bytes())
}

/// All keys of an index.
pub fn index_range(keyspace: u16, table: u64, index: u32) -> KeyRange {
    let end = match index.checked_add(1) {
        Some(next) => index_prefix(keyspace, table, next),
        None => table_range(keyspace, table).end,
    };
    KeyRange::new(index_prefix(keyspace, table, index), end)
}

/// All keys of a table.
pub fn table_range(keyspace: u16, table: u64) -> KeyRange {
    let end = if table < LAST_TABLE { table_prefix(keyspace, table + 1) } else { keyspace_range(keyspace).end };
    KeyRange::new(table_prefix(keyspace, table), end)
}

/// Returns the range of all keys of a keyspace. That of keyspace 0 starts at the empty key.
pub fn keyspace_range(keyspace: u16) -> KeyRange {
    let border = |k: u16| if k == 0 { Bytes::new() } else { Bytes::copy_from_slice(&k.to_be_bytes()) };
    KeyRange::new(border(keyspace), keyspace.checked_add(1).map(border).unwrap_or_default())
}

/// Splits a key into its keyspace, table and index ids, and the rest. Returns `None` if it is too short.
pub fn split_prefix(key: &[u8]) -> Option<(u16, u64, u32, &[u8])> {
    let (keyspace, table, rest) = split_table_prefix(key)?;
    let (index, rest) = rest.split_first_chunk()?;
    Some((keyspace, table, u32::from_be_bytes(*index), rest))
}

/// Splits a key into its keyspace, its table id and the rest. Returns `None` if it is too short.
pub fn split_table_prefix(key: &[u8]) -> Option<(u16, u64, &[u8])> {
    let (word, rest) = key.split_first_chunk::<TABLE_PREFIX_LEN>()?;
    let word = u64::from_be_bytes(*word);
    Some(((word >> TABLE_BITS) as u16, word & LAST_TABLE, rest))
}

/// Returns the storage id of the SQL table that `key` belongs to, or `None` unless that is a user table.
pub fn user_table(key: &[u8]) -> Option<u64> {
    let (keyspace, table, ..) = split_prefix(key)?;
    (keyspace == SQL_KEYSPACE && table >= FIRST_USER_TABLE).then_some(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_nest() {
        let sql = keyspace_range(SQL_KEYSPACE);
        assert!(sql.covers(&table_range(SQL_KEYSPACE, LAST_TABLE)));
        assert!(table_range(1, 5).covers(&index_range(1, 5, u32::MAX)));
        assert!(!keyspace_range(PD_KEYSPACE).contains(&index_prefix(1, 0, 0)));
        assert_eq!(split_prefix(&index_prefix(1, 2, 3)), Some((1, 2, 3, &[][..])));
        assert_eq!(split_prefix(&index_prefix(1, LAST_TABLE, 3)), Some((1, LAST_TABLE, 3, &[][..])));
        assert!(table_range(1, u32::MAX.into()).end < index_prefix(1, 1 << 32, 0));
        assert_eq!(split_prefix(b"short"), None);
    }
}
