//! Fills in the owner and ACL columns of system tables such as `pg_class`.

use catalog::{
    CatalogSnapshot,
    access::{Class, Securable},
    role::{acl::Acl, protection::SHARED},
    system_table::{RowBatch, SystemTable},
};
use pg::{Array, Value};

/// The privileges on the schema `public` in a new database.
pub(crate) const OF_PUBLIC: &str = "{pg_database_owner=UC/pg_database_owner,=U/pg_database_owner}";
/// The privileges on `pg_catalog` and `information_schema`.
pub(crate) const OF_SYSTEM_SCHEMAS: &str = "{postgres=UC/postgres,=U/postgres}";

/// The system tables that list objects with an owner, each with the names of its owner column and its ACL column.
const OWNED: &[(&str, &str, &str)] = &[
    ("pg_class", "relowner", "relacl"),
    ("pg_collation", "collowner", ""),
    ("pg_database", "datdba", "datacl"),
    ("pg_event_trigger", "evtowner", ""),
    ("pg_extension", "extowner", ""),
    ("pg_language", "lanowner", "lanacl"),
    ("pg_namespace", "nspowner", "nspacl"),
    ("pg_opclass", "opcowner", ""),
    ("pg_operator", "oprowner", ""),
    ("pg_opfamily", "opfowner", ""),
    ("pg_proc", "proowner", "proacl"),
    ("pg_publication", "pubowner", ""),
    ("pg_statistic_ext", "stxowner", ""),
    ("pg_ts_config", "cfgowner", ""),
    ("pg_ts_dict", "dictowner", ""),
    ("pg_type", "typowner", "typacl"),
];

/// Builds an array value whose elements are represented as text.
pub fn array(texts: impl Iterator<Item = String>) -> Value {
    Value::Array(Box::new(Array::one(texts.map(|text| Some(Value::Text(text))).collect())))
}

/// Returns an ACL as a value of type `aclitem[]`, or NULL for the default one.
pub fn shown(snapshot: &CatalogSnapshot, acl: Option<&Acl>) -> Value {
    acl.map_or(Value::Null, |acl| array(acl.items.iter().map(|item| item.shown(|role| snapshot.roles().name_of(role)))))
}

/// Returns true if [`fill`] may change one of these rows of built-in objects.
pub(crate) fn are_changed(snapshot: &CatalogSnapshot, name: &str, rows: &RowBatch) -> bool {
    let has_privileges = name == "pg_attribute" || OWNED.iter().any(|(candidate, ..)| *candidate == name);
    // The first column of all these tables is the oid of the object.
    let is_changed = |oid| snapshot.protections().get(&(snapshot.searched().database, oid)).is_some();
    has_privileges && rows.rows().filter_map(|row| row.first()?.as_oid()).any(is_changed)
}

/// Fills in the owner and ACL columns of the system table `name`.
pub fn fill(snapshot: &CatalogSnapshot, name: &str, table: &mut SystemTable) -> Option<()> {
    let scope = if name == "pg_database" { SHARED } else { snapshot.searched().database };
    if name == "pg_attribute" {
        let relation = table.place("attrelid")?;
        let number = table.place("attnum")?;
        let acl = table.place("attacl")?;
        for row in table.rows_mut() {
            let Some(protection) = snapshot.protections().get(&(scope, row[relation].as_oid()?)) else { continue };
            row[acl] = shown(snapshot, protection.columns.get(&(row[number].as_i64()? as u32)));
        }
    }

    let (_, owner, acl) = OWNED.iter().find(|(candidate, ..)| *candidate == name)?;
    let oid_position = table.place("oid")?;
    let owner = table.place(owner)?;
    let acl = table.place(acl);
    let element = table.place("typelem");
    let forced = table.place("relforcerowsecurity");

    for row in table.rows_mut() {
        let oid = row[oid_position].as_oid()?;
        let object = match scope {
            SHARED => snapshot.database_by_id(oid).map(Securable::database),
            _ if !pg::oids::is_user_defined(oid) && snapshot.protections().get(&(scope, oid)).is_none() => None,
            _ => snapshot.securable(oid),
        };
        let Some(object) = object else {
            // This may be the row type of a hidden view, which stores a materialized view's query or a policy's
            // condition. Its owner column then holds the view's oid, not a role's. Show the bootstrap superuser
            // instead.
            if row[owner].as_oid().is_some_and(|owner| snapshot.object(owner).is_some()) {
                row[owner] = Value::Oid(pg::oids::OWNER);
            }
            continue;
        };

        let protection = snapshot.protection(&object);
        row[owner] = Value::Oid(protection.owner);
        // An index, a row type or an array type has the owner of the table or type that it belongs to, but not its ACL.
        let is_itself = match element {
            Some(element) => object.class == Class::Type && row[element] == Value::Oid(0),
            None => object.class != Class::Type && object.oid == oid,
        };
        if is_itself {
            if let Some(acl) = acl {
                row[acl] = shown(snapshot, protection.acl.as_ref());
            }
            if let Some(forced) = forced {
                row[forced] = Value::Bool(protection.binds_owner);
            }
        }
    }
    Some(())
}
