//! The keys of rows by several indexes at once, and by inverted indexes.
//!
//! ```text
//!   doc @> '{"a": 1, "b": 2}' AND tags && '{x, y}'      All ┬ All ┬ entries of .a=1      ─► row keys ─► rows
//!                                                           │     └ entries of .b=2
//!                                                           └ Any ─ entries of x, of y
//! ```
//!
//! No statistics are needed to choose. Every range is read up to a limit, and `All` intersects the ranges that end within the limit.
//! If none ends, the limit grows. The result may have more rows than the conditions leave, and the engine checks each row.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::error::SqlResult;
use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use kv::{ScanOptions, Txn};
use pg::{
    probes::{Probe, Test},
    terms::Search,
};
use proto::KeyRange;

use super::paths::Path;
use crate::{codec::IndexCodec, query::scan::bounds::prefix_end};

/// The limits on the entries of one range, in the order in which they are tried.
pub(super) const LIMITS: [usize; 3] = [128, 2048, 32_768];
/// Ranges that are read at a time. `All` ignores its further parts.
const RANGES_AT_ONCE: usize = 16;

/// A set of rows, described by ranges of keys.
pub(super) enum Lookup {
    /// The rows with an entry in a range of an index. Without an index the range has the rows themselves.
    Range(Option<Arc<IndexCodec>>, KeyRange),
    /// The rows that all of these have. An empty list says nothing.
    All(Vec<Lookup>),
    /// The rows that one of these has.
    Any(Vec<Lookup>),
}

impl Lookup {
    /// The rows of a path.
    pub fn by_path(path: &Path) -> Self {
        Lookup::Any(path.ranges.iter().map(|range| Lookup::Range(path.index.clone(), range.clone())).collect())
    }

    /// By an inverted index that has all rows of the scan. `None` if that leaves out no row.
    pub fn inverted(index: &Arc<IndexCodec>, probe: &Probe) -> Option<Self> {
        let searches = probe.iter().filter_map(|(key, test)| {
            if let Test::Terms(search) = test { Some(Self::by_terms(index, *key, search)) } else { None }
        });
        Some(Lookup::All(searches.collect())).filter(|lookup| !lookup.indexes().is_empty())
    }

    fn by_terms(index: &Arc<IndexCodec>, key: usize, search: &Search) -> Self {
        let each = |parts: &[Search]| parts.iter().map(|part| Self::by_terms(index, key, part)).collect();
        let between = |first: &[u8], last: &[u8]| match [first, last]
            .map(|term| index.form().key_of(&IndexCodec::term(key, term)))
        {
            [Ok(start), Ok(last)] => Lookup::Range(Some(Arc::clone(index)), KeyRange::new(start, prefix_end(&last))),
            _ => Lookup::All(Vec::new()),
        };
        match search {
            Search::Term(term) => between(term, term),
            // UTF-8 has no such byte.
            Search::Prefix(prefix) => between(prefix, &[prefix, &[u8::MAX][..]].concat()),
            Search::All(parts) => Lookup::All(each(parts)),
            Search::Any(parts) => Lookup::Any(each(parts)),
        }
    }

    /// The names of the indexes that it reads.
    pub fn indexes(&self) -> BTreeSet<&str> {
        match self {
            Lookup::Range(index, _) => {
                BTreeSet::from([index.as_ref().map_or("the primary key", |index| &index.descriptor.name)])
            }
            Lookup::All(parts) | Lookup::Any(parts) => parts.iter().flat_map(Lookup::indexes).collect(),
        }
    }

    /// The keys of the rows. `None` if they may be more than `limit`.
    pub fn keys<'a>(&'a self, txn: &'a Txn, limit: usize) -> BoxFuture<'a, SqlResult<Option<BTreeSet<Bytes>>>> {
        async move {
            let mut keys = BTreeSet::new();
            match self {
                Lookup::Range(index, range) => {
                    // A whole partial index is only worth reading if it is small.
                    let is_whole = index.as_ref().is_some_and(|index| {
                        index.form().range().start == range.start && index.form().range().end <= range.end
                    });
                    if is_whole && limit > LIMITS[1] {
                        return Ok(None);
                    }
                    let (mut scan, mut read) = (
                        txn.scan(ScanOptions {
                            range: range.clone(),
                            limit: limit as u64 + 1,
                            ..ScanOptions::default()
                        }),
                        0,
                    );
                    while let Some(page) = scan.next_page().await? {
                        for (key, value) in page.rows {
                            read += 1;
                            keys.insert(
                                index.as_ref().map_or_else(|| Ok(key.clone()), |index| index.row_key(&key, &value))?,
                            );
                        }
                    }
                    Ok((read <= limit).then_some(keys))
                }
                Lookup::All(parts) => {
                    let parts = Vec::from_iter(parts.iter().take(RANGES_AT_ONCE).map(|part| part.keys(txn, limit)));
                    Ok(try_join_all(parts).await?.into_iter().flatten().reduce(|all, part| &all & &part))
                }
                Lookup::Any(parts) => {
                    let parts_count = parts.len();
                    for parts in parts.chunks(RANGES_AT_ONCE) {
                        let parts = Vec::from_iter(parts.iter().map(|part| part.keys(txn, limit)));
                        for part in try_join_all(parts).await? {
                            let Some(part) = part.filter(|_| keys.len() <= limit.max(parts_count)) else {
                                return Ok(None);
                            };
                            keys.extend(part);
                        }
                    }
                    Ok(Some(keys))
                }
            }
        }
        .boxed()
    }
}
