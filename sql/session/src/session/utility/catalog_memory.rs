//! Refuses DDL that makes a database's catalog too large for its resource group or for the node.

use catalog::{CatalogSnapshot, descriptor::TEMPORARY, error::SqlResult};
use ddl::PendingDdl;
use table::memory::KeptMemory;

use crate::session::Session;

/// DDL that leaves a catalog as large as it was still needs room if its new versions have this many bytes, because
/// others may hold the old ones.
const LARGE_REPLACEMENT_BYTES: usize = 256 << 10;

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
