//! A session's start and end, and its recovery from a panic.

use std::sync::Arc;

use catalog::{
    Database, LeasedCatalog,
    error::{SqlError, SqlResult, SqlState},
};
use futures::future::BoxFuture;
use gateway::{backend::Backend, config::Startup};
use table::counters::Counter;

use super::{
    Session,
    audit::AuditTrail,
    host::clock::StatementClock,
    node::SqlNode,
    protocol::request::ClientRequestInProgress,
    settings::Settings,
    state::{
        NameResolution, Outbox, Portals, PreparedStatements, ReplicationState, SessionState, StatementState,
        Transaction, TransactionState,
    },
};

/// How long a closing session waits for the locks that it needs to drop its temporary objects.
const TEMP_CLEANUP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

impl Session {
    /// Creates a session in `database` for the role with the oid `role`, without the checks of a login that
    /// [`SqlNode::connect`] makes. Fails with a fatal error for an invalid setting in `startup`.
    pub fn new(
        node: Arc<SqlNode>,
        catalog: Arc<LeasedCatalog>,
        startup: &Startup,
        role: u32,
        database: Database,
    ) -> SqlResult<Self> {
        let backend = node.gateway().enter((startup, role, database), &catalog);
        let mut session = Session::of_backend(node, catalog, backend);
        session.settings_editor().init_settings(startup).map_err(SqlError::fatal)?;
        session.backend.set_application_name(session.state.settings.show("application_name")?);
        Ok(session)
    }

    /// Creates the session of a registered `backend`. It must get its settings and its roles before it runs anything.
    pub(super) fn of_backend(node: Arc<SqlNode>, catalog: Arc<LeasedCatalog>, backend: Arc<Backend>) -> Self {
        let gateway = Arc::clone(node.gateway());
        let state = SessionState {
            settings: Settings::default(),
            name_resolution: NameResolution::default(),
            prepared_statements: PreparedStatements::default(),
            portals: Portals::default(),
            transaction: Transaction::new(&gateway, &catalog, &backend),
            replication: ReplicationState::default(),
            audit: AuditTrail::default(),
        };
        let mut session = Session {
            node,
            gateway,
            catalog,
            backend,
            state,
            request_in_progress: ClientRequestInProgress::Nothing,
            statement: StatementState::default(),
            copy_in: None,
            outbox: Outbox::default(),
            finished: None,
        };

        // `statement_timestamp()` and `clock_timestamp()` find their clock in the format settings.
        let clock = StatementClock::new(session.gateway.config());
        session.state.settings.format.clock = Some(Arc::new(clock));
        session
    }

    /// Makes the session usable after one of its methods has panicked, and returns the statement's error (XX000).
    ///
    /// The statement may have stopped anywhere, so the whole transaction is rolled back, with its savepoints.
    pub fn recover_from_panic(&mut self) -> SqlError {
        let modes = self.state.transaction.modes().filter(|_| self.state.transaction.in_block());

        // Forget the interrupted work: its queries, and the settings of the functions that they had entered.
        self.request_in_progress = ClientRequestInProgress::Nothing;
        self.copy_in = None;
        self.statement.active_queries = Vec::new();
        self.state.settings.leave_function_frames(0);
        self.state.portals.close_unheld();
        self.rollback();

        // A transaction block stays failed until the client ends it.
        if let Some(modes) = modes {
            self.state.transaction.state = TransactionState::Failed { explicit: true, resumable: None, modes };
        }
        SqlError::internal("internal error: the statement was ended, see the server's log")
    }

    /// Ends whatever the session is doing, and rolls back its transaction.
    pub fn abort(&mut self) {
        self.request_in_progress = ClientRequestInProgress::Nothing;
        self.copy_in = None;
        self.rollback();
    }

    /// Ends the session: rolls back any open transaction, and drops the session's temporary objects. Merely dropping
    /// the `Session` rolls back too, but leaves the temporary objects.
    pub fn close(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.request_in_progress = ClientRequestInProgress::Nothing;
            self.copy_in = None;
            self.state.portals.clear();
            self.rollback();

            // A DROP could reach the permanent object that shares an oid. The local objects need none.
            if self.check_temporary_oids().is_err() {
                self.state.name_resolution.temporary_layer = Default::default();
            }

            // The cleanup has a time limit of its own, instead of the client's timeouts.
            self.backend.cancel.begin_closing();
            self.state.settings.parsed.lock_timeout = None;
            self.set_statement_deadline(Some(self.gateway.config().clock.now() + TEMP_CLEANUP_TIMEOUT));
            let single = true;
            if let Err(error) = self.drop_temp_objects(single).await {
                tracing::warn!(%error, "temporary objects could not be dropped");
            }
            self.log().log_disconnection();
        })
    }

    /// Counts a deadlock in `pg_stat_database`, if `error` reports one, and audits the error. Call it once for each
    /// error that leaves the session, for the client or for a function.
    pub fn count_error(&self, error: &SqlError) {
        if self.is_audited() {
            self.audit_error(error);
        }
        if error.is_new_deadlock {
            self.state.transaction.cumulative.counters.count_event(Counter::Deadlocks);
        }
    }

    /// Counts a session that ends without its client's request: by the fatal `error`, or else by a lost connection.
    pub fn count_abnormal_end(&self, error: Option<&SqlError>) {
        let counter = match error {
            None => Counter::AbandonedSessions,
            Some(error) if error.sqlstate == SqlState::CONNECTION_FAILURE => Counter::AbandonedSessions,
            Some(error) if error.sqlstate == SqlState::ADMIN_SHUTDOWN => Counter::KilledSessions,
            Some(_) => Counter::FatalSessions,
        };
        self.state.transaction.cumulative.counters.count_event(counter);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.rollback();
        // Release the table locks and the advisory locks, and remove the session from the gateway's list.
        self.state.transaction.tables.end(None);
        self.backend.advisory.end();
        self.leave_gateway();
    }
}
