//! Commits a serializable transaction whose reads are out of date, by giving it an earlier place in the serial order.
//!
//! Every serializable transaction has a *position* in the serial order. For a reader it is its snapshot. For a writer
//! it is its commit timestamp, at which its reads were validated. If validation finds changes, the writer may take the
//! position just before the first of them. This is the time-warp commit of Diegues and Romano (PPoPP 2014), except that
//! the versions keep their real timestamp, so other isolation levels, caches and followers are unaffected.
//!
//! ```text
//!   snapshot ────────── first change ─────────────── commit_ts
//!                      ▲ │◄─────────────────────────►│  no transaction with a position in this interval
//!                  position                             may read or write the reordered transaction's keys
//! ```
//!
//! The order of positions is serial if every dependency points forward. For a reordered transaction T:
//!
//! 1. **T's reads** are unchanged up to its position. The reads of its constraint checks at later snapshots, and the
//!    keys that it writes, are validated from its position up to its commit. So everything that T has read or
//!    overwritten precedes it.
//! 2. **A transaction that sees or overwrites T's writes** has a snapshot or position at or above T's commit timestamp.
//! 3. **A transaction that misses T's writes** must precede T. Before T commits, it sends every node a *notice* with
//!    its writes. The node's `ConflictTracker` refuses the notice if they were
//!    read by a transaction whose position is unknown, or at or above the first change. Otherwise it stores the notice.
//!    A later read of those keys from a snapshot between the first change and the commit fails. An older snapshot may
//!    read them, but its transaction can no longer write: it is validated above T's commit timestamp, and is not
//!    reordered.
//! 4. **A transaction whose writes T has missed** commits at or above the first change. By rule 3, it is not reordered
//!    before T's commit timestamp.
//!
//! Rule 3 refuses PostgreSQL's dangerous structure: two consecutive rw-antidependencies whose last transaction commits
//! first (Ports and Grittner, VLDB 2012). A position lies between its transaction's start and end, so the order also
//! follows real time.
//!
//! Rows that are read under locks are recorded before the locks are released. A release, like any later read, keeps T
//! from committing at the timestamp of its notice: T then takes another one, and sends another notice.
//!
//! Reads are tracked on the node that runs their transaction, so they cost no message and survive leader changes,
//! splits and merges. Missing information prevents the reordering: a node that does not answer, has restarted, was
//! removed, or has evicted old reads.

use futures::future::try_join;
use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{Mutation, ReorderRequest, StoreState, kv_request::Body, kv_response},
};

use super::{tracked_reads::TrackedReads, validate::ValidationParams};
use crate::{Client, Error, client::routing::Deadline};

impl Client {
    /// Validates the reads in `spans`. If they have changed, tries to serialize the transaction before the first
    /// change. Fails with [`Error::ReadConflict`] if that is not possible either.
    pub(in crate::client) async fn validate_or_reorder(
        &self,
        spans: &[KeyRange],
        tracked: &TrackedReads,
        mutations: &[Mutation],
        validation: ValidationParams,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let Some((first_change, key)) = self.earliest_change_in_spans(spans, validation, deadline).await? else {
            return Ok(());
        };

        // The written keys and the reads of constraint checks must be unchanged from the new position on (rule 1).
        let mut writes = tracked.spilled_write_spans.clone();
        for mutation in mutations {
            writes.add_key(&mutation.key);
        }
        let mut unchanged_spans = tracked.constraint_reads.clone();
        unchanged_spans.union_with(&writes);
        let unchanged_spans = unchanged_spans.take();
        let from_position = ValidationParams { snapshot_ts: first_change.prev(), ..validation };
        let check = self.validate_reads(&unchanged_spans, from_position, deadline);
        let ((), members) = try_join(check, self.member_stores()).await?;

        // No transaction that comes later in the serial order may have missed the writes (rule 3).
        let notice = ReorderRequest {
            start_ts: validation.start_ts.0,
            first_change_ts: first_change.0,
            commit_ts: validation.commit_ts.0,
            writes: writes.take().iter().map(Into::into).collect(),
        };
        if self.inner.serializable_conflicts.has_all_reads_since(first_change)
            && self.broadcast_serial_reorder_request(members, notice).await
        {
            Ok(())
        } else {
            Err(Error::ReadConflict { key })
        }
    }

    /// Returns the stores that have not been removed from the cluster. Also reports newly removed stores to the
    /// conflict tracker, because their nodes can no longer be asked what they have read.
    async fn member_stores(&self) -> Result<Vec<StoreId>, Error> {
        let stores = self.inner.pd.stores().await?.into_iter().filter_map(|status| status.store);
        let (removed, members): (Vec<_>, Vec<_>) = stores.partition(|store| store.state() == StoreState::Removed);
        let removed = Vec::from_iter(removed.iter().map(|store| (store.id, store.boot_id)));
        if !self.inner.serializable_conflicts.knows_removed_stores(&removed) {
            self.inner.serializable_conflicts.note_removed_stores(removed, self.timestamp().await?);
        }
        Ok(members.iter().map(|store| StoreId(store.id)).collect())
    }

    /// Sends a transaction's writes to all `members`, and asks to place it earlier in the serial order than its commit
    /// timestamp. Returns whether all accept. If not, the transaction cannot commit, so this withdraws the request: it
    /// would make readers fail needlessly.
    async fn broadcast_serial_reorder_request(&self, members: Vec<StoreId>, notice: ReorderRequest) -> bool {
        let member_count = members.len();
        let start_ts = notice.start_ts;
        let commit_ts = Timestamp(notice.commit_ts);
        let answers = self.send_to_stores(members, Body::Reorder(notice)).await;
        if answers.len() < member_count {
            // A node has not answered. Disable reordering for a few seconds, so that other commits do not wait for the
            // same node.
            self.inner.serializable_conflicts.mark_reads_unknown(commit_ts);
        }

        let accepts =
            |answer: &kv_response::Body| matches!(answer, kv_response::Body::Reorder(response) if response.accepted);
        let accepting_stores =
            Vec::from_iter(answers.iter().filter(|(_, answer)| accepts(answer)).map(|(store, _)| *store));
        if accepting_stores.len() == member_count {
            return true;
        }

        self.send_to_stores(accepting_stores, Body::Reorder(ReorderRequest { start_ts, ..Default::default() })).await;
        false
    }
}
