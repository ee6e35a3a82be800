//! The cases and classes of letters for `citext`, text search and `pg_trgm`, which follow the database's locale and not
//! the collation of their input.

use rupg_func::Session;

use super::{Collation, CollationDefinition, Collator};

/// How a locale of the C library classifies letters and changes their case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LetterRules {
    /// All letters have their simple cases of Unicode.
    #[default]
    Unicode,
    /// Only ASCII letters have a case, as under "C".
    Ascii,
    /// Like `Unicode`, but the small form of `I` is `ı`.
    Turkic,
}

impl LetterRules {
    /// The name under which [`Session::setting`] returns the [`LetterRules::setting_value`] for the database's LC_CTYPE. It
    /// contains a NUL, so no statement can use it.
    pub(crate) const SETTING: &str = "\0lc_ctype";

    pub(super) fn of_locale(locale: &CollationDefinition) -> Self {
        match locale.language() {
            _ if locale.has_ascii_ctype() => LetterRules::Ascii,
            "tr" | "az" => LetterRules::Turkic,
            _ => LetterRules::Unicode,
        }
    }

    /// Returns the rules by which `lower` works under a collation.
    pub(crate) fn of_collation(collation: Collation) -> Self {
        if collation.is_ascii {
            LetterRules::Ascii
        } else if collation.collator.is_some_and(|collator| collator.is_turkic()) {
            LetterRules::Turkic
        } else {
            LetterRules::Unicode
        }
    }

    /// Returns the rules of the LC_CTYPE of a session's database.
    pub(crate) fn of_session(session: &dyn Session) -> Self {
        Self::of_setting_value(session.setting(Self::SETTING).as_deref())
    }

    fn of_setting_value(value: Option<&str>) -> Self {
        [LetterRules::Ascii, LetterRules::Turkic]
            .into_iter()
            .find(|candidate| candidate.setting_value() == value)
            .unwrap_or_default()
    }

    /// Returns the value of [`LetterRules::SETTING`]; `None` for the default.
    pub(crate) fn setting_value(self) -> Option<&'static str> {
        match self {
            LetterRules::Unicode => None,
            LetterRules::Ascii => Some("ascii"),
            LetterRules::Turkic => Some("turkic"),
        }
    }

    /// Converts a letter to lower case like `towlower`: to one character, regardless of its context.
    pub(crate) fn lower(self, letter: char) -> char {
        match (self, letter) {
            (LetterRules::Ascii, _) => letter.to_ascii_lowercase(),
            (LetterRules::Turkic, 'I') => 'ı',
            _ => letter.to_lowercase().next().unwrap_or(letter),
        }
    }

    /// Converts a letter to upper case like `towupper`, which leaves `ß` as it is.
    pub(crate) fn upper(self, letter: char) -> char {
        let mut upper = letter.to_uppercase();
        match (self, letter) {
            (LetterRules::Ascii, _) => letter.to_ascii_uppercase(),
            (LetterRules::Turkic, 'i') => 'İ',
            _ => upper.next().filter(|_| upper.next().is_none()).unwrap_or(letter),
        }
    }

    /// Converts each letter of a text to lower case.
    pub(crate) fn fold(self, text: &str) -> String {
        text.chars().map(|letter| self.lower(letter)).collect()
    }
}

/// How text search converts words to lower case. PostgreSQL 18 finds the words by LC_CTYPE, but converts them like
/// `lower`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LexemeCases {
    /// The rules for single letters.
    pub(crate) letters: LetterRules,
    /// Whether Unicode's full mapping applies, which differs for `İ` and for a `Σ` that ends a word.
    is_full: bool,
}

impl LexemeCases {
    /// The name under which [`Session::setting`] returns the database's [`LexemeCases::setting_value`].
    pub(crate) const SETTING: &str = "\0lexeme_cases";
    /// What that value begins with under the full mapping.
    const FULL: &str = "full ";

    /// Returns the cases that map each letter by itself.
    pub(super) const fn simple(letters: LetterRules) -> Self {
        LexemeCases { letters, is_full: false }
    }

    pub(super) fn of_collation(collation: Collation) -> Self {
        let is_full = collation.collator.is_some_and(Collator::follows_unicode);
        LexemeCases { letters: LetterRules::of_collation(collation), is_full }
    }

    /// Returns the cases of a session's database.
    pub(crate) fn of_session(session: &dyn Session) -> Self {
        let value = session.setting(Self::SETTING);
        match value.as_deref().and_then(|value| value.strip_prefix(Self::FULL)) {
            Some(letters) => LexemeCases { letters: LetterRules::of_setting_value(Some(letters)), is_full: true },
            None => LexemeCases::simple(LetterRules::of_setting_value(value.as_deref())),
        }
    }

    /// Returns the value of [`LexemeCases::SETTING`]; `None` for the default.
    pub(crate) fn setting_value(self) -> Option<String> {
        let letters = self.letters.setting_value();
        if self.is_full { Some([Self::FULL, letters.unwrap_or_default()].concat()) } else { letters.map(str::to_owned) }
    }

    /// Converts the letters beyond ASCII to lower case. The others may be a part of a query's syntax.
    pub(crate) fn lower_beyond_ascii(self, text: &str) -> String {
        let mut lower = String::with_capacity(text.len());
        for (at, letter) in text.char_indices() {
            let ends_word = || {
                text[..at].ends_with(char::is_alphabetic)
                    && !text[at + letter.len_utf8()..].starts_with(char::is_alphabetic)
            };
            match letter {
                _ if letter.is_ascii() => lower.push(letter),
                'Σ' if self.is_full && ends_word() => lower.push('ς'),
                _ if self.is_full && self.letters != LetterRules::Turkic => lower.extend(letter.to_lowercase()),
                _ => lower.push(self.letters.lower(letter)),
            }
        }
        lower
    }
}
