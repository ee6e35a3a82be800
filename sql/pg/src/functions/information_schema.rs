//! The helper functions of `information_schema`, which its views and some drivers call. PostgreSQL defines them in SQL;
//! here they are implemented in Rust.

use rupg_func::{Call, Session};
use rupg_types::{Record, Value, oid};

use crate::{kernel, relations};

/// The implementation of a helper such as `_pg_char_max_length`, which takes a type's oid and modifier.
type TypmodFunction = fn(u32, i32, &dyn Session) -> Option<Value>;

/// For each function: its `pg_proc.oid` in PostgreSQL 15.18, name, result type and implementation.
const OF_TYPES: [(u32, &str, u32, TypmodFunction); 7] = [
    (13_212, "_pg_char_max_length", oid::INT4, |of, modifier, _| char_max_length(of, modifier).map(Value::Int4)),
    (13_213, "_pg_char_octet_length", oid::INT4, |of, modifier, _| char_octet_length(of, modifier).map(Value::Int4)),
    (13_215, "_pg_numeric_precision", oid::INT4, |of, modifier, _| numeric_precision(of, modifier).map(Value::Int4)),
    (13_216, "_pg_numeric_precision_radix", oid::INT4, |of, _, _| numeric_precision_radix(of).map(Value::Int4)),
    (13_217, "_pg_numeric_scale", oid::INT4, |of, modifier, _| numeric_scale(of, modifier).map(Value::Int4)),
    (13_218, "_pg_datetime_precision", oid::INT4, |of, modifier, _| datetime_precision(of, modifier).map(Value::Int4)),
    (13_219, "_pg_interval_type", oid::TEXT, |of, modifier, session| {
        interval_fields(of, modifier, session).map(Value::Text)
    }),
];
/// `_pg_expandarray`: returns the elements of an array with their positions.
const EXPAND_ARRAY: u32 = 13_208;

/// The helpers that take a row of `pg_attribute` and one of `pg_type`, and see through a domain. For each: its oid, name
/// and result type, and the columns of the two rows of which it returns one.
const OF_COLUMNS: [(u32, &str, u32, [&str; 2]); 2] = [
    (13_210, "_pg_truetypid", oid::OID, ["atttypid", "typbasetype"]),
    (13_211, "_pg_truetypmod", oid::INT4, ["atttypmod", "typtypmod"]),
];

/// The maximum size of a `text` value in bytes, as `character_octet_length` reports it.
const TEXT_BYTES: i32 = 1 << 30;
/// The maximum size of a UTF-8 character in bytes.
const CHARACTER_BYTES: i32 = 4;
const DEFAULT_FRACTION: i32 = 6;
const NO_FRACTION: i32 = 0xFFFF;

fn char_max_length(type_oid: u32, modifier: i32) -> Option<i32> {
    match type_oid {
        _ if modifier == -1 => None,
        oid::BPCHAR | oid::VARCHAR => Some(modifier - 4),
        oid::BIT | oid::VARBIT => Some(modifier),
        _ => None,
    }
}

fn char_octet_length(type_oid: u32, modifier: i32) -> Option<i32> {
    match type_oid {
        oid::TEXT | oid::BPCHAR | oid::VARCHAR if modifier == -1 => Some(TEXT_BYTES),
        oid::BPCHAR | oid::VARCHAR => char_max_length(type_oid, modifier).map(|length| length * CHARACTER_BYTES),
        _ => None,
    }
}

fn numeric_precision(type_oid: u32, modifier: i32) -> Option<i32> {
    match type_oid {
        oid::INT2 => Some(16),
        oid::INT4 => Some(32),
        oid::INT8 => Some(64),
        oid::NUMERIC if modifier != -1 => Some(((modifier - 4) >> 16) & 0xFFFF),
        oid::FLOAT4 => Some(24),
        oid::FLOAT8 => Some(53),
        _ => None,
    }
}

fn numeric_precision_radix(type_oid: u32) -> Option<i32> {
    match type_oid {
        oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 => Some(2),
        oid::NUMERIC => Some(10),
        _ => None,
    }
}

fn numeric_scale(type_oid: u32, modifier: i32) -> Option<i32> {
    match type_oid {
        oid::INT2 | oid::INT4 | oid::INT8 => Some(0),
        oid::NUMERIC if modifier != -1 => Some((modifier - 4) & 0xFFFF),
        _ => None,
    }
}

fn datetime_precision(type_oid: u32, modifier: i32) -> Option<i32> {
    match type_oid {
        oid::DATE => Some(0),
        oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ if modifier < 0 => Some(DEFAULT_FRACTION),
        oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ => Some(modifier),
        oid::INTERVAL if modifier < 0 || modifier & 0xFFFF == NO_FRACTION => Some(DEFAULT_FRACTION),
        oid::INTERVAL => Some(modifier & 0xFFFF),
        _ => None,
    }
}

/// Returns the field restriction of an interval type, such as `DAY TO SECOND(3)` for `interval day to second(3)`.
fn interval_fields(type_oid: u32, modifier: i32, session: &dyn Session) -> Option<String> {
    if type_oid != oid::INTERVAL {
        return None;
    }

    let type_name = kernel::format_with_typmod(type_oid, modifier, session);
    let rest = type_name
        .strip_prefix("interval")?
        .trim_start_matches(|letter: char| "()".contains(letter) || letter.is_ascii_digit());
    rest.strip_prefix(' ').map(str::to_uppercase)
}

/// Returns a column of a whole row of the system table `table`. `None` if the value is no such row.
fn field<'a>(row: &'a Value, table: &str, column: &str) -> Option<&'a Value> {
    let (Value::Record(row), Some(table)) = (row, relations::named(relations::PG_CATALOG, table)) else { return None };
    let at = table.columns.iter().position(|(name, _)| *name == column)?;
    row.values.get(at).filter(|_| row.values.len() == table.columns.len())
}

fn true_type_field(arguments: &[Value], [of_column, of_domain]: [&str; 2]) -> Option<Value> {
    let [column, type_argument] = arguments else { return None };
    let is_domain = *field(type_argument, "pg_type", "typtype")? == Value::Char(b'd');
    if is_domain { field(type_argument, "pg_type", of_domain) } else { field(column, "pg_attribute", of_column) }
        .cloned()
}

/// Returns whether the oid is that of one of this module's functions.
pub(crate) fn is_helper_function(function: u32) -> bool {
    function == EXPAND_ARRAY
        || OF_TYPES.iter().any(|(candidate, ..)| *candidate == function)
        || OF_COLUMNS.iter().any(|(candidate, ..)| *candidate == function)
}

/// Calls one of this module's functions. Returns `None` for any other function.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Option<Vec<Value>> {
    if function == EXPAND_ARRAY {
        let element = call.args.first().map_or(oid::TEXT, |array| crate::catalog::types::element_type(*array));
        let Some(Value::Array(array)) = arguments.first() else { return Some(Vec::new()) };
        let row = |(position, value): (i32, &Option<Value>)| {
            let values = vec![value.clone().unwrap_or(Value::Null), Value::Int4(position)];
            Value::Record(Box::new(Record::new(vec![element, oid::INT4], values)))
        };
        return Some((1..).zip(&array.values).map(row).collect());
    }

    if let Some((.., columns)) = OF_COLUMNS.iter().find(|(candidate, ..)| *candidate == function) {
        return Some(vec![true_type_field(arguments, *columns).unwrap_or(Value::Null)]);
    }

    let (.., value) = OF_TYPES.iter().find(|(candidate, ..)| *candidate == function)?;
    let [Value::Oid(type_oid), Value::Int4(modifier)] = arguments else { return Some(vec![Value::Null]) };
    Some(vec![value(*type_oid, *modifier, call.session).unwrap_or(Value::Null)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SessionSnapshot, runtime::Runtime};

    #[test]
    fn values_are_those_of_postgresql() {
        let call_with = |name: &str, type_oid: u32, modifier: i32| {
            let (number, ..) = OF_TYPES.iter().find(|(_, candidate, ..)| *candidate == name).unwrap();
            let session_snapshot = SessionSnapshot::default();
            let session = Runtime::for_type_io(&session_snapshot, type_oid);
            let by = Call { session: &session, args: &[], ret: 0, variadic: false, want: None };
            call(*number, &by, &[Value::Oid(type_oid), Value::Int4(modifier)]).unwrap().remove(0)
        };

        assert_eq!(call_with("_pg_char_max_length", oid::VARCHAR, 14), Value::Int4(10));
        assert_eq!(call_with("_pg_char_octet_length", oid::VARCHAR, 14), Value::Int4(40));
        assert_eq!(call_with("_pg_char_octet_length", oid::TEXT, -1), Value::Int4(TEXT_BYTES));
        assert_eq!(call_with("_pg_numeric_precision", oid::NUMERIC, (5 << 16) + 2 + 4), Value::Int4(5));
        assert_eq!(call_with("_pg_numeric_scale", oid::NUMERIC, (5 << 16) + 2 + 4), Value::Int4(2));
        // The type modifier is that of `interval day to second(3)`.
        assert_eq!(
            call_with("_pg_interval_type", oid::INTERVAL, (0x1C08 << 16) | 3),
            Value::Text("DAY TO SECOND(3)".into())
        );
        assert_eq!(call_with("_pg_interval_type", oid::INTERVAL, -1), Value::Null);
    }
}
