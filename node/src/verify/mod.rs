//! Checks that all replicas of a region hold the same data, on request and in the background.
//!
//! A comparison has three steps:
//! 1. The region's leader proposes a log entry at which every replica hashes its data into a Merkle tree.
//! 2. `Verifier` fetches the root hash from every store with a replica.
//! 3. If the roots differ, it fetches the full trees, and finds the key ranges that differ.
//!
//! Any node can run a comparison. The stores compute the hashes ([`raftstore::verify`]); this module collects and
//! compares them. If a replica does not answer, it is listed, and the result is never "equal".
//!
//! A replica outside the majority then *quarantines* those ranges: it answers no read of them. Without a majority, all
//! do. Nothing is repaired, because the majority need not be right. An administrator moves the wrong replica, which
//! rebuilds it from the leader's. See `docs/operate/check.md`.
//!
//! - `quorum`: which replicas quarantine what.
//! - `upkeep`: what a store does while it has a quarantine.
//! - [`answer`]: a store's side of a comparison.
//! - [`periodic`]: the background pass over all regions.

pub mod answer;
pub mod periodic;
mod quorum;
pub(crate) mod upkeep;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::{Clock, Pd, PdError};
use proto::{
    ClusterId, Region, RegionId, StoreId,
    wire::{
        FindRegionRequest, Quarantine, RegionStatus, ReplicaDifference, ReplicaHash, ReplicaVerdict, VerifyOutcome,
        VerifyRegionRequest, VerifyRegionResponse, VerifyRequest, VerifyResponse,
    },
};
use raftstore::{StoreHandle, verify::differences};

use crate::{AddressBook, NodeRpc, PdClient};

/// The longest time that one `Verifier::verify` call waits for hashes. The caller then repeats the call.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The interval between polls for the replicas' hashes.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// The number of attempts to start a region's comparison. Its leader or epoch may change between lookup and request.
const BEGIN_ATTEMPTS: u32 = 10;
/// The pause before another attempt to start a region's replica comparison, for example while the region has no leader.
const BEGIN_AGAIN: Duration = Duration::from_millis(200);

/// Compares the replicas of a region by asking their stores for hashes.
pub struct Verifier {
    /// The cluster's id, which is sent with each request for hashes.
    pub cluster: ClusterId,
    /// This node's store.
    pub store: StoreHandle,
    /// The PD client, used to look up a region's leader and peers.
    pub pd: PdClient,
    /// Calls other nodes.
    pub rpc: Arc<dyn NodeRpc>,
    /// The addresses of the stores.
    pub book: Arc<AddressBook>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

/// A store's answer: its hash, `None` if it has none yet, or the reason for a failure.
type HashReply = Result<Option<ReplicaHash>, String>;

impl Verifier {
    /// Compares the replicas of a region. Starts a new comparison if `request.mark` is 0, and otherwise continues the
    /// comparison with that id.
    pub async fn verify(&self, request: &VerifyRegionRequest) -> Result<VerifyRegionResponse, PdError> {
        let id = RegionId(request.region_id);
        let deadline = self.clock.now() + Duration::from_millis(request.wait_ms).min(WAIT_MAX);
        let (mark, mut region) = match request.mark {
            0 => self.begin_check(id).await?,
            mark => (mark, region_of(&self.find(id).await?)?),
        };

        let mut replies = BTreeMap::<StoreId, HashReply>::new();
        let mut has_marked_region = false;
        loop {
            for peer in region.peers.clone() {
                if !matches!(replies.get(&peer.store), Some(Ok(Some(_)))) {
                    replies.insert(peer.store, self.fetch_hashes(peer.store, id, mark, false).await);
                }
            }

            // The region may have changed since it was looked up. Use its peers and range as of the hashed log index,
            // which each replica reports with its hash.
            let marked = replies.values().find_map(|s| s.as_ref().ok()?.as_ref()?.region.clone());
            if let Some(marked) = marked.and_then(|r| Region::try_from(r).ok())
                && !std::mem::replace(&mut has_marked_region, true)
                && (marked.peers != region.peers || marked.range != region.range)
            {
                replies.retain(|store, _| marked.peer_on(*store).is_some());
                region = marked;
                continue;
            }

            let waits = replies.values().any(|s| matches!(s, Ok(None)));
            if !waits || self.clock.now() >= deadline {
                let trusted = Some(StoreId(request.trusted_store_id)).filter(|store| store.0 != 0);
                let comparison = self.compare_replicas(mark, &region, replies, trusted).await;
                self.quarantine(&region, &comparison, trusted).await?;
                return Ok(comparison);
            }
            self.clock.sleep(LOOK_AGAIN).await;
        }
    }

    /// Tells each store that has answered where it differs. Fails if the comparison has ended without the trusted store.
    async fn quarantine(
        &self,
        region: &Region,
        comparison: &VerifyRegionResponse,
        trusted: Option<StoreId>,
    ) -> Result<(), PdError> {
        if let Some(store) = trusted
            && !comparison.replicas.iter().any(|replica| replica.answered && replica.store_id == store.0)
        {
            let reason = format!("store {} has no replica of region {} that answers", store.0, region.id.0);
            return if comparison.ended { Err(PdError::Refused(reason)) } else { Ok(()) };
        }

        for (store, ranges) in quorum::quarantines(comparison, trusted.is_some()) {
            let quarantine = Some(Quarantine { scope: Some((&region.range).into()), ranges });
            let request = VerifyRequest { quarantine, ..self.request(region.id, comparison.mark, false) };
            let refusal = self.call(store, request).await.map_or_else(|reason| reason, |answer| answer.refusal);
            if !refusal.is_empty() {
                tracing::warn!(
                    region = region.id.0,
                    store = store.0,
                    refusal,
                    "a store has missed a comparison's outcome"
                );
            }
        }
        Ok(())
    }

    async fn find(&self, region: RegionId) -> Result<RegionStatus, PdError> {
        let found = self.pd.find_region(FindRegionRequest { region_id: region.0, ..Default::default() }).await?;
        found.region.ok_or_else(|| PdError::Refused(format!("no region {}", region.0)))
    }

    /// Starts a comparison: makes the region's leader propose a log entry (a mark) at which all replicas hash their
    /// data. Returns the comparison's id and the region's metadata.
    async fn begin_check(&self, id: RegionId) -> Result<(u64, Region), PdError> {
        let mut last_error = String::new();
        for attempt in 0..BEGIN_ATTEMPTS {
            if attempt > 0 {
                self.clock.sleep(BEGIN_AGAIN).await;
            }

            let status = self.find(id).await?;
            let region = region_of(&status)?;
            let Some(leader) = status.leader.filter(|l| l.store_id != 0) else {
                last_error = "it has no leader".into();
                continue;
            };

            // A timestamp serves as the unique id of this comparison.
            let mark = self.pd.timestamp().await?.0;
            let request = VerifyRequest { begin: Some(region.epoch.into()), ..self.request(id, mark, false) };
            match self.call(StoreId(leader.store_id), request).await {
                Ok(answer) if answer.refusal.is_empty() => return Ok((mark, region)),
                Ok(answer) => last_error = answer.refusal,
                Err(reason) => last_error = reason,
            }
        }
        Err(PdError::Unavailable(format!("region {} could not be marked: {last_error}", id.0)))
    }

    fn request(&self, region: RegionId, mark: u64, levels: bool) -> VerifyRequest {
        VerifyRequest { cluster_id: self.cluster.0, region_id: region.0, mark, begin: None, levels, quarantine: None }
    }

    async fn call(&self, store: StoreId, request: VerifyRequest) -> Result<VerifyResponse, String> {
        if store == self.store.store() {
            return Ok(answer::answer(&self.store, &request).await);
        }
        let address = self.book.address(store).ok_or_else(|| format!("the address of {store} is not known"))?;
        self.rpc.verify(&address, request).await.map_err(|e| e.to_string())
    }

    async fn fetch_hashes(&self, store: StoreId, region: RegionId, mark: u64, levels: bool) -> HashReply {
        let answer = self.call(store, self.request(region, mark, levels)).await?;
        if answer.refusal.is_empty() { Ok(answer.hash) } else { Err(answer.refusal) }
    }

    async fn compare_replicas(
        &self,
        mark: u64,
        region: &Region,
        replies: BTreeMap<StoreId, HashReply>,
        trusted: Option<StoreId>,
    ) -> VerifyRegionResponse {
        let replicas = replies.iter().map(|(store, reply)| verdict(*store, reply)).collect::<Vec<_>>();
        let ended = !replies.values().any(|s| matches!(s, Ok(None)));
        let hashes: BTreeMap<_, _> =
            replies.into_iter().filter_map(|(store, reply)| Some((store, reply.ok()??))).collect();

        let mut differences = Vec::new();
        if let Some(reference) = trusted.filter(|store| hashes.contains_key(store)).or_else(|| majority_store(&hashes))
        {
            for store in hashes.keys().filter(|store| !hashes_match(&hashes[*store], &hashes[&reference])) {
                differences.push(self.find_differences(region.id, mark, &hashes, reference, *store).await);
            }
        }

        let outcome = if !differences.is_empty() {
            VerifyOutcome::Differs
        } else if hashes.len() == region.peers.len() {
            VerifyOutcome::Equal
        } else {
            VerifyOutcome::Incomplete
        };
        VerifyRegionResponse {
            mark,
            outcome: outcome as i32,
            region: Some(region.into()),
            index: hashes.values().next().map_or(0, |h| h.index),
            replicas,
            differences,
            ended,
        }
    }

    /// Finds the key ranges in which the replica on `store` differs from the one on `reference`.
    async fn find_differences(
        &self,
        region: RegionId,
        mark: u64,
        hashes: &BTreeMap<StoreId, ReplicaHash>,
        reference: StoreId,
        store: StoreId,
    ) -> ReplicaDifference {
        let expected = &hashes[&reference];
        let other = &hashes[&store];
        let mut difference = ReplicaDifference { store_id: store.0, than_store_id: reference.0, ..Default::default() };
        if expected.region != other.region {
            difference.region = format!("{:?} instead of {:?}", other.region, expected.region);
        }

        let a = self.fetch_hashes(reference, region, mark, true).await;
        let b = self.fetch_hashes(store, region, mark, true).await;
        let trees = a.and_then(answer::decode_tree).and_then(|a| Ok((a, b.and_then(answer::decode_tree)?)));
        difference.ranges = match trees {
            Ok((a, b)) => differences(&a, &b).iter().map(Into::into).collect(),
            // One replica's Merkle tree is no longer available, so report the region's whole range as different.
            Err(_) if expected.root != other.root => other.region.iter().filter_map(|r| r.range.clone()).collect(),
            Err(_) => vec![],
        };
        difference
    }
}

fn region_of(status: &RegionStatus) -> Result<Region, PdError> {
    let region = status.region.clone().unwrap_or_default();
    Region::try_from(region).map_err(|e| PdError::Unavailable(format!("PD's answer: {e}")))
}

fn verdict(store: StoreId, reply: &HashReply) -> ReplicaVerdict {
    let (hash, trouble) = match reply {
        Ok(Some(hash)) => (Some(hash), String::new()),
        Ok(None) => (None, "it has not applied the mark, or got past it by a snapshot or a restart".into()),
        Err(reason) => (None, reason.clone()),
    };
    ReplicaVerdict {
        store_id: store.0,
        answered: hash.is_some(),
        trouble,
        records: hash.map_or(0, |h| h.records),
        root: hash.map(|h| h.root.clone()).unwrap_or_default(),
        is_quarantined: hash.is_some_and(|h| h.is_quarantined),
    }
}

fn hashes_match(a: &ReplicaHash, b: &ReplicaHash) -> bool {
    a.root == b.root && a.region == b.region && a.index == b.index
}

/// Returns a store from the largest group of identical replicas. Ties go to the smallest store id.
fn majority_store(hashes: &BTreeMap<StoreId, ReplicaHash>) -> Option<StoreId> {
    let friends = |store: &StoreId| hashes.values().filter(|other| hashes_match(other, &hashes[store])).count();
    hashes.keys().copied().rev().max_by_key(friends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_that_are_alike_are_what_others_are_measured_by() {
        let hash = |root: &'static str| ReplicaHash { root: root.into(), ..ReplicaHash::default() };
        let verdict_of = |roots: &[&'static str]| {
            let hashes = (1..).map(StoreId).zip(roots.iter().map(|root| hash(root))).collect();
            majority_store(&hashes)
        };
        assert_eq!(verdict_of(&["a", "b", "b"]), Some(StoreId(2)));
        assert_eq!(verdict_of(&["a", "b"]), Some(StoreId(1)));
        assert_eq!(verdict_of(&[]), None);
    }
}
