//! The data directory, which is created if missing and locked while the process runs.
//!
//! ```text
//! DIR/LOCK      flock'ed by the process that uses the directory; holds its pid for error messages
//! DIR/VERSION   the cluster version as text, such as "active=5 target=5 crc32=…"; written before the engines' files
//! DIR/IDENTITY  a copy of the store's identity, with which a successor can join the cluster
//! DIR/SYNCED    how much of the engines' files was synced (`raftstore::engine::ledger`)
//! DIR/KEYS      the data keys of an encrypted directory, sealed with the master key; KEYS.copy is the same
//! DIR/SECRET    what callers must know if there are no certificates; METRICS_TOKEN opens only the metrics
//! DIR/log/      raft-engine
//! DIR/state/    RocksDB
//! DIR/spill/    sorts and aggregates larger than their memory
//! DIR/damaged/  the files of damaged stores, until their replicas are rebuilt
//! ```

pub mod keys;
pub mod quarantine;
pub mod unreadable;

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{Read, Seek, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use proto::wire::{Build, ClusterVersion, DirectoryLocation};
use raftstore::{encryption::Encryption, read_errors::is_device_error};
use rustix::fs::{FlockOperation, flock};

use self::keys::KeyFile;
use crate::key_source::KeySource;

const VERSION: &str = "VERSION";
const SYNC_LEDGER: &str = "SYNCED";
const LOG: &str = "log";
const STATE: &str = "state";

/// A locked data directory. The lock is released when the process ends, even by a crash.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    key_file: Option<KeyFile>,
    _lock: File,
}

impl DataDir {
    /// Creates the data directory if needed, restricts access to its owner, and locks it. If another process holds the
    /// lock, the error gives that process's pid.
    ///
    /// Fails without changing anything if `build` does not support the directory's cluster version. A new directory
    /// gets the oldest version that `build` supports.
    ///
    /// With a `key_source`, a new directory is encrypted. An existing one must be opened as it was created: a wrong,
    /// missing or needless key fails without changing anything.
    pub fn open(path: &Path, build: &Build, key_source: Option<&KeySource>) -> anyhow::Result<DataDir> {
        // This check comes before the first write, so that another release still finds the directory as it left it.
        supported_version(path, build)?;
        let master_keys = key_source.map(KeySource::read).transpose()?;
        keys::check(path, master_keys.as_ref())?;

        fs::create_dir_all(path).with_context(|| format!("data directory {} cannot be made", path.display()))?;
        restrict_to_owner(path)?;

        let lock_path = path.join("LOCK");
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .with_context(|| format!("data directory {} is not writable", path.display()))?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
            let mut owner = String::new();
            // The pid is only for the error message, so a failure to read it does not matter.
            let _ = lock.read_to_string(&mut owner);
            bail!("data directory {} is in use by another flaredb process (pid {})", path.display(), owner.trim());
        }

        // Check the directory's cluster version and keys again under the lock: the process that held the lock may have
        // changed them meanwhile.
        let version = supported_version(path, build)?;
        let stored_keys = keys::check(path, master_keys.as_ref())?;

        let written =
            lock.rewind().and_then(|()| lock.set_len(0)).and_then(|()| writeln!(lock, "{}", std::process::id()));
        written.with_context(|| format!("data directory {} is not writable", path.display()))?;

        let key_file = match key_source.zip(master_keys) {
            Some((source, master_keys)) => Some(KeyFile::open(path, source.clone(), master_keys, stored_keys)?),
            None => None,
        };

        let data_dir = DataDir { path: path.to_owned(), key_file, _lock: lock };
        let is_intact = fs::read_to_string(path.join(VERSION)).is_ok_and(|text| parse_version(&text).is_some());
        match version {
            Some(_) if is_intact => {}
            Some(version) => {
                tracing::error!(path = %path.display(), "the file VERSION is damaged or missing, and is written again");
                data_dir.sync_version(version)?;
            }
            None => data_dir.sync_version(ClusterVersion::at(build.min_version))?,
        }

        Ok(data_dir)
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
    /// Returns where the directory is.
    pub fn location(&self) -> anyhow::Result<DirectoryLocation> {
        let metadata = self.path.metadata().with_context(|| format!("{} cannot be read", self.path.display()))?;
        Ok(DirectoryLocation {
            inode: metadata.ino(),
            host_name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            machine_boot_id: kv::Clock::machine_boot_id(&crate::clock::SystemClock).unwrap_or_default(),
        })
    }
    /// The keys of the directory; `None` if it is not encrypted.
    pub fn key_file(&self) -> Option<&KeyFile> {
        self.key_file.as_ref()
    }
    /// How the engines of this directory encrypt their files, also those of the stores that were set aside.
    pub fn encryption(&self) -> Encryption {
        self.key_file.as_ref().map(KeyFile::encryption).unwrap_or_default()
    }
    /// The directory of the Raft log (raft-engine).
    pub fn log(&self) -> PathBuf {
        self.path.join(LOG)
    }
    /// Recreates and returns the directory for queries' spill files, none of which need to outlive the process.
    pub fn spill(&self) -> anyhow::Result<PathBuf> {
        let path = self.path.join("spill");
        if path.exists() {
            fs::remove_dir_all(&path).with_context(|| format!("{} cannot be emptied", path.display()))?;
        }
        fs::create_dir(&path).with_context(|| format!("{} cannot be made", path.display()))?;
        Ok(path)
    }
    /// The directory of the state engine (RocksDB).
    pub fn state(&self) -> PathBuf {
        self.path.join(STATE)
    }
    /// The cluster version that was last synced.
    pub fn version(&self) -> anyhow::Result<ClusterVersion> {
        read_version(&self.path)?.with_context(|| format!("{} is missing", self.path.join(VERSION).display()))
    }
    /// Replaces the cluster version atomically, and returns when the new one is durable.
    pub fn sync_version(&self, version: ClusterVersion) -> anyhow::Result<()> {
        replace_file(&self.path, VERSION, version_text(version).as_bytes())
    }
    /// The path of the sync ledger.
    pub fn sync_ledger(&self) -> PathBuf {
        self.path.join(SYNC_LEDGER)
    }
    /// Empties the sync ledger, so that the next start accepts whatever the engines can recover.
    pub fn reset_sync_ledger(&self) -> anyhow::Result<()> {
        replace_file(&self.path, SYNC_LEDGER, raftstore::engine::ledger::SyncLedger::empty_contents().as_bytes())
    }
}

/// Replaces a file atomically, and returns when the new one is durable.
fn replace_file(directory: &Path, name: &str, contents: &[u8]) -> anyhow::Result<()> {
    let new = directory.join(format!("{name}.new"));
    let path = directory.join(name);
    let replace = || {
        let mut file = File::create(&new)?;
        file.write_all(contents)?;
        // Sync before the rename, so that a crash leaves either the old file or the whole new one.
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync_directory(directory)
    };
    replace().with_context(|| format!("{} cannot be written", path.display()))
}

fn sync_directory(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}

fn version_text(ClusterVersion { active, target }: ClusterVersion) -> String {
    let fields = format!("active={active} target={target}");
    format!("{fields} crc32={:08x}\n", crc32fast::hash(fields.as_bytes()))
}

/// Returns the version in the text of the file VERSION; `None` if it is damaged. A text without a checksum
/// counts: it was written by hand, or by an older release, which must be refused as such and not as damage.
fn parse_version(text: &str) -> Option<ClusterVersion> {
    let field = |name: &str| text.split_whitespace().find_map(|word| word.strip_prefix(name)?.parse().ok());
    let version = ClusterVersion { active: field("active=")?, target: field("target=")? };
    (!text.contains("crc32=") || text == version_text(version)).then_some(version)
}

/// Reads the cluster version. If its file is damaged or missing, the copy of the store's identity supplies it.
fn read_version(directory: &Path) -> anyhow::Result<Option<ClusterVersion>> {
    let path = directory.join(VERSION);
    let copy = quarantine::try_read_identity(directory)?.and_then(|identity| identity.version);
    let bytes = match fs::read(&path) {
        Err(error) if !is_device_error(&error) && !path.is_file() => return Ok(copy),
        bytes => bytes.with_context(|| format!("{} cannot be read", path.display()))?,
    };
    let version = parse_version(&String::from_utf8_lossy(&bytes)).or(copy);
    version.map(Some).with_context(|| format!("{} is damaged: it should read \"active=N target=N\"", path.display()))
}

/// Returns the cluster version of a directory, or `None` if it is new. Fails unless `build` supports it. Only reads.
fn supported_version(directory: &Path, build: &Build) -> anyhow::Result<Option<ClusterVersion>> {
    let Some(version) = read_version(directory)? else {
        let has_store = directory.join(STATE).exists() || directory.join(LOG).exists();
        ensure!(
            !has_store,
            "data directory {} has a store but no file VERSION, so its format is unknown. If an older build wrote it, \
             start that binary, dump each database with pg_dump, and load the dumps into a new cluster",
            directory.display()
        );
        return Ok(None);
    };

    if let Err(reason) = build.check(version) {
        bail!("data directory {}: {reason}", directory.display());
    }
    Ok(Some(version))
}

/// Takes all permissions from group and others: the files below hold rows and password verifiers.
fn restrict_to_owner(path: &Path) -> anyhow::Result<()> {
    const GROUP_AND_OTHERS: u32 = 0o077;
    let restricted = fs::metadata(path).and_then(|metadata| match metadata.permissions().mode() {
        mode if mode & GROUP_AND_OTHERS == 0 => Ok(()),
        mode => fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHERS)),
    });
    restricted.with_context(|| {
        format!(
            "data directory {} cannot be closed to other users; the user who runs flaredb must own it",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use proto::version::{LATEST, OLDEST};

    use super::*;

    #[test]
    fn one_process_a_directory() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("deep/er");
        let first = DataDir::open(&path, &Build::current(), None).unwrap();
        let refused = DataDir::open(&path, &Build::current(), None).unwrap_err().to_string();
        assert!(refused.contains(&std::process::id().to_string()), "{refused}");
        drop(first);
        DataDir::open(&path, &Build::current(), None).unwrap();
    }

    #[test]
    fn only_the_owner_may_enter() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data");
        for earlier in [None, Some(0o755), Some(0o770)] {
            earlier.into_iter().for_each(|mode| fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap());
            DataDir::open(&path, &Build::current(), None).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700, "{earlier:?}");
        }
    }

    #[test]
    fn a_build_that_does_not_support_the_version_touches_nothing() {
        let next = Build { min_version: LATEST + 1, max_version: LATEST + 1, ..Build::current() };
        for (text, build, reason) in [
            (version_text(ClusterVersion::at(LATEST + 1)), Build::current(), "too old"),
            (version_text(ClusterVersion::at(LATEST)), next, "one release at a time"),
            (version_text(ClusterVersion::at(OLDEST - 1)), Build::current(), "pg_dump"),
            ("active=2 target=2\n".to_owned(), Build::current(), "pg_dump"),
        ] {
            let temp = tempfile::tempdir().unwrap();
            fs::write(temp.path().join(VERSION), &text).unwrap();

            let refusal = DataDir::open(temp.path(), &build, None).unwrap_err().to_string();
            assert!(refusal.contains(reason), "{refusal}");
            assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
            assert_eq!(fs::read_to_string(temp.path().join(VERSION)).unwrap(), text);
        }
    }

    #[test]
    fn a_new_directory_has_a_version_before_it_has_a_store() {
        let temp = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(temp.path(), &Build::current(), None).unwrap();
        assert_eq!(data_dir.version().unwrap(), ClusterVersion::at(OLDEST));
    }

    #[test]
    fn a_damaged_version_is_restored_from_the_identity() {
        let temp = tempfile::tempdir().unwrap();
        let version = ClusterVersion::at(LATEST);
        let identity = proto::wire::StoreIdentity { version: Some(version), ..Default::default() };
        DataDir::open(temp.path(), &Build::current(), None).unwrap().write_identity(&identity).unwrap();
        for text in [version_text(version).replace("target=", "target=1"), "active=".into()] {
            fs::write(temp.path().join(VERSION), text).unwrap();
            assert_eq!(DataDir::open(temp.path(), &Build::current(), None).unwrap().version().unwrap(), version);
            assert_eq!(fs::read_to_string(temp.path().join(VERSION)).unwrap(), version_text(version));
        }
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let temp = tempfile::NamedTempFile::new().unwrap();
        let refused = format!("{:#}", DataDir::open(&temp.path().join("sub"), &Build::current(), None).unwrap_err());
        assert!(refused.contains(&temp.path().display().to_string()), "{refused}");
    }
}
