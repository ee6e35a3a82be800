//! Traversal of parse trees.

use rupg_sql::nodes::{
    JsonAggConstructor, JsonBehavior, JsonKeyValue, JsonValueExpr, List, Node, SelectStmt, WithClause,
};

/// Calls `see` for every node of a parsed statement, parents first.
pub fn each_node(node: &mut Node, see: &mut impl FnMut(&mut Node)) {
    see(node);
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().for_each(|inner| each_node(inner, see));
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
            if let Some(returning) = &mut insert.returningClause {
                push_list(&mut returning.exprs, out);
            }
        }
        Node::UpdateStmt(update) => {
            push_list(&mut update.targetList, out);
            push_list(&mut update.fromClause, out);
            out.extend(&mut update.whereClause);
            push_ctes(&mut update.withClause, out);
            if let Some(returning) = &mut update.returningClause {
                push_list(&mut returning.exprs, out);
            }
        }
        Node::DeleteStmt(delete) => {
            push_list(&mut delete.usingClause, out);
            out.extend(&mut delete.whereClause);
            push_ctes(&mut delete.withClause, out);
            if let Some(returning) = &mut delete.returningClause {
                push_list(&mut returning.exprs, out);
            }
        }
        Node::MergeStmt(merge) => {
            out.extend(merge.sourceRelation.iter_mut().chain(&mut merge.joinCondition));
            push_list(&mut merge.mergeWhenClauses, out);
            push_ctes(&mut merge.withClause, out);
            if let Some(returning) = &mut merge.returningClause {
                push_list(&mut returning.exprs, out);
            }
        }
        Node::MergeWhenClause(clause) => {
            out.extend(&mut clause.condition);
            push_list(&mut clause.targetList, out);
            push_list(&mut clause.values, out);
        }
        other => push_json_children(other, out),
    }
}

/// Appends the children of an SQL/JSON node. Does nothing for any other node.
fn push_json_children<'a>(node: &'a mut Node, out: &mut Vec<&'a mut Node>) {
    match node {
        Node::JsonValueExpr(input) => out.extend(&mut input.raw_expr),
        Node::JsonKeyValue(member) => out.extend(key_and_value(member)),
        Node::JsonArgument(argument) => out.extend(value(&mut argument.val)),
        Node::JsonIsPredicate(test) => out.extend(&mut test.expr),
        Node::JsonParseExpr(call) => out.extend(value(&mut call.expr)),
        Node::JsonScalarExpr(call) => out.extend(&mut call.expr),
        Node::JsonSerializeExpr(call) => out.extend(value(&mut call.expr)),
        Node::JsonObjectConstructor(call) => out.extend(call.exprs.iter_mut().flatten()),
        Node::JsonArrayConstructor(call) => out.extend(call.exprs.iter_mut().flatten()),
        Node::JsonArrayQueryConstructor(call) => out.extend(&mut call.query),
        Node::JsonObjectAgg(call) => {
            out.extend(call.arg.as_deref_mut().into_iter().flat_map(key_and_value));
            push_aggregate_clauses(&mut call.constructor, out);
        }
        Node::JsonArrayAgg(call) => {
            out.extend(value(&mut call.arg));
            push_aggregate_clauses(&mut call.constructor, out);
        }
        Node::JsonFuncExpr(call) => {
            out.extend(value(&mut call.context_item).into_iter().chain(&mut call.pathspec));
            out.extend(call.passing.iter_mut().flatten());
            out.extend(default_value(&mut call.on_empty).into_iter().chain(default_value(&mut call.on_error)));
        }
        Node::JsonTable(table) => {
            out.extend(value(&mut table.context_item));
            out.extend(table.passing.iter_mut().chain(&mut table.columns).flatten());
        }
        Node::JsonTableColumn(column) => {
            out.extend(default_value(&mut column.on_empty).into_iter().chain(default_value(&mut column.on_error)));
            out.extend(column.columns.iter_mut().flatten());
        }
        _ => {}
    }
}

fn value(input: &mut Option<Box<JsonValueExpr>>) -> Option<&mut Node> {
    input.as_mut()?.raw_expr.as_mut()
}

fn default_value(behavior: &mut Option<Box<JsonBehavior>>) -> Option<&mut Node> {
    behavior.as_mut()?.expr.as_mut()
}

fn key_and_value(member: &mut JsonKeyValue) -> impl Iterator<Item = &mut Node> {
    member.key.iter_mut().chain(value(&mut member.value))
}

fn push_aggregate_clauses<'a>(call: &'a mut Option<Box<JsonAggConstructor>>, out: &mut Vec<&'a mut Node>) {
    let Some(call) = call else { return };
    out.extend(call.agg_order.iter_mut().flatten().chain(&mut call.agg_filter));
    if let Some(window) = &mut call.over {
        out.extend(window.partitionClause.iter_mut().chain(&mut window.orderClause).flatten());
        out.extend(window.startOffset.iter_mut().chain(&mut window.endOffset));
    }
}
