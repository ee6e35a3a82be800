//! Exact, allocation-free arithmetic for `numeric` values that fit in 128 bits. Functions return `None` if a value does
//! not fit.

use rupg_types::{Numeric, NumericSign, Value};

/// The powers of ten from 10⁰ to 10³⁸, indexed by exponent.
static POWERS_OF_TEN: [i128; 39] = {
    let mut powers = [1; 39];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// The number `units` ÷ 10^`scale`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Decimal {
    pub units: i128,
    /// The display scale, at most 38.
    pub scale: u16,
}

impl Decimal {
    /// Converts an integer or a finite `numeric`.
    #[inline]
    pub fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Numeric(number) => Decimal::from_numeric(number),
            _ => value.as_i64().map(|number| Decimal { units: number.into(), scale: 0 }),
        }
    }

    fn from_numeric(number: &Numeric) -> Option<Self> {
        let digits = number.digits();
        let scale = number.dscale();
        let sign = match number.sign() {
            _ if digits.len() > 9 || usize::from(scale) >= POWERS_OF_TEN.len() => return None,
            NumericSign::Positive => 1,
            NumericSign::Negative => -1,
            _ => return None,
        };

        let Some((last, leading)) = digits.split_last() else { return Some(Decimal { units: 0, scale }) };
        let leading = leading.iter().fold(0, |sum, digit| sum * 10_000 + i128::from(*digit));
        // A `numeric` is stored in groups of four decimal digits. The last group may extend up to three digits past the
        // scale; those digits are zeros, and are dropped here.
        let units = match 4 * (i32::from(number.weight()) + 1 - digits.len() as i32) + i32::from(scale) {
            -3 => leading * 10 + i128::from(last / 1_000),
            -2 => leading * 100 + i128::from(last / 100),
            -1 => leading * 1_000 + i128::from(last / 10),
            zeros => scale_up(leading * 10_000 + i128::from(*last), zeros.try_into().ok()?)?,
        };
        Some(Decimal { units: sign * units, scale })
    }

    #[inline]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        let units =
            scale_up(self.units, scale - self.scale)?.checked_add(scale_up(other.units, scale - other.scale)?)?;
        Some(Decimal { units, scale })
    }

    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.checked_add(Decimal { units: other.units.checked_neg()?, ..other })
    }

    pub fn checked_mul(self, other: Self) -> Option<Self> {
        let scale = Some(self.scale + other.scale).filter(|scale| usize::from(*scale) < POWERS_OF_TEN.len())?;
        Some(Decimal { units: self.units.checked_mul(other.units)?, scale })
    }

    /// Converts to the nearest `f64` by dividing `units` by 10^`scale`. That division rounds correctly only if both
    /// numbers are exact as `f64` (Clinger, PLDI 1990), so this returns `None` if either is too large.
    pub fn to_f64(self) -> Option<f64> {
        let is_exact = self.units.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && self.scale <= 18;
        is_exact.then(|| self.units as i64 as f64 / POWERS_OF_TEN[usize::from(self.scale)] as i64 as f64)
    }

    pub fn to_numeric(self) -> Numeric {
        Numeric::from_decimal(self.units, self.scale.into())
    }
}

impl From<Decimal> for Value {
    fn from(number: Decimal) -> Value {
        Value::Numeric(number.to_numeric())
    }
}

#[inline]
fn scale_up(units: i128, places: u16) -> Option<i128> {
    if places == 0 { Some(units) } else { units.checked_mul(*POWERS_OF_TEN.get(usize::from(places))?) }
}
