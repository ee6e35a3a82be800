//! The text formats of values: PostgreSQL's input and output functions.
//!
//! The crate `pg` implements all of them. As a fast path, this module parses strings and decimals without copying, and
//! formats most datums itself. A property test compares the results with those of `pg`.

use bytes::Bytes;

use super::{ColumnType, Datum, Decimal, FormatSettings, PgType, Text, binary, iso_time, opaque, values};
use crate::error::{SqlResult, SqlState, sql_bail, sql_error};

/// Longest identifier, in bytes.
pub const MAX_NAME_BYTES: usize = 63;

/// Parses `text` as a value of `column_type` and applies the modifier, as an assignment cast does. Errors: 22021 for
/// invalid UTF-8 or NUL, 22P02 for invalid syntax, 22003 if out of range, 22001 if too long.
pub fn parse(text: &Bytes, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Datum> {
    let checked = checked_text(text)?;
    if !column_type.pg_type.is_known() {
        return opaque::parse(&checked, column_type, settings);
    }

    match parse_plain(&checked, column_type.pg_type, settings) {
        // The value is infinite or has more digits than `Decimal` holds.
        Err(error) if column_type.pg_type == PgType::Numeric && error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
            match opaque::parse(&checked, column_type, settings)? {
                Datum::Other(fitted) if !column_type.is_opaque() => binary::receive(&fitted, column_type),
                wide => Ok(wide),
            }
        }
        parsed => column_type.fit(parsed?),
    }
}

/// Converts `bytes` to text. Fails with 22021 if they are not valid UTF-8 or contain a NUL.
pub fn checked_text(bytes: &Bytes) -> SqlResult<Text> {
    let refuse = |at: usize, len: usize| {
        let texts: Vec<String> = bytes[at..(at + len).min(bytes.len())].iter().map(|b| format!("0x{b:02x}")).collect();
        sql_error!(CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\": {}", texts.join(" "))
    };

    let text = Text::from_utf8(bytes.clone()).map_err(|e| refuse(e.valid_up_to(), e.error_len().unwrap_or(4)))?;
    match bytes.iter().position(|b| *b == 0) {
        Some(at) => Err(refuse(at, 1)),
        None => Ok(text),
    }
}

/// The input function of a type without modifier.
pub fn parse_plain(text: &Text, pg_type: PgType, settings: &FormatSettings) -> SqlResult<Datum> {
    let str = text.as_str();
    let plain = |oid| values::datum(pg::io::plain_input(oid, str)?, pg_type.plain());
    Ok(match pg_type {
        PgType::Bool => plain(pg::oid::BOOL)?,
        PgType::Int2 => plain(pg::oid::INT2)?,
        PgType::Int4 => plain(pg::oid::INT4)?,
        PgType::Int8 => plain(pg::oid::INT8)?,
        PgType::Float4 => plain(pg::oid::FLOAT4)?,
        PgType::Float8 => plain(pg::oid::FLOAT8)?,
        PgType::Numeric => Datum::Numeric(match Decimal::parse(str) {
            // `Decimal` reads no underscores and no other bases.
            Err(error) if error.sqlstate == SqlState::INVALID_TEXT_REPRESENTATION => {
                let number = pg::io::plain_input(pg::oid::NUMERIC, str)?;
                Decimal::parse(&pg::io::output(pg::oid::NUMERIC, &number, &Default::default())?.unwrap_or_default())?
            }
            parsed => parsed?,
        }),
        PgType::Text | PgType::Varchar | PgType::Bpchar | PgType::Unknown => Datum::Text(text.clone()),
        PgType::Name => Datum::Text(text.truncated(floor_char_boundary(str, MAX_NAME_BYTES))),
        PgType::Bytea => plain(pg::oid::BYTEA)?,
        PgType::Date | PgType::Timestamp | PgType::TimestampTz => match iso_time::parse(str, pg_type) {
            Some(datum) => datum,
            None => values::datum(opaque::input(text, pg_type.plain(), settings)?, pg_type.plain())?,
        },
        PgType::Uuid => plain(pg::oid::UUID)?,
        PgType::Oid | PgType::Regclass | PgType::Regtype => plain(pg::oid::OID)?,
        PgType::Void => Datum::Null,
        other => opaque::parse(text, other.plain(), settings)?,
    })
}

fn floor_char_boundary(text: &str, max: usize) -> usize {
    (0..=max.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Fits a text into `varchar(n)` or `char(n)`. Blanks beyond `n` characters are cut off, and any other excess fails
/// with 22001. A `char(n)` value loses all its trailing blanks.
pub(super) fn fit_characters(text: Text, n: usize, column_type: &ColumnType) -> SqlResult<Text> {
    let str = text.as_str();
    let end = match str.char_indices().nth(n) {
        None => str.len(),
        Some((end, _)) if str[end..].bytes().all(|b| b == b' ') => end,
        Some(_) => {
            sql_bail!(STRING_DATA_RIGHT_TRUNCATION, "value too long for type {}", column_type.sql_name());
        }
    };

    let end = if column_type.pg_type == PgType::Bpchar { str[..end].trim_end_matches(' ').len() } else { end };
    Ok(if end == str.len() { text } else { text.truncated(end) })
}

/// Appends the text form of `datum`, a value of `column_type`. Appends nothing for NULL.
pub fn format(datum: &Datum, column_type: ColumnType, settings: &FormatSettings, out: &mut String) {
    use std::fmt::Write;
    let written = match datum {
        Datum::Null => Ok(()),
        Datum::Bool(v) => write!(out, "{}", if *v { 't' } else { 'f' }),
        Datum::Int2(v) => write!(out, "{v}"),
        Datum::Int4(v) => write!(out, "{v}"),
        Datum::Int8(v) => write!(out, "{v}"),
        Datum::Oid(v) => write!(out, "{v}"),
        Datum::Uuid(v) => write!(out, "{}", uuid::Uuid::from_bytes(*v)),
        other => {
            format_long(other, column_type, settings, out);
            Ok(())
        }
    };
    written.expect("a String takes everything");
}

/// Like [`format`], for a value that a client gets. A text can be far longer than its datum, so this fails with 53200 or
/// 54000 if it is too long, and with 57014 after a cancel.
pub fn try_format(
    datum: &Datum,
    column_type: ColumnType,
    settings: &FormatSettings,
    out: &mut String,
) -> SqlResult<()> {
    match datum {
        Datum::Bytea(bytes) | Datum::Other(bytes) if column_type.is_opaque() && !column_type.pg_type.is_shown() => {
            return opaque::try_format(bytes, column_type.pg_type, settings, out);
        }
        Datum::Text(_) => reserve_padding(column_type)?,
        _ => {}
    }
    format(datum, column_type, settings, out);
    Ok(())
}

/// Checks that there is memory for the blanks of a very wide `character(n)`, which its datum does not hold.
pub(super) fn reserve_padding(column_type: ColumnType) -> SqlResult<()> {
    const WIDE_CHARACTERS: usize = 4096;
    let width = column_type.max_characters().filter(|_| column_type.pg_type == PgType::Bpchar).unwrap_or(0) as usize;
    if width > WIDE_CHARACTERS {
        pg::interrupt::allocate(2 * width)?;
    }
    Ok(())
}

/// Returns a value's text without insignificant padding: the trailing blanks of a `character`, or the trailing
/// fractional zeros of a `numeric`.
pub fn without_padding(datum: &Datum, pg_type: PgType) -> String {
    let mut text = String::new();
    format(datum, pg_type.plain(), &FormatSettings::default(), &mut text);
    match pg_type.below_domains() {
        PgType::Bpchar => text.trim_end_matches(' ').to_owned(),
        PgType::Numeric if text.contains('.') => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        _ => text,
    }
}

fn format_long(datum: &Datum, column_type: ColumnType, settings: &FormatSettings, out: &mut String) {
    match datum {
        Datum::Float4(v) => pg::io::show_float(&pg::Value::Float4(*v), settings.extra_float_digits, out),
        Datum::Float8(v) => pg::io::show_float(&pg::Value::Float8(*v), settings.extra_float_digits, out),
        Datum::Numeric(v) => v.format(out),
        Datum::Text(v) => {
            out.push_str(v.as_str());
            if column_type.pg_type == PgType::Bpchar
                && let Some(n) = column_type.max_characters()
            {
                let missing = (n as usize).saturating_sub(v.as_str().chars().count());
                out.push_str(&" ".repeat(missing));
            }
        }
        shown_datum if column_type.pg_type.is_shown() && shown_datum.as_shown().is_some() => {
            out.push_str(shown_datum.as_shown().map_or("", |(_, text)| text));
        }
        // A value read from an Arrow column arrives as `Datum::Bytea` even if its SQL type is not `bytea`.
        Datum::Bytea(v) | Datum::Other(v) if column_type.is_opaque() => {
            opaque::format(v, column_type.pg_type, settings, out);
        }
        Datum::Bytea(v) => format_bytea(v, settings.bytea_escape, out),
        // Only the detail of an error shows a long value that was not fetched.
        Datum::Toasted(_) => out.push_str("..."),
        Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_) => {
            let value = values::value(datum, datum.pg_type().plain()).unwrap_or(pg::Value::Null);
            pg::datetime::show(&value, settings.date_format, &settings.time_zone, out);
        }
        _ => {}
    }
}

fn format_bytea(bytes: &[u8], escape: bool, out: &mut String) {
    use std::fmt::Write;
    const HEX: &[u8; 16] = b"0123456789abcdef";
    if !escape {
        out.reserve(2 + bytes.len() * 2);
        out.push_str("\\x");
        for byte in bytes {
            out.push(HEX[usize::from(byte >> 4)] as char);
            out.push(HEX[usize::from(byte & 15)] as char);
        }
        return;
    }

    for byte in bytes {
        match byte {
            b'\\' => out.push_str("\\\\"),
            0x20..=0x7e => out.push(*byte as char),
            other => write!(out, "\\{other:03o}").expect("a String takes everything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn round(text: &str, column_type: impl Into<ColumnType>) -> Result<String, &'static str> {
        let column_type = column_type.into();
        let settings = FormatSettings::default();
        let datum =
            parse(&Bytes::copy_from_slice(text.as_bytes()), column_type, &settings).map_err(|e| e.sqlstate.0)?;
        let mut out = String::new();
        format(&datum, column_type, &settings, &mut out);
        Ok(out)
    }

    /// Generates a type and a text that is valid, or almost valid, for it.
    fn typed_texts() -> impl Strategy<Value = (ColumnType, String)> {
        let number = " ?[-+]?[0-9]{0,21}([.][0-9]{0,25})?(e[-+]?[0-9]{1,3})? ?|[-+]?(inf|Infinity)|NaN|0x1f|1_0";
        let characters = |pg_type| ColumnType::characters(pg_type, 3).unwrap();
        let kinds = vec![
            (PgType::Bool.plain(), "t|off|x"),
            (PgType::Int4.plain(), " ?[-+]?[0-9]{0,11}[ .]?|0[xob][01]{1,3}|1_0"),
            (PgType::Float8.plain(), number),
            (PgType::Numeric.plain(), number),
            (ColumnType::numeric(12, 3).unwrap(), number),
            (characters(PgType::Varchar), "[aä ]{0,5}"),
            (characters(PgType::Bpchar), "[aä ]{0,5}"),
            (PgType::Name.plain(), "[aä]{30,70}"),
            (PgType::Bytea.plain(), r"\\x[0-9a-f]{0,6}|(a|\\\\|\\[0-4][07][07]){0,4}"),
            (PgType::Uuid.plain(), "[{]?([0-9a-fA]{4}-?){8}[}]?"),
        ];
        prop::sample::select(kinds).prop_flat_map(|(column_type, texts)| (Just(column_type), texts))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]
        #[test]
        fn own_forms_are_those_of_pg((column_type, text) in typed_texts()) {
            let (oid, settings) = (column_type.pg_type.oid(), FormatSettings::default());
            let ours = parse(&text.clone().into(), column_type, &settings).map(|datum| {
                let (mut shown, mut sent) = (String::new(), bytes::BytesMut::new());
                format(&datum, column_type, &settings, &mut shown);
                binary::send(&datum, column_type, &settings, &mut sent).unwrap();
                (shown, sent.to_vec(), values::value(&datum, column_type).map(|value| format!("{value:?}")).ok())
            });
            let theirs = opaque::input(&text.into(), column_type, &settings).map(|value| {
                let shown = pg::io::output(oid, &value, &pg::SessionSnapshot::default()).unwrap().unwrap();
                (shown, pg::io::send(oid, &value).unwrap(), Some(format!("{value:?}")))
            });
            prop_assert_eq!(ours.map_err(|error| error.sqlstate), theirs.map_err(|error| error.sqlstate));
        }
    }

    #[test]
    fn values_and_refusals_are_postgresqls() {
        assert_eq!(round(" 42 ", PgType::Int4).unwrap(), "42");
        assert_eq!(round("+42", PgType::Int4).unwrap(), "42");
        assert_eq!(round("40000", PgType::Int2), Err("22003"));
        assert_eq!(round("4x", PgType::Int8), Err("22P02"));
        assert_eq!(round("", PgType::Int4), Err("22P02"));
        assert_eq!(round("YE", PgType::Bool).unwrap(), "t");
        assert_eq!(round("o", PgType::Bool), Err("22P02"));
        assert_eq!(round("\\xDEad be", PgType::Bytea).unwrap(), "\\xdeadbe");
        assert_eq!(round("a\\\\\\001", PgType::Bytea).unwrap(), "\\x615c01");
        assert_eq!(round("{A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11}", PgType::Uuid).unwrap().len(), 36);
        assert_eq!(round("a0ee", PgType::Uuid), Err("22P02"));

        let char_4 = ColumnType::characters(PgType::Bpchar, 4).unwrap();
        assert_eq!(round("ab", char_4).unwrap(), "ab  ");
        assert_eq!(round("abcd   ", char_4).unwrap(), "abcd");
        assert_eq!(round("abcde", char_4), Err("22001"));

        let varchar_3 = ColumnType::characters(PgType::Varchar, 3).unwrap();
        assert_eq!(round("äöü ", varchar_3).unwrap(), "äöü");
        assert_eq!(round("a\0b", PgType::Text), Err("22021"));
        assert_eq!(round("1234.565", ColumnType::numeric(8, 2).unwrap()).unwrap(), "1234.57");
    }
}
