//! Filling a storage id that no other transaction reads yet. Rows and index entries are gathered, sorted and loaded without transactions.

use bytes::Bytes;
use catalog::{Table, error::SqlResult, types::Datum};
use futures::future::BoxFuture;
use kv::{Client, Rows};
use proto::KeyRange;

use super::Target;
use crate::{
    query::scan::{bounds::prefix_end, store::ScanSpec},
    statistics::{BLOCKS_FROM_ROWS, NARROW_BYTES},
};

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

/// Builds the column blocks of loaded rows while the next rows are read, so the first scan finds them.
struct BlockBuilder {
    /// The last key, while all keys have come in order. Rows in another order would drop the blocks again.
    last_key: Option<Bytes>,
    /// The blocks below this key are built or under way.
    built_to: Bytes,
    /// The end of the rows whose load is under way.
    loading_to: Option<Bytes>,
    /// The first rows that were seen, and each column's bytes in them.
    sample: (u64, Vec<u64>),
    building: Option<BoxFuture<'static, Result<(), kv::Error>>>,
}

impl BlockBuilder {
    fn new(table: &Table) -> Self {
        let (built_to, sample) = (table.rows().start, (0, vec![0; table.columns.len()]));
        BlockBuilder { last_key: Some(Bytes::new()), built_to, loading_to: None, sample, building: None }
    }

    fn see(&mut self, key: Bytes, row: &[Datum]) {
        self.last_key = self.last_key.take().is_some_and(|last| last < key).then_some(key);
        if self.sample.0 < BLOCKS_FROM_ROWS {
            self.sample.0 += 1;
            self.sample.1.iter_mut().zip(row).for_each(|(bytes, datum)| *bytes += datum.heap_bytes() as u64);
        }
    }

    /// A load has ended, and the load of all rows that were seen since has begun.
    async fn advance(&mut self, client: &Client, table: &Table) {
        if let Some(building) = self.building.take()
            && let Err(error) = building.await
        {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }
        let (rows, bytes) = &self.sample;
        let loaded_to = std::mem::replace(&mut self.loading_to, self.last_key.as_deref().map(prefix_end));
        let is_worth = self.last_key.is_some() && *rows >= BLOCKS_FROM_ROWS;
        let Some(end) = loaded_to.filter(|end| is_worth && *end > self.built_to) else { return };
        let narrow = table.visible().map(|(at, _)| at).filter(|at| bytes[*at] <= rows * u64::from(NARROW_BYTES));
        let range = KeyRange::new(std::mem::replace(&mut self.built_to, end.clone()), end);
        self.building =
            Some(client.build_blocks_in_background(range, ScanSpec::encode(table, &Vec::from_iter(narrow))));
    }
}

/// Writes rows to a storage id that only its transaction knows. After a failure the written rows stay, and the storage id is garbage.
pub struct BulkWriter {
    client: Client,
    target: Target,
    rows: Lane,
    /// In the order of the target's indexes.
    indexes: Vec<Lane>,
    blocks: BlockBuilder,
}

impl BulkWriter {
    /// Into the storage id of `target`.
    pub fn new(client: Client, target: Target) -> Self {
        let indexes = target.indexes.iter().map(|index| Lane::new(index.descriptor.unique)).collect();
        let (rows, blocks) = (Lane::new(target.table.primary_key.is_some()), BlockBuilder::new(&target.table));
        BulkWriter { client, rows, indexes, blocks, target }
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
        self.blocks.see(key, row);
        if self.rows.waiting.bytes() >= ROW_BYTES {
            self.rows.advance(&self.client, &self.target).await?;
            self.blocks.advance(&self.client, &self.target.table).await;
        }
        Ok(())
    }

    /// Loads what is left, and waits for all loads and their column blocks.
    pub async fn finish(&mut self) -> SqlResult<()> {
        for _start_then_wait in 0..2 {
            for lane in std::iter::once(&mut self.rows).chain(&mut self.indexes) {
                lane.advance(&self.client, &self.target).await?;
            }
            self.blocks.advance(&self.client, &self.target.table).await;
        }
        self.blocks.advance(&self.client, &self.target.table).await;
        Ok(())
    }
}
