//! An analysed statement as a tree, for a planner of its own: every name is resolved, every type decided, every cast written out.
//!
//! [`Statement::settled`] gives the tree of one run: parameters, the session's settings and the time have become constants.

use std::collections::BTreeSet;

use rupg_analyze::{Cte, Write, WriteKind};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::LockClauseStrength;
use rupg_types::{Value, oid};

pub use rupg_analyze::{
    Aggref, BoolOp, BoolTest, Case, Column, Expr, ExprKind, FrameBound, FrameExclusion, FrameMode, FromFunction,
    FromItem, Func, FuncForm, JoinKind, NullTreatment, Query, Relation, SetKind, SetOp, SetTree, SortGroup, SubLink,
    SubLinkKind, Target, Var, WindowClause, WindowFunc,
};

pub use crate::compat::wait_policy::WaitPolicy;
use crate::{
    compat::wait_policy,
    extensions,
    oids::object_of,
    own,
    statement::{Rows, Statement},
    walk::{clauses, row_checks, visit},
};

/// How often a function gives the same value for the same arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    /// Always.
    Immutable,
    /// Within a statement.
    Stable,
    /// It gives another one each time, or does more than compute.
    Volatile,
}

/// What a planner may know of a function.
#[derive(Clone, Copy, Debug)]
pub struct Function {
    /// `pg_proc.prosrc`: the name of its body in C, which no two functions of different meaning share.
    pub body: &'static str,
    /// `pg_proc.proname`
    pub name: &'static str,
    /// `pg_proc.provolatile`
    pub volatility: Volatility,
    /// It asks the session, or is one of a user: only a [`crate::Host`] can run it.
    pub asks: bool,
}

/// The function with an oid of a tree.
pub fn function(oid: u32) -> Option<Function> {
    let row = builtin::proc_by_oid(own::original(oid)).or_else(|| builtin::proc_by_oid(oid))?;
    let volatility = match row.volatile {
        b'i' => Volatility::Immutable,
        b's' => Volatility::Stable,
        _ => Volatility::Volatile,
    };
    let asks = own::asks(oid) || (object_of(oid).is_some() && !extensions::is_native(oid));
    Some(Function { body: row.src, name: row.name, volatility, asks })
}

/// The name of the operator that a function is behind.
pub fn operator(function: u32) -> Option<&'static str> {
    builtin::operators().iter().find(|row| row.code == function).map(|row| row.name)
}

/// Whether an operator of ORDER BY has the greatest first; `None` for one that neither `<` nor `>` is.
pub fn descends(operator: u32) -> Option<bool> {
    match builtin::operator_by_oid(operator)?.name {
        "<" => Some(false),
        ">" => Some(true),
        _ => None,
    }
}

/// The type that a domain is over, or the type itself.
pub fn base_type(oid: u32) -> u32 {
    rupg_func::base_type(oid)
}

/// How often an expression gives the same value for the same row, and whether it asks the session.
pub fn behaviour(expr: &Expr) -> (Volatility, bool) {
    let own = match &expr.kind {
        ExprKind::Func(call) => {
            function(call.oid).map_or((Volatility::Volatile, true), |known| (known.volatility, known.asks))
        }
        ExprKind::SqlValue(_) | ExprKind::CoerceViaIo(..) => (Volatility::Stable, false),
        _ => (Volatility::Immutable, false),
    };
    let inner = expr.children().into_iter().map(behaviour);
    inner.fold(own, |(volatility, asks), (other, others)| (volatility.max(other), asks || others))
}

/// Writes the parameters of a run into the expressions of a query, as constants.
pub(crate) fn put_parameters(query: &mut Query, parameters: &[Value]) {
    query.each_expr_mut(0, &mut |expr, _| put_in(expr, parameters));
}

/// The same in a copy of an expression.
pub(crate) fn with_parameters(expr: &Expr, parameters: &[Value]) -> Expr {
    let mut expr = expr.clone();
    put_in(&mut expr, parameters);
    expr
}

fn put_in(expr: &mut Expr, parameters: &[Value]) {
    expr.each_mut(0, &mut |expr, _| {
        if let ExprKind::Param(number) = expr.kind
            && let Some(value) = number.checked_sub(1).and_then(|at| parameters.get(at))
        {
            expr.kind = ExprKind::Const(value.clone());
        }
        false
    });
}

impl Statement {
    /// Makes the statement's functions known to [`function`] on this thread. Reading or writing a value makes the thread forget them.
    pub fn recall_functions(&self) {
        crate::types::use_names(&self.names);
    }

    /// The clauses of a write read no table but the one that is written.
    pub fn settles_alone(&self) -> bool {
        let mut all = clauses(&self.query).chain(row_checks(&self.query).flat_map(|(_, check)| clauses(check)));
        !all.any(|query| query.exprs().into_iter().any(has_subquery))
    }

    /// It reads a table that no plan of columns knows: what statements in WITH have given, or one that functions ask for.
    pub fn is_plain(&self) -> bool {
        let mut plain = self.query.ctes.iter().all(|cte| cte.write.is_none());
        visit(&self.query, &mut |query| {
            // Only the row engine keeps the order of conditions in a write through a view with `security_barrier`.
            plain &= query.barrier.is_empty();
            plain &= marked_subqueries(query).next().is_none();
            plain &= query.relations.iter().all(|relation| relation.cte.as_ref().is_none_or(|cte| cte.write.is_none()));
        });
        plain
    }
}

/// It gives other rows each time it runs.
pub fn gives_others(query: &Query) -> bool {
    let mut others = false;
    visit(query, &mut |query| {
        others |= query.exprs().into_iter().any(|expr| behaviour(expr).0 == Volatility::Volatile);
    });
    others
}

/// The WITH queries whose rows a parallel plan must keep, by name: they may be read more than once, and two runs may differ.
pub fn unrepeatable_ctes(query: &Query) -> BTreeSet<String> {
    let (mut seen, mut found) = (BTreeSet::new(), BTreeSet::new());
    each_reader(query, false, &mut |name, inner, is_rescanned| {
        if (!seen.insert(name.to_owned()) || is_rescanned) && (gives_others(inner) || depends_on_order(inner)) {
            found.insert(name.to_owned());
        }
    });
    found
}

/// Calls `see` for each place that reads a WITH query, with whether a correlated subquery around that place reads it again.
pub(crate) fn each_reader(query: &Query, is_rescanned: bool, see: &mut impl FnMut(&str, &Query, bool)) {
    for relation in &query.relations {
        let Some(inner) = &relation.subquery else { continue };
        relation.cte.iter().for_each(|cte| see(&cte.name, inner, is_rescanned && !reads_outer(inner)));
        each_reader(inner, is_rescanned || (relation.lateral && reads_outer(inner)), see);
    }
    for expr in query.exprs() {
        expr.find(0, &mut |expr, depth| {
            if let (ExprKind::SubLink(link), 0) = (&expr.kind, depth) {
                each_reader(&link.query, is_rescanned || reads_outer(&link.query), see);
            }
            None::<()>
        });
    }
}

/// The rows of a query may depend on the order in which its input arrives.
fn depends_on_order(query: &Query) -> bool {
    let mut is_sensitive = |expr: &Expr, _| {
        let ExprKind::Agg(call) = &expr.kind else { return None };
        match function(call.oid).map(|known| known.name) {
            Some("count" | "min" | "max" | "bool_and" | "bool_or") => None,
            Some("sum" | "avg") if !matches!(expr.ty, oid::FLOAT4 | oid::FLOAT8) => None,
            _ => Some(()),
        }
    };
    let mut found = false;
    visit(query, &mut |query| {
        found |= query.limit.is_some() || query.offset.is_some() || query.distinct_on || !query.windows.is_empty();
        found |= query.exprs().into_iter().any(|expr| expr.find(0, &mut is_sensitive).is_some());
    });
    found
}

/// Of a locking clause, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strength {
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR UPDATE.
    Update,
}

/// How a clause locks.
pub(crate) fn strength(said: LockClauseStrength) -> Strength {
    match wait_policy::split(said).0 {
        LockClauseStrength::LCS_FORKEYSHARE => Strength::KeyShare,
        LockClauseStrength::LCS_FORSHARE => Strength::Share,
        LockClauseStrength::LCS_FORNOKEYUPDATE => Strength::NoKeyUpdate,
        _ => Strength::Update,
    }
}

/// The relations of a query whose rows it locks, and how.
pub fn marks(query: &Query) -> impl Iterator<Item = (usize, Strength, WaitPolicy)> {
    query.row_marks.iter().map(|mark| (mark.relation, strength(mark.strength), wait_policy::split(mark.strength).1))
}

/// The views and subqueries that a query's locking clause covers.
pub(crate) fn marked_subqueries(query: &Query) -> impl Iterator<Item = &Query> {
    query.row_marks.iter().filter_map(|mark| query.relations[mark.relation].subquery.as_deref())
}

/// Calls `change` for the queries inside of a query that lock rows, in a fixed order.
pub fn each_locking(query: &mut Query, change: &mut dyn FnMut(&mut Query)) {
    fn inner(query: &mut Query, change: &mut dyn FnMut(&mut Query)) {
        each_locking(query, change);
        if !query.row_marks.is_empty() {
            change(query);
        }
    }
    query
        .relations
        .iter_mut()
        .filter_map(|relation| relation.subquery.as_deref_mut())
        .for_each(|part| inner(part, change));
    for expr in query.exprs_mut() {
        expr.each_mut(0, &mut |expr, depth| {
            if let (ExprKind::SubLink(link), 0) = (&mut expr.kind, depth) {
                inner(&mut link.query, change);
            }
            false
        });
    }
}

/// It reads columns of the queries around it.
pub fn reads_outer(query: &Query) -> bool {
    query.all_exprs(0).into_iter().any(|(expr, depth)| {
        let outer = expr.find(depth, &mut |expr, depth| match &expr.kind {
            ExprKind::Var(var) if var.levels_up > depth => Some(()),
            _ => None,
        });
        outer.is_some()
    })
}

/// A query that gives these rows, in the place of one with the same columns.
pub fn of_rows(rows: Rows, query: &Query) -> Query {
    let shown: Vec<&Target> = query.targets.iter().filter(|target| !target.junk).collect();
    let constant = |(value, target): (Value, &&Target)| Expr { kind: ExprKind::Const(value), ..target.expr.clone() };
    let values = rows.into_iter().map(|row| row.into_iter().zip(&shown).map(constant).collect()).collect();
    let columns = shown.iter().map(|target| column(&target.name, target.expr.ty, target.expr.typmod)).collect();
    let target = |(at, target): (usize, &&Target)| {
        let attnum = i16::try_from(at + 1).unwrap_or(i16::MAX);
        let kind = ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 });
        Target { expr: Expr { kind, ..target.expr.clone() }, ..(**target).clone() }
    };
    Query {
        targets: shown.iter().enumerate().map(target).collect(),
        relations: vec![Relation { values: Some(values), ..given(columns) }],
        from: vec![FromItem::Relation(0)],
        ..Query::default()
    }
}

/// A column of a result that has no name.
pub(crate) fn target(expr: Expr) -> Target {
    Target { name: String::new(), expr, origin: None, junk: false }
}

/// The relations that a set operation combines, from left to right.
pub(crate) fn set_leaves(op: &SetOp) -> Vec<usize> {
    let side = |side: &SetTree| match side {
        SetTree::Op(op) => set_leaves(op),
        SetTree::Leaf(at) => vec![*at],
    };
    [side(&op.left), side(&op.right)].concat()
}

/// A column of a table or of rows that are made.
pub fn column(name: &str, oid: u32, type_mod: i32) -> Column {
    Column { name: name.to_owned(), ty: oid, typmod: type_mod, not_null: false }
}

/// A relation with these columns whose rows come from outside.
pub fn given(columns: Vec<Column>) -> Relation {
    Relation {
        oid: 0,
        columns,
        subquery: None,
        function: None,
        values: None,
        name: String::new(),
        alias: None,
        lateral: false,
        cte: None,
        tablesample: None,
        only: false,
        perm: None,
    }
}

/// It reads nothing: no column, no row of a subquery, no other place of its statement.
pub(crate) fn is_closed(expr: &Expr) -> bool {
    let open = matches!(
        expr.kind,
        ExprKind::Var(_)
            | ExprKind::Param(_)
            | ExprKind::SubLink(_)
            | ExprKind::SubColumn(_)
            | ExprKind::Agg(_)
            | ExprKind::Window(_)
            | ExprKind::Grouping(_)
            | ExprKind::PlaceHolder(_)
            | ExprKind::CaseTest
            | ExprKind::DomainValue
            | ExprKind::CurrentOf(_)
    ) || matches!(&expr.kind, ExprKind::Func(call) if call.retset);
    !open && expr.children().into_iter().all(is_closed)
}

/// `pg_attribute.attnum` of two system columns.
pub(crate) const XMIN: i16 = -2;
pub(crate) const XMAX: i16 = -4;

/// The expression is this column of the first relation of the query `depth` levels up.
pub(crate) fn is_system_column(expr: &Expr, depth: usize, attnum: i16) -> bool {
    matches!(expr.kind, ExprKind::Var(var) if var == Var { relation: 0, attnum, levels_up: depth })
}

pub(crate) fn reads_system_column(query: &Query, attnum: i16) -> bool {
    let mut is_it = |expr: &Expr, depth| is_system_column(expr, depth, attnum).then_some(());
    query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut is_it).is_some())
}

/// The expression holds a subquery.
pub(crate) fn has_subquery(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::SubLink(_)).then_some(())).is_some()
}

/// A write of `table` without rows, whose RETURNING is `query`. The engine runs RETURNING over given rows.
pub(crate) fn over_given(query: Query, table: u32) -> Query {
    let write = Write {
        kind: WriteKind::Delete,
        table,
        name: String::new(),
        alias: None,
        width: 0,
        checks: Vec::new(),
        unique: Vec::new(),
        returning: Some(Box::new(query)),
        foreign: Vec::new(),
        on_conflict: None,
        merge: None,
        recheck: None,
        updated: Vec::new(),
        instead: false,
        inherit: false,
        view_check: None,
        views: 0,
    };
    Query { write: Some(write), ..Query::default() }
}

/// A query of WITH. `write` is its number among the statements that run before the main statement.
pub(crate) fn with_query(name: &str, query: Query, write: Option<usize>) -> Cte {
    Cte {
        name: name.to_owned(),
        aliases: Vec::new(),
        columns: Vec::new(),
        query: Box::new(query),
        recursive: false,
        materialized: Some(true),
        search: None,
        cycle: None,
        write,
    }
}

/// A relation of one row, whose one column is false. A table with row security is joined with a gate on its policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// The policies are a condition like any other.
    Filter,
    /// No other condition may be tested before the policies.
    Barrier,
}

impl Gate {
    /// No statement can say these names.
    fn name(self) -> &'static str {
        match self {
            Gate::Filter => "\0filter",
            Gate::Barrier => "\0barrier",
        }
    }

    /// The gate that an item of FROM is, with its place among `relations`.
    pub fn of(item: &FromItem, relations: &[Relation]) -> Option<(usize, Gate)> {
        let FromItem::Relation(at) = item else { return None };
        let gate = [Gate::Filter, Gate::Barrier].into_iter().find(|gate| relations[*at].name == gate.name())?;
        Some((*at, gate))
    }

    /// The query has a barrier somewhere.
    pub(crate) fn has_barrier(query: &Query) -> bool {
        let mut found = false;
        visit(query, &mut |query| {
            found |= query.relations.iter().any(|relation| relation.name == Gate::Barrier.name())
        });
        found
    }

    pub(crate) fn relation(self) -> Relation {
        let column = Column { name: String::new(), ty: oid::BOOL, typmod: -1, not_null: false };
        let values = Some(vec![vec![Expr::new(ExprKind::Const(Value::Bool(false)), column.ty)]]);
        Relation { name: self.name().to_owned(), values, ..given(vec![column]) }
    }
}
