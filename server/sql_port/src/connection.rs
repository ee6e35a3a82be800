//! A connection's message loop after startup: passes client messages to the session, and sends its results.
//!
//! ```text
//!            ┌────────────── Query ── steps ── error? ───────────────▶ ReadyForQuery ┐
//!  message ──┤                                                                       ├─▶ message
//!            ├─ Parse Bind Describe Execute Close Flush ── error? ─▶ skip to Sync    │
//!            └────────────── Sync ──────────────────────────────────▶ ReadyForQuery ┘
//! ```

mod copy_in;
mod replication;

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, atomic::Ordering},
};

use catalog::{
    error::{SqlError, SqlState},
    types::Format,
};
use futures::{FutureExt, future::OptionFuture};
use pgwire::messages::{
    PgWireFrontendMessage,
    copy::CopyDone,
    data::NoData,
    extendedquery::{Bind, BindComplete, CloseComplete, ParseComplete, PortalSuspended, TARGET_TYPE_BYTE_STATEMENT},
    response::EmptyQueryResponse,
};
use session::{Session, Step, TransactionStatus};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    time::Instant,
};
use tracing::{Instrument, Span};

use super::{
    backlog,
    guard::{BadFrame, Frame, MalformedMessage},
    keepalive::Keepalive,
    listener::{Counters, Phase, overdue_error},
    long_message::SkippedMessage,
    startup::fatal,
    wire::{Forfeit, MessageStream, WireError},
};
use crate::{
    relay::departure::{Mobility, Occasion},
    trace,
};

/// The message loop of one SQL connection: the client's socket, its session, and the protocol state.
pub struct Connection<'a, S> {
    stream: &'a mut MessageStream<S>,
    session: Session,
    keepalive: Keepalive,
    phase: watch::Receiver<Phase>,
    /// Whether an extended-protocol message has failed, so that messages are skipped until Sync.
    ignore_till_sync: bool,
    /// Whether the last message sent was ReadyForQuery.
    at_rest: bool,
    /// Whether the client has only prepared, described and closed statements since. asyncpg then sends no Sync.
    has_only_prepared: bool,
    counters: &'a Counters,
    /// `None` if the client is connected to this node itself, so that the session cannot move.
    mobility: Option<Mobility<'a>>,
}

/// The ways in which handling a message can fail.
enum MessageError {
    /// Handling the message raised a SQL error. The session continues unless the error is FATAL.
    Statement(SqlError),
    /// The socket failed, or the client sent something that ends the connection.
    Wire(WireError),
    /// The client sent Terminate.
    Terminate,
    /// The client closed the connection without Terminate.
    Disconnection,
    /// The session goes on at another node.
    Moved,
}

impl From<SqlError> for MessageError {
    fn from(error: SqlError) -> Self {
        MessageError::Statement(error)
    }
}
impl From<WireError> for MessageError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Unread(error) => MessageError::Statement(error),
            error => MessageError::Wire(error),
        }
    }
}
impl From<std::io::Error> for MessageError {
    fn from(error: std::io::Error) -> Self {
        MessageError::Wire(error.into())
    }
}
impl From<MalformedMessage> for MessageError {
    fn from(error: MalformedMessage) -> Self {
        MessageError::Statement(match error {
            MalformedMessage::Body(_) => SqlError::new(SqlState::PROTOCOL_VIOLATION, error.to_string()),
            MalformedMessage::NotUtf8(_) => SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, error.to_string()),
        })
    }
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Connection<'a, S> {
    /// Creates the message loop for a session that has completed startup.
    pub fn new(
        wire: &'a mut MessageStream<S>,
        session: Session,
        keepalive: Keepalive,
        phase: watch::Receiver<Phase>,
        counters: &'a Counters,
    ) -> Self {
        wire.charge_to(session.backend().resources.memory_charge());
        Connection {
            stream: wire,
            session,
            keepalive,
            phase,
            ignore_till_sync: false,
            at_rest: false,
            has_only_prepared: true,
            counters,
            mobility: None,
        }
    }

    /// Lets the session move to other nodes. If it `has_moved` here, its client has had ReadyForQuery already.
    pub fn with_mobility(mut self, mobility: Mobility<'a>, has_moved: bool) -> Self {
        self.mobility = Some(mobility);
        self.at_rest = has_moved;
        self
    }

    /// Handles messages until the client leaves, the connection breaks or the node shuts down. If an error ends the
    /// connection, it is written to the output buffer, and the caller must flush it.
    pub async fn run(mut self) {
        if self.at_rest {
            self.session.rest();
        } else {
            self.write_ready_for_query();
        }
        let end = loop {
            if let Err(end) = self.handle_message().await {
                break end;
            }
        };

        let report = match &end {
            MessageError::Moved => {
                // The client waits for the signal. If the entry does not get it, the session ends on both nodes.
                let _ = self.stream.flush().now_or_never();
                return self.session.finish_migration().await;
            }
            MessageError::Terminate | MessageError::Disconnection => None,
            MessageError::Statement(error) => Some(error.clone()),
            MessageError::Wire(error) => fatal(error),
        };
        if !matches!(end, MessageError::Terminate) {
            self.session.count_abnormal_end(report.as_ref());
        }
        if let Some(report) = report {
            self.log_failure_to_move(&report);
            self.stream.say().report(&report);
        }

        self.session.close().await;
    }

    /// Tells the operator of a session with an entry that a stop has ended, because its client had expected a move.
    fn log_failure_to_move(&self, error: &SqlError) {
        let is_stopping = *self.phase.borrow() >= Phase::Draining;
        if is_stopping && self.mobility.is_some() && error.sqlstate == SqlState::ADMIN_SHUTDOWN {
            let backend = self.session.backend();
            tracing::warn!(
                pid = backend.pid,
                user = backend.user,
                database = backend.database.name,
                client = backend.client_address(),
                detail = error.detail,
                "a session has not moved, and is ended"
            );
        }
    }

    /// Handles one message. An error ends the connection.
    async fn handle_message(&mut self) -> Result<(), MessageError> {
        // Yield now and then, because a pipelining client never makes this task wait.
        tokio::task::consume_budget().await;
        let frame = match self.next_message().await {
            Err(MessageError::Wire(WireError::Skipped(message))) => {
                return Box::pin(self.handle_skipped_message(message)).await;
            }
            frame => frame?,
        };
        // Check for pg_terminate_backend here, because a blocking read does not notice it.
        self.session.cancel_token().check_terminated()?;

        let kind = frame.kind();
        let is_extended = frame.is_extended();
        self.has_only_prepared &= matches!(kind, b'P' | b'D' | b'C' | b'H');
        if kind == b'F' && !self.ignore_till_sync {
            return Box::pin(self.handle_function_call(frame)).await;
        }
        if self.ignore_till_sync && !matches!(kind, b'S' | b'X') {
            return Ok(());
        }

        let outcome = match self.check_message_type(kind).and_then(|()| self.decode(frame)) {
            Ok(message) => {
                let outcome = AssertUnwindSafe(pin!(self.dispatch(message))).catch_unwind().await;
                outcome.unwrap_or_else(|panic| Err(panic_to_error(&mut self.session, &*panic).into()))
            }
            Err(malformed) => Err(malformed),
        };
        self.stream.release_statement();
        match outcome {
            Err(MessageError::Statement(error)) => {
                self.session.fail_message(is_extended);
                Box::pin(self.session.await_lock_release()).await;
                self.handle_statement_error(is_extended, error)?;
            }
            Err(end) => return Err(end),
            Ok(()) => {}
        }

        if matches!(kind, b'Q' | b'S') {
            self.write_ready_for_query();
        }
        Ok(self.stream.relieve().await?)
    }

    /// Answers a message that did not fit into memory with 53200, as if its statement had failed.
    async fn handle_skipped_message(&mut self, message: SkippedMessage) -> Result<(), MessageError> {
        // Outside of a COPY, CopyData belongs to one that has already failed.
        if self.ignore_till_sync || message.kind == b'd' {
            return Ok(());
        }

        let is_extended = matches!(message.kind, b'P' | b'B');
        self.session.fail_message(is_extended);
        self.session.await_lock_release().await;
        self.handle_statement_error(is_extended, message.into())?;
        if !is_extended {
            self.write_ready_for_query();
        }
        Ok(())
    }

    /// Fails with 08P01 if this is a replication connection, and takes no messages of this type.
    fn check_message_type(&self, kind: u8) -> Result<(), MessageError> {
        if self.session.backend().is_walsender() { Ok(replication::check_message(kind)?) } else { Ok(()) }
    }

    fn decode(&self, frame: Frame) -> Result<PgWireFrontendMessage, MessageError> {
        let encoding = self.session.client_encoding();
        Ok(frame.try_map(|message| crate::recode::from_client(message, encoding))?.decode()?)
    }

    async fn next_message(&mut self) -> Result<Frame, MessageError> {
        let at_rest = std::mem::take(&mut self.at_rest);
        let mut finished_statement = self.session.take_finished_statement();
        let may_move = self.may_move();
        if may_move
            && at_rest
            && let Some(occasion) = self.mobility.as_mut().and_then(|mobility| mobility.occasion(&self.session))
        {
            Box::pin(self.try_move(occasion)).await?;
        }
        if let Some(frame) = self.stream.buffered()? {
            return Ok(frame);
        }

        let outside_transaction = self.session.status() == TransactionStatus::Idle;
        let cancel = self.session.cancel_token();
        // A session that may move is drained only after it has tried.
        let may_drain = outside_transaction && !may_move;
        let is_over = |phase: &Phase| *phase == Phase::Closing || (*phase == Phase::Draining && may_drain);
        // Check for a shutdown before waiting. If the session has its own thread, the socket read blocks that thread,
        // so the `select!` below might never notice the shutdown.
        let stop_error =
            if outside_transaction && self.mobility.is_none() { SqlError::terminated } else { overdue_error };
        if gateway::thread::is_dedicated() && is_over(&self.phase.borrow()) {
            return Err(MessageError::Statement(stop_error()));
        }

        let backend = Arc::clone(self.session.backend());
        let limit = self.session.idle_limit().filter(|_| at_rest);
        let mut idle = limit.unwrap_or_else(|| std::future::pending().boxed());
        loop {
            let message = async {
                // The last statement is freed while the client reads its result.
                if let Some(_statement) = finished_statement.take() {
                    self.stream.flush().await?;
                }
                self.stream.message().await
            };
            let occasion = tokio::select! {
                biased;
                message = message => return message?.ok_or(MessageError::Disconnection),
                _ = self.phase.wait_for(is_over) => return Err(MessageError::Statement(stop_error())),
                error = cancel.terminated() => return Err(MessageError::Statement(error)),
                () = backend.told(), if outside_transaction && !self.ignore_till_sync => None,
                error = &mut idle => return Err(MessageError::Statement(error)),
                Some(occasion) = OptionFuture::from(self.mobility.as_mut().map(Mobility::next_occasion)), if may_move => {
                    Some(occasion)
                }
            };

            if let Some(occasion) = occasion {
                Box::pin(self.try_move(occasion)).await?;
            }
            self.write_notifications();
            self.stream.flush().await?;
        }
    }

    /// Returns whether the session has an entry, and is between two transactions.
    fn may_move(&self) -> bool {
        self.mobility.is_some()
            && self.has_only_prepared
            && !self.ignore_till_sync
            && self.session.status() == TransactionStatus::Idle
    }

    /// Tries to move the session to another node. Fails with [`MessageError::Moved`] if it has moved.
    async fn try_move(&mut self, occasion: Occasion<'a>) -> Result<(), MessageError> {
        self.write_notices();
        let Some(mobility) = &mut self.mobility else { return Ok(()) };
        if mobility.try_move(occasion, &mut self.session, self.stream).await? {
            return Err(MessageError::Moved);
        }
        // The entry forwards nothing until it has heard that the session stays.
        Ok(self.stream.flush().await?)
    }

    /// Writes the pending LISTEN notifications. Call it only outside a transaction.
    fn write_notifications(&mut self) {
        for notification in self.session.backend().take_notifications() {
            match self.stream.encoding.encode(notification.payload.as_bytes()) {
                Ok(_) => self.stream.say().notification(notification.pid, &notification.channel, &notification.payload),
                Err(error) => {
                    self.stream.say().report(&SqlError::from(error).with_severity(catalog::error::Severity::Warning))
                }
            }
        }
    }

    fn handle_statement_error(&mut self, is_extended: bool, error: SqlError) -> Result<(), MessageError> {
        if error.severity == catalog::error::Severity::Fatal {
            return Err(MessageError::Statement(error));
        }

        if error.sqlstate == catalog::error::SqlState::INTERNAL_ERROR {
            tracing::warn!(reason = %error.message, "a statement failed with XX000");
        }
        self.counters.errors.fetch_add(1, Ordering::Relaxed);
        self.session.count_error(&error);

        self.write_notices();
        self.stream.say().report(&error);
        self.stream.flush_before_read();
        self.ignore_till_sync = is_extended;
        Ok(())
    }

    async fn dispatch(&mut self, message: PgWireFrontendMessage) -> Result<(), MessageError> {
        match message {
            PgWireFrontendMessage::Query(query) => {
                // As in PostgreSQL, the unnamed statement lasts until the next Query, or the next attempt to parse one.
                self.session.close_statement("");
                if self.session.backend().is_walsender() && Box::pin(self.replication_command(&query.query)).await? {
                    return Ok(());
                }
                let started_at = Instant::now();
                let span = trace::statement_span(&self.session);
                let outcome = self.run_simple_query(&query.query).instrument(span.clone()).await;
                return self.record_statement(None, started_at, span, outcome);
            }
            PgWireFrontendMessage::Parse(parse) => {
                let name = name_or_unnamed(&parse.name);
                if name.is_empty() {
                    self.session.close_statement(name);
                }
                self.session.parse(name, &parse.query, &parse.type_oids).await?;
                self.stream.say().message(ParseComplete::new());
            }
            PgWireFrontendMessage::Bind(bind) => {
                self.bind(bind).await?;
                self.stream.say().message(BindComplete::new());
            }
            PgWireFrontendMessage::Describe(describe) if describe.target_type == TARGET_TYPE_BYTE_STATEMENT => {
                self.describe_statement(name_or_unnamed(&describe.name)).await?;
            }
            PgWireFrontendMessage::Describe(portal) => {
                let fields = self.session.describe_portal(name_or_unnamed(&portal.name)).await?;
                self.write_row_description(fields.as_deref())?;
            }
            // A negative limit means none, as in PostgreSQL.
            PgWireFrontendMessage::Execute(portal) => {
                return self.execute(name_or_unnamed(&portal.name), u32::try_from(portal.max_rows).unwrap_or(0)).await;
            }
            PgWireFrontendMessage::Close(close) => {
                match close.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => self.session.close_statement(name_or_unnamed(&close.name)),
                    _ => self.session.close_portal(name_or_unnamed(&close.name)),
                }
                self.stream.say().message(CloseComplete::new());
            }
            PgWireFrontendMessage::Flush(_) => self.stream.flush_before_read(),
            PgWireFrontendMessage::Sync(_) => {
                self.ignore_till_sync = false;
                self.session.sync().await?;
            }
            // Ignore the remaining data of a COPY that has already failed; the client sees the error when it reads.
            PgWireFrontendMessage::CopyData(_)
            | PgWireFrontendMessage::CopyDone(_)
            | PgWireFrontendMessage::CopyFail(_) => {}
            PgWireFrontendMessage::Terminate(_) => return Err(MessageError::Terminate),
            // The only other message type that passes validation is a password, which is not expected here.
            _ => return Err(WireError::from(BadFrame::UnknownType(b'p')).into()),
        }
        Ok(())
    }

    /// Handles a FunctionCall message, which ends with ReadyForQuery like a Query. An error ends the connection.
    async fn handle_function_call(&mut self, frame: Frame) -> Result<(), MessageError> {
        let outcome = AssertUnwindSafe(pin!(self.run_function_call(frame))).catch_unwind().await;
        match outcome.unwrap_or_else(|panic| Err(panic_to_error(&mut self.session, &*panic).into())) {
            Err(MessageError::Statement(error)) => {
                self.session.fail_message(false);
                self.session.await_lock_release().await;
                self.handle_statement_error(false, error)?;
            }
            other => other?,
        }

        self.write_ready_for_query();
        Ok(self.stream.relieve().await?)
    }

    async fn run_function_call(&mut self, frame: Frame) -> Result<(), MessageError> {
        self.check_message_type(frame.kind())?;
        let super::guard::FunctionCall { function, formats: codes, arguments, result_format } =
            frame.function_call()?;
        let formats = parse_formats(&codes)?;
        let result_format = Format::from_code(result_format)?;

        let value =
            self.session.function_call(session::FunctionCall { function, formats, arguments, result_format }).await?;
        self.write_notices();
        self.stream.say().function_result(&value);
        Ok(())
    }

    async fn bind(&mut self, bind: Bind) -> Result<(), MessageError> {
        let param_formats = parse_formats(&bind.parameter_format_codes)?;
        let result_formats = parse_formats(&bind.result_column_format_codes)?;
        let portal = name_or_unnamed(&bind.portal_name);
        let statement = name_or_unnamed(&bind.statement_name);
        self.session.bind(portal, statement, &param_formats, bind.parameters, &result_formats).await?;

        // If Execute follows this Bind directly, do not take a snapshot yet. The client cannot tell the difference, and
        // Execute may not need one.
        if !self.stream.executes_next(portal).await? {
            self.session.open_portal(portal).boxed().await?;
            self.write_notices();
        }
        Ok(())
    }

    async fn describe_statement(&mut self, name: &str) -> Result<(), MessageError> {
        let description = self.session.describe_statement(name).await?;
        self.stream.say().parameter_description(&description.param_oids);
        self.write_row_description(description.fields.as_deref())
    }

    /// Writes RowDescription or NoData. Fails with 22P05 if the client's encoding lacks a character of a name.
    fn write_row_description(&mut self, fields: Option<&[session::Field]>) -> Result<(), MessageError> {
        for field in fields.unwrap_or_default().iter().filter(|_| self.stream.encoding.converts()) {
            self.stream.encoding.encode(field.name.as_bytes()).map_err(SqlError::from)?;
        }
        match fields {
            Some(fields) => self.stream.say().row_description(fields),
            None => self.stream.say().message(NoData::new()),
        }
        Ok(())
    }

    async fn execute(&mut self, portal: &str, max_rows: u32) -> Result<(), MessageError> {
        // If Sync is next, the statement is the last of its implicit transaction and may commit by itself.
        let last = self.stream.peek().await?.ok_or(MessageError::Disconnection)? == b'S';
        let began = Instant::now();
        let span = trace::statement_span(&self.session);
        let done = self.run_portal(portal, max_rows, last).instrument(span.clone()).await;
        self.record_statement(Some(portal), began, span, done)
    }

    async fn run_portal(&mut self, portal: &str, max_rows: u32, last: bool) -> Result<(), MessageError> {
        self.counters.statements.fetch_add(1, Ordering::Relaxed);
        self.session.execute_unboxed(portal, max_rows, last).await?;
        let formats = self.session.portal_formats(portal);
        self.send_results(&formats).await
    }

    async fn run_simple_query(&mut self, sql: &str) -> Result<(), MessageError> {
        self.counters.statements.fetch_add(1, Ordering::Relaxed);
        self.session.simple(sql).await?;
        self.send_results(&[]).await
    }

    /// Records a finished Query or Execute message in the metrics, the log and its trace span. `outcome` is the
    /// message's result, which is returned unchanged.
    fn record_statement(
        &self,
        portal: Option<&str>,
        started_at: Instant,
        span: Span,
        outcome: Result<(), MessageError>,
    ) -> Result<(), MessageError> {
        let elapsed = started_at.elapsed();
        self.counters.statement_seconds.observe(elapsed.as_secs_f64());

        let error = if let Err(MessageError::Statement(error)) = &outcome { Some(error) } else { None };
        self.session.log().duration(portal, elapsed, error);
        if error.is_some_and(|error| matches!(error.sqlstate.0, "40001" | "40P01")) {
            self.counters.conflicts.fetch_add(1, Ordering::Relaxed);
        }

        if !span.is_none() {
            span.record("db.query.text", self.session.log().statement_text());
            span.record("db.response.status_code", error.map_or("00000", |error| error.sqlstate.0));
        }
        outcome
    }

    /// Sends the results of the session's current query or portal.
    async fn send_results(&mut self, mut formats: &[Format]) -> Result<(), MessageError> {
        while let Some(step) = self.session.next_unboxed().await? {
            self.keepalive.follow(&self.session);
            self.write_notices();
            let encoding = self.stream.encoding;
            let mut say = self.stream.say();
            match step {
                Step::Fields(fields) => {
                    // In a Query message all columns have one format, which is binary for a BINARY cursor.
                    let is_binary = fields.first().is_some_and(|field| field.format == Format::Binary);
                    formats = if is_binary { &[Format::Binary] } else { &[] };
                    self.write_row_description(Some(&fields[..]))?;
                }
                Step::Rows(batch) => {
                    let mut is_held = false;
                    for row in 0..batch.len() {
                        // A panic must not leave half a message in the output.
                        self.stream.say().data_row(|out| {
                            catch_unwind(AssertUnwindSafe(|| batch.encode_row_in(row, formats, encoding, out)))
                                .unwrap_or_else(|panic| Err(panic_to_error(&mut self.session, &*panic)))
                        })?;
                        if !self.stream.has_room() {
                            if !std::mem::replace(&mut is_held, true) {
                                self.hold_statement(batch.bytes())?;
                            }
                            let _wait = kv::waits::begin(kv::waits::WaitEvent::ClientWrite);
                            self.stream.flush().await.map_err(|error| self.abandon_results(error))?;
                        }
                    }
                }
                Step::Suspended => say.message(PortalSuspended::new()),
                Step::Done(tag) => {
                    say.command_complete(tag);
                    self.stream.release_statement();
                }
                Step::Empty => say.message(EmptyQueryResponse::new()),
                Step::CopyIn(format) => {
                    say.copy_response(true, format);
                    Box::pin(self.copy_in()).await?;
                }
                Step::CopyOut(format) => say.copy_response(false, format),
                Step::CopyData(messages) => {
                    self.hold_statement(messages.data().len())?;
                    let _wait = kv::waits::begin(kv::waits::WaitEvent::ClientWrite);
                    for data in messages.iter() {
                        self.stream.send_copy_data(data).await.map_err(|error| self.abandon_results(error))?;
                    }
                }
                Step::CopyEnd => say.message(CopyDone::new()),
            }
        }
        Ok(())
    }

    /// Notes that the running statement waits for the client with a batch of `batch_bytes`.
    fn hold_statement(&mut self, batch_bytes: usize) -> Result<(), WireError> {
        // An error would tell the client that a write has failed, although it has committed.
        let forfeit = if self.session.may_have_committed() { Forfeit::Connection } else { Forfeit::Statement };
        let held = self.stream.hold_statement(backlog::statement_bytes(batch_bytes), forfeit);
        held.map_err(|error| self.abandon_results(error))
    }

    /// Frees what the running statement holds, because its results cannot be sent. Returns `error`.
    fn abandon_results(&mut self, error: WireError) -> WireError {
        self.session.abandon_results();
        error
    }

    fn write_notices(&mut self) {
        self.stream.encoding = self.session.client_encoding();
        for notice in self.session.take_notices() {
            self.stream.say().report(&notice);
        }
    }

    /// Writes pending notices, notifications and parameter changes, followed by ReadyForQuery.
    fn write_ready_for_query(&mut self) {
        self.keepalive.follow(&self.session);
        self.write_notices();
        let status = self.session.rest();
        if status == TransactionStatus::Idle {
            self.write_notifications();
        }

        let mut say = self.stream.say();
        for (name, value) in self.session.take_parameter_changes().iter() {
            say.parameter_status(name, value);
        }
        say.ready(status);

        self.stream.flush_before_read();
        self.at_rest = true;
        self.has_only_prepared = true;
    }
}

/// Logs a panic that occurred during a statement, and converts it into a SQL error for the client.
fn panic_to_error(session: &mut Session, panic: &(dyn Any + Send)) -> SqlError {
    tracing::error!(panic = platform::clock::panic_message(panic), "a statement panicked");
    session.recover_from_panic()
}

/// Returns a statement's or portal's name, which is empty for the unnamed one.
fn name_or_unnamed(name: &Option<String>) -> &str {
    name.as_deref().unwrap_or_default()
}

fn parse_formats(codes: &[i16]) -> Result<Vec<Format>, SqlError> {
    codes.iter().map(|code| Format::from_code(*code)).collect()
}
