//! Checks that the rows which a foreign key references exist, and locks them so that their keys cannot change.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    descriptor::PRIMARY_INDEX,
    error::{SqlError, SqlResult, SqlState},
    planted::Planted,
    types::Datum,
};
use futures::future::try_join_all;
use kv::{LockedRow, OnLocked, RowLock, RowLockMode, RowStatus, Txn};
use smallvec::SmallVec;

use super::{
    child_values, comparison::KeyComparison, encode_lookup_key, encodings_of, nondeterministic_collator,
    project_columns,
};
use crate::{
    codec::{IndexCodec, KeyForm, TableCodec},
    constraint::{ConstraintEnforcer, Event, EventKind},
    read::long_values::{decode_fetching, rows_keep_changing_error},
    write::{
        InsertLocks, MAX_ROWS_WITH_PARENTS, Target,
        locking::{MAX_ROUNDS, moved_away},
    },
};

/// The keys under which the parents of some children can be stored.
pub(super) struct ParentKeys {
    /// The distinct keys, as values of the referenced columns.
    pub keys: Vec<Vec<Datum>>,
    /// For each child, the positions in `keys` of those that equal its values.
    places: Vec<SmallVec<usize, 1>>,
}

impl ParentKeys {
    /// Collects the keys for `children`, which are values of the foreign key's columns.
    pub fn new<'v>(
        comparison: &KeyComparison,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        children: impl Iterator<Item = &'v [Datum]>,
    ) -> SqlResult<Self> {
        let encodings = encodings_of(parent, &key.referenced);
        let mut keys = Vec::new();
        let mut places = Vec::new();
        let mut places_by_key = BTreeMap::new();
        for child_values in children {
            let mut child_places = SmallVec::new();
            for values in comparison.parent_keys(child_values)? {
                let place = *places_by_key.entry(encode_lookup_key(&values, &encodings)).or_insert(keys.len());
                if place == keys.len() {
                    keys.push(values);
                }
                child_places.push(place);
            }
            places.push(child_places);
        }
        Ok(ParentKeys { keys, places })
    }

    /// Returns those of `children`, given in the order of [`Self::new`], whose keys are all `missing`.
    pub fn orphans<T>(&self, children: Vec<T>, missing: &[bool]) -> Vec<T> {
        let orphans = children.into_iter().zip(&self.places).filter(|(_, places)| places.iter().all(|at| missing[*at]));
        orphans.map(|(child, _)| child).collect()
    }
}

/// Looks up the parent rows of one foreign key.
pub struct ParentLookup {
    form: KeyForm,
    /// The referenced unique index, or `None` for the primary key.
    index: Option<IndexCodec>,
    /// For each column of the referenced index, in index order: its position in the foreign key's column list.
    order: Vec<usize>,
}

impl ParentLookup {
    /// Prepares the lookup. Fails with XX000 if the referenced index is missing, which the catalog should prevent.
    pub fn new(parent: &TableDescriptor, key: &ForeignKeyDescriptor) -> SqlResult<Self> {
        let lost_index_error = || SqlError::internal(format!("constraint {} has lost its index", key.name));
        let (form, index) = match key.index {
            PRIMARY_INDEX => (KeyForm::primary(parent), None),
            id => {
                let index = parent.indexes.iter().find(|index| index.id == id).ok_or_else(lost_index_error)?;
                let codec = IndexCodec::new(parent, index);
                (codec.form().clone(), Some(codec))
            }
        };

        let place = |(at, _): &(usize, _)| {
            key.referenced.iter().position(|candidate| candidate == at).ok_or_else(lost_index_error)
        };
        let order = form.columns().iter().map(place).collect::<SqlResult<Vec<usize>>>()?;
        Ok(ParentLookup { form, index, order })
    }

    /// Returns for each key whether the parent table has it, as `txn` sees it.
    pub async fn present(&self, txn: &Txn, keys: &[Vec<Datum>]) -> SqlResult<Vec<bool>> {
        let keys = keys.iter().map(|values| self.key_of(values)).collect::<SqlResult<Vec<_>>>()?;
        let mut found = txn.get_many(&Vec::from_iter(keys.iter().flatten().cloned())).await?.into_iter();
        Ok(keys.iter().map(|key| key.is_some() && found.next().flatten().is_some()).collect())
    }

    /// Encodes values of the referenced columns as a key. Returns `None` if the key is too long to exist.
    fn key_of(&self, values: &[Datum]) -> SqlResult<Option<Bytes>> {
        let ordered: Vec<Datum> = self.order.iter().map(|place| values[*place].clone()).collect();
        match self.form.key_of(&ordered) {
            Ok(key) => Ok(Some(key)),
            Err(error) if error.sqlstate == SqlState::PROGRAM_LIMIT_EXCEEDED => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns for each of `keys` whether `parent`, a table that stores rows, has it as `txn` sees it.
async fn has_parents(
    txn: &Txn,
    parent: &Table,
    key: &ForeignKeyDescriptor,
    keys: &[Vec<Datum>],
) -> SqlResult<Vec<bool>> {
    if key.period {
        Box::pin(super::period::covered(txn, parent, key, keys)).await
    } else {
        ParentLookup::new(parent, key)?.present(txn, keys).await
    }
}

/// Returns the foreign key values of those `rows` of `child` that have no parent row. Takes no locks. `txn` is a
/// callback that returns the transaction through which to read the table with a given storage id. `zone` is the
/// session's time zone.
pub async fn orphans<'t>(
    txn: impl Fn(u64) -> &'t Txn,
    catalog: &CatalogSnapshot,
    child: &Table,
    parent: &Table,
    key: &ForeignKeyDescriptor,
    rows: &[Vec<Datum>],
    zone: &pg::Zone,
) -> SqlResult<Vec<Vec<Datum>>> {
    let children = Vec::from_iter(rows.iter().filter_map(|row| child_values(key, row)));
    let comparison = KeyComparison::new(catalog, child, key, zone)?;
    let parent_keys = ParentKeys::new(&comparison, parent, key, children.iter().map(Vec::as_slice))?;

    let mut missing = vec![true; parent_keys.keys.len()];
    for (holder, key) in catalog.holders(key)? {
        let places = Vec::from_iter((0..missing.len()).filter(|place| missing[*place]));
        let keys = Vec::from_iter(places.iter().map(|place| parent_keys.keys[*place].clone()));
        let presence = has_parents(txn(holder.storage_id), holder, &key, &keys).await?;
        for (place, is_present) in places.into_iter().zip(presence) {
            missing[place] = !is_present;
        }
    }
    Ok(parent_keys.orphans(children, &missing))
}

impl ConstraintEnforcer<'_> {
    /// Returns, for each foreign key value in `keys`, whether its parent row is missing. Locks the parent rows that
    /// exist, so that they cannot be deleted or get another key until this transaction ends.
    pub(super) async fn find_missing_parents(
        &self,
        key: &ForeignKeyDescriptor,
        keys: &[Vec<Datum>],
    ) -> SqlResult<Vec<bool>> {
        let holders = self.state.catalog.holders(key)?;
        if let [(only, key)] = &holders[..] {
            return self.find_missing_in_table(only, key, keys).await;
        }

        let present = try_join_all(Vec::from_iter(
            holders.iter().map(|(holder, key)| self.find_present_parents(holder, key, keys)),
        ))
        .await?;
        let mut missing = vec![true; keys.len()];
        for ((holder, key), present) in holders.iter().zip(present) {
            let places = Vec::from_iter((0..keys.len()).filter(|place| present[*place]));
            let present_keys = Vec::from_iter(places.iter().map(|place| keys[*place].clone()));
            let missing_flags = self.find_missing_in_table(holder, key, &present_keys).await?;
            for (place, is_missing) in places.into_iter().zip(missing_flags) {
                missing[place] = is_missing;
            }
        }
        Ok(missing)
    }

    /// Returns, for each of `keys`, whether `parent` has no such row, and locks the rows that exist. `parent` is an
    /// unpartitioned table or a single partition.
    async fn find_missing_in_table(
        &self,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        keys: &[Vec<Datum>],
    ) -> SqlResult<Vec<bool>> {
        if key.period {
            return Box::pin(self.find_uncovered(parent, key, keys)).await;
        }
        let parents = ParentLookup::new(parent, key)?;
        let mut missing = vec![true; keys.len()];
        let mut places = Vec::new();
        let mut lookups = Vec::new();
        for (place, values) in keys.iter().enumerate() {
            if let Some(key) = parents.key_of(values)? {
                places.push(place);
                lookups.push(key);
            }
        }
        if lookups.is_empty() {
            return Ok(missing);
        }

        let txn = self.reader.txn(parent.storage_id);
        let missing_flags = if self.reader.is_unpublished(parent.storage_id) {
            txn.get_many(&lookups).await?.iter().map(Option::is_none).collect()
        } else if self.state.plant.has(Planted::SkipParentLock) {
            let values = txn.at_fresh_snapshot().get_many(&lookups).await?;
            values.iter().map(Option::is_none).collect()
        } else {
            match &parents.index {
                None => self.lock_by_key(txn, &lookups).await?,
                Some(index) => {
                    let lookup_keys: Vec<&[Datum]> = places.iter().map(|place| keys[*place].as_slice()).collect();
                    self.lock_by_index(txn, parent, key, index, &lookups, &lookup_keys).await?
                }
            }
        };

        for (place, is_missing) in places.into_iter().zip(missing_flags) {
            missing[place] = is_missing;
        }
        Ok(missing)
    }

    /// Returns, for each of `keys`, whether `parent` has such a row. Reads the latest committed data and this
    /// transaction's own writes, and takes no locks.
    pub(super) async fn find_present_parents(
        &self,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        keys: &[Vec<Datum>],
    ) -> SqlResult<Vec<bool>> {
        has_parents(self.reader.at_fresh_snapshot().txn(parent.storage_id), parent, key, keys).await
    }

    fn key_share_lock(&self, on_locked: OnLocked) -> RowLock {
        self.state.locking.request(RowLockMode::KeyShare, on_locked)
    }

    fn uses_txn_snapshot(&self) -> bool {
        self.state.locking.isolation.keeps_snapshot()
    }

    /// Locks the parent rows of these queued foreign key checks ([`EventKind::Reference`]) in one batch, to save the
    /// checks a request each. Handles only foreign keys that reference a primary key. If a row is busy, it keeps
    /// none of the locks, because holding them during the wait could cause a deadlock.
    pub(in crate::constraint) async fn prefetch_parents(&self, events: &[&Event]) -> SqlResult<()> {
        if self.state.plant.has(Planted::SkipParentLock) || self.reader.main().is_speculating() {
            return Ok(());
        }

        let txn = self.reader.main();
        let mut keys = Vec::new();
        for event in events {
            if let EventKind::Reference { values, .. } = &event.kind
                && let Some((child, key)) = self.foreign_key(event.table, event.constraint)
            {
                keys.extend(
                    self.parent_row_key(child, key, values)?.filter(|key| self.is_known_missing(txn, key).is_none()),
                );
            }
        }

        let place = txn.lock_place();
        if txn.lock_rows(&keys, &self.key_share_lock(OnLocked::Skip)).await?.iter().any(|row| row.skipped) {
            txn.restore_locks(place).await;
        }
        Ok(())
    }

    /// Returns the key of the row that these values of a foreign key reference, if it needs a lock and no index or
    /// partition has to be searched for it. The error of a cast is left to the check of the foreign key.
    fn parent_row_key(&self, child: &Table, key: &ForeignKeyDescriptor, values: &[Datum]) -> SqlResult<Option<Bytes>> {
        if let Some(parent) = self.state.catalog.by_id(key.parent)
            && key.index == PRIMARY_INDEX
            && parent.family.partitioned_by.is_none()
            && !self.reader.is_unpublished(parent.storage_id)
            && let Ok([parent_key]) = self.comparison(child, key)?.parent_keys(values).as_deref()
        {
            return ParentLookup::new(parent, key)?.key_of(parent_key);
        }
        Ok(None)
    }

    /// Returns the table id and the key of each parent of a new row that an immediate foreign key will have to lock on
    /// another node. It reports no error; the checks of the foreign keys do.
    pub fn remote_parents(&self, child: &Table, row: &[Datum]) -> Vec<(u32, Bytes)> {
        if self.state.replica || child.family.keys_disabled || self.state.plant.has(Planted::SkipParentLock) {
            return Vec::new();
        }

        let txn = self.reader.main();
        let parent = |key: &ForeignKeyDescriptor| {
            let row_key = self.parent_row_key(child, key, &project_columns(row, &key.columns)).ok()??;
            (txn.client().is_remote(&row_key) && self.is_known_missing(txn, &row_key).is_none())
                .then_some((key.parent, row_key))
        };
        child.foreign_keys.iter().filter(|key| key.enforced && !key.is_deferrable()).filter_map(parent).collect()
    }

    /// Returns the parents to lock together with the unique keys of these new rows, and the primary keys that need no
    /// lock because their parent is new too. Sends no request to another node, and reports no error.
    pub async fn insert_locks(&self, target: &Target, rows: &[Vec<Datum>]) -> InsertLocks {
        let mut locks = InsertLocks::default();
        if rows.len() > MAX_ROWS_WITH_PARENTS {
            return locks;
        }

        for row in rows {
            locks.parent_keys.extend(self.remote_parents(&target.table, row).into_iter().map(|(_, key)| key));
            if let Some((key, parent)) = self.remote_key_under_own_parent(target, row)
                && Box::pin(self.reader.main().try_omit_insert_lock(&key, &parent)).await
            {
                locks.omitted_keys.push(key);
            }
        }
        locks
    }

    /// If another node leads the primary key of a new row, returns that key, and the key of a parent that this
    /// transaction has written and without which it cannot exist.
    fn remote_key_under_own_parent(&self, target: &Target, row: &[Datum]) -> Option<(Bytes, Bytes)> {
        let txn = self.reader.main();
        let child = &target.table;
        if self.state.replica || self.uses_txn_snapshot() || child.key.iter().any(|at| row[*at].is_null()) {
            return None;
        }

        child.foreign_keys.iter().filter(|key| self.is_identifying(child, key)).find_map(|key| {
            let row_key = target.codec.key(row).ok().filter(|row_key| txn.client().is_remote(row_key))?;
            let parent = self.parent_row_key(child, key, &project_columns(row, &key.columns)).ok()??;
            txn.own(&parent).is_some().then_some((row_key, parent))
        })
    }

    /// Returns whether the primary key of `child` begins with the columns of `key`, and `key` holds at all times.
    fn is_identifying(&self, child: &Table, key: &ForeignKeyDescriptor) -> bool {
        let Some(prefix) = child.key.get(..key.columns.len()) else { return false };
        let Some(parent) = self.state.catalog.by_id(key.parent) else { return false };

        // Values that are equal in the child must have the same parent.
        let is_in_prefix = |(at, referenced): (&usize, &usize)| {
            let from = child.columns[*at].column_type.pg_type;
            let to = parent.columns[*referenced].column_type.pg_type;
            prefix.contains(at)
                && (from == to || (from.is_integer() && to.is_integer()))
                && nondeterministic_collator(child, *at).is_none()
        };

        key.validated
            && !key.is_deferrable()
            && !child.family.keys_disabled
            && !parent.family.keys_disabled
            && parent.id != child.id
            && key.columns.iter().zip(&key.referenced).all(is_in_prefix)
    }

    /// Returns whether the parent row `key` is missing, or `None` if only the store can tell. The answer is known
    /// locally if this transaction has written the row, or if its lock proves that the row exists.
    fn is_known_missing(&self, txn: &Txn, key: &Bytes) -> Option<bool> {
        if let Some(value) = txn.own(key) {
            return Some(value.is_none());
        }

        let version = txn.locked_version(key, RowLockMode::KeyShare)?;
        // A transaction that has spilled may have deleted the row, even without an exclusive lock.
        let exists = txn.locked_key_has_row(key)? && !txn.may_have_spilled(std::slice::from_ref(key));
        let is_visible =
            !self.uses_txn_snapshot() || (version <= txn.first_snapshot() && std::ptr::eq(txn, self.reader.main()));
        (exists && is_visible).then_some(false)
    }

    /// Like [`Self::lock_rows`], but skips the request for each key that `is_known_missing` can answer locally.
    async fn lock_by_key(&self, txn: &Txn, keys: &[Bytes]) -> SqlResult<Vec<bool>> {
        let known_missing = Vec::from_iter(keys.iter().map(|key| self.is_known_missing(txn, key)));
        let unknown_keys = Vec::from_iter(
            keys.iter().zip(&known_missing).filter(|(_, is_missing)| is_missing.is_none()).map(|(key, _)| key.clone()),
        );
        let mut answers = self.lock_rows(txn, &unknown_keys).await?.into_iter();
        Ok(known_missing.into_iter().map(|is_missing| is_missing.or_else(|| answers.next()).unwrap_or(true)).collect())
    }

    /// Locks the parent rows with these primary keys, and returns for each key whether its row is missing. A row that
    /// another transaction has inserted but not committed counts as missing, and is not waited for.
    async fn lock_rows(&self, txn: &Txn, keys: &[Bytes]) -> SqlResult<Vec<bool>> {
        if txn.is_speculating() {
            txn.defer_locks(keys, &self.key_share_lock(OnLocked::Skip), Some(true))?;
            return Ok(vec![false; keys.len()]);
        }

        let lock_place = txn.lock_place();
        let mut rows = txn.lock_rows(keys, &self.key_share_lock(OnLocked::Skip)).await?;
        if rows.iter().any(|row| row.skipped) {
            // The rows are locked again in key order. Holding later ones during the wait could cause a deadlock.
            txn.restore_locks(lock_place).await;
            let reading = if self.uses_txn_snapshot() { txn.clone() } else { txn.at_fresh_snapshot() };
            let busy_keys = keys.iter().zip(&rows).filter(|(_, row)| row.skipped).map(|(key, _)| key.clone());
            let mut busy_values = reading.get_many(&Vec::from_iter(busy_keys)).await?.into_iter();

            let mut places = Vec::new();
            let mut lock_keys = Vec::new();
            for (place, row) in rows.iter_mut().enumerate() {
                let value = if row.skipped { busy_values.next().flatten() } else { row.value.take() };
                if row.skipped {
                    *row = LockedRow::default();
                }
                if value.is_some() {
                    places.push(place);
                    lock_keys.push(keys[place].clone());
                }
            }

            let locked_rows = reading.lock_rows(&lock_keys, &self.key_share_lock(OnLocked::Wait)).await?;
            for (place, row) in places.into_iter().zip(locked_rows) {
                if row.fate == RowStatus::Untraceable {
                    return Err(moved_away());
                }
                rows[place] = row;
            }
        }

        let mut missing = Vec::with_capacity(keys.len());
        for (key, row) in keys.iter().zip(&rows) {
            missing.push(self.is_missing(txn, key, row).await?);
        }
        Ok(missing)
    }

    /// Whether a locked parent counts as missing. At REPEATABLE READ and above, a parent inserted after the snapshot is
    /// missing, and one deleted after it fails with 40001.
    async fn is_missing(&self, txn: &Txn, key: &Bytes, row: &LockedRow) -> SqlResult<bool> {
        if let Some(own_write) = txn.own(key) {
            return Ok(own_write.is_none());
        }
        if !self.uses_txn_snapshot() || row.commit_ts <= txn.first_snapshot() {
            return Ok(row.value.is_none());
        }
        match (txn.get(key).await?, &row.value) {
            (None, _) => Ok(true),
            (Some(_), Some(_)) => Ok(false),
            (Some(_), None) => Err(parent_changed_error()),
        }
    }

    /// Locks parent rows that are referenced through a unique index, as `lock_by_key` does for a primary key. Reads the
    /// index entries and locks their rows. Retries if a locked row no longer has the wanted values.
    async fn lock_by_index(
        &self,
        txn: &Txn,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        index: &IndexCodec,
        entries: &[Bytes],
        parent_keys: &[&[Datum]],
    ) -> SqlResult<Vec<bool>> {
        let codec = TableCodec::new(parent);
        let encodings = encodings_of(parent, &key.referenced);
        let mut missing = vec![false; entries.len()];
        let mut pending_places: Vec<usize> = (0..entries.len()).collect();
        let is_index_newer = self.state.catalog.is_index_newer((parent.id, key.index), txn.read_ts_taken());

        for _ in 0..MAX_ROUNDS {
            let requested_keys: Vec<Bytes> = pending_places.iter().map(|place| entries[*place].clone()).collect();
            let entry_values = if self.uses_txn_snapshot() && !is_index_newer {
                txn.get_many(&requested_keys).await?
            } else {
                self.reader.at_fresh_snapshot().txn(parent.storage_id).get_many(&requested_keys).await?
            };

            let mut places = Vec::new();
            let mut rows = Vec::new();
            for (place, value) in pending_places.drain(..).zip(entry_values) {
                match value {
                    None => missing[place] = true,
                    Some(value) => {
                        places.push(place);
                        rows.push(index.row_key(&entries[place], &value)?);
                    }
                }
            }

            let locked = txn.lock_rows(&rows, &self.key_share_lock(OnLocked::Wait)).await?;
            if is_index_newer {
                self.state.locking.check_unchanged(txn, &locked)?;
            }

            // A row may have changed between the read of its index entry and its lock.
            for ((place, row_key), row) in places.into_iter().zip(&rows).zip(locked) {
                let values = match &row.value {
                    Some(value) => {
                        let row = decode_fetching(txn, parent, &codec, (&row_key[..], value), &key.referenced).await?;
                        Some(project_columns(&row, &key.referenced))
                    }
                    None if row.fate == RowStatus::Untraceable => return Err(moved_away()),
                    None => None,
                };
                let has_key = values.is_some_and(|values| {
                    encode_lookup_key(&values, &encodings) == encode_lookup_key(parent_keys[place], &encodings)
                });
                if !has_key {
                    pending_places.push(place);
                }
            }

            if pending_places.is_empty() {
                return Ok(missing);
            }
            if self.uses_txn_snapshot() {
                return Err(parent_changed_error());
            }
        }
        Err(rows_keep_changing_error())
    }
}

/// Returns error 40001 for a referenced row that changed after the transaction's snapshot.
pub(super) fn parent_changed_error() -> SqlError {
    SqlError::serialization("Another transaction changed a referenced row since this one began.")
}
