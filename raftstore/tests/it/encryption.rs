//! The two engines with a key: what their files show, and how they leave an old key behind.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use proto::{Cf, KeyRange, LogIndex, RegionId, Term};
use raft::eraftpb::{Entry, HardState};
use raftstore::{
    encryption::{DataKeys, Encryption, Key, KeyId, KeyRing},
    engine::{
        DamageDetection, Engine, EngineError, WriteBatch, WriteOp, check_parts,
        ledger::SyncLedger,
        part_name,
        rocks::{RocksEngine, RocksOptions},
    },
    log::{FileLog, LogBatch, LogEngine, LogError, Position, RegionLog},
};

/// No part of it repeats, so compression leaves its first occurrence whole.
const MARKER: &[u8] = b"q7Zk2mXw9RtB4vLp";
const REGION: RegionId = RegionId(7);
const SMALL: RocksOptions =
    RocksOptions { block_cache_bytes: 1 << 20, memtable_bytes: 1 << 20, background_jobs: 1, open_files: 64 };

fn new_keys() -> KeyRing {
    KeyRing::new(DataKeys::generate(0).unwrap())
}

fn change_keys(key_ring: &KeyRing, change: impl FnOnce(&mut DataKeys)) {
    let mut keys = DataKeys::clone(&key_ring.keys());
    change(&mut keys);
    key_ring.replace(keys);
}

fn add_key(key_ring: &KeyRing) {
    change_keys(key_ring, |keys| assert!(keys.add(Key::random().unwrap(), 0).is_some()));
}

fn open_state(directory: &Path, encryption: impl Into<Encryption>) -> Result<RocksEngine, EngineError> {
    let ledger = Some(Arc::new(SyncLedger::open(&directory.join("SYNCED")).unwrap()));
    let detection = DamageDetection { ledger, ..DamageDetection::default() };
    RocksEngine::open_checked(&directory.join("state"), SMALL, detection, encryption.into())
}

fn open_log(directory: &Path, encryption: impl Into<Encryption>) -> FileLog {
    FileLog::open_checked(&directory.join("log"), DamageDetection::default(), encryption.into()).unwrap()
}

fn key(number: u8) -> Bytes {
    [&[number], MARKER].concat().into()
}

/// Writes the key 1 by an ingestion, and the key 2 by a batch.
fn fill(engine: &RocksEngine) {
    engine.ingest_file(Cf::Data, engine.sorted_file(&|put| put(&key(1), MARKER)).unwrap()).unwrap();
    engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Data, key(2), MARKER.into())] }).unwrap();
    engine.sync().unwrap();
}

fn assert_filled(engine: &RocksEngine) {
    for number in [1, 2] {
        assert_eq!(engine.snapshot().get(Cf::Data, &key(number)).unwrap().as_deref(), Some(MARKER));
    }
}

fn entry(index: u64) -> Entry {
    Entry { index, term: 6, data: MARKER.into(), context: MARKER.into(), ..Entry::default() }
}

/// Appends one entry to a log that begins at index 6.
fn append(log: &FileLog, index: u64) {
    let change = RegionLog {
        entries: vec![entry(index)],
        hard_state: Some(HardState { term: 6, ..HardState::default() }),
        truncated: (index == 6).then_some(Position { index: LogIndex(5), term: Term(5) }),
        removed: index == 6,
    };
    log.write(LogBatch { regions: vec![(REGION, change)] }, true).unwrap();
}

fn read_entries(log: &FileLog, end: u64) -> Result<Vec<Entry>, LogError> {
    let mut entries = Vec::new();
    log.entries(REGION, LogIndex(6), LogIndex(end), u64::MAX, &mut entries).map(|()| entries)
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn wal_path(directory: &Path) -> PathBuf {
    let is_wal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    files(directory).into_iter().filter(is_wal).max().unwrap()
}

#[test]
fn no_file_shows_a_key_or_a_value() {
    let count_files_with_marker = |encryption: Encryption| {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_state(directory.path(), encryption.clone()).unwrap();
        fill(&engine);
        engine.export(&*engine.snapshot(), &KeyRange::default(), "snapshot").unwrap();
        append(&open_log(directory.path(), encryption), 6);

        let has_marker = |path: &PathBuf| fs::read(path).unwrap().windows(MARKER.len()).any(|bytes| bytes == MARKER);
        files(directory.path()).into_iter().filter(has_marker).count()
    };

    // The table, the manifest, the write-ahead log, the snapshot and the Raft log.
    assert_eq!(count_files_with_marker(Encryption::default()), 5);
    assert_eq!(count_files_with_marker(new_keys().into()), 0);
}

#[test]
fn a_snapshot_travels_between_stores_with_other_keys_or_none() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut sender = open_state(directories[0].path(), new_keys()).unwrap();
    fill(&sender);

    for (directory, encryption) in directories[1..].iter().zip([Encryption::default(), new_keys().into()]) {
        let receiver = open_state(directory.path(), encryption).unwrap();
        let parts = sender.export(&*sender.snapshot(), &KeyRange::default(), "out").unwrap();
        receiver.files().create("in").unwrap();
        for offset in (0..parts[0].bytes).step_by(100) {
            let chunk = sender.files().read("out", &part_name(0), offset, 100).unwrap();
            receiver.files().append("in", &part_name(0), &chunk).unwrap();
        }

        check_parts(receiver.files(), "in", &parts).unwrap();
        receiver.ingest("in", &parts, Cf::Data).unwrap();
        assert_filled(&receiver);
        sender = receiver;
    }
}

#[test]
fn the_checksum_of_a_table_finds_damage_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_state(directory.path(), new_keys()).unwrap();
    fill(&engine);

    let table = engine.file_checksums().unwrap().pop().unwrap();
    assert_eq!(table.defect(&mut |_| {}).unwrap(), None);
    let contents = fs::read(&table.path).unwrap();
    for at in [0, 30, 70, contents.len() - 1] {
        let mut flipped = contents.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &contents[..at]] {
            fs::write(&table.path, damaged).unwrap();
            assert!(table.defect(&mut |_| {}).unwrap().is_some(), "at {at}");
        }
    }
}

#[test]
fn what_a_power_loss_leaves_of_unsynced_writes_is_no_damage() {
    let directory = tempfile::tempdir().unwrap();
    let keys = new_keys();
    fill(&open_state(directory.path(), keys.clone()).unwrap());

    // Zeros behind the synced records decrypt to noise.
    let wal = wal_path(directory.path());
    fs::write(&wal, [fs::read(&wal).unwrap(), vec![0; 5000]].concat()).unwrap();
    assert_filled(&open_state(directory.path(), keys.clone()).unwrap());

    for (name, length) in [("900000.log", 20), ("910000.log", 5000)] {
        fs::write(directory.path().join("state").join(name), vec![0; length]).unwrap();
        assert_filled(&open_state(directory.path(), keys.clone()).unwrap());
    }

    fs::write(directory.path().join("state/OPTIONS-920000.dbtmp"), []).unwrap();
    assert!(!open_state(directory.path(), keys.clone()).unwrap().key_usage().unwrap().has_file_without_header);

    // The header of a synced file is another matter.
    fs::write(wal_path(directory.path()), [0; 5000]).unwrap();
    assert!(matches!(open_state(directory.path(), keys), Err(EngineError::Corrupt(_))));
}

#[test]
fn a_damaged_identity_file_is_written_again() {
    for encryption in [Encryption::default(), new_keys().into()] {
        let directory = tempfile::tempdir().unwrap();
        fill(&open_state(directory.path(), encryption.clone()).unwrap());
        fs::write(directory.path().join("state/IDENTITY"), "damaged").unwrap();
        assert_filled(&open_state(directory.path(), encryption).unwrap());
    }
}

#[test]
fn an_open_database_leaves_an_old_key_behind() {
    let directory = tempfile::tempdir().unwrap();
    let keys = new_keys();
    let engine = open_state(directory.path(), keys.clone()).unwrap();
    fill(&engine);
    engine.export(&*engine.snapshot(), &KeyRange::default(), "snapshot").unwrap();

    add_key(&keys);
    while engine.rewrite_tables_older_than(KeyId(2), 1).unwrap() == 1 {}
    engine.renew_logs_and_metadata().unwrap();
    assert!(engine.key_usage().unwrap().bytes(KeyId(1)) > 0, "the snapshot still needs the key");

    engine.files().remove("snapshot").unwrap();
    let usage = engine.key_usage().unwrap();
    assert!(usage.bytes(KeyId(1)) == 0 && usage.bytes(KeyId(2)) > 0 && !usage.has_file_without_header, "{usage:?}");

    change_keys(&keys, |keys| keys.retire(|_| true));
    drop(engine);
    assert_filled(&open_state(directory.path(), keys).unwrap());
}

#[test]
fn a_log_leaves_an_old_key_behind_without_a_truncation() {
    let directory = tempfile::tempdir().unwrap();
    let keys = new_keys();
    let first_keys = KeyRing::new(DataKeys::clone(&keys.keys()));
    let log = open_log(directory.path(), keys.clone());
    append(&log, 6);
    append(&log, 7);
    add_key(&keys);
    append(&log, 8);

    let usage = log.key_usage().unwrap();
    assert_eq!(usage.bytes(KeyId(1)), 2 * usage.bytes(KeyId(2)));
    log.reseal_old_entries().unwrap();
    assert_eq!([1, 2].map(|id| log.key_usage().unwrap().bytes(KeyId(id))), [0, 3 * usage.bytes(KeyId(2))]);

    change_keys(&keys, |keys| keys.retire(|_| true));
    append(&log, 9);
    drop(log);
    assert_eq!(read_entries(&open_log(directory.path(), keys), 10).unwrap(), [6, 7, 8, 9].map(entry));

    let with_outdated_keys = read_entries(&open_log(directory.path(), first_keys), 10);
    assert!(matches!(with_outdated_keys, Err(LogError::Directory(_))), "a missing key is no damage");
}
