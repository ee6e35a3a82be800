//! Checks the foreign keys of a whole load as one sort-based anti-join.
//!
//! ```text
//!   new rows ─► (foreign key, values), row number ─► external sort ─► distinct values ─► parents, in large batches
//! ```
//!
//! Values are sorted in a form that merges only identical ones, so no type or collation can hide a missing parent. For
//! ids it is also the order of the parent's keys. The sort is stable, so each value keeps the number of its first row,
//! and the error is that of the earliest row, as in PostgreSQL.
//!
//! Parents are locked FOR KEY SHARE, as for single rows. The rows of an unpublished storage need no such locks: the
//! transaction holds either ACCESS EXCLUSIVE on the child table, which the removal of a parent must search, or a lock
//! on the parent table that excludes writers.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use catalog::{
    ForeignKeyDescriptor, Table,
    error::{SqlError, SqlResult},
    table_locks::Mode,
    types::Datum,
};

use super::{anti_join::ValueSet, needs_parent, orphan, parents::ParentKeys};
use crate::{
    constraint::{
        ConstraintEnforcer,
        event::{put_datum, take_datum},
    },
    spill::{Sorter, SpillSpace},
};

/// The maximum number of parents that are looked up at once.
const BATCH_KEYS: usize = 8192;
/// The maximum size, in bytes, of the values that are looked up at once.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum number of records that are sorted in memory, because that sort cannot be cancelled.
const RUN_RECORDS: u64 = 1 << 20;

/// One foreign key of one loaded table.
struct JoinedKey {
    /// The prefix of the foreign key's records in the sort.
    number: u32,
    is_deferred: bool,
}

/// The distinct values of one foreign key, each with the position of its first occurrence in the load.
type Batch = Vec<(u64, Vec<Datum>)>;

/// The foreign key values of the rows of one load.
pub(in crate::constraint) struct ParentJoin {
    sorter: Sorter,
    /// By the ids of the child table and the constraint.
    keys: BTreeMap<(u32, u32), JoinedKey>,
    /// Keeps repeats out of the sort, so that a load with few parents needs no temporary file.
    recent_records: ValueSet,
    record: Vec<u8>,
    record_count: u64,
    commit_follows: bool,
}

impl ParentJoin {
    pub fn new(spill: &SpillSpace, commit_follows: bool) -> Self {
        let sorter = Sorter::new(spill, None);
        let recent_records = ValueSet::default();
        let record = Vec::new();
        ParentJoin { sorter, keys: BTreeMap::new(), recent_records, record, record_count: 0, commit_follows }
    }

    pub fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// Returns the next record that differs from the one before: its foreign key's number, position and values.
    fn next_distinct(&mut self) -> SqlResult<Option<(u32, u64, Vec<Datum>)>> {
        while let Some((mut record, mut position)) = self.sorter.read()? {
            if record == self.record {
                continue;
            }
            record.clone_into(&mut self.record);

            let number = record.get_u32();
            let mut values = Vec::new();
            while !record.is_empty() {
                values.push(take_datum(&mut record).ok_or_else(|| SqlError::internal("a sorted key does not decode"))?);
            }
            return Ok(Some((number, position.get_u64(), values)));
        }
        Ok(None)
    }
}

impl ConstraintEnforcer<'_> {
    /// Adds a new row's reference to the join. Returns false if the row needs an event instead, because its check is
    /// deferred beyond later statements.
    pub(in crate::constraint) fn try_join_row(
        &self,
        join: &mut ParentJoin,
        child: &Table,
        key: &ForeignKeyDescriptor,
        row: &[Datum],
    ) -> SqlResult<bool> {
        let number = join.keys.len() as u32;
        let joined = join.keys.entry((child.id, key.id)).or_insert_with(|| JoinedKey {
            number,
            is_deferred: key.is_deferrable() && self.state.deferred.lock().defers(key.id, key.deferral),
        });
        if joined.is_deferred && !join.commit_follows {
            return Ok(false);
        }

        let values = key.columns.iter().map(|at| &row[*at]);
        join.record.clear();
        join.record.put_u32(joined.number);
        for value in values.clone() {
            put_datum(value, &mut join.record);
        }

        if !join.recent_records.contains(&join.record) && needs_parent(key, values) {
            join.sorter.push(&join.record, |payload| payload.put_u64(join.record_count))?;
            if join.recent_records.is_full() {
                join.recent_records = ValueSet::default();
            }
            join.recent_records.insert(&join.record);
            join.record_count += 1;
            if join.record_count.is_multiple_of(RUN_RECORDS) {
                join.sorter.write_run()?;
            }
        }
        Ok(true)
    }

    /// Returns the locks that the join needs on the parent tables.
    pub(in crate::constraint) fn join_locks(&self, join: &ParentJoin) -> Vec<(u32, Mode)> {
        let keys = join.keys.keys().filter_map(|(child, key)| self.foreign_key(*child, *key));
        let parents = keys.flat_map(|(_, key)| self.state.catalog.referenced_partitions(key.parent));
        Vec::from_iter(BTreeMap::from_iter(parents.map(|parent| (parent.id, Mode::RowShare))))
    }

    /// Checks and protects all parents. Fails with 23503 for the earliest row without one.
    pub(in crate::constraint) async fn run_join(&self, join: &mut ParentJoin) -> SqlResult<()> {
        let keys = BTreeMap::from_iter(join.keys.iter().map(|(ids, key)| (key.number, (*ids, key.is_deferred))));

        let mut earliest: Option<((bool, u64), SqlError)> = None;
        join.record.clear();
        join.recent_records = ValueSet::default();
        let mut next = join.next_distinct()?;
        while let Some((number, ..)) = next {
            let ((child, key), is_deferred) = keys[&number];
            let mut batch = Batch::new();
            let mut bytes = 0;
            while batch.len() < BATCH_KEYS
                && bytes < BATCH_BYTES
                && let Some((_, position, values)) = next.take_if(|record| record.0 == number)
            {
                if earliest.as_ref().is_none_or(|(rank, _)| (is_deferred, position) < *rank) {
                    bytes += join.record.len();
                    batch.push((position, values));
                }
                next = join.next_distinct()?;
            }

            if let Some((child, key)) = self.foreign_key(child, key)
                && let Some((position, values)) = self.find_earliest_orphan(child, key, batch).await?
            {
                earliest = Some(((is_deferred, position), orphan(child, self.parent(key)?, key, &values)));
            }
        }
        earliest.map_or(Ok(()), |(_, error)| Err(error))
    }

    async fn find_earliest_orphan(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        batch: Batch,
    ) -> SqlResult<Option<(u64, Vec<Datum>)>> {
        let parent = self.parent(key)?;
        parent.check_collator_versions()?;

        let children = batch.iter().map(|(_, values)| values.as_slice());
        let parent_keys = ParentKeys::new(&self.comparison(child, key)?, parent, key, children)?;

        let mut missing = vec![true; parent_keys.keys.len()];
        if self.reader.is_unpublished(child.storage_id) && !self.state.locking.isolation.keeps_snapshot() {
            for (holder, key) in self.state.catalog.holders(key)? {
                let present = self.find_present_parents(holder, &key, &parent_keys.keys).await?;
                for (is_missing, is_present) in missing.iter_mut().zip(present) {
                    *is_missing &= !is_present;
                }
            }
        } else {
            missing = self.find_missing_parents(key, &parent_keys.keys).await?;
        }

        Ok(parent_keys.orphans(batch, &missing).into_iter().min_by_key(|(position, _)| *position))
    }
}
