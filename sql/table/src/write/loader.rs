//! Loads the keys of one table or index, which may arrive in any order, as non-overlapping files.
//!
//! ```text
//!   keys ascend       chunk ─► ingested, while the next chunk is gathered
//!   any other order   chunk ─► sorted run in a temporary file;  at the end: merged ─► chunks ─► ingested
//! ```
//!
//! Overlapping SST files would make every replica compact them repeatedly. So the SQL node sorts the keys once, with an
//! external merge sort. The merge reads its input by forecasting (Knuth, vol. 3, 5.4.6).

use std::sync::Arc;

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;
use kv::{Client, SortedRun, SortedRunBuilder};

use super::Target;
use crate::spill::{Extent, SpillFile, SpillSpace};

/// The maximum size, in bytes, of a chunk of keys that is sorted in memory. It is limited because the statement cannot
/// be cancelled during that sort.
pub const CHUNK_BYTES: usize = 12 << 20;
/// Number of pieces into which each sorted run of the external sort is cut. The merge holds one piece of each run in
/// memory, so about this many runs can be merged at a time.
const PIECES: usize = 256;

/// Loads keys into a range that no other transaction reads yet. After a failure the loaded keys remain.
pub struct Loader {
    client: Client,
    target: Arc<Target>,
    space: SpillSpace,
    rejects_duplicates: bool,
    chunk_bytes: usize,
    chunk: SortedRunBuilder,
    /// The last key pushed, or `None` once a key has arrived out of order.
    last_key: Option<Vec<u8>>,
    spilled_runs: Option<Runs>,
    /// The running request that ingests a chunk of keys into the stores. Requests run one at a time, so that the stores
    /// can check each chunk for duplicates against all earlier chunks.
    pending_load: Option<BoxFuture<'static, Result<(), kv::Error>>>,
}

/// Converts a KV error of a bulk load to an SQL error. A duplicate key becomes a unique violation (23505).
fn to_sql_error(target: &Target, error: kv::Error) -> SqlError {
    match error {
        kv::Error::AlreadyExists { key } => target.duplicate_key(&key),
        other => other.into(),
    }
}

impl Loader {
    /// Creates a loader that ingests keys in chunks of `chunk_bytes`, and uses up to four times that much memory. With
    /// `distinct`, duplicate keys are detected across all chunks, not only among keys that are sorted together.
    pub fn new(client: Client, target: Arc<Target>, space: SpillSpace, distinct: bool, chunk_bytes: usize) -> Self {
        let (chunk, last_key) = (SortedRunBuilder::default(), Some(Vec::new()));
        Loader {
            client,
            target,
            space,
            rejects_duplicates: distinct,
            chunk_bytes,
            chunk,
            last_key,
            spilled_runs: None,
            pending_load: None,
        }
    }

    /// Returns the last key pushed, or `None` once a key has arrived out of order.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.last_key.as_deref()
    }

    /// Adds a key and its value. Returns true if the chunk is full, and the caller must call [`Loader::advance`].
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        match &mut self.last_key {
            Some(last) if **last < *key => key.clone_into(last),
            unordered => *unordered = None,
        }
        self.chunk.push(key, value);
        self.chunk.bytes() >= self.chunk_bytes
    }

    /// Flushes the buffered chunk of keys. If all keys so far arrived in ascending order, the chunk is sent to the
    /// stores. Otherwise it is sorted and written to a temporary file, to be merged later.
    ///
    /// Fails with 23505 for a duplicate key, and with 53100 if the temporary file cannot grow.
    pub async fn advance(&mut self) -> SqlResult<()> {
        let chunk = std::mem::take(&mut self.chunk);
        if self.last_key.is_some() {
            return self.load_chunk(chunk).await;
        }
        let run = chunk.sort().map_err(|error| to_sql_error(&self.target, error))?;
        let runs = match &mut self.spilled_runs {
            Some(runs) => runs,
            none => none.insert(Runs::new(&self.space)?),
        };
        runs.add(run, self.chunk_bytes / PIECES)?;
        // Each sorted run adds to the memory that the final merge needs. Once that reaches `chunk_bytes`, merge and
        // ingest the runs collected so far. This also limits the size of the temporary file.
        if runs.merge_bytes >= self.chunk_bytes { self.load_runs().await } else { Ok(()) }
    }

    /// Loads the remaining keys, and waits for all loads. Fails as [`Loader::advance`] does.
    pub async fn finish(&mut self) -> SqlResult<()> {
        if self.spilled_runs.is_some() {
            self.advance().await?;
            self.load_runs().await?;
        }
        let chunk = std::mem::take(&mut self.chunk);
        self.load_chunk(chunk).await?;
        self.load_chunk(SortedRunBuilder::default()).await
    }

    async fn load_runs(&mut self) -> SqlResult<()> {
        let Some(runs) = self.spilled_runs.take() else { return Ok(()) };
        let (mut merge, target) = (runs.merge(), Arc::clone(&self.target));
        while let Some(chunk) = merge.next(self.chunk_bytes, |error| to_sql_error(&target, error))? {
            self.load_chunk(chunk).await?;
        }
        Ok(())
    }

    /// Waits until the stores have ingested the previous chunk of keys, then starts ingesting `chunk` unless it is
    /// empty.
    async fn load_chunk(&mut self, chunk: SortedRunBuilder) -> SqlResult<()> {
        if let Some(loading) = self.pending_load.take() {
            loading.await.map_err(|error| to_sql_error(&self.target, error))?;
        }
        self.pending_load = (!chunk.is_empty()).then(|| self.client.load_in_background(chunk, self.rejects_duplicates));
        Ok(())
    }
}

/// A part of a sorted run in the temporary file.
struct RunSegment {
    first_key: Bytes,
    extent: Extent,
}

/// Sorted runs in one temporary file.
struct Runs {
    file: SpillFile,
    segments: Vec<RunSegment>,
    /// The memory, in bytes, that merging these runs may need besides its output. The merge holds at most one piece of
    /// each run, so this is the sum of each run's largest piece.
    merge_bytes: usize,
}

impl Runs {
    fn new(space: &SpillSpace) -> SqlResult<Runs> {
        Ok(Runs { file: space.file()?, segments: Vec::new(), merge_bytes: 0 })
    }

    fn add(&mut self, mut run: SortedRun, piece_bytes: usize) -> SqlResult<()> {
        let mut largest = 0;
        while let Some(first_key) = run.first_key().map(Bytes::copy_from_slice) {
            let (piece, rest) = run.split(|_, bytes| bytes <= piece_bytes);
            self.segments.push(RunSegment { first_key, extent: self.file.append(piece.bytes())? });
            (largest, run) = (largest.max(piece.bytes().len()), rest);
        }
        self.merge_bytes += largest;
        Ok(())
    }

    fn merge(mut self) -> RunMerger {
        self.segments.sort_unstable_by(|a, b| b.first_key.cmp(&a.first_key));
        RunMerger { file: self.file, unread_segments: self.segments, buffered_rows: SortedRunBuilder::default() }
    }
}

/// The state of an external merge sort's last phase, which yields the rows of all sorted runs in key order.
struct RunMerger {
    file: SpillFile,
    /// The pieces of the sorted runs that the merge has not read yet. The one with the smallest first key is last.
    unread_segments: Vec<RunSegment>,
    /// Rows that the merge has read but cannot output yet, because the unread part of some sorted run may have smaller
    /// keys.
    buffered_rows: SortedRunBuilder,
}

impl RunMerger {
    /// Returns the next chunk of merged rows, which may be empty, or `None` when all runs are consumed.
    fn next(
        &mut self,
        chunk_bytes: usize,
        refusal: impl Fn(kv::Error) -> SqlError,
    ) -> SqlResult<Option<SortedRunBuilder>> {
        if self.unread_segments.is_empty() {
            return Ok(None);
        }
        let mut rows = std::mem::take(&mut self.buffered_rows);
        while let Some(piece) = self.unread_segments.pop() {
            let mut packed = Vec::new();
            self.file.read(piece.extent, &mut packed)?;
            SortedRun::parse(packed.into())
                .map_err(SqlError::internal)?
                .rows()
                .for_each(|(key, value)| rows.push(key, value));
            if rows.bytes() >= chunk_bytes {
                break;
            }
        }
        let mut chunk = SortedRunBuilder::default();
        for (key, value) in rows.sort().map_err(refusal)?.rows() {
            let is_held = self.unread_segments.last().is_some_and(|next| *key >= *next.first_key);
            if is_held { &mut self.buffered_rows } else { &mut chunk }.push(key, value);
        }
        Ok(Some(chunk))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };

    use super::*;

    fn merged(runs: &[BTreeSet<u16>], piece_bytes: usize, chunk_bytes: usize) -> SqlResult<Vec<u16>> {
        let mut file = Runs::new(&SpillSpace::in_memory(0))?;
        for run in runs {
            let mut rows = SortedRunBuilder::default();
            run.iter().for_each(|key| rows.push(&key.to_be_bytes(), &key.to_le_bytes()));
            file.add(rows.sort()?, piece_bytes)?;
        }
        let (most_held, mut merge, mut keys) = (file.merge_bytes, file.merge(), Vec::new());
        while let Some(chunk) = merge.next(chunk_bytes, SqlError::from)? {
            assert!(merge.buffered_rows.bytes() <= most_held);
            keys.extend(chunk.sort()?.rows().map(|(_, value)| u16::from_le_bytes(value.try_into().unwrap())));
        }
        Ok(keys)
    }

    proptest! {
        #[test]
        fn chunks_ascend_and_every_duplicate_is_found(
            runs in vec(btree_set(0u16..2000, 0..30), 0..5),
            piece_bytes in 0usize..80,
            chunk_bytes in 0usize..200,
        ) {
            let all = BTreeSet::from_iter(runs.iter().flatten().copied());
            let is_distinct = all.len() == runs.iter().map(BTreeSet::len).sum::<usize>();
            prop_assert_eq!(merged(&runs, piece_bytes, chunk_bytes).ok(), is_distinct.then(|| Vec::from_iter(all)));
        }
    }
}
