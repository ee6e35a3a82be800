//! sqlparser's identifiers as PostgreSQL reads them: folded to lower case unless quoted, and qualified by a schema.
//! Pure logic, without I/O.

use catalog::{
    error::{SqlError, SqlResult},
    name::RelationName,
    types::text::MAX_NAME_BYTES,
};
use sqlparser::ast::{Ident, ObjectName};

/// Returns an identifier's name as PostgreSQL reads it: lower-cased unless quoted, and truncated to 63 bytes.
pub fn folded(ident: &Ident) -> String {
    let mut name = if ident.quote_style.is_some() { ident.value.clone() } else { ident.value.to_ascii_lowercase() };
    if name.len() > MAX_NAME_BYTES {
        let end = (0..=MAX_NAME_BYTES).rev().find(|at| name.is_char_boundary(*at)).unwrap_or(0);
        name.truncate(end);
    }
    name
}

/// Converts a possibly qualified name to a relation name. Fails with 42601 if it has more than three parts.
pub fn relation_name(name: &ObjectName) -> SqlResult<RelationName> {
    if name.0.len() > 3 {
        return Err(SqlError::syntax(format!("improper qualified name (too many dotted names): {name}")));
    }
    let mut parts = name.0.iter().rev().filter_map(|part| part.as_ident()).map(folded);
    Ok(RelationName { name: parts.next().unwrap_or_default(), schema: parts.next() })
}
