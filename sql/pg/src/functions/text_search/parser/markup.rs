//! The tokens that are tags, comments and entities of XML.

use super::{Kind, Match, Parser, is_space};

/// The text ends in a quoted value, just after a character with a backslash. PostgreSQL then returns no more tokens.
pub(super) struct EndsAfterEscape;

/// Returns whether a character may stand in a tag outside of quotes.
fn is_attribute_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric()
        || is_space(byte)
        || matches!(byte, b'=' | b'-' | b'_' | b'#' | b'/' | b':' | b'.' | b'&' | b'?' | b'%' | b'~')
}

fn begins_name(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || matches!(byte, b':' | b'_')
}

impl Parser<'_> {
    fn name_end(&self, mut at: usize) -> usize {
        loop {
            at = self.skip(at, |byte| byte.is_ascii_alphanumeric() || matches!(byte, b':' | b'_' | b'.' | b'-'));
            match self.wide_letter(at) {
                Some(next) => at = next,
                None => return at,
            }
        }
    }

    /// Recognises an entity such as `&amp;` or `&#x26;`.
    pub(super) fn entity(&self, start: usize) -> Option<Match> {
        let end = match (self.byte(start + 1), self.byte(start + 2)) {
            (b'#', b'x' | b'X') if self.byte(start + 3).is_ascii_hexdigit() => {
                self.skip(start + 3, |byte| byte.is_ascii_hexdigit())
            }
            (b'#', _) => self.digits(start + 2)?,
            (first, _) if begins_name(first) => self.name_end(start + 1),
            _ => return None,
        };
        (self.byte(end) == b';').then_some((Kind::Entity, end + 1))
    }

    /// Recognises a tag, a comment or a declaration.
    pub(super) fn tag(&mut self, start: usize) -> Result<Option<Match>, EndsAfterEscape> {
        let end = match (self.byte(start + 1), self.byte(start + 2)) {
            (b'!', b'-') if self.byte(start + 3) == b'-' => self.comment_end(start + "<!--".len()),
            (b'!', b'D' | b'd') | (b'?', b'x') => self.attributes_end(start + 3)?,
            (b'/', first) if first.is_ascii_alphabetic() => self.element_end(start, self.name_end(start + 2))?,
            (first, _) if begins_name(first) => self.element_end(start, self.name_end(start + 1))?,
            _ => None,
        };
        Ok(end.map(|end| (Kind::Tag, end)))
    }

    fn comment_end(&self, mut at: usize) -> Option<usize> {
        loop {
            at = self.skip(at, |byte| byte != b'-');
            if at == self.text.len() || !self.proceeds(1) {
                return None;
            }
            if self.text[at..].starts_with("-->") {
                return Some(at + "-->".len());
            }
            at += 1;
        }
    }

    /// Returns the end of the start tag or end tag at `start`. Its name counts even if the rest is malformed.
    fn element_end(&mut self, start: usize, name_end: usize) -> Result<Option<usize>, EndsAfterEscape> {
        if self.byte(name_end) != b'>' && !is_space(self.byte(name_end)) {
            return Ok(self.text[name_end..].starts_with("/>").then_some(name_end + "/>".len()));
        }

        let opening = &self.text[start + 1..name_end];
        let name = opening.trim_start_matches('/');
        if name.eq_ignore_ascii_case("script") || name.eq_ignore_ascii_case("style") {
            self.is_in_code = !opening.starts_with('/');
        }
        self.attributes_end(name_end)
    }

    fn attributes_end(&self, mut at: usize) -> Result<Option<usize>, EndsAfterEscape> {
        while self.proceeds(1) {
            at = self.skip(at, is_attribute_letter);
            let next = match self.byte(at) {
                b'>' => return Ok(Some(at + 1)),
                quote @ (b'"' | b'\'') => self.quoted_end(at + 1, quote)?,
                _ => None,
            };
            let Some(next) = next else { break };
            at = next;
        }
        Ok(None)
    }

    fn quoted_end(&self, mut at: usize, quote: u8) -> Result<Option<usize>, EndsAfterEscape> {
        while self.proceeds(1) {
            at = self.skip(at, |byte| byte != quote && byte != b'\\');
            if self.byte(at) == quote {
                return Ok(Some(at + 1));
            }
            if at + 1 >= self.text.len() {
                break;
            }

            at = self.text.ceil_char_boundary(at + 2);
            if at == self.text.len() {
                return Err(EndsAfterEscape);
            }
            // A backslash directly after an escaped character escapes nothing.
            at += usize::from(self.byte(at) == b'\\');
        }
        Ok(None)
    }
}
