//! Decimal numbers of any length, on `num-bigint`, whose multiplication and division are faster than quadratic.
//!
//! One operation on the longest `numeric` takes a fraction of a second, and each checks for interrupts first.

use bigdecimal::{
    Signed, Zero,
    num_bigint::{BigInt, Sign},
};
use rupg_common::{Error, Result};
use rupg_types::{Numeric, NumericSign, Value};

use crate::interrupt;

/// The decimal digits in each digit of a [`Numeric`].
pub(super) const GROUP_DIGITS: i64 = 4;
/// The most digits of a `numeric` before its point.
pub(super) const MAX_INTEGER_DIGITS: i64 = 131_072;
/// Numbers of up to so many groups are converted to and from decimal directly, and longer ones by halves.
const DIRECT_GROUPS: usize = 256;

/// The number `units` ÷ 10^`scale`.
#[derive(Clone)]
pub(crate) struct Scaled {
    pub units: BigInt,
    /// May be negative.
    pub scale: i64,
}

/// Counts an operation on this number. Fails like [`interrupt::step`].
pub(super) fn step(number: &BigInt) -> Result<()> {
    interrupt::step(1 + number.bits() as usize)
}

pub(super) fn power_of_ten(exponent: i64) -> Result<BigInt> {
    interrupt::step(exponent as usize)?;
    Ok(BigInt::from(5).pow(exponent as u32) << exponent)
}

pub(super) fn overflow_error() -> Error {
    pg_error!(NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format")
}

fn from_groups(groups: &[i16]) -> Result<BigInt> {
    if groups.len() <= DIRECT_GROUPS {
        interrupt::step(groups.len())?;
        return Ok(groups.iter().fold(BigInt::zero(), |number, group| number * 10_000 + group));
    }
    let (high, low) = groups.split_at(groups.len() / 2);
    Ok(from_groups(high)? * power_of_ten(GROUP_DIGITS * low.len() as i64)? + from_groups(low)?)
}

/// Appends a natural number with exactly `length` decimal digits.
fn append_digits(number: &BigInt, length: usize, out: &mut String) -> Result<()> {
    step(number)?;
    if length <= DIRECT_GROUPS * GROUP_DIGITS as usize {
        out.push_str(&format!("{number:0>length$}"));
        return Ok(());
    }

    let low_length = length / 2;
    let unit = power_of_ten(low_length as i64)?;
    let high = number / &unit;
    append_digits(&high, length - low_length, out)?;
    append_digits(&(number - high * unit), low_length, out)
}

impl Scaled {
    /// Converts a finite number.
    pub fn of(number: &Numeric) -> Result<Scaled> {
        let magnitude = from_groups(number.digits())?;
        let units = if number.sign() == NumericSign::Negative { -magnitude } else { magnitude };
        Ok(Scaled { units, scale: GROUP_DIGITS * (number.digits().len() as i64 - 1 - i64::from(number.weight())) })
    }

    pub fn integer(units: impl Into<BigInt>) -> Scaled {
        Scaled { units: units.into(), scale: 0 }
    }

    /// Returns the number of digits of `units`, or one more.
    pub fn length(&self) -> i64 {
        (self.units.bits() as f64 * std::f64::consts::LOG10_2) as i64 + 1
    }

    /// Returns the number times 10^`scale`, cut off toward zero.
    pub fn units_at(&self, scale: i64) -> Result<BigInt> {
        step(&self.units)?;
        let factor = power_of_ten((scale - self.scale).abs())?;
        Ok(if scale >= self.scale { &self.units * factor } else { &self.units / factor })
    }

    /// Rounds to `scale` decimal places, with ties away from zero.
    pub fn round(&self, scale: i64) -> Result<Scaled> {
        let tenths = self.units_at(scale + 1)?;
        Ok(Scaled { units: (&tenths + tenths.signum() * 5) / 10, scale })
    }

    pub fn multiply(&self, other: &Scaled) -> Result<Scaled> {
        step(&self.units)?;
        Ok(Scaled { units: &self.units * &other.units, scale: self.scale + other.scale })
    }

    /// Returns the quotient, cut off at `scale` decimal places. The divisor must not be zero.
    pub fn divide(&self, divisor: &Scaled, scale: i64) -> Result<Scaled> {
        let dividend = self.units_at(scale + divisor.scale)?;
        step(&dividend)?;
        Ok(Scaled { units: dividend / &divisor.units, scale })
    }

    /// Returns the `numeric` with `scale` decimal places, rounded. Fails with 22003 if it is too large.
    pub fn to_numeric(&self, scale: i64) -> Result<Numeric> {
        if self.length() - self.scale > MAX_INTEGER_DIGITS + 1 && !self.units.is_zero() {
            return Err(overflow_error());
        }

        let rounded = self.round(scale)?;
        let mut text = String::from(if rounded.units.sign() == Sign::Minus { "-" } else { "" });
        append_digits(&rounded.units.abs(), rounded.length() as usize, &mut text)?;
        rupg_types::numeric_in(&format!("{text}e{}", -scale), -1).map_err(rupg_func::type_error)
    }

    /// Like [`Scaled::to_numeric`], as a value.
    pub fn to_value(&self, scale: i64) -> Result<Value> {
        self.to_numeric(scale).map(Value::Numeric)
    }
}
