//! The rows of one table for one scan, by the first of these ways that applies:
//!
//! ```text
//!   1  the primary key is fixed                        get the rows
//!   2  indexes leave few rows                          intersect their entries, get the rows
//!   3  a key has the order of a LIMIT, min or max      read in that order until enough rows have passed the sieve
//!   4  otherwise                                       read the table, or a range of its primary key
//! ```
//!
//! Beyond [`FIRST_BYTES`] only the rows that pass the scan's sieve are held. So a statement's memory follows its rows, not its tables.

use std::{collections::HashSet, sync::Arc};

use bytes::{Bytes, BytesMut};
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    system::oids,
    types::{ColumnType, Datum, PgType, values},
};
use kv::{ScanOptions, Txn};
use pg::{Scan, Sieve, locators, probes::Probe};
use proto::KeyRange;

use super::{
    Budget, FIRST_BYTES, MAX_BYTES,
    lookup::{LIMITS, Lookup},
    paths::{Condition, Known, Path, as_keys},
};
use crate::{
    codec::{
        IndexCodec, TableCodec,
        key::{self, KeyColumn},
        locator::Locator,
    },
    counters::Counter,
    query::scan::by_index::may_be_gone,
    reader::Reader,
    statistics::Statistics,
};

/// Rows of the first page of an ordered read. A table with fewer rows is never sieved.
const FIRST_PAGE_ROWS: usize = 64;
/// Rows of a later page at most, and rows that are fetched by their keys at a time.
const PAGE_ROWS: usize = 1024;

/// A row with its key.
#[derive(Clone, Debug)]
pub struct Found {
    /// Where it is kept.
    pub key: Bytes,
    /// All its columns.
    pub row: Vec<Datum>,
}

impl Found {
    /// About its stored size.
    fn bytes(&self) -> usize {
        let bytes = |datum: &Datum| match datum {
            Datum::Text(text) => text.as_str().len(),
            Datum::Bytea(bytes) | Datum::Other(bytes) => bytes.len(),
            _ => size_of::<u32>(),
        };
        self.key.len() + self.row.iter().map(bytes).sum::<usize>()
    }
}

/// What a scan wants of one table. Columns are numbered as in the table that the statement names.
pub(super) struct Wanted<'a> {
    pub table: &'a Table,
    /// For each visible column of the named table, its place among the visible columns of this one.
    pub places: Vec<Option<usize>>,
    pub scan: &'a Scan,
    pub equal: &'a [Condition],
    pub sieve: &'a Sieve<'a>,
    /// The special indexes that have all rows of the scan.
    pub special: Vec<(Arc<IndexCodec>, &'a Probe)>,
    /// The keys of rows that do not count: SKIP LOCKED. `None`: no read may stop early.
    pub skipped: Option<&'a HashSet<Bytes>>,
}

/// The ways to a scan's rows.
pub(super) struct Ways {
    primary: Path,
    /// The intersection of the indexes that leave out rows.
    pub lookup: Option<Lookup>,
    /// Only the row engine can read one of these indexes.
    pub is_special: bool,
    /// A path with the order of [`Scan::leading`], and whether it is read backwards.
    ordered: Option<(Path, bool)>,
}

/// The rows of one read.
#[derive(Default)]
pub(super) struct Fetched {
    pub rows: Vec<Found>,
    /// For EXPLAIN: by what they were found. `None` for the whole table.
    pub by: Option<String>,
    /// They are all rows of the table.
    pub is_whole: bool,
    /// The read has stopped after the leading rows.
    pub is_cut: bool,
    read_bytes: usize,
}

impl Wanted<'_> {
    fn own<T: Clone>(&self, items: &[(usize, T)]) -> Vec<(usize, T)> {
        items.iter().filter_map(|(column, item)| Some(((*self.places.get(*column)?)?, item.clone()))).collect()
    }

    /// The position in the table of a column of the named table.
    fn position(&self, column: usize) -> Option<usize> {
        self.table.visible().nth((*self.places.get(column)?)?).map(|(at, _)| at)
    }

    pub fn ways(&self) -> Ways {
        let (equal, tests) = (self.own(self.equal), self.own(&self.sieve.tests));
        let known = Known { table: self.table, equal: &equal, tests: &tests };
        let primary = known.primary();
        if primary.is_points {
            return Ways { primary, lookup: None, is_special: false, ordered: None };
        }
        let (inverted, special): (Vec<_>, Vec<_>) =
            self.special.iter().partition(|(index, _)| index.definition().is_some_and(|own| own.inverted));
        let special = Vec::from_iter(special.into_iter().map(|(index, probe)| known.special(index, probe)));
        let mut lookups =
            Vec::from_iter(inverted.into_iter().filter_map(|(index, probe)| Lookup::inverted(index, probe)));
        let is_special = !lookups.is_empty() || special.iter().any(Path::narrows);
        let mut paths = Vec::from_iter(known.plain().chain(special).chain([primary.clone()]));
        let order = self.scan.leading.as_ref().filter(|_| self.sieve.count.is_some() && self.skipped.is_some());
        let order = order.and_then(|leading| {
            let own = |own: &pg::SortColumn| Some(pg::SortColumn { column: (*self.places.get(own.column)?)?, ..*own });
            leading.order.iter().map(own).collect::<Option<Vec<_>>>()
        });
        let ordered = paths.iter().filter_map(|path| Some((path, known.direction(path, order.as_ref()?)?)));
        let ordered =
            ordered.max_by_key(|(path, _)| (path.fixed, path.narrows())).map(|(path, reverse)| (path.clone(), reverse));
        paths.retain(Path::narrows);
        if let Some(points) = paths.iter().find(|path| path.is_points) {
            return Ways { lookup: Some(Lookup::by_path(points)), primary, is_special: false, ordered: None };
        }
        // A single path is read as it comes, if that is the primary key or has the order.
        let is_read =
            |path: &Path| path.index.is_none() || ordered.as_ref().is_some_and(|(own, _)| own.ranges == path.ranges);
        if !(lookups.is_empty() && matches!(&paths[..], [one] if is_read(one) && one.ranges.len() <= 1)) {
            lookups.extend(paths.iter().map(Lookup::by_path));
        }
        Ways { primary, lookup: (!lookups.is_empty()).then_some(Lookup::All(lookups)), is_special, ordered }
    }

    /// Whether each row meets the scan's conditions. `None` when a condition fails with an error.
    pub fn passes<'r>(&self, rows: impl Iterator<Item = &'r [Datum]> + Clone) -> Option<Vec<bool>> {
        let columns = self.sieve.columns.iter().map(|column| self.position(*column)).collect::<Option<Vec<_>>>()?;
        let value = |row: &[Datum], at: usize| values::value(&row[at], self.table.columns[at].column_type).ok();
        let given =
            rows.clone().map(|row| columns.iter().map(|at| value(row, *at)).collect()).collect::<Option<_>>()?;
        let mut passes = self.sieve.passes(given)?;
        for (at, values) in self.equal.iter().filter_map(|(column, values)| Some((self.position(*column)?, values))) {
            let of = self.table.columns[at].column_type;
            let Some(values) = as_keys(values, of).filter(|_| !of.is_opaque()) else { continue };
            let values: HashSet<BytesMut> = values.iter().map(|value| encoded(value, of)).collect();
            for (passes, row) in passes.iter_mut().zip(rows.clone()) {
                *passes = *passes && !row[at].is_null() && values.contains(&encoded(&row[at], of));
            }
        }
        Some(passes)
    }
}

/// Reads one table for one scan.
pub(super) struct Fetch<'a> {
    pub wanted: &'a Wanted<'a>,
    pub reader: &'a Reader,
    pub budget: Budget,
    /// With these, a read of a whole table fails at once where the table is known to exceed the budget.
    pub statistics: Option<&'a Statistics>,
    /// Bytes of rows that the statement may still hold.
    pub left: usize,
}

impl Fetch<'_> {
    fn txn(&self) -> &Txn {
        self.reader.txn(self.wanted.table.storage_id)
    }

    /// 54000 when the rows have more bytes than are left. Returns the bytes that are left then, too.
    pub async fn rows(mut self) -> SqlResult<(Fetched, usize)> {
        let (table, mut fetched) = (self.wanted.table, Fetched::default());
        let tids = self.wanted.equal.iter().filter(|(column, _)| *column == locators::COLUMN);
        if let Some(keys) = tids.into_iter().find_map(|(_, tids)| located_keys(table, tids)) {
            fetched.by = Some("ctid".to_owned());
            self.by_keys(&keys, false, &mut fetched).await?;
            return Ok((fetched, self.left));
        }
        let Ways { primary, lookup, is_special, ordered } = self.wanted.ways();
        // Columns are the better way for many rows, unless only the row engine can read the index.
        let limits =
            if ordered.is_some() || (self.budget == Budget::First && !is_special) { &LIMITS[..2] } else { &LIMITS };
        if primary.is_points {
            self.count(&primary, &mut fetched);
            self.by_keys(&Vec::from_iter(primary.ranges.into_iter().map(|range| range.start)), false, &mut fetched)
                .await?;
        } else if let Some((lookup, keys)) = self.keys(lookup.as_ref(), limits).await? {
            let names = lookup.indexes();
            let used = oids::indexes(table).filter(|(_, name)| names.contains(name.as_str()));
            used.for_each(|(oid, _)| self.reader.count(Counter::Scans, oid, 1));
            fetched.by = Some(index_names(lookup));
            let before = self.left;
            if is_special && self.budget == Budget::First {
                self.left = MAX_BYTES;
            }
            self.by_keys(&keys, true, &mut fetched).await?;
            self.left = self.left.min(before);
        } else if let Some((path, reverse)) = ordered {
            self.count(&path, &mut fetched);
            self.leading(&path, reverse, &mut fetched).await?;
        } else if !primary.narrows() && self.is_known_large() {
            return Err(too_large(table));
        } else {
            self.count(&primary, &mut fetched);
            self.ranges(primary, &mut fetched).await?;
        }
        Ok((fetched, self.left))
    }

    fn is_known_large(&self) -> bool {
        let bytes = self.statistics.and_then(|known| known.known_bytes(self.wanted.table.storage_id));
        // The budget counts decoded rows, which may be smaller than stored ones.
        bytes.is_some_and(|bytes| bytes > 4 * self.budget.bytes() as u64)
    }

    /// Counts a scan of the path's index or table, and notes it for EXPLAIN.
    fn count(&self, path: &Path, fetched: &mut Fetched) {
        let table = self.wanted.table;
        let (oid, by) = match &path.index {
            Some(index) => (oids::of(index.descriptor.id), Some(format!("index {}", index.descriptor.name))),
            None if path.narrows() => (oids::primary_index(table), Some("the primary key".to_owned())),
            None => (oids::of(table.id), None),
        };
        self.reader.count(Counter::Scans, oid, 1);
        (fetched.is_whole, fetched.by) = (by.is_none(), by);
    }

    async fn keys<'l>(
        &self,
        lookup: Option<&'l Lookup>,
        limits: &[usize],
    ) -> SqlResult<Option<(&'l Lookup, Vec<Bytes>)>> {
        let Some(lookup) = lookup else { return Ok(None) };
        for limit in limits {
            if let Some(keys) = lookup.keys(self.txn(), *limit).await? {
                return Ok(Some((lookup, Vec::from_iter(keys))));
            }
        }
        Ok(None)
    }

    async fn by_keys(&mut self, keys: &[Bytes], must_exist: bool, fetched: &mut Fetched) -> SqlResult<()> {
        for keys in keys.chunks(PAGE_ROWS) {
            let rows = self.get(keys, must_exist).await?;
            self.take(rows, false, fetched)?;
        }
        Ok(())
    }

    async fn get(&self, keys: &[Bytes], must_exist: bool) -> SqlResult<Vec<Found>> {
        let (codec, mut rows) = (TableCodec::new(self.wanted.table), Vec::with_capacity(keys.len()));
        for (key, value) in keys.iter().zip(self.txn().get_many(keys).await?) {
            match value {
                Some(value) => rows.push(Found { key: key.clone(), row: codec.decode(key, &value)? }),
                None if must_exist => may_be_gone(self.txn())?,
                None => {}
            }
        }
        Ok(rows)
    }

    /// The rows of a page of a path's keys and values.
    async fn decoded(&self, path: &Path, page: Vec<(Bytes, Bytes)>) -> SqlResult<Vec<Found>> {
        let Some(index) = &path.index else {
            let codec = TableCodec::new(self.wanted.table);
            return page.into_iter().map(|(key, value)| Ok(Found { row: codec.decode(&key, &value)?, key })).collect();
        };
        self.get(&page.iter().map(|(key, value)| index.row_key(key, value)).collect::<SqlResult<Vec<_>>>()?, true).await
    }

    async fn ranges(&mut self, path: Path, fetched: &mut Fetched) -> SqlResult<()> {
        for range in &path.ranges {
            let mut scan = self.txn().scan(ScanOptions { range: range.clone(), ..ScanOptions::default() });
            while let Some(page) = scan.next_page().await? {
                let rows = self.decoded(&path, page.rows).await?;
                self.take(rows, false, fetched)?;
            }
        }
        Ok(())
    }

    /// Reads growing pages in a path's order, until enough rows have passed the sieve.
    async fn leading(&mut self, path: &Path, reverse: bool, fetched: &mut Fetched) -> SqlResult<()> {
        let (mut missing, mut limit) = (self.wanted.sieve.count, FIRST_PAGE_ROWS);
        for range in &path.ranges {
            let mut range = range.clone();
            loop {
                if missing == Some(0) {
                    (fetched.is_cut, fetched.is_whole) = (true, false);
                    return Ok(());
                }
                let options =
                    ScanOptions { range: range.clone(), limit: limit as u64, reverse, ..ScanOptions::default() };
                let (mut scan, mut page) = (self.txn().scan(options), Vec::new());
                while let Some(more) = scan.next_page().await? {
                    page.extend(more.rows);
                }
                let last = page.last().filter(|_| page.len() >= limit).map(|(key, _)| key.clone());
                let rows = self.decoded(path, page).await?;
                let Some(last) = last else {
                    self.take(rows, false, fetched)?;
                    break;
                };
                let before = fetched.rows.len();
                let is_sieved = self.take(rows, true, fetched)?;
                let counted = fetched.rows[before..].iter().filter(|found| self.counts(found)).count();
                missing = missing.filter(|_| is_sieved).map(|missing| missing.saturating_sub(counted));
                limit = (limit * 4).min(PAGE_ROWS);
                range = match reverse {
                    true => KeyRange::new(range.start, last),
                    false => KeyRange::new(Bytes::from([&last[..], &[0]].concat()), range.end),
                };
            }
        }
        Ok(())
    }

    /// The row counts towards the leading rows.
    fn counts(&self, found: &Found) -> bool {
        let order = self.wanted.scan.leading.iter().flat_map(|leading| &leading.order);
        let mut needed =
            order.filter(|column| column.nulls_first.is_none()).map(|column| self.wanted.position(column.column));
        needed.all(|at| at.is_some_and(|at| !found.row[at].is_null()))
            && self.wanted.skipped.is_some_and(|skipped| !skipped.contains(&found.key))
    }

    /// Adds rows to the result. Returns whether they have passed the sieve.
    fn take(&mut self, mut rows: Vec<Found>, sieves: bool, fetched: &mut Fetched) -> SqlResult<bool> {
        let bytes = |rows: &[Found]| rows.iter().map(Found::bytes).sum::<usize>();
        let read = bytes(&rows);
        fetched.read_bytes += read;
        let sieves = sieves || (self.budget == Budget::Full && fetched.read_bytes > FIRST_BYTES);
        let passes = sieves.then(|| self.wanted.passes(rows.iter().map(|found| found.row.as_slice()))).flatten();
        if let Some(passes) = &passes {
            fetched.is_whole &= passes.iter().all(|passes| *passes);
            let mut passes = passes.iter();
            rows.retain(|_| passes.next() == Some(&true));
        }
        let charged = if self.budget == Budget::First { read } else { bytes(&rows) };
        self.left = self.left.checked_sub(charged).ok_or_else(|| too_large(self.wanted.table))?;
        fetched.rows.append(&mut rows);
        Ok(passes.is_some())
    }
}

/// Bytes that are equal for equal values, none of which is NULL.
pub(super) fn encoded(value: &Datum, of: ColumnType) -> BytesMut {
    let mut out = BytesMut::new();
    key::encode(value, KeyColumn::primary(of.key_type()), &mut out);
    out
}

/// For EXPLAIN.
pub(super) fn index_names(lookup: &Lookup) -> String {
    format!("index {}", Vec::from_iter(lookup.indexes()).join(", "))
}

/// The keys of the rows with these locators; `None` if some locator does not say its key.
fn located_keys(table: &Table, tids: &[(PgType, Datum)]) -> Option<Vec<Bytes>> {
    let key = |(_, tid): &(PgType, Datum)| match tid {
        Datum::Other(tid) => Locator::decode(tid)?.key(table),
        _ => None,
    };
    tids.iter().map(key).collect()
}

fn too_large(table: &Table) -> SqlError {
    let message = format!("table \"{}\" is too large for a statement of this form", table.name);
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .with_detail(format!(
            "The rows that meet its conditions are read into memory, {} MiB at most.",
            MAX_BYTES >> 20
        ))
        .with_hint("docs/sql.md says which forms run over tables of any size.")
}
