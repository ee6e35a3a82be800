//! The row sets of a bitmap scan, built from several indexes, an inverted index or `ctid` lookups. A set may include
//! rows that do not match, which the scan's filter then removes.
//!
//! ```text
//!   doc @> '{"a": 1, "b": 2}' OR id = 7      Or ┬ And ┬ entries of .a=1
//!                                               │     └ entries of .b=2
//!                                               └ the key 7
//! ```

use std::{collections::BTreeMap, sync::Arc};

use catalog::{Table, error::SqlResult};
use pg::{
    Value,
    eval::{Environment, Scalar},
    spatial_index::SearchArea,
    spatial_terms,
    terms::{self, TermQuery},
    tree::Expr,
};
use table::codec::{IndexCodec, TermKind, locator::Locator};

use super::bounds::{IndexBounds, KeyBound, Spans};

/// The maximum number of inverted index terms that an AND search reads. Further terms seldom exclude more rows.
const MAX_TERMS: usize = 16;

/// The rows that a bitmap scan fetches, as an AND/OR tree of index searches. The search values are evaluated at run
/// time.
#[derive(Clone, Debug)]
pub enum KeySet {
    /// The rows within the spans of one index.
    Index(IndexBounds),
    /// The rows that a term search on an inverted index finds.
    Terms(TermSearch),
    /// The rows with this `ctid`, or with a `ctid` in this array.
    Ctid(Scalar),
    /// The row with this storage key, for WHERE CURRENT OF. The key may belong to another partition.
    RowKey(Scalar),
    /// The intersection of the parts.
    And(Vec<KeySet>),
    /// The union of the parts.
    Or(Vec<KeySet>),
}

/// A search of an inverted index for a condition `key OPERATOR operand`, such as `doc @> '{"a": 1}'`.
#[derive(Clone, Debug)]
pub struct TermSearch {
    /// The codec of the inverted index to search.
    pub index: Arc<IndexCodec>,
    /// The position of the searched column or expression in the index definition.
    pub key: usize,
    /// The kind of terms that the inverted index extracts from the searched column or expression.
    pub kind: TermKind,
    /// The `pg_type.oid` of the searched column or expression.
    pub key_type: u32,
    /// The name of the SQL operator to search with, such as `@>`. The index's `kind` of terms must support it.
    pub operator: &'static str,
    /// The operator's right operand, from which the search terms are extracted at run time.
    pub operand: Scalar,
    /// The original condition `key OPERATOR operand`, for EXPLAIN and for recognising it in the scan's filter.
    pub condition: Expr,
}

/// A set of rows, defined by concrete keys: a `KeySet` whose expressions have been evaluated.
#[derive(Clone, Debug)]
pub enum KeySpans {
    /// The rows with these `ctid`s. They are hashes, so the executor must search for the matching row keys.
    Locators(Vec<Locator>),
    /// The rows within these key ranges of an index. The first field is the secondary index, or `None` for the primary
    /// key.
    Index(Option<Arc<IndexCodec>>, Spans),
    /// The rows of those entries within these key ranges of a spatial index whose cells touch the area.
    Cells(Arc<IndexCodec>, Spans, SearchArea),
    /// The intersection of two or more parts.
    And(Vec<KeySpans>),
    /// The union of the parts.
    Or(Vec<KeySpans>),
    /// The rows that have at least this many index entries in the part.
    AtLeast(usize, Box<KeySpans>),
}

impl KeySet {
    /// A set's keys are read as a range if that has at most so many rows for each of them.
    pub const MAX_ROWS_PER_KEY: usize = 4;

    /// Returns whether the keys of `table` end in an integer, so that their distance bounds the rows between them.
    pub fn may_read_ranges(table: &Table) -> bool {
        table.key.last().is_some_and(|at| table.columns[*at].column_type.pg_type.is_integer())
    }

    /// Returns the leaves of this AND/OR tree: its individual index and `ctid` searches.
    pub fn leaves(&self) -> Vec<&KeySet> {
        match self {
            KeySet::And(parts) | KeySet::Or(parts) => parts.iter().flat_map(KeySet::leaves).collect(),
            leaf => vec![leaf],
        }
    }

    /// The expressions that [`KeySet::resolve`] computes. None is volatile.
    pub fn scalars(&self) -> Vec<&Scalar> {
        match self {
            KeySet::RowKey(key) => vec![key],
            KeySet::Index(bounds) => bounds.scalars(),
            KeySet::Terms(TermSearch { operand: value, .. }) | KeySet::Ctid(value) => vec![value],
            KeySet::And(parts) | KeySet::Or(parts) => parts.iter().flat_map(KeySet::scalars).collect(),
        }
    }

    /// Evaluates the set's expressions for the current parameters and outer columns. Returns `None` if the set turns
    /// out to match every row.
    pub fn resolve(&self, table: &Table, environment: &mut dyn Environment) -> SqlResult<Option<KeySpans>> {
        Ok(match self {
            KeySet::Index(bounds) => {
                if let ([], [KeyBound::Prefix(kind, pattern)]) = (&bounds.equal[..], &bounds.range[..])
                    && matches!(pattern.eval(environment)?, Value::Text(text) if kind.prefix(&text).is_empty())
                {
                    return Ok(None);
                }
                Some(KeySpans::Index(bounds.index.clone(), bounds.spans(environment)?.sorted()))
            }
            KeySet::Terms(search) => match search.operand.eval(environment)? {
                Value::Null => Some(KeySpans::Or(Vec::new())),
                value => search.resolve(&value, environment.runtime()),
            },
            KeySet::RowKey(key) => {
                let key = if let Value::Bytea(key) = key.eval(environment)? { Some(key.into()) } else { None };
                let keys = Vec::from_iter(key.filter(|key: &bytes::Bytes| table.rows().contains(key)));
                Some(KeySpans::Index(None, Spans::Keys(keys)))
            }
            KeySet::Ctid(value) => {
                let locators = match value.eval(environment)? {
                    Value::Array(array) => array.values.into_iter().flatten().collect(),
                    Value::Null => Vec::new(),
                    one => vec![one],
                };

                let decode = |value: &Value| Locator::decode(&pg::io::send(pg::oid::TID, value).ok()?);
                let (exact, hashed): (Vec<_>, Vec<_>) =
                    locators.iter().filter_map(decode).partition(|locator| locator.is_exact(table));
                let keys = Spans::Keys(exact.iter().filter_map(|locator| locator.key(table)).collect());
                let exact = KeySpans::Index(None, Spans::union(vec![keys]));
                Some(if hashed.is_empty() { exact } else { KeySpans::Or(vec![exact, KeySpans::Locators(hashed)]) })
            }
            KeySet::And(parts) | KeySet::Or(parts) => {
                let parts = parts.iter().map(|part| part.resolve(table, environment)).collect::<SqlResult<Vec<_>>>()?;
                if matches!(self, KeySet::And(_)) { intersection(parts) } else { union(parts) }
            }
        })
    }
}

impl TermSearch {
    fn resolve(&self, operand: &Value, runtime: &pg::Runtime<'_>) -> Option<KeySpans> {
        let terms = match self.kind {
            TermKind::Parts => terms::search(self.key_type, self.operator, operand),
            TermKind::Spatial => spatial_terms::search(self.operator, operand),
            TermKind::Ranges => pg::extents::search(self.key_type, self.operator, operand),
            TermKind::Cells(spatial_key) => {
                let (terms, area) = spatial_key.search(operand)?;
                return Some(match (self.spans(&terms)?, area) {
                    (KeySpans::Index(Some(index), spans), Some(area)) => KeySpans::Cells(index, spans, area),
                    (other, _) => other,
                });
            }
            TermKind::Trigrams => pg::eval::class_terms::search_trigrams(self.operator, operand, runtime),
            TermKind::Cube => pg::eval::class_terms::search_cubes(operand),
            TermKind::Path => pg::eval::class_terms::search_paths(self.operator, operand),
            TermKind::Scalar => pg::eval::class_terms::scalar(self.key_type, operand).ok()?.map(TermQuery::Term),
        };
        self.spans(&terms?)
    }

    fn spans(&self, search: &TermQuery) -> Option<KeySpans> {
        let between = |first: &[u8], last: &[u8]| {
            let range = self.index.term_range(self.key, first, last).ok()?;
            Some(KeySpans::Index(Some(Arc::clone(&self.index)), Spans::Ranges(vec![range])))
        };

        match search {
            TermQuery::Term(term) => between(term, term),
            TermQuery::Between(first, last) => between(first, last),
            // The byte 0xFF never occurs in UTF-8, so it sorts after every continuation of the prefix.
            TermQuery::Prefix(prefix) => between(prefix, &[prefix, &[u8::MAX][..]].concat()),
            TermQuery::All(parts) => intersection(parts.iter().take(MAX_TERMS).map(|part| self.spans(part)).collect()),
            TermQuery::Any(parts) => union(parts.iter().map(|part| self.spans(part)).collect()),
            TermQuery::AtLeast(count, terms) => {
                let entries = union(terms.iter().map(|term| between(term, term)).collect())?;
                Some(KeySpans::AtLeast(*count, Box::new(entries)))
            }
        }
    }
}

fn intersection(parts: Vec<Option<KeySpans>>) -> Option<KeySpans> {
    let flatten = |part| if let KeySpans::And(inner) = part { inner } else { vec![part] };
    let mut parts = Vec::from_iter(parts.into_iter().flatten().flat_map(flatten));
    if parts.len() > 1 { Some(KeySpans::And(parts)) } else { parts.pop() }
}

/// Returns the union of `parts`. The spans of each index are merged into one part, which one request can read.
fn union(parts: Vec<Option<KeySpans>>) -> Option<KeySpans> {
    let mut by_index = BTreeMap::new();
    let mut all = Vec::new();
    for part in parts {
        match part? {
            KeySpans::Index(index, spans) => {
                let id = index.as_ref().map(|index| index.descriptor.id);
                by_index.entry(id).or_insert((index, Vec::new())).1.push(spans);
            }
            other => all.push(other),
        }
    }

    all.extend(by_index.into_values().map(|(index, spans)| KeySpans::Index(index, Spans::union(spans))));
    if all.len() == 1 { all.pop() } else { Some(KeySpans::Or(all)) }
}
