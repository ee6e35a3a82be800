//! Resolves type names in DDL by the session's search path. Pure logic, without I/O.

use analyzer::ddl::{RelationName, TypeName};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    name::PG_CATALOG,
    types::{ColumnType, PgType, TYPES},
};
use pg::{ObjectKind, authority::Authority};

/// Resolves the type name of a column. Fails with 42704 for an unknown type, 3F000 for an unknown schema, 22023 for
/// invalid modifiers, and 0A000 for the row type of a view or a system table.
pub fn resolve(type_name: &TypeName, catalog: &CatalogSnapshot) -> SqlResult<ColumnType> {
    let (oid, type_mod) = match type_name {
        TypeName::Resolved(oid, type_mod) => (*oid, *type_mod),
        TypeName::Named { name, modifiers, is_array } => {
            if let Some(pg_type) = resolve_builtin(name, catalog).filter(|_| modifiers.is_empty() && !is_array) {
                return Ok(pg_type.plain());
            }
            let modifiers = if modifiers.is_empty() { String::new() } else { format!("({})", modifiers.join(", ")) };
            let text = format!("{name}{modifiers}{}", if *is_array { "[]" } else { "" });
            parse(&text, catalog)?
        }
    };

    if let Some(pg_type) = crate::table::row_type::load(oid, catalog)? {
        return Ok(ColumnType { pg_type, type_mod });
    }

    let is_type = catalog.object_with(oid).is_none_or(|object| object.kind == ObjectKind::Type);
    let pg_type = PgType::from_oid(oid).filter(|_| is_type);
    let pg_type =
        pg_type.ok_or_else(|| SqlError::unsupported("a column with the row type of a view or a system table"))?;
    Ok(ColumnType { pg_type, type_mod })
}

/// Returns the oid and the modifier of the type with this SQL text.
fn parse(text: &str, catalog: &CatalogSnapshot) -> SqlResult<(u32, i32)> {
    let session = pg::SessionSnapshot { schemas: catalog.schemas(), ..pg::SessionSnapshot::default() };
    Ok(catalog.shared().parse_type(text, &session).map_err(|error| error.with_position(None))?)
}

/// Resolves the type name of a PREPARE parameter. Fails with 42704 for an unknown type, and with 0A000 for the row type
/// of a table.
pub fn of_parameter(text: &str, catalog: &CatalogSnapshot) -> SqlResult<PgType> {
    let (oid, _) = parse(text, catalog)?;
    PgType::from_oid(oid).ok_or_else(|| SqlError::unsupported(format!("the type {text} of a parameter")))
}

/// Wraps an existing column's type as a resolved type name, for use in a new column definition.
pub fn of(column_type: ColumnType) -> TypeName {
    TypeName::Resolved(column_type.pg_type.oid(), column_type.type_mod)
}

/// Fast path: resolves a common built-in type, if no user type can shadow it.
fn resolve_builtin(name: &RelationName, catalog: &CatalogSnapshot) -> Option<PgType> {
    let comes_first = name.schema.as_ref().map_or(catalog.searched().builtins_at == 0, |schema| schema == PG_CATALOG);
    TYPES.iter().find(|row| comes_first && row.name == name.name).map(|row| row.pg_type)
}
