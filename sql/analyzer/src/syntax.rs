//! Helpers for reading the grammar's nodes, and for the errors that point at them.

use pg::{
    Error, Result, SqlState,
    ast::{List, Node},
};

/// Converts the location of a node to a byte offset in the statement's text.
pub(crate) fn position(location: i32) -> Option<usize> {
    usize::try_from(location).ok()
}

/// Returns an error that points at a byte offset.
pub(crate) fn error_at(state: SqlState, message: impl Into<String>, at: Option<usize>) -> Error {
    Error::new(state, message).with_position(at)
}

/// Returns a function for `map_err` that gives a position to an error that has none.
pub(crate) fn or_at(at: Option<usize>) -> impl Fn(Error) -> Error {
    move |error| if error.position().is_none() { error.with_position(at) } else { error }
}

/// Returns a part of a node that the grammar always fills.
pub(crate) fn required<T>(part: Option<&T>) -> Result<&T> {
    part.ok_or_else(|| Error::internal("a node of the grammar lacks a part"))
}

/// Returns the nodes of a list.
pub(crate) fn nodes(list: &List) -> impl DoubleEndedIterator<Item = &Node> + Clone {
    list.iter().flatten()
}

/// Returns the parts of a qualified name. A trailing `*` is left out.
pub(crate) fn names(list: &List) -> Vec<&str> {
    nodes(list).filter_map(|node| if let Node::String(name) = node { Some(&**name) } else { None }).collect()
}

/// Returns the byte offset at which an expression starts.
pub(crate) fn start_of(node: &Node) -> Option<usize> {
    let leftmost =
        |location: i32, first: Option<&Node>| position(location).into_iter().chain(first.and_then(start_of)).min();
    match node {
        Node::List(list) => nodes(list).find_map(start_of),
        Node::A_Const(node) => position(node.location),
        Node::A_Expr(node) => leftmost(node.location, node.lexpr.as_ref()),
        Node::A_ArrayExpr(node) => position(node.location),
        Node::A_Indirection(node) => node.arg.as_ref().and_then(start_of),
        Node::ColumnRef(node) => position(node.location),
        Node::ParamRef(node) => position(node.location),
        Node::FuncCall(node) => leftmost(node.location, nodes(&node.args).next()),
        Node::NamedArgExpr(node) => leftmost(node.location, node.arg.as_ref()),
        Node::TypeCast(node) => {
            let name = node.typeName.as_ref().and_then(|name| position(name.location));
            leftmost(node.location, node.arg.as_ref()).into_iter().chain(name).min()
        }
        Node::CollateClause(node) => node.arg.as_ref().and_then(start_of),
        Node::BoolExpr(node) => leftmost(node.location, nodes(&node.args).next()),
        Node::NullTest(node) => leftmost(node.location, node.arg.as_ref()),
        Node::BooleanTest(node) => leftmost(node.location, node.arg.as_ref()),
        Node::SubLink(node) => leftmost(node.location, node.testexpr.as_ref()),
        Node::CaseExpr(node) => position(node.location),
        Node::CoalesceExpr(node) => position(node.location),
        Node::MinMaxExpr(node) => position(node.location),
        Node::RowExpr(node) => position(node.location),
        Node::SQLValueFunction(node) => position(node.location),
        Node::SetToDefault(node) => position(node.location),
        Node::GroupingFunc(node) => position(node.location),
        Node::MergeSupportFunc(node) => position(node.location),
        Node::MultiAssignRef(node) => node.source.as_ref().and_then(start_of),
        Node::ResTarget(node) => position(node.location),
        Node::SortBy(node) => node.node.as_ref().and_then(start_of),
        Node::GroupingSet(node) => position(node.location),
        Node::TypeName(node) => position(node.location),
        Node::XmlExpr(node) => leftmost(node.location, nodes(&node.args).next()),
        Node::XmlSerialize(node) => position(node.location),
        Node::JsonValueExpr(node) => node.raw_expr.as_ref().and_then(start_of),
        Node::JsonObjectConstructor(node) => position(node.location),
        Node::JsonArrayConstructor(node) => position(node.location),
        Node::JsonArrayQueryConstructor(node) => position(node.location),
        Node::JsonFuncExpr(node) => position(node.location),
        Node::JsonParseExpr(node) => position(node.location),
        Node::JsonScalarExpr(node) => position(node.location),
        Node::JsonSerializeExpr(node) => position(node.location),
        Node::JsonIsPredicate(node) => leftmost(node.location, node.expr.as_ref()),
        _ => None,
    }
}
