//! Decides when a store with a damaged file may give up its data, to be replaced by an empty store.
//!
//! Until then the store keeps voting, so its damage never costs a region its quorum. PD gives the permission by durably
//! recording the store as down. So no later decision counts on that store, although it runs for some seconds more.

use proto::{Peer, StoreId, wire::StoreState};

use crate::{ClockReading, Cluster, cluster::RegionView};

/// Returns whether `store` is damaged, and each of its regions can do without it. A region can if another store leads
/// it, and the other voters that are alive and caught up form a quorum, with at least one on a store without damage.
pub fn may_replace(cluster: &Cluster, now: ClockReading, store: StoreId) -> bool {
    let is_damaged = cluster.store_state(now, store) == Some(StoreState::Damaged);
    let can_spare = |view: &RegionView| {
        let leaves = |peer: &Peer| peer.store == store || is_given_up(cluster, peer.store);
        let stays = |peer: &&Peer| !leaves(peer) && cluster.is_live(now, peer.store) && view.is_caught_up(peer);
        let remaining = Vec::from_iter(view.voters().filter(stays));
        view.leader.is_some_and(|leader| leader.store != store)
            && !view.is_joint()
            && remaining.len() * 2 > view.voters().count()
            && remaining.iter().any(|peer| !cluster.has_damage(peer.store))
    };
    is_damaged && cluster.is_complete() && cluster.views().filter(|view| view.is_on(store)).all(can_spare)
}

/// Returns whether `store` has the permission to be replaced, or was replaced already.
pub fn is_given_up(cluster: &Cluster, store: StoreId) -> bool {
    cluster.store(store).is_some_and(|record| record.state() == StoreState::Down)
}

#[cfg(test)]
mod tests {
    use proto::{
        Epoch, KeyRange, PeerId, PeerRole, Region, RegionId,
        wire::{PeerProgress, RegionStatus, Store, StoreStatus},
    };

    use super::*;

    /// Returns the stores that may be replaced, in a cluster with one region that its last store leads. Each letter of
    /// `stores` is a store: `g` is good, `d` damaged, `r` under repair, `s` silent, `l` lags, and `p` has the
    /// permission already.
    fn replaceable(stores: &str) -> Vec<u64> {
        let now = ClockReading::default();
        let stores = Vec::from_iter((1..).zip(stores.chars()));
        let record = |id: u64| {
            let state = if stores[id as usize - 1].1 == 'p' { StoreState::Down } else { StoreState::Up };
            Store { id, state: state as i32, ..Store::default() }
        };
        let mut cluster = Cluster::new(now, stores.iter().map(|(id, _)| record(*id)).collect(), vec![]);
        for (id, health) in stores.iter().filter(|(_, health)| *health != 's') {
            let status = StoreStatus {
                store: Some(record(*id)),
                damaged: *health == 'd',
                repairing: *health == 'r',
                ..StoreStatus::default()
            };
            cluster.observe_store(now, &status);
        }

        let peer = |(id, _): &(u64, char)| Peer { id: PeerId(*id), store: StoreId(*id), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        let peers = stores.iter().map(peer).collect();
        let region = Region { id: RegionId(1), range: KeyRange::default(), epoch, peers };
        let progress = |(id, health): &(u64, char)| PeerProgress {
            peer_id: *id,
            active: true,
            needs_snapshot: *health == 'l',
            matched: 0,
        };
        let status = RegionStatus {
            region: Some((&region).into()),
            leader: stores.last().map(|last| peer(last).into()),
            term: 6,
            progress: stores.iter().map(progress).collect(),
            ..RegionStatus::default()
        };
        cluster.observe_region(now, status);

        stores.iter().map(|(id, _)| *id).filter(|id| may_replace(&cluster, now, StoreId(*id))).collect()
    }

    #[test]
    fn a_damaged_store_stays_while_a_region_needs_it() {
        assert_eq!(replaceable("dgg"), [1]);
        assert_eq!(replaceable("drg"), [1]);
        assert_eq!(replaceable("ddg"), [1, 2], "whichever asks first");
        assert_eq!(replaceable("dpdgg"), [1, 3]);
        for stores in ["ggg", "rgg", "drr", "d", "dsg", "dlg", "ddd", "ggd", "dpg", "pdg", "ppdgg"] {
            assert!(replaceable(stores).is_empty(), "{stores}");
        }
    }
}
