//! The rows that large objects contribute to system tables.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    large_object::{LargeObjects, Metadata, PG_LARGEOBJECT},
    name::PG_CATALOG,
    role::LAST_SYSTEM_OID,
    system_table::SystemTable,
};
use memory::check_room;
use pg::Value;

use crate::{access::privileges, object_address::PG_AUTHID, row::row};

/// A scan of `pg_largeobject` holds all rows in memory. It checks for room each time it has grown by this many bytes.
const MEMORY_CHECK_BYTES: usize = 8 << 20;
/// The memory that a row of `pg_largeobject` takes besides its data, in bytes.
const ROW_BYTES: usize = 128;

/// Returns `pg_largeobject_metadata`.
pub async fn metadata(objects: &LargeObjects, snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut table = SystemTable::of(PG_CATALOG, "pg_largeobject_metadata");
    for (oid, metadata) in objects.list(|_| true).await? {
        table.extend(vec![row![oid, metadata.owner, privileges::shown(snapshot, metadata.acl.as_ref())]]);
    }
    Ok(table)
}

/// Returns `pg_largeobject`, whose column `data` is NULL unless `with_data` is set. Fails with 53200 if too large.
pub async fn pages(objects: &LargeObjects, with_data: bool) -> SqlResult<SystemTable> {
    let mut rows = Vec::new();
    let mut unchecked_bytes = 0;
    let listing = objects.each_page(|oid, page, data| {
        unchecked_bytes += ROW_BYTES + if with_data { data.len() } else { 0 };
        if unchecked_bytes > MEMORY_CHECK_BYTES {
            unchecked_bytes = 0;
            check_room(MEMORY_CHECK_BYTES).map_err(|error| error.with_hint("Use lo_get or loread."))?;
        }

        let data = if with_data { Value::Bytea(data.to_vec()) } else { Value::Null };
        rows.push(vec![Value::Oid(oid), Value::Int4(page.cast_signed()), data]);
        Ok(())
    });
    listing.await?;

    let mut table = SystemTable::of(PG_CATALOG, "pg_largeobject");
    table.extend(rows);
    Ok(table)
}

/// Returns the rows of `pg_description` for the comments on large objects.
pub async fn comments(objects: &LargeObjects) -> SqlResult<SystemTable> {
    let row = |(oid, text)| vec![Value::Oid(oid), Value::Oid(PG_LARGEOBJECT), Value::Int4(0), Value::Text(text)];
    let mut table = SystemTable::of(PG_CATALOG, "pg_description");
    table.extend(objects.comments().await?.into_iter().map(row).collect());
    Ok(table)
}

/// Returns the rows of `pg_shdepend` for the owners and grantees of the large objects of a database.
pub async fn role_dependencies(objects: &LargeObjects, database: u32) -> SqlResult<Vec<Vec<Value>>> {
    let mut rows = Vec::new();
    for (oid, metadata) in objects.list(|metadata| !roles_of(metadata).is_empty()).await? {
        for role in roles_of(&metadata) {
            let kind = if role == metadata.owner { b'o' } else { b'a' };
            rows.push(row![database, PG_LARGEOBJECT, oid, 0i32, PG_AUTHID, role, kind]);
        }
    }
    Ok(rows)
}

/// Returns the roles that own a large object or are in its ACL, except the built-in ones.
fn roles_of(metadata: &Metadata) -> BTreeSet<u32> {
    let items = metadata.acl.iter().flat_map(|acl| &acl.items);
    let roles = items.flat_map(|item| [item.grantee, item.grantor]).chain([metadata.owner]);
    roles.filter(|role| *role > LAST_SYSTEM_OID).collect()
}
