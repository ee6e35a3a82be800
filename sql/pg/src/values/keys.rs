//! Key encodings whose byte order matches PostgreSQL's order of the values. Equal values have equal bytes (1.0 and
//! 1.00, `1 month` and `30 days`). Pure logic, without I/O.

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Range, RegKind, Value, oid};

pub use crate::functions::value::scalar_keys::write;
use crate::{
    extensions::base_type,
    functions::value::scalar_keys::{interval_from_micros, interval_micros},
    kernel::register_type,
    values::stored,
};

/// Returns whether this module has a key encoding for the type.
pub fn has(oid: u32) -> bool {
    if base_type::find_through_domains(oid).is_some() {
        return true;
    }
    let oid = crate::tree::base_type(oid);
    matches!(oid, oid::NUMERIC | oid::INTERVAL | oid::TIME | oid::TIMETZ | oid::BPCHAR)
        || builtin::type_by_oid(oid).is_some_and(|row| row.kind == b'e')
}

/// Returns whether values of the type are equal exactly when their binary forms are.
pub fn is_bytewise(oid: u32) -> bool {
    register_type(oid);
    if base_type::find_through_domains(oid).is_some() {
        return false;
    }

    let oid = crate::tree::base_type(oid);
    let subtype = builtin::range_subtype(oid);
    match builtin::type_by_oid(oid) {
        Some(row) if row.kind == b'e' => true,
        Some(row) if row.category == b'A' => is_bytewise(row.elem),
        _ if RegKind::from_oid(oid).is_some() => true,
        _ if subtype.is_some() => subtype.is_some_and(is_bytewise),
        _ => matches!(
            oid,
            oid::BOOL
                | oid::BYTEA
                | oid::CHAR
                | oid::NAME
                | oid::INT2
                | oid::INT4
                | oid::INT8
                | oid::TEXT
                | oid::VARCHAR
                | oid::OID
                | oid::DATE
                | oid::TIME
                | oid::TIMETZ
                | oid::TIMESTAMP
                | oid::TIMESTAMPTZ
                | oid::UUID
                | oid::INET
                | oid::CIDR
                | oid::MACADDR
                | oid::MACADDR8
                | oid::BIT
                | oid::VARBIT
                | oid::MONEY
        ),
    }
}

/// True when the type has a btree operator class, so that its values can be keys.
pub fn is_ordered(oid: u32) -> bool {
    register_type(oid);
    crate::functions::operators::default_operators(oid).is_some()
}

/// Converts a stored form to the one that is the same for all equal values. Fails with 22P03 for malformed bytes.
pub fn canonical(oid: u32, bytes: &[u8]) -> Result<Vec<u8>> {
    let mut value = stored::decode(oid, bytes)?;
    make_canonical(oid, &mut value)?;
    stored::encode(oid, &value)
}

fn make_canonical(type_oid: u32, value: &mut Value) -> Result<()> {
    let base = crate::tree::base_type(type_oid);
    let bounds = |range: &mut Range| {
        let subtype = builtin::range_subtype(builtin::multirange_range(base).unwrap_or(base)).unwrap_or_default();
        [&mut range.lower, &mut range.upper].into_iter().try_for_each(|bound| make_canonical(subtype, bound))
    };

    match value {
        // Adding zero turns -0 into 0.
        Value::Float4(number) => *number = if number.is_nan() { f32::NAN } else { *number + 0.0 },
        Value::Float8(number) => *number = if number.is_nan() { f64::NAN } else { *number + 0.0 },
        Value::Numeric(number) => {
            let mut digits = Vec::new();
            rupg_types::numeric_out(number, &mut digits);
            *number = rupg_types::numeric_in(&trim_trailing_zeros(&String::from_utf8_lossy(&digits)), -1)?;
        }
        Value::Interval(interval) => *interval = interval_from_micros(interval_micros(interval)),
        Value::Text(text) if base == oid::BPCHAR => text.truncate(text.trim_end_matches(' ').len()),
        Value::Text(text) if base == oid::JSONB => *text = trim_trailing_zeros(text),
        Value::Text(text) => {
            if let Some((_, base)) = base_type::find_through_domains(type_oid) {
                *text = (base.canonical)(text)?;
            }
        }
        Value::Array(array) => {
            let element = crate::tree::element_type(base);
            array.values.iter_mut().flatten().try_for_each(|value| make_canonical(element, value))?;
        }
        Value::Record(row) => {
            row.types
                .iter()
                .zip(&mut row.values)
                .try_for_each(|(field_type, value)| make_canonical(*field_type, value))?;
        }
        Value::Range(range) => bounds(range)?,
        Value::Multirange(ranges) => ranges.iter_mut().try_for_each(bounds)?,
        _ => {}
    }
    Ok(())
}

/// Removes trailing fractional zeros from the text of a numeric or a `jsonb` value.
pub(crate) fn trim_trailing_zeros(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text.chars().peekable();
    let mut in_string = false;
    while let Some(letter) = rest.next() {
        out.push(letter);
        match letter {
            '"' => in_string = !in_string,
            '\\' => out.extend(rest.next()),
            '.' if !in_string => {
                out.extend(std::iter::from_fn(|| rest.next_if(char::is_ascii_digit)));
                out.truncate(out.trim_end_matches('0').trim_end_matches('.').len());
            }
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use super::*;
    use crate::{SessionSnapshot, values::io};

    fn compared(oid: u32, texts: &[&str]) {
        let session_snapshot = SessionSnapshot::default();
        let value = |text: &&str| io::input(oid, -1, text, &session_snapshot).unwrap();
        let key = |value: &Value| {
            let mut out = Vec::new();
            write(oid, value, &mut out).unwrap();
            out
        };

        for a in texts {
            for b in texts {
                let left = value(a);
                let right = value(b);
                let ordering: Ordering = rupg_func::compare(oid, &left, oid, &right).unwrap();
                assert_eq!(key(&left).cmp(&key(&right)), ordering, "{a} and {b}");
            }
        }
    }

    #[test]
    fn bytes_compare_as_values_do() {
        compared(
            oid::NUMERIC,
            &[
                "-Infinity",
                "-10000",
                "-9999.5",
                "-1.0",
                "-1",
                "-0.00001",
                "0",
                "0.000",
                "0.1",
                "0.10",
                "1e20",
                "1e-20",
                "NaN",
                "Infinity",
            ],
        );
        compared(oid::INTERVAL, &["1 month", "30 days", "720 hours", "-1 month", "0", "1 microsecond", "178000 years"]);
        compared(oid::TIME, &["00:00", "12:34:56.789", "24:00"]);
        compared(oid::TIMETZ, &["12:00+00", "13:00+01", "12:00-05", "00:00+14", "24:00-12"]);
        compared(oid::BPCHAR, &["a", "a  ", "ab", "", "b"]);
    }
}
