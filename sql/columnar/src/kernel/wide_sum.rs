//! `sum` for numerics without a fixed scale, which an Arrow column holds in PostgreSQL's binary format.
//!
//! The values are converted to 256-bit decimals with one large common scale, and added. As in PostgreSQL, the sum is
//! then shown with the greatest scale among its inputs.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, BinaryArray, Decimal256Array, Int16Array},
    datatypes::{DataType, i256},
};
use catalog::{error::SqlResult, types::PgType};
use pg::Value;
use table::read::arrow_values::column_of;

use crate::failure::too_wide;

/// The base of the digits in PostgreSQL's binary numeric format.
const BASE: i256 = i256::from_i128(10_000);
/// The number of base-10,000 digits supported on each side of the decimal point. A 256-bit decimal can then hold the
/// sum of 10^12 values.
const GROUPS: i16 = 8;
const SCALE: i16 = 4 * GROUPS;
/// The sign word of a negative number in the binary format. Any other non-zero sign means NaN or an infinity.
const NEGATIVE: i16 = 0x4000;

/// The Arrow type that [`decimals`] returns.
pub const DECIMAL: DataType = DataType::Decimal256(2 * SCALE as u8, SCALE as i8);

/// Returns the 16-bit words of a binary numeric: digit count, weight, sign, scale, and then the digits.
fn words(bytes: &[u8]) -> impl Iterator<Item = i16> {
    bytes.as_chunks().0.iter().map(|word| i16::from_be_bytes(*word))
}

/// Converts binary numerics to 256-bit decimals. Fails with 0A000 if a value does not fit.
pub fn decimals(numerics: &BinaryArray) -> SqlResult<ArrayRef> {
    let powers: [i256; 2 * GROUPS as usize] = std::array::from_fn(|exponent| BASE.wrapping_pow(exponent as u32));
    let decimal = |bytes: &[u8]| {
        let mut words = words(bytes);
        let (count @ 0.., weight @ ..GROUPS, sign @ (0 | NEGATIVE), 0..=SCALE) =
            (words.next()?, words.next()?, words.next()?, words.next()?)
        else {
            return None;
        };

        let unit = powers.get(usize::try_from((weight + 1 + GROUPS).checked_sub(count)?).ok()?)?;
        let digits = words.fold(i256::ZERO, |high, digit| high.wrapping_mul(BASE).wrapping_add(digit.into()));
        Some(if sign == NEGATIVE { digits.wrapping_neg() } else { digits }.wrapping_mul(*unit))
    };

    let decimals = numerics.iter().map(|cell| cell.map(|bytes| decimal(bytes).ok_or_else(too_wide)).transpose());
    Ok(Arc::new(decimals.collect::<SqlResult<Decimal256Array>>()?.with_data_type(DECIMAL)))
}

/// Returns the display scale of each binary numeric.
pub fn scales(numerics: &BinaryArray) -> ArrayRef {
    Arc::new(numerics.iter().map(|cell| words(cell?).nth(3)).collect::<Int16Array>())
}

/// Converts sums of [`decimals`] back to numerics with the given display scales.
pub fn numerics(sums: &Decimal256Array, scales: &Int16Array) -> SqlResult<ArrayRef> {
    let session_snapshot = pg::SessionSnapshot::default();
    let values = scales.iter().enumerate().map(|(row, scale)| {
        let Some(scale) = scale.filter(|_| sums.is_valid(row)) else { return Ok(Value::Null) };
        let digits = sums.value_as_string(row);
        let digits = &digits[..digits.len() - usize::from(SCALE.abs_diff(scale))];
        Ok(pg::io::input(pg::oid::NUMERIC, -1, digits, &session_snapshot)?)
    });
    column_of([values.collect()], PgType::Numeric.plain())
}
