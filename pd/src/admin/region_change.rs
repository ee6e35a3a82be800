//! Plans the split, merge, move or transfer that an administrator or a SPLIT clause asks for. A request that is already
//! fulfilled gets no plan.

use bytes::Bytes;
use proto::{
    PD_REGION, RegionId, StoreId,
    wire::{
        MergeRegionRequest, MoveLeaderRequest, MovePeerRequest, PlanRequest, Refusal, SplitRegionRequest,
        plan_request::Kind as RequestKind,
    },
};

use super::{busy, invalid, not_found, refused};
use crate::{
    ClockReading, Cluster,
    checker::merge_regions,
    cluster::RegionView,
    operator::{Kind, Plan, SplitBy, Step},
    placement,
    scheduling_view::SchedulingView,
};

/// The maximum number of keys in one split request, because each creates a region and an election.
const SPLIT_KEYS_MAX: usize = 1_000;
const RULE: &str = "admin";

type Plans = Result<Vec<Plan>, Refusal>;

/// Returns the plans that `request` still needs, whatever its epoch.
pub(crate) fn plan(scheduling_view: &SchedulingView<'_>, request: &PlanRequest) -> Plans {
    match &request.kind {
        Some(RequestKind::Split(r)) => split(scheduling_view, r),
        Some(RequestKind::Merge(r)) => plan_merge(scheduling_view, r),
        Some(RequestKind::Move(r)) => plan_move_peer(scheduling_view, r),
        Some(RequestKind::TransferLeader(r)) => plan_transfer_leader(scheduling_view, r),
        None => Err(invalid("the request says nothing that this version of PD knows")),
    }
}

/// Returns the region that `request` names. A split at keys need not name one.
pub(crate) fn named_region(request: &PlanRequest) -> Option<RegionId> {
    let id = match request.kind.as_ref()? {
        RequestKind::Split(r) => r.region_id,
        RequestKind::Merge(r) => r.region_id,
        RequestKind::Move(r) => r.region_id,
        RequestKind::TransferLeader(r) => r.region_id,
    };
    (id != 0).then_some(RegionId(id))
}

fn admin_plan(view: &RegionView, steps: Vec<Step>, reason: String) -> Plans {
    Ok(vec![placement::plan(view, Kind::Admin, RULE, steps, reason)])
}

/// Returns whether some stores or regions have not yet been reported to this PD.
pub(crate) fn awaits_first_reports(cluster: &Cluster, now: ClockReading) -> bool {
    !cluster.has_settled(now) || !cluster.is_complete()
}

/// Returns why the request cannot be evaluated yet, if so. The caller retries until its deadline.
pub(crate) fn not_ready_reason(cluster: &Cluster, now: ClockReading, request: &PlanRequest) -> Option<String> {
    region_not_ready_reason(cluster, now, request).or_else(|| target_not_ready_reason(cluster, now, request))
}

/// Returns a reason to wait if the request moves something to a store that a new PD has not heard of yet.
fn target_not_ready_reason(cluster: &Cluster, now: ClockReading, request: &PlanRequest) -> Option<String> {
    let target = match &request.kind {
        Some(RequestKind::Move(r)) => r.to_store,
        Some(RequestKind::TransferLeader(r)) => r.to_store,
        _ => return None,
    };
    if cluster.has_settled(now) || cluster.is_live(now, StoreId(target)) {
        return None;
    }
    Some(format!("PD is new, and has not heard of store {target} yet"))
}

/// Returns a reason to wait if a region that the request names has no leader, or has not been reported to this PD.
fn region_not_ready_reason(cluster: &Cluster, now: ClockReading, request: &PlanRequest) -> Option<String> {
    let (ids, keys) = match &request.kind {
        Some(RequestKind::Split(r)) => (vec![r.region_id], &r.keys[..]),
        Some(RequestKind::Merge(r)) => (vec![r.region_id, r.into_region_id], &[][..]),
        Some(RequestKind::Move(r)) => (vec![r.region_id], &[][..]),
        Some(RequestKind::TransferLeader(r)) => (vec![r.region_id], &[][..]),
        None => return None,
    };

    let named_regions = ids.into_iter().filter(|id| *id != 0).map(|id| (cluster.region(RegionId(id)), id.to_string()));
    let of_keys = keys.iter().map(|key| (cluster.region_of(key), format!("of key {}", hex::encode(key))));
    named_regions.chain(of_keys).find_map(|(view, description)| match view {
        // A new PD cannot tell yet whether the region exists.
        None if awaits_first_reports(cluster, now) => {
            Some(format!("PD is new, and has not heard of region {description} yet"))
        }
        Some(view) if view.leader.is_none() || view.term.0 == 0 => {
            Some(format!("region {} has no leader right now", view.id().0))
        }
        _ => None,
    })
}

fn region<'a>(scheduling_view: &SchedulingView<'a>, id: u64) -> Result<&'a RegionView, Refusal> {
    scheduling_view.region(RegionId(id)).ok_or_else(|| not_found(format!("no region {id}")))
}

fn split(scheduling_view: &SchedulingView<'_>, request: &SplitRegionRequest) -> Plans {
    if request.keys.len() > SPLIT_KEYS_MAX {
        return Err(invalid(format!("{} keys, at most {SPLIT_KEYS_MAX} at a time", request.keys.len())));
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
        let view = scheduling_view
            .cluster
            .region_of(&key)
            .ok_or_else(|| busy("no leader has reported the region of a key yet"))?;
        if request.region_id != 0 && view.id().0 != request.region_id && view.region.range.start != key {
            region(scheduling_view, request.region_id)?;
            return Err(refused(format!(
                "key {} lies in region {}, not {}",
                hex::encode(&key),
                view.id().0,
                request.region_id
            )));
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

fn check_user_region(view: &RegionView) -> Result<(), Refusal> {
    match view.id() {
        PD_REGION => Err(refused("region 1 is PD's: it neither splits nor merges")),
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
        return Err(refused(format!("regions {} and {} are not neighbours", source.id().0, target.id().0)));
    }
    if !merge_regions::may_merge(source, target) {
        return Err(refused("the two belong to different keyspaces"));
    }
    if scheduling_view.policy(source) != scheduling_view.policy(target)
        || scheduling_view.spans_policies(source)
        || scheduling_view.spans_policies(target)
    {
        return Err(refused("the two have different placement policies"));
    }
    for view in [source, target] {
        if view.is_joint() {
            return Err(busy(format!("region {} is in the middle of a membership change", view.id().0)));
        }
        if view.learners().next().is_some() {
            return Err(refused(format!(
                "region {} has read replicas, or is in the middle of a membership change",
                view.id().0
            )));
        }
    }

    let steps = merge_regions::steps(scheduling_view, source, target)
        .ok_or_else(|| refused("no replica of it can lead meanwhile"))?;
    admin_plan(source, steps, format!("merge into region {} by hand", target.id().0))
}

fn plan_move_peer(scheduling_view: &SchedulingView<'_>, request: &MovePeerRequest) -> Plans {
    let view = region(scheduling_view, request.region_id)?;
    let from = StoreId(request.from_store);
    let to = StoreId(request.to_store);
    if from == to {
        return Err(invalid(format!("from store {} to the same store", from.0)));
    }

    let site = scheduling_view.site(to).ok_or_else(|| not_found(format!("no store {}", to.0)))?;
    scheduling_view.site(from).ok_or_else(|| not_found(format!("no store {}", from.0)))?;
    if view.is_on(from) && !view.has_voter_on(from) && !view.has_voter_on(to) {
        return Err(refused(format!("the replica of region {} on store {} does not vote", view.id().0, from.0)));
    }
    match (view.has_voter_on(from), view.has_voter_on(to)) {
        (true, false) => {}
        (false, true) => return Ok(vec![]),
        (true, true) => return Err(refused(format!("region {} has a replica on store {} already", view.id().0, to.0))),
        (false, false) => return Err(refused(format!("region {} has no replica on store {}", view.id().0, from.0))),
    }

    if !site.takes_replicas() {
        let state = site.state.as_str_name().trim_start_matches("STORE_STATE_").to_lowercase();
        let full = if site.full { ", and its disk is nearly full" } else { "" };
        return Err(refused(format!("store {} is {state}{full}: it takes no replicas", to.0)));
    }
    if !scheduling_view.eligibility(view).allows(to) {
        let constraints = &scheduling_view.policy(view).constraints;
        return Err(refused(format!(
            "store {} is outside the constraints of region {}: {constraints}",
            to.0,
            view.id().0
        )));
    }
    if view.is_joint() {
        return Err(busy(format!("region {} is in the middle of a membership change", view.id().0)));
    }

    let steps = placement::replace(scheduling_view, view, &[to], &[from])
        .ok_or_else(|| refused("no replica of it can lead meanwhile"))?;
    admin_plan(view, steps, format!("move from {from} to {to} by hand"))
}

fn plan_transfer_leader(scheduling_view: &SchedulingView<'_>, request: &MoveLeaderRequest) -> Plans {
    let view = region(scheduling_view, request.region_id)?;
    let to = StoreId(request.to_store);
    scheduling_view.site(to).ok_or_else(|| not_found(format!("no store {}", to.0)))?;

    if view.is_led_by(to) {
        return Ok(vec![]);
    }
    if !view.is_on(to) {
        return Err(refused(format!("region {} has no peer on store {}", view.id().0, to.0)));
    }
    if !view.has_voter_on(to) {
        return Err(refused(format!("the replica of region {} on store {} does not vote", view.id().0, to.0)));
    }
    admin_plan(view, vec![Step::TransferLeader { to }], format!("{to} shall lead, by hand"))
}
