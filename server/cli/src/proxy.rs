//! `flaredb proxy`: runs a proxy until it gets SIGTERM or SIGINT.

use std::{future::pending, io::Write};

use clap::Args;
use server::proxy::{ProxyOptions, ProxyServer};

use crate::{
    banner,
    hangup::Hangups,
    logging::{self, LogFormat, LogOptions},
    start::ShutdownSignals,
};

/// Flags of `flaredb proxy`.
#[derive(Args, Debug)]
pub struct ProxyCommand {
    #[command(flatten)]
    options: ProxyOptions,
    /// The log filter: a level, or targets with levels (`info,sql_port=debug`).
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log: String,
    /// The format of log lines.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

/// Runs the proxy until it shuts down.
pub fn run(command: ProxyCommand) -> anyhow::Result<()> {
    let ProxyCommand { options, log, log_format } = command;
    logging::start(&LogOptions { log, log_format, audit_log: None, otlp_endpoint: None })?;
    platform::descriptors::raise_limit();
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(run_proxy(options))
}

async fn run_proxy(options: ProxyOptions) -> anyhow::Result<()> {
    let mut signals = ShutdownSignals::listen()?;
    let hangups = Hangups::listen()?;
    let server = ProxyServer::open(options).await?;

    let announce = async {
        server.wait_until_ready().await;
        print_banner(&server);
        pending::<()>().await;
    };
    tokio::select! {
        () = announce => {}
        () = hangups.on_each::<()>(|| server.certificates.reload()) => {}
        () = signals.asked() => {}
    }

    server.stop(signals.asked()).await;
    Ok(())
}

fn print_banner(server: &ProxyServer) {
    let psql = banner::psql_command(server.sql_address);
    let text =
        format!("ready sql={} http={}\n\nConnect with:\n\n    {psql}\n", server.sql_address, server.http_address);
    // Ignore errors, because a program may close the pipe after the first line.
    let _ = std::io::stdout().write_all(text.as_bytes());
}
