//! Supports PL/pgSQL's EXECUTE of a string with several statements. PostgreSQL runs them all; the rupg library runs
//! only the first.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::Node;

use crate::parse::parsed::{Kind, ParsedStatement, first_parameter, not_yet, parse};

/// Splits the `text` of a PL/pgSQL EXECUTE that has several statements. Leaves the last statement in `text` for the
/// interpreter, and returns the earlier ones, which the caller runs first.
///
/// Fails with 42P11 if the EXECUTE opens a cursor. Fails with 0A000 if an earlier statement is transaction control, or
/// uses `$n`: only the interpreter has the USING values.
pub(crate) fn take_leading(text: &mut String, is_cursor: bool) -> Result<Vec<ParsedStatement>> {
    // Ignore syntax errors here; the interpreter reports them.
    let mut leading = if text.contains(';') { parse(text).unwrap_or_default() } else { Vec::new() };
    let Some(last) = leading.pop().filter(|_| !leading.is_empty()) else { return Ok(leading) };
    if is_cursor {
        return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor"));
    }
    if leading.iter().any(|statement| matches!(statement.node, Node::TransactionStmt(_))) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "EXECUTE of transaction commands is not implemented"));
    }
    if leading.iter().any(|statement| statement.kind() == Kind::Rows && first_parameter(statement.text()).is_some()) {
        return Err(not_yet("a parameter before the last statement of EXECUTE"));
    }
    last.text().clone_into(text);
    Ok(leading)
}
