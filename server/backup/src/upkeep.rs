//! Keeps a schedule's window of restorable times true: takes its backups, applies its retention, and reads it back.
//!
//! One loop does all three, so that none sees the location in the middle of another.
//!
//! A file is read back when it is written (`location`), so the window grows only by what was proved. A proof of the whole
//! window (`proof`) follows in each `verify_interval_ms`, and at once if a glance misses a manifest. It withdraws the
//! times that it cannot prove. Nothing is mended in place: a new backup makes the following times restorable.

use std::{convert::Infallible, time::Duration};

use anyhow::Context;
use catalog::store::backup_schedule::verify_interval_ms;
use kv::{Backoff, Clock, Instant, MonotonicClock};
use platform::clock::SystemClock;
use proto::{Timestamp, wire::BackupScheduleState};

use super::{
    Nodes, Storage, Trigger, format,
    proof::{self, Proof},
    retention::Expiry,
    take,
};
use crate::cluster::BackupTerm;

/// The interval at which the loop looks what is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which it looks whether the first and the newest backup still exist.
const GLANCE_INTERVAL: Duration = Duration::from_secs(10);
/// The pauses after failed backups and proofs.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

/// When a failed step is tried again.
struct Retry {
    backoff: Backoff,
    not_before: Instant,
}

impl Retry {
    fn new() -> Self {
        Retry { backoff: BACKOFF, not_before: SystemClock.now() }
    }

    fn is_allowed(&self) -> bool {
        SystemClock.now() >= self.not_before
    }

    fn record(&mut self, has_failed: bool) {
        if has_failed {
            self.not_before = SystemClock.now() + self.backoff.next_pause();
        } else {
            self.backoff.reset();
        }
    }
}

fn has_passed(since: u64, interval_ms: u64, now: Timestamp) -> bool {
    now.physical_ms() >= Timestamp(since).physical_ms().saturating_add(interval_ms)
}

fn is_backup_due(state: &BackupScheduleState, interval_ms: u64, now: Timestamp) -> bool {
    let needs_mending = state.restorable_from == 0 || state.damaged_backups.contains(&state.last_backup);
    needs_mending || has_passed(state.last_backup, interval_ms, now)
}

/// Makes `state` offer what a proof that began at `began_at` has found. Returns what it has newly found to be wrong.
fn apply_proof(state: &mut BackupScheduleState, proof: &Proof, began_at: Timestamp) -> Option<String> {
    let first_backup = proof.first_backup.map_or(0, |backup| backup.0);
    let has_withdrawn = state.restorable_from != 0 && (first_backup == 0 || first_backup > state.restorable_from);
    let has_new_damage = proof.damaged_backups.iter().any(|id| !state.damaged_backups.contains(id));

    state.restorable_from = first_backup;
    state.gap_since = proof.gap_since.map_or(0, |ts| ts.0);
    state.damaged_backups.clone_from(&proof.damaged_backups);
    state.proved_at = began_at.0;
    if !has_withdrawn && !has_new_damage {
        return None;
    }

    state.damage = proof.fault.clone().unwrap_or_else(|| "a part of the change log is missing".to_owned());
    state.damage_found_at = began_at.0;
    Some(state.damage.clone())
}

/// The work of one term beside the change log.
pub(crate) struct Upkeep<'a> {
    pub term: &'a BackupTerm,
    pub storage: &'a Storage,
    /// The address of this node, with which its errors are stored.
    pub address: &'a str,
}

impl Upkeep<'_> {
    /// Runs until it is dropped. `discover_nodes` connects to the cluster as it is then.
    pub async fn run(&self, discover_nodes: impl AsyncFn() -> anyhow::Result<Nodes>) -> Infallible {
        let mut proofs = Retry::new();
        let mut backups = Retry::new();
        let mut next_glance = SystemClock.now();
        let mut is_pruned = false;
        loop {
            // The backup comes first. Otherwise terms that are shorter than a proof would never take one.
            if backups.is_allowed() {
                let outcome = self.back_up_if_due(&discover_nodes).await;
                backups.record(outcome.is_err());
                is_pruned &= matches!(outcome, Ok(false));
                self.report(outcome.map(drop), |state| &mut state.backup_error).await;
            }

            if proofs.is_allowed() {
                let outcome = self.prove_if_due(&mut next_glance).await.context("the backups cannot be read back");
                proofs.record(outcome.is_err());
                self.report(outcome, |state| &mut state.proof_error).await;
            }

            // A failed deletion must not keep the cluster from taking backups.
            if !std::mem::replace(&mut is_pruned, true) {
                let outcome = self.prune().await.context("expired files stay");
                self.report(outcome, |state| &mut state.retention_warning).await;
            }
            SystemClock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Stores the error of a step in its `field`, or clears that.
    async fn report(&self, outcome: anyhow::Result<()>, field: fn(&mut BackupScheduleState) -> &mut String) {
        let message = outcome.err().map(|error| format!("node {}: {error:#}", self.address)).unwrap_or_default();
        // If the state cannot be read or written, the next round meets the same outcome, or the term ends.
        let Ok((mut state, _)) = self.term.state().await else { return };
        if *field(&mut state) != message {
            if !message.is_empty() {
                tracing::warn!(error = message, "a step of the backup schedule has failed");
            }
            let _ = self.term.update(|state| field(state).clone_from(&message)).await;
        }
    }

    async fn prove_if_due(&self, next_glance: &mut Instant) -> anyhow::Result<()> {
        let (state, now) = self.term.state().await?;
        let mut expected = vec![state.restorable_from, state.last_backup];
        expected.retain(|id| {
            state.restorable_from != 0 && *id >= state.restorable_from && !state.damaged_backups.contains(id)
        });

        let mut is_due = has_passed(state.proved_at, verify_interval_ms(self.term.schedule()), now);
        if !is_due && SystemClock.now() >= *next_glance {
            for id in &expected {
                is_due |= !self.storage.exists(&format::manifest_path(*id)).await?;
            }
        }

        if is_due {
            let proof = proof::prove(self.storage, Timestamp(state.logged_until), &expected).await?;
            if let Some(damage) = apply_proof(&mut state.clone(), &proof, now) {
                tracing::error!(damage, "a scheduled backup or its change log is damaged");
            }
            self.term.update(|state| drop(apply_proof(state, &proof, now))).await?;
            self.storage.renew_key().await?;
        }
        if SystemClock.now() >= *next_glance {
            *next_glance = SystemClock.now() + GLANCE_INTERVAL;
        }
        Ok(())
    }

    async fn prune(&self) -> anyhow::Result<()> {
        let schedule = self.term.schedule();
        let (state, now) = self.term.state().await?;
        let ago = |ms: u64| Timestamp::new(now.physical_ms().saturating_sub(ms), 0);
        let expiry = Expiry::find(self.storage, ago(schedule.retention_ms), &state.damaged_backups).await?;
        let Some(expiry) = expiry else { return Ok(()) };

        // The times are withdrawn before their files go.
        if state.restorable_from != 0 && state.restorable_from < expiry.oldest_kept.0 {
            self.term.update(|state| state.restorable_from = expiry.oldest_intact.0).await?;
        }
        expiry.prune(self.storage, ago(schedule.retention_ms.max(schedule.catch_up_ms))).await
    }

    /// Returns whether a backup was due.
    async fn back_up_if_due(&self, discover_nodes: impl AsyncFn() -> anyhow::Result<Nodes>) -> anyhow::Result<bool> {
        let schedule = self.term.schedule();
        let (state, now) = self.term.state().await?;
        if !is_backup_due(&state, schedule.backup_interval_ms, now) {
            return Ok(false);
        }

        let trigger = Trigger::Schedule { retention: Duration::from_millis(schedule.retention_ms) };
        let (manifest, written) = take(&discover_nodes().await?, self.storage, trigger).await?;
        tracing::info!(backup = manifest.id, written, "a scheduled backup has finished");

        let record = |state: &mut BackupScheduleState| {
            state.last_backup = manifest.id;
            state.backup_error = String::new();
            if state.restorable_from == 0 {
                state.restorable_from = manifest.id;
            }
        };
        self.term.update(record).await?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(first_backup: Option<u64>, damaged_backups: &[u64]) -> Proof {
        Proof {
            first_backup: first_backup.map(Timestamp),
            damaged_backups: damaged_backups.to_vec(),
            ..Proof::default()
        }
    }

    #[test]
    fn damage_is_reported_once_and_a_damaged_newest_backup_is_taken_again() {
        let now = Timestamp(50);
        let mut state = BackupScheduleState { restorable_from: 10, last_backup: 30, ..Default::default() };
        assert_eq!(apply_proof(&mut state, &proof(Some(10), &[]), now), None);
        assert!(!is_backup_due(&state, 1000, now));

        assert!(apply_proof(&mut state, &proof(Some(10), &[30]), now).is_some());
        assert!(state.restorable_from == 10 && is_backup_due(&state, 1000, now));
        assert_eq!(apply_proof(&mut state, &proof(Some(10), &[30]), now), None);

        state.last_backup = 40;
        assert!(apply_proof(&mut state, &proof(Some(40), &[]), now).is_some(), "times are withdrawn");
        assert_eq!(apply_proof(&mut state, &proof(Some(10), &[]), now), None, "they come back");
        assert!(apply_proof(&mut state, &proof(None, &[]), now).is_some());
        assert!(is_backup_due(&state, 1000, now));
    }
}
