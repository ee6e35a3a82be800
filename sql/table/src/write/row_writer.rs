//! Puts one row and its index entries into a transaction's buffer, without a request to any store.
//!
//! The caller has locked the old row, or leaves conflict detection to the commit. Either way also protects non-unique
//! index entries, because their keys end with the row's key. Other rows may compete for a unique key, so unique keys go
//! to [`PendingKeys`], which locks and checks many at once.
//!
//! An update of only the included columns of a unique entry overwrites that entry. The row neither frees nor takes the
//! key, so nothing checks it for duplicates, and foreign keys see no change.
//!
//! An index that is still being built is maintained like the others, and its entries are locked against the backfill.
//! In the delete-only phase of the build (`only_pruned`), it gets no new entries: a node that does not know the index
//! yet may change the row next, and would leave those entries dangling.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    foreign_key::Deferral,
    planted::{Planted, PlantedSlot},
    types::Datum,
};
use kv::Txn;

use super::{
    PendingKeys, Target,
    order::{ExclusionChange, KeyChanges},
    recorder::{RowUpdate, TableRecorder},
    target::Change,
    toast_writer,
};
use crate::{
    codec::{Entry, IndexCodec, Pointers, Xmin, toast::ToastWrites},
    expression::Evaluator,
};

/// Writes rows that have passed [`Target::check_row`].
pub struct RowWriter<'a> {
    /// The table to write to, with its codecs and checks.
    pub target: &'a Target,
    /// The transaction handle to write through. It sees all of the transaction's writes so far.
    pub txn: &'a Txn,
    /// The keys written to the table that have not been locked or checked for duplicates yet.
    pub pending: &'a mut PendingKeys,
    /// Computes the keys of indexes over expressions.
    pub evaluator: &'a dyn Evaluator,
    /// The bug that a test has injected into the SQL layer, if any, to check that the simulator finds it.
    pub plant: PlantedSlot,
}

/// The new version of an updated row, waiting to be written. An update first removes the row's old keys
/// (`begin_update`), and then writes these new ones (`finish_update`).
pub struct NewVersion {
    /// The row's key after the update.
    pub key: Bytes,
    /// The encoded row that still has to be written under its new key. `None` if the update kept the key, and has
    /// already overwritten the row in place.
    value: Option<Bytes>,
    /// The new index entries, each with the position of its index in [`Target::indexes`].
    entries: Vec<(usize, Entry)>,
    /// The unique keys that the row had before the update and no longer has.
    freed_keys: Vec<Bytes>,
    /// The update as logical decoding needs it, if the table is published.
    update: Option<Box<RowUpdate>>,
}

impl NewVersion {
    /// Returns the unique keys that the new version of the row will occupy.
    pub fn unique_keys(&self) -> impl Iterator<Item = &Bytes> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.unique).map(|(_, entry)| &entry.key);
        self.value.iter().map(|_| &self.key).chain(entries)
    }

    /// Returns whether the row may need a key that a later row of its statement frees, here or on a subscriber.
    pub fn takes_keys(&self) -> bool {
        self.unique_keys().next().is_some()
            || self.update.as_ref().is_some_and(|update| !update.keys.exclusions.is_empty())
    }
}

impl<'a> RowWriter<'a> {
    /// Returns a row's entries in an index. A delete-only index has none for a row whose keys cannot be computed: such
    /// a row may be the reason why its build failed, and must stay changeable.
    fn entries(&self, index: &IndexCodec, row: &[Datum], key: &[u8]) -> SqlResult<Vec<Entry>> {
        match index.entries(row, key, self.evaluator) {
            Err(error) if index.descriptor.only_pruned && pg::host::is_about_row(error.sqlstate.0) => Ok(Vec::new()),
            entries => entries,
        }
    }

    /// Inserts a row and returns its key. `reserved` lists unique keys that the caller has already found unused and
    /// protected, so they need no check. Fails with 23505 if the transaction's write buffer holds a duplicate.
    pub fn insert(&mut self, row: &[Datum], reserved: &[Bytes]) -> SqlResult<Bytes> {
        let target = self.target;
        let key = target.codec.key(row)?;
        let (value, toast_writes) = self.encode_value(row, &Pointers::NONE)?;

        // A hidden row id is always unique, so it needs no check.
        if target.table.primary_key.is_some() && !reserved.contains(&key) {
            self.pending.add_new(self.txn, &key, &key);
        }
        let recorded = self.recorder().map(|recorder| (recorder, value.clone()));
        self.put_unique(&key, value, row)?;
        toast_writer::write(target, self.txn, self.pending, toast_writes)?;
        if let Some((recorder, value)) = recorded {
            recorder.record(key.clone(), None, Some(value))?;
        }

        for index in target.indexes.iter().filter(|index| !index.descriptor.only_pruned) {
            for entry in index.entries(row, &key, self.evaluator)? {
                if entry.unique && !reserved.contains(&entry.key) {
                    self.pending.add_new(self.txn, &entry.key, &key);
                }
                pg::interrupt::allocate(entry.key.len())?;
                self.put_entry(index, entry, row)?;
            }
        }
        Ok(key)
    }

    /// Deletes a row, its index entries, and the long values that its `pointers` name. `moves` is true if an update
    /// moves the row to another partition.
    pub fn delete(&mut self, key: &Bytes, row: &[Datum], pointers: &Pointers, moves: bool) -> SqlResult<()> {
        if moves {
            self.txn.delete_moved(key.clone(), None)?
        } else {
            self.txn.delete(key.clone())?
        }
        if let Some(recorder) = self.recorder() {
            recorder.record(key.clone(), Some(self.target.codec.value_with_pointers(row, pointers)?), None)?;
        }
        for pointer in pointers.iter() {
            toast_writer::free(self.target, self.txn, self.pending, pointer)?;
        }

        for index in &self.target.indexes {
            for entry in self.entries(index, row, key)? {
                pg::interrupt::allocate(entry.key.len())?;
                self.delete_entry(index, entry)?;
            }
        }
        Ok(())
    }

    /// Performs the first half of an update: removes the row key and index entries that the row no longer has. Call
    /// this for all rows before calling `finish_update` for any, so that rows can take over each other's keys.
    pub fn begin_update(&mut self, change: &Change) -> SqlResult<NewVersion> {
        let target = self.target;
        let Change { old_key, old, old_pointers, row } = change;
        let key = target.codec.key(row)?;
        let (value, toast_writes) = self.encode_value(row, old_pointers)?;

        let mut new =
            NewVersion { key: key.clone(), value: None, entries: Vec::new(), freed_keys: Vec::new(), update: None };
        if target.is_recorded(self.txn) {
            new.update = Some(Box::new(RowUpdate {
                table: target.table.id,
                old_key: old_key.clone(),
                old_value: target.codec.value_with_pointers(old, old_pointers)?,
                key: key.clone(),
                value: value.clone(),
                keys: self.exclusion_changes(change)?,
            }));
        }

        if key == *old_key {
            self.txn.put(key, value)?;
        } else {
            self.txn.delete_moved(old_key.clone(), Some(key))?;
            new.freed_keys.push(old_key.clone());
            new.value = Some(value);
        }
        toast_writer::write(target, self.txn, self.pending, toast_writes)?;

        for (at, index) in target.indexes.iter().enumerate() {
            if new.value.is_none() && !index.is_affected(old, row) {
                continue;
            }

            let before = self.entries(index, old, old_key)?;
            let mut old_entries = BTreeMap::from_iter(before.into_iter().map(|entry| (entry.key.clone(), entry)));
            for entry in self.entries(index, row, &new.key)? {
                if old_entries.get(&entry.key) == Some(&entry) {
                    old_entries.remove(&entry.key);
                } else if !index.descriptor.only_pruned && !self.plant.has(Planted::ForgetEntry) {
                    if entry.unique && new.value.is_none() && old_entries.remove(&entry.key).is_some() {
                        self.overwrite_unique_entry(entry)?;
                    } else {
                        new.entries.push((at, entry));
                    }
                }
            }

            if self.plant.has(Planted::KeepOldEntry) {
                continue;
            }
            for entry in old_entries.into_values() {
                if entry.unique {
                    new.freed_keys.push(entry.key.clone());
                }
                pg::interrupt::allocate(entry.key.len())?;
                self.delete_entry(index, entry)?;
            }
        }
        Ok(new)
    }

    /// Writes the new keys of an updated row. Fails with 23505 for a duplicate in the transaction's buffer.
    ///
    /// If the table is published, returns the update. The caller must pass those of a batch to
    /// [`record_updates`](super::recorder::record_updates).
    pub fn finish_update(&mut self, mut new: NewVersion, row: &[Datum]) -> SqlResult<Option<RowUpdate>> {
        let mut update = new.update.take().map(|update| *update);
        if let Some(update) = &mut update {
            update.keys.freed.append(&mut new.freed_keys);
            update.keys.taken.extend(new.unique_keys().cloned());
        }

        if let Some(value) = new.value {
            self.pending.add_new(self.txn, &new.key, &new.key);
            self.put_unique(&new.key, value, row)?;
        }

        for (at, entry) in new.entries {
            if entry.unique {
                self.pending.add_new(self.txn, &entry.key, &new.key);
            }
            pg::interrupt::allocate(entry.key.len())?;
            self.put_entry(&self.target.indexes[at], entry, row)?;
        }
        Ok(update)
    }

    /// Returns the transaction's recorder if the table is published.
    fn recorder(&self) -> Option<TableRecorder<'a>> {
        TableRecorder::new(self.txn, self.target.table.id)
    }

    /// Returns what an update changes under the exclusion constraints that a subscriber checks after each row.
    fn exclusion_changes(&self, Change { old_key, old, row, .. }: &Change) -> SqlResult<KeyChanges> {
        let mut keys = KeyChanges::default();
        for (at, index) in self.target.indexes.iter().enumerate() {
            if index.exclusion() == Some(Deferral::Never) && index.is_affected(old, row) {
                keys.freed.extend(self.entries(index, old, old_key)?.into_iter().map(|entry| entry.key));
                let old = index.exclusion_key(old, self.evaluator)?;
                let new = index.exclusion_key(row, self.evaluator)?;
                keys.exclusions.push(ExclusionChange { table: self.target.table.clone(), index: at, old, new });
            }
        }
        Ok(keys)
    }

    fn encode_value(&self, row: &[Datum], old_pointers: &Pointers) -> SqlResult<(Bytes, ToastWrites)> {
        let new_id = || toast_writer::new_value_id(self.txn);
        self.target.codec.stored_value(row, Xmin::of_writer(self.txn), old_pointers, new_id)
    }

    fn put_unique(&self, key: &Bytes, value: Bytes, row: &[Datum]) -> SqlResult<()> {
        match self.txn.insert(key.clone(), value) {
            Err(kv::Error::AlreadyExists { .. }) => Err(duplicate_key_error(self.target, key, row)),
            other => Ok(other?),
        }
    }

    fn put_entry(&mut self, index: &IndexCodec, entry: Entry, row: &[Datum]) -> SqlResult<()> {
        self.pending.entry_count += 1;
        if entry.unique {
            return self.put_unique(&entry.key, entry.value, row);
        }
        if index.descriptor.public {
            return Ok(self.txn.put_covered(entry.key, entry.value)?);
        }
        self.pending.add_lock(&entry.key);
        Ok(self.txn.put(entry.key, entry.value)?)
    }

    /// Gives a row's own entry a new value. The key is locked, because the writers of other rows may be probing it.
    fn overwrite_unique_entry(&mut self, entry: Entry) -> SqlResult<()> {
        self.pending.entry_count += 1;
        self.pending.add_lock(&entry.key);
        Ok(self.txn.put(entry.key, entry.value)?)
    }

    fn delete_entry(&mut self, index: &IndexCodec, entry: Entry) -> SqlResult<()> {
        self.pending.entry_count += 1;
        if index.descriptor.public && !entry.unique {
            return Ok(self.txn.delete_covered(entry.key)?);
        }
        self.pending.add_lock(&entry.key);
        Ok(self.txn.delete(entry.key)?)
    }
}

/// Returns the unique violation (23505) for one of a row's unique keys. The message shows the values as the row has
/// them, not as they are normalised in the key.
pub(super) fn duplicate_key_error(target: &Target, key: &Bytes, row: &[Datum]) -> SqlError {
    target.index_of(key).map_or_else(|| target.duplicate(row), |index| target.duplicate_in(index, key, row))
}

/// Returns an order in which `updates` could have run one by one without a duplicate key, as positions in `updates`.
/// For `SET id = id + 1`, the highest id comes first. Foreign key actions and checks process the rows in this order.
///
/// Only the rows of tables that a foreign key references are reordered. Fails with 23505 if such rows swap keys, so
/// that no order exists.
pub fn sequential_order(updates: &[(&Target, &NewVersion)]) -> SqlResult<Vec<usize>> {
    #[derive(Clone, Copy, PartialEq)]
    enum Visit {
        New,
        Open,
        Done,
    }

    let referenced = updates.iter().enumerate().filter(|(_, (target, _))| !target.table.family.referrers.is_empty());
    let holders =
        BTreeMap::from_iter(referenced.flat_map(|(at, (_, new))| new.freed_keys.iter().map(move |key| (key, at))));

    let mut visits = vec![Visit::New; updates.len()];
    let mut order = Vec::with_capacity(updates.len());
    let mut stack = Vec::from_iter((0..updates.len()).rev());
    while let Some(at) = stack.pop() {
        if visits[at] == Visit::Done {
            continue;
        }

        let (target, new) = updates[at];
        let mut earlier = new.unique_keys().filter_map(|key| Some((key, *holders.get(key)?)));
        match earlier.find(|(_, holder)| *holder != at && visits[*holder] != Visit::Done) {
            Some((key, holder)) if visits[holder] == Visit::Open => return Err(target.duplicate_key(key)),
            Some((_, holder)) => {
                visits[at] = Visit::Open;
                stack.extend([at, holder]);
            }
            None => {
                visits[at] = Visit::Done;
                order.push(at);
            }
        }
    }
    Ok(order)
}
