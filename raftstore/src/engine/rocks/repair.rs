//! Finds a damaged table file, and writes its keys again until no read needs it ([`crate::repair`]).
//!
//! One batch deletes a short range and puts back what the range held, so the engine's contents never change. Other
//! writes wait from the read of that range until the batch is written. The range tombstone is needed even where nothing
//! is put back: the file's own tombstones may hide older records, which would return without it.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use proto::KeyRange;
use rocksdb::{LiveFile, ReadOptions};

use super::{CF_NAMES, RocksEngine, damage_reporting_error_mapper, engine_error, file_error, integrity, manifest};
use crate::{
    damage::Severity,
    engine::{Cf, Engine, EngineError, PART_FAMILIES, WriteOp},
    keys,
    repair::RepairProgress,
};

/// The size of one rewritten range, in bytes. Other writes wait for some milliseconds meanwhile.
const REWRITE_BATCH_BYTES: usize = 1 << 20;
/// How many ranges one step rewrites.
const REWRITES_PER_STEP: usize = 16;
/// How many files one step compares with their checksums.
const VERIFICATIONS_PER_STEP: usize = 8;
/// How long a rewrite waits for the writes in flight. Later writes wait behind it.
const MAX_WRITE_GATE_WAIT: Duration = Duration::from_millis(20);

/// The engine's one repair. A second damaged file is found after the restart that ends it.
#[derive(Default)]
pub(super) struct TableRepair {
    /// Shared by all writes, and exclusive for a rewrite.
    write_gate: RwLock<()>,
    /// The files that the search has found sound.
    verified_paths: Mutex<BTreeSet<PathBuf>>,
    damaged_table: Mutex<Option<DamagedTable>>,
}

struct DamagedTable {
    path: PathBuf,
    cf: Cf,
    progress: RepairProgress,
}

impl TableRepair {
    /// Keeps rewrites out until the result is dropped. Every write of `data` or `lock` needs that.
    pub(super) fn write_permit(&self) -> RwLockReadGuard<'_, ()> {
        self.write_gate.read()
    }

    /// Records the range tombstones of a written batch. Call it under the batch's permit.
    pub(super) fn note_range_deletions(&self, ops: &[WriteOp]) {
        for op in ops {
            if let WriteOp::DeleteRange(cf, start, end) = op
                && let Some(table) = &mut *self.damaged_table.lock()
                && table.cf == *cf
            {
                table.progress.mark_overwritten(&KeyRange::new(start.clone(), end.clone()));
            }
        }
    }
}

impl RocksEngine {
    /// Does the next step of the repair, and returns the ranges that cannot be read.
    pub(super) fn advance_table_repair(&self) -> Result<Vec<KeyRange>, EngineError> {
        let has_table = self.table_repair.damaged_table.lock().is_some();
        if !has_table {
            self.search_damaged_table()?;
        }

        for _ in 0..REWRITES_PER_STEP {
            if !self.rewrite_next_range()? {
                break;
            }
        }

        let repaired_path = match &*self.table_repair.damaged_table.lock() {
            Some(table) if table.progress.is_complete() => table.path.clone(),
            Some(table) => return Ok(table.progress.unreadable_ranges().to_vec()),
            None => return Ok(Vec::new()),
        };
        self.sync()?;
        manifest::mark_repaired(&repaired_path)?;
        self.detected_corruption.mark_table_repaired();
        Ok(Vec::new())
    }

    /// Looks at some more files, and begins the repair of a damaged one. Reports worse damage if all are sound.
    fn search_damaged_table(&self) -> Result<(), EngineError> {
        let Some(damage) = self.detected_corruption.get() else { return Ok(()) };
        let files = self.db.live_files().map_err(engine_error)?;

        // RocksDB names the file only in its error's text. That saves the search, and is safe: the repair of a sound
        // file loses nothing.
        if let Some(file) = files.iter().find(|file| damage.reason.contains(&file.name)) {
            self.begin_table_repair(file, &damage.reason);
            return Ok(());
        }

        let mut verified_paths = self.table_repair.verified_paths.lock();
        let mut checksums = integrity::sst_file_checksums(&self.db, &self.encryption)?;
        checksums.retain(|checksum| !verified_paths.contains(&checksum.path));
        for checksum in checksums.iter().take(VERIFICATIONS_PER_STEP) {
            let defect = checksum.defect(&mut |_| {}).map_err(|e| file_error(&checksum.path, &e))?;
            let Some(defect) = defect else {
                verified_paths.insert(checksum.path.clone());
                continue;
            };

            if let Some(file) = files.iter().find(|file| manifest::table_path(&self.db, file) == checksum.path) {
                self.begin_table_repair(file, &defect);
            }
            return Ok(());
        }

        if checksums.len() <= VERIFICATIONS_PER_STEP {
            self.detected_corruption.report(Severity::BadChecksum, &damage.reason);
        }
        Ok(())
    }

    /// Begins to repair `file`. No other store has the records of `meta`, so damage there is reported as worse.
    fn begin_table_repair(&self, file: &LiveFile, reason: &str) {
        let family = PART_FAMILIES.into_iter().find(|cf| CF_NAMES[*cf as usize].1 == file.column_family_name);
        let Some(cf) = family else { return self.detected_corruption.report(Severity::BadChecksum, reason) };

        let start = file.start_key.clone().unwrap_or_default();
        let mut end = file.end_key.clone().unwrap_or_default();
        end.push(0);
        let progress = RepairProgress::new(KeyRange::new(start, end));

        // A write that began before the damage was known may delete a range without a range tombstone.
        let Some(_gate) = self.table_repair.write_gate.try_write_for(MAX_WRITE_GATE_WAIT) else { return };
        let path = manifest::table_path(&self.db, file);
        tracing::warn!(file = %path.display(), level = file.level, "the repair of a damaged file begins");
        *self.table_repair.damaged_table.lock() = Some(DamagedTable { path, cf, progress });
    }

    /// Rewrites the start of the next range, up to a region's border at most. Returns whether more can be done at once.
    fn rewrite_next_range(&self) -> Result<bool, EngineError> {
        let Some(gate) = self.table_repair.write_gate.try_write_for(MAX_WRITE_GATE_WAIT) else { return Ok(false) };
        let has_more = self.rewrite_next_range_alone();
        // Otherwise the next range takes the gate before the waiting writes wake up.
        RwLockWriteGuard::unlock_fair(gate);
        has_more
    }

    /// The caller holds the write gate.
    fn rewrite_next_range_alone(&self) -> Result<bool, EngineError> {
        let mut damaged_table = self.table_repair.damaged_table.lock();
        let Some(DamagedTable { cf, progress, .. }) = &mut *damaged_table else { return Ok(false) };
        let untried_range = progress.next_untried_range();
        let is_retry = untried_range.is_none();
        let Some(range) = untried_range.or_else(|| progress.next_range_to_retry()) else { return Ok(false) };

        let (range, is_needed) = self.cut_at_replica_border(range)?;
        let (range, records) = match self.read_start_of_range(*cf, &range) {
            Ok(range_and_records) => range_and_records,
            Err(_) if is_needed => {
                progress.mark_unreadable(&range);
                return Ok(!is_retry);
            }
            Err(_) => (range, Vec::new()),
        };

        let family = self.cf_handle(*cf)?;
        let mut writes = rocksdb::WriteBatch::default();
        writes.delete_range_cf(family, &range.start, &range.end);
        for (key, value) in records {
            writes.put_cf(family, key, value);
        }
        self.db.write(writes).map_err(damage_reporting_error_mapper(&self.detected_corruption))?;
        progress.mark_overwritten(&range);
        Ok(true)
    }

    /// Returns `range` up to the first border of a replica, and whether a replica may have data in that part.
    fn cut_at_replica_border(&self, mut range: KeyRange) -> Result<(KeyRange, bool), EngineError> {
        let snapshot = self.snapshot();
        // A replica that installs its first snapshot has data before it has a region state.
        let (first, end) = keys::snapshot_keys();
        let mut is_needed = snapshot.cursor(Cf::Meta, &first, &end).seek_to_first()?;

        let (first, end) = keys::region_keys();
        let mut cursor = snapshot.cursor(Cf::Meta, &first, &end);
        let mut has_region = cursor.seek_to_first()?;
        while has_region {
            let region = keys::decode_region(cursor.value()).map_err(|e| EngineError::Corrupt(e.to_string()))?;
            is_needed |= region.range.contains(&range.start);
            for border in [region.range.start, region.range.end] {
                if border > range.start && range.contains(&border) {
                    range.end = border;
                }
            }
            has_region = cursor.next()?;
        }
        Ok((range, is_needed))
    }

    /// Reads about [`REWRITE_BATCH_BYTES`] of a bounded range. Returns the part that was read, and its records.
    fn read_start_of_range(&self, cf: Cf, range: &KeyRange) -> Result<(KeyRange, Vec<Record>), EngineError> {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.set_iterate_upper_bound(range.end.to_vec());
        options.fill_cache(false);
        let mut iterator = self.db.raw_iterator_cf_opt(self.cf_handle(cf)?, options);

        let mut records = Vec::new();
        let mut bytes = 0;
        iterator.seek(&range.start);
        while let Some((key, value)) = iterator.item() {
            if bytes >= REWRITE_BATCH_BYTES {
                return Ok((KeyRange::new(range.start.clone(), key.to_vec()), records));
            }
            bytes += key.len() + value.len();
            records.push((key.to_vec(), value.to_vec()));
            iterator.next();
        }
        iterator.status().map_err(engine_error)?;
        Ok((range.clone(), records))
    }
}

/// A key and its value.
type Record = (Vec<u8>, Vec<u8>);

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use bytes::Bytes;
    use proto::{Epoch, Peer, PeerId, PeerRole, Region, RegionId, StoreId};

    use super::*;
    use crate::{
        encryption::{DataKeys, Encryption, KeyRing},
        engine::{DamageDetection, WriteBatch, rocks::RocksOptions},
    };

    const TABLES: [u8; 3] = [1, 2, 3];
    const ROWS: u8 = 200;

    fn open(directory: &Path, encryption: &Encryption) -> RocksEngine {
        RocksEngine::open_checked(directory, RocksOptions::default(), DamageDetection::default(), encryption.clone())
            .unwrap()
    }

    /// Opens the engine as after a failed compaction: it compacts nothing, and must search for the damaged file.
    fn open_damaged(directory: &Path, encryption: &Encryption) -> RocksEngine {
        let detection = DamageDetection::default();
        detection.damage.report(Severity::BadTable, "a compaction has failed");
        RocksEngine::open_checked(directory, RocksOptions::default(), detection, encryption.clone()).unwrap()
    }

    fn key(table: u8, row: u8) -> Bytes {
        Bytes::from(vec![table, row, 0, 0, 0, 0, 0, 0, 0, 0])
    }

    fn table_range(table: u8) -> KeyRange {
        KeyRange::new(vec![table], vec![table + 1])
    }

    /// Writes three regions, whose row 0 is deleted, to two files. Returns the path of the newer and larger one.
    fn fill(engine: &RocksEngine, cf: Cf) -> PathBuf {
        let write_file = |ops| {
            engine.write(WriteBatch { ops }).unwrap();
            engine.db.flush_cf(engine.cf_handle(cf).unwrap()).unwrap();
        };
        engine.pause_compactions().unwrap();
        write_file(TABLES.map(|table| WriteOp::Put(cf, key(table, 0), "old".into())).to_vec());

        let mut noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
        let mut ops = Vec::new();
        for table in TABLES {
            let id = RegionId(table.into());
            let peers = vec![Peer { id: PeerId(1), store: StoreId(1), role: PeerRole::Voter }];
            let region = Region { id, range: table_range(table), epoch: Epoch { conf_ver: 1, version: 1 }, peers };
            ops.push(WriteOp::Put(Cf::Meta, keys::region_key(id), keys::encode_region(&region)));
            ops.push(WriteOp::Delete(cf, key(table, 0)));
            for row in 1..=ROWS {
                // The first byte is none that a run begins with.
                let value = noise.by_ref().take(1024).map(|n| n.to_be_bytes()[0]);
                ops.push(WriteOp::Put(cf, key(table, row), [0].into_iter().chain(value).collect()));
            }
        }
        write_file(ops);

        let largest = engine.db.live_files().unwrap().into_iter().max_by_key(|file| file.size).unwrap();
        manifest::table_path(&engine.db, &largest)
    }

    fn records(engine: &RocksEngine, cf: Cf) -> Result<Vec<Record>, EngineError> {
        let snapshot = engine.snapshot();
        let mut cursor = snapshot.cursor(cf, b"", b"");
        let mut records = Vec::new();
        let mut has_record = cursor.seek_to_first()?;
        while has_record {
            records.push((cursor.key().to_vec(), cursor.value().to_vec()));
            has_record = cursor.next()?;
        }
        Ok(records)
    }

    /// Flips a bit at `percent` of the file, and repairs it from an export. Returns the tables that needed the export.
    fn repair_flipped_bit(cf: Cf, percent: usize, encryption: &Encryption) -> Vec<u8> {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), encryption);
        let path = fill(&engine, cf);
        let expected = records(&engine, cf).unwrap();
        let export = |table: u8| engine.export(&*engine.snapshot(), &table_range(table), &table.to_string()).unwrap();
        let parts = TABLES.map(export);
        drop(engine);

        let mut bytes = fs::read(&path).unwrap();
        let offset = bytes.len() * percent / 100;
        bytes[offset] ^= 1;
        fs::write(&path, bytes).unwrap();

        // A crash in the middle only makes the repair start over.
        assert!(!open_damaged(directory.path(), encryption).repair_table().unwrap().is_empty());

        let engine = open_damaged(directory.path(), encryption);
        assert!(records(&engine, cf).is_err());
        let unreadable = engine.repair_table().unwrap();
        let is_unreadable = |table: &u8| unreadable.iter().any(|range| range.intersect(&table_range(*table)).is_some());
        let tables = Vec::from_iter(TABLES.into_iter().filter(is_unreadable));
        for table in &tables {
            let range = table_range(*table);
            let folder = table.to_string();
            let parts = &parts[usize::from(*table) - 1];
            let clear = WriteOp::DeleteRange(cf, range.start.clone(), range.end.clone());
            engine.write(WriteBatch { ops: vec![clear] }).unwrap();
            engine.ingest(&folder, parts, cf).unwrap();
            engine.index_ingested_runs(&folder, parts, &range).unwrap();
        }
        assert_eq!(engine.repair_table(), Ok(Vec::new()));
        assert_eq!(engine.damage().severity(), Some(Severity::RepairedTable));
        drop(engine);

        let engine = open(directory.path(), encryption);
        assert!(engine.db.live_files().unwrap().iter().all(|file| manifest::table_path(&engine.db, file) != path));
        assert!(records(&engine, cf).unwrap() == expected && !engine.damage().is_set());
        tables
    }

    #[test]
    fn a_bad_block_costs_only_the_regions_that_have_keys_in_it() {
        for encryption in [Encryption::default(), KeyRing::new(DataKeys::generate(0).unwrap()).into()] {
            for cf in PART_FAMILIES {
                assert_eq!(
                    repair_flipped_bit(cf, 1, &encryption),
                    [1],
                    "the block in which the ingestion looks for an overlap"
                );
                assert_eq!(repair_flipped_bit(cf, 50, &encryption), [2]);
            }
        }
    }

    #[test]
    fn damage_outside_the_tables_is_not_repaired() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), &Encryption::default());
        fill(&engine, Cf::Data);
        engine.damage().report(Severity::BadTable, "a record of the manifest");
        assert_eq!(engine.repair_table(), Ok(Vec::new()));
        assert_eq!(engine.damage().severity(), Some(Severity::BadChecksum));
    }
}
