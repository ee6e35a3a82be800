//! Simulates power failures for real processes by discarding data that was written but not synced.
//!
//! `kill -9` leaves the page cache intact, so a process that forgets a sync passes every kill test. A preloaded shim
//! (`tests/shim/disk.c`, LD_PRELOAD) records what was synced, and after the kill [`PowerFailure::fail`] truncates every
//! file to that length. Directory entries are not lost, and bytes are lost only from the end of a file, since both
//! storage engines write their files sequentially.
//!
//! The same shim can make a disk slow, hang or fail: see [`PowerFailure::suffer`].

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use crate::shim;

/// Simulates power failures for one node, using a preloaded library (the shim) that journals the node's syncs.
pub struct PowerFailure {
    shim: PathBuf,
    journal: PathBuf,
    fault_file: PathBuf,
}

impl PowerFailure {
    /// Compiles the LD_PRELOAD library that records a node's syncs (`tests/shim/disk.c`) into `dir`. `name` identifies
    /// the node.
    pub fn new(dir: &Path, name: &str) -> PowerFailure {
        let shim = shim::compile(dir, "disk");
        PowerFailure { shim, journal: dir.join(format!("{name}.syncs")), fault_file: dir.join(format!("{name}.fault")) }
    }

    /// Sets the fault for all further syncs (`slow MS`, `stall`, `fail`) or reads (`unreadable SUBSTRING`) of the node;
    /// see `tests/shim/disk.c`. `None` clears it.
    pub fn suffer(&self, fault: Option<&str>) {
        match fault {
            Some(fault) => shim::write_control_file(&self.fault_file, fault),
            None => fs::remove_file(&self.fault_file).expect("our own file"),
        }
    }

    /// Makes `command` preload the library that records its disk syncs and injects disk faults.
    pub fn wire(&self, command: &mut Command) {
        shim::preload(command, &self.shim);
        command.env("FLAREDB_SYNC_JOURNAL", &self.journal).env("FLAREDB_DISK_FAULT", &self.fault_file);
    }

    /// Simulates the power failure: truncates every file under `data_dir` to the length at its last sync. Returns the
    /// number of bytes lost. The node's process must already be dead.
    pub fn fail(&self, data_dir: &Path) -> u64 {
        let synced = synced_bytes(&fs::read_to_string(&self.journal).expect("the shim kept a journal"));

        // Group the files by inode, because a sync through one hard link covers all. RocksDB ingests a file through a
        // second link, and syncs only that link.
        let mut inodes = BTreeMap::<u64, (PathBuf, u64)>::new();
        for path in files_under(data_dir) {
            let bytes = synced.get(&path).copied().unwrap_or(0);
            let (_, synced_length) = inodes.entry(fs::metadata(&path).expect("a file").ino()).or_insert((path, 0));
            *synced_length = bytes.max(*synced_length);
        }

        let mut lost = 0;
        for (path, synced_length) in inodes.into_values() {
            let size = fs::metadata(&path).expect("a file").len();
            if synced_length < size {
                lost += size - synced_length;
                File::options().write(true).open(&path).and_then(|f| f.set_len(synced_length)).expect("our own file");
            }
        }
        lost
    }
}

/// Parses the recorded syncs and renames of a node's process, and returns the length of each file at its last sync.
fn synced_bytes(journal: &str) -> BTreeMap<PathBuf, u64> {
    let mut synced = BTreeMap::new();
    for line in journal.lines() {
        if let Some((bytes, path)) = line.strip_prefix("S ").and_then(|rest| rest.split_once(' ')) {
            synced.insert(PathBuf::from(path), bytes.parse().expect("a number"));
        } else if let Some((from, to)) = line.strip_prefix("R ").and_then(|rest| rest.split_once('\t')) {
            let bytes = synced.remove(Path::new(from)).unwrap_or(0);
            synced.insert(PathBuf::from(to), bytes);
        }
    }
    synced
}

fn files_under(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![dir.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("our own folder") {
            let path = entry.expect("our own folder").path();
            if path.is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_sync_counts_and_follows_a_rename() {
        let synced = synced_bytes("S 10 /d/a b\nS 20 /d/a b\nS 5 /d/c\nR /d/a b\t/d/e\nR /d/x\t/d/y\n");
        let expected = [("/d/c", 5), ("/d/e", 20), ("/d/y", 0)].map(|(path, bytes)| (PathBuf::from(path), bytes));
        assert_eq!(synced, BTreeMap::from(expected));
    }

    #[test]
    fn a_broken_disk_does_not_sync() {
        let dir = tempfile::tempdir().unwrap();
        let power = PowerFailure::new(dir.path(), "n1");
        let sync = || {
            let mut dd = Command::new("dd");
            power.wire(
                dd.args(["if=/dev/zero", "of=file", "bs=1", "count=1", "conv=fdatasync"]).current_dir(dir.path()),
            );
            dd.stderr(std::process::Stdio::null()).status().unwrap().success()
        };
        assert!(sync());
        power.suffer(Some("fail"));
        assert!(!sync());
        power.suffer(None);
        assert!(sync());
    }

    #[test]
    fn only_the_named_files_are_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        let power = PowerFailure::new(dir.path(), "n1");
        let can_read = |name: &str| {
            fs::write(dir.path().join(name), "bytes").unwrap();
            let mut dd = Command::new("dd");
            power.wire(dd.arg(format!("if={name}")).current_dir(dir.path()));
            dd.output().unwrap().status.success()
        };

        power.suffer(Some("unreadable .sst"));
        assert!(!can_read("1.sst"));
        assert!(can_read("1.log"));

        power.suffer(None);
        assert!(can_read("1.sst"));
    }

    #[test]
    fn a_sync_holds_for_every_link_of_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let power = PowerFailure::new(dir.path(), "n1");
        fs::create_dir(&data).unwrap();
        let mut shell = Command::new("sh");
        let script = "echo kept > a; ln a b; ln a c; sync b; echo more >> c";
        power.wire(shell.args(["-c", script]).current_dir(&data));
        assert!(shell.status().unwrap().success());
        assert_eq!(power.fail(&data), 5);
        assert_eq!(fs::read_to_string(data.join("b")).unwrap(), "kept\n");
    }

    #[test]
    fn unsynced_bytes_are_lost() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let power = PowerFailure::new(dir.path(), "n1");
        fs::create_dir(&data).unwrap();
        let mut shell = Command::new("sh");
        // dd syncs what it wrote (conv=fdatasync); the shell's own append is not synced.
        let script =
            "dd if=/dev/zero of=kept bs=100 count=1 conv=fdatasync 2>/dev/null; echo more >> kept; echo gone > lost";
        power.wire(shell.args(["-c", script]).current_dir(&data));
        assert!(shell.status().unwrap().success());
        assert_eq!(power.fail(&data), 10);
        assert_eq!(fs::metadata(data.join("kept")).unwrap().len(), 100);
        assert_eq!(fs::metadata(data.join("lost")).unwrap().len(), 0);
    }
}
