//! A region as its leader reported it.

use bytes::Bytes;
use proto::{
    Epoch, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term,
    wire::{self, PeerProgress, RegionStatus},
};

use crate::ClockReading;

/// A peer that lags by at most this many log entries (about a second of writes) counts as caught up.
pub const CAUGHT_UP_ENTRIES: u64 = 256;

/// The load on a region's leader, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Read requests per second.
    pub reads: u64,
    /// Write requests per second.
    pub writes: u64,
    /// Bytes read per second.
    pub read_bytes: u64,
    /// Bytes written per second.
    pub write_bytes: u64,
}

/// The number of bytes that count as one request in [`Load::score`]: about the size of a response with a few rows.
const BYTES_A_REQUEST: u64 = 4 << 10;
/// How long a new leader's reported load counts as unreliable, in ms. The load is a moving average that restarts from
/// zero on a new leader.
const LOAD_IS_KNOWN_AFTER_MS: u64 = 15_000;
/// How long PD remembers a region's main SQL gateway after the region's reports stop naming it, in ms. Without this
/// memory, the leader would be moved away during a pause in the load, and later return to cold caches.
const AFFINITY_KEPT_MS: u64 = 600_000;

impl Load {
    /// Returns the load as one number: requests per second, with large requests counted several times. A write counts
    /// as four reads, because it costs a log write on three replicas.
    pub fn score(&self) -> u64 {
        let requests = |count: u64, bytes: u64| count.max(bytes / BYTES_A_REQUEST);
        requests(self.reads, self.read_bytes).saturating_add(requests(self.writes, self.write_bytes).saturating_mul(4))
    }
    /// Returns this load minus `part`, saturating at zero.
    pub fn minus(&self, part: &Load) -> Load {
        Load {
            reads: self.reads.saturating_sub(part.reads),
            writes: self.writes.saturating_sub(part.writes),
            read_bytes: self.read_bytes.saturating_sub(part.read_bytes),
            write_bytes: self.write_bytes.saturating_sub(part.write_bytes),
        }
    }
    /// Returns the sum of both loads.
    pub fn plus(&self, other: &Load) -> Load {
        Load {
            reads: self.reads.saturating_add(other.reads),
            writes: self.writes.saturating_add(other.writes),
            read_bytes: self.read_bytes.saturating_add(other.read_bytes),
            write_bytes: self.write_bytes.saturating_add(other.write_bytes),
        }
    }
}

/// A region as its leader reported it.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionView {
    /// The region's metadata: key range, epoch and peers.
    pub region: Region,
    /// The region's leader, if known.
    pub leader: Option<Peer>,
    /// The leader's term; 0 for one of the cluster's initial regions that has not been reported to this PD yet.
    pub term: Term,
    /// The leader's applied index.
    pub applied_index: u64,
    /// The leader's commit index.
    pub committed_index: u64,
    /// The commit index of the previous report, or of this one if it is the first.
    pub earlier_committed_index: u64,
    /// The approximate size of the region's data, in bytes.
    pub approximate_bytes: u64,
    /// The approximate number of keys in the region.
    pub approximate_keys: u64,
    /// If a bulk load is appending to the region: a key that it has just reached, with hardly any data above it.
    pub append_key: Option<Bytes>,
    /// The replication progress of all peers except the leader, as the leader reported it.
    pub progress: Vec<PeerProgress>,
    /// The leader's recent load.
    pub load: Load,
    /// The load of the last few seconds alone. No decision depends on it.
    pub latest_load: Option<wire::RegionLoad>,
    /// The previous leader's load, and when the leader changed (monotonic clock, ms).
    pub load_before: (Load, u64),
    /// Which SQL gateway, if any, uses the region most; `None` if it is hardly used. PD places the region's leader
    /// accordingly. The value is kept across leader changes and idle periods.
    pub affinity: Option<wire::Affinity>,
    /// Since when the region's reports have included no `affinity`, in ms on PD's monotonic clock. `None` if the last
    /// report had one. PD keeps the old `affinity` for `AFFINITY_KEPT_MS` from this time.
    pub affinity_unreported_ms: Option<u64>,
    /// Since when the same SQL gateway has been the region's main user, in ms on PD's monotonic clock.
    pub gateway_since_ms: u64,
}

impl RegionView {
    /// Creates the view of one of the cluster's initial regions, before any leader has reported it.
    pub fn founded(region: Region) -> Self {
        RegionView {
            region,
            leader: None,
            term: Term(0),
            applied_index: 0,
            committed_index: 0,
            earlier_committed_index: 0,
            approximate_bytes: 0,
            approximate_keys: 0,
            append_key: None,
            progress: Vec::new(),
            load: Load::default(),
            load_before: (Load::default(), 0),
            latest_load: None,
            affinity: None,
            affinity_unreported_ms: None,
            gateway_since_ms: 0,
        }
    }

    /// Returns the region's load. Shortly after a leader change this is at least the previous leader's load, because
    /// the new leader has measured almost nothing yet.
    pub fn load_at(&self, now: ClockReading) -> Load {
        let (before, since_ms) = self.load_before;
        let is_known = now.monotonic_ms.saturating_sub(since_ms) >= LOAD_IS_KNOWN_AFTER_MS;
        if is_known || self.load.score() >= before.score() { self.load } else { before }
    }

    /// Carries the history of commits, load and affinity over from `old`, the region's previous report.
    pub(super) fn inherit_history(&mut self, now: ClockReading, old: &RegionView) {
        if old.term.0 > 0 {
            self.earlier_committed_index = old.committed_index.min(self.committed_index);
        }

        let led_by = |view: &RegionView| view.leader.map(|leader| leader.store);
        let stays = led_by(old) == led_by(self);
        self.load_before = if stays { old.load_before } else { (old.load_at(now), now.monotonic_ms) };
        let since_ms = old.affinity_unreported_ms.unwrap_or(now.monotonic_ms);
        if self.affinity.is_none() && old.affinity.is_some() && now.monotonic_ms < since_ms + AFFINITY_KEPT_MS {
            self.affinity = old.affinity;
            self.affinity_unreported_ms = Some(since_ms);
        }
        self.gateway_since_ms = if self.gateway() == old.gateway() { old.gateway_since_ms } else { now.monotonic_ms };
    }

    /// Returns whether two reports of a region would lead to the same planning decisions. Log indexes are ignored, as
    /// long as the same peers are caught up.
    pub fn looks_like(&self, other: &RegionView) -> bool {
        let follows = |v: &RegionView| v.region.peers.iter().map(|p| v.is_caught_up(p)).collect::<Vec<_>>();
        let activity = |p: &PeerProgress| (p.peer_id, p.active);
        let rest = |v: &RegionView| (v.approximate_bytes, v.approximate_keys, v.term, v.leader, v.load.score());
        self.region == other.region
            && rest(self) == rest(other)
            && self.affinity == other.affinity
            && self.append_key == other.append_key
            && follows(self) == follows(other)
            && self.progress.iter().map(activity).eq(other.progress.iter().map(activity))
    }

    /// The region's id.
    pub fn id(&self) -> RegionId {
        self.region.id
    }
    /// The store whose SQL gateway is the region's main user, if there is one.
    pub fn gateway(&self) -> Option<StoreId> {
        self.affinity.map(|affinity| StoreId(affinity.gateway_store)).filter(|store| store.0 != 0)
    }
    /// The region's epoch.
    pub fn epoch(&self) -> Epoch {
        self.region.epoch
    }
    /// Returns whether the region's leader is on `store`.
    pub fn is_led_by(&self, store: StoreId) -> bool {
        self.leader.is_some_and(|l| l.store == store)
    }
    /// Returns whether the region has a peer on `store`.
    pub fn is_on(&self, store: StoreId) -> bool {
        self.region.peer_on(store).is_some()
    }
    /// Returns the stores of the peers that vote, also those that a joint state is promoting or demoting.
    pub fn voter_stores(&self) -> impl Iterator<Item = StoreId> {
        self.region.peers.iter().filter(|p| p.role != PeerRole::Learner).map(|p| p.store)
    }
    /// Returns whether the region has a peer on `store` that is no learner.
    pub fn has_voter_on(&self, store: StoreId) -> bool {
        self.voter_stores().any(|other| other == store)
    }
    /// Whether a membership change has begun and not ended.
    pub fn is_joint(&self) -> bool {
        self.region.peers.iter().any(|p| matches!(p.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter))
    }
    /// Returns the peers with the role `Voter`. Peers that a joint state is promoting or demoting are not included.
    pub fn voters(&self) -> impl Iterator<Item = &Peer> {
        self.region.peers.iter().filter(|p| p.role == PeerRole::Voter)
    }
    /// Peers that only receive the log: read replicas, and the new or old replicas of a move.
    pub fn learners(&self) -> impl Iterator<Item = &Peer> {
        self.region.peers.iter().filter(|p| p.role == PeerRole::Learner)
    }
    /// Returns a peer's progress as the leader reported it; `None` for the leader itself.
    pub fn progress_of(&self, peer: PeerId) -> Option<&PeerProgress> {
        self.progress.iter().find(|p| p.peer_id == peer.0)
    }
    /// Whether the peer has (nearly) all committed log entries, so that it may be promoted or made leader.
    pub fn is_caught_up(&self, peer: &Peer) -> bool {
        self.leader.is_some_and(|l| l.id == peer.id)
            || self.progress_of(peer.id).is_some_and(|p| {
                p.active && !p.needs_snapshot && p.matched.saturating_add(CAUGHT_UP_ENTRIES) >= self.committed_index
            })
    }
    /// Returns whether the peer answers its leader, and has all that was committed at the previous report, about a
    /// second earlier. Unlike a number of entries, that bounds how long a commit would wait for the peer.
    pub fn is_current(&self, peer: &Peer) -> bool {
        let keeps_up = |p: &PeerProgress| p.active && !p.needs_snapshot && p.matched >= self.earlier_committed_index;
        self.leader.is_some_and(|l| l.id == peer.id) || self.progress_of(peer.id).is_some_and(keeps_up)
    }
    /// Returns the voters that the region has once it has left its joint state, and made this membership change.
    pub fn voters_after(&self, promote: &[StoreId], demote: &[StoreId]) -> Vec<&Peer> {
        let stays =
            |p: &Peer| matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter) && !demote.contains(&p.store);
        self.region.peers.iter().filter(|p| stays(p) || promote.contains(&p.store)).collect()
    }
    /// Returns whether the region has a leader, is in no joint state, and all its voters have caught up.
    pub fn is_settled(&self) -> bool {
        self.leader.is_some() && !self.is_joint() && self.voters().all(|p| self.is_caught_up(p))
    }
}

impl TryFrom<RegionStatus> for RegionView {
    type Error = proto::Malformed;
    fn try_from(s: RegionStatus) -> Result<Self, proto::Malformed> {
        let region = Region::try_from(s.region.ok_or(proto::Malformed("a report without its region"))?)?;
        let load = s.load.unwrap_or_default();
        Ok(RegionView {
            leader: s.leader.map(Peer::try_from).transpose()?,
            term: Term(s.term),
            applied_index: s.applied_index,
            committed_index: s.committed_index,
            earlier_committed_index: s.committed_index,
            approximate_bytes: s.approximate_bytes,
            approximate_keys: s.approximate_keys,
            append_key: Some(s.append_key).filter(|key| !key.is_empty()),
            progress: s.progress,
            load: Load {
                reads: load.reads_per_s,
                writes: load.writes_per_s,
                read_bytes: load.read_bytes_per_s,
                write_bytes: load.write_bytes_per_s,
            },
            latest_load: s.latest_load,
            affinity: s.affinity,
            ..RegionView::founded(region)
        })
    }
}

impl From<&Load> for wire::RegionLoad {
    fn from(l: &Load) -> Self {
        wire::RegionLoad {
            reads_per_s: l.reads,
            writes_per_s: l.writes,
            read_bytes_per_s: l.read_bytes,
            write_bytes_per_s: l.write_bytes,
        }
    }
}

impl From<&RegionView> for RegionStatus {
    fn from(v: &RegionView) -> Self {
        RegionStatus {
            region: Some((&v.region).into()),
            leader: v.leader.map(Into::into),
            term: v.term.0,
            applied_index: v.applied_index,
            committed_index: v.committed_index,
            approximate_bytes: v.approximate_bytes,
            progress: v.progress.clone(),
            load: (v.load != Load::default()).then(|| (&v.load).into()),
            approximate_keys: v.approximate_keys,
            latest_load: v.latest_load,
            affinity: v.affinity,
            placement: None,
            hold: None,
            append_key: v.append_key.clone().unwrap_or_default(),
        }
    }
}
