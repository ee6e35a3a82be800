//! Decides how long the reads of functions may share a snapshot. [`super::nested_reads`] has the reason.

use std::{cell::Cell, sync::Arc, time::Duration};

use catalog::{CatalogSnapshot, SchemaFence};
use kv::Instant;
use table::reader::Reader;

/// How long reads may share a snapshot. A loop that polls a table without sleeping sees a commit at most this much
/// later. A new snapshot costs about three round trips, until the own replicas can serve it.
const SHARED_SNAPSHOT_LIFETIME: Duration = Duration::from_millis(50);

thread_local! {
    /// The number of calls of [`invalidate_shared_snapshot`] on this session's thread.
    static OBSERVATIONS: Cell<u64> = const { Cell::new(0) };
}

/// Records that the session may learn something about other sessions or the time: it takes a row or advisory lock,
/// draws from a sequence, or reads a clock or a system table. Later statements of its functions then get a new snapshot.
pub(crate) fn invalidate_shared_snapshot() {
    OBSERVATIONS.set(OBSERVATIONS.get() + 1);
}

/// What a session knows of the others at one moment.
#[derive(Clone)]
pub(crate) struct SessionKnowledge {
    time: Instant,
    catalog: Arc<CatalogSnapshot>,
    observation_count: u64,
    table_lock_count: usize,
    strong_lock_change_count: u64,
}

impl SessionKnowledge {
    /// Must be called on the session's thread.
    pub(crate) fn new(time: Instant, catalog: Arc<CatalogSnapshot>, fence: &SchemaFence) -> Self {
        SessionKnowledge {
            time,
            catalog,
            observation_count: OBSERVATIONS.get(),
            table_lock_count: fence.place(),
            strong_lock_change_count: fence.strong_lock_change_count(),
        }
    }
}

/// A snapshot that the next read of a function may use.
#[derive(Clone)]
pub(crate) struct SharedSnapshot {
    pub reader: Reader,
    /// What the session knew before the snapshot's timestamp was requested.
    pub knowledge: SessionKnowledge,
}

impl SharedSnapshot {
    /// Returns whether the session has since observed nothing of others, and has kept its catalog.
    pub(crate) fn is_valid(&self, now: &SessionKnowledge) -> bool {
        let then = &self.knowledge;
        // A table lock must not be newer than the snapshot if the holder of a conflicting one has committed in between.
        let may_miss_lock_holder = now.strong_lock_change_count != then.strong_lock_change_count
            && now.table_lock_count != then.table_lock_count;

        now.observation_count == then.observation_count
            && now.time < then.time + SHARED_SNAPSHOT_LIFETIME
            && !may_miss_lock_holder
            && Arc::ptr_eq(&now.catalog, &then.catalog)
    }
}
