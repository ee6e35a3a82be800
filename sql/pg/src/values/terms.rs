//! The terms of inverted indexes: extracts them from values, and turns operators into searches for them. Pure logic,
//! without I/O.
//!
//! | type | terms | operators |
//! | --- | --- | --- |
//! | `jsonb` | each scalar with the keys above it; each key and string at the top | `@>` `?` `?\|` `?&` |
//! | array | each element | `@>` `&&` |
//! | `tsvector` | each lexeme | `@@` |
//! | `text` | each run of three letters or digits, in lower case | `LIKE` `ILIKE` `=` |
//!
//! A value for which the operator is true always satisfies the [`TermQuery`]. The reverse need not hold, because the
//! scan rechecks each row. Terms are stored, so changing their bytes changes the storage format.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_types::{QueryItem, TSQUERY_NOT, TSQUERY_OR, Value, oid};

use crate::{
    functions::native::json::{self, Document, Event, Kind, Node},
    interrupt,
    values::{keys, stored},
};

/// The maximum length of a term (key) in an inverted index. Longer terms are truncated, so a search may find false
/// matches with the same prefix.
const MAX_TERM_BYTES: usize = 200;
/// The maximum number of items in a `tsquery` for which an index is used. It limits the recursion depth.
const MAX_QUERY_ITEMS: usize = 256;

/// A search of an inverted index: a condition on the terms (keys) extracted from a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TermQuery {
    /// Matches the values that are indexed under exactly this term.
    Term(Vec<u8>),
    /// Matches the values that are indexed under a term with this UTF-8 prefix.
    Prefix(Vec<u8>),
    /// Matches the values that are indexed under a term in this inclusive range.
    Between(Vec<u8>, Vec<u8>),
    /// Matches the values that satisfy all of these conditions. An empty list matches every value.
    All(Vec<TermQuery>),
    /// Matches the values that satisfy at least one of these conditions.
    Any(Vec<TermQuery>),
    /// The value has at least this many of these distinct terms. The number is not 0.
    AtLeast(usize, Vec<Vec<u8>>),
}

/// Returns whether an inverted index can extract terms (keys) from values of the type.
pub fn has(type_oid: u32) -> bool {
    matches!(type_oid, oid::JSONB | oid::TSVECTOR | oid::TEXT | oid::VARCHAR)
        || (crate::catalog::types::is_array(type_oid) && keys::is_bytewise(type_oid))
}

/// Returns whether an operator class with this name indexes trigrams.
pub fn is_trigram_class(name: &str) -> bool {
    matches!(name, "gin_trgm_ops" | "gist_trgm_ops")
}

fn truncated_term(parts: &[&[u8]]) -> Vec<u8> {
    parts.iter().copied().flatten().copied().take(MAX_TERM_BYTES).collect()
}

/// Returns the terms (keys) under which an inverted index stores a value. NULL has none.
pub fn of(type_oid: u32, value: &Value) -> Result<BTreeSet<Vec<u8>>> {
    Ok(match value {
        Value::Text(text) if type_oid == oid::JSONB => json_terms(Document::parse(text.as_str())?.root())?,
        Value::Text(text) => trigrams(text)?,
        Value::TsVector(lexemes) => lexemes.iter().map(|lexeme| truncated_term(&[lexeme.word.as_bytes()])).collect(),
        Value::Array(array) => {
            let element = crate::tree::element_type(type_oid);
            // Collecting a set would sort all terms without a check.
            let mut terms = BTreeSet::new();
            for value in array.values.iter().flatten() {
                let term = truncated_term(&[&stored::encode(element, value)?]);
                interrupt::allocate(size_of::<Vec<u8>>() + term.len())?;
                terms.insert(term);
            }
            terms
        }
        _ => BTreeSet::new(),
    })
}

/// Returns whether an inverted index on a column of the type `subject` can [`search`] with this operator. The type must
/// be indexable (see [`has`]).
pub fn serves(subject: u32, operator: &str) -> bool {
    match subject {
        oid::JSONB => matches!(operator, "@>" | "?" | "?|" | "?&"),
        oid::TSVECTOR => operator == "@@",
        oid::TEXT | oid::VARCHAR => matches!(operator, "~~" | "~~*" | "="),
        _ => matches!(operator, "@>" | "&&"),
    }
}

/// Returns the index search for `value OPERATOR operand`, where `value` has the type `subject`. Returns `None` if the
/// index cannot help.
pub fn search(subject: u32, operator: &str, operand: &Value) -> Option<TermQuery> {
    let each = |terms: BTreeSet<Vec<u8>>| terms.into_iter().map(TermQuery::Term).collect();
    let is_text = matches!(subject, oid::TEXT | oid::VARCHAR);
    Some(match (operator, operand) {
        ("@>", _) => TermQuery::All(each(of(subject, operand).ok()?)),
        ("&&", Value::Array(_)) => TermQuery::Any(each(of(subject, operand).ok()?)),
        ("?", Value::Text(key)) => TermQuery::Term(top_level_key_term(key)),
        ("?|" | "?&", Value::Array(keys)) => {
            let terms = keys
                .values
                .iter()
                .flatten()
                .map(|key| if let Value::Text(key) = key { Some(top_level_key_term(key)) } else { None });
            let terms = each(terms.collect::<Option<_>>()?);
            if operator == "?|" { TermQuery::Any(terms) } else { TermQuery::All(terms) }
        }
        ("@@", Value::TsQuery(items)) if subject == oid::TSVECTOR && items.len() <= MAX_QUERY_ITEMS => {
            tsquery_to_term_query(items, 0)
        }
        // Trigrams consist only of letters and digits, so none contains a LIKE wildcard. Any matching text therefore
        // contains every trigram of the pattern.
        ("~~" | "~~*" | "=", Value::Text(pattern)) if is_text => TermQuery::All(each(trigrams(pattern).ok()?)),
        _ => return None,
    })
}

/// Returns true if `operand` is a `tsquery` that only ORs plain words, such as `a | b`. The index search for such a
/// query has no false positives.
pub fn is_exact_union(operand: &Value) -> bool {
    let is_plain = |item: &QueryItem| match item {
        QueryItem::Operand { word, weight, .. } => *weight == 0 && word.len() < MAX_TERM_BYTES,
        QueryItem::Operator { op, .. } => *op == TSQUERY_OR,
    };
    matches!(operand, Value::TsQuery(items) if (1..=MAX_QUERY_ITEMS).contains(&items.len()) && items.iter().all(is_plain))
}

fn top_level_key_term(key: &str) -> Vec<u8> {
    truncated_term(&[b"?", key.as_bytes()])
}

/// Returns the inverted-index terms of a JSON document: each scalar with the path of keys that leads to it, and each
/// top-level key. Paths omit array positions, because `@>` ignores them.
fn json_terms(root: Node<'_>) -> Result<BTreeSet<Vec<u8>>> {
    let mut terms = BTreeSet::new();
    // The path of the next value, and its length at each open container.
    let mut path = Vec::new();
    let mut path_lengths = Vec::new();

    for event in root.events() {
        path.truncate(MAX_TERM_BYTES);
        interrupt::step(path.len() / 16)?;
        match event? {
            Event::Key(key, _) => {
                path.truncate(path_lengths.last().copied().unwrap_or(0));
                if path.is_empty() {
                    terms.insert(top_level_key_term(&key.string()));
                }
                path.extend(truncated_term(&[b".", key.string().as_bytes()]));
            }
            Event::Value(node) if node.is_container() => json::push(&mut path_lengths, path.len())?,
            Event::Value(node) => {
                terms.insert(match node.kind() {
                    Kind::String if path.is_empty() => top_level_key_term(&node.string()),
                    Kind::String => truncated_term(&[&path, b"\"", node.string().as_bytes()]),
                    _ => truncated_term(&[&path, b"=", keys::trim_trailing_zeros(node.text()).as_bytes()]),
                });
            }
            Event::End(_) => path.truncate(path_lengths.pop().unwrap_or(0)),
        }
    }
    Ok(terms)
}

fn trigrams(text: &str) -> Result<BTreeSet<Vec<u8>>> {
    // Normalise two quirks of lower-casing: Greek has two small sigmas, and a dotted capital I yields a separate
    // combining dot.
    let letters = text.chars().flat_map(char::to_lowercase).filter(|letter| *letter != '\u{307}');

    let mut trigrams = BTreeSet::new();
    let mut run = [' '; 3];
    for letter in letters {
        interrupt::step(8)?;
        run = [run[1], run[2], if letter == 'ς' { 'σ' } else { letter }];
        if run.iter().all(|letter| letter.is_alphanumeric()) {
            trigrams.insert(String::from_iter(run).into_bytes());
        }
    }
    Ok(trigrams)
}

/// Converts the `tsquery` subtree rooted at `items[at]` to an index search. The items are in prefix order, with an
/// operator's right operand directly after the operator.
fn tsquery_to_term_query(items: &[QueryItem], at: usize) -> TermQuery {
    match items.get(at) {
        Some(QueryItem::Operand { word, prefix: true, .. }) => TermQuery::Prefix(truncated_term(&[word.as_bytes()])),
        Some(QueryItem::Operand { word, .. }) => TermQuery::Term(truncated_term(&[word.as_bytes()])),
        Some(QueryItem::Operator { op: TSQUERY_NOT, .. }) | None => TermQuery::All(Vec::new()),
        Some(QueryItem::Operator { op, left, .. }) => {
            let both =
                vec![tsquery_to_term_query(items, at + 1), tsquery_to_term_query(items, at + (*left).max(1) as usize)];
            if *op == TSQUERY_OR { TermQuery::Any(both) } else { TermQuery::All(both) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_json_terms(text: &str, expected: &[&str]) {
        let document = Value::Text(json::normalize(text).unwrap());
        let expected = BTreeSet::from_iter(expected.iter().map(|term| term.as_bytes().to_vec()));
        assert_eq!(of(oid::JSONB, &document).unwrap(), expected, "{text}");
    }

    #[test]
    fn the_terms_of_jsonb_keep_their_bytes() {
        assert_json_terms("{}", &[]);
        assert_json_terms(r#""\u00e9""#, &["?é"]);
        assert_json_terms(r#"["k", 1e1, [{"d": []}], false]"#, &["?k", "=10", "?d", "=false"]);
        assert_json_terms(
            r#"{"a": [1.50, {"b": "x\n"}, {}, [true]], "c": null, "": -0.0}"#,
            &["?a", ".a=1.5", ".a.b\"x\n", ".a=true", "?c", ".c=null", "?", ".=0"],
        );

        let long = "x".repeat(300);
        assert_json_terms(
            &format!(r#"{{"a": [{{"{long}": {{"b": 1}}}}, 2], "{long}": []}}"#),
            &["?a", &format!(".a.{}", &long[..197]), ".a=2", &format!("?{}", &long[..199])],
        );
    }
}
