//! Creates and drops the records of temporary schemas ([`catalog::temporary`]).

use std::sync::Arc;

use catalog::{CatalogSnapshot, ObjectDescriptor, error::SqlResult, toast};
use gateway::Gateway;
use pg::ObjectKind;

use crate::PendingDdl;

/// Creates the session's temporary schema, if the statement that began with the catalog `before` has created its first
/// member.
pub async fn settle(gateway: &Gateway, before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let schema = Arc::clone(&before.searched().temporary);
    if schema.is_empty() || pending.catalog.temporary_schema_records(&schema).next().is_some() {
        return Ok(());
    }

    let member_ids = pending.catalog.members_of(&schema);
    if member_ids.is_empty() {
        return Ok(());
    }

    let first_oid = gateway.new_oids(&pending.catalog, 2).await?;
    for (oid, name) in [(first_oid, schema.to_string()), (first_oid + 1, toast::temporary_schema(&schema))] {
        pending.put_object(Arc::new(ObjectDescriptor::with_properties(oid, ObjectKind::TemporarySchema, name, None)));
    }

    // What was derived from the members so far has the fixed oid of a schema without a record. Storing them again
    // discards it.
    let catalog = Arc::make_mut(&mut pending.catalog);
    for id in member_ids {
        if let Some(table) = catalog.by_id(id).cloned() {
            catalog.put(table);
        } else if let Some(sequence) = catalog.sequence(id).cloned() {
            catalog.put_sequence(sequence);
        } else if let Some(object) = catalog.object(id).cloned() {
            catalog.put_object(object);
        }
    }
    Ok(())
}

/// Drops a temporary schema that has no members left.
pub(crate) fn drop_schema(pending: &mut PendingDdl, schema: &str) {
    for id in Vec::from_iter(pending.catalog.temporary_schema_records(schema).map(|record| record.id)) {
        pending.drop_object(id);
    }
}
