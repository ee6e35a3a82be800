//! The on-disk layout of the store's own records. All integers are big-endian; every record starts with its version.
//!
//! ```text
//! RocksDB, column family `meta`
//!   key                                   value
//!   'R' region u64                        1u8 ‖ wire::Region (protobuf)      region state: range, epoch, peers
//!   'A' region u64                        1u8 ‖ index u64 ‖ term u64 ‖ commit u64    apply state
//!   'T' region u64                        1u8 ‖ peer u64 ‖ conf_ver u64 ‖ version u64   tombstone of a destroyed replica
//!                                         [‖ target u64 ‖ version u64]        of a region that was merged into another
//!   'M' region u64                        1u8 ‖ wire::MergeRecord (protobuf)  the region's merge state, if it has one
//!   'S' region u64                        1u8 ‖ wire::SnapshotMarker (protobuf)      a snapshot is being installed
//!   'W'                                   u64                                the number of the last sync
//!   'Q'                                   wire::Quarantine (protobuf)        where the store differs from its peers
//!
//! RocksDB, column families `data`, `lock`
//!   the users' keys as they are: a region's records are those inside its range
//!
//! raft-engine, per region
//!   entries                               eraftpb.Entry (protobuf), by index
//!   'h'                                   eraftpb.HardState (protobuf)
//!   't'                                   1u8 ‖ index u64 ‖ term u64         the entry before the first
//!
//! folders beside RocksDB's files
//!   made-R-N, received-R-N                the parts of a snapshot (SST), `0000.sst` and on; N counts within a process
//!
//! a normal entry's data                   wire::Command (protobuf); its `format` is COMMAND_FORMAT; empty: no-op
//! context of a heartbeat and its response  sent_ns u64 ‖ raft's own context   see region::lease
//! ```
//!
//! The apply state is written in the same batch as the data, and stores a commit index too. raft-rs panics if it starts
//! with applied > commit, and after a crash the commit index in the Raft log's hard state may be behind.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use proto::{Epoch, LogIndex, PeerId, Region, RegionId, Term, wire};

use crate::{log::Position, region::merge::MergeState};

/// The format version of the Raft log commands that this build writes. Applying an entry of another format stops the
/// store.
pub const COMMAND_FORMAT: u32 = 1;

pub(crate) const FORMAT_VERSION: u8 = 1;
const REGION_STATE_PREFIX: u8 = b'R';
const APPLY_STATE_PREFIX: u8 = b'A';
const TOMBSTONE_PREFIX: u8 = b'T';
const SNAPSHOT_INSTALL_MARKER_PREFIX: u8 = b'S';
const MERGE_STATE_PREFIX: u8 = b'M';
/// The key in `meta` under which each sync of the state engine writes its number.
pub(crate) const ENGINE_SYNC_COUNTER_KEY: &[u8] = b"W";
/// The key in `meta` of the store's quarantined ranges.
pub(crate) const QUARANTINE_KEY: &[u8] = b"Q";

/// The position at which a new region's log starts, as if earlier entries had been applied and truncated. It is not 0,
/// so that an empty replica cannot catch up by appends alone and needs a snapshot.
pub const INITIAL: Position = Position { index: LogIndex(5), term: Term(5) };

/// The persisted record of how far a replica has applied its Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyState {
    /// The last applied entry.
    pub applied: Position,
    /// A log index that was known to be committed when this record was written. It is at least the applied index.
    pub commit: LogIndex,
}

/// The record of a destroyed replica, which keeps delayed messages from recreating it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The destroyed peer's id. A later replica of the region on this store has another one.
    pub peer: PeerId,
    /// A region epoch at which the destroyed peer was no longer a member of the region.
    pub epoch: Epoch,
    /// If the region was merged away: the target region, and its epoch version after the merge.
    pub merged: Option<(RegionId, u64)>,
}

/// The error for a stored metadata record that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {why}")]
pub struct BadRecord {
    /// The kind of record that failed to decode, such as "apply state".
    pub what: &'static str,
    /// Why the record failed to decode.
    pub why: String,
}

fn bad_record_error(description: &'static str, reason: impl Into<String>) -> BadRecord {
    BadRecord { what: description, why: reason.into() }
}

fn region_meta_key(kind: u8, region: RegionId) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_u8(kind);
    key.put_u64(region.0);
    key.freeze()
}

/// Key of a region's state in `meta`.
pub fn region_key(region: RegionId) -> Bytes {
    region_meta_key(REGION_STATE_PREFIX, region)
}

/// First key of all region states in `meta`, and the first key after them.
pub fn region_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(&[REGION_STATE_PREFIX]), Bytes::from_static(&[REGION_STATE_PREFIX + 1]))
}

/// Key of a region's apply state in `meta`.
pub fn apply_key(region: RegionId) -> Bytes {
    region_meta_key(APPLY_STATE_PREFIX, region)
}

/// Key of a region's tombstone in `meta`.
pub fn tombstone_key(region: RegionId) -> Bytes {
    region_meta_key(TOMBSTONE_PREFIX, region)
}

/// First key of all tombstones in `meta`, and the first key after them.
pub fn tombstone_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(&[TOMBSTONE_PREFIX]), Bytes::from_static(&[TOMBSTONE_PREFIX + 1]))
}

/// The region whose record in `meta` has this key.
pub fn region_of_key(key: &[u8]) -> Result<RegionId, BadRecord> {
    let id = key.get(1..).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes);
    id.map(RegionId).ok_or_else(|| bad_record_error("key of a region's record", format!("{} bytes long", key.len())))
}

/// Returns the `meta` key of the marker record that exists while a region is installing a Raft snapshot.
pub fn snapshot_key(region: RegionId) -> Bytes {
    region_meta_key(SNAPSHOT_INSTALL_MARKER_PREFIX, region)
}

/// Key of a region's merge state in `meta`.
pub fn merges_key(region: RegionId) -> Bytes {
    region_meta_key(MERGE_STATE_PREFIX, region)
}

/// First key of all snapshot markers in `meta`, and the first key after them.
pub fn snapshot_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(&[SNAPSHOT_INSTALL_MARKER_PREFIX]), Bytes::from_static(&[SNAPSHOT_INSTALL_MARKER_PREFIX + 1]))
}

/// Checks a record's leading format version, and returns the bytes after it. `body` is their required length, if it
/// is fixed. `description` names the record in errors.
fn strip_format_version<'a>(
    description: &'static str,
    bytes: &'a [u8],
    body: Option<usize>,
) -> Result<&'a [u8], BadRecord> {
    match bytes.split_first() {
        Some((&FORMAT_VERSION, rest)) if body.is_none_or(|length| rest.len() == length) => Ok(rest),
        Some((&FORMAT_VERSION, rest)) => {
            Err(bad_record_error(description, format!("{} bytes after the version", rest.len())))
        }
        Some((other, _)) => {
            Err(bad_record_error(description, format!("version {other}, this program knows {FORMAT_VERSION}")))
        }
        None => Err(bad_record_error(description, "empty")),
    }
}

/// Encodes a region state record.
pub fn encode_region(region: &Region) -> Bytes {
    let region = wire::Region::from(region);
    let mut value = BytesMut::with_capacity(1 + region.encoded_len());
    value.put_u8(FORMAT_VERSION);
    region.encode(&mut value).expect("a buffer grows");
    value.freeze()
}

/// Decodes a region state record that [`encode_region`] wrote.
pub fn decode_region(bytes: &[u8]) -> Result<Region, BadRecord> {
    let description = "region state";
    let region = wire::Region::decode(strip_format_version(description, bytes, None)?)
        .map_err(|e| bad_record_error(description, e.to_string()))?;
    Region::try_from(region).map_err(|e| bad_record_error(description, e.to_string()))
}

/// Encodes an apply state record.
pub fn encode_apply(state: ApplyState) -> Bytes {
    let mut value = BytesMut::with_capacity(25);
    value.put_u8(FORMAT_VERSION);
    value.put_u64(state.applied.index.0);
    value.put_u64(state.applied.term.0);
    value.put_u64(state.commit.0);
    value.freeze()
}

/// Decodes an apply state record that [`encode_apply`] wrote.
pub fn decode_apply(bytes: &[u8]) -> Result<ApplyState, BadRecord> {
    let mut rest = strip_format_version("apply state", bytes, Some(24))?;
    let applied = Position { index: LogIndex(rest.get_u64()), term: Term(rest.get_u64()) };
    let commit = LogIndex(rest.get_u64());
    if commit < applied.index {
        return Err(bad_record_error("apply state", format!("applied {} is ahead of commit {commit}", applied.index)));
    }
    Ok(ApplyState { applied, commit })
}

/// Encodes a tombstone record.
pub fn encode_tombstone(tombstone: Tombstone) -> Bytes {
    // The format version, and at most five u64 fields.
    let mut value = BytesMut::with_capacity(41);
    value.put_u8(FORMAT_VERSION);
    value.put_u64(tombstone.peer.0);
    value.put_u64(tombstone.epoch.conf_ver);
    value.put_u64(tombstone.epoch.version);
    if let Some((into, version)) = tombstone.merged {
        value.put_u64(into.0);
        value.put_u64(version);
    }
    value.freeze()
}

/// Decodes a tombstone record that [`encode_tombstone`] wrote.
pub fn decode_tombstone(bytes: &[u8]) -> Result<Tombstone, BadRecord> {
    let description = "tombstone";
    let mut rest = strip_format_version(description, bytes, None)?;
    // There are three u64 fields, and two more if the region was merged into another.
    if ![24, 40].contains(&rest.len()) {
        return Err(bad_record_error(description, format!("{} bytes after the version", rest.len())));
    }

    let peer = PeerId(rest.get_u64());
    let epoch = Epoch { conf_ver: rest.get_u64(), version: rest.get_u64() };
    let merged = if rest.has_remaining() { Some((RegionId(rest.get_u64()), rest.get_u64())) } else { None };
    Ok(Tombstone { peer, epoch, merged })
}

/// Encodes a region's merge state record.
pub fn encode_merges(merges: &MergeState) -> Bytes {
    let record = merges.to_wire();
    let mut value = BytesMut::with_capacity(1 + record.encoded_len());
    value.put_u8(FORMAT_VERSION);
    record.encode(&mut value).expect("a buffer grows");
    value.freeze()
}

/// Decodes a merge state record that [`encode_merges`] wrote.
pub fn decode_merges(bytes: &[u8]) -> Result<MergeState, BadRecord> {
    let description = "record of merges";
    let record = wire::MergeRecord::decode(strip_format_version(description, bytes, None)?)
        .map_err(|e| bad_record_error(description, e.to_string()))?;
    MergeState::from_wire(record).map_err(|e| bad_record_error(description, e))
}

/// Encodes a log position.
pub fn encode_position(position: Position) -> Bytes {
    let mut value = BytesMut::with_capacity(17);
    value.put_u8(FORMAT_VERSION);
    value.put_u64(position.index.0);
    value.put_u64(position.term.0);
    value.freeze()
}

/// Decodes a log position that [`encode_position`] wrote.
pub fn decode_position(bytes: &[u8]) -> Result<Position, BadRecord> {
    let mut rest = strip_format_version("log position", bytes, Some(16))?;
    Ok(Position { index: LogIndex(rest.get_u64()), term: Term(rest.get_u64()) })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::{Epoch, KeyRange, Peer, PeerId, PeerRole, StoreId};

    use super::*;

    proptest! {
        #[test]
        fn apply_states_survive(index: u64, term: u64, ahead in 0..1000u64) {
            let index = index.min(u64::MAX - ahead);
            let applied = Position { index: LogIndex(index), term: Term(term) };
            let state = ApplyState { applied, commit: LogIndex(index + ahead) };
            prop_assert_eq!(decode_apply(&encode_apply(state)), Ok(state));
            prop_assert_eq!(decode_position(&encode_position(applied)), Ok(applied));
            let epoch = Epoch { conf_ver: term, version: ahead };
            for merged in [None, Some((RegionId(term), index))] {
                let tombstone = Tombstone { peer: PeerId(index), epoch, merged };
                prop_assert_eq!(decode_tombstone(&encode_tombstone(tombstone)), Ok(tombstone));
            }
        }

        #[test]
        fn regions_survive(id in 1..u64::MAX, start: Vec<u8>, conf_ver: u64, version: u64, stores in 1..5u64) {
            let peers = (1..=stores)
                .map(|s| Peer { id: PeerId(s), store: StoreId(s), role: PeerRole::Voter })
                .collect();
            let range = KeyRange::new(start, Bytes::new());
            let region = Region { id: RegionId(id), range, epoch: Epoch { conf_ver, version }, peers };
            prop_assert_eq!(decode_region(&encode_region(&region)), Ok(region));
        }

        #[test]
        fn random_bytes_are_refused_or_read(bytes: Vec<u8>) {
            let _ = (decode_region(&bytes), decode_apply(&bytes), decode_position(&bytes), decode_tombstone(&bytes));
            let _ = decode_merges(&bytes);
        }

        #[test]
        fn keys_order_by_region(a: u64, b: u64) {
            prop_assert_eq!(a.cmp(&b), region_key(RegionId(a)).cmp(&region_key(RegionId(b))));
            let (first, end) = region_keys();
            prop_assert!(first <= region_key(RegionId(a)) && region_key(RegionId(a)) < end);
            prop_assert!(!(first <= apply_key(RegionId(a)) && apply_key(RegionId(a)) < end));
            prop_assert!(!(first <= tombstone_key(RegionId(a)) && tombstone_key(RegionId(a)) < end));
            prop_assert_eq!(region_of_key(&tombstone_key(RegionId(a))), Ok(RegionId(a)));
        }
    }

    #[test]
    fn another_version_is_named() {
        let error = decode_apply(&[9; 25]).unwrap_err();
        assert_eq!(error.to_string(), "apply state: version 9, this program knows 1");
    }
}
