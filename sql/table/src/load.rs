//! The writer that COPY and INSERT … SELECT share for many rows that nothing reads before the statement ends.
//!
//! | storage | how rows are written |
//! | --- | --- |
//! | unknown to other transactions | as SST files, by [`BulkWriter`] |
//! | any other | as run locks of the transaction, by [`RunWriter`] |
//!
//! Foreign keys are checked afterwards; see [`EventQueue::join_parents`](crate::constraint::EventQueue::join_parents).

use std::sync::Arc;

use catalog::{
    Table,
    error::SqlResult,
    types::{Datum, FormatSettings},
};
use kv::{Client, ScanOptions, Txn};
use proto::keyspace::{SQL_KEYSPACE, index_range};

use crate::{
    constraint::ConstraintState,
    expression::Evaluator,
    write::{BulkWriter, ConflictCheck, RunWriter, Target, WriteOptions},
};

/// The number of rows from which run locks, and a join for the foreign keys, pay off.
pub const MIN_LOAD_ROWS: usize = 4096;

/// Writes the rows of a load into one table. They can be read only after [`LoadWriter::finish`].
pub enum LoadWriter {
    /// Ingests files into a storage that no other transaction knows.
    Files(Box<BulkWriter>),
    /// Writes sorted runs through the transaction.
    Runs(Box<RunWriter>),
}

impl LoadWriter {
    /// Creates a writer of runs, or returns `None` if [`RunWriter::new`] declines.
    pub fn runs(txn: &Txn, target: Arc<Target>, state: &ConstraintState, commit_follows: bool) -> Option<Self> {
        let mut writer = RunWriter::new(txn, target, &state.locking, &state.spill)?;
        if commit_follows {
            writer.expect_commit();
        }
        Some(LoadWriter::Runs(Box::new(writer)))
    }

    /// Adds a row, with a number that no other row has. Fails as [`Target::check_row`] does, and with 23505 for a
    /// duplicate key in this or an earlier row.
    pub async fn insert(&mut self, row: &[Datum], row_number: u64, evaluator: &impl Evaluator) -> SqlResult<()> {
        match self {
            LoadWriter::Files(writer) => writer.push(row, evaluator).await,
            LoadWriter::Runs(writer) => writer.insert(row, row_number, evaluator).await,
        }
    }

    /// Writes the remaining rows. Fails with 23505 for a duplicate key.
    pub async fn finish(&mut self) -> SqlResult<()> {
        match self {
            LoadWriter::Files(writer) => Box::pin(writer.finish()).await,
            LoadWriter::Runs(writer) => Box::pin(writer.finish()).await,
        }
    }

    /// Returns the number of the row that has failed with 23505, if it is known.
    pub fn failed_row(&self) -> Option<u64> {
        match self {
            LoadWriter::Files(_) => None,
            LoadWriter::Runs(writer) => writer.failed_row(),
        }
    }
}

/// Returns whether a load may replace the table's storage without loss. The table must have no rows, no old row
/// versions, no region boundaries from SPLIT AT, no index under construction, and only plain unique constraints.
pub async fn can_replace_storage(client: &Client, table: &Table) -> SqlResult<bool> {
    if table.has_deferrable_index() || table.has_exclusion() || table.stored_indexes().any(|(_, public)| !public) {
        return Ok(false);
    }

    let indexes = table.stored_indexes().map(|(id, _)| index_range(SQL_KEYSPACE, table.storage_id, id));
    for range in Vec::from_iter([table.rows()].into_iter().chain(indexes)) {
        if !client.is_blank(&range).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Inserts all rows of `from` into `to`, another storage of the same table. `txn` must commit next. Fails with 23505
/// for a duplicate key.
pub async fn insert_all(
    txn: &Txn,
    from: &Table,
    to: &Table,
    state: &ConstraintState,
    settings: &FormatSettings,
) -> SqlResult<()> {
    let from = Target::of(from);
    let to = Target::of(to);
    let reader = txn.client().begin().await?;
    let options = WriteOptions { conflict_check: ConflictCheck::Read, settings, plant: state.plant };
    let mut writer = LoadWriter::runs(txn, Arc::clone(&to), state, true);

    let mut row_number = 0;
    let mut scan = reader.scan(ScanOptions { range: from.table.rows(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        let mut stored_rows = page.rows.into();
        while let Some(batch) = crate::toast::next_batch(&reader, &from.table, &mut stored_rows, None).await? {
            let rows = batch.iter().map(|(key, value)| from.codec.decode(key, value)).collect::<SqlResult<Vec<_>>>()?;
            let Some(writer) = &mut writer else {
                to.insert(txn, &rows, &Default::default(), options).await?;
                continue;
            };
            for row in &rows {
                row_number += 1;
                writer.insert(row, row_number, settings).await?;
            }
        }
    }

    match &mut writer {
        Some(writer) => writer.finish().await,
        None => Ok(()),
    }
}
