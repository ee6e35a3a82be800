//! Tracks a replica's proposals from arrival until their result is known. Queued proposals are batched into one log
//! entry.
//!
//! ```text
//! wait ──propose──► in flight ──applied──► Ok, or the refusal of apply (certainly not applied)
//!   │                   │
//!   │                   └─ leadership lost ──► in doubt ──another entry applied at its index──► StaleCommand
//!   │                                              ├─ its own entry applied ──► as above
//!   └─ not leader: NotLeader                       └─ one election timeout passed ──► Unknown
//! ```

use std::collections::VecDeque;

use prost::Message;
use proto::{
    Term,
    wire::{self, RegionError},
};

use crate::{
    api::ProposeError,
    apply::is_expensive_to_apply,
    config::{Limits, MAX_PROPOSALS_PER_ENTRY, TARGET_ENTRY_BYTES},
    effect::{EntryOutcome, RequestId, RequestOutcome},
    keys::COMMAND_FORMAT,
    log::Position,
};

/// A proposal that is accepted but not yet passed to Raft.
struct QueuedProposal {
    request_id: RequestId,
    proposal: wire::Proposal,
    size_bytes: usize,
}

/// The proposals of one entry of the log.
struct InFlightEntry {
    log_position: Position,
    request_ids: Vec<RequestId>,
    bytes: usize,
}

/// All proposals of one replica that have no answer yet.
#[derive(Default)]
pub(super) struct PendingProposals {
    queued: VecDeque<QueuedProposal>,
    /// The entries proposed during the current leadership, in index order.
    in_flight: VecDeque<InFlightEntry>,
    /// The entries that this replica proposed before it lost the leadership, each with the ticks until its outcome is
    /// reported as unknown. A later leader may still commit such an entry, even if it is gone from this log. Its
    /// outcome is known only when an entry is applied at its index.
    in_doubt_entries: Vec<(u32, InFlightEntry)>,
    pending_bytes: usize,
    pending_count: usize,
}

/// One entry's worth of proposals, taken from the queue.
pub(super) struct ProposalBatch {
    pub(super) entry_data: Vec<u8>,
    request_ids: Vec<RequestId>,
    size_bytes: usize,
}

/// Answers to deliver to callers, each with the id of its request.
pub(crate) type Replies = Vec<(RequestId, RequestOutcome)>;

pub(crate) fn reply_to_proposal(replies: &mut Replies, ticket: RequestId, result: Result<(), ProposeError>) {
    replies.push((ticket, RequestOutcome::Proposed(result)));
}

impl PendingProposals {
    /// Returns whether another proposal of this size fits the limits.
    pub(super) fn has_room(&self, bytes: usize, limits: &Limits) -> bool {
        self.pending_count < limits.region_proposals
            && (self.pending_count == 0 || self.pending_bytes + bytes <= limits.region_bytes)
    }

    /// Queues a proposal.
    pub(super) fn push(&mut self, ticket: RequestId, proposal: wire::Proposal, bytes: usize) {
        self.pending_count += 1;
        self.pending_bytes += bytes;
        self.queued.push_back(QueuedProposal { request_id: ticket, proposal, size_bytes: bytes });
    }

    /// Returns whether any proposal is unanswered.
    pub(super) fn has_pending(&self) -> bool {
        self.pending_count > 0
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Takes one entry's worth of queued proposals, which were all validated in `term`; `None` if the queue is empty.
    pub(super) fn take_batch(&mut self, term: Term) -> Option<ProposalBatch> {
        let mut command = wire::Command { format: COMMAND_FORMAT, proposals: Vec::new(), change: None };
        let mut batch = ProposalBatch { entry_data: Vec::new(), request_ids: Vec::new(), size_bytes: 0 };

        while let Some(next) = self.queued.front() {
            let is_full = batch.size_bytes + next.size_bytes > TARGET_ENTRY_BYTES
                || batch.request_ids.len() >= MAX_PROPOSALS_PER_ENTRY;
            // A proposal that is too large for any entry gets one of its own.
            if is_full && !batch.request_ids.is_empty() {
                break;
            }

            let next = self.queued.pop_front().expect("it has a front");
            batch.size_bytes += next.size_bytes;
            batch.request_ids.push(next.request_id);

            // An entry is one engine batch, and the writes of all other regions wait while that is written.
            let ends_entry = is_expensive_to_apply(&next.proposal.ops, next.size_bytes);
            command.proposals.push(wire::Proposal { term: term.0, ..next.proposal });
            if ends_entry {
                break;
            }
        }

        if batch.request_ids.is_empty() {
            return None;
        }
        batch.entry_data = command.encode_to_vec();
        Some(batch)
    }

    /// Records that the entry was appended to the leader's log at `position`.
    pub(super) fn on_proposed(&mut self, batch: ProposalBatch, position: Position) {
        assert!(
            self.in_flight.back().is_none_or(|last| last.log_position.index < position.index),
            "entries are proposed in index order"
        );
        self.in_flight.push_back(InFlightEntry {
            log_position: position,
            request_ids: batch.request_ids,
            bytes: batch.size_bytes,
        });
    }

    /// Fails the proposals of an entry that Raft refused, which were certainly not applied.
    pub(super) fn on_proposal_dropped(&mut self, batch: ProposalBatch, error: &RegionError, replies: &mut Replies) {
        self.pending_bytes -= batch.size_bytes;
        self.pending_count -= batch.request_ids.len();
        for ticket in batch.request_ids {
            reply_to_proposal(replies, ticket, Err(error.clone().into()));
        }
    }

    /// Handles the loss of leadership: queued proposals fail with `error`. Those already in the log may still commit,
    /// so they wait up to `outcome_timeout_ticks` for their outcome.
    pub(super) fn on_leadership_lost(
        &mut self,
        error: &RegionError,
        outcome_timeout_ticks: u32,
        replies: &mut Replies,
    ) {
        for waiting in self.queued.drain(..) {
            self.pending_bytes -= waiting.size_bytes;
            self.pending_count -= 1;
            reply_to_proposal(replies, waiting.request_id, Err(error.clone().into()));
        }

        self.in_doubt_entries.extend(self.in_flight.drain(..).map(|entry| (outcome_timeout_ticks, entry)));
    }

    /// Fails all pending proposals, because the replica is being removed. Those not yet in the log fail with `error`.
    /// Those in the log may still commit, so they fail with an unknown outcome.
    pub(super) fn fail_on_removal(&mut self, error: &RegionError, unknown_reason: &str, replies: &mut Replies) {
        let outcome_timeout_ticks = 0;
        self.on_leadership_lost(error, outcome_timeout_ticks, replies);
        for (_, entry) in std::mem::take(&mut self.in_doubt_entries) {
            self.answer_entry_proposals(entry, |_| Err(ProposeError::Unknown(unknown_reason.into())), replies);
        }
    }

    /// Fails all unanswered proposals with `error`. The caller knows that none of them was or will be applied.
    pub(super) fn fail_all_as_not_applied(&mut self, error: &RegionError, replies: &mut Replies) {
        let outcome_timeout_ticks = 0;
        self.on_leadership_lost(error, outcome_timeout_ticks, replies);
        for (_, entry) in std::mem::take(&mut self.in_doubt_entries) {
            self.answer_entry_proposals(entry, |_| Err(error.clone().into()), replies);
        }
    }

    /// Advances the timeouts of the entries that this replica proposed before it lost the leadership. When one expires,
    /// its proposers are told that the outcome is unknown.
    pub(super) fn tick_in_doubt_timeouts(&mut self, replies: &mut Replies) {
        for (ticks, _) in &mut self.in_doubt_entries {
            *ticks = ticks.saturating_sub(1);
        }

        for (_, entry) in self.in_doubt_entries.extract_if(.., |(ticks, _)| *ticks == 0).collect::<Vec<_>>() {
            let Position { index, term } = entry.log_position;
            let reason = format!("leadership was lost in term {} before entry {} committed", term.0, index.0);
            self.answer_entry_proposals(entry, |_| Err(ProposeError::Unknown(reason.clone())), replies);
        }
    }

    /// Answers the proposals that were appended at the index of the entry that has just been applied. If another
    /// leader's entry took that index, they fail.
    pub(super) fn on_applied(&mut self, outcome: EntryOutcome, replies: &mut Replies) {
        let index = outcome.position.index;
        // Several entries may have been proposed at this index: in earlier leaderships (in doubt), and in the current
        // one.
        let mut decided_entries: Vec<InFlightEntry> = self
            .in_doubt_entries
            .extract_if(.., |(_, entry)| entry.log_position.index == index)
            .map(|(_, entry)| entry)
            .collect();
        if self.in_flight.front().is_some_and(|entry| entry.log_position.index == index) {
            decided_entries.extend(self.in_flight.pop_front());
        }
        assert!(
            self.in_flight.front().is_none_or(|entry| entry.log_position.index > index),
            "entries are applied in order, and none is skipped"
        );

        for entry in decided_entries {
            if entry.log_position.term == outcome.position.term {
                assert_eq!(entry.request_ids.len(), outcome.proposals.len(), "an entry is applied as it was proposed");
                self.answer_entry_proposals(
                    entry,
                    |i| outcome.proposals[i].clone().map_err(ProposeError::from),
                    replies,
                );
            } else {
                // Another leader's entry was committed at this index, so the entry that this replica proposed never
                // will be.
                self.answer_entry_proposals(entry, |_| Err(RegionError::stale_command().into()), replies);
            }
        }
    }

    /// Answers every proposal of a log entry, the i-th with `result(i)`, and releases their share of the queue limits.
    fn answer_entry_proposals(
        &mut self,
        entry: InFlightEntry,
        result: impl Fn(usize) -> Result<(), ProposeError>,
        replies: &mut Replies,
    ) {
        self.pending_bytes -= entry.bytes;
        self.pending_count -= entry.request_ids.len();
        for (i, ticket) in entry.request_ids.into_iter().enumerate() {
            reply_to_proposal(replies, ticket, result(i));
        }
    }
}
