//! Fills the row cache in the background after reads have missed it.
//!
//! ```text
//!   read ── miss ──► queue ──► one blocking task ──► read-ahead in the index, then the segments of the missed keys
//! ```
//!
//! The cache is loaded in segments (small key ranges). Loading one costs as much as ten uncached reads, so no request
//! waits for it. Loading in key order is far cheaper per row than loading after each miss. So while the cache has spare
//! memory, each miss also reads ahead several segments, like InnoDB's read-ahead.
//!
//! A panic may leave the cache half updated, so it empties the cache. After a pause, the next miss starts the task
//! again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use proto::{KeyRange, LogIndex, Timestamp, keyspace};
use raftstore::{RegionSnapshot, Target};

use super::state::{CacheMiss, Caches, FillQueue};
use crate::{
    Clock, RegionStore, Spawn,
    caches::row_cache::{LARGEST_VALUE_BYTES, Segment},
    runtime::supervisor::contain_panic,
    service::{request::RequestContext, state::SharedServiceState},
};

/// The name under which the task's failures are reported.
const TASK_NAME: &str = "row cache";
/// How long no miss is loaded after a panic.
const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(1);
/// Maximum number of queued misses. Further ones are dropped: a frequently read key will miss again.
const MAX_QUEUED_MISSES: usize = 64;
/// Maximum number of cache misses of one request that may cause keys to be loaded into the row cache.
pub(in crate::service) const MAX_FILLS_PER_REQUEST: usize = 4;
/// The number of row cache segments that are read ahead for one miss: about a millisecond of work.
const READ_AHEAD_SEGMENTS: usize = 32;
/// Maximum number of segments (key ranges) that one miss loads into the row cache. It is high because a scan may have
/// stepped over very many deleted rows, and all of them should be cached.
const MAX_SEGMENTS_PER_MISS: usize = 2048;

impl CacheMiss {
    /// Returns a snapshot from which the missed keys can be loaded.
    fn snapshot(&self, store: &dyn RegionStore) -> Option<RegionSnapshot> {
        if self.is_follower_read {
            store.applied_snapshot(&self.addressed_region, LogIndex(0))
        } else {
            store.try_snapshot(&self.addressed_region)?.ok()
        }
    }
}

impl RequestContext<'_> {
    /// Queues the rows of a point read for loading into the row cache, unless they are cached or too large. `rows` has
    /// each key with the length of its value.
    pub(in crate::service) fn queue_rows_for_caching<'r>(&self, rows: impl Iterator<Item = (&'r Bytes, usize)>) {
        let small_rows = rows.filter(|(_, bytes)| *bytes <= LARGEST_VALUE_BYTES);
        for (key, _) in small_rows.take(MAX_FILLS_PER_REQUEST) {
            self.queue_span_for_caching(key, key, Timestamp::ZERO);
        }
    }

    /// Queues the keys from `first` to `last` to be loaded into the row cache, after a short scan has read them from
    /// the engine.
    pub(in crate::service) fn queue_span_for_caching(&self, first: &[u8], last: &[u8], read_ts: Timestamp) {
        self.inner.queue_cache_fill(self.addressed_region, first, last, read_ts, self.read_index.is_some());
    }
}

impl SharedServiceState {
    /// Queues the uncached keys from `first` to `last` for loading into the row cache, and starts the task that loads
    /// them unless it is running. Drops the miss if the cache declines it or the queue is full.
    pub(super) fn queue_cache_fill(
        &self,
        target: Target,
        first: &[u8],
        last: &[u8],
        read_ts: Timestamp,
        is_follower: bool,
    ) {
        let Some(cache) = self.caches.rows_if_enabled() else { return };
        let Some(first) = cache.first_missing(first, last).filter(|_| cache.admits_miss()) else { return };
        drop(cache);

        let mut queue = self.caches.fill_queue.lock();
        if queue.misses.len() < MAX_QUEUED_MISSES {
            let last = Bytes::copy_from_slice(last);
            queue.misses.push_back(CacheMiss {
                addressed_region: target,
                first_key: first,
                last_key: last,
                read_ts,
                is_follower_read: is_follower,
            });
        }

        if !queue.is_task_running {
            queue.is_task_running = true;
            drop(queue);
            let caches = Arc::clone(&self.caches);
            let store = Arc::clone(&self.store);
            let clock = Arc::clone(&self.clock);
            let spawner = Arc::clone(&self.spawner);
            let drain = move |caches: &Caches| drain_fill_queue(caches, &*store);
            self.spawner.offload(Box::new(move || run_fill_task(&caches, &*clock, &*spawner, drain)));
        }
    }
}

/// Runs `drain`. If that panics, empties the row cache, and lets a miss start the task again after a pause.
fn run_fill_task(caches: &Arc<Caches>, clock: &dyn Clock, spawner: &dyn Spawn, drain: impl FnOnce(&Caches)) {
    let outcome = contain_panic(spawner.supervisor(), TASK_NAME, async { drain(caches) }).now_or_never();
    if outcome == Some(Ok(())) {
        return;
    }

    caches.rows.write().forget(&KeyRange::default());
    let caches = Arc::clone(caches);
    let pause = clock.sleep(PAUSE_AFTER_PANIC);
    spawner.spawn(pause.map(move |()| *caches.fill_queue.lock() = FillQueue::default()).boxed());
}

/// Loads the keys of the queued misses into the row cache, until the queue is empty.
fn drain_fill_queue(caches: &Caches, store: &dyn RegionStore) {
    // The task ends under the queue's lock, so a miss that is queued later starts a new one.
    let next_miss = || {
        let mut queue = caches.fill_queue.lock();
        queue.is_task_running = !queue.misses.is_empty();
        queue.misses.pop_front()
    };

    while let Some(miss) = next_miss() {
        // Let the row cache use the memory that the other caches do not need now.
        caches.rebalance_memory();
        let region = if miss.is_follower_read {
            store.applied(&miss.addressed_region).map(|(view, _)| Arc::clone(&view.region))
        } else {
            store.leased(&miss.addressed_region)
        };
        if let Some(region) = region {
            let fill = CacheFill { caches, store, miss: &miss, region_range: &region.range };
            fill.prefetch_neighbours();
            fill.load_missed_keys();
        }
    }
}

/// The state for loading the keys of one cache miss into the row cache. Engine errors are ignored here, because reads
/// of those keys report them.
struct CacheFill<'a> {
    caches: &'a Caches,
    store: &'a dyn RegionStore,
    miss: &'a CacheMiss,
    region_range: &'a KeyRange,
}

impl CacheFill<'_> {
    /// Prefetches neighbouring rows into the row cache while it has spare memory. Starts at the beginning of the
    /// uncached range around the missed key, and stays within that key's index.
    fn prefetch_neighbours(&self) -> Option<()> {
        let cache = &self.caches.rows;
        let first = &self.miss.first_key;
        let (space, table, index, _) = keyspace::split_prefix(first)?;
        let bounds = keyspace::index_range(space, table, index).intersect(self.region_range)?;
        let mut start = cache.read().gap_before(first)?.intersect(&bounds)?.start;

        for _ in 0..READ_AHEAD_SEGMENTS {
            let cache = cache.read();
            if cache.first_missing(&start, &start).is_none() || !cache.has_spare_room() || !bounds.contains(&start) {
                return None;
            }
            drop(cache);
            start = self.load_segment(start).filter(|end| !end.is_empty())?;
        }
        Some(())
    }

    /// Loads segments until all missed keys are cached. The result only serves to stop early with `?`.
    fn load_missed_keys(&self) -> Option<()> {
        let cache = &self.caches.rows;
        let CacheMiss { first_key: first, last_key: last, .. } = self.miss;
        let first_missing = cache.read().first_missing(first, last)?;
        let mut start = self.segment_start_centering_key(&first_missing).unwrap_or(first_missing);
        for _ in 0..MAX_SEGMENTS_PER_MISS {
            let end = self.load_segment(start).filter(|end| !end.is_empty() && end <= last)?;
            start = cache.read().first_missing(&end, last)?;
        }
        Some(())
    }

    /// Returns the key at which a new cache segment should start, so that `key` falls about in its middle.
    fn segment_start_centering_key(&self, key: &Bytes) -> Option<Bytes> {
        let cache = self.caches.rows.read();
        let gap = cache.gap_before(key)?.intersect(self.region_range)?;
        let max_rows = cache.limits().rows;
        drop(cache);

        let snapshot = self.miss.snapshot(self.store)?;
        Segment::start_in(&*snapshot.engine, &gap, max_rows).ok()
    }

    /// Loads one segment from `start` on into the row cache, and returns its end key.
    fn load_segment(&self, start: Bytes) -> Option<Bytes> {
        // The watch begins before the snapshot, so that the cache learns of every write that the segment lacks.
        let mut cache = self.caches.rows.write();
        let (watch, gap) = cache.watch(start);
        let max_rows = cache.limits().rows;
        drop(cache);

        let segment = self.miss.snapshot(self.store).and_then(|snapshot| {
            Segment::read(&*snapshot.engine, &gap.intersect(&snapshot.region.range)?, max_rows).ok()?
        });
        self.caches.rows.write().offer(watch, segment, self.miss.read_ts)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    use super::*;
    use crate::runtime::supervisor::Supervisor;
    use raftstore::{Instant, MonotonicClock};

    /// A clock whose sleeps end at once.
    struct StoppedClock;

    impl MonotonicClock for StoppedClock {
        fn now(&self) -> Instant {
            Instant(Duration::ZERO)
        }
    }

    impl Clock for StoppedClock {
        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(async {})
        }
        fn wall_ms(&self) -> u64 {
            0
        }
    }

    /// Keeps the last task for the test to run.
    struct HeldSpawn {
        supervisor: Arc<Supervisor>,
        task: Mutex<Option<BoxFuture<'static, ()>>>,
    }

    impl Spawn for HeldSpawn {
        fn spawn(&self, task: BoxFuture<'static, ()>) {
            *self.task.lock() = Some(task);
        }
        fn supervisor(&self) -> Option<Arc<Supervisor>> {
            Some(Arc::clone(&self.supervisor))
        }
    }

    #[test]
    fn after_a_panic_and_a_pause_a_miss_may_start_the_task_again() {
        let supervisor = Supervisor::new(Arc::new(StoppedClock), |name, reason| panic!("exit: {name}: {reason}"));
        let spawner = HeldSpawn { supervisor, task: Mutex::default() };
        let caches = Arc::new(Caches::default());
        caches.fill_queue.lock().is_task_running = true;

        run_fill_task(&caches, &StoppedClock, &spawner, |caches| {
            let (watch, _) = caches.rows.write().watch(Bytes::from_static(b"a"));
            panic!("a fault in load {watch}");
        });
        let status = spawner.supervisor.registry().statuses().remove(0);
        assert_eq!((status.name, status.failures), (TASK_NAME, 1));
        assert!(!caches.rows.read().follows(b"a", b"z"), "the load is given up");
        assert!(caches.fill_queue.lock().is_task_running, "no task starts during the pause");

        let pause = spawner.task.lock().take().unwrap();
        pause.now_or_never().unwrap();
        assert!(!caches.fill_queue.lock().is_task_running);
    }
}
