//! `pg_trgm`: text similarity, measured by the trigrams that two texts share.
//!
//! A word is a run of letters and digits, lower-cased and padded with two leading spaces and one trailing space.
//! Its trigrams are all its three-character substrings: `cat` has `  c`, ` ca`, `cat` and `at `.

use std::collections::{BTreeMap, BTreeSet};

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_types::{Array, Value};

use super::{Extension, text_argument};
use crate::{collation::LetterRules, interrupt, parse::parsed::not_yet};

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
        ("show_trgm", show_trigrams),
        ("similarity", |call, arguments| Ok(Value::Float4(similarity(letter_rules(call), arguments)?))),
        ("similarity_dist", |call, arguments| Ok(Value::Float4(1.0 - similarity(letter_rules(call), arguments)?))),
        ("similarity_op", |call, arguments| {
            Ok(Value::Bool(similarity(letter_rules(call), arguments)? >= threshold(call, SIMILARITY)?))
        }),
        ("word_similarity", |call, arguments| {
            Ok(Value::Float4(word_similarity(letter_rules(call), arguments, false, false)?))
        }),
        ("word_similarity_dist_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, false, false)?))
        }),
        ("word_similarity_dist_commutator_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, false, true)?))
        }),
        ("word_similarity_op", |call, arguments| {
            Ok(Value::Bool(word_similarity(letter_rules(call), arguments, false, false)? >= threshold(call, WORD)?))
        }),
        ("word_similarity_commutator_op", |call, arguments| {
            Ok(Value::Bool(word_similarity(letter_rules(call), arguments, false, true)? >= threshold(call, WORD)?))
        }),
        ("strict_word_similarity", |call, arguments| {
            Ok(Value::Float4(word_similarity(letter_rules(call), arguments, true, false)?))
        }),
        ("strict_word_similarity_dist_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, true, false)?))
        }),
        ("strict_word_similarity_dist_commutator_op", |call, arguments| {
            Ok(Value::Float4(1.0 - word_similarity(letter_rules(call), arguments, true, true)?))
        }),
        ("strict_word_similarity_op", |call, arguments| {
            Ok(Value::Bool(
                word_similarity(letter_rules(call), arguments, true, false)? >= threshold(call, STRICT_WORD)?,
            ))
        }),
        ("strict_word_similarity_commutator_op", |call, arguments| {
            Ok(Value::Bool(
                word_similarity(letter_rules(call), arguments, true, true)? >= threshold(call, STRICT_WORD)?,
            ))
        }),
    ],
    settings: &[(SIMILARITY, "0.3"), (WORD, "0.6"), (STRICT_WORD, "0.5")],
    ..Extension::EMPTY
};

/// A trigram as PostgreSQL stores it: its bytes, or a three-byte hash if it has multi-byte characters.
type Trigram = [u8; 3];

/// The steps that it takes to compute a trigram and to find it in a set.
const STEPS_PER_TRIGRAM: usize = 8;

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
    threshold.ok_or_else(|| pg_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"{name}\""))
}

/// Hands the trigrams of a text to `take` in order, including duplicates.
fn each_trigram(text: &str, rules: LetterRules, mut take: impl FnMut(PositionedTrigram) -> Result<()>) -> Result<()> {
    const BEFORE_WORD: [char; 2] = [' '; 2];

    let mut previous = BEFORE_WORD;
    for sign in text.chars().chain([' ']) {
        interrupt::step(STEPS_PER_TRIGRAM)?;
        let letter = rules.lower(sign);
        let is_letter = letter.is_alphanumeric() && (letter.is_ascii() || rules != LetterRules::Ascii);
        let starts_word = previous == BEFORE_WORD;
        if is_letter || !starts_word {
            let trigram = trigram([previous[0], previous[1], if is_letter { letter } else { ' ' }]);
            take(PositionedTrigram { trigram, starts_word, ends_word: !is_letter })?;
        }
        previous = if is_letter { [previous[1], letter] } else { BEFORE_WORD };
    }
    Ok(())
}

fn trigram(letters: [char; 3]) -> Trigram {
    if letters.iter().all(char::is_ascii) {
        return letters.map(|letter| letter as u8);
    }
    let [first, second, third, _] = legacy_crc32(String::from_iter(letters).as_bytes()).to_le_bytes();
    [first, second, third]
}

/// PostgreSQL's legacy CRC-32 (before 9.5), which `pg_trgm` still uses: it combines the table of the reflected
/// polynomial with shifts in the opposite direction.
fn legacy_crc32(bytes: &[u8]) -> u32 {
    const REFLECTED: u32 = 0xEDB8_8320;
    let entry = |index: u32| (0..8).fold(index, |crc, _| if crc & 1 == 1 { (crc >> 1) ^ REFLECTED } else { crc >> 1 });
    !bytes.iter().fold(u32::MAX, |crc, byte| entry((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8))
}

/// Returns the distinct trigrams of a text, sorted as signed bytes like in PostgreSQL.
fn trigram_set(text: &str, rules: LetterRules) -> Result<BTreeSet<[i8; 3]>> {
    let mut trigrams = BTreeSet::new();
    each_trigram(text, rules, |placed| {
        trigrams.insert(placed.trigram.map(u8::cast_signed));
        Ok(())
    })?;
    Ok(trigrams)
}

/// Returns the distinct trigrams of a text as the terms of an index. Fails only if the statement is interrupted.
pub(crate) fn index_terms(text: &str, rules: LetterRules) -> Result<BTreeSet<Vec<u8>>> {
    let trigrams = trigram_set(text, rules)?;
    interrupt::allocate(trigrams.len() * 3 * size_of::<Vec<u8>>())?;
    Ok(trigrams.into_iter().map(|trigram| trigram.map(i8::cast_unsigned).to_vec()).collect())
}

fn show_trigrams(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let trigrams = trigram_set(text_argument(arguments, 0), letter_rules(call))?;
    interrupt::allocate(trigrams.len() * 2 * size_of::<Value>())?;
    let text = |trigram| interrupt::step(STEPS_PER_TRIGRAM).map(|()| Some(Value::Text(format_trigram(trigram))));
    Ok(Value::Array(Box::new(Array::one(trigrams.into_iter().map(text).collect::<Result<_>>()?))))
}

/// Formats a trigram for `show_trgm`: as text if it is printable, otherwise in hexadecimal.
fn format_trigram(trigram: [i8; 3]) -> String {
    let bytes = trigram.map(|byte| byte as u8);
    let is_printable = bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b' ');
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

fn similarity(rules: LetterRules, arguments: &[Value]) -> Result<f32> {
    let one = trigram_set(text_argument(arguments, 0), rules)?;
    let other = trigram_set(text_argument(arguments, 1), rules)?;
    Ok(jaccard_index(one.intersection(&other).count(), one.len(), other.len()))
}

/// Returns the greatest similarity between the first argument and any part of the second. With `strict`, the part must
/// consist of whole words. `swapped` exchanges the two arguments.
fn word_similarity(rules: LetterRules, arguments: &[Value], strict: bool, swapped: bool) -> Result<f32> {
    let (word, text) = if swapped {
        (text_argument(arguments, 1), text_argument(arguments, 0))
    } else {
        (text_argument(arguments, 0), text_argument(arguments, 1))
    };
    TrigramWindow::new(&trigram_set(word, rules)?, text, rules, strict)?.max_similarity()
}

/// One occurrence of a trigram in the text that is searched.
#[derive(Clone, Copy)]
struct Occurrence {
    /// The number of the trigram among the distinct ones of the text.
    id: u32,
    is_in_word: bool,
    starts_word: bool,
    ends_word: bool,
}

/// A sliding window over a text's trigrams, which finds the part most similar to a searched word, as PostgreSQL does.
/// The window's end advances one trigram at a time. Its start advances whenever that increases the similarity.
struct TrigramWindow {
    /// The number of distinct trigrams in the searched word.
    word_trigrams: usize,
    text: Vec<Occurrence>,
    strict: bool,
    /// The position of the window's first trigram. `None` while the window is still empty.
    start: Option<usize>,
    /// For each [`Occurrence::id`], the position of its last occurrence in the sliding window, or `None` if it is not in
    /// the window.
    last_positions: Vec<Option<usize>>,
    /// The number of distinct trigrams in the window, and how many of them also occur in the searched word.
    counts: (usize, usize),
}

impl TrigramWindow {
    fn new(word: &BTreeSet<[i8; 3]>, text: &str, rules: LetterRules, strict: bool) -> Result<Self> {
        // Each character ends at most one trigram, and so does the end of the text.
        let capacity = text.chars().count() + 1;
        interrupt::allocate(capacity * size_of::<Occurrence>())?;
        let mut occurrences = Vec::with_capacity(capacity);
        let mut ids = BTreeMap::new();
        each_trigram(text, rules, |PositionedTrigram { trigram, starts_word, ends_word }| {
            let next_id = ids.len() as u32;
            let (id, is_in_word) =
                *ids.entry(trigram).or_insert_with(|| (next_id, word.contains(&trigram.map(u8::cast_signed))));
            occurrences.push(Occurrence { id, is_in_word, starts_word, ends_word });
            Ok(())
        })?;

        interrupt::allocate(ids.len() * size_of::<Option<usize>>())?;
        Ok(TrigramWindow {
            word_trigrams: word.len(),
            text: occurrences,
            strict,
            start: strict.then_some(0),
            last_positions: vec![None; ids.len()],
            counts: (0, 0),
        })
    }

    fn max_similarity(mut self) -> Result<f32> {
        let mut greatest = 0.0f32;
        for end in 0..self.text.len() {
            interrupt::step(1)?;
            let is_in_word = self.text[end].is_in_word;
            if self.start.is_some() || is_in_word {
                let last = &mut self.last_positions[self.text[end].id as usize];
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
                greatest = greatest.max(self.shrink(end)?);
            }
        }
        Ok(greatest)
    }

    /// Advances the start of the sliding window, whose last trigram is at position `end`, to where the window is most
    /// similar to the searched word. Returns that similarity.
    fn shrink(&mut self, end: usize) -> Result<f32> {
        let before = self.start.unwrap_or_default();
        let similarity_of = |(all, common): (usize, usize)| jaccard_index(common, self.word_trigrams, all);
        let mut counts = self.counts;
        let mut best = (similarity_of(self.counts), before, self.counts);

        for begin in before..=end {
            interrupt::step(1)?;
            if !self.strict || self.text[begin].starts_word {
                let similarity = similarity_of(counts);
                if similarity > best.0 {
                    best = (similarity, begin, counts);
                }
            }

            if self.last_positions[self.text[begin].id as usize] == Some(begin) {
                counts.0 -= 1;
                counts.1 -= usize::from(self.text[begin].is_in_word);
            }
        }

        let (similarity, begin, counts) = best;
        for left in before..begin {
            let last = &mut self.last_positions[self.text[left].id as usize];
            if *last == Some(left) {
                *last = None;
            }
        }
        self.start = Some(begin);
        self.counts = counts;
        Ok(similarity)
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
            .map(Result::unwrap)
        };

        assert_eq!(similarity_of("word", "two words"), [0.363_636_37, 0.8, 0.571_428_6]);
        assert_eq!(similarity_of("", "a"), [0.0; 3]);
        let texts: Vec<String> =
            trigram_set("Cat 9é", LetterRules::Unicode).unwrap().into_iter().map(format_trigram).collect();
        assert_eq!(texts, ["0xb8ca58", "0xcc9b12", "  9", "  c", " ca", "at ", "cat"]);
        assert_eq!(format_trigram([0x53, 0x75, 0x23]), "0x537523");
        assert_eq!(similarity_of("жук", "жуки бегут")[1], 0.75);
    }
}
