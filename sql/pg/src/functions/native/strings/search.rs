//! Searches in texts, binary strings and bit strings, in time that is linear in both arguments (manual, 9.4 to 9.6).

use std::collections::HashMap;

use memchr::memmem;
use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use super::{bytes_at, integer_at, text_at};
use crate::{
    interrupt,
    text_buffer::{PIECE_BYTES, append, finish, pieces, reserve},
};

/// Returns the offset of the first occurrence of the second argument in the first.
fn find(arguments: &[Value]) -> Result<Option<usize>> {
    let haystack = bytes_at(arguments, 0);
    interrupt::step(haystack.len() / 16)?;
    Ok(memmem::find(haystack, bytes_at(arguments, 1)))
}

/// Implements `strpos` and POSITION for texts.
pub(super) fn text_position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let position = find(arguments)?.map_or(0, |at| text_at(arguments, 0)[..at].chars().count() + 1);
    Ok(Value::Int4(position as i32))
}

/// Implements POSITION for binary strings.
pub(super) fn byte_position(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int4(find(arguments)?.map_or(0, |at| at as i32 + 1)))
}

/// Implements POSITION for bit strings, where an empty one does not contain itself.
pub(super) fn bit_position(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if bytes_at(arguments, 0).is_empty() { Ok(Value::Int4(0)) } else { byte_position(call, arguments) }
}

/// Returns the parts of a text between the occurrences of a delimiter. An empty delimiter occurs nowhere.
fn split<'a>(text: &'a str, delimiter: &'a str) -> impl Iterator<Item = &'a str> {
    let occurrences = memmem::find_iter(text.as_bytes(), delimiter.as_bytes());
    let ends = occurrences.take_while(|_| !delimiter.is_empty()).chain([text.len()]);
    let mut start = 0;
    ends.map(move |end| &text[std::mem::replace(&mut start, end + delimiter.len())..end])
}

/// Implements `replace`.
pub(super) fn replace(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_at(arguments, 0);
    let mut out = Vec::new();
    reserve(&mut out, text.len())?;

    let mut replacement: &[u8] = &[];
    for part in split(text, text_at(arguments, 1)) {
        append(&mut out, replacement)?;
        append(&mut out, part.as_bytes())?;
        replacement = bytes_at(arguments, 2);
    }
    finish(out).map(Value::Text)
}

/// Implements `split_part`. Fails with 22023 for the field number 0.
pub(super) fn split_part(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let parts = || split(text_at(arguments, 0), text_at(arguments, 1));
    let mut number = integer_at(arguments, 2);
    if number == 0 {
        pg_bail!(INVALID_PARAMETER_VALUE, "field position must not be zero");
    }

    // Occurrences may overlap, so they are found from the left also when they count from the right.
    if number < 0 {
        number += parts().try_fold(1, |count, _| interrupt::step(1).map(|()| count + 1))?;
    }
    for (at, part) in (1..=number).zip(parts()) {
        interrupt::allocate(16 + part.len())?;
        if at == number {
            return Ok(Value::text(part));
        }
    }
    Ok(Value::text(""))
}

/// Maps each character of a text to its first position there.
struct Positions {
    ascii: [Option<u32>; 128],
    others: HashMap<char, u32>,
}

impl Positions {
    fn of(text: &str) -> Result<Self> {
        let mut positions = Positions { ascii: [None; 128], others: HashMap::new() };
        for (at, character) in (0..).zip(text.chars()) {
            interrupt::step(1)?;
            match positions.ascii.get_mut(character as usize) {
                Some(position) => position.get_or_insert(at),
                None => positions.others.entry(character).or_insert(at),
            };
        }
        Ok(positions)
    }

    fn get(&self, character: char) -> Option<u32> {
        if character.is_ascii() { self.ascii[character as usize] } else { self.others.get(&character).copied() }
    }
}

/// Implements `translate`.
pub(super) fn translate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_at(arguments, 0);
    let positions = Positions::of(text_at(arguments, 1))?;
    let mut targets = Vec::new();
    for piece in pieces(text_at(arguments, 2)) {
        interrupt::allocate(size_of_val(&targets[..]) + 4 * piece.len())?;
        targets.extend(piece.chars());
    }

    let translated =
        |character| positions.get(character).map_or(Some(character), |at| targets.get(at as usize).copied());
    let mut out = Vec::new();
    reserve(&mut out, text.len())?;
    for piece in pieces(text) {
        interrupt::step(piece.len())?;
        append(&mut out, String::from_iter(piece.chars().filter_map(translated)).as_bytes())?;
    }
    finish(out).map(Value::Text)
}

/// Implements `ltrim`, `rtrim` and `btrim` of texts. Without a second argument, they remove blanks.
pub(super) fn trim_text<const START: bool, const END: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let set = Positions::of(if arguments.len() > 1 { text_at(arguments, 1) } else { " " })?;
    let is_removed = |character| set.get(character).is_some();

    let mut text = text_at(arguments, 0);
    while START && let Some(rest) = text.strip_prefix(is_removed) {
        interrupt::step(1)?;
        text = rest;
    }
    while END && let Some(rest) = text.strip_suffix(is_removed) {
        interrupt::step(1)?;
        text = rest;
    }
    interrupt::allocate(text.len())?;
    Ok(Value::text(text))
}

/// Implements `ltrim`, `rtrim` and `btrim` of binary strings.
pub(super) fn trim_bytes<const START: bool, const END: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut is_removed = [false; 256];
    for piece in bytes_at(arguments, 1).chunks(PIECE_BYTES) {
        interrupt::step(piece.len())?;
        for byte in piece {
            is_removed[usize::from(*byte)] = true;
        }
    }

    let mut bytes = bytes_at(arguments, 0);
    while let [first, rest @ ..] = bytes
        && START
        && is_removed[usize::from(*first)]
    {
        interrupt::step(1)?;
        bytes = rest;
    }
    while let [rest @ .., last] = bytes
        && END
        && is_removed[usize::from(*last)]
    {
        interrupt::step(1)?;
        bytes = rest;
    }
    interrupt::allocate(bytes.len())?;
    Ok(Value::Bytea(bytes.to_vec()))
}
