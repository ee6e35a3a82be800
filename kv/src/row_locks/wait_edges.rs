//! Derives the wait-for edges for the deadlock detector, and the lock list for users, from the row lock table. Pure
//! logic, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::{Timestamp, wire::RowLockStatus};

use super::{RowLocks, conflicts, queues_behind};

/// One transaction that waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitEdge {
    /// The waiting transaction.
    pub waiter: Timestamp,
    /// The transaction that is waited for: it holds the row, or is ahead in its queue.
    pub holder: Timestamp,
    /// The key of the row that is waited for. Empty if the edge only links two transactions of the same session
    /// ([`RowLocks::reported`]).
    pub key: Bytes,
    /// The text of the waiting statement, for deadlock reports.
    pub label: Bytes,
    /// Whether the wait is soft: `holder` is itself only waiting for this row, so reordering the queue would end the
    /// wait.
    pub soft: bool,
}

/// The `limit` rows with the lowest keys, sorted.
fn first_in_key_order<'a, T>(rows: impl Iterator<Item = (&'a Bytes, T)>, limit: usize) -> Vec<(&'a Bytes, T)> {
    let mut rows = Vec::from_iter(rows);
    if rows.len() > limit {
        rows.select_nth_unstable_by_key(limit, |(key, _)| *key);
        rows.truncate(limit);
    }
    rows.sort_unstable_by_key(|(key, _)| *key);
    rows
}

impl RowLocks {
    /// Returns the first `limit` held or awaited locks, in key order.
    pub fn list(&self, limit: usize) -> Vec<RowLockStatus> {
        let mut waits: BTreeMap<(Timestamp, Bytes), Vec<u64>> = BTreeMap::new();
        self.waits().into_iter().for_each(|wait| waits.entry((wait.waiter, wait.key)).or_default().push(wait.holder.0));
        let parts = first_in_key_order(self.rows.iter(), limit).into_iter().flat_map(|(key, row)| {
            let holders = row.holders.iter().map(|part| (part, true));
            holders.chain(row.queue.iter().map(|part| (part, false))).map(move |(part, granted)| (key, part, granted))
        });
        let parts = parts.map(|(key, part, granted)| (key, part, granted && !self.is_behind(part.owner, key)));
        let status = |(key, part, granted): (&Bytes, &super::LockHolder, bool)| RowLockStatus {
            key: key.clone(),
            owner: part.owner.0,
            mode: part.mode as i32,
            granted,
            waits_for: waits.get(&(part.owner, key.clone())).filter(|_| !granted).cloned().unwrap_or_default(),
            label: self.owners.get(&part.owner).map(|owner| owner.label.clone()).unwrap_or_default(),
        };
        parts.take(limit).map(status).collect()
    }

    /// Returns the edges of the wait-for graph for all waiters.
    ///
    /// Transitive edges are left out. For example, if T3 queues behind T2 and T2 requests a mode at least as strong, T3
    /// gets an edge to T2 but none to the row's holders.
    pub fn waits(&self) -> Vec<WaitEdge> {
        let mut waits = self.txn_wait_edges();
        for (key, row) in first_in_key_order(self.rows.iter().filter(|(_, row)| !row.queue.is_empty()), usize::MAX) {
            let mut order: Vec<_> = row.queue.iter().collect();
            order.sort_by_cached_key(|part| !row.is_upgrade(part));
            // For each lock mode, the queue position of its first request. This bounds the backward search for
            // conflicting requests.
            let mut firsts = BTreeMap::new();
            for (at, claim) in order.iter().enumerate() {
                let label = self.owners.get(&claim.owner).map(|entry| entry.label.clone()).unwrap_or_default();
                let mut edge = |holder, soft| {
                    waits.push(WaitEdge { waiter: claim.owner, holder, key: key.clone(), label: label.clone(), soft });
                };
                let in_the_way = firsts.iter().filter(|(mode, _)| queues_behind(**mode, claim.mode));
                let first = in_the_way.map(|(_, first)| *first).min().unwrap_or(at);
                firsts.entry(claim.mode).or_insert(at);
                let ahead = order[first..at].iter().rev().filter(|other| queues_behind(other.mode, claim.mode));
                let mut behind = false;
                for other in ahead {
                    edge(other.owner, !row.is_blocked_by_holder(claim));
                    behind = other.mode >= claim.mode && !row.is_upgrade(other);
                    if behind {
                        break;
                    }
                }
                if !behind {
                    let holders = row.holders.iter().filter(|other| other.owner != claim.owner);
                    holders
                        .filter(|other| conflicts(other.mode, claim.mode))
                        .for_each(|other| edge(other.owner, self.is_behind(other.owner, key)));
                }
            }
        }
        waits
    }

    /// Returns the waits to report to the deadlock detector. Only waiters for which `asks` returns true, because they
    /// are still polling, are included: an abandoned queue entry cannot be part of a deadlock.
    ///
    /// If a waiter's session has another open transaction, an edge from that transaction to the waiter is added.
    pub fn reported(&self, asks: impl Fn(Timestamp, &Bytes) -> bool) -> Vec<WaitEdge> {
        let mut waits = self.waits();
        waits.retain(|wait| asks(wait.waiter, &wait.key));
        let waiters: BTreeSet<Timestamp> = waits.iter().map(|wait| wait.waiter).collect();
        for waiter in waiters {
            let twin =
                self.owners.get(&waiter).map(|entry| entry.paired_start_ts).filter(|twin| *twin != Timestamp::ZERO);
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

    fn txn_wait_edges(&self) -> Vec<WaitEdge> {
        let mut waits = Vec::new();
        for (waiter, owner) in &self.owners {
            let Some((key, others)) = &owner.blocking_txns else { continue };
            let wait = |holder: &Timestamp| WaitEdge {
                waiter: *waiter,
                holder: *holder,
                key: key.clone(),
                label: owner.label.clone(),
                soft: false,
            };
            waits.extend(others.iter().map(wait));
        }
        waits
    }
}
