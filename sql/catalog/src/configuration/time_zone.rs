//! Parses values of the TimeZone setting by PostgreSQL's rules. Pure logic, without I/O.
//!
//! | written | stored as |
//! | --- | --- |
//! | `europe/vienna` | `Europe/Vienna` |
//! | `UTC+3`, `<+03>-03`: hours west of Greenwich | as it is written |
//! | `-7`: hours east | `<-07>+07` |
//! | `INTERVAL '+02:00'`: east | `<+02>-02` |

use pg::Zone;

use crate::error::{SqlResult, sql_error};

const SECONDS_PER_HOUR: i64 = 3600;

/// Returns the canonical name of the time zone `value`. Fails with 22023 if it is invalid, or if `role`, the session's
/// user, has loaded too many POSIX rules. `role` is empty for a setting of the cluster.
pub fn canonical_name(value: &str, role: &str) -> SqlResult<String> {
    let quoted = value.strip_prefix("INTERVAL '").and_then(|rest| rest.strip_suffix('\''));
    let zone = match quoted {
        Some(text) => pg::datetime::interval_seconds(text).and_then(|seconds| zone_east_of_utc(seconds, role)),
        None => match value.trim().parse::<f64>() {
            Ok(hours) if hours.is_finite() => zone_east_of_utc((hours * SECONDS_PER_HOUR as f64) as i64, role),
            Ok(_) => None,
            Err(_) => Zone::for_new_setting(value, role),
        },
    };

    zone.map(|zone| zone.name().to_owned())
        .ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"TimeZone\": \"{value}\""))
}

/// Returns the zone that is `seconds` east of UTC, named like PostgreSQL's `pg_tzset_offset` does.
fn zone_east_of_utc(seconds: i64, role: &str) -> Option<Zone> {
    // A POSIX zone counts west of Greenwich, so its offset has the opposite sign of its name.
    let (sign, posix_sign) = if seconds < 0 { ('-', '+') } else { ('+', '-') };
    let seconds = seconds.abs();
    let mut distance = format!("{:02}", seconds / SECONDS_PER_HOUR);
    if seconds % SECONDS_PER_HOUR != 0 {
        distance += &format!(":{:02}", seconds % SECONDS_PER_HOUR / 60);
    }
    if seconds % 60 != 0 {
        distance += &format!(":{:02}", seconds % 60);
    }

    Zone::for_new_setting(&format!("<{sign}{distance}>{posix_sign}{distance}"), role)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::SqlState;

    #[test]
    fn zones_are_kept_as_postgresql_keeps_them() {
        for (value, expected) in [
            ("europe/vienna", "Europe/Vienna"),
            ("UTC+3", "UTC+3"),
            ("+02:00", "+02:00"),
            ("<+03>-03", "<+03>-03"),
            ("-7", "<-07>+07"),
            ("5", "<+05>-05"),
            ("5.5", "<+05:30>-05:30"),
            ("INTERVAL '-04:15'", "<-04:15>+04:15"),
            ("-00:30", "-00:30"),
            ("INTERVAL '90 minutes 15 seconds'", "<+01:30:15>-01:30:15"),
            ("INTERVAL '+00:00'", "<+00>-00"),
            ("INTERVAL '-08:00'", "<-08>+08"),
        ] {
            assert_eq!(canonical_name(value, "").unwrap(), expected, "{value}");
        }
        for wrong in ["nowhere", "INTERVAL 'x'", "INTERVAL '1 day'", "200", "NaN"] {
            assert_eq!(canonical_name(wrong, "").unwrap_err().sqlstate, SqlState::INVALID_PARAMETER_VALUE, "{wrong}");
        }
    }
}
