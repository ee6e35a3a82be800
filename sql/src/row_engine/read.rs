//! The rows of the tables that a statement reads, at its snapshot.
//!
//! Where conditions name few values of columns that a key or an index begins with, the rows are read by a key plan.
//! Other indexes are read by a [`Lookup`]. Without either, all rows are read.
//! Of tables that are joined the one with such a condition is read first, and its rows say which of the others' count.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    system::oids,
    types::{Datum, PgType, values},
};
use kv::ScanOptions;
use pg::{Scan, Source, Value, locators, probes::Probe};

use super::{
    MAX_BYTES, is_limit,
    lookup::Lookup,
    plan::{Part, RowPlan},
};
use crate::{
    codec::{
        TableCodec,
        locator::{self, Locator},
    },
    counters::Counter,
    dml::special_indexes,
    keyplan::{KeyPlan, compile, run as keyrun},
    query::profile::ROW_ENGINE,
    statement::{Command, parse_one},
    work::Work,
};

/// Most values by which rows are looked for; with more of them the table is read.
pub(super) const MAX_VALUES: usize = 1000;
/// Bytes that a key plan may read before a lookup is tried in its place.
const FEW_BYTES: usize = 32 << 10;

/// The special indexes that have all rows of a scan, by id.
pub(super) type Probes = Vec<(u32, Probe)>;

/// A column, from 0, and the values of which it must have one.
pub(super) type Condition = (usize, Vec<(PgType, Datum)>);

/// A row with its key.
#[derive(Clone, Debug)]
pub struct Found {
    /// Where it is kept.
    pub key: Bytes,
    /// All its columns.
    pub row: Vec<Datum>,
}

/// The rows that have been read of one table.
#[derive(Default)]
struct Read {
    rows: BTreeMap<Bytes, Vec<Datum>>,
    all: bool,
}

/// Reads for one run.
struct Reading<'a> {
    plan: &'a RowPlan,
    work: &'a Work<'a>,
    parameters: &'a [Value],
    /// Bytes that may still be read.
    left: usize,
    tables: HashMap<u32, Read>,
    /// Of tables whose rows are in others too: those that count.
    kept: BTreeMap<u32, BTreeSet<u32>>,
}

/// Where a row is: the oid of its table, and its key.
type Place = (u32, Bytes);

/// The rows that the parts of a plan can be about, by the tables' oids.
pub async fn tables(
    (plan, scans): (&RowPlan, &[Vec<(Scan, Probes)>]),
    work: &Work<'_>,
    parameters: &[Value],
    budget: usize,
) -> SqlResult<HashMap<u32, Vec<Found>>> {
    let mut kept = BTreeMap::<u32, BTreeSet<u32>>::new();
    for part in plan.parts.iter().filter(|_| !plan.families.is_empty()) {
        for (oid, members) in part.statement.kept(parameters)? {
            kept.entry(oid).or_default().extend(members);
        }
    }
    let mut reading = Reading { plan, work, parameters, left: budget, tables: HashMap::new(), kept };
    for scans in scans {
        reading.part(scans).await?;
    }
    let found = |read: Read| read.rows.into_iter().map(|(key, row)| Found { key, row }).collect();
    Ok(reading.tables.into_iter().map(|(oid, read)| (oid, found(read))).collect())
}

impl Reading<'_> {
    async fn part(&mut self, scans: &[(Scan, Probes)]) -> SqlResult<()> {
        let mut done: Vec<Option<Vec<Place>>> = vec![None; scans.len()];
        while done.iter().any(Option::is_none) {
            let open = || (0..scans.len()).filter(|at| done[*at].is_none());
            let narrowed = open().find_map(|at| Some((at, self.conditions(scans, at, &done)?)));
            // Whoever is read whole says most about the others when it is small; that is not known here.
            let (at, conditions) = match narrowed {
                Some(found) => found,
                None => (
                    open().min_by_key(|at| scans[*at].1.iter().all(|(_, probe)| probe.is_empty())).unwrap_or_default(),
                    Vec::new(),
                ),
            };
            done[at] = Some(self.scan(&scans[at], conditions).await?);
        }
        Ok(())
    }

    /// Reads the rows of a place, from all tables that have some; where they are.
    async fn scan(&mut self, (scan, probes): &(Scan, Probes), conditions: Vec<Condition>) -> SqlResult<Vec<Place>> {
        if !self.plan.families.contains_key(&scan.table) {
            let keys = self.table_rows(scan.table, conditions, (scan, probes)).await?;
            return Ok(keys.into_iter().map(|key| (scan.table, key)).collect());
        }
        let members: Vec<u32> = match (scan.only, self.kept.get(&scan.table)) {
            (true, _) => vec![scan.table],
            (false, kept) => kept.into_iter().flatten().copied().collect(),
        };
        let mut places = Vec::new();
        for member in members {
            let conditions = conditions
                .iter()
                .filter_map(|(column, values)| Some((self.place_in(scan.table, *column, member)?, values.clone())));
            let keys = self.table_rows(member, conditions.collect(), (scan, probes)).await?;
            places.extend(keys.into_iter().map(|key| (member, key)));
        }
        Ok(places)
    }

    /// Where a visible column of a table stands among those of another one that has its columns.
    fn place_in(&self, oid: u32, column: usize, member: u32) -> Option<usize> {
        if oid == member {
            return Some(column);
        }
        let (_, named) = self.table(oid)?.visible().nth(column)?;
        self.table(member)?.visible().position(|(_, column)| column.name == named.name)
    }

    /// The values that columns of a place must have; `None` while nothing is known of it.
    fn conditions(&self, scans: &[(Scan, Probes)], at: usize, done: &[Option<Vec<Place>>]) -> Option<Vec<Condition>> {
        let mut conditions = Vec::new();
        for (column, source) in &scans[at].0.equal {
            let values = match source {
                Source::Values(oid, values) => typed(*oid, values.iter()),
                Source::Parameter(number) => self.parameter(*number),
                Source::Computed(_) => None,
                Source::Column { scan, column } => {
                    let Some(places) = &done[*scan] else { continue };
                    self.column(scans[*scan].0.table, places, *column)
                }
            };
            conditions.extend(values.map(|values| (*column, values)));
        }
        (!conditions.is_empty()).then_some(conditions)
    }

    fn parameter(&self, number: usize) -> Option<Vec<(PgType, Datum)>> {
        let pg_type = *self.plan.parameters.get(number).filter(|pg_type| **pg_type != PgType::Unknown)?;
        match self.parameters.get(number)? {
            Value::Array(array) => typed(pg_type.element()?.oid(), array.values.iter().flatten()),
            value => typed(pg_type.oid(), std::iter::once(value)),
        }
    }

    /// The values that rows have in a visible column; `None` when they are many.
    fn column(&self, oid: u32, places: &[Place], column: usize) -> Option<Vec<(PgType, Datum)>> {
        let mut values: Vec<(PgType, Datum)> = Vec::new();
        for (member, key) in places {
            let (at, column) = self.table(*member)?.visible().nth(self.place_in(oid, column, *member)?)?;
            let Some(value) = self.tables.get(member)?.rows.get(key).map(|row| &row[at]) else { continue };
            if !value.is_null() && !values.iter().any(|(_, known)| known == value) {
                values.push((column.column_type.pg_type, value.clone()));
            }
            if values.len() > MAX_VALUES {
                return None;
            }
        }
        Some(values)
    }

    fn table(&self, oid: u32) -> Option<&Table> {
        self.plan.table(oid)
    }

    /// Reads the rows that one table has itself; their keys.
    async fn table_rows(
        &mut self,
        oid: u32,
        conditions: Vec<Condition>,
        (scan, probes): (&Scan, &Probes),
    ) -> SqlResult<Vec<Bytes>> {
        // The rows of system tables are made, not read.
        let Some(table) = self.table(oid).cloned() else { return Ok(Vec::new()) };
        if self.tables.get(&oid).is_some_and(|read| read.all) {
            return Ok(self.tables[&oid].rows.keys().cloned().collect());
        }
        if conditions.iter().any(|(_, values)| values.is_empty()) {
            self.tables.entry(oid).or_default();
            return Ok(Vec::new());
        }
        let (located, conditions): (Vec<_>, Vec<_>) =
            conditions.into_iter().partition(|(at, _)| *at == locators::COLUMN);
        let lookup = lookup((self.table(scan.table).unwrap_or(&table), &table), probes, &conditions);
        let profile = self.work.reader.profile().map(|profile| (profile, profile.begin()));
        let counted = profile.as_ref().map(|(_, read)| self.work.reading(self.work.reader.counting(&read.trips)));
        let work = counted.as_ref().unwrap_or(self.work);
        let (rows, by) = match located.iter().find_map(|(_, tids)| located_keys(&table, tids)) {
            Some(keys) => (by_keys(&table, keys, work).await?, Some("ctid".to_owned())),
            None => self.fewest((&table, work), &conditions, lookup.as_ref()).await?,
        };
        profile.into_iter().for_each(|(profile, read)| profile.read(line(&table, by.as_deref()), rows.len(), read));
        let all = by.is_none();
        let read = self.tables.entry(oid).or_default();
        read.all |= all;
        let keys = rows.iter().map(|found| found.key.clone()).collect();
        read.rows.extend(rows.into_iter().map(|found| (found.key, found.row)));
        Ok(keys)
    }

    /// Reads by a key plan if its rows are few, else by the lookup, else by the key plan, else all rows. Also says by what.
    async fn fewest(
        &mut self,
        (table, work): (&Table, &Work<'_>),
        conditions: &[Condition],
        lookup: Option<&Lookup>,
    ) -> SqlResult<(Vec<Found>, Option<String>)> {
        let (catalog, by_key) =
            (&self.plan.catalog, || Some(column_names(table, conditions.iter().map(|(at, _)| *at))));
        if let Some(lookup) = lookup {
            match narrow(table, conditions, catalog, (work, &mut { FEW_BYTES })).await {
                Ok(Some(rows)) => return Ok((rows, by_key())),
                Err(error) if !is_limit(&error) => return Err(error),
                _ => {}
            }
            if let Some(rows) = lookup.rows(table, work.reader.txn(table.storage_id)).await? {
                let used = oids::indexes(table).filter(|(_, name)| lookup.indexes().contains(name.as_str()));
                used.for_each(|(oid, _)| work.reader.count(Counter::Scans, oid, 1));
                return Ok((rows, Some(index_names(lookup))));
            }
        }
        match narrow(table, conditions, catalog, (work, &mut self.left)).await? {
            Some(rows) => Ok((rows, by_key())),
            None => Ok((whole(table, work, &mut self.left).await?, None)),
        }
    }
}

/// The scans of a part with the values that their conditions compare with, and with the special indexes that serve them.
pub(super) fn probed(plan: &RowPlan, part: &Part, run: &pg::Run) -> Vec<(Scan, Probes)> {
    let mut scans = part.scans.clone();
    part.statement.compute_sources(run, &mut scans);
    let with_probes = |scan: Scan| {
        let indexes = plan.table(scan.table).map(special_indexes::of).unwrap_or_default();
        let probes = indexes
            .iter()
            .filter_map(|index| Some((index.descriptor.id, part.statement.probe(run, &scan, index.definition()?)?)))
            .collect();
        (scan, probes)
    };
    scans.into_iter().map(with_probes).collect()
}

/// The lookup of rows in `member`. The probes are of the table that the statement names, and a partition has indexes like that table's.
fn lookup((named, member): (&Table, &Table), probes: &Probes, conditions: &[Condition]) -> Option<Lookup> {
    let codecs = special_indexes::of(member);
    let by_probe = |(id, probe): &(u32, Probe)| {
        let probed = named.special_indexes.iter().find(|index| index.id == *id)?;
        let own = member.special_indexes.iter().find(|own| own.public && own.is_like(probed))?;
        Lookup::by_probe(member, codecs.iter().find(|codec| codec.descriptor.id == own.id)?, probe, conditions)
    };
    let all: Vec<Lookup> =
        Lookup::by_opaque_key(member, conditions).into_iter().chain(probes.iter().filter_map(by_probe)).collect();
    (!all.is_empty()).then_some(Lookup::All(all))
}

fn column_names(table: &Table, places: impl Iterator<Item = usize>) -> String {
    Vec::from_iter(places.map(|at| table.visible().nth(at).map_or("ctid", |(_, column)| column.name.as_str())))
        .join(", ")
}

fn index_names(lookup: &Lookup) -> String {
    format!("index {}", Vec::from_iter(lookup.indexes()).join(", "))
}

fn line(table: &Table, by: Option<&str>) -> String {
    by.map_or_else(
        || format!("  All rows of {}", table.shown_name()),
        |by| format!("  Rows of {} by {by}", table.shown_name()),
    )
}

/// What EXPLAIN shows of a plan, and whether it reads an index that only the row engine can read.
pub fn explained_rows(plan: &RowPlan, facts: pg::Facts) -> (Vec<String>, bool) {
    let run = pg::Run { parameters: Vec::new(), facts, host: Box::new(pg::NoHost), written: Vec::new() };
    let (mut lines, mut looks_up) = (vec![ROW_ENGINE.to_owned()], false);
    for (scan, probes) in plan.parts.iter().flat_map(|part| probed(plan, part, &run)) {
        let Some(table) = plan.table(scan.table) else { continue };
        let by_index = lookup((table, table), &probes, &[]).as_ref().map(index_names);
        looks_up |= by_index.is_some();
        let by_key = (!scan.equal.is_empty()).then(|| column_names(table, scan.equal.iter().map(|(at, _)| *at)));
        lines.push(line(table, by_index.or(by_key).as_deref()));
    }
    (lines, looks_up)
}

pub(super) fn typed<'a>(oid: u32, values: impl Iterator<Item = &'a Value>) -> Option<Vec<(PgType, Datum)>> {
    let pg_type = PgType::from_oid(oid)?;
    let datum = |value: &Value| Some((pg_type, values::datum(value.clone(), pg_type.plain()).ok()?));
    // Nothing is equal to NULL.
    values.filter(|value| !value.is_null()).map(datum).collect()
}

/// The rows with these values, by key or index; `None` when neither begins with the columns.
async fn narrow(
    table: &Table,
    conditions: &[Condition],
    catalog: &CatalogSnapshot,
    (work, left): (&Work<'_>, &mut usize),
) -> SqlResult<Option<Vec<Found>>> {
    let is_opaque =
        |(at, _): &Condition| table.visible().nth(*at).is_some_and(|(_, known)| known.column_type.is_opaque());
    let conditions: Vec<Condition> = conditions.iter().filter(|condition| !is_opaque(condition)).cloned().collect();
    if conditions.is_empty() {
        return Ok(None);
    }
    let (mut types, mut params, mut wheres) = (Vec::new(), Vec::new(), Vec::new());
    for (column, values) in conditions {
        let Some((_, column)) = table.visible().nth(column) else { return Ok(None) };
        let mut places = Vec::with_capacity(values.len());
        for (pg_type, value) in values {
            types.push(pg_type);
            params.push(value);
            places.push(format!("${}", params.len()));
        }
        wheres.push(format!("{} IN ({})", quoted(&column.name), places.join(", ")));
    }
    let columns: Vec<_> = table.columns.iter().map(|column| quoted(&column.name)).collect();
    let (schema, name) = (quoted(&table.schema), quoted(&table.name));
    let sql = format!("SELECT {} FROM {schema}.{name} WHERE {}", columns.join(", "), wheres.join(" AND "));
    let Command::Sql(statement) = parse_one(&sql)? else { return Ok(None) };
    let Ok(compiled) = compile::compile(&statement, catalog, &types) else { return Ok(None) };
    let plan = Arc::new(compiled.plan);
    let work = Work { params: &params, ..work.reading(work.reader.clone()) };
    let datums = read_by(&plan, &work, left).await?;
    let codec = TableCodec::new(table);
    let found = |row: &[Datum]| Ok(Found { key: codec.key(row)?, row: row.to_vec() });
    datums.chunks(table.columns.len()).map(found).collect::<SqlResult<_>>().map(Some)
}

/// The values of the rows. 54000 when a range has more bytes than are `left`.
async fn read_by(plan: &Arc<KeyPlan>, work: &Work<'_>, left: &mut usize) -> SqlResult<Vec<Datum>> {
    let mut datums = Vec::new();
    let bytes = |datum: &Datum| match datum {
        Datum::Text(text) => text.as_str().len(),
        Datum::Bytea(bytes) | Datum::Other(bytes) => bytes.len(),
        _ => size_of::<u64>(),
    };
    let mut take = |more: Vec<Datum>| {
        *left = left.checked_sub(more.iter().map(bytes).sum()).ok_or_else(|| too_large(&plan.target().table))?;
        datums.extend(more);
        SqlResult::Ok(())
    };
    match keyrun::read(plan, work).await? {
        keyrun::Read::Rows(rows) => return Ok(rows.datums),
        keyrun::Read::Range(mut range) => {
            while let Some(rows) = range.next().await? {
                take(rows.datums)?;
            }
        }
        keyrun::Read::Index(mut index) => {
            while let Some(rows) = index.next().await? {
                take(rows.datums)?;
            }
        }
    }
    Ok(datums)
}

/// The keys of the rows with these locators; `None` if some locator does not say its key.
fn located_keys(table: &Table, tids: &[(PgType, Datum)]) -> Option<Vec<Bytes>> {
    let key = |(_, tid): &(PgType, Datum)| match tid {
        Datum::Other(tid) => Locator::decode(tid)?.key(table),
        _ => None,
    };
    tids.iter().map(key).collect()
}

async fn by_keys(table: &Table, keys: Vec<Bytes>, work: &Work<'_>) -> SqlResult<Vec<Found>> {
    let (codec, values) = (TableCodec::new(table), work.reader.txn(table.storage_id).get_many(&keys).await?);
    let stored = keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?)));
    stored.map(|(key, value)| Ok(Found { row: codec.decode(&key, &value)?, key })).collect()
}

/// The `ctid` of each row. 54000 when two rows have the same.
pub fn locators(table: &Table, rows: &[Found]) -> SqlResult<pg::Rows> {
    let (codec, mut seen) = (TableCodec::new(table), HashSet::new());
    let one = |found: &Found| {
        let locator = Locator::of(&codec, &Vec::from_iter(table.key.iter().map(|at| found.row[*at].clone())))?;
        if seen.insert(locator) { Ok(vec![locator.value()]) } else { Err(locator::ambiguous()) }
    };
    rows.iter().map(one).collect()
}

/// All rows of a table. 54000 when there are more than may be read.
async fn whole(table: &Table, work: &Work<'_>, left: &mut usize) -> SqlResult<Vec<Found>> {
    let codec = TableCodec::new(table);
    let options = ScanOptions { range: table.rows(), ..ScanOptions::default() };
    work.reader.count(Counter::Scans, oids::of(table.id), 1);
    let mut scan = work.reader.txn(table.storage_id).scan(options);
    let mut found = Vec::new();
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            *left = left.checked_sub(key.len() + value.len()).ok_or_else(|| too_large(table))?;
            let row = codec.decode(&key, &value)?;
            found.push(Found { key, row });
        }
    }
    Ok(found)
}

fn too_large(table: &Table) -> SqlError {
    let message = format!("table \"{}\" is too large for a statement of this form", table.name);
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .with_detail(format!("Its rows are read into memory, {} MiB at most.", MAX_BYTES >> 20))
        .with_hint("docs/sql.md says which forms run over tables of any size.")
}

/// The visible columns of a row.
pub fn visible(table: &Table, row: &[Datum]) -> SqlResult<Vec<Value>> {
    table.visible().map(|(at, column)| values::value(&row[at], column.column_type)).collect()
}
