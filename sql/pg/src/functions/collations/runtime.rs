//! The functions that statements call after their collations were applied. Most take a collator as their last argument.

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Value, oid};

use super::substrings;
use crate::{
    collation::{Collator, KEY_FUNCTION, PREFIX_FUNCTION},
    extensions::base_type,
    functions::collations::values::TextComparison,
    oids::OWN_FUNCTIONS,
};

/// The made-up `pg_proc.oid` of the function that computes [`Collator::strip_key_prefixes`].
pub(super) const UNPREFIXED: u32 = KEY_FUNCTION + 2;
/// The made-up oids of NULLIF, GREATEST and LEAST under a nondeterministic collation.
pub(super) const NULL_IF: u32 = KEY_FUNCTION + 4;
pub(super) const GREATEST: u32 = KEY_FUNCTION + 5;
pub(super) const LEAST: u32 = KEY_FUNCTION + 6;
/// The made-up oid of the function that fails unless its first argument is NULL. The second one is the message.
pub(super) const REFUSAL: u32 = KEY_FUNCTION + 7;
/// The made-up oid of the function that is like [`REFUSAL`], but fails with 42P22 instead of 0A000.
pub(super) const CONFLICT: u32 = KEY_FUNCTION + 8;
/// The made-up oids of the functions that search in a text under a nondeterministic collation.
const LIKE: u32 = KEY_FUNCTION + 10;
const NOT_LIKE: u32 = KEY_FUNCTION + 11;
const POSITION: u32 = KEY_FUNCTION + 12;
const REPLACE: u32 = KEY_FUNCTION + 13;
const SPLIT_PART: u32 = KEY_FUNCTION + 14;
const STRING_TO_ARRAY: u32 = KEY_FUNCTION + 15;

type Implementation = fn(&Call<'_>, &[Value]) -> Result<Value>;
/// Computes a function from its two arguments and its result type. Returns `None` if the [`Implementation`] must do it.
type FastImplementation = fn(&Value, &Value, u32) -> Option<Value>;

/// The oid, the name that EXPLAIN shows, and the implementation of each function.
const FUNCTIONS: [(u32, &str, Implementation); 14] = [
    (KEY_FUNCTION, "collation_key", |call, all| call_unary(call, all, Collator::to_sort_key_value)),
    (PREFIX_FUNCTION, "with_sort_key", |call, all| call_unary(call, all, Collator::add_key_prefixes)),
    (UNPREFIXED, "without_sort_key", |call, all| call_unary(call, all, Collator::strip_key_prefixes)),
    (NULL_IF, "nullif", null_if),
    (GREATEST, "greatest", |call, all| greatest_or_least(call, all, <[u8]>::gt)),
    (LEAST, "least", |call, all| greatest_or_least(call, all, <[u8]>::lt)),
    (REFUSAL, "refusal", |_, all| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message_argument(all)))),
    (CONFLICT, "collation_conflict", |_, all| Err(indeterminate_error(message_argument(all)))),
    (LIKE, "like", substrings::like::<true>),
    (NOT_LIKE, "notlike", substrings::like::<false>),
    (POSITION, "strpos", substrings::position),
    (REPLACE, "replace", substrings::replace),
    (SPLIT_PART, "split_part", substrings::split_part),
    (STRING_TO_ARRAY, "string_to_array", substrings::string_to_array),
];

/// Returns the made-up oid of the function that stands for a built-in one under a nondeterministic collation.
pub(super) fn nondeterministic_search(name: &str) -> Option<u32> {
    Some(match name {
        "textlike" | "namelike" | "bpcharlike" | "like" => LIKE,
        "textnlike" | "namenlike" | "bpcharnlike" | "notlike" => NOT_LIKE,
        "strpos" | "position" => POSITION,
        "replace" => REPLACE,
        "split_part" => SPLIT_PART,
        "string_to_array" => STRING_TO_ARRAY,
        _ => return None,
    })
}

/// Returns the implementation of the function with this made-up oid.
pub(crate) fn implementation(function: u32) -> Option<Implementation> {
    FUNCTIONS.iter().find(|(oid, ..)| *oid == function).map(|(_, _, body)| *body)
}

/// Returns a faster implementation of a function that runs for each row, if its first argument has the type `type_oid`.
pub(crate) fn fast_path(function: u32, type_oid: u32) -> Option<FastImplementation> {
    match (function.checked_sub(OWN_FUNCTIONS)?, type_oid) {
        (KEY_FUNCTION, oid::TEXT | oid::VARCHAR) => {
            Some(|text, id, _| Collator::from_argument(id)?.checked_key(text.as_str()?).ok().map(Value::Bytea))
        }
        (PREFIX_FUNCTION, oid::TEXT | oid::VARCHAR) => {
            Some(|text, id, _| Collator::from_argument(id)?.add_key_prefixes(text, TextComparison::Plain).ok())
        }
        _ => None,
    }
}

/// Returns the error 42P22 with this message.
pub(crate) fn indeterminate_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INDETERMINATE_COLLATION, message.into())
        .with_hint("Use the COLLATE clause to set the collation explicitly.")
}

fn message_argument(arguments: &[Value]) -> &str {
    arguments.last().and_then(Value::as_str).unwrap_or_default()
}

/// Returns how the texts in the values of a type are compared.
pub(crate) fn text_form(type_oid: u32) -> TextComparison {
    if base_type::find_through_arrays(type_oid).is_some() {
        TextComparison::Caseless
    } else {
        TextComparison::for_type(type_oid)
    }
}

fn argument_text_form(call: &Call<'_>) -> TextComparison {
    call.args.first().copied().map_or(TextComparison::Plain, text_form)
}

fn collator_argument(arguments: &[Value]) -> Result<Collator> {
    arguments.last().and_then(Collator::from_argument).ok_or_else(|| Error::internal("a call without its collator"))
}

fn call_unary(
    call: &Call<'_>,
    arguments: &[Value],
    compute: fn(Collator, &Value, TextComparison) -> Result<Value>,
) -> Result<Value> {
    compute(collator_argument(arguments)?, arguments.first().unwrap_or(&Value::Null), argument_text_form(call))
}

fn null_if(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([left, right, _], collator) = (arguments, collator_argument(arguments)?) else { return Ok(Value::Null) };
    let is_equal = collator.to_sort_key_value(left, argument_text_form(call))?
        == collator.to_sort_key_value(right, argument_text_form(call))?;
    Ok(if is_equal { Value::Null } else { left.clone() })
}

/// Returns the first of the texts that no other one `beats`.
fn greatest_or_least(call: &Call<'_>, arguments: &[Value], beats: fn(&[u8], &[u8]) -> bool) -> Result<Value> {
    let collator = collator_argument(arguments)?;
    let mut best = None::<(Vec<u8>, &Value)>;
    for value in &arguments[..arguments.len() - 1] {
        if let Value::Bytea(key) = collator.to_sort_key_value(value, argument_text_form(call))?
            && best.as_ref().is_none_or(|(best_key, _)| beats(&key, best_key))
        {
            best = Some((key, value));
        }
    }
    Ok(best.map_or(Value::Null, |(_, value)| value.clone()))
}
