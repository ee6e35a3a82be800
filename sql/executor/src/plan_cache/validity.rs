//! Which changes of the catalog invalidate a cached statement.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use catalog::CatalogSnapshot;
use parking_lot::Mutex;
use pg::oids;

use super::CachedQuery;

/// The last catalog that has passed an expensive test.
#[derive(Debug, Default)]
pub struct ValidCatalog(Mutex<Weak<CatalogSnapshot>>);

impl ValidCatalog {
    /// The result of `test`, which is skipped for the catalog that has passed last.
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
    /// Whether its analysis and its plans hold for `catalog`, with that catalog's user and search path.
    ///
    /// A new object that would hide a used one changes nothing here: PostgreSQL does not resolve names again for it either.
    pub fn is_valid(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        Arc::ptr_eq(&self.catalog, catalog) || self.valid_for.check(catalog, || self.has_same_dependencies(catalog))
    }

    fn has_same_dependencies(&self, now: &CatalogSnapshot) -> bool {
        let before = &*self.catalog;
        if before.searched() != now.searched() || before.roles() != now.roles() {
            return false;
        }
        // Plans hold the bodies of inlined functions, and the constraints of domains.
        if self.statement.names().object_ids().into_iter().any(|id| before.object(id) != now.object(id)) {
            return false;
        }
        // An inlined function may read any table that the analyser knows.
        let inlined = self.statement.names().tables().filter(|_| self.statement.calls_users()).filter_map(oids::id_of);
        let mut tables = BTreeSet::from_iter(self.tables.iter().map(|(id, _)| *id).chain(inlined));
        for (id, _) in self.tables.iter().filter(|_| self.writes) {
            for table in before.upwards(*id) {
                tables.extend(before.reached_from(table.id).into_iter().map(|(id, _)| id));
            }
        }
        let mut used = self.statement.named_objects();
        used.extend(tables.iter().filter(|id| before.by_id(**id).is_some()).map(|id| oids::oid_of(*id)));
        let [old, new] = [before, now].map(|catalog| {
            // Those of schemas, functions and types; `invalidates` compares those of the used tables.
            catalog
                .protections()
                .iter()
                .filter(|((_, oid), _)| oids::id_of(*oid).is_none_or(|id| catalog.by_id(id).is_none()))
        });
        !now.invalidates(before, &used) && old.eq(new)
    }
}
