//! Tables as DataFusion reads them: scans over the regions of a table.
//!
//! ```text
//!   WHERE k = $1 AND v > 3      bounds    which conditions fix or bound the key's columns   (when planned)
//!        │                      points or key ranges, cut into parts of like size           (when it runs)
//!   RegionScan ── partition 0 ── kv::Scan ── region 2 ┐
//!              └─ partition 1 ── kv::Scan ── region 3 ┤ store-side half: decode, project    (store)
//!                                                     └ Arrow batches, one page ahead
//! ```
//!
//! [`RegionTable`] is the table at planning time, [`exec::RegionScan`] the leaf of the physical plan, [`bounds`] the
//! access path that both the scan and the key plans use, [`access`] the choice between the primary key and the indexes, [`store::RowScan`] the half that runs where the rows are. A range in which the
//! transaction has written itself is scanned plainly and decoded here, so that it sees its own writes.
//!
//! Conditions on other columns become [`intervals`], by which the store skips column blocks.
//! Conditions are never left to the bounds or the intervals alone: DataFusion filters again above. Not here: filters, top-n and
//! aggregates in the store.

pub mod access;
pub mod bounds;
pub mod by_index;
pub mod exec;
pub mod intervals;
pub mod rows;
pub mod store;

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use catalog::{Table, TableDescriptor, types::arrow as mapping};
use datafusion::{
    catalog::{Session, TableProvider},
    common::{Constraint, Constraints, Result},
    datasource::source_as_provider,
    logical_expr::{Expr, TableProviderFilterPushDown, TableScan, TableType},
    physical_plan::ExecutionPlan,
};

use crate::statistics::TableStatistics;

/// A table of the cluster.
#[derive(Debug)]
pub struct RegionTable {
    table: Table,
    schema: SchemaRef,
    constraints: Constraints,
    statistics: Option<Arc<TableStatistics>>,
}

impl RegionTable {
    /// With all columns of the descriptor, hidden ones too.
    pub fn new(table: Table, statistics: Option<Arc<TableStatistics>>) -> Self {
        let schema = Arc::new(schema_of(&table, &Vec::from_iter(0..table.columns.len())));
        RegionTable { table, schema, constraints: Constraints::default(), statistics }
    }
    /// Tells DataFusion of the primary key. Above a join it draws wrong conclusions from that: `findings/datafusion_group_order.sh`.
    pub fn with_key(self) -> Self {
        RegionTable {
            constraints: Constraints::new_unverified(vec![Constraint::PrimaryKey(self.table.key.clone())]),
            ..self
        }
    }
    /// `None` until the table has been analysed.
    pub fn statistics(&self) -> Option<&TableStatistics> {
        self.statistics.as_deref()
    }
    /// Its descriptor.
    pub fn descriptor(&self) -> &Table {
        &self.table
    }
}

/// The conditions of a scan that may bound its keys.
pub fn key_filters(scan: &TableScan) -> Vec<&Expr> {
    let provider = source_as_provider(&scan.source).ok();
    let table = provider.as_ref().and_then(|provider| provider.downcast_ref::<RegionTable>());
    scan.filters.iter().filter(|filter| table.is_none_or(|table| access::mentions_key(filter, &table.table))).collect()
}

/// An Arrow schema of some of a table's columns.
pub fn schema_of(table: &TableDescriptor, columns: &[usize]) -> Schema {
    let field = |at: &usize| {
        let column = &table.columns[*at];
        mapping::stored_field(&column.name, column.column_type)
    };
    Schema::new(columns.iter().map(field).collect::<Vec<_>>())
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
            if access::mentions_key(filter, &self.table) || intervals::takes(filter, &self.table) {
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
        let chosen = access::choose(filters, &self.table, self.statistics());
        let hints = exec::Hints {
            conditions: intervals::Conditions::new(filters, &self.table, state)?,
            borders: self.statistics().map(|known| Arc::clone(&known.borders)).unwrap_or_default(),
        };
        let scan = exec::RegionScan::new(Arc::clone(&self.table), columns, chosen, hints, limit, state)?;
        Ok(Arc::new(scan))
    }
}
