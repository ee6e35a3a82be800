//! The settings of the extension `pg_cron`. Only ALTER SYSTEM changes them. Pure logic, without I/O.

use std::{collections::BTreeMap, ops::RangeInclusive};

use pg::{Zone, settings::parse_bool};

use super::{invalid_value_error, time_zone};
use crate::error::{SqlError, SqlResult, SqlState, sql_bail};

/// The values of `cron.max_running_jobs`.
const RUNNING_JOBS: RangeInclusive<i32> = 0..=1000;

/// A setting of the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CronSetting {
    /// The database that may have the extension.
    DatabaseName,
    /// Whether the jobs of superusers run.
    EnableSuperuserJobs,
    /// Whether any job starts.
    LaunchActiveJobs,
    /// Whether runs are recorded in `cron.job_run_details`.
    LogRun,
    /// Whether the node's log gets the command of each run.
    LogStatement,
    /// The most jobs that run at once.
    MaxRunningJobs,
    /// The time zone of the schedules.
    TimeZone,
}

impl CronSetting {
    const ALL: [CronSetting; 7] = [
        CronSetting::DatabaseName,
        CronSetting::EnableSuperuserJobs,
        CronSetting::LaunchActiveJobs,
        CronSetting::LogRun,
        CronSetting::LogStatement,
        CronSetting::MaxRunningJobs,
        CronSetting::TimeZone,
    ];

    const fn name_and_default(self) -> (&'static str, &'static str) {
        match self {
            CronSetting::DatabaseName => ("cron.database_name", "postgres"),
            CronSetting::EnableSuperuserJobs => ("cron.enable_superuser_jobs", "on"),
            CronSetting::LaunchActiveJobs => ("cron.launch_active_jobs", "on"),
            CronSetting::LogRun => ("cron.log_run", "on"),
            CronSetting::LogStatement => ("cron.log_statement", "on"),
            CronSetting::MaxRunningJobs => ("cron.max_running_jobs", "32"),
            CronSetting::TimeZone => ("cron.timezone", "GMT"),
        }
    }

    /// The setting's name in SQL.
    pub const fn name(self) -> &'static str {
        self.name_and_default().0
    }

    /// The setting's default, as SHOW prints it.
    pub const fn default_text(self) -> &'static str {
        self.name_and_default().1
    }

    pub(super) fn named(name: &str) -> Option<CronSetting> {
        CronSetting::ALL.into_iter().find(|setting| setting.name() == name)
    }

    /// Returns a value as SHOW prints it. Fails with 22023 if it is invalid.
    pub(super) fn canonical(self, text: &str) -> SqlResult<String> {
        Ok(match self {
            CronSetting::DatabaseName => text.to_owned(),
            CronSetting::TimeZone => time_zone::canonical_name(text, "")?,
            CronSetting::MaxRunningJobs => parse_job_count(text)?.to_string(),
            CronSetting::EnableSuperuserJobs
            | CronSetting::LaunchActiveJobs
            | CronSetting::LogRun
            | CronSetting::LogStatement => {
                let message = format!("parameter \"{}\" requires a Boolean value", self.name());
                let is_on =
                    parse_bool(text).ok_or_else(|| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))?;
                String::from(if is_on { "on" } else { "off" })
            }
        })
    }
}

fn parse_job_count(text: &str) -> SqlResult<usize> {
    let name = CronSetting::MaxRunningJobs.name();
    let count: i32 = text.trim().parse().map_err(|_| invalid_value_error(name, text))?;
    if !RUNNING_JOBS.contains(&count) {
        let range = format!("{} .. {}", RUNNING_JOBS.start(), RUNNING_JOBS.end());
        sql_bail!(INVALID_PARAMETER_VALUE, "{count} is outside the valid range for parameter \"{name}\" ({range})");
    }
    Ok(count as usize)
}

/// The values of the scheduler's settings.
#[derive(Clone, Debug)]
pub struct CronSettings {
    /// `cron.database_name`.
    pub database_name: String,
    /// `cron.enable_superuser_jobs`.
    pub allows_superusers: bool,
    /// `cron.log_run`.
    pub logs_run: bool,
    /// `cron.log_statement`.
    pub logs_statement: bool,
    /// `cron.max_running_jobs`, or 0 while `cron.launch_active_jobs` is off.
    pub max_running: usize,
    /// `cron.timezone`.
    pub zone: Zone,
}

impl CronSettings {
    pub(super) fn new(parameters: &BTreeMap<String, String>) -> Self {
        let text = |setting: CronSetting| parameters.get(setting.name()).map_or(setting.default_text(), String::as_str);
        let is_on = |setting: CronSetting| parse_bool(text(setting)) == Some(true);
        let max_running = parse_job_count(text(CronSetting::MaxRunningJobs)).unwrap_or(0);

        CronSettings {
            database_name: text(CronSetting::DatabaseName).to_owned(),
            allows_superusers: is_on(CronSetting::EnableSuperuserJobs),
            logs_run: is_on(CronSetting::LogRun),
            logs_statement: is_on(CronSetting::LogStatement),
            max_running: if is_on(CronSetting::LaunchActiveJobs) { max_running } else { 0 },
            zone: Zone::named(text(CronSetting::TimeZone)).unwrap_or_else(Zone::utc),
        }
    }
}
