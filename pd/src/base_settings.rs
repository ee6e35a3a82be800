//! Derives the base values of the [cluster's settings](proto::settings) from the nodes' flags. Pure logic, without I/O.
//!
//! The founders' flags give the first values, and PD stores them. Where they differ, the largest is the most careful, and
//! a missing flag stands for the default. After that, no single node changes anything by the way in which it is started:
//! a stored value yields only to one that the flags of all nodes name.
//!
//! The retention is stricter, because a past that is deleted cannot come back. Any node's flag lengthens it, and none
//! shortens it. That takes ALTER SYSTEM.

use proto::settings::{ClusterSettings, Setting};

/// The base values that follow from the stored ones and the flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BaseSettings {
    /// A value for each setting that has a flag.
    pub values: ClusterSettings,
    /// Those of `values` that are final, and must be stored.
    pub durable: ClusterSettings,
    /// Whether all members have told their flags. Otherwise one of them may ask for a longer retention.
    pub knows_all_flags: bool,
}

impl BaseSettings {
    /// `members` has the flags of each store that is not removed, or `None` if it has not told them.
    pub fn new(stored: ClusterSettings, members: &[Option<ClusterSettings>], defaults: ClusterSettings) -> Self {
        let knows_all_flags = members.iter().all(Option::is_some);
        let mut base = BaseSettings { values: stored, durable: stored, knows_all_flags };

        for setting in Setting::WITH_FLAGS {
            let default = defaults.value(setting);
            let flags = Vec::from_iter(members.iter().flatten().map(|flags| flags.get(setting)));
            let largest = flags.iter().copied().max().flatten();
            let is_unanimous = knows_all_flags && flags.iter().all(|flag| *flag == largest);

            let value = match (setting, stored.get(setting)) {
                (Setting::GcRetention, Some(stored)) => stored.max(largest.unwrap_or(0)),
                (_, Some(stored)) if is_unanimous => largest.unwrap_or(stored),
                (_, Some(stored)) => stored,
                (_, None) => flags.iter().map(|flag| flag.unwrap_or(default)).max().unwrap_or(default),
            };
            base.values.set(setting, Some(value));

            // The members that are still unknown cannot shorten a retention, so a longer one need not wait for them.
            let is_longer = setting == Setting::GcRetention && value > stored.get(setting).unwrap_or(default);
            if knows_all_flags || is_longer {
                base.durable.set(setting, Some(value));
            }
        }
        base
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the value and the durable value of `setting`. Of the `flags`, `?` is unknown and `-` is not given.
    fn derive(setting: Setting, stored: &str, flags: &str) -> String {
        let with = |text: &str| {
            let mut settings = ClusterSettings::default();
            settings.set(setting, setting.parse(text).ok());
            settings
        };
        let members = Vec::from_iter(flags.split(' ').map(|flag| (flag != "?").then_some(with(flag))));

        let base = BaseSettings::new(with(stored), &members, ClusterSettings::default());
        let durable = base.durable.get(setting).map_or_else(|| "-".to_owned(), |value| setting.format(value));
        format!("{} {durable}", setting.format(base.values.value(setting)))
    }

    #[test]
    fn no_flag_shortens_the_retention() {
        for (stored, flags, expected) in [
            ("-", "1s 1s 1s", "1s 1s"),
            ("-", "1s - 1s", "1h 1h"),
            ("-", "1s ? ?", "1s -"),
            ("-", "7d ? -", "7d 7d"),
            ("7d", "- - -", "7d 7d"),
            ("7d", "1s 1s 1s", "7d 7d"),
            ("1s", "1s 1s -", "1s 1s"),
            ("1s", "1s 1h ?", "1h 1h"),
        ] {
            assert_eq!(derive(Setting::GcRetention, stored, flags), expected, "{stored}, {flags}");
        }
    }

    #[test]
    fn another_stored_value_yields_only_to_the_flags_of_all_nodes() {
        for (stored, flags, expected) in [
            ("-", "- - -", "30min 30min"),
            ("-", "10s 10s 1min", "1min 1min"),
            ("-", "10s - -", "30min 30min"),
            ("-", "10s ? ?", "10s -"),
            ("1h", "- - -", "1h 1h"),
            ("1h", "10s 10s -", "1h 1h"),
            ("1h", "10s 10s ?", "1h 1h"),
            ("1h", "10s 10s 10s", "10s 10s"),
        ] {
            assert_eq!(derive(Setting::DownAfter, stored, flags), expected, "{stored}, {flags}");
        }
    }

    #[test]
    fn the_default_rules_have_the_defaults_of_the_settings() {
        let rules = crate::Rules::default().settings();
        for setting in Setting::WITH_FLAGS {
            assert_eq!(setting.format(rules.value(setting)), setting.default_text());
        }
    }
}
