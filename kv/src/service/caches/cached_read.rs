//! Reads that this node's own gateway makes in the row cache, by a function call instead of a request.
//!
//! Such a read takes the steps of a leader read or of a follower read. Wherever those would wait or use the engine, it
//! gives up, and the client sends an ordinary request.
//!
//! A follower may use the cache because the cache follows every write of the engine before that counts as applied.
//! The cache may be ahead of the read's timestamp. It then has a lock or a newer version of a changed key, and does not
//! answer for that key.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use proto::{KeyRange, Region, Timestamp};
use raftstore::{RegionSnapshot, Target};

use crate::{
    CachedPage, CachedRead, CachedReadCounts, PackedRows, Service,
    caches::row_cache::{SHORT_SCAN_ROWS, ScanStop},
    concurrency::memory_locks::{ConcurrencyManager, InFlight},
    planted::Planted,
    service::request::RequestContext,
    storage::{mvcc::Reader, packed},
};

/// A page of a scan ends once it has this many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// The initial capacity of a page's buffer: a few dozen index entries.
const INITIAL_BUFFER_BYTES: usize = 1024;

impl Service {
    /// Returns the values of `keys` in their order, or `None` unless the row cache knows them all.
    pub fn get_cached(&self, read: CachedRead, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        let region = self.region_if_cache_readable(read, |writes| writes.in_flight_on(keys, read.ts))?;
        if !keys.iter().all(|key| region.range.contains(key)) {
            return None;
        }

        let cache = self.inner.caches.rows.read();
        let values = match keys {
            [key] => cache.value_at(key, read.ts).map(|value| vec![value]),
            _ => cache.values_at(keys, read.ts).collect(),
        };
        drop(cache);

        let values = values?;
        self.validate_cached_read(read, &self.cached_reads().follower_gets).then_some(values)
    }

    /// Returns up to `limit` rows from the start of `span`, or from its end if `reverse`. Returns `None` unless the row
    /// cache has all those rows, and `limit` is from 1 to [`SHORT_SCAN_ROWS`].
    pub fn scan_cached(&self, read: CachedRead, span: &KeyRange, limit: usize, reverse: bool) -> Option<CachedPage> {
        if !(1..=SHORT_SCAN_ROWS).contains(&(limit as u64)) {
            return None;
        }
        let region = self.region_if_cache_readable(read, |writes| writes.in_flight_in(span, read.ts))?;
        if !region.range.covers(span) {
            return None;
        }

        let cache = &self.inner.caches.rows;
        let mut rest = Some(span.clone());
        let mut buffer = Vec::with_capacity(INITIAL_BUFFER_BYTES);
        let mut rows = 0;
        let has_room = |rows: usize, buffer: &[u8]| rows < limit && buffer.len() < PAGE_BYTES;
        while let Some(range) = rest.as_mut().filter(|_| has_room(rows, &buffer)) {
            let stop = cache.read().scan(range, read.ts, reverse, |key, value| {
                let fits = has_room(rows, &buffer);
                if fits {
                    packed::append_row(&mut buffer, key, value);
                    rows += 1;
                }
                fits
            });
            // The cache stops at the end of each segment, at many deleted keys (which are pruned), and at keys that it
            // does not know. The last case is a miss, unless the page is full anyway.
            match stop {
                ScanStop::Border if !range.is_empty() => {}
                ScanStop::Border | ScanStop::End => rest = None,
                ScanStop::Tombstones(key) => cache.write().prune(&key, read.ts),
                ScanStop::Unknown(_) | ScanStop::Gap if !has_room(rows, &buffer) => {}
                ScanStop::Unknown(_) | ScanStop::Gap => return None,
            }
        }

        // The cache is no snapshot, so the leadership and the GC safe point are checked again after the read.
        if !self.validate_cached_read(read, &self.cached_reads().follower_scans) {
            return None;
        }
        Some((PackedRows::new(buffer, rows), rest))
    }

    /// Returns the counters of the reads that the row cache has answered without a request.
    pub fn cached_reads(&self) -> &CachedReadCounts {
        &self.inner.caches.cached_read_counts
    }

    /// Returns the region if this store has every write of it that is visible at the read's timestamp, and no further
    /// one can follow. `in_flight` finds an unfinished write of the keys to be read.
    fn region_if_cache_readable(
        &self,
        read: CachedRead,
        in_flight: impl FnOnce(&ConcurrencyManager) -> Option<InFlight>,
    ) -> Option<Arc<Region>> {
        let inner = &*self.inner;
        // In a request, timestamp zero asks for the newest version, which is ordered with writes in another way.
        if read.ts == Timestamp::ZERO || !inner.caches.is_row_cache_enabled() {
            return None;
        }

        // A leader raises `max_ts` before it looks for writes in flight. For a follower, the read barrier has done
        // both.
        if read.read_index.is_none() && !inner.planted_bug.has(Planted::CachedWithoutMaxTs) {
            if !inner.pd_time_estimator.is_plausible(read.ts) {
                return None;
            }
            inner.concurrency.raise(read.ts);
            if in_flight(&inner.concurrency).is_some() {
                return None;
            }
        }
        self.readable_region(read)
    }

    /// Returns the region if this store holds its lease, or, as a follower, has applied the read index.
    fn readable_region(&self, read: CachedRead) -> Option<Arc<Region>> {
        let inner = &*self.inner;
        let Some(index) = read.read_index else { return inner.store.leased(&read.target) };
        let (view, applied) = inner.store.applied(&read.target)?;
        (applied >= index || inner.planted_bug.has(Planted::ReadBelowReadIndex)).then(|| Arc::clone(&view.region))
    }

    /// Returns whether a finished read is valid: the replica can still serve it, and garbage collection cannot have
    /// removed a version that it had to see. Counts a follower's valid read in `follower_count`.
    fn validate_cached_read(&self, read: CachedRead, follower_count: &AtomicU64) -> bool {
        if self.readable_region(read).is_none() || !self.inner.safe_point_lease.accepts_ts(read.ts) {
            return false;
        }

        let count = if read.read_index.is_some() { follower_count } else { &self.cached_reads().leader_reads };
        count.fetch_add(1, Ordering::Relaxed);
        if read.read_index.is_some() {
            self.inner.follower_read_counters.served.fetch_add(1, Ordering::Relaxed);
        }
        true
    }
}

/// The cached value of each key of a read: `Some(None)` if it has no row, `None` if the row cache does not know.
pub(crate) type CachedRowValues = Vec<Option<Option<Bytes>>>;

impl RequestContext<'_> {
    /// Looks up `keys` at `ts` in the row cache. The caller must first wait for in-flight writes (`prepare_read`) and
    /// check the leader lease, or the values may be stale.
    pub(crate) fn cached_values(&self, keys: &[Bytes], ts: Timestamp) -> CachedRowValues {
        let ts = if self.inner.planted_bug.has(Planted::CachedFromTheFuture) { Timestamp::MAX } else { ts };
        let Some(cache) = self.inner.caches.rows_if_enabled() else { return vec![None; keys.len()] };
        let values = Vec::from_iter(cache.values_at(keys, ts));
        self.inner.caches.record_row_cache_try(values.iter().all(Option::is_some));
        values
    }

    /// Returns a reader for the sorted `keys` that uses the row cache where it can. The caller must hold their latches,
    /// so that the cache agrees with `snapshot`.
    pub(crate) fn cached_reader_under_latches<'s>(&self, snapshot: &'s RegionSnapshot, keys: &[Bytes]) -> Reader<'s> {
        let Some(cache) = self.inner.caches.rows_if_enabled() else { return Reader::for_keys(&*snapshot.engine, keys) };
        let states = keys.iter().zip(cache.latest_of_each(keys));
        let mut latest_states =
            Vec::from_iter(states.filter_map(|(key, latest)| latest.map(|latest| (key.clone(), latest))));
        drop(cache);

        // Use the cached state only while this store has the leader lease in the snapshot's term. A later leader could
        // write these keys without taking this store's latches.
        if !latest_states.is_empty()
            && self.inner.store.leased(&Target { term: Some(snapshot.term), ..self.addressed_region }).is_none()
        {
            latest_states.clear();
        }

        let engine_keys: &[Bytes] = if latest_states.len() == keys.len() { &[] } else { keys };
        Reader::for_keys(&*snapshot.engine, engine_keys).knowing(latest_states)
    }
}
