//! The statements of two-phase commit: PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED. All fail with 0A000.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;

use super::{UtilityStatement, shared};
use crate::session::{Session, protocol::portal::RunningStatement, settings::log_settings::LogClass};

/// As in PostgreSQL, a PREPARE TRANSACTION that fails ends the transaction.
#[derive(Debug)]
struct PrepareTransaction;

pub(super) fn read(_: &str, body: &str) -> SqlResult<Option<Arc<dyn UtilityStatement>>> {
    let mut words = body.split_ascii_whitespace();
    let (Some(first), Some(second), Some(name)) = (words.next(), words.next(), words.next()) else { return Ok(None) };
    match format!("{first} {second}").to_ascii_uppercase().as_str() {
        _ if !name.starts_with('\'') => Ok(None),
        "PREPARE TRANSACTION" => Ok(Some(shared(PrepareTransaction))),
        said @ ("COMMIT PREPARED" | "ROLLBACK PREPARED") => Err(SqlError::unsupported(said)),
        _ => Ok(None),
    }
}

impl UtilityStatement for PrepareTransaction {
    fn log_class(&self) -> LogClass {
        LogClass::All
    }
    fn run<'a>(&'a self, session: &'a mut Session, _: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            session.portals.close_unheld();
            session.end_transaction(false, false).await?;
            Err(SqlError::unsupported("PREPARE TRANSACTION"))
        })
    }
}
