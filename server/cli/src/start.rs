//! `flaredb start`: runs one node until it gets SIGTERM or SIGINT, or has another [`Cause`] to stop.

use std::{future::pending, panic::resume_unwind, path::PathBuf, sync::Arc, thread};

use clap::Args;
use futures::FutureExt;
use gateway::login::Trust;
use server::{
    config::{NodeSettings, StartOptions},
    process::{Server, runtime},
    stop::{self, Cause},
    storage::{Restart, io_errors, set_aside},
};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    arguments::ConfigFile,
    banner::{self, Ports},
    hangup::{Hangups, Reloadable},
    logging::{self, LogOptions},
};

/// Says what a node's secret does not close yet.
const UNFINALIZED_UPGRADE: &str = "Each node that still runs release 0.2 opens all data to every user of this machine. \
    Until `flaredb ctl cluster finalize-upgrade`, this node asks the programs of its own user for no secret.";

/// Says whom a single node admits without a password.
const SINGLE_NODE_LOGINS: &str = "The node asks for no password until a role has one. \
    Its own user can log in as the other roles until a superuser has one.";

/// Says why a node ends whose removal was cancelled or delayed after it had closed its SQL port.
const UNCONFIRMED_REMOVAL: &str = "this node has let its clients leave for the removal of its store, \
    which PD has not confirmed. If the store is to stay, start the node again";

/// Flags of `flaredb start`.
#[derive(Args, Debug)]
pub struct StartCommand {
    #[command(flatten)]
    options: StartOptions,
    /// A TOML file with settings, whose keys are the flags' names. Unknown keys are refused.
    #[arg(long, value_name = "FILE.toml")]
    config: Option<PathBuf>,
    #[arg(skip)]
    pub(crate) config_file: Option<ConfigFile>,
    #[command(flatten)]
    log: LogOptions,
}

/// Runs the node until it shuts down.
pub fn run(command: StartCommand) -> anyhow::Result<()> {
    let reloadable = Reloadable { logs: logging::start(&command.log)?, config_file: command.config_file };
    let settings = command.options.check_join_in(command.config.as_deref())?.settle()?;
    let data_dir = settings.data_dir.clone();
    let runtime = runtime()?;

    // Loading the catalog analyses stored definitions, which may be too deep for the stack of the main thread.
    let outcome = thread::scope(|scope| -> anyhow::Result<()> {
        let builder = thread::Builder::new().name("node".to_owned()).stack_size(pg::stack::THREAD_STACK_BYTES);
        let node = builder.spawn_scoped(scope, || runtime.block_on(run_node(settings, reloadable)))?;
        node.join().unwrap_or_else(|panic| resume_unwind(panic))
    });
    match outcome.as_ref().err().and_then(|error| Restart::after_failed_start(error, &data_dir)) {
        Some(restart) => restart.execute(&data_dir),
        None => outcome,
    }
}

async fn run_node(settings: NodeSettings, reloadable: Reloadable) -> anyhow::Result<()> {
    let mut signals = ShutdownSignals::listen()?;
    let hangups = Hangups::listen()?;

    let restart = tokio::select! {
        restart = io_errors::wait_for_disk(&settings) => restart?,
        () = signals.asked() => return Ok(()),
    };
    if let Some(restart) = restart {
        restart.execute(&settings.data_dir);
    }

    let server = Server::open(settings).await?;
    tokio::select! {
        outcome = serve_and_stop(&server, &mut signals) => outcome,
        outcome = hangups.on_each(|| reloadable.reload(&server)) => outcome,
    }
}

/// Starts the node, and stops it when there is a cause. Fails unless somebody has asked for the stop.
async fn serve_and_stop(server: &Arc<Server>, signals: &mut ShutdownSignals) -> anyhow::Result<()> {
    let serve = async {
        server.start().await?;
        print_banner(server);
        io_errors::forget_failures().await;
        pending().await
    };
    let cause = tokio::select! {
        failure = serve => return failure,
        () = signals.asked() => Cause::Signal,
        () = server.node.asked_to_stop() => Cause::ClusterStop,
        () = server.node.removal_is_due() => Cause::Removal,
        _ = server.node.must_end() => Cause::Failure,
        restart = set_aside::sound_predecessor(server) => restart.execute(&server.settings.data_dir),
        (restart, may_drain) = server.storage.restart_needed() => {
            if may_drain {
                stop::run(server, Cause::Failure, pending()).await;
            }
            // A node that was told to stop meanwhile must not come back. Its next start finds the damage again.
            if signals.asked().now_or_never().or(server.node.asked_to_stop().now_or_never()).is_some() {
                return Ok(());
            }
            restart.execute(&server.settings.data_dir)
        }
    };

    let second_signal = async {
        if cause != Cause::Signal {
            signals.asked().await;
        }
        signals.asked().await;
    };
    stop::run(server, cause, second_signal).await;

    match cause {
        Cause::Signal | Cause::ClusterStop => Ok(()),
        Cause::Removal | Cause::Failure => {
            let reason = server.node.must_end().now_or_never();
            Err(anyhow::anyhow!(reason.unwrap_or_else(|| UNCONFIRMED_REMOVAL.to_owned())))
        }
    }
}

/// Prints the node's addresses, and how to log in.
fn print_banner(server: &Server) {
    let settings = &server.settings;
    let mut paragraphs = Vec::new();

    if settings.is_single_node() {
        paragraphs.push(format!("FlareDB runs as a single node, with its data in {}.", settings.data_dir.display()));
    }

    if server.sql_listener.gateway().is_some_and(|gateway| gateway.awaits_first_password()) {
        paragraphs.push(first_password_advice(settings));
    }

    if server.protection.awaits_upgrade() {
        paragraphs.push(UNFINALIZED_UPGRADE.to_owned());
    }

    // A container knows neither the address that is published for it, nor the user of an earlier start.
    if settings.container.is_none() {
        paragraphs.push(format!("Connect with:\n\n    {}\n", banner::psql_command(settings.sql_listen)));
    }

    let ports = Ports {
        sql: settings.sql_listen,
        grpc: settings.listen,
        http: settings.http_listen,
        flight: settings.flight_listen,
    };
    banner::print(ports, None, &paragraphs);
}

/// Says who can log in while no superuser has a password.
fn first_password_advice(settings: &NodeSettings) -> String {
    match settings.trust() {
        Trust::Everybody => return "The node asks for no password until a superuser has one.".to_owned(),
        Trust::NodeUser => return SINGLE_NODE_LOGINS.to_owned(),
        Trust::Nobody => {}
    }

    let dir = settings.security.node_tls.as_ref().and_then(|files| files.certificate.parent());
    let certs = dir.map(|dir| format!(" --certs-dir {}", dir.display())).unwrap_or_default();
    let command = format!("flaredb ctl --endpoint {}{certs} login set-password postgres", settings.advertise);
    format!("No SQL client can log in yet. Set the first password with:\n\n    {command}")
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
