//! Splits chunks of COPY input into lines. Pure logic, without I/O.
//!
//! The first line determines the line terminator: LF, CRLF or CR. In text format a backslash escapes the next byte,
//! even a terminator; in CSV, quotes protect their contents. In text format the line `\.` ends the data,
//! and the rest is ignored. In CSV that line is data.

use bytes::{Bytes, BytesMut};
use catalog::error::{SqlError, SqlResult};

use super::{bad_format, check_length};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnd {
    Lf,
    CrLf,
    Cr,
}

/// The quoting state within a CSV line.
#[derive(Clone, Copy, Debug)]
struct QuoteState {
    quote: u8,
    /// The character that escapes a quote; `None` if quotes are escaped by doubling.
    escape: Option<u8>,
    in_quotes: bool,
    /// Whether the previous byte was the escape character, so that the next byte is escaped.
    escaped: bool,
}

/// Splits chunks of COPY input into lines. A line that lies within one chunk is returned without copying.
#[derive(Debug, Default)]
pub struct Lines {
    /// The start of an unfinished line, collected from earlier chunks.
    partial_line: BytesMut,
    chunk: Bytes,
    /// The last byte of `partial_line` is a backslash, which escapes the next byte.
    escaped: bool,
    /// The quoting state; `None` unless the format is CSV.
    quotes: Option<QuoteState>,
    /// The number of line breaks inside CSV quotes in the last returned line, so that line numbers stay correct.
    quoted_line_breaks: u64,
    /// Whether `partial_line` is a complete line that ended in CR, whose LF may still follow in the next chunk.
    after_cr: bool,
    line_ending: Option<LineEnd>,
    is_input_finished: bool,
    has_seen_end_marker: bool,
}

impl Lines {
    /// Creates a splitter for CSV.
    pub fn csv(quote: u8, escape: u8) -> Self {
        let escape = (escape != quote).then_some(escape);
        Lines { quotes: Some(QuoteState { quote, escape, in_quotes: false, escaped: false }), ..Lines::default() }
    }
    /// Adds a chunk. All lines of the previous chunk must have been taken.
    pub fn feed(&mut self, chunk: Bytes) {
        debug_assert!(self.chunk.is_empty() && !self.is_input_finished);
        if !self.has_seen_end_marker {
            self.chunk = chunk;
        }
    }
    /// Marks the end of the input. The last line may lack its terminator.
    pub fn finish(&mut self) {
        self.is_input_finished = true;
    }

    /// Returns the next line without its terminator, or `None` if another chunk is needed or the input has ended. Fails
    /// with 22P04 for mixed terminators or `\.` within a line, with 54000 for a line longer than
    /// [`super::MAX_LINE_BYTES`], and with 53200 for one that does not fit into the node's memory.
    pub fn next_line(&mut self) -> SqlResult<Option<Bytes>> {
        if self.partial_line.is_empty() {
            self.quoted_line_breaks = 0;
        }

        let line = self.raw_line()?;
        match line {
            Some(line) if &line[..] == b"\\." && self.quotes.is_none() => {
                self.has_seen_end_marker = true;
                self.chunk = Bytes::new();
                self.partial_line = BytesMut::new();
                Ok(None)
            }
            Some(line) if self.quotes.is_none() && has_end_marker(&line) => {
                Err(bad_format("end-of-copy marker is not alone on its line"))
            }
            other => Ok(other),
        }
    }

    /// Returns whether no chunk can bring another line.
    pub fn has_ended(&self) -> bool {
        self.is_input_finished || self.has_seen_end_marker
    }

    /// Returns the number of quoted line breaks in the line returned last.
    pub fn inner(&self) -> u64 {
        self.quoted_line_breaks
    }

    fn raw_line(&mut self) -> SqlResult<Option<Bytes>> {
        if self.has_seen_end_marker {
            return Ok(None);
        }
        if self.after_cr
            && let Some(line) = self.resolve_pending_cr()?
        {
            return Ok(Some(line));
        }

        let end = if self.quotes.is_some() { self.unquoted_end() } else { self.unescaped_end() };
        match end {
            Some(at) if self.chunk[at] == b'\n' => {
                self.check_line_ending(LineEnd::Lf)?;
                return self.take_line(at, 1).map(Some);
            }
            Some(at) => match self.cr_terminator_length(at)? {
                Some(len) => return self.take_line(at, len).map(Some),
                None => {
                    self.after_cr = true;
                    self.buffer_unfinished(at)?;
                    return if self.is_input_finished { self.resolve_pending_cr() } else { Ok(None) };
                }
            },
            None => {}
        }

        self.buffer_unfinished(self.chunk.len())?;
        if self.is_input_finished && !self.partial_line.is_empty() {
            return Ok(Some(std::mem::take(&mut self.partial_line).freeze()));
        }
        Ok(None)
    }

    /// Returns the position of the chunk's first unescaped LF or CR.
    fn unescaped_end(&mut self) -> Option<usize> {
        let mut at = usize::from(self.escaped && !self.chunk.is_empty());
        self.escaped &= at == 0;
        while let Some(skip) = self.chunk[at..].iter().position(|byte| matches!(byte, b'\n' | b'\r' | b'\\')) {
            at += skip;
            match self.chunk[at] {
                b'\\' if at + 1 == self.chunk.len() => {
                    self.escaped = true;
                    return None;
                }
                b'\\' => at += 2,
                _ => return Some(at),
            }
        }
        None
    }

    /// Returns the position of the chunk's first unquoted LF or CR.
    fn unquoted_end(&mut self) -> Option<usize> {
        let quotes = self.quotes.as_mut()?;
        let counted = if self.line_ending == Some(LineEnd::Lf) { b'\n' } else { b'\r' };
        for (at, byte) in self.chunk.iter().enumerate() {
            let byte = *byte;
            if quotes.in_quotes && Some(byte) == quotes.escape {
                quotes.escaped = !quotes.escaped;
                continue;
            }

            if byte == quotes.quote && !quotes.escaped {
                quotes.in_quotes = !quotes.in_quotes;
            }
            quotes.escaped = false;
            match (byte, quotes.in_quotes) {
                (b'\n' | b'\r', false) => return Some(at),
                (byte, true) if byte == counted => self.quoted_line_breaks += 1,
                _ => {}
            }
        }
        None
    }

    /// Returns the length of the terminator that starts with the `\r` at `at`; `None` if that depends on the next
    /// chunk.
    fn cr_terminator_length(&mut self, at: usize) -> SqlResult<Option<usize>> {
        match (self.line_ending, self.chunk.get(at + 1)) {
            (Some(LineEnd::Cr), _) => Ok(Some(1)),
            (Some(LineEnd::Lf), _) => Err(self.literal_cr_error()),
            (_, None) => Ok(None),
            (_, Some(b'\n')) => self.check_line_ending(LineEnd::CrLf).map(|()| Some(2)),
            (_, Some(_)) => self.check_line_ending(LineEnd::Cr).map(|()| Some(1)),
        }
    }

    /// Returns the line whose `\r` ended the previous chunk, once the next byte is known.
    fn resolve_pending_cr(&mut self) -> SqlResult<Option<Bytes>> {
        let len = match self.chunk.first() {
            None if !self.is_input_finished => return Ok(None),
            Some(b'\n') => {
                self.check_line_ending(LineEnd::CrLf)?;
                1
            }
            _ => {
                self.check_line_ending(LineEnd::Cr)?;
                0
            }
        };

        self.after_cr = false;
        let _ = self.chunk.split_to(len);
        Ok(Some(std::mem::take(&mut self.partial_line).freeze()))
    }

    fn check_line_ending(&mut self, end: LineEnd) -> SqlResult<()> {
        match (*self.line_ending.get_or_insert(end), end) {
            (expected, end) if expected == end => Ok(()),
            (_, LineEnd::Lf) if self.quotes.is_some() => {
                Err(bad_format("unquoted newline found in data")
                    .with_hint("Use quoted CSV field to represent newline."))
            }
            (_, LineEnd::Lf) => {
                Err(bad_format("literal newline found in data").with_hint("Use \"\\n\" to represent newline."))
            }
            _ => Err(self.literal_cr_error()),
        }
    }

    /// Takes the line that ends at `at`, and skips its terminator of `len` bytes.
    fn take_line(&mut self, at: usize, len: usize) -> SqlResult<Bytes> {
        let tail = self.chunk.split_to(at);
        let _ = self.chunk.split_to(len);
        check_length(self.partial_line.len() + tail.len())?;
        if self.partial_line.is_empty() {
            return Ok(tail);
        }
        let mut line = std::mem::take(&mut self.partial_line);
        line.extend_from_slice(&tail);
        Ok(line.freeze())
    }

    fn literal_cr_error(&self) -> SqlError {
        if self.quotes.is_some() {
            return bad_format("unquoted carriage return found in data")
                .with_hint("Use quoted CSV field to represent carriage return.");
        }
        bad_format("literal carriage return found in data").with_hint("Use \"\\r\" to represent carriage return.")
    }

    /// Appends the chunk's first `at` bytes to the unfinished line, and discards the chunk.
    fn buffer_unfinished(&mut self, at: usize) -> SqlResult<()> {
        check_length(self.partial_line.len() + at)?;
        self.partial_line.extend_from_slice(&self.chunk[..at]);
        self.chunk = Bytes::new();
        Ok(())
    }
}

fn has_end_marker(line: &[u8]) -> bool {
    let mut bytes = line.iter();
    while let Some(byte) = bytes.next() {
        if *byte == b'\\' && bytes.next() == Some(&b'.') {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lines(chunks: &[&[u8]]) -> Result<Vec<String>, String> {
        lines_of(Lines::default(), chunks)
    }

    fn lines_of(mut lines: Lines, chunks: &[&[u8]]) -> Result<Vec<String>, String> {
        let mut texts = Vec::new();
        let mut take = |lines: &mut Lines| {
            while let Some(line) = lines.next_line().map_err(|e| e.message.clone())? {
                texts.push(String::from_utf8_lossy(&line).into_owned());
            }
            Ok::<_, String>(())
        };

        for chunk in chunks {
            lines.feed(Bytes::copy_from_slice(chunk));
            take(&mut lines)?;
        }
        lines.finish();
        take(&mut lines)?;
        Ok(texts)
    }

    #[test]
    fn the_first_line_says_how_lines_end() {
        assert_eq!(lines(&[b"a\nb\n"]).unwrap(), ["a", "b"]);
        assert_eq!(lines(&[b"a\r\nb"]).unwrap(), ["a", "b"]);
        assert_eq!(lines(&[b"a\rb\r"]).unwrap(), ["a", "b"]);
        assert_eq!(lines(&[b"a\r", b"\n\r", b"\nb"]).unwrap(), ["a", "", "b"]);
        assert_eq!(lines(&[b"a\\\nb\n"]).unwrap(), ["a\\\nb"]);
        assert_eq!(lines(&[b"a\nb\rc\n"]).unwrap_err(), "literal carriage return found in data");
        assert_eq!(lines(&[b"a\r\nb\n"]).unwrap_err(), "literal newline found in data");
        assert_eq!(lines(&[b"a\r\nb\rc\r\n"]).unwrap_err(), "literal carriage return found in data");
        assert!(lines(&[]).unwrap().is_empty());
    }

    #[test]
    fn the_end_marker_stands_alone() {
        assert_eq!(lines(&[b"a\n\\.\nb\n", b"c\n"]).unwrap(), ["a"]);
        assert_eq!(lines(&[b"a\r\n\\", b".\r", b"\nb"]).unwrap(), ["a"]);
        assert_eq!(lines(&[b"\\\\.\n"]).unwrap(), ["\\\\."]);
        assert_eq!(lines(&[b"a\\.\n"]).unwrap_err(), "end-of-copy marker is not alone on its line");
    }

    #[test]
    fn quotes_hold_ends_of_lines() {
        let csv = |chunks: &[&[u8]]| lines_of(Lines::csv(b'"', b'"'), chunks);
        assert_eq!(csv(&[b"a,\"b\nc\"\nd\n"]).unwrap(), ["a,\"b\nc\"", "d"]);
        assert_eq!(csv(&[b"\"a\"", b"\"\n\"\n"]).unwrap(), ["\"a\"\"\n\""]);
        assert_eq!(csv(&[b"\\.x\n\\.\nb\n"]).unwrap(), ["\\.x", "\\.", "b"]);
        assert_eq!(csv(&[b"a\nb\rc\n"]).unwrap_err(), "unquoted carriage return found in data");
        let escaped = lines_of(Lines::csv(b'\'', b'\\'), &[b"'a\\'\n'\nb\\\n"]).unwrap();
        assert_eq!(escaped, ["'a\\'\n'", "b\\"]);

        let mut lines = Lines::csv(b'"', b'"');
        lines.feed(Bytes::from_static(b"x\n\"a\nb\nc\"\n"));
        assert_eq!((lines.next_line().unwrap().is_some(), lines.inner()), (true, 0));
        assert_eq!((lines.next_line().unwrap().is_some(), lines.inner()), (true, 2));
    }

    #[test]
    fn a_line_is_bounded() {
        // Zeroed pages take no memory until they are written.
        let mut partial_line = BytesMut::zeroed(crate::MAX_LINE_BYTES);
        partial_line.truncate(crate::MAX_LINE_BYTES - 1);
        let mut lines = Lines { partial_line, ..Lines::default() };

        lines.feed(Bytes::from_static(b"x"));
        assert!(lines.next_line().unwrap().is_none());
        lines.feed(Bytes::from_static(b"x"));
        assert_eq!(lines.next_line().unwrap_err().sqlstate.0, "54000");
    }

    proptest! {
        #[test]
        fn where_chunks_end_does_not_matter(
            bytes in proptest::collection::vec(prop_oneof![Just(b'\n'), Just(b'\r'), Just(b'\\'), Just(b'.'), Just(b'a')], 0..30),
            cuts in proptest::collection::vec(0usize..30, 0..6),
        ) {
            let mut cuts: Vec<usize> = cuts.into_iter().filter(|cut| *cut <= bytes.len()).chain([0, bytes.len()]).collect();
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|pair| &bytes[pair[0]..pair[1]]).collect();
            prop_assert_eq!(lines(&chunks), lines(&[&bytes]));
            let csv = || Lines::csv(b'a', b'\\');
            prop_assert_eq!(lines_of(csv(), &chunks), lines_of(csv(), &[&bytes]));
        }
    }
}
