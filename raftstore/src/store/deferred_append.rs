//! Thrifty replication: a follower that the quorum does not need gets its appends in batches (Moraru et al., EPaxos,
//! 2013, section 6.2).
//!
//! ```text
//!   leader           e1   e2   e3   e4   e5
//!   prompt follower  e1   e2   e3   e4   e5      five network messages, five log syncs
//!   spare follower   e1             e2-e4        one network message and one log sync for each pause
//! ```
//!
//! The followers whose acknowledgements last completed a quorum are *prompt*, and get each append at once. The others
//! are *spare*, and get at most one batch per pause (`StoreConfig::spare_pause`). If a prompt follower stalls, a spare
//! one answers first and takes its place, which delays a commit by at most one pause. Messages other than appends are
//! never delayed, and a read that waits on a spare follower ends its pause.

use std::{collections::BTreeMap, time::Duration};

use proto::{StoreId, wire::RaftMessage};

use crate::clock::Instant;

/// The appends that are delayed for one store are sent at once when they exceed this many bytes.
const MAX_DEFERRED_BYTES: usize = 64 << 10;

/// The unsent messages for one store.
#[derive(Default)]
struct StoreMessageQueue {
    messages: Vec<RaftMessage>,
    bytes: usize,
    /// The time until which appends are delayed for a follower that the quorum does not need.
    deferred_until: Option<Instant>,
}

/// The delayed appends for each other store, and the stores' order by how recently a quorum needed them.
#[derive(Default)]
pub(super) struct DeferredAppends {
    /// The followers' stores, ordered by how recently a commit needed their acknowledgement, the most recent first.
    stores_by_latest_quorum_ack: Vec<StoreId>,
    queues_by_store: BTreeMap<StoreId, StoreMessageQueue>,
}

impl DeferredAppends {
    /// Ranks `store` first, because a quorum needed its acknowledgement.
    pub(super) fn mark_needed_for_quorum(&mut self, store: StoreId) {
        if self.stores_by_latest_quorum_ack.first() != Some(&store) {
            self.stores_by_latest_quorum_ack.retain(|queued_store| *queued_store != store);
            self.stores_by_latest_quorum_ack.insert(0, store);
        }
    }

    /// Returns the rank of a follower's store, which decides whose appends are delayed. Rank 0 is the store whose
    /// acknowledgement most recently helped to commit an entry. A store that never did ranks last.
    pub(super) fn rank_by_latest_quorum_ack(&self, store: StoreId) -> usize {
        self.stores_by_latest_quorum_ack.iter().position(|queued_store| *queued_store == store).unwrap_or(usize::MAX)
    }

    /// Queues a Raft message for `store`. If `may_wait` is true, it may be delayed for batching. Otherwise the store's
    /// whole queue becomes due at once.
    pub(super) fn push(&mut self, store: StoreId, message: RaftMessage, may_wait: bool) {
        let queue = self.queues_by_store.entry(store).or_default();
        queue.bytes += message.message.len();
        queue.messages.push(message);
        if !may_wait || queue.bytes > MAX_DEFERRED_BYTES {
            queue.deferred_until = None;
        }
    }

    /// Makes the messages for `store` due at once, with those that are queued before the next `take_due_messages`.
    pub(super) fn cancel_send_delay(&mut self, store: StoreId) {
        self.queues_by_store.entry(store).or_default().deferred_until = None;
    }

    /// Takes the queued messages that are due, grouped by destination store. Each of those stores then starts a new
    /// `pause`, during which appends that can wait are batched.
    pub(super) fn take_due_messages(&mut self, now: Instant, pause: Duration) -> BTreeMap<StoreId, Vec<RaftMessage>> {
        let mut due_messages = BTreeMap::new();
        for (store, queue) in &mut self.queues_by_store {
            if !queue.messages.is_empty() && queue.deferred_until.is_none_or(|end| end <= now) {
                due_messages.insert(*store, std::mem::take(&mut queue.messages));
                queue.bytes = 0;
                queue.deferred_until = Some(now + pause);
            }
        }
        due_messages
    }

    /// Returns when the next batch of delayed appends is due to be sent; `None` if none is delayed.
    pub(super) fn next_send_deadline(&self) -> Option<Instant> {
        self.queues_by_store
            .values()
            .filter(|queue| !queue.messages.is_empty())
            .filter_map(|queue| queue.deferred_until)
            .min()
    }
}
