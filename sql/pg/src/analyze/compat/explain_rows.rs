//! Lets EXPLAIN return rows to PL/pgSQL's INTO, FOR, OPEN and RETURN QUERY. The rupg library's interpreter accepts rows
//! only from queries.
//!
//! So the EXPLAIN is replaced by a placeholder query, which has the same output column and is never run. Its first WITH
//! query carries the EXPLAIN's text. The second is analysed to find out which names are PL/pgSQL variables, as in
//! [`super::utility_parameters`].
//!
//! ```text
//!   EXPLAIN SELECT n  →  WITH "…" AS (SELECT 'EXPLAIN SELECT n'), "…" AS (SELECT n) SELECT NULL::text AS "QUERY PLAN"
//! ```

use rupg_analyze::{Expr, ExprKind, Func, Query, Target};
use rupg_common::{Error, Result};
use rupg_sql::{Lexer, nodes::Node, token};
use rupg_types::{Array, Value, oid};

use super::utility_parameters::{Argument, numbered, resolve, substitute};
use crate::{
    Explain,
    functions::overrides,
    parse::{
        parsed::{Kind, not_yet, parse, table_name},
        walk::each_node,
    },
    runtime::Runtime,
};

/// An EXPLAIN in PL/pgSQL is replaced by a placeholder SELECT. This constant and the next name its two WITH queries:
/// one holds the EXPLAIN's text, and the other the explained query.
const STATEMENT: &str = "text of EXPLAIN";
const PROBE: &str = "query of EXPLAIN";

/// If `text` is an EXPLAIN, returns a placeholder SELECT that carries this text through the PL/pgSQL interpreter.
/// `has_variables` tells whether the EXPLAIN can refer to PL/pgSQL variables; in a dynamic EXECUTE it cannot.
pub(crate) fn marker(text: &str, has_variables: bool) -> Option<String> {
    Lexer::new(text).next_token().ok().filter(|first| first.kind == token::EXPLAIN)?;
    let Node::ExplainStmt(explain) = tree(text).ok()? else { return None };
    let format = explain.options.iter().flatten().rev().find_map(|option| match option {
        Node::DefElem(option) if option.defname.as_deref() == Some("format") => option.arg.as_ref(),
        _ => None,
    });
    let type_name = match format {
        Some(Node::String(name)) if matches!(&**name, "json" | "xml") => &**name,
        _ => "text",
    };
    let inner = Explain::parse(text).ok()?.statement.text;
    let has_probe = has_variables && parse(&inner).ok()?.pop()?.kind() == Kind::Rows;
    // A trailing `--` comment would swallow the closing parenthesis.
    let end = if inner.contains("--") { "\n" } else { "" };
    let probe = if has_probe { format!(", \"{PROBE}\" AS ({inner}{end})") } else { String::new() };
    let literal = text.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n");
    Some(format!(
        "WITH \"{STATEMENT}\" AS (SELECT E'{literal}'){probe} SELECT NULL::pg_catalog.{type_name} AS \"QUERY PLAN\""
    ))
}

/// If `query` is the placeholder SELECT that replaced an EXPLAIN in PL/pgSQL, returns the text of that EXPLAIN.
pub(crate) fn statement(query: &Query) -> Option<&str> {
    query.ctes.first().filter(|cte| cte.name == STATEMENT)?.query.targets.first()?.expr.as_const()?.as_str()
}

/// Returns the text of an EXPLAIN in PL/pgSQL, with the values of the variables or USING arguments written in as
/// constants.
///
/// Fails with 0A000 if the explained query reads a trigger's transition table, because the session runs the EXPLAIN
/// outside the trigger.
pub(crate) fn with_arguments(
    text: &str,
    (query, parameters): (&Query, &[Value]),
    using: Vec<Argument>,
    runtime: &Runtime<'_>,
) -> Result<String> {
    let arguments = match marker(text, true).filter(|_| query.ctes.iter().any(|cte| cte.name == PROBE)) {
        Some(source) => resolve(tree(&source)?, query, parameters),
        None => numbered(using),
    };
    let mut query = innermost(tree(text)?).ok_or_else(|| Error::internal("EXPLAIN of no statement"))?;
    let mut reads_transition = false;
    each_node(&mut query, &mut |node| {
        if let Node::RangeVar(table) = node
            && let (None, name) = table_name(table)
        {
            reads_transition |= runtime.transition_table(&name).is_some();
        }
    });
    if reads_transition {
        return Err(not_yet("EXPLAIN of a query over a transition table"));
    }
    substitute(text, query, &arguments, runtime)
}

/// Builds a query that returns `rows`, the output lines of an EXPLAIN. `marker` is the placeholder SELECT that replaced
/// the EXPLAIN in PL/pgSQL, and supplies the output column's name and type.
pub(crate) fn result(marker: &Query, rows: &[String]) -> Query {
    let target = |column: &Target| {
        let rows = Array::one(rows.iter().map(|row| Some(Value::Text(row.clone()))).collect());
        let rows = Expr::new(ExprKind::Const(Value::Array(Box::new(rows))), oid::TEXT_ARRAY);
        let call = Func { retset: true, ..overrides::plain_call(overrides::UNNEST, vec![rows]) };
        // The column has the type `json` or `xml` for those EXPLAIN formats. The text rows need no cast, because values
        // of both types are held as text.
        Target { expr: Expr::new(ExprKind::Func(call), column.expr.ty), ..column.clone() }
    };
    Query { targets: marker.targets.iter().map(target).collect(), ..Query::default() }
}

fn tree(text: &str) -> Result<Node> {
    Ok(parse(text)?.pop().ok_or_else(|| Error::internal("an empty statement"))?.node)
}

/// Unwraps EXPLAIN, CREATE TABLE AS and DECLARE CURSOR, and returns the statement inside. For EXECUTE, returns its
/// argument list.
fn innermost(statement: Node) -> Option<Node> {
    match statement {
        Node::ExplainStmt(outer) => innermost(outer.query?),
        Node::CreateTableAsStmt(outer) => innermost(outer.query?),
        Node::DeclareCursorStmt(outer) => outer.query,
        Node::ExecuteStmt(execute) => Some(Node::List(execute.params)),
        other => Some(other),
    }
}
