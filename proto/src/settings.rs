//! The settings that the whole cluster agrees on: their names, units, ranges and defaults.
//!
//! A value has two layers, like `postgresql.conf` and `postgresql.auto.conf`. Both are stored, so it does not matter
//! which node is PD, or how that node was started.
//!
//! ```text
//!   ALTER SYSTEM      in the catalog, so backups have it (`catalog::configuration`)
//!   the base value    in PD's records: from the nodes' flags, or the default (`pd::base_settings`)
//! ```
//!
//! A flag, its key of the config file and its SQL setting all go through [`Setting::parse`].

use std::{ops::RangeInclusive, time::Duration};

use anyhow::{Context, ensure};

use crate::units::{parse_duration, parse_size};
pub use crate::wire::ClusterSettings;

/// The value that is written -1: never, or without a limit.
const NEVER: u64 = u64::MAX;

const SECOND_MS: u64 = 1_000;
const DAY_MS: u64 = 24 * 60 * 60 * SECOND_MS;
const LONGEST_MS: u64 = crate::units::DURATION_MAX.as_secs() * SECOND_MS;

/// The longest retention, in ms. It is limited because reads must skip every retained version of a hot row.
pub const GC_RETENTION_MAX_MS: u64 = 30 * DAY_MS;

/// A setting of the cluster. The numbers are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// How long old versions and dropped data stay readable.
    GcRetention = 1,
    /// The silence after which a store's replicas are recreated elsewhere.
    DownAfter = 2,
    /// The size above which a region is split.
    SplitSize = 3,
    /// The pause between the comparisons of one region's replicas and the next one's. Zero disables them.
    VerifyEvery = 4,
    /// How long after its creation a branch begins to be filled.
    BranchFillDelay = 5,
    /// How far a replication slot may lag, and thereby how long it holds garbage collection back.
    MaxSlotKeepTime = 6,
    /// How many transactions may be prepared at once.
    MaxPreparedTransactions = 7,
}

/// What the number of a setting counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Milliseconds,
    MillisecondsOrNever,
    Bytes,
    Count,
}

struct Definition {
    name: &'static str,
    kind: Kind,
    range: RangeInclusive<u64>,
    default: &'static str,
}

impl Setting {
    /// All settings.
    pub const ALL: [Setting; 7] = [
        Setting::GcRetention,
        Setting::DownAfter,
        Setting::SplitSize,
        Setting::VerifyEvery,
        Setting::BranchFillDelay,
        Setting::MaxSlotKeepTime,
        Setting::MaxPreparedTransactions,
    ];

    /// The settings that are also flags of `flaredb start`.
    pub const WITH_FLAGS: [Setting; 4] =
        [Setting::GcRetention, Setting::DownAfter, Setting::SplitSize, Setting::VerifyEvery];

    const fn definition(self) -> Definition {
        use Kind::{Bytes, Count, Milliseconds, MillisecondsOrNever};
        let (name, kind, range, default) = match self {
            Setting::GcRetention => ("flaredb.gc_retention", Milliseconds, SECOND_MS..=GC_RETENTION_MAX_MS, "1h"),
            // The minimum is long enough for a restart, an election and a few lost heartbeats.
            Setting::DownAfter => ("flaredb.down_after", Milliseconds, 10 * SECOND_MS..=LONGEST_MS, "30min"),
            Setting::SplitSize => ("flaredb.split_size", Bytes, 1 << 20..=16 << 30, "96MB"),
            // At the default pace a thousand regions are checked in under a day.
            Setting::VerifyEvery => ("flaredb.verify_every", Milliseconds, 0..=LONGEST_MS, "1min"),
            Setting::BranchFillDelay => ("flaredb.branch_fill_delay", MillisecondsOrNever, 0..=30 * DAY_MS, "5min"),
            Setting::MaxSlotKeepTime => ("flaredb.max_slot_keep_time", MillisecondsOrNever, 0..=30 * DAY_MS, "1d"),
            Setting::MaxPreparedTransactions => ("max_prepared_transactions", Count, 0..=262_143, "1000"),
        };
        Definition { name, kind, range, default }
    }

    /// The setting's name in SQL.
    pub const fn name(self) -> &'static str {
        self.definition().name
    }

    /// The setting's default, as SHOW prints it.
    pub const fn default_text(self) -> &'static str {
        self.definition().default
    }

    /// Returns the setting with exactly this name in SQL.
    pub fn named(name: &str) -> Option<Setting> {
        Setting::ALL.into_iter().find(|setting| setting.name() == name)
    }

    /// Returns the setting with this stored number.
    pub fn numbered(number: u32) -> Option<Setting> {
        Setting::ALL.into_iter().find(|setting| *setting as u32 == number)
    }

    /// Parses a value into milliseconds, bytes or a count. A number without a unit means seconds or MiB. Fails with the
    /// reason if the text is no value of this setting.
    pub fn parse(self, text: &str) -> anyhow::Result<u64> {
        let Definition { kind, range, .. } = self.definition();
        match kind {
            Kind::MillisecondsOrNever if text.trim() == "-1" => Ok(NEVER),
            Kind::Milliseconds | Kind::MillisecondsOrNever => {
                let range = Duration::from_millis(*range.start())..=Duration::from_millis(*range.end());
                // Rounding up keeps a positive value from becoming 0, which may mean "off".
                Ok(parse_duration(text, Some("s"), range)?.as_nanos().div_ceil(1_000_000).try_into()?)
            }
            Kind::Bytes => parse_size(text, Some("MiB"), range),
            Kind::Count => {
                let count = text.trim().parse().ok().context("expected a whole number that is not negative")?;
                ensure!(range.contains(&count), "must be between {} and {}", range.start(), range.end());
                Ok(count)
            }
        }
    }

    /// Formats a value as SHOW prints it: in the largest of PostgreSQL's units that divides it.
    pub fn format(self, value: u64) -> String {
        let units: &[(u64, &str)] = match self.definition().kind {
            Kind::MillisecondsOrNever if value == NEVER => return "-1".to_owned(),
            Kind::Milliseconds | Kind::MillisecondsOrNever => {
                &[(DAY_MS, "d"), (3_600_000, "h"), (60_000, "min"), (SECOND_MS, "s"), (1, "ms")]
            }
            Kind::Bytes => &[(1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "kB"), (1, "B")],
            Kind::Count => &[],
        };

        match units.iter().find(|(size, _)| value > 0 && value.is_multiple_of(*size)) {
            Some((size, unit)) => format!("{}{unit}", value / size),
            None => value.to_string(),
        }
    }
}

impl ClusterSettings {
    fn field(&mut self, setting: Setting) -> &mut Option<u64> {
        match setting {
            Setting::GcRetention => &mut self.gc_retention_ms,
            Setting::DownAfter => &mut self.down_after_ms,
            Setting::SplitSize => &mut self.split_bytes,
            Setting::VerifyEvery => &mut self.verify_every_ms,
            Setting::BranchFillDelay => &mut self.branch_fill_delay_ms,
            Setting::MaxSlotKeepTime => &mut self.max_slot_keep_time_ms,
            Setting::MaxPreparedTransactions => &mut self.max_prepared_transactions,
        }
    }

    /// Returns a setting's value, if it is set here.
    pub fn get(mut self, setting: Setting) -> Option<u64> {
        *self.field(setting)
    }

    /// Sets or clears a setting's value.
    pub fn set(&mut self, setting: Setting, value: Option<u64>) {
        *self.field(setting) = value;
    }

    /// Returns a setting's value, or else its default.
    pub fn value(self, setting: Setting) -> u64 {
        self.get(setting).unwrap_or_else(|| setting.parse(setting.default_text()).expect("a default is valid"))
    }

    /// Returns the value or else the default of a setting that is a duration. `None` means never.
    pub fn duration(self, setting: Setting) -> Option<Duration> {
        Some(self.value(setting)).filter(|ms| *ms != NEVER).map(Duration::from_millis)
    }

    /// Returns these values, with those of `lower` for the settings that have none.
    #[must_use]
    pub fn over(mut self, lower: ClusterSettings) -> ClusterSettings {
        for setting in Setting::ALL {
            self.set(setting, self.get(setting).or(lower.get(setting)));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_can_be_given_back() {
        for setting in Setting::ALL {
            assert_eq!(setting.format(ClusterSettings::default().value(setting)), setting.default_text());

            let range = setting.definition().range;
            for value in [*range.start(), range.start() + 1, *range.end()] {
                assert_eq!(setting.parse(&setting.format(value)).unwrap(), value, "{setting:?}");
            }
        }
    }

    #[test]
    fn a_positive_value_is_never_zero() {
        assert_eq!(Setting::VerifyEvery.parse("100us").unwrap(), 1);
        for text in ["1ns", "0.1ns", "0.0001", "0.0000000001", "0.4", "0.4B", "0.4ms"] {
            for setting in Setting::ALL {
                assert_ne!(setting.parse(text).ok(), Some(0), "{setting:?} = {text}");
            }
            assert_ne!(parse_size(text, Some("MiB"), 0..=u64::MAX).ok(), Some(0), "{text}");
        }
        assert_eq!(parse_size("0.0", Some("MiB"), 0..=1).unwrap(), 0);
    }

    #[test]
    fn only_some_settings_can_be_never() {
        let mut settings = ClusterSettings::default();
        settings.set(Setting::BranchFillDelay, Setting::BranchFillDelay.parse("-1").ok());
        assert_eq!(settings.duration(Setting::BranchFillDelay), None);
        assert!(Setting::DownAfter.parse("-1").is_err());
    }
}
