//! Parses one statement's text into a [`Command`], with PostgreSQL's syntax errors. Pure logic, without I/O.
//!
//! ```text
//!   PostgreSQL's grammar ──► by the subject of its node ──► a small, simple query or write: also sqlparser
//!            │ syntax error
//!            └──► once more, without an AS OF SYSTEM TIME that stands at no table
//! ```
//!
//! The tree of PostgreSQL's grammar says what a statement is. sqlparser only adds a tree for a key plan, or declines.

use std::sync::{Arc, LazyLock};

use catalog::error::{SqlError, SqlResult};
use pg::{
    ParsedStatement, Subject,
    ast::Node,
    control::{ControlStatement, TransactionControl},
    settings::{ModeScope, TransactionModes},
    token,
};
use sqlparser::{ast::Statement, dialect::PostgreSqlDialect, parser::Parser, tokenizer::Tokenizer};

use super::{
    Command, as_of, as_of_scope, candidate, cursor, inner, row_lock,
    split::skip_blank,
    tokens::{is_character, tokenize},
};

/// Parses one statement. Fails with 42601, and with 54001 if it is nested too deeply.
pub fn parse_one(sql: &str) -> SqlResult<Command> {
    if let Some(command) = plain_transaction_command(skip_blank(sql)) {
        return Ok(command);
    }

    match pg::parse(sql) {
        Ok(statements) => command_of_only(statements, sql),
        Err(error) if error.state() == pg::SqlState::SYNTAX_ERROR => {
            parse_as_of(sql)?.ok_or_else(|| SqlError::located(error, sql))
        }
        Err(error) => Err(SqlError::located(error, sql)),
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

fn parse_with_grammar(sql: &str) -> SqlResult<Command> {
    command_of_only(pg::parse(sql).map_err(|error| SqlError::located(error, sql))?, sql)
}

fn command_of_only(mut statements: Vec<ParsedStatement>, sql: &str) -> SqlResult<Command> {
    let Some(parsed) = statements.pop() else { return Ok(Command::Empty) };
    if !statements.is_empty() {
        return Err(SqlError::syntax("cannot insert multiple commands into a prepared statement"));
    }

    command_of(parsed, sql)
}

/// Returns the command of the statement `sql`.
pub(crate) fn command_of(parsed: ParsedStatement, sql: &str) -> SqlResult<Command> {
    let located = |error| SqlError::located(error, sql);
    if !parsed.past_clauses().is_empty() {
        as_of_scope::check_table_clauses(&parsed)?;
    }

    Ok(match parsed.subject() {
        Subject::Rows if !parsed.past_clauses().is_empty() => Command::Rows(Some(Arc::new(parsed))),
        Subject::Rows => match parse_candidate(&parsed, sql) {
            Some(statement) => Command::Sql(Arc::new(statement), Arc::new(parsed)),
            None => Command::Rows(Some(Arc::new(parsed))),
        },
        Subject::Control if let Some(statement) = ControlStatement::of(&parsed) => {
            Command::Control(Arc::new(statement))
        }
        Subject::Copy => Command::Copy(Arc::new(parsed)),
        Subject::Explain => Command::Explain(Arc::new(inner::parse_explain(&parsed, sql)?)),
        Subject::Prepare => Command::Prepare(Arc::new(inner::parse_prepare(&parsed, sql)?)),
        Subject::Execute => Command::Execute(Arc::new(inner::parse_execute(&parsed)?)),
        Subject::Declare => Command::Declare(Arc::new(cursor::parse_declare(&parsed, sql)?)),
        Subject::Fetch => Command::Fetch(Arc::new(pg::Fetch::of(&parsed).map_err(located)?)),
        _ => Command::Utility(Arc::new(parsed)),
    })
}

/// Returns sqlparser's tree of a statement that may become a key plan. `None` for any other, and if sqlparser declines.
fn parse_candidate(parsed: &ParsedStatement, sql: &str) -> Option<Statement> {
    if !candidate::may_be_key_plan(parsed) {
        return None;
    }
    #[cfg(test)]
    tests::SQLPARSER_RUNS.set(tests::SQLPARSER_RUNS.get() + 1);

    let dialect = PostgreSqlDialect {};
    let mut tokens = Tokenizer::new(&dialect, sql).tokenize_with_location().ok()?;
    let mut locks = Vec::new();
    if matches!(parsed.node(), Node::SelectStmt(select) if !select.lockingClause.is_empty()) {
        (tokens, locks) = row_lock::take(&tokens)?;
    }

    let statements = Parser::new(&dialect).with_tokens_with_locations(tokens).parse_statements().ok()?;
    let [mut statement] = <[Statement; 1]>::try_from(statements).ok()?;
    if let Statement::Query(query) = &mut statement {
        query.locks.extend(locks.into_iter().map(row_lock::encoded));
    }
    Some(statement)
}

/// Parses a statement with an AS OF SYSTEM TIME that stands at no table. Returns `None` if it has no such clause.
fn parse_as_of(sql: &str) -> SqlResult<Option<Command>> {
    let Some(as_of::TakenClause { time, text, only_place }) = as_of::take_clauses(sql)? else { return Ok(None) };

    // The grammar demands at least one mode after SET TRANSACTION.
    let command = if is_set_transaction_without_modes(&text) {
        let scope = ModeScope::Transaction;
        let modes = TransactionModes { scope, isolation: None, read_only: None, deferrable: None };
        Command::Control(Arc::new(ControlStatement::Transaction(TransactionControl::Modes(modes))))
    } else {
        parse_with_grammar(&text)?
    };

    as_of_scope::check_statement_clause(&command, only_place)?;
    Ok(Some(Command::AsOf(Arc::new(time), Arc::new(command), text.into())))
}

fn is_set_transaction_without_modes(sql: &str) -> bool {
    let tokens = tokenize(sql);
    let kinds = Vec::from_iter(tokens.iter().filter(|token| !is_character(token, b';')).map(|token| token.kind));
    matches!(
        kinds[..],
        [token::SET, token::TRANSACTION] | [token::SET, token::LOCAL | token::SESSION, token::TRANSACTION]
    )
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use catalog::error::SqlState;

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

        let by_grammar_alone = "end and chain; begin deferrable; execute p(1); abort; savepoint s; \
            rollback to s; set transaction snapshot 'x'; set a.b = 1; set search_path = system; show all; discard all; \
            listen c; close all; fetch c; copy t to stdout; vacuum; reindex table t; load 'plpgsql'; call p(); \
            create view v as select 1; prepare transaction 'x'";
        for sql in by_grammar_alone.split("; ") {
            assert_eq!(parse_counts(sql), (0, 1), "{sql}");
        }

        for sql in ["select 1", "(select 1)", "select f(a) from t", "select 1 into t"] {
            assert_eq!(parse_counts(sql), (0, 1), "{sql}");
        }
        for sql in ["select * from t where k in (1, $1)", "update t set a = -a", "insert into t values (now())"] {
            assert_eq!(parse_counts(sql), (1, 1), "{sql}");
        }

        assert_eq!(parse_counts(&format!("insert into t values (1){}", ", (1)".repeat(20_000))), (0, 1));
        assert_eq!(parse_counts(&format!("select * from t where a{}", " and b".repeat(100))), (0, 1));
        assert_eq!(parse_counts("begin as of system time '-1s'"), (0, 3));
        assert_eq!(parse_counts("select * from t as of system time '-1s' where k = 1"), (0, 2));

        // The statement within another is read once more, so that its locations refer to its own text.
        for sql in ["explain select 1", "prepare p as select 1", "declare c cursor for select 1"] {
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
    fn what_sqlparser_declines_goes_to_the_analyser() {
        let nested = format!("select * from t where k = {}1{}", "(".repeat(500), ")".repeat(500));
        assert!(matches!(parse_one(&nested), Ok(Command::Rows(Some(_)))));
    }
}
