//! Partition bounds, and partition pruning: which partitions can hold rows with given keys (manual, 5.11.4).

use std::{borrow::Cow, cmp::Ordering};

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Value, oid};

use super::{PartitionBound as Bound, PartitionBounds, PartitionKey, RangeBoundValue, hash};
use crate::functions::collations::values::key_type;
use crate::{
    catalog::Catalog,
    eval::compare_default,
    functions::{
        collations,
        operators::{Strategy, order_class},
    },
    oids::is_user_defined,
    tree::Expr,
};

/// Why a table cannot have a new partition with some bound. The numbers that name partitions are their oids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundConflict {
    /// The table has this default partition.
    Default(u32),
    /// The lower bound is not below the upper one, as the column at this position shows.
    Empty(usize),
    /// Neither the new modulus nor this one of a partition divides the other.
    Modulus(u32, u64),
    /// A partition accepts some of the keys. The position counts the values of a list, or those of the lower and then
    /// of the upper bound.
    Overlap(u32, Option<usize>),
}

/// A condition `key <op> value` on one partition key column, used for pruning. If the value is NULL, `=` means IS NULL
/// and `<>` means IS NOT NULL.
#[derive(Clone, Debug)]
pub struct KeyTest {
    /// The tested key column, as an index into [`PartitionBounds::keys`].
    pub key: usize,
    /// How the key compares with `value`.
    pub strategy: Strategy,
    /// The value to compare the key column with. Its type must sort like the column's type (same [`order_class`]),
    /// or it must be the key that the column's collator has computed.
    pub value: Value,
}

impl PartitionBounds {
    /// Orders the `partitions` of a table, each given by its oid and its bound. `keys` are the expressions of `key`,
    /// ready for `eval`, and `label` is their text. `catalog` must be the thread's current one.
    ///
    /// Fails with 0A000 for hash partitioning under a nondeterministic collation, whose hashes would depend on the
    /// version of the collator.
    pub fn new(
        catalog: &dyn Catalog,
        key: &PartitionKey,
        (keys, label): (Vec<Expr>, String),
        partitions: &[(u32, Bound)],
    ) -> Result<Self> {
        let is_hashed = key.strategy == 'h';
        let mut collators = Vec::new();
        for part in &key.parts {
            let collator = catalog.collation(part.collation).and_then(|collation| collation.rules.collator);
            if is_hashed && collator.is_some_and(|collator| !collator.is_deterministic()) {
                let message = "hash partitioning under a nondeterministic collation is not supported yet";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }

            // The operator classes for patterns compare bytes.
            let is_bytewise =
                catalog.operator_class(part.class).is_some_and(|class| class.name.ends_with("_pattern_ops"));
            collators.push(collator.filter(|_| !is_hashed && !is_bytewise));
        }

        let mut this = PartitionBounds {
            order_types: keys.iter().map(|key| order_class(key.ty)).collect(),
            keys,
            label,
            collators,
            hash_functions: key.parts.iter().map(|part| part.hash_function).collect(),
            partitions: Vec::new(),
            bounds: Vec::new(),
            listed_values: Vec::new(),
            is_comparable: key.parts.iter().all(|part| !is_user_defined(part.class)),
            is_hashed,
        };

        let mut sorted = Vec::from_iter(partitions.iter().map(|(oid, bound)| (*oid, this.comparable_bound(bound))));
        for (_, bound) in &mut sorted {
            if let Bound::List(values) = bound {
                values.sort_by(|left, right| this.compare_values(0, left, right));
            }
        }
        sorted.sort_by(|(_, left), (_, right)| this.compare_bounds(left, right));
        (this.partitions, this.bounds) = sorted.into_iter().unzip();

        let mut listed_values = Vec::new();
        for (at, bound) in this.bounds.iter().enumerate() {
            if let Bound::List(values) = bound {
                listed_values.extend(values.iter().map(|value| (value.clone(), at)));
            }
        }
        listed_values.sort_by(|(left, _), (right, _)| this.compare_values(0, left, right));
        this.listed_values = listed_values;
        Ok(this)
    }

    /// Replaces the collated texts of a bound with their collation keys.
    fn comparable_bound(&self, bound: &Bound) -> Bound {
        let edge = |(key, edge): (usize, &RangeBoundValue)| match edge {
            RangeBoundValue::Value(value) => RangeBoundValue::Value(self.to_bound_form(key, value).into_owned()),
            other => other.clone(),
        };
        match bound {
            Bound::List(values) => {
                Bound::List(values.iter().map(|one| self.to_bound_form(0, one).into_owned()).collect())
            }
            Bound::Range { lower, upper } => Bound::Range {
                lower: lower.iter().enumerate().map(edge).collect(),
                upper: upper.iter().enumerate().map(edge).collect(),
            },
            other => other.clone(),
        }
    }

    /// Compares two values of the key column at position `key`. NULL sorts last.
    pub fn compare(&self, key: usize, left: &Value, right: &Value) -> Ordering {
        self.compare_values(key, &self.to_bound_form(key, left), &self.to_bound_form(key, right))
    }

    /// Returns what keeps the table from getting a partition with this bound.
    pub fn conflict(&self, new: &Bound) -> Option<BoundConflict> {
        let all = || self.partitions.iter().copied().zip(&self.bounds);
        match self.comparable_bound(new) {
            Bound::Default => {
                all().find(|(_, bound)| matches!(bound, Bound::Default)).map(|(oid, _)| BoundConflict::Default(oid))
            }
            Bound::List(values) => values.iter().enumerate().find_map(|(at, value)| {
                Some(BoundConflict::Overlap(self.partitions[self.find_listed(value)?], Some(at)))
            }),
            Bound::Range { lower, upper } => self.range_conflict(&lower, &upper),
            Bound::Hash { modulus, remainder } => {
                let moduli = Vec::from_iter(all().filter_map(|(oid, bound)| match bound {
                    Bound::Hash { modulus, remainder } => Some((oid, *modulus, *remainder)),
                    _ => None,
                }));
                let (smaller, larger) =
                    moduli.split_at(moduli.partition_point(|old| (old.1, old.2) <= (modulus, remainder)));

                let misfit = smaller.last().filter(|old| !modulus.is_multiple_of(old.1));
                let misfit = misfit.or(larger.first().filter(|old| !old.1.is_multiple_of(modulus)));
                let shares_keys = |old: &&(u32, u64, u64)| old.2 % old.1.min(modulus) == remainder % old.1.min(modulus);
                let overlap = moduli.iter().filter(shares_keys).min_by_key(|old| old.2);

                misfit
                    .map(|old| BoundConflict::Modulus(old.0, old.1))
                    .or(overlap.map(|old| BoundConflict::Overlap(old.0, None)))
            }
        }
    }

    fn range_conflict(&self, lower: &[RangeBoundValue], upper: &[RangeBoundValue]) -> Option<BoundConflict> {
        let deciding_column = |left: &[RangeBoundValue], right: &[RangeBoundValue]| {
            (0..left.len()).find(|at| self.compare_range_bounds(&left[..=*at], &right[..=*at]).is_ne())
        };

        if self.compare_range_bounds(lower, upper).is_ge() {
            let infinite = lower.iter().position(|edge| !matches!(edge, RangeBoundValue::Value(_)));
            return Some(BoundConflict::Empty(deciding_column(lower, upper).or(infinite).unwrap_or(lower.len() - 1)));
        }

        let ends_at_lower = |bound: &Bound| matches!(bound, Bound::Range { upper, .. } if self.compare_range_bounds(upper, lower).is_eq());
        self.partitions.iter().zip(&self.bounds).find_map(|(oid, bound)| {
            let Bound::Range { lower: start, upper: end } = bound else { return None };
            if self.compare_range_bounds(lower, end).is_ge() || self.compare_range_bounds(start, upper).is_ge() {
                return None;
            }

            let at = if self.compare_range_bounds(start, lower).is_le() {
                let fallback = if self.bounds.iter().any(ends_at_lower) { lower.len() - 1 } else { 0 };
                deciding_column(start, lower).unwrap_or(fallback)
            } else {
                lower.len() + deciding_column(start, upper).unwrap_or(0)
            };
            Some(BoundConflict::Overlap(*oid, Some(at)))
        })
    }

    /// Returns the position of the list partition that has a value, which is in the form of the bounds.
    fn find_listed(&self, key: &Value) -> Option<usize> {
        self.listed_value(key).map(|(_, partition)| *partition)
    }

    /// Returns the entry of `listed_values` that equals `key`.
    fn listed_value(&self, key: &Value) -> Option<&(Value, usize)> {
        let at = self.listed_values.binary_search_by(|(value, _)| self.compare_values(0, value, key)).ok()?;
        self.listed_values.get(at)
    }

    /// Returns the position of the hash partition that accepts a hash.
    fn find_hashed(&self, hash: u64) -> Option<usize> {
        // The bounds are ordered by modulus and remainder, and each modulus needs one search.
        let mut start = 0;
        while let Some(&Bound::Hash { modulus, .. }) = self.bounds.get(start) {
            let wanted = Bound::Hash { modulus, remainder: hash % modulus };
            if let Ok(at) = self.bounds.binary_search_by(|bound| self.compare_bounds(bound, &wanted)) {
                return Some(at);
            }
            start = self
                .bounds
                .partition_point(|bound| matches!(bound, Bound::Hash { modulus: other, .. } if *other <= modulus));
        }
        None
    }

    /// Returns the position of the default partition.
    fn find_default(&self) -> Option<usize> {
        matches!(self.bounds.last(), Some(Bound::Default)).then(|| self.bounds.len() - 1)
    }

    /// Returns whether the partition at this position is a RANGE partition of a table with a single key column. Such
    /// partitions are listed in ascending order of that key.
    pub fn is_key_range(&self, partition: usize) -> bool {
        self.is_comparable && self.keys.len() == 1 && matches!(self.bounds[partition], Bound::Range { .. })
    }

    /// Returns the positions of the partitions that can hold a row that passes all tests, in ascending order.
    pub fn matching(&self, tests: &[KeyTest]) -> Vec<usize> {
        let collated =
            |test: &KeyTest| KeyTest { value: self.to_bound_form(test.key, &test.value).into_owned(), ..*test };
        let has_collator = self.collators.iter().any(Option::is_some);
        let tests = if has_collator { &Vec::from_iter(tests.iter().map(collated))[..] } else { tests };

        match self.bounds.first().filter(|_| self.is_comparable && !tests.is_empty()) {
            Some(Bound::List(_)) => self.matching_lists(tests),
            Some(Bound::Range { .. }) => self.matching_ranges(tests),
            Some(Bound::Hash { .. }) if let Some(hash) = self.pruning_hash(tests) => {
                Vec::from_iter(self.find_hashed(hash))
            }
            _ => (0..self.bounds.len()).collect(),
        }
    }

    /// Returns the expressions that compute the argument of [`Self::find_partition`] from a row.
    pub(super) fn routing_keys(&self) -> impl Iterator<Item = Expr> {
        self.keys.iter().cloned().zip(&self.hash_functions).map(|(key, function)| match function {
            Some(function) => hash::hashed_pair(key, *function),
            None => key,
        })
    }

    /// Returns the index of the partition that accepts a row with these [routing keys](Self::routing_keys). Fails with
    /// 42883 if hash partitioning meets a type without a hash function.
    pub(super) fn find_partition(&self, key: &[Value]) -> Result<Option<usize>> {
        let partition = match self.bounds.first() {
            Some(Bound::Hash { .. }) => {
                let types = self.keys.iter().zip(&self.hash_functions);
                let types = types.map(|(expr, function)| if function.is_some() { oid::RECORD } else { expr.ty });
                let hash = hash::hash_of_row(types.zip(key.iter().cloned()))?;
                self.find_hashed(hash)
            }
            Some(Bound::List(_)) => self.find_listed(&self.to_bound_form(0, &key[0])),
            Some(Bound::Range { .. }) if !key.iter().any(Value::is_null) => {
                let point = key
                    .iter()
                    .enumerate()
                    .map(|(at, value)| RangeBoundValue::Value(self.to_bound_form(at, value).into_owned()));
                let point = Vec::from_iter(point);
                let is_reached = |edge: &[RangeBoundValue]| self.compare_range_bounds(edge, &point).is_le();
                let at = self
                    .bounds
                    .partition_point(|bound| matches!(bound, Bound::Range { upper, .. } if is_reached(upper)));
                matches!(self.bounds.get(at), Some(Bound::Range { lower, .. }) if is_reached(lower)).then_some(at)
            }
            _ => None,
        };

        Ok(partition.or_else(|| self.find_default()))
    }

    fn matching_lists(&self, tests: &[KeyTest]) -> Vec<usize> {
        let meets = |value: &Value, test: &KeyTest| {
            (!value.is_null() || test.value.is_null())
                && test.strategy.accepts(self.compare_values(0, value, &test.value))
        };
        let meets_all = |value: &Value| tests.iter().all(|test| meets(value, test));

        if let Some(equality) = equality_test(tests, 0) {
            return match self.listed_value(&equality.value) {
                Some((value, at)) => Vec::from_iter(meets_all(value).then_some(*at)),
                None => Vec::from_iter(self.find_default()),
            };
        }

        let matches = |at: &usize| match &self.bounds[*at] {
            Bound::List(values) => values.iter().any(meets_all),
            _ => true,
        };
        (0..self.bounds.len()).filter(matches).collect()
    }

    fn matching_ranges(&self, tests: &[KeyTest]) -> Vec<usize> {
        if tests.iter().any(|test| test.value.is_null() && test.strategy == Strategy::Equal) {
            return Vec::from_iter(self.find_default());
        }

        let fixed = (0..self.keys.len())
            .map_while(|key| Some(RangeBoundValue::Value(equality_test(tests, key)?.value.clone())));
        let fixed = Vec::from_iter(fixed);
        let [mut low, mut high] =
            [RangeBoundValue::Min, RangeBoundValue::Max].map(|edge| [&fixed[..], &[edge]].concat());

        for test in tests.iter().filter(|test| test.key == fixed.len() && test.strategy != Strategy::NotEqual) {
            let is_lower = test.strategy.is_lower_bound();
            let rest =
                if is_lower == test.strategy.is_inclusive() { RangeBoundValue::Min } else { RangeBoundValue::Max };
            let point = [&fixed[..], &[RangeBoundValue::Value(test.value.clone()), rest]].concat();
            if is_lower && self.compare_range_bounds(&point, &low).is_gt() {
                low = point;
            } else if !is_lower && self.compare_range_bounds(&point, &high).is_lt() {
                high = point;
            }
        }

        // The searched keys are the range from `low` to `high`. `covered` tracks how far the partitions cover that
        // range without a gap. If they cover all of it, the default partition can be pruned.
        let mut covered = &low;
        let mut matches = Vec::new();
        let is_below = |bound: &Bound| match bound {
            Bound::Range { upper, .. } => self.compare_range_bounds(&low, upper).is_ge(),
            _ => false,
        };
        for (at, bound) in self.bounds.iter().enumerate().skip(self.bounds.partition_point(is_below)) {
            let Bound::Range { lower, upper } = bound else { break };
            if self.compare_range_bounds(lower, &high).is_ge() {
                break;
            }

            if self.compare_range_bounds(lower, covered).is_le() {
                covered = upper;
            }
            matches.push(at);
        }

        let may_be_null = (0..self.keys.len()).any(|key| tests.iter().all(|test| test.key != key));
        if may_be_null || self.compare_range_bounds(covered, &high).is_lt() {
            matches.extend(self.find_default());
        }
        matches
    }

    /// For hash partition pruning: if `tests` has a condition `key = value` for every key column, returns the hash of
    /// those values. Equal numbers have the same hash even if their types differ, such as `int4` and `int8`.
    fn pruning_hash(&self, tests: &[KeyTest]) -> Option<u64> {
        let typed = |(key, class): (usize, &u32)| {
            let value = equality_test(tests, key)?.value.clone();
            let type_oid = match value {
                Value::Int2(_) => oid::INT2,
                Value::Int4(_) => oid::INT4,
                Value::Float4(_) => oid::FLOAT4,
                _ => *class,
            };
            Some((type_oid, value))
        };
        hash::hash_of_row(self.order_types.iter().enumerate().map(typed).collect::<Option<Vec<_>>>()?.into_iter()).ok()
    }

    /// Returns a value of a key column in the form that the bounds have.
    fn to_bound_form<'v>(&self, key: usize, value: &'v Value) -> Cow<'v, Value> {
        match self.collators.get(key) {
            Some(Some(collator)) => {
                let form = collations::runtime::text_form(self.order_types[key]);
                let key = crate::interrupt::shielded(|| collator.to_sort_key_value(value, form));
                Cow::Owned(key.expect("only an interrupt fails a key"))
            }
            _ => Cow::Borrowed(value),
        }
    }

    /// Compares two values of a key column, in the form that the bounds have. NULL sorts last.
    fn compare_values(&self, key: usize, left: &Value, right: &Value) -> Ordering {
        if left.is_null() || right.is_null() {
            return left.is_null().cmp(&right.is_null());
        }
        let class = if self.collators[key].is_some() { key_type(self.order_types[key]) } else { self.order_types[key] };
        compare_default(class, left, right).unwrap_or(Ordering::Equal)
    }

    fn compare_range_bounds(&self, left: &[RangeBoundValue], right: &[RangeBoundValue]) -> Ordering {
        let decide = |key: usize| match (
            left.get(key).unwrap_or(&RangeBoundValue::Min),
            right.get(key).unwrap_or(&RangeBoundValue::Min),
        ) {
            (RangeBoundValue::Value(left), RangeBoundValue::Value(right)) => {
                Some(self.compare_values(key, left, right)).filter(|order| order.is_ne())
            }
            (RangeBoundValue::Min, RangeBoundValue::Min) | (RangeBoundValue::Max, RangeBoundValue::Max) => {
                Some(Ordering::Equal)
            }
            (RangeBoundValue::Min, _) | (_, RangeBoundValue::Max) => Some(Ordering::Less),
            _ => Some(Ordering::Greater),
        };
        (0..=self.keys.len()).find_map(decide).unwrap_or(Ordering::Equal)
    }

    fn compare_bounds(&self, left: &Bound, right: &Bound) -> Ordering {
        match (left, right) {
            (Bound::List(left), Bound::List(right)) => left
                .first()
                .zip(right.first())
                .map_or(Ordering::Equal, |(left, right)| self.compare_values(0, left, right)),
            (Bound::Range { lower, .. }, Bound::Range { lower: other, .. }) => self.compare_range_bounds(lower, other),
            (Bound::Hash { modulus, remainder }, Bound::Hash { modulus: other, remainder: rest }) => {
                (modulus, remainder).cmp(&(other, rest))
            }
            _ => matches!(left, Bound::Default).cmp(&matches!(right, Bound::Default)),
        }
    }
}

fn equality_test(tests: &[KeyTest], key: usize) -> Option<&KeyTest> {
    tests.iter().find(|test| test.key == key && test.strategy == Strategy::Equal)
}
