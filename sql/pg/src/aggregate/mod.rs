//! Aggregate functions (PostgreSQL manual, 4.2.7, 9.21 and 38.12).
//!
//! The executor forms the groups and sorts the inputs of calls with DISTINCT, ORDER BY or WITHIN GROUP. This module
//! folds the inputs of one group into an [`Accumulator`].

mod collection;
mod extreme;
mod interval;
mod ordered_set;
mod state;
mod sum;
mod transition;
pub mod value_list;

use rupg_common::{Error, Result};
use rupg_types::Value;

pub use state::Accumulator;
use state::AggregateState;

use crate::{
    Runtime,
    eval::{self, ColumnId, Environment, LazyCompiledExpr, Scalar, SortOrder},
    parse::parsed::not_yet,
    tree::{Aggref, Expr, ExprKind},
};

pub use value_list::value_list;

/// A call of an aggregate function in a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall(LazyCompiledExpr<AggregateFunction>);

impl AggregateCall {
    /// Wraps `expr`, an `Agg` node whose column references point to the executor's registers (current row values).
    pub fn new(expr: Expr) -> Self {
        AggregateCall(LazyCompiledExpr::new(expr))
    }

    /// Returns the aggregate call as an expression (an `Agg` node).
    pub fn expr(&self) -> &Expr {
        self.0.expr()
    }

    /// Returns the compiled form of the call. Fails with 0A000 for an aggregate that FlareDB does not implement.
    #[inline]
    pub fn function(&self, runtime: &Runtime<'_>) -> Result<&AggregateFunction> {
        self.0.get(|expr| match &expr.kind {
            ExprKind::Agg(call) => AggregateFunction::new(call, expr.ty, false, runtime),
            _ => Err(Error::internal("an expression is not a call of an aggregate")),
        })
    }

    /// Finds the calls of user-defined aggregates that need no state of their own, because an earlier call has the same
    /// inputs, transition function and initial value (manual, 38.12). Returns the positions of that earlier call and of
    /// the later one.
    pub fn shared_states<'a>(
        calls: impl Iterator<Item = &'a AggregateCall>,
        runtime: &Runtime<'_>,
    ) -> Result<Vec<(usize, usize)>> {
        let mut owners = Vec::<(usize, &Aggref, &transition::TransitionState)>::new();
        let mut shared = Vec::new();
        for (at, call) in calls.enumerate() {
            let (AggregateState::Transition(state), ExprKind::Agg(aggregate)) =
                (&call.function(runtime)?.initial_state, &call.expr().kind)
            else {
                continue;
            };
            if !state.is_shareable() || call.expr().children().into_iter().any(crate::tree::is_volatile) {
                continue;
            }

            match owners.iter().find(|(_, other, others)| state.is_like(others) && has_same_inputs(aggregate, other)) {
                Some((owner, ..)) => shared.push((*owner, at)),
                None => owners.push((at, &**aggregate, state)),
            }
        }

        Ok(shared)
    }
}

fn has_same_inputs(one: &Aggref, other: &Aggref) -> bool {
    (one.nargs, &one.args, &one.filter, &one.order, &one.distinct)
        == (other.nargs, &other.args, &other.filter, &other.order, &other.distinct)
}

/// A compiled call of an aggregate function.
pub struct AggregateFunction {
    /// The order in which the executor must supply the input rows. Each key is the position of a value within an input
    /// row, with its sort order.
    pub sort_keys: Vec<(usize, SortOrder)>,
    /// DISTINCT: only the first of several inputs with equal sort keys is aggregated.
    pub is_distinct: bool,
    /// The expressions that are evaluated for each row: the aggregate's arguments, followed by the ORDER BY expressions
    /// that are not arguments.
    inputs: Vec<Scalar>,
    /// The executor's register to read the input from, if the input is a single plain column.
    column: Option<ColumnId>,
    argument_count: usize,
    filter: Option<Scalar>,
    direct_arguments: Vec<Scalar>,
    initial_state: AggregateState,
}

/// The argument values that one row contributes to one aggregate call.
#[derive(Default)]
pub struct AggregateInput {
    passes_filter: bool,
    /// The argument values. Empty if the input is a plain column, which is read directly from the executor's register.
    values: Vec<Value>,
}

impl AggregateInput {
    /// Replaces this input with one decoded from the output of [`AggregateFunction::serialize`].
    pub fn deserialize(&mut self, function: &AggregateFunction, bytes: &mut &[u8]) -> Result<()> {
        self.values.clear();
        self.passes_filter = bytes.split_off_first() == Some(&1);
        while self.passes_filter && self.values.len() < function.inputs.len() {
            self.values.push(eval::deserialize(bytes)?);
        }
        Ok(())
    }
}

impl AggregateFunction {
    /// Compiles an aggregate call. `is_moving` means that inputs will also be removed, for a moving window frame.
    pub(crate) fn new(call: &Aggref, result: u32, is_moving: bool, runtime: &Runtime<'_>) -> Result<Self> {
        runtime.activate();
        let items = if call.distinct.is_empty() { &call.order } else { &call.distinct };
        let sort_keys =
            Vec::from_iter(items.iter().map(|item| (item.target, SortOrder::new(call.args[item.target].ty, item))));
        if !sort_keys.iter().all(|(_, order)| order.is_encodable()) {
            return Err(not_yet("ORDER BY … USING a user-defined operator in an aggregate"));
        }

        Ok(AggregateFunction {
            initial_state: AggregateState::new(call, result, &sort_keys, is_moving, runtime)?,
            sort_keys,
            is_distinct: !call.distinct.is_empty(),
            inputs: call.args.iter().cloned().map(Scalar::new).collect(),
            column: if let [only] = &call.args[..] { eval::as_column(only) } else { None },
            argument_count: call.nargs,
            filter: call.filter.as_deref().cloned().map(Scalar::new),
            direct_arguments: call.direct.iter().cloned().map(Scalar::new).collect(),
        })
    }

    /// Returns an empty accumulator for a new group.
    pub fn start(&self) -> Accumulator {
        Accumulator(self.initial_state.clone())
    }

    /// Returns true if an accumulator's memory use can grow with each input.
    pub fn is_unbounded(&self) -> bool {
        self.initial_state.is_unbounded()
    }

    /// Returns true if the call has direct arguments (those before WITHIN GROUP), which may read the group's first row.
    pub fn has_direct_arguments(&self) -> bool {
        !self.direct_arguments.is_empty()
    }

    /// Evaluates FILTER and the arguments for the current row.
    #[inline]
    pub fn evaluate(&self, environment: &mut dyn Environment, input: &mut AggregateInput) -> Result<()> {
        input.values.clear();
        input.passes_filter = self.filter.as_ref().map_or(Ok(true), |filter| filter.is_true(environment))?;
        if input.passes_filter && self.column.is_none() {
            for scalar in &self.inputs {
                input.values.push(scalar.eval(environment)?);
            }
        }
        if matches!(&self.initial_state, AggregateState::OrderedSet(set) if set.ignores_nulls()) {
            input.passes_filter &= !matches!(self.values(input, environment.registers()), Some([Value::Null]));
        }
        Ok(())
    }

    /// Returns the aggregate's argument values for one input row, or `None` if FILTER rejected the row. `registers`
    /// must still hold that row, because an argument that is a plain column is not copied into `input`.
    #[inline]
    pub fn values<'a>(&self, input: &'a AggregateInput, registers: &'a [Value]) -> Option<&'a [Value]> {
        match self.column {
            _ if !input.passes_filter => None,
            Some(column) if input.values.is_empty() => Some(std::slice::from_ref(&registers[column.index()])),
            _ => Some(&input.values),
        }
    }

    /// Appends the encoding of `input` to `bytes`. `registers` must still hold the row that the input came from.
    pub fn serialize(&self, input: &AggregateInput, registers: &[Value], bytes: &mut Vec<u8>) {
        bytes.push(input.passes_filter.into());
        self.values(input, registers).into_iter().flatten().for_each(|value| eval::serialize(value, bytes));
    }

    /// Tells an ordered-set aggregate how many sorted inputs follow, and evaluates its direct arguments. The current
    /// row of `environment` must be the group's first row.
    pub fn begin_sorted(
        &self,
        accumulator: &mut Accumulator,
        count: u64,
        environment: &mut dyn Environment,
    ) -> Result<()> {
        let AggregateState::OrderedSet(set) = &mut accumulator.0 else { return Ok(()) };
        set.begin(
            self.direct_arguments.iter().map(|argument| argument.eval(environment)).collect::<Result<_>>()?,
            count,
        )
    }

    /// Adds one row's argument values to the accumulator.
    #[inline]
    pub fn advance(&self, accumulator: &mut Accumulator, values: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        accumulator.0.advance(&values[..self.argument_count], runtime)
    }
}

#[cold]
fn wrong_input_error() -> Error {
    Error::internal("an aggregate got an input of another type")
}
