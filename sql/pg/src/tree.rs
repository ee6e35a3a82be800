//! An analysed statement as a tree, for a planner of its own: every name is resolved, every type decided, every cast written out.

use rupg_analyze::{Write, WriteKind};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::LockClauseStrength;
use rupg_types::{Value, oid};

pub use rupg_analyze::{
    Aggref, BoolOp, BoolTest, Case, CastForm, Column, Cte, CteRef, Expr, ExprKind, Frame, FrameBound, FrameExclusion,
    FrameMode, FromFunction, FromItem, Func, FuncForm, Join, JoinKind, JoinRow, MatchKind, MergeCommand, NullTreatment,
    Query, Relation, SetKind, SetOp, SetTree, SortGroup, SubLink, SubLinkKind, TableSample, Target, Var, WindowClause,
    WindowFunc, Write as WriteClause, expand_grouping_sets,
};

use crate::{
    compat::wait_policy, extensions, functions::own, oids::object_of, parse::walk::visit, query::statement::Statement,
};
pub use crate::{compat::wait_policy::WaitPolicy, parse::walk::clauses as write_clauses};

pub use crate::parse::walk::visit as visit_queries;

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
    /// `pg_proc.proisstrict`
    pub strict: bool,
    /// `pg_proc.proleakproof`
    pub leakproof: bool,
    /// `pg_proc.procost`, in units of one simple operator.
    pub cost: f64,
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
    Some(Function {
        body: row.src,
        name: row.name,
        volatility,
        asks,
        strict: row.strict,
        leakproof: row.leakproof,
        cost: row.cost.into(),
    })
}

/// The declared type of a function's first argument.
pub fn first_argument_type(function: u32) -> Option<u32> {
    builtin::proc_by_oid(function)?.argtypes.first().copied()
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

impl Statement {
    /// Makes the statement's functions known to [`function`] on this thread. Reading or writing a value makes the thread forget them.
    pub fn recall_functions(&self) {
        crate::catalog::types::use_names(&self.names);
    }
}

/// It gives another value each time, or a subquery of it does.
pub fn is_volatile(expr: &Expr) -> bool {
    let others = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::SubLink(link) => gives_others(&link.query).then_some(()),
        _ => None,
    });
    others.is_some() || behaviour(expr).0 == Volatility::Volatile
}

/// The query only computes one row of expressions: it has no other clause, no subquery and no set-returning call.
pub(crate) fn is_select_list(query: &Query) -> bool {
    query.relations.is_empty()
        && query.write.is_none()
        && query.ctes.is_empty()
        && !query.grouped
        && query.windows.is_empty()
        && query.sort.is_empty()
        && query.distinct.is_empty()
        && query.exprs().len() == query.targets.len()
        && !query.has_target_srfs()
        && !query.targets.iter().any(|target| has_subquery(&target.expr))
}

/// It gives other rows each time it runs.
pub fn gives_others(query: &Query) -> bool {
    let mut others = false;
    visit(query, &mut |query| {
        others |= query.exprs().into_iter().any(|expr| behaviour(expr).0 == Volatility::Volatile);
    });
    others
}

/// The rows of a query may depend on the order in which its input arrives.
pub fn depends_on_order(query: &Query) -> bool {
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

/// A column of a result that has no name.
pub fn target(expr: Expr) -> Target {
    Target { name: String::new(), expr, origin: None, junk: false }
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

/// `pg_attribute.attnum` of `xmin`.
pub(crate) const XMIN: i16 = -2;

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

/// A write of `table` without rows, whose RETURNING is `query`.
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
pub struct Gate;

impl Gate {
    /// No statement can say this name.
    const NAME: &str = "\0policies";

    /// The gate that an item of FROM is, with its place among `relations`.
    pub fn of(item: &FromItem, relations: &[Relation]) -> Option<(usize, Gate)> {
        let FromItem::Relation(at) = item else { return None };
        (relations[*at].name == Gate::NAME).then_some((*at, Gate))
    }

    pub(crate) fn relation() -> Relation {
        let column = Column { name: String::new(), ty: oid::BOOL, typmod: -1, not_null: false };
        let values = Some(vec![vec![Expr::new(ExprKind::Const(Value::Bool(false)), column.ty)]]);
        Relation { name: Gate::NAME.to_owned(), values, ..given(vec![column]) }
    }
}
