//! Rejects numbers with underscores or in other bases (`1_000`, `0x1F`). PostgreSQL 16 added them and the rupg library
//! accepts them, but PostgreSQL 15 does not.
//!
//! Also rejects infinite intervals, and `+infinity` as a date or a timestamp.

use rupg_analyze::types;
use rupg_common::{Error, Result, SqlState};
use rupg_func::Session;
use rupg_sql::{
    nodes::{CreateFunctionStmt, Node},
    token,
};
use rupg_types::oid;

use crate::parse::{
    row_text::{fields, split_row},
    tokens::Tokens,
};

const INFINITY: &str = "infinity";

/// Returns whether the text has a digit before an underscore, or one of the prefixes `0x`, `0o` and `0b`.
fn has_newer_syntax(text: &str) -> bool {
    let is_later = |pair: &[u8]| {
        matches!((pair[0], pair[1].to_ascii_lowercase()), (b'0'..=b'9', b'_') | (b'0', b'x' | b'o' | b'b'))
    };
    text.as_bytes().windows(2).any(is_later)
}

/// Fails with 42601 if a statement has a numeric constant in PostgreSQL 16's syntax.
pub(crate) fn check_constants(text: &str) -> Result<()> {
    let tokens = if has_newer_syntax(text) { Tokens::new(text).all } else { Vec::new() };
    let mut numbers = tokens.iter().filter(|found| matches!(found.kind, token::ICONST | token::FCONST));
    numbers.find(|number| has_newer_syntax(&text[number.start..number.end])).map_or(Ok(()), |number| {
        let message = format!("trailing junk after numeric literal at or near \"{}\"", &text[number.start..number.end]);
        Err(Error::new(SqlState::SYNTAX_ERROR, message).at(number.start))
    })
}

/// Applies [`check_constants`] to the body of a new SQL function, if it is given as a string.
pub(crate) fn check_body(create: &CreateFunctionStmt) -> Result<()> {
    let option = |name: &str| {
        create.options.iter().flatten().find_map(|option| match option {
            Node::DefElem(option) if option.defname.as_deref() == Some(name) => option.arg.as_ref(),
            _ => None,
        })
    };
    match (option("language"), option("as")) {
        (Some(Node::String(language)), Some(Node::List(parts))) if language.eq_ignore_ascii_case("sql") => {
            let Some(Some(Node::String(body))) = parts.first() else { return Ok(()) };
            check_constants(body).map_err(|error| error.with_position(None))
        }
        _ => Ok(()),
    }
}

fn is_number(type_oid: u32) -> bool {
    matches!(type_oid, oid::INT2 | oid::INT4 | oid::INT8 | oid::NUMERIC | oid::OID)
}

/// The type of the elements of an array, or of the bounds of a range or multirange.
fn part_type(type_oid: u32) -> Option<u32> {
    let parts = [
        types::element(type_oid),
        types::range_subtype(type_oid),
        types::range_subtype(types::multirange_range(type_oid)),
    ];
    parts.into_iter().find(|part| *part != 0).map(types::base)
}

/// Returns whether the text form of this type may contain numbers or intervals, which must be checked for syntax that
/// PostgreSQL 15 rejects.
pub(crate) fn may_contain_numbers(type_oid: u32) -> bool {
    is_number(type_oid)
        || type_oid == oid::INTERVAL
        || types::is_complex(type_oid)
        || part_type(type_oid).is_some_and(may_contain_numbers)
}

/// Checks the text input of one scalar value. Fails with 22P02 for a number in PostgreSQL 16's syntax, and with 22007
/// for an infinity that PostgreSQL 15 rejects.
pub(crate) fn check_number(type_oid: u32, text: &str) -> Result<()> {
    if is_number(type_oid) && has_newer_syntax(text) {
        let message = format!("invalid input syntax for type {}: \"{text}\"", rupg_types::format_type(type_oid));
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
    }
    let (name, word) = match type_oid {
        oid::INTERVAL => ("interval", Some(text.trim().trim_start_matches(['+', '-']))),
        oid::DATE => ("date", text.trim().strip_prefix('+')),
        oid::TIMESTAMP => ("timestamp", text.trim().strip_prefix('+')),
        oid::TIMESTAMPTZ => ("timestamp with time zone", text.trim().strip_prefix('+')),
        _ => return Ok(()),
    };
    if word.is_some_and(|word| word.eq_ignore_ascii_case(INFINITY)) {
        let message = format!("invalid input syntax for type {name}: \"{text}\"");
        return Err(Error::new(SqlState::INVALID_DATETIME_FORMAT, message));
    }
    Ok(())
}

/// Applies `check_number` to all scalars in an array, a range, a row or a domain. Malformed text is left for the input
/// function to report.
pub(crate) fn check_input(type_oid: u32, text: &str, session: &dyn Session) -> Result<()> {
    let is_infinity = |word: &[u8]| word.eq_ignore_ascii_case(INFINITY.as_bytes());
    if !has_newer_syntax(text) && !text.as_bytes().windows(INFINITY.len()).any(is_infinity) {
        return Ok(());
    }
    let base_oid = types::base(type_oid);
    match part_type(base_oid) {
        Some(part) if part_type(part).is_none() && !types::is_complex(part) => {
            text.split(|sign| "{}[](),\" ".contains(sign)).try_for_each(|number| check_number(part, number))
        }
        Some(part) => {
            let array = rupg_types::array_in(text, b',', true, |item| Ok(item.to_owned()));
            array.iter().flat_map(|array| &array.values).flatten().try_for_each(|item| check_input(part, item, session))
        }
        None if types::is_complex(base_oid) => (fields(base_oid, session).zip(split_row(text).unwrap_or_default()))
            .try_for_each(|(field, text)| check_input(field.ty, &text.unwrap_or_default(), session)),
        None => check_number(base_oid, text),
    }
}
