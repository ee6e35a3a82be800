//! Finds PD's node, and retries a request until a deadline.
//!
//! PD is the leader of region 1. If this node is PD, a request is served locally. Otherwise it goes to the last known
//! leader, and failing that, to each peer of region 1 in turn.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, Either, select};
use kv::{
    PdError,
    critical_path::PathMark,
    waits::{self, WaitEvent},
};
use proto::{
    PROTOCOL_VERSION, Region, StoreId,
    wire::{PdRequest, PdResponse, RequestHeader, pd_request::Body, pd_response::Body as Out},
};
use raftstore::Instant;

use super::{ATTEMPT, PdClient};
use crate::{
    CallError,
    pd::role::{MAX_WAIT_MS, PdRole},
};

/// Pause after the first failed attempt, doubled up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// The longest pause between attempts. Short compared with an election, so that a new PD is found soon.
const MAX_PAUSE: Duration = Duration::from_millis(160);

/// The state of the search for PD.
#[derive(Default)]
pub(super) struct LeaderSearch {
    /// The stores that may run PD: those with a peer of region 1.
    candidates: Vec<StoreId>,
    /// The membership version of region 1 from which `candidates` were taken.
    conf_ver: u64,
    /// The store that answered last, or that a leader hint has named.
    pub(super) leader: Option<StoreId>,
    /// The leader of region 1 according to this node's replica, and when the replica learned of it.
    pub(super) elected_leader: Option<(StoreId, Instant)>,
    /// The round-robin position in `candidates`.
    next_candidate: usize,
    /// When PD last answered.
    last_answer: Option<Instant>,
}

/// Where to send one attempt of a PD request: to this node itself, or to another node.
pub(super) enum PdEndpoint {
    /// This node's own PD role.
    Here(StoreId, Arc<PdRole>),
    /// PD is on another node: that node's store id and gRPC address.
    There(StoreId, String),
}

impl PdClient {
    /// Updates the known peers of region 1. Returns whether they or their roles have changed.
    pub fn set_pd_region(&self, region: &Region) -> bool {
        let peers: Vec<_> = region.peers.iter().map(|p| p.store).collect();
        let mut target = self.inner.leader_search.lock();
        let old = std::mem::replace(&mut target.candidates, peers);
        std::mem::replace(&mut target.conf_ver, region.epoch.conf_ver) != region.epoch.conf_ver
            || old != target.candidates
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
    pub(super) fn record_redirect(&self, asked_store: StoreId, hint: Option<StoreId>) {
        // Ignore a hint that points back to `asked_store`, which has just said that it is not PD. Try the other stores
        // instead.
        self.inner.leader_search.lock().leader = hint.filter(|h| *h != asked_store);
    }

    pub(super) fn record_response(&self, store: StoreId) {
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
        let _wait = waits::begin(WaitEvent::Timestamp);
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

    pub(super) fn endpoint(&self) -> Result<PdEndpoint, String> {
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
    pub(super) async fn call_remote<T>(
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

    pub(super) async fn with_timeout<T>(&self, limit: Duration, call: impl Future<Output = T>) -> Option<T> {
        match select(std::pin::pin!(call), self.inner.drivers.clock.sleep(limit)).await {
            Either::Left((answer, _)) => Some(answer),
            Either::Right(_) => None,
        }
    }

    /// Retries a request until PD answers or the deadline passes. All PD requests are safe to repeat.
    pub(super) fn call(&self, body: Body, deadline: Instant) -> BoxFuture<'_, Result<Out, PdError>> {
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
}
