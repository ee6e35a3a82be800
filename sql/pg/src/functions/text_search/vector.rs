//! The functions that build a `tsvector` or take many apart.

use std::collections::BTreeMap;

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Lexeme, TSVECTOR_MAX_DATA, TSVECTOR_MAX_POSITIONS, Value, limit_position, oid, weight_of};

use super::{
    configuration::Configuration,
    json::{self, Piece, PieceKind},
    push, text_at, unexpected_arguments, vector_at,
};
use crate::{catalog, interrupt};

/// Collects the lexemes of some texts.
#[derive(Default)]
struct VectorBuilder {
    positions: BTreeMap<String, Vec<u16>>,
    last_position: i32,
}

impl VectorBuilder {
    /// Adds a text. A position is skipped after one with lexemes, so that no phrase spans two texts.
    fn add(&mut self, configuration: &Configuration<'_>, text: &str) -> Result<()> {
        let mut has_lexeme = false;
        configuration.each_word(&configuration.folding.text(text)?, |word| {
            self.last_position = self.last_position.saturating_add(1);
            if let Some(lexeme) = word {
                let positions = self.positions.entry(lexeme).or_default();
                let position = limit_position(self.last_position);
                if positions.len() < TSVECTOR_MAX_POSITIONS - 1 && positions.last() != Some(&position) {
                    positions.push(position);
                }
                has_lexeme = true;
            }
            Ok(())
        })?;
        self.last_position = self.last_position.saturating_add(has_lexeme.into());
        Ok(())
    }

    /// Fails with 54000 if the lexemes are too many for a `tsvector`.
    fn finish(self) -> Result<Vec<Lexeme>> {
        interrupt::allocate(self.positions.len() * size_of::<Lexeme>())?;
        let lexemes = Vec::from_iter(self.positions.into_iter().map(|(word, positions)| Lexeme { word, positions }));
        let length = rupg_types::tsvector_data_len(&lexemes);
        if length > TSVECTOR_MAX_DATA {
            let message = format!("string is too long for tsvector ({length} bytes, max {TSVECTOR_MAX_DATA} bytes)");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(lexemes)
    }
}

pub(super) fn lexemes_of(configuration: &Configuration<'_>, text: &str) -> Result<Vec<Lexeme>> {
    let mut builder = VectorBuilder::default();
    builder.add(configuration, text)?;
    builder.finish()
}

/// Implements `to_tsvector` of a text.
pub(crate) fn of_text(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = Configuration::of_call(call, arguments)?;
    lexemes_of(&configuration, text_at(arguments, 0)?).map(Value::TsVector)
}

/// Implements `to_tsvector` of a JSON document, and `json_to_tsvector`, which also has a filter.
pub(crate) fn of_json(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (configuration, arguments) = Configuration::of_call(call, arguments)?;
    let kinds = arguments.get(1).and_then(Value::as_str).map_or(Ok(vec![PieceKind::String]), json::filter_kinds)?;

    let mut builder = VectorBuilder::default();
    let mut rest = text_at(arguments, 0)?;
    while let Some(piece) = Piece::take(&mut rest)? {
        if kinds.contains(&piece.kind) {
            builder.add(&configuration, &piece.text()?)?;
        }
    }
    builder.finish().map(Value::TsVector)
}

/// Implements `ts_delete` with an array of lexemes.
pub(crate) fn delete_all(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let lexemes = vector_at(arguments, 0)?;
    let Some(Value::Array(words)) = arguments.get(1) else { return Err(unexpected_arguments()) };

    let mut is_kept = vec![true; lexemes.len()];
    for word in words.values.iter().flatten().filter_map(Value::as_str) {
        interrupt::step(16)?;
        if let Ok(at) = lexemes.binary_search_by(|lexeme| lexeme.word.as_str().cmp(word)) {
            is_kept[at] = false;
        }
    }
    let kept = lexemes.iter().zip(is_kept).filter(|(_, is_kept)| *is_kept);
    Ok(Value::TsVector(kept.map(|(lexeme, _)| lexeme.clone()).collect()))
}

/// Implements `ts_stat`: for each lexeme in the result of a query, the number of its documents and occurrences.
pub(crate) fn statistics(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let letters = arguments.get(1).and_then(Value::as_str).unwrap_or_default().to_ascii_uppercase();
    let is_counted = ['D', 'C', 'B', 'A'].map(|weight| letters.contains(weight));
    let has_filter = is_counted.contains(&true);

    let (types, rows) = call.session.run_query(text_at(arguments, 0)?)?;
    if !matches!(types[..], [only] if catalog::types::base_type(only) == oid::TSVECTOR) {
        pg_bail!(INVALID_PARAMETER_VALUE, "ts_stat query must return one tsvector column");
    }

    let mut counts = BTreeMap::<&str, [i32; 2]>::new();
    for lexeme in rows.iter().flat_map(|row| vector_at(row, 0).unwrap_or_default()) {
        interrupt::step(16 + lexeme.positions.len())?;
        let occurrences = if has_filter {
            lexeme.positions.iter().filter(|position| is_counted[usize::from(weight_of(**position))]).count()
        } else {
            lexeme.positions.len().max(1)
        };
        if occurrences > 0 {
            let [documents, total] = counts.entry(&lexeme.word).or_default();
            *documents = documents.saturating_add(1);
            *total = total.saturating_add(occurrences as i32);
        }
    }

    let mut statistics = Vec::new();
    for (word, [documents, total]) in counts.into_iter().rev() {
        push(&mut statistics, vec![Value::text(word), Value::Int4(documents), Value::Int4(total)])?;
    }
    Ok(statistics)
}
