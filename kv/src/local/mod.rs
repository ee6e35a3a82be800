//! A complete kv layer in one process, without Raft, disks or sockets. The SQL layer is tested against it.
//!
//! ```text
//!   Client ── LocalRpc ──► Service ──► LocalStore (all regions in one in-memory engine)
//!      └───────── LocalPd: timestamps, ids, regions, catalog leases ─┘
//! ```
//!
//! Everything above the store is the production code, including commits across regions, lock resolution and scans
//! across region boundaries. Proposals apply at once and nothing is ever lost, so fault tolerance is left to the
//! simulator. Time is tokio's, which a test may pause.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use proto::{
    Batch, Epoch, KeyRange, LogIndex, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term, Timestamp,
    wire::{
        CatalogLeaseResponse, KvRequest, OperatorStatus, RegionError, RegionStatus, SafePointGrant, StoreStatus,
        op::Kind,
    },
};
use raftstore::{
    Instant, MonotonicClock, ProposeError, RegionSnapshot, ReplicaStatus, ReplicaView, Target,
    debt::{RegionDebt, flow_control_error},
    engine::{
        Cf, Engine, EngineError, Observer, Snapshot, SortedRecords, WriteBatch, WriteOp, memory::MemoryEngine, run::Run,
    },
};

use crate::{
    CachedPage, CachedRead, Client, ClientConfig, Clock, Pd, PdError, RegionStore, Reply, Rpc, RpcError, Service,
    Spawn, StoreScan,
    deadlock::{Deadlock, Detector},
    row_locks::WaitEdge,
};

/// The id of the only store.
const STORE: StoreId = StoreId(1);
/// The initial term of all regions.
const TERM: Term = Term(1);
/// How long a gateway's catalog lease lasts.
const CATALOG_LEASE: Duration = Duration::from_secs(10);

/// A self-contained kv layer in this process.
#[derive(Clone)]
pub struct LocalKv {
    /// The client with which tests run transactions.
    pub client: Client,
    /// The placement driver: timestamps, ids and regions.
    pub pd: Arc<LocalPd>,
    /// The clock of the client, the store and PD.
    pub clock: Arc<dyn Clock>,
    /// Starts background tasks on the current tokio runtime.
    pub spawn: Arc<dyn Spawn>,
    /// The kv service that answers the client.
    pub service: Service,
    store: Arc<LocalStore>,
    rpc: Arc<LocalRpc>,
}

impl LocalKv {
    /// Starts a kv layer with a region boundary at each of `boundaries` (sorted). Pushed-down scans go to `scan`.
    pub fn start(boundaries: &[Bytes], scan: Option<Arc<dyn StoreScan>>) -> Self {
        Self::start_with(boundaries, scan, ClientConfig::default())
    }

    /// Like `start`, with the given client settings. A bug injected by `config.plant` is injected into the store too.
    pub fn start_with(boundaries: &[Bytes], scan: Option<Arc<dyn StoreScan>>, config: ClientConfig) -> Self {
        Self::start_with_clock(Arc::default(), boundaries, scan, config)
    }

    /// Like `start_with`, on a clock that advances by a millisecond for every few turns of a single-threaded runtime.
    /// The order of events then does not depend on the machine's load.
    #[cfg(test)]
    fn start_in_virtual_time(boundaries: &[Bytes], config: ClientConfig) -> Self {
        let (time, virtual_time) = tokio::sync::watch::channel(Instant::default());
        LocalSpawner.spawn(Box::pin(async move {
            loop {
                for _ in 0..16 {
                    tokio::task::yield_now().await;
                }
                time.send_modify(|now| *now = *now + Duration::from_millis(1));
            }
        }));

        let clock = LocalClock { virtual_time: Some(virtual_time), ..LocalClock::default() };
        Self::start_with_clock(Arc::new(clock), boundaries, None, config)
    }

    /// Wires up one in-memory store, its service, a PD and a client, all on `clock`.
    fn start_with_clock(
        clock: Arc<LocalClock>,
        boundaries: &[Bytes],
        scan: Option<Arc<dyn StoreScan>>,
        config: ClientConfig,
    ) -> Self {
        let regions: Arc<Vec<Arc<Region>>> = Arc::new(regions_split_at(boundaries));
        let spawn: Arc<dyn Spawn> = Arc::new(LocalSpawner);
        let pd = Arc::new(LocalPd::new(regions.clone(), clock.clone()));
        let store = Arc::new(LocalStore {
            regions,
            engine: MemoryEngine::new(),
            write_mutex: Mutex::new(()),
            term: AtomicU64::new(TERM.0),
            leader_election_state: Mutex::default(),
            replication_gate: Default::default(),
            refuse_every_nth_proposal: AtomicU64::new(0),
            proposal_count: AtomicU64::new(0),
            debt: Mutex::default(),
            is_overloaded: AtomicBool::new(false),
        });

        let service = Service::new(store.clone(), pd.clone(), clock.clone(), spawn.clone(), scan).plant(config.plant);
        let rpc = Arc::new(LocalRpc {
            service: service.clone(),
            sorted_batch_prewrite_count: AtomicU64::new(0),
            interceptor: Mutex::default(),
        });
        let client = Client::with_config(rpc.clone(), pd.clone(), clock.clone(), spawn.clone(), config);
        // The service needs the client to check commits against its serializable reads.
        let is_restart = false;
        service.serve_client(&client, is_restart);
        LocalKv { client, pd, clock, spawn, service, store, rpc }
    }

    /// Returns the number of requests with sorted writes that the client has sent.
    pub fn sorted_requests(&self) -> u64 {
        self.rpc.sorted_batch_prewrite_count.load(Ordering::SeqCst)
    }

    /// Makes the store refuse every `proposals`-th Raft proposal, as it would after a region split. Zero turns this
    /// off.
    pub fn refuse_one_of(&self, proposals: u64) {
        self.store.refuse_every_nth_proposal.store(proposals, Ordering::SeqCst);
    }

    /// Shows each later request to `interceptor`, instead of an earlier one. The request reaches the store once the
    /// returned future, if any, has completed.
    pub fn intercept(&self, interceptor: impl Fn(&KvRequest) -> Option<BoxFuture<'static, ()>> + Send + 'static) {
        *self.rpc.interceptor.lock() = Some(Box::new(interceptor));
    }

    /// Moves all regions to a later term, as if another store had led them in between.
    pub fn elect_again(&self) {
        self.elect_after(2);
    }

    /// Moves all regions on by so many terms, each of which has had a leader.
    fn elect_after(&self, terms: u64) {
        let term = Term(self.store.term.load(Ordering::SeqCst) + terms);
        let elected_at = Some(self.clock.now());
        let tenure = raftstore::Tenure { elected_at, term, previous_term: Term(term.0 - 1), merges: Arc::default() };
        *self.store.leader_election_state.lock() = tenure;
        self.store.term.store(term.0, Ordering::SeqCst);
    }

    /// Takes the row locks of `region` out, as its leader in `term` does after a transfer.
    #[cfg(test)]
    fn take_row_locks(&self, region: &Region, term: Term) -> proto::wire::LockHandover {
        let version = region.epoch.version;
        let scope = crate::row_locks::LockScope { region: region.id, term, version };
        let tenure = crate::row_locks::LockTenure { scope, merges: Arc::default() };
        let successor = proto::wire::LockSuccessor { region_id: region.id.0, version, term: term.0, is_merge: false };
        self.service.take_row_locks(&region.range, &tenure, successor, Instant::default())
    }
}

/// Returns regions that cover all keys, with a boundary at each of the given keys and one replica each.
fn regions_split_at(boundaries: &[Bytes]) -> Vec<Arc<Region>> {
    let starts = std::iter::once(Bytes::new()).chain(boundaries.iter().cloned());
    let ends = boundaries.iter().cloned().chain(std::iter::once(Bytes::new()));
    let region = |(position, (start, end))| {
        // Start at 2: region 1 is reserved for PD.
        let id = RegionId(position as u64 + 2);
        let peer = Peer { id: PeerId(id.0), store: STORE, role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        Arc::new(Region { id, range: KeyRange { start, end }, epoch, peers: vec![peer] })
    };
    starts.zip(ends).enumerate().map(region).collect()
}

/// A test store without Raft: all regions share one in-memory engine, and a proposal is applied at once.
struct LocalStore {
    regions: Arc<Vec<Arc<Region>>>,
    engine: MemoryEngine,
    write_mutex: Mutex<()>,
    term: AtomicU64,
    leader_election_state: Mutex<raftstore::Tenure>,
    /// Proposals wait while a test holds this lock for writing.
    replication_gate: tokio::sync::RwLock<()>,
    /// One in this many proposals is refused; zero means none.
    refuse_every_nth_proposal: AtomicU64,
    proposal_count: AtomicU64,
    /// The debt that all regions report.
    debt: Mutex<RegionDebt>,
    /// Whether all proposals are refused, as by flow control.
    is_overloaded: AtomicBool,
}

impl LocalStore {
    fn find_region(&self, target: &Target) -> Result<Arc<Region>, RegionError> {
        let region = self.regions.iter().find(|region| region.id == target.region);
        let region = region.ok_or_else(|| RegionError::region_not_found(target.region))?;
        if region.epoch != target.epoch {
            return Err(RegionError::epoch_mismatch(&[region]));
        }
        Ok(region.clone())
    }
}

/// Applies a proposal's batch to an engine. Must not be called concurrently.
pub fn apply_batch(engine: &MemoryEngine, batch: Batch) -> Result<(), EngineError> {
    let snapshot = engine.snapshot();
    let mut ops = Vec::with_capacity(batch.ops.len());
    for op in batch.ops {
        match op.kind {
            Some(Kind::Put(put)) => ops.push(WriteOp::Put(put.cf(), put.key, put.value)),
            Some(Kind::Delete(delete)) => ops.push(WriteOp::Delete(delete.cf(), delete.key)),
            Some(Kind::DeleteRange(delete)) => {
                ops.push(WriteOp::DeleteRange(delete.cf(), delete.start_key, delete.end_key))
            }
            // A move copies a record's tail behind a new prefix, and deletes the source. It turns a lock into a
            // version.
            Some(Kind::Move(op)) => {
                let from_cf: Cf = op.from_cf();
                let source = snapshot.get(from_cf, &op.from_key)?.filter(|source| source.len() as u64 >= op.offset);
                let source = source.ok_or_else(|| EngineError::Corrupt("a move without its source".into()))?;
                let value = [&op.prefix[..], &source[op.offset as usize..]].concat();
                ops.push(WriteOp::Put(op.to_cf(), op.to_key, value.into()));
                ops.push(WriteOp::Delete(from_cf, op.from_key));
            }
            // A file of sorted records, from a bulk load.
            Some(Kind::Ingest(ingest)) => {
                engine.ingest_file(ingest.cf(), ingest.file.clone())?;
                engine.observer().ingested(&ingest);
            }
            // A run packs many locks into one record. Unpacking commits them as versions; dissolving makes them single
            // locks.
            Some(Kind::Unpack(unpack)) => {
                ops.extend(Run::read(&*snapshot, &unpack.key)?.iter().flat_map(|run| run.unpack(&unpack)))
            }
            Some(Kind::DissolveRun(op)) => {
                ops.extend(Run::read(&*snapshot, &op.key)?.iter().flat_map(|run| run.dissolve(&op.omitted_keys)))
            }
            // Skip consistency checks: there are no other replicas to compare with.
            Some(Kind::Mark(_)) => {}
            None => return Err(EngineError::Corrupt("an operation of no kind".into())),
        }
    }
    engine.write(WriteBatch { ops })
}

#[async_trait]
impl RegionStore for LocalStore {
    fn tenure(&self, _region: RegionId) -> raftstore::Tenure {
        self.leader_election_state.lock().clone()
    }

    fn region_debt(&self, _region: RegionId) -> RegionDebt {
        *self.debt.lock()
    }

    fn replication(&self, _: RegionId) -> Option<crate::Replication> {
        None
    }

    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64, EngineError> {
        self.engine.approximate_size(&range.start, &range.end)
    }

    fn try_snapshot(&self, target: &Target) -> Option<Result<RegionSnapshot, RegionError>> {
        Some(self.find_region(target).map(|region| RegionSnapshot {
            engine: self.engine.snapshot(),
            region,
            term: Term(self.term.load(Ordering::SeqCst)),
            applied: LogIndex(0),
        }))
    }

    async fn snapshot(&self, target: &Target) -> Result<RegionSnapshot, RegionError> {
        self.try_snapshot(target).expect("a snapshot needs no waiting here")
    }

    fn leased(&self, target: &Target) -> Option<Arc<Region>> {
        self.find_region(target).ok()
    }

    fn observe(&self, observer: Arc<dyn Observer>) {
        self.engine.observer().set(observer);
    }

    async fn settled(&self, _region: RegionId) {}

    // There are no followers, so no follower reads.
    fn past_snapshot(&self, _target: &Target, _at: Timestamp) -> Option<RegionSnapshot> {
        None
    }

    fn applied(&self, _target: &Target) -> Option<(Arc<ReplicaView>, LogIndex)> {
        None
    }

    fn applied_snapshot(&self, _target: &Target, _index: LogIndex) -> Option<RegionSnapshot> {
        None
    }

    async fn wait_applied(&self, _region: RegionId, _index: LogIndex) {}

    fn send_commit_index(&self, _store: StoreId, _regions: Vec<RegionId>) {}

    fn led_awake(&self) -> Vec<Arc<Region>> {
        Vec::new()
    }

    fn resolve(&self, _ts: Timestamp, _regions: Vec<(RegionId, Epoch)>) {}

    async fn propose(&self, target: &Target, batch: Batch) -> Result<(), ProposeError> {
        // A test may hold proposals back, as if replication were slow.
        if self.replication_gate.try_read().is_err() {
            drop(self.replication_gate.read().await);
        }

        if self.is_overloaded.load(Ordering::SeqCst) {
            return Err(flow_control_error(target.region).into());
        }

        // A test may have every n-th proposal refused, as after a region split.
        let region = self.find_region(target)?;
        let refuse_every_nth_proposal = self.refuse_every_nth_proposal.load(Ordering::SeqCst);
        let proposal_number = self.proposal_count.fetch_add(1, Ordering::SeqCst);
        if refuse_every_nth_proposal > 0 && proposal_number.is_multiple_of(refuse_every_nth_proposal) {
            return Err(RegionError::epoch_mismatch(&[&region]).into());
        }

        let _write_guard = self.write_mutex.lock();
        apply_batch(&self.engine, batch).map_err(|e| ProposeError::Unknown(e.to_string()))
    }

    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        self.engine.sorted_file(records)
    }

    /// Returns no replicas, because local regions never hibernate.
    async fn look(&self) -> (Vec<ReplicaStatus>, Arc<dyn Snapshot>) {
        (Vec::new(), self.engine.snapshot())
    }

    // There are no Raft replicas, so the change feed reads region by region.
    fn replica_views(&self) -> Vec<Arc<ReplicaView>> {
        Vec::new()
    }

    fn replica_view(&self, _region: RegionId) -> Option<Arc<ReplicaView>> {
        None
    }

    fn engine_snapshot(&self) -> Arc<dyn Snapshot> {
        self.engine.snapshot()
    }
}

/// Sees a request before the store does, and returns what it must wait for.
type Interceptor = Box<dyn Fn(&KvRequest) -> Option<BoxFuture<'static, ()>> + Send>;

struct LocalRpc {
    service: Service,
    sorted_batch_prewrite_count: AtomicU64,
    interceptor: Mutex<Option<Interceptor>>,
}

#[async_trait]
impl Rpc for LocalRpc {
    async fn call(&self, store: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        if store != STORE {
            return Err(RpcError::Unreachable(store, "there is one store only".into()));
        }
        if let Some(proto::wire::kv_request::Body::Prewrite(prewrite)) = &request.body {
            self.sorted_batch_prewrite_count.fetch_add(u64::from(prewrite.sorted.is_some()), Ordering::SeqCst);
        }

        let delay = self.interceptor.lock().as_ref().and_then(|interceptor| interceptor(&request));
        if let Some(delay) = delay {
            delay.await;
        }
        Ok(self.service.call(request).await)
    }

    fn local_store(&self) -> Option<StoreId> {
        Some(STORE)
    }

    fn get_cached(&self, read: CachedRead, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        self.service.get_cached(read, keys)
    }

    fn scan_cached(&self, read: CachedRead, span: &KeyRange, limit: usize, reverse: bool) -> Option<CachedPage> {
        self.service.scan_cached(read, span, limit, reverse)
    }
}

/// Tokio's clock, or a virtual one.
#[derive(Default)]
pub struct LocalClock {
    started_at: Mutex<Option<tokio::time::Instant>>,
    virtual_time: Option<tokio::sync::watch::Receiver<Instant>>,
    #[cfg(test)]
    resumed_at: Mutex<Instant>,
}

#[cfg(test)]
impl LocalClock {
    /// Acts as if the machine had just been paused, and the monotonic clock with it.
    fn note_pause(&self) {
        *self.resumed_at.lock() = self.now();
    }
}

impl MonotonicClock for LocalClock {
    fn now(&self) -> Instant {
        if let Some(time) = &self.virtual_time {
            return *time.borrow();
        }
        let now = tokio::time::Instant::now();
        let started = *self.started_at.lock().get_or_insert(now);
        Instant(now.duration_since(started))
    }

    #[cfg(test)]
    fn lease_time(&self) -> raftstore::clock::LeaseTime {
        raftstore::clock::LeaseTime { now: self.now(), resumed_at: *self.resumed_at.lock() }
    }
}

impl Clock for LocalClock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let Some(mut time) = self.virtual_time.clone() else {
            return tokio::time::sleep_until(tokio::time::Instant::now() + duration).boxed();
        };
        let end = self.now() + duration;
        async move { _ = time.wait_for(|now| *now >= end).await }.boxed()
    }

    fn wall_ms(&self) -> u64 {
        /// The wall clock starts at 2026-01-01, so that tests see the same time in every run.
        const WALL_CLOCK_START_MS: u64 = 1_767_225_600_000;
        WALL_CLOCK_START_MS + self.now().0.as_millis() as u64
    }
}

struct LocalSpawner;

impl Spawn for LocalSpawner {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        // Without a runtime the process is shutting down, so the task is dropped.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(task);
        }
    }

    /// Runs `work` synchronously, so that tests know the contents of the row cache.
    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// The size of the disk that the store reports.
const DISK_BYTES: u64 = 1 << 40;

/// An in-process placement driver that never fails.
pub struct LocalPd {
    regions: Arc<Vec<Arc<Region>>>,
    clock: Arc<LocalClock>,
    last_ts: AtomicU64,
    next_id: AtomicU64,
    catalog_leases: Mutex<CatalogLeases>,
    published_catalog_version: tokio::sync::watch::Sender<u64>,
    catalog_ack_notify: tokio::sync::Notify,
    deadlock_detector: Mutex<Detector>,
    safe_point: AtomicU64,
    service_safe_points: Mutex<BTreeMap<String, proto::wire::ServiceSafePoint>>,
    free_bytes: AtomicU64,
}

#[derive(Default)]
struct CatalogLeases {
    published_version: u64,
    /// For each gateway: its catalog version and the end of its lease.
    leases_by_gateway: BTreeMap<u64, (u64, Timestamp)>,
}

impl LocalPd {
    fn new(regions: Arc<Vec<Arc<Region>>>, clock: Arc<LocalClock>) -> Self {
        LocalPd {
            regions,
            clock,
            last_ts: AtomicU64::new(0),
            next_id: AtomicU64::new(1000),
            catalog_leases: Mutex::default(),
            published_catalog_version: tokio::sync::watch::Sender::new(0),
            catalog_ack_notify: tokio::sync::Notify::new(),
            deadlock_detector: Mutex::default(),
            safe_point: AtomicU64::new(0),
            service_safe_points: Mutex::default(),
            free_bytes: AtomicU64::new(DISK_BYTES),
        }
    }

    fn now(&self) -> Timestamp {
        let wall = Timestamp::new(self.clock.wall_ms(), 0).0;
        let next = |last: u64| Some(wall.max(last + 1));
        let last = self.last_ts.try_update(Ordering::SeqCst, Ordering::SeqCst, next).expect("always a successor");
        Timestamp(wall.max(last + 1))
    }

    /// Raises the safe point, so that older snapshots are refused. No garbage is collected.
    pub fn set_safe_point(&self, to: Timestamp) {
        self.safe_point.fetch_max(to.0, Ordering::SeqCst);
    }

    /// Sets the free bytes that the store reports. It takes all writes nevertheless.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.free_bytes.store(bytes, Ordering::SeqCst);
    }

    fn region_status(region: &Region) -> RegionStatus {
        RegionStatus {
            region: Some(region.into()),
            leader: region.peers.first().map(|&p| p.into()),
            term: TERM.0,
            ..RegionStatus::default()
        }
    }
}

#[async_trait]
impl Pd for LocalPd {
    async fn cluster_version(&self) -> Result<proto::wire::ClusterVersion, PdError> {
        Ok(self.known_cluster_version())
    }

    fn known_cluster_version(&self) -> proto::wire::ClusterVersion {
        proto::wire::ClusterVersion::at(proto::version::LATEST)
    }

    async fn timestamp(&self) -> Result<Timestamp, PdError> {
        Ok(self.now())
    }

    async fn alloc_ids(&self, count: u32) -> Result<u64, PdError> {
        Ok(self.next_id.fetch_add(u64::from(count), Ordering::SeqCst))
    }

    async fn region_of(&self, key: &[u8]) -> Result<RegionStatus, PdError> {
        let region = self.regions.iter().find(|region| region.range.contains(key)).expect("the regions cover all keys");
        Ok(Self::region_status(region))
    }

    async fn regions(&self, range: &KeyRange, limit: u32) -> Result<Vec<RegionStatus>, PdError> {
        let inside = self.regions.iter().filter(|region| region.range.intersect(range).is_some());
        Ok(inside.take(limit as usize).map(|region| Self::region_status(region)).collect())
    }

    async fn stores(&self) -> Result<Vec<StoreStatus>, PdError> {
        let store = proto::wire::Store { id: STORE.0, address: "local".into(), ..Default::default() };
        let count = self.regions.len() as u64;
        Ok(vec![StoreStatus {
            store: Some(store),
            regions: count,
            leaders: count,
            capacity_bytes: DISK_BYTES,
            available_bytes: self.free_bytes.load(Ordering::SeqCst),
            ..Default::default()
        }])
    }

    async fn operators(&self, _finished: bool) -> Result<Vec<OperatorStatus>, PdError> {
        Ok(vec![])
    }

    async fn split_at(&self, keys: Vec<Bytes>) -> Result<Vec<u64>, PdError> {
        let is_boundary = |key: &Bytes| self.regions.iter().any(|region| region.range.start == *key);
        if !keys.iter().all(is_boundary) {
            return Err(PdError::Refused("regions of a local store stay as they are".into()));
        }
        Ok(vec![])
    }

    /// Ignores the rules: local regions always have one replica.
    async fn set_placement_rules(&self, _rules: proto::wire::PlacementRules) -> Result<(), PdError> {
        Ok(())
    }

    async fn operator(&self, _id: u64) -> Result<Option<OperatorStatus>, PdError> {
        Ok(None)
    }

    async fn report_waits(&self, waits: Vec<WaitEdge>) -> Result<Vec<Deadlock>, PdError> {
        Ok(self.deadlock_detector.lock().report(STORE.0, waits, self.clock.now()))
    }

    async fn catalog_lease(
        &self,
        gateway: u64,
        acknowledged: u64,
        wait: Duration,
    ) -> Result<CatalogLeaseResponse, PdError> {
        // Record the gateway's version at once, and wake the publishers that wait for it.
        let mut published = self.published_catalog_version.subscribe();
        let expires = || Timestamp::new(self.now().physical_ms() + CATALOG_LEASE.as_millis() as u64, 0);
        self.catalog_leases.lock().leases_by_gateway.insert(gateway, (acknowledged, expires()));
        self.catalog_ack_notify.notify_waiters();

        // Long poll: answer when a newer catalog version is published, or after `wait`.
        let newer = published.wait_for(|&version| version > acknowledged).map(|_| ());
        futures::future::select(Box::pin(newer), self.clock.sleep(wait)).await;

        // The lease counts from the response.
        let expires = expires();
        let mut catalog = self.catalog_leases.lock();
        catalog.leases_by_gateway.insert(gateway, (acknowledged, expires));
        Ok(CatalogLeaseResponse { published_version: catalog.published_version, expires_at: expires.0, change: None })
    }

    async fn safe_point(&self) -> Result<SafePointGrant, PdError> {
        /// A short lease, so that the store learns a new safe point quickly.
        const SAFE_POINT_LEASE_MS: u64 = 1;
        let refuse_below = self.safe_point.load(Ordering::SeqCst);
        Ok(SafePointGrant { refuse_below, collect_below: 0, lease_ms: SAFE_POINT_LEASE_MS })
    }

    async fn gc_status(&self, _: proto::wire::GcStatusRequest) -> Result<proto::wire::GcStatus, PdError> {
        let safe_point = self.safe_point.load(Ordering::SeqCst);
        Ok(proto::wire::GcStatus { refuse_below: safe_point, collect_below: safe_point, retention_ms: 0 })
    }

    async fn service_safe_points(
        &self,
        request: proto::wire::ServiceSafePointsRequest,
    ) -> Result<proto::wire::ServiceSafePointsResponse, PdError> {
        use proto::wire::{ServiceSafePoint, service_safe_points_request::Change};
        let now_ms = self.now().physical_ms();
        let safe_point = self.safe_point.load(Ordering::SeqCst);
        let mut services = self.service_safe_points.lock();
        let mut answer = proto::wire::ServiceSafePointsResponse::default();
        services.retain(|_, point| point.expires_ms > now_ms);

        // A service safe point holds garbage collection back. An `obstacle` is the timestamp that rules the request
        // out.
        match request.change {
            None => answer.points = services.values().cloned().collect(),
            Some(Change::Set(claim)) if claim.ts < safe_point => answer.obstacle = Some(safe_point),
            Some(Change::Set(claim)) => {
                let expires_ms = now_ms.saturating_add(claim.ttl_ms);
                let point =
                    ServiceSafePoint { service: claim.service.clone(), ts: claim.ts, expires_ms, tables: claim.tables };
                services.insert(claim.service, point);
            }
            Some(Change::Remove(service)) => {
                services.remove(&service);
            }
        }
        Ok(answer)
    }

    async fn gateway_alive(&self, gateway: u64) -> Result<bool, PdError> {
        let now = self.now();
        Ok(self.catalog_leases.lock().leases_by_gateway.get(&gateway).is_some_and(|(_, expires)| *expires > now))
    }

    async fn live_gateways(&self) -> Result<Vec<u64>, PdError> {
        let now = self.now();
        let catalog = self.catalog_leases.lock();
        let alive = catalog.leases_by_gateway.iter().filter(|(_, (_, expires))| *expires > now);
        Ok(alive.map(|(gateway, _)| *gateway).collect())
    }

    async fn publish_catalog(&self, version: u64, _entry: Bytes) -> Result<(), PdError> {
        self.catalog_leases.lock().published_version = version;
        self.published_catalog_version.send_replace(version);
        loop {
            // Listen before the check, so that an acknowledgement in between is not missed.
            let acknowledgement = self.catalog_ack_notify.notified();
            let now = self.now();
            let lagging_lease_end = |&(acked_version, expires): &(u64, Timestamp)| {
                (acked_version < version && expires > now).then_some(expires)
            };
            let Some(lease_end) =
                self.catalog_leases.lock().leases_by_gateway.values().filter_map(lagging_lease_end).max()
            else {
                return Ok(());
            };

            // Wait for the next acknowledgement, or until the leases of the lagging gateways have expired.
            let remaining = Duration::from_millis(lease_end.physical_ms().saturating_sub(now.physical_ms()) + 1);
            futures::future::select(Box::pin(acknowledgement), self.clock.sleep(remaining)).await;
        }
    }
}

#[cfg(test)]
mod cached_reads;
#[cfg(test)]
mod chaos;
#[cfg(test)]
mod feed;
#[cfg(test)]
mod index_lookup;
#[cfg(test)]
mod long_rows;
#[cfg(test)]
mod order;
#[cfg(test)]
mod read_leases;
#[cfg(test)]
mod row_locks;
#[cfg(test)]
mod runs;
#[cfg(test)]
mod sequence;
#[cfg(test)]
mod serializable;
#[cfg(test)]
mod shared_keys;
#[cfg(test)]
mod spill;
#[cfg(test)]
mod statements;
#[cfg(test)]
mod tests;
