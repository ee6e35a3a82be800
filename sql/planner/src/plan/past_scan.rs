//! The scan of a table with AS OF SYSTEM TIME.

use std::sync::Arc;

use pg::{
    operators::Strategy,
    tree::{Expr, PastTable},
};

use super::{ColumnId, Scalar};

/// Reads a table or view of the past. The session runs a query of that time for it, with a plan of its own.
#[derive(Clone, Debug)]
pub struct PastScan {
    /// What it reads.
    pub table: Arc<PastTable>,
    /// The relation's name in the statement.
    pub alias: String,
    /// The output registers, each with the position of its column in `table`.
    pub columns: Vec<(ColumnId, usize)>,
    /// The conditions that the query of the past gets. A filter above the scan tests them again.
    pub keys: Vec<PastKey>,
}

/// A comparison of a column of the past with values that are known when the scan starts.
#[derive(Clone, Debug)]
pub struct PastKey {
    /// The position of the column in [`PastScan::table`].
    pub column: usize,
    /// How the column is compared.
    pub test: PastTest,
    /// What it is compared with. Only [`PastTest::OneOf`] has several values, which are of one type.
    pub values: Vec<Scalar>,
    /// The condition that the key comes from, for EXPLAIN.
    pub condition: Expr,
}

/// The comparison of a [`PastKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastTest {
    /// Such as `column < value`.
    Compare(Strategy),
    /// `column IN (values)`.
    OneOf,
    /// `column = ANY (value)`.
    ElementOf,
}
