//! The range table of a query, and the joins of FROM.

use std::{any::Any, collections::BTreeSet, sync::Arc};

use super::{Expr, ExprKind, Query, Var};

/// An entry of a range table: a source of rows.
///
/// Analysis leaves a view, like a table, as a bare `oid`. The rewriter adds its `subquery`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Relation {
    /// The oid of the table, view or sequence. Any other source has 0.
    pub oid: u32,
    /// The visible columns, under the names that they have without an alias.
    pub columns: Vec<Column>,
    /// The query that yields the rows.
    pub subquery: Option<Box<Query>>,
    /// The calls that yield the rows.
    pub function: Option<FromFunction>,
    /// The rows of VALUES.
    pub values: Option<Vec<Vec<Expr>>>,
    /// The WITH query or transition table that has the rows.
    pub cte: Option<CteRef>,
    /// The name by which the query knows the relation.
    pub name: String,
    /// If `name` is an alias, the column names that follow it.
    pub alias: Option<Vec<String>>,
    /// LATERAL.
    pub lateral: bool,
    /// ONLY.
    pub only: bool,
    /// TABLESAMPLE.
    pub tablesample: Option<TableSample>,
    /// What the statement must be allowed to do with a table or view.
    pub permissions: Permissions,
    /// The conditions of row security and of written security barrier views, innermost first. A row must pass each
    /// before anything later sees it. They are expressions of the query that holds the relation, and read no other
    /// relation of it. The rewriter adds them.
    pub policies: Vec<Expr>,
    /// True if `subquery` is that of a view with `security_barrier`.
    pub is_barrier: bool,
}

impl Relation {
    /// Returns the table of the past that has the rows, if there is one.
    pub fn past(&self) -> Option<&Arc<PastTable>> {
        self.cte.as_ref()?.past.as_ref()
    }

    /// Returns the name of the column at a position from 0, after aliases.
    pub fn column_name(&self, at: usize) -> Option<&str> {
        let alias = self.alias.as_ref().and_then(|names| names.get(at));
        alias.or(self.columns.get(at).map(|column| &column.name)).map(String::as_str)
    }
}

/// A column of a relation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: u32,
    /// Its type modifier, or −1.
    pub typmod: i32,
    /// Its collation, or 0.
    pub collation: u32,
    /// True if a validated constraint keeps NULLs out.
    pub not_null: bool,
}

impl Column {
    /// Describes the column that holds the values of an expression.
    pub fn of(name: &str, expr: &Expr) -> Column {
        Column { name: name.to_owned(), ty: expr.ty, typmod: expr.typmod, collation: expr.collation, not_null: false }
    }

    /// Builds a reference to this column, which is where `var` says.
    pub fn reference(&self, var: Var) -> Expr {
        Expr::new(ExprKind::Var(var), self.ty).with_typmod(self.typmod).with_collation(self.collation)
    }
}

/// The privileges that one mention of a relation needs. Columns are numbered as in [`Var::attnum`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The oid of the role that needs them, and whose policies apply: the owner of a view or rule. `None` is the
    /// current user.
    pub check_as: Option<u32>,
    /// A combination of [`Permissions::SELECT`] and the like.
    pub required: u32,
    /// The columns that are read.
    pub selected: BTreeSet<i16>,
    /// The columns that INSERT names.
    pub inserted: BTreeSet<i16>,
    /// The columns that SET names.
    pub updated: BTreeSet<i16>,
}

/// One mention of a table, view or sequence that needs a privilege.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelationMention {
    /// The relation's oid.
    pub oid: u32,
    /// ONLY.
    pub only: bool,
    /// True for the row EXCLUDED of ON CONFLICT, which has the oid of its table.
    pub is_excluded_row: bool,
    /// The privileges that the mention needs.
    pub permissions: Permissions,
}

impl RelationMention {
    /// Lists the mentions in a query and in all that are nested in it.
    pub fn all_in(query: &Query) -> Vec<Self> {
        let mut mentions = Vec::new();
        super::visit_queries(query, &mut |query| {
            let excluded = query.modify.as_ref().and_then(|modify| modify.on_conflict.as_ref()?.excluded);
            for (at, Relation { oid, only, permissions, .. }) in query.relations.iter().enumerate() {
                if *oid != 0 && permissions.required != 0 {
                    let is_excluded_row = excluded == Some(at);
                    let permissions = permissions.clone();
                    mentions.push(RelationMention { oid: *oid, only: *only, is_excluded_row, permissions });
                }
            }
        });
        mentions
    }
}

impl Permissions {
    /// The privilege INSERT.
    pub const INSERT: u32 = 1;
    /// The privilege SELECT.
    pub const SELECT: u32 = 2;
    /// The privilege UPDATE, which locking rows needs too.
    pub const UPDATE: u32 = 4;
    /// The privilege DELETE.
    pub const DELETE: u32 = 8;
}

/// A reference to a WITH query, or to rows that the session supplies: a transition table, or a table of the past.
///
/// Analysis gives the relation no `subquery`. Finishing the statement gives it a copy of the WITH query's body, unless
/// that is [large](super::Cte::is_large), or the reference has `work`, `write` or `transition`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CteRef {
    /// The name in WITH or in REFERENCING.
    pub name: String,
    /// How many queries out the WITH clause is.
    pub levels_up: usize,
    /// If a recursive query refers to itself, its [`super::SetOp::work`].
    pub work: Option<usize>,
    /// If the WITH query modifies data, its [`super::Cte::write`].
    pub write: Option<usize>,
    /// With `write` or `transition`, the [`super::Target::origin`] of each column.
    pub origins: Vec<Option<(u32, i16)>>,
    /// True if the session supplies the rows.
    pub transition: bool,
    /// With `transition`, the table of the past that has the rows.
    pub past: Option<Arc<PastTable>>,
}

/// A table or view with AS OF SYSTEM TIME, as a statement of the present sees it.
///
/// It has no oid, because that would name today's table to the planner, the locks and the columnar engine.
#[derive(Debug)]
pub struct PastTable {
    /// The position of its name in the statement's text.
    pub location: i32,
    /// The name of its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The time, as it is written.
    pub time: String,
    /// Its columns.
    pub columns: Vec<PastColumn>,
    /// The estimated number of its rows.
    pub rows: f64,
    /// What the session needs to read it.
    pub source: Arc<dyn Any + Send + Sync>,
}

impl PartialEq for PastTable {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source, &other.source)
    }
}

impl Eq for PastTable {}

/// A column of a [`PastTable`].
#[derive(Debug)]
pub struct PastColumn {
    /// Its name at that time, and today's type for its values.
    pub column: Column,
    /// Whether the session supplies the text forms of the values, because their type has changed.
    pub is_text: bool,
    /// Whether a built-in comparison with it means the same in the past.
    pub is_comparable: bool,
    /// Whether an index began with it.
    pub is_indexed: bool,
    /// Whether it was a part of a primary key that is not deferrable.
    pub is_in_primary_key: bool,
}

/// A function in FROM, or several in ROWS FROM.
#[derive(Clone, Debug, PartialEq)]
pub struct FromFunction {
    /// Each call, and how many of the relation's columns it fills.
    pub calls: Vec<(Expr, usize)>,
    /// WITH ORDINALITY, which adds the last column.
    pub ordinality: bool,
    /// For each call, whether a column definition list describes its result.
    pub coldefs: Vec<bool>,
}

/// A TABLESAMPLE clause.
#[derive(Clone, Debug, PartialEq)]
pub struct TableSample {
    /// The oid of the function that names the method.
    pub handler: u32,
    /// The method's arguments.
    pub args: Vec<Expr>,
    /// REPEATABLE, a `double precision`.
    pub repeatable: Option<Expr>,
}

/// An item of FROM.
#[derive(Clone, Debug, PartialEq)]
pub enum FromItem {
    /// The relation at this position in [`Query::relations`].
    Relation(usize),
    /// A join.
    Join(Box<Join>),
}

impl FromItem {
    /// Returns the positions of the item's relations, from left to right.
    pub fn relations(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        self.add_relations(&mut positions);
        positions
    }

    /// Appends the positions of the item's relations, from left to right.
    pub fn add_relations(&self, positions: &mut Vec<usize>) {
        match self {
            FromItem::Relation(at) => positions.push(*at),
            FromItem::Join(join) => {
                join.left.add_relations(positions);
                join.right.add_relations(positions);
            }
        }
    }
}

/// The kinds of join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// INNER or CROSS.
    Inner,
    /// LEFT OUTER.
    Left,
    /// RIGHT OUTER.
    Right,
    /// FULL OUTER.
    Full,
}

/// A join. Only `kind`, `left`, `right` and `on` decide its rows. The other fields are for the deparser, and the
/// traversals skip their expressions.
#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    /// Which sides keep their unmatched rows.
    pub kind: JoinKind,
    /// The first operand.
    pub left: FromItem,
    /// The second operand.
    pub right: FromItem,
    /// The condition, also the one that USING or NATURAL implies.
    pub on: Option<Expr>,
    /// The columns that USING or NATURAL merges.
    pub using: Vec<String>,
    /// The alias after USING.
    pub using_alias: Option<String>,
    /// The join's alias.
    pub alias: Option<String>,
    /// The column names after `alias`.
    pub aliases: Vec<String>,
    /// The name and value of each column, beginning with the merged ones.
    pub columns: Arc<[(String, Expr)]>,
    /// For each of `columns`, its position from 1 among those of the left and of the right operand, or 0.
    pub sources: Vec<(usize, usize)>,
}

impl Join {
    /// Builds a join without names.
    pub fn new(kind: JoinKind, left: FromItem, right: FromItem, on: Option<Expr>) -> Join {
        let (using, aliases, columns, sources) = Default::default();
        Join { kind, left, right, on, using, using_alias: None, alias: None, aliases, columns, sources }
    }
}
