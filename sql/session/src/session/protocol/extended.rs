//! The messages of the extended protocol.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use catalog::{
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail},
    types::{Datum, Format, binary, text},
};
use futures::future::BoxFuture;

use super::request::ClientRequestInProgress;
use crate::{
    field::Field,
    plan::PlanKind,
    session::{
        Session, Step, TransactionStatus,
        state::{CommandTag, Portal, PortalState, RowSource, StatementOrCursorMetadata, no_portal_error},
        utility::{ClassifiedStatement, parse_and_classify},
    },
};

/// The most warnings about escapes for one message. Each costs a pass over the text, to count its position in characters.
const MAX_ESCAPE_WARNINGS: usize = 100;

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

impl Session {
    /// Handles Parse; `""` is the unnamed statement. `param_oids` may list fewer types than there are parameters, and 0
    /// means "infer".
    pub async fn parse(&mut self, name: &str, sql: &str, param_oids: &[u32]) -> SqlResult<()> {
        self.restart_interrupts();
        self.backend.resources.memory().enter();
        let sql = &*self.accept_text(sql)?;
        self.await_database_unless(|session| session.is_rollback_text(sql)).await?;
        let prepared = self.preparer().prepare(sql, param_oids);
        let prepared = match prepared {
            Ok(prepared) if prepared.plan.as_of.is_some() => self.describe_as_of(prepared).await,
            other => other,
        };
        let outcome = prepared.and_then(|prepared| {
            self.state
                .prepared_statements
                .add(name, prepared, || StatementOrCursorMetadata::new(sql, false, &self.gateway))
        });
        self.abort_on_error(outcome)
    }

    /// Returns a message's text with standard strings; see [`pg::backslashes`]. After an error the transaction is aborted.
    pub(super) fn accept_text<'a>(&mut self, sql: &'a str) -> SqlResult<Cow<'a, str>> {
        let mut text = Cow::Borrowed(sql);
        if self.state.settings.has_backslash_escapes() {
            let standard = pg::backslashes::standardize(sql).map_err(|error| SqlError::located(error, sql));
            text = self.abort_on_error(standard)?;
        }
        self.check_room_to_prepare(&text)?;

        if matches!(text, Cow::Owned(_)) && self.state.settings.show("escape_string_warning")? == "on" {
            let warnings = pg::backslashes::escape_warnings(sql).take(MAX_ESCAPE_WARNINGS);
            self.outbox
                .notices
                .extend(warnings.map(|warning| SqlError::located(warning, sql).with_severity(Severity::Warning)));
        }
        Ok(text)
    }

    /// Fails with 53200, and aborts the transaction, if the node lacks the memory to parse and plan a message's text.
    fn check_room_to_prepare(&mut self, sql: &str) -> SqlResult<()> {
        self.abort_on_error(pg::check_room_to_parse(sql).map_err(Into::into))
    }

    /// Waits until this node has the newest catalog of the session's database, before a message's names are resolved.
    /// After an error the transaction is aborted.
    pub(crate) fn await_database(&mut self) -> impl Future<Output = SqlResult<()>> {
        self.await_database_unless(|_| false)
    }

    /// Like [`Self::await_database`], except for a ROLLBACK. That names nothing, and must also succeed on a node that is
    /// cut off.
    pub(super) async fn await_database_unless(&mut self, is_rollback: impl FnOnce(&Self) -> bool) -> SqlResult<()> {
        let database = self.backend.database.id;
        if self.catalog.is_ready(database) || is_rollback(self) {
            return Ok(());
        }

        let outcome = self.catalog.load(database).await.map(drop);
        self.abort_on_error(outcome)
    }

    /// Returns whether a message's text is one ROLLBACK.
    pub(super) fn is_rollback_text(&self, sql: &str) -> bool {
        let [text] = syntax::split(sql)[..] else { return false };
        let statement = parse_and_classify(text, &self.backend.database.name);
        matches!(statement, Ok(ClassifiedStatement::Command(syntax::Command::Control(control))) if control.is_rollback())
    }

    fn is_prepared_rollback(&self, name: &str) -> bool {
        let prepared = self.state.prepared_statements.get(name);
        prepared
            .is_some_and(|prepared| matches!(&prepared.plan.kind, PlanKind::Control(control) if control.is_rollback()))
    }

    /// Aborts the open transaction after an error, such as a protocol error, was sent to the client. `is_extended`
    /// means that the error was in the extended protocol, where the client's messages are then skipped up to Sync.
    pub fn fail_message(&mut self, is_extended: bool) {
        self.abort_after_error(!is_extended);
    }

    /// Passes on the result of Parse, Bind or Describe. If it is an error, also aborts the transaction.
    fn abort_on_error<T>(&mut self, result: SqlResult<T>) -> SqlResult<T> {
        if result.is_err() {
            self.abort_after_error(false);
        }
        result
    }

    /// Handles Describe of a prepared statement: returns its parameter types and result columns.
    pub async fn describe_statement(&mut self, name: &str) -> SqlResult<StatementDescription> {
        self.await_database_unless(|session| session.is_prepared_rollback(name)).await?;
        let prepared = self.preparer().lookup_and_revalidate(name);
        let description = prepared.map(|prepared| StatementDescription {
            param_oids: prepared.plan.param_types.iter().map(|pg_type| pg_type.oid()).collect(),
            fields: prepared.plan.fields.clone(),
            writes: self.state.prepared_statements.executed_by(&prepared).unwrap_or(&prepared).plan.writes,
        });
        self.abort_on_error(description)
    }

    /// Handles Bind: creates a portal from a prepared statement and parameter values. A list of formats is empty (all
    /// text), has one element (for all values), or has one for each value.
    pub async fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        param_formats: &[Format],
        params: Vec<Option<Bytes>>,
        result_formats: &[Format],
    ) -> SqlResult<()> {
        self.restart_interrupts();
        self.await_database_unless(|session| session.is_prepared_rollback(statement)).await?;
        let bound = self.new_portal(statement, param_formats, params, result_formats);
        let savepoints = self.state.transaction.savepoint_count();
        let outcome = bound.and_then(|bound| self.state.portals.bind(portal, Portal { savepoints, ..bound }));
        self.abort_on_error(outcome)
    }

    /// Completes a Bind whose Execute does not follow at once. As in PostgreSQL, a query locks its tables, is planned
    /// and takes its snapshot now, but computes no row. A write in an open transaction locks its tables now, but takes
    /// its snapshot at Execute.
    pub async fn open_portal(&mut self, name: &str) -> SqlResult<()> {
        let Some(mut portal) = self.state.portals.remove(name) else { return Ok(()) };
        let is_query = match &portal.plan.kind {
            PlanKind::Key(plan) => !plan.writes(),
            PlanKind::Query(statement) => statement.is_streamed(),
            _ => false,
        };

        self.begin_statement(&portal.prepared.sql)?;
        if is_query {
            self.log().log_statement(&portal);
            self.state.audit.begin_statement();
            portal.is_paged = true;
            portal.starts_at_bind = true;
            portal.progress = PortalState::Running(Box::new(self.start_portal(&mut portal, false).await?));
        } else if portal.plan.changes_rows() && self.state.transaction.as_open_mut().is_some() {
            let outcome = self.transaction().lock_named_tables(&portal.prepared).await;
            self.abort_on_error(outcome)?;
        }

        self.state.portals.insert(name.to_owned(), portal);
        Ok(())
    }

    /// Creates the portal of a Bind message: checks the numbers of values and formats, and decodes the parameters.
    fn new_portal(
        &mut self,
        statement: &str,
        param_formats: &[Format],
        params: Vec<Option<Bytes>>,
        result_formats: &[Format],
    ) -> SqlResult<Portal> {
        let prepared = self.preparer().lookup_and_revalidate(statement)?;
        if !prepared.plan.ends_transaction() {
            self.state.transaction.check_not_failed()?;
        }

        let types = &prepared.plan.param_types;
        if params.len() != types.len() {
            sql_bail!(
                PROTOCOL_VIOLATION,
                "bind message supplies {} parameters, but prepared statement \"{statement}\" requires {}",
                params.len(),
                types.len()
            );
        }
        if param_formats.len() > 1 && param_formats.len() != params.len() {
            return Err(SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                format!("bind message has {} parameter formats but {} parameters", param_formats.len(), params.len()),
            ));
        }
        let width = prepared.plan.fields.as_ref().map_or(0, |fields| fields.len());
        if result_formats.len() > 1 && result_formats.len() != width {
            return Err(SqlError::new(
                SqlState::PROTOCOL_VIOLATION,
                format!("bind message has {} result formats but query has {width} columns", result_formats.len()),
            ));
        }

        // A parameter such as `'now'` means the transaction's start time.
        self.state.settings.format.now_us = self.view().transaction_start_us();
        let mut values = Vec::with_capacity(params.len());
        for (index, (param, pg_type)) in params.into_iter().zip(types).enumerate() {
            let format = match param_formats {
                [one] => *one,
                formats => formats.get(index).copied().unwrap_or_default(),
            };
            let param =
                param.map(|bytes| copy_format::recode::parameter(bytes, *pg_type, format, self.client_encoding()));
            values.push(match (param.transpose()?, format) {
                (None, _) => Datum::Null,
                // The text of `regclass` and the like is an object's name, which only the catalog can resolve.
                (Some(bytes), Format::Text) if pg_type.is_named() => {
                    self.view().resolve_object_name(text::checked_text(&bytes)?.as_str(), *pg_type)?
                }
                (Some(bytes), Format::Text) => text::parse(&bytes, pg_type.plain(), &self.state.settings.format)?,
                (Some(bytes), Format::Binary) => {
                    binary::receive_in_session(&bytes, pg_type.plain(), &self.state.settings.format)?
                }
            });
        }
        Ok(Portal { formats: result_formats.to_vec(), ..Portal::new(prepared, values) })
    }

    /// Handles Describe of a portal: returns its columns with their formats, or `None` for NoData.
    pub async fn describe_portal(&mut self, name: &str) -> SqlResult<Option<Arc<[Field]>>> {
        let fields = self.state.portals.get(name).ok_or_else(|| no_portal_error(name)).map(Portal::result_fields);
        self.abort_on_error(fields)
    }

    /// Announces that the rows of a portal that has not started will be read with [`crate::RowBatch::to_arrow`].
    pub fn request_batches(&mut self, name: &str) {
        if let Some(portal) = self.state.portals.get_mut(name) {
            portal.request_columnar_batches();
        }
    }

    /// Result formats of a portal, for encoding its rows.
    pub fn portal_formats(&self, name: &str) -> Vec<Format> {
        self.state.portals.get(name).map(|portal| portal.formats.clone()).unwrap_or_default()
    }

    /// Handles Execute. The caller then calls [`Session::next`] until it returns `None`. A `max_rows` of 0 means all
    /// rows.
    ///
    /// `last` is true if the client's next message is Sync, so the caller should read that message first. With `last`,
    /// a statement outside of a transaction commits within this Execute, and can be retried after a conflict. Without
    /// it, the statement joins the implicit transaction that [`Session::sync`] commits.
    pub fn execute<'a>(&'a mut self, portal: &'a str, max_rows: u32, last: bool) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(self.execute_unboxed(portal, max_rows, last))
    }

    /// [`Session::execute`] without the allocation; see [`Session::next_unboxed`].
    pub async fn execute_unboxed(&mut self, name: &str, max_rows: u32, last: bool) -> SqlResult<()> {
        // The portal is taken out while it runs, because it needs the whole session.
        let portal = self.state.portals.remove(name);
        self.begin_statement(portal.as_ref().map_or("", |portal| &portal.prepared.sql))?;
        let Some(mut portal) = portal else {
            self.abort_after_error(false);
            return Err(no_portal_error(name));
        };

        if matches!(portal.progress, PortalState::New) {
            if name.is_empty() {
                portal.memory.set(0);
            }
            self.log().log_statement(&portal);
            self.state.audit.begin_statement();
            portal.is_paged = max_rows > 0;
            portal.savepoints = self.state.transaction.savepoint_count();
            // With a row limit the portal outlives this Execute, so its transaction ends only with Sync.
            match self.start_portal(&mut portal, last && max_rows == 0).await {
                Ok(running) => portal.progress = PortalState::Running(Box::new(running)),
                Err(error) => return Err(self.fail_portal(name, portal, error)),
            }
        } else {
            // The command tag of a resumed portal counts only the rows of this Execute.
            portal.resumed_rows = Some(0);
            // A SET since the portal's last Execute may have changed TimeZone or another output format.
            if let PortalState::Running(running) = &mut portal.progress {
                running.row_shape = self.state.settings.row_shape_with_current_formats(&running.row_shape);
            }
        }

        let runnable = self.state.transaction.check_not_failed().and_then(|()| portal.check_runnable(name));
        self.state.portals.insert(name.to_owned(), portal);
        self.abort_on_error(runnable)?;

        self.request_in_progress =
            ClientRequestInProgress::Portal(name.to_owned(), (max_rows > 0).then_some(u64::from(max_rows)));
        Ok(())
    }

    /// Returns the next response to an Execute of the portal `name`. `left` is the remaining row limit.
    pub(crate) async fn next_portal_step(&mut self, name: String, mut left: Option<u64>) -> SqlResult<Option<Step>> {
        // A COPY FROM that has just started first asks the client for its data.
        if let Some(copy) = &mut self.copy_in
            && let Some(step) = copy.take_copy_response()
        {
            self.request_in_progress = ClientRequestInProgress::Portal(name, left);
            return Ok(Some(step));
        }

        let Some(mut portal) = self.state.portals.remove(&name) else { return Ok(None) };
        let mut step = match self.advance_portal(&mut portal, &mut left).await {
            Ok(step) => step,
            Err(error) => return Err(self.fail_portal(&name, portal, error)),
        };

        if let Some(step) = &mut step {
            portal.adjust_tag_row_count(step);
        }

        self.state.portals.insert(name.clone(), portal);
        if !matches!(step, Some(Step::Done(_) | Step::Suspended | Step::Empty) | None) {
            self.request_in_progress = ClientRequestInProgress::Portal(name, left);
        }
        Ok(step)
    }

    /// Marks a portal as failed, and returns `error`. In a failed transaction the portal keeps its name until the
    /// rollback; otherwise it is dropped.
    fn fail_portal(&mut self, name: &str, portal: Portal, error: SqlError) -> SqlError {
        if self.status() == TransactionStatus::Failed {
            self.state.portals.insert(name.to_owned(), Portal { progress: PortalState::Failed, ..portal });
        }
        error
    }

    /// Ends a COPY FROM that has stored all its rows, so that the next response is its command tag.
    pub(crate) fn complete_copy_in(&mut self, tag: String) {
        if let Some(portal) = self.request_in_progress.running_portal(&mut self.state.portals)
            && let PortalState::Running(running) = &mut portal.progress
        {
            running.row_source = RowSource::Nothing;
            running.tag = CommandTag::Fixed(tag);
            // `copy_done` has already committed, if that was due.
            running.is_autocommit = false;
        }
    }

    /// Handles Close of a prepared statement. An unknown name is not an error.
    pub fn close_statement(&mut self, name: &str) {
        self.state.prepared_statements.remove(name);
    }

    /// Handles Close of a portal. An unknown name is not an error.
    pub fn close_portal(&mut self, name: &str) {
        self.state.portals.remove(name);
    }

    /// Handles Sync: commits an implicit transaction, or rolls it back after an error. The caller must report an error
    /// from this call before ReadyForQuery.
    pub async fn sync(&mut self) -> SqlResult<()> {
        self.request_in_progress = ClientRequestInProgress::Nothing;
        self.copy_in = None;

        if self.state.transaction.in_block() {
            return Ok(());
        }
        self.persist_holdable_cursors().await?;
        self.commit().await
    }
}
