//! Ordered-set and hypothetical-set aggregates (manual, tables 9.60 and 9.61).
//!
//! The executor first passes the number of inputs, and then the inputs in sorted order. So an aggregate needs to retain
//! only the few inputs that determine its result.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};

use rupg_common::Result;
use rupg_types::Value;

use crate::{
    Runtime,
    eval::{SortOrder, copy_of},
    interrupt,
};

#[derive(Clone, Copy, PartialEq)]
enum OrderedSetKind {
    PercentileDisc,
    PercentileCont,
    Mode,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
}

#[derive(Clone)]
pub(super) struct OrderedSetState {
    method: OrderedSetKind,
    keys: Arc<[(usize, SortOrder)]>,
    direct_arguments: Vec<Value>,
    count: u64,
    /// The input values from which the requested percentiles are computed, keyed by 0-based position in sort order.
    samples: BTreeMap<u64, Value>,
    /// The number of inputs so far. For a rank function, only those that count towards the rank.
    position: u64,
    /// The current run of equal inputs: its first input and its length.
    current_run: (Vec<Value>, u64),
    longest_run: (Value, u64),
}

impl OrderedSetState {
    /// Creates the state for the ordered-set aggregate whose final function is named `function`, such as `mode_final`.
    /// Returns `None` if that aggregate is not supported.
    pub fn new(function: &str, keys: &[(usize, SortOrder)]) -> Option<Self> {
        let method = match function.strip_suffix("_final")?.trim_end_matches("_multi") {
            "percentile_disc" => OrderedSetKind::PercentileDisc,
            "percentile_cont_float8" | "percentile_cont_interval" => OrderedSetKind::PercentileCont,
            "mode" => OrderedSetKind::Mode,
            "hypothetical_rank" => OrderedSetKind::Rank,
            "hypothetical_dense_rank" => OrderedSetKind::DenseRank,
            "hypothetical_percent_rank" => OrderedSetKind::PercentRank,
            "hypothetical_cume_dist" => OrderedSetKind::CumeDist,
            _ => return None,
        };

        Some(OrderedSetState {
            method,
            keys: keys.into(),
            direct_arguments: Vec::new(),
            count: 0,
            samples: BTreeMap::new(),
            position: 0,
            current_run: (Vec::new(), 0),
            longest_run: (Value::Null, 0),
        })
    }

    pub fn ignores_nulls(&self) -> bool {
        matches!(self.method, OrderedSetKind::PercentileDisc | OrderedSetKind::PercentileCont | OrderedSetKind::Mode)
    }

    /// Starts a group of `count` inputs. Fails with 22003 for a percentile fraction outside 0 to 1.
    pub fn begin(&mut self, direct_arguments: Vec<Value>, count: u64) -> Result<()> {
        self.count = count;

        let fractions = match direct_arguments.first().filter(|_| self.ignores_nulls()) {
            Some(Value::Array(array)) if count > 0 => Vec::from_iter(array.values.iter().flatten()),
            other => Vec::from_iter(other),
        };
        for fraction in fractions {
            let Value::Float8(fraction) = *fraction else { continue };
            interrupt::step(4)?;
            rupg_func::check_percentile(fraction)?;
            let position = self.percentile_position(fraction);
            self.samples.extend([position.floor(), position.ceil()].map(|at| (at as u64, Value::Null)));
        }

        self.direct_arguments = direct_arguments;
        Ok(())
    }

    /// Returns the 0-based position of the percentile `fraction` among the sorted inputs. For `percentile_cont` it may
    /// lie between two inputs, such as 1.5.
    fn percentile_position(&self, fraction: f64) -> f64 {
        match self.method {
            OrderedSetKind::PercentileDisc => (fraction * self.count as f64).ceil().max(1.0) - 1.0,
            _ => fraction * (self.count as f64 - 1.0),
        }
    }

    pub fn add(&mut self, input: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        let first = input.first().ok_or_else(super::wrong_input_error)?;
        let hypothetical = &self.direct_arguments[self.direct_arguments.len().saturating_sub(input.len())..];

        let counts = match self.method {
            OrderedSetKind::PercentileDisc | OrderedSetKind::PercentileCont => {
                if let Some(sample) = self.samples.get_mut(&self.position) {
                    *sample = copy_of(first)?;
                }
                true
            }
            OrderedSetKind::Mode => {
                if self.extend_run(input, runtime)? > self.longest_run.1 {
                    self.longest_run = (self.current_run.0[0].clone(), self.current_run.1);
                }
                true
            }
            OrderedSetKind::Rank | OrderedSetKind::PercentRank => self.compare(input, hypothetical, runtime)?.is_lt(),
            OrderedSetKind::CumeDist => self.compare(input, hypothetical, runtime)?.is_le(),
            OrderedSetKind::DenseRank => {
                self.compare(input, hypothetical, runtime)?.is_lt() && self.extend_run(input, runtime)? == 1
            }
        };

        self.position += u64::from(counts);
        Ok(())
    }

    /// Adds `input` to the current run of equal inputs or starts a new run. Returns the run's length.
    fn extend_run(&mut self, input: &[Value], runtime: &Runtime<'_>) -> Result<u64> {
        if self.current_run.1 == 0 || self.compare(input, &self.current_run.0, runtime)?.is_ne() {
            self.current_run = (input.to_vec(), 0);
        }
        self.current_run.1 += 1;
        Ok(self.current_run.1)
    }

    fn compare(&self, left: &[Value], right: &[Value], runtime: &Runtime<'_>) -> Result<Ordering> {
        let mut orders = self.keys.iter().map(|(at, order)| {
            let (left, right) = left.get(*at).zip(right.get(*at)).ok_or_else(super::wrong_input_error)?;
            order.compare(left, right, runtime)
        });
        orders.find(|order| !matches!(order, Ok(Ordering::Equal))).unwrap_or(Ok(Ordering::Equal))
    }

    pub fn result(&self) -> Result<Value> {
        let before = self.position as f64;
        let count = self.count as f64;
        Ok(match self.method {
            OrderedSetKind::Rank | OrderedSetKind::DenseRank => Value::Int8(self.position as i64 + 1),
            OrderedSetKind::PercentRank => Value::Float8(before / count.max(1.0)),
            OrderedSetKind::CumeDist => Value::Float8((before + 1.0) / (count + 1.0)),
            OrderedSetKind::Mode => self.longest_run.0.clone(),
            OrderedSetKind::PercentileDisc | OrderedSetKind::PercentileCont => {
                let mut result =
                    self.direct_arguments.first().filter(|_| self.count > 0).cloned().unwrap_or(Value::Null);
                self.replace_fractions(&mut result)?;
                result
            }
        })
    }

    /// Replaces `value`, a fraction such as the 0.5 of `percentile_cont(0.5)`, with that percentile of the inputs. In
    /// an array, each fraction is replaced.
    fn replace_fractions(&self, value: &mut Value) -> Result<()> {
        let position = match value {
            Value::Float8(fraction) => self.percentile_position(*fraction),
            Value::Array(array) => {
                return array.values.iter_mut().flatten().try_for_each(|element| self.replace_fractions(element));
            }
            _ => return Ok(()),
        };

        interrupt::step(4)?;
        *value = match [position.floor(), position.ceil()].map(|at| self.samples.get(&(at as u64))) {
            [Some(exact), _] if position.fract() == 0.0 => copy_of(exact)?,
            [Some(Value::Float8(low)), Some(Value::Float8(high))] => {
                Value::Float8(low + position.fract() * (high - low))
            }
            [Some(Value::Interval(low)), Some(Value::Interval(high))] => {
                Value::Interval(rupg_func::interval_lerp(low, high, position.fract())?)
            }
            _ => return Err(super::wrong_input_error()),
        };
        Ok(())
    }
}
