//! Lets DataFusion read FlareDB tables, by scanning their regions in parallel.
//!
//! ```text
//!   WHERE k = $1 AND v > 3      bounds    which conditions fix or bound the key's columns   (when planned)
//!        │                      points or key ranges, cut into parts of like size           (when it runs)
//!   RegionScan ── partition 0 ── kv::Scan ── region 2 ┐
//!              └─ partition 1 ── kv::Scan ── region 3 ┤ store-side half: decode, project    (store)
//!                                                     └ Arrow batches, one page ahead
//! ```
//!
//! [`RegionTable`] represents the table at planning time, and [`exec::RegionScan`] is the leaf of the physical plan.
//! [`store::RowScan`] runs on the stores, and decodes rows to Arrow. A key range in which the transaction has
//! uncommitted writes is decoded here instead, so that the scan sees those writes.
//!
//! Only conditions on the primary key become key [`bounds`]. If another index is cheaper, the planner uses the row
//! executor. Conditions also become min/max [`intervals`], by which a store skips cached column blocks. DataFusion
//! tests all conditions again above the scan.
//!
//! A remote store also runs the scan's [`fragment`]: a pushed-down filter, top-N sort or partial aggregate.

pub mod bounds;
pub mod exec;
pub mod fragment;
pub mod intervals;
pub mod store;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use catalog::Table;
use datafusion::{
    catalog::{Session, TableProvider},
    common::{Constraint, Constraints, Result},
    datasource::source_as_provider,
    logical_expr::{Expr, TableProviderFilterPushDown, TableScan, TableType},
    physical_plan::ExecutionPlan,
};

use table::{read::rows::schema_of, statistics::TableStatistics};

/// A FlareDB table, as a DataFusion table provider.
#[derive(Debug)]
pub struct RegionTable {
    table: Table,
    /// A copy of `table` whose columns are renamed to their unique names in the DataFusion plan.
    renamed_table: Table,
    schema: SchemaRef,
    constraints: Constraints,
    statistics: Option<Arc<TableStatistics>>,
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
        RegionTable { table, renamed_table, schema, constraints: Constraints::default(), statistics }
    }
    /// Declares the primary key to DataFusion. Use with care: DataFusion wrongly assumes that the key stays unique
    /// after a join, and drops sort and group keys (`findings/datafusion_group_order.sh`).
    pub fn with_key(self) -> Self {
        RegionTable {
            constraints: Constraints::new_unverified(vec![Constraint::PrimaryKey(self.table.key.clone())]),
            ..self
        }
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
    let provider = source_as_provider(&scan.source).ok();
    let table = provider.as_ref().and_then(|provider| provider.downcast_ref::<RegionTable>());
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

    fn constraints(&self) -> Option<&Constraints> {
        Some(&self.constraints)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let useful = |filter: &&Expr| {
            if bounds::mentions_key(filter, &self.renamed_table) || intervals::takes(filter, &self.renamed_table) {
                TableProviderFilterPushDown::Inexact
            } else {
                TableProviderFilterPushDown::Unsupported
            }
        };
        Ok(filters.iter().map(useful).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.map_or_else(|| (0..self.table.columns.len()).collect(), <[usize]>::to_vec);
        let bounds = bounds::CompiledBounds::new(filters, &self.renamed_table, state)?;
        let hints = exec::Hints {
            conditions: intervals::Conditions::new(filters, &self.renamed_table, state)?,
            statistics: self.statistics.clone(),
        };
        Ok(Arc::new(exec::RegionScan::new(self, columns, bounds, hints, limit)))
    }
}
