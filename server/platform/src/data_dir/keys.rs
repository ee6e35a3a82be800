//! The files `KEYS` and `KEYS.copy` of an encrypted data directory. [`raftstore::encryption`] has the design.
//!
//! The engines take a wrong key for damage, and all nodes would then set their stores aside at once. So [`check`] runs
//! before anything is written. A change replaces one copy after the other, and takes effect when both are durable.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, bail, ensure};
use kv::Clock;
use parking_lot::Mutex;
use raftstore::{
    encryption::{
        DataKeys, Encryption, FileHeader, Fingerprint, Key, KeyId, KeyRing, MAX_DATA_KEYS, MasterKeys, UnsealError,
    },
    engine::rocks::RocksEngine,
    log::{FileLog, LogEngine},
};

use super::{LOG, STATE, quarantine::QUARANTINE, replace_file};
use crate::{clock::SystemClock, key_source::KeySource};

const COPIES: [&str; 2] = ["KEYS", "KEYS.copy"];
const FLAGS: &str = "--encryption-key-file or --encryption-key-command";

/// The data keys that a directory has on disk.
pub(super) struct StoredKeys {
    generation: u64,
    data_keys: DataKeys,
    needs_rewrite: bool,
}

/// Returns the directory's data keys; `None` if it is plain, or new. Only reads.
///
/// Fails if the directory is encrypted and `master_keys` is missing or wrong, if it is plain and they are given, or if
/// its data keys are lost or do not fit its files.
pub(super) fn check(directory: &Path, master_keys: Option<&MasterKeys>) -> anyhow::Result<Option<StoredKeys>> {
    let name = directory.display();
    let state = directory.join(STATE);
    let files = list_files(&state).with_context(|| format!("{name} cannot be read"))?;
    // The few files that are no tables show whether a store is encrypted, so a plain one reads no other.
    let (tables, other_files): (Vec<_>, Vec<_>) = files.into_iter().partition(|path| is_table(path));
    let headers = read_headers(&other_files);
    let has_entry = |entry: &&str| directory.join(entry).exists();

    if !COPIES.iter().any(has_entry) {
        ensure!(
            headers.is_empty(),
            "data directory {name} is encrypted, but its files KEYS and KEYS.copy are missing: put one of them back"
        );
        ensure!(
            master_keys.is_none() || ![STATE, LOG, QUARANTINE].iter().any(has_entry),
            "data directory {name} is not encrypted, and a store cannot be converted. If the node has never joined a \
             cluster, as after a refusal for its missing key, empty the directory and start it again with the key. \
             Otherwise leave out {FLAGS}, or replace the store by a new one"
        );
        return Ok(None);
    }

    let is_plain =
        headers.is_empty() && fs::read(state.join("CURRENT")).is_ok_and(|text| text.starts_with(b"MANIFEST-"));
    ensure!(!is_plain, "the store in {name} is not encrypted: move KEYS and KEYS.copy away, and leave out {FLAGS}");

    let Some(master_keys) = master_keys else { bail!("data directory {name} is encrypted: name its key with {FLAGS}") };
    let stored = read_copies(directory, master_keys)?;
    if let Some(mismatch) = find_mismatch(&stored.data_keys, &headers, &read_headers(&tables)) {
        bail!(
            "the file KEYS in {name} {mismatch}: put the copy that was saved with these files back, as KEYS and KEYS.copy"
        );
    }
    Ok(Some(stored))
}

/// Returns why `keys` are not those of a store. `headers` are of its files other than tables.
///
/// A single file that is foreign, or so outdated that its key was retired, is damage. If all are, the keys are wrong.
fn find_mismatch(keys: &DataKeys, headers: &[FileHeader], table_headers: &[FileHeader]) -> Option<&'static str> {
    if !headers.is_empty() && !headers.iter().any(|header| header.belongs_to(keys)) {
        return Some("belongs to another store");
    }

    for header in headers.iter().chain(table_headers).filter(|header| header.belongs_to(keys)) {
        if header.key_id > keys.current_id() {
            return Some("is older than the store's other files");
        }
        if !header.opens_with(keys) && keys.list().any(|(id, _)| id == header.key_id) {
            return Some("belongs to a fork or another copy of this store");
        }
    }

    if !headers.is_empty() && !headers.iter().any(|header| header.opens_with(keys)) {
        return Some("is newer than the store's other files, whose keys were retired");
    }
    None
}

fn read_copies(directory: &Path, master_keys: &MasterKeys) -> anyhow::Result<StoredKeys> {
    let mut read_error = None;
    let copies = COPIES.map(|name| {
        fs::read(directory.join(name)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                read_error = Some(error);
            }
            Vec::new()
        })
    });

    let path = directory.join(COPIES[0]);
    let path = path.display();
    let unsealed = match (master_keys.unseal(&copies), read_error) {
        (Ok(unsealed), _) => unsealed,
        (Err(error @ UnsealError::WrongKey { .. }), _) => bail!("wrong encryption key for {path}: {error}"),
        (Err(UnsealError::Damaged), Some(error)) => return Err(error).context(format!("{path} cannot be read")),
        (Err(UnsealError::Damaged), None) => bail!("{path} and KEYS.copy are both damaged: put a saved copy back"),
    };

    let data_keys = DataKeys::decode(&unsealed.content).with_context(|| format!("{path} holds no data keys"))?;
    Ok(StoredKeys { generation: unsealed.generation, data_keys, needs_rewrite: unsealed.needs_rewrite })
}

/// Returns the entries of a folder; none if it does not exist.
fn list_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| entry.map(|entry| entry.path())).collect(),
    }
}

fn is_table(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst")
}

/// Returns the headers of those files that are encrypted. It leaves a file that cannot be read to the engine.
fn read_headers(files: &[PathBuf]) -> Vec<FileHeader> {
    files.iter().filter_map(|path| FileHeader::read(path).ok().flatten()).collect()
}

/// The keys of a locked, encrypted data directory. Its methods block, and return when their change is durable.
#[derive(Debug)]
pub struct KeyFile {
    directory: PathBuf,
    source: KeySource,
    key_ring: KeyRing,
    /// Locked for the whole of each change.
    writer: Mutex<KeyFileWriter>,
}

/// Writes the copies, and knows the master key and the generation of the newest one.
#[derive(Debug)]
struct KeyFileWriter {
    master_keys: MasterKeys,
    generation: u64,
}

impl KeyFileWriter {
    fn write_copies(&mut self, directory: &Path, data_keys: &DataKeys) -> anyhow::Result<()> {
        // A failed attempt may have replaced one copy, so its generation is not used again.
        self.generation += 1;
        let file = self.master_keys.seal(self.generation, &data_keys.encode())?;
        COPIES.iter().try_for_each(|name| replace_file(directory, name, &file))
    }
}

impl KeyFile {
    /// Opens the keys that [`check`] has returned, or creates those of a new directory. Copies that are damaged,
    /// outdated or under a previous master key are written again.
    pub(super) fn open(
        directory: &Path,
        source: KeySource,
        master_keys: MasterKeys,
        stored: Option<StoredKeys>,
    ) -> anyhow::Result<KeyFile> {
        let StoredKeys { generation, data_keys, needs_rewrite } = match stored {
            Some(stored) => stored,
            None => {
                StoredKeys { generation: 0, data_keys: DataKeys::generate(SystemClock.wall_ms())?, needs_rewrite: true }
            }
        };

        let mut writer = KeyFileWriter { master_keys, generation };
        if needs_rewrite {
            tracing::info!(master_key = %writer.master_keys.fingerprint(), "the files KEYS and KEYS.copy are written");
            writer.write_copies(directory, &data_keys)?;
        }
        Ok(KeyFile {
            directory: directory.into(),
            source,
            key_ring: KeyRing::new(data_keys),
            writer: Mutex::new(writer),
        })
    }

    pub(super) fn encryption(&self) -> Encryption {
        self.key_ring.clone().into()
    }

    /// Returns the fingerprint of the master key that seals the data keys.
    pub fn master_key(&self) -> Fingerprint {
        self.writer.lock().master_keys.fingerprint()
    }

    /// Returns the data keys of this moment.
    pub fn data_keys(&self) -> Arc<DataKeys> {
        self.key_ring.keys()
    }

    /// Asks the source for the master key again, and seals the data keys with it. After an error, one copy may be
    /// under the new key already, so the source must keep both keys.
    pub fn rotate_master_key(&self) -> anyhow::Result<()> {
        let mut writer = self.writer.lock();
        let old_keys = {
            let new_keys = self.source.read()?;
            std::mem::replace(&mut writer.master_keys, new_keys)
        };

        let outcome = writer.write_copies(&self.directory, &self.data_keys());
        if outcome.is_err() {
            writer.master_keys = old_keys;
        }
        outcome
    }

    /// Adds a data key, which serves all new files and log entries. Fails if there are too many.
    pub fn add_data_key(&self) -> anyhow::Result<()> {
        self.change_data_keys(|data_keys| {
            let id = data_keys.add(Key::random()?, SystemClock.wall_ms());
            id.map(drop).with_context(|| format!("a store has at most {MAX_DATA_KEYS} data keys: retire the old ones"))
        })
    }

    /// Moves all but the table files to the current key, and deletes each old key under which nothing is left.
    pub fn delete_unused_keys(&self, engine: &RocksEngine, log: &FileLog) -> anyhow::Result<()> {
        engine.renew_logs_and_metadata()?;
        log.reseal_old_entries()?;

        let of_files = engine.key_usage()?;
        let of_log = log.key_usage()?;
        // A power loss must not undo a truncation that the count has seen.
        log.sync()?;
        if of_files.has_file_without_header {
            return Ok(());
        }

        self.retire_data_keys(|id| of_files.bytes(id) == 0 && of_log.bytes(id) == 0)?;
        tracing::info!(data_keys = self.data_keys().list().count(), "the unused data keys are retired");
        Ok(())
    }

    /// Deletes the old data keys for which `is_unused` holds. What they have encrypted is lost.
    fn retire_data_keys(&self, is_unused: impl Fn(KeyId) -> bool) -> anyhow::Result<()> {
        self.change_data_keys(|data_keys| {
            data_keys.retire(is_unused);
            Ok(())
        })
    }

    fn change_data_keys(&self, change: impl FnOnce(&mut DataKeys) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut writer = self.writer.lock();
        let old_keys = self.data_keys();
        let mut new_keys = DataKeys::clone(&old_keys);
        change(&mut new_keys)?;
        if new_keys.list().eq(old_keys.list()) {
            return Ok(());
        }

        writer.write_copies(&self.directory, &new_keys)?;
        self.key_ring.replace(new_keys);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::Build;
    use raftstore::engine::rocks::RocksOptions;

    use super::{super::DataDir, *};

    /// Opens a directory with the master keys that consist of these digits.
    fn open(path: &Path, digits: &str) -> anyhow::Result<DataDir> {
        let lines = digits.chars().map(|digit| format!("echo {};", digit.to_string().repeat(64)));
        let source = KeySource::Command(lines.collect());
        DataDir::open(path, &Build::current(), (!digits.is_empty()).then_some(&source))
    }

    fn create_state(data_dir: &DataDir) {
        let options = RocksOptions::default();
        RocksEngine::open_checked(&data_dir.state(), options, Default::default(), data_dir.encryption()).unwrap();
    }

    fn copy_keys(from: &Path, to: &Path) {
        for name in COPIES {
            fs::copy(from.join(name), to.join(name)).unwrap();
        }
    }

    fn refusal(path: &Path, digits: &str) -> String {
        format!("{:#}", open(path, digits).unwrap_err())
    }

    #[test]
    fn a_start_completes_the_rotation_of_the_master_key() {
        let temp = tempfile::tempdir().unwrap();
        create_state(&open(temp.path(), "1").unwrap());
        assert!(refusal(temp.path(), "2").contains("wrong encryption key"));
        assert!(refusal(temp.path(), "").contains("--encryption-key-file"));

        open(temp.path(), "21").unwrap();
        create_state(&open(temp.path(), "2").unwrap());
        assert!(refusal(temp.path(), "1").contains("wrong encryption key"));
    }

    #[test]
    fn one_copy_restores_the_other() {
        let temp = tempfile::tempdir().unwrap();
        let paths = COPIES.map(|name| temp.path().join(name));
        let data_dir = open(temp.path(), "1").unwrap();
        let outdated = fs::read(&paths[0]).unwrap();
        data_dir.key_file().unwrap().add_data_key().unwrap();
        create_state(&data_dir);
        drop(data_dir);

        for contents in [&outdated[..], b"damaged"] {
            for path in &paths {
                fs::write(path, contents).unwrap();
                assert_eq!(open(temp.path(), "1").unwrap().key_file().unwrap().data_keys().current_id(), KeyId(2));
            }
        }

        let other = tempfile::tempdir().unwrap();
        open(other.path(), "1").unwrap();
        let foreign = fs::read(other.path().join(COPIES[0])).unwrap();
        for (contents, reason) in [(&outdated[..], "is older"), (&foreign, "another store"), (b"", "both damaged")] {
            paths.iter().for_each(|path| fs::write(path, contents).unwrap());
            assert!(refusal(temp.path(), "1").contains(reason), "{reason}");
        }

        paths.iter().for_each(|path| fs::remove_file(path).unwrap());
        assert!(["", "1"].iter().all(|digits| refusal(temp.path(), digits).contains("are missing")));
    }

    #[test]
    fn a_plain_store_takes_no_key() {
        let temp = tempfile::tempdir().unwrap();
        create_state(&open(temp.path(), "").unwrap());
        assert!(refusal(temp.path(), "1").contains("is not encrypted"));
        assert!(refusal(temp.path(), "1").contains("empty the directory and start it again with the key"));
        assert!(!temp.path().join(COPIES[0]).exists());

        let other = tempfile::tempdir().unwrap();
        open(other.path(), "1").unwrap();
        copy_keys(other.path(), temp.path());
        assert!(["", "1"].iter().all(|digits| refusal(temp.path(), digits).contains("is not encrypted")));
    }

    #[test]
    fn the_keys_of_a_copy_of_the_store_are_no_damage() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let data_dir = open(original.path(), "1").unwrap();
        copy_keys(original.path(), copy.path());
        data_dir.key_file().unwrap().add_data_key().unwrap();
        create_state(&data_dir);
        drop(data_dir);

        let data_dir = open(copy.path(), "1").unwrap();
        let key_file = data_dir.key_file().unwrap();
        key_file.add_data_key().unwrap();
        copy_keys(copy.path(), original.path());
        assert!(refusal(original.path(), "1").contains("another copy of this store"));

        key_file.add_data_key().unwrap();
        key_file.retire_data_keys(|_| true).unwrap();
        copy_keys(copy.path(), original.path());
        assert!(refusal(original.path(), "1").contains("is newer"));
    }
}
