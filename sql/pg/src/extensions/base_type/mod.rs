//! Base types of extensions. An extension describes such a type by one [`BaseType`], and its script says `CREATE TYPE name`.
//!
//! The `rupg` crates have no base types of users, so this module builds them from parts that the crates do have.
//!
//! ```text
//!   catalog   the rows by which the analyser knows the type
//!   retype    gives back the type `citext` where the analyser has chosen `text`
//!   lower     replaces casts, comparisons and sorts by calls of `runtime`
//!   runtime   the functions that lowered statements call
//!   bodies    types the literals that PL/pgSQL would cast by itself
//!   forms     text and binary forms, also inside of arrays and rows
//! ```
//!
//! A value in memory is [`Value::Text`] with the type's output. All output functions of the crates are therefore right without a change.

pub(crate) mod bodies;
pub(crate) mod catalog;
pub(crate) mod forms;
mod lower;
mod retype;
pub(super) mod runtime;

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

pub(crate) use retype::{expression as retype_expression, mark_casts};

/// A cast between a base type and the type with this oid. The value is not NULL.
type Cast = (u32, fn(&Value) -> Result<Value>);

/// All that FlareDB knows of a base type. Values are given and returned as their output text.
pub(crate) struct BaseType {
    /// `pg_type.typname`.
    pub name: &'static str,
    /// True for a text that ignores case. Such a type has the functions and casts of `text`.
    pub is_text: bool,
    /// Reads the text form.
    pub input: fn(&str) -> Result<String>,
    /// Reads the binary form.
    pub receive: fn(&mut Recv<'_>) -> Result<String>,
    /// Writes the binary form.
    pub send: fn(&str) -> Result<Vec<u8>>,
    /// A text whose bytes compare as the value does.
    pub sort_key: fn(&str) -> Result<String>,
    /// The one value that stands for all equal values in the keys of tables and indexes.
    pub canonical: fn(&str) -> Result<String>,
    /// The number in parentheses behind the type's name, where the type takes one.
    pub modifier: Option<Modifier>,
    /// Casts from other types than strings.
    pub casts_from: &'static [Cast],
    /// Casts to other types than strings. The functions that make JSON use a cast to `json`.
    pub casts_to: &'static [Cast],
}

/// A type modifier: one number from 1.
pub(crate) struct Modifier {
    /// Refuses a modifier that is too large.
    pub check: fn(i32) -> Result<()>,
    /// Refuses a value that does not fit a modifier.
    pub fit: fn(&str, i32) -> Result<()>,
}

/// The installed base types of all databases, by oid. An oid never gets another meaning.
static INSTALLED: RwLock<BTreeMap<u32, &'static BaseType>> = RwLock::new(BTreeMap::new());

/// The base type with exactly this oid.
pub(crate) fn exactly(oid: u32) -> Option<&'static BaseType> {
    object_of(oid)?;
    INSTALLED.read().unwrap_or_else(PoisonError::into_inner).get(&oid).copied()
}

/// The base type with this oid, or below this domain, and the base type's oid.
pub(crate) fn below(mut oid: u32) -> Option<(u32, &'static BaseType)> {
    loop {
        object_of(oid)?;
        match exactly(oid) {
            Some(found) => return Some((oid, found)),
            None => oid = builtin::type_by_oid(oid).filter(|row| row.kind == b'd')?.base,
        }
    }
}

/// The element type of an array type, or of a domain over an array type.
fn element(oid: u32) -> Option<u32> {
    Some(rupg_analyze::types::element(rupg_func::base_type(oid))).filter(|element| *element != 0)
}

/// The same as [`below`], for a type or for the elements of an array type.
pub(crate) fn within(oid: u32) -> Option<(u32, &'static BaseType)> {
    object_of(oid)?;
    below(element(oid).unwrap_or(oid))
}

/// True for a base type that is no text, and for its arrays.
fn is_distinct(oid: u32) -> bool {
    within(oid).is_some_and(|(_, base)| !base.is_text)
}

/// The base types that a catalog has.
pub(crate) fn installed(catalog: &Catalog) -> impl Iterator<Item = &'static BaseType> {
    catalog.types().filter_map(|row| exactly(row.oid))
}

/// True when the catalog has a text type that ignores case.
pub(crate) fn has_text(catalog: &Catalog) -> bool {
    installed(catalog).any(|known| known.is_text)
}

/// Gives an analysed query the types that PostgreSQL would choose. `declared` has the parameters' types as the client said them.
pub(crate) fn retype(query: &mut Query, catalog: &Catalog, declared: Option<&[u32]>) {
    if has_text(catalog) {
        retype::query(query, declared);
    }
}

/// Makes a retyped query fit to run. 42846 for a cast that does not exist, 0A000 for what has to wait.
pub(crate) fn lower(query: &mut Query, catalog: &Catalog) -> Result<()> {
    if installed(catalog).next().is_some() { lower::query(query, catalog) } else { Ok(()) }
}

/// Retypes and lowers an expression without subqueries: a domain's CHECK or a trigger's WHEN.
pub(crate) fn prepare(expr: &mut Expr, catalog: &Catalog) -> Result<()> {
    if installed(catalog).next().is_none() {
        return Ok(());
    }
    retype::expression(expr);
    lower::expression(expr, catalog)
}

/// The value whose sort key a lowered expression computes.
pub(crate) fn keyed(expr: &Expr) -> Option<&Expr> {
    match &expr.kind {
        rupg_analyze::ExprKind::Func(call) if call.oid == runtime::Function::Key.oid() => call.args.first(),
        _ => None,
    }
}

/// Calls `change` for the direct arguments of an expression that is no subquery.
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
fn each_operation(op: &mut SetOp, change: &mut impl FnMut(&mut SetOp)) {
    change(op);
    for part in [&mut op.left, &mut op.right] {
        if let SetTree::Op(op) = part {
            each_operation(op, change);
        }
    }
}

/// Replaces an expression by one that is made of it.
fn replace(expr: &mut Expr, make: impl FnOnce(Expr) -> Expr) {
    *expr = make(std::mem::replace(expr, Expr::constant(Value::Null, 0, -1, None)));
}

/// The name of the built-in operator that calls this function; empty for another function.
fn operator_name(function: u32) -> &'static str {
    builtin::operators().iter().find(|row| row.code == function).map_or("", |row| row.name)
}

/// The same for an operator that base types have of their own.
pub(crate) fn own_operator(function: u32) -> Option<&'static str> {
    Some(operator_name(function))
        .filter(|name| [&COMPARISONS[..], &LIKES, &MATCHES].iter().any(|all| all.contains(name)))
}

/// Operators that compare by the order of a type.
const COMPARISONS: [&str; 10] = ["=", "<>", "<", "<=", ">", ">=", "~<~", "~<=~", "~>~", "~>=~"];
/// The operators behind LIKE and ILIKE.
const LIKES: [&str; 4] = ["~~", "!~~", "~~*", "!~~*"];
/// The operators of regular expressions.
const MATCHES: [&str; 4] = ["~", "!~", "~*", "!~*"];
