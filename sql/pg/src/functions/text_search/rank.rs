//! `ts_rank` and `ts_rank_cd` (manual, 12.3.3).
//!
//! Applications compare ranks, so each step has the precision that it has in PostgreSQL, single or double.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{Array, Lexeme, QueryItem, TSQUERY_AND, TSQUERY_PHRASE, Value, position_of, weight_of};

use super::{
    matching::{Document, Place, Window, find, has_weight},
    push, query_at, vector_at,
};
use crate::interrupt;

/// The weights of D, C, B and A.
const DEFAULT_WEIGHTS: [f32; 4] = [0.1, 0.2, 0.4, 1.0];
/// The position that a lexeme without positions is taken to have.
const UNKNOWN_POSITION: u16 = (1 << 14) - 1;
/// The place of the weight in [`Place::order`].
const WEIGHT_SHIFT: u32 = 30;

/// The bits of the argument `normalization`, by what they divide the rank by.
const BY_LOG_OF_LENGTH: i64 = 1;
const BY_LENGTH: i64 = 2;
const BY_DISTANCE_OF_COVERS: i64 = 4;
const BY_LEXEMES: i64 = 8;
const BY_LOG_OF_LEXEMES: i64 = 16;
const BY_ITSELF_PLUS_ONE: i64 = 32;

/// The arguments of a call.
struct Ranking<'a> {
    weights: [f32; 4],
    lexemes: &'a [Lexeme],
    query: &'a [QueryItem],
    normalization: i64,
}

/// Reads an array of weights. A negative one stands for the default.
fn read_weights(array: &Array<Value>) -> Result<[f32; 4]> {
    if array.dims.len() != 1 {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "array of weight must be one-dimensional");
    }
    if array.values.len() < DEFAULT_WEIGHTS.len() {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "array of weight is too short");
    }
    if array.values.contains(&None) {
        pg_bail!(NULL_VALUE_NOT_ALLOWED, "array of weight must not contain nulls");
    }

    let weights: [f32; 4] = std::array::from_fn(|at| match array.values[at] {
        Some(Value::Float4(weight)) if weight >= 0.0 => weight,
        _ => DEFAULT_WEIGHTS[at],
    });
    if weights.iter().any(|weight| *weight > 1.0) {
        pg_bail!(INVALID_PARAMETER_VALUE, "weight out of range");
    }
    Ok(weights)
}

/// Returns how much two words count at a distance.
fn closeness(distance: u16) -> f32 {
    if distance > 100 { 1e-30 } else { (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32 }
}

fn log2_of_next(count: usize) -> f64 {
    ((count + 1) as f64).ln() / 2.0_f64.ln()
}

impl<'a> Ranking<'a> {
    fn of(arguments: &'a [Value]) -> Result<Self> {
        let (weights, others) = match arguments {
            [Value::Array(weights), others @ ..] => (read_weights(weights)?, others),
            _ => (DEFAULT_WEIGHTS, arguments),
        };
        let normalization = others.get(2).and_then(Value::as_i64).unwrap_or(0);
        Ok(Ranking { weights, lexemes: vector_at(others, 0)?, query: query_at(others, 1)?, normalization })
    }

    fn divides(&self, by: i64) -> bool {
        self.normalization & by != 0
    }

    fn weight(&self, position: u16) -> f32 {
        self.weights[usize::from(weight_of(position))]
    }

    /// Returns the number of words in the document.
    fn length(&self) -> usize {
        self.lexemes.iter().map(|lexeme| lexeme.positions.len().max(1)).sum()
    }

    /// Returns the lexemes that each distinct word of the query names.
    fn lexemes_by_word(&self) -> Result<Vec<&'a [Lexeme]>> {
        let mut words = Vec::new();
        for item in self.query {
            if let QueryItem::Operand { word, prefix, .. } = item {
                push(&mut words, (word.as_str(), *prefix))?;
            }
        }

        // PostgreSQL's unstable sort decides which of `a` and `a:*` stays.
        rupg_common::qsort(&mut words, &mut |one, other| interrupt::step(1).map(|()| one.0.cmp(other.0)))?;
        words.dedup_by_key(|(word, _)| *word);
        let lookup = |(word, is_prefix)| interrupt::step(16).map(|()| find(self.lexemes, word, is_prefix).1);
        words.into_iter().map(lookup).collect()
    }

    /// Returns the mean over the words of a sum of their weights, in which later occurrences count less and less.
    fn by_frequency(&self, by_word: &[&[Lexeme]]) -> Result<f32> {
        /// The sum of 1 / n² for all n.
        const LIMIT_OF_SUM: f64 = 1.644_934_066_85;

        let mut rank = 0.0_f32;
        for lexeme in by_word.iter().copied().flatten() {
            let positions = if lexeme.positions.is_empty() { &[UNKNOWN_POSITION] } else { &lexeme.positions[..] };
            interrupt::step(positions.len())?;

            // The first of the greatest weights counts in full.
            let mut sum = 0.0;
            let mut greatest = -1.0;
            let mut share_of_greatest = 0.0;
            for (number, position) in (1_u32..).zip(positions) {
                let weight = self.weight(*position);
                let share = weight / (number * number) as f32;
                sum += share;
                if weight > greatest {
                    greatest = weight;
                    share_of_greatest = share;
                }
            }
            rank = (f64::from(rank) + f64::from(greatest + sum - share_of_greatest) / LIMIT_OF_SUM) as f32;
        }
        Ok(rank / by_word.len() as f32)
    }

    /// Returns a rank that grows with each pair of occurrences of two words, the more the closer they are.
    fn by_closeness(&self, by_word: &[&[Lexeme]]) -> Result<f32> {
        let mut rank = None;
        // Of the lexemes with a prefix, only the last is paired with later words.
        let mut earlier = Vec::<&Lexeme>::new();
        for lexemes in by_word {
            for lexeme in *lexemes {
                earlier.iter().try_for_each(|other| self.add_pairs(lexeme, other, &mut rank))?;
            }
            earlier.extend(lexemes.last());
        }
        Ok(rank.unwrap_or(1e-20))
    }

    fn add_pairs(&self, one: &Lexeme, other: &Lexeme, rank: &mut Option<f32>) -> Result<()> {
        let has_positions = !one.positions.is_empty() && !other.positions.is_empty();
        let [firsts, seconds] = [one, other]
            .map(|lexeme| if lexeme.positions.is_empty() { &[UNKNOWN_POSITION] } else { &lexeme.positions[..] });

        for first in firsts {
            interrupt::step(seconds.len())?;
            for second in seconds {
                let distance = match position_of(*first).abs_diff(position_of(*second)) {
                    0 if has_positions => continue,
                    0 => u16::MAX,
                    distance => distance,
                };
                let pair = f64::from(self.weight(*first) * self.weight(*second) * closeness(distance)).sqrt() as f32;
                let combined = |rank: f32| (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(pair))) as f32;
                *rank = Some(rank.map_or(pair, combined));
            }
        }
        Ok(())
    }

    /// Returns the places of each of the query's items. The order of a place is its weight, followed by its lexeme.
    fn places(&self) -> Result<Vec<Vec<Place>>> {
        let mut by_item = Vec::new();
        for item in self.query {
            let mut places = Vec::new();
            if let QueryItem::Operand { word, weight, prefix } = item {
                let (first, lexemes) = find(self.lexemes, word, *prefix);
                for (index, lexeme) in (first as u32..).zip(lexemes) {
                    interrupt::step(1 + lexeme.positions.len())?;
                    let positions = lexeme.positions.iter().filter(|position| has_weight(**position, *weight));
                    places.extend(positions.map(|position| Place {
                        position: position_of(*position),
                        order: (u32::from(weight_of(*position)) << WEIGHT_SHIFT) | index,
                    }));
                }
            }
            places.sort_unstable();
            push(&mut by_item, places)?;
        }
        Ok(by_item)
    }

    /// Returns the *cover* that ends first among `places`: a shortest run of them that matches the query.
    fn first_cover(&self, by_item: &[Vec<Place>], places: &[Place]) -> Result<Option<(usize, usize)>> {
        let matches = |start: usize, end: usize| {
            Window { query: self.query, places: by_item, range: places[start]..=places[end] }.matches(0)
        };
        for end in 0..places.len() {
            if matches(0, end)? {
                let mut start = end;
                while start > 0 && !matches(start, end)? {
                    start -= 1;
                }
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    /// Returns how much a cover counts: the harmonic mean of its weights, divided among the other words in it.
    fn density(&self, cover: &[Place], length: i32) -> f64 {
        let inverse = |place: &Place| 1.0 / f64::from(self.weights[(place.order >> WEIGHT_SHIFT) as usize]);
        let mean = cover.len() as f64 / cover.iter().map(inverse).sum::<f64>();
        // Where several words share a position, their number is guessed.
        let gaps = cover.len() as i32 - 1;
        mean / f64::from(1 + if length < gaps { gaps / 2 } else { length - gaps })
    }
}

/// Implements `ts_rank`.
pub(crate) fn by_words(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ranking = Ranking::of(arguments)?;
    if ranking.lexemes.is_empty() || ranking.query.is_empty() {
        return Ok(Value::Float4(0.0));
    }

    let by_word = ranking.lexemes_by_word()?;
    let needs_all = matches!(ranking.query[0], QueryItem::Operator { op: TSQUERY_AND | TSQUERY_PHRASE, .. });
    let mut rank = if needs_all && by_word.len() > 1 {
        ranking.by_closeness(&by_word)?
    } else {
        ranking.by_frequency(&by_word)?
    };

    if ranking.divides(BY_LOG_OF_LENGTH) {
        rank = (f64::from(rank) / log2_of_next(ranking.length())) as f32;
    }
    if ranking.divides(BY_LENGTH) {
        rank /= ranking.length() as f32;
    }
    if ranking.divides(BY_LEXEMES) {
        rank /= ranking.lexemes.len() as f32;
    }
    if ranking.divides(BY_LOG_OF_LEXEMES) {
        rank = (f64::from(rank) / log2_of_next(ranking.lexemes.len())) as f32;
    }
    if ranking.divides(BY_ITSELF_PLUS_ONE) {
        rank /= rank + 1.0;
    }
    Ok(Value::Float4(rank))
}

/// Implements `ts_rank_cd`.
pub(crate) fn by_covers(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ranking = Ranking::of(arguments)?;
    let by_item = ranking.places()?;
    let mut distinct = BTreeSet::new();
    for place in by_item.iter().flatten() {
        interrupt::step(8)?;
        distinct.insert(*place);
    }
    if distinct.is_empty() {
        return Ok(Value::Float4(0.0));
    }

    let places = Vec::from_iter(distinct);
    let mut rest = &places[..];
    let mut rank = 0.0;
    let mut middles = Vec::new();
    while let Some((start, end)) = ranking.first_cover(&by_item, rest)? {
        let [first, last] = [start, end].map(|at| i32::from(rest[at].position));
        rank += ranking.density(&rest[start..=end], last - first);
        middles.push(f64::from(first + last) / 2.0);
        rest = &rest[start + 1..];
    }

    if ranking.divides(BY_LOG_OF_LENGTH) {
        rank /= ((ranking.length() + 1) as f64).ln();
    }
    if ranking.divides(BY_LENGTH) {
        rank /= ranking.length() as f64;
    }
    if ranking.divides(BY_DISTANCE_OF_COVERS) {
        let distances = middles.windows(2).map(|pair| pair[1] - pair[0]).filter(|distance| *distance > 0.0);
        let inverses: f64 = distances.map(|distance| 1.0 / distance).sum();
        if inverses > 0.0 {
            rank /= middles.len() as f64 / inverses;
        }
    }
    if ranking.divides(BY_LEXEMES) {
        rank /= ranking.lexemes.len() as f64;
    }
    if ranking.divides(BY_LOG_OF_LEXEMES) {
        rank /= log2_of_next(ranking.lexemes.len());
    }
    if ranking.divides(BY_ITSELF_PLUS_ONE) {
        rank /= rank + 1.0;
    }
    Ok(Value::Float4(rank as f32))
}
