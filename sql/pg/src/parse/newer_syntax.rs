//! Rejects syntax that the rupg library accepts but PostgreSQL 15 does not: subqueries without an alias, MERGE in WITH,
//! SQL/JSON, and the newer `jsonpath` methods.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::Node;
use rupg_types::{PathItem, PathOp, Value};

use super::regex_locale::each_path_item;

/// Returns the syntax error that PostgreSQL 15 raises for this parse node, if the node is syntax from a later version.
pub(crate) fn pg15_syntax_error(node: &Node) -> Option<Error> {
    match node {
        Node::RangeSubselect(query) if query.alias.is_none() => {
            let is_values = matches!(&query.subquery, Some(Node::SelectStmt(select)) if !select.valuesLists.is_empty());
            let (kind, keyword) = if is_values { ("VALUES", "VALUES") } else { ("subquery", "SELECT") };
            let error = Error::new(SqlState::SYNTAX_ERROR, format!("{kind} in FROM must have an alias"));
            Some(error.with_hint(format!("For example, FROM ({keyword} ...) [AS] foo.")))
        }
        Node::CommonTableExpr(query) if matches!(query.ctequery, Some(Node::MergeStmt(_))) => {
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, "MERGE not supported in WITH query");
            Some(error.with_position(usize::try_from(query.location).ok()))
        }
        Node::JsonIsPredicate(_) => Some(Error::new(SqlState::SYNTAX_ERROR, "syntax error in an SQL/JSON expression")),
        _ => None,
    }
}

/// Fails with 42601 if a `jsonpath` uses a method added after PostgreSQL 15.
pub(crate) fn check_jsonpath(value: &Value) -> Result<()> {
    use PathOp::{Abs, Ceiling, Datetime, Double, Floor, KeyValue, Size, Type};
    let Value::JsonPath(path) = value else { return Ok(()) };
    each_path_item(&mut path.expr.clone(), &mut |item| match item {
        PathItem::Method(Abs | Ceiling | Datetime | Double | Floor | KeyValue | Size | Type, _) => Ok(()),
        PathItem::Method(..) => {
            Err(Error::new(SqlState::SYNTAX_ERROR, "syntax error at or near \"(\" of jsonpath input"))
        }
        _ => Ok(()),
    })
}
