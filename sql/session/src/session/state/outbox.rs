//! The messages that wait for a session's next response: notices and changed settings.

use catalog::error::SqlError;
use gateway::backend::Backend;

/// The NoticeResponse and ParameterStatus messages that the client has not been sent yet.
///
/// It has the notices of commands. Those of functions wait in the [`Backend`], and are sent after them.
#[derive(Default)]
pub(crate) struct Outbox {
    notices: Vec<SqlError>,
    parameter_statuses: Vec<(String, String)>,
}

impl Outbox {
    pub fn add_notice(&mut self, notice: SqlError) {
        self.notices.push(notice);
    }

    pub fn add_notices(&mut self, notices: impl IntoIterator<Item = SqlError>) {
        self.notices.extend(notices);
    }

    pub fn notice_count(&self) -> usize {
        self.notices.len()
    }

    pub fn truncate_notices(&mut self, count: usize) {
        self.notices.truncate(count);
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

    /// Queues the names and new values of settings.
    pub fn add_parameter_changes(&mut self, changes: Vec<(String, String)>) {
        self.parameter_statuses.extend(changes);
    }

    pub fn parameter_change_count(&self) -> usize {
        self.parameter_statuses.len()
    }

    pub fn truncate_parameter_changes(&mut self, count: usize) {
        self.parameter_statuses.truncate(count);
    }

    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        std::mem::take(&mut self.parameter_statuses)
    }
}
