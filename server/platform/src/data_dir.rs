//! The data directory, which is created if missing and locked while the process runs.
//!
//! ```text
//! DIR/LOCK     flock'ed by the process that uses the directory; holds its pid for error messages
//! DIR/VERSION  the cluster version as text, such as "active=2 target=2"; without the file the version is 1
//! DIR/log/     raft-engine
//! DIR/state/   RocksDB
//! DIR/spill/   sorts and aggregates larger than their memory
//! ```

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{Read, Seek, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use proto::wire::{Build, ClusterVersion};
use rustix::fs::{FlockOperation, flock};

/// A locked data directory. The lock is released when the process ends, even by a crash.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Creates the data directory if needed, restricts access to its owner, and locks it. If another process holds the
    /// lock, the error gives that process's pid.
    ///
    /// Fails without changing anything if `build` does not support the directory's cluster version.
    pub fn open(path: &Path, build: &Build) -> anyhow::Result<DataDir> {
        let check = || match read_version(path)?.map(|version| build.check(version)) {
            Some(Err(reason)) => bail!("data directory {}: {reason}", path.display()),
            _ => Ok(()),
        };
        check()?;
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
        // Check the directory's cluster version again under the lock: the process that held the lock may have raised it
        // meanwhile.
        check()?;
        let written =
            lock.rewind().and_then(|()| lock.set_len(0)).and_then(|()| writeln!(lock, "{}", std::process::id()));
        written.with_context(|| format!("data directory {} is not writable", path.display()))?;
        Ok(DataDir { path: path.to_owned(), _lock: lock })
    }
    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
    /// The directory of the Raft log (raft-engine).
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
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
        self.path.join("state")
    }
    /// The cluster version that was last synced; `None` for a new directory.
    pub fn version(&self) -> anyhow::Result<Option<ClusterVersion>> {
        read_version(&self.path)
    }
    /// Replaces the cluster version atomically, and returns when the new one is durable.
    pub fn sync_version(&self, ClusterVersion { active, target }: ClusterVersion) -> anyhow::Result<()> {
        let (new, path) = (self.path.join("VERSION.new"), self.path.join("VERSION"));
        let replace = || {
            let mut file = File::create(&new)?;
            writeln!(file, "active={active} target={target}")?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            File::open(&self.path)?.sync_all()
        };
        replace().with_context(|| format!("{} cannot be written", path.display()))
    }
}

fn read_version(directory: &Path) -> anyhow::Result<Option<ClusterVersion>> {
    let path = directory.join("VERSION");
    if !path.is_file() {
        return Ok(None);
    }
    let text = fs::read_to_string(&path).with_context(|| format!("{} cannot be read", path.display()))?;
    let field = |name: &str| text.split_whitespace().find_map(|word| word.strip_prefix(name)?.parse().ok());
    let version = field("active=").zip(field("target=")).map(|(active, target)| ClusterVersion { active, target });
    version
        .map(Some)
        .with_context(|| format!("{} is damaged: it should read like \"active=2 target=2\"", path.display()))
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
    use super::*;

    #[test]
    fn one_process_a_directory() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("deep/er");
        let first = DataDir::open(&path, &Build::current()).unwrap();
        let refused = DataDir::open(&path, &Build::current()).unwrap_err().to_string();
        assert!(refused.contains(&std::process::id().to_string()), "{refused}");
        drop(first);
        DataDir::open(&path, &Build::current()).unwrap();
    }

    #[test]
    fn only_the_owner_may_enter() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data");
        for earlier in [None, Some(0o755), Some(0o770)] {
            earlier.into_iter().for_each(|mode| fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap());
            DataDir::open(&path, &Build::current()).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700, "{earlier:?}");
        }
    }

    #[test]
    fn a_build_that_does_not_support_the_version_touches_nothing() {
        let temp = tempfile::tempdir().unwrap();
        DataDir::open(temp.path(), &Build::current()).unwrap().sync_version(ClusterVersion::at(2)).unwrap();
        fs::remove_file(temp.path().join("LOCK")).unwrap();
        for (min_version, max_version, reason) in [(1, 1, "too old"), (3, 4, "too new")] {
            let refused = DataDir::open(temp.path(), &Build { min_version, max_version, ..Build::current() });
            assert!(refused.unwrap_err().to_string().contains(reason));
            assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
        }
        let reopened = DataDir::open(temp.path(), &Build::current()).unwrap();
        assert_eq!(reopened.version().unwrap(), Some(ClusterVersion::at(2)));
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let temp = tempfile::NamedTempFile::new().unwrap();
        let refused = format!("{:#}", DataDir::open(&temp.path().join("sub"), &Build::current()).unwrap_err());
        assert!(refused.contains(&temp.path().display().to_string()), "{refused}");
    }
}
