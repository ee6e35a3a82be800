//! The keys of an exclusion constraint: which rows conflict, the index entries that find them, and the guard keys that
//! their writers lock. Pure logic, without I/O.
//!
//! Only rows with equal values in all `WITH =` keys can conflict. They form a *group*, which is identified by a digest
//! of those values. Within a group, the first key that has extents ([`pg::extents`]) narrows the search.
//!
//! A btree index finds a group by its ordinary entries. An inverted index has additional entries for the check:
//!
//! ```text
//!   term   group ‖ the term of an extent        one for each extent
//!          group ‖ digest of a `WITH <>` key    if no key has extents
//!          group                                otherwise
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

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use catalog::{
    descriptor::Exclusion,
    error::{SqlError, SqlResult},
    foreign_key::Deferral,
    types::{ColumnType, Datum, values},
};
use pg::{
    exclusion::Operator,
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

/// The compiled operators of an exclusion constraint.
#[derive(Debug)]
pub(super) struct Comparisons {
    keys: Vec<(Comparison, ColumnType)>,
    /// The position of the key whose extents narrow searches and locks.
    extent_key: Option<usize>,
    deferral: Deferral,
}

/// A row's values in the keys of an exclusion constraint. None is NULL.
#[derive(Clone, Debug)]
pub struct ExclusionKey {
    /// The value of each key.
    pub values: Vec<Datum>,
    group: Vec<u8>,
    /// The row's extents, or only [`extents::ALL`] if no key has any.
    extents: Vec<Extent>,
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
fn digest<'a>(values: impl Iterator<Item = (&'a Datum, ColumnType)>) -> Vec<u8> {
    let mut encoded = BytesMut::new();
    values.for_each(|(value, of)| key::encode(value, KeyColumn::primary(of.key_type()), &mut encoded));
    Sha256::digest(&encoded)[..DIGEST_BYTES].to_vec()
}

impl Comparisons {
    pub(super) fn new(exclusion: &Exclusion, keys: &[Expression]) -> SqlResult<Self> {
        let compile = |(name, key): (&String, &Expression)| {
            let comparison = match (name.as_str(), Operator::find(name, key.gives().pg_type.oid())) {
                ("=", _) => Comparison::Equal,
                ("<>", _) => Comparison::NotEqual,
                (_, Some(operator)) => Comparison::Other { operator, is_adjacency: name == "-|-" },
                (_, None) => return Err(SqlError::internal(format!("the exclusion operator {name} is unknown"))),
            };
            Ok((comparison, key.gives()))
        };
        let keys = exclusion.operators.iter().zip(keys).map(compile).collect::<SqlResult<Vec<_>>>()?;
        let extent_key = keys.iter().position(|(comparison, of)| {
            matches!(comparison, Comparison::Other { .. }) && extents::has(of.pg_type.oid())
        });
        Ok(Comparisons { keys, extent_key, deferral: exclusion.deferral })
    }

    /// Returns `None` if a row with these values conflicts with no row, because of a NULL or an empty range.
    fn key(&self, values: Vec<Datum>) -> SqlResult<Option<ExclusionKey>> {
        if values.iter().any(Datum::is_null) {
            return Ok(None);
        }
        let equal =
            values.iter().zip(&self.keys).filter(|(_, (comparison, _))| matches!(comparison, Comparison::Equal));
        let group = digest(equal.map(|(value, (_, of))| (value, *of)));
        let extents = match self.extent_key {
            None => vec![extents::ALL],
            Some(at) => {
                let (comparison, of) = self.keys[at];
                let own = extents::of(of.pg_type.oid(), &values::value(&values[at], of)?);
                match comparison {
                    Comparison::Other { is_adjacency: true, .. } => extents::borders(&own),
                    _ => own,
                }
            }
        };
        Ok((!extents.is_empty()).then_some(ExclusionKey { values, group, extents }))
    }

    fn digest_at(&self, key: &ExclusionKey, at: usize) -> Vec<u8> {
        digest([(&key.values[at], self.keys[at].1)].into_iter())
    }

    /// Returns the digest of the first `WITH <>` key, if there is one.
    fn unequal_digest(&self, key: &ExclusionKey) -> Option<Vec<u8>> {
        let at = self.keys.iter().position(|(comparison, _)| matches!(comparison, Comparison::NotEqual))?;
        Some(self.digest_at(key, at))
    }

    /// Returns the terms of a row's entries for the check, without the group.
    fn terms(&self, key: &ExclusionKey) -> BTreeSet<Vec<u8>> {
        match self.extent_key {
            Some(_) => key.extents.iter().copied().map(extents::term).collect(),
            None => BTreeSet::from([self.unequal_digest(key).unwrap_or_default()]),
        }
    }
}

impl IndexExpressions {
    /// Evaluates the exclusion key of a row that satisfies the index's predicate.
    fn exclusion_key(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Option<ExclusionKey>> {
        let Some(comparisons) = &self.exclusion else { return Ok(None) };
        comparisons.key(self.keys.iter().map(|key| key.eval(row, evaluator)).collect::<SqlResult<_>>()?)
    }

    /// Returns the column values of the entries that an inverted index has for the check of its exclusion constraint.
    pub(super) fn check_entries(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Vec<Vec<Datum>>> {
        let Some((comparisons, key)) = self.exclusion.as_ref().zip(self.exclusion_key(row, evaluator)?) else {
            return Ok(Vec::new());
        };
        Ok(comparisons.terms(&key).iter().map(|term| check_term(&key, term)).collect())
    }
}

fn check_term(key: &ExclusionKey, term: &[u8]) -> Vec<Datum> {
    IndexCodec::term(CHECK_KEY, &[&key.group[..], term].concat())
}

impl IndexCodec {
    /// If the index belongs to an exclusion constraint, returns when that is checked.
    pub fn exclusion(&self) -> Option<Deferral> {
        Some(self.compiled()?.exclusion.as_ref()?.deferral)
    }

    fn comparisons(&self) -> SqlResult<(&IndexExpressions, &Comparisons)> {
        self.check()?;
        let found = self.compiled().and_then(|computed| Some((computed, computed.exclusion.as_ref()?)));
        found.ok_or_else(|| SqlError::internal("an index has no exclusion constraint"))
    }

    /// Returns a row's key in the exclusion constraint, or `None` if the row cannot conflict with any other.
    pub fn exclusion_key(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Option<ExclusionKey>> {
        let (computed, _) = self.comparisons()?;
        match &computed.predicate {
            Some(predicate) if predicate.eval(row, evaluator)? != Datum::Bool(true) => Ok(None),
            _ => computed.exclusion_key(row, evaluator),
        }
    }

    /// Returns whether all operators of the exclusion constraint are true for the keys of two rows.
    pub fn conflicts(&self, one: &ExclusionKey, other: &ExclusionKey) -> SqlResult<bool> {
        let (_, comparisons) = self.comparisons()?;
        for (at, (comparison, of)) in comparisons.keys.iter().enumerate() {
            let holds = match comparison {
                Comparison::Equal => one.group == other.group,
                Comparison::NotEqual => comparisons.digest_at(one, at) != comparisons.digest_at(other, at),
                Comparison::Other { operator, .. } => {
                    operator.holds(&[values::value(&one.values[at], *of)?, values::value(&other.values[at], *of)?])?
                }
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns key ranges that contain an entry of every row that conflicts with `key`.
    pub fn conflict_spans(&self, key: &ExclusionKey) -> SqlResult<Vec<KeyRange>> {
        let (computed, comparisons) = self.comparisons()?;
        if !computed.inverted {
            let prefix = self.prefix_of(key.values.clone())?;
            return Ok(vec![KeyRange::new(prefix.clone(), prefix_end(&prefix))]);
        }
        let start = |term: &[u8]| self.form.key_of(&check_term(key, term));
        let end = |term: &[u8]| start(term).map(|prefix| prefix_end(&prefix));
        if comparisons.extent_key.is_some() {
            let runs = key.extents.iter().copied().flat_map(extents::overlapping);
            return runs.map(|[first, last]| Ok(KeyRange::new(start(&first)?, end(&last)?))).collect();
        }
        Ok(match comparisons.unequal_digest(key) {
            Some(own) => vec![
                KeyRange::new(start(&[])?, start(&own)?),
                KeyRange::new(end(&own)?, end(&[u8::MAX; DIGEST_BYTES + 1])?),
            ],
            None => vec![KeyRange::new(start(&[])?, end(&[])?)],
        })
    }

    /// Returns false if the key of an entry in the [`IndexCodec::conflict_spans`] shows that its row does not conflict.
    pub fn may_conflict(&self, key: &ExclusionKey, entry: &[u8]) -> SqlResult<bool> {
        if self.comparisons()?.1.extent_key.is_none() {
            return Ok(true);
        }
        let values = self.values(entry)?;
        let [_, Datum::Bytea(term)] = &values[..] else { return Ok(true) };
        let term = term.get(DIGEST_BYTES..).unwrap_or_default();
        Ok(key.extents.iter().any(|extent| extents::intersects(term, *extent)))
    }

    /// Returns the extents of these keys by group. A group is given as the root of its guard keys.
    pub fn guard_groups<'k>(
        &self,
        keys: impl Iterator<Item = &'k ExclusionKey>,
    ) -> SqlResult<BTreeMap<Bytes, Vec<Extent>>> {
        let (prefix, mut groups) = (self.form.key_of(&[])?, BTreeMap::<Bytes, Vec<Extent>>::new());
        for key in keys {
            groups.entry(self.guard(&[&prefix[..], &key.group[..]].concat())?).or_default().extend(&key.extents);
        }
        Ok(groups)
    }
}

impl GuardKeys {
    /// Returns the guard keys for the result of [`IndexCodec::guard_groups`].
    pub fn new(groups: BTreeMap<Bytes, Vec<Extent>>) -> Self {
        let (mut exclusive, mut shared) = (BTreeSet::new(), BTreeSet::new());
        for (root, extents) in groups {
            let node = |level: u32, ordinal: u128| match level {
                ROOT_LEVEL => root.clone(),
                _ => [&root[..], &[level as u8], &((ordinal >> (2 * level)) as u64).to_be_bytes()].concat().into(),
            };
            for extent in coalesced(extents) {
                let (mut start, end) = (u128::from(extent[0]), u128::from(extent[1]) + 1);
                // Every other writer of the group locks the root, so its exclusive lock needs no others.
                if extent != extents::ALL {
                    shared.extend((0..=ROOT_LEVEL).map(|level| node(level, start)));
                }
                while start < end {
                    let level = start.trailing_zeros().min((end - start).ilog2()) / 2;
                    exclusive.insert(node(level, start));
                    start += 1u128 << (2 * level);
                }
            }
        }
        GuardKeys {
            shared: shared.difference(&exclusive).cloned().collect(),
            exclusive: exclusive.into_iter().collect(),
        }
    }
}

/// Merges the extents that intersect or touch.
fn coalesced(mut extents: Vec<Extent>) -> Vec<Extent> {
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
        vec((ordinal(), ordinal()).prop_map(|(one, other)| [one.min(other), one.max(other)]), 1..3)
    }

    proptest! {
        #[test]
        fn locks_conflict_exactly_for_intersecting_extents(one in some_extents(), other in some_extents()) {
            let intersect = one.iter().any(|a| other.iter().any(|b| a[0] <= b[1] && b[0] <= a[1]));
            let [one, other] =
                [one, other].map(|extents| GuardKeys::new(BTreeMap::from([(Bytes::from_static(b"root"), extents)])));
            let blocks = |holder: &GuardKeys, waiter: &GuardKeys| {
                holder.exclusive.iter().any(|key| waiter.exclusive.contains(key) || waiter.shared.contains(key))
            };
            prop_assert_eq!(blocks(&one, &other) || blocks(&other, &one), intersect);
        }
    }
}
