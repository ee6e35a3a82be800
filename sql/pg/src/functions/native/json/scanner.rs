//! Checks the syntax of a JSON text (RFC 8259), and finds its tokens.

use rupg_common::{Error, Result};
use rupg_types::JsonTree;

use super::{cost::tree_bytes, memory};
use crate::interrupt;

/// The bytes of a token that count as one step.
const BYTES_PER_STEP: usize = 32;

/// Which `\u` escapes a string may have.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Escapes {
    /// All that have four digits, as in a `json` value.
    Any,
    /// Those that stand for a character of a `text` value: no zero, and no half of a surrogate pair.
    Text,
}

/// A token, by its byte offsets.
pub(super) enum Token {
    /// An array or an object starts here.
    Open(usize),
    /// The innermost array or object ends before here.
    Close(usize),
    /// The start and the end of a key or a scalar.
    Scalar(usize, usize),
}

/// Passes each token of `text` to `see`. Fails with 22P02 or 22P05 at the first that is invalid.
pub(super) fn scan(text: &str, escapes: Escapes, mut see: impl FnMut(Token) -> Result<()>) -> Result<()> {
    let mut scanner = Scanner { text, bytes: text.as_bytes(), at: 0, escapes };
    // The bracket that each open container waits for.
    let mut closers = Vec::new();

    loop {
        if let opener @ (b'[' | b'{') = scanner.skip_blanks() {
            let closer = if opener == b'[' { b']' } else { b'}' };
            memory::push(&mut closers, closer)?;
            interrupt::step(1)?;
            see(Token::Open(scanner.at))?;
            scanner.at += 1;
            if scanner.skip_blanks() != closer {
                if closer == b'}' {
                    see(scanner.key()?)?;
                }
                continue;
            }
        } else {
            see(scanner.scalar()?)?;
        }

        while closers.last() == Some(&scanner.skip_blanks()) {
            closers.pop();
            scanner.at += 1;
            interrupt::step(1)?;
            see(Token::Close(scanner.at))?;
        }

        let Some(&closer) = closers.last() else {
            return if scanner.at == text.len() { Ok(()) } else { Err(scanner.error()) };
        };
        scanner.expect(b',')?;
        if closer == b'}' {
            see(scanner.key()?)?;
        }
    }
}

struct Scanner<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    escapes: Escapes,
}

impl Scanner<'_> {
    /// Returns the next byte, or zero at the end.
    fn peek(&self) -> u8 {
        if self.at < self.bytes.len() { self.bytes[self.at] } else { 0 }
    }

    /// Skips white space, and returns [`Self::peek`].
    fn skip_blanks(&mut self) -> u8 {
        loop {
            match self.peek() {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                other => return other,
            }
        }
    }

    fn expect(&mut self, byte: u8) -> Result<()> {
        if self.skip_blanks() != byte {
            return Err(self.error());
        }
        self.at += 1;
        Ok(())
    }

    /// Reads a key and its colon.
    fn key(&mut self) -> Result<Token> {
        if self.skip_blanks() != b'"' {
            return Err(self.error());
        }
        let key = self.scalar()?;
        self.expect(b':')?;
        Ok(key)
    }

    fn scalar(&mut self) -> Result<Token> {
        let start = self.at;
        let is_valid = match self.peek() {
            b'"' => self.string(),
            b't' => self.word(b"true"),
            b'f' => self.word(b"false"),
            b'n' => self.word(b"null"),
            _ => self.number(),
        };
        if !is_valid {
            return Err(self.error());
        }

        interrupt::step(1 + (self.at - start) / BYTES_PER_STEP)?;
        Ok(Token::Scalar(start, self.at))
    }

    fn word(&mut self, word: &[u8]) -> bool {
        let is_next = self.bytes[self.at..].starts_with(word);
        if is_next {
            self.at += word.len();
        }
        is_next
    }

    fn number(&mut self) -> bool {
        if self.peek() == b'-' {
            self.at += 1;
        }
        if self.peek() == b'0' {
            self.at += 1;
        } else if !self.digits() {
            return false;
        }

        if self.peek() == b'.' {
            self.at += 1;
            if !self.digits() {
                return false;
            }
        }

        if matches!(self.peek(), b'e' | b'E') {
            self.at += 1;
            if matches!(self.peek(), b'+' | b'-') {
                self.at += 1;
            }
            return self.digits();
        }
        true
    }

    fn digits(&mut self) -> bool {
        let start = self.at;
        while self.peek().is_ascii_digit() {
            self.at += 1;
        }
        self.at > start
    }

    fn string(&mut self) -> bool {
        self.at += 1;
        while self.at < self.bytes.len() {
            let byte = self.bytes[self.at];
            self.at += 1;
            match byte {
                b'"' => return true,
                b'\\' if !self.escape() => return false,
                0..b' ' => return false,
                _ => {}
            }
        }
        false
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> bool {
        let letter = self.peek();
        self.at += 1;
        if letter != b'u' {
            return matches!(letter, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't');
        }

        match self.code_unit() {
            None => false,
            Some(_) if self.escapes == Escapes::Any => true,
            Some(0 | 0xDC00..=0xDFFF) => false,
            Some(0xD800..=0xDBFF) => self.word(br"\u") && matches!(self.code_unit(), Some(0xDC00..=0xDFFF)),
            Some(_) => true,
        }
    }

    fn code_unit(&mut self) -> Option<u32> {
        let digits = self.bytes.get(self.at..self.at + 4)?;
        self.at += 4;
        digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
    }

    /// Has rupg word the error as PostgreSQL does. Only the parser that builds a tree looks into escapes.
    #[cold]
    fn error(&self) -> Error {
        let error = if self.escapes == Escapes::Text && self.text.contains(r"\u") {
            if let Err(error) = interrupt::allocate(tree_bytes(self.text)) {
                return error;
            }
            JsonTree::parse(self.text).err()
        } else {
            rupg_types::json_in(self.text).err()
        };
        error.map_or_else(|| Error::internal("a valid JSON text was refused"), rupg_func::type_error)
    }
}
