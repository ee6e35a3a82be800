//! Conversions between `Datum` and the `Value` type of the crate `pg`. Pure logic, without I/O.

use bytes::Bytes;
use pg::{Numeric, Value};

use super::{ColumnType, Datum, Decimal, FormatSettings, PgType, Text, binary, datetime, opaque};
use crate::error::{SqlError, SqlResult};

const EPOCH_DAYS: i32 = datetime::POSTGRES_EPOCH_DAYS;
/// Microseconds from 1970 to PostgreSQL's epoch.
pub const EPOCH_US: i64 = EPOCH_DAYS as i64 * datetime::DAY_US;

/// Converts microseconds since 1970 to microseconds since PostgreSQL's epoch, 2000. Infinities are unchanged.
pub fn to_epoch(micros: i64) -> i64 {
    if micros == i64::MAX || micros == i64::MIN { micros } else { micros.saturating_sub(EPOCH_US) }
}

/// Converts microseconds since 2000 to microseconds since 1970. Fails with 0A000 for the last years of PostgreSQL's
/// range, which overflow.
fn pg_to_unix_micros(micros: i64) -> SqlResult<i64> {
    if micros == i64::MAX || micros == i64::MIN {
        return Ok(micros);
    }
    let since_1970 = micros.checked_add(EPOCH_US).filter(|micros| *micros != i64::MAX);
    since_1970.ok_or_else(|| SqlError::unsupported("a time after 294247-01-10 04:00:54 UTC"))
}

/// Converts a datum of type `column_type` to a `Value`.
pub fn value(datum: &Datum, column_type: ColumnType) -> SqlResult<Value> {
    Ok(match datum {
        Datum::Null => Value::Null,
        Datum::Toasted(_) => return Err(SqlError::internal("a long value was read before it was fetched")),
        Datum::Bool(v) => Value::Bool(*v),
        Datum::Int2(v) => Value::Int2(*v),
        Datum::Int4(v) => Value::Int4(*v),
        Datum::Int8(v) => Value::Int8(*v),
        Datum::Float4(v) => Value::Float4(*v),
        Datum::Float8(v) => Value::Float8(*v),
        Datum::Uuid(v) => Value::Uuid(*v),
        Datum::Oid(v) => Value::Oid(*v),
        Datum::Numeric(v) if !v.is_nan() => Value::Numeric(Numeric::from_decimal(v.mantissa(), v.scale().into())),
        Datum::Date(v) if *v == i32::MAX || *v == i32::MIN => Value::Date(*v),
        Datum::Date(v) => Value::Date(v.saturating_sub(EPOCH_DAYS)),
        Datum::Timestamp(v) => Value::Timestamp(to_epoch(*v)),
        Datum::TimestampTz(v) => Value::TimestampTz(to_epoch(*v)),
        Datum::Bytea(v) if column_type.pg_type == PgType::Bytea => Value::Bytea(v.to_vec()),
        // A `Value` of type char(n) includes its trailing blanks.
        Datum::Text(v) if column_type.pg_type == PgType::Bpchar => Value::Text(blank_pad(v, column_type)?),
        Datum::Text(v) => Value::Text(v.as_str().to_owned()),
        Datum::Other(bytes) if !column_type.pg_type.is_shown() => opaque_value(bytes, column_type.pg_type)?,
        other => opaque_value(&binary::stored(other, column_type), column_type.pg_type)?,
    })
}

/// Decodes the [stored form](pg::stored) of a value.
pub fn opaque_value(bytes: &[u8], pg_type: PgType) -> SqlResult<Value> {
    match stored_text(bytes, pg_type) {
        Some(text) => Ok(Value::Text(text.to_owned())),
        None => Ok(pg::stored::decode(pg_type.oid(), bytes)?),
    }
}

/// Returns a value's text without decoding, for the types whose binary format simply contains it: `text`, `varchar`,
/// `json` and `jsonb`. Returns `None` for other types.
#[inline]
pub fn stored_text(bytes: &[u8], pg_type: PgType) -> Option<&str> {
    const JSONB_VERSION: u8 = 1;
    match (pg_type, bytes) {
        (PgType::Text | PgType::Varchar | PgType::Json, text)
        | (PgType::Other(pg::oid::JSONB), [JSONB_VERSION, text @ ..]) => std::str::from_utf8(text).ok(),
        _ => None,
    }
}

fn blank_pad(text: &Text, column_type: ColumnType) -> SqlResult<String> {
    super::text::reserve_padding(column_type)?;
    let mut padded = String::new();
    super::text::format(&Datum::Text(text.clone()), column_type, &FormatSettings::default(), &mut padded);
    Ok(padded)
}

/// Converts a `Value` to the datum representation of `column_type`. It is the one that a stored value is decoded to, so
/// a row's new values can be compared with its old ones.
pub fn datum(value: Value, column_type: ColumnType) -> SqlResult<Datum> {
    Ok(match value {
        Value::Null => Datum::Null,
        // A domain of the current catalog is opaque, whatever its base type.
        value if matches!(column_type.pg_type, PgType::Other(oid) if pg::types::is_domain(oid)) => {
            opaque_datum(value, column_type)?
        }
        Value::Bool(v) => Datum::Bool(v),
        Value::Int2(v) => Datum::Int2(v),
        Value::Int4(v) => Datum::Int4(v),
        Value::Int8(v) if column_type.pg_type == PgType::Int8 => Datum::Int8(v),
        Value::Float4(v) => Datum::Float4(v),
        Value::Float8(v) => Datum::Float8(v),
        Value::Uuid(v) => Datum::Uuid(v),
        Value::Date(v) if v == i32::MAX || v == i32::MIN => Datum::Date(v),
        Value::Date(v) => Datum::Date(v.saturating_add(EPOCH_DAYS)),
        Value::Timestamp(v) => Datum::Timestamp(pg_to_unix_micros(v)?),
        Value::TimestampTz(v) => Datum::TimestampTz(pg_to_unix_micros(v)?),
        Value::Bytea(v) if column_type.pg_type == PgType::Bytea => Datum::Bytea(v.into()),
        Value::Oid(v) if column_type.pg_type.is_oid() => Datum::Oid(v),
        Value::Text(v) if column_type.pg_type == PgType::Bpchar && column_type.max_characters().is_some() => {
            Datum::text(v.trim_end_matches(' '))
        }
        Value::Text(v) if column_type.pg_type.is_text() || column_type.pg_type == PgType::Void => Datum::text(v),
        Value::Numeric(v) if !column_type.is_opaque() => numeric_to_datum(&v)?,
        other => opaque_datum(other, column_type)?,
    })
}

/// Returns a value in its [stored form](pg::stored). Fails with 0A000 if its type has none.
fn opaque_datum(value: Value, column_type: ColumnType) -> SqlResult<Datum> {
    let oid = column_type.pg_type.oid();
    let bytes = pg::stored::encode(oid, &pg::io::fitting(oid, column_type.type_mod, value)?);
    if bytes.as_ref().is_err_and(|error| error.state() == pg::SqlState::UNDEFINED_FUNCTION) {
        return Err(SqlError::unsupported(format!("storing a value of type {}", pg::types::shown(oid))));
    }
    Ok(Datum::Other(bytes?.into()))
}

/// Like `datum`, but converts every numeric that fits to a [`Decimal`], even if `column_type` has no precision. Use it
/// for a value that will be encoded as a key of a `numeric(p, s)` column.
pub fn narrow_datum(value: Value, column_type: ColumnType) -> SqlResult<Datum> {
    match &value {
        Value::Numeric(v) => numeric_to_datum(v).or_else(|_| datum(value, column_type)),
        _ => datum(value, column_type),
    }
}

fn numeric_to_datum(value: &Numeric) -> SqlResult<Datum> {
    let decimal = |scale: u8| Decimal::new(value.to_decimal(scale.into())?, scale);
    if let Some(decimal) = u8::try_from(value.dscale()).ok().and_then(decimal) {
        return Ok(Datum::Numeric(decimal));
    }
    // The value is NaN or has too many digits. Let the binary decoder handle both: it returns NaN, or the right error.
    let bytes = pg::io::send(pg::oid::NUMERIC, &Value::Numeric(value.clone()))?;
    binary::receive(&Bytes::from(bytes), PgType::Numeric.plain())
}

/// Converts format settings to the session state (`SessionSnapshot`) that expression evaluation needs. `now_us` is the
/// transaction's start time.
pub fn session_snapshot(settings: &FormatSettings, now_us: i64) -> pg::SessionSnapshot {
    let now = to_epoch(now_us);
    pg::SessionSnapshot { transaction_start: now, ..opaque::session_snapshot(settings) }
}

/// Returns the settings, such as the time zone, with which a session parses literals. `session_snapshot` is a snapshot
/// of that session's state.
pub fn input_settings(session_snapshot: &pg::SessionSnapshot) -> FormatSettings {
    FormatSettings {
        time_zone: session_snapshot.zone.clone(),
        date_format: session_snapshot.date_format,
        interval_style: session_snapshot.interval_style,
        extensions: session_snapshot.extensions.clone(),
        now_us: pg_to_unix_micros(session_snapshot.transaction_start).unwrap_or(0),
        ..FormatSettings::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::text;

    #[test]
    fn the_last_years_are_no_infinity() {
        assert!(datum(Value::Timestamp(i64::MAX - 1), PgType::Timestamp.plain()).is_err());
        assert!(matches!(datum(Value::Timestamp(i64::MAX), PgType::Timestamp.plain()), Ok(Datum::Timestamp(i64::MAX))));
    }

    #[test]
    fn values_come_back() {
        let settings = FormatSettings::default();
        let char_5 = ColumnType::characters(PgType::Bpchar, 5).unwrap();
        let money = ColumnType::numeric(8, 2).unwrap();
        for (text, column_type) in [
            ("t", PgType::Bool.plain()),
            ("-7", PgType::Int2.plain()),
            ("1.50", money),
            ("1.50000000000000000000000000000000000000000000001", PgType::Numeric.plain()),
            ("2024-02-29", PgType::Date.plain()),
            ("infinity", PgType::Timestamp.plain()),
            ("1969-12-31 23:59:59.5+00", PgType::TimestampTz.plain()),
            ("ab   ", char_5),
            ("\\377", PgType::Char.plain()),
            ("{1,NULL,3}", PgType::Int4Array.plain()),
            ("{{1,2},{3,4}}", PgType::Int4Array.plain()),
            ("{\"a\": [1, 2]}", PgType::from_oid(pg::oid::JSONB).unwrap().plain()),
            ("1 day 02:03:04", PgType::from_oid(pg::oid::INTERVAL).unwrap().plain()),
            ("[1,5)", PgType::from_oid(3904).unwrap().plain()),
        ] {
            let parsed = text::parse(&Bytes::copy_from_slice(text.as_bytes()), column_type, &settings);
            let parsed = parsed.unwrap_or_else(|_| opaque::parse(&Text::from(text), column_type, &settings).unwrap());
            let back = datum(value(&parsed, column_type).unwrap(), column_type).unwrap();
            let mut shown_text = String::new();
            text::format(&back, column_type, &settings, &mut shown_text);
            assert_eq!(shown_text, text);
        }
    }
}
