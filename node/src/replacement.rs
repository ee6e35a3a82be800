//! Replaces a store whose files are damaged by an empty one on the same node.
//!
//! ```text
//!   damage ─► the store stops ─► its files are set aside ─► a new store registers, and names its predecessor
//!          ─► PD counts the predecessor as down, and rebuilds its replicas ─► the predecessor is removed
//! ```
//!
//! The new store has new peer ids. So it votes only in regions that have given it their data, and no quorum counts on
//! a promise that the damaged store may have forgotten. The caller restarts the node and moves the files.
//!
//! A bad block in a table file with user data needs none of this: `raftstore` repairs it.

use std::{sync::Arc, time::Duration};

use kv::Clock;
use proto::{
    KeyRange,
    wire::{PeerRole, StoreChange, StoreChangeRequest, StoreIdentity},
};

use crate::{Membership, PdClient};

/// The pause between two attempts to remove a replaced store from the cluster.
const REMOVE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Returns whether a successor of this store could join the cluster: PD's region has a quorum without the store.
pub fn can_be_replaced(identity: &StoreIdentity) -> bool {
    let peers = identity.pd_region.iter().flat_map(|region| &region.peers);
    let voters = Vec::from_iter(peers.filter(|peer| peer.role() != PeerRole::Learner));
    voters.iter().filter(|peer| peer.store_id != identity.store_id).count() * 2 > voters.len()
}

/// Returns the identity with which the successor of a store starts.
pub fn successor(mut identity: StoreIdentity) -> StoreIdentity {
    let store = std::mem::take(&mut identity.store_id);
    if store != 0 {
        identity.predecessors.push(store);
    }
    identity
}

/// Returns the keys of the `regions` that have no replica left on the stores `predecessors`. PD removes such a replica
/// only after another has been built from a snapshot. `regions` must be in key order; adjacent ranges are joined.
pub fn rebuilt_ranges(regions: &[proto::Region], predecessors: &[u64]) -> Vec<KeyRange> {
    let is_rebuilt = |region: &&proto::Region| region.peers.iter().all(|peer| !predecessors.contains(&peer.store.0));

    let mut ranges = Vec::<KeyRange>::new();
    for region in regions.iter().filter(is_rebuilt) {
        match ranges.last_mut() {
            Some(last) if last.end == region.range.start => last.end = region.range.end.clone(),
            _ => ranges.push(region.range.clone()),
        }
    }
    ranges
}

/// Removes this store's predecessors from the cluster. PD refuses that until all their replicas are rebuilt.
pub(crate) async fn remove_predecessors(membership: Arc<Membership>, pd: PdClient, clock: Arc<dyn Clock>) {
    for store_id in membership.predecessors() {
        let request = StoreChangeRequest { store_id, change: StoreChange::Remove as i32 };
        while let Err(error) = pd.change_store(request).await {
            tracing::debug!(store = store_id, %error, "a replaced store cannot be removed yet");
            clock.sleep(REMOVE_AGAIN_AFTER).await;
        }
        tracing::warn!(store = store_id, "all replicas of the damaged store are rebuilt, and it is removed");
    }

    if let Err(error) = membership.forget_predecessors() {
        tracing::error!(%error, "the end of the replacement could not be recorded");
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::{Peer, Region};

    use super::*;

    #[test]
    fn a_region_is_rebuilt_when_it_has_left_the_damaged_store() {
        let region = |(start, end, store): (&'static str, &'static str, u64)| {
            let peer =
                proto::Peer { id: proto::PeerId(store), store: proto::StoreId(store), role: proto::PeerRole::Voter };
            let range = KeyRange::new(start, end);
            proto::Region { id: proto::RegionId(1), range, epoch: proto::Epoch::default(), peers: vec![peer] }
        };

        // PD does not know the region from "d" to "e".
        let regions = [("", "a", 4), ("a", "b", 4), ("b", "c", 1), ("c", "d", 4), ("e", "", 4)].map(region);
        let expected = [KeyRange::new("", "b"), KeyRange::new("c", "d"), KeyRange::new("e", "")];
        assert_eq!(rebuilt_ranges(&regions, &[1]), expected);
    }

    #[test]
    fn a_store_that_pd_cannot_do_without_is_not_replaced() {
        let identity = |store_id, voters: &[u64]| {
            let peers = voters.iter().map(|store| Peer { id: *store, store_id: *store, ..Peer::default() }).collect();
            StoreIdentity { store_id, pd_region: Some(Region { peers, ..Region::default() }), ..Default::default() }
        };
        assert!(can_be_replaced(&identity(1, &[1, 2, 3])) && can_be_replaced(&identity(2, &[1])));
        assert!(!can_be_replaced(&identity(1, &[1])) && !can_be_replaced(&identity(1, &[1, 2])));
    }
}
