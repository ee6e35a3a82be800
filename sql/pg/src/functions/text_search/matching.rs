//! Whether and where a query matches (manual, 12.1.2).
//!
//! Outside of a phrase, a subtree is true or false. Within one, it stands for the positions at which it matches.

use std::ops::RangeInclusive;

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{
    Lexeme, QueryItem, TSQUERY_AND, TSQUERY_NOT, TSQUERY_OR, TSQUERY_PHRASE, Value, position_of, weight_of,
};

use super::{configuration::Configuration, push, query::Syntax, query_at, text_at, vector, vector_at};
use crate::interrupt;

/// The places at which a subtree matches.
#[derive(Default)]
pub(super) struct Spans {
    /// The position of the last word of each match, ascending.
    pub ends: Vec<u16>,
    /// The distance from the first word of a match to its last.
    pub width: i32,
    /// The subtree matches at all positions but `ends`.
    is_negated: bool,
}

impl Spans {
    fn is_empty(&self) -> bool {
        self.ends.is_empty() && !self.is_negated
    }

    /// Returns the positions at which `holds` is true of two operands, after each has been shifted by its offset.
    fn combine(operands: [(&Spans, i32); 2], width: i32, holds: fn(bool, bool) -> bool) -> Result<Spans> {
        let [(left, _), (right, _)] = operands;
        interrupt::step(left.ends.len() + right.ends.len())?;
        let shifted = |side: usize, at: usize| {
            let (spans, offset) = operands[side];
            spans.ends.get(at).map_or(i32::MAX, |end| i32::from(position_of(*end)).saturating_add(offset))
        };

        let mut combined = Spans { ends: Vec::new(), width, is_negated: holds(left.is_negated, right.is_negated) };
        let mut next = [0, 0];
        while next[0] < left.ends.len() || next[1] < right.ends.len() {
            let ends = [shifted(0, next[0]), shifted(1, next[1])];
            let end = ends[0].min(ends[1]);
            let is_listed = [ends[0] == end, ends[1] == end];
            let matches = holds(is_listed[0] != left.is_negated, is_listed[1] != right.is_negated);
            if matches != combined.is_negated && end > 0 {
                combined.ends.push(end as u16);
            }
            next = [next[0] + usize::from(is_listed[0]), next[1] + usize::from(is_listed[1])];
        }
        Ok(combined)
    }
}

/// Something that a query can match. Operands are named by their places among the query's items.
pub(super) trait Document {
    fn query(&self) -> &[QueryItem];

    fn contains(&self, operand: usize) -> Result<bool>;

    /// Returns the distinct positions of an operand in ascending order, or `None` if it occurs without positions.
    fn positions(&self, operand: usize) -> Result<Option<Vec<u16>>>;

    /// Returns whether the subtree at `at` matches.
    fn matches(&self, at: usize) -> Result<bool> {
        interrupt::step(4)?;
        let &QueryItem::Operator { op, left, .. } = &self.query()[at] else { return self.contains(at) };
        Ok(match op {
            TSQUERY_NOT => !self.matches(at + 1)?,
            TSQUERY_AND => self.matches(at + left as usize)? && self.matches(at + 1)?,
            TSQUERY_OR => self.matches(at + left as usize)? || self.matches(at + 1)?,
            _ => self.spans(at)?.is_some_and(|spans| !spans.is_empty()),
        })
    }

    /// Returns where the subtree at `at` matches, or `None` if that depends on positions that the document lacks.
    fn spans(&self, at: usize) -> Result<Option<Spans>> {
        interrupt::step(4)?;
        let &QueryItem::Operator { op, distance, left } = &self.query()[at] else {
            return Ok(self.positions(at)?.map(|ends| Spans { ends, ..Spans::default() }));
        };
        if op == TSQUERY_NOT {
            return Ok(self.spans(at + 1)?.map(|spans| Spans { is_negated: !spans.is_negated, ..spans }));
        }

        let is_decisive = |spans: &Option<Spans>| op != TSQUERY_OR && spans.as_ref().is_some_and(Spans::is_empty);
        let first = self.spans(at + left as usize)?;
        if is_decisive(&first) {
            return Ok(Some(Spans::default()));
        }
        let second = self.spans(at + 1)?;
        if is_decisive(&second) {
            return Ok(Some(Spans::default()));
        }
        let (Some(first), Some(second)) = (first, second) else { return Ok(None) };

        if op == TSQUERY_PHRASE {
            let offset = second.width.saturating_add(distance.into());
            let width = first.width.saturating_add(offset);
            return Spans::combine([(&first, offset), (&second, 0)], width, |a, b| a && b).map(Some);
        }

        // The operands of `&` and `|` begin together.
        let widths = [&first, &second].map(|spans| if spans.is_empty() { 0 } else { spans.width });
        let width = widths[0].max(widths[1]);
        let holds: fn(bool, bool) -> bool = if op == TSQUERY_AND { |a, b| a && b } else { |a, b| a || b };
        Spans::combine([(&first, width - widths[0]), (&second, width - widths[1])], width, holds).map(Some)
    }

    /// If the subtree at `at` matches, returns its conjunctive normal form without the negations: a match needs one
    /// span of each member. The size of that form can be exponential.
    fn required_spans(&self, at: usize) -> Result<Option<Vec<Spans>>> {
        let (op, left) = match self.query()[at] {
            QueryItem::Operator { op, left, .. } if op != TSQUERY_PHRASE => (op, at + left as usize),
            _ => {
                let spans = self.spans(at)?.filter(|spans| !spans.is_empty());
                return Ok(spans.map(|spans| if spans.is_negated { Vec::new() } else { vec![spans] }));
            }
        };
        if op == TSQUERY_NOT {
            return Ok((!self.matches(at + 1)?).then(Vec::new));
        }

        let mut all = Vec::new();
        match (self.required_spans(left)?, self.required_spans(at + 1)?) {
            (Some(first), Some(second)) if op == TSQUERY_AND || first.is_empty() || second.is_empty() => {
                all = first;
                second.into_iter().try_for_each(|spans| push(&mut all, spans))?;
            }
            (Some(first), Some(second)) => {
                for (one, other) in first.iter().flat_map(|one| second.iter().map(move |other| (one, other))) {
                    let width = one.width.max(other.width);
                    push(&mut all, Spans::combine([(one, 0), (other, 0)], width, |a, b| a || b)?)?;
                }
            }
            _ if op == TSQUERY_AND => return Ok(None),
            (first, second) => return Ok(first.or(second)),
        }
        Ok(Some(all))
    }
}

/// Returns the lexemes of a `tsvector` that an operand names, with the index of the first.
pub(super) fn find<'a>(lexemes: &'a [Lexeme], word: &str, is_prefix: bool) -> (usize, &'a [Lexeme]) {
    let start = lexemes.partition_point(|lexeme| lexeme.word.as_str() < word);
    let rest = &lexemes[start..];
    let count = if is_prefix {
        rest.partition_point(|lexeme| lexeme.word.starts_with(word))
    } else {
        usize::from(rest.first().is_some_and(|lexeme| lexeme.word == word))
    };
    (start, &rest[..count])
}

/// Returns whether a position has one of the weights of an operand. An operand without weights takes all.
pub(super) fn has_weight(position: u16, weights: u8) -> bool {
    weights == 0 || weights & (1 << weight_of(position)) != 0
}

struct Vector<'a> {
    lexemes: &'a [Lexeme],
    query: &'a [QueryItem],
}

impl Vector<'_> {
    /// Returns the lexemes that an operand names, and its weights.
    fn lookup(&self, operand: usize) -> (&[Lexeme], u8) {
        match &self.query[operand] {
            QueryItem::Operand { word, weight, prefix } => (find(self.lexemes, word, *prefix).1, *weight),
            QueryItem::Operator { .. } => (&[], 0),
        }
    }
}

impl Document for Vector<'_> {
    fn query(&self) -> &[QueryItem] {
        self.query
    }

    fn contains(&self, operand: usize) -> Result<bool> {
        let (lexemes, weights) = self.lookup(operand);
        for Lexeme { positions, .. } in lexemes {
            if positions.is_empty() || positions.iter().any(|position| has_weight(*position, weights)) {
                return Ok(true);
            }
            interrupt::step(positions.len())?;
        }
        Ok(false)
    }

    fn positions(&self, operand: usize) -> Result<Option<Vec<u16>>> {
        let (lexemes, weights) = self.lookup(operand);
        let mut all = Vec::new();
        for Lexeme { positions, .. } in lexemes {
            if positions.is_empty() {
                return Ok(None);
            }
            interrupt::step(positions.len())?;
            all.extend(positions.iter().copied().filter(|position| has_weight(*position, weights)).map(position_of));
        }

        all.sort_unstable();
        all.dedup();
        all.shrink_to_fit();
        Ok(Some(all))
    }
}

/// An occurrence of a word. Occurrences sort by their positions, and then by a number that the caller chooses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub position: u16,
    pub order: u32,
}

/// A part of a document in which the places of all operands have been found.
pub(super) struct Window<'a> {
    pub query: &'a [QueryItem],
    /// The ascending places of each of the query's items in the whole document.
    pub places: &'a [Vec<Place>],
    pub range: RangeInclusive<Place>,
}

impl Window<'_> {
    fn places_from_start(&self, operand: usize) -> &[Place] {
        let places = &self.places[operand];
        &places[places.partition_point(|place| place < self.range.start())..]
    }
}

impl Document for Window<'_> {
    fn query(&self) -> &[QueryItem] {
        self.query
    }

    fn contains(&self, operand: usize) -> Result<bool> {
        Ok(self.places_from_start(operand).first().is_some_and(|place| place <= self.range.end()))
    }

    fn positions(&self, operand: usize) -> Result<Option<Vec<u16>>> {
        let mut positions = Vec::new();
        for place in self.places_from_start(operand).iter().take_while(|place| *place <= self.range.end()) {
            interrupt::step(1)?;
            if positions.last() != Some(&place.position) {
                positions.push(place.position);
            }
        }
        Ok(Some(positions))
    }
}

/// An empty query matches nothing.
fn is_match(lexemes: &[Lexeme], query: &[QueryItem]) -> Result<Value> {
    Ok(Value::Bool(!query.is_empty() && Vector { lexemes, query }.matches(0)?))
}

/// Implements `tsvector @@ tsquery`.
pub(crate) fn vector_matches(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    is_match(vector_at(arguments, 0)?, query_at(arguments, 1)?)
}

/// Implements `tsquery @@ tsvector`.
pub(crate) fn query_matches(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    is_match(vector_at(arguments, 1)?, query_at(arguments, 0)?)
}

/// Implements `text @@ tsquery` and `text @@ text`.
pub(crate) fn text_matches(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = Configuration::of_call(call, arguments)?;
    let lexemes = vector::lexemes_of(&configuration, text_at(arguments, 0)?)?;
    match arguments.get(1) {
        Some(Value::Text(words)) => is_match(&lexemes, &Syntax::PLAIN.parse(&configuration, words)?),
        _ => is_match(&lexemes, query_at(arguments, 1)?),
    }
}
