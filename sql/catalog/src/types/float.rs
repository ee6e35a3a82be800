//! PostgreSQL's floats: order and input. Their output is [`pg::floats`].

use std::cmp::Ordering;

use crate::error::{SqlError, SqlResult};

/// PostgreSQL's order: NaN equals NaN and is above everything, −0 equals 0.
pub fn compare(a: f64, b: f64) -> Ordering {
    match (a.is_nan(), b.is_nan()) {
        (true, true) => Ordering::Equal,
        (true, false) => Ordering::Greater,
        (false, true) => Ordering::Less,
        (false, false) => a.partial_cmp(&b).expect("neither is NaN"),
    }
}

/// Special words PostgreSQL reads, in any case, beside what a decimal number looks like.
fn special(text: &str) -> Option<f64> {
    let (sign, word) = match text.as_bytes().first() {
        Some(b'-') => (-1.0, &text[1..]),
        Some(b'+') => (1.0, &text[1..]),
        _ => (1.0, text),
    };
    if word.eq_ignore_ascii_case("infinity") || word.eq_ignore_ascii_case("inf") {
        Some(sign * f64::INFINITY)
    } else if text.eq_ignore_ascii_case("nan") {
        Some(f64::NAN)
    } else {
        None
    }
}

fn looks_like_a_number(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'+' | b'-' | b'.' | b'e' | b'E'))
}

/// `float8in`.
pub fn parse_f64(text: &str) -> SqlResult<f64> {
    let name = "double precision";
    let word = text.trim_matches(|c: char| c.is_ascii_whitespace());
    if let Some(value) = special(word) {
        return Ok(value);
    }
    if !looks_like_a_number(word) {
        return Err(SqlError::invalid_input(name, text));
    }
    let value: f64 = word.parse().map_err(|_| SqlError::invalid_input(name, text))?;
    if value.is_infinite() || (value == 0.0 && has_nonzero_digit(word)) {
        return Err(out_of_range(name, word));
    }
    Ok(value)
}

/// `float4in`.
pub fn parse_f32(text: &str) -> SqlResult<f32> {
    let name = "real";
    let word = text.trim_matches(|c: char| c.is_ascii_whitespace());
    if let Some(value) = special(word) {
        return Ok(value as f32);
    }
    if !looks_like_a_number(word) {
        return Err(SqlError::invalid_input(name, text));
    }
    let value: f32 = word.parse().map_err(|_| SqlError::invalid_input(name, text))?;
    if value.is_infinite() || (value == 0.0 && has_nonzero_digit(word)) {
        return Err(out_of_range(name, word));
    }
    Ok(value)
}

fn has_nonzero_digit(word: &str) -> bool {
    let mantissa = word.split(['e', 'E']).next().unwrap_or(word);
    mantissa.bytes().any(|b| (b'1'..=b'9').contains(&b))
}

fn out_of_range(name: &str, word: &str) -> SqlError {
    SqlError::new(
        crate::error::SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("\"{word}\" is out of range for type {name}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: f64) -> String {
        let mut out = String::new();
        pg::floats::show_f64(value, true, &mut out);
        out
    }

    #[test]
    fn text_is_postgresqls() {
        for (value, text) in [
            (0.1, "0.1"),
            (-0.0, "-0"),
            (1e20, "1e+20"),
            (123456789012345.0, "123456789012345"),
            (1e15, "1e+15"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (1.5e300, "1.5e+300"),
            (100.0, "100"),
        ] {
            assert_eq!(shown(value), text);
        }
        let mut out = String::new();
        pg::floats::show_f32(1e6, true, &mut out);
        assert_eq!(out, "1e+06");
        out.clear();
        pg::floats::show_f64(0.1 + 0.2, false, &mut out);
        assert_eq!(out, "0.3");
        assert!(parse_f64("1e400").is_err() && parse_f64("infinit").is_err() && parse_f64("").is_err());
        assert_eq!(parse_f64(" -inf ").unwrap(), f64::NEG_INFINITY);
    }
}
