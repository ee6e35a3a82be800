//! A region's log as raft-rs reads it: recent entries from memory, older ones from the log engine.
//!
//! With asynchronous writes, raft-rs treats entries as stored as soon as it has handed them over, before they are on
//! disk. They must be readable here from that moment on, so the cache holds them until they are persisted.

use std::{cell::RefCell, collections::VecDeque, sync::Arc};

use proto::{LogIndex, PeerId, RegionId, Term};
use protobuf::Message as _;
use raft::{
    Error, GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

use crate::log::{LogEngine, LogState, Position};

/// The size of the entry caches of all replicas on a store together, in bytes. The caches serve followers that are
/// slightly behind. Entries that are not yet persisted or applied are kept even above this size, and are bounded by the
/// proposal limits and the limit on the apply backlog.
const STORE_ENTRY_CACHE_BYTES: usize = 256 << 20;
/// The minimum and maximum size of one replica's entry cache, in bytes. Each gets a share of `STORE_ENTRY_CACHE_BYTES`.
const REPLICA_CACHE_BYTES_RANGE: std::ops::RangeInclusive<usize> = 64 << 10..=4 << 20;

/// Returns the entry cache size of each replica, in bytes, on a store with this many replicas.
pub(crate) fn cache_bytes_per_replica(replicas: usize) -> usize {
    (STORE_ENTRY_CACHE_BYTES / replicas.max(1))
        .clamp(*REPLICA_CACHE_BYTES_RANGE.start(), *REPLICA_CACHE_BYTES_RANGE.end())
}

/// The log of one replica.
pub(crate) struct LogStorage {
    region_id: RegionId,
    log_engine: Arc<dyn LogEngine>,
    hard_state: HardState,
    conf_state: ConfState,
    truncated_position: Position,
    last_position: Position,
    /// The most recent entries of the log, without gaps.
    entry_cache: VecDeque<Entry>,
    cache_bytes: usize,
    max_cache_bytes: usize,
    /// The snapshot that raft-rs may send to peers that need truncated entries.
    sendable_snapshot: Option<Snapshot>,
    /// The peers for which raft-rs asked for a snapshot while no suitable one was built.
    peers_needing_snapshot: RefCell<Vec<PeerId>>,
}

impl LogStorage {
    /// Creates the storage at startup. `commit` is the larger of the log's and the apply state's commit index.
    pub(crate) fn new(
        region: RegionId,
        log: Arc<dyn LogEngine>,
        state: LogState,
        commit: LogIndex,
        conf_state: ConfState,
        cache_bytes_max: usize,
    ) -> Self {
        let hard_state = HardState { commit: commit.0, ..state.hard_state };
        LogStorage {
            region_id: region,
            log_engine: log,
            hard_state,
            conf_state,
            truncated_position: state.truncated,
            last_position: state.last,
            entry_cache: VecDeque::new(),
            cache_bytes: 0,
            max_cache_bytes: cache_bytes_max,
            sendable_snapshot: None,
            peers_needing_snapshot: RefCell::default(),
        }
    }

    pub(crate) fn last_position(&self) -> Position {
        self.last_position
    }

    pub(crate) fn truncated_position(&self) -> Position {
        self.truncated_position
    }

    pub(crate) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// The peers for which raft-rs wanted a snapshot since the last call and did not get one.
    pub(crate) fn take_peers_needing_snapshot(&self) -> Vec<PeerId> {
        self.peers_needing_snapshot.take()
    }

    /// Sets or withdraws the snapshot that raft-rs gets when it asks for one to send to a peer.
    pub(crate) fn set_sendable_snapshot(&mut self, snapshot: Option<Snapshot>) {
        self.sendable_snapshot = snapshot;
    }

    /// Restarts the log, empty, after a snapshot at `position`. The log engine has already been reset.
    pub(crate) fn reset_to_snapshot(&mut self, position: Position, conf_state: ConfState) {
        self.truncated_position = position;
        self.last_position = position;
        self.conf_state = conf_state;
        self.entry_cache.clear();
        self.cache_bytes = 0;
    }

    /// Returns whether `snapshot` can be sent to peer `to`. The log must still have all entries after the snapshot, and
    /// the snapshot must list the peer as a member.
    fn is_snapshot_usable(&self, snapshot: &Snapshot, request_index: u64, to: u64) -> bool {
        let metadata = snapshot.get_metadata();
        let conf = metadata.get_conf_state();
        metadata.index >= self.truncated_position.index.0.max(request_index)
            && [&conf.voters, &conf.voters_outgoing, &conf.learners].iter().any(|peers| peers.contains(&to))
    }

    /// Adds entries to the cache, where raft-rs can read them before they are on disk. They replace any entries from
    /// the first one's index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        assert!(
            self.truncated_position.index.0 < first.index && first.index <= self.last_position.index.0 + 1,
            "{}: entry {} does not join the log {:?}..{:?}",
            self.region_id,
            first.index,
            self.truncated_position,
            self.last_position,
        );

        // A new leader's entries overwrite the conflicting end of the log.
        while let Some(dropped) = self.entry_cache.pop_back_if(|entry| entry.index >= first.index) {
            self.cache_bytes -= entry_size(&dropped);
        }

        self.last_position = Position { index: LogIndex(last.index), term: Term(last.term) };
        for entry in entries {
            self.cache_bytes += entry_size(entry);
            self.entry_cache.push_back(entry.clone());
        }
    }

    /// Evicts cached entries up to `settled` (persisted and applied) while the cache is too big.
    pub(crate) fn shrink_cache(&mut self, settled: LogIndex) {
        while self.cache_bytes > self.max_cache_bytes && self.entry_cache.front().is_some_and(|e| e.index <= settled.0)
        {
            let dropped = self.entry_cache.pop_front().expect("it has a front");
            self.cache_bytes -= entry_size(&dropped);
        }
    }

    /// Evicts all cached entries up to `settled` (persisted and applied), and frees their room.
    pub(crate) fn release_cache(&mut self, settled: LogIndex) {
        while let Some(dropped) = self.entry_cache.pop_front_if(|entry| entry.index <= settled.0) {
            self.cache_bytes -= entry_size(&dropped);
        }
        self.entry_cache.shrink_to_fit();
    }

    /// Drops the entries up to `position`. The caller also truncates the log engine.
    pub(crate) fn truncate_prefix(&mut self, position: Position) {
        assert!(
            self.truncated_position.index < position.index && position.index <= self.last_position.index,
            "a truncation ends inside the log"
        );
        self.truncated_position = position;
        while let Some(dropped) = self.entry_cache.pop_front_if(|entry| entry.index <= position.index.0) {
            self.cache_bytes -= entry_size(&dropped);
        }
    }

    fn cached_entry(&self, index: u64) -> Option<&Entry> {
        let first = self.entry_cache.front()?.index;
        self.entry_cache.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Reads the entries in `low..high` from the log engine, bypassing the cache. `max_bytes` may cut the result short.
    fn read_from_log_engine(&self, low: u64, high: u64, max_bytes: u64) -> raft::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        self.log_engine
            .entries(self.region_id, LogIndex(low), LogIndex(high), max_bytes, &mut entries)
            .map_err(|e| Error::Store(StorageError::Other(Box::new(e))))?;
        Ok(entries)
    }
}

/// Returns the memory that a cached entry takes, in bytes.
fn entry_size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + size_of::<Entry>()
}

impl Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.truncated_position.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last_position.index.0 + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }

        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        // If `low` is not cached, read from the log engine, but only up to where the cache begins: later entries may
        // not be on disk yet.
        let Some(first) = self.entry_cache.front().map(|entry| entry.index).filter(|&first| first <= low) else {
            // Returning fewer entries than requested is fine: raft-rs asks again for the rest.
            let cached_from = self.entry_cache.front().map_or(high, |entry| entry.index.min(high));
            return self.read_from_log_engine(low, cached_from, max_bytes);
        };

        let mut bytes = 0;
        let range = (low - first) as usize..(high - first) as usize;
        // raft-rs expects at least one entry, however large it is.
        let fits = |(i, entry): &(usize, &Entry)| {
            bytes += u64::from(entry.compute_size());
            *i == 0 || bytes <= max_bytes
        };
        Ok(self.entry_cache.range(range).enumerate().take_while(fits).map(|(_, entry)| entry.clone()).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.truncated_position.index.0 {
            return Ok(self.truncated_position.term.0);
        }
        if index == self.last_position.index.0 {
            return Ok(self.last_position.term.0);
        }

        if index < self.truncated_position.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index > self.last_position.index.0 {
            return Err(Error::Store(StorageError::Unavailable));
        }

        match self.cached_entry(index) {
            Some(entry) => Ok(entry.term),
            None => Ok(self.read_from_log_engine(index, index + 1, u64::MAX)?[0].term),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated_position.index.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_position.index.0)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        if let Some(offered) =
            self.sendable_snapshot.as_ref().filter(|offered| self.is_snapshot_usable(offered, request_index, to))
        {
            return Ok(offered.clone());
        }
        // Note the request, so that the replica starts building a snapshot. raft-rs asks again later.
        self.peers_needing_snapshot.borrow_mut().push(PeerId(to));
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log::{LogBatch, MemoryLog, RegionLog};

    #[derive(Clone, Debug)]
    enum Step {
        /// Appends `count` entries, overwriting the last `back` ones.
        Append { back: u64, count: u64 },
        /// Evicts cached entries, except the last `back` ones.
        Shrink { back: u64 },
        /// Truncates the log, keeping only the last `back` entries.
        Cut { back: u64 },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => (0..4u64, 1..6u64).prop_map(|(back, count)| Step::Append { back, count }),
            1 => (0..8u64).prop_map(|back| Step::Shrink { back }),
            1 => (0..8u64).prop_map(|back| Step::Cut { back }),
        ]
    }

    fn storage(log: &Arc<MemoryLog>) -> LogStorage {
        let start = Position { index: LogIndex(5), term: Term(5) };
        let change = RegionLog { truncated: Some(start), ..RegionLog::default() };
        log.write(LogBatch { regions: vec![(RegionId(1), change)] }, true).unwrap();
        let state = LogState { truncated: start, last: start, ..LogState::default() };
        LogStorage::new(RegionId(1), log.clone(), state, LogIndex(5), ConfState::default(), 0)
    }

    proptest! {
        /// Compares the storage with a plain vector: reads must not depend on which entries are cached.
        #[test]
        fn reads_do_not_depend_on_the_cache(steps in prop::collection::vec(step(), 1..30)) {
            let log = Arc::new(MemoryLog::new());
            let mut storage = storage(&log);
            // The model holds (index, term) pairs; its first element is the truncation point.
            let mut model = vec![(5, 5)];
            for (i, step) in steps.into_iter().enumerate() {
                let first = model[0].0;
                let last = model[model.len() - 1].0;
                let mut change = RegionLog::default();
                match step {
                    Step::Append { back, count } => {
                        let from = last + 1 - back.min(last - first);
                        model.retain(|&(index, _)| index < from);
                        model.extend((from..from + count).map(|index| (index, 6 + i as u64)));
                        let entry = |index| Entry { index, term: 6 + i as u64, data: vec![7; 20].into(), ..Entry::default() };
                        change.entries = (from..from + count).map(entry).collect();
                        storage.append(&change.entries);
                    }
                    Step::Shrink { back } => storage.shrink_cache(LogIndex(last.saturating_sub(back))),
                    Step::Cut { back } if last - back.min(last) > first => {
                        model.retain(|&(index, _)| index >= last - back);
                        let at = Position { index: LogIndex(model[0].0), term: Term(model[0].1) };
                        change.truncated = Some(at);
                        storage.truncate_prefix(at);
                    }
                    Step::Cut { .. } => {}
                }
                log.write(LogBatch { regions: vec![(RegionId(1), change)] }, true).unwrap();
                for &(index, term) in &model {
                    prop_assert_eq!(storage.term(index).unwrap(), term);
                }
                let first = model[0].0 + 1;
                let last = model[model.len() - 1].0;
                prop_assert_eq!((storage.first_index().unwrap(), storage.last_index().unwrap()), (first, last));
                prop_assert!(storage.term(first.saturating_sub(2)).is_err() && storage.term(last + 1).is_err());
                let mut read = Vec::new();
                while read.len() < model.len() - 1 {
                    let low = first + read.len() as u64;
                    read.extend(storage.entries(low, last + 1, 50, GetEntriesContext::empty(false)).unwrap());
                }
                let read: Vec<_> = read.iter().map(|e| (e.index, e.term)).collect();
                prop_assert_eq!(&read[..], &model[1..]);
            }
        }
    }
}
