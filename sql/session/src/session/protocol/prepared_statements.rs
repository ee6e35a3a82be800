//! A session's prepared statements by name.

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::{SqlError, SqlResult, SqlState};
use syntax::Command;

use super::portal::PreparedStatement;
use crate::{
    plan::PlanKind,
    session::{host::tables::StatementOrCursorMetadata, settings::log_settings::LogClass},
};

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
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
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
