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
const MAX_SEEN: usize = 4;

/// The session's cached views of the catalog, one for each user and search path, the most recently used first.
#[derive(Default)]
pub(crate) struct View(Mutex<Vec<CachedView>>);

struct CachedView {
    catalog: Arc<CatalogSnapshot>,
    path: Arc<[String]>,
    session: (SessionRoles, bool, Option<u64>),
    seen: Arc<CatalogSnapshot>,
    /// The effective search path: those schemas of the `search_path` setting that exist and that the user may use.
    schemas: Arc<[String]>,
    /// The cached session state for evaluating expressions, and the `Settings::generation` that it was built at.
    facts: Option<(u64, Arc<pg::SessionSnapshot>)>,
}

impl Session {
    /// The schema of the session's temporary tables.
    pub(crate) fn temporary_schema(&self) -> String {
        format!("{TEMPORARY}{}_{}", self.gateway.id(), self.backend.pid)
    }

    /// Returns the session's effective search path and user. The temporary schema is included once the session has
    /// temporary objects, or if `creating` is set because the statement may create one.
    pub(crate) fn searched(&self, catalog: &CatalogSnapshot, creating: bool) -> SearchPathAndRole {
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
        // `snapshot` is called for its side effect: it makes the current search path the first entry of `self.view`.
        self.snapshot();
        let search_path = self.view.0.lock().first().map(|known| Arc::clone(&known.schemas));
        FormatSettings { now_us, search_path, ..self.settings.format.clone() }
    }

    /// Returns the session state for analysing and evaluating SQL: the user, search path, settings and current time.
    pub(crate) fn facts(&self) -> pg::SessionSnapshot {
        self.facts_in(self.snapshot())
    }

    /// Returns the session state for analysis and evaluation, like [`Self::facts`], but with the search path and the
    /// user of `catalog`.
    pub(crate) fn facts_in(&self, catalog: Arc<CatalogSnapshot>) -> pg::SessionSnapshot {
        let (schemas, user) = (pg::authority::Authority::schemas(&*catalog), pg::User::of(catalog));
        let (database, pid) = (self.backend.database.name.clone(), self.backend.pid as i32);
        pg::SessionSnapshot { schemas, user, database, pid, ..values::facts(&self.settings.format, self.now_us()) }
    }

    /// Returns a cached [`Self::facts`], the session state for analysis and evaluation. It is rebuilt only after the
    /// catalog or a setting has changed.
    pub fn shared_facts(&self) -> Arc<pg::SessionSnapshot> {
        let (catalog, generation, start) = (self.snapshot(), self.settings.generation, values::to_epoch(self.now_us()));
        let mut view = self.view.0.lock();
        let Some(CachedView { facts, .. }) = view.first_mut() else { return Arc::new(self.facts_in(catalog)) };
        facts.take_if(|(known, _)| *known != generation);
        let (_, facts) = facts.get_or_insert_with(|| (generation, Arc::new(self.facts_in(catalog))));
        if facts.transaction_start != start {
            Arc::make_mut(facts).transaction_start = start;
        }
        Arc::clone(facts)
    }

    pub(crate) fn seen(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let older = self.transaction.older_catalog(&catalog).map(|older| older.version);
        let (path, session) = (self.settings.path(), (self.settings.actor(), self.has_temporary, older));
        let mut view = self.view.0.lock();
        view.retain(|known| Arc::ptr_eq(&known.catalog, &catalog));
        let is_same =
            |known: &CachedView| known.session == session && (Arc::ptr_eq(&known.path, path) || known.path == *path);
        if let Some(at) = view.iter().position(is_same) {
            view[..=at].rotate_right(1);
            return Arc::clone(&view[0].seen);
        }
        view.truncate(MAX_SEEN - 1);
        let seen = self.gateway.seen_catalogs().of(&catalog, self.searched(&catalog, false));
        let schemas = pg::authority::Authority::schemas(&*seen).into();
        view.insert(
            0,
            CachedView { facts: None, schemas, catalog, path: Arc::clone(path), session, seen: Arc::clone(&seen) },
        );
        seen
    }
}
