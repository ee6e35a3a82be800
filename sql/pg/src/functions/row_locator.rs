//! What a `ctid` means to a program that takes it for a position in a file. Pure logic, without I/O.
//!
//! A `tid` is either a *locator*, which names a row (`table::codec::locator`), or a *place*, which a program has computed
//! from a page number. A locator needs all 48 bits to name its row, so its block lies beyond the table's size. But a
//! program that walks over the pages of a table must see each row once, whether its last range is open or closed, and
//! one statement cannot tell which it is. So beside a place, **every row counts as lying on page 0**: the first range
//! has all rows, and the others have none. Two locators, or two places, have the order of their numbers.
//!
//! What cannot be answered that way fails with 0A000: the row at a place, and a part of page 0.

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    node::{Expr, ExprKind},
    oids::{OWN_FUNCTIONS, ROW_LOCATOR, ROW_LOCATORS, TID_PRECEDES, TID_TEXT},
    parse::parsed::not_yet,
};

/// The lowest block number of a locator. It is the number of pages in a table of 2 TiB.
pub const FIRST_BLOCK: u64 = 1 << 28;
/// The block number above those of all locators, with which clients end their last range.
pub const END_BLOCK: u64 = u32::MAX as u64;
/// The highest offset of a locator, because clients such as DuckDB read offsets as signed numbers. The lowest is 1.
pub const OFFSETS: u64 = i16::MAX as u64;
/// The most rows that a page of PostgreSQL holds (`MaxHeapTuplesPerPage`).
const ROWS_PER_PAGE: u64 = 291;

/// The least locator.
pub const LEAST: Value = Value::Int8((FIRST_BLOCK << 16 | 1) as i64);
/// The greatest locator.
pub const GREATEST: Value = Value::Int8(((END_BLOCK - 1) << 16 | OFFSETS) as i64);

/// What a `tid` stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Locator,
    /// The start of page 0.
    BeforeRows,
    /// A place within page 0.
    AmongRows,
    /// The end of page 0, or a later page.
    AfterRows,
    /// The edge of a page whose number a client has cut out of a locator.
    LocatorPage,
}

impl Meaning {
    fn of(packed: i64) -> Self {
        let block = packed.cast_unsigned() >> 16;
        let offset = u64::from(packed as u16);
        match (block, offset) {
            (0, 0 | 1) => Meaning::BeforeRows,
            (0, ..ROWS_PER_PAGE) => Meaning::AmongRows,
            (FIRST_BLOCK..END_BLOCK, 1..=OFFSETS) => Meaning::Locator,
            (FIRST_BLOCK..END_BLOCK, _) => Meaning::LocatorPage,
            _ => Meaning::AfterRows,
        }
    }
}

fn place_error(feature: &str) -> crate::Error {
    not_yet(feature).with_hint("All rows count as lying on page 0. Use whole pages from there, or the primary key.")
}

/// Returns whether the `tid` `first` lies before `second`, or with `or_equal` is equal to it. Returns NULL if one is NULL.
/// Fails with 0A000 if one is a locator and the other a place that would divide the rows.
pub fn precedes(first: &Value, second: &Value, or_equal: bool) -> Result<Value> {
    let (Value::Int8(first), Value::Int8(second)) = (first, second) else { return Ok(Value::Null) };
    Ok(Value::Bool(match (Meaning::of(*first), Meaning::of(*second)) {
        (Meaning::Locator, Meaning::AmongRows) | (Meaning::AmongRows, Meaning::Locator) => {
            return Err(place_error("a range of ctid that ends within a page"));
        }
        // A walk from page 0 has seen all rows by now, but one from the page of the least `ctid` has seen none.
        (Meaning::LocatorPage, Meaning::Locator) => {
            return Err(place_error("a range of pages that begins at the page of a row's ctid"));
        }
        (Meaning::Locator, Meaning::AfterRows | Meaning::LocatorPage) => true,
        (Meaning::AfterRows, Meaning::Locator) => false,
        _ => first < second || (or_equal && first == second),
    }))
}

/// Builds a call of [`precedes`].
pub fn comparison(first: Expr, second: Expr, or_equal: bool) -> Expr {
    Expr::call(OWN_FUNCTIONS + TID_PRECEDES, vec![first, second, Expr::boolean(or_equal)], oid::BOOL)
}

/// If `expr` was built by [`comparison`], returns the arguments of that.
pub fn as_comparison(expr: &Expr) -> Option<(&Expr, &Expr, bool)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let ([first, second, or_equal], true) = (&call.args[..], call.oid == OWN_FUNCTIONS + TID_PRECEDES) else {
        return None;
    };
    Some((first, second, or_equal.as_const()?.as_bool()?))
}

pub(crate) fn call_precedes(arguments: &[Value]) -> Result<Value> {
    let [first, second, or_equal] = arguments else { return Ok(Value::Null) };
    precedes(first, second, or_equal.as_bool() == Some(true))
}

/// Wraps the text of a `tid` that is about to be taken apart, so that a locator reads as a row of page 0.
pub fn on_first_page(text: Expr) -> Expr {
    let collation = text.collation;
    Expr::call(OWN_FUNCTIONS + TID_TEXT, vec![text], oid::TEXT).with_collation(collation)
}

/// Implements [`on_first_page`]. The offset is the whole number of the locator, so rows keep their identity and order.
pub(crate) fn call_on_first_page(arguments: &[Value]) -> Value {
    let [Value::Text(text)] = arguments else { return Value::Null };
    let packed = || {
        let (block, offset) = text.strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
        Some(i64::from(block.parse::<u32>().ok()?) << 16 | i64::from(offset.parse::<u16>().ok()?))
    };
    match packed() {
        Some(packed) if Meaning::of(packed) == Meaning::Locator => Value::Text(format!("(0,{packed})")),
        _ => Value::Text(text.clone()),
    }
}

/// Wraps an expression of the type `tid` or `tid[]`, so that it fails with 0A000 if its value is a place on a page.
pub fn guarded(expr: Expr) -> Expr {
    let ty = expr.ty;
    let function = OWN_FUNCTIONS + if ty == oid::TID { ROW_LOCATOR } else { ROW_LOCATORS };
    let is_guarded = matches!(&expr.kind, ExprKind::Func(call) if call.oid == function);
    if is_guarded { expr } else { Expr::call(function, vec![expr], ty) }
}

/// Returns the error 0A000 for a place where only the `ctid` of a row will do.
pub fn guard_error() -> crate::Error {
    not_yet("finding single rows, or changing rows, by their place on a page")
        .with_hint("A row's ctid tells nothing about its position. Use the primary key.")
}

/// Returns whether a value has a `tid` below those of all rows. `(0,0)` is exempt: it precedes PostgreSQL's rows too.
fn is_place_on_page(value: &Value) -> bool {
    match value {
        Value::Int8(packed) => packed.cast_unsigned() < FIRST_BLOCK << 16 && *packed != 0,
        Value::Array(array) => array.values.iter().flatten().any(is_place_on_page),
        _ => false,
    }
}

pub(crate) fn call_guard(arguments: &[Value]) -> Result<Value> {
    let value = arguments.first().cloned().unwrap_or(Value::Null);
    if is_place_on_page(&value) { Err(guard_error()) } else { Ok(value) }
}
