//! What a node remembers between speculations: which statements fail, and its own last commits. Pure logic, without I/O.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use proto::{LogIndex, RegionId, Timestamp};
use raftstore::Instant;

use crate::concurrency::latch;

/// The number of slots that statements are hashed into.
const STATEMENT_HASH_SLOTS: usize = 1024;
/// A failure adds this to a statement's penalty, a success takes half of it off, and a run without speculation takes 1
/// off. So a statement speculates while two of three attempts succeed, and otherwise about once in this many runs.
const FAILURE_PENALTY: u8 = 16;
/// The highest penalty with which a statement still speculates.
const MAX_PENALTY_TO_SPECULATE: u8 = 2 * FAILURE_PENALTY;
/// The number of commits, and of pushed commit indexes, that are remembered.
const MAX_REMEMBERED_COMMITS: usize = 32;

pub(crate) struct SpeculationHistory {
    statement_penalties: [u8; STATEMENT_HASH_SLOTS],
    /// The start and commit timestamps of transactions whose locks this node's replicas may still have.
    recent_committed_txns: VecDeque<(Timestamp, Timestamp)>,
    /// The highest commit timestamp of those transactions.
    pub(super) max_commit_ts: Timestamp,
    /// The commit indexes that leaders have sent to this node's replicas after its writes, newest first.
    leader_commit_indexes: VecDeque<(RegionId, LogIndex)>,
}

impl Default for SpeculationHistory {
    fn default() -> Self {
        SpeculationHistory {
            statement_penalties: [0; STATEMENT_HASH_SLOTS],
            recent_committed_txns: VecDeque::new(),
            max_commit_ts: Timestamp::ZERO,
            leader_commit_indexes: VecDeque::new(),
        }
    }
}

impl SpeculationHistory {
    /// Counts a run of the statement with this hash, and returns whether it should speculate.
    pub(super) fn should_speculate(&mut self, statement: u64) -> bool {
        let penalty = &mut self.statement_penalties[statement as usize % STATEMENT_HASH_SLOTS];
        *penalty = penalty.saturating_sub(1);
        *penalty <= MAX_PENALTY_TO_SPECULATE
    }

    pub(super) fn record_outcome(&mut self, statement: u64, is_valid: bool) {
        let penalty = &mut self.statement_penalties[statement as usize % STATEMENT_HASH_SLOTS];
        *penalty = if is_valid {
            penalty.saturating_sub(FAILURE_PENALTY / 2)
        } else {
            penalty.saturating_add(FAILURE_PENALTY)
        };
    }

    pub(crate) fn record_commit(&mut self, start_ts: Timestamp, commit_ts: Timestamp) {
        self.max_commit_ts = self.max_commit_ts.max(commit_ts);
        self.recent_committed_txns.truncate(MAX_REMEMBERED_COMMITS - 1);
        self.recent_committed_txns.push_front((start_ts, commit_ts));
    }

    pub(crate) fn record_leader_commit_index(&mut self, region: RegionId, index: LogIndex) {
        self.leader_commit_indexes.truncate(MAX_REMEMBERED_COMMITS - 1);
        self.leader_commit_indexes.push_front((region, index));
    }

    /// Returns the start timestamps of the recent transactions that a read at `read_ts` sees.
    pub(super) fn txns_committed_by(&self, read_ts: Timestamp) -> Vec<u64> {
        let visible_txns = self.recent_committed_txns.iter().filter(|(_, commit_ts)| *commit_ts <= read_ts);
        visible_txns.map(|(start_ts, _)| start_ts.0).collect()
    }

    pub(super) fn leader_commit_index(&self, region: RegionId) -> Option<LogIndex> {
        self.leader_commit_indexes.iter().find(|(id, _)| *id == region).map(|(_, index)| *index)
    }
}

/// The number of slots that keys are hashed into. A power of two.
const CONTENDED_KEY_HASH_SLOTS: usize = 1024;

/// After a write based on a follower read has failed, its row is read at the leader, under a lock, for this long.
const CONTENDED_ROW_LOCKING_PERIOD: Duration = Duration::from_secs(1);

/// The rows that must be read at the leader for a while, because a write based on a follower read has failed. Keys are
/// hashed into slots. Each slot holds the time at which this restriction ends, in milliseconds.
pub(in crate::client) struct ContendedRows(Box<[AtomicU64]>);

impl Default for ContendedRows {
    fn default() -> Self {
        ContendedRows((0..CONTENDED_KEY_HASH_SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl ContendedRows {
    fn contention_expiry_slot(&self, key: &[u8]) -> &AtomicU64 {
        &self.0[latch::hash_key(key) as usize & (CONTENDED_KEY_HASH_SLOTS - 1)]
    }

    pub(super) fn contains(&self, key: &[u8], now: Instant) -> bool {
        u128::from(self.contention_expiry_slot(key).load(Ordering::Relaxed)) > now.0.as_millis()
    }

    pub(crate) fn insert(&self, key: &[u8], now: Instant) {
        self.contention_expiry_slot(key)
            .store((now.0 + CONTENDED_ROW_LOCKING_PERIOD).as_millis() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_sees_only_the_commits_up_to_its_timestamp() {
        let mut history = SpeculationHistory::default();
        history.record_commit(Timestamp(1), Timestamp(5));
        history.record_commit(Timestamp(2), Timestamp(6));
        assert_eq!([4, 5, 6].map(|ts| history.txns_committed_by(Timestamp(ts))), [vec![], vec![1], vec![2, 1]]);
    }

    #[test]
    fn a_failing_statement_seldom_speculates_and_recovers() {
        let mut history = SpeculationHistory::default();
        let mut attempts = |is_valid| {
            let mut count = 0;
            for _ in 0..160 {
                if history.should_speculate(7) {
                    history.record_outcome(7, is_valid);
                    count += 1;
                }
            }
            count
        };
        assert!((10..=13).contains(&attempts(false)));
        assert!(attempts(true) >= 144);
    }
}
