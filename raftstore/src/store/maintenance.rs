//! Decides when to sync the state engine and purge the log, which a background thread does.

use std::{collections::BTreeMap, time::Duration};

use proto::{LogIndex, RegionId};

use crate::clock::Instant;

/// The state engine is synced early once this many log entries have been applied since its last sync.
const MAX_UNSYNCED_APPLIED_ENTRIES: u64 = 32 << 10;

/// The schedule of state engine syncs.
#[derive(Debug)]
pub(super) struct EngineSyncSchedule {
    /// The interval between syncs, which keep the replay after a restart short and let the log be truncated.
    sync_interval: Duration,
    last_sync_at: Instant,
    unsynced_entries: u64,
    /// While a state engine sync is running: each region's applied index when it began, which that sync makes durable.
    applied_indexes_at_sync_start: Option<BTreeMap<RegionId, LogIndex>>,
}

impl EngineSyncSchedule {
    pub(super) fn new(interval: Duration, now: Instant) -> Self {
        EngineSyncSchedule {
            sync_interval: interval,
            last_sync_at: now,
            unsynced_entries: 0,
            applied_indexes_at_sync_start: None,
        }
    }

    pub(super) fn count_applied_entries(&mut self, entries: usize) {
        self.unsynced_entries += entries as u64;
    }

    /// Returns whether to start a sync of the state engine now. If so, it calls `applied` for the regions' applied
    /// indexes, which `finish_sync` returns once they are durable.
    pub(super) fn try_start_sync(
        &mut self,
        now: Instant,
        applied: impl FnOnce() -> BTreeMap<RegionId, LogIndex>,
    ) -> bool {
        let is_overdue = self.unsynced_entries > 0 && now.since(self.last_sync_at) >= self.sync_interval;
        let is_due = self.unsynced_entries >= MAX_UNSYNCED_APPLIED_ENTRIES || is_overdue;
        if self.applied_indexes_at_sync_start.is_some() || !is_due {
            return false;
        }

        self.applied_indexes_at_sync_start = Some(applied());
        self.last_sync_at = now;
        self.unsynced_entries = 0;
        true
    }

    /// Ends the running sync, and returns the applied indexes that are now durable.
    pub(super) fn finish_sync(&mut self) -> BTreeMap<RegionId, LogIndex> {
        self.applied_indexes_at_sync_start.take().unwrap_or_default()
    }
}
