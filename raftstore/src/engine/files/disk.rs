//! The on-disk implementation of `Files`.

use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{EngineError, Files};
use crate::encryption::Encryption;

/// The on-disk store of snapshot files. Its folders are under one directory, on the same file system as the state
/// engine, and its files are encrypted like the engine's, which ingests them by hard links.
pub struct DiskFiles {
    root: PathBuf,
    encryption: Encryption,
}

fn io_error(path: &Path, error: std::io::Error) -> EngineError {
    let reason = format!("{}: {error}", path.display());
    if error.kind() == ErrorKind::InvalidData { EngineError::Corrupt(reason) } else { EngineError::Io(reason) }
}

impl DiskFiles {
    /// Opens or creates the directory.
    pub fn open(root: &Path, encryption: Encryption) -> Result<Self, EngineError> {
        fs::create_dir_all(root).map_err(|e| io_error(root, e))?;
        Ok(DiskFiles { root: root.to_path_buf(), encryption })
    }

    /// Returns a folder's path. Folder names never come from another store, so they need no sanitizing.
    pub(in crate::engine) fn folder_path(&self, folder: &str) -> PathBuf {
        self.root.join(folder)
    }

    fn sync_directory(path: &Path) -> Result<(), EngineError> {
        File::open(path).and_then(|directory| directory.sync_all()).map_err(|e| io_error(path, e))
    }
}

impl Files for DiskFiles {
    fn create(&self, folder: &str) -> Result<(), EngineError> {
        let path = self.folder_path(folder);
        fs::create_dir_all(&path).map_err(|e| io_error(&path, e))
    }

    fn append(&self, folder: &str, file: &str, bytes: &[u8]) -> Result<(), EngineError> {
        let path = self.folder_path(folder).join(file);
        self.encryption.append(&path, bytes).map_err(|e| io_error(&path, e))
    }

    fn read(&self, folder: &str, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError> {
        let path = self.folder_path(folder).join(file);
        let bytes = self.encryption.open(&path).and_then(|file| file.read_up_to(offset, max_bytes));
        bytes.map(Bytes::from).map_err(|e| io_error(&path, e))
    }

    fn sync(&self, folder: &str) -> Result<(), EngineError> {
        let path = self.folder_path(folder);
        for entry in fs::read_dir(&path).map_err(|e| io_error(&path, e))? {
            let file = entry.map_err(|e| io_error(&path, e))?.path();
            File::open(&file).and_then(|f| f.sync_all()).map_err(|e| io_error(&file, e))?;
        }

        // The files' names are in the folder, and the folder's name is in the root.
        Self::sync_directory(&path)?;
        Self::sync_directory(&self.root)
    }

    fn remove(&self, folder: &str) -> Result<(), EngineError> {
        let path = self.folder_path(folder);
        match fs::remove_dir_all(&path) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(io_error(&path, e)),
            _ => Ok(()),
        }
    }

    fn folders(&self) -> Result<Vec<String>, EngineError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.root).map_err(|e| io_error(&self.root, e))? {
            let name = entry.map_err(|e| io_error(&self.root, e))?.file_name();
            names.push(name.to_string_lossy().into_owned());
        }
        Ok(names)
    }
}
