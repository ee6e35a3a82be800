//! Lets the query within EXPLAIN, CREATE TABLE AS or DECLARE read the variables and arguments of a function.
//!
//! The session runs such a statement from its text, without parameters. So the query is analysed here, and deparsed
//! with the values as constants.

use std::ops::Range;

use analyzer::{
    Analyzer,
    ddl::Utility,
    deparse::{Deparser, Rows},
};
use pg::{
    DeclareCursor, Explain, Kind, ParsedStatement, Result, Value,
    ast::{Node, ObjectType},
    pg_error,
    tree::{self, ExprKind, Query},
};

use super::frame::CallFrame;

/// Parses a text that holds one statement.
pub(super) fn parse_single_statement(text: &str) -> Result<ParsedStatement> {
    pg::parse(text)?.pop().ok_or_else(|| pg_error!(SYNTAX_ERROR, "syntax error at end of input"))
}

/// Returns the query within a utility statement, and its byte range in the statement's source.
fn query_within_utility(parsed: &ParsedStatement, database: &str) -> Result<Option<(ParsedStatement, Range<usize>)>> {
    let (source, statement_range) = parsed.source();
    let start = statement_range.start;
    let text = &source[statement_range];

    // The query's position is a number of characters after the byte offset `start`.
    let (start, characters, inner) = match parsed.node() {
        Node::ExplainStmt(_) => {
            Explain::of(parsed, text).map(|explain| (start, explain.statement.at, explain.statement.text))?
        }
        Node::DeclareCursorStmt(_) => {
            DeclareCursor::of(parsed, text).map(|declare| (start, declare.query_at, declare.query))?
        }
        Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_TABLE => {
            match Utility::of(parsed, database)? {
                Some(Utility::CreateTableAs(outer)) => (0, outer.query_at, outer.query),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    };

    let offset = start + source[start..].chars().take(characters).map(char::len_utf8).sum::<usize>();
    // The inner statement may be a utility statement again, as in EXPLAIN CREATE TABLE AS.
    let query_and_range = match parse_single_statement(&inner)? {
        query if query.kind() == Kind::Rows => Some((query, 0..inner.len())),
        utility => query_within_utility(&utility, database)?,
    };
    Ok(query_and_range.map(|(query, range)| (query, offset + range.start..offset + range.end)))
}

/// Returns the text of a utility statement with the values of its query's parameters as constants. `analyze` gives that
/// query and those values. The position of an error refers to the statement's source.
pub(super) fn inline_parameter_values(
    frame: &CallFrame<'_>,
    outer: &ParsedStatement,
    analyze: impl FnOnce(Analyzer<'_>, &Node) -> Result<(Query, Vec<Value>)>,
) -> Result<String> {
    let view = frame.analysis_context();
    let session = frame.session_snapshot();
    let Some((parsed, range)) = query_within_utility(outer, &session.database)? else {
        return Ok(outer.text().to_owned());
    };

    // An error's position refers to the inner query, so it is shifted into the outer statement.
    let (mut query, values) = analyze(frame.analyzer(&view, &session), parsed.node()).map_err(|error| {
        let position = error.position().map(|position| position + range.start);
        error.with_position(position)
    })?;

    // Replace each parameter by its value.
    let mut has_parameter = false;
    tree::visit_queries_mut(&mut query, &mut |query| {
        for expr in query.exprs_mut() {
            expr.each_mut(0, &mut |expr, _| {
                if let ExprKind::Param(number) = expr.kind {
                    expr.kind = ExprKind::Const(values.get(number - 1).cloned().unwrap_or(Value::Null));
                    has_parameter = true;
                }
                false
            });
        }
    });
    if !has_parameter {
        return Ok(outer.text().to_owned());
    }

    // Turn the query back into SQL, and splice it between the text before and after it.
    let query_text = Deparser::stored(&view.catalog).statement(&query, Rows::None);
    frame.expression_runtime().activate();
    let (source, statement_range) = outer.source();
    let head = &source[statement_range.start..range.start];
    let tail = source.get(range.end..statement_range.end).unwrap_or_default();
    Ok(format!("{} {} {tail}", head.trim_start(), query_text?))
}
