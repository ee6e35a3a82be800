//! Checks that a region's replicas are identical, concurrently with faults and load. Each replica hashes its state when
//! it applies a special Raft log entry, a "mark".

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures::future::select;
use proto::{KeyRange, StoreId};
use raftstore::{
    StoreHandle,
    verify::{HashedReplica, differences},
};
use rand::RngExt;

use super::{LedRegion, PATIENCE, RegionChanger};
use crate::runtime::Owner;

/// The maximum pause between two replica consistency checks: long enough for regions to hibernate in between.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The interval at which a consistency check polls the replicas for the hashes of their data.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// How long a consistency check polls the replicas for their hashes. A replica that is down or lagging may never
/// answer.
const LOOK_FOR: Duration = Duration::from_secs(1);

/// The result of comparing the replicas of all regions.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of regions that were fully compared, because every replica delivered the hashes of its data.
    pub compared: usize,
    /// A description of each difference between replicas.
    pub found: Vec<String>,
}

impl RegionChanger {
    /// Compares regions at random until `until`; the run fails when two replicas differ.
    pub async fn verify(self, until: Duration) {
        let mut rng = self.world.rng("verify");
        while self.world.now() < until {
            self.world.sleep(Owner::Harness, rng.random_range(Duration::ZERO..PAUSE_MAX)).await;
            let led_regions = self.led_regions();
            if led_regions.is_empty() {
                continue;
            }

            let led_region = &led_regions[rng.random_range(0..led_regions.len())];
            let id = rng.random();
            let hashes = self.hash_replicas(led_region, id).await;
            if hashes.len() > 1 {
                self.world.count("replicas compared", hashes.len() as u64);
            }
            if let Some(reason) = first_difference(&hashes) {
                self.world.fail(reason);
            }
        }
    }

    /// Compares the replicas of every region that has a leader, once.
    pub async fn verify_all(&self) -> Comparison {
        let mut comparison = Comparison::default();
        for (n, led_region) in self.led_regions().iter().enumerate() {
            // Derive the ids of the consistency checks from the time, so that they differ from those of the previous
            // call.
            let hashes = self.hash_replicas(led_region, self.world.now().as_micros() as u64 + n as u64).await;
            comparison.compared += usize::from(hashes.len() == led_region.region.peers.len());
            comparison.found.extend(first_difference(&hashes));
        }
        comparison
    }

    /// Proposes a Raft log entry that makes each replica of a region hash its data, and returns the hashes by store.
    async fn hash_replicas(&self, led_region: &LedRegion, id: u64) -> BTreeMap<StoreId, HashedReplica> {
        let store: StoreHandle = led_region.store.clone();
        let target = led_region.target();
        let marking = async move { drop(store.mark(&target, id).await) };
        // Ignore the result of proposing the entry. Even after an error, the replicas may have applied it and hashed
        // their data.
        let _ = select(pin!(marking), pin!(self.world.sleep(Owner::Harness, PATIENCE))).await;

        let end = self.world.now() + LOOK_FOR;
        let mut hashes = BTreeMap::new();
        loop {
            let up = (0..self.stores.nodes()).filter_map(|node| self.stores.store(node));
            hashes.extend(up.filter_map(|store| Some((store.store(), store.verified(led_region.region.id, id)?))));
            if hashes.len() >= led_region.region.peers.len() || self.world.now() >= end {
                return hashes;
            }
            self.world.sleep(Owner::Harness, LOOK_AGAIN).await;
        }
    }
}

/// Describes the first difference between the replicas' results, if there is one.
fn first_difference(hashes: &BTreeMap<StoreId, HashedReplica>) -> Option<String> {
    let (first_store, first) = hashes.first_key_value()?;
    for (store, other) in hashes {
        let id = first.region.id;
        if other.index != first.index || other.region != first.region {
            let a = (first.index, &first.region);
            let b = (other.index, &other.region);
            return Some(format!("{id}: one mark is {a:?} on {first_store} and {b:?} on {store}"));
        }

        let (Ok(a), Ok(b)) = (&first.tree, &other.tree) else { continue };
        let ranges: Vec<KeyRange> = differences(a, b);
        if !ranges.is_empty() {
            let index = first.index;
            return Some(format!("{id} differs between {first_store} and {store} at {index:?} in {ranges:?}"));
        }
    }
    None
}
