//! A store's index of recent writes, which its engine keeps up to date.

use std::time::Duration;

use proto::{KeyRange, Timestamp};
use raftstore::{Instant, engine::WriteOp};

use super::{
    FeedLimits, FeedQuery,
    lock_index::LockIndex,
    version_log::{VersionHints, VersionLog},
};

/// How long after the last request of a feed the index stays at its full size. It outlasts a reader's restart.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// While no feed is read, the version log keeps this fraction of its memory. The log then reaches back to the `until`
/// of a new reader's first step, so that the second step needs no catch-up scan.
const IDLE_MEMORY_DIVISOR: usize = 16;

/// A store's index of recent versions and of locks.
pub(crate) struct FeedIndex {
    limits: FeedLimits,
    versions: VersionLog,
    /// The highest timestamp of the files that were ingested since the start.
    max_load_ts: Timestamp,
    /// Up to date only while `last_request` is set.
    locks: LockIndex,
    /// When a feed was last read here; `None` while the index is idle.
    last_request: Option<Instant>,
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
        versions.set_limit(limits.memory_bytes / IDLE_MEMORY_DIVISOR);
        FeedIndex {
            limits,
            versions,
            max_load_ts: Timestamp::ZERO,
            locks: LockIndex::new(limits.listed_locks, 0),
            last_request: None,
        }
    }

    pub(crate) fn limits(&self) -> FeedLimits {
        self.limits
    }

    /// Records a request of a feed. From now on, the index tracks locks and has its full memory.
    pub(crate) fn activate(&mut self, now: Instant) {
        self.last_request = Some(now);
        self.versions.set_limit(self.limits.memory_bytes);
    }

    /// Makes the index idle if no feed has been read for a long time.
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.last_request.take_if(|last| now.since(*last) >= IDLE_TIMEOUT).is_some() {
            self.versions.set_limit(self.limits.memory_bytes / IDLE_MEMORY_DIVISOR);
            self.locks = LockIndex::new(self.limits.listed_locks, self.locks.last_revision());
        }
    }

    /// Logs the versions of a batch. Call it before the batch becomes visible.
    pub(crate) fn before_write(&mut self, ops: &[WriteOp]) {
        self.versions.before_write(ops);
    }

    /// Follows the locks of a batch. Call it after the batch has become visible.
    pub(crate) fn after_write(&mut self, ops: &[WriteOp]) {
        if self.last_request.is_some() {
            self.locks.after_write(ops);
        }
    }

    /// Forgets what it knew about `range`, whose contents a Raft snapshot has replaced.
    pub(crate) fn on_snapshot_applied(&mut self, range: &KeyRange) {
        self.versions.zones.reset(range);
        self.locks.reset(range);
    }

    /// Returns a token for [`FeedIndex::set_unknown_bounds`] if the engine has versions whose age is unknown.
    pub(crate) fn unknown_bounds_token(&self) -> Option<u64> {
        self.versions.zones.unknown_bounds_token()
    }

    /// Records that the versions of unknown age are no newer than `fresh`, which PD has issued after `token` was taken.
    pub(crate) fn set_unknown_bounds(&mut self, token: u64, fresh: Timestamp) {
        self.versions.zones.set_unknown_bounds(token, fresh);
    }

    /// Lets catch-up scans skip the rest of a table if only the region with this range is written.
    pub(crate) fn split_zones_at(&mut self, region: &KeyRange) {
        self.versions.zones.split_zones_at(region);
    }

    pub(crate) fn locks(&mut self) -> &mut LockIndex {
        &mut self.locks
    }

    /// Records that a file of versions at `ts` was ingested. These are no changes for a feed.
    pub(crate) fn on_file_ingested(&mut self, ts: Timestamp) {
        self.max_load_ts = self.max_load_ts.max(ts);
    }

    /// Like [`FeedIndex::version_hints`], but `None` if ingested files may have versions in the interval too.
    pub(crate) fn complete_version_hints(&self, query: &FeedQuery) -> Option<VersionHints> {
        (self.max_load_ts <= query.since).then(|| self.versions.hints(query))
    }

    /// Returns where the versions of `query` can be, in an engine snapshot that was taken before this call.
    pub(crate) fn version_hints(&self, query: &FeedQuery) -> VersionHints {
        self.versions.hints(query)
    }
}
