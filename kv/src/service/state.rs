//! The service of a store, and the state that its requests share.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use proto::{Timestamp, wire::SafePointGrant};
use raftstore::Instant;

use super::{
    caches::state::Caches,
    counters::WriteThrottle,
    locks::lock_table::RowLockTable,
    pd_time::PdTimeEstimator,
    safe_point::SafePointLease,
    sequence::table::SequenceTable,
    write::{callers::CallerRegistry, decided_commits, latch_table::LatchTable, pushed_commit_txns},
};
use crate::{
    Clock, FollowerReads, GatewayService, Pd, RegionStore, Spawn, StoreScan, VectorSearch,
    client::Client,
    concurrency::{conflicts::ConflictTracker, memory_locks::ConcurrencyManager},
    planted::PlantedSlot,
};

/// The kv service of one store. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    pub(super) inner: Arc<SharedServiceState>,
}

pub(super) struct SharedServiceState {
    pub(super) store: Arc<dyn RegionStore>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) spawner: Arc<dyn Spawn>,
    pub(super) pushdown_scan: Option<Arc<dyn StoreScan>>,
    pub(super) caches: Arc<Caches>,
    pub(super) pd_time_estimator: PdTimeEstimator,
    pub(super) safe_point_lease: SafePointLease,
    pub(super) latches: Arc<LatchTable>,
    pub(super) row_locks: Arc<RowLockTable>,
    pub(super) concurrency: Arc<ConcurrencyManager>,
    pub(super) caller_registry: Arc<CallerRegistry>,
    pub(super) follower_read_counters: FollowerReads,
    pub(super) throttle: WriteThrottle,
    pub(super) sequences: Mutex<SequenceTable>,
    pub(super) pushed_commit_txns: Mutex<pushed_commit_txns::PushedCommitTxns>,
    pub(super) decided_commits: Arc<decided_commits::InFlightDecidedCommits>,
    /// The committed transactions whose locks stay for now, because of flow control.
    pub(super) postponed_commits: decided_commits::PostponedCommits,
    // The store's node registers these three after the service was created.
    pub(super) sql_gateway: OnceLock<Arc<dyn GatewayService>>,
    pub(super) serializable_conflicts: OnceLock<Arc<ConflictTracker>>,
    pub(super) vector_search: OnceLock<Arc<dyn VectorSearch>>,
    pub(super) planted_bug: PlantedSlot,
}

impl Service {
    /// Creates the service of `store`. `scan` runs pushed-down scans; without it they are refused.
    pub fn new(
        store: Arc<dyn RegionStore>,
        pd: Arc<dyn Pd>,
        clock: Arc<dyn Clock>,
        spawner: Arc<dyn Spawn>,
        scan: Option<Arc<dyn StoreScan>>,
    ) -> Self {
        let row_locks = RowLockTable::new(pd.clone(), clock.clone(), spawner.clone());
        let caches = Arc::<Caches>::default();
        store.observe(caches.clone());

        let inner = SharedServiceState {
            store,
            clock: clock.clone(),
            spawner,
            pushdown_scan: scan,
            caches,
            pd_time_estimator: PdTimeEstimator::new(pd.clone(), clock.clone()),
            safe_point_lease: SafePointLease::new(pd, clock),
            latches: LatchTable::new(),
            row_locks,
            concurrency: Arc::default(),
            caller_registry: Arc::default(),
            follower_read_counters: FollowerReads::default(),
            throttle: WriteThrottle::default(),
            sequences: Mutex::default(),
            pushed_commit_txns: Mutex::default(),
            decided_commits: Arc::default(),
            postponed_commits: decided_commits::PostponedCommits::default(),
            sql_gateway: OnceLock::new(),
            serializable_conflicts: OnceLock::new(),
            vector_search: OnceLock::new(),
            planted_bug: PlantedSlot::default(),
        };
        Service { inner: Arc::new(inner) }
    }

    /// Injects a deliberate bug, to check that the tests detect it. Panics if the service has already been cloned.
    pub fn plant(mut self, plant: PlantedSlot) -> Self {
        Arc::get_mut(&mut self.inner).expect("the service is not shared yet").planted_bug = plant;
        self.inner.caches.planted_bug.get_or_init(|| plant);
        self
    }

    /// Records the safe point that PD granted in response to a request sent at `requested_at`.
    pub fn safe_point_granted(&self, requested_at: Instant, grant: &SafePointGrant) {
        self.inner.safe_point_lease.record_grant(requested_at, grant);
    }

    /// Returns the oldest timestamp that this store accepts, as a read's snapshot or as a write's `start_ts`.
    pub fn refuse_below(&self) -> Timestamp {
        self.inner.safe_point_lease.min_accepted_ts()
    }

    /// Returns the GC safe point: versions that no snapshot at or above it sees may be deleted
    /// ([`crate::storage::gc`]).
    pub fn collect_below(&self) -> Timestamp {
        self.inner.safe_point_lease.gc_safe_point()
    }

    /// Waits for the running loads that rely on a [table claim](crate::TableClaims). A sweep calls it after it has
    /// listed the claims.
    pub async fn wait_for_claimed_loads(&self) {
        self.inner.safe_point_lease.wait_for_claimed_loads().await;
    }

    /// Registers the node's SQL gateway. Only the first call counts.
    pub fn serve_gateway(&self, gateway: Arc<dyn GatewayService>) {
        let _ = self.inner.sql_gateway.set(gateway);
    }

    /// Registers the implementation of nearest-neighbour searches. Only the first call counts.
    pub fn serve_vectors(&self, vectors: Arc<dyn VectorSearch>) {
        let _ = self.inner.vector_search.set(vectors);
    }

    /// Registers this node's transaction client, so that other nodes can check for conflicts with its serializable
    /// reads, and the row cache obeys its switch. Call it before the client is used. `is_restart` is true if the node
    /// has run before, so that earlier reads are unknown.
    pub fn serve_client(&self, client: &Client, is_restart: bool) {
        if is_restart {
            client.conflict_tracker().record_node_restart();
        }
        let _ = self.inner.serializable_conflicts.set(Arc::clone(client.conflict_tracker()));
        let _ = self.inner.caches.shortcuts.set(Arc::clone(client.shortcuts()));
    }
}
