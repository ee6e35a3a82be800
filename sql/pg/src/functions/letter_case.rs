//! `lower`, `upper`, `casefold` and `initcap` under the rules of the locale `C.UTF-8`, which map one character to one.

use rupg_common::Result;

use crate::{collation::LetterRules, functions::compat::text_search, text_buffer::map_characters};

pub(super) fn lower(text: &str) -> Result<String> {
    map_characters(text, text_search::lower)
}

/// Like `towupper`, it leaves ß unchanged.
pub(super) fn upper(text: &str) -> Result<String> {
    map_characters(text, |letter| LetterRules::Unicode.upper(letter))
}

pub(super) fn initcap(text: &str) -> Result<String> {
    let mut is_in_word = false;
    map_characters(text, |letter| {
        let continues_word = std::mem::replace(&mut is_in_word, letter.is_alphanumeric());
        if continues_word { text_search::lower(letter) } else { LetterRules::Unicode.upper(letter) }
    })
}
