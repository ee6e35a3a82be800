//! Tells in which regions keys lie, and whether this node has their leaders or replicas.

use std::sync::Arc;

use proto::{KeyRange, StoreId};

use super::region_map::Route;
use crate::{Client, Error};

/// The part of a requested key range that lies in one region, with that region and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRoute {
    /// A non-empty part of the requested range. The parts of one result are contiguous, even during merges and splits.
    pub part: KeyRange,
    /// The region's metadata: its whole key range, epoch and peers.
    pub region: Arc<proto::Region>,
    /// The leader's store, when known.
    pub leader: Option<StoreId>,
}

impl Client {
    /// Returns the regions that overlap `range`, in key order, each with its part of `range`. The parts never overlap.
    /// The regions themselves may, if the cache is outdated after a merge.
    pub async fn regions(&self, range: &KeyRange) -> Result<Vec<RegionRoute>, Error> {
        let deadline = self.new_operation_deadline();
        let mut routes = Vec::new();
        let mut key = range.start.clone();
        loop {
            let route = self.locate(&key, deadline).await?;
            let end = route.region.range.end.clone();
            let leader = route.known_leader.then_some(route.store);
            let rest = KeyRange::new(key, range.end.clone());
            if let Some(part) = rest.intersect(&route.region.range) {
                routes.push(RegionRoute { part, leader, region: route.region });
            }

            if end.is_empty() || (!range.end.is_empty() && end >= range.end) {
                return Ok(routes);
            }
            key = end;
        }
    }

    /// Returns whether the cached route of `key` leads to another node's store.
    pub fn is_remote(&self, key: &[u8]) -> bool {
        self.inner.region_map.read().locate(key).is_some_and(|route| Some(route.store) != self.inner.rpc.local_store())
    }

    /// Returns whether one of the first few cached routes of `range` leads to another node's store.
    pub fn is_partly_remote(&self, range: &KeyRange) -> bool {
        self.any_first_route(range, |route| Some(route.store) != self.inner.rpc.local_store())
    }

    /// Returns whether the region of `key` is cached, and has no replica on this node.
    pub fn lacks_replica(&self, key: &[u8]) -> bool {
        self.inner.region_map.read().locate(key).is_some_and(|route| self.lacks_replica_of(&route))
    }

    /// Returns whether one of the first few cached regions of `range` has no replica on this node.
    pub fn lacks_replicas_in(&self, range: &KeyRange) -> bool {
        self.any_first_route(range, |route| self.lacks_replica_of(route))
    }

    /// Returns whether this node has no replica of the region. A client without a store has none.
    pub(crate) fn lacks_replica_of(&self, route: &Route) -> bool {
        self.inner.rpc.local_store().is_none_or(|store| route.region.peer_on(store).is_none())
    }

    /// Returns whether `predicate` accepts one of the first few cached routes of `range`.
    fn any_first_route(&self, range: &KeyRange, predicate: impl Fn(&Route) -> bool) -> bool {
        const MAX_ROUTES_TO_CHECK: usize = 16;
        let regions = self.inner.region_map.read();
        regions.routes_in(range).take(MAX_ROUTES_TO_CHECK).any(|route| predicate(&route))
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, Peer, PeerId, PeerRole, Region, RegionId, Term};

    use super::*;
    use crate::local::LocalKv;
    use bytes::Bytes;

    #[tokio::test]
    async fn the_parts_of_a_range_adjoin_though_the_map_is_older_than_a_merge() {
        let client = LocalKv::start(&[Bytes::from("d"), Bytes::from("m")], None).client;
        // Put an outdated region into the cache: one that has since been merged into region 2.
        let before = Region {
            id: RegionId(9),
            range: KeyRange::new("", "b"),
            epoch: Epoch { conf_ver: 1, version: 0 },
            peers: vec![Peer { id: PeerId(9), store: StoreId(1), role: PeerRole::Voter }],
        };
        client.inner.region_map.write().learn(before, None, Term(1));

        let parts = client.regions(&KeyRange::new("a", "n")).await.unwrap();
        let parts: Vec<_> = parts.into_iter().map(|route| (route.region.id.0, route.part)).collect();
        let expected = [(9, "a", "b"), (2, "b", "d"), (3, "d", "m"), (4, "m", "n")];
        assert_eq!(parts, expected.map(|(id, start, end)| (id, KeyRange::new(start, end))));
    }
}
