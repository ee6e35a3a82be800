//! The kv service of a store: answers requests about the regions it leads.
//!
//! ```text
//!   read    raise max_ts → writes in flight? wait → snapshot ─────────────► mvcc ─────► reply
//!   lock    row locks, waiting ─► latches ─► snapshot ────────────────────► mvcc ─────► reply
//!   write   latches ─► snapshot ─► [1PC: publish, choose commit_ts] ─► txn ─► propose ─► reply
//!           └───────────────── held until the batch is applied, or certainly never will be ──────┘
//! ```
//!
//! A validation (SERIALIZABLE) follows the read path. As part of a 1PC, it reads at the chosen commit timestamp:
//!
//! ```text
//!   latches ─► snapshot ─► publish, choose commit_ts, raise max_ts ─► wait for writes ─► snapshot ─► txn ─► propose
//! ```
//!
//! A historical read may be answered by any replica (`follower_read.rs`), and so may a current one after a read
//! barrier (`read_barrier.rs`) or under a read lease (`caches/read_leases.rs`).
//!
//! A proposal carries its snapshot's term, and is refused if leadership has changed since. Another leader may have
//! written under its own latches in between.
//!
//! A caller may stop waiting at any time: its deadline passes, or its connection breaks and the future is dropped.
//! Latches and in-memory locks are still held until the outcome of the proposal is known (`proposal.rs`).

mod caches;
mod callers;
mod decided_commits;
mod feed;
mod follower_read;
mod hibernated_regions;
mod latch_table;
mod load;
mod lock_leases;
mod lock_table;
mod locking;
mod pd_time;
mod proposal;
mod pushed_commit_txns;
mod quiesce;
mod read;
mod read_barrier;
mod safe_point;
mod sequence;
mod size;
mod spans;
mod speculation;
mod spill;
mod throttle;
mod validate;
mod write;

use std::{
    future::Future,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use proto::{
    Epoch, KeyRange, LogIndex, PD_REGION, Region, RegionId, Timestamp,
    wire::{
        GatewayRequest, GetRequest, KvRequest, KvResponse, RegionError, RequestHeader, SafePointGrant,
        ScanSpansRequest, key_error, kv_request::Body, kv_response,
    },
};
use raftstore::{Instant, RegionSnapshot, Target};

use crate::{
    Clock, GatewayService, Pd, RegionStore, Reply, Spawn, StoreScan, VectorSearch,
    blocks::{BlockCache, BlockLimits},
    client::{Client, serializable::conflicts::ConflictTracker},
    concurrency::ConcurrencyManager,
    feed::{FeedLimits, index::FeedIndex},
    graphs::VectorGraphCache,
    planted::PlantedSlot,
    row_cache::{RowCache, RowCacheLimits},
    row_locks::WaitEdge,
};
use caches::Caches;
use callers::{CallerProcess, CallerRegistry};
use latch_table::LatchTable;
use lock_table::RowLockTable;
use pd_time::PdTimeEstimator;
use safe_point::SafePointLease;
use throttle::WriteThrottle;

pub use self::caches::cached_read::CachedReadCounts;
pub(crate) use self::caches::read_leases::READ_LEASE_DURATION;
pub use self::caches::read_leases::ReadLeaseLimits;
pub use follower_read::FollowerReads;
pub use locking::LockWaitCounts;
pub use quiesce::QuiesceGuard;
pub(crate) use read::index_lookup::MAX_ROW_REGIONS;
pub use read::index_lookup::row_key;
pub(crate) use read_barrier::MAX_BARRIER_REGIONS;
pub use sequence::SequenceFlushGuard;

/// How long a client should wait before it retries a request that the store was too busy for.
const BUSY_BACKOFF_MS: u64 = 20;
/// How long a request waits here for an election or a merge to finish: several times their normal duration. The wait is
/// bounded because this replica may be cut off from its group, and the client should then ask another.
const ELECTION_OR_MERGE_WAIT: Duration = Duration::from_millis(20);
/// The timeout of a request that specifies no deadline.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The upper limit on a request's timeout.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The limits of a store's read caches.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheLimits {
    /// The limits of the column blocks. The graphs of vector indexes take their memory from the same limit.
    pub blocks: BlockLimits,
    /// The limits of the row cache.
    pub rows: RowCacheLimits,
    /// The limits of the change feed's index of recent writes.
    pub feed: FeedLimits,
    /// When followers may answer reads of the newest version.
    pub read_leases: ReadLeaseLimits,
}

/// The kv service of one store. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<SharedServiceState>,
}

struct SharedServiceState {
    store: Arc<dyn RegionStore>,
    clock: Arc<dyn Clock>,
    spawner: Arc<dyn Spawn>,
    pushdown_scan: Option<Arc<dyn StoreScan>>,
    caches: Arc<Caches>,
    late_bound_services: LateBoundServices,
    pd_time_estimator: PdTimeEstimator,
    safe_point_lease: SafePointLease,
    latches: Arc<LatchTable>,
    row_locks: Arc<RowLockTable>,
    concurrency: Arc<ConcurrencyManager>,
    caller_registry: Arc<CallerRegistry>,
    follower_read_counters: FollowerReads,
    throttle: WriteThrottle,
    planted_bug: PlantedSlot,
}

/// What the store's node registers after the service was created.
#[derive(Default)]
struct LateBoundServices {
    sql_gateway: OnceLock<Arc<dyn GatewayService>>,
    serializable_conflicts: OnceLock<Arc<ConflictTracker>>,
    vector_search: OnceLock<Arc<dyn VectorSearch>>,
}

/// The context of one request.
struct RequestContext<'a> {
    inner: &'a SharedServiceState,
    addressed_region: Target,
    deadline: Instant,
    /// Whether a follower may answer.
    allows_follower_read: bool,
    /// The index that a follower must have applied to answer. With `None`, its resolved timestamp decides.
    read_index: Option<LogIndex>,
    /// See [`RequestHeader::committed_txns`].
    committed_txns: &'a [u64],
    caller: CallerProcess,
    share: crate::resource_group::Share,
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
            late_bound_services: LateBoundServices::default(),
            pd_time_estimator: PdTimeEstimator::new(pd.clone(), clock.clone()),
            safe_point_lease: SafePointLease::new(pd, clock),
            latches: LatchTable::new(),
            row_locks,
            concurrency: Arc::default(),
            caller_registry: Arc::default(),
            follower_read_counters: FollowerReads::default(),
            throttle: WriteThrottle::default(),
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

    /// Sets the limits of the caches. Call it before the service is used.
    pub fn with_caches(self, limits: CacheLimits) -> Self {
        *self.inner.caches.blocks.lock() = BlockCache::new(limits.blocks);
        *self.inner.caches.vector_graphs.lock() = VectorGraphCache::new(limits.blocks.memory_bytes);
        *self.inner.caches.rows.write() = RowCache::new(limits.rows);
        *self.inner.caches.change_feed_index.lock() = FeedIndex::new(limits.feed);
        *self.inner.caches.read_leases.grant_conditions.lock() = limits.read_leases;
        self
    }

    /// Memory of the column blocks, in bytes.
    pub fn block_bytes(&self) -> usize {
        self.inner.caches.blocks.lock().bytes()
    }

    /// Returns the key range and the pushed-down scan spec of each column block that the next leader of `range` needs.
    pub fn blocks_to_warm(&self, range: &KeyRange) -> Vec<(KeyRange, Bytes)> {
        let blocks = self.inner.caches.blocks.lock().blocks_to_warm(range, self.inner.clock.now());
        blocks.iter().filter_map(|block| Some((block.range.intersect(range)?, block.spec.clone()))).collect()
    }

    /// Returns the vector indexes that have a graph in `range`: a part of the range for each, and its
    /// `NearestSearch.index`.
    pub fn graphs_in(&self, range: &KeyRange) -> Vec<(KeyRange, Bytes)> {
        self.inner.caches.vector_graphs.lock().ready_in(range)
    }

    /// Memory of the graphs of vector indexes, in bytes.
    pub fn graph_bytes(&self) -> usize {
        self.inner.caches.vector_graphs.lock().bytes()
    }

    /// Memory of the row cache, in bytes.
    pub fn row_cache_bytes(&self) -> usize {
        self.inner.caches.rows.read().bytes()
    }

    /// Evicts the cached rows of system tables that were not read since the previous call. Schema changes leave many
    /// rows there that nobody reads again.
    pub fn evict_unread_system_rows(&self) {
        use proto::keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, table_prefix};
        let system_tables = KeyRange::new(table_prefix(SQL_KEYSPACE, 0), table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE));
        self.inner.caches.rows.write().evict_unread(&system_tables);
    }

    /// Frees the memory of the graphs, the column blocks and the row cache.
    pub fn drop_caches(&self) {
        self.inner.caches.invalidate_cached_range(&KeyRange::default());
    }

    /// Records the safe point that PD granted in response to a request sent at `requested_at`.
    pub fn safe_point_granted(&self, requested_at: Instant, grant: &SafePointGrant) {
        self.inner.safe_point_lease.record_grant(requested_at, grant);
    }

    /// Returns the oldest timestamp that this store accepts, as a read's snapshot or as a write's `start_ts`.
    pub fn refuse_below(&self) -> Timestamp {
        self.inner.safe_point_lease.min_accepted_ts()
    }

    /// Returns the GC safe point: versions that no snapshot at or above it sees may be deleted ([`crate::gc`]).
    pub fn collect_below(&self) -> Timestamp {
        self.inner.safe_point_lease.gc_safe_point()
    }

    /// Waits for the running loads that rely on a [table claim](crate::TableClaims). A sweep calls it after it has listed
    /// the claims.
    pub async fn wait_for_claimed_loads(&self) {
        self.inner.safe_point_lease.wait_for_claimed_loads().await;
    }

    /// Registers the node's SQL gateway. Only the first call counts.
    pub fn serve_gateway(&self, gateway: Arc<dyn GatewayService>) {
        let _ = self.inner.late_bound_services.sql_gateway.set(gateway);
    }

    /// Registers the implementation of nearest-neighbour searches. Only the first call counts.
    pub fn serve_vectors(&self, vectors: Arc<dyn VectorSearch>) {
        let _ = self.inner.late_bound_services.vector_search.set(vectors);
    }

    /// Registers this node's transaction client, so that other nodes can check for conflicts with its serializable
    /// reads, and the row cache obeys its switch. Call it before the client is used. `is_restart` is true if the node
    /// has run before, so that earlier reads are unknown.
    pub fn serve_client(&self, client: &Client, is_restart: bool) {
        if is_restart {
            client.conflict_tracker().record_node_restart();
        }
        let _ = self.inner.late_bound_services.serializable_conflicts.set(Arc::clone(client.conflict_tracker()));
        let _ = self.inner.caches.shortcuts.set(Arc::clone(client.shortcuts()));
    }

    /// Returns the row lock waits on this store.
    pub fn row_waits(&self) -> Vec<WaitEdge> {
        self.inner.row_locks.wait_edges()
    }

    /// Answers one request. The future may be dropped at any time; a write may then have been executed or not.
    pub async fn call(&self, request: KvRequest) -> Reply {
        let header = request.header.unwrap_or_default();
        let answer = match self.inner.throttle.admit() {
            Some(_permit) => match request.body {
                Some(body) => self.inner.handle_request(&header, body).await,
                None => Err(RegionError { kind: None, message: "a request without a body".into() }),
            },
            None => Err(RegionError::server_busy("the kv service's queue", BUSY_BACKOFF_MS)),
        };
        answer.unwrap_or_else(|error| Reply {
            response: KvResponse { region_error: Some(error), ..KvResponse::default() },
            chunk: None,
        })
    }
}

impl SharedServiceState {
    /// Builds the request's context, runs the handler of its kind, and adds the store's counters to the reply.
    async fn handle_request(self: &Arc<Self>, header: &RequestHeader, body: Body) -> Result<Reply, RegionError> {
        let timeout = match header.deadline_ms {
            0 => DEFAULT_REQUEST_TIMEOUT,
            ms => Duration::from_millis(ms).min(MAX_REQUEST_TIMEOUT),
        };
        let target = Target {
            region: RegionId(header.region_id),
            epoch: header.epoch.map(Epoch::from).unwrap_or_default(),
            term: None,
        };
        // PD's region holds PD's own state, which no client may read or write.
        if target.region == PD_REGION {
            return Err(RegionError::region_not_found(PD_REGION));
        }

        let started_at = self.clock.now();
        let caller_store = header.caller_store.into();
        let call = RequestContext {
            inner: self,
            addressed_region: target,
            deadline: started_at + timeout,
            allows_follower_read: header.any_replica,
            read_index: (header.read_index > 0).then_some(LogIndex(header.read_index)),
            committed_txns: &header.committed_txns,
            caller: header.into(),
            share: header.into(),
        };

        let reports_time =
            matches!(body, Body::LockRows(_) | Body::RowLocks(_) | Body::Prewrite(_) | Body::Speculation(_));
        let is_short_prewrite = matches!(&body, Body::Prewrite(request) if request.try_one_pc || request.async_commit);

        // Box all futures except that of `Get`, so that this function's future is no larger than a point read needs.
        let mut reply = match body {
            Body::Get(GetRequest { leader_read: Some(_), .. })
            | Body::ScanSpans(ScanSpansRequest { leader_read: Some(_), .. }) => {
                Box::pin(call.read_for_speculation(caller_store, body)).await
            }
            Body::Get(request) if request.lookup.is_some() => Box::pin(call.get_with_rows(request)).await,
            Body::Get(request) => call.get(request).await,
            Body::Scan(request) => Box::pin(call.scan(request)).await,
            Body::ScanSpans(request) if request.lookup.is_some() => Box::pin(call.scan_spans_with_rows(request)).await,
            Body::ScanSpans(request) => Box::pin(call.scan_spans(request)).await,
            Body::ReadBarrier(request) => Box::pin(call.read_indexes_for_follower(caller_store, request)).await,
            Body::Speculation(request) => Box::pin(call.validate_speculation(caller_store, request)).await,
            Body::Prewrite(request) => Box::pin(call.prewrite(request)).await,
            Body::Commit(request) => Box::pin(call.commit(request)).await,
            Body::Rollback(request) => Box::pin(call.rollback(request)).await,
            Body::CheckTxn(request) => Box::pin(call.check_txn_status(request)).await,
            Body::CheckSecondaries(request) => Box::pin(call.check_secondary_locks(request)).await,
            Body::Resolve(request) => Box::pin(call.resolve_locks(request)).await,
            Body::HeartbeatTxn(request) => Box::pin(call.txn_heartbeat(request)).await,
            Body::UnsafeDeleteRange(request) => Box::pin(call.unsafe_delete_range(request)).await,
            Body::FindLocks(request) => Box::pin(call.find_locks(request)).await,
            Body::Sleepers(request) => Box::pin(call.list_lock_free_hibernated_regions(request)).await,
            Body::LockRows(request) => Box::pin(call.lock_rows(request)).await,
            Body::RowLocks(request) => Box::pin(call.manage_held_row_locks(request)).await,
            Body::Validate(request) => Box::pin(call.validate_serializable_reads(request)).await,
            Body::DropGenerations(request) => Box::pin(call.roll_back_spilled_writes(request)).await,
            Body::Outlive(_) => Box::pin(call.handle_node_restart()).await,
            Body::Load(request) => Box::pin(call.bulk_load(request)).await,
            Body::Sequence(request) => Box::pin(call.handle_sequence_request(self, request)).await,
            Body::FlushSequences(request) => Box::pin(call.flush_sequences(request)).await,
            Body::Reorder(request) => Ok(call.handle_serial_reorder_request(request)),
            Body::Size(request) => Box::pin(call.approximate_range_size(request)).await,
            Body::Feed(request) => Box::pin(call.serve_change_feed(request)).await,
            Body::Gateway(request) => Box::pin(call.forward_to_sql_layer(request)).await,
        }?;

        // If the disk has failed a read and another replica can take over, the client retries instead of failing.
        let is_unreadable = reply.response.body.as_ref().is_some_and(is_engine_read_error);
        if is_unreadable && self.store.read_failed(call.addressed_region.region) {
            let message = "the replica cannot be read, and another is to lead".into();
            return Err(RegionError { message, ..RegionError::server_busy("", BUSY_BACKOFF_MS) });
        }

        // Add what later requests of the client rely on: the count of reads without a timestamp, which its commit must
        // follow; the log index that its replica was told to apply; and this store's clock, for lock leases.
        reply.response.newest_reads = self.concurrency.newest_read_tracker().process_id_and_read_count();
        reply.response.pushed_index =
            if is_short_prewrite { call.send_commit_index_to_caller(caller_store, started_at) } else { 0 };
        reply.response.store_time = if reports_time { self.monotonic_store_time() } else { None };
        Ok(reply)
    }
}

impl RequestContext<'_> {
    /// Waits for `future`, at most until the deadline.
    async fn await_with_deadline<T>(
        &self,
        description: &str,
        future: impl Future<Output = T>,
    ) -> Result<T, RegionError> {
        let mut future = pin!(future);
        // Most futures are ready at once, so poll before setting a timer.
        if let std::task::Poll::Ready(output) = futures::poll!(future.as_mut()) {
            return Ok(output);
        }

        let remaining = self.deadline.since(self.inner.clock.now());
        if remaining.is_zero() {
            return Err(RegionError::deadline_exceeded(description));
        }
        match select(future, self.inner.clock.sleep(remaining)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(RegionError::deadline_exceeded(description)),
        }
    }

    /// Forwards a request to this node's SQL gateway.
    async fn forward_to_sql_layer(&self, request: GatewayRequest) -> Result<Reply, RegionError> {
        let answer = match self.inner.late_bound_services.sql_gateway.get() {
            Some(gateway) => self.await_with_deadline("asking the gateway", gateway.call(request)).await?,
            None => Default::default(),
        };
        let body = Some(kv_response::Body::Gateway(answer));
        Ok(Reply { response: KvResponse { body, ..KvResponse::default() }, chunk: None })
    }

    /// Returns a current snapshot of the region: at once under the leader lease, otherwise after a ReadIndex. If an
    /// election or merge is in progress, waits briefly for it, which is usually faster than a retry by the client.
    async fn snapshot(&self) -> Result<RegionSnapshot, RegionError> {
        let store = &self.inner.store;
        let mut attempt = store.try_snapshot(&self.addressed_region);
        if let Some(Err(error)) = &attempt
            && error.is_passing()
        {
            let max_wait = self.deadline.since(self.inner.clock.now()).min(ELECTION_OR_MERGE_WAIT);
            let settled = store.settled(self.addressed_region.region);
            if let Either::Right(_) = select(settled, self.inner.clock.sleep(max_wait)).await {
                tracing::debug!(region = self.addressed_region.region.0, %error, "it does not settle");
            }
            attempt = store.try_snapshot(&self.addressed_region);
        }

        match attempt {
            Some(snapshot) => snapshot,
            None => self.await_with_deadline("asking the quorum", store.snapshot(&self.addressed_region)).await?,
        }
    }
}

/// Returns whether a request was refused because the engine has failed a read. Such a request has written nothing.
fn is_engine_read_error(body: &kv_response::Body) -> bool {
    use proto::wire::kv_response::Body;
    let error = match body {
        Body::Get(response) => response.error.as_ref(),
        Body::Scan(response) => response.error.as_ref(),
        Body::ScanSpans(response) => response.error.as_ref(),
        Body::Prewrite(response) => response.errors.first(),
        Body::Validate(response) => response.error.as_ref(),
        Body::Commit(response) => response.error.as_ref(),
        Body::Rollback(response) => response.error.as_ref(),
        Body::CheckTxn(response) => response.error.as_ref(),
        Body::CheckSecondaries(response) => response.error.as_ref(),
        Body::Resolve(response) => response.error.as_ref(),
        Body::DropGenerations(response) => response.error.as_ref(),
        Body::Load(response) => response.error.as_ref(),
        Body::Sequence(response) => response.error.as_ref(),
        Body::FlushSequences(_) | Body::Speculation(_) => None,
        Body::Size(response) => response.error.as_ref(),
        Body::HeartbeatTxn(response) => response.error.as_ref(),
        Body::FindLocks(response) => response.error.as_ref(),
        Body::Sleepers(response) => response.error.as_ref(),
        Body::Feed(response) => response.error.as_ref(),
        Body::LockRows(response) => response.error.as_ref(),
        Body::RowLocks(response) => response.error.as_ref(),
        Body::UnsafeDeleteRange(_) | Body::Outlive(_) | Body::Gateway(_) | Body::Reorder(_) | Body::ReadBarrier(_) => {
            None
        }
    };
    matches!(error.and_then(|error| error.kind.as_ref()), Some(key_error::Kind::Corrupt(corrupt)) if corrupt.unreadable)
}

/// Checks that all keys lie in the region. A matching epoch only shows that the client knows the boundaries, not that
/// it has respected them.
fn check_keys_in_region<'k>(region: &Region, keys: impl IntoIterator<Item = &'k [u8]>) -> Result<(), RegionError> {
    match keys.into_iter().find(|key| !region.range.contains(key)) {
        Some(outside) => Err(RegionError::key_not_in_region(outside, region)),
        None => Ok(()),
    }
}
