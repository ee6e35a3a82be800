//! The TOAST tables that the system tables show (PostgreSQL manual, 73.2). Pure logic, without I/O.
//!
//! Long values lie in their own table's storage, so a TOAST table is always empty, and is derived from its table's
//! columns. Dumps read the `toast.` storage parameters from it, and size queries join it.

use crate::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    descriptor::{annotation::AnnotationKind, parts::TablePart},
    oids,
    types::{ColumnType, PgType},
};

/// The name of the schema of TOAST tables, and the prefix of those for temporary tables.
pub const SCHEMA: &str = "pg_toast";

/// The size in bytes above which PostgreSQL moves values out of a row (`TOAST_TUPLE_THRESHOLD`).
const MAX_ROW_BYTES: usize = 2032;
/// The size of PostgreSQL's row header without the bitmap of NULLs, in bytes.
const ROW_HEADER_BYTES: usize = 23;
/// The size of the length word before a value of variable length, in bytes.
const LENGTH_BYTES: usize = 4;
/// The greatest size of a character in UTF-8, in bytes.
const CHARACTER_BYTES: usize = 4;

/// A TOAST table with its index.
#[derive(Clone, Copy, Debug)]
pub struct ToastTable<'a> {
    /// The oid of the TOAST table (`reltoastrelid`).
    pub oid: u32,
    /// The oid of its index.
    index: u32,
    /// The oid of the table that it belongs to.
    pub owner: u32,
    /// The schema of that table, if it is temporary.
    temporary_schema: Option<&'a str>,
}

impl<'a> ToastTable<'a> {
    /// Returns the TOAST table of `table`, if PostgreSQL would create one for its columns.
    pub fn of(table: &'a TableDescriptor) -> Option<Self> {
        let temporary_schema = table.is_temporary().then_some(table.schema.as_str());
        let [oid, index] = [TablePart::Toast, TablePart::ToastIndex].map(|part| table.part_oid(part));
        let toast = ToastTable { oid, index, owner: table.id, temporary_schema };
        (table.family.partitioned_by.is_none() && may_have_long_rows(table)).then_some(toast)
    }

    /// Returns the TOAST tables of the system tables.
    pub fn of_system_tables() -> impl Iterator<Item = Self> {
        pg::relations::TOAST_TABLES.into_iter().map(|(owner, oid)| ToastTable {
            oid,
            index: oid + 1,
            owner,
            temporary_schema: None,
        })
    }

    /// Returns the TOAST table that has this oid, or whose index has it.
    pub fn with_oid(catalog: &'a CatalogSnapshot, oid: u32) -> Option<Self> {
        let is_it = |toast: &Self| oid == toast.oid || oid == toast.index();
        match catalog.table_with(oid) {
            Some(table) if !matches!(table.part_with(oid), Some(TablePart::Toast | TablePart::ToastIndex)) => None,
            Some(table) => Self::of(table).filter(is_it),
            None => Self::of_system_tables().find(is_it),
        }
    }

    /// Returns the oid of the index.
    pub fn index(self) -> u32 {
        self.index
    }

    /// Returns the oids and names of the table and of its index.
    pub fn relations(self) -> [(u32, String); 2] {
        [(self.oid, format!("pg_toast_{}", self.owner)), (self.index(), format!("pg_toast_{}_index", self.owner))]
    }

    /// Returns the name of the schema.
    pub fn schema(self) -> String {
        self.temporary_schema.map_or_else(|| SCHEMA.to_owned(), temporary_schema)
    }

    /// Returns the oid of the schema.
    pub fn namespace(self, catalog: &CatalogSnapshot) -> u32 {
        if self.temporary_schema.is_none() {
            return oids::TOAST_NAMESPACE;
        }
        catalog.temporary_schema_oid(&self.schema()).unwrap_or(pg::oids::NEW_TEMPORARY_TOAST_SCHEMA)
    }
}

/// Returns the name of the schema for the TOAST tables of a temporary schema's tables.
pub fn temporary_schema(schema: &str) -> String {
    schema.replacen("pg", SCHEMA, 1)
}

/// Returns the storage mode that columns of a type have by default (`typstorage`).
pub fn default_storage(pg_type: PgType) -> char {
    pg::catalog::type_of(pg_type.oid()).map_or('x', |row| char::from(row.layout.storage))
}

/// Returns the storage mode of a column (`attstorage`).
pub fn storage(table: &TableDescriptor, column: &ColumnDescriptor) -> char {
    let declared = table.annotation(AnnotationKind::Storage, column.id).and_then(|mode| mode.chars().next());
    declared.unwrap_or_else(|| default_storage(column.column_type.pg_type))
}

/// Returns whether a row may exceed [`MAX_ROW_BYTES`] in PostgreSQL's format, and has a value that may be moved out.
fn may_have_long_rows(table: &TableDescriptor) -> bool {
    let mut bytes = 0usize;
    let mut is_bounded = true;
    let mut is_movable = false;
    for (_, column) in table.visible() {
        let alignment = match pg::catalog::type_of(column.column_type.pg_type.oid()).map(|row| row.layout.align) {
            Some(b'c') => 1,
            Some(b's') => 2,
            Some(b'i') => 4,
            _ => 8,
        };

        let fixed = usize::try_from(column.column_type.pg_type.row().len).ok();
        let greatest = fixed.or_else(|| max_value_size(column.column_type));
        bytes = bytes.next_multiple_of(alignment) + greatest.unwrap_or(0);
        is_bounded &= greatest.is_some();
        is_movable |= fixed.is_none() && storage(table, column) != 'p';
    }

    let header = ROW_HEADER_BYTES + (table.next_column_id.saturating_sub(1) as usize).div_ceil(8);
    is_movable && (!is_bounded || header.next_multiple_of(8) + bytes.next_multiple_of(8) > MAX_ROW_BYTES)
}

/// Returns the greatest size in bytes of a value of variable length, if the type's modifier limits it.
fn max_value_size(column_type: ColumnType) -> Option<usize> {
    let modifier = usize::try_from(column_type.type_mod).ok()?;
    let declared = modifier.saturating_sub(LENGTH_BYTES);
    match column_type.pg_type {
        PgType::Varchar | PgType::Bpchar => Some(declared * CHARACTER_BYTES + LENGTH_BYTES),
        // Two bytes hold four decimal digits, and the decimal point may split one such group.
        PgType::Numeric => Some(2 * LENGTH_BYTES + ((declared >> 16) + 6) / 4 * 2),
        PgType::Other(pg::oid::BIT | pg::oid::VARBIT) => Some(2 * LENGTH_BYTES + modifier.div_ceil(8)),
        _ => None,
    }
}
