//! Clusters of real `flaredb` processes on loopback ports and temporary folders.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio_postgres::{Client, NoTls};

use crate::{clock::ShiftedClock, ports::Port, power::PowerFailure, source, wait};

/// The time limit for a cluster to become ready. Three local processes need about a second, a busy machine much longer.
pub const READY_LIMIT: Duration = Duration::from_secs(60);

/// The flags with which a node stops without waiting for a quorum, a balancer or a pool. A test that gives any flag
/// `--stop-…` gets none of them.
const QUICK_STOP: [&str; 4] =
    ["--stop-quorum-timeout=0", "--stop-unready-time=0", "--stop-session-timeout=0", "--stop-transaction-timeout=5s"];

/// Returns the path of the `flaredb` binary under test: `FLAREDB_BIN` if set, or else the one that cargo builds for
/// this test's profile.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("FLAREDB_BIN") {
        Some(path) => path.into(),
        None => built_binary(),
    })
}

fn built_binary() -> PathBuf {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["build", "--quiet", "--workspace", "--bin", "flaredb"])
        .args(["--features", "sim/sql,sim/planted-bugs,explorer/planted-bugs,server/test-flags"])
        .current_dir(source::root())
        .status()
        .expect("cargo runs");
    assert!(status.success(), "cargo build --bin flaredb failed");
    // <target>/debug/deps/it-1234 → <target>/debug/flaredb
    let this = std::env::current_exe().expect("path of this test");
    this.parent().and_then(Path::parent).expect("tests lie in <profile>/deps").join("flaredb")
}

/// One node: its ports, folder and, while it runs, its process.
pub struct Node {
    listen_port: Port,
    sql_port: Port,
    http_port: Port,
    data_dir: PathBuf,
    log_path: PathBuf,
    power_failure: Option<PowerFailure>,
    clock: Option<ShiftedClock>,
    certs: Option<String>,
    process: Option<Child>,
}

impl Node {
    /// The node's gRPC address, `127.0.0.1:port`.
    pub fn address(&self) -> String {
        self.listen_port.address()
    }
    /// The port of the PostgreSQL wire.
    pub fn sql_port(&self) -> u16 {
        self.sql_port.number()
    }
    /// The node's HTTP address, `127.0.0.1:port`.
    pub fn http_address(&self) -> String {
        self.http_port.address()
    }
    /// The node's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }
    /// Makes this node's future disk syncs slow, hang or fail, or its reads fail; see [`PowerFailure::suffer`]. The
    /// cluster must be launched with `power`.
    pub fn suffer(&self, fault: Option<&str>) {
        self.power_failure.as_ref().expect("launched with power").suffer(fault);
    }
    /// Puts this node's wall clock `ms` milliseconds ahead of the true time, or behind it if negative. The shift lasts
    /// across restarts. The cluster must come from [`Cluster::launch_with_clocks`].
    pub fn shift_clock(&self, ms: i64) {
        self.clock.as_ref().expect("launched with clocks").set(ms);
    }
    /// The folder in which a file with a standing task's name makes that task panic. The cluster must come from
    /// [`Cluster::launch_with_planted_panics`].
    pub fn planted_panics(&self) -> PathBuf {
        self.data_dir.with_extension("panics")
    }
    /// Returns everything that the node has logged so far, across restarts.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log_path).unwrap_or_default()
    }
    /// Returns the id of the node's process, or `None` while the node is not running.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }
    /// Returns the connection string for the user postgres.
    pub fn connection(&self) -> String {
        format!("host=127.0.0.1 port={} user=postgres dbname=postgres connect_timeout=5", self.sql_port())
    }
    /// Opens a SQL connection to this node as the user `postgres`.
    pub async fn connect(&self) -> Result<Client> {
        connect(&self.connection()).await
    }
    /// Runs `flaredb ctl` with `args` against this node, and returns its parsed JSON output.
    pub fn ctl(&self, args: &[&str]) -> Result<serde_json::Value> {
        let out = output(self.command("ctl").args(args))
            .map_err(|error| anyhow::anyhow!("ctl {}: {error}", args.join(" ")))?;
        serde_json::from_str(&out).with_context(|| format!("ctl {}: {out}", args.join(" ")))
    }
    /// Builds the command `flaredb <verb> --endpoint <this node> --output json`, with the cluster's certificates.
    pub fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(binary());
        command.args([verb, "--endpoint", &self.address(), "--output", "json"]);
        command.args(self.certs.iter().flat_map(|dir| ["--certs-dir", dir]));
        command
    }
    /// Sets a password with `ctl login`.
    pub fn set_password(&self, role: &str, password: &str) -> Result<()> {
        let file = self.log_path.with_extension("password");
        fs::write(&file, password)?;
        output(self.command("ctl").args(["login", "set-password", role]).stdin(File::open(file)?)).map(drop)
    }
    /// Requests `path` from the node's HTTP port with curl, and returns the response body. Fails if the status is 400
    /// or more; the error then contains the body.
    pub fn get(&self, scheme: &str, path: &str, flags: &[&str]) -> Result<String> {
        let url = format!("{scheme}://{}{path}", self.http_address());
        let out = Command::new("curl")
            .args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "20", &url])
            .args(flags)
            .output()?;
        let body = String::from_utf8_lossy(&out.stdout).into_owned();
        ensure!(out.status.success(), "{body}{}", String::from_utf8_lossy(&out.stderr));
        Ok(body)
    }
    /// Runs `ctl region verify` for one region and returns its result row. Checks that the exit code matches the
    /// outcome.
    pub fn verify(&self, region: &str) -> Result<serde_json::Value> {
        let mut command = Command::new(binary());
        command.args(["ctl", "--endpoint", &self.address(), "--output", "json", "region", "verify", region]);
        let out = command.output()?;
        let rows: serde_json::Value = serde_json::from_slice(&out.stdout)
            .with_context(|| format!("ctl region verify: {}", String::from_utf8_lossy(&out.stderr)))?;
        let equal = rows[0]["outcome"] == "equal";
        ensure!(equal == out.status.success(), "exit code {:?} of {rows}", out.status.code());
        Ok(rows[0].clone())
    }
    /// Sends a signal to the running process.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.running_pid(), signal).expect("our own child takes a signal");
    }

    fn running_pid(&self) -> Pid {
        let pid = self.pid().expect("the node runs");
        Pid::from_raw(pid as i32).expect("a pid")
    }
}

fn temp_dir() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("flaredb-test-").tempdir().expect("temporary folder")
}

/// Runs a command and returns its standard output. If it fails, the error has its standard error.
pub fn output(command: &mut Command) -> Result<String> {
    let out = command.output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr).trim());
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

/// Returns when `directory`, and each file and folder below it, was last changed.
pub fn modification_times(directory: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let modified = directory.metadata().and_then(|metadata| metadata.modified()).expect("a time");
    let mut times = BTreeMap::from([(directory.to_owned(), modified)]);
    if directory.is_dir() {
        for entry in fs::read_dir(directory).expect("a directory") {
            times.extend(modification_times(&entry.expect("an entry").path()));
        }
    }
    times
}

/// Connects a client, and runs its connection in a background task.
pub async fn connect(connection: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(connection, NoTls).await?;
    #[allow(clippy::disallowed_methods, reason = "a real client on a real runtime")]
    tokio::spawn(connection);
    Ok(client)
}

/// Runs `sql` and returns its rows as text, one line per row with `|` between columns. Panics on an error.
pub async fn rows(client: &Client, sql: &str) -> String {
    let messages = client.simple_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let line = |message| match message {
        tokio_postgres::SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or_default())).join("|"))
        }
        _ => None,
    };
    Vec::from_iter(messages.into_iter().filter_map(line)).join("\n")
}

/// Runs `sql`, which must fail, and returns its SQLSTATE.
pub async fn refusal(client: &Client, sql: &str) -> String {
    let error = client.batch_execute(sql).await.expect_err(sql);
    error.code().unwrap_or_else(|| panic!("{sql}: {error:?}")).code().to_owned()
}

/// A cluster of real processes, which are killed on drop. If the test panics, its folder is kept and its path printed.
pub struct Cluster {
    nodes: Vec<Node>,
    /// The number of nodes that initially formed the cluster. They come first in `nodes`, and make up the `--join`
    /// list.
    initial_nodes: usize,
    dir: tempfile::TempDir,
    extra_args: Vec<String>,
    /// The zone label of each node, by index. Nodes beyond the end of this list have no zone.
    zones: Vec<String>,
    simulates_power_failure: bool,
    shifts_clocks: bool,
    plants_panics: bool,
    /// Whether `wait_ready` has been called before.
    was_awaited: AtomicBool,
    certs: Option<String>,
}

impl Cluster {
    /// Starts `nodes` processes with the same `--join` list, without waiting for them to become ready.
    pub fn launch(nodes: usize) -> Cluster {
        Self::launch_with(nodes, &[], false)
    }

    /// Like `launch`, with extra arguments for each `flaredb start`. `power` enables simulated power failures.
    pub fn launch_with(nodes: usize, extra_args: &[&str], power: bool) -> Cluster {
        let mut cluster = Self::without_nodes(nodes);
        cluster.set_extra_args(extra_args);
        cluster.simulates_power_failure = power;
        Self::bootstrap(cluster)
    }

    /// Like `launch`, with extra arguments, and with wall clocks that [`Node::shift_clock`] can put wrong.
    pub fn launch_with_clocks(nodes: usize, extra_args: &[&str]) -> Cluster {
        let mut cluster = Self::without_nodes(nodes);
        cluster.set_extra_args(extra_args);
        cluster.shifts_clocks = true;
        Self::bootstrap(cluster)
    }

    /// Like `launch`, with extra arguments, and with nodes that obey [`Node::planted_panics`].
    pub fn launch_with_planted_panics(nodes: usize, extra_args: &[&str]) -> Cluster {
        let mut cluster = Self::without_nodes(nodes);
        cluster.set_extra_args(extra_args);
        cluster.plants_panics = true;
        Self::bootstrap(cluster)
    }

    /// Starts one node for each entry of `zones`, labelled with that zone. Does not wait for the nodes to become ready.
    pub fn launch_in_zones(zones: &[&str]) -> Cluster {
        let mut cluster = Self::without_nodes(zones.len());
        cluster.zones = zones.iter().map(|&zone| zone.into()).collect();
        Self::bootstrap(cluster)
    }

    /// Starts a cluster with TLS on all ports, and waits until it serves. No role has a password yet. Certificates are
    /// created for `node` and `client.admin`.
    pub fn start_secured(nodes: usize) -> Cluster {
        let mut cluster = Self::without_nodes(nodes);
        let certs = cluster.dir().join("certs").display().to_string();
        for verb in
            [&["create-ca"][..], &["create-node", "127.0.0.1", "localhost"], &["create-client", "admin", "--admin"]]
        {
            output(Command::new(binary()).args(["cert", "--certs-dir", &certs]).args(verb))
                .expect("certificates are made");
        }

        cluster.certs = Some(certs);
        let cluster = Self::bootstrap(cluster);
        for node in &cluster.nodes {
            node.ctl(&["cluster", "wait-ready"]).expect("the cluster serves");
        }
        cluster
    }

    /// The directory of a secured cluster's certificates.
    pub fn certs(&self) -> &str {
        self.certs.as_deref().expect("a secured cluster")
    }

    fn without_nodes(initial_nodes: usize) -> Cluster {
        Cluster {
            nodes: vec![],
            initial_nodes,
            dir: temp_dir(),
            extra_args: vec![],
            zones: vec![],
            simulates_power_failure: false,
            shifts_clocks: false,
            plants_panics: false,
            was_awaited: AtomicBool::new(false),
            certs: None,
        }
    }

    fn bootstrap(mut cluster: Cluster) -> Cluster {
        let nodes = cluster.initial_nodes;
        for n in 1..=nodes {
            cluster.nodes.push(cluster.new_node(n));
        }
        for index in 0..nodes {
            cluster.start(index);
        }
        cluster
    }

    fn new_node(&self, n: usize) -> Node {
        let dir = self.dir.path();
        Node {
            listen_port: Port::reserve(),
            sql_port: Port::reserve(),
            http_port: Port::reserve(),
            data_dir: dir.join(format!("node{n}")),
            log_path: dir.join(format!("node{n}.log")),
            power_failure: self.simulates_power_failure.then(|| PowerFailure::new(dir, &format!("node{n}"))),
            clock: self.shifts_clocks.then(|| ShiftedClock::new(dir, &format!("node{n}"))),
            certs: self.certs.clone(),
            process: None,
        }
    }

    /// Starts one more node, which joins the cluster, and returns its index.
    pub fn join(&mut self) -> usize {
        let index = self.nodes.len();
        self.nodes.push(self.new_node(index + 1));
        self.start(index);
        index
    }

    /// Starts `nodes` processes and waits until the cluster serves.
    pub async fn start_ready(nodes: usize) -> Cluster {
        let cluster = Self::launch(nodes);
        cluster.wait_ready().await;
        cluster
    }

    /// The nodes, in the order of the `--join` list.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the temporary folder that holds the data directories and logs of all nodes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Gives a node of [`Cluster::launch_in_zones`] another zone for its next start.
    pub fn set_zone(&mut self, index: usize, zone: &str) {
        self.zones[index] = zone.into();
    }

    /// Replaces the extra arguments of `flaredb start` for all later starts.
    pub fn set_extra_args(&mut self, extra_args: &[&str]) {
        self.extra_args = extra_args.iter().map(|&arg| arg.into()).collect();
    }

    /// Starts the process of a node that does not run.
    pub fn start(&mut self, index: usize) {
        let join: Vec<_> = self.nodes[..self.initial_nodes].iter().map(Node::address).collect();
        let node = &mut self.nodes[index];
        assert!(node.process.is_none(), "node {index} runs already");

        let log = File::options().create(true).append(true).open(&node.log_path).expect("log file");
        let mut command = Command::new(binary());
        command
            .arg("start")
            .arg("--data-dir")
            .arg(&node.data_dir)
            .args(["--listen", &node.listen_port.address()])
            .args(["--sql-listen", &node.sql_port.address()])
            .args(["--http-listen", &node.http_port.address()])
            .args(["--join", &join.join(",")])
            .args(node.certs.as_ref().map_or(vec!["--insecure"], |dir| vec!["--certs-dir", dir]))
            .args(&self.extra_args)
            .args(self.zones.get(index).map(|zone| format!("--labels=zone={zone}")))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("log file"))
            .stderr(log);
        // The tests' tables are too small to split, and their transactions should still span regions and stores.
        command.args(["--user-regions", "3"]);
        if !self.extra_args.iter().any(|arg| arg.starts_with("--stop-")) {
            command.args(QUICK_STOP);
        }
        if let Some(power) = &node.power_failure {
            power.wire(&mut command);
        }
        if let Some(clock) = &node.clock {
            clock.preload(&mut command);
        }
        if self.plants_panics {
            fs::create_dir_all(node.planted_panics()).expect("the folder is created");
            command.env("FLAREDB_PLANTED_PANICS", node.planted_panics());
        }

        node.process = Some(command.spawn().expect("flaredb starts"));
    }

    /// Kills a node's process with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.kill_all(&[index]);
    }

    /// Simulates a simultaneous power failure: the nodes are killed and lose their unsynced data. Returns the bytes
    /// lost.
    pub fn cut_power(&mut self, indexes: &[usize]) -> u64 {
        for &index in indexes {
            self.nodes[index].signal(Signal::KILL);
        }
        for &index in indexes {
            self.reap(index);
        }
        let lose = |&index: &usize| {
            let node = &self.nodes[index];
            node.power_failure.as_ref().expect("launched with power").fail(&node.data_dir)
        };
        indexes.iter().map(lose).sum()
    }

    /// Kills the processes of several nodes at the same time with SIGKILL.
    pub fn kill_all(&mut self, indexes: &[usize]) {
        for &index in indexes {
            self.nodes[index].signal(Signal::KILL);
        }
        for &index in indexes {
            self.reap(index);
        }
    }

    fn reap(&mut self, index: usize) {
        let mut child = self.nodes[index].process.take().expect("the node runs");
        child.wait().expect("our own child is reaped");
    }

    /// Stops a node promptly by two signals, waits for it to exit, and returns its exit status.
    pub fn terminate(&mut self, index: usize) -> std::process::ExitStatus {
        // Two equal signals may arrive as one.
        self.nodes[index].signal(Signal::TERM);
        self.nodes[index].signal(Signal::INT);
        let mut child = self.nodes[index].process.take().expect("the node runs");
        child.wait().expect("our own child is reaped")
    }

    /// Returns a node's exit status if its process has exited by itself.
    pub fn ended(&mut self, index: usize) -> Option<std::process::ExitStatus> {
        let process = &mut self.nodes[index].process;
        let status = process.as_mut()?.try_wait().expect("our own child is asked")?;
        *process = None;
        Some(status)
    }

    /// Pauses a node with SIGSTOP, and waits until all its threads have stopped. On a busy machine they go on answering
    /// for some milliseconds after the signal.
    pub fn pause(&self, index: usize) {
        let node = &self.nodes[index];
        node.signal(Signal::STOP);

        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(node.running_pid()), options).expect("our own child reports its state");
    }

    /// Resumes a paused node with SIGCONT.
    pub fn resume(&self, index: usize) {
        self.nodes[index].signal(Signal::CONT);
    }

    /// Waits until a running node reports that PD and every region have leaders, and until that node answers a SQL
    /// query. The first call waits for the other running nodes too; later ones may be paused or damaged on purpose.
    pub async fn wait_ready(&self) {
        const WAIT_READY: &[&str] = &["cluster", "wait-ready", "--allow-absent"];
        if !self.was_awaited.swap(true, Ordering::Relaxed) {
            for node in self.nodes.iter().filter(|node| node.process.is_some()).skip(1) {
                wait::until("node is ready", READY_LIMIT, || async { node.ctl(WAIT_READY) }).await;
            }
        }

        wait::until("cluster is ready", READY_LIMIT, || async {
            let node = self.nodes.iter().find(|n| n.process.is_some()).context("no node runs")?;
            node.ctl(WAIT_READY)?;
            node.connect().await?.simple_query("SELECT 1").await?;
            Ok(())
        })
        .await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.process.take() {
                // Use SIGKILL: no other signal ends a process that is stopped.
                let _ = child.kill();
                let _ = child.wait();
            }
        }

        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("data and logs are kept in {}", self.dir.path().display());
            for node in &self.nodes {
                let log = node.log();
                let tail: Vec<_> = log.lines().rev().take(20).collect();
                eprintln!("--- last lines of {}", node.log_path.display());
                for line in tail.iter().rev() {
                    eprintln!("{line}");
                }
            }
        }
    }
}
