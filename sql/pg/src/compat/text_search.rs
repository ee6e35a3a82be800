//! Text search under `LC_CTYPE` "C.UTF-8". The rupg library's parser treats every non-ASCII character as a letter
//! without case.
//!
//! So texts are folded first: letters to lower case, and punctuation to a separator. The original characters are
//! restored in a headline afterwards.

use std::collections::BTreeMap;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Record, Value, oid, unicode::zero_width};

/// A character that separates words and has no meaning in a query, a URL or JSON.
const SEPARATOR: char = '\x7f';
/// To find a word of a `ts_headline` result in the original document, the neighbouring words and separators are
/// compared too. This is the maximum number compared on each side.
const CONTEXT_PIECES: usize = 8;
/// The maximum number of occurrences of a word that are tried when matching a `ts_headline` result to the document.
const MAX_CANDIDATES: usize = 256;

/// The kind of text that a text search function takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    /// A document or a query, as for `to_tsvector` and `to_tsquery`.
    Text,
    /// A document from which `ts_headline` returns excerpts.
    Headline,
    /// A single word, as for `ts_lexize`.
    Word,
}

/// Returns the kind of text that the text search function with this oid takes. Returns `None` for a function that uses
/// neither the text search parser nor a dictionary.
pub(crate) fn input_of(function: u32) -> Option<Input> {
    match function {
        // The oids of `to_tsvector`, `to_tsquery` and their variants, and of `@@` with a text operand.
        3745..=3747 | 3749..=3751 | 3760 | 3761 | 4209..=4216 | 5001 | 5006 | 5007 | 5009 => Some(Input::Text),
        3743 | 3744 | 3754 | 3755 | 4201..=4208 => Some(Input::Headline),
        // The oid of `ts_lexize`.
        3723 => Some(Input::Word),
        _ => None,
    }
}

/// Converts to lower case like `towlower`: one character, regardless of context.
pub(crate) fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

fn fold(sign: char, input: Input) -> char {
    // Match the C library's `iswalpha`: it treats the digits of non-Latin scripts as letters, but not fractions,
    // superscripts or circled numbers.
    let is_digit = || sign.is_numeric() && !matches!(sign, '\0'..='\u{ff}' | '\u{2000}'..='\u{33ff}');
    match sign {
        _ if sign.is_ascii() => sign,
        _ if input == Input::Word || sign.is_alphabetic() || is_digit() || zero_width(sign.into()) => lower(sign),
        '\u{a0}' | '\u{2007}' | '\u{202f}' => SEPARATOR,
        _ if sign.is_whitespace() && input == Input::Text => ' ',
        _ => SEPARATOR,
    }
}

/// Runs a text search function such as `to_tsvector` (see [`input_of`]) in the rupg library, which treats all non-ASCII
/// characters as caseless letters. So the arguments are first lower-cased, and their non-ASCII punctuation is replaced
/// with a separator character.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let kernel =
        rupg_func::kernel(function).ok_or_else(|| Error::internal(format!("function {function} has no body")))?;
    with_folded(function, call, arguments, &|arguments| kernel(call, arguments))
}

/// Like [`call`], with `body` as the implementation of the function.
pub(crate) fn with_folded(
    function: u32,
    call: &Call<'_>,
    arguments: &[Value],
    body: &dyn Fn(&[Value]) -> Result<Value>,
) -> Result<Value> {
    let input = input_of(function).ok_or_else(|| Error::internal(format!("function {function} takes no text")))?;
    let (mut folded, mut document) = (arguments.to_vec(), None);
    for (value, of) in folded.iter_mut().zip(call.args) {
        let Value::Text(text) = value else { continue };
        if *of == oid::JSON {
            *text = without_unicode_escapes(text);
        }
        if !text.is_ascii() {
            let new = text.chars().map(|sign| fold(sign, input)).collect();
            document = Some(std::mem::replace(text, new));
        }
        // Case-fold only the document, not the `ts_headline` options.
        if input == Input::Headline {
            break;
        }
    }
    match (body(&folded), document) {
        (Ok(Value::Text(headline)), Some(document)) => Ok(Value::Text(unfold(&headline, &document))),
        // Rerun on the original arguments, so that the error message quotes the text as written.
        (Err(error), Some(_)) => body(arguments).and(Err(error)),
        (result, _) => result,
    }
}

/// Runs `ts_parse` and returns its rows. Non-ASCII punctuation is replaced with a separator character for the rupg
/// library's parser, and restored in the resulting tokens. Letters keep their case.
pub(crate) fn tokens(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Value>> {
    let (Some(kernel), [parser @ (Value::Oid(_) | Value::Text(_)), Value::Text(text)]) =
        (rupg_func::set_kernel(function), arguments)
    else {
        return Ok(Vec::new());
    };
    let separates = |sign: char| fold(sign, Input::Headline) == SEPARATOR;
    let folded = String::from_iter(text.chars().map(|sign| if separates(sign) { SEPARATOR } else { sign }));
    let mut originals = text.chars().filter(|sign| separates(*sign));
    let mut restore = |sign: char| if sign == SEPARATOR { originals.next().unwrap_or(sign) } else { sign };
    let mut rows = Vec::new();
    for mut row in kernel(call, &[parser.clone(), Value::Text(folded)])? {
        if let Some(Value::Text(token)) = row.last_mut() {
            *token = String::from_iter(token.chars().map(&mut restore));
        }
        rows.push(Value::Record(Box::new(Record::new(vec![oid::INT4, oid::TEXT], row))));
    }
    Ok(rows)
}

/// Replaces the `\u` escapes of non-ASCII characters in valid JSON with the characters themselves.
fn without_unicode_escapes(mut json: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut plain = String::new();
    while let Some(at) = json.find('\\') {
        let (before, escape) = json.split_at(at);
        let units = [0_usize, 6].into_iter().map_while(|start| unit(escape.get(start..)?));
        plain += before;
        let length = match char::decode_utf16(units).next() {
            Some(Ok(sign)) if !sign.is_ascii() => {
                plain.push(sign);
                6 * sign.len_utf16()
            }
            _ => {
                let kept = escape.get(..2).unwrap_or(escape);
                plain += kept;
                kept.len()
            }
        };
        json = &escape[length..];
    }
    plain + json
}

/// Splits a case-folded text into runs of ASCII letters, of other letters and of separators, each with its offset.
fn pieces(text: &[char]) -> Vec<(usize, &[char])> {
    let class = |sign: char| (sign.is_alphabetic(), sign.is_ascii(), sign == SEPARATOR);
    let (mut found, mut at) = (Vec::new(), 0);
    for run in text.chunk_by(|a, b| class(*a) == class(*b)) {
        if run[0].is_alphabetic() || run[0] == SEPARATOR {
            found.push((at, run));
        }
        at += run.len();
    }
    found
}

/// Restores the original case and punctuation in a `ts_headline` result that was computed from case-folded text. Each
/// word is copied from the document. If it occurs there several times, the surrounding words decide which one is used.
fn unfold(headline: &str, document: &str) -> String {
    let (original, headline) = (Vec::from_iter(document.chars()), Vec::from_iter(headline.chars()));
    let folded = Vec::from_iter(document.chars().map(|sign| fold(sign, Input::Headline)));
    let (source, mut shown) = (pieces(&folded), pieces(&headline));
    let mut places = BTreeMap::<&[char], Vec<usize>>::new();
    for (place, (_, piece)) in source.iter().enumerate() {
        places.entry(*piece).or_default().push(place);
    }
    // Ignore the parts of the headline that are not in the document. They belong to highlight tags such as `<b>`.
    shown.retain(|(_, piece)| places.contains_key(piece));
    let (mut result, mut next) = (headline.clone(), 0);
    for (at, (offset, piece)) in shown.iter().enumerate() {
        let agreement = |place: &usize| {
            let before = shown[..at].iter().rev().zip(source[..*place].iter().rev()).take(CONTEXT_PIECES);
            let behind = shown[at..].iter().zip(&source[*place..]).take(CONTEXT_PIECES);
            before.take_while(|(a, b)| a.1 == b.1).count() + behind.take_while(|(a, b)| a.1 == b.1).count()
        };
        let (earlier, later) = places[piece].split_at(places[piece].partition_point(|place| *place < next));
        let candidates = later.iter().chain(earlier).copied().take(MAX_CANDIDATES);
        let Some(place) = candidates.min_by_key(|place| std::cmp::Reverse(agreement(place))) else { continue };
        result[*offset..][..piece.len()].copy_from_slice(&original[source[place].0..][..piece.len()]);
        next = place + 1;
    }
    String::from_iter(result)
}
