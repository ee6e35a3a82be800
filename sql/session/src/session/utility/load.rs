//! LOAD. PL/pgSQL and the extensions are part of FlareDB, so loading their libraries only reserves the names of their
//! settings. Any other library fails with 0A000.

use catalog::{
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState},
};
use futures::future::BoxFuture;

use super::UtilityStatement;
use crate::session::{Session, protocol::portal::RunningStatement, settings::log_settings::LogClass};

/// A LOAD statement, with the name of the library's file.
#[derive(Debug)]
pub(super) struct LoadStatement(pub String);

impl UtilityStatement for LoadStatement {
    fn log_class(&self) -> LogClass {
        LogClass::All
    }

    fn run<'a>(&'a self, session: &'a mut Session, _: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            if !session.snapshot().is_superuser() {
                return Err(denied(format!("access to library \"{}\" is not allowed", self.0)));
            }

            match self.0.strip_prefix("$libdir/").unwrap_or(&self.0) {
                "plpgsql" => {
                    for name in session.settings.reserve_plpgsql_prefix() {
                        let message = format!("invalid configuration parameter name \"{name}\", removing it");
                        let warning = SqlError::notice(Severity::Warning, SqlState::INVALID_NAME, message);
                        session.outbox.add_notice(warning.with_detail("\"plpgsql\" is now a reserved prefix."));
                    }
                }
                "pg_plan_advice" => {}
                library if pg::extensions::named(library).is_some() => {}
                library => return Err(SqlError::unsupported(format!("LOAD of the library \"{library}\""))),
            }
            Ok(RunningStatement::new_completed("LOAD"))
        })
    }
}
