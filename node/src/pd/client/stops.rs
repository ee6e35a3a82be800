//! Asks PD whether a store may stop, and whether all replicas are current.
//!
//! A PD of cluster version 8 can answer neither, and a rolling upgrade needs both. This node then runs PD's check
//! itself, on a copy of PD's lists. That PD gives no lease, and the answer says so.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use kv::{Pd, PdError};
use pd::{
    ClockReading, Cluster, Operators,
    cluster::{MAX_SCAN, RegionView},
    stops::{PATIENCE_MS, StopCheck, lagging_stores},
};
use proto::{
    KeyRange, RegionId, StoreId,
    wire::{
        ClusterStatusResponse, MayStopRequest, MayStopResponse, RegionStatus, Replication, StopAction,
        pd_request::Body, pd_response::Body as Out,
    },
};

use super::{PdClient, unexpected_response};

/// The pause before a question is repeated, while it waits for the next heartbeats.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The time on the clock of a [`ListedCluster`]. It is later than any silence is long.
const LISTED_AT: ClockReading = ClockReading { monotonic_ms: u64::MAX / 2, wall_ms: 0, wall_fraction_us: 0 };

impl PdClient {
    /// Returns whether each region keeps a quorum of current voters if `store` stops. Waits up to
    /// [`PATIENCE_MS`] for the stores' next heartbeats. Fails with `Refused` if there is no such store.
    pub async fn may_stop(&self, store: StoreId, action: StopAction) -> Result<MayStopResponse, PdError> {
        let clock = &self.inner.drivers.clock;
        let is_own = self.inner.local.read().as_ref().is_some_and(|(own, _)| *own == store);
        let boot_id = if is_own { self.inner.boot_id.load(Ordering::Relaxed) } else { 0 };

        let asked_at = clock.now();
        let mut listed = ListedCluster::default();
        loop {
            let asked_ms_ago = clock.now().since(asked_at).as_millis() as u64;
            let request = MayStopRequest { store_id: store.0, action: action.into(), asked_ms_ago, boot_id };
            let response = match self.may_stop_once(request).await {
                Err(PdError::Refused(reason)) if reason == pd::service::UNKNOWN_REQUEST => {
                    self.copy_lists(&self.cluster_status().await?, &mut listed).await?;
                    listed.may_stop(&request)?
                }
                answer => answer?,
            };

            if !response.is_provisional || action == StopAction::Announce || asked_ms_ago >= PATIENCE_MS {
                return Ok(response);
            }
            clock.sleep(ASK_AGAIN_AFTER).await;
        }
    }

    /// Like [`PdClient::cluster_status`], but `replication` is always set.
    pub async fn cluster_status_with_replication(&self) -> Result<ClusterStatusResponse, PdError> {
        let mut status = self.cluster_status().await?;
        if status.replication.is_none() {
            let mut listed = ListedCluster::default();
            self.copy_lists(&status, &mut listed).await?;
            status.replication = Some(listed.replication());
        }
        Ok(status)
    }

    async fn may_stop_once(&self, request: MayStopRequest) -> Result<MayStopResponse, PdError> {
        ask!(self, MayStop(request))
    }

    /// Brings `listed` up to date. The regions are read after `status`, so they are no older than its heartbeats.
    async fn copy_lists(&self, status: &ClusterStatusResponse, listed: &mut ListedCluster) -> Result<(), PdError> {
        listed.observe_stores(status);

        let mut rest = KeyRange::default();
        loop {
            let page = self.regions(&rest, MAX_SCAN as u32).await?;
            let last_range = page.last().and_then(|status| status.region.as_ref()?.range.clone());
            for region in page {
                listed.observe_region(region);
            }

            match last_range {
                Some(range) if range.end_key > rest.start => rest.start = range.end_key,
                _ => return Ok(()),
            }
        }
    }
}

/// The cluster as PD's lists of stores and regions show it.
#[derive(Default)]
struct ListedCluster {
    cluster: Cluster,
    replica_counts: BTreeMap<RegionId, usize>,
}

impl ListedCluster {
    fn observe_stores(&mut self, status: &ClusterStatusResponse) {
        for store in &status.stores {
            let Some(record) = &store.store else { continue };
            self.cluster.put_store(record.clone());

            // A store that has never reported to this PD is listed without a boot id.
            let silent_ms = if store.boot_id == 0 { u64::MAX } else { store.silent_ms };
            let heard_at = ClockReading { monotonic_ms: LISTED_AT.monotonic_ms.saturating_sub(silent_ms), ..LISTED_AT };
            self.cluster.observe_store(heard_at, store);
        }
    }

    fn observe_region(&mut self, status: RegionStatus) {
        let id = RegionId(status.region.as_ref().map_or(0, |region| region.id));
        if let Some(policy) = status.placement.as_ref().and_then(|placement| placement.policy.as_ref()) {
            self.replica_counts.insert(id, policy.replicas as usize);
        }

        // The same report, listed again, must not count as the next one.
        let is_known = self.cluster.region(id).is_some_and(|known| {
            known.committed_index == status.committed_index
                && known.term.0 == status.term
                && known.progress == status.progress
        });
        if !is_known {
            self.cluster.observe_region(LISTED_AT, status);
        }
    }

    fn replica_count(&self, view: &RegionView) -> usize {
        self.replica_counts.get(&view.id()).copied().unwrap_or(usize::MAX)
    }

    fn may_stop(&self, request: &MayStopRequest) -> Result<MayStopResponse, PdError> {
        let store = StoreId(request.store_id);
        if self.cluster.store(store).is_none() {
            return Err(PdError::Refused(format!("no store {}", store.0)));
        }

        let check = StopCheck {
            cluster: &self.cluster,
            operators: &Operators::default(),
            replica_count: &|view| self.replica_count(view),
            now: LISTED_AT,
            asked_ms_ago: request.asked_ms_ago,
        };
        let mut response = check.answer(store);
        if response.may_stop && request.action() != StopAction::Ask {
            response.add_caveat("PD runs an older release, which reserves no stop: stop one node at a time");
        }
        Ok(response)
    }

    fn replication(&self) -> Replication {
        let lacks_voters = |view: &&RegionView| view.voters().count() < self.replica_count(view);
        Replication {
            under_replicated_regions: self.cluster.views().filter(lacks_voters).count() as u64,
            lagging_stores: lagging_stores(&self.cluster).into_iter().map(|store| store.0).collect(),
        }
    }
}
