//! NUMERIC as a 128-bit mantissa and a scale: the form used in keys, rows and Arrow columns. The crate `pg` does the
//! arithmetic.
//!
//! PostgreSQL allows 131,072 digits. `Decimal` holds 38, like Arrow's `Decimal128`, so that a value is the same on
//! every execution path. More digits fail with 0A000 instead of being rounded silently. So do the infinities, which a
//! column with a precision cannot hold. NaN is supported.

use std::cmp::Ordering;

use crate::error::{SqlError, SqlResult, sql_error};

/// The maximum number of digits.
pub const MAX_PRECISION: u8 = 38;

/// The number `mantissa × 10^−scale`. The scale is also the number of fractional digits shown.
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    mantissa: i128,
    scale: u8,
}

/// The scale that marks NaN; no number has it.
const NAN_SCALE: u8 = u8::MAX;

fn overflow_error() -> SqlError {
    SqlError::unsupported(format!("a numeric of more than {MAX_PRECISION} digits in this place"))
}

fn infinity_error() -> SqlError {
    SqlError::unsupported("infinity in a numeric in this place")
}

fn power_of_ten(exponent: u32) -> Option<i128> {
    10i128.checked_pow(exponent)
}

fn digit_count(mantissa: i128) -> u32 {
    mantissa.unsigned_abs().checked_ilog10().map_or(1, |log| log + 1)
}

/// Divides, rounding half away from zero as PostgreSQL does.
fn divide_rounded(dividend: i128, divisor: i128) -> i128 {
    let quotient = dividend / divisor;
    let remainder = dividend % divisor;
    // Tests |remainder| ≥ |divisor| / 2 without overflow.
    if remainder.unsigned_abs() >= divisor.unsigned_abs() - remainder.unsigned_abs() {
        quotient + if (dividend < 0) == (divisor < 0) { 1 } else { -1 }
    } else {
        quotient
    }
}

impl Decimal {
    /// Creates the number `mantissa × 10^−scale`. Returns `None` if it has more than 38 digits or a scale above 38.
    #[inline]
    pub fn new(mantissa: i128, scale: u8) -> Option<Self> {
        const LIMIT: u128 = 10_u128.pow(MAX_PRECISION as u32);
        (scale <= MAX_PRECISION && mantissa.unsigned_abs() < LIMIT).then_some(Decimal { mantissa, scale })
    }
    /// NaN, which is greater than all other values and equal to itself, as in PostgreSQL.
    pub const NAN: Decimal = Decimal { mantissa: 0, scale: NAN_SCALE };

    /// Returns true for [`Decimal::NAN`].
    pub fn is_nan(&self) -> bool {
        self.scale == NAN_SCALE
    }
    /// Converts an integer, with scale 0.
    pub fn from_i64(value: i64) -> Self {
        Decimal { mantissa: i128::from(value), scale: 0 }
    }
    /// Returns the number's digits as one integer, without the decimal point.
    pub fn mantissa(&self) -> i128 {
        self.mantissa
    }
    /// Digits after the point.
    pub fn scale(&self) -> u8 {
        self.scale
    }
    /// Returns true if the value is 0.
    pub fn is_zero(&self) -> bool {
        self.mantissa == 0 && !self.is_nan()
    }
    /// Returns the value with `scale` fractional digits, rounded half away from zero. Fails with 0A000 if it needs more
    /// than 38 digits.
    pub fn rescale(&self, scale: u8) -> SqlResult<Self> {
        if self.is_nan() {
            return Ok(Decimal::NAN);
        }

        let mantissa = match scale.cmp(&self.scale) {
            Ordering::Equal => Some(self.mantissa),
            Ordering::Greater => {
                power_of_ten(u32::from(scale - self.scale)).and_then(|power| self.mantissa.checked_mul(power))
            }
            Ordering::Less => match power_of_ten(u32::from(self.scale - scale)) {
                Some(power) => Some(divide_rounded(self.mantissa, power)),
                None => Some(0),
            },
        };
        mantissa.and_then(|mantissa| Decimal::new(mantissa, scale)).ok_or_else(overflow_error)
    }
    /// Rounds the value to `numeric(precision, scale)`. Fails with 22003 if it does not fit.
    pub fn fit(&self, precision: u8, scale: u8) -> SqlResult<Self> {
        let too_big = || {
            sql_error!(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow").with_detail(format!(
                "A field with precision {precision}, scale {scale} must round to an absolute value less than {}{}.",
                if precision == scale { "1" } else { "10^" },
                if precision == scale { String::new() } else { (precision - scale).to_string() },
            ))
        };
        let value = self.rescale(scale).map_err(|_| too_big())?;
        if digit_count(value.mantissa) > u32::from(precision) { Err(too_big()) } else { Ok(value) }
    }
    fn either_nan(&self, other: &Self) -> bool {
        self.is_nan() || other.is_nan()
    }
    /// Parses a number, like PostgreSQL's `numeric_in` without a modifier.
    pub fn parse(text: &str) -> SqlResult<Self> {
        let word = text.trim_matches(|c: char| c.is_ascii_whitespace());
        let invalid = || SqlError::invalid_input("numeric", text);
        let unsigned = word.trim_start_matches(['+', '-']);
        if word.eq_ignore_ascii_case("nan") {
            return Ok(Decimal::NAN);
        }
        if ["infinity", "inf"].iter().any(|special| unsigned.eq_ignore_ascii_case(special)) {
            return Err(infinity_error());
        }

        let (number, exponent) = match word.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i32>().map_err(|_| invalid())?),
            None => (word, 0),
        };
        let (negative, number) = match number.as_bytes().first() {
            Some(b'-') => (true, &number[1..]),
            Some(b'+') => (false, &number[1..]),
            _ => (false, number),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let all_digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
        if (whole.is_empty() && fraction.is_empty()) || !all_digits(whole) || !all_digits(fraction) {
            return Err(invalid());
        }

        let mut mantissa: i128 = 0;
        for digit in whole.bytes().chain(fraction.bytes()) {
            mantissa = mantissa
                .checked_mul(10)
                .and_then(|m| m.checked_add(i128::from(digit - b'0')))
                .ok_or_else(overflow_error)?;
        }
        let mantissa = if negative { -mantissa } else { mantissa };

        // "1.50e1" is 15.0: the exponent moves the point, and a scale below zero becomes digits.
        let scale = i64::try_from(fraction.len()).map_err(|_| overflow_error())? - i64::from(exponent);
        match u8::try_from(scale) {
            Ok(scale) => Decimal::new(mantissa, scale).ok_or_else(overflow_error),
            Err(_) if scale < 0 => u32::try_from(-scale)
                .ok()
                .and_then(power_of_ten)
                .and_then(|power| mantissa.checked_mul(power))
                .and_then(|mantissa| Decimal::new(mantissa, 0))
                .ok_or_else(overflow_error),
            Err(_) => Err(overflow_error()),
        }
    }
    /// Appends the number's text, like PostgreSQL's `numeric_out`.
    pub fn format(&self, out: &mut String) {
        use std::fmt::Write;
        if self.is_nan() {
            return out.push_str("NaN");
        }

        let scale = usize::from(self.scale);
        if self.mantissa < 0 {
            out.push('-');
        }
        let magnitude = self.mantissa.unsigned_abs();
        if scale == 0 {
            write!(out, "{magnitude}").expect("a String takes everything");
            return;
        }
        let power = 10u128.pow(scale as u32);
        write!(out, "{}.{:0scale$}", magnitude / power, magnitude % power).expect("a String takes everything");
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl Eq for Decimal {}
impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.scale == other.scale {
            return self.mantissa.cmp(&other.mantissa);
        }
        if self.either_nan(other) {
            return self.is_nan().cmp(&other.is_nan());
        }

        // Compare the integer parts first, then the fractions at a common scale, so that nothing overflows.
        let split = |d: &Decimal| {
            let power = 10i128.pow(u32::from(d.scale));
            (d.mantissa / power, d.mantissa % power)
        };
        let (whole_a, part_a) = split(self);
        let (whole_b, part_b) = split(other);
        let scale = self.scale.max(other.scale);
        let raise = |part: i128, from: u8| part * 10i128.pow(u32::from(scale - from));
        whole_a.cmp(&whole_b).then_with(|| raise(part_a, self.scale).cmp(&raise(part_b, other.scale)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::SqlState;

    fn d(text: &str) -> Decimal {
        Decimal::parse(text).unwrap()
    }
    fn shown(value: Decimal) -> String {
        let mut out = String::new();
        value.format(&mut out);
        out
    }

    #[test]
    fn text_goes_in_and_out() {
        for (input, output) in [
            ("1.50", "1.50"),
            (" nan", "NaN"),
            ("-.5", "-0.5"),
            ("1.5e3", "1500"),
            ("1e-3", "0.001"),
            ("-0.05", "-0.05"),
            ("5.", "5"),
        ] {
            assert_eq!(shown(d(input)), output);
        }
        for bad in ["", ".", "1.2.3", "1e", "abc", "1 2", "--1"] {
            assert_eq!(Decimal::parse(bad).unwrap_err().sqlstate, SqlState::INVALID_TEXT_REPRESENTATION, "{bad}");
        }
    }

    #[test]
    fn fits_round_half_away_from_zero() {
        assert_eq!(shown(d("1.005").fit(5, 2).unwrap()), "1.01");
        assert_eq!(shown(d("-1.005").fit(5, 2).unwrap()), "-1.01");
        let error = d("1000").fit(5, 2).unwrap_err();
        assert_eq!(error.message, "numeric field overflow");
        assert!(error.detail.as_ref().unwrap().ends_with("less than 10^3."));
        assert!(d("99999999999999999999999999999999999999").cmp(&d("0.5")).is_gt());
    }

    #[test]
    fn nan_is_above_all_and_stays() {
        let most = d("99999999999999999999999999999999999999");
        assert!(Decimal::NAN > most && Decimal::NAN == d("NaN") && !Decimal::NAN.is_zero());
        assert!(Decimal::NAN.fit(5, 2).unwrap().is_nan());
    }
}
