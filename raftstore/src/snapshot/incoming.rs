//! Receives a snapshot's files. They are deleted unless the whole snapshot arrives.

use std::sync::Arc;

use proto::wire;

use super::content::SnapshotMeta;
use crate::{
    effect::{ArrivedSnapshot, Event},
    engine::{Engine, part_name},
    handle::SharedStoreState,
};

/// The maximum number of snapshots that a store receives at once, since they compete with all writes for the disk.
/// Further ones are refused, and their senders retry.
pub(crate) const MAX_INCOMING_SNAPSHOTS: usize = 4;

/// Receives one snapshot's blocks. If dropped before [`SnapshotReceiver::finish`], it deletes the partial files.
pub struct SnapshotReceiver {
    shared: Arc<SharedStoreState>,
    engine: Arc<dyn Engine>,
    raft_message: wire::RaftMessage,
    meta: SnapshotMeta,
    folder: String,
    file_index: usize,
    file_offset: u64,
    file_crc_hasher: crc32fast::Hasher,
    is_complete: bool,
}

impl SnapshotReceiver {
    /// Creates the snapshot's folder. The caller enforces [`MAX_INCOMING_SNAPSHOTS`].
    pub(crate) fn begin(
        shared: Arc<SharedStoreState>,
        message: wire::RaftMessage,
        content: SnapshotMeta,
        folder: String,
    ) -> Result<SnapshotReceiver, String> {
        let engine = shared.engine.clone();
        engine.files().create(&folder).map_err(|e| e.to_string())?;
        let hasher = crc32fast::Hasher::new();
        shared.metrics.snapshots_received.record_start();
        Ok(SnapshotReceiver {
            shared,
            engine,
            raft_message: message,
            meta: content,
            folder,
            file_index: 0,
            file_offset: 0,
            file_crc_hasher: hasher,
            is_complete: false,
        })
    }

    /// Checks the next block and writes it to disk. An error ends the transfer.
    pub fn block(&mut self, block: &wire::SnapshotBlock) -> Result<(), String> {
        // The snapshot's files (parts) arrive one after another, each as consecutive blocks.
        let part = self.meta.parts.get(self.file_index).ok_or("there are more blocks than parts")?;
        let end = self.file_offset + block.data.len() as u64;
        let is_next_block = block.part as usize == self.file_index && block.offset == self.file_offset;
        if !is_next_block || block.data.is_empty() || end > part.bytes {
            return Err(format!(
                "a block of part {} at {} instead of part {} at {}",
                block.part, block.offset, self.file_index, self.file_offset
            ));
        }

        self.engine
            .files()
            .append(&self.folder, &part_name(self.file_index), &block.data)
            .map_err(|e| e.to_string())?;
        self.file_crc_hasher.update(&block.data);
        self.file_offset = end;

        if self.file_offset == part.bytes {
            let checksum = std::mem::take(&mut self.file_crc_hasher).finalize();
            if checksum != part.checksum {
                return Err(format!("part {} has checksum {checksum:08x}, not {:08x}", self.file_index, part.checksum));
            }
            self.file_index += 1;
            self.file_offset = 0;
        }
        Ok(())
    }

    /// Syncs the files after the last block, and notifies the replica.
    pub fn finish(mut self) -> Result<(), String> {
        if self.file_index < self.meta.parts.len() {
            return Err(format!("it ends in part {} of {}", self.file_index, self.meta.parts.len()));
        }

        // An installation resumes from these files after a crash, so they must be durable before it can start.
        self.engine.files().sync(&self.folder).map_err(|e| e.to_string())?;
        let arrived = ArrivedSnapshot { message: self.raft_message.clone(), folder: self.folder.clone() };
        self.shared.inbox.push(Event::SnapshotArrived(Box::new(arrived))).map_err(|_| "the store stops")?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        self.shared.incoming_snapshot_count.fetch_sub(1, std::sync::atomic::Ordering::AcqRel);
        self.shared.metrics.snapshots_received.record_end(self.is_complete.then_some(self.meta.bytes()));
        if !self.is_complete
            && let Err(error) = self.engine.files().remove(&self.folder)
        {
            tracing::warn!(folder = self.folder, %error, "a broken transfer leaves files until the next start");
        }
    }
}
