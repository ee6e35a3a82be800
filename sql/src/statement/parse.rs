//! One statement's text to a [`Command`], with PostgreSQL's syntax errors. PURE.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, SqlState};
use sqlparser::{
    ast,
    dialect::PostgreSqlDialect,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan, Tokenizer, Whitespace},
};

use super::{
    Command, as_of, chains, copy, create_as, cursor, deferrable, inner, partition_columns, regrouped, respelled,
    row_lock, sequence, split::skip_blank,
};

/// Stack that a thread needs which runs sessions: parser, planner and expressions recurse as deep as a statement is nested, and
/// the bounds below are what this much stack holds in a debug build.
pub const THREAD_STACK_BYTES: usize = 16 << 20;
/// Deepest nesting of parentheses and subqueries that is parsed; deeper is 54001.
pub const MAX_DEPTH: usize = 100;
/// Longest statement, in bytes; the parser needs many times as much memory.
pub const MAX_STATEMENT_BYTES: usize = 16 << 20;

fn check_length_in_bytes(sql: &str) -> SqlResult<()> {
    if sql.len() <= MAX_STATEMENT_BYTES {
        return Ok(());
    }
    let message = format!("the statement has {} bytes, at most {MAX_STATEMENT_BYTES} are taken", sql.len());
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// 54000 and 54001 for a text that PostgreSQL's grammar is not to read: it is too long, or nested too deep.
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
        "CREATE" | "ALTER" | "DROP" | "COMMENT" if defines(body).is_some() => {
            return defines(body).map_or(Ok(Command::Empty), |tag| Ok(Command::Define(tag)));
        }
        "COPY" => return copy::parse(sql).map(|copy| Command::Copy(Arc::new(copy))),
        "ABORT" => return statement(&format!("ROLLBACK{}", &body[word_len..]), sql),
        verb @ ("CREATE" | "ALTER") => {
            if verb == "CREATE"
                && let Some(create) = create_of_others(sql)?
            {
                return Ok(create);
            }
            if let Some(sequence) = sequence::parse(sql, body)? {
                return Ok(Command::Sequence(Arc::new(sequence)));
            }
        }
        "INSERT" => {
            if let Some((overriding, rest)) = sequence::overriding(sql) {
                return Ok(overridden(statement(&rest, sql)?, overriding));
            }
        }
        "PREPARE" => return inner::prepare(sql).map(|prepare| Command::Prepare(Arc::new(prepare))),
        "EXPLAIN" => return inner::explain(sql).map(|explain| Command::Explain(Arc::new(explain))),

        "DECLARE" => return cursor::declare(sql).map(|declare| Command::Declare(Arc::new(declare))),
        "FETCH" | "MOVE" => {
            let fetch = pg::Fetch::parse(sql).map_err(|error| SqlError::located(error, sql))?;
            return Ok(Command::Fetch(Arc::new(fetch)));
        }
        "CALL" | "DO" | "MERGE" => return by_grammar(sql, ParserError::ParserError(String::new())),
        "SELECT" | "WITH" => {
            if let Some(create) = create_as::parse_into(sql)? {
                return Ok(Command::CreateAs(Arc::new(create)));
            }
        }
        _ => {}
    }
    statement(sql, sql)
}

/// CREATE TABLE whose columns are those of a query or of other tables.
fn create_of_others(sql: &str) -> SqlResult<Option<Command>> {
    if let Some(create) = create_as::parse(sql)? {
        return Ok(Some(Command::CreateAs(Arc::new(create))));
    }
    if !sql.as_bytes().windows(4).any(|word| word.eq_ignore_ascii_case(b"like")) {
        return Ok(None);
    }
    // What is wrong with it is said by the parser of the others.
    Ok(pg::CreateLike::parse(sql).ok().flatten().map(|create| Command::CreateLike(Arc::new(create))))
}

/// The tag of a DROP, or of another statement about objects that are neither tables nor sequences.
fn defines(body: &str) -> Option<&'static str> {
    const KINDS: [(&str, [&str; 3]); 12] = [
        ("VIEW", ["CREATE VIEW", "ALTER VIEW", "DROP VIEW"]),
        ("FUNCTION", ["CREATE FUNCTION", "ALTER FUNCTION", "DROP FUNCTION"]),
        ("PROCEDURE", ["CREATE PROCEDURE", "ALTER PROCEDURE", "DROP PROCEDURE"]),
        ("ROUTINE", ["CREATE ROUTINE", "ALTER ROUTINE", "DROP ROUTINE"]),
        ("AGGREGATE", ["CREATE AGGREGATE", "ALTER AGGREGATE", "DROP AGGREGATE"]),
        ("TYPE", ["CREATE TYPE", "ALTER TYPE", "DROP TYPE"]),
        ("DOMAIN", ["CREATE DOMAIN", "ALTER DOMAIN", "DROP DOMAIN"]),
        ("SCHEMA", ["CREATE SCHEMA", "ALTER SCHEMA", "DROP SCHEMA"]),
        ("RULE", ["CREATE RULE", "ALTER RULE", "DROP RULE"]),
        ("TRIGGER", ["CREATE TRIGGER", "ALTER TRIGGER", "DROP TRIGGER"]),
        ("EXTENSION", ["CREATE EXTENSION", "ALTER EXTENSION", "DROP EXTENSION"]),
        ("OPERATOR", ["CREATE OPERATOR", "ALTER OPERATOR", "DROP OPERATOR"]),
    ];
    let mut words = body.split(|letter: char| !letter.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let verb = words.next()?.to_ascii_uppercase();
    let verb = ["CREATE", "ALTER", "DROP"].iter().position(|known| *known == verb);
    let Some(verb) = verb else { return Some("COMMENT") };
    let kind = words
        .by_ref()
        .map(str::to_ascii_uppercase)
        .find(|word| !matches!(word.as_str(), "OR" | "REPLACE" | "TEMP" | "TEMPORARY" | "RECURSIVE" | "CONSTRAINT"))?;
    // Of an operator class.
    let is_part = matches!(words.next().map(str::to_ascii_uppercase).as_deref(), Some("CLASS" | "FAMILY"));
    let known = KINDS.iter().find(|(known, _)| *known == kind && !(kind == "OPERATOR" && is_part));
    let relations = ["DROP TABLE", "DROP INDEX", "DROP SEQUENCE", "DROP MATERIALIZED VIEW"];
    let dropped = relations.into_iter().find(|tag| verb == 2 && tag.split(' ').nth(1) == Some(&kind));
    known.map(|(_, tags)| tags[verb]).or(dropped)
}

/// CREATE INDEX … ON ONLY as CREATE INDEX ASYNC … ON: the parser does not know the one, and PostgreSQL not the other.
fn on_only(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let solid: Vec<usize> = (0..tokens.len()).filter(|at| !is_blank(&tokens[*at])).collect();
    let keyword = |at: usize| match solid.get(at).map(|at| &tokens[*at].token) {
        Some(Token::Word(word)) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let first = if keyword(1) == Keyword::UNIQUE { 2 } else { 1 };
    if keyword(first) != Keyword::INDEX {
        return tokens;
    }
    let behind = if keyword(first + 1) == Keyword::CONCURRENTLY { first + 1 } else { first };
    let on = (behind + 1..solid.len()).find(|at| keyword(*at) == Keyword::ON);
    let only = on.map(|on| on + 1).filter(|at| keyword(*at) == Keyword::ONLY).map(|at| solid[at]);
    // An index may be called so.
    if keyword(behind + 1) == Keyword::ASYNC {
        tokens[solid[behind + 1]].token = Token::make_word("async", Some('"'));
    }
    let behind = solid[behind] + 1;
    if let Some(only) = only {
        tokens.remove(only);
        let said = [Token::Whitespace(Whitespace::Space), Token::make_word("async", None)].map(TokenWithSpan::wrap);
        tokens.splice(behind..behind, said);
    }
    tokens
}

fn is_blank(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::Whitespace(_))
}

/// CREATE SEQUENCE for CREATE UNLOGGED SEQUENCE: all sequences outlive a crash.
fn logged(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let solid = Vec::from_iter((0..tokens.len()).filter(|at| !is_blank(&tokens[*at])).take(3));
    let is = |at: usize, keyword| matches!(&tokens[at].token, Token::Word(word) if word.keyword == keyword);
    if let [_, second, third] = solid[..]
        && is(second, Keyword::UNLOGGED)
        && is(third, Keyword::SEQUENCE)
    {
        tokens.remove(second);
    }
    tokens
}

fn overridden(command: Command, overriding: sequence::Overriding) -> Command {
    let Command::Sql(mut statement) = command else { return command };
    if let ast::Statement::Insert(insert) = Arc::make_mut(&mut statement) {
        overriding.keep(insert);
    }
    Command::Sql(statement)
}

/// Makes `OPERATOR(public.=) ANY` into `= ANY`. Dumps have the first form, which sqlparser does not read.
///
/// The expressions of a table find their operators in all schemas. An operator of `pg_catalog` keeps its schema.
fn bare_list_operators(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let is =
        |at: usize, word: &str| matches!(&tokens[at].token, Token::Word(said) if said.value.eq_ignore_ascii_case(word));
    let seen: Vec<usize> = (0..tokens.len()).filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_))).collect();
    let mut gone = Vec::new();
    for run in seen.windows(7) {
        if let [operator, open, schema, period, _, close, list] = *run
            && is(operator, "operator")
            && !is(schema, "pg_catalog")
            && (is(list, "any") || is(list, "all"))
        {
            gone.extend([operator, open, schema, period, close]);
        }
    }
    tokens.into_iter().enumerate().filter(|(at, _)| !gone.contains(at)).map(|(_, token)| token).collect()
}

/// Parses tokens. CREATE and ALTER get a second try with plain spellings, if PostgreSQL's grammar takes them.
fn read(tokens: Vec<TokenWithSpan>, first_word: &str, sql: &str) -> Result<Vec<ast::Statement>, ParserError> {
    let parse = |tokens| {
        Parser::new(&PostgreSqlDialect {})
            .with_recursion_limit(MAX_DEPTH)
            .with_tokens_with_locations(tokens)
            .parse_statements()
    };
    let again = ["create", "alter"].iter().any(|verb| first_word.eq_ignore_ascii_case(verb)).then(|| tokens.clone());
    parse(tokens).or_else(|error| match again {
        Some(tokens) if nesting(sql) <= MAX_DEPTH && pg::parse(sql).is_ok() => parse(respelled::plain(tokens)),
        _ => Err(error),
    })
}

/// `parsed` is what the parser reads, `sql` what the client wrote: positions are counted in it.
fn statement(parsed: &str, sql: &str) -> SqlResult<Command> {
    let dialect = PostgreSqlDialect {};
    let tokens = Tokenizer::new(&dialect, parsed).tokenize_with_location();
    let mut tokens = match tokens {
        Ok(tokens) => tokens,
        Err(error) => return by_grammar(sql, error.into()),
    };
    tokens = regrouped::plainly_called(regrouped::spelled_out(tokens));
    chains::check(&tokens)?;
    let mut moment = None;
    if as_of::may_look_back(parsed) {
        (tokens, moment) = as_of::take(tokens)?;
    }
    let first_word: String = skip_blank(parsed).chars().take_while(char::is_ascii_alphabetic).collect();
    if deferrable::may_have(&first_word.to_ascii_uppercase()) {
        tokens = deferrable::left_out(tokens);
    }
    if first_word.eq_ignore_ascii_case("CREATE") {
        tokens = partition_columns::typed(on_only(logged(bare_list_operators(tokens))));
    }
    if first_word.eq_ignore_ascii_case("ALTER") {
        tokens = bare_list_operators(tokens);
    }
    let mut locks = Vec::new();
    if row_lock::may_lock(parsed) {
        (tokens, locks) = row_lock::take(tokens)?;
    }
    if let Some(ordered) = sequence::ordered(parsed, &tokens) {
        tokens = ordered;
    }
    let mut statements = match read(tokens, &first_word, sql) {
        Ok(statements) => statements.into_iter(),
        Err(error) => return by_grammar(sql, error),
    };
    match (statements.next(), statements.next()) {
        (None, _) => Ok(Command::Empty),
        (Some(mut one), None) => {
            regrouped::regroup(&mut one)?;
            if let ast::Statement::Update(update) = &mut one {
                update.assignments = single_assignments(std::mem::take(&mut update.assignments));
            }
            if !locks.is_empty() {
                let query = row_lock::query_of(&mut one);
                let query = query.ok_or_else(|| SqlError::syntax("syntax error at or near \"FOR\""))?;
                query.locks = locks.into_iter().map(row_lock::encoded).collect();
            }
            match moment {
                None => Ok(Command::Sql(Arc::new(one))),
                Some((moment, said)) if may_be_past(&one) => {
                    let text = as_of::left_out(sql, said);
                    Ok(Command::AsOf(Arc::new(moment), Arc::new(one), text.into()))
                }
                Some(_) => {
                    Err(SqlError::syntax("syntax error: AS OF SYSTEM TIME is for SELECT, BEGIN and SET TRANSACTION")
                        .with_hint("Other statements are run behind BEGIN AS OF SYSTEM TIME."))
                }
            }
        }
        (Some(_), Some(_)) => Err(SqlError::syntax("cannot insert multiple commands into a prepared statement")),
    }
}

/// What the parser does not read may be PostgreSQL's all the same: its own grammar says so, or what is wrong.
fn by_grammar(sql: &str, error: ParserError) -> SqlResult<Command> {
    if matches!(error, ParserError::RecursionLimitExceeded) || nesting(sql) > MAX_DEPTH {
        return Err(SqlError::too_complex());
    }
    let parsed = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?;
    match parsed.as_slice() {
        [one] if matches!(one.kind(), pg::Kind::Rows | pg::Kind::Code) => Ok(Command::Rows),
        [one] => Err(match first_words(one.text()) {
            words if words.ends_with(" TABLE") || words.ends_with(" INDEX") => syntax(error, sql)
                .position
                .into_iter()
                .fold(SqlError::unsupported(format!("this form of {words}")), SqlError::with_position),
            words => SqlError::unsupported(words),
        }),
        _ => Err(syntax(error, sql)),
    }
}

/// The deepest parentheses and brackets of a text, or more: it counts those in strings too.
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

fn first_words(text: &str) -> String {
    let words: Vec<String> = text.split_whitespace().take(2).map(str::to_uppercase).collect();
    words.join(" ")
}

/// What AS OF SYSTEM TIME may stand behind.
fn may_be_past(statement: &ast::Statement) -> bool {
    matches!(
        statement,
        ast::Statement::Query(_)
            | ast::Statement::StartTransaction { .. }
            | ast::Statement::Set(ast::Set::SetTransaction { session: false, .. })
    )
}

/// `SET (a, b) = (x, y)` is `SET a = x, b = y`; what has no such form stays.
fn single_assignments(assignments: Vec<ast::Assignment>) -> Vec<ast::Assignment> {
    let single = |assignment: ast::Assignment| match (assignment.target, assignment.value) {
        (ast::AssignmentTarget::Tuple(names), ast::Expr::Tuple(values)) if names.len() == values.len() => {
            let pairs = names.into_iter().zip(values);
            pairs
                .map(|(name, value)| ast::Assignment { target: ast::AssignmentTarget::ColumnName(name), value })
                .collect()
        }
        (target, value) => vec![ast::Assignment { target, value }],
    };
    assignments.into_iter().flat_map(single).collect()
}

/// The parser's complaint in PostgreSQL's words, with the position its text names.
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

/// `3, Column: 7` as characters from 1.
fn position(place: &str, sql: &str) -> Option<u32> {
    let (line, column) = place.split_once(", Column: ")?;
    characters(sql, line.trim().parse().ok()?, column.trim().parse().ok()?)
}

/// A line and a column, both from 1, as characters from 1.
pub fn characters(sql: &str, line: usize, column: usize) -> Option<u32> {
    let before: usize = sql.split('\n').take(line.checked_sub(1)?).map(|line| line.chars().count() + 1).sum();
    u32::try_from(before + column).ok()
}

/// The first word or two of a statement, for messages about what has to wait.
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
