//! Text search under the database's locale. The dictionaries of the rupg library know the cases of ASCII letters only.
//!
//! So for locales other than "C", texts are folded first: letters to lower case, and punctuation to a separator.

use std::borrow::Cow;

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::unicode::zero_width;

use crate::{
    collation::{LetterRules, LexemeCases},
    interrupt,
};

/// A character that separates words and has no meaning in a query or a URL.
const SEPARATOR: char = '\x7f';
/// A text is folded in pieces of about so many bytes, between which it can be interrupted.
const PIECE_BYTES: usize = 4096;

/// Converts to lower case like `towlower`: one character, regardless of context.
pub(crate) fn lower(letter: char) -> char {
    LetterRules::Unicode.lower(letter)
}

/// The rules by which a database reads words.
#[derive(Clone, Copy)]
pub(crate) struct Folding {
    /// Which characters are letters.
    pub rules: LetterRules,
    pub cases: LexemeCases,
}

impl Folding {
    pub(crate) fn of_session(session: &dyn Session) -> Self {
        Folding { rules: LetterRules::of_session(session), cases: LexemeCases::of_session(session) }
    }

    /// Returns a text with its letters beyond ASCII in lower case, and blanks or separators for its other characters
    /// beyond ASCII. Fails only if the statement is interrupted.
    pub(crate) fn text(self, text: &str) -> Result<Cow<'_, str>> {
        let is_turkic = self.cases.letters == LetterRules::Turkic;
        let is_c = self.rules == LetterRules::Ascii && self.cases.letters == LetterRules::Ascii;
        if is_c || (text.is_ascii() && !is_turkic) {
            return Ok(Cow::Borrowed(text));
        }

        interrupt::allocate(3 * text.len())?;
        let text = if is_turkic { Cow::Owned(with_dotless_i(text)?) } else { Cow::Borrowed(text) };
        let mut rest = &*text;
        let mut folded = String::with_capacity(rest.len());
        while !rest.is_empty() {
            let piece;
            (piece, rest) = rest.split_at(piece_length(rest));
            interrupt::step(4 * piece.len())?;
            let separated = String::from_iter(piece.chars().map(|sign| self.separate(sign)));
            folded += &self.cases.lower_beyond_ascii(&separated);
        }
        Ok(Cow::Owned(folded))
    }

    fn separate(self, sign: char) -> char {
        match sign {
            _ if sign.is_ascii() || !is_separator(sign, self.rules) => sign,
            '\u{a0}' | '\u{2007}' | '\u{202f}' => SEPARATOR,
            _ if sign.is_whitespace() => ' ',
            _ => SEPARATOR,
        }
    }
}

/// Returns the length of the first piece of a text. The small form of `Σ` depends on its neighbours, so they stay in
/// its piece.
fn piece_length(text: &str) -> usize {
    let mut length = text.floor_char_boundary(PIECE_BYTES);
    while length < text.len().min(2 * PIECE_BYTES) && (text[..length].ends_with('Σ') || text[length..].starts_with('Σ'))
    {
        length = text.ceil_char_boundary(length + 1);
    }
    length
}

/// Replaces each `I` of a text with `ı`, except in addresses, paths and tags, which the parser knows only in ASCII.
fn with_dotless_i(text: &str) -> Result<String> {
    let is_address = |word: &str| {
        word.contains(['@', '/', '<'])
            || word.split('.').skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_alphanumeric()))
    };

    let mut changed = String::with_capacity(text.len());
    for word in text.split_inclusive(char::is_whitespace) {
        interrupt::step(4 * word.len())?;
        changed += &if is_address(word) { Cow::Borrowed(word) } else { Cow::Owned(word.replace('I', "ı")) };
    }
    Ok(changed)
}

/// Returns whether a character beyond ASCII separates words. Under "C", each one is a letter.
pub(crate) fn is_separator(sign: char, rules: LetterRules) -> bool {
    // Match the C library's `iswalpha`: it treats the digits of non-Latin scripts as letters, but not fractions,
    // superscripts or circled numbers.
    let is_digit = || sign.is_numeric() && !matches!(sign, '\0'..='\u{ff}' | '\u{2000}'..='\u{33ff}');
    rules != LetterRules::Ascii && !(sign.is_alphabetic() || is_digit() || zero_width(sign.into()))
}
