//! Runs the functions that find all matches of a regular expression on short pieces of a long string.
//!
//! The rupg library spends time on the whole string for each match, and cannot be interrupted. So the string is cut at
//! the ends of matches, which a linear search finds, and the library's results for the pieces are joined.
//!
//! ```text
//!   regexp_replace('a  b c  d', ' +', '_', 'g')      'a  ' ‖ 'b ' ‖ 'c  ' ‖ 'd'   ─►   'a_' ‖ 'b_' ‖ 'c_' ‖ 'd'
//! ```
//!
//! A piece has the same matches as the whole string has there, if the pattern has no anchor or other constraint,
//! matches no empty string, and prefers the longest match (manual, 9.7.3.5). Other patterns get the whole string.

use regex_automata::{Anchored, Input, MatchKind, meta, util::syntax};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Array, Value};

use crate::parse::regex_translation::translate;

/// Below this length in bytes, compiling the matcher costs more than the pieces save.
const MIN_SUBJECT_BYTES: usize = 8 << 10;
/// The library's time for a piece is its length times its matches, and each call has a fixed cost too.
const MATCHES_PER_PIECE: usize = 8;
/// The byte that stands for each non-ASCII character. A translated pattern does not tell those apart.
const NON_ASCII: u8 = 0x80;

/// The kind of a function's result, which says how those of the pieces are joined.
#[derive(Clone, Copy)]
enum ResultKind {
    Text,
    Count,
    MatchRows,
    PartRows,
    PartArray,
}

/// Returns the value, or all rows, of the built-in function with the oid `function`. `library` runs that function.
pub(crate) fn call(
    call: &Call<'_>,
    function: u32,
    arguments: &[Value],
    library: &dyn Fn(&[Value]) -> Result<Vec<Value>>,
) -> Result<Vec<Value>> {
    let Some((result_kind, matcher, subject)) = plan(function, arguments) else { return library(arguments) };

    let mut piece_arguments = vec![Value::Null];
    piece_arguments.extend_from_slice(&arguments[1..]);
    let bytes = Vec::from_iter(subject.chars().map(|letter| if letter.is_ascii() { letter as u8 } else { NON_ASCII }));

    let mut values = Vec::new();
    let mut rest = subject;
    let mut start = 0;
    loop {
        call.session.interrupted()?;
        let char_count = matcher.piece_len(&bytes[start..]);
        let border = char_count.and_then(|count| rest.char_indices().nth(count)).map_or(rest.len(), |(at, _)| at);
        let (piece, later) = rest.split_at(border);

        piece_arguments[0] = Value::text(piece);
        append(result_kind, &mut values, library(&piece_arguments)?)?;
        let Some(char_count) = char_count else { break };

        // The piece ends with a separator, so its last part is empty, and goes on in the next piece.
        if matches!(result_kind, ResultKind::PartRows | ResultKind::PartArray) {
            values.pop();
        }
        rest = later;
        start += char_count;
    }

    if matches!(result_kind, ResultKind::PartArray) {
        return Ok(vec![Value::Array(Box::new(Array::one(values.into_iter().map(Some).collect())))]);
    }
    Ok(values)
}

/// Returns the kind of result, the matcher and the string of a call that can run in pieces.
fn plan(function: u32, arguments: &[Value]) -> Option<(ResultKind, LeftmostLongestMatcher, &str)> {
    let [Value::Text(subject), Value::Text(pattern), options @ ..] = arguments else { return None };
    if subject.len() < MIN_SUBJECT_BYTES {
        return None;
    }

    let (result_kind, flags) = match (function, options) {
        // `regexp_replace` and `regexp_matches`.
        (2285, [Value::Text(_), Value::Text(flags)]) if flags.contains('g') => (ResultKind::Text, flags.as_str()),
        (2764, [Value::Text(flags)]) if flags.contains('g') => (ResultKind::MatchRows, flags.as_str()),
        // `regexp_count`.
        (6254, []) => (ResultKind::Count, ""),
        (6256, [Value::Int4(1), Value::Text(flags)]) => (ResultKind::Count, flags.as_str()),
        // `regexp_split_to_table` and `regexp_split_to_array`.
        (2765, []) => (ResultKind::PartRows, ""),
        (2766, [Value::Text(flags)]) => (ResultKind::PartRows, flags.as_str()),
        (2767, []) => (ResultKind::PartArray, ""),
        (2768, [Value::Text(flags)]) => (ResultKind::PartArray, flags.as_str()),
        _ => return None,
    };
    Some((result_kind, LeftmostLongestMatcher::new(pattern, flags)?, subject.as_str()))
}

/// Adds the library's result for one piece to the `values` of the pieces before it. An array adds its elements.
fn append(result_kind: ResultKind, values: &mut Vec<Value>, piece_values: Vec<Value>) -> Result<()> {
    for value in piece_values {
        match (result_kind, values.last_mut(), value) {
            (ResultKind::Text, Some(Value::Text(text)), Value::Text(more)) => text.push_str(&more),
            (ResultKind::Count, Some(Value::Int4(count)), Value::Int4(more)) => *count += more,
            (ResultKind::PartArray, _, Value::Array(parts)) => values.extend(parts.values.into_iter().flatten()),
            (ResultKind::Text | ResultKind::Count, None, value)
            | (ResultKind::MatchRows | ResultKind::PartRows, _, value) => {
                values.push(value);
            }
            _ => return Err(Error::internal("a function of regular expressions returned another type")),
        }
    }
    Ok(())
}

/// Finds the matches that PostgreSQL finds: the one that starts first, and the longest of those.
struct LeftmostLongestMatcher {
    leftmost: meta::Regex,
    longest: meta::Regex,
}

impl LeftmostLongestMatcher {
    /// Returns `None` for a pattern or flags with which a piece may have other matches than the whole string.
    fn new(pattern: &str, flags: &str) -> Option<Self> {
        let may_be_non_greedy = ["*?", "+?", "??", "}?"].into_iter().any(|quantifier| pattern.contains(quantifier));
        if may_be_non_greedy || !flags.chars().all(|flag| matches!(flag, 'g' | 'i')) {
            return None;
        }

        let translation = translate(pattern)?;
        if translation.replace("[^", "[").contains(['^', '$']) {
            return None;
        }

        let syntax = syntax::Config::new().unicode(false).utf8(false).dot_matches_new_line(true);
        let syntax = syntax.case_insensitive(flags.contains('i'));
        let compile = |kind: MatchKind| {
            let config = meta::Config::new().match_kind(kind).utf8_empty(false);
            meta::Regex::builder().syntax(syntax).configure(config).build(&translation).ok()
        };

        let leftmost = compile(MatchKind::LeftmostFirst)?;
        if leftmost.is_match("") {
            return None;
        }
        Some(LeftmostLongestMatcher { leftmost, longest: compile(MatchKind::All)? })
    }

    /// Returns the end of the first [`MATCHES_PER_PIECE`] matches in `text`, or `None` if it has fewer.
    fn piece_len(&self, text: &[u8]) -> Option<usize> {
        let mut end = 0;
        for _ in 0..MATCHES_PER_PIECE {
            let start = self.leftmost.search(&Input::new(text).range(end..))?.start();
            end = self.longest.search_half(&Input::new(text).range(start..).anchored(Anchored::Yes))?.offset();
        }
        Some(end)
    }
}
