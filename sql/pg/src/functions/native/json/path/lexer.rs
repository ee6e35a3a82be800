//! Splits the text of a `jsonpath` into tokens (manual, 8.14.7).

use rupg_common::{Error, Result, SqlState};

/// The operators of two characters. Each other punctuation mark is a token by itself.
const PAIRS: [&str; 8] = ["&&", "||", "**", "<=", ">=", "==", "<>", "!="];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum TokenKind {
    End,
    /// An operator or a punctuation mark.
    Symbol,
    /// A key word, or a key without quotes.
    Word,
    String,
    Variable,
    Integer,
    Decimal,
}

pub(super) struct Token<'a> {
    pub kind: TokenKind,
    /// The text of the token, without quotes and escapes.
    pub value: String,
    /// What PostgreSQL quotes in a syntax error at the token: only the closing quote of a string, and only the blanks
    /// after a word.
    pub near: &'a str,
}

/// Returns the error (42601) for a `problem` at the text `near`.
pub(super) fn syntax_error(problem: &str, near: &str) -> Error {
    let place = if near.is_empty() { "at end".to_owned() } else { format!("at or near \"{near}\"") };
    pg_error!(SYNTAX_ERROR, "{problem} {place} of jsonpath input")
}

pub(super) fn input_error(state: SqlState, detail: impl Into<String>) -> Error {
    Error::new(state, "invalid input syntax for type jsonpath").with_detail(detail)
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

/// Returns whether a byte can be a part of a word. Digits can.
fn is_letter(byte: u8) -> bool {
    !is_blank(byte) && !matches!(byte, b'!'..=b'&' | b'('..=b'/' | b':' | b'<'..=b'@' | b'['..=b']' | b'{'..=b'}')
}

/// Returns the number of bytes at the start of `text` that pass `test`.
fn span(text: &str, test: fn(u8) -> bool) -> usize {
    text.bytes().position(|byte| !test(byte)).unwrap_or(text.len())
}

/// Returns where the digits end that start at `start`. Single underscores may separate them.
fn digits_end(text: &[u8], start: usize, radix: u32) -> usize {
    let is_digit = |at: usize| text.get(at).is_some_and(|byte| char::from(*byte).is_digit(radix));
    let mut end = start;
    while is_digit(end) || (end > start && text.get(end) == Some(&b'_') && is_digit(end + 1)) {
        end += 1;
    }
    end
}

pub(super) struct Lexer<'a> {
    pub rest: &'a str,
}

impl<'a> Lexer<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn take_token(&mut self, kind: TokenKind, bytes: usize) -> Token<'a> {
        let near = self.take(bytes);
        Token { kind, value: near.to_owned(), near }
    }

    pub fn next_token(&mut self) -> Result<Token<'a>> {
        loop {
            self.take(span(self.rest, is_blank));
            let word = match self.rest.as_bytes() {
                [] => return Ok(self.take_token(TokenKind::End, 0)),
                [b'/', b'*', ..] => {
                    let length =
                        self.rest[2..].find("*/").ok_or_else(|| syntax_error("unexpected end of comment", ""))?;
                    self.take(length + 4);
                    continue;
                }
                [b'"', ..] => return self.quoted(TokenKind::String, 1),
                [b'$', b'"', ..] => return self.quoted(TokenKind::Variable, 2),
                [b'$', next, ..] if is_letter(*next) => {
                    let near = self.take(1 + span(&self.rest[1..], is_letter));
                    return Ok(Token { kind: TokenKind::Variable, value: near[1..].to_owned(), near });
                }
                [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => match self.number()? {
                    Some(number) => return Ok(number),
                    None => self.word()?,
                },
                [first, ..] if is_letter(*first) || *first == b'\\' => self.word()?,
                _ => {
                    let is_pair = self.rest.get(..2).is_some_and(|pair| PAIRS.contains(&pair));
                    return Ok(self.take_token(TokenKind::Symbol, 1 + usize::from(is_pair)));
                }
            };

            // PostgreSQL loses a word that a comment follows directly.
            if !self.rest.starts_with("/*") {
                return Ok(Token { kind: TokenKind::Word, value: word, near: self.take(span(self.rest, is_blank)) });
            }
        }
    }

    /// Reads a number. Returns `None` if the text is a word that begins with a digit, which takes two letters.
    fn number(&mut self) -> Result<Option<Token<'a>>> {
        let bytes = self.rest.as_bytes();
        let word_end = span(self.rest, is_letter);
        let radix = match bytes {
            [b'0', b'x' | b'X', ..] => 16,
            [b'0', b'o' | b'O', ..] => 8,
            [b'0', b'b' | b'B', ..] => 2,
            _ => 10,
        };
        if radix != 10 && word_end > 2 {
            let is_number = digits_end(bytes, 2, radix) == word_end;
            return Ok(is_number.then(|| self.take_token(TokenKind::Integer, word_end)));
        }

        let integer_end = if bytes[0] == b'0' { 1 } else { digits_end(bytes, 0, 10) };
        let mut end = integer_end;
        if bytes.get(end) == Some(&b'.') {
            end = digits_end(bytes, end + 1, 10);
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            let has_sign = matches!(bytes.get(end + 1), Some(b'+' | b'-'));
            let start = end + 1 + usize::from(has_sign);
            match digits_end(bytes, start, 10) {
                exponent_end if exponent_end > start => end = exponent_end,
                _ if has_sign => return Err(syntax_error("invalid numeric literal", &self.rest[..start])),
                _ => {}
            }
        }

        if word_end > end + 1 {
            return Ok(None);
        }
        if bytes.get(end).is_some_and(|byte| is_letter(*byte)) {
            let near = String::from_utf8_lossy(&bytes[..=end]);
            return Err(syntax_error("trailing junk after numeric literal", &near));
        }
        Ok(Some(self.take_token(if end == integer_end { TokenKind::Integer } else { TokenKind::Decimal }, end)))
    }

    fn word(&mut self) -> Result<String> {
        self.escaped_text(is_letter)
    }

    /// Reads a string whose opening has `opening_bytes`.
    fn quoted(&mut self, kind: TokenKind, opening_bytes: usize) -> Result<Token<'a>> {
        self.take(opening_bytes);
        let value = self.escaped_text(|byte| byte != b'"' && byte != b'\\')?;
        if self.rest.is_empty() {
            return Err(syntax_error("unterminated quoted string", ""));
        }
        Ok(Token { kind, value, near: self.take(1) })
    }

    /// Reads escapes, and the bytes that pass `is_plain`.
    fn escaped_text(&mut self, is_plain: fn(u8) -> bool) -> Result<String> {
        let mut text = String::new();
        loop {
            text.push_str(self.take(span(self.rest, is_plain)));
            match self.rest.as_bytes() {
                [b'\\', b'u', ..] => self.unicode_escapes(&mut text)?,
                [b'\\', ..] => text.push(self.escape()?),
                _ => return Ok(text),
            }
        }
    }

    /// Returns the number of hexadecimal digits at `start`, up to `most`.
    fn hex_digits(&self, start: usize, most: usize) -> usize {
        self.rest.bytes().skip(start).take(most).take_while(u8::is_ascii_hexdigit).count()
    }

    fn escape(&mut self) -> Result<char> {
        let Some(letter) = self.rest[1..].chars().next().filter(|letter| *letter != '\n') else {
            return Err(syntax_error("unexpected end after backslash", "\\"));
        };
        if letter == 'x' {
            let escape = self.take(2 + self.hex_digits(2, 2));
            return match u32::from_str_radix(&escape[2..], 16) {
                Ok(code) if escape.len() == 4 => character(code),
                _ => Err(syntax_error("invalid hexadecimal character sequence", escape)),
            };
        }

        self.take(1 + letter.len_utf8());
        Ok(match letter {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            other => other,
        })
    }

    /// Reads a run of `\uXXXX` and `\u{X…}`, in which surrogates come in pairs.
    fn unicode_escapes(&mut self, text: &mut String) -> Result<()> {
        let run = self.rest;
        let mut codes = Vec::new();
        while self.rest.starts_with(r"\u") {
            let has_braces = self.rest[2..].starts_with('{');
            let start = 2 + usize::from(has_braces);
            let end = start + self.hex_digits(start, if has_braces { 6 } else { 4 });
            let is_complete = if has_braces { self.rest[end..].starts_with('}') } else { end == 6 };

            match u32::from_str_radix(&self.take(end)[start..], 16) {
                Ok(code) if is_complete => codes.push(code),
                _ => return Err(syntax_error("invalid Unicode escape sequence", &run[..run.len() - self.rest.len()])),
            }
            self.take(usize::from(has_braces));
        }

        let surrogate_error = |detail| input_error(SqlState::INVALID_TEXT_REPRESENTATION, detail);
        let mut codes = codes.into_iter();
        while let Some(code) = codes.next() {
            let second = if matches!(code, 0xD800..=0xDBFF) { codes.next() } else { None };
            text.push(match (code, second) {
                (_, Some(low @ 0xDC00..=0xDFFF)) => character(0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00))?,
                (_, Some(0xD800..=0xDBFF)) => {
                    return Err(surrogate_error("Unicode high surrogate must not follow a high surrogate."));
                }
                (0xD800..=0xDFFF, _) => {
                    return Err(surrogate_error("Unicode low surrogate must follow a high surrogate."));
                }
                _ => character(code)?,
            });
        }
        Ok(())
    }
}

fn character(code: u32) -> Result<char> {
    if code == 0 {
        return Err(pg_error!(UNTRANSLATABLE_CHARACTER, "unsupported Unicode escape sequence")
            .with_detail(r"\u0000 cannot be converted to text."));
    }
    char::from_u32(code).ok_or_else(|| pg_error!(SYNTAX_ERROR, "invalid Unicode code point"))
}
