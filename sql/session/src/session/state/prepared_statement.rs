//! Prepared statements, and a session's list of them by name.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicI64},
};

use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::PgType,
};
use gateway::Gateway;
use syntax::Command;

use super::statement_memory::StatementMemory;
use crate::{
    plan::{Analysis, PlanKind, StatementPlan},
    session::{settings::log_settings::LogClass, utility::UtilityStatement},
};
use syntax::normalise::QueryIds;

#[derive(Clone, Debug)]
pub(crate) struct PreparedStatement {
    pub sql: String,
    pub command: Command,
    /// The parameter types, as declared by the client or inferred at the first planning.
    pub declared: Vec<PgType>,
    pub plan: Arc<StatementPlan>,
    /// The context in which the statement's names were resolved. `None` if it was not analysed, or after DISCARD PLANS.
    pub analysis: Option<Arc<Analysis>>,
    /// Whether parsing was skipped, because a cached plan matched the text apart from its literals. `command` is then
    /// only a placeholder.
    pub unparsed: bool,
    /// Whether the statement comes from the simple protocol. If so, replanning may change its result columns, because
    /// the client has not received a RowDescription in advance.
    pub simple: bool,
    /// The data shown in `pg_prepared_statements` or `pg_cursors`; `None` for an unnamed statement.
    pub named: Option<StatementOrCursorMetadata>,
    /// The number of characters before `sql` in the message with its PREPARE. As in PostgreSQL, the position of an
    /// error in a later analysis counts from the start of that message.
    pub sql_offset: u32,
    /// The number of characters before the statement in the Query message that runs it.
    pub message_offset: u32,
    /// The statement to run for [`crate::plan::PlanKind::Utility`].
    pub utility: Option<Arc<UtilityStatement>>,
    /// The result of [`PreparedStatement::query_ids`], once somebody has needed it.
    pub query_ids: OnceLock<QueryIds>,
    pub memory: StatementMemory,
}

impl PreparedStatement {
    /// Creates an unnamed prepared statement from an existing plan, without parsing its text.
    pub(crate) fn new(sql: String, plan: Arc<StatementPlan>) -> Self {
        PreparedStatement {
            memory: StatementMemory::of_text(&sql),
            sql,
            command: Command::Empty,
            declared: Vec::new(),
            plan,
            analysis: None,
            unparsed: false,
            simple: false,
            named: None,
            sql_offset: 0,
            message_offset: 0,
            utility: None,
            query_ids: OnceLock::new(),
        }
    }

    /// Returns the id under which the statement is counted, and under which its advice is stashed.
    pub(crate) fn query_ids(&self) -> QueryIds {
        *self.query_ids.get_or_init(|| syntax::normalise::query_ids(&self.sql))
    }
}

/// The origin of a named statement or cursor, for `pg_prepared_statements` and `pg_cursors`.
#[derive(Clone, Debug)]
pub(crate) struct StatementOrCursorMetadata {
    /// The text of the PREPARE, the DECLARE or the Parse message.
    pub statement: String,
    /// The creation time, in microseconds since 1970.
    pub at_us: u64,
    /// Whether the statement or cursor was created by SQL (PREPARE, DECLARE) rather than by a protocol message.
    pub by_sql: bool,
    /// The number of runs with a custom plan, and with a generic plan.
    pub plan_counts: Arc<[AtomicI64; 2]>,
}

impl StatementOrCursorMetadata {
    /// Describes a statement or cursor that is created now.
    pub fn new(statement: &str, by_sql: bool, gateway: &Gateway) -> Self {
        StatementOrCursorMetadata {
            statement: statement.to_owned(),
            at_us: gateway.now_us(),
            by_sql,
            plan_counts: Arc::default(),
        }
    }
}

/// The statements of Parse messages and of PREPARE, which share one name space. `""` is the unnamed statement.
#[derive(Default)]
pub(crate) struct PreparedStatements(BTreeMap<String, Arc<PreparedStatement>>);

impl PreparedStatements {
    pub fn get(&self, name: &str) -> Option<&Arc<PreparedStatement>> {
        self.0.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Arc<PreparedStatement>)> {
        self.0.iter()
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<PreparedStatement>> {
        self.0.remove(name)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Stores a statement, which replaces only the unnamed one. `source` is called for a named statement. Fails with
    /// 42P05 or 53200.
    pub fn add(
        &mut self,
        name: &str,
        prepared: PreparedStatement,
        source: impl FnOnce() -> StatementOrCursorMetadata,
    ) -> SqlResult<()> {
        if name.is_empty() {
            self.0.remove(name);
        } else if self.0.contains_key(name) {
            sql_bail!(DUPLICATE_PREPARED_STATEMENT, "prepared statement \"{name}\" already exists");
        }

        let named = (!name.is_empty()).then(source);
        let mut prepared = PreparedStatement { named, ..prepared };
        prepared.keep(name)?;
        self.0.insert(name.to_owned(), Arc::new(prepared));
        Ok(())
    }

    /// Puts `new` in the place of `old`, if that is still stored.
    pub fn replace(&mut self, old: &Arc<PreparedStatement>, new: &Arc<PreparedStatement>) {
        if let Some(stored) = self.0.values_mut().find(|stored| Arc::ptr_eq(stored, old)) {
            *stored = Arc::clone(new);
        }
    }

    /// Runs DISCARD PLANS: each prepared statement will be analysed again at its next use.
    pub fn discard_plans(&mut self) {
        for prepared in self.0.values_mut() {
            Arc::make_mut(prepared).analysis = None;
        }
    }

    /// Classifies a statement as PostgreSQL's `GetCommandLogLevel` does.
    pub fn log_class(&self, prepared: &PreparedStatement) -> LogClass {
        let of_rows = |changes_rows| if changes_rows { LogClass::Mod } else { LogClass::All };
        match &prepared.plan.kind {
            PlanKind::Key(_) | PlanKind::Query(_) => of_rows(prepared.plan.changes_rows()),
            PlanKind::InsertAsOf(_) => LogClass::Mod,
            PlanKind::Copy(copy) => of_rows(copy.what.from),
            PlanKind::Define(_) | PlanKind::CreateAs(_) => LogClass::Ddl,
            PlanKind::Utility => prepared.utility.as_ref().map_or(LogClass::Ddl, |utility| utility.log_class()),
            PlanKind::Explain(explain) if explain.options.analyze => match explain.inner.command {
                Command::CreateAs(_) => LogClass::Ddl,
                // The statement under EXPLAIN ANALYZE is not planned yet, so assume that it modifies rows.
                _ => LogClass::Mod,
            },
            PlanKind::Execute(_) => {
                of_rows(self.executed_by(prepared).is_some_and(|executed| executed.plan.changes_rows()))
            }
            PlanKind::Explain(_)
            | PlanKind::Control(_)
            | PlanKind::Empty
            | PlanKind::Declare(_)
            | PlanKind::Prepare(_)
            | PlanKind::Fetch(_) => LogClass::All,
        }
    }

    /// Returns the prepared statement that an EXECUTE names; `None` for any other statement.
    pub fn executed_by(&self, prepared: &PreparedStatement) -> Option<&PreparedStatement> {
        let PlanKind::Execute(execute) = &prepared.plan.kind else { return None };
        self.0.get(&execute.name).map(|executed| &**executed)
    }
}

/// Returns error 26000 for an unknown prepared statement.
pub(crate) fn no_statement_error(name: &str) -> SqlError {
    let message = if name.is_empty() {
        "unnamed prepared statement does not exist".to_owned()
    } else {
        format!("prepared statement \"{name}\" does not exist")
    };
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}
