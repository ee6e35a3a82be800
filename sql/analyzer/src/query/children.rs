//! The parts of a grammar node, as far as they can hold an expression or a query.

use pg::ast::{JsonAggConstructor, JsonBehavior, JsonValueExpr, Node, ReturningClause, SelectStmt, WindowDef};

use crate::syntax::nodes;

/// Returns the parts of a SELECT, except its WITH clause and the branches of a set operation.
pub(super) fn select_children(select: &SelectStmt) -> impl Iterator<Item = &Node> {
    let lists = [&select.distinctClause, &select.targetList, &select.fromClause].into_iter().flatten();
    let grouping = [&select.whereClause].into_iter().chain(&select.groupClause).chain([&select.havingClause]);
    let rest = [&select.windowClause, &select.valuesLists, &select.sortClause].into_iter().flatten();
    lists.chain(grouping).chain(rest).chain([&select.limitOffset, &select.limitCount]).flatten()
}

/// Returns the parts of a node other than a SELECT. The WITH clause of a write is left out.
pub(super) fn children(node: &Node) -> Vec<&Node> {
    match node {
        Node::List(list) => nodes(list).collect(),
        Node::A_Expr(node) => node.lexpr.iter().chain(&node.rexpr).collect(),
        Node::A_ArrayExpr(node) => nodes(&node.elements).collect(),
        Node::A_Indirection(node) => node.arg.iter().chain(nodes(&node.indirection)).collect(),
        Node::A_Indices(node) => node.lidx.iter().chain(&node.uidx).collect(),
        Node::BoolExpr(node) => nodes(&node.args).collect(),
        Node::BooleanTest(node) => node.arg.iter().collect(),
        Node::CaseExpr(node) => node.arg.iter().chain(nodes(&node.args)).chain(&node.defresult).collect(),
        Node::CaseWhen(node) => node.expr.iter().chain(&node.result).collect(),
        Node::CoalesceExpr(node) => nodes(&node.args).collect(),
        Node::CollateClause(node) => node.arg.iter().collect(),
        Node::FuncCall(node) => {
            let window = node.over.iter().flat_map(|window| window_children(window));
            nodes(&node.args).chain(nodes(&node.agg_order)).chain(&node.agg_filter).chain(window).collect()
        }
        Node::GroupingFunc(node) => nodes(&node.args).collect(),
        Node::GroupingSet(node) => nodes(&node.content).collect(),
        Node::JoinExpr(node) => node.larg.iter().chain(&node.rarg).chain(&node.quals).collect(),
        Node::MinMaxExpr(node) => nodes(&node.args).collect(),
        Node::MultiAssignRef(node) => node.source.iter().filter(|_| node.colno == 1).collect(),
        Node::NamedArgExpr(node) => node.arg.iter().collect(),
        Node::NullTest(node) => node.arg.iter().collect(),
        Node::RangeFunction(node) => nodes(&node.functions).collect(),
        Node::RangeSubselect(node) => node.subquery.iter().collect(),
        Node::RangeTableFunc(node) => {
            let paths = node.docexpr.iter().chain(&node.rowexpr);
            paths.chain(nodes(&node.namespaces)).chain(nodes(&node.columns)).collect()
        }
        Node::RangeTableFuncCol(node) => node.colexpr.iter().chain(&node.coldefexpr).collect(),
        Node::RangeTableSample(node) => node.relation.iter().chain(nodes(&node.args)).chain(&node.repeatable).collect(),
        Node::ResTarget(node) => nodes(&node.indirection).chain(&node.val).collect(),
        Node::RowExpr(node) => nodes(&node.args).collect(),
        Node::SortBy(node) => node.node.iter().collect(),
        Node::SubLink(node) => node.subselect.iter().chain(&node.testexpr).collect(),
        Node::TypeCast(node) => node.arg.iter().collect(),
        Node::WindowDef(node) => window_children(node).collect(),
        Node::XmlExpr(node) => nodes(&node.named_args).chain(nodes(&node.args)).collect(),
        Node::XmlSerialize(node) => node.expr.iter().collect(),
        Node::InsertStmt(node) => {
            let update = node.onConflictClause.iter().flat_map(|on| nodes(&on.targetList).chain(&on.whereClause));
            nodes(&node.cols).chain(&node.selectStmt).chain(update).chain(returning(&node.returningClause)).collect()
        }
        Node::UpdateStmt(node) => {
            let lists = nodes(&node.targetList).chain(nodes(&node.fromClause));
            lists.chain(&node.whereClause).chain(returning(&node.returningClause)).collect()
        }
        Node::DeleteStmt(node) => {
            nodes(&node.usingClause).chain(&node.whereClause).chain(returning(&node.returningClause)).collect()
        }
        Node::MergeStmt(node) => {
            let join = node.sourceRelation.iter().chain(&node.joinCondition);
            join.chain(nodes(&node.mergeWhenClauses)).chain(returning(&node.returningClause)).collect()
        }
        Node::MergeWhenClause(node) => {
            node.condition.iter().chain(nodes(&node.targetList)).chain(nodes(&node.values)).collect()
        }
        _ => json_children(node),
    }
}

fn json_children(node: &Node) -> Vec<&Node> {
    match node {
        Node::JsonValueExpr(node) => node.raw_expr.iter().collect(),
        Node::JsonArgument(node) => value(&node.val).collect(),
        Node::JsonKeyValue(node) => node.key.iter().chain(value(&node.value)).collect(),
        Node::JsonArrayConstructor(node) => nodes(&node.exprs).collect(),
        Node::JsonObjectConstructor(node) => nodes(&node.exprs).collect(),
        Node::JsonArrayQueryConstructor(node) => node.query.iter().collect(),
        Node::JsonArrayAgg(node) => value(&node.arg).chain(aggregate_clauses(&node.constructor)).collect(),
        Node::JsonObjectAgg(node) => {
            let pair = node.arg.iter().flat_map(|pair| pair.key.iter().chain(value(&pair.value)));
            pair.chain(aggregate_clauses(&node.constructor)).collect()
        }
        Node::JsonIsPredicate(node) => node.expr.iter().collect(),
        Node::JsonParseExpr(node) => value(&node.expr).collect(),
        Node::JsonScalarExpr(node) => node.expr.iter().collect(),
        Node::JsonSerializeExpr(node) => value(&node.expr).collect(),
        Node::JsonFuncExpr(node) => {
            let inputs = value(&node.context_item).chain(&node.pathspec).chain(nodes(&node.passing));
            inputs.chain(default(&node.on_empty)).chain(default(&node.on_error)).collect()
        }
        Node::JsonTable(node) => value(&node.context_item).chain(nodes(&node.passing)).collect(),
        _ => Vec::new(),
    }
}

fn window_children(window: &WindowDef) -> impl Iterator<Item = &Node> {
    let keys = nodes(&window.partitionClause).chain(nodes(&window.orderClause));
    keys.chain(&window.startOffset).chain(&window.endOffset)
}

fn returning(clause: &Option<Box<ReturningClause>>) -> impl Iterator<Item = &Node> {
    clause.iter().flat_map(|clause| nodes(&clause.exprs))
}

fn value(input: &Option<Box<JsonValueExpr>>) -> impl Iterator<Item = &Node> {
    input.iter().flat_map(|input| &input.raw_expr)
}

fn default(behavior: &Option<Box<JsonBehavior>>) -> impl Iterator<Item = &Node> {
    behavior.iter().flat_map(|behavior| &behavior.expr)
}

fn aggregate_clauses(call: &Option<Box<JsonAggConstructor>>) -> impl Iterator<Item = &Node> {
    call.iter().flat_map(|call| {
        let window = call.over.iter().flat_map(|window| window_children(window));
        nodes(&call.agg_order).chain(&call.agg_filter).chain(window)
    })
}
