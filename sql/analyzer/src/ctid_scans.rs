//! The statements by which tools copy or change a table in parts. They take `ctid` for a row's position in a file, so
//! their comparisons, and the texts that they take apart, get the meaning that [`pg::row_locator`] describes.
//!
//! A statement that updates or deletes gets 0A000 for both instead. It cannot be told from one that stands alone, and
//! means only the few rows of some pages.

use pg::{
    Result, WriteKind, oid, oids, row_locator,
    tree::{self, BoolOp, Expr, ExprKind, Query, Relation, SortGroup, Target},
};

/// `pg_attribute.attnum` of `ctid`.
const CTID: i16 = -1;
/// The `pg_proc.oid` of `tidgt`.
const TID_GT: u32 = 2790;
/// The `pg_proc.oid` of `tidlt`.
const TID_LT: u32 = 2791;
/// The `pg_proc.oid` of `tidge`.
const TID_GE: u32 = 2792;
/// The `pg_proc.oid` of `tidle`.
const TID_LE: u32 = 2793;
const TID_INEQUALITIES: [u32; 4] = [TID_GT, TID_LT, TID_GE, TID_LE];
/// The `pg_proc.oid` of `tideq`.
const TID_EQ: u32 = 1292;
/// The `pg_proc.oid` of `tideq` and `tidne`.
const TID_EQUALITIES: [u32; 2] = [TID_EQ, 1265];
/// An ascending sort key of the type `tid`, with the oids of `<`, `tidlt` and `tideq`.
const TID_ORDER: SortGroup =
    SortGroup { target: 0, operator: 2799, sort: TID_LT, equal: TID_EQ, nulls_first: false, hashable: true };
/// The beginnings of the names of the built-in functions that take their first argument apart.
const PARSERS: [&str; 16] = [
    "btrim",
    "left",
    "ltrim",
    "overlay",
    "point",
    "position",
    "regexp_",
    "replace",
    "right",
    "rtrim",
    "split_part",
    "starts_with",
    "string_to_",
    "strpos",
    "substr",
    "translate",
];
/// The operators that match their first operand with a pattern.
const MATCHERS: [&str; 8] = ["~", "~*", "!~", "!~*", "~~", "~~*", "!~~", "!~~*"];

fn is_ctid(expr: &Expr) -> bool {
    expr.ty == oid::TID && matches!(&expr.kind, ExprKind::Var(var) if var.attnum == CTID)
}

fn changes_rows(query: &Query) -> bool {
    query.write.as_ref().is_some_and(|write| write.kind != WriteKind::Insert)
}

/// Rewrites a statement that has values of the type `tid`. Fails with 0A000 if it changes rows, and takes a `ctid` apart.
pub(super) fn adapt_to_locators(statement: &mut Query) -> Result<()> {
    let mut reads_ctid = false;
    let mut seeks_ctid = false;
    let mut has_bounds = false;
    let mut has_change = false;
    tree::visit_all(statement, &mut |query| has_change |= changes_rows(query), &mut |expr| {
        let function = tree::called_function(expr).unwrap_or_default();
        reads_ctid |= is_ctid(expr);
        seeks_ctid |= TID_EQUALITIES.contains(&function) && expr.children().into_iter().any(is_ctid);
        has_bounds |= TID_INEQUALITIES.contains(&function);
    });

    // Without bounds, a `tid` that is made from a text can only be meant to name a row, wherever it stands.
    let refuses_pages = reads_ctid && has_change;
    let guards_made_values = refuses_pages || (seeks_ctid && !has_bounds);
    let rewriter = Rewriter { reads_ctid, refuses_pages, guards_made_values };
    tree::try_visit_queries_mut(statement, &mut |query| -> Result<()> {
        add_batch_order(query);
        let tid_columns = Vec::from_iter(query.relations.iter().map(columns_with_tid));
        query.exprs_mut().into_iter().try_for_each(|expr| rewriter.rewrite(expr, &tid_columns))?;
        add_range_tests(query);
        Ok(())
    })?;
    add_ctid_order(statement);
    Ok(())
}

/// Returns for each column of a subquery whether it is computed from a `tid`. Returns nothing for other relations.
fn columns_with_tid(relation: &Relation) -> Vec<bool> {
    let Some(subquery) = &relation.subquery else { return Vec::new() };
    let tid_columns = Vec::from_iter(subquery.relations.iter().map(columns_with_tid));
    subquery.outputs().map(|target| has_tid(&target.expr, &tid_columns)).collect()
}

/// Returns whether `expr` is a `tid`, or a function or a cast of one. `tid_columns` has the [`columns_with_tid`] of its
/// query's relations.
fn has_tid(expr: &Expr, tid_columns: &[Vec<bool>]) -> bool {
    match &expr.kind {
        _ if expr.ty == oid::TID => true,
        ExprKind::Var(var) if var.levels_up == 0 => {
            let at = usize::try_from(var.attnum - 1).ok();
            at.and_then(|at| tid_columns.get(var.relation)?.get(at)) == Some(&true)
        }
        ExprKind::Func(_) | ExprKind::CoerceViaIo(..) | ExprKind::Relabel(..) => {
            expr.children().into_iter().any(|operand| has_tid(operand, tid_columns))
        }
        _ => false,
    }
}

/// Returns the text that `expr` takes apart, if it does.
fn parsed_text(expr: &mut Expr) -> Option<&mut Expr> {
    let is_parser = |function: u32| {
        let name = tree::function(function).map_or("", |function| function.name);
        PARSERS.iter().any(|prefix| name.starts_with(prefix))
            || tree::operator(function).is_some_and(|operator| MATCHERS.contains(&operator))
    };
    let operand = match &mut expr.kind {
        ExprKind::CoerceViaIo(operand, _) if expr.ty == oid::POINT => &mut **operand,
        ExprKind::Func(call) if is_parser(call.oid) => call.args.first_mut()?,
        _ => return None,
    };
    matches!(operand.ty, oid::TEXT | oid::VARCHAR).then_some(operand)
}

struct Rewriter {
    /// Whether the statement reads a table's `ctid`. If not, a column of the type `tid` keeps its operators, and so
    /// its indexes.
    reads_ctid: bool,
    /// Whether a place is an error also as a bound, and so is taking a `tid` apart.
    refuses_pages: bool,
    /// Whether each constant `tid`, and each that is read from a text, must be a locator.
    guards_made_values: bool,
}

impl Rewriter {
    /// Rewrites the nodes of `expr` outside subqueries.
    fn rewrite(&self, expr: &mut Expr, tid_columns: &[Vec<bool>]) -> Result<()> {
        // The comparisons of the fields of rows must stay operators.
        if let ExprKind::RowCompare(rows) = &mut expr.kind {
            for field in &mut rows.ops {
                field.children_mut().into_iter().try_for_each(|operand| self.rewrite(operand, tid_columns))?;
                self.guard_operands(field);
            }
            return Ok(());
        }

        expr.children_mut().into_iter().try_for_each(|operand| self.rewrite(operand, tid_columns))?;
        if let Some(text) = parsed_text(expr).filter(|text| has_tid(text, tid_columns)) {
            if self.refuses_pages {
                return Err(row_locator::guard_error());
            }
            *text = row_locator::on_first_page(text.take());
        }

        match &mut expr.kind {
            ExprKind::Const(_) | ExprKind::CoerceViaIo(..) if expr.ty == oid::TID && self.guards_made_values => {
                *expr = row_locator::guarded(expr.take());
            }
            ExprKind::Func(call) if TID_INEQUALITIES.contains(&call.oid) => {
                let or_equal = matches!(call.oid, TID_LE | TID_GE);
                let is_ascending = matches!(call.oid, TID_LT | TID_LE);
                if let [left, right] = &mut call.args[..]
                    && self.may_compare_with_place([&*left, &*right])
                {
                    let (first, second) = if is_ascending { (left, right) } else { (right, left) };
                    *expr = row_locator::comparison(self.bound(first.take()), self.bound(second.take()), or_equal);
                }
            }
            _ => self.guard_operands(expr),
        }
        Ok(())
    }

    fn bound(&self, operand: Expr) -> Expr {
        if self.refuses_pages && !is_ctid(&operand) { row_locator::guarded(operand) } else { operand }
    }

    /// Returns whether one of two values of the type `tid` may be a locator while the other is a place.
    fn may_compare_with_place(&self, operands: [&Expr; 2]) -> bool {
        !operands.into_iter().all(is_ctid)
            && operands.iter().any(|operand| operand.as_const().is_none())
            && (self.reads_ctid || operands.iter().all(|operand| operand.as_var().is_none()))
    }

    /// If `expr` compares a column of the type `tid` with other values, makes it fail for those that are places.
    fn guard_operands(&self, expr: &mut Expr) {
        let (function, operands) = match &mut expr.kind {
            ExprKind::Func(call) => (call.oid, &mut call.args),
            ExprKind::ScalarArrayOp { func, args, .. } | ExprKind::Distinct { equal: func, args, .. } => (*func, args),
            _ => return,
        };
        let compares_tids = TID_EQUALITIES.contains(&function) || TID_INEQUALITIES.contains(&function);
        if !(self.reads_ctid && compares_tids && operands.iter().any(|operand| operand.as_var().is_some())) {
            return;
        }

        // An equality of columns stays as it is, so that the planner finds the rows by key.
        let needs_guard = |operand: &&mut Expr| !matches!(operand.kind, ExprKind::Var(_) | ExprKind::SubColumn(_));
        for operand in operands.iter_mut().filter(needs_guard) {
            *operand = row_locator::guarded(operand.take());
        }
    }
}

/// Adds to WHERE, for each of its variable bounds on `ctid`, the test whether any row can satisfy it. That test does not
/// read the table, so of a walk's ranges only the first costs a scan. The planner decides constant bounds.
fn add_range_tests(query: &mut Query) {
    fn collect(condition: &Expr, tests: &mut Vec<Expr>) {
        if let ExprKind::Bool(BoolOp::And, parts) = &condition.kind {
            parts.iter().for_each(|part| collect(part, tests));
        }

        let Some((first, second, or_equal)) = row_locator::as_comparison(condition) else { return };
        let is_bound = |expr: &Expr| expr.as_const().is_none() && !tree::has_subquery(expr) && !tree::is_volatile(expr);
        let locator = |value| Expr::new(ExprKind::Const(value), oid::TID);
        if is_ctid(first) && is_bound(second) {
            tests.push(row_locator::comparison(locator(row_locator::LEAST), second.clone(), or_equal));
        } else if is_ctid(second) && is_bound(first) {
            tests.push(row_locator::comparison(first.clone(), locator(row_locator::GREATEST), or_equal));
        }
    }

    let mut conditions = Vec::new();
    query.filter.iter().for_each(|filter| collect(filter, &mut conditions));
    conditions.extend(query.filter.take());
    query.filter = Expr::connect(BoolOp::And, conditions);
}

/// Adds `ORDER BY ctid` to a plain scan of one table that returns `ctid` or its text. PostgreSQL's scan has that order,
/// and tools resume an interrupted copy after the last `ctid` that they have received.
fn add_ctid_order(query: &mut Query) {
    if !is_plain_scan(query) || query.limit_clause.count.is_some() || !query.row_marks.is_empty() {
        return;
    }

    let returned = query.targets.iter().find_map(|target| match &target.expr.kind {
        ExprKind::CoerceViaIo(value, _) => is_ctid(value).then(|| Expr::clone(value)),
        _ => is_ctid(&target.expr).then(|| target.expr.clone()),
    });
    if let Some(ctid) = returned {
        sort_by(query, ctid);
    }
}

/// Adds `ORDER BY ctid` to a scan like `WHERE ctid > last LIMIT n`. The next batch begins behind this one's greatest
/// `ctid`, so it would skip the rows that another order has left out.
fn add_batch_order(query: &mut Query) {
    if is_plain_scan(query)
        && query.limit_clause.count.is_some()
        && let Some(ctid) = query.filter.as_ref().and_then(bounded_from_below).cloned()
    {
        sort_by(query, ctid);
    }
}

/// Returns the `ctid` of the query's own table, if `condition` may give that a lower bound.
fn bounded_from_below(condition: &Expr) -> Option<&Expr> {
    let greater = match &condition.kind {
        ExprKind::Bool(BoolOp::And | BoolOp::Or, parts) => return parts.iter().find_map(bounded_from_below),
        ExprKind::Func(call) if matches!(call.oid, TID_GT | TID_GE) => call.args.first()?,
        ExprKind::Func(call) if matches!(call.oid, TID_LT | TID_LE) => call.args.get(1)?,
        _ => return None,
    };
    let is_own = matches!(&greater.kind, ExprKind::Var(var) if var.levels_up == 0);
    (is_ctid(greater) && is_own).then_some(greater)
}

fn is_plain_scan(query: &Query) -> bool {
    matches!(&query.relations[..], [table] if oids::is_user_defined(table.oid))
        && query.write.is_none()
        && !query.grouping.is_grouped
        && query.sort.is_empty()
        && query.distinct_clause.keys.is_empty()
        && query.windows.is_empty()
}

fn sort_by(query: &mut Query, ctid: Expr) {
    query.sort.push(SortGroup { target: query.targets.len(), ..TID_ORDER });
    query.targets.push(Target { name: "ctid".into(), expr: ctid, origin: None, junk: true });
}
