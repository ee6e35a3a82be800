//! Decides which jobs start, and how `cron.job_state` follows `cron.job`. Pure logic, without I/O.
//!
//! All times are the seconds of timestamps, which count elapsed time. So a jump of the clocks ends no lease, and
//! delays no interval. Only the [`Calendar`] follows it.

use pg::{Zone, extensions::pg_cron::Schedule};

/// How long a run counts as alive after the last renewal of its lease, in seconds.
pub(crate) const LEASE_SECONDS: i64 = 20;
/// How late a firing may start, in seconds. That outlasts a failover, but a night's job does not start in the morning
/// after an outage. A firing that waits for the job's previous run may be later.
const MAX_DELAY_SECONDS: i64 = 300;

/// Turns the seconds of timestamps into dates and times of day.
pub(crate) struct Calendar<'a> {
    pub zone: &'a Zone,
    /// Cluster time minus the time of timestamps, in seconds.
    pub offset: i64,
}

impl Calendar<'_> {
    fn is_due(&self, schedule: &Schedule, fired_at: i64, since: i64, now: i64) -> bool {
        let offset = self.offset;
        schedule.is_due(fired_at + offset, since + offset, now + offset, |time| self.zone.offset_at(time))
    }
}

/// A job's rows in both tables.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub id: i64,
    /// `None` if the job is inactive or gone.
    pub schedule: Option<String>,
    pub state: Option<JobState>,
}

/// A row of `cron.job_state`.
#[derive(Clone, Debug)]
pub(crate) struct JobState {
    /// The schedule that `fired_at` refers to.
    pub schedule: String,
    /// When the job last started, or else when it got its schedule.
    pub fired_at: i64,
    /// The id of the run in progress.
    pub run: Option<i64>,
    /// When the last run ended or renewed its lease. It is not before `fired_at`.
    pub alive_at: i64,
}

/// A change of one job's state. Each has no effect if another node was first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Counts the job's firings from now on, by this schedule.
    Track { schedule: String },
    /// Removes the state of a job that is inactive or gone.
    Forget,
    /// Records as failed a run whose lease has expired.
    Expire { run: i64, alive_at: i64 },
    /// Starts a run of a job that last fired at this time.
    Fire { fired_at: i64 },
}

fn next_action(job: &Job, now: i64, calendar: &Calendar<'_>) -> Option<Action> {
    match (&job.schedule, &job.state) {
        (_, Some(JobState { run: Some(run), alive_at, .. })) => {
            (now - alive_at > LEASE_SECONDS).then_some(Action::Expire { run: *run, alive_at: *alive_at })
        }
        (Some(schedule), Some(state)) if state.schedule == *schedule => {
            let oldest = now - MAX_DELAY_SECONDS;
            let since = if state.alive_at >= oldest { state.fired_at } else { oldest };
            // A direct INSERT can store an invalid schedule, which never fires.
            let is_due = calendar.is_due(&Schedule::parse(schedule).ok()?, state.fired_at, since, now);
            is_due.then_some(Action::Fire { fired_at: state.fired_at })
        }
        (Some(schedule), _) => Some(Action::Track { schedule: schedule.clone() }),
        (None, Some(_)) => Some(Action::Forget),
        (None, None) => None,
    }
}

/// Returns the actions that are due, each with its job's id. If not all jobs may start, those go first that have not
/// run for the longest time.
pub(crate) fn plan(jobs: &[Job], now: i64, calendar: &Calendar<'_>, max_running: usize) -> Vec<(i64, Action)> {
    let running = jobs.iter().filter(|job| job.state.as_ref().is_some_and(|state| state.run.is_some())).count();
    let mut firings = Vec::new();
    let mut others = Vec::new();
    for job in jobs {
        match next_action(job, now, calendar) {
            Some(Action::Fire { fired_at }) => firings.push((fired_at, job.id)),
            Some(action) => others.push((job.id, action)),
            None => {}
        }
    }

    firings.sort_unstable();
    firings.truncate(max_running.saturating_sub(running));
    firings.into_iter().map(|(fired_at, id)| (id, Action::Fire { fired_at })).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOURLY: &str = "0 * * * *";

    fn job(id: i64, fired_at: i64, run: Option<i64>, alive_at: i64) -> Job {
        let state = JobState { schedule: HOURLY.to_owned(), fired_at, run, alive_at };
        Job { id, schedule: Some(HOURLY.to_owned()), state: Some(state) }
    }

    fn action(job: &Job, now: i64) -> Option<Action> {
        action_after_jump(job, now, 0)
    }

    fn action_after_jump(job: &Job, now: i64, offset: i64) -> Option<Action> {
        next_action(job, now, &Calendar { zone: &Zone::utc(), offset })
    }

    #[test]
    fn a_jump_moves_the_calendar_and_no_lease() {
        let idle = job(1, 0, None, 5);
        let fire = Some(Action::Fire { fired_at: 0 });
        assert_eq!(action_after_jump(&idle, 3600, 600), None);
        assert_eq!(action_after_jump(&idle, 3000, 600), fire);
        assert_eq!(action_after_jump(&idle, 3600, -7200), fire);
        assert_eq!(action_after_jump(&job(1, 0, Some(7), 5), 6, 7200), None);
    }

    #[test]
    fn a_firing_is_late_only_by_minutes_or_behind_a_run() {
        let idle = job(1, 0, None, 5);
        let fire = Some(Action::Fire { fired_at: 0 });
        assert_eq!(action(&idle, 3599), None);
        assert_eq!(action(&idle, 3600), fire);
        assert_eq!(action(&idle, 3800), fire);
        assert_eq!(action(&idle, 4000), None);
        assert_eq!(action(&job(1, 0, Some(7), 4999), 5000), None);
        assert_eq!(action(&job(1, 0, None, 5000), 5001), fire);
    }

    #[test]
    fn the_state_follows_the_job() {
        let gone = |run: Option<i64>| Job { schedule: None, ..job(1, 0, run, 5) };
        assert_eq!(action(&gone(Some(7)), 5 + LEASE_SECONDS), None);
        assert_eq!(action(&gone(Some(7)), 6 + LEASE_SECONDS), Some(Action::Expire { run: 7, alive_at: 5 }));
        assert_eq!(action(&gone(None), 6), Some(Action::Forget));
        let changed = Job { schedule: Some("1 second".to_owned()), ..job(1, 0, None, 5) };
        assert_eq!(action(&changed, 3600), Some(Action::Track { schedule: "1 second".to_owned() }));
    }

    #[test]
    fn the_job_that_has_waited_longest_gets_the_last_place() {
        let jobs = [job(1, 20, None, 20), job(2, 10, None, 10), job(3, 0, Some(7), 3600)];
        let zone = Zone::utc();
        let calendar = Calendar { zone: &zone, offset: 0 };
        assert_eq!(plan(&jobs, 3600, &calendar, 2), [(2, Action::Fire { fired_at: 10 })]);
    }
}
