//! The default parser, which splits a text into typed tokens (manual, 12.5).
//!
//! At each place it tries the longer forms first, such as an address or a path, and falls back to a word or a number.
//! A URL and a hyphenated word are returned whole, and then once more in parts.
//!
//! Stored indexes depend on each detail of this grammar. Some texts, such as many comments that never end, make it look
//! far ahead from each token. That is quadratic in PostgreSQL too, and can be cancelled.

mod addresses;
mod markup;

use std::cell::Cell;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::Value;

use super::{push, text_at};
use crate::{collation::LetterRules, functions::compat::text_search::is_separator, interrupt};

/// The type of a token, with its number in `ts_token_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    AsciiWord = 1,
    Word,
    NumberedWord,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    NumberedPart,
    Part,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    NumberedCompound,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Decimal,
    SignedInteger,
    UnsignedInteger,
    Entity,
}

/// The type of a token that has been recognised, and the offset of its end.
type Match = (Kind, usize);

/// The characters that a word needs. Each class includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Alphabet {
    Ascii,
    Letters,
    LettersAndDigits,
}

/// A run of letters and digits.
#[derive(Clone, Copy)]
struct Run {
    end: usize,
    alphabet: Alphabet,
    has_letter: bool,
}

/// What the previous token has left to be returned in parts.
#[derive(Clone, Copy)]
enum Pending {
    Nothing,
    Compound,
    Host { end: usize, path_end: usize },
    Path { end: usize },
}

/// The tokens of a text.
pub(super) struct Parser<'a> {
    text: &'a str,
    /// Which characters beyond ASCII are letters. Under [`LetterRules::Ascii`], all are.
    rules: LetterRules,
    at: usize,
    pending: Pending,
    /// Within the elements `script` and `style`, all but tags is blank.
    is_in_code: bool,
    /// No address begins before this offset.
    no_address_before: usize,
    /// The first failed check for interrupts. From then on, scans stop early.
    failure: Cell<Option<Error>>,
}

impl<'a> Parser<'a> {
    /// A scan counts its steps after so many bytes.
    const SCAN_BYTES: usize = 4096;

    pub(super) fn new(text: &'a str, rules: LetterRules) -> Self {
        let failure = Cell::new(None);
        Parser { text, rules, at: 0, pending: Pending::Nothing, is_in_code: false, no_address_before: 0, failure }
    }

    /// Returns the next token with its type. Fails only if the statement is interrupted.
    pub(super) fn next_token(&mut self) -> Result<Option<(Kind, &'a str)>> {
        let start = self.at;
        if start >= self.text.len() {
            return Ok(None);
        }

        let found = self.pending_part().or_else(|| self.token());
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let Some((kind, end)) = found else {
            self.at = self.text.len();
            return Ok(None);
        };

        let has_parts = matches!(kind, Kind::Url | Kind::AsciiCompound | Kind::Compound | Kind::NumberedCompound);
        self.at = if has_parts { start } else { end };
        interrupt::step(1)?;
        Ok(Some((kind, &self.text[start..end])))
    }

    /// Counts steps, and returns whether the scan may go on.
    fn proceeds(&self, steps: usize) -> bool {
        let failure = self.failure.take().or_else(|| interrupt::step(steps).err());
        let proceeds = failure.is_none();
        self.failure.set(failure);
        proceeds
    }

    /// Returns the byte at an offset, or 0 at the end.
    fn byte(&self, at: usize) -> u8 {
        if at < self.text.len() { self.text.as_bytes()[at] } else { 0 }
    }

    /// Returns the end of the bytes from `start` on that `accepts` takes.
    fn skip(&self, start: usize, accepts: impl Fn(u8) -> bool) -> usize {
        let bytes = self.text.as_bytes();
        let mut at = start;
        while at < bytes.len() && accepts(bytes[at]) {
            at += 1;
            if at.is_multiple_of(Self::SCAN_BYTES) && !self.proceeds(Self::SCAN_BYTES) {
                return self.text.floor_char_boundary(at).max(start);
            }
        }
        at
    }

    fn skip_digits(&self, start: usize) -> usize {
        self.skip(start, |byte| byte.is_ascii_digit())
    }

    /// Returns the end of the character at `at`, if it is a letter beyond ASCII.
    fn wide_letter(&self, at: usize) -> Option<usize> {
        if self.byte(at).is_ascii() {
            return None;
        }
        let sign = self.text[at..].chars().next()?;
        (self.proceeds(4) && !is_separator(sign, self.rules)).then(|| at + sign.len_utf8())
    }

    fn is_alphanumeric(&self, at: usize) -> bool {
        self.byte(at).is_ascii_alphanumeric() || self.wide_letter(at).is_some()
    }

    /// Returns the letters and digits from `start` on.
    fn run(&self, start: usize) -> Run {
        let mut run = Run { end: start, alphabet: Alphabet::Ascii, has_letter: false };
        loop {
            let letters_end = self.skip(run.end, |byte| byte.is_ascii_alphabetic());
            run.has_letter |= letters_end > run.end;
            run.end = letters_end;

            if self.byte(run.end).is_ascii_digit() && self.proceeds(1) {
                run.end = self.skip_digits(run.end);
                run.alphabet = Alphabet::LettersAndDigits;
            } else if let Some(end) = self.wide_letter(run.end) {
                run = Run { end, alphabet: run.alphabet.max(Alphabet::Letters), has_letter: true };
            } else {
                return run;
            }
        }
    }

    fn pending_part(&mut self) -> Option<Match> {
        match std::mem::replace(&mut self.pending, Pending::Nothing) {
            Pending::Nothing => None,
            Pending::Host { end, path_end } => {
                self.pending = Pending::Path { end: path_end };
                Some((Kind::Host, end))
            }
            Pending::Path { end } => Some((Kind::UrlPath, end)),
            Pending::Compound => {
                let part = self.compound_part()?;
                self.pending = Pending::Compound;
                Some(part)
            }
        }
    }

    fn compound_part(&self) -> Option<Match> {
        if self.byte(self.at) == b'-' {
            return self.is_alphanumeric(self.at + 1).then_some((Kind::Blank, self.at + 1));
        }
        let run = self.run(self.at);
        let kind = [Kind::AsciiPart, Kind::Part, Kind::NumberedPart][run.alphabet as usize];
        run.has_letter.then_some((kind, run.end))
    }

    /// Recognises the token at the current offset. Returns `None` if the rest of the text has no tokens.
    fn token(&mut self) -> Option<Match> {
        let start = self.at;
        let found = match self.byte(start) {
            b'<' => self.tag(start).ok()?,
            _ if self.is_in_code => None,
            b'-' | b'+' => self.signed_number(start),
            b'&' => self.entity(start),
            b'/' => self.path(start + 1),
            b'~' => self.path(start),
            b'.' if matches!(self.byte(start + 1), b'.' | b'/') => self.path(start),
            _ if self.is_alphanumeric(start) => Some(self.word_or_number(start)),
            _ => None,
        };
        Some(found.unwrap_or_else(|| (Kind::Blank, self.blank_end(start))))
    }

    fn blank_end(&self, start: usize) -> usize {
        let mut at = self.text.ceil_char_boundary(start + 1);
        if self.is_in_code {
            return self.skip(at, |byte| byte != b'<');
        }

        let is_blank = |byte: u8| {
            byte.is_ascii() && !byte.is_ascii_alphanumeric() && !matches!(byte, b'<' | b'-' | b'+' | b'&' | b'/')
        };
        loop {
            at = self.skip(at, is_blank);
            if self.byte(at).is_ascii() || self.wide_letter(at).is_some() || !self.proceeds(1) {
                return at;
            }
            at = self.text.ceil_char_boundary(at + 1);
        }
    }

    fn word_or_number(&mut self, start: usize) -> Match {
        if let Some(end) = self.integer_with_exponent(start) {
            return (Kind::Scientific, end);
        }

        let run = self.run(start);
        let next = self.byte(run.end);
        if matches!(next, b'.' | b'-' | b'_' | b'@')
            && let Some(address) = self.address(start)
        {
            return address;
        }

        let longer = match next {
            b'-' if run.has_letter => self.compound(run),
            _ if run.alphabet == Alphabet::Letters => None,
            b'.' if !run.has_letter => self.unsigned_fraction(run.end),
            b'.' if addresses::is_file_letter(self.byte(run.end + 1)) => self.path(run.end),
            b'/' => self.path(run.end + 1),
            b'@' => self.email(run.end),
            b':' if run.alphabet == Alphabet::Ascii && self.text[run.end..].starts_with("://") => {
                Some((Kind::Protocol, run.end + "://".len()))
            }
            _ => None,
        };
        let word = [Kind::AsciiWord, Kind::Word, Kind::NumberedWord][run.alphabet as usize];
        longer.unwrap_or((if run.has_letter { word } else { Kind::UnsignedInteger }, run.end))
    }

    /// Recognises a hyphenated word. Each of its parts has a letter.
    fn compound(&mut self, first: Run) -> Option<Match> {
        let mut whole = first;
        while self.byte(whole.end) == b'-' && self.proceeds(1) {
            let part = self.run(whole.end + 1);
            if !part.has_letter {
                break;
            }
            whole = Run { alphabet: whole.alphabet.max(part.alphabet), ..part };
        }
        if whole.end == first.end {
            return None;
        }

        self.pending = Pending::Compound;
        Some(([Kind::AsciiCompound, Kind::Compound, Kind::NumberedCompound][whole.alphabet as usize], whole.end))
    }

    /// Returns the end of the digits at `at`, if there are any.
    fn digits(&self, at: usize) -> Option<usize> {
        self.byte(at).is_ascii_digit().then(|| self.skip_digits(at))
    }

    /// Returns the end of a point with digits after it.
    fn fraction(&self, at: usize) -> Option<usize> {
        if self.byte(at) == b'.' { self.digits(at + 1) } else { None }
    }

    /// Returns the end of an exponent such as `e-5`.
    fn exponent(&self, at: usize) -> Option<usize> {
        if !matches!(self.byte(at), b'e' | b'E') {
            return None;
        }
        self.digits(at + 1 + usize::from(matches!(self.byte(at + 1), b'+' | b'-')))
    }

    fn integer_with_exponent(&self, start: usize) -> Option<usize> {
        self.exponent(self.digits(start)?)
    }

    /// Returns a number of this kind that ends at `end`, or with its exponent if one follows.
    fn with_exponent(&self, kind: Kind, end: usize) -> Match {
        self.exponent(end).map_or((kind, end), |end| (Kind::Scientific, end))
    }

    /// Recognises the rest of a decimal number or a version, from its first point on.
    fn unsigned_fraction(&self, point: usize) -> Option<Match> {
        let decimal_end = self.fraction(point)?;
        let mut end = decimal_end;
        while let Some(next) = self.fraction(end).filter(|_| self.proceeds(1)) {
            end = next;
        }
        Some(if end > decimal_end { (Kind::Version, end) } else { self.with_exponent(Kind::Decimal, end) })
    }

    fn signed_number(&self, sign: usize) -> Option<Match> {
        let integer_end = self.digits(sign + 1)?;
        Some(match self.fraction(integer_end) {
            None => self.with_exponent(Kind::SignedInteger, integer_end),
            // A version has no sign.
            Some(end) if self.fraction(end).is_some() => (Kind::Blank, sign + 1),
            Some(end) => self.with_exponent(Kind::Decimal, end),
        })
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Returns the rows of `ts_parse` for the text in the second argument.
pub(crate) fn token_rows(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let mut parser = Parser::new(text_at(arguments, 1)?, LetterRules::of_session(call.session));
    let mut rows = Vec::new();
    while let Some((kind, token)) = parser.next_token()? {
        interrupt::allocate(2 * size_of::<Value>() + token.len())?;
        push(&mut rows, vec![Value::Int4(kind as i32), Value::text(token)])?;
    }
    Ok(rows)
}
