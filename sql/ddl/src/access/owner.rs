//! Object ownership: the owners of new objects, ALTER … OWNER TO, and REASSIGN OWNED. Pure logic, without I/O.
//!
//! [`settle`] runs after every schema change and compares the old and new catalog. So individual statements need not
//! assign owners or check the CREATE privilege.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    access::{Class, Securable, denied},
    descriptor::TEMPORARY,
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::quoted,
    role::{LAST_SYSTEM_OID, POSTGRES_OID, acl, protection::Protection},
};

use super::grant;
use crate::PendingDdl;

/// Gives the objects that a statement has created their owner and default privileges, and removes the ACLs of the
/// objects that it has dropped. Fails with 42501 if the user lacks CREATE on the schema of a new or moved object.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let now = Arc::clone(&pending.catalog);
    let changes = &pending.changes;
    let tables = pending.tables_since(before).map(|table| Securable::table(table));
    let sequences = changes
        .put_sequences
        .iter()
        .filter(|new| before.sequence(new.id) != Some(new))
        .map(|sequence| Securable::sequence(sequence));
    // The members of an extension belong to `postgres`.
    let objects = changes
        .put_objects
        .iter()
        .filter(|object| object.extension.is_none() && before.object(object.id) != Some(object));
    let changed: Vec<Securable> =
        tables.chain(sequences).chain(objects.filter_map(|object| Securable::object(object))).collect();

    for object in changed {
        let old = before.securable(object.oid);
        let is_renamed = |old: &Securable| (&old.schema, &old.name) != (&object.schema, &object.name);
        if old
            .as_ref()
            .is_none_or(|old| is_renamed(old) && !matches!(object.class, Class::Publication | Class::Subscription))
        {
            check_create(&now, &object, now.user())?;
        }

        let table = table_of_sequence(&now, &object);
        let linked = table.as_ref().map(|table| pending.catalog.protection(table).owner);
        if old.is_none() {
            if let Some(table) = &table {
                pending.catalog.check_owner(table)?;
            }
            let owner = linked.unwrap_or(now.user());
            let acl = grant::first_acl(&now, object.class, object.schema.as_deref(), owner);
            pending.protect(&object, Protection { owner, acl, ..Protection::default() });
        } else if linked.is_some_and(|owner| owner != now.protection(&object).owner) {
            sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "sequence must have same owner as table it is linked to");
        }
    }

    remove_dropped_acls(before, pending);
    Ok(())
}

/// Removes the owner and ACL records of the objects and columns that were dropped since `before`.
fn remove_dropped_acls(before: &CatalogSnapshot, pending: &mut PendingDdl) {
    let now = Arc::clone(&pending.catalog);
    let database = now.database_id();
    for id in std::mem::take(&mut pending.dropped_ids) {
        if !now.has(id) {
            let owner = now.protections().get(&(database, id)).map_or(POSTGRES_OID, |protection| protection.owner);
            pending.changes.last_owners.entry(id).or_insert(owner);
            pending.stage_owner_and_acls((database, id), None);
        }
    }

    for table in Vec::from_iter(pending.tables_since(before).cloned()) {
        let Some(stored) = now.protections().get(&(database, table.id)) else { continue };
        if stored.columns.is_empty() {
            continue;
        }

        let mut protection = Protection::clone(stored);
        protection
            .columns
            .retain(|number, _| number.cast_signed() < 0 || table.visible().any(|(_, column)| column.id == *number));
        pending.protect(&Securable::table(&table), protection);
    }
}

/// Checks that `role` may create the object in its schema or database.
fn check_create(catalog: &CatalogSnapshot, object: &Securable, role: u32) -> SqlResult<()> {
    let database = catalog.own_database();
    let place = match &object.schema {
        // No dump would have an object in this schema.
        Some(schema) if schema == catalog::cluster::FLAREDB => {
            return Err(denied(format!("permission denied for schema {schema}")));
        }
        _ if catalog.is_superuser() || object.class == Class::Database => return Ok(()),
        // The control file of an extension says who may create it.
        None if catalog.object(object.oid).is_some_and(|found| found.script_extension().is_some()) => return Ok(()),
        None => database,
        Some(schema) if schema.starts_with(TEMPORARY) => {
            // Refuse temporary functions and types. A user could otherwise hijack a name that is used inside the
            // function of a more privileged role.
            if !matches!(object.class, Class::Table | Class::View | Class::Sequence) {
                return Err(SqlError::unsupported(format!("a temporary {}", object.class.noun())));
            }
            if catalog.held(role, &database).privileges & acl::TEMPORARY == 0 {
                return Err(denied(format!(
                    "permission denied to create temporary tables in database \"{}\"",
                    database.name
                )));
            }
            catalog.securable_schema(schema)?
        }
        Some(schema) => catalog.securable_schema(schema)?,
    };

    match (catalog.held(role, &place).privileges & acl::CREATE, object.class) {
        (0, Class::Extension) => Err(denied(format!("permission denied to create extension \"{}\"", object.name))
            .with_hint("Must have CREATE privilege on current database to create this extension.")),
        (0, _) => Err(place.refusal()),
        _ => Ok(()),
    }
}

/// Returns the table whose column owns the sequence `object`; `None` if `object` is not such a sequence.
pub fn table_of_sequence(catalog: &CatalogSnapshot, object: &Securable) -> Option<Securable> {
    let linked = catalog.sequence(object.oid)?.owner?;
    catalog.by_id(linked.table).map(|table| Securable::table(table))
}

/// Runs ALTER … OWNER TO. For an index it only returns a warning.
pub fn alter(pending: &mut PendingDdl, object: &Securable, to: u32) -> SqlResult<Option<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    let name = &object.name;
    if catalog.protection(object).owner == to && object.class == Class::Schema {
        return Ok(None);
    }
    catalog.check_owner(object)?;
    if catalog.protection(object).owner == to && !(object.is_builtin() && object.class == Class::Table) {
        return Ok(None);
    }

    if object.class == Class::Index {
        let message = format!("cannot change owner of index \"{name}\"");
        let warning = SqlError::notice(Severity::Warning, SqlState::WRONG_OBJECT_TYPE, message);
        return Ok(Some(warning.with_hint("Change the ownership of the index's table, instead.")));
    }
    if let Some(table) = table_of_sequence(&catalog, object) {
        return Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot change owner of sequence \"{name}\"")
            .with_detail(format!("Sequence \"{name}\" is linked to table \"{}\".", table.name)));
    }
    if object.is_builtin() && object.class != Class::Database && object.oid != catalog::oids::PUBLIC_NAMESPACE {
        return Err(denied(format!("permission denied: \"{name}\" is a system catalog")));
    }

    catalog.check_can_set_role(to)?;
    transfer_ownership(pending, object, to)?;
    Ok(None)
}

/// Makes the role `to` the owner of an object and of its owned sequences. Fails with 42501 if the new owner lacks
/// CREATE on the object's schema. For a schema or a database, the current user needs the right to create one.
fn transfer_ownership(pending: &mut PendingDdl, object: &Securable, to: u32) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    if object.class == Class::Database && !catalog.roles().may_create_databases(catalog.user()) {
        return Err(denied("permission denied to change owner of database"));
    }
    let is_of_new_owner = object.schema.is_some() || object.class == Class::Publication;
    check_create(&catalog, object, if is_of_new_owner { to } else { catalog.user() })?;
    check_superuser_owner(&catalog, object, to)?;

    let sequences = pending.owned_sequences(object.oid);
    for object in sequences.iter().map(|sequence| Securable::sequence(sequence)).chain([object.clone()]) {
        let mut protection = Protection::clone(&catalog.protection(&object));
        let old = std::mem::replace(&mut protection.owner, to);
        for acl in protection.acls_mut() {
            acl.transfer(old, to);
        }
        pending.protect(&object, protection);
    }
    Ok(())
}

/// Fails with 42501 if only a superuser may own the object, and the role `to` is none. A superuser may give a
/// publication to anybody.
fn check_superuser_owner(catalog: &CatalogSnapshot, object: &Securable, to: u32) -> SqlResult<()> {
    let Some(descriptor) = catalog.object(object.oid) else { return Ok(()) };
    let kind = match descriptor.publication() {
        _ if catalog.roles().is_superuser(to) => return Ok(()),
        None if object.class == Class::EventTrigger => "an event trigger",
        None if object.class == Class::Subscription => {
            return Err(SqlError::unsupported("a subscription whose owner is no superuser"));
        }
        _ if catalog.is_superuser() => return Ok(()),
        Some(publication) if publication.all_tables => "a FOR ALL TABLES publication",
        Some(_) if catalog.listed_schemas(descriptor.id).next().is_some() => "a FOR TABLES IN SCHEMA publication",
        _ => return Ok(()),
    };
    Err(denied(format!("permission denied to change owner of {} \"{}\"", object.class.noun(), object.name))
        .with_hint(format!("The owner of {kind} must be a superuser.")))
}

/// Returns what `role` owns, for DROP OWNED and REASSIGN OWNED: databases, and objects of the current database. Omits
/// sequences that belong to a table's column.
///
/// Fails for a system role, or if the user lacks the role's privileges. `verb` names the command in the error.
pub fn owned_by(catalog: &CatalogSnapshot, role: u32, verb: &str) -> SqlResult<Vec<Securable>> {
    if !catalog.acts_as(catalog.user(), role) {
        let name = catalog.roles().name_of(role);
        let detail = format!("Only roles with privileges of role \"{name}\" may {verb} objects owned by it.");
        return Err(denied(format!("permission denied to {verb} objects")).with_detail(detail));
    }
    if role <= LAST_SYSTEM_OID {
        let action_text = if verb == "drop" { verb } else { "reassign ownership of" };
        sql_bail!(
            DEPENDENT_OBJECTS_STILL_EXIST,
            "cannot {action_text} objects owned by role {} because they are required by the database system",
            catalog.roles().name_of(role)
        );
    }

    let owned = catalog
        .protected_for(role)
        .into_iter()
        .filter(|(_, protection)| protection.owner == role)
        .map(|(object, _)| object);
    Ok(owned.filter(|object| table_of_sequence(catalog, object).is_none()).collect())
}

/// Runs REASSIGN OWNED: transfers the objects that `role` owns to the role `to`.
pub fn reassign(pending: &mut PendingDdl, role: u32, to: u32) -> SqlResult<()> {
    let mut owned = owned_by(&pending.catalog, role, "reassign")?;
    if !pending.catalog.acts_as(pending.catalog.user(), to) {
        let name = pending.catalog.roles().name_of(to);
        let detail = format!("Only roles with privileges of role \"{name}\" may reassign objects to it.");
        return Err(denied("permission denied to reassign objects").with_detail(detail));
    }

    // Without SET, the user must not get a SECURITY DEFINER function of `to`. PostgreSQL exempts relations and types.
    let is_exempt = |object: &Securable| {
        use Class::{Domain, Index, MaterializedView, Sequence, Table, Type, View};
        matches!(object.class, Table | View | MaterializedView | Index | Sequence | Type | Domain)
    };
    if role != to && !owned.iter().all(is_exempt) {
        pending.catalog.check_can_set_role(to)?;
    }

    // Schemas go first: the new owner needs CREATE on them for their objects.
    owned.sort_by_key(|object| object.schema.is_some());
    for object in &owned {
        transfer_ownership(pending, object, to)?;
    }
    Ok(())
}

/// Returns an object's kind and name, such as `table t`, for error messages about dependencies.
fn describe_object(catalog: &CatalogSnapshot, object: &Securable) -> String {
    let is_plain = object.is_builtin() || object.class == Class::Database;
    match catalog.addresses_of(object).ok().filter(|_| !is_plain).and_then(|all| all.first().copied()) {
        Some(address) => catalog.described(address),
        None => format!("{} {}", object.class.noun(), quoted(&object.name)),
    }
}

/// Returns the detail lines of DROP ROLE's error: everything that still depends on the role. `cluster` is the
/// newest cluster part.
pub fn dependents(catalog: &CatalogSnapshot, cluster: &CatalogSnapshot, role: u32) -> Vec<String> {
    debug_assert_ne!(role, POSTGRES_OID, "objects of postgres have no records");
    let mut protected = catalog.protected_for(role);
    protected.sort_by_key(|(object, _)| object.oid);

    let mut lines = Vec::new();
    for (object, protection) in &protected {
        let description = describe_object(catalog, object);
        if protection.owner == role {
            lines.push(format!("owner of {description}"));
        } else {
            lines.extend(
                protection.acl.iter().filter(|acl| acl.mentions(role)).map(|_| format!("privileges for {description}")),
            );
            let columns = catalog.columns_with_privileges(object).into_iter();
            let columns =
                columns.filter(|(number, _)| protection.columns.get(number).is_some_and(|acl| acl.mentions(role)));
            lines.extend(columns.map(|(_, column)| format!("privileges for column {column} of {description}")));
        }

        let policies = protection.policies.iter().filter(|policy| policy.roles.contains(&role));
        lines.extend(policies.map(|policy| format!("target of policy {} on {description}", policy.name)));
        for default in protection.defaults.iter().filter(|default| default.role == role || default.acl.mentions(role)) {
            let how = if default.role == role { "owner of" } else { "privileges for" };
            let schema = (object.class == Class::Schema).then_some(object.name.as_str());
            lines.push(format!("{how} {}", default.described(catalog.roles(), schema)));
        }
    }

    for (id, count) in cluster.databases_mentioning(role).filter(|(id, _)| *id != catalog.database_id()) {
        let Some(database) = catalog.database_by_id(id) else { continue };
        match count {
            1 => lines.push(format!("1 object in database {}", database.name)),
            count => lines.push(format!("{count} objects in database {}", database.name)),
        }
    }
    lines
}
