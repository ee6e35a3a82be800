//! What a step of the change feed asks for, and the changes that it returns. Pure logic, without I/O.

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{FeedChange, FeedRequest, RowEnd},
};

use super::range_set::RangeSet;

/// One committed write of a key.
///
/// `(commit_ts, start_ts)` identifies its transaction. That order puts a transaction after those that had ended before
/// it began, and after those whose writes it has read, locked or overwritten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The key that was written.
    pub key: Bytes,
    /// The transaction's commit timestamp, which independent transactions may share.
    pub commit_ts: Timestamp,
    /// The transaction's start timestamp, which is unique.
    pub start_ts: Timestamp,
    /// The new value; `None` for a delete, even of a key that had no value.
    pub value: Option<Bytes>,
    /// The value before this write, if the key had one and [`FeedOptions::old_values`] is set.
    pub old_value: Option<Bytes>,
    /// How the write has ended the key's previous row; see [`crate::storage::mvcc::Version::row_end`].
    pub row_end: Option<Box<RowEnd>>,
    /// The transaction's write history of the key, as in [`crate::storage::mvcc::Version`]; empty if it has none.
    pub history: Bytes,
}

impl From<FeedChange> for Change {
    fn from(change: FeedChange) -> Self {
        let FeedChange { key, commit_ts, start_ts, value, old_value, row_end, history } = change;
        let commit_ts = Timestamp(commit_ts);
        let start_ts = Timestamp(start_ts);
        Change { key, commit_ts, start_ts, value, old_value, row_end: row_end.map(Box::new), history }
    }
}

/// The key ranges and the time interval of one step of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedOptions {
    /// The key ranges to read, in any order. They must lie outside PD's key space.
    pub ranges: Vec<KeyRange>,
    /// Only commits above this timestamp are returned. It must not be below the GC safe point.
    pub since: Timestamp,
    /// Only commits at or below this timestamp are returned. It must not be above PD's time.
    pub until: Timestamp,
    /// Whether to fill [`Change::old_value`].
    pub old_values: bool,
}

/// The bounds of a store's index of recent writes, and of its responses to the change feed.
#[derive(Clone, Copy, Debug)]
pub struct FeedLimits {
    /// Memory for the keys of recent versions, in bytes. A sixteenth of it is used while no feed is read.
    pub memory_bytes: usize,
    /// Maximum number of locks that are listed by key. Further ones are tracked by key range.
    pub listed_locks: usize,
    /// A response ends once its changes reach this many bytes.
    pub page_bytes: usize,
    /// A response ends once this many records were examined, which bounds the time that it takes.
    pub page_records: usize,
}

impl Default for FeedLimits {
    fn default() -> Self {
        FeedLimits { memory_bytes: 32 << 20, listed_locks: 64 << 10, page_bytes: 1 << 20, page_records: 200_000 }
    }
}

/// A decoded `FeedRequest`: the part of a step that is still to be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct FeedQuery {
    /// Ranges of engine keys. A page may end between two versions of a key, so a range may start there.
    pub(crate) ranges: RangeSet,
    pub(crate) since_ts: Timestamp,
    pub(crate) until_commit_ts: Timestamp,
    pub(crate) wants_old_values: bool,
    /// The start timestamps of transactions that cannot commit at or below `until_commit_ts`. Their locks are ignored.
    pub(crate) bypassed_txns: Vec<u64>,
}

impl FeedQuery {
    /// Returns whether a commit at `commit_ts` lies in the step's interval.
    pub(super) fn includes_commit_ts(&self, commit_ts: Timestamp) -> bool {
        self.since_ts < commit_ts && commit_ts <= self.until_commit_ts
    }

    /// Returns whether the transaction `owner`, which cannot commit below `earliest`, may still commit in the interval.
    pub(super) fn must_wait_for_txn(&self, owner: Timestamp, earliest: Timestamp) -> bool {
        earliest <= self.until_commit_ts && !self.bypassed_txns.contains(&owner.0)
    }
}

impl From<FeedRequest> for FeedQuery {
    fn from(FeedRequest { ranges, since, until, old_values, passed }: FeedRequest) -> Self {
        let ranges = ranges.into_iter().map(KeyRange::from).collect();
        FeedQuery {
            ranges,
            since_ts: Timestamp(since),
            until_commit_ts: Timestamp(until),
            wants_old_values: old_values,
            bypassed_txns: passed,
        }
    }
}

impl From<&FeedQuery> for FeedRequest {
    fn from(query: &FeedQuery) -> Self {
        FeedRequest {
            ranges: query.ranges.iter().map(|range| (&range).into()).collect(),
            since: query.since_ts.0,
            until: query.until_commit_ts.0,
            old_values: query.wants_old_values,
            passed: query.bypassed_txns.clone(),
        }
    }
}
