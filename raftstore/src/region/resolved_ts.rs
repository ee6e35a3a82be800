//! Resolved timestamps for follower reads. A resolved timestamp R promises that no more writes will become visible at
//! or below R. This module does no I/O.
//!
//! ```text
//!   leader     `kv` keeps later writes above R ─► under the lease, every write visible at R is applied by index i
//!              ──(region, epoch, R, i)──► followers, batched for each pair of stores
//!   follower   a read at or below R: same epoch? applied up to i? no snapshot or merge in progress? ─► read the engine
//! ```
//!
//! The caller (`kv`) is responsible for keeping later writes above R. The leader announces R together with its applied
//! index i, as a `ResolvedTsMark`. Any replica that has applied the log up to i can then serve reads at R, even after
//! an election or its own removal. A mark is valid only in its region epoch, because a merge adds keys that it does not
//! cover. A region that is being merged away sends no marks.
//!
//! Followers apply entries slightly after the leader, so a replica keeps two marks: one that it has reached and one
//! pending. It ignores newer marks until it has reached the pending one; otherwise a lagging replica would never reach
//! any.

use proto::{Epoch, LogIndex, Timestamp};

/// A resolved timestamp, for follower reads. A replica in region epoch `epoch` that has applied the log up to `index`
/// has every write that is visible at `ts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolvedTsMark {
    /// The region's epoch in which the resolved timestamp is valid.
    pub epoch: Epoch,
    /// The resolved timestamp: no write that is visible at it comes after `index` in the log.
    pub ts: Timestamp,
    /// The applied index that a replica needs before it may serve reads at `ts`.
    pub index: LogIndex,
}

/// The two resolved timestamps that a replica tracks for follower reads: the latest that it can serve, and a newer one
/// for which it has yet to apply enough of the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResolvedTsState {
    readable_resolved_ts: Option<ResolvedTsMark>,
    unapplied_resolved_ts: Option<ResolvedTsMark>,
}

impl ResolvedTsState {
    /// Records a resolved timestamp from the leader. `applied` is this replica's applied index.
    pub fn record(&mut self, mark: ResolvedTsMark, applied: LogIndex) {
        self.promote_if_applied(applied);

        let is_newer_than =
            |other: &ResolvedTsMark| mark.epoch > other.epoch || (mark.epoch == other.epoch && mark.ts > other.ts);
        if !self.readable_resolved_ts.as_ref().is_none_or(is_newer_than) {
            return;
        }

        // Within an epoch the pending mark stays, or a replica that always lags would never reach any mark.
        if self.unapplied_resolved_ts.as_ref().is_none_or(|pending| mark.epoch > pending.epoch) {
            self.unapplied_resolved_ts = Some(mark);
        }
        self.promote_if_applied(applied);
    }

    /// Returns the timestamp up to which a replica with this epoch and applied index can be read.
    pub fn readable(&mut self, epoch: Epoch, applied: LogIndex) -> Option<Timestamp> {
        self.promote_if_applied(applied);
        self.readable_resolved_ts.filter(|mark| mark.epoch == epoch).map(|mark| mark.ts)
    }

    /// Returns the newest recorded resolved timestamp, even if the replica has not caught up enough to serve reads at
    /// it.
    pub fn latest(&self) -> Option<Timestamp> {
        self.unapplied_resolved_ts.or(self.readable_resolved_ts).map(|mark| mark.ts)
    }

    fn promote_if_applied(&mut self, applied: LogIndex) {
        if let Some(mark) = self.unapplied_resolved_ts.take_if(|mark| mark.index <= applied) {
            self.readable_resolved_ts = Some(mark);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(version: u64, ts: u64, index: u64) -> ResolvedTsMark {
        ResolvedTsMark { epoch: epoch(version), ts: Timestamp(ts), index: LogIndex(index) }
    }

    fn epoch(version: u64) -> Epoch {
        Epoch { conf_ver: 1, version }
    }

    #[test]
    fn a_mark_counts_when_it_is_reached_and_the_one_before_until_then() {
        let mut state = ResolvedTsState::default();
        let readable =
            |state: &mut ResolvedTsState, applied| state.readable(epoch(1), LogIndex(applied)).map(|ts| ts.0);
        state.record(mark(1, 100, 7), LogIndex(7));
        state.record(mark(1, 200, 9), LogIndex(7));
        assert_eq!((readable(&mut state, 8), state.latest()), (Some(100), Some(Timestamp(200))));

        // A newer resolved timestamp (300) must not replace the pending one (200). Otherwise a replica that always lags
        // would never reach any of them.
        state.record(mark(1, 300, 11), LogIndex(8));
        assert_eq!(readable(&mut state, 9), Some(200));

        // A delayed, older resolved timestamp is ignored.
        state.record(mark(1, 150, 8), LogIndex(9));
        assert_eq!(readable(&mut state, 9), Some(200));
    }

    #[test]
    fn a_mark_does_not_outlive_its_epoch() {
        let mut state = ResolvedTsState::default();
        state.record(mark(1, 100, 7), LogIndex(7));
        assert_eq!(state.readable(epoch(2), LogIndex(8)), None);

        state.record(mark(1, 200, 20), LogIndex(8));
        state.record(mark(2, 150, 9), LogIndex(8));
        assert_eq!(state.readable(epoch(2), LogIndex(9)), Some(Timestamp(150)));

        state.record(mark(1, 500, 9), LogIndex(9));
        assert_eq!(state.readable(epoch(2), LogIndex(9)), Some(Timestamp(150)));
    }
}
