//! A source of rows whose number is known without statistics: VALUES or `generate_series`.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider},
    common::Result,
    datasource::DefaultTableSource,
    logical_expr::{Expr, TableScan, TableType},
    physical_plan::ExecutionPlan,
};

/// One of DataFusion's table providers, with its number of rows, which DataFusion does not tell.
#[derive(Debug)]
pub struct CountedRows {
    source: Arc<dyn TableProvider>,
    /// The number of rows. It is used only for estimates.
    pub row_count: f64,
}

impl CountedRows {
    /// Returns a provider of the rows of `source`.
    pub fn provider(source: Arc<dyn TableProvider>, row_count: f64) -> Arc<dyn TableProvider> {
        Arc::new(CountedRows { source, row_count })
    }

    /// Returns the source that `scan` reads; `None` if it reads a table.
    pub fn of(scan: &TableScan) -> Option<&CountedRows> {
        scan.source.downcast_ref::<DefaultTableSource>()?.table_provider.downcast_ref()
    }
}

#[async_trait]
impl TableProvider for CountedRows {
    fn schema(&self) -> SchemaRef {
        self.source.schema()
    }

    fn table_type(&self) -> TableType {
        self.source.table_type()
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.source.scan(state, projection, filters, limit).await
    }
}
