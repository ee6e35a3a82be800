//! The cluster version that a changed table needs because of other tables and types.
//!
//! What a record shows by itself is checked at the commit ([`catalog::changes::CatalogChanges::gated_features`]).

use catalog::{CatalogSnapshot, Table};
use proto::version::Feature;

use super::PendingDdl;
use crate::constraint::foreign_key;

/// Returns the version-gated features of the tables that have changed since `before`.
pub fn gated_features(before: &CatalogSnapshot, pending: &PendingDdl) -> Vec<Feature> {
    let catalog = &pending.catalog;
    let has_row_type = |table: &Table| {
        let mut parts = table.columns.iter().flat_map(|column| catalog.parts_of_type(column.column_type.pg_type.oid()));
        parts.any(|id| catalog.by_id(id).is_some())
    };
    let has_mixed_key = |table: &Table| {
        table.foreign_keys.iter().any(|key| foreign_key::needs_type_conversion(catalog, table, key))
            || catalog
                .keys_on(table)
                .into_iter()
                .any(|(child, key)| foreign_key::needs_type_conversion(catalog, child, key))
    };
    let uses = [
        (Feature::RowTypeColumns, pending.tables_since(before).any(has_row_type)),
        (Feature::ExtendedObjects, pending.tables_since(before).any(|table| table.family.of_type().is_some())),
        (Feature::MixedForeignKeys, pending.tables_since(before).any(has_mixed_key)),
    ];
    uses.into_iter().filter_map(|(feature, is_used)| is_used.then_some(feature)).collect()
}
