//! The interface to the state engine, which stores the applied state of all regions.
//!
//! Writes are not synced individually, so a crash may lose the most recent ones, but none before the last
//! [`Engine::sync`]. Lost writes are replayed from the Raft log, which is synced.

#[cfg(test)]
mod contract;
pub mod files;
pub mod ledger;
pub mod memory;
mod observer;
mod parts;
pub mod rocks;
pub mod run;
pub mod write_behind;

use std::sync::Arc;

use bytes::Bytes;
use proto::KeyRange;

pub use files::Files;
pub use observer::{Observer, ObserverSlot};
pub use parts::{PART_FAMILIES, Part, check_parts, part_name};
pub use proto::Cf;

use crate::damage::DamageSlot;
use ledger::SyncLedger;

/// What the two engines of a store share to find and report damaged files.
#[derive(Clone, Debug, Default)]
pub struct DamageDetection {
    /// Tells a torn write from lost synced data. Without it, the engines drop whatever follows a bad record.
    pub ledger: Option<Arc<SyncLedger>>,
    /// Receives the damage that the engines find while they run.
    pub damage: Arc<DamageSlot>,
}

/// A disk failure or corrupt data. The store stops if a write fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// A read or write of the disk failed. The string is the cause.
    #[error("storage engine: {0}")]
    Io(String),
    /// The engine's directory cannot be created or written, or another process has it open.
    #[error("{0}")]
    Directory(String),
    /// A file is damaged, or a stored record cannot be decoded. The string says which and why.
    #[error("corrupt record: {0}")]
    Corrupt(String),
}

/// One operation of a write batch for the state engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Sets a key.
    Put(Cf, Bytes, Bytes),
    /// Removes a key.
    Delete(Cf, Bytes),
    /// Removes `start..end`; an empty `end` is "to the last key".
    DeleteRange(Cf, Bytes, Bytes),
}

/// Changes that become visible, and survive a crash, together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// The operations, in the order in which they are applied.
    pub ops: Vec<WriteOp>,
}

/// The length of the version suffix of keys in the `data` column family, in bytes. Keys that differ only in this suffix
/// form a key group, such as all versions of one row.
pub const GROUP_SUFFIX_LEN: usize = 8;

/// A callback that receives one record's key and value.
pub type PutRecord<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), EngineError> + 'a;
/// A function that passes one or more records, in key order, to a `PutRecord` callback.
pub type SortedRecords<'a> = dyn Fn(&mut PutRecord<'_>) -> Result<(), EngineError> + 'a;

/// One statistic of a storage engine, which is exported as a Prometheus gauge.
#[derive(Clone, Debug)]
pub struct Statistic {
    /// The metric's name, with its unit.
    pub name: &'static str,
    /// The metric's help text: one sentence that says what it measures.
    pub help: &'static str,
    /// The statistic's current value for each column family, with the family's name.
    pub values: Vec<(&'static str, u64)>,
}

/// The flushes and compactions that an engine has yet to do.
#[derive(Clone, Copy, Debug, Default)]
pub struct EngineBacklog {
    /// The size of a full memtable, in bytes.
    pub memtable_bytes: u64,
    /// The bytes in all memtables of those column families that wait for a flush.
    pub unflushed_bytes: u64,
    /// The most memtables of one column family that wait for a flush.
    pub immutable_memtables: u64,
    /// The most files in level 0 of one column family.
    pub level_0_files: u64,
    /// The most bytes that compactions of one column family have to rewrite.
    pub pending_compaction_bytes: u64,
}

/// The state engine: the key-value storage for the applied data of all regions of a store. It is implemented on RocksDB
/// and, for the simulator, in memory.
pub trait Engine: Send + Sync + 'static {
    /// Returns a snapshot, which later writes do not change.
    fn snapshot(&self) -> Arc<dyn Snapshot>;
    /// Applies a batch atomically; visible when it returns, durable after the next `sync`. Never waits for a flush or
    /// a compaction, so the caller must keep [`Engine::backlog`] within bounds.
    fn write(&self, batch: WriteBatch) -> Result<(), EngineError>;
    /// Returns the slot of the observer that [`Engine::write`] notifies.
    fn observer(&self) -> &ObserverSlot;

    /// Returns the tracker of the engine's runs. Whoever ingests files into the `lock` column family must load theirs.
    fn run_tracker(&self) -> &run::RunTracker;
    /// Returns the slot in which the engine reports failed checksums.
    fn damage(&self) -> &DamageSlot;
    /// Starts no more compactions, because one that reads a damaged block makes all later writes fail.
    fn pause_compactions(&self) -> Result<(), EngineError> {
        Ok(())
    }
    /// Does the next step in the repair of a damaged table file, and returns the ranges that only a snapshot can
    /// restore. The end of the repair shows in [`Engine::damage`]. Blocks; one thread at a time may call it.
    fn repair_table(&self) -> Result<Vec<KeyRange>, EngineError>;
    /// Makes everything written so far durable.
    fn sync(&self) -> Result<(), EngineError>;
    /// Returns the approximate size of the keys `start..end` on disk, in bytes, summed over the column families.
    fn approximate_size(&self, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        Ok(self.family_size(Cf::Data, start, end)? + self.family_size(Cf::Lock, start, end)?)
    }
    /// Like [`Engine::approximate_size`], for one column family. Deleted records count until they are compacted away.
    fn family_size(&self, cf: Cf, start: &[u8], end: &[u8]) -> Result<u64, EngineError>;
    /// Buffers at most about `bytes` of new versions from now on, and less if its memory allows only that. Sizes lack
    /// what is buffered. Blocks briefly if the limit changes.
    fn limit_write_buffer(&self, _bytes: u64) -> Result<(), EngineError> {
        Ok(())
    }
    /// Returns a number that changes when sizes may have changed without a write: at a flush or a compaction.
    fn files_version(&self) -> u64 {
        0
    }
    /// Begins to free the disk space of deleted records, where no other writes would. Call it every few seconds.
    /// May block.
    fn reclaim_space(&self) -> Result<(), EngineError> {
        Ok(())
    }
    /// Returns whether [`Engine::compact_deleted_range`] has work to do.
    fn has_deleted_ranges(&self) -> bool {
        false
    }
    /// Frees the disk space of the latest large range that was deleted, unless that might take more than `free_bytes`
    /// meanwhile. For a disk that is short of space. Blocks for as long as it takes to read the range.
    fn compact_deleted_range(&self, _free_bytes: u64) -> Result<(), EngineError> {
        Ok(())
    }
    /// Measures how far flushes and compactions are behind the writes. Never waits for the disk.
    fn backlog(&self) -> Result<EngineBacklog, EngineError> {
        Ok(EngineBacklog::default())
    }
    /// Returns a number that grows with each write, if the engine has one. It costs far less than [`Engine::backlog`].
    fn write_sequence(&self) -> Option<u64> {
        None
    }
    /// The engine's own statistics, for metrics. Those that cannot be read are left out.
    fn statistics(&self) -> Vec<Statistic> {
        Vec::new()
    }

    /// Returns the folders that `export` writes to and `ingest` reads from.
    fn files(&self) -> &dyn Files;
    /// Exports the user data and locks of `range` in `snapshot` as new sorted files in `folder`. It reads the whole
    /// range, so never call it on the store loop.
    fn export(&self, snapshot: &dyn Snapshot, range: &KeyRange, folder: &str) -> Result<Vec<Part>, EngineError>;
    /// Ingests the exported files of one column family on top of the existing data, without deleting the files.
    ///
    /// On return the ingested data is visible and durable, but earlier writes may not be durable yet. A caller that
    /// deleted old data first must therefore repeat that deletion after a crash.
    fn ingest(&self, folder: &str, parts: &[Part], cf: Cf) -> Result<(), EngineError>;
    /// Adds the runs of ingested `parts`, whose keys are in `range`, to the index of runs.
    fn index_ingested_runs(&self, _folder: &str, _parts: &[Part], range: &KeyRange) -> Result<(), EngineError> {
        self.run_tracker().index_lock_runs_in_range(&*self.snapshot(), range)
    }
    /// Builds an in-memory sorted file (for RocksDB, an SST) of `data` column family records, without changing the
    /// engine. Any engine of the same type accepts it in [`Engine::ingest_file`].
    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError>;
    /// Like [`Engine::ingest`], but for one sorted file whose contents are passed in memory.
    fn ingest_file(&self, cf: Cf, file: Bytes) -> Result<(), EngineError>;
}

/// A point-in-time, read-only view of the state engine. Later writes do not change it.
pub trait Snapshot: Send + Sync {
    /// The bounds of the runs in the `lock` column family.
    fn runs(&self) -> &run::RunIndex;

    /// The value of a key.
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Returns a cursor over `lower..upper`; an empty `upper` means no upper bound. It starts invalid: seek first.
    fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a>;
    /// Returns a cursor over the versions of one row: keys of the `data` column family that differ only in their last
    /// [`GROUP_SUFFIX_LEN`] bytes. It is faster than `cursor`, because the engine can skip files without that row. It
    /// supports only [`Cursor::seek`] and [`Cursor::next`], and every seek must stay within the row.
    fn group_cursor<'a>(&'a self, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        self.cursor(Cf::Data, lower, upper)
    }
}

/// Iterates over keys in byte order. A move returns `Ok(true)` if the cursor is on a record, `Ok(false)` if not.
pub trait Cursor: Send {
    /// Moves to the first key at or after `key`.
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError>;
    /// Moves to the last key at or before `key`.
    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError>;
    /// Moves to the first key.
    fn seek_to_first(&mut self) -> Result<bool, EngineError>;
    /// Moves to the last key.
    fn seek_to_last(&mut self) -> Result<bool, EngineError>;
    /// Moves to the next key.
    fn next(&mut self) -> Result<bool, EngineError>;
    /// Moves to the previous key.
    fn prev(&mut self) -> Result<bool, EngineError>;
    /// Returns the current key. Panics if the cursor is not on a record.
    fn key(&self) -> &[u8];
    /// Returns the current value. Panics if the cursor is not on a record.
    fn value(&self) -> &[u8];
}

/// Creates `directory` if it is missing, locks it until the result is dropped, and checks that files can be created in
/// it. RocksDB and raft-engine have locks too, but their errors have no kind for a directory that is in use.
pub(crate) fn lock_directory(directory: &std::path::Path) -> Result<std::fs::File, EngineError> {
    let directory_error = |description: &str, e: std::io::Error| {
        EngineError::Directory(format!(
            "{description} {}: {e}; check the path and its permissions",
            directory.display()
        ))
    };

    std::fs::create_dir_all(directory).map_err(|e| directory_error("can't create the directory", e))?;

    let lock = std::fs::File::open(directory).map_err(|e| directory_error("can't open the directory", e))?;
    lock.try_lock().map_err(|error| match error {
        std::fs::TryLockError::WouldBlock => EngineError::Directory(format!(
            "{} is in use by another process; stop it or choose another directory",
            directory.display()
        )),
        std::fs::TryLockError::Error(e) => directory_error("can't lock the directory", e),
    })?;

    let probe = directory.join(".writable");
    std::fs::write(&probe, b"").map_err(|e| directory_error("can't write in", e))?;
    std::fs::remove_file(&probe).map_err(|e| directory_error("can't remove a file in", e))?;
    Ok(lock)
}
