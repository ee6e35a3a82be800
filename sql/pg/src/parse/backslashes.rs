//! `standard_conforming_strings = off`, under which a backslash in `'…'` begins an escape. Pure logic, without I/O.
//!
//! The lexer, the caches and the stored definitions know only standard strings. So a text is rewritten once, where a
//! client or a function's body hands it over, and a definition is rewritten where it is shown:
//!
//! ```text
//!   'a\tb'  ── standardize ──►  E'a\tb'           'a\b'  ── double_backslashes ──►  'a\\b'
//! ```
//!
//! A rewritten text has no plain string with a backslash, so it means the same under both values of the setting.

use std::{borrow::Cow, ops::Range};

use rupg_common::{Error, Level, Result, SqlState};

/// The name of the setting. A session's snapshot has it among its `extensions` while it is off.
pub const SETTING: &str = "standard_conforming_strings";

/// A string constant in single quotes.
struct StringConstant<'a> {
    /// The word that touches the opening quote, such as `E` or `U&`. It is empty if there is none.
    prefix: &'a str,
    /// The bytes from the opening quote to the end of the last part that continues the constant.
    span: Range<usize>,
}

impl StringConstant<'_> {
    fn has_prefix(&self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.prefix.eq_ignore_ascii_case(prefix))
    }

    /// Returns whether the setting decides what the constant means.
    fn is_ambiguous(&self, text: &str) -> bool {
        !self.has_prefix(&["e", "b", "x", "u&"]) && text[self.span.clone()].contains('\\')
    }
}

/// Returns a standard text that means what `text` means while the setting is off. Fails with 0A000 for `U&'…'`.
pub fn standardize(text: &str) -> Result<Cow<'_, str>> {
    let mut standard = String::new();
    let mut copied = 0;
    for constant in string_constants(text, true) {
        let start = constant.span.start;
        if constant.has_prefix(&["u&"]) {
            let detail =
                "String constants with Unicode escapes cannot be used when \"standard_conforming_strings\" is off.";
            let message = "unsafe use of string constant with Unicode escapes";
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail);
            return Err(error.with_position(Some(start - constant.prefix.len())));
        }
        if !constant.is_ambiguous(text) {
            continue;
        }

        standard.push_str(&text[copied..start]);
        copied = start;
        if constant.has_prefix(&["n"]) {
            // `N'…'` is short for `NCHAR '…'`.
            standard.push_str("CHAR ");
        } else if text[..start].bytes().next_back().is_some_and(|byte| is_word_byte(byte) || byte == b'.') {
            standard.push(' ');
        }
        standard.push('E');
    }
    Ok(if standard.is_empty() { Cow::Borrowed(text) } else { Cow::Owned(standard + &text[copied..]) })
}

/// Returns the warnings of `escape_string_warning` for a text that is read while the setting is off.
pub fn escape_warnings(text: &str) -> impl Iterator<Item = Error> {
    string_constants(text, true).filter(|constant| constant.is_ambiguous(text)).map(|constant| {
        let escaped = text[constant.span.clone()].split_once('\\').and_then(|(_, rest)| rest.chars().next());
        let (what, hint) = match escaped {
            Some('\'') => (r"\'", "Use '' to write quotes in strings, or use the escape string syntax (E'...')."),
            Some('\\') => (r"\\", r"Use the escape string syntax for backslashes, e.g., E'\\'."),
            _ => ("escape", r"Use the escape string syntax for escapes, e.g., E'\r\n'."),
        };
        pg_error!(NONSTANDARD_USE_OF_ESCAPE_CHARACTER, "nonstandard use of {what} in a string literal")
            .with_level(Level::Warning)
            .with_hint(hint)
            .with_position(Some(constant.span.start))
    })
}

/// Returns a text that means, while the setting is off, what the standard `text` means.
pub fn double_backslashes(text: &str) -> String {
    let mut doubled = String::new();
    let mut copied = 0;
    for constant in string_constants(text, false).filter(|constant| constant.is_ambiguous(text)) {
        doubled.push_str(&text[copied..constant.span.start]);
        copied = constant.span.end;
        doubled.push_str(&text[constant.span].replace('\\', r"\\"));
    }
    doubled + &text[copied..]
}

/// Finds the string constants outside of comments, quoted names and dollar quotes. With `plain_has_escapes`, a backslash
/// hides a quote also in a constant without the prefix `E`. An unterminated constant extends to the end of the text.
fn string_constants(text: &str, plain_has_escapes: bool) -> impl Iterator<Item = StringConstant<'_>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let mut word = "";
        while at < text.len() {
            if text.as_bytes()[at] == b'\'' {
                let mut constant = StringConstant { prefix: word, span: at..at };
                let is_plain = !constant.has_prefix(&["b", "x", "u&"]);
                at = constant_end(text, at, constant.has_prefix(&["e"]) || (is_plain && plain_has_escapes));
                constant.span.end = at;
                return Some(constant);
            }

            let rest = &text[at..];
            let length = token_length(rest);
            word = if is_word_byte(rest.as_bytes()[0]) { &rest[..length] } else { "" };
            at += length;
        }
        None
    })
}

/// Returns the length in bytes of the comment, quoted name, dollar quote or word that begins `text`, and otherwise 1.
fn token_length(text: &str) -> usize {
    let through =
        |from: usize, closer: &str| text[from..].find(closer).map_or(text.len(), |at| from + at + closer.len());
    let run =
        |from: usize, is_part: fn(u8) -> bool| from + text.bytes().skip(from).take_while(|byte| is_part(*byte)).count();

    match text.as_bytes() {
        [b'-', b'-', ..] => text.find(['\n', '\r']).unwrap_or(text.len()),
        [b'/', b'*', ..] => comment_length(text.as_bytes()),
        [b'"', ..] => through(1, "\""),
        [b'u' | b'U', b'&', b'\'', ..] => 2,
        [b'$', b'0'..=b'9', ..] | [b'0'..=b'9', ..] => run(1, |byte| is_word_byte(byte) && byte != b'$'),
        [b'$', ..] => {
            let tag_end = run(1, |byte| is_word_byte(byte) && byte != b'$');
            if text[tag_end..].starts_with('$') { through(tag_end + 1, &text[..=tag_end]) } else { 1 }
        }
        _ => run(0, is_word_byte).max(1),
    }
}

/// Returns the length of the block comment that begins `bytes`. Such comments nest.
fn comment_length(bytes: &[u8]) -> usize {
    let mut depth = 1;
    let mut at = 2;
    while at < bytes.len() && depth > 0 {
        match &bytes[at..] {
            [b'/', b'*', ..] => depth += 1,
            [b'*', b'/', ..] => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
    }
    at
}

/// Returns the end of the constant whose opening quote is at `start`.
fn constant_end(text: &str, start: usize, has_escapes: bool) -> usize {
    let mut at = start + 1;
    while at < text.len() {
        at = match &text.as_bytes()[at..] {
            [b'\\', ..] if has_escapes => at + 2,
            [b'\'', b'\'', ..] => at + 2,
            [b'\'', ..] => match continuation(text, at + 1) {
                Some(quote) => quote + 1,
                None => return at + 1,
            },
            _ => at + 1,
        };
    }
    text.len()
}

/// Returns the place of the quote that continues a constant on a later line, if only blanks and line comments lie between
/// `end` and that quote.
fn continuation(text: &str, end: usize) -> Option<usize> {
    let mut at = end;
    loop {
        match &text.as_bytes()[at..] {
            [b' ' | b'\t'..=b'\r', ..] | [b'-', b'-', ..] => at += token_length(&text[at..]),
            [b'\'', ..] if text[end..at].contains(['\n', '\r']) => return Some(at),
            _ => return None,
        }
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}
