//! Amounts of money in the binary format of the type `numeric`.

use std::{error::Error, fmt};

use bytes::{Buf, BufMut, BytesMut};
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, accepts, to_sql_checked};

/// The base of the digits in the binary `numeric` format.
const BASE: u64 = 10_000;
/// The value of 0.01 as the first fractional digit of a `numeric`, whose digits are in base 10,000.
const CENT: u64 = BASE / 100;
/// How many base-10,000 digits before the decimal point are needed to hold any `u64` of cents.
const WHOLE_DIGITS: u32 = 5;

/// A non-negative amount of money, in cents. Decoding a `numeric` fails if it is negative, too large, or has fractions
/// of a cent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cents(pub(super) u64);

impl fmt::Display for Cents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02}", self.0 / 100, self.0 % 100)
    }
}

impl ToSql for Cents {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let whole = self.0 / 100;
        let weight = (1..WHOLE_DIGITS).take_while(|power| whole >= BASE.pow(*power)).count() as u16;
        let digits = weight + 2;
        let sign = 0;
        let scale = 2;
        for field in [digits, weight, sign, scale] {
            out.put_u16(field);
        }
        for power in (0..=weight).rev() {
            out.put_u16((whole / BASE.pow(power.into()) % BASE) as u16);
        }
        out.put_u16((self.0 % 100 * CENT) as u16);
        Ok(IsNull::No)
    }

    accepts!(NUMERIC);
    to_sql_checked!();
}

impl FromSql<'_> for Cents {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        decode(raw).ok_or_else(|| "the numeric is no amount in cents".into())
    }

    accepts!(NUMERIC);
}

fn decode(mut raw: &[u8]) -> Option<Cents> {
    let digits = raw.try_get_u16().ok()?;
    let weight = raw.try_get_i16().ok()?;
    let sign = raw.try_get_u16().ok()?;
    let _scale = raw.try_get_u16().ok()?;

    let mut ten_thousandths = 0_u64;
    for at in 0..digits {
        let power = u32::try_from(i32::from(weight) + 1 - i32::from(at)).ok()?;
        let value = BASE.checked_pow(power)?.checked_mul(raw.try_get_u16().ok()?.into())?;
        ten_thousandths = ten_thousandths.checked_add(value)?;
    }

    (sign == 0 && ten_thousandths.is_multiple_of(CENT)).then_some(Cents(ten_thousandths / CENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_the_bytes_of_postgresql() {
        // The byte strings in this test are PostgreSQL's binary encodings (`numeric_send`) of 12345.67, 0.05 and
        // 20000.00.
        let bytes = hex::decode("0003000100000002000109291a2c").unwrap();
        let mut written = BytesMut::new();
        Cents(1_234_567).to_sql(&Type::NUMERIC, &mut written).unwrap();
        assert_eq!(written, bytes);
        assert_eq!(decode(&bytes), Some(Cents(1_234_567)));
        assert_eq!(decode(&hex::decode("0001ffff0000000201f4").unwrap()), Some(Cents(5)));
        assert_eq!(decode(&hex::decode("00010001000000020002").unwrap()), Some(Cents(2_000_000)));
    }

    #[test]
    fn what_is_no_amount_is_refused() {
        // These binary `numeric` values must be rejected: a truncated one, a negative one, NaN, 0.0001, and 10,000^100.
        for bad in
            ["00010000", "00010000400000020001", "00000000c0000000", "0001ffff000000040001", "00010064000000000001"]
        {
            assert_eq!(decode(&hex::decode(bad).unwrap()), None, "{bad}");
        }
    }
}
