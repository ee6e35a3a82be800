//! Regular expressions, LIKE and SIMILAR TO, on the crate `regexp`.
//!
//! A kernel for texts finds the [`CharacterRules`] of its collation behind the arguments that the user wrote. The
//! kernels for `name` get none, and follow that type's collation "C".

mod functions;
pub(crate) mod like_regex;

use regexp::{Locale, Options, Pattern};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::Value;

use super::{Cost, Entry};
use crate::{functions::collations::CharacterRules, interrupt};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::own("textregexeq", |_, all| text_operator(all, false).map(Value::Bool)),
    Entry::own("textregexne", |_, all| text_operator(all, false).map(negated)),
    Entry::own("texticregexeq", |_, all| text_operator(all, true).map(Value::Bool)),
    Entry::own("texticregexne", |_, all| text_operator(all, true).map(negated)),
    Entry::own("nameregexeq", |_, all| name_operator(all, false).map(Value::Bool)),
    Entry::own("nameregexne", |_, all| name_operator(all, false).map(negated)),
    Entry::own("nameicregexeq", |_, all| name_operator(all, true).map(Value::Bool)),
    Entry::own("nameicregexne", |_, all| name_operator(all, true).map(negated)),
    Entry::own("textregexsubstr", functions::substring),
    Entry::own("substring", functions::substring_similar),
    Entry::own("regexp_like regexp_like_no_flags", functions::like),
    Entry::own("regexp_count regexp_count_no_flags regexp_count_no_start", functions::count),
    Entry::own("regexp_match regexp_match_no_flags", functions::first_match),
    Entry::own_set("regexp_matches regexp_matches_no_flags", functions::matches),
    Entry::own("regexp_split_to_array regexp_split_to_array_no_flags", functions::split_to_array),
    Entry::own_set("regexp_split_to_table regexp_split_to_table_no_flags", functions::split_to_table),
    Entry::own(
        "regexp_instr regexp_instr_no_subexpr regexp_instr_no_flags regexp_instr_no_endoption regexp_instr_no_n
         regexp_instr_no_start",
        functions::instr,
    ),
    Entry::own(
        "regexp_substr regexp_substr_no_subexpr regexp_substr_no_flags regexp_substr_no_n regexp_substr_no_start",
        functions::substr,
    ),
    Entry::own(
        "textregexreplace textregexreplace_noopt textregexreplace_extended textregexreplace_extended_no_flags
         textregexreplace_extended_no_n",
        functions::replace,
    ),
    Entry::own("textlike namelike bytealike", |_, all| like_operator(all).map(Value::Bool)),
    Entry::own("textnlike namenlike byteanlike", |_, all| like_operator(all).map(negated)),
    Entry::own("texticlike", |_, all| text_ilike(all).map(Value::Bool)),
    Entry::own("texticnlike", |_, all| text_ilike(all).map(negated)),
    Entry::own("nameiclike", |_, all| name_ilike(all).map(Value::Bool)),
    Entry::own("nameicnlike", |_, all| name_ilike(all).map(negated)),
    // Each character becomes at most three, in a text that grows by doubling.
    Entry::cost(Cost::Linear(6), "similar_escape similar_to_escape_1 similar_to_escape_2"),
    Entry::cost(Cost::Linear(4), "like_escape like_escape_bytea"),
    Entry::cost(Cost::Checked, "match_array"),
];

/// Returns true if the first two arguments of the built-in function with this oid are a text and a regular expression.
pub(crate) fn takes_regex(function: u32) -> bool {
    let is_operator = matches!(function, 1238 | 1239 | 1254 | 1256 | 1656..=1659);
    // `substring`, and the functions `regexp_…`.
    is_operator || matches!(function, 2073 | 2284 | 2285 | 2763..=2768 | 3396 | 3397 | 6251..=6269)
}

/// Computes `~`, or with `ignores_case` `~*`.
pub(crate) fn is_match(text: &str, pattern: &str, locale: Locale, ignores_case: bool) -> Result<bool> {
    let plain = Options::new(locale);
    let options = if ignores_case { plain.ignoring_case() } else { plain };
    Pattern { source: pattern, options, check }.is_match(text).map_err(sql_error)
}

/// Computes LIKE.
pub(crate) fn is_like(text: &str, pattern: &str) -> Result<bool> {
    regexp::is_like(text, pattern, check).map_err(sql_error)
}

/// Computes ILIKE.
pub(crate) fn is_ilike(text: &str, pattern: &str, locale: Locale) -> Result<bool> {
    regexp::is_like_caseless(text, pattern, locale, check).map_err(sql_error)
}

fn text_operator(arguments: &[Value], ignores_case: bool) -> Result<bool> {
    let (text, pattern) = operands(arguments)?;
    is_match(text, pattern, locale_of(CharacterRules::split_off(arguments).1), ignores_case)
}

fn name_operator(arguments: &[Value], ignores_case: bool) -> Result<bool> {
    let (text, pattern) = operands(arguments)?;
    is_match(text, pattern, Locale::Ascii, ignores_case)
}

fn like_operator(arguments: &[Value]) -> Result<bool> {
    if let [Value::Bytea(bytes), Value::Bytea(pattern)] = arguments {
        return regexp::is_like_bytes(bytes, pattern, check).map_err(sql_error);
    }
    let (text, pattern) = operands(arguments)?;
    is_like(text, pattern)
}

fn text_ilike(arguments: &[Value]) -> Result<bool> {
    let (text, pattern) = operands(arguments)?;
    match CharacterRules::split_off(arguments).1 {
        CharacterRules::Of(collator) => {
            interrupt::allocate(3 * (text.len() + pattern.len()))?;
            is_like(&collator.lower(text)?, &collator.lower(pattern)?)
        }
        rules => is_ilike(text, pattern, locale_of(rules)),
    }
}

fn name_ilike(arguments: &[Value]) -> Result<bool> {
    let (text, pattern) = operands(arguments)?;
    is_ilike(text, pattern, Locale::Ascii)
}

fn negated(truth: bool) -> Value {
    Value::Bool(!truth)
}

fn operands(arguments: &[Value]) -> Result<(&str, &str)> {
    match arguments {
        [Value::Text(text), Value::Text(pattern), ..] => Ok((text, pattern)),
        _ => Err(Error::internal("a match without its text or its pattern")),
    }
}

fn locale_of(rules: CharacterRules) -> Locale {
    match rules {
        CharacterRules::Ascii => Locale::Ascii,
        CharacterRules::Of(collator) if collator.follows_unicode() => Locale::Icu,
        // A regular expression is told of no other collator.
        CharacterRules::Of(_) => Locale::Builtin,
        CharacterRules::Unicode => Locale::Libc,
    }
}

/// Evaluates `text op ANY (patterns)` or `text op ALL (patterns)`. The arguments are the text, the array, the oid of
/// the operator's function, a flag that is true for ANY, and the rules of the collation.
pub(crate) fn match_array(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [text, Value::Array(patterns), Value::Oid(function), Value::Bool(any), rules @ ..] = arguments else {
        return Ok(Value::Null);
    };

    interrupt::allocate(text.as_str().map_or(0, str::len))?;
    let operator = super::body(*function);
    let mut operands = [&[Value::Null, Value::Null], rules].concat();
    operands[0] = text.clone();

    let mut result = Value::Bool(!any);
    for pattern in &patterns.values {
        interrupt::step(8)?;
        let Some(pattern) = pattern.as_ref().filter(|_| !text.is_null()) else {
            result = Value::Null;
            continue;
        };

        operands[1] = pattern.clone();
        if operator.call(call, &operands)? == Value::Bool(*any) {
            return Ok(Value::Bool(*any));
        }
    }
    Ok(result)
}

/// Passes the work and the memory of a match on to the running statement.
fn check(steps: usize, bytes: usize) -> std::result::Result<(), Box<dyn std::error::Error + Send + Sync>> {
    interrupt::step(steps)?;
    Ok(interrupt::allocate(bytes)?)
}

fn sql_error(error: regexp::Error) -> Error {
    match error {
        regexp::Error::Invalid(reason) => {
            pg_error!(INVALID_REGULAR_EXPRESSION, "invalid regular expression: {reason}")
        }
        regexp::Error::TrailingEscape => {
            pg_error!(INVALID_ESCAPE_SEQUENCE, "LIKE pattern must not end with escape character")
        }
        regexp::Error::ResultTooLarge => {
            pg_error!(PROGRAM_LIMIT_EXCEEDED, "string buffer exceeds maximum allowed length (1073741823 bytes)")
        }
        regexp::Error::Interrupted(cause) => match cause.downcast::<Error>() {
            Ok(error) => *error,
            Err(other) => Error::internal(other.to_string()),
        },
    }
}
