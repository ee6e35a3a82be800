//! Logs a session's logins, statements and durations, according to settings such as `log_statement`.

use std::{fmt::Write, time::Duration};

use catalog::{
    error::SqlError,
    types::{Datum, PgType, text},
};
use gateway::backend::SQL_LOG;
use syntax::split;

use crate::session::{
    SessionLog, audit,
    settings::{Settings, log_settings::LogClass},
    state::Portal,
};

/// Logs a line with the fields that identify the session.
macro_rules! sql_log {
    ($log:expr, $($fields:tt)+) => {{
        let backend = $log.backend;
        tracing::info!(target: SQL_LOG, pid = backend.pid, user = backend.user, database = backend.database.name, $($fields)+)
    }};
}

impl SessionLog<'_> {
    /// Logs the login for `log_connections` and in the audit log. `transport` is "TLS" or "plain".
    pub fn connection(&self, client: &str, transport: &str) {
        audit::log_connection(self.backend, self.settings, transport);
        if !matches!(self.settings.show("log_connections"), Ok("" | "off")) {
            let application_name = self.settings.show("application_name").unwrap_or_default();
            sql_log!(self, client, transport, application_name, "connection authorized");
        }
    }

    /// Logs the end of the session for `log_disconnections`.
    pub(crate) fn log_disconnection(&self) {
        if self.settings.is_on("log_disconnections") {
            let session_ms = self.gateway.now_us().saturating_sub(self.backend.started_us) / 1000;
            sql_log!(self, session_ms, "disconnection");
        }
    }

    /// Logs a replication command for `log_replication_commands`.
    pub(crate) fn log_replication_command(&self, command: &str) {
        if self.settings.is_on("log_replication_commands") {
            sql_log!(self, command, "received replication command");
        }
    }

    /// The fraction of this session's statements that should be traced, 0 to 1.
    pub fn trace_sample_rate(&self) -> f64 {
        self.settings.parsed.log.trace_sample_rate
    }

    /// The running statement as `pg_stat_activity` shows it: cut short, and without passwords.
    pub fn statement_text(&self) -> String {
        String::from_utf8_lossy(&self.backend.label()).into_owned()
    }

    /// Logs a client's statement before it starts, if `log_statement` covers it.
    pub(crate) fn log_statement(&self, portal: &Portal) {
        let setting = self.settings.parsed.log.statement;
        if setting != LogClass::None && self.prepared_statements.log_class(&portal.prepared) <= setting {
            let statement = gateway::secrets::without_secrets(&portal.prepared.sql).trim();
            let parameters = format_parameters_for_log(self.settings, portal);
            let prepare = self.prepared_statements.executed_by(&portal.prepared).map(|executed| executed.sql.as_str());
            sql_log!(self, statement, parameters, prepare, "statement");
        }
    }

    /// Logs a finished Query or Execute message with its duration `elapsed`. The text is included if the message was
    /// slow, or if it failed while `log_statement` is on.
    ///
    /// `portal` is the portal name of an Execute message.
    pub fn duration(&self, portal: Option<&str>, elapsed: Duration, error: Option<&SqlError>) {
        let settings = &self.settings.parsed.log;
        let duration_ms = elapsed.as_micros() as f64 / 1000.0;
        let is_slow = settings.min_duration.is_some_and(|limit| elapsed >= limit);
        if !(is_slow || (error.is_some() && settings.statement != LogClass::None)) {
            if settings.duration {
                sql_log!(self, duration_ms, "duration");
            }
            return;
        }

        let query = self.backend.current_query();
        let statements = split(&query).into_iter().map(|statement| gateway::secrets::without_secrets(statement).trim());
        let statement = Vec::from_iter(statements).join("; ");
        let parameters = portal.and_then(|name| format_parameters_for_log(self.settings, self.portals.get(name)?));
        match error {
            Some(error) => {
                sql_log!(self, duration_ms, sqlstate = error.sqlstate.0, statement, parameters, "statement failed")
            }
            None => sql_log!(self, duration_ms, statement, parameters, "duration"),
        }
    }
}

/// Formats the parameters of a Bind message as `$1 = 'x', $2 = NULL`; `None` if there are none, or they are not logged.
fn format_parameters_for_log(settings: &Settings, portal: &Portal) -> Option<String> {
    let limit = settings.parsed.log.parameter_max_length.unwrap_or(usize::MAX);
    // Do not log the parameters of a simple-protocol statement: they are only its own literals.
    if portal.prepared.simple || portal.params.is_empty() || limit == 0 {
        return None;
    }

    let to_literal = |datum: &Datum, pg_type: PgType| {
        if datum.is_null() {
            return "NULL".to_owned();
        }
        let mut value = String::new();
        text::format(datum, pg_type.plain(), &settings.format, &mut value);
        let head = &value[..value.floor_char_boundary(limit)];
        format!("'{}{}'", head.replace('\'', "''"), if head.len() < value.len() { "..." } else { "" })
    };

    let mut list = String::new();
    for ((datum, pg_type), number) in portal.params.iter().zip(&portal.prepared.plan.param_types).zip(1..) {
        let _ = write!(list, "{}${number} = {}", if number > 1 { ", " } else { "" }, to_literal(datum, *pg_type));
    }
    Some(list)
}
