//! What the caller of a session asks between its messages: the next response, the status, and notices.

use catalog::error::{SqlError, SqlResult};
use futures::{FutureExt, future::BoxFuture};
use gateway::{cancel::CancelToken, thread};
use proto::wire::SessionState;

use super::{request::ClientRequestInProgress, step::Step};
use crate::session::{
    Session,
    settings::connection_settings::ConnectionSettings,
    state::{TransactionState, TransactionStatus},
};

impl Session {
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
        self.finished.take()
    }

    /// Returns the memory pool and the temporary files of the session's statements.
    pub fn spill_space(&self) -> table::spill::SpillSpace {
        self.state.transaction.spill.clone()
    }

    /// Returns whether a transaction is open and has not failed, be it a block or an implicit one.
    pub fn has_open_transaction(&self) -> bool {
        matches!(self.state.transaction.state, TransactionState::Open(_))
    }

    /// Returns the transaction status.
    pub fn status(&self) -> TransactionStatus {
        self.state.transaction.status()
    }

    /// Returns a future that yields a fatal error after the idle timeout: 25P03 in a transaction, 57P05 outside. `None`
    /// if no timeout is set.
    pub fn idle_limit(&self) -> Option<BoxFuture<'static, SqlError>> {
        let (limit, error) = match self.status() {
            TransactionStatus::Idle => (self.state.settings.parsed.session_timeouts.idle?, SqlError::idle_session()),
            _ => (self.state.settings.parsed.session_timeouts.idle_in_transaction?, SqlError::idle_in_transaction()),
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
        self.state.audit.rest();
        self.settle_memory();
        self.report_wasteful_scans();
        self.backend.rests(state, self.gateway.now_us());
        status
    }

    /// Returns a token with which another task can cancel the running statement or terminate the session.
    pub fn cancel_token(&self) -> CancelToken {
        self.backend.cancel.clone()
    }

    /// Returns the current settings for the client's socket.
    pub fn connection_settings(&self) -> ConnectionSettings {
        self.state.settings.socket_settings
    }

    /// Returns the encoding of the text that the client sends and receives.
    pub fn client_encoding(&self) -> pg::Encoding {
        self.state.settings.parsed.client_encoding
    }

    /// Discards the notices of commands, after the first `earlier` ones, that `client_min_messages` hides. A function
    /// or an extension's script may have another level than the client's statement.
    pub(crate) fn discard_hidden_notices(&mut self, earlier: usize) {
        let mut notices = self.outbox.take_notices_after(earlier);
        notices.retain(|notice| self.state.settings.shows_severity(notice.severity));
        self.outbox.notices.extend(notices);
    }

    /// Takes the notices raised since the last call. They must be sent before the next response.
    pub fn take_notices(&mut self) -> Vec<SqlError> {
        let mut notices = self.outbox.take_notices(&self.backend);
        notices.retain(|notice| self.state.settings.shows_severity(notice.severity));
        notices
    }

    /// Returns the changed settings to send as ParameterStatus messages, and clears that list. The first call returns
    /// all settings that are reported to clients.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        let changes = std::mem::take(&mut self.outbox.parameter_changes);
        if let Some((_, name)) = changes.iter().rfind(|(setting, _)| setting == "application_name") {
            self.backend.set_application_name(name);
        }
        changes
    }
}
