//! Filling a storage id that no other transaction reads yet. Rows and index entries are gathered, sorted and loaded without transactions.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use futures::future::BoxFuture;
use kv::Client;
use proto::KeyRange;

use super::{
    Target,
    loader::{CHUNK_BYTES, Loader},
};
use crate::{
    expression::Evaluator,
    read::{bounds::prefix_end, scan_spec::ScanSpec},
    spill::SpillSpace,
    statistics::{BLOCKS_FROM_ROWS, NARROW_BYTES},
};

/// Bytes of the chunks of all indexes together.
const ENTRY_BYTES: usize = 3 * CHUNK_BYTES;

/// Builds the column blocks of loaded rows while the next rows are read, so the first scan finds them.
struct BlockBuilder {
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
        BlockBuilder { built_to, loading_to: None, sample, building: None }
    }

    fn see(&mut self, row: &[Datum]) {
        if self.sample.0 < BLOCKS_FROM_ROWS {
            self.sample.0 += 1;
            self.sample.1.iter_mut().zip(row).for_each(|(bytes, datum)| *bytes += datum.heap_bytes() as u64);
        }
    }

    /// A load has ended, and the load of all rows that were seen since has begun.
    /// `last_key`: while all keys have ascended. Rows in another order would drop the blocks again.
    async fn advance(&mut self, client: &Client, table: &Table, last_key: Option<&[u8]>) {
        if let Some(building) = self.building.take()
            && let Err(error) = building.await
        {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }
        let (rows, bytes) = &self.sample;
        let loaded_to = std::mem::replace(&mut self.loading_to, last_key.map(prefix_end));
        let is_worth = last_key.is_some() && *rows >= BLOCKS_FROM_ROWS;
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
    target: Arc<Target>,
    rows: Loader,
    /// In the order of the target's indexes.
    indexes: Vec<Loader>,
    blocks: BlockBuilder,
}

impl BulkWriter {
    /// Into the storage id of `target`.
    pub fn new(client: Client, target: Target, space: &SpillSpace) -> Self {
        tracing::trace!(write_path = "bulk load");
        let target = Arc::new(target);
        let loader = |distinct, chunk_bytes| {
            Loader::new(client.clone(), Arc::clone(&target), space.clone(), distinct, chunk_bytes)
        };
        let share = CHUNK_BYTES.min(ENTRY_BYTES / target.indexes.len().max(1));
        let indexes = target.indexes.iter().map(|index| loader(index.descriptor.unique, share)).collect();
        let (rows, blocks) =
            (loader(target.table.primary_key.is_some(), CHUNK_BYTES), BlockBuilder::new(&target.table));
        BulkWriter { client, rows, indexes, blocks, target }
    }

    /// The table with the storage id that is filled.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Adds a row. Fails as [`Target::check_row`] does, and with 23505 for a key that came before, at [`BulkWriter::finish`] at the latest.
    pub async fn push(&mut self, row: &[Datum], evaluator: &impl Evaluator) -> SqlResult<()> {
        self.target.check_row(row, evaluator)?;
        let (key, value) = (self.target.codec.key(row)?, self.target.codec.value(row)?);
        self.blocks.see(row);
        if self.rows.push(&key, &value) {
            self.rows.advance().await?;
            self.blocks.advance(&self.client, &self.target.table, self.rows.last_key()).await;
        }
        for (index, loader) in self.target.indexes.iter().zip(&mut self.indexes) {
            let entries = index.entries(row, &key, evaluator)?;
            for entry in entries {
                if loader.push(&entry.key, &entry.value)
                    && let Err(error) = loader.advance().await
                {
                    return Err(primary_key_first(&mut self.rows, error).await);
                }
            }
        }
        Ok(())
    }

    /// Loads what is left, and waits for all loads and their column blocks.
    pub async fn finish(&mut self) -> SqlResult<()> {
        self.rows.finish().await?;
        for _earlier_rows_then_the_last in 0..2 {
            self.blocks.advance(&self.client, &self.target.table, self.rows.last_key()).await;
        }
        for loader in &mut self.indexes {
            loader.finish().await?;
        }
        self.blocks.advance(&self.client, &self.target.table, self.rows.last_key()).await;
        Ok(())
    }
}

/// Two rows with one key also have one entry. The error must name the primary key.
async fn primary_key_first(rows: &mut Loader, of_index: SqlError) -> SqlError {
    match of_index.sqlstate {
        SqlState::UNIQUE_VIOLATION => rows.finish().await.err().unwrap_or(of_index),
        _ => of_index,
    }
}
