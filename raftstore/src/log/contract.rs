//! The contract test suite that every [`LogEngine`] implementation must pass.

use std::sync::Arc;

use proto::{LogIndex, RegionId, Term};
use raft::eraftpb::{Entry, HardState};

use super::{LogBatch, LogEngine, Position, RegionLog};

/// Runs the suite; `make` gives an empty log each time.
pub(super) fn run_contract_tests(make: &dyn Fn() -> Arc<dyn LogEngine>) {
    written_state_is_loaded_back(&*make());
    an_overlapping_append_replaces_the_tail(&*make());
    truncation_drops_the_oldest_entries(&*make());
    reads_are_bounded(&*make());
    a_reset_drops_all_entries(&*make());
    a_vote_is_kept_without_a_log(&*make());
}

/// Builds a log entry with this index and term, and 100 bytes of dummy data.
pub(super) fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, data: vec![7; 100].into(), ..Entry::default() }
}

/// Builds a batch that appends one entry for each of `terms` to a region's log, starting at index `first`. It also sets
/// a hard state with commit index 5, where the test logs begin.
pub(super) fn build_append_batch(region: u64, first: u64, terms: &[u64]) -> LogBatch {
    let entries = terms.iter().enumerate().map(|(i, &term)| entry(first + i as u64, term)).collect();
    let hard_state = Some(HardState { term: *terms.last().unwrap(), commit: 5, ..HardState::default() });
    LogBatch { regions: vec![(RegionId(region), RegionLog { entries, hard_state, ..RegionLog::default() })] }
}

/// Bootstraps a region with an empty log that starts after index 5, term 5.
pub(super) fn bootstrap_region(log: &dyn LogEngine, region: u64) -> RegionLog {
    let truncated = Some(Position { index: LogIndex(5), term: Term(5) });
    let hard_state = Some(HardState { term: 5, vote: 3, commit: 5, ..HardState::default() });
    let change = RegionLog { hard_state, truncated, ..RegionLog::default() };
    log.write(LogBatch { regions: vec![(RegionId(region), change.clone())] }, true).unwrap();
    change
}

fn read_indexes_and_terms(log: &dyn LogEngine, region: u64, low: u64, high: u64) -> Vec<(u64, u64)> {
    let mut entries = Vec::new();
    log.entries(RegionId(region), LogIndex(low), LogIndex(high), u64::MAX, &mut entries).unwrap();
    entries.iter().map(|e| (e.index, e.term)).collect()
}

fn written_state_is_loaded_back(log: &dyn LogEngine) {
    assert_eq!(log.load(RegionId(1)).unwrap(), None);
    let change = bootstrap_region(log, 1);
    bootstrap_region(log, 2);
    let state = log.load(RegionId(1)).unwrap().unwrap();
    assert_eq!((Some(state.hard_state), Some(state.truncated)), (change.hard_state, change.truncated));
    assert_eq!(state.last, state.truncated);
    log.write(build_append_batch(1, 6, &[6, 6, 7]), false).unwrap();
    log.sync().unwrap();
    let state = log.load(RegionId(1)).unwrap().unwrap();
    assert_eq!(state.last, Position { index: LogIndex(8), term: Term(7) });
    assert_eq!(state.hard_state.term, 7);
    assert_eq!(log.load(RegionId(2)).unwrap().unwrap().last.index, LogIndex(5), "regions are apart");
}

fn a_vote_is_kept_without_a_log(log: &dyn LogEngine) {
    let write = |region, change| log.write(LogBatch { regions: vec![(RegionId(region), change)] }, true).unwrap();
    let vote = HardState { term: 7, vote: 12, ..HardState::default() };
    for region in 1..=3 {
        write(region, RegionLog { hard_state: Some(vote.clone()), ..RegionLog::default() });
    }
    bootstrap_region(log, 2);
    write(3, RegionLog { removed: true, ..RegionLog::default() });
    log.sync().unwrap();
    assert_eq!(log.load(RegionId(1)).unwrap(), None);
    assert_eq!(log.hard_states_without_log().unwrap(), [(RegionId(1), vote)].into());
}

fn an_overlapping_append_replaces_the_tail(log: &dyn LogEngine) {
    bootstrap_region(log, 1);
    log.write(build_append_batch(1, 6, &[6, 6, 6, 6]), true).unwrap();
    log.write(build_append_batch(1, 8, &[7]), true).unwrap();
    assert_eq!(read_indexes_and_terms(log, 1, 6, 9), [(6, 6), (7, 6), (8, 7)]);
    assert_eq!(log.load(RegionId(1)).unwrap().unwrap().last.index, LogIndex(8));
    let mut none = Vec::new();
    assert!(log.entries(RegionId(1), LogIndex(8), LogIndex(10), u64::MAX, &mut none).is_err());
}

fn truncation_drops_the_oldest_entries(log: &dyn LogEngine) {
    bootstrap_region(log, 1);
    log.write(build_append_batch(1, 6, &[6, 6, 7, 7]), true).unwrap();
    let cut = |index, term| {
        let truncated = Some(Position { index: LogIndex(index), term: Term(term) });
        LogBatch { regions: vec![(RegionId(1), RegionLog { truncated, ..RegionLog::default() })] }
    };
    log.write(cut(8, 7), false).unwrap();
    assert_eq!(read_indexes_and_terms(log, 1, 9, 10), [(9, 7)]);
    assert!(log.entries(RegionId(1), LogIndex(8), LogIndex(9), u64::MAX, &mut Vec::new()).is_err());
    assert_eq!(log.load(RegionId(1)).unwrap().unwrap().truncated, Position { index: LogIndex(8), term: Term(7) });
    log.write(cut(9, 7), true).unwrap();
    let state = log.load(RegionId(1)).unwrap().unwrap();
    assert_eq!(state.last, state.truncated, "an empty log ends where it was cut");
    log.write(build_append_batch(1, 10, &[8]), true).unwrap();
    assert_eq!(read_indexes_and_terms(log, 1, 10, 11), [(10, 8)]);
    log.purge().unwrap();
    assert_eq!(read_indexes_and_terms(log, 1, 10, 11), [(10, 8)]);
}

fn reads_are_bounded(log: &dyn LogEngine) {
    bootstrap_region(log, 1);
    log.write(build_append_batch(1, 6, &[6; 10]), true).unwrap();
    let mut entries = Vec::new();
    log.entries(RegionId(1), LogIndex(6), LogIndex(16), 350, &mut entries).unwrap();
    assert!((2..=3).contains(&entries.len()), "{} entries of about 110 bytes", entries.len());
    entries.clear();
    log.entries(RegionId(1), LogIndex(6), LogIndex(16), 0, &mut entries).unwrap();
    assert_eq!(entries.len(), 1, "at least one");
}

/// Builds a batch that replaces a region's log by one that has a single entry, after index `behind`.
pub(super) fn build_log_reset_batch(region: u64, behind: u64) -> LogBatch {
    let truncated = Some(Position { index: LogIndex(behind), term: Term(7) });
    let hard_state = Some(HardState { term: 9, commit: behind, ..HardState::default() });
    let change = RegionLog { entries: vec![entry(behind + 1, 9)], removed: true, truncated, hard_state };
    LogBatch { regions: vec![(RegionId(region), change)] }
}

fn a_reset_drops_all_entries(log: &dyn LogEngine) {
    // Reset a region's log as a snapshot installation does. Test three cases: a snapshot index past the log's end, one
    // in its middle, and a region that has no log yet.
    for (region, behind) in [(1, 20), (2, 8), (3, 50)] {
        if region != 3 {
            bootstrap_region(log, region);
            log.write(build_append_batch(region, 6, &[6; 10]), true).unwrap();
        }
        log.write(build_log_reset_batch(region, behind), true).unwrap();
        let state = log.load(RegionId(region)).unwrap().unwrap();
        assert_eq!((state.truncated.index, state.last.index), (LogIndex(behind), LogIndex(behind + 1)));
        assert_eq!((state.hard_state.term, state.hard_state.vote), (9, 0));
        log.write(build_append_batch(region, behind + 2, &[9, 9]), true).unwrap();
        log.purge().unwrap();
        assert_eq!(read_indexes_and_terms(log, region, behind + 1, behind + 4).len(), 3);
        assert!(log.entries(RegionId(region), LogIndex(6), LogIndex(7), u64::MAX, &mut Vec::new()).is_err());
    }
}
