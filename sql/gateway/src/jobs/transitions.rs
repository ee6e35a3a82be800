//! The changes of a job's records. Pure logic, without I/O.

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    error::{SqlResult, sql_error},
    store::jobs::{JobKey, JobRecord, JobSlot},
};
use proto::wire::{JobKind, JobState, JobStatus};

/// A job that is due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobSpec {
    /// See [`JobKey::subject`].
    pub subject: u64,
    /// The first key of the job's table, and its first position. Empty for a job over many tables.
    pub key: Bytes,
    /// The database that the job works in or on; 0 for the whole cluster.
    pub database: u32,
    /// The role whose statement the job is; 0 for background work.
    pub role: u32,
    /// The least time between the end of one job of the subject and the start of the next, unless it has failed.
    pub interval: Duration,
}

/// Why a gateway does not get a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The job runs elsewhere, or is paused.
    Busy,
    /// The subject's last job has ended only so long ago.
    EndedLately(Duration),
    /// There is no job to adopt.
    Gone,
}

/// What a claim leads to.
#[derive(Debug, PartialEq)]
pub(super) enum ClaimStep<'a> {
    Refuse(Refusal),
    Create(&'a JobSpec),
    /// Take this job over, if its owner is none, dead or the claimant.
    Adopt(Box<JobRecord>),
}

/// What a user can do with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobAction {
    /// Stop it at its position.
    Pause,
    /// Go on with a paused job.
    Resume,
    /// End it, and release the snapshot that it holds.
    Cancel,
}

/// Decides on a claim at PD's time `now_ms`. Without `spec`, no job is created.
pub(super) fn claim<'a>(slot: &JobSlot, spec: Option<&'a JobSpec>, now_ms: u64) -> ClaimStep<'a> {
    match (&slot.open, spec) {
        (Some(open), _) if open.status.state() == JobState::Paused => ClaimStep::Refuse(Refusal::Busy),
        (Some(open), _) => ClaimStep::Adopt(open.clone().into()),
        (None, None) => ClaimStep::Refuse(Refusal::Gone),
        (None, Some(spec)) => {
            let last = slot.ended.as_ref().filter(|ended| ended.status.state() != JobState::Failed);
            let age = last.map(|ended| Duration::from_millis(now_ms.saturating_sub(ended.ended_ms)));
            match age.filter(|age| *age < spec.interval) {
                Some(age) => ClaimStep::Refuse(Refusal::EndedLately(age)),
                None => ClaimStep::Create(spec),
            }
        }
    }
}

/// Returns the record of a new job, without an owner.
pub(super) fn new_record(key: JobKey, spec: &JobSpec, id: u64, started_us: u64) -> JobRecord {
    let status = JobStatus {
        id,
        kind: key.kind.into(),
        key: spec.key.clone(),
        database_id: spec.database,
        role_oid: spec.role,
        started_us,
        is_durable: true,
        ..JobStatus::default()
    };
    JobRecord { status, subject: key.subject, position: spec.key.clone(), ..JobRecord::default() }
}

/// Makes `record` the slot's open job, or its last one if it has ended.
pub(super) fn put(slot: &mut JobSlot, record: JobRecord, now_ms: u64) {
    if record.status.has_ended() {
        *slot = JobSlot { open: None, ended: Some(JobRecord { owner: 0, ended_ms: now_ms, ..record }) };
    } else {
        slot.open = Some(record);
    }
}

/// Like [`put`], for the owner in `term`. Returns `false`, and changes nothing, if that term is over. The end of a job
/// may be repeated after a lost reply.
pub(super) fn put_in_term(slot: &mut JobSlot, term: u64, record: JobRecord, now_ms: u64) -> bool {
    if slot.open.as_ref().is_some_and(|open| open.term == term) {
        put(slot, record, now_ms);
        return true;
    }
    record.status.has_ended() && slot.ended.as_ref().is_some_and(|ended| ended.term == term)
}

/// Returns why a kind of job does not allow `action`, and what to do instead.
fn objection(kind: JobKind, action: JobAction) -> Option<(&'static str, &'static str)> {
    match (kind, action) {
        (JobKind::BranchFill, JobAction::Cancel) => {
            Some(("the filling of a branch cannot be cancelled", "Pause it, or drop the database."))
        }
        (JobKind::BackupSchedule, JobAction::Cancel) => {
            Some(("the backup schedule cannot be cancelled", "Pause it, or run flaredb backup schedule remove."))
        }
        (JobKind::Flashback, JobAction::Pause | JobAction::Resume) => {
            Some(("a flashback cannot be paused, because it holds locks", "Cancel it: that changes nothing."))
        }
        _ => None,
    }
}

/// Applies a user's `action` to the job `id`. One that the job has had already changes nothing. Fails with 55000 if the
/// job has ended otherwise, and with 0A000 if its kind does not allow the action.
pub(super) fn steer(slot: &mut JobSlot, id: u64, action: JobAction, now_ms: u64, now_us: u64) -> SqlResult<()> {
    let Some(mut record) = slot.open.clone().filter(|open| open.status.id == id) else {
        let ended = slot.ended.as_mut().map(|ended| &mut ended.status).filter(|ended| ended.id == id);
        return match ended.filter(|_| action == JobAction::Cancel) {
            Some(ended) if ended.state() == JobState::Cancelled || ended.kind() == JobKind::Flashback => {
                ended.undo_ts = 0;
                Ok(())
            }
            _ => Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "job {id} has ended")),
        };
    };
    if let Some((message, hint)) = objection(record.status.kind(), action) {
        return Err(sql_error!(FEATURE_NOT_SUPPORTED, "{message}").with_hint(hint));
    }

    match action {
        JobAction::Resume if record.status.state() != JobState::Paused => return Ok(()),
        JobAction::Resume => record.status.set_state(JobState::Queued),
        JobAction::Pause => record.status.set_state(JobState::Paused),
        JobAction::Cancel => {
            record.status.set_state(JobState::Cancelled);
            record.status.finished_us = now_us.max(record.status.started_us);
            "a user has cancelled the job".clone_into(&mut record.status.last_error);
        }
    }
    put(slot, JobRecord { owner: 0, term: 0, ..record }, now_ms);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(kind: JobKind) -> JobSlot {
        let record = new_record(JobKey { kind, subject: 1 }, &JobSpec::default(), 5, 0);
        JobSlot { open: Some(JobRecord { owner: 3, term: 10, ..record }), ended: None }
    }

    fn with_state(slot: &JobSlot, state: JobState) -> JobRecord {
        let mut record = slot.open.clone().unwrap();
        record.status.set_state(state);
        record
    }

    #[test]
    fn a_pause_ends_the_term_and_keeps_the_position() {
        let mut slot = running(JobKind::ExpiredRows);
        let saved = JobRecord { position: Bytes::from_static(b"k"), ..with_state(&slot, JobState::Running) };
        assert!(put_in_term(&mut slot, 10, saved.clone(), 0));

        steer(&mut slot, 5, JobAction::Pause, 0, 0).unwrap();
        assert!(!put_in_term(&mut slot, 10, saved, 0));
        assert_eq!(claim(&slot, Some(&JobSpec::default()), 0), ClaimStep::Refuse(Refusal::Busy));

        steer(&mut slot, 5, JobAction::Resume, 0, 0).unwrap();
        let ClaimStep::Adopt(record) = claim(&slot, None, 0) else { panic!("{slot:?}") };
        assert_eq!((record.owner, &record.position[..]), (0, &b"k"[..]));
    }

    #[test]
    fn the_next_job_waits_for_the_interval_unless_the_last_has_failed() {
        let spec = JobSpec { interval: Duration::from_millis(100), ..JobSpec::default() };
        for (state, waits) in [(JobState::Succeeded, true), (JobState::Cancelled, true), (JobState::Failed, false)] {
            let mut slot = running(JobKind::ExpiredRows);
            let ended = with_state(&slot, state);
            assert!(put_in_term(&mut slot, 10, ended.clone(), 1000));
            assert!(put_in_term(&mut slot, 10, ended, 1020), "its reply was lost");

            let lately = ClaimStep::Refuse(Refusal::EndedLately(Duration::from_millis(40)));
            assert_eq!(claim(&slot, Some(&spec), 1040), if waits { lately } else { ClaimStep::Create(&spec) });
            assert_eq!(claim(&slot, Some(&spec), 1100), ClaimStep::Create(&spec));
            assert_eq!(claim(&slot, None, 1100), ClaimStep::Refuse(Refusal::Gone));
        }
    }

    #[test]
    fn actions_depend_on_the_kind_and_the_state() {
        let state = |slot: &mut JobSlot, action| steer(slot, 5, action, 0, 0).map_err(|it| it.sqlstate.to_string());
        assert_eq!(state(&mut running(JobKind::BranchFill), JobAction::Cancel), Err("0A000".to_owned()));
        assert_eq!(state(&mut running(JobKind::Flashback), JobAction::Pause), Err("0A000".to_owned()));

        let mut slot = running(JobKind::Statistics);
        let succeeded = with_state(&slot, JobState::Succeeded);
        assert_eq!([JobAction::Cancel; 2].map(|action| state(&mut slot, action)), [Ok(()), Ok(())]);
        assert_eq!(state(&mut slot, JobAction::Resume), Err("55000".to_owned()));
        assert!(!put_in_term(&mut slot, 10, succeeded, 0));
    }
}
