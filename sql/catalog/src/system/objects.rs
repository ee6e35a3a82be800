//! What is not in schemas: schemas themselves, databases, collations, tablespaces.

use pg::ObjectKind;

use super::{
    PG_CATALOG, made, oids,
    table::{SystemTable, int4, oid, text, truth},
};
use crate::{CatalogSnapshot, role::DATABASE_OWNER};

/// Of the schema `public`, in every new database.
pub const PUBLIC_COMMENT: &str = "standard public schema";
const PUBLIC_PRIVILEGES: &str = "{pg_database_owner=UC/pg_database_owner,=U/pg_database_owner}";
/// Of the schemas of the system.
const SYSTEM_PRIVILEGES: &str = "{postgres=UC/postgres,=U/postgres}";
/// `pg_namespace`, for columns that say which catalog an object is of.
pub const PG_NAMESPACE_OID: u32 = 2615;

/// One of the tables of this file.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_namespace" => pg_namespace(snapshot),
        "pg_description" => pg_description(snapshot),
        "pg_init_privs" => pg_init_privs(),
        "pg_database" => pg_database(snapshot),
        "pg_collation" => pg_collation(),
        "pg_extension" => pg_extension(snapshot),
        "pg_tablespace" => pg_tablespace(),
        _ => return None,
    })
}

fn pg_namespace(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_namespace");
    for id in [oids::PG_CATALOG_NAMESPACE, oids::PUBLIC_NAMESPACE, oids::INFORMATION_NAMESPACE] {
        let name = oids::namespace_name(id).unwrap_or_default();
        if id == oids::PUBLIC_NAMESPACE && !snapshot.has_schema(name) {
            continue;
        }
        let (owner, privileges) = match id {
            oids::PUBLIC_NAMESPACE => (DATABASE_OWNER, PUBLIC_PRIVILEGES),
            _ => (oids::OWNER, SYSTEM_PRIVILEGES),
        };
        rows.push(&[("oid", oid(id)), ("nspname", text(name)), ("nspowner", oid(owner)), ("nspacl", text(privileges))]);
    }
    rows.push(&[("oid", oid(oids::TOAST_NAMESPACE)), ("nspname", text("pg_toast")), ("nspowner", oid(oids::OWNER))]);
    for schema in oids::temporary_schemas(snapshot) {
        rows.push(&[("oid", oid(oids::temporary(schema))), ("nspname", text(schema)), ("nspowner", oid(oids::OWNER))]);
    }
    for schema in snapshot.objects().filter(|object| object.kind == ObjectKind::Schema && !object.is_gone()) {
        rows.push(&[
            ("oid", oid(oids::view(schema.id))),
            ("nspname", text(schema.name.as_str())),
            ("nspowner", oid(oids::OWNER)),
        ]);
    }
    rows
}

fn pg_description(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_description");
    for said in made::descriptions(snapshot, None) {
        rows.push(&[
            ("objoid", oid(said.subject.oid)),
            ("classoid", oid(said.subject.class)),
            ("objsubid", int4(said.subject.column as i32)),
            ("description", text(said.text)),
        ]);
    }
    rows.extend(made::BUILTIN_DESCRIPTIONS.clone());
    rows
}

/// What a new database grants: pg_dump leaves it out.
fn pg_init_privs() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_init_privs");
    for (schema, privileges) in [
        (oids::PUBLIC_NAMESPACE, PUBLIC_PRIVILEGES),
        (oids::PG_CATALOG_NAMESPACE, SYSTEM_PRIVILEGES),
        (oids::INFORMATION_NAMESPACE, SYSTEM_PRIVILEGES),
    ] {
        rows.push(&[
            ("objoid", oid(schema)),
            ("classoid", oid(PG_NAMESPACE_OID)),
            ("objsubid", int4(0)),
            ("privtype", text("i")),
            ("initprivs", text(privileges)),
        ]);
    }
    rows
}

fn pg_database(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_database");
    for database in snapshot.databases() {
        rows.push(&[
            ("oid", oid(oids::database(database.id))),
            ("datname", text(database.name)),
            ("datdba", oid(oids::OWNER)),
            ("encoding", int4(super::functions::UTF8_ENCODING as i32)),
            ("datlocprovider", text("c")),
            ("datistemplate", truth(database.is_template)),
            ("datallowconn", truth(database.connects)),
            ("datconnlimit", int4(snapshot.roles().database_limit(database.id))),
            ("datfrozenxid", text("0")),
            ("datminmxid", text("0")),
            ("dattablespace", oid(oids::TABLESPACE)),
            ("datcollate", text("C")),
            ("datctype", text("C.UTF-8")),
        ]);
    }
    rows
}

fn pg_collation() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_collation");
    for (id, name, provider) in [
        (oids::DEFAULT_COLLATION, "default", "d"),
        (oids::C_COLLATION, "C", "c"),
        (oids::POSIX_COLLATION, "POSIX", "c"),
    ] {
        rows.push(&[
            ("oid", oid(id)),
            ("collname", text(name)),
            ("collnamespace", oid(oids::PG_CATALOG_NAMESPACE)),
            ("collowner", oid(oids::OWNER)),
            ("collprovider", text(provider)),
            ("collisdeterministic", truth(true)),
            ("collencoding", int4(-1)),
            ("collcollate", text(name)),
            ("collctype", text(name)),
        ]);
    }
    rows
}

/// PL/pgSQL is there from the beginning.
fn pg_extension(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_extension");
    rows.push(&[
        ("oid", oid(made::PLPGSQL_EXTENSION)),
        ("extname", text("plpgsql")),
        ("extowner", oid(oids::OWNER)),
        ("extnamespace", oid(oids::PG_CATALOG_NAMESPACE)),
        ("extrelocatable", truth(false)),
        ("extversion", text("1.0")),
    ]);
    for extension in snapshot.of_kind(pg::ObjectKind::Extension) {
        let version = pg::extensions::named(&extension.name).map_or("", |known| known.version);
        rows.push(&[
            ("oid", oid(oids::view(extension.id))),
            ("extname", text(extension.name.as_str())),
            ("extowner", oid(oids::OWNER)),
            ("extnamespace", oid(oids::schema_of(snapshot, &extension.schema))),
            ("extrelocatable", truth(true)),
            ("extversion", text(version)),
        ]);
    }
    rows
}

fn pg_tablespace() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_tablespace");
    for (id, name) in [(oids::TABLESPACE, "pg_default"), (oids::GLOBAL_TABLESPACE, "pg_global")] {
        rows.push(&[("oid", oid(id)), ("spcname", text(name)), ("spcowner", oid(oids::OWNER))]);
    }
    rows
}
