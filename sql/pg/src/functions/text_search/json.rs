//! The texts in a JSON document. The document is valid, so they are found without a tree.

use std::borrow::Cow;

use rupg_common::{Error, Result, SqlState};
use rupg_types::{JsonItem, JsonTree};

use crate::interrupt;

/// The type of a piece of JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PieceKind {
    Key,
    String,
    Number,
    Boolean,
    /// Punctuation, or `null`.
    Other,
    Space,
}

/// A piece of a document, as it is written.
#[derive(Clone, Copy)]
pub(super) struct Piece<'a> {
    pub kind: PieceKind,
    pub source: &'a str,
}

impl<'a> Piece<'a> {
    /// Splits the next piece off a document.
    pub(super) fn take(rest: &mut &'a str) -> Result<Option<Self>> {
        let word_length = |is_part: fn(&u8) -> bool| rest.bytes().take_while(is_part).count();
        let (kind, length) = match rest.bytes().next() {
            None => return Ok(None),
            Some(b'"') => {
                let length = string_length(rest)?;
                let is_key = rest[length..].trim_ascii_start().starts_with(':');
                (if is_key { PieceKind::Key } else { PieceKind::String }, length)
            }
            Some(b't' | b'f') => (PieceKind::Boolean, word_length(u8::is_ascii_alphabetic)),
            Some(b'n') => (PieceKind::Other, word_length(u8::is_ascii_alphabetic)),
            Some(b'-' | b'0'..=b'9') => {
                (PieceKind::Number, word_length(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)))
            }
            Some(byte) if byte.is_ascii_whitespace() => (PieceKind::Space, word_length(u8::is_ascii_whitespace)),
            Some(_) => (PieceKind::Other, rest.ceil_char_boundary(1)),
        };

        interrupt::step(length)?;
        let source;
        (source, *rest) = rest.split_at(length);
        Ok(Some(Piece { kind, source }))
    }

    /// Returns the text of a scalar, without quotes and escapes.
    pub(super) fn text(self) -> Result<Cow<'a, str>> {
        if !self.source.contains('\\') {
            return Ok(Cow::Borrowed(self.source.trim_matches('"')));
        }
        interrupt::allocate(3 * self.source.len())?;
        match JsonTree::parse(self.source)?.item(0) {
            JsonItem::String(text) => Ok(Cow::Owned(text.to_string())),
            _ => Err(Error::internal("only a JSON string has escapes")),
        }
    }
}

/// Returns the length of the string with which a text begins, with its quotes.
fn string_length(text: &str) -> Result<usize> {
    let mut at = 1;
    while let Some(quote) = text[at..].find('"') {
        interrupt::step(1)?;
        let backslashes = text[..at + quote].bytes().rev().take_while(|byte| *byte == b'\\').count();
        at += quote + 1;
        if backslashes.is_multiple_of(2) {
            return Ok(at);
        }
    }
    Ok(text.len())
}

/// Returns the kinds that the filter of `json_to_tsvector` names: a string, or an array of strings.
pub(super) fn filter_kinds(filter: &str) -> Result<Vec<PieceKind>> {
    const NAMES: [(&str, PieceKind); 4] = [
        ("string", PieceKind::String),
        ("numeric", PieceKind::Number),
        ("boolean", PieceKind::Boolean),
        ("key", PieceKind::Key),
    ];
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let hint = "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
    if filter.starts_with('{') {
        return Err(invalid("wrong flag type, only arrays and scalars are allowed".to_owned()));
    }

    let mut kinds = Vec::new();
    let mut rest = filter.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(filter);
    while let Some(piece) = Piece::take(&mut rest)? {
        let name = match piece.kind {
            PieceKind::String => piece.text()?,
            _ if piece.kind == PieceKind::Space || piece.source == "," => continue,
            _ if matches!(piece.source, "[" | "{") => return Err(Error::internal("unexpected end of flag array")),
            _ => return Err(invalid("flag array element is not a string".to_owned()).with_hint(hint)),
        };

        let is_named = |known: &str| name.eq_ignore_ascii_case(known) || name.eq_ignore_ascii_case("all");
        let named = Vec::from_iter(NAMES.iter().filter(|(known, _)| is_named(known)).map(|(_, kind)| *kind));
        if named.is_empty() {
            return Err(invalid(format!("wrong flag in flag array: \"{name}\"")).with_hint(hint));
        }
        kinds.retain(|kind| !named.contains(kind));
        kinds.extend(named);
    }
    Ok(kinds)
}
