//! Rewrites `x IN (…)` as explicit comparisons where the rupg library would evaluate it differently from PostgreSQL 18.
//!
//! ```text
//!   (a, b) IN ((1, 2), (3, 4))     (a, b) = (1, 2) OR (a, b) = (3, 4)     rows are compared field by field
//!   a IN (0.5, 1, b)               a IN (0.5, 1) OR a = b                 a column is compared as it is
//! ```
//!
//! The parse tree is rewritten before analysis, following `transformAExprIn` in `parse_expr.c`.

use rupg_common::Error;
use rupg_sql::nodes::{
    A_Expr, A_Expr_Kind, Alias, BoolExpr, BoolExprType, ColumnRef, List, Node, RowExpr, SelectStmt, WithClause,
};

/// Rewrites the IN lists of a statement as explicit comparisons, where the rupg library's handling differs from
/// PostgreSQL's.
pub(crate) fn expand_in_lists(node: &mut Node) {
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().for_each(expand_in_lists);
    if let Node::A_Expr(list) = node
        && list.kind == A_Expr_Kind::AEXPR_IN
        && let Some(compared) = to_comparisons(list)
    {
        *node = compared;
    }
}

/// Returns for each item of an IN list whether it is compared by itself, or `None` if the rupg library already handles
/// the list correctly.
pub(crate) fn separately_compared_items(list: &A_Expr) -> Option<Vec<bool>> {
    let Some(Node::List(items)) = &list.rexpr else { return None };
    let of_rows = matches!(list.lexpr, Some(Node::RowExpr(_)));
    if items.len() < 2 && !of_rows {
        return None;
    }
    let mut are_single =
        Vec::from_iter(items.iter().map(|item| of_rows || item.clone().as_mut().is_some_and(reads_column)));
    if are_single.iter().filter(|is_single| !**is_single).count() == 1 {
        are_single.fill(true);
    }
    are_single.contains(&true).then_some(are_single)
}

/// Returns the comparisons that replace an IN list, or `None` if the rupg library already handles the list correctly.
fn to_comparisons(list: &A_Expr) -> Option<Node> {
    let Some(Node::List(items)) = &list.rexpr else { return None };
    let (mut apart, mut together) = (List::new(), List::new());
    for (is_single, item) in separately_compared_items(list)?.into_iter().zip(items.iter().cloned()) {
        if is_single { apart.push(item) } else { together.push(item) }
    }
    let excludes = matches!(list.name.last(), Some(Some(Node::String(name))) if &**name == "<>");
    let without_items = A_Expr { rexpr: None, ..list.clone() };
    let with = |kind, rexpr| {
        let compared = A_Expr { kind, rexpr, ..without_items.clone() };
        Some(Node::A_Expr(Box::new(compared)))
    };
    let mut args: List = Vec::with_capacity(apart.len() + 1);
    if !together.is_empty() {
        args.push(with(A_Expr_Kind::AEXPR_IN, Some(Node::List(together))));
    }
    args.extend(apart.into_iter().map(|item| with(A_Expr_Kind::AEXPR_OP, item)));
    if args.len() == 1 {
        return args.pop().flatten();
    }
    let boolop = if excludes { BoolExprType::AND_EXPR } else { BoolExprType::OR_EXPR };
    Some(Node::BoolExpr(Box::new(BoolExpr { boolop, args, location: list.location })))
}

/// Picks the error that PostgreSQL would report for an IN list that was rewritten as comparisons. PostgreSQL analyses
/// all list items before it compares any. So if `error` comes from a comparison and some item has an error of its own,
/// this returns the item's error.
pub(crate) fn error_of_item(statement: &Node, error: &Error, fails: impl Fn(&Node) -> Option<Error>) -> Option<Error> {
    /// The source location given to the dummy column that is appended below, so that its error can be recognised.
    const BEHIND_ITEMS: i32 = i32::MAX;
    let place = i32::try_from(error.position()?).ok()?;
    let mut statement = statement.clone();
    let mut open = vec![&mut statement];
    let (list, mut items) = loop {
        let node = open.pop()?;
        let items = match &*node {
            Node::BoolExpr(list) if list.location == place => list.args.iter().flatten().flat_map(items_of).collect(),
            _ => List::new(),
        };
        if !items.is_empty() {
            break (node, items);
        }
        push_children(node, &mut open);
    };
    // Only the list's items are to be analysed. So append a nonexistent column, which makes the analysis stop with an
    // error right after them.
    let end = ColumnRef { fields: vec![Some(Node::String("".into()))], location: BEHIND_ITEMS };
    items.push(Some(Node::ColumnRef(Box::new(end))));
    *list = Node::RowExpr(Box::new(RowExpr { args: items, location: place, ..RowExpr::default() }));
    fails(&statement).filter(|error| error.position() != usize::try_from(BEHIND_ITEMS).ok())
}

/// An IN list may have been rewritten to comparisons such as `a = 1` and `a IN (2, 3)`. Returns the right-hand items of
/// one such comparison.
fn items_of(comparison: &Node) -> List {
    match comparison {
        Node::A_Expr(compared) => match &compared.rexpr {
            Some(Node::List(items)) => items.clone(),
            item => vec![item.clone()],
        },
        _ => List::new(),
    }
}

/// Returns whether the expression refers to a column of the enclosing query.
fn reads_column(node: &mut Node) -> bool {
    match node {
        Node::ColumnRef(_) => return true,
        Node::SubLink(_) => return is_correlated(node),
        Node::A_Const(_) => return false,
        _ => {}
    }
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().any(reads_column)
}

/// Returns true if a subquery has a column reference `t.a` where `t` is not one of its own FROM items. Unqualified
/// columns are ignored, because only analysis can resolve them.
fn is_correlated(subquery: &mut Node) -> bool {
    let (mut open, mut direct, mut names) = (vec![subquery], Vec::new(), Vec::new());
    while let Some(node) = open.pop() {
        let alias = |alias: &Option<Box<Alias>>| alias.as_ref().and_then(|alias| alias.aliasname.clone());
        match &*node {
            Node::RangeVar(table) => direct.extend(alias(&table.alias).or_else(|| table.relname.clone())),
            Node::RangeSubselect(inner) => direct.extend(alias(&inner.alias)),
            Node::RangeFunction(function) => direct.extend(alias(&function.alias)),
            Node::JsonTable(table) => direct.extend(alias(&table.alias)),
            Node::JoinExpr(join) => direct.extend(alias(&join.alias)),
            Node::ColumnRef(column) if let [Some(Node::String(relation)), _] = &column.fields[..] => {
                names.push(relation.clone());
            }
            _ => {}
        }
        push_children(node, &mut open);
    }
    names.iter().any(|relation| !direct.contains(relation))
}

fn push_list<'a>(list: &'a mut List, out: &mut Vec<&'a mut Node>) {
    out.extend(list.iter_mut().flatten());
}

fn push_ctes<'a>(clause: &'a mut Option<Box<WithClause>>, out: &mut Vec<&'a mut Node>) {
    clause.iter_mut().for_each(|clause| push_list(&mut clause.ctes, out));
}

fn push_select_children<'a>(select: &'a mut SelectStmt, out: &mut Vec<&'a mut Node>) {
    let SelectStmt {
        distinctClause, targetList, fromClause, groupClause, windowClause, valuesLists, sortClause, ..
    } = select;
    for list in [distinctClause, targetList, fromClause, groupClause, windowClause, valuesLists, sortClause] {
        push_list(list, out);
    }
    let SelectStmt { whereClause, havingClause, limitOffset, limitCount, .. } = select;
    for one in [whereClause, havingClause, limitOffset, limitCount] {
        out.extend(one);
    }
    push_ctes(&mut select.withClause, out);
    for part in [&mut select.larg, &mut select.rarg].into_iter().flatten() {
        push_select_children(part, out);
    }
}

/// Appends the children of a parse node that may contain expressions.
pub(crate) fn push_children<'a>(node: &'a mut Node, out: &mut Vec<&'a mut Node>) {
    match node {
        Node::List(list) => push_list(list, out),
        Node::A_Expr(expr) => out.extend(expr.lexpr.iter_mut().chain(&mut expr.rexpr)),
        Node::BoolExpr(expr) => push_list(&mut expr.args, out),
        Node::SubLink(link) => out.extend(link.testexpr.iter_mut().chain(&mut link.subselect)),
        Node::RowExpr(row) => push_list(&mut row.args, out),
        Node::CaseExpr(case) => {
            out.extend(case.arg.iter_mut().chain(&mut case.defresult));
            push_list(&mut case.args, out);
        }
        Node::CaseWhen(when) => out.extend(when.expr.iter_mut().chain(&mut when.result)),
        Node::CoalesceExpr(expr) => push_list(&mut expr.args, out),
        Node::MinMaxExpr(expr) => push_list(&mut expr.args, out),
        Node::NullTest(test) => out.extend(&mut test.arg),
        Node::BooleanTest(test) => out.extend(&mut test.arg),
        Node::TypeCast(cast) => out.extend(&mut cast.arg),
        Node::CollateClause(clause) => out.extend(&mut clause.arg),
        Node::NamedArgExpr(argument) => out.extend(&mut argument.arg),
        Node::A_ArrayExpr(array) => push_list(&mut array.elements, out),
        Node::A_Indirection(indirection) => {
            out.extend(&mut indirection.arg);
            push_list(&mut indirection.indirection, out);
        }
        Node::A_Indices(indices) => out.extend(indices.lidx.iter_mut().chain(&mut indices.uidx)),
        Node::FuncCall(call) => {
            push_list(&mut call.args, out);
            push_list(&mut call.agg_order, out);
            out.extend(&mut call.agg_filter);
            if let Some(window) = &mut call.over {
                push_list(&mut window.partitionClause, out);
                push_list(&mut window.orderClause, out);
            }
        }
        Node::ReturnStmt(body) => out.extend(&mut body.returnval),
        Node::XmlExpr(xml) => out.extend(xml.named_args.iter_mut().chain(&mut xml.args).flatten()),
        Node::GroupingSet(set) => push_list(&mut set.content, out),
        Node::GroupingFunc(call) => push_list(&mut call.args, out),
        Node::WindowDef(window) => {
            push_list(&mut window.partitionClause, out);
            push_list(&mut window.orderClause, out);
        }
        Node::SortBy(item) => out.extend(&mut item.node),
        Node::ResTarget(target) => out.extend(&mut target.val),
        Node::MultiAssignRef(assigned) => out.extend(&mut assigned.source),
        Node::JoinExpr(join) => out.extend(join.larg.iter_mut().chain(&mut join.rarg).chain(&mut join.quals)),
        Node::RangeSubselect(subquery) => out.extend(&mut subquery.subquery),
        Node::RangeFunction(function) => push_list(&mut function.functions, out),
        Node::CommonTableExpr(query) => out.extend(&mut query.ctequery),
        Node::SelectStmt(query) => push_select_children(query, out),
        other => push_dml_children(other, out),
    }
}

/// Appends the children of an INSERT, UPDATE, DELETE or MERGE node that may contain expressions.
fn push_dml_children<'a>(node: &'a mut Node, out: &mut Vec<&'a mut Node>) {
    match node {
        Node::InsertStmt(insert) => {
            out.extend(&mut insert.selectStmt);
            push_ctes(&mut insert.withClause, out);
            if let Some(conflict) = &mut insert.onConflictClause {
                push_list(&mut conflict.targetList, out);
                out.extend(&mut conflict.whereClause);
            }
            insert.returningClause.iter_mut().for_each(|returning| push_list(&mut returning.exprs, out));
        }
        Node::UpdateStmt(update) => {
            push_list(&mut update.targetList, out);
            push_list(&mut update.fromClause, out);
            out.extend(&mut update.whereClause);
            push_ctes(&mut update.withClause, out);
            update.returningClause.iter_mut().for_each(|returning| push_list(&mut returning.exprs, out));
        }
        Node::DeleteStmt(delete) => {
            push_list(&mut delete.usingClause, out);
            out.extend(&mut delete.whereClause);
            push_ctes(&mut delete.withClause, out);
            delete.returningClause.iter_mut().for_each(|returning| push_list(&mut returning.exprs, out));
        }
        Node::MergeStmt(merge) => {
            out.extend(merge.sourceRelation.iter_mut().chain(&mut merge.joinCondition));
            push_list(&mut merge.mergeWhenClauses, out);
            push_ctes(&mut merge.withClause, out);
            merge.returningClause.iter_mut().for_each(|returning| push_list(&mut returning.exprs, out));
        }
        Node::MergeWhenClause(clause) => {
            out.extend(&mut clause.condition);
            push_list(&mut clause.targetList, out);
            push_list(&mut clause.values, out);
        }
        other => super::sql_json::push_children(other, out),
    }
}
