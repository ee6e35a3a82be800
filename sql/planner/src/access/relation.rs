//! What the choice of an access path takes and gives.

use std::sync::Arc;

use catalog::{Table, error::SqlResult};
use pg::{eval::SortOrder, tree::Expr};
use table::statistics::TableStatistics;

use crate::{
    cost::Estimator,
    plan::{ColumnId, Node, ScanColumn, TableSample},
};

/// The catalog and the statistics of the statement that is being planned.
pub trait AccessCatalog {
    /// The analyser's catalog.
    fn names(&self) -> &pg::Names;
    /// Computes constants, and conditions over samples.
    fn runtime(&self) -> &pg::Runtime<'_>;
    /// The partition or inheritance child with this oid in the statement.
    fn table(&mut self, oid: u32) -> SqlResult<Table>;
    /// `None` for a table that was never analysed.
    fn statistics(&mut self, table: &Table) -> Option<Arc<TableStatistics>>;
    /// 57014 after a cancel or a timeout.
    fn check_interrupts(&self) -> SqlResult<()>;
    /// A new register for a computed value.
    fn new_column(&mut self, type_oid: u32) -> ColumnId;
    /// The snapshot may have several rows under one unique key.
    fn has_dead_rows(&self) -> bool;
    /// One for the whole statement.
    fn estimator(&self) -> &Estimator;
}

/// A stored table in FROM.
#[derive(Clone, Debug)]
pub struct TableRelation {
    /// The named table.
    pub table: Table,
    /// The relation's name in the statement.
    pub alias: String,
    /// ONLY: without partitions and inheritance children.
    pub only: bool,
    /// The registers of its columns. They may be more than the statement reads. All children assign the same registers.
    pub columns: Vec<(ColumnId, ScanColumn)>,
    /// The conditions of row security and of security barriers, one for each security level, the innermost first. Only leakproof
    /// conditions are tested before those of a lower level. They read no other relation of the query block.
    pub security: Vec<Expr>,
    /// TABLESAMPLE.
    pub sample: Option<TableSample>,
}

/// What the consumer wants of a plan's rows.
#[derive(Clone, Debug, Default)]
pub struct Goal {
    /// The order, most significant key first. The consumer sorts what the plan leaves unsorted, and the choice counts that cost.
    pub order: Vec<(Expr, SortOrder)>,
    /// The consumer hashes unsorted rows instead, as for GROUP BY and DISTINCT.
    pub can_hash: bool,
    /// The consumer stops after about so many rows of that order. `None`: it reads all.
    pub rows: Option<f64>,
}

/// A plan for a [`Goal`].
#[derive(Clone, Debug)]
pub struct Path {
    /// The top node.
    pub node: Node,
    /// By how many of the goal's first keys the rows are sorted.
    pub presorted: usize,
}
