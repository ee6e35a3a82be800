//! LIKE, with a backslash as its escape character (manual, 9.7.1).
//!
//! The stretches of a pattern between its `%` signs have fixed lengths. So each can take its first fit, and only the
//! stretch after the latest `%` is ever tried again. That needs no recursion.

use memchr::memmem;

use crate::{
    Check, Error, Locale, Result,
    budget::{BYTES_PER_STEP, Budget},
};

/// Returns true if the whole text matches the pattern. Fails if the comparison reaches a backslash at its end.
pub fn is_like(text: &str, pattern: &str, check: Check) -> Result<bool> {
    Comparison { is_utf8: true, budget: Budget::new(check) }.run(text.as_bytes(), pattern.as_bytes())
}

/// Like [`is_like`], but `_` matches one byte.
pub fn is_like_bytes(bytes: &[u8], pattern: &[u8], check: Check) -> Result<bool> {
    Comparison { is_utf8: false, budget: Budget::new(check) }.run(bytes, pattern)
}

/// Like [`is_like`], with each character of both texts in lower case.
pub fn is_like_caseless(text: &str, pattern: &str, locale: Locale, check: Check) -> Result<bool> {
    let mut budget = Budget::new(check);
    is_like(&lower(text, locale, &mut budget)?, &lower(pattern, locale, &mut budget)?, check)
}

fn lower(text: &str, locale: Locale, budget: &mut Budget) -> Result<String> {
    if locale == Locale::Ascii || text.is_ascii() {
        budget.allocate(text.len())?;
        return Ok(text.to_ascii_lowercase());
    }

    // A few letters of two bytes have a lower case of three.
    let most_bytes = text.len() + text.len() / 2;
    budget.allocate(most_bytes)?;
    let mut lower = String::with_capacity(most_bytes);
    for letter in text.chars() {
        budget.step(1)?;
        lower.push(locale.lower(letter));
    }
    Ok(lower)
}

struct Comparison {
    is_utf8: bool,
    budget: Budget,
}

/// How a stretch of the pattern without `%` fits the start of a text.
enum Fit<'a> {
    /// With the rest of the text, and the rest of the pattern, which is empty or starts with `%`.
    Matches(&'a [u8], &'a [u8]),
    Differs,
    /// The text is too short, and so is every suffix of it.
    RunsOut,
}

impl Comparison {
    fn run(&mut self, text: &[u8], pattern: &[u8]) -> Result<bool> {
        let mut fit = self.fit(text, pattern)?;
        while let Fit::Matches(text, pattern) = fit {
            if text.is_empty() {
                self.budget.step(pattern.len() / BYTES_PER_STEP)?;
                return Ok(pattern.iter().all(|sign| *sign == b'%'));
            }
            if pattern.is_empty() {
                break;
            }
            fit = self.fit_after_wildcards(text, pattern)?;
        }
        Ok(false)
    }

    fn fit<'a>(&mut self, mut text: &'a [u8], mut pattern: &'a [u8]) -> Result<Fit<'a>> {
        loop {
            self.budget.step(1)?;
            (text, pattern) = match (text, pattern) {
                (_, [] | [b'%', ..]) => return Ok(Fit::Matches(text, pattern)),
                ([], _) => return Ok(Fit::RunsOut),
                (_, [b'_', rest @ ..]) => (self.after_character(text), rest),
                (_, [b'\\']) => return Err(Error::TrailingEscape),
                ([byte, after @ ..], [b'\\', expected, rest @ ..] | [expected, rest @ ..]) => {
                    if byte != expected {
                        return Ok(Fit::Differs);
                    }
                    (after, rest)
                }
            };
        }
    }

    /// Finds the first fit of the stretch after a `%`. The last stretch must fit the end of the text.
    fn fit_after_wildcards<'a>(&mut self, mut text: &'a [u8], mut pattern: &'a [u8]) -> Result<Fit<'a>> {
        while let [sign @ (b'%' | b'_'), rest @ ..] = pattern {
            self.budget.step(1)?;
            if *sign == b'_' {
                if text.is_empty() {
                    return Ok(Fit::RunsOut);
                }
                text = self.after_character(text);
            }
            pattern = rest;
        }

        let literal = match pattern {
            [] => return Ok(Fit::Matches(&[], &[])),
            [b'\\'] => return Err(Error::TrailingEscape),
            [b'\\', ..] => &pattern[1..2],
            _ => &pattern[..memchr::memchr3(b'%', b'_', b'\\', pattern).unwrap_or(pattern.len())],
        };
        if literal.len() == pattern.len() {
            return Ok(if text.ends_with(literal) { Fit::Matches(&[], &[]) } else { Fit::Differs });
        }

        loop {
            let found = match literal {
                [byte] => memchr::memchr(*byte, text),
                _ => memmem::find(text, literal),
            };
            self.budget.step((found.unwrap_or(text.len()) + literal.len()) / BYTES_PER_STEP)?;
            let Some(at) = found else { return Ok(Fit::RunsOut) };

            match self.fit(&text[at..], pattern)? {
                Fit::Differs | Fit::Matches([_, ..], []) => text = self.after_character(&text[at..]),
                fit => return Ok(fit),
            }
        }
    }

    /// The text must not be empty.
    fn after_character<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        let len = if self.is_utf8 { (text[0].leading_ones() as usize).max(1) } else { 1 };
        text.get(len..).unwrap_or_default()
    }
}
