//! Computes the result of a split: the parent keeps its id and the leftmost part, and new regions get the rest.
//!
//! ```text
//!   before   r2@1/3  ├───────────────────────────────────────┤
//!   split at g (r7), p (r8)
//!   after    r2@1/5  ├──────────┤ r7@1/5 ├────────┤ r8@1/5 ├──┤
//! ```
//!
//! In the drawing, `r2@1/3` is region 2 with conf_ver 1 and version 3.
//!
//! No data moves; each store splits its replica when it applies the entry. The leader calls [`regions_after_split`] to
//! validate the split before proposing it, and every replica calls it again at apply.

use std::collections::BTreeSet;

use proto::{Epoch, KeyRange, Peer, PeerId, Region, RegionId, wire};

use crate::api::NewRegion;

/// The maximum number of new regions per split, because their first records go into one engine batch.
const MAX_NEW_REGIONS_PER_SPLIT: usize = 1024;

/// Returns all regions after the split, in key order, or why the split is invalid.
pub(crate) fn regions_after_split(region: &Region, new_regions: &[NewRegion]) -> Result<Vec<Region>, String> {
    check_new_regions(region, new_regions)?;

    // All resulting regions get the same new epoch: the parent's version plus the number of new regions.
    let epoch = Epoch { version: region.epoch.version + new_regions.len() as u64, ..region.epoch };
    let end_of_part = |i: usize| new_regions.get(i).map_or(region.range.end.clone(), |next| next.start.clone());

    let parent_range = KeyRange::new(region.range.start.clone(), end_of_part(0));
    let mut parts = vec![Region { range: parent_range, epoch, ..region.clone() }];
    parts.extend(new_regions.iter().enumerate().map(|(i, new)| Region {
        id: new.id,
        range: KeyRange::new(new.start.clone(), end_of_part(i + 1)),
        epoch,
        peers: region.peers.iter().zip(&new.peers).map(|(&peer, &id)| Peer { id, ..peer }).collect(),
    }));
    Ok(parts)
}

/// Checks that the new regions begin inside `region` in key order, and have unused ids for themselves and their peers.
fn check_new_regions(region: &Region, new_regions: &[NewRegion]) -> Result<(), String> {
    if new_regions.is_empty() || new_regions.len() > MAX_NEW_REGIONS_PER_SPLIT {
        return Err(format!("a split makes 1 to {MAX_NEW_REGIONS_PER_SPLIT} new regions, not {}", new_regions.len()));
    }

    let mut peer_ids: BTreeSet<PeerId> = region.peers.iter().map(|peer| peer.id).collect();
    let mut region_ids = BTreeSet::from([region.id]);
    let mut previous_start = &region.range.start;
    for new in new_regions {
        if new.start <= *previous_start || !region.range.contains(&new.start) {
            return Err(format!("the new region {} would not begin inside {}, after its neighbour", new.id, region.id));
        }
        if new.peers.len() != region.peers.len() {
            return Err(format!("{} has {} peers, {} are named", region.id, region.peers.len(), new.peers.len()));
        }

        let has_unused_ids =
            new.id.0 != 0 && region_ids.insert(new.id) && new.peers.iter().all(|id| id.0 != 0 && peer_ids.insert(*id));
        if !has_unused_ids {
            return Err(format!("an id of the new region {} is in use, named twice or 0", new.id));
        }
        previous_start = &new.start;
    }
    Ok(())
}

pub(crate) fn new_regions_to_wire(new_regions: &[NewRegion]) -> wire::Split {
    let new = |new: &NewRegion| wire::NewRegion {
        start_key: new.start.clone(),
        region_id: new.id.0,
        peer_ids: new.peers.iter().map(|p| p.0).collect(),
    };
    wire::Split { regions: new_regions.iter().map(new).collect() }
}

pub(crate) fn new_regions_from_wire(split: wire::Split) -> Vec<NewRegion> {
    let new = |new: wire::NewRegion| NewRegion {
        start: new.start_key,
        id: RegionId(new.region_id),
        peers: new.peer_ids.into_iter().map(PeerId).collect(),
    };
    split.regions.into_iter().map(new).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::{PeerRole, StoreId};

    use super::*;

    fn parent() -> Region {
        let peer = |id, role| Peer { id: PeerId(id), store: StoreId(id), role };
        Region {
            id: RegionId(2),
            range: KeyRange::new("c", "x"),
            epoch: Epoch { conf_ver: 4, version: 3 },
            peers: vec![peer(1, PeerRole::Voter), peer(2, PeerRole::Learner)],
        }
    }

    fn new(start: &str, id: u64) -> NewRegion {
        let start = bytes::Bytes::copy_from_slice(start.as_bytes());
        NewRegion { start, id: RegionId(id), peers: vec![PeerId(id * 10), PeerId(id * 10 + 1)] }
    }

    #[test]
    fn the_parts_cover_the_whole_and_keep_stores_and_roles() {
        let all = regions_after_split(&parent(), &[new("g", 7), new("p", 8)]).unwrap();
        let parts: Vec<_> = all.iter().map(|r| (r.id.0, r.range.clone(), r.epoch.version)).collect();
        assert_eq!(
            parts,
            [(2, KeyRange::new("c", "g"), 5), (7, KeyRange::new("g", "p"), 5), (8, KeyRange::new("p", "x"), 5)]
        );
        assert_eq!(all[0].peers, parent().peers);
        let learner = Peer { id: PeerId(71), store: StoreId(2), role: PeerRole::Learner };
        assert_eq!(all[1].peers[1], learner);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let refused = |at: &[NewRegion]| regions_after_split(&parent(), at).unwrap_err();
        assert!(refused(&[]).contains("makes 1 to"));
        for bad in ["a", "c", "x", "z"] {
            assert!(refused(&[new(bad, 7)]).contains("inside"), "{bad}");
        }
        assert!(refused(&[new("g", 7), new("g", 8)]).contains("inside"));
        assert!(refused(&[new("g", 2)]).contains("in use"));
        assert!(refused(&[new("g", 7), new("p", 7)]).contains("in use"));
        assert!(refused(&[NewRegion { peers: vec![PeerId(1), PeerId(9)], ..new("g", 7) }]).contains("in use"));
        assert!(refused(&[NewRegion { peers: vec![PeerId(9)], ..new("g", 7) }]).contains("peers"));
    }

    proptest! {
        #[test]
        fn ranges_join_without_gap(mut starts in prop::collection::btree_set("[d-w]{1,3}", 1..8)) {
            starts.remove("c");
            let at: Vec<_> = starts.iter().enumerate().map(|(i, s)| new(s, i as u64 + 10)).collect();
            let all = regions_after_split(&parent(), &at).unwrap();
            prop_assert_eq!(new_regions_from_wire(new_regions_to_wire(&at)), at);
            prop_assert_eq!(&all[0].range.start, &parent().range.start);
            prop_assert_eq!(&all[all.len() - 1].range.end, &parent().range.end);
            prop_assert!(all.windows(2).all(|w| w[0].range.end == w[1].range.start && !w[0].range.is_empty()));
        }
    }
}
