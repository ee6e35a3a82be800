//! Sums, averages and variances (manual, tables 9.58 and 9.59).

use bigdecimal::{BigDecimal, Signed};
use rupg_common::Result;
use rupg_types::{Numeric, NumericSign, Value};

use crate::{
    eval::fast_path::decimal::Decimal,
    functions::native::numbers::{Scaled, integer_root},
};

/// The greatest scale (number of decimal places) among some inputs.
#[derive(Clone, Copy, Default)]
struct GreatestScale {
    scale: u16,
    /// The number of inputs that have it.
    count: i64,
}

impl GreatestScale {
    #[inline]
    fn add(&mut self, scale: u16) {
        if scale > self.scale {
            *self = GreatestScale { scale, count: 0 };
        }
        self.count += i64::from(scale == self.scale);
    }

    /// Forgets an input. Returns `false` if the greatest scale of the others is not known.
    fn remove(&mut self, scale: u16) -> bool {
        self.count -= i64::from(scale == self.scale);
        self.count > 0 || self.scale == 0
    }
}

/// A sum of integers or numerics. Its scale is the greatest scale of its inputs.
#[derive(Clone, Default)]
pub(super) struct ExactSum {
    count: i64,
    small_sum: Decimal,
    greatest_scale: GreatestScale,
    /// What did not fit into `small_sum`.
    overflow: Option<Box<Overflow>>,
}

/// The part of a sum beyond 128 bits. NaN and the infinities are counted, because they could not be subtracted.
#[derive(Clone, Default)]
struct Overflow {
    finite_sum: Option<Numeric>,
    nans: i64,
    positive_infinities: i64,
    negative_infinities: i64,
}

impl Overflow {
    /// Returns the counter of a number that is not finite.
    fn counter_of(&mut self, number: &Numeric) -> Option<&mut i64> {
        match number.sign() {
            NumericSign::NaN => Some(&mut self.nans),
            NumericSign::Infinity => Some(&mut self.positive_infinities),
            NumericSign::NegativeInfinity => Some(&mut self.negative_infinities),
            NumericSign::Positive | NumericSign::Negative => None,
        }
    }

    fn add_finite(&mut self, number: Numeric) -> Result<()> {
        crate::interrupt::step(self.finite_sum.as_ref().map_or(0, |sum| sum.digits().len()))?;
        self.finite_sum = Some(match &self.finite_sum {
            Some(sum) => sum.add(&number)?,
            None => number,
        });
        Ok(())
    }

    /// Returns the whole sum, whose other part is `small`.
    fn total(&self, small: Numeric) -> Result<Numeric> {
        Ok(match (self.positive_infinities > 0, self.negative_infinities > 0, &self.finite_sum) {
            _ if self.nans > 0 => Numeric::NAN,
            (true, true, _) => Numeric::NAN,
            (true, false, _) => Numeric::INFINITY,
            (false, true, _) => Numeric::NEGATIVE_INFINITY,
            (false, false, Some(large)) => large.add(&small)?,
            (false, false, None) => small,
        })
    }
}

impl ExactSum {
    #[inline]
    pub fn add(&mut self, value: &Value) -> Result<()> {
        self.count += 1;
        if let Some(number) = Decimal::of(value)
            && let Some(sum) = self.small_sum.checked_add(number)
        {
            self.small_sum = sum;
            self.greatest_scale.add(number.scale);
            return Ok(());
        }

        let number = value_to_numeric(value)?;
        let overflow = self.overflow.get_or_insert_default();
        if let Some(counter) = overflow.counter_of(&number) {
            *counter += 1;
            return Ok(());
        }
        self.greatest_scale.add(number.dscale());
        overflow.add_finite(number)
    }

    /// Subtracts an input that has left the window frame. Returns `false` if the caller must recompute the sum instead,
    /// because its scale may have decreased.
    pub fn remove(&mut self, value: &Value) -> Result<bool> {
        self.count -= 1;
        // Only the total of the two parts counts, so the input need not leave the part that it was added to.
        if let Some(number) = Decimal::of(value)
            && let Some(rest) = self.small_sum.checked_sub(number)
        {
            self.small_sum = rest;
            return Ok(self.greatest_scale.remove(number.scale));
        }

        let number = value_to_numeric(value)?;
        let overflow = self.overflow.get_or_insert_default();
        if let Some(counter) = overflow.counter_of(&number) {
            *counter -= 1;
            return Ok(true);
        }
        overflow.add_finite(number.negate())?;
        Ok(self.greatest_scale.remove(number.dscale()))
    }

    fn total(&self) -> Result<Numeric> {
        let small = self.small_sum.to_numeric();
        match &self.overflow {
            Some(overflow) => overflow.total(small),
            None => Ok(small),
        }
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
    /// The sums for the inputs that are too long to be squared as a `numeric`.
    wide_sums: Option<Box<WideSums>>,
}

/// The greatest scale of a `numeric`.
const MAX_SCALE: u16 = 16_383;
/// The most digits on either side of its point with which a number is squared as a `numeric`, in quadratic time.
const MAX_SHORT_DIGITS: u16 = 400;

/// The sum of some inputs and that of their squares, without the limits of `numeric`.
#[derive(Clone, Default)]
struct WideSums {
    count: i64,
    greatest_scale: GreatestScale,
    value_sum: BigDecimal,
    squares: BigDecimal,
}

fn to_big_decimal(number: &Numeric) -> Result<BigDecimal> {
    let Scaled { units, scale } = Scaled::of(number)?;
    Ok(BigDecimal::new(units, scale))
}

fn to_scaled(number: BigDecimal) -> Scaled {
    let (units, scale) = number.into_bigint_and_exponent();
    Scaled { units, scale }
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
        let scale = (2 * self.greatest_scale.scale.max(sum.dscale())).min(MAX_SCALE);
        let numerator = Scaled { units: to_scaled(numerator).units_at(scale.into())?, scale: scale.into() };
        let denominator = i128::from(count) * i128::from(count - i64::from(statistic.is_sample));
        let variance = numerator.to_numeric(scale.into())?.div(&Numeric::from_integer(denominator))?;
        if !statistic.is_deviation {
            return Ok(variance);
        }

        // The root has the scale of the variance.
        let scale = i64::from(variance.dscale());
        let units = integer_root(&Scaled::of(&variance)?.units_at(2 * (scale + 1))?)?;
        Scaled { units, scale: scale + 1 }.to_numeric(scale)
    }
}

impl ExactVariance {
    pub fn add(&mut self, value: &Value) -> Result<()> {
        if let Some(number) = as_wide(value) {
            let wide = self.wide_sums.get_or_insert_default();
            let input = to_big_decimal(number)?;
            wide.count += 1;
            wide.greatest_scale.add(number.dscale());
            wide.squares += &input * &input;
            wide.value_sum += input;
            return Ok(());
        }

        self.value_sum.add(value)?;
        self.squares.add(&square(value)?)
    }

    pub fn remove(&mut self, value: &Value) -> Result<bool> {
        if let Some(number) = as_wide(value)
            && let Some(wide) = &mut self.wide_sums
        {
            let input = to_big_decimal(number)?;
            wide.count -= 1;
            wide.squares -= &input * &input;
            wide.value_sum -= input;
            return Ok(wide.greatest_scale.remove(number.dscale()) && wide.count > 0);
        }

        Ok(self.value_sum.remove(value)? && self.squares.remove(&square(value)?)?)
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

/// Returns the number if it has more than [`MAX_SHORT_DIGITS`].
fn as_wide(value: &Value) -> Option<&Numeric> {
    let Value::Numeric(number) = value else { return None };
    (number.dscale() > MAX_SHORT_DIGITS || 4 * i32::from(number.weight()) > MAX_SHORT_DIGITS.into()).then_some(number)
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
            pg_bail!(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow");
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
