//! Reads a part of a large value at the cost of that part.
//!
//! Two things would cost the whole value. One is a copy: so a container is evaluated to a [`Place`], from which it is
//! borrowed. The other is the search in a `jsonb` value, which is held as text: so whoever keeps a value also keeps a
//! [`JsonbIndex`] for it, and clears that when the value changes ([`Registers`]).

mod jsonb_read;
mod jsonb_search;
mod registers;

use std::sync::Arc;

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

pub use self::registers::Registers;
use super::{
    compiler::{Compiler, is_cheap},
    environment::MemoKey,
    node::{CompiledExpr, EvalScope, malformed_expr_error},
};
pub use crate::functions::jsonb_index::{JsonbIndex, Operand};
use crate::tree::{Expr, ExprKind};

/// A value that never changes, with its index.
pub(super) struct IndexedValue {
    value: Value,
    index: JsonbIndex,
}

impl IndexedValue {
    fn new(value: Value) -> Self {
        IndexedValue { value, index: JsonbIndex::default() }
    }

    fn operand(&self) -> Operand<'_> {
        Operand { value: &self.value, index: Some(&self.index) }
    }
}

/// A compiled expression whose value is borrowed instead of copied.
pub(super) enum PlaceExpr {
    Node(CompiledExpr),
    Constant(IndexedValue),
    /// A computation that has the same result for all rows.
    Invariant(CompiledExpr, MemoKey),
    /// The field of a row at this position.
    Field(Box<PlaceExpr>, usize),
    Coalesce(Vec<PlaceExpr>),
}

/// Where the value of a [`PlaceExpr`] is.
pub(super) enum Place<'a> {
    /// A node, with the result of its [`CompiledExpr::compute`].
    Node(&'a CompiledExpr, Option<Value>),
    Constant(&'a IndexedValue),
    Memoized(Arc<IndexedValue>),
    Field(Box<Place<'a>>, usize),
}

impl PlaceExpr {
    pub fn evaluate(&self, scope: &mut EvalScope<'_>) -> Result<Place<'_>> {
        match self {
            PlaceExpr::Node(node) => Ok(Place::Node(node, node.compute(scope)?)),
            PlaceExpr::Constant(constant) => Ok(Place::Constant(constant)),
            PlaceExpr::Invariant(node, key) => {
                let shared = scope.memoize(*key, |scope| Ok(Arc::new(IndexedValue::new(node.value(scope)?))))?;
                Ok(Place::Memoized(shared))
            }
            PlaceExpr::Field(row, position) => Ok(Place::Field(Box::new(row.evaluate(scope)?), *position)),
            PlaceExpr::Coalesce(operands) => {
                let (last, others) = operands.split_last().ok_or_else(|| malformed_expr_error("an empty COALESCE"))?;
                for operand in others {
                    let place = operand.evaluate(scope)?;
                    if !place.read(scope)?.value.is_null() {
                        return Ok(place);
                    }
                }
                last.evaluate(scope)
            }
        }
    }
}

impl Place<'_> {
    pub fn read<'a>(&'a self, scope: &'a EvalScope<'_>) -> Result<Operand<'a>> {
        match self {
            Place::Node(node, computed) => {
                let index = if computed.is_some() { None } else { node.index(scope) };
                Ok(Operand { value: node.read(computed, scope)?, index })
            }
            Place::Constant(constant) => Ok(constant.operand()),
            Place::Memoized(shared) => Ok(shared.operand()),
            Place::Field(row, position) => {
                let row = row.read(scope)?;
                let field = if let Value::Record(record) = row.value { record.values.get(*position) } else { None };
                Ok(Operand { value: field.unwrap_or(&Value::Null), index: row.index })
            }
        }
    }
}

impl Compiler<'_> {
    pub(super) fn place(self, expr: &Expr) -> Result<PlaceExpr> {
        match &expr.kind {
            ExprKind::FieldSelect(row, position) => Ok(PlaceExpr::Field(Box::new(self.place(row)?), *position)),
            ExprKind::Coalesce(operands) => {
                operands.iter().map(|operand| self.place(operand)).collect::<Result<_>>().map(PlaceExpr::Coalesce)
            }
            _ => Ok(match self.compile_with_key(expr)? {
                (CompiledExpr::Constant(value), _) => PlaceExpr::Constant(IndexedValue::new(value)),
                (node @ CompiledExpr::Computation(_), Some(key)) if !is_cheap(expr) => PlaceExpr::Invariant(node, key),
                (node, _) => PlaceExpr::Node(node),
            }),
        }
    }
}

/// Returns whether the expression reads an element or a bound of an array or of a `jsonb` value, and cannot fail unless
/// an operand does.
pub fn is_element_read(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Subscript(subscript) => {
            let container = subscript.container.ty;
            let is_array = crate::catalog::type_of(container).is_some_and(|row| row.is_array());
            subscript.assign.is_none() && (is_array || container == oid::JSONB)
        }
        ExprKind::Func(call) => {
            let name = builtin::proc_by_oid(call.oid).map(|row| row.name);
            matches!(name, Some("array_length" | "array_lower" | "array_upper" | "cardinality"))
                || jsonb_read::is_infallible_read(call)
        }
        _ => false,
    }
}
