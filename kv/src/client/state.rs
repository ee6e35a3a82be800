//! The client, and the state that its clones share.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use proto::Timestamp;
use raftstore::Instant;

use super::{
    fill_sources::state::FillSources,
    locks::holders::LockHeartbeat,
    read::lease_table::ReadLeases,
    routing::{
        backoff::Jitter,
        region_map::RegionMap,
        stores::{KnownStores, UntimestampedReadCounts},
    },
    speculation::history::{ContendedRows, SpeculationHistory},
    txn::active_timestamps::ActiveTimestamps,
};
use crate::{
    ClientConfig, Clock, Error, JobScheduler, Pd, RoundTrips, Rpc, Shortcuts, Spawn,
    concurrency::conflicts::ConflictTracker, planted::Planted,
};

/// Runs transactions. Cheap to clone; clones share the region map.
#[derive(Clone)]
pub struct Client {
    pub(super) inner: Arc<SharedClientState>,
    /// If set, counts the requests sent through this clone of the client, for EXPLAIN ANALYZE.
    pub(super) round_trips: Option<RoundTrips>,
}

pub(crate) struct SharedClientState {
    pub(super) rpc: Arc<dyn Rpc>,
    pub(super) pd: Arc<dyn Pd>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) spawner: Arc<dyn Spawn>,
    pub(super) region_map: RwLock<RegionMap>,
    pub(super) jitter: Jitter,
    pub(super) lock_heartbeat: LockHeartbeat,
    pub(super) active_timestamps: Arc<ActiveTimestamps>,
    pub(super) serializable_conflicts: Arc<ConflictTracker>,
    /// The newest timestamp from PD, and when it was requested.
    pub(super) newest_pd_timestamp: Mutex<(Timestamp, Instant)>,
    /// The newest commit timestamp of a sequence's reserve from which values were drawn.
    pub(super) newest_sequence_ts: Mutex<Timestamp>,
    pub(super) stores: KnownStores,
    pub(super) read_leases: ReadLeases,
    speculation_history: Mutex<SpeculationHistory>,
    pub(super) contended_rows: ContendedRows,
    pub(super) fill_sources: FillSources,
    maintenance_job_scheduler: Arc<JobScheduler>,
    shortcuts: Arc<Shortcuts>,
    pub(super) config: ClientConfig,
}

impl Client {
    /// Creates a client with the default settings.
    pub fn new(rpc: Arc<dyn Rpc>, pd: Arc<dyn Pd>, clock: Arc<dyn Clock>, spawner: Arc<dyn Spawn>) -> Self {
        Self::with_config(rpc, pd, clock, spawner, ClientConfig::default())
    }

    /// Creates a client with the given settings. `rpc` fills in the cluster id of the request header.
    pub fn with_config(
        rpc: Arc<dyn Rpc>,
        pd: Arc<dyn Pd>,
        clock: Arc<dyn Clock>,
        spawner: Arc<dyn Spawn>,
        config: ClientConfig,
    ) -> Self {
        let shortcuts = Arc::<Shortcuts>::default();
        shortcuts.set_disabled(config.disabled_shortcuts);

        let inner = SharedClientState {
            maintenance_job_scheduler: JobScheduler::new(Arc::clone(&clock)),
            rpc,
            pd,
            clock,
            spawner,
            region_map: RwLock::default(),
            jitter: Jitter::new(config.seed),
            lock_heartbeat: LockHeartbeat::default(),
            active_timestamps: Arc::default(),
            serializable_conflicts: Arc::default(),
            newest_pd_timestamp: Mutex::default(),
            newest_sequence_ts: Mutex::default(),
            stores: KnownStores::default(),
            read_leases: ReadLeases::default(),
            speculation_history: Mutex::default(),
            contended_rows: ContendedRows::default(),
            fill_sources: FillSources::default(),
            shortcuts,
            config,
        };
        Client { inner: Arc::new(inner), round_trips: None }
    }

    /// Returns [`ClientConfig::seed`], which each process of a server draws at random.
    pub fn seed(&self) -> u64 {
        self.inner.config.seed
    }

    /// Returns the switches and counters of this node's shortcuts.
    #[inline]
    pub fn shortcuts(&self) -> &Arc<Shortcuts> {
        &self.inner.shortcuts
    }

    pub(crate) fn conflict_tracker(&self) -> &Arc<ConflictTracker> {
        &self.inner.serializable_conflicts
    }

    pub(super) fn speculation_history(&self) -> parking_lot::MutexGuard<'_, SpeculationHistory> {
        self.inner.speculation_history.lock()
    }

    pub(crate) fn has_planted_bug(&self, bug: Planted) -> bool {
        self.inner.config.plant.has(bug)
    }

    /// The oldest timestamp that a transaction of this client reads or writes at.
    pub fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.inner.active_timestamps.oldest().filter(|_| !self.has_planted_bug(Planted::GcUnderReader))
    }

    /// The scheduler of this node's background work.
    pub fn jobs(&self) -> &Arc<JobScheduler> {
        &self.inner.maintenance_job_scheduler
    }

    /// Returns how many latest-version reads each store has reported. The prewrites carry these counts, so that a store
    /// can order the commit after newer reads (`newest.rs`). Call this before fetching the commit's timestamp from PD.
    pub(crate) fn untimestamped_read_counts_by_store(&self) -> Arc<UntimestampedReadCounts> {
        self.inner.stores.untimestamped_read_counts.lock().clone()
    }

    /// Returns a timestamp above every one that PD issued before the call.
    pub async fn timestamp(&self) -> Result<Timestamp, Error> {
        let requested_at = self.inner.clock.now();
        let ts = self.inner.pd.timestamp().await?;

        let mut recent = self.inner.newest_pd_timestamp.lock();
        // After a restart, the first timestamp tells the conflict tracker how recent its forgotten reads can be.
        if recent.0 == Timestamp::ZERO {
            self.inner.serializable_conflicts.record_first_ts_since_start(ts);
        }
        if ts > recent.0 {
            *recent = (ts, requested_at);
        }
        Ok(ts)
    }

    /// The placement driver this client asks.
    pub fn pd(&self) -> &Arc<dyn Pd> {
        &self.inner.pd
    }

    /// Returns this node's view of cluster time, in microseconds since 1970 UTC.
    pub fn now_us(&self) -> u64 {
        self.inner.pd.cluster_time_us(self.inner.clock.wall_us())
    }
}
