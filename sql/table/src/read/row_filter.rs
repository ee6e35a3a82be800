//! A statement's filter, in a form that a store can test on stored rows. Pure logic, without I/O.
//!
//! ```text
//!   gateway   version = 7 AND deleted_at IS NULL ──► the key and the tested columns, and the constants as sort keys
//!   store     row ──► its tested columns ──► their sort keys ──► compared as bytes
//! ```
//!
//! A store uses it to choose the rows that it locks ahead of a statement ([`kv::PrefetchPlan::lock_filter`]). The
//! statement still tests its own filter. So a row may be rejected in doubt, as for a long value, but never accepted.

use std::cmp::Ordering;

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, TableDescriptor,
    types::{Datum, PgType},
};
use pg::operators::Strategy;
use prost::Message;
use proto::wire;

use super::scan_spec::ScanSpec;
use crate::codec::{
    TableCodec,
    key::{self, KeyColumn},
    row::StoredValue,
};

/// Maximum bytes of an encoded filter, which travels with each read of its statement.
const MAX_FILTER_BYTES: usize = 4 << 10;
/// The `typcategory` of enums.
const ENUM_CATEGORY: char = 'E';

/// One of the conditions that a row must all satisfy.
#[derive(Clone, Debug)]
pub struct Condition {
    /// The column's position in its table.
    pub column: usize,
    /// What its value must satisfy.
    pub test: ColumnTest,
}

/// The test of a [`Condition`].
#[derive(Clone, Debug)]
pub enum ColumnTest {
    /// IS NULL, or IS NOT NULL if the flag is false.
    IsNull(bool),
    /// The comparison with at least one of these values is true.
    Compare(Strategy, Vec<Datum>),
}

#[derive(Clone, PartialEq, Message)]
struct EncodedFilter {
    /// A [`ScanSpec`] that wants one column for each of `tests`.
    #[prost(bytes = "bytes", tag = "1")]
    spec: Bytes,
    #[prost(message, repeated, tag = "2")]
    tests: Vec<EncodedTest>,
}

#[derive(Clone, PartialEq, Message)]
struct EncodedTest {
    /// Set for [`ColumnTest::IsNull`]. The other fields are then unused.
    #[prost(bool, optional, tag = "1")]
    is_null: Option<bool>,
    /// The accepted results of comparing the column with a value: -1 for less, 0 for equal and 1 for greater.
    #[prost(sint32, repeated, tag = "2")]
    orderings: Vec<i32>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    sort_keys: Vec<Bytes>,
}

/// Returns the filter that accepts the rows of `table` that satisfy all `conditions`. Returns `None` if it is too long,
/// or if a store cannot decide one of them.
pub fn encode_filter(table: &TableDescriptor, conditions: &[Condition]) -> Option<wire::RowFilter> {
    let mut tests = Vec::new();
    for Condition { column, test } in conditions {
        tests.push(EncodedTest::new(table.columns.get(*column)?, test)?);
    }

    let spec = ScanSpec::encode_narrow(table, conditions.iter().map(|condition| condition.column));
    let filter = EncodedFilter { spec, tests }.encode_to_vec();
    (filter.len() <= MAX_FILTER_BYTES)
        .then(|| wire::RowFilter { prefix: table.rows().start, conditions: filter.into() })
}

/// Returns the test of stored rows that `conditions` of [`encode_filter`] describe, or `None` if they are invalid.
pub fn decode_filter(conditions: &Bytes) -> Option<kv::RowTest> {
    let EncodedFilter { spec, tests } = EncodedFilter::decode(conditions.clone()).ok()?;
    let (table, wanted) = ScanSpec::decode(spec).ok()?.into_table().ok()?;
    if wanted.len() != tests.len() {
        return None;
    }

    let codec = TableCodec::new(&table);
    let types = Vec::from_iter(table.columns.iter().map(|column| column.column_type.pg_type));
    let is_wanted = Vec::from_iter((0..types.len()).map(|at| wanted.contains(&at)));
    Some(Box::new(move |stored: &wire::KeyValue| {
        let mut row = vec![Datum::Null; types.len()];
        codec.decode_into(&stored.key, StoredValue::Shared(&stored.value), Some(&is_wanted), &mut row).is_ok()
            && wanted.iter().zip(&tests).all(|(at, test)| test.accepts(&row[*at], types[*at]))
    }))
}

impl EncodedTest {
    /// Returns `None` unless sort keys decide `test`.
    fn new(column: &ColumnDescriptor, test: &ColumnTest) -> Option<Self> {
        let (strategy, values) = match test {
            _ if column.is_virtual => return None,
            ColumnTest::IsNull(is_null) => return Some(EncodedTest { is_null: Some(*is_null), ..Self::default() }),
            ColumnTest::Compare(strategy, values) => (*strategy, values),
        };

        // A comparison with NULL is never true.
        let values = || values.iter().filter(|value| !value.is_null());
        if !values().all(|value| compares_as_sort_key(column, strategy, value)) {
            return None;
        }

        let orderings = [Ordering::Less, Ordering::Equal, Ordering::Greater].into_iter();
        Some(EncodedTest {
            is_null: None,
            orderings: orderings.filter(|order| strategy.accepts(*order)).map(|order| order as i32).collect(),
            sort_keys: values().map(|value| sort_key(value, column.column_type.pg_type)).collect(),
        })
    }

    fn accepts(&self, value: &Datum, pg_type: PgType) -> bool {
        if let Some(is_null) = self.is_null {
            return value.is_null() == is_null;
        }
        if value.is_null() {
            return false;
        }

        let key = sort_key(value, pg_type);
        self.sort_keys.iter().any(|other| self.orderings.contains(&(Bytes::cmp(&key, other) as i32)))
    }
}

/// Returns whether comparing `column` with `value` gives the same result as comparing their sort keys.
fn compares_as_sort_key(column: &ColumnDescriptor, strategy: Strategy, value: &Datum) -> bool {
    let pg_type = column.column_type.pg_type;
    let is_equality = matches!(strategy, Strategy::Equal | Strategy::NotEqual);
    match value {
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => pg_type.is_integer(),
        Datum::Text(_) => {
            pg_type.is_text() && column.collator.is_none_or(|collator| is_equality && collator.is_deterministic())
        }
        // The stored forms of an enum's labels are not in their order.
        Datum::Other(_) => pg_type == PgType::Numeric || (is_equality && pg_type.row().category == ENUM_CATEGORY),
        _ => value.pg_type() == pg_type,
    }
}

/// Encodes a value that is not NULL for a comparison with a column of `pg_type`. All integers get the same width.
fn sort_key(value: &Datum, pg_type: PgType) -> Bytes {
    let mut bytes: Vec<u8> = Vec::new();
    match (value, value.as_i64()) {
        (_, Some(integer)) => key::encode(&Datum::Int8(integer), KeyColumn::primary(PgType::Int8), &mut bytes),
        (Datum::Other(stored), _) if !pg_type.is_known() => return stored.clone(),
        _ => key::encode(value, KeyColumn::primary(pg_type), &mut bytes),
    }
    bytes.into()
}

#[cfg(test)]
mod tests {
    use proptest::{prop_assert_eq, proptest};

    use super::*;
    use crate::codec::row;

    const STRATEGIES: [Strategy; 6] = [
        Strategy::Less,
        Strategy::LessOrEqual,
        Strategy::Equal,
        Strategy::GreaterOrEqual,
        Strategy::Greater,
        Strategy::NotEqual,
    ];

    /// Returns a table whose key is its second column.
    fn table() -> TableDescriptor {
        let types = [(1, PgType::Text), (2, PgType::Int4), (3, PgType::Int2)];
        let columns = types.map(|(id, pg_type)| ColumnDescriptor::new(id, format!("c{id}"), pg_type.plain()));
        TableDescriptor::new(100, "t", columns.into(), vec![1])
    }

    fn stored(row: &[Datum]) -> wire::KeyValue {
        let codec = TableCodec::new(&table());
        wire::KeyValue { key: codec.key(row).unwrap(), value: codec.value(row).unwrap() }
    }

    fn accepts(table: &TableDescriptor, row: &wire::KeyValue, tests: &[(usize, ColumnTest)]) -> bool {
        let conditions = Vec::from_iter(tests.iter().cloned().map(|(column, test)| Condition { column, test }));
        let filter = encode_filter(table, &conditions).unwrap();
        assert!(row.key.starts_with(&filter.prefix));
        decode_filter(&filter.conditions).unwrap()(row)
    }

    #[test]
    fn a_row_must_satisfy_all_conditions() {
        let row = stored(&[Datum::text("open"), Datum::Int4(7), Datum::Null]);
        let text_in = |values: [Datum; 2]| (0, ColumnTest::Compare(Strategy::Equal, values.into()));
        let is_open = text_in([Datum::text("new"), Datum::text("open")]);
        assert!(accepts(&table(), &row, &[is_open.clone(), (2, ColumnTest::IsNull(true))]));
        assert!(!accepts(&table(), &row, &[is_open, (2, ColumnTest::IsNull(false))]));

        assert!(!accepts(&table(), &row, &[text_in([Datum::text("ope"), Datum::Null])]));
        assert!(!accepts(&table(), &row, &[(1, ColumnTest::Compare(Strategy::NotEqual, vec![Datum::Null]))]));
        assert!(!accepts(&table(), &row, &[(2, ColumnTest::Compare(Strategy::NotEqual, vec![Datum::Int2(1)]))]));
    }

    #[test]
    fn a_row_that_is_older_than_a_column_has_its_default() {
        let mut default = Vec::<u8>::new();
        row::start(&mut default);
        row::push(4, &Datum::Bool(true), &mut default);
        let mut table = table();
        let column = ColumnDescriptor::new(4, "added", PgType::Bool.plain());
        table.columns.push(ColumnDescriptor { missing: Some(default.into()), ..column });

        let row = stored(&[Datum::Null, Datum::Int4(7), Datum::Null]);
        assert!(accepts(&table, &row, &[(3, ColumnTest::Compare(Strategy::Equal, vec![Datum::Bool(true)]))]));
        assert!(!accepts(&table, &row, &[(3, ColumnTest::IsNull(true))]));
    }

    #[test]
    fn a_value_of_another_type_or_a_long_list_gives_no_filter() {
        for values in [vec![Datum::Float8(1.0)], vec![Datum::text("1")], vec![Datum::Int4(1); MAX_FILTER_BYTES]] {
            let condition = Condition { column: 1, test: ColumnTest::Compare(Strategy::Equal, values) };
            assert_eq!(encode_filter(&table(), &[condition]), None);
        }
    }

    proptest! {
        #[test]
        fn integers_of_any_width_compare_by_value(stored_value in -3i16..3, value in -3i64..3, column in 1usize..3) {
            let row = stored(&[Datum::Null, Datum::Int4(stored_value.into()), Datum::Int2(stored_value)]);
            for strategy in STRATEGIES {
                let test = (column, ColumnTest::Compare(strategy, vec![Datum::Int8(value)]));
                let expected = strategy.accepts(i64::from(stored_value).cmp(&value));
                prop_assert_eq!(accepts(&table(), &row, &[test]), expected);
            }
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            drop(decode_filter(&bytes));

            let row = wire::KeyValue { key: [&table().rows().start[..], &bytes[..]].concat().into(), value: bytes };
            accepts(&table(), &row, &[(0, ColumnTest::IsNull(true)), (1, ColumnTest::IsNull(false))]);
        }
    }
}
