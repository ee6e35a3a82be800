//! Partition bounds, and partition pruning: which partitions can hold rows with given keys (manual, 5.11.4).

use std::{borrow::Cow, cmp::Ordering};

use rupg_analyze::{Expr, node};
use rupg_catalog::{Catalog, FIRST_NORMAL_OID, PartStrategy, PartitionBound, PartitionKey, RangeDatum};
use rupg_common::{Error, Result};
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog,
    collation::{Collator, key_type},
    compat::partition_keys,
    eval::compare_default,
    extensions::base_type,
    functions::{
        collations,
        operators::{Strategy, order_class},
        overrides, partition_classes,
    },
    parse::parsed::not_yet,
};

/// The partition key of a table and the bounds of its direct partitions.
#[derive(Clone, Debug)]
pub struct PartitionBounds {
    /// The columns or expressions of the partition key. Their column numbers (`Var::attnum`) start at 1 and skip
    /// dropped columns.
    pub keys: Vec<Expr>,
    /// For each key, the order of its texts unless it is that of their bytes. Hash partitioning has none.
    pub collators: Vec<Option<Collator>>,
    /// For each key, the oid of the function with which its user-defined operator class hashes it.
    hash_functions: Vec<Option<u32>>,
    /// The oids of the partitions in the order of their bounds, the default partition last.
    pub partitions: Vec<u32>,
    /// The bound of each entry of `partitions`. Collated texts are replaced with their collation keys.
    bounds: Vec<Bound>,
    /// For each key column, the type whose sort order is used to compare its values (see [`order_class`]).
    order_types: Vec<u32>,
    /// The keys use their types' default operator classes, so the bounds follow the default sort order.
    is_comparable: bool,
}

#[derive(Clone, Debug)]
enum Bound {
    /// The values of a list partition in ascending order, NULL last.
    List(Vec<Value>),
    Range {
        lower: Vec<RangeBoundValue>,
        upper: Vec<RangeBoundValue>,
    },
    Hash {
        modulus: u64,
        remainder: u64,
    },
    Default,
}

/// One column's value in a range partition's bound: MINVALUE, a constant or MAXVALUE. Missing trailing columns count as
/// [`RangeBoundValue::Min`].
#[derive(Clone, Debug)]
enum RangeBoundValue {
    Min,
    Value(Value),
    Max,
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

fn read_constant(stored: &str) -> Result<Value> {
    node::read(stored)?.as_const().cloned().ok_or_else(|| Error::internal("a partition's bound is no constant"))
}

impl Bound {
    fn has_hash(&self, hash: u64) -> bool {
        matches!(self, Bound::Hash { modulus, remainder } if hash % modulus == *remainder)
    }

    fn read(stored: &PartitionBound, bounds: &PartitionBounds) -> Result<Bound> {
        let value = |key: usize, stored: &str| {
            read_constant(stored).map(|value| bounds.to_bound_form(key, &value).into_owned())
        };
        let edge = |(key, datum): (usize, &RangeDatum)| match datum {
            RangeDatum::MinValue => Ok(RangeBoundValue::Min),
            RangeDatum::MaxValue => Ok(RangeBoundValue::Max),
            RangeDatum::Value(stored) => value(key, stored).map(RangeBoundValue::Value),
        };
        let edges = |all: &[RangeDatum]| all.iter().enumerate().map(edge).collect::<Result<Vec<_>>>();
        Ok(match stored {
            PartitionBound::Default => Bound::Default,
            PartitionBound::Hash { modulus, remainder } => Bound::Hash {
                modulus: modulus.unsigned_abs().max(1).into(),
                remainder: remainder.unsigned_abs().into(),
            },
            PartitionBound::List(all) => Bound::List(
                all.iter()
                    .map(|one| one.as_deref().map_or(Ok(Value::Null), |bound| value(0, bound)))
                    .collect::<Result<_>>()?,
            ),
            PartitionBound::Range { lower, upper } => Bound::Range { lower: edges(lower)?, upper: edges(upper)? },
        })
    }
}

impl PartitionBounds {
    /// Returns the bounds of the table with this oid, or `None` if it is not partitioned. Fails with 0A000 for hash
    /// partitioning under a nondeterministic collation, whose hashes would depend on the version of the collator. Also
    /// fails for a user-defined operator class that cannot serve.
    pub fn of(names: &AnalyzerCatalog, table: u32) -> Result<Option<Self>> {
        let Some(relation) = names.catalog().relation(table) else { return Ok(None) };
        let Some(key) = &relation.partition_key else { return Ok(None) };
        crate::catalog::thread_types::include(names.types());
        let mut keys = partition_classes::key_expressions(relation)?;
        let hash_functions = hash_functions(names.catalog(), key)?;
        let mut collators = Vec::new();
        for expr in &mut keys {
            base_type::prepare_expression(expr, names.catalog())?;
            overrides::replace_calls(expr);
            let collator = collations::apply_to_expression(expr, table, names)?.collator();
            let is_hashed = key.strategy == PartStrategy::Hash;
            if is_hashed && collator.is_some_and(|collator| !collator.is_deterministic()) {
                return Err(not_yet("hash partitioning under a nondeterministic collation"));
            }
            collators.push(collator.filter(|_| !is_hashed && is_collated_class(&key.classes, collators.len())));
        }
        let mut this = PartitionBounds {
            order_types: keys.iter().map(|key| order_class(key.ty)).collect(),
            keys,
            collators,
            hash_functions,
            partitions: Vec::new(),
            bounds: Vec::new(),
            is_comparable: key.classes.iter().all(|class| *class < FIRST_NORMAL_OID),
        };
        let mut all = Vec::new();
        for child in names.catalog().partitions(table) {
            let Some(partition) = &child.partition_of else { continue };
            let mut bound = Bound::read(&partition.bound, &this)?;
            if let Bound::List(values) = &mut bound {
                values.sort_by(|left, right| this.compare_values(0, left, right));
            }
            all.push((child.oid, bound));
        }
        all.sort_by(|(_, left), (_, right)| this.compare_bounds(left, right));
        (this.partitions, this.bounds) = all.into_iter().unzip();
        Ok(Some(this))
    }

    /// Returns whether the partition at this position is a RANGE partition of a table with a single key column. Such
    /// partitions are listed in ascending order of that key.
    pub fn is_key_range(&self, partition: usize) -> bool {
        self.is_comparable && self.keys.len() == 1 && matches!(self.bounds[partition], Bound::Range { .. })
    }

    /// Returns for each partition whether it can hold a row that passes all tests.
    pub fn matching(&self, tests: &[KeyTest]) -> Vec<bool> {
        let collated =
            |test: &KeyTest| KeyTest { value: self.to_bound_form(test.key, &test.value).into_owned(), ..*test };
        let has_collator = self.collators.iter().any(Option::is_some);
        let tests = if has_collator { &Vec::from_iter(tests.iter().map(collated))[..] } else { tests };
        match self.bounds.first().filter(|_| self.is_comparable && !tests.is_empty()) {
            Some(Bound::List(_)) => self.matching_lists(tests),
            Some(Bound::Range { .. }) => self.matching_ranges(tests),
            Some(Bound::Hash { .. }) if let Some(hash) = self.pruning_hash(tests) => {
                self.bounds.iter().map(|bound| bound.has_hash(hash)).collect()
            }
            _ => vec![true; self.bounds.len()],
        }
    }

    /// Returns the expressions that compute the argument of [`Self::find_partition`] from a row.
    pub(super) fn routing_keys(&self) -> impl Iterator<Item = Expr> {
        self.keys.iter().cloned().zip(&self.hash_functions).map(|(key, function)| match function {
            Some(function) => partition_classes::hashed_pair(key, *function),
            None => key,
        })
    }

    /// Returns the index of the partition that accepts a row with these [routing keys](Self::routing_keys). Fails with
    /// 42883 if hash partitioning meets a type without a hash function.
    pub(super) fn find_partition(&self, key: &[Value]) -> Result<Option<usize>> {
        let found = match self.bounds.first() {
            Some(Bound::Hash { .. }) => {
                let types = self.keys.iter().zip(&self.hash_functions);
                let types = types.map(|(expr, function)| if function.is_some() { oid::RECORD } else { expr.ty });
                let hash = partition_keys::hash_of_row(types.zip(key.iter().cloned()))?;
                self.bounds.iter().position(|bound| bound.has_hash(hash))
            }
            Some(Bound::List(_)) => {
                let key = self.to_bound_form(0, &key[0]);
                let has = |all: &[Value]| all.binary_search_by(|value| self.compare_values(0, value, &key)).is_ok();
                self.bounds.iter().position(|bound| matches!(bound, Bound::List(all) if has(all)))
            }
            Some(Bound::Range { .. }) if !key.iter().any(Value::is_null) => {
                let place = key
                    .iter()
                    .enumerate()
                    .map(|(at, value)| RangeBoundValue::Value(self.to_bound_form(at, value).into_owned()));
                let place = Vec::from_iter(place);
                let is_reached = |edge: &[RangeBoundValue]| self.compare_range_bounds(edge, &place).is_le();
                let at = self
                    .bounds
                    .partition_point(|bound| matches!(bound, Bound::Range { upper, .. } if is_reached(upper)));
                matches!(self.bounds.get(at), Some(Bound::Range { lower, .. }) if is_reached(lower)).then_some(at)
            }
            _ => None,
        };
        Ok(found.or_else(|| matches!(self.bounds.last(), Some(Bound::Default)).then(|| self.bounds.len() - 1)))
    }

    fn matching_lists(&self, tests: &[KeyTest]) -> Vec<bool> {
        let meets = |value: &Value, test: &KeyTest| {
            (!value.is_null() || test.value.is_null())
                && test.strategy.accepts(self.compare_values(0, value, &test.value))
        };
        let has = |bound: &Bound, tests: &[KeyTest]| matches!(bound, Bound::List(all) if all.iter().any(|value| tests.iter().all(|test| meets(value, test))));
        let is_listed = |test: &KeyTest| self.bounds.iter().any(|bound| has(bound, std::slice::from_ref(test)));
        let matches = |bound: &Bound| match bound {
            Bound::Default => !equality_test(tests, 0).is_some_and(is_listed),
            list => has(list, tests),
        };
        self.bounds.iter().map(matches).collect()
    }

    fn matching_ranges(&self, tests: &[KeyTest]) -> Vec<bool> {
        if tests.iter().any(|test| test.value.is_null() && test.strategy == Strategy::Equal) {
            return self.bounds.iter().map(|bound| matches!(bound, Bound::Default)).collect();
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
            let place = [&fixed[..], &[RangeBoundValue::Value(test.value.clone()), rest]].concat();
            if is_lower && self.compare_range_bounds(&place, &low).is_gt() {
                low = place;
            } else if !is_lower && self.compare_range_bounds(&place, &high).is_lt() {
                high = place;
            }
        }
        // The searched keys are the range from `low` to `high`. `covered` tracks how far the partitions cover that
        // range without a gap. If they cover all of it, the default partition can be pruned.
        let mut covered = &low;
        let mut matches = Vec::with_capacity(self.bounds.len());
        for bound in &self.bounds {
            let Bound::Range { lower, upper } = bound else {
                let may_be_null = (0..self.keys.len()).any(|key| tests.iter().all(|test| test.key != key));
                matches.push(may_be_null || self.compare_range_bounds(covered, &high).is_lt());
                continue;
            };
            let overlaps =
                self.compare_range_bounds(&low, upper).is_lt() && self.compare_range_bounds(lower, &high).is_lt();
            if overlaps && self.compare_range_bounds(lower, covered).is_le() {
                covered = upper;
            }
            matches.push(overlaps);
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
        partition_keys::hash(self.order_types.iter().enumerate().map(typed).collect::<Option<Vec<_>>>()?).ok()
    }

    /// Returns a value of a key column in the form that the bounds have.
    fn to_bound_form<'v>(&self, key: usize, value: &'v Value) -> Cow<'v, Value> {
        match self.collators.get(key) {
            Some(Some(collator)) => {
                Cow::Owned(collator.to_sort_key_value(value, collations::runtime::text_form(self.order_types[key])))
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

/// Returns for each column of a partition key the function with which its user-defined operator class hashes it. Fails
/// with 42P17 for a hash class without one, and with 0A000 for a btree class that has its own order.
pub(super) fn hash_functions(catalog: &Catalog, key: &PartitionKey) -> Result<Vec<Option<u32>>> {
    let function = |oid: &u32| match partition_classes::user_class(catalog, *oid) {
        Some(class) if key.strategy == PartStrategy::Hash => partition_classes::hash_function(catalog, class).map(Some),
        Some(_) if partition_classes::builtin_equivalent(catalog, *oid).is_none() => {
            Err(not_yet("a range or list partition key in the order of a user-defined operator class"))
        }
        _ => Ok(None),
    };
    key.classes.iter().map(function).collect()
}

/// Returns false if the operator class at position `at` is one for patterns, which compares bytes.
fn is_collated_class(classes: &[u32], at: usize) -> bool {
    let mut all = rupg_pgcatalog::builtin::opclasses().iter();
    !all.any(|class| Some(&class.oid) == classes.get(at) && class.name.ends_with("_pattern_ops"))
}

fn equality_test(tests: &[KeyTest], key: usize) -> Option<&KeyTest> {
    tests.iter().find(|test| test.key == key && test.strategy == Strategy::Equal)
}
