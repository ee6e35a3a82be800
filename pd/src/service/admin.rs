//! Handles administrators' requests to change regions (split, merge, move) or the state of a store (drain, remove). A
//! request that is already fulfilled succeeds without doing anything.

use std::collections::BTreeMap;

use proto::{
    Epoch, RegionId, StoreId,
    wire::{
        self, FindRegionRequest, FindRegionResponse, PlanRequest, PlanResponse, StoreChange, StoreChangeRequest,
        StoreChangeResponse, StoreState,
    },
};

use super::{Answer, RequestError, Service, State};
use crate::{
    ClockReading,
    admin::{
        holds::PINNED,
        region_change::{self, awaits_first_reports, not_ready_reason},
    },
    cluster::RegionView,
    scheduling_view::{SchedulingView, StoreStats},
    violations,
};

impl Service {
    pub(super) async fn plan_admin_request(&self, now: ClockReading, request: &PlanRequest) -> Answer<PlanResponse> {
        let plans = {
            let state = self.state.lock();
            if let Some(reason) = not_ready_reason(&state.cluster, now, request) {
                return Err(RequestError::Busy(reason));
            }

            let scheduling_view = SchedulingView::new(&state.cluster, &state.operators, &state.rules, now);
            region_change::plan(&scheduling_view, request).map_err(|refusal| RequestError::Refused(refusal.reason))?
        };

        let mut operator_ids = Vec::new();
        for mut plan in plans {
            if let Some(epoch) = request.epoch {
                plan.epoch = Epoch::from(epoch);
            }
            operator_ids.push(self.start_operator(now, plan).await?.0);
        }
        Ok(PlanResponse { operator_ids })
    }

    pub(super) fn find_region(&self, now: ClockReading, request: &FindRegionRequest) -> Answer<FindRegionResponse> {
        let state = self.state.lock();
        let view = match request.region_id {
            0 => state.cluster.region_of(&request.key),
            id => state.cluster.region(RegionId(id)),
        };
        if view.is_none() && awaits_first_reports(&state.cluster, now) {
            return Err(RequestError::Busy("PD is new, and has not heard of all regions yet".into()));
        }

        let operator = view.and_then(|v| state.operators.of_region(v.id())).map(|op| op.status(now));
        Ok(FindRegionResponse { region: view.map(|view| self.region_status(&state, now, view)), operator })
    }

    /// Returns a region with its placement and its hold.
    pub(super) fn region_status(&self, state: &State, now: ClockReading, view: &RegionView) -> wire::RegionStatus {
        let mut placement = violations::placement_of(view, &state.cluster, &state.rules, now);
        placement.violations.extend(violations::of_operator(view, &state.cluster, &state.operators));

        let hold = state.cluster.holds().of(&view.region.range).map(|hold| {
            let now_ms = self.oracle.lock().timekeeper.physical_ms(now).unwrap_or(hold.expires_ms);
            let remaining_ms = if hold.expires_ms == PINNED { PINNED } else { hold.expires_ms.saturating_sub(now_ms) };
            Box::new(wire::RegionHold { remaining_ms, leader_store: hold.leader_store })
        });
        wire::RegionStatus { placement: Some(Box::new(placement)), hold, ..view.into() }
    }

    pub(super) async fn change_store(
        &self,
        now: ClockReading,
        request: &StoreChangeRequest,
    ) -> Answer<StoreChangeResponse> {
        let id = StoreId(request.store_id);
        let _writer = self.write_lock.lock().await;
        let updated_record = {
            let state = self.state.lock();
            let change = StoreChange::try_from(request.change).unwrap_or(StoreChange::None);
            updated_store_record(&state, now, id, change).map_err(RequestError::Refused)?
        };

        if let Some(record) = updated_record {
            let state_name = record.state().as_str_name();
            self.put_store(record).await?;
            tracing::info!(store = id.0, state = state_name, "a store's state was set");
        }

        let state = self.state.lock();
        let store =
            state.cluster.store_statuses(now).into_iter().find(|s| s.store.as_ref().is_some_and(|s| s.id == id.0));
        Ok(StoreChangeResponse { store, replicas: state.cluster.replicas_on(id) as u64 })
    }
}

/// Returns the store's record after `change`, or `None` if nothing changes.
fn updated_store_record(
    state: &State,
    now: ClockReading,
    id: StoreId,
    change: StoreChange,
) -> Result<Option<wire::Store>, String> {
    let known_store = state.cluster.store(id).ok_or_else(|| format!("no store {}", id.0))?;
    let current_state = known_store.state();
    let to = match change {
        StoreChange::None => return Ok(None),
        StoreChange::Drain => StoreState::Draining,
        StoreChange::Up => StoreState::Up,
        StoreChange::Remove => StoreState::Removed,
    };

    // PD may have retired the store a moment before the request. It is drained then, but could still return.
    let is_retired = current_state == StoreState::Removed && !known_store.replaced_at.is_empty();
    if is_retired && to == StoreState::Removed {
        return Ok(Some(wire::Store { replaced_at: String::new(), ..known_store.clone() }));
    }
    if current_state == to || (is_retired && to == StoreState::Draining) {
        return Ok(None);
    }
    if current_state == StoreState::Removed {
        return Err(format!(
            "store {} was removed; its node comes back only as a new store, with an empty directory",
            id.0
        ));
    }

    match to {
        StoreState::Draining => check_drain_capacity(state, now, id)?,
        StoreState::Removed => {
            if !state.cluster.has_settled(now) || !state.cluster.is_complete() {
                return Err("PD does not know all regions yet: try again in a moment".into());
            }
            match state.cluster.replicas_on(id) {
                0 => {}
                left => return Err(format!("{left} regions have replicas on store {}: drain it first", id.0)),
            }
        }
        _ => {}
    }

    let replaced_at = if to == StoreState::Removed { String::new() } else { known_store.replaced_at.clone() };
    Ok(Some(wire::Store { state: to as i32, replaced_at, ..known_store.clone() }))
}

/// Checks that enough other stores can take the replicas of store `id`, before it is drained.
fn check_drain_capacity(state: &State, now: ClockReading, id: StoreId) -> Result<(), String> {
    let scheduling_view = SchedulingView::new(&state.cluster, &state.operators, &state.rules, now);
    let mut store_counts = BTreeMap::new();
    for view in state.cluster.views().filter(|v| v.has_voter_on(id)) {
        let eligibility = scheduling_view.eligibility(view);
        let takes = |s: &&StoreStats| s.store != id && s.takes_replicas() && eligibility.allows(s.store);
        let other_stores = *store_counts
            .entry(scheduling_view.policy(view))
            .or_insert_with(|| scheduling_view.sites().filter(takes).count());
        let replicas = view.voter_stores().count().min(eligibility.replicas);
        if other_stores < replicas {
            let constraints = &scheduling_view.policy(view).constraints;
            let matching = if constraints.is_empty() { String::new() } else { format!(", and match {constraints}") };
            return Err(format!(
                "{other_stores} stores would be left for regions of {replicas} replicas (those that are up and have \
                 room{matching})"
            ));
        }
    }
    Ok(())
}
