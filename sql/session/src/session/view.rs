//! What a session's statements see: the catalog with the session's user, search path and temporary tables, and the
//! settings and time of the transaction.

use std::sync::Arc;

use analyzer::ddl::CreateTable;
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    name::{INFORMATION_SCHEMA, PG_CATALOG, RelationName},
    role::acl,
    snapshot::{SearchPathAndRole, SessionRoles},
    types::{Datum, FormatSettings, PgType, values},
};
use gateway::cancel::StatementGuard;
use table::write::Target;

use super::{
    SessionView,
    settings::{Settings, definitions::TRANSACTION_MODE_SETTINGS},
    state::{CachedSessionCatalog, TransactionState},
};

/// Maximum number of catalog snapshots that a session caches, one for each combination of user and search path. A
/// session switches between a few through SET ROLE, SECURITY DEFINER and functions' SET clauses.
const MAX_CACHED_CATALOG_VIEWS: usize = 4;

impl SessionView<'_> {
    /// The schema of the session's temporary tables.
    pub(crate) fn temporary_schema(&self) -> String {
        self.gateway.temporary_schema(self.backend.pid)
    }

    /// Returns the oid of the session's role, outside of any SECURITY DEFINER function.
    pub(crate) fn outer_role(&self) -> u32 {
        let identity = self.settings.identity();
        identity.role.unwrap_or(identity.session_user)
    }

    /// Returns the roles that the session acts as.
    #[inline]
    fn actor(&self) -> SessionRoles {
        let past_reader = self.transaction.is_as_of().then(|| self.outer_role());
        SessionRoles { past_reader, ..self.settings.session_roles() }
    }

    /// Returns the session's effective search path and user. The temporary schema is included once the session has
    /// temporary objects, or if `creating` is set because the statement may create one.
    pub(crate) fn search_path_and_role(&self, catalog: &CatalogSnapshot, creating: bool) -> SearchPathAndRole {
        let actor = self.actor();
        let user = catalog.roles().name_of(actor.user);

        // Keep the schemas that exist and that the user may use. `pg_temp` and `pg_catalog` are not listed; only their
        // positions in the path are noted.
        let mut path = Vec::new();
        let mut temporary_at = 0;
        let mut builtins_at = None;
        let mut begins_with_temporary = false;
        for name in self.settings.search_path().iter().map(|name| if name == "$user" { &user } else { name }) {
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
        let has_temporary = creating || self.name_resolution.has_temporary || begins_with_temporary;
        let temporary = if has_temporary { self.temporary_schema().into() } else { "".into() };
        let database = self.backend.database.id;
        let builtins_at = builtins_at.unwrap_or(0);

        // A partition whose DETACH began after the transaction's snapshot is still a partition for it.
        let snapshot_partitions = self.transaction.catalog_at_snapshot(catalog).map_or_else(Vec::new, |older| {
            catalog.pending_detaches().filter(|id| !older.is_detach_pending(*id)).collect()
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
    pub(crate) fn format_settings_at_time(&self, now_us: i64) -> FormatSettings {
        // `snapshot` is called for its side effect: it makes the current search path the first entry of
        // `self.name_resolution.views`.
        self.snapshot();
        let search_path = self
            .name_resolution
            .cached_session_catalogs
            .lock()
            .first()
            .map(|cached| Arc::clone(&cached.effective_search_path));
        FormatSettings { now_us, search_path, ..self.settings.format.clone() }
    }

    /// Returns the session state for analysing and evaluating SQL: the user, search path, settings and current time.
    pub(crate) fn session_snapshot(&self) -> pg::SessionSnapshot {
        self.session_snapshot_in(self.snapshot())
    }

    /// Returns the session state for analysis and evaluation, like [`Self::session_snapshot`], but with the search path
    /// and the user of `catalog`.
    pub(crate) fn session_snapshot_in(&self, catalog: Arc<CatalogSnapshot>) -> pg::SessionSnapshot {
        let schemas = pg::authority::Authority::schemas(&*catalog);
        let user = pg::User::of(catalog);
        let database = self.backend.database.name.clone();
        let pid = self.backend.pid as i32;
        pg::SessionSnapshot {
            schemas,
            user,
            database,
            pid,
            ..values::session_snapshot(&self.settings.format, self.transaction_start_us())
        }
    }

    /// Returns the session state for analysis and evaluation, from a cache. It is rebuilt only after the catalog or a
    /// setting has changed.
    pub fn shared_session_snapshot(&self) -> Arc<pg::SessionSnapshot> {
        self.shared_session_snapshot_in(self.snapshot())
    }

    /// Like [`Self::shared_session_snapshot`], for a catalog that [`Self::snapshot`] has returned.
    pub(crate) fn shared_session_snapshot_in(&self, catalog: Arc<CatalogSnapshot>) -> Arc<pg::SessionSnapshot> {
        let generation = self.settings.generation;
        let start = values::to_epoch(self.transaction_start_us());

        // The cache entry that `Self::snapshot` has just used is the first one.
        let mut views = self.name_resolution.cached_session_catalogs.lock();
        let latest = views.first_mut().filter(|cached| Arc::ptr_eq(&cached.session_catalog, &catalog));
        let Some(CachedSessionCatalog { session_snapshot, .. }) = latest else {
            return Arc::new(self.session_snapshot_in(catalog));
        };

        // `generation` counts the changes of settings, so an entry of another generation is outdated.
        session_snapshot.take_if(|(cached_generation, _)| *cached_generation != generation);
        let (_, session_snapshot) =
            session_snapshot.get_or_insert_with(|| (generation, Arc::new(self.session_snapshot_in(catalog))));
        if session_snapshot.transaction_start != start {
            Arc::make_mut(session_snapshot).transaction_start = start;
        }
        Arc::clone(session_snapshot)
    }

    /// Returns `catalog` as seen with the session's search path and user, from the session's cache if possible.
    fn catalog_as_seen_by_session(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let older_version = self.transaction.catalog_at_snapshot(&catalog).map(|older| older.version);
        let path = self.settings.search_path();
        let session_key = (self.actor(), self.name_resolution.has_temporary, older_version);

        // Drop the views of other catalog versions. A hit moves to the front, so the least recently used view is
        // evicted.
        let mut views = self.name_resolution.cached_session_catalogs.lock();
        views.retain(|cached| Arc::ptr_eq(&cached.base_catalog, &catalog));
        let is_same = |cached: &CachedSessionCatalog| {
            cached.session_state_cache_key == session_key
                && (Arc::ptr_eq(&cached.search_path, path) || cached.search_path == *path)
        };
        if let Some(index) = views.iter().position(is_same) {
            views[..=index].rotate_right(1);
            return Arc::clone(&views[0].session_catalog);
        }

        views.truncate(MAX_CACHED_CATALOG_VIEWS - 1);
        let view = self.gateway.seen_catalogs().of(&catalog, self.search_path_and_role(&catalog, false));
        let schemas = pg::authority::Authority::schemas(&*view).into();
        let search_path = Arc::clone(path);
        let cached = CachedSessionCatalog {
            base_catalog: catalog,
            search_path,
            session_state_cache_key: session_key,
            session_catalog: Arc::clone(&view),
            effective_search_path: schemas,
            session_snapshot: None,
        };
        views.insert(0, cached);
        view
    }

    /// The catalog as this session's statements see it.
    pub fn snapshot(&self) -> Arc<CatalogSnapshot> {
        if let TransactionState::Open(open) = &self.transaction.state
            && let Some(pending) = &open.pending
        {
            return self.catalog_as_seen_by_session(Arc::clone(&pending.catalog));
        }
        if let Some(past) = self.transaction.as_of_catalog() {
            // The temporary tables cannot be read, but still hide their namesakes.
            return self
                .catalog_as_seen_by_session(self.name_resolution.temporary_layer.over(Arc::clone(past.visible())));
        }
        let base = self.catalog.of(self.backend.database.id);
        self.catalog_as_seen_by_session(self.name_resolution.committed_catalog(base))
    }

    /// Returns the transaction's start time, or the time at which one would start now, in microseconds since 1970.
    pub(crate) fn transaction_start_us(&self) -> i64 {
        match &self.transaction.state {
            TransactionState::Open(open) => open.now_us,
            _ => self.transaction.message_us.unwrap_or_else(|| self.settings.now_us()),
        }
    }

    /// Returns the session's format settings, with the transaction's start time as the current time.
    pub fn timed_settings(&self) -> FormatSettings {
        self.format_settings_at_time(self.transaction_start_us())
    }

    /// Returns the guard that interrupts the running statement.
    pub fn guard(&self) -> StatementGuard {
        let cancel = self.backend.cancel.clone();
        let clock = Arc::clone(&self.gateway.config().clock);
        StatementGuard { cancel, clock, deadline: self.statement.deadline }
    }

    /// Returns a copy of the settings as SHOW reports them, including the current transaction's modes.
    pub(crate) fn settings_with_transaction_modes(&self) -> SqlResult<Settings> {
        let mut settings = self.settings.clone();
        let (read_only, deferrable) = match &self.transaction.state {
            TransactionState::Open(open) => (open.read_only, open.deferrable),
            _ => (
                settings.parsed.default_read_only || settings.parsed.in_hot_standby,
                settings.parsed.default_deferrable,
            ),
        };

        let on_or_off = |is_on| if is_on { "on" } else { "off" };
        let values = [self.transaction.isolation(self.settings)?.name(), on_or_off(read_only), on_or_off(deferrable)];
        // The modes live in the transaction, not in the settings, so write them into the copy.
        for (name, value) in TRANSACTION_MODE_SETTINGS.into_iter().zip(values) {
            if settings.show(name)? != value {
                settings.set_unchecked(name, value.to_owned());
            }
        }
        Ok(settings)
    }

    /// Resolves an object's name to a value of `regclass` or another OID alias type.
    pub(crate) fn resolve_object_name(&self, text: &str, pg_type: PgType) -> SqlResult<Datum> {
        let value = pg::io::input_in(&self.snapshot().shared(), pg_type.oid(), text, &self.session_snapshot())?;
        values::datum(value, pg_type.plain())
    }

    /// Returns the schema-qualified name for a new table, and whether that name is already taken. Fails with 3F000 if
    /// there is no schema to create the table in.
    pub(crate) fn resolve_new_relation_name(&self, create: &CreateTable) -> SqlResult<(RelationName, bool)> {
        let catalog = self.snapshot();
        let schema = catalog
            .seen_from(self.search_path_and_role(&catalog, true))
            .creation_schema(&create.name, create.temporary)?;
        Ok((RelationName::qualified(&schema, &create.name.name), catalog.has_relation(&schema, &create.name.name)))
    }

    /// Converts a KV error for the client. A duplicate key becomes 23505 with the table's name and the key's values.
    pub fn to_sql_error(&self, error: kv::Error) -> SqlError {
        if let kv::Error::AlreadyExists { key } = &error
            && let Some((_, storage_id, _, _)) = proto::keyspace::split_prefix(key)
            && let Some(table) = self.snapshot().table_with_storage(storage_id)
        {
            return Target::new(Arc::clone(table)).duplicate_key(key);
        }
        error.into()
    }
}
