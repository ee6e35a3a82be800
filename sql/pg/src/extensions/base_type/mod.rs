//! The base types of extensions. An extension describes each with a [`BaseType`], and declares it in its script with
//! `CREATE TYPE name`.
//!
//! The rupg library does not support user-defined base types, so this module emulates them with features that rupg has.
//!
//! ```text
//!   catalog      the rows that present the type to the analyser
//!   retype       restores the type `citext` where the analyser has chosen `text`
//!   lower        replaces casts, comparisons and sorts with calls of `runtime`
//!   members      the comparisons and casts that the system tables list
//!   regoperator  the names of those comparisons
//!   runtime      the functions that lowered statements call
//!   forms        the text and binary formats, including inside arrays and rows
//! ```
//!
//! In memory, a value is a [`Value::Text`] holding the type's output text, so rupg's output functions work unchanged.

pub(crate) mod catalog;
pub(crate) mod forms;
pub(crate) mod lower;
pub mod members;
pub(super) mod regoperator;
pub(crate) mod retype;
pub(crate) mod runtime;

use std::{
    collections::BTreeMap,
    sync::{PoisonError, RwLock},
};

use rupg_analyze::{Expr, Query, SetOp, SetTree};
use rupg_catalog::Catalog;
use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Recv, Value};

use crate::oids::object_of;

pub(crate) use retype::{mark_casts, retype_expr};

/// A cast between an extension-defined type and the type with this oid. The function is never called with NULL.
pub(super) type Cast = (u32, fn(&Value) -> Result<Value>);

/// The definition of a data type that an extension adds. Values are held in their text form, so the callbacks below
/// take and return strings.
pub(crate) struct BaseType {
    /// The type's name (`pg_type.typname`).
    pub name: &'static str,
    /// True for a text-like type: a case-insensitive text, which has the functions and casts of `text`.
    pub is_text: bool,
    /// The input function: parses a value's text, and returns it in its output form.
    pub input: fn(&str) -> Result<String>,
    /// The receive function: decodes a value's binary format.
    pub receive: fn(&mut Recv<'_>) -> Result<String>,
    /// The send function: encodes a value in its binary format.
    pub send: fn(&str) -> Result<Vec<u8>>,
    /// Returns a text whose bytewise order matches the order of the values.
    pub sort_key: fn(&str) -> Result<String>,
    /// Returns a canonical form that is the same for all equal values. It is stored in the keys of tables and indexes.
    pub canonical: fn(&str) -> Result<String>,
    /// The rules for the type modifier, if the type takes one.
    pub modifier: Option<TypmodChecks>,
    /// The casts to this type from other types, except from string types.
    pub casts_from: &'static [Cast],
    /// The casts to non-string types. Functions that build JSON use the cast to `json`.
    pub casts_to: &'static [Cast],
}

/// The checks for an extension type's modifier, such as the 3 in `vector(3)`. A modifier is a single positive number.
pub(crate) struct TypmodChecks {
    /// Returns an error if the type modifier is too large.
    pub check: fn(i32) -> Result<()>,
    /// Returns an error if the value does not fit the type modifier, such as a `vector` with other dimensions.
    /// Returns the new value if the modifier completes it, as it does the SRID of a `geometry`.
    pub fit: fn(&str, i32) -> Result<Option<String>>,
}

/// The installed base types of all databases, by oid. Oids are never reused.
static INSTALLED: RwLock<BTreeMap<u32, &'static BaseType>> = RwLock::new(BTreeMap::new());

/// Returns the extension-defined type with exactly this oid, without looking through domains.
pub(crate) fn find_by_oid(oid: u32) -> Option<&'static BaseType> {
    object_of(oid)?;
    INSTALLED.read().unwrap_or_else(PoisonError::into_inner).get(&oid).copied()
}

/// If `oid` is an extension-defined type or a domain over one, returns that type's oid and definition.
pub(crate) fn find_through_domains(mut oid: u32) -> Option<(u32, &'static BaseType)> {
    loop {
        object_of(oid)?;
        match find_by_oid(oid) {
            Some(found) => return Some((oid, found)),
            None => oid = builtin::type_by_oid(oid).filter(|row| row.kind == b'd')?.base,
        }
    }
}

/// The element type of an array type, or of a domain over an array type.
fn element_type(oid: u32) -> Option<u32> {
    Some(rupg_analyze::types::element(rupg_func::base_type(oid))).filter(|element| *element != 0)
}

/// If `oid` is an extension-defined type, a domain over one, or an array of either, returns that type's oid and
/// definition.
pub(crate) fn find_through_arrays(oid: u32) -> Option<(u32, &'static BaseType)> {
    object_of(oid)?;
    find_through_domains(element_type(oid).unwrap_or(oid))
}

/// Returns true for an extension-defined type that, unlike `citext`, does not behave like text, and for its arrays.
fn is_non_text_type(oid: u32) -> bool {
    find_through_arrays(oid).is_some_and(|(_, base)| !base.is_text)
}

/// Returns the extension-defined types that are installed in a catalog.
pub(crate) fn installed_types(catalog: &Catalog) -> impl Iterator<Item = &'static BaseType> {
    catalog.types().filter_map(|row| find_by_oid(row.oid))
}

/// Returns true if the catalog has a case-insensitive text type.
pub(crate) fn has_citext(catalog: &Catalog) -> bool {
    installed_types(catalog).any(|base_type| base_type.is_text)
}

/// Corrects an analysed query in which the rupg library chose the type `text` where PostgreSQL would choose `citext`.
/// `declared` holds the parameter types given by the client.
pub(crate) fn retype(query: &mut Query, catalog: &Catalog, declared: Option<&[u32]>) {
    if has_citext(catalog) {
        retype::retype_query(query, declared);
    }
}

/// Replaces the casts, comparisons and sorts of extension types with function calls. Must run after `retype`. Fails
/// with 42846 for a cast that does not exist, and with 0A000 for an unsupported use.
pub(crate) fn lower(query: &mut Query, catalog: &Catalog) -> Result<()> {
    if installed_types(catalog).next().is_some() { lower::lower_query(query, catalog) } else { Ok(()) }
}

/// Rewrites a standalone expression so that it handles extension-defined types correctly, as `retype` and `lower` do
/// for a query. The expression is a domain's CHECK or a trigger's WHEN condition, so it has no subqueries.
pub(crate) fn prepare_expression(expr: &mut Expr, catalog: &Catalog) -> Result<()> {
    if installed_types(catalog).next().is_none() {
        return Ok(());
    }
    retype::retype_expr(expr);
    lower::lower_expression(expr, catalog)
}

/// If `expr` is a call that computes the sort key of a value of an extension-defined type, returns that value's
/// expression.
pub(crate) fn sort_key_operand(expr: &Expr) -> Option<&Expr> {
    match &expr.kind {
        rupg_analyze::ExprKind::Func(call) if call.oid == runtime::HelperFunction::Key.oid() => call.args.first(),
        _ => None,
    }
}

/// Returns true for the functions that implement GREATEST and LEAST for extension-defined types.
pub(crate) fn is_greatest_or_least(function: u32) -> bool {
    [runtime::HelperFunction::Greatest, runtime::HelperFunction::Least]
        .iter()
        .any(|candidate| candidate.oid() == function)
}

/// If `expr` is a lowered cast from or to an extension-defined type, returns the value that it converts.
pub(crate) fn cast_operand(expr: &Expr) -> Option<&Expr> {
    let rupg_analyze::ExprKind::Func(call) = &expr.kind else { return None };
    let operand = call.args.first().filter(|_| call.oid == runtime::HelperFunction::Cast.oid())?;
    // A type modifier is applied in a second cast.
    cast_operand(operand).filter(|_| operand.ty == expr.ty).or(Some(operand))
}

/// Calls `change` for each direct child of `expr`. Subqueries are skipped.
fn each_child(expr: &mut Expr, change: &mut dyn FnMut(&mut Expr)) {
    let mut is_child = false;
    expr.each_mut(0, &mut |expr, _| {
        if is_child {
            change(expr);
        }
        std::mem::replace(&mut is_child, true)
    });
}

/// Calls `change` for each operation of a tree of set operations.
fn each_set_operation(op: &mut SetOp, change: &mut impl FnMut(&mut SetOp)) {
    change(op);
    for part in [&mut op.left, &mut op.right] {
        if let SetTree::Op(op) = part {
            each_set_operation(op, change);
        }
    }
}

/// Replaces `expr` with `make(expr)`.
fn replace(expr: &mut Expr, make: impl FnOnce(Expr) -> Expr) {
    *expr = make(std::mem::replace(expr, Expr::constant(Value::Null, 0, -1, None)));
}

/// Returns the name of the built-in operator implemented by this function, or an empty string.
fn operator_name(function: u32) -> &'static str {
    builtin::operators().iter().find(|row| row.code == function).map_or("", |row| row.name)
}

/// If `function` implements a built-in comparison or pattern-matching operator, returns that operator's name. Extension
/// types such as `citext` have their own versions of exactly these operators.
pub(crate) fn comparison_operator_name(function: u32) -> Option<&'static str> {
    Some(operator_name(function))
        .filter(|name| [&COMPARISONS[..], &LIKES, &MATCHES].iter().any(|all| all.contains(name)))
}

/// Operators that compare by the order of a type.
const COMPARISONS: [&str; 10] = ["=", "<>", "<", "<=", ">", ">=", "~<~", "~<=~", "~>~", "~>=~"];
/// The operators that implement LIKE and ILIKE.
const LIKES: [&str; 4] = ["~~", "!~~", "~~*", "!~~*"];
/// The regular expression operators.
const MATCHES: [&str; 4] = ["~", "!~", "~*", "!~*"];
