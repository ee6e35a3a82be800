//! Oids: PostgreSQL's fixed oids, and those of user-defined tables and objects, which are computed from their ids.
//!
//! ```text
//!   1,000,000 + 64 × id       a table, index, sequence or constraint, with its row type and auxiliary objects
//!   1,600,000,000 + 1000 × id a view, type, function …, with all its catalog entries
//! ```

use std::ops::Range;

/// The oids of PostgreSQL's built-in objects are below this one.
pub const FIRST_USER: u32 = 16_384;
/// `pg_namespace.oid` of `pg_toast`.
pub const PG_TOAST: u32 = 99;
/// `pg_namespace.oid` of `pg_catalog`.
pub const PG_CATALOG: u32 = 11;
/// `pg_namespace.oid` of `public`.
pub const PUBLIC: u32 = 2200;
/// The `pg_authid.oid` recorded as the owner of every object in the analyser's catalog. It is only a placeholder: real
/// owners and privileges are checked elsewhere.
pub const OWNER: u32 = 10;
/// `pg_namespace.oid` of `information_schema`.
pub const INFORMATION_SCHEMA: u32 = 13_207;
/// The name of the schema with the views of the SQL standard.
pub const INFORMATION_SCHEMA_NAME: &str = "information_schema";
/// `pg_namespace.oid` of the schema with FlareDB's own views and functions.
pub const FLAREDB: u32 = 16_099;
/// `pg_language.oid` of built-in functions.
pub const INTERNAL: u32 = 12;
/// `pg_language.oid` of functions in C.
pub const C: u32 = 13;
/// `pg_language.oid` of SQL functions.
pub const SQL: u32 = 14;
/// `pg_language.oid` of PL/pgSQL.
pub const PLPGSQL: u32 = 13_708;
/// `pg_rewrite.ev_type` of a view's ON SELECT rule.
pub const VIEWS: u8 = b'1';

/// The number added to a built-in function's oid to get the oid of FlareDB's own version of that function. It is
/// greater than the oids of all user-defined objects.
pub const OWN_FUNCTIONS: u32 = 3_000_000_000;

/// The first oid of the table with id 0. Each table has a range of [`TABLE_OIDS`] oids.
const FIRST_TABLE: u32 = 1_000_000;
/// The number of oids per table: for the relation, its row type, that type's array, and the objects that the rupg
/// library creates for columns (default expressions and a TOAST table).
const TABLE_OIDS: u32 = 64;
/// The number of table ids for which oids are reserved.
const MAX_TABLES: u32 = 24_000_000;

/// The oid of the table, index, sequence or constraint with this id.
pub fn oid_of(id: u32) -> u32 {
    FIRST_TABLE + id.min(MAX_TABLES) * TABLE_OIDS
}

/// Returns the oid of the row type (`pg_class.reltype`) of the user-defined table or view with this oid.
pub fn row_type(relation: u32) -> u32 {
    relation + 2
}

/// The oid of the array type of a relation's row type.
pub fn row_type_array(relation: u32) -> u32 {
    relation + 1
}

/// Returns the id of the table whose row type, or array of it, has this oid.
pub fn table_of_type(oid: u32) -> Option<u32> {
    table_of(oid).filter(|id| [row_type(oid_of(*id)), row_type_array(oid_of(*id))].contains(&oid))
}

/// Returns the id of the object or table that defines the type with this oid; `None` for a built-in type.
pub fn definer_of_type(oid: u32) -> Option<u32> {
    object_of(oid).or_else(|| table_of_type(oid))
}

/// Returns the oid of the `number`th auxiliary object of a table, such as its primary key's index. Such objects have no
/// id of their own. `number` must be below 8.
pub fn oid_beside(id: u32, number: u32) -> u32 {
    oid_of(id) + TABLE_OIDS - 8 + number
}

/// Returns the id of the table, index, sequence or constraint with exactly this oid. This is the inverse of `oid_of`.
pub fn id_of(oid: u32) -> Option<u32> {
    table_of(oid).filter(|id| oid_of(*id) == oid)
}

/// Returns the id of the table whose reserved range of oids contains `oid`, or `None` if there is no such table.
pub fn table_of(oid: u32) -> Option<u32> {
    let id = oid.checked_sub(FIRST_TABLE)? / TABLE_OIDS;
    (id < MAX_TABLES).then_some(id)
}

/// The first oid for temporary schemas. Those of their TOAST schemas follow, and end where the oids of column defaults
/// begin.
const FIRST_TEMPORARY: u32 = 3_200_000_000;
/// The number of oids for temporary schemas.
const TEMPORARY_ROOM: u32 = 50_000_000;

/// Returns the oid of a session's schema for temporary relations, or with `is_toast` of that for their TOAST tables.
pub fn temporary_schema(name: &str, is_toast: bool) -> u32 {
    // The schema name ends with the session's process id.
    let pid = name.rsplit('_').next().and_then(|pid| pid.parse::<u32>().ok());
    FIRST_TEMPORARY + pid.unwrap_or(0) % TEMPORARY_ROOM + u32::from(is_toast) * TEMPORARY_ROOM
}

/// Returns true for the oid of a session's schema for temporary relations.
pub fn is_temporary_schema(oid: u32) -> bool {
    (FIRST_TEMPORARY..FIRST_TEMPORARY + TEMPORARY_ROOM).contains(&oid)
}

/// The start of the oids for views, types, functions and other non-table objects. Each object id gets a range of
/// [`OBJECT_OIDS`] oids.
const FIRST_OBJECT: u32 = 1_600_000_000;
/// The number of oids per object: for the object itself, its array type, and the labels of an enum.
const OBJECT_OIDS: u32 = 1000;
/// The number of object ids for which oids are reserved.
pub const MAX_OBJECTS: u32 = 1_300_000;
/// The object id of the temporary function that holds the code of a DO block.
pub const INLINE_CODE: u32 = MAX_OBJECTS - 1;

/// Returns the main oid of the object with this id, such as a view's `pg_class.oid` or a schema's `pg_namespace.oid`.
pub fn oid_of_relation(id: u32) -> u32 {
    object_oid_range(id).start
}

/// Returns the range of oids reserved for the schema object (view, type, function …) with this id.
pub fn object_oid_range(id: u32) -> Range<u32> {
    let first = FIRST_OBJECT + id.min(MAX_OBJECTS) * OBJECT_OIDS;
    first..first + OBJECT_OIDS
}

/// Returns the id of the user-defined object (view, type, function …) whose reserved range of oids contains `oid`.
/// Returns `None` for the oids of tables and of built-in objects.
pub fn object_of(oid: u32) -> Option<u32> {
    let id = oid.checked_sub(FIRST_OBJECT)? / OBJECT_OIDS;
    (id < MAX_OBJECTS).then_some(id)
}

/// Returns whether the oid of a relation is that of a system relation.
pub fn is_system(oid: u32) -> bool {
    (1..FIRST_USER).contains(&oid)
}
