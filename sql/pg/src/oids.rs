//! Oids: those that PostgreSQL has for good, and those of tables and objects of users, which follow from their ids.
//!
//! ```text
//!   1,000,000 + 64 × id       a table, index, sequence or constraint, with its row type and what goes with it
//!   1,600,000,000 + 1000 × id a view, type, function …, with all that it has in the catalog
//!   3,100,000,000 …           PostgreSQL's own relations, as statements read them
//! ```

use std::ops::Range;

use rupg_catalog::FIRST_NORMAL_OID;

/// `pg_namespace.oid` of `pg_catalog`.
pub(crate) const PG_CATALOG: u32 = 11;
/// `pg_namespace.oid` of `public`.
pub(crate) const PUBLIC: u32 = 2200;
/// `pg_authid.oid` of the user that owns everything here; who may do what is asked elsewhere.
pub const OWNER: u32 = 10;
/// `pg_namespace.oid` of `information_schema`.
pub const INFORMATION_SCHEMA: u32 = 13_207;
pub(crate) const INFORMATION_SCHEMA_NAME: &str = "information_schema";
/// `pg_namespace.oid` of the schema with FlareDB's own views and functions.
pub(crate) const FLAREDB: u32 = 16_099;
/// `pg_language.oid` of functions in C.
pub(crate) const C: u32 = 13;
/// Of functions in SQL.
pub(crate) const SQL: u32 = 14;
/// `pg_rewrite.ev_type` of what a view reads.
pub(crate) const VIEWS: u8 = b'1';

/// The oids of the functions that FlareDB answers itself are PostgreSQL's plus this. No object of a user reaches it.
pub(crate) const OWN_FUNCTIONS: u32 = 3_000_000_000;

/// Oids of the table with id 0 and its row type; each table has [`TABLE_OIDS`].
const FIRST_TABLE: u32 = 1_000_000;
/// A relation, its row type, the type's array; and what rupg makes for columns: expressions, a place for long values.
const TABLE_OIDS: u32 = 64;
/// Most ids of tables that oids are left for.
const MAX_TABLES: u32 = 24_000_000;

/// The oid of the table, index, sequence or constraint with this id.
pub fn oid_of(id: u32) -> u32 {
    FIRST_TABLE + id.min(MAX_TABLES) * TABLE_OIDS
}

/// `pg_class.reltype`: the type of the rows of a user's table or view.
pub fn row_type(relation: u32) -> u32 {
    relation + 2
}

/// The array of that type.
pub fn row_type_array(relation: u32) -> u32 {
    relation + 1
}

/// The oid of the `number`th thing that goes with it and has no id: a primary key's index and the like. `number` is below 8.
pub fn oid_beside(id: u32, number: u32) -> u32 {
    oid_of(id) + TABLE_OIDS - 8 + number
}

/// The id whose oid this is.
pub fn id_of(oid: u32) -> Option<u32> {
    table_of(oid).filter(|id| oid_of(*id) == oid)
}

/// The id of the table that an oid belongs to.
pub fn table_of(oid: u32) -> Option<u32> {
    let id = oid.checked_sub(FIRST_TABLE)? / TABLE_OIDS;
    (id < MAX_TABLES).then_some(id)
}

/// The oid of the object with id 0; each has [`OBJECT_OIDS`].
const FIRST_OBJECT: u32 = 1_600_000_000;
/// Oids of one object: itself, its array type, the labels of an enum.
const OBJECT_OIDS: u32 = 1000;
/// Most ids that there are oids for.
pub(crate) const MAX_OBJECTS: u32 = 1_300_000;
/// The id of the function that holds the code of DO.
pub(crate) const INLINE_CODE: u32 = MAX_OBJECTS - 1;

/// `pg_class.oid` of the view, `pg_namespace.oid` of the schema with this id.
pub fn oid_of_relation(id: u32) -> u32 {
    of_object(id).start
}

/// The oids of an object.
pub(crate) fn of_object(id: u32) -> Range<u32> {
    let first = FIRST_OBJECT + id.min(MAX_OBJECTS) * OBJECT_OIDS;
    first..first + OBJECT_OIDS
}

/// The id of the object that an oid belongs to.
pub fn object_of(oid: u32) -> Option<u32> {
    let id = oid.checked_sub(FIRST_OBJECT)? / OBJECT_OIDS;
    (id < MAX_OBJECTS).then_some(id)
}

/// Oids of PostgreSQL's relations as statements read them, behind all others; each has a row type and its array, and a view its rule, too.
const FIRST_SYSTEM: u32 = 3_100_000_000;
const SYSTEM_OIDS: u32 = 4;

/// The oid of the relation of PostgreSQL with this place: those that rupg has by their `pg_class.oid`, then views that
/// are added, then PostgreSQL 15's own ([`OWN`]).
pub(crate) fn system(place: u32) -> u32 {
    FIRST_SYSTEM + place * SYSTEM_OIDS
}

/// The place of PostgreSQL 15's own relations ([`crate::catalog::relations`]) among all.
pub(crate) const OWN: u32 = 2 * FIRST_NORMAL_OID;

/// The reverse of [`system`]; `None` for the oid of anything else.
pub(crate) fn system_place(oid: u32) -> Option<u32> {
    oid.checked_sub(FIRST_SYSTEM).map(|beyond| beyond / SYSTEM_OIDS)
}

/// The oid is that of a system table.
pub fn is_system(oid: u32) -> bool {
    oid >= FIRST_SYSTEM
}
