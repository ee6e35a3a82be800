//! The services that a session provides to writing statements: locking tables, allocating row ids, bulk loading, and
//! running foreign key actions such as ON DELETE CASCADE.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, FenceOutcome, Table,
    error::{SqlError, SqlResult},
    table_locks::Mode,
    types::{FormatSettings, values},
};
use executor::{
    backend::WriteBackend,
    execution::{CarriedKeys, WriteState},
    plan_cache::CachedQuery,
    trigger::TriggerQueue,
};
use gateway::thread;
use pg::{WriteKind, catalog::RuleEvent};
use table::{
    constraint::{ConstraintState, EventQueue, foreign},
    load::LoadWriter,
    reader::Reader,
};

use super::SessionHost;
use crate::session::{
    TransactionAccess,
    audit::AuditAs,
    copy::staging::{finish_bulk_load, try_begin_bulk_load},
    query::running::QueryOptions,
};

/// When a statement's functions run INSERTs, this many check uniqueness immediately. Later ones batch their checks for
/// speed, so their errors may not name the function.
const INSERTS_BEFORE_BATCHING_UNIQUE_CHECKS: u64 = 16;
/// Maximum number of analysed foreign key actions that a session caches.
const MAX_CACHED_FK_ACTIONS: usize = 64;

thread_local! {
    /// The session's cache of analysed foreign key actions (such as the DELETE of ON DELETE CASCADE), newest first.
    static CACHED_FK_ACTIONS: RefCell<Vec<Arc<CachedQuery>>> = RefCell::default();
}

/// Tracks the INSERTs that are run by the functions of one statement, in order to batch their uniqueness checks.
#[derive(Default)]
pub struct NestedInserts {
    insert_count: Cell<u64>,
    /// The number of open PL/pgSQL blocks with an EXCEPTION clause. Uniqueness checks are not postponed inside such a
    /// block, which could catch their error.
    pub subtransactions: Cell<usize>,
    unchecked_unique_keys: RefCell<CarriedKeys>,
}

impl SessionHost<'_> {
    /// Returns whether an INSERT in a function may postpone its uniqueness checks, so that
    /// [`SessionHost::run_postponed_unique_checks`] runs them in one batch.
    pub(crate) fn may_postpone_unique_checks(&self, query: &CachedQuery) -> bool {
        let NestedInserts { insert_count: count, subtransactions, .. } = &self.nested_insert_tracker;
        if query.write_kind != Some(WriteKind::Insert) || subtransactions.get() > 0 {
            return false;
        }

        let earlier_inserts = count.replace(count.get() + 1);
        earlier_inserts >= INSERTS_BEFORE_BATCHING_UNIQUE_CHECKS
    }

    pub(crate) fn postpone_unique_checks(&self, statement: &mut WriteState) -> SqlResult<()> {
        self.nested_insert_tracker.unchecked_unique_keys.borrow_mut().take_from(statement, self)
    }

    /// Runs the postponed uniqueness checks of INSERTs in functions. Fails with 23505 for a duplicate.
    ///
    /// Call it when the calling statement ends, and before a function can catch errors, commit or change the schema.
    pub(crate) fn run_postponed_unique_checks(&self) -> SqlResult<()> {
        self.nested_insert_tracker.unchecked_unique_keys.borrow_mut().verify(self)
    }
}

impl WriteBackend for SessionHost<'_> {
    fn lock_tables(&self, tables: &[(u32, Mode)]) -> SqlResult<ConstraintState> {
        let mut session = self.session.borrow_mut();
        let sql = self.scope.query.map_or("", |query| query.text());

        // Try without waiting first, which spares blocking the thread.
        if !tables.is_empty()
            && session.state.transaction.try_fast_path_lock(tables, &session.snapshot(), &session.catalog)?
                != FenceOutcome::Yes
        {
            thread::block_on(Box::pin(session.transaction().lock_tables_mid_statement(tables, sql)))??;
        }
        session.transaction().constraint_state(sql)
    }

    fn with_unpublished_tables(&self, reader: Reader) -> SqlResult<Reader> {
        let mut session = self.session.borrow_mut();
        if session.ensure_open_transaction()?.pending.is_none() {
            return Ok(reader);
        }
        self.statement_guard.block_on(Box::pin(session.transaction().expose_uncommitted_tables_to_reader(reader)))?
    }

    fn settings(&self) -> FormatSettings {
        self.session.borrow().view().timed_settings()
    }

    fn next_row_id(&self) -> SqlResult<i64> {
        let session = self.session.borrow();
        let ids = session.gateway.row_ids();
        match ids.take() {
            Some(id) => Ok(id),
            None => self.statement_guard.block_on(ids.next())?,
        }
    }

    fn expect_nextval_calls(&self, count: usize) -> usize {
        self.session.borrow().backend.sequences.expect_calls(count as u64) as usize
    }

    fn run_action(&self, statement: foreign::Statement, queue: &mut Option<Box<TriggerQueue>>) -> SqlResult<()> {
        // The action reads the newest rows, so later reads of the statement's functions need a new snapshot.
        super::shared_snapshot::invalidate_shared_snapshot();
        let mut session = self.session.borrow_mut();
        // The action runs as the owner of the child table.
        let depth = session.state.settings.frame_depth();
        session.settings_editor().enter_function_frame(&[], Some(statement.owner))?;

        let parameters = statement.parameters.iter().map(|(datum, column_type)| values::value(datum, *column_type));
        let parameters = parameters.collect::<SqlResult<Vec<_>>>()?;
        // The action was logged with the statement that has caused it, but not what rules make of it.
        let has_rules = session.is_audited() && session.snapshot().has_rules(statement.child);
        for query in prepare_fk_action(&mut session.transaction(), &statement)? {
            let scope = self.scope.call.of_foreign_key_action();
            let audit_as = if has_rules { AuditAs::Query } else { AuditAs::Logged };
            let options = QueryOptions { scope, reads_latest: true, audit_as, ..QueryOptions::default() };
            let mut running = session.start_query(&query, parameters.clone(), options)?;
            // The action's AFTER triggers join the queue of the statement that has caused it.
            running.executor.state.writes.queue = queue.take();
            running.fetch_rows(&mut session, |_, _| Ok(true))?;
            *queue = running.executor.state.writes.queue.take();
            running.finish(&mut session)?;
        }

        session.state.settings.leave_function_frames(depth);
        Ok(())
    }

    fn current_user(&self) -> u32 {
        self.session.borrow().state.settings.session_roles().user
    }

    fn run_trigger_as(&self, role: u32, trigger: &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()> {
        if !self.session.borrow().state.settings.trigger_needs_role_switch(role) {
            return trigger();
        }

        // A settings frame switches the role for the call. Leaving it restores the caller's role, also after an error.
        let depth = self.with_session(|session| session.settings_editor().enter_function_frame(&[], Some(role)))?;
        let result = trigger();
        self.with_session(|session| {
            session.state.settings.leave_function_frames(depth);
            Ok(())
        })?;
        result
    }

    fn is_nested(&self) -> bool {
        self.session.borrow().statement.active_queries.len() > 1
    }

    fn begin_load(&self, table: &Table, may_stage: bool) -> SqlResult<Option<LoadWriter>> {
        let mut session = self.session.borrow_mut();
        self.statement_guard.block_on(Box::pin(try_begin_bulk_load(&mut session.transaction(), table, may_stage)))?
    }

    fn end_load(&self, checks: &mut EventQueue) -> SqlResult<()> {
        let sql = self.scope.query.map_or("", |query| query.text());
        self.statement_guard.block_on(Box::pin(finish_bulk_load(
            &mut self.session.borrow_mut().transaction(),
            checks,
            sql,
        )))?
    }
}

/// Analyses the SQL statement that performs a foreign key action (such as ON DELETE CASCADE), or takes it from the
/// cache. Returns it, or the statements that the child table's rules make of it, with their tables locked.
fn prepare_fk_action(
    access: &mut TransactionAccess<'_>,
    action: &foreign::Statement,
) -> SqlResult<Vec<Arc<CachedQuery>>> {
    let types = Vec::from_iter(action.parameters.iter().map(|(_, column_type)| column_type.pg_type.oid()));
    let is_same_action =
        |cached: &Arc<CachedQuery>| *cached.text() == action.text && cached.statement().parameters() == types;

    loop {
        if let Some(cached) =
            CACHED_FK_ACTIONS.with_borrow(|actions| actions.iter().find(|cached| is_same_action(cached)).cloned())
            && access.lock_query_tables(&cached)?
        {
            return Ok(vec![cached]);
        }

        let catalog = access.snapshot();
        // A foreign key action is exempt from privilege checks and row security, so analyse it without a user.
        // Ignore the caller's search path too, which could substitute other operators.
        let session_snapshot = pg::SessionSnapshot {
            user: pg::User::default(),
            schemas: Default::default(),
            ..access.view().session_snapshot()
        };
        let parsed = pg::parse(&action.text)?.pop().ok_or_else(|| SqlError::internal("an empty action"))?;
        let analyze =
            |session: &pg::SessionSnapshot| analyzer::analyze(&parsed, &catalog.shared(), &types, false, session);

        // The actions of rules are not exempt, so they are analysed for the current user: the child table's owner.
        if has_rules_for_fk_action(action, &parsed, &catalog) {
            let as_owner = pg::SessionSnapshot { schemas: Vec::new(), ..access.view().session_snapshot() };
            let queries = prepare_rewritten_fk_action(action, analyze(&as_owner)?, &catalog)?;
            if lock_tables_of_queries(access, &queries)? {
                return Ok(queries);
            }
            continue;
        }

        let statement = analyze(&session_snapshot)?.into_single()?;
        let query = CachedQuery::new(statement, Arc::clone(&action.text), &catalog)?;
        gateway::thread::keep_private();
        CACHED_FK_ACTIONS.with_borrow_mut(|actions| {
            actions.retain(|cached| !is_same_action(cached));
            actions.truncate(MAX_CACHED_FK_ACTIONS - 1);
            actions.insert(0, Arc::clone(&query));
        });
        if access.lock_query_tables(&query)? {
            return Ok(vec![query]);
        }
    }
}

/// Locks the tables of each query. Returns `false` as soon as one of them must be analysed again.
fn lock_tables_of_queries(access: &mut TransactionAccess<'_>, queries: &[Arc<CachedQuery>]) -> SqlResult<bool> {
    for query in queries {
        if !access.lock_query_tables(query)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a rule rewrites the statement of a foreign key action.
fn has_rules_for_fk_action(
    action: &foreign::Statement,
    parsed: &pg::ParsedStatement,
    catalog: &CatalogSnapshot,
) -> bool {
    let event = if parsed.write_kind() == Some(pg::WriteKind::Delete) { RuleEvent::Delete } else { RuleEvent::Update };
    catalog.shared().rules(action.child).iter().any(|rule| rule.event == event)
}

/// Prepares the statements that rules have made of a foreign key action. Fails with XX000 if none is the action's own,
/// as PostgreSQL does, and with 0A000 if policies could hide children from it.
fn prepare_rewritten_fk_action(
    action: &foreign::Statement,
    analysis: analyzer::Analysis,
    catalog: &Arc<CatalogSnapshot>,
) -> SqlResult<Vec<Arc<CachedQuery>>> {
    let child = catalog.by_id(action.child).ok_or_else(|| SqlError::internal("an action without a table"))?;
    if child.family.row_security {
        return Err(SqlError::unsupported("a foreign key's action on a table with rules and row security"));
    }
    if analysis.main.is_none() {
        let message = format!("referential integrity query on \"{}\" gave unexpected result", child.name);
        return Err(
            SqlError::internal(message).with_hint("This is most likely due to a rule having rewritten the query.")
        );
    }

    analysis
        .statements
        .into_iter()
        .map(|statement| CachedQuery::new(statement, Arc::clone(&action.text), catalog))
        .collect()
}
