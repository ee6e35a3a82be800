//! Supports PL/pgSQL's `EXECUTE 'EXECUTE name (1)'`, which returns the rows of a prepared statement to INTO, FOR or
//! OPEN.
//!
//! The rupg library accepts rows only from queries, so the text is replaced by the prepared statement with its
//! arguments inlined as constants.

use rupg_analyze::Query;
use rupg_common::{Error, Result, SqlState};
use rupg_sql::{Lexer, nodes::Node, token};
use rupg_types::Value;

use super::utility_parameters::{Argument, numbered, substitute};
use crate::{
    Prepare, Rows,
    parse::parsed::{ParsedStatement, parse},
    runtime::Runtime,
};

/// If `text` is `EXECUTE name (…)`, replaces it with the text of that prepared statement, with the arguments inlined.
/// Fails with 26000 for an unknown statement name, and with 42601 or 42804 for wrong arguments.
///
/// The callback `cover` returns a runtime that can resolve the names in a text. `read` runs a parsed query, and
/// `compute` runs an analysed one.
pub(crate) fn expand<'a>(
    text: &mut String,
    cover: impl Fn(&str) -> Result<&'a Runtime<'a>>,
    read: impl Fn(&ParsedStatement) -> Result<Rows>,
    compute: impl Fn(&Query) -> Result<Rows>,
) -> Result<()> {
    let one =
        |text: &str| parse(text)?.pop().ok_or_else(|| Error::new(SqlState::SYNTAX_ERROR, "the statement is empty"));
    if !Lexer::new(text).next_token().is_ok_and(|first| first.kind == token::EXECUTE) {
        return Ok(());
    }
    let Node::ExecuteStmt(execute) = one(text)?.node else { return Ok(()) };
    let name = execute.name.as_deref().unwrap_or_default();
    let all = read(&one("SELECT name, statement, parameter_types FROM pg_catalog.pg_prepared_statements")?)?;
    let row = all.iter().find(|row| row.first().and_then(Value::as_str) == Some(name));
    let Some([_, Value::Text(source), Value::Array(types)]) = row.map(Vec::as_slice) else {
        let message = format!("prepared statement \"{name}\" does not exist");
        return Err(Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message));
    };
    let types = Vec::from_iter(types.values.iter().flatten().filter_map(Value::as_oid));
    if !types.is_empty() && types.len() != execute.params.len() {
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format!("Expected {} parameters but got {}.", types.len(), execute.params.len());
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }
    let runtime = cover(&format!("{source}\n; {text}"))?;
    let query = rupg_analyze::execute_params(&execute.params, &types, runtime)?;
    let values = compute(&query)?.pop().unwrap_or_default();
    let arguments = query.targets.iter().zip(&values).map(|(target, value)| Argument::new(&target.expr, value));
    // `source` is a whole PREPARE command, unless the statement was prepared through the extended protocol.
    let source = Prepare::parse(source).map_or_else(|_| source.clone(), |prepare| prepare.statement.text);
    *text = substitute(&source, one(&source)?.node, &numbered(arguments.collect()), runtime)?;
    Ok(())
}
