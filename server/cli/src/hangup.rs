//! SIGHUP, which log rotation and `systemctl reload` send: a node reads its files again, and goes on.
//!
//! Each file is taken by itself, and one that is broken leaves its former content in use. Of the config file, only the
//! log filter can change in a running node. Login rules and settings need no signal, because they are part of the
//! catalog. The master key changes only by `ctl encryption rotate-master-key`: a signal that comes every night must not
//! seal the data keys with a file that somebody is just editing.

use server::{process::Server, rpc::protection::Protection};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{arguments::ConfigFile, logging::Logs};

/// Listens for SIGHUP.
pub struct Hangups(Signal);

impl Hangups {
    /// Installs the handler, so that the signal no longer kills the process. Signals wait until they are asked for.
    pub fn listen() -> std::io::Result<Hangups> {
        signal(SignalKind::hangup()).map(Hangups)
    }

    /// Calls `react` after each signal. Never completes.
    pub async fn on_each<T>(mut self, react: impl Fn()) -> T {
        while self.0.recv().await.is_some() {
            react();
        }
        std::future::pending().await
    }
}

/// What SIGHUP changes in a node's process, beside its [`Server`].
pub struct Reloadable {
    /// The running logs.
    pub logs: Logs,
    /// The config file with which the process was started.
    pub config_file: Option<ConfigFile>,
}

impl Reloadable {
    /// Reads the config file, the certificates and the token for the metrics again, and reopens the audit log.
    pub fn reload(&self, server: &Server) {
        if let Some(file) = &self.config_file
            && let Err(error) = self.apply(file)
        {
            tracing::error!(error = format!("{error:#}"), "the config file is refused, and all stays as it was");
        }

        tracing::info!("SIGHUP: the logs, certificates and tokens are opened again");
        if let Err(error) = self.logs.reopen_audit_log() {
            tracing::error!(error = format!("{error:#}"), "the audit log stays in the file that it had");
        }

        server.certificates().reload();
        if let Protection::Secret(secret, _) = &server.protection
            && let Err(error) = secret.reload_metrics_token()
        {
            tracing::error!(error = format!("{error:#}"), "the token for the metrics stays as it was");
        }
    }

    fn apply(&self, file: &ConfigFile) -> anyhow::Result<()> {
        let changes = file.read_again()?;
        if let Some(filter) = &changes.log_filter {
            self.logs.set_filter(filter)?;
        }

        if !changes.awaiting_restart.is_empty() {
            let keys = changes.awaiting_restart.join(", ");
            tracing::warn!(keys, "keys of the config file have changed, and take effect only after a restart");
        }
        Ok(())
    }
}
