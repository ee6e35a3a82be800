//! Table rewrites: each row is converted and copied to a new key prefix, called a storage id.
//!
//! The copy, with its index entries, is committed in batches, but no published descriptor refers to it yet. The schema
//! change's commit switches the table to the copy. If that commit never happens, the copy is deleted.
//!
//! The old copy stays while older snapshots are open. They see their rows if no column has got new values, and
//! otherwise fail with 40001 ([`table::old_snapshot`]).
//!
//! Usually the table is locked first. A single ALTER COLUMN TYPE takes its lock only near the end ([`LateLock`]), so
//! that others can go on reading and writing:
//!
//! ```text
//!   copy at a snapshot ──► catch up with the changed keys ──► ACCESS EXCLUSIVE ──► catch up once more ──► commit
//! ```
//!
//! A failure before the lock may be one that an open transaction is about to mend. The session then waits and tries again.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, SchemaFence, Sequence, Table, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult, SqlState, sql_error},
    garbage,
    planted::Planted,
    store,
    table_locks::Mode,
    types::{Datum, FormatSettings, PgType},
};
use gateway::{
    Gateway,
    backend::Backend,
    table_locks::{TableLockRequest, TableLocks},
};
use kv::{JobKind, ScanOptions, Txn};
use table::{
    codec::{
        TableCodec, Xmin,
        row::StoredValue,
        table::{alone, value_of},
    },
    expression::{Check, Expression, SharedEvaluator},
    toast,
    write::{BulkWriter, ConflictCheck, Target, WriteOptions, target::Change},
};

use crate::{PendingDdl, constraint::DdlTransaction, index::not_created, scan_job::ScanJob};

/// Maximum number of keys that an online rewrite copies in one round of catching up with concurrent writes. The keys
/// are held in memory.
const MAX_CHANGED: usize = 2_000_000;
/// Rows per transaction when a rewrite copies concurrent changes.
const CATCH_UP_ROWS: usize = 1000;
/// Maximum rounds of copying concurrent changes before an online rewrite locks the table. Without a limit, busy writers
/// could keep it from ever catching up.
const MAX_ROUNDS: usize = 4;

/// Fails with 55006 if an online rewrite of `table` cannot catch up with `count` changed rows in one round.
pub fn check_changed_row_count(count: usize, table: &str) -> SqlResult<()> {
    if count > MAX_CHANGED {
        return Err(sql_error!(OBJECT_IN_USE, "too many rows of \"{table}\" changed while the table was copied")
            .with_hint("In a transaction block the statement locks the table first."));
    }
    Ok(())
}

/// Where a column of the new row comes from.
pub enum Source {
    /// A column of the old row.
    Column(usize),
    /// A cast that gives a column of the old row another type, and keeps its value.
    Retyped(Arc<Expression>),
    /// The old row's column at this position, converted by a function.
    Mapped(usize, Mapping),
    /// An expression over the old row.
    Computed(Arc<Expression>),
    /// An expression over the preceding columns of the new row.
    Generated(Arc<Expression>),
    /// The value that a new column has in all rows stored before it was added.
    Missing(Datum),
    /// The next value of a sequence.
    Drawn(Sequence),
    /// A new row id.
    RowId,
}

impl Source {
    /// Returns whether the column gets values that the old rows do not have.
    fn gives_new_values(&self) -> bool {
        !matches!(self, Source::Column(_) | Source::Retyped(_) | Source::Missing(_) | Source::RowId)
    }
}

/// A function that converts a column's old value to its new value during a table rewrite.
pub type Mapping = Arc<dyn Fn(&Datum) -> SqlResult<Datum> + Send + Sync>;

/// A description of how to rewrite a table's rows.
pub struct Rewrite {
    /// The table's descriptor after the rewrite. Its storage id (key prefix) is assigned when the rewrite runs.
    pub new: TableDescriptor,
    /// The source of each new column.
    pub sources: Vec<Source>,
    /// The CHECK constraints to validate on the new rows.
    pub checks: Vec<Check>,
}

impl Rewrite {
    /// Returns each function that converts a column of `old`, with the oid of that column's type.
    fn column_converters(&self, old: &TableDescriptor) -> Vec<(u32, Mapping)> {
        let mapping = |source: &Source| match source {
            Source::Mapped(at, map) => Some((old.columns[*at].column_type.pg_type.oid(), Arc::clone(map))),
            _ => None,
        };
        self.sources.iter().filter_map(mapping).collect()
    }

    /// Returns whether the copy of a row has the original's `xmin`, because PostgreSQL would not rewrite the table.
    fn keeps_xmin(&self) -> bool {
        !self
            .sources
            .iter()
            .any(|source| matches!(source, Source::Computed(_) | Source::Generated(_) | Source::Drawn(_)))
    }
}

/// Converts the value that the column `old` has in rows that were stored before it was added. Returns it in the stored
/// form of the column `new`.
pub(crate) fn convert_missing_value(
    old: &ColumnDescriptor,
    new: &ColumnDescriptor,
    source: &Source,
) -> SqlResult<Option<Bytes>> {
    match (&old.missing, source) {
        (Some(stored), Source::Mapped(_, map)) => Ok(Some(alone(new, &map(&value_of(stored, old.column_type)?)?))),
        (stored, _) => Ok(stored.clone()),
    }
}

/// The postponed ACCESS EXCLUSIVE lock of an online table rewrite. It is taken only when nearly all rows are copied.
pub struct LateLock {
    /// The gateway's table locks, through which the lock is requested.
    pub tables: Arc<TableLocks>,
    /// The schema fence of the rewriting session.
    pub fence: Arc<SchemaFence>,
    /// The transaction that will hold the lock until it ends.
    pub txn: Txn,
    /// Whether and how long the request may wait, and the statement that lock views show for it.
    pub ask: TableLockRequest,
}

impl LateLock {
    async fn take(&self, gateway: &Gateway, table: u32) -> SqlResult<()> {
        let lock_target = (table, Mode::AccessExclusive);
        self.fence.wants(Some(lock_target));
        self.tables.take((&self.txn, gateway.client().begin().await?), &self.fence, lock_target, &self.ask).await?;
        Ok(())
    }
}

/// Rewrites the table `old`: copies its converted rows, and puts the new descriptor into `pending`. Fails with 23502,
/// 23505 or 23514 if a row violates a NOT NULL, unique or CHECK constraint.
pub async fn rewrite(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    old: &Table,
    mut rewrite: Rewrite,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let reader = transaction.reader(gateway, &[old]).await?;
    if let Some(txn) = &transaction.txn {
        reader.set_writer_id(txn.writer_id());
    }

    let storage_id = gateway.draw_storage_id(&pending.catalog, &old.schema).await?;
    rewrite.new.reset_storage(storage_id);
    rewrite.new.annotate(AnnotationKind::Origin, WHOLE, Some(old.origin().to_string()));
    for (at, _) in rewrite.sources.iter().enumerate().filter(|(_, source)| source.gives_new_values()) {
        rewrite.new.annotate(AnnotationKind::Conversion, rewrite.new.columns[at].id, Some(storage_id.to_string()));
    }

    let mappings = rewrite.column_converters(old);
    transaction.backend.begins_progress("ALTER TABLE", old.id, 0);
    let mut copier = RowCopier::new(
        gateway,
        &transaction.backend,
        old,
        rewrite,
        transaction.settings.clone(),
        transaction.evaluator,
    );

    let copy = async {
        gateway.place_storage(super::placement::constrained_storage(&pending.catalog, &copier.target.table)).await?;

        let mut job = ScanJob::new(gateway, &transaction.backend, old, JobKind::TableRewrite);
        copier.copy_snapshot(&reader, &mut job).await?;
        table::statistics::column::convert(gateway.client(), old, storage_id, &mappings).await?;
        if let Some(lock) = &transaction.late_lock {
            copier.catch_up_and_finish(reader, lock).await?;
        }

        for index in &copier.target.table.indexes {
            crate::constraint::validate::unique(gateway, &copier.target.table, index).await?;
        }
        if copier.target.table.has_exclusion() {
            let txn = gateway.client().begin().await?;
            crate::constraint::exclusion::validate(&txn, &pending.catalog, &copier.target, None, transaction).await?;
        }

        job.succeed();
        Ok(())
    };

    let outcome = transaction.guard.run(Box::pin(copy)).await;
    if let Some(lock) = &transaction.late_lock {
        lock.fence.wants(None);
    }

    match outcome {
        Ok(()) => {
            pending.replace_storage(old.storage_id, copier.target.table);
            Ok(())
        }
        Err(error) => {
            gateway.collect(vec![storage_id]);
            Err(error)
        }
    }
}

/// Copies a table's rows, converted to the new definition, to the key prefix of the table's new descriptor.
pub(crate) struct RowCopier<'a> {
    gateway: &'a Gateway,
    backend: &'a Backend,
    old: &'a TableDescriptor,
    source_codec: TableCodec,
    target: Target,
    sources: Vec<Source>,
    settings: FormatSettings,
    evaluator: SharedEvaluator<'a>,
    /// The sequence values that were drawn ahead and are not used yet, by row and then by column.
    sequence_values: VecDeque<i64>,
    /// Whether the copy of a row has the original's `xmin`.
    keeps_xmin: bool,
    /// The buffer into which each old row is decoded.
    old_row: Vec<Datum>,
}

impl<'a> RowCopier<'a> {
    pub(crate) fn new(
        gateway: &'a Gateway,
        backend: &'a Backend,
        old: &'a TableDescriptor,
        rewrite: Rewrite,
        settings: FormatSettings,
        evaluator: SharedEvaluator<'a>,
    ) -> Self {
        let keeps_xmin = rewrite.keeps_xmin();
        let Rewrite { new, sources, checks } = rewrite;
        let source_codec = TableCodec::new(old);
        let target = Target::for_rewrite(Arc::new(new), checks);

        RowCopier {
            gateway,
            backend,
            old,
            source_codec,
            target,
            sources,
            settings,
            evaluator,
            sequence_values: VecDeque::new(),
            keeps_xmin,
            old_row: vec![Datum::Null; old.columns.len()],
        }
    }

    /// Copies all rows of a snapshot. If the table has statistics, the copy gets them too.
    pub(crate) async fn copy_snapshot(&mut self, reader: &Txn, job: &mut ScanJob<'_>) -> SqlResult<()> {
        let client = self.gateway.client();
        let mut writer = self.writer(Xmin::of_writer(reader));
        let statistics = table::statistics::read(client, self.old.storage_id).await?;
        if statistics.is_some() {
            writer.draw_sample();
        }

        let mut scan = reader.scan(ScanOptions { range: self.old.rows(), ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            let mut rows = page.rows.into();
            while let Some(batch) = toast::next_batch(reader, self.old, &mut rows, None).await? {
                self.copy_rows(&mut writer, &batch).await?;
                job.advance(batch.len()).await?;
            }
        }

        writer.finish().await.map_err(not_created)?;
        let Some((before, sample)) = statistics.zip(writer.into_sample()) else { return Ok(()) };
        self.gateway.statistics().follow_rewrite(before, &self.target.table, sample).await
    }

    /// Returns a writer for [`RowCopier::copy_rows`]. Rows that do not keep their own `xmin` get this one.
    pub(crate) fn writer(&self, xmin: Xmin) -> BulkWriter {
        let space = self.gateway.spill_space(self.backend);
        BulkWriter::new(self.gateway.client().clone(), self.target.clone(), xmin, &space)
    }

    /// Converts the keys and detoasted values of some rows of the old table, and adds them to `writer`.
    pub(crate) async fn copy_rows(&mut self, writer: &mut BulkWriter, rows: &[(Bytes, Bytes)]) -> SqlResult<()> {
        if !rows.is_empty() {
            // The cleanup record precedes the rows, so that a crash cannot leak them.
            self.register_for_cleanup().await?;
        }

        self.draw_sequence_values(rows.len()).await?;
        for (key, value) in rows {
            let new_row = self.convert_row(key, value).await?;
            if self.keeps_xmin {
                writer.set_xmin(Xmin::of_row(value)?);
            }
            writer.push(&new_row, &self.evaluator).await.map_err(not_created)?;
        }
        self.backend.progresses(rows.len(), 0);
        Ok(())
    }

    /// Calls the session's `nextval` for the next `row_count` rows, and for no more, so that a sequence has no gap.
    /// Draws nothing if another column's expression could notice that the values are drawn ahead.
    async fn draw_sequence_values(&mut self, row_count: usize) -> SqlResult<()> {
        let mut sequences = Vec::new();
        for source in &self.sources {
            match source {
                Source::Drawn(sequence) => sequences.push(Arc::clone(sequence)),
                Source::Computed(expression) if expression.may_use_sequences() => return Ok(()),
                _ => {}
            }
        }
        if sequences.is_empty() {
            return Ok(());
        }

        let calls = vec![sequences; row_count];
        let rows = Box::pin(self.backend.sequences.next_for_rows(&calls)).await?;
        for value in rows.into_iter().flatten() {
            let Datum::Int8(value) = value else { return Err(SqlError::internal("a sequence gave no integer")) };
            self.sequence_values.push_back(value);
        }
        Ok(())
    }

    /// Records the key range of the rewritten table for cleanup, so that it is deleted if this node dies. Must be
    /// called before the first row is written there.
    async fn register_for_cleanup(&self) -> SqlResult<()> {
        let filled = garbage::Garbage::Storage(self.target.table.storage_id);
        self.gateway.note_garbage(filled).await
    }

    /// Completes an online rewrite whose rows were copied at the snapshot `copied`. Catches up with concurrent writes,
    /// then locks the table and copies the last changes.
    async fn catch_up_and_finish(&mut self, mut copied: Txn, lock: &LateLock) -> SqlResult<()> {
        self.register_for_cleanup().await?;
        for _ in 0..MAX_ROUNDS {
            if self.catch_up(&mut copied).await? < CATCH_UP_ROWS {
                break;
            }
        }

        // Only a round that runs under the lock is sure to see the last write.
        lock.take(self.gateway, self.old.id).await?;
        if !self.gateway.plant().has(Planted::SkipLastCatchUp) {
            self.catch_up(&mut copied).await?;
        }
        Ok(())
    }

    /// Updates the rewritten table with the rows that have changed since the snapshot `copied`, and replaces `copied`
    /// with the current snapshot. Returns the number of changed keys.
    async fn catch_up(&mut self, copied: &mut Txn) -> SqlResult<usize> {
        let client = self.gateway.client();
        let now = client.begin().await?;
        let mut keys = Vec::new();
        let mut scan = now.changed_since(copied, self.old.rows()).await?;
        while let Some(page) = scan.next_page().await? {
            keys.extend(page.rows.into_iter().map(|(key, _)| key));
            check_changed_row_count(keys.len(), &self.old.name)?;
        }

        // Delete all old versions before inserting any new one, because rows may have swapped unique values.
        for keys in keys.chunks(CATCH_UP_ROWS) {
            let mut copies = Vec::new();
            for (key, value) in keys.iter().zip(copied.get_many(keys).await?) {
                if let Some(value) = value {
                    let value = toast::detoast(copied, self.old, value, None).await?;
                    copies.push(self.new_key(key, &value)?);
                }
            }

            let txn = client.begin().await?;
            let indexed_columns = self.target.columns_read_by_write(None);
            let mut deletions = Vec::new();
            for (key, value) in copies.iter().zip(txn.get_many(&copies).await?) {
                let value = value.ok_or_else(|| SqlError::internal("a copied row is missing"))?;
                let value = toast::detoast(&txn, &self.target.table, value, Some(&indexed_columns)).await?;
                deletions.push(Change {
                    old_key: key.clone(),
                    old: Vec::new(),
                    old_pointers: table::codec::Pointers::of_row(&value)?,
                    row: self.target.codec.decode_keeping_pointers(key, &value)?,
                });
            }
            self.target.delete(&txn, &deletions, self.write_options(ConflictCheck::AtCommit)).await?;
            commit(&txn).await?;
        }

        for keys in keys.chunks(CATCH_UP_ROWS) {
            self.copy_changed_rows(&now, keys).await?;
        }

        *copied = now;
        Ok(keys.len())
    }

    /// Inserts the rows that have these keys at the snapshot `now` into the rewritten table.
    async fn copy_changed_rows(&mut self, now: &Txn, keys: &[Bytes]) -> SqlResult<()> {
        let values = now.get_many(keys).await?;
        let mut stored_rows = keys.iter().zip(values).filter_map(|(key, value)| Some((key.clone(), value?))).collect();
        while let Some(batch) = toast::next_batch(now, self.old, &mut stored_rows, None).await? {
            let mut rows = Vec::new();
            for (key, value) in &batch {
                rows.push(self.convert_row(key, value).await?);
            }

            let txn = self.gateway.client().begin().await?;
            self.target
                .insert(&txn, &rows, &Default::default(), self.write_options(ConflictCheck::Read))
                .await
                .map_err(not_created)?;
            commit(&txn).await?;
        }
        Ok(())
    }

    fn write_options<'b>(&'b self, conflict_check: ConflictCheck<'b>) -> WriteOptions<'b> {
        WriteOptions { conflict_check, settings: &self.settings, plant: self.gateway.plant() }
    }

    /// Returns a row's key in the rewritten table, given its key and value in the old table.
    fn new_key(&self, old_key: &[u8], old_value: &Bytes) -> SqlResult<Bytes> {
        let row = self.source_codec.decode(old_key, old_value)?;
        let values = self.target.table.key.iter().map(|at| self.compute_value(&self.sources[*at], &row));
        self.target.codec.key_of(&values.collect::<SqlResult<Vec<_>>>()?)
    }

    fn compute_value(&self, source: &Source, row: &[Datum]) -> SqlResult<Datum> {
        match source {
            Source::Column(at) => Ok(row[*at].clone()),
            Source::Mapped(at, map) => map(&row[*at]),
            Source::Retyped(expression) | Source::Computed(expression) => expression.eval(row, &self.evaluator),
            Source::Missing(value) => Ok(value.clone()),
            Source::Generated(_) | Source::Drawn(_) | Source::RowId => {
                Err(SqlError::internal("a value does not follow from the old row"))
            }
        }
    }

    /// Decodes a stored row and converts it to the new form.
    async fn convert_row(&mut self, key: &[u8], value: &Bytes) -> SqlResult<Vec<Datum>> {
        self.old_row.fill_with(Datum::default);
        self.source_codec.decode_into(key, StoredValue::Shared(value), None, &mut self.old_row)?;

        let mut new_row: Vec<Datum> = Vec::with_capacity(self.sources.len());
        for (at, source) in self.sources.iter().enumerate() {
            let datum = match source {
                Source::Drawn(sequence) => {
                    if self.sequence_values.is_empty() {
                        let values = Box::pin(self.backend.sequences.next(sequence, 1)).await?;
                        self.sequence_values.extend(values);
                    }
                    let value = self.sequence_values.pop_front();
                    let value = value.ok_or_else(|| SqlError::internal("a sequence gave no value"))?;
                    cast_integer(value, self.target.table.columns[at].column_type.pg_type)?
                }
                Source::Generated(expression) => expression.eval(&new_row, &self.evaluator)?,
                Source::RowId => Datum::Int8(self.gateway.row_ids().next().await?),
                source => self.compute_value(source, &self.old_row)?,
            };
            new_row.push(datum);
        }
        Ok(new_row)
    }
}

/// Commits a batch of writes to the rewritten table. An unknown commit outcome is reported as 40001, because the failed
/// statement discards the rewritten table either way.
async fn commit(txn: &Txn) -> SqlResult<()> {
    store::commit(txn).await.map(drop).map_err(|error| match SqlError::from(error) {
        error if error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => {
            SqlError::serialization(error.message.clone())
        }
        error => error,
    })
}

/// Casts a value of a sequence to the integer type of its column. Fails with 22003 if it is out of range.
fn cast_integer(value: i64, to: PgType) -> SqlResult<Datum> {
    let datum = match to {
        PgType::Int2 => value.try_into().map(Datum::Int2),
        PgType::Int4 => value.try_into().map(Datum::Int4),
        _ => Ok(Datum::Int8(value)),
    };
    datum.map_err(|_| SqlError::out_of_range(to.sql_name()))
}

/// Rewrites a table with unchanged rows, so that all of its keys are computed anew.
pub async fn rebuild_keys(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    name: &catalog::name::RelationName,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let old = Arc::clone(pending.catalog.relation(name)?);
    let new = TableDescriptor { version: old.version + 1, ..TableDescriptor::clone(&old) };
    let change = Rewrite { new, sources: (0..old.columns.len()).map(Source::Column).collect(), checks: Vec::new() };
    rewrite(gateway, pending, &old, change, transaction).await
}
