//! Opaque values: those of types that FlareDB has no representation of its own for. PURE.
//!
//! Such a value is [`Datum::Other`]: PostgreSQL's binary form (`typsend`), in rows on disk, in Arrow columns and on the wire alike. The
//! crate `pg` reads and writes it. Expressions over it are computed by `pg::eval`.

use std::sync::Arc;

use bytes::Bytes;
use pg::Value;

use super::{ColumnType, Datum, FormatSettings, PgType, Text, values};
use crate::error::{SqlError, SqlResult};

/// What `pg` may know of a session that shows values this way.
pub fn facts(settings: &FormatSettings) -> pg::Facts {
    let now = values::to_epoch(settings.now_us);
    let mut facts = pg::Facts {
        zone: settings.time_zone.clone(),
        date_format: settings.date_format,
        interval_style: settings.interval_style,
        extra_float_digits: settings.extra_float_digits,
        bytea_escape: settings.bytea_escape,
        text_search: settings.text_search,
        extensions: Arc::clone(&settings.extensions),
        user: settings.user.clone(),
        transaction_start: now,
        clock: settings.clock.clone(),
        ..pg::Facts::default()
    };
    if let Some(schemas) = &settings.search_path {
        (facts.schemas, facts.user.has_search_path) = (schemas.to_vec(), true);
    }
    facts
}

/// The input function, with the type's modifier. 0A000 for a time that hangs on the present, where that is not known.
pub fn input(text: &Text, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Value> {
    let ColumnType { pg_type, type_mod } = column_type;
    let has_word = || text.as_str().bytes().any(|byte| byte.is_ascii_alphabetic());
    if settings.now_us == 0 && pg_type.row().category == 'D' && has_word() {
        let text = text.as_str().to_lowercase();
        if let Some(word) = ["now", "today", "tomorrow", "yesterday"].iter().find(|word| text.contains(**word)) {
            return Err(SqlError::unsupported(format!("the time '{word}' in this place")));
        }
    }
    let facts = facts(settings);
    let value = pg::io::input(pg_type.oid(), type_mod, text.as_str(), &facts)?;
    pg::io::check_domain(pg_type.oid(), &value, &facts)?;
    Ok(value)
}

/// The input function.
pub fn parse(text: &Text, column_type: ColumnType, settings: &FormatSettings) -> SqlResult<Datum> {
    let value = input(text, column_type, settings)?;
    Ok(Datum::Other(pg::io::send(column_type.pg_type.oid(), &value)?.into()))
}

/// The receive function: checks the bytes.
pub fn receive(bytes: &Bytes, column_type: ColumnType, facts: &pg::Facts) -> SqlResult<Datum> {
    let ColumnType { pg_type, type_mod } = column_type;
    let value = pg::io::receive(pg_type.oid(), type_mod, bytes, facts)?;
    pg::io::check_domain(pg_type.oid(), &value, facts)?;
    Ok(Datum::Other(pg::io::send(pg_type.oid(), &value)?.into()))
}

/// The output function. Bytes that are none of the type's, which nothing here makes, are shown as they are.
pub fn format(bytes: &Bytes, pg_type: PgType, settings: &FormatSettings, out: &mut String) {
    if let Some(text) = values::stored_text(bytes, pg_type) {
        return out.push_str(text);
    }
    let facts = facts(settings);
    let shown = pg::io::receive(pg_type.oid(), super::NO_TYPE_MOD, bytes, &facts)
        .and_then(|value| pg::io::output(pg_type.oid(), &value, &facts));
    match shown {
        Ok(text) => out.push_str(&text.unwrap_or_default()),
        Err(_) => out.push_str(&String::from_utf8_lossy(bytes)),
    }
}

/// The output function for a datum of another representation.
pub fn output(datum: &Datum, column_type: ColumnType, settings: &FormatSettings, out: &mut String) {
    let oid = column_type.pg_type.oid();
    let shown = values::value(datum, column_type).and_then(|value| Ok(pg::io::output(oid, &value, &facts(settings))?));
    debug_assert!(shown.is_ok());
    out.push_str(&shown.ok().flatten().unwrap_or_default());
}

/// A value as one of `to`, which is opaque: what its modifier wants is done by the input function.
pub fn fit(datum: Datum, to: ColumnType) -> SqlResult<Datum> {
    let settings = FormatSettings::default();
    let mut text = String::new();
    super::text::format(&datum, to.pg_type.plain(), &settings, &mut text);
    parse(&Text::from(text), to, &settings)
}
