//! Rotates and retires the keys of a running store. The functions block, some for as long as a compaction.
//!
//! An old data key is deleted only after a count has found nothing under it. Nothing new can come under an old key, so
//! that count stays true.

use anyhow::{Context, ensure};
use platform::admin_api::{DataKey, Keys, time_of_ms};
use platform::data_dir::keys::KeyFile;

use super::Storage;

/// How many table files one step of a retirement compacts, so that its caller sees progress and can stop. Each
/// step also reads the headers of all files and the whole Raft log, which must cost little beside that.
const COMPACTIONS_PER_STEP: usize = 64;

impl Storage {
    /// Returns the store's keys with the bytes under each; none if it is not encrypted.
    pub fn list_keys(&self) -> anyhow::Result<Keys> {
        let Some(key_file) = self.data_dir.key_file() else { return Ok(Keys::default()) };
        let files = self.engine.key_usage()?;
        let log = self.log.key_usage()?;

        let data_keys = key_file.data_keys();
        let statuses = data_keys.list().map(|(id, created_unix_ms)| DataKey {
            id: id.0,
            create_time: time_of_ms(created_unix_ms),
            file_bytes: files.bytes(id),
            log_bytes: log.bytes(id),
        });
        Ok(Keys { master_key: key_file.master_key().to_string(), data_keys: statuses.collect() })
    }

    /// Seals the data keys with the master key that the node's key file or command has now.
    pub fn rotate_master_key(&self) -> anyhow::Result<()> {
        let key_file = self.key_file()?;
        key_file.rotate_master_key()?;
        tracing::info!(master_key = %key_file.master_key(), "the data keys are sealed again");
        Ok(())
    }

    /// Adds a data key, and has all later writes use it.
    pub fn rotate_data_key(&self) -> anyhow::Result<()> {
        let _only_change = self.key_change.lock();
        let key_file = self.key_file()?;
        self.check_can_rewrite_files()?;

        key_file.add_data_key()?;
        tracing::info!(data_key = %key_file.data_keys().current_id(), "a new data key is in use");
        // RocksDB would go on appending to its open files, under the old key.
        Ok(self.engine.renew_logs_and_metadata()?)
    }

    /// Writes some of the data under old keys again, and deletes the keys that nothing needs any more. A key stays
    /// while a snapshot or a long read has one of its files.
    pub fn retire_data_keys(&self) -> anyhow::Result<()> {
        let _only_change = self.key_change.lock();
        let key_file = self.key_file()?;
        let data_keys = key_file.data_keys();
        if data_keys.list().count() == 1 {
            return Ok(());
        }

        self.check_can_rewrite_files()?;
        ensure!(
            self.data_dir.quarantined_stores().is_empty(),
            "the damaged store that this node has set aside needs the old keys: wait until its replicas are rebuilt"
        );
        if self.engine.rewrite_tables_older_than(data_keys.current_id(), COMPACTIONS_PER_STEP)? < COMPACTIONS_PER_STEP {
            key_file.delete_unused_keys(&self.engine, &self.log)?;
        }
        Ok(())
    }

    fn key_file(&self) -> anyhow::Result<&KeyFile> {
        self.data_dir.key_file().context("the store is not encrypted")
    }

    /// Fails if a compaction could meet a damaged block, after which RocksDB refuses all writes.
    fn check_can_rewrite_files(&self) -> anyhow::Result<()> {
        ensure!(!self.damage.is_set(), "the store has a damaged file: wait until it is repaired");
        ensure!(!self.engine.has_background_errors(), "a flush or a compaction has failed: see the node's log");
        Ok(())
    }
}
