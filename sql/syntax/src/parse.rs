//! Parses one statement's text into a [`Command`], with PostgreSQL's syntax errors. Pure logic, without I/O.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use pg::settings::{ModeScope, TransactionModes};
use sqlparser::{
    ast,
    dialect::PostgreSqlDialect,
    parser::{Parser, ParserError},
    tokenizer::Tokenizer,
};

use super::{Command, as_of, copy, cursor, inner, operator_chains, precedence, row_lock, split::skip_blank};

/// The stack size for threads that run sessions. Parser, planner and expressions recurse as deep as a statement is
/// nested, and the limits below are chosen to fit this stack in a debug build.
pub const THREAD_STACK_BYTES: usize = 16 << 20;
/// The stack size for threads that also run users' functions, which may call each other.
pub const FUNCTION_THREAD_STACK_BYTES: usize = THREAD_STACK_BYTES + pg::CALL_STACK_BYTES;
/// Deepest nesting of parentheses and subqueries that is parsed; deeper is 54001.
pub const MAX_DEPTH: usize = 100;
/// Longest statement, in bytes; the parser needs many times as much memory.
pub const MAX_STATEMENT_BYTES: usize = 16 << 20;
/// How many times longer an operator chain (`a + b + …`) may be in DDL than in a query. DDL is not planned, so only the
/// stack size limits its chains.
const DEFINITION_CHAIN_FACTOR: usize = 10;

fn check_length_in_bytes(sql: &str) -> SqlResult<()> {
    if sql.len() <= MAX_STATEMENT_BYTES {
        return Ok(());
    }
    let message = format!("the statement has {} bytes, at most {MAX_STATEMENT_BYTES} are taken", sql.len());
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// Checks a text before PostgreSQL's grammar parses it. Fails with 54000 if it is too long, and with 54001 if it is
/// nested too deeply.
pub fn check_size(sql: &str) -> SqlResult<()> {
    check_length_in_bytes(sql)?;
    if nesting(sql) > MAX_DEPTH { Err(SqlError::too_complex()) } else { Ok(()) }
}

/// Parses one statement.
pub fn parse_one(sql: &str) -> SqlResult<Command> {
    check_length_in_bytes(sql)?;
    let body = skip_blank(sql);
    if body.is_empty() {
        return Ok(Command::Empty);
    }
    let word_len = body.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(body.len());
    match body[..word_len].to_ascii_uppercase().as_str() {
        "CREATE" | "ALTER" | "DROP" | "COMMENT" | "TRUNCATE" | "LOCK" | "REFRESH" | "GRANT" | "REVOKE" | "REASSIGN" => {
            return operator_chains::check_text(sql, DEFINITION_CHAIN_FACTOR).and_then(|()| by_grammar(sql));
        }
        "COPY" => return copy::parse(sql).map(|copy| Command::Copy(Arc::new(copy))),
        "ABORT" => return statement(&format!("ROLLBACK{}", &body[word_len..]), sql),
        "PREPARE" => return inner::prepare(sql).map(|prepare| Command::Prepare(Arc::new(prepare))),
        "EXPLAIN" => return inner::explain(sql).map(|explain| Command::Explain(Arc::new(explain))),

        "DECLARE" => return cursor::declare(sql).map(|declare| Command::Declare(Arc::new(declare))),
        "FETCH" | "MOVE" => {
            let fetch = pg::Fetch::parse(sql).map_err(|error| SqlError::located(error, sql))?;
            return Ok(Command::Fetch(Arc::new(fetch)));
        }
        "SHOW" => return show(sql),
        "CALL" | "DO" | "MERGE" => return by_grammar(sql),
        _ => {}
    }
    statement(sql, sql)
}

/// Parses SHOW with PostgreSQL's grammar, and returns it with the setting's whole name as one identifier.
fn show(sql: &str) -> SqlResult<Command> {
    let Command::Utility(parsed) = by_grammar(sql)? else { return Err(SqlError::internal("no SHOW")) };
    let name = pg::settings::shown_setting(&parsed).unwrap_or_default();
    Ok(Command::Sql(Arc::new(ast::Statement::ShowVariable { variable: vec![ast::Ident::new(name)] })))
}

/// Parses the text `parsed` with sqlparser. Error positions refer to `sql`, the text that the client wrote.
fn statement(parsed: &str, sql: &str) -> SqlResult<Command> {
    let dialect = PostgreSqlDialect {};
    let Ok(mut tokens) = Tokenizer::new(&dialect, parsed).tokenize_with_location() else { return by_grammar(sql) };
    tokens = precedence::plainly_called(precedence::spelled_out(tokens));
    if let Err(error) = operator_chains::check(&tokens) {
        operator_chains::check_for_grammar(&tokens)?;
        return if as_of::take(tokens)?.1.is_some() { Err(error) } else { by_grammar(sql) };
    }
    let mut moment = None;
    if as_of::may_look_back(parsed) {
        (tokens, moment) = as_of::take(tokens)?;
    }
    let past = moment.map(|(moment, clause)| (moment, as_of::left_out(sql, clause)));
    let mut locks = Vec::new();
    if row_lock::may_lock(parsed) {
        (tokens, locks) = row_lock::take(tokens)?;
    }
    let mut parser = Parser::new(&dialect).with_recursion_limit(MAX_DEPTH).with_tokens_with_locations(tokens);
    let mut statements = match parser.parse_statements() {
        Ok(statements) => statements.into_iter(),
        Err(ParserError::RecursionLimitExceeded) => return Err(SqlError::too_complex()),
        Err(_) => match past.as_ref().map(|(_, text)| by_grammar(text)) {
            Some(Ok(Command::Sql(begin))) => vec![Arc::unwrap_or_clone(begin)].into_iter(),
            Some(Ok(Command::Utility(parsed))) => match TransactionModes::of(&parsed) {
                Some(modes) => vec![transaction_control(&modes)].into_iter(),
                None => return by_grammar(sql),
            },
            _ => return by_grammar(sql),
        },
    };
    let mut one = match (statements.next(), statements.next()) {
        (None, _) => return Ok(Command::Empty),
        (Some(ast::Statement::Query(query)), None) if has_into(&query.body) => return by_grammar(sql),
        (Some(set @ ast::Statement::Set(ast::Set::SetTransaction { .. })), None) => set,
        (Some(ast::Statement::Set(_) | ast::Statement::Reset(_)), None) => return by_grammar(sql),
        (Some(one), None) => one,
        (Some(_), Some(_)) => return Err(several_commands()),
    };
    precedence::regroup(&mut one)?;
    if !locks.is_empty() {
        let query = row_lock::query_of(&mut one);
        let query = query.ok_or_else(|| SqlError::syntax("syntax error at or near \"FOR\""))?;
        query.locks = locks.into_iter().map(row_lock::encoded).collect();
    }
    match past {
        None => Ok(Command::Sql(Arc::new(one))),
        Some((moment, text)) if may_be_past(&one) => Ok(Command::AsOf(Arc::new(moment), Arc::new(one), text.into())),
        Some(_) => Err(SqlError::syntax("syntax error: AS OF SYSTEM TIME is for SELECT, BEGIN and SET TRANSACTION")
            .with_hint("Other statements are run behind BEGIN AS OF SYSTEM TIME.")),
    }
}

/// Returns whether the query is a SELECT INTO.
fn has_into(body: &ast::SetExpr) -> bool {
    match body {
        ast::SetExpr::Select(select) => select.into.is_some(),
        ast::SetExpr::SetOperation { left, .. } => has_into(left),
        ast::SetExpr::Query(query) => has_into(&query.body),
        _ => false,
    }
}

fn several_commands() -> SqlError {
    SqlError::syntax("cannot insert multiple commands into a prepared statement")
}

/// Parses a statement with PostgreSQL's grammar. Used for all DDL, and for any statement that sqlparser cannot parse.
fn by_grammar(sql: &str) -> SqlResult<Command> {
    check_size(sql)?;
    let mut all = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?;
    Ok(match all.pop() {
        None => Command::Empty,
        Some(_) if !all.is_empty() => return Err(several_commands()),
        Some(one) if matches!(one.kind(), pg::Kind::Rows | pg::Kind::Code) => Command::Rows,
        Some(one) => match TransactionModes::of(&one).filter(|modes| modes.deferrable.is_none()) {
            Some(modes) => Command::Sql(Arc::new(transaction_control(&modes))),
            None => Command::Utility(Arc::new(one)),
        },
    })
}

/// Converts a BEGIN or SET TRANSACTION from PostgreSQL's parse tree to sqlparser's, which is the form that the session
/// runs. DEFERRABLE is omitted, because sqlparser cannot represent it.
pub fn transaction_control(statement: &TransactionModes) -> ast::Statement {
    use sqlparser::ast::{
        TransactionAccessMode as Access, TransactionIsolationLevel as Level, TransactionMode as Mode,
    };
    let level = statement.isolation.as_deref().map(|level| match level {
        "serializable" => Level::Serializable,
        "repeatable read" => Level::RepeatableRead,
        "read uncommitted" => Level::ReadUncommitted,
        _ => Level::ReadCommitted,
    });
    let access = statement.read_only.map(|read_only| if read_only { Access::ReadOnly } else { Access::ReadWrite });
    let modes = level.map(Mode::IsolationLevel).into_iter().chain(access.map(Mode::AccessMode)).collect();
    match statement.scope {
        ModeScope::Begin => ast::Statement::StartTransaction {
            modes,
            begin: true,
            transaction: None,
            modifier: None,
            statements: Vec::new(),
            exception: None,
            has_end_keyword: false,
        },
        scope => ast::Statement::Set(ast::Set::SetTransaction {
            modes,
            snapshot: None,
            session: scope == ModeScope::Session,
        }),
    }
}

/// Returns an upper bound of a text's nesting depth of parentheses and brackets. Those in strings count too.
fn nesting(sql: &str) -> usize {
    let (mut depth, mut deepest) = (0usize, 0);
    for byte in sql.bytes() {
        match byte {
            b'(' | b'[' => depth += 1,
            b')' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Returns whether the statement may have AS OF SYSTEM TIME.
fn may_be_past(statement: &ast::Statement) -> bool {
    matches!(
        statement,
        ast::Statement::Query(_)
            | ast::Statement::StartTransaction { .. }
            | ast::Statement::Set(ast::Set::SetTransaction { session: false, .. })
    )
}

/// Converts sqlparser's error to PostgreSQL's wording, with the position taken from its message.
pub fn syntax(error: ParserError, sql: &str) -> SqlError {
    let text = match error {
        ParserError::RecursionLimitExceeded => return SqlError::too_complex(),
        ParserError::ParserError(text) | ParserError::TokenizerError(text) => text,
    };
    let (what, place) = text.rsplit_once(" at Line: ").unwrap_or((&text, ""));
    let position = position(place, sql);
    let error = match what.rsplit_once("found: ") {
        Some((expected, "EOF")) => {
            SqlError::syntax("syntax error at end of input").with_detail(expected.trim_end_matches(", ").to_owned())
        }
        Some((expected, found)) => SqlError::syntax(format!("syntax error at or near \"{found}\""))
            .with_detail(expected.trim_end_matches(", ").to_owned()),
        None => SqlError::syntax(format!("syntax error: {what}")),
    };
    match position {
        Some(position) => error.with_position(position),
        None => error,
    }
}

/// Converts the end of a parser message, such as `3, Column: 7`, to a 1-based character position.
fn position(place: &str, sql: &str) -> Option<u32> {
    let (line, column) = place.split_once(", Column: ")?;
    characters(sql, line.trim().parse().ok()?, column.trim().parse().ok()?)
}

/// Converts a 1-based line and column to a 1-based character position.
pub fn characters(sql: &str, line: usize, column: usize) -> Option<u32> {
    let before: usize = sql.split('\n').take(line.checked_sub(1)?).map(|line| line.chars().count() + 1).sum();
    u32::try_from(before + column).ok()
}

/// Returns the first one or two keywords of a statement, for "not supported" errors.
pub fn shown(statement: &ast::Statement) -> String {
    let text = statement.to_string();
    let words: Vec<&str> =
        text.split_whitespace().take(2).filter(|word| word.chars().all(char::is_uppercase)).collect();
    if words.is_empty() { "this statement".to_owned() } else { words.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_postgresqls() {
        let error = parse_one("select 1 +\n from t where )").unwrap_err();
        assert_eq!(error.sqlstate, SqlState::SYNTAX_ERROR);
        assert!(error.message.starts_with("syntax error at or near"), "{}", error.message);
        assert!(error.position.is_some());
        assert_eq!(parse_one("select (").unwrap_err().message, "syntax error at end of input");
        let deep = format!("select {}1{}", "(".repeat(10_000), ")".repeat(10_000));
        assert_eq!(parse_one(&deep).unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
        let long = format!("select 1{}", " + 1".repeat(100_000));
        assert_eq!(parse_one(&long).unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
        let long = format!("select 1{}", "::int8".repeat(100_000));
        assert_eq!(parse_one(&long).unwrap_err().sqlstate, SqlState::STATEMENT_TOO_COMPLEX);
        assert!(matches!(parse_one(" -- nothing").unwrap(), Command::Empty));
        assert!(matches!(parse_one("abort").unwrap(), Command::Sql(_)));
        assert!(parse_one("prepare transaction as select 1").is_ok());
    }

    #[test]
    fn only_operators_make_an_expression_long() {
        let signs = "+-*/%<=>".repeat(1000);
        for text in [
            format!("/{0}\n * a box\n {0}/ select 1", "*".repeat(5000)),
            format!("select 1 --{signs}\n + 1"),
            format!("select 'it''s {signs}', E'\\'{signs}', $$'{signs}$$, $x$ {signs} $x$"),
            format!("select 1 as \"{signs}\""),
            format!("select * from t where a in (1{})", ", -1".repeat(5000)),
        ] {
            assert!(parse_one(&text).is_ok(), "{}", &text[..60]);
        }
    }
}
