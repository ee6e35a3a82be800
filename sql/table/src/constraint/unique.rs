//! Deferrable UNIQUE and PRIMARY KEY constraints. They are checked by an index scan at the end of the statement or
//! transaction.
//!
//! ```text
//!   index       value 7, row a          entries as in a non-unique index: several rows may have the same value
//!               value 7, row b          until the check
//!   guard       value 7                 locked by the transaction that checks that only one row has the value 7
//! ```
//!
//! Before a transaction commits, it checks each unique value that it has written:
//! 1. It locks the value's guard key, so that another transaction with the same value has to wait.
//! 2. It counts the rows with the value, at a snapshot taken under that lock. It waits for the writers of conflicting
//!    rows, which may be about to remove them.
//!
//! The commit includes the guard key as a lock-only write. So if a Raft leader change loses the lock and another
//! transaction checks the same value, one of the two commits fails.
//!
//! A transaction that only removes a value needs no check.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use catalog::{
    Table,
    descriptor::IndexDescriptor,
    error::{SqlError, SqlResult},
    planted::Planted,
    types::Datum,
};
use kv::{OnLocked, RowLock, RowLockMode, ScanOptions, SpanOptions, Txn};
use proto::KeyRange;

use super::{ConstraintEnforcer, Event, EventKind};
use crate::{
    codec::{IndexCodec, KeyForm},
    read::{bounds::prefix_end, long_values::rows_keep_changing_error},
    write::{
        Target,
        locking::{MAX_ROUNDS, absent_read_conflict_error},
        target::contains_null,
    },
};

/// Maximum number of values that one request checks.
const LOOKS_AT_ONCE: usize = 1024;

/// The key and value of an index entry.
type IndexEntry = (Bytes, Bytes);

/// Returns a written row's values in the columns of a deferrable unique index. Returns `None` if they need no check:
/// they are unchanged, or a NULL exempts them.
pub(super) fn new_values(index: &IndexCodec, old: Option<&[Datum]>, new: &[Datum]) -> SqlResult<Option<Vec<Datum>>> {
    let form = index.form();
    let values = values_of(&index.descriptor, new);
    if index.descriptor.nulls_distinct && values.iter().any(Datum::is_null) {
        return Ok(None);
    }
    match old {
        Some(old) if form.key_of(&values_of(&index.descriptor, old))? == form.key_of(&values)? => Ok(None),
        _ => Ok(Some(values)),
    }
}

fn values_of(index: &IndexDescriptor, row: &[Datum]) -> Vec<Datum> {
    index.columns.iter().map(|column| row[column.at].clone()).collect()
}

/// Scans a complete index. Fails with 23505 for a duplicate value, and with 23502 for a NULL in a primary key.
pub async fn all_distinct(txn: &Txn, table: &Table, index: &IndexDescriptor) -> SqlResult<()> {
    each_violation(txn, table, index, ControlFlow::Break).await?.map_or(Ok(()), Err)
}

/// Scans a whole unique index for duplicates, like [`all_distinct`], but passes each violation to `report` instead of
/// failing. If `report` returns `Break`, stops and returns that value.
pub async fn each_violation<B>(
    txn: &Txn,
    table: &Table,
    index: &IndexDescriptor,
    mut report: impl FnMut(SqlError) -> ControlFlow<B>,
) -> SqlResult<Option<B>> {
    let codec = IndexCodec::new(table, index);
    let mut scan = txn.scan(ScanOptions { range: codec.form().range(), ..Default::default() });
    let mut previous_value = None;
    while let Some(page) = scan.next_page().await? {
        for (key, _) in page.rows {
            let values = codec.values(&key)?;
            let error = match values.iter().position(Datum::is_null) {
                Some(place) if index.primary => contains_null(table, codec.form().position(place)),
                Some(_) if index.nulls_distinct => continue,
                _ => {
                    let value = codec.form().key_of(&values)?;
                    if previous_value.replace(value.clone()) != Some(value) {
                        continue;
                    }
                    Target::new(Table::clone(table)).duplicate_key(&key)
                }
            };
            if let ControlFlow::Break(result) = report(error) {
                return Ok(Some(result));
            }
        }
    }
    Ok(None)
}

/// Returns true if one of `values` occurs more than once in the index. If `values` is `None`, checks the whole index.
/// Takes no locks.
pub async fn has_duplicate(
    txn: &Txn,
    table: &Table,
    index: &IndexDescriptor,
    values: Option<Vec<Vec<Datum>>>,
) -> SqlResult<bool> {
    let Some(values) = values else {
        return Ok(each_violation(txn, table, index, ControlFlow::Break).await?.is_some());
    };

    let form = KeyForm::secondary(table, index);
    let keys = values.iter().map(|values| form.key_of(values)).collect::<SqlResult<Vec<Bytes>>>()?;
    Ok(find_duplicate_entries(txn, &keys).await?.is_some())
}

/// Looks for a duplicate among the index entries for `values`, which are encoded key prefixes. Returns two entries that
/// have the same value, if there are any.
async fn find_duplicate_entries(txn: &Txn, values: &[Bytes]) -> SqlResult<Option<[IndexEntry; 2]>> {
    for batch in values.chunks(LOOKS_AT_ONCE) {
        let mut open =
            Vec::from_iter(batch.iter().map(|value| (KeyRange::new(value.clone(), prefix_end(value)), None)));
        while !open.is_empty() {
            let (spans, firsts): (Vec<KeyRange>, Vec<Option<IndexEntry>>) = open.drain(..).unzip();
            let pages = txn.scan_spans(&spans, SpanOptions { limit: 2, reverse: false }).await?;
            for (page, first) in pages.into_iter().zip(firsts) {
                let mut entries = first.into_iter().chain(page.rows.into_pairs());
                match (entries.next(), entries.next()) {
                    (Some(first), Some(second)) => return Ok(Some([first, second])),
                    (first, _) => open.extend(page.rest.map(|rest| (rest, first))),
                }
            }
        }
    }
    Ok(None)
}

impl ConstraintEnforcer<'_> {
    /// Runs the queued checks of one deferrable unique constraint. Fails with 23505 if several rows share one of the
    /// checked values.
    pub(super) async fn check_unique(&self, table: &Table, index: &IndexDescriptor, events: &[Event]) -> SqlResult<()> {
        let codec = IndexCodec::new(table, index);
        let txn = self.reader.txn(table.storage_id);
        let mut keys = BTreeSet::new();
        for event in events {
            match &event.kind {
                EventKind::Unique(values) if !values.is_empty() => _ = keys.insert(codec.form().key_of(values)?),
                _ => all_distinct(txn, table, index).await?,
            }
        }

        let keys = Vec::from_iter(keys);
        let duplicate = |key: &Bytes| Target::new(Table::clone(table)).duplicate_key(key);
        if self.reader.is_unpublished(table.storage_id) {
            return find_duplicate_entries(txn, &keys).await?.map_or(Ok(()), |[(key, _), _]| Err(duplicate(&key)));
        }

        let guards = keys.iter().map(|key| codec.guard(key)).collect::<SqlResult<Vec<Bytes>>>()?;
        self.lock_guard_keys(txn, &guards).await?;

        let mut awaited_rows = BTreeSet::new();
        for _ in 0..MAX_ROUNDS {
            // The snapshot is taken after the guard locks, so that it has the entries of their earlier holders.
            let reader = self.reader.at_fresh_snapshot();
            let Some(entries) = find_duplicate_entries(reader.txn(table.storage_id), &keys).await? else {
                return Ok(());
            };

            let others = entries.iter().filter(|(key, _)| txn.own(key).is_none());
            let others = others.map(|(key, value)| codec.row_key(key, value)).collect::<SqlResult<Vec<Bytes>>>()?;
            if others.iter().all(|row| awaited_rows.contains(row)) {
                for (key, _) in entries.iter().filter(|(key, _)| txn.has_read(key)) {
                    if txn.get(key).await?.is_none() {
                        return Err(absent_read_conflict_error());
                    }
                }
                return Err(duplicate(&entries[0].0));
            }

            txn.lock_rows(&others, &self.waiting_lock_request(RowLockMode::KeyShare)).await?;
            awaited_rows.extend(others);
        }
        Err(rows_keep_changing_error())
    }

    /// Locks the guard keys of the unique values that are about to be checked. Another transaction that checks one of
    /// these values then has to wait until this one ends.
    async fn lock_guard_keys(&self, txn: &Txn, guards: &[Bytes]) -> SqlResult<()> {
        if self.state.plant.has(Planted::UniqueCheckWithoutLock) {
            return Ok(());
        }
        let lock = RowLock { absent: true, ..self.waiting_lock_request(RowLockMode::Update) };
        txn.lock_rows(guards, &lock).await?;
        guards.iter().try_for_each(|guard| txn.lock(guard.clone()))?;
        Ok(txn.make_room().await?)
    }

    fn waiting_lock_request(&self, mode: RowLockMode) -> RowLock {
        self.state.locking.request(mode, OnLocked::Wait)
    }
}
