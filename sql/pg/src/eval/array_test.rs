//! `x op ANY (array)` and `x op ALL (array)`, which also implement IN and NOT IN lists (manual, 9.24).

use std::{
    cmp::Ordering,
    sync::{
        Arc, OnceLock,
        atomic::{self, AtomicU32},
    },
};

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{
    compiler::Compiler,
    conditional::three_valued_and_or,
    fast_path::{FastPath, compare},
    function::Function,
    node::{CompiledExpr, malformed_expr_error, with_evaluated_pair},
    value_bytes,
};
use crate::{Runtime, functions::native::arrays::sort_by, interrupt, tree::Expr};

/// The threshold for switching from linear to binary search. An array is sorted once it has more elements than this,
/// and has been searched more often than this.
const LINEAR_SEARCH_LIMIT: u32 = 8;

struct ScalarArrayOp {
    operator: Function,
    is_any: bool,
    /// True if the test is `= ANY` or `<> ALL` on a type that [`compare`] can order. The array can then be sorted and
    /// binary-searched.
    is_membership: bool,
}

/// An array that many rows are tested against.
struct SharedArray {
    array: Value,
    search_count: AtomicU32,
    /// The non-NULL elements in sorted order, built on demand.
    sorted_elements: OnceLock<Vec<Value>>,
}

impl SharedArray {
    fn new(array: Value) -> Arc<Self> {
        Arc::new(SharedArray { array, search_count: AtomicU32::new(0), sorted_elements: OnceLock::new() })
    }
}

impl ScalarArrayOp {
    fn linear_search(&self, operand: &Value, array: &Value, runtime: &Runtime<'_>) -> Result<Option<bool>> {
        let Value::Array(array) = array else { return Ok(None) };
        let elements = array.values.iter().map(|element| element.as_ref().unwrap_or(&Value::Null));
        let steps = 1 + value_bytes(operand) / 16;
        let test = |element| interrupt::step(steps).and_then(|()| self.operator.test(operand, element, runtime));
        three_valued_and_or(self.is_any, elements.map(test))
    }

    fn search(&self, operand: &Value, shared: &SharedArray, runtime: &Runtime<'_>) -> Result<Option<bool>> {
        let order = |left: &Value, right: &Value| compare(left, right).unwrap_or(Ordering::Equal);
        if let Value::Array(array) = &shared.array
            && self.is_membership
            && array.values.len() > LINEAR_SEARCH_LIMIT as usize
            && array.values.iter().flatten().next().is_some_and(|first| compare(operand, first).is_some())
            && (shared.sorted_elements.get().is_some()
                || shared.search_count.fetch_add(1, atomic::Ordering::Relaxed) >= LINEAR_SEARCH_LIMIT)
        {
            let sorted = match shared.sorted_elements.get() {
                Some(sorted) => sorted,
                None => {
                    interrupt::allocate(value_bytes(&shared.array))?;
                    let mut elements = Vec::with_capacity(array.values.len());
                    elements.extend(array.values.iter().flatten().cloned());
                    sort_by(&mut elements, order)?;
                    shared.sorted_elements.get_or_init(|| elements)
                }
            };
            let is_found = sorted.binary_search_by(|element| order(element, operand)).is_ok();
            return Ok((is_found || sorted.len() == array.values.len()).then_some(is_found == self.is_any));
        }

        self.linear_search(operand, &shared.array, runtime)
    }
}

impl Compiler<'_> {
    pub fn array_test(self, operator: u32, is_any: bool, operands: &[Expr]) -> Result<CompiledExpr> {
        let [operand, array] = operands else { return Err(malformed_expr_error("ANY or ALL without two operands")) };
        let element = crate::tree::element_type(array.ty);
        let operator = Function::new(operator, vec![operand.ty, element], oid::BOOL, self.runtime)?;
        let is_membership =
            matches!(operator.fast_path, Some(FastPath::Comparison(accepts)) if accepts == [!is_any, is_any, !is_any]);
        let test = ScalarArrayOp { operator, is_any, is_membership };

        let operand = self.compile(operand)?;
        let (array, key) = self.compile_with_key(array)?;
        if let CompiledExpr::Constant(array) = array {
            let shared = SharedArray::new(array);
            return Ok(CompiledExpr::predicate(move |scope| {
                operand.inspect(scope, |operand, scope| test.search(operand, &shared, scope.runtime()))
            }));
        }

        let pair = [operand, array];
        Ok(CompiledExpr::predicate(move |scope| match key.filter(|_| scope.environment.memo().is_some()) {
            Some(key) => {
                let shared = scope.memoize(key, |scope| pair[1].value(scope).map(SharedArray::new))?;
                pair[0].inspect(scope, |operand, scope| test.search(operand, &shared, scope.runtime()))
            }
            None => with_evaluated_pair(&pair, scope, |operand, array, scope| {
                test.linear_search(operand, array, scope.runtime())
            }),
        }))
    }
}
