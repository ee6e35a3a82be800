//! A job during one term of its owner.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    planted::Planted,
    store::jobs::{self, JobKey, JobRecord, JobSlot},
};
use kv::{Job, OnLocked, RowLock, RowLockMode, Txn};
use parking_lot::Mutex;
use proto::{
    Timestamp,
    wire::{JobKind, JobState, JobStatus},
};

use super::{
    records::{Jobs, hold_name},
    transitions::{self, ClaimStep, JobSpec, Refusal},
};

/// How long a job holds a snapshot, unless it is released.
pub const HOLD_TIME: Duration = Duration::from_hours(24);
/// How often the position and the progress are saved, if they have changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The most bytes of an error that a record keeps.
const MAX_ERROR_BYTES: usize = 2000;

/// Marks a job as claimed by this gateway.
struct ClaimMark {
    jobs: Arc<Jobs>,
    key: JobKey,
    /// Whether the record may still name this gateway when the mark goes.
    may_own_record: AtomicBool,
}

impl Drop for ClaimMark {
    fn drop(&mut self) {
        self.jobs.claimed.lock().remove(&self.key);
        if *self.may_own_record.get_mut() {
            self.jobs.reading_requested.notify_one();
        }
    }
}

/// A job that this gateway owns. If it is dropped before its end, it is claimed anew.
pub struct RunningJob {
    mark: ClaimMark,
    term: u64,
    claimed_at: Timestamp,
    /// The number of lapses of the catalog lease at the last write of the record.
    lapses: AtomicU64,
    position: Mutex<Bytes>,
    progress: Arc<Job>,
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        if !self.progress.status().has_ended() {
            self.progress.remove_without_history();
        }
    }
}

impl Jobs {
    /// Takes over the open job of `key` if it has no live owner, or else creates the job of `spec`.
    pub async fn claim(
        self: &Arc<Self>,
        key: JobKey,
        spec: Option<&JobSpec>,
    ) -> SqlResult<Result<RunningJob, Refusal>> {
        if !self.claimed.lock().insert(key) {
            return Ok(Err(Refusal::Busy));
        }
        let mark = ClaimMark { jobs: Arc::clone(self), key, may_own_record: AtomicBool::new(false) };
        let lapses = self.catalog.lapses();
        let change = self.begin_change(key).await?;
        let term = change.started_at();

        let mut record = match transitions::claim(&change.slot, spec, term.physical_ms()) {
            ClaimStep::Refuse(refusal) => return Ok(Err(refusal)),
            ClaimStep::Adopt(record) if self.is_other_live_gateway(record.owner).await? => {
                return Ok(Err(Refusal::Busy));
            }
            ClaimStep::Adopt(record) => *record,
            ClaimStep::Create(spec) => {
                let id = self.config.pd.alloc_ids(1).await?;
                transitions::new_record(key, spec, id, self.config.clock.wall_us())
            }
        };
        record.owner = self.gateway_id;
        record.term = term.0;
        record.status.store_id = self.config.client.local_store().unwrap_or_default().0;

        mark.may_own_record.store(true, Ordering::Relaxed);
        let slot = JobSlot { open: Some(record.clone()), ended: change.slot.ended.clone() };
        let claimed_at = self.commit_change(change, slot).await?;

        Ok(Ok(RunningJob {
            mark,
            term: term.0,
            claimed_at,
            lapses: AtomicU64::new(lapses),
            position: Mutex::new(record.position),
            progress: Arc::new(self.config.client.jobs().register(record.status)),
        }))
    }

    async fn is_other_live_gateway(&self, gateway: u64) -> SqlResult<bool> {
        Ok(gateway != 0 && gateway != self.gateway_id && self.config.pd.gateway_alive(gateway).await?)
    }
}

impl RunningJob {
    fn jobs(&self) -> &Jobs {
        &self.mark.jobs
    }

    /// Returns the id by which users name the job.
    pub fn id(&self) -> u64 {
        self.progress.status().id
    }

    /// Returns what the job works on.
    pub fn subject(&self) -> u64 {
        self.mark.key.subject
    }

    /// Returns the id of the job's database.
    pub fn database(&self) -> u32 {
        self.progress.status().database_id
    }

    /// Returns what paces the job's work and counts its progress.
    pub fn progress(&self) -> &Arc<Job> {
        &self.progress
    }

    /// Returns where the next batch begins.
    pub fn position(&self) -> Bytes {
        self.position.lock().clone()
    }

    /// Notes that all work before `position` is done.
    pub fn set_position(&self, position: Bytes) {
        *self.position.lock() = position;
    }

    /// Keeps the snapshot `ts` readable for [`HOLD_TIME`], in place of one that the job has held. Fails with 72000 if it
    /// is too old.
    pub async fn hold(&self, ts: Timestamp) -> SqlResult<()> {
        Ok(self.jobs().config.client.set_service_safe_point(&hold_name(self.id()), ts, HOLD_TIME).await?)
    }

    fn record(&self, mut status: JobStatus) -> JobRecord {
        status.last_error.truncate(status.last_error.floor_char_boundary(MAX_ERROR_BYTES));
        JobRecord {
            status,
            subject: self.subject(),
            owner: self.jobs().gateway_id,
            term: self.term,
            position: self.position(),
            ended_ms: 0,
        }
    }

    /// Writes the job's record. Returns `false` if the term is over.
    async fn save(&self, record: &JobRecord) -> SqlResult<bool> {
        let ignores_term = self.jobs().plant.has(Planted::JobIgnoresTerm);
        let put = |slot: &mut JobSlot, now_ms: u64| {
            let term = slot.open.as_ref().filter(|_| ignores_term).map_or(self.term, |open| open.term);
            Ok(transitions::put_in_term(slot, term, record.clone(), now_ms))
        };
        self.jobs().update(self.mark.key, &put).await
    }

    /// Runs `work`, and saves the job's progress meanwhile. Drops it, and returns `None`, when the term is over.
    pub async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.superseded() => None,
            () = self.keep_saving() => None,
            output = self.under_lease(work) => output,
        }
    }

    /// Completes when a reading of the open jobs has not found this term.
    async fn superseded(&self) {
        if self.jobs().plant.has(Planted::JobIgnoresTerm) {
            return std::future::pending().await;
        }
        let mut open = self.jobs().open.subscribe();
        // The sender lives as long as this job.
        let _ = open
            .wait_for(|open| open.read_at > self.claimed_at && open.terms.get(&self.mark.key) != Some(&self.term))
            .await;
    }

    /// Completes when the record cannot be saved because the term is over.
    async fn keep_saving(&self) {
        let mut saved = self.record(self.progress.status());
        loop {
            self.jobs().config.clock.sleep(SAVE_INTERVAL).await;
            let record = self.record(self.progress.status());
            // A job that only waits or retries must not write, because it may be waiting for room.
            let progress = |it: &JobRecord| (it.position.clone(), it.status.done, it.status.total, it.status.state);
            if progress(&record) == progress(&saved) {
                continue;
            }
            match self.save(&record).await {
                Ok(true) => saved = record,
                Ok(false) => return,
                Err(error) => tracing::debug!(%error, "the position of a job was not saved"),
            }
        }
    }

    /// Polls `work` only while no other gateway can have claimed the job.
    async fn under_lease<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let catalog = &self.jobs().catalog;
        let mut work = pin!(work);
        loop {
            let guarded = poll_fn(|task| {
                let is_owner = catalog.holds() && catalog.lapses() == self.lapses.load(Ordering::Relaxed);
                if is_owner { work.as_mut().poll(task).map(Some) } else { Poll::Ready(None) }
            });
            if let Some(output) = guarded.await {
                return Some(output);
            }

            match self.confirm_term().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(_) => self.jobs().config.clock.sleep(SAVE_INTERVAL).await,
            }
        }
    }

    /// Waits for the catalog lease. After a lapse it writes the record, which conflicts with a claim that is under way.
    async fn confirm_term(&self) -> SqlResult<bool> {
        let catalog = &self.jobs().catalog;
        catalog.held().await?;
        let lapses = catalog.lapses();
        if lapses != self.lapses.load(Ordering::Relaxed) && !self.save(&self.record(self.progress.status())).await? {
            return Ok(false);
        }
        self.lapses.store(lapses, Ordering::Relaxed);
        Ok(true)
    }

    fn final_status(&self, state: JobState, error: Option<&str>) -> JobStatus {
        let mut status = self.progress.status();
        status.set_state(state);
        status.finished_us = self.jobs().config.clock.wall_us().max(status.started_us);
        status.failures += u64::from(state == JobState::Failed);
        if let Some(error) = error {
            error.clone_into(&mut status.last_error);
        }
        status
    }

    /// Ends the job, unless its term is over. If that fails, the job is claimed anew.
    pub async fn end(self, state: JobState, error: Option<&str>) -> SqlResult<()> {
        let status = self.final_status(state, error);
        if !self.save(&self.record(status.clone())).await? {
            return Ok(());
        }

        let holds_snapshot = status.kind() == JobKind::Flashback;
        self.mark.may_own_record.store(false, Ordering::Relaxed);
        self.progress.update_status(|shown| *shown = status);
        if holds_snapshot {
            self.jobs().config.client.remove_service_safe_point(&hold_name(self.id())).await?;
        }
        Ok(())
    }

    /// Has the job succeed if `txn` commits, and keeps its snapshot. Fails with 57014 if the job was cancelled.
    pub async fn succeed_with(&self, txn: &Txn) -> SqlResult<()> {
        let key = self.mark.key;
        let label = Bytes::from_static(b"a job ends");
        let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Wait, absent: false, label };
        let locked = txn.lock_rows(&[key.open_key()], &lock).await?;

        let old = JobSlot { open: jobs::decode(locked.into_iter().next().and_then(|row| row.value))?, ended: None };
        let mut new = old.clone();
        let record = self.record(self.final_status(JobState::Succeeded, None));
        if !transitions::put_in_term(&mut new, self.term, record, txn.start_ts().physical_ms()) {
            return Err(self.cancellation());
        }
        jobs::write(txn, key, &old, &new)
    }

    /// Follows the commit of [`Self::succeed_with`]. From now on the job holds the snapshot that undoes it.
    pub async fn note_success(self) -> SqlResult<()> {
        let status = self.final_status(JobState::Succeeded, None);
        let undo_ts = Timestamp(status.undo_ts);
        self.mark.may_own_record.store(false, Ordering::Relaxed);
        self.progress.update_status(|shown| *shown = status);
        self.hold(undo_ts).await
    }

    /// Returns the error of a statement whose job was stopped.
    pub fn cancellation(&self) -> SqlError {
        SqlError::new(SqlState::QUERY_CANCELED, format!("canceling statement because job {} was cancelled", self.id()))
    }

    /// Leaves the job to another gateway, and shows `reason`.
    pub(super) async fn resign(self, reason: &str) -> SqlResult<()> {
        self.progress.wait_because(reason);
        self.save(&JobRecord { owner: 0, term: 0, ..self.record(self.progress.status()) }).await?;
        self.jobs().announce_change().await;
        Ok(())
    }
}
