//! The input of join planning: FROM and WHERE of one query block, expressed over registers.
//!
//! A register that no relation of the tree assigns comes from outside, and counts as a constant of unknown value.

use std::collections::BTreeSet;

use catalog::error::SqlResult;
use pg::tree::Expr;

use crate::{
    access::{AccessCatalog, Path, PathGoal, TableRelation},
    plan::{ColumnId, JoinType, SystemScan},
};

/// FROM and WHERE of a query block, with the columns and the order that the block needs from them.
#[derive(Clone, Debug)]
pub struct JoinProblem {
    /// The relations and conditions.
    pub tree: JoinTree,
    /// The registers that are read above the joins.
    pub needed: BTreeSet<ColumnId>,
    /// The wanted order and number of rows.
    pub goal: PathGoal,
}

/// Relations and conditions, nested as the statement nests them. A condition may be an AND.
#[derive(Clone, Debug)]
pub enum JoinTree {
    /// A stored table, with its partitions or inheritance children.
    Table(TableRelation),
    /// A system table or a sequence, without key and filter.
    System(SystemScan),
    /// Any other relation.
    Derived(DerivedRelation),
    /// An inner join. Without items it has one empty row.
    Inner {
        /// The joined relations; any number of them.
        items: Vec<JoinTree>,
        /// WHERE or ON.
        conditions: Vec<Expr>,
    },
    /// Any other join.
    Outer {
        /// Left, full, semi or anti. Nothing above a semi join reads `right`.
        join_type: JoinType,
        /// The preserved side.
        left: Box<JoinTree>,
        /// The other side, which is NULL-extended in a left join. It may read registers of the relations before it.
        right: Box<JoinTree>,
        /// ON.
        conditions: Vec<Expr>,
    },
    /// Computes expressions below an outer join, which may then make them NULL (PostgreSQL's PlaceHolderVar).
    Project {
        /// The rows over which the expressions are computed.
        input: Box<JoinTree>,
        /// The registers and their expressions, computed in this order.
        columns: Vec<(ColumnId, Expr)>,
    },
}

/// A subquery, a function, VALUES or a WITH query in FROM.
#[derive(Clone, Debug)]
pub struct DerivedRelation {
    /// Where the relation's plan comes from.
    pub source: DerivedSource,
    /// The registers that the relation assigns.
    pub columns: Vec<ColumnId>,
    /// The outer registers that the relation reads, such as LATERAL references.
    pub outer_columns: Vec<ColumnId>,
    /// Whether the relation calls a volatile function, locks or writes. It then runs only once, unless it is LATERAL,
    /// and is never read ahead.
    pub is_volatile: bool,
    /// Sets of `columns` in which no two rows are equal. An empty set means that there is at most one row.
    pub unique_keys: Vec<Vec<ColumnId>>,
}

/// Where the plan of a [`DerivedRelation`] comes from.
#[derive(Clone, Debug)]
pub enum DerivedSource {
    /// A finished plan. Conditions are tested above it.
    Node(crate::plan::Node),
    /// A subquery that [`JoinHost::plan_subquery`] plans for given conditions, perhaps several times.
    Subquery {
        /// The id by which the `JoinHost` knows the subquery.
        id: usize,
        /// The columns whose conditions can be pushed into the subquery. Only these justify a plan per outer row.
        pushable: Vec<ColumnId>,
    },
}

/// What join planning needs from the planner of query blocks.
pub trait JoinHost: AccessCatalog {
    /// Plans a [`DerivedSource::Subquery`]. The plan assigns at least those of the relation's columns that are in `needed`, and its
    /// rows meet all `conditions`.
    fn plan_subquery(
        &mut self,
        id: usize,
        conditions: Vec<Expr>,
        needed: &BTreeSet<ColumnId>,
        goal: &PathGoal,
    ) -> SqlResult<Path>;
}
