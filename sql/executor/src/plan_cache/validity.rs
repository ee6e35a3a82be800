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
        Arc::ptr_eq(&self.catalog, catalog)
            || self.last_valid_catalog.check(catalog, || self.has_same_dependencies(catalog))
    }

    /// Returns whether everything that the statement depends on is the same in `now` as when it was analysed.
    fn has_same_dependencies(&self, now: &CatalogSnapshot) -> bool {
        let before = &*self.catalog;
        // Another search path or other roles may change what any name means, or what is allowed.
        if before.searched() != now.searched() || !Arc::ptr_eq(before.roles(), now.roles()) {
            return false;
        }
        // The configuration has the stashed advice.
        if !Arc::ptr_eq(before.configuration(), now.configuration()) {
            return false;
        }

        // The look-ups of an inlined body are not recorded, so any change may concern it.
        let is_sql = |oid: &u32| self.statement.catalog().function(*oid).is_some_and(|row| row.language == oids::SQL);
        let mut user_functions = self.statement.function_oids().iter().filter(|oid| oids::is_user_defined(**oid));
        if user_functions.any(is_sql) && pg::Catalog::generation(before) != pg::Catalog::generation(now) {
            return false;
        }

        // Plans embed the constraints of domains, the functions that these call, and the fields of row types.
        let dependencies = || self.statement.dependencies.iter().chain(&**self.statement.user_types()).copied();
        let owners = || dependencies().filter_map(|oid| before.owner_of(oid));
        if owners().any(|id| before.object(id) != now.object(id)) {
            return false;
        }

        let mut tables = BTreeSet::from_iter(self.tables().iter().map(|(id, _)| *id));
        tables.extend(owners().filter(|id| before.object(*id).is_none()));
        if self.writes {
            // A write also reaches the tables that foreign keys link to its tables, or to their ancestors.
            for (id, _) in self.tables() {
                for table in before.upwards(*id) {
                    tables.extend(before.reached_from(table.id).into_iter().map(|(id, _)| id));
                }
            }
        }

        let mut used_oids = self.statement.named_objects();
        // The statement does not name the views that a write has passed through, but their rules and triggers count.
        used_oids.extend(dependencies().filter(|oid| before.object(*oid).is_some()));
        used_oids.extend(tables.iter().filter(|id| before.by_id(**id).is_some()).copied());

        // `invalidates` covers the privileges on tables.
        before.protections().are_same_beside_tables(now.protections()) && !now.invalidates(before, &used_oids)
    }
}
