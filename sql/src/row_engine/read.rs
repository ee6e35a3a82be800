//! The rows of the tables that a statement reads, at its snapshot.
//!
//! Where conditions name few values of columns that a key or an index begins with, the rows are read by a key plan; otherwise all are.
//! Of tables that are joined the one with such a condition is read first, and its rows say which of the others' count.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use kv::ScanOptions;
use pg::{Scan, Source, Value};
use proto::KeyRange;

use super::{MAX_BYTES, plan::RowPlan};
use crate::{
    catalog::{CatalogSnapshot, Table},
    codec::{IndexCodec, KeyForm, TableCodec},
    error::{SqlError, SqlResult, SqlState},
    eval::cast::cast,
    keyplan::{KeyPlan, compile, run as keyrun},
    name::quoted,
    query::scan::{bounds::prefix_end, by_index::may_be_gone},
    statement::{Command, parse_one},
    types::{Datum, PgType, values},
    work::Work,
};

/// Most values by which rows are looked for; with more of them the table is read.
const MAX_VALUES: usize = 1000;

/// A column, from 0, and the values of which it must have one.
type Condition = (usize, Vec<(PgType, Datum)>);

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
    (plan, scans): (&RowPlan, &[Vec<Scan>]),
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
    async fn part(&mut self, scans: &[Scan]) -> SqlResult<()> {
        let mut done: Vec<Option<Vec<Place>>> = vec![None; scans.len()];
        while done.iter().any(Option::is_none) {
            let open = || (0..scans.len()).filter(|at| done[*at].is_none());
            let narrowed = open().find_map(|at| Some((at, self.conditions(scans, at, &done)?)));
            // Whoever is read whole says most about the others when it is small; that is not known here.
            let (at, conditions) = match narrowed {
                Some(found) => found,
                None => (open().next().unwrap_or_default(), Vec::new()),
            };
            done[at] = Some(self.scan(&scans[at], conditions).await?);
        }
        Ok(())
    }

    /// Reads the rows of a place, from all tables that have some; where they are.
    async fn scan(&mut self, scan: &Scan, conditions: Vec<Condition>) -> SqlResult<Vec<Place>> {
        if !self.plan.families.contains_key(&scan.table) {
            let keys = self.table_rows(scan.table, conditions).await?;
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
            let keys = self.table_rows(member, conditions.collect()).await?;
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
    fn conditions(&self, scans: &[Scan], at: usize, done: &[Option<Vec<Place>>]) -> Option<Vec<Condition>> {
        let mut conditions = Vec::new();
        for (column, source) in &scans[at].equal {
            let values = match source {
                Source::Values(oid, values) => typed(*oid, values.iter()),
                Source::Parameter(number) => self.parameter(*number),
                Source::Computed(_) => None,
                Source::Column { scan, column } => {
                    let Some(places) = &done[*scan] else { continue };
                    self.column(scans[*scan].table, places, *column)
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
        self.plan.tables.iter().find(|(known, _)| *known == oid).map(|(_, table)| table)
    }

    /// Reads the rows that one table has itself; their keys.
    async fn table_rows(&mut self, oid: u32, conditions: Vec<Condition>) -> SqlResult<Vec<Bytes>> {
        // The rows of system tables are made, not read.
        let Some(table) = self.table(oid).cloned() else { return Ok(Vec::new()) };
        if self.tables.get(&oid).is_some_and(|read| read.all) {
            return Ok(self.tables[&oid].rows.keys().cloned().collect());
        }
        if conditions.iter().any(|(_, values)| values.is_empty()) {
            self.tables.entry(oid).or_default();
            return Ok(Vec::new());
        }
        let narrowed = match conditions.is_empty() {
            true => None,
            false => narrow(&table, conditions, &self.plan.catalog, (self.work, &mut self.left)).await?,
        };
        let all = narrowed.is_none();
        let rows = match narrowed {
            Some(rows) => rows,
            None => whole(&table, self.work, &mut self.left).await?,
        };
        let read = self.tables.entry(oid).or_default();
        read.all |= all;
        let keys = rows.iter().map(|found| found.key.clone()).collect();
        read.rows.extend(rows.into_iter().map(|found| (found.key, found.row)));
        Ok(keys)
    }
}

fn typed<'a>(oid: u32, values: impl Iterator<Item = &'a Value>) -> Option<Vec<(PgType, Datum)>> {
    let pg_type = PgType::from_oid(oid)?;
    let datum = |value: &Value| Some((pg_type, values::datum(value.clone(), pg_type.plain()).ok()?));
    // Nothing is equal to NULL.
    values.filter(|value| !value.is_null()).map(datum).collect()
}

/// The rows with these values, by key or index; `None` when neither begins with the columns.
async fn narrow(
    table: &Table,
    conditions: Vec<Condition>,
    catalog: &CatalogSnapshot,
    (work, left): (&Work<'_>, &mut usize),
) -> SqlResult<Option<Vec<Found>>> {
    let is_opaque =
        |(at, _): &Condition| table.visible().nth(*at).is_some_and(|(_, known)| known.column_type.is_opaque());
    if conditions.iter().any(is_opaque)
        && let Some(rows) = by_opaque_key(table, &conditions, work).await?
    {
        return Ok(Some(rows));
    }
    let conditions: Vec<Condition> = conditions.into_iter().filter(|condition| !is_opaque(condition)).collect();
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

/// The beginnings of the keys that rows with these values have; `None` unless the beginnings reach an opaque column.
fn beginnings(table: &Table, form: &KeyForm, conditions: &[Condition], work: &Work<'_>) -> Option<Vec<Bytes>> {
    let (mut all, mut has_opaque) = (vec![Vec::new()], false);
    for (at, _) in form.columns() {
        let (place, of) = (table.visible().position(|(known, _)| known == *at), table.columns[*at].column_type);
        let fits = |(column, values): &&Condition| Some(*column) == place && values.len() * all.len() <= MAX_VALUES;
        let Some((_, values)) = conditions.iter().find(fits) else { break };
        let typed = values.iter().map(|(_, value)| cast(value.clone(), of.pg_type.plain(), true, work.settings).ok());
        let values: Vec<Datum> = typed.collect::<Option<_>>()?;
        let longer = |value: &Datum, begin: &Vec<Datum>| begin.iter().chain([value]).cloned().collect::<Vec<_>>();
        all = all.iter().flat_map(|begin| values.iter().map(move |value| longer(value, begin))).collect();
        has_opaque |= of.is_opaque();
    }
    has_opaque.then(|| all.iter().map(|values| form.key_of(values).ok()).collect()).flatten()
}

/// Reads by a key or index that has a column of an extension's type, which key plans do not compare.
///
/// `None` when there is no such key, or when the rows are many.
async fn by_opaque_key(table: &Table, conditions: &[Condition], work: &Work<'_>) -> SqlResult<Option<Vec<Found>>> {
    let indexes = table.indexes.iter().filter(|index| index.public).map(|index| Some(IndexCodec::new(table, index)));
    let way = std::iter::once(None).chain(indexes).find_map(|index: Option<IndexCodec>| {
        let form = index.as_ref().map_or_else(|| KeyForm::primary(table), |index| index.form().clone());
        Some((index, beginnings(table, &form, conditions, work)?))
    });
    let Some((index, beginnings)) = way else { return Ok(None) };
    let (txn, mut keys) = (work.reader.txn(table.storage_id), Vec::new());
    for start in beginnings {
        let range = KeyRange::new(start.clone(), prefix_end(&start));
        let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
        while let Some(page) = scan.next_page().await? {
            for (key, value) in page.rows {
                keys.push(index.as_ref().map_or_else(|| Ok(key.clone()), |index| index.row_key(&key, &value))?);
            }
            if keys.len() > MAX_VALUES {
                return Ok(None);
            }
        }
    }
    let (codec, mut found) = (TableCodec::new(table), Vec::new());
    let values = if keys.is_empty() { Vec::new() } else { txn.get_many(&keys).await? };
    for (key, value) in keys.into_iter().zip(values) {
        match value {
            Some(value) => found.push(Found { row: codec.decode(&key, &value)?, key }),
            None => may_be_gone(txn)?,
        }
    }
    Ok(Some(found))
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

/// All rows of a table. 54000 when there are more than may be read.
async fn whole(table: &Table, work: &Work<'_>, left: &mut usize) -> SqlResult<Vec<Found>> {
    let codec = TableCodec::new(table);
    let options = ScanOptions { range: table.rows(), ..ScanOptions::default() };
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
