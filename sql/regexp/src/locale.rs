//! The classes and the cases of characters, which depend on the collation.

use std::sync::OnceLock;

use regex_syntax::hir::{self, ClassUnicodeRange, HirKind};

/// The rules for the classes and the cases of characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locale {
    /// Only ASCII characters have a case or a class, as under "C".
    Ascii,
    /// The rules of the C library's `C.UTF-8`, and of most of its other locales.
    Libc,
    /// The rules of PostgreSQL's builtin `C.UTF-8`.
    Builtin,
    /// ICU's rules, which follow the general categories of Unicode.
    Icu,
}

/// A class of characters whose members depend on the [`Locale`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Alnum,
    Alpha,
    Digit,
    Graph,
    Lower,
    Print,
    Punct,
    Space,
    Upper,
    Word,
}

/// A set of [`Class`]es, with one bit for each.
pub(crate) type Classes = u16;

/// Each class, with its members for the C library, for the builtin locale and for ICU.
const CLASSES: [(Class, [&str; 3]); 10] = [
    (Class::Alnum, [r"[\p{Alpha}\p{Nd}]", r"[\p{Alpha}0-9]", r"[\p{L}\p{Nd}]"]),
    (Class::Alpha, [r"[\p{Alpha}\p{Nd}--0-9]", r"\p{Alpha}", r"\p{L}"]),
    (Class::Digit, ["[0-9]", "[0-9]", r"\p{Nd}"]),
    (Class::Graph, [r"[[^\p{Cc}\p{Cn}\p{Z}]\xa0\u2007\u202f]", r"[^\p{Cc}\p{Cn}\p{Z}]", r"[^\p{Cc}\p{Cf}\p{Cn}\p{Z}]"]),
    (Class::Lower, [r"[\p{Lowercase}ǅǈǋǲ]", r"\p{Lowercase}", r"\p{Ll}"]),
    (Class::Print, [r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]", r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]", r"\P{C}"]),
    (Class::Punct, [r"[[^\p{Cc}\p{Cn}\p{Z}\p{Alpha}\p{Nd}]\xa0\u2007\u202f]", r"[\p{P}\p{S}--\p{Alpha}]", r"\p{P}"]),
    (Class::Space, [r"[\p{Z}\t-\r--\xa0\u2007\u202f]", r"[\p{Z}\t-\r\x85]", r"[\p{Z}\t-\r\x1c-\x1f\x85]"]),
    (Class::Upper, [r"[\p{Uppercase}\p{Lt}]", r"\p{Uppercase}", r"\p{Lu}"]),
    (Class::Word, [r"[\p{Alpha}\p{Nd}_]", r"[\p{Alpha}0-9_]", r"[\p{L}\p{Nd}_]"]),
];

/// No character above this one has a case.
pub(crate) const LAST_CASED: u32 = 0x1e943;

impl Class {
    pub const fn bit(self) -> Classes {
        1 << self as u16
    }

    /// Returns the members by a column of [`CLASSES`].
    fn ranges(self, column: usize) -> &'static [ClassUnicodeRange] {
        static RANGES: [[OnceLock<Vec<ClassUnicodeRange>>; 3]; CLASSES.len()] =
            [const { [const { OnceLock::new() }; 3] }; CLASSES.len()];

        let members = CLASSES[self as usize].1[column];
        RANGES[self as usize][column].get_or_init(|| match regex_syntax::parse(members).map(hir::Hir::into_kind) {
            Ok(HirKind::Class(hir::Class::Unicode(class))) => class.ranges().to_vec(),
            _ => unreachable!("{members} is a class of Unicode"),
        })
    }
}

impl Locale {
    pub(crate) fn is_in(self, class: Class, letter: char) -> bool {
        let column = match self {
            Locale::Ascii if !letter.is_ascii() => return false,
            Locale::Ascii | Locale::Libc => 0,
            Locale::Builtin => 1,
            Locale::Icu => 2,
        };
        let ranges = class.ranges(column);
        ranges.get(ranges.partition_point(|range| range.end() < letter)).is_some_and(|range| range.start() <= letter)
    }

    /// Returns those of the `wanted` classes that contain a character.
    pub(crate) fn classes_of(self, letter: char, wanted: Classes) -> Classes {
        let classes = CLASSES.iter().map(|(class, _)| *class).filter(|class| wanted & class.bit() != 0);
        classes.filter(|class| self.is_in(*class, letter)).map(Class::bit).sum()
    }

    /// Converts a character to lower case: to one character, regardless of its context.
    pub(crate) fn lower(self, letter: char) -> char {
        if self == Locale::Ascii || letter.is_ascii() {
            return letter.to_ascii_lowercase();
        }
        letter.to_lowercase().next().unwrap_or(letter)
    }

    /// Converts a character to upper case, if that is one character.
    pub(crate) fn upper(self, letter: char) -> char {
        if self == Locale::Ascii || letter.is_ascii() {
            return letter.to_ascii_uppercase();
        }
        let mut upper = letter.to_uppercase();
        upper.next().filter(|_| upper.next().is_none()).unwrap_or(letter)
    }

    /// Returns the lower and the upper case of a code, which need not be that of a character.
    pub(crate) fn cases(self, code: u32) -> [u32; 2] {
        char::from_u32(code).map_or([code; 2], |letter| [self.lower(letter).into(), self.upper(letter).into()])
    }
}
