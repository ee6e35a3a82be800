//! The registry of running and recently finished operators.

use std::collections::{BTreeMap, VecDeque};

use proto::{RegionId, StoreId, Term, wire::RegionStep};

use super::{
    FinishedOperator, Kind, Operator, OperatorId, Outcome, Plan, Step, describe,
    progress::{self, OperatorProgress},
    safety,
};
use crate::{
    ClockReading,
    cluster::{Cluster, RegionView},
};

/// The number of finished operators (region changes) that PD remembers, for administrators to inspect.
pub const HISTORY: usize = 1_000;
/// The time after which PD sends a scheduling step again if it has had no effect, in ms. The store may have restarted.
pub const RESEND_MS: u64 = 1_000;
/// After a region change has failed or timed out, the rule that planned it must leave that region alone for this many
/// ms. Repairs and splits by size wait only a sixth of this.
const COOL_DOWN_MS: u64 = 60_000;
/// The number of times that a region's leader may refuse a step before PD gives up the whole operator. It is more than
/// one, because a leader also refuses a step that merely comes too early, such as the promotion of a lagging learner.
pub const REFUSALS_MAX: u32 = 3;
/// For how long a step that was sent may still take effect after its operator was given up, in ms.
const STEP_LINGERS_MS: u64 = 10_000;
/// The number of low bits of an operator id that hold a counter. The higher bits hold PD's term.
const COUNT_BITS: u32 = 24;

/// All running operators, and a history of finished ones.
#[derive(Clone, Debug, Default)]
pub struct Operators {
    next_id: u64,
    running: BTreeMap<OperatorId, Operator>,
    /// The operator that is running on each region. A merge also occupies its target region.
    by_region: BTreeMap<RegionId, OperatorId>,
    finished: VecDeque<FinishedOperator>,
    /// The number of finished operators, keyed by (name of the rule that planned them, outcome).
    finished_counts: BTreeMap<(&'static str, &'static str), u64>,
    /// Whether to skip the quorum safety check of each step. Set only by tests, to inject
    /// `Planted::RemovalBelowQuorum`.
    #[cfg(feature = "planted-bugs")]
    pub(crate) skip_safety_check: bool,
}

impl Operators {
    /// Creates an empty registry for a PD that leads region 1 in `term`. The term makes its operator ids unique.
    pub fn new(term: Term) -> Self {
        Operators { next_id: term.0 << COUNT_BITS, ..Operators::default() }
    }

    /// Checks whether the plan would be admitted now. Returns the operators that it would replace, or the refusal.
    pub fn objection(&self, now: ClockReading, plan: &Plan, cluster: &Cluster) -> Result<Vec<OperatorId>, String> {
        let Some(view) = cluster.region(plan.region) else { return Err(format!("no region {}", plan.region.0)) };
        if view.leader.is_none() || view.term == Term(0) {
            return Err(format!("region {} has no leader right now", plan.region.0));
        }
        if view.epoch() != plan.epoch {
            return Err(format!("region {} is at epoch {} now, not {}", plan.region.0, view.epoch(), plan.epoch));
        }

        let mut replaced = Vec::new();
        for region in [Some(plan.region), plan.neighbour()].into_iter().flatten() {
            match self.of_region(region) {
                Some(op) if op.plan.kind >= plan.kind => {
                    return Err(format!(
                        "operator {} ({}) runs on region {}: cancel it or wait",
                        op.id.0, op.plan.rule, region.0
                    ));
                }
                Some(op) => replaced.push(op.id),
                None => {}
            }
        }

        if plan.kind != Kind::Admin && self.is_cooling(now, plan) {
            return Err(format!("{} did not succeed on region {} just now", plan.rule, plan.region.0));
        }
        match plan.steps.first().and_then(|step| self.unsafe_reason(step, view, cluster, now)) {
            Some(reason) => Err(reason),
            None => Ok(replaced),
        }
    }

    /// Returns whether the plan would be refused because its checker or scheduler recently failed on the same region.
    pub fn is_cooling(&self, now: ClockReading, plan: &Plan) -> bool {
        let by_size = plan.size_split_children().is_some();
        let pause = if plan.kind == Kind::Repair || by_size { COOL_DOWN_MS / 6 } else { COOL_DOWN_MS };
        self.finished.iter().rev().take_while(|f| now.monotonic_ms.saturating_sub(f.at_ms) < pause).any(|f| {
            let unlucky = matches!(f.outcome, Outcome::TimedOut(_) | Outcome::Failed(_));
            let old = &f.operator.plan;
            // A split by load fails on a region that is appended to, which must not delay its split by size.
            let is_same_rule = old.rule == plan.rule && old.size_split_children().is_some() == by_size;
            unlucky && old.region == plan.region && is_same_rule
        })
    }

    /// Starts an operator for `plan`, whose new peer and region ids must already be assigned. It replaces any operators
    /// of lower priority on the same regions.
    pub fn admit(&mut self, now: ClockReading, mut plan: Plan, cluster: &Cluster) -> Result<OperatorId, String> {
        let replaced = self.objection(now, &plan, cluster)?;
        let under_way = replaced.iter().filter_map(|old| self.running.get(old));
        let ignored_stores = adapt_to_replaced(&mut plan, under_way.filter(|old| old.last_sent.is_some()));

        self.next_id += 1;
        let id = OperatorId(self.next_id);
        for old in replaced {
            self.end(now, old, Outcome::Replaced(id));
        }

        let peers = cluster.region(plan.region).map(|v| v.region.peers.as_slice()).unwrap_or_default();
        let mut stores: Vec<_> = peers.iter().map(|p| p.store).collect();
        stores.sort_unstable();
        for region in [Some(plan.region), plan.neighbour()].into_iter().flatten() {
            self.by_region.insert(region, id);
        }

        let operator = Operator {
            id,
            plan,
            stores,
            ignored_stores,
            step_index: 0,
            since_ms: now.monotonic_ms,
            step_since_ms: now.monotonic_ms,
            last_sent: None,
            refusals: 0,
            last_error: String::new(),
        };
        self.running.insert(id, operator);
        Ok(id)
    }

    /// Updates all operators' progress, and ends those that are done, invalidated or timed out. Returns how many ended.
    pub fn advance(&mut self, now: ClockReading, cluster: &Cluster) -> usize {
        let mut ended = Vec::new();
        for op in self.running.values_mut() {
            match progress::look(op, cluster) {
                OperatorProgress::Astray(reason) => ended.push((op.id, Outcome::Cancelled(reason))),
                OperatorProgress::At(step_index) if step_index == op.plan.steps.len() => {
                    op.step_index = step_index;
                    ended.push((op.id, Outcome::Done));
                }
                OperatorProgress::At(step_index) if step_index != op.step_index => {
                    op.step_index = step_index;
                    op.step_since_ms = now.monotonic_ms;
                    op.last_sent = None;
                    op.refusals = 0;
                    op.last_error.clear();
                    insert_leader_transfer(op, now, cluster);
                }
                OperatorProgress::At(_) if insert_leader_transfer(op, now, cluster) => {}
                OperatorProgress::At(step_index) => {
                    let step = &op.plan.steps[step_index];
                    if now.monotonic_ms.saturating_sub(op.step_since_ms) >= progress::limit_ms(&op.plan, step) {
                        let last_error =
                            if op.last_error.is_empty() { String::new() } else { format!(": {}", op.last_error) };
                        ended.push((op.id, Outcome::TimedOut(format!("{step}{last_error}"))));
                    }
                }
            }
        }

        let count = ended.len();
        for (id, outcome) in ended {
            self.end(now, id, outcome);
        }
        count
    }

    #[cfg(not(feature = "planted-bugs"))]
    fn unsafe_reason(&self, step: &Step, view: &RegionView, cluster: &Cluster, now: ClockReading) -> Option<String> {
        safety::objection(step, view, cluster, now)
    }
    #[cfg(feature = "planted-bugs")]
    fn unsafe_reason(&self, step: &Step, view: &RegionView, cluster: &Cluster, now: ClockReading) -> Option<String> {
        safety::objection(step, view, cluster, now).filter(|_| !self.skip_safety_check)
    }

    /// Returns the steps that are due for the regions that `store` leads, and marks them as sent.
    pub fn steps_for(&mut self, now: ClockReading, store: StoreId, cluster: &Cluster) -> Vec<RegionStep> {
        let mut steps = Vec::new();
        for (id, view) in self.due_operators(now, store, cluster) {
            let op = &self.running[&id];
            let (unsafe_reason, step) = match self.unsafe_reason(&op.plan.steps[op.step_index], view, cluster, now) {
                Some(reason) => (Some(reason), None),
                None => (None, describe::for_store(op, op.step_index, view, cluster)),
            };

            let Some(op) = self.running.get_mut(&id) else { continue };
            if let Some(reason) = unsafe_reason {
                op.last_error = reason;
            }
            if let Some(step) = step {
                op.last_sent = Some((now.monotonic_ms, view.term));
                steps.push(step);
            }
        }
        steps
    }

    /// Returns the operators whose current step should be sent to `store` now, with their regions.
    fn due_operators<'a>(
        &self,
        now: ClockReading,
        store: StoreId,
        cluster: &'a Cluster,
    ) -> Vec<(OperatorId, &'a RegionView)> {
        let is_led_here = |op: &Operator| cluster.region(op.plan.region).filter(|v| v.is_led_by(store));
        let due = |op: &Operator| is_led_here(op).filter(|view| is_due(op, now, view)).map(|view| (op.id, view));
        self.running.values().filter_map(due).collect()
    }

    /// Returns whether [`Operators::steps_for`] would return any step.
    pub fn has_steps_for(&self, now: ClockReading, store: StoreId, cluster: &Cluster) -> bool {
        self.due_operators(now, store, cluster).into_iter().any(|(id, view)| {
            let op = &self.running[&id];
            self.unsafe_reason(&op.plan.steps[op.step_index], view, cluster, now).is_none()
                && describe::for_store(op, op.step_index, view, cluster).is_some()
        })
    }

    /// Records that a store could not execute a step. With `again`, the failure is transient and does not count towards
    /// `REFUSALS_MAX`.
    pub fn step_failed(&mut self, now: ClockReading, id: OperatorId, index: usize, reason: String, again: bool) {
        let Some(op) = self.running.get_mut(&id).filter(|op| op.step_index == index) else { return };
        op.last_error.clone_from(&reason);
        op.refusals += u32::from(!again);
        if op.refusals >= REFUSALS_MAX {
            let step = op.plan.steps[index].to_string();
            self.end(now, id, Outcome::Failed(format!("{step}: {reason}")));
        }
    }

    /// Cancels an operator without undoing its completed steps. Returns `false` if it is not running.
    pub fn cancel(&mut self, now: ClockReading, id: OperatorId, reason: &str) -> bool {
        let runs = self.running.contains_key(&id);
        self.end(now, id, Outcome::Cancelled(reason.into()));
        runs
    }

    fn end(&mut self, now: ClockReading, id: OperatorId, outcome: Outcome) {
        let Some(operator) = self.running.remove(&id) else { return };
        self.by_region.retain(|_, holder| *holder != id);
        *self.finished_counts.entry((operator.plan.rule, outcome.name())).or_default() += 1;
        if self.finished.len() == HISTORY {
            self.finished.pop_front();
        }
        self.finished.push_back(FinishedOperator { operator, outcome, at_ms: now.monotonic_ms });
    }

    /// Returns the steps that were sent and may yet take effect, each with its region.
    pub fn sent_steps(&self, now: ClockReading) -> impl Iterator<Item = (RegionId, &Step)> {
        let is_recent = move |f: &&FinishedOperator| now.monotonic_ms.saturating_sub(f.at_ms) < STEP_LINGERS_MS;
        let just_ended = self.finished.iter().rev().take_while(is_recent).map(|f| &f.operator);
        let senders = self.running.values().chain(just_ended).filter(|op| op.last_sent.is_some());
        senders.filter_map(|op| Some((op.plan.region, op.plan.steps.get(op.step_index)?)))
    }

    /// The running operators, oldest first.
    pub fn running(&self) -> impl ExactSizeIterator<Item = &Operator> {
        self.running.values()
    }
    /// The recently finished operators, oldest first.
    pub fn finished(&self) -> impl DoubleEndedIterator<Item = &FinishedOperator> {
        self.finished.iter()
    }
    /// Returns the number of operators finished under this PD, by originating checker or scheduler and by outcome.
    pub fn ended_by_rule(&self) -> &BTreeMap<(&'static str, &'static str), u64> {
        &self.finished_counts
    }
    /// Returns the operator that is running on the region, or that merges another region into it.
    pub fn of_region(&self, region: RegionId) -> Option<&Operator> {
        self.by_region.get(&region).and_then(|id| self.running.get(id))
    }
    /// Returns whether an operator is running on the region, or merges another region into it.
    pub fn holds(&self, region: RegionId) -> bool {
        self.by_region.contains_key(&region)
    }
    /// Returns a running operator by id.
    pub fn get(&self, id: OperatorId) -> Option<&Operator> {
        self.running.get(&id)
    }
    /// Returns a finished operator by id, if it is still in the history.
    pub fn ended(&self, id: OperatorId) -> Option<&FinishedOperator> {
        self.finished.iter().rev().find(|f| f.operator.id == id)
    }
}

/// Adapts `plan` to the running operators that it replaces (`others`), whose current steps may still take effect.
///
/// If an old operator is adding a learner on the same store as `plan`, `plan` reuses that learner's peer id. Returns
/// the remaining stores on which an old operator may still add or remove a learner. The new operator must ignore such
/// changes.
fn adapt_to_replaced<'a>(plan: &mut Plan, others: impl Iterator<Item = &'a Operator>) -> Vec<StoreId> {
    let mut ignored_stores = Vec::new();
    for other in others.filter(|other| other.plan.region == plan.region) {
        ignored_stores.extend(&other.ignored_stores);
        match &other.plan.steps[other.step_index] {
            Step::AddLearner { store, peer: other_peer } => {
                ignored_stores.push(*store);
                for step in &mut plan.steps {
                    if let Step::AddLearner { store: to, peer } = step
                        && to == store
                    {
                        *peer = *other_peer;
                    }
                }
            }
            Step::Remove { store } => ignored_stores.push(*store),
            _ => {}
        }
    }
    ignored_stores.retain(|store| !plan.is_about(*store));
    ignored_stores
}

/// The maximum number of leader transfers in one operator (a multi-step region change). PD adds a transfer whenever the
/// next step would demote the current leader, and this limit keeps that from repeating forever.
const DETOURS_MAX: usize = 3;

/// If the operator's current step would demote the region's leader, inserts a leader transfer before that step. This is
/// needed when the leader has changed since planning. Returns whether a transfer was inserted.
fn insert_leader_transfer(op: &mut Operator, now: ClockReading, cluster: &Cluster) -> bool {
    let Some(Step::Joint { demote, .. }) = op.plan.steps.get(op.step_index) else { return false };
    let Some(view) = cluster.region(op.plan.region).filter(|v| !v.is_joint()) else { return false };
    let transfer_count = op.plan.steps.iter().filter(|s| matches!(s, Step::TransferLeader { .. })).count();
    if !view.leader.is_some_and(|l| demote.contains(&l.store)) || transfer_count >= DETOURS_MAX {
        return false;
    }

    let live = |store| cluster.is_live(now, store);
    let fits = |p: &&proto::Peer| !demote.contains(&p.store) && view.is_caught_up(p) && safety::is_live(view, p, &live);
    let Some(to) = view.voters().find(fits).map(|p| p.store) else { return false };

    op.plan.steps.insert(op.step_index, Step::TransferLeader { to });
    op.step_since_ms = now.monotonic_ms;
    op.last_sent = None;
    op.refusals = 0;
    op.last_error.clear();
    true
}

fn is_due(op: &Operator, now: ClockReading, view: &RegionView) -> bool {
    op.last_sent.is_none_or(|(at, term)| term != view.term || now.monotonic_ms.saturating_sub(at) >= RESEND_MS)
        && match &op.plan.steps[op.step_index] {
            // Do not resend the step once the learner exists, because the learner then only has to catch up.
            Step::AddLearner { store, .. } => !view.is_on(*store),
            // The leader leaves a joint state by itself once it has entered it.
            Step::Joint { promote, demote } => !view.is_joint() || (promote.is_empty() && demote.is_empty()),
            _ => true,
        }
}
