//! Runs PD's service while this store leads region 1.
//!
//! ```text
//!   this replica of region 1:  follower │ leader t7, serves        │ follower │ leader t9, serves
//!   role:                      –        │ Service(t7) ─────────────┤ –        │ Service(t9)
//! ```
//!
//! A service may keep running briefly after the leadership is lost. That does no harm, because all its writes and lease
//! checks are tied to its Raft term, and fail in any other term.

use std::{sync::Arc, time::Duration};

use futures::{
    channel::oneshot,
    future::{Either, select},
};
use kv::{Clock, Spawn, deadlock::Detector};
use parking_lot::{Mutex, RwLock};
use pd::{CallOutcome, ClockReading, MetaError, Service, Settings};
use proto::{
    ClusterId, PD_REGION, Region, StoreId, Timestamp,
    wire::{
        self, HeartbeatRequest, HeartbeatResponse, PdRequest, PdResponse, RegionError, pd_request::Body,
        pd_response::Body as Out,
    },
};
use raftstore::{Instant, Leadership, ReplicaView, StoreHandle};
use tokio::sync::watch;

use super::{ClusterClock, region_one::RegionOne};
use crate::load::LoadMeter;

/// How often PD checks whether to raise the persisted upper bound of its timestamps. The check must run a few times per
/// [`pd::tso::REFRESH_BELOW_MS`], so that requests never reach the bound.
const TICK: Duration = Duration::from_millis(250);
/// The pause between attempts to start PD while region 1 can't be read.
const RETRY: Duration = Duration::from_millis(100);
/// The minimum time for which this node stays PD before it hands the role to a node that requests more timestamps. PD
/// should move rarely, because each move restarts its timers for garbage collection and region merges.
const STAYS_FOR: Duration = Duration::from_secs(600);
/// The longest wait of a long-polling call, in milliseconds. Callers then repeat it.
pub const MAX_WAIT_MS: u64 = 10_000;

/// The data that PD needs at startup, besides its persisted state in region 1.
#[derive(Clone, Debug)]
pub struct PdBootstrap {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The stores with which the cluster was created.
    pub founders: Vec<wire::Store>,
    /// The regions with which the cluster was created.
    pub founded: Vec<Region>,
    /// The cluster version (which gates features during upgrades) with which the cluster was created.
    pub founded_version: u32,
    /// The ids of the plans of the unsafe recoveries that were applied to this node's store.
    pub recovery_plans: Vec<u64>,
    /// The scheduling rules.
    pub rules: pd::Rules,
    /// A bug to inject into PD on purpose, to check that the simulator finds it.
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<pd::Planted>,
}

/// This node's PD role, which is active while its store leads region 1.
pub struct PdRole {
    origin: PdBootstrap,
    store: StoreHandle,
    clock: Arc<dyn Clock>,
    spawn: Arc<dyn Spawn>,
    time: Arc<ClusterClock>,
    /// Watches who leads region 1, as this store's replica sees it. Shows no leader if the store has no such replica.
    leadership: watch::Receiver<Leadership>,
    running: RwLock<Option<Arc<Service>>>,
    /// The deadlock detector, which holds the lock wait-for graph of all stores. A new PD rebuilds it from the stores'
    /// reports.
    deadlock_detector: Mutex<Detector>,
    load: Arc<LoadMeter>,
    /// When this node last saw another node as PD.
    other_pd_seen: Mutex<Option<Instant>>,
}

/// Returns this node's monotonic and wall clock times, in the form that PD's state machines take as input.
pub fn now(clock: &dyn Clock) -> ClockReading {
    let wall_us = clock.wall_us();
    let monotonic_ms = clock.now().0.as_millis() as u64;
    ClockReading { monotonic_ms, wall_ms: wall_us / 1_000, wall_fraction_us: wall_us % 1_000 }
}

impl PdRole {
    /// Creates the role for this node's store. It is inactive until [`PdRole::run`].
    pub fn new(
        origin: PdBootstrap,
        store: StoreHandle,
        load: Arc<LoadMeter>,
        clock: Arc<dyn Clock>,
        spawn: Arc<dyn Spawn>,
        time: Arc<ClusterClock>,
    ) -> Self {
        let leadership = store.watch(PD_REGION);
        let (running, deadlock_detector, other_pd_seen) = Default::default();
        PdRole { origin, store, clock, spawn, time, leadership, running, deadlock_detector, load, other_pd_seen }
    }

    /// Whether this node is PD, as far as it knows.
    pub fn is_running(&self) -> bool {
        self.running.read().is_some()
    }

    /// Returns PD's service, if this node is PD.
    pub fn service(&self) -> Option<Arc<Service>> {
        self.running.read().clone()
    }

    /// Returns PD's counters, if this node is PD.
    pub fn counts(&self) -> Option<pd::Counts> {
        self.running.read().as_ref().map(|service| service.counts(now(&*self.clock)))
    }

    /// Subscribes to future changes of region 1's leader, as the local replica sees them. If this store has no replica
    /// of region 1, the channel shows no leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        let mut leadership = self.leadership.clone();
        leadership.mark_unchanged();
        leadership
    }

    /// Starts PD's service when this store becomes the leader of region 1, and stops it when the store loses that
    /// leadership. Then it passes the message for the next PD to `hand_over`. Returns when the store stops.
    pub async fn run(self: Arc<Self>, hand_over: impl Fn(wire::TimestampHandover)) {
        let mut leadership = self.leadership.clone();
        loop {
            let now = *leadership.borrow_and_update();
            if let Some(handover) = self.resign_if_deposed(now) {
                hand_over(handover);
            }
            if now.serves && !self.is_running() {
                self.take_office(now).await;
            }

            let next = std::pin::pin!(leadership.changed());
            let woken = select(next, self.clock.sleep(self.tick_delay(now))).await;
            if now.leader.is_some_and(|leader| leader.store != self.store.store()) {
                *self.other_pd_seen.lock() = Some(self.clock.now());
            }

            match woken {
                Either::Left((Err(_), _)) => {
                    self.resign("the store stopped");
                    return;
                }
                Either::Left((Ok(()), _)) => {}
                Either::Right(_) => self.tick().await,
            }
        }
    }

    /// Returns how long the `run` loop sleeps before its next tick, unless region 1's leadership changes first.
    fn tick_delay(&self, seen: Leadership) -> Duration {
        match (seen.serves, self.is_running()) {
            (true, true) => TICK,
            (true, false) => RETRY,
            // There is no work until the leadership changes, so any long sleep will do.
            (false, _) => Duration::from_secs(3_600),
        }
    }

    fn resign_if_deposed(&self, leadership: Leadership) -> Option<wire::TimestampHandover> {
        let service = self.service()?;
        if service.has_failed() {
            return self.resign("a write's outcome was lost");
        }
        if leadership.serves && service.term() == leadership.term {
            return None;
        }
        self.resign("region 1 is led by another")
    }

    async fn take_office(&self, leadership: Leadership) {
        let Some(view) = self.region_one() else { return };
        let meta = Arc::new(RegionOne::new(self.store.clone(), &view.region, leadership.term));

        let settings = Settings {
            cluster: self.origin.cluster,
            me: view.peer,
            term: leadership.term,
            founders: self.origin.founders.clone(),
            founded: self.origin.founded.clone(),
            founded_version: self.origin.founded_version,
            time_estimate: self.time.estimate(),
            rules: self.origin.rules.clone(),
            #[cfg(feature = "planted-bugs")]
            planted: self.origin.planted,
        };

        let started = async {
            let service = Service::start(meta, settings, now(&*self.clock)).await?;
            // No request may be served as a part of the timeline before a recovery.
            service.note_recoveries(&self.origin.recovery_plans).await.map(|()| service)
        };
        match started.await {
            Ok(service) => *self.running.write() = Some(Arc::new(service)),
            Err(error) => tracing::info!(term = leadership.term.0, %error, "PD could not take office yet"),
        }
    }

    fn region_one(&self) -> Option<Arc<ReplicaView>> {
        self.store.status(PD_REGION).map(|s| s.view)
    }

    fn resign(&self, reason: &str) -> Option<wire::TimestampHandover> {
        let service = self.running.write().take()?;
        tracing::info!(term = service.term().0, reason, "PD leaves office");
        Some(service.resign())
    }

    async fn tick(&self) {
        if let Some(service) = self.service()
            && let Err(error) = service.tick(now(&*self.clock)).await
        {
            tracing::warn!(term = service.term().0, %error, "PD could not persist its time");
            return;
        }

        if let Some(service) = self.service()
            && let Err(error) = service.plan(now(&*self.clock)).await
        {
            tracing::info!(term = service.term().0, %error, "PD could not plan");
        }
    }

    /// Allocates `count` timestamps and returns the last, if this node is PD and need not wait.
    pub fn try_timestamps(&self, count: u32) -> Option<Timestamp> {
        let last = self.running.read().as_ref()?.try_timestamps(now(&*self.clock), count)?;
        self.count_timestamps(self.store.store(), count);
        Some(last)
    }

    /// Allocates one start timestamp if this node is PD, for a transaction that could also use a prefetched one. Unlike
    /// `try_timestamps`, it does not count as load that attracts PD to this node. Moving PD would not speed up such
    /// transactions, because every node can prefetch.
    pub fn try_spare_timestamp(&self) -> Option<Timestamp> {
        self.running.read().as_ref()?.try_timestamps(now(&*self.clock), 1)
    }

    fn count_timestamps(&self, gateway: StoreId, count: u32) {
        let now = self.clock.now();
        if self.other_pd_seen.lock().is_none_or(|seen| now.since(seen) >= STAYS_FOR) {
            self.load.count_timestamps(now, gateway, count);
        }
    }

    /// Returns the error that this node is not PD, with a leader hint if there is one.
    fn not_pd_error(&self) -> RegionError {
        let seen = *self.leadership.borrow();
        if seen.leader.is_none() && self.region_one().is_none() {
            return RegionError::region_not_found(PD_REGION);
        }
        RegionError::not_leader(PD_REGION, seen.leader.filter(|l| l.store != self.store.store()), seen.term)
    }

    /// Answers a request as PD. A long-polling request is held for up to its `wait_ms`, capped at [`MAX_WAIT_MS`].
    pub async fn call(&self, request: PdRequest) -> PdResponse {
        let error = |e| PdResponse { error: Some(e), ..PdResponse::default() };
        let wait_ms = match &request.body {
            Some(Body::CatalogLease(r)) => r.wait_ms,
            Some(Body::CatalogPublish(r)) => r.wait_ms,
            _ => 0,
        };
        let deadline = self.clock.now() + Duration::from_millis(wait_ms.min(MAX_WAIT_MS));
        let Some(service) = self.running.read().clone() else { return error(self.not_pd_error()) };

        if let (Some(header), Some(Body::Timestamp(timestamp_request))) = (&request.header, &request.body) {
            self.count_timestamps(
                StoreId(header.caller_store),
                timestamp_request.count.saturating_sub(timestamp_request.spare),
            );
        }
        let request = match request.body {
            Some(Body::ReportWaits(report)) => return self.detect_deadlocks(report),
            Some(Body::Operations(_) | Body::MayStop(_)) => return self.call_to_the_end(service, request).await,
            body => PdRequest { body, ..request },
        };

        let mut changes = service.changes();
        loop {
            changes.mark_unchanged();
            let (otherwise, recheck_ms) = match service.call(now(&*self.clock), &request).await {
                CallOutcome::Done(response) => return response,
                CallOutcome::Wait { otherwise, recheck_ms } => (otherwise, recheck_ms),
            };

            let time_left = deadline.since(self.clock.now());
            if time_left.is_zero() {
                return otherwise;
            }
            let pause = recheck_ms.map_or(time_left, |ms| time_left.min(Duration::from_millis(ms)));
            // After a change or a timeout, evaluate the request again.
            let _ = select(std::pin::pin!(changes.changed()), self.clock.sleep(pause)).await;
        }
    }

    /// Serves a request on a task of its own. If it ended with its caller, PD could miss what it has written itself.
    async fn call_to_the_end(&self, service: Arc<Service>, request: PdRequest) -> PdResponse {
        let (sender, receiver) = oneshot::channel();
        let now = now(&*self.clock);
        self.spawn.spawn(Box::pin(async move {
            let (CallOutcome::Done(response) | CallOutcome::Wait { otherwise: response, .. }) =
                service.call(now, &request).await;
            drop(sender.send(response));
        }));
        receiver.await.unwrap_or_else(|_| PdResponse { error: Some(self.not_pd_error()), ..PdResponse::default() })
    }

    /// Adds a store's row lock waits to the deadlock detector, and returns the deadlocks found. It does not confirm
    /// PD's leadership, because a deadlock is real no matter which node detects it.
    fn detect_deadlocks(&self, report: wire::ReportWaitsRequest) -> PdResponse {
        let waits = report.waits.into_iter().map(Into::into).collect();
        let found = self.deadlock_detector.lock().report(report.store_id, waits, self.clock.now());
        let deadlocks = found.into_iter().map(Into::into).collect();
        let body = Some(Out::ReportWaits(wire::ReportWaitsResponse { deadlocks }));
        PdResponse { body, ..PdResponse::default() }
    }

    /// Holds a store's long poll until PD has a scheduling step (such as a split) for that store, or the poll times
    /// out.
    async fn long_poll_steps(
        &self,
        service: &Service,
        request: &HeartbeatRequest,
    ) -> Result<HeartbeatResponse, MetaError> {
        let deadline = self.clock.now() + Duration::from_millis(request.listen_ms.min(MAX_WAIT_MS));
        let mut changes = service.changes();
        loop {
            changes.mark_unchanged();
            // A failed service must answer with an error. After an empty answer the store would poll again at once, and
            // spin until this node has given up the PD role.
            if service.has_failed() {
                return Err(MetaError::NotLeading(Box::new(self.not_pd_error())));
            }

            if let Some(answer) = service.listen(now(&*self.clock), request).await? {
                return Ok(answer);
            }

            let time_left = deadline.since(self.clock.now());
            if time_left.is_zero() {
                return Ok(service.nothing_to_do());
            }
            let _ = select(std::pin::pin!(changes.changed()), self.clock.sleep(time_left)).await;
        }
    }

    /// Handles a store's heartbeat or long poll as PD. A `pd_term` of 0 in the response means that this node is not PD.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> HeartbeatResponse {
        let answer = match self.service() {
            Some(service) if request.listen_ms > 0 => self.long_poll_steps(&service, &request).await,
            Some(service) => service.heartbeat(now(&*self.clock), request).await,
            None => Err(MetaError::NotLeading(Box::new(self.not_pd_error()))),
        };

        answer.unwrap_or_else(|error| HeartbeatResponse {
            refusal: error.to_string(),
            leader: match &error {
                MetaError::NotLeading(e) => e.leader_hint().map(Into::into),
                _ => None,
            },
            ..HeartbeatResponse::default()
        })
    }
}
