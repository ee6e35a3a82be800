//! Commits whose outcome is durable, and whose locks this store is turning into versions.
//!
//! That takes a Raft round, and nobody has to wait for it. A reader takes the value from the lock. The row lock goes to
//! its next waiter at once, with that value and the commit timestamp; the waiter's prewrite still waits for the latch.
//! The commit of a two-phase primary is never among them, because it is the decision.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{Timestamp, wire::CommitRequest};

/// The decided commits that hold their latches on this store.
#[derive(Default)]
pub(super) struct InFlightDecidedCommits(RwLock<Vec<Arc<CommitRequest>>>);

/// Keeps a commit among the [`InFlightDecidedCommits`]. It must be dropped before the commit's latches.
pub(super) struct DecidedCommitGuard {
    commits: Arc<InFlightDecidedCommits>,
    commit_request: Arc<CommitRequest>,
}

impl InFlightDecidedCommits {
    pub(super) fn register(self: &Arc<Self>, commit: Arc<CommitRequest>) -> DecidedCommitGuard {
        debug_assert!(commit.keys.is_sorted(), "`of_keys` searches a commit's keys");
        self.0.write().push(commit.clone());
        DecidedCommitGuard { commits: self.clone(), commit_request: commit }
    }

    /// Returns the start and commit timestamps of all the commits.
    pub(super) fn start_and_commit_timestamps(&self) -> Vec<(Timestamp, Timestamp)> {
        self.0.read().iter().map(|commit| (Timestamp(commit.start_ts), Timestamp(commit.commit_ts))).collect()
    }

    /// Returns the commits that hold the latch of one of `keys`.
    pub(super) fn commits_of_keys(&self, keys: &[Bytes]) -> Vec<Arc<CommitRequest>> {
        let has_key = |commit: &&Arc<CommitRequest>| keys.iter().any(|key| commit.keys.binary_search(key).is_ok());
        self.0.read().iter().filter(has_key).cloned().collect()
    }
}

impl Drop for DecidedCommitGuard {
    fn drop(&mut self) {
        self.commits.0.write().retain(|commit| !Arc::ptr_eq(commit, &self.commit_request));
    }
}
