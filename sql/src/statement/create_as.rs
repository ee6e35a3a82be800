//! CREATE TABLE … AS query, and SELECT … INTO: a table is made of a query's columns, then filled. PURE.

use catalog::error::{SqlError, SqlResult};
use sqlparser::{
    dialect::PostgreSqlDialect,
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan, Tokenizer},
};

/// One of these statements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateAs {
    /// As it was written, with its schema if one was said.
    pub name: String,
    /// Names of the first columns.
    pub columns: Vec<String>,
    /// `TEMPORARY`, `UNLOGGED`, or nothing.
    pub persistence: &'static str,
    /// The clause ON COMMIT, or nothing.
    pub on_commit: String,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Where the rows come from.
    pub query: String,
    /// It is filled.
    pub with_data: bool,
}

/// The bytes before a place in a text.
fn offset(sql: &str, place: Location) -> usize {
    let line = sql.split_inclusive('\n').take(place.line.saturating_sub(1) as usize).map(str::len).sum::<usize>();
    let rest = sql.get(line..).unwrap_or_default();
    let column = place.column.saturating_sub(1) as usize;
    line + rest.char_indices().nth(column).map_or(rest.len(), |(at, _)| at)
}

fn text<'a>(sql: &'a str, from: &TokenWithSpan, to: Option<&TokenWithSpan>) -> &'a str {
    let end = to.map_or(sql.len(), |token| offset(sql, token.span.start));
    sql.get(offset(sql, from.span.start)..end).unwrap_or_default().trim().trim_end_matches(';').trim()
}

fn tokens(sql: &str) -> Option<Vec<TokenWithSpan>> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().ok()?;
    Some(
        tokens
            .into_iter()
            .filter(|token| !matches!(token.token, Token::Whitespace(_) | Token::EOF | Token::SemiColon))
            .collect(),
    )
}

fn is(token: &TokenWithSpan, keyword: Keyword) -> bool {
    matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.keyword == keyword)
}

/// What the words before TABLE say.
fn persistence(words: &[TokenWithSpan]) -> &'static str {
    let known = [(Keyword::TEMP, "TEMPORARY"), (Keyword::TEMPORARY, "TEMPORARY"), (Keyword::UNLOGGED, "UNLOGGED")];
    known.into_iter().find(|(keyword, _)| words.iter().any(|word| is(word, *keyword))).map_or("", |(_, said)| said)
}

/// Places of a keyword outside of parentheses.
fn outside(tokens: &[TokenWithSpan], keyword: Keyword) -> Option<usize> {
    let mut depth = 0usize;
    tokens.iter().position(|token| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && is(token, keyword)
    })
}

/// The statement, when it is CREATE TABLE AS.
pub fn parse(sql: &str) -> SqlResult<Option<CreateAs>> {
    let Some(tokens) = tokens(sql) else { return Ok(None) };
    let Some(table) = tokens.iter().take(4).position(|token| is(token, Keyword::TABLE)) else { return Ok(None) };
    let Some(at) = outside(&tokens, Keyword::AS) else { return Ok(None) };
    if tokens[..at].iter().any(|token| is(token, Keyword::PARTITION) || is(token, Keyword::GENERATED)) {
        return Ok(None);
    }
    let persistence = persistence(&tokens[..table]);
    let mut next = table + 1;
    let if_not_exists = is(&tokens[next], Keyword::IF);
    next += if if_not_exists { 3 } else { 0 };
    let is_name = |token: &TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Period);
    let end = next
        + tokens[next..at]
            .iter()
            .take_while(|token| is_name(token) && !is(token, Keyword::WITH) && !is(token, Keyword::ON))
            .count();
    let mut columns = Vec::new();
    if tokens.get(end).is_some_and(|token| token.token == Token::LParen) {
        for token in &tokens[end + 1..at] {
            match &token.token {
                Token::Word(_) => columns.push(token.token.to_string()),
                Token::Comma => {}
                Token::RParen => break,
                other => return Err(SqlError::syntax(format!("syntax error at or near \"{other}\""))),
            }
        }
    }
    let Some(first) = tokens.get(at + 1) else { return Ok(None) };
    // WITH [NO] DATA at the end.
    let ends_with = |words: &[Keyword]| {
        tokens.len() > words.len()
            && tokens[tokens.len() - words.len()..].iter().zip(words).all(|(token, word)| is(token, *word))
    };
    let cut =
        match (ends_with(&[Keyword::WITH, Keyword::NO, Keyword::DATA]), ends_with(&[Keyword::WITH, Keyword::DATA])) {
            (true, _) => Some(3),
            (_, true) => Some(2),
            _ => None,
        };
    let behind = cut.map(|count| &tokens[tokens.len() - count]);
    Ok(Some(CreateAs {
        name: text(sql, &tokens[next], tokens.get(end)).to_owned(),
        columns,
        persistence,
        if_not_exists,
        on_commit: outside(&tokens[..at], Keyword::ON)
            .map_or("", |on| text(sql, &tokens[on], tokens.get(at)))
            .to_owned(),
        query: text(sql, first, behind).to_owned(),
        with_data: cut != Some(3),
    }))
}

/// The statement, when it is SELECT … INTO.
pub fn parse_into(sql: &str) -> SqlResult<Option<CreateAs>> {
    if !sql.as_bytes().windows(4).any(|word| word.eq_ignore_ascii_case(b"into")) {
        return Ok(None);
    }
    let Some(tokens) = tokens(sql) else { return Ok(None) };
    let Some(at) = outside(&tokens, Keyword::INTO) else { return Ok(None) };
    if at == 0 || is(&tokens[at - 1], Keyword::INSERT) || is(&tokens[at - 1], Keyword::MERGE) {
        return Ok(None);
    }
    let modifiers =
        [Keyword::TEMP, Keyword::TEMPORARY, Keyword::UNLOGGED, Keyword::TABLE, Keyword::LOCAL, Keyword::GLOBAL];
    let skipped = tokens[at + 1..].iter().take_while(|token| modifiers.iter().any(|word| is(token, *word))).count();
    let begin = at + 1 + skipped;
    let persistence = persistence(&tokens[at + 1..begin]);
    let mut end = begin + 1;
    while tokens.get(end).is_some_and(|token| token.token == Token::Period) {
        end += 2;
    }
    let Some(name) = tokens.get(begin) else { return Err(SqlError::syntax("syntax error at end of input")) };
    let before = text(sql, &tokens[0], Some(&tokens[at]));
    let after = tokens.get(end).map_or("", |token| text(sql, token, None));
    Ok(Some(CreateAs {
        on_commit: String::new(),
        name: text(sql, name, tokens.get(end)).to_owned(),
        columns: Vec::new(),
        persistence,
        if_not_exists: false,
        query: format!("{before} {after}"),
        with_data: true,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_is_cut_out() {
        let create = parse("CREATE TEMP TABLE IF NOT EXISTS s.\"T\" (a, b) AS SELECT 1 AS x, '--AS' WITH NO DATA;")
            .unwrap()
            .unwrap();
        assert_eq!((&*create.name, &*create.query), ("s.\"T\"", "SELECT 1 AS x, '--AS'"));
        assert_eq!(create.columns, ["a", "b"]);
        assert!(create.persistence == "TEMPORARY" && create.if_not_exists && !create.with_data);
        for other in [
            "CREATE TABLE t (a int GENERATED ALWAYS AS IDENTITY)",
            "CREATE TABLE t (a int)",
            "CREATE VIEW v AS SELECT 1",
        ] {
            assert_eq!(parse(other).unwrap(), None, "{other}");
        }
    }

    #[test]
    fn select_into_is_the_same() {
        let create = parse_into("SELECT a, b INTO TEMP TABLE public.t FROM u WHERE a > 1").unwrap().unwrap();
        assert_eq!((&*create.name, &*create.query), ("public.t", "SELECT a, b FROM u WHERE a > 1"));
        assert_eq!(create.persistence, "TEMPORARY");
        assert_eq!(parse_into("WITH x AS (SELECT 1) INSERT INTO t SELECT * FROM x").unwrap(), None);
    }
}
