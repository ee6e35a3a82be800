//! The cases and classes of letters for `citext`, text search and `pg_trgm`, which follow the database's locale and not
//! the collation of their input.

use rupg_func::Session;

use super::{Collation, CollationDefinition};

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
        let name = session.setting(Self::SETTING);
        [LetterRules::Ascii, LetterRules::Turkic]
            .into_iter()
            .find(|candidate| candidate.setting_value() == name.as_deref())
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
