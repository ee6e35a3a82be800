//! The settings that control a session's logging and tracing (manual, 20.8). Pure logic, without I/O.

use std::time::Duration;

use super::audit_settings::AuditSettings;

/// The fraction of statements that are traced, 0 to 1.
pub(crate) const TRACE_SAMPLE_RATE_SETTING: &str = "flaredb.trace_sample_rate";

/// The settings of logging and tracing.
pub(crate) const LOG_SETTING_NAMES: &[&str] = &[
    "deadlock_timeout",
    "log_connections",
    "log_disconnections",
    "log_duration",
    "log_lock_waits",
    "log_min_duration_statement",
    "log_parameter_max_length",
    "log_replication_commands",
    "log_statement",
    TRACE_SAMPLE_RATE_SETTING,
];

/// The values of `log_connections`. All but the first two log each login, in one line.
pub(crate) const LOG_CONNECTIONS_OPTIONS: &[&str] =
    &["", "off", "on", "all", "receipt", "authentication", "authorization", "setup_durations"];

/// The values of `log_statement`. Each logs the statements of its own class and of the classes before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogClass {
    /// No statement is logged.
    #[default]
    None,
    /// CREATE, ALTER, DROP, GRANT and other changes of the schema.
    Ddl,
    /// Statements that modify rows: INSERT, UPDATE, DELETE, MERGE, TRUNCATE and COPY FROM.
    Mod,
    /// Every statement is logged.
    All,
}

/// The parsed values of a session's logging and tracing settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSettings {
    pub statement: LogClass,
    /// `log_min_duration_statement`; `None` turns the logging of slow statements off.
    pub min_duration: Option<Duration>,
    pub duration: bool,
    /// How long a lock wait must last to be logged (`deadlock_timeout`); `None` if `log_lock_waits` is off.
    pub lock_waits_after: Option<Duration>,
    /// Maximum number of bytes logged of each parameter value; `None` means no limit.
    pub parameter_max_length: Option<usize>,
    pub trace_sample_rate: f64,
    pub audit: AuditSettings,
}

impl LogSettings {
    /// Parses the logging settings. `show` returns the value of a named setting, formatted as by SHOW.
    pub(crate) fn parse<'a>(show: impl Fn(&str) -> &'a str) -> LogSettings {
        let duration = |name| super::values::duration(show(name)).map(Duration::from_millis);
        LogSettings {
            statement: match show("log_statement") {
                "ddl" => LogClass::Ddl,
                "mod" => LogClass::Mod,
                "all" => LogClass::All,
                _ => LogClass::None,
            },
            min_duration: duration("log_min_duration_statement"),
            duration: show("log_duration") == "on",
            lock_waits_after: duration("deadlock_timeout").filter(|_| show("log_lock_waits") == "on"),
            parameter_max_length: parse_bytes(show("log_parameter_max_length")),
            trace_sample_rate: show(TRACE_SAMPLE_RATE_SETTING).parse().unwrap_or(0.0),
            audit: AuditSettings::parse(&show),
        }
    }
}

/// The units of memory sizes, largest first.
const BYTE_UNITS: [(&str, usize); 4] = [("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];

/// Parses a size such as `100`, `100B` or `4kB` into bytes.
pub(crate) fn parse_bytes(value: &str) -> Option<usize> {
    let with_unit = BYTE_UNITS.iter().find_map(|(unit, size)| Some((value.trim().strip_suffix(unit)?, *size)));
    let (number, size) = with_unit.unwrap_or((value, 1));
    number.trim().parse::<usize>().ok()?.checked_mul(size)
}

/// Formats a size as SHOW does: in the largest unit that divides it.
pub(crate) fn format_bytes(bytes: usize) -> String {
    let unit = BYTE_UNITS.iter().find(|(_, size)| bytes > 0 && bytes.is_multiple_of(*size));
    unit.map_or_else(|| "0".to_owned(), |(name, size)| format!("{}{name}", bytes / size))
}
