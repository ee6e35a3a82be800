//! Writes a flashback's keys in its transaction, and records them for logical decoding.
//!
//! A published table that keeps its storage and its columns is decoded as deletes, then updates, then inserts. If the
//! updates change a unique key, they become deletes and inserts too, so that a subscriber can apply them in any order.
//! Any other published table is reloaded (`reloading`).

use std::collections::BTreeMap;

use catalog::{
    Table,
    annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult},
    garbage::Garbage,
    large_object,
    store::{self, dropped, sequence},
};
use gateway::thread::yield_now;
use kv::{Job, OnLocked, RowLock, RowLockMode, Txn};
use pg::Operation;
use table::write::recorder;

use super::{
    Difference, Plan,
    difference::{Counts, KeyDifference},
    large_objects,
    search::index_of,
    staging::index_ids,
};

/// The most keys, and about the most bytes, between two chances to spill.
const BATCH_KEYS: u64 = 256;
const BATCH_BYTES: usize = 1 << 20;

/// One pass over the keys. Only the rows that are decoded one by one need more than the first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Deletes,
    Updates,
    Inserts,
}

/// A table whose changed rows are decoded one by one.
#[derive(Clone, Copy)]
struct DecodedTable {
    id: u32,
    splits_updates: bool,
}

impl Plan {
    /// Returns whether a subscriber can follow the changes of single rows of `table`.
    pub(super) fn keeps_row_identity(&self, table: &Table) -> bool {
        let has_identity = [Operation::Update, Operation::Delete]
            .into_iter()
            .all(|operation| self.target().check_replica_identity(table, operation).is_ok());
        let is_alike = |today: &Table| {
            let identities = [today, table].map(|it| it.annotation(AnnotationKind::ReplicaIdentity, WHOLE));
            let columns = [today, table]
                .map(|it| Vec::from_iter(it.columns.iter().map(|column| (column.id, column.column_type))));
            (today.storage_id, &today.key) == (table.storage_id, &table.key)
                && columns[0] == columns[1]
                && identities[0] == identities[1]
        };
        has_identity && self.today.publishes(table.id) && self.today.by_id(table.id).is_some_and(is_alike)
    }

    /// No table lock covers a dropped table. Fails with 40001 if one has returned since the plan was made.
    async fn lock_returning_tables(&self, txn: &Txn) -> SqlResult<()> {
        let returning = self.tables().filter(|table| !self.today.has(table.id));
        let keys = Vec::from_iter(
            returning.map(|table| store::record_key(store::DESCRIPTORS, self.today.database_id(), table.id)),
        );
        let lock =
            RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Wait, absent: true, label: "FLASHBACK".into() };
        if txn.lock_rows(&keys, &lock).await?.iter().any(|row| row.value.is_some()) {
            return Err(SqlError::serialization("Another session has brought the table back."));
        }
        Ok(())
    }

    /// Withdraws the notes of all that returns, and stores the values of sequences.
    async fn write_records(&self, txn: &Txn) -> SqlResult<()> {
        let mut storage = Vec::new();
        for table in self.tables() {
            let today = self.today.table_with_storage(table.storage_id);
            storage.extend(today.is_none().then_some(Garbage::Storage(table.storage_id)));
            let returning =
                index_ids(table).filter(|index| today.is_none_or(|today| index_ids(today).all(|it| it != *index)));
            storage.extend(returning.map(|index| Garbage::Index(table.storage_id, index)));
        }
        let objects = self.scope.iter().filter(|id| self.target().has(**id) && !self.today.has(**id));
        let objects = Vec::from_iter(objects.map(|id| self.today.relation_id(*id)));
        self.lock_returning_tables(txn).await?;
        let withdrawn = dropped::withdraw(txn, &storage, &objects).await?;
        if !self.is_restore && storage.iter().any(|it| matches!(it, Garbage::Storage(_)) && !withdrawn.contains_key(it))
        {
            return Err(SqlError::serialization("Another session has brought the rows back."));
        }

        for (id, value) in &self.sequence_values {
            if let Some(descriptor) = self.target().sequence(*id) {
                txn.put(sequence::value_key(descriptor), value.encode())?;
            }
        }
        Ok(())
    }
}

impl Difference {
    /// Writes all keys in `txn`, which holds the locks of `plan` and will commit its catalog changes.
    pub async fn write(&mut self, txn: &Txn, plan: &Plan, job: &Job) -> SqlResult<()> {
        plan.write_records(txn).await?;

        let reloaded = self.reloaded_tables(plan);
        let mut decoded = BTreeMap::new();
        for table in plan.tables().filter(|table| plan.target().publishes(table.id)) {
            let has_changes = |index: u32| self.counts((table.storage_id, index)) != Counts::default();
            if plan.keeps_row_identity(table) && reloaded.iter().all(|other| other.id != table.id) {
                let unique = table.indexes.iter().filter(|index| index.unique).map(|index| index.id);
                let exclusive = table.expression_indexes.iter().filter(|it| it.unique || it.exclusion.is_some());
                let splits_updates = unique.chain(exclusive.map(|index| index.id)).any(has_changes);
                decoded.insert(table.storage_id, DecodedTable { id: table.id, splits_updates });
            }
        }

        let passes =
            if decoded.is_empty() { &[Pass::Deletes][..] } else { &[Pass::Deletes, Pass::Updates, Pass::Inserts] };
        for &pass in passes {
            let (mut keys, mut bytes) = (0, 0);
            for at in 0..self.len() {
                let difference = self.get(at)?;
                keys += 1;
                bytes += difference.restored.iter().chain(&difference.current).map(|value| value.len()).sum::<usize>();
                match index_of(&difference.key) {
                    (storage_id, 0) if let Some(table) = decoded.get(&storage_id) => {
                        write_decoded(txn, *table, difference, pass)?
                    }
                    _ if pass != Pass::Deletes => {}
                    (storage_id, _)
                        if plan.large_objects() == Some(storage_id)
                            && large_object::is_metadata_key(&difference.key) =>
                    {
                        large_objects::lock(txn, &difference.key, self.compared_at).await?;
                        match difference.restored {
                            Some(value) => txn.put(difference.key, value)?,
                            None => txn.delete(difference.key)?,
                        }
                    }
                    _ => write_covered(txn, difference.key, difference.restored)?,
                }

                if keys == BATCH_KEYS || bytes >= BATCH_BYTES || at + 1 == self.len() {
                    txn.make_room().await?;
                    job.count_unpaced_batch(if pass == Pass::Deletes { keys } else { 0 });
                    (keys, bytes) = (0, 0);
                    yield_now().await;
                }
            }
        }
        self.record_reload(txn, plan, &reloaded).await
    }
}

/// The table's lock protects the key.
fn write_covered(txn: &Txn, key: bytes::Bytes, value: Option<bytes::Bytes>) -> SqlResult<()> {
    match value {
        Some(value) => Ok(txn.put_covered(key, value)?),
        None => Ok(txn.delete_covered(key)?),
    }
}

/// Writes and records the part of a row's change that belongs to `pass`.
fn write_decoded(txn: &Txn, table: DecodedTable, difference: KeyDifference, pass: Pass) -> SqlResult<()> {
    let KeyDifference { key, restored, current } = difference;
    let is_update = restored.is_some() && current.is_some() && !table.splits_updates;
    let (old, new) = match pass {
        Pass::Deletes if !is_update && current.is_some() => (current, None),
        Pass::Updates if is_update => (current, restored),
        Pass::Inserts if !is_update && restored.is_some() => (None, restored),
        _ => return Ok(()),
    };
    write_covered(txn, key.clone(), new.clone())?;
    recorder::record_row(txn, table.id, key, old, new)
}
