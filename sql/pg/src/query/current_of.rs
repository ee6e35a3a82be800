//! WHERE CURRENT OF: the hidden columns through which a cursor reports its row, and the condition that selects it.
//!
//! ```text
//!   cursor      SELECT a FROM t               →  SELECT a, hidden address FROM t
//!   statement   DELETE FROM t WHERE CURRENT OF c  →  DELETE FROM t WHERE row key = current_of('c', 't'::regclass, false)
//! ```
//!
//! A row's address is its `tableoid` and its storage key. Where the primary key identifies the row as well, it serves
//! instead, because indexes and the columnar engine can supply it.

use rupg_types::{Value, oid};

use crate::{
    catalog::RelationKind,
    functions::{current_of, overrides::plain_call},
    oids::{OWN_FUNCTIONS, is_system},
    statement::Statement,
    tree::{Expr, ExprKind, Func, FuncForm, SubLinkKind, Target, Var, visit_queries},
};

/// The name of a cursor's hidden columns. It contains a NUL, so no statement can use it.
const HIDDEN: &str = "\0address";
/// `pg_attribute.attnum` of `ctid`. With a type other than `tid`, the planner takes it for the row's storage key.
const CTID: i16 = -1;
/// `pg_attribute.attnum` of `tableoid`.
const TABLE_OID: i16 = -6;
/// The `pg_operator.oid` and the `pg_proc.oid` of `bytea = bytea`.
const BYTEA_EQUAL: (u32, u32) = (1955, 1948);

/// A table whose current row a cursor reports in hidden columns.
#[derive(Clone, Copy, Debug)]
pub struct CursorTable {
    /// The table's oid.
    pub oid: u32,
    /// Whether the cursor reads the table without its partitions and inheritance children.
    pub only: bool,
}

/// Returns whether a junk target is a cursor's hidden column, which the plan must output after the visible ones.
pub fn is_hidden_column(target: &Target) -> bool {
    target.junk && target.name == HIDDEN
}

fn column_ref(relation: usize, attnum: i16, type_oid: u32) -> Expr {
    Expr::new(ExprKind::Var(Var { relation, attnum, levels_up: 0 }), type_oid)
}

/// Builds the condition that the storage key of relation 0, which is `table`, is that of a cursor's row. `arguments` has
/// the cursor's name.
pub fn condition(mut arguments: Vec<Expr>, table: u32, only: bool) -> Expr {
    arguments.extend([Expr::new(ExprKind::Const(Value::Oid(table)), oid::OID), Expr::boolean(only)]);
    let key = Expr::call(OWN_FUNCTIONS + current_of::OID, arguments, oid::BYTEA);
    let equal = plain_call(BYTEA_EQUAL.1, vec![column_ref(0, CTID, oid::BYTEA), key]);
    Expr::new(ExprKind::Func(Func { form: FuncForm::Operator(BYTEA_EQUAL.0), ..equal }), oid::BOOL)
}

impl Statement {
    /// Returns the positions of the relations whose current row a cursor over this query is on (manual, DECLARE): those
    /// of its locking clause, or else the only one of a query without joins and groups.
    fn cursor_relation_indexes(&self) -> Vec<usize> {
        let query = &self.query;
        let merges_rows =
            query.grouping.is_grouped || !query.distinct_clause.keys.is_empty() || !query.windows.is_empty();
        if query.write.is_some() || query.set_op.is_some() || merges_rows {
            return Vec::new();
        }
        if !query.row_marks.is_empty() {
            return query.row_marks.iter().map(|mark| mark.relation).collect();
        }
        if query.relations.len() == 1 && !query.has_target_srfs() { vec![0] } else { Vec::new() }
    }

    fn cursor_relations(&self) -> impl Iterator<Item = (usize, CursorTable)> {
        self.cursor_relation_indexes().into_iter().filter_map(|at| {
            let relation = self.query.relations.get(at)?;
            let kind = self.catalog.relation(relation.oid).filter(|table| !is_system(table.oid))?.kind;
            let is_table =
                matches!(kind, RelationKind::Table | RelationKind::Partitioned | RelationKind::MaterializedView);
            is_table.then_some((at, CursorTable { oid: relation.oid, only: relation.only }))
        })
    }

    /// Returns the tables that WHERE CURRENT OF can change through a cursor over this query, in the order of their
    /// hidden columns.
    pub fn cursor_tables(&self) -> Vec<CursorTable> {
        self.cursor_relations().map(|(_, table)| table).collect()
    }

    /// Returns whether PostgreSQL may be able to run this query backward although FlareDB's plan has a join or a
    /// group at its top. PostgreSQL may sort where FlareDB reads an index, and makes no join of a scalar subquery.
    pub fn may_scroll_by_another_plan(&self) -> bool {
        let mut is_scalar = |expr: &Expr, _: usize| {
            matches!(&expr.kind, ExprKind::SubLink(link) if matches!(link.kind, SubLinkKind::Expr)).then_some(())
        };
        let mut may_scroll = false;
        visit_queries(&self.query, &mut |query| {
            may_scroll |=
                !query.sort.is_empty() || query.exprs().into_iter().any(|expr| expr.find(0, &mut is_scalar).is_some());
        });
        may_scroll
    }

    /// If the first key of ORDER BY is a column, returns its position among the visible columns of its relation, from 0.
    pub fn first_sort_column(&self) -> Option<usize> {
        let key = self.query.targets.get(self.query.sort.first()?.target)?.expr.strip_implicit();
        if let ExprKind::Var(var) = &key.kind { usize::try_from(var.attnum - 1).ok() } else { None }
    }

    /// Returns whether a cursor over this query takes its rows from a view or a subquery, whose tables have no hidden
    /// columns.
    pub fn has_cursor_subquery(&self) -> bool {
        self.cursor_relation_indexes().into_iter().any(|at| self.query.relations[at].subquery.is_some())
    }

    /// Returns this query with the hidden columns of [`Statement::cursor_tables`]; `None` if there are none.
    ///
    /// A table's hidden columns are its `tableoid` and the row's storage key. If `primary_key` is given, they are the
    /// only table's columns at these positions.
    pub fn with_cursor_columns(&self, primary_key: Option<&[usize]>) -> Option<Statement> {
        let mut hidden = Vec::new();
        for (at, _) in self.cursor_relations() {
            let key_column = |position: &usize| {
                let relation_column = self.query.relations[at].columns.get(*position)?;
                Some(Expr {
                    typmod: relation_column.typmod,
                    ..column_ref(at, i16::try_from(position + 1).ok()?, relation_column.ty)
                })
            };
            match primary_key {
                Some(positions) => hidden.extend(positions.iter().map(key_column).collect::<Option<Vec<_>>>()?),
                None => hidden.extend([column_ref(at, TABLE_OID, oid::OID), column_ref(at, CTID, oid::BYTEA)]),
            }
        }

        if hidden.is_empty() {
            return None;
        }

        let mut statement = self.clone();
        let target = |expr| Target { name: HIDDEN.into(), expr, origin: None, junk: true };
        statement.query.targets.extend(hidden.into_iter().map(target));
        Some(statement)
    }
}
