//! Locators: the values of the system column `ctid`. PURE.
//!
//! ```text
//!   one integer key or row id, 0 ≤ k < 2^46      number = k                       exact
//!   any other key                                number = 2^46 + 47 bits of SHA-256
//!   ctid = (number / 65,535, number % 65,535 + 1)
//! ```
//!
//! A locator stays the same as long as its row keeps its key. Two hashed keys may share a locator, so whoever writes must check that.

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType},
};
use pg::Value;
use sha2::{Digest, Sha256};

use super::TableCodec;

/// Numbers below this one are keys.
const EXACT: u64 = 1 << 46;
/// Offsets in a block. PostgreSQL never uses the offset 0, and clients cut their scans there.
const OFFSETS: u64 = u16::MAX as u64;

/// A row's locator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Locator(u64);

/// The type of the table's key, if that is one integer.
pub fn integer_key(table: &TableDescriptor) -> Option<PgType> {
    let [at] = table.key[..] else { return None };
    Some(table.columns[at].column_type.pg_type).filter(|pg_type| pg_type.is_integer())
}

impl Locator {
    /// The locator of the row with these values in its key columns.
    pub fn of(codec: &TableCodec, key: &[Datum]) -> SqlResult<Self> {
        let exact = match key {
            [one @ (Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_))] => one.as_i64(),
            _ => None,
        };
        if let Some(number) = exact.map(i64::cast_unsigned).filter(|number| *number < EXACT) {
            return Ok(Locator(number));
        }
        let key = codec.key_of(key)?;
        // The storage id changes when the table is written anew.
        let values = proto::keyspace::split_prefix(&key).map_or(&key[..], |(_, _, _, values)| values);
        let hash = Sha256::digest(values).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        Ok(Locator(EXACT + hash % (2 * EXACT)))
    }

    /// From the binary form of `tid`. `None` for a value that no row has.
    pub fn decode(tid: &[u8]) -> Option<Self> {
        let (block, offset) = (u32::from_be_bytes(*tid.first_chunk()?), u16::from_be_bytes(*tid.last_chunk()?));
        Some(Locator(u64::from(block) * OFFSETS + u64::from(offset.checked_sub(1)?)))
    }

    /// No other row can have this locator.
    pub fn is_exact(self) -> bool {
        self.0 < EXACT
    }

    /// The key of the row, for an exact locator and a table with an [`integer_key`].
    pub fn key(self, table: &TableDescriptor) -> Option<Bytes> {
        let value = match integer_key(table).filter(|_| self.is_exact())? {
            PgType::Int2 => Datum::Int2(self.0.try_into().ok()?),
            PgType::Int4 => Datum::Int4(self.0.try_into().ok()?),
            _ => Datum::Int8(self.0.cast_signed()),
        };
        TableCodec::new(table).key_of(&[value]).ok()
    }

    /// Bytes that only equal locators share.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// As a value of type `tid`.
    pub fn value(self) -> Value {
        Value::Int8(((self.0 / OFFSETS) << 16 | (self.0 % OFFSETS + 1)).cast_signed())
    }
}

/// 54000 where a locator may mean more than one row.
pub fn ambiguous() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "ctid does not identify the rows of this table")
        .with_hint("Use the primary key.")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use catalog::ColumnDescriptor;

    proptest! {
        #[test]
        fn a_locator_survives_its_binary_form_and_names_its_key(key in prop_oneof![0..200_000_i64, any::<i64>()]) {
            let table = TableDescriptor::new(100, "t", vec![ColumnDescriptor::new(1, "k", PgType::Int8.plain())], vec![0]);
            let (codec, row) = (TableCodec::new(&table), [Datum::Int8(key)]);
            let locator = Locator::of(&codec, &row).unwrap();
            prop_assert_eq!(Locator::decode(&pg::io::send(pg::oid::TID, &locator.value()).unwrap()), Some(locator));
            prop_assert_eq!(locator.key(&table), (0..1 << 46).contains(&key).then(|| codec.key(&row).unwrap()));
            let rewritten = TableCodec::new(&TableDescriptor { storage_id: 101, ..table });
            prop_assert_eq!(Locator::of(&rewritten, &row).unwrap(), locator);
        }
    }
}
