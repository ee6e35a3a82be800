//! Spellings of CREATE and ALTER that sqlparser does not read. PURE.
//!
//! When the parser fails and PostgreSQL's grammar takes the statement, the parser gets a second try with the plain spellings.

use sqlparser::tokenizer::{Token, TokenWithSpan};

/// A pattern, and what takes its place.
///
/// A pattern has words with `|` between choices, `?` for any name, `'` for a string, and `(…)` for a pair of parentheses with its content.
/// In the replacement `$n` is what the nth element has matched.
const RULES: [(&str, &str); 17] = [
    // There is one tablespace and one table access method. The store compresses all rows.
    ("using index tablespace pg_default", ""),
    ("tablespace pg_default", ""),
    ("using heap", ""),
    ("compression pglz|lz4", ""),
    ("without oids", ""),
    // Texts are ordered by their bytes.
    ("collate pg_catalog . default|c|posix|ucs_basic", ""),
    ("collate default|c|posix|ucs_basic", ""),
    // Storage parameters of a constraint's index, and of an operator class.
    ("key|unique|distinct|include (…) with (…)", "$0 $1"),
    ("key|unique with (…)", "$0"),
    ("tsvector_ops|gist_trgm_ops|gist_hstore_ops (…)", "$0"),
    ("national character|char", "$1"),
    ("nchar (…)", "char $1"),
    ("table ? *", "$0 $1"),
    ("table ? . ? *", "$0 $1 $2 $3"),
    ("inet|cidr|macaddr|name|point|money|xml|timetz|int4range|int8range|daterange|tsrange|tstzrange '", "$1 :: $0"),
    ("between asymmetric", "$0"),
    // The list of a column's own foreign key can only name that column.
    ("delete set null|default (…)", "$0 $1 $2"),
];
/// A new table has no rows that could break a constraint.
const NEW_TABLE: (&str, &str) = ("not valid", "");

/// The tokens of CREATE or ALTER with the plain spellings, and without blanks.
pub fn plain(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let creates = matched(&tokens, "create").is_some();
    // The parser reads the collation of a new table's column, and the catalog shows it.
    let new_table = ["create table", "create ? table"].iter().any(|head| matched(&tokens, head).is_some());
    let applies = |(pattern, _): &(&str, &str)| !(new_table && pattern.starts_with("collate"));
    move_set_columns(&mut tokens);
    let mut at = 0;
    while at < tokens.len() {
        let rest = &tokens[at..];
        let mut rules = RULES.into_iter().filter(applies).chain(creates.then_some(NEW_TABLE));
        let (length, new) =
            if let Some((parts, new)) = rules.find_map(|(pattern, new)| Some((matched(rest, pattern)?, new))) {
                (parts.concat().len(), new.split_whitespace().flat_map(|word| replacement(word, &parts)).collect())
            } else if matched(rest, "toast . ?").is_some() {
                (3, vec![quoted(&rest[..3])])
            } else {
                at += 1;
                continue;
            };
        tokens.splice(at..at + length, new);
    }
    tokens
}

fn replacement(word: &str, parts: &[&[TokenWithSpan]]) -> Vec<TokenWithSpan> {
    match word.strip_prefix('$').and_then(|number| parts.get(number.parse::<usize>().ok()?)) {
        Some(part) => part.to_vec(),
        None if word == "::" => vec![TokenWithSpan::wrap(Token::DoubleColon)],
        None => vec![TokenWithSpan::wrap(Token::make_keyword(word))],
    }
}

/// One name in quotes with the text of these tokens.
fn quoted(tokens: &[TokenWithSpan]) -> TokenWithSpan {
    TokenWithSpan::wrap(Token::make_word(&String::from_iter(tokens.iter().map(ToString::to_string)), Some('"')))
}

/// Repeats the list of `ON DELETE SET NULL (a, b)` as one name behind FOREIGN KEY. The parser takes that for the name of an index.
fn move_set_columns(tokens: &mut Vec<TokenWithSpan>) {
    for at in (0..tokens.len()).rev() {
        let Some(parts) = matched(&tokens[at..], "foreign key (…) references") else { continue };
        let rest = (at + parts.concat().len()..tokens.len()).map(|from| &tokens[from..]);
        let mut own = rest.take_while(|rest| matched(rest, "references").is_none());
        if let Some([_, list @ .., _]) = own.find_map(|rest| matched(rest, "delete set null|default (…)")?.pop()) {
            tokens.insert(at + 2, quoted(list));
        }
    }
}

/// What each element of a pattern matches at the start of the tokens.
fn matched<'a>(mut tokens: &'a [TokenWithSpan], pattern: &str) -> Option<Vec<&'a [TokenWithSpan]>> {
    let part = |element: &str| {
        let length = match (element, &tokens.first()?.token) {
            ("(…)", Token::LParen) => {
                let mut depth = 0;
                1 + tokens.iter().position(|token| {
                    depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
                    depth == 0
                })?
            }
            ("?", Token::Word(_)) | ("'", Token::SingleQuotedString(_)) | (".", Token::Period) | ("*", Token::Mul) => 1,
            (_, Token::Word(word)) if element.split('|').any(|choice| word.value.eq_ignore_ascii_case(choice)) => 1,
            _ => return None,
        };
        tokens.split_off(..length)
    };
    pattern.split(' ').map(part).collect()
}
