//! The name that an output column gets when the statement gives it no alias (manual, 7.3.2).

use pg::{
    ast::{
        A_Expr_Kind, JsonExprOp, List, MinMaxOp, Node, SQLValueFunctionOp as ValueOp, SelectStmt, SubLink, SubLinkType,
        XmlExprOp,
    },
    tree::{Expr, ExprKind},
};

use crate::syntax::{names, nodes, position};

const ANONYMOUS: &str = "?column?";

/// Returns the name of an output column with this expression.
pub(super) fn column_name(node: &Node) -> String {
    output_name(node, None)
}

/// Returns the name that an expression suggests, if it suggests one.
pub(crate) fn figure_name(node: &Node) -> Option<String> {
    own_name(node, None).or_else(|| fallback_name(node))
}

/// Like [`column_name`]. The analysed `expr` supplies the column's name of a subquery that selects `*`.
pub(super) fn output_name(node: &Node, expr: Option<&Expr>) -> String {
    own_name(node, expr).or_else(|| fallback_name(node)).unwrap_or_else(|| ANONYMOUS.to_owned())
}

fn last_name(list: &List) -> Option<String> {
    names(list).pop().map(str::to_owned)
}

/// Returns whether a call is one of the marks that a stored text has around a user's cast and around its operand.
fn is_mark(call: &pg::ast::FuncCall, mark: &str) -> bool {
    names(&call.funcname) == ["pg_catalog", mark]
}

/// Returns the operand of the stored form of a user's cast.
fn marked_operand(node: &Node) -> Option<&Node> {
    match node {
        Node::FuncCall(call) if is_mark(call, "pg_cast_operand") => nodes(&call.args).next(),
        Node::FuncCall(call) => marked_operand(nodes(&call.args).next()?),
        Node::TypeCast(cast) => marked_operand(cast.arg.as_ref()?),
        _ => None,
    }
}

/// Returns the name of the outermost cast or CASE, which counts only if nothing within has a name of its own.
fn fallback_name(node: &Node) -> Option<String> {
    match node {
        Node::TypeCast(cast) => last_name(&cast.typeName.as_ref()?.names),
        Node::FuncCall(call) if is_mark(call, "pg_cast_result") => fallback_name(nodes(&call.args).nth(1)?),
        Node::CaseExpr(_) => Some("case".to_owned()),
        Node::CollateClause(clause) => fallback_name(clause.arg.as_ref()?),
        Node::A_Indirection(steps) => fallback_name(steps.arg.as_ref()?),
        _ => None,
    }
}

/// Returns the name of the column, field, function or key word that gives an expression its value.
fn own_name(node: &Node, expr: Option<&Expr>) -> Option<String> {
    match node {
        Node::ColumnRef(column) => last_name(&column.fields),
        Node::FuncCall(call) if is_mark(call, "pg_cast_result") => own_name(marked_operand(node)?, expr),
        Node::FuncCall(call) => last_name(&call.funcname),
        Node::A_Indirection(steps) => last_name(&steps.indirection).or_else(|| own_name(steps.arg.as_ref()?, expr)),
        Node::TypeCast(cast) => own_name(cast.arg.as_ref()?, expr),
        Node::CollateClause(clause) => own_name(clause.arg.as_ref()?, expr),
        Node::CaseExpr(case) => own_name(case.defresult.as_ref()?, expr),
        Node::SubLink(link) if link.subLinkType == SubLinkType::EXPR_SUBLINK => subquery_name(link, expr),
        _ => key_word(node).map(str::to_owned),
    }
}

fn subquery_name(link: &SubLink, expr: Option<&Expr>) -> Option<String> {
    let mut analysed_name = |part: &Expr, _| match &part.kind {
        ExprKind::SubLink(sublink) if part.location == position(link.location) => {
            sublink.query.targets.first().map(|target| target.name.clone())
        }
        _ => None,
    };
    expr.and_then(|expr| expr.find(0, &mut analysed_name)).or_else(|| match &link.subselect {
        Some(Node::SelectStmt(select)) => first_column_name(select),
        _ => None,
    })
}

fn first_column_name(select: &SelectStmt) -> Option<String> {
    match (&select.larg, nodes(&select.targetList).next()) {
        (Some(left), _) => first_column_name(left),
        (None, Some(Node::ResTarget(target))) => {
            target.name.as_deref().map(str::to_owned).or_else(|| target.val.as_ref().map(column_name))
        }
        _ => Some("column1".to_owned()),
    }
}

/// Returns the key word of a construct that is named like a function.
fn key_word(node: &Node) -> Option<&'static str> {
    Some(match node {
        Node::A_Expr(operation) if operation.kind == A_Expr_Kind::AEXPR_NULLIF => "nullif",
        Node::SubLink(link) if link.subLinkType == SubLinkType::EXISTS_SUBLINK => "exists",
        Node::SubLink(link) if link.subLinkType == SubLinkType::ARRAY_SUBLINK => "array",
        Node::A_ArrayExpr(_) => "array",
        Node::RowExpr(_) => "row",
        Node::CoalesceExpr(_) => "coalesce",
        Node::MinMaxExpr(call) if call.op == MinMaxOp::IS_GREATEST => "greatest",
        Node::MinMaxExpr(_) => "least",
        Node::GroupingFunc(_) => "grouping",
        Node::MergeSupportFunc(_) => "merge_action",
        Node::SQLValueFunction(call) => match call.op {
            ValueOp::SVFOP_CURRENT_DATE => "current_date",
            ValueOp::SVFOP_CURRENT_TIME | ValueOp::SVFOP_CURRENT_TIME_N => "current_time",
            ValueOp::SVFOP_CURRENT_TIMESTAMP | ValueOp::SVFOP_CURRENT_TIMESTAMP_N => "current_timestamp",
            ValueOp::SVFOP_LOCALTIME | ValueOp::SVFOP_LOCALTIME_N => "localtime",
            ValueOp::SVFOP_LOCALTIMESTAMP | ValueOp::SVFOP_LOCALTIMESTAMP_N => "localtimestamp",
            ValueOp::SVFOP_CURRENT_ROLE => "current_role",
            ValueOp::SVFOP_CURRENT_USER => "current_user",
            ValueOp::SVFOP_USER => "user",
            ValueOp::SVFOP_SESSION_USER => "session_user",
            ValueOp::SVFOP_CURRENT_CATALOG => "current_catalog",
            _ => "current_schema",
        },
        Node::XmlExpr(call) => match call.op {
            XmlExprOp::IS_XMLCONCAT => "xmlconcat",
            XmlExprOp::IS_XMLELEMENT => "xmlelement",
            XmlExprOp::IS_XMLFOREST => "xmlforest",
            XmlExprOp::IS_XMLPARSE => "xmlparse",
            XmlExprOp::IS_XMLPI => "xmlpi",
            XmlExprOp::IS_XMLROOT => "xmlroot",
            _ => return None,
        },
        Node::XmlSerialize(_) => "xmlserialize",
        Node::JsonParseExpr(_) => "json",
        Node::JsonScalarExpr(_) => "json_scalar",
        Node::JsonSerializeExpr(_) => "json_serialize",
        Node::JsonObjectConstructor(_) => "json_object",
        Node::JsonArrayConstructor(_) | Node::JsonArrayQueryConstructor(_) => "json_array",
        Node::JsonObjectAgg(_) => "json_objectagg",
        Node::JsonArrayAgg(_) => "json_arrayagg",
        Node::JsonFuncExpr(call) if call.op == JsonExprOp::JSON_EXISTS_OP => "json_exists",
        Node::JsonFuncExpr(call) if call.op == JsonExprOp::JSON_QUERY_OP => "json_query",
        Node::JsonFuncExpr(_) => "json_value",
        _ => return None,
    })
}
