//! Normal forms and assigned characters of Unicode. They take long for each character, so they check for interrupts.

use std::cell::Cell;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::Value;
use unicode_normalization::UnicodeNormalization;

use super::text_at;
use crate::{
    interrupt,
    text_buffer::{append, finish, pieces, reserve},
};

/// The most combining marks in a row. They are buffered, and sorted without a check for interrupts.
const MAX_MARKS: usize = 1_000_000;

/// Implements `normalize`. Fails with 22023 for an unknown form, and with 54000 beyond [`MAX_MARKS`].
pub(super) fn normalize(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = text_at(arguments, 0);
    let form = text_at(arguments, 1);

    // The library reads ahead until a run of marks ends. An error ends its input early.
    let buffered = Cell::new(0);
    let failure = Cell::new(None);
    let input = text.chars().take_while(|_| {
        buffered.set(buffered.get() + 1);
        let checked = if buffered.get() > MAX_MARKS { Err(too_many_marks_error()) } else { interrupt::step(1) };
        checked.map_err(|error| failure.set(Some(error))).is_ok()
    });
    let is_form = |name: &str| form.eq_ignore_ascii_case(name);
    let output: Box<dyn Iterator<Item = char>> = match form {
        _ if is_form("NFC") => Box::new(input.nfc()),
        _ if is_form("NFD") => Box::new(input.nfd()),
        _ if is_form("NFKC") => Box::new(input.nfkc()),
        _ if is_form("NFKD") => Box::new(input.nfkd()),
        _ => pg_bail!(INVALID_PARAMETER_VALUE, "invalid normalization form: {form}"),
    };

    let mut out = Vec::new();
    reserve(&mut out, text.len())?;
    if text.is_ascii() {
        out.extend_from_slice(text.as_bytes());
    } else {
        for character in output {
            failure.take().map_or(Ok(()), Err)?;
            buffered.set(0);
            append(&mut out, character.encode_utf8(&mut [0; 4]).as_bytes())?;
        }
    }
    failure.take().map_or_else(|| finish(out).map(Value::Text), Err)
}

fn too_many_marks_error() -> Error {
    pg_error!(PROGRAM_LIMIT_EXCEEDED, "cannot normalize more than {MAX_MARKS} combining characters in a row")
}

/// Implements IS NORMALIZED.
pub(super) fn is_normalized(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Bool(normalize(call, arguments)?.as_str() == Some(text_at(arguments, 0))))
}

/// Implements `unicode_assigned`.
pub(super) fn is_assigned(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    for piece in pieces(text_at(arguments, 0)) {
        interrupt::step(piece.len())?;
        if !piece.chars().all(|character| character.is_ascii() || rupg_types::unicode::is_assigned(character.into())) {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}
