//! Tests that a stop lease outlasts a change of PD, and that a drained store still shows its silence.

use proto::wire::{MayStopRequest, MayStopResponse, StopAction, StoreState};

use super::*;
use crate::stops::LEASE_MS;

/// Lets all three stores report. The first leads both regions, and each has a current voter of them.
async fn report_replicated(pd: &Service, at: ClockReading) {
    let peers = Vec::from_iter((1..=3).map(|id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter }));
    let progress = |peer_id| wire::PeerProgress { peer_id, active: true, ..Default::default() };
    let status = |founded: &Region| wire::RegionStatus {
        region: Some((&Region { peers: peers.clone(), ..founded.clone() }).into()),
        leader: Some(peers[0].into()),
        term: 5,
        progress: vec![progress(2), progress(3)],
        ..Default::default()
    };

    report_all(pd, at).await;
    let regions = pd.settings.founded.iter().map(status).collect();
    pd.heartbeat(at, HeartbeatRequest { regions, ..beat(1, at) }).await.expect("leads");
}

async fn reserve(pd: &Service, at: ClockReading, store_id: u64) -> MayStopResponse {
    report_replicated(pd, at).await;
    pd.end_stop_leases(at).await.expect("leads");

    let request = MayStopRequest { store_id, action: StopAction::Reserve.into(), asked_ms_ago: 100, boot_id: 0 };
    match ask(pd, at, Body::MayStop(request)).await.body {
        Some(pd_response::Body::MayStop(response)) => response,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_stop_lease_outlasts_pd_and_expires_by_the_new_ones_clock() {
    let region = Arc::new(Region1::default());
    let old = lead(&region, 5, now(0)).await;
    let first = reserve(&old, now(0), 2).await;
    assert!(first.may_stop && first.is_reserved, "{first:?}");

    let new = lead(&region, 6, now(50_000)).await;
    let second = reserve(&new, now(50_000 + LEASE_MS - 1), 3).await;
    assert!(!second.may_stop && !second.is_reserved, "{second:?}");
    assert!(reserve(&new, now(50_000 + LEASE_MS), 3).await.may_stop);
    assert!(!region.pairs.lock().contains_key(&keys::stop_lease(StoreId(2))));
}

#[test]
fn a_drained_store_that_is_silent_is_disconnected_and_still_drained() {
    let cluster = Cluster::new(now(0), vec![Store { state: StoreState::Draining.into(), ..founder(1) }], vec![]);
    assert_eq!(cluster.store_state(now(0), StoreId(1)), Some(StoreState::Draining));

    let later = now(6_000);
    assert_eq!(cluster.store_state(later, StoreId(1)), Some(StoreState::Disconnected));
    assert!(cluster.store_statuses(later)[0].draining);
    assert!(cluster.store_looks(later).all(|store| store.state == StoreState::Draining));
}
