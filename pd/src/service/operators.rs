//! Turns plans into running operators: persists the ids that a plan needs, then starts it.

use proto::{
    StoreId,
    wire::{
        CancelOperatorRequest, CancelOperatorResponse, OperatorsRequest, OperatorsResponse, PdSettings, RegionStep,
        SchedulerStatus, SchedulersRequest, SchedulersResponse,
    },
};

use super::{Answer, RequestError, Service, State};
use crate::{
    ClockReading, MetaError, Records,
    admin::CANCELLED_BY_HAND,
    ids::Sequence,
    keys, meta,
    operator::{OperatorId, Plan},
    planner::{self, PlanningInputs},
    scheduler::SCHEDULERS,
    scheduling_view::SchedulingView,
};

/// The interval between planning rounds. Stores report once a second.
const PLAN_EVERY_MS: u64 = 1_000;
/// The longest interval between planning rounds in an unchanged cluster, in ms. Rounds are still needed, because
/// regions become old enough to merge.
const LOOK_AGAIN_MS: u64 = 10_000;
/// The format version of the persisted `PdSettings` that this build writes and reads.
const SETTINGS_FORMAT: u32 = 1;

/// Reads the names of the disabled schedulers from PD's durable records.
pub(super) fn disabled_schedulers(durable: &Records) -> Result<Vec<String>, MetaError> {
    let key = keys::settings();
    let Some(settings) = meta::load::<PdSettings>(durable, &key)? else { return Ok(vec![]) };
    if settings.format != SETTINGS_FORMAT {
        return Err(meta::corrupt(&key, format!("format {}, this program knows {SETTINGS_FORMAT}", settings.format)));
    }
    Ok(settings.disabled_schedulers)
}

impl Service {
    /// Advances the running operations and operators and, once a second, plans new ones. Call it a few times a second.
    pub async fn plan(&self, now: ClockReading) -> Result<(), MetaError> {
        self.end_stop_leases(now).await?;
        self.advance_operations(now).await?;

        let plans = {
            let mut state = self.state.lock();
            let State { cluster, groups, operators, rules, planned_ms, at_rest, .. } = &mut *state;
            operators.advance(now, cluster);
            if planned_ms.is_some_and(|at| now.monotonic_ms.saturating_sub(at) < PLAN_EVERY_MS) {
                return Ok(());
            }
            *planned_ms = Some(now.monotonic_ms);

            let inputs = PlanningInputs::of(cluster, rules, now);
            let idle = operators.running().len() == 0 && groups.is_empty();
            let is_recent = |time_ms: u64| now.monotonic_ms.saturating_sub(time_ms) < LOOK_AGAIN_MS;
            if idle
                && at_rest.as_ref().is_some_and(|(time_ms, last_inputs)| is_recent(*time_ms) && *last_inputs == inputs)
            {
                return Ok(());
            }

            let mut plans = planner::plan(&SchedulingView::new(cluster, operators, rules, now).with_groups(groups));
            #[cfg(feature = "planted-bugs")]
            if self.settings.planted == Some(crate::Planted::RemovalBelowQuorum) {
                operators.skip_safety_check = true;
                plans.splice(0..0, crate::operator::safety::removals_below_quorum(now, cluster));
            }
            *at_rest = (idle && plans.is_empty()).then_some((now.monotonic_ms, inputs));
            plans.retain(|plan| operators.objection(now, plan, cluster).is_ok());
            plans
        };

        for plan in plans {
            match self.start_operator(now, plan).await {
                Ok(_) => {}
                Err(RequestError::Meta(error)) => return Err(error),
                // The plan became invalid while its ids were being persisted.
                Err(RequestError::Refused(reason) | RequestError::Busy(reason)) => {
                    tracing::debug!(reason, "a plan was dropped")
                }
            }
        }
        Ok(())
    }

    /// Starts an operator for `plan`, after allocating and persisting the ids for its new peers and regions. Fails if
    /// the plan is refused.
    pub(super) async fn start_operator(&self, now: ClockReading, mut plan: Plan) -> Answer<OperatorId> {
        let peers = {
            let state = self.state.lock();
            state.operators.objection(now, &plan, &state.cluster).map_err(RequestError::Refused)?;
            state.cluster.region(plan.region).map_or(0, |v| v.region.peers.len())
        };

        // The ids are durable before any store learns them, so that a new PD cannot issue them again.
        let count = plan.wants_ids(peers);
        if count > 0 {
            let _writer = self.write_lock.lock().await;
            let first = self.take_ids(Sequence::Cluster, count).await?;
            plan.give_ids(first, peers);
        }

        let id = {
            let mut state = self.state.lock();
            if state.is_barred_by_hold(&plan) {
                return Err(RequestError::Refused("the region was moved by hand meanwhile".to_owned()));
            }

            let State { cluster, operators, .. } = &mut *state;
            cluster.size_borders.note_plan(&plan);
            operators.admit(now, plan.clone(), cluster).map_err(RequestError::Refused)?
        };

        tracing::info!(
            operator = id.0,
            region = plan.region.0,
            rule = plan.rule,
            reason = plan.reason,
            "PD plans a change of a region"
        );
        self.notify_change();
        Ok(id)
    }

    /// Returns the steps that the store should execute now. The caller must have confirmed PD's leadership.
    pub(super) fn due_steps(&self, now: ClockReading, store: StoreId) -> Vec<RegionStep> {
        let mut state = self.state.lock();
        let State { cluster, operators, .. } = &mut *state;
        operators.steps_for(now, store, cluster)
    }

    pub(super) fn list_operators(&self, now: ClockReading, request: &OperatorsRequest) -> OperatorsResponse {
        let state = self.state.lock();
        let is_wanted = |op: &crate::operator::Operator| {
            (request.id == 0 || op.id.0 == request.id)
                && (request.region_id == 0 || op.plan.region.0 == request.region_id)
        };
        let running = state.operators.running().filter(|op| is_wanted(op)).map(|op| op.status(now));
        let finished = state
            .operators
            .finished()
            .rev()
            .filter(|f| (request.finished || request.id != 0) && is_wanted(&f.operator));
        OperatorsResponse { operators: running.chain(finished.map(|f| f.status(now))).collect() }
    }

    pub(super) fn cancel_operator(
        &self,
        now: ClockReading,
        request: &CancelOperatorRequest,
    ) -> Answer<CancelOperatorResponse> {
        let id = OperatorId(request.id);
        let mut state = self.state.lock();
        // Cancelling is idempotent: an operator that has already ended is just reported.
        state.operators.cancel(now, id, CANCELLED_BY_HAND);
        let ended = state.operators.ended(id).map(|f| f.status(now));
        let operator = ended.ok_or_else(|| RequestError::Refused(format!("no operator {}", request.id)))?;
        Ok(CancelOperatorResponse { operator: Some(operator) })
    }

    pub(super) async fn schedulers(&self, request: &SchedulersRequest) -> Answer<SchedulersResponse> {
        if !request.name.is_empty() {
            self.switch_scheduler(request).await?;
        }

        let state = self.state.lock();
        let status = |s: &crate::scheduler::Scheduler| SchedulerStatus {
            name: s.name.into(),
            enabled: state.rules.has(s),
            does: s.does.into(),
        };
        Ok(SchedulersResponse { schedulers: SCHEDULERS.iter().map(status).collect() })
    }

    async fn switch_scheduler(&self, request: &SchedulersRequest) -> Answer<()> {
        if !SCHEDULERS.iter().any(|s| s.name == request.name) {
            let names: Vec<_> = SCHEDULERS.iter().map(|s| s.name).collect();
            return Err(RequestError::Refused(format!(
                "no scheduler {:?}; there are {}",
                request.name,
                names.join(", ")
            )));
        }

        let _writer = self.write_lock.lock().await;
        let mut disabled = self.state.lock().rules.disabled.clone();
        let has_changed =
            if request.enabled { disabled.remove(&request.name) } else { disabled.insert(request.name.clone()) };
        if has_changed {
            let settings =
                PdSettings { format: SETTINGS_FORMAT, disabled_schedulers: disabled.iter().cloned().collect() };
            self.write(vec![meta::put(keys::settings(), &settings)]).await?;
            self.state.lock().rules.disabled = disabled;
        }
        Ok(())
    }
}
