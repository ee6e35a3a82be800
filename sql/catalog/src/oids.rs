//! The oids of built-in objects, which equal PostgreSQL's, and the oids of tables' parts.

use pg::ObjectKind;

use crate::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    descriptor::{PRIMARY_INDEX, parts::TablePart},
    error::{SqlError, SqlResult, sql_bail, sql_error},
    name::PUBLIC_SCHEMA,
    types::PgType,
};

/// The oid of the schema `pg_catalog`.
pub const PG_CATALOG_NAMESPACE: u32 = 11;
/// The oid of the schema `public`.
pub const PUBLIC_NAMESPACE: u32 = 2200;
/// The oid of the schema `information_schema`.
pub const INFORMATION_NAMESPACE: u32 = pg::oids::INFORMATION_SCHEMA;
/// The oid of the schema `pg_toast`.
pub const TOAST_NAMESPACE: u32 = 99;
/// The oid of the bootstrap superuser.
pub const OWNER: u32 = 10;
/// The oid of `heap`, the access method that is reported for tables.
pub const HEAP: u32 = 2;
/// The oid of `btree`, the default access method of indexes.
pub const BTREE: u32 = 403;
/// The oid of the default collation.
pub const DEFAULT_COLLATION: u32 = 100;
/// The oid of the "C" collation.
pub const C_COLLATION: u32 = 950;
/// The oid of the "POSIX" collation.
pub const POSIX_COLLATION: u32 = 951;
/// The oid of the database `postgres`.
pub const DATABASE: u32 = 5;
/// The oid of `pg_default`, the tablespace that is reported for all user data.
pub const TABLESPACE: u32 = 1663;
/// pg_global, PostgreSQL's tablespace for shared catalogs.
pub const GLOBAL_TABLESPACE: u32 = 1664;

/// Returns the oid of a table's primary key index.
pub fn primary_index(table: &TableDescriptor) -> u32 {
    table.part_oid(TablePart::PrimaryIndex)
}

/// Returns the oid of a table's primary key constraint.
pub fn primary_constraint(table: &TableDescriptor) -> u32 {
    table.part_oid(TablePart::PrimaryConstraint)
}

/// Returns the oid of a table's index with this id, which may be [`PRIMARY_INDEX`].
pub fn index(table: &TableDescriptor, id: u32) -> u32 {
    if id == PRIMARY_INDEX { primary_index(table) } else { id }
}

/// Returns the oid of the PRIMARY KEY, UNIQUE or exclusion constraint that a table's index with this id belongs to.
pub fn key_constraint(table: &TableDescriptor, id: u32) -> u32 {
    if id == PRIMARY_INDEX { primary_constraint(table) } else { table.part_oid(TablePart::KeyConstraint(id)) }
}

/// Returns the oid of the NOT NULL constraint of the column at position `at`.
pub fn not_null(table: &TableDescriptor, at: usize) -> u32 {
    table.part_oid(TablePart::NotNull(table.columns[at].id))
}

/// The oids and names of a table's indexes.
pub fn indexes(table: &TableDescriptor) -> impl Iterator<Item = (u32, &String)> {
    (table.primary_key.iter().map(|name| (primary_index(table), name)))
        .chain(table.indexes.iter().map(|index| (index.id, &index.name)))
        .chain(table.expression_indexes.iter().map(|index| (index.id, &index.name)))
}

/// The oids and names of a table's constraints.
pub fn constraints(table: &TableDescriptor) -> impl Iterator<Item = (u32, &String)> {
    (table.primary_key.iter().map(|name| (primary_constraint(table), name)))
        .chain(
            table
                .indexes
                .iter()
                .filter(|index| index.constraint)
                .map(|index| (key_constraint(table, index.id), &index.name)),
        )
        .chain(table.exclusions().map(|(index, _)| (key_constraint(table, index.id), &index.name)))
        .chain(table.checks.iter().map(|check| (check.id, &check.name)))
        .chain(table.foreign_keys.iter().map(|key| (key.id, &key.name)))
        .chain(table.not_nulls().map(|constraint| (not_null(table, constraint.at), constraint.name)))
}

/// Returns the oid of a column's default, or 0 if it has none.
pub fn default(table: &TableDescriptor, column_id: u32) -> u32 {
    table.part_oid(TablePart::Default(column_id))
}

/// Returns the table and the column id for the oid of a column default.
pub fn column_of_default(snapshot: &CatalogSnapshot, oid: u32) -> Option<(&Table, u32)> {
    let table = snapshot.table_with(oid)?;
    let TablePart::Default(column_id) = table.part_with(oid)? else { return None };
    Some((table, column_id))
}

/// Returns the oid of the unique index that a foreign key references.
pub fn index_of_key(parent: &TableDescriptor, key: &ForeignKeyDescriptor) -> u32 {
    index(parent, key.index)
}

/// The collation that columns of a type have.
pub fn collation_of(pg_type: PgType) -> u32 {
    match pg_type {
        PgType::Text | PgType::Varchar | PgType::Bpchar => DEFAULT_COLLATION,
        PgType::Name => C_COLLATION,
        other if pg::types::is_of_extension(other.oid()) => 0,
        other => pg::catalog::type_of(other.oid()).map_or(0, |row| row.collation),
    }
}

/// `pg_am.oid` of an index method, built in or of an extension.
pub fn access_method(name: &str) -> u32 {
    let methods = [(405, "hash"), (783, "gist"), (2742, "gin"), (3580, "brin"), (4000, "spgist")];
    let builtin = methods.into_iter().find(|(_, candidate)| name.eq_ignore_ascii_case(candidate)).map(|(oid, _)| oid);
    builtin.or_else(|| pg::extensions::access_method(name)).unwrap_or(BTREE)
}

/// Returns the oid of a system schema. Fails with 3F000 for any other name.
pub fn namespace(name: &str) -> SqlResult<u32> {
    match name {
        "pg_catalog" => Ok(PG_CATALOG_NAMESPACE),
        "information_schema" => Ok(INFORMATION_NAMESPACE),
        "pg_toast" => Ok(TOAST_NAMESPACE),
        crate::cluster::FLAREDB => Ok(pg::oids::FLAREDB),
        _ => Err(sql_error!(INVALID_SCHEMA_NAME, "schema \"{name}\" does not exist")),
    }
}

/// Returns the oid of a built-in, user-defined or temporary schema.
pub fn schema_of(snapshot: &CatalogSnapshot, name: &str) -> u32 {
    if snapshot.initial_schema() == Some(name) {
        return PUBLIC_NAMESPACE;
    }
    if let Some(schema) = snapshot.schema(name) {
        return schema.id;
    }

    // A table that is made only to analyse an expression says `public`, whether there is such a schema or not.
    if name == PUBLIC_SCHEMA {
        return PUBLIC_NAMESPACE;
    }
    namespace(name).ok().or_else(|| snapshot.temporary_schema_oid(name)).unwrap_or(pg::oids::NEW_TEMPORARY_SCHEMA)
}

/// Returns the name of the system schema with this oid.
pub fn namespace_name(oid: u32) -> Option<&'static str> {
    match oid {
        PG_CATALOG_NAMESPACE => Some("pg_catalog"),
        INFORMATION_NAMESPACE => Some("information_schema"),
        TOAST_NAMESPACE => Some("pg_toast"),
        pg::oids::FLAREDB => Some(crate::cluster::FLAREDB),
        _ => None,
    }
}

/// Resolves a relation name to its oid, like `'schema.name'::regclass`. Fails with 42P01 if it does not exist.
pub fn relation(snapshot: &CatalogSnapshot, text: &str) -> SqlResult<u32> {
    let parts = split_name(text);
    let (schema, name) = match parts.as_slice() {
        [name] => (None, name.as_str()),
        [schema, name] | [_, schema, name] => (Some(schema.as_str()), name.as_str()),
        _ => sql_bail!(INVALID_NAME, "invalid name syntax"),
    };

    if snapshot.schema_of_relation(schema, name).is_none_or(|schema| schema == "pg_catalog")
        && let Some(relation) = pg::relations::named("pg_catalog", name)
    {
        return Ok(relation.oid);
    }
    if let Ok(table) = snapshot.resolve(schema, name) {
        return Ok(table.id);
    }
    if let Ok(sequence) = snapshot.resolve_sequence(schema, name) {
        return Ok(sequence.id);
    }

    let view = |schema: &str| snapshot.named(ObjectKind::View, schema, name).map(|object| object.id);
    let view_oid = match schema {
        Some(schema) => view(schema),
        None => snapshot.searched().schemas().find_map(view),
    };
    if let Some(view) = view_oid {
        return Ok(view);
    }

    let index = snapshot
        .table_of_index(schema, name)
        .and_then(|table| indexes(table).find(|(_, candidate)| *candidate == name));
    index.map(|(oid, _)| oid).ok_or_else(|| SqlError::undefined_table(text))
}

/// Splits a possibly qualified relation name into schema and name.
pub fn relation_name(text: &str) -> pg::TableName {
    let mut parts = split_name(text);
    let name = parts.pop().unwrap_or_default();
    (parts.pop(), name)
}

/// Splits a name such as `a."B c".d` at its dots. Unquoted parts are converted to lower case.
pub fn split_name(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let part = parts.last_mut().expect("never empty");
        match character {
            '"' if quoted && characters.peek() == Some(&'"') => {
                characters.next();
                part.push('"');
            }
            '"' => quoted = !quoted,
            '.' if !quoted => parts.push(String::new()),
            other if quoted => part.push(other),
            other => part.extend(other.to_lowercase()),
        }
    }
    parts
}

/// Splits a list of names such as the search path `a, "B c"`, ignoring blanks around the names.
pub fn split_list(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut begin = 0;
    let mut quoted = false;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'"' => quoted = !quoted,
            b',' if !quoted => {
                names.push(text[begin..at].trim());
                begin = at + 1;
            }
            _ => {}
        }
    }
    names.push(text[begin..].trim());

    let unquoted = |name: &str| match name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => name.to_lowercase(),
    };
    names.into_iter().map(unquoted).collect()
}

/// Returns true if `text` is empty or a well-formed list of names: balanced quotes and no empty items.
pub fn is_list(text: &str) -> bool {
    let closed = text.bytes().filter(|byte| *byte == b'"').count().is_multiple_of(2);
    text.trim().is_empty() || (closed && text.split(',').all(|name| !name.trim().is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_split_at_dots_outside_of_quotes() {
        assert_eq!(split_name("Public.\"A.b\"\"c\""), ["public", "A.b\"c"]);
    }

    #[test]
    fn lists_of_names_split_at_commas_outside_of_quotes() {
        assert_eq!(split_list("\"$user\", Public,\"a,\"\"B\""), ["$user", "public", "a,\"B"]);
        assert!(is_list("") && is_list("\"\"") && !is_list("a,") && !is_list("\""));
    }
}
