//! The order of `jsonb` values (manual, 8.14.4), and containment (8.14.3).

use std::{cmp::Ordering, collections::HashSet};

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::Value;

use super::{
    document::{Document, Event, Kind, Node},
    read::HASHED_KEY_BYTES,
    text_argument,
};
use crate::{
    functions::jsonb_index::{self, JsonbText},
    interrupt,
    stack::{MAX_PARSE_DEPTH, too_deep},
};

/// So many scalars are searched in an array one by one. For more, the array's scalars are hashed.
const MAX_SEARCHED_SCALARS: usize = 8;

/// Compares the two arguments.
pub(super) fn order(arguments: &[Value]) -> Result<Ordering> {
    let left = text_argument(arguments, 0)?;
    let right = text_argument(arguments, 1)?;
    if left == right {
        return Ok(Ordering::Equal);
    }

    let left = Document::parse(left)?;
    let right = Document::parse(right)?;
    // A scalar at the top sorts like an array of one element, just before the real ones.
    let rank =
        |root: Node<'_>| if root.is_container() { (root.kind(), root.len(), true) } else { (Kind::Array, 1, false) };
    let order = rank(left.root()).cmp(&rank(right.root()));
    if order.is_ne() {
        return Ok(order);
    }

    for (left, right) in left.root().events().zip(right.root().events()) {
        let order = match (left?, right?) {
            (Event::Key(left, _), Event::Key(right, _)) | (Event::Value(left), Event::Value(right)) => {
                compare_heads(left, right)
            }
            _ => Ordering::Equal,
        };
        if order.is_ne() {
            return Ok(order);
        }
    }
    Ok(Ordering::Equal)
}

/// Compares two nodes without their members.
fn compare_heads(left: Node<'_>, right: Node<'_>) -> Ordering {
    match left.kind() {
        kind if kind != right.kind() => kind.cmp(&right.kind()),
        Kind::Array | Kind::Object => left.len().cmp(&right.len()),
        Kind::Number => compare_numbers(scalar_key(left), scalar_key(right)),
        // `false` is before `true` in the alphabet too.
        Kind::String | Kind::Bool | Kind::Null => left.string().cmp(&right.string()),
    }
}

/// Compares two numbers without an exponent and without needless zeros.
fn compare_numbers(left: &str, right: &str) -> Ordering {
    let whole_digits = |text: &str| text.find('.').unwrap_or(text.len());
    let by_size = || whole_digits(left).cmp(&whole_digits(right)).then_with(|| left.cmp(right));
    match (left.starts_with('-'), right.starts_with('-')) {
        (false, false) => by_size(),
        (true, true) => by_size().reverse(),
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
    }
}

/// Returns a text that exactly the equal scalars of `jsonb` have in common.
fn scalar_key(scalar: Node<'_>) -> &str {
    let text = scalar.text();
    if scalar.kind() == Kind::Number && text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// `@>`, and `<@` with its operands swapped.
pub(super) fn containment(whole: JsonbText<'_>, others: &[Value], _: &dyn Session) -> Result<Value> {
    let part = text_argument(others, 0)?;
    let spans = whole.stored_parse()?;
    let whole = match &spans {
        Some(spans) => Document::reopen(whole.text, spans),
        None if let Some(is_contained) = jsonb_index::contains(whole.text, part) => {
            return Ok(Value::Bool(is_contained));
        }
        None => Document::parse(whole.text)?,
    };
    let part = Document::parse(part)?;

    let is_contained = if whole.root().kind() == Kind::Array && !part.root().is_container() {
        find_container(whole.root(), part.root(), 0, 0)?.is_some()
    } else {
        contains(whole.root(), part.root(), 0)?
    };
    Ok(Value::Bool(is_contained))
}

/// Fails with 54001 if both nodes nest more than [`MAX_PARSE_DEPTH`] levels alike.
fn contains(whole: Node<'_>, part: Node<'_>, depth: usize) -> Result<bool> {
    interrupt::step(1)?;
    match part.kind() {
        kind if kind != whole.kind() => Ok(false),
        _ if depth > MAX_PARSE_DEPTH => Err(too_deep()),
        Kind::Object => contains_fields(whole, part, depth + 1),
        Kind::Array => contains_elements(whole, part, depth + 1),
        _ => {
            interrupt::step((whole.text().len() + part.text().len()) / 256)?;
            Ok(scalar_key(whole) == scalar_key(part))
        }
    }
}

fn contains_fields(whole: Node<'_>, part: Node<'_>, depth: usize) -> Result<bool> {
    for (key, wanted) in part.fields() {
        interrupt::step(1 + key.text().len() / 16)?;
        let Some(value) = whole.field(&key.string()) else { return Ok(false) };
        if !contains(value, wanted, depth)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn contains_elements(whole: Node<'_>, part: Node<'_>, depth: usize) -> Result<bool> {
    let scalars = if part.len() > MAX_SEARCHED_SCALARS { Some(scalar_keys(whole)?) } else { None };

    // Each search begins at the last match, so arrays that are in the same order take linear time.
    let mut last_match = 0;
    for wanted in part.members() {
        interrupt::step(1)?;
        match &scalars {
            Some(scalars) if !wanted.is_container() => {
                if !scalars.contains(scalar_key(wanted)) {
                    return Ok(false);
                }
            }
            _ => match find_container(whole, wanted, last_match, depth)? {
                Some(at) => last_match = at,
                None => return Ok(false),
            },
        }
    }
    Ok(true)
}

/// Returns the position of an element of `array` that contains `wanted`. The search goes round from `start`.
fn find_container(array: Node<'_>, wanted: Node<'_>, start: usize, depth: usize) -> Result<Option<usize>> {
    for at in (start..array.len()).chain(0..start) {
        if contains(array.member(at), wanted, depth)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn scalar_keys(array: Node<'_>) -> Result<HashSet<&str>> {
    interrupt::allocate(array.len() * HASHED_KEY_BYTES)?;
    let mut keys = HashSet::new();
    for scalar in array.members().filter(|element| !element.is_container()) {
        interrupt::step(1 + scalar.text().len() / 16)?;
        keys.insert(scalar_key(scalar));
    }
    Ok(keys)
}
