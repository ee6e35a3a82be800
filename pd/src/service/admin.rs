//! Handles administrators' requests to change regions (split, merge, move) or the state of a store (drain, remove). A
//! request that is already fulfilled succeeds without doing anything.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    Epoch, PD_REGION, RegionId, StoreId,
    wire::{
        self, FindRegionRequest, FindRegionResponse, MergeRegionRequest, MoveLeaderRequest, MovePeerRequest,
        PlanRequest, PlanResponse, SplitRegionRequest, StoreChange, StoreChangeRequest, StoreChangeResponse,
        StoreState, plan_request::Kind as RequestKind,
    },
};

use super::{RequestError, Service, State};
use crate::{
    ClockReading,
    checker::merge_regions,
    cluster::RegionView,
    operator::{Kind, Plan, SplitBy, Step},
    placement,
    scheduling_view::{SchedulingView, StoreStats},
};

/// The maximum number of keys in one split request, because each creates a region and an election.
const SPLIT_KEYS_MAX: usize = 1_000;
const RULE: &str = "admin";

type Plans = Result<Vec<Plan>, String>;

fn admin_plan(view: &RegionView, steps: Vec<Step>, reason: String) -> Plans {
    Ok(vec![placement::plan(view, Kind::Admin, RULE, steps, reason)])
}

impl Service {
    pub(super) async fn plan_admin_request(
        &self,
        now: ClockReading,
        request: &PlanRequest,
    ) -> Result<PlanResponse, RequestError> {
        let plans = {
            let state = self.state.lock();
            if let Some(reason) = not_ready_reason(&state, now, request) {
                return Err(RequestError::Busy(reason));
            }

            let scheduling_view = SchedulingView::new(&state.cluster, &state.operators, &state.rules, now);
            let plans = match &request.kind {
                Some(RequestKind::Split(r)) => split(&scheduling_view, r),
                Some(RequestKind::Merge(r)) => plan_merge(&scheduling_view, r),
                Some(RequestKind::Move(r)) => plan_move_peer(&scheduling_view, r),
                Some(RequestKind::TransferLeader(r)) => plan_transfer_leader(&scheduling_view, r),
                None => Err("the request says nothing that this version of PD knows".into()),
            };
            plans.map_err(RequestError::Refused)?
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

    pub(super) fn find_region(
        &self,
        now: ClockReading,
        request: &FindRegionRequest,
    ) -> Result<FindRegionResponse, RequestError> {
        let state = self.state.lock();
        let view = match request.region_id {
            0 => state.cluster.region_of(&request.key),
            id => state.cluster.region(RegionId(id)),
        };
        if view.is_none() && awaits_first_reports(&state, now) {
            return Err(RequestError::Busy("PD is new, and has not heard of all regions yet".into()));
        }

        let operator = view.and_then(|v| state.operators.of_region(v.id())).map(|op| op.status(now));
        Ok(FindRegionResponse { region: view.map(Into::into), operator })
    }

    pub(super) async fn change_store(
        &self,
        now: ClockReading,
        request: &StoreChangeRequest,
    ) -> Result<StoreChangeResponse, RequestError> {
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

/// Returns whether some stores or regions have not yet been reported to this PD.
fn awaits_first_reports(state: &State, now: ClockReading) -> bool {
    !state.cluster.has_settled(now) || !state.cluster.is_complete()
}

/// Returns why the request cannot be evaluated yet, if so. The caller retries until its deadline.
fn not_ready_reason(state: &State, now: ClockReading, request: &PlanRequest) -> Option<String> {
    region_not_ready_reason(state, now, request).or_else(|| target_not_ready_reason(state, now, request))
}

/// Returns a reason to wait if the request moves something to a store that a new PD has not heard of yet.
fn target_not_ready_reason(state: &State, now: ClockReading, request: &PlanRequest) -> Option<String> {
    let target = match &request.kind {
        Some(RequestKind::Move(r)) => r.to_store,
        Some(RequestKind::TransferLeader(r)) => r.to_store,
        _ => return None,
    };
    if state.cluster.has_settled(now) || state.cluster.is_live(now, StoreId(target)) {
        return None;
    }
    Some(format!("PD is new, and has not heard of store {target} yet"))
}

/// Returns a reason to wait if a region that the request names has no leader, or has not been reported to this PD.
fn region_not_ready_reason(state: &State, now: ClockReading, request: &PlanRequest) -> Option<String> {
    let (ids, keys) = match &request.kind {
        Some(RequestKind::Split(r)) => (vec![r.region_id], &r.keys[..]),
        Some(RequestKind::Merge(r)) => (vec![r.region_id, r.into_region_id], &[][..]),
        Some(RequestKind::Move(r)) => (vec![r.region_id], &[][..]),
        Some(RequestKind::TransferLeader(r)) => (vec![r.region_id], &[][..]),
        None => return None,
    };

    let named_regions =
        ids.into_iter().filter(|id| *id != 0).map(|id| (state.cluster.region(RegionId(id)), id.to_string()));
    let of_keys = keys.iter().map(|key| (state.cluster.region_of(key), format!("of key {}", hex(key))));
    named_regions.chain(of_keys).find_map(|(view, description)| match view {
        // A new PD cannot tell yet whether the region exists.
        None if awaits_first_reports(state, now) => {
            Some(format!("PD is new, and has not heard of region {description} yet"))
        }
        Some(view) if view.leader.is_none() || view.term.0 == 0 => {
            Some(format!("region {} has no leader right now", view.id().0))
        }
        _ => None,
    })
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

fn region<'a>(scheduling_view: &SchedulingView<'a>, id: u64) -> Result<&'a RegionView, String> {
    scheduling_view.region(RegionId(id)).ok_or_else(|| format!("no region {id}"))
}

fn split(scheduling_view: &SchedulingView<'_>, request: &SplitRegionRequest) -> Plans {
    if request.keys.len() > SPLIT_KEYS_MAX {
        return Err(format!("{} keys, at most {SPLIT_KEYS_MAX} at a time", request.keys.len()));
    }
    if request.keys.is_empty() {
        let view = region(scheduling_view, request.region_id)?;
        check_user_region(view)?;
        return admin_plan(
            view,
            vec![Step::Split { by: SplitBy::Size(2), ids: vec![] }],
            "split in half by hand".into(),
        );
    }

    let mut keys: Vec<Bytes> = request.keys.clone();
    keys.sort_unstable();
    keys.dedup();

    let mut by_region: Vec<(&RegionView, Vec<Bytes>)> = Vec::new();
    for key in keys {
        let view = scheduling_view.cluster.region_of(&key).ok_or("no leader has reported the region of a key yet")?;
        if request.region_id != 0 && view.id().0 != request.region_id {
            region(scheduling_view, request.region_id)?;
            return Err(format!("key {} lies in region {}, not {}", hex(&key), view.id().0, request.region_id));
        }
        check_user_region(view)?;
        match by_region.last_mut() {
            // The key is already a region boundary.
            _ if view.region.range.start == key => {}
            Some((last, keys)) if last.id() == view.id() => keys.push(key),
            _ => by_region.push((view, vec![key])),
        }
    }

    let plan = |(view, keys): (&RegionView, Vec<Bytes>)| {
        let reason = format!("split at {} keys by hand", keys.len());
        let by = if request.are_keys_checked { SplitBy::Keys(keys) } else { SplitBy::UncheckedKeys(keys) };
        let steps = vec![Step::Split { by, ids: vec![] }];
        placement::plan(view, Kind::Admin, RULE, steps, reason)
    };
    Ok(by_region.into_iter().map(plan).collect())
}

fn check_user_region(view: &RegionView) -> Result<(), String> {
    match view.id() {
        PD_REGION => Err("region 1 is PD's: it neither splits nor merges".into()),
        _ => Ok(()),
    }
}

fn plan_merge(scheduling_view: &SchedulingView<'_>, request: &MergeRegionRequest) -> Plans {
    let source = region(scheduling_view, request.region_id)?;
    let target = region(scheduling_view, request.into_region_id)?;
    check_user_region(source)?;
    check_user_region(target)?;

    let follows =
        |a: &RegionView, b: &RegionView| scheduling_view.cluster.right_of(a).is_some_and(|r| r.id() == b.id());
    if !follows(source, target) && !follows(target, source) {
        return Err(format!("regions {} and {} are not neighbours", source.id().0, target.id().0));
    }
    if !merge_regions::may_merge(source, target) {
        return Err("the two belong to different keyspaces".into());
    }
    if scheduling_view.policy(source) != scheduling_view.policy(target)
        || scheduling_view.spans_policies(source)
        || scheduling_view.spans_policies(target)
    {
        return Err("the two have different placement policies".into());
    }
    for view in [source, target] {
        if view.is_joint() {
            return Err(format!("region {} is in the middle of a membership change", view.id().0));
        }
        if view.learners().next().is_some() {
            return Err(format!(
                "region {} has read replicas, or is in the middle of a membership change",
                view.id().0
            ));
        }
    }

    let steps = merge_regions::steps(scheduling_view, source, target).ok_or("no replica of it can lead meanwhile")?;
    admin_plan(source, steps, format!("merge into region {} by hand", target.id().0))
}

fn plan_move_peer(scheduling_view: &SchedulingView<'_>, request: &MovePeerRequest) -> Plans {
    let view = region(scheduling_view, request.region_id)?;
    let from = StoreId(request.from_store);
    let to = StoreId(request.to_store);
    if from == to {
        return Err(format!("from store {} to the same store", from.0));
    }

    let site = scheduling_view.site(to).ok_or_else(|| format!("no store {}", to.0))?;
    scheduling_view.site(from).ok_or_else(|| format!("no store {}", from.0))?;
    if view.is_on(from) && !view.has_voter_on(from) && !view.has_voter_on(to) {
        return Err(format!("the replica of region {} on store {} does not vote", view.id().0, from.0));
    }
    match (view.has_voter_on(from), view.has_voter_on(to)) {
        (true, false) => {}
        (false, true) => return Ok(vec![]),
        (true, true) => return Err(format!("region {} has a replica on store {} already", view.id().0, to.0)),
        (false, false) => return Err(format!("region {} has no replica on store {}", view.id().0, from.0)),
    }

    if !site.takes_replicas() {
        let state = site.state.as_str_name().trim_start_matches("STORE_STATE_").to_lowercase();
        let full = if site.full { ", and its disk is nearly full" } else { "" };
        return Err(format!("store {} is {state}{full}: it takes no replicas", to.0));
    }
    if !scheduling_view.eligibility(view).allows(to) {
        let constraints = &scheduling_view.policy(view).constraints;
        return Err(format!("store {} is outside the constraints of region {}: {constraints}", to.0, view.id().0));
    }
    if view.is_joint() {
        return Err(format!("region {} is in the middle of a membership change", view.id().0));
    }

    let steps =
        placement::replace(scheduling_view, view, &[to], &[from]).ok_or("no replica of it can lead meanwhile")?;
    admin_plan(view, steps, format!("move from {from} to {to} by hand"))
}

fn plan_transfer_leader(scheduling_view: &SchedulingView<'_>, request: &MoveLeaderRequest) -> Plans {
    let view = region(scheduling_view, request.region_id)?;
    let to = StoreId(request.to_store);
    scheduling_view.site(to).ok_or_else(|| format!("no store {}", to.0))?;

    if view.is_led_by(to) {
        return Ok(vec![]);
    }
    if !view.is_on(to) {
        return Err(format!("region {} has no peer on store {}", view.id().0, to.0));
    }
    admin_plan(view, vec![Step::TransferLeader { to }], format!("{to} shall lead, by hand"))
}

fn hex(key: &[u8]) -> String {
    key.iter().map(|b| format!("{b:02x}")).collect()
}
