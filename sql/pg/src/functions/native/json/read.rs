//! The functions that take a document apart (manual, 9.16.1). `eval::element` has the operators of `jsonb` for that.

use std::collections::HashSet;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Value, json_index};

use super::{
    array_argument,
    document::{Document, Kind, Node},
    invalid_error,
    memory::{self, text_value},
    text_argument,
};
use crate::interrupt;

/// The memory of a row of a set-returning function, without its texts, until the executor has taken it over.
pub(super) const ROW_BYTES: usize = 96;
/// The same for a row with two columns, which becomes a record.
const PAIR_BYTES: usize = 288;
/// The memory of a key in a hash set.
pub(super) const HASHED_KEY_BYTES: usize = 48;

/// Returns a part as a value of its document's type. With `AS_TEXT`, a string loses its quotes and `null` is NULL.
fn value_of<const AS_TEXT: bool>(part: Option<Node<'_>>) -> Result<Value> {
    match part {
        Some(part) if !AS_TEXT => text_value(part.text()),
        Some(part) if part.kind() != Kind::Null => text_value(&part.string()),
        _ => Ok(Value::Null),
    }
}

/// `json -> text` and `json ->> text`. The last field of a key counts.
pub(super) fn field<const AS_TEXT: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = Document::decoded(text_argument(arguments, 0)?)?;
    let name = text_argument(arguments, 1)?;
    value_of::<AS_TEXT>(document.root().fields().rfind(|(key, _)| key.string() == name).map(|(_, value)| value))
}

/// `json -> integer` and `json ->> integer`.
pub(super) fn element<const AS_TEXT: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = Document::decoded(text_argument(arguments, 0)?)?;
    value_of::<AS_TEXT>(arguments.get(1).and_then(Value::as_i64).and_then(|index| document.root().element(index)))
}

/// `json #> text[]` and `json #>> text[]`. The path follows each field of a key, and its last match counts.
pub(super) fn extract_path<const AS_TEXT: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(path) = Option::<Vec<_>>::from_iter(array_argument(arguments, 1)?) else { return Ok(Value::Null) };
    let text = text_argument(arguments, 0)?;
    let document = Document::decoded(text)?;

    let root = document.root();
    let is_converted = AS_TEXT && matches!(root.kind(), Kind::String | Kind::Null);
    if path.is_empty() && !root.is_container() && !is_converted {
        // PostgreSQL keeps the white space before such a scalar.
        return text_value(&text[..root.range().end]);
    }

    let mut matches = vec![root];
    for step in path {
        let index = json_index(step);
        for parent in std::mem::take(&mut matches) {
            interrupt::step(1 + parent.len())?;
            let values = parent.fields().filter(|(key, _)| key.string() == step).map(|(_, value)| value);
            for child in values.chain(index.and_then(|index| parent.element(index.into()))) {
                memory::push(&mut matches, child)?;
            }
        }
    }
    value_of::<AS_TEXT>(matches.pop())
}

pub(super) fn array_length(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = Document::parse(text_argument(arguments, 0)?)?;
    match document.root().kind() {
        Kind::Array => Ok(Value::Int4(document.root().len() as i32)),
        Kind::Object => Err(invalid_error("cannot get array length of a non-array")),
        _ => Err(invalid_error("cannot get array length of a scalar")),
    }
}

/// Parses the argument of a set-returning function, whose root must be of the kind `wanted`. `messages` are those for
/// the other kind of container, and for a scalar.
fn container<'a>(arguments: &'a [Value], wanted: Kind, decodes: bool, messages: [&str; 2]) -> Result<Document<'a>> {
    let text = text_argument(arguments, 0)?;
    if text.trim_ascii_start().starts_with(if wanted == Kind::Array { '{' } else { '[' }) {
        return Err(invalid_error(messages[0]));
    }

    let document = if decodes { Document::decoded(text)? } else { Document::parse(text)? };
    if document.root().kind() != wanted {
        return Err(invalid_error(messages[1]));
    }
    Ok(document)
}

/// Makes a row of each member of a container. A row takes `row_bytes`, and its texts.
fn rows_of(
    container: Node<'_>,
    row_bytes: usize,
    row: impl Fn(usize) -> Result<Vec<Value>>,
) -> Result<Vec<Vec<Value>>> {
    interrupt::allocate(container.len() * row_bytes + container.text().len())?;
    let mut rows = Vec::with_capacity(container.len());
    for at in 0..container.len() {
        interrupt::step(1)?;
        rows.push(row(at)?);
    }
    Ok(rows)
}

/// `json_each`, `jsonb_each` and their `_text` forms.
pub(super) fn each<const IS_JSON: bool, const AS_TEXT: bool>(
    _: &Call<'_>,
    arguments: &[Value],
) -> Result<Vec<Vec<Value>>> {
    let messages = match (IS_JSON, AS_TEXT) {
        (true, _) => ["cannot deconstruct an array as an object", "cannot deconstruct a scalar"],
        (false, false) => ["cannot call jsonb_each on a non-object"; 2],
        (false, true) => ["cannot call jsonb_each_text on a non-object"; 2],
    };
    let document = container(arguments, Kind::Object, IS_JSON, messages)?;

    let object = document.root();
    rows_of(object, PAIR_BYTES, |at| {
        Ok(vec![text_value(&object.key(at).string())?, value_of::<AS_TEXT>(Some(object.member(at)))?])
    })
}

/// `json_object_keys` and `jsonb_object_keys`.
pub(super) fn object_keys<const IS_JSON: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let messages = if IS_JSON {
        ["cannot call json_object_keys on an array", "cannot call json_object_keys on a scalar"]
    } else {
        ["cannot call jsonb_object_keys on an array", "cannot call jsonb_object_keys on a scalar"]
    };
    let document = container(arguments, Kind::Object, IS_JSON, messages)?;

    let object = document.root();
    rows_of(object, ROW_BYTES, |at| Ok(vec![text_value(&object.key(at).string())?]))
}

/// `json_array_elements`, `jsonb_array_elements` and their `_text` forms.
pub(super) fn elements<const IS_JSON: bool, const AS_TEXT: bool>(
    _: &Call<'_>,
    arguments: &[Value],
) -> Result<Vec<Vec<Value>>> {
    let messages = match (IS_JSON, AS_TEXT) {
        (true, false) => {
            ["cannot call json_array_elements on a non-array", "cannot call json_array_elements on a scalar"]
        }
        (true, true) => {
            ["cannot call json_array_elements_text on a non-array", "cannot call json_array_elements_text on a scalar"]
        }
        (false, _) => ["cannot extract elements from an object", "cannot extract elements from a scalar"],
    };
    let document = container(arguments, Kind::Array, AS_TEXT, messages)?;

    let array = document.root();
    rows_of(array, ROW_BYTES, |at| Ok(vec![value_of::<AS_TEXT>(Some(array.member(at)))?]))
}

/// `jsonb ?& text[]` with `NEEDS_ALL`, and otherwise `jsonb ?| text[]`.
pub(super) fn exists<const NEEDS_ALL: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(text), keys] = arguments else { return Err(Error::internal("a test for keys without them")) };
    has_keys(text, keys, NEEDS_ALL).map(Value::Bool)
}

/// Returns whether any or all texts of the array `keys` are keys or string elements of a `jsonb` value. NULLs do not
/// count.
pub(crate) fn has_keys(text: &str, keys: &Value, needs_all: bool) -> Result<bool> {
    let keys = array_argument(std::slice::from_ref(keys), 0)?;
    interrupt::allocate(keys.len() * HASHED_KEY_BYTES)?;
    let mut missing: HashSet<&str> = keys.flatten().collect();
    let key_count = missing.len();

    let document = Document::parse(text)?;
    let root = document.root();
    let mut remove = |name: Node<'_>| {
        if name.kind() == Kind::String {
            missing.remove(&*name.string());
        }
        interrupt::step(1)
    };
    match root.kind() {
        Kind::Object => root.fields().try_for_each(|(key, _)| remove(key))?,
        Kind::Array => root.members().try_for_each(remove)?,
        _ => remove(root)?,
    }
    Ok(if needs_all { missing.is_empty() } else { missing.len() < key_count })
}

/// Returns the byte range of the part of a `jsonb` value that the path of `#>` selects.
pub(crate) fn find_path(text: &str, path: &[Option<Value>]) -> Result<Option<std::ops::Range<usize>>> {
    let document = Document::parse(text)?;
    let part = path.iter().try_fold(document.root(), |parent, step| {
        let step = step.as_ref()?.as_str()?;
        if parent.kind() == Kind::Object { parent.field(step) } else { parent.element(json_index(step)?.into()) }
    });
    Ok(part.map(Node::range))
}
