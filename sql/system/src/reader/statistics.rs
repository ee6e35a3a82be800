//! Builds `pg_statistic`, `pg_stats` and the size estimates in `pg_class` from the results of ANALYZE (PostgreSQL
//! manual, 53.51 and 54.27).

use std::collections::BTreeMap;

use catalog::{Table, error::SqlResult, indexes, oids, role::acl, system_table::SystemTable, types::PgType};
use pg::{SessionSnapshot, Value};
use table::statistics::{
    self,
    column::ColumnRecord,
    distribution::{Distribution, element_type},
};

use super::PAGE_BYTES;
use crate::{row::array, scan::Selection};

/// Fills in `reltuples` and `relpages` in the rows of `pg_class` for the selected tables that ANALYZE has sampled.
pub async fn fill_sizes(pg_class: &mut SystemTable, selection: Selection<'_>, client: &kv::Client) -> SqlResult<()> {
    let (partitioned, stored): (Vec<_>, Vec<_>) =
        selection.tables().partition(|table| table.family.partitioned_by.is_some());
    let storage_ids = Vec::from_iter(stored.iter().map(|table| table.storage_id));
    let partitioned_ids = Vec::from_iter(partitioned.iter().map(|table| table.id));
    let database = selection.snapshot.database_id();
    let summaries = statistics::summaries(client, &storage_ids).await?;
    let partitioned_rows = statistics::partitioned::row_counts(client, database, &partitioned_ids).await?;

    let size = |table: &Table| {
        if table.family.partitioned_by.is_some() {
            return Some((table.id, (*partitioned_rows.get(&table.id)?, -1)));
        }
        let (rows, bytes) = summaries.get(&table.storage_id)?.latest_size();
        let pages = i32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(i32::MAX);
        Some((table.id, (rows, pages)))
    };
    let by_oid = BTreeMap::from_iter(selection.tables().filter_map(size));

    let [oid, tuples, pages] =
        ["oid", "reltuples", "relpages"].map(|name| pg_class.place(name).expect("a column of pg_class"));
    for row in pg_class.rows_mut() {
        if let Value::Oid(oid) = row[oid]
            && let Some((row_count, page_count)) = by_oid.get(&oid)
        {
            row[tuples] = Value::Float4(*row_count as f32);
            row[pages] = Value::Int4(*page_count);
        }
    }
    Ok(())
}

/// The distribution of a column or an expression, as the system tables show it.
pub(super) struct DistributionColumns {
    /// `null_frac`, `avg_width` and `n_distinct`.
    scalar_stats: [Value; 3],
    most_common_vals: Value,
    most_common_freqs: Value,
    histogram_bounds: Value,
    correlation: Option<f32>,
    /// `most_common_elems`, `most_common_elem_freqs` and `elem_count_histogram`.
    element_stats: [Value; 3],
    /// The oids of the type and the collation of the values.
    type_and_collation: (u32, u32),
}

/// Decodes values of the type `type_oid` from their stored form.
fn decode(listed: &[Vec<u8>], type_oid: u32) -> pg::Result<Vec<Value>> {
    listed.iter().map(|bytes| pg::stored::decode(type_oid, bytes)).collect()
}

impl DistributionColumns {
    /// `rows` is the table's number of rows, and `value` returns the value that `distribution` names by a number.
    pub fn new(
        distribution: &Distribution,
        rows: f64,
        type_and_collation: (u32, u32),
        value: &dyn Fn(u32) -> Value,
        session_snapshot: &SessionSnapshot,
    ) -> SqlResult<Self> {
        let listed = |numbers: &[u32]| {
            pg::aggregate::value_list(
                type_and_collation.0,
                numbers.iter().map(|number| value(*number)).collect(),
                session_snapshot,
            )
        };
        let floats = |numbers: &[f32]| array(numbers.iter().copied());
        let elements = match (&distribution.elements, element_type(type_and_collation.0)) {
            (Some(element_statistics), Some(element)) => [
                pg::aggregate::value_list(element, decode(&element_statistics.values, element)?, session_snapshot)?,
                floats(&element_statistics.frequencies),
                floats(&element_statistics.count_histogram),
            ],
            _ => [Value::Null, Value::Null, Value::Null],
        };

        // As in PostgreSQL, if over 10% of the values are distinct, show that fraction negated instead of a count.
        let share = distribution.distinct / rows;
        let distinct = if share > 0.1 { -share } else { distribution.distinct };
        let null_share = distribution.null_share as f32;
        let width = distribution.width as i32;

        Ok(DistributionColumns {
            scalar_stats: [Value::Float4(null_share), Value::Int4(width), Value::Float4(distinct as f32)],
            most_common_vals: listed(&distribution.common)?,
            most_common_freqs: floats(&distribution.frequencies),
            histogram_bounds: listed(&distribution.bounds)?,
            correlation: distribution.correlation,
            element_stats: elements,
            type_and_collation,
        })
    }

    /// Returns the columns of `pg_stats` from `null_frac` on.
    pub fn view_columns(self) -> impl Iterator<Item = Value> {
        let correlation = self.correlation.map_or(Value::Null, Value::Float4);
        self.scalar_stats
            .into_iter()
            .chain([self.most_common_vals, self.most_common_freqs, self.histogram_bounds, correlation])
            .chain(self.element_stats)
    }

    /// Returns the row of `pg_statistic` for the column `number` of a relation.
    pub fn catalog_row(self, relation: u32, number: i16, inherited: bool) -> Vec<Value> {
        const SLOTS: usize = 5;
        let (equal, less) = pg::statistics::comparison_operators(self.type_and_collation.0);
        let correlation = array(self.correlation);
        let element = element_type(self.type_and_collation.0);
        let equal_elements = element.map_or(0, |element_oid| pg::statistics::comparison_operators(element_oid).0);
        let [elements, element_frequencies, count_histogram] = self.element_stats;
        let slots = [
            (1, equal, self.most_common_freqs, self.most_common_vals),
            (2, less, Value::Null, self.histogram_bounds),
            (3, less, correlation, Value::Null),
            (4, equal_elements, element_frequencies, elements),
            (5, equal_elements, count_histogram, Value::Null),
        ];
        let filled = slots.into_iter().filter(|(_, _, numbers, values)| !(numbers.is_null() && values.is_null()));

        // A `tsvector` has no collation, but its lexemes are texts.
        let has_lexemes = self.type_and_collation.1 == 0 && element == Some(pg::oid::TEXT);
        let collation = if has_lexemes { oids::collation_of(PgType::Text) } else { self.type_and_collation.1 };
        let mut slots = Vec::from_iter(filled.map(|(kind, operator, numbers, values)| {
            [Value::Int2(kind), Value::Oid(operator), Value::Oid(collation), numbers, values]
        }));
        slots.resize(SLOTS, [Value::Int2(0), Value::Oid(0), Value::Oid(0), Value::Null, Value::Null]);

        let mut row = vec![Value::Oid(relation), Value::Int2(number), Value::Bool(inherited)];
        row.extend(self.scalar_stats);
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
    source_columns: Vec<usize>,
    distribution: DistributionColumns,
}

impl ColumnStatistics {
    /// Returns `None` if the record's column or index no longer exists, or if its values no longer fit their type.
    fn new(table: &Table, record: &ColumnRecord, session_snapshot: &SessionSnapshot) -> Option<Self> {
        let (relation, name, reads, collation) = if record.index == 0 {
            let (at, column) = table.visible().find(|(_, column)| column.id == record.number)?;
            ((table.id, table.name.clone()), column.name.clone(), vec![at], table.collation_of(column))
        } else {
            let index = indexes::of(table).find(|index| index.oid == record.index)?;
            let at = (record.number as usize).checked_sub(1)?;
            let name = (*index.attribute_names(table).get(at)?).to_owned();
            let collation = oids::collation_of(index.columns.get(at)?.column_type.pg_type);
            ((index.oid, index.name.to_string()), name, Vec::from_iter(table.visible().map(|(at, _)| at)), collation)
        };

        let values = decode(&record.distribution.values, record.type_oid).ok()?;
        let value = |number: u32| values.get(number as usize).cloned().unwrap_or(Value::Null);
        let type_and_collation = (record.type_oid, collation);
        let distribution =
            DistributionColumns::new(&record.distribution, record.rows, type_and_collation, &value, session_snapshot)
                .ok()?;
        let column = (record.number as i16, name);
        Some(ColumnStatistics { relation, column, inherited: record.inherited, source_columns: reads, distribution })
    }
}

/// Returns the statistics of the columns of a table and of its indexes' expressions.
async fn table_statistics(
    table: &Table,
    session_snapshot: &SessionSnapshot,
    client: &kv::Client,
) -> SqlResult<Vec<ColumnStatistics>> {
    let records = statistics::column::read(client, table).await?;
    Ok(records.iter().filter_map(|record| ColumnStatistics::new(table, record, session_snapshot)).collect())
}

/// Adds the selected rows of `pg_statistic`, which only superusers may read.
pub async fn pg_statistic(
    rows: &mut SystemTable,
    selection: Selection<'_>,
    session_snapshot: &SessionSnapshot,
    client: &kv::Client,
) -> SqlResult<()> {
    for table in Vec::from_iter(selection.tables()) {
        let row = |statistics: ColumnStatistics| {
            statistics.distribution.catalog_row(statistics.relation.0, statistics.column.0, statistics.inherited)
        };
        rows.extend(table_statistics(table, session_snapshot, client).await?.into_iter().map(row).collect());
    }
    Ok(())
}

/// Adds the selected rows of `pg_stats`. It omits columns that the user may not read, and tables whose row security
/// applies to the user.
pub async fn pg_stats(
    rows: &mut SystemTable,
    selection: Selection<'_>,
    session_snapshot: &SessionSnapshot,
    client: &kv::Client,
) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for table in Vec::from_iter(selection.tables().filter(|table| !snapshot.has_row_security(table, snapshot.user()))) {
        let mut columns = table_statistics(table, session_snapshot, client).await?;
        columns.retain(|column| snapshot.check_columns(table, &column.source_columns, acl::SELECT).is_ok());

        let row = |statistics: ColumnStatistics| {
            let names = [table.schema.clone(), statistics.relation.1, statistics.column.1].map(Value::Text);
            Vec::from_iter(
                names
                    .into_iter()
                    .chain([Value::Bool(statistics.inherited)])
                    .chain(statistics.distribution.view_columns())
                    // ANALYZE collects no histograms of ranges.
                    .chain([Value::Null, Value::Null, Value::Null]),
            )
        };
        rows.extend(columns.into_iter().map(row).collect());
    }
    Ok(())
}
