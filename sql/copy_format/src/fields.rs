//! Splits a line of COPY input into fields. Pure logic, without I/O.

use bytes::{Bytes, BytesMut};
use catalog::error::SqlResult;

use crate::options::{Kind, Layout};

use super::bad_format;

/// Appends up to `most` fields of a line to `fields`. A field whose raw text equals [`Layout::null`] becomes `None`.
/// Fields without escapes or quotes share the line's buffer. Fails with 22P04 for an unterminated quote.
pub fn split(line: &Bytes, layout: &Layout, most: usize, fields: &mut Vec<Option<Bytes>>) -> SqlResult<()> {
    if layout.kind != Kind::Csv {
        fields.extend(TextFields::new(line, layout.delimiter, layout.null.as_bytes()).take(most));
        return Ok(());
    }

    let mut at = Some(0);
    while let Some(start) = at.filter(|_| fields.len() < most) {
        let (field, next) = parse_csv_field(line, start, layout)?;
        fields.push(field);
        at = next;
    }
    Ok(())
}

/// Returns the CSV field that begins at `start`, and the start of the next field.
fn parse_csv_field(line: &Bytes, start: usize, layout: &Layout) -> SqlResult<(Option<Bytes>, Option<usize>)> {
    let delimiter = layout.delimiter;
    let quote = layout.quote;
    let escape = layout.escape;

    let is_end = |byte: &u8| *byte == delimiter || *byte == quote;
    let plain = line[start..].iter().position(is_end).map_or(line.len(), |len| start + len);
    if line.get(plain) != Some(&quote) {
        let field = line.slice(start..plain);
        return Ok(((field != layout.null).then_some(field), (plain < line.len()).then_some(plain + 1)));
    }

    let mut out = BytesMut::from(&line[start..plain]);
    let mut at = plain;
    let mut inside = false;
    while let Some(byte) = line.get(at).copied() {
        at += 1;
        match (inside, byte) {
            (false, byte) if byte == delimiter => return Ok((Some(out.freeze()), Some(at))),
            (true, byte)
                if byte == escape && matches!(line.get(at), Some(next) if *next == escape || *next == quote) =>
            {
                out.extend_from_slice(&line[at..=at]);
                at += 1;
            }
            (_, byte) if byte == quote => inside = !inside,
            (_, byte) => out.extend_from_slice(&[byte]),
        }
    }

    if inside {
        return Err(bad_format("unterminated CSV quoted field"));
    }
    Ok((Some(out.freeze()), None))
}

/// An iterator over the fields of a line in COPY's text format.
struct TextFields<'a> {
    line: &'a Bytes,
    /// Start of the next field; `None` after the last.
    position: Option<usize>,
    delimiter: u8,
    null: &'a [u8],
}

impl<'a> TextFields<'a> {
    fn new(line: &'a Bytes, delimiter: u8, null: &'a [u8]) -> Self {
        TextFields { line, position: Some(0), delimiter, null }
    }
}

impl Iterator for TextFields<'_> {
    type Item = Option<Bytes>;

    fn next(&mut self) -> Option<Option<Bytes>> {
        let start = self.position?;
        let bytes = &self.line[start..];

        let mut len = 0;
        let mut has_escapes = false;
        while let Some(skip) = bytes[len..].iter().position(|byte| *byte == self.delimiter || *byte == b'\\') {
            len += skip;
            if bytes[len] == self.delimiter {
                break;
            }
            has_escapes = true;
            // Skip the backslash and the escaped byte, if there is one.
            len = (len + 2).min(bytes.len());
        }

        let has_delimiter = bytes.get(len).is_some_and(|byte| *byte == self.delimiter);
        if !has_delimiter {
            len = bytes.len();
        }
        self.position = has_delimiter.then_some(start + len + 1);

        let field = self.line.slice(start..start + len);
        if field == self.null {
            return Some(None);
        }
        Some(Some(if has_escapes { unescape(&field) } else { field }))
    }
}

fn unescape(field: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(field.len());
    let mut rest = field;
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        out.extend_from_slice(&rest[..at]);
        let (byte, len) = decode_escape(&rest[at + 1..]);
        out.extend(byte);
        rest = &rest[at + 1 + len..];
    }
    out.extend_from_slice(rest);
    out.freeze()
}

/// Decodes the escape sequence after a backslash. Returns its byte (none at the end of a line) and its length.
fn decode_escape(rest: &[u8]) -> (Option<u8>, usize) {
    let digits = |from: &[u8], radix: u32, most: usize| {
        let values = from.iter().take(most).map_while(|byte| (*byte as char).to_digit(radix));
        values.fold((0u32, 0), |(value, len), digit| (value * radix + digit, len + 1))
    };

    let Some(first) = rest.first() else { return (None, 0) };
    match first {
        b'0'..=b'7' => {
            let (value, len) = digits(rest, 8, 3);
            (Some(value as u8), len)
        }
        b'x' => match digits(&rest[1..], 16, 2) {
            (_, 0) => (Some(b'x'), 1),
            (value, len) => (Some(value as u8), 1 + len),
        },
        b'b' => (Some(8), 1),
        b't' => (Some(b'\t'), 1),
        b'n' => (Some(b'\n'), 1),
        b'v' => (Some(11), 1),
        b'f' => (Some(12), 1),
        b'r' => (Some(b'\r'), 1),
        other => (Some(*other), 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::parse;

    fn text(field: &Bytes) -> String {
        String::from_utf8_lossy(field).into_owned()
    }

    fn fields(line: &str) -> Vec<Option<String>> {
        let line = Bytes::copy_from_slice(line.as_bytes());
        TextFields::new(&line, b'\t', b"\\N").map(|field| field.map(|field| text(&field))).collect()
    }

    #[test]
    fn escapes_are_postgresqls() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(fields(""), [some("")]);
        assert_eq!(fields("\t"), [some(""), some("")]);
        assert_eq!(fields("1\t\\N\t\\\\N"), [some("1"), None, some("\\N")]);
        assert_eq!(fields("a\\tb\\n\\r\\b\\f\\v\tc"), [some("a\tb\n\r\u{8}\u{c}\u{b}"), some("c")]);
        assert_eq!(fields("\\101\\x42\\x4g\\xg\\1018"), [some("AB\u{4}gxgA8")]);
        assert_eq!(fields("\\q\\\tz"), [some("q\tz")]);
        assert_eq!(fields("end\\"), [some("end")]);
        assert_eq!(fields("\\\\"), [some("\\")]);
    }

    #[test]
    fn quotes_are_postgresqls() {
        let csv = |line: &str, options: &str| {
            let sql = format!("COPY t FROM STDIN (FORMAT csv{options})");
            let mut fields = Vec::new();
            let line = Bytes::copy_from_slice(line.as_bytes());
            split(&line, &parse(&sql).unwrap().layout, 9, &mut fields).map_err(|error| error.message.clone())?;
            Ok::<_, String>(fields.into_iter().map(|field| field.map(|field| text(&field))).collect::<Vec<_>>())
        };
        let some = |text: &str| Some(text.to_owned());

        assert_eq!(csv("a,,\"\",\"b,\"\"c\"", "").unwrap(), [some("a"), None, some(""), some("b,\"c")]);
        assert_eq!(csv("a\"b,\"c,d", "").unwrap(), [some("ab,c"), some("d")]);
        assert_eq!(csv("x,\"x\"", ", NULL 'x'").unwrap(), [None, some("x")]);
        assert_eq!(csv("~a\\~b\\c~,\\", ", QUOTE '~', ESCAPE '\\'").unwrap(), [some("a~b\\c"), some("\\")]);
        assert_eq!(csv("a,", "").unwrap(), [some("a"), None]);
        assert_eq!(csv("\"a", "").unwrap_err(), "unterminated CSV quoted field");
    }
}
