//! Values of the type `anyarray`, which `pg_statistic` has. rupg's arrays do not know the type of their elements, so
//! such a value is a row whose only field is the array with its real type.

use rupg_common::Error;
use rupg_sql::nodes::Node;
use rupg_types::{Record, Value, oid};

use crate::parse::{
    parsed::{not_yet, parse},
    walk::each_node,
};

/// The functions that PostgreSQL lets take an `anyarray`, because their result does not depend on its element type.
const FUNCTIONS: [&str; 7] =
    ["array_dims", "array_length", "array_lower", "array_ndims", "array_to_string", "array_upper", "cardinality"];

/// The name of the missing feature, where a function cannot be given an `anyarray`.
const UNSUPPORTED: &str = "this use of a value of type anyarray";

/// Returns the error 0A000 if `error` is rupg's for a function that is given an `anyarray`.
pub(crate) fn refusal(error: &Error) -> Option<Error> {
    (error.message() == "argument declared anyarray is not an array but type anyarray").then(|| not_yet(UNSUPPORTED))
}

/// Returns the `anyarray` that holds an `array` of the type `of`.
pub(crate) fn wrap(of: u32, array: Value) -> Value {
    Value::Record(Box::new(Record::new(vec![of], vec![array])))
}

/// Returns the array in an `anyarray`, with its real type. Returns any other value as it is.
pub(crate) fn unwrapped(of: u32, value: &Value) -> (u32, &Value) {
    match value {
        Value::Record(row) if of == oid::ANYARRAY => row.types.first().copied().zip(row.values.first()),
        _ => None,
    }
    .unwrap_or((of, value))
}

/// If `error` says that a function cannot take an `anyarray`, converts the array of each call of [`FUNCTIONS`] to
/// `text[]`. Returns whether that has changed the statement.
pub(crate) fn cast_arguments(statement: &mut Node, error: &Error) -> bool {
    let mut found = false;
    if refusal(error).as_ref().unwrap_or(error).message() == not_yet(UNSUPPORTED).message() {
        each_node(statement, &mut |node| {
            if let Node::FuncCall(call) = node
                && matches!(call.funcname.last(), Some(Some(Node::String(name))) if FUNCTIONS.contains(&&**name))
                && let Some(Some(array)) = call.args.first_mut()
                && !matches!(array, Node::TypeCast(_))
                && let Some(cast) = as_texts(array)
            {
                (*array, found) = (cast, true);
            }
        });
    }
    found
}

/// Returns `array::text::text[]`.
fn as_texts(array: &Node) -> Option<Node> {
    let template = parse("SELECT NULL::pg_catalog.text::pg_catalog.text[]").ok()?.pop()?;
    let Node::SelectStmt(mut select) = template.node else { return None };
    let Node::ResTarget(target) = select.targetList.pop()?? else { return None };
    let Node::TypeCast(mut outer) = target.val? else { return None };
    let Some(Node::TypeCast(inner)) = &mut outer.arg else { return None };
    inner.arg = Some(array.clone());
    Some(Node::TypeCast(outer))
}
