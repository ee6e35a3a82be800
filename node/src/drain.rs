//! Transfers a stopping node's leaderships to other stores, so that no region has to wait for an election, and no
//! transaction loses a row lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use kv::Clock;
use proto::{PeerRole, RegionId, StoreId};
use raftstore::{ReplicaStatus, Role, StoreHandle, Target};

use crate::operator_steps::transfer_leadership;

/// The interval between checks for remaining leaderships.
const POLL: Duration = Duration::from_millis(20);
/// The most transfers at once. Each pauses its region, and should not have to wait for the others.
const TRANSFERS_MAX: usize = 64;

/// Transfers the leadership of each region that this store leads. Returns when it leads none and has delivered all row
/// locks, or after `limit`.
pub async fn hand_over(
    store: &StoreHandle,
    service: &kv::Service,
    client: &kv::Client,
    clock: &dyn Clock,
    limit: Duration,
) {
    let deadline = clock.now() + limit;
    let mut attempts_by_region: BTreeMap<RegionId, usize> = BTreeMap::new();
    let mut running = BTreeSet::new();
    let mut transfers = FuturesUnordered::new();
    loop {
        // A move that PD has begun counts too. It is looked for first, because a split leaves new regions to lead.
        let moving_regions = service.moving_regions();
        let mut left = 0;
        for status in store.statuses().iter().filter(|status| status.view.role == Role::Leader) {
            // A region with a single voter has no other replica to take over as leader.
            let successors = successors(status);
            if successors.is_empty() {
                continue;
            }

            left += 1;
            let region = &status.view.region;
            if running.len() < TRANSFERS_MAX && !moving_regions.contains(&region.id) && running.insert(region.id) {
                let attempts = attempts_by_region.entry(region.id).or_default();
                let to = successors[*attempts % successors.len()];
                *attempts += 1;

                let target = Target { region: region.id, epoch: region.epoch, term: None };
                transfers.push(async move {
                    // A failed transfer needs no handling, because its region is still among the led ones.
                    _ = transfer_leadership(store, service, client, &target, to).await;
                    target.region
                });
            }
        }

        let is_done =
            left == 0 && running.is_empty() && moving_regions.is_empty() && service.moving_regions().is_empty();
        if is_done || clock.now() >= deadline {
            tracing::info!(store = store.store().0, left, "leaderships are handed over");
            return;
        }

        let ended = transfers.by_ref().chain(futures::stream::pending()).take_until(clock.sleep(POLL));
        for region in ended.collect::<Vec<RegionId>>().await {
            running.remove(&region);
        }
    }
}

/// Returns the stores of a region's other voters. Those that have answered lately come first.
fn successors(status: &ReplicaStatus) -> Vec<StoreId> {
    let view = &status.view;
    let others = view.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner && peer.id != view.peer.id);
    let mut voters = Vec::from_iter(others);
    voters.sort_by_key(|voter| !status.progress.iter().any(|progress| progress.peer == voter.id && progress.active));
    voters.into_iter().map(|voter| voter.store).collect()
}
