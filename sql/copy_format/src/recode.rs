//! Converts parameters, rows and COPY data between UTF-8 and a client's encoding. Pure logic, without I/O.

use bytes::{Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult},
    types::{ColumnType, Format, PgType},
};
use pg::{Conversion, Encoding};

/// Returns the type as which a value converts: its text form is plain text.
fn conversion_type(pg_type: PgType, format: Format) -> u32 {
    if format == Format::Text { pg::oid::TEXT } else { pg_type.oid() }
}

/// Converts a value that the client has sent in this type and format to UTF-8. Fails as [`Conversion::value`] does.
pub fn parameter(bytes: Bytes, pg_type: PgType, format: Format, from: Encoding) -> SqlResult<Bytes> {
    if !from.converts() || bytes.is_ascii() {
        return Ok(bytes);
    }
    let mut out = Vec::with_capacity(2 * bytes.len());
    Conversion::From(from).value(conversion_type(pg_type, format), &bytes, &mut out)?;
    Ok(out.into())
}

/// Converts the row that `out` has from `start` on: a 16-bit count, and length-prefixed values. `formats` has no
/// element (all text), one for all columns, or one for each. Fails as [`Conversion::value`] does.
pub fn row(out: &mut BytesMut, start: usize, types: &[ColumnType], formats: &[Format], to: Encoding) -> SqlResult<()> {
    if !to.converts() || out[start..].is_ascii() {
        return Ok(());
    }

    let first = start + size_of::<i16>();
    let mut rest = &out[first..];
    let mut converted = Vec::with_capacity(out.len() - first);
    for (at, column) in types.iter().enumerate() {
        let format = formats.get(at).or(formats.first()).copied().unwrap_or_default();
        Conversion::To(to).field(conversion_type(column.pg_type, format), &mut rest, &mut converted)?;
    }

    out.truncate(first);
    out.extend_from_slice(&converted);
    Ok(())
}

/// Converts the chunks of COPY's text and CSV input to UTF-8. That must precede splitting them into fields, because in
/// some encodings the second byte of a character can be a backslash or a delimiter.
#[derive(Debug, Default)]
pub(crate) struct StreamDecoder {
    /// The bytes of a character that continues in the next chunk.
    partial_character: Vec<u8>,
    /// The error that ended the conversion. It is due after the lines before it.
    pub failure: Option<SqlError>,
}

impl StreamDecoder {
    /// Returns the UTF-8 of the next chunk, up to an error.
    pub fn feed(&mut self, chunk: Bytes, from: Encoding) -> Bytes {
        if !from.converts() {
            return chunk;
        }

        let bytes = [&self.partial_character[..], &chunk[..]].concat();
        let mut out = Vec::with_capacity(2 * chunk.len());
        match from.decode_prefix(&bytes, &mut out) {
            Ok(incomplete) => self.partial_character = incomplete.to_vec(),
            Err(error) => self.failure = Some(error.into()),
        }
        out.into()
    }

    /// Marks the end of the input. Returns `false` if it ends within a character.
    pub fn finish(&mut self, from: Encoding) -> bool {
        self.failure = self.failure.take().or_else(|| from.decode(&self.partial_character).err().map(SqlError::from));
        self.failure.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_may_span_two_chunks() {
        let sjis = Encoding::named("sjis").unwrap().unwrap();
        let mut decoder = StreamDecoder::default();
        assert_eq!(decoder.feed(Bytes::from_static(b"a\x95"), sjis), "a");
        assert_eq!(decoder.feed(Bytes::from_static(b"\x5c\n\x95"), sjis), "表\n");
        assert!(!decoder.finish(sjis));
    }
}
