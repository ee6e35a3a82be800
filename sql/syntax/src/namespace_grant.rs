//! Parses GRANT and REVOKE on namespaces of the public KV service, which PostgreSQL's grammar does not have. Pure
//! logic, without I/O.
//!
//! ```text
//!   GRANT  { SELECT | UPDATE | ALL [PRIVILEGES] } [, …] ON NAMESPACE name [, …] TO   { role | PUBLIC } [, …]
//!   REVOKE { SELECT | UPDATE | ALL [PRIVILEGES] } [, …] ON NAMESPACE name [, …] FROM { role | PUBLIC } [, …]
//! ```

use analyzer::ddl::{RoleName, RoleStatement};
use pg::token;
use sqlparser::{
    dialect::PostgreSqlDialect,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{
    identifier::folded,
    tokens::{find_clause, is_identifier, tokenize},
};

/// Parses a GRANT or REVOKE … ON NAMESPACE. Returns `None` for any other text.
pub fn parse(sql: &str) -> Option<RoleStatement> {
    let names_namespace = |rest: &[pg::Token<'_>]| matches!(rest, [on, kind, ..] if on.kind == token::ON && is_identifier(kind, "namespace"));
    find_clause(&tokenize(sql), names_namespace)?;

    parse_grant_or_revoke(&mut Parser::new(&PostgreSqlDialect {}).try_with_sql(sql).ok()?).ok()
}

fn parse_grant_or_revoke(parser: &mut Parser<'_>) -> Result<RoleStatement, ParserError> {
    let grants = parser.expect_one_of_keywords(&[Keyword::GRANT, Keyword::REVOKE])? == Keyword::GRANT;
    let privileges = parser.parse_comma_separated(|parser| {
        let privilege = parser.expect_one_of_keywords(&[Keyword::SELECT, Keyword::UPDATE, Keyword::ALL])?;
        if privilege == Keyword::ALL {
            let _ = parser.parse_keyword(Keyword::PRIVILEGES);
        }
        Ok(privilege)
    })?;

    parser.expect_keyword(Keyword::ON)?;
    let kind = parser.parse_identifier()?;
    if kind.quote_style.is_some() || folded(&kind) != "namespace" {
        return Err(ParserError::ParserError("expected NAMESPACE".to_owned()));
    }
    let namespaces = parser.parse_comma_separated(|parser| Ok(folded(&parser.parse_identifier()?)))?;

    parser.expect_keyword(if grants { Keyword::TO } else { Keyword::FROM })?;
    let roles = parser.parse_comma_separated(parse_grantee)?;
    let _ = parser.consume_token(&Token::SemiColon);
    parser.expect_token(&Token::EOF)?;

    let has = |privilege| privileges.contains(&privilege) || privileges.contains(&Keyword::ALL);
    let select = has(Keyword::SELECT);
    let update = has(Keyword::UPDATE);
    Ok(RoleStatement::NamespaceGrant { grants, select, update, namespaces, roles })
}

fn parse_grantee(parser: &mut Parser<'_>) -> Result<RoleName, ParserError> {
    Ok(match parser.parse_one_of_keywords(&[Keyword::CURRENT_ROLE, Keyword::CURRENT_USER, Keyword::SESSION_USER]) {
        Some(Keyword::SESSION_USER) => RoleName::Session,
        Some(_) => RoleName::Current,
        None => RoleName::Named(folded(&parser.parse_identifier()?)),
    })
}
