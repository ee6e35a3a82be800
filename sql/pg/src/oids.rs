//! Oids: PostgreSQL's fixed oids, and the ranges that are never drawn for a user's object.
//!
//! ```text
//!   0 …               built in
//!   16,384 …          drawn from the cluster's counter
//!   900,000 …         the row types of system relations
//!   1,000,000 …       drawn from the cluster's counter
//!   2,980,000,000 …   stand-ins for user-defined objects: helpers of extension types, DO blocks, provisional oids
//!   3,000,000,000 …   FlareDB's own functions, and made-up oids in analysed trees
//!   3,300,000,000 …   drawn from the cluster's counter
//! ```
//!
//! The counter wraps. So a drawn oid tells neither the kind of its row nor its age: ask the catalog.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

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
/// The oid of a session's temporary schema until its first member is created, when it draws one of its own.
pub const NEW_TEMPORARY_SCHEMA: u32 = 16_097;
/// Like [`NEW_TEMPORARY_SCHEMA`], for the schema of its TOAST tables.
pub const NEW_TEMPORARY_TOAST_SCHEMA: u32 = 16_098;
/// `pg_language.oid` of built-in functions.
pub const INTERNAL: u32 = 12;
/// `pg_language.oid` of functions in C.
pub const C: u32 = 13;
/// `pg_language.oid` of SQL functions.
pub const SQL: u32 = 14;
/// `pg_language.oid` of PL/pgSQL.
pub const PLPGSQL: u32 = 13_708;

/// The oids above [`FIRST_USER`] that the counter skips, in ascending order.
pub const RESERVED: [Range<u32>; 2] = [SYSTEM_TYPES, FIRST_HELPER..END_OF_OWN];
/// The oids of the domains of `information_schema` and of the row types of system relations, unless PostgreSQL fixes
/// them.
pub const SYSTEM_TYPES: Range<u32> = 900_000..1_000_000;
/// The end of the oids that begin with [`OWN_FUNCTIONS`].
const END_OF_OWN: u32 = 3_300_000_000;
/// The oid of the first function that lowering calls for the base types of extensions.
pub(crate) const FIRST_HELPER: u32 = 2_980_000_000;
/// The oid of the temporary function that holds the code of a DO block.
pub const INLINE_CODE: u32 = 2_980_001_000;
/// The first oid for the parts of a table that only serves to analyse an expression.
pub const UNSTORED_TABLE_PARTS: u32 = INLINE_CODE + 100;
/// The oids of parts that are not stored yet.
pub const PROVISIONAL: Range<u32> = 2_981_000_000..OWN_FUNCTIONS;
/// The number added to a built-in function's oid to get the oid of FlareDB's own version of that function.
pub const OWN_FUNCTIONS: u32 = 3_000_000_000;
/// The made-up oid of the function that checks a `tid` by which a row is sought (`functions::row_locator`).
pub(crate) const ROW_LOCATOR: u32 = 9963;
/// The same for a `tid[]`.
pub(crate) const ROW_LOCATORS: u32 = 9964;
/// The made-up oid of the function that compares a `ctid` with a place on a page.
pub(crate) const TID_PRECEDES: u32 = 9965;
/// The made-up oid of the function that puts the text of a `ctid` on page 0.
pub(crate) const TID_TEXT: u32 = 9966;
/// The made-up types that stand for predefined collations: the first one plus the collation's oid.
pub(crate) const COLLATION_TYPES: Range<u32> = 3_070_000_000..COLLATED_SORTS.start;
/// The made-up sort functions that stand for collators: the first one plus the collator's id.
pub(crate) const COLLATED_SORTS: Range<u32> = 3_080_000_000..3_090_000_000;

/// Returns true for the oid of a user's table or object, of a part of one, or of a stand-in for one.
#[inline]
pub fn is_user_defined(oid: u32) -> bool {
    oid >= FIRST_USER && !SYSTEM_TYPES.contains(&oid) && !(OWN_FUNCTIONS..END_OF_OWN).contains(&oid)
}

/// Returns true for an oid in [`RESERVED`].
pub fn is_reserved(oid: u32) -> bool {
    RESERVED.iter().any(|range| range.contains(&oid))
}

/// Returns an oid for a new part, which serves until its owner's descriptor is staged. The process repeats one only
/// after 19 million others.
pub fn provisional() -> u32 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let count = u64::from(PROVISIONAL.end - PROVISIONAL.start);
    PROVISIONAL.start + (NEXT.fetch_add(1, Ordering::Relaxed) % count) as u32
}

/// Returns true for a result of [`provisional`].
pub fn is_provisional(oid: u32) -> bool {
    PROVISIONAL.contains(&oid)
}

/// Returns whether the oid of a relation is that of a system relation.
pub fn is_system(oid: u32) -> bool {
    (1..FIRST_USER).contains(&oid)
}

/// Returns how many oids after `base` the counter has yielded `oid`; negative if before. As a sort key, it orders oids by
/// their age even where the counter has wrapped between them, provided that they are within 2³¹ of `base`.
pub fn drawn_after(base: u32, oid: u32) -> i32 {
    oid.wrapping_sub(base).cast_signed()
}
