//! The statements by which tools copy or change a table in parts. They take `ctid` for a row's position in a file, but
//! in FlareDB it follows from the row's key, and lies far beyond the table's size.

use pg::{
    Result, Value, oid, oids,
    parse::parsed::not_yet,
    row_locator,
    tree::{self, BoolOp, Expr, ExprKind, Query, SortGroup, Target},
};

/// `pg_attribute.attnum` of `ctid`.
const CTID: i16 = -1;
/// The `pg_proc.oid` of `tidge`.
const TID_GE: u32 = 2792;
/// The `pg_proc.oid` of `tidle`.
const TID_LE: u32 = 2793;
/// The `pg_proc.oid` of `tidgt`, `tidlt`, `tidge` and `tidle`.
const TID_INEQUALITIES: [u32; 4] = [2790, 2791, TID_GE, TID_LE];
/// The `pg_proc.oid` of `tideq`.
const TID_EQ: u32 = 1292;
/// An ascending sort key of the type `tid`, with the oids of `<`, `tidlt` and `tideq`.
const TID_ORDER: SortGroup =
    SortGroup { target: 0, operator: 2799, sort: 2791, equal: TID_EQ, nulls_first: false, hashable: true };

fn is_ctid(expr: &Expr) -> bool {
    expr.ty == oid::TID && matches!(&expr.kind, ExprKind::Var(var) if var.attnum == CTID)
}

/// If `condition` compares `ctid` by `function`, returns the other operand.
fn ctid_bound(condition: &Expr, function: u32) -> Option<&Expr> {
    let ExprKind::Func(call) = &condition.kind else { return None };
    let [column, value] = &call.args[..] else { return None };
    (call.oid == function && is_ctid(column)).then_some(value)
}

/// Returns whether a `tid` is a parameter, or the end of a page other than the highest one.
fn may_be_page_end(tid: &Expr) -> bool {
    match &tid.kind {
        ExprKind::Const(Value::Int8(packed)) => *packed as u16 == u16::MAX && (*packed >> 16) < i64::from(u32::MAX),
        other => matches!(other, ExprKind::Param(_)),
    }
}

/// Fails with 0A000 if WHERE has `ctid BETWEEN` up to the end of a page. A tool that reads such ranges stops at the
/// table's size, and would miss most rows. Tools that cut at the beginnings of pages leave their last range open.
pub(super) fn check_page_ranges(query: &Query) -> Result<()> {
    let mut is_page_range = |expr: &Expr, _: usize| {
        let ExprKind::Bool(BoolOp::And, parts) = &expr.kind else { return None };
        let has_start = parts.iter().any(|part| ctid_bound(part, TID_GE).is_some());
        (has_start && parts.iter().any(|part| ctid_bound(part, TID_LE).is_some_and(may_be_page_end))).then_some(())
    };
    if query.filter.as_ref().is_some_and(|filter| filter.find(0, &mut is_page_range).is_some()) {
        let hint = "A row's ctid may lie beyond the table's size. Divide the table by its primary key.";
        return Err(not_yet("a closed range of pages by ctid").with_hint(hint));
    }
    Ok(())
}

/// Makes a statement that writes or locks rows fail with 0A000 where it takes `ctid` for a position. A reader may leave
/// its last range open and get all rows there, but a writer cannot be told from one that stops early.
pub(super) fn guard_write(statement: &mut Query) -> Result<()> {
    let mut reads_ctid = false;
    let mut reads_page = false;
    tree::visit_all(statement, &mut |_| {}, &mut |expr| {
        reads_ctid |= is_ctid(expr);
        reads_page |= expr.ty == oid::POINT && cast_operand(expr).and_then(cast_operand).is_some_and(is_ctid);
    });
    if !reads_ctid {
        return Ok(());
    }
    if reads_page {
        return Err(row_locator::page_error());
    }

    tree::try_visit_queries_mut(statement, &mut |query| {
        query.exprs_mut().into_iter().for_each(guard_locators);
        Ok(())
    })
}

fn cast_operand(expr: &Expr) -> Option<&Expr> {
    if let ExprKind::CoerceViaIo(operand, _) = &expr.kind { Some(operand) } else { None }
}

/// Guards each `tid` outside subqueries that is read from a text, or is an operand of a comparison.
fn guard_locators(expr: &mut Expr) {
    expr.children_mut().into_iter().for_each(guard_locators);
    if expr.ty == oid::TID && matches!(expr.kind, ExprKind::Const(_) | ExprKind::CoerceViaIo(..)) {
        *expr = row_locator::guarded(expr.take());
        return;
    }

    let (function, operands) = match &mut expr.kind {
        ExprKind::Func(call) => (call.oid, &mut call.args),
        ExprKind::ScalarArrayOp { func, args, .. } => (*func, args),
        _ => return,
    };

    // An equality of columns stays as it is, so that the planner finds the rows by key.
    let needs_guard = |operand: &&mut Expr| match operand.kind {
        ExprKind::Var(_) | ExprKind::SubColumn(_) if function == TID_EQ => false,
        _ => (function == TID_EQ || TID_INEQUALITIES.contains(&function)) && !is_ctid(operand),
    };
    for operand in operands.iter_mut().filter(needs_guard) {
        *operand = row_locator::guarded(operand.take());
    }
}

/// Adds `ORDER BY ctid` to a plain scan of one table that returns `ctid` or its text. PostgreSQL's scan has that order,
/// and tools resume an interrupted copy after the last `ctid` that they have received.
pub(super) fn add_ctid_order(query: &mut Query) {
    let is_plain_scan = matches!(&query.relations[..], [table] if oids::is_user_defined(table.oid))
        && query.write.is_none()
        && query.limit_clause.count.is_none()
        && !query.grouping.is_grouped
        && query.sort.is_empty()
        && query.distinct_clause.keys.is_empty()
        && query.windows.is_empty()
        && query.row_marks.is_empty();
    if !is_plain_scan {
        return;
    }

    let returned = query.targets.iter().find_map(|target| match &target.expr.kind {
        ExprKind::CoerceViaIo(value, _) => is_ctid(value).then(|| Expr::clone(value)),
        _ => is_ctid(&target.expr).then(|| target.expr.clone()),
    });
    if let Some(expr) = returned {
        query.sort.push(SortGroup { target: query.targets.len(), ..TID_ORDER });
        query.targets.push(Target { name: "ctid".into(), expr, origin: None, junk: true });
    }
}
