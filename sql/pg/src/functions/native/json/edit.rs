//! The functions that change a `jsonb` value (manual, 9.16.1), and assignments to its subscripts (8.14.5).
//!
//! Each copies the parts of the old text that stay. A new field goes to its sorted place, so the result needs no second
//! parse.

use std::{cmp::Ordering, collections::HashSet, ops::Range};

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Value, json_index};

use super::{
    array_argument,
    document::{Document, Kind, Node, compare_keys},
    invalid_error,
    memory::{Output, text_value},
    read::HASHED_KEY_BYTES,
    text_argument,
};
use crate::interrupt;

/// The maximum number of elements that an assignment may give an array (PostgreSQL's `JB_MAX_ELEMS`).
const MAX_ELEMENTS: usize = 0x0FFF_FFFF / 16;

/// Returns the byte range of an element, or of a field with its key.
fn member_range(container: Node<'_>, at: usize) -> Range<usize> {
    let value = container.member(at).range();
    if container.kind() == Kind::Object { container.key(at).range().start..value.end } else { value }
}

/// Returns `text` with `range` replaced by what `write` appends.
fn splice(text: &str, range: Range<usize>, write: impl FnOnce(&mut Output) -> Result<()>) -> Result<Value> {
    let mut out = Output::default();
    out.push(&text[..range.start])?;
    write(&mut out)?;
    out.push(&text[range.end..])?;
    Ok(Value::Text(out.finish()))
}

/// Returns `text` with the member that `write` appends at position `at` of `container`, or after its last one.
fn insert(text: &str, container: Node<'_>, at: usize, write: impl FnOnce(&mut Output) -> Result<()>) -> Result<Value> {
    let is_last = at >= container.len();
    let offset = if is_last { container.range().end - 1 } else { member_range(container, at).start };
    splice(text, offset..offset, |out| {
        out.push(if is_last && container.len() > 0 { ", " } else { "" })?;
        write(out)?;
        out.push(if is_last { "" } else { ", " })
    })
}

fn remove(text: &str, container: Node<'_>, at: usize) -> Result<Value> {
    let mut range = member_range(container, at);
    if at > 0 {
        range.start = member_range(container, at - 1).end;
    } else if container.len() > 1 {
        range.end = member_range(container, 1).start;
    }
    splice(text, range, |_| Ok(()))
}

fn write_key(key: &str, out: &mut Output) -> Result<()> {
    out.push_string(key)?;
    out.push(": ")
}

/// Makes an array or an object of the texts of its members.
fn container_of<'a>(kind: Kind, members: impl Iterator<Item = Option<&'a str>>) -> Result<Value> {
    let mut out = Output::default();
    out.push(if kind == Kind::Object { "{" } else { "[" })?;

    let mut separator = "";
    for member in members {
        interrupt::step(1)?;
        if let Some(member) = member {
            out.push(std::mem::replace(&mut separator, ", "))?;
            out.push(member)?;
        }
    }

    out.push(if kind == Kind::Object { "}" } else { "]" })?;
    Ok(Value::Text(out.finish()))
}

/// `jsonb || jsonb`.
pub(super) fn concatenate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let texts = [text_argument(arguments, 0)?, text_argument(arguments, 1)?];
    if !texts.iter().all(|text| text.starts_with('{')) {
        let elements = texts.map(|text| text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text));
        return container_of(Kind::Array, elements.into_iter().map(|text| Some(text).filter(|text| !text.is_empty())));
    }

    let documents = [Document::parse(texts[0])?, Document::parse(texts[1])?];
    let objects = documents.each_ref().map(Document::root);
    let mut next = [0, 0];
    let merged = std::iter::from_fn(|| {
        let key = |side: usize| (next[side] < objects[side].len()).then(|| objects[side].key(next[side]).string());
        let order = match (key(0), key(1)) {
            (Some(left), Some(right)) => compare_keys(&left, &right),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return None,
        };

        // Of two fields with one key, the left one is skipped.
        let side = usize::from(order.is_gt());
        next[side] += 1;
        Some(order.is_ne().then(|| &texts[side][member_range(objects[side], next[side] - 1)]))
    });
    container_of(Kind::Object, merged)
}

/// `jsonb - text` and `jsonb - text[]`.
pub(super) fn delete_keys(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let keys: HashSet<&str> = match arguments.get(1) {
        Some(Value::Text(key)) => HashSet::from([key.as_str()]),
        _ => {
            let keys = list_argument(arguments)?;
            interrupt::allocate(keys.len() * HASHED_KEY_BYTES)?;
            keys.into_iter().flatten().collect()
        }
    };

    let text = text_argument(arguments, 0)?;
    let document = parse_container(text, "cannot delete from scalar")?;
    let root = document.root();
    let kept = (0..root.len()).map(|at| {
        let name = if root.kind() == Kind::Object { root.key(at) } else { root.member(at) };
        let is_deleted = name.kind() == Kind::String && keys.contains(&*name.string());
        (!is_deleted).then(|| &text[member_range(root, at)])
    });
    container_of(root.kind(), kept)
}

/// `jsonb - integer`.
pub(super) fn delete_element(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_argument(arguments, 0)?;
    let document = parse_container(text, "cannot delete from scalar")?;
    let root = document.root();
    if root.kind() == Kind::Object {
        return Err(invalid_error("cannot delete from object using integer index"));
    }

    match locate_element(root, arguments.get(1).and_then(Value::as_i64).unwrap_or_default()) {
        Ok(at) => remove(text, root, at),
        Err(_) => text_value(text),
    }
}

fn parse_container<'a>(text: &'a str, scalar_message: &str) -> Result<Document<'a>> {
    if text.starts_with(['[', '{']) { Document::parse(text) } else { Err(invalid_error(scalar_message)) }
}

/// Returns the elements of the second argument. Fails with 2202E if it has several dimensions.
fn list_argument(arguments: &[Value]) -> Result<Vec<Option<&str>>> {
    if matches!(arguments.get(1), Some(Value::Array(array)) if array.dims.len() > 1) {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts");
    }
    Ok(array_argument(arguments, 1)?.collect())
}

/// Returns the position that an index names. If the array is too short, `Err` has zero for a negative index, and
/// otherwise the index.
fn locate_element(array: Node<'_>, index: i64) -> Result<usize, usize> {
    match usize::try_from(if index < 0 { index + array.len() as i64 } else { index }) {
        Ok(at) if at < array.len() => Ok(at),
        beyond => Err(beyond.unwrap_or(0)),
    }
}

/// Finds the member that `step`, at `level` of a path, names. Returns like [`Node::search`] and [`locate_element`].
fn locate(container: Node<'_>, step: &str, level: usize) -> Result<Result<usize, usize>> {
    interrupt::step(1)?;
    if container.kind() == Kind::Object {
        return Ok(container.search(step));
    }

    let index = json_index(step).ok_or_else(|| {
        pg_error!(INVALID_TEXT_REPRESENTATION, "path element at position {} is not an integer: \"{step}\"", level + 1)
    })?;
    Ok(locate_element(container, index.into()))
}

/// What happens at the end of a path.
#[derive(Clone, Copy)]
enum Change<'a> {
    Delete,
    Set { value: &'a str, creates: bool },
    Insert { value: &'a str, is_after: bool },
}

/// Changes the first argument at the path that is the second.
fn change_path(arguments: &[Value], change: Change<'_>) -> Result<Value> {
    let path = list_argument(arguments)?;
    let text = text_argument(arguments, 0)?;
    let scalar_message =
        if matches!(change, Change::Delete) { "cannot delete path in scalar" } else { "cannot set path in scalar" };
    let document = parse_container(text, scalar_message)?;

    let mut node = document.root();
    if node.len() == 0 && matches!(change, Change::Delete | Change::Set { creates: false, .. }) {
        return text_value(text);
    }
    for (level, step) in path.iter().enumerate() {
        let Some(step) = step else {
            pg_bail!(NULL_VALUE_NOT_ALLOWED, "path element at position {} is null", level + 1);
        };
        if !node.is_container() {
            break;
        }

        match locate(node, step, level)? {
            place if level + 1 == path.len() => return change_member(text, node, step, place, change),
            Ok(at) => node = node.member(at),
            Err(_) => break,
        }
    }
    text_value(text)
}

fn change_member(
    text: &str,
    container: Node<'_>,
    key: &str,
    place: Result<usize, usize>,
    change: Change<'_>,
) -> Result<Value> {
    let is_object = container.kind() == Kind::Object;
    match (place, change) {
        (Ok(at), Change::Delete) => remove(text, container, at),
        (Ok(at), Change::Set { value, .. }) => splice(text, container.member(at).range(), |out| out.push(value)),
        (Ok(_), Change::Insert { .. }) if is_object => Err(invalid_error("cannot replace existing key")
            .with_hint("Try using the function jsonb_set to replace key value.")),
        (Ok(at), Change::Insert { value, is_after }) => {
            insert(text, container, at + usize::from(is_after), |out| out.push(value))
        }
        (Err(_), Change::Delete | Change::Set { creates: false, .. }) => text_value(text),
        (Err(at), Change::Set { value, .. } | Change::Insert { value, .. }) => insert(text, container, at, |out| {
            if is_object {
                write_key(key, out)?;
            }
            out.push(value)
        }),
    }
}

/// `jsonb #- text[]`.
pub(super) fn delete_path(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    change_path(arguments, Change::Delete)
}

pub(super) fn jsonb_insert(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_after = arguments.get(3) == Some(&Value::Bool(true));
    change_path(arguments, Change::Insert { value: text_argument(arguments, 2)?, is_after })
}

/// Also sets JSON's `null` for a new value that is NULL.
pub(super) fn jsonb_set(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let value = arguments.get(2).and_then(Value::as_str).unwrap_or("null");
    change_path(arguments, Change::Set { value, creates: arguments.get(3) != Some(&Value::Bool(false)) })
}

pub(super) fn jsonb_set_lax(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [target @ Value::Text(_), Value::Array(_), value, Value::Bool(_), treatment] = arguments else {
        return Ok(Value::Null);
    };

    match treatment.as_str() {
        Some(treatment) if treatment == "use_json_null" || !value.is_null() => jsonb_set(call, arguments),
        Some("delete_key") => delete_path(call, arguments),
        Some("return_target") => text_value(target.as_str().unwrap_or_default()),
        Some("raise_exception") => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "JSON value must not be null")
            .with_detail("Exception was raised because null_value_treatment is \"raise_exception\".")
            .with_hint(
                "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed.",
            )),
        _ => Err(invalid_error(
            r#"null_value_treatment must be "delete_key", "return_target", "use_json_null", or "raise_exception""#,
        )),
    }
}

/// Returns the `jsonb` value `text` with `value` at a path of subscripts. Missing containers are created, and the gaps
/// of arrays are filled with nulls.
pub(crate) fn assign(text: &str, path: &[String], value: &str) -> Result<Value> {
    let document = Document::parse(text)?;
    let mut node = document.root();
    for (level, step) in path.iter().enumerate() {
        if !node.is_container() {
            return Err(invalid_error("cannot replace existing key")
                .with_detail("The path assumes key is a composite object, but it is a scalar value."));
        }

        let at = match locate(node, step, level)? {
            Ok(at) => {
                node = node.member(at);
                continue;
            }
            Err(at) => at,
        };
        return insert(text, node, at, |out| {
            match json_index(step) {
                Some(index @ ..0) if node.kind() == Kind::Array => {
                    let message = format!("path element at position {} is out of range: {index}", level + 1);
                    return Err(invalid_error(&message));
                }
                _ if node.kind() == Kind::Array => write_gap(node.len()..at, out)?,
                _ => write_key(step, out)?,
            }
            write_nested(&path[level + 1..], value, out)
        });
    }
    splice(text, node.range(), |out| out.push(value))
}

/// Appends the nulls at `positions` of an array.
fn write_gap(positions: Range<usize>, out: &mut Output) -> Result<()> {
    if positions.end > MAX_ELEMENTS {
        let message = format!("the number of jsonb array elements exceeds the maximum allowed ({MAX_ELEMENTS})");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    out.push_repeated("null, ", positions.len())
}

/// Appends `value` inside a new container for each step: an array for an integer, and otherwise an object.
fn write_nested(path: &[String], value: &str, out: &mut Output) -> Result<()> {
    for step in path {
        if let Some(index) = json_index(step) {
            out.push("[")?;
            // In a new array, any position from the end is the first.
            write_gap(0..usize::try_from(index).unwrap_or(0), out)?;
        } else {
            out.push("{")?;
            write_key(step, out)?;
        }
    }

    out.push(value)?;
    path.iter().rev().try_for_each(|step| out.push(if json_index(step).is_some() { "]" } else { "}" }))
}
