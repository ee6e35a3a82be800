//! A fast path for the input of dates and timestamps in the ISO 8601 form that dumps have. No setting changes the
//! meaning of that form. Anything else, including every error, is left to the general parser.

use super::{Datum, PgType};

const MICROS_PER_SECOND: i64 = 1_000_000;
/// The number of days from 0000-03-01 to 1970-01-01.
const EPOCH_DAYS: i64 = 719_468;

/// Parses `YYYY-MM-DD` for a date, followed by ` HH:MM:SS[.ffffff]` for a timestamp, and by `Z` or `±HH[:MM]` for one
/// with a time zone.
pub(super) fn parse(text: &str, pg_type: PgType) -> Option<Datum> {
    let rest = &mut text.as_bytes();
    let days = take_date(rest)?;
    let midnight = days * 86_400 * MICROS_PER_SECOND;
    let datum = match pg_type {
        PgType::Date => Datum::Date(days as i32),
        PgType::Timestamp => Datum::Timestamp(midnight + take_time(rest)?),
        PgType::TimestampTz => Datum::TimestampTz(midnight + take_time(rest)? - take_offset(rest)?),
        _ => return None,
    };
    rest.is_empty().then_some(datum)
}

fn take_digits(rest: &mut &[u8], count: usize) -> Option<i64> {
    let add = |number: i64, digit: &u8| digit.is_ascii_digit().then(|| number * 10 + i64::from(digit - b'0'));
    rest.split_off(..count)?.iter().try_fold(0, add)
}

/// Takes one of `separators`, and two digits of at most `max`.
fn take_field(rest: &mut &[u8], separators: &[u8], max: i64) -> Option<i64> {
    rest.split_off_first().filter(|byte| separators.contains(byte))?;
    take_digits(rest, 2).filter(|number| *number <= max)
}

/// Returns days since 1970-01-01.
fn take_date(rest: &mut &[u8]) -> Option<i64> {
    let year = take_digits(rest, 4)?;
    let month = take_field(rest, b"-", 12)?;
    let last_day = match month {
        2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let day = take_field(rest, b"-", last_day).filter(|day| year > 0 && month > 0 && *day > 0)?;

    // In a year that begins in March, the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    Some(year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1 - EPOCH_DAYS)
}

/// Returns microseconds since midnight.
fn take_time(rest: &mut &[u8]) -> Option<i64> {
    let minutes = take_field(rest, b" T", 23)? * 60 + take_field(rest, b":", 59)?;
    let whole = (minutes * 60 + take_field(rest, b":", 59)?) * MICROS_PER_SECOND;
    let Some(fraction) = rest.strip_prefix(b".") else { return Some(whole) };
    let count = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count().clamp(1, 6);
    *rest = fraction;
    Some(whole + take_digits(rest, count)? * 10_i64.pow(6 - count as u32))
}

/// Returns microseconds east of UTC.
fn take_offset(rest: &mut &[u8]) -> Option<i64> {
    if let Some(after) = rest.strip_prefix(b"Z") {
        *rest = after;
        return Some(0);
    }
    let sign = if rest.starts_with(b"-") { -1 } else { 1 };
    let hours = take_field(rest, b"+-", 15)?;
    let minutes = if rest.is_empty() { 0 } else { take_field(rest, b":", 59)? };
    Some(sign * (hours * 60 + minutes) * 60 * MICROS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::{FormatSettings, opaque, text::checked_text, values};

    proptest! {
        #[test]
        fn agrees_with_the_general_parser(
            date in "([0-9]{4}|1900|2000|0000)-(0[0-9]|1[0-3]|02)-([0-2][0-9]|29|3[0-2])",
            time in r"[ T][0-2][0-9]:[0-6][0-9]:[0-6][0-9](\.[0-9]{0,7})?",
            zone in "Z|[+-][01][0-9](:[0-6][0-9])?",
        ) {
            let texts = [format!("{date}{time}{zone}"), format!("{date}{time}"), date];
            for (text, pg_type) in texts.into_iter().zip([PgType::TimestampTz, PgType::Timestamp, PgType::Date]) {
                let Some(fast) = parse(&text, pg_type) else { continue };
                let text = checked_text(&text.into()).unwrap();
                let general = opaque::input(&text, pg_type.plain(), &FormatSettings::default()).unwrap();
                prop_assert_eq!(fast, values::datum(general, pg_type.plain()).unwrap());
            }
        }
    }
}
