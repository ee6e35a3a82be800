//! The case of letters under a collation, for `lower`, `upper`, `initcap` and ILIKE.

use rupg_common::Result;

use super::{Collator, LocaleProvider};
use crate::{interrupt, parse::parsed::not_yet, text_buffer::map_characters};

impl Collator {
    /// Returns true if letters have the full cases and classes of Unicode, as opposed to those of the C library.
    pub(crate) fn follows_unicode(self) -> bool {
        self.definition().is_some_and(|definition| definition.provider != LocaleProvider::Libc)
            && !self.is_simple_builtin()
    }

    /// Returns true for the builtin locale `C.UTF-8`, which maps each letter to one letter and has only ASCII digits.
    fn is_simple_builtin(self) -> bool {
        self.definition()
            .is_some_and(|definition| definition.provider == LocaleProvider::Builtin && definition.is_bytewise())
    }

    fn is_icu(self) -> bool {
        self.definition().is_some_and(|definition| definition.provider == LocaleProvider::Icu)
    }

    fn language(self) -> &'static str {
        self.definition().map_or("", |definition| definition.language())
    }

    /// Returns true for the languages in which the capital of `i` is `İ`.
    pub(crate) fn is_turkic(self) -> bool {
        matches!(self.language(), "tr" | "az")
    }

    /// Returns true if the cases of letters are not those of the locale `C.UTF-8`.
    pub(crate) fn has_special_casing(self) -> bool {
        self.follows_unicode() || self.is_turkic()
    }

    /// Fails with 0A000 for the letters that ICU maps by special rules of a language.
    fn check_case_mapping(self, text: &str, to_upper: bool) -> Result<()> {
        let has_accent = |letter| matches!(letter, 'Ì' | 'Í' | 'Ĩ' | '\u{300}'..='\u{36f}');
        match self.language() {
            "lt" if text.contains(has_accent) => Err(not_yet("the case of accents under a Lithuanian collation")),
            "el" if to_upper && !text.is_ascii() => Err(not_yet("upper() under a Greek collation")),
            _ => Ok(()),
        }
    }

    /// Returns the text in lower case. ICU may change its length, which the C library never does.
    pub(crate) fn lower(self, text: &str) -> Result<String> {
        self.check_case_mapping(text, false)?;
        let text: &str = if self.is_turkic() { &text.replace('İ', "i").replace('I', "ı") } else { text };
        let one = |letter: char| letter.to_lowercase().next().unwrap_or(letter);
        if self.follows_unicode() { Ok(text.to_lowercase()) } else { map_characters(text, one) }
    }

    /// Returns the text in upper case. Only under the rules of Unicode does `ß` become `SS`.
    pub(crate) fn upper(self, text: &str) -> Result<String> {
        self.check_case_mapping(text, true)?;
        let text: &str = if self.is_turkic() { &text.replace('i', "İ") } else { text };
        let one = |letter: char| Some(letter.to_uppercase()).filter(|all| all.len() == 1)?.next();
        if self.follows_unicode() {
            return Ok(text.to_uppercase());
        }
        map_characters(text, |letter| one(letter).unwrap_or(letter))
    }

    /// Implements `casefold`. It is Unicode's full case folding under the rules of Unicode, its simple one under the
    /// builtin `C.UTF-8`, and else the same as `lower`.
    pub(crate) fn casefold(self, text: &str) -> Result<String> {
        let mut folded = String::with_capacity(text.len());
        for letter in text.chars() {
            interrupt::step(1)?;
            match letter {
                'I' | 'İ' if self.is_turkic() => folded.push(if letter == 'I' { 'ı' } else { 'i' }),
                _ if self.is_simple_builtin() => folded.push(fold_simply(letter)),
                _ if !self.follows_unicode() => folded.extend(letter.to_lowercase().next()),
                'ı' => folded.push(letter),
                // Cherokee folds to its capitals, which Unicode had first.
                '\u{13a0}'..='\u{13fd}' | '\u{ab70}'..='\u{abbf}' => folded.extend(letter.to_uppercase()),
                _ => folded.extend(letter.to_lowercase().flat_map(char::to_uppercase).flat_map(char::to_lowercase)),
            }
        }
        Ok(folded)
    }

    /// Implements `initcap`. For ICU, a word goes on across an underscore, and across an apostrophe or a period between
    /// two letters or two digits (Unicode Standard Annex 29).
    pub(crate) fn initcap(self, text: &str) -> Result<String> {
        interrupt::allocate(2 * size_of::<char>() * text.len())?;
        let letters = Vec::from_iter(text.chars());
        let is_alphanumeric = |letter: char| {
            if self.is_simple_builtin() {
                letter.is_alphabetic() || letter.is_ascii_digit()
            } else {
                letter.is_alphanumeric()
            }
        };
        let continues = |at: usize| {
            let is_between = |test: fn(char) -> bool| {
                test(letters[at - 1]) && letters.get(at + 1).is_some_and(|letter| test(*letter))
            };
            match letters[at] {
                '_' | '\u{300}'..='\u{36f}' => self.is_icu(),
                '\'' | '’' | '.' => {
                    self.is_icu() && (is_between(char::is_alphabetic) || is_between(char::is_numeric))
                }
                other => is_alphanumeric(other),
            }
        };

        let mut result = String::new();
        let mut at = 0;
        while let Some(first) = letters.get(at) {
            interrupt::step(16)?;
            let is_word = is_alphanumeric(*first);
            let end = (at + 1..letters.len()).find(|at| !(is_word && continues(*at))).unwrap_or(letters.len());
            let initial: String = match special_titlecase(*first).filter(|_| self.follows_unicode()) {
                Some(title) => title.to_string(),
                None if self.language() == "el" => first.to_uppercase().collect(),
                None => self.upper(&first.to_string())?,
            };

            let mut initial = initial.chars();
            let word = self.lower(&String::from_iter(&letters[at..end]))?;
            result.extend(initial.next().into_iter().chain(initial.flat_map(char::to_lowercase)));

            let rest = word.get(self.lower(&first.to_string())?.len()..).unwrap_or_default();
            match rest.strip_prefix('j').filter(|_| self.language() == "nl" && matches!(first, 'i' | 'I')) {
                Some(rest) => result.extend(["J", rest]),
                None => result += rest,
            }

            at = end;
        }
        Ok(result)
    }
}

/// Returns the simple case folding of a letter (Unicode's `CaseFolding.txt`, statuses C and S).
fn fold_simply(letter: char) -> char {
    match letter {
        'İ' | 'ı' => letter,
        '\u{1fd3}' => '\u{390}',
        '\u{1fe3}' => '\u{3b0}',
        '\u{fb05}' => '\u{fb06}',
        '\u{13a0}'..='\u{13fd}' | '\u{ab70}'..='\u{abbf}' => letter.to_uppercase().next().unwrap_or(letter),
        _ => {
            let lower = |letter: char| letter.to_lowercase().next().unwrap_or(letter);
            let mut upper = lower(letter).to_uppercase();
            lower(if upper.len() == 1 { upper.next().unwrap_or(letter) } else { letter })
        }
    }
}

/// Returns the title case of a letter if that is one letter other than its capital: for digraphs, Georgian, and Greek
/// with a subscript iota.
fn special_titlecase(letter: char) -> Option<char> {
    char::from_u32(match u32::from(letter) {
        code @ 0x1c4..=0x1cc => 0x1c5 + (code - 0x1c4) / 3 * 3,
        0x1f1..=0x1f3 => 0x1f2,
        code @ (0x10d0..=0x10ff | 0x1fbc | 0x1fcc | 0x1ffc) => code,
        code @ 0x1f80..=0x1faf => code | 8,
        code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => code + 9,
        _ => return None,
    })
}
