//! The text of `real` and `double precision`, with PostgreSQL's digits (manual, 8.1.3). PURE.
//!
//! Rust prints the shortest digits that read back as the same float, and so do the crates behind the door. PostgreSQL differs in two cases:
//!
//! | float | Rust | PostgreSQL | |
//! | --- | --- | --- | --- |
//! | `376032.125::real` | `376032.13` | `376032.12` | of two equally near numbers PostgreSQL takes the even one |
//! | `1e23::float8` | `1e23` | `9.999999999999999e+22` | PostgreSQL takes no number that lies midway between two floats |

use std::{fmt::LowerExp, str::FromStr};

/// `float8out`. `shortest`: `extra_float_digits` is above 0; otherwise the text has 15 digits.
pub fn show_f64(value: f64, shortest: bool, out: &mut String) {
    show(value, (f64::DIGITS, f64::MANTISSA_DIGITS), shortest, out);
}

/// `float4out`. `shortest`: `extra_float_digits` is above 0; otherwise the text has 6 digits.
pub fn show_f32(value: f32, shortest: bool, out: &mut String) {
    show(value, (f32::DIGITS, f32::MANTISSA_DIGITS), shortest, out);
}

/// The type keeps `digits` decimal digits, in a mantissa of so many `bits`.
fn show<F>(value: F, (digits, bits): (u32, u32), shortest: bool, out: &mut String)
where
    F: Copy + PartialEq + Into<f64> + LowerExp + FromStr,
{
    /// A float with more binary places has more than 18 digits, so it lies midway between no two shorter numbers.
    const TIE_SCALE: f64 = (1u64 << 26) as f64;
    if non_finite(value.into(), out) {
        return;
    }
    let rounded = |count: usize| format!("{value:.*e}", count - 1);
    if !shortest {
        return layout(rounded(digits as usize), digits as i32, false, out);
    }
    let mut text = format!("{value:e}");
    let mut count = text.bytes().take_while(|byte| *byte != b'e').filter(u8::is_ascii_digit).count();
    if (value.into() * TIE_SCALE).fract() == 0.0 {
        if count >= digits as usize {
            text = Some(rounded(count)).filter(|even| even.parse().ok() == Some(value)).unwrap_or(text);
        }
        while is_midpoint(&text, bits) == Some(true) {
            count += 1;
            text = rounded(count);
        }
    }
    layout(text, digits as i32, true, out);
}

/// Whether `d.ddde±x` needs exactly one bit more than a mantissa has. `None` for a fraction, and for a number that needs far more bits.
fn is_midpoint(scientific: &str, bits: u32) -> Option<bool> {
    let (mantissa, exponent) = scientific.trim_start_matches('-').split_once('e')?;
    let zeros = exponent.parse::<u32>().ok()?.checked_sub(mantissa.len().saturating_sub(2) as u32)?;
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).fold(0, |sum, digit| sum * 10 + u128::from(digit - b'0'));
    let odd = digits.checked_shr(digits.trailing_zeros())?.checked_mul(5u128.checked_pow(zeros)?)?;
    Some(odd.ilog2() == bits)
}

fn non_finite(value: f64, out: &mut String) -> bool {
    if value.is_nan() {
        out.push_str("NaN");
    } else if value.is_infinite() {
        out.push_str(if value > 0.0 { "Infinity" } else { "-Infinity" });
    } else {
        return false;
    }
    true
}

/// Lays Rust's `d.ddde±x` out as C's `%g` and PostgreSQL's Ryu printer do: plain digits while the exponent is
/// from −4 to `digits` − 1 (15 or 6 of them), otherwise `1e+20`.
fn layout(scientific: String, digits: i32, shortest: bool, out: &mut String) {
    let (mantissa, exponent) = scientific.split_once('e').expect("{:e} writes an e");
    let exponent: i32 = exponent.parse().expect("{:e} writes an integer after the e");
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let mut all: String = mantissa.chars().filter(|c| *c != '.').collect();
    if !shortest {
        all.truncate(all.trim_end_matches('0').len().max(1));
    }
    out.push_str(sign);
    if exponent < -4 || exponent >= digits {
        out.push_str(&all[..1]);
        if all.len() > 1 {
            out.push('.');
            out.push_str(&all[1..]);
        }
        let sign = if exponent < 0 { '-' } else { '+' };
        out.push_str(&format!("e{sign}{:02}", exponent.abs()));
    } else if exponent < 0 {
        out.push_str("0.");
        out.extend(std::iter::repeat_n('0', (-exponent - 1) as usize));
        out.push_str(&all);
    } else {
        let whole = exponent as usize + 1;
        if all.len() <= whole {
            out.push_str(&all);
            out.extend(std::iter::repeat_n('0', whole - all.len()));
        } else {
            out.push_str(&all[..whole]);
            out.push('.');
            out.push_str(&all[whole..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_postgresqls() {
        let shown = |show: &dyn Fn(&mut String)| {
            let mut text = String::new();
            show(&mut text);
            text
        };
        for (value, text) in
            [(1e23, "9.999999999999999e+22"), (-46_165_332_298e8, "-4.616533229799999e+18"), (0.0, "0")]
        {
            assert_eq!(shown(&|out| show_f64(value, true, out)), text);
        }
        for (value, text) in [(-3_008_257.0 / 8.0, "-376032.12"), (90_291_024.0, "9.0291024e+07"), (1e10, "1e+10")] {
            assert_eq!(shown(&|out| show_f32(value, true, out)), text);
        }
    }
}
