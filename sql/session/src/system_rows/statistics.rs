//! Builds `pg_statistic`, `pg_stats` and the size estimates in `pg_class` from the results of ANALYZE (PostgreSQL
//! manual, 53.51 and 54.27). The lists of values are computed from the stored samples when they are read.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot, Table, acl,
    annotation::AnnotationKind,
    error::SqlResult,
    system::{PG_CATALOG, indexes, oids, table::SystemTable},
    types::{ColumnType, Datum, values},
};
use pg::{Array, SessionSnapshot, Value, collation::Collator};
use table::{
    codec::TableCodec,
    expression::{DEFAULT_SETTINGS, Expression},
    statistics::{
        self, ColumnSummary, TableStatistics,
        distribution::{DEFAULT_TARGET, Distribution},
        object::{average_width, column_target, ranked, without_order},
    },
};

/// PostgreSQL's page size, which is the unit of `pg_class.relpages`.
const PAGE_BYTES: u64 = 8192;
/// The maximum number of rows that the samples of a table's descendants contribute to its inherited statistics.
const MAX_INHERITED_ROWS: f64 = 30_000.0;

/// Returns `pg_class` with `reltuples` and `relpages` filled in for the tables that ANALYZE has sampled.
pub async fn with_sizes(
    pg_class: &SystemTable,
    snapshot: &CatalogSnapshot,
    client: &kv::Client,
) -> SqlResult<SystemTable> {
    let (summaries, mut sized) = (statistics::summaries(client).await?, pg_class.clone());
    let partitioned_rows = statistics::partitioned::row_counts(client).await?;
    let size = |table: &Table| {
        if table.family.partitioned_by.is_some() {
            return Some((oids::of(table.id), (*partitioned_rows.get(&table.id)?, -1)));
        }
        let own = summaries.get(&table.storage_id)?;
        let pages = i32::try_from(own.bytes.div_ceil(PAGE_BYTES)).unwrap_or(i32::MAX);
        Some((oids::of(table.id), (own.rows, pages)))
    };
    let by_oid = BTreeMap::from_iter(snapshot.tables().filter_map(size));
    let [oid, tuples, pages] =
        ["oid", "reltuples", "relpages"].map(|name| sized.place(name).expect("a column of pg_class"));
    for row in sized.rows_mut() {
        if let Value::Oid(oid) = row[oid]
            && let Some((row_count, page_count)) = by_oid.get(&oid)
        {
            row[tuples] = Value::Float4(*row_count as f32);
            row[pages] = Value::Int4(*page_count);
        }
    }
    Ok(sized)
}

/// Returns a one-dimensional array, or NULL if there are no values.
pub(super) fn list(values: impl Iterator<Item = Value>) -> Value {
    let values = Vec::from_iter(values.map(Some));
    if values.is_empty() { Value::Null } else { Value::Array(Box::new(Array::one(values))) }
}

/// The distribution of a column or an expression, as the system tables show it.
pub(super) struct ShownDistribution {
    /// `null_frac`, `avg_width` and `n_distinct`.
    figures: [Value; 3],
    common: Value,
    frequencies: Value,
    bounds: Value,
    correlation: Option<f32>,
    /// The oids of the type and the collation of the values.
    of: (u32, u32),
}

impl ShownDistribution {
    /// `rows` is the table's number of rows, and `value` returns the value that `distribution` names by a number.
    pub fn new(
        distribution: &Distribution,
        rows: f64,
        of: (u32, u32),
        value: &dyn Fn(u32) -> Value,
    ) -> SqlResult<Self> {
        let facts = SessionSnapshot::default();
        let listed = |numbers: &[u32]| {
            let values = numbers.iter().map(|number| value(*number)).collect();
            pg::statistics::value_list(of.0, values, |value| pg::io::output(of.0, value, &facts))
        };
        // As in PostgreSQL, if over 10% of the values are distinct, show that fraction negated instead of a count.
        let share = distribution.distinct / rows;
        let distinct = if share > 0.1 { -share } else { distribution.distinct };
        let (null_share, width) = (distribution.null_share as f32, distribution.width as i32);
        Ok(ShownDistribution {
            figures: [Value::Float4(null_share), Value::Int4(width), Value::Float4(distinct as f32)],
            common: listed(&distribution.common)?,
            frequencies: list(distribution.frequencies.iter().copied().map(Value::Float4)),
            bounds: listed(&distribution.bounds)?,
            correlation: distribution.correlation,
            of,
        })
    }

    /// Returns the columns of `pg_stats` from `null_frac` on.
    pub fn view_columns(self) -> impl Iterator<Item = Value> {
        let correlation = self.correlation.map_or(Value::Null, Value::Float4);
        let lists = [self.common, self.frequencies, self.bounds, correlation, Value::Null, Value::Null, Value::Null];
        self.figures.into_iter().chain(lists)
    }

    /// Returns the row of `pg_statistic` for the column `number` of a relation.
    pub fn catalog_row(self, relation: u32, number: i16, inherited: bool) -> Vec<Value> {
        const SLOTS: usize = 5;
        let (equal, less) = pg::statistics::comparison_operators(self.of.0);
        let correlation = list(self.correlation.into_iter().map(Value::Float4));
        let slots = [
            (1, equal, self.frequencies, self.common),
            (2, less, Value::Null, self.bounds),
            (3, less, correlation, Value::Null),
        ];
        let filled = slots.into_iter().filter(|(_, _, numbers, values)| !(numbers.is_null() && values.is_null()));
        let collation = self.of.1;
        let mut slots = Vec::from_iter(filled.map(|(kind, operator, numbers, values)| {
            [Value::Int2(kind), Value::Oid(operator), Value::Oid(collation), numbers, values]
        }));
        slots.resize(SLOTS, [Value::Int2(0), Value::Oid(0), Value::Oid(0), Value::Null, Value::Null]);
        let mut row = vec![Value::Oid(relation), Value::Int2(number), Value::Bool(inherited)];
        row.extend(self.figures);
        for field in 0..slots[0].len() {
            row.extend(slots.iter().map(|slot| slot[field].clone()));
        }
        row
    }
}

/// The statistics of one column of a table or an index.
struct ColumnStatistics {
    /// The oid and the name of the table or index.
    relation: (u32, String),
    /// The column's `attnum` and name.
    column: (i16, String),
    inherited: bool,
    /// The positions of the table's columns that the values tell about.
    reads: Vec<usize>,
    distribution: ShownDistribution,
}

/// Sampled rows of a table, and the number of rows that they stand for.
struct Sample {
    rows: Vec<Vec<Datum>>,
    total: f64,
}

impl Sample {
    /// Takes the same share of rows from the stored sample of each member, as rows of `table`.
    fn of(table: &Table, members: &[(&Table, &TableStatistics)]) -> SqlResult<Self> {
        let share_of = |known: &TableStatistics| known.drawn as f64 / known.summary.rows as f64;
        let members = Vec::from_iter(members.iter().filter(|(_, known)| known.drawn > 0));
        let total: f64 = members.iter().map(|(_, known)| known.summary.rows as f64).sum();
        let share = members.iter().map(|(_, known)| share_of(known)).fold(MAX_INHERITED_ROWS / total, f64::min);
        let mut rows = Vec::new();
        for (member, known) in members {
            let (codec, kept) = (TableCodec::new(member), share / share_of(known));
            let positions = Vec::from_iter(table.columns.iter().map(|column| member.position(&column.name)));
            let is_kept = |at: usize| ((at + 1) as f64 * kept).ceil() > (at as f64 * kept).ceil();
            for (_, (key, value)) in known.sample.rows().enumerate().filter(|(at, _)| is_kept(*at)) {
                let row = codec.decode(key, &known.sample.bytes().slice_ref(value))?;
                rows.push(positions.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())).collect());
            }
        }
        Ok(Sample { rows, total })
    }

    /// Describes the sampled `values` of a column or an expression. `summary` has figures from a larger sample.
    fn describe(
        &self,
        values: &[Value],
        (of, collation, collator): (ColumnType, u32, Option<Collator>),
        summary: Option<&ColumnSummary>,
        target: u32,
    ) -> SqlResult<ShownDistribution> {
        let oid = of.pg_type.oid();
        let ranks = ranked(values, oid, collator)?;
        let distinct = summary.map_or_else(|| ranks.distinct(self.total), |known| known.distinct);
        let mut found = Distribution::new(&ranks, self.total, distinct, target);
        found.null_share = summary.map_or(found.null_share, |known| known.null_share);
        found.width = summary.map_or_else(|| average_width(values, oid), |known| known.width);
        let found = if pg::keys::is_ordered(oid) { found } else { without_order(&found) };
        let value = |rank: u32| values[ranks.first_rows[rank as usize]].clone();
        ShownDistribution::new(&found, self.total, (oid, collation), &value)
    }

    /// Describes each column of `table`. `known` are the table's own statistics.
    fn columns(&self, table: &Table, known: &TableStatistics, inherited: bool) -> SqlResult<Vec<ColumnStatistics>> {
        let mut all = Vec::new();
        for (at, column) in table.visible().filter(|_| !self.rows.is_empty()) {
            let summary = known.summary.columns.get(&column.id).filter(|_| !inherited);
            let target = column_target(table, column).or(known.summary.target).unwrap_or(DEFAULT_TARGET);
            if target == 0 || (summary.is_none() && !inherited) {
                continue;
            }
            let of = column.column_type;
            let values = self.rows.iter().map(|row| values::value(&row[at], of)).collect::<SqlResult<Vec<_>>>()?;
            let collation = table.annotation(AnnotationKind::Collation, column.id).and_then(|oid| oid.parse().ok());
            let order = (of, collation.unwrap_or_else(|| oids::collation_of(of.pg_type)), column.collator);
            all.push(ColumnStatistics {
                relation: (oids::of(table.id), table.name.clone()),
                column: (column.id as i16, column.name.clone()),
                inherited,
                reads: vec![at],
                distribution: self.describe(&values, order, summary, target)?,
            });
        }
        Ok(all)
    }

    /// Describes the expressions of the table's indexes. Leaves out one that calls a user's function or fails.
    fn index_expressions(&self, table: &Table, default_target: u32) -> Vec<ColumnStatistics> {
        let describe = |text: &str, target: u32| {
            let key = Expression::computed(text, table).ok().filter(|key| !key.calls_users() && target > 0)?;
            let values = self.rows.iter().map(|row| values::value(&key.eval(row, &*DEFAULT_SETTINGS)?, key.gives()));
            let values = values.collect::<SqlResult<Vec<_>>>().ok()?;
            let order = (key.gives(), oids::collation_of(key.gives().pg_type), key.collator());
            self.describe(&values, order, None, target).ok()
        };
        let mut all = Vec::new();
        for index in indexes::of(table).filter(|_| !self.rows.is_empty()) {
            let keys = index.on_expressions.filter(|own| own.predicate.is_none()).into_iter().flat_map(|own| &own.keys);
            for (at, (key, column)) in keys.zip(&index.columns).enumerate().filter(|(_, (_, own))| own.number == 0) {
                let target = u32::try_from(table.index_statistics_target(index.oid, at)).unwrap_or(default_target);
                all.extend(describe(&key.expr, target).map(|distribution| ColumnStatistics {
                    relation: (index.oid, index.name.to_string()),
                    column: (at as i16 + 1, column.name.clone()),
                    inherited: false,
                    reads: table.visible().map(|(at, _)| at).collect(),
                    distribution,
                }));
            }
        }
        all
    }
}

/// Returns the statistics of the columns of a table and of its indexes' expressions.
async fn of_table(table: &Table, snapshot: &CatalogSnapshot, client: &kv::Client) -> SqlResult<Vec<ColumnStatistics>> {
    let Some(known) = statistics::read(client, table.storage_id).await? else { return Ok(Vec::new()) };
    let mut descendants = Vec::new();
    let members = snapshot.visible_descendants(table.id);
    for member in Vec::from_iter(members.into_iter().filter(|member| member.id != table.id)) {
        descendants.extend(statistics::read(client, member.storage_id).await?.map(|known| (member, known)));
    }
    let mut members = vec![(table, &known)];
    let own = Sample::of(table, &members)?;
    let mut all = own.columns(table, &known, false)?;
    if !descendants.is_empty() {
        members.extend(descendants.iter().map(|(member, known)| (*member, known)));
        all.extend(Sample::of(table, &members)?.columns(table, &known, true)?);
    }
    all.extend(own.index_expressions(table, known.summary.target.unwrap_or(DEFAULT_TARGET)));
    Ok(all)
}

/// Builds `pg_statistic`, which only superusers may read.
pub async fn pg_statistic(snapshot: &CatalogSnapshot, client: &kv::Client) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_statistic");
    for table in Vec::from_iter(snapshot.tables()) {
        let row = |own: ColumnStatistics| own.distribution.catalog_row(own.relation.0, own.column.0, own.inherited);
        rows.extend(of_table(table, snapshot, client).await?.into_iter().map(row).collect());
    }
    Ok(rows)
}

/// Builds `pg_stats`. It omits columns that the user may not read, and tables whose row security applies to the user.
pub async fn pg_stats(snapshot: &CatalogSnapshot, client: &kv::Client) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_stats");
    for table in Vec::from_iter(snapshot.tables().filter(|table| !snapshot.has_row_security(table, snapshot.user()))) {
        let mut columns = of_table(table, snapshot, client).await?;
        columns.retain(|own| snapshot.check_columns(table, &own.reads, acl::SELECT).is_ok());
        let row = |own: ColumnStatistics| {
            let names = [table.schema.clone(), own.relation.1, own.column.1].map(Value::Text);
            Vec::from_iter(names.into_iter().chain([Value::Bool(own.inherited)]).chain(own.distribution.view_columns()))
        };
        rows.extend(columns.into_iter().map(row).collect());
    }
    Ok(rows)
}
