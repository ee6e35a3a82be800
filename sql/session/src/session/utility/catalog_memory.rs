//! Refuses DDL that makes a database's catalog too large for its resource group or for the node, and bounds what
//! all databases share: roles, their defaults, and the comments on roles and databases.

use catalog::{
    CatalogSnapshot, Database,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState},
    role::MAX_RECORD_BYTES,
};
use ddl::PendingDdl;
use memory::KeptMemory;

use crate::session::Session;

/// DDL that leaves a catalog as large as it was still needs room if its new versions have this many bytes, because
/// others may hold the old ones.
const LARGE_REPLACEMENT_BYTES: usize = 256 << 10;
/// The roles may take the process's limit divided by this. The last quarter of that is kept for short records.
const ROLES_DIVISOR: usize = 8;
const SHORT_RECORD_BYTES: usize = 2 << 10;

/// The size of a transaction's catalog before a statement, in bytes.
#[derive(Clone, Copy)]
pub(super) struct CatalogSize {
    bytes: usize,
    bytes_of_all_versions: usize,
}

impl CatalogSize {
    pub(super) fn of(catalog: &CatalogSnapshot) -> Self {
        CatalogSize { bytes: catalog.memory_bytes(), bytes_of_all_versions: catalog.memory_bytes_of_all_versions() }
    }

    fn has_grown_since(self, before: CatalogSize) -> bool {
        let replaces_much = self.bytes_of_all_versions >= before.bytes_of_all_versions + LARGE_REPLACEMENT_BYTES;
        self.bytes > before.bytes || (self.bytes == before.bytes && replaces_much)
    }
}

/// Checks the records that every node holds at all times. Fails with 54000 if the statement has made one of them too
/// long, and with 53200 if it has made the roles too large for this node.
pub(super) fn check_shared_records(before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let roles = pending.catalog.roles();
    let comment_bytes = |database: &Option<Database>| Some(database.as_ref()?.comment.as_ref()?.len());
    let has_long_comment = pending.changes.databases.values().any(|change| {
        comment_bytes(&change.after).unwrap_or(0) > comment_bytes(&change.before).unwrap_or(0).max(MAX_RECORD_BYTES)
    });
    if has_long_comment || roles.excess_bytes() > before.roles().excess_bytes() {
        let message = format!("the comment or the settings of a role or database exceed {MAX_RECORD_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }

    let grown_bytes = roles.memory_bytes().saturating_sub(before.roles().memory_bytes());
    let share = memory::meter().map_or(usize::MAX, |meter| meter.limit_bytes() / ROLES_DIVISOR);
    let bound = if grown_bytes <= SHORT_RECORD_BYTES { share } else { share / 4 * 3 };
    if grown_bytes > 0 && roles.memory_bytes() > bound {
        return Err(memory::out_of_memory()
            .with_detail("The roles, with their memberships, comments and settings, would exceed their share.")
            .with_hint("Drop roles, or start the nodes with a higher --memory."));
    }
    Ok(())
}

impl Session {
    /// Fails with 53200 if the statement with the command tag `tag` has made the catalog of `pending` too large.
    pub(super) fn check_catalog_memory(&self, before: CatalogSize, pending: &PendingDdl, tag: &str) -> SqlResult<()> {
        let catalog = &pending.catalog;
        let is_exempt = tag.starts_with("DROP") || tag.starts_with("TRUNCATE") || self.backend.is_internal();
        if is_exempt || !CatalogSize::of(catalog).has_grown_since(before) {
            return Ok(());
        }

        let groups = self.gateway.resource_groups();
        if !groups.has_room_for_catalog(catalog) {
            // Cached plans may hold what has been dropped.
            self.node.evict_database(catalog.database_id());
            groups.check_catalog(catalog)?;
        }

        // The catalog counts for its database's group. A role's own limit bounds what that role may add to it.
        if self.backend.resources.is_in_group_of_role() {
            let changes = &pending.changes;
            let tables = changes.put.iter().map(|table| &table.schema);
            let mut schemas = tables.chain(changes.put_objects.iter().map(|object| &object.schema));
            let is_temporary = schemas.all(|schema| schema.starts_with(TEMPORARY));
            let of_others = if is_temporary { self.catalog.of(catalog.database_id()).memory_bytes() } else { 0 };
            KeptMemory::try_new(catalog.memory_bytes().saturating_sub(of_others))
                .map_err(|error| error.with_hint("Drop objects or comments, or raise flaredb.memory_limit."))?;
        }
        Ok(())
    }
}
