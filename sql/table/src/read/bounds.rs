//! Computes key ranges from the bounds on one column. Pure logic, without I/O.

use bytes::{Bytes, BytesMut};
use catalog::types::Datum;
use proto::KeyRange;

use crate::codec::key::KeyColumn;
pub use crate::codec::key::prefix_end;

/// The keys that a scan reads: either single keys or key ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spans {
    /// The read looks up these individual keys, which are sorted and distinct.
    Points(Vec<Bytes>),
    /// The read scans these key ranges, which are sorted and do not overlap.
    Ranges(Vec<KeyRange>),
}

/// The result of converting a comparison bound to a column's type. The bound may lie outside the type's range.
#[derive(Clone, Debug, PartialEq)]
pub enum FittedValue {
    /// The scan's bound, converted to a value of the column's type.
    Value(Datum),
    /// The scan's bound is greater than all values of the column's type.
    Above,
    /// The scan's bound is less than all values of the column's type.
    Below,
    /// The scan's bound is NULL, so no row matches.
    Nothing,
}

/// Returns the key range in which the leading columns equal `prefix`, and the next column lies between `lower` and
/// `upper`. Returns `None` if that range is empty.
///
/// A bound's flag is true if it is inclusive. If either bound is given, the range excludes NULLs.
pub fn range(
    prefix: &Bytes,
    lower: &Option<(FittedValue, bool)>,
    upper: &Option<(FittedValue, bool)>,
    column: KeyColumn,
) -> Option<KeyRange> {
    let with = |datum: &Datum| {
        let mut key = BytesMut::from(&prefix[..]);
        crate::codec::key::encode(datum, column, &mut key);
        key.freeze()
    };
    let bounded = lower.is_some() || upper.is_some();
    let values = if column.nullable && bounded { column.values_behind(prefix) } else { prefix.clone() };

    // In a descending column, the upper bound comes first in key order.
    let (first, last) = if column.descending { (upper, lower) } else { (lower, upper) };
    let open = |fitted: &FittedValue, at_start: bool| match fitted {
        FittedValue::Below => at_start != column.descending,
        FittedValue::Above => at_start == column.descending,
        _ => false,
    };

    let start = match first {
        None => values.clone(),
        Some((FittedValue::Value(value), true)) => with(value),
        Some((FittedValue::Value(value), false)) => prefix_end(&with(value)),
        Some((other, _)) if open(other, true) => values.clone(),
        Some(_) => return None,
    };

    let end = match last {
        None => prefix_end(&values),
        Some((FittedValue::Value(value), true)) => prefix_end(&with(value)),
        Some((FittedValue::Value(value), false)) => with(value),
        Some((other, _)) if open(other, false) => prefix_end(&values),
        Some(_) => return None,
    };

    (end.is_empty() || start < end).then(|| KeyRange::new(start, end))
}

#[cfg(test)]
mod tests {
    use catalog::types::PgType;

    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_behind_all_its_keys() {
        assert_eq!(prefix_end(b"a\xff"), Bytes::from_static(b"b"));
        assert_eq!(prefix_end(b"\xff\xff"), Bytes::new());
    }

    #[test]
    fn integers_beyond_the_columns_type_bound_nothing_or_everything() {
        let prefix = Bytes::from_static(b"p");
        let above = Some((FittedValue::Above, true));
        let column = KeyColumn::primary(PgType::Int4);
        assert_eq!(range(&prefix, &above, &None, column), None);
        let whole = KeyRange::new(prefix.clone(), prefix_end(&prefix));
        assert_eq!(range(&prefix, &None, &above, column), Some(whole.clone()));
        let falling = KeyColumn { descending: true, ..column };
        assert_eq!(range(&prefix, &above, &None, falling), None);
        assert_eq!(range(&prefix, &None, &above, falling), Some(whole));
    }

    #[test]
    fn ranges_hold_the_values_between_their_bounds_and_no_null() {
        let prefix = Bytes::from_static(b"p");
        let key = |datum: &Datum, column: KeyColumn| {
            let mut key = BytesMut::from(&prefix[..]);
            crate::codec::key::encode(datum, column, &mut key);
            key.freeze()
        };

        for flags in 0..4 {
            let descending = flags & 1 == 1;
            let nulls_first = flags & 2 == 2;
            let column = KeyColumn { nullable: true, descending, nulls_first, ..KeyColumn::primary(PgType::Int4) };
            let bound = |value: i32, inclusive: bool| Some((FittedValue::Value(Datum::Int4(value)), inclusive));
            let holds = |lower: &Option<(FittedValue, bool)>, upper: &Option<(FittedValue, bool)>| {
                let range = range(&prefix, lower, upper, column).unwrap();
                let inside: Vec<i32> =
                    (0..6).filter(|value| range.contains(&key(&Datum::Int4(*value), column))).collect();
                assert_eq!(range.contains(&key(&Datum::Null, column)), lower.is_none() && upper.is_none());
                inside
            };

            assert_eq!(holds(&bound(2, true), &bound(4, false)), [2, 3]);
            assert_eq!(holds(&bound(2, false), &None), [3, 4, 5]);
            assert_eq!(holds(&None, &bound(2, true)), [0, 1, 2]);
            assert_eq!(holds(&None, &None), [0, 1, 2, 3, 4, 5]);
        }
    }
}
