//! The audit log, with the settings and the fields of pgaudit.
//!
//! No effect lacks its line: a statement is logged before it runs, and fails if its line cannot be stored. The objects
//! of DDL are known only afterwards, so it first gets a line `attempt`, and pgaudit's lines once it has run.
//!
//! | what runs | logged by |
//! | --- | --- |
//! | a portal's query or write, by key plan or in the executor | [`Session::audit_portal`] |
//! | any other query in the executor, such as one of a function | [`Session::audit_query`] |
//! | a function that no query names | [`Session::audit_call`] |
//! | a utility statement | [`Session::run_audited_command`] |
//! | COPY FROM | [`Session::audit_copy_from`] |
//! | a replication command | [`Session::audit_replication_command`] |
//! | the changes of a subscription | [`Session::audit_applied_changes`] |
//!
//! A retry or a failed speculation returns to an earlier [`AuditPosition`]. Lines that then come again in the same
//! order are not written twice. So the log has all that any attempt has done, once.

mod commands;
mod definitions;
mod entry;
mod foreign_keys;
mod past;
mod queries;
mod redaction;
mod relations;
mod utility;

use std::{
    cell::Cell,
    hash::{DefaultHasher, Hash, Hasher},
};

use catalog::error::{SqlError, SqlResult, SqlState};
use gateway::{
    audit_log::{AUDIT_LOG, is_stored},
    backend::Backend,
};

pub(super) use self::past::AuditedBranch;
use self::{
    definitions::CatalogChange,
    entry::Entry,
    redaction::{REDACTED, RedactedText, redact},
    relations::RelationAccess,
};
use super::{
    Session,
    settings::{
        Settings,
        audit_settings::{AuditClass, AuditSettings},
    },
};

/// The lines of one message that are remembered for its retries. Further ones are written again.
const MAX_REMEMBERED_LINES: usize = 1 << 16;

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

/// How a query that starts in the executor is logged.
#[derive(Default)]
pub(super) enum AuditAs {
    /// With the text for which it was analysed, if it uses a relation or a function.
    #[default]
    Query,
    /// With that text in any case, as the statement of EXPLAIN.
    Explained,
    /// With this text, as a statement of a function.
    Nested(String),
    /// Not at all, because its caller has logged it.
    Logged,
}

/// The parameters of a logged statement.
enum Parameters {
    /// The texts of the values that the client has sent.
    Values(Vec<String>),
    /// The variables of a function, which are not logged.
    Variables,
}

/// A utility statement that has not ended yet.
#[derive(Default)]
struct RunningCommand {
    sql: String,
    /// The entry of a COPY whose table is not logged yet.
    copy_entry: Option<Entry>,
    /// The id of the table or materialized view that the command is about to fill.
    filled_table: Option<u32>,
    change: Option<CatalogChange>,
}

/// How far a session's audit log has come.
#[derive(Clone, Copy, Default)]
pub(super) struct AuditPosition {
    /// The number of the client's last statement that has a line.
    statement_id: u32,
    /// The number of logged statements within the client's running one, which counts too.
    substatement_id: u32,
    /// The number of lines of the client's running message.
    line_count: u32,
    /// The number of functions that have a line in the client's running statement.
    function_count: u32,
}

/// What a session remembers between the lines of its audit log.
#[derive(Default)]
pub(super) struct AuditTrail {
    pub position: AuditPosition,
    /// The hashes of the running message's lines. Those after `position` belong to an abandoned attempt.
    line_hashes: Vec<u64>,
    /// The oids of the functions that have a line. Those after `position` belong to an abandoned attempt.
    functions: Vec<u32>,
    /// The running utility statements, the innermost last.
    commands: Vec<RunningCommand>,
    /// The hash of the last logged error, which is reported again by each function that it leaves.
    last_error: Cell<Option<u64>>,
    is_in_message: bool,
}

impl AuditTrail {
    /// Starts a Query or Execute message.
    pub fn begin_message(&mut self) {
        self.position.line_count = 0;
        self.line_hashes.clear();
        self.last_error.set(None);
        self.is_in_message = true;
    }

    /// Notes that the session waits for its client.
    pub fn rest(&mut self) {
        self.last_error.set(None);
        self.is_in_message = false;
    }

    /// Starts a statement of the client.
    pub fn begin_statement(&mut self) {
        self.position.substatement_id = 0;
        self.position.function_count = 0;
        self.commands.clear();
    }

    /// Notes that `function` gets a line. Returns false if the client's statement has one for it already.
    fn note_function(&mut self, function: u32) -> bool {
        self.functions.truncate(self.position.function_count as usize);
        if self.functions.contains(&function) {
            return false;
        }
        self.functions.push(function);
        self.position.function_count += 1;
        true
    }

    /// Returns the entry and the text of the running COPY, once, for the lines of its table.
    fn take_copy(&mut self) -> Option<(Entry, String)> {
        let command = self.commands.last_mut()?;
        Some((command.copy_entry.take()?, command.sql.clone()))
    }

    /// Returns the table and the text of the running command, once, if `accesses` are those of the write that fills it.
    fn take_fill(&mut self, accesses: &[RelationAccess]) -> Option<(u32, String)> {
        let command = self.commands.last_mut()?;
        let is_written = |table: &mut u32| accesses.iter().any(|access| access.oid() == *table && access.is_write());
        Some((command.filled_table.take_if(is_written)?, command.sql.clone()))
    }

    /// Returns the statement id and the substatement id of the next logged statement.
    fn next_ids(&mut self) -> (u32, u32) {
        let position = &mut self.position;
        if position.substatement_id == 0 {
            position.statement_id = position.statement_id.wrapping_add(1);
        }
        position.substatement_id = position.substatement_id.saturating_add(1);
        (position.statement_id, position.substatement_id)
    }

    /// Calls `write` for the next line, unless an abandoned attempt has stored the same line in this place. Returns
    /// whether the line is stored.
    fn store_once(&mut self, line: &str, write: impl FnOnce()) -> bool {
        let hash = hash_of(line);
        let at = self.position.line_count as usize;
        if self.line_hashes.get(at) != Some(&hash) {
            if !is_stored(write) {
                return false;
            }
            self.line_hashes.truncate(at);
            if at < MAX_REMEMBERED_LINES {
                self.line_hashes.push(hash);
            }
        }

        self.position.line_count = self.position.line_count.saturating_add(1);
        true
    }
}

fn hash_of(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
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
pub(super) fn log_connection(backend: &Backend, settings: &Settings, transport: &str) {
    if settings.parsed.log.audit.is_on {
        audit_log!(backend, settings, "connection", transport, replication = backend.is_walsender());
    }
}

/// Logs the change of an audit setting, whether or not the session is audited. A `value` of `None` resets it.
pub(super) fn log_setting_change(backend: &Backend, settings: &Settings, setting: &str, value: Option<&str>) {
    let statement = shown_text(&backend.current_query(), settings);
    audit_log!(backend, settings, "setting", setting, value, statement = statement.as_str());
}

impl Session {
    /// Returns whether the session's statements may have to be logged. The other methods expect that.
    pub(super) fn is_audited(&self) -> bool {
        self.settings.parsed.log.audit.is_on || (self.transaction.is_as_of() && self.audit_settings().is_on)
    }

    /// Returns the session's audit settings, with those of the past that it reads.
    fn audit_settings(&self) -> AuditSettings {
        match self.transaction.as_of_catalog() {
            Some(catalog) => past::audit_settings_for(catalog.visible(), &self.settings),
            None => self.settings.parsed.log.audit,
        }
    }

    /// Logs `error` if it reports a missing privilege, or ends a message of the client that has lines.
    pub(super) fn audit_error(&self, error: &SqlError) {
        let is_refusal = error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE;
        let has_lines = self.audit.is_in_message && self.audit.position.line_count > 0;
        let is_failure = has_lines && !self.transaction.is_in_function();
        let hash = Some(hash_of(error.message.as_str()));
        if !(is_refusal || is_failure) || self.audit.last_error.replace(hash) == hash {
            return;
        }

        // During a Parse message the session still shows its previous statement.
        let statement = self.audit.is_in_message.then(|| shown_text(&self.backend.current_query(), &self.settings));
        let statement = statement.as_deref();
        let sqlstate = error.sqlstate.0;
        if is_refusal {
            audit_log!(self.backend, self.settings, "refusal", sqlstate, reason = error.message.as_str(), statement);
        } else {
            // The message of any other error may quote the values of a row.
            audit_log!(self.backend, self.settings, "failure", sqlstate, statement);
        }
    }

    /// Logs that a command is about to run whose own lines come afterwards.
    fn write_attempt(&mut self, entry: &Entry, sql: &str) -> SqlResult<()> {
        if !self.settings.parsed.log.audit.logs(entry.class) || self.transaction.is_in_extension_script() {
            return Ok(());
        }

        let Session { audit: trail, backend, settings, .. } = self;
        let statement = shown_text(sql, settings);
        let write =
            || audit_log!(backend, settings, "attempt", command = entry.command, statement = statement.as_str());
        if trail.store_once(&statement, write) { Ok(()) } else { Err(write_error()) }
    }

    /// Writes the lines of one statement, as far as the settings select them.
    fn write_entries(&mut self, mut entries: Vec<Entry>, sql: &str, parameters: &Parameters) -> SqlResult<()> {
        let audit = self.audit_settings();
        entries.retain(|entry| entry.is_by_object || audit.logs(entry.class));
        // As in pgaudit, of an extension's script only the command that has started it is logged.
        if entries.is_empty() || self.transaction.is_in_extension_script() {
            return Ok(());
        }

        let redacted = redact(sql.trim());
        let parameters =
            if audit.logs_parameters { format_parameters(parameters, &redacted) } else { NOT_LOGGED.to_owned() };

        let Session { audit: trail, backend, settings, .. } = self;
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
