//! The text search functions that the rupg library cannot run: `ts_headline` beyond ASCII, and those under a
//! configuration with a dictionary of the template `unaccent`. Such a *filtering dictionary* passes a changed word on to
//! the next dictionary (manual, 12.6).
//!
//! The parser, the other dictionaries and the syntax of queries are still rupg's.

mod headline;

use std::collections::BTreeMap;

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_types::{
    Array, JsonItem, JsonToken, JsonTree, Lexeme, TSQUERY_AND, TSQUERY_PHRASE, TSVECTOR_MAX_DATA,
    TSVECTOR_MAX_POSITIONS, TSVECTOR_MAX_WORD, TsQueryMode, TsQueryPush, TypeError, Value, limit_position, oid,
};

use crate::{
    catalog,
    collation::{LetterRules, LexemeCases},
    compat::{
        kernels::call_builtin,
        text_search::{self, TextSearchInput},
    },
    extensions::unaccent::{self, Rules},
};

/// The `pg_proc.oid` of `get_current_ts_config`, `ts_parse(oid, text)`, `ts_lexize` and `tsvector @@ tsquery`.
const CURRENT_CONFIGURATION: u32 = 3759;
const PARSE: u32 = 3715;
const LEXIZE: u32 = 3723;
const MATCH: u32 = 3634;
/// `pg_ts_parser.oid` of `default`.
const PARSER: u32 = 3722;
/// `pg_ts_config.oid` of `simple`.
const SIMPLE: u32 = 3748;

/// Runs a function for which [`text_search::input_kind`] returns a value, with any configuration or dictionary.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let catalog = catalog::current();
    let is_headline = text_search::input_kind(function) == Some(TextSearchInput::Headline);
    let Some(row) = builtin::proc_by_oid(function) else { return text_search::call(function, call, arguments) };

    let filter_rules =
        |oid: u32| Some(oid).filter(|oid| crate::oids::is_user_defined(*oid)).and_then(Rules::of_dictionary);

    let has_configuration = row.argtypes.first() == Some(&oid::REGCONFIG);
    let configuration = match arguments {
        [Value::Oid(dictionary), Value::Text(word)]
            if function == LEXIZE
                && let Some(rules) = filter_rules(*dictionary) =>
        {
            let changed = Some(unaccent::unaccent(word, rules)).filter(|changed| changed != word);
            return Ok(
                changed.map_or(Value::Null, |word| Value::Array(Box::new(Array::one(vec![Some(Value::Text(word))]))))
            );
        }
        _ if function == LEXIZE => None,
        [first, ..] if has_configuration => first.as_oid(),
        _ => call_builtin(CURRENT_CONFIGURATION, call, &[])?.as_oid(),
    };
    let configuration = configuration.and_then(|oid| catalog.text_search_configuration(oid)).unwrap_or_default();

    // In JSON, an escape may stand for a character beyond ASCII.
    let is_ascii = |value: &Value| value.as_str().is_none_or(|text| text.is_ascii() && !text.contains("\\u"));
    let is_plain =
        LexemeCases::of_session(call.session).letters != LetterRules::Turkic && arguments.iter().all(is_ascii);
    if (!is_headline || is_plain) && !configuration.mappings.values().flatten().any(|oid| filter_rules(*oid).is_some())
    {
        return text_search::call(function, call, arguments);
    }

    let dictionary = |oid: &u32| filter_rules(*oid).map_or(Dictionary::Builtin(*oid), Dictionary::Unaccent);
    let mappings = configuration.mappings.iter();
    let dictionaries = mappings.map(|(token, all)| (*token, all.iter().map(dictionary).collect())).collect();
    let search = TextSearchCall { call, dictionaries };
    if is_headline {
        return search.headline(arguments.get(usize::from(has_configuration)..).unwrap_or_default(), row.rettype);
    }
    text_search::call_with_folded_case(function, call, arguments, &|arguments| {
        search.run(row.name, arguments.get(usize::from(has_configuration)..).unwrap_or_default(), row.rettype)
    })
}

/// Calls the form of the function `name` that takes a configuration, with the configuration `simple`.
fn call_with_simple_config(name: &str, result: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = call.args.iter().find(|argument_type| **argument_type != oid::REGCONFIG);
    let form = builtin::procs_named(name).find(|row| {
        (row.argtypes.len(), row.argtypes.first(), row.rettype) == (arguments.len() + 1, Some(&oid::REGCONFIG), result)
            && row.argtypes.get(1)
                == document
                    .filter(|argument_type| matches!(**argument_type, oid::JSON | oid::JSONB))
                    .or(Some(&oid::TEXT))
    });
    call_builtin(form.map_or(0, |row| row.oid), call, &[&[Value::Oid(SIMPLE)][..], arguments].concat())
}

/// A dictionary of a configuration.
enum Dictionary {
    /// One with a built-in template, by its oid.
    Builtin(u32),
    Unaccent(Rules),
}

/// One call of a text search function, with its configuration.
struct TextSearchCall<'a> {
    call: &'a Call<'a>,
    /// The dictionaries of each token type, in order.
    dictionaries: BTreeMap<i32, Vec<Dictionary>>,
}

impl TextSearchCall<'_> {
    /// Runs the function `name` on the arguments that follow the configuration. `result` is its result type.
    fn run(&self, name: &str, arguments: &[Value], result: u32) -> Result<Value> {
        let text = arguments.first().and_then(Value::as_str).unwrap_or_default();
        match (name, arguments) {
            ("to_tsquery", _) => self.to_tsquery(text, TsQueryMode::Standard, TSQUERY_PHRASE),
            ("plainto_tsquery", _) => self.to_tsquery(text, TsQueryMode::Plain, TSQUERY_AND),
            ("phraseto_tsquery", _) => self.to_tsquery(text, TsQueryMode::Plain, TSQUERY_PHRASE),
            ("websearch_to_tsquery", _) => self.to_tsquery(text, TsQueryMode::Web, TSQUERY_PHRASE),
            ("to_tsvector", _) => self.to_tsvector(&self.document_texts(text, &["string"])?),
            ("json_to_tsvector" | "jsonb_to_tsvector", [_, filter]) => {
                // Let the rupg library validate the filter.
                call_with_simple_config(name, result, self.call, &[Value::text("null"), filter.clone()])?;
                let kinds = json_parts(&filter.as_str().unwrap_or_default().to_ascii_lowercase(), &["string"])?;
                self.to_tsvector(&self.document_texts(text, &Vec::from_iter(kinds.iter().map(String::as_str)))?)
            }
            ("ts_match_tq" | "ts_match_tt", [_, query]) => {
                let query = match query {
                    Value::Text(words) => self.to_tsquery(words, TsQueryMode::Plain, TSQUERY_AND)?,
                    other => other.clone(),
                };
                call_builtin(MATCH, self.call, &[self.to_tsvector(&[text.to_owned()])?, query])
            }
            _ => Err(Error::internal(format!("the function {name} has unexpected arguments"))),
        }
    }

    /// Returns the texts of a document: itself, or for JSON its keys and values of these kinds.
    fn document_texts(&self, document: &str, kinds: &[&str]) -> Result<Vec<String>> {
        let is_json = self.call.args.iter().any(|argument_type| matches!(*argument_type, oid::JSON | oid::JSONB));
        if is_json { json_parts(document, kinds) } else { Ok(vec![document.to_owned()]) }
    }

    /// Returns the type and the text of each token of a text. Tokens that are too long are left out, with a notice.
    fn tokens(&self, text: &str) -> Result<Vec<(i32, String)>> {
        let mut tokens = text_search::parse_tokens(PARSE, self.call, &Value::Oid(PARSER), text)?;
        for _ in tokens.extract_if(.., |(_, token)| token.len() > TSVECTOR_MAX_WORD) {
            let notice = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "word is too long to be indexed");
            let detail = format!("Words longer than {TSVECTOR_MAX_WORD} characters are ignored.");
            self.call.session.warn(notice.with_detail(detail).as_notice());
        }
        Ok(tokens)
    }

    /// Returns the normal form of a token of this type: `None` if no dictionary knows it, and `Some(None)` for a stop
    /// word.
    fn lexize(&self, kind: i32, token: &str) -> Option<Option<String>> {
        let mut word = token.to_owned();
        let mut lexemes = self.dictionaries.get(&kind)?.iter().find_map(|dictionary| match dictionary {
            Dictionary::Builtin(dictionary) => {
                match call_builtin(LEXIZE, self.call, &[Value::Oid(*dictionary), Value::text(&word)]) {
                    Ok(Value::Array(all)) => {
                        Some(Vec::from_iter(all.values.iter().flatten().filter_map(Value::as_str).map(str::to_owned)))
                    }
                    _ => None,
                }
            }
            Dictionary::Unaccent(rules) => {
                word = unaccent::unaccent(&word, *rules);
                None
            }
        })?;
        Some(lexemes.pop().filter(|lexeme| lexeme.len() <= TSVECTOR_MAX_WORD))
    }

    /// Returns the normal form of each word of a text that takes a position; `None` for a stop word.
    fn lexemes(&self, text: &str) -> Result<Vec<Option<String>>> {
        Ok(self.tokens(text)?.iter().filter_map(|(kind, token)| self.lexize(*kind, token)).collect())
    }

    /// Builds the `tsvector` of some texts. A position is skipped between two texts, so that no phrase spans them.
    fn to_tsvector(&self, parts: &[String]) -> Result<Value> {
        let mut positions_by_word = BTreeMap::<String, Vec<u16>>::new();
        let mut position = 0_i32;
        for part in parts {
            let words = self.lexemes(part)?;
            let gap = i32::from(words.iter().any(Option::is_some));
            for word in words {
                position = position.saturating_add(1);
                let Some(lexeme) = word else { continue };
                let positions = positions_by_word.entry(lexeme).or_default();
                let limited = limit_position(position);
                if positions.len() < TSVECTOR_MAX_POSITIONS - 1 && positions.last() != Some(&limited) {
                    positions.push(limited);
                }
            }
            position = position.saturating_add(gap);
        }

        let lexemes = Vec::from_iter(positions_by_word.into_iter().map(|(word, positions)| Lexeme { word, positions }));
        match rupg_types::tsvector_data_len(&lexemes) {
            0..=TSVECTOR_MAX_DATA => Ok(Value::TsVector(lexemes)),
            length => {
                let message =
                    format!("string is too long for tsvector ({length} bytes, max {TSVECTOR_MAX_DATA} bytes)");
                Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
            }
        }
    }

    /// Parses a query. The words of one operand are joined by the operator `between`.
    fn to_tsquery(&self, text: &str, mode: TsQueryMode, between: u8) -> Result<Value> {
        let mut failure = None;
        let mut operand = |push: &mut TsQueryPush<'_>,
                           operand: &str,
                           weight: u8,
                           prefix: bool|
         -> std::result::Result<(), TypeError> {
            let words = self.lexemes(operand).map_err(|error| failure = Some(error)).unwrap_or_default();
            // Only the stop words between two lexemes count, for the distance of a phrase.
            let mut lexemes = Vec::from_iter(words.into_iter().skip_while(Option::is_none));
            while lexemes.pop_if(|lexeme| lexeme.is_none()).is_some() {}

            if lexemes.is_empty() {
                push.stop();
            }
            for (at, lexeme) in lexemes.into_iter().enumerate() {
                match lexeme {
                    Some(lexeme) => push.value(lexeme, weight, prefix)?,
                    None => push.stop(),
                }
                if at > 0 {
                    push.operator(between, 1);
                }
            }
            Ok(())
        };

        let (items, has_only_stop_words) = rupg_types::tsquery_parse_with(text, mode, &mut operand)?;
        if has_only_stop_words {
            let message = "text-search query contains only stop words or doesn't contain lexemes, ignored".to_owned();
            self.call.session.warn(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
        } else if items.is_empty() {
            let message = format!("text-search query doesn't contain lexemes: \"{text}\"");
            self.call.session.warn(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
        }
        failure.map_or(Ok(Value::TsQuery(items)), Err)
    }
}

/// Returns the keys and scalars of a JSON text that are of these kinds, which are named as for `json_to_tsvector`.
fn json_parts(json: &str, kinds: &[&str]) -> Result<Vec<String>> {
    let tree = JsonTree::parse(json)?;
    let mut parts = Vec::new();
    for token in tree.tokens() {
        let (kind, text) = match token {
            JsonToken::Key(key, _) => ("key", key.to_string()),
            JsonToken::Scalar { node, .. } => match tree.item(node) {
                JsonItem::String(text) => ("string", text.to_string()),
                JsonItem::Number => ("numeric", tree.source()[tree.node(node).start..tree.node(node).end].to_owned()),
                JsonItem::Bool(truth) => ("boolean", truth.to_string()),
                _ => continue,
            },
            _ => continue,
        };

        if kinds.contains(&kind) || kinds.contains(&"all") {
            parts.push(text);
        }
    }
    Ok(parts)
}
