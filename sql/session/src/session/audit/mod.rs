//! The audit log, with the settings and the fields of pgaudit.
//!
//! A statement is logged before it runs, so a line stands for an attempt, and no effect lacks its line. A statement
//! whose line cannot be stored fails.
//!
//! | what runs | logged by |
//! | --- | --- |
//! | a portal's query or write, by key plan or in the executor | [`Session::audit_portal`] |
//! | any other query in the executor, such as one of a function | [`Session::audit_query`] |
//! | a utility statement | [`Session::audit_command`] |
//! | COPY FROM | [`Session::audit_copy_from`] |
//! | a replication command | [`Session::audit_replication_command`] |
//!
//! A retry or a failed speculation returns to an earlier [`AuditPosition`]. Lines that then come again in the same
//! order are not written twice. So the log has all that any attempt has done, once.

mod commands;
mod entry;
mod relations;

use std::{
    cell::Cell,
    hash::{DefaultHasher, Hash, Hasher},
};

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::text,
};
use executor::plan_cache::CachedQuery;
use gateway::{
    audit_log::{AUDIT_LOG, is_stored},
    backend::Backend,
};

use self::{
    commands::{command_entries, without_secrets},
    entry::Entry,
    relations::{RelationAccess, function_entries, relation_entries},
};
use super::{
    Session,
    protocol::portal::Portal,
    settings::{Settings, audit_settings::AuditClass},
};
use crate::plan::PlanKind;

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
    /// With the text for which it was analysed.
    #[default]
    Query,
    /// With this text, as a statement of a function.
    Nested(String),
    /// Not at all, because its caller has logged it.
    Logged,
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
}

/// What a session remembers between the lines of its audit log.
#[derive(Default)]
pub(super) struct AuditTrail {
    pub position: AuditPosition,
    /// The hashes of the running message's lines. Those after `position` belong to an abandoned attempt.
    line_hashes: Vec<u64>,
    /// The text of a COPY whose relations are not logged yet.
    copy_text: Option<String>,
    /// The hash of the last logged refusal, which is reported again by each function that it leaves.
    last_refusal: Cell<Option<u64>>,
    is_in_message: bool,
}

impl AuditTrail {
    /// Starts a Query or Execute message.
    pub fn begin_message(&mut self) {
        self.position.line_count = 0;
        self.line_hashes.clear();
        self.last_refusal.set(None);
        self.is_in_message = true;
    }

    /// Notes that the session waits for its client.
    pub fn rest(&mut self) {
        self.last_refusal.set(None);
        self.is_in_message = false;
    }

    /// Starts a statement of the client.
    pub fn begin_statement(&mut self) {
        self.position.substatement_id = 0;
        self.copy_text = None;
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

/// Returns the text of a query in which all strings are masked from the first that may hold a password. Unlike a cut,
/// that leaves the rest of the statement in the log.
fn with_masked_passwords(text: &str) -> String {
    let mut masked = pg::without_passwords(text).to_owned();
    let rest = &text[masked.len()..];

    let mut lexer = pg::Lexer::new(rest);
    while let Some(token) = lexer.next_token().ok().filter(|token| token.kind != 0) {
        let is_string = matches!(token.kind, pg::token::SCONST | pg::token::USCONST);
        masked.push(' ');
        masked.push_str(if is_string { "<redacted>" } else { &rest[token.start..token.end] });
    }
    masked
}

/// Returns the field `parameter` of a portal's lines.
fn format_parameters(portal: &Portal, settings: &Settings) -> String {
    // The parameters of a simple-protocol statement are only its own literals.
    if portal.prepared.simple || portal.params.is_empty() {
        return NO_PARAMETERS.to_owned();
    }

    let mut values = Vec::new();
    for (datum, pg_type) in portal.params.iter().zip(&portal.prepared.plan.param_types) {
        let mut value = String::new();
        if !datum.is_null() {
            text::format(datum, pg_type.plain(), &settings.format, &mut value);
        }
        values.push(value);
    }
    csv_line(values.iter().map(String::as_str))
}

/// Returns the client's running message without passwords, unless `pgaudit.log_statement` is off.
fn message_text(backend: &Backend, settings: &Settings) -> String {
    if !settings.parsed.log.audit.logs_statement {
        return NOT_LOGGED.to_owned();
    }
    let message = backend.current_query();
    let statements = syntax::split(&message).into_iter().map(|statement| without_secrets(statement).trim());
    Vec::from_iter(statements).join("; ")
}

/// Logs the start of an audited session. `transport` says how its client has connected.
pub(super) fn log_connection(backend: &Backend, settings: &Settings, transport: &str) {
    if settings.parsed.log.audit.is_on {
        audit_log!(backend, settings, "connection", transport, replication = backend.is_walsender());
    }
}

/// Logs the change of an audit setting, whether or not the session is audited. A `value` of `None` resets it.
pub(super) fn log_setting_change(backend: &Backend, settings: &Settings, setting: &str, value: Option<&str>) {
    let statement = message_text(backend, settings);
    audit_log!(backend, settings, "setting", setting, value, statement = statement.as_str());
}

impl Session {
    /// Returns whether the session's statements may have to be logged. The methods below expect that.
    pub(super) fn is_audited(&self) -> bool {
        self.settings.parsed.log.audit.is_on
    }

    /// Logs the query or write of a portal whose plan is current. Like the following methods, fails with 58030 if a
    /// line cannot be stored.
    pub(super) fn audit_portal(&mut self, portal: &Portal) -> SqlResult<()> {
        let mut entries = Vec::new();
        match &portal.plan.kind {
            PlanKind::Key(plan) => {
                entries = relation_entries(vec![RelationAccess::of_key_plan(plan)], &self.snapshot(), &self.settings);
            }
            PlanKind::Query(statement) => {
                let plain = match (statement.tag, statement.write_kind) {
                    (Some("DO"), _) => Entry::new(AuditClass::Function, "DO"),
                    (Some(tag), _) => Entry::new(AuditClass::Misc, tag),
                    (None, Some(kind)) => Entry::new(AuditClass::Write, kind.name()),
                    (None, None) => Entry::new(AuditClass::Read, "SELECT"),
                };
                if statement.queries.iter().all(|query| RelationAccess::of_statement(query.statement()).is_empty()) {
                    entries.push(plain);
                }
                entries.extend(statement.queries.iter().flat_map(|query| self.query_entries(query)));
            }
            _ => {}
        }

        let logs_parameters = self.settings.parsed.log.audit.logs_parameters;
        let parameters = logs_parameters.then(|| format_parameters(portal, &self.settings));
        let copy_text = self.audit.copy_text.take();
        let statement = with_masked_passwords(copy_text.as_deref().unwrap_or(portal.prepared.sql.as_str()));
        self.write_entries(entries, &statement, parameters.as_deref())
    }

    /// Logs a query that starts in the executor. One that names no relation and no function has no line.
    pub(super) fn audit_query(&mut self, query: &CachedQuery, audit_as: &AuditAs) -> SqlResult<()> {
        let statement: &str = match audit_as {
            AuditAs::Query => query.text(),
            AuditAs::Nested(statement) => statement,
            AuditAs::Logged => return Ok(()),
        };
        // The parameters are a function's variables, which the client has not sent.
        let entries = self.query_entries(query);
        self.write_entries(entries, &with_masked_passwords(statement), None)
    }

    /// Logs the tables that a plan scans for the SQL functions which the planner has inlined.
    pub(super) fn audit_inlined_functions(&mut self, query: &CachedQuery, scanned: &[Table]) -> SqlResult<()> {
        let accesses = RelationAccess::of_inlined_functions(query.statement(), scanned, query.catalog());
        let entries = relation_entries(accesses, query.catalog(), &self.settings);
        self.write_entries(entries, &with_masked_passwords(query.text()), None)
    }

    /// Logs a statement of the client or of a function that is neither a query nor a write.
    pub(super) fn audit_command(&mut self, sql: &str, kind: &PlanKind) -> SqlResult<()> {
        if matches!(kind, PlanKind::Copy(_)) {
            self.audit.copy_text = Some(sql.to_owned());
        }
        let entries = command_entries(sql, kind, &self.snapshot());
        self.write_entries(entries, without_secrets(sql), Some(NO_PARAMETERS))
    }

    /// Logs the target of a COPY FROM.
    pub(super) fn audit_copy_from(&mut self, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<()> {
        let entries = relation_entries(vec![RelationAccess::of_copy_from(table)], catalog, &self.settings);
        let statement = self.audit.copy_text.take().unwrap_or_default();
        self.write_entries(entries, &statement, Some(NO_PARAMETERS))
    }

    /// Logs a command of a replication connection, which may be about a slot.
    pub(super) fn audit_replication_command(
        &mut self,
        statement: &str,
        class: AuditClass,
        command: &'static str,
        slot: Option<&str>,
    ) -> SqlResult<()> {
        let entry = Entry::new(class, command);
        let entry = match slot {
            Some(slot) => entry.about("replication slot", slot.to_owned()),
            None => entry,
        };
        self.audit.begin_statement();
        self.write_entries(vec![entry], statement, Some(NO_PARAMETERS))
    }

    /// Logs `error` if it reports a missing privilege.
    pub(super) fn audit_refusal(&self, error: &SqlError) {
        if error.sqlstate != SqlState::INSUFFICIENT_PRIVILEGE {
            return;
        }
        let reason = error.message.as_str();
        let hash = Some(hash_of(reason));
        if self.audit.last_refusal.replace(hash) == hash {
            return;
        }

        // During a Parse message the session still shows its previous statement.
        let statement = self.audit.is_in_message.then(|| message_text(&self.backend, &self.settings));
        let statement = statement.as_deref();
        audit_log!(self.backend, self.settings, "refusal", sqlstate = error.sqlstate.0, reason, statement);
    }

    fn query_entries(&self, query: &CachedQuery) -> Vec<Entry> {
        let accesses = RelationAccess::of_statement(query.statement());
        let mut entries = relation_entries(accesses, query.catalog(), &self.settings);
        entries.extend(function_entries(query.statement(), query.catalog()));
        entries
    }

    /// Writes the lines of one statement, as far as the settings select them.
    fn write_entries(&mut self, mut entries: Vec<Entry>, statement: &str, parameters: Option<&str>) -> SqlResult<()> {
        let Session { audit: trail, backend, settings, .. } = self;
        let audit = settings.parsed.log.audit;
        entries.retain(|entry| entry.is_by_object || audit.logs(entry.class));
        if entries.is_empty() {
            return Ok(());
        }

        let (statement_id, substatement_id) = trail.next_ids();
        for (index, entry) in entries.iter().enumerate() {
            let (statement, parameter) = if !audit.logs_statement {
                (NOT_LOGGED, NOT_LOGGED)
            } else if audit.logs_statement_once && index > 0 {
                (LOGGED_BEFORE, LOGGED_BEFORE)
            } else {
                (statement.trim(), parameters.filter(|_| audit.logs_parameters).unwrap_or(NOT_LOGGED))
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
                return Err(SqlError::new(SqlState("58030"), "could not write to the audit log"));
            }

            // A retry drops the notices of its abandoned attempt, so each attempt raises them.
            if let Some(severity) = audit.client_severity {
                backend.notice(SqlError::notice(severity, SqlState::SUCCESS, line));
            }
        }
        Ok(())
    }
}
