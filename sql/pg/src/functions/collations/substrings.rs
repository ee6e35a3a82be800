//! LIKE and searches for substrings under a nondeterministic collation (manual, 9.7.1 and 23.2.2.4).
//!
//! Equal texts may differ in length there, so each candidate substring is compared as a whole.

use std::{collections::BTreeSet, ops::Range};

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Array, Value};

use crate::{
    collation::Collator,
    interrupt,
    text_buffer::{append, finish},
};

/// The steps that comparing one byte of a text takes.
const STEPS_PER_BYTE: usize = 16;

/// A text that is searched under a collation. Positions are byte offsets.
struct Haystack<'a> {
    collator: Collator,
    text: &'a str,
}

impl<'a> Haystack<'a> {
    /// Reads the arguments of a call: the text, what is searched for, any others, and the collator.
    fn of_call(arguments: &'a [Value]) -> Result<(Self, &'a str)> {
        match (arguments, arguments.last().and_then(Collator::from_argument)) {
            ([Value::Text(text), Value::Text(needle), ..], Some(collator)) => Ok((Haystack { collator, text }, needle)),
            _ => Err(Error::internal("a search without its texts or its collator")),
        }
    }

    /// Returns the end of each character from `start` on.
    fn character_ends(&self, start: usize) -> impl Iterator<Item = usize> {
        self.text[start..].char_indices().map(move |(at, letter)| start + at + letter.len_utf8())
    }

    /// Returns the ends, ascending, of the substrings that begin at `start`, are not empty and equal `needle`.
    fn match_ends(&self, start: usize, needle: &str) -> Result<Vec<usize>> {
        let mut ends = Vec::new();
        for end in self.character_ends(start) {
            interrupt::step(STEPS_PER_BYTE * (end - start).min(needle.len()))?;
            if self.collator.compare(&self.text[start..end], needle).is_eq() {
                ends.push(end);
            }
        }
        Ok(ends)
    }

    /// Returns up to `most` matches that do not overlap, from the left. Each is as long as possible.
    fn matches(&self, needle: &str, most: usize) -> Result<Vec<Range<usize>>> {
        let mut found = Vec::<Range<usize>>::new();
        for (start, _) in self.text.char_indices().filter(|_| !needle.is_empty()) {
            if found.len() < most && found.last().is_none_or(|last| last.end <= start) {
                found.extend(self.match_ends(start, needle)?.pop().map(|end| start..end));
            }
        }
        Ok(found)
    }

    /// Returns the parts between the matches.
    fn split(&self, delimiter: &str) -> Result<Vec<&'a str>> {
        let mut parts = Vec::new();
        let mut start = 0;
        for found in self.matches(delimiter, usize::MAX)? {
            parts.push(&self.text[start..found.start]);
            start = found.end;
        }
        parts.push(&self.text[start..]);
        Ok(parts)
    }

    /// Returns where `literal` can end if it begins at one of `starts`.
    fn after_literal(&self, starts: BTreeSet<usize>, literal: &str) -> Result<BTreeSet<usize>> {
        if literal.is_empty() {
            return Ok(starts);
        }

        let mut ends = BTreeSet::new();
        let is_ignorable = self.collator.compare("", literal).is_eq();
        for start in starts.into_iter().filter(|start| *start < self.text.len()) {
            ends.extend(self.match_ends(start, literal)?);
            if is_ignorable {
                ends.insert(start);
            }
        }
        Ok(ends)
    }

    /// Follows the pattern from wildcard to wildcard, with all positions that the text can have reached.
    fn is_like(&self, pattern: &str) -> Result<bool> {
        let mut reached = BTreeSet::from([0]);
        let mut literal = String::new();
        let mut signs = pattern.chars();
        while let Some(sign) = signs.next() {
            interrupt::step(1)?;
            if sign == '\\' {
                let message = "LIKE pattern must not end with escape character";
                literal.push(signs.next().ok_or_else(|| Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, message))?);
            } else if matches!(sign, '%' | '_') {
                let starts = self.after_literal(reached, &std::mem::take(&mut literal))?;
                reached = match starts.first().copied() {
                    Some(first) if sign == '%' => positions(self.character_ends(first).chain([first]))?,
                    _ => positions(starts.into_iter().filter_map(|start| self.character_ends(start).next()))?,
                };
            } else {
                literal.push(sign);
            }
        }

        Ok(self.after_literal(reached, &literal)?.contains(&self.text.len()))
    }
}

fn positions(all: impl Iterator<Item = usize>) -> Result<BTreeSet<usize>> {
    let mut set = BTreeSet::new();
    for position in all {
        interrupt::step(STEPS_PER_BYTE)?;
        set.insert(position);
    }
    Ok(set)
}

/// Implements LIKE if `MATCHES` is true, and else NOT LIKE.
pub(super) fn like<const MATCHES: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (haystack, pattern) = Haystack::of_call(arguments)?;
    Ok(Value::Bool(haystack.is_like(pattern)? == MATCHES))
}

/// Implements `strpos` and POSITION.
pub(super) fn position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (haystack, needle) = Haystack::of_call(arguments)?;
    let start = if needle.is_empty() { Some(0) } else { haystack.matches(needle, 1)?.pop().map(|found| found.start) };
    Ok(Value::Int4(start.map_or(0, |start| haystack.text[..start].chars().count() as i32 + 1)))
}

/// Implements `replace`. Fails with 53200 if the result would exceed the memory limit.
pub(super) fn replace(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (haystack, needle) = Haystack::of_call(arguments)?;
    let parts = haystack.split(needle)?;
    let replacement = arguments.get(2).and_then(Value::as_str).unwrap_or_default();

    let mut out = Vec::new();
    for (at, part) in parts.into_iter().enumerate() {
        append(&mut out, if at == 0 { &[] } else { replacement.as_bytes() })?;
        append(&mut out, part.as_bytes())?;
    }
    finish(out).map(Value::Text)
}

/// Implements `split_part`. Fails with 22023 for the field number 0.
pub(super) fn split_part(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (haystack, delimiter) = Haystack::of_call(arguments)?;
    let mut parts = haystack.split(delimiter)?.into_iter();
    let part = match arguments.get(2).and_then(Value::as_i64).unwrap_or(0) {
        0 => pg_bail!(INVALID_PARAMETER_VALUE, "field position must not be zero"),
        number @ 1.. => parts.nth(number as usize - 1),
        number => parts.nth_back(number.unsigned_abs() as usize - 1),
    };
    Ok(Value::text(part.unwrap_or_default()))
}

/// Implements `string_to_array`, which is not strict. A NULL delimiter splits the text into its characters.
pub(super) fn string_to_array(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([Value::Text(text), delimiter, rest @ .., _], Some(collator)) =
        (arguments, arguments.last().and_then(Collator::from_argument))
    else {
        return Ok(Value::Null);
    };

    let parts: Vec<&str> = match delimiter.as_str() {
        _ if text.is_empty() => Vec::new(),
        Some(delimiter) => Haystack { collator, text }.split(delimiter)?,
        None => {
            interrupt::allocate(text.len() * (2 * size_of::<&str>() + 2 * size_of::<Value>()))?;
            text.split_inclusive(|_: char| true).collect()
        }
    };

    let null_text = rest.first().and_then(Value::as_str);
    let element = |part: &str| {
        interrupt::step(STEPS_PER_BYTE * part.len())?;
        let is_null = null_text.is_some_and(|null_text| collator.compare(part, null_text).is_eq());
        Ok((!is_null).then(|| Value::text(part)))
    };
    Ok(Value::Array(Box::new(Array::one(parts.into_iter().map(element).collect::<Result<_>>()?))))
}
