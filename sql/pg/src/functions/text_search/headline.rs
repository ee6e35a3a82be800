//! `ts_headline` for the configurations and texts that the rupg library cannot read: those with a filtering dictionary,
//! and those with letters or punctuation beyond ASCII.
//!
//! rupg still chooses the excerpts, under the configuration `simple`. Each lexeme of the query is replaced by the words
//! of the document that have it, and punctuation is written in control characters, which rupg takes for blanks.

use std::collections::BTreeSet;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{TSQUERY_OR, TsQueryMode, TsQueryPush, TypeError, Value, json_escape, jsonb_in, oid};

use super::{SIMPLE, TextSearchCall, call_builtin, json_parts};
use crate::{
    collation::{LetterRules, LexemeCases},
    compat::text_search::{self, SEPARATOR},
};

/// The `pg_proc.oid` of `ts_headline(regconfig, text, tsquery, text)`.
const HEADLINE: u32 = 3743;
/// An escaped character is [`SEPARATOR`] and this many hexadecimal digits, each added to [`DIGIT_ZERO`].
const DIGITS: u32 = 6;
const DIGIT_ZERO: u32 = 0x10;
/// A word that the parser never finds in a document.
const ABSENT_WORD: &str = " ";

fn escape_punctuation(text: &str, rules: LetterRules) -> String {
    let mut escaped = String::with_capacity(text.len());
    for sign in text.chars() {
        if sign == SEPARATOR || text_search::is_separator(sign, rules) {
            let digit = |place: u32| char::from_u32(DIGIT_ZERO + ((u32::from(sign) >> (4 * place)) & 0xf));
            escaped.extend([SEPARATOR].into_iter().chain((0..DIGITS).filter_map(digit)));
        } else {
            escaped.push(sign);
        }
    }
    escaped
}

fn restore_punctuation(escaped: &str) -> String {
    let mut text = String::with_capacity(escaped.len());
    let mut signs = escaped.chars();
    while let Some(sign) = signs.next() {
        let digits = (0..DIGITS).zip(signs.by_ref()).take(if sign == SEPARATOR { DIGITS as usize } else { 0 });
        let code = digits.map(|(place, digit)| (u32::from(digit) & 0xf) << (4 * place)).reduce(|a, b| a | b);
        text.push(code.and_then(char::from_u32).unwrap_or(sign));
    }
    text
}

impl TextSearchCall<'_> {
    /// Implements `ts_headline` for the arguments behind the configuration. `result` is the type of the document.
    pub(super) fn headline(&self, arguments: &[Value], result: u32) -> Result<Value> {
        let [Value::Text(document), query, options @ ..] = arguments else {
            return Err(Error::internal("ts_headline has unexpected arguments"));
        };

        let mut query_text = Vec::new();
        rupg_func::output(oid::TSQUERY, query, self.call.session, &mut query_text)?;
        let query = String::from_utf8_lossy(&query_text);

        let options = options.first().and_then(Value::as_str);
        let of_text = |text: &str| self.headline_of(text, &query, options.unwrap_or_default());
        Ok(Value::Text(match result {
            oid::JSON => map_strings(document, &of_text)?,
            oid::JSONB => jsonb_in(&map_strings(document, &of_text)?)?,
            _ => of_text(document)?,
        }))
    }

    fn headline_of(&self, text: &str, query: &str, options: &str) -> Result<String> {
        let rules = LetterRules::of_session(self.call.session);
        let cases = LexemeCases::of_session(self.call.session);
        let mut words = BTreeSet::new();
        for (kind, token) in self.tokens(text)? {
            let lexeme = self.lexize(kind, &text_search::folded_token(&token, cases)).flatten();
            words.extend(lexeme.map(|lexeme| (lexeme, token.to_ascii_lowercase())));
        }

        let mut operand = |push: &mut TsQueryPush<'_>,
                           query_lexeme: &str,
                           _: u8,
                           is_prefix: bool|
         -> std::result::Result<(), TypeError> {
            let has_lexeme = |lexeme: &str| lexeme == query_lexeme || (is_prefix && lexeme.starts_with(query_lexeme));
            push.value(ABSENT_WORD.to_owned(), 0, false)?;
            for (_, word) in words.iter().filter(|(lexeme, _)| has_lexeme(lexeme)) {
                push.value(word.clone(), 0, false)?;
                push.operator(TSQUERY_OR, 0);
            }
            Ok(())
        };
        let (query, _) = rupg_types::tsquery_parse_with(query, TsQueryMode::Standard, &mut operand)?;

        let call = Call { args: &[oid::REGCONFIG, oid::TEXT, oid::TSQUERY, oid::TEXT], ret: oid::TEXT, ..*self.call };
        let document = Value::Text(escape_punctuation(text, rules));
        let headline = call_builtin(
            HEADLINE,
            &call,
            &[Value::Oid(SIMPLE), document, Value::TsQuery(query), Value::text(options)],
        )?;
        Ok(restore_punctuation(headline.as_str().unwrap_or_default()))
    }
}

/// Returns a valid JSON text without its white space, in which `change` has replaced each string that is no key.
fn map_strings(mut json: &str, change: &dyn Fn(&str) -> Result<String>) -> Result<String> {
    let mut changed = String::new();
    while let Some((before, rest)) = json.find('"').map(|at| json.split_at(at)) {
        changed.extend(before.split_ascii_whitespace());
        let mut is_escaped = true;
        let is_end = |sign: char| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && sign == '\\';
            !was_escaped && sign == '"'
        };
        let (literal, after) = rest.split_at(rest.find(is_end).map_or(rest.len(), |at| at + 1));

        let text = json_parts(literal, &["string"])?.concat();
        let is_key = after.trim_start().starts_with(':');
        let text = if is_key { text } else { change(&text)? };
        json_escape(&text, &mut changed);
        json = after;
    }

    changed.extend(json.split_ascii_whitespace());
    Ok(changed)
}
