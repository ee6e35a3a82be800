//! Owners, privileges and policies in the system tables.

use pg::{Array, Value};

use super::{
    PG_CATALOG, oids,
    table::{SystemTable, oid, text, truth},
};
use crate::{
    CatalogSnapshot, Table,
    access::{Class, Securable},
    acl::Acl,
    names,
    protection::{Policy, SHARED},
    types::Datum,
};

/// `pg_class.oid` of `pg_policy`.
pub const PG_POLICY: u32 = 3256;
/// The oids of `pg_default_acl`'s rows begin here, below those of users' objects.
const FIRST_DEFAULT: u32 = 900_000;

/// System tables about securables, with their columns for the owner and for the list.
const OWNED: [(&str, &str, &str); 8] = [
    ("pg_class", "relowner", "relacl"),
    ("pg_database", "datdba", "datacl"),
    ("pg_extension", "extowner", ""),
    ("pg_language", "lanowner", "lanacl"),
    ("pg_namespace", "nspowner", "nspacl"),
    ("pg_operator", "oprowner", ""),
    ("pg_proc", "proowner", "proacl"),
    ("pg_type", "typowner", "typacl"),
];

/// The table of that name.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    match name {
        "pg_policy" => pg_policy(snapshot),
        "pg_default_acl" => Some(pg_default_acl(snapshot)),
        _ => None,
    }
}

/// A value of an array type whose elements are held as texts.
pub fn array(texts: impl Iterator<Item = String>) -> Value {
    Value::Array(Box::new(Array::one(texts.map(|text| Some(Value::Text(text))).collect())))
}

fn shown(snapshot: &CatalogSnapshot, acl: Option<&Acl>) -> Value {
    acl.map_or(Value::Null, |acl| array(acl.items.iter().map(|item| item.shown(|role| snapshot.roles().name_of(role)))))
}

/// Writes owners and lists into the rows of the system table `name`.
pub fn fill(snapshot: &CatalogSnapshot, name: &str, table: &mut SystemTable) -> Option<()> {
    let scope = if name == "pg_database" { SHARED } else { snapshot.searched().database };
    if name == "pg_attribute" {
        let (relation, number, acl) = (table.place("attrelid")?, table.place("attnum")?, table.place("attacl")?);
        for row in table.rows_mut() {
            let Some(protection) = snapshot.protections().get(&(scope, row[relation].as_oid()?)) else { continue };
            row[acl] = shown(snapshot, protection.columns.get(&(row[number].as_i64()? as u32)));
        }
    }
    let (_, owner, acl) = OWNED.iter().find(|(known, ..)| *known == name)?;
    let (own, owner, acl) = (table.place("oid")?, table.place(owner)?, table.place(acl));
    let (element, forced) = (table.place("typelem"), table.place("relforcerowsecurity"));
    for row in table.rows_mut() {
        let oid = row[own].as_oid()?;
        let object = match scope {
            SHARED => {
                snapshot.databases().map(|database| Securable::database(&database)).find(|known| known.oid == oid)
            }
            _ if oid < oids::of(0) && !snapshot.protections().contains_key(&(scope, oid)) => None,
            _ => snapshot.securable(oid),
        };
        let Some(object) = object else {
            // The row type of a hidden view has that view in the place of an owner.
            if row[owner].as_oid().and_then(pg::oids::object_of).is_some() {
                row[owner] = Value::Oid(pg::oids::OWNER);
            }
            continue;
        };
        let protection = snapshot.protection(&object);
        row[owner] = Value::Oid(protection.owner);
        // An index, a row type and an array type have their object's owner and nothing else.
        let is_itself = match element {
            Some(element) => object.class == Class::Type && row[element] == Value::Oid(0),
            None => object.class != Class::Type && object.oid == oid,
        };
        if is_itself {
            acl.into_iter().for_each(|acl| row[acl] = shown(snapshot, protection.acl.as_ref()));
            forced.into_iter().for_each(|forced| row[forced] = Value::Bool(protection.binds_owner));
        }
    }
    Some(())
}

/// All policies, with their tables.
pub fn policies(snapshot: &CatalogSnapshot) -> impl Iterator<Item = (&Table, &Policy)> {
    snapshot.tables().flat_map(|table| snapshot.policies_of(table.id).iter().map(move |policy| (table, policy)))
}

fn pg_policy(snapshot: &CatalogSnapshot) -> Option<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_policy");
    let schemas: Vec<String> = snapshot.searched().schemas().map(str::to_owned).collect();
    let condition = |id: Option<u32>| {
        let Some(id) = id else { return Some(Datum::Null) };
        let shown = names::about(id, snapshot).and_then(|names| Ok(names.shown_condition(id, &schemas)?));
        shown.inspect_err(|error| tracing::error!(%error, "a policy could not be shown")).ok().map(text)
    };
    for (table, policy) in policies(snapshot) {
        let roles: Vec<String> = policy.roles.iter().map(ToString::to_string).collect();
        rows.push(&[
            ("oid", oid(oids::of(policy.id))),
            ("polname", text(&policy.name)),
            ("polrelid", oid(oids::of(table.id))),
            ("polcmd", text(char::from(policy.command as u8).to_string())),
            ("polpermissive", truth(policy.permissive)),
            ("polroles", text(format!("{{{}}}", roles.join(",")))),
            ("polqual", condition(policy.using)?),
            ("polwithcheck", condition(policy.check)?),
        ]);
    }
    Some(rows)
}

fn pg_default_acl(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = Vec::new();
    for (place, protection) in snapshot.protected() {
        let schema = match place.class {
            Class::Schema => place.oid,
            _ if place == snapshot.own_database() => 0,
            _ => continue,
        };
        for default in &protection.defaults {
            let oids = [FIRST_DEFAULT + rows.len() as u32, default.role, schema].map(Value::Oid);
            let objects = Value::Char(default.objects.bytes().next().unwrap_or_default());
            rows.push(oids.into_iter().chain([objects, shown(snapshot, Some(&default.acl))]).collect());
        }
    }
    let mut table = SystemTable::of(PG_CATALOG, "pg_default_acl");
    table.extend(rows);
    table
}
