//! Evaluates stored expressions, such as CHECKs and index keys, in a session. Used by statements that scan a table
//! without a query plan, such as CREATE INDEX.

use catalog::error::{SqlError, SqlResult};
use parking_lot::Mutex;
use pg::Value;
use table::expression::{Evaluator, Expression};

use super::{Session, host::HostScope};

/// Evaluates expressions in a session for ALTER TABLE, index builds and integrity checks, so that their functions can
/// read tables, sequences and settings.
pub(super) struct SessionEvaluator<'a>(Mutex<&'a mut Session>);

impl<'a> SessionEvaluator<'a> {
    /// Creates an evaluator that uses `session`. The session must already be running on its dedicated thread.
    pub fn new(session: &'a mut Session) -> Self {
        SessionEvaluator(Mutex::new(session))
    }
}

impl Evaluator for SessionEvaluator<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        let mut session = self.0.lock();
        let schema_changes = session.schema_changes;
        let value = session.with_runtime(expression.names(), HostScope::default(), |_, runtime| {
            Evaluator::evaluate(runtime, expression, registers)
        })?;
        // Fail if the expression has called a function that ran DDL. The enclosing DDL statement works on its own copy
        // of the catalog, and would overwrite that change.
        match session.schema_changes == schema_changes {
            true => Ok(value),
            false => Err(SqlError::unsupported("a schema change by a function that another schema change calls")),
        }
    }
}
