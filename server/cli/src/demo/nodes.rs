//! The processes of the demo's nodes.

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::ensure;
use kv::{Clock, Instant, MonotonicClock};
use parking_lot::Mutex;
use platform::clock::SystemClock;
use tools::encryption_key::EncryptionKeyOptions;

use super::child::{ChildProcess, last_line};
use crate::{
    banner::Ports,
    logging::{LogFormat, LogOptions},
};

/// The pause between two checks whether a new node is ready.
pub(super) const READY_PAUSE: Duration = Duration::from_millis(100);
/// How long a node may take to answer. The node's own timeouts are shorter.
const NODE_TIMEOUT: Duration = Duration::from_secs(20);

/// Identifies one process of a node, by the node's index and the time of the start.
pub(super) type NodeProcess = (usize, Instant);

/// The demo's nodes, each a child process. The methods identify a node by its `index`, counted from 0.
pub(super) struct Nodes {
    ports: Vec<Ports>,
    data_dir: PathBuf,
    memory_mib: usize,
    key: EncryptionKeyOptions,
    log: LogOptions,
    /// The client of the nodes' HTTP ports.
    pub http: reqwest::Client,
    /// The process of each node that was started, with the time of its start.
    processes: Mutex<Vec<Option<(ChildProcess, Instant)>>>,
}

impl Nodes {
    /// Creates the set of nodes, without starting their processes. `memory_mib` is the memory limit of each node.
    pub fn new(
        ports: Vec<Ports>,
        data_dir: PathBuf,
        memory_mib: usize,
        key: EncryptionKeyOptions,
        log: LogOptions,
    ) -> anyhow::Result<Nodes> {
        // The nodes run on this machine, without TLS. A kept connection could lead to one that has been killed.
        let local = reqwest::Client::builder().no_proxy().tls_built_in_root_certs(false).pool_max_idle_per_host(0);
        let http = local.redirect(reqwest::redirect::Policy::none()).timeout(NODE_TIMEOUT).build()?;

        let processes = Mutex::new(ports.iter().map(|_| None).collect());
        Ok(Nodes { ports, data_dir, memory_mib, key, log, http, processes })
    }

    pub fn ports(&self) -> &[Ports] {
        &self.ports
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    fn log_file(&self, index: usize) -> PathBuf {
        self.data_dir.join(format!("node{}.log", index + 1))
    }

    /// When the node's process was started, if it still runs.
    pub fn running_since(&self, index: usize) -> Option<Instant> {
        let mut processes = self.processes.lock();
        let (process, started) = processes[index].as_mut()?;
        process.exit_status().is_none().then_some(*started)
    }

    /// Returns the ports of the node that has been running longest. The console uses that node because it has the
    /// longest chart history.
    pub fn oldest(&self) -> Option<Ports> {
        let running = (0..self.ports.len()).filter_map(|index| Some((self.running_since(index)?, index)));
        running.min().map(|(_, index)| self.ports[index])
    }

    /// Returns the value of `--join`.
    pub fn founders(&self) -> String {
        Vec::from_iter(self.ports.iter().map(|ports| ports.grpc.to_string())).join(",")
    }

    /// Returns whether the process with this HTTP port takes clients.
    pub async fn is_ready(&self, http: SocketAddr) -> bool {
        let answer = self.http.get(format!("http://{http}/readyz")).send().await;
        answer.is_ok_and(|response| response.status().is_success())
    }

    /// Returns the processes that serve SQL.
    pub async fn ready_processes(&self) -> Vec<NodeProcess> {
        let mut ready = Vec::new();
        for (index, ports) in self.ports.iter().enumerate() {
            if let Some(started) = self.running_since(index)
                && self.is_ready(ports.http).await
            {
                ready.push((index, started));
            }
        }
        ready
    }

    /// Starts a node's process. Does nothing if it is already running.
    pub fn start(&self, index: usize) -> anyhow::Result<()> {
        if self.running_since(index).is_some() {
            return Ok(());
        }

        let Ports { sql, grpc, http, flight } = self.ports[index];
        let founders = self.founders();
        let log_format = if matches!(self.log.log_format, LogFormat::Json) { "json" } else { "text" };
        let flags = [
            format!("--listen={grpc}"),
            format!("--sql-listen={sql}"),
            format!("--http-listen={http}"),
            format!("--join={founders}"),
            format!("--memory={}MiB", self.memory_mib),
            format!("--log={}", self.log.log),
            format!("--log-format={log_format}"),
        ];

        let mut arguments = Vec::from(["start", "--insecure", "--data-dir"].map(OsString::from));
        arguments.push(self.data_dir.join(format!("node{}", index + 1)).into());
        arguments.extend(flags.map(OsString::from));
        arguments.extend(flight.map(|address| format!("--flight-listen={address}").into()));
        arguments
            .extend(self.key.encryption_key_file.iter().flat_map(|path| ["--encryption-key-file".into(), path.into()]));
        arguments.extend(
            self.key.encryption_key_command.iter().map(|line| format!("--encryption-key-command={line}").into()),
        );
        arguments.extend(self.log.audit_log.iter().map(|path| format!("--audit-log={}", path.display()).into()));
        arguments.extend(self.log.otlp_endpoint.iter().map(|endpoint| format!("--otlp-endpoint={endpoint}").into()));

        let process = ChildProcess::spawn(arguments, &self.log_file(index))?;
        self.processes.lock()[index] = Some((process, SystemClock.now()));
        Ok(())
    }

    /// Sends SIGHUP to the nodes that run.
    pub fn hang_up(&self) {
        for (process, _) in self.processes.lock().iter_mut().flatten() {
            process.hang_up();
        }
    }

    /// Kills a node's process without warning, as a crash would.
    pub fn stop(&self, index: usize) {
        self.processes.lock()[index] = None;
    }

    /// Starts all nodes and waits until they serve SQL. If a process exits meanwhile, fails with the last line of its
    /// log.
    pub async fn start_all(&self) -> anyhow::Result<()> {
        for index in 0..self.ports.len() {
            self.start(index)?;
        }

        for ports in &self.ports {
            while !self.is_ready(ports.http).await {
                for index in 0..self.ports.len() {
                    let is_running = self.running_since(index).is_some();
                    ensure!(is_running, "node {} has ended: {}", index + 1, last_line(&self.log_file(index)));
                }
                SystemClock.sleep(READY_PAUSE).await;
            }
        }
        Ok(())
    }
}
