//! A client's session: takes statements, and returns protocol responses ([`Step`]s).
//!
//! ```text
//!   parse ─▶ Prepared ─ bind ─▶ Portal ─ execute ─▶ next, next, … ─▶ Done
//!   simple ─▶ each statement of the text the same way, with its own portal
//! ```
//!
//! The session implements PostgreSQL's rules for transactions, statements and portals, but not the wire format. It
//! handles one message at a time (`&mut self`) and returns rows in batches, so a slow client slows the scan instead of
//! filling memory.
//!
//! Large futures are costly to move, so common statements box the futures of their rare steps. A test checks the sizes
//! of the futures.
//!
//! The state of a [`Session`] is in parts. A method that needs only one of them belongs to that part:
//!
//! | part | state |
//! | --- | --- |
//! | [`Transaction`] | idle, open or failed; savepoints, table locks and schema changes |
//! | [`Portals`], [`PreparedStatements`] | portals, cursors and statements by name |
//! | [`Settings`] | the values of settings, and the roles that the session acts as |
//! | [`NameResolution`] | the catalog as seen with the search path, and whether there are temporary objects |
//! | [`Outbox`] | notices and changed settings that are not sent yet |
//! | [`CopyIn`] | a running COPY FROM |
//!
//! Work that needs several parts borrows them through one of these types, as a method or as a function's parameter.
//! Take the first that suffices. `Session` itself keeps what handles a client's message, runs the executor or a user's
//! function, or ends a transaction.
//!
//! | type | from | may |
//! | --- | --- | --- |
//! | [`SessionLog`] | [`Session::log`] | write to the server's log |
//! | [`SessionView`] | [`Session::view`] | read the catalog, the settings and the time |
//! | [`TransactionAccess`] | [`Session::transaction`] | also open the transaction, read, write and lock in it, and raise notices |
//! | [`SettingsEditor`] | [`Session::settings_editor`] | also change settings and roles |
//! | [`StatementPreparer`] | [`Session::preparer`] | use the transaction, and plan statements |
//!
//! | folder | |
//! | --- | --- |
//! | `node` | new sessions, and a node's upkeep |
//! | `protocol` | the messages of the simple and the extended protocol, portals and responses |
//! | `transaction` | BEGIN to COMMIT: snapshots, savepoints, table locks, deferred checks and retries |
//! | `query` | queries and writes, by key plan or in the executor; EXPLAIN and CREATE TABLE AS |
//! | `utility` | the way in for a statement (`dispatch`), and the statements that run without a plan |
//! | `settings` | SET and SHOW, and roles |
//! | `cursor` | DECLARE, FETCH and WHERE CURRENT OF |
//! | `copy` | COPY, and bulk loads |
//! | `host` | what the executor and running functions ask of the session |
//! | `functions` | built-in functions that need the session |
//! | `audit` | the audit log |
//! | `walsender` | replication connections and slots |

mod audit;
mod copy;
mod cursor;
mod functions;
mod host;
mod node;
mod owner_scope;
mod parts;
mod protocol;
mod query;
mod settings;
mod transaction;
mod utility;
mod view;
mod walsender;

use std::sync::Arc;

use catalog::{
    Database, LeasedCatalog,
    error::{SqlError, SqlResult, SqlState},
};
use futures::{FutureExt, future::BoxFuture};
use gateway::{Gateway, backend::Backend, cancel::CancelToken, config::Startup, thread};
use kv::Instant;
use proto::wire::SessionState;
use table::counters::Counter;

use self::{
    audit::AuditTrail,
    copy::CopyIn,
    parts::StatementPreparer,
    protocol::{
        batch::Batch, outbox::Outbox, portals::Portals, prepared_statements::PreparedStatements,
        simple::SimpleQueryState,
    },
    settings::Settings,
    transaction::{Transaction, TransactionState},
    view::NameResolution,
};
use crate::field::Field;

pub use self::{
    host::{HostScope, SessionHost},
    node::{SqlNode, local::LocalSession},
    owner_scope::{ApplyRole, OwnerScope},
    parts::{SessionLog, SessionView, SettingsEditor, TransactionAccess},
    protocol::{
        function_call::FunctionCall,
        step::{CopyFormat, RowBatch, RowShape, Step},
    },
    query::remote_rows::RemoteRowsStatement,
    settings::{connection_settings::ConnectionSettings, start_options::asks_for_replication},
    walsender::{CommandOutput, CommandResponse, StreamMessage, WalSender},
};

/// How long a closing session waits for the locks that it needs to drop its temporary objects.
const TEMP_CLEANUP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

/// The transaction status that ReadyForQuery reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// `I`: not in a transaction block.
    Idle,
    /// `T`: in a transaction block.
    InTransaction,
    /// `E`: in a failed transaction block, which only a rollback ends.
    Failed,
}

/// The answer to a Describe message for a prepared statement.
#[derive(Clone, Debug)]
pub struct StatementDescription {
    /// Types of the parameters.
    pub param_oids: Vec<u32>,
    /// Columns of the result; `None` for NoData.
    pub fields: Option<Arc<[Field]>>,
    /// Whether the statement changes or locks rows.
    pub writes: bool,
}

/// The work that [`Session::next`] continues.
enum ClientRequestInProgress {
    Nothing,
    /// A portal of the extended protocol, and the remaining row limit of its Execute.
    Portal(String, Option<u64>),
    /// The statements of a Query message.
    Simple(Box<SimpleQueryState>),
    /// A multi-statement Query message whose results are held back, so that it can be retried as a whole.
    Batch(Box<Batch>),
}

/// One connection's session. Not shared: the protocol feeds it one message after another.
///
/// The future that owns it must run in a [`thread::SessionThread`]. [`LocalSession`] does that for each call.
pub struct Session {
    node: Arc<SqlNode>,
    gateway: Arc<Gateway>,
    catalog: Arc<LeasedCatalog>,
    backend: Arc<Backend>,
    settings: Settings,
    transaction: Transaction,
    prepared_statements: PreparedStatements,
    portals: Portals,
    request_in_progress: ClientRequestInProgress,
    /// The last statement of a Query message that has completed, kept for [`Session::take_finished_statement`].
    last_completed_simple_statement: Option<Arc<protocol::portal::PreparedStatement>>,
    copy_in: Option<Box<CopyIn>>,
    outbox: Outbox,
    statement_deadline: Option<Instant>,
    name_resolution: NameResolution,
    audit: AuditTrail,
}

// The explicit impl saves compile time, like those of `SqlNode`.
#[expect(unsafe_code)]
const _: () = {
    fn _assert_fields_are_send(value: &mut Session) -> impl Send {
        let Session {
            node,
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            prepared_statements: statements,
            portals,
            request_in_progress: active,
            last_completed_simple_statement: finished_statement,
            copy_in,
            outbox,
            statement_deadline: deadline,
            name_resolution,
            audit,
        } = value;
        (
            node,
            gateway,
            catalog,
            backend,
            settings,
            transaction,
            statements,
            portals,
            active,
            finished_statement,
            copy_in,
            outbox,
            deadline,
            name_resolution,
            audit,
        )
    }

    // SAFETY: `_assert_fields_are_send` compiles only if it names every field, and each is `Send`.
    unsafe impl Send for Session {}
};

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
        let gateway = Arc::clone(node.gateway());
        let backend = gateway.enter((startup, role, database), &catalog);
        let transaction = Transaction::new(&gateway, &catalog, &backend);
        let mut session = Session {
            node,
            gateway,
            catalog,
            settings: Settings::default(),
            backend,
            transaction,
            prepared_statements: PreparedStatements::default(),
            portals: Portals::default(),
            request_in_progress: ClientRequestInProgress::Nothing,
            last_completed_simple_statement: None,
            copy_in: None,
            outbox: Outbox::default(),
            statement_deadline: None,
            name_resolution: NameResolution::default(),
            audit: AuditTrail::default(),
        };

        // `statement_timestamp()` and `clock_timestamp()` find their clock in the format settings.
        let clock = host::clock::StatementClock::new(session.gateway.config());
        session.settings.format.clock = Some(Arc::new(clock));
        session.settings_editor().init_settings(startup).map_err(SqlError::fatal)?;
        session.backend.set_application_name(session.settings.show("application_name")?);
        Ok(session)
    }

    /// Returns the next protocol response for what `execute` or `simple` started; `None` after the last one.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot wait")]
    pub fn next(&mut self) -> BoxFuture<'_, SqlResult<Option<Step>>> {
        self.next_unboxed().boxed()
    }

    /// [`Session::next`] without the allocation, for the SQL port. Each crate that awaits it compiles its whole future.
    pub async fn next_unboxed(&mut self) -> SqlResult<Option<Step>> {
        match std::mem::replace(&mut self.request_in_progress, ClientRequestInProgress::Nothing) {
            ClientRequestInProgress::Nothing => Ok(None),
            ClientRequestInProgress::Portal(name, left) => {
                self.next_portal_step(name, left).await.inspect_err(|_| self.copy_in = None)
            }
            ClientRequestInProgress::Batch(batch) => {
                batch.next_step(self).await.inspect_err(|_| self.abort_implicit_transaction())
            }
            ClientRequestInProgress::Simple(queue) => {
                self.next_simple_query_step(queue).boxed().await.inspect_err(|_| {
                    self.copy_in = None;
                    self.abort_implicit_transaction();
                })
            }
        }
    }

    /// Returns what is left of the last completed statement of a Query message: its trees and its plan. Freeing them
    /// takes about 7 % of a new short statement's time, so the caller should drop the result after it has answered the
    /// client.
    pub fn take_finished_statement(&mut self) -> Option<impl Send + use<>> {
        self.last_completed_simple_statement.take()
    }

    /// Makes the session usable after one of its methods has panicked, and returns the statement's error (XX000).
    ///
    /// The statement may have stopped anywhere, so the whole transaction is rolled back, with its savepoints.
    pub fn recover_from_panic(&mut self) -> SqlError {
        let modes = self.transaction.modes().filter(|_| self.transaction.in_block());

        // Forget the interrupted work: its queries, and the settings of the functions that they had entered.
        self.request_in_progress = ClientRequestInProgress::Nothing;
        self.copy_in = None;
        self.transaction.active_queries = Vec::new();
        self.settings.leave_function_frames(0);
        self.portals.close_unheld();
        self.rollback();

        // A transaction block stays failed until the client ends it.
        if let Some(modes) = modes {
            self.transaction.state = transaction::TransactionState::Failed { explicit: true, resumable: None, modes };
        }
        SqlError::internal("internal error: the statement was ended, see the server's log")
    }

    /// Ends whatever the session is doing, and rolls back its transaction.
    pub fn abort(&mut self) {
        self.request_in_progress = ClientRequestInProgress::Nothing;
        self.copy_in = None;
        self.rollback();
    }

    /// Returns the SQL service of the session's node.
    pub fn node(&self) -> &Arc<SqlNode> {
        &self.node
    }

    /// Returns the state that the sessions of this node share.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway
    }

    /// Returns the memory pool and the temporary files of the session's statements.
    pub fn spill_space(&self) -> table::spill::SpillSpace {
        self.transaction.cumulative.spill.clone()
    }

    /// Returns whether a transaction is open and has not failed, be it a block or an implicit one.
    pub fn has_open_transaction(&self) -> bool {
        matches!(self.transaction.state, TransactionState::Open(_))
    }

    /// Returns the transaction status.
    pub fn status(&self) -> TransactionStatus {
        self.transaction.status()
    }

    /// Returns a future that yields a fatal error after the idle timeout: 25P03 in a transaction, 57P05 outside. `None`
    /// if no timeout is set.
    pub fn idle_limit(&self) -> Option<BoxFuture<'static, SqlError>> {
        let (limit, error) = match self.status() {
            TransactionStatus::Idle => (self.settings.parsed.session_timeouts.idle?, SqlError::idle_session()),
            _ => (self.settings.parsed.session_timeouts.idle_in_transaction?, SqlError::idle_in_transaction()),
        };
        Some(self.gateway.config().clock.sleep(limit).map(|()| error).boxed())
    }

    /// Marks the session as waiting for the client, and returns the status for ReadyForQuery.
    pub fn rest(&mut self) -> TransactionStatus {
        let status = self.status();
        let state = match status {
            TransactionStatus::Idle => SessionState::Idle,
            TransactionStatus::InTransaction => SessionState::IdleInTransaction,
            TransactionStatus::Failed => SessionState::IdleInFailedTransaction,
        };

        // The statement has ended: reset its accounting, and show the new state in `pg_stat_activity`.
        thread::note_ready_for_query();
        gateway::running::end();
        self.audit.rest();
        self.settle_memory();
        self.backend.rests(state, self.gateway.now_us());
        status
    }

    /// Returns the part of the session's state that other sessions can access.
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Returns a token with which another task can cancel the running statement or terminate the session.
    pub fn cancel_token(&self) -> CancelToken {
        self.backend.cancel.clone()
    }

    /// Returns the current settings for the client's socket.
    pub fn connection_settings(&self) -> ConnectionSettings {
        self.settings.socket_settings
    }

    /// Returns the encoding of the text that the client sends and receives.
    pub fn client_encoding(&self) -> pg::Encoding {
        self.settings.parsed.client_encoding
    }

    /// Discards the notices of commands, after the first `earlier` ones, that `client_min_messages` hides. A function
    /// or an extension's script may have another level than the client's statement.
    pub(crate) fn discard_hidden_notices(&mut self, earlier: usize) {
        let mut notices = self.outbox.take_notices_after(earlier);
        notices.retain(|notice| self.settings.shows_severity(notice.severity));
        self.outbox.add_notices(notices);
    }

    /// Takes the notices raised since the last call. They must be sent before the next response.
    pub fn take_notices(&mut self) -> Vec<SqlError> {
        let mut notices = self.outbox.take_notices(&self.backend);
        notices.retain(|notice| self.settings.shows_severity(notice.severity));
        notices
    }

    /// Returns the changed settings to send as ParameterStatus messages, and clears that list. The first call returns
    /// all settings that are reported to clients.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        let changes = self.outbox.take_parameter_changes();
        if let Some((_, name)) = changes.iter().rfind(|(setting, _)| setting == "application_name") {
            self.backend.set_application_name(name);
        }
        changes
    }

    /// Ends the session: rolls back any open transaction, and drops the session's temporary objects. Merely dropping
    /// the `Session` rolls back too, but leaves the temporary objects.
    pub fn close(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.request_in_progress = ClientRequestInProgress::Nothing;
            self.copy_in = None;
            self.portals.clear();
            self.rollback();

            // A DROP could reach the permanent object that shares an oid. The local objects need none.
            if self.check_temporary_oids().is_err() {
                self.name_resolution.temporary_layer = Default::default();
            }

            // The cleanup has a time limit of its own, instead of the client's timeouts.
            self.backend.cancel.begin_closing();
            self.settings.parsed.lock_timeout = None;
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
            self.transaction.cumulative.counters.count_event(Counter::Deadlocks);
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
        self.transaction.cumulative.counters.count_event(counter);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.rollback();
        // Release the table locks and the advisory locks, and remove the session from the gateway's list.
        self.transaction.tables.end(None);
        self.backend.advisory.end();
        self.leave_gateway();
    }
}
