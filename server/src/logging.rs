//! Logs: structured lines on standard error.

use std::io::IsTerminal;

use anyhow::Context;
use clap::{Args, ValueEnum};
use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt, util::SubscriberInitExt};

/// Flags of every command that runs a node.
#[derive(Args, Clone, Debug)]
pub struct LogOptions {
    /// The log filter: a level, or targets with levels (`info,raftstore=debug`).
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    /// The format of log lines.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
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
    // raft-engine warns about the normal end of each log file. Its real failures reach the store as errors anyway.
    let filter =
        if options.log.contains("raft_engine") { filter } else { filter.add_directive("raft_engine=error".parse()?) };
    let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    let started = match options.log_format {
        LogFormat::Text => tracing_subscriber::registry().with(filter).with(lines).try_init(),
        LogFormat::Json => tracing_subscriber::registry().with(filter).with(lines.json()).try_init(),
    };
    started.context("logging is already started")
}
