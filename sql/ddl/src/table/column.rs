//! Converts the column definitions of CREATE TABLE to column descriptors. Pure logic, without I/O.

use analyzer::ddl::{ColumnDefinition, ColumnValue, Expression, ExpressionForm, IdentityClause, SequenceOptions};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, Identity, TableDescriptor,
    descriptor::ROW_ID_COLUMN,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    types::{ColumnType, NO_TYPE_MOD, TypeRow},
};

use super::collation;
use crate::type_name;

/// The sequence that supplies a column's default.
pub enum DefaultSequence {
    /// A sequence created with the column, for serial and identity columns.
    New(Box<SequenceOptions>),
    /// An existing sequence: `DEFAULT nextval('name')`.
    Named(String),
}

/// Returns true for the name of a system column.
pub fn is_system(name: &str) -> bool {
    matches!(name, "tableoid" | "ctid" | "xmin" | "xmax" | "cmin" | "cmax")
}

/// Fails with 42939 or 42701 if `name` is reserved for the hidden row id or a system column.
pub fn check_name(name: &str) -> SqlResult<()> {
    match name {
        ROW_ID_COLUMN => Err(sql_error!(RESERVED_NAME, "column name \"{name}\" is reserved")),
        _ if is_system(name) => {
            Err(sql_error!(DUPLICATE_COLUMN, "column name \"{name}\" conflicts with a system column name"))
        }
        _ => Ok(()),
    }
}

/// Converts a column definition to a descriptor, and returns the sequence that supplies its default, if any.
pub fn read(
    definition: &ColumnDefinition,
    id: u32,
    catalog: &CatalogSnapshot,
) -> SqlResult<(ColumnDescriptor, Option<DefaultSequence>)> {
    let name = &definition.name;
    check_name(name)?;

    // A definition without a type is a partition's column option. Its type is still missing here only if the parent has
    // no such column.
    let missing = || sql_error!(UNDEFINED_COLUMN, "column \"{name}\" does not exist");
    let column_type = type_name::resolve(definition.type_name.as_ref().ok_or_else(missing)?, catalog);
    let column_type = column_type.map_err(|error| error.at(definition.type_at))?;
    storable(name, column_type)?;

    let mut column = ColumnDescriptor {
        nullable: definition.not_null.is_none(),
        ..ColumnDescriptor::new(id, name.clone(), column_type)
    };
    let sequence = match &definition.value {
        None => None,
        Some(ColumnValue::Serial) => Some(DefaultSequence::New(Box::default())),
        Some(ColumnValue::Default(expr)) => set_default(&mut column, expr),
        Some(ColumnValue::Identity(identity)) => Some(set_identity(&mut column, identity)?),
        Some(ColumnValue::Generated { text, is_virtual }) => {
            column.generated = Some(text.clone());
            column.is_virtual = *is_virtual;
            None
        }
    };
    Ok((column, sequence))
}

/// Records the NOT NULL constraint, the collation, the storage mode and the compression method of the new column at
/// position `at`.
pub fn annotate(
    catalog: &CatalogSnapshot,
    table: &mut TableDescriptor,
    at: usize,
    definition: &ColumnDefinition,
) -> SqlResult<()> {
    if let Some(clause) = &definition.not_null {
        crate::constraint::not_null::annotate(table, at, clause)?;
    }
    super::hint::set_storage(table, at, definition.storage.clone())?;
    super::hint::set_compression(table, at, definition.compression.clone())?;
    collation::set(catalog, table, at, definition.collation.as_ref()).map_err(|error| error.at(definition.collation_at))
}

/// Fails with 22023 unless an identity column may have this type.
pub fn check_identity_type(column_type: ColumnType) -> SqlResult<()> {
    if column_type.pg_type.is_integer() {
        return Ok(());
    }
    Err(sql_error!(INVALID_PARAMETER_VALUE, "identity column type must be smallint, integer, or bigint"))
}

/// Makes a column an identity column. Fails with 22023 unless its type is an integer.
pub fn set_identity(column: &mut ColumnDescriptor, identity: &IdentityClause) -> SqlResult<DefaultSequence> {
    check_identity_type(column.column_type)?;
    column.identity = Some(if identity.always { Identity::Always } else { Identity::ByDefault });
    Ok(DefaultSequence::New(Box::new(identity.options.clone())))
}

/// Sets a column's DEFAULT without resolving its names. Returns the sequence if the default is a plain `nextval` call.
pub fn set_default(column: &mut ColumnDescriptor, expr: &Expression) -> Option<DefaultSequence> {
    // DEFAULT NULL normally need not be stored. It is stored for a domain, where it overrides the domain's default. As
    // in PostgreSQL, it is also stored for a type with a modifier, such as `varchar(10)`.
    let ColumnType { pg_type, type_mod } = column.column_type;
    let is_kept = expr.form != ExpressionForm::Null || pg::types::is_domain(pg_type.oid()) || type_mod != NO_TYPE_MOD;
    column.default = is_kept.then(|| expr.text.clone());
    column.sequence = None;
    match &expr.form {
        ExpressionForm::NextValue(sequence) if pg_type.is_integer() => Some(DefaultSequence::Named(sequence.clone())),
        _ => None,
    }
}

/// Fails with 42P16 for a type that columns cannot have.
pub fn storable(name: &str, column_type: ColumnType) -> SqlResult<()> {
    let row: &TypeRow = column_type.pg_type.row();
    if matches!(row.category, 'P' | 'X') {
        sql_bail!(INVALID_TABLE_DEFINITION, "column \"{name}\" has pseudo-type {}", row.name);
    }
    Ok(())
}

/// Fails with 42704 if the column cannot be an index key, because its type has no B-tree ordering.
pub fn indexable(column: &ColumnDescriptor) -> SqlResult<()> {
    let column_type = column.column_type;
    if !column_type.is_opaque() || pg::keys::is_ordered(column_type.pg_type.oid()) {
        return Ok(());
    }
    let name = column_type.pg_type.sql_name();
    let message = format!("data type {name} has no default operator class for access method \"btree\"");
    let hint = "You must specify an operator class for the index or define a default operator class for the data type.";
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(hint))
}

/// Fails with 0A000 for a virtual generated column. `objects` names what cannot use one, in the plural.
pub fn check_not_virtual(column: &ColumnDescriptor, objects: &str) -> SqlResult<()> {
    if !column.is_virtual {
        return Ok(());
    }
    Err(sql_error!(FEATURE_NOT_SUPPORTED, "{objects} on virtual generated columns are not supported"))
}

/// Like [`check_not_virtual`], for the columns that an expression reads. The whole row counts as all columns.
pub fn check_reads_no_virtual(table: &TableDescriptor, text: &str, objects: &str) -> SqlResult<()> {
    let names = pg::binding::columns_of(text);
    let reads_row = names.iter().any(|name| *name == table.name && table.position(name).is_none());
    let mut read = table.columns.iter().filter(|column| reads_row || names.contains(&column.name));
    read.try_for_each(|column| check_not_virtual(column, objects))
}
