//! The operations on `numeric` whose time grows faster than their operands.
//!
//! rupg's kernels compute digit by digit, and take minutes for the longest numbers. They get the short operands, for
//! which they are faster, and so all special values and errors. The others are computed as [`Scaled`] numbers.

use bigdecimal::{Signed, Zero, num_bigint::BigInt};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Numeric, NumericSign, Value};

use super::scaled::{GROUP_DIGITS, Scaled, step};
use crate::{functions::native, interrupt};

/// The `pg_proc.oid` of each function.
const FACTORIAL: u32 = 1376;
const MULTIPLY: u32 = 1726;
const DIVIDE: u32 = 1727;
const MODULO: u32 = 1729;
const SQUARE_ROOT: u32 = 1731;
const DIVIDE_TO_INTEGER: u32 = 1980;
const GCD: u32 = 5048;
const LCM: u32 = 5049;

/// The most operations on groups of digits that are left to one call of a borrowed kernel.
const MAX_BORROWED_STEPS: i64 = 1 << 20;
/// The most decimal places of a `numeric`.
const MAX_SCALE: i64 = 16_383;
/// The most decimal places of a result that is not exact.
pub(super) const MAX_INEXACT_SCALE: i64 = 1000;
/// The greatest number whose factorial fits into a `numeric`.
const MAX_FACTORIAL: i64 = 32_177;

/// Calls rupg's kernel of a function, which takes about so many steps.
pub(super) fn call_borrowed(function: u32, steps: i64, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    interrupt::step(steps.clamp(0, MAX_BORROWED_STEPS) as usize)?;
    let kernel = native::borrowed(function).kernel.ok_or_else(native::no_body_error)?;
    kernel(call, arguments)
}

/// Returns the decimal places of an inexact result whose first digit stands for 10^`exponent`. It has 16 significant
/// digits, and no fewer places than any operand.
pub(super) fn inexact_scale(exponent: i64, operands: &[&Numeric]) -> i64 {
    (16 - exponent).max(greatest_scale(operands)).min(MAX_INEXACT_SCALE)
}

fn greatest_scale(operands: &[&Numeric]) -> i64 {
    operands.iter().map(|operand| operand.dscale()).max().unwrap_or(0).into()
}

fn groups(number: &Numeric) -> i64 {
    number.digits().len() as i64
}

fn weight(number: &Numeric) -> i64 {
    number.weight().into()
}

/// Computes a function of two numbers by `long` if rupg would take too many `steps`. Then both are finite and not zero.
fn binary(
    function: u32,
    (call, arguments): (&Call<'_>, &[Value]),
    steps: impl Fn(&Numeric, &Numeric) -> i64,
    long: impl Fn(&Numeric, &Numeric) -> Result<Value>,
) -> Result<Value> {
    let [Value::Numeric(left), Value::Numeric(right)] = arguments else {
        return Err(Error::internal("a function of numerics got other values"));
    };

    let steps = steps(left, right);
    if steps > MAX_BORROWED_STEPS && groups(left) > 0 && groups(right) > 0 {
        return long(left, right);
    }
    call_borrowed(function, steps, call, arguments)
}

/// Implements `*`.
pub(super) fn multiply(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let long = |left: &Numeric, right: &Numeric| {
        let scale = i64::from(left.dscale()) + i64::from(right.dscale());
        Scaled::of(left)?.multiply(&Scaled::of(right)?)?.to_value(scale.min(MAX_SCALE))
    };
    binary(MULTIPLY, (call, arguments), |left, right| groups(left) * groups(right), long)
}

fn division_steps(dividend: &Numeric, divisor: &Numeric) -> i64 {
    let scale = i64::from(dividend.dscale().max(divisor.dscale())).min(MAX_INEXACT_SCALE);
    let quotient_groups = (weight(dividend) - weight(divisor)).max(0) + scale / GROUP_DIGITS + 6;
    2 * quotient_groups * groups(divisor)
}

/// Implements `/`.
pub(super) fn divide(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    binary(DIVIDE, (call, arguments), division_steps, |dividend, divisor| {
        let starts_lower = dividend.digits()[0] <= divisor.digits()[0];
        let quotient_weight = weight(dividend) - weight(divisor) - i64::from(starts_lower);
        let scale = inexact_scale(GROUP_DIGITS * quotient_weight, &[dividend, divisor]);
        Scaled::of(dividend)?.divide(&Scaled::of(divisor)?, scale + 1)?.to_value(scale)
    })
}

/// Implements `div`.
pub(super) fn divide_to_integer(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    binary(DIVIDE_TO_INTEGER, (call, arguments), division_steps, |dividend, divisor| {
        Scaled::of(dividend)?.divide(&Scaled::of(divisor)?, 0)?.to_value(0)
    })
}

/// Applies a function of integers to two numbers, in units of the last decimal place of either.
fn in_common_units(left: &Numeric, right: &Numeric, compute: fn(BigInt, BigInt) -> Result<BigInt>) -> Result<Value> {
    let scale = greatest_scale(&[left, right]);
    let units = compute(Scaled::of(left)?.units_at(scale)?, Scaled::of(right)?.units_at(scale)?)?;
    Scaled { units, scale }.to_value(scale)
}

/// Implements `%`.
pub(super) fn modulo(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    binary(MODULO, (call, arguments), division_steps, |dividend, divisor| {
        in_common_units(dividend, divisor, |dividend, divisor| Ok(dividend % divisor))
    })
}

/// Euclid's algorithm takes eight divisions for each group, and each division passes several times over the groups.
fn euclid_steps(left: &Numeric, right: &Numeric) -> i64 {
    let span = weight(left).max(weight(right)).max(0) + greatest_scale(&[left, right]) / GROUP_DIGITS + 2;
    64 * span * span
}

fn euclid(mut left: BigInt, mut right: BigInt) -> Result<BigInt> {
    while !right.is_zero() {
        step(&right)?;
        left %= &right;
        std::mem::swap(&mut left, &mut right);
    }
    Ok(left.abs())
}

/// Implements `gcd`.
pub(super) fn gcd(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    binary(GCD, (call, arguments), euclid_steps, |left, right| in_common_units(left, right, euclid))
}

/// Implements `lcm`.
pub(super) fn lcm(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    binary(LCM, (call, arguments), euclid_steps, |left, right| {
        in_common_units(left, right, |left, right| Ok((&left / euclid(left.clone(), right.clone())? * right).abs()))
    })
}

/// Returns the square root of a natural number, cut off. It starts Newton's method from the root of the upper half.
pub(crate) fn integer_root(number: &BigInt) -> Result<BigInt> {
    /// The library's own root has no check for interrupts.
    const DIRECT_BITS: u64 = 4096;

    step(number)?;
    if number.bits() <= DIRECT_BITS {
        return Ok(number.sqrt());
    }

    // The guess has more than half of the root's bits, so one step leaves it at most 1 too high.
    let shift = number.bits() / 4 - 2;
    let guess = integer_root(&(number >> (2 * shift)))? << shift;
    let root: BigInt = (number / &guess + guess) >> 1;
    step(&root)?;
    Ok(if &root * &root > *number { root - 1 } else { root })
}

/// Implements `sqrt`.
pub(super) fn square_root(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Numeric(number)] = arguments else { return call_borrowed(SQUARE_ROOT, 0, call, arguments) };
    let scale = inexact_scale(weight(number) * GROUP_DIGITS / 2 + 1, &[number]);
    let root_groups = (weight(number) / 2 + scale / GROUP_DIGITS).max(0) + 2;
    let steps = 32 * root_groups * root_groups;
    if steps <= MAX_BORROWED_STEPS || number.sign() != NumericSign::Positive {
        return call_borrowed(SQUARE_ROOT, steps, call, arguments);
    }

    let units = integer_root(&Scaled::of(number)?.units_at(2 * (scale + 1))?)?;
    Scaled { units, scale: scale + 1 }.to_value(scale)
}

/// Multiplies the numbers from `first` to `last`, by halves, so that the factors have similar lengths.
fn product(first: i64, last: i64) -> Result<BigInt> {
    if first == last {
        return Ok(first.into());
    }
    let middle = first.midpoint(last);
    let lower = product(first, middle)?;
    step(&lower)?;
    Ok(lower * product(middle + 1, last)?)
}

/// Implements `factorial`.
pub(super) fn factorial(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Int8(number @ 1..=MAX_FACTORIAL)] => Scaled::integer(product(1, *number)?).to_value(0),
        _ => call_borrowed(FACTORIAL, 0, call, arguments),
    }
}
