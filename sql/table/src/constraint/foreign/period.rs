//! Foreign keys with PERIOD (manual, CREATE TABLE). The parent rows that equal a child in the other columns must cover
//! its period together. Those rows are all in one partition, because a period cannot be a partition key.
//!
//! A writer of a child finds the overlapping parents in the index of their key WITHOUT OVERLAPS, and locks each FOR KEY
//! SHARE. A writer that removes a parent, or changes its key, computes the *gap*: the part of the old period that no
//! row covers now. No child may overlap it. Only that writer's own rows can have filled the old period, because the key
//! makes others wait for it. So the check of a removal needs no further locks on parents.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, ForeignKeyDescriptor, Table,
    error::{SqlError, SqlResult},
    types::{Datum, values},
};
use kv::{OnLocked, RowLockMode, RowStatus, Txn};
use pg::exclusion::Period;

use super::{comparison::Side, parents::parent_changed_error, referenced};
use crate::{
    codec::index::is_identical,
    constraint::{
        ConstraintEnforcer,
        exclusion::{ExclusionSearch, ROWS_AT_ONCE},
    },
    expression::DEFAULT_SETTINGS,
    read::long_values::{decode_fetching, rows_keep_changing_error},
    write::{
        Target,
        locking::{MAX_ROUNDS, moved_away},
    },
};

/// What a table has for one value of a foreign key.
struct Coverage {
    /// The parent rows that overlap the value's period, by their row keys.
    parents: BTreeMap<Bytes, Vec<Datum>>,
    /// The part of the period that none of them has.
    gap: Period,
}

impl Coverage {
    /// An empty period overlaps no row, and is not covered.
    fn is_complete(&self) -> bool {
        !self.parents.is_empty() && self.gap.is_empty()
    }
}

/// For the other columns of removed keys, as a lookup key: each gap, with the key that has left it.
type Gaps<'a> = BTreeMap<Bytes, Vec<(Period, &'a [Datum])>>;

fn period_of(value: &Datum, column: &ColumnDescriptor) -> SqlResult<Period> {
    Ok(Period::new(column.column_type.pg_type.oid(), values::value(value, column.column_type)?)?)
}

/// Returns the coverage in `parent` of each of `keys`, which have values for the referenced columns and no NULL.
async fn coverage(
    txn: &Txn,
    parent: &Table,
    key: &ForeignKeyDescriptor,
    keys: &[Vec<Datum>],
) -> SqlResult<Vec<Coverage>> {
    let target = Target::of(parent);
    let last = key.referenced.len() - 1;
    let index = target.indexes.iter().find(|index| index.descriptor.id == key.index);
    let index = index.ok_or_else(|| SqlError::internal(format!("constraint {} has lost its index", key.name)))?;
    let search = ExclusionSearch { target: &target, index, evaluator: &*DEFAULT_SETTINGS };

    let at = key.referenced[last];
    let mut coverages = Vec::with_capacity(keys.len());
    for batch in keys.chunks(ROWS_AT_ONCE) {
        let mut periods = Vec::new();
        let mut probes = Vec::new();
        for values in batch {
            let mut row = vec![Datum::Null; parent.columns.len()];
            for (at, value) in key.referenced.iter().zip(values) {
                row[*at] = value.clone();
            }
            let period = period_of(&values[last], &parent.columns[at])?;
            probes.push(if period.is_empty() { None } else { index.exclusion_key(&row, search.evaluator)? });
            periods.push(period);
        }

        let overlapping_rows = search.conflicting_rows(txn, &probes).await?;
        for (mut gap, parents) in periods.into_iter().zip(overlapping_rows) {
            for row in parents.values() {
                gap = gap.minus(&period_of(&row[at], &parent.columns[at])?)?;
            }
            coverages.push(Coverage { parents, gap });
        }
    }
    Ok(coverages)
}

/// Returns for each of `keys` whether the rows of `parent` that `txn` sees cover it. Takes no locks.
pub(super) async fn covered(
    txn: &Txn,
    parent: &Table,
    key: &ForeignKeyDescriptor,
    keys: &[Vec<Datum>],
) -> SqlResult<Vec<bool>> {
    Ok(coverage(txn, parent, key, keys).await?.iter().map(Coverage::is_complete).collect())
}

impl ConstraintEnforcer<'_> {
    /// Returns for each of `keys` whether the rows of `parent` fail to cover it, and locks those that overlap it. At
    /// REPEATABLE READ and above, fails with 40001 if the key of such a row has changed since the snapshot.
    pub(super) async fn find_uncovered(
        &self,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        keys: &[Vec<Datum>],
    ) -> SqlResult<Vec<bool>> {
        let txn = self.reader.txn(parent.storage_id);
        let locking = &self.state.locking;
        let is_index_newer = self.state.catalog.is_index_newer((parent.id, key.index), txn.read_ts_taken());
        let target = Target::of(parent);
        let lock = locking.request(RowLockMode::KeyShare, OnLocked::Wait);

        for _ in 0..MAX_ROUNDS {
            let fresh = self.reader.at_fresh_snapshot();
            let view =
                if locking.isolation.keeps_snapshot() && !is_index_newer { txn } else { fresh.txn(parent.storage_id) };
            let coverages = coverage(view, parent, key, keys).await?;
            let uncovered = Vec::from_iter(coverages.iter().map(|coverage| !coverage.is_complete()));
            if self.reader.is_unpublished(parent.storage_id) {
                return Ok(uncovered);
            }

            let parents = BTreeMap::from_iter(coverages.into_iter().flat_map(|coverage| coverage.parents));
            let row_keys = Vec::from_iter(parents.keys().cloned());
            let locked = txn.lock_rows(&row_keys, &lock).await?;
            if is_index_newer {
                locking.check_unchanged(txn, &locked)?;
            }

            // The rows were read before they were locked, so their keys may have changed in between.
            let mut is_unchanged = true;
            for ((row_key, unlocked_row), row) in parents.iter().zip(locked) {
                if row.value.is_none() && row.fate == RowStatus::Untraceable {
                    return Err(moved_away());
                }
                let Some(value) = &row.value else {
                    is_unchanged = false;
                    continue;
                };
                let newest =
                    decode_fetching(txn, parent, &target.codec, (&row_key[..], value), &key.referenced).await?;
                is_unchanged &= key.referenced.iter().all(|at| is_identical(&unlocked_row[*at], &newest[*at]));
            }

            if is_unchanged {
                return Ok(uncovered);
            }
            if locking.isolation.keeps_snapshot() {
                return Err(parent_changed_error());
            }
        }
        Err(rows_keep_changing_error())
    }

    /// Fails with 23503 if a row of `child` overlaps a gap that one of the `removed` keys has left in `parent`.
    pub(super) async fn check_gaps(
        &self,
        parent: &Table,
        child: &Table,
        key: &ForeignKeyDescriptor,
        removed: &[Vec<Datum>],
    ) -> SqlResult<()> {
        let catalog = &self.state.catalog;
        let last = key.columns.len() - 1;
        let columns = key.columns[..last].to_vec();
        let referenced_columns = key.referenced[..last].to_vec();
        let others = ForeignKeyDescriptor { columns, referenced: referenced_columns, ..key.clone() };
        let comparison = self.comparison(child, &others)?;

        let mut gaps = Gaps::new();
        let mut parent_keys = Vec::new();
        for (old, gap) in removed.iter().zip(self.remaining_gaps(parent, key, removed).await?) {
            if !gap.is_empty()
                && let Some(lookup_key) = comparison.lookup_key(Side::Parent, &old[..last])?
            {
                gaps.entry(lookup_key).or_default().push((gap, old.as_slice()));
                parent_keys.push(&old[..last]);
            }
        }

        let at = key.columns[last];
        let removed_key_of = |row: &[Datum]| -> SqlResult<Option<Vec<Datum>>> {
            let Some(lookup_key) = comparison.row_lookup_key(row, &others.columns)? else { return Ok(None) };
            for (gap, old) in gaps.get(&lookup_key).into_iter().flatten() {
                if !row[at].is_null() && gap.overlaps(&period_of(&row[at], &child.columns[at])?)? {
                    return Ok(Some(old.to_vec()));
                }
            }
            Ok(None)
        };
        let is_in_gap = |row: &[Datum]| removed_key_of(row).map(|old| old.is_some());

        let mut children = self.scan_children(child, &others, self.comparison(child, &others)?, &parent_keys)?;
        children.filter = Some(&is_in_gap);
        let Some(row) = children.any(&self.state.locking).await? else { return Ok(()) };

        let (child, key) = catalog.declared_key(child, key);
        Err(referenced(
            child,
            parent,
            &catalog.constraint_within(key, parent)?,
            &removed_key_of(&row)?.unwrap_or_default(),
        ))
    }

    /// Returns for each of the `removed` keys the part of its period that `parent` and its partitions now lack.
    async fn remaining_gaps(
        &self,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        removed: &[Vec<Datum>],
    ) -> SqlResult<Vec<Period>> {
        let catalog = &self.state.catalog;
        let last = key.columns.len() - 1;
        let fresh = self.reader.at_fresh_snapshot();
        let column = &self.parent(key)?.columns[key.referenced[last]];
        let mut gaps = removed.iter().map(|old| period_of(&old[last], column)).collect::<SqlResult<Vec<_>>>()?;

        for holder in catalog.referenced_partitions(parent.id) {
            if holder.family.partitioned_by.is_none() {
                let coverages =
                    coverage(fresh.txn(holder.storage_id), holder, &catalog.key_within(key, holder)?, removed).await?;
                for (gap, coverage) in gaps.iter_mut().zip(coverages) {
                    if !coverage.parents.is_empty() {
                        *gap = coverage.gap;
                    }
                }
            }
        }
        Ok(gaps)
    }
}
