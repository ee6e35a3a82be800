//! The flags of a regular expression (manual, table 9.24).

use crate::Locale;

/// The syntax of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavor {
    Advanced,
    Extended,
    Basic,
    Literal,
}

/// How a pattern is read and matched, unless it begins with options of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub(crate) locale: Locale,
    pub(crate) flavor: Flavor,
    pub(crate) ignores_case: bool,
    /// White space and comments in the pattern are ignored.
    pub(crate) is_expanded: bool,
    /// `.` and `[^…]` do not match a newline.
    pub(crate) stops_at_newline: bool,
    /// `^` and `$` also match next to a newline.
    pub(crate) anchors_at_newline: bool,
}

impl Options {
    /// Returns the options without any flag.
    pub const fn new(locale: Locale) -> Self {
        Options {
            locale,
            flavor: Flavor::Advanced,
            ignores_case: false,
            is_expanded: false,
            stops_at_newline: false,
            anchors_at_newline: false,
        }
    }

    /// Applies the flag `i`.
    pub const fn ignoring_case(self) -> Self {
        Options { ignores_case: true, ..self }
    }

    /// Applies a letter of a function's argument `flags`. Returns `None` for an unknown one, and for `g`.
    pub fn with_flag(self, letter: char) -> Option<Self> {
        // PostgreSQL's functions read `e` as `b`, whatever its manual says.
        self.with_embedded(if letter == 'e' { 'b' } else { letter })
    }

    /// Applies a letter of a leading `(?…)`.
    pub(crate) fn with_embedded(self, letter: char) -> Option<Self> {
        let newlines = |stops_at_newline, anchors_at_newline| Options { stops_at_newline, anchors_at_newline, ..self };
        Some(match letter {
            'b' => Options { flavor: Flavor::Basic, ..self },
            'e' => Options { flavor: Flavor::Extended, ..self },
            'q' => Options { flavor: Flavor::Literal, ..self },
            'c' | 'i' => Options { ignores_case: letter == 'i', ..self },
            't' | 'x' => Options { is_expanded: letter == 'x', ..self },
            'm' | 'n' => newlines(true, true),
            'p' => newlines(true, false),
            's' => newlines(false, false),
            'w' => newlines(false, true),
            _ => return None,
        })
    }
}
