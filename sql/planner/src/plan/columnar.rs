//! The leaf that hands a read-only query block to the columnar engine, and the traits that the engine implements.

use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};

use arrow::array::RecordBatch;
use catalog::{Table, error::SqlResult, types::ColumnType};
use futures::future::BoxFuture;
use pg::{
    Value,
    eval::{ColumnId, Scalar},
    tree::Query,
};
use table::{reader::Reader, spill::SpillSpace, statistics::TableStatistics};

use super::Node;

/// The values of the setting `flaredb.columnar`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ColumnarMode {
    /// The cheaper plan runs.
    #[default]
    Auto,
    /// Every block that the engine accepts runs over columns.
    Force,
    /// No block runs over columns.
    Off,
}

impl ColumnarMode {
    /// The mode with this name, in any case.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [("auto", ColumnarMode::Auto), ("force", ColumnarMode::Force), ("off", ColumnarMode::Off)];
        all.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, mode)| mode)
    }
}

/// Reads the rows of a query block from the columnar engine.
#[derive(Clone, Debug)]
pub struct ColumnarScan {
    /// The engine's plan of the block.
    pub plan: Arc<dyn ColumnarPlan>,
    /// The values of the block's parameters, computed at each start. They read no register and no subplan.
    pub arguments: Vec<Scalar>,
    /// One register for each column of the block.
    pub columns: Vec<ColumnId>,
    /// Assigns the same registers, row by row. It runs when [`ColumnarRun::start`] gives up.
    pub row_plan: Node,
}

/// A query without writes, row locks, outer references and volatile functions.
#[derive(Clone, Debug)]
pub struct ColumnarBlock {
    /// Its constants are folded. `Param(n)` is the nth of [`ColumnarScan::arguments`], from 1.
    pub query: Query,
    /// The tables that it reads, by their oids.
    pub tables: BTreeMap<u32, ColumnarTable>,
    /// The analyser's catalog.
    pub names: Arc<pg::Names>,
}

/// A table of a [`ColumnarBlock`].
#[derive(Clone, Debug)]
pub struct ColumnarTable {
    /// Its descriptor.
    pub table: Table,
    /// `None` until the table has been analysed.
    pub statistics: Option<Arc<TableStatistics>>,
    /// The oids of the tables that hold the wanted rows, where it has partitions or inheritance children.
    pub members: Vec<u32>,
}

/// An engine that runs query blocks over Arrow batches.
pub trait ColumnarEngine: Debug + Send + Sync {
    /// A plan of the block. `None` where the engine lacks an operator, a type or a function with PostgreSQL's meaning.
    fn accept(&self, block: ColumnarBlock) -> Option<Arc<dyn ColumnarPlan>>;
}

/// The engine's plan of one block. Any number of sessions may run it at a time.
pub trait ColumnarPlan: Debug + Send + Sync {
    /// Makes the operators of one run, and reads nothing. `None` where the engine has no plan for these arguments.
    fn open(&self, input: ColumnarInput) -> BoxFuture<'_, Option<Box<dyn ColumnarRun>>>;
}

/// What one run of a [`ColumnarPlan`] depends on.
pub struct ColumnarInput {
    /// The values of [`ColumnarScan::arguments`].
    pub arguments: Vec<Value>,
    /// The statement's view of the tables.
    pub reader: Reader,
    /// The session's settings, for stable functions.
    pub facts: Arc<pg::Facts>,
    /// The memory and the temporary files of all statements.
    pub space: SpillSpace,
    /// Other sessions are busy, so a large scan runs at low priority.
    pub yields: bool,
}

/// One run of a [`ColumnarPlan`]. Dropping it ends the run.
pub trait ColumnarRun: Send {
    /// How each column's values stand in the batches, as `catalog::types::arrow` reads them.
    fn column_types(&self) -> &[ColumnType];

    /// Runs until no limit of the engine can be met any more. `false`: a number exceeded 38 digits or a hash table exceeded the
    /// memory, and the row plan must run.
    fn start(&mut self) -> BoxFuture<'_, SqlResult<bool>>;

    /// The next rows after a successful start; `None` at the end.
    fn next_batch(&mut self) -> BoxFuture<'_, SqlResult<Option<RecordBatch>>>;

    /// The operators for EXPLAIN, with their measurements once the run has started.
    fn explain(&self) -> ColumnarOperator;
}

/// An operator of the columnar engine, as EXPLAIN shows it.
#[derive(Clone, Debug, Default)]
pub struct ColumnarOperator {
    /// Its kind.
    pub name: String,
    /// Its tables, keys and expressions.
    pub detail: String,
    /// The expected number of rows.
    pub estimated_rows: Option<u64>,
    /// The number of rows that it gave; of a scan, that it read.
    pub rows: Option<usize>,
    /// The time that it computed, without its inputs.
    pub time: Option<Duration>,
    /// The bytes of the batches that it gave.
    pub bytes: Option<usize>,
    /// The requests of a scan.
    pub trips: Option<kv::RoundTrips>,
    /// Its inputs.
    pub inputs: Vec<ColumnarOperator>,
}
