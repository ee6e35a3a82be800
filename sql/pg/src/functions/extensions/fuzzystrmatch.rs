//! `fuzzystrmatch`: string similarity by edit distance or sound. The metaphone functions fail with 0A000.

use rupg_common::Result;
use rupg_types::Value;

use super::{Extension, int_argument, invalid_parameter_error, text_argument};
use crate::interrupt;

pub(super) const EXTENSION: Extension = Extension {
    name: "fuzzystrmatch",
    version: "1.2",
    comment: "determine similarities and distance between strings",
    script: include_str!("fuzzystrmatch.sql"),
    functions: &[
        ("levenshtein", |_, arguments| levenshtein(arguments, [1; 3], None)),
        ("levenshtein_with_costs", |_, arguments| levenshtein(arguments, edit_costs(arguments), None)),
        ("levenshtein_less_equal", |_, arguments| levenshtein(arguments, [1; 3], Some(int_argument(arguments, 2)))),
        ("levenshtein_less_equal_with_costs", |_, arguments| {
            levenshtein(arguments, edit_costs(arguments), Some(int_argument(arguments, 5)))
        }),
        ("soundex", |_, arguments| Ok(Value::Text(soundex(text_argument(arguments, 0))))),
        ("difference", |_, arguments| {
            let [one, other] = [0, 1].map(|at| soundex(text_argument(arguments, at)));
            let alike = one.bytes().zip(other.bytes()).filter(|(one, other)| one == other).count();
            Ok(Value::Int4(if one.is_empty() && other.is_empty() { CODE as i32 } else { alike as i32 }))
        }),
    ],
    ..Extension::EMPTY
};

/// The maximum length of a `levenshtein` argument, in characters.
const MAX_CHARACTERS: usize = 255;
/// The length of a [`soundex`] code.
const CODE: usize = 4;
/// The Soundex digit of each letter from A to Z; 0 for letters without one.
const DIGITS: &[u8; 26] = b"01230120022455012623010202";

/// Returns the costs of an insertion, a deletion and a substitution.
fn edit_costs(arguments: &[Value]) -> [i32; 3] {
    [2, 3, 4].map(|at| int_argument(arguments, at))
}

/// Returns the Levenshtein distance. A distance above `most` is reported as `most + 1`.
fn levenshtein(arguments: &[Value], [insertion, deletion, substitution]: [i32; 3], most: Option<i32>) -> Result<Value> {
    let [from, to] =
        [0, 1].map(|at| text_argument(arguments, at).chars().take(MAX_CHARACTERS + 1).collect::<Vec<char>>());
    if from.len().max(to.len()) > MAX_CHARACTERS {
        let message = format!("levenshtein argument exceeds maximum length of {MAX_CHARACTERS} characters");
        return Err(invalid_parameter_error(message));
    }

    interrupt::step(from.len() * to.len())?;

    // The cost of turning the current prefix of `from` into each prefix of `to`.
    let mut row: Vec<i32> = (0..=to.len() as i32).map(|count| count.saturating_mul(insertion)).collect();
    for (at, letter) in (1..).zip(&from) {
        let mut diagonal = row[0];
        row[0] = deletion.saturating_mul(at);
        for (column, other) in (1..).zip(&to) {
            let substituted = if letter == other { diagonal } else { diagonal.saturating_add(substitution) };
            diagonal = row[column];
            let deleted = diagonal.saturating_add(deletion);
            let inserted = row[column - 1].saturating_add(insertion);
            row[column] = substituted.min(deleted).min(inserted);
        }
    }

    let distance = row[to.len()];
    Ok(Value::Int4(match most.filter(|most| *most >= 0) {
        Some(most) if distance > most => most.saturating_add(1),
        _ => distance,
    }))
}

/// Returns the Soundex code: the first letter, then digits for later letters that sound unlike their predecessor. Empty
/// if there is no letter.
fn soundex(text: &str) -> String {
    let digit = |letter: u8| if letter.is_ascii_uppercase() { DIGITS[usize::from(letter - b'A')] } else { b'0' };
    let upper = text.to_ascii_uppercase();
    let Some(first) = upper.bytes().position(|letter| letter.is_ascii_uppercase()) else { return String::new() };
    let letters = &upper.as_bytes()[first..];

    let mut code = vec![letters[0]];
    for pair in letters.windows(2) {
        if code.len() == CODE {
            break;
        }
        if pair[1].is_ascii_uppercase() && digit(pair[1]) != digit(pair[0]) && digit(pair[1]) != b'0' {
            code.push(digit(pair[1]));
        }
    }

    code.resize(CODE, b'0');
    String::from_utf8(code).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_as_far_apart_as_in_postgresql() {
        let distance_of = |from: &str, to: &str, costs, most| {
            levenshtein(&[Value::text(from), Value::text(to)], costs, most).unwrap().as_i64().unwrap()
        };
        assert_eq!(distance_of("GUMBO", "GAMBOL", [1; 3], None), 2);
        assert_eq!(distance_of("GUMBO", "GAMBOL", [2, 1, 1], None), 3);
        assert_eq!(distance_of("extensive", "exhaustive", [1; 3], Some(2)), 3);
        assert_eq!(distance_of("extensive", "exhaustive", [1; 3], Some(4)), 4);
        assert_eq!(["Anne", "Andrew", "hello world!", "12"].map(soundex), ["A500", "A536", "H464", ""]);
    }
}
