//! The key encoding of `numeric`. Equal values have equal bytes, whatever their scale or their column's modifier. Pure
//! logic, without I/O.
//!
//! ```text
//!   00 −Infinity     02 zero     04 Infinity     05 NaN
//!   03 ‖ exponent ‖ digit pairs 1…100 ‖ 00      the positive number 0.d1d2d3… × 10^exponent, where d1 is not 0
//!   01 ‖ the same, all flipped                  a negative number
//!   exponent     u16, with the bias 8000h; from FFFFh on, FFFFh ‖ u32
//! ```

use catalog::types::{
    Datum, Decimal,
    binary::{BinaryNumeric, NumericSign},
};

use super::ByteBuffer;

const NEGATIVE_INFINITY: u8 = 0x00;
const NEGATIVE: u8 = 0x01;
const ZERO: u8 = 0x02;
const POSITIVE: u8 = 0x03;
const INFINITY: u8 = 0x04;
const NAN: u8 = 0x05;
/// The bias that is added to a decimal exponent (−16,382 to 131,072), so that it sorts as an unsigned number.
const EXPONENT_BIAS: i32 = 0x8000;
/// Precedes a biased exponent that needs four bytes.
const LONG_EXPONENT: u16 = u16::MAX;

/// Appends the key of a number with at most 38 digits.
pub(super) fn encode_decimal(value: &Decimal, out: &mut impl ByteBuffer) {
    if value.is_nan() {
        return out.put_u8(NAN);
    }

    let digits = value.mantissa().unsigned_abs().to_string();
    let exponent = digits.len() as i32 - i32::from(value.scale());
    encode_digits(value.mantissa() < 0, &digits, exponent, out);
}

/// Appends the key of a number in PostgreSQL's binary form.
pub(super) fn encode_binary(number: &BinaryNumeric<'_>, out: &mut impl ByteBuffer) {
    match number.sign {
        NumericSign::NegativeInfinity => out.put_u8(NEGATIVE_INFINITY),
        NumericSign::Infinity => out.put_u8(INFINITY),
        NumericSign::NaN => out.put_u8(NAN),
        NumericSign::Negative | NumericSign::Positive => {
            let digits = number.digits().map(|digit| format!("{digit:04}")).collect::<Vec<_>>().concat();
            let exponent = 4 * (i32::from(number.weight) + 1);
            encode_digits(number.sign == NumericSign::Negative, &digits, exponent, out);
        }
    }
}

/// Appends the key of the number `0.digits × 10^exponent`. The digits may begin and end with zeros.
fn encode_digits(is_negative: bool, digits: &str, exponent: i32, out: &mut impl ByteBuffer) {
    let significant = digits.trim_start_matches('0');
    if significant.is_empty() {
        return out.put_u8(ZERO);
    }

    out.put_u8(if is_negative { NEGATIVE } else { POSITIVE });
    let start = out.len();
    let biased = exponent - (digits.len() - significant.len()) as i32 + EXPONENT_BIAS;
    if biased < i32::from(LONG_EXPONENT) {
        out.put_u16(biased as u16);
    } else {
        out.put_u16(LONG_EXPONENT);
        out.put_i32(biased);
    }

    for pair in significant.trim_end_matches('0').as_bytes().chunks(2) {
        let low = pair.get(1).map_or(0, |digit| digit - b'0');
        out.put_u8((pair[0] - b'0') * 10 + low + 1);
    }
    out.put_u8(0);

    if is_negative {
        for byte in &mut out[start..] {
            *byte = !*byte;
        }
    }
}

/// Decodes the number at the front of `key`, whose bytes are XORed with `flip`, and advances `key`. The result has no
/// trailing fractional zeros. Returns `None` if the key is corrupt.
pub(super) fn decode(key: &mut &[u8], flip: u8) -> Option<Datum> {
    let (is_negative, flip) = match key.split_off_first()? ^ flip {
        ZERO => return Some(Datum::Numeric(Decimal::from_i64(0))),
        NAN => return Some(Datum::Numeric(Decimal::NAN)),
        INFINITY => return parse_wide("Infinity"),
        NEGATIVE_INFINITY => return parse_wide("-Infinity"),
        POSITIVE => (false, flip),
        NEGATIVE => (true, !flip),
        _ => return None,
    };

    let biased = match u16::from_be_bytes(take_flipped(key, flip)?) {
        LONG_EXPONENT => i32::from_be_bytes(take_flipped(key, flip)?),
        short => i32::from(short),
    };
    let exponent = biased.checked_sub(EXPONENT_BIAS)?;

    let length = key.iter().position(|byte| byte ^ flip == 0)?;
    let pairs = key.split_off(..=length)?[..length].iter().map(|byte| (byte ^ flip) - 1);
    if let Some(decimal) = to_decimal(is_negative, pairs.clone(), exponent) {
        return Some(Datum::Numeric(decimal));
    }

    let digits = pairs.map(|pair| format!("{pair:02}")).collect::<Vec<_>>().concat();
    let sign = if is_negative { "-" } else { "" };
    parse_wide(&format!("{sign}0.{}e{exponent}", digits.trim_end_matches('0')))
}

fn take_flipped<const N: usize>(key: &mut &[u8], flip: u8) -> Option<[u8; N]> {
    let bytes: [u8; N] = key.split_off(..N)?.try_into().ok()?;
    Some(bytes.map(|byte| byte ^ flip))
}

/// Returns the number `0.pairs × 10^exponent`, or `None` if it has too many digits for a [`Decimal`].
fn to_decimal(is_negative: bool, pairs: impl Iterator<Item = u8>, exponent: i32) -> Option<Decimal> {
    let mut mantissa: i128 = 0;
    let mut scale = -i64::from(exponent);
    for pair in pairs {
        mantissa = mantissa.checked_mul(100)?.checked_add(i128::from(pair))?;
        scale += 2;
    }

    // The encoder pads an odd number of digits with a 0.
    if mantissa % 10 == 0 {
        mantissa /= 10;
        scale -= 1;
    }
    if scale < 0 {
        mantissa = mantissa.checked_mul(10_i128.checked_pow(u32::try_from(-scale).ok()?)?)?;
        scale = 0;
    }
    Decimal::new(if is_negative { -mantissa } else { mantissa }, u8::try_from(scale).ok()?)
}

/// Returns a number that no [`Decimal`] can hold, in PostgreSQL's binary form.
fn parse_wide(text: &str) -> Option<Datum> {
    let value = pg::io::plain_input(pg::oid::NUMERIC, text).ok()?;
    Some(Datum::Other(pg::io::send(pg::oid::NUMERIC, &value).ok()?.into()))
}

#[cfg(test)]
mod tests {
    use catalog::types::{PgType, text};

    use super::*;

    fn key_of(number: &str) -> Vec<u8> {
        let Some(Datum::Other(binary)) = parse_wide(number) else { panic!("{number} is no number") };
        let mut key = Vec::new();
        encode_binary(&BinaryNumeric::read(&binary).unwrap(), &mut key);
        key
    }

    #[test]
    fn numbers_of_every_size_sort_and_come_back() {
        let ascending = "-Infinity -1e131071 -1e32766 -1e40 -10.5 -1e-40 0 1e-16383 0.001 0.1 1 1.5 10 10000 \
                         99999999999999999999999999999999999999 1e38 1e32765 1e32766 1e131071 Infinity NaN";
        let numbers = Vec::from_iter(ascending.split_whitespace());
        assert!(numbers.windows(2).all(|pair| key_of(pair[0]) < key_of(pair[1])));

        for number in numbers {
            let key = key_of(number);
            let mut rest = &key[..];
            let decoded = decode(&mut rest, 0).unwrap();
            let shown = |datum: &Datum| text::without_padding(datum, PgType::Numeric);
            assert!(rest.is_empty() && shown(&decoded) == shown(&parse_wide(number).unwrap()), "{number}");
        }
    }

    #[test]
    fn both_forms_of_equal_numbers_have_one_key() {
        for (decimal, binary) in [("1.50", "1.5000"), ("0.00", "0"), ("-1200", "-1200.0"), ("NaN", "NaN")] {
            let mut key = Vec::new();
            encode_decimal(&Decimal::parse(decimal).unwrap(), &mut key);
            assert_eq!(key, key_of(binary), "{decimal}");
        }
    }
}
