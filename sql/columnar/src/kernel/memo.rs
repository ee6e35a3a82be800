//! Memoizes a function of one column: rows that must give the same result share one call.
//!
//! For example, `date_trunc('month', …)` is called once per distinct month, and a function of an enum once per label.
//! The call uses the ordinary row-wise function, so time zone rules and errors are unchanged.

use std::hash::Hash;

use arrow::{
    array::{ArrayRef, AsArray, UInt32Array},
    compute::take,
    datatypes::{DataType, Date32Type, TimestampMicrosecondType},
};
use catalog::error::SqlResult;
use datafusion::common::HashMap;

use crate::failure::from_datafusion;

const DAY_SECONDS: i64 = 86_400;

/// The part of an argument that determines a function's result, and so serves as the memoization key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MemoKey {
    /// The function depends on its whole argument, such as an enum label. The key is the argument's stored bytes.
    Bytes,
    /// The function depends only on the period (such as the hour) that contains its argument in local time, and on the
    /// UTC offset. The field is the period's length in seconds.
    Seconds(i64),
    /// The function depends only on the calendar month of its argument, in local time.
    Month,
}

impl MemoKey {
    /// The memoization key for a function that depends only on the local date.
    pub const DAY: MemoKey = MemoKey::Seconds(DAY_SECONDS);

    /// Returns the memoization key for a unit of `date_trunc` or a field of `extract`, given in lower case. Returns
    /// `None` for units that are not memoized, such as seconds.
    pub fn of_unit(unit: &str) -> Option<Self> {
        Some(match unit {
            "minute" => MemoKey::Seconds(60),
            "hour" => MemoKey::Seconds(3600),
            "day" | "week" | "dow" | "isodow" | "doy" | "isoyear" => MemoKey::DAY,
            "month" | "quarter" | "year" | "decade" | "century" => MemoKey::Month,
            _ => return None,
        })
    }

    /// Applies `function` to a column of enum labels, dates or timestamps. It is evaluated on only one row per distinct
    /// memoization key, and the results are copied to the other rows. `zone` is the session's time zone.
    pub fn apply(
        self,
        column: &ArrayRef,
        zone: &pg::Zone,
        function: impl FnOnce(ArrayRef) -> SqlResult<ArrayRef>,
    ) -> SqlResult<ArrayRef> {
        let (first_rows, class_of_row) = match column.data_type() {
            DataType::Binary => deduplicate_keys(column.as_binary::<i32>().iter()),
            DataType::Date32 => deduplicate_keys(column.as_primitive::<Date32Type>().iter().map(|days| match days? {
                infinite @ (i32::MIN | i32::MAX) => Some(Err(infinite)),
                days => Some(Ok(self.period(i64::from(days) * DAY_SECONDS))),
            })),
            DataType::Timestamp(_, has_zone) => {
                let has_offsets = has_zone.is_some() && *zone != pg::Zone::utc();
                deduplicate_keys(column.as_primitive::<TimestampMicrosecondType>().iter().map(|micros| match micros? {
                    infinite @ (i64::MIN | i64::MAX) => Some(Err(infinite)),
                    micros => {
                        let seconds = micros.div_euclid(1_000_000);
                        let offset = if has_offsets { zone.offset_at(seconds) } else { 0 };
                        Some(Ok((self.period(seconds + i64::from(offset)), offset)))
                    }
                }))
            }
            _ => return function(column.clone()),
        };

        let values = function(take(column, &first_rows, None).map_err(from_datafusion)?)?;
        take(&values, &class_of_row, None).map_err(from_datafusion)
    }

    /// Returns the number of the period that contains a local time, given in seconds since 1970.
    fn period(self, seconds: i64) -> i64 {
        match self {
            MemoKey::Bytes => seconds,
            MemoKey::Seconds(unit) => seconds.div_euclid(unit),
            MemoKey::Month => days_to_months(seconds.div_euclid(DAY_SECONDS)),
        }
    }
}

/// Converts days since 1970 to months since March of year 0 (Neri and Schneider, "Euclidean Affine Functions", 2022).
fn days_to_months(days: i64) -> i64 {
    let quarter_days = 4 * (days + 719_468) + 3;
    let century = quarter_days.div_euclid(146_097);
    let in_century = quarter_days.rem_euclid(146_097) | 3;
    let year = 100 * century + in_century / 1461;
    let day_of_year = in_century % 1461 / 4;
    12 * year + (5 * day_of_year + 2) / 153
}

/// Returns the first row of each distinct key, and for each row the index of its key in that list.
fn deduplicate_keys<Key: Copy + Eq + Hash>(keys: impl Iterator<Item = Key>) -> (UInt32Array, UInt32Array) {
    let mut seen = HashMap::<Key, u32>::default();
    let mut first_rows = Vec::new();
    let mut last = None;
    let mut classes = Vec::with_capacity(keys.size_hint().0);
    for (key, row) in keys.zip(0_u32..) {
        if let Some((last_key, class)) = last
            && last_key == key
        {
            classes.push(class);
            continue;
        }

        let class = *seen.entry(key).or_insert_with(|| {
            first_rows.push(row);
            first_rows.len() as u32 - 1
        });
        last = Some((key, class));
        classes.push(class);
    }
    (first_rows.into(), classes.into())
}

#[cfg(test)]
mod tests {
    use arrow::temporal_conversions::date32_to_datetime;
    use chrono::Datelike;

    use super::*;

    #[test]
    fn months_are_those_of_the_calendar() {
        for days in (-800_000..-700_000).chain(-30_000..60_000) {
            let date = date32_to_datetime(days).unwrap();
            assert_eq!(
                days_to_months(days.into()),
                12 * i64::from(date.year()) + i64::from(date.month()) - 3,
                "{date}"
            );
        }
    }
}
