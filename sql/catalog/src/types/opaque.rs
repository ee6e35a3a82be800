//! Opaque values: values of the types that have no native `Datum` variant. Pure logic, without I/O.
//!
//! Such a value is a [`Datum::Other`] holding its [stored form](pg::stored), in rows and in Arrow columns. Except for
//! enums, that is PostgreSQL's binary format (`typsend`).
//! The crate `pg` encodes and decodes it, and `pg::eval` evaluates expressions over it.

use std::sync::Arc;

use bytes::Bytes;
use pg::{Value, interrupt::shielded};

use super::{ColumnType, Datum, FormatSettings, PgType, Text, values};
use crate::error::{SqlError, SqlResult};

/// Converts a session's format settings to the form (`SessionSnapshot`) that the type input and output functions of the
/// crate `pg` take.
pub fn session_snapshot(settings: &FormatSettings) -> pg::SessionSnapshot {
    let now = values::to_epoch(settings.now_us);
    let mut session_snapshot = pg::SessionSnapshot {
        zone: settings.time_zone.clone(),
        date_format: settings.date_format,
        interval_style: settings.interval_style,
        extra_float_digits: settings.extra_float_digits,
        bytea_escape: settings.bytea_escape,
        text_search: Arc::clone(&settings.text_search),
        extensions: Arc::clone(&settings.extensions),
        user: settings.user.clone(),
        transaction_start: now,
        clock: settings.clock.clone(),
        ..pg::SessionSnapshot::default()
    };

    if let Some(schemas) = &settings.search_path {
        session_snapshot.schemas = schemas.to_vec();
        session_snapshot.user.has_search_path = true;
    }
    session_snapshot
}

/// Runs the type's input function with its modifier. Fails with 0A000 for a relative time such as `'now'` if the
/// current time is unknown.
pub fn input(text: &Text, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Value> {
    let ColumnType { pg_type, type_mod } = column_type;
    let has_word = || text.as_str().bytes().any(|byte| byte.is_ascii_alphabetic());
    if settings.now_us == 0 && pg_type.row().category == 'D' && has_word() {
        let text = text.as_str().to_lowercase();
        if let Some(word) = ["now", "today", "tomorrow", "yesterday"].iter().find(|word| text.contains(**word)) {
            return Err(SqlError::unsupported(format!("the time '{word}' in this place")));
        }
    }

    let session_snapshot = session_snapshot(settings);
    let value = pg::io::input(pg_type.oid(), type_mod, text.as_str(), &session_snapshot)?;
    check_domain(pg_type.oid(), &value, &session_snapshot)?;
    Ok(value)
}

/// Checks an input value against the domains of the type `oid`. Fails with 23514 or 23502 for a violation, or with the
/// error of a CHECK's expression, which has `is_from_domain_check` set.
pub fn check_domain(oid: u32, value: &Value, session_snapshot: &pg::SessionSnapshot) -> SqlResult<()> {
    let violation = pg::io::domain_violation(oid, value, session_snapshot).map_err(SqlError::of_domain_check)?;
    violation.map_or(Ok(()), |error| Err(SqlError::from(error)))
}

/// Parses text into an opaque datum, which holds the value's stored form.
pub fn parse(text: &Text, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Datum> {
    let value = input(text, column_type, settings)?;
    Ok(Datum::Other(pg::stored::encode(column_type.pg_type.oid(), &value)?.into()))
}

/// Validates a value in binary format, and returns it as an opaque datum.
pub fn receive(bytes: &Bytes, column_type: ColumnType, session_snapshot: &pg::SessionSnapshot) -> SqlResult<Datum> {
    let ColumnType { pg_type, type_mod } = column_type;
    let value = pg::io::receive_from_client(pg_type.oid(), type_mod, bytes, session_snapshot)?;
    check_domain(pg_type.oid(), &value, session_snapshot)?;
    Ok(Datum::Other(pg::stored::encode(pg_type.oid(), &value)?.into()))
}

/// Appends the text of an opaque value. Bytes that are invalid for the type, which should not occur, are shown as is.
pub fn format(bytes: &Bytes, pg_type: PgType, settings: &FormatSettings, out: &mut String) {
    if let Some(text) = values::stored_text(bytes, pg_type) {
        return out.push_str(text);
    }

    let session_snapshot = session_snapshot(settings);
    let text = values::opaque_value(bytes, pg_type)
        .and_then(|value| Ok(shielded(|| pg::io::output(pg_type.oid(), &value, &session_snapshot))?));
    match text {
        Ok(text) => out.push_str(&text.unwrap_or_default()),
        Err(_) => out.push_str(&String::from_utf8_lossy(bytes)),
    }
}

/// Like [`format`], but fails with 53200 or 54000 if the text is too long, and with 57014 after a cancel.
pub(super) fn try_format(bytes: &Bytes, pg_type: PgType, settings: &FormatSettings, out: &mut String) -> SqlResult<()> {
    if let Some(text) = values::stored_text(bytes, pg_type) {
        out.push_str(text);
        return Ok(());
    }

    let value = values::opaque_value(bytes, pg_type)?;
    let text = pg::io::output(pg_type.oid(), &value, &session_snapshot(settings))?.unwrap_or_default();
    // The caller copies the text once more, into its message.
    pg::interrupt::allocate(2 * text.len())?;
    out.push_str(&text);
    Ok(())
}

/// Coerces a value to the type modifier of `to`, a type without its own `Datum` variant. Formats the value as text, and
/// parses that text with the modifier.
pub fn fit(datum: Datum, to: ColumnType) -> SqlResult<Datum> {
    let settings = FormatSettings::default();
    let mut text = String::new();
    super::text::format(&datum, to.pg_type.plain(), &settings, &mut text);
    parse(&Text::from(text), to, &settings)
}
