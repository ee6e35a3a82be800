//! `pg_trgm`: text similarity, measured by the trigrams that two texts share.
//!
//! A word is a run of letters and digits, lower-cased and padded with two leading spaces and one trailing space.
//! Its trigrams are all its three-character substrings: `cat` has `  c`, ` ca`, `cat` and `at `.

use std::collections::BTreeSet;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Session};
use rupg_types::{Array, Value};

use super::{Extension, text_argument};
use crate::{collation::LetterRules, parse::parsed::not_yet};

pub(crate) const SIMILARITY: &str = "pg_trgm.similarity_threshold";
pub(crate) const WORD: &str = "pg_trgm.word_similarity_threshold";
pub(crate) const STRICT_WORD: &str = "pg_trgm.strict_word_similarity_threshold";

pub(super) const EXTENSION: Extension = Extension {
    name: "pg_trgm",
    version: "1.6",
    comment: "text similarity measurement and index searching based on trigrams",
    script: include_str!("pg_trgm.sql"),
    functions: &[
        ("set_limit", |_, _| Err(not_yet("set_limit").with_hint(format!("SET {SIMILARITY} does the same.")))),
        ("show_limit", |call, _| threshold(call, SIMILARITY).map(Value::Float4)),
        ("show_trgm", |call, arguments| {
            let texts: Vec<Option<Value>> = trigram_set(text_argument(arguments, 0), letter_rules(call))
                .into_iter()
                .map(|one| Some(Value::Text(format_trigram(one))))
                .collect();
            Ok(Value::Array(Box::new(Array::one(texts))))
        }),
        ("similarity", |call, arguments| Ok(Value::Float4(similarity(letter_rules(call), arguments)))),
        ("similarity_dist", |call, arguments| Ok(Value::Float4(1.0 - similarity(letter_rules(call), arguments)))),
        ("similarity_op", |call, arguments| {
            Ok(Value::Bool(similarity(letter_rules(call), arguments) >= threshold(call, SIMILARITY)?))
        }),
        ("word_similarity", |call, arguments| {
            Ok(Value::Float4(word_similarity(letter_rules(call), arguments, false, false)))
        }),
        ("word_similarity_dist_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, false, false)))
        }),
        ("word_similarity_dist_commutator_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, false, true)))
        }),
        ("word_similarity_op", |call, arguments| {
            Ok(Value::Bool(word_similarity(letter_rules(call), arguments, false, false) >= threshold(call, WORD)?))
        }),
        ("word_similarity_commutator_op", |call, arguments| {
            Ok(Value::Bool(word_similarity(letter_rules(call), arguments, false, true) >= threshold(call, WORD)?))
        }),
        ("strict_word_similarity", |call, arguments| {
            Ok(Value::Float4(word_similarity(letter_rules(call), arguments, true, false)))
        }),
        ("strict_word_similarity_dist_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, true, false)))
        }),
        ("strict_word_similarity_dist_commutator_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, true, true)))
        }),
        ("strict_word_similarity_op", |call, arguments| {
            Ok(Value::Bool(
                word_similarity(letter_rules(call), arguments, true, false) >= threshold(call, STRICT_WORD)?,
            ))
        }),
        ("strict_word_similarity_commutator_op", |call, arguments| {
            Ok(Value::Bool(word_similarity(letter_rules(call), arguments, true, true) >= threshold(call, STRICT_WORD)?))
        }),
    ],
    settings: &[(SIMILARITY, "0.3"), (WORD, "0.6"), (STRICT_WORD, "0.5")],
    ..Extension::EMPTY
};

/// A trigram as PostgreSQL stores it: its bytes, or a three-byte hash if it has multi-byte characters.
type Trigram = [u8; 3];

/// One occurrence of a trigram in a text.
struct PositionedTrigram {
    trigram: Trigram,
    /// The trigram is the first of a word.
    starts_word: bool,
    /// The trigram is the last of a word.
    ends_word: bool,
}

fn letter_rules(call: &Call<'_>) -> LetterRules {
    LetterRules::of_session(call.session)
}

fn threshold(call: &Call<'_>, name: &str) -> Result<f32> {
    session_threshold(call.session, name)
}

/// Returns the value of one of the extension's settings in a session.
pub(crate) fn session_threshold(session: &dyn Session, name: &str) -> Result<f32> {
    let setting = session.setting(name);
    let threshold = setting.as_deref().or_else(|| super::default_setting(name)).and_then(|text| text.parse().ok());
    threshold
        .ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\"")))
}

/// Returns the trigrams of a text in order, including duplicates.
fn positioned_trigrams(text: &str, rules: LetterRules) -> Vec<PositionedTrigram> {
    let lower = rules.fold(text);
    let is_letter = |letter: char| letter.is_alphanumeric() && (letter.is_ascii() || rules != LetterRules::Ascii);

    let mut trigrams = Vec::new();
    for word in lower.split(|letter: char| !is_letter(letter)).filter(|word| !word.is_empty()) {
        let padded: Vec<char> = "  ".chars().chain(word.chars()).chain([' ']).collect();
        let begin = trigrams.len();
        let count = padded.len() - 2;
        let positioned = |(at, letters): (usize, &[char])| PositionedTrigram {
            trigram: trigram(letters),
            starts_word: at == 0,
            ends_word: at + 1 == count,
        };
        trigrams.extend(padded.windows(3).enumerate().map(positioned));
        debug_assert_eq!(trigrams.len(), begin + count);
    }
    trigrams
}

fn trigram(letters: &[char]) -> Trigram {
    let bytes: String = letters.iter().collect();
    <[u8; 3]>::try_from(bytes.as_bytes()).unwrap_or_else(|_| {
        let hash = legacy_crc32(bytes.as_bytes()).to_le_bytes();
        [hash[0], hash[1], hash[2]]
    })
}

/// PostgreSQL's legacy CRC-32 (before 9.5), which `pg_trgm` still uses: it combines the table of the reflected
/// polynomial with shifts in the opposite direction.
fn legacy_crc32(bytes: &[u8]) -> u32 {
    const REFLECTED: u32 = 0xEDB8_8320;
    let entry = |index: u32| (0..8).fold(index, |crc, _| if crc & 1 == 1 { (crc >> 1) ^ REFLECTED } else { crc >> 1 });
    !bytes.iter().fold(u32::MAX, |crc, byte| entry((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8))
}

/// Returns the distinct trigrams of a text, sorted as signed bytes like in PostgreSQL.
fn trigram_set(text: &str, rules: LetterRules) -> BTreeSet<[i8; 3]> {
    positioned_trigrams(text, rules).into_iter().map(|placed| placed.trigram.map(|byte| byte as i8)).collect()
}

/// Returns the distinct trigrams of a text as the terms of an index.
pub(crate) fn index_terms(text: &str, rules: LetterRules) -> BTreeSet<Vec<u8>> {
    positioned_trigrams(text, rules).into_iter().map(|placed| placed.trigram.to_vec()).collect()
}

/// Formats a trigram for `show_trgm`: as text if it is printable, otherwise in hexadecimal.
fn format_trigram(trigram: [i8; 3]) -> String {
    let bytes = trigram.map(|byte| byte as u8);
    let is_printable = bytes.iter().all(|byte| byte.is_ascii_graphic() || *byte == b' ');
    if is_printable {
        bytes.iter().map(|byte| char::from(*byte)).collect()
    } else {
        format!("0x{:02x}{:02x}{:02x}", bytes[0], bytes[1], bytes[2])
    }
}

/// Returns the similarity of two trigram sets: the size of their intersection divided by that of their union.
pub(crate) fn jaccard_index(common: usize, one: usize, other: usize) -> f32 {
    if one == 0 || other == 0 { 0.0 } else { common as f32 / (one + other - common) as f32 }
}

fn similarity(rules: LetterRules, arguments: &[Value]) -> f32 {
    let [one, other] = [0, 1].map(|at| trigram_set(text_argument(arguments, at), rules));
    jaccard_index(one.intersection(&other).count(), one.len(), other.len())
}

/// Returns the greatest similarity between the first argument and any part of the second. With `strict`, the part must
/// consist of whole words. `swapped` exchanges the two arguments.
fn word_similarity(rules: LetterRules, arguments: &[Value], strict: bool, swapped: bool) -> f32 {
    let (word, text) = if swapped {
        (text_argument(arguments, 1), text_argument(arguments, 0))
    } else {
        (text_argument(arguments, 0), text_argument(arguments, 1))
    };
    let word: BTreeSet<Trigram> = positioned_trigrams(word, rules).into_iter().map(|placed| placed.trigram).collect();
    TrigramWindow::new(&word, &positioned_trigrams(text, rules), strict).max_similarity()
}

/// A sliding window over a text's trigrams, which finds the part most similar to a searched word, as PostgreSQL does.
/// The window's end advances one trigram at a time. Its start advances whenever that increases the similarity.
struct TrigramWindow<'a> {
    word: &'a BTreeSet<Trigram>,
    text: &'a [PositionedTrigram],
    strict: bool,
    /// The position of the window's first trigram. `None` while the window is still empty.
    start: Option<usize>,
    /// For each distinct trigram, the position of its last occurrence in the sliding window, or `None` if it is not in
    /// the window. Indexed by the trigram's number from `trigram_ids`.
    last_positions: Vec<Option<usize>>,
    /// Maps each position in the text to a number that identifies the trigram there, namely the position of that
    /// trigram's first occurrence.
    trigram_ids: Vec<usize>,
    /// The number of distinct trigrams in the window, and how many of them also occur in the searched word.
    counts: (usize, usize),
}

impl<'a> TrigramWindow<'a> {
    fn new(word: &'a BTreeSet<Trigram>, text: &'a [PositionedTrigram], strict: bool) -> Self {
        let first = |placed: &PositionedTrigram| {
            text.iter().position(|other| other.trigram == placed.trigram).unwrap_or_default()
        };
        TrigramWindow {
            word,
            text,
            strict,
            start: strict.then_some(0),
            last_positions: vec![None; text.len()],
            trigram_ids: text.iter().map(first).collect(),
            counts: (0, 0),
        }
    }

    fn is_in_word(&self, at: usize) -> bool {
        self.word.contains(&self.text[at].trigram)
    }

    fn max_similarity(mut self) -> f32 {
        let mut greatest = 0.0f32;
        for end in 0..self.text.len() {
            let is_in_word = self.is_in_word(end);
            if self.start.is_some() || is_in_word {
                let last = &mut self.last_positions[self.trigram_ids[end]];
                if last.is_none() {
                    self.counts.0 += 1;
                    self.counts.1 += usize::from(is_in_word);
                }
                *last = Some(end);
            }

            let may_end_here = if self.strict { self.text[end].ends_word } else { is_in_word };
            if may_end_here {
                if self.start.is_none() {
                    self.start = Some(end);
                    self.counts.0 = 1;
                }
                greatest = greatest.max(self.shrink(end));
            }
        }
        greatest
    }

    /// Advances the start of the sliding window, whose last trigram is at position `end`, to where the window is most
    /// similar to the searched word. Returns that similarity.
    fn shrink(&mut self, end: usize) -> f32 {
        let before = self.start.unwrap_or_default();
        let similarity_of = |(all, common): (usize, usize)| jaccard_index(common, self.word.len(), all);
        let mut counts = self.counts;
        let mut best = (similarity_of(self.counts), before, self.counts);

        for begin in before..=end {
            if !self.strict || self.text[begin].starts_word {
                let similarity = similarity_of(counts);
                if similarity > best.0 {
                    best = (similarity, begin, counts);
                }
            }

            if self.last_positions[self.trigram_ids[begin]] == Some(begin) {
                counts.0 -= 1;
                counts.1 -= usize::from(self.is_in_word(begin));
            }
        }

        let (similarity, begin, counts) = best;
        for left in before..begin {
            let last = &mut self.last_positions[self.trigram_ids[left]];
            if *last == Some(left) {
                *last = None;
            }
        }
        self.start = Some(begin);
        self.counts = counts;
        similarity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_as_alike_as_in_postgresql() {
        let similarity_of = |one: &str, other: &str| {
            let arguments = [Value::text(one), Value::text(other)];
            let rules = LetterRules::Unicode;
            [
                similarity(rules, &arguments),
                word_similarity(rules, &arguments, false, false),
                word_similarity(rules, &arguments, true, false),
            ]
        };

        assert_eq!(similarity_of("word", "two words"), [0.363_636_37, 0.8, 0.571_428_6]);
        assert_eq!(similarity_of("", "a"), [0.0; 3]);
        let texts: Vec<String> = trigram_set("Cat 9é", LetterRules::Unicode).into_iter().map(format_trigram).collect();
        assert_eq!(texts, ["0xb8ca58", "0xcc9b12", "  9", "  c", " ca", "at ", "cat"]);
        assert_eq!(similarity_of("жук", "жуки бегут")[1], 0.75);
    }
}
