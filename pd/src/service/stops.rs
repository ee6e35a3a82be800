//! Answers whether a store may stop ([`crate::stops`]), and stores the stop leases.

use proto::{
    StoreId,
    version::Feature,
    wire::{MayStopRequest, MayStopResponse, StopAction, StopLease, StoreState},
};

use super::{Answer, RequestError, Service, State};
use crate::{
    ClockReading, MetaError, Records, keys, meta,
    stops::{StopCheck, StopLeases},
    violations,
};

/// Reads the stop leases from PD's durable records. Each gets its full time from `now` on.
pub(super) fn load(durable: &Records, now: ClockReading) -> Result<StopLeases, MetaError> {
    let mut leases = StopLeases::default();
    for (key, value) in durable.range(keys::stop_lease(StoreId(0))..=keys::stop_lease(StoreId(u64::MAX))) {
        let lease: StopLease = meta::decode(key, value)?;
        leases.grant(now, StoreId(lease.store_id), lease.boot_id);
    }
    Ok(leases)
}

impl State {
    fn check_stop(&self, now: ClockReading, request: &MayStopRequest) -> MayStopResponse {
        let replica_counts = violations::replica_counts(&self.cluster, &self.rules);
        let check = StopCheck {
            cluster: &self.cluster,
            operators: &self.operators,
            replica_count: &replica_counts,
            now,
            asked_ms_ago: request.asked_ms_ago,
        };
        check.answer(StoreId(request.store_id))
    }
}

impl Service {
    pub(super) async fn may_stop(&self, now: ClockReading, request: &MayStopRequest) -> Answer<MayStopResponse> {
        let store = StoreId(request.store_id);
        let action = request.action();
        let _writer = if action == StopAction::Ask { None } else { Some(self.write_lock.lock().await) };

        // The check and the lease happen under one lock, so that no other question and no operator's step comes between.
        let (mut response, lease_to_store) = {
            let mut state = self.state.lock();
            let record =
                state.cluster.store(store).ok_or_else(|| RequestError::Refused(format!("no store {}", store.0)))?;
            let boot_id = record.boot_id.max(request.boot_id);
            // A delayed request of an earlier process must not reserve the present one, which would not end the lease.
            let is_delayed = request.boot_id != 0 && request.boot_id < record.boot_id;
            let is_former = record.is_replaced() || record.state() == StoreState::Removed;
            // A tool with an outdated id would take a yes for one about the store that now runs on that node.
            if is_former && request.boot_id == 0 {
                let reason = format!("store {} is removed or replaced; its node may have a new store id", store.0);
                return Err(RequestError::Refused(reason));
            }
            let is_gone = is_delayed || is_former;
            let is_held = state.cluster.stop_leases.holder(store) == Some(boot_id);

            let mut response = state.check_stop(now, request);
            let takes_lease = match action {
                StopAction::Ask => false,
                StopAction::Reserve => response.may_stop || is_held,
                StopAction::Announce => true,
            };
            // A lone store has nobody to make a promise to.
            let takes_lease = takes_lease && !is_gone && state.cluster.members().count() > 1;
            if takes_lease && self.keeps_stop_leases() {
                state.cluster.stop_leases.grant(now, store, boot_id);
            }

            response.is_reserved = takes_lease || is_held;
            let is_durable = state.version.allows(Feature::StopLeases);
            if takes_lease && response.may_stop && !is_durable {
                response.add_caveat("until the upgrade is finalized, a change of PD ends the reservation");
            }
            (response, (takes_lease && !is_held && is_durable).then_some(StopLease { store_id: store.0, boot_id }))
        };

        if let Some(lease) = lease_to_store {
            self.store_stop_lease(lease).await?;
        }
        response.is_provisional &= action != StopAction::Announce;
        Ok(response)
    }

    /// Persists a lease that is already in memory. The caller must hold `write_lock`.
    async fn store_stop_lease(&self, lease: StopLease) -> Result<(), MetaError> {
        let store = StoreId(lease.store_id);
        let result = self.write(vec![meta::put(keys::stop_lease(store), &lease)]).await;
        match result {
            Ok(()) => tracing::info!(store = store.0, "a store's stop is reserved"),
            // Otherwise the repeated request would take it for a stored one.
            Err(_) => self.state.lock().cluster.stop_leases.end(store),
        }
        result
    }

    /// Ends the leases that have expired, and those of the stores that are back.
    pub(super) async fn end_stop_leases(&self, now: ClockReading) -> Result<(), MetaError> {
        let due_stores = || {
            let cluster = &self.state.lock().cluster;
            cluster.stop_leases.due_to_end(now, cluster)
        };
        if due_stores().is_empty() {
            return Ok(());
        }

        // Check again under the lock, because a lease may have been renewed meanwhile.
        let _writer = self.write_lock.lock().await;
        for store in due_stores() {
            self.write(vec![(keys::stop_lease(store), None)]).await?;
            self.state.lock().cluster.stop_leases.end(store);
            tracing::info!(store = store.0, "the reservation of a store's stop has ended");
        }
        Ok(())
    }

    #[cfg(not(feature = "planted-bugs"))]
    fn keeps_stop_leases(&self) -> bool {
        true
    }
    #[cfg(feature = "planted-bugs")]
    fn keeps_stop_leases(&self) -> bool {
        self.settings.planted != Some(crate::Planted::StopLeaseForgotten)
    }
}
