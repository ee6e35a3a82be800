//! Evaluation of the expressions of a plan (PostgreSQL manual, 4.2).
//!
//! An expression is compiled once into a tree of closures, with its functions and domains looked up. Operands that are
//! columns, parameters or constants are borrowed, not copied. Common operators have fast paths, which leave errors and
//! rare cases to the general implementations ("kernels") in the rupg library.
//!
//! In a plan's expression, a `Var` node reads a register (one column of the executor's current row), and a `SubColumn`
//! node reads the result of a planned subquery.

mod array_test;
pub mod class_terms;
mod coercion;
mod compiler;
mod conditional;
mod constructor;
mod container;
mod domain;
mod element;
mod environment;
pub(crate) mod fast_path;
pub(crate) mod function;
pub mod implication;
mod incomparable;
mod json_mutability;
mod jsonb_subscript;
mod key_prefix;
mod node;
pub mod predicate;
mod set_call;
mod sort_order;
mod sql_json;
mod subscript;
pub mod support;
#[cfg(test)]
mod tests;
mod xml;

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use rupg_common::Result;
use rupg_types::Value;

use compiler::Compiler;
pub(crate) use constructor::append_subarray;
pub use constructor::{array_of, record_of};
pub use domain::{check_domains, domain_violation};
pub use element::{JsonbIndex, Operand, Registers, is_element_read};
pub use environment::{ColumnId, Environment, Memo, RowEnvironment, SubplanId};
pub use fast_path::integer_value;
pub use incomparable::{RowField, RowShapes, dissimilar_fields, incomparable_field, no_comparison, row_fields};
pub use json_mutability::is_mutable_json;
pub use key_prefix::{has_prefix_order, key_prefix};
use node::{CompiledExpr, EvalScope};

pub use crate::functions::value::{
    compare, copy_of, deserialize, enum_labels, has_binary_order, has_stored_sort_key, is_comparable, serialize,
    stored_sort_key, value_bytes,
};
use crate::tree::{Expr, ExprKind, JoinRow, Var};

pub use set_call::{SetCall, SetRows};
pub use sort_order::SortOrder;
pub(crate) use sort_order::compare_default;
pub use subscript::assign_element;

/// For a function result of at least this size, memory is reserved from the session, which may refuse it.
pub const LARGE_VALUE_BYTES: usize = 1 << 20;

/// Returns whether a collection that has grown from `before` to `after` bytes must reserve memory. That is the case once
/// for each [`LARGE_VALUE_BYTES`].
#[inline]
pub fn is_reservation_due(before: usize, after: usize) -> bool {
    after / LARGE_VALUE_BYTES > before / LARGE_VALUE_BYTES
}

/// Builds the expression that reads a register, that is, one column of the executor's current row.
pub fn column(id: ColumnId, type_oid: u32, typmod: i32) -> Expr {
    Expr { typmod, ..Expr::new(ExprKind::Var(Var { relation: id.index(), attnum: 1, levels_up: 0 }), type_oid) }
}

/// Returns the column's id if the expression is a plain reference to one column of the executor's current row.
#[inline]
pub fn as_column(expr: &Expr) -> Option<ColumnId> {
    match &expr.kind {
        ExprKind::Var(var) => Some(ColumnId(var.relation as u32)),
        _ => None,
    }
}

/// Assigns `value` to `slot`. A plain assignment would call the destructor of [`Value`], which is not inlined, even for
/// an old value that owns no memory.
#[inline]
pub fn overwrite(slot: &mut Value, value: Value) {
    match slot {
        Value::Null | Value::Bool(_) | Value::Int2(_) | Value::Int4(_) | Value::Int8(_) | Value::Float8(_) => {
            std::mem::forget(std::mem::replace(slot, value));
        }
        _ => *slot = value,
    }
}

/// Builds the expression that reads the result of a planned subquery.
pub fn subplan(id: SubplanId, type_oid: u32, typmod: i32) -> Expr {
    Expr { typmod, ..Expr::new(ExprKind::SubColumn(id.index()), type_oid) }
}

/// The expression that builds a row with named fields. `type_oid` is a row type or `record`.
pub fn named_row(names: Vec<String>, fields: Vec<Expr>, type_oid: u32) -> Expr {
    Expr::new(ExprKind::JoinRow(Box::new(JoinRow { alias: None, names, fields })), type_oid)
}

/// An expression and its compiled form, which is built on first use. Clones share both.
pub(crate) struct LazyCompiledExpr<T>(Arc<(Expr, OnceLock<T>)>);

impl<T> LazyCompiledExpr<T> {
    pub fn new(expr: Expr) -> Self {
        LazyCompiledExpr(Arc::new((expr, OnceLock::new())))
    }

    pub fn expr(&self) -> &Expr {
        &self.0.0
    }

    /// Returns the compiled form, compiling on first use. Errors are not cached, so the next use compiles again.
    #[inline]
    pub fn get(&self, compile: impl FnOnce(&Expr) -> Result<T>) -> Result<&T> {
        let (expr, program) = &*self.0;
        match program.get() {
            Some(program) => Ok(program),
            None => compile(expr).map(|new| program.get_or_init(|| new)),
        }
    }
}

impl<T> Clone for LazyCompiledExpr<T> {
    fn clone(&self) -> Self {
        LazyCompiledExpr(Arc::clone(&self.0))
    }
}

impl<T> PartialEq for LazyCompiledExpr<T> {
    fn eq(&self, other: &Self) -> bool {
        self.expr() == other.expr()
    }
}

impl<T> fmt::Debug for LazyCompiledExpr<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.expr().fmt(formatter)
    }
}

/// An expression that yields one value. It caches the functions and domain constraints that it looks up on first use.
#[derive(Clone, Debug, PartialEq)]
pub struct Scalar(LazyCompiledExpr<CompiledExpr>);

impl Scalar {
    /// Wraps an expression, which is compiled on first use.
    pub fn new(expr: Expr) -> Self {
        Scalar(LazyCompiledExpr::new(expr))
    }

    /// Returns the uncompiled expression.
    #[inline]
    pub fn expr(&self) -> &Expr {
        self.0.expr()
    }

    /// Evaluates the expression for the current row. Fails if a function in it fails, or with 0A000 if a function is
    /// not implemented.
    #[inline]
    pub fn eval(&self, environment: &mut dyn Environment) -> Result<Value> {
        self.compiled_node(environment)?.value(&mut EvalScope::new(environment))
    }

    /// Evaluates a condition, treating NULL as false.
    #[inline]
    pub fn is_true(&self, environment: &mut dyn Environment) -> Result<bool> {
        Ok(self.compiled_node(environment)?.truth(&mut EvalScope::new(environment))? == Some(true))
    }

    #[inline]
    fn compiled_node(&self, environment: &dyn Environment) -> Result<&CompiledExpr> {
        environment.runtime().activate();
        self.0.get(|expr| Compiler::root(expr, environment.runtime()))
    }
}
