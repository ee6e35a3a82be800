//! Sums, averages and variances (manual, tables 9.58 and 9.59).

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Numeric, NumericSign, Value};

use crate::eval::decimal::Decimal;

/// A sum of integers or numerics. Its scale is the greatest scale of its inputs.
#[derive(Clone, Default)]
pub(super) struct ExactSum {
    count: i64,
    small: Decimal,
    /// The number of inputs whose scale (number of decimal places) equals that of the sum `small`. When a moving window
    /// frame has removed all of these, the sum must be recomputed to find its new scale.
    at_scale: i64,
    /// The sum of the inputs that did not fit into `small`, NaN and infinities included.
    large: Option<Numeric>,
}

impl ExactSum {
    #[inline]
    pub fn add(&mut self, value: &Value) -> Result<()> {
        self.count += 1;
        if let Some(number) = Decimal::of(value)
            && let Some(sum) = self.small.checked_add(number)
        {
            let earlier = if sum.scale == self.small.scale { self.at_scale } else { 0 };
            (self.small, self.at_scale) = (sum, earlier + i64::from(number.scale == sum.scale));
            return Ok(());
        }
        let number = numeric(value)?;
        self.large = Some(match &self.large {
            Some(sum) => sum.add(&number)?,
            None => number,
        });
        Ok(())
    }

    /// Subtracts an input that has left the window frame. Returns `false` if the caller must recompute the sum instead,
    /// for example because the sum's scale may have decreased.
    pub fn remove(&mut self, value: &Value) -> bool {
        let Some(number) = Decimal::of(value).filter(|_| self.large.is_none()) else { return false };
        let Some(rest) = self.small.checked_sub(number) else { return false };
        self.at_scale -= i64::from(number.scale == rest.scale);
        (self.small, self.count) = (rest, self.count - 1);
        self.at_scale > 0 || rest.scale == 0
    }

    fn total(&self) -> Result<Numeric> {
        let small = self.small.to_numeric();
        Ok(match &self.large {
            Some(large) => large.add(&small)?,
            None => small,
        })
    }

    pub fn sum(&self) -> Result<Value> {
        Ok(if self.count == 0 { Value::Null } else { Value::Numeric(self.total()?) })
    }

    pub fn average(&self) -> Result<Value> {
        let count = Numeric::from_integer(self.count.into());
        Ok(if self.count == 0 { Value::Null } else { Value::Numeric(self.total()?.div(&count)?) })
    }
}

fn numeric(value: &Value) -> Result<Numeric> {
    match value {
        Value::Numeric(number) => Ok(number.clone()),
        _ => Decimal::of(value).map(Decimal::to_numeric).ok_or_else(super::wrong_input),
    }
}

/// A variance or a standard deviation, of a sample or of a population.
#[derive(Clone, Copy)]
pub(super) struct Statistic {
    is_sample: bool,
    is_deviation: bool,
}

impl Statistic {
    /// Derives the statistic from the name of a final function, such as `float8_stddev_samp`.
    pub fn of(function: &str) -> Option<Self> {
        let (measure, scope) = function.rsplit_once('_').filter(|(_, scope)| matches!(*scope, "samp" | "pop"))?;
        Some(Statistic { is_sample: scope == "samp", is_deviation: measure.ends_with("stddev") })
    }
}

/// The state of a variance of integers or numerics: the exact sum of the inputs, and that of their squares.
#[derive(Clone, Default)]
pub(super) struct ExactVariance {
    values: ExactSum,
    squares: ExactSum,
}

impl ExactVariance {
    pub fn add(&mut self, value: &Value) -> Result<()> {
        self.values.add(value)?;
        self.squares.add(&square(value)?)
    }

    pub fn remove(&mut self, value: &Value) -> Result<bool> {
        Ok(self.values.remove(value) && self.squares.remove(&square(value)?))
    }

    pub fn result(&self, Statistic { is_sample, is_deviation }: Statistic) -> Result<Value> {
        let (count, squares) = (self.values.count, self.squares.total()?);
        Ok(match squares.sign() {
            _ if count <= i64::from(is_sample) => Value::Null,
            NumericSign::Positive => {
                Value::Numeric(Numeric::moment(count, &self.values.total()?, &squares, is_sample, is_deviation)?)
            }
            _ => Value::Numeric(Numeric::NAN),
        })
    }
}

fn square(value: &Value) -> Result<Value> {
    if let Some(square) = value.as_i64().and_then(|number| number.checked_mul(number)) {
        return Ok(Value::Int8(square));
    }
    let number = numeric(value)?;
    Ok(Value::Numeric(number.mul(&number)?))
}

/// The state of the Youngs-Cramer variance algorithm (Technometrics 13, 1971), which gives the same digits as
/// PostgreSQL.
#[derive(Clone, Copy, Default)]
pub(super) struct FloatMoments {
    count: f64,
    sum: f64,
    /// The sum of the squared deviations from the mean.
    deviations: f64,
}

impl FloatMoments {
    /// Adds an input. Fails with 22003 if finite inputs overflow.
    pub fn add(&mut self, value: f64) -> Result<()> {
        let (count, sum) = (self.count + 1.0, self.sum + value);
        let distance = value * count - sum;
        let deviations = self.deviations + distance * distance / (count * self.count).max(1.0);
        if (sum.is_infinite() || deviations.is_infinite()) && self.sum.is_finite() && value.is_finite() {
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }
        *self = FloatMoments { count, sum, deviations: if sum.is_finite() { deviations } else { f64::NAN } };
        Ok(())
    }

    /// Returns the variance or standard deviation, or the average if `statistic` is `None`.
    pub fn result(&self, statistic: Option<Statistic>) -> Option<f64> {
        let Some(statistic) = statistic else { return (self.count > 0.0).then(|| self.sum / self.count) };
        let freedom = self.count - f64::from(statistic.is_sample);
        let variance = (freedom > 0.0).then(|| self.deviations / freedom)?;
        Some(if statistic.is_deviation { variance.sqrt() } else { variance })
    }
}
