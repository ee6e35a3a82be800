//! Casts to the domains of `information_schema`, which the rupg library lacks. As in the views of that schema, the base
//! types replace them.
//!
//! ```text
//!   relname::information_schema.sql_identifier      →      relname::name
//! ```

use rupg_sql::nodes::{Node, TypeCast};

use super::source::scope::strings;
use crate::{
    oids::INFORMATION_SCHEMA_NAME,
    parse::tokens::{Edits, Tokens},
};

/// The domains of `information_schema`, and the base types that replace them. Clients cannot see the difference.
pub(crate) const DOMAINS: [(&str, &str); 5] = [
    ("sql_identifier", "name"),
    ("character_data", "varchar"),
    ("cardinal_number", "int4"),
    ("yes_or_no", "varchar(3)"),
    ("time_stamp", "timestamptz(2)"),
];

/// If the cast is to such a domain, returns the SQL name of its base type.
pub(crate) fn base_type(cast: &TypeCast) -> Option<&'static str> {
    let mut parts = strings(&cast.typeName.as_ref()?.names);
    let name = parts.next().filter(|schema| *schema == INFORMATION_SCHEMA_NAME).and(parts.next())?;
    DOMAINS.into_iter().find(|(domain, _)| *domain == name).map(|(_, base)| base)
}

/// Rewrites a cast to such a domain.
pub(crate) fn rewrite_domain_cast(cast: &mut TypeCast, tokens: &Tokens<'_>, edits: &mut Edits) {
    if let Some(base) = base_type(cast)
        && let Some(name) = &mut cast.typeName
        && let Some(at) = tokens.token_index(name.location)
    {
        edits.replace(tokens.span(at..at + 3), base.to_owned());
        // The caller sees by the changed name that a result column needs an alias.
        name.names = vec![Some(Node::String(base.into()))];
    }
}
