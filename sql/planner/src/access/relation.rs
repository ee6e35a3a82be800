//! The inputs and results of access path selection.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, error::SqlResult};
use pg::{eval::SortOrder, tree::Expr};
use table::statistics::TableStatistics;

use crate::{
    advice::Target,
    constraints::PlanConstraints,
    cost::Estimator,
    plan::{ColumnId, DistanceKey, Node, ScanColumn, TableSample},
};

/// The catalog and the statistics of the statement that is being planned.
pub trait AccessCatalog {
    /// Returns the catalog's rows, as the analyser saw them.
    fn names(&self) -> &dyn pg::Catalog;
    /// Returns the catalog that the statement was analysed against.
    fn snapshot(&self) -> &CatalogSnapshot;
    /// Returns the context for evaluating expressions during planning, for example on a table's sampled rows.
    fn runtime(&self) -> &pg::Runtime<'_>;
    /// Returns the partition or inheritance child with this OID.
    fn table(&mut self, oid: u32) -> SqlResult<Table>;
    /// Returns a table's statistics; `None` if it was never analysed.
    fn statistics(&mut self, table: &Table) -> Option<Arc<TableStatistics>>;
    /// Fails with 57014 after a cancel or a timeout.
    fn check_interrupts(&self) -> SqlResult<()>;
    /// Allocates a register (a value slot of the executor) for a computed value.
    fn new_column(&mut self, type_oid: u32) -> ColumnId;
    /// Returns whether scans may return several rows with the same unique key. That happens if the transaction has
    /// reused a key whose old row its snapshot still sees (see `table::dead_rows`).
    fn has_dead_rows(&self) -> bool;
    /// Returns the settings and the advice that constrain the plan.
    fn constraints(&self) -> PlanConstraints<'_>;
    /// The estimator that the whole statement shares.
    fn estimator(&self) -> &Estimator;
}

/// A stored table in FROM.
#[derive(Clone, Debug)]
pub struct TableRelation {
    /// The descriptor of the table that the FROM item names.
    pub table: Table,
    /// The relation's name in the statement.
    pub alias: String,
    /// The relation's name in plan advice.
    pub target: Target,
    /// Whether the statement says ONLY, so that the table's partitions and inheritance children are not read.
    pub only: bool,
    /// The registers (value slots) of the table's columns, possibly more than the statement reads. The scans of all
    /// partitions and inheritance children write to these same registers.
    pub columns: Vec<(ColumnId, ScanColumn)>,
    /// The conditions from row-level security and security barrier views, one per security level, innermost first. They
    /// read only this table. Any other condition must be tested after them, unless it is leakproof.
    pub security: Vec<Expr>,
    /// The TABLESAMPLE clause, if any.
    pub sample: Option<TableSample>,
}

/// The order and number of rows that a plan's consumer wants.
#[derive(Clone, Debug, Default)]
pub struct PathGoal {
    /// The wanted sort order, most significant key first. A plan whose rows are not in this order is charged for a
    /// sort.
    pub order: Vec<(Expr, SortOrder)>,
    /// Whether the consumer can hash unsorted rows instead of sorting them, as for GROUP BY and DISTINCT.
    pub can_hash: bool,
    /// The approximate number of rows after which the consumer stops; `None` if it reads all.
    pub rows: Option<f64>,
    /// Set if the first key of `order` is a distance that a vector index may deliver in approximate order.
    pub distance: Option<DistanceKey>,
    /// Whether the consumer's results may depend on the order of rows that `order` leaves open, as a window's do.
    pub observes_ties: bool,
}

/// A plan for a relation (an access path), chosen for the sort order and row count that a [`PathGoal`] asks for.
#[derive(Clone, Debug)]
pub struct Path {
    /// The root node of the plan.
    pub node: Node,
    /// How many leading keys of the wanted sort order the rows are already sorted by.
    pub presorted: usize,
}
