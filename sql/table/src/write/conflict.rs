//! INSERT … ON CONFLICT: finds the row that has one of a new row's unique keys, or reserves these keys.
//!
//! Conflicts are searched among the latest row versions, regardless of the snapshot. An existing index entry is never
//! locked here. Other writers lock a row first and its index entries later, so locking an entry first could deadlock.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    foreign_key::Deferral,
    types::Datum,
};
use kv::{LockedRow, OnLocked, OwnChange, RowLock, RowLockMode, Txn};
use pg::oids::drawn_after;

use super::{RowLocking, Target};
use crate::{codec::IndexCodec, expression::Evaluator};

/// The unique and exclusion constraints whose violations ON CONFLICT handles. Violating any other constraint is an
/// error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arbiters {
    has_primary_key: bool,
    /// The ids of the unique secondary indexes on which conflicts are handled.
    indexes: Vec<u32>,
    /// The index ids of the exclusion constraints on which conflicts are handled.
    exclusions: Vec<u32>,
    /// Whether a deferrable constraint is among the arbiters. If so, `indexes` holds only the indexes that are older
    /// than that constraint.
    has_deferrable: bool,
}

impl Arbiters {
    /// Selects the arbiters of `table`: the unique constraints on which ON CONFLICT detects conflicts.
    ///
    /// `names` lists them, and `None` selects all. The names belong to `named_table`, the table in the INSERT
    /// statement. If `table` is a partition of `named_table`, its corresponding constraints are selected.
    pub fn new(named_table: &TableDescriptor, names: Option<&[String]>, table: &TableDescriptor) -> Self {
        let is_named = |name: &String| names.is_none_or(|names| names.contains(name));
        let columns = |table: &TableDescriptor, positions: &mut dyn Iterator<Item = usize>| {
            BTreeSet::from_iter(positions.map(|at| table.columns[at].name.clone()))
        };

        let chosen = named_table.indexes.iter().filter(|index| is_named(&index.name));
        let mut key_columns =
            Vec::from_iter(chosen.map(|index| columns(named_table, &mut index.columns.iter().map(|key| key.at))));
        key_columns.extend(
            named_table
                .primary_key
                .iter()
                .filter(|name| is_named(name))
                .map(|_| columns(named_table, &mut named_table.key.iter().copied())),
        );

        let by_name = names.is_none() || named_table.id == table.id;
        let matches = |name: &String, positions: &mut dyn Iterator<Item = usize>| {
            if by_name { is_named(name) } else { key_columns.contains(&columns(table, positions)) }
        };
        let plain = table
            .indexes
            .iter()
            .filter(|index| index.unique && matches(&index.name, &mut index.columns.iter().map(|key| key.at)));

        let is_chosen = |index: &catalog::descriptor::ExpressionIndex| {
            if by_name {
                is_named(&index.name)
            } else {
                named_table.expression_indexes.iter().any(|other| is_named(&other.name) && other.is_like(index))
            }
        };
        let on_expressions = table.expression_indexes.iter().filter(|index| index.unique && is_chosen(index));

        let exclusions = || table.exclusions().filter(|(index, _)| is_chosen(index));
        let deferrable =
            exclusions().filter(|(_, exclusion)| exclusion.deferral != Deferral::Never).map(|(index, _)| index.id);
        let deferrable = plain.clone().filter(|index| index.is_deferrable()).map(|index| index.id).chain(deferrable);
        let deferrable = deferrable.map(|id| drawn_after(table.id, id)).min();
        let is_earlier = |id: &u32| deferrable.is_none_or(|first| drawn_after(table.id, *id) < first);

        let ids = plain.map(|index| index.id).chain(on_expressions.map(|index| index.id));
        Arbiters {
            has_primary_key: table
                .primary_key
                .as_ref()
                .is_some_and(|name| matches(name, &mut table.key.iter().copied())),
            indexes: ids.filter(is_earlier).collect(),
            exclusions: exclusions().map(|(index, _)| index.id).filter(is_earlier).collect(),
            has_deferrable: deferrable.is_some(),
        }
    }

    /// Returns the index ids of the exclusion constraints among the arbiters.
    pub fn exclusions(&self) -> &[u32] {
        &self.exclusions
    }

    /// Returns the index of `target` on which rows conflict, if it is a secondary index and the only arbiter.
    pub fn only_secondary_index<'t>(&self, target: &'t Target) -> Option<&'t IndexCodec> {
        let [id] = self.indexes[..] else { return None };
        let is_alone = !self.has_primary_key && self.exclusions.is_empty() && !self.has_deferrable;
        target.indexes.iter().find(|index| is_alone && index.descriptor.id == id)
    }

    /// Returns the unique keys on which a row can conflict. A row has none in a partial index that excludes it, or if
    /// it has a NULL and NULLs are distinct.
    pub fn keys(&self, target: &Target, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Vec<Bytes>> {
        let has_key = self.has_primary_key && !target.table.key.iter().any(|at| row[*at].is_null());
        let mut keys = Vec::from_iter(has_key.then(|| target.codec.key(row)).transpose()?);
        let maintained = target.indexes.iter().filter(|index| !index.descriptor.only_pruned);
        for index in maintained.filter(|index| self.indexes.contains(&index.descriptor.id)) {
            keys.extend(index.unique_key(row, evaluator)?);
        }
        Ok(keys)
    }

    /// Fails with 55000 if ON CONFLICT targets a deferrable constraint, which is not supported. Called only after a row
    /// has passed the other targeted constraints without a conflict.
    pub fn check_immediate(&self) -> SqlResult<()> {
        let message = "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
        if self.has_deferrable {
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        } else {
            Ok(())
        }
    }
}

/// An existing row that has one of a new row's unique keys.
pub struct ConflictingRow {
    /// The row's key.
    pub key: Bytes,
    /// The row's stored value.
    pub value: Bytes,
    /// Whether the running statement, or a function that it called, wrote the row.
    pub is_own: bool,
}

/// A cache for INSERT … ON CONFLICT: the results of locking the unique keys of the next rows in advance. A key that has
/// no row is locked too, which reserves it for the insert.
#[derive(Default)]
pub struct ConflictCache {
    locked_rows: BTreeMap<Bytes, LockedRow>,
    /// The transaction's number of write buffer flushes ([`Txn::spill_count`]) when the cache was filled. Another flush
    /// invalidates the cache, because the transaction's later writes can then no longer be found in the buffer.
    spills: u64,
}

/// Looks for conflicts in the tables of one statement.
pub struct ConflictSearch<'a> {
    /// The statement's transaction handle, which sees all of the transaction's writes so far.
    pub txn: &'a Txn,
    /// The transaction's isolation level and lock settings.
    pub locking: &'a RowLocking,
    /// The lock mode for a conflicting row. DO NOTHING uses [`RowLockMode::Probe`], which only waits for the row's
    /// writers.
    pub mode: RowLockMode,
}

impl ConflictSearch<'_> {
    /// Looks up and locks the ON CONFLICT keys of many rows in a few batched requests, and caches the results. Stops at
    /// the first key that another transaction has locked.
    pub async fn prefetch(&self, rows: &[(&Target, Vec<Bytes>)]) -> SqlResult<ConflictCache> {
        let Some((first_target, _)) = rows.first() else { return Ok(ConflictCache::default()) };
        let spills = self.txn.spill_count();
        let indirect = rows.iter().filter(|(target, keys)| !self.is_primary_key_upsert(target, keys));
        let probed = Vec::from_iter(indirect.flat_map(|(_, keys)| keys).cloned());
        let answers = self.probe(first_target, &probed, OnLocked::Skip).await?;
        let probes = BTreeMap::from_iter(probed.into_iter().zip(answers));

        let mut lookups = Vec::new();
        let mut entries = Vec::new();
        for (target, keys) in rows {
            let mut answers = keys.iter().filter_map(|key| Some((key, probes.get(key)?)));
            match answers.find(|(_, row)| row.skipped || row.value.is_some()) {
                Some((key, row @ LockedRow { value: Some(value), skipped: false, .. })) => match target.index_of(key) {
                    Some(index) => {
                        lookups.push((index.row_key(key, value)?, self.mode));
                        entries.push((key.clone(), row.clone()));
                    }
                    None if self.mode == RowLockMode::Probe => entries.push((key.clone(), row.clone())),
                    None => lookups.push((key.clone(), self.mode)),
                },
                Some(_) => break,
                None => lookups.extend(keys.iter().map(|key| (key.clone(), self.reservation_lock_mode()))),
            }
        }

        let locked = self.locking.lock_free_prefix(self.txn, &lookups, true).await?;
        let answers = lookups
            .into_iter()
            .zip(locked)
            .filter(|((_, mode), row)| *mode != RowLockMode::Probe || row.value.is_some());
        let mut cache = ConflictCache { locked_rows: BTreeMap::new(), spills };
        cache.locked_rows.extend(entries.into_iter().chain(answers.map(|((key, _), row)| (key, row))));
        Ok(cache)
    }

    /// Like [`ConflictSearch::find`], but uses only the prefetched `cache`. Returns `None` if the cache cannot answer,
    /// and `Some(None)` if there is no conflict.
    pub fn find_cached(
        &self,
        target: &Target,
        keys: &[Bytes],
        cache: &ConflictCache,
    ) -> SqlResult<Option<Option<ConflictingRow>>> {
        let is_valid = cache.spills == self.txn.spill_count();
        let is_late = |row: &LockedRow| self.locking.check_unchanged(self.txn, std::slice::from_ref(row)).is_err();
        let answer = |key: &Bytes| {
            let row = cache.locked_rows.get(key).filter(|row| is_valid && !is_late(row))?;
            Some((
                self.txn.own(key).unwrap_or_else(|| row.value.clone()),
                self.txn.own_change(key).unwrap_or(row.own_change),
            ))
        };

        let mut are_reserved = true;
        for key in keys {
            let cached_row = answer(key);
            are_reserved &= cached_row.is_some();
            let Some((Some(value), _)) = cached_row else { continue };

            let key = row_key(target, key, &value)?;
            let written =
                || self.txn.own(&key).zip(self.txn.own_change(&key).filter(|change| *change != OwnChange::None));
            let Some((Some(value), change)) = answer(&key).or_else(written) else { return Ok(None) };
            return Ok(Some(Some(ConflictingRow { key, value, is_own: change != OwnChange::None })));
        }
        Ok(are_reserved.then_some(None))
    }

    /// Finds an existing row that has one of the unique `keys`. Returns `None` if there is none; the keys are then
    /// locked for the insert.
    ///
    /// This may wait for other writers, so the caller must check that the returned row still has the key. At REPEATABLE
    /// READ and above, fails with 40001 if the row is newer than the snapshot.
    pub async fn find(&self, target: &Target, keys: &[Bytes]) -> SqlResult<Option<ConflictingRow>> {
        let txn = self.txn;
        let is_direct = self.is_primary_key_upsert(target, keys);
        let mut vanished_entry = None;

        loop {
            let probed = if is_direct { &[] } else { keys };
            let probes = self.probe(target, probed, OnLocked::Wait).await?;
            if let Some((conflicting_key, probe)) = keys.iter().zip(probes).find(|(_, row)| row.value.is_some()) {
                let key = row_key(target, conflicting_key, &probe.value.clone().unwrap_or_default())?;
                let entry = Some((conflicting_key, probe.commit_ts));
                let row = if key == *conflicting_key && self.mode == RowLockMode::Probe {
                    probe
                } else {
                    self.lock_row(&key).await?
                };
                if row.value.is_some() {
                    return self.conflicting_row(key, row).map(Some);
                }

                // The row is gone. If the same version of its index entry is seen twice, that entry has no row.
                if let Some(index) = target.index_of(conflicting_key).filter(|_| vanished_entry == entry) {
                    return Err(index.dangling());
                }
                vanished_entry = entry;
                continue;
            }

            let place = txn.lock_place();
            let lock = RowLock { absent: true, ..self.lock_request(self.reservation_lock_mode(), OnLocked::Wait) };
            let mut rows = txn.lock_rows(keys, &lock).await?;
            if rows.iter().all(|row| row.value.is_none()) {
                if self.locking.isolation.keeps_snapshot() {
                    txn.prepare_insert(keys, &rows).await?;
                }
                return Ok(None);
            }

            if is_direct {
                return self.conflicting_row(keys[0].clone(), rows.swap_remove(0)).map(Some);
            }
            // A row has appeared since the probe. Release the keys, and probe again.
            txn.restore_locks(place).await;
        }
    }

    /// Reads the newest versions of unique `keys` once they have no other writer, and locks nothing.
    async fn probe(&self, target: &Target, keys: &[Bytes], on_locked: OnLocked) -> SqlResult<Vec<LockedRow>> {
        // A speculation keeps the rows that come with the entries, for the locks that follow.
        let txn = match keys.first() {
            Some(key) if self.txn.is_speculating() => {
                self.txn.with_index_lookup(key, || target.index_of(key)?.layout())
            }
            _ => Cow::Borrowed(self.txn),
        };
        let request = self.lock_request(RowLockMode::Probe, on_locked);
        Ok(txn.lock_rows(keys, &request).await?)
    }

    async fn lock_row(&self, key: &Bytes) -> SqlResult<LockedRow> {
        let mut rows =
            self.txn.lock_rows(std::slice::from_ref(key), &self.lock_request(self.mode, OnLocked::Wait)).await?;
        Ok(rows.pop().unwrap_or_default())
    }

    fn conflicting_row(&self, key: Bytes, row: LockedRow) -> SqlResult<ConflictingRow> {
        self.locking.check_unchanged(self.txn, std::slice::from_ref(&row))?;
        Ok(ConflictingRow { key, value: row.value.unwrap_or_default(), is_own: row.own_change != OwnChange::None })
    }

    /// Returns true for ON CONFLICT DO UPDATE with a row that can conflict only on its primary key. Locking that key is
    /// then enough, whether the row ends up inserted or updated.
    fn is_primary_key_upsert(&self, target: &Target, keys: &[Bytes]) -> bool {
        self.mode != RowLockMode::Probe && matches!(keys, [key] if target.index_of(key).is_none())
    }

    fn reservation_lock_mode(&self) -> RowLockMode {
        self.mode.max(RowLockMode::NoKeyWrite)
    }

    fn lock_request(&self, mode: RowLockMode, on_locked: OnLocked) -> RowLock {
        self.locking.request(mode, on_locked)
    }
}

/// Returns the primary key of the row that holds the unique `key`. That is `key` itself, unless it belongs to a
/// secondary index; then it is decoded from the index entry (`key`, `value`).
fn row_key(target: &Target, key: &Bytes, value: &Bytes) -> SqlResult<Bytes> {
    target.index_of(key).map_or_else(|| Ok(key.clone()), |index| index.row_key(key, value))
}
