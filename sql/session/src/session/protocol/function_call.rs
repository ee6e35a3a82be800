//! The protocol's FunctionCall message (PostgreSQL manual, 55.2.5), through which libpq and JDBC use large objects.

use bytes::{Buf, Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail},
    name::quoted,
    types::Format,
};
use futures::future::BoxFuture;

use crate::session::{Session, Step};

/// The name of the call's statement and portal. It contains a NUL, so no client can name them.
const FUNCTION_CALL_STATEMENT_NAME: &str = "\0function call";

/// A call of a function by its oid.
#[derive(Debug)]
pub struct FunctionCall {
    /// The function's `pg_proc.oid`.
    pub function: u32,
    /// The formats of the arguments: none (all text), one for all, or one for each.
    pub formats: Vec<Format>,
    /// The arguments; `None` is NULL.
    pub arguments: Vec<Option<Bytes>>,
    /// The format in which the result is wanted.
    pub result_format: Format,
}

impl Session {
    /// Runs a function call like a SELECT of it, and commits unless a transaction block is open. Returns the result as
    /// FunctionCallResponse holds it: its length, or -1 for NULL, and its bytes.
    ///
    /// Fails with 42883 for an unknown oid, with 0A000 for a user-defined function, and with 08P01 for the wrong number
    /// of arguments.
    pub fn function_call(&mut self, call: FunctionCall) -> BoxFuture<'_, SqlResult<Bytes>> {
        Box::pin(async move {
            self.await_database().await?;
            let result = self.run_function_call(call).await;
            self.close_portal(FUNCTION_CALL_STATEMENT_NAME);
            self.close_statement(FUNCTION_CALL_STATEMENT_NAME);

            let value = result?;
            self.sync().await.map(|()| value)
        })
    }

    /// Runs the call as `SELECT function($1, …)` through Parse, Bind and Execute, and returns its encoded value.
    async fn run_function_call(&mut self, call: FunctionCall) -> SqlResult<Bytes> {
        let FunctionCall { function, formats, arguments, result_format } = call;
        let (name, types) = match pg::catalog::builtin::function(function).filter(|_| function < pg::oids::FIRST_USER) {
            Some(row) => (row.name.clone(), row.input_types.clone()),
            None if self.snapshot().object_with(function).is_some() => {
                return Err(SqlError::unsupported("a FunctionCall message for a user-defined function"));
            }
            None => sql_bail!(UNDEFINED_FUNCTION, "function with OID {function} does not exist"),
        };

        if arguments.len() != types.len() {
            let supplied = arguments.len();
            let required = types.len();
            let message =
                format!("function call message contains {supplied} arguments but function requires {required}");
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }

        let parameters = Vec::from_iter((1..=types.len()).map(|number| format!("${number}"))).join(", ");
        self.parse(FUNCTION_CALL_STATEMENT_NAME, &format!("SELECT pg_catalog.{}({parameters})", quoted(&name)), &types)
            .await?;
        self.bind(FUNCTION_CALL_STATEMENT_NAME, FUNCTION_CALL_STATEMENT_NAME, &formats, arguments, &[result_format])
            .await?;
        let no_row_limit = 0;
        let is_last_before_sync = true;
        self.execute(FUNCTION_CALL_STATEMENT_NAME, no_row_limit, is_last_before_sync).await?;

        let mut row = BytesMut::new();
        while let Some(step) = self.next().await? {
            if let Step::Rows(batch) = step
                && !batch.is_empty()
            {
                batch.encode_row_in(0, &[result_format], self.client_encoding(), &mut row)?;
            }
        }

        // A row begins with the number of its columns.
        row.try_get_i16().map_err(|_| SqlError::internal("a function call has no result"))?;
        Ok(row.freeze())
    }
}
