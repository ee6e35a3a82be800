//! Sends a built snapshot to one store.

use std::{sync::Arc, time::Duration};

use proto::{StoreId, wire};

use super::{SnapshotReceiver, driver::GeneratedSnapshot};
use crate::engine::{EngineError, part_name};

/// The size of a block, the unit of disk reads, messages and rate limiting.
const TRANSFER_BLOCK_BYTES: usize = 256 << 10;
/// The rate limit of one transfer. It sends a 64 MiB region in a second, and leaves half of a gigabit link to
/// foreground traffic.
const MAX_TRANSFER_BYTES_PER_SECOND: u64 = 64 << 20;

/// The result of a transfer, with the reason if it failed.
pub type Outcome = Result<(), String>;

/// A snapshot transfer to one store: its message, then its blocks. Dropping it without [`OutgoingSnapshot::finish`]
/// reports the transfer as failed.
pub struct OutgoingSnapshot {
    to_store: StoreId,
    raft_message: wire::RaftMessage,
    snapshot: Arc<GeneratedSnapshot>,
    file_index: usize,
    file_offset: u64,
    sent_bytes: u64,
    outcome_callback: Option<Box<dyn FnOnce(Outcome) + Send>>,
}

impl OutgoingSnapshot {
    pub(super) fn new(
        to: StoreId,
        message: wire::RaftMessage,
        snapshot: Arc<GeneratedSnapshot>,
        on_outcome: impl FnOnce(Outcome) + Send + 'static,
    ) -> Self {
        OutgoingSnapshot {
            to_store: to,
            raft_message: message,
            snapshot,
            file_index: 0,
            file_offset: 0,
            sent_bytes: 0,
            outcome_callback: Some(Box::new(on_outcome)),
        }
    }

    /// The receiving store.
    pub fn to(&self) -> StoreId {
        self.to_store
    }

    /// The Raft message that the receiving replica gets once all blocks have arrived.
    pub fn message(&self) -> &wire::RaftMessage {
        &self.raft_message
    }

    /// Reads the next chunk of the snapshot's files from disk, to be sent. Returns `None` after the last one.
    pub fn next_block(&mut self) -> Result<Option<wire::SnapshotBlock>, EngineError> {
        let Some(part) = self.snapshot.meta.parts.get(self.file_index) else { return Ok(None) };
        let data =
            self.snapshot.read_file_block(&part_name(self.file_index), self.file_offset, TRANSFER_BLOCK_BYTES)?;
        if data.is_empty() {
            return Err(EngineError::Io(format!("part {} ends at {}", self.file_index, self.file_offset)));
        }

        let block = wire::SnapshotBlock { part: self.file_index as u32, offset: self.file_offset, data };
        self.file_offset += block.data.len() as u64;
        self.sent_bytes += block.data.len() as u64;
        if self.file_offset >= part.bytes {
            self.file_index += 1;
            self.file_offset = 0;
        }
        Ok(Some(block))
    }

    /// Returns the earliest time for sending the next block under the rate limit, counted from the transfer's start.
    pub fn pace(&self) -> Duration {
        min_transfer_duration(self.sent_bytes)
    }

    /// Returns how long the whole transfer takes at the rate limit.
    pub fn pace_of_all(&self) -> Duration {
        min_transfer_duration(self.snapshot.meta.bytes())
    }

    /// Transfers the whole snapshot to a store in the same process, without the rate limit.
    pub fn carry(mut self, begin: impl FnOnce(wire::RaftMessage) -> Result<SnapshotReceiver, String>) {
        let transfer = |snapshot: &mut OutgoingSnapshot| {
            let mut receiver = begin(snapshot.raft_message.clone())?;
            while let Some(block) = snapshot.next_block().map_err(|e| e.to_string())? {
                receiver.block(&block)?;
            }
            receiver.finish()
        };
        let outcome = transfer(&mut self);
        self.finish(outcome);
    }

    /// Reports the transfer's outcome to the sending store.
    pub fn finish(mut self, outcome: Outcome) {
        self.report_outcome(outcome);
    }

    fn report_outcome(&mut self, outcome: Outcome) {
        if let Some(on_outcome) = self.outcome_callback.take() {
            on_outcome(outcome);
        }
    }
}

fn min_transfer_duration(bytes: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / MAX_TRANSFER_BYTES_PER_SECOND)
}

impl Drop for OutgoingSnapshot {
    fn drop(&mut self) {
        self.report_outcome(Err("the transfer was given up".into()));
    }
}
