//! Decides whether an operation may begin, and what it does next.

use proto::{
    Epoch, Region, RegionId, StoreId,
    wire::{Operation, PlanRequest, Refusal, RefusalCode, StoreState, plan_request::Kind},
};

use super::{
    CANCELLED_BY_HAND, busy, refusal, refused,
    region_change::{self, awaits_first_reports, named_region, not_ready_reason},
};
use crate::{
    ClockReading, Cluster, Operators, Rules, SchedulingView,
    cluster::RegionView,
    operator::{OperatorId, Outcome, Plan},
    placement,
};

/// How often one PD plans a change of regions. It plans again when something else has changed the region meanwhile.
const ATTEMPTS_MAX: u32 = 5;
/// How long a change that has begun may be unable to go on, in ms. A new PD first has to hear of the region, and to
/// clear up after its predecessor's operator.
const BLOCKED_MS_MAX: u64 = 60_000;

/// What PD knows.
pub(crate) struct Situation<'a> {
    pub cluster: &'a Cluster,
    pub operators: &'a Operators,
    pub rules: &'a Rules,
    pub now: ClockReading,
}

/// What a running operation does next.
#[derive(Debug)]
pub(crate) enum NextStep {
    /// It waits for what the text says.
    Wait(String),
    /// It cannot be planned now.
    Blocked(Refusal),
    /// It starts these operators.
    Start(Vec<Plan>),
    /// It removes this store, which is empty.
    RemoveStore(StoreId),
    /// It has succeeded with these regions, or has failed.
    End(Result<Vec<RegionId>, Refusal>),
}

impl Situation<'_> {
    /// Returns the plans that `request` still needs, if they could all start now.
    fn plans(&self, request: &PlanRequest) -> Result<Vec<Plan>, Refusal> {
        let view = SchedulingView::new(self.cluster, self.operators, self.rules, self.now);
        let plans = region_change::plan(&view, request)?;
        for plan in &plans {
            if let Err(rejection) = self.operators.objection(self.now, plan, self.cluster) {
                let is_taken = |id| self.operators.of_region(id).is_some_and(|other| other.plan.kind >= plan.kind);
                return Err(if plan.regions().any(is_taken) { busy(rejection) } else { refused(rejection) });
            }
        }
        Ok(plans)
    }

    /// Checks that a change can begin, and with `holds` that it would last. Returns the region that it names.
    pub fn check_region_change(&self, request: &PlanRequest, holds: bool) -> Result<Option<&RegionView>, Refusal> {
        let named = named_region(request).and_then(|id| self.cluster.region(id));
        if let Some(expected) = request.epoch.map(Epoch::from) {
            let keys = split_keys(request).iter().filter_map(|key| self.cluster.region_of(key));
            if let Some(view) = named.into_iter().chain(keys).find(|view| view.epoch() != expected) {
                let reason = format!("region {} is at epoch {} now, not {expected}", view.id().0, view.epoch());
                return Err(refusal(RefusalCode::Aborted, reason));
            }
        }

        self.plans(request)?;
        if let Some(view) = named.filter(|_| holds) {
            self.cluster.holds().check_room(&view.region.range)?;
            if let Some(reason) = self.reason_to_undo(view, request) {
                return Err(refused(format!(
                    "{reason}, so PD would undo this at once. With a hold of 0 it is done anyway"
                )));
            }
        }
        Ok(named)
    }

    /// Returns why a repair would take a move back, whatever is held.
    fn reason_to_undo(&self, view: &RegionView, request: &PlanRequest) -> Option<String> {
        let scheduling_view = SchedulingView::new(self.cluster, self.operators, self.rules, self.now);
        match request.kind.as_ref()? {
            Kind::TransferLeader(r) if !view.is_led_by(StoreId(r.to_store)) => {
                let to = StoreId(r.to_store);
                // Where all stores are slow, PD leaves the leaders alone.
                let fit = placement::best_leader(&scheduling_view, view, &[to]);
                let is_unfit =
                    !scheduling_view.site(to)?.takes_leaders() || self.cluster.clock_bars_leader(view.id(), to);
                (is_unfit && fit.is_some())
                    .then(|| format!("store {} is not up, is slow, stops or has a wrong clock", to.0))
            }
            Kind::Move(r) if scheduling_view.may_hold(view, StoreId(r.from_store)) => {
                let moved = |store: StoreId| if store.0 == r.from_store { StoreId(r.to_store) } else { store };
                let before = placement::crowding(&scheduling_view, view.voter_stores());
                let after = placement::crowding(&scheduling_view, view.voter_stores().map(moved));
                (after > before).then(|| "more replicas would share a region, zone, rack or host".to_owned())
            }
            _ => None,
        }
    }

    /// Returns the next step of an operation whose goal is `request`.
    pub fn change_regions(&self, operation: &Operation, request: &PlanRequest) -> NextStep {
        let operator_ids = || operation.operator_ids.iter().map(|id| OperatorId(*id));
        if let Some(operator) = operator_ids().find_map(|id| self.operators.get(id)) {
            let status = operator.status(self.now);
            let step = status.steps.get(status.done as usize).cloned().unwrap_or_default();
            let reason = if status.outcome.is_empty() { String::new() } else { format!(" ({})", status.outcome) };
            return NextStep::Wait(format!("operator {} is at: {step}{reason}", status.id));
        }

        if let Some(step) = self.after_change_of_borders(operation, request) {
            return step;
        }
        let plans = match self.outcome(operation, request) {
            Ok(Some(regions)) => return NextStep::End(Ok(regions)),
            Ok(None) => self.plans(&without_split_region(request)),
            Err(obstacle) => Err(obstacle),
        };
        if let Some(failure) = operator_ids().find_map(|id| self.failure_of(id)) {
            return NextStep::End(Err(failure));
        }

        let has_waited_enough = |since_ms: u64| self.now.monotonic_ms.saturating_sub(since_ms) >= BLOCKED_MS_MAX;
        match plans {
            Ok(plans) if !plans.is_empty() && operation.attempts < ATTEMPTS_MAX => NextStep::Start(plans),
            Ok(plans) if !plans.is_empty() => {
                NextStep::End(Err(refusal(RefusalCode::Aborted, "something else keeps changing the region")))
            }
            _ if operation.blocked_since_ms.is_some_and(has_waited_enough) => {
                NextStep::End(Err(refusal(RefusalCode::Aborted, operation.progress.clone())))
            }
            Ok(_) => NextStep::Blocked(busy("the region has not reported the change yet")),
            Err(obstacle) => NextStep::Blocked(obstacle),
        }
    }

    /// Returns the next step of a merge or of a split in half, once the region's borders have changed. Neither may be
    /// planned again then.
    fn after_change_of_borders(&self, operation: &Operation, request: &PlanRequest) -> Option<NextStep> {
        let at_start = Region::try_from(operation.region.clone()?).ok()?;
        let heir = self
            .cluster
            .region_of(&at_start.range.start)
            .filter(|heir| heir.epoch().version > at_start.epoch.version)?;
        let range = &heir.region.range;
        let changed =
            || NextStep::End(Err(refusal(RefusalCode::Aborted, "something else has changed the region's borders")));

        match request.kind.as_ref()? {
            // A merge that was rolled back has raised the version too.
            Kind::Merge(_) if let Some(source) = self.cluster.region(at_start.id) => {
                (source.region.range != at_start.range).then(changed)
            }
            Kind::Merge(merge) => {
                let is_done = |id: &u64| {
                    self.operators.ended(OperatorId(*id)).is_some_and(|ended| ended.outcome == Outcome::Done)
                };
                let has_merged = heir.id().0 == merge.into_region_id || operation.operator_ids.iter().any(is_done);
                Some(if has_merged { NextStep::End(Ok(vec![RegionId(merge.into_region_id)])) } else { changed() })
            }
            Kind::Split(split) if !split.keys.is_empty() => None,
            Kind::Split(_) if heir.id() != at_start.id || range.covers(&at_start.range) => Some(changed()),
            Kind::Split(_) => Some(match self.cluster.right_of(heir) {
                Some(right) => NextStep::End(Ok(vec![heir.id(), right.id()])),
                None => NextStep::Wait("the region is split, and its second half has not reported yet".to_owned()),
            }),
            Kind::Move(_) | Kind::TransferLeader(_) => None,
        }
    }

    /// Returns the regions that `request` has made or changed, or `None` if it is not fulfilled. Fails if PD cannot tell.
    fn outcome(&self, operation: &Operation, request: &PlanRequest) -> Result<Option<Vec<RegionId>>, Refusal> {
        let view = operation.region.as_ref().and_then(|region| self.cluster.region(RegionId(region.id)));
        if let Some(reason) = not_ready_reason(self.cluster, self.now, request) {
            return Err(busy(reason));
        }

        Ok(match (&request.kind, view) {
            (Some(Kind::Split(split)), _) if !split.keys.is_empty() => {
                let starting_at = |key| self.cluster.region_of(key).filter(|view| view.region.range.start == key);
                split.keys.iter().map(|key| starting_at(&key[..]).map(RegionView::id)).collect()
            }
            (Some(Kind::Move(r)), Some(view)) => {
                let has_left = !view.is_joint() && !view.has_voter_on(StoreId(r.from_store));
                (has_left && view.has_voter_on(StoreId(r.to_store))).then(|| vec![view.id()])
            }
            (Some(Kind::TransferLeader(r)), Some(view)) => view.is_led_by(StoreId(r.to_store)).then(|| vec![view.id()]),
            _ => None,
        })
    }

    /// Returns why an operator has ended, if another attempt would be useless or unwanted.
    fn failure_of(&self, id: OperatorId) -> Option<Refusal> {
        let ended = self.operators.ended(id)?;
        let (code, reason) = match &ended.outcome {
            Outcome::Cancelled(reason) if reason == CANCELLED_BY_HAND => (RefusalCode::Cancelled, reason),
            Outcome::Failed(reason) => (RefusalCode::FailedPrecondition, reason),
            Outcome::TimedOut(reason) => (RefusalCode::Aborted, reason),
            Outcome::Done | Outcome::Cancelled(_) | Outcome::Replaced(_) => return None,
        };
        let region = ended.operator.plan.region.0;
        Some(refusal(code, format!("operator {} on region {region} {}: {reason}", id.0, ended.outcome.name())))
    }

    /// Returns the next step of draining a store. With `removes`, the empty store is removed too.
    pub fn empty_store(&self, store: StoreId, removes: bool) -> NextStep {
        let Some(record) = self.cluster.store(store) else { return NextStep::End(Ok(Vec::new())) };
        if record.state() == StoreState::Up {
            return NextStep::End(Err(refusal(RefusalCode::Cancelled, format!("store {} was undrained", store.0))));
        }
        if awaits_first_reports(self.cluster, self.now) {
            return NextStep::Wait("PD is new, and has not heard of all regions yet".to_owned());
        }

        // A store that PD has retired by itself could still return.
        let is_gone = record.state() == StoreState::Removed && record.replaced_at.is_empty();
        match (self.cluster.replicas_on(store), self.cluster.led_by(store).count()) {
            (0, 0) if removes && self.awaits_clients(store) => {
                NextStep::Wait("the store is empty, and its node lets its clients leave".to_owned())
            }
            (0, 0) if removes && !is_gone => NextStep::RemoveStore(store),
            (0, 0) => NextStep::End(Ok(Vec::new())),
            (replicas, leaders) => NextStep::Wait(format!("{replicas} replicas and {leaders} leaderships are left")),
        }
    }

    /// Returns whether only the clients of its node keep a draining store from being removed. The other nodes ignore a
    /// removed one, so its sessions would miss table locks and notifications.
    pub fn awaits_clients(&self, store: StoreId) -> bool {
        self.cluster.store(store).is_some_and(|record| record.state() == StoreState::Draining)
            && self.cluster.serves_clients(self.now, store)
            && !awaits_first_reports(self.cluster, self.now)
            && self.cluster.replicas_on(store) == 0
    }

    /// Returns the next step of raising the cluster version from `active` to `target`.
    pub fn raise_version(&self, active: u32, target: u32) -> NextStep {
        if active >= target {
            return NextStep::End(Ok(Vec::new()));
        }
        let behind = self.cluster.members().filter(|store| store.synced_version < target).map(|store| store.id);
        NextStep::Wait(format!("stores {:?} have not synced cluster version {target}", Vec::from_iter(behind)))
    }
}

fn split_keys(request: &PlanRequest) -> &[bytes::Bytes] {
    match &request.kind {
        Some(Kind::Split(split)) => &split.keys,
        _ => &[],
    }
}

/// Once a split at keys has begun, they need no longer lie in the region that it has named.
fn without_split_region(request: &PlanRequest) -> PlanRequest {
    let mut request = request.clone();
    if let Some(Kind::Split(split)) = &mut request.kind
        && !split.keys.is_empty()
    {
        split.region_id = 0;
    }
    request
}
