//! Binary forms: PostgreSQL's receive and send functions.

use bytes::{BufMut, Bytes, BytesMut};

use super::{ColumnType, Datum, Decimal, FormatSettings, PgType, datetime, opaque, text};
use crate::error::{SqlError, SqlResult, SqlState, sql_error};

/// The binary format of numeric uses base-10,000 digits.
const NUMERIC_BASE: i128 = 10_000;
const NUMERIC_NEGATIVE: u16 = 0x4000;
const NUMERIC_NAN: u16 = 0xC000;
const NUMERIC_INFINITY: u16 = 0xD000;
const NUMERIC_NEGATIVE_INFINITY: u16 = 0xF000;
const POSTGRES_EPOCH_US: i64 = datetime::POSTGRES_EPOCH_DAYS as i64 * datetime::DAY_US;

fn to_byte_array<const N: usize>(bytes: &[u8]) -> SqlResult<[u8; N]> {
    bytes.try_into().map_err(|_| SqlError::invalid_binary("bind parameter"))
}

/// Decodes a value from the binary format of its type. Fails with 22P03 for malformed bytes.
pub fn receive(bytes: &Bytes, column_type: ColumnType) -> SqlResult<Datum> {
    let datum = match column_type.pg_type {
        PgType::Bool => Datum::Bool(to_byte_array::<1>(bytes)?[0] != 0),
        PgType::Int2 => Datum::Int2(i16::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Int4 => Datum::Int4(i32::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Int8 => Datum::Int8(i64::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Float4 => Datum::Float4(f32::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Float8 => Datum::Float8(f64::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Numeric => match receive_numeric(bytes) {
            Ok(value) => Datum::Numeric(value),
            // The value is infinite or has more digits than `Decimal` holds.
            Err(error) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
                match opaque::receive(bytes, column_type, &pg::SessionSnapshot::default())? {
                    Datum::Other(fitted) if !column_type.is_opaque() => Datum::Numeric(receive_numeric(&fitted)?),
                    wide => return Ok(wide),
                }
            }
            Err(error) => return Err(error),
        },
        PgType::Bytea => Datum::Bytea(bytes.clone()),
        PgType::Date => Datum::Date(match i32::from_be_bytes(to_byte_array(bytes)?) {
            infinite @ (i32::MAX | i32::MIN) => infinite,
            days => days.checked_add(datetime::POSTGRES_EPOCH_DAYS).ok_or_else(out_of_range)?,
        }),
        PgType::Timestamp => Datum::Timestamp(receive_micros(bytes)?),
        PgType::TimestampTz => Datum::TimestampTz(receive_micros(bytes)?),
        PgType::Uuid => Datum::Uuid(to_byte_array(bytes)?),
        PgType::Oid | PgType::Regclass | PgType::Regtype => Datum::Oid(u32::from_be_bytes(to_byte_array(bytes)?)),
        PgType::Void => Datum::Null,
        other if !other.is_known() => return opaque::receive(bytes, column_type, &pg::SessionSnapshot::default()),
        text => text::parse_plain(&text::checked_text(bytes)?, text, &FormatSettings::default())?,
    };
    column_type.fit(datum)
}

/// Like [`receive`], for a value from a client. Domain constraints see the session's time, user and settings.
pub fn receive_in_session(bytes: &Bytes, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Datum> {
    if pg::oids::is_user_defined(column_type.pg_type.oid()) {
        return opaque::receive(bytes, column_type, &opaque::session_snapshot(settings));
    }
    receive(bytes, column_type)
}

fn out_of_range() -> SqlError {
    sql_error!(DATETIME_FIELD_OVERFLOW, "date/time value out of range")
}

fn receive_micros(bytes: &[u8]) -> SqlResult<i64> {
    match i64::from_be_bytes(to_byte_array(bytes)?) {
        infinite @ (i64::MAX | i64::MIN) => Ok(infinite),
        micros => micros.checked_add(POSTGRES_EPOCH_US).ok_or_else(out_of_range),
    }
}

/// The sign of a binary numeric, or its special value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumericSign {
    /// Zero or a greater number.
    Positive,
    /// A number below zero.
    Negative,
    /// Not a number.
    NaN,
    /// The value `Infinity`.
    Infinity,
    /// The value `-Infinity`.
    NegativeInfinity,
}

/// A numeric of any size in PostgreSQL's binary format, which is a sequence of 16-bit words: digit count, weight, sign,
/// display scale, and then the base-10,000 digits.
#[derive(Clone, Copy, Debug)]
pub struct BinaryNumeric<'a> {
    /// The sign, or the special value.
    pub sign: NumericSign,
    /// The power of 10,000 that the first digit stands for.
    pub weight: i16,
    scale: u16,
    digits: &'a [[u8; 2]],
}

impl<'a> BinaryNumeric<'a> {
    /// Returns `None` for malformed bytes.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let ([count, weight, sign, scale, digits @ ..], []) = bytes.as_chunks::<2>() else { return None };
        let sign = match u16::from_be_bytes(*sign) {
            0 => NumericSign::Positive,
            NUMERIC_NEGATIVE => NumericSign::Negative,
            NUMERIC_NAN => NumericSign::NaN,
            NUMERIC_INFINITY => NumericSign::Infinity,
            NUMERIC_NEGATIVE_INFINITY => NumericSign::NegativeInfinity,
            _ => return None,
        };

        let number =
            BinaryNumeric { sign, weight: i16::from_be_bytes(*weight), scale: u16::from_be_bytes(*scale), digits };
        let has_all_digits = digits.len() == usize::from(u16::from_be_bytes(*count));
        (has_all_digits && number.digits().all(|digit| i128::from(digit) < NUMERIC_BASE)).then_some(number)
    }

    /// Returns the base-10,000 digits, the most significant first.
    pub fn digits(&self) -> impl Iterator<Item = u16> + use<'a> {
        self.digits.iter().copied().map(u16::from_be_bytes)
    }

    /// Returns the number with its display scale. `None` if it is infinite or has more digits than [`Decimal`] holds.
    pub fn to_decimal(&self) -> Option<Decimal> {
        match self.sign {
            NumericSign::NaN => return Some(Decimal::NAN),
            NumericSign::Infinity | NumericSign::NegativeInfinity => return None,
            NumericSign::Positive | NumericSign::Negative => {}
        }

        let mut mantissa: i128 = 0;
        let mut exponent = 4 * i32::from(self.weight) + i32::from(self.scale);
        for digit in self.digits() {
            // As in PostgreSQL, digits beyond the display scale are dropped.
            let term = match u32::try_from(exponent) {
                Ok(exponent) => 10_i128.checked_pow(exponent)?.checked_mul(i128::from(digit))?,
                Err(_) => i128::from(digit / 10_u16.pow(exponent.unsigned_abs().min(4))),
            };
            mantissa = mantissa.checked_add(term)?;
            exponent -= 4;
        }

        let mantissa = if self.sign == NumericSign::Negative { -mantissa } else { mantissa };
        Decimal::new(mantissa, u8::try_from(self.scale).ok()?)
    }
}

/// Decodes a binary numeric, like PostgreSQL's `numeric_recv`. Fails with 0A000 if no [`Decimal`] can hold it.
fn receive_numeric(bytes: &[u8]) -> SqlResult<Decimal> {
    let number = BinaryNumeric::read(bytes).ok_or_else(|| SqlError::invalid_binary("bind parameter"))?;
    number.to_decimal().ok_or_else(|| SqlError::unsupported("an infinite or very long numeric in this place"))
}

/// The send function: appends the bytes that a client gets for a value that is not NULL. Fails with 22P03 for a label
/// that its enum does not have.
pub fn send(datum: &Datum, column_type: ColumnType, settings: &FormatSettings, out: &mut BytesMut) -> SqlResult<()> {
    match (datum, column_type.pg_type) {
        (Datum::Bytea(stored) | Datum::Other(stored), PgType::Other(oid)) if !column_type.pg_type.is_shown() => {
            out.put_slice(&pg::stored::to_binary(oid, stored)?);
        }
        _ => encode(datum, column_type, settings, out),
    }
    Ok(())
}

/// Returns the [stored form](pg::stored) of a value that is not NULL.
pub fn stored(datum: &Datum, column_type: ColumnType) -> Bytes {
    let mut out = BytesMut::new();
    encode(datum, column_type, &FormatSettings::default(), &mut out);
    out.freeze()
}

fn encode(datum: &Datum, column_type: ColumnType, settings: &FormatSettings, out: &mut BytesMut) {
    match datum {
        Datum::Null => {}
        Datum::Bool(v) => out.put_u8(u8::from(*v)),
        Datum::Int2(v) => out.put_i16(*v),
        Datum::Int4(v) => out.put_i32(*v),
        Datum::Int8(v) => out.put_i64(*v),
        Datum::Float4(v) => out.put_f32(*v),
        Datum::Float8(v) => out.put_f64(*v),
        Datum::Numeric(v) => send_numeric(v, out),
        shown_datum if column_type.pg_type.is_shown() && shown_datum.as_shown().is_some() => {
            out.put_slice(shown_datum.as_shown().map_or(&[], |(binary, _)| binary));
        }
        Datum::Bytea(v) | Datum::Other(v) | Datum::Toasted(v) => out.put_slice(v),
        Datum::Date(v @ (i32::MAX | i32::MIN)) => out.put_i32(*v),
        Datum::Date(v) => out.put_i32(v.saturating_sub(datetime::POSTGRES_EPOCH_DAYS)),
        Datum::Timestamp(v @ (i64::MAX | i64::MIN)) | Datum::TimestampTz(v @ (i64::MAX | i64::MIN)) => out.put_i64(*v),
        Datum::Timestamp(v) | Datum::TimestampTz(v) => out.put_i64(v.saturating_sub(POSTGRES_EPOCH_US)),
        Datum::Uuid(v) => out.put_slice(v),
        Datum::Oid(v) => out.put_u32(*v),
        Datum::Text(_) => {
            let mut text = String::new();
            text::format(datum, column_type, settings, &mut text);
            out.put_slice(text.as_bytes());
        }
    }
}

/// Appends a numeric in binary format, like PostgreSQL's `numeric_send`.
fn send_numeric(value: &Decimal, out: &mut BytesMut) {
    if value.is_nan() {
        for word in [0, 0, NUMERIC_NAN, 0] {
            out.put_u16(word);
        }
        return;
    }

    // Align the fraction to whole base-10,000 digits.
    let fraction_digits = usize::from(value.scale()).div_ceil(4);
    let padding = (fraction_digits * 4 - usize::from(value.scale())) as u32;
    let magnitude = value.mantissa().unsigned_abs();
    let power = 10u128.pow(u32::from(value.scale()));

    let mut fraction = magnitude % power;
    let mut digits: Vec<u16> = Vec::with_capacity(20);
    if fraction_digits > 0 {
        // The last base-10,000 digit holds only 4 − `padding` decimal digits of the fraction.
        let lowest = 10u128.pow(4 - padding);
        digits.push(((fraction % lowest) * 10u128.pow(padding)) as u16);
        fraction /= lowest;
        for _ in 1..fraction_digits {
            digits.push((fraction % NUMERIC_BASE as u128) as u16);
            fraction /= NUMERIC_BASE as u128;
        }
    }

    let mut whole = magnitude / power;
    let mut weight = -1;
    while whole > 0 {
        digits.push((whole % NUMERIC_BASE as u128) as u16);
        whole /= NUMERIC_BASE as u128;
        weight += 1;
    }

    digits.reverse();
    let leading = digits.iter().take_while(|d| **d == 0).count();
    digits.drain(..leading);
    weight -= leading as i16;
    while digits.last() == Some(&0) {
        digits.pop();
    }

    out.put_u16(digits.len() as u16);
    out.put_i16(if digits.is_empty() { 0 } else { weight });
    out.put_u16(if value.mantissa() < 0 { NUMERIC_NEGATIVE } else { 0 });
    out.put_u16(u16::from(value.scale()));
    for digit in digits {
        out.put_u16(digit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(datum: &Datum, pg_type: PgType) -> Datum {
        let mut out = BytesMut::new();
        send(datum, pg_type.plain(), &FormatSettings::default(), &mut out).unwrap();
        receive(&out.freeze(), pg_type.plain()).unwrap()
    }

    #[test]
    fn values_come_back() {
        for text in [
            "0",
            "1",
            "-1.5",
            "12345.678",
            "0.0001",
            "0.00001",
            "10000",
            "99999999999999.99",
            "-0.10",
            "100000000",
            "NaN",
        ] {
            let value = Decimal::parse(text).unwrap();
            let Datum::Numeric(back) = round(&Datum::Numeric(value), PgType::Numeric) else { panic!("not numeric") };
            assert_eq!((back.mantissa(), back.scale()), (value.mantissa(), value.scale()), "{text}");
        }

        assert_eq!(round(&Datum::Date(-1), PgType::Date), Datum::Date(-1));
        assert_eq!(round(&Datum::Timestamp(i64::MAX), PgType::Timestamp), Datum::Timestamp(i64::MAX));
        assert_eq!(round(&Datum::TimestampTz(123_456), PgType::TimestampTz), Datum::TimestampTz(123_456));
    }

    #[test]
    fn numeric_bytes_are_postgresqls() {
        // The expected bytes are PostgreSQL's result for `select encode(numeric_send(-12345.678), 'hex')`.
        let mut out = BytesMut::new();
        send_numeric(&Decimal::parse("-12345.678").unwrap(), &mut out);
        assert_eq!(out[..], [0, 3, 0, 1, 0x40, 0, 0, 3, 0, 1, 0x09, 0x29, 0x1a, 0x7c]);
    }

    #[test]
    fn bad_bytes_are_refused() {
        let refused = |bytes: &'static [u8], t: PgType| receive(&Bytes::from_static(bytes), t.plain()).unwrap_err();
        assert_eq!(refused(&[1, 2, 3], PgType::Int4).sqlstate, SqlState::INVALID_BINARY_REPRESENTATION);
        assert_eq!(refused(&[0, 9, 0, 0], PgType::Numeric).sqlstate, SqlState::INVALID_BINARY_REPRESENTATION);
        assert_eq!(refused(&[0xff], PgType::Text).sqlstate, SqlState::CHARACTER_NOT_IN_REPERTOIRE);
    }
}
