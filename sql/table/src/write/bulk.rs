//! Bulk loads into a new table storage (key range) that no other transaction reads yet. Rows and index entries are
//! collected, sorted and ingested without transactions.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use futures::future::{BoxFuture, join_all};
use kv::Client;
use proto::KeyRange;

use super::{
    Target,
    loader::{BYTES_IN_FLIGHT, CHUNK_BYTES, Loader},
    recorder::LoadRecorder,
    toast_writer::first_serial,
};
use crate::{
    codec::{Pointers, Xmin, table::is_short, toast::ValueId},
    expression::Evaluator,
    read::{bounds::prefix_end, scan_spec::ScanSpec},
    spill::SpillSpace,
    statistics::{BLOCKS_FROM_ROWS, NARROW_BYTES, Sampler},
};

/// The total size, in bytes, of the buffers in which the bulk loaders of all secondary indexes collect entries.
const ENTRY_BYTES: usize = 3 * CHUNK_BYTES;
/// The bytes of rows whose column blocks are requested together. It exceeds what a loader has in flight, so a step's
/// rows are ingested when the next step ends.
const WARM_STEP_BYTES: usize = BYTES_IN_FLIGHT + (1 << 20);

/// Asks the stores to build their columnar cache for the rows loaded so far, while the bulk load continues. This speeds
/// up the first scan of the table.
struct ColumnarCacheWarmer {
    /// The key below which the stores have built, or are building, their columnar cache for the loaded rows.
    built_to: Bytes,
    /// The end key of the previous step, whose rows may not all be ingested yet.
    loading_to: Option<Bytes>,
    /// The bytes of the rows since the previous step.
    step_bytes: usize,
    /// A sample for estimating column widths: the number of rows sampled so far, and each column's total bytes in them.
    width_sample: (u64, Vec<u64>),
    pending_build: Option<BoxFuture<'static, Result<(), kv::Error>>>,
}

impl ColumnarCacheWarmer {
    fn new(table: &Table) -> Self {
        let built_to = table.rows().start;
        let sample = (0, vec![0; table.columns.len()]);
        ColumnarCacheWarmer { built_to, loading_to: None, step_bytes: 0, width_sample: sample, pending_build: None }
    }

    fn sample_row(&mut self, row: &[Datum]) {
        if self.width_sample.0 < BLOCKS_FROM_ROWS {
            self.width_sample.0 += 1;
            self.width_sample.1.iter_mut().zip(row).for_each(|(bytes, datum)| *bytes += datum.heap_bytes() as u64);
        }
    }

    /// Asks the stores to build their columnar cache for the previous step's rows, and ends a step at `last_key`.
    ///
    /// `last_key` is `None` if keys have arrived out of order. Nothing is built then, because later chunks would
    /// invalidate the cache.
    async fn request_build(&mut self, client: &Client, table: &Table, last_key: Option<&[u8]>) {
        if let Some(building) = self.pending_build.take()
            && let Err(error) = building.await
        {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }

        let (rows, bytes) = &self.width_sample;
        let loaded_to = std::mem::replace(&mut self.loading_to, last_key.map(prefix_end));
        let is_worth = last_key.is_some() && *rows >= BLOCKS_FROM_ROWS;
        let Some(end) = loaded_to.filter(|end| is_worth && *end > self.built_to) else { return };

        let narrow = table.visible().map(|(at, _)| at).filter(|at| bytes[*at] <= rows * u64::from(NARROW_BYTES));
        let range = KeyRange::new(std::mem::replace(&mut self.built_to, end.clone()), end);
        self.pending_build =
            Some(client.build_blocks_in_background(range, ScanSpec::encode(table, &Vec::from_iter(narrow))));
    }
}

/// Bulk-loads rows into a table's new key range, which no other transaction knows yet. After a failure the written rows
/// remain, so the range must be garbage collected.
pub struct BulkWriter {
    client: Client,
    target: Arc<Target>,
    rows: Loader,
    /// One bulk loader for each index of the table being loaded, in the order of the indexes.
    indexes: Vec<Loader>,
    /// The loader of the chunks of long values.
    chunks: Loader,
    /// The id of the last long value; `None` before the first.
    last_value_id: Option<ValueId>,
    cache_warmer: ColumnarCacheWarmer,
    xmin: Xmin,
    recorder: Option<LoadRecorder>,
    sampler: Option<Sampler>,
    /// The buffers in which a row's key, its value and an index entry are encoded.
    buffers: [Vec<u8>; 3],
}

impl BulkWriter {
    /// Creates a writer that fills the storage of `target` with rows that have this `xmin`.
    pub fn new(client: Client, target: Target, xmin: Xmin, space: &SpillSpace) -> Self {
        tracing::trace!(write_path = "bulk load");
        let target = Arc::new(target);

        let loader = |distinct, chunk_bytes| {
            Loader::new(client.clone(), Arc::clone(&target), space.clone(), distinct, chunk_bytes)
        };
        let share = CHUNK_BYTES.min(ENTRY_BYTES / target.indexes.len().max(1));
        let indexes = target.indexes.iter().map(|index| loader(index.descriptor.unique, share)).collect();
        let rows = loader(target.table.primary_key.is_some(), CHUNK_BYTES);
        let chunks = loader(false, CHUNK_BYTES);

        BulkWriter {
            client,
            rows,
            indexes,
            chunks,
            last_value_id: None,
            cache_warmer: ColumnarCacheWarmer::new(&target.table),
            target,
            xmin,
            recorder: Default::default(),
            sampler: Default::default(),
            buffers: Default::default(),
        }
    }

    /// Makes the writer draw a sample of its rows, which saves a scan for the table's statistics.
    pub fn draw_sample(&mut self) {
        self.sampler = Some(Sampler::default());
    }

    /// Returns the sample that [`BulkWriter::draw_sample`] has asked for.
    pub fn into_sample(self) -> Option<Sampler> {
        self.sampler
    }

    /// Makes the rows count as inserts of the session's transaction `txn` for logical decoding, if the table is
    /// published. Without this they are copies, as in a table rewrite.
    #[must_use]
    pub fn recording_in(self, txn: &kv::Txn) -> Self {
        BulkWriter { recorder: LoadRecorder::new(txn, &self.target.table), ..self }
    }

    /// Sets the `xmin` of the rows that are added from now on.
    pub fn set_xmin(&mut self, xmin: Xmin) {
        self.xmin = xmin;
    }

    /// Returns the table whose storage is being filled.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Adds a row. Fails as [`Target::check_row`] does. A duplicate key fails with 23505, at the latest in
    /// [`BulkWriter::finish`].
    pub async fn push(&mut self, row: &[Datum], evaluator: &impl Evaluator) -> SqlResult<()> {
        self.target.check_row(row, evaluator)?;

        if is_short(row) {
            self.target.codec.stamped_value_into(row, self.xmin, &mut self.buffers[1])?;
        } else {
            self.buffers[1] = Box::pin(self.load_long_values(row)).await?.into();
        }

        let [key, value, entry] = &mut self.buffers;
        self.target.codec.key_into(row, key)?;
        if let Some(sampler) = &mut self.sampler {
            sampler.consider_row(key, value);
        }
        self.cache_warmer.sample_row(row);
        self.cache_warmer.step_bytes += key.len() + value.len();

        if self.rows.push(key, value) {
            Box::pin(self.rows.advance()).await?;
            if self.cache_warmer.step_bytes >= WARM_STEP_BYTES {
                self.cache_warmer.step_bytes = 0;
                self.cache_warmer.request_build(&self.client, &self.target.table, self.rows.last_key()).await;
            }
        }

        for (index, loader) in self.target.indexes.iter().zip(&mut self.indexes) {
            let mut is_full = false;
            if !index.descriptor.only_pruned {
                index.for_each_entry(row, key, evaluator, entry, |key, value, _| is_full = loader.push(key, value))?;
            }
            if is_full && let Err(error) = Box::pin(loader.advance()).await {
                return Err(Box::pin(prefer_primary_key_error(&mut self.rows, error)).await);
            }
        }

        if let Some(recorder) = &mut self.recorder
            && recorder.push(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))?
        {
            Box::pin(recorder.flush()).await?;
        }
        Ok(())
    }

    /// Loads the long values of a row, and returns the row's stored value.
    async fn load_long_values(&mut self, row: &[Datum]) -> SqlResult<Bytes> {
        let mut last_id = match self.last_value_id {
            Some(id) => id,
            None => ValueId { writer_ts: self.client.timestamp().await?, serial: first_serial(&self.client) },
        };
        let new_id = || {
            last_id.serial += 1;
            last_id
        };
        let (stored_value, writes) = self.target.codec.stored_value(row, self.xmin, &Pointers::NONE, new_id)?;
        self.last_value_id = Some(last_id);

        for value in writes.new_values {
            for (key, chunk) in value.into_chunks(self.target.table.storage_id) {
                if self.chunks.push(&key, &chunk) {
                    self.chunks.advance().await?;
                }
            }
        }
        Ok(stored_value)
    }

    /// Ingests the remaining rows and index entries. Waits until all are ingested, but not until the stores have built
    /// the columnar cache for the last rows.
    pub async fn finish(&mut self) -> SqlResult<()> {
        if let Some(recorder) = &mut self.recorder {
            recorder.flush().await?;
        }

        let chunks = self.last_value_id.is_some().then_some(&mut self.chunks);
        let loaders = std::iter::once(&mut self.rows).chain(&mut self.indexes).chain(chunks);
        let loads = Vec::from_iter(loaders.map(Loader::finish));
        join_all(loads).await.into_iter().collect::<SqlResult<()>>()?;

        self.cache_warmer.loading_to = self.rows.last_key().map(prefix_end);
        self.cache_warmer.pending_build = None;
        self.cache_warmer.request_build(&self.client, &self.target.table, self.rows.last_key()).await;
        Ok(())
    }
}

/// Chooses the error to report after loading a secondary index has failed with `of_index`. A duplicate index entry may
/// be caused by a duplicate primary key, so in that case the primary key violation is reported instead.
async fn prefer_primary_key_error(rows: &mut Loader, of_index: SqlError) -> SqlError {
    match of_index.sqlstate {
        SqlState::UNIQUE_VIOLATION => rows.finish().await.err().unwrap_or(of_index),
        _ => of_index,
    }
}
