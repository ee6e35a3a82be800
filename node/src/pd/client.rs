//! The PD client: the calls with which a node and its KV client ask PD.

/// Sends PD the request `$name`, and returns the response of the same name or a `PdError`.
macro_rules! ask {
    ($client:expr, $name:ident($request:expr)) => {
        ask!($client, $name($request), $client.deadline())
    };
    ($client:expr, $name:ident($request:expr), $deadline:expr) => {
        match $client.call(Body::$name($request), $deadline).await? {
            Out::$name(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    };
}

mod admin;
mod search;
mod stops;
mod timestamps;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use kv::{
    Clock, PdError, Spawn, Supervise,
    critical_path::PathMark,
    deadlock::Deadlock,
    row_locks::WaitEdge,
    waits::{self, WaitEvent},
};
use parking_lot::{Mutex, RwLock};
use proto::{
    ClusterId, KeyRange, Region, StoreId, Timestamp,
    clock_history::ClockHistory,
    wire::{
        self, AllocIdsRequest, CatalogLeaseRequest, CatalogPublishRequest, GatewayAliveRequest, GetRegionRequest,
        GetStoresRequest, HeartbeatRequest, HeartbeatResponse, LiveGatewaysRequest, OperatorsRequest, PlanRequest,
        RegionStatus, RegisterStoreRequest, RegisterStoreResponse, ReportWaitsRequest, SafePointGrant,
        SafePointRequest, ScanRegionsRequest, SplitRegionRequest, StoreStatus, pd_request::Body,
        pd_response::Body as Out, plan_request::Kind,
    },
};
use raftstore::Instant;
use tokio::sync::{Notify, oneshot};

use self::{
    search::{LeaderSearch, PdEndpoint},
    timestamps::{
        MAX_TIMESTAMP_REQUESTS, SPARE_IDLE_TIME, TIMESTAMP_REQUEST_GAP, TimestampQueue, renew_spare_timestamps,
    },
};
use super::{
    ClusterClock,
    role::{MAX_WAIT_MS, PdRole},
};
use crate::{AddressBook, NodeRpc, NodeVersion};

/// How long a call keeps searching for PD: the time of several elections.
const DEADLINE: Duration = Duration::from_secs(10);
/// How long the client waits for one store's response before it tries another store. For a long poll, the requested
/// wait is added to this.
const ATTEMPT: Duration = Duration::from_secs(2);
/// The deadline for reporting row lock waits or loads to PD. It is short, because a report is soon out of date.
const REPORT_DEADLINE: Duration = Duration::from_millis(500);
/// How long one request asks PD to wait for the gateways to acknowledge a catalog version.
const PUBLISH_WAIT_MS: u64 = 5_000;
/// The deadline for publishing a catalog version to all gateways. Any lease expires long before it.
const PUBLISH_DEADLINE: Duration = Duration::from_secs(60);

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

    /// Returns the cluster's time as this node knows it.
    pub fn time(&self) -> &Arc<ClusterClock> {
        &self.inner.drivers.time
    }

    /// Returns the cluster's settings as this node knows them.
    pub fn settings(&self) -> &super::settings::KnownSettings {
        &self.inner.settings
    }

    fn deadline(&self) -> Instant {
        self.inner.drivers.clock.now() + DEADLINE
    }

    /// Returns a request about the catalog lease of this process's `gateway`, which acknowledges no version.
    fn catalog_lease_request(&self, gateway: u64) -> CatalogLeaseRequest {
        CatalogLeaseRequest {
            gateway_id: gateway,
            store_id: self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0),
            boot_id: self.inner.boot_id.load(Ordering::Relaxed),
            outlived: self.inner.restart_fenced.load(Ordering::Relaxed),
            max_version: self.inner.drivers.version.build().max_version,
            ..CatalogLeaseRequest::default()
        }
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

    /// Registers a data directory with PD, which assigns its store id.
    pub async fn register(&self, store: wire::Store, predecessors: Vec<u64>) -> Result<RegisterStoreResponse, PdError> {
        let request = RegisterStoreRequest { store: Some(store), predecessors };
        ask!(self, RegisterStore(request))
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
        let answer = waits::during(WaitEvent::Timestamp, answer).await;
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
        let time = ask!(self, ClusterTime(wire::ClusterTimeRequest {}))?;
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
        Ok(ask!(self, AllocIds(AllocIdsRequest { count }))?.first)
    }

    async fn report_waits(&self, waits: Vec<WaitEdge>) -> Result<Vec<Deadlock>, PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        let report = ReportWaitsRequest { store_id, waits: waits.into_iter().map(Into::into).collect() };
        let deadline = self.inner.drivers.clock.now() + REPORT_DEADLINE;
        Ok(ask!(self, ReportWaits(report), deadline)?.deadlocks.into_iter().map(Into::into).collect())
    }

    async fn region_of(&self, key: &[u8]) -> Result<RegionStatus, PdError> {
        let key = bytes::Bytes::copy_from_slice(key);
        let found = ask!(self, GetRegion(GetRegionRequest { key }))?;
        found.region.ok_or(PdError::Unavailable("no leader has reported the region of this key yet".into()))
    }

    async fn regions(&self, range: &KeyRange, limit: u32) -> Result<Vec<RegionStatus>, PdError> {
        let request = ScanRegionsRequest { range: Some(range.into()), limit };
        Ok(ask!(self, ScanRegions(request))?.regions)
    }

    async fn stores(&self) -> Result<Vec<StoreStatus>, PdError> {
        Ok(ask!(self, GetStores(GetStoresRequest {}))?.stores)
    }

    async fn ask_may_stop(&self, store: StoreId) -> Result<wire::MayStopResponse, PdError> {
        self.may_stop(store, wire::StopAction::Ask).await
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
        let request =
            CatalogLeaseRequest { acknowledged_version: acknowledged, wait_ms, ..self.catalog_lease_request(gateway) };
        ask!(self, CatalogLease(request), self.deadline() + Duration::from_millis(wait_ms))
    }

    async fn release_catalog_lease(&self, gateway: u64) -> Result<(), PdError> {
        let request = CatalogLeaseRequest { is_release: true, ..self.catalog_lease_request(gateway) };
        ask!(self, CatalogLease(request)).map(drop)
    }

    async fn safe_point(&self) -> Result<SafePointGrant, PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        ask!(self, SafePoint(SafePointRequest { store_id }))
    }

    async fn gc_status(&self, request: wire::GcStatusRequest) -> Result<wire::GcStatus, PdError> {
        ask!(self, GcStatus(request))
    }

    async fn service_safe_points(
        &self,
        request: wire::ServiceSafePointsRequest,
    ) -> Result<wire::ServiceSafePointsResponse, PdError> {
        ask!(self, ServiceSafePoints(request))
    }

    async fn gateway_alive(&self, gateway: u64) -> Result<bool, PdError> {
        let request = GatewayAliveRequest { gateway_id: gateway };
        Ok(ask!(self, GatewayAlive(request))?.alive)
    }

    async fn live_gateways(&self) -> Result<Vec<u64>, PdError> {
        Ok(ask!(self, LiveGateways(LiveGatewaysRequest {}))?.gateway_ids)
    }

    async fn set_placement_rules(&self, rules: wire::PlacementRules) -> Result<(), PdError> {
        ask!(self, SetPlacementRules(rules)).map(drop)
    }

    async fn report_loads(&self, tables: Vec<wire::TableLoad>) -> Result<(), PdError> {
        let store_id = self.inner.local.read().as_ref().map_or(0, |(store, _)| store.0);
        let deadline = self.inner.drivers.clock.now() + REPORT_DEADLINE;
        ask!(self, ReportLoads(wire::ReportLoadsRequest { store_id, tables }), deadline).map(drop)
    }

    async fn database_leader(&self, database: u32) -> Result<Option<StoreId>, PdError> {
        let answer = ask!(self, DatabaseLeader(wire::DatabaseLeaderRequest { database }))?;
        Ok(Some(StoreId(answer.store_id)).filter(|store| store.0 != 0))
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
