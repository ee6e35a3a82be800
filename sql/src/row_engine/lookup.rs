//! Rows by the indexes that key plans do not read: expression, partial and inverted indexes, and keys with a type of an extension.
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
use catalog::{
    Table,
    error::SqlResult,
    types::{Datum, FormatSettings, PgType},
};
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

use super::read::{Condition, Found, MAX_VALUES, typed};
use crate::{
    codec::{IndexCodec, KeyForm, TableCodec},
    eval::cast::cast,
    query::scan::{bounds::prefix_end, by_index::may_be_gone},
};

/// The limits on the entries of one range, in the order in which they are tried.
const LIMITS: [usize; 3] = [128, 2048, 32_768];
/// Ranges that are read at a time. `All` ignores its further parts.
const RANGES_AT_ONCE: usize = 16;
/// Rows that are fetched at a time.
const ROWS_AT_ONCE: usize = 256;
/// Bytes of rows that one lookup fetches at most. With more the table is scanned.
const MAX_BYTES: usize = 16 << 20;

/// A set of rows, described by ranges of keys.
pub(super) enum Lookup {
    /// The rows with an entry in a range of an index. Without an index the range has the rows themselves.
    Range(Option<Arc<IndexCodec>>, KeyRange),
    /// The rows that all of these have. An empty list says nothing.
    All(Vec<Lookup>),
    /// The rows that one of these has.
    Any(Vec<Lookup>),
}

/// Values as a key column of this type holds them. `None` if one does not fit.
fn as_keys(values: &[(PgType, Datum)], to: PgType) -> Option<Vec<Datum>> {
    values.iter().map(|(_, value)| cast(value.clone(), to.plain(), true, &FormatSettings::default()).ok()).collect()
}

/// Each combination of values for the first columns of a key, as far as `values` knows them.
fn beginnings(form: &KeyForm, mut values: impl FnMut(usize) -> Option<Vec<Datum>>) -> Vec<Vec<Datum>> {
    let mut all = vec![Vec::new()];
    for (at, _) in form.columns() {
        let Some(values) = values(*at).filter(|values| values.len() * all.len() <= MAX_VALUES) else { break };
        all = all
            .iter()
            .flat_map(|begin| values.iter().map(move |value| [begin, std::slice::from_ref(value)].concat()))
            .collect();
    }
    all
}

/// The values that conditions leave for the column at a position of the table.
fn of_column(table: &Table, at: usize, conditions: &[Condition]) -> Option<Vec<Datum>> {
    let place = table.visible().position(|(known, _)| known == at)?;
    as_keys(&conditions.iter().find(|(column, _)| *column == place)?.1, table.columns[at].column_type.pg_type)
}

impl Lookup {
    /// The keys from those that begin with `first` to those that begin with `last`.
    fn between(index: Option<&Arc<IndexCodec>>, form: &KeyForm, first: &[Datum], last: &[Datum]) -> Self {
        match (form.key_of(first), form.key_of(last).map(|last| prefix_end(&last))) {
            (Ok(start), Ok(end)) if start < end => Lookup::Range(index.cloned(), KeyRange::new(start, end)),
            (Ok(_), Ok(_)) => Lookup::Any(Vec::new()),
            _ => Lookup::All(Vec::new()),
        }
    }

    /// By the primary key or a plain index, where the fixed columns reach one of an opaque type.
    pub fn by_opaque_key(table: &Table, conditions: &[Condition]) -> Option<Self> {
        conditions
            .iter()
            .filter_map(|(at, _)| table.visible().nth(*at))
            .find(|(_, column)| column.column_type.is_opaque())?;
        let indexes = table.public_indexes().map(|index| Some(Arc::new(IndexCodec::new(table, index))));
        std::iter::once(None).chain(indexes).find_map(|index: Option<Arc<IndexCodec>>| {
            let form = index.as_ref().map_or_else(|| KeyForm::primary(table), |index| index.form().clone());
            let all = beginnings(&form, |at| of_column(table, at, conditions));
            form.columns()
                .iter()
                .take(all.first()?.len())
                .find(|(at, _)| table.columns[*at].column_type.is_opaque())?;
            Some(Lookup::Any(all.iter().map(|values| Lookup::between(index.as_ref(), &form, values, values)).collect()))
        })
    }

    /// By a special index that has all rows of the scan. `None` if that leaves out no row.
    pub fn by_probe(table: &Table, index: &Arc<IndexCodec>, probe: &Probe, conditions: &[Condition]) -> Option<Self> {
        let definition = index.definition()?;
        if definition.inverted {
            let searches = probe.iter().filter_map(|(key, test)| {
                if let Test::Terms(search) = test { Some(Self::by_terms(index, *key, search)) } else { None }
            });
            return Some(Lookup::All(searches.collect())).filter(|lookup| !lookup.indexes().is_empty());
        }
        let tests = |key: usize| probe.iter().filter(move |(known, _)| *known == key).map(|(_, test)| test);
        let held = |key: usize, oid: u32, values: &[pg::Value]| {
            as_keys(&typed(oid, values.iter())?, index.key_type(key)?.pg_type)
        };
        let all = beginnings(index.form(), |key| {
            let said = tests(key)
                .find_map(|test| if let Test::Equal(oid, values) = test { held(key, *oid, values) } else { None });
            said.or_else(|| of_column(table, index.key_column(key)?, conditions))
        });
        let (next, mut bounds) = (all.first().map_or(usize::MAX, Vec::len), [Vec::new(), Vec::new()]);
        for test in tests(next).filter(|_| index.key_type(next).is_some_and(|of| !of.is_opaque())) {
            if let Test::AtLeast(oid, value) | Test::AtMost(oid, value) = test {
                bounds[usize::from(matches!(test, Test::AtMost(..)))] =
                    held(next, *oid, std::slice::from_ref(value)).unwrap_or_default();
            }
        }
        let range = |fixed: &Vec<Datum>| {
            let [first, last] = bounds
                .each_ref()
                .map(|bound| Vec::from_iter(fixed.iter().chain(bound).map(|value| index.shortened(value.clone()))));
            Lookup::between(Some(index), index.form(), &first, &last)
        };
        let narrows = next > 0 || definition.predicate.is_some() || bounds.iter().any(|bound| !bound.is_empty());
        narrows.then(|| Lookup::Any(all.iter().map(range).collect()))
    }

    fn by_terms(index: &Arc<IndexCodec>, key: usize, search: &Search) -> Self {
        let each = |parts: &[Search]| parts.iter().map(|part| Self::by_terms(index, key, part)).collect();
        let between = |first: &[u8], last: &[u8]| {
            Lookup::between(Some(index), index.form(), &IndexCodec::term(key, first), &IndexCodec::term(key, last))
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
    fn keys<'a>(&'a self, txn: &'a Txn, limit: usize) -> BoxFuture<'a, SqlResult<Option<BTreeSet<Bytes>>>> {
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
                    for parts in parts.chunks(RANGES_AT_ONCE) {
                        let parts = Vec::from_iter(parts.iter().map(|part| part.keys(txn, limit)));
                        for part in try_join_all(parts).await? {
                            let Some(part) = part.filter(|_| keys.len() <= limit.max(MAX_VALUES)) else {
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

    /// Fetches the rows. `None` if they are too many.
    pub async fn rows(&self, table: &Table, txn: &Txn) -> SqlResult<Option<Vec<Found>>> {
        for limit in LIMITS {
            let Some(keys) = self.keys(txn, limit).await? else { continue };
            let (codec, mut found, mut bytes) = (TableCodec::new(table), Vec::new(), 0);
            for keys in Vec::from_iter(keys).chunks(ROWS_AT_ONCE) {
                for (key, value) in keys.iter().zip(txn.get_many(keys).await?) {
                    let Some(value) = value else {
                        may_be_gone(txn)?;
                        continue;
                    };
                    bytes += value.len();
                    found.push(Found { key: key.clone(), row: codec.decode(key, &value)? });
                }
                if bytes > MAX_BYTES {
                    return Ok(None);
                }
            }
            return Ok(Some(found));
        }
        Ok(None)
    }
}
