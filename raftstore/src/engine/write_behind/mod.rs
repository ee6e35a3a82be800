//! A write-behind buffer in front of a state engine, in which small batches are coalesced.
//!
//! ```text
//!   write ── small ──► buffer ── full, or a sync ──► one sorted batch ──► engine
//!        └── large, with a range deletion or a run: the buffer is flushed first ──┘
//!
//!   snapshot = the buffer's changes so far, over a snapshot of the engine
//! ```
//!
//! The stored locks of a commit over several regions live for a millisecond, and are two of its three writes. Most begin
//! and end in one buffer, and never reach the engine. Neither do all but the last of a region's applied indexes.
//!
//! No reader can tell. Neither can a restart: a flush is atomic and has whole batches, so a crash still keeps a prefix of
//! the batches, and the Raft log has the rest.
//!
//! - `buffer`: the changes, and their net effect.
//! - `snapshot`: reads of the buffer and the engine together.

mod buffer;
mod snapshot;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use proto::KeyRange;

use self::{buffer::WriteBuffer, snapshot::BufferedSnapshot};
use super::{
    Cf, Engine, EngineBacklog, EngineError, Files, ObserverSlot, Part, Snapshot, SortedRecords, Statistic, WriteBatch,
    WriteOp, run::RunTracker,
};
use crate::{config::Planted, damage::DamageSlot};

/// The number of changes at which the buffer is flushed. That takes about a millisecond.
const MAX_CHANGES: usize = 2048;
/// The bytes of keys and values at which the buffer is flushed.
const MAX_BYTES: usize = 512 << 10;

/// An engine that buffers the small writes of another. Nothing else may write to that one.
pub struct WriteBehindEngine {
    engine: Arc<dyn Engine>,
    /// A flush replaces the buffer, and the old one lives on in its snapshots.
    buffer: RwLock<Arc<RwLock<WriteBuffer>>>,
    /// Held for each change of the buffer, and for the whole of a flush. Readers never wait for it.
    writer: Mutex<()>,
    write_observer: ObserverSlot,
    max_changes: usize,
    has_forgotten_lock_bug: bool,
}

impl WriteBehindEngine {
    /// Puts an empty buffer in front of `engine`.
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        Self::with_capacity(engine, MAX_CHANGES, Planted::Nothing)
    }

    /// Like [`WriteBehindEngine::new`], for tests that write little.
    pub fn with_capacity(engine: Arc<dyn Engine>, max_changes: usize, planted: Planted) -> Self {
        WriteBehindEngine {
            engine,
            buffer: RwLock::default(),
            writer: Mutex::default(),
            write_observer: ObserverSlot::default(),
            max_changes,
            has_forgotten_lock_bug: cfg!(feature = "planted-bugs") && planted == Planted::ForgetFlushedLock,
        }
    }

    /// Returns whether the buffer can hold `ops`, and they would not fill half of it.
    fn may_buffer(&self, ops: &[WriteOp]) -> bool {
        let bytes = |op: &WriteOp| match op {
            WriteOp::Put(_, key, value) => Some(key.len() + value.len()),
            WriteOp::Delete(_, key) => Some(key.len()),
            WriteOp::DeleteRange(..) => None,
        };
        ops.len() <= self.max_changes / 2
            && ops.iter().map(bytes).sum::<Option<usize>>().is_some_and(|bytes| bytes <= MAX_BYTES / 2)
            && !self.engine.run_tracker().is_changed_by(ops)
            // The engine refuses reads of keys whose state a damaged block hides, and the buffer must not answer them.
            && !self.engine.damage().is_set()
    }

    fn write_to_buffer(&self, ops: &[WriteOp]) -> Result<(), EngineError> {
        let writer = self.writer.lock();
        let is_full = {
            let buffer = self.buffer.read();
            let mut buffer = buffer.write();
            buffer.append(ops);
            buffer.change_count() >= self.max_changes || buffer.bytes() >= MAX_BYTES
        };
        if is_full { self.flush_as(&writer) } else { Ok(()) }
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.flush_as(&self.writer.lock())
    }

    fn flush_as(&self, _writer: &MutexGuard<'_, ()>) -> Result<(), EngineError> {
        let buffer = self.buffer.read().clone();
        if buffer.read().change_count() == 0 {
            return Ok(());
        }

        let stored = OnceLock::new();
        // A lock that cannot be read may be there.
        let has_lock = |key: &[u8]| stored.get_or_init(|| self.engine.snapshot()).get(Cf::Lock, key) != Ok(None);
        let ops = buffer.read().net_effect(has_lock, self.has_forgotten_lock_bug);
        self.engine.write(WriteBatch { ops })?;

        // Until here, a snapshot sees the changes twice, which does no harm.
        *self.buffer.write() = Arc::default();
        Ok(())
    }
}

impl Engine for WriteBehindEngine {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        // Both locks are held, so that the engine has no later change than the buffer, and lacks no earlier one.
        let buffer = self.buffer.read();
        let changes = buffer.read();
        let stored = self.engine.snapshot();
        match changes.change_count() {
            0 => stored,
            change_count => Arc::new(BufferedSnapshot::new(buffer.clone(), change_count, stored)),
        }
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        self.write_observer.before_write(&batch.ops);
        if self.may_buffer(&batch.ops) {
            self.write_to_buffer(&batch.ops)?;
        } else {
            // Small writes go on beside this one. They are of other regions, so their order does not matter.
            self.flush()?;
            self.engine.write(batch.clone())?;
        }
        self.write_observer.after_write(&batch.ops);
        Ok(())
    }

    fn observer(&self) -> &ObserverSlot {
        &self.write_observer
    }

    fn sync(&self) -> Result<(), EngineError> {
        self.flush()?;
        self.engine.sync()
    }

    fn ingest(&self, folder: &str, parts: &[Part], cf: Cf) -> Result<(), EngineError> {
        self.flush()?;
        self.engine.ingest(folder, parts, cf)
    }

    fn ingest_file(&self, cf: Cf, file: Bytes) -> Result<(), EngineError> {
        self.flush()?;
        self.engine.ingest_file(cf, file)
    }

    // The buffer has no runs, no range deletions and no files, so the engine does the rest alone.

    fn run_tracker(&self) -> &RunTracker {
        self.engine.run_tracker()
    }

    fn damage(&self) -> &DamageSlot {
        self.engine.damage()
    }

    fn pause_compactions(&self) -> Result<(), EngineError> {
        self.engine.pause_compactions()
    }

    fn repair_table(&self) -> Result<Vec<KeyRange>, EngineError> {
        self.engine.repair_table()
    }

    fn family_size(&self, cf: Cf, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        self.engine.family_size(cf, start, end)
    }

    fn limit_write_buffer(&self, bytes: u64) -> Result<(), EngineError> {
        self.engine.limit_write_buffer(bytes)
    }

    fn files_version(&self) -> u64 {
        self.engine.files_version()
    }

    fn reclaim_space(&self) -> Result<(), EngineError> {
        self.engine.reclaim_space()
    }

    fn has_deleted_ranges(&self) -> bool {
        self.engine.has_deleted_ranges()
    }

    fn compact_deleted_range(&self, free_bytes: u64) -> Result<(), EngineError> {
        self.engine.compact_deleted_range(free_bytes)
    }

    fn backlog(&self) -> Result<EngineBacklog, EngineError> {
        self.engine.backlog()
    }

    fn write_sequence(&self) -> Option<u64> {
        self.engine.write_sequence()
    }

    fn statistics(&self) -> Vec<Statistic> {
        self.engine.statistics()
    }

    fn files(&self) -> &dyn Files {
        self.engine.files()
    }

    fn export(&self, snapshot: &dyn Snapshot, range: &KeyRange, folder: &str) -> Result<Vec<Part>, EngineError> {
        self.engine.export(snapshot, range, folder)
    }

    fn index_ingested_runs(&self, folder: &str, parts: &[Part], range: &KeyRange) -> Result<(), EngineError> {
        self.engine.index_ingested_runs(folder, parts, range)
    }

    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        self.engine.sorted_file(records)
    }
}
