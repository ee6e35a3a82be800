//! Values of the type `anyarray`, which `pg_statistic` has. rupg's arrays do not know the type of their elements, so
//! such a value is a row whose only field is the array with its real type.
//!
//! An array of arrays has no such type, and a statement may not know a user's type. So for those elements, the row has
//! two fields: their texts as a `text[]`, and their JSON forms as a `json[]`.

use std::borrow::Cow;

use rupg_common::Error;
use rupg_sql::nodes::{FuncCall, Node};
use rupg_types::{Record, Value, oid};

use super::source::scope::NameScope;
use crate::parse::{
    parsed::{not_yet, parse},
    tokens::{Edits, Tokens},
    walk::each_node,
};

/// The functions that PostgreSQL lets take an `anyarray`, because their result does not depend on its element type.
const FUNCTIONS: [&str; 7] =
    ["array_dims", "array_length", "array_lower", "array_ndims", "array_to_string", "array_upper", "cardinality"];

/// The name of the missing feature, where a function cannot be given an `anyarray`.
const UNSUPPORTED: &str = "this use of a value of type anyarray";

/// Returns the error 0A000 if `error` is rupg's for a function that is given an `anyarray`.
pub(crate) fn unsupported_error(error: &Error) -> Option<Error> {
    (error.message() == "argument declared anyarray is not an array but type anyarray").then(|| not_yet(UNSUPPORTED))
}

/// Returns the `anyarray` that holds an `array` of the type `type_oid`.
pub(crate) fn wrap(type_oid: u32, array: Value) -> Value {
    Value::Record(Box::new(Record::new(vec![type_oid], vec![array])))
}

/// Returns the `anyarray` whose elements have these texts and these JSON forms.
pub(crate) fn wrap_text_and_json(texts: Value, documents: Value) -> Value {
    Value::Record(Box::new(Record::new(vec![oid::TEXT_ARRAY, oid::JSON_ARRAY], vec![texts, documents])))
}

/// Returns whether a value of the type `type_oid` is or contains a result of [`wrap_text_and_json`].
fn has_text_and_json(type_oid: u32, value: &Value) -> bool {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY => row.values.len() > 1,
        Value::Record(row) => {
            row.types.iter().zip(&row.values).any(|(field_type, field)| has_text_and_json(*field_type, field))
        }
        Value::Array(array) => {
            let mut rows = array.values.iter().flatten().take_while(|item| matches!(item, Value::Record(_)));
            rows.any(|row| has_text_and_json(oid::RECORD, row))
        }
        _ => false,
    }
}

fn drop_texts(type_oid: u32, value: &mut Value) {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY && row.values.len() > 1 => {
            row.types.remove(0);
            row.values.remove(0);
        }
        Value::Record(row) => {
            row.types.iter().zip(&mut row.values).for_each(|(field_type, field)| drop_texts(*field_type, field))
        }
        Value::Array(array) => array.values.iter_mut().flatten().for_each(|item| drop_texts(oid::RECORD, item)),
        _ => {}
    }
}

/// Returns a value in which each result of [`wrap_text_and_json`] holds only its JSON forms.
pub(crate) fn keep_json_forms(type_oid: u32, value: &Value) -> Cow<'_, Value> {
    let mut value = Cow::Borrowed(value);
    if has_text_and_json(type_oid, &value) {
        drop_texts(type_oid, value.to_mut());
    }
    value
}

/// Applies [`keep_json_forms`] to the arguments of a function, if the type of its `result` is `json` or `jsonb`.
pub(crate) fn json_arguments<'a>(result: u32, types: &[u32], arguments: &'a [Value]) -> Cow<'a, [Value]> {
    let typed = || types.iter().zip(arguments);
    if matches!(result, oid::JSON | oid::JSONB)
        && typed().any(|(value_type, value)| has_text_and_json(*value_type, value))
    {
        return Cow::Owned(
            typed().map(|(value_type, value)| keep_json_forms(*value_type, value).into_owned()).collect(),
        );
    }
    Cow::Borrowed(arguments)
}

/// Returns the array in an `anyarray`, with its real type. Returns any other value as it is.
pub(crate) fn inner_array(type_oid: u32, value: &Value) -> (u32, &Value) {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY => row.types.first().copied().zip(row.values.first()),
        _ => None,
    }
    .unwrap_or((type_oid, value))
}

/// Returns whether a call names one of [`FUNCTIONS`].
pub(crate) fn takes_any_array(call: &FuncCall) -> bool {
    matches!(call.funcname.last(), Some(Some(Node::String(name))) if FUNCTIONS.contains(&&**name))
}

/// Like [`cast_arguments`] for one call in the text of a definition, which the rupg library analyses by itself.
pub(crate) fn add_cast_edits(call: &FuncCall, scope: &NameScope<'_>, tokens: &Tokens<'_>, edits: &mut Edits) {
    if takes_any_array(call)
        && let Some(Some(array)) = call.args.first()
        && scope.type_of(array) == Some(oid::ANYARRAY)
        && let Some(name) = tokens.token_index(call.location)
        && let Some(open) = (name..name + 2 * call.funcname.len()).find(|at| tokens.word(*at) == "(")
    {
        edits.insert_after(tokens, open, "(".to_owned());
        let casts = ")::pg_catalog.text::pg_catalog.text[]";
        edits.insert_after(tokens, tokens.scan_until(open + 1, &[","]) - 1, casts.to_owned());
    }
}

/// If `error` says that a function cannot take an `anyarray`, converts the array of each call of [`FUNCTIONS`] to
/// `text[]`. Returns whether that has changed the statement.
pub(crate) fn cast_arguments(statement: &mut Node, error: &Error) -> bool {
    let mut found = false;
    if unsupported_error(error).as_ref().unwrap_or(error).message() == not_yet(UNSUPPORTED).message() {
        each_node(statement, &mut |node| {
            if let Node::FuncCall(call) = node
                && takes_any_array(call)
                && let Some(Some(array)) = call.args.first_mut()
                && !matches!(array, Node::TypeCast(_))
                && let Some(cast) = cast_to_text_array(array)
            {
                (*array, found) = (cast, true);
            }
        });
    }
    found
}

/// Returns `array::text::text[]`.
fn cast_to_text_array(array: &Node) -> Option<Node> {
    let template = parse("SELECT NULL::pg_catalog.text::pg_catalog.text[]").ok()?.pop()?;
    let Node::SelectStmt(mut select) = template.node else { return None };
    let Node::ResTarget(target) = select.targetList.pop()?? else { return None };
    let Node::TypeCast(mut outer) = target.val? else { return None };
    let Some(Node::TypeCast(inner)) = &mut outer.arg else { return None };
    inner.arg = Some(array.clone());
    Some(Node::TypeCast(outer))
}
