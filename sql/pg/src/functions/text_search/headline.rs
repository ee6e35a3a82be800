//! `ts_headline`, with the excerpts that PostgreSQL 15 chooses (manual, 12.3.4). The rupg library follows later
//! versions, which choose others for a query with AND, NOT or a phrase.
//!
//! A *cover* is a shortest run of tokens that satisfies the query, for each token at which one can begin. Excerpts are
//! covers that are widened or cut to the wanted number of words.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use rupg_analyze::tsdict;
use rupg_common::{Error, Result, SqlState};
use rupg_types::{Lexeme, QueryItem, Value, json_escape, jsonb_in, limit_position, oid};

use super::{MATCH, TextSearchCall, call_builtin, json_parts};
use crate::compat::text_search;

/// The parser's token types `blank` and `tag`.
const BLANK: i32 = 12;
const TAG: i32 = 13;
/// The types of URLs and hyphenated words, whose parts follow them as tokens of their own.
const COMPOUNDS: [i32; 4] = [5, 15, 16, 17];
/// The types of numbers, versions, protocols and entities. An excerpt should not end with one.
const POOR_ENDS: [i32; 7] = [7, 8, 14, 20, 21, 22, 23];

/// The last argument of `ts_headline`.
struct Options {
    min_words: i64,
    max_words: i64,
    /// The length in bytes up to which a word should not end an excerpt.
    short_word: i64,
    max_fragments: i64,
    highlights_all: bool,
    start_sel: String,
    stop_sel: String,
    delimiter: String,
}

impl Options {
    fn parse(list: &str) -> Result<Self> {
        let mut options = Options {
            min_words: 15,
            max_words: 35,
            short_word: 3,
            max_fragments: 0,
            highlights_all: false,
            start_sel: "<b>".to_owned(),
            stop_sel: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
        };
        let invalid = |message: &str| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        for (name, value) in tsdict::deserialize(list)? {
            let number = || {
                value.trim().parse::<i32>().map(i64::from).map_err(|_| {
                    let message = format!("invalid input syntax for type integer: \"{value}\"");
                    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
                })
            };
            match name.to_ascii_lowercase().as_str() {
                "minwords" => options.min_words = number()?,
                "maxwords" => options.max_words = number()?,
                "shortword" => options.short_word = number()?,
                "maxfragments" => options.max_fragments = number()?,
                "highlightall" => {
                    let truths = ["1", "on", "true", "t", "y", "yes"];
                    options.highlights_all = truths.iter().any(|word| value.eq_ignore_ascii_case(word));
                }
                "startsel" => options.start_sel = value,
                "stopsel" => options.stop_sel = value,
                "fragmentdelimiter" => options.delimiter = value,
                _ => return invalid(&format!("unrecognized headline parameter: \"{name}\"")),
            }
        }
        let marks = [
            ("StartSel", &options.start_sel),
            ("StopSel", &options.stop_sel),
            ("FragmentDelimiter", &options.delimiter),
        ];
        match () {
            _ if let Some((name, _)) = marks.iter().find(|(_, mark)| i16::try_from(mark.len()).is_err()) => {
                invalid(&format!("value for \"{name}\" is too long"))
            }
            _ if options.highlights_all => Ok(options),
            _ if options.min_words >= options.max_words => invalid("MinWords should be less than MaxWords"),
            _ if options.min_words <= 0 => invalid("MinWords should be positive"),
            _ if options.short_word < 0 => invalid("ShortWord should be >= 0"),
            _ if options.max_fragments < 0 => invalid("MaxFragments should be >= 0"),
            _ => Ok(options),
        }
    }
}

/// A token of a document. One that matches several operands of the query is listed once for each.
#[derive(Clone)]
struct Token {
    text: String,
    kind: i32,
    position: u16,
    /// The index in the query of the operand that the token matches.
    matched_operand: Option<usize>,
    /// The token is listed for a further operand, and is not shown again.
    is_repetition: bool,
}

/// A possible excerpt under MaxFragments.
struct Fragment {
    tokens: Range<usize>,
    word_count: i64,
    hit_count: usize,
}

/// The tokens of a document, from which excerpts are chosen.
struct Document<'a> {
    tokens: Vec<Token>,
    options: &'a Options,
}

/// Returns the lexeme that stands for one operand of a query, and for no other.
fn operand_lexeme(operand: usize) -> String {
    format!("{operand:010}")
}

impl Document<'_> {
    /// Returns 1 if the token counts as a word, and else 0.
    fn word_count_at(&self, at: usize) -> i64 {
        let kind = self.tokens[at].kind;
        i64::from(!matches!(kind, BLANK | TAG) && !COMPOUNDS.contains(&kind))
    }

    fn is_hit(&self, at: usize) -> bool {
        self.tokens[at].matched_operand.is_some() && !self.tokens[at].is_repetition
    }

    fn count_hits(&self, tokens: Range<usize>) -> usize {
        tokens.filter(|at| self.is_hit(*at)).count()
    }

    fn is_good_end(&self, at: usize) -> bool {
        let token = &self.tokens[at];
        let is_long = token.text.len() as i64 > self.options.short_word;
        self.is_hit(at) || (self.word_count_at(at) > 0 && is_long && !POOR_ENDS.contains(&token.kind))
    }

    /// Returns the end of the longest start of `tokens` that stops at its word number `most`, and its number of words.
    fn take_words(&self, tokens: Range<usize>, most: i64) -> (usize, i64) {
        let (mut end, mut words) = (tokens.start, 0);
        while end < tokens.end && words < most {
            words += self.word_count_at(end);
            end += 1;
        }
        (end, words)
    }

    /// Returns the covers. `holds` tests the query on a `tsvector` of the operands' labels.
    fn find_covers(&self, holds: &dyn Fn(Value) -> Result<bool>) -> Result<Vec<Range<usize>>> {
        let longest = (self.options.max_words * 10).max(100).saturating_mul(self.options.max_fragments.max(1));
        let matches =
            Vec::from_iter(self.tokens.iter().enumerate().filter_map(|(at, token)| Some((at, token.matched_operand?))));
        let mut covers = Vec::new();
        for (skipped, (start, _)) in matches.iter().enumerate() {
            let mut positions = BTreeMap::<usize, Vec<u16>>::new();
            for (at, operand) in matches[skipped..].iter().take_while(|(at, _)| ((at - start) as i64) < longest) {
                let operand_positions = positions.entry(*operand).or_default();
                operand_positions.push(self.tokens[*at].position);
                operand_positions.dedup();
                let lexemes =
                    positions.iter().map(|(at, all)| Lexeme { word: operand_lexeme(*at), positions: all.clone() });
                if holds(Value::TsVector(lexemes.collect()))? {
                    covers.push(*start..at + 1);
                    break;
                }
            }
        }
        Ok(covers)
    }

    /// Widens or cuts a cover to an excerpt of MinWords to MaxWords, with good ends where that is possible.
    fn excerpt(&self, cover: &Range<usize>) -> Range<usize> {
        let Options { min_words, max_words, .. } = *self.options;
        let (mut start, (mut end, mut words)) = (cover.start, self.take_words(cover.clone(), max_words));
        if words >= max_words {
            // PostgreSQL examines the token behind the cut first.
            let mut last = end.min(cover.end - 1);
            while words > min_words && last > 0 && !self.is_good_end(last) {
                words -= self.word_count_at(last);
                (end, last) = (last, last - 1);
            }
            return start..end;
        }
        let is_complete =
            |edge: usize, words: i64| words >= max_words || (words >= min_words && self.is_good_end(edge));
        while end < self.tokens.len() && !is_complete(end - 1, words) {
            words += self.word_count_at(end);
            end += 1;
        }
        let is_short = words < min_words;
        while is_short && start > 0 && !is_complete(start, words) {
            start -= 1;
            words += self.word_count_at(start);
        }
        start..end
    }

    /// Returns the best single excerpt: one with its whole cover, with the most hits, and with a good end.
    fn best_excerpt(&self, covers: &[Range<usize>]) -> Option<Range<usize>> {
        let rank = |(cover, fragment): &(&Range<usize>, Range<usize>)| {
            Reverse((fragment.end >= cover.end, self.count_hits(fragment.clone()), self.is_good_end(fragment.end - 1)))
        };
        covers.iter().map(|cover| (cover, self.excerpt(cover))).min_by_key(rank).map(|(_, excerpt)| excerpt)
    }

    /// Splits a cover into fragments of at most MaxWords that begin and end with hits.
    fn split_cover(&self, cover: &Range<usize>, fragments: &mut Vec<Fragment>) {
        let (mut next, last) = (cover.start, cover.end - 1);
        while next <= last {
            let start = (next..last).find(|at| self.is_hit(*at)).unwrap_or(last);
            let (cut, mut words) = self.take_words(start..cover.end, self.options.max_words);
            let mut end = last;
            if cut < last {
                end = (start..=cut).rfind(|at| self.is_hit(*at)).unwrap_or(start);
                words -= (end + 1..=cut).map(|at| self.word_count_at(at)).sum::<i64>();
            }
            fragments.push(Fragment {
                tokens: start..end + 1,
                word_count: words,
                hit_count: self.count_hits(start..cut),
            });
            next = end + 1;
        }
    }

    /// Widens a fragment on both sides, up to MaxWords and up to the tokens that are shown already.
    fn widen(&self, fragment: Fragment, is_shown: &[bool]) -> Range<usize> {
        let (Range { mut start, mut end }, room) =
            (fragment.tokens.clone(), self.options.max_words - fragment.word_count);
        let mut added = 0;
        while start > 0 && added < room / 2 && !is_shown[start - 1] {
            start -= 1;
            added += self.word_count_at(start);
        }
        while start < fragment.tokens.start && !self.is_good_end(start) {
            added -= self.word_count_at(start);
            start += 1;
        }
        while end < self.tokens.len() && added < room && !is_shown[end] {
            added += self.word_count_at(end);
            end += 1;
        }
        while end > fragment.tokens.end && !self.is_good_end(end - 1) {
            end -= 1;
        }
        start..end
    }

    /// Returns for each token whether the headline shows it.
    fn select_tokens(&self, covers: &[Range<usize>]) -> Vec<bool> {
        let mut is_shown = vec![false; self.tokens.len()];
        let show = |is_shown: &mut [bool], tokens: Range<usize>| {
            tokens.for_each(|at| is_shown[at] = !self.tokens[at].is_repetition);
        };
        let mut fragments = Vec::new();
        match self.options.max_fragments {
            0 if self.options.highlights_all => return vec![true; self.tokens.len()],
            0 => self.best_excerpt(covers).into_iter().for_each(|excerpt| show(&mut is_shown, excerpt)),
            _ => covers.iter().for_each(|cover| self.split_cover(cover, &mut fragments)),
        }
        for _ in 0..self.options.max_fragments {
            let best =
                (0..fragments.len()).min_by_key(|at| (Reverse(fragments[*at].hit_count), fragments[*at].word_count));
            let Some(best) = best else { break };
            let chosen = self.widen(fragments.remove(best), &is_shown);
            fragments.retain(|other| other.tokens.end <= chosen.start || other.tokens.start >= chosen.end);
            show(&mut is_shown, chosen);
        }
        if !is_shown.contains(&true) {
            show(&mut is_shown, 0..self.take_words(0..self.tokens.len(), self.options.min_words).0);
        }
        is_shown
    }

    fn render(&self, is_shown: &[bool]) -> String {
        let (mut text, mut has_begun, mut has_gap) = (String::new(), false, false);
        for (token, is_shown) in self.tokens.iter().zip(is_shown).filter(|(token, _)| !token.is_repetition) {
            if *is_shown && has_gap {
                text += &self.options.delimiter;
            }
            (has_begun, has_gap) = (has_begun || *is_shown, has_begun && !is_shown);
            match token.kind {
                kind if !is_shown || COMPOUNDS.contains(&kind) => {}
                TAG if !self.options.highlights_all => text.push(' '),
                _ if token.matched_operand.is_none() => text += &token.text,
                _ => text.extend([self.options.start_sel.as_str(), &token.text, &self.options.stop_sel]),
            }
        }
        text
    }
}

impl TextSearchCall<'_> {
    /// Implements `ts_headline` for the arguments behind the configuration. `result` is the type of the document.
    pub(super) fn headline(&self, arguments: &[Value], result: u32) -> Result<Value> {
        let [Value::Text(document), Value::TsQuery(query), options @ ..] = arguments else {
            return Err(Error::internal("ts_headline has unexpected arguments"));
        };
        let options = Options::parse(options.first().and_then(Value::as_str).unwrap_or_default())?;
        let of_text = |text: &str| self.headline_of(text, query, &options);
        Ok(Value::Text(match result {
            oid::JSON => map_strings(document, &of_text)?,
            oid::JSONB => jsonb_in(&map_strings(document, &of_text)?)?,
            _ => of_text(document)?,
        }))
    }

    fn headline_of(&self, text: &str, query: &[QueryItem], options: &Options) -> Result<String> {
        let (mut tokens, mut count) = (Vec::new(), 0_i32);
        let rules = crate::collation::LetterRules::of_session(self.call.session);
        for (kind, text) in self.tokens(text)? {
            let found = self.lexize(kind, &text_search::folded_token(&text, rules));
            count = count.saturating_add(i32::from(found.is_some()));
            let lexeme = found.flatten();
            let mut operands = (0..query.len()).filter(|at| match (&query[*at], &lexeme) {
                (QueryItem::Operand { word, prefix, .. }, Some(lexeme)) => {
                    lexeme == word || (*prefix && lexeme.starts_with(word))
                }
                _ => false,
            });
            let (position, operand) = (limit_position(count), operands.next());
            let token = Token { text, kind, position, matched_operand: operand, is_repetition: false };
            let repeat = |at: usize| Token { matched_operand: Some(at), is_repetition: true, ..token.clone() };
            let repetitions = Vec::from_iter(operands.map(repeat));
            tokens.extend(std::iter::once(token).chain(repetitions));
        }
        let labelled = query.iter().enumerate().map(|(at, item)| match item {
            QueryItem::Operand { .. } => QueryItem::Operand { word: operand_lexeme(at), weight: 0, prefix: false },
            operator => operator.clone(),
        });
        let labelled = Value::TsQuery(labelled.collect());
        let holds = |vector: Value| -> Result<bool> {
            self.call.session.interrupted()?;
            Ok(call_builtin(MATCH, self.call, &[vector, labelled.clone()])? == Value::Bool(true))
        };
        let document = Document { tokens, options };
        let is_whole = options.highlights_all && options.max_fragments == 0;
        let covers = if is_whole { Vec::new() } else { document.find_covers(&holds)? };
        Ok(document.render(&document.select_tokens(&covers)))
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
        json_escape(&if after.trim_start().starts_with(':') { text } else { change(&text)? }, &mut changed);
        json = after;
    }
    changed.extend(json.split_ascii_whitespace());
    Ok(changed)
}
