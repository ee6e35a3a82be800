//! The analysed tree of a statement, as the planner sees it: every name is resolved, every type determined, and every
//! cast explicit.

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
    compat::wait_policy,
    extensions,
    functions::overrides,
    oids::{is_system, object_of},
    parse::walk::visit,
    query::statement::Statement,
};
pub use crate::{compat::wait_policy::WaitPolicy, parse::walk::clauses as write_clauses};

pub use crate::parse::walk::visit as visit_queries;

/// A pseudo attribute number by which RETURNING reads `merge_action()` from its first relation.
pub const MERGE_ACTION_ATTNUM: i16 = -8;

/// A function's volatility: when it is guaranteed to return the same value for the same arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    /// The result is always the same for the same arguments.
    Immutable,
    /// The result is the same within one statement.
    Stable,
    /// The result may differ on each call, or the function has side effects.
    Volatile,
}

/// The properties of a function that the planner needs.
#[derive(Clone, Copy, Debug)]
pub struct Function {
    /// `pg_proc.prosrc`: the name of the C implementation, which identifies the function's semantics.
    pub body: &'static str,
    /// The function's SQL name (`pg_proc.proname`).
    pub name: &'static str,
    /// Whether the function is immutable, stable or volatile (`pg_proc.provolatile`).
    pub volatility: Volatility,
    /// True if the function can run only in a session ([`crate::Host`]), because it uses session state or is
    /// user-defined.
    pub asks: bool,
    /// True if the function returns NULL whenever an argument is NULL (`pg_proc.proisstrict`).
    pub strict: bool,
    /// True if the function reveals nothing about its arguments except through its result (`pg_proc.proleakproof`).
    pub leakproof: bool,
    /// `pg_proc.procost`, in units of one simple operator.
    pub cost: f64,
}

/// Returns the properties of a function, given the oid that an analysed tree has for it.
pub fn function(oid: u32) -> Option<Function> {
    let row = builtin::proc_by_oid(overrides::original_oid(oid)).or_else(|| builtin::proc_by_oid(oid))?;
    let volatility = match row.volatile {
        b'i' => Volatility::Immutable,
        b's' => Volatility::Stable,
        _ => Volatility::Volatile,
    };
    let asks = overrides::needs_session(oid) || (object_of(oid).is_some() && !extensions::is_native(oid));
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

/// Returns whether a built-in assignment cast converts the type `from` to the type `to`.
pub fn is_assignable(from: u32, to: u32) -> bool {
    rupg_analyze::can_coerce(&[from], &[to], rupg_analyze::Context::Assignment)
}

/// The declared type of a function's first argument.
pub fn first_argument_type(function: u32) -> Option<u32> {
    builtin::proc_by_oid(function)?.argtypes.first().copied()
}

/// Returns the name of the operator that this function implements.
pub fn operator(function: u32) -> Option<&'static str> {
    builtin::operators().iter().find(|row| row.code == function).map(|row| row.name)
}

/// Returns whether an ORDER BY operator sorts in descending order, or `None` if it is neither `<` nor `>`.
pub fn descends(operator: u32) -> Option<bool> {
    match builtin::operator_by_oid(operator)?.name {
        "<" => Some(false),
        ">" => Some(true),
        _ => None,
    }
}

/// Returns the base type of a domain, or the type itself.
pub fn base_type(oid: u32) -> u32 {
    rupg_func::base_type(oid)
}

/// Returns an expression's volatility, and whether it needs the session.
pub fn behaviour(expr: &Expr) -> (Volatility, bool) {
    let own_properties = match &expr.kind {
        ExprKind::Func(call) => {
            function(call.oid).map_or((Volatility::Volatile, true), |function| (function.volatility, function.asks))
        }
        ExprKind::SqlValue(_) | ExprKind::CoerceViaIo(..) | ExprKind::JsonExpr(_) | ExprKind::JsonCtor(_) => {
            (Volatility::Stable, false)
        }
        _ => (Volatility::Immutable, false),
    };
    let inner = expr.children().into_iter().map(behaviour);
    inner.fold(own_properties, |(volatility, asks), (other, others)| (volatility.max(other), asks || others))
}

/// Returns the volatility of the default arguments that an expression's calls of user-defined functions get.
pub fn default_argument_volatility(expr: &Expr) -> Volatility {
    let mut greatest = Volatility::Immutable;
    if let ExprKind::Func(call) = &expr.kind
        && object_of(call.oid).is_some()
        && let Ok(arguments) = rupg_analyze::expand_arguments(call)
        && arguments.len() > call.args.len()
    {
        let defaults = arguments.iter().filter(|argument| !call.args.contains(argument));
        greatest = defaults.map(|argument| behaviour(argument).0).fold(greatest, Ord::max);
    }
    expr.children().into_iter().map(default_argument_volatility).fold(greatest, Ord::max)
}

impl Statement {
    /// Makes the statement's user-defined functions visible to [`function`] on this thread again. They are held in a
    /// thread-local registry, which parsing or formatting a value may have overwritten.
    pub fn recall_functions(&self) {
        crate::catalog::types::install_catalog_types(&self.names);
    }

    /// Returns whether the statement's rows depend only on its parameters and its snapshot, and computing them has no
    /// effect. It then makes no difference when they are computed.
    pub fn is_function_of_snapshot(&self) -> bool {
        let mut is_pure = !self.is_mutable()
            && !self.calls_users()
            && !self.locks_rows()
            && !self.relations().into_iter().any(is_system);
        let mut reads_session = |expr: &Expr, _| {
            matches!(
                expr.kind,
                ExprKind::SqlValue(_)
                    | ExprKind::CoerceViaIo(..)
                    | ExprKind::CoerceToDomain(..)
                    | ExprKind::JsonExpr(_)
                    | ExprKind::JsonCtor(_)
            )
            .then_some(())
        };
        visit(self.query(), &mut |query| {
            is_pure = is_pure
                && query.write.is_none()
                && query.exprs().into_iter().all(|expr| expr.find(0, &mut reads_session).is_none());
        });
        is_pure
    }
}

/// Returns whether the expression or one of its subqueries is volatile.
pub fn is_volatile(expr: &Expr) -> bool {
    let others = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::SubLink(link) => gives_others(&link.query).then_some(()),
        _ => None,
    });
    others.is_some() || behaviour(expr).0 == Volatility::Volatile
}

/// Returns whether the query only computes one row of expressions, with no other clause, no subquery and no
/// set-returning call.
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

/// Returns whether the query has a volatile expression, so that its rows may differ on each run.
pub fn gives_others(query: &Query) -> bool {
    let mut others = false;
    visit(query, &mut |query| {
        others |= query.exprs().into_iter().any(|expr| behaviour(expr).0 == Volatility::Volatile);
    });
    others
}

/// Returns whether a query's result may depend on the order of its input rows.
pub fn depends_on_order(query: &Query) -> bool {
    let mut is_sensitive = |expr: &Expr, _| {
        let ExprKind::Agg(call) = &expr.kind else { return None };
        match function(call.oid).map(|function| function.name) {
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

/// The strength of a locking clause, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockStrength {
    /// FOR KEY SHARE.
    KeyShare,
    /// FOR SHARE.
    Share,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR UPDATE.
    Update,
}

/// Converts the parser's lock strength, ignoring the wait policy encoded in it.
pub(crate) fn lock_strength(clause_strength: LockClauseStrength) -> LockStrength {
    match wait_policy::unpack_row_mark(clause_strength).0 {
        LockClauseStrength::LCS_FORKEYSHARE => LockStrength::KeyShare,
        LockClauseStrength::LCS_FORSHARE => LockStrength::Share,
        LockClauseStrength::LCS_FORNOKEYUPDATE => LockStrength::NoKeyUpdate,
        _ => LockStrength::Update,
    }
}

/// Returns the query's row marks: the position of each locked relation, with its lock strength and wait policy.
pub fn marks(query: &Query) -> impl Iterator<Item = (usize, LockStrength, WaitPolicy)> {
    query
        .row_marks
        .iter()
        .map(|mark| (mark.relation, lock_strength(mark.strength), wait_policy::unpack_row_mark(mark.strength).1))
}

/// Returns whether the query is correlated, that is, reads columns of an enclosing query.
pub fn reads_outer(query: &Query) -> bool {
    query.all_exprs(0).into_iter().any(|(expr, depth)| {
        let outer = expr.find(depth, &mut |expr, depth| match &expr.kind {
            ExprKind::Var(var) if var.levels_up > depth => Some(()),
            _ => None,
        });
        outer.is_some()
    })
}

/// Returns the oid of the table or view whose rows a relation has, also for a transition table. It is 0 for computed
/// rows.
pub fn row_table(relation: &Relation) -> u32 {
    let transition = relation.cte.as_ref().filter(|reference| reference.transition);
    transition.and_then(|reference| *reference.origins.first()?).map_or(relation.oid, |(table, _)| table)
}

/// Returns whether one of the casts that the analyser has put around an expression is not IMMUTABLE.
pub fn has_mutable_implicit_cast(expr: &Expr) -> bool {
    let is_mutable = |oid: u32| function(oid).is_some_and(|function| function.volatility != Volatility::Immutable);
    match &expr.kind {
        ExprKind::Func(call) if call.form == FuncForm::ImplicitCast => {
            is_mutable(call.oid) || call.args.first().is_some_and(has_mutable_implicit_cast)
        }
        ExprKind::CoerceViaIo(operand, CastForm::Implicit) => {
            builtin::type_by_oid(base_type(operand.ty)).is_some_and(|row| is_mutable(row.output))
                || has_mutable_implicit_cast(operand)
        }
        ExprKind::Relabel(operand, CastForm::Implicit) | ExprKind::CoerceToDomain(operand, CastForm::Implicit) => {
            has_mutable_implicit_cast(operand)
        }
        ExprKind::ArrayCoerce { arg, element, form: CastForm::Implicit } => {
            has_mutable_implicit_cast(element) || has_mutable_implicit_cast(arg)
        }
        _ => false,
    }
}

/// Builds an unnamed result column.
pub fn target(expr: Expr) -> Target {
    Target { name: String::new(), expr, origin: None, junk: false }
}

/// Builds a column of a table or of computed rows.
pub fn column(name: &str, oid: u32, type_mod: i32) -> Column {
    Column { name: name.to_owned(), ty: oid, typmod: type_mod, not_null: false }
}

/// Builds a bare range table entry with these columns. It has no table, subquery or function that produces its rows.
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

/// Returns whether the expression contains a subquery.
pub fn has_subquery(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::SubLink(_)).then_some(())).is_some()
}

/// Makes `query` read rows that the executor hands to it, instead of scanning `table`. To that end, the query is
/// wrapped as the RETURNING clause of a dummy DELETE, which never runs.
pub(crate) fn read_supplied_rows(query: Query, table: u32) -> Query {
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

/// Builds a materialised WITH query. If it modifies data, `write` is its position among the statement's data-modifying
/// WITH queries.
pub(crate) fn materialized_cte(name: &str, query: Query, write: Option<usize>) -> Cte {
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

/// A dummy relation by which the planner recognises row security conditions. A table `t` that has policies is rewritten
/// to `t JOIN gate ON <policies of t>`. The gate has exactly one row, so the join only filters `t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecurityGate;

impl SecurityGate {
    /// The name of the dummy relation. It contains a NUL, so no statement can refer to it.
    const NAME: &str = "\0policies";

    /// If the FROM item is a `SecurityGate` (the dummy relation that marks row security conditions), returns its index
    /// in `relations`.
    pub fn of(item: &FromItem, relations: &[Relation]) -> Option<(usize, SecurityGate)> {
        let FromItem::Relation(at) = item else { return None };
        (relations[*at].name == SecurityGate::NAME).then_some((*at, SecurityGate))
    }

    pub(crate) fn relation() -> Relation {
        let column = Column { name: String::new(), ty: oid::BOOL, typmod: -1, not_null: false };
        let values = Some(vec![vec![Expr::new(ExprKind::Const(Value::Bool(false)), column.ty)]]);
        Relation { name: SecurityGate::NAME.to_owned(), values, ..given(vec![column]) }
    }
}
