//! Turns RocksDB's errors into the engine's, and reports those that mean damage.

use std::path::Path;

use crate::{
    damage::{DamageSlot, Severity},
    engine::EngineError,
};

pub(super) fn open_error(directory: &Path, error: &rocksdb::Error) -> EngineError {
    let path = directory.display();
    let text = error.to_string();
    if matches!(error.kind(), rocksdb::ErrorKind::Corruption) {
        EngineError::Corrupt(format!("{path}: {text}"))
    } else if matches!(error.kind(), rocksdb::ErrorKind::IOError) {
        EngineError::Io(format!("{path}: {text}"))
    } else {
        EngineError::Directory(format!("can't open the state in {path}: {text}"))
    }
}

pub(super) fn file_error(path: &Path, error: &std::io::Error) -> EngineError {
    EngineError::Io(format!("{}: {error}", path.display()))
}

pub(super) fn engine_error(error: rocksdb::Error) -> EngineError {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => EngineError::Corrupt(error.to_string()),
        _ => EngineError::Io(error.to_string()),
    }
}

/// Reports `error` as damage if it is a failed checksum, and returns it.
pub(super) fn report_if_corruption(damage: &DamageSlot, error: EngineError) -> EngineError {
    if let EngineError::Corrupt(reason) = &error {
        damage.report(Severity::BadTable, reason);
    }
    error
}

/// Returns a function that converts an error of the open database, and reports it if it is damage.
pub(super) fn damage_reporting_error_mapper(damage: &DamageSlot) -> impl Fn(rocksdb::Error) -> EngineError {
    move |error| report_if_corruption(damage, engine_error(error))
}

/// Converts an error of a read, and reports it as damage or as a failure of the disk.
pub(super) fn read_error(damage: &DamageSlot, error: rocksdb::Error) -> EngineError {
    if matches!(error.kind(), rocksdb::ErrorKind::IOError) {
        damage.read_errors().record(error.as_ref());
    }
    damage_reporting_error_mapper(damage)(error)
}
