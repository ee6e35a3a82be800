//! Derives the wait-for edges for the deadlock detector, and the lock list for users, from the row lock table. Pure
//! logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::{Timestamp, wire::RowLockStatus};

use super::{LockHolder, RowLockState, RowLocks, conflicts, must_queue_behind};

/// Maximum bytes of keys and statement texts in a list of locks. The list must fit into one message.
const MAX_LISTED_BYTES: usize = 16 << 20;

/// One transaction that waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitEdge {
    /// The waiting transaction.
    pub waiter: Timestamp,
    /// The transaction that is waited for: it holds the row, or is ahead in its queue.
    pub holder: Timestamp,
    /// The key of the row that is waited for. Empty if the edge only links two transactions of the same session
    /// ([`RowLocks::waits_to_report`]).
    pub key: Bytes,
    /// The text of the waiting statement, for deadlock reports.
    pub label: Bytes,
    /// Whether the wait is soft: `holder` is itself only waiting for this row, so reordering the queue would end the
    /// wait.
    pub soft: bool,
}

/// The `limit` rows with the lowest keys, sorted.
fn rows_with_lowest_keys<'a, T>(rows: impl Iterator<Item = (&'a Bytes, T)>, limit: usize) -> Vec<(&'a Bytes, T)> {
    let mut rows = Vec::from_iter(rows);
    if rows.len() > limit {
        rows.select_nth_unstable_by_key(limit, |(key, _)| *key);
        rows.truncate(limit);
    }
    rows.sort_unstable_by_key(|(key, _)| *key);
    rows
}

impl RowLocks {
    /// Returns up to `limit` held or awaited locks, and fewer if they exceed `MAX_LISTED_BYTES`. The locks of rows
    /// with a waiter come first, so that a transaction with many locks hides no wait. Both parts are in key order.
    pub fn list(&self, limit: usize) -> Vec<RowLockStatus> {
        let mut waits: BTreeMap<(Timestamp, Bytes), Vec<u64>> = BTreeMap::new();
        for wait in self.waits() {
            waits.entry((wait.waiter, wait.key)).or_default().push(wait.holder.0);
        }

        let status = |key: &Bytes, lock: &LockHolder, is_holder: bool| {
            // A holder that waits for other transactions to end is shown as waiting.
            let granted = is_holder && !self.waits_for_txns(lock.owner, key);
            let blockers = if granted { None } else { waits.get(&(lock.owner, key.clone())) };
            RowLockStatus {
                key: key.clone(),
                owner: lock.owner.0,
                mode: lock.mode as i32,
                granted,
                waits_for: blockers.cloned().unwrap_or_default(),
                label: self.owners.get(&lock.owner).map(|owner| owner.statement_text.clone()).unwrap_or_default(),
            }
        };

        let has_waiter = |key: &Bytes, row: &RowLockState| {
            !row.wait_queue.is_empty() || row.holders.iter().any(|lock| self.waits_for_txns(lock.owner, key))
        };
        let (awaited_rows, other_rows): (Vec<_>, Vec<_>) =
            self.locks_by_key.iter().partition(|(key, row)| has_waiter(key, row));
        let mut rows = rows_with_lowest_keys(awaited_rows.into_iter(), limit);
        rows.extend(rows_with_lowest_keys(other_rows.into_iter(), limit));

        let locks = rows.into_iter().flat_map(|(key, row)| {
            let holders = row.holders.iter().map(move |lock| (key, lock, true));
            holders.chain(row.wait_queue.iter().map(move |lock| (key, lock, false)))
        });

        let mut listed = Vec::new();
        let mut bytes = 0;
        for (key, lock, is_holder) in locks.take(limit) {
            let entry = status(key, lock, is_holder);
            bytes += entry.key.len() + entry.label.len() + size_of_val(entry.waits_for.as_slice());
            if bytes > MAX_LISTED_BYTES {
                break;
            }
            listed.push(entry);
        }
        listed
    }

    /// Returns the edges of the wait-for graph for all waiters.
    ///
    /// Transitive edges are left out. For example, if T3 queues behind T2 and T2 requests a mode at least as strong, T3
    /// gets an edge to T2 but none to the row's holders.
    pub fn waits(&self) -> Vec<WaitEdge> {
        let mut waits = self.txn_wait_edges();
        for (key, row) in
            rows_with_lowest_keys(self.locks_by_key.iter().filter(|(_, row)| !row.wait_queue.is_empty()), usize::MAX)
        {
            self.add_queue_edges(key, row, &mut waits);
        }
        waits
    }

    /// Adds the edges of the requests in one row's queue to `waits`.
    fn add_queue_edges(&self, key: &Bytes, row: &RowLockState, waits: &mut Vec<WaitEdge>) {
        // Upgrades come first, as when locks are granted.
        let mut order: Vec<_> = row.wait_queue.iter().collect();
        order.sort_by_cached_key(|request| !row.is_upgrade(request));

        // For each lock mode, the queue position of its first request. This bounds the backward search for
        // conflicting requests.
        let mut first_positions = BTreeMap::new();
        for (position, claim) in order.iter().enumerate() {
            let label = self.owners.get(&claim.owner).map(|entry| entry.statement_text.clone()).unwrap_or_default();
            let mut add_edge = |holder, soft| {
                waits.push(WaitEdge { waiter: claim.owner, holder, key: key.clone(), label: label.clone(), soft });
            };

            let conflicting_modes = first_positions.iter().filter(|(mode, _)| must_queue_behind(**mode, claim.mode));
            let first_conflict = conflicting_modes.map(|(_, first)| *first).min().unwrap_or(position);
            first_positions.entry(claim.mode).or_insert(position);

            // A request ahead that is at least as strong waits for everything that this one would wait for beyond it.
            let requests_ahead = order[first_conflict..position].iter().rev();
            let mut has_transitive_edge = false;
            for other in requests_ahead.filter(|other| must_queue_behind(other.mode, claim.mode)) {
                add_edge(other.owner, !row.is_blocked_by_holder(claim));
                if other.mode >= claim.mode && !row.is_upgrade(other) {
                    has_transitive_edge = true;
                    break;
                }
            }
            if has_transitive_edge {
                continue;
            }

            // The edge is soft if the holder is itself only waiting, for other transactions to end.
            for holder in &row.holders {
                if holder.owner != claim.owner && conflicts(holder.mode, claim.mode) {
                    add_edge(holder.owner, self.waits_for_txns(holder.owner, key));
                }
            }
        }
    }

    /// Returns the waits to report to the deadlock detector. Only waiters for which `is_polling` returns true are
    /// included: an abandoned queue entry cannot be part of a deadlock.
    ///
    /// If a waiter's session has another open transaction, an edge from that transaction to the waiter is added.
    pub fn waits_to_report(&self, is_polling: impl Fn(Timestamp, &Bytes) -> bool) -> Vec<WaitEdge> {
        let mut waits = self.waits();
        waits.retain(|wait| is_polling(wait.waiter, &wait.key));

        let waiters: BTreeSet<Timestamp> = waits.iter().map(|wait| wait.waiter).collect();
        for waiter in waiters {
            let twin = self
                .owners
                .get(&waiter)
                .map(|entry| entry.same_session_txn_start_ts)
                .filter(|twin| *twin != Timestamp::ZERO);
            if let Some(twin) = twin {
                waits.push(WaitEdge {
                    waiter: twin,
                    holder: waiter,
                    key: Bytes::new(),
                    label: Bytes::new(),
                    soft: false,
                });
            }
        }
        waits
    }

    /// Returns the edges of the transactions that wait for other transactions to end, and not for a row lock.
    fn txn_wait_edges(&self) -> Vec<WaitEdge> {
        let mut waits = Vec::new();
        for (waiter, owner) in &self.owners {
            let Some((key, others)) = &owner.blocking_txns else { continue };
            let wait = |holder: &Timestamp| WaitEdge {
                waiter: *waiter,
                holder: *holder,
                key: key.clone(),
                label: owner.statement_text.clone(),
                soft: false,
            };
            waits.extend(others.iter().map(wait));
        }
        waits
    }
}
