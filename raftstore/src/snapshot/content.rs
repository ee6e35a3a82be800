//! A snapshot's metadata, with its encoding and validation.

use std::collections::BTreeSet;

use prost::Message as _;
use proto::{Cf, LogIndex, PeerId, Region, Term, wire};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType, Snapshot};

use crate::{
    engine::{PART_FAMILIES, Part},
    log::Position,
    region::{
        membership::{conf_state, is_same_conf_state},
        merge::MergeState,
    },
};

/// The format version of the snapshot metadata that this build writes and reads.
const FORMAT_VERSION: u32 = 1;
/// The maximum number of files in one snapshot, which is hundreds of times what a normal region needs.
const MAX_SNAPSHOT_FILES: usize = 4096;

/// A snapshot's metadata: its log position, the region at that position, and the files that hold its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The index and term of the last log entry that the snapshot includes.
    pub position: Position,
    /// The region's key range, epoch and peers, as of the snapshot's last log entry.
    pub region: Region,
    /// The region's merge state, as of the snapshot's last log entry.
    pub merges: MergeState,
    /// The snapshot's files, in the order of their names.
    pub parts: Vec<Part>,
}

/// Encodes a snapshot's metadata, except for its position.
pub(super) fn snapshot_content_to_wire(region: &Region, merges: &MergeState, parts: &[Part]) -> wire::SnapshotContent {
    let part = |p: &Part| wire::SnapshotPart { cf: p.cf.into(), bytes: p.bytes, checksum: p.checksum };
    let merges = (!merges.is_empty()).then(|| merges.to_wire());
    wire::SnapshotContent {
        format: FORMAT_VERSION,
        region: Some(region.into()),
        parts: parts.iter().map(part).collect(),
        merges,
    }
}

/// Decodes a snapshot's region, merge state and list of files. Fails on an unknown format or an invalid file list.
pub(super) fn snapshot_content_from_wire(
    content: wire::SnapshotContent,
) -> Result<(Region, MergeState, Vec<Part>), String> {
    if content.format != FORMAT_VERSION {
        return Err(format!("it has format {}, this version knows {FORMAT_VERSION}", content.format));
    }
    if content.parts.len() > MAX_SNAPSHOT_FILES {
        return Err(format!("{} parts are more than {MAX_SNAPSHOT_FILES}", content.parts.len()));
    }

    let region = content.region.ok_or("it names no region")?;
    let region = Region::try_from(region).map_err(|e| e.to_string())?;
    let part = |part: wire::SnapshotPart| match Cf::try_from(part.cf) {
        Ok(cf) if PART_FAMILIES.contains(&cf) => Ok(Part { cf, bytes: part.bytes, checksum: part.checksum }),
        _ => Err(format!("column family {} does not travel", part.cf)),
    };
    let merges = MergeState::from_wire(content.merges.unwrap_or_default())?;
    Ok((region, merges, content.parts.into_iter().map(part).collect::<Result<_, _>>()?))
}

impl SnapshotMeta {
    /// Converts the metadata to raft-rs's snapshot type.
    pub(crate) fn to_raft(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        snapshot.set_data(snapshot_content_to_wire(&self.region, &self.merges, &self.parts).encode_to_vec().into());
        let metadata = snapshot.mut_metadata();
        metadata.index = self.position.index.0;
        metadata.term = self.position.term.0;
        metadata.set_conf_state(conf_state(&self.region));
        snapshot
    }

    /// Decodes and validates a snapshot from another store, because raft-rs panics on an inconsistent membership.
    pub(crate) fn from_raft(snapshot: &Snapshot) -> Result<SnapshotMeta, String> {
        let content = wire::SnapshotContent::decode(snapshot.data.clone()).map_err(|e| e.to_string())?;
        let (region, merges, parts) = snapshot_content_from_wire(content)?;

        let metadata = snapshot.get_metadata();
        let (ids, stores): (BTreeSet<_>, BTreeSet<_>) = region.peers.iter().map(|peer| (peer.id, peer.store)).unzip();
        let has_distinct_peers = ids.len() == region.peers.len() && stores.len() == region.peers.len();
        let expected_state = conf_state(&region);
        let is_membership_valid = has_distinct_peers
            && !expected_state.voters.is_empty()
            && is_same_conf_state(&expected_state, metadata.get_conf_state());
        if !is_membership_valid || region.range.is_empty() {
            return Err("its region and its membership do not fit".into());
        }
        if metadata.index == 0 || metadata.term == 0 {
            return Err("it has no place in a log".into());
        }

        let position = Position { index: LogIndex(metadata.index), term: Term(metadata.term) };
        Ok(SnapshotMeta { position, region, merges, parts })
    }

    /// Builds the MsgSnapshot that a leader of `term` would send, for callers that deliver a snapshot without a leader.
    pub fn message(&self, from: PeerId, to: PeerId, term: Term) -> wire::RaftMessage {
        let mut message = Message { from: from.0, to: to.0, term: term.0, ..Message::default() };
        message.set_msg_type(MessageType::MsgSnapshot);
        message.set_snapshot(self.to_raft());
        let bytes = message.write_to_bytes().expect("raft-rs's messages are complete");
        wire::RaftMessage { region_id: self.region.id.0, message: bytes.into(), ..wire::RaftMessage::default() }
    }

    /// The total size of the snapshot's files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::{Epoch, KeyRange, Peer, PeerId, PeerRole, RegionId, StoreId};

    use super::*;

    fn content() -> SnapshotMeta {
        let peer = |n, role| Peer { id: PeerId(n), store: StoreId(n), role };
        SnapshotMeta {
            merges: MergeState { prepared: None, absorbed: Position { index: LogIndex(8), term: Term(7) } },
            position: Position { index: LogIndex(9), term: Term(7) },
            region: Region {
                id: RegionId(3),
                range: KeyRange::new("a", "m"),
                epoch: Epoch { conf_ver: 2, version: 5 },
                peers: vec![
                    peer(1, PeerRole::Voter),
                    peer(2, PeerRole::DemotingVoter),
                    peer(3, PeerRole::IncomingVoter),
                ],
            },
            parts: vec![Part { cf: Cf::Data, bytes: 10, checksum: 7 }, Part { cf: Cf::Lock, bytes: 20, checksum: 8 }],
        }
    }

    #[test]
    fn it_survives_the_way() {
        let raft = content().to_raft();
        assert_eq!(SnapshotMeta::from_raft(&raft), Ok(content()));
        assert_eq!(raft.get_metadata().get_conf_state().voters_outgoing, [1, 2]);
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        let refused = |change: &dyn Fn(&mut Snapshot)| {
            let mut raft = content().to_raft();
            change(&mut raft);
            SnapshotMeta::from_raft(&raft).unwrap_err()
        };
        refused(&|s| s.mut_metadata().mut_conf_state().voters.push(77));
        refused(&|s| s.mut_metadata().index = 0);
        refused(&|s| s.set_data("garbage".into()));

        let with = |change: &dyn Fn(&mut SnapshotMeta)| {
            let mut bad = content();
            change(&mut bad);
            SnapshotMeta::from_raft(&bad.to_raft()).unwrap_err()
        };
        with(&|c| c.region.peers[1].store = StoreId(1));
        with(&|c| c.region.peers.clear());
        with(&|c| c.region.range = KeyRange::new("m", "a"));
        with(&|c| c.parts[0].cf = Cf::Meta);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let mut raft = content().to_raft();
            raft.set_data(bytes.into());
            let _ = SnapshotMeta::from_raft(&raft);
        }
    }
}
