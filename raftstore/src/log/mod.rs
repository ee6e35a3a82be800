//! The Raft log of all regions of a store: entries, hard states and truncation points.
//!
//! The log changes of all regions are written in one batch with one sync, which is the only sync on the commit path.
//! There are two implementations: raft-engine on disk, and one in memory for the simulator.

#[cfg(test)]
mod contract;
mod file_system;
pub mod files;
pub mod memory;
mod sealed_entry;
mod zero_fill;

use std::collections::BTreeMap;

use proto::{LogIndex, RegionId, Term};
use raft::eraftpb::{Entry, HardState};

pub use files::FileLog;
pub use memory::MemoryLog;

/// A failure of the log. The store stops, because acknowledged entries may be missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// A read, write or sync of the Raft log's files failed. The string is the cause.
    #[error("Raft log: {0}")]
    Io(String),
    /// The log's directory cannot be created or written, or another process has it open.
    #[error("{0}")]
    Directory(String),
    /// A synced record is missing or does not decode.
    #[error("corrupt Raft log: {0}")]
    Corrupt(String),
}

/// A position in a log and the term of the entry there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The log entry's index.
    pub index: LogIndex,
    /// The term in which the log entry was proposed.
    pub term: Term,
}

/// One region's changes in a log batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegionLog {
    /// Consecutive entries that continue or overlap the log's end. They replace everything from their first index on.
    pub entries: Vec<Entry>,
    /// The new term, vote and commit index.
    pub hard_state: Option<HardState>,
    /// If set, the log is compacted: the entry at this position and all entries before it are removed.
    pub truncated: Option<Position>,
    /// Whether to delete the region's whole log before the other changes. Set when its replica is destroyed, or
    /// installs a snapshot. In the second case, the new log starts after `truncated`.
    pub removed: bool,
}

/// Changes of many regions that become durable together or not at all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogBatch {
    /// Each region's changes, in no particular order. A region appears at most once.
    pub regions: Vec<(RegionId, RegionLog)>,
}

impl LogBatch {
    /// Returns whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }
}

/// A region's log state, as loaded at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogState {
    /// Raft's hard state: the current term, the vote, and the commit index.
    pub hard_state: HardState,
    /// The position of the last truncated entry, just before the first one in the log.
    pub truncated: Position,
    /// The position of the last entry. It equals `truncated` if the log is empty.
    pub last: Position,
}

/// The Raft log of all regions.
pub trait LogEngine: Send + Sync + 'static {
    /// Loads a region's log state; `None` if its log was never written.
    fn load(&self, region: RegionId) -> Result<Option<LogState>, LogError>;
    /// Returns the hard states of the regions that have no log: the terms and votes of uninitialised replicas.
    fn hard_states_without_log(&self) -> Result<BTreeMap<RegionId, HardState>, LogError>;
    /// Reads the entries `low..high` of a region's log and appends them to `into`. It stops at `max_bytes`, but reads
    /// at least one entry. Fails if an index is truncated or not written yet.
    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
        into: &mut Vec<Entry>,
    ) -> Result<(), LogError>;
    /// Writes a batch atomically; with `sync` it and all batches before it are durable when this returns.
    fn write(&self, batch: LogBatch, sync: bool) -> Result<(), LogError>;
    /// Makes all batches written so far durable.
    fn sync(&self) -> Result<(), LogError>;
    /// Reclaims the space of truncated entries. It may take long, so never call it on the store loop.
    fn purge(&self) -> Result<(), LogError>;
}
