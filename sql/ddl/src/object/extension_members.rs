//! The members of the extensions that are installed from their own files, and their initial privileges. Pure logic,
//! without I/O.
//!
//! The members are ordinary objects, whose ids the extension's descriptor lists. An object joins when the extension's
//! script creates it, or by ALTER EXTENSION … ADD.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    Address, CatalogSnapshot, Object,
    access::{Class, Securable},
    dependency,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    object::properties::{Member, Properties, ScriptExtension},
    oids,
    role::protection::Protection,
};
use pg::{
    DependencyKind, ObjectKind, SessionSnapshot,
    ast::{AlterExtensionContentsStmt, Node, ObjectType},
    catalog::PG_NAMESPACE,
    parsed::name_of,
};

use super::extension::find_installed;
use crate::{PendingDdl, report::wrong_state_error};

/// Stores the next version of the extension `object`.
pub(super) fn put(pending: &mut PendingDdl, object: &Object, extension: ScriptExtension) {
    pending.put_object(Arc::new(object.changed(Properties::ScriptExtension(extension))));
}

/// Returns false for what is temporary, is a part of another object, or is never a member in PostgreSQL.
fn can_be_member(catalog: &CatalogSnapshot, id: u32) -> bool {
    use ObjectKind::{Cast, Collation, EventTrigger, Function, Operator, Schema, Type, View};
    let Some(object) = catalog.object(id) else {
        let schema = catalog.by_id(id).map(|table| &table.schema);
        let schema = schema.or_else(|| catalog.sequence(id).map(|sequence| &sequence.schema));
        return schema.is_some_and(|schema| !schema.starts_with(TEMPORARY));
    };

    let kind = object.kind;
    let is_whole = matches!(kind, Cast | Collation | EventTrigger | Function | Operator | Schema | Type | View)
        || kind.is_class_or_family()
        || kind.is_text_search();
    is_whole && object.extension.is_none() && !object.is_initial_schema() && !object.schema.starts_with(TEMPORARY)
}

/// If a script runs, makes what a statement has created since the catalog `before` members of its extension.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) {
    let catalog = Arc::clone(&pending.catalog);
    let Some((object, old)) = catalog.running_extension() else { return };

    let changes = &pending.changes;
    let written_ids = (changes.put.iter().map(|table| table.id))
        .chain(changes.put_sequences.iter().map(|sequence| sequence.id))
        .chain(changes.put_objects.iter().map(|object| object.id));
    let new_ids = Vec::from_iter(written_ids.filter(|id| !before.has(*id) && can_be_member(&catalog, *id)));
    if new_ids.is_empty() {
        return;
    }

    let mut extension = old.clone();
    extension.members.extend(new_ids.into_iter().map(|id| Member { id, ..Member::default() }));
    put(pending, object, extension);
}

/// Returns the owner and the privileges of a member; `None` if it has none of its own, like a cast.
fn protection_of(catalog: &CatalogSnapshot, id: u32) -> Option<Arc<Protection>> {
    catalog.securable(id).filter(|found| found.oid == id).map(|found| catalog.protection(&found))
}

/// If a script runs, makes the privileges that a GRANT or REVOKE has changed since the catalog `before` the initial
/// ones of its members. pg_dump writes only what differs from these.
pub fn record_privileges(before: &CatalogSnapshot, pending: &mut PendingDdl) {
    let catalog = Arc::clone(&pending.catalog);
    let Some((object, old)) = catalog.running_extension() else { return };

    let mut extension = old.clone();
    for member in &mut extension.members {
        if !pending.changes.protections.contains_key(&(catalog.database_id(), member.id)) {
            continue;
        }
        let Some((old, new)) = protection_of(before, member.id).zip(protection_of(&catalog, member.id)) else {
            continue;
        };

        if old.acl != new.acl {
            member.initial_acl.clone_from(&new.acl);
        }
        member.initial_column_acls.retain(|number, _| new.columns.contains_key(number));
        let changed_columns = new.columns.iter().filter(|(number, acl)| old.columns.get(number) != Some(acl));
        member.initial_column_acls.extend(changed_columns.map(|(number, acl)| (*number, acl.clone())));
    }
    put(pending, object, extension);
}

/// Fails with 55000 if a script runs and the object `id` is no member of its extension. A script must not adopt such an
/// object, because its owner could change it later.
pub(crate) fn check_member(pending: &PendingDdl, id: u32, name: &str) -> SqlResult<()> {
    match pending.catalog.running_extension() {
        Some((object, extension)) if !extension.has_member(id) => {
            Err(wrong_state_error(format!("\"{name}\" is not a member of extension \"{}\"", object.name)))
        }
        _ => Ok(()),
    }
}

/// Like `check_member`, for the relation with this name, which IF NOT EXISTS has found.
pub fn check_member_relation(pending: &PendingDdl, schema: &str, name: &str) -> SqlResult<()> {
    pending.catalog.relations_named(schema, name).try_for_each(|id| check_member(pending, id, name))
}

/// Resolves the name of a relation. Fails with 42809 if it is of another class.
fn find_relation(catalog: &CatalogSnapshot, class: Class, name: &[Option<Node>]) -> SqlResult<Address> {
    let relation: Securable = catalog.securable_relation(&name_of(name))?;
    if relation.class != class {
        sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not a {}", relation.name, class.noun());
    }
    Ok(Address::relation(relation.oid))
}

/// Resolves the object of ALTER EXTENSION … ADD or DROP. Fails with 42P17 for a kind that is never a member.
fn find_object(
    catalog: &CatalogSnapshot,
    alter: &AlterExtensionContentsStmt,
    session: &SessionSnapshot,
) -> SqlResult<Address> {
    use ObjectType as O;
    let name = alter.object.as_ref().ok_or_else(|| SqlError::internal("ALTER EXTENSION without an object"))?;
    match (alter.objtype, name) {
        (O::OBJECT_TABLE, Node::List(parts)) => find_relation(catalog, Class::Table, parts),
        (O::OBJECT_VIEW, Node::List(parts)) => find_relation(catalog, Class::View, parts),
        (O::OBJECT_MATVIEW, Node::List(parts)) => find_relation(catalog, Class::MaterializedView, parts),
        (O::OBJECT_SEQUENCE, Node::List(parts)) => find_relation(catalog, Class::Sequence, parts),
        (O::OBJECT_EVENT_TRIGGER, Node::String(name)) => {
            let trigger = catalog.unqualified(Class::EventTrigger, name)?;
            Ok(Address::new(pg::catalog::PG_EVENT_TRIGGER, trigger.id))
        }
        (
            O::OBJECT_DATABASE
            | O::OBJECT_EXTENSION
            | O::OBJECT_INDEX
            | O::OBJECT_PUBLICATION
            | O::OBJECT_ROLE
            | O::OBJECT_STATISTIC_EXT
            | O::OBJECT_SUBSCRIPTION
            | O::OBJECT_TABLESPACE,
            _,
        ) => Err(SqlError::new(SqlState("42P17"), "cannot add an object of this type to an extension")),
        (
            O::OBJECT_ACCESS_METHOD
            | O::OBJECT_CONVERSION
            | O::OBJECT_FDW
            | O::OBJECT_FOREIGN_SERVER
            | O::OBJECT_FOREIGN_TABLE
            | O::OBJECT_LANGUAGE
            | O::OBJECT_TRANSFORM,
            _,
        ) => Err(SqlError::unsupported("this kind of object as a member of an extension")),
        (kind, name) => {
            let address = analyzer::define::find(&catalog.shared(), session, kind, name);
            Ok(address.map_err(|error| error.with_position(None))?)
        }
    }
}

/// Returns the extension that has the object at `address` as a member.
fn extension_of(catalog: &CatalogSnapshot, address: Address) -> Option<&Object> {
    let rows = dependency::of(catalog, catalog.owner_of(address.oid));
    let row = rows.iter().find(|row| row.dependent == address && row.kind == DependencyKind::Extension)?;
    catalog.object(row.referenced.oid)
}

/// Returns the id under which an extension lists the object at `address`. Fails with 0A000 if it can list none.
fn member_id(catalog: &CatalogSnapshot, address: Address) -> SqlResult<u32> {
    match catalog.owner_of(address.oid) {
        Some(id) if can_be_member(catalog, id) && catalog.addresses(id)? == [address] => Ok(id),
        _ => Err(SqlError::unsupported(
            "ALTER EXTENSION for a built-in or temporary object, or for a part of an object,",
        )),
    }
}

/// Runs ALTER EXTENSION … ADD or DROP. Fails with 42501 unless the user owns the extension and the object, and with
/// 55000 if the object of ADD is in an extension already, or that of DROP is not in this one.
pub(super) fn alter(
    pending: &mut PendingDdl,
    alter: &AlterExtensionContentsStmt,
    session: &SessionSnapshot,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let name = alter.extname.as_deref().unwrap_or_default();
    let (object, _) = find_installed(&catalog, name)?;
    let Some(mut extension) = object.script_extension().cloned() else {
        return Err(SqlError::unsupported("ALTER EXTENSION … ADD or DROP for a built-in extension"));
    };

    let address = find_object(&catalog, alter, session)?;
    if let Some(entity) = catalog.entity(address) {
        catalog.holder(entity)?.iter().try_for_each(|holder| catalog.check_owner(holder))?;
    }

    let adds = alter.action > 0;
    if adds {
        extension.members.push(new_member(pending, &object, address)?);
    } else if extension_of(&catalog, address).is_some_and(|current| current.id == object.id) {
        let id = member_id(&catalog, address)?;
        extension.members.retain(|member| member.id != id);
        extension.dumped.retain(|relation| relation.id != id);
    } else {
        let message = format!("{} is not a member of extension \"{name}\"", catalog.described(address));
        return Err(wrong_state_error(message));
    }

    put(pending, &object, extension);
    Ok(())
}

/// Returns the record with which the existing object at `address` joins `extension`. Its present privileges become
/// its initial ones.
fn new_member(pending: &mut PendingDdl, extension: &Object, address: Address) -> SqlResult<Member> {
    let catalog = Arc::clone(&pending.catalog);
    if let Some(current) = extension_of(&catalog, address) {
        let message = format!("{} is already a member of extension \"{}\"", catalog.described(address), current.name);
        return Err(wrong_state_error(message));
    }
    if address == Address::new(PG_NAMESPACE, oids::schema_of(&catalog, &extension.schema)) {
        return Err(wrong_state_error(format!(
            "cannot add schema \"{}\" to extension \"{}\" because the schema contains the extension",
            extension.schema, extension.name
        )));
    }

    let id = member_id(&catalog, address)?;
    pending.require([id]);
    Ok(match protection_of(&catalog, id) {
        Some(protection) => {
            Member { id, initial_acl: protection.acl.clone(), initial_column_acls: protection.columns.clone() }
        }
        None => Member { id, initial_acl: None, initial_column_acls: BTreeMap::new() },
    })
}
