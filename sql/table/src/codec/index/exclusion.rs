//! The keys of an exclusion constraint: which rows conflict, the index entries that find them, and the guard keys that
//! their writers lock. Pure logic, without I/O.
//!
//! Only rows with equal values in all `WITH =` keys can conflict. They form a *group*, which is identified by a digest
//! of those values. Within a group, the first two keys that have extents ([`pg::extents`]) narrow the search: the
//! *outer* and the *inner* key.
//!
//! A btree index finds a group by its ordinary entries. An inverted index has additional entries for the check:
//!
//! ```text
//!   term   group ‖ term of an outer extent ‖ term of an inner extent    one for each pair of extents
//!          group ‖ term of an outer extent                              if only one key has extents
//!          group ‖ digest of a `WITH <>` key                            if no key has extents
//!          group                                                        otherwise
//! ```
//!
//! The guard keys of a group form a tree with four children for each node, over the ordinals of extents:
//!
//! ```text
//!   guard  keyspace ‖ storage id ‖ index id ‖ 03 ‖ group                       the root: all ordinals
//!          keyspace ‖ storage id ‖ index id ‖ 03 ‖ group ‖ level ‖ number      4^level ordinals
//! ```
//!
//! A writer locks the nodes that tile its extent exclusively, and shares the nodes that contain the extent's start. Two
//! extents intersect exactly if one contains the start of the other, so only then do their locks conflict.
//!
//! An outer extent of a single ordinal, as in `int4range(room, room, '[]') WITH &&`, acts like an equality. Its writer
//! only shares that ordinal's node, which is the root of another such tree for the inner extents.
//!
//! The tree exists because the lock table knows only single keys. It takes some 50 locks for a row, and ranges that
//! only touch do not wait for each other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use catalog::{
    TableDescriptor,
    descriptor::{Exclusion, ExpressionIndex},
    error::{SqlError, SqlResult, SqlState},
    foreign_key::Deferral,
    types::{ColumnType, Datum, values},
};
use pg::{
    exclusion::{Operator, Period},
    extents::{self, Extent},
};
use proto::KeyRange;
use sha2::{Digest, Sha256};

use super::{IndexCodec, IndexExpressions};
use crate::{
    codec::key::{self, KeyColumn, prefix_end},
    expression::{Evaluator, Expression},
};

/// The key number of the entries that an inverted index has for the check. No index has that many keys.
const CHECK_KEY: usize = i16::MAX as usize;
/// The length of a digest, in bytes: the first half of a SHA-256 hash.
const DIGEST_BYTES: usize = 16;
/// The level of the root in the tree of guard keys. A node of level 0 is one ordinal.
const ROOT_LEVEL: u32 = 32;

/// How two rows' values of one key are compared.
#[derive(Clone, Copy, Debug)]
enum Comparison {
    Equal,
    NotEqual,
    /// Any other operator. `is_adjacency` is true for `-|-`.
    Other {
        operator: Operator,
        is_adjacency: bool,
    },
}

/// One key of an exclusion constraint.
#[derive(Debug)]
struct ComparedKey {
    comparison: Comparison,
    column_type: ColumnType,
    /// An encoding that gives the same bytes exactly for equal values.
    encoding: KeyColumn,
}

/// The compiled operators of an exclusion constraint.
#[derive(Debug)]
pub(super) struct ExclusionOperators {
    keys: Vec<ComparedKey>,
    /// The position of the first key that has extents.
    outer_position: Option<usize>,
    /// The position of the second key that has extents.
    inner_position: Option<usize>,
    deferral: Deferral,
    /// False for a key WITHOUT OVERLAPS with NULLS NOT DISTINCT, in which NULL conflicts with NULL.
    nulls_distinct: bool,
    /// For a key WITHOUT OVERLAPS, the error for a row whose period is empty.
    empty_period_error: Option<SqlError>,
}

/// A row's values in the keys of an exclusion constraint. None is NULL, unless NULLs are not distinct.
#[derive(Clone, Debug)]
pub struct ExclusionKey {
    /// The value of each key.
    pub values: Vec<Datum>,
    group: Vec<u8>,
    /// The extents of the outer key, or only [`extents::ALL`] if there is no such key.
    outer_extents: Vec<Extent>,
    /// The extents of the inner key, if there is such a key.
    inner_extents: Option<Vec<Extent>>,
}

/// The guard keys that a writer must lock, each list in key order.
#[derive(Debug, Default)]
pub struct GuardKeys {
    /// The keys that no other writer may hold.
    pub exclusive: Vec<Bytes>,
    /// The keys that other writers may share.
    pub shared: Vec<Bytes>,
}

/// Returns a digest that is the same exactly for equal values.
fn digest<'a>(values: impl Iterator<Item = (&'a Datum, &'a ComparedKey)>) -> Vec<u8> {
    let mut encoded = BytesMut::new();
    values.for_each(|(value, compared)| key::encode(value, compared.encoding, &mut encoded));
    Sha256::digest(&encoded)[..DIGEST_BYTES].to_vec()
}

impl ComparedKey {
    fn new(name: &str, key: &Expression, nullable: bool) -> SqlResult<Self> {
        let column_type = key.gives();
        let comparison = match (name, Operator::find(name, column_type.pg_type.oid())) {
            ("=", _) => Comparison::Equal,
            ("<>", _) => Comparison::NotEqual,
            (_, Some(operator)) => Comparison::Other { operator, is_adjacency: name == "-|-" },
            (_, None) => return Err(SqlError::internal(format!("the exclusion operator {name} is unknown"))),
        };

        // Under a deterministic collation, texts are equal only if their bytes are.
        let collator = key.collator().filter(|collator| !collator.is_deterministic());
        if collator.is_some() && !column_type.has_collated_keys() {
            let description =
                format!("an exclusion constraint on type {} with a nondeterministic collation", column_type.sql_name());
            return Err(SqlError::unsupported(description));
        }

        Ok(ComparedKey {
            comparison,
            column_type,
            encoding: KeyColumn { collator, nullable, ..KeyColumn::primary(column_type.pg_type) },
        })
    }

    fn has_extents(&self) -> bool {
        matches!(self.comparison, Comparison::Other { .. }) && extents::has(self.column_type.pg_type.oid())
    }

    /// Returns the extents of a value, such that those of two values intersect if the operator is true for them.
    fn extents(&self, value: &Datum) -> SqlResult<Vec<Extent>> {
        if value.is_null() {
            return Ok(vec![extents::ALL]);
        }
        let value_extents = extents::of(self.column_type.pg_type.oid(), &values::value(value, self.column_type)?);
        Ok(match self.comparison {
            Comparison::Other { is_adjacency: true, .. } => extents::borders(&value_extents),
            _ => value_extents,
        })
    }
}

impl ExclusionOperators {
    /// Fails with 0A000 for a key whose equality under its collation cannot be computed.
    pub(super) fn new(
        table: &TableDescriptor,
        index: &ExpressionIndex,
        exclusion: &Exclusion,
        keys: &[Expression],
    ) -> SqlResult<Self> {
        let keys =
            exclusion.operators.iter().zip(keys).map(|(name, key)| ComparedKey::new(name, key, !index.nulls_distinct));
        let keys = keys.collect::<SqlResult<Vec<_>>>()?;

        let mut with_extents = (0..keys.len()).filter(|at| keys[*at].has_extents());
        let outer = with_extents.next();
        let inner = with_extents.next();

        let period = exclusion.key.and_then(|_| table.key_columns(index).pop());
        let empty_period_error = period.map(|at| {
            let column = &table.columns[at].name;
            let table = &table.name;
            let message = format!("empty WITHOUT OVERLAPS value found in column \"{column}\" in relation \"{table}\"");
            SqlError::new(SqlState::CHECK_VIOLATION, message)
        });

        Ok(ExclusionOperators {
            keys,
            outer_position: outer,
            inner_position: inner,
            deferral: exclusion.deferral,
            nulls_distinct: index.nulls_distinct,
            empty_period_error,
        })
    }

    /// Returns `None` if a row with these values conflicts with no row, because of a NULL or an empty range. Fails
    /// with 23514 for an empty period in a key WITHOUT OVERLAPS.
    fn build_key(&self, values: Vec<Datum>) -> SqlResult<Option<ExclusionKey>> {
        if let (Some(error), Some(key), Some(period)) = (&self.empty_period_error, self.keys.last(), values.last())
            && !period.is_null()
            && Period::new(key.column_type.pg_type.oid(), values::value(period, key.column_type)?)?.is_empty()
        {
            return Err(error.clone());
        }
        if self.nulls_distinct && values.iter().any(Datum::is_null) {
            return Ok(None);
        }

        let group =
            digest(values.iter().zip(&self.keys).filter(|(_, key)| matches!(key.comparison, Comparison::Equal)));
        let extents_at = |at: Option<usize>| at.map(|at| self.keys[at].extents(&values[at])).transpose();
        let outer = extents_at(self.outer_position)?.unwrap_or_else(|| vec![extents::ALL]);
        let inner = extents_at(self.inner_position)?;
        let is_empty = outer.is_empty() || inner.as_ref().is_some_and(Vec::is_empty);
        Ok((!is_empty).then_some(ExclusionKey { values, group, outer_extents: outer, inner_extents: inner }))
    }

    fn digest_at(&self, key: &ExclusionKey, at: usize) -> Vec<u8> {
        digest([(&key.values[at], &self.keys[at])].into_iter())
    }

    /// Returns the digest of the first `WITH <>` key, if there is one.
    fn unequal_digest(&self, key: &ExclusionKey) -> Option<Vec<u8>> {
        let at = self.keys.iter().position(|key| matches!(key.comparison, Comparison::NotEqual))?;
        Some(self.digest_at(key, at))
    }

    /// Returns the terms of a row's entries for the check, without the group.
    fn terms(&self, key: &ExclusionKey) -> BTreeSet<Vec<u8>> {
        match self.outer_position {
            Some(_) => key.extent_terms(),
            None => BTreeSet::from([self.unequal_digest(key).unwrap_or_default()]),
        }
    }
}

impl ExclusionKey {
    fn extent_terms(&self) -> BTreeSet<Vec<u8>> {
        let outer = self.outer_extents.iter().copied().map(extents::term);
        let Some(inner) = &self.inner_extents else { return outer.collect() };
        outer
            .flat_map(|outer| inner.iter().map(move |extent| [&outer[..], &extents::term(*extent)[..]].concat()))
            .collect()
    }

    /// Returns inclusive runs that contain one of the [`Self::extent_terms`] of every key that conflicts with this one.
    fn overlapping_term_ranges(&self) -> Vec<[Vec<u8>; 2]> {
        let mut runs = Vec::new();
        for extent in &self.outer_extents {
            let term = extents::term(*extent);
            for [first, last] in extents::overlapping(*extent) {
                match &self.inner_extents {
                    Some(inner) if extents::is_only_term([&first[..], &last[..]], &term) => {
                        let nested = inner.iter().copied().flat_map(extents::overlapping);
                        runs.extend(nested.map(|run| run.map(|bound| [&term[..], &bound[..]].concat())));
                    }
                    // The term of an inner extent may follow `last`, and starts with a smaller byte.
                    _ => runs.push([first, [&last[..], &[u8::MAX][..]].concat()]),
                }
            }
        }
        runs
    }

    /// Returns whether the extents in one of another key's [`Self::extent_terms`] intersect those of this key.
    fn intersects(&self, term: &[u8]) -> bool {
        let (outer, inner) = term.split_at(extents::TERM_BYTES.min(term.len()));
        let meets = |extents: &[Extent], term: &[u8]| extents.iter().any(|extent| extents::intersects(term, *extent));
        meets(&self.outer_extents[..], outer)
            && self.inner_extents.as_deref().is_none_or(|own_inner| meets(own_inner, inner))
    }
}

impl IndexExpressions {
    /// Evaluates the exclusion key of a row that satisfies the index's predicate.
    fn exclusion_key(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Option<ExclusionKey>> {
        let Some(comparisons) = &self.exclusion else { return Ok(None) };
        comparisons.build_key(self.keys.iter().map(|key| key.eval(row, evaluator)).collect::<SqlResult<_>>()?)
    }

    /// Returns the column values of the entries that an inverted index has for the check of its exclusion constraint.
    pub(super) fn exclusion_entries(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Vec<Vec<Datum>>> {
        let Some((comparisons, key)) = self.exclusion.as_ref().zip(self.exclusion_key(row, evaluator)?) else {
            return Ok(Vec::new());
        };
        Ok(comparisons.terms(&key).iter().map(|term| exclusion_entry(&key, term)).collect())
    }
}

fn exclusion_entry(key: &ExclusionKey, term: &[u8]) -> Vec<Datum> {
    IndexCodec::term(CHECK_KEY, &[&key.group[..], term].concat())
}

impl IndexCodec {
    /// If the index belongs to an exclusion constraint, returns when that is checked.
    pub fn exclusion(&self) -> Option<Deferral> {
        Some(self.compiled_expressions()?.exclusion.as_ref()?.deferral)
    }

    fn exclusion_operators(&self) -> SqlResult<(&IndexExpressions, &ExclusionOperators)> {
        self.check()?;
        let found = self.compiled_expressions().and_then(|computed| Some((computed, computed.exclusion.as_ref()?)));
        found.ok_or_else(|| SqlError::internal("an index has no exclusion constraint"))
    }

    /// Returns a row's key in the exclusion constraint, or `None` if the row cannot conflict with any other.
    pub fn exclusion_key(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Option<ExclusionKey>> {
        let (computed, _) = self.exclusion_operators()?;
        match &computed.predicate {
            Some(predicate) if predicate.eval(row, evaluator)? != Datum::Bool(true) => Ok(None),
            _ => computed.exclusion_key(row, evaluator),
        }
    }

    /// Returns whether all operators of the exclusion constraint are true for the keys of two rows.
    pub fn conflicts(&self, one: &ExclusionKey, other: &ExclusionKey) -> SqlResult<bool> {
        let (_, comparisons) = self.exclusion_operators()?;
        for (at, ComparedKey { comparison, column_type, .. }) in comparisons.keys.iter().enumerate() {
            let holds = match comparison {
                Comparison::Equal => one.group == other.group,
                Comparison::NotEqual => comparisons.digest_at(one, at) != comparisons.digest_at(other, at),
                Comparison::Other { .. } if one.values[at].is_null() || other.values[at].is_null() => {
                    one.values[at].is_null() == other.values[at].is_null()
                }
                Comparison::Other { operator, .. } => operator.holds(&[
                    values::value(&one.values[at], *column_type)?,
                    values::value(&other.values[at], *column_type)?,
                ])?,
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns key ranges that contain an entry of every row that conflicts with `key`.
    pub fn conflict_spans(&self, key: &ExclusionKey) -> SqlResult<Vec<KeyRange>> {
        let (computed, comparisons) = self.exclusion_operators()?;
        if !computed.is_inverted {
            let prefix = self.prefix_of(key.values.clone())?;
            return Ok(vec![KeyRange::new(prefix.clone(), prefix_end(&prefix))]);
        }

        let start = |term: &[u8]| self.form.key_of(&exclusion_entry(key, term));
        let end = |term: &[u8]| start(term).map(|prefix| prefix_end(&prefix));
        if comparisons.outer_position.is_some() {
            let runs = key.overlapping_term_ranges().into_iter();
            return runs.map(|[first, last]| Ok(KeyRange::new(start(&first)?, end(&last)?))).collect();
        }

        Ok(match comparisons.unequal_digest(key) {
            Some(digest) => vec![
                KeyRange::new(start(&[])?, start(&digest)?),
                KeyRange::new(end(&digest)?, end(&[u8::MAX; DIGEST_BYTES + 1])?),
            ],
            None => vec![KeyRange::new(start(&[])?, end(&[])?)],
        })
    }

    /// Returns false if the key of an entry in the [`IndexCodec::conflict_spans`] shows that its row does not conflict.
    pub fn may_conflict(&self, key: &ExclusionKey, entry: &[u8]) -> SqlResult<bool> {
        if self.exclusion_operators()?.1.outer_position.is_none() {
            return Ok(true);
        }
        let values = self.values(entry)?;
        let [_, Datum::Bytea(term)] = &values[..] else { return Ok(true) };
        Ok(key.intersects(term.get(DIGEST_BYTES..).unwrap_or_default()))
    }

    /// Sorts keys into their groups. A group is given as the root of its guard keys.
    pub fn guard_groups<'k>(
        &self,
        keys: impl Iterator<Item = &'k ExclusionKey>,
    ) -> SqlResult<BTreeMap<Bytes, Vec<&'k ExclusionKey>>> {
        let prefix = self.form.key_of(&[])?;
        let mut groups = BTreeMap::<Bytes, Vec<&ExclusionKey>>::new();
        for key in keys {
            groups.entry(self.guard(&[&prefix[..], &key.group[..]].concat())?).or_default().push(key);
        }
        Ok(groups)
    }
}

/// Returns the guard key of the node at `level` that contains `ordinal`, in the tree below `root`.
fn node_guard_key(root: &Bytes, level: u32, ordinal: u64) -> Bytes {
    match level {
        ROOT_LEVEL => root.clone(),
        _ => [&root[..], &[level as u8][..], &(ordinal >> (2 * level)).to_be_bytes()[..]].concat().into(),
    }
}

impl GuardKeys {
    /// Returns the guard keys for the result of [`IndexCodec::guard_groups`].
    pub fn new(groups: &BTreeMap<Bytes, Vec<&ExclusionKey>>) -> Self {
        let mut guards = GuardKeys::default();
        for (root, keys) in groups {
            let mut outer = Vec::new();
            let mut inner_by_ordinal = BTreeMap::<u64, Vec<Extent>>::new();
            for key in keys {
                for &[start, end] in &key.outer_extents {
                    match &key.inner_extents {
                        Some(inner) if start == end => inner_by_ordinal.entry(start).or_default().extend(inner),
                        _ => outer.push([start, end]),
                    }
                }
            }

            guards.add_extent_locks(root, outer);
            for (ordinal, inner) in inner_by_ordinal {
                guards.add_shared_path_locks(root, ordinal);
                guards.add_extent_locks(&node_guard_key(root, 0, ordinal), inner);
            }
        }

        for keys in [&mut guards.exclusive, &mut guards.shared] {
            keys.sort_unstable();
            keys.dedup();
        }
        guards.shared.retain(|key| guards.exclusive.binary_search(key).is_err());
        guards
    }

    /// Adds the locks for these extents in the tree below `root`.
    fn add_extent_locks(&mut self, root: &Bytes, all: Vec<Extent>) {
        for extent in coalesce_extents(all) {
            // Every other writer in the tree locks the root, so its exclusive lock needs no others.
            if extent != extents::ALL {
                self.add_shared_path_locks(root, extent[0]);
            }

            let mut start = u128::from(extent[0]);
            let end = u128::from(extent[1]) + 1;
            while start < end {
                let level = start.trailing_zeros().min((end - start).ilog2()) / 2;
                self.exclusive.push(node_guard_key(root, level, start as u64));
                start += 1u128 << (2 * level);
            }
        }
    }

    fn add_shared_path_locks(&mut self, root: &Bytes, ordinal: u64) {
        self.shared.extend((0..=ROOT_LEVEL).map(|level| node_guard_key(root, level, ordinal)));
    }
}

/// Merges the extents that intersect or touch.
fn coalesce_extents(mut extents: Vec<Extent>) -> Vec<Extent> {
    extents.sort_unstable();
    extents.dedup_by(|later, earlier| {
        let touches = later[0] <= earlier[1].saturating_add(1);
        if touches {
            earlier[1] = earlier[1].max(later[1]);
        }
        touches
    });
    extents
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn some_extents() -> impl Strategy<Value = Vec<Extent>> {
        let ordinal = || prop_oneof![0u64..70, u64::MAX - 70..=u64::MAX, any::<u64>()];
        let wide = (ordinal(), ordinal()).prop_map(|(one, other)| [one.min(other), one.max(other)]);
        vec(prop_oneof![wide, (0u64..3).prop_map(|at| [at, at])], 1..3)
    }

    fn key(outer: Vec<Extent>, inner: Option<Vec<Extent>>) -> ExclusionKey {
        ExclusionKey { values: Vec::new(), group: Vec::new(), outer_extents: outer, inner_extents: inner }
    }

    fn intersect(one: &[Extent], other: &[Extent]) -> bool {
        one.iter().any(|a| other.iter().any(|b| a[0] <= b[1] && b[0] <= a[1]))
    }

    fn locks_conflict(keys: [&ExclusionKey; 2]) -> bool {
        let [one, other] = keys.map(|key| GuardKeys::new(&BTreeMap::from([(Bytes::from_static(b"root"), vec![key])])));
        let blocks = |holder: &GuardKeys, waiter: &GuardKeys| {
            holder.exclusive.iter().any(|key| waiter.exclusive.contains(key) || waiter.shared.contains(key))
        };
        blocks(&one, &other) || blocks(&other, &one)
    }

    fn is_found(stored: &ExclusionKey, key: &ExclusionKey) -> bool {
        let runs = key.overlapping_term_ranges();
        let is_scanned = |term: &Vec<u8>| runs.iter().any(|[first, last]| first <= term && term <= last);
        stored.extent_terms().iter().any(|term| is_scanned(term) && key.intersects(term))
    }

    proptest! {
        #[test]
        fn locks_and_searches_meet_exactly_for_intersecting_extents(one in some_extents(), other in some_extents()) {
            let expected = intersect(&one, &other);
            let [one, other] = [one, other].map(|outer| key(outer, None));
            prop_assert_eq!(locks_conflict([&one, &other]), expected);
            prop_assert_eq!(is_found(&one, &other), expected);
        }

        #[test]
        fn inner_extents_separate_single_ordinals(outer in vec(some_extents(), 2), inner in vec(some_extents(), 2)) {
            let expected = intersect(&outer[0], &outer[1]) && intersect(&inner[0], &inner[1]);
            let [one, other] = [0, 1].map(|at: usize| key(outer[at].clone(), Some(inner[at].clone())));
            prop_assert_eq!(is_found(&one, &other), expected);
            if expected || outer.iter().flatten().all(|[start, end]| start == end) {
                prop_assert_eq!(locks_conflict([&one, &other]), expected);
            }
        }
    }
}
