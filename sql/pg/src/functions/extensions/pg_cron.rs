//! `pg_cron`: the schedules and members of the job scheduler. The crate `cron` runs the jobs. Pure logic,
//! without I/O.
//!
//! Unlike other extensions, this one has tables. So its script consists of ordinary statements, which the session of
//! CREATE EXTENSION runs, and its members are known by their names in the schema `cron`.

use std::ops::RangeInclusive;

use rupg_common::Result;
use rupg_types::Value;

use super::{Extension, invalid_parameter_error, text_argument};
use crate::parse::parsed::{not_yet, parse};

pub(super) const EXTENSION: Extension = Extension {
    name: NAME,
    version: "1.6",
    comment: "Job scheduler for PostgreSQL",
    functions: &[("cron_check_schedule", |_, given| {
        Schedule::parse(text_argument(given, 0)).map(|_| Value::Bool(true))
    })],
    ..Extension::EMPTY
};

/// The statements that install the extension.
pub(super) const SCRIPT: &str = include_str!("pg_cron.sql");

/// The extension's name.
pub const NAME: &str = "pg_cron";
/// The schema of the extension's members. The extension itself is in `pg_catalog`.
pub const SCHEMA: &str = "cron";
/// The tables and sequences whose contents pg_dump writes (`pg_extension.extconfig`).
pub const DUMPED_RELATIONS: [&str; 4] = ["job", "jobid_seq", "job_run_details", "runid_seq"];
/// The names of the other members.
const OTHER_MEMBERS: [&str; 9] = [
    "job_state",
    "alter_job",
    "check_login",
    "check_schedule",
    "invoker",
    "schedule",
    "schedule_in_database",
    "store_job",
    "unschedule",
];

/// Returns whether the table, sequence or function of this name in [`SCHEMA`] belongs to the extension.
pub fn is_member(name: &str) -> bool {
    DUMPED_RELATIONS.contains(&name) || OTHER_MEMBERS.contains(&name)
}

/// Returns the statements that create the members.
pub fn definitions() -> Result<Vec<String>> {
    Ok(parse(SCRIPT)?.iter().map(|statement| statement.text().to_owned()).collect())
}

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// The longest cron expression. One that lists each minute, hour and day has 400 bytes.
const MAX_SCHEDULE_BYTES: usize = 10_000;
const MINUTES_PER_DAY: i64 = 24 * 60;

/// When a job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// After this many seconds since the start of the last run, from 1 to 59.
    Interval(u8),
    /// In the minutes that a cron expression matches.
    Calendar(CronExpression),
}

/// The five fields of crontab(5). Each is a set with one bit for each number.
///
/// Libraries for such expressions read other dialects: they differ in whether `*/2` restricts the day, and lack `$`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CronExpression {
    minutes: u64,
    hours: u64,
    /// Bit 0 stands for the last day of the month.
    days: u64,
    months: u64,
    /// Both bit 0 and bit 7 stand for Sunday.
    weekdays: u64,
    /// Whether a date must match both `days` and `weekdays`. That is so if either field begins with `*`.
    needs_both_days: bool,
    /// Whether neither the minute nor the hour begins with `*`.
    is_fixed_time: bool,
}

/// Parses a list of numbers, ranges and steps. `names` stand for the numbers from the start of `bounds`.
fn parse_field(field: &str, bounds: RangeInclusive<usize>, names: &[&str]) -> Option<u64> {
    let digits = |word: &str| word.parse::<usize>().ok().filter(|_| !word.starts_with('+'));
    let number = |word: &str| {
        let by_name = names.iter().position(|name| name.eq_ignore_ascii_case(word)).map(|at| at + bounds.start());
        by_name.or_else(|| digits(word)).filter(|number| bounds.contains(number))
    };

    field.split(',').try_fold(0_u64, |set, item| {
        let (range, step) = item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
        let range = match range.split_once('-') {
            Some((first, last)) => number(first)?..=number(last)?,
            None if range == "*" => bounds.clone(),
            None if step.is_none() => number(range)?..=number(range)?,
            None => return None,
        };
        let step = step.map_or(Some(1), digits).filter(|step| *step > 0)?;
        Some(range.step_by(step).fold(set, |set, member| set | 1 << member))
    })
}

impl CronExpression {
    /// As in pg_cron, words after the fifth are ignored.
    fn parse(text: &str) -> Option<Self> {
        let words = Vec::from_iter(text.split_ascii_whitespace().take(5));
        let [minute, hour, day, month, weekday] = *words.first_chunk::<5>()?;
        Some(CronExpression {
            minutes: parse_field(minute, 0..=59, &[])?,
            hours: parse_field(hour, 0..=23, &[])?,
            days: if day == "$" { 1 } else { parse_field(day, 1..=31, &[])? },
            months: parse_field(month, 1..=12, &MONTHS)?,
            weekdays: parse_field(weekday, 0..=7, &WEEKDAYS)?,
            needs_both_days: day.starts_with('*') || weekday.starts_with('*'),
            is_fixed_time: !minute.starts_with('*') && !hour.starts_with('*'),
        })
    }

    /// Returns whether the expression matches a local time, given in minutes since 1970.
    fn matches(&self, local_minute: i64) -> bool {
        let has = |set: u64, member: i64| set & (1 << member) != 0;
        let day_number = local_minute.div_euclid(MINUTES_PER_DAY);
        let minute = local_minute.rem_euclid(MINUTES_PER_DAY);
        let date = |day_number: i64| rupg_types::j2date(rupg_types::UNIX_EPOCH_JDATE + day_number as i32);
        // 1970 began on a Thursday.
        let (_, month, day) = date(day_number);
        let weekday = (day_number + 4).rem_euclid(7);
        let is_day = has(self.days, day.into()) || (has(self.days, 0) && date(day_number + 1).2 == 1);
        let is_weekday = has(self.weekdays, weekday) || (weekday == 0 && has(self.weekdays, 7));
        let is_date = if self.needs_both_days { is_day && is_weekday } else { is_day || is_weekday };
        is_date && has(self.months, month.into()) && has(self.hours, minute / 60) && has(self.minutes, minute % 60)
    }
}

impl Schedule {
    /// Parses a cron expression, a nickname such as `@daily`, or `N seconds`. Fails with 22023, and with 0A000 for
    /// `@reboot`, because a cluster has no single start.
    pub fn parse(text: &str) -> Result<Self> {
        let words = Vec::from_iter(text.split_ascii_whitespace().take(3));
        let calendar = |fields: &str| CronExpression::parse(fields).map(Schedule::Calendar);
        let schedule = match words[..] {
            ["@reboot" | "@restart", ..] => return Err(not_yet("the schedule @reboot")),
            ["@yearly" | "@annually", ..] => calendar("0 0 1 1 *"),
            ["@monthly", ..] => calendar("0 0 1 * *"),
            ["@weekly", ..] => calendar("0 0 * * 0"),
            ["@daily" | "@midnight", ..] => calendar("0 0 * * *"),
            ["@hourly", ..] => calendar("0 * * * *"),
            [count, unit] if unit.eq_ignore_ascii_case("second") || unit.eq_ignore_ascii_case("seconds") => {
                count.parse::<u8>().ok().filter(|seconds| (1..60).contains(seconds)).map(Schedule::Interval)
            }
            _ if text.len() > MAX_SCHEDULE_BYTES => None,
            _ => calendar(text),
        };

        schedule.ok_or_else(|| {
            invalid_parameter_error(format!("invalid schedule: {text}"))
                .with_hint("Write five fields, such as '30 3 * * 6', or from '1 second' to '59 seconds'.")
        })
    }

    /// Returns whether a job that last fired at `fired_at` has a firing after `since` and up to `now`. All are seconds
    /// since 1970, and `since` is not before `fired_at`.
    ///
    /// A fixed time of day fires once also when the time zone changes its offset: at the change if that skips the
    /// time, and only the first time if it repeats it. `offset_at` gives the offset at a time, in seconds east of UTC.
    pub fn is_due(&self, fired_at: i64, since: i64, now: i64, offset_at: impl Fn(i64) -> i32) -> bool {
        let local = |time: i64| (time + i64::from(offset_at(time))).div_euclid(60);
        match self {
            Schedule::Interval(seconds) => now >= fired_at + i64::from(*seconds),
            Schedule::Calendar(expression) if expression.is_fixed_time => {
                (local(since).max(local(fired_at)) + 1..=local(now)).any(|minute| expression.matches(minute))
            }
            Schedule::Calendar(expression) => {
                (since / 60 + 1..=now / 60).any(|minute| expression.matches(local(minute * 60)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the firings in the `days` days from a date, as day of the run, hour and minute in UTC.
    fn firings(text: &str, zone: &str, (year, month, day): (i32, u32, u32), days: i64) -> Vec<(i64, i64, i64)> {
        let schedule = Schedule::parse(text).unwrap();
        let zone = crate::Zone::named(zone).unwrap();
        let is_first = |number: &i32| rupg_types::j2date(rupg_types::UNIX_EPOCH_JDATE + number) == (year, month, day);
        let start = i64::from((0..30_000).find(is_first).unwrap()) * 86_400;

        let mut fired_at = start - 1;
        let mut firings = Vec::new();
        for minute in 0..days * MINUTES_PER_DAY {
            let now = start + minute * 60;
            if schedule.is_due(fired_at, fired_at.max(now - 300), now, |time| zone.offset_at(time)) {
                fired_at = now;
                firings.push((minute / MINUTES_PER_DAY + 1, minute / 60 % 24, minute % 60));
            }
        }
        firings
    }

    #[test]
    fn days_of_the_month_and_of_the_week() {
        let days = |text: &str| Vec::from_iter(firings(text, "UTC", (2028, 2, 1), 29).iter().map(|firing| firing.0));
        assert_eq!(days("0 12 $ * *"), [29]);
        assert_eq!(days("0 12 * feb 7"), [6, 13, 20, 27]);
        assert_eq!(days("0 12 1,2 * sun"), [1, 2, 6, 13, 20, 27]);
        assert_eq!(days("0 12 */2 * sun"), [13, 27]);
        assert_eq!(days("0 12 3-20/8 * *"), [3, 11, 19]);
        assert_eq!(days("*/60 */24 */40 * *"), [1]);
        assert!(days("0 12 * mar *").is_empty());
    }

    #[test]
    fn a_fixed_time_fires_once_when_the_clocks_change() {
        assert_eq!(firings("30 2 * * *", "Europe/Vienna", (2027, 3, 28), 1), [(1, 1, 0)]);
        assert_eq!(firings("30 2 * * *", "Europe/Vienna", (2027, 10, 31), 1), [(1, 0, 30)]);
        assert_eq!(firings("30 * * * *", "Europe/Vienna", (2027, 10, 31), 1).len(), 24);
    }
}
