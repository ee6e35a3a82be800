//! The cluster version that a changed definition needs because of its SQL, or because of other tables and types.
//!
//! What a record shows by itself is checked at the commit ([`catalog::changes::CatalogChanges::gated_features`]).

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
};
use futures::future::BoxFuture;
use gateway::Gateway;
use proto::version::Feature;

use super::PendingDdl;
use crate::constraint::foreign_key;

/// Fails with 55000 if the cluster version does not allow the definitions that have changed since `before`.
pub fn check<'a>(
    gateway: &'a Gateway,
    before: &'a CatalogSnapshot,
    pending: &'a PendingDdl,
) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        gateway.check_cluster_version(&gated_features(before, pending)).await?;
        if gateway.config().pd.known_cluster_version().allows(Feature::Postgres18) {
            return Ok(());
        }
        let catalog = &pending.catalog;
        let was_postgres15 = pg::dialect::is_postgres15();
        if pending.tables_since(before).any(|table| catalog.has_newer_expression(table, before))
            || pending.changes.put_objects.iter().any(|object| catalog.has_newer_definition(object, before))
        {
            gateway.check_cluster_version(&[Feature::Postgres18]).await?;
        }
        // An index that is being built would escape the check of finalizing, unless another key already fails it.
        let changed_key = |catalog: &CatalogSnapshot, table: &Table| {
            catalog.dialect_changes_of_keys(table).into_iter().find(|change| change.blocks_upgrade)
        };
        let Some(change) = pending.tables_since(before).find_map(|table| changed_key(catalog, table)) else {
            return Ok(());
        };
        let is_allowed = !was_postgres15 && gateway.check_cluster_version(&[Feature::Postgres18]).await.is_ok();
        if is_allowed || before.tables().any(|table| changed_key(before, table).is_some()) {
            return Ok(());
        }
        let message = format!("the {} needs cluster version {}", change.object, Feature::Postgres18.since());
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("In PostgreSQL 18, {}.", change.detail))
            .with_hint("Upgrade all nodes, then run `flaredb ctl cluster finalize-upgrade`."))
    })
}

/// Returns the version-gated features of the tables that have changed since `before`.
fn gated_features(before: &CatalogSnapshot, pending: &PendingDdl) -> Vec<Feature> {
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
