//! The call frame of one running user-defined function. It tracks catalog changes and runs the function's statements.

use std::{borrow::Cow, cell::RefCell, rc::Rc};

use analyzer::{Analysis, Analyzer};
use pg::{
    CallScope, ParsedStatement, Result, Rows, Runtime, SessionSnapshot, User, Value,
    eval::RowEnvironment,
    host::{RowSink, StatementHost},
    interrupt::AbortScope,
    parsed::not_yet,
};

use super::{
    cache::{AnalysisContext, PreparedStatement, RoutineCache, register_user_types_with_kernels},
    detached,
};

/// The catalog and the runtime in which one call of a function runs its statements.
pub(super) struct CallFrame<'a> {
    routine_cache: Rc<RoutineCache>,
    analysis_context: RefCell<Rc<AnalysisContext>>,
    /// The runtime for the catalog of `analysis_context`.
    expression_runtime: RefCell<Rc<Runtime<'a>>>,
    /// The planner may be the caller, and no abort of it may unwind the function's statements.
    _abort_scope: AbortScope,
}

/// Returns the runtime in which a function's body evaluates its expressions.
fn function_body_expression_runtime<'a>(
    caller: &Runtime<'a>,
    view: &AnalysisContext,
    scope: &'a CallScope,
    routines: &Rc<RoutineCache>,
) -> Runtime<'a> {
    let described_catalog = caller.host().statements().and_then(StatementHost::described_catalog);
    caller.for_body(described_catalog.as_ref().unwrap_or(&view.catalog), scope, Rc::<RoutineCache>::clone(routines))
}

impl<'a> CallFrame<'a> {
    /// Creates the call frame for one function call.
    pub(super) fn new(caller: &Runtime<'a>, scope: &'a CallScope) -> Result<Self> {
        let abort_scope = AbortScope::forbidding();
        let routines = RoutineCache::for_calling_statement(caller)?;
        let view = routines.current_analysis_context(caller)?;
        let runtime = function_body_expression_runtime(caller, &view, scope, &routines);
        Ok(CallFrame {
            routine_cache: routines,
            analysis_context: RefCell::new(view),
            expression_runtime: RefCell::new(Rc::new(runtime)),
            _abort_scope: abort_scope,
        })
    }

    #[inline]
    pub(super) fn expression_runtime(&self) -> Rc<Runtime<'a>> {
        Rc::clone(&self.expression_runtime.borrow())
    }

    /// Returns the number that identifies the current [`AnalysisContext`].
    #[inline]
    pub(super) fn analysis_context_generation(&self) -> u64 {
        self.analysis_context.borrow().generation
    }

    /// Returns the session's current user, search path and settings, for analysing a statement.
    pub(super) fn session_snapshot(&self) -> SessionSnapshot {
        let runtime = self.expression_runtime();
        let user = runtime.authority().map_or_else(|| runtime.session_snapshot.user.clone(), User::of);
        SessionSnapshot { user, schemas: runtime.schemas(), ..runtime.current_session_snapshot() }
    }

    /// Returns the standard form of a text that the function is to run; see [`pg::backslashes`].
    pub(super) fn standard_text<'t>(&self, text: &'t str) -> Result<Cow<'t, str>> {
        // Most texts have no backslash, and need no copy of the session's state.
        if text.contains('\\') { self.session_snapshot().standard_text(text) } else { Ok(Cow::Borrowed(text)) }
    }

    /// Like [`CallFrame::standard_text`], for the body of a function.
    pub(super) fn standard_body<'t>(&self, function: &'t pg::catalog::Function) -> Result<Cow<'t, str>> {
        let source = function.source.as_str();
        if source.contains('\\') { self.session_snapshot().standard_body(function) } else { Ok(Cow::Borrowed(source)) }
    }

    pub(super) fn analysis_context(&self) -> Rc<AnalysisContext> {
        Rc::clone(&self.analysis_context.borrow())
    }

    /// Returns the session's statement interface. Fails with 0A000 if there is no session.
    pub(super) fn session(&self) -> Result<&'a dyn StatementHost> {
        self.expression_runtime()
            .host()
            .statements()
            .ok_or_else(|| not_yet("a function that runs statements in an index, a constraint or a domain"))
    }

    /// Picks up changes to the session's catalog, user or search path, which any statement may have made.
    pub(super) fn refresh_analysis_context(&self) -> Result<()> {
        let runtime = self.expression_runtime();
        if runtime.host().statements().is_some() {
            let view = self.routine_cache.current_analysis_context(&runtime)?;
            // A runtime is bound to one catalog, so a new catalog needs a new runtime.
            if !Rc::ptr_eq(&view, &self.analysis_context.borrow()) {
                self.expression_runtime.replace(Rc::new(function_body_expression_runtime(
                    &runtime,
                    &view,
                    runtime.call_scope(),
                    &self.routine_cache,
                )));
            }
            self.analysis_context.replace(view);
        }

        // A nested statement may have replaced the thread's current catalog and types.
        self.expression_runtime().activate();
        Ok(())
    }

    /// Starts the analysis of a statement of the function, under `session`.
    pub(super) fn analyzer<'s>(&self, view: &'s AnalysisContext, session: &'s SessionSnapshot) -> Analyzer<'s> {
        let transition_tables = self.expression_runtime().call_scope().transition_relations();
        Analyzer::new(&view.catalog, session).with_transition_tables(transition_tables)
    }

    /// Sends the notices of an analysis to the client, and returns the rest of it.
    pub(super) fn send_analysis_notices(&self, analysis: Result<Analysis>) -> Result<Analysis> {
        let runtime = self.expression_runtime();
        let mut analysis = analysis?;
        runtime.activate();
        for notice in analysis.notices.drain(..) {
            runtime.host().notice(notice.with_position(None));
        }
        Ok(analysis)
    }

    /// Prepares a statement and locks its tables. If the catalog has changed by the time the locks are held, calls
    /// `prepare` again.
    pub(super) fn prepare_statement_with_locks(
        &self,
        mut prepare: impl FnMut() -> Result<Rc<PreparedStatement>>,
    ) -> Result<Rc<PreparedStatement>> {
        loop {
            let prepared = prepare()?;
            if self.try_lock_tables(&prepared)? {
                return Ok(prepared);
            }
        }
    }

    /// Takes a statement's table locks. Returns `false` if the catalog has changed, so that the statement must be
    /// prepared again.
    pub(super) fn try_lock_tables(&self, prepared: &PreparedStatement) -> Result<bool> {
        let runtime = self.expression_runtime();
        runtime.host().interrupted()?;
        // Only a VOLATILE function may write.
        if let Some(command) = prepared.writing_command {
            runtime.call_scope().check_writes(command)?;
        }

        // A plain select list uses no table.
        if let Some(session) = runtime.host().statements()
            && prepared.expressions.is_none()
            && !session.lock(&prepared.nested)?
        {
            self.refresh_analysis_context()?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Runs a statement whose tables are already locked; see [`StatementHost::execute`]. A procedure that EXECUTE calls
    /// may not end the transaction.
    pub(super) fn run_into_sink(
        &self,
        prepared: &PreparedStatement,
        parameters: &[Value],
        limit: Option<u64>,
        sink: &mut RowSink<'_>,
    ) -> Result<u64> {
        let runtime = self.expression_runtime();
        let statement = &prepared.nested.statement;
        let atomic_scope = prepared.nested.is_dynamic.then(|| runtime.call_scope().to_atomic());
        let scope = atomic_scope.as_ref().unwrap_or(runtime.call_scope());

        let count = if let Some(expressions) = &prepared.expressions {
            // A plain select list is evaluated here, without a plan.
            register_user_types_with_kernels(statement);
            let atomic_runtime = atomic_scope.as_ref().map(|scope| {
                runtime.for_body(runtime.catalog(), scope, Rc::<RoutineCache>::clone(&self.routine_cache))
            });
            let mut environment = RowEnvironment::new(&[], parameters, atomic_runtime.as_ref().unwrap_or(&runtime));
            sink(expressions.iter().map(|expression| expression.eval(&mut environment)).collect::<Result<_>>()?)?;
            1
        } else if runtime.host().statements().is_none() {
            // There is no session, as in an index expression. The query can run only if it reads no table.
            let mut rows = detached::run_query_without_session(statement, parameters, &runtime)?;
            rows.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
            let count = rows.len() as u64;
            for row in rows {
                sink(row)?;
            }
            count
        } else {
            self.session()?.execute(&prepared.nested, parameters, scope, limit, sink)?
        };

        // The statement may have changed the catalog, the user or the search path.
        self.refresh_analysis_context().map(|()| count)
    }

    /// Like [`CallFrame::run_into_sink`], but returns the rows.
    pub(super) fn run_and_collect(
        &self,
        prepared: &PreparedStatement,
        parameters: &[Value],
        limit: Option<u64>,
    ) -> Result<Rows> {
        let mut rows = Rows::new();
        self.run_into_sink(prepared, parameters, limit, &mut |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Analyses and runs a statement without parameters. Returns its columns and its rows.
    pub(super) fn run_parsed(&self, parsed: &ParsedStatement) -> Result<(Vec<pg::Column>, Rows)> {
        let prepared = self.prepare_statement_with_locks(|| {
            let analysis =
                analyzer::analyze(parsed, &self.analysis_context().catalog, &[], false, &self.session_snapshot());
            let statement = self.send_analysis_notices(analysis)?.into_single()?;
            PreparedStatement::new(statement, parsed.text(), &self.expression_runtime())
        })?;
        Ok((prepared.nested.statement.columns(), self.run_and_collect(&prepared, &[], None)?))
    }

    /// Runs a statement that is neither a query nor a change of rows.
    pub(super) fn run_utility(&self, text: &str) -> Result<u64> {
        self.expression_runtime().call_scope().check_writes(&command_name(text))?;
        let count = self.session()?.utility(text)?;
        self.refresh_analysis_context().map(|()| count)
    }
}

/// The first word of a statement; two words for CREATE, ALTER and DROP.
pub(super) fn command_name(text: &str) -> String {
    let words = text.split_whitespace().map(str::to_uppercase);
    let words = Vec::from_iter(
        words.filter(|word| !matches!(&**word, "OR" | "REPLACE" | "TEMP" | "TEMPORARY" | "UNIQUE")).take(2),
    );

    match &words[..] {
        [first, _] if !matches!(&**first, "CREATE" | "ALTER" | "DROP") => first.clone(),
        _ => words.join(" "),
    }
}
