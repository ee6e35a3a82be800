//! The functions that statements call after their collations were applied. All but the marker take the id of a collator
//! as their last argument.

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin::ProcRow;
use rupg_types::{Value, oid};

use crate::{
    collation::{Collator, KEY_FUNCTION, Provider},
    oids::PG_CATALOG,
    parse::{collate, json_subscripts, parsed::not_yet},
};

/// The made-up `pg_proc.oid` of the marker that stands for a COLLATE clause. It returns its first argument.
pub(super) const MARKER: u32 = KEY_FUNCTION + 1;
/// The made-up oids of the functions that compute [`Collator::prefixed`] and [`Collator::unprefixed`].
pub(super) const PREFIXED: u32 = KEY_FUNCTION + 2;
pub(super) const UNPREFIXED: u32 = KEY_FUNCTION + 3;
/// The made-up oids of NULLIF, `lower` and `upper` under a collator.
pub(super) const NULL_IF: u32 = KEY_FUNCTION + 4;
pub(super) const LOWER: u32 = KEY_FUNCTION + 5;
pub(super) const UPPER: u32 = KEY_FUNCTION + 6;
/// The made-up oid of the function that fails with 0A000 and its argument as the message.
pub(super) const REFUSAL: u32 = KEY_FUNCTION + 7;

type Body = fn(&Call<'_>, &[Value]) -> Result<Value>;

/// The oid, the name that EXPLAIN shows, and the implementation of each function.
const FUNCTIONS: [(u32, &str, Body); 8] = [
    (KEY_FUNCTION, "collation_key", |call, all| unary(all, |own, value| own.keyed(value, is_padded(call)))),
    (MARKER, collate::MARKER, |_, all| Ok(all.first().cloned().unwrap_or(Value::Null))),
    (PREFIXED, "with_sort_key", |call, all| unary(all, |own, value| own.prefixed(value, is_padded(call)))),
    (UNPREFIXED, "without_sort_key", |_, all| unary(all, Collator::unprefixed)),
    (NULL_IF, "nullif", null_if),
    (LOWER, "lower", |_, all| change_case(all, false)),
    (UPPER, "upper", |_, all| change_case(all, true)),
    (REFUSAL, "refusal", |_, all| {
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, all.first().and_then(Value::as_str).unwrap_or_default()))
    }),
];

/// Returns the implementation of the function with this made-up oid.
pub(crate) fn body(function: u32) -> Option<Body> {
    FUNCTIONS.get(function.checked_sub(KEY_FUNCTION)? as usize).map(|(_, _, body)| *body)
}

/// Returns the `pg_proc` rows of the functions, with `offset` added to their oids. Only the marker is in a schema.
pub(crate) fn rows(offset: u32, lang: u32) -> impl Iterator<Item = ProcRow> {
    FUNCTIONS.into_iter().map(move |(function, name, _)| ProcRow {
        oid: offset + function,
        name,
        namespace: if function == MARKER { PG_CATALOG } else { 0 },
        strict: function != NULL_IF,
        leakproof: function == KEY_FUNCTION,
        nargs: 2,
        rettype: oid::ANYCOMPATIBLE,
        argtypes: &[oid::ANYCOMPATIBLE, oid::TEXT],
        ..json_subscripts::row(offset, lang)
    })
}

fn is_padded(call: &Call<'_>) -> bool {
    call.args.first().is_some_and(|of| Collator::is_padded(*of))
}

fn collator(arguments: &[Value]) -> Result<Collator> {
    arguments.last().and_then(Collator::of_argument).ok_or_else(|| Error::internal("a call without its collator"))
}

fn unary(arguments: &[Value], compute: impl Fn(Collator, &Value) -> Value) -> Result<Value> {
    Ok(compute(collator(arguments)?, arguments.first().unwrap_or(&Value::Null)))
}

fn null_if(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([left, right, _], collator) = (arguments, collator(arguments)?) else { return Ok(Value::Null) };
    let is_equal = collator.keyed(left, is_padded(call)) == collator.keyed(right, is_padded(call));
    Ok(if is_equal { Value::Null } else { left.clone() })
}

/// Returns true if `lower` and `upper` do more under this collator than map one letter to another.
pub(super) fn has_own_cases(collator: Collator) -> bool {
    collator.definition().is_some_and(|own| own.provider == Provider::Icu || matches!(own.language(), "tr" | "az"))
}

/// Implements `lower` and `upper` with Unicode's full case mappings, under which ß becomes SS.
fn change_case(arguments: &[Value], to_upper: bool) -> Result<Value> {
    let Some(text) = arguments.first().and_then(Value::as_str) else { return Ok(Value::Null) };
    Ok(Value::Text(match (collator(arguments)?.definition().map_or("", |own| own.language()), to_upper) {
        ("tr" | "az", true) => text.replace('i', "İ").to_uppercase(),
        ("tr" | "az", false) => text.replace('İ', "i").replace('I', "ı").to_lowercase(),
        ("lt", _)
            if text.contains(['Ì', 'Í', 'Ĩ']) || text.contains(|mark| ('\u{300}'..='\u{36f}').contains(&mark)) =>
        {
            return Err(not_yet("the case of accented letters under a Lithuanian collation"));
        }
        ("el", true) if !text.is_ascii() => return Err(not_yet("upper() under a Greek collation")),
        (_, true) => text.to_uppercase(),
        (_, false) => text.to_lowercase(),
    }))
}
