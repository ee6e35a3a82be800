//! The options and formats that a statement derives from the session's settings.

use std::sync::Arc;

use catalog::{CatalogSnapshot, types::values::to_epoch};
use gateway::table_locks::TableLockRequest;
use table::write::locking;

use super::store::Settings;
use crate::{
    plan::{CacheScope, StatementPlan},
    session::RowShape,
};

impl Settings {
    /// Returns the session state that determines which cached statements this session may use.
    pub(crate) fn plan_cache_lookup_context<'a>(&'a self, catalog: &'a Arc<CatalogSnapshot>) -> CacheScope<'a> {
        CacheScope { catalog, settings_key: &self.plan_cache_key, format: &self.format }
    }

    /// Returns whether `standard_conforming_strings` is off.
    pub(crate) fn has_backslash_escapes(&self) -> bool {
        self.format.extensions.contains_key(pg::backslashes::SETTING)
    }

    /// Returns `shape` with the session's current format settings, for the remaining rows of a result.
    pub(crate) fn row_shape_with_current_formats(&self, shape: &RowShape) -> Arc<RowShape> {
        Arc::new(RowShape { types: shape.types.clone(), settings: self.format.clone() })
    }

    pub(crate) fn result_row_shape(&self, plan: &StatementPlan) -> Arc<RowShape> {
        let types = plan.fields.iter().flat_map(|fields| fields.iter()).map(|field| field.column_type).collect();
        Arc::new(RowShape { types, settings: self.format.clone() })
    }

    /// Returns the options with which the statement `sql` requests table locks.
    pub(crate) fn table_lock_request(&self, sql: &str) -> TableLockRequest {
        TableLockRequest { wait: true, timeout: self.parsed.lock_timeout, label: locking::label(sql) }
    }

    /// Returns the session's time, in microseconds since 1970.
    pub(crate) fn now_us(&self) -> i64 {
        self.format.clock.as_ref().map_or(self.format.now_us, |clock| to_unix_us(clock.now()))
    }
}

/// Converts a time of a [`pg::session_snapshot::SessionClock`] to microseconds since 1970.
pub(crate) fn to_unix_us(time: i64) -> i64 {
    time - to_epoch(0)
}
