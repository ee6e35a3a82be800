//! Commits whose outcome is durable, and whose locks this store is turning into versions.
//!
//! That takes a Raft round, and nobody has to wait for it. A reader takes the value from the lock. The row lock goes to
//! its next waiter at once, with that value and the commit timestamp; the waiter's prewrite still waits for the latch.
//! The commit of a two-phase primary is never among them, because it is the decision.
//!
//! Flow control may postpone that work for long. So the store also remembers the transactions whose locks it was
//! refused to commit, and readers take their values from the locks too.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{Timestamp, wire::CommitRequest};

/// The number of postponed commits that are remembered. A reader that meets a forgotten one names it again.
const MAX_POSTPONED_COMMITS: usize = 256;

/// The start and commit timestamps of the last committed transactions whose locks flow control has left in place.
#[derive(Default)]
pub(crate) struct PostponedCommits(RwLock<VecDeque<(Timestamp, Timestamp)>>);

impl PostponedCommits {
    pub(crate) fn insert(&self, start_ts: Timestamp, commit_ts: Timestamp) {
        let mut commits = self.0.write();
        commits.retain(|(other, _)| *other != start_ts);
        commits.truncate(MAX_POSTPONED_COMMITS - 1);
        commits.push_front((start_ts, commit_ts));
    }

    pub(crate) fn remove(&self, start_ts: Timestamp) {
        self.0.write().retain(|(other, _)| *other != start_ts);
    }

    pub(crate) fn append_to(&self, commits: &mut Vec<(Timestamp, Timestamp)>) {
        commits.extend(self.0.read().iter().copied());
    }
}

/// The decided commits that hold their latches on this store.
#[derive(Default)]
pub(crate) struct InFlightDecidedCommits(RwLock<Vec<Arc<CommitRequest>>>);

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
    pub(crate) fn start_and_commit_timestamps(&self) -> Vec<(Timestamp, Timestamp)> {
        self.0.read().iter().map(|commit| (Timestamp(commit.start_ts), Timestamp(commit.commit_ts))).collect()
    }

    /// Returns the commits that hold the latch of one of `keys`.
    pub(crate) fn commits_of_keys(&self, keys: &[Bytes]) -> Vec<Arc<CommitRequest>> {
        let has_key = |commit: &&Arc<CommitRequest>| keys.iter().any(|key| commit.keys.binary_search(key).is_ok());
        self.0.read().iter().filter(has_key).cloned().collect()
    }
}

impl Drop for DecidedCommitGuard {
    fn drop(&mut self) {
        self.commits.0.write().retain(|commit| !Arc::ptr_eq(commit, &self.commit_request));
    }
}
