//! Receives a snapshot's files. They are deleted unless the whole snapshot arrives.

use std::sync::Arc;

use proto::wire;

use super::content::SnapshotMeta;
use crate::{
    effect::{ArrivedSnapshot, Event},
    engine::{Engine, part_name},
    handle::Shared,
};

/// The maximum number of snapshots that a store receives at once, since they compete with all writes for the disk.
/// Further ones are refused, and their senders retry.
pub(crate) const MAX_INCOMING_SNAPSHOTS: usize = 4;

/// Receives one snapshot's blocks. If dropped before [`SnapshotReceiver::finish`], it deletes the partial files.
pub struct SnapshotReceiver {
    shared: Arc<Shared>,
    engine: Arc<dyn Engine>,
    message: wire::RaftMessage,
    content: SnapshotMeta,
    folder: String,
    part: usize,
    offset: u64,
    hasher: crc32fast::Hasher,
    is_complete: bool,
}

impl SnapshotReceiver {
    /// Creates the snapshot's folder. The caller enforces [`MAX_INCOMING_SNAPSHOTS`].
    pub(crate) fn begin(
        shared: Arc<Shared>,
        message: wire::RaftMessage,
        content: SnapshotMeta,
        folder: String,
    ) -> Result<SnapshotReceiver, String> {
        let engine = shared.engine.clone();
        engine.files().create(&folder).map_err(|e| e.to_string())?;
        let hasher = crc32fast::Hasher::new();
        shared.metrics.received.begin();
        Ok(SnapshotReceiver {
            shared,
            engine,
            message,
            content,
            folder,
            part: 0,
            offset: 0,
            hasher,
            is_complete: false,
        })
    }

    /// Checks the next block and writes it to disk. An error ends the transfer.
    pub fn block(&mut self, block: &wire::SnapshotBlock) -> Result<(), String> {
        // The snapshot's files (parts) arrive one after another, each as consecutive blocks.
        let part = self.content.parts.get(self.part).ok_or("there are more blocks than parts")?;
        let end = self.offset + block.data.len() as u64;
        let is_next_block = block.part as usize == self.part && block.offset == self.offset;
        if !is_next_block || block.data.is_empty() || end > part.bytes {
            return Err(format!(
                "a block of part {} at {} instead of part {} at {}",
                block.part, block.offset, self.part, self.offset
            ));
        }

        self.engine.files().append(&self.folder, &part_name(self.part), &block.data).map_err(|e| e.to_string())?;
        self.hasher.update(&block.data);
        self.offset = end;

        if self.offset == part.bytes {
            let checksum = std::mem::take(&mut self.hasher).finalize();
            if checksum != part.checksum {
                return Err(format!("part {} has checksum {checksum:08x}, not {:08x}", self.part, part.checksum));
            }
            self.part += 1;
            self.offset = 0;
        }
        Ok(())
    }

    /// Syncs the files after the last block, and notifies the replica.
    pub fn finish(mut self) -> Result<(), String> {
        if self.part < self.content.parts.len() {
            return Err(format!("it ends in part {} of {}", self.part, self.content.parts.len()));
        }

        // An installation resumes from these files after a crash, so they must be durable before it can start.
        self.engine.files().sync(&self.folder).map_err(|e| e.to_string())?;
        let arrived = ArrivedSnapshot { message: self.message.clone(), folder: self.folder.clone() };
        self.shared.inbox.push(Event::SnapshotArrived(Box::new(arrived))).map_err(|_| "the store stops")?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        self.shared.incoming_snapshot_count.fetch_sub(1, std::sync::atomic::Ordering::AcqRel);
        self.shared.metrics.received.end(self.is_complete.then_some(self.content.bytes()));
        if !self.is_complete
            && let Err(error) = self.engine.files().remove(&self.folder)
        {
            tracing::warn!(folder = self.folder, %error, "a broken transfer leaves files until the next start");
        }
    }
}
