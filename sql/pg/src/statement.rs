//! An analysed statement.

use std::sync::Arc;

use rupg_common::Error;
use rupg_types::Value;

use crate::{
    catalog::Catalog,
    node::{Query, RelationMention},
};

/// A list of rows, each holding one value per column.
pub type Rows = Vec<Vec<Value>>;

/// A statement that is ready for the planner. [`Statement::new`] makes one from a rewritten query, and lowers that.
#[derive(Clone)]
pub struct Statement {
    pub(crate) query: Query,
    pub(crate) parameters: Vec<u32>,
    pub(crate) catalog: Arc<dyn Catalog>,
    /// The oids of the functions that the query calls before it is lowered.
    pub(crate) functions: Vec<u32>,
    /// For each result column, its collation and whether it has conflicting ones.
    pub(crate) collations: Vec<(Option<crate::collation::Collation>, bool)>,
    /// The error for a privilege that the user lacks. As in PostgreSQL, it is raised on execution, not on preparation.
    pub privilege_error: Option<Error>,
    /// The relations whose privileges are checked. Unlike `query`, they include the views that a write passes through.
    pub mentions: Vec<RelationMention>,
    /// The oids of the user-defined objects and tables that analysis has found.
    pub dependencies: Vec<u32>,
    /// The user-defined types whose values may reach a kernel.
    pub(crate) types: Arc<[u32]>,
}

impl std::fmt::Debug for Statement {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.query.fmt(formatter)
    }
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The name that the client sees.
    pub name: String,
    /// The column's type, as a `pg_type.oid`.
    pub oid: u32,
    /// The column's type modifier (`atttypmod`), or −1 if there is none.
    pub type_mod: i32,
    /// For a plain table column: the table's oid, and the column's position from 0.
    pub origin: Option<(u32, usize)>,
}
