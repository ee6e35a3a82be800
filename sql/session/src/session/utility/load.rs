//! LOAD. PL/pgSQL and the extensions are part of FlareDB, so loading their libraries only reserves the names of their
//! settings. Any other library fails with 0A000.

use catalog::{
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState},
};

use crate::session::{SettingsEditor, state::RunningStatement};

/// Runs LOAD for the library in `file`.
pub(super) fn run(editor: SettingsEditor<'_>, file: &str) -> SqlResult<RunningStatement> {
    if !editor.snapshot().is_superuser() {
        return Err(denied(format!("access to library \"{file}\" is not allowed")));
    }

    match file.strip_prefix("$libdir/").unwrap_or(file) {
        "plpgsql" => {
            for name in editor.settings.reserve_plpgsql_prefix() {
                let message = format!("invalid configuration parameter name \"{name}\", removing it");
                let warning = SqlError::notice(Severity::Warning, SqlState::INVALID_NAME, message);
                editor.outbox.notices.push(warning.with_detail("\"plpgsql\" is now a reserved prefix."));
            }
        }
        "pg_plan_advice" => {}
        library if pg::extensions::named(library).is_some() => {}
        library => return Err(SqlError::unsupported(format!("LOAD of the library \"{library}\""))),
    }
    Ok(RunningStatement::new_completed("LOAD"))
}
