//! The typed tree of a statement: every name is resolved, every type determined, and every cast explicit.
//!
//! The analyser builds the tree, the rewriter and lowering change it, and the planner and the deparser read it.
//! This file has the properties of functions, expressions and queries that decide how they may be planned and stored.

use rupg_types::oid;

use crate::{
    catalog::{self, builtin::OidCache},
    extensions,
    functions::overrides,
    oids::is_user_defined,
};

pub(crate) use crate::catalog::types::builtin_cast;
pub use crate::{
    catalog::{
        Volatility,
        types::{base_type, element_type, is_row_type},
    },
    node::*,
};

/// The properties of a function that the planner needs.
#[derive(Clone, Copy, Debug)]
pub struct Function {
    /// `pg_proc.prosrc`: the name of the C implementation, which identifies the function's semantics. Empty for a
    /// function that a user has written.
    pub body: &'static str,
    /// The function's SQL name (`pg_proc.proname`). Empty for a function that is not built in.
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
    static BUILT_IN: OidCache<Option<Box<Function>>> = OidCache::new();
    let known = BUILT_IN.get(oid, || describe_function(oid).map(Box::new)).and_then(|known| known.as_deref());
    known.copied().or_else(|| describe_function(oid))
}

fn describe_function(oid: u32) -> Option<Function> {
    let row = overrides::function_row(oid)?;
    let builtin = overrides::builtin_row(oid);
    Some(Function {
        body: builtin.map(|row| row.src).or_else(|| extensions::symbol(oid)).unwrap_or_default(),
        name: builtin.map_or("", |row| row.name),
        volatility: row.volatility,
        asks: overrides::needs_session(oid) || (is_user_defined(oid) && !extensions::is_native(oid)),
        strict: row.is_strict,
        leakproof: row.options.is_leakproof,
        cost: row.options.cost.into(),
    })
}

/// Returns the function that an expression's top node calls, also as an operator, an aggregate or a cast.
pub fn called_function(expr: &Expr) -> Option<u32> {
    match &expr.kind {
        ExprKind::Func(call) => Some(call.oid),
        ExprKind::Agg(call) => Some(call.oid),
        ExprKind::Window(call) => Some(call.oid),
        ExprKind::NullIf { equal, .. } | ExprKind::Distinct { equal, .. } => Some(*equal),
        ExprKind::ScalarArrayOp { func, .. } => Some(*func),
        _ => None,
    }
}

/// Returns each function that a statement calls, once.
pub fn called_functions(query: &Query) -> Vec<u32> {
    let mut called = Vec::new();
    visit_exprs(query, &mut |expr| {
        let new = called_function(expr).filter(|function| !called.contains(function));
        called.extend(new);
    });
    called
}

/// The declared type of a function's first argument.
pub fn first_argument_type(function: u32) -> Option<u32> {
    overrides::function_row(function)?.input_types.first().copied()
}

/// Returns the name of the operator that this function implements.
pub fn operator(function: u32) -> Option<&'static str> {
    catalog::builtin::operator_of_function(function).map(|row| row.name)
}

/// Returns whether an ORDER BY operator sorts in descending order, or `None` if it is neither `<` nor `>`.
pub fn descends(operator: u32) -> Option<bool> {
    match catalog::operator(operator)?.name.as_str() {
        "<" => Some(false),
        ">" => Some(true),
        _ => None,
    }
}

/// Returns an expression's volatility, and whether it needs the session.
pub fn behaviour(expr: &Expr) -> (Volatility, bool) {
    let own_properties = match &expr.kind {
        ExprKind::Func(Func { oid, .. })
        | ExprKind::NullIf { equal: oid, .. }
        | ExprKind::Distinct { equal: oid, .. }
        | ExprKind::ScalarArrayOp { func: oid, .. } => {
            function(*oid).map_or((Volatility::Volatile, true), |function| (function.volatility, function.asks))
        }
        ExprKind::SqlValue(_) | ExprKind::CoerceViaIo(..) | ExprKind::JsonExpr(_) | ExprKind::JsonCtor(_) => {
            (Volatility::Stable, false)
        }
        _ => (Volatility::Immutable, false),
    };

    let inner = expr.children().into_iter().map(behaviour);
    inner.fold(own_properties, |(volatility, asks), (other, others)| (volatility.max(other), asks || others))
}

/// Returns whether the expression or one of its subqueries is volatile.
pub fn is_volatile(expr: &Expr) -> bool {
    let volatile_subquery = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::SubLink(link) => gives_others(&link.query).then_some(()),
        _ => None,
    });
    volatile_subquery.is_some() || behaviour(expr).0 == Volatility::Volatile
}

/// Returns whether the query only computes one row of expressions, with no other clause, no subquery and no
/// set-returning call.
pub fn is_select_list(query: &Query) -> bool {
    query.relations.is_empty()
        && query.write.is_none()
        && query.ctes.is_empty()
        && !query.grouping.is_grouped
        && query.windows.is_empty()
        && query.sort.is_empty()
        && query.distinct_clause.keys.is_empty()
        && query.exprs().len() == query.targets.len()
        && !query.has_target_srfs()
        && !query.targets.iter().any(|target| has_subquery(&target.expr))
}

/// Returns whether the query has a volatile expression, so that its rows may differ on each run.
pub fn gives_others(query: &Query) -> bool {
    let mut others = false;
    visit_queries(query, &mut |query| {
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

    let mut is_order_sensitive = false;
    visit_queries(query, &mut |query| {
        is_order_sensitive |= query.limit_clause.count.is_some()
            || query.limit_clause.offset.is_some()
            || query.distinct_clause.is_on
            || !query.windows.is_empty();
        is_order_sensitive |= query.exprs().into_iter().any(|expr| expr.find(0, &mut is_sensitive).is_some());
    });
    is_order_sensitive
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

/// Builds an unnamed result column.
pub fn target(expr: Expr) -> Target {
    Target { name: String::new(), expr, origin: None, junk: false }
}

/// Builds a column of a table or of computed rows.
pub fn column(name: &str, oid: u32, type_mod: i32) -> Column {
    Column { name: name.to_owned(), ty: oid, typmod: type_mod, collation: 0, not_null: false }
}

/// Returns whether the expression contains a subquery.
pub fn has_subquery(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::SubLink(_)).then_some(())).is_some()
}

/// Builds a bare range table entry with these columns. It has no table, subquery or function that produces its rows.
pub fn given(columns: Vec<Column>) -> Relation {
    Relation { columns, ..Relation::default() }
}
