//! The catalog as a session sees it: with its user, its search path and its temporary tables.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    descriptor::TEMPORARY,
    name::{INFORMATION_SCHEMA, PG_CATALOG},
    role::acl,
    snapshot::{SearchPathAndRole, SessionRoles},
    types::{FormatSettings, values},
};
use parking_lot::Mutex;

use crate::session::Session;

/// Maximum number of catalog snapshots that a session caches, one for each combination of user and search path. A
/// session switches between a few through SET ROLE, SECURITY DEFINER and functions' SET clauses.
const MAX_VIEWS: usize = 4;

/// The session's cached views of the catalog, one for each user and search path, the most recently used first.
#[derive(Default)]
pub(crate) struct CatalogViews(Mutex<Vec<CachedView>>);

struct CachedView {
    catalog: Arc<CatalogSnapshot>,
    path: Arc<[String]>,
    session: (SessionRoles, bool, Option<u64>),
    view: Arc<CatalogSnapshot>,
    /// The effective search path: those schemas of the `search_path` setting that exist and that the user may use.
    schemas: Arc<[String]>,
    /// The cached session state for evaluating expressions, and the `Settings::generation` that it was built at.
    session_snapshot: Option<(u64, Arc<pg::SessionSnapshot>)>,
}

impl Session {
    /// The schema of the session's temporary tables.
    pub(crate) fn temporary_schema(&self) -> String {
        format!("{TEMPORARY}{}_{}", self.gateway.id(), self.backend.pid)
    }

    /// Returns the session's effective search path and user. The temporary schema is included once the session has
    /// temporary objects, or if `creating` is set because the statement may create one.
    pub(crate) fn search_path_and_role(&self, catalog: &CatalogSnapshot, creating: bool) -> SearchPathAndRole {
        let actor = self.settings.actor();
        let user = catalog.roles().name_of(actor.user);
        let (mut path, mut temporary_at, mut builtins_at) = (Vec::new(), 0, None);
        let mut begins_with_temporary = false;
        for name in self.settings.path().iter().map(|name| if name == "$user" { &user } else { name }) {
            let is_usable = |schema| catalog.held(actor.user, &schema).privileges & acl::USAGE != 0;
            if name == "pg_temp" {
                temporary_at = path.len();
                begins_with_temporary |= path.is_empty() && builtins_at.is_none();
            } else if name == PG_CATALOG {
                builtins_at.get_or_insert(path.len());
            } else if name == INFORMATION_SCHEMA
                || (catalog.has_schema(name) && catalog.securable_schema(name).is_ok_and(is_usable))
            {
                path.push(name.clone());
            }
        }
        let begins_with_builtins = builtins_at == Some(0) && !begins_with_temporary;
        let has_temporary = creating || self.has_temporary || begins_with_temporary;
        let temporary = if has_temporary { self.temporary_schema().into() } else { "".into() };
        let (database, builtins_at) = (self.backend.database.id, builtins_at.unwrap_or(0));
        let snapshot_partitions = self.transaction.older_catalog(catalog).map_or_else(Vec::new, |older| {
            let pending = catalog.tables().filter_map(|table| table.family.detach_pending);
            pending.filter(|id| !older.is_detach_pending(*id)).collect()
        });
        SearchPathAndRole {
            database,
            path: path.into(),
            temporary,
            temporary_at,
            builtins_at,
            begins_with_builtins,
            begins_with_temporary,
            actor,
            snapshot_partitions,
        }
    }

    /// Returns the session's format settings with its effective search path, and with `now_us` as the current time.
    pub(crate) fn settings_at(&self, now_us: i64) -> FormatSettings {
        // `snapshot` is called for its side effect: it makes the current search path the first entry of
        // `self.catalog_views`.
        self.snapshot();
        let search_path = self.catalog_views.0.lock().first().map(|cached| Arc::clone(&cached.schemas));
        FormatSettings { now_us, search_path, ..self.settings.format.clone() }
    }

    /// Returns the session state for analysing and evaluating SQL: the user, search path, settings and current time.
    pub(crate) fn session_snapshot(&self) -> pg::SessionSnapshot {
        self.session_snapshot_in(self.snapshot())
    }

    /// Returns the session state for analysis and evaluation, like [`Self::session_snapshot`], but with the search path
    /// and the user of `catalog`.
    pub(crate) fn session_snapshot_in(&self, catalog: Arc<CatalogSnapshot>) -> pg::SessionSnapshot {
        let (schemas, user) = (pg::authority::Authority::schemas(&*catalog), pg::User::of(catalog));
        let (database, pid) = (self.backend.database.name.clone(), self.backend.pid as i32);
        pg::SessionSnapshot {
            schemas,
            user,
            database,
            pid,
            ..values::session_snapshot(&self.settings.format, self.now_us())
        }
    }

    /// Returns the session state for analysis and evaluation, from a cache. It is rebuilt only after the catalog or a
    /// setting has changed.
    pub fn shared_session_snapshot(&self) -> Arc<pg::SessionSnapshot> {
        let (catalog, generation, start) = (self.snapshot(), self.settings.generation, values::to_epoch(self.now_us()));
        let mut views = self.catalog_views.0.lock();
        let Some(CachedView { session_snapshot, .. }) = views.first_mut() else {
            return Arc::new(self.session_snapshot_in(catalog));
        };
        session_snapshot.take_if(|(cached_generation, _)| *cached_generation != generation);
        let (_, session_snapshot) =
            session_snapshot.get_or_insert_with(|| (generation, Arc::new(self.session_snapshot_in(catalog))));
        if session_snapshot.transaction_start != start {
            Arc::make_mut(session_snapshot).transaction_start = start;
        }
        Arc::clone(session_snapshot)
    }

    pub(crate) fn catalog_view(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let older = self.transaction.older_catalog(&catalog).map(|older| older.version);
        let (path, session) = (self.settings.path(), (self.settings.actor(), self.has_temporary, older));
        let mut views = self.catalog_views.0.lock();
        views.retain(|cached| Arc::ptr_eq(&cached.catalog, &catalog));
        let is_same = |cached: &CachedView| {
            cached.session == session && (Arc::ptr_eq(&cached.path, path) || cached.path == *path)
        };
        if let Some(at) = views.iter().position(is_same) {
            views[..=at].rotate_right(1);
            return Arc::clone(&views[0].view);
        }
        views.truncate(MAX_VIEWS - 1);
        let view = self.gateway.seen_catalogs().of(&catalog, self.search_path_and_role(&catalog, false));
        let schemas = pg::authority::Authority::schemas(&*view).into();
        views.insert(
            0,
            CachedView {
                session_snapshot: None,
                schemas,
                catalog,
                path: Arc::clone(path),
                session,
                view: Arc::clone(&view),
            },
        );
        view
    }
}
