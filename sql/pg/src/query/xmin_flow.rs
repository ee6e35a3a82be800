//! Follows the values of `xmin` through a statement, to refuse the uses that take them for transaction ids.
//!
//! A value is *tainted* if it is a table's `xmin`, or is computed from one and is no truth value or count. The taint
//! passes through subqueries, views, WITH queries, set operations, and the arguments and results of SQL functions. It
//! ends where a value is stored in a table or in a variable of PL/pgSQL.

use std::collections::BTreeMap;

use rupg_common::{Error, Result};
use rupg_types::oid;

use super::row_versions::{TRANSACTION_FUNCTIONS, XMIN};
use crate::{
    Runtime, StackGuard, Statement,
    catalog::{self, Catalog, TypeKind},
    oids,
    parse::parsed::not_yet,
    tree::{self, Expr, ExprKind, Func, Query, Relation, SortGroup, SubLinkKind, Var, write_clauses},
};

/// For each column of a result, or each argument of a call: whether it is tainted.
type Taints = Vec<bool>;

impl Statement {
    /// Fails with 0A000 if the statement orders values that come from a table's `xmin`, or reads them and asks for
    /// transaction ids to compare them with. Fails with 54001 if its SQL functions nest too deeply to be called.
    pub fn check_xmin_uses(&self, runtime: &Runtime<'_>) -> Result<()> {
        let is_in_sql = |oid: &u32| self.catalog.function(*oid).is_some_and(|function| function.language == oids::SQL);
        if !self.functions.iter().filter(|oid| oids::is_user_defined(**oid)).any(is_in_sql) && !self.reads_xmin() {
            return Ok(());
        }

        runtime.activate();
        let mut flow = TaintAnalysis {
            runtime,
            catalog: &*self.catalog,
            call_results: Default::default(),
            scope: Default::default(),
            unsupported_use: None,
            stack_error: None,
        };
        flow.visit_statement(&self.query, Vec::new());
        if let Some(error) = flow.stack_error {
            return Err(error);
        }

        let hint = "xmin identifies a row version. Compare it only with an earlier value of xmin.";
        flow.unsupported_use.map_or(Ok(()), |feature| Err(not_yet(&feature).with_hint(hint)))
    }
}

/// The tainted values that the expressions of one statement can read.
#[derive(Default)]
struct TaintScope {
    parameters: Taints,
    /// For each enclosing query, innermost last: the columns of its relations, and whether each is a user's table.
    levels: Vec<Vec<(Taints, bool)>>,
    /// The results of the WITH queries that write, by their number.
    returned_rows: BTreeMap<usize, Taints>,
    /// The work tables of recursive queries, by their number.
    work_tables: BTreeMap<usize, Taints>,
    /// The columns of the subquery whose ANY or ALL test is being visited.
    tested_columns: Taints,
    has_tainted_value: bool,
}

struct TaintAnalysis<'a> {
    runtime: &'a Runtime<'a>,
    catalog: &'a dyn Catalog,
    /// The results of the functions visited so far, by oid and arguments.
    call_results: BTreeMap<(u32, Taints), Taints>,
    scope: TaintScope,
    /// The name of the unsupported feature, once one is found.
    unsupported_use: Option<String>,
    /// The error of a call that was nested too deeply. No further function is visited after it.
    stack_error: Option<Error>,
}

fn is_tainted_at(taints: &[bool], at: usize) -> bool {
    taints.get(at) == Some(&true)
}

fn union(one: &[bool], other: &[bool]) -> Taints {
    (0..one.len().max(other.len())).map(|at| is_tainted_at(one, at) || is_tainted_at(other, at)).collect()
}

fn is_named(function: u32, names: &[&str]) -> bool {
    catalog::function(function).is_some_and(|function| names.contains(&function.name.as_str()))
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
    fn reject_tainted_order(&mut self, is_tainted: bool) {
        if is_tainted {
            self.unsupported_use.get_or_insert_with(|| "the order of xmin".to_owned());
        }
    }

    fn visit_statement(&mut self, query: &Query, parameters: Taints) -> Taints {
        let outer = std::mem::replace(&mut self.scope, TaintScope { parameters, ..TaintScope::default() });
        let result = self.visit_query(query);
        let mut functions = tree::called_functions(query).into_iter().filter_map(tree::function);
        if std::mem::replace(&mut self.scope, outer).has_tainted_value
            && let Some(function) = functions.find(|function| TRANSACTION_FUNCTIONS.contains(&function.body))
        {
            self.unsupported_use = Some(format!("xmin of a table together with {}()", function.name));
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

        // RETURNING is the first clause.
        let parts = Vec::from_iter(write_clauses(query).map(|clause| self.visit_query(clause)));
        let own_taints =
            || query.targets.iter().zip(taints).filter(|(target, _)| !target.junk).map(|(_, taint)| taint).collect();
        parts.into_iter().next().unwrap_or_else(own_taints)
    }

    /// Brings the query's relations into scope. Each input of a set operation stands for the operation's result.
    fn add_relations(&mut self, query: &Query) {
        loop {
            let mut merged = Vec::new();
            for relation in &query.relations {
                let columns = self.relation_taints(relation);
                let is_table = relation.subquery.is_none() && relation.oid != 0 && !oids::is_system(relation.oid);
                merged = union(&merged, &columns);
                self.current_level().push((columns, is_table));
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

        let mut columns = Vec::new();
        for row in relation.values.iter().flatten() {
            columns = union(&columns, &Vec::from_iter(row.iter().map(|value| self.visit_expr(value))));
        }
        for (call, width) in relation.function.iter().flat_map(|function| &function.calls) {
            let fields = self.field_taints(call);
            let whole = std::iter::repeat_n(fields.contains(&true), *width);
            columns.extend(if fields.len() == *width { fields } else { whole.collect() });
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
            ExprKind::Var(var) => return self.column_taints(var),
            ExprKind::Param(number) => return vec![is_tainted_at(&self.scope.parameters, number.wrapping_sub(1))],
            ExprKind::SubColumn(at) => return vec![is_tainted_at(&self.scope.tested_columns, *at)],
            ExprKind::FieldSelect(row, at) => {
                let fields = self.field_taints(row);
                return vec![is_tainted_at(&fields, if fields.len() == 1 { 0 } else { *at })];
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

        match &expr.kind {
            ExprKind::Row(..) | ExprKind::JoinRow(_) => operands,
            ExprKind::Agg(call) => self.aggregate_taints(call.oid, &operands[call.direct.len()..], &call.order),
            ExprKind::Window(call) => self.aggregate_taints(call.oid, &operands, &[]),
            // The operand of a simple CASE only chooses the result.
            ExprKind::Case(case) => vec![operands[usize::from(case.arg.is_some())..].contains(&true)],
            _ => vec![is_tainted],
        }
    }

    fn column_taints(&self, var: &Var) -> Taints {
        let level = self.scope.levels.iter().rev().nth(var.levels_up);
        match (level.and_then(|level| level.get(var.relation)), usize::try_from(var.attnum)) {
            (Some((columns, _)), Ok(0)) => columns.clone(),
            (Some((columns, _)), Ok(number)) => vec![is_tainted_at(columns, number - 1)],
            (Some((_, is_table)), Err(_)) => vec![*is_table && var.attnum == XMIN],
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
        if self.call_results.contains_key(&key)
            || self.stack_error.is_some()
            || !(oids::is_user_defined(call.oid) || result[0])
        {
            return Some(self.call_results.get(&key).cloned().unwrap_or(result));
        }

        let _guard = match StackGuard::enter() {
            Ok(guard) => guard,
            Err(error) => {
                self.stack_error = Some(error);
                return Some(result);
            }
        };

        // A recursive call finds this entry.
        self.call_results.insert(key.clone(), result.clone());
        let types = Vec::from_iter(arguments.iter().take(function.input_types.len()).map(|argument| argument.ty));
        for query in self.catalog.function_body(&function, &types, self.runtime.session_snapshot).unwrap_or_default() {
            result = self.visit_statement(&query, taints.clone());
        }
        self.call_results.insert(key, result.clone());
        Some(result)
    }
}
