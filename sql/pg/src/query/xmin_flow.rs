//! Follows the values of `xmin` through a statement, to refuse the uses that take them for transaction ids.
//!
//! A value is *tainted* if it is a table's `xmin`, or is computed from one and is no truth value, count or digest. The taint
//! passes through subqueries, views, WITH queries, set operations, and the arguments and results of SQL functions.
//!
//! The host of PL/pgSQL follows it through the variables of a function. A value that *leaves* for a column, a setting or
//! another function cannot be followed. It may leave as an `xid` or a text, which serve to compare versions, but not as a
//! number. An `xid` of unknown origin is tainted, but may just as well be a transaction id, and so has an `age`.

use std::collections::BTreeMap;

use rupg_common::{Error, Result, SqlState};
use rupg_types::oid;

use super::row_versions::{TRANSACTION_FUNCTIONS, XMIN};
use crate::{
    Runtime, StackGuard, Statement,
    catalog::{self, Catalog, TypeKind},
    oids,
    overrides::original_oid,
    parse::parsed::not_yet,
    tree::{self, Expr, ExprKind, Func, Query, Relation, SortGroup, SubLinkKind, Var, Write, WriteKind},
};

/// For each column of a result, or each argument of a call: whether it is tainted.
type Taints = Vec<bool>;

/// The levels of calls that are followed without a session, where nothing reads a table. A new definition is checked
/// that way, and a chain of functions would take quadratic time. Each use of it is followed to the end.
const CHECKED_CALL_LEVELS: usize = 6;

/// The functions whose result has their arguments as parts of a longer text.
const EMBEDDING_FUNCTIONS: [&str; 6] = ["format", "concat", "concat_ws", "textcat", "anytextcat", "textanycat"];

/// The types in which `xmin` may leave. Their order is not that of transactions in PostgreSQL either.
const TOKEN_TYPES: [u32; 10] = [
    oid::XID,
    oid::XID_ARRAY,
    oid::TEXT,
    oid::TEXT_ARRAY,
    oid::VARCHAR,
    oid::BPCHAR,
    oid::BYTEA,
    oid::JSON,
    oid::JSONB,
    oid::BOOL,
];

/// What is known of a value's origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Taint {
    /// It does not come from `xmin`.
    Clean,
    /// It comes from an `xid` that may be `xmin` or a transaction id.
    Unknown,
    /// It comes from a table's `xmin`.
    Xmin,
}

impl Taint {
    /// Returns the taint of a value of which only the type is known.
    pub fn of_type(ty: u32) -> Self {
        if is_xid(ty) { Taint::Unknown } else { Taint::Clean }
    }
}

impl Statement {
    /// Fails with 0A000 if the statement orders values that come from a table's `xmin`, lets one leave as a number,
    /// or reads them and asks for transaction ids to compare them with. Fails with 54001 if its SQL functions nest too
    /// deeply to be called.
    ///
    /// `parameters` has the taints of the first parameters. Returns those of the result's columns, or nothing if the
    /// statement has no value that could be tainted.
    pub fn follow_xmin(&self, runtime: &Runtime<'_>, parameters: &[Taint]) -> Result<Vec<Taint>> {
        let is_in_sql = |oid: &u32| self.catalog.function(*oid).is_some_and(|function| function.language == oids::SQL);
        let mut may_be_tainted = parameters.iter().any(|taint| *taint != Taint::Clean)
            || self.functions.iter().filter(|oid| oids::is_user_defined(**oid)).any(is_in_sql);
        tree::visit_all(&self.query, &mut |_| {}, &mut |expr| may_be_tainted |= is_xid(expr.ty));
        if !may_be_tainted {
            return Ok(Vec::new());
        }

        runtime.activate();
        let mut flow = TaintAnalysis {
            runtime,
            catalog: &*self.catalog,
            call_results: Default::default(),
            call_depth: 0,
            scope: Default::default(),
            has_read_xmin: false,
            has_xmin_parameter: parameters.contains(&Taint::Xmin),
            refusal: None,
            fatal_error: None,
        };
        let result = flow.visit_statement(&self.query, parameters.iter().map(|taint| *taint != Taint::Clean).collect());
        let taint = flow.taint();
        if let Some(error) = flow.fatal_error.or(flow.refusal) {
            return Err(error);
        }

        let returning = self.query.write.as_ref().map_or(Some(&self.query), |write| write.returning.as_deref());
        let columns = returning.into_iter().flat_map(outputs).zip(result);
        Ok(columns
            .map(|(value, is_tainted)| if is_tainted && !is_document(value) { taint } else { Taint::Clean })
            .collect())
    }
}

/// Fails with 0A000 if a value with this taint may not leave, in the type `ty`, for a place where it is not followed.
pub fn check_leaving(taint: Taint, ty: u32) -> Result<()> {
    if taint != Taint::Xmin || TOKEN_TYPES.contains(&tree::base_type(ty)) {
        return Ok(());
    }
    Err(not_yet("storing xmin, or passing it to or from a function, in another type than xid or text")
        .with_hint("xmin has no order. Use the type xid or text for the column, the argument or the result."))
}

fn comparison_error(feature: &str) -> Error {
    not_yet(feature).with_hint("xmin identifies a row version. Compare it only with an earlier value of xmin.")
}

/// The tainted values that the expressions of one statement can read.
#[derive(Default)]
struct TaintScope {
    parameters: Taints,
    /// For each enclosing query, innermost last: the columns of its relations, and whether each has stored rows.
    levels: Vec<Vec<(Taints, bool)>>,
    /// The results of the WITH queries that write, by their number.
    returned_rows: BTreeMap<usize, Taints>,
    /// The work tables of recursive queries, by their number.
    work_tables: BTreeMap<usize, Taints>,
    /// The columns of the subquery whose ANY or ALL test is being visited.
    tested_columns: Taints,
    /// The values of other relations that the clauses of the write being visited read.
    carried_values: Taints,
    has_tainted_value: bool,
}

struct TaintAnalysis<'a> {
    runtime: &'a Runtime<'a>,
    catalog: &'a dyn Catalog,
    /// The results of the functions visited so far, by oid and arguments.
    call_results: BTreeMap<(u32, Taints), Taints>,
    /// The number of calls around the body that is being visited.
    call_depth: usize,
    scope: TaintScope,
    /// Whether the statement reads a table's `xmin`.
    has_read_xmin: bool,
    /// Whether an earlier statement has read one for a parameter.
    has_xmin_parameter: bool,
    /// The error for the first unsupported use.
    refusal: Option<Error>,
    /// The error of a call that was nested too deeply, or was interrupted. No further function is visited after it.
    fatal_error: Option<Error>,
}

fn is_tainted_at(taints: &[bool], at: usize) -> bool {
    taints.get(at) == Some(&true)
}

fn union(one: &[bool], other: &[bool]) -> Taints {
    (0..one.len().max(other.len())).map(|at| is_tainted_at(one, at) || is_tainted_at(other, at)).collect()
}

fn is_named(function: u32, names: &[&str]) -> bool {
    catalog::function(original_oid(function)).is_some_and(|function| names.contains(&function.name.as_str()))
}

fn is_xid(ty: u32) -> bool {
    matches!(ty, oid::XID | oid::XID_ARRAY)
}

fn outputs(query: &Query) -> impl Iterator<Item = &Expr> {
    query.outputs().map(|target| &target.expr)
}

/// Returns whether a value is a message, a JSON document or a row, which is no version even if it contains one.
fn is_document(expr: &Expr) -> bool {
    match &expr.strip_implicit().kind {
        _ if matches!(expr.ty, oid::JSON | oid::JSONB) => true,
        ExprKind::Row(..) => true,
        ExprKind::Func(call) => expr.ty == oid::TEXT && is_named(call.oid, &EMBEDDING_FUNCTIONS),
        _ => false,
    }
}

fn is_age(function: u32) -> bool {
    tree::function(function).is_some_and(|function| function.body == "xid_age")
}

/// Returns the name of the function that `expr` itself calls, if that returns transaction ids.
fn transaction_function(expr: &Expr) -> Option<&'static str> {
    let function = tree::function(tree::called_function(expr)?)?;
    TRANSACTION_FUNCTIONS.contains(&function.body).then_some(function.name)
}

/// Returns whether the analysis cannot see what a function does with its arguments, or where its result comes from.
fn is_opaque(function: u32) -> bool {
    let is_procedural = || catalog::function(function).is_some_and(|row| row.language == oids::PLPGSQL);
    (oids::is_user_defined(function) && is_procedural()) || is_named(function, &["set_config"])
}

/// Returns whether an expression depends on the order of its operands' values.
fn orders_operands(expr: &Expr) -> bool {
    let is_inequality = |function: u32| matches!(tree::operator(function), Some("<" | "<=" | ">" | ">="));
    let is_range = |expr: &Expr| {
        catalog::type_of(expr.ty).is_some_and(|row| matches!(row.kind, TypeKind::Range(_) | TypeKind::Multirange(_)))
    };
    match &expr.kind {
        ExprKind::Func(call) => is_inequality(call.oid) || is_range(expr) || call.args.iter().any(is_range),
        ExprKind::ScalarArrayOp { func, .. } => is_inequality(*func),
        kind => matches!(kind, ExprKind::MinMax { .. }),
    }
}

impl TaintAnalysis<'_> {
    /// Returns the taint of the tainted values that have been visited.
    fn taint(&self) -> Taint {
        if self.has_read_xmin || self.has_xmin_parameter { Taint::Xmin } else { Taint::Unknown }
    }

    /// Notes a refusal if `condition`, which has a tainted operand, compares `xmin` with a transaction id.
    fn reject_transaction_id(&mut self, condition: &Expr) {
        let is_comparison = condition.ty == oid::BOOL && tree::called_function(condition).is_some();
        if is_comparison
            && self.taint() == Taint::Xmin
            && let Some(name) = condition.find(0, &mut |expr, _| transaction_function(expr))
        {
            self.refusal.get_or_insert_with(|| comparison_error(&format!("xmin of a table together with {name}()")));
        }
    }

    fn reject_tainted_order(&mut self, is_tainted: bool) {
        if is_tainted {
            self.refusal.get_or_insert_with(|| comparison_error("the order of xmin"));
        }
    }

    /// Notes a refusal if one of `values` is tainted and may not leave the statement.
    fn reject_leaving<'e>(&mut self, values: impl Iterator<Item = &'e Expr>, taints: &[bool]) {
        for (value, _) in values.zip(taints).filter(|(_, is_tainted)| **is_tainted) {
            if let Err(error) = check_leaving(self.taint(), value.ty) {
                self.refusal.get_or_insert(error);
            }
        }
    }

    fn visit_statement(&mut self, query: &Query, parameters: Taints) -> Taints {
        let outer = std::mem::replace(&mut self.scope, TaintScope { parameters, ..TaintScope::default() });
        let result = self.visit_query(query);
        let mut functions = tree::called_functions(query).into_iter().filter_map(tree::function);
        if std::mem::replace(&mut self.scope, outer).has_tainted_value
            && self.has_read_xmin
            && let Some(function) = functions.find(|function| TRANSACTION_FUNCTIONS.contains(&function.body))
        {
            self.refusal = Some(comparison_error(&format!("xmin of a table together with {}()", function.name)));
        }
        result
    }

    /// Visits a query, and returns its result columns. For a write, those are the columns of RETURNING.
    fn visit_query(&mut self, query: &Query) -> Taints {
        self.scope.levels.push(Vec::new());
        for (number, cte) in query.ctes.iter().filter_map(|cte| Some((cte.write?, cte))) {
            let rows = self.visit_query(&cte.query);
            self.scope.returned_rows.insert(number, rows);
        }
        self.add_relations(query);

        let taints = Vec::from_iter(query.exprs().into_iter().map(|expr| self.visit_expr(expr)));
        let mut keys = query.sort.iter().chain(query.windows.iter().flat_map(|window| &window.order));
        self.reject_tainted_order(keys.any(|key| is_tainted_at(&taints, key.target)));
        self.scope.levels.pop();

        let own_taints = query.targets.iter().zip(taints).filter(|(target, _)| !target.junk).map(|(_, taint)| taint);
        let own_taints = Vec::from_iter(own_taints);
        match &query.write {
            Some(write) => self.visit_write(query, write, &own_taints),
            None => own_taints,
        }
    }

    /// Visits the clauses of a write whose `query` yields columns with `taints`. Returns the columns of RETURNING.
    fn visit_write(&mut self, query: &Query, write: &Write, taints: &[bool]) -> Taints {
        // The columns begin with the row to store, if there is one. The values that the clauses read follow.
        let (stored_count, first_carried) = match write.kind {
            WriteKind::Insert | WriteKind::Update if write.instead => (0, write.width),
            WriteKind::Insert | WriteKind::Update => (write.width, write.width),
            WriteKind::Delete => (0, 0),
            WriteKind::Merge => (0, write.width + 1),
        };
        self.reject_leaving(outputs(query).take(stored_count), taints);

        let carried = taints.get(first_carried..).unwrap_or_default().to_vec();
        let outer = std::mem::replace(&mut self.scope.carried_values, carried);
        let mut returned = Vec::new();
        for clause in write.clauses() {
            let taints = self.visit_query(clause);
            if write.returning.as_deref().is_some_and(|returning| std::ptr::eq(returning, clause)) {
                returned = taints;
            } else {
                self.reject_leaving(outputs(clause), &taints);
            }
        }
        self.scope.carried_values = outer;
        returned
    }

    /// Brings the query's relations into scope. Each input of a set operation stands for the operation's result.
    fn add_relations(&mut self, query: &Query) {
        loop {
            let mut merged = Vec::new();
            for relation in &query.relations {
                let columns = self.relation_taints(relation);
                let is_computed = relation.subquery.is_some()
                    || relation.cte.is_some()
                    || relation.function.is_some()
                    || relation.values.is_some();
                let is_stored = !is_computed && !oids::is_system(relation.oid);
                merged = union(&merged, &columns);
                self.current_level().push((columns, is_stored));
            }

            let Some(op) = &query.set_op else { return };
            // A recursive query is visited again until the taint reaches no further column.
            let work_taints = op.work.map(|work| self.scope.work_tables.entry(work).or_default());
            match work_taints.filter(|work_taints| union(work_taints, &merged) != **work_taints) {
                Some(work_taints) => *work_taints = union(work_taints, &merged),
                None => {
                    for (columns, _) in self.current_level().iter_mut() {
                        columns.clone_from(&merged);
                    }
                    return;
                }
            }
            self.current_level().clear();
        }
    }

    fn current_level(&mut self) -> &mut Vec<(Taints, bool)> {
        self.scope.levels.last_mut().expect("a query is being visited")
    }

    fn relation_taints(&mut self, relation: &Relation) -> Taints {
        if let Some(subquery) = &relation.subquery {
            return self.visit_query(subquery);
        }
        if let Some(cte) = &relation.cte {
            let returned = cte.write.and_then(|number| self.scope.returned_rows.get(&number));
            return returned.or_else(|| self.scope.work_tables.get(&cte.work?)).cloned().unwrap_or_default();
        }

        if relation.oid == 0 && relation.values.is_none() && relation.function.is_none() {
            return self.scope.carried_values.clone();
        }

        let mut columns = Vec::new();
        for row in relation.values.iter().flatten() {
            columns = union(&columns, &Vec::from_iter(row.iter().map(|value| self.visit_expr(value))));
        }
        for (call, width) in relation.function.iter().flat_map(|function| &function.calls) {
            let fields = self.field_taints(call);
            let whole = std::iter::repeat_n(fields.contains(&true), *width);
            let first = columns.len();
            columns.extend(if fields.len() == *width { fields } else { whole.collect() });

            if matches!(&call.kind, ExprKind::Func(call) if is_opaque(call.oid)) {
                for (taint, column) in columns.iter_mut().zip(&relation.columns).skip(first) {
                    *taint |= is_xid(column.ty);
                }
            }
        }
        columns
    }

    /// Visits an expression, and returns whether its value is tainted.
    fn visit_expr(&mut self, expr: &Expr) -> bool {
        let is_tainted = self.field_taints(expr).contains(&true) && expr.ty != oid::BOOL;
        self.scope.has_tainted_value |= is_tainted;
        is_tainted
    }

    /// Visits an expression. Returns one taint for each field of a row whose fields are known, or else a single one.
    fn field_taints(&mut self, expr: &Expr) -> Taints {
        match &expr.kind {
            ExprKind::Var(var) => return self.column_taints(var, expr.ty),
            ExprKind::Param(number) => return vec![is_tainted_at(&self.scope.parameters, number.wrapping_sub(1))],
            ExprKind::SubColumn(at) => return vec![is_tainted_at(&self.scope.tested_columns, *at)],
            ExprKind::FieldSelect(row, at) => {
                let fields = self.field_taints(row);
                let is_stored =
                    is_xid(expr.ty) && (oids::is_user_defined(row.ty) || matches!(row.kind, ExprKind::Param(_)));
                return vec![is_stored || is_tainted_at(&fields, if fields.len() == 1 { 0 } else { *at })];
            }
            ExprKind::SubLink(link) => {
                let columns = self.visit_query(&link.query);
                let at = if let SubLinkKind::Multi { column, .. } = link.kind { column } else { 0 };
                let is_tainted = is_tainted_at(&columns, at);
                let outer = std::mem::replace(&mut self.scope.tested_columns, columns);
                if let Some(test) = &link.test {
                    self.visit_expr(test);
                }
                self.scope.tested_columns = outer;
                return vec![is_tainted];
            }
            ExprKind::Func(call) if let Some(result) = self.visit_sql_function(call) => return result,
            _ => {}
        }

        let operands = Vec::from_iter(expr.children().into_iter().map(|operand| self.visit_expr(operand)));
        let is_tainted = operands.contains(&true);
        self.reject_tainted_order(is_tainted && orders_operands(expr));
        if is_tainted {
            self.reject_transaction_id(expr);
        }

        match &expr.kind {
            ExprKind::Func(call) if is_tainted && is_age(call.oid) => {
                self.reject_tainted_order(self.taint() == Taint::Xmin);
                vec![false]
            }
            ExprKind::Func(call) if is_opaque(call.oid) => {
                self.reject_leaving(call.args.iter(), &operands);
                let mut arguments = call.args.iter().zip(&operands);
                vec![is_xid(expr.ty) || arguments.any(|(argument, is_tainted)| *is_tainted && argument.ty == expr.ty)]
            }
            ExprKind::Func(call) if is_tainted && is_named(call.oid, &["md5", "sha256"]) => vec![false],
            ExprKind::Row(..) | ExprKind::JoinRow(_) => operands,
            ExprKind::Agg(call) => self.aggregate_taints(call.oid, &operands[call.direct.len()..], &call.order),
            ExprKind::Window(call) => self.aggregate_taints(call.oid, &operands, &[]),
            // The operand of a simple CASE only chooses the result.
            ExprKind::Case(case) => vec![operands[usize::from(case.arg.is_some())..].contains(&true)],
            _ => vec![is_tainted],
        }
    }

    fn column_taints(&mut self, var: &Var, ty: u32) -> Taints {
        let level = self.scope.levels.iter().rev().nth(var.levels_up);
        match (level.and_then(|level| level.get(var.relation)), usize::try_from(var.attnum)) {
            (Some((columns, _)), Ok(0)) => columns.clone(),
            (Some((columns, is_stored)), Ok(number)) => {
                vec![is_tainted_at(columns, number - 1) || (*is_stored && is_xid(ty))]
            }
            (Some((_, true)), Err(_)) if var.attnum == XMIN => {
                self.has_read_xmin = true;
                vec![true]
            }
            (Some(_), Err(_)) => vec![false],
            (None, _) => Vec::new(),
        }
    }

    fn aggregate_taints(&mut self, function: u32, arguments: &[bool], order: &[SortGroup]) -> Taints {
        let is_tainted = arguments.contains(&true);
        self.reject_tainted_order(is_tainted && is_named(function, &["min", "max"]));
        self.reject_tainted_order(order.iter().any(|key| is_tainted_at(arguments, key.target)));
        vec![is_tainted && !is_named(function, &["count"])]
    }

    /// Visits the call of an SQL function and its body, and returns the result columns. Returns `None` for any other
    /// function. If the body cannot be analysed, the result is tainted like the arguments.
    fn visit_sql_function(&mut self, call: &Func) -> Option<Taints> {
        let function = self.catalog.function(call.oid).filter(|candidate| candidate.language == oids::SQL)?;
        let arguments = &call.args;
        let taints = Vec::from_iter(arguments.iter().map(|argument| self.visit_expr(argument)));
        let key = (call.oid, taints.clone());
        let mut result = vec![taints.contains(&true)];
        let is_out_of_reach = self.call_depth >= CHECKED_CALL_LEVELS && self.runtime.host().statements().is_none();
        if self.call_results.contains_key(&key)
            || is_out_of_reach
            || self.fatal_error.is_some()
            || !(oids::is_user_defined(call.oid) || result[0])
        {
            return Some(self.call_results.get(&key).cloned().unwrap_or(result));
        }

        let _guard = match StackGuard::enter() {
            Ok(guard) => guard,
            Err(error) => {
                self.fatal_error = Some(error);
                return Some(result);
            }
        };

        // A recursive call finds this entry.
        self.call_results.insert(key.clone(), result.clone());
        let types = Vec::from_iter(arguments.iter().take(function.input_types.len()).map(|argument| argument.ty));
        self.call_depth += 1;
        let body = self.catalog.function_body(&function, &types, self.runtime.session_snapshot);
        // Any other error is raised again when the function runs.
        if let Err(error) = &body
            && [SqlState::OUT_OF_MEMORY, SqlState::QUERY_CANCELED].contains(&error.state())
        {
            self.fatal_error = Some(error.clone());
        }

        for query in body.unwrap_or_default() {
            result = self.visit_statement(&query, taints.clone());
        }
        self.call_depth -= 1;
        self.call_results.insert(key, result.clone());
        Some(result)
    }
}
