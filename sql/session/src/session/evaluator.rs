//! The session as the evaluator of stored expressions, for statements that go through a table's rows without a plan.

use catalog::error::{SqlError, SqlResult};
use parking_lot::Mutex;
use pg::Value;
use table::expression::{Evaluator, Expression};

use super::{Session, host::HostScope};

/// Lends a session to ALTER TABLE, an index build or an integrity check. Their functions then read tables, sequences and settings.
pub(super) struct SessionEvaluator<'a>(Mutex<&'a mut Session>);

impl<'a> SessionEvaluator<'a> {
    /// The session must be on its thread.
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
        // The running statement has its own copy of the catalog, which would replace that change.
        match session.schema_changes == schema_changes {
            true => Ok(value),
            false => Err(SqlError::unsupported("a schema change by a function that another schema change calls")),
        }
    }
}
