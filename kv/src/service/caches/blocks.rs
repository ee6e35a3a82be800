//! Serves scans from cached column blocks, and builds missing blocks. [`crate::caches::blocks`] has the logic without
//! I/O.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp,
    wire::{RegionError, ScanRequest},
};
use raftstore::RegionSnapshot;

use crate::{
    Reply,
    caches::blocks::{Block, BlockCache, BlockLookup, BlockRead, BlockView, DeltaRead},
    planted::Planted,
    service::{
        read::get::{page_reply, scan_error_reply},
        request::RequestContext,
    },
    storage::mvcc::{MvccError, scan::PageEnd},
};

/// Records the writes to a key range while a scan builds a column block for it. Dropping it stops the recording.
pub(in crate::service) struct BlockBuildWriteRecorder<'a> {
    cache: &'a Mutex<BlockCache>,
    id: u64,
}

impl Drop for BlockBuildWriteRecorder<'_> {
    fn drop(&mut self) {
        self.cache.lock().unwatch(self.id);
    }
}

impl RequestContext<'_> {
    /// Starts to record the keys that are written in `range`, so that a column block built by this scan misses none.
    /// Returns `None` if the scan cannot use column blocks. Call it before taking the snapshot.
    pub(in crate::service) fn watch_writes(
        &self,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Option<BlockBuildWriteRecorder<'_>> {
        if request.pushdown.is_empty() || request.limit != 0 || request.reverse {
            return None;
        }
        let cache = &self.inner.caches.blocks;
        Some(BlockBuildWriteRecorder { cache, id: cache.lock().watch(range) })
    }

    /// Serves a request that only warms the cache: builds the column block at the start of `range`, if there is spare
    /// memory. The reply has no rows, so any replica may do this, even a lagging one.
    pub(in crate::service) async fn warm_column_block(
        &self,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Reply, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        let is_useful = {
            let mut cache = self.inner.caches.blocks.lock();
            // A query that has caught up builds the remaining blocks itself, and should get the CPU for that.
            cache.has_spare_room() && !cache.is_being_built(&range.start)
        };
        if !is_useful {
            return Ok(page_reply(PageEnd::Done, 0, Vec::new()));
        }
        if let Err(refusal) = self.reject_future_ts(read_ts).await? {
            return Ok(scan_error_reply(refusal));
        }

        // Writes are recorded from before the snapshot on, so that the cache knows which keys the block lacks.
        let watch = self.watch_writes(range, request);
        let snapshot = self.snapshot_for_cache_warming(range).await?;
        // Garbage collection must not have removed a version that the block needs.
        if let Err(refusal) = self.check_safe_point(read_ts).await? {
            return Ok(scan_error_reply(refusal));
        }
        Ok(Reply { chunk: None, ..self.scan_page_via_blocks(watch, &snapshot, range, request) })
    }

    /// Returns a snapshot from which to fill a cache for `range`. If the request allows any replica, it may be stale.
    pub(in crate::service) async fn snapshot_for_cache_warming(
        &self,
        range: &KeyRange,
    ) -> Result<RegionSnapshot, RegionError> {
        // Timestamp zero accepts the replica's state however far it lags.
        let stale_snapshot = if self.allows_follower_read {
            self.inner.store.past_snapshot(&self.addressed_region, Timestamp::ZERO)
        } else {
            None
        };
        let snapshot = match stale_snapshot {
            Some(snapshot) => snapshot,
            None => self.snapshot().await?,
        };
        if !snapshot.region.range.covers(range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        Ok(snapshot)
    }

    /// Returns the first page of scan results for `range`. Uses the cache of column blocks if `watch` is set (see
    /// `watch_writes`), and otherwise scans the engine. A nearest-neighbour search uses the cache of graphs instead.
    pub(in crate::service) fn scan_page_via_blocks(
        &self,
        watch: Option<BlockBuildWriteRecorder<'_>>,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Reply {
        if let Some(search) = &request.nearest {
            return self.nearest_neighbour_page(snapshot, range, request, search);
        }

        let Some(watch) = watch else { return self.scan_engine_page(snapshot, range, request) };
        let page = self.read_page_from_block(&watch, snapshot, range, request);
        drop(watch);
        match page {
            Ok(Some(page)) => page,
            // Fall back to the engine, even after a decoding error. That may be in a column that this request does not
            // need.
            Ok(None) | Err(MvccError::Pushdown(_)) => self.scan_engine_page(snapshot, range, request),
            Err(fault) => scan_error_reply(fault.into()),
        }
    }

    /// Reads one page of scan results from a column block (cached rows in columnar form), building the block if needed.
    /// Returns `None` if the caller has to scan the engine instead.
    fn read_page_from_block(
        &self,
        watch: &BlockBuildWriteRecorder<'_>,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Option<Reply>, MvccError> {
        let Some(scan) = &self.inner.pushdown_scan else { return Ok(None) };
        let read = BlockRead { snapshot: &*snapshot.engine, scan: &**scan, ts: Timestamp(request.read_ts) };
        let view = self.find_or_build_block(watch, &read, &snapshot.region.range, range, request)?;
        let Some(BlockView { block, delta: cached_delta, mut outdated_keys }) = view else { return Ok(None) };
        // A rebuilt block can be shorter than the old one, and so may not reach the requested range.
        let Some(part) = block.range.intersect(range) else { return Ok(None) };

        // The delta layer has the rows that are newer than the block. Bring it up to the read's timestamp.
        outdated_keys.retain(|key| part.contains(key));
        let bypassed_locks = self.locks_bypassed_by(request);
        let delta_read = if self.inner.planted_bug.has(Planted::DeltaFromTheFuture) && outdated_keys.is_empty() {
            DeltaRead::Layer(Arc::clone(&cached_delta))
        } else {
            match cached_delta.refresh(&read, (&part, &block.spec), outdated_keys, &bypassed_locks) {
                // The block cannot take a newer row. Without it, a scan of other columns can build one that does.
                Err(MvccError::Pushdown(_)) => DeltaRead::TooLarge,
                outcome => outcome?,
            }
        };
        let delta = match delta_read {
            DeltaRead::Layer(delta) => delta,
            DeltaRead::Locked(lock) => return Ok(Some(page_reply(PageEnd::Locked(lock), 0, Vec::new()))),
            DeltaRead::TooLarge => {
                watch.cache.lock().remove_in(&part);
                return Ok(None);
            }
        };

        // A request that only warms the cache gets no rows, so none are assembled.
        let (chunk, rows) = if request.keys_only {
            (None, 0)
        } else {
            let (chunk, rows) = block.page(&read, &part, (&request.pushdown, &request.wanted), &delta)?;
            (Some(chunk), rows)
        };

        let now = self.inner.clock.now();
        let limits = watch.cache.lock().limits();
        // A scan of part of the block, or at an old timestamp, knows less than the cache.
        if part == block.range && !cached_delta.is_newer_than(read.ts) {
            if delta.needs_merge(limits) {
                self.try_cache_block(watch, block.merge(&read, &delta)?);
            } else if !Arc::ptr_eq(&delta, &cached_delta) {
                watch.cache.lock().offer_delta(watch.id, &block, &delta, now);
                self.inner.caches.rebalance_memory();
            }
        }

        if !request.keys_only {
            watch.cache.lock().note_scan(&part.start, now);
        }
        let end = if part.end == range.end { PageEnd::Done } else { PageEnd::More(part.end) };
        Ok(Some(Reply { chunk, ..page_reply(end, rows, Vec::new()) }))
    }

    /// Returns the block at the start of `range` with the columns that `request` needs. Returns `None` if the cached
    /// block is too new for the read, or if the range has too many locks and newer versions for a block.
    fn find_or_build_block(
        &self,
        watch: &BlockBuildWriteRecorder<'_>,
        read: &BlockRead<'_>,
        region_range: &KeyRange,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Option<BlockView>, MvccError> {
        let planted_bug = &self.inner.planted_bug;
        let limits = watch.cache.lock().limits();
        let build =
            |range, spec| Ok(Block::build(read, &range, spec, limits)?.map(|new| self.try_cache_block(watch, new)));

        let lookup = watch.cache.lock().find(range, self.inner.clock.now());
        let view = match lookup {
            BlockLookup::Gap(gap) => return build(gap, request.pushdown.clone()),
            BlockLookup::Block(view) if view.block.ts > read.ts => return Ok(None),
            BlockLookup::Block(view) => view,
        };

        // A block that lacks some of the requested columns is rebuilt with both its own and those.
        match read.scan.widen(&view.block.spec, &request.pushdown).map_err(MvccError::Pushdown)? {
            // The region may have been split since the block was built, so the wider block is clipped to the region.
            Some(wider) => build(view.block.range.intersect(region_range).unwrap_or_else(|| range.clone()), wider),
            // The next two arms are deliberate bugs, which the tests must detect.
            None if planted_bug.has(Planted::StaleBlock) => Ok(Some(BlockView { outdated_keys: Vec::new(), ..view })),
            None if planted_bug.has(Planted::SkipNewerRows) && view.block.rules_out(&request.wanted) => {
                Ok(Some(BlockView { delta: Arc::default(), outdated_keys: Vec::new(), ..view }))
            }
            None => Ok(Some(view)),
        }
    }

    /// Offers a new block, with the keys for which it may be outdated, to the cache.
    fn try_cache_block(
        &self,
        watch: &BlockBuildWriteRecorder<'_>,
        (block, outdated_keys): (Block, Vec<Bytes>),
    ) -> BlockView {
        let block = Arc::new(block);
        watch.cache.lock().offer(watch.id, &block, &outdated_keys, self.inner.clock.now());
        self.inner.caches.rebalance_memory();
        BlockView { block, delta: Arc::default(), outdated_keys }
    }
}
