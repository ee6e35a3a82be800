//! Aggregates computed by calling their state transition function, such as user-defined ones (manual, CREATE AGGREGATE
//! and 38.12.1).

use std::sync::Arc;

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    Runtime,
    catalog::{self, Aggregate},
    eval::{copy_of, function::Function},
    functions::{bivariate, collations},
    oids::is_user_defined,
    tree,
};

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
    is_user_defined(function) && !crate::extensions::is_native(function)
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
        row: &Aggregate,
        declaration: &catalog::Function,
        arguments: &[u32],
        result: u32,
        is_moving: bool,
        runtime: &Runtime<'_>,
    ) -> Result<Self> {
        let collation = arguments.last().copied().filter(|type_oid| collations::is_collation_type(*type_oid));
        let arguments = &arguments[..arguments.len() - usize::from(collation.is_some())];

        let is_user_defined = is_user_defined(row.oid);
        let moving = row.moving.as_ref().filter(|_| is_moving);
        let catalog::Transition { function: forward, final_function: last, final_extra: has_extra, .. } =
            *moving.unwrap_or(&row.plain);
        let initial = if bivariate::AGGREGATES.contains(&row.oid) {
            Some(bivariate::INITIAL_STATE)
        } else {
            moving.unwrap_or(&row.plain).initial.as_deref()
        };

        let declared = moving.unwrap_or(&row.plain).state_type;
        let inputs = declaration.input_types.iter().copied().zip(arguments.iter().copied());
        let state_type = actual_type(declared, &Vec::from_iter(inputs.chain([(declaration.result, result)])));
        let step_types = [&[state_type], arguments].concat();

        let authority = if is_user_defined { runtime.authority() } else { None };
        let support = |function: u32, types: &[u32], result: u32| {
            if let Some(authority) = &authority {
                authority.check_support_function(row.oid, function)?;
            }
            let collation = collation.filter(|_| takes_collation(function));
            Function::new(function, types.iter().copied().chain(collation).collect(), result, runtime)
                .map(Function::granted)
        };
        let step = |function| support(function, &step_types, state_type);
        let final_types = if has_extra { &step_types[..] } else { &step_types[..1] };
        let last = if last == 0 { None } else { Some(support(last, final_types, result)?) };

        let functions = Arc::new(SupportFunctions {
            is_shareable: is_user_defined && row.plain.final_modify != b'w',
            transition: step(forward)?,
            inverse: moving.map(|aggregate| step(aggregate.inverse)).transpose()?,
            final_function: last.map(|function| (function, final_types.len())),
            collation_type: collation,
            has_initial_value: initial.is_some(),
            is_unbounded: row.sort_operator == 0
                && catalog::type_of(state_type).is_some_and(|row| row.layout.length < 0),
        });

        let state = initial.map_or(Ok(Value::Null), |text| runtime.input(state_type, text, -1))?;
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
        let forward = &self.functions.transition;
        let others = &other.functions.transition;
        self.is_shareable()
            && other.is_shareable()
            && (forward.row.oid, forward.result) == (others.row.oid, others.result)
            && self.state == other.state
    }

    /// Takes over the inputs of an aggregate that [is like](Transition::is_like) this one.
    pub fn copy_state(&mut self, other: &Self) {
        self.state = other.state.clone();
        self.count = other.count;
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
            Some(first) if self.count == 1 && forward.row.is_strict && !has_initial_value => self.state = first.clone(),
            _ => advance_state(forward, &mut self.state, self.functions.inputs_of(forward, arguments), runtime)?,
        }

        if self.is_invertible() && self.state.is_null() {
            pg_bail!(NULL_VALUE_NOT_ALLOWED, "moving-aggregate transition function must not return null");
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
        let Some((function, count)) = &self.functions.final_function else { return copy_of(&self.state) };
        let mut arguments = vec![copy_of(&self.state)?];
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
        if array.values.len() == array.values.capacity() {
            crate::interrupt::allocate(2 * size_of_val(&array.values[..]))?;
        }
        array.values.push(Some(copy_of(element)?).filter(|element| !element.is_null()));
        dimension.len += 1;
        return Ok(());
    }

    let old = std::mem::replace(state, Value::Null);
    *state = match arguments {
        [only] if function.fast_path.is_some() => function.call_binary(&old, only, runtime)?,
        _ => function.call(&Vec::from_iter([old].into_iter().chain(arguments.iter().cloned())), runtime)?,
    };
    Ok(())
}

/// The two families of polymorphic types. Each lists its array, range and multirange type, and then its element types.
const POLYMORPHIC_FAMILIES: [&[u32]; 2] = [
    &[oid::ANYARRAY, oid::ANYRANGE, oid::ANYMULTIRANGE, oid::ANYELEMENT, oid::ANYNONARRAY, oid::ANYENUM],
    &[
        oid::ANYCOMPATIBLEARRAY,
        oid::ANYCOMPATIBLERANGE,
        oid::ANYCOMPATIBLEMULTIRANGE,
        oid::ANYCOMPATIBLE,
        oid::ANYCOMPATIBLENONARRAY,
    ],
];

/// Returns what a state type stands for in a call. `bound` has the declared and actual types of its inputs and result.
fn actual_type(declared: u32, bound: &[(u32, u32)]) -> u32 {
    let Some(family) = POLYMORPHIC_FAMILIES.into_iter().find(|family| family.contains(&declared)) else {
        return declared;
    };

    let actual_of = |kinds: &[u32]| bound.iter().find(|(kind, _)| kinds.contains(kind)).map(|(_, actual)| *actual);
    let row = |ty: u32| catalog::type_of(tree::base_type(ty));
    let range = || actual_of(&family[1..2]).or_else(|| row(actual_of(&family[2..3])?)?.multirange_of());
    let element = || {
        let of_array = actual_of(&family[..1]).map(tree::element_type);
        actual_of(&family[3..]).or(of_array).or_else(|| Some(row(range()?)?.range()?.subtype))
    };
    let derived = || match family.iter().position(|kind| *kind == declared)? {
        0 => Some(catalog::type_of(element()?)?.array),
        1 => range(),
        2 => Some(row(range()?)?.range()?.multirange),
        _ => element(),
    };

    actual_of(&[declared]).or_else(derived).unwrap_or(declared)
}
