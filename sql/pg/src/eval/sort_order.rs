//! The ordering and equality of the keys of sorts, groups and hash joins (manual, 7.5 and 38.16.6).

use std::cmp::Ordering;

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_types::{
    DATE_INFINITY, DATE_NEGATIVE_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY, UNIX_TO_POSTGRES_USECS,
    USECS_PER_DAY, USECS_PER_SEC, Value, oid,
};

use super::{fast_path, function::Function, incomparable::is_anonymous};
use crate::{
    Runtime,
    collation::Collator,
    functions::{collations::values::TextComparison, value::KeyEncoding},
    oids::FIRST_USER,
    tree::{SortGroup, base_type},
};

/// The order of one sort or grouping key. Two types that compare alike, such as `int4` and `int8`, have equal
/// `SortOrder`s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortOrder {
    /// The greatest value comes first.
    pub descending: bool,
    /// NULL comes before all values, whatever the direction.
    pub nulls_first: bool,
    /// The values are anonymous rows or arrays of them, so two of them may have fields of different types.
    pub has_anonymous_rows: bool,
    encoding: KeyEncoding,
    /// The base type if it is user-defined, or else 0.
    user_type: u32,
    /// The order of the texts in the values. `None` for the order of their bytes.
    pub collator: Option<Collator>,
    /// For ORDER BY … USING with a non-default order: the operator's function and its operand type.
    using_operator: Option<(u32, u32)>,
    /// For an equality between two of `date`, `timestamp` and `timestamptz`: the type as which both sides are compared.
    promoted_type: Option<u32>,
}

/// The first microsecond after the range of `timestamp`, 294277-01-01, counted from 2000.
const END_OF_TIMESTAMPS: i64 = 9_223_371_331_200_000_000;

/// Returns the microseconds since 2000 of a date or timestamp as a value of `promoted_type`. Unlike a cast it does not
/// fail outside that type's range, where the result equals none of its values.
fn promoted_micros(value: &Value, promoted_type: u32, runtime: &Runtime<'_>) -> Result<i128> {
    let local = match *value {
        Value::Date(DATE_INFINITY) => return Ok(TIMESTAMP_INFINITY.into()),
        Value::Date(DATE_NEGATIVE_INFINITY) => return Ok(TIMESTAMP_NEGATIVE_INFINITY.into()),
        Value::TimestampTz(micros) => return Ok(micros.into()),
        Value::Date(days) => i128::from(days) * i128::from(USECS_PER_DAY),
        Value::Timestamp(micros) => micros.into(),
        _ => return Err(Error::internal("a key of dates has a value of another type")),
    };

    let is_finite = |micros: &i64| *micros != TIMESTAMP_NEGATIVE_INFINITY && *micros < END_OF_TIMESTAMPS;
    let (Some(micros), oid::TIMESTAMPTZ) = (i64::try_from(local).ok().filter(is_finite), promoted_type) else {
        return Ok(local);
    };

    let unix_seconds = micros.div_euclid(USECS_PER_SEC) - UNIX_TO_POSTGRES_USECS / USECS_PER_SEC;
    let zone = rupg_func::Session::zone(runtime)?;
    let (seconds_west, _) = rupg_types::local_offset(unix_seconds, &*zone);
    Ok(local + i128::from(seconds_west) * i128::from(USECS_PER_SEC))
}

/// Compares two non-NULL values in the default sort order of their type. No interrupt fails it: the search for a row's
/// partition cannot pass on an error.
pub(crate) fn compare_default(type_oid: u32, left: &Value, right: &Value) -> Result<Ordering> {
    match fast_path::compare(left, right).filter(|_| fast_path::is_comparable(type_oid)) {
        Some(order) => Ok(order),
        None => crate::interrupt::shielded(|| {
            Ok(super::stored_sort_key(type_oid, left)?.cmp(&super::stored_sort_key(type_oid, right)?))
        }),
    }
}

impl SortOrder {
    /// The order of an item of ORDER BY, GROUP BY or DISTINCT over values of this type.
    pub fn new(type_oid: u32, item: &SortGroup) -> Self {
        let operator = crate::catalog::operator(item.operator);
        let name = operator.as_ref().map_or("<", |row| row.name.as_str());
        let collator = Collator::of_item(item);
        let is_default = collator.is_some() || item.sort < FIRST_USER && matches!(name, "<" | ">" | "~<~" | "~>~");
        SortOrder {
            descending: name.contains('>'),
            nulls_first: item.nulls_first,
            collator,
            using_operator: (!is_default).then_some((item.sort, type_oid)),
            ..SortOrder::ascending(type_oid)
        }
    }

    /// The default order of a type, with NULL last.
    pub fn ascending(type_oid: u32) -> Self {
        SortOrder {
            descending: false,
            nulls_first: false,
            has_anonymous_rows: is_anonymous(type_oid),
            encoding: KeyEncoding::of(type_oid),
            user_type: Some(base_type(type_oid)).filter(|base| *base >= FIRST_USER).unwrap_or(0),
            collator: None,
            using_operator: None,
            promoted_type: None,
        }
    }

    /// Returns a `SortOrder` whose key encoding can replace the `=` operator implemented by `function`: two values are
    /// equal exactly if their encoded keys are. Returns `None` if there is no such order.
    ///
    /// If the result [`has_anonymous_rows`](SortOrder::has_anonymous_rows), the operator must still be called for
    /// values with equal keys, because it fails for fields of different types.
    pub fn for_equality(function: u32, left: u32, right: u32) -> Option<Self> {
        let family = |type_oid| match type_oid {
            oid::INT2 | oid::INT4 => oid::INT8,
            oid::FLOAT4 => oid::FLOAT8,
            oid::NAME => oid::TEXT,
            _ => type_oid,
        };

        let operator =
            builtin::operators_named("=").find(|row| row.code == function && (row.can_hash || row.can_merge))?;
        if function >= FIRST_USER {
            return None;
        }

        if family(operator.left) != family(operator.right) {
            let operands = [operator.left, operator.right];
            let promoted = [oid::TIMESTAMPTZ, oid::TIMESTAMP].into_iter().find(|wider| operands.contains(wider))?;
            return Some(SortOrder { promoted_type: Some(promoted), ..SortOrder::ascending(promoted) });
        }

        match builtin::type_by_oid(operator.left)?.kind {
            b'p' if base_type(left) == base_type(right) => Some(SortOrder::ascending(left)),
            b'p' => (operator.left == oid::RECORD).then(|| SortOrder::ascending(oid::RECORD)),
            _ => Some(SortOrder::ascending(operator.left)),
        }
    }

    /// Returns true if different values of one side of an equality may have the same key, as two local times do when
    /// the clocks go forward.
    pub fn merges_times(&self) -> bool {
        self.promoted_type == Some(oid::TIMESTAMPTZ)
    }

    /// Returns true if the bytes from [`SortOrder::encode`] can be used for sorting. If false, as for ORDER BY … USING
    /// with a non-default order, they can be used only to test equality.
    pub fn is_encodable(&self) -> bool {
        self.using_operator.is_none()
    }

    /// Appends bytes that compare as the value does. No encoding is a prefix of another, so keys can be concatenated.
    #[inline]
    pub fn encode(&self, value: &Value, runtime: &Runtime<'_>, bytes: &mut Vec<u8>) -> Result<()> {
        self.encode_with(self.collator, value, runtime, bytes)
    }

    /// Appends bytes that are equal exactly if the values are. Unlike [`SortOrder::encode`], it computes no sort keys
    /// for a deterministic collation.
    #[inline]
    pub fn encode_for_equality(&self, value: &Value, runtime: &Runtime<'_>, bytes: &mut Vec<u8>) -> Result<()> {
        self.encode_with(self.collator.filter(|_| self.merges_texts()), value, runtime, bytes)
    }

    /// Returns true if texts with different bytes may be equal in this order.
    #[inline]
    pub fn merges_texts(&self) -> bool {
        self.collator.is_some_and(|collator| !collator.is_deterministic())
    }

    #[inline]
    fn encode_with(
        &self,
        collator: Option<Collator>,
        value: &Value,
        runtime: &Runtime<'_>,
        bytes: &mut Vec<u8>,
    ) -> Result<()> {
        if matches!(value, Value::Null) {
            bytes.push(if self.nulls_first { 0 } else { 2 });
            return Ok(());
        }

        if matches!(value, Value::Oid(_) | Value::Array(_) | Value::Record(_) | Value::Range(_) | Value::Multirange(_))
        {
            // Encoding these values may look up user-defined types, so register the statement's types with the rupg
            // library first.
            runtime.activate();
            crate::kernel::register_type(self.user_type);
        }

        bytes.push(1);
        let start = bytes.len();
        match (collator, self.encoding) {
            _ if let Some(promoted_type) = self.promoted_type => {
                bytes.extend_from_slice(&(promoted_micros(value, promoted_type, runtime)? ^ i128::MIN).to_be_bytes())
            }
            (None, encoding) => encoding.write(value, bytes)?,
            (Some(collator), encoding @ KeyEncoding::Jsonb) => {
                encoding.write(&collator.to_sort_key_value(value, TextComparison::Jsonb)?, bytes)?
            }
            (Some(collator), encoding @ KeyEncoding::BlankPadded) => {
                encoding.write(&collator.to_sort_key_value(value, TextComparison::Padded)?, bytes)?
            }
            (Some(collator), encoding) => {
                encoding.write(&collator.to_sort_key_value(value, TextComparison::Plain)?, bytes)?
            }
        }

        if self.descending {
            for byte in &mut bytes[start..] {
                *byte = !*byte;
            }
        }
        Ok(())
    }

    /// Compares two values. Returns `Less` if `left` sorts first.
    pub fn compare(&self, left: &Value, right: &Value, runtime: &Runtime<'_>) -> Result<Ordering> {
        if let Some((function, operand_type)) = self.using_operator.filter(|_| !left.is_null() && !right.is_null()) {
            let precedes = Function::new(function, vec![operand_type; 2], oid::BOOL, runtime)?;
            return Ok(precedes.test(right, left, runtime)?.cmp(&precedes.test(left, right, runtime)?));
        }

        if self.encoding == KeyEncoding::Plain
            && self.collator.is_none()
            && let Some(order) = fast_path::compare(left, right)
        {
            return Ok(if self.descending { order.reverse() } else { order });
        }

        let mut first = Vec::new();
        let mut second = Vec::new();
        self.encode(left, runtime, &mut first)?;
        self.encode(right, runtime, &mut second)?;
        Ok(first.cmp(&second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_interrupt_fails_the_comparison_with_a_bound() {
        let [low, high] = ["a", "b"].map(|letter| Value::Text(format!("\"{}\"", letter.repeat(1 << 19))));
        let cancel = |_| Err(rupg_common::Error::internal("interrupted"));
        let order = crate::interrupt::checked(cancel, || compare_default(oid::JSONB, &low, &high));
        assert_eq!(order.unwrap(), Ordering::Less);
    }
}
