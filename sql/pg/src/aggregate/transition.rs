//! Aggregates computed by calling their state transition function, such as user-defined ones (manual, CREATE AGGREGATE
//! and 38.12.1).

use std::sync::Arc;

use rupg_analyze::{Env, types};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{AggregateRow, ProcRow};
use rupg_types::Value;

use crate::{Runtime, eval::function::Function, functions::collations};

struct SupportFunctions {
    transition: Function,
    inverse: Option<Function>,
    /// The final function and its number of arguments. The first argument is the state; any others (FINALFUNC_EXTRA)
    /// are passed as NULL.
    final_function: Option<(Function, usize)>,
    /// The made-up type of the call's extra argument, if it passes a collation on to these functions.
    collation_type: Option<u32>,
    has_initial_value: bool,
    is_unbounded: bool,
    /// Whether the aggregate is user-defined, and other calls may share its state (`FINALFUNC_MODIFY`).
    is_shareable: bool,
}

impl SupportFunctions {
    /// Returns the values of an input row that `function` takes.
    fn inputs_of<'a>(&self, function: &Function, row: &'a [Value]) -> &'a [Value] {
        &row[..row.len() - usize::from(self.collation_type.is_some() && !takes_collation(function.row.oid))]
    }
}

/// Returns true for a function in SQL or PL/pgSQL, which takes the collation of its call as an extra argument.
fn takes_collation(function: u32) -> bool {
    crate::oids::object_of(function).is_some() && !crate::extensions::is_native(function)
}

#[derive(Clone)]
pub(super) struct TransitionState {
    functions: Arc<SupportFunctions>,
    state: Value,
    /// The number of inputs in the state.
    count: u64,
}

impl TransitionState {
    pub fn new(
        row: &AggregateRow,
        declaration: &ProcRow,
        arguments: &[u32],
        result: u32,
        is_moving: bool,
        runtime: &Runtime<'_>,
    ) -> Result<Self> {
        let collation = arguments.last().copied().filter(|type_oid| collations::is_collation_type(*type_oid));
        let arguments = &arguments[..arguments.len() - usize::from(collation.is_some())];
        let catalog = Env::catalog(runtime).filter(|_| is_moving);
        let moving = catalog.and_then(|catalog| {
            catalog.aggregates().find(|aggregate| aggregate.function == row.fnoid && aggregate.minvtransfn != 0)
        });
        let (forward, last, has_extra, declared, initial) = match moving {
            Some(moving) => {
                (moving.mtransfn, moving.mfinalfn, moving.mfinalextra, moving.mtranstype, moving.minitval.as_deref())
            }
            None => (row.transfn, row.finalfn, row.finalextra, row.transtype, row.initval),
        };
        let state_type = match types::is_polymorphic(declared) {
            true if last == 0 => result,
            true => rupg_analyze::resolve_polymorphic(arguments, &mut declaration.argtypes.to_vec(), declared)?,
            false => declared,
        };
        let all = [&[state_type], arguments].concat();
        let support = |function: u32, types: &[u32], result: u32| {
            let collation = collation.filter(|_| takes_collation(function));
            Function::new(function, types.iter().copied().chain(collation).collect(), result, runtime)
        };
        let step = |function| support(function, &all, state_type);
        let of_last = if has_extra { &all[..] } else { &all[..1] };
        let last = (last != 0).then(|| support(last, of_last, result)).transpose()?;
        let definition =
            Env::catalog(runtime).and_then(|all| all.aggregates().find(|aggregate| aggregate.function == row.fnoid));
        let functions = Arc::new(SupportFunctions {
            is_shareable: definition.is_some_and(|definition| definition.finalmodify != b'w'),
            transition: step(forward)?,
            inverse: moving.map(|aggregate| step(aggregate.minvtransfn)).transpose()?,
            final_function: last.map(|function| (function, of_last.len())),
            collation_type: collation,
            has_initial_value: initial.is_some(),
            is_unbounded: row.sortop == 0 && types::row(state_type).is_some_and(|row| row.len < 0),
        });
        let state = initial.map_or(Ok(Value::Null), |text| Env::input(runtime, state_type, text, -1))?;
        Ok(TransitionState { functions, state, count: 0 })
    }

    pub fn is_unbounded(&self) -> bool {
        self.functions.is_unbounded
    }

    pub fn is_shareable(&self) -> bool {
        self.functions.is_shareable
    }

    /// Returns true if the same inputs give both aggregates the same state, and both may share it.
    pub fn is_like(&self, other: &Self) -> bool {
        let (forward, others) = (&self.functions.transition, &other.functions.transition);
        self.is_shareable()
            && other.is_shareable()
            && (forward.row.oid, forward.result) == (others.row.oid, others.result)
            && self.state == other.state
    }

    /// Takes over the inputs of an aggregate that [is like](Transition::is_like) this one.
    pub fn copy_state(&mut self, other: &Self) {
        (self.state, self.count) = (other.state.clone(), other.count);
    }

    pub fn is_invertible(&self) -> bool {
        self.functions.inverse.is_some()
    }

    /// Adds an input row to the state. If the transition function is strict, rows with a NULL argument are skipped. If
    /// the aggregate also has no initial value, the first non-NULL input becomes the state.
    pub fn advance(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        let SupportFunctions { transition: forward, has_initial_value, .. } = &*self.functions;
        if forward.skips(arguments) {
            return Ok(());
        }
        self.count += 1;
        match arguments.first() {
            Some(first) if self.count == 1 && forward.row.strict && !has_initial_value => self.state = first.clone(),
            _ => advance_state(forward, &mut self.state, self.functions.inputs_of(forward, arguments), runtime)?,
        }
        if self.is_invertible() && self.state.is_null() {
            let message = "moving-aggregate transition function must not return null";
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(())
    }

    /// Removes an input from the state with the inverse transition function. Returns `false` if the caller must
    /// recompute the aggregate instead: when that function returns NULL, or when no input would remain.
    pub fn retreat(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<bool> {
        match &self.functions.inverse {
            Some(inverse) if inverse.skips(arguments) => Ok(true),
            Some(inverse) if self.count > 1 => {
                self.count -= 1;
                let arguments = self.functions.inputs_of(inverse, arguments);
                advance_state(inverse, &mut self.state, arguments, runtime).map(|()| !self.state.is_null())
            }
            _ => Ok(false),
        }
    }

    pub fn result(&self, runtime: &Runtime<'_>) -> Result<Value> {
        let Some((function, count)) = &self.functions.final_function else { return Ok(self.state.clone()) };
        let mut arguments = vec![self.state.clone()];
        arguments.resize(*count, Value::Null);
        // Only the type of the extra argument matters.
        arguments.extend(self.functions.collation_type.filter(|_| takes_collation(function.row.oid)).map(Value::Oid));
        function.call(&arguments, runtime)
    }
}

fn advance_state(function: &Function, state: &mut Value, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
    /// `pg_proc.oid` of `array_append`.
    const ARRAY_APPEND: u32 = 378;
    // A call would copy the state, and so take quadratic time for the group.
    if let (ARRAY_APPEND, Value::Array(array), [element]) = (function.row.oid, &mut *state, arguments)
        && let [dimension] = array.dims.as_mut_slice()
        && dimension.lower == 1
        && dimension.len < i32::MAX - 1
    {
        dimension.len += 1;
        array.values.push(Some(element.clone()).filter(|element| !element.is_null()));
        return Ok(());
    }
    let old = std::mem::replace(state, Value::Null);
    *state = match arguments {
        [only] if function.fast_path.is_some() => function.call_binary(&old, only, runtime)?,
        _ => function.call(&Vec::from_iter([old].into_iter().chain(arguments.iter().cloned())), runtime)?,
    };
    Ok(())
}
