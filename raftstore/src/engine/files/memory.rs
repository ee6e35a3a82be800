//! The in-memory implementation of `Files`. A simulated crash truncates every unsynced file to half its length.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{EngineError, Files};

#[derive(Clone, Default)]
struct Folder {
    contents_by_file_name: BTreeMap<String, Vec<u8>>,
    is_synced: bool,
}

/// Snapshot folders kept in memory.
#[derive(Default)]
pub struct MemoryFiles(Mutex<BTreeMap<String, Folder>>);

impl MemoryFiles {
    /// Returns the folders as a restart would find them, with unsynced files torn.
    pub(in crate::engine) fn after_crash(&self) -> Self {
        let mut folders = self.0.lock().clone();
        for folder in folders.values_mut().filter(|folder| !folder.is_synced) {
            for file in folder.contents_by_file_name.values_mut() {
                file.truncate(file.len() / 2);
            }
            folder.is_synced = true;
        }
        MemoryFiles(Mutex::new(folders))
    }

    /// Returns the whole contents of a file.
    pub(in crate::engine) fn read_whole_file(&self, folder: &str, file: &str) -> Result<Bytes, EngineError> {
        self.read(folder, file, 0, usize::MAX)
    }
}

fn not_found_error(folder: &str, file: &str) -> EngineError {
    EngineError::Io(format!("{folder}/{file}: it is not there"))
}

impl Files for MemoryFiles {
    fn create(&self, folder: &str) -> Result<(), EngineError> {
        self.0.lock().entry(folder.into()).or_default();
        Ok(())
    }

    fn append(&self, folder: &str, file: &str, bytes: &[u8]) -> Result<(), EngineError> {
        let mut folders = self.0.lock();
        let folder = folders.get_mut(folder).ok_or_else(|| not_found_error(folder, file))?;
        folder.is_synced = false;
        folder.contents_by_file_name.entry(file.into()).or_default().extend_from_slice(bytes);
        Ok(())
    }

    fn read(&self, folder: &str, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError> {
        let folders = self.0.lock();
        let bytes = folders
            .get(folder)
            .and_then(|f| f.contents_by_file_name.get(file))
            .ok_or_else(|| not_found_error(folder, file))?;
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        Ok(Bytes::copy_from_slice(&bytes[from..from.saturating_add(max_bytes).min(bytes.len())]))
    }

    fn sync(&self, folder: &str) -> Result<(), EngineError> {
        self.0.lock().get_mut(folder).ok_or_else(|| not_found_error(folder, ""))?.is_synced = true;
        Ok(())
    }

    fn remove(&self, folder: &str) -> Result<(), EngineError> {
        self.0.lock().remove(folder);
        Ok(())
    }

    fn folders(&self) -> Result<Vec<String>, EngineError> {
        Ok(self.0.lock().keys().cloned().collect())
    }
}
