//! Transfers a stopping node's leaderships to other stores, so that no region has to wait for an election.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use kv::Clock;
use proto::{PeerRole, RegionId, StoreId};
use raftstore::{Instant, ReplicaView, Role, StoreHandle, Target};

use crate::operator_steps::transfer_leadership;

/// The interval between checks for remaining leaderships.
const POLL: Duration = Duration::from_millis(20);
/// A transfer that has not succeeded after this long is tried with the next peer: the first may be down.
const TRY_NEXT_AFTER: Duration = Duration::from_millis(700);

/// Transfers the leadership of each region that this store leads. Returns when it leads none, or after `limit`.
pub async fn hand_over(
    store: &StoreHandle,
    service: &kv::Service,
    client: &kv::Client,
    clock: &dyn Clock,
    limit: Duration,
) {
    let deadline = clock.now() + limit;
    let mut attempts = BTreeMap::new();
    let mut transfers = FuturesUnordered::new();
    loop {
        let replicas = store.statuses();
        // Skip regions with a single voter, which have no other replica to take over as leader.
        let led_regions =
            replicas.iter().map(|r| &*r.view).filter(|v| v.role == Role::Leader && !other_voters(v).is_empty());
        let mut left = 0;
        for view in led_regions {
            left += 1;
            if let Some(to) = next_to_try(&mut attempts, view, clock.now()) {
                let target = Target { region: view.region.id, epoch: view.region.epoch, term: None };
                transfers.push(async move { transfer_leadership(store, service, client, &target, to).await });
            }
        }

        if (left == 0 && transfers.is_empty()) || clock.now() >= deadline {
            tracing::info!(store = store.store().0, left, "leaderships are handed over");
            return;
        }

        // A failed transfer needs no handling, because its region is still among the led ones.
        transfers.by_ref().chain(futures::stream::pending()).take_until(clock.sleep(POLL)).count().await;
    }
}

/// Returns the next transfer target, rotating through the other voters. Returns `None` while the last attempt may still
/// succeed.
fn next_to_try(
    attempts: &mut BTreeMap<RegionId, (Instant, usize)>,
    view: &ReplicaView,
    now: Instant,
) -> Option<StoreId> {
    let attempt = match attempts.get(&view.region.id) {
        Some((started_at, _)) if now.since(*started_at) < TRY_NEXT_AFTER => return None,
        Some((_, attempt)) => attempt + 1,
        None => 0,
    };
    attempts.insert(view.region.id, (now, attempt));

    let others = other_voters(view);
    others.get(attempt % others.len().max(1)).copied()
}

fn other_voters(view: &ReplicaView) -> Vec<StoreId> {
    let voters = view.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
    voters.map(|peer| peer.store).filter(|store| *store != view.peer.store).collect()
}
