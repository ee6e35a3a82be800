//! Tells whether a row lock is still valid, and since when it has been held. Pure logic, without I/O.
//!
//! A [`LockScope`] names one leadership of a key. Each split and merge raises the version of the key's region, and each
//! election its term, so the scopes of one key are ordered:
//!
//! ```text
//!   version 3, r2, term 7 ──transfer──► version 3, r2, term 8 ──split──► version 4, r5, term 6 ──merge──► version 6, r2, term 8
//! ```
//!
//! A lock is *valid* while the leader that has granted or received it has led its key without a break. That leader's
//! region may split off other keys, or take others over. A key that has left and come back is told by the merge that
//! has brought it.

use std::sync::Arc;

use proto::{
    KeyRange, RegionId, Term,
    wire::{LockRowsResponse, RowLockPlace},
};
use raftstore::AppliedMerge;

/// One leadership of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockScope {
    /// The region that contains the key.
    pub region: RegionId,
    /// The term of the region's leader.
    pub term: Term,
    /// The version of the region's epoch. Zero if a node of cluster version 8 has named the scope.
    pub version: u64,
}

impl LockScope {
    /// Returns whether this scope of a key is earlier than `other`.
    pub(super) fn precedes(self, other: LockScope) -> bool {
        (self.version, self.term) < (other.version, other.term)
    }

    pub(crate) fn has_leader_of(self, other: LockScope) -> bool {
        (self.region, self.term) == (other.region, other.term)
    }

    /// Returns whether a lock that has been held since this scope was already held in `grant`.
    pub(super) fn reaches_back_to(self, grant: LockScope) -> bool {
        if grant.version == 0 { self.has_leader_of(grant) } else { !grant.precedes(self) }
    }
}

impl From<RowLockPlace> for LockScope {
    fn from(place: RowLockPlace) -> Self {
        LockScope { region: RegionId(place.region_id), term: Term(place.term), version: place.version }
    }
}

impl From<&LockRowsResponse> for LockScope {
    fn from(grant: &LockRowsResponse) -> Self {
        LockScope { region: RegionId(grant.region_id), term: Term(grant.term), version: grant.version }
    }
}

impl From<LockScope> for RowLockPlace {
    fn from(scope: LockScope) -> Self {
        RowLockPlace { region_id: scope.region.0, term: scope.term.0, version: scope.version }
    }
}

/// The leadership under which a request is served.
#[derive(Clone, Debug)]
pub struct LockTenure {
    /// The scope of the locks that the request takes.
    pub scope: LockScope,
    /// The merges into the region in this term, oldest first.
    pub merges: Arc<[AppliedMerge]>,
}

impl LockTenure {
    /// Returns whether a lock that was valid in `scope` still is. `is_affected` tells whether a range has one of its
    /// rows. A later scope counts, because a request may be served from an outdated snapshot.
    pub(super) fn continues(&self, scope: LockScope, is_affected: impl Fn(&KeyRange) -> bool) -> bool {
        if !scope.precedes(self.scope) {
            return true;
        }

        let mut later_merges = self.merges.iter().rev().take_while(|merge| merge.version > scope.version);
        scope.has_leader_of(self.scope) && !later_merges.any(|merge| is_affected(&merge.keys))
    }
}
