//! Converts the strings of protocol messages between UTF-8 and the client's encoding. This module does no I/O.
//!
//! The session converts values itself, because that needs their types.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use catalog::error::SqlError;
use pg::Encoding;

/// The size of a message's type byte and length.
const HEADER_BYTES: usize = 5;
/// The bytes that follow a column's name in RowDescription.
const COLUMN_BYTES: usize = 18;

/// Where a message's body has strings: after `prefix_bytes` come at most `max_strings` strings, each followed by
/// `suffix_bytes` bytes.
struct StringLayout {
    prefix_bytes: usize,
    max_strings: usize,
    suffix_bytes: usize,
}

/// Returns `message` with each string converted. A malformed rest stays as it is.
fn convert_strings(
    message: &[u8],
    StringLayout { prefix_bytes: before, max_strings: count, suffix_bytes: after }: StringLayout,
    convert: impl Fn(&[u8]) -> Result<Cow<'_, [u8]>, SqlError>,
) -> Result<BytesMut, SqlError> {
    let mut rest = message;
    let mut out = BytesMut::with_capacity(message.len());
    let take = |bytes: usize, rest: &mut &[u8], out: &mut BytesMut| {
        out.put_slice(rest.split_off(..bytes.min(rest.len())).unwrap_or_default());
    };

    take(HEADER_BYTES + before, &mut rest, &mut out);
    for _ in 0..count {
        let Some(end) = rest.iter().position(|byte| *byte == 0) else { break };
        out.put_slice(&convert(rest.split_off(..end).unwrap_or_default())?);
        take(1 + after, &mut rest, &mut out);
    }
    out.put_slice(rest);

    let length = u32::try_from(out.len() - 1).expect("a message is shorter than 4 GiB");
    out[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(out)
}

/// Converts the names and the SQL text of a complete message from the client to UTF-8. Fails with 22021 for malformed
/// bytes, and with 22P05 for a code without a character.
pub fn from_client(message: BytesMut, encoding: Encoding) -> Result<BytesMut, SqlError> {
    let (before, count) = match message[0] {
        _ if !encoding.converts() => return Ok(message),
        b'Q' | b'E' | b'f' => (0, 1),
        b'P' | b'B' => (0, 2),
        b'D' | b'C' => (1, 1),
        _ => return Ok(message),
    };

    convert_strings(&message, StringLayout { prefix_bytes: before, max_strings: count, suffix_bytes: 0 }, |text| {
        Ok(encoding.decode(text)?)
    })
}

/// Converts the strings of the server's message that `out` has from `start` on. Fails with 22P05 for a character
/// that the encoding lacks, and leaves the message as it is.
pub fn to_client(out: &mut BytesMut, start: usize, encoding: Encoding) -> Result<(), SqlError> {
    let (before, after) = match out.get(start) {
        _ if !encoding.converts() => return Ok(()),
        Some(b'E' | b'N' | b'S') => (0, 0),
        Some(b'A') => (4, 0),
        Some(b'T') => (2, COLUMN_BYTES),
        _ => return Ok(()),
    };

    let strings = StringLayout { prefix_bytes: before, max_strings: usize::MAX, suffix_bytes: after };
    let message = convert_strings(&out[start..], strings, |text| Ok(encoding.encode(text)?))?;
    out.truncate(start);
    out.put_slice(&message);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latin1() -> Encoding {
        Encoding::named("latin1").unwrap().unwrap()
    }

    #[test]
    fn only_the_strings_of_a_message_are_converted() {
        let parse = BytesMut::from(&b"P\0\0\0\x0e\xe9\0\xe9\0\0\x01\0\0\0\xe9"[..]);
        assert_eq!(&from_client(parse, latin1()).unwrap()[..], b"P\0\0\0\x10\xc3\xa9\0\xc3\xa9\0\0\x01\0\0\0\xe9");
        let mut notification = BytesMut::from(&b"A\0\0\0\x0d\0\0\xc3\xa9\xc3\xa9\0a\0"[..]);
        to_client(&mut notification, 0, latin1()).unwrap();
        assert_eq!(&notification[..], b"A\0\0\0\x0c\0\0\xc3\xa9\xe9\0a\0");
        assert!(to_client(&mut BytesMut::from("N\0\0\0\x0aM€\0\0"), 0, latin1()).is_err());
    }
}
