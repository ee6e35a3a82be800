//! The simple query protocol: runs the statements of a Query message, each in its own portal.

use std::{collections::VecDeque, sync::Arc};

use catalog::error::SqlResult;
use gateway::{backend::Backend, thread::yield_now};
use syntax::{Command, check_no_parameters, split};

use super::request::{Batch, ClientRequestInProgress, SimpleQueryState, SimpleStatement};
use crate::session::{
    Session, Step,
    state::{Portal, PortalState, PreparedStatement, TransactionState},
    utility::{ClassifiedStatement, UtilityStatement, parse_and_classify},
};

/// After this many statements of one message the session yields to other tasks, since statements may finish without
/// ever waiting.
const STATEMENTS_PER_YIELD: usize = 64;

/// A statement without the blanks around it and the semicolons at its end.
pub(super) fn trim_statement(sql: &str) -> &str {
    sql.trim_ascii_start().trim_end_matches(|letter: char| letter == ';' || letter.is_ascii_whitespace())
}

impl Session {
    /// Handles a Query message. The caller then calls [`Session::next`] until it returns `None`. After an error the
    /// remaining statements are skipped.
    pub async fn simple(&mut self, sql: &str) -> SqlResult<()> {
        let sql = &*self.accept_text(sql)?;
        self.begin_statement(sql)?;
        self.await_database_unless(|session| session.is_rollback_text(sql)).await?;
        // As in PostgreSQL, a Query message closes the unnamed portal.
        self.state.portals.remove("");

        // A text that matches a cached plan needs no parsing.
        if let Some(portal) = self.preparer().portal_from_plan_cache(sql) {
            let queue = SimpleQueryState {
                pending_statements: VecDeque::new(),
                has_one_statement: true,
                current_portal: Some(portal),
                has_sent_row_description: false,
                started_statement_count: 0,
                deferred_error: None,
            };
            self.request_in_progress = ClientRequestInProgress::Simple(Box::new(queue));
            return Ok(());
        }

        let queue = parse_query_message(&self.backend, sql);
        if queue.is_err() {
            self.state.transaction.message_us = None;
            self.abort_after_error(false);
        }
        let queue = Box::new(queue?);

        // Only a message that begins its own transaction can be retried as a whole.
        let is_idle = matches!(self.state.transaction.state, TransactionState::Idle);
        let statements = if is_idle && !queue.has_one_statement {
            queue.pending_statements.iter().cloned().collect()
        } else {
            Vec::new()
        };
        self.request_in_progress = match Batch::new(queue, statements) {
            Ok(batch) => ClientRequestInProgress::Batch(batch),
            Err(queue) => ClientRequestInProgress::Simple(queue),
        };
        Ok(())
    }

    /// Returns the next response to a Query message, and leaves the rest of `queue` as the session's active work.
    pub(crate) async fn next_simple_query_step(&mut self, mut queue: Box<SimpleQueryState>) -> SqlResult<Option<Step>> {
        if let Some(error) = queue.deferred_error.take() {
            return Err(error);
        }

        loop {
            // A COPY FROM that has just started first asks the client for its data.
            if let Some(copy) = &mut self.copy_in
                && let Some(step) = copy.take_copy_response()
            {
                self.request_in_progress = ClientRequestInProgress::Simple(queue);
                return Ok(Some(step));
            }

            let Some(mut portal) = queue.current_portal.take() else {
                if !self.plan_next_statement(&mut queue).await? {
                    return Ok(None);
                }
                continue;
            };

            if matches!(portal.progress, PortalState::New) {
                self.log().log_statement(&portal);
                self.state.audit.begin_statement();
                let running = match self.start_portal(&mut portal, queue.has_one_statement).await {
                    // As in PostgreSQL, a query that fails while computing rows sends its RowDescription first.
                    Err(error)
                        if portal.is_streaming
                            && let Some(fields) = portal.result_fields() =>
                    {
                        queue.deferred_error = Some(error);
                        self.request_in_progress = ClientRequestInProgress::Simple(queue);
                        return Ok(Some(Step::Fields(fields)));
                    }
                    started => started?,
                };
                portal.progress = PortalState::Running(Box::new(running));
                queue.has_sent_row_description = false;
                queue.current_portal = Some(portal);
                continue;
            }

            // A statement's RowDescription precedes its rows.
            if !queue.has_sent_row_description {
                queue.has_sent_row_description = true;
                if let Some(fields) = portal.result_fields() {
                    queue.current_portal = Some(portal);
                    self.request_in_progress = ClientRequestInProgress::Simple(queue);
                    return Ok(Some(Step::Fields(fields)));
                }
            }

            let step = self.advance_portal(&mut portal, &mut None).await?;
            match step {
                Some(Step::Done(_) | Step::Empty) => self.finished = Some(Arc::clone(&portal.prepared)),
                _ => queue.current_portal = Some(portal),
            }
            self.request_in_progress = ClientRequestInProgress::Simple(queue);
            return Ok(step);
        }
    }

    /// Plans the message's next statement. If none is left, commits the implicit transaction and returns `false`.
    async fn plan_next_statement(&mut self, queue: &mut SimpleQueryState) -> SqlResult<bool> {
        let Some(SimpleStatement { sql, parsed_statement: classified, char_offset }) =
            queue.pending_statements.pop_front()
        else {
            if !self.state.transaction.in_block() {
                self.persist_holdable_cursors().await?;
                self.commit().await?;
            }
            return Ok(false);
        };

        queue.started_statement_count += 1;
        if queue.started_statement_count.is_multiple_of(STATEMENTS_PER_YIELD) {
            yield_now().await;
        }

        // An earlier statement may have waited for a schema change that is too large to arrive with its version.
        if queue.started_statement_count > 1 {
            self.await_database().await?;
        }

        // PREPARE and function definitions may contain `$n`, which get their values later.
        let has_own_parameters = match &classified {
            ClassifiedStatement::Command(Command::Explain(explain)) => explain.is_generic,
            ClassifiedStatement::Command(command) => matches!(command, Command::Prepare(_) | Command::Define(_)),
            ClassifiedStatement::Utility(statement) => matches!(**statement, UtilityStatement::SetFromCurrent(_)),
        };
        let checked = if has_own_parameters { Ok(()) } else { check_no_parameters(&sql) };
        let planned = checked.and_then(|()| self.preparer().prepare_parsed_statement(sql, classified, Vec::new()));

        let prepared = match planned {
            Ok(prepared) => Arc::new(PreparedStatement { simple: true, message_offset: char_offset, ..prepared }),
            Err(error) => {
                self.abort_after_error(queue.has_one_statement);
                return Err(error.shifted(char_offset));
            }
        };
        self.preparer().queue_analysis_notices(&prepared, char_offset);

        // Offer the plan to the node's cache, so that later messages that differ only in literals skip parsing.
        if let Some(analysis) = prepared.analysis.as_ref().filter(|_| queue.has_one_statement) {
            let sql = trim_statement(&prepared.sql);
            let planner = &self.node.planner;
            let scope = self.state.settings.plan_cache_lookup_context(&analysis.catalog);
            planner.offer_simple(sql, &prepared.command, &prepared.plan, analysis, scope);
        }

        let formats = self.state.portals.simple_formats(&prepared.command);
        queue.current_portal = Some(Portal { formats, ..Portal::new(prepared, Vec::new()) });
        Ok(true)
    }

    /// Rolls back the implicit transaction after an error in a Query message.
    pub(crate) fn abort_implicit_transaction(&mut self) {
        if !self.state.transaction.in_block() {
            self.state.portals.close_unheld();
            self.rollback();
        }
    }
}

/// Splits a Query message into statements and parses all of them, so that a syntax error keeps any from running.
fn parse_query_message(backend: &Backend, sql: &str) -> SqlResult<SimpleQueryState> {
    let texts = split(sql);
    let mut unstarted = VecDeque::with_capacity(texts.len());
    let mut previous_begin = 0;
    let mut characters = 0;
    for text in &texts {
        // Error positions count from the start of the whole message.
        let begin = text.as_ptr() as usize - sql.as_ptr() as usize;
        characters += sql[previous_begin..begin].chars().count();
        previous_begin = begin;
        let char_offset = u32::try_from(characters).unwrap_or(0);

        let classified = parse_and_classify(text, &backend.database.name).map_err(|error| {
            // The parser has not seen the semicolon, so an error at the end of the input must name it instead.
            let has_semicolon = sql[begin + text.len()..].starts_with(';');
            let error = if has_semicolon { error.before_semicolon(text) } else { error };
            error.shifted(char_offset)
        })?;
        unstarted.push_back(SimpleStatement { sql: (*text).to_owned(), parsed_statement: classified, char_offset });
    }

    // An empty message is answered with EmptyQueryResponse.
    if unstarted.is_empty() {
        unstarted.push_back(SimpleStatement {
            sql: String::new(),
            parsed_statement: ClassifiedStatement::Command(Command::Empty),
            char_offset: 0,
        });
    }
    Ok(SimpleQueryState::from_statements(unstarted))
}
