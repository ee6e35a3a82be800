//! Serves the SQL gateways' requests for leases on the catalog. Also lets a DDL statement wait until no gateway can
//! commit under an older catalog version.
//!
//! With each new version PD also sends the catalog change itself, so that the gateways need not read it from storage.
//!
//! PD persists the new version number only if some gateway has not acknowledged it. Otherwise, after a PD fail-over,
//! that gateway could get a lease on its outdated version.

use std::collections::BTreeSet;

use proto::{
    StoreId, Timestamp,
    wire::{
        CatalogChange, CatalogLeaseRequest, CatalogLeaseResponse, CatalogPublishRequest, CatalogPublishResponse,
        GatewayAliveResponse, LiveGatewaysResponse, PdResponse, pd_response,
    },
};

use super::{Answer, CallOutcome, RequestError, Service, State};
use crate::{ClockReading, catalog_lease::MAX_GATEWAYS, gateways::Process, keys};

impl State {
    /// Ends the catalog leases that a node held before it restarted. `process` is the node's new process. Returns
    /// whether any lease ended. `has_left_older_pd` says that the process has a lease from this PD, or wants none.
    fn end_leases_after_restart(&mut self, process: Process, has_left_older_pd: bool) -> bool {
        let outlived_gateways = self.gateways.outlived(process);
        self.catalog.end(&outlived_gateways);

        // A gateway that has no lease from this PD yet may still be using one from the previous PD. So leases from
        // before the fail-over can be ruled out only once every store's gateway has a new one.
        let all_stores_fenced = has_left_older_pd && self.gateways.mark_fenced(process.store, self.cluster.store_ids());
        if all_stores_fenced {
            self.catalog.end_inherited();
        }
        all_stores_fenced || !outlived_gateways.is_empty()
    }

    /// Returns whether the SQL gateway on every store has acknowledged catalog `version`. Gateways that start later
    /// need no check, because they load the current catalog from storage.
    fn is_acknowledged_by_all(&self, version: u64) -> bool {
        let gateways = self.catalog.working_with(version);
        let stores = BTreeSet::from_iter(gateways.filter_map(|gateway| self.gateways.store_of(gateway)));
        self.cluster.store_ids().all(|store| stores.contains(&store))
    }
}

impl Service {
    pub(super) async fn catalog_lease(&self, now: ClockReading, request: &CatalogLeaseRequest) -> Answer<CallOutcome> {
        if request.gateway_id == 0 {
            return Err(RequestError::Refused("gateway id 0 stands for the leases of an older PD".into()));
        }
        if request.is_release {
            return Ok(self.release_catalog_lease(now, request));
        }

        let now_ts = self.allocate(now, 1).await?;
        let (granted, change, ended) = {
            let state = &mut *self.state.lock();
            state.version.check_peer(request.max_version).map_err(RequestError::Refused)?;
            let process = Process { store: StoreId(request.store_id), boot_id: request.boot_id };
            if !state.gateways.hear(request.gateway_id, process, now.monotonic_ms) {
                return Err(RequestError::Refused("a later process runs in the place of this gateway's".into()));
            }
            let granted = state.catalog.renew(request.gateway_id, request.acknowledged_version, now_ts);
            let is_next = state.catalog.published().checked_sub(1) == Some(request.acknowledged_version);
            let change = state.catalog_change.clone().filter(|_| is_next);
            let has_lease = granted.is_some_and(|grant| grant.expires_at > Timestamp::ZERO);
            (granted, change, request.outlived && state.end_leases_after_restart(process, has_lease))
        };
        let grant = granted.ok_or_else(|| {
            RequestError::Refused(format!(
                "{MAX_GATEWAYS} gateways hold a catalog lease already; try again in a minute"
            ))
        })?;

        // Wake the long-polling calls only if this request has changed something. Lease renewals are long polls
        // themselves, so otherwise they would keep waking each other.
        if grant.news || ended {
            self.notify_change();
        }

        let change = change.map(|change| CatalogChange { at: change.at.max(now_ts.0), ..change });
        let body = CatalogLeaseResponse { published_version: grant.published, expires_at: grant.expires_at.0, change };
        let response = PdResponse { body: Some(pd_response::Body::CatalogLease(body)), ..PdResponse::default() };
        if grant.published > request.acknowledged_version {
            return Ok(CallOutcome::Done(response));
        }
        Ok(CallOutcome::Wait { otherwise: response, recheck_ms: None })
    }

    /// Ends the lease of a gateway whose node stops, so that no schema change waits for it.
    fn release_catalog_lease(&self, now: ClockReading, request: &CatalogLeaseRequest) -> CallOutcome {
        let process = Process { store: StoreId(request.store_id), boot_id: request.boot_id };
        let mut state = self.state.lock();
        state.gateways.release(request.gateway_id, process, now.monotonic_ms);
        state.catalog.end(&[request.gateway_id]);
        if request.outlived {
            state.end_leases_after_restart(process, true);
        }

        drop(state);
        self.notify_change();
        let body = pd_response::Body::CatalogLease(CatalogLeaseResponse::default());
        CallOutcome::Done(PdResponse { body: Some(body), ..PdResponse::default() })
    }

    pub(super) fn gateway_alive(&self, now: ClockReading, gateway: u64) -> GatewayAliveResponse {
        GatewayAliveResponse { alive: self.state.lock().gateways.is_alive(gateway, now.monotonic_ms) }
    }

    /// Lists the SQL gateways that may still hold a catalog lease. A gateway is left out only once its lease has
    /// expired by both measures: PD's timestamps, and elapsed monotonic time.
    pub(super) async fn live_gateways(&self, now: ClockReading) -> Answer<LiveGatewaysResponse> {
        let at = self.allocate(now, 1).await?;
        let mut state = self.state.lock();
        let mut gateway_ids = state.catalog.waiting_for(u64::MAX, at);
        let others = state.gateways.alive(now.monotonic_ms).into_iter();
        gateway_ids.extend(others.filter(|gateway| *gateway != 0 || state.catalog.is_inherited()));
        gateway_ids.sort_unstable();
        gateway_ids.dedup();
        Ok(LiveGatewaysResponse { gateway_ids })
    }

    pub(super) async fn catalog_publish(
        &self,
        now: ClockReading,
        request: &CatalogPublishRequest,
    ) -> Answer<CallOutcome> {
        let version = request.version;
        if version == 0 {
            return Err(RequestError::Refused("catalog version 0 can't be published".into()));
        }

        let now_ts = self.allocate(now, 1).await?;
        let (is_new, waiting_for, next_end) = {
            let mut state = self.state.lock();
            let is_new = version > state.catalog.published();
            if is_new {
                state.catalog.publish(version);
                let change = CatalogChange { entry: request.entry.clone(), at: now_ts.0 };
                state.catalog_change = Some(change).filter(|change| !change.entry.is_empty());
            }
            (is_new, state.catalog.waiting_for(version, now_ts), state.catalog.next_end(version, now_ts))
        };
        if is_new {
            self.notify_change();
        }

        let done = waiting_for.is_empty();
        if done && !self.state.lock().is_acknowledged_by_all(version) {
            self.persist_catalog_version(version).await?;
        }

        let body = pd_response::Body::CatalogPublish(CatalogPublishResponse { done, waiting_for });
        let response = PdResponse { body: Some(body), ..PdResponse::default() };
        if done {
            return Ok(CallOutcome::Done(response));
        }
        let recheck_ms = next_end.map(|end| end.physical_ms().saturating_sub(now_ts.physical_ms()).max(1));
        Ok(CallOutcome::Wait { otherwise: response, recheck_ms })
    }

    async fn persist_catalog_version(&self, version: u64) -> Answer<()> {
        let _writer = self.write_lock.lock().await;
        if self.state.lock().durable_catalog >= version {
            return Ok(());
        }
        self.write(vec![(keys::catalog_version(), Some(keys::encode_u64(version)))]).await?;
        self.state.lock().durable_catalog = version;
        Ok(())
    }
}
