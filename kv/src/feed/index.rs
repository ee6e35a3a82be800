//! A store's index of recent writes, which its engine keeps up to date.

use std::time::Duration;

use proto::{KeyRange, Timestamp};
use raftstore::{Instant, engine::WriteOp};

use super::{
    lock_index::LockIndex,
    query::{FeedLimits, FeedQuery},
    version_log::{IntervalVersionLocations, VersionLog},
};

/// How long after the last request of a feed the index stays at its full size. It outlasts a reader's restart.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// While no feed is read, the version log keeps this fraction of its memory. The log then reaches back to the `until`
/// of a new reader's first step, so that the second step needs no catch-up scan.
const IDLE_VERSION_LOG_SIZE_DIVISOR: usize = 16;

/// A store's index of recent versions and of locks.
pub(crate) struct FeedIndex {
    limits: FeedLimits,
    version_log: VersionLog,
    /// The highest timestamp of the files that were ingested since the start.
    max_ingested_ts: Timestamp,
    /// Up to date only while `last_request_at` is set.
    lock_index: LockIndex,
    /// When a feed was last read here; `None` while the index is idle.
    last_request_at: Option<Instant>,
}

impl Default for FeedIndex {
    fn default() -> Self {
        FeedIndex::new(FeedLimits::default())
    }
}

impl FeedIndex {
    /// Creates an idle index that knows nothing of what the engine has already.
    pub(crate) fn new(limits: FeedLimits) -> Self {
        let mut versions = VersionLog::new(limits.memory_bytes);
        versions.set_memory_limit(limits.memory_bytes / IDLE_VERSION_LOG_SIZE_DIVISOR);
        FeedIndex {
            limits,
            version_log: versions,
            max_ingested_ts: Timestamp::ZERO,
            lock_index: LockIndex::new(limits.listed_locks, 0),
            last_request_at: None,
        }
    }

    pub(crate) fn limits(&self) -> FeedLimits {
        self.limits
    }

    /// Records a request of a feed. From now on, the index tracks locks and has its full memory.
    pub(crate) fn record_feed_request(&mut self, now: Instant) {
        self.last_request_at = Some(now);
        self.version_log.set_memory_limit(self.limits.memory_bytes);
    }

    /// Makes the index idle if no feed has been read for a long time.
    pub(crate) fn deactivate_if_idle(&mut self, now: Instant) {
        if self.last_request_at.take_if(|last| now.since(*last) >= IDLE_TIMEOUT).is_some() {
            self.version_log.set_memory_limit(self.limits.memory_bytes / IDLE_VERSION_LOG_SIZE_DIVISOR);
            self.lock_index = LockIndex::new(self.limits.listed_locks, self.lock_index.last_revision());
        }
    }

    /// Logs the versions of a batch. Call it before the batch becomes visible.
    pub(crate) fn log_batch_versions(&mut self, ops: &[WriteOp]) {
        self.version_log.log_batch_versions(ops);
    }

    /// Follows the locks of a batch. Call it after the batch has become visible.
    pub(crate) fn track_batch_locks(&mut self, ops: &[WriteOp]) {
        if self.last_request_at.is_some() {
            self.lock_index.track_batch_locks(ops);
        }
    }

    /// Forgets what it knew about `range`, whose contents a Raft snapshot has replaced.
    pub(crate) fn on_snapshot_applied(&mut self, range: &KeyRange) {
        self.version_log.zone_map.mark_max_ts_unknown(range);
        self.lock_index.mark_range_unknown(range);
    }

    /// Returns a token for [`FeedIndex::finish_max_ts_sync`] if the engine has versions whose age is unknown.
    pub(crate) fn begin_max_ts_sync(&self) -> Option<u64> {
        self.version_log.zone_map.begin_max_ts_sync()
    }

    /// Records that the versions of unknown age are no newer than `fresh`, which PD has issued after `token` was taken.
    pub(crate) fn finish_max_ts_sync(&mut self, token: u64, fresh: Timestamp) {
        self.version_log.zone_map.finish_max_ts_sync(token, fresh);
    }

    /// Lets catch-up scans skip the rest of a table if only the region with this range is written.
    pub(crate) fn split_zone_map_at_region(&mut self, region: &KeyRange) {
        self.version_log.zone_map.split_at_region_if_room(region);
    }

    pub(crate) fn lock_index_mut(&mut self) -> &mut LockIndex {
        &mut self.lock_index
    }

    /// Records that a file of versions at `ts` was ingested. These are no changes for a feed.
    pub(crate) fn on_file_ingested(&mut self, ts: Timestamp) {
        self.max_ingested_ts = self.max_ingested_ts.max(ts);
    }

    /// Like [`FeedIndex::version_locations`], but `None` if ingested files may have versions in the interval too.
    pub(crate) fn version_locations_if_complete(&self, query: &FeedQuery) -> Option<IntervalVersionLocations> {
        (self.max_ingested_ts <= query.since_ts).then(|| self.version_log.version_locations(query))
    }

    /// Returns where the versions of `query` can be, in an engine snapshot that was taken before this call.
    pub(crate) fn version_locations(&self, query: &FeedQuery) -> IntervalVersionLocations {
        self.version_log.version_locations(query)
    }
}
