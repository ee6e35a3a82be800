//! Reads without a lease: ReadIndex. Readers that wait together share one round of heartbeats.
//!
//! raft-rs silently drops a ReadIndex request when leadership is lost, or before an entry of the leader's term is
//! committed. Every read therefore has a timeout in ticks, after which it fails with NotLeader.

use std::collections::VecDeque;

use proto::{LogIndex, wire::RegionError};

use super::propose::Replies;
use crate::effect::{RequestId, RequestOutcome};

/// The reads that share one ReadIndex request.
struct ReadIndexBatch {
    id: u64,
    request_ids: Vec<RequestId>,
    /// The read index, known once a quorum has responded. The reads may proceed when it is applied.
    read_index: Option<LogIndex>,
    ticks_until_timeout: u32,
}

/// All readers of one replica that have no answer yet.
#[derive(Default)]
pub(super) struct ReadIndexQueue {
    queued_reads: Vec<RequestId>,
    queued_reads_ticks_left: u32,
    in_flight_batches: VecDeque<ReadIndexBatch>,
    last_batch_id: u64,
}

fn reply_to_reads(replies: &mut Replies, tickets: Vec<RequestId>, result: &Result<(), RegionError>) {
    replies.extend(tickets.into_iter().map(|ticket| (ticket, RequestOutcome::Readable(result.clone()))));
}

impl ReadIndexQueue {
    /// Queues a read for the next ReadIndex request. The queued reads time out `limit_ticks` after the first was
    /// queued.
    pub(super) fn push(&mut self, ticket: RequestId, limit_ticks: u32) {
        if self.queued_reads.is_empty() {
            self.queued_reads_ticks_left = limit_ticks;
        }
        self.queued_reads.push(ticket);
    }

    pub(super) fn has_queued_reads(&self) -> bool {
        !self.queued_reads.is_empty()
    }

    /// How many readers have no answer yet.
    pub(super) fn len(&self) -> usize {
        self.queued_reads.len() + self.in_flight_batches.iter().map(|round| round.request_ids.len()).sum::<usize>()
    }

    /// Starts one ReadIndex request for all queued reads. Returns the request's id, encoded as the context for raft-rs.
    ///
    /// No id may repeat within a term, or a late response would confirm a later request. Ids start over only after a
    /// restart, and raft-rs ignores responses from an older term.
    pub(super) fn start_read_index_request(&mut self, limit_ticks: u32) -> Vec<u8> {
        debug_assert!(self.has_queued_reads(), "a round starts only for waiting reads");
        self.last_batch_id += 1;
        let tickets = std::mem::take(&mut self.queued_reads);
        self.in_flight_batches.push_back(ReadIndexBatch {
            id: self.last_batch_id,
            request_ids: tickets,
            read_index: None,
            ticks_until_timeout: limit_ticks,
        });
        self.last_batch_id.to_be_bytes().to_vec()
    }

    /// Records the read index that a quorum has confirmed for the ReadIndex request with this context.
    pub(super) fn on_read_index_confirmed(&mut self, context: &[u8], index: LogIndex) {
        let Ok(id) = context.try_into().map(u64::from_be_bytes) else { return };
        if let Some(round) = self.in_flight_batches.iter_mut().find(|round| round.id == id) {
            round.read_index = Some(index);
        }
    }

    /// Answers the reads whose read index is applied.
    pub(super) fn on_applied(&mut self, applied: LogIndex, replies: &mut Replies) {
        self.in_flight_batches.retain_mut(|round| {
            let ready = round.read_index.is_some_and(|index| index <= applied);
            if ready {
                reply_to_reads(replies, std::mem::take(&mut round.request_ids), &Ok(()));
            }
            !ready
        });
    }

    /// Fails all pending reads with `error`.
    pub(super) fn fail_all(&mut self, error: &RegionError, replies: &mut Replies) {
        let error = Err(error.clone());
        reply_to_reads(replies, std::mem::take(&mut self.queued_reads), &error);
        for round in self.in_flight_batches.drain(..) {
            reply_to_reads(replies, round.request_ids, &error);
        }
    }

    /// Counts down the reads' timeouts, and fails the expired ones with `error`.
    pub(super) fn tick(&mut self, error: &RegionError, replies: &mut Replies) {
        // The reads that are not part of a ReadIndex request yet share one timeout.
        if !self.queued_reads.is_empty() {
            self.queued_reads_ticks_left = self.queued_reads_ticks_left.saturating_sub(1);
            if self.queued_reads_ticks_left == 0 {
                reply_to_reads(replies, std::mem::take(&mut self.queued_reads), &Err(error.clone()));
            }
        }

        for round in &mut self.in_flight_batches {
            round.ticks_until_timeout = round.ticks_until_timeout.saturating_sub(1);
        }
        while let Some(round) = self.in_flight_batches.pop_front_if(|round| round.ticks_until_timeout == 0) {
            reply_to_reads(replies, round.request_ids, &Err(error.clone()));
        }
    }
}
