//! Loads the keys of one table or index, which may arrive in any order, as non-overlapping files.
//!
//! ```text
//!   keys ascend       part ─► ingested, while the next parts are gathered
//!   any other order   chunk ─► sorted, while the next is gathered ─► run;  at the end: merged ─► parts ─► ingested
//! ```
//!
//! Overlapping SST files would make every replica compact them repeatedly. So the SQL node sorts the keys once, with an
//! external merge sort. The merge reads its input by forecasting (Knuth, vol. 3, 5.4.6). Up to three runs are merged in
//! memory, and more go through a temporary file.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;
use kv::{Client, SortedRun, SortedRunBuilder};

use super::Target;
use crate::spill::{Extent, SpillFile, SpillSpace};
use memory::SessionMemory;

/// The maximum size, in bytes, of a chunk of keys that is sorted in memory. It is limited because the statement cannot
/// be cancelled during that sort.
pub const CHUNK_BYTES: usize = 12 << 20;
/// Number of pieces into which each sorted run of the external sort is cut. The merge holds one piece of each run in
/// memory, so about this many runs can be merged at a time.
pub(super) const PIECES: usize = 256;
/// The least and the greatest size of a part, which becomes one file, in bytes. The first parts are small, so that the
/// stores begin early. Later ones nearly fill a request, so that a large table has few files.
const PART_BYTES: (usize, usize) = (2 << 20, 5 << 20);
/// The maximum number of parts that the stores ingest at a time: while one is replicated, others' files are built.
const PARTS_IN_FLIGHT: usize = 3;
/// The most bytes that the stores ingest at a time.
pub(super) const BYTES_IN_FLIGHT: usize = PARTS_IN_FLIGHT * PART_BYTES.1;
/// A chunk that outgrows this many bytes gets all its memory at once.
const SMALL_BYTES: usize = 256 << 10;
/// A chunk takes at most the memory limit of the session's resource group divided by this number.
const CHUNKS_IN_GROUP_LIMIT: usize = 10;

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
    /// The sort of the previous chunk.
    pending_sort: Option<BoxFuture<'static, Result<SortedRun, kv::Error>>>,
    /// The only sorted chunk so far. With the second, both move to `spilled_runs`.
    first_run: Option<SortedRun>,
    spilled_runs: Option<Runs>,
    /// The running requests that ingest keys, oldest first. Their key ranges never overlap, so that the stores can
    /// check each for duplicates against all earlier keys.
    pending_loads: VecDeque<BoxFuture<'static, Result<(), kv::Error>>>,
    sent_bytes: usize,
    /// The memory of the session's transaction before the load, in bytes.
    transaction_bytes: i64,
}

/// Converts a KV error of a bulk load to an SQL error. A duplicate key becomes a unique violation (23505).
fn to_sql_error(target: &Target, error: kv::Error) -> SqlError {
    match error {
        kv::Error::AlreadyExists { key } => target.duplicate_key(&key),
        other => other.into(),
    }
}

impl Loader {
    /// Creates a loader that sorts keys in chunks of `chunk_bytes`, and uses about five times that much memory. With
    /// `distinct`, duplicate keys are detected across all chunks, not only among keys that are sorted together.
    pub fn new(client: Client, target: Arc<Target>, space: SpillSpace, distinct: bool, chunk_bytes: usize) -> Self {
        let affordable = space.group_limit().map(|limit| (limit / CHUNKS_IN_GROUP_LIMIT).max(SMALL_BYTES));
        let chunk_bytes = chunk_bytes.min(affordable.unwrap_or(usize::MAX));
        let transaction_bytes = space.session_memory().map_or(0, SessionMemory::net_bytes);
        Loader {
            transaction_bytes,
            client,
            target,
            space,
            rejects_duplicates: distinct,
            chunk_bytes,
            chunk: SortedRunBuilder::default(),
            last_key: Some(Vec::new()),
            pending_sort: None,
            first_run: None,
            spilled_runs: None,
            pending_loads: VecDeque::new(),
            sent_bytes: 0,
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
        let limit = if self.last_key.is_some() { self.part_bytes() } else { self.chunk_bytes };
        if self.chunk.bytes() >= SMALL_BYTES {
            self.chunk.reserve_for(limit);
        }
        self.chunk.bytes() >= limit
    }

    fn part_bytes(&self) -> usize {
        (self.sent_bytes / 4).clamp(PART_BYTES.0, PART_BYTES.1).min(self.chunk_bytes)
    }

    /// Flushes the buffered chunk of keys. If all keys so far arrived in ascending order, the chunk is sent to the
    /// stores. Otherwise it is sorted, to be merged later.
    ///
    /// Fails with 23505 for a duplicate key, and with 53100 if the temporary file or the database cannot grow.
    pub async fn advance(&mut self) -> SqlResult<()> {
        let chunk = std::mem::take(&mut self.chunk);
        if self.last_key.is_some() {
            return self.start_load(chunk, PARTS_IN_FLIGHT).await;
        }

        let previous = self.wait_for_sort().await?;
        self.uncharge_handed_off_keys();
        self.pending_sort = Some(self.client.sort_in_background(chunk));
        if self.first_run.is_none() && self.spilled_runs.is_none() {
            self.first_run = previous;
            return Ok(());
        }

        let runs = match &mut self.spilled_runs {
            Some(runs) => runs,
            none => none.insert(Runs::new(&self.space)?),
        };
        for run in self.first_run.take().into_iter().chain(previous) {
            runs.add(run, self.chunk_bytes / PIECES)?;
        }

        // Each sorted run adds to the memory that the final merge needs. Once that reaches `chunk_bytes`, merge and
        // ingest the runs collected so far. This also limits the size of the temporary file.
        if runs.merge_bytes >= self.chunk_bytes {
            self.load_runs(Vec::new()).await?;
        }
        Ok(())
    }

    /// Loads the remaining keys, and waits for all loads. Fails as [`Loader::advance`] does.
    pub async fn finish(&mut self) -> SqlResult<()> {
        if self.last_key.is_some() {
            self.advance().await?;
        } else {
            let mut runs = Vec::from_iter(self.first_run.take());
            runs.extend(self.wait_for_sort().await?);
            self.pending_sort = Some(self.client.sort_in_background(std::mem::take(&mut self.chunk)));
            runs.extend(self.wait_for_sort().await?);
            self.load_runs(runs).await?;
        }
        self.wait_for_loads(0).await
    }

    /// Other threads free the keys that are handed to them. The session's resource group would otherwise be charged for
    /// all keys of the load, and not only for the current chunk.
    fn uncharge_handed_off_keys(&self) {
        if let Some(session) = self.space.session_memory() {
            session.set_net_bytes(session.net_bytes().min(self.transaction_bytes));
        }
    }

    async fn wait_for_sort(&mut self) -> SqlResult<Option<SortedRun>> {
        let Some(sort) = self.pending_sort.take() else { return Ok(None) };
        sort.await.map(Some).map_err(|error| to_sql_error(&self.target, error))
    }

    /// Merges `runs` and the runs in the temporary file, and starts to ingest the result.
    async fn load_runs(&mut self, mut runs: Vec<SortedRun>) -> SqlResult<()> {
        // The earlier keys may lie between these.
        self.wait_for_loads(0).await?;

        let target = Arc::clone(&self.target);
        let refusal = |error| to_sql_error(&target, error);
        if let Some(mut file) = self.spilled_runs.take() {
            for run in runs {
                file.add(run, self.chunk_bytes / PIECES)?;
            }

            let mut merge = file.merge();
            while let Some(chunk) = merge.next(self.chunk_bytes, refusal)? {
                // Such a chunk is as large as two parts.
                self.start_load(chunk, PARTS_IN_FLIGHT.div_ceil(2)).await?;
            }
            return Ok(());
        }

        while runs.iter().any(|run| run.first_key().is_some()) {
            let part = SortedRunBuilder::merge_from(&mut runs, self.part_bytes()).map_err(refusal)?;
            self.start_load(part, PARTS_IN_FLIGHT).await?;
        }
        Ok(())
    }

    /// Starts to ingest `keys`, as one of at most `parallelism` running loads.
    async fn start_load(&mut self, keys: SortedRunBuilder, parallelism: usize) -> SqlResult<()> {
        if !keys.is_empty() {
            if let Err(refusal) = self.space.charge_bulk_load(keys.bytes()) {
                // The caller deletes the range next, so no load may still write to it.
                self.wait_for_loads(0).await?;
                return Err(refusal);
            }

            self.wait_for_loads(parallelism - 1).await?;
            self.sent_bytes += keys.bytes();
            self.uncharge_handed_off_keys();
            self.pending_loads.push_back(self.client.load_in_background(keys, self.rejects_duplicates));
        }
        Ok(())
    }

    /// Waits until at most `count` loads are running. After a failure it waits for all, so that none of them writes
    /// after the caller has deleted the range.
    async fn wait_for_loads(&mut self, count: usize) -> SqlResult<()> {
        let mut result = Ok(());
        while (self.pending_loads.len() > count || result.is_err())
            && let Some(load) = self.pending_loads.pop_front()
        {
            result = result.and(load.await);
        }
        result.map_err(|error| to_sql_error(&self.target, error))
    }
}

/// A part of a sorted run in the temporary file.
struct RunSegment {
    first_key: Bytes,
    extent: Extent,
}

/// Sorted runs in one temporary file.
pub(super) struct Runs {
    file: SpillFile,
    segments: Vec<RunSegment>,
    /// The memory, in bytes, that merging these runs may need besides its output. The merge holds at most one piece of
    /// each run, so this is the sum of each run's largest piece.
    pub(super) merge_bytes: usize,
}

impl Runs {
    pub(super) fn new(space: &SpillSpace) -> SqlResult<Runs> {
        Ok(Runs { file: space.file()?, segments: Vec::new(), merge_bytes: 0 })
    }

    pub(super) fn add(&mut self, mut run: SortedRun, piece_bytes: usize) -> SqlResult<()> {
        let mut largest = 0;
        while let Some(first_key) = run.first_key().map(Bytes::copy_from_slice) {
            let (piece, rest) = run.split(|_, bytes| bytes <= piece_bytes);
            self.segments.push(RunSegment { first_key, extent: self.file.append(piece.bytes())? });
            largest = largest.max(piece.bytes().len());
            run = rest;
        }
        self.merge_bytes += largest;
        Ok(())
    }

    pub(super) fn merge(mut self) -> RunMerger {
        self.segments.sort_unstable_by(|a, b| b.first_key.cmp(&a.first_key));
        RunMerger { file: self.file, unread_segments: self.segments, buffered_rows: SortedRunBuilder::default() }
    }
}

/// The state of an external merge sort's last phase, which yields the rows of all sorted runs in key order.
pub(super) struct RunMerger {
    file: SpillFile,
    /// The pieces of the sorted runs that the merge has not read yet. The one with the smallest first key is last.
    unread_segments: Vec<RunSegment>,
    /// Rows that the merge has read but cannot output yet, because the unread part of some sorted run may have smaller
    /// keys.
    buffered_rows: SortedRunBuilder,
}

impl RunMerger {
    /// Returns the next chunk of merged rows, which may be empty, or `None` when all runs are consumed.
    pub(super) fn next(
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
            let run = SortedRun::parse(packed.into()).map_err(SqlError::internal)?;
            for (key, value) in run.rows() {
                rows.push(key, value);
            }
            if rows.bytes() >= chunk_bytes {
                break;
            }
        }

        let mut chunk = SortedRunBuilder::default();
        for (key, value) in rows.sort().map_err(refusal)?.rows() {
            // An unread segment may still have a smaller key.
            let must_wait = self.unread_segments.last().is_some_and(|next| *key >= *next.first_key);
            let destination = if must_wait { &mut self.buffered_rows } else { &mut chunk };
            destination.push(key, value);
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
            for key in run {
                rows.push(&key.to_be_bytes(), &key.to_le_bytes());
            }
            file.add(rows.sort()?, piece_bytes)?;
        }

        let max_buffered_bytes = file.merge_bytes;
        let mut merge = file.merge();
        let mut keys = Vec::new();
        while let Some(chunk) = merge.next(chunk_bytes, SqlError::from)? {
            assert!(merge.buffered_rows.bytes() <= max_buffered_bytes);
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
