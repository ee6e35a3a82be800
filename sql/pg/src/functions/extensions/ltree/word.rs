//! The labels of paths, and the words with which patterns match them.

use std::fmt;

use rupg_common::{Error, Result, SqlState};

use crate::{extensions::citext::fold_letter, interrupt};

/// The maximum number of labels in a path, and of items in a path pattern.
pub(super) const MAX_LEVELS: usize = 65_535;

/// The maximum length of a label, in characters.
const MAX_LABEL: usize = 1000;

pub(super) fn is_label_letter(letter: char) -> bool {
    letter.is_alphabetic() || letter.is_ascii_digit() || letter == '_' || letter == '-'
}

/// A label in a pattern, with its modifiers.
#[derive(Clone, Copy, Debug)]
pub(super) struct LabelPattern<'a> {
    text: &'a str,
    /// `%`: each underscore-separated part must match some part of the label.
    by_parts: bool,
    /// `@`: case is ignored.
    ignores_case: bool,
    /// `*`: the word may be a prefix of the label.
    is_prefix: bool,
}

impl LabelPattern<'_> {
    /// Returns whether one of the patterns matches one of the labels. Fails only if the statement is interrupted.
    pub(super) fn any_matches(patterns: &[Self], labels: &[&str]) -> Result<bool> {
        for pattern in patterns {
            for label in labels {
                interrupt::step(if pattern.by_parts { pattern.text.len() * label.len() } else { pattern.text.len() })?;
                if pattern.matches(label) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn matches(&self, label: &str) -> bool {
        fn parts(text: &str) -> impl Iterator<Item = &str> {
            text.split('_').filter(|part| !part.is_empty())
        }

        let is_like = |candidate: &str, label_part: &str| {
            let fold = |letter: char| if self.ignores_case { fold_letter(letter) } else { letter };
            let mut label_part = label_part.chars().map(fold);
            candidate.chars().all(|letter| label_part.next() == Some(fold(letter)))
                && (self.is_prefix || label_part.next().is_none())
        };

        if self.by_parts {
            parts(self.text).all(|part| parts(label).any(|label_part| is_like(part, label_part)))
        } else {
            is_like(self.text, label)
        }
    }
}

impl fmt::Display for LabelPattern<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let modifiers = [(self.by_parts, "%"), (self.ignores_case, "@"), (self.is_prefix, "*")];
        out.write_str(self.text)?;
        modifiers.into_iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, sign)| out.write_str(sign))
    }
}

/// A position in the text of a path or pattern.
pub(super) struct Scanner<'a> {
    type_name: &'static str,
    rest: &'a str,
    /// The position of the next character, from 1.
    pub position: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(type_name: &'static str, text: &'a str) -> Self {
        Scanner { type_name, rest: text, position: 1 }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Consumes the characters that `is_wanted` accepts.
    pub(super) fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let (prefix, rest) = self.rest.split_at(self.rest.find(|letter| !is_wanted(letter)).unwrap_or(self.rest.len()));
        self.rest = rest;
        self.position += prefix.chars().count();
        prefix
    }

    /// Consumes `sign` if it is the next character.
    pub(super) fn accept(&mut self, sign: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(sign) else { return false };
        self.rest = rest;
        self.position += 1;
        true
    }

    pub(super) fn expect(&mut self, sign: char) -> Result<()> {
        if self.accept(sign) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Fails unless the whole text has been consumed.
    pub(super) fn finish(&self) -> Result<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Returns the syntax error (42601) for the next character.
    pub(super) fn syntax_error(&self) -> Error {
        let message = format!("{} syntax error", self.type_name);
        if self.rest.is_empty() {
            Error::new(SqlState::SYNTAX_ERROR, message).with_detail("Unexpected end of input.")
        } else {
            pg_error!(SYNTAX_ERROR, "{message} at character {}", self.position)
        }
    }

    /// Consumes a label. Fails with 42601 if there is none, and with 42622 if it is too long.
    pub(super) fn read_label(&mut self) -> Result<&'a str> {
        let label = self.take_while(is_label_letter);
        interrupt::step(1 + label.len())?;
        match label.chars().count() {
            0 => Err(self.syntax_error()),
            length if length <= MAX_LABEL => Ok(label),
            length => Err(pg_error!(NAME_TOO_LONG, "label string is too long").with_detail(format!(
                "Label length is {length}, must be at most {}, at character {}.",
                MAX_LABEL, self.position
            ))),
        }
    }

    /// Consumes a label and its modifiers.
    pub(super) fn read_label_pattern(&mut self) -> Result<LabelPattern<'a>> {
        let text = self.read_label()?;
        let signs = self.take_while(|sign| matches!(sign, '%' | '@' | '*'));
        Ok(LabelPattern {
            text,
            by_parts: signs.contains('%'),
            ignores_case: signs.contains('@'),
            is_prefix: signs.contains('*'),
        })
    }
}
