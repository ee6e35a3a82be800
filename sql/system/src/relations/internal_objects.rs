//! The dependencies and descriptions of internal triggers and TOAST tables. These exist only in the system tables, so
//! DROP need not know them. Pure logic, without I/O.

use catalog::{Address, CatalogSnapshot, name::PG_CATALOG, toast::ToastTable};
use pg::{
    Dependency, DependencyKind,
    catalog::{PG_CLASS, PG_CONSTRAINT, PG_TRIGGER},
};

use super::internal_triggers;
use crate::scan::Selection;

/// Returns the rows of `pg_depend` for the internal objects of the selected tables.
pub(crate) fn dependencies(selection: Selection<'_>) -> Vec<Dependency> {
    let mut rows = Vec::new();
    let mut add = |dependent, kind, referenced| rows.push(Dependency { dependent, referenced, kind });
    for table in selection.tables() {
        for trigger in internal_triggers::of(selection.snapshot, table) {
            let constraint = Address::new(PG_CONSTRAINT, trigger.constraint);
            add(Address::new(PG_TRIGGER, trigger.oid), DependencyKind::Internal, constraint);
        }

        let Some(toast) = ToastTable::of(table) else { continue };
        let address = Address::relation(toast.oid);
        add(address, DependencyKind::Internal, table.address());
        for column in [1, 2] {
            add(Address::relation(toast.index()), DependencyKind::Auto, Address { column, ..address });
        }
    }
    rows
}

/// Describes a system table or view, or one of its columns. Returns `None` for any other address.
fn describe_system_relation(catalog: &CatalogSnapshot, address: Address) -> Option<String> {
    let relation =
        pg::relations::all().iter().find(|relation| (PG_CLASS, relation.oid) == (address.class, address.oid))?;
    let is_visible = catalog.schema_of_relation(None, relation.name).unwrap_or(PG_CATALOG) == relation.schema;
    let qualifier = if is_visible { String::new() } else { format!("{}.", relation.schema) };
    let whole = format!("{} {qualifier}{}", if relation.is_view { "view" } else { "table" }, relation.name);
    match address.column.checked_sub(1) {
        None => Some(whole),
        Some(at) => relation.columns.get(at as usize).map(|(name, _)| format!("column {name} of {whole}")),
    }
}

/// Describes an internal object or a system relation as `pg_describe_object` does. Returns `None` for any other
/// address.
pub(crate) fn description(catalog: &CatalogSnapshot, address: Address) -> Option<String> {
    if address.class == PG_TRIGGER {
        let trigger = internal_triggers::with_oid(catalog, address.oid)?;
        return Some(format!("trigger {} on {}", trigger.name(), catalog.described(trigger.table.address())));
    }
    if let Some(text) = describe_system_relation(catalog, address) {
        return Some(text);
    }

    let toast = ToastTable::with_oid(catalog, address.oid).filter(|_| address.class == PG_CLASS)?;
    let [(_, table), (_, index)] = toast.relations();
    let schema = toast.schema();
    let whole = if address.oid == toast.oid {
        format!("toast table {schema}.{table}")
    } else {
        format!("index {schema}.{index}")
    };

    match address.column.checked_sub(1) {
        None => Some(whole),
        Some(at) => {
            super::pg_attribute::TOAST_COLUMNS.get(at as usize).map(|(name, _)| format!("column {name} of {whole}"))
        }
    }
}
