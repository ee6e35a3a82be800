//! Sets the files of a damaged store aside, so that the node can start again with an empty one.
//!
//! A process that finds damage only writes the file `DAMAGED`, because its engines are still open. The next process
//! moves the files, and renames `DAMAGED` last. So it can repeat these steps after a crash. The file `PUT_BACK` orders
//! the reverse in the same way.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::Context;
use prost::Message;
use proto::wire::StoreIdentity;
use raftstore::read_errors::is_device_error;

use super::{DataDir, LOG, STATE, SYNC_LEDGER, replace_file, sync_directory};

/// The file with the copy of the store's identity: a `StoreIdentity`, followed by its CRC-32 in big-endian order.
pub(super) const IDENTITY: &str = "IDENTITY";
/// The file that orders the next start to set the store aside. It holds the reason.
const MARKER: &str = "DAMAGED";
/// The file that orders the next start to put a store back. It holds the store's id.
const PUT_BACK: &str = "PUT_BACK";
/// The file that says that a check of the store's files can tell whether it is still damaged. It moves with the store.
const CHECK_AGAIN: &str = "CHECK_AGAIN";
/// The folder with a subfolder for each damaged store, named by its id.
pub(super) const QUARANTINE: &str = "damaged";
/// The name of the marker in a damaged store's folder. It stays when the store's files are deleted.
const REASON: &str = "REASON";
/// The files and folders that make up a store.
const STORE_FILES: [&str; 3] = [LOG, STATE, SYNC_LEDGER];

/// The files of a store that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideStore {
    /// The store's id.
    pub id: u64,
    /// Its folder below `damaged/`.
    pub folder: PathBuf,
}

impl SetAsideStore {
    /// The directory of its Raft log.
    pub fn log(&self) -> PathBuf {
        self.folder.join(LOG)
    }
    /// The directory of its state engine.
    pub fn state(&self) -> PathBuf {
        self.folder.join(STATE)
    }
    /// The path of its sync ledger.
    pub fn sync_ledger(&self) -> PathBuf {
        self.folder.join(SYNC_LEDGER)
    }
}

/// Like [`try_read_identity`], for callers that do nothing without an identity: an unreadable one is `None` too.
pub fn read_identity(directory: &Path) -> Option<StoreIdentity> {
    try_read_identity(directory).ok().flatten()
}

/// Reads the copy of the store's identity from a data directory; `None` if it is missing or damaged. Fails if the disk
/// fails the read.
pub fn try_read_identity(directory: &Path) -> anyhow::Result<Option<StoreIdentity>> {
    let path = directory.join(IDENTITY);
    let bytes = match fs::read(&path) {
        Err(error) if !is_device_error(&error) => return Ok(None),
        bytes => bytes.with_context(|| format!("{} cannot be read", path.display()))?,
    };

    let intact = bytes.split_last_chunk().filter(|(body, checksum)| crc32fast::hash(body).to_be_bytes() == **checksum);
    let identity = intact.and_then(|(body, _)| StoreIdentity::decode(body).ok());
    if identity.is_none() {
        tracing::error!(path = %path.display(), "the copy of the store's identity is damaged and is written again");
    }
    Ok(identity)
}

/// Durably orders the next start in `directory` to set the store's files aside.
pub fn mark_damaged(directory: &Path, reason: &str) -> anyhow::Result<()> {
    replace_file(directory, MARKER, format!("{reason}\n").as_bytes())
}

/// Like [`mark_damaged`], but the store may be put back if its files turn out to be sound. That must not happen to a
/// store that its peers have found outdated, which its files do not show.
pub fn mark_damaged_until_sound(directory: &Path, reason: &str) -> anyhow::Result<()> {
    // In the other order, a crash could leave the permission for a later, different damage.
    mark_damaged(directory, reason)?;
    replace_file(directory, CHECK_AGAIN, b"")
}

/// Durably orders the next start in `directory` to put the store `id` back, in the place of its unregistered successor.
pub fn mark_sound(directory: &Path, id: u64) -> anyhow::Result<()> {
    replace_file(directory, PUT_BACK, format!("{id}\n").as_bytes())
}

/// Moves the entries `names` that the folder `from` has to the folder `to`, where they replace what is there.
fn move_entries(names: &[&str], from: &Path, to: &Path) -> io::Result<()> {
    for name in names {
        if from.join(name).try_exists()? {
            remove(&to.join(name))?;
            fs::rename(from.join(name), to.join(name))?;
            sync_directory(to)?;
            sync_directory(from)?;
        }
    }
    Ok(())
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
        if !marker.try_exists()? {
            return Ok(());
        }

        let identity = try_read_identity(&self.path)?
            .with_context(|| format!("{} marks a store whose identity is unknown", marker.display()))?;
        let is_registered = identity.store_id != 0;
        // After a crash, the identity may be that of the successor already.
        let successor = node::replacement::successor(identity);
        let folder = self.path.join(QUARANTINE).join(successor.predecessors.last().unwrap_or(&0).to_string());

        // A successor that is damaged before it has an id holds no data, and must not displace its predecessor's files.
        if !is_registered && folder.join(REASON).try_exists()? {
            for name in STORE_FILES.into_iter().chain([CHECK_AGAIN, MARKER]) {
                remove(&self.path.join(name))?;
                sync_directory(&self.path)?;
            }
            return Ok(());
        }

        let move_files = || {
            fs::create_dir_all(&folder)?;
            sync_directory(&self.path.join(QUARANTINE))?;
            sync_directory(&self.path)?;
            move_entries(&STORE_FILES, &self.path, &folder)?;
            move_entries(&[CHECK_AGAIN], &self.path, &folder)
        };
        move_files().with_context(|| format!("the damaged store cannot be moved to {}", folder.display()))?;

        // The marker goes last, so that the next start repeats these steps after a crash.
        self.write_identity(&successor)?;
        fs::rename(&marker, folder.join(REASON))
            .and_then(|()| sync_directory(&self.path))
            .with_context(|| format!("{} cannot be moved", marker.display()))
    }

    /// Puts a store back if [`mark_sound`] has ordered that, and deletes its successor. No engine may be open.
    pub fn put_back_if_marked(&self) -> anyhow::Result<()> {
        let marker = self.path.join(PUT_BACK);
        if !marker.try_exists()? {
            return Ok(());
        }

        let text = fs::read_to_string(&marker).with_context(|| format!("{} cannot be read", marker.display()))?;
        let id: u64 = text.trim().parse().with_context(|| format!("{} is damaged", marker.display()))?;
        let mut identity = try_read_identity(&self.path)?
            .with_context(|| format!("{} marks a store whose identity is unknown", marker.display()))?;
        identity.store_id = id;
        identity.predecessors.retain(|predecessor| *predecessor != id);

        let folder = self.path.join(QUARANTINE).join(id.to_string());
        move_entries(&STORE_FILES, &folder, &self.path)
            .with_context(|| format!("{} cannot be put back", folder.display()))?;
        self.write_identity(&identity)?;

        // The marker goes last, so that the next start repeats these steps after a crash.
        remove(&folder)?;
        sync_directory(&self.path.join(QUARANTINE))?;
        remove(&marker)?;
        Ok(sync_directory(&self.path)?)
    }

    /// Returns the store that was set aside last, if it may be put back when it is sound.
    pub fn store_to_check_again(&self) -> Option<SetAsideStore> {
        let identity = read_identity(&self.path).filter(|identity| identity.store_id == 0)?;
        let id = *identity.predecessors.last()?;
        self.quarantined_stores().into_iter().find(|store| store.id == id && store.folder.join(CHECK_AGAIN).exists())
    }

    /// Returns the damaged stores that still have their files.
    pub fn quarantined_stores(&self) -> Vec<SetAsideStore> {
        let has_files = |folder: &PathBuf| STORE_FILES.iter().any(|name| folder.join(name).exists());
        let store = |folder: PathBuf| {
            let id = folder.file_name()?.to_str()?.parse().ok()?;
            Some(SetAsideStore { id, folder })
        };
        self.quarantine_folders().filter(has_files).filter_map(store).collect()
    }

    /// Deletes the files of all damaged stores, and keeps their reasons.
    pub fn delete_quarantined_stores(&self) -> anyhow::Result<()> {
        let names = [CHECK_AGAIN, LOG, STATE, SYNC_LEDGER];
        let mut paths = self.quarantine_folders().flat_map(|folder| names.map(|name| folder.join(name)));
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
    fn a_store_outlives_a_damaged_successor_and_is_put_back() {
        let temp = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(temp.path(), &Build::current(), None).unwrap();
        let identity = StoreIdentity { store_id: 3, predecessors: vec![1], ..StoreIdentity::default() };
        data_dir.write_identity(&identity).unwrap();
        for contents in ["store 3", "a successor"] {
            fs::write(data_dir.sync_ledger(), contents).unwrap();
            mark_damaged_until_sound(temp.path(), "a missing file").unwrap();
            data_dir.quarantine_if_marked().unwrap();
        }
        assert_eq!(data_dir.store_to_check_again().unwrap().id, 3);

        // The second round stands for a crash before the marker is removed.
        fs::write(data_dir.sync_ledger(), "another successor").unwrap();
        for _ in 0..2 {
            mark_sound(temp.path(), 3).unwrap();
            data_dir.put_back_if_marked().unwrap();
            assert_eq!(fs::read_to_string(data_dir.sync_ledger()).unwrap(), "store 3");
            assert_eq!(read_identity(temp.path()).as_ref(), Some(&identity));
        }
        assert!(data_dir.quarantined_stores().is_empty() && data_dir.last_quarantine().is_none());
    }

    #[test]
    fn a_marked_store_is_set_aside_once_even_after_a_crash_half_way() {
        let temp = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(temp.path(), &Build::current(), None).unwrap();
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
        assert_eq!(data_dir.quarantined_stores(), [SetAsideStore { id: 3, folder }]);
        assert_eq!(data_dir.store_to_check_again(), None);
        data_dir.delete_quarantined_stores().unwrap();
        assert!(data_dir.quarantined_stores().is_empty() && data_dir.state().exists());
        assert!(data_dir.last_quarantine().is_some());
    }
}
