//! Hash-sharded keys, which spread the inserts of an ascending key over regions. Pure logic, without I/O.
//!
//! ```text
//!   unsharded   keyspace ‖ storage id ‖ index id ‖                first column ‖ …
//!   stored      keyspace ‖ storage id ‖ index id ‖ 10 + shard ‖   first column ‖ …       shard = CRC-32 of the first column mod count
//! ```
//!
//! Only the first column is hashed, as in YugabyteDB. So keys with the same first column are adjacent and sorted, and
//! only a range scan over the first column has to read all shards.

use bytes::{Bytes, BytesMut};
use proto::{KeyRange, keyspace::PREFIX_LEN};

use super::key::{self, KeyColumn};

/// The shard byte of hash shard 0; shard n has this byte plus n. In an unsharded secondary index, the byte at this
/// place is always smaller, so the two kinds of keys cannot be confused.
const FIRST_SHARD: u8 = 0x10;

/// The hash shards of an index. The default is an index without shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shards(u8);

impl Shards {
    /// Creates the sharding of an index with `count` hash shards: 0 for none, or 2 to
    /// [`catalog::descriptor::MAX_HASH_SHARDS`].
    pub fn new(count: u8) -> Self {
        Shards(count)
    }

    /// Whether the index is hash-sharded, so that its keys contain a shard byte.
    pub fn is_sharded(self) -> bool {
        self.0 > 0
    }

    /// The number of shards; 0 without any.
    pub fn count(self) -> u8 {
        self.0
    }

    /// Returns the encoded columns of a stored key, without the prefix and the shard byte.
    #[inline]
    pub fn values_in(self, key: &[u8]) -> &[u8] {
        key.get(PREFIX_LEN + usize::from(self.is_sharded())..).unwrap_or_default()
    }

    /// Inserts the shard byte, computed from the hash of the `first` column, into an unsharded key or key prefix. Does
    /// nothing if the key does not contain the whole first column.
    #[inline]
    pub fn assign(self, key: &mut impl super::ByteBuffer, first: KeyColumn) {
        if !self.is_sharded() {
            return;
        }

        let values = &key[PREFIX_LEN..];
        let mut rest = &key[PREFIX_LEN..];
        if !values.is_empty() && key::skip(&mut rest, first).is_ok() {
            let shard = crc32fast::hash(&values[..values.len() - rest.len()]) % u32::from(self.0);
            key.put_u8(FIRST_SHARD + shard as u8);
            key[PREFIX_LEN..].rotate_right(1);
        }
    }

    /// Returns a stored key without its shard byte. Such keys sort in the order of their values.
    pub fn unsharded(self, key: &[u8]) -> Bytes {
        [&key[..PREFIX_LEN.min(key.len())], self.values_in(key)].concat().into()
    }

    /// Converts an unsharded range within one index to stored key ranges: one for each shard, in ascending order.
    pub fn spread(self, range: &KeyRange) -> Vec<KeyRange> {
        if !self.is_sharded() {
            return vec![range.clone()];
        }

        let prefix = &range.start[..PREFIX_LEN];
        let part = |shard: u8| {
            let end = if range.end.starts_with(prefix) {
                with_shard_byte(&range.end, shard)
            } else {
                with_shard_byte(prefix, shard + 1)
            };
            KeyRange::new(with_shard_byte(&range.start, shard).freeze(), end.freeze())
        };
        (0..self.0).map(part).collect()
    }

    /// Returns the number of the shard that contains a stored key or a region boundary. `None` if the index is not
    /// sharded.
    pub fn shard_of(self, key: &[u8]) -> Option<u8> {
        key.get(PREFIX_LEN)?.checked_sub(FIRST_SHARD).filter(|_| self.is_sharded())
    }
}

fn with_shard_byte(key: &[u8], shard: u8) -> BytesMut {
    let mut stored = BytesMut::with_capacity(key.len() + 1);
    for part in [&key[..PREFIX_LEN], &[FIRST_SHARD + shard], &key[PREFIX_LEN..]] {
        stored.extend_from_slice(part);
    }
    stored
}

#[cfg(test)]
mod tests {
    use catalog::types::{Datum, PgType};
    use proto::keyspace::{index_prefix, index_range};

    use super::*;

    fn unsharded(first: i32, second: i32) -> BytesMut {
        let mut key = BytesMut::from(&index_prefix(1, 100, 0)[..]);
        for value in [first, second] {
            key::encode(&Datum::Int4(value), KeyColumn::primary(PgType::Int4), &mut key);
        }
        key
    }

    fn stored(first: i32, second: i32) -> BytesMut {
        let mut key = unsharded(first, second);
        Shards(4).assign(&mut key, KeyColumn::primary(PgType::Int4));
        key
    }

    #[test]
    fn the_first_column_alone_chooses_the_shard_and_the_choice_is_part_of_the_format() {
        for second in [0, 77] {
            let shards = Vec::from_iter((1..=8).filter_map(|first| Shards(4).shard_of(&stored(first, second))));
            assert_eq!(shards, [1, 3, 1, 2, 0, 2, 0, 1]);
        }
    }

    #[test]
    fn the_spread_of_a_range_holds_exactly_its_keys() {
        let whole = index_range(1, 100, 0);
        let low = unsharded(10, 5).freeze();
        let high = unsharded(30, 5).freeze();

        for range in [
            KeyRange::new(low.clone(), high.clone()),
            KeyRange::new(low, whole.end.clone()),
            KeyRange::new(whole.start, high),
        ] {
            let parts = Shards(4).spread(&range);
            for (first, second) in (0..40).flat_map(|first| [(first, 0), (first, 5)]) {
                let key = stored(first, second);
                assert_eq!(Shards(4).unsharded(&key), unsharded(first, second));
                let holders = parts.iter().filter(|part| part.contains(&key)).count();
                assert_eq!(holders, usize::from(range.contains(&unsharded(first, second))), "{first}, {second}");
            }
        }
    }
}
