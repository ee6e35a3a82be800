//! Decides whether a cached statement is still valid after the catalog has changed.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use catalog::CatalogSnapshot;
use parking_lot::Mutex;
use pg::oids;

use super::CachedQuery;

/// The last catalog snapshot for which a cached item was found to be valid. Remembering it avoids repeating the
/// expensive check.
#[derive(Debug, Default)]
pub struct ValidCatalog(Mutex<Weak<CatalogSnapshot>>);

impl ValidCatalog {
    /// Runs the validity test `test` for `catalog`, and returns its result. Skips it and returns `true` if the same
    /// catalog snapshot was the last one to pass.
    pub fn check(&self, catalog: &Arc<CatalogSnapshot>, test: impl FnOnce() -> bool) -> bool {
        if self.0.lock().as_ptr() == Arc::as_ptr(catalog) {
            return true;
        }
        let passes = test();
        if passes {
            *self.0.lock() = Arc::downgrade(catalog);
        }
        passes
    }
}

impl CachedQuery {
    /// Returns whether the statement's analysis and plans are valid for `catalog`, with its user and search path.
    ///
    /// A new object that would shadow a used one does not invalidate the statement, as in PostgreSQL.
    pub fn is_valid(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        Arc::ptr_eq(&self.catalog, catalog) || self.valid_for.check(catalog, || self.has_same_dependencies(catalog))
    }

    fn has_same_dependencies(&self, now: &CatalogSnapshot) -> bool {
        let before = &*self.catalog;
        if before.searched() != now.searched() || before.roles() != now.roles() {
            return false;
        }
        // Check functions and types too: plans embed the bodies of inlined functions, and the constraints of domains.
        if self.statement.names().object_ids().into_iter().any(|id| before.object(id) != now.object(id)) {
            return false;
        }
        // An inlined user-defined function may read further tables. So if the statement calls such a function, check
        // every table that the SQL analyser looked up for the statement.
        let inlined = self.statement.names().tables().filter(|_| self.statement.calls_users()).filter_map(oids::id_of);
        let mut tables = BTreeSet::from_iter(self.tables.iter().map(|(id, _)| *id).chain(inlined));
        for (id, _) in self.tables.iter().filter(|_| self.writes) {
            for table in before.upwards(*id) {
                tables.extend(before.reached_from(table.id).into_iter().map(|(id, _)| id));
            }
        }
        // A column may have another table's row type, whose fields the plan reads by position.
        let known_tables = self.statement.names().tables();
        tables.extend(
            known_tables.filter(|oid| pg::types::is_stored_row_type(oids::row_type(*oid))).filter_map(oids::id_of),
        );
        let mut used = self.statement.named_objects();
        used.extend(tables.iter().filter(|id| before.by_id(**id).is_some()).map(|id| oids::oid_of(*id)));
        let [old, new] = [before, now].map(|catalog| {
            // Compare only the privileges on objects other than tables here. `invalidates` below covers table
            // privileges.
            catalog
                .protections()
                .iter()
                .filter(|((_, oid), _)| oids::id_of(*oid).is_none_or(|id| catalog.by_id(id).is_none()))
        });
        !now.invalidates(before, &used) && old.eq(new)
    }
}
