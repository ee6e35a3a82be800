//! Serves scans from cached column blocks, and builds missing blocks. [`crate::blocks`] has the logic without I/O.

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
    blocks::{Block, BlockCache, BlockLookup, BlockRead, DeltaLayer},
    mvcc::{MvccError, scan::PageEnd},
    planted::Planted,
    service::{
        RequestContext,
        read::{bypassed_locks, page_reply, scan_error_reply},
    },
};

/// Records the writes to a key range while a scan builds a column block for it. Dropping it stops the recording.
pub(in crate::service) struct WriteWatch<'a> {
    cache: &'a Mutex<BlockCache>,
    id: u64,
}

impl Drop for WriteWatch<'_> {
    fn drop(&mut self) {
        self.cache.lock().unwatch(self.id);
    }
}

impl RequestContext<'_> {
    /// Starts to record the keys that are written in `range`, so that a column block built by this scan misses none.
    /// Returns `None` if the scan cannot use column blocks. Call it before taking the snapshot.
    pub(in crate::service) fn watch_writes(&self, range: &KeyRange, request: &ScanRequest) -> Option<WriteWatch<'_>> {
        let cache = &self.inner.caches.blocks;
        (!request.pushdown.is_empty() && request.limit == 0 && !request.reverse)
            .then(|| WriteWatch { cache, id: cache.lock().watch(range) })
    }

    /// Serves a request that only warms the cache: builds the column block at the start of `range`, if there is spare
    /// memory. The reply has no rows, so any replica may do this, even a lagging one.
    pub(in crate::service) async fn build_block(
        &self,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Reply, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        if !self.inner.caches.blocks.lock().has_spare_room() {
            return Ok(page_reply(PageEnd::Done, 0, Vec::new()));
        }
        if let Err(refused) = self.check_timestamp(read_ts).await? {
            return Ok(scan_error_reply(refused));
        }
        let watch = self.watch_writes(range, request);
        let snapshot = self.warm_up_snapshot(range).await?;
        if let Err(refused) = self.check_safe_point(read_ts).await? {
            return Ok(scan_error_reply(refused));
        }
        Ok(Reply { chunk: None, ..self.scan_page_via_blocks(watch, &snapshot, range, request) })
    }

    /// Returns a snapshot from which to fill a cache for `range`. If the request allows any replica, it may be stale.
    pub(in crate::service) async fn warm_up_snapshot(&self, range: &KeyRange) -> Result<RegionSnapshot, RegionError> {
        let of_any = self.any_replica.then(|| self.inner.store.past_snapshot(&self.target, Timestamp::ZERO));
        let snapshot = match of_any.flatten() {
            Some(snapshot) => snapshot,
            None => self.snapshot().await?,
        };
        if !snapshot.region.range.covers(range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        Ok(snapshot)
    }

    /// Returns the first page of scan results for `range`. Uses the cache of column blocks if `watch` is set (see
    /// `watch`), and otherwise scans the engine. A nearest-neighbour search uses the cache of graphs instead.
    pub(in crate::service) fn scan_page_via_blocks(
        &self,
        watch: Option<WriteWatch<'_>>,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Reply {
        if let Some(search) = &request.nearest {
            return self.nearest_page(snapshot, range, request, search);
        }
        match watch.map_or(Ok(None), |watch| self.block_page(&watch, snapshot, range, request)) {
            Ok(Some(page)) => page,
            // Fall back to the engine, even after a decoding error. That may be in a column that this request does not
            // need.
            Ok(None) | Err(MvccError::Pushdown(_)) => self.page(snapshot, range, request),
            Err(fault) => scan_error_reply(fault.into()),
        }
    }

    /// Reads one page of scan results from a column block (cached rows in columnar form), building the block if needed.
    /// Returns `None` if the caller has to scan the engine instead.
    fn block_page(
        &self,
        watch: &WriteWatch<'_>,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Option<Reply>, MvccError> {
        let Some(scan) = &self.inner.pushdown_scan else { return Ok(None) };
        let read = BlockRead { snapshot: &*snapshot.engine, scan: &**scan, ts: Timestamp(request.read_ts) };
        let now = self.inner.clock.now();
        let offer = |(block, changed): (Block, Vec<Bytes>)| {
            let block = Arc::new(block);
            watch.cache.lock().offer(watch.id, &block, &changed, now);
            self.inner.caches.rebalance();
            (block, changed)
        };
        let limits = watch.cache.lock().limits();
        let found = watch.cache.lock().find(range, now);
        let usable = match found {
            BlockLookup::Gap(gap) => Block::build(&read, &gap, request.pushdown.clone(), limits)?.map(offer),
            BlockLookup::Block(block, _) if block.ts > read.ts => None,
            BlockLookup::Block(block, changed) => {
                match scan.widen(&block.spec, &request.pushdown).map_err(MvccError::Pushdown)? {
                    Some(wider) => {
                        // The cached block lacks something that this scan needs, so rebuild it. The region may have
                        // been split since the block was built, so clip the block to the region.
                        let local_range =
                            block.range.intersect(&snapshot.region.range).unwrap_or_else(|| range.clone());
                        Block::build(&read, &local_range, wider, limits)?.map(offer)
                    }
                    None if self.inner.planted_bug.has(Planted::StaleBlock) => Some((block, Vec::new())),
                    None if self.inner.planted_bug.has(Planted::SkipNewerRows) && block.rules_out(&request.wanted) => {
                        Some((block, Vec::new()))
                    }
                    None => Some((block, changed)),
                }
            }
        };
        let Some((block, mut changed)) = usable else { return Ok(None) };
        // A rebuilt block can be shorter than the old one, and so may not reach the requested range.
        let Some(part) = block.range.intersect(range) else { return Ok(None) };
        changed.retain(|key| part.contains(key));
        let layer = match DeltaLayer::read(&read, &changed, &bypassed_locks(request.own, request.passed.clone()))? {
            Ok(Some(layer)) => layer,
            Ok(None) => {
                watch.cache.lock().remove_in(&part);
                return Ok(None);
            }
            Err(lock) => return Ok(Some(page_reply(PageEnd::Locked(lock), 0, Vec::new()))),
        };
        // A request that only warms the cache gets no rows, so none are assembled.
        let page = (!request.keys_only).then(|| block.page(&read, &part, (&request.pushdown, &request.wanted), &layer));
        let (chunk, rows) = page.transpose()?.unzip();
        if part == block.range && changed.len() > limits.rebuild_threshold() {
            offer(block.fold(&read, &layer)?);
        }
        if !request.keys_only {
            watch.cache.lock().note_scan(&part.start, now);
        }
        let end = if part.end == range.end { PageEnd::Done } else { PageEnd::More(part.end) };
        Ok(Some(Reply { chunk, ..page_reply(end, rows.unwrap_or(0), Vec::new()) }))
    }
}
