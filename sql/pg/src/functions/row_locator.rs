//! The internal functions that guard the values with which a write compares `ctid`. A `ctid` is no position in a file,
//! so a value that a script has computed from page numbers would select all rows or none.

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    node::{Expr, ExprKind},
    oids::{OWN_FUNCTIONS, ROW_LOCATOR, ROW_LOCATORS},
    parse::parsed::not_yet,
};

/// The lowest block number of a `ctid`. It is the number of pages in a table of 2 TiB.
pub const FIRST_BLOCK: u64 = 1 << 28;

/// Wraps an expression of the type `tid` or `tid[]`, so that it fails with 0A000 if its value is a place on a page.
pub fn guarded(expr: Expr) -> Expr {
    let ty = expr.ty;
    let function = OWN_FUNCTIONS + if ty == oid::TID { ROW_LOCATOR } else { ROW_LOCATORS };
    let is_guarded = matches!(&expr.kind, ExprKind::Func(call) if call.oid == function);
    if is_guarded { expr } else { Expr::call(function, vec![expr], ty) }
}

/// Returns the error 0A000 for a write that selects its rows by their pages.
pub fn page_error() -> crate::Error {
    not_yet("a write that selects rows by the pages of their ctid")
        .with_hint("A row's ctid tells nothing about its position. Divide the table by its primary key.")
}

/// Returns whether a value has a `tid` below those of all rows. `(0,0)` is exempt: it precedes PostgreSQL's rows too.
fn is_place_on_page(value: &Value) -> bool {
    match value {
        Value::Int8(packed) => (1..FIRST_BLOCK << 16).contains(&packed.cast_unsigned()),
        Value::Array(array) => array.values.iter().flatten().any(is_place_on_page),
        _ => false,
    }
}

pub(crate) fn call(arguments: &[Value]) -> Result<Value> {
    let value = arguments.first().cloned().unwrap_or(Value::Null);
    if is_place_on_page(&value) { Err(page_error()) } else { Ok(value) }
}
