//! `sum` and `avg` of intervals. Infinite inputs are counted apart, so that they can leave a window frame again.

use rupg_common::{Error, Result};
use rupg_types::{Interval, Value, oid};

use crate::{Runtime, eval::function::Function};

/// `pg_proc.oid` of `interval_div`.
const INTERVAL_DIV: u32 = 1326;

#[derive(Clone)]
pub(super) struct IntervalSum {
    /// The number of finite inputs.
    count: i64,
    finite_sum: Interval,
    positive_infinities: i64,
    negative_infinities: i64,
}

impl Default for IntervalSum {
    fn default() -> Self {
        let finite_sum = Interval { time: 0, day: 0, month: 0 };
        IntervalSum { count: 0, finite_sum, positive_infinities: 0, negative_infinities: 0 }
    }
}

fn out_of_range() -> Error {
    pg_error!(DATETIME_VALUE_OUT_OF_RANGE, "interval out of range")
}

/// Returns `sum + sign × value` for finite intervals, or `None` if that is no finite interval.
fn add_finite(sum: &Interval, value: &Interval, sign: i8) -> Option<Interval> {
    let add = |sum: i128, value: i128| sum + i128::from(sign) * value;
    let result = Interval {
        time: add(sum.time.into(), value.time.into()).try_into().ok()?,
        day: add(sum.day.into(), value.day.into()).try_into().ok()?,
        month: add(sum.month.into(), value.month.into()).try_into().ok()?,
    };
    (result != Interval::INFINITY && result != Interval::NEGATIVE_INFINITY).then_some(result)
}

impl IntervalSum {
    /// Adds an input. Fails with 22008 if the sum of the finite ones overflows.
    pub fn add(&mut self, value: &Interval) -> Result<()> {
        self.change(value, 1)
    }

    /// Subtracts an input that has left the window frame. Fails like [`Self::add`].
    pub fn remove(&mut self, value: &Interval) -> Result<()> {
        self.change(value, -1)
    }

    fn change(&mut self, value: &Interval, sign: i8) -> Result<()> {
        if *value == Interval::INFINITY {
            self.positive_infinities += i64::from(sign);
        } else if *value == Interval::NEGATIVE_INFINITY {
            self.negative_infinities += i64::from(sign);
        } else {
            self.finite_sum = add_finite(&self.finite_sum, value, sign).ok_or_else(out_of_range)?;
            self.count += i64::from(sign);
        }
        Ok(())
    }

    /// Returns the sum, or NULL without inputs. Fails with 22008 if there are infinities of both signs.
    pub fn sum(&self) -> Result<Value> {
        match (self.positive_infinities > 0, self.negative_infinities > 0) {
            (true, true) => Err(out_of_range()),
            (true, false) => Ok(Value::Interval(Interval::INFINITY)),
            (false, true) => Ok(Value::Interval(Interval::NEGATIVE_INFINITY)),
            (false, false) if self.count == 0 => Ok(Value::Null),
            (false, false) => Ok(Value::Interval(self.finite_sum)),
        }
    }

    /// Like [`Self::sum`], for the average.
    pub fn average(&self, runtime: &Runtime<'_>) -> Result<Value> {
        let sum = self.sum()?;
        if self.count == 0 {
            return Ok(sum);
        }
        let divide = Function::new(INTERVAL_DIV, vec![oid::INTERVAL, oid::FLOAT8], oid::INTERVAL, runtime)?;
        divide.call(&[sum, Value::Float8(self.count as f64)], runtime)
    }
}
