//! What a speculative read at a leader does ahead of its statement: it scans the children of the rows that it finds,
//! and locks those that the statement will change.
//!
//! ```text
//!   read + plan ──► leader: entries ─► rows ─► children ─► locks ─► validation ──► the run
//! ```
//!
//! So `DELETE … WHERE code = 7` takes one round trip, with its cascades. The plan is only a prediction, which the run
//! never sees. Prefetched rows are early answers, which are validated like all reads. The run defers its locks as
//! always, and afterwards they are compared with the *early locks* that the leaders have taken:
//!
//! - If the run wants all of them and no others, and the last read has validated all reads, no request is left.
//! - If it wants further locks, the ordinary validation takes those.
//! - If it does not want one of them, or a row was busy, all are released before that validation.
//!
//! NOWAIT and SKIP LOCKED in other sessions see an early lock until then. So a plan should name only the locks that are
//! nearly certain: a statement with a filter locks early only if the leader can test that filter on the rows. A run
//! never waits for a row, so its early locks cause no deadlock.
//!
//! The leader also derives the unique index entries that change with a locked row, and locks them ([`EntryLocks`]). It
//! does not read them: the grant tells whether a new key is a duplicate.
//!
//! Only the answer tells which rows were locked. So a run that ends before it, as on a cancel, still awaits it.
//! If it is lost, the ordinary run takes the same rows, and any other lock expires after the transaction's end.
//!
//! Only for READ COMMITTED.
//!
//! `service/speculation/prefetch.rs` has the leader's half.

use bytes::Bytes;
use futures::{FutureExt, channel::oneshot, future::join_all};
use proto::{
    StoreId,
    wire::{self, EarlyLocks, LockRule, RowLockMode, kv_request::Body},
};
use raftstore::Instant;

use super::{
    log::{EarlyLockGroup, LockingRead, SpeculationLog},
    plan::{ChildScan, EntryLocks, PrefetchPlan},
    run::{Speculation, speculation_failed_error},
};
use crate::{
    Error, LockPlace, OnLocked, RowLock, Shortcut, Txn,
    client::{
        routing::{AttemptOutcome, Deadline, Route, backoff::FIRST_ATTEMPT_TIMEOUT},
        txn::state::MutableTxnState,
    },
    concurrency::read_set::prefix_range,
    planted::Planted,
};

/// A transaction with more row locks takes no early ones, because a request lists those that it holds.
const MAX_HELD_LOCKS: usize = 256;

/// Returns the lock of existing keys that does not wait.
fn early_lock(mode: RowLockMode, label: &Bytes) -> RowLock {
    RowLock { mode, on_locked: OnLocked::Skip, absent: false, label: label.clone() }
}

impl SpeculationLog {
    pub(super) fn may_lock_early(&self) -> bool {
        self.prefetch_plan.as_ref().is_some_and(|plan| !plan.locks.is_empty())
    }

    /// Returns whether a read that may take locks has no answer.
    pub(super) fn may_have_unknown_locks(&self) -> bool {
        self.locking_reads.iter().any(|read| read.peek() != Some(&true))
    }

    /// Returns whether each deferred lock or probe is also an early one, or a weaker form of it.
    pub(super) fn has_all_locks_early(&self) -> bool {
        self.deferred_locks.iter().all(|lock| {
            // A probe waits for all writers of the row, and KEY SHARE does not.
            let serves = |mode: RowLockMode| mode == lock.mode || (mode > lock.mode && lock.mode != RowLockMode::Probe);
            self.early_locks.iter().any(|group| serves(group.locks.mode()) && group.locks.keys.contains(&lock.key))
        })
    }
}

impl MutableTxnState {
    /// Ends a statement's speculation, and returns its log. From now on its early locks count as requested, so that a
    /// rollback releases them. During the run they would shift the places of the deferred locks.
    pub(super) fn take_speculation_log(&mut self) -> Option<Box<SpeculationLog>> {
        let log = self.speculative_statement_log.take()?;
        for EarlyLockGroup { locks, store, .. } in &log.early_locks {
            self.locks.record_request(&locks.keys, locks.mode(), *store);
        }

        // A request that arrives late may release the locks that it does not list as held.
        if log.may_have_unknown_locks() {
            self.locks.mark_all_rows_unleasable();
        }
        Some(log)
    }
}

impl Txn {
    /// Adds the statement's plan to a read at `store`. Only a read that also validates takes locks, and only once.
    pub(super) fn ask_for_prefetch(&self, request: &mut wire::LeaderRead, store: StoreId) -> Result<(), Error> {
        let (plan, has_early_locks) =
            self.update_speculation_log(|log| Some((log.prefetch_plan.clone(), !log.early_locks.is_empty())))?;
        let Some(plan) = plan else { return Ok(()) };

        if request.validation.is_some() && !has_early_locks && self.state()?.locks.len() <= MAX_HELD_LOCKS {
            request.lock_rules = self.build_lock_rules(&plan.locks, &plan.label)?;
        }
        let lock_label = (!request.lock_rules.is_empty()).then_some(&plan.label);
        request.child_scans = self.build_child_scans(&plan.child_scans, store, lock_label)?;
        if let Some(label) = lock_label {
            for locks in &plan.entry_locks {
                request.entry_lock_rules.extend(self.build_entry_lock_rule(locks, store, label)?);
            }
        }

        if plan.lock_filter.is_some()
            && lock_label.is_some()
            && !self.client().has_planted_bug(Planted::IgnoreLockFilter)
        {
            request.lock_filter.clone_from(&plan.lock_filter);
            request.filtered_lock_rules = std::mem::take(&mut request.lock_rules);
        }
        Ok(())
    }

    fn build_lock_rules(&self, locks: &[(Bytes, RowLockMode)], label: &Bytes) -> Result<Vec<LockRule>, Error> {
        locks.iter().map(|(prefix, mode)| self.build_lock_rule(prefix, &early_lock(*mode, label))).collect()
    }

    fn build_lock_rule(&self, prefix: &Bytes, lock: &RowLock) -> Result<LockRule, Error> {
        let held_keys =
            Vec::from_iter(self.state()?.locks.locked_keys().filter(|key| key.starts_with(prefix)).cloned());
        let template = wire::LockRowsRequest { keys: Vec::new(), ..self.build_lock_request(&held_keys, lock, 0)? };
        Ok(LockRule { prefix: prefix.clone(), request: Some(template) })
    }

    /// Returns `None` if `store` leads no region of the indexes.
    fn build_entry_lock_rule(
        &self,
        locks: &EntryLocks,
        store: StoreId,
        label: &Bytes,
    ) -> Result<Option<wire::EntryLockRule>, Error> {
        let row_lock = early_lock(RowLockMode::KeyWrite, label);
        let entry_lock = RowLock { absent: true, ..row_lock.clone() };
        let mut rule = wire::EntryLockRule {
            row_prefix: locks.row_prefix.clone(),
            row_mode: locks.row_mode as i32,
            lock_rules: vec![self.build_lock_rule(&locks.row_prefix, &row_lock)?],
            ..wire::EntryLockRule::default()
        };

        for (prefix, change) in &locks.index_changes {
            rule.regions.extend(self.client().regions_led_by(store, &prefix_range(prefix)));
            rule.index_changes.push(change.clone());
            rule.lock_rules.push(self.build_lock_rule(prefix, &entry_lock)?);
        }
        Ok((!rule.regions.is_empty()).then_some(rule))
    }

    /// Returns those of `scans` whose children this node would read at `store`. Without `lock_label` they lock nothing.
    fn build_child_scans(
        &self,
        scans: &[ChildScan],
        store: StoreId,
        lock_label: Option<&Bytes>,
    ) -> Result<Vec<wire::ChildScan>, Error> {
        let client = self.client();
        let mut wire_scans = Vec::new();
        for scan in scans {
            let children = prefix_range(&scan.child_prefix);
            let regions = client.regions_led_by(store, &children);
            if regions.is_empty() || !client.lacks_replicas_in(&children) {
                continue;
            }

            let lock_rules = lock_label.map(|label| self.build_lock_rules(&scan.locks, label)).transpose()?;
            wire_scans.push(wire::ChildScan {
                parent_prefix: scan.parent_prefix.clone(),
                parent_rule: scan.parent_rule.clone(),
                child_prefix: scan.child_prefix.clone(),
                regions,
                lookup: scan.child_index.as_ref().and_then(|layout| layout.lookup_at(client, store)),
                integer_width: scan.integer_width,
                lock_rules: lock_rules.unwrap_or_default(),
                child_scans: self.build_child_scans(&scan.child_scans, store, lock_label)?,
            });
        }
        Ok(wire_scans)
    }

    /// Sends a read that has lock rules once, and notes its early locks. The log keeps the request, in case the caller
    /// stops waiting for it.
    pub(super) async fn send_locking_read(
        &self,
        route: Route,
        body: Body,
        deadline: Deadline,
    ) -> Result<AttemptOutcome, Error> {
        let txn = self.clone();
        let client = self.round_trip_counting_client().into_owned();
        let (sender, receiver) = oneshot::channel();
        let read = async move {
            let sent_at = client.inner.clock.now();
            let mut attempt = client.send_once(&route, body, FIRST_ATTEMPT_TIMEOUT, deadline).await;
            if let AttemptOutcome::Answer(reply) = &mut attempt
                && let Some(response) = &mut reply.response.leader_read
            {
                txn.note_early_locks(std::mem::take(&mut response.early_locks), route.store, sent_at);
            }

            let is_answered = matches!(attempt, AttemptOutcome::Answer(_));
            _ = sender.send(attempt);
            is_answered
        };

        let read: LockingRead = read.boxed().shared();
        self.update_speculation_log(|log| {
            log.locking_reads.push(read.clone());
            Some(())
        })?;
        read.await;
        receiver.await.map_err(|_| speculation_failed_error())
    }

    /// Notes the locks that `store` may have taken with a read. This must also happen if the run has failed.
    fn note_early_locks(&self, locks: Vec<EarlyLocks>, store: StoreId, sent_at: Instant) {
        if locks.is_empty() {
            return;
        }

        self.start_lock_heartbeat();
        if let Some(log) = &mut self.inner.state.lock().speculative_statement_log {
            log.early_locks.extend(locks.into_iter().map(|locks| EarlyLockGroup { locks, store, sent_at }));
        }
    }
}

impl Speculation {
    /// Sets what the statement's reads at leaders do ahead of it. Call it before the run. It has no effect at
    /// REPEATABLE READ and SERIALIZABLE.
    pub fn prefetch(&self, plan: PrefetchPlan) {
        let shortcuts = self.txn.client().shortcuts();
        let mut state = self.txn.inner.state.lock();
        if let Some(log) = state.speculative_statement_log.as_mut().filter(|log| log.snapshot.is_none())
            && shortcuts.is_enabled(Shortcut::PrefetchPlan)
        {
            shortcuts.record_try(Shortcut::PrefetchPlan);
            log.prefetch_plan = Some(plan.into());
        }
    }

    /// Fails the run, and waits for the reads that it has abandoned, so that their locks can be released.
    pub(super) async fn finish_locking_reads(&self) {
        _ = self.txn.forbid_speculation();
        let reads = self.txn.inner.state.lock().speculative_statement_log.as_ref().map(|log| log.locking_reads.clone());
        join_all(reads.unwrap_or_default()).await;
    }

    /// Makes the early locks the transaction's own, or else releases them and drops them from `log`. They are those
    /// since `place`. Returns `None` if a grant shows that an earlier lock was lost.
    pub(super) async fn keep_or_release_early_locks(&self, log: &mut SpeculationLog, place: LockPlace) -> Option<()> {
        let is_wanted = |key: &Bytes, mode: RowLockMode| {
            self.txn.locked_version(key, mode).is_some()
                || log.deferred_locks.iter().any(|lock| lock.key == *key && lock.mode >= mode)
                || self.txn.client().has_planted_bug(Planted::KeepUnwantedLocks)
        };
        let is_kept = |group: &EarlyLockGroup| {
            group.is_granted() && group.locks.keys.iter().all(|key| is_wanted(key, group.locks.mode()))
        };
        if !log.early_locks.iter().all(is_kept) {
            self.txn.client().shortcuts().record_fallback(Shortcut::PrefetchPlan);
            log.early_locks.clear();
            self.txn.restore_locks(place).await;
            return Some(());
        }

        for EarlyLockGroup { locks, sent_at, .. } in &log.early_locks {
            let lock = RowLock { absent: locks.absent, ..early_lock(locks.mode(), &Bytes::new()) };
            self.record_granted_locks(&locks.keys, &lock, locks.grant.clone()?, *sent_at)?;
        }
        Some(())
    }
}
