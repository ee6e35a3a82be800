//! Text search under the database's locale. The rupg library's parser treats every non-ASCII character as a letter
//! without case, which is right only for "C".
//!
//! So for other locales, texts are folded first: letters to lower case, and punctuation to a separator.

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Record, Value, oid, unicode::zero_width};

use crate::collation::{LetterRules, LexemeCases};

/// A character that separates words and has no meaning in a query, a URL or JSON.
pub(crate) const SEPARATOR: char = '\x7f';

/// The kind of text that a text search function takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TextSearchInput {
    /// A document or a query, as for `to_tsvector` and `to_tsquery`.
    Text,
    /// A document from which `ts_headline` returns excerpts.
    Headline,
    /// A single word, as for `ts_lexize`.
    Word,
}

/// Returns the kind of text that the text search function with this oid takes. Returns `None` for a function that uses
/// neither the text search parser nor a dictionary.
pub(crate) fn input_kind(function: u32) -> Option<TextSearchInput> {
    match function {
        // The oids of `to_tsvector`, `to_tsquery` and their variants, and of `@@` with a text operand.
        3745..=3747 | 3749..=3751 | 3760 | 3761 | 4209..=4216 | 5001 | 5006 | 5007 | 5009 => {
            Some(TextSearchInput::Text)
        }
        3743 | 3744 | 3754 | 3755 | 4201..=4208 => Some(TextSearchInput::Headline),
        // The oid of `ts_lexize`.
        3723 => Some(TextSearchInput::Word),
        _ => None,
    }
}

/// Converts to lower case like `towlower`: one character, regardless of context.
pub(crate) fn lower(letter: char) -> char {
    LetterRules::Unicode.lower(letter)
}

/// Replaces each `I` of a text with `ı`, except in addresses, paths and tags, which the parser knows only in ASCII.
fn with_dotless_i(text: &str) -> String {
    let is_address = |word: &str| {
        word.contains(['@', '/', '<'])
            || word.split('.').skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_alphanumeric()))
    };
    let words = text.split_inclusive(char::is_whitespace);
    words.map(|word| if is_address(word) { word.to_owned() } else { word.replace('I', "ı") }).collect()
}

/// Converts a token of the parser to lower case, as [`call_with_folded_case`] does for a whole text.
pub(crate) fn folded_token(token: &str, cases: LexemeCases) -> String {
    let token: &str = if cases.letters == LetterRules::Turkic { &with_dotless_i(token) } else { token };
    cases.lower_beyond_ascii(token).to_ascii_lowercase()
}

/// Returns a letter as it is, and a separator for other characters beyond ASCII.
fn separate(sign: char, input: TextSearchInput) -> char {
    // Match the C library's `iswalpha`: it treats the digits of non-Latin scripts as letters, but not fractions,
    // superscripts or circled numbers.
    let is_digit = || sign.is_numeric() && !matches!(sign, '\0'..='\u{ff}' | '\u{2000}'..='\u{33ff}');
    match sign {
        _ if sign.is_ascii() => sign,
        _ if input == TextSearchInput::Word || sign.is_alphabetic() || is_digit() || zero_width(sign.into()) => sign,
        '\u{a0}' | '\u{2007}' | '\u{202f}' => SEPARATOR,
        _ if sign.is_whitespace() && input == TextSearchInput::Text => ' ',
        _ => SEPARATOR,
    }
}

/// Returns whether a character separates words although the rupg library's parser takes it for a letter.
pub(crate) fn is_separator(sign: char, rules: LetterRules) -> bool {
    rules != LetterRules::Ascii && separate(sign, TextSearchInput::Headline) == SEPARATOR
}

/// Runs a text search function such as `to_tsvector` (see [`input_kind`]) in the rupg library, which treats all non-ASCII
/// characters as caseless letters. So the arguments are first lower-cased, and their non-ASCII punctuation is replaced
/// with a separator character.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let body = crate::native::body(function);
    call_with_folded_case(function, call, arguments, &|arguments| body.call(call, arguments))
}

/// Like [`call`], with `body` as the implementation of the function.
pub(crate) fn call_with_folded_case(
    function: u32,
    call: &Call<'_>,
    arguments: &[Value],
    body: &dyn Fn(&[Value]) -> Result<Value>,
) -> Result<Value> {
    let input = input_kind(function).ok_or_else(|| Error::internal(format!("function {function} takes no text")))?;
    let rules = LetterRules::of_session(call.session);
    let cases = LexemeCases::of_session(call.session);
    if rules == LetterRules::Ascii && cases.letters == LetterRules::Ascii {
        return body(arguments);
    }

    let mut folded = arguments.to_vec();
    let mut is_changed = false;
    for (value, argument_type) in folded.iter_mut().zip(call.args) {
        let Value::Text(text) = value else { continue };
        if *argument_type == oid::JSON {
            *text = without_unicode_escapes(text);
        }
        if cases.letters == LetterRules::Turkic {
            *text = with_dotless_i(text);
        }
        if !text.is_ascii() {
            if rules != LetterRules::Ascii {
                *text = text.chars().map(|sign| separate(sign, input)).collect();
            }
            *text = cases.lower_beyond_ascii(text);
            is_changed = true;
        }
    }

    match body(&folded) {
        // Rerun on the original arguments, so that the error message quotes the text as written.
        Err(error) if is_changed => body(arguments).and(Err(error)),
        result => result,
    }
}

/// Runs the form of `ts_parse` with the oid `function`, and returns the type and the text of each token. Non-ASCII
/// punctuation is replaced with a separator character for the rupg library's parser, and restored in the tokens.
pub(crate) fn parse_tokens(function: u32, call: &Call<'_>, parser: &Value, text: &str) -> Result<Vec<(i32, String)>> {
    let kernel = crate::native::body(function).set_kernel.ok_or_else(|| Error::internal("ts_parse has no body"))?;
    let rules = LetterRules::of_session(call.session);
    let separates = |sign: char| is_separator(sign, rules);
    let folded = String::from_iter(text.chars().map(|sign| if separates(sign) { SEPARATOR } else { sign }));

    let rows = kernel(call, &[parser.clone(), Value::Text(folded)])?;

    let mut originals = text.chars().filter(|sign| separates(*sign));
    let mut restore = |sign: char| if sign == SEPARATOR { originals.next().unwrap_or(sign) } else { sign };
    let tokens = rows.iter().filter_map(|row| match &row[..] {
        [Value::Int4(kind), Value::Text(token)] => Some((*kind, String::from_iter(token.chars().map(&mut restore)))),
        _ => None,
    });
    Ok(tokens.collect())
}

/// Runs `ts_parse` and returns its rows.
pub(crate) fn ts_parse_rows(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Value>> {
    let [parser @ (Value::Oid(_) | Value::Text(_)), Value::Text(text)] = arguments else { return Ok(Vec::new()) };
    let row = |(kind, token)| {
        Value::Record(Box::new(Record::new(vec![oid::INT4, oid::TEXT], vec![Value::Int4(kind), Value::Text(token)])))
    };
    Ok(parse_tokens(function, call, parser, text)?.into_iter().map(row).collect())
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
                let prefix = escape.get(..2).unwrap_or(escape);
                plain += prefix;
                prefix.len()
            }
        };
        json = &escape[length..];
    }
    plain + json
}
