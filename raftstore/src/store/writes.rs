//! Tracks the Raft log writes in flight, and the messages that must wait for them. Does no I/O itself.

use std::collections::VecDeque;

use proto::RegionId;

use super::slow_score::SlowScore;
use crate::{clock::Instant, region::outbox::MessagesAfterPersist};

/// One log write in flight.
struct InFlightLogWrite {
    sequence: u64,
    /// The messages that wait for this write.
    messages_after_persist: Vec<MessagesAfterPersist>,
    is_sync: bool,
    started_at: Instant,
}

/// All log writes in flight. They complete in the order in which they started.
pub(super) struct InFlightLogWrites {
    queue: VecDeque<InFlightLogWrite>,
    last_sequence: u64,
    /// Rates how slow the log's disk is, from the durations of the synced log writes.
    pub(super) slow_score: SlowScore,
}

/// A completed Raft log write, with the messages that had to wait for it and may now be sent.
pub(super) struct CompletedLogWrite {
    pub(super) messages_after_persist: Vec<MessagesAfterPersist>,
    pub(super) is_sync: bool,
}

impl InFlightLogWrites {
    pub(super) fn new(slow_score: SlowScore) -> Self {
        InFlightLogWrites { queue: VecDeque::new(), last_sequence: 0, slow_score }
    }

    /// Returns whether no write is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the sequence number of the latest write.
    pub(super) fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    /// Returns the sequence number of the oldest write in flight.
    pub(super) fn oldest_sequence(&self) -> Option<u64> {
        self.queue.front().map(|write| write.sequence)
    }

    /// Returns when the oldest pending synced write started; `None` if there is none.
    pub(super) fn oldest_sync_started_at(&self) -> Option<Instant> {
        self.queue.iter().find(|write| write.is_sync).map(|write| write.started_at)
    }

    /// Registers a new write, and returns its sequence number.
    pub(super) fn register_write(&mut self, now: Instant, messages: Vec<MessagesAfterPersist>, synced: bool) -> u64 {
        self.last_sequence += 1;
        self.queue.push_back(InFlightLogWrite {
            sequence: self.last_sequence,
            messages_after_persist: messages,
            is_sync: synced,
            started_at: now,
        });
        self.last_sequence
    }

    /// Holds messages back until the most recent log write in flight has completed.
    pub(super) fn defer_messages_until_last_write(&mut self, messages: Vec<MessagesAfterPersist>) {
        self.queue.back_mut().expect("something is held back by a write").messages_after_persist.extend(messages);
    }

    /// Completes the oldest write, if its number is at most `sequence`.
    pub(super) fn complete_oldest(&mut self, now: Instant, sequence: u64) -> Option<CompletedLogWrite> {
        let write = self.queue.pop_front_if(|write| write.sequence <= sequence)?;
        if write.is_sync {
            self.slow_score.record_write(now, write.started_at);
        }
        Some(CompletedLogWrite { messages_after_persist: write.messages_after_persist, is_sync: write.is_sync })
    }

    /// Drops a removed replica's messages that wait for a log write.
    pub(super) fn drop_region_messages(&mut self, region: RegionId) {
        for write in &mut self.queue {
            write.messages_after_persist.retain(|messages| messages.region != region);
        }
    }
}
