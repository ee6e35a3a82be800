//! Evaluates stored expressions, such as CHECKs and index keys, in a session. Used by statements that scan a table
//! without a query plan, such as CREATE INDEX.

use catalog::{
    TableDescriptor,
    access::Securable,
    error::{SqlError, SqlResult},
};
use parking_lot::Mutex;
use pg::Value;
use table::expression::{Evaluator, Expression};

use super::HostScope;
use crate::session::Session;

/// Evaluates expressions in a session for ALTER TABLE, index builds and integrity checks, so that their functions can
/// read tables, sequences and settings.
pub struct SessionEvaluator<'a> {
    session: Mutex<&'a mut Session>,
    /// The role as which the expressions run, in a security-restricted operation.
    run_as_role: Option<u32>,
}

impl<'a> SessionEvaluator<'a> {
    /// Creates an evaluator that uses `session`. The session must already be running on its dedicated thread.
    pub fn new(session: &'a mut Session) -> Self {
        SessionEvaluator { session: Mutex::new(session), run_as_role: None }
    }

    /// Like `new`, for building or checking the indexes of a table. Their functions run as the table's owner, so that
    /// the owner cannot gain the privileges of the user who maintains the table.
    pub(crate) fn for_indexes(session: &'a mut Session, table: &TableDescriptor) -> Self {
        let catalog = session.snapshot();
        let owner = catalog.protection(&Securable::table(table)).owner;
        SessionEvaluator { session: Mutex::new(session), run_as_role: Some(owner) }
    }

    /// Fires the events that are due before a schema change reads the rows of the table with this id.
    pub(crate) fn fire_triggers_before_ddl_scan(&self, table: u32) -> SqlResult<()> {
        self.session.lock().fire_rewrite_events_before_scan(table)
    }
}

impl Evaluator for SessionEvaluator<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        let mut session = self.session.lock();
        let schema_changes = session.name_resolution.schema_changes;

        let depth =
            self.run_as_role.map(|owner| session.settings_editor().enter_security_restricted(owner)).transpose()?;
        let value = session.with_runtime(expression.catalog(), HostScope::default(), |_, runtime| {
            Evaluator::evaluate(runtime, expression, registers)
        });
        if let Some(depth) = depth {
            session.settings.leave_function_frames(depth);
        }
        let value = value?;

        // Fail if the expression has called a function that ran DDL. The enclosing DDL statement works on its own copy
        // of the catalog, and would overwrite that change.
        if session.name_resolution.schema_changes != schema_changes {
            return Err(SqlError::unsupported("a schema change by a function that another schema change calls"));
        }
        Ok(value)
    }
}
