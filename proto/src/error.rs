//! Constructors and `Display` for the wire type `RegionError`.

use std::fmt;

use crate::{
    PeerId, Region, RegionId, Term,
    region::Peer,
    wire::{self, RegionError, region_error::Kind},
};

impl RegionError {
    fn from_kind(kind: Kind, message: String) -> Self {
        RegionError { kind: Some(kind), message }
    }
    /// This store does not lead the region. `leader` is the current leader, if known.
    pub fn not_leader(region: RegionId, leader: Option<Peer>, term: Term) -> Self {
        let who = leader.map_or("nobody yet".to_string(), |p| format!("{} on {}", p.id, p.store));
        Self::from_kind(
            Kind::NotLeader(wire::NotLeader { region_id: region.0, leader: leader.map(Into::into), term: term.0 }),
            format!("not the leader of region {}: leader is {who} in term {}", region.0, term.0),
        )
    }
    /// The caller's epoch of the region is outdated. `regions` are the current ones.
    pub fn epoch_mismatch(regions: &[&Region]) -> Self {
        let now: Vec<_> = regions.iter().map(|r| format!("{}@{}", r.id, r.epoch)).collect();
        Self::from_kind(
            Kind::EpochMismatch(wire::EpochMismatch { regions: regions.iter().map(|&r| r.into()).collect() }),
            format!("region epoch changed; now {}", now.join(", ")),
        )
    }
    /// The error for a request to a store that has no replica of `region`.
    pub fn region_not_found(region: RegionId) -> Self {
        Self::from_kind(
            Kind::RegionNotFound(wire::RegionNotFound { region_id: region.0 }),
            format!("no replica of region {} on this store", region.0),
        )
    }
    /// The error for a request whose key lies outside the region's range.
    pub fn key_not_in_region(key: &[u8], region: &Region) -> Self {
        Self::from_kind(
            Kind::KeyNotInRegion(wire::KeyNotInRegion {
                key: bytes::Bytes::copy_from_slice(key),
                region: Some(region.into()),
            }),
            format!("key is outside region {}", region.id.0),
        )
    }
    /// The error for an overloaded store. `description` names the queue that is full, and the caller retries after
    /// `backoff_ms`.
    pub fn server_busy(description: &str, backoff_ms: u64) -> Self {
        Self::from_kind(
            Kind::ServerBusy(wire::ServerBusy { backoff_ms, is_throttled: false }),
            format!("{description} is full"),
        )
    }
    /// The error for a request to a region that is being merged into its neighbour. The caller retries after the merge.
    pub fn merging(region: RegionId) -> Self {
        // The backoff is minimal, because the retried request waits for the merge on the store.
        Self::from_kind(
            Kind::ServerBusy(wire::ServerBusy { backoff_ms: 1, is_throttled: false }),
            format!("region {} is being merged into its neighbour", region.0),
        )
    }
    /// The proposal's term has ended, so it was certainly not applied.
    pub fn stale_command() -> Self {
        Self::from_kind(Kind::StaleCommand(wire::StaleCommand {}), "the term of the proposal has ended".into())
    }
    /// The caller's deadline passed while doing `description`.
    pub fn deadline_exceeded(description: &str) -> Self {
        Self::from_kind(
            Kind::DeadlineExceeded(wire::DeadlineExceeded {}),
            format!("deadline passed while {description}"),
        )
    }
    /// The error for a write whose outcome is unknown: it may have been applied, or may still be.
    pub fn outcome_unknown(message: String) -> Self {
        Self::from_kind(Kind::OutcomeUnknown(wire::OutcomeUnknown {}), message)
    }
    /// The write was refused because the store's free disk space is below the reserve.
    pub fn disk_full(message: String) -> Self {
        Self::from_kind(Kind::DiskFull(wire::DiskFull {}), message)
    }
    /// The message came from another cluster.
    pub fn cluster_mismatch(expected: crate::ClusterId, actual: crate::ClusterId) -> Self {
        Self::from_kind(
            Kind::ClusterMismatch(wire::ClusterMismatch { expected: expected.0, actual: actual.0 }),
            format!("message of cluster {:x}, this node belongs to {:x}", actual.0, expected.0),
        )
    }
    /// Returns whether the error is transient: no leader is known yet, a merge is in progress, or a queue was full.
    pub fn is_passing(&self) -> bool {
        match &self.kind {
            Some(Kind::NotLeader(_)) => self.leader_hint().is_none(),
            Some(Kind::ServerBusy(_)) => true,
            _ => false,
        }
    }
    /// Returns the leader that a `NotLeader` error names, if any.
    pub fn leader_hint(&self) -> Option<Peer> {
        match &self.kind {
            Some(Kind::NotLeader(n)) => n.leader.and_then(|p| Peer::try_from(p).ok()).filter(|p| p.id != PeerId(0)),
            _ => None,
        }
    }
}

impl fmt::Display for RegionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.kind, self.message.is_empty()) {
            (_, false) => f.write_str(&self.message),
            (Some(kind), true) => write!(f, "{kind:?}"),
            (None, true) => f.write_str("unknown region error"),
        }
    }
}
impl std::error::Error for RegionError {}
