//! The PD service, which handles requests while this node leads region 1.
//!
//! Every request takes the same path: compute the result in memory → persist it (one writer at a time) → confirm that
//! this node still leads region 1 → respond.
//!
//! Some requests are long polls: a SQL gateway waits for a new catalog version, or a DDL statement waits for the
//! gateways. They return [`CallOutcome::Wait`], and the caller repeats them when [`Service::change_notifier`] fires or its
//! timer expires.

mod admin;
mod catalog;
mod groups;
mod heartbeat;
mod operations;
mod operators;
mod placement;
mod safe_point;
mod settings;
mod stops;
mod stores;
mod time;
mod timestamps;
mod version;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use proto::{
    ClusterId, KeyRange, PD_REGION, Peer, Region, StoreId, Term,
    wire::{
        self, AllocIdsResponse, ClusterStatusResponse, GetRegionResponse, GetStoresResponse, PdRequest, PdResponse,
        RegionError, ScanRegionsResponse, StoreStatus, pd_request::Body, pd_response,
    },
};
use tokio::sync::watch;

use self::{settings::SettingsState, timestamps::TimestampOracle};
use crate::{
    CatalogLeases, ClockReading, Cluster, Gateways, MetaError, MetaStore, MetaWrite, Operators, PlacementGroups, Rules,
    SafePoint, Tso,
    admin::Operations,
    ids::{self, NextIds, Sequence},
    keys,
    meta::load_u64,
    planner::PlanningInputs,
    tso::timekeeper::Timekeeper,
    violations,
};

/// The refusal of a request that is newer than this PD. Callers compare it, so it must stay as it is.
pub const UNKNOWN_REQUEST: &str = "the request has no body this version of PD knows";

/// The settings with which the service starts in a term.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's Raft peer in region 1, whose leader is PD.
    pub me: Peer,
    /// The term in which this node leads region 1.
    pub term: Term,
    /// The stores with which the cluster was created.
    pub founders: Vec<wire::Store>,
    /// The regions with which the cluster was created.
    pub founded: Vec<Region>,
    /// The cluster version with which the cluster was created.
    pub founded_version: u32,
    /// This node's estimate of the physical time, as of the reading that [`Service::start`] gets.
    pub time_estimate: Option<wire::TimeEstimate>,
    /// The scheduling configuration. At startup, PD also disables the schedulers that an administrator has switched
    /// off.
    pub rules: Rules,
    /// A bug to inject on purpose, so that a test can check that it is detected. `None` in production.
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<crate::Planted>,
}

/// The result of a call to the service.
#[derive(Clone, Debug, PartialEq)]
pub enum CallOutcome {
    /// The response is ready to send.
    Done(PdResponse),
    /// The request must wait. Repeat the call when `Service::change_notifier` fires or after `recheck_ms`; if the caller's
    /// timeout expires first, respond with `otherwise`.
    Wait {
        /// The response to send if the caller's wait times out.
        otherwise: PdResponse,
        /// For a call that waits for a catalog lease to expire: the milliseconds until that expiry.
        recheck_ms: Option<u64>,
    },
}

/// The reason why a request gets an error response.
enum RequestError {
    /// Access to region 1 failed, so this node may no longer be PD.
    Meta(MetaError),
    /// The request was refused; retrying does not help.
    Refused(String),
    /// The request cannot be served yet; the caller should retry.
    Busy(String),
}

type Answer<T> = Result<T, RequestError>;

impl From<MetaError> for RequestError {
    fn from(e: MetaError) -> Self {
        RequestError::Meta(e)
    }
}

/// PD's metrics since it became leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of running operators (region changes), by the checker or scheduler that created them.
    pub operators_running: BTreeMap<&'static str, u64>,
    /// The number of finished operators (region changes), by the checker or scheduler that created them and by outcome.
    pub operators_ended: BTreeMap<(&'static str, &'static str), u64>,
    /// Requests for timestamps that were answered.
    pub timestamp_requests: u64,
    /// Timestamps issued for those requests.
    pub timestamps: u64,
    /// The number of regions that PD currently knows.
    pub regions: u64,
    /// Regions that have no leader at present.
    pub regions_without_leader: u64,
    /// Regions with fewer voters on connected stores than their policy asks for.
    pub regions_under_replicated: u64,
    /// The current number of stores in each state.
    pub stores: BTreeMap<wire::StoreState, u64>,
    /// The stores whose place another data directory has taken, until their replicas are rebuilt.
    pub stores_replaced: u64,
    /// The number of stores with and without a key.
    pub encryption: proto::store::EncryptionCounts,
}

/// PD's in-memory state, except the timestamp oracle. It is under one lock, which is never held across an `await`.
struct State {
    cluster: Cluster,
    ids: NextIds,
    catalog: CatalogLeases,
    /// The encoded catalog change that produced the published catalog version, if the publishing gateway sent it. PD
    /// passes it on to the other gateways.
    catalog_change: Option<proto::wire::CatalogChange>,
    /// The last catalog version that was persisted. After a fail-over, the new PD refuses leases on older versions.
    durable_catalog: u64,
    gateways: Gateways,
    groups: PlacementGroups,
    operators: Operators,
    operations: Operations,
    safe_point: SafePoint,
    rules: Rules,
    settings: SettingsState,
    /// The snapshot at which the placement rules were read.
    placement_read_ts: u64,
    version: wire::ClusterVersion,
    /// The time of the last planning round, on PD's monotonic clock.
    planned_ms: Option<u64>,
    /// Set if the last planning round found nothing to do: its time in ms, and the fingerprint of its inputs. While the
    /// inputs stay the same, PD skips planning for a while.
    at_rest: Option<(u64, PlanningInputs)>,
}

/// The PD service for one term of region 1.
pub struct Service {
    settings: Settings,
    meta: Arc<dyn MetaStore>,
    state: Mutex<State>,
    /// The timestamp oracle. Lock order: `state` first, then `oracle`.
    oracle: Mutex<TimestampOracle>,
    /// Serializes durable changes, so that a persisted value never goes backward.
    write_lock: tokio::sync::Mutex<()>,
    /// Serializes the steps of operations. Lock order: this one first, then `write_lock`.
    operations_lock: tokio::sync::Mutex<()>,
    /// Set when the service must not be used any more: it has resigned, or a write to region 1 has an unknown outcome.
    failed: AtomicBool,
    /// A counter that wakes the long-polling calls. It is incremented on every state change that they may be waiting
    /// for.
    change_notifier: watch::Sender<u64>,
}

impl Service {
    /// Loads PD's persisted state and starts the service. In a new cluster, it first registers the initial stores.
    pub async fn start(meta: Arc<dyn MetaStore>, settings: Settings, now: ClockReading) -> Result<Service, MetaError> {
        let durable: BTreeMap<_, _> = meta.scan(&keys::all()).await?.into_iter().collect();
        let bound = load_u64(&durable, &keys::window())?.unwrap_or(0);
        let callers = load_u64(&durable, &keys::next_id(Sequence::Callers))?;
        let cluster_ids = load_u64(&durable, &keys::next_id(Sequence::Cluster))?;
        let published = load_u64(&durable, &keys::catalog_version())?.unwrap_or(0);
        let stores = stores::load_or_bootstrap(&*meta, &durable, settings.cluster, &settings.founders).await?;
        let store_ids = load_u64(&durable, &keys::next_id(Sequence::Stores))?;
        let largest_store = stores.iter().map(|store| store.id).max().unwrap_or(0);
        let ids = NextIds::restore(callers, cluster_ids, largest_bootstrap_id(&settings));
        let ids = ids.with_stores(store_ids, largest_store);

        let mut rules = settings.rules.clone();
        rules.disabled.extend(operators::disabled_schedulers(&durable)?);
        let mut cluster = Cluster::new(now, stores, settings.founded.clone());
        let (placement_rules, placement_read_ts) = placement::load(&durable)?;
        cluster.set_placement_rules(placement_rules);
        cluster.change_holds(operations::load_holds(&durable)?);
        cluster.stop_leases = stops::load(&durable, now)?;
        let safe_point = safe_point::load(&durable, rules.gc, now)?;

        let mut state = State {
            cluster,
            settings: SettingsState::load(&durable, rules.settings(), safe_point.now().refuse_below, bound)?,
            placement_read_ts,
            ids,
            catalog: CatalogLeases::restore(published, bound),
            catalog_change: None,
            durable_catalog: published,
            gateways: Gateways::new(now.monotonic_ms),
            groups: PlacementGroups::new(now),
            operators: Operators::new(settings.term),
            operations: operations::load(&durable)?,
            safe_point,
            rules,
            version: version::load(&durable, settings.founded_version)?,
            planned_ms: None,
            at_rest: None,
        };
        state.resume_settings();

        let oracle = TimestampOracle {
            tso: Tso::restore(bound),
            timekeeper: Timekeeper::restore(now, bound, time::load(&durable)?, settings.time_estimate),
            #[cfg(feature = "planted-bugs")]
            planted: settings.planted,
        };

        tracing::info!(
            term = settings.term.0,
            peer = settings.me.id.0,
            timestamp_bound_ms = bound,
            catalog_version = published,
            "PD takes office"
        );
        Ok(Service {
            settings,
            meta,
            oracle: Mutex::new(oracle),
            state: Mutex::new(state),
            write_lock: tokio::sync::Mutex::new(()),
            operations_lock: tokio::sync::Mutex::new(()),
            failed: AtomicBool::new(false),
            change_notifier: watch::channel(0).0,
        })
    }

    /// Returns the Raft term in which this PD leads region 1.
    pub fn term(&self) -> Term {
        self.settings.term
    }
    /// Returns whether the service has resigned, or made a write whose outcome is unknown. The caller must then start a
    /// new service, which rereads the durable state.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }
    /// Returns a receiver that wakes long-polling callers. It fires when their call may have a new result, or when the
    /// service has failed.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.change_notifier.subscribe()
    }
    /// Stops the service: wakes waiting calls, and answers all further calls with a not-leader error. Returns the
    /// message for the next PD. May be repeated.
    pub fn resign(&self) -> wire::TimestampHandover {
        self.failed.store(true, Ordering::Release);
        self.notify_change();
        self.oracle.lock().tso.resign()
    }
    /// Returns PD's metrics since it became leader.
    pub fn counts(&self, now: ClockReading) -> Counts {
        let state = self.state.lock();
        let mut running = BTreeMap::new();
        for operator in state.operators.running() {
            *running.entry(operator.plan.rule).or_default() += 1;
        }

        let (timestamp_requests, timestamps) = self.oracle.lock().tso.served();
        let operators_ended = state.operators.ended_by_rule().clone();
        let cluster = &state.cluster;
        let mut stores = BTreeMap::new();
        for store_state in cluster.store_ids().filter_map(|id| cluster.store_state(now, id)) {
            *stores.entry(store_state).or_default() += 1;
        }

        Counts {
            operators_running: running,
            operators_ended,
            timestamp_requests,
            timestamps,
            regions: cluster.region_count() as u64,
            regions_without_leader: cluster.without_leader(now) as u64,
            regions_under_replicated: violations::under_replicated(cluster, &state.rules, now) as u64,
            stores,
            stores_replaced: cluster.superseded_ids(now).len() as u64,
            encryption: cluster.encryption(),
        }
    }

    fn notify_change(&self) {
        self.change_notifier.send_modify(|n| *n += 1);
    }

    /// Handles a PD request. Returns the response, or `CallOutcome::Wait` if the request is a long poll that cannot be
    /// answered yet.
    pub async fn call(&self, now: ClockReading, request: &PdRequest) -> CallOutcome {
        if self.has_failed() {
            let error = RegionError::not_leader(PD_REGION, None, self.settings.term);
            return CallOutcome::Done(PdResponse { error: Some(error), ..PdResponse::default() });
        }

        let outcome = match &request.body {
            Some(Body::CatalogLease(r)) => self.catalog_lease(now, r).await,
            Some(Body::CatalogPublish(r)) => self.catalog_publish(now, r).await,
            Some(body) => self.handle_immediate(now, body).await.map(success_outcome),
            None => Err(RequestError::Refused(UNKNOWN_REQUEST.into())),
        };

        // Leadership is confirmed after the work, so that a deposed PD never answers from outdated state.
        let confirmed = match outcome {
            Ok(answer) => self.meta.confirm().await.map(|()| answer).map_err(RequestError::Meta),
            Err(failure) => Err(failure),
        };
        confirmed.unwrap_or_else(|failure| CallOutcome::Done(self.error_response(failure)))
    }

    async fn handle_immediate(&self, now: ClockReading, body: &Body) -> Answer<pd_response::Body> {
        use proto::wire::pd_response::Body as Out;
        Ok(match body {
            Body::Timestamp(r) => Out::Timestamp(self.issue_timestamps(now, r.count).await?),
            Body::TimestampHandover(handover) => {
                self.oracle.lock().tso.take_over(*handover);
                Out::TimestampHandover(wire::TimestampHandoverResponse {})
            }
            Body::ClusterTime(_) => Out::ClusterTime(self.cluster_time(now).await?),
            Body::ConfirmTime(_) => Out::ConfirmTime(self.confirm_time(now).await?),
            Body::AllocIds(r) => Out::AllocIds(self.alloc_ids(r.count).await?),
            Body::RegisterStore(r) => Out::RegisterStore(self.register_store(now, r).await?),
            Body::GetRegion(r) => {
                let region = self.state.lock().cluster.region_of(&r.key).map(Into::into);
                Out::GetRegion(GetRegionResponse { region })
            }
            Body::ScanRegions(r) => {
                let range: KeyRange = r.range.clone().unwrap_or_default().into();
                let state = self.state.lock();
                let status = |view| self.region_status(&state, now, view);
                let regions = state.cluster.regions(&range, r.limit as usize).into_iter().map(status).collect();
                Out::ScanRegions(ScanRegionsResponse { regions })
            }
            Body::GetStores(_) => Out::GetStores(GetStoresResponse { stores: self.stores(now) }),
            Body::ClusterStatus(_) => {
                let safe_point = Some(self.safe_point());
                let clock_history = Some(self.clock_history().into());
                Out::ClusterStatus(ClusterStatusResponse { safe_point, clock_history, ..self.cluster_status(now) })
            }
            Body::Plan(r) => Out::Plan(self.plan_admin_request(now, r).await?),
            Body::Operations(r) => Out::Operations(self.operations(now, r).await?),
            Body::Operators(r) => Out::Operators(self.list_operators(now, r)),
            Body::CancelOperator(r) => Out::CancelOperator(self.cancel_operator(now, r)?),
            Body::StoreChange(r) => Out::StoreChange(self.change_store(now, r).await?),
            Body::MayStop(r) => Out::MayStop(self.may_stop(now, r).await?),
            Body::Schedulers(r) => Out::Schedulers(self.schedulers(r).await?),
            Body::FindRegion(r) => Out::FindRegion(self.find_region(now, r)?),
            Body::SafePoint(r) => Out::SafePoint(self.on_gc_report(now, StoreId(r.store_id), None)),
            Body::GcStatus(r) => Out::GcStatus(self.gc_status(r)),
            Body::ServiceSafePoints(r) => Out::ServiceSafePoints(self.service_safe_points(r).await?),
            Body::GatewayAlive(r) => Out::GatewayAlive(self.gateway_alive(now, r.gateway_id)),
            Body::LiveGateways(_) => Out::LiveGateways(self.live_gateways(now).await?),
            Body::SetPlacementRules(r) => Out::SetPlacementRules(self.set_placement_rules(r).await?),
            Body::ReportLoads(r) => Out::ReportLoads(self.report_loads(now, r)?),
            Body::DatabaseLeader(r) => Out::DatabaseLeader(self.database_leader(now, r.database)),
            Body::FinalizeUpgrade(_) => Out::FinalizeUpgrade(self.finalize_upgrade(now).await?),
            Body::ReportWaits(_) => return Err(RequestError::Refused("PD's role answers reports of waits".into())),
            Body::CatalogLease(_) | Body::CatalogPublish(_) => unreachable!("calls that wait go their own way"),
        })
    }

    async fn alloc_ids(&self, count: u32) -> Answer<AllocIdsResponse> {
        if !(1..=ids::MAX_COUNT).contains(&count) {
            return Err(RequestError::Refused(format!(
                "{count} ids were asked for, 1 to {} are given",
                ids::MAX_COUNT
            )));
        }

        let writer = self.write_lock.lock().await;
        let first = self.take_ids(Sequence::Callers, count).await?;
        drop(writer);
        Ok(AllocIdsResponse { first, count })
    }

    /// Allocates `count` ids and returns the first, once the sequence's new counter is persisted. The caller must hold
    /// `write_lock`.
    async fn take_ids(&self, from: Sequence, count: u32) -> Answer<u64> {
        let allocated = self.state.lock().ids.take(from, count);
        let (first, next) = allocated.ok_or_else(|| RequestError::Refused("the ids are used up".into()))?;
        self.write(vec![(keys::next_id(from), Some(keys::encode_u64(next)))]).await?;
        Ok(first)
    }

    /// Writes to region 1. All of PD's durable changes use this function.
    async fn write(&self, writes: Vec<MetaWrite>) -> Result<(), MetaError> {
        let result = self.meta.write(writes).await;
        if let Err(MetaError::Unknown(reason)) = &result {
            tracing::info!(term = self.settings.term.0, reason, "PD lost the outcome of a write and starts anew");
            self.failed.store(true, Ordering::Release);
            self.notify_change();
        }
        result
    }

    fn stores(&self, now: ClockReading) -> Vec<StoreStatus> {
        self.state.lock().cluster.store_statuses(now)
    }

    fn cluster_status(&self, now: ClockReading) -> ClusterStatusResponse {
        let state = self.state.lock();
        let replaced = state.cluster.superseded_ids(now);
        let replication = wire::Replication {
            under_replicated_regions: violations::under_replicated(&state.cluster, &state.rules, now) as u64,
            lagging_stores: crate::stops::lagging_stores(&state.cluster).into_iter().map(|store| store.0).collect(),
        };

        ClusterStatusResponse {
            replication: Some(replication),
            cluster_id: self.settings.cluster.0,
            pd_leader: Some(self.settings.me.into()),
            pd_term: self.settings.term.0,
            stores: state.cluster.store_statuses(now),
            regions: state.cluster.region_count() as u64,
            regions_without_leader: state.cluster.without_leader(now) as u64,
            ready: state.cluster.is_ready(now),
            replaced_stores: replaced.iter().map(|store| store.0).collect(),
            replicas_to_rebuild: replaced.iter().map(|store| state.cluster.replicas_on(*store) as u64).sum(),
            version: Some(state.version),
            last_timestamp: self.oracle.lock().tso.last().0,
            ..ClusterStatusResponse::default()
        }
    }

    fn error_response(&self, failure: RequestError) -> PdResponse {
        match failure {
            RequestError::Refused(refusal) => PdResponse { refusal, ..PdResponse::default() },
            RequestError::Busy(description) => PdResponse {
                error: Some(RegionError::server_busy(&description, BUSY_BACKOFF_MS)),
                ..PdResponse::default()
            },
            RequestError::Meta(error) => PdResponse { error: Some(self.not_pd_error(error)), ..PdResponse::default() },
        }
    }

    fn not_pd_error(&self, error: MetaError) -> RegionError {
        match error {
            MetaError::NotLeading(e) => *e,
            other => {
                tracing::debug!(term = self.settings.term.0, %other, "PD could not answer");
                RegionError {
                    message: format!("PD could not answer: {other}"),
                    ..RegionError::not_leader(PD_REGION, None, self.settings.term)
                }
            }
        }
    }
}

/// The backoff that PD suggests to a caller whose request it cannot serve yet.
const BUSY_BACKOFF_MS: u64 = 50;

fn success_outcome(body: pd_response::Body) -> CallOutcome {
    CallOutcome::Done(PdResponse { body: Some(body), ..PdResponse::default() })
}

/// Returns the largest id assigned at cluster creation. PD did not allocate those ids, so its own must start above
/// them.
fn largest_bootstrap_id(settings: &Settings) -> u64 {
    let peers = settings.founded.iter().flat_map(|r| r.peers.iter().map(|p| p.id.0).chain([r.id.0]));
    peers.chain(settings.founders.iter().map(|s| s.id)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests;
