//! Tracks the Raft log writes in flight, and the messages that must wait for them. Does no I/O itself.

use std::collections::VecDeque;

use proto::RegionId;

use super::slow_score::SlowScore;
use crate::{clock::Instant, region::outbox::MessagesAfterPersist};

/// One log write in flight.
struct InFlightWrite {
    sequence: u64,
    /// The messages that wait for this write.
    held: Vec<MessagesAfterPersist>,
    synced: bool,
    begun: Instant,
}

/// All log writes in flight. They complete in the order in which they started.
pub(super) struct InFlightWrites {
    open: VecDeque<InFlightWrite>,
    last_sequence: u64,
    /// Rates how slow the log's disk is, from the durations of the synced log writes.
    pub(super) pace: SlowScore,
}

/// A completed Raft log write, with the messages that had to wait for it and may now be sent.
pub(super) struct CompletedWrite {
    pub(super) held: Vec<MessagesAfterPersist>,
    pub(super) synced: bool,
}

impl InFlightWrites {
    pub(super) fn new(pace: SlowScore) -> Self {
        InFlightWrites { open: VecDeque::new(), last_sequence: 0, pace }
    }

    /// Returns whether no write is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns the sequence number of the latest write.
    pub(super) fn last(&self) -> u64 {
        self.last_sequence
    }

    /// Returns the sequence number of the oldest write in flight.
    pub(super) fn first_open(&self) -> Option<u64> {
        self.open.front().map(|w| w.sequence)
    }

    /// Returns when the oldest pending synced write started; `None` if there is none.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.open.iter().find(|writing| writing.synced).map(|writing| writing.begun)
    }

    /// Registers a new write, and returns its sequence number.
    pub(super) fn begin(&mut self, now: Instant, messages: Vec<MessagesAfterPersist>, synced: bool) -> u64 {
        self.last_sequence += 1;
        self.open.push_back(InFlightWrite { sequence: self.last_sequence, held: messages, synced, begun: now });
        self.last_sequence
    }

    /// Holds messages back until the most recent log write in flight has completed.
    pub(super) fn hold(&mut self, messages: Vec<MessagesAfterPersist>) {
        self.open.back_mut().expect("something is held back by a write").held.extend(messages);
    }

    /// Completes the oldest write, if its number is at most `sequence`.
    pub(super) fn end(&mut self, now: Instant, sequence: u64) -> Option<CompletedWrite> {
        let InFlightWrite { held, synced, begun, .. } = self.open.pop_front_if(|w| w.sequence <= sequence)?;
        if synced {
            self.pace.wrote(now, begun);
        }
        Some(CompletedWrite { held, synced })
    }

    /// Drops a removed replica's messages that wait for a log write.
    pub(super) fn forget(&mut self, region: RegionId) {
        self.open.iter_mut().for_each(|writing| writing.held.retain(|messages| messages.region != region));
    }
}
