//! Computes the spans (key ranges or single keys) that a scan must read from one index.
//!
//! ```text
//!   INDEX (owner, at)      owner IN (1, 2) AND at > $1      (1, $1) … (1, end)   (2, $1) … (2, end)
//! ```

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use catalog::{error::SqlResult, types::Datum};
use pg::{
    Value,
    eval::{Environment, Scalar},
    operators::Strategy,
    tree::Expr,
};
use proto::KeyRange;
use smallvec::SmallVec;
use table::{
    codec::{
        IndexCodec, Shards,
        key::{self, MAX_KEY_BYTES},
    },
    read::bounds::prefix_end,
};

use super::key_type::{KeyPlacement, KeyType};
use crate::predicate::PatternKind;

/// The maximum number of value combinations from IN lists on several index columns. Each combination is one key range.
/// A list that would exceed the limit, and all later conditions, are tested only by the scan's filter.
pub(crate) const MAX_COMBINATIONS: usize = 10_000;
/// The initial capacity of a key buffer in bytes, enough for most keys.
const KEY_CAPACITY: usize = 48;

/// An index with the bounds on its leading columns.
#[derive(Clone, Debug)]
pub struct IndexBounds {
    /// The index's codec; `None` for the primary key.
    pub index: Option<Arc<IndexCodec>>,
    /// The prefix that all keys of the index share.
    pub prefix: Bytes,
    /// The index's hash shards.
    pub shards: Shards,
    /// The key columns. In a non-unique index, the primary key columns follow the index's own.
    pub columns: Arc<[KeyType]>,
    /// The values that equalities give for the leading columns.
    pub equal: Vec<KeyValues>,
    /// The range conditions on the first index column that follows the columns with equalities (`equal`).
    pub range: Vec<KeyBound>,
    /// Whether the first column after `equal` is an enum that is scanned with one span per label.
    pub is_by_label: bool,
    /// Whether `equal` gives values for all columns of a unique key, so that the scan consists of point lookups.
    pub is_whole_key: bool,
    /// The conditions that the bounds were derived from. They are not evaluated at run time.
    pub conditions: Vec<Expr>,
}

/// The values that an equality condition allows for one index column.
#[derive(Clone, Debug)]
pub enum KeyValues {
    /// The column equals one of these values: `= value` or `IN (…)`.
    List(Vec<Scalar>),
    /// The column equals an element of this array: `= ANY (array)`.
    Elements(Scalar),
    /// The column IS NULL.
    Null,
}

/// A range condition on one index column. Every kind excludes NULL.
#[derive(Clone, Debug)]
pub enum KeyBound {
    /// `column < value` or another inequality, as given by the strategy. With several values it is a row comparison
    /// such as `(a, b) > (x, y)`, which also bounds the next columns.
    Compare(Strategy, Vec<Scalar>),
    /// A comparison of the column with a value of a different date/time type. The value is converted by
    /// [`pg::operators::datetime_bound`]. If that overflows, the bound is ignored.
    Datetime(Strategy, Scalar),
    /// An inclusive bound at the least restrictive of several values. For example, the keyset pagination condition `a >
    /// x OR (a = y AND …)` gives `a >= least(x, y)`.
    CompareAny(Strategy, Vec<Scalar>),
    /// The column starts with the literal prefix of this pattern, such as `abc` for `LIKE 'abc%'`.
    Prefix(PatternKind, Scalar),
    /// Any non-NULL value.
    NotNull,
}

/// The disjoint keys or key ranges to read from one index. They are listed in the order of the indexed values, which
/// for enums and hash-sharded indexes differs from byte order. A hash-sharded index needs each range once per shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spans {
    /// Complete keys, for point lookups.
    Keys(Vec<Bytes>),
    /// Non-empty key ranges.
    Ranges(Vec<KeyRange>),
}

/// The start or end of one key range of an index scan. Its key is the encoded values of the equality conditions,
/// followed by `suffix`. `is_inclusive` says whether the keys that begin with those bytes are inside the range.
struct SpanBoundary {
    is_start: bool,
    is_inclusive: bool,
    suffix: BytesMut,
}

type EncodedKeys = SmallVec<BytesMut, 1>;
type SpanBoundaries = SmallVec<SpanBoundary, 4>;

impl KeyValues {
    /// Returns whether the condition allows exactly one value for the column.
    pub fn is_single(&self) -> bool {
        matches!(self, KeyValues::Null) || matches!(self, KeyValues::List(values) if values.len() == 1)
    }

    /// Returns the encoded values in index order, each appended to `prefix`.
    fn encode_keys(
        &self,
        prefix: &[u8],
        column: &KeyType,
        environment: &mut dyn Environment,
    ) -> SqlResult<EncodedKeys> {
        let mut keys = EncodedKeys::new();
        let mut add = |value: Value| -> SqlResult<()> {
            let mut key = concatenate(prefix, &[]);
            if !value.is_null() && matches!(column.encode(value, &mut key)?, KeyPlacement::Exact | KeyPlacement::Shared)
            {
                keys.push(key);
            }
            Ok(())
        };

        match self {
            KeyValues::List(values) => {
                for value in values {
                    add(value.eval(environment)?)?;
                }
            }
            KeyValues::Elements(array) => {
                if let Value::Array(array) = array.eval(environment)? {
                    for value in array.values.into_iter().flatten() {
                        add(value)?;
                    }
                }
            }
            KeyValues::Null if column.encoding.nullable => {
                keys.push(concatenate(prefix, &[]));
                key::encode(&Datum::Null, column.encoding, &mut keys[0]);
            }
            KeyValues::Null => {}
        }

        keys.sort_unstable();
        keys.dedup();
        if column.labels.is_some() && keys.len() > 1 {
            let all = label_keys(column)?.into_iter().map(|(_, label)| concatenate(prefix, &label));
            return Ok(all.filter(|key| keys.binary_search(key).is_ok()).collect());
        }
        Ok(keys)
    }
}

impl KeyBound {
    /// Evaluates this bound, and appends the resulting start or end of the key range to `cuts`. Returns `false` if no
    /// key can satisfy the bound.
    fn push_boundary(
        &self,
        columns: &[KeyType],
        environment: &mut dyn Environment,
        cuts: &mut SpanBoundaries,
    ) -> SqlResult<bool> {
        match self {
            KeyBound::Compare(strategy, values) => {
                let values = values.iter().map(|value| value.eval(environment));
                push_comparison_boundary(*strategy, values.collect::<pg::Result<_>>()?, columns, cuts)
            }
            KeyBound::Datetime(strategy, value) => match value.eval(environment) {
                // Converting the bound overflowed. Drop it: the scan's filter tests the original comparison, which
                // cannot overflow.
                Err(error) if error.state().as_str() == "22008" => Ok(true),
                value => push_comparison_boundary(*strategy, SmallVec::from([value?]), columns, cuts),
            },
            KeyBound::CompareAny(strategy, values) => {
                let mut all = SpanBoundaries::new();
                for value in values {
                    let count_before = all.len();
                    if push_comparison_boundary(
                        *strategy,
                        SmallVec::from([value.eval(environment)?]),
                        columns,
                        &mut all,
                    )? && all.len() == count_before
                    {
                        return Ok(true);
                    }
                }

                let wider = |one: SpanBoundary, other: SpanBoundary| {
                    if (one.suffix < other.suffix) == one.is_start { one } else { other }
                };
                let Some(widest) = all.into_iter().reduce(wider) else { return Ok(false) };
                cuts.push(SpanBoundary { is_inclusive: true, ..widest });
                Ok(true)
            }
            KeyBound::Prefix(kind, pattern) => {
                const TERMINATOR_BYTES: usize = 2;
                let Value::Text(pattern) = pattern.eval(environment)? else { return Ok(false) };
                let mut suffix = BytesMut::new();
                columns[0].encode(Value::Text(kind.prefix(&pattern)), &mut suffix)?;
                suffix.truncate(suffix.len().saturating_sub(TERMINATOR_BYTES));
                cuts.extend(boundaries_around(&suffix));
                Ok(true)
            }
            KeyBound::NotNull => Ok(true),
        }
    }
}

/// Returns the position and the encoded key of each label of an enum, in the sort direction of the index column.
fn label_keys(column: &KeyType) -> SqlResult<Vec<(usize, BytesMut)>> {
    let mut keys = Vec::new();
    for (position, (label, _)) in column.labels.unwrap_or_default().iter().enumerate() {
        let mut key = BytesMut::new();
        column.encode(Value::Oid(*label), &mut key)?;
        keys.push((position, key));
    }
    if column.encoding.descending {
        keys.reverse();
    }
    Ok(keys)
}

/// Returns one key range, as its start and end, for each enum label that can satisfy `bounds`. The enum column is
/// `columns[0]`. If `bounds` is empty, there is also a range for NULL.
fn enum_label_ranges(
    bounds: &[KeyBound],
    columns: &[KeyType],
    environment: &mut dyn Environment,
) -> SqlResult<Vec<SpanBoundaries>> {
    let column = &columns[0];
    let labels = label_keys(&columns[0])?;
    let mut labels = Vec::from_iter(
        labels.iter().map(|(position, key)| (*position, SpanBoundaries::from_iter(boundaries_around(key)))),
    );

    for bound in bounds {
        let KeyBound::Compare(strategy, values) = bound else { continue };
        let values: SmallVec<Value, 2> =
            values.iter().map(|value| value.eval(environment)).collect::<pg::Result<_>>()?;
        let Some(border) = column.label_position(&values[0]) else { return Ok(Vec::new()) };
        labels.retain(|(position, _)| *position == border || strategy.accepts(position.cmp(&border)));
        // In `(e, x) > ('b', 5)`, where `e` is an enum, `x` matters only for rows with the label `'b'`. So apply the
        // full row comparison only to that label's key range.
        if let Some((_, cuts)) = labels.iter_mut().find(|(position, _)| *position == border) {
            push_comparison_boundary(*strategy, values, columns, cuts)?;
        }
    }

    let mut ranges = Vec::from_iter(labels.into_iter().map(|(_, cuts)| cuts));
    if bounds.is_empty() && column.encoding.nullable {
        let mut null = BytesMut::new();
        key::encode(&Datum::Null, column.encoding, &mut null);
        let at = if column.encoding.nulls_first { 0 } else { ranges.len() };
        ranges.insert(at, SpanBoundaries::from_iter(boundaries_around(&null)));
    }
    Ok(ranges)
}

fn boundaries_around(suffix: &[u8]) -> [SpanBoundary; 2] {
    [true, false].map(|is_start| SpanBoundary { is_start, is_inclusive: true, suffix: suffix.into() })
}

fn push_comparison_boundary(
    strategy: Strategy,
    values: SmallVec<Value, 2>,
    columns: &[KeyType],
    cuts: &mut SpanBoundaries,
) -> SqlResult<bool> {
    let is_lower = strategy.is_lower_bound();
    let mut is_inclusive = strategy.is_inclusive();
    let mut suffix = BytesMut::with_capacity(KEY_CAPACITY);
    for (value, column) in values.into_iter().zip(columns) {
        let placement = if value.is_null() { None } else { Some(column.encode(value, &mut suffix)?) };
        is_inclusive = match placement {
            Some(KeyPlacement::Exact) => continue,
            Some(KeyPlacement::Shared) => true,
            Some(KeyPlacement::Above) => !is_lower,
            Some(KeyPlacement::BelowAll) => is_lower,
            None => false,
        };
        break;
    }

    if suffix.is_empty() {
        return Ok(is_inclusive);
    }
    cuts.push(SpanBoundary { is_start: is_lower != columns[0].encoding.descending, is_inclusive, suffix });
    Ok(true)
}

fn concatenate(first: &[u8], second: &[u8]) -> BytesMut {
    let mut key = BytesMut::with_capacity(KEY_CAPACITY.max(first.len() + second.len()));
    key.extend_from_slice(first);
    key.extend_from_slice(second);
    key
}

fn range_of(prefix: BytesMut, cuts: &[SpanBoundary]) -> Option<KeyRange> {
    let place = |cut: &SpanBoundary| {
        let mut key = concatenate(&prefix, &cut.suffix);
        // No stored key is longer than `MAX_KEY_BYTES`, so any further bytes of a bound cannot change the result.
        key.truncate(MAX_KEY_BYTES + 1);
        if cut.is_start == cut.is_inclusive { key.freeze() } else { prefix_end(&key) }
    };

    let end = cuts.iter().filter(|cut| !cut.is_start).map(place).min().unwrap_or_else(|| prefix_end(&prefix));
    let start = cuts.iter().filter(|cut| cut.is_start).map(place).max();
    let start = start.unwrap_or_else(|| prefix.freeze());
    (start < end).then(|| KeyRange::new(start, end))
}

impl IndexBounds {
    /// Returns whether the bounds cover the whole index.
    pub fn is_unbounded(&self) -> bool {
        self.equal.is_empty() && self.range.is_empty() && !self.is_by_label
    }

    /// Returns whether the bounds select a single unique key.
    pub fn is_single_row(&self) -> bool {
        self.is_whole_key && self.equal.iter().all(KeyValues::is_single)
    }

    /// Returns the expressions that [`IndexBounds::spans`] evaluates. They are never volatile.
    pub fn scalars(&self) -> Vec<&Scalar> {
        let equal = self.equal.iter().flat_map(|values| match values {
            KeyValues::List(values) => &values[..],
            KeyValues::Elements(array) => std::slice::from_ref(array),
            KeyValues::Null => &[],
        });
        let range = self.range.iter().flat_map(|bound| match bound {
            KeyBound::Compare(_, values) | KeyBound::CompareAny(_, values) => &values[..],
            KeyBound::Datetime(_, value) | KeyBound::Prefix(_, value) => std::slice::from_ref(value),
            KeyBound::NotNull => &[],
        });
        equal.chain(range).collect()
    }

    /// Computes the key ranges or single keys to read, for the current parameters and outer columns. Fails if
    /// evaluating a bound does.
    pub fn spans(&self, environment: &mut dyn Environment) -> SqlResult<Spans> {
        Ok(match self.spans_before_sharding(environment)? {
            Spans::Ranges(ranges) if self.shards.is_sharded() && self.equal.is_empty() && !self.is_unbounded() => {
                Spans::Ranges(ranges.iter().flat_map(|range| self.shards.spread(range)).collect())
            }
            spans => spans,
        })
    }

    /// Computes the key ranges or single keys to read. Unlike `spans`, it returns a range on a hash-sharded index only
    /// once, not once per shard.
    pub(super) fn spans_before_sharding(&self, environment: &mut dyn Environment) -> SqlResult<Spans> {
        let mut keys = match self.equal.first() {
            Some(values) => values.encode_keys(&self.prefix, &self.columns[0], environment)?,
            None => SmallVec::from([concatenate(&self.prefix, &[])]),
        };
        if self.shards.is_sharded() {
            for key in &mut keys {
                self.shards.assign(key, self.columns[0].encoding);
            }
        }

        let mut is_complete = true;
        for (values, column) in self.equal.iter().zip(self.columns.iter()).skip(1) {
            let parts = values.encode_keys(&[], column, environment)?;
            if keys.len().min(parts.len()) > 1 && keys.len() * parts.len() > MAX_COMBINATIONS {
                is_complete = false;
                break;
            }

            // Each combination repeats its key, which may be long.
            keys.retain(|key| key.len() <= MAX_KEY_BYTES);
            let key_bytes: usize = keys.iter().map(|key| key.len()).sum();
            let part_bytes: usize = parts.iter().map(|part| part.len()).sum();
            pg::interrupt::allocate(key_bytes * parts.len() + part_bytes * keys.len())?;
            keys = keys.iter().flat_map(|key| parts.iter().map(|part| concatenate(key, part))).collect();
        }
        keys.retain(|key| key.len() <= MAX_KEY_BYTES);
        if is_complete && self.is_whole_key {
            return Ok(Spans::Keys(keys.into_iter().map(BytesMut::freeze).collect()));
        }

        let columns = &self.columns[self.equal.len()..];
        if is_complete && self.is_by_label {
            let labels = enum_label_ranges(&self.range, columns, environment)?;
            let ranges = keys.iter().flat_map(|key| labels.iter().filter_map(|cuts| range_of(key.clone(), cuts)));
            return Ok(Spans::Ranges(ranges.collect()));
        }

        let mut cuts = SpanBoundaries::new();
        if is_complete && !self.range.is_empty() {
            if columns[0].encoding.nullable {
                cuts.extend(boundaries_around(&columns[0].encoding.values_behind(&[])));
            }
            for bound in &self.range {
                if !bound.push_boundary(columns, environment, &mut cuts)? {
                    keys.clear();
                }
            }
        }
        Ok(Spans::Ranges(keys.into_iter().filter_map(|key| range_of(key, &cuts)).collect()))
    }
}

impl Spans {
    /// Returns the spans sorted in byte order.
    pub(super) fn sorted(mut self) -> Spans {
        match &mut self {
            Spans::Keys(keys) => keys.sort(),
            Spans::Ranges(ranges) => ranges.sort_by(|left, right| left.start.cmp(&right.start)),
        }
        self
    }

    /// Converts the spans to key ranges.
    pub fn into_ranges(self) -> Vec<KeyRange> {
        match self {
            Spans::Keys(keys) => keys.into_iter().map(|key| KeyRange::new(key.clone(), prefix_end(&key))).collect(),
            Spans::Ranges(ranges) => ranges,
        }
    }

    /// Returns the union of `parts`, sorted and with overlaps merged.
    pub(super) fn union(parts: Vec<Spans>) -> Spans {
        let are_keys = parts.iter().all(|part| matches!(part, Spans::Keys(_)));
        let mut ranges = Vec::from_iter(parts.into_iter().flat_map(Spans::into_ranges));
        ranges.sort_by(|left, right| left.start.cmp(&right.start));
        ranges.dedup_by(|next, kept_range| {
            let overlaps = next.start < kept_range.end;
            if overlaps && next.end > kept_range.end {
                kept_range.end = next.end.clone();
            }
            overlaps
        });

        if are_keys {
            Spans::Keys(ranges.into_iter().map(|range| range.start).collect())
        } else {
            Spans::Ranges(ranges)
        }
    }
}
