//! The COLLATE clause of a column, and DROP COLLATION. All of FlareDB's collations order text by its bytes. Pure logic,
//! without I/O.

use catalog::{
    TableDescriptor,
    annotation::AnnotationKind,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::RelationName,
    system::{PG_CATALOG, oids},
};

/// The supported collations, each with its oid for `pg_attribute.attcollation`; `None` for the default one.
const COLLATIONS: [(&str, Option<u32>); 5] = [
    ("default", None),
    ("C", Some(oids::C_COLLATION)),
    ("POSIX", Some(oids::POSIX_COLLATION)),
    ("ucs_basic", None),
    ("C.utf8", None),
];

fn find(name: &RelationName) -> Option<(&'static str, Option<u32>)> {
    let is_built_in = name.schema.as_ref().is_none_or(|schema| schema == PG_CATALOG);
    COLLATIONS.into_iter().find(|(known, _)| is_built_in && *known == name.name)
}

/// Sets the collation of the column at position `at`. Fails with 0A000 for an unknown collation, and with 42804 if the
/// column's type is not collatable.
pub fn set(table: &mut TableDescriptor, at: usize, collation: Option<&RelationName>) -> SqlResult<()> {
    let (id, pg_type) = (table.columns[at].id, table.columns[at].column_type.pg_type);
    let known = |name| find(name).ok_or_else(|| SqlError::unsupported(format!("the collation {name}")));
    let found = collation.map(known).transpose()?;
    if found.is_some() && pg::types::row(pg_type.below_domains().oid()).is_some_and(|row| row.collation == 0) {
        let message = format!("collations are not supported by type {}", pg_type.sql_name());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    table.annotate(AnnotationKind::Collation, id, found.and_then(|(_, oid)| oid).map(|oid| oid.to_string()));
    Ok(())
}

/// The name of the collation that a column with this COLLATE clause gets.
pub fn stored_name(clause: Option<&RelationName>) -> &str {
    clause.filter(|name| !matches!(find(name), Some((_, None)))).map_or("default", |name| name.name.as_str())
}

/// Returns the collation of the column with this id, or `None` if it has the default collation.
pub fn of_column(table: &TableDescriptor, id: u32) -> Option<RelationName> {
    let oid = table.annotation(AnnotationKind::Collation, id)?.parse().ok()?;
    COLLATIONS
        .into_iter()
        .find(|(_, known)| *known == Some(oid))
        .map(|(name, _)| RelationName::qualified(PG_CATALOG, name))
}

/// Runs DROP COLLATION, which can never drop anything. For an unknown collation, returns a notice with IF EXISTS and
/// fails with 42704 without it. Fails with 0A000 for a built-in collation.
pub fn drop(name: &RelationName, if_exists: bool) -> SqlResult<SqlError> {
    let missing = format!("collation \"{}\" does not exist", name.shown());
    match find(name) {
        Some((name, _)) => Err(SqlError::unsupported(format!("DROP of the collation \"{name}\""))),
        None if if_exists => Ok(SqlError::notice(Severity::Notice, SqlState::SUCCESS, format!("{missing}, skipping"))),
        None => Err(SqlError::new(SqlState::UNDEFINED_OBJECT, missing)),
    }
}
