//! The columns that CREATE TABLE … PARTITION OF names: they have no type, since the partitioned table has said it. PURE.
//!
//! sqlparser wants one. Each gets the type `unknown`, which no column can have.

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan, Whitespace, Word},
};

/// The tokens of a statement with a type for each such column, and without WITH OPTIONS.
pub fn typed(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let keywords = |token: &TokenWithSpan| match &token.token {
        Token::Word(Word { keyword, quote_style: None, .. }) => Some(*keyword),
        _ => None,
    };
    let words: Vec<&TokenWithSpan> = tokens.iter().filter(|token| !is_blank(token)).collect();
    let is_partition = |pair: &[&TokenWithSpan]| {
        keywords(pair[0]) == Some(Keyword::PARTITION) && keywords(pair[1]) == Some(Keyword::OF)
    };
    if words.first().and_then(|first| keywords(first)) != Some(Keyword::CREATE) || !words.windows(2).any(is_partition) {
        return tokens;
    }
    let (mut depth, mut begins, mut skipped, mut ended) = (0usize, false, 0, false);
    let mut out = Vec::with_capacity(tokens.len());
    for (at, token) in tokens.iter().enumerate() {
        if is_blank(token) {
            out.push(token.clone());
            continue;
        }
        if skipped > 0 {
            skipped -= 1;
            continue;
        }
        let is_column = std::mem::take(&mut begins)
            && !matches!(
                keywords(token),
                Some(
                    Keyword::CONSTRAINT
                        | Keyword::CHECK
                        | Keyword::UNIQUE
                        | Keyword::PRIMARY
                        | Keyword::FOREIGN
                        | Keyword::EXCLUDE
                )
            );
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => {
                depth = depth.saturating_sub(1);
                ended |= depth == 0;
            }
            // Behind FOR VALUES and DEFAULT stand the values of the bound.
            _ => ended |= depth == 0 && matches!(keywords(token), Some(Keyword::FOR | Keyword::DEFAULT)),
        }
        begins = !ended && depth == 1 && matches!(token.token, Token::LParen | Token::Comma);
        out.push(token.clone());
        if is_column {
            let blank = Token::Whitespace(Whitespace::Space);
            let added = [blank.clone(), Token::make_word("unknown", None), blank];
            out.extend(added.map(|added| TokenWithSpan { token: added, span: token.span }));
            let mut next = tokens[at + 1..].iter().filter(|token| !is_blank(token)).filter_map(keywords);
            let is_with = next.next() == Some(Keyword::WITH);
            skipped = if is_with && next.next() == Some(Keyword::OPTIONS) { 2 } else { 0 };
        }
    }
    out
}

fn is_blank(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::Whitespace(_))
}

#[cfg(test)]
mod tests {
    use sqlparser::{dialect::PostgreSqlDialect, tokenizer::Tokenizer};

    use super::*;

    #[test]
    fn columns_get_a_type() {
        for (sql, typed_sql) in [
            (
                "create table p partition of t (b unique, a with options default 5, check (a > 1)) for values in (1, 2)",
                "create table p partition of t (b unknown unique, a unknown default 5, check (a > 1)) for values in (1, 2)",
            ),
            (
                "create table p partition of t for values in (1, 2)",
                "create table p partition of t for values in (1, 2)",
            ),
            ("create table t (a int, b int)", "create table t (a int, b int)"),
        ] {
            let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location().unwrap();
            let text: String = typed(tokens).iter().map(|token| token.token.to_string()).collect();
            assert_eq!(text.split_whitespace().collect::<Vec<_>>(), typed_sql.split_whitespace().collect::<Vec<_>>());
        }
    }
}
