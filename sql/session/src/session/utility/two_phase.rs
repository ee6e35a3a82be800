//! PREPARE TRANSACTION, which fails with 0A000 like the other statements of two-phase commit.

use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;

use super::UtilityStatement;
use crate::session::{Session, protocol::portal::RunningStatement, settings::log_settings::LogClass};

/// As in PostgreSQL, a PREPARE TRANSACTION that fails ends the transaction.
#[derive(Debug)]
pub(super) struct PrepareTransaction;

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
