//! The values of the system column `xmin`, which clients use as a row version. Pure logic, without I/O.
//!
//! A transaction stores a hash of its start timestamp in each row that it writes, and each subtransaction a variant of
//! it ([`Txn::writer_id`]). The commit timestamp would not do, because `RETURNING xmin` must give the final value before
//! the commit.
//!
//! The hash costs five bytes a row. The timestamps of MVCC versions would cost nothing, but every read and cache would
//! have to carry them, and a rewrite of the table would change them.

use catalog::error::SqlResult;
use kv::Txn;
use pg::Value;

use super::row::{self, Fields, Payload, StoredValue};

/// 2^64 divided by the golden ratio. Multiplying by it spreads near timestamps evenly (Knuth's multiplicative hashing).
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Identifies the transaction that wrote a row version. Only equality has a meaning: the values have no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Xmin(u32);

impl Xmin {
    /// The `xmin` of a row that stores none (PostgreSQL's `FrozenTransactionId`).
    pub const FROZEN: Xmin = Xmin(2);

    /// Returns the `xmin` of the rows that a transaction writes.
    pub fn of_writer(txn: &Txn) -> Self {
        Xmin::hashed(txn.writer_id())
    }

    /// Hashes a writer's id to a number below 2^31, because some clients send it back as an `integer`.
    pub fn hashed(writer_id: u64) -> Self {
        Xmin(((writer_id.wrapping_mul(MULTIPLIER) >> 33) as u32).max(Xmin::FROZEN.0 + 1))
    }

    /// Reads the `xmin` of a row's stored value. Fails with XX001 if the value is corrupt.
    pub fn of_row(value: &[u8]) -> SqlResult<Self> {
        Ok(match Fields::new(StoredValue::Lent(value))?.next_field()? {
            Some((row::XMIN_FIELD, Payload::Fixed32(bytes))) => Xmin(u32::from_le_bytes(bytes)),
            _ => Xmin::FROZEN,
        })
    }

    /// Returns this `xmin` as a value of type `xid`.
    pub fn value(self) -> Value {
        Value::Oid(self.0)
    }

    /// Returns this `xmin` as a number.
    pub fn number(self) -> u32 {
        self.0
    }

    /// Appends the field that holds this `xmin`. It must be a row's first field.
    pub(super) fn push(self, out: &mut impl super::ByteBuffer) {
        if self != Xmin::FROZEN {
            row::push_xmin(self.0, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use catalog::{
        ColumnDescriptor, TableDescriptor,
        types::{Datum, PgType},
    };

    use super::*;
    use crate::codec::TableCodec;

    #[test]
    fn a_row_keeps_its_xmin_beside_its_columns() {
        let columns = (1..=2).map(|id| ColumnDescriptor::new(id, format!("c{id}"), PgType::Float4.plain())).collect();
        let codec = TableCodec::new(&TableDescriptor::new(100, "t", columns, vec![0]));
        let row = [Datum::Float4(1.0), Datum::Float4(2.0)];
        let xmin = Xmin::hashed(1 << 58);
        let value = codec.stamped_value(&row, xmin).unwrap();
        assert_eq!(Xmin::of_row(&value).unwrap(), xmin);
        assert_eq!(codec.decode(&codec.key(&row).unwrap(), &value).unwrap(), row);
        assert_eq!(Xmin::of_row(&codec.value(&row).unwrap()).unwrap(), Xmin::FROZEN);
    }

    #[test]
    fn writers_of_an_idle_cluster_get_different_values() {
        // On an idle cluster the logical part of each timestamp is 0, so their low bits repeat every 16 seconds.
        let seconds = (0..2000u64).map(|second| (1_800_000_000_000 + second * 1024) << 18);
        assert_eq!(BTreeSet::from_iter(seconds.map(|start_ts| Xmin::hashed(start_ts).0)).len(), 2000);
    }
}
