//! Parses the sizes and durations of all flags, of the keys of the config file, and of FlareDB's own SQL settings.
//!
//! A number without a unit is refused, unless the flag has a default unit. Flags such as `--keep` have none, because a
//! wrong guess would delete backups. A positive value never becomes 0, which often means "off".

use std::{ops::RangeInclusive, time::Duration};

use anyhow::{anyhow, bail, ensure};
use humantime::format_duration;

/// One second.
pub const SECOND: Duration = Duration::from_secs(1);
/// 24 hours.
pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest duration of any flag: 100 years. Adding it to a clock's reading cannot overflow.
pub const DURATION_MAX: Duration = DAY.saturating_mul(36_525);

/// The most digits of one number in a duration: enough for [`DURATION_MAX`] in seconds. Longer numbers are kept from
/// `humantime`, which can panic instead of reporting an overflow.
const DIGITS_MAX: usize = 10;

/// Parses a duration such as `500ms`, `1.5h`, `1h 30min` or `7days`.
///
/// Fails if the text is no duration, lies outside `range`, or has no unit and `default_unit` is `None`.
pub fn parse_duration(
    text: &str,
    default_unit: Option<&str>,
    range: RangeInclusive<Duration>,
) -> anyhow::Result<Duration> {
    const EXPECTED: &str = "expected a duration with a unit, such as 500ms, 30s, 10min, 6h or 7days";

    let text = with_unit(text, default_unit).ok_or_else(|| anyhow!(EXPECTED))?;
    let mut numbers = text.split(|character: char| !character.is_ascii_digit());
    ensure!(numbers.all(|number| number.len() <= DIGITS_MAX), "a number may have at most {DIGITS_MAX} digits");

    // `humantime` reads `30M` as 30 months.
    ensure!(!text.contains('M'), "the unit M is ambiguous: write min or months");

    match humantime::parse_duration(&text) {
        Ok(duration) if duration.is_zero() && !is_zero(&text) => bail!("is too short to be told from 0"),
        Ok(duration) if range.contains(&duration) => Ok(duration),
        Ok(_) | Err(humantime::DurationError::NumberOverflow) => {
            bail!("must be between {} and {}", format_duration(*range.start()), format_duration(*range.end()))
        }
        Err(_) => bail!(EXPECTED),
    }
}

/// Parses a size such as `96MiB` or `1.5GiB` into bytes. `MB` and `M` mean MiB too, as in PostgreSQL.
///
/// Fails if the text is no size, lies outside `range`, or has no unit and `default_unit` is `None`.
pub fn parse_size(text: &str, default_unit: Option<&str>, range: RangeInclusive<u64>) -> anyhow::Result<u64> {
    const EXPECTED: &str = "expected a size with a unit, such as 512KiB, 96MiB or 4GiB";

    let text = with_unit(text, default_unit).ok_or_else(|| anyhow!(EXPECTED))?;
    ensure!(text.starts_with(|first: char| first.is_ascii_digit()), EXPECTED);

    match parse_size::Config::new().with_binary().parse_size(&text) {
        Ok(0) if !is_zero(&text) => bail!("is less than a byte"),
        Ok(bytes) if range.contains(&bytes) => Ok(bytes),
        Ok(_) | Err(parse_size::Error::PosOverflow) => {
            bail!("must be between {} and {}", format_size(*range.start()), format_size(*range.end()))
        }
        Err(_) => bail!(EXPECTED),
    }
}

fn is_zero(text: &str) -> bool {
    !text.contains(|digit: char| matches!(digit, '1'..='9'))
}

/// Returns `text` if it ends with a unit, and otherwise appends the default unit, if there is one.
fn with_unit(text: &str, default_unit: Option<&str>) -> Option<String> {
    let text = text.trim();
    if text.ends_with(char::is_alphabetic) {
        return Some(text.to_owned());
    }

    // In `1h30`, the last number is hardly meant in the default unit.
    if text.contains(char::is_alphabetic) {
        return None;
    }

    default_unit.map(|unit| format!("{text}{unit}"))
}

/// Formats a size for people, with at most one decimal: `512MiB` or `59.2GiB`. [`parse_size`] reads that form.
pub fn format_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = bytes.max(1).ilog2() as usize / 10;
    let size = bytes as f64 / (1_u64 << (10 * power)) as f64;
    format!("{}{}", (size * 10.0).round() / 10.0, UNITS[power])
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_have_binary_units() {
        assert_eq!([0, 1023, 1536, 5 << 30].map(super::format_size), ["0B", "1023B", "1.5KiB", "5GiB"]);
    }
}
