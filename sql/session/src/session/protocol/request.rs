//! How far a session has come with its client's message.

use std::collections::VecDeque;

use catalog::error::{SqlError, SqlResult};
use table::spill::Reservation;

use super::step::Step;
use crate::session::{
    state::{Portal, Portals},
    utility::ClassifiedStatement,
};

/// The work that [`crate::Session::next`] continues.
pub(crate) enum ClientRequestInProgress {
    Nothing,
    /// A portal of the extended protocol, and the remaining row limit of its Execute.
    Portal(String, Option<u64>),
    /// The statements of a Query message.
    Simple(Box<SimpleQueryState>),
    /// A multi-statement Query message whose results are held back, so that it can be retried as a whole.
    Batch(Box<Batch>),
}

impl ClientRequestInProgress {
    /// Returns the portal whose responses the client gets. `None` for a batch, which holds them back.
    pub(super) fn running_portal<'a>(&'a mut self, portals: &'a mut Portals) -> Option<&'a mut Portal> {
        match self {
            Self::Portal(name, _) => portals.get_mut(name),
            Self::Simple(queue) => queue.current_portal.as_mut(),
            Self::Nothing | Self::Batch(_) => None,
        }
    }
}

/// The execution state of a Query message.
pub struct SimpleQueryState {
    /// Statements that have not started.
    pub(super) pending_statements: VecDeque<SimpleStatement>,
    /// Whether the message has only one statement. Outside of a transaction, that is a transaction of its own.
    pub(super) has_one_statement: bool,
    pub(super) current_portal: Option<Portal>,
    /// Whether the RowDescription of the running statement has been sent.
    pub(super) has_sent_row_description: bool,
    /// The number of statements started so far.
    pub(super) started_statement_count: usize,
    /// A statement's error that is held back until the client has been sent the statement's RowDescription.
    pub(super) deferred_error: Option<SqlError>,
}

/// One statement of a Query message.
#[derive(Clone)]
pub(crate) struct SimpleStatement {
    pub(super) sql: String,
    pub(crate) parsed_statement: ClassifiedStatement,
    /// The number of characters before the statement in its message, for error positions.
    pub(super) char_offset: u32,
}

impl SimpleQueryState {
    /// Creates the queue of a Query message's statements, none of which has started.
    pub(crate) fn from_statements(statements: impl IntoIterator<Item = SimpleStatement>) -> Self {
        let unstarted: VecDeque<SimpleStatement> = statements.into_iter().collect();
        SimpleQueryState {
            has_one_statement: unstarted.len() == 1,
            pending_statements: unstarted,
            current_portal: None,
            has_sent_row_description: false,
            started_statement_count: 0,
            deferred_error: None,
        }
    }
}

/// The statements of a Query message, and their results, which are held back so that a retry is possible.
pub struct Batch {
    pub(super) statements_for_retry: Vec<SimpleStatement>,
    pub(super) current_attempt_queue: Option<Box<SimpleQueryState>>,
    pub(super) buffered_response_steps: VecDeque<Step>,
    pub(super) buffered_row_count: usize,
    pub(super) buffered_bytes: usize,
    /// The share of the operators' memory that those rows take, once they are many.
    pub(super) reservation: Option<Reservation>,
    pub(super) retry_count: u32,
    pub(super) retry_stage: BatchRetryStage,
}

pub(super) enum BatchRetryStage {
    /// Results are buffered and none has been sent, so the statements can still be retried.
    Buffering,
    /// The buffer has filled up, so results are being sent to the client and the statements cannot be retried.
    Sending,
    /// The statements have ended: the buffered results are sent, followed by this outcome.
    Ended(SqlResult<()>),
}
