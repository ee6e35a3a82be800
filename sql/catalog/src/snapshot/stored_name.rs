//! Stored names, whose prefix says which database a schema or a channel belongs to.

use super::FIRST;

/// Separates the database id from the schema name in a stored schema name.
const SEPARATOR: char = '\0';

/// Returns the stored form of a schema name or NOTIFY channel name. It is prefixed with the database id, except in the
/// database `postgres`.
pub fn stored(database: u32, schema: &str) -> String {
    if database == FIRST || schema.contains(SEPARATOR) {
        schema.to_owned()
    } else {
        format!("{database}{SEPARATOR}{schema}")
    }
}

/// Strips the database prefix from a stored name. Returns `None` if the name belongs to another database.
pub fn own(database: u32, schema: &str) -> Option<&str> {
    match schema.split_once(SEPARATOR) {
        None => (database == FIRST).then_some(schema),
        Some((id, schema)) => (id.parse() == Ok(database)).then_some(schema),
    }
}

/// Strips the database prefix from a stored name, whichever database it belongs to.
pub fn unprefixed(schema: &str) -> &str {
    schema.split_once(SEPARATOR).map_or(schema, |(_, schema)| schema)
}
