//! Reads the `name = value` options of a definition, and builds the errors that all kinds of objects share.

use pg::{
    Error, Result, SqlState,
    ast::{DefElem, List, Node, TypeName},
    pg_error,
};

use crate::syntax::{error_at, names, nodes, position};

/// Returns the error 0A000.
pub(super) fn not_yet(description: &str) -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "{description} is not supported yet")
}

/// Returns the error 42601.
pub(super) fn syntax(message: impl Into<String>) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}

/// Returns the error 42P17.
pub(super) fn invalid_object(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

/// Returns the error 42P13.
pub(super) fn invalid_function(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
}

/// Returns the error 22023.
pub(super) fn invalid_value(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Returns the error 42809.
pub(super) fn wrong_type(message: impl Into<String>) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
}

/// Returns the error 42704.
pub(super) fn undefined(message: impl Into<String>) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

/// Returns the error 42710.
pub(super) fn duplicate(message: impl Into<String>) -> Error {
    Error::new(SqlState::DUPLICATE_OBJECT, message)
}

/// Returns the error 23505, which PostgreSQL gives where only an index of its catalog prevents a duplicate.
pub(super) fn duplicate_key(index: &str) -> Error {
    pg_error!(UNIQUE_VIOLATION, "duplicate key value violates unique constraint \"{index}\"")
}

/// Like [`duplicate_key`], with a `detail` that shows the key to superusers.
pub(super) fn duplicate_key_with_detail(index: &str, detail: String) -> Error {
    pg::Redaction::SUPERUSERS_ONLY.attach_to(duplicate_key(index).with_detail(detail))
}

/// Returns the error for an option that is given twice.
pub(super) fn conflicting(option: &DefElem) -> Error {
    error_at(SqlState::SYNTAX_ERROR, "conflicting or redundant options", position(option.location))
}

/// Returns the options in a list, each with its name.
pub(super) fn all(list: &List) -> impl Iterator<Item = (&str, &DefElem)> + Clone {
    nodes(list).filter_map(|node| match node {
        Node::DefElem(option) => Some((name(option), &**option)),
        _ => None,
    })
}

/// Returns the last option that has one of these names.
pub(super) fn last<'a>(list: &'a List, spellings: &[&str]) -> Option<&'a DefElem> {
    all(list).filter(|(name, _)| spellings.contains(name)).last().map(|(_, option)| option)
}

fn name(option: &DefElem) -> &str {
    option.defname.as_deref().unwrap_or_default()
}

fn value(option: &DefElem) -> Result<&Node> {
    option.arg.as_ref().ok_or_else(|| syntax(format!("{} requires a parameter", name(option))))
}

/// Returns a type name as the statement spells it.
pub(super) fn written_type(name: &TypeName) -> String {
    let of_column = if name.pct_type { "%TYPE" } else { "" };
    let array = if name.arrayBounds.is_empty() { "" } else { "[]" };
    format!("{}{of_column}{array}", names(&name.names).join("."))
}

/// Returns the value of an option as text.
pub(super) fn text(option: &DefElem) -> Result<String> {
    Ok(match value(option)? {
        Node::Integer(number) => number.to_string(),
        Node::Boolean(truth) => truth.to_string(),
        Node::Float(text) | Node::String(text) => text.to_string(),
        Node::TypeName(name) => written_type(name),
        Node::List(parts) => names(parts).join("."),
        _ => "*".to_owned(),
    })
}

/// Returns the value of an option as the parts of a dotted name.
pub(super) fn dotted_name(option: &DefElem) -> Result<Vec<&str>> {
    match value(option)? {
        Node::TypeName(name) => Ok(names(&name.names)),
        Node::List(parts) => Ok(names(parts)),
        Node::String(name) => Ok(vec![name]),
        _ => Err(syntax(format!("argument of {} must be a name", name(option)))),
    }
}

/// Returns the type name with these parts.
pub(super) fn named_type(parts: List) -> TypeName {
    TypeName { names: parts, typemod: -1, location: -1, ..TypeName::default() }
}

/// Returns the value of an option as a type name.
pub(super) fn type_name(option: &DefElem) -> Result<TypeName> {
    match value(option)? {
        Node::TypeName(name) => Ok(TypeName::clone(name)),
        name @ Node::String(_) => Ok(named_type(vec![Some(name.clone())])),
        _ => Err(syntax(format!("argument of {} must be a type name", name(option)))),
    }
}

/// Returns the value of a Boolean option, which is true if it has none.
pub(super) fn boolean(option: &DefElem) -> Result<bool> {
    let word = if option.arg.is_some() { text(option)?.to_ascii_lowercase() } else { return Ok(true) };
    match (word.as_str(), &option.arg) {
        ("true" | "on", _) | (_, Some(Node::Integer(1))) => Ok(true),
        ("false" | "off", _) | (_, Some(Node::Integer(0))) => Ok(false),
        _ => Err(syntax(format!("{} requires a Boolean value", name(option)))),
    }
}

/// Returns the value of a numeric option.
pub(super) fn number(option: &DefElem) -> Result<f64> {
    let number = match &option.arg {
        Some(Node::Integer(number)) => Some(f64::from(*number)),
        Some(Node::Float(text)) => text.replace('_', "").parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| syntax(format!("{} requires a numeric value", name(option))))
}
