//! Sets the files of a damaged store aside, so that the node can start again with an empty one.
//!
//! A process that finds damage only writes the file `DAMAGED`, because its engines are still open. The next process
//! moves the files, and renames `DAMAGED` last. So it can repeat these steps after a crash.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::Context;
use prost::Message;
use proto::wire::StoreIdentity;

use super::{DataDir, LOG, STATE, SYNC_LEDGER, replace_file, sync_directory};

/// The file with the copy of the store's identity: a `StoreIdentity`, followed by its CRC-32 in big-endian order.
const IDENTITY: &str = "IDENTITY";
/// The file that orders the next start to set the store aside. It holds the reason.
const MARKER: &str = "DAMAGED";
/// The folder with a subfolder for each damaged store, named by its id.
const QUARANTINE: &str = "damaged";
/// The name of the marker in a damaged store's folder. It stays when the store's files are deleted.
const REASON: &str = "REASON";
/// The files and folders that make up a store.
const STORE_FILES: [&str; 3] = [LOG, STATE, SYNC_LEDGER];

/// Reads the copy of the store's identity from a data directory; `None` if it is missing or damaged.
pub fn read_identity(directory: &Path) -> Option<StoreIdentity> {
    let path = directory.join(IDENTITY);
    let bytes = fs::read(&path).ok()?;
    let intact = bytes.split_last_chunk().filter(|(body, checksum)| crc32fast::hash(body).to_be_bytes() == **checksum);
    let identity = intact.and_then(|(body, _)| StoreIdentity::decode(body).ok());
    if identity.is_none() {
        tracing::error!(path = %path.display(), "the copy of the store's identity is damaged and is written again");
    }
    identity
}

/// Durably orders the next start in `directory` to set the store's files aside.
pub fn mark_damaged(directory: &Path, reason: &str) -> anyhow::Result<()> {
    replace_file(directory, MARKER, format!("{reason}\n").as_bytes())
}

/// Removes a file, or a folder with its contents, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

impl DataDir {
    /// Durably replaces the copy of the store's identity.
    pub fn write_identity(&self, identity: &StoreIdentity) -> anyhow::Result<()> {
        let mut bytes = identity.encode_to_vec();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        replace_file(&self.path, IDENTITY, &bytes)
    }

    /// Moves the store's files to `damaged/ID` if [`mark_damaged`] has ordered that, and leaves the identity of its
    /// successor. No engine may be open.
    pub fn quarantine_if_marked(&self) -> anyhow::Result<()> {
        let marker = self.path.join(MARKER);
        if !marker.exists() {
            return Ok(());
        }

        let identity = read_identity(&self.path)
            .with_context(|| format!("{} marks a store whose identity is unknown", marker.display()))?;
        // After a crash, the identity may be that of the successor already.
        let successor = node::replacement::successor(identity);
        let folder = self.path.join(QUARANTINE).join(successor.predecessors.last().unwrap_or(&0).to_string());

        let move_files = || {
            fs::create_dir_all(&folder)?;
            for name in STORE_FILES.into_iter().filter(|name| self.path.join(name).exists()) {
                remove(&folder.join(name))?;
                fs::rename(self.path.join(name), folder.join(name))?;
            }
            [&folder, &self.path.join(QUARANTINE), &self.path].into_iter().try_for_each(|path| sync_directory(path))
        };
        move_files().with_context(|| format!("the damaged store cannot be moved to {}", folder.display()))?;

        // The marker goes last, so that the next start repeats these steps after a crash.
        self.write_identity(&successor)?;
        fs::rename(&marker, folder.join(REASON))
            .and_then(|()| sync_directory(&self.path))
            .with_context(|| format!("{} cannot be moved", marker.display()))
    }

    /// Returns the folders of damaged stores that still have their files.
    pub fn quarantined_stores(&self) -> Vec<PathBuf> {
        let has_files = |folder: &PathBuf| STORE_FILES.iter().any(|name| folder.join(name).exists());
        self.quarantine_folders().filter(has_files).collect()
    }

    /// Deletes the files of all damaged stores, and keeps their reasons.
    pub fn delete_quarantined_stores(&self) -> anyhow::Result<()> {
        let mut paths = self.quarantine_folders().flat_map(|folder| STORE_FILES.map(|name| folder.join(name)));
        paths.try_for_each(|path| remove(&path).with_context(|| format!("{} cannot be deleted", path.display())))
    }

    /// Returns when a store in this directory was last given up as damaged.
    pub fn last_quarantine(&self) -> Option<SystemTime> {
        self.quarantine_folders().filter_map(|folder| fs::metadata(folder.join(REASON)).ok()?.modified().ok()).max()
    }

    fn quarantine_folders(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(self.path.join(QUARANTINE)).into_iter().flatten().flatten().map(|entry| entry.path())
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::Build;

    use super::*;

    #[test]
    fn a_marked_store_is_set_aside_once_even_after_a_crash_half_way() {
        let temp = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(temp.path(), &Build::current()).unwrap();
        data_dir.write_identity(&StoreIdentity { store_id: 3, ..StoreIdentity::default() }).unwrap();
        let folder = temp.path().join("damaged/3");
        for path in [data_dir.state(), folder.join(LOG)] {
            fs::create_dir_all(path).unwrap();
        }

        mark_damaged(temp.path(), "a flipped bit").unwrap();
        data_dir.quarantine_if_marked().unwrap();
        assert!(folder.join(LOG).exists() && folder.join(STATE).exists() && !data_dir.state().exists());
        let successor = read_identity(temp.path()).unwrap();
        assert_eq!((successor.store_id, successor.predecessors), (0, vec![3]));

        fs::create_dir(data_dir.state()).unwrap();
        data_dir.quarantine_if_marked().unwrap();
        assert_eq!(data_dir.quarantined_stores(), [folder]);
        data_dir.delete_quarantined_stores().unwrap();
        assert!(data_dir.quarantined_stores().is_empty() && data_dir.state().exists());
        assert!(data_dir.last_quarantine().is_some());
    }
}
