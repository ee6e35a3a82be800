//! The call frame of one running user-defined function. It tracks catalog changes and runs the function's statements.

use std::{cell::RefCell, rc::Rc, sync::Arc};

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::Value;

use super::cache::{CatalogView, PreparedStatement, RoutineCache};
use crate::{
    CallScope, ParsedStatement, Rows, SessionSnapshot, Statement,
    catalog::session_snapshot::User,
    eval::RowEnvironment,
    functions::host::{RowSink, StatementHost},
    parse::parsed::not_yet,
    runtime::Runtime,
};

pub(super) struct CallFrame<'a> {
    routines: Rc<RoutineCache>,
    view: RefCell<Rc<CatalogView>>,
    /// The runtime for the analyser's catalog of `view`.
    runtime: RefCell<Rc<Runtime<'a>>>,
}

impl<'a> CallFrame<'a> {
    /// Creates the call frame for one function call. `code` is a body that is not in the catalog, such as that of a DO
    /// block.
    pub(super) fn new(caller: &Runtime<'a>, scope: &'a CallScope, code: Option<&str>) -> Result<Self> {
        let routines = RoutineCache::for_caller(caller)?;
        routines.register_texts(code.map(|code| format!("DO {code}")));
        let view = routines.current_view(caller)?;
        let runtime = caller.for_body(&view.names, scope, Rc::<RoutineCache>::clone(&routines));
        Ok(CallFrame { routines, view: RefCell::new(view), runtime: RefCell::new(Rc::new(runtime)) })
    }

    #[inline]
    pub(super) fn runtime(&self) -> Rc<Runtime<'a>> {
        Rc::clone(&self.runtime.borrow())
    }

    /// Returns the number that identifies the current [`CatalogView`].
    #[inline]
    pub(super) fn generation(&self) -> u64 {
        self.view.borrow().generation
    }

    /// Returns the session's current user, search path and settings, for analysing a statement.
    pub(super) fn session_snapshot(&self) -> SessionSnapshot {
        let runtime = self.runtime();
        let user = runtime.authority().map_or_else(|| runtime.session_snapshot.user.clone(), User::of);
        SessionSnapshot { user, schemas: runtime.schemas(), ..runtime.current_session_snapshot() }
    }

    pub(super) fn view(&self) -> Rc<CatalogView> {
        Rc::clone(&self.view.borrow())
    }

    /// Returns the session's statement interface. Fails with 0A000 if there is no session.
    pub(super) fn session(&self) -> Result<&'a dyn StatementHost> {
        self.runtime()
            .host()
            .statements()
            .ok_or_else(|| not_yet("a function that runs statements in an index, a constraint or a domain"))
    }

    /// Picks up changes to the session's catalog, user or search path, which any statement may have made.
    pub(super) fn refresh(&self) -> Result<()> {
        let runtime = self.runtime();
        if runtime.host().statements().is_some() {
            let view = self.routines.current_view(&runtime)?;
            if !Arc::ptr_eq(&view.names, runtime.shared_catalog()?) {
                let routines = Rc::<RoutineCache>::clone(&self.routines);
                self.runtime.replace(Rc::new(runtime.for_body(&view.names, runtime.call_scope(), routines)));
            }
            self.view.replace(view);
        }
        self.runtime().activate();
        Ok(())
    }

    /// Locks the tables of a dynamic statement, and makes its names known to the runtime.
    pub(super) fn lock_and_register(&self, text: &str) -> Result<()> {
        if let Some(session) = self.runtime().host().statements() {
            self.routines.register_texts(session.lock_dynamic(text)?);
            self.refresh()?;
        }
        Ok(())
    }

    /// Prepares a statement and locks its tables. If the catalog has changed by the time the locks are held, calls
    /// `prepare` again.
    pub(super) fn prepare_and_lock(
        &self,
        mut prepare: impl FnMut() -> Result<Rc<PreparedStatement>>,
    ) -> Result<Rc<PreparedStatement>> {
        loop {
            let prepared = prepare()?;
            if self.try_lock(&prepared)? {
                return Ok(prepared);
            }
        }
    }

    /// Takes a statement's table locks. Returns `false` if the catalog has changed, so that the statement must be
    /// prepared again.
    pub(super) fn try_lock(&self, prepared: &PreparedStatement) -> Result<bool> {
        let runtime = self.runtime();
        runtime.host().interrupted()?;
        prepared.writing_command.map_or(Ok(()), |command| runtime.call_scope().check_writes(command))?;
        match runtime.host().statements().filter(|_| prepared.expressions.is_none()) {
            Some(session) if !session.lock(&prepared.nested)? => self.refresh().map(|()| false),
            _ => Ok(true),
        }
    }

    /// Runs a statement whose tables are already locked; see [`StatementHost::execute`]. A procedure that EXECUTE calls
    /// may not end the transaction.
    pub(super) fn run_into(
        &self,
        prepared: &PreparedStatement,
        parameters: &[Value],
        limit: Option<u64>,
        sink: &mut RowSink<'_>,
    ) -> Result<u64> {
        let (runtime, statement) = (self.runtime(), &prepared.nested.statement);
        let atomic = prepared.nested.is_dynamic.then(|| runtime.call_scope().to_atomic());
        let scope = atomic.as_ref().unwrap_or(runtime.call_scope());
        let count = if let Some(expressions) = &prepared.expressions {
            let body_runtime = atomic
                .as_ref()
                .map(|scope| runtime.for_body(&self.view().names, scope, Rc::<RoutineCache>::clone(&self.routines)));
            let mut environment = RowEnvironment::new(&[], parameters, body_runtime.as_ref().unwrap_or(&runtime));
            sink(expressions.iter().map(|expression| expression.eval(&mut environment)).collect::<Result<_>>()?)?;
            1
        } else if runtime.host().statements().is_none() && statement.relations().is_empty() {
            // FlareDB's executor needs a session, but a domain's CHECK constraint that runs while a value is parsed has
            // none. In that case run the query with the rupg library's executor.
            let mut rows = rupg_exec::prepare(statement.query().clone(), &*runtime)?.run(parameters, &*runtime)?;
            rows.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
            let count = rows.len() as u64;
            rows.into_iter().try_for_each(sink)?;
            count
        } else {
            self.session()?.execute(&prepared.nested, parameters, scope, limit, sink)?
        };
        self.refresh().map(|()| count)
    }

    /// Like [`CallFrame::run_into`], but returns the rows.
    pub(super) fn run(&self, prepared: &PreparedStatement, parameters: &[Value], limit: Option<u64>) -> Result<Rows> {
        let mut rows = Rows::new();
        self.run_into(prepared, parameters, limit, &mut |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Analyses and runs a statement without parameters. Returns its columns and its rows.
    pub(super) fn run_parsed(&self, parsed: &ParsedStatement) -> Result<(Vec<crate::Column>, Rows)> {
        self.lock_and_register(parsed.text())?;
        let prepared = self.prepare_and_lock(|| {
            let runtime = self.runtime();
            let statement =
                Statement::new(parsed, Arc::clone(runtime.shared_catalog()?), &[], false, &self.session_snapshot())?;
            statement.check_privileges()?;
            PreparedStatement::new(statement, &runtime)
        })?;
        Ok((prepared.nested.statement.columns(), self.run(&prepared, &[], None)?))
    }

    /// Runs a statement that is neither a query nor a change of rows.
    pub(super) fn run_utility(&self, text: &str) -> Result<u64> {
        self.runtime().call_scope().check_writes(&command_name(text))?;
        let count = self.session()?.utility(text)?;
        self.refresh().map(|()| count)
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
