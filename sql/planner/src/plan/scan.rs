//! The nodes that read stored tables and system tables.
//!
//! A plan holds expressions, not keys. Each start of a scan computes them: [`IndexBounds::spans`] and [`KeySet::resolve`].

mod bounds;
mod key_set;
mod key_type;
mod pruning;

pub use bounds::*;
use bytes::Bytes;
use catalog::{Sequence, Table, error::SqlResult};
pub use key_set::*;
pub use key_type::*;
use pg::{
    eval::{ColumnId, Environment, Scalar},
    tree::Expr,
};
use proto::KeyRange;
pub use pruning::*;
use table::{codec::Shards, read::key_filter::KeyFilter};

/// Reads the rows that one table stores itself.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The table.
    pub table: Table,
    /// The relation's name in the statement.
    pub alias: String,
    /// The assigned registers.
    pub columns: Vec<(ColumnId, ScanColumn)>,
    /// How the rows are found.
    pub access: Access,
    /// What a found row must meet, tested in this order.
    pub filter: Vec<Scalar>,
    /// TABLESAMPLE, which applies before `filter`. `access` then reads the whole table.
    pub sample: Option<TableSample>,
    /// It may read much of the table for a parameter's rare value, for which a custom plan would take another index.
    pub depends_on_values: bool,
}

/// What a scan can give of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanColumn {
    /// The column at this position of the descriptor's columns.
    Column(usize),
    /// The system column `ctid`.
    Ctid,
    /// The system column `tableoid`.
    TableOid,
    /// The row's whole key, as bytea.
    RowKey,
    /// The row's stored value, as bytea.
    RowValue,
}

/// How a scan finds its rows.
#[derive(Clone, Debug)]
pub enum Access {
    /// In the order of one index. The primary key without bounds is a sequential scan.
    Index(IndexScan),
    /// Collects row keys, and reads each of these rows once, in the order of the primary key (PostgreSQL's bitmap scan).
    KeySet(KeySet),
}

/// Reads spans of the primary key or of a secondary index.
#[derive(Clone, Debug)]
pub struct IndexScan {
    /// The index and its spans.
    pub bounds: IndexBounds,
    /// Of columns that the spans leave open: the position of each in the index, and its bounds as if it were the first column.
    /// [`Scan::filter`] tests their conditions again.
    pub later_bounds: Vec<(usize, IndexBounds)>,
    /// The plan relies on the order of its rows.
    pub is_ordered: bool,
    /// From the greatest key to the least.
    pub is_backward: bool,
    /// The entries of the secondary index give all of [`Scan::columns`], so no row is fetched. Each column is then a key of the
    /// index or of the primary key whose type [`KeyType::is_recoverable`], or is the row's key or `tableoid`.
    pub is_index_only: bool,
}

/// TABLESAMPLE.
#[derive(Clone, Debug)]
pub struct TableSample {
    /// `pg_proc.oid` of the method's handler.
    pub handler: u32,
    /// The share of the rows, a real from 0 to 100.
    pub percentage: Scalar,
    /// REPEATABLE, a double precision.
    pub seed: Option<Scalar>,
}

impl IndexScan {
    /// The hash shards that the scan merges to give its order; none if it does not have to.
    pub fn merged_shards(&self) -> Shards {
        if self.is_ordered && self.bounds.equal.is_empty() { self.bounds.shards } else { Shards::default() }
    }

    /// [`IndexBounds::spans`], which are unsharded ones if the scan merges shards.
    pub fn spans(&self, environment: &mut dyn Environment) -> SqlResult<Spans> {
        match self.merged_shards().is_sharded() {
            true => self.bounds.unspread_spans(environment),
            false => self.bounds.spans(environment),
        }
    }

    /// The bounds of the spans, then [`IndexScan::later_bounds`].
    pub fn all_bounds(&self) -> impl Iterator<Item = &IndexBounds> {
        [&self.bounds].into_iter().chain(self.later_bounds.iter().map(|(_, bounds)| bounds))
    }

    /// [`IndexScan::later_bounds`] for the current parameters and outer registers. Fails where an expression does.
    pub fn key_filters(&self, environment: &mut dyn Environment) -> SqlResult<Vec<KeyFilter>> {
        let prefix = &self.bounds.prefix;
        // Only the end of the whole index lacks the prefix.
        let tail = |key: Bytes| if key.starts_with(prefix) { key.slice(prefix.len()..) } else { Bytes::new() };
        let filters = self.later_bounds.iter().map(|(at, bounds)| {
            let ranges = bounds.spans(environment)?.into_ranges().into_iter();
            let mut ranges = Vec::from_iter(ranges.map(|range| KeyRange::new(tail(range.start), tail(range.end))));
            ranges.sort_by(|left, right| left.start.cmp(&right.start));
            Ok(KeyFilter { before: self.bounds.columns[..*at].iter().map(|column| column.encoding).collect(), ranges })
        });
        filters.collect()
    }
}

impl Scan {
    /// All expressions that an execution computes.
    pub fn scalars(&self) -> Vec<&Scalar> {
        let mut all = match &self.access {
            Access::Index(scan) => scan.all_bounds().flat_map(IndexBounds::scalars).collect(),
            Access::KeySet(set) => set.scalars(),
        };
        all.extend(self.sample.iter().flat_map(|sample| [&sample.percentage].into_iter().chain(&sample.seed)));
        all.extend(&self.filter);
        all
    }

    /// All rows of the key set meet the last condition of the filter, for the current parameters. The test of a text search would
    /// parse each document again. Fails where an expression does.
    pub fn proves_last_condition(&self, environment: &mut dyn Environment) -> SqlResult<bool> {
        let (Access::KeySet(KeySet::Terms(search)), Some(last)) = (&self.access, self.filter.last()) else {
            return Ok(false);
        };
        Ok(search.key_type == pg::oid::TSVECTOR
            && !search.index.calls_users()
            && *last.expr() == search.condition
            && pg::terms::is_exact_union(&search.operand.eval(environment)?))
    }

    /// The oids of the enums for which it reads one span for each label.
    pub fn enums_by_label(&self) -> Vec<u32> {
        let all: Vec<&IndexBounds> = match &self.access {
            Access::Index(scan) => scan.all_bounds().collect(),
            Access::KeySet(set) => {
                let leaves = set.leaves().into_iter();
                leaves.filter_map(|leaf| if let KeySet::Index(bounds) = leaf { Some(bounds) } else { None }).collect()
            }
        };
        all.into_iter()
            .filter(|bounds| bounds.is_by_label)
            .map(|bounds| bounds.columns[bounds.equal.len()].class)
            .collect()
    }

    /// The conditions that the bounds of an index scan come from.
    pub fn index_conditions(&self) -> &[Expr] {
        match &self.access {
            Access::Index(scan) => &scan.bounds.conditions,
            Access::KeySet(_) => &[],
        }
    }

    /// It reads one row at most, by a unique key. No parameter value gives a better plan.
    pub fn is_unique_lookup(&self) -> bool {
        matches!(&self.access, Access::Index(scan) if scan.bounds.is_single_row())
    }
}

/// Reads a relation whose rows are made in memory.
#[derive(Clone, Debug)]
pub struct SystemScan {
    /// The relation.
    pub relation: SystemRelation,
    /// Its name in the statement.
    pub alias: String,
    /// The assigned registers, with the names of their columns. `tableoid` gives the relation's oid in the statement. Any other
    /// column that the rows lack is NULL.
    pub columns: Vec<(ColumnId, String)>,
    /// Lets the scan skip rows through a hash index. `filter` tests the same condition again.
    pub key: Option<SystemKey>,
    /// What a row must meet, tested in this order.
    pub filter: Vec<Scalar>,
}

/// A relation that is no stored table.
#[derive(Clone, Debug)]
pub enum SystemRelation {
    /// A table of `pg_catalog`, `information_schema` or `flaredb`.
    Table {
        /// Its oid in the statement.
        oid: u32,
        /// Its schema.
        schema: String,
        /// Its name.
        name: String,
    },
    /// The one row of a sequence.
    Sequence(Sequence),
}

/// An equality on a column of a system table. Both sides are oids, or integers of any width, or texts and names.
#[derive(Clone, Debug)]
pub struct SystemKey {
    /// The column's name.
    pub column: String,
    /// Computed at each start. An array stands for its elements, and NULL finds no row.
    pub value: Scalar,
}

impl SystemScan {
    /// All expressions that an execution computes.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.key.iter().map(|key| &key.value).chain(&self.filter).collect()
    }
}
