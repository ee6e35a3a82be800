//! Locators: the values of the system column `ctid`. Pure logic, without I/O.
//!
//! ```text
//!   one integer key or row id k < 2^29      number = k ‖ 16 bits of the hash          exact
//!   the same, 2^29 ≤ k < 2^37               number = 2^45 + (k ‖ 8 bits of the hash)  exact
//!   the same, any other k                   number = 2^46 + nearly 46 bits of the hash
//!   any other key                           number = nearly 47 bits of the hash
//!   ctid = (2^28 + number / 32,767, number % 32,767 + 1)
//! ```
//!
//! The hash is SHA-256 of the row's key and stored value, so a locator identifies one version of a row. Two rows with
//! hashed keys may share a locator, so a statement that writes by `ctid` must check for that.
//!
//! A locator says nothing about a row's position. All lie beyond the size of a table, which tells them from the places
//! that clients compute from page numbers; see [`pg::row_locator`].

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, sql_error},
    types::{Datum, PgType},
};
use pg::{
    Value,
    row_locator::{END_BLOCK, FIRST_BLOCK, OFFSETS},
};
use sha2::{Digest, Sha256};

use super::{TableCodec, toast};

/// The number of distinct `ctid` values in one exact format, a format that embeds the row's integer key. There are two
/// such formats; see the module's documentation.
const FORM_SIZE: u64 = 1 << 45;
/// The number of hash bits in a `ctid` that embeds the row's integer key: 16 for a key below 2^29, and 8 for a key
/// below 2^37. The hash tells versions of the row apart.
const VERSION_BITS: [u32; 2] = [16, 8];

/// A row's locator: the number behind its `ctid`, which identifies one version of the row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Locator(u64);

/// If the table's rows are keyed by a single integer column, returns that column's type.
pub fn integer_key(table: &TableDescriptor) -> Option<PgType> {
    let [at] = table.key[..] else { return None };
    Some(table.columns[at].column_type.pg_type).filter(|pg_type| pg_type.is_integer())
}

/// Returns the number below which the locators of `table` embed their row's key.
fn embedded_key_limit(table: &TableDescriptor) -> u64 {
    integer_key(table).map_or(0, |_| 2 * FORM_SIZE)
}

impl Locator {
    /// Returns the locator of the row that `table` stores under this key and value. Fails with XX001 if the key is
    /// corrupt.
    pub fn of(table: &TableDescriptor, codec: &TableCodec, key: &[u8], value: &[u8]) -> SqlResult<Self> {
        // Hash the key without its prefix, because the storage id changes when the table is rewritten.
        let key_values = key.get(proto::keyspace::PREFIX_LEN..).unwrap_or_default();
        let digest = Sha256::new().chain_update(key_values).chain_update(toast::canonical_form(value)?).finalize();
        let hash = digest.iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte));

        if integer_key(table).is_some()
            && let Some(number) = codec.decode_key(key)?[table.key[0]].as_i64().map(i64::cast_unsigned)
            && let Some((form, bits)) = (0..).zip(VERSION_BITS).find(|(_, bits)| number < FORM_SIZE >> bits)
        {
            return Ok(Locator(form * FORM_SIZE + (number << bits) + hash % (1 << bits)));
        }

        let first = embedded_key_limit(table);
        Ok(Locator(first + hash % ((END_BLOCK - FIRST_BLOCK) * OFFSETS - first)))
    }

    /// Decodes the binary form of a `tid`. Returns `None` for a value that no row can have.
    pub fn decode(tid: &[u8]) -> Option<Self> {
        let block = u32::from_be_bytes(*tid.first_chunk()?);
        let offset = u16::from_be_bytes(*tid.last_chunk()?);
        let block = u64::from(block).checked_sub(FIRST_BLOCK)?;
        let within = u64::from(offset.checked_sub(1)?);
        (within < OFFSETS).then(|| Locator(block * OFFSETS + within))
    }

    /// Whether this `ctid` embeds the row's key, so that no other row of `table` can have the same `ctid`.
    pub fn is_exact(self, table: &TableDescriptor) -> bool {
        self.0 < embedded_key_limit(table)
    }

    /// Recovers the row's storage key from this `ctid`. Returns `None` unless the table has an [`integer_key`] whose
    /// value is embedded in the `ctid`.
    pub fn key(self, table: &TableDescriptor) -> Option<Bytes> {
        let number = (self.0 % FORM_SIZE) >> VERSION_BITS.get((self.0 / FORM_SIZE) as usize)?;
        let value = match integer_key(table)? {
            PgType::Int2 => Datum::Int2(number.try_into().ok()?),
            PgType::Int4 => Datum::Int4(number.try_into().ok()?),
            _ => Datum::Int8(number.cast_signed()),
        };
        TableCodec::new(table).key_of(&[value]).ok()
    }

    /// Returns the `ctid` as 8 bytes that identify it uniquely.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Returns this `ctid` as a value of type `tid`, with the block number and the offset packed into one integer.
    pub fn value(self) -> Value {
        Value::Int8(((FIRST_BLOCK + self.0 / OFFSETS) << 16 | (self.0 % OFFSETS + 1)).cast_signed())
    }
}

/// Returns error 54000 for a `ctid` that is only a hash of its row, and so may match more than one row.
pub fn ambiguous() -> SqlError {
    sql_error!(PROGRAM_LIMIT_EXCEEDED, "ctid does not identify the rows of this table")
        .with_hint("Use the primary key.")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use catalog::ColumnDescriptor;

    proptest! {
        #[test]
        fn a_locator_survives_its_binary_form_and_names_its_key(key in prop_oneof![0..200_000_i64, 0..1_i64 << 38, any::<i64>()]) {
            let table = TableDescriptor::new(100, "t", vec![ColumnDescriptor::new(1, "k", PgType::Int8.plain())], vec![0]);
            let (codec, row) = (TableCodec::new(&table), [Datum::Int8(key)]);
            let of = |codec: &TableCodec, value| Locator::of(&table, codec, &codec.key(&row).unwrap(), &[value]).unwrap();
            let locator = of(&codec, 0);
            prop_assert!((1..9).any(|value| of(&codec, value) != locator));
            prop_assert_eq!(pg::row_locator::precedes(&locator.value(), &Value::Int8(1 << 16), false).unwrap(), Value::Bool(true));
            let mut tid = pg::io::send(pg::oid::TID, &locator.value()).unwrap();
            prop_assert!(i16::from_be_bytes([tid[4], tid[5]]) > 0);
            prop_assert_eq!(Locator::decode(&tid), Some(locator));
            tid[4] |= 0x80;
            prop_assert_eq!(Locator::decode(&tid), None);
            prop_assert_eq!(locator.key(&table), (0..1 << 37).contains(&key).then(|| codec.key(&row).unwrap()));
            let rewritten = TableCodec::new(&TableDescriptor { storage_id: 101, ..table.clone() });
            prop_assert_eq!(of(&rewritten, 0), locator);
        }
    }
}
