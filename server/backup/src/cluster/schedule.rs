//! The backup schedule, which a durable job carries out (`crate::scheduler`). Its record is
//! `catalog::store::backup_schedule`.
//!
//! The job's owner begins a *term* in that record, and only the newest term can change it. A change of the schedule ends
//! the term.
//!
//! A service safe point at or below the record's `logged_until` keeps the changes that are not logged yet. It is
//! renewed only while the log advances, so an unreachable location holds garbage collection back for a bounded time.

use std::{sync::Arc, time::Duration};

use catalog::{
    changes::CatalogChanges,
    descriptor::record::versioned,
    error::{SqlError, SqlResult, SqlState},
    store::{
        self,
        backup_schedule::{key, read_state, verify_interval_ms},
    },
};
use futures::future::BoxFuture;
use gateway::Gateway;
use kv::{CommitOptions, CommitTsFloor, Txn};
use proto::{
    Timestamp,
    version::Feature,
    wire::{BackupSchedule, BackupScheduleState},
};

use super::restore::wrong_state_error;

/// The maximum number of attempts at a change of the record. Its writers are an operator and one or two nodes.
const ATTEMPTS: usize = 50;
/// The bounds of `BackupSchedule.log_interval_ms`. Each interval costs two files and a write of PD.
const LOG_INTERVALS_MS: std::ops::RangeInclusive<u64> = 100..=3_600_000;
/// The maximum of `BackupSchedule.catch_up_ms`: 30 days, like that of `--gc-retention`.
const CATCH_UP_MAX_MS: u64 = 30 * 24 * 3_600_000;

/// Returns the name of the service safe point of the schedule with this id.
fn safe_point_service(id: u64) -> String {
    format!("{}{id}", gateway::branches::BACKUP_SERVICE_PREFIX)
}

fn check_intervals(schedule: &BackupSchedule) -> Result<(), &'static str> {
    if schedule.backup_interval_ms.min(schedule.retention_ms) < 1000 {
        Err("the interval between backups and their retention must be a second or more")
    } else if (1..1000).contains(&schedule.verify_interval_ms) {
        Err("the interval of the verification must be a second or more")
    } else if !LOG_INTERVALS_MS.contains(&schedule.log_interval_ms) {
        Err("the interval of the change log must be between 100 ms and an hour")
    } else if !(3 * schedule.log_interval_ms..=CATCH_UP_MAX_MS).contains(&schedule.catch_up_ms) {
        Err("the time for catching up must be between three intervals of the change log and 30 days")
    } else {
        Ok(())
    }
}

/// Returns the backup schedule with its progress, or `None` if there is none.
pub fn backup_schedule(gateway: &Gateway) -> BoxFuture<'_, SqlResult<Option<BackupScheduleState>>> {
    Box::pin(async move { read_state(&gateway.client().begin().await?).await })
}

/// The job that carries the schedule out.
const JOB: store::jobs::JobKey = store::jobs::JobKey { kind: kv::JobKind::BackupSchedule, subject: 0 };

/// Checks that `schedule` may be set. Fails with 22023 for an interval out of bounds, and with 55000 during a
/// restore. Fails with 25006 on a standby.
pub fn check_backup_schedule<'a>(gateway: &'a Gateway, schedule: &'a BackupSchedule) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        check_intervals(schedule).map_err(|reason| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, reason))?;
        // A node of release 0.2 would drop the interval from the record.
        let has_own_interval = verify_interval_ms(schedule) != verify_interval_ms(&BackupSchedule::default());
        if has_own_interval && !gateway.config().pd.cluster_version().await?.allows(Feature::ClusterSettings) {
            return Err(wrong_state_error("--verify-every needs a finalized upgrade"));
        }

        gateway.check_not_standby("a backup schedule")?;
        store::check_no_restore(gateway.client()).await
    })
}

/// Replaces the backup schedule by one that [`check_backup_schedule`] has accepted, or removes it. The
/// change log goes on without a gap if the location stays the same.
///
/// The commit raises the catalog version. So gateways need not poll for a schedule while there is none.
pub fn set_backup_schedule(gateway: &Gateway, schedule: Option<BackupSchedule>) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async move {
        let txn = gateway.client().begin().await?;
        let old = read_state(&txn).await?;
        let location = |schedule: &Option<BackupSchedule>| schedule.as_ref().map(|schedule| schedule.location.clone());
        let (continued, ended) = match old {
            Some(old) if location(&old.schedule) == location(&schedule) => (Some(old), None),
            other => (None, other),
        };

        if schedule.is_some() {
            let state = continued.unwrap_or(BackupScheduleState { id: txn.start_ts().0, ..Default::default() });
            txn.put(key(), versioned(&BackupScheduleState { schedule, owner: 0, term: 0, ..state }))?;
        } else {
            txn.delete(key())?;
        }

        store::jobs::forget_paused(&txn, JOB).await?;
        let version = gateway.write_catalog(&txn, &CatalogChanges::default(), None).await?;
        txn.commit(CommitOptions { floor: CommitTsFloor::Pd, max_commit_ts: None }).await?;

        // The old log's safe point goes only after the commit: if that fails, the log still needs its changes.
        if let Some(ended) = ended {
            gateway.client().remove_service_safe_point(&safe_point_service(ended.id)).await?;
        }
        gateway.publish(version).await
    })
}

/// Deletes the schedule in `txn`, and releases its log's changes at once. No node may be carrying it out.
pub(super) async fn discard(gateway: &Gateway, txn: &Txn) -> SqlResult<()> {
    let Some(state) = read_state(txn).await? else { return Ok(()) };
    gateway.client().remove_service_safe_point(&safe_point_service(state.id)).await?;
    store::jobs::forget_paused(txn, JOB).await?;
    Ok(txn.delete(key())?)
}

/// Begins a term for this gateway, which owns the schedule's job. Returns `None` if there is no schedule.
///
/// Until the upgrade is finalized, each node has a job of its own. This then also returns `None` while another live
/// gateway has the term.
pub async fn begin_backup_term(gateway: &Arc<Gateway>) -> SqlResult<Option<BackupTerm>> {
    let txn = gateway.client().begin().await?;
    let Some(state) = read_state(&txn).await? else { return Ok(None) };
    let may_have_rival = !gateway.jobs()?.are_stored() && state.owner != 0 && state.owner != gateway.id();
    if may_have_rival && gateway.config().pd.gateway_alive(state.owner).await? {
        return Ok(None);
    }

    let term = txn.start_ts().0;
    let schedule = state.schedule.clone().unwrap_or_default();
    let id = state.id;

    let store = gateway.client().local_store().map_or(0, |store| store.0);
    txn.put(key(), versioned(&BackupScheduleState { owner: gateway.id(), store, term, ..state }))?;
    store::commit(&txn).await?;
    Ok(Some(BackupTerm { gateway: Arc::clone(gateway), id, term, schedule }))
}

/// The time during which one gateway carries out the schedule.
pub struct BackupTerm {
    gateway: Arc<Gateway>,
    id: u64,
    term: u64,
    schedule: BackupSchedule,
}

fn superseded_error() -> SqlError {
    wrong_state_error("the backup schedule was changed, or another node has taken it over")
}

impl BackupTerm {
    /// Returns a number that no other term has.
    pub fn number(&self) -> u64 {
        self.term
    }

    /// Returns the schedule, which does not change during a term.
    pub fn schedule(&self) -> &BackupSchedule {
        &self.schedule
    }

    /// Returns whether this term is still the newest.
    pub async fn is_current(&self) -> SqlResult<bool> {
        Ok(backup_schedule(&self.gateway).await?.is_some_and(|state| state.term == self.term))
    }

    /// Returns the stored state and PD's time. Fails with 55000 if the term has ended.
    pub async fn state(&self) -> SqlResult<(BackupScheduleState, Timestamp)> {
        let txn = self.gateway.client().begin().await?;
        Ok((self.read_state_in(&txn).await?, txn.start_ts()))
    }

    async fn read_state_in(&self, txn: &Txn) -> SqlResult<BackupScheduleState> {
        read_state(txn).await?.filter(|state| state.term == self.term).ok_or_else(superseded_error)
    }

    /// Changes the stored state. `change` may run more than once. Fails with 55000 if the term has ended.
    pub async fn update(&self, change: impl Fn(&mut BackupScheduleState)) -> SqlResult<()> {
        for _ in 0..ATTEMPTS {
            let txn = self.gateway.client().begin().await?;
            let mut state = self.read_state_in(&txn).await?;
            change(&mut state);
            txn.put(key(), versioned(&state))?;
            match store::commit(&txn).await {
                Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => {}
                outcome => return Ok(outcome.map(drop)?),
            }
        }

        Err(SqlError::serialization("The backup schedule is being changed by too many nodes at once."))
    }

    /// Keeps the changes after `since` for the schedule's catch-up time. `since` must not lie after the stored
    /// `logged_until`, from which the next term would continue.
    ///
    /// Success proves that none of these changes has been deleted so far. Otherwise it fails with 72000.
    pub async fn keep_changes(&self, since: Timestamp) -> SqlResult<()> {
        let client = self.gateway.client();
        let name = safe_point_service(self.id);
        client.set_service_safe_point(&name, since, Duration::from_millis(self.schedule.catch_up_ms)).await?;
        // An operator may have removed the schedule just before the call above.
        if backup_schedule(&self.gateway).await?.is_none_or(|state| state.id != self.id) {
            client.remove_service_safe_point(&name).await?;
            return Err(superseded_error());
        }
        Ok(())
    }

    /// Returns the timestamp after which the change log continues, or `None` if a new log must begin: the schedule has
    /// none yet, or its log has lost changes, or belongs to the timeline before an unsafe recovery.
    pub async fn log_position(&self) -> SqlResult<Option<Timestamp>> {
        let (state, _) = self.state().await?;
        if state.logged_until != 0 && state.timeline_start != self.gateway.client().timeline_start().await?.0 {
            tracing::warn!("the change log ends at an unsafe recovery, and a new backup follows");
            return self.record_gap().await.map(|()| None);
        }

        Ok((state.logged_until != 0).then_some(Timestamp(state.logged_until)))
    }

    /// Begins a new change log at the current time, and returns that time.
    ///
    /// `saved_until` is the last timestamp of which the location has a file. Fails with 55000 until the cluster's
    /// timestamps have passed it, because the logs of two timelines must not overlap.
    pub async fn begin_log(&self, saved_until: Timestamp) -> SqlResult<Timestamp> {
        let timeline_start = self.gateway.client().timeline_start().await?.0;
        let (_, now) = self.state().await?;
        if now <= saved_until {
            let ahead_ms = saved_until.physical_ms() - now.physical_ms();
            let message = format!("the location's files are {ahead_ms} ms ahead of the cluster's clock");
            return Err(wrong_state_error(&message));
        }

        // Protect the changes from garbage collection before the state says that the log continues here.
        self.keep_changes(now).await?;
        self.update(|state| {
            state.logged_until = now.0;
            state.timeline_start = timeline_start;
        })
        .await?;
        Ok(now)
    }

    /// Records that the log cannot go on from its position. A new log and a new backup follow.
    pub async fn record_gap(&self) -> SqlResult<()> {
        self.update(|state| {
            state.gap_since = state.gap_since.max(state.logged_until);
            state.logged_until = 0;
            state.restorable_from = 0;
        })
        .await
    }
}
