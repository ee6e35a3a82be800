//! The parts of the parse nodes of SQL/JSON (manual, 9.16), for the walks over a parse tree.

use rupg_sql::nodes::{JsonAggConstructor, JsonBehavior, JsonKeyValue, JsonValueExpr, List, Node, TypeName};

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

/// Appends the children of an SQL/JSON node. Does nothing for any other node.
pub(super) fn push_children<'a>(node: &'a mut Node, out: &mut Vec<&'a mut Node>) {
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

/// Returns the location of the keyword that begins a call of SQL/JSON; `None` for any other node.
pub(crate) fn call_location(node: &Node) -> Option<i32> {
    Some(match node {
        Node::JsonFuncExpr(call) => call.location,
        Node::JsonParseExpr(call) => call.location,
        Node::JsonScalarExpr(call) => call.location,
        Node::JsonSerializeExpr(call) => call.location,
        Node::JsonObjectConstructor(call) => call.location,
        Node::JsonArrayConstructor(call) => call.location,
        Node::JsonArrayQueryConstructor(call) => call.location,
        Node::JsonObjectAgg(call) => call.constructor.as_ref()?.location,
        Node::JsonArrayAgg(call) => call.constructor.as_ref()?.location,
        _ => return None,
    })
}

/// Returns the type that an SQL/JSON node names after RETURNING, or as that of a column of JSON_TABLE.
pub(crate) fn result_type(node: &Node) -> Option<&TypeName> {
    let output = match node {
        Node::JsonTableColumn(column) => return column.typeName.as_deref(),
        Node::JsonFuncExpr(call) => &call.output,
        Node::JsonSerializeExpr(call) => &call.output,
        Node::JsonObjectConstructor(call) => &call.output,
        Node::JsonArrayConstructor(call) => &call.output,
        Node::JsonArrayQueryConstructor(call) => &call.output,
        Node::JsonObjectAgg(call) => &call.constructor.as_ref()?.output,
        Node::JsonArrayAgg(call) => &call.constructor.as_ref()?.output,
        _ => return None,
    };
    output.as_ref()?.typeName.as_deref()
}

/// Returns the names in a COLUMNS clause of JSON_TABLE in the order of the result, where NESTED columns come last.
pub(crate) fn column_names(columns: &List) -> Vec<String> {
    let (mut own, mut nested) = (Vec::new(), Vec::new());
    for column in columns.iter().flatten() {
        if let Node::JsonTableColumn(column) = column {
            own.extend(column.name.as_deref().map(str::to_owned));
            nested.extend(column_names(&column.columns));
        }
    }
    [own, nested].concat()
}
