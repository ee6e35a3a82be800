//! `ts_headline` (manual, 12.3.4): the excerpts of a document that best show why it matches a query.
//!
//! The document becomes a list of [`Token`]s. A *cover* is a shortest run of them that matches the query. [`excerpts`]
//! chooses among the covers, and the chosen tokens are written with markers around the query's words.

mod excerpts;
mod options;

use std::collections::BTreeMap;

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{QueryItem, Value, json_escape, limit_position, oid};

use self::options::Options;
use super::{
    configuration::{Configuration, Reading},
    json::{Piece, PieceKind},
    matching::{Document, Place, Spans, Window},
    parser::{Kind, Parser},
    push, query_at, text_at,
};
use crate::interrupt;

/// The longest text that PostgreSQL can hold.
const MAX_RESULT_BYTES: usize = (1 << 30) - 1;

/// What a token is to the query.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Plain,
    Hit,
    /// A token stands in the list once for each operand that it matches. The copies count as words, but are not written.
    Copy,
}

#[derive(Clone, Copy)]
struct Token<'t> {
    text: &'t str,
    kind: Kind,
    role: Role,
    is_shown: bool,
}

impl Token<'_> {
    /// Returns whether the token's parts follow it, and are written in its place.
    fn has_parts(&self) -> bool {
        matches!(self.kind, Kind::Url | Kind::AsciiCompound | Kind::Compound | Kind::NumberedCompound)
    }

    fn is_word(&self) -> bool {
        !matches!(self.kind, Kind::Blank | Kind::Tag) && !self.has_parts()
    }
}

/// The indexes of the first and the last token of a run.
type Cover = (usize, usize);

/// One text, with the places of the query's operands in it. The order of a place is the index of its token.
struct ParsedText<'t> {
    tokens: Vec<Token<'t>>,
    hits: Vec<Place>,
    hits_by_item: Vec<Vec<Place>>,
}

impl ParsedText<'_> {
    /// Returns the covers from left to right.
    fn covers(&self, query: &[QueryItem]) -> Result<Vec<Cover>> {
        let window = |first: Place, last: Place| Window { query, places: &self.hits_by_item, range: first..=last };
        let (Some(first), Some(last)) = (self.hits.first(), self.hits.last()) else { return Ok(Vec::new()) };
        let required = window(*first, *last).required_spans(0)?.unwrap_or_default();

        let mut covers = Vec::new();
        let mut from = 0;
        while let Some((start, end)) = next_candidate(&required, from)? {
            let before = self.hits.partition_point(|hit| i32::from(hit.position) < start);
            let through = self.hits.partition_point(|hit| i32::from(hit.position) <= end);
            // The candidate has all that the query requires, but perhaps also what it forbids.
            if before < through && window(self.hits[before], self.hits[through - 1]).matches(0)? {
                covers.push((self.hits[before].order as usize, self.hits[through - 1].order as usize));
            }
            from = start + 1;
        }
        Ok(covers)
    }

    /// Hands the parts of the headline to `write`, in order.
    fn each_part(&self, options: &Options, mut write: impl FnMut(&str)) -> Result<()> {
        let mut is_in_excerpt = false;
        let mut has_excerpt = false;
        for token in self.tokens.iter().filter(|token| token.role != Role::Copy) {
            interrupt::step(1)?;
            if token.is_shown && !is_in_excerpt && std::mem::replace(&mut has_excerpt, true) {
                write(&options.delimiter);
            }
            is_in_excerpt = token.is_shown;

            match token.role {
                _ if !token.is_shown || token.has_parts() => {}
                _ if token.kind == Kind::Tag && !options.highlights_all => write(" "),
                Role::Hit => [&options.start_marker, token.text, &options.stop_marker].into_iter().for_each(&mut write),
                _ => write(token.text),
            }
        }
        Ok(())
    }

    fn write(&self, options: &Options) -> Result<String> {
        let mut length = 0;
        self.each_part(options, |part| length += part.len())?;
        check_length(length)?;

        interrupt::allocate(length)?;
        let mut headline = String::with_capacity(length);
        self.each_part(options, |part| headline.push_str(part))?;
        Ok(headline)
    }
}

/// Returns the first and the last position of the next shortest range with a span of each of `required`, which ends at
/// `from` or later.
fn next_candidate(required: &[Spans], from: i32) -> Result<Option<(i32, i32)>> {
    let mut end = None;
    for spans in required {
        interrupt::step(8)?;
        let Some(next) = spans.ends.get(spans.ends.partition_point(|end| i32::from(*end) < from)) else {
            return Ok(None);
        };
        end = end.max(Some(i32::from(*next)));
    }
    let Some(end) = end else { return Ok(None) };

    let latest_start = |spans: &Spans| {
        let started = &spans.ends[..spans.ends.partition_point(|last| i32::from(*last) - spans.width <= end)];
        started.last().map_or(from, |last| i32::from(*last) - spans.width)
    };
    Ok(required.iter().map(latest_start).min().map(|start| (start.max(from), end)))
}

fn check_length(bytes: usize) -> Result<()> {
    if bytes > MAX_RESULT_BYTES {
        pg_bail!(PROGRAM_LIMIT_EXCEEDED, "the headline is longer than 1 GB");
    }
    Ok(())
}

/// One call of `ts_headline`.
struct Highlighter<'a> {
    configuration: Configuration<'a>,
    options: Options,
    query: &'a [QueryItem],
    /// The query's operands by their words, apart from the prefixes.
    words: BTreeMap<&'a str, Vec<usize>>,
    prefixes: Vec<(&'a str, usize)>,
    /// The position of the last word. It runs on through the strings of a JSON document.
    position: i32,
}

impl<'a> Highlighter<'a> {
    fn new(configuration: Configuration<'a>, query: &'a [QueryItem], options: Options) -> Result<Self> {
        let mut words = BTreeMap::<&str, Vec<usize>>::new();
        let mut prefixes = Vec::new();
        for (at, item) in query.iter().enumerate() {
            match item {
                QueryItem::Operand { word, prefix: true, .. } => push(&mut prefixes, (word.as_str(), at))?,
                QueryItem::Operand { word, .. } => push(words.entry(word).or_default(), at)?,
                QueryItem::Operator { .. } => {}
            }
        }
        Ok(Highlighter { configuration, options, query, words, prefixes, position: 0 })
    }

    fn parse<'t>(&mut self, text: &'t str) -> Result<ParsedText<'t>> {
        interrupt::allocate(self.query.len() * size_of::<Vec<Place>>())?;
        let hits_by_item = vec![Vec::new(); self.query.len()];
        let mut parsed = ParsedText { tokens: Vec::new(), hits: Vec::new(), hits_by_item };

        let folding = self.configuration.folding;
        let mut parser = Parser::new(text, folding.rules);
        while let Some((kind, text)) = self.configuration.next_token(&mut parser)? {
            let reading = self.configuration.read(kind, &folding.text(text)?)?;
            self.position = self.position.saturating_add(i32::from(!matches!(reading, Reading::Unknown)));

            let mut token = Token { text, kind, role: Role::Plain, is_shown: false };
            if let Reading::Lexeme(lexeme) = &reading {
                interrupt::step(self.prefixes.len())?;
                let by_prefix = self.prefixes.iter().filter(|(prefix, _)| lexeme.starts_with(prefix)).map(|(_, at)| at);
                for operand in self.words.get(lexeme.as_str()).into_iter().flatten().chain(by_prefix) {
                    let place = Place { position: limit_position(self.position), order: parsed.tokens.len() as u32 };
                    push(&mut parsed.hits, place)?;
                    push(&mut parsed.hits_by_item[*operand], place)?;
                    token.role = if token.role == Role::Plain { Role::Hit } else { Role::Copy };
                    push(&mut parsed.tokens, token)?;
                }
            }
            if token.role == Role::Plain {
                push(&mut parsed.tokens, token)?;
            }
        }
        Ok(parsed)
    }

    fn of_text(&mut self, text: &str) -> Result<String> {
        let mut parsed = self.parse(text)?;
        if self.options.highlights_all && self.options.max_fragments == 0 {
            parsed.tokens.iter_mut().for_each(|token| token.is_shown = true);
        } else {
            let covers = parsed.covers(self.query)?;
            excerpts::choose(&mut parsed.tokens, &covers, &self.options)?;
        }
        parsed.write(&self.options)
    }

    /// Returns a JSON document with the headline of each string that is no key.
    fn of_json(&mut self, mut rest: &str, keeps_spaces: bool) -> Result<String> {
        let mut json = String::new();
        while let Some(piece) = Piece::take(&mut rest)? {
            let text = match piece.kind {
                PieceKind::Space if !keeps_spaces => continue,
                PieceKind::String => Some(self.of_text(&piece.text()?)?.into()),
                PieceKind::Key => Some(piece.text()?),
                _ => None,
            };

            // A control character takes six bytes.
            let escaped_length = |text: &str| 2 * text.len() + 4 * text.bytes().filter(u8::is_ascii_control).count();
            let length = json.len() + text.as_deref().map_or(piece.source.len(), escaped_length);
            if length > json.capacity() {
                interrupt::allocate(2 * length)?;
            }
            match text {
                Some(text) => json_escape(&text, &mut json),
                None => json.push_str(piece.source),
            }
            check_length(json.len())?;
        }
        Ok(json)
    }
}

/// Implements all forms of `ts_headline`.
pub(crate) fn call(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = Configuration::of_call(call, arguments)?;
    let options = Options::parse(arguments.get(2).and_then(Value::as_str).unwrap_or_default())?;
    let mut highlighter = Highlighter::new(configuration, query_at(arguments, 1)?, options)?;

    let document = text_at(arguments, 0)?;
    Ok(Value::Text(match call.ret {
        // The text of a `jsonb` value stays canonical when only its strings change.
        oid::JSON | oid::JSONB => highlighter.of_json(document, call.ret == oid::JSONB)?,
        _ => highlighter.of_text(document)?,
    }))
}
