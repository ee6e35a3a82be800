//! Retries a multi-statement Query message outside of a transaction block. Its statements form one transaction. After a
//! serialization failure (40001) they run again, provided that no result has been sent to the client yet.
//!
//! ```text
//!   statements ─► results, buffered ──► commit ─► sent to the client
//!        ▲            │ buffer full: the results are sent, and no retry is possible after that
//!        └── 40001 ───┘
//! ```

use std::collections::VecDeque;

use catalog::error::SqlResult;
use futures::future::BoxFuture;
use syntax::Command;

use super::request::{Batch, BatchRetryStage, ClientRequestInProgress, SimpleQueryState, SimpleStatement};
use crate::session::{
    Session, Step,
    state::Undo,
    transaction::retry::{MAX_STATEMENT_RETRIES, RETRY_BACKOFF},
    utility::ClassifiedStatement,
};

/// Maximum number of protocol responses held back so that a multi-statement Query can be retried. More would delay the
/// client too much.
const MAX_BUFFERED_STEPS: usize = 1000;
/// Maximum number of result rows that are buffered, unsent, so that a multi-statement Query can be retried.
const MAX_BUFFERED_ROWS: usize = 10_000;
/// Maximum bytes of those rows, which may have long values.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

/// More bytes than these are buffered only while the pool for operators has room.
const UNRESERVED_BYTES: usize = 64 << 10;

impl Batch {
    /// Creates a batch that can be retried as a whole, if there are at least two statements and all are queries or DML.
    /// Otherwise gives `queue` back as `Err`, to be run without such retries.
    pub(crate) fn new(
        queue: Box<SimpleQueryState>,
        statements: Vec<SimpleStatement>,
    ) -> Result<Box<Self>, Box<SimpleQueryState>> {
        let is_query_or_dml = |statement: &SimpleStatement| match &statement.parsed_statement {
            ClassifiedStatement::Command(Command::Rows(Some(parsed))) => {
                parsed.kind() == pg::Kind::Rows && !parsed.is_call()
            }
            other => matches!(other, ClassifiedStatement::Command(Command::Sql(..))),
        };
        if statements.len() < 2 || !statements.iter().all(is_query_or_dml) {
            return Err(queue);
        }

        Ok(Box::new(Batch {
            statements_for_retry: statements,
            current_attempt_queue: Some(queue),
            buffered_response_steps: VecDeque::new(),
            buffered_row_count: 0,
            buffered_bytes: 0,
            reservation: None,
            retry_count: 0,
            retry_stage: BatchRetryStage::Buffering,
        }))
    }

    /// Holds a response back. A full buffer ends the stage in which a retry is possible.
    fn buffer_response(&mut self, step: Step, session: &Session) {
        if let Step::Rows(batch) = &step {
            self.buffered_row_count += batch.len();
            self.buffered_bytes += batch.bytes();
        }
        self.buffered_response_steps.push_back(step);
        let is_full = self.buffered_response_steps.len() >= MAX_BUFFERED_STEPS
            || self.buffered_row_count >= MAX_BUFFERED_ROWS
            || self.buffered_bytes >= MAX_BUFFERED_BYTES
            || (self.buffered_bytes > UNRESERVED_BYTES && !self.reserve(session));
        if is_full {
            self.retry_stage = BatchRetryStage::Sending;
        }
    }

    /// Reserves the buffered bytes. Returns false if the pool has no room for them.
    fn reserve(&mut self, session: &Session) -> bool {
        self.reservation.get_or_insert_with(|| session.spill_space().reservation()).try_resize(self.buffered_bytes)
    }

    /// Discards the buffered results and restarts from the first statement.
    fn rewind_to_first_statement(&mut self) {
        self.buffered_response_steps.clear();
        self.buffered_row_count = 0;
        self.buffered_bytes = 0;
        self.retry_count += 1;
        self.current_attempt_queue =
            Some(Box::new(SimpleQueryState::from_statements(self.statements_for_retry.clone())));
    }

    /// Returns the next protocol response of the message; `None` after the last one.
    pub(crate) fn next_step(mut self: Box<Self>, session: &mut Session) -> BoxFuture<'_, SqlResult<Option<Step>>> {
        Box::pin(async move {
            // Run ahead of the client, and buffer the responses while a retry is possible.
            let mark = session.mark(Undo::Retry);
            while matches!(self.retry_stage, BatchRetryStage::Buffering) {
                let Some(queue) = self.current_attempt_queue.take() else { return Ok(None) };
                match session.next_simple_query_step(queue).await {
                    Ok(Some(step)) => {
                        // `next_simple_query_step` leaves the rest of the queue in the session. Take it back.
                        if let ClientRequestInProgress::Simple(queue) =
                            std::mem::replace(&mut session.request_in_progress, ClientRequestInProgress::Nothing)
                        {
                            self.current_attempt_queue = Some(queue);
                        }
                        self.buffer_response(step, session);
                    }
                    Ok(None) => self.retry_stage = BatchRetryStage::Ended(Ok(())),
                    Err(error) if session.statement.may_retry(&error) && self.retry_count < MAX_STATEMENT_RETRIES => {
                        session.gateway.count_retry();
                        session.abort_implicit_transaction();
                        session.roll_back_for_retry(&mark);

                        match session.guard().sleep(RETRY_BACKOFF.pause_after(self.retry_count)).await {
                            Ok(()) => self.rewind_to_first_statement(),
                            Err(error) => self.retry_stage = BatchRetryStage::Ended(Err(error)),
                        }
                    }
                    Err(error) => self.retry_stage = BatchRetryStage::Ended(Err(error)),
                }
            }

            // Send the buffered responses, and then the outcome or the remaining statements' responses.
            match (self.buffered_response_steps.pop_front(), &mut self.retry_stage) {
                (Some(step), _) => {
                    session.request_in_progress = ClientRequestInProgress::Batch(self);
                    Ok(Some(step))
                }
                (None, BatchRetryStage::Ended(end)) => std::mem::replace(end, Ok(())).map(|()| None),
                (None, _) => match self.current_attempt_queue {
                    Some(queue) => session.next_simple_query_step(queue).await,
                    None => Ok(None),
                },
            }
        })
    }
}
