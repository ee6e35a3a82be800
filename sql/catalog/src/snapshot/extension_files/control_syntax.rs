//! The syntax of an extension's control file, which is that of `postgresql.conf` (PostgreSQL manual, 19.1.2). Pure
//! logic, without I/O.

use crate::error::{SqlError, SqlResult};

/// Which values may go without quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BareValues {
    /// Names and numbers, as in PostgreSQL. So `schema = "s"` is an error, and names no schema with quotes in its name.
    Tokens,
    /// All without a blank. The catalog may hold such files, and they must stay readable.
    Words,
}

/// Returns the parameters of a file with their values, in order. Fails with 42601.
pub(super) fn parameters<'a>(file: &str, text: &'a str, bare: BareValues) -> SqlResult<Vec<(&'a str, String)>> {
    let mut parameters = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let malformed = |token: &str| {
            let place = if token.is_empty() { "end of line".to_owned() } else { format!("token \"{token}\"") };
            SqlError::syntax(format!("syntax error in file \"{file}\" line {number}, near {place}"))
        };
        parameters.extend(parse_line(line, bare).map_err(malformed)?);
    }
    Ok(parameters)
}

/// Returns a line's parameter and value, if it has any. The error is the unexpected token, and is empty at the end.
fn parse_line(mut line: &str, bare: BareValues) -> Result<Option<(&str, String)>, &str> {
    let name = take_token(&mut line, BareValues::Tokens);
    if name.is_empty() {
        return Ok(None);
    }
    if !name.starts_with(is_letter) {
        return Err(name);
    }

    line = line.trim_start();
    line = line.strip_prefix('=').unwrap_or(line);
    let token = take_token(&mut line, bare);
    let is_bare = match bare {
        BareValues::Tokens => token.contains(|sign: char| is_letter(sign) || sign.is_ascii_digit()),
        BareValues::Words => !token.is_empty(),
    };
    let value = match token.strip_prefix('\'') {
        Some(rest) => rest.strip_suffix('\'').and_then(unescape).ok_or(token)?,
        None if is_bare => token.to_owned(),
        None => return Err(token),
    };

    match take_token(&mut line, BareValues::Tokens) {
        "" => Ok(Some((name, value))),
        extra => Err(extra),
    }
}

/// Unlike in PostgreSQL, typographic quotes are no letters.
fn is_letter(sign: char) -> bool {
    sign.is_alphabetic() || sign == '_'
}

/// Removes the next token from `line`. It is empty at the end of the line, and at a comment.
fn take_token<'a>(line: &mut &'a str, bare: BareValues) -> &'a str {
    let text = line.trim_start();
    let length = match text.chars().next() {
        None | Some('#') => 0,
        Some('\'') => string_length(text).unwrap_or(1),
        _ if bare == BareValues::Words => run_length(text, |sign| sign != '#' && !sign.is_whitespace()),
        Some(first) if is_letter(first) => run_length(text, |sign| sign.is_alphanumeric() || "_-.:/".contains(sign)),
        Some(first) => number_length(text).max(first.len_utf8()),
    };

    let (token, rest) = text.split_at(length);
    *line = rest;
    token
}

/// Returns the length in bytes of the beginning of `text` whose characters all pass `test`.
fn run_length(text: &str, test: impl Fn(char) -> bool) -> usize {
    text.len() - text.trim_start_matches(test).len()
}

/// Returns the length of the integer with its unit, or of the decimal number, with which `text` begins.
fn number_length(text: &str) -> usize {
    let is_digit = |sign: char| sign.is_ascii_digit();
    let sign = usize::from(text.starts_with(['+', '-']));
    let whole = sign + run_length(&text[sign..], is_digit);
    match text[whole..].strip_prefix('.') {
        Some(fraction) => whole + 1 + run_length(fraction, is_digit),
        None if whole > sign => whole + run_length(&text[whole..], |sign| sign.is_ascii_alphanumeric()),
        None => 0,
    }
}

/// Returns the length of the quoted string with which `text` begins; `None` if it does not end.
fn string_length(text: &str) -> Option<usize> {
    let mut at = 1;
    loop {
        at += match text.as_bytes().get(at..)? {
            [b'\\', ..] | [b'\'', b'\'', ..] => 2,
            [b'\'', ..] => return Some(at + 1),
            _ => 1,
        };
    }
}

/// Returns the value of the text between a string's quotes; `None` if its octal escapes are no text.
fn unescape(text: &str) -> Option<String> {
    let mut value = Vec::new();
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'\'' => bytes.next()?,
            b'\\' => match bytes.next()? {
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                first @ b'0'..=b'7' => {
                    let others = std::iter::from_fn(|| bytes.next_if(|digit| matches!(digit, b'0'..=b'7'))).take(2);
                    others.fold(first - b'0', |code, digit| (code << 3) | (digit - b'0'))
                }
                other => other,
            },
            other => other,
        });
    }
    String::from_utf8(value).ok().filter(|value| !value.contains('\0'))
}
