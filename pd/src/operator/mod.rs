//! Operators: changes to a region that PD has decided on and executes step by step, such as a replica move or a split.
//!
//! ```text
//!   checker, scheduler, person ──▶ Plan ── admitted ──▶ Operator ──▶ step ──▶ leader's store
//!                                   region, epoch,        │  ▲          (heartbeat's answer, repeated)
//!                                   steps, rule, reason   │  └──── region as its leader reports it
//!                                                         ▼
//!                                                      finished: done, cancelled, replaced, timed out, failed
//! ```
//!
//! A move is `AddLearner(to) → [TransferLeader off] → Joint(promote to, demote from) → Remove(from)`.
//!
//! Stores do not acknowledge steps: a step is done when the leader's report of the region shows its effect. Lost
//! responses, repeated steps and leader changes therefore do no harm, and a new PD simply plans again. If the region
//! shows a change that none of the operator's steps causes, the operator is cancelled.
//!
//! Before a step is sent, [`safety`] checks again that it would leave a quorum of live voters.

pub mod describe;
pub mod progress;
pub mod registry;
pub mod safety;

use bytes::Bytes;
use proto::{Epoch, PeerId, RegionId, StoreId};

pub use registry::Operators;

/// An operator's id, unique over the cluster's lifetime: PD's term combined with a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperatorId(pub u64);

/// The priority of a planned region change. If another change is running on the region, the plan replaces it if its
/// priority is higher, and is refused otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The lowest priority, for optimizations: balancing, or a split or merge because of size or load.
    Improve,
    /// The priority of repairs, such as replacing a replica on a store that is down.
    Repair,
    /// Requested by an administrator.
    Admin,
}

/// How the keys at which a region is split are chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitBy {
    /// Split at the given keys, each of which is a whole key or a prefix of one.
    Keys(Vec<Bytes>),
    /// Split at an administrator's keys. The store refuses any that might lie among the records of a shorter key.
    UncheckedKeys(Vec<Bytes>),
    /// Split into this many parts of similar size.
    Size(u32),
    /// Split into two parts of similar load, judged by the keys that requests access.
    Load,
}

/// The ids for one new region that a split creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildIds {
    /// The new region's id.
    pub region: RegionId,
    /// The ids of the new region's peers, in the order of the parent's peers.
    pub peers: Vec<PeerId>,
}

/// One step that a region's leader executes. Peers are identified by store, since a region has at most one on each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Adds a learner on `store`. The step is done when the learner has caught up.
    AddLearner {
        /// The store that gets the learner.
        store: StoreId,
        /// The learner's peer id, assigned when PD starts to execute the plan.
        peer: PeerId,
    },
    /// Promotes learners and demotes voters atomically, through a Raft joint configuration. If both lists are empty,
    /// the step only ends a joint configuration that an interrupted change left behind.
    Joint {
        /// The stores whose learners become voters.
        promote: Vec<StoreId>,
        /// The stores whose voters become learners.
        demote: Vec<StoreId>,
    },
    /// Removes the learner on `store`.
    Remove {
        /// The store that loses its learner.
        store: StoreId,
    },
    /// Transfers the leadership to the replica on `to`.
    TransferLeader {
        /// The new leader's store.
        to: StoreId,
    },
    /// Splits the region, which keeps the leftmost part.
    Split {
        /// How the split keys are chosen.
        by: SplitBy,
        /// The ids for the regions that the split creates, assigned when PD starts to execute the plan. Some may stay
        /// unused.
        ids: Vec<ChildIds>,
    },
    /// Merges the region into a neighbour, which takes over its range.
    Merge {
        /// The adjacent region that takes over the range (the merge's target).
        into: RegionId,
    },
}

/// A proposed change to a region, such as a split or a replica move. PD's planning or an administrator creates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The region to change.
    pub region: RegionId,
    /// The region's epoch at planning time. The plan is refused if the epoch has changed when PD is about to start it.
    pub epoch: Epoch,
    /// The plan's priority.
    pub kind: Kind,
    /// The steps in order; never empty.
    pub steps: Vec<Step>,
    /// The timeout of each step, in ms; `None` for the defaults of [`progress::limit_ms`].
    pub step_limit_ms: Option<u64>,
    /// The checker's or scheduler's name, or "admin".
    pub rule: &'static str,
    /// Why the plan was made, for administrators. A balancing plan includes the stores' scores before and after.
    pub reason: String,
}

impl Plan {
    /// Returns the ids of the new regions if PD has planned this as a split by size, ahead of a load or between
    /// placement groups, else `None`. Such a border may go again soon.
    pub fn size_split_children(&self) -> Option<&[ChildIds]> {
        match (self.kind, &self.steps[..]) {
            (Kind::Improve, [Step::Split { by: SplitBy::Size(_) | SplitBy::Keys(_), ids }]) => Some(ids),
            _ => None,
        }
    }

    /// Returns how many ids the plan needs for its learners and new regions, if the region has `peers` peers.
    pub fn wants_ids(&self, peers: usize) -> u32 {
        let ids_needed = |step: &Step| match step {
            Step::AddLearner { .. } => 1,
            Step::Split { by, .. } => by.parts() * (1 + peers as u32),
            _ => 0,
        };
        self.steps.iter().map(ids_needed).sum()
    }

    /// Gives ids to the plan's new learners and new regions. It uses [`Plan::wants_ids`] consecutive ids from `next`
    /// on. `peers` is the region's number of peers.
    pub fn give_ids(&mut self, mut next: u64, peers: usize) {
        let mut take = || {
            next += 1;
            next - 1
        };
        for step in &mut self.steps {
            match step {
                Step::AddLearner { peer, .. } => *peer = PeerId(take()),
                Step::Split { by, ids } => {
                    let mut child =
                        || ChildIds { region: RegionId(take()), peers: (0..peers).map(|_| PeerId(take())).collect() };
                    *ids = (0..by.parts()).map(|_| child()).collect();
                }
                _ => {}
            }
        }
    }

    /// Returns the merge target, if the plan is a merge.
    pub fn neighbour(&self) -> Option<RegionId> {
        self.steps.iter().find_map(|step| match step {
            Step::Merge { into } => Some(*into),
            _ => None,
        })
    }

    /// The regions that the plan changes.
    pub fn regions(&self) -> impl Iterator<Item = RegionId> + use<> {
        self.neighbour().into_iter().chain([self.region])
    }

    /// Stores that get a replica.
    pub fn arrivals(&self) -> impl Iterator<Item = StoreId> {
        self.steps.iter().filter_map(|step| match step {
            Step::AddLearner { store, .. } => Some(*store),
            _ => None,
        })
    }
    /// Stores whose learner becomes a voter.
    pub fn promotions(&self) -> impl Iterator<Item = StoreId> {
        self.steps.iter().flat_map(|step| match step {
            Step::Joint { promote, .. } => promote.clone(),
            _ => Vec::new(),
        })
    }
    /// Stores that lose a replica.
    pub fn departures(&self) -> impl Iterator<Item = StoreId> {
        self.steps.iter().filter_map(|step| match step {
            Step::Remove { store } => Some(*store),
            _ => None,
        })
    }
    /// Returns whether the plan adds or removes a peer on `store`.
    pub fn is_about(&self, store: StoreId) -> bool {
        self.arrivals().chain(self.departures()).any(|s| s == store)
    }
    /// Returns the target store of the plan's last leader transfer, if it has one.
    pub fn new_leader(&self) -> Option<StoreId> {
        self.steps.iter().rev().find_map(|step| match step {
            Step::TransferLeader { to } => Some(*to),
            _ => None,
        })
    }
    /// Returns whether the plan splits or merges the region.
    pub fn changes_borders(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Split { .. } | Step::Merge { .. }))
    }
}

impl SplitBy {
    /// Returns the number of new regions, not counting the parent.
    pub fn parts(&self) -> u32 {
        match self {
            SplitBy::Keys(keys) | SplitBy::UncheckedKeys(keys) => keys.len() as u32,
            SplitBy::Size(parts) => parts.saturating_sub(1),
            SplitBy::Load => 1,
        }
    }
}

/// A plan that PD has accepted and is executing step by step.
#[derive(Clone, Debug, PartialEq)]
pub struct Operator {
    /// The operator's id.
    pub id: OperatorId,
    /// The plan being executed.
    pub plan: Plan,
    /// The stores of the region's peers when the operator started, sorted.
    pub(crate) stores: Vec<StoreId>,
    /// The stores on which this operator ignores unexpected peer changes. It has replaced another operator, whose last
    /// step may still add or remove a learner on these stores.
    pub(crate) ignored_stores: Vec<StoreId>,
    /// The index in `plan.steps` of the current step, which is the first one that is not done.
    pub(crate) step_index: usize,
    /// When the operator started, on PD's monotonic clock.
    pub(crate) since_ms: u64,
    /// When the current step (`step_index`) began, in ms on PD's monotonic clock.
    pub(crate) step_since_ms: u64,
    /// When the current step was last sent, and the region's term then.
    pub(crate) last_sent: Option<(u64, proto::Term)>,
    /// The number of times that the region's leader has refused the current step.
    pub(crate) refusals: u32,
    /// Why the current step last failed or could not be sent, as shown to administrators.
    pub(crate) last_error: String,
}

/// How an operator ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All steps are done.
    Done,
    /// The region was changed by something else, or an administrator cancelled the operator.
    Cancelled(String),
    /// An operator of higher priority took over the region.
    Replaced(OperatorId),
    /// A step took too long.
    TimedOut(String),
    /// The region's leader refused a step too often.
    Failed(String),
}

impl Outcome {
    /// Returns the outcome as a one-word label.
    pub fn name(&self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Cancelled(_) => "cancelled",
            Outcome::Replaced(_) => "replaced",
            Outcome::TimedOut(_) => "timed_out",
            Outcome::Failed(_) => "failed",
        }
    }
}

/// An operator that has ended.
#[derive(Clone, Debug, PartialEq)]
pub struct FinishedOperator {
    /// The operator's final state.
    pub operator: Operator,
    /// How the operator ended.
    pub outcome: Outcome,
    /// When the operator ended, on PD's monotonic clock.
    pub at_ms: u64,
}
