//! Gives the executor and running functions access to their session. Implements the executor's [`Backend`] trait.

pub(super) mod clock;
pub(super) mod evaluator;
pub(super) mod function_host;
mod nested;
pub(super) mod nested_reads;
pub(super) mod shared_snapshot;
pub(super) mod tables;
mod write_host;

use std::{cell::RefCell, pin::Pin, sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot,
    cluster::View,
    error::SqlResult,
    system_table::{FixedSource, SystemSource},
};
use executor::{
    backend::{Backend, PastCursor},
    plan_cache::CachedQuery,
};
use gateway::cancel::StatementGuard;
use pg::{CallScope, Catalog, Runtime, Value};
use planner::plan::{PastScan, SystemRelation, SystemScan};
use system::{cluster::subscriptions, reader::SharedDependencies};
use table::reader::Reader;

use self::{
    nested_reads::{NestedReads, is_read_only_query},
    shared_snapshot::invalidate_shared_snapshot,
};
use super::{Session, functions::origins, settings::definitions::DISTRIBUTED_EXECUTION_SETTING};

/// The interface through which a running statement and its functions access the session. A nested statement borrows the
/// session from its parent's `SessionHost`, and creates a `SessionHost` of its own.
pub struct SessionHost<'a> {
    pub(super) session: RefCell<&'a mut Session>,
    pub(super) statement_guard: StatementGuard,
    pub(super) scope: HostScope<'a>,
    function_host_state: function_host::HostState,
    nested_insert_tracker: write_host::NestedInserts,
    nested_reads: NestedReads,
}

/// The context in which expressions are evaluated. The default value means that no query is running.
#[derive(Clone, Copy)]
pub struct HostScope<'a> {
    /// The running query.
    pub query: Option<&'a CachedQuery>,
    /// The running query's access to table rows, at its snapshot.
    pub reader: Option<&'a Reader>,
    /// The catalog at the start of the running query, if that scans a system table.
    pub initial_catalog: Option<&'a Arc<CatalogSnapshot>>,
    /// The enclosing function and trigger calls.
    pub call: &'a CallScope,
    /// Whether COMMIT is allowed: the query is a CALL or DO outside of a transaction block.
    pub may_commit: bool,
    /// For a cursor: those of its functions that the role which opened it could execute then.
    pub granted_functions: &'a [u32],
}

impl Default for HostScope<'_> {
    fn default() -> Self {
        HostScope {
            query: None,
            reader: None,
            initial_catalog: None,
            call: CallScope::top_level(),
            may_commit: false,
            granted_functions: &[],
        }
    }
}

impl Session {
    /// Runs `work` with a runtime that evaluates expressions and calls functions in this session. `catalog` is the
    /// one against which those expressions were analysed. Must be called on the session's dedicated thread.
    pub fn with_runtime<T>(
        &mut self,
        catalog: &Arc<dyn Catalog>,
        scope: HostScope<'_>,
        work: impl FnOnce(&SessionHost<'_>, &Runtime<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let session_snapshot = self.view().shared_session_snapshot();
        let guard = self.guard();
        let depth = self.state.settings.frame_depth();

        // A cached query outlives its catalog, but a value such as a `regclass` may name any object that exists now.
        // The function that stands for the code of DO exists only in the catalog of its statement.
        let current_catalog = scope.query.and_then(|query| {
            let newest: Arc<dyn Catalog> = self.snapshot();
            let exists = |oid: &u32| !pg::oids::is_user_defined(*oid) || newest.function(*oid).is_some();
            let has_all_functions = query.statement().function_oids().iter().all(exists);
            has_all_functions.then_some(newest)
        });
        let catalog = current_catalog.as_ref().unwrap_or(catalog);

        let host = SessionHost {
            session: RefCell::new(self),
            statement_guard: guard,
            scope,
            function_host_state: Default::default(),
            nested_insert_tracker: Default::default(),
            nested_reads: Default::default(),
        };
        let result = work(&host, &Runtime::new(&session_snapshot, catalog, &host));
        let result = match (result, host.run_postponed_unique_checks()) {
            // INSERTs in functions may postpone their uniqueness checks until here. A violation takes precedence over
            // an error from `work`, because the INSERT ran first.
            (result, Err(error)) if result.is_ok() || error.sqlstate == catalog::error::SqlState::UNIQUE_VIOLATION => {
                Err(error)
            }
            (result, _) => result,
        };

        drop(host);
        // A cancelled function does not undo its SET clauses and its SECURITY DEFINER user, so undo them here.
        self.state.settings.leave_function_frames(depth);
        // An error loses its FATAL severity on its way through a function, so return the original termination error.
        result.map_err(|error| self.backend.cancel.check_terminated().err().unwrap_or(error))
    }
}

impl SessionHost<'_> {
    /// Returns the catalog whose rows `scan` reads. As with other tables, a query does not see the changes since its
    /// start, however late the scan begins. Views of the cluster's state show the present.
    fn catalog_of_scan(&self, session: &Session, scan: &SystemScan) -> Arc<CatalogSnapshot> {
        let newest = session.snapshot();
        // A sample of rows can be decoded only with the descriptor that fits the stored rows.
        if system::reader::reads_samples(scan) {
            return newest;
        }

        let shows_present = match &scan.relation {
            SystemRelation::Table { schema, name, .. } => View::named(schema, name).is_some(),
            SystemRelation::Sequence(_) => true,
        };
        let catalog = match self.scope.initial_catalog {
            // The scan narrows by the search path, which must be the one that its filter uses.
            Some(initial) if !shows_present && !Arc::ptr_eq(initial, &newest) => {
                Arc::new(initial.seen_from(newest.searched().clone()))
            }
            _ => newest,
        };
        session.statement.catalog_for_system_tables(catalog)
    }
}

impl Backend for SessionHost<'_> {
    fn block_on(&self, future: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()> {
        // A write may wait for a lock and so learn of other sessions' commits. Later reads of its functions then need a
        // new snapshot.
        if !self.scope.query.is_some_and(is_read_only_query) {
            invalidate_shared_snapshot();
        }
        self.statement_guard.block_on(future)
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        self.statement_guard.check(0)
    }

    fn system_table(&self, scan: &SystemScan, txn: &kv::Txn) -> SqlResult<Box<dyn SystemSource>> {
        // System tables show other sessions' state, so later reads of the statement's functions need a new snapshot.
        invalidate_shared_snapshot();
        let session = self.session.borrow();
        if let SystemRelation::Table { name, .. } = &scan.relation
            && let Some(rows) = tables::session_system_view(
                name,
                &session.view(),
                &session.state.prepared_statements,
                &session.state.portals,
            )?
        {
            return Ok(FixedSource::boxed(rows));
        }

        let snapshot = self.catalog_of_scan(&session, scan);
        let session_snapshot = session.view().shared_session_snapshot();

        if let SystemRelation::Table { name, .. } = &scan.relation {
            if name == "pg_shdepend" {
                return Ok(SharedDependencies::boxed(snapshot, Arc::clone(&session.catalog), txn.clone()));
            }
            if name == "pg_replication_origin_status" {
                origins::check_origin_status_privilege(&session.snapshot())?;
            }
            if subscriptions::NAMES.contains(&name.as_str()) {
                // These tables describe several databases. They get this session's catalog first, then the others.
                let mut databases = vec![Arc::clone(&snapshot)];
                for database in replication::subscription::databases(&session.catalog.current()) {
                    if database.id != snapshot.database_id() {
                        databases.push(self.statement_guard.block_on(session.catalog.load(database.id))??);
                    }
                }
                return self
                    .statement_guard
                    .block_on(Box::pin(subscriptions::rows(name, &databases, txn)))?
                    .map(FixedSource::boxed);
            }
        }

        let is_direct = !scan.is_through_view && !self.scope.call.is_in_routine;
        let shows_flaredb_schema = session.state.settings.shows_flaredb_schema(is_direct);
        let sequences = &session.backend.sequences;
        let rows = system::reader::of_scan(scan, shows_flaredb_schema, &snapshot, &session_snapshot, sequences, txn);
        self.statement_guard.block_on(Box::pin(rows))?
    }

    fn fetch_past(&self, scan: &PastScan, cursor: &mut PastCursor) -> SqlResult<(usize, Vec<Value>)> {
        self.session.borrow_mut().fetch_past(scan, cursor)
    }

    fn distribution(&self) -> planner::plan::ColumnarMode {
        let session = self.session.borrow();
        let value = session.state.settings.show(DISTRIBUTED_EXECUTION_SETTING);
        value.ok().and_then(planner::plan::ColumnarMode::parse).unwrap_or_default()
    }

    fn has_busy_neighbours(&self) -> bool {
        let session = self.session.borrow();
        session.gateway.is_busy_beside(&session.backend)
    }

    fn locator_keys(&self) -> SqlResult<executor::LocatorKeys> {
        Ok(self.session.borrow().state.transaction.locator_keys())
    }

    fn elapsed(&self) -> Duration {
        self.statement_guard.clock.now().0
    }
}
