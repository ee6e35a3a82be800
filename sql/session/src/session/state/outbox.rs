//! The messages that wait for a session's next response: notices and changed settings.

use catalog::error::{Severity, SqlError, SqlState};
use gateway::backend::Backend;

/// The NoticeResponse and ParameterStatus messages that the client has not been sent yet.
///
/// It has the notices of commands. Those of functions wait in the [`Backend`], and are sent after them.
#[derive(Default)]
pub(crate) struct Outbox {
    pub notices: Vec<SqlError>,
    /// The names and new values of settings.
    pub parameter_changes: Vec<(String, String)>,
}

impl Outbox {
    /// Adds a WARNING.
    pub fn warn(&mut self, state: SqlState, message: impl Into<String>) {
        self.notices.push(SqlError::notice(Severity::Warning, state, message));
    }

    /// Adds a NOTICE that reports no problem.
    pub fn inform(&mut self, message: impl Into<String>) {
        self.notices.push(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message));
    }

    /// Removes and returns the notices that follow the first `earlier` ones.
    pub fn take_notices_after(&mut self, earlier: usize) -> Vec<SqlError> {
        self.notices.split_off(earlier.min(self.notices.len()))
    }

    /// Removes and returns all notices, followed by those that functions have raised.
    pub fn take_notices(&mut self, backend: &Backend) -> Vec<SqlError> {
        let mut notices = std::mem::take(&mut self.notices);
        notices.extend(backend.take_notices());
        notices
    }

    /// Moves the notices of a command, which follow the first `earlier` ones, behind those that functions have raised.
    pub fn order_notices(&mut self, earlier: usize, backend: &Backend) {
        for notice in self.take_notices_after(earlier) {
            backend.notice(notice);
        }
    }

    /// Removes one copy of each notice in `sent` from those that follow the first `earlier` ones.
    pub fn drop_repeated_notices(&mut self, earlier: usize, sent: &[SqlError]) {
        for sent in sent {
            if let Some(index) = self.notices.iter().skip(earlier).position(|notice| notice == sent) {
                self.notices.remove(earlier + index);
            }
        }
    }
}
