//! `flaredb start`: runs one node until it gets SIGTERM or SIGINT.

use std::path::PathBuf;

use clap::Args;
use futures::FutureExt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    config::{NodeSettings, StartOptions},
    logging::{
        LogOptions, {self},
    },
    process::Server,
    storage::Restart,
};

/// Flags of `flaredb start`.
#[derive(Args, Debug)]
pub struct StartCommand {
    #[command(flatten)]
    options: StartOptions,
    /// A TOML file with settings, whose keys are the flags' names. Unknown keys are refused.
    #[arg(long, value_name = "FILE.toml")]
    config: Option<PathBuf>,
    #[command(flatten)]
    log: LogOptions,
}

/// Runs the node until it shuts down.
pub fn run(command: StartCommand) -> anyhow::Result<()> {
    logging::start(&command.log)?;
    let settings = command.options.over_file(command.config.as_deref())?.settle()?;
    let (data_dir, runtime) = (settings.data_dir.clone(), runtime()?);
    let outcome = runtime.block_on(run_node(settings));
    match outcome.as_ref().err().and_then(Restart::after) {
        Some(restart) => restart.execute(&data_dir),
        None => outcome,
    }
}

/// Builds the main runtime for sockets and sessions, with one thread per core.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    // Raise the limit on open files. The usual soft limit of 1,024 is too low for the client sockets plus RocksDB's
    // files.
    let files = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }) {
        tracing::warn!(%error, limit = files.current, "the limit of open files could not be raised");
    }
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(syntax::parse::THREAD_STACK_BYTES)
        .on_thread_start(raftstore::driver::become_worker)
        .build()
}

async fn run_node(settings: NodeSettings) -> anyhow::Result<()> {
    let mut ending = ShutdownSignals::listen()?;
    // A SQL connection takes two descriptors. The other nodes need some hundred, and the store's files a quarter of all.
    let needed = (2 * settings.max_connections as u64 + 500) / 3 * 4;
    if let Some(limit) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < needed) {
        tracing::warn!(limit, needed, "the limit of open files is too low for --max-connections");
    }
    let server = Server::open(settings).await?;
    let serve = async {
        server.start().await?;
        std::future::pending().await
    };
    let reason = tokio::select! {
        failure = serve => return failure,
        () = ending.asked() => None,
        reason = server.node.must_end() => Some(reason),
        (restart, may_drain) = server.storage.restart_needed() => {
            if may_drain {
                server.drain().await;
            }
            // A node that was told to stop meanwhile must not come back. Its next start finds the damage again.
            if ending.asked().now_or_never().is_some() {
                return Ok(());
            }
            restart.execute(&server.settings.data_dir)
        }
    };
    // Drain whether a signal or the node itself caused the shutdown, so that SQL clients learn why their sessions end.
    server.drain().await;
    reason.map_or(Ok(()), |reason| Err(anyhow::anyhow!(reason)))
}

/// Listens for the shutdown signals, SIGTERM and SIGINT.
pub struct ShutdownSignals {
    sigterm: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl ShutdownSignals {
    /// Installs the handlers, so that the signals no longer kill the process.
    pub fn listen() -> std::io::Result<ShutdownSignals> {
        Ok(ShutdownSignals { sigterm: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }
    /// Completes when one of the signals arrives.
    pub async fn asked(&mut self) {
        tokio::select! {
            _ = self.sigterm.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
