//! Puts the result of a stop check into a response, with its reason in words.

use std::collections::BTreeSet;

use proto::wire::{MayStopResponse, StopObstacle, VoterTrouble};

/// The most regions that a response lists.
const OBSTACLES_MAX: usize = 100;
/// The most regions, and the most troubles of stores, that the reason names.
const NAMED_MAX: usize = 5;

pub(super) fn of_only_store() -> MayStopResponse {
    let reason = "it is the only store, so the cluster is unavailable until it is back".to_owned();
    MayStopResponse { may_stop: true, reason, ..MayStopResponse::default() }
}

pub(super) fn of_unknown_regions() -> MayStopResponse {
    let reason = "PD has not heard of all stores and regions yet".to_owned();
    MayStopResponse { reason, is_provisional: true, ..MayStopResponse::default() }
}

/// Returns the response for a store that is needed by the regions in `obstacles`, and has a voter of
/// `unreplicated_regions` regions that are meant to have fewer than three.
pub(super) fn of_regions(mut obstacles: Vec<StopObstacle>, unreplicated_regions: u64) -> MayStopResponse {
    let reason = match unreplicated_regions {
        _ if !obstacles.is_empty() => describe(&obstacles),
        0 => String::new(),
        1 => "1 region has fewer than three replicas, and is unavailable until the store is back".to_owned(),
        count => format!("{count} regions have fewer than three replicas, and are unavailable until the store is back"),
    };
    // Even a certain no waits for the heartbeats, so that it blames no store that is well.
    let is_provisional =
        obstacles.iter().any(awaits_heartbeats) || (!obstacles.is_empty() && obstacles.iter().all(may_pass_soon));

    let blocking_regions = obstacles.len() as u64;
    obstacles.truncate(OBSTACLES_MAX);
    MayStopResponse {
        may_stop: obstacles.is_empty(),
        reason,
        obstacles,
        blocking_regions,
        unreplicated_regions,
        is_provisional,
        is_reserved: false,
    }
}

fn awaits_heartbeats(obstacle: &StopObstacle) -> bool {
    obstacle.lacks_leader || obstacle.unfit_voters.iter().any(|voter| voter.trouble() == VoterTrouble::Unconfirmed)
}

/// Returns whether the next heartbeats may remove the obstacle.
fn may_pass_soon(obstacle: &StopObstacle) -> bool {
    let may_recover = obstacle.unfit_voters.iter().filter(|voter| {
        matches!(voter.trouble(), VoterTrouble::Unconfirmed | VoterTrouble::Unreachable | VoterTrouble::Lagging)
    });
    obstacle.current_voters + may_recover.count() as u32 >= obstacle.quorum
}

fn describe(obstacles: &[StopObstacle]) -> String {
    let mut ids = Vec::from_iter(obstacles.iter().take(NAMED_MAX).map(|obstacle| obstacle.region_id.to_string()));
    if obstacles.len() > NAMED_MAX {
        ids.push(format!("and {} more", obstacles.len() - NAMED_MAX));
    }
    let noun = if obstacles.len() == 1 { "region" } else { "regions" };

    let voters = obstacles.iter().flat_map(|obstacle| &obstacle.unfit_voters);
    let troubles = BTreeSet::from_iter(voters.map(|voter| (voter.store_id, voter.trouble())));
    let describe_store = |(store, trouble): (u64, VoterTrouble)| format!("store {store} {}", trouble.predicate());
    let mut causes = Vec::from_iter(troubles.into_iter().take(NAMED_MAX).map(describe_store));
    if obstacles.iter().any(|obstacle| obstacle.lacks_leader) {
        causes.push("a leader does not report".to_owned());
    }
    if causes.is_empty() {
        causes.push("there are too few voters".to_owned());
    }

    format!("{noun} {} would have no quorum: {}", ids.join(", "), causes.join("; "))
}
