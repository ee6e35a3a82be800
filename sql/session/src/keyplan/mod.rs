//! Key plans, the fast path: simple statements compiled to direct key accesses. They need neither the planner nor a
//! dedicated thread for the session.
//!
//! ```text
//!   SELECT v FROM t WHERE k = $1             get the row at key $1
//!   SELECT v FROM t WHERE email = $1         get the unique index entry for $1, then its row
//!   UPDATE t SET v = v + $1 WHERE k = $2     get the row at key $2, change it, put it back
//!   INSERT INTO t VALUES ($1, now())         build the row from values and defaults, insert it
//! ```
//!
//! `compile` builds a plan from a statement. A statement that it does not support runs in the executor instead, and
//! so does one that PostgreSQL's grammar reads differently (`canonical`). `run` executes plans.
//! The literals of the simple protocol are turned into parameters first, so one plan serves all
//! statements that differ only in literals. Key plans have no joins, grouping or subqueries.

pub mod access;
pub mod by_index;
mod canonical;
pub mod compile;
pub(crate) mod execution_state;
pub mod explain;
pub(crate) mod hint;
mod index_only;
mod lock_filter;
mod long_values;
pub mod returning;
pub mod run;
mod scan_review;
mod speculation;
pub mod stored;

use catalog::{Sequence, oids};
use planner::advice::{PlanMethod, Steering};
use scalar::Scalar;
use syntax::row_lock::RowLockClause;
use table::{codec::IndexCodec, write::Target};

use self::returning::Projection;

pub use self::access::{Access, Selection};

/// A simple statement compiled to direct key accesses, which bypass the planner and the executor.
#[derive(Clone, Debug)]
pub enum KeyPlan {
    /// A SELECT from one table, by point lookups or one range scan.
    Read(ReadPlan),
    /// An INSERT with a VALUES list.
    Insert(InsertPlan),
    /// An UPDATE or DELETE of rows that are found by point lookups.
    Modify(ModifyPlan),
}

impl KeyPlan {
    /// Returns the plan's table.
    pub fn target(&self) -> &Target {
        match self {
            KeyPlan::Read(plan) => &plan.target,
            KeyPlan::Insert(plan) => &plan.target,
            KeyPlan::Modify(plan) => &plan.target,
        }
    }

    fn compiled_where_clause(&self) -> Option<&Selection> {
        match self {
            KeyPlan::Read(plan) => Some(&plan.selection),
            KeyPlan::Modify(plan) => Some(&plan.selection),
            KeyPlan::Insert(_) => None,
        }
    }

    /// Returns the secondary index that the plan uses, if any.
    pub fn index(&self) -> Option<&IndexCodec> {
        self.target().indexes.get(self.compiled_where_clause()?.index?)
    }

    /// Returns whether the statement must go to the planner, which alone understands advice and finds other scans.
    pub fn is_ruled_out_by(&self, steering: &Steering) -> bool {
        let is_scan_disabled = self.compiled_where_clause().is_some_and(|selection| {
            let is_unbounded =
                matches!(&selection.access, Access::Range { prefix, low: None, high: None } if prefix.is_empty());
            let is_index_only = matches!(self, KeyPlan::Read(plan) if plan.is_index_only);
            steering.disables(PlanMethod::IndexScan)
                || (is_unbounded && steering.disables(PlanMethod::SeqScan))
                || (is_index_only && steering.disables(PlanMethod::IndexOnlyScan))
        });
        is_scan_disabled || steering.has_advice()
    }

    /// Returns the oid of the index that the plan reads: a secondary index, or else the primary key.
    pub fn scanned(&self) -> u32 {
        self.index().map_or_else(|| oids::primary_index(&self.target().table), |index| index.descriptor.id)
    }

    /// Returns the select list or the RETURNING list, if there is one.
    pub fn projection(&self) -> Option<&Projection> {
        match self {
            KeyPlan::Read(plan) => Some(&plan.projection),
            KeyPlan::Insert(plan) => plan.returning.as_ref(),
            KeyPlan::Modify(plan) => plan.returning.as_ref(),
        }
    }

    /// Returns whether the plan reads rows in order to change or lock them.
    pub fn reads_for_write(&self) -> bool {
        matches!(self, KeyPlan::Modify(_)) || self.locks()
    }

    /// Returns whether the plan is a SELECT with a locking clause such as FOR UPDATE.
    pub fn locks(&self) -> bool {
        matches!(self, KeyPlan::Read(ReadPlan { lock: Some(_), .. }))
    }

    /// Returns whether the plan is an INSERT, or a write that finds its rows by primary key alone.
    pub fn writes_without_snapshot(&self) -> bool {
        match self {
            KeyPlan::Read(_) => false,
            KeyPlan::Insert(_) => true,
            KeyPlan::Modify(plan) => plan.selection.index.is_none() && plan.selection.filter.is_none(),
        }
    }

    /// Returns whether the plan is a SELECT without locks, of one value of a unique index.
    pub fn reads_one_by_index(&self) -> bool {
        let KeyPlan::Read(ReadPlan { lock: None, selection, .. }) = self else { return false };
        selection.index.is_some() && matches!(&selection.access, Access::Points(points) if points.len() == 1)
    }

    /// Returns whether the plan is an INSERT, UPDATE or DELETE.
    pub fn writes(&self) -> bool {
        !matches!(self, KeyPlan::Read(_))
    }
}

/// The plan of a SELECT that reads one table by point lookups or one range scan.
#[derive(Clone, Debug)]
pub struct ReadPlan {
    /// The table to read.
    pub target: Target,
    /// The compiled WHERE clause.
    pub selection: Selection,
    /// The select list.
    pub projection: Projection,
    /// For each column of the table, whether it has to be decoded.
    pub needed_columns: Vec<bool>,
    /// Whether the plan reads only the entries of a secondary index, which hold all needed columns.
    pub is_index_only: bool,
    /// Whether a range is scanned backwards.
    pub reverse: bool,
    /// The LIMIT expression, if the query has one.
    pub limit: Option<Scalar>,
    /// The locking clause, such as FOR UPDATE. If there is one, the rows are always read by point lookups.
    pub lock: Option<RowLockClause>,
}

/// The plan of an INSERT with a VALUES list.
#[derive(Clone, Debug)]
pub struct InsertPlan {
    /// The table to insert into.
    pub target: Target,
    /// For each row, an expression per column. The hidden row id has a NULL placeholder.
    pub rows: Vec<Vec<Scalar>>,
    /// For each VALUES row, the sequences on which it calls `nextval`. The values are fetched in advance, and passed to
    /// the row's expressions as input columns. Empty if no row uses a sequence.
    pub draws: Vec<Vec<Sequence>>,
    /// The compiled RETURNING list, if the statement has one.
    pub returning: Option<Projection>,
}

/// UPDATE or DELETE by key.
#[derive(Clone, Debug)]
pub struct ModifyPlan {
    /// The table whose rows are updated or deleted.
    pub target: Target,
    /// The compiled WHERE clause; always point lookups, never a range.
    pub selection: Selection,
    /// The SET list as (column position, expression); `None` for DELETE.
    pub assignments: Option<Vec<(usize, Scalar)>>,
    /// For each column of the table, whether the statement or its write reads the old value.
    pub needed_columns: Vec<bool>,
    /// The compiled RETURNING list, if the statement has one.
    pub returning: Option<Projection>,
}
