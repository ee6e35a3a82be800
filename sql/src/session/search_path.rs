//! The catalog as a session sees it: with its user, its search path and its temporary tables.

use std::{num::NonZeroUsize, sync::Arc};

use catalog::{
    CatalogSnapshot, acl,
    descriptor::TEMPORARY,
    snapshot::{Actor, Searched},
    system::PG_CATALOG,
    types::FormatSettings,
};
use lru::LruCache;
use parking_lot::Mutex;

use super::Session;

/// Combinations of user and search path whose catalogs a gateway keeps. Each catalog holds a pointer for each object.
const MAX_SHARED: NonZeroUsize = NonZeroUsize::new(64).expect("not zero");

/// The catalogs that a gateway's sessions see. Sessions with one catalog also share its names and its system tables.
pub(crate) struct SeenCatalogs(Mutex<LruCache<Searched, Arc<CatalogSnapshot>>>);

impl Default for SeenCatalogs {
    fn default() -> Self {
        SeenCatalogs(Mutex::new(LruCache::new(MAX_SHARED)))
    }
}

impl SeenCatalogs {
    fn of(&self, catalog: &Arc<CatalogSnapshot>, searched: Searched) -> Arc<CatalogSnapshot> {
        if *catalog.searched() == searched {
            return Arc::clone(catalog);
        }
        if catalog.private || !searched.snapshot_partitions.is_empty() {
            let mut seen = catalog.seen_from(searched);
            seen.private = true;
            return Arc::new(seen);
        }
        if let Some(known) = self.0.lock().get(&searched).filter(|known| known.version == catalog.version) {
            return Arc::clone(known);
        }
        let seen = Arc::new(catalog.seen_from(searched.clone()));
        self.0.lock().put(searched, Arc::clone(&seen));
        seen
    }
}

/// The last catalog that the session has seen, with all that it was made from.
#[derive(Default)]
pub(super) struct View(Mutex<Option<Seen>>);

struct Seen {
    catalog: Arc<CatalogSnapshot>,
    path: Arc<[String]>,
    session: (Actor, bool, Option<u64>),
    seen: Arc<CatalogSnapshot>,
    /// The schemas of `path` that exist and that the user may use.
    schemas: Arc<[String]>,
}

impl Session {
    /// The schema of the session's temporary tables.
    pub(super) fn temporary_schema(&self) -> String {
        format!("{TEMPORARY}{}_{}", self.gateway.id(), self.backend.pid)
    }

    /// Where names without a schema are looked for. `creating`: what is made may be temporary.
    pub(super) fn searched(&self, catalog: &CatalogSnapshot, creating: bool) -> Searched {
        let temporary = if creating || self.has_temporary { self.temporary_schema().into() } else { "".into() };
        let actor = self.settings.actor();
        let user = catalog.roles().name_of(actor.user);
        let (mut path, mut temporary_at, mut builtins_at) = (Vec::new(), 0, None);
        for name in self.settings.path().iter().map(|name| if name == "$user" { &user } else { name }) {
            let is_usable = |schema| catalog.held(actor.user, &schema).privileges & acl::USAGE != 0;
            if name == "pg_temp" {
                temporary_at = path.len();
            } else if name == PG_CATALOG {
                builtins_at.get_or_insert(path.len());
            } else if catalog.has_schema(name) && catalog.securable_schema(name).is_ok_and(is_usable) {
                path.push(name.clone());
            }
        }
        let (database, builtins_at) = (self.backend.database.id, builtins_at.unwrap_or(0));
        let snapshot_partitions = self.older_catalog(catalog).map_or_else(Vec::new, |older| {
            let pending = catalog.tables().filter_map(|table| table.family.detach_pending);
            pending.filter(|id| !older.is_detach_pending(*id)).collect()
        });
        Searched { database, path: path.into(), temporary, temporary_at, builtins_at, actor, snapshot_partitions }
    }

    /// The catalog at the transaction's snapshot, if that is older than `catalog`.
    fn older_catalog(&self, catalog: &CatalogSnapshot) -> Option<&CatalogSnapshot> {
        self.transaction.snapshot_catalog.as_deref().filter(|older| older.version < catalog.version)
    }

    /// The session's settings with its search path, for a transaction that began at `now_us`.
    pub(super) fn settings_at(&self, now_us: i64) -> FormatSettings {
        // The snapshot brings the view up to date.
        let catalog = Some(self.snapshot());
        let search_path = self.view.0.lock().as_ref().map(|known| Arc::clone(&known.schemas));
        FormatSettings { now_us, search_path, catalog, ..self.settings.format.clone() }
    }

    pub(super) fn seen(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let older = self.older_catalog(&catalog).map(|older| older.version);
        let (path, session) = (self.settings.path(), (self.settings.actor(), self.has_temporary, older));
        let mut view = self.view.0.lock();
        let is_same = |known: &&Seen| {
            Arc::ptr_eq(&known.catalog, &catalog) && Arc::ptr_eq(&known.path, path) && known.session == session
        };
        if let Some(known) = view.as_ref().filter(is_same) {
            return Arc::clone(&known.seen);
        }
        let seen = self.gateway.seen_catalogs().of(&catalog, self.searched(&catalog, false));
        let schemas = pg::authority::Authority::schemas(&*seen).into();
        *view = Some(Seen { schemas, catalog, path: Arc::clone(path), session, seen: Arc::clone(&seen) });
        seen
    }
}
