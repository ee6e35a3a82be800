//! Expressions inside DDL statements: defaults, CHECK conditions, index keys and predicates, and USING clauses.

use pg::{
    Result,
    ast::{CoercionForm, FuncCall, Node},
    parse,
    parsed::name_of,
    quoted,
};

use super::source::{Position, require_node};
use crate::ddl::policy::name_parts;

/// An expression that has been parsed and not analysed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expression {
    /// The source text, from the first token to the last.
    pub text: String,
    /// The kind of the expression's top node.
    pub form: ExpressionForm,
    /// The position of the text in its statement, for an index key and for USING.
    pub at: Position,
}

/// The kinds of expression that DDL treats specially.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpressionForm {
    /// NULL, or a cast of NULL.
    Null,
    /// A plain column reference. Holds the column's name.
    Column(String),
    /// A column with exactly one cast, such as `a::bigint`. Holds the column's name.
    ColumnCast(String),
    /// `nextval` of this string constant.
    NextValue(String),
    /// A function call other than `nextval` of a string constant. It can be an index key without parentheses.
    Call,
    /// Any expression that none of the other variants describes.
    Other,
}

impl Expression {
    pub(super) fn new(node: Option<&Node>, text: &str) -> Self {
        Expression { text: text.to_owned(), form: classify_expression(node), at: Position::default() }
    }

    /// A reference to a column.
    pub fn column(name: &str) -> Self {
        Expression { text: quoted(name), form: ExpressionForm::Column(name.to_owned()), at: Position::default() }
    }

    /// Parses an expression that is stored as text in FlareDB's catalog. Fails with 42601 for a syntax error.
    pub fn parse(text: &str) -> Result<Self> {
        let target = match parse(&format!("SELECT ({text})"))?.pop().map(|parsed| parsed.node().clone()) {
            Some(Node::SelectStmt(mut select)) => select.targetList.pop().flatten(),
            _ => None,
        };
        let Some(Node::ResTarget(target)) = target else { return require_node(None) };
        Ok(Expression::new(target.val.as_ref(), text))
    }
}

fn classify_expression(node: Option<&Node>) -> ExpressionForm {
    match node {
        Some(Node::A_Const(constant)) if constant.isnull => ExpressionForm::Null,
        Some(Node::ColumnRef(column)) if let [Some(Node::String(name))] = &column.fields[..] => {
            ExpressionForm::Column(name.to_string())
        }
        Some(Node::TypeCast(cast)) => match classify_expression(cast.arg.as_ref()) {
            ExpressionForm::Null => ExpressionForm::Null,
            ExpressionForm::Column(name) => ExpressionForm::ColumnCast(name),
            _ => ExpressionForm::Other,
        },
        Some(Node::FuncCall(call)) if has_operator_syntax(call) => ExpressionForm::Other,
        Some(Node::FuncCall(call)) => sequence_of(call).map_or(ExpressionForm::Call, ExpressionForm::NextValue),
        Some(Node::CoalesceExpr(_) | Node::MinMaxExpr(_)) => ExpressionForm::Call,
        _ => ExpressionForm::Other,
    }
}

/// Returns true for `AT TIME ZONE`, `AT LOCAL`, `OVERLAPS` and `IS NORMALIZED`, which the parser turns into calls.
fn has_operator_syntax(call: &FuncCall) -> bool {
    call.funcformat == CoercionForm::COERCE_SQL_SYNTAX
        && matches!(name_of(&call.funcname).1.as_str(), "timezone" | "overlaps" | "is_normalized")
}

fn sequence_of(call: &FuncCall) -> Option<String> {
    let is_plain = call.over.is_none() && call.agg_filter.is_none() && call.agg_order.is_empty() && !call.agg_distinct;
    let name = name_parts(&call.funcname);
    let [Some(argument)] = &call.args[..] else { return None };
    string_constant(argument).filter(|_| is_plain && (name == ["nextval"] || name == ["pg_catalog", "nextval"]))
}

fn string_constant(node: &Node) -> Option<String> {
    match node {
        Node::A_Const(constant) if let Some(Node::String(text)) = &constant.val => Some(text.to_string()),
        Node::TypeCast(cast) if name_of(&cast.typeName.as_ref()?.names).1 == "regclass" => {
            string_constant(cast.arg.as_ref()?)
        }
        _ => None,
    }
}
