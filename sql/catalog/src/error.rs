//! SQL errors and notices, with the fields of PostgreSQL's error report.
//!
//! Programs branch on the five-character SQLSTATE; the message, detail and hint are for people. The texts match
//! PostgreSQL's wherever it has one, because drivers and ORMs match on them.

use std::{collections::BTreeSet, fmt};

use parking_lot::Mutex;
pub use pg::Redaction;

pub use crate::{sql_bail, sql_error};

/// A five-character error code of PostgreSQL's appendix A.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SqlState(pub &'static str);

macro_rules! sqlstates {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        impl SqlState {
            $($(#[$doc])* pub const $name: SqlState = SqlState($code);)*
        }
    };
}

sqlstates! {
    /// successful_completion: the code of notices that report no problem.
    SUCCESS = "00000";
    /// warning: the generic code of warnings.
    WARNING = "01000";
    /// connection_failure: a connection has failed.
    CONNECTION_FAILURE = "08006";
    /// transaction_resolution_unknown: a commit may or may not have happened. The standard's 40003 would not do,
    /// because clients retry all of class 40.
    TRANSACTION_RESOLUTION_UNKNOWN = "08007";
    /// protocol_violation: a message breaks the wire protocol.
    PROTOCOL_VIOLATION = "08P01";
    /// feature_not_supported: the message names the feature.
    FEATURE_NOT_SUPPORTED = "0A000";
    /// cardinality_violation: more rows than allowed, as from a scalar subquery.
    CARDINALITY_VIOLATION = "21000";
    /// string_data_right_truncation: a string is too long for its type.
    STRING_DATA_RIGHT_TRUNCATION = "22001";
    /// numeric_value_out_of_range: a number does not fit its type.
    NUMERIC_VALUE_OUT_OF_RANGE = "22003";
    /// null_value_not_allowed: a NULL where a value is required.
    NULL_VALUE_NOT_ALLOWED = "22004";
    /// invalid_datetime_format: a date or time cannot be parsed.
    INVALID_DATETIME_FORMAT = "22007";
    /// datetime_field_overflow: a date or time, or one of its fields, is out of range.
    DATETIME_FIELD_OVERFLOW = "22008";
    /// division_by_zero: the divisor of a division or modulo is zero.
    DIVISION_BY_ZERO = "22012";
    /// character_not_in_repertoire: bytes that are not UTF-8.
    CHARACTER_NOT_IN_REPERTOIRE = "22021";
    /// invalid_parameter_value: an argument, option or setting has an invalid value.
    INVALID_PARAMETER_VALUE = "22023";
    /// sequence_generator_limit_exceeded: a sequence without CYCLE has reached its limit.
    SEQUENCE_GENERATOR_LIMIT_EXCEEDED = "2200H";
    /// invalid_text_representation: a text is not valid input for its type.
    INVALID_TEXT_REPRESENTATION = "22P02";
    /// invalid_binary_representation: bytes are not valid binary input for their type.
    INVALID_BINARY_REPRESENTATION = "22P03";
    /// bad_copy_file_format: the input of COPY FROM is malformed.
    BAD_COPY_FILE_FORMAT = "22P04";
    /// not_null_violation: a row has a NULL in a NOT NULL column.
    NOT_NULL_VIOLATION = "23502";
    /// check_violation: a row fails a CHECK or partition constraint.
    CHECK_VIOLATION = "23514";
    /// foreign_key_violation: a referenced row is missing, or a removed row is still referenced.
    FOREIGN_KEY_VIOLATION = "23503";
    /// restrict_violation: a removed row is referenced by a foreign key with the action RESTRICT.
    RESTRICT_VIOLATION = "23001";
    /// unique_violation: a row duplicates a primary key or a unique value.
    UNIQUE_VIOLATION = "23505";
    /// exclusion_violation: a row conflicts with another under an exclusion constraint.
    EXCLUSION_VIOLATION = "23P01";
    /// active_sql_transaction: the command is not allowed in a transaction that is in progress.
    ACTIVE_SQL_TRANSACTION = "25001";
    /// read_only_sql_transaction: a write in a read-only transaction.
    READ_ONLY_SQL_TRANSACTION = "25006";
    /// no_active_sql_transaction: the command needs a transaction block.
    NO_ACTIVE_SQL_TRANSACTION = "25P01";
    /// in_failed_sql_transaction: the transaction has failed, and must be rolled back first.
    IN_FAILED_SQL_TRANSACTION = "25P02";
    /// invalid_sql_statement_name: no such prepared statement.
    INVALID_SQL_STATEMENT_NAME = "26000";
    /// invalid_authorization_specification: the login is not permitted.
    INVALID_AUTHORIZATION_SPECIFICATION = "28000";
    /// invalid_password: password authentication has failed.
    INVALID_PASSWORD = "28P01";
    /// invalid_cursor_name: no such cursor or portal.
    INVALID_CURSOR_NAME = "34000";
    /// invalid_catalog_name: no such database.
    INVALID_CATALOG_NAME = "3D000";
    /// dependent_objects_still_exist: other objects depend on the one that is being dropped.
    DEPENDENT_OBJECTS_STILL_EXIST = "2BP01";
    /// invalid_schema_name: no such schema.
    INVALID_SCHEMA_NAME = "3F000";
    /// transaction_rollback: the transaction cannot commit, and a retry of the statement does not help.
    TRANSACTION_ROLLBACK = "40000";
    /// serialization_failure: the client should retry the transaction.
    SERIALIZATION_FAILURE = "40001";
    /// deadlock_detected: this transaction was chosen as the victim.
    DEADLOCK_DETECTED = "40P01";
    /// syntax_error: the statement is not valid SQL.
    SYNTAX_ERROR = "42601";
    /// invalid_grant_operation: a GRANT or REVOKE is not valid, such as a grant option for PUBLIC.
    INVALID_GRANT_OPERATION = "0LP01";
    /// insufficient_privilege: the user lacks a privilege, or does not own the object.
    INSUFFICIENT_PRIVILEGE = "42501";
    /// invalid_name: the syntax of an object's name is invalid.
    INVALID_NAME = "42602";
    /// generated_always: an explicit value for a GENERATED ALWAYS column.
    GENERATED_ALWAYS = "428C9";
    /// undefined_column: no such column.
    UNDEFINED_COLUMN = "42703";
    /// undefined_table: no such table or other relation.
    UNDEFINED_TABLE = "42P01";
    /// undefined_parameter: no such statement parameter, as in `$3`.
    UNDEFINED_PARAMETER = "42P02";
    /// undefined_function: no such function or operator.
    UNDEFINED_FUNCTION = "42883";
    /// undefined_object: no such object, for example a type or a setting.
    UNDEFINED_OBJECT = "42704";
    /// duplicate_object: an object with this name, such as a constraint, already exists.
    DUPLICATE_OBJECT = "42710";
    /// duplicate_column: a column name is used twice.
    DUPLICATE_COLUMN = "42701";
    /// duplicate_prepared_statement: a prepared statement with this name already exists.
    DUPLICATE_PREPARED_STATEMENT = "42P05";
    /// duplicate_cursor: a cursor with this name already exists.
    DUPLICATE_CURSOR = "42P03";
    /// duplicate_database: a database with this name already exists.
    DUPLICATE_DATABASE = "42P04";
    /// duplicate_table: a table or other relation with this name already exists.
    DUPLICATE_TABLE = "42P07";
    /// invalid_table_definition: the table cannot be defined this way, for example with two primary keys.
    INVALID_TABLE_DEFINITION = "42P16";
    /// invalid_foreign_key: the referenced columns are not unique.
    INVALID_FOREIGN_KEY = "42830";
    /// invalid_column_reference: a column reference is not valid in this place.
    INVALID_COLUMN_REFERENCE = "42P10";
    /// wrong_object_type: the command does not apply to this kind of object.
    WRONG_OBJECT_TYPE = "42809";
    /// datatype_mismatch: an expression does not have the required type.
    DATATYPE_MISMATCH = "42804";
    /// reserved_name: the name is reserved for the system, such as one that starts with `pg_`.
    RESERVED_NAME = "42939";
    /// disk_full: there is no disk space left.
    DISK_FULL = "53100";
    /// out_of_memory: a memory limit would be exceeded.
    OUT_OF_MEMORY = "53200";
    /// too_many_connections: a connection limit has been reached.
    TOO_MANY_CONNECTIONS = "53300";
    /// configuration_limit_exceeded: a limit specific to FlareDB.
    CONFIGURATION_LIMIT_EXCEEDED = "53400";
    /// program_limit_exceeded: a fixed limit, such as the size of a key or row, is exceeded.
    PROGRAM_LIMIT_EXCEEDED = "54000";
    /// statement_too_complex: the statement is nested too deeply.
    STATEMENT_TOO_COMPLEX = "54001";
    /// too_many_columns: a table or key has more columns than allowed.
    TOO_MANY_COLUMNS = "54011";
    /// object_not_in_prerequisite_state: the object's current state does not allow the operation.
    OBJECT_NOT_IN_PREREQUISITE_STATE = "55000";
    /// object_in_use: the object cannot be changed or dropped while it is in use.
    OBJECT_IN_USE = "55006";
    /// cant_change_runtime_param: the setting cannot be changed, or not now.
    CANT_CHANGE_RUNTIME_PARAM = "55P02";
    /// lock_not_available: a lock request has failed under NOWAIT or `lock_timeout`.
    LOCK_NOT_AVAILABLE = "55P03";
    /// query_canceled, by request or by statement_timeout.
    QUERY_CANCELED = "57014";
    /// admin_shutdown: the server has terminated the session.
    ADMIN_SHUTDOWN = "57P01";
    /// cannot_connect_now: the node, or a part of the cluster, is not available at the moment.
    CANNOT_CONNECT_NOW = "57P03";
    /// io_error: an input or output operation has failed.
    IO_ERROR = "58030";
    /// snapshot_too_old: the row versions that the snapshot needs may have been garbage-collected.
    SNAPSHOT_TOO_OLD = "72000";
    /// internal_error: an unexpected condition, which usually indicates a bug.
    INTERNAL_ERROR = "XX000";
    /// data_corrupted: stored data cannot be decoded or is inconsistent.
    DATA_CORRUPTED = "XX001";
}

impl fmt::Display for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Interns an SQLSTATE that is only known at run time. Each distinct code is leaked once; PostgreSQL has about 260.
pub fn sqlstate(code: &str) -> SqlState {
    static CODES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut codes = CODES.lock();
    if let Some(interned) = codes.get(code) {
        return SqlState(interned);
    }
    let leaked: &'static str = code.to_owned().leak();
    codes.insert(leaked);
    SqlState(leaked)
}

/// The severity of an error or notice that is sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The statement failed.
    Error,
    /// The session ends.
    Fatal,
    /// A likely problem; the statement continues.
    Warning,
    /// Information that may help the user.
    Notice,
    /// Information that is always sent to the client.
    Info,
    /// Information for the server log.
    Log,
    /// Information for debugging.
    Debug,
}

impl Severity {
    /// Returns the severity's name in the wire protocol.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "ERROR",
            Severity::Fatal => "FATAL",
            Severity::Warning => "WARNING",
            Severity::Notice => "NOTICE",
            Severity::Info => "INFO",
            Severity::Log => "LOG",
            Severity::Debug => "DEBUG",
        }
    }
}

/// Names of the objects a report is about: the fields `s`, `t`, `c`, `n`, `d` of an ErrorResponse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorObject {
    /// The name of the schema that the error concerns (field `s`).
    pub schema: Option<String>,
    /// The name of the table that the error concerns (field `t`).
    pub table: Option<String>,
    /// The name of the column that the error concerns (field `c`).
    pub column: Option<String>,
    /// The name of the data type that the error concerns (field `d`).
    pub data_type: Option<String>,
    /// The name of the constraint that the error concerns (field `n`).
    pub constraint: Option<String>,
}

/// A report can quote a value of any length. It is copied several times on its way, and no lack of memory may fail that.
const MAX_FIELD_BYTES: usize = 1 << 20;

/// Returns as much of `text` as one field of a report may have: 1 MiB.
pub fn cut_field(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_FIELD_BYTES)]
}

/// A report for the client: an error, or a notice (see [`Severity`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError(Box<Report>);

/// The fields of a [`SqlError`]. That type holds them in a `Box`, to keep `Result` values small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How serious the report is, such as ERROR or NOTICE.
    pub severity: Severity,
    /// The error code.
    pub sqlstate: SqlState,
    /// The primary message: one line, without a final period.
    pub message: String,
    /// An optional secondary message with more detail.
    pub detail: Option<String>,
    /// Set if `detail` shows the values of a row; see `CatalogSnapshot::redacted`.
    pub redaction: Option<Redaction>,
    /// An optional suggestion for fixing the problem.
    pub hint: Option<String>,
    /// The 1-based character position in the statement's text.
    pub position: Option<u32>,
    /// The context (field `W`), such as COPY's line number or the function call stack.
    pub place: Option<String>,
    /// An internal query that a function ran, and the 1-based character position in it (fields `q` and `p`).
    pub inner: Option<(String, Option<u32>)>,
    /// The objects that the report is about.
    pub object: ErrorObject,
    /// The name of the C function that raises this error in PostgreSQL (field `R`). Set only where drivers read it.
    pub routine: Option<&'static str>,
    /// Whether deadlock detection has raised the error, and not a function. [`outside`] drops the flag, so that each
    /// deadlock is counted once, however many functions its error passes through.
    pub is_new_deadlock: bool,
    /// Whether the expression of a domain's CHECK has raised the error during input. Unlike a violation of the check,
    /// it ends a COPY with ON_ERROR ignore.
    pub is_from_domain_check: bool,
}

impl From<pg::Error> for SqlError {
    fn from(error: pg::Error) -> Self {
        let mut converted = SqlError::new(sqlstate(error.state().as_str()), error.message());
        if let Some(detail) = error.detail() {
            converted = converted.with_detail(detail.to_owned());
        }
        if let Some(hint) = error.hint() {
            converted = converted.with_hint(hint.to_owned());
        }

        let object = |kind| pg::error_object_name(&error, kind).map(str::to_owned);
        let report = &mut *converted.0;
        report.redaction = Redaction::of(&error);
        report.place = error.context().map(str::to_owned);
        report.object = ErrorObject {
            schema: object(pg::ErrorObject::Schema),
            table: object(pg::ErrorObject::Table),
            column: object(pg::ErrorObject::Column),
            data_type: object(pg::ErrorObject::Datatype),
            constraint: object(pg::ErrorObject::Constraint),
        };
        // `pg` reports a 0-based byte offset, but the protocol needs a 1-based character position.
        report.inner = error.internal_query().map(|(query, at)| {
            let before = at.and_then(|at| query.get(..at)).map(|before| before.chars().count() + 1);
            (query.to_owned(), before.and_then(|at| u32::try_from(at).ok()))
        });
        converted
    }
}

impl SqlError {
    /// Converts an error of the SQL parser or analyser (crate `pg`). Its 0-based byte offset in `sql` becomes a 1-based
    /// character position.
    pub fn located(error: pg::Error, sql: &str) -> Self {
        let before = error.position().and_then(|at| sql.get(..at)).map(|before| before.chars().count() + 1);
        let converted = SqlError::from(error);
        match before.and_then(|at| u32::try_from(at).ok()) {
            Some(at) => converted.with_position(at),
            None => converted,
        }
    }
}

/// The result of an operation whose error may be reported to a client.
pub type SqlResult<T> = Result<T, SqlError>;

/// Builds a [`SqlError`]. The first argument names a constant of [`SqlState`], and the others are those of `format!`.
#[macro_export]
macro_rules! sql_error {
    ($state:ident, $($message:tt)+) => {
        $crate::error::SqlError::new($crate::error::SqlState::$state, format!($($message)+))
    };
}

/// Returns the error of [`sql_error!`](crate::sql_error) from the calling function.
#[macro_export]
macro_rules! sql_bail {
    ($($error:tt)+) => {
        return Err($crate::sql_error!($($error)+))
    };
}

impl SqlError {
    /// Creates a report of severity ERROR with this code and message.
    pub fn new(sqlstate: SqlState, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > MAX_FIELD_BYTES {
            message = cut_field(&message).to_owned();
        }

        SqlError(Box::new(Report {
            severity: Severity::Error,
            sqlstate,
            message,
            detail: None,
            redaction: None,
            hint: None,
            position: None,
            place: None,
            inner: None,
            object: ErrorObject::default(),
            routine: None,
            is_new_deadlock: false,
            is_from_domain_check: false,
        }))
    }
    /// Converts an error that the expression of a domain's CHECK has raised.
    pub(crate) fn of_domain_check(error: pg::Error) -> Self {
        let mut converted = SqlError::from(error);
        converted.0.is_from_domain_check = true;
        converted
    }
    /// Sets the severity.
    pub fn with_severity(mut self, severity: Severity) -> Self {
        self.0.severity = severity;
        self
    }
    /// Creates a report with the given severity, for a warning or notice.
    pub fn notice(severity: Severity, sqlstate: SqlState, message: impl Into<String>) -> Self {
        let mut notice = Self::new(sqlstate, message);
        notice.0.severity = severity;
        notice
    }
    /// Builds the error for a command or function that writes in a read-only transaction (25006).
    pub fn read_only(command: &str) -> Self {
        Self::new(SqlState::READ_ONLY_SQL_TRANSACTION, format!("cannot execute {command} in a read-only transaction"))
    }
    /// Returns error 25006 for a command that a standby refuses, although a read-only transaction allows it.
    pub fn during_recovery(command: &str) -> Self {
        Self::new(SqlState::READ_ONLY_SQL_TRANSACTION, format!("cannot execute {command} during recovery"))
    }
    /// Builds the error "`feature` is not supported yet" (0A000).
    pub fn unsupported(feature: impl fmt::Display) -> Self {
        Self::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{feature} is not supported yet"))
    }
    /// Builds the error for a prepared statement whose result type has changed (0A000). pgjdbc and asyncpg recognize it
    /// by its routine, and prepare the statement again.
    pub fn result_type_changed() -> Self {
        let mut error = Self::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type");
        error.0.routine = Some("RevalidateCachedQuery");
        error
    }
    /// Turns "syntax error at end of input" into a syntax error at the semicolon, as PostgreSQL reports it. Use it if a
    /// terminating semicolon was removed from the statement `text` before parsing.
    pub fn before_semicolon(mut self, text: &str) -> Self {
        let is_at_end = self.position.is_some_and(|at| at as usize > text.chars().count());
        if self.sqlstate == SqlState::SYNTAX_ERROR && is_at_end {
            self.0.message = "syntax error at or near \";\"".to_owned();
        }
        self
    }
    /// Builds a syntax error (42601).
    pub fn syntax(message: impl Into<String>) -> Self {
        Self::new(SqlState::SYNTAX_ERROR, message)
    }
    /// Builds an internal error (XX000), which indicates a bug in FlareDB.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(SqlState::INTERNAL_ERROR, message)
    }
    /// Builds PostgreSQL's "invalid input syntax" error (22P02).
    pub fn invalid_input(type_name: &str, input: &str) -> Self {
        Self::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type {type_name}: \"{input}\""),
        )
    }
    /// Builds PostgreSQL's out-of-range error for a computed value (22003).
    pub fn out_of_range(type_name: &str) -> Self {
        Self::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{type_name} out of range"))
    }
    /// Builds the "division by zero" error (22012).
    pub fn division_by_zero() -> Self {
        Self::new(SqlState::DIVISION_BY_ZERO, "division by zero")
    }
    /// Builds PostgreSQL's "incorrect binary data format" error (22P03).
    pub fn invalid_binary(description: &str) -> Self {
        Self::new(SqlState::INVALID_BINARY_REPRESENTATION, format!("incorrect binary data format in {description}"))
    }
    /// Builds the fatal error for a session that another session has terminated (57P01).
    pub fn terminated() -> Self {
        Self::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command").fatal()
    }
    /// Builds the fatal error for the idle-in-transaction timeout (25P03).
    pub fn idle_in_transaction() -> Self {
        let message = "terminating connection due to idle-in-transaction timeout";
        Self::new(SqlState("25P03"), message).fatal()
    }
    /// Builds the fatal error for the idle-session timeout (57P05).
    pub fn idle_session() -> Self {
        Self::new(SqlState("57P05"), "terminating connection due to idle-session timeout").fatal()
    }
    /// Builds the fatal error for a session whose advisory locks expired and may be held by other sessions (57P01).
    pub fn locks_lost() -> Self {
        Self::new(SqlState::ADMIN_SHUTDOWN, "terminating connection because its advisory locks were lost")
            .with_detail("This node could not renew its lease with the placement driver in time.")
            .fatal()
    }
    /// Builds the error for a statement that the client or another session has canceled (57014).
    pub fn canceled() -> Self {
        Self::new(SqlState::QUERY_CANCELED, "canceling statement due to user request")
    }
    /// Builds a serialization failure (40001), after which the client should retry the transaction.
    pub fn serialization(detail: impl Into<String>) -> Self {
        Self::new(SqlState::SERIALIZATION_FAILURE, "could not serialize access due to concurrent update")
            .with_detail(detail)
            .with_hint("Repeat the transaction.")
    }
    /// Builds the serialization failure (40001) for a serializable transaction whose reads fail validation at commit.
    pub fn read_conflict() -> Self {
        let message = "could not serialize access due to read/write dependencies among transactions";
        Self::new(SqlState::SERIALIZATION_FAILURE, message)
            .with_detail("Another transaction changed what this one has read.")
            .with_hint("The transaction might succeed if retried.")
    }
    /// Builds PostgreSQL's "relation does not exist" error (42P01).
    pub fn undefined_table(name: &str) -> Self {
        Self::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
    }
    /// Builds PostgreSQL's error for an unknown column of a known relation (42703).
    pub fn undefined_column(column: &str, relation: &str) -> Self {
        Self::new(SqlState::UNDEFINED_COLUMN, format!("column \"{column}\" of relation \"{relation}\" does not exist"))
    }
    /// Builds the "stack depth limit exceeded" error (54001).
    pub fn too_complex() -> Self {
        Self::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
            .with_detail("The statement is nested too deeply.")
            .with_hint("Write it with fewer levels of parentheses or operators.")
    }

    /// Replaces the message.
    pub fn with_message(mut self, message: impl Into<String>) -> Self {
        self.0.message = message.into();
        self
    }
    /// Replaces the error code.
    pub fn with_sqlstate(mut self, sqlstate: SqlState) -> Self {
        self.0.sqlstate = sqlstate;
        self
    }
    /// Sets the error's DETAIL message. One that shows the values of a row needs [`Self::with_row_detail`].
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.0.detail = Some(detail.into());
        self
    }
    /// Sets a DETAIL message that shows the values of a row. `redaction` says who may read them.
    pub fn with_row_detail(mut self, detail: impl Into<String>, redaction: Redaction) -> Self {
        self.0.redaction = Some(redaction);
        self.with_detail(detail)
    }
    /// Removes the values of a row from the DETAIL message, if it shows any.
    pub(crate) fn without_row_values(mut self) -> Self {
        if let Some(redaction) = self.0.redaction.take() {
            self.0.detail = redaction.redacted_detail;
        }
        self
    }
    /// Sets the error's HINT message.
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }
    /// Sets the error's position in the statement text, in characters from 1.
    pub fn with_position(mut self, position: u32) -> Self {
        self.0.position = Some(position);
        self
    }
    /// Moves the error's position in the statement text, if it has one, forward by `characters`.
    pub fn shifted(mut self, characters: u32) -> Self {
        self.0.position = self.0.position.map(|position| position.saturating_add(characters));
        self
    }
    /// Turns the position into one in `query`, a text that a function has run.
    pub fn in_query(mut self, query: &str) -> Self {
        if let Some(position) = self.0.position.take() {
            self.0.inner = Some((query.to_owned(), Some(position)));
        }
        self
    }
    /// Removes the position, for an error in a text that the client did not send.
    pub fn without_position(mut self) -> Self {
        self.0.position = None;
        self
    }
    /// Sets the context, such as COPY's line number, unless one is already set.
    pub fn with_place(mut self, place: impl Into<String>) -> Self {
        self.0.place.get_or_insert_with(|| place.into());
        self
    }
    /// Adds a line to the context, for what was running around the places that it names already.
    pub fn with_outer_place(mut self, place: impl fmt::Display) -> Self {
        self.0.place = Some(self.0.place.take().map_or_else(|| place.to_string(), |inner| format!("{inner}\n{place}")));
        self
    }
    /// Sets the names of the schema and the table that the error concerns.
    pub fn with_table(mut self, schema: &str, table: &str) -> Self {
        self.0.object.schema = Some(schema.to_owned());
        self.0.object.table = Some(table.to_owned());
        self
    }
    /// Sets the name of the column that the error concerns.
    pub fn with_column(mut self, column: &str) -> Self {
        self.0.object.column = Some(column.to_owned());
        self
    }
    /// Sets the name of the constraint that the error concerns.
    pub fn with_constraint(mut self, constraint: &str) -> Self {
        self.0.object.constraint = Some(constraint.to_owned());
        self
    }
    /// Sets the severity to FATAL, which ends the session.
    pub fn fatal(mut self) -> Self {
        self.0.severity = Severity::Fatal;
        self
    }
}

impl std::ops::Deref for SqlError {
    type Target = Report;
    fn deref(&self) -> &Report {
        &self.0
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (SQLSTATE {})", self.0.message, self.0.sqlstate)
    }
}

impl std::error::Error for SqlError {}

impl From<kv::Error> for SqlError {
    fn from(error: kv::Error) -> Self {
        use kv::Error as E;
        match error {
            E::Conflict { .. } => Self::serialization(
                "Another transaction changed a row that this one writes, or a row lock was lost with its leader.",
            ),
            E::ReadConflict { .. } => Self::read_conflict(),
            E::Aborted => Self::serialization("The transaction was rolled back by another one that waited for it."),
            E::Fenced => Self::serialization("The schema may have changed since the transaction began."),
            // Callers that know the table add its name to the message.
            E::RowLocked { .. } => Self::new(SqlState::LOCK_NOT_AVAILABLE, "could not obtain lock on row"),
            E::LockTimeout => Self::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"),
            E::Deadlock(deadlock) => deadlock_error(&deadlock),
            // Callers that know the table add the constraint's name and the duplicate key to this error.
            E::AlreadyExists { .. } => {
                Self::new(SqlState::UNIQUE_VIOLATION, "duplicate key value violates unique constraint")
            }
            E::CommitUnknown(reason) => {
                Self::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, "the outcome of the commit is unknown")
                    .with_detail(reason)
                    .with_hint("Read back what the transaction wrote before you repeat it.")
            }
            E::Unavailable(reason) => Self::unavailable(reason),
            E::DiskFull(reason) => Self::new(SqlState::DISK_FULL, reason)
                .with_hint("Drop a table and run `flaredb ctl cluster purge`, free space on the disks, or add a node."),
            E::QuotaExceeded { max_bytes } => {
                Self::new(SqlState::DISK_FULL, "database size would exceed \"flaredb.max_database_size\"")
                    .with_detail(format!("The transaction has room for {}kB, before compression.", max_bytes >> 10))
                    .with_hint("Write fewer rows in one transaction, or free space with TRUNCATE or DROP.")
            }
            E::TooLarge(reason) => Self::new(SqlState::PROGRAM_LIMIT_EXCEEDED, reason),
            E::SnapshotTooOld { ts, safe_point } => {
                let message = format!("snapshot {ts} is too old: the oldest possible one is {safe_point}");
                Self::new(SqlState::SNAPSHOT_TOO_OLD, message)
                    .with_detail("Versions of rows that only older snapshots see may have been collected.")
                    .with_hint(
                        "Begin again, or read at a later time. flaredb.gc_retention says how long the past stays.",
                    )
            }
            E::BadTimestamp(reason) => Self::internal(reason),
            E::Corrupt(reason) => {
                let refused = reason.strip_prefix("pushed-down scan: ");
                match refused.and_then(|reason| reason.strip_suffix(" is not supported yet (SQLSTATE 0A000)")) {
                    Some(feature) => Self::unsupported(feature),
                    None => Self::new(SqlState::DATA_CORRUPTED, reason),
                }
            }
        }
    }
}

fn deadlock_error(deadlock: &kv::deadlock::Deadlock) -> SqlError {
    let mut error = SqlError::new(SqlState::DEADLOCK_DETECTED, "deadlock detected");
    error.0.is_new_deadlock = true;

    let mut edges = Vec::new();
    for wait in &deadlock.cycle {
        // As in PostgreSQL, only the log gets the statements, which may hold values that the victim may not read.
        let statement = String::from_utf8_lossy(&wait.label);
        tracing::info!(target: "sql_log", transaction = %wait.waiter, %statement, "a statement is part of a deadlock");
        edges.push(format!("Transaction {} waits for transaction {}.", wait.waiter, wait.holder));
    }
    error.with_detail(edges.join("\n")).with_hint("Repeat the transaction. See server log for query details.")
}

impl From<kv::PdError> for SqlError {
    fn from(error: kv::PdError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl SqlError {
    /// Builds the error for a part of the cluster that did not answer in time (57P03). Nothing was changed.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::new(SqlState::CANNOT_CONNECT_NOW, "a part of the cluster is not available")
            .with_detail(reason)
            .with_hint("Try again; see \"flaredb ctl cluster status\" if it lasts.")
    }
    /// Returns true for what [`pg::interrupt`] can raise in any function: a cancel, a timeout, the end of the session,
    /// or a lack of memory. Such an error says nothing about the function's arguments.
    pub fn is_interruption(&self) -> bool {
        ["08", "25P04", "53", "57"].iter().any(|class| self.sqlstate.0.starts_with(class))
    }
    /// Returns true if a retry with a new snapshot can succeed.
    pub fn is_retryable(&self) -> bool {
        self.sqlstate == SqlState::SERIALIZATION_FAILURE
    }
}

/// Returns `None` for an error, except for an [interruption](SqlError::is_interruption), which it passes on.
pub fn unless_invalid<T>(result: SqlResult<T>) -> SqlResult<Option<T>> {
    match result {
        Err(error) if error.is_interruption() => Err(error),
        result => Ok(result.ok()),
    }
}

/// Converts an `SqlError` to the error type of the crate `pg`.
pub fn outside(error: SqlError) -> pg::Error {
    let state = pg::SqlState::parse(error.sqlstate.0).unwrap_or(pg::SqlState::INTERNAL_ERROR);
    let mut converted = pg::Error::new(state, error.message.clone());
    if let Some(detail) = &error.detail {
        converted = converted.with_detail(detail.clone());
    }
    if let Some(hint) = &error.hint {
        converted = converted.with_hint(hint.clone());
    }
    if let Some(context) = &error.place {
        converted = converted.with_context(context.clone());
    }
    if let Some((query, position)) = &error.inner {
        let offset = position.map(|at| query.chars().take(at.saturating_sub(1) as usize).map(char::len_utf8).sum());
        converted = converted.with_internal(query.clone(), offset);
    }

    let object = &error.object;
    let names = [
        (pg::ErrorObject::Schema, &object.schema),
        (pg::ErrorObject::Table, &object.table),
        (pg::ErrorObject::Column, &object.column),
        (pg::ErrorObject::Datatype, &object.data_type),
        (pg::ErrorObject::Constraint, &object.constraint),
    ];
    for (kind, name) in names {
        if let Some(name) = name {
            converted = converted.with_object(kind, name.clone());
        }
    }

    if let Some(redaction) = &error.redaction {
        converted = redaction.attach_to(converted);
    }
    converted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_outside_of_the_class_that_clients_retry() {
        let error = SqlError::from(kv::Error::CommitUnknown("no answer".to_owned()));
        assert_eq!(error.sqlstate.0, "08007");
    }
}
