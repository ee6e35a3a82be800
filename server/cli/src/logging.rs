//! Logs: structured lines on standard error.

use std::io::IsTerminal;

use anyhow::Context;
use clap::{Args, ValueEnum};
use gateway::backend::SQL_LOG;
use platform::telemetry;
use server::diagnostics::RecentLog;
use tracing_subscriber::{EnvFilter, Layer, fmt, layer::SubscriberExt, util::SubscriberInitExt};

/// Flags of every command that runs a node.
#[derive(Args, Clone, Debug)]
pub struct LogOptions {
    /// The log filter: a level, or targets with levels (`info,raftstore=debug`).
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    /// The format of log lines.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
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

/// Installs the global logger. It fails if called twice in a process.
pub fn start(options: &LogOptions) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&options.log).with_context(|| format!("--log {:?}", options.log))?;
    // Always let the SQL statement log through: SQL settings turn it on and off, not the `--log` filter.
    let filter =
        if options.log.contains(SQL_LOG) { filter } else { filter.add_directive(format!("{SQL_LOG}=info").parse()?) };

    let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    let lines = match options.log_format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let mut layers = vec![lines.and_then(RecentLog).with_filter(filter).boxed()];
    if let Some(endpoint) = &options.otlp_endpoint {
        layers.push(telemetry::layer(endpoint)?.boxed());
    }

    tracing_subscriber::registry().with(layers).try_init().context("logging is already started")
}
