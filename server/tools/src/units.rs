//! The parsers of flags that take durations.

use std::{ops::RangeInclusive, time::Duration};

use anyhow::ensure;
pub use proto::units::{DAY, DURATION_MAX, SECOND, parse_duration};

/// Returns the parser of a flag for a duration in `range`, whose default unit is the second.
pub fn duration_or_seconds(range: RangeInclusive<Duration>) -> impl Fn(&str) -> anyhow::Result<Duration> + Clone {
    move |text| parse_duration(text, Some("s"), range.clone())
}

/// Like [`parse_duration`], for how long something is kept or valid. There `6m` may well be meant as six months.
pub fn parse_lifetime(
    text: &str,
    default_unit: Option<&str>,
    range: RangeInclusive<Duration>,
) -> anyhow::Result<Duration> {
    let mut units = text.split(|character: char| !character.is_alphabetic());
    ensure!(units.all(|unit| unit != "m"), "the unit m is ambiguous: write min or months");
    parse_duration(text, default_unit, range)
}
