//! Maps the wanted and the seen nodes to the next step. Pure logic, without I/O.
//!
//! A node *leaves* in one way, whether the cluster shrinks or its volume is replaced: its claim is marked, PD removes its
//! store, and only then is the claim deleted. If that would leave fewer than three stores, a spare node comes first.
//!
//! A node with a store is stopped only by [`Step::Restart`] and [`Step::RemoveStore`], which ask PD first. Both also wait
//! until all other pods are ready, so that a wrong image or flag stops a rollout at its first pod.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The number of stores that hold a region by default.
pub const LEAST_STORES: u32 = 3;
/// How long a pod must have been ready before another one stops, so that the proxies and the Service use it.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// The same while no node can be asked, which stands in for PD's yes.
const UNASKED_SETTLING_TIME: Duration = Duration::from_secs(60);
/// A pod that has not been ready for this long is not expected to recover with the template that it has.
const RECOVERY_TIME: Duration = Duration::from_mins(3);

/// The nodes of a cluster, by their ordinals.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    /// The StatefulSet's replicas.
    pub size: u32,
    pub pods: BTreeMap<u32, Pod>,
    pub claims: BTreeMap<u32, Claim>,
    pub database: Database,
}

#[derive(Clone, Debug, Default)]
pub struct Pod {
    /// Whether its template is not the StatefulSet's.
    pub is_outdated: bool,
    /// Whether the node's container runs.
    pub is_running: bool,
    pub is_terminating: bool,
    /// `None` unless it is ready.
    pub ready_for: Option<Duration>,
    /// Zero while it is ready.
    pub unready_for: Duration,
    /// What Kubernetes says about a pod that is not ready.
    pub trouble: String,
}

#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub mark: Option<Mark>,
    pub is_terminating: bool,
}

/// Why a node leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The operator has begun that. It stays if nothing asks for its leave any more.
    Leave,
    /// A user asks for a new volume.
    Replace,
}

/// What the admin API tells.
#[derive(Clone, Debug, Default)]
pub enum Database {
    /// The cluster has never formed, so it has nothing to lose.
    #[default]
    Unformed,
    /// No node answers, for this reason.
    Silent(String),
    /// All nodes run release 0.2, which lacks the API.
    WithoutApi,
    Seen(Stores),
}

#[derive(Clone, Debug, Default)]
pub struct Stores {
    /// The newest store at each pod's address that is not removed.
    pub ids: BTreeMap<u32, u64>,
    /// The pods whose draining stores are empty. A node that is being removed then begins to stop, whatever follows.
    pub emptied: BTreeSet<u32>,
    /// The progress of a removal that is under way.
    pub removal: Option<String>,
}

/// One change. Each number is an ordinal, but for that of `Resize`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing is left to do.
    Rest,
    /// Nothing can be done until this has changed.
    Wait(String),
    /// Sets the StatefulSet's replicas.
    Resize(u32),
    /// Deletes the pod, once PD has reserved the stop of its store.
    Restart(u32, u64),
    /// Deletes a pod on which no quorum depends.
    DeletePod(u32),
    MarkClaim(u32),
    /// Marks the claim, and has PD remove the store, if each region keeps a quorum without it.
    RemoveStore(u32, u64),
    /// Ends that removal, and takes the claim's mark away.
    KeepStore(u32, u64),
    DeleteClaim(u32),
}

/// Returns the replicas of a new StatefulSet. The volumes of an earlier one all get pods, because they may have stores.
pub fn first_size(replicas: u32, claims: &BTreeMap<u32, Claim>) -> u32 {
    claims.keys().next_back().map_or(replicas, |last| replicas.max(last + 1))
}

/// Returns the next step towards `replicas` current nodes.
pub fn next_step(replicas: u32, nodes: &Nodes) -> Step {
    let is_replaced = |(ordinal, claim): (&u32, &Claim)| *ordinal < replicas && claim.mark == Some(Mark::Replace);
    let needs_spare = replicas <= LEAST_STORES && nodes.claims.iter().any(is_replaced);
    let plan = Plan { nodes, target: replicas + u32::from(needs_spare) };

    let stores = match &nodes.database {
        Database::Seen(stores) => Some(stores),
        _ => None,
    };
    let step = stores.and_then(|stores| plan.finish_leaving(stores));
    let step = step.or_else(|| plan.grow(stores)).or_else(|| plan.restart_broken(stores));
    step.unwrap_or_else(|| match &nodes.database {
        Database::Seen(stores) => plan.leave(stores).unwrap_or_else(|| plan.restart_next(stores)),
        Database::WithoutApi => plan.restart_unasked(),
        Database::Silent(reason) => Step::Wait(format!("no node answers: {reason}")),
        Database::Unformed => plan
            .wait_for_pods(plan.target, &[], Duration::ZERO)
            .unwrap_or_else(|| Step::Wait("the founders have not formed the cluster yet".to_owned())),
    })
}

struct Plan<'a> {
    nodes: &'a Nodes,
    /// The wanted number of nodes, with the spare one.
    target: u32,
}

impl Plan<'_> {
    fn marked(&self) -> impl Iterator<Item = (u32, &Claim)> {
        self.nodes
            .claims
            .iter()
            .rev()
            .filter(|(_, claim)| claim.mark.is_some())
            .map(|(ordinal, claim)| (*ordinal, claim))
    }

    fn outdated(&self) -> impl Iterator<Item = (u32, &Pod)> {
        let pods = self.nodes.pods.range(..self.nodes.size).rev();
        pods.filter(|(_, pod)| pod.is_outdated && !pod.is_terminating).map(|(ordinal, pod)| (*ordinal, pod))
    }

    /// Takes the pod and the claim of a node away whose store is removed.
    fn finish_leaving(&self, stores: &Stores) -> Option<Step> {
        let (ordinal, claim) = self.marked().find(|(ordinal, _)| !stores.ids.contains_key(ordinal))?;
        let size = self.nodes.size;
        Some(match self.nodes.pods.get(&ordinal) {
            _ if ordinal + 1 == size && ordinal >= self.target => Step::Resize(ordinal),
            // A node that had not joined yet may do so until its process has ended.
            Some(_) if ordinal >= size => Step::Wait(format!("pod {ordinal} is stopping")),
            _ if !claim.is_terminating => Step::DeleteClaim(ordinal),
            Some(pod) if !pod.is_terminating => Step::DeletePod(ordinal),
            _ => Step::Wait(format!("the claim of pod {ordinal} is being deleted")),
        })
    }

    /// Adds pods, also for the stores that have lost theirs to `kubectl scale`.
    fn grow(&self, stores: Option<&Stores>) -> Option<Step> {
        let with_stores = stores.and_then(|stores| stores.ids.keys().next_back()).map_or(0, |last| last + 1);
        let size = self.target.max(with_stores);
        // Without PD, a marked claim may be that of a removed store.
        let may_revive = stores.is_none() && self.marked().any(|(ordinal, _)| ordinal >= self.nodes.size);
        (size > self.nodes.size && !may_revive).then_some(Step::Resize(size))
    }

    /// Returns whether pods have the new template or are about to get it, and none of them is ready.
    fn is_template_in_doubt(&self) -> bool {
        let pods = || (0..self.nodes.size).map(|ordinal| self.nodes.pods.get(&ordinal).filter(|it| !it.is_terminating));
        pods().any(|pod| pod.is_none_or(|pod| !pod.is_outdated))
            && !pods().flatten().any(|pod| !pod.is_outdated && pod.ready_for.is_some())
    }

    /// Restarts an outdated pod that does not serve, because the new template may mend it.
    fn restart_broken(&self, stores: Option<&Stores>) -> Option<Step> {
        let is_unformed = matches!(self.nodes.database, Database::Unformed);
        let is_given_up = |pod: &Pod| is_unformed || pod.unready_for >= RECOVERY_TIME;
        let is_trusted = !self.is_template_in_doubt();
        let mut broken = self.outdated().filter(|(_, pod)| pod.ready_for.is_none() && (is_trusted || is_given_up(pod)));
        broken.find_map(|(ordinal, pod)| match stores.map(|stores| stores.ids.get(&ordinal)) {
            _ if !pod.is_running => Some(Step::DeletePod(ordinal)),
            Some(Some(store)) => Some(Step::Restart(ordinal, *store)),
            Some(None) => Some(Step::DeletePod(ordinal)),
            // No quorum is left to lose where no pod is ready and no node answers.
            None => {
                let is_down = self.nodes.pods.values().all(is_given_up);
                is_down.then_some(Step::DeletePod(ordinal))
            }
        })
    }

    /// Begins or follows the removal of the next store that has to go.
    fn leave(&self, stores: &Stores) -> Option<Step> {
        let is_wanted_again = |(ordinal, claim): &(u32, &Claim)| {
            claim.mark == Some(Mark::Leave) && *ordinal < self.target && !stores.emptied.contains(ordinal)
        };
        if let Some((ordinal, _)) = self.marked().find(is_wanted_again) {
            return Some(Step::KeepStore(ordinal, *stores.ids.get(&ordinal)?));
        }
        if let Some(progress) = &stores.removal {
            return Some(Step::Wait(format!("a store is being removed: {progress}")));
        }

        let surplus = (self.nodes.size > self.target).then(|| self.nodes.size - 1);
        let marked = || self.marked().map(|(ordinal, _)| ordinal);
        let is_lost = |ordinal: &u32| self.nodes.pods.get(ordinal).is_none_or(|pod| pod.ready_for.is_none());
        let lost = Vec::from_iter(marked().filter(|ordinal| stores.ids.contains_key(ordinal)).filter(is_lost));
        // Those that are down anyway go first, and do not wait for each other.
        let ordinal = lost.first().copied().or(surplus).or_else(|| marked().next())?;
        Some(match (self.nodes.claims.get(&ordinal), stores.ids.get(&ordinal)) {
            (Some(claim), _) if claim.mark.is_none() => Step::MarkClaim(ordinal),
            (_, None) => Step::Resize(ordinal),
            (_, Some(store)) => {
                let waiting = self.wait_for_pods(self.target, &[&lost[..], &[ordinal]].concat(), SETTLING_TIME);
                waiting.unwrap_or(Step::RemoveStore(ordinal, *store))
            }
        })
    }

    fn restart_next(&self, stores: &Stores) -> Step {
        let next = self.outdated().next().map(|(ordinal, _)| ordinal);
        let settling_time = if next.is_some() { SETTLING_TIME } else { Duration::ZERO };
        self.wait_for_pods(self.nodes.size, next.as_slice(), settling_time).unwrap_or_else(|| match next {
            None => Step::Rest,
            Some(ordinal) => match stores.ids.get(&ordinal) {
                Some(store) => Step::Restart(ordinal, *store),
                None => Step::Wait(format!("pod {ordinal} is ready, but has no store in this cluster")),
            },
        })
    }

    /// Upgrades the first node of release 0.2. From then on that node can be asked.
    fn restart_unasked(&self) -> Step {
        self.wait_for_pods(self.nodes.size, &[], UNASKED_SETTLING_TIME).unwrap_or_else(|| {
            match self.outdated().next().filter(|_| self.nodes.pods.values().all(|pod| pod.is_outdated)) {
                Some((ordinal, _)) => Step::DeletePod(ordinal),
                None => Step::Wait("the nodes run release 0.2, which has no admin API: set a newer image".to_owned()),
            }
        })
    }

    /// Waits for the first of `count` pods, but for the `excepted` ones, that has not been ready for `time`.
    fn wait_for_pods(&self, count: u32, excepted: &[u32], time: Duration) -> Option<Step> {
        let trouble_of = |ordinal: u32| match self.nodes.pods.get(&ordinal) {
            None => Some("does not exist yet".to_owned()),
            Some(pod) if pod.is_terminating => Some("is stopping".to_owned()),
            Some(Pod { ready_for: None, trouble, .. }) => Some(format!("is not ready: {trouble}")),
            Some(pod) => (pod.ready_for < Some(time)).then(|| "has only just become ready".to_owned()),
        };
        let mut others = (0..count).filter(|ordinal| !excepted.contains(ordinal));
        others.find_map(|ordinal| Some(Step::Wait(format!("pod {ordinal} {}", trouble_of(ordinal)?))))
    }
}
