//! Stores the files of Raft snapshots, one folder per snapshot, until they are sent or ingested.
//!
//! This is not a general file system: this crate chooses all names, files are append-only, and a folder is durable only
//! after [`Files::sync`]. At startup, folders that nothing refers to are removed.

mod disk;
mod memory;

use bytes::Bytes;

pub use disk::DiskFiles;
pub use memory::MemoryFiles;

use super::EngineError;

/// The directories that hold a store's snapshot files. Implemented on disk and, for the simulator, in memory; both pass
/// the same test suite.
pub trait Files: Send + Sync + 'static {
    /// Creates a folder unless it exists.
    fn create(&self, folder: &str) -> Result<(), EngineError>;
    /// Appends to a file in an existing folder, creating the file if it is missing.
    fn append(&self, folder: &str, file: &str, bytes: &[u8]) -> Result<(), EngineError>;
    /// Reads up to `max_bytes` bytes at `offset`; fewer only at the end of the file. A missing file is an error.
    fn read(&self, folder: &str, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError>;
    /// Makes the folder and its files durable.
    fn sync(&self, folder: &str) -> Result<(), EngineError>;
    /// Removes the folder and its files, if it exists. Not durable: after a crash, some files may be back.
    fn remove(&self, folder: &str) -> Result<(), EngineError>;
    /// Lists all folders, in no particular order.
    fn folders(&self) -> Result<Vec<String>, EngineError>;
}

#[cfg(test)]
mod contract {
    use super::*;
    use crate::encryption::{DataKeys, Encryption, KeyRing};

    /// Runs the test suite on an empty `Files` implementation.
    pub(super) fn run_contract_tests(files: &dyn Files) {
        assert!(files.folders().unwrap().is_empty());
        assert!(files.append("one", "a", b"x").is_err(), "no folder");

        for folder in ["one", "two", "one"] {
            files.create(folder).unwrap();
        }
        files.append("one", "a", b"hello ").unwrap();
        files.append("one", "a", b"world").unwrap();
        files.append("one", "b", b"").unwrap();
        files.append("two", "a", b"x").unwrap();

        let read = |folder, file, offset, max_bytes| files.read(folder, file, offset, max_bytes).unwrap();
        assert_eq!(&read("one", "a", 0, 100)[..], b"hello world");
        assert_eq!(&read("one", "a", 6, 3)[..], b"wor");
        assert!(read("one", "a", 11, 5).is_empty() && read("one", "a", 100, 5).is_empty());
        assert!(read("one", "b", 0, 5).is_empty());
        assert!(files.read("one", "c", 0, 5).is_err() && files.read("three", "a", 0, 5).is_err());

        files.sync("one").unwrap();
        let mut folders = files.folders().unwrap();
        folders.sort();
        assert_eq!(folders, ["one", "two"]);

        files.remove("one").unwrap();
        files.remove("one").unwrap();
        assert_eq!(files.folders().unwrap(), ["two"]);
        assert!(files.read("one", "a", 0, 5).is_err());
        assert!(files.sync("one").is_err(), "what is not there is not durable");
    }

    #[test]
    fn memory_files_meet_the_contract() {
        run_contract_tests(&MemoryFiles::default());
    }

    #[test]
    fn disk_files_meet_the_contract_and_survive_reopening() {
        for encryption in [Encryption::default(), KeyRing::new(DataKeys::generate(0).unwrap()).into()] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("snapshots");
            run_contract_tests(&DiskFiles::open(&path, encryption.clone()).unwrap());
            assert_eq!(DiskFiles::open(&path, encryption).unwrap().folders().unwrap(), ["two"]);
        }
    }
}
