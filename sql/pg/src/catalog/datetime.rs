//! Time zones, and the formatting of dates and timestamps outside a statement.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use rupg_types::{DateFormat, Value, date_out, timestamp_out, timestamptz_out, tz};

/// A time zone: an IANA name, a UTC offset, or POSIX rules (`EST5EDT`).
#[derive(Clone)]
pub struct Zone(Arc<tz::Zone>);

impl Zone {
    /// Looks up a zone by case-insensitive name, like `pg_tzset`. `None` if it is unknown or counts leap seconds.
    /// The zone is never freed, so a name that a client gives must pass [`Zone::for_new_setting`] first.
    pub fn named(name: &str) -> Option<Zone> {
        // An offset with seconds looks like leap seconds. It is valid where it was given as a number or an interval,
        // which yields a name such as `<+05:30:15>-05:30:15`.
        tz::load(name).filter(|zone| zone.acceptable() || name.starts_with('<')).map(Zone)
    }
    /// Like [`Zone::named`], but also `None` for new POSIX rules once `role` has loaded too many on this node.
    pub fn for_new_setting(name: &str, role: &str) -> Option<Zone> {
        super::zone_names::admit_setting(name, role).ok()?;
        Zone::named(name)
    }
    /// Returns the time zone UTC.
    pub fn utc() -> Zone {
        static UTC: OnceLock<Zone> = OnceLock::new();
        UTC.get_or_init(|| Zone::named("UTC").expect("the data has UTC")).clone()
    }
    /// The name as SHOW shows it: `Europe/Vienna`, `<+05:30>-05:30`.
    pub fn name(&self) -> &str {
        self.0.name()
    }
    /// Returns the zone's offset in seconds east of UTC, at a time given in seconds since 1970.
    pub fn offset_at(&self, seconds: i64) -> i32 {
        rupg_types::TimeZone::at(&*self.0, seconds).0
    }
    pub(crate) fn rules(&self) -> Arc<tz::Zone> {
        Arc::clone(&self.0)
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

impl PartialEq for Zone {
    fn eq(&self, other: &Zone) -> bool {
        self.name() == other.name()
    }
}

/// Parses an interval into whole seconds. Returns `None` if it is invalid, or has days or months.
pub fn interval_seconds(text: &str) -> Option<i64> {
    let interval = rupg_types::interval_in(text, -1, rupg_types::IntervalStyle::Postgres).ok()?;
    (interval.day == 0 && interval.month == 0).then_some(interval.time / 1_000_000)
}

/// Appends the text of a date, timestamp or timestamptz. Appends nothing for other values, or for times before 4714 BC.
pub fn show(value: &Value, format: DateFormat, zone: &Zone, out: &mut String) {
    let mut text = Vec::with_capacity(32);
    let result = match value {
        Value::Date(days) => {
            date_out(*days, format, &mut text);
            Ok(())
        }
        Value::Timestamp(micros) => timestamp_out(*micros, format, &mut text),
        Value::TimestampTz(micros) => timestamptz_out(*micros, format, &*zone.0, &mut text),
        _ => Ok(()),
    };
    debug_assert!(result.is_ok());
    out.push_str(&String::from_utf8_lossy(&text));
}

#[cfg(test)]
mod tests {
    use rupg_types::TimeZone;

    use super::*;

    #[test]
    fn clocks_go_forward_and_back() {
        let vienna = Zone::named("europe/vienna").unwrap();
        assert_eq!(vienna.name(), "Europe/Vienna");
        assert_eq!((vienna.0.at(1_711_846_799).0, vienna.0.at(1_711_846_800).0), (3600, 7200));
    }

    #[test]
    fn zones_may_be_written_as_posix_writes_them() {
        for (name, east) in [("<+05:30>-05:30", 19_800), ("UTC+3", -10_800), ("-04:15", 15_300), ("GMT", 0)] {
            assert_eq!(Zone::named(name).map(|zone| zone.0.at(0).0), Some(east), "{name}");
        }
        for wrong in ["Nowhere/Land", "UTC--3", "XYZ+3:00:30"] {
            assert_eq!(Zone::named(wrong), None, "{wrong}");
        }
    }
}
