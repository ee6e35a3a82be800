//! Filling a storage id that no other transaction reads yet. Rows and index entries are gathered, sorted and loaded without transactions.

use bytes::Bytes;
use catalog::{Table, error::SqlResult, types::Datum};
use futures::future::BoxFuture;
use kv::{Client, Rows};

use super::Target;

/// Bytes of rows that are loaded together. Rows often come in key order, so larger runs would gain nothing.
const ROW_BYTES: usize = 12 << 20;
/// Bytes of the entries of all indexes that wait. Runs of one index overlap, so fewer runs mean fewer compactions.
const ENTRY_BYTES: usize = 48 << 20;

/// The session's part in a bulk load (`session::staging`).
pub trait Loads: Send {
    /// Begins a load, if the table allows one. `may_stage`: the statement is a transaction of its own, and has many rows.
    fn begin_load<'a>(&'a mut self, table: &'a Table, may_stage: bool) -> BoxFuture<'a, SqlResult<Option<BulkWriter>>>;
    /// Finishes the load, and makes its rows part of the open transaction.
    fn end_load(&mut self, writer: BulkWriter) -> BoxFuture<'_, SqlResult<()>>;
}

/// The rows of the table, or the entries of one index.
struct Lane {
    waiting: Rows,
    distinct: bool,
    /// One load at a time, so that each load finds the keys of all earlier ones.
    loading: Option<BoxFuture<'static, Result<(), kv::Error>>>,
}

impl Lane {
    fn new(distinct: bool) -> Lane {
        Lane { waiting: Rows::default(), distinct, loading: None }
    }

    /// Waits for the load under way, and starts the next one if rows wait.
    async fn advance(&mut self, client: &Client, target: &Target) -> SqlResult<()> {
        if let Some(loading) = self.loading.take() {
            loading.await.map_err(|error| match error {
                kv::Error::AlreadyExists { key } => target.duplicate_key(&key),
                other => other.into(),
            })?;
        }
        if !self.waiting.is_empty() {
            self.loading = Some(client.load_in_background(std::mem::take(&mut self.waiting), self.distinct));
        }
        Ok(())
    }
}

/// Writes rows to a storage id that only its transaction knows. After a failure the written rows stay, and the storage id is garbage.
pub struct BulkWriter {
    client: Client,
    target: Target,
    rows: Lane,
    /// In the order of the target's indexes.
    indexes: Vec<Lane>,
}

impl BulkWriter {
    /// Into the storage id of `target`.
    pub fn new(client: Client, target: Target) -> Self {
        let indexes = target.indexes.iter().map(|index| Lane::new(index.descriptor.unique)).collect();
        BulkWriter { client, rows: Lane::new(target.table.primary_key.is_some()), indexes, target }
    }

    /// The table with the storage id that is filled.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Adds a row, which has this key and this value. 23505 for a key that came before, at [`BulkWriter::finish`] at the latest.
    pub async fn push(&mut self, key: Bytes, value: Bytes, row: &[Datum]) -> SqlResult<()> {
        self.rows.waiting.push(&key, &value);
        let share = ENTRY_BYTES / self.indexes.len().max(1);
        for (index, lane) in self.target.indexes.iter().zip(&mut self.indexes) {
            index.entries(row, &key)?.into_iter().for_each(|entry| lane.waiting.push(&entry.key, &entry.value));
            if lane.waiting.bytes() >= share {
                // Two rows with one key also have one entry. The error must name the primary key.
                self.rows.advance(&self.client, &self.target).await?;
                self.rows.advance(&self.client, &self.target).await?;
                lane.advance(&self.client, &self.target).await?;
            }
        }
        if self.rows.waiting.bytes() >= ROW_BYTES {
            self.rows.advance(&self.client, &self.target).await?;
        }
        Ok(())
    }

    /// Loads what is left and waits for all loads.
    pub async fn finish(&mut self) -> SqlResult<()> {
        for _start_then_wait in 0..2 {
            for lane in std::iter::once(&mut self.rows).chain(&mut self.indexes) {
                lane.advance(&self.client, &self.target).await?;
            }
        }
        Ok(())
    }
}
