//! Damaged files of the two engines: whatever was synced is either recovered, or its loss is reported.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use proto::{Cf, LogIndex, RegionId, Term};
use raft::eraftpb::{Entry, HardState};
use raftstore::{
    engine::{
        DamageDetection, Engine, EngineError, WriteBatch, WriteOp,
        ledger::SyncLedger,
        rocks::{RocksEngine, RocksOptions},
    },
    log::{FileLog, LogBatch, LogEngine, LogError, Position, RegionLog},
};
use tempfile::TempDir;

const REGION: RegionId = RegionId(7);
const FIRST: u64 = 6;
const LAST: u64 = 9;
const SMALL: RocksOptions =
    RocksOptions { block_cache_bytes: 1 << 20, memtable_bytes: 1 << 20, background_jobs: 1, open_files: 64 };

fn integrity(directory: &Path) -> DamageDetection {
    let ledger = SyncLedger::open(&directory.join("SYNCED")).unwrap();
    DamageDetection { ledger: Some(Arc::new(ledger)), ..DamageDetection::default() }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Returns the names, below `directory`, of the files whose path contains `part`.
fn names(directory: &Path, part: &str) -> Vec<PathBuf> {
    let names = files(directory).into_iter().map(|path| path.strip_prefix(directory).unwrap().to_path_buf());
    names.filter(|name| name.to_string_lossy().contains(part)).collect()
}

/// Copies a directory, and replaces the contents of one file; `None` leaves that file out.
fn copy_with(directory: &Path, name: &Path, contents: Option<&[u8]>) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for other in names(directory, "").iter().filter(|other| *other != name) {
        fs::create_dir_all(copy.path().join(other).parent().unwrap()).unwrap();
        fs::copy(directory.join(other), copy.path().join(other)).unwrap();
    }
    if let Some(contents) = contents {
        fs::write(copy.path().join(name), contents).unwrap();
    }
    copy
}

/// Returns damaged forms of a file: missing, and with a cut or a flipped bit at about `places` places.
fn damaged_forms(bytes: &[u8], places: usize) -> Vec<Option<Vec<u8>>> {
    let flipped = |at: usize| [&bytes[..at], &[bytes[at] ^ (1 << (at % 8))], &bytes[at + 1..]].concat();
    let offsets = (0..bytes.len()).rev().step_by(bytes.len().div_ceil(places).max(1));
    offsets.flat_map(|at| [Some(flipped(at)), Some(bytes[..at].to_vec())]).chain([None]).collect()
}

fn append(log: &FileLog, index: u64, sync: bool) {
    let change = RegionLog {
        entries: vec![Entry { index, term: 6, data: vec![7; 10].into(), ..Entry::default() }],
        hard_state: Some(HardState { term: 6, ..HardState::default() }),
        truncated: (index == FIRST).then_some(Position { index: LogIndex(5), term: Term(5) }),
        removed: index == FIRST,
    };
    log.write(LogBatch { regions: vec![(REGION, change)] }, sync).unwrap();
}

/// Opens the log, reads all entries, and returns the last index.
fn read_log(directory: &Path) -> Result<u64, LogError> {
    let log = FileLog::open_checked(&directory.join("log"), integrity(directory), Default::default())?;
    let last = log.load(REGION)?.map_or(0, |state| state.last.index.0);
    log.entries(REGION, LogIndex(FIRST), LogIndex(last + 1), u64::MAX, &mut Vec::new()).map(|()| last)
}

#[test]
fn a_log_loses_no_synced_record_silently_and_may_lose_its_torn_end() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let integrity = integrity(directory.path());
    let log = FileLog::open_checked(&path.join("log"), integrity.clone(), Default::default()).unwrap();
    for index in FIRST..=LAST {
        append(&log, index, true);
    }
    append(&log, LAST + 1, false);

    let name = &names(path, ".raftlog")[0];
    let synced = integrity.ledger.unwrap().files().into_iter().find(|file| file.path.ends_with(name)).unwrap().bytes;
    let bytes = fs::read(path.join(name)).unwrap();

    for form in damaged_forms(&bytes[..synced as usize], 100) {
        let copy = copy_with(path, name, form.as_deref());
        assert!(matches!(read_log(copy.path()), Ok(LAST) | Err(LogError::Corrupt(_))), "{form:?}");
        assert_eq!(fs::read(copy.path().join(name)).ok(), form, "the damaged file is left alone");
    }

    let torn = [&bytes[..synced as usize + 20], &[0; 100]].concat();
    assert_eq!(read_log(copy_with(path, name, Some(&torn)).path()), Ok(LAST));
    assert_eq!(read_log(copy_with(path, name, Some(&bytes)).path()), Ok(LAST + 1));
}

/// Opens the state engine, and returns whether it has the keys that the test has written.
fn read_state(directory: &Path) -> Result<bool, EngineError> {
    let engine = RocksEngine::open_checked(&directory.join("state"), SMALL, integrity(directory), Default::default())?;
    for file in engine.file_checksums()? {
        file.defect(&mut |_| {}).unwrap().map_or(Ok(()), |defect| Err(EngineError::Corrupt(defect)))?;
    }
    let snapshot = engine.snapshot();
    Ok(snapshot.get(Cf::Lock, b"written")?.is_some() && snapshot.get(Cf::Data, b"ingested key")?.is_some())
}

#[test]
fn the_state_loses_no_synced_write_and_no_ingested_file_silently() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let engine = RocksEngine::open_checked(&path.join("state"), SMALL, integrity(path), Default::default()).unwrap();
    engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Lock, "written".into(), Bytes::new())] }).unwrap();
    engine.sync().unwrap();
    engine.ingest_file(Cf::Data, engine.sorted_file(&|put| put(b"ingested key", b"1")).unwrap()).unwrap();
    assert_eq!(read_state(copy_with(path, Path::new("none"), None).path()), Ok(true));

    for part in ["MANIFEST", "CURRENT", ".log", ".sst"] {
        let name = &names(path, part).into_iter().max().expect(part);
        for form in damaged_forms(&fs::read(path.join(name)).unwrap(), 8) {
            let outcome = read_state(copy_with(path, name, form.as_deref()).path());
            assert!(matches!(outcome, Err(EngineError::Corrupt(_))), "{name:?}: {outcome:?}");
        }
    }
}

#[test]
fn zeros_in_an_older_file_of_the_write_ahead_log_are_no_padding() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let engine = RocksEngine::open_checked(&path.join("state"), SMALL, integrity(path), Default::default()).unwrap();

    let put =
        |cf, key: &'static str| engine.write(WriteBatch { ops: vec![WriteOp::Put(cf, key.into(), Bytes::new())] });
    put(Cf::Lock, "written").unwrap();
    put(Cf::Data, "ingested key").unwrap();
    // The ingestion flushes only its own column family, so the first file of the log is still needed.
    engine.ingest_file(Cf::Data, engine.sorted_file(&|put| put(b"ingested key", b"1")).unwrap()).unwrap();
    engine.sync().unwrap();

    let wals = names(path, ".log");
    assert_eq!(wals.len(), 2, "{wals:?}");
    let name = wals.iter().min().unwrap();
    let zeros = vec![0; fs::read(path.join(name)).unwrap().len()];
    for form in [Some(&zeros[..]), None] {
        let outcome = read_state(copy_with(path, name, form).path());
        assert!(matches!(outcome, Err(EngineError::Corrupt(_))), "{outcome:?}");
    }
}
