//! Logs: structured lines on standard error, and the audit log.

use std::{
    fs::{File, OpenOptions},
    io::{self, IsTerminal, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use gateway::{
    audit_log::{AUDIT_LOG, note_write_failure},
    backend::SQL_LOG,
};
use parking_lot::RwLock;
use platform::telemetry;
use server::diagnostics::RecentLog;
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::{LevelFilter, Targets},
    fmt,
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

/// The default of `--log`, which an empty value means too.
const DEFAULT_FILTER: &str = "info";

/// Flags of every command that runs a node.
#[derive(Args, Clone, Debug)]
pub struct LogOptions {
    /// The log filter: a level, or targets with levels (`info,raftstore=debug`).
    #[arg(long, value_name = "FILTER", default_value = DEFAULT_FILTER)]
    pub log: String,
    /// The format of log lines.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Appends the audit log to this file instead of standard error. The SQL setting pgaudit.log chooses the statements.
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    /// Sends traces to this OpenTelemetry collector over OTLP/gRPC. The SQL setting flaredb.trace_sample_rate chooses the statements.
    #[arg(long, value_name = "http://HOST:PORT")]
    pub otlp_endpoint: Option<String>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LogFormat {
    /// One human-readable line per event.
    Text,
    /// One JSON object per event.
    Json,
}

/// Where audit lines go: a file, or else standard error. Clones share the file.
#[derive(Clone)]
struct AuditWriter(Option<Arc<AuditFile>>);

struct AuditFile {
    path: PathBuf,
    file: RwLock<File>,
}

fn open_for_appending(path: &Path) -> anyhow::Result<File> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
    file.with_context(|| format!("--audit-log {}", path.display()))
}

impl AuditWriter {
    fn open(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(AuditWriter(None)) };
        let file = RwLock::new(open_for_appending(path)?);
        Ok(AuditWriter(Some(Arc::new(AuditFile { path: path.to_owned(), file }))))
    }
}

impl Write for AuditWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = match &self.0 {
            Some(log) => (&*log.file.read()).write_all(line),
            None => io::stderr().write_all(line),
        };
        if written.is_err() {
            note_write_failure();
        }
        written.map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Parses the value of `--log`. The library would take a misspelt level or separator for a part of a module's name,
/// and turn all other lines off.
fn parse_filter(text: &str) -> anyhow::Result<EnvFilter> {
    let directives = Vec::from_iter(text.split(',').map(str::trim).filter(|directive| !directive.is_empty()));
    if directives.is_empty() {
        return Ok(EnvFilter::new(DEFAULT_FILTER));
    }

    for directive in &directives {
        let (target, level) = directive.rsplit_once('=').unwrap_or(("", directive));
        let is_level = !level.is_empty() && level.parse::<LevelFilter>().is_ok();
        ensure!(is_level, "{level:?} is no level: write error, warn, info, debug, trace, or MODULE=LEVEL");

        // A span may follow the module, in brackets.
        let module = target.split('[').next().unwrap_or_default();
        let is_module = module.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-:.".contains(letter));
        ensure!(is_module, "{module:?} is no module: write MODULE=LEVEL, with commas between the parts of a filter");
    }
    Ok(EnvFilter::try_new(directives.join(","))?)
}

/// Returns the filter of the lines on standard error, for a value of `--log`.
fn line_filter(text: &str) -> anyhow::Result<EnvFilter> {
    let filter = parse_filter(text).with_context(|| format!("--log {text:?}"))?;
    // Always let the SQL statement log through: SQL settings turn it on and off, not the `--log` filter.
    let filter = if text.contains(SQL_LOG) { filter } else { filter.add_directive(format!("{SQL_LOG}=info").parse()?) };
    // Audit lines have a layer of their own, which no filter turns off.
    Ok(filter.add_directive(format!("{AUDIT_LOG}=off").parse()?))
}

/// What can be changed in the running logs.
pub struct Logs {
    filter: reload::Handle<EnvFilter, Registry>,
    audit_log: AuditWriter,
}

impl Logs {
    /// Replaces the filter by another value of `--log`. If that is invalid, the former one stays.
    pub fn set_filter(&self, text: &str) -> anyhow::Result<()> {
        Ok(self.filter.reload(line_filter(text)?)?)
    }

    /// Sends all further audit lines to the file that now has the log's name. If that fails, they go to the former one.
    pub fn reopen_audit_log(&self) -> anyhow::Result<()> {
        let Some(log) = &self.audit_log.0 else { return Ok(()) };
        let file = open_for_appending(&log.path)?;
        *log.file.write() = file;
        Ok(())
    }
}

/// Installs the global logger. It fails if called twice in a process.
pub fn start(options: &LogOptions) -> anyhow::Result<Logs> {
    let (filter, filter_handle) = reload::Layer::<EnvFilter, Registry>::new(line_filter(&options.log)?);

    let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    let lines = match options.log_format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let mut layers = vec![lines.and_then(RecentLog).with_filter(filter).boxed()];

    let audit_log = AuditWriter::open(options.audit_log.as_deref())?;
    let writer = audit_log.clone();
    let audit = fmt::layer().json().flatten_event(true).with_current_span(false).with_span_list(false);
    let audit = audit.with_writer(move || writer.clone());
    layers.push(audit.with_filter(Targets::new().with_target(AUDIT_LOG, tracing::Level::INFO)).boxed());

    if let Some(endpoint) = &options.otlp_endpoint {
        layers.push(telemetry::layer(endpoint)?.boxed());
    }

    tracing_subscriber::registry().with(layers).try_init().context("logging is already started")?;
    Ok(Logs { filter: filter_handle, audit_log })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_level_is_refused() {
        assert!(parse_filter("warn,raftstore=debug").is_ok());
        assert!(parse_filter(" warn, kv::client=debug,").is_ok());
        assert_eq!(parse_filter("").unwrap().to_string(), "info");
        for (filter, cause) in [
            ("warning", "no level"),
            ("raftstore=", "no level"),
            ("info raftstore=debug", "commas"),
            ("info;raftstore=debug", "commas"),
            ("kv=info raftstore=debug", "commas"),
        ] {
            assert!(parse_filter(filter).unwrap_err().to_string().contains(cause), "{filter}");
        }
    }
}
