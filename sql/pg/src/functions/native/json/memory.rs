//! A vector and a text that ask for their memory before they grow.

use rupg_common::{Error, Result};
use rupg_types::Value;

use crate::{functions::jsonb_index::needs_escapes, interrupt, text_buffer::MAX_VALUE_BYTES};

/// The room that a text starts with, and that a finished one may leave unused.
const SPARE_BYTES: usize = 64;

/// Appends an item. Fails like [`interrupt::allocate`].
#[inline]
pub(crate) fn push<T>(items: &mut Vec<T>, item: T) -> Result<()> {
    if items.len() == items.capacity() {
        reserve(items, 1)?;
    }
    items.push(item);
    Ok(())
}

/// Makes room for `more` items. Fails like [`interrupt::allocate`].
pub(super) fn reserve<T>(items: &mut Vec<T>, more: usize) -> Result<()> {
    if items.capacity() - items.len() < more {
        interrupt::allocate((items.len() + more).max(2 * items.capacity()) * size_of::<T>())?;
        items.reserve(more);
    }
    Ok(())
}

/// Copies a text into a value. Fails like [`interrupt::allocate`].
pub(super) fn text_value(text: &str) -> Result<Value> {
    interrupt::allocate(text.len())?;
    Ok(Value::text(text))
}

pub(super) fn too_long_error() -> Error {
    pg_error!(PROGRAM_LIMIT_EXCEEDED, "JSON value is too long").with_detail("Its text may have 1 GB.")
}

/// The text of a result. Appending fails like [`interrupt::allocate`], and with 54000 beyond [`MAX_VALUE_BYTES`].
#[derive(Default)]
pub(crate) struct Output(String);

impl Output {
    /// Makes room for `more` bytes.
    pub fn reserve(&mut self, more: usize) -> Result<()> {
        if self.0.capacity() - self.0.len() >= more {
            return Ok(());
        }
        let needed = self.0.len().saturating_add(more);
        if needed > MAX_VALUE_BYTES {
            return Err(too_long_error());
        }

        let capacity = needed.max(2 * self.0.capacity()).clamp(SPARE_BYTES, MAX_VALUE_BYTES);
        interrupt::allocate(capacity)?;
        self.0.reserve_exact(capacity - self.0.len());
        Ok(())
    }

    pub fn push(&mut self, text: &str) -> Result<()> {
        self.reserve(text.len())?;
        self.0.push_str(text);
        Ok(())
    }

    pub fn push_repeated(&mut self, text: &str, count: usize) -> Result<()> {
        let start = self.0.len();
        let bytes = text.len().saturating_mul(count);
        self.reserve(bytes)?;

        // Doubling takes few calls, which matters in an unoptimised build.
        self.0.push_str(if count > 0 { text } else { "" });
        while self.0.len() - start < bytes {
            let written = self.0.len() - start;
            self.0.extend_from_within(start..start + written.min(bytes - written));
        }
        Ok(())
    }

    /// Appends `text` as a string of JSON, with the escapes of a `jsonb` value.
    pub fn push_string(&mut self, text: &str) -> Result<()> {
        /// The longest escape, `\u0001`, is so much longer than its character.
        const ESCAPE_BYTES: usize = 5;

        if !needs_escapes(text) {
            self.reserve(text.len() + 2)?;
            self.0.extend(["\"", text, "\""]);
            return Ok(());
        }
        let escapes = text.bytes().filter(|byte| matches!(byte, 0..b' ' | b'"' | b'\\')).count();
        self.reserve(text.len() + 2 + escapes * ESCAPE_BYTES)?;
        rupg_types::json_escape(text, &mut self.0);
        Ok(())
    }

    pub fn finish(mut self) -> String {
        if self.0.capacity() - self.0.len() > SPARE_BYTES {
            self.0.shrink_to_fit();
        }
        self.0
    }
}
