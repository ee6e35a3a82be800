//! Index terms of the operator classes of `pg_trgm`, `btree_gist`, `ltree` and `cube`. Pure logic, without I/O.
//!
//! | class | terms | operators |
//! | --- | --- | --- |
//! | trigrams | those of [`terms`], and the trigrams of `pg_trgm` | `LIKE` `ILIKE` `=` `%` `%>` `%>>` |
//! | paths | the start of the path, with a dot at each end | `<@` `@>` `~` |
//! | cubes | a point's first three coordinates | `<@` `@>` `&&` |
//! | a scalar's | the start of the value's sort key | `=` |
//!
//! As with [`terms`], a search may return false positives, and the bytes of a term are part of the storage
//! format.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{has_stored_sort_key, stored_sort_key};
use crate::{
    Runtime,
    collation::LetterRules,
    extensions::{self, cube, ltree, pg_trgm},
    tree::{Expr, ExprKind, base_type},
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
        all.extend(pg_trgm::index_terms(text, LetterRules::Unicode)?);
        // An index does not know its database's LC_CTYPE, so it also has the trigrams under "C".
        if !text.is_ascii() {
            all.extend(pg_trgm::index_terms(text, LetterRules::Ascii)?);
        }
    }
    Ok(all)
}

/// The names of the operators of `ltree`. Their symbols would be taken for those of arrays and texts.
const IS_ANCESTOR: &str = "is an ancestor of";
const IS_DESCENDANT: &str = "is a descendant of";
const MATCHES_PATTERN: &str = "matches the lquery";
/// The name of the operators `&&`, `@>` and `<@` of `cube`, which all have the same search.
pub const MEETS_CUBE: &str = "meets the cube";

/// If the expression calls an operator of an extension that an index can serve, returns the names of the
/// operator and of its commutator, and the two operands.
pub fn extension_call(expr: &Expr) -> Option<([&'static str; 2], &Expr, &Expr)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let [left, right, ..] = &call.args[..] else { return None };
    let names = match extensions::symbol(call.oid)? {
        "similarity_op" => ["%", "%"],
        "word_similarity_op" => ["<%", "%>"],
        "word_similarity_commutator_op" => ["%>", "<%"],
        "strict_word_similarity_op" => ["<<%", "%>>"],
        "strict_word_similarity_commutator_op" => ["%>>", "<<%"],
        "ltree_isparent" => [IS_ANCESTOR, IS_DESCENDANT],
        "ltree_risparent" => [IS_DESCENDANT, IS_ANCESTOR],
        "cube_overlap" | "cube_contains" | "cube_contained" => [MEETS_CUBE; 2],
        "ltq_regex" | "ltq_rregex" => [MATCHES_PATTERN; 2],
        _ => return None,
    };
    Some((names, left, right))
}

/// Returns the name of the setting with the threshold of a similarity operator whose left operand an index can search.
fn threshold_setting(operator: &str) -> Option<&'static str> {
    match operator {
        "%" => Some(pg_trgm::SIMILARITY),
        "%>" => Some(pg_trgm::WORD),
        "%>>" => Some(pg_trgm::STRICT_WORD),
        _ => None,
    }
}

/// Returns whether [`search_trigrams`] supports this operator.
pub fn serves_trigrams(operator: &str) -> bool {
    threshold_setting(operator).is_some() || terms::serves(oid::TEXT, operator)
}

/// Returns the search of a trigram index for `text OPERATOR operand`. Returns `None` if the index cannot help.
pub fn search_trigrams(operator: &str, operand: &Value, runtime: &Runtime<'_>) -> Option<TermQuery> {
    let (Some(setting), Value::Text(text)) = (threshold_setting(operator), operand) else {
        return terms::search(oid::TEXT, operator, operand);
    };

    let rules = Some(LetterRules::of_session(runtime)).filter(|rules| *rules != LetterRules::Turkic)?;
    let threshold = pg_trgm::session_threshold(runtime, setting).ok()?;
    let trigrams = pg_trgm::index_terms(text, rules).ok()?;

    // With a given number of common trigrams, a text is most similar if it has no others.
    match (0..=trigrams.len()).find(|common| pg_trgm::jaccard_index(*common, trigrams.len(), *common) >= threshold) {
        Some(0) => None,
        Some(common) => Some(TermQuery::AtLeast(common, trigrams.into_iter().collect())),
        None => Some(TermQuery::Any(Vec::new())),
    }
}

/// Returns whether the type is `ltree`.
pub fn is_path(type_oid: u32) -> bool {
    extensions::base_type::find_by_oid(type_oid).is_some_and(|base| base.name == "ltree")
}

/// Returns the term of the path with these labels. It begins with the term of each ancestor.
fn path_term(labels: &[&str]) -> Vec<u8> {
    let bytes = labels.iter().flat_map(|label| label.bytes().chain(*b"."));
    std::iter::once(b'.').chain(bytes).take(MAX_TERM_BYTES).collect()
}

/// Returns the term of an `ltree` value. NULL has none.
pub fn path(value: &Value) -> Option<Vec<u8>> {
    value.as_str().map(|path| path_term(&ltree::labels(path)))
}

/// Returns whether [`search_paths`] supports this operator.
pub fn serves_paths(operator: &str) -> bool {
    matches!(operator, IS_ANCESTOR | IS_DESCENDANT | MATCHES_PATTERN)
}

/// Returns the search of an index for `path OPERATOR operand`. Returns `None` if the index cannot help.
pub fn search_paths(operator: &str, operand: &Value) -> Option<TermQuery> {
    let labels = match operator {
        MATCHES_PATTERN => ltree::prefix_labels(operand.as_str()?),
        _ => ltree::labels(operand.as_str()?),
    };
    if operator != IS_ANCESTOR {
        return (!labels.is_empty()).then(|| TermQuery::Prefix(path_term(&labels)));
    }

    let ancestors =
        BTreeSet::from_iter((0..=labels.len().min(MAX_TERM_BYTES)).map(|count| path_term(&labels[..count])));
    Some(TermQuery::Any(ancestors.into_iter().map(TermQuery::Term).collect()))
}

/// Returns whether the type is `cube`, or a domain over it such as `earth`.
pub fn is_cube(type_oid: u32) -> bool {
    extensions::base_type::find_through_domains(type_oid).is_some_and(|(_, base)| base.name == "cube")
}

/// Returns the terms of a `cube` value. NULL has none.
pub fn cube_terms(value: &Value) -> Result<Vec<Vec<u8>>> {
    value.as_str().map_or(Ok(Vec::new()), cube::index_terms)
}

/// Returns the search of an index for the operator [`MEETS_CUBE`]. Returns `None` if the index cannot help.
pub fn search_cubes(operand: &Value) -> Option<TermQuery> {
    let axis = |[wildcard, first, last]: [Vec<u8>; 3]| {
        TermQuery::Any(vec![TermQuery::Term(wildcard), TermQuery::Between(first, last)])
    };
    Some(TermQuery::All(cube::search_terms(operand.as_str()?)?.into_iter().map(axis).collect()))
}

/// Returns whether [`scalar`] supports the type.
pub fn has_scalar(type_oid: u32) -> bool {
    keys::is_ordered(type_oid)
        && !crate::catalog::types::is_of_extension(type_oid)
        && has_stored_sort_key(base_type(type_oid))
}

/// Returns the term of a value of a type that [`has_scalar`]. Equal values have the same term. NULL has none.
pub fn scalar(type_oid: u32, value: &Value) -> Result<Option<Vec<u8>>> {
    if value.is_null() {
        return Ok(None);
    }
    let mut key = stored_sort_key(type_oid, value)?;
    key.truncate(MAX_TERM_BYTES);
    Ok(Some(key))
}
