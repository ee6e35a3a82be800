//! Describes, for administrators, how a region violates its placement policy.

use proto::{
    PeerRole, StoreId,
    placement::{LabelSelector, MIXED_POLICIES, OUTDATED_OPERATOR, UNREPORTED},
    wire::{RegionPlacement, StoreState},
};

use crate::{
    ClockReading, Cluster, Rules,
    cluster::RegionView,
    operator::{Operators, Plan},
};

/// Returns the region's placement policy and the ways in which the region violates it. If the region spans several
/// policies, that of its first key is used.
pub fn placement_of(view: &RegionView, cluster: &Cluster, rules: &Rules, now: ClockReading) -> RegionPlacement {
    let placement_rules = cluster.placement_rules();
    let range = &view.region.range;
    let policy = &placement_rules.policies()[placement_rules.policy_at(&range.start)];
    let replicas = policy.replicas.map_or_else(|| default_replicas(cluster, rules), |replicas| replicas as usize);
    let is_outside = |selector: &LabelSelector, store: StoreId| {
        cluster.store(store).is_some_and(|store| !selector.matches(&store.labels))
    };
    let is_lost = |store| {
        matches!(cluster.store_state(now, store), None | Some(StoreState::Down)) || cluster.is_superseded(now, store)
    };
    let voters = view.region.peers.iter().filter(|peer| matches!(peer.role, PeerRole::Voter | PeerRole::IncomingVoter));
    let voters = voters.filter(|peer| !is_lost(peer.store)).count();

    let mut violations = Vec::new();
    if view.term.0 == 0 {
        violations.push(UNREPORTED.to_owned());
    }
    if placement_rules.borders_in(range).next().is_some() {
        violations.push(MIXED_POLICIES.to_owned());
    }
    if voters != replicas {
        violations.push(format!("{voters} of {replicas} replicas"));
    }
    for peer in view.region.peers.iter().filter(|peer| is_outside(&policy.constraints, peer.store)) {
        violations.push(format!("replica on store {} is outside the constraints", peer.store.0));
    }
    if let Some(leader) = view.leader.filter(|leader| is_outside(&policy.leader_preference, leader.store)) {
        violations.push(format!("leader on store {} is outside the leader preference", leader.store.0));
    }

    RegionPlacement {
        policy: Some(proto::wire::PlacementPolicy { replicas: replicas as u32, ..policy.into() }),
        violations,
    }
}

/// Returns the violation that the region's running operator is about to cause, if there is one.
pub fn of_operator(view: &RegionView, cluster: &Cluster, operators: &Operators) -> Option<String> {
    let operator = operators.of_region(view.id())?;
    is_outdated(&operator.plan, cluster).then(|| OUTDATED_OPERATOR.to_owned())
}

/// Returns whether a running plan takes rows to a store that their constraints exclude, or may do so by a merge. The
/// rules have then changed since it was made.
fn is_outdated(plan: &Plan, cluster: &Cluster) -> bool {
    let rules = cluster.placement_rules();
    let policy_of = |id| cluster.region(id).map(|view| &rules.policies()[rules.policy_at(&view.region.range.start)]);
    let Some(policy) = policy_of(plan.region) else { return false };

    let mut arrivals = plan.arrivals().filter_map(|store| cluster.store(store));
    arrivals.any(|store| !policy.constraints.matches(&store.labels))
        || plan.neighbour().and_then(policy_of).is_some_and(|other| other.constraints != policy.constraints)
}

/// Returns the number of voters for a placement policy that does not set one. That is PD's default, capped by the
/// number of stores and rounded down to an odd number.
fn default_replicas(cluster: &Cluster, rules: &Rules) -> usize {
    let members = cluster.members().take(rules.replicas).count();
    (members.max(1) - 1) | 1
}

/// Returns a function that gives the number of voters that a region's policy asks for.
pub fn replica_counts(cluster: &Cluster, rules: &Rules) -> impl Fn(&RegionView) -> usize {
    let placement_rules = cluster.placement_rules();
    let default = default_replicas(cluster, rules);
    move |view: &RegionView| {
        let policy = &placement_rules.policies()[placement_rules.policy_at(&view.region.range.start)];
        policy.replicas.map_or(default, |replicas| replicas as usize)
    }
}

/// Counts the regions that have fewer voters on connected stores than their policy asks for.
pub fn under_replicated(cluster: &Cluster, rules: &Rules, now: ClockReading) -> usize {
    let replica_count = replica_counts(cluster, rules);
    let is_lost = |store| {
        matches!(
            cluster.store_state(now, store),
            None | Some(StoreState::Disconnected | StoreState::Down | StoreState::Removed)
        )
    };
    let lacks_voters =
        |view: &&RegionView| view.voters().filter(|peer| !is_lost(peer.store)).count() < replica_count(view);
    cluster.views().filter(lacks_voters).count()
}
