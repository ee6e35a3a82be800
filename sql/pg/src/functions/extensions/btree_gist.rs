//! `btree_gist`: the distance operator `<->` for scalar types, and GiST operator classes for them, which let
//! an exclusion constraint combine `=` and `<>` with the operators of ranges.

use rupg_common::Result;
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_types::Value;

use super::{Extension, invalid_parameter_error};

pub(super) const EXTENSION: Extension = Extension {
    name: "btree_gist",
    version: "1.8",
    comment: "support for indexing common datatypes in GiST",
    script: include_str!("btree_gist.sql"),
    functions: &[("scalar_distance", distance)],
    ..Extension::EMPTY
};

/// Implements `<->`: returns the greater value minus the smaller one.
fn distance(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([left, right], [argument_type, _]) = (arguments, call.args) else {
        return Err(invalid_parameter_error("a distance needs two values"));
    };
    if let (Value::Oid(left), Value::Oid(right)) = (left, right) {
        return Ok(Value::Oid(left.abs_diff(*right)));
    }

    let minus = builtin::operators_named("-").find(|row| row.left == *argument_type && row.right == *argument_type);
    let minus = minus
        .and_then(|row| crate::functions::native::body(row.code).kernel)
        .ok_or_else(|| invalid_parameter_error("the type has no distance"))?;

    if rupg_func::compare(*argument_type, left, *argument_type, right)?.is_lt() {
        minus(call, &[right.clone(), left.clone()])
    } else {
        minus(call, arguments)
    }
}
