//! The founding record, which is agreed on at cluster bootstrap: the cluster's id, its initial nodes and its first
//! regions.

use bytes::Bytes;
use proto::{
    Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId, keyspace,
    wire::{self, FoundingRecord},
};

/// The format version of the founding record (a cluster's id and initial members) that this build writes and reads.
pub const RECORD_FORMAT: u32 = 1;
/// The number of replicas of each initial region, if the new cluster has that many nodes.
pub const REPLICAS: usize = 3;
/// Maximum number of user regions in a new cluster. More are created by splits.
pub const MAX_USER_REGIONS: u32 = 10_000;

/// A founder: one of the initial members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder {
    /// The node's address, as it appears in the `--join` list of every initial member.
    pub address: String,
    /// The UUID of the node's data directory.
    pub uuid: Bytes,
}

/// The id and settings for a new cluster. They are used only if this node is the one that bootstraps the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Proposal {
    /// The cluster's id: random, and not 0.
    pub cluster_id: u64,
    /// The number of user regions, 1 to [`MAX_USER_REGIONS`].
    pub user_regions: u32,
    /// The highest cluster version that this node's build supports.
    pub max_version: u32,
}

#[cfg(test)]
impl Proposal {
    pub(crate) fn new(cluster_id: u64, user_regions: u32) -> Proposal {
        Proposal { cluster_id, user_regions, max_version: proto::version::LATEST }
    }
}

/// Builds the founding record, which describes a new cluster. The `founders` (initial nodes) become stores 1, 2, … in
/// the given order. Region 1 holds PD's keys. The remaining keys are divided into `user_regions` regions, at the
/// boundaries of the first user tables.
pub fn compose(proposal: Proposal, founders: &[Founder]) -> FoundingRecord {
    let Proposal { cluster_id, user_regions, max_version: cluster_version } = proposal;
    assert!(!founders.is_empty() && (1..=MAX_USER_REGIONS).contains(&user_regions));

    let stores = founders.iter().zip(1..).map(|(f, id)| wire::Store {
        id,
        address: f.address.clone(),
        uuid: f.uuid.clone(),
        ..wire::Store::default()
    });

    let mut regions = Vec::new();
    let mut next_peer = 1;
    for (index, range) in ranges(user_regions).into_iter().enumerate() {
        // Assign the replicas round-robin (stores 1, 2, 3, then 2, 3, 4, …), to spread leaders and replicas over the
        // initial nodes.
        let mut peers = Vec::new();
        for replica in 0..founders.len().min(REPLICAS) {
            let store = StoreId(((index + replica) % founders.len()) as u64 + 1);
            peers.push(Peer { id: PeerId(next_peer), store, role: PeerRole::Voter });
            next_peer += 1;
        }

        let epoch = Epoch { conf_ver: 1, version: 1 };
        let region = Region { id: RegionId(index as u64 + 1), range, epoch, peers };
        regions.push(wire::Region::from(&region));
    }

    let founders = stores.collect();
    FoundingRecord { format: RECORD_FORMAT, cluster_id, regions, founders, cluster_version, fork_name: String::new() }
}

/// Returns the key ranges of a new cluster's regions. The first range holds PD's keys. The rest of the keys are divided
/// into `user_regions` ranges, at the starts of the tables with ids 101, 102, …
fn ranges(user_regions: u32) -> Vec<KeyRange> {
    let pd = keyspace::keyspace_range(keyspace::PD_KEYSPACE);
    let cut = |i| keyspace::table_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE + i);
    let mut borders = vec![pd.end.clone()];
    borders.extend((1..u64::from(user_regions)).map(cut));
    borders.push(Bytes::new());
    let user = borders.windows(2).map(|w| KeyRange::new(w[0].clone(), w[1].clone()));
    std::iter::once(pd.clone()).chain(user).collect()
}

/// Returns the store id of the cluster's initial member whose data directory has this UUID; `None` if there is none.
pub fn store_of(record: &FoundingRecord, uuid: &[u8]) -> Option<StoreId> {
    record.founders.iter().find(|f| f.uuid == uuid).map(|f| StoreId(f.id))
}

/// Returns the regions with which a cluster starts, as given by its bootstrap record. Fails if the record is invalid,
/// or has an unknown format.
pub fn regions(record: &FoundingRecord) -> Result<Vec<Region>, String> {
    if record.format != RECORD_FORMAT {
        return Err(format!("founding record of format {}, this program knows {RECORD_FORMAT}", record.format));
    }
    if record.cluster_id == 0 || record.founders.is_empty() {
        return Err("founding record without a cluster id or founders".into());
    }

    let regions: Result<Vec<_>, _> = record.regions.iter().cloned().map(Region::try_from).collect();
    let regions = regions.map_err(|e| format!("founding record: {e}"))?;

    if regions.first().is_none_or(|first| first.id != proto::PD_REGION) {
        return Err("founding record without region 1".into());
    }
    let is_founder = |p: &Peer| record.founders.iter().any(|f| f.id == p.store.0);
    if !regions.iter().flat_map(|r| &r.peers).all(is_founder) {
        return Err("founding record with a peer on a store it does not name".into());
    }
    Ok(regions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founders(n: u8) -> Vec<Founder> {
        (1..=n).map(|i| Founder { address: format!("n{i}:1"), uuid: Bytes::copy_from_slice(&[i; 16]) }).collect()
    }

    #[test]
    fn regions_cover_all_keys_and_are_cut_at_tables() {
        let record = compose(Proposal::new(7, 3), &founders(3));
        let regions = regions(&record).expect("valid");
        assert_eq!(regions.len(), 4);
        assert_eq!(regions[0].range, keyspace::keyspace_range(0));
        for pair in regions.windows(2) {
            assert_eq!(pair[0].range.end, pair[1].range.start);
        }

        assert!(regions[1].range.contains(&keyspace::table_prefix(1, 100)));
        assert!(regions[2].range.contains(&keyspace::index_prefix(1, 101, 0)));
        assert!(regions[3].range.contains(&keyspace::index_prefix(1, 5_000, 0)));
        assert!(regions[3].range.end.is_empty());

        let mut peers: Vec<_> = regions.iter().flat_map(|r| r.peers.iter().map(|p| p.id.0)).collect();
        peers.sort_unstable();
        assert_eq!(peers, (1..=12).collect::<Vec<_>>());
    }

    #[test]
    fn many_founders_share_the_replicas_and_one_founds_alone() {
        let five = regions(&compose(Proposal::new(7, 4), &founders(5))).expect("valid");
        assert!(five.iter().all(|r| r.peers.len() == REPLICAS));
        assert_eq!(five[4].peers.iter().map(|p| p.store.0).collect::<Vec<_>>(), [5, 1, 2]);
        assert!(
            regions(&compose(Proposal::new(7, 1), &founders(1))).expect("valid").iter().all(|r| r.peers.len() == 1)
        );
    }

    #[test]
    fn bad_records_are_refused() {
        let good = compose(Proposal::new(7, 1), &founders(3));
        assert!(regions(&FoundingRecord { format: 9, ..good.clone() }).is_err());
        assert!(regions(&FoundingRecord { founders: good.founders[..2].to_vec(), ..good.clone() }).is_err());
        assert!(regions(&FoundingRecord { regions: vec![], ..good }).is_err());
    }
}
