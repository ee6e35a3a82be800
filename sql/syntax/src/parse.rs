//! Parses one statement's text into a [`Command`], with PostgreSQL's syntax errors. Pure logic, without I/O.
//!
//! ```text
//!   a short query or write ──► PostgreSQL's grammar ──► if it is simple, sqlparser ──► a candidate for a key plan
//!
//!   a long one, EXECUTE ──► sqlparser ──► a candidate for a key plan
//!                              │ declined
//!   any other statement ───────┴──► PostgreSQL's grammar ──► by the subject of its node
//! ```
//!
//! The first word only chooses the parser and the limits that protect its stack. What a statement is, its tree says.

use std::sync::{Arc, LazyLock};

use catalog::error::{SqlError, SqlResult, SqlState};
use pg::{
    Subject,
    control::{ControlStatement, TransactionControl},
    settings::{ModeScope, TransactionModes},
};
use sqlparser::{
    ast::{self, Statement},
    dialect::PostgreSqlDialect,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan, Tokenizer},
};

use super::{
    Command, ExecuteStatement, as_of, candidate, copy, cursor, identifier::relation_name, inner, operator_chains,
    row_lock, split::skip_blank,
};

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
/// The first words of queries and writes.
const ROWS_WORDS: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "VALUES", "TABLE"];
/// The first words of the statements to which [`DEFINITION_CHAIN_FACTOR`] applies.
const DEFINITION_WORDS: &[&str] =
    &["CREATE", "ALTER", "DROP", "COMMENT", "TRUNCATE", "LOCK", "REFRESH", "GRANT", "REVOKE", "REASSIGN"];
/// The first words of the statements whose depth is not estimated, because that would count the parentheses in their
/// strings. A statement within one of them is checked when it is parsed itself.
const ANY_DEPTH_WORDS: &[&str] = &["COPY", "EXPLAIN", "DECLARE", "NOTIFY"];

fn check_length_in_bytes(sql: &str) -> SqlResult<()> {
    if sql.len() <= MAX_STATEMENT_BYTES {
        return Ok(());
    }
    let message = format!("the statement has {} bytes, at most {MAX_STATEMENT_BYTES} are taken", sql.len());
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// Checks a text before PostgreSQL's grammar parses it. Fails with 54000 if it is too long, and with 54001 if it is
/// nested too deeply.
fn check_size(sql: &str) -> SqlResult<()> {
    check_length_in_bytes(sql)?;
    if nesting_depth(sql) > MAX_DEPTH { Err(SqlError::too_complex()) } else { Ok(()) }
}

/// Returns whether the first word of `sql` is one of `keywords`, in any case.
pub fn begins_with(sql: &str, keywords: &[&str]) -> bool {
    is_among(first_word(skip_blank(sql)), keywords)
}

fn first_word(text: &str) -> &str {
    &text[..text.find(|letter: char| !letter.is_ascii_alphabetic()).unwrap_or(text.len())]
}

fn is_among(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| keyword.eq_ignore_ascii_case(word))
}

/// Parses one statement. Fails with 42601, and with 54000 or 54001 if it is too large.
pub fn parse_one(sql: &str) -> SqlResult<Command> {
    check_length_in_bytes(sql)?;
    let body = skip_blank(sql);
    match first_word(body) {
        _ if body.is_empty() => Ok(Command::Empty),
        _ if let Some(command) = plain_transaction_command(body) => Ok(command),
        word if is_among(word, ROWS_WORDS) || body.starts_with('(') => parse_rows(sql),
        word if is_among(word, &["EXECUTE"]) => parse_with_sqlparser(sql),
        word if is_among(word, &["EXPLAIN"])
            && let rest = &body[word.len()..]
            && begins_with(rest, ROWS_WORDS)
            && let Some(explain) = inner::parse_plain_explain(sql, rest) =>
        {
            Ok(Command::Explain(Arc::new(explain)))
        }
        word if is_among(word, &["BEGIN", "START", "SET"]) && as_of::may_have_clause(sql) => {
            parse_transaction_as_of(sql)
        }
        word if is_among(word, DEFINITION_WORDS) => {
            operator_chains::check_text(sql, DEFINITION_CHAIN_FACTOR).and_then(|()| parse_with_grammar(sql))
        }
        word if is_among(word, ANY_DEPTH_WORDS) => parse_without_depth_check(sql),
        _ => parse_with_grammar(sql),
    }
}

/// Returns the command if `sql` begins or ends a transaction block and has no options. Clients seldom prepare these
/// statements, so the grammar reads each of them once for the whole process.
fn plain_transaction_command(sql: &str) -> Option<Command> {
    const TEXTS: [&str; 5] = ["BEGIN", "START TRANSACTION", "COMMIT", "END", "ROLLBACK"];
    static COMMANDS: LazyLock<[Option<Command>; TEXTS.len()]> =
        LazyLock::new(|| TEXTS.map(|text| parse_with_grammar(text).ok()));
    let at = TEXTS.iter().position(|text| text.eq_ignore_ascii_case(sql))?;
    COMMANDS[at].clone()
}

/// Parses a query or a write. A long one goes to sqlparser first, whose tokens show whether it is too complex.
fn parse_rows(sql: &str) -> SqlResult<Command> {
    if !operator_chains::is_short(sql) {
        return parse_with_sqlparser(sql);
    }
    match parse_without_depth_check(sql) {
        Ok(Command::Rows(Some(parsed))) if candidate::may_be_key_plan(parsed.node()) => {
            Ok(match parse_with_sqlparser(sql) {
                Ok(Command::Sql(statement, _)) => Command::Sql(statement, Some(parsed)),
                _ => Command::Rows(Some(parsed)),
            })
        }
        Err(_) if as_of::may_have_clause(sql) => parse_with_sqlparser(sql),
        other => other,
    }
}

fn tokenize(sql: &str) -> Option<Vec<TokenWithSpan>> {
    Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().ok()
}

/// Returns whether a token begins a clause that no key plan has, so that sqlparser's tree would be of no use.
fn rules_out_key_plan(token: &TokenWithSpan) -> bool {
    use sqlparser::keywords::Keyword::{GROUP, JOIN, UNION};
    matches!(&token.token, Token::Word(word) if matches!(word.keyword, GROUP | JOIN | UNION))
}

/// Parses a query, a write or EXECUTE with sqlparser. Whatever that declines is left to PostgreSQL's grammar.
pub(crate) fn parse_with_sqlparser(sql: &str) -> SqlResult<Command> {
    #[cfg(test)]
    tests::SQLPARSER_RUNS.set(tests::SQLPARSER_RUNS.get() + 1);
    let Some(mut tokens) = tokenize(sql) else { return parse_with_grammar(sql) };
    if let Err(error) = operator_chains::check_chain_lengths(&tokens) {
        operator_chains::check_for_grammar(&tokens)?;
        return if as_of::take(tokens)?.1.is_some() { Err(error) } else { parse_with_grammar(sql) };
    }
    // sqlparser reads the number `0x10` as the bit string `X'10'`. Only a key plan is compared with the grammar's tree.
    if begins_with(sql, &["EXECUTE"]) && tokens.iter().any(|token| matches!(token.token, Token::HexStringLiteral(_))) {
        return parse_with_grammar(sql);
    }
    let may_have_as_of = as_of::may_have_clause(sql);
    if !may_have_as_of && (begins_with(sql, &["WITH"]) || tokens.iter().any(rules_out_key_plan)) {
        return parse_with_grammar(sql);
    }
    let mut as_of_clause = None;
    let mut locks = Vec::new();
    if may_have_as_of {
        (tokens, as_of_clause) = as_of::take(tokens)?;
    }
    if row_lock::may_lock(sql) {
        (tokens, locks) = row_lock::take(tokens)?;
    }
    let dialect = PostgreSqlDialect {};
    let mut parser = Parser::new(&dialect).with_recursion_limit(MAX_DEPTH).with_tokens_with_locations(tokens);
    let mut statements = match parser.parse_statements() {
        Ok(statements) => statements.into_iter(),
        Err(ParserError::RecursionLimitExceeded) => return Err(SqlError::too_complex()),
        Err(_) => return parse_with_grammar(sql),
    };
    let mut statement = match (statements.next(), statements.next()) {
        (Some(Statement::Query(query)), None) if has_into(&query.body) => return parse_with_grammar(sql),
        (Some(statement), None) => statement,
        (Some(_), Some(_)) => return Err(multiple_commands_error()),
        (None, _) => return Ok(Command::Empty),
    };
    if !locks.is_empty() {
        let query = row_lock::query_of(&mut statement);
        let query = query.ok_or_else(|| SqlError::syntax("syntax error at or near \"FOR\""))?;
        query.locks = locks.into_iter().map(row_lock::encoded).collect();
    }
    match (statement, as_of_clause) {
        (query @ Statement::Query(_), Some((time, span))) => {
            let command = Command::Sql(Arc::new(query), None);
            Ok(Command::AsOf(Arc::new(time), Arc::new(command), as_of::without_clause(sql, span).into()))
        }
        (_, Some(_)) => Err(misplaced_as_of()),
        (Statement::Execute { name: Some(name), parameters, .. }, None) => {
            let name = relation_name(&name)?.name;
            let arguments = parameters.into_iter().map(Some).collect();
            Ok(Command::Execute(Arc::new(ExecuteStatement { name, text: sql.to_owned(), arguments })))
        }
        (rows @ (Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_)), None) => {
            Ok(Command::Sql(Arc::new(rows), None))
        }
        (_, None) => parse_with_grammar(sql),
    }
}

/// Parses a BEGIN or SET that may have AS OF SYSTEM TIME, which PostgreSQL's grammar lacks.
fn parse_transaction_as_of(sql: &str) -> SqlResult<Command> {
    let Some((tokens, Some((time, span)))) = tokenize(sql).map(as_of::take).transpose()? else {
        return parse_with_grammar(sql);
    };
    let text = as_of::without_clause(sql, span);
    let words = tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_) | Token::SemiColon));
    let words = Vec::from_iter(words.map(|token| token.token.to_string().to_ascii_uppercase())).join(" ");
    let statement = match words.as_str() {
        // The grammar demands at least one mode.
        "SET TRANSACTION" | "SET LOCAL TRANSACTION" | "SET SESSION TRANSACTION" => {
            let scope = ModeScope::Transaction;
            let modes = TransactionModes { scope, isolation: None, read_only: None, deferrable: None };
            Arc::new(ControlStatement::Transaction(TransactionControl::Modes(modes)))
        }
        _ => match parse_with_grammar(&text) {
            Ok(Command::Control(statement)) => statement,
            _ => return parse_with_grammar(sql),
        },
    };
    match &*statement {
        ControlStatement::Transaction(TransactionControl::Modes(modes)) if modes.scope == ModeScope::Session => {
            Err(misplaced_as_of())
        }
        _ => Ok(Command::AsOf(Arc::new(time), Arc::new(Command::Control(statement)), text.into())),
    }
}

fn misplaced_as_of() -> SqlError {
    SqlError::syntax("syntax error: AS OF SYSTEM TIME is for SELECT, BEGIN and SET TRANSACTION")
        .with_hint("Other statements are run behind BEGIN AS OF SYSTEM TIME.")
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

fn multiple_commands_error() -> SqlError {
    SqlError::syntax("cannot insert multiple commands into a prepared statement")
}

/// Parses a statement with PostgreSQL's grammar. Fails with 54001 if it is nested too deeply.
fn parse_with_grammar(sql: &str) -> SqlResult<Command> {
    check_size(sql).and_then(|()| parse_without_depth_check(sql))
}

fn parse_without_depth_check(sql: &str) -> SqlResult<Command> {
    let located = |error| SqlError::located(error, sql);
    let mut statements = pg::parse(sql).map_err(located)?;
    let Some(parsed) = statements.pop() else { return Ok(Command::Empty) };
    if !statements.is_empty() {
        return Err(multiple_commands_error());
    }
    Ok(match parsed.subject() {
        Subject::Rows => Command::Rows(Some(Arc::new(parsed))),
        Subject::Control if let Some(statement) = ControlStatement::of(&parsed) => {
            Command::Control(Arc::new(statement))
        }
        Subject::Copy => Command::Copy(Arc::new(copy::parse_copy(&parsed, sql)?)),
        Subject::Explain => Command::Explain(Arc::new(inner::parse_explain(&parsed, sql)?)),
        Subject::Prepare => Command::Prepare(Arc::new(inner::parse_prepare(&parsed, sql)?)),
        Subject::Execute => Command::Execute(Arc::new(inner::parse_execute(&parsed, sql)?)),
        Subject::Declare => Command::Declare(Arc::new(cursor::parse_declare(&parsed, sql)?)),
        Subject::Fetch => Command::Fetch(Arc::new(pg::Fetch::of(&parsed).map_err(located)?)),
        _ => Command::Utility(Arc::new(parsed)),
    })
}

/// Returns an upper bound of a text's nesting depth of parentheses and brackets. Those in strings count too.
fn nesting_depth(sql: &str) -> usize {
    let mut depth = 0usize;
    let mut deepest = 0;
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

/// Converts sqlparser's error to PostgreSQL's wording, with the position taken from its message.
pub fn syntax(error: ParserError, sql: &str) -> SqlError {
    let text = match error {
        ParserError::RecursionLimitExceeded => return SqlError::too_complex(),
        ParserError::ParserError(text) | ParserError::TokenizerError(text) => text,
    };
    let (what, place) = text.rsplit_once(" at Line: ").unwrap_or((&text, ""));
    let position = error_position(place, sql);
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
fn error_position(place: &str, sql: &str) -> Option<u32> {
    let (line, column) = place.split_once(", Column: ")?;
    as_of::characters(sql, line.trim().parse().ok()?, column.trim().parse().ok()?)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub static SQLPARSER_RUNS: Cell<u64> = const { Cell::new(0) };
    }

    /// Returns how often sqlparser and PostgreSQL's grammar read a statement.
    fn parse_counts(sql: &str) -> (u64, u64) {
        let before = (SQLPARSER_RUNS.get(), pg::parsed::parse_count());
        parse_one(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
        (SQLPARSER_RUNS.get() - before.0, pg::parsed::parse_count() - before.1)
    }

    #[test]
    fn a_statement_is_read_only_by_the_parsers_that_it_needs() {
        parse_one("BEGIN").unwrap();
        assert_eq!(["begin", " Commit"].map(parse_counts), [(0, 0); 2]);
        let by_grammar_alone = "end and chain; begin deferrable; begin as of system time '-1s'; abort; savepoint s; \
            rollback to s; set transaction snapshot 'x'; set a.b = 1; set search_path = system; show all; discard all; \
            listen c; close all; fetch c; copy t to stdout; vacuum; reindex table t; load 'plpgsql'; call p(); \
            create view v as select 1; prepare transaction 'x'";
        for sql in by_grammar_alone.split("; ") {
            assert_eq!(parse_counts(sql), (0, 1), "{sql}");
        }
        for sql in ["select 1", "(select 1)", "select f(a) from t", "select 1 into t", "explain select 1"] {
            assert_eq!(parse_counts(sql), (0, 1), "{sql}");
        }
        for sql in ["select * from t where k in (1, $1)", "update t set a = -a", "insert into t values (now())"] {
            assert_eq!(parse_counts(sql), (1, 1), "{sql}");
        }
        assert_eq!(parse_counts("execute p(1)"), (1, 0));
        // The statement within another is read once more, so that its locations refer to its own text.
        for sql in ["explain verbose select 1", "prepare p as select 1", "declare c cursor for select 1"] {
            assert_eq!(parse_counts(sql), (0, 2), "{sql}");
        }
    }

    #[test]
    fn transaction_control_is_told_from_its_node() {
        let control = |sql: &str| match parse_one(sql) {
            Ok(Command::Control(statement)) => format!("{statement:?}"),
            other => panic!("{sql}: {other:?}"),
        };
        assert_eq!(control("end work and chain"), "Transaction(Commit { chain: true })");
        assert_eq!(control("rollback to savepoint S"), r#"Transaction(RollbackTo("s"))"#);
        assert_eq!(control("set transaction snapshot '1-2-1'"), r#"Transaction(ImportSnapshot("1-2-1"))"#);
        assert_eq!(control("deallocate prepare all"), "Deallocate(None)");
        assert_eq!(control("unlisten *"), "Unlisten(None)");
    }

    #[test]
    fn arguments_that_sqlparser_declines_are_kept_as_text() {
        let Ok(Command::Execute(execute)) = parse_one("execute p(array[1, 2], 1 isnull)") else { panic!("no EXECUTE") };
        assert!(matches!(&execute.arguments[..], [None, None]));
    }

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
        assert!(matches!(parse_one("abort").unwrap(), Command::Control(_)));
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
