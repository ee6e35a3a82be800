//! Powers and logarithms of `numeric`.
//!
//! As in [`arithmetic`](super::arithmetic), rupg's kernels get the operands for which they are quick, and all special
//! values. The others are computed in binary fixed point, with spare bits, and then rounded to the decimal places that
//! PostgreSQL gives them.

use std::f64::consts::{LN_10, LOG2_10, LOG10_E};

use bigdecimal::{One, Signed, Zero, num_bigint::BigInt};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Numeric, NumericSign, Value};

use super::{
    arithmetic::{MAX_INEXACT_SCALE, call_borrowed, inexact_scale, integer_root},
    scaled::{GROUP_DIGITS, MAX_INTEGER_DIGITS, Scaled, overflow_error, power_of_ten, step},
};

/// The `pg_proc.oid` of each function.
const EXP: u32 = 1733;
const LN: u32 = 1735;
const LOG: u32 = 1737;
const POWER: u32 = 1739;

/// A borrowed kernel gets operands and results of at most so many digits, for which it takes a few milliseconds.
const MAX_BORROWED_DIGITS: i64 = 200;
/// What a call of a borrowed kernel counts as.
const BORROWED_STEPS: i64 = 1000;
/// From this argument on, `exp` overflows, and from its negative on, it is zero.
const EXP_LIMIT: f64 = 6000.0;
/// The digits of an intermediate result beyond those that the rounded result needs.
const SPARE_DIGITS: i64 = 30;

/// Binary fixed point: an integer stands for itself ÷ 2^`bits`.
#[derive(Clone, Copy)]
struct FixedPoint {
    bits: i64,
}

impl FixedPoint {
    /// Has enough bits for so many decimal places, and for those that the halvings and the roots below lose.
    fn for_digits(digits: i64) -> Self {
        let bits = ((digits.max(0) + SPARE_DIGITS) as f64 * LOG2_10) as i64;
        FixedPoint { bits: bits + bits.isqrt() + 64 }
    }

    fn one(self) -> BigInt {
        BigInt::one() << self.bits
    }

    fn encode(self, number: &Scaled) -> Result<BigInt> {
        let units = Scaled { units: &number.units << self.bits.max(0), scale: number.scale }.units_at(0)?;
        Ok(units >> (-self.bits).max(0))
    }

    /// Returns the decimal number, cut off at `scale` places.
    fn decode(self, number: &BigInt, scale: i64) -> Result<Scaled> {
        Ok(Scaled { units: ((number.abs() * power_of_ten(scale)?) >> self.bits) * number.signum(), scale })
    }

    fn multiply(self, left: &BigInt, right: &BigInt) -> Result<BigInt> {
        step(left)?;
        Ok((left * right) >> self.bits)
    }

    /// Halves the argument, sums Taylor's series, and squares the sum as often. The error is relative.
    fn exp(self, argument: &BigInt) -> Result<BigInt> {
        let halvings = 13 + self.bits.isqrt() / 2;
        let small = argument.abs() >> halvings;

        let mut sum = self.one();
        let mut term = self.one();
        for divisor in 1u32.. {
            term = self.multiply(&term, &small)? / divisor;
            if term.is_zero() {
                break;
            }
            sum += &term;
        }

        for _ in 0..halvings {
            sum = self.multiply(&sum, &sum)?;
        }
        Ok(if argument.is_negative() { (self.one() << self.bits) / sum } else { sum })
    }

    /// Returns the logarithm of a number near 1. Roots bring it nearer, and then ln x = 2 artanh((x − 1) ÷ (x + 1)).
    fn ln_near_one(self, mut number: BigInt) -> Result<BigInt> {
        let roots = 2 + self.bits.isqrt() / 8;
        for _ in 0..roots {
            number = integer_root(&(number << self.bits))?;
        }

        let ratio = ((&number - self.one()) << self.bits) / (number + self.one());
        let square = self.multiply(&ratio, &ratio)?;
        let mut sum = BigInt::zero();
        let mut power = ratio.abs();
        let mut divisor = 1u32;
        while !power.is_zero() {
            sum += &power / divisor;
            power = self.multiply(&power, &square)?;
            divisor += 2;
        }
        Ok((sum << (roots + 1)) * ratio.signum())
    }
}

/// Returns the logarithm of a positive number, cut off at `scale` decimal places.
fn ln_of(number: &Scaled, scale: i64) -> Result<Scaled> {
    let scale = scale.max(0);
    let fixed = FixedPoint::for_digits(scale);
    let twos = number.units.bits() as i64 - (number.scale as f64 * LOG2_10) as i64;
    let reduced = FixedPoint { bits: fixed.bits - twos }.encode(number)?;

    let mut logarithm = fixed.ln_near_one(reduced)?;
    if twos != 0 {
        logarithm += fixed.ln_near_one(fixed.one() * 2)? * twos;
    }
    fixed.decode(&logarithm, scale)
}

/// Returns `exp(argument)`, rounded to `scale` decimal places. `estimate` is the argument as a float.
fn exp_of(argument: &Scaled, estimate: f64, scale: i64) -> Result<Numeric> {
    if estimate >= EXP_LIMIT {
        return Err(overflow_error());
    }
    if estimate <= -EXP_LIMIT {
        return Scaled::integer(0).to_numeric(scale);
    }
    let fixed = FixedPoint::for_digits(scale + (estimate.max(0.0) * LOG10_E) as i64);
    fixed.decode(&fixed.exp(&fixed.encode(argument)?)?, scale + 1)?.to_numeric(scale)
}

/// Returns the decimal logarithm of the magnitude of a number that is not zero, from its first digits.
fn magnitude(number: &Numeric) -> f64 {
    let first_groups = &number.digits()[..number.digits().len().min(4)];
    let leading = first_groups.iter().fold(0.0, |sum, group| sum * 10_000.0 + f64::from(*group));
    leading.log10() + (GROUP_DIGITS * (i64::from(number.weight()) + 1 - first_groups.len() as i64)) as f64
}

/// Returns about the decimal exponent of the logarithm of a positive number, as PostgreSQL estimates it.
fn exponent_of_ln(number: &Numeric) -> Result<i64> {
    let distance = number.sub(&Numeric::from_integer(1))?;
    if distance.abs().compare(&Numeric::from_decimal(1, 1)).is_gt() {
        return Ok((magnitude(number) * LN_10).abs().log10() as i64);
    }
    let exponent = |first: &i16| GROUP_DIGITS * i64::from(distance.weight()) + i64::from(first.ilog10());
    Ok(distance.digits().first().map_or(0, exponent))
}

fn is_finite(number: &Numeric) -> bool {
    matches!(number.sign(), NumericSign::Positive | NumericSign::Negative)
}

fn is_positive(number: &Numeric) -> bool {
    number.sign() == NumericSign::Positive && !number.digits().is_empty()
}

fn is_long(number: &Numeric) -> bool {
    is_finite(number) && i64::from(number.dscale()) > MAX_BORROWED_DIGITS
}

/// Implements `exp`.
pub(super) fn exp(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Numeric(number)] if is_long(number) => {
            let estimate = number.to_f64();
            let scale = inexact_scale((estimate * LOG10_E).clamp(-EXP_LIMIT, EXP_LIMIT) as i64, &[number]);
            exp_of(&Scaled::of(number)?, estimate, scale).map(Value::Numeric)
        }
        _ => call_borrowed(EXP, BORROWED_STEPS, call, arguments),
    }
}

/// Implements `ln`.
pub(super) fn ln(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Numeric(number)] if is_long(number) && is_positive(number) => {
            let scale = inexact_scale(exponent_of_ln(number)?, &[number]);
            ln_of(&Scaled::of(number)?, scale + 1)?.to_value(scale)
        }
        _ => call_borrowed(LN, BORROWED_STEPS, call, arguments),
    }
}

/// Implements `log(base, number)`.
pub(super) fn log(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (base, number) = match arguments {
        [Value::Numeric(base), Value::Numeric(number)] if is_long(base) || is_long(number) => (base, number),
        _ => return call_borrowed(LOG, BORROWED_STEPS, call, arguments),
    };
    if !is_finite(base) || !is_finite(number) {
        return call_borrowed(LOG, 0, call, arguments);
    }
    if let Some(invalid) = [base, number].into_iter().find(|operand| !is_positive(operand)) {
        return call_borrowed(LN, 0, call, &[Value::Numeric(invalid.clone())]);
    }
    if base.compare(&Numeric::from_integer(1)).is_eq() {
        pg_bail!(DIVISION_BY_ZERO, "division by zero");
    }

    // The smaller the divisor is, the more places it needs, and the dividend with it.
    let base_exponent = exponent_of_ln(base)?;
    let exponent = exponent_of_ln(number)? - base_exponent;
    let scale = inexact_scale(exponent, &[base, number]);
    let dividend = ln_of(&Scaled::of(number)?, scale - base_exponent + SPARE_DIGITS)?;
    let divisor = ln_of(&Scaled::of(base)?, (scale + exponent).max(0) - base_exponent + SPARE_DIGITS)?;
    dividend.divide(&divisor, scale + 1)?.to_value(scale)
}

/// Implements `power` and `^`.
pub(super) fn power(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let borrowed = || call_borrowed(POWER, BORROWED_STEPS, call, arguments);
    let [Value::Numeric(base), Value::Numeric(exponent)] = arguments else { return borrowed() };
    if base.digits().is_empty() || exponent.digits().is_empty() {
        return borrowed();
    }

    let is_integer = exponent.digits().len() as i64 <= i64::from(exponent.weight()) + 1;
    let small_integer = exponent.to_decimal(0).and_then(|number| i32::try_from(number).ok()).filter(|_| is_integer);
    let result_magnitude = small_integer.map_or_else(|| exponent.to_f64(), f64::from) * magnitude(base);
    // With a large exponent, digits of the base count that `magnitude` does not see.
    let is_short = result_magnitude.abs() <= MAX_BORROWED_DIGITS as f64 && exponent.weight() < 3;
    if is_short && !is_long(base) && !is_long(exponent) {
        return borrowed();
    }

    match small_integer {
        // The borrowed kernel sees at once that the result overflows, or is zero.
        Some(_) if result_magnitude > MAX_INTEGER_DIGITS as f64 => borrowed(),
        Some(_) if result_magnitude + 1.0 < -MAX_INEXACT_SCALE as f64 => borrowed(),
        Some(times) => {
            let scale = inexact_scale(result_magnitude as i64, &[base, exponent]);
            integer_power(&Scaled::of(base)?, times, scale + result_magnitude as i64, scale)
        }
        None if is_positive(base) => real_power(base, exponent).map(Value::Numeric),
        None if is_integer => {
            let has_units = exponent.digits().len() as i64 == i64::from(exponent.weight()) + 1;
            let is_odd = has_units && exponent.digits().last().is_some_and(|group| group % 2 == 1);
            real_power(&base.abs(), exponent).map(|power| Value::Numeric(if is_odd { power.negate() } else { power }))
        }
        // It fails at once for a negative base.
        None => borrowed(),
    }
}

/// Squares and multiplies. The result has so many significant `digits`, and `scale` decimal places.
fn integer_power(base: &Scaled, times: i32, digits: i64, scale: i64) -> Result<Value> {
    let shorten = |number: Scaled| {
        let scale = number.scale - (number.length() - digits.max(0) - SPARE_DIGITS).max(0);
        Ok::<_, Error>(Scaled { units: number.units_at(scale)?, scale })
    };

    let base = shorten(base.clone())?;
    let mut power = Scaled::integer(1);
    for bit in (0..i32::BITS).rev() {
        power = shorten(power.multiply(&power)?)?;
        if times.unsigned_abs() >> bit & 1 == 1 {
            power = shorten(power.multiply(&base)?)?;
        }
    }

    if times < 0 { Scaled::integer(1).divide(&power, scale + 1)?.to_value(scale) } else { power.to_value(scale) }
}

/// Computes exp(ln(base) × exponent) for a positive base: first roughly, to learn how many digits the result has.
fn real_power(base: &Numeric, exponent: &Numeric) -> Result<Numeric> {
    /// Beyond this logarithm, PostgreSQL does not compute the power.
    const LOGARITHM_LIMIT: f64 = 6020.0;

    let long_base = Scaled::of(base)?;
    let long_exponent = Scaled::of(exponent)?;
    let ln_exponent = exponent_of_ln(base)?;
    let rough_scale = (8 - ln_exponent).max(0);
    let rough = ln_of(&long_base, rough_scale + 1)?.round(rough_scale)?.multiply(&long_exponent)?.round(rough_scale)?;

    let is_huge = rough.length() - rough.scale > 10;
    let estimate = match rough.units.is_negative() {
        true if is_huge => f64::NEG_INFINITY,
        false if is_huge => f64::INFINITY,
        _ => rough.to_numeric(rough_scale.min(MAX_INEXACT_SCALE))?.to_f64(),
    };
    if estimate.abs() > LOGARITHM_LIMIT {
        return exp_of(&rough, estimate, MAX_INEXACT_SCALE);
    }

    let result_exponent = (estimate * LOG10_E) as i64;
    let scale = inexact_scale(result_exponent, &[base, exponent]);
    let logarithm = ln_of(&long_base, (scale + result_exponent).max(0) - ln_exponent + SPARE_DIGITS)?;
    exp_of(&logarithm.multiply(&long_exponent)?, estimate, scale)
}
