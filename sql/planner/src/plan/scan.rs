//! The plan nodes that read stored tables and system tables.
//!
//! A plan holds the scan bounds as expressions. They are evaluated to key ranges each time the scan starts, by
//! [`IndexBounds::spans`] and [`KeySet::resolve`].

mod bounds;
mod key_set;
mod key_type;
mod nearest;
mod pruning;

pub use bounds::*;
use bytes::Bytes;
use catalog::{Sequence, Table, error::SqlResult};
pub use key_set::*;
pub use key_type::*;
pub use nearest::*;
use pg::{
    eval::{ColumnId, Environment, Scalar},
    tree::Expr,
};
use proto::KeyRange;
pub use pruning::*;
use table::{codec::Shards, read::key_filter::KeyFilter};

use crate::advice::Target;

/// Reads the rows of one stored table. Each partition or inheritance child needs a scan of its own.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The descriptor of the scanned table.
    pub table: Table,
    /// The relation's name in the statement.
    pub alias: String,
    /// The relation's name in plan advice.
    pub target: Target,
    /// The scan's output: each register (value slot), with the column that is loaded into it.
    pub columns: Vec<(ColumnId, ScanColumn)>,
    /// How the rows are found.
    pub access: Access,
    /// The conditions that a row must satisfy, tested in this order.
    pub filter: Vec<Scalar>,
    /// The TABLESAMPLE clause, if any. A sampled scan reads the whole table, and samples the rows before testing
    /// `filter`.
    pub sample: Option<TableSample>,
    /// Whether a generic plan is risky here: for a rare parameter value this scan may read much of the table, whereas a
    /// custom plan would choose another index.
    pub depends_on_values: bool,
    /// The columns whose long values are fetched by the top-N sort above the scan. Set by the planner's last pass.
    pub deferred_columns: Option<DeferredColumns>,
}

/// Columns that a scan outputs as NULL where they have a long value. The sort above the scan fetches those values.
#[derive(Clone, Debug)]
pub struct DeferredColumns {
    /// The columns' positions in the table's descriptor.
    pub positions: Vec<usize>,
    /// The register that gets the stored value of a row with long values, as bytea. It is NULL for other rows.
    pub stored_row: ColumnId,
}

/// A value that a scan can output for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanColumn {
    /// A table column, by its position in the table's descriptor.
    Column(usize),
    /// The system column `ctid`.
    Ctid,
    /// The system column `tableoid`.
    TableOid,
    /// The system column `xmin`.
    Xmin,
    /// The row's whole key, as bytea.
    RowKey,
    /// The encoded value that is stored under the row's key, as bytea.
    RowValue,
}

/// How a scan finds its rows.
#[derive(Clone, Debug)]
pub enum Access {
    /// Reads one index in key order. A scan of the primary key without bounds is a sequential scan.
    Index(IndexScan),
    /// Collects row keys, and reads each of these rows once, in the order of the primary key (PostgreSQL's bitmap scan).
    KeySet(KeySet),
    /// Reads rows by their distance from a vector or a shape, through an index.
    Nearest(NearestScan),
}

/// Reads spans of the primary key or of a secondary index.
#[derive(Clone, Debug)]
pub struct IndexScan {
    /// The index to read, and the bounds that determine its key ranges (spans).
    pub bounds: IndexBounds,
    /// Conditions on index columns that cannot narrow the scanned range, such as `b = 2` in `a > 1 AND b = 2` on an
    /// index `(a, b)`. Each comes with its column's position in the index. They filter index entries before the rows
    /// are fetched, and [`Scan::filter`] tests them again.
    pub later_bounds: Vec<(usize, IndexBounds)>,
    /// For a skip scan: the frequent values of the columns between the equalities and the first of `later_bounds`, encoded
    /// and sorted. Of their entries, only those within that bound are read. Empty for other scans.
    pub skip_prefixes: Vec<Bytes>,
    /// Whether the plan relies on the scan returning rows in index order.
    pub is_ordered: bool,
    /// Whether the scan runs from the greatest key to the least.
    pub is_backward: bool,
    /// Whether this is an index-only scan: all of [`Scan::columns`] can be decoded from the secondary index's entries
    /// (see [`KeyType::is_recoverable`]), so no row is fetched.
    pub is_index_only: bool,
}

/// The TABLESAMPLE clause of a scan.
#[derive(Clone, Debug)]
pub struct TableSample {
    /// The `pg_proc.oid` of the handler function of the TABLESAMPLE method.
    pub handler: u32,
    /// The percentage of rows to sample, a real from 0 to 100.
    pub percentage: Scalar,
    /// The random seed given by REPEATABLE, a double precision value.
    pub seed: Option<Scalar>,
}

impl IndexScan {
    /// Returns the index's hash shards if the scan must merge their rows to produce index order. Otherwise returns the
    /// default, which means no shards.
    pub fn merged_shards(&self) -> Shards {
        if self.is_ordered && self.bounds.equal.is_empty() { self.bounds.shards } else { Shards::default() }
    }

    /// Computes the key ranges to read, as [`IndexBounds::spans`] does. For a scan that merges the shards of a
    /// hash-sharded index in key order, each range is returned once, not once per shard.
    pub fn spans(&self, environment: &mut dyn Environment) -> SqlResult<Spans> {
        if self.merged_shards().is_sharded() {
            self.bounds.spans_before_sharding(environment)
        } else {
            self.bounds.spans(environment)
        }
    }

    /// Returns whether the scan reads every entry of its index.
    pub fn is_unbounded(&self) -> bool {
        self.bounds.is_unbounded() && self.skip_prefixes.is_empty()
    }

    /// Narrows the `ranges` of a skip scan by the first of its [`IndexScan::key_filters`], unless that makes too many.
    pub fn skip(&self, ranges: Vec<KeyRange>, filter: &KeyFilter) -> Vec<KeyRange> {
        let count = ranges.len().saturating_mul(self.skip_prefixes.len()).saturating_mul(filter.ranges.len());
        if !(1..=MAX_COMBINATIONS).contains(&count) {
            return ranges;
        }
        let narrow = |range| filter.cut_out_rejected(range, self.bounds.equal.len(), &self.skip_prefixes);
        ranges.into_iter().flat_map(narrow).collect()
    }

    /// Returns all bounds of the scan: `bounds` first, then each of [`IndexScan::later_bounds`].
    pub fn all_bounds(&self) -> impl Iterator<Item = &IndexBounds> {
        [&self.bounds].into_iter().chain(self.later_bounds.iter().map(|(_, bounds)| bounds))
    }

    /// Builds the filters on index entries from [`IndexScan::later_bounds`], using the current values of parameters and
    /// outer columns. Fails if an expression does.
    pub fn key_filters(&self, environment: &mut dyn Environment) -> SqlResult<Vec<KeyFilter>> {
        let prefix = &self.bounds.prefix;
        // Strips the index's key prefix from a range boundary. The only boundary without that prefix is the end of the
        // whole index, which becomes the empty key (unbounded).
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
    /// Returns all expressions that the scan evaluates: its bounds, TABLESAMPLE arguments and filter.
    pub fn scalars(&self) -> Vec<&Scalar> {
        let mut all = match &self.access {
            Access::Index(scan) => scan.all_bounds().flat_map(IndexBounds::scalars).collect(),
            Access::KeySet(set) => set.scalars(),
            Access::Nearest(scan) => vec![&scan.query],
        };
        all.extend(self.sample.iter().flat_map(|sample| [&sample.percentage].into_iter().chain(&sample.seed)));
        all.extend(&self.filter);
        all
    }

    /// Returns whether the filter's last condition can be skipped, because it is a full-text search that the inverted
    /// index answers exactly. That depends on the current parameters. Fails if evaluating the search operand fails.
    pub fn proves_last_condition(&self, environment: &mut dyn Environment) -> SqlResult<bool> {
        let (Access::KeySet(KeySet::Terms(search)), Some(last)) = (&self.access, self.filter.last()) else {
            return Ok(false);
        };
        Ok(search.key_type == pg::oid::TSVECTOR
            && !search.index.calls_users()
            && *last.expr() == search.condition
            && pg::terms::is_exact_union(&search.operand.eval(environment)?))
    }

    /// The OIDs of the enums for which the scan reads one span per label.
    pub fn enums_by_label(&self) -> Vec<u32> {
        let all: Vec<&IndexBounds> = match &self.access {
            Access::Index(scan) => scan.all_bounds().collect(),
            Access::Nearest(_) => Vec::new(),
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
            Access::KeySet(_) | Access::Nearest(_) => &[],
        }
    }

    /// Returns whether the scan reads at most one row, by a unique key. No parameter value can then give a better plan.
    pub fn is_unique_lookup(&self) -> bool {
        matches!(&self.access, Access::Index(scan) if scan.bounds.is_single_row())
    }
}

/// Reads a system table or a sequence. Its rows are generated in memory instead of being scanned from storage.
#[derive(Clone, Debug)]
pub struct SystemScan {
    /// The system table or sequence to read.
    pub relation: SystemRelation,
    /// Whether the statement reads the relation through a view or a rule, with the privileges of their owner.
    pub is_through_view: bool,
    /// The relation's name in the statement.
    pub alias: String,
    /// The relation's name in plan advice.
    pub target: Target,
    /// The output registers (value slots), each with the name of the column loaded into it. `tableoid` yields the
    /// relation's OID. Any other column that the generated rows lack is NULL.
    pub columns: Vec<(ColumnId, String)>,
    /// The equalities by which the scan looks rows up, the most selective first. `filter` rechecks them.
    pub keys: Vec<SystemKey>,
    /// Whether `filter` accepts only objects that the search path finds, so that other schemas need not be read.
    pub is_visible_only: bool,
    /// The conditions that a row must satisfy, tested in this order.
    pub filter: Vec<Scalar>,
}

/// A relation whose rows are generated on demand: a system table or a sequence.
#[derive(Clone, Debug)]
pub enum SystemRelation {
    /// A table of `pg_catalog`, `information_schema` or `flaredb`.
    Table {
        /// The table's OID, as the analysed statement refers to it.
        oid: u32,
        /// The name of the schema that contains the table.
        schema: String,
        /// The table's unqualified name, such as `pg_class`.
        name: String,
    },
    /// The one row of a sequence.
    Sequence(Sequence),
}

/// An equality by which rows of a system table are looked up. Both sides have the same kind of type: OID, integer, or
/// string (`text` or `name`).
#[derive(Clone, Debug)]
pub struct SystemKey {
    /// The name of the column that the equality tests.
    pub column: String,
    /// The values to look up, computed at each start. An array looks up each of its elements, and NULL finds no row.
    pub values: Vec<Scalar>,
}

impl SystemScan {
    /// Returns all expressions that the scan evaluates: its lookup values and its filter.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.keys.iter().flat_map(|key| &key.values).chain(&self.filter).collect()
    }
}
