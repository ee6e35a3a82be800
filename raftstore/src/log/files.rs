//! The on-disk Raft log, built on raft-engine. All regions share one sequence of files, and a batch costs one
//! fdatasync.

use std::{collections::BTreeMap, io::ErrorKind, panic::AssertUnwindSafe, path::Path, sync::Arc};

use parking_lot::{Mutex, MutexGuard, RwLock};
use proto::{LogIndex, RegionId, Term};
use raft::eraftpb::{Entry, HardState};
use raft_engine::{Command, Config, Engine, MessageExt, ReadableSize, RecoveryMode};

use super::{
    LogBatch, LogEngine, LogError, LogState, Position, RegionLog,
    file_system::{self, LogFileSystem},
    sealed_entry::{self, EntrySealer},
};
use crate::{
    damage::{DamageSlot, Severity},
    encryption::{Encryption, KeyId, KeyLookupError, KeyUsage},
    engine::DamageDetection,
    keys,
};

/// The size at which a log file is closed and a new one is started, in bytes. It is small, so that disk space is
/// reclaimed soon after truncation.
const TARGET_FILE_BYTES: u64 = 64 << 20;
/// The total size of the log files, in bytes, above which raft-engine purges the oldest files and rewrites their
/// remaining live entries.
const PURGE_THRESHOLD_BYTES: u64 = 512 << 20;
/// Log batches of at least this many bytes are compressed. For smaller ones, compression costs more time than it saves.
const COMPRESSION_THRESHOLD_BYTES: u64 = 16 << 10;
/// raft-engine passes its compression level to LZ4 as the acceleration: higher is faster. The store loop waits for it.
const LZ4_ACCELERATION: usize = 8;
/// The size of one read of a log whose entries are counted, in bytes.
const COUNT_PAGE_BYTES: usize = 4 << 20;

/// Key of a region's hard state in raft-engine's per-region key-value space.
const HARD_STATE_KEY: &[u8] = b"h";
/// Key of the position at which a region's log was truncated.
const TRUNCATED_STATE_KEY: &[u8] = b"t";

/// A region id for records that belong to no region; real ids start at 1.
const NO_REGION_ID: u64 = 0;
/// Key of the dummy record that forces a sync when there is nothing else to write.
const FSYNC_DUMMY_RECORD_KEY: &[u8] = b"s";

/// Tells raft-engine where an entry keeps its index.
struct EntryMessageExt;

impl MessageExt for EntryMessageExt {
    type Entry = Entry;
    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// What one write to the log leaves for the next.
#[derive(Default)]
struct WriterState {
    sealer: Option<EntrySealer>,
    /// The last batch, which raft-engine has emptied. It keeps up to 8 MiB of its buffer for the next one.
    empty_batch: Option<raft_engine::LogBatch>,
    /// The error of a failed sync. The kernel may have dropped the data, so no later write may count as durable.
    sync_failure: Option<LogError>,
}

impl WriterState {
    /// Runs a write, and converts the panic of raft-engine 0.4 on a failed sync into a lasting error.
    fn catch_fsync_panic(&mut self, write: impl FnOnce() -> raft_engine::Result<usize>) -> Result<(), LogError> {
        match std::panic::catch_unwind(AssertUnwindSafe(write)) {
            Ok(written) => written.map(drop).map_err(convert_engine_error),
            Err(panic) => {
                let failure =
                    LogError::Io(format!("the disk did not take it: {}", crate::driver::panic_message(&*panic)));
                self.sync_failure = Some(failure.clone());
                Err(failure)
            }
        }
    }
}

/// The Raft log on disk, in raft-engine.
pub struct FileLog {
    engine: Engine<LogFileSystem>,
    detected_corruption: Arc<DamageSlot>,
    encryption: Encryption,
    /// Locked for the whole of each write, so that no change comes between the read and the write of a resealed log.
    writer: Mutex<WriterState>,
    /// Shared by each read until it has decrypted its entries, so that a count of the keys can wait for it.
    read_gate: RwLock<()>,
    /// The last field, so that the directory is unlocked only after the engine is dropped.
    _directory_lock: std::fs::File,
}

impl FileLog {
    /// Like [`FileLog::open_checked`], for a plain log, which it cuts at its first bad record.
    pub fn open(directory: &Path) -> Result<Self, LogError> {
        Self::open_checked(directory, DamageDetection::default(), Encryption::default())
    }

    /// Opens or creates the log in `directory`. Records that a crash has torn are discarded, which is safe because they
    /// were never synced.
    ///
    /// Fails with `Corrupt`, and changes no file, if synced records are lost. Fails with `Directory` if another process
    /// has the log open, or if the directory cannot be written.
    pub fn open_checked(
        directory: &Path,
        integrity: DamageDetection,
        encryption: Encryption,
    ) -> Result<Self, LogError> {
        let DamageDetection { ledger, damage } = integrity;
        let directory_lock =
            crate::engine::lock_directory(directory).map_err(|e| LogError::Directory(e.to_string()))?;
        let path = directory.display();
        let file_error = |error: std::io::Error| LogError::Io(format!("{path}: {error}"));

        // raft-engine would not notice a file that is missing or cut short.
        if let Some(ledger) = &ledger
            && let Some(defect) = file_system::find_truncated_file(ledger, directory).map_err(file_error)?
        {
            return Err(LogError::Corrupt(defect));
        }

        // Sealed entries are compressed one by one. A threshold of 0 turns the compression of batches off.
        let compression_threshold = if encryption.key_ring().is_some() { 0 } else { COMPRESSION_THRESHOLD_BYTES };
        let config = Config {
            dir: directory.to_str().ok_or_else(|| LogError::Directory(format!("{path} is not UTF-8")))?.to_string(),
            target_file_size: ReadableSize(TARGET_FILE_BYTES),
            purge_threshold: ReadableSize(PURGE_THRESHOLD_BYTES),
            batch_compression_threshold: ReadableSize(compression_threshold),
            compression_level: Some(LZ4_ACCELERATION),
            // This mode cuts the last file at its first bad record. `LogFileSystem` refuses that within the synced
            // part.
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            ..Config::default()
        };

        let files = Arc::new(LogFileSystem(ledger.clone()));
        // raft-engine panics at records that do not fit together, but also at some errors of the operating system.
        let after_panic = |message: &str| {
            let mut synced_files = ledger.iter().flat_map(|ledger| ledger.synced_prefixes_in_directory(directory));
            let defect = synced_files.find_map(|file| file.defect(&mut |_| {}).ok()?);
            defect.map_or_else(|| LogError::Io(format!("{path}: {message}")), LogError::Corrupt)
        };
        let engine = std::panic::catch_unwind(AssertUnwindSafe(|| Engine::open_with_file_system(config, files)))
            .map_err(|panic| after_panic(&crate::driver::panic_message(&*panic)))?
            .map_err(|error| match convert_engine_error(error) {
                LogError::Corrupt(defect) => LogError::Corrupt(format!("{path}: {defect}")),
                LogError::Io(reason) => LogError::Io(format!("{path}: {reason}")),
                error => LogError::Directory(format!("can't open the Raft log in {path}: {error}")),
            })?;

        if let Some(ledger) = &ledger {
            file_system::record_recovered_files(ledger, directory).map_err(file_error)?;
        }

        let log = FileLog {
            engine,
            detected_corruption: damage,
            encryption,
            writer: Mutex::default(),
            read_gate: RwLock::default(),
            _directory_lock: directory_lock,
        };
        log.repeat_lost_truncations()?;
        Ok(log)
    }

    /// Drops the truncated entries that recovery has brought back. raft-engine forgets a truncation when it purges its
    /// file, and may still have the entries in a file of rewritten ones (`tests/upstream/raft_engine_compact.sh`). They
    /// may be under a retired data key, and raft-engine panics at an append that does not follow them.
    fn repeat_lost_truncations(&self) -> Result<(), LogError> {
        let mut batch = LogBatch::default();
        for region in self.engine.raft_groups().into_iter().map(RegionId) {
            if let Some(first) = self.engine.first_index(region.0)
                && let Some(truncated) = self.read_truncated_position(region)?
                && first <= truncated.index.0
            {
                batch.regions.push((region, RegionLog { truncated: Some(truncated), ..RegionLog::default() }));
            }
        }
        self.write(batch, false)
    }

    /// Returns the bytes of the entries that are not truncated, by their data keys. It reads them all, and waits for
    /// the running reads, so that none of them needs an old key that has no bytes.
    pub fn key_usage(&self) -> Result<KeyUsage, LogError> {
        let mut usage = KeyUsage::default();
        if self.encryption.key_ring().is_none() {
            return Ok(usage);
        }

        for region in self.engine.raft_groups().into_iter().map(RegionId) {
            let mut next_index = 0;
            loop {
                let no_writes = self.writer.lock();
                let page = self.stored_entries_from(region, next_index, Some(COUNT_PAGE_BYTES))?;
                // Otherwise this loop takes the lock again before a waiting write wakes up.
                MutexGuard::unlock_fair(no_writes);

                let Some(last) = page.last() else { break };
                next_index = last.index + 1;
                for stored in &page {
                    usage.add(self.key_id_of(region, stored)?, stored.data.len() as u64);
                }
            }
        }

        // A read may hold entries that were truncated or resealed before the count came to them.
        drop(self.read_gate.write());
        Ok(usage)
    }

    /// Durably writes each log that has entries under an old data key again, with the current key. So a key can be
    /// retired without a truncation, which a sleeping region or a lagging peer would hold up. Other writes wait for one
    /// region's log at a time.
    pub fn reseal_old_entries(&self) -> Result<(), LogError> {
        let Some(key_ring) = self.encryption.key_ring() else { return Ok(()) };
        let current = key_ring.keys().current_id();
        // A write that has begun under an old key may create a region's log, so the list waits for it.
        let mut writer = self.writer.lock();
        for region in self.engine.raft_groups().into_iter().map(RegionId) {
            MutexGuard::bump(&mut writer);

            // Entries are written in the order of their indexes, so the first one has the oldest key.
            let Some(first) = self.stored_entries_from(region, 0, Some(0))?.pop() else { continue };
            if self.key_id_of(region, &first)? >= current {
                continue;
            }

            // The entries must be in one batch, because an appended entry replaces all later ones.
            let stored_entries = self.stored_entries_from(region, 0, None)?;
            let entries = stored_entries.into_iter().map(|stored| self.unseal(region, stored));
            let change = RegionLog { entries: entries.collect::<Result<_, _>>()?, ..RegionLog::default() };
            self.seal_and_write(&mut writer, LogBatch { regions: vec![(region, change)] }, true)?;
        }
        Ok(())
    }

    /// Reads a region's entries from the index `low` on, as they are stored: at least one, unless there is none.
    fn stored_entries_from(
        &self,
        region: RegionId,
        low: u64,
        max_bytes: Option<usize>,
    ) -> Result<Vec<Entry>, LogError> {
        let mut entries = Vec::new();
        if let Some(first) = self.engine.first_index(region.0)
            && let Some(last) = self.engine.last_index(region.0)
            && low <= last
        {
            self.engine
                .fetch_entries_to::<EntryMessageExt>(region.0, low.max(first), last + 1, max_bytes, &mut entries)
                .map_err(|e| self.convert_read_error(e))?;
        }
        Ok(entries)
    }

    fn key_id_of(&self, region: RegionId, stored: &Entry) -> Result<KeyId, LogError> {
        sealed_entry::key_id(stored).map_err(|error| self.convert_key_error(region, stored, error))
    }

    /// Returns the entry that is stored as `stored`.
    fn unseal(&self, region: RegionId, stored: Entry) -> Result<Entry, LogError> {
        let Some(key_ring) = self.encryption.key_ring() else { return Ok(stored) };
        sealed_entry::unseal(&key_ring.keys(), region, &stored)
            .map_err(|error| self.convert_key_error(region, &stored, error))
    }

    /// Converts the error of an entry that cannot be decrypted. A missing key is no damage.
    fn convert_key_error(&self, region: RegionId, stored: &Entry, error: KeyLookupError) -> LogError {
        let reason = format!("{region}: entry {} cannot be decrypted: {error}", stored.index);
        match error {
            KeyLookupError::Damaged => self.convert_read_error(raft_engine::Error::Corruption(reason)),
            KeyLookupError::NewerKey(_) => LogError::Directory(reason),
        }
    }

    /// Encrypts the entries of `batch` with the current data key, if the log has one.
    fn seal_entries(&self, last_sealer: &mut Option<EntrySealer>, batch: &mut LogBatch) -> std::io::Result<()> {
        let Some(key_ring) = self.encryption.key_ring() else { return Ok(()) };
        let keys = key_ring.keys();
        let sealer = match last_sealer {
            Some(sealer) if sealer.key_id() == keys.current_id() => sealer,
            outdated => outdated.insert(EntrySealer::new(&keys)?),
        };

        for (region, change) in &mut batch.regions {
            for entry in &mut change.entries {
                *entry = sealer.seal(*region, entry)?;
            }
        }
        Ok(())
    }

    fn seal_and_write(&self, writer: &mut WriterState, mut batch: LogBatch, sync: bool) -> Result<(), LogError> {
        if let Some(failure) = &writer.sync_failure {
            return Err(failure.clone());
        }
        self.seal_entries(&mut writer.sealer, &mut batch).map_err(|error| LogError::Io(error.to_string()))?;

        let mut writes = writer.empty_batch.take().unwrap_or_default();
        for (region, change) in &batch.regions {
            add_to_log_batch(*region, change, &mut writes)?;
        }

        // An empty batch still has to make the earlier writes durable, and to reveal a hanging disk. raft-engine 0.4
        // skips its sync, so it gets a dummy record (`tests/upstream/raft_engine_sync.sh`).
        if writes.is_empty() {
            if !sync {
                return Ok(());
            }
            writes.put(NO_REGION_ID, FSYNC_DUMMY_RECORD_KEY.to_vec(), Vec::new()).map_err(convert_engine_error)?;
        }
        writer.catch_fsync_panic(|| self.engine.write(&mut writes, sync))?;
        writer.empty_batch = Some(writes);
        Ok(())
    }

    /// Converts an error of a read, and reports it as damage or as a failure of the disk.
    fn convert_read_error(&self, error: raft_engine::Error) -> LogError {
        let error = convert_engine_error(error);
        if matches!(error, LogError::Corrupt(_)) {
            self.detected_corruption.report(Severity::LostWrites, &error.to_string());
        } else {
            self.detected_corruption.read_errors().record(&error.to_string());
        }
        error
    }

    fn read_truncated_position(&self, region: RegionId) -> Result<Option<Position>, LogError> {
        let Some(bytes) = self.engine.get(region.0, TRUNCATED_STATE_KEY) else { return Ok(None) };
        keys::decode_position(&bytes).map(Some).map_err(|e| LogError::Corrupt(format!("{region}: {e}")))
    }
}

fn convert_engine_error(error: raft_engine::Error) -> LogError {
    match error {
        raft_engine::Error::Corruption(text) => LogError::Corrupt(text),
        raft_engine::Error::Io(error) if error.kind() == ErrorKind::InvalidData => LogError::Corrupt(error.to_string()),
        error @ (raft_engine::Error::Codec(_) | raft_engine::Error::Protobuf(_)) => {
            LogError::Corrupt(error.to_string())
        }
        other => LogError::Io(other.to_string()),
    }
}

/// Adds one region's log changes to a raft-engine batch, in the order in which they must take effect.
fn add_to_log_batch(region: RegionId, change: &RegionLog, batch: &mut raft_engine::LogBatch) -> Result<(), LogError> {
    let encode_position = |position: Position| keys::encode_position(position).to_vec();
    if change.removed {
        batch.add_command(region.0, Command::Clean);
        // The new log starts at `truncated`; the change's entries follow it.
        if let Some(start) = change.truncated {
            batch.put(region.0, TRUNCATED_STATE_KEY.to_vec(), encode_position(start)).map_err(convert_engine_error)?;
        }
    }

    if !change.entries.is_empty() {
        batch.add_entries::<EntryMessageExt>(region.0, &change.entries).map_err(convert_engine_error)?;
    }
    if let Some(hard_state) = &change.hard_state {
        batch.put_message(region.0, HARD_STATE_KEY.to_vec(), hard_state).map_err(convert_engine_error)?;
    }
    if !change.removed
        && let Some(truncated) = change.truncated
    {
        batch.put(region.0, TRUNCATED_STATE_KEY.to_vec(), encode_position(truncated)).map_err(convert_engine_error)?;
        // `Compact` drops the entries below its index, and the truncated entry itself must go too.
        batch.add_command(region.0, Command::Compact { index: truncated.index.0 + 1 });
    }
    Ok(())
}

impl LogEngine for FileLog {
    fn load(&self, region: RegionId) -> Result<Option<LogState>, LogError> {
        // Every log has a truncation point, the position before its first entry. Without one there is no log.
        let Some(truncated) = self.read_truncated_position(region)? else { return Ok(None) };
        let hard_state = self
            .engine
            .get_message::<HardState>(region.0, HARD_STATE_KEY)
            .map_err(convert_engine_error)?
            .ok_or_else(|| LogError::Corrupt(format!("{region}: no hard state")))?;

        let last = match self.engine.last_index(region.0).filter(|&last| last > truncated.index.0) {
            None => truncated,
            Some(last) => {
                let entry =
                    self.engine.get_entry::<EntryMessageExt>(region.0, last).map_err(|e| self.convert_read_error(e))?;
                let entry = entry.ok_or_else(|| LogError::Corrupt(format!("{region}: last entry {last} is gone")))?;
                Position { index: LogIndex(last), term: Term(entry.term) }
            }
        };
        Ok(Some(LogState { hard_state, truncated, last }))
    }

    fn hard_states_without_log(&self) -> Result<BTreeMap<RegionId, HardState>, LogError> {
        let mut hard_states = BTreeMap::new();
        for region in self.engine.raft_groups().into_iter().map(RegionId) {
            if self.read_truncated_position(region)?.is_none()
                && let Some(hard_state) =
                    self.engine.get_message(region.0, HARD_STATE_KEY).map_err(convert_engine_error)?
            {
                hard_states.insert(region, hard_state);
            }
        }
        Ok(hard_states)
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
        into: &mut Vec<Entry>,
    ) -> Result<(), LogError> {
        if low >= high {
            return Ok(());
        }

        let _running_read = self.read_gate.read();
        let missing =
            |reason: String| LogError::Corrupt(format!("{region}: entries {low}..{high} are not all there: {reason}"));
        let bytes = usize::try_from(max_bytes).ok();
        let mut stored_entries = Vec::new();
        match self.engine.fetch_entries_to::<EntryMessageExt>(region.0, low.0, high.0, bytes, &mut stored_entries) {
            Ok(0) => return Err(missing("none found".into())),
            Ok(_) => {}
            Err(e @ (raft_engine::Error::EntryCompacted | raft_engine::Error::EntryNotFound)) => {
                return Err(missing(e.to_string()));
            }
            Err(e) => return Err(self.convert_read_error(e)),
        }

        // A sealed entry may be compressed, so the limit is applied again.
        let mut total_bytes = 0;
        for (position, stored) in stored_entries.into_iter().enumerate() {
            let entry = self.unseal(region, stored)?;
            total_bytes += entry.data.len() as u64;
            if position > 0 && total_bytes > max_bytes {
                break;
            }
            into.push(entry);
        }
        Ok(())
    }

    fn write(&self, batch: LogBatch, sync: bool) -> Result<(), LogError> {
        self.seal_and_write(&mut self.writer.lock(), batch, sync)
    }

    fn sync(&self) -> Result<(), LogError> {
        self.write(LogBatch::default(), true)
    }

    fn purge(&self) -> Result<(), LogError> {
        // Ignore the returned list of regions that pin old files: the store truncates logs by its own rules.
        self.engine.purge_expired_files().map(drop).map_err(|e| self.convert_read_error(e))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::contract, *};

    #[test]
    fn passes_the_contract() {
        let directories = std::cell::RefCell::new(Vec::new());
        contract::run_contract_tests(&|| {
            let directory = tempfile::tempdir().unwrap();
            let log = FileLog::open(directory.path()).unwrap();
            directories.borrow_mut().push(directory);
            Arc::new(log)
        });
    }

    #[test]
    fn a_sync_alone_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let log = FileLog::open(directory.path()).unwrap();
        log.sync().unwrap();
        assert!(
            log.engine.get(NO_REGION_ID, FSYNC_DUMMY_RECORD_KEY).is_some(),
            "an empty batch would never meet the disk"
        );
    }

    #[test]
    fn no_write_follows_a_failed_sync() {
        let directory = tempfile::tempdir().unwrap();
        let log = FileLog::open(directory.path()).unwrap();
        let failure = log.writer.lock().catch_fsync_panic(|| panic!("pipe::sync()")).unwrap_err();
        assert_eq!(log.write(contract::build_append_batch(1, 6, &[6]), true), Err(failure));
    }

    /// Has raft-engine rewrite the live records of a closed log and delete its files, as it does when they are large.
    fn purge_all_files(directory: &Path) {
        let config = Config {
            dir: directory.to_str().unwrap().to_owned(),
            target_file_size: ReadableSize(1),
            purge_threshold: ReadableSize(1),
            purge_rewrite_threshold: Some(ReadableSize(PURGE_THRESHOLD_BYTES)),
            ..Config::default()
        };
        let engine = Engine::open(config).unwrap();

        // Each write begins a file, and only the older files are purged.
        for _ in 0..10 {
            let mut writes = raft_engine::LogBatch::default();
            writes.put(NO_REGION_ID, FSYNC_DUMMY_RECORD_KEY.to_vec(), Vec::new()).unwrap();
            engine.write(&mut writes, false).unwrap();
        }
        engine.purge_expired_files().unwrap();
    }

    #[test]
    fn truncated_entries_stay_away_after_a_purge() {
        let directory = tempfile::tempdir().unwrap();
        let log = FileLog::open(directory.path()).unwrap();
        contract::bootstrap_region(&log, 1);
        log.write(contract::build_append_batch(1, 6, &[6, 6]), true).unwrap();
        drop(log);
        purge_all_files(directory.path());

        let log = FileLog::open(directory.path()).unwrap();
        log.write(contract::build_append_batch(1, 8, &[6]), true).unwrap();
        let truncated = Some(Position { index: LogIndex(8), term: Term(6) });
        let change = RegionLog { truncated, ..RegionLog::default() };
        log.write(LogBatch { regions: vec![(RegionId(1), change)] }, true).unwrap();
        drop(log);
        purge_all_files(directory.path());

        let log = FileLog::open(directory.path()).unwrap();
        assert_eq!(log.engine.first_index(1), None);
        log.write(contract::build_append_batch(1, 9, &[6]), true).unwrap();
    }

    #[test]
    fn a_second_opener_is_told_why() {
        let directory = tempfile::tempdir().unwrap();
        let _first = FileLog::open(directory.path()).unwrap();
        let error = FileLog::open(directory.path()).err().unwrap();
        assert!(error.to_string().contains("in use by another process"), "{error}");
    }

    #[test]
    fn what_was_synced_is_there_after_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let log = FileLog::open(directory.path()).unwrap();
        for region in [1, 2] {
            contract::bootstrap_region(&log, region);
            log.write(contract::build_append_batch(region, 6, &[6, 7]), true).unwrap();
        }
        log.write(contract::build_log_reset_batch(2, 40), true).unwrap();
        log.write(contract::build_append_batch(2, 41, &[9]), true).unwrap();
        log.purge().unwrap();
        drop(log);

        let log = FileLog::open(directory.path()).unwrap();
        let load = |region| log.load(RegionId(region)).unwrap().unwrap();
        assert_eq!(load(1).last, Position { index: LogIndex(7), term: Term(7) });
        assert_eq!(load(1).truncated, Position { index: LogIndex(5), term: Term(5) });
        assert_eq!(load(2).truncated.index, LogIndex(40));
        assert_eq!(load(2).last, Position { index: LogIndex(41), term: Term(9) });
    }
}
