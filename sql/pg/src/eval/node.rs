//! The compiled form of an expression.

use std::any::Any;

use rupg_common::{Error, Result};
use rupg_types::Value;

use super::{
    copy_of,
    element::JsonbIndex,
    environment::{Environment, MemoKey, SubplanId},
};
use crate::Runtime;

/// The state of one evaluation of an expression: its inputs, and the current value of the `CaseTest` placeholder.
pub(super) struct EvalScope<'a> {
    pub environment: &'a mut dyn Environment,
    /// The value of `CaseTest`: the operand of CASE, an array element being cast, or the old value in an assignment.
    case_test_value: Option<Value>,
}

impl<'a> EvalScope<'a> {
    #[inline]
    pub fn new(environment: &'a mut dyn Environment) -> Self {
        EvalScope { environment, case_test_value: None }
    }

    #[inline]
    pub fn runtime(&self) -> &Runtime<'_> {
        self.environment.runtime()
    }

    /// Runs `body` while [`CompiledExpr::Placeholder`] evaluates to `value`, such as the operand of a CASE.
    pub fn with_placeholder<T>(&mut self, value: Value, body: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.case_test_value.replace(value);
        let result = body(self);
        self.case_test_value = outer;
        result
    }

    /// Returns the cached result for `key`, or else calls `compute` and caches its result.
    pub fn memoize<T>(&mut self, key: MemoKey, compute: impl FnOnce(&mut Self) -> Result<T>) -> Result<T>
    where
        T: Any + Clone + Send + Sync,
    {
        if let Some(cached) = self.environment.memo().and_then(|memo| memo.get::<T>(key)) {
            return Ok(cached.clone());
        }
        let value = compute(self)?;
        if let Some(memo) = self.environment.memo() {
            memo.insert(key, &value);
        }
        Ok(value)
    }

    /// Like [`EvalScope::memoize`], for a value, which may be large. Fails like [`copy_of`].
    pub fn memoize_value(&mut self, key: MemoKey, compute: impl FnOnce(&mut Self) -> Result<Value>) -> Result<Value> {
        match self.environment.memo().and_then(|memo| memo.get::<Value>(key)) {
            Some(cached) => copy_of(cached),
            None => self.memoize(key, compute),
        }
    }
}

type Closure<T> = Box<dyn Fn(&mut EvalScope<'_>) -> Result<T> + Send + Sync>;

/// A compiled expression. The positions in `Register` and `Parameter` are 0-based.
pub(super) enum CompiledExpr {
    Constant(Value),
    Register(usize),
    Parameter(usize),
    Placeholder,
    Subplan(SubplanId),
    /// A closure that returns a boolean, with `None` for NULL.
    Predicate(Closure<Option<bool>>),
    Computation(Closure<Value>),
}

impl CompiledExpr {
    pub fn predicate(test: impl Fn(&mut EvalScope<'_>) -> Result<Option<bool>> + Send + Sync + 'static) -> Self {
        CompiledExpr::Predicate(Box::new(test))
    }

    pub fn computation(compute: impl Fn(&mut EvalScope<'_>) -> Result<Value> + Send + Sync + 'static) -> Self {
        CompiledExpr::Computation(Box::new(compute))
    }

    #[inline]
    pub fn value(&self, scope: &mut EvalScope<'_>) -> Result<Value> {
        match self {
            CompiledExpr::Predicate(test) => Ok(test(scope)?.map_or(Value::Null, Value::Bool)),
            CompiledExpr::Computation(compute) => compute(scope),
            CompiledExpr::Subplan(id) => scope.environment.subplan(*id),
            _ => copy_of(self.read(&None, scope)?),
        }
    }

    #[inline]
    pub fn truth(&self, scope: &mut EvalScope<'_>) -> Result<Option<bool>> {
        match self {
            CompiledExpr::Predicate(test) => test(scope),
            _ => self.inspect(scope, |value, _| Ok(value.as_bool())),
        }
    }

    /// The first of two steps that evaluate a node without copying its value. Returns the computed value, or `None` for
    /// a constant, column, parameter or stored subquery result, which `read` can borrow in place.
    #[inline]
    pub fn compute(&self, scope: &mut EvalScope<'_>) -> Result<Option<Value>> {
        match self {
            CompiledExpr::Predicate(_) | CompiledExpr::Computation(_) => self.value(scope).map(Some),
            CompiledExpr::Subplan(id) if scope.environment.stored_subplan(*id).is_none() => self.value(scope).map(Some),
            _ => Ok(None),
        }
    }

    /// Borrows the node's value without copying it. `computed` must be the result of calling `compute` on this node.
    ///
    /// The two steps are separate so that an operator can first compute all its operands, and then borrow them
    /// together.
    #[inline]
    pub fn read<'a>(&'a self, computed: &'a Option<Value>, scope: &'a EvalScope<'_>) -> Result<&'a Value> {
        let value = match self {
            CompiledExpr::Constant(value) => Some(value),
            CompiledExpr::Register(at) => scope.environment.register(*at),
            CompiledExpr::Parameter(at) => scope.environment.parameters().get(*at),
            CompiledExpr::Placeholder => scope.case_test_value.as_ref(),
            CompiledExpr::Subplan(id) if computed.is_none() => {
                scope.environment.stored_subplan(*id).map(|stored| stored.value)
            }
            CompiledExpr::Subplan(_) | CompiledExpr::Predicate(_) | CompiledExpr::Computation(_) => computed.as_ref(),
        };
        value.ok_or_else(|| malformed_expr_error("a column or a parameter without a value"))
    }

    /// Returns the index that the environment keeps for the value which `read` borrows from it.
    pub fn index<'a>(&self, scope: &'a EvalScope<'_>) -> Option<&'a JsonbIndex> {
        match self {
            CompiledExpr::Register(at) => scope.environment.register_index(*at),
            CompiledExpr::Parameter(_) => scope.environment.parameter_index(),
            CompiledExpr::Subplan(id) => scope.environment.stored_subplan(*id)?.index,
            _ => None,
        }
    }

    /// Evaluates the node, and lends its value to `body`.
    #[inline]
    pub fn inspect<T>(
        &self,
        scope: &mut EvalScope<'_>,
        body: impl FnOnce(&Value, &EvalScope<'_>) -> Result<T>,
    ) -> Result<T> {
        let computed = self.compute(scope)?;
        body(self.read(&computed, scope)?, scope)
    }
}

/// Evaluates two nodes in order, and lends their values to `body`.
#[inline]
pub(super) fn with_evaluated_pair<T>(
    [left, right]: &[CompiledExpr; 2],
    scope: &mut EvalScope<'_>,
    body: impl FnOnce(&Value, &Value, &EvalScope<'_>) -> Result<T>,
) -> Result<T> {
    let first = left.compute(scope)?;
    let second = right.compute(scope)?;
    body(left.read(&first, scope)?, right.read(&second, scope)?, scope)
}

/// Evaluates nodes in order.
pub(super) fn eval_all(nodes: &[CompiledExpr], scope: &mut EvalScope<'_>) -> Result<Vec<Value>> {
    let mut values = Vec::with_capacity(nodes.len());
    for node in nodes {
        values.push(node.value(scope)?);
    }
    Ok(values)
}

/// Builds the internal error for an expression that the analyser or the planner should have rejected.
#[cold]
pub(super) fn malformed_expr_error(description: &str) -> Error {
    Error::internal(format!("an expression has {description}"))
}
