//! The key encodings of the scalar types whose binary form does not sort as their values do. Indexes store them.

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Interval, Numeric, NumericSign, Value};

use crate::extensions::base_type;

const DAY_US: i128 = 86_400_000_000;
const DAYS_OF_A_MONTH: i128 = 30;

/// Microseconds of an interval, as PostgreSQL compares it: a month has 30 days, a day 24 hours.
pub(crate) fn interval_micros(value: &Interval) -> i128 {
    i128::from(value.time) + (i128::from(value.month) * DAYS_OF_A_MONTH + i128::from(value.day)) * DAY_US
}

/// Converts microseconds to an interval of whole days plus a time. Months are used only if the days overflow an `i32`.
pub(crate) fn interval_from_micros(mut span: i128) -> Interval {
    let [day, month] = [DAY_US, DAYS_OF_A_MONTH * DAY_US].map(|unit| {
        let count = (span / unit).clamp(i32::MIN.into(), i32::MAX.into());
        span -= count * unit;
        count as i32
    });
    Interval { time: span as i64, day, month }
}

/// Appends the key encoding of a non-NULL value, of a type for which [`has`](crate::keys::has) is true.
pub fn write(oid: u32, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    match value {
        Value::Numeric(value) => encode_numeric(value, out),
        Value::Interval(value) => out.extend_from_slice(&(interval_micros(value) ^ i128::MIN).to_be_bytes()),
        Value::Time(value) => out.extend_from_slice(&value.to_be_bytes()),
        // Order by the UTC time first, then by the zone.
        Value::TimeTz(value, zone) => {
            let moment = value + i64::from(*zone) * 1_000_000;
            out.extend_from_slice(&(moment ^ i64::MIN).to_be_bytes());
            out.extend_from_slice(&(zone ^ i32::MIN).to_be_bytes());
        }
        Value::Text(value) => match base_type::find_through_domains(oid) {
            Some((_, base)) => out.extend_from_slice((base.sort_key)(value)?.as_bytes()),
            None => out.extend_from_slice(value.trim_end_matches(' ').as_bytes()),
        },
        Value::Oid(label) => {
            let place = builtin::enum_label_place(*label).unwrap_or_default() as u32;
            out.extend_from_slice(&place.to_be_bytes());
        }
        _ => {}
    }
    Ok(())
}

/// Encodes a numeric as a class byte (sign or special value), the weight, each digit plus 1, and a zero terminator. For
/// a negative number all bytes after the class are inverted.
fn encode_numeric(value: &Numeric, out: &mut Vec<u8>) {
    let negative = match value.sign() {
        NumericSign::NegativeInfinity => return out.push(0),
        NumericSign::Infinity => return out.push(4),
        NumericSign::NaN => return out.push(5),
        _ if value.digits().is_empty() => return out.push(2),
        sign => sign == NumericSign::Negative,
    };

    out.push(if negative { 1 } else { 3 });
    let start = out.len();
    out.extend_from_slice(&(value.weight() ^ i16::MIN).to_be_bytes());
    for digit in value.digits() {
        out.extend_from_slice(&(digit + 1).to_be_bytes());
    }
    out.extend_from_slice(&[0, 0]);

    if negative {
        for byte in &mut out[start..] {
            *byte = !*byte;
        }
    }
}
