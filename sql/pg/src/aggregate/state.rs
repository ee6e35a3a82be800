//! The running state of an aggregate. Its implementation is chosen by the names of the aggregate's transition and final
//! functions in `pg_aggregate`.

use std::cmp::Ordering;

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{
    collection::CollectingAggregate,
    extreme::MovingMinMax,
    interval::IntervalSum,
    ordered_set::OrderedSetState,
    sum::{ExactSum, ExactVariance, FloatMoments, VarianceKind},
    transition::TransitionState,
};
use crate::{
    Runtime,
    catalog::{self, AggregateKind},
    eval::{SortOrder, copy_of, fast_path, function},
    oids::FIRST_USER,
    parse::parsed::not_yet,
    tree::Aggref,
};

/// The state of one aggregate call for one group or one window frame.
#[derive(Clone)]
pub struct Accumulator(pub(super) AggregateState);

#[derive(Clone)]
pub(super) enum AggregateState {
    Count(i64),
    /// `sum` of `smallint` and `integer`.
    IntegerSum {
        count: i64,
        sum: i64,
    },
    Sum(Box<ExactSum>),
    Average(Box<ExactSum>),
    Variance(Box<ExactVariance>, VarianceKind),
    Float(FloatMoments, Option<VarianceKind>),
    Interval {
        sum: Box<IntervalSum>,
        is_average: bool,
    },
    /// The state of `min` or `max`: the best value so far, and `Less` for `min` or `Greater` for `max`.
    Extreme(Value, Ordering),
    MovingExtreme(Box<MovingMinMax>),
    Collection(Box<CollectingAggregate>),
    OrderedSet(Box<OrderedSetState>),
    Transition(TransitionState),
}

impl AggregateState {
    pub fn new(
        call: &Aggref,
        result: u32,
        keys: &[(usize, SortOrder)],
        is_moving: bool,
        runtime: &Runtime<'_>,
    ) -> Result<Self> {
        let declaration = function::catalog_row(call.oid, runtime)?;
        let missing = || not_yet(&format!("aggregate function {}", function::signature(&declaration)));
        let row = catalog::aggregate(declaration.oid).ok_or_else(missing)?;

        let source = |function| crate::tree::function(function).map_or("", |function| function.body);
        let [step, last] = [row.plain.function, row.plain.final_function].map(source);
        if row.kind != AggregateKind::Normal {
            return Ok(AggregateState::OrderedSet(Box::new(OrderedSetState::new(last, keys).ok_or_else(missing)?)));
        }

        // Do not use the specialised states below for a user-defined aggregate, unless its state type is `internal`.
        // They assume the built-in initial value, and such an aggregate may declare a different one.
        let types = Vec::from_iter(call.args[..call.nargs].iter().map(|argument| argument.ty));
        let is_native = row.oid < FIRST_USER || row.plain.state_type == oid::INTERNAL;
        let native = AggregateState::for_numeric_aggregate(step, last)
            .or_else(|| AggregateState::for_min_max(step, declaration.result, is_moving))
            .or_else(|| {
                CollectingAggregate::new(step, last, &types, result).map(Box::new).map(AggregateState::Collection)
            });
        match native.filter(|_| is_native) {
            Some(state) => Ok(state),
            None if row.plain.state_type == oid::INTERNAL => Err(missing()),
            None => TransitionState::new(&row, &declaration, &types, result, is_moving, runtime)
                .map(AggregateState::Transition),
        }
    }

    fn for_numeric_aggregate(step: &str, last: &str) -> Option<Self> {
        Some(match (step, last) {
            ("int8inc" | "int8inc_any" | "int8inc_float8_float8", _) => AggregateState::Count(0),
            ("int2_sum" | "int4_sum", _) => AggregateState::IntegerSum { count: 0, sum: 0 },
            (_, "numeric_sum" | "numeric_poly_sum") => AggregateState::Sum(Box::default()),
            (_, "numeric_avg" | "numeric_poly_avg" | "int8_avg") => AggregateState::Average(Box::default()),
            (_, "interval_sum" | "interval_avg") => {
                AggregateState::Interval { sum: Box::default(), is_average: last == "interval_avg" }
            }
            ("float4_accum" | "float8_accum", _) => {
                AggregateState::Float(FloatMoments::default(), VarianceKind::of(last))
            }
            ("int2_accum" | "int4_accum" | "int8_accum" | "numeric_accum", _) => {
                AggregateState::Variance(Box::default(), VarianceKind::of(last)?)
            }
            _ => return None,
        })
    }

    fn for_min_max(step: &str, type_oid: u32, is_moving: bool) -> Option<Self> {
        let keeps = match step {
            _ if !fast_path::is_comparable(type_oid) => return None,
            _ if step.ends_with("larger") || step == "boolor_statefunc" => Ordering::Greater,
            _ if step.ends_with("smaller") || step == "booland_statefunc" => Ordering::Less,
            _ => return None,
        };
        Some(if is_moving {
            AggregateState::MovingExtreme(Box::new(MovingMinMax::new(keeps)))
        } else {
            AggregateState::Extreme(Value::Null, keeps)
        })
    }

    pub fn is_unbounded(&self) -> bool {
        match self {
            AggregateState::Transition(transition) => transition.is_unbounded(),
            other => matches!(other, AggregateState::Collection(_)),
        }
    }

    pub fn advance(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        match (self, arguments) {
            (AggregateState::Count(count), _) => *count += i64::from(!arguments.iter().any(Value::is_null)),
            (AggregateState::Transition(transition), _) => transition.advance(arguments, runtime)?,
            (AggregateState::Collection(collection), _) => collection.add(arguments, runtime)?,
            (AggregateState::OrderedSet(set), _) => set.add(arguments, runtime)?,
            (_, [] | [Value::Null, ..]) => {}
            (AggregateState::IntegerSum { count, sum }, [value, ..]) => {
                *count += 1;
                *sum = sum.wrapping_add(value.as_i64().unwrap_or_default());
            }
            (AggregateState::Sum(sum) | AggregateState::Average(sum), [value, ..]) => sum.add(value)?,
            (AggregateState::Variance(sums, _), [value, ..]) => sums.add(value)?,
            (AggregateState::Float(moments, _), [value, ..]) => {
                moments.add(fast_path::as_float(value).ok_or_else(super::wrong_input_error)?)?
            }
            (AggregateState::Interval { sum, .. }, [Value::Interval(value)]) => sum.add(value)?,
            (AggregateState::Interval { .. }, _) => return Err(super::wrong_input_error()),
            (AggregateState::Extreme(best, keeps), [value, ..]) => {
                if fast_path::compare(best, value) != Some(*keeps) {
                    *best = copy_of(value)?;
                }
            }
            (AggregateState::MovingExtreme(extreme), [value, ..]) => extreme.add(value),
        }
        Ok(())
    }
}

impl Accumulator {
    /// Takes over the inputs of a call with which this one [shares its state](super::AggregateCall::shared_states).
    pub fn copy_state(&mut self, other: &Accumulator) {
        if let (AggregateState::Transition(transition), AggregateState::Transition(other)) = (&mut self.0, &other.0) {
            transition.copy_state(other);
        }
    }

    /// Returns true if the aggregate supports removing inputs with [`Accumulator::retreat`].
    pub fn is_invertible(&self) -> bool {
        match &self.0 {
            AggregateState::Count(_)
            | AggregateState::IntegerSum { .. }
            | AggregateState::Sum(_)
            | AggregateState::Average(_) => true,
            AggregateState::Variance(..) | AggregateState::Interval { .. } | AggregateState::MovingExtreme(_) => true,
            AggregateState::Transition(transition) => transition.is_invertible(),
            _ => false,
        }
    }

    /// Removes the oldest input. If it returns `false`, the accumulator is invalid and the caller must start a new one.
    pub fn retreat(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<bool> {
        match (&mut self.0, arguments) {
            (AggregateState::Transition(transition), _) => return transition.retreat(arguments, runtime),
            (AggregateState::Collection(_), _) => return Ok(false),
            _ if arguments.iter().any(Value::is_null) => {}
            (AggregateState::Count(count), _) => *count -= 1,
            (AggregateState::IntegerSum { count, sum }, [value]) => {
                *count -= 1;
                *sum = sum.wrapping_sub(value.as_i64().unwrap_or_default());
            }
            (AggregateState::Sum(sum) | AggregateState::Average(sum), [value]) => return sum.remove(value),
            (AggregateState::Variance(sums, _), [value]) => return sums.remove(value),
            (AggregateState::Interval { sum, .. }, [Value::Interval(value)]) => sum.remove(value)?,
            (AggregateState::MovingExtreme(extreme), _) => return Ok(extreme.remove_oldest()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the aggregate's result over the inputs added so far.
    pub fn result(&self, runtime: &Runtime<'_>) -> Result<Value> {
        match &self.0 {
            AggregateState::IntegerSum { count: 0, .. } => Ok(Value::Null),
            AggregateState::Count(number) | AggregateState::IntegerSum { sum: number, .. } => Ok(Value::Int8(*number)),
            AggregateState::Sum(sum) => sum.sum(),
            AggregateState::Average(sum) => sum.average(),
            AggregateState::Variance(sums, statistic) => sums.result(*statistic),
            AggregateState::Float(moments, statistic) => {
                Ok(moments.result(*statistic).map_or(Value::Null, Value::Float8))
            }
            AggregateState::Interval { sum, is_average: false } => sum.sum(),
            AggregateState::Interval { sum, is_average: true } => sum.average(runtime),
            AggregateState::Extreme(best, _) => copy_of(best),
            AggregateState::MovingExtreme(extreme) => Ok(extreme.result()),
            AggregateState::Collection(collection) => collection.result(runtime),
            AggregateState::OrderedSet(set) => set.result(),
            AggregateState::Transition(transition) => transition.result(runtime),
        }
    }

    /// Returns the result and frees the state. The accumulator must not be used afterwards.
    pub fn finish(&mut self, runtime: &Runtime<'_>) -> Result<Value> {
        match std::mem::replace(&mut self.0, AggregateState::Count(0)) {
            AggregateState::Collection(collection) => collection.finish(runtime),
            state => Accumulator(state).result(runtime),
        }
    }
}
