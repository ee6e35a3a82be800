//! The on-disk implementation of `Files`.

use std::{
    fs::{self, File, OpenOptions},
    io::{ErrorKind, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use bytes::Bytes;

use super::{EngineError, Files};

/// The on-disk store of snapshot files. Its folders are under one directory, on the same file system as the state
/// engine.
pub struct DiskFiles {
    root: PathBuf,
}

fn io_error(path: &Path, error: std::io::Error) -> EngineError {
    EngineError::Io(format!("{}: {error}", path.display()))
}

impl DiskFiles {
    /// Opens or creates the directory.
    pub fn open(root: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(root).map_err(|e| io_error(root, e))?;
        Ok(DiskFiles { root: root.to_path_buf() })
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
        let mut file = OpenOptions::new().create(true).append(true).open(&path).map_err(|e| io_error(&path, e))?;
        file.write_all(bytes).map_err(|e| io_error(&path, e))
    }

    fn read(&self, folder: &str, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError> {
        let path = self.folder_path(folder).join(file);
        let mut file = File::open(&path).map_err(|e| io_error(&path, e))?;
        file.seek(SeekFrom::Start(offset)).map_err(|e| io_error(&path, e))?;

        let mut bytes = Vec::new();
        file.take(max_bytes as u64).read_to_end(&mut bytes).map_err(|e| io_error(&path, e))?;
        Ok(bytes.into())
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
