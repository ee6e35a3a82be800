//! Index terms of the operator classes of `pg_trgm` and `btree_gist`. Pure logic, without I/O.
//!
//! | class | terms | operators |
//! | --- | --- | --- |
//! | trigrams | those of [`terms`], and the trigrams of `pg_trgm` | `LIKE` `ILIKE` `=` `%` `%>` `%>>` |
//! | a scalar's | the start of the value's sort key | `=` |
//!
//! As with [`terms`], a search may return false positives, and the bytes of a term are part of the storage
//! format.

use std::collections::BTreeSet;

use rupg_analyze::{Expr, ExprKind};
use rupg_common::Result;
use rupg_func::base_type;
use rupg_types::{Value, oid};

use super::{has_stored_sort_key, stored_sort_key};
use crate::{
    Runtime,
    extensions::{self, pg_trgm},
    values::{
        keys,
        terms::{self, TermQuery},
    },
};

/// Longer sort keys are truncated to this length in a term.
const MAX_TERM_BYTES: usize = 200;

/// Returns the terms under which a trigram index stores a text. NULL has none.
pub fn trigrams(value: &Value) -> Result<BTreeSet<Vec<u8>>> {
    let mut all = terms::of(oid::TEXT, value)?;
    if let Value::Text(text) = value {
        all.extend(pg_trgm::trigrams(text));
    }
    Ok(all)
}

/// If the expression calls a similarity operator of `pg_trgm`, returns the names of the operator and of its commutator,
/// and the two operands.
pub fn similarity_call(expr: &Expr) -> Option<([&'static str; 2], &Expr, &Expr)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let [left, right, ..] = &call.args[..] else { return None };
    let names = match extensions::symbol(call.oid)? {
        "similarity_op" => ["%", "%"],
        "word_similarity_op" => ["<%", "%>"],
        "word_similarity_commutator_op" => ["%>", "<%"],
        "strict_word_similarity_op" => ["<<%", "%>>"],
        "strict_word_similarity_commutator_op" => ["%>>", "<<%"],
        _ => return None,
    };
    Some((names, left, right))
}

/// Returns the name of the setting with the threshold of a similarity operator whose left operand an index can search.
fn threshold_of(operator: &str) -> Option<&'static str> {
    match operator {
        "%" => Some(pg_trgm::SIMILARITY),
        "%>" => Some(pg_trgm::WORD),
        "%>>" => Some(pg_trgm::STRICT_WORD),
        _ => None,
    }
}

/// Returns whether [`search_trigrams`] supports this operator.
pub fn serves_trigrams(operator: &str) -> bool {
    threshold_of(operator).is_some() || terms::serves(oid::TEXT, operator)
}

/// Returns the search of a trigram index for `text OPERATOR operand`. Returns `None` if the index cannot help.
pub fn search_trigrams(operator: &str, operand: &Value, runtime: &Runtime<'_>) -> Option<TermQuery> {
    let (Some(setting), Value::Text(text)) = (threshold_of(operator), operand) else {
        return terms::search(oid::TEXT, operator, operand);
    };
    let (threshold, wanted) = (pg_trgm::threshold_in(runtime, setting).ok()?, pg_trgm::trigrams(text));
    // With a given number of common trigrams, a text is most similar if it has no others.
    match (0..=wanted.len()).find(|common| pg_trgm::share(*common, wanted.len(), *common) >= threshold) {
        Some(0) => None,
        Some(common) => Some(TermQuery::AtLeast(common, wanted.into_iter().collect())),
        None => Some(TermQuery::Any(Vec::new())),
    }
}

/// Returns whether [`scalar`] supports the type.
pub fn has_scalar(of: u32) -> bool {
    keys::is_ordered(of) && !crate::catalog::types::is_of_extension(of) && has_stored_sort_key(base_type(of))
}

/// Returns the term of a value of a type that [`has_scalar`]. Equal values have the same term. NULL has none.
pub fn scalar(of: u32, value: &Value) -> Result<Option<Vec<u8>>> {
    if value.is_null() {
        return Ok(None);
    }
    let mut key = stored_sort_key(of, value)?;
    key.truncate(MAX_TERM_BYTES);
    Ok(Some(key))
}
