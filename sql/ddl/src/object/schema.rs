//! ALTER SCHEMA … RENAME TO, the target of SET SCHEMA, and the removal of a schema. Descriptors and stored statements
//! contain schema names, so a rename gives all affected ones a new version.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table, TableDescriptor,
    dependency::tables_using,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, sql_error},
    name::RelationName,
    oids,
    role::acl,
    sequence::SequenceDescriptor,
    toast,
};
use gateway::Gateway;
use pg::{
    ObjectKind,
    catalog::{Catalog, Definition, Schema},
};

use crate::PendingDdl;

/// Returns the next record of the initial schema, in which it has this name. A first record gets the id `id`.
fn initial_schema_record(catalog: &CatalogSnapshot, id: u32, name: &str) -> Object {
    Arc::new(match catalog.initial_schema_record() {
        Some(old) => ObjectDescriptor { version: old.version + 1, ..ObjectDescriptor::initial_schema(old.id, name) },
        None => ObjectDescriptor::initial_schema(id, name),
    })
}

/// Returns the schema to which SET SCHEMA `target` moves the relation `name` of the schema `source`. Fails with 0A000 if
/// either is temporary, because the rows of a temporary relation are deleted with their session.
pub(crate) fn of_moved_relation(
    catalog: &CatalogSnapshot,
    source: &str,
    name: &str,
    target: &str,
) -> SqlResult<String> {
    let refusal = |place: &str| sql_error!(FEATURE_NOT_SUPPORTED, "cannot move objects into or out of {place}");
    if target == toast::SCHEMA {
        return Err(refusal("TOAST schema"));
    }

    let target = catalog.creation_schema(&RelationName::qualified(target, name), false)?;
    if source.starts_with(TEMPORARY) || target.starts_with(TEMPORARY) {
        return Err(refusal("temporary schemas"));
    }
    Ok(target)
}

/// Removes a schema whose members are dropped by the same statement.
pub(crate) async fn remove(gateway: &Gateway, pending: &mut PendingDdl, name: &str) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    pending.vacate_schema(name);
    if let Some(schema) = catalog.schema(name) {
        pending.drop_object(schema.id);
        return Ok(());
    }

    pending.stage_owner_and_acls(catalog.protection_key(&catalog.securable_schema(name)?), None);
    let id = gateway.new_oids(&catalog, 1).await?;
    pending.put_object(initial_schema_record(&catalog, id, ""));
    Ok(())
}

/// Renames the initial schema, which keeps its oid, owner, privileges and comment. `id` is an unused object id.
pub(super) fn rename_initial(pending: &mut PendingDdl, id: u32, name: &str) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let old = before.initial_schema().unwrap_or_default();
    analyzer::define::check_new_schema_name(&*before, name)?;
    before.check_owner(&before.securable_schema(old)?)?;
    before.check(&before.own_database(), acl::CREATE)?;

    let record = initial_schema_record(&before, id, name);
    let mut definition = Definition::new(record.id);
    definition.push(Schema { oid: oids::PUBLIC_NAMESPACE, name: name.to_owned() });
    rename(pending, old, &record, &super::overlay(&before.shared(), [&definition]))
}

/// Returns the tables with SQL texts that are among `ids`, or that name one of those or an index of one.
fn tables_naming<'a>(catalog: &'a CatalogSnapshot, ids: &BTreeSet<u32>) -> Vec<&'a Table> {
    let mut named_ids = ids.clone();
    for table in ids.iter().filter_map(|id| catalog.by_id(*id)) {
        named_ids.extend(table.oids());
    }

    let mut table_ids = ids.clone();
    table_ids.extend(named_ids.into_iter().flat_map(|id| tables_using(catalog, id)).map(|table| table.id));
    let tables = table_ids.into_iter().filter_map(|id| catalog.by_id(id));
    tables.filter(|table| table.expressions().next().is_some() || table.family.partitioned_by.is_some()).collect()
}

/// Stores the schema that is named `old` under its new name. `names` is the catalog in which it already has that name.
pub(super) fn rename(pending: &mut PendingDdl, old: &str, schema: &Object, names: &Arc<dyn Catalog>) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let analysed = pending.catalog.shared();
    pending.vacate_schema(old);
    let renamed = |name: &String| if name == old { schema.name.clone() } else { name.clone() };

    let mut members = BTreeSet::from_iter(before.members_of(old).into_iter().chain([schema.id]));
    members
        .extend(before.ids_in_schema(old).filter(|id| before.object(*id).is_some_and(|object| object.schema == old)));
    if schema.is_initial_schema() {
        members.extend(before.initial_schema_users());
    }
    // A statement may also name the type of a column or of a function's result, which its descriptor does not list.
    let affected = catalog::dependency::with_users(members.iter().copied(), &before);

    let mut objects = vec![Arc::clone(schema)];
    let candidate_ids = before.ids_in_schema(old).chain(before.ids_with_path_through(old));
    let candidate_ids = BTreeSet::from_iter(candidate_ids.chain(affected.iter().copied()));
    for object in candidate_ids.into_iter().filter(|id| *id != schema.id).filter_map(|id| before.object(id)) {
        let is_generated = object.is_bindable() || object.kind == ObjectKind::Collation;
        let now = if is_generated && affected.contains(&object.id) {
            super::restated(object, super::stored_form(&*before.definition_of(object.id)?, &analysed, names)?)
        } else {
            ObjectDescriptor::clone(object)
        };
        let path = object.path.iter().map(renamed).collect();
        let now = ObjectDescriptor { schema: renamed(&object.schema), path, version: object.version, ..now };
        if now != **object {
            objects.push(Arc::new(ObjectDescriptor { version: object.version + 1, ..now }));
        }
    }

    for sequence in
        before.ids_in_schema(old).filter_map(|id| before.sequence(id)).filter(|sequence| sequence.schema == old)
    {
        let now =
            SequenceDescriptor { schema: schema.name.clone(), version: sequence.version + 1, ..(**sequence).clone() };
        pending.put_sequence(sequence, Arc::new(now));
    }
    pending.put_objects(objects);
    for table in before.ids_in_schema(old).filter_map(|id| before.by_id(id)).filter(|table| table.schema == old) {
        pending.put(Arc::new(TableDescriptor {
            schema: schema.name.clone(),
            version: table.version + 1,
            ..TableDescriptor::clone(table)
        }));
    }

    let lost = |error: SqlError| SqlError::unsupported("RENAME of this schema").with_detail(error.message.clone());
    let moved = Arc::clone(&pending.catalog);
    for table in tables_naming(&before, &affected) {
        if let Some(now) = before.rebound_table(table.id, &moved).map_err(lost)?
            && moved.by_id(table.id).is_some_and(|current| **current != now)
        {
            pending.put(Arc::new(TableDescriptor { version: table.version + 1, ..now }));
        }
    }

    for id in affected.into_iter().filter(|id| pending.catalog.object(*id).is_some()) {
        pending.catalog.definition_of(id).map_err(lost)?;
    }
    Ok(())
}
