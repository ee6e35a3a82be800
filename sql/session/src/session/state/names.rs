//! The state of name resolution.

use std::sync::{Arc, Weak};

use catalog::{CatalogSnapshot, snapshot::SessionRoles, temporary::layer::TemporaryLayer};
use parking_lot::Mutex;

/// The state of name resolution, beside the search path and the user in the settings.
#[derive(Default)]
pub(crate) struct NameResolution {
    /// The cached views of the catalog, one for each user and search path, the most recently used first.
    pub cached_session_catalogs: Mutex<Vec<CachedSessionCatalog>>,
    /// Whether the session has created temporary objects.
    pub has_temporary: bool,
    /// The committed temporary objects that only this session knows.
    pub temporary_layer: TemporaryLayer,
    /// Counts the changes that affect name resolution: of the schema, the search path or the user.
    pub schema_changes: u64,
    /// The last view of the catalog that a read-only transaction has examined, and whether its role may read older rows
    /// of all that it can reach.
    pub older_rows_verdict: Option<(Weak<CatalogSnapshot>, bool)>,
}

impl NameResolution {
    /// Returns `base`, the newest snapshot of the session's database, with the session's temporary objects.
    pub(crate) fn committed_catalog(&self, base: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let catalog = self.temporary_layer.over(base);
        if catalog.is_layered() {
            catalog::user_types::learn_temporary(Some(&*catalog));
        }
        catalog
    }
}

pub(crate) struct CachedSessionCatalog {
    pub base_catalog: Arc<CatalogSnapshot>,
    pub search_path: Arc<[String]>,
    pub session_state_cache_key: (SessionRoles, bool, Option<u64>),
    pub session_catalog: Arc<CatalogSnapshot>,
    /// The effective search path: those schemas of the `search_path` setting that exist and that the user may use.
    pub effective_search_path: Arc<[String]>,
    /// The cached session state for evaluating expressions, and the `Settings::generation` that it was built at.
    pub session_snapshot: Option<(u64, Arc<pg::SessionSnapshot>)>,
}
