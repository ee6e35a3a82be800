//! Which rows of its tables a statement can be about, as far as simple conditions say it.
//!
//! ```text
//!   SELECT … FROM a JOIN b ON b.k = a.x WHERE a.id = $1      a: id = $1      b: k = any x of a's rows
//! ```
//!
//! Of the conditions between tables only equality counts: it is never true of a NULL, so a row that fails it in WHERE is no matter on whichever side of a join its table
//! stands. The engine looks at all conditions again; what is not understood here costs time, never a row.

use rupg_analyze::{BoolOp, Expr, ExprKind, FromItem, FuncForm, JoinKind, Query, SubLinkKind, Var};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    extensions::base_type::{self, keyed},
    locators,
    oids::is_system,
    statement::Statement,
    system,
    tree::{Gate, Volatility, XMIN, behaviour, is_closed},
    types,
    walk::{clauses, row_checks},
};

/// One place where a statement reads a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Scan {
    /// The table's oid in [`crate::Names`].
    pub table: u32,
    /// ONLY: without the rows of its partitions and of those that inherit from it.
    pub only: bool,
    /// Columns, from 0, of which only rows with one of these values count.
    pub equal: Vec<(usize, Source)>,
    /// The conditions on this table alone that every row of the result meets. [`Statement::probe`] reads them.
    pub conditions: Vec<Expr>,
}

/// Values that a column is compared with.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// These, of this type.
    Values(u32, Vec<Value>),
    /// A parameter's, from 0; an array stands for its elements.
    Parameter(usize),
    /// The value of an expression that is the same for all rows; see [`Statement::compute_sources`].
    Computed(Box<Expr>),
    /// Those that the rows of another place have in this column.
    Column {
        /// The place, by its number.
        scan: usize,
        /// The column, from 0.
        column: usize,
    },
}

impl Statement {
    /// The places where it reads tables, and what is known of the rows that count there.
    pub fn scans(&self) -> Vec<Scan> {
        types::use_names(&self.names);
        of(&self.query)
    }
}

/// The places of a statement, in a fixed order.
fn of(query: &Query) -> Vec<Scan> {
    let mut walk = Walk::default();
    if system::has_view(query) && !Gate::has_barrier(query) {
        // What the statement says of a view's columns is about the tables of the view.
        let mut merged = query.clone();
        rupg_opt::merge_from(&mut merged, &|_| false);
        walk.query(&merged, false);
    } else {
        walk.query(query, false);
    }
    row_checks(query).for_each(|(_, check)| walk.query(check, true));
    walk.scans
}

#[derive(Default)]
struct Walk {
    scans: Vec<Scan>,
    /// For each query around a place: which scan each of its relations is.
    levels: Vec<Vec<Option<usize>>>,
    /// The gates among the relations of the query whose conditions are being read.
    gates: Vec<usize>,
    /// The relations of that query that an outer join may fill with NULLs. Such a row may meet a condition that the real row fails.
    nullable: Vec<usize>,
}

impl Walk {
    /// `given`: its own relations are no tables but rows that are handed in.
    fn query(&mut self, query: &Query, given: bool) {
        let mut own = Vec::with_capacity(query.relations.len());
        for relation in &query.relations {
            let plain = relation.subquery.is_none()
                && relation.function.is_none()
                && relation.values.is_none()
                && relation.cte.is_none();
            own.push((plain && !given && relation.oid != 0).then(|| {
                self.scans.push(Scan {
                    table: relation.oid,
                    only: relation.only,
                    equal: Vec::new(),
                    conditions: Vec::new(),
                });
                self.scans.len() - 1
            }));
        }
        self.levels.push(own);
        let is_gate = |at: &usize| Gate::of(&FromItem::Relation(*at), &query.relations).is_some();
        self.gates = (0..query.relations.len()).filter(is_gate).collect();
        self.nullable.clear();
        query.from.iter().for_each(|item| nullable(item, &mut self.nullable));
        query.filter.iter().for_each(|filter| self.condition(filter, &|_| true));
        query.from.iter().for_each(|item| self.join(item));
        query.relations.iter().filter_map(|relation| relation.subquery.as_ref()).for_each(|inner| {
            self.query(inner, false);
        });
        for expr in query.exprs() {
            self.subqueries(expr);
        }
        clauses(query).for_each(|part| self.query(part, true));
        self.levels.pop();
    }

    fn subqueries(&mut self, expr: &Expr) {
        if let ExprKind::SubLink(subquery) = &expr.kind {
            self.query(&subquery.query, false);
        }
        expr.children().into_iter().for_each(|child| self.subqueries(child));
    }

    /// ON says nothing of the rows of a side that is kept whole.
    fn join(&mut self, item: &FromItem) {
        let FromItem::Join(join) = item else { return };
        self.join(&join.left);
        self.join(&join.right);
        let side = match join.kind {
            JoinKind::Inner => None,
            JoinKind::Left => Some(&join.right),
            JoinKind::Right => Some(&join.left),
            _ => return,
        };
        let mut counted = Vec::new();
        side.iter().for_each(|side| relations(side, &mut counted));
        // The join's own condition sees the real rows of a side that is one table.
        let around = self.nullable.clone();
        self.nullable.retain(|relation| counted != [*relation]);
        if let Some(on) = &join.on {
            self.condition(on, &|relation| side.is_none() || counted.contains(&relation));
        }
        self.nullable = around;
    }

    fn condition(&mut self, expr: &Expr, counts: &dyn Fn(usize) -> bool) {
        if let Some(scan) =
            self.only_scan(expr, counts).filter(|_| !matches!(expr.kind, ExprKind::Bool(BoolOp::And, _)))
        {
            self.scans[scan].conditions.push(expr.clone());
        }
        match &expr.kind {
            ExprKind::Bool(BoolOp::And, parts) => parts.iter().for_each(|part| self.condition(part, counts)),
            // A condition that waits for a barrier; the gate's column is false.
            ExprKind::Bool(BoolOp::Or, parts) if parts.len() == 2 && self.is_gate(&parts[1]) => {
                self.condition(&parts[0], counts)
            }
            ExprKind::Func(call) if is_equality(&call.form) => {
                if let [left, right] = &call.args[..] {
                    self.equal(left, right, counts);
                    self.equal(right, left, counts);
                }
            }
            ExprKind::ScalarArrayOp { func, any: true, args } if is_equality_function(*func) => {
                if let [left, list] = &args[..]
                    && let (left, list, is_keyed) = without_keys(left, list)
                    && let Some((scan, column)) = self.own_column(left, counts)
                    && let Some(source) = elements(plain(list), |element| is_keyed || alike(plain(left).ty, element))
                {
                    self.scans[scan].equal.push((column, source));
                }
            }
            _ => {}
        }
    }

    /// The scan of the one table whose columns a condition reads.
    fn only_scan(&self, expr: &Expr, counts: &dyn Fn(usize) -> bool) -> Option<usize> {
        let ExprKind::Var(first) = &expr.first_var()?.kind else { return None };
        let is_other = |var: &Var, depth: usize| (var.relation, var.levels_up, depth) != (first.relation, 0, 0);
        let other = expr
            .find(0, &mut |expr, depth| matches!(&expr.kind, ExprKind::Var(var) if is_other(var, depth)).then_some(()));
        let counts = other.is_none() && counts(first.relation) && !self.nullable.contains(&first.relation);
        self.column(first).map(|(scan, _)| scan).filter(|scan| counts && !is_system(self.scans[*scan].table))
    }

    fn is_gate(&self, expr: &Expr) -> bool {
        matches!(&expr.kind, ExprKind::Var(var) if var.levels_up == 0 && self.gates.contains(&var.relation))
    }

    fn equal(&mut self, column: &Expr, other: &Expr, counts: &dyn Fn(usize) -> bool) {
        let (column, other, is_keyed) = without_keys(column, other);
        let Some((scan, at)) = self.own_column(column, counts) else { return };
        let (column, other) = (plain(column), plain(other));
        let is_system = is_system(self.scans[scan].table);
        if !(is_keyed || alike(column.ty, other.ty) || is_system && alike_in_memory(column.ty, other.ty)) {
            return;
        }
        let source = match &other.kind {
            ExprKind::Const(value) => Source::Values(other.ty, vec![value.clone()]),
            ExprKind::Param(number) => Source::Parameter(number - 1),
            ExprKind::Var(var) => match self.column(var) {
                Some((other, column)) if other != scan => Source::Column { scan: other, column },
                _ => return,
            },
            _ if !is_system && is_stable(other) => Source::Computed(Box::new(other.clone())),
            _ => return,
        };
        self.scans[scan].equal.push((at, source));
    }

    /// A column of this very query's tables.
    fn own_column(&self, expr: &Expr, counts: &dyn Fn(usize) -> bool) -> Option<(usize, usize)> {
        match &plain(expr).kind {
            ExprKind::Var(var) if var.levels_up == 0 && counts(var.relation) => self.column(var),
            _ => None,
        }
    }

    fn column(&self, var: &Var) -> Option<(usize, usize)> {
        let level = self.levels.len().checked_sub(1 + var.levels_up)?;
        let scan = (*self.levels.get(level)?.get(var.relation)?)?;
        // Only values of type `tid` are alike, so a real `xmin` narrows nothing.
        Some((scan, if var.attnum == XMIN { locators::COLUMN } else { usize::try_from(var.attnum - 1).ok()? }))
    }
}

fn nullable(item: &FromItem, found: &mut Vec<usize>) {
    let FromItem::Join(join) = item else { return };
    for (side, kept_by) in [(&join.left, JoinKind::Left), (&join.right, JoinKind::Right)] {
        if join.kind == JoinKind::Inner || join.kind == kept_by {
            nullable(side, found)
        } else {
            relations(side, found)
        }
    }
}

fn relations(item: &FromItem, found: &mut Vec<usize>) {
    match item {
        FromItem::Relation(at) => found.push(*at),
        FromItem::Join(join) => {
            relations(&join.left, found);
            relations(&join.right, found);
        }
    }
}

/// The expression has one value during a run: `current_setting('app.tenant')::int`, `(SELECT auth.uid())`, `$1 + 1`.
pub(crate) fn is_stable(expr: &Expr) -> bool {
    if let ExprKind::SubLink(link) = &expr.kind {
        let is_scalar = link.kind == SubLinkKind::Expr && link.query.relations.is_empty();
        return is_scalar && link.query.exprs().into_iter().all(is_stable);
    }
    let mut closed = expr.clone();
    closed.each_mut(0, &mut |expr, _| {
        if matches!(expr.kind, ExprKind::Param(_)) {
            expr.kind = ExprKind::Const(Value::Null);
        }
        false
    });
    is_closed(&closed) && behaviour(expr).0 < Volatility::Volatile
}

/// The values behind the sort keys of an extension's type, and whether the two sides are such keys.
fn without_keys<'a>(column: &'a Expr, other: &'a Expr) -> (&'a Expr, &'a Expr, bool) {
    match keyed(column).zip(keyed(other)) {
        Some((column, other)) if base_type::below(plain(column).ty).is_some() => (column, other, true),
        _ => (column, other, false),
    }
}

/// Without casts that change no value.
fn plain(expr: &Expr) -> &Expr {
    match &expr.kind {
        ExprKind::Relabel(inner, _) => plain(inner),
        _ => expr,
    }
}

fn is_equality(form: &FuncForm) -> bool {
    matches!(form, FuncForm::Operator(operator) if builtin::operator_by_oid(*operator).is_some_and(|row| row.name == "="))
}

pub(crate) fn is_equality_function(function: u32) -> bool {
    builtin::operators().iter().any(|row| row.code == function && row.name == "=")
}

/// Equal values of the two types are found at the same place.
pub(crate) fn alike(left: u32, right: u32) -> bool {
    let integer = |oid| matches!(oid, oid::INT2 | oid::INT4 | oid::INT8);
    let text = |oid| matches!(oid, oid::TEXT | oid::VARCHAR);
    let exact =
        matches!(left, oid::TID | oid::UUID | oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ | oid::BOOL | oid::BYTEA);
    (integer(left) && integer(right)) || (text(left) && text(right)) || (exact && left == right)
}

/// The same for values that are compared as they are, in the rows of system tables.
fn alike_in_memory(left: u32, right: u32) -> bool {
    let text = |oid| matches!(oid, oid::TEXT | oid::VARCHAR | oid::NAME);
    let reference = |oid| matches!(oid, oid::OID | oid::REGCLASS | oid::REGTYPE | oid::REGPROC);
    (text(left) && text(right)) || (reference(left) && reference(right)) || (left == right && left == oid::CHAR)
}

/// The elements of an array as values for a column, where their type `fits`.
fn elements(list: &Expr, fits: impl Fn(u32) -> bool) -> Option<Source> {
    let element = builtin::type_by_oid(list.ty).map(|row| row.elem).filter(|element| fits(*element))?;
    match &list.kind {
        ExprKind::Const(Value::Array(array)) => {
            Some(Source::Values(element, array.values.iter().flatten().cloned().collect()))
        }
        ExprKind::Array { elements, multidims: false, .. } => {
            Some(Source::Values(element, elements.iter().map(|one| one.as_const().cloned()).collect::<Option<_>>()?))
        }
        ExprKind::Param(number) => Some(Source::Parameter(number - 1)),
        _ => None,
    }
}
