//! Decides how far a replica's Raft log may be truncated.
//!
//! ```text
//!  truncated          cut here               needed by a peer     synced            last
//!      ├──────────────────┼───────────────────────┼──────────────────┼────────────────┤
//! ```
//!
//! The log is never truncated past the state engine's last sync. Entries that a lagging peer still needs are kept up to
//! a limit ([`crate::config::LogBounds`]). Beyond it, the older half of the log is dropped, and that peer gets a
//! snapshot. The limit is higher for a live peer that is catching up. The leader decides, and tells the followers in
//! its heartbeats.
//!
//! A truncation costs a log write, so it waits until it frees many entries or many bytes. A bulk load fills a whole
//! region with a few dozen entries, which would otherwise stay in the log for ever.

use std::collections::VecDeque;

use proto::LogIndex;
use raft::eraftpb::Entry;

use crate::{config::LogBounds, log::Position};

/// While a live peer is catching up, the Raft log may grow to this many times its normal size limits.
pub(super) const CATCH_UP_LOG_LIMIT_FACTOR: u64 = 4;
/// How often the Raft log's size is sampled: once per 1/64 of its byte limit. The samples tell at which index to
/// truncate in order to drop half of the log's bytes. Dropping the entries up to a sample is worth a truncation.
const SIZE_SAMPLES_PER_BYTE_LIMIT: u64 = 64;

/// Tracks the size of a Raft log: the total bytes ever appended, and samples of that total at some log indexes.
#[derive(Debug, Default)]
struct LogSize {
    appended_bytes: u64,
    /// The total bytes of the entries that have been truncated from the log.
    truncated_bytes: u64,
    appended_bytes_samples: VecDeque<(LogIndex, u64)>,
}

/// The state that determines how far the log may be truncated.
#[derive(Debug)]
pub(super) struct LogTruncation {
    log_limits: LogBounds,
    truncated_index: LogIndex,
    /// Entries up to this index will not be sent to any peer again.
    truncatable_index: LogIndex,
    /// The applied index at the state engine's last sync.
    synced_applied_index: LogIndex,
    log_size: LogSize,
}

impl LogTruncation {
    /// Creates the state at startup, when everything up to `applied` is durable and the log ends at `last`.
    pub(super) fn new(bounds: LogBounds, truncated: Position, applied: LogIndex, last: LogIndex) -> Self {
        // The size of the entries from before the start is unknown, so they count as worth a truncation.
        let samples = VecDeque::from_iter((last > truncated.index).then_some((last, 0)));
        LogTruncation {
            log_limits: bounds,
            truncated_index: truncated.index,
            truncatable_index: truncated.index,
            synced_applied_index: applied,
            log_size: LogSize { appended_bytes_samples: samples, ..LogSize::default() },
        }
    }

    pub(super) fn set_truncatable_index(&mut self, index: LogIndex) {
        self.truncatable_index = self.truncatable_index.max(index);
    }

    /// Returns the highest index up to which a leader has allowed truncation, as far as this replica knows.
    pub(super) fn truncatable_index(&self) -> LogIndex {
        self.truncatable_index
    }

    /// Returns whether a power loss could lose some of the entries up to `applied` from the state engine.
    pub(super) fn needs_engine_sync(&self, applied: LogIndex) -> bool {
        applied > self.synced_applied_index
    }

    pub(super) fn on_engine_synced(&mut self, applied: LogIndex) {
        self.synced_applied_index = self.synced_applied_index.max(applied);
    }

    /// Adds the appended entries to the log's size. Overwritten entries are not subtracted, because they are rare.
    pub(super) fn on_appended(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        self.log_size.appended_bytes += entries.iter().map(|e| (e.data.len() + e.context.len()) as u64).sum::<u64>();

        // Sample the log's size at fixed steps, so that a size can be mapped to an index.
        let last_sample =
            self.log_size.appended_bytes_samples.back().map_or(self.log_size.truncated_bytes, |(_, total)| *total);
        if self.log_size.appended_bytes - last_sample >= self.log_limits.bytes / SIZE_SAMPLES_PER_BYTE_LIMIT {
            self.log_size.appended_bytes_samples.push_back((LogIndex(last.index), self.log_size.appended_bytes));
        }
    }

    /// Returns the index in the middle of the log if the log is too large, and otherwise `None`. Too large means above
    /// its entry limit or byte limit, multiplied by `times`.
    pub(super) fn middle_index_if_log_oversized(&self, last: LogIndex, times: u64) -> Option<LogIndex> {
        let entries = last.0.saturating_sub(self.truncated_index.0);
        if entries > self.log_limits.entries * times {
            return Some(LogIndex(self.truncated_index.0 + entries / 2));
        }

        let bytes = self.log_size.appended_bytes - self.log_size.truncated_bytes;
        if bytes <= self.log_limits.bytes * times {
            return None;
        }
        let middle = self.log_size.truncated_bytes + bytes / 2;
        self.log_size.appended_bytes_samples.iter().find(|(_, total)| *total >= middle).map(|(index, _)| *index)
    }

    /// Returns the index up to which the log should be truncated now, or `None` if that would free too little.
    /// Only a planted bug passes `planted_end`, which overrides the index.
    pub(super) fn index_to_truncate_now(&self, last: LogIndex, planted_end: Option<LogIndex>) -> Option<LogIndex> {
        // A crash loses what the state engine has not synced, and only the log can then restore it.
        let safe_end = self.truncatable_index.min(self.synced_applied_index).min(last);
        let end = planted_end.unwrap_or(safe_end);

        // A truncation costs a log write, so it must free many entries, or the bytes up to a size sample.
        let entries_at_least = if planted_end.is_some() { 1 } else { self.log_limits.cut_entries };
        let frees_entries = end.0 >= self.truncated_index.0 + entries_at_least;
        let frees_bytes = self.log_size.appended_bytes_samples.front().is_some_and(|(index, _)| *index <= end);
        (frees_entries || frees_bytes).then_some(end)
    }

    pub(super) fn on_truncated(&mut self, end: LogIndex) {
        self.truncated_index = end;
        while let Some((_, total)) = self.log_size.appended_bytes_samples.pop_front_if(|(index, _)| *index <= end) {
            self.log_size.truncated_bytes = total;
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::Term;

    use super::*;

    const BOUNDS: LogBounds = LogBounds { entries: 10_000, bytes: 64_000, cut_entries: 1000 };

    fn truncation() -> LogTruncation {
        LogTruncation::new(BOUNDS, Position { index: LogIndex(5), term: Term(5) }, LogIndex(5), LogIndex(5))
    }

    #[test]
    fn the_log_is_cut_below_what_is_synced_and_what_peers_need() {
        let mut truncation = truncation();
        let last = LogIndex(9000);
        truncation.on_engine_synced(LogIndex(8000));
        assert_eq!(truncation.index_to_truncate_now(last, None), None, "a peer has nothing");
        truncation.set_truncatable_index(LogIndex(5000));
        assert_eq!(truncation.index_to_truncate_now(last, None), Some(LogIndex(5000)));
        truncation.on_truncated(LogIndex(5000));
        truncation.set_truncatable_index(LogIndex(9000));
        truncation.set_truncatable_index(LogIndex(10));
        assert_eq!(truncation.index_to_truncate_now(last, None), Some(LogIndex(8000)), "never beyond the synced state");
        truncation.on_truncated(LogIndex(8000));
        assert_eq!(truncation.index_to_truncate_now(last, None), None);
    }

    #[test]
    fn a_few_large_entries_are_cut_and_a_few_small_ones_stay() {
        let mut truncation = truncation();
        for (index, bytes, is_due) in [(6, 10, false), (7, 5000, true), (8, 10, false)] {
            let last = LogIndex(index);
            truncation.on_appended(&[Entry { index, data: vec![7; bytes].into(), ..Entry::default() }]);
            truncation.set_truncatable_index(last);
            assert_eq!(truncation.index_to_truncate_now(last, None), None, "the state is not synced");
            truncation.on_engine_synced(last);
            assert_eq!(truncation.index_to_truncate_now(last, None), is_due.then_some(last));
            if let Some(index) = truncation.index_to_truncate_now(last, None) {
                truncation.on_truncated(index);
            }
        }
    }

    #[test]
    fn entries_from_before_the_start_are_cut_once() {
        let last = LogIndex(9);
        let mut truncation = LogTruncation::new(BOUNDS, Position { index: LogIndex(5), term: Term(5) }, last, last);
        assert_eq!(truncation.index_to_truncate_now(last, None), None, "a peer may need them");
        truncation.set_truncatable_index(last);
        assert_eq!(truncation.index_to_truncate_now(last, None), Some(last));
        truncation.on_truncated(last);
        assert_eq!(truncation.index_to_truncate_now(last, None), None);
    }

    #[test]
    fn a_log_with_too_many_entries_loses_half_of_them() {
        let mut truncation = truncation();
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(10_005), 1), None);
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(10_007), 1), Some(LogIndex(5006)));
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(10_007), 4), None);
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(40_009), 4), Some(LogIndex(20_007)));
        truncation.on_truncated(LogIndex(5006));
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(10_007), 1), None);
    }

    #[test]
    fn so_does_one_with_too_many_bytes() {
        let mut truncation = truncation();
        let entry = |index| Entry { index, data: vec![7; 100].into(), ..Entry::default() };
        for index in 6..=645 {
            truncation.on_appended(&[entry(index)]);
        }
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(645), 1), None, "just full");

        for index in 646..=1005 {
            truncation.on_appended(&[entry(index)]);
        }
        let half = truncation.middle_index_if_log_oversized(LogIndex(1005), 1).unwrap();
        assert!((500..520).contains(&half.0), "{half}");
        truncation.on_truncated(half);
        assert_eq!(truncation.middle_index_if_log_oversized(LogIndex(1005), 1), None);
    }
}
