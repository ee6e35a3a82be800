//! The rows of the tables that a statement reads, at its snapshot.
//!
//! The scans of a statement are read one after the other, each as [`Fetch`] says. The rows of one scan give the values that narrow the next.
//! All scans of a table share its rows, so the engine sees a superset of each scan's rows.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    Table,
    error::SqlResult,
    types::{Datum, PgType, values},
};
use pg::{Scan, Sieve, Source, Value, probes::Probe};

use super::{
    Budget,
    fetch::{Fetch, Found, Wanted, encoded, index_names},
    paths::{Condition, MAX_VALUES, typed},
    plan::{Part, RowPlan},
};
use crate::{
    codec::{
        TableCodec,
        locator::{self, Locator},
    },
    dml::special_indexes,
    query::profile::ROW_ENGINE,
    reader::Reader,
    statistics::Statistics,
};

/// Most values by which a first attempt looks for rows. With more, a join over columns is faster.
const FIRST_VALUES: usize = 1000;

/// What the session has computed for a scan.
#[derive(Default)]
pub(super) struct Probed {
    /// [`Scan::equal`] with the values of its computed sources. `None` when it has none.
    equal: Option<Vec<(usize, Source)>>,
    /// The special indexes that have all rows of the scan, by id.
    probes: Vec<(u32, Probe)>,
}

/// The rows that have been read of one table.
#[derive(Default)]
struct Read {
    rows: BTreeMap<Bytes, Vec<Datum>>,
    is_whole: bool,
}

/// What a run reads with.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub plan: &'a RowPlan,
    pub run: &'a pg::Run,
    pub reader: &'a Reader,
    pub budget: Budget,
    /// See [`Fetch::statistics`].
    pub statistics: Option<&'a Statistics>,
    /// The keys of rows that do not count: SKIP LOCKED. `None`: no read may stop early.
    pub skipped: Option<&'a HashSet<Bytes>>,
}

/// Reads for one run.
struct Reading<'a> {
    input: Input<'a>,
    /// Bytes of rows that may still be held.
    left: usize,
    tables: HashMap<u32, Read>,
    /// Of tables whose rows are in others too: those that count.
    kept: &'a BTreeMap<u32, BTreeSet<u32>>,
    /// The tables whose leading rows have narrowed another scan, each with the number of these rows.
    cut: Vec<(u32, usize)>,
}

/// One scan of a part.
#[derive(Clone, Copy)]
struct Step<'a> {
    scan: &'a Scan,
    probed: &'a Probed,
    /// Its rows give values for another scan.
    is_source: bool,
}

/// Where a row is: the oid of its table, and its key.
type Place = (u32, Bytes);

/// The rows that the parts of a plan can be about, by the tables' oids. `probed` has an entry for each scan of each part.
pub(super) async fn tables(mut input: Input<'_>, probed: &[Vec<Probed>]) -> SqlResult<HashMap<u32, Vec<Found>>> {
    let mut kept = BTreeMap::<u32, BTreeSet<u32>>::new();
    for part in input.plan.parts.iter().filter(|_| !input.plan.families.is_empty()) {
        for (oid, members) in part.statement.kept(&input.run.parameters)? {
            kept.entry(oid).or_default().extend(members);
        }
    }
    loop {
        let mut reading =
            Reading { input, left: input.budget.bytes(), tables: HashMap::new(), kept: &kept, cut: Vec::new() };
        for (part, probed) in input.plan.parts.iter().zip(probed) {
            reading.part(part, probed).await?;
        }
        // Of rows that tie in an order the engine may pick one that another scan has added. That row's partners were not read.
        if reading.cut.iter().all(|(oid, count)| reading.tables[oid].rows.len() == *count) {
            let found = |read: Read| read.rows.into_iter().map(|(key, row)| Found { key, row }).collect();
            return Ok(reading.tables.into_iter().map(|(oid, read)| (oid, found(read))).collect());
        }
        input.skipped = None;
    }
}

impl<'a> Step<'a> {
    fn equal(&self) -> &'a [(usize, Source)] {
        self.probed.equal.as_ref().unwrap_or(&self.scan.equal)
    }
}

/// The scans of a part while they are read.
struct Steps<'a> {
    all: Vec<Step<'a>>,
    /// The rows of the scans that have been read.
    done: Vec<Option<Vec<Place>>>,
}

impl Steps<'_> {
    fn is_known(&self, source: &Source) -> bool {
        source.scan().is_none_or(|scan| self.done[scan].is_some())
    }
}

impl Reading<'_> {
    async fn part(&mut self, part: &Part, probed: &[Probed]) -> SqlResult<()> {
        let all = part.scans.iter().zip(probed).map(|(scan, probed)| Step { scan, probed, is_source: false });
        let mut steps = Steps { all: all.collect(), done: vec![None; probed.len()] };
        loop {
            let open = Vec::from_iter((0..probed.len()).filter(|at| steps.done[*at].is_none()));
            let Some(&at) = open.iter().max_by_key(|at| (self.promise(&steps, **at), Reverse(**at))) else {
                return Ok(());
            };
            let mut sources = open.iter().flat_map(|other| steps.all[*other].equal());
            let step = Step { is_source: sources.any(|(_, source)| source.scan() == Some(at)), ..steps.all[at] };
            let sieve = part.statement.sieve(self.input.run, step.scan);
            let known =
                step.equal().iter().filter_map(|(column, source)| Some((*column, self.values(&steps, source)?)));
            let equal: Vec<Condition> = known.collect();
            let places = match self.recursion(&steps, step, (&sieve, &equal)).await? {
                Some(places) => places,
                None => self.scan(step, &sieve, &equal).await?,
            };
            steps.done[at] = Some(places);
        }
    }

    /// How early a scan is read. A scan that waits for no other goes first, then one that a key narrows.
    fn promise(&self, steps: &Steps<'_>, at: usize) -> (bool, u8) {
        let step = steps.all[at];
        let Some(table) = self.table(step.scan.table) else { return (true, u8::MAX) };
        let known = step.equal().iter().filter(|(_, source)| steps.is_known(source));
        let fixed = Vec::from_iter(known.filter_map(|(column, _)| table.visible().nth(*column)).map(|(at, _)| at));
        let is_ready = step.equal().iter().all(|(_, source)| steps.is_known(source));
        let rank = match () {
            () if table.key.iter().all(|at| fixed.contains(at)) => return (true, 3),
            () if fixed.iter().any(|at| begins_key(table, *at))
                || step.probed.probes.iter().any(|(_, probe)| !probe.is_empty()) =>
            {
                2
            }
            () => u8::from(!fixed.is_empty() || !step.scan.conditions.is_empty() || step.scan.leading.is_some()),
        };
        (is_ready, rank)
    }

    /// Follows a recursion from key to key. `None` for a scan without one, and when the values are too many.
    async fn recursion(
        &mut self,
        steps: &Steps<'_>,
        step: Step<'_>,
        (sieve, equal): (&Sieve<'_>, &[Condition]),
    ) -> SqlResult<Option<Vec<Place>>> {
        let is_keyed = |column: usize| {
            let table = self.table(step.scan.table);
            table.is_some_and(|table| table.visible().nth(column).is_some_and(|(at, _)| begins_key(table, at)))
        };
        let recursion = step.equal().iter().find_map(|(column, source)| match source {
            Source::Recursion { seed, step } if is_keyed(*column) => Some((*column, self.values(steps, seed)?, *step)),
            _ => None,
        });
        let Some((column, mut values, next)) = recursion else { return Ok(None) };
        let mut found = BTreeSet::new();
        while !values.is_empty() {
            let equal = [equal, &[(column, values)]].concat();
            let mut places = self.scan(Step { is_source: true, ..step }, sieve, &equal).await?;
            places.retain(|place| found.insert(place.clone()));
            let Some(more) = self.column(step.scan.table, &places, next) else { return Ok(None) };
            values = more;
        }
        Ok(Some(Vec::from_iter(found)))
    }

    /// Reads the rows of a scan, from all tables that have some; where they are.
    async fn scan(&mut self, step: Step<'_>, sieve: &Sieve<'_>, equal: &[Condition]) -> SqlResult<Vec<Place>> {
        let (plan, scan) = (self.input.plan, step.scan);
        let members: Vec<u32> = match scan.only || !plan.families.contains_key(&scan.table) {
            true => vec![scan.table],
            false => self.kept.get(&scan.table).into_iter().flatten().copied().collect(),
        };
        let mut places = Vec::new();
        // The rows of system tables are made, not read.
        for (oid, table) in members.into_iter().filter_map(|oid| Some((oid, plan.table(oid)?))) {
            let readable = plan.catalog.readable_at(table, self.input.reader.txn(table.storage_id).read_ts_taken());
            let wanted = wanted((plan.table(scan.table).unwrap_or(table), &*readable), step, sieve, equal);
            let wanted = Wanted { skipped: self.input.skipped, ..wanted };
            let mut keys = self.table_rows(oid, &wanted, step.is_source).await?;
            let rows = keys.iter().map(|key| self.tables[&oid].rows[key].as_slice());
            if let Some(passes) = (step.is_source && keys.len() > 1).then(|| wanted.passes(rows)).flatten() {
                let mut passes = passes.into_iter();
                keys.retain(|_| passes.next() == Some(true));
            }
            places.extend(keys.into_iter().map(|key| (oid, key)));
        }
        Ok(places)
    }

    /// Reads the rows that one table has itself. Returns their keys if the scan is a source.
    async fn table_rows(&mut self, oid: u32, wanted: &Wanted<'_>, is_source: bool) -> SqlResult<Vec<Bytes>> {
        let read = self.tables.entry(oid).or_default();
        if wanted.equal.iter().any(|(_, values)| values.is_empty()) {
            return Ok(Vec::new());
        }
        if read.is_whole {
            return Ok(read.rows.keys().filter(|_| is_source).cloned().collect());
        }
        let Input { reader, budget, statistics, .. } = self.input;
        let profile = reader.profile().map(|profile| (profile, profile.begin()));
        let counted = profile.as_ref().map(|(_, read)| reader.counting(&read.trips));
        let fetch = Fetch { wanted, reader: counted.as_ref().unwrap_or(reader), budget, statistics, left: self.left };
        let (fetched, left) = fetch.rows().await?;
        if let Some((profile, begun)) = profile {
            profile.read(line(wanted.table, fetched.by.as_deref()), fetched.rows.len(), begun);
        }
        if fetched.is_cut && is_source {
            self.cut.push((oid, fetched.rows.len()));
        }
        let keys = fetched.rows.iter().filter(|_| is_source).map(|found| found.key.clone()).collect();
        (self.left, read.is_whole) = (left, fetched.is_whole);
        read.rows.extend(fetched.rows.into_iter().map(|found| (found.key, found.row)));
        Ok(keys)
    }

    /// `None` while the values are not known, and when they are many.
    fn values(&self, steps: &Steps<'_>, source: &Source) -> Option<Vec<(PgType, Datum)>> {
        let values = match source {
            Source::Values(oid, values) => typed(*oid, values.iter())?,
            Source::Parameter(number) => self.parameter(*number)?,
            Source::Computed(_) | Source::Recursion { .. } => return None,
            Source::Column { scan, column } => {
                self.column(steps.all[*scan].scan.table, steps.done[*scan].as_ref()?, *column)?
            }
        };
        (values.len() <= self.most_values()).then_some(values)
    }

    fn most_values(&self) -> usize {
        if self.input.budget == Budget::First { FIRST_VALUES } else { MAX_VALUES }
    }

    fn parameter(&self, number: usize) -> Option<Vec<(PgType, Datum)>> {
        let pg_type = *self.input.plan.parameters.get(number).filter(|pg_type| **pg_type != PgType::Unknown)?;
        match self.input.run.parameters.get(number)? {
            Value::Array(array) => typed(pg_type.element()?.oid(), array.values.iter().flatten()),
            value => typed(pg_type.oid(), std::iter::once(value)),
        }
    }

    /// The values that rows have in a visible column of the table `oid`. `None` when they are many, or the table is a system table.
    fn column(&self, oid: u32, places: &[Place], column: usize) -> Option<Vec<(PgType, Datum)>> {
        let (_, named) = self.table(oid)?.visible().nth(column)?;
        let mut values = BTreeMap::new();
        for (member, key) in places {
            let value = &self.tables.get(member)?.rows.get(key)?[self.table(*member)?.position(&named.name)?];
            if !value.is_null() {
                values.entry(encoded(value, named.column_type)).or_insert_with(|| value.clone());
            }
            if values.len() > self.most_values() {
                return None;
            }
        }
        Some(values.into_values().map(|value| (named.column_type.pg_type, value)).collect())
    }

    fn table(&self, oid: u32) -> Option<&Table> {
        self.input.plan.table(oid)
    }
}

/// The primary key or an index begins with the column at this position.
fn begins_key(table: &Table, at: usize) -> bool {
    table.key.first() == Some(&at)
        || table.public_indexes().any(|index| index.columns.first().is_some_and(|first| first.at == at))
}

/// What a scan wants of `member`. The statement names `named`, and a partition has columns and indexes like that table's.
fn wanted<'a>(
    (named, member): (&Table, &'a Table),
    step: Step<'a>,
    sieve: &'a Sieve<'a>,
    equal: &'a [Condition],
) -> Wanted<'a> {
    let place = |(at, (_, column)): (usize, (usize, &catalog::ColumnDescriptor))| match named.id == member.id {
        true => Some(at),
        false => member.visible().position(|(_, own)| own.name == column.name),
    };
    let special = |(id, probe): &'a (u32, Probe)| {
        let probed = named.special_indexes.iter().find(|index| index.id == *id)?;
        let own = member.special_indexes.iter().find(|own| own.public && own.is_like(probed))?;
        Some((Arc::clone(special_indexes::of(member).iter().find(|codec| codec.descriptor.id == own.id)?), probe))
    };
    Wanted {
        table: member,
        places: named.visible().enumerate().map(place).collect(),
        scan: step.scan,
        equal,
        sieve,
        special: step.probed.probes.iter().filter_map(special).collect(),
        skipped: None,
    }
}

/// The session has something to compute for the scan. No index is asked where the statement says the whole primary key.
pub(super) fn needs_probing(plan: &RowPlan, scan: &Scan) -> bool {
    let is_said = |table: &Table, at: usize| {
        let mut said =
            scan.equal.iter().filter(|(_, source)| matches!(source, Source::Values(..) | Source::Parameter(_)));
        said.any(|(column, _)| table.visible().nth(*column).is_some_and(|(known, _)| known == at))
    };
    let asks_indexes =
        |table: &Table| !table.special_indexes.is_empty() && !table.key.iter().all(|at| is_said(table, *at));
    scan.equal.iter().any(|(_, source)| source.is_computed()) || plan.table(scan.table).is_some_and(asks_indexes)
}

/// Computes the sources of a part's scans, and asks the special indexes.
pub(super) fn probed(plan: &RowPlan, part: &Part, run: &pg::Run) -> Vec<Probed> {
    let one = |scan: &Scan| {
        let computed = |(column, source): &(usize, Source)| (*column, part.statement.computed(run, source));
        let indexes = plan.table(scan.table).map(special_indexes::of).unwrap_or_default();
        let probes = indexes
            .iter()
            .filter_map(|index| Some((index.descriptor.id, part.statement.probe(run, scan, index.definition()?)?)));
        Probed { equal: Some(scan.equal.iter().map(computed).collect()), probes: probes.collect() }
    };
    part.scans.iter().map(one).collect()
}

fn line(table: &Table, by: Option<&str>) -> String {
    by.map_or_else(
        || format!("  All rows of {}", table.shown_name()),
        |by| format!("  Rows of {} by {by}", table.shown_name()),
    )
}

/// What EXPLAIN shows of a plan, and whether it reads an index that only the row engine can read.
pub fn explained_rows(plan: &RowPlan, parameters: Vec<pg::Value>, facts: pg::Facts) -> (Vec<String>, bool) {
    let run = pg::Run { parameters, facts, host: Box::new(pg::NoHost), written: Vec::new() };
    let (mut lines, mut is_special) = (vec![ROW_ENGINE.to_owned()], false);
    for part in &plan.parts {
        for (scan, probed) in part.scans.iter().zip(&probed(plan, part, &run)) {
            let Some(table) = plan.table(scan.table) else { continue };
            let (step, sieve) = (Step { scan, probed, is_source: false }, part.statement.sieve(&run, scan));
            let ways = wanted((table, table), step, &sieve, &[]).ways();
            is_special |= ways.is_special;
            let name =
                |(at, _): &(usize, Source)| table.visible().nth(*at).map_or("ctid", |(_, own)| own.name.as_str());
            let by_values = (!scan.equal.is_empty()).then(|| Vec::from_iter(scan.equal.iter().map(name)).join(", "));
            lines.push(line(table, ways.lookup.as_ref().map(index_names).or(by_values).as_deref()));
        }
    }
    (lines, is_special)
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

/// The visible columns of a row.
pub fn visible(table: &Table, row: &[Datum]) -> SqlResult<Vec<Value>> {
    table.visible().map(|(at, column)| values::value(&row[at], column.column_type)).collect()
}
