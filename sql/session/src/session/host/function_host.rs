//! The services that a session provides to running functions: user and settings, sequences, notices, and
//! session-dependent built-ins.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Sequence,
    access::SequenceUse,
    error::{Severity, SqlError, SqlResult, outside},
    table_locks::Mode,
    types::{Datum, FormatSettings, PgType, values},
};
use pg::{CallScope, Value, authority::Authority, host::StatementHost, pg_error, session_snapshot::ValueSettings};
use system::functions;
use table::reader::Reader;

use super::{SessionHost, shared_snapshot::invalidate_shared_snapshot};
use crate::session::{Session, functions::xid};

/// The state that a `SessionHost` keeps across the function calls of a statement.
#[derive(Default)]
pub struct HostState {
    /// The cached catalog snapshot that running functions use. It is refreshed only after a function calls back into
    /// the session (for example to run a statement), not when other sessions change the schema.
    cached_catalog: RefCell<Option<Arc<CatalogSnapshot>>>,
    /// Whether a function has called back into the session, for example to run a statement. If so, the settings
    /// captured at the start of the outer statement may be out of date.
    has_reentered_session: Cell<bool>,
    /// The sequences that `nextval` in a writing query has looked up, checked and locked under `cached_catalog`.
    nextval_sequence_cache: RefCell<Vec<Sequence>>,
}

impl SessionHost<'_> {
    /// Returns the catalog that running functions see. It is refreshed only when a function calls back into the
    /// session, for example to run a statement.
    pub(crate) fn catalog_seen_by_functions(&self) -> Arc<CatalogSnapshot> {
        self.with_catalog_seen_by_functions(Arc::clone)
    }

    pub(super) fn with_catalog_seen_by_functions<T>(&self, read: impl FnOnce(&Arc<CatalogSnapshot>) -> T) -> T {
        let mut catalog = self.function_host_state.cached_catalog.borrow_mut();
        read(catalog.get_or_insert_with(|| self.session.borrow().snapshot()))
    }

    /// Returns whether a `table_rewrite` trigger is running. False while the session is borrowed, as in
    /// [`Self::introspection_catalog`].
    pub(super) fn is_in_rewrite_trigger(&self) -> bool {
        self.session.try_borrow().is_ok_and(|session| session.statement.is_in_rewrite_trigger())
    }

    /// Returns the catalog that built-in functions describe, which a `table_rewrite` trigger sees changed.
    pub(crate) fn introspection_catalog(&self) -> Arc<CatalogSnapshot> {
        let catalog = self.catalog_seen_by_functions();
        match self.session.try_borrow() {
            Ok(session) => session.statement.catalog_for_system_tables(catalog),
            Err(_) => catalog,
        }
    }

    /// Runs `work`, which may change the session, on behalf of a function. Details that the user may not see are
    /// removed from the error, because the function can catch and read it.
    pub(crate) fn with_session<T>(&self, work: impl FnOnce(&mut Session) -> SqlResult<T>) -> pg::Result<T> {
        // `work` may have effects that a speculative run cannot undo. It may also learn of other sessions' commits, so
        // reads before and after it must not share a snapshot.
        self.abort_if_speculative_run()?;
        invalidate_shared_snapshot();
        let result = self.with_session_for_read(work);
        invalidate_shared_snapshot();
        result
    }

    /// Like [`Self::with_session`], for work that only reads tables or settings. It notes no observation, so the reads
    /// before and after it may share a snapshot.
    pub(crate) fn with_session_for_read<T>(&self, work: impl FnOnce(&mut Session) -> SqlResult<T>) -> pg::Result<T> {
        let result = work(&mut self.session.borrow_mut());

        // Work that came through `with_session` may have changed the schema, the user or the settings.
        self.function_host_state.cached_catalog.take();
        self.function_host_state.nextval_sequence_cache.take();
        self.function_host_state.has_reentered_session.set(true);

        // The calling function can catch the error, so it must not have row values that the user may not read.
        result.map_err(|error| {
            self.session.borrow().count_error(&error);
            outside(self.catalog_seen_by_functions().redacted(error))
        })
    }

    /// Ends a speculative run. A statement's list of functions lacks some calls, such as those of a domain's CHECK.
    pub(super) fn abort_if_speculative_run(&self) -> pg::Result<()> {
        let Ok(mut session) = self.session.try_borrow_mut() else { return Ok(()) };
        let txn = session.state.transaction.as_open_mut().and_then(|open| open.txn.as_ref());
        txn.map_or(Ok(()), kv::Txn::forbid_speculation).map_err(|error| outside(SqlError::from(error)))
    }

    /// Resolves a sequence, and checks the user's privileges for `sequence_use`.
    fn resolve_permitted_sequence(
        &self,
        schema: &str,
        name: &str,
        sequence_use: SequenceUse<'_>,
    ) -> pg::Result<Sequence> {
        invalidate_shared_snapshot();
        let catalog = self.catalog_seen_by_functions();
        let sequence = catalog.resolve_sequence(Some(schema), name).map_err(outside)?;
        catalog.check_sequence(sequence, sequence_use).map_err(outside)?;
        Ok(Sequence::clone(sequence))
    }
}

/// Returns the severity with which a notice is sent.
pub(crate) fn severity_of(notice: &pg::Error) -> Severity {
    match notice.level() {
        Some(pg::Level::Debug) => Severity::Debug,
        Some(pg::Level::Log) => Severity::Log,
        Some(pg::Level::Info) => Severity::Info,
        Some(pg::Level::Notice) => Severity::Notice,
        None if notice.is_notice() || notice.state() == pg::SqlState::SUCCESSFUL_COMPLETION => Severity::Notice,
        Some(pg::Level::Warning) | None => Severity::Warning,
    }
}

impl pg::Host for SessionHost<'_> {
    fn statements(&self) -> Option<&dyn StatementHost> {
        Some(self)
    }

    fn authority(&self) -> Option<Arc<dyn Authority>> {
        Some(self.introspection_catalog())
    }

    fn transaction_start(&self) -> Option<i64> {
        // Only a procedure's COMMIT can have changed the start time since the statement began.
        if !self.scope.may_commit || !self.function_host_state.has_reentered_session.get() {
            return None;
        }
        Some(self.session.borrow().view().shared_session_snapshot().transaction_start)
    }

    fn note_random_use(&self) {
        if let Ok(mut session) = self.session.try_borrow_mut()
            && session.state.settings.is_seeded
        {
            session.statement.note_irreversible_effect();
        }
    }

    fn value_settings(&self) -> Option<ValueSettings> {
        // The settings of the statement's start still hold unless a function has used the session.
        if !self.function_host_state.has_reentered_session.get() {
            return None;
        }

        let session = self.session.borrow();
        let format = &session.state.settings.format;
        let FormatSettings { date_format, interval_style, extra_float_digits, bytea_escape, .. } = *format;
        let zone = format.time_zone.clone();
        let extensions = Arc::clone(&format.extensions);
        Some(ValueSettings {
            zone,
            date_format,
            interval_style,
            extra_float_digits,
            bytea_escape,
            text_search: Arc::clone(&format.text_search),
            extensions,
        })
    }

    fn enter_function(&self, settings: &[String], definer: Option<u32>) -> pg::Result<()> {
        let catalog = self.catalog_seen_by_functions();
        let dropped_error = || pg_error!(UNDEFINED_FUNCTION, "a function was dropped while the statement ran");
        // `definer` is the oid of a SECURITY DEFINER function, which runs as its owner.
        let function = definer.map(|oid| catalog.securable(oid).ok_or_else(dropped_error)).transpose()?;
        let user = function.map(|function| catalog.protection(&function).owner);
        self.with_session(|session| session.settings_editor().enter_function_frame(settings, user).map(drop))
    }

    fn leave_function(&self) -> pg::Result<()> {
        self.with_session(|session| {
            let depth = session.state.settings.frame_depth().saturating_sub(1);
            session.state.settings.leave_function_frames(depth);
            Ok(())
        })
    }

    fn note_call(&self, function: u32) -> pg::Result<()> {
        match self.session.try_borrow_mut() {
            Ok(mut session) if session.is_audited() => session.audit_call(function).map_err(outside),
            _ => Ok(()),
        }
    }

    fn is_call_granted_to_cursor(&self, function: u32) -> bool {
        self.scope.granted_functions.contains(&function)
    }

    fn check_trigger_call(&self, function: u32) -> pg::Result<()> {
        if !self.catalog_seen_by_functions().is_guarded(function) {
            return Ok(());
        }
        let session = self.session.borrow();
        let writer = session.view().outer_role();
        session.snapshot().check_guarded_trigger(function, writer).map_err(outside)
    }

    fn begin_tracked_call(&self, is_sql: bool) -> bool {
        let Ok(mut session) = self.session.try_borrow_mut() else { return false };
        let Session { state, gateway, .. } = &mut **session;
        state.transaction.cumulative.begin_tracked_call(is_sql, &state.settings, gateway)
    }

    fn end_tracked_call(&self, function: Option<u32>) {
        let Session { state, gateway, .. } = &mut **self.session.borrow_mut();
        state.transaction.cumulative.end_tracked_call(function, gateway);
    }

    fn next_value(&self, schema: &str, sequence: &str) -> pg::Result<i64> {
        // A sequence that this query has already checked and locked needs only a reserved value.
        let mut checked_sequences = self.function_host_state.nextval_sequence_cache.borrow_mut();
        if let Some(index) =
            checked_sequences.iter().position(|checked| checked.name == sequence && checked.schema == schema)
        {
            let mut session = self.session.borrow_mut();
            if let Some(value) = session.backend.sequences.next_reserved(&checked_sequences[index]) {
                invalidate_shared_snapshot();
                session.statement.nextval_calls += 1;
                return Ok(value);
            }
            checked_sequences.swap_remove(index);
        }

        // The sequence of an identity column needs no privilege if the query writes that column's table.
        let write_locks =
            self.scope.query.iter().flat_map(|query| &query.locks).filter(|(_, mode)| *mode == Mode::RowExclusive);
        let sequence = self.resolve_permitted_sequence(
            schema,
            sequence,
            SequenceUse::Next(&Vec::from_iter(write_locks.map(|(id, _)| *id))),
        )?;

        let mut session = self.session.borrow_mut();
        // A call count of 0 disables the prefetching of sequence values. Use that outside of a query, because only the
        // end of a query gives unused values back.
        let draws = if self.scope.query.is_some() { session.statement.nextval_calls } else { 0 };
        session.statement.nextval_calls += 1;
        let value = self.statement_guard.block_on(session.backend.sequences.next_of_many(&sequence, draws)).flatten();
        if value.is_ok() && self.scope.query.is_some_and(|query| query.writes) {
            checked_sequences.push(sequence);
        }
        value.inspect_err(|error| session.count_error(error)).map_err(outside)
    }

    fn current_value(&self, sequence: Option<(&str, &str)>) -> pg::Result<i64> {
        let sequence = match sequence {
            Some((schema, name)) => self.resolve_permitted_sequence(schema, name, SequenceUse::Current)?,
            None => {
                let session = self.session.borrow();
                let catalog = session.snapshot();
                let last = session.backend.sequences.last(&catalog).map_err(outside)?;
                catalog.check_sequence(&last, SequenceUse::Current).map_err(outside)?;
                last
            }
        };
        self.session.borrow().backend.sequences.current(&sequence).map_err(outside)
    }

    fn set_value(&self, schema: &str, sequence: &str, value: i64, called: bool) -> pg::Result<i64> {
        // No rollback undoes `setval`, so the statement may neither run speculatively nor be retried.
        self.abort_if_speculative_run()?;
        self.session.borrow_mut().statement.note_irreversible_effect();
        let sequence = self.resolve_permitted_sequence(schema, sequence, SequenceUse::Set)?;
        let session = self.session.borrow();
        let value = self.statement_guard.block_on(session.backend.sequences.set(&sequence, value, called)).flatten();
        value.inspect_err(|error| session.count_error(error)).map_err(outside)
    }

    fn interrupted(&self) -> pg::Result<()> {
        self.statement_guard.check(0).map_err(outside)
    }

    fn reserve(&self, bytes: usize) -> pg::Result<()> {
        self.statement_guard.check(bytes).map_err(outside)
    }

    fn notice(&self, notice: pg::Error) {
        let severity = severity_of(&notice);
        let session = self.session.borrow();
        // Notices that the client does not ask for must not fill its queue.
        if session.state.settings.shows_severity(severity) {
            session.backend.notice(SqlError::from(notice).with_severity(severity));
        }
    }

    fn check_notice(&self, notice: &pg::Error) -> pg::Result<()> {
        let session = self.session.borrow();
        let encoding = session.client_encoding();
        if !encoding.converts() || !session.state.settings.shows_severity(severity_of(notice)) {
            return Ok(());
        }

        // Fail now if the client's encoding cannot represent the notice.
        let texts = [Some(notice.message()), notice.detail(), notice.hint()];
        for text in texts.into_iter().flatten() {
            encoding.encode(text.as_bytes())?;
        }
        Ok(())
    }

    fn call_scope(&self) -> &CallScope {
        self.scope.call
    }

    fn rows(&self, name: &str, arguments: &[Value]) -> pg::Result<pg::Rows> {
        self.abort_if_speculative_run()?;
        // Many of these functions show other sessions' state.
        invalidate_shared_snapshot();
        self.call_record_function(name, arguments).map_err(outside)
    }

    fn call(&self, name: &str, types: &[u32], arguments: &[Value], return_type: u32) -> pg::Result<Value> {
        if name == pg::CURRENT_OF {
            self.abort_if_speculative_run()?;
            return self.current_of_row_key(arguments).map_err(outside);
        }

        let datum = |(value, oid): (&Value, &u32)| match value {
            Value::Text(text) => Ok(Datum::text(text.as_str())),
            value => {
                let pg_type = PgType::from_oid(*oid).map_or(PgType::Unknown, PgType::below_domains);
                values::datum(value.clone(), pg_type.plain())
            }
        };
        let arguments: Vec<Datum> =
            arguments.iter().zip(types).map(datum).collect::<Result<_, _>>().map_err(outside)?;

        // Functions that need only the catalog come first. The others run in the session.
        let call = |session: &mut Session| self.statement_guard.block_on(session.call_function(name, &arguments))?;
        let value = match functions::call(name, &self.introspection_catalog(), &arguments) {
            Some(Ok(Datum::Text(definition)))
                if functions::definitions::shows_definition(name)
                    && self.session.borrow().state.settings.has_backslash_escapes() =>
            {
                Datum::text(pg::backslashes::double_backslashes(definition.as_str()))
            }
            Some(value) => value.map_err(outside)?,
            None if name == "current_setting" => self.with_session_for_read(call)?,
            None if xid::needs_statement_snapshot(name) => self.with_session(|session| {
                let statement = self.scope.reader.map(Reader::main);
                self.statement_guard.block_on(xid::eval_with_snapshot(&mut session.transaction(), name, statement))?
            })?,
            None => self.with_session(call)?,
        };

        match PgType::from_oid(return_type) {
            Some(PgType::Void) if value.is_null() => Ok(Value::Null),
            Some(PgType::Void) | None => Ok(Value::Text(String::new())),
            Some(return_type) => values::value(&value, return_type.plain()).map_err(outside),
        }
    }
}
