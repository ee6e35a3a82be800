//! Formats and stores the lines of the audit log.

use catalog::{
    configuration::audit::AuditClass,
    error::{SqlError, SqlResult, SqlState},
};
use gateway::{
    audit_log::AUDIT_LOG,
    backend::Backend,
    secrets::{REDACTED, RedactedText, redact},
};

use super::{
    entry::Entry,
    past,
    relations::RelationAccess,
    trail::{AuditTrail, hash_of},
};
use crate::session::{
    Session,
    settings::{Settings, audit_settings::AuditSettings},
    state::SessionState,
};

const NOT_LOGGED: &str = "<not logged>";

const LOGGED_BEFORE: &str = "<previously logged>";

const NO_PARAMETERS: &str = "<none>";

/// Logs a line with the fields that identify the session.
macro_rules! audit_log {
    ($backend:expr, $settings:expr, $event:literal, $($fields:tt)+) => {
        tracing::info!(
            target: AUDIT_LOG,
            event = $event,
            pid = $backend.pid,
            user = $backend.user.as_str(),
            current_user = &*$settings.format.user.current,
            system_user = $backend.system_user(),
            database = $backend.database.name.as_str(),
            client = $backend.client_address(),
            internal = $backend.is_internal(),
            $($fields)+
        )
    };
}

/// The parameters of a logged statement.
pub(super) enum Parameters {
    /// The texts of the values that the client has sent.
    Values(Vec<String>),
    /// The variables of a function, which are not logged.
    Variables,
}

impl AuditTrail {
    /// Returns the table and the text of the running command, once, if `accesses` are those of the write that fills it.
    pub(super) fn take_fill(&mut self, accesses: &[RelationAccess]) -> Option<(u32, String)> {
        let command = self.commands.last_mut()?;
        let is_written = |table: &mut u32| accesses.iter().any(|access| access.oid() == *table && access.is_write());
        Some((command.filled_table.take_if(is_written)?, command.sql.clone()))
    }
}

/// Joins fields with commas, and quotes them as CSV requires.
fn csv_line<'a>(fields: impl IntoIterator<Item = &'a str>) -> String {
    let quote = |field: &str| {
        let needs_quotes = field.contains([',', '"', '\n', '\r']);
        if needs_quotes { format!("\"{}\"", field.replace('"', "\"\"")) } else { field.to_owned() }
    };
    Vec::from_iter(fields.into_iter().map(quote)).join(",")
}

/// Returns the field `parameter` of a statement's lines.
fn format_parameters(parameters: &Parameters, statement: &RedactedText) -> String {
    match parameters {
        Parameters::Variables => NOT_LOGGED.to_owned(),
        Parameters::Values(values) if values.is_empty() => NO_PARAMETERS.to_owned(),
        Parameters::Values(values) => {
            let is_secret = |number: i32| statement.secret_parameters.contains(&number);
            csv_line((1..).zip(values).map(|(number, value)| if is_secret(number) { REDACTED } else { value.as_str() }))
        }
    }
}

/// Returns `sql` without secrets, unless `pgaudit.log_statement` is off.
fn shown_text(sql: &str, settings: &Settings) -> String {
    if settings.parsed.log.audit.logs_statement { redact(sql.trim()).text } else { NOT_LOGGED.to_owned() }
}

fn write_error() -> SqlError {
    SqlError::new(SqlState("58030"), "could not write to the audit log")
}

/// Logs the start of an audited session. `transport` says how its client has connected.
pub(crate) fn log_connection(backend: &Backend, settings: &Settings, transport: &str) {
    if settings.parsed.log.audit.is_on {
        audit_log!(backend, settings, "connection", transport, replication = backend.is_walsender());
    }
}

/// Logs the change of an audit setting, whether or not the session is audited. A `value` of `None` resets it.
pub(crate) fn log_setting_change(backend: &Backend, settings: &Settings, setting: &str, value: Option<&str>) {
    let statement = shown_text(&backend.current_query(), settings);
    audit_log!(backend, settings, "setting", setting, value, statement = statement.as_str());
}

impl Session {
    /// Returns whether the session's statements may have to be logged. The other methods expect that.
    pub(crate) fn is_audited(&self) -> bool {
        self.state.settings.parsed.log.audit.is_on || (self.state.transaction.is_as_of() && self.audit_settings().is_on)
    }

    /// Returns the session's audit settings, with those of the past that it reads.
    pub(super) fn audit_settings(&self) -> AuditSettings {
        match self.state.transaction.as_of_catalog() {
            Some(catalog) => past::audit_settings_for(catalog.visible(), &self.state.settings),
            None => self.state.settings.parsed.log.audit,
        }
    }

    /// Logs `error` if it reports a missing privilege, or ends a message of the client that has lines.
    pub(crate) fn audit_error(&self, error: &SqlError) {
        let is_refusal = error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE;
        let has_lines = self.state.audit.is_in_message && self.state.audit.position.line_count > 0;
        let is_failure = has_lines && !self.statement.is_in_function();
        let hash = Some(hash_of(error.message.as_str()));
        if !(is_refusal || is_failure) || self.state.audit.last_error.replace(hash) == hash {
            return;
        }

        // During a Parse message the session still shows its previous statement.
        let statement =
            self.state.audit.is_in_message.then(|| shown_text(&self.backend.current_query(), &self.state.settings));
        let statement = statement.as_deref();
        let sqlstate = error.sqlstate.0;
        if is_refusal {
            audit_log!(
                self.backend,
                self.state.settings,
                "refusal",
                sqlstate,
                reason = error.message.as_str(),
                statement
            );
        } else {
            // The message of any other error may quote the values of a row.
            audit_log!(self.backend, self.state.settings, "failure", sqlstate, statement);
        }
    }

    /// Logs that a command is about to run whose own lines come afterwards.
    pub(super) fn write_attempt(&mut self, entry: &Entry, sql: &str) -> SqlResult<()> {
        if !self.state.settings.parsed.log.audit.logs(entry.class) || self.state.transaction.is_in_extension_script() {
            return Ok(());
        }

        let SessionState { audit: trail, settings, .. } = &mut self.state;
        let backend = &self.backend;
        let statement = shown_text(sql, settings);
        let write =
            || audit_log!(backend, settings, "attempt", command = entry.command, statement = statement.as_str());
        if trail.store_once(&statement, write) { Ok(()) } else { Err(write_error()) }
    }

    /// Writes the lines of one statement, as far as the settings select them.
    pub(super) fn write_entries(
        &mut self,
        mut entries: Vec<Entry>,
        sql: &str,
        parameters: &Parameters,
    ) -> SqlResult<()> {
        let audit = self.audit_settings();
        entries.retain(|entry| entry.is_by_object || audit.logs(entry.class));
        // As in pgaudit, of an extension's script only the command that has started it is logged.
        if entries.is_empty() || self.state.transaction.is_in_extension_script() {
            return Ok(());
        }

        let redacted = redact(sql.trim());
        let parameters =
            if audit.logs_parameters { format_parameters(parameters, &redacted) } else { NOT_LOGGED.to_owned() };

        let SessionState { audit: trail, settings, .. } = &mut self.state;
        let backend = &self.backend;
        let (statement_id, substatement_id) = trail.next_ids();
        for (index, entry) in entries.iter().enumerate() {
            let (statement, parameter) = if !audit.logs_statement {
                (NOT_LOGGED, NOT_LOGGED)
            } else if audit.logs_statement_once && index > 0 {
                (LOGGED_BEFORE, LOGGED_BEFORE)
            } else {
                (redacted.text.as_str(), parameters.as_str())
            };

            let audit_type = entry.audit_type();
            let class = entry.class.name();
            let command = entry.command;
            let object_type = entry.object_type.as_str();
            let object_name = entry.object_name.as_str();
            let fields = csv_line([class, command, object_type, object_name, statement, parameter]);
            let line = format!("AUDIT: {audit_type},{statement_id},{substatement_id},{fields}");

            let is_in_log = trail.store_once(&line, || {
                audit_log!(
                    backend,
                    settings,
                    "statement",
                    audit_type,
                    statement_id,
                    substatement_id,
                    class,
                    command,
                    object_type,
                    object_name,
                    statement,
                    parameter
                );
            });
            // A session must still be able to end its transaction, and a superuser to turn the log off.
            if !is_in_log && !matches!(entry.class, AuditClass::Misc | AuditClass::MiscSet) {
                return Err(write_error());
            }

            // A retry drops the notices of its abandoned attempt, so each attempt raises them.
            if let Some(severity) = audit.client_severity {
                backend.notice(SqlError::notice(severity, SqlState::SUCCESS, line));
            }
        }
        Ok(())
    }
}
