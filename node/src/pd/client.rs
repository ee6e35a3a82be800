//! The PD client: finds PD's node, and retries requests until a deadline.
//!
//! PD is the leader of region 1. If this node is PD, a request is served locally. Otherwise it goes to the last known
//! leader, and failing that, to each peer of region 1 in turn.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use kv::{Clock, PdError, Spawn, Supervise, critical_path::PathMark, deadlock::Deadlock, row_locks::WaitEdge};
use parking_lot::{Mutex, RwLock};
use proto::{
    ClusterId, KeyRange, PROTOCOL_VERSION, Region, StoreId, Timestamp,
    clock_history::ClockHistory,
    wire::{
        self, AllocIdsRequest, CancelOperatorRequest, CancelOperatorResponse, CatalogLeaseRequest,
        CatalogPublishRequest, ClusterStatusRequest, ClusterStatusResponse, FindRegionRequest, FindRegionResponse,
        GatewayAliveRequest, GetRegionRequest, GetStoresRequest, HeartbeatRequest, HeartbeatResponse,
        LiveGatewaysRequest, OperatorsRequest, OperatorsResponse, PdRequest, PdResponse, PlanRequest, PlanResponse,
        RegionStatus, RegisterStoreRequest, RegisterStoreResponse, ReportWaitsRequest, RequestHeader, SafePointGrant,
        SafePointRequest, ScanRegionsRequest, SchedulersRequest, SchedulersResponse, SplitRegionRequest,
        StoreChangeRequest, StoreChangeResponse, StoreStatus, TimestampRequest, pd_request::Body,
        pd_response::Body as Out, plan_request::Kind,
    },
};
use raftstore::Instant;
use tokio::sync::{Notify, oneshot};

use super::{
    ClusterClock,
    role::{MAX_WAIT_MS, PdRole},
};
use crate::{AddressBook, CallError, NodeRpc, NodeVersion};

/// How long a call keeps searching for PD: the time of several elections.
const DEADLINE: Duration = Duration::from_secs(10);
/// How long the client waits for one store's response before it tries another store. For a long poll, the requested
/// wait is added to this.
const ATTEMPT: Duration = Duration::from_secs(2);
/// Pause after the first failed attempt, doubled up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The longest pause between attempts. Short compared with an election, so that a new PD is found soon.
const MAX_PAUSE: Duration = Duration::from_millis(160);
/// The deadline for reporting row lock waits or loads to PD. It is short, because a report is soon out of date.
const REPORT_DEADLINE: Duration = Duration::from_millis(500);
/// How long one request asks PD to wait for the gateways to acknowledge a catalog version.
const PUBLISH_WAIT_MS: u64 = 5_000;
/// The deadline for publishing a catalog version to all gateways. Any lease expires long before it.
const PUBLISH_DEADLINE: Duration = Duration::from_secs(60);

/// The number of extra timestamps that are prefetched with each timestamp request to a remote PD.
const SPARE_TIMESTAMPS: u32 = 32;
/// How long a prefetched timestamp may be used after it was requested: `SPARE_ROUND_TRIPS` times the duration of that
/// request, within these bounds. They are far shorter than the time for which GC retains old versions.
const SPARE_LIFETIME: std::ops::Range<Duration> = Duration::from_millis(50)..Duration::from_millis(800);
const SPARE_ROUND_TRIPS: u32 = 10;
/// Prefetched timestamps that last at least this long come from a distant PD. They are renewed before they expire,
/// until none has been wanted for `SPARE_IDLE_TIME`.
const MIN_RENEWED_LIFETIME: Duration = Duration::from_millis(200);
const SPARE_IDLE_TIME: Duration = Duration::from_secs(30);
/// A caller starts another request for timestamps if the last one has been in flight for this long. Otherwise a
/// distant PD would cost it up to two round trips.
const TIMESTAMP_REQUEST_GAP: Duration = Duration::from_millis(4);
/// Maximum number of concurrent requests for timestamps.
const MAX_TIMESTAMP_REQUESTS: usize = 16;

/// The network, clock and task spawner of a [`PdClient`].
#[derive(Clone)]
pub struct PdClientDrivers {
    /// Calls other nodes.
    pub rpc: Arc<dyn NodeRpc>,
    /// The addresses of the stores.
    pub book: Arc<AddressBook>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The cluster's time as this node knows it.
    pub time: Arc<ClusterClock>,
    /// Starts background tasks.
    pub spawn: Arc<dyn Spawn>,
    /// The cluster version as this node knows it.
    pub version: Arc<NodeVersion>,
}

/// A client of PD. Cheap to clone.
#[derive(Clone)]
pub struct PdClient {
    inner: Arc<Inner>,
}

struct Inner {
    cluster: ClusterId,
    drivers: PdClientDrivers,
    /// This node's store id and PD role, once it has a store.
    local: RwLock<Option<(StoreId, Arc<PdRole>)>>,
    /// This process's boot id: a counter that grows with every start of the node.
    boot_id: AtomicU64,
    /// Whether all stores have confirmed that they reject any request that this node sent before its last restart.
    restart_fenced: AtomicBool,
    leader_search: Mutex<LeaderSearch>,
    timestamps: Mutex<TimestampQueue>,
    /// Notified when this node learns that PD has moved, which is when region 1 gets a new leader. It wakes the calls
    /// that wait for PD.
    leader_changed: Notify,
    settings: super::settings::KnownSettings,
}

/// The state of the search for PD.
#[derive(Default)]
struct LeaderSearch {
    /// The stores that may run PD: those with a peer of region 1.
    candidates: Vec<StoreId>,
    /// The membership version of region 1 from which `candidates` were taken.
    conf_ver: u64,
    /// The store that answered last, or that a leader hint has named.
    leader: Option<StoreId>,
    /// The leader of region 1 according to this node's replica, and when the replica learned of it.
    elected_leader: Option<(StoreId, Instant)>,
    /// The round-robin position in `candidates`.
    next_candidate: usize,
    /// When PD last answered.
    last_answer: Option<Instant>,
}

/// Where to send one attempt of a PD request: to this node itself, or to another node.
enum PdEndpoint {
    /// This node's own PD role.
    Here(StoreId, Arc<PdRole>),
    /// PD is on another node: that node's store id and gRPC address.
    There(StoreId, String),
}

/// The callers that wait for a timestamp. The next request serves all of them.
#[derive(Default)]
struct TimestampQueue {
    waiting: Vec<oneshot::Sender<Result<Timestamp, PdError>>>,
    /// The number of tasks that fetch timestamps, and when one last sent a request.
    in_flight: usize,
    last_request: Instant,
    /// The prefetched timestamps that remain from PD's last response, and the time at which they expire.
    prefetched: (std::ops::Range<u64>, Instant),
    /// When to renew the prefetched timestamps; `None` if PD is near.
    next_renewal: Option<Instant>,
    /// When the task that renews them ends; `None` if there is no such task.
    renewals_end: Option<Instant>,
}

impl PdClient {
    /// Creates a client that first searches for PD among the peers of `pd_region`.
    pub fn new(cluster: ClusterId, drivers: PdClientDrivers, pd_region: &Region) -> Self {
        let inner = Inner {
            cluster,
            drivers,
            local: RwLock::new(None),
            boot_id: AtomicU64::new(0),
            restart_fenced: AtomicBool::new(false),
            leader_search: Mutex::default(),
            timestamps: Mutex::default(),
            leader_changed: Notify::new(),
            settings: Default::default(),
        };
        let client = PdClient { inner: Arc::new(inner) };
        client.set_pd_region(pd_region);
        client
    }

    /// Registers this node's store, boot id and PD role, so that calls are served locally while this node is PD.
    pub fn set_local(&self, store: StoreId, boot_id: u64, role: Arc<PdRole>) {
        let mut leadership = role.leadership();
        self.inner.boot_id.store(boot_id, Ordering::Relaxed);
        *self.inner.local.write() = Some((store, role));

        // Forward leader changes of region 1 through a `Notify`, which wakes pending calls in order. A watch channel
        // wakes its receivers in arbitrary order, which would make simulator runs unrepeatable.
        let inner = Arc::downgrade(&self.inner);
        self.inner.drivers.spawn.spawn(Box::pin(async move {
            while leadership.changed().await.is_ok() {
                let Some(inner) = inner.upgrade() else { return };
                let leader = leadership.borrow_and_update().leader;
                inner.leader_search.lock().elected_leader =
                    leader.map(|leader| (leader.store, inner.drivers.clock.now()));
                inner.leader_changed.notify_waiters();
            }
        }));
    }

    /// Records that all stores reject any request that this node sent before its last restart. The client passes this
    /// on to PD, which can then end the node's catalog leases from before the restart early.
    pub fn has_outlived(&self) {
        self.inner.restart_fenced.store(true, Ordering::Relaxed);
    }

    /// Updates the known peers of region 1. Returns whether they or their roles have changed.
    pub fn set_pd_region(&self, region: &Region) -> bool {
        let peers: Vec<_> = region.peers.iter().map(|p| p.store).collect();
        let mut target = self.inner.leader_search.lock();
        let old = std::mem::replace(&mut target.candidates, peers);
        std::mem::replace(&mut target.conf_ver, region.epoch.conf_ver) != region.epoch.conf_ver
            || old != target.candidates
    }

    /// Returns the cluster's time as this node knows it.
    pub fn time(&self) -> &Arc<ClusterClock> {
        &self.inner.drivers.time
    }

    /// Returns the cluster's settings as this node knows them.
    pub fn settings(&self) -> &super::settings::KnownSettings {
        &self.inner.settings
    }

    /// Returns the stores on which this client looks for PD.
    pub fn candidates(&self) -> Vec<StoreId> {
        self.inner.leader_search.lock().candidates.clone()
    }

    /// Also looks for PD on these stores, until PD names the peers of region 1 again.
    pub(crate) fn add_candidates(&self, stores: impl Iterator<Item = StoreId>) {
        let candidates = &mut self.inner.leader_search.lock().candidates;
        for store in stores {
            if !candidates.contains(&store) {
                candidates.push(store);
            }
        }
    }

    /// Returns the store to try next as PD: the last known one, else a leader of region 1 that was just elected, else
    /// the next peer of region 1.
    fn pick(&self) -> Option<StoreId> {
        let mut search = self.inner.leader_search.lock();
        if search.leader.is_some() {
            return search.leader;
        }

        // A new leader refuses requests until it has loaded PD's state. Keep asking it, because the next peer may be
        // the hung process that it has replaced.
        if let Some((store, elected_at)) = search.elected_leader
            && self.inner.drivers.clock.now().since(elected_at) < ATTEMPT
        {
            return Some(store);
        }

        search.next_candidate = search.next_candidate.wrapping_add(1);
        let count = search.candidates.len().max(1);
        search.candidates.get(search.next_candidate % count).copied()
    }

    /// Records that `asked_store` is not PD, and that `hint` may be.
    fn record_redirect(&self, asked_store: StoreId, hint: Option<StoreId>) {
        // Ignore a hint that points back to `asked_store`, which has just said that it is not PD. Try the other stores
        // instead.
        self.inner.leader_search.lock().leader = hint.filter(|h| *h != asked_store);
    }

    fn record_response(&self, store: StoreId) {
        let mut target = self.inner.leader_search.lock();
        target.leader = Some(store);
        target.last_answer = Some(self.inner.drivers.clock.now());
    }

    /// Returns whether PD has answered a request or heartbeat of this node within the last `period`.
    pub fn has_answered_within(&self, period: Duration) -> bool {
        let last_answer = self.inner.leader_search.lock().last_answer;
        last_answer.is_some_and(|time| self.inner.drivers.clock.now().since(time) < period)
    }

    /// Sends a request to the store that is believed to be PD, without retrying.
    async fn call_once(&self, request: PdRequest, limit: Duration) -> Result<PdResponse, String> {
        let (store, response) = match self.endpoint()? {
            PdEndpoint::Here(store, role) => {
                (store, self.with_timeout(limit, role.call(request)).await.ok_or("no answer of this node as PD")?)
            }
            PdEndpoint::There(store, address) => {
                let mark = PathMark::now();
                let response = self.call_remote(store, limit, self.inner.drivers.rpc.pd(&address, request)).await?;
                mark.record(1);
                (store, response)
            }
        };

        match &response.error {
            None => self.record_response(store),
            Some(error) => {
                self.record_redirect(store, error.leader_hint().map(|p| p.store));
                return Err(format!("{store}: {error}"));
            }
        }
        Ok(response)
    }

    fn endpoint(&self) -> Result<PdEndpoint, String> {
        let local = self.inner.local.read().clone();
        if let Some((store, role)) = &local
            && role.is_running()
        {
            return Ok(PdEndpoint::Here(*store, role.clone()));
        }

        let store = self.pick().ok_or("region 1 has no known peers")?;
        match local {
            // Ask this node even though it is not PD, because its refusal may name the current leader of region 1.
            Some((local_store, role)) if local_store == store => Ok(PdEndpoint::Here(local_store, role)),
            _ => match self.inner.drivers.book.address(store) {
                Some(address) => Ok(PdEndpoint::There(store, address)),
                None => {
                    self.record_redirect(store, None);
                    Err(format!("the address of {store} is not known"))
                }
            },
        }
    }

    /// Awaits a call to the presumed PD on another node. Gives up as soon as the local replica of region 1 sees a
    /// different leader, because the callee may be a hung process whose connections are still open.
    async fn call_remote<T>(
        &self,
        store: StoreId,
        limit: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, String> {
        let (reason, new_leader) = match select(
            std::pin::pin!(self.with_timeout(limit, call)),
            std::pin::pin!(self.wait_for_leader_change(store)),
        )
        .await
        {
            Either::Left((Some(Ok(answer)), _)) => return Ok(answer),
            Either::Left((Some(Err(error)), _)) => (format!("{store}: {error}"), None),
            Either::Left((None, _)) => (format!("{store}: no answer in time"), None),
            Either::Right((new, _)) => (format!("region 1 is led by {new} now"), Some(new)),
        };
        self.record_redirect(store, new_leader);
        Err(reason)
    }

    /// Completes when this node's replica of region 1 (if it has one) learns that another store than `asked_store`
    /// leads.
    async fn wait_for_leader_change(&self, asked_store: StoreId) -> StoreId {
        let Some(role) = self.inner.local.read().as_ref().map(|(_, role)| role.clone()) else {
            return std::future::pending().await;
        };

        loop {
            self.inner.leader_changed.notified().await;
            let leader = role.leadership().borrow().leader;
            if let Some(new) = leader.map(|l| l.store).filter(|l| *l != asked_store) {
                return new;
            }
        }
    }

    async fn with_timeout<T>(&self, limit: Duration, call: impl Future<Output = T>) -> Option<T> {
        match select(std::pin::pin!(call), self.inner.drivers.clock.sleep(limit)).await {
            Either::Left((answer, _)) => Some(answer),
            Either::Right(_) => None,
        }
    }

    /// Retries a request until PD answers or the deadline passes. All PD requests are safe to repeat.
    fn call(&self, body: Body, deadline: Instant) -> BoxFuture<'_, Result<Out, PdError>> {
        Box::pin(async move {
            let clock = &self.inner.drivers.clock;
            let poll_time = match &body {
                Body::CatalogLease(r) => Duration::from_millis(r.wait_ms.min(MAX_WAIT_MS)),
                Body::CatalogPublish(r) => Duration::from_millis(r.wait_ms.min(MAX_WAIT_MS)),
                _ => Duration::ZERO,
            };

            let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
            loop {
                let limit = (ATTEMPT + poll_time).min(deadline.since(clock.now()));
                let header = RequestHeader {
                    cluster_id: self.inner.cluster.0,
                    protocol_version: PROTOCOL_VERSION,
                    deadline_ms: limit.as_millis() as u64,
                    caller_store: self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0),
                    ..RequestHeader::default()
                };

                let request = PdRequest { header: Some(header), body: Some(body.clone()) };
                let reason = match self.call_once(request, limit).await {
                    Ok(PdResponse { refusal, .. }) if !refusal.is_empty() => return Err(PdError::Refused(refusal)),
                    Ok(PdResponse { body: Some(out), .. }) => return Ok(out),
                    Ok(_) => "PD's answer has no body this version knows".into(),
                    Err(reason) => reason,
                };

                let pause = backoff.next_pause();
                if deadline.since(clock.now()) <= pause {
                    return Err(PdError::Unavailable(reason));
                }
                clock.sleep(pause).await;
            }
        })
    }

    fn deadline(&self) -> Instant {
        self.inner.drivers.clock.now() + DEADLINE
    }

    /// Sends one heartbeat to the store that seems to be PD. Fails with the reason if that store is not PD or does not
    /// answer.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<HeartbeatResponse, String> {
        let limit = ATTEMPT + Duration::from_millis(request.listen_ms);
        let (store, response) = match self.endpoint()? {
            PdEndpoint::Here(store, role) => {
                (store, self.with_timeout(limit, role.heartbeat(request)).await.ok_or("no answer in time")?)
            }
            PdEndpoint::There(store, address) => {
                (store, self.call_remote(store, limit, self.inner.drivers.rpc.heartbeat(&address, request)).await?)
            }
        };

        if response.pd_term == 0 {
            self.record_redirect(store, response.leader.map(|p| StoreId(p.store_id)));
            return Err(response.refusal);
        }
        self.record_response(store);
        Ok(response)
    }

    /// Returns the cluster's status as PD knows it.
    pub async fn cluster_status(&self) -> Result<ClusterStatusResponse, PdError> {
        match self.call(Body::ClusterStatus(ClusterStatusRequest {}), self.deadline()).await? {
            Out::ClusterStatus(status) => Ok(status),
            _ => Err(unexpected_response()),
        }
    }

    /// Begins to finalize a rolling upgrade. Refused while a store is silent or runs the earlier release.
    pub async fn finalize_upgrade(&self) -> Result<wire::ClusterVersion, PdError> {
        match self.call(Body::FinalizeUpgrade(wire::FinalizeUpgradeRequest {}), self.deadline()).await? {
            Out::FinalizeUpgrade(version) => Ok(version),
            _ => Err(unexpected_response()),
        }
    }

    /// Confirms the present cluster time, so that data may expire by it after a jump of the clocks.
    pub async fn confirm_time(&self) -> Result<wire::ConfirmTimeResponse, PdError> {
        match self.call(Body::ConfirmTime(wire::ConfirmTimeRequest {}), self.deadline()).await? {
            Out::ConfirmTime(confirmation) => Ok(confirmation),
            _ => Err(unexpected_response()),
        }
    }

    /// Tells the next PD where this node's has stopped. Gives up when that would no longer shorten its wait.
    pub async fn hand_over_timestamps(self, handover: wire::TimestampHandover) {
        let deadline = self.inner.drivers.clock.now() + Duration::from_millis(pd::tso::WINDOW_MS);
        if let Err(error) = self.call(Body::TimestampHandover(handover), deadline).await {
            tracing::debug!(%error, "the next PD has not taken the handover");
        }
    }

    /// Asks PD for a region change, such as a split or a move. Returns the operators (multi-step changes) that PD has
    /// started for it; none if nothing needs to change.
    pub async fn plan(&self, request: PlanRequest) -> Result<PlanResponse, PdError> {
        match self.call(Body::Plan(request), self.deadline()).await? {
            Out::Plan(planned) => Ok(planned),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns PD's running and recently finished operators. An operator is a multi-step change to a region.
    pub async fn operators(&self, request: OperatorsRequest) -> Result<OperatorsResponse, PdError> {
        match self.call(Body::Operators(request), self.deadline()).await? {
            Out::Operators(found) => Ok(found),
            _ => Err(unexpected_response()),
        }
    }

    /// Cancels an operator: a change to a region that PD is executing.
    pub async fn cancel_operator(&self, id: u64) -> Result<CancelOperatorResponse, PdError> {
        match self.call(Body::CancelOperator(CancelOperatorRequest { id }), self.deadline()).await? {
            Out::CancelOperator(ended) => Ok(ended),
            _ => Err(unexpected_response()),
        }
    }

    /// Starts, reads or ends the long operations of administrators. A refusal is a part of the response.
    pub async fn operations(
        &self,
        action: wire::operations_request::Action,
    ) -> Result<wire::OperationsResponse, PdError> {
        let request = Box::new(wire::OperationsRequest { action: Some(action) });
        match self.call(Body::Operations(request), self.deadline()).await? {
            Out::Operations(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    }

    /// Drains a store, cancels its draining, or removes it.
    pub async fn change_store(&self, request: StoreChangeRequest) -> Result<StoreChangeResponse, PdError> {
        match self.call(Body::StoreChange(request), self.deadline()).await? {
            Out::StoreChange(changed) => Ok(changed),
            _ => Err(unexpected_response()),
        }
    }

    /// Enables or disables the named scheduler, and returns the list of PD's schedulers.
    pub async fn schedulers(&self, request: SchedulersRequest) -> Result<SchedulersResponse, PdError> {
        match self.call(Body::Schedulers(request), self.deadline()).await? {
            Out::Schedulers(list) => Ok(list),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns PD's view of one region, with any operator (multi-step change) that is running on it.
    pub async fn find_region(&self, request: FindRegionRequest) -> Result<FindRegionResponse, PdError> {
        match self.call(Body::FindRegion(request), self.deadline()).await? {
            Out::FindRegion(found) => Ok(found),
            _ => Err(unexpected_response()),
        }
    }

    /// Registers a data directory with PD, which assigns its store id.
    pub async fn register(&self, store: wire::Store, predecessors: Vec<u64>) -> Result<RegisterStoreResponse, PdError> {
        let request = RegisterStoreRequest { store: Some(store), predecessors };
        match self.call(Body::RegisterStore(request), self.deadline()).await? {
            Out::RegisterStore(registered) => Ok(registered),
            _ => Err(unexpected_response()),
        }
    }

    /// Fetches timestamps in batches until no caller is waiting. A short statement may start this task, so it does not
    /// register with the supervisor. A panic fails only its batch.
    async fn fetch_timestamps(self) {
        loop {
            let waiters = {
                let mut queue = self.inner.timestamps.lock();
                let count = queue.waiting.len().min((pd::tso::MAX_COUNT - SPARE_TIMESTAMPS) as usize);
                if count == 0 {
                    queue.in_flight -= 1;
                    return;
                }
                queue.last_request = self.inner.drivers.clock.now();
                queue.waiting.drain(..count).collect::<Vec<_>>()
            };

            let request = self.request_timestamps(waiters.len() as u32);
            let supervisor = self.inner.drivers.spawn.supervisor();
            let answer = match kv::supervisor::contain_panic(supervisor, "timestamp requests", request).await {
                Ok(answer) => answer,
                Err(reason) => Err(PdError::Unavailable(format!("internal error: {reason}"))),
            };
            for (waiter, position) in waiters.into_iter().zip(1..) {
                // If a caller has stopped waiting, its timestamp simply stays unused.
                let _ = waiter.send(answer.clone().map(|before| Timestamp(before + position)));
            }
        }
    }

    /// Asks PD for `caller_count` consecutive timestamps, and returns the number before the first. The same request
    /// replaces the prefetched timestamps, with older ones than those.
    async fn request_timestamps(&self, caller_count: u32) -> Result<u64, PdError> {
        let count = caller_count + SPARE_TIMESTAMPS;
        let requested_at = self.inner.drivers.clock.now();
        let request = TimestampRequest { count, spare: SPARE_TIMESTAMPS };
        let first = match self.call(Body::Timestamp(request), self.deadline()).await? {
            Out::Timestamp(t) if t.count == count && t.last >= u64::from(count) => t.last - u64::from(count) + 1,
            _ => return Err(unexpected_response()),
        };

        let lifetime = self.inner.drivers.clock.now().since(requested_at) * SPARE_ROUND_TRIPS;
        let lifetime = lifetime.clamp(SPARE_LIFETIME.start, SPARE_LIFETIME.end);
        let mut queue = self.inner.timestamps.lock();
        let spares_end = first + u64::from(SPARE_TIMESTAMPS);
        if first >= queue.prefetched.0.end {
            queue.prefetched = (first..spares_end, requested_at + lifetime);
            queue.next_renewal = (lifetime >= MIN_RENEWED_LIFETIME).then(|| requested_at + lifetime / 2);
        }
        Ok(spares_end - 1)
    }
}

/// Renews the prefetched timestamps, so that a write after a pause need not wait for PD before it locks.
async fn renew_spare_timestamps(client: std::sync::Weak<Inner>, clock: Arc<dyn Clock>) {
    while let Some(inner) = client.upgrade() {
        let pause = {
            let mut queue = inner.timestamps.lock();
            let now = clock.now();
            let Some(due) = queue.next_renewal.filter(|_| queue.renewals_end > Some(now)) else {
                queue.renewals_end = None;
                return;
            };
            if due <= now {
                queue.next_renewal = None;
            }
            due.since(now)
        };

        if pause.is_zero() {
            // Only a response schedules the next renewal, so a failure ends the task.
            let _ = PdClient { inner }.request_timestamps(1).await;
        } else {
            drop(inner);
            clock.sleep(pause).await;
        }
    }
}

fn unexpected_response() -> PdError {
    PdError::Unavailable("PD answered another question".into())
}

#[async_trait]
impl kv::Pd for PdClient {
    async fn cluster_version(&self) -> Result<wire::ClusterVersion, PdError> {
        Ok(self.cluster_status().await?.version.unwrap_or_default())
    }

    fn base_settings(&self) -> wire::ClusterSettings {
        self.settings().base()
    }

    fn known_cluster_version(&self) -> wire::ClusterVersion {
        self.inner.drivers.version.current()
    }

    async fn timestamp(&self) -> Result<Timestamp, PdError> {
        let local_timestamp = self.inner.local.read().as_ref().and_then(|(_, role)| role.try_timestamps(1));
        if let Some(timestamp) = local_timestamp {
            return Ok(timestamp);
        }

        let (sender, answer) = oneshot::channel();
        let starts_request = {
            let mut queue = self.inner.timestamps.lock();
            queue.waiting.push(sender);
            let now = self.inner.drivers.clock.now();
            let is_slow = now.since(queue.last_request) >= TIMESTAMP_REQUEST_GAP;
            let starts_request = queue.in_flight == 0 || (is_slow && queue.in_flight < MAX_TIMESTAMP_REQUESTS);
            if starts_request {
                queue.in_flight += 1;
                queue.last_request = now;
            }
            starts_request
        };

        if starts_request {
            self.inner.drivers.spawn.spawn(Box::pin(self.clone().fetch_timestamps()));
        }

        let mark = PathMark::now();
        let answer = answer.await;
        mark.record(u64::from(self.is_remote()));
        answer.unwrap_or_else(|_| Err(PdError::Unavailable("this node is stopping".into())))
    }

    fn spare_timestamp(&self) -> Option<Timestamp> {
        if let Some(spare_ts) = self.inner.local.read().as_ref().and_then(|(_, role)| role.try_spare_timestamp()) {
            return Some(spare_ts);
        }

        let PdClientDrivers { clock, spawn, .. } = &self.inner.drivers;
        let mut queue = self.inner.timestamps.lock();
        let now = clock.now();
        let spare = queue.prefetched.0.next().filter(|_| now < queue.prefetched.1).map(Timestamp);
        if queue.next_renewal.is_some() && queue.renewals_end.replace(now + SPARE_IDLE_TIME).is_none() {
            drop(queue);
            let client = Arc::downgrade(&self.inner);
            let clock = Arc::clone(clock);
            spawn.spawn_restartable("spare timestamps", move || renew_spare_timestamps(client.clone(), clock.clone()));
        }
        spare
    }

    async fn cluster_time(&self) -> Result<(Timestamp, ClockHistory), PdError> {
        let response = self.call(Body::ClusterTime(wire::ClusterTimeRequest {}), self.deadline()).await?;
        let Out::ClusterTime(time) = response else { return Err(unexpected_response()) };

        let history = ClockHistory::from(time.history.unwrap_or_default());
        self.time().learn_history(history.clone());
        Ok((Timestamp(time.timestamp), history))
    }

    fn clock_history(&self) -> Arc<ClockHistory> {
        self.time().history()
    }

    fn clock_skew_ms(&self) -> i64 {
        self.time().skew_ms()
    }

    fn cluster_time_us(&self, wall_us: u64) -> u64 {
        self.time().cluster_time_us(wall_us)
    }

    fn is_remote(&self) -> bool {
        !self.inner.local.read().as_ref().is_some_and(|(_, role)| role.is_running())
    }

    async fn alloc_ids(&self, count: u32) -> Result<u64, PdError> {
        match self.call(Body::AllocIds(AllocIdsRequest { count }), self.deadline()).await? {
            Out::AllocIds(ids) => Ok(ids.first),
            _ => Err(unexpected_response()),
        }
    }

    async fn report_waits(&self, waits: Vec<WaitEdge>) -> Result<Vec<Deadlock>, PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        let report = ReportWaitsRequest { store_id, waits: waits.into_iter().map(Into::into).collect() };
        let deadline = self.inner.drivers.clock.now() + REPORT_DEADLINE;
        match self.call(Body::ReportWaits(report), deadline).await? {
            Out::ReportWaits(found) => Ok(found.deadlocks.into_iter().map(Into::into).collect()),
            _ => Err(unexpected_response()),
        }
    }

    async fn region_of(&self, key: &[u8]) -> Result<RegionStatus, PdError> {
        let key = bytes::Bytes::copy_from_slice(key);
        match self.call(Body::GetRegion(GetRegionRequest { key }), self.deadline()).await? {
            Out::GetRegion(found) => {
                found.region.ok_or(PdError::Unavailable("no leader has reported the region of this key yet".into()))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn regions(&self, range: &KeyRange, limit: u32) -> Result<Vec<RegionStatus>, PdError> {
        let request = ScanRegionsRequest { range: Some(range.into()), limit };
        match self.call(Body::ScanRegions(request), self.deadline()).await? {
            Out::ScanRegions(found) => Ok(found.regions),
            _ => Err(unexpected_response()),
        }
    }

    async fn stores(&self) -> Result<Vec<StoreStatus>, PdError> {
        match self.call(Body::GetStores(GetStoresRequest {}), self.deadline()).await? {
            Out::GetStores(found) => Ok(found.stores),
            _ => Err(unexpected_response()),
        }
    }

    async fn operators(&self, finished: bool) -> Result<Vec<wire::OperatorStatus>, PdError> {
        let request = OperatorsRequest { finished, ..OperatorsRequest::default() };
        Ok(PdClient::operators(self, request).await?.operators)
    }

    async fn split_at(&self, keys: Vec<Bytes>) -> Result<Vec<u64>, PdError> {
        let split = SplitRegionRequest { region_id: 0, keys, are_keys_checked: true };
        Ok(self.plan(PlanRequest { kind: Some(Kind::Split(split)), epoch: None }).await?.operator_ids)
    }

    async fn operator(&self, id: u64) -> Result<Option<wire::OperatorStatus>, PdError> {
        let request = OperatorsRequest { id, finished: true, region_id: 0 };
        Ok(PdClient::operators(self, request).await?.operators.into_iter().next())
    }

    async fn catalog_lease(
        &self,
        gateway: u64,
        acknowledged: u64,
        wait: Duration,
    ) -> Result<wire::CatalogLeaseResponse, PdError> {
        let wait_ms = (wait.as_millis() as u64).min(MAX_WAIT_MS);
        let request = CatalogLeaseRequest {
            gateway_id: gateway,
            acknowledged_version: acknowledged,
            wait_ms,
            store_id: self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0),
            boot_id: self.inner.boot_id.load(Ordering::Relaxed),
            outlived: self.inner.restart_fenced.load(Ordering::Relaxed),
            max_version: self.inner.drivers.version.build().max_version,
        };
        match self.call(Body::CatalogLease(request), self.deadline() + Duration::from_millis(wait_ms)).await? {
            Out::CatalogLease(lease) => Ok(lease),
            _ => Err(unexpected_response()),
        }
    }

    async fn safe_point(&self) -> Result<SafePointGrant, PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        match self.call(Body::SafePoint(SafePointRequest { store_id }), self.deadline()).await? {
            Out::SafePoint(grant) => Ok(grant),
            _ => Err(unexpected_response()),
        }
    }

    async fn gc_status(&self, request: wire::GcStatusRequest) -> Result<wire::GcStatus, PdError> {
        match self.call(Body::GcStatus(request), self.deadline()).await? {
            Out::GcStatus(status) => Ok(status),
            _ => Err(unexpected_response()),
        }
    }

    async fn service_safe_points(
        &self,
        request: wire::ServiceSafePointsRequest,
    ) -> Result<wire::ServiceSafePointsResponse, PdError> {
        match self.call(Body::ServiceSafePoints(request), self.deadline()).await? {
            Out::ServiceSafePoints(answer) => Ok(answer),
            _ => Err(unexpected_response()),
        }
    }

    async fn gateway_alive(&self, gateway: u64) -> Result<bool, PdError> {
        let request = GatewayAliveRequest { gateway_id: gateway };
        match self.call(Body::GatewayAlive(request), self.deadline()).await? {
            Out::GatewayAlive(answer) => Ok(answer.alive),
            _ => Err(unexpected_response()),
        }
    }

    async fn live_gateways(&self) -> Result<Vec<u64>, PdError> {
        match self.call(Body::LiveGateways(LiveGatewaysRequest {}), self.deadline()).await? {
            Out::LiveGateways(answer) => Ok(answer.gateway_ids),
            _ => Err(unexpected_response()),
        }
    }

    async fn set_placement_rules(&self, rules: wire::PlacementRules) -> Result<(), PdError> {
        match self.call(Body::SetPlacementRules(rules), self.deadline()).await? {
            Out::SetPlacementRules(_) => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    async fn report_loads(&self, tables: Vec<wire::TableLoad>) -> Result<(), PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        let deadline = self.inner.drivers.clock.now() + REPORT_DEADLINE;
        match self.call(Body::ReportLoads(wire::ReportLoadsRequest { store_id, tables }), deadline).await? {
            Out::ReportLoads(_) => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    async fn database_leader(&self, database: u32) -> Result<Option<StoreId>, PdError> {
        match self.call(Body::DatabaseLeader(wire::DatabaseLeaderRequest { database }), self.deadline()).await? {
            Out::DatabaseLeader(answer) => Ok(Some(StoreId(answer.store_id)).filter(|store| store.0 != 0)),
            _ => Err(unexpected_response()),
        }
    }

    async fn publish_catalog(&self, version: u64, entry: Bytes) -> Result<(), PdError> {
        let deadline = self.inner.drivers.clock.now() + PUBLISH_DEADLINE;
        loop {
            let request = CatalogPublishRequest { version, wait_ms: PUBLISH_WAIT_MS, entry: entry.clone() };
            match self.call(Body::CatalogPublish(request), deadline).await? {
                Out::CatalogPublish(p) if p.done => return Ok(()),
                Out::CatalogPublish(p) if self.inner.drivers.clock.now() >= deadline => {
                    let waiting = p.waiting_for;
                    return Err(PdError::Unavailable(format!(
                        "catalog version {version} waits for gateways {waiting:?}"
                    )));
                }
                Out::CatalogPublish(_) => {}
                _ => return Err(unexpected_response()),
            }
        }
    }
}
