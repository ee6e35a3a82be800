//! Building a text whose length the input decides. Each step checks for interrupts, for memory and for the limit of 1 GB.

use rupg_common::{Error, Result, SqlState};

use crate::interrupt;

/// The most bytes of a value (PostgreSQL's `MaxAllocSize`).
pub(crate) const MAX_VALUE_BYTES: usize = (1 << 30) - 1;
/// A loop over bytes takes so many between two checks for interrupts.
pub(crate) const PIECE_BYTES: usize = 1 << 14;

/// Makes room for `more` bytes. Fails with 54000 beyond 1 GB, and like [`interrupt::allocate`].
#[inline]
pub(crate) fn reserve(out: &mut Vec<u8>, more: usize) -> Result<()> {
    if more <= out.capacity() - out.len() { interrupt::step(1 + more / 16) } else { grow(out, more) }
}

fn grow(out: &mut Vec<u8>, more: usize) -> Result<()> {
    let length = out.len();
    let needed = length.saturating_add(more);
    if needed > MAX_VALUE_BYTES {
        let message = format!("string buffer exceeds maximum allowed length ({MAX_VALUE_BYTES} bytes)");
        let detail = format!("Cannot enlarge string buffer containing {length} bytes by {more} more bytes.");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_detail(detail));
    }

    let capacity = (length + length / 2).clamp(32, MAX_VALUE_BYTES).max(needed);
    interrupt::allocate(capacity)?;
    out.reserve_exact(capacity - length);
    Ok(())
}

/// Appends `bytes`. Fails like [`reserve`].
#[inline]
pub(crate) fn append(out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    reserve(out, bytes.len())?;
    out.extend_from_slice(bytes);
    Ok(())
}

/// Appends `text`, with `escape(byte)` before each byte that has one. Fails like [`reserve`].
pub(crate) fn append_escaped(out: &mut Vec<u8>, text: &[u8], escape: impl Fn(u8) -> Option<u8>) -> Result<()> {
    reserve(out, text.len() + 1)?;
    let mut escaped = Vec::new();
    for piece in text.chunks(PIECE_BYTES) {
        interrupt::step(piece.len())?;
        escaped.clear();
        escaped.reserve(2 * piece.len());
        for &byte in piece {
            if let Some(sign) = escape(byte) {
                escaped.push(sign);
            }
            escaped.push(byte);
        }
        append(out, &escaped)?;
    }
    Ok(())
}

/// Returns the finished text.
pub(crate) fn finish(out: Vec<u8>) -> Result<String> {
    String::from_utf8(out).map_err(|_| Error::internal("an output is not UTF-8"))
}

/// Cuts a text into pieces of about [`PIECE_BYTES`], between characters.
pub(crate) fn pieces(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (piece, rest) = text.split_at(text.floor_char_boundary(PIECE_BYTES));
        text = rest;
        (!piece.is_empty()).then_some(piece)
    })
}

/// Maps each character of a text to another. Fails like [`interrupt::step`].
pub(crate) fn map_characters(text: &str, mut map: impl FnMut(char) -> char) -> Result<String> {
    let mut mapped = String::with_capacity(text.len());
    for piece in pieces(text) {
        interrupt::step(piece.len())?;
        mapped.extend(piece.chars().map(&mut map));
    }
    Ok(mapped)
}
