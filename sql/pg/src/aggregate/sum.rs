//! Sums, averages and variances (manual, tables 9.58 and 9.59).

use bigdecimal::{BigDecimal, Signed, num_bigint::BigInt};
use rupg_common::{Error, Result, SqlState};
use rupg_types::{Numeric, NumericSign, Value};

use crate::{compat::numeric, eval::fast_path::decimal::Decimal};

/// A sum of integers or numerics. Its scale is the greatest scale of its inputs.
#[derive(Clone, Default)]
pub(super) struct ExactSum {
    count: i64,
    small_sum: Decimal,
    /// The number of inputs whose scale (number of decimal places) equals that of `small_sum`. When a moving window
    /// frame has removed all of these, the sum must be recomputed to find its new scale.
    at_scale: i64,
    /// The sum of the inputs that did not fit into `small_sum`, NaN and infinities included.
    overflow_sum: Option<Numeric>,
}

impl ExactSum {
    #[inline]
    pub fn add(&mut self, value: &Value) -> Result<()> {
        self.count += 1;
        if let Some(number) = Decimal::of(value)
            && let Some(sum) = self.small_sum.checked_add(number)
        {
            let earlier = if sum.scale == self.small_sum.scale { self.at_scale } else { 0 };
            self.small_sum = sum;
            self.at_scale = earlier + i64::from(number.scale == sum.scale);
            return Ok(());
        }

        let number = value_to_numeric(value)?;
        self.overflow_sum = Some(match &self.overflow_sum {
            Some(sum) => sum.add(&number)?,
            None => number,
        });
        Ok(())
    }

    /// Subtracts an input that has left the window frame. Returns `false` if the caller must recompute the sum instead,
    /// for example because the sum's scale may have decreased.
    pub fn remove(&mut self, value: &Value) -> bool {
        let Some(number) = Decimal::of(value).filter(|_| self.overflow_sum.is_none()) else { return false };
        let Some(rest) = self.small_sum.checked_sub(number) else { return false };
        self.at_scale -= i64::from(number.scale == rest.scale);
        self.small_sum = rest;
        self.count -= 1;
        self.at_scale > 0 || rest.scale == 0
    }

    fn total(&self) -> Result<Numeric> {
        let small = self.small_sum.to_numeric();
        Ok(match &self.overflow_sum {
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

fn value_to_numeric(value: &Value) -> Result<Numeric> {
    match value {
        Value::Numeric(number) => Ok(number.clone()),
        _ => Decimal::of(value).map(Decimal::to_numeric).ok_or_else(super::wrong_input_error),
    }
}

/// A variance or a standard deviation, of a sample or of a population.
#[derive(Clone, Copy)]
pub(super) struct VarianceKind {
    is_sample: bool,
    is_deviation: bool,
}

impl VarianceKind {
    /// Derives the statistic from the name of a final function, such as `float8_stddev_samp`.
    pub fn of(function: &str) -> Option<Self> {
        let (measure, scope) = function.rsplit_once('_').filter(|(_, scope)| matches!(*scope, "samp" | "pop"))?;
        Some(VarianceKind { is_sample: scope == "samp", is_deviation: measure.ends_with("stddev") })
    }
}

/// The state of a variance of integers or numerics: the exact sum of the inputs, and that of their squares.
#[derive(Clone, Default)]
pub(super) struct ExactVariance {
    value_sum: ExactSum,
    squares: ExactSum,
    /// The sums for the inputs whose squares do not fit into a `numeric`.
    wide_sums: Option<Box<WideSums>>,
}

/// The greatest scale of a `numeric`.
const MAX_SCALE: u16 = 16_383;
/// The greatest weight (base-10,000 digits before the point) at which any sum of squares fits into a `numeric`.
const MAX_SQUARED_WEIGHT: i16 = 16_000;

/// The sum of some inputs and that of their squares, without the limits of `numeric`.
#[derive(Clone, Default)]
struct WideSums {
    count: i64,
    /// The greatest scale of the inputs.
    scale: u16,
    value_sum: BigDecimal,
    squares: BigDecimal,
}

fn to_big_decimal(number: &Numeric) -> Result<BigDecimal> {
    numeric::numeric_text(number).parse().map_err(|_| super::wrong_input_error())
}

impl WideSums {
    /// Computes a statistic of `count` inputs: these, and others with this sum and this sum of squares.
    fn result(&self, count: i64, sum: &Numeric, squares: &Numeric, statistic: VarianceKind) -> Result<Numeric> {
        let total = &self.value_sum + to_big_decimal(sum)?;
        let numerator = (&self.squares + to_big_decimal(squares)?) * BigDecimal::from(count) - &total * &total;
        if !numerator.is_positive() {
            return Ok(Numeric::from_integer(0));
        }

        // A quotient has at most 1,000 decimal places, so the digits that are cut off cannot change its rounding.
        let scale = (2 * self.scale.max(sum.dscale())).min(MAX_SCALE);
        let (digits, _) = numerator.with_scale(scale.into()).into_bigint_and_exponent();
        let denominator = i128::from(count) * i128::from(count - i64::from(statistic.is_sample));
        let variance =
            numeric::numeric_from_digits(&digits, false, scale.into())?.div(&Numeric::from_integer(denominator))?;
        if !statistic.is_deviation {
            return Ok(variance);
        }

        // The root has the scale of the variance. Twice the root, cut off, tells how to round it.
        let scale = variance.dscale();
        let (digits, _) = to_big_decimal(&variance)?.with_scale(2 * i64::from(scale)).into_bigint_and_exponent();
        let doubled = (digits * BigInt::from(4)).sqrt();
        numeric::numeric_from_digits(&((doubled + BigInt::from(1)) / BigInt::from(2)), false, scale.into())
    }
}

impl ExactVariance {
    pub fn add(&mut self, value: &Value) -> Result<()> {
        if let Value::Numeric(number) = value
            && (number.dscale() > MAX_SCALE / 2 || number.weight() > MAX_SQUARED_WEIGHT)
        {
            let wide = self.wide_sums.get_or_insert_default();
            let input = to_big_decimal(number)?;
            wide.count += 1;
            wide.scale = wide.scale.max(number.dscale());
            wide.squares += &input * &input;
            wide.value_sum += input;
            return Ok(());
        }

        self.value_sum.add(value)?;
        self.squares.add(&square(value)?)
    }

    pub fn remove(&mut self, value: &Value) -> Result<bool> {
        Ok(self.wide_sums.is_none() && self.value_sum.remove(value) && self.squares.remove(&square(value)?))
    }

    pub fn result(&self, statistic: VarianceKind) -> Result<Value> {
        let VarianceKind { is_sample, is_deviation } = statistic;
        let count = self.value_sum.count + self.wide_sums.as_ref().map_or(0, |wide| wide.count);
        let squares = self.squares.total()?;

        Ok(match squares.sign() {
            _ if count <= i64::from(is_sample) => Value::Null,
            NumericSign::Positive if let Some(wide) = &self.wide_sums => {
                Value::Numeric(wide.result(count, &self.value_sum.total()?, &squares, statistic)?)
            }
            NumericSign::Positive => {
                Value::Numeric(Numeric::moment(count, &self.value_sum.total()?, &squares, is_sample, is_deviation)?)
            }
            _ => Value::Numeric(Numeric::NAN),
        })
    }
}

fn square(value: &Value) -> Result<Value> {
    if let Some(square) = value.as_i64().and_then(|number| number.checked_mul(number)) {
        return Ok(Value::Int8(square));
    }
    let number = value_to_numeric(value)?;
    Ok(Value::Numeric(number.mul(&number)?))
}

/// The state of the Youngs-Cramer variance algorithm (Technometrics 13, 1971), which gives the same digits as
/// PostgreSQL.
#[derive(Clone, Copy, Default)]
pub(super) struct FloatMoments {
    count: f64,
    sum: f64,
    /// The sum of the squared deviations from the mean.
    squared_deviations: f64,
}

impl FloatMoments {
    /// Adds an input. Fails with 22003 if finite inputs overflow.
    pub fn add(&mut self, value: f64) -> Result<()> {
        let count = self.count + 1.0;
        let sum = self.sum + value;
        let distance = value * count - sum;
        let deviations = self.squared_deviations + distance * distance / (count * self.count).max(1.0);
        if (sum.is_infinite() || deviations.is_infinite()) && self.sum.is_finite() && value.is_finite() {
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }
        *self = FloatMoments { count, sum, squared_deviations: if sum.is_finite() { deviations } else { f64::NAN } };
        Ok(())
    }

    /// Returns the variance or standard deviation, or the average if `statistic` is `None`.
    pub fn result(&self, statistic: Option<VarianceKind>) -> Option<f64> {
        let Some(statistic) = statistic else { return (self.count > 0.0).then(|| self.sum / self.count) };
        let degrees_of_freedom = self.count - f64::from(statistic.is_sample);
        let variance = (degrees_of_freedom > 0.0).then(|| self.squared_deviations / degrees_of_freedom)?;
        Some(if statistic.is_deviation { variance.sqrt() } else { variance })
    }
}
