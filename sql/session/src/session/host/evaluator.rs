//! Evaluates stored expressions, such as CHECKs and index keys, in a session. Used by statements that scan a table
//! without a query plan, such as CREATE INDEX.

use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult},
};
use parking_lot::Mutex;
use pg::Value;
use table::expression::{Evaluator, Expression};

use super::HostScope;
use crate::session::Session;

/// Evaluates expressions in a session for ALTER TABLE, index builds and integrity checks, so that their functions can
/// read tables, sequences and settings. The session must already be running on its dedicated thread.
pub(crate) struct SessionEvaluator<'a> {
    session: Mutex<&'a mut Session>,
    run_as: RunAs,
}

/// As whom the expressions run. Any role but the current user runs them in a maintenance scope.
#[derive(Clone, Copy)]
enum RunAs {
    CurrentUser,
    /// Those of indexes run as the [`catalog::CatalogSnapshot::code_owner`] of their table, others as the current user.
    OwnerForIndexes,
    /// Each runs as the code owner of its table, and as this role if it has no table.
    OwnerOr(u32),
    Role(u32),
}

impl<'a> SessionEvaluator<'a> {
    /// Creates the evaluator of ALTER TABLE and the like. As in PostgreSQL, it runs defaults, checks and conversions as
    /// the current user, and the indexes that it rebuilds as their table's owner.
    pub(crate) fn for_table_change(session: &'a mut Session) -> Self {
        SessionEvaluator { session: Mutex::new(session), run_as: RunAs::OwnerForIndexes }
    }

    /// Creates the evaluator of deferred exclusion constraints, which the user who commits checks. The worker of a
    /// subscription has not written the rows as itself.
    pub(crate) fn for_deferred_checks(session: &'a mut Session) -> Self {
        let run_as = if session.applies_as_table_owners() { RunAs::OwnerForIndexes } else { RunAs::CurrentUser };
        SessionEvaluator { session: Mutex::new(session), run_as }
    }

    /// Creates the evaluator that rebuilds, analyses or checks a table and its partitions, each as its owner.
    pub(crate) fn for_maintenance(session: &'a mut Session, table: &TableDescriptor) -> Self {
        let run_as = RunAs::OwnerOr(session.snapshot().code_owner(table));
        SessionEvaluator { session: Mutex::new(session), run_as }
    }

    /// Creates the evaluator of CREATE INDEX. The expressions come from the owner of `table`, who must not gain the
    /// rights of a partition's owner by them.
    pub(crate) fn for_new_index(session: &'a mut Session, table: &TableDescriptor) -> Self {
        let run_as = RunAs::Role(session.snapshot().code_owner(table));
        SessionEvaluator { session: Mutex::new(session), run_as }
    }

    /// Returns the role as which `expression` runs; `None` for the current user.
    fn role_for(&self, expression: &Expression, session: &Session) -> Option<u32> {
        let owner = || {
            let catalog = session.snapshot();
            // A table that the catalog lacks is being created by the current user.
            catalog.by_id(expression.table_id()?).map(|table| catalog.code_owner(table))
        };
        match self.run_as {
            RunAs::OwnerForIndexes if expression.is_of_index() => owner(),
            RunAs::CurrentUser | RunAs::OwnerForIndexes => None,
            RunAs::OwnerOr(role) => Some(owner().unwrap_or(role)),
            RunAs::Role(role) => Some(role),
        }
    }

    /// Fires the events that are due before a schema change reads the rows of the table with this id.
    pub(crate) fn fire_triggers_before_ddl_scan(&self, table: u32) -> SqlResult<()> {
        self.session.lock().fire_rewrite_events_before_scan(table)
    }
}

impl Evaluator for SessionEvaluator<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        let mut session = self.session.lock();
        let schema_changes = session.state.name_resolution.schema_changes;

        let role = self.role_for(expression, &session);
        let scope = role.map(|role| session.enter_maintenance_scope(role)).transpose()?;
        let value = session.with_runtime(expression.catalog(), HostScope::default(), |_, runtime| {
            Evaluator::evaluate(runtime, expression, registers)
        });
        let left = scope.map(|scope| session.leave_maintenance_scope(scope));
        let value = value?;
        left.transpose()?;

        // Fail if the expression has called a function that ran DDL. The enclosing DDL statement works on its own copy
        // of the catalog, and would overwrite that change.
        if session.state.name_resolution.schema_changes != schema_changes {
            return Err(SqlError::unsupported("a schema change by a function that another schema change calls")
                .with_hint(
                    "SET and RESET of the search path or the role count as one. Use the function's clause SET.",
                ));
        }
        Ok(value)
    }
}
