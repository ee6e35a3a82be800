//! Configurations, which turn tokens into lexemes with their dictionaries (manual, 12.6 and 12.7).

use std::collections::BTreeMap;

use rupg_analyze::tsdict;
use rupg_common::{Error, Result};
use rupg_func::{Call, Session};
use rupg_types::{Array, TSVECTOR_MAX_WORD, Value};

use super::{
    parser::{Kind, Parser},
    text_at, unexpected_arguments,
};
use crate::{
    catalog,
    collation::{LetterRules, LexemeCases},
    extensions::unaccent::{self, Rules},
    functions::compat::{kernels::call_builtin, text_search::Folding},
    interrupt, oids,
};

/// The `pg_proc.oid` of `get_current_ts_config`.
const CURRENT_CONFIGURATION: u32 = 3759;
/// The steps that a dictionary takes for one byte of a word.
const STEPS_PER_BYTE: usize = 8;

#[derive(Clone, Copy)]
enum Dictionary {
    /// One with a built-in template. It has at most one lexeme for a word.
    Builtin(tsdict::Dictionary),
    /// A *filtering dictionary*: it passes a changed word on to the next one.
    Unaccent(Rules),
}

impl Dictionary {
    fn load(session: &dyn Session, oid: u32) -> Result<Self> {
        if oids::is_user_defined(oid)
            && let Some(rules) = Rules::of_dictionary(oid)
        {
            return Ok(Dictionary::Unaccent(rules));
        }
        tsdict::dictionary(session.catalog(), oid).map(Dictionary::Builtin)
    }
}

/// What the dictionaries make of a token.
pub(super) enum Reading {
    /// No dictionary knows it, so it takes no position.
    Unknown,
    StopWord,
    Lexeme(String),
}

/// The configuration of one call.
pub(super) struct Configuration<'a> {
    pub session: &'a dyn Session,
    pub folding: Folding,
    /// The dictionaries of each type of token, in order.
    dictionaries: BTreeMap<i32, Vec<Dictionary>>,
}

impl<'a> Configuration<'a> {
    /// Returns the configuration in the first argument, or else the session's, and the other arguments.
    pub(super) fn of_call<'v>(call: &Call<'a>, arguments: &'v [Value]) -> Result<(Self, &'v [Value])> {
        let (oid, others) = match arguments {
            [Value::Oid(oid), others @ ..] => (*oid, others),
            _ => (call_builtin(CURRENT_CONFIGURATION, call, &[])?.as_oid().unwrap_or_default(), arguments),
        };
        let row = catalog::current().text_search_configuration(oid);
        let row =
            row.ok_or_else(|| Error::internal(format!("cache lookup failed for text search configuration {oid}")))?;

        let mut loaded = BTreeMap::new();
        for oid in row.mappings.values().flatten() {
            if !loaded.contains_key(oid) {
                loaded.insert(*oid, Dictionary::load(call.session, *oid)?);
            }
        }

        let chains = row.mappings.iter().map(|(kind, oids)| (*kind, oids.iter().map(|oid| loaded[oid]).collect()));
        let folding = Folding::of_session(call.session);
        Ok((Configuration { session: call.session, folding, dictionaries: chains.collect() }, others))
    }

    /// Returns the parser's next token. Those that are too long are left out, with a notice.
    pub(super) fn next_token<'t>(&self, parser: &mut Parser<'t>) -> Result<Option<(Kind, &'t str)>> {
        loop {
            match parser.next_token()? {
                Some((_, token)) if token.len() > TSVECTOR_MAX_WORD => {
                    let notice = pg_error!(PROGRAM_LIMIT_EXCEEDED, "word is too long to be indexed");
                    let detail = format!("Words longer than {TSVECTOR_MAX_WORD} characters are ignored.");
                    self.session.warn(notice.with_detail(detail).as_notice());
                }
                token => return Ok(token),
            }
        }
    }

    /// Consults the dictionaries about a token whose letters beyond ASCII are in lower case.
    pub(super) fn read(&self, kind: Kind, token: &str) -> Result<Reading> {
        let mut filtered = None::<String>;
        for dictionary in self.dictionaries.get(&(kind as i32)).map_or(&[][..], Vec::as_slice) {
            let word = filtered.as_deref().unwrap_or(token);
            interrupt::step(STEPS_PER_BYTE * word.len())?;
            match dictionary {
                Dictionary::Unaccent(rules) => filtered = Some(unaccent::unaccent(word, *rules)?),
                Dictionary::Builtin(dictionary) => {
                    if let Some(mut lexemes) = dictionary.lexize(word) {
                        let lexeme = lexemes.pop().filter(|lexeme| lexeme.len() <= TSVECTOR_MAX_WORD);
                        return Ok(lexeme.map_or(Reading::StopWord, Reading::Lexeme));
                    }
                }
            }
        }
        Ok(Reading::Unknown)
    }

    /// Hands each word of a [folded](Folding::text) text that takes a position to `take`; `None` is a stop word.
    pub(super) fn each_word(&self, folded: &str, mut take: impl FnMut(Option<String>) -> Result<()>) -> Result<()> {
        // Folding has replaced all characters beyond ASCII that are no letters.
        let mut parser = Parser::new(folded, LetterRules::Ascii);
        while let Some((kind, token)) = self.next_token(&mut parser)? {
            match self.read(kind, token)? {
                Reading::Unknown => {}
                Reading::StopWord => take(None)?,
                Reading::Lexeme(lexeme) => take(Some(lexeme))?,
            }
        }
        Ok(())
    }
}

/// Implements `ts_lexize`.
pub(crate) fn lexize(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Oid(dictionary), _] = arguments else { return Err(unexpected_arguments()) };
    let word = text_at(arguments, 1)?;

    let lexemes = match Dictionary::load(call.session, *dictionary)? {
        Dictionary::Unaccent(rules) => {
            Some(unaccent::unaccent(word, rules)?).filter(|changed| changed != word).map(|changed| vec![changed])
        }
        Dictionary::Builtin(dictionary) => {
            let folding = Folding { rules: LetterRules::Ascii, cases: LexemeCases::of_session(call.session) };
            dictionary.lexize(&folding.text(word)?)
        }
    };
    let array = |lexemes: Vec<String>| Array::one(lexemes.into_iter().map(|word| Some(Value::Text(word))).collect());
    Ok(lexemes.map_or(Value::Null, |lexemes| Value::Array(Box::new(array(lexemes)))))
}
