//! Handles the requests of a replica consistency check on one store. The region's leader proposes a log entry at which
//! all replicas hash their data. Each store then reports the hash of its own replica.

use std::sync::Arc;

use bytes::Bytes;
use proto::{
    KeyRange, RegionId,
    wire::{HashLevel, HashNode, ReplicaHash, VerifyRequest, VerifyResponse},
};
use raftstore::{
    StoreHandle, Target,
    verify::{
        HashedReplica, MerkleTree,
        tree::{Hash, Level, Node},
    },
};

/// Answers a verification request. The caller has checked the cluster id.
pub async fn answer(store: &StoreHandle, request: &VerifyRequest) -> VerifyResponse {
    let region = RegionId(request.region_id);
    let mark = request.mark;
    if let Some(quarantine) = request.quarantine.clone() {
        let Some(scope) = quarantine.scope else { return VerifyResponse::default() };
        let ranges = Vec::from_iter(quarantine.ranges.into_iter().map(KeyRange::from));
        let refusal = store.set_quarantine(&scope.into(), &ranges).err().map(|error| error.to_string());
        return VerifyResponse { refusal: refusal.unwrap_or_default(), hash: None };
    }

    if let Some(epoch) = request.begin {
        let target = Target { region, epoch: epoch.into(), term: None };
        // Do not report a proposal with an unknown outcome as refused. The log entry that triggers hashing may have
        // been applied, and the caller finds out when it asks for the hashes.
        let refusal = match store.mark(&target, mark).await {
            Err(raftstore::ProposeError::Region(error)) => error.to_string(),
            Ok(()) | Err(raftstore::ProposeError::Unknown(_)) => String::new(),
        };
        return VerifyResponse { refusal, hash: None };
    }

    match store.verified(region, mark) {
        Some(HashedReplica { tree: Err(refusal), .. }) => VerifyResponse { refusal, hash: None },
        Some(HashedReplica { region, index, tree: Ok(tree), .. }) => {
            let levels = if request.levels { tree.levels.iter().map(encode_level).collect() } else { vec![] };
            let root = Bytes::copy_from_slice(&tree.root);
            let is_quarantined = store.is_quarantined(&region.range);
            let region = Some((&*region).into());
            let index = index.0;
            let records = tree.records;
            let hash = ReplicaHash { region, index, records, root, levels, is_quarantined };
            VerifyResponse { refusal: String::new(), hash: Some(hash) }
        }
        None => VerifyResponse::default(),
    }
}

fn encode_level(level: &Level) -> HashLevel {
    let node = |n: &Node| HashNode { start: n.start.clone(), hash: Bytes::copy_from_slice(&n.hash) };
    HashLevel { bits: level.bits, nodes: level.nodes.iter().map(node).collect() }
}

/// Decodes the Merkle tree of a response. Fails with the reason if it is missing or malformed.
pub(super) fn decode_tree(hash: Option<ReplicaHash>) -> Result<Arc<MerkleTree>, String> {
    let hash = hash.ok_or("it is gone")?;
    let range: KeyRange = hash.region.and_then(|r| r.range).ok_or("it has no range")?.into();

    let bytes = |hash: &[u8]| Hash::try_from(hash).map_err(|_| format!("a hash of {} bytes", hash.len()));
    let node = |n: HashNode| Ok::<_, String>(Node { hash: bytes(&n.hash)?, start: n.start });
    let level = |level: HashLevel| {
        let nodes = level.nodes.into_iter().map(node).collect::<Result<Vec<_>, _>>()?;
        if !nodes.is_sorted_by(|a, b| a.start < b.start) {
            return Err("hashes out of order".to_string());
        }
        Ok(Level { bits: level.bits, nodes })
    };

    let levels = hash.levels.into_iter().map(level).collect::<Result<Vec<_>, String>>()?;
    Ok(Arc::new(MerkleTree { range, records: hash.records, root: bytes(&hash.root)?, levels }))
}
