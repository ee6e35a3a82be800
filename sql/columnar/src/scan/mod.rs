//! Lets DataFusion read FlareDB tables, by scanning their regions in parallel.
//!
//! ```text
//!   WHERE k = $1 AND v > 3      bounds     which conditions fix or bound the key's columns
//!        │                      points, or key ranges cut into parts of like size
//!   RegionScan ── partition 0 ── kv::Scan ── region 2 ┐ store: decodes rows, and caches them as compressed blocks
//!        │     └─ partition 1 ── kv::Scan ── region 3 ┘
//!        └─ predicate           tests conditions and join filters on each page, and decodes the rows that pass
//! ```
//!
//! [`RegionTable`] represents the table at planning time, and [`exec::RegionScan`] is the leaf of the physical plan.
//! [`store::RowScan`] runs on the stores. A key range in which the transaction has uncommitted writes is decoded by the
//! scan instead, so that it sees those writes. So is a page with a long value in a scanned column, whose chunks may lie
//! in another region: the store returns its rows, and the scan fetches the values in batches of bounded size.
//!
//! Only conditions on the primary key become key [`bounds`]. If another index is cheaper, the planner uses the row
//! executor.

pub mod bounds;
pub mod exec;
pub mod join_filter;
mod page;
pub mod predicate;
pub mod store;

use std::{collections::HashMap, sync::Arc};

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use catalog::{Table, error::SqlError, types::PgType};
use datafusion::{
    catalog::{Session, TableProvider},
    common::{DFSchema, Result},
    datasource::DefaultTableSource,
    logical_expr::{Expr, TableScan, TableType, expr_rewriter::unnormalize_col},
    physical_plan::ExecutionPlan,
};
use parking_lot::Mutex;
use proto::KeyRange;
use table::{
    read::{bounds::Spans, rows::schema_of, scan_spec::ScanSpec},
    reader::Reader,
    statistics::TableStatistics,
};

use self::{
    exec::{KeyPart, RegionScan, ScanOrigin, ScanShape},
    join_filter::JoinFilter,
    predicate::{Condition, Predicate},
};
use crate::failure::external;

/// A FlareDB table, as a DataFusion table provider.
#[derive(Clone, Debug)]
pub struct RegionTable {
    table: Table,
    /// A copy of `table` whose columns are renamed to their unique names in the DataFusion plan.
    renamed_table: Table,
    /// The table's name in the statement.
    pub alias: String,
    schema: SchemaRef,
    statistics: Option<Arc<TableStatistics>>,
    /// The join filters that the scan applies, each with the position of its column in the table.
    pub join_filters: Vec<(usize, Arc<JoinFilter>)>,
    /// A cache of the estimated share of rows that satisfy some conditions.
    pub selectivities: Arc<Mutex<HashMap<Vec<Expr>, f64>>>,
}

impl RegionTable {
    /// Creates a DataFusion table provider for all columns of `table`, including hidden ones. The columns are renamed
    /// to `names` here, because an extra projection for that would slow down planning.
    pub fn new(table: Table, names: &[String], statistics: Option<Arc<TableStatistics>>) -> Self {
        let mut renamed_table = Arc::clone(&table);
        for (at, name) in names.iter().enumerate().filter(|(at, name)| table.columns[*at].name != **name) {
            Arc::make_mut(&mut renamed_table).columns[at].name.clone_from(name);
        }
        let schema = Arc::new(schema_of(&renamed_table, &Vec::from_iter(0..table.columns.len())));
        RegionTable {
            alias: table.name.clone(),
            table,
            renamed_table,
            schema,
            statistics,
            join_filters: Vec::new(),
            selectivities: Arc::default(),
        }
    }
    /// Returns the table that `scan` reads; `None` if it reads VALUES or a function.
    pub fn of(scan: &TableScan) -> Option<&RegionTable> {
        scan.source.downcast_ref::<DefaultTableSource>()?.table_provider.downcast_ref()
    }
    /// The table's statistics; `None` until it has been analysed.
    pub fn statistics(&self) -> Option<&TableStatistics> {
        self.statistics.as_deref()
    }
    /// Returns the table's descriptor, with the column names that the plan uses.
    pub fn descriptor(&self) -> &Table {
        &self.renamed_table
    }
}

/// Returns the scan's filters that compare a primary key column with a constant, and so may narrow the key range.
pub fn key_filters(scan: &TableScan) -> Vec<&Expr> {
    let table = RegionTable::of(scan);
    scan.filters
        .iter()
        .filter(|filter| table.is_none_or(|table| bounds::mentions_key(filter, &table.renamed_table)))
        .collect()
}

#[async_trait]
impl TableProvider for RegionTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let reader = state.config().get_extension::<Reader>();
        let reader = reader.ok_or_else(|| external(SqlError::internal("a scan is planned without a transaction")))?;

        let filters = Vec::from_iter(filters.iter().cloned().map(unnormalize_col));
        let table = &self.table;
        let bounds = bounds::CompiledBounds::new(&filters, &self.renamed_table, state)?;
        let mut shape = self.shape(state, projection, &filters)?;
        shape.limit = limit.filter(|_| shape.predicate.is_empty());
        shape.counted_table = bounds.is_all().then(|| table.id);

        let txn = reader.txn(table.storage_id).clone();
        let mut parts = Vec::new();
        let mut points = None;
        match bounds.spans()? {
            Spans::Points(keys) => points = Some(keys),
            Spans::Ranges(ranges) => {
                // The statistics cut the table into equal parts. With a LIMIT, the first range usually has enough rows.
                let statistics = self.statistics.as_ref().filter(|_| shape.limit.is_none());
                let borders = statistics.map_or(&[][..], |statistics| &statistics.borders);
                for range in ranges {
                    let regions = txn.client().regions(&range).await.map_err(|error| external(error.into()))?;
                    parts.extend(regions.into_iter().flat_map(|route| route.part.cut_at(borders)));
                }
            }
        }

        let parts = parts.into_iter().zip(0..).map(|(range, number): (KeyRange, _)| KeyPart::new(range, number));
        let partitions = if points.is_some() { 1 } else { state.config().target_partitions() };
        let origin = ScanOrigin {
            table: Arc::clone(&self.table),
            renamed_table: Arc::clone(&self.renamed_table),
            alias: self.alias.clone(),
            bounds,
            points,
            rows_read: self.rows_read(&filters),
            reader,
        };
        Ok(Arc::new(RegionScan::new(shape, txn, parts.collect(), partitions, Some(origin))?))
    }
}

impl RegionTable {
    /// Returns the number of rows within the key bounds of `filters`, as far as `estimate` has found it.
    fn rows_read(&self, filters: &[Expr]) -> f64 {
        let key =
            Vec::from_iter(filters.iter().filter(|filter| bounds::mentions_key(filter, &self.renamed_table)).cloned());
        let share = self.selectivities.lock().get(&key).copied().unwrap_or(1.0);
        self.statistics.as_ref().map_or(0.0, |statistics| statistics.summary.rows as f64 * share)
    }

    /// Describes a scan that returns the columns at the positions `projection`, of the rows that pass `filters`.
    fn shape(&self, state: &dyn Session, projection: Option<&Vec<usize>>, filters: &[Expr]) -> Result<ScanShape> {
        let mut columns = projection.cloned().unwrap_or_else(|| (0..self.table.columns.len()).collect());
        let width = columns.len();
        let order = self.key_order(&columns);

        let mut place = |at: usize| {
            columns.iter().position(|column| *column == at).unwrap_or_else(|| {
                columns.push(at);
                columns.len() - 1
            })
        };
        let mut inputs = Vec::new();
        for filter in filters {
            let positions = filter.column_refs().into_iter().map(|column| self.schema.index_of(&column.name));
            let mut positions = positions.collect::<Result<Vec<_>, _>>()?;
            positions.sort_unstable();
            inputs.push(Vec::from_iter(positions.into_iter().map(&mut place)));
        }
        let join_filters = self.join_filters.iter().map(|(at, filter)| (place(*at), Arc::clone(filter))).collect();

        let schema = Arc::new(self.schema.project(&columns)?);
        let conditions = filters.iter().zip(inputs).map(|(filter, columns)| {
            Condition::new(&schema, columns, |schema| {
                state.create_physical_expr(filter.clone(), &DFSchema::try_from(Arc::clone(schema))?)
            })
        });
        let predicate = Predicate::new(conditions.collect::<Result<_>>()?, join_filters);

        crate::repeat_check::check_defaults(&self.table, &columns).map_err(crate::failure::external)?;
        let spec = ScanSpec::encode(&self.table, &columns);
        Ok(ScanShape { spec, schema, width, predicate, order, limit: None, counted_table: None })
    }

    /// Returns the places in `columns` of the leading key columns, by which a scan's rows are sorted. There are none if
    /// the table is hash-sharded.
    ///
    /// The order ends before the first key column that Arrow sorts differently from storage: a float (because of −0), a
    /// type stored in PostgreSQL's binary format, collated text, or `character` without a length.
    fn key_order(&self, columns: &[usize]) -> Vec<usize> {
        let place = |at: &usize| {
            let column = &self.table.columns[*at];
            let column_type = column.column_type;
            let sorts_differently = matches!(column_type.pg_type, PgType::Float4 | PgType::Float8)
                || column_type.is_opaque()
                || column.collator.is_some()
                || column_type == PgType::Bpchar.plain();
            columns.iter().position(|column| column == at).filter(|_| !sorts_differently && self.table.hash_shards == 0)
        };
        self.table.key.iter().map_while(place).collect()
    }
}
