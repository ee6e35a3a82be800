//! The inputs of an expression: the current row's columns (registers), parameters, subqueries and the session.

use std::{
    any::Any,
    sync::atomic::{AtomicU64, Ordering},
};

use rupg_common::{Error, Result};
use rupg_types::Value;

use super::element::{JsonbIndex, Operand};
use crate::Runtime;

/// The number of a register: a slot that holds one column of the current row during execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub u32);

impl ColumnId {
    /// Returns the register's position in [`Environment::registers`].
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Identifies a subquery of an expression, by its position among the plan's subplans.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubplanId(pub u32);

impl SubplanId {
    /// Returns the subquery's position among the subplans of its plan.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Supplies an expression with its inputs: the current row, the parameters, subquery results and the session.
pub trait Environment {
    /// Returns the values of the current row, indexed by [`ColumnId`].
    fn registers(&self) -> &[Value];
    /// Returns the register at `position`, as expressions read it.
    fn register(&self, position: usize) -> Option<&Value> {
        self.registers().get(position)
    }
    /// Returns the index of the register at `position`. It must be cleared whenever that register changes.
    fn register_index(&self, _position: usize) -> Option<&JsonbIndex> {
        None
    }
    /// Returns the index of all parameters.
    fn parameter_index(&self) -> Option<&JsonbIndex> {
        None
    }
    /// The values of `$1`, `$2`, ….
    fn parameters(&self) -> &[Value];
    /// Returns the evaluation context, which gives access to the session's settings and catalog.
    fn runtime(&self) -> &Runtime<'_>;
    /// The value of a subquery for the current row.
    fn subplan(&mut self, id: SubplanId) -> Result<Value>;
    /// Lends the value of a subquery, if it is at hand and cannot change during the evaluation of an expression.
    fn stored_subplan(&self, _id: SubplanId) -> Option<Operand<'_>> {
        None
    }
    /// Returns the cache for subexpressions that have the same value for all rows, or `None` to recompute them for each
    /// row. The cache is valid only for one statement with one set of parameter values.
    fn memo(&mut self) -> Option<&mut Memo> {
        None
    }
}

/// An environment for evaluating an expression over one given row. The expression must have no subqueries.
pub struct RowEnvironment<'a> {
    registers: &'a [Value],
    parameters: &'a [Value],
    runtime: &'a Runtime<'a>,
}

impl<'a> RowEnvironment<'a> {
    /// Creates an environment in which register n is `registers[n]`.
    pub fn new(registers: &'a [Value], parameters: &'a [Value], runtime: &'a Runtime<'a>) -> Self {
        RowEnvironment { registers, parameters, runtime }
    }
}

impl Environment for RowEnvironment<'_> {
    fn registers(&self) -> &[Value] {
        self.registers
    }

    fn parameters(&self) -> &[Value] {
        self.parameters
    }

    fn runtime(&self) -> &Runtime<'_> {
        self.runtime
    }

    fn subplan(&mut self, _: SubplanId) -> Result<Value> {
        Err(Error::internal("a subquery was evaluated outside of a plan"))
    }
}

/// The results of subexpressions that are the same for all rows.
#[derive(Default)]
pub struct Memo {
    entries: Vec<(MemoKey, Box<dyn Any + Send + Sync>)>,
}

/// Identifies one compiled subexpression in the cache of row-independent results.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct MemoKey {
    id: u64,
    reads_settings: bool,
}

impl MemoKey {
    pub fn new(reads_settings: bool) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        MemoKey { id: NEXT.fetch_add(1, Ordering::Relaxed), reads_settings }
    }
}

impl Memo {
    /// The maximum number of cached subexpression results. It is small, because lookups are linear.
    const MAX_ENTRIES: usize = 64;

    /// Drops the cached results that depend on session settings such as the time zone. Call it after running code that
    /// may have changed those settings.
    #[inline]
    pub fn forget_settings(&mut self) {
        self.entries.retain(|(key, _)| !key.reads_settings);
    }

    pub(super) fn get<T: Any>(&self, key: MemoKey) -> Option<&T> {
        self.entries.iter().find(|(candidate, _)| *candidate == key)?.1.downcast_ref()
    }

    pub(super) fn insert<T: Any + Clone + Send + Sync>(&mut self, key: MemoKey, value: &T) {
        if self.entries.len() < Self::MAX_ENTRIES {
            self.entries.push((key, Box::new(value.clone())));
        }
    }
}
