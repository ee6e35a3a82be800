//! WHERE CURRENT OF: the hidden columns through which a cursor reports its row, and the condition that selects it.
//!
//! ```text
//!   cursor      SELECT a FROM t               →  SELECT a, hidden address FROM t
//!   statement   DELETE FROM t WHERE CURRENT OF c  →  DELETE FROM t WHERE row key = current_of('c', 't'::regclass, false)
//! ```
//!
//! A row's address is its `tableoid` and its storage key. Where the primary key identifies the row as well, it serves
//! instead, because indexes and the columnar engine can supply it.

use rupg_analyze::{Expr, ExprKind, FromItem, Func, FuncForm, Query, SubLinkKind, Target, Var};
use rupg_common::{Error, Result, SqlState};
use rupg_types::{Value, oid};

use crate::{
    functions::{current_of, overrides::plain_call},
    oids::OWN_FUNCTIONS,
    parse::walk::visit,
    query::statement::Statement,
    tree::SecurityGate,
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

/// Replaces WHERE CURRENT OF by a condition on the row's storage key. Fails with 0A000 for a view.
pub(crate) fn lower(query: &mut Query) -> Result<()> {
    let (mut is_found, only) = (false, query.relations.first().is_some_and(|target| target.only));
    for filter in query.filter.iter_mut() {
        filter.each_mut(0, &mut |expr, depth| {
            if let (ExprKind::CurrentOf(cursor), 0) = (&expr.kind, depth) {
                let table = Expr::new(ExprKind::Const(Value::Oid(cursor.table)), oid::OID);
                let only = Expr::new(ExprKind::Const(Value::Bool(only)), oid::BOOL);
                let args = cursor.args.iter().take(1).cloned().chain([table, only]).collect();
                let key = Expr::new(ExprKind::Func(plain_call(OWN_FUNCTIONS + current_of::OID, args)), oid::BYTEA);
                let equal = plain_call(BYTEA_EQUAL.1, vec![column_ref(0, CTID, oid::BYTEA), key]);
                expr.kind = ExprKind::Func(Func { form: FuncForm::Operator(BYTEA_EQUAL.0), ..equal });
                is_found = true;
            }
            false
        });
    }
    if is_found && query.relations.first().is_some_and(|target| target.subquery.is_some()) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "WHERE CURRENT OF on a view is not implemented"));
    }
    Ok(())
}

impl Statement {
    /// Returns the positions of the relations whose current row a cursor over this query is on (manual, DECLARE): those
    /// of its locking clause, or else the only one of a query without joins and groups.
    fn cursor_relation_indexes(&self) -> Vec<usize> {
        let query = &self.query;
        let merges_rows = query.grouped || !query.distinct.is_empty() || !query.windows.is_empty();
        if query.write.is_some() || query.set_op.is_some() || merges_rows {
            return Vec::new();
        }
        if !query.row_marks.is_empty() {
            return query.row_marks.iter().map(|mark| mark.relation).collect();
        }
        let is_real = |at: &usize| SecurityGate::of(&FromItem::Relation(*at), &query.relations).is_none();
        let real = Vec::from_iter((0..query.relations.len()).filter(is_real));
        if real.len() == 1 && !query.has_target_srfs() { real } else { Vec::new() }
    }

    fn cursor_relations(&self) -> impl Iterator<Item = (usize, CursorTable)> {
        self.cursor_relation_indexes().into_iter().filter_map(|at| {
            let relation = self.query.relations.get(at)?;
            let is_table = relation.subquery.is_none() && self.names.tables().any(|table| table == relation.oid);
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
        visit(&self.query, &mut |query| {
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
            let key_column = |place: &usize| {
                let relation_column = self.query.relations[at].columns.get(*place)?;
                Some(Expr {
                    typmod: relation_column.typmod,
                    ..column_ref(at, i16::try_from(place + 1).ok()?, relation_column.ty)
                })
            };
            match primary_key {
                Some(places) => hidden.extend(places.iter().map(key_column).collect::<Option<Vec<_>>>()?),
                None => hidden.extend([column_ref(at, TABLE_OID, oid::OID), column_ref(at, CTID, oid::BYTEA)]),
            }
        }
        (!hidden.is_empty()).then(|| {
            let mut statement = self.clone();
            let target = |expr| Target { name: HIDDEN.into(), expr, origin: None, junk: true };
            statement.query.targets.extend(hidden.into_iter().map(target));
            statement
        })
    }
}
