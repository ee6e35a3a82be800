//! A recursive query of WITH that changes data, and refers to itself from a WITH clause of its own. The rupg library
//! misses that reference in its check, and then fails with an internal error.

use rupg_common::{Error, SqlState};
use rupg_sql::nodes::Node;

use crate::parse::walk::each_node;

/// If `error` is that internal error, returns PostgreSQL's error 42P19 for `statement`.
pub(crate) fn translate_error(statement: &Node, error: &Error) -> Option<Error> {
    if error.message() != "a reference to a query of WITH with no columns" {
        return None;
    }
    let mut found = None;
    each_node(&mut statement.clone(), &mut |node| {
        if let Node::CommonTableExpr(query) = node
            && !matches!(query.ctequery, Some(Node::SelectStmt(_)))
            && found.is_none()
        {
            let name = query.ctename.as_deref().unwrap_or_default();
            let message = format!("recursive query \"{name}\" must not contain data-modifying statements");
            let position = usize::try_from(query.location).ok();
            found = Some(Error::new(SqlState::INVALID_RECURSION, message).with_position(position));
        }
    });
    found
}
