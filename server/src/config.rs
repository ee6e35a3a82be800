//! A node's configuration. It is made of the flags of `flaredb start`, into which `cli` also turns the config file.
//!
//! Without `--join`, a node is a *single node* for development and tests: it founds a cluster of its own, and asks for
//! no password. A server whose `--join` was forgotten must not do either. So a single node is refused with a config
//! file, with an address that other machines reach, and with the data directory of a larger cluster.
//!
//! With `--container`, a single node opens its SQL port, and no other, to other machines. It then trusts nobody by itself.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, ToSocketAddrs},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use catalog::{CatalogSnapshot, store::ids::InitialCounters};
use clap::Args;
use pg::collation::DatabaseLocale;
use platform::{
    DEFAULT_LISTEN,
    key_source::KeySource,
    proxy_protocol::{self, Balancers, IpNet},
    tls::TlsFiles,
};
use proto::{
    placement::is_label_word,
    settings::{ClusterSettings, Setting},
    units::{DAY, parse_duration, parse_size},
    wire::Build,
};

use crate::{container, memory::Budget, storage::ScrubPace};

/// The default of `--max-connections`. It is higher than PostgreSQL's 100, because a session here is only a task with
/// some buffers, not a process.
pub const MAX_CONNECTIONS: usize = 1000;

/// The default number of regions for user tables in a new cluster. Further ones are cut at ids that may never
/// belong to a table, so PD's splits by size and load place the borders better.
pub const USER_REGIONS: u32 = 1;

/// The default data directory of a single node, relative to the working directory.
const SINGLE_NODE_DATA_DIR: &str = "flaredb-data";

/// The advice in an error about a missing `--join`.
const JOIN_ADVICE: &str = "name the founders' gRPC addresses, or this node's own for a cluster of one";

/// The default rate of the scrubber, in bytes a second. At this pace a terabyte takes a day and a half.
const SCRUB_RATE: u64 = 8 << 20;
/// The default of `--scrub-every`. At the default rate, a store of 1 GiB is read for two minutes of it.
const SCRUB_PERIOD: Duration = Duration::from_hours(1);

/// The default of `--session-balance-interval`.
const SESSION_BALANCE_INTERVAL: Duration = Duration::from_secs(10);

/// The defaults of the flags `--stop-…`. The files in `packaging` allow a stop their sum.
const STOP_TIMES: StopTimes = StopTimes {
    // Another node can stop in all its phases, and start again.
    quorum_timeout: Duration::from_secs(120),
    // A balancer can ask twice, 5 s apart.
    unready_time: Duration::from_secs(10),
    session_timeout: Duration::from_secs(30),
    transaction_timeout: Duration::from_secs(10),
    leader_timeout: Duration::from_secs(10),
};
/// The default of `--stop-transaction-timeout` with `--container`. Docker kills a container 10 s after its SIGTERM.
const CONTAINER_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `start`; the same names are the keys of `--config`. A flag wins over the file.
#[derive(Args, Clone, Debug, Default)]
pub struct StartOptions {
    /// The node's data directory, one per node. It is created if missing [default without --join: flaredb-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The gRPC address for other nodes and tools. In all four addresses, port 0 chooses a free port [default: 127.0.0.1:26257]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// The address for PostgreSQL clients [default: 127.0.0.1:5433]
    #[arg(long, value_name = "HOST:PORT")]
    pub sql_listen: Option<String>,
    /// The HTTP address for the web console, /healthz, /readyz and /metrics [default: 127.0.0.1:8080]
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// The address for Arrow Flight SQL clients, with the logins and TLS of the SQL port [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    pub flight_listen: Option<String>,
    /// The addresses of the nodes that initially form the cluster. Give every node the same list. A node that is not in
    /// the list joins that cluster [default: a single node on loopback, which asks for no password until a role has one]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub join: Option<Vec<String>>,
    /// The address at which other nodes reach this one, if it differs from --listen.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Listens anywhere without TLS, and asks for no password until a superuser has one. Any client that reaches the ports can do anything.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub insecure: Option<bool>,
    /// Runs a single node as the image postgres does. The SQL port listens on 0.0.0.0, once the first start has made the
    /// login and the database of POSTGRES_PASSWORD, POSTGRES_USER and POSTGRES_DB.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub container: Option<bool>,
    /// TLS on all ports: the directory with ca.crt, node.crt and node.key. The files are read again when they change.
    #[arg(long, value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// The memory limit of the process, such as 4GiB [default: a quarter of the machine's]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<Budget>,
    /// The maximum number of sessions; more are refused with SQLSTATE 53300, or 57P03 if the cluster has other nodes [default: 1000]
    #[arg(long, value_name = "N")]
    pub max_connections: Option<usize>,
    /// The load balancers whose connections to the SQL port begin with a header of the PROXY protocol [default: none]
    #[arg(long, value_name = "CIDR,…", value_delimiter = ',', value_parser = proxy_protocol::parse_network)]
    pub proxy_protocol_from: Option<Vec<IpNet>>,
    /// How often the node compares its number of sessions with the others', and lets its surplus move, if that came through a proxy or the relay; 0 disables that [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration(text, Some("s"), Duration::ZERO..=DAY))]
    pub session_balance_interval: Option<Duration>,
    /// The locale of a new cluster, such as en_US.UTF-8: that of its built-in databases, and of each database that names
    /// none. Give every founder the same; a cluster that exists keeps its own [default: text sorts by its bytes]
    #[arg(long, value_name = "NAME", value_parser = parse_locale)]
    pub locale: Option<DatabaseLocale>,
    /// For testing upgrades: makes the node behave like a build that supports these cluster versions.
    #[cfg(feature = "test-flags")]
    #[arg(long, value_name = "MIN-MAX", hide = true, value_parser = parse_cluster_versions)]
    pub cluster_versions: Option<Build>,
    /// The flags for replica placement.
    #[command(flatten)]
    pub placement: PlacementOptions,
    /// How much of the store's files is compared with their checksums in a second; 0 disables that [default: 8MiB]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_size(text, Some("MiB"), 0..=1 << 40))]
    pub scrub_rate: Option<u64>,
    /// How often such a pass over all files begins, unless it takes longer [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration(text, Some("s"), Duration::ZERO..=DAY * 365))]
    pub scrub_every: Option<Duration>,
    /// The flags for the settings of the whole cluster.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// TLS for PostgreSQL clients, and encryption at rest.
    #[command(flatten)]
    pub security: SecurityOptions,
    /// The flags for the phases of a stop.
    #[command(flatten)]
    pub stop: StopOptions,
}

/// Flags for the [phases of a stop](crate::stop).
#[derive(Args, Clone, Debug, Default)]
pub struct StopOptions {
    /// How long the node serves on after SIGTERM while a quorum needs it. A second signal ends this wait and the next
    /// two; 0 asks nobody [default: 2min]
    #[arg(long, value_name = "DURATION", value_parser = parse_stop_time)]
    pub stop_quorum_timeout: Option<Duration>,
    /// How long a stopping node fails /readyz and still takes sessions, if somebody has asked /readyz lately [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_stop_time)]
    pub stop_unready_time: Option<Duration>,
    /// How long a stopping node waits for its sessions to move to other nodes, or to leave [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_stop_time)]
    pub stop_session_timeout: Option<Duration>,
    /// How long a stopping node then waits for open transactions [default: 10s; with --container 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_stop_time)]
    pub stop_transaction_timeout: Option<Duration>,
    /// How long a stopping node tries to move its leaders to other nodes [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_stop_time)]
    pub stop_leader_timeout: Option<Duration>,
}

fn parse_stop_time(text: &str) -> anyhow::Result<Duration> {
    parse_duration(text, Some("s"), Duration::ZERO..=DAY)
}

/// The longest time of each [phase of a stop](crate::stop).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopTimes {
    /// For all waits for PD's yes together.
    pub quorum_timeout: Duration,
    /// For the load balancers to notice that `/readyz` fails.
    pub unready_time: Duration,
    /// For sessions to move or leave.
    pub session_timeout: Duration,
    /// For the transactions of the sessions that have stayed.
    pub transaction_timeout: Duration,
    /// For the leaders to move.
    pub leader_timeout: Duration,
}

impl StopTimes {
    fn from_options(options: StopOptions, is_container: bool) -> StopTimes {
        let for_transactions =
            if is_container { CONTAINER_TRANSACTION_TIMEOUT } else { STOP_TIMES.transaction_timeout };
        StopTimes {
            quorum_timeout: options.stop_quorum_timeout.unwrap_or(STOP_TIMES.quorum_timeout),
            unready_time: options.stop_unready_time.unwrap_or(STOP_TIMES.unready_time),
            session_timeout: options.stop_session_timeout.unwrap_or(STOP_TIMES.session_timeout),
            transaction_timeout: options.stop_transaction_timeout.unwrap_or(for_transactions),
            leader_timeout: options.stop_leader_timeout.unwrap_or(STOP_TIMES.leader_timeout),
        }
    }
}

/// Flags for replica placement.
#[derive(Args, Clone, Debug, Default)]
pub struct PlacementOptions {
    /// The number of regions for user tables that a new cluster starts with, cut at the first object ids [default: 1]
    #[arg(long, value_name = "N")]
    pub user_regions: Option<u32>,
    /// This node's location, for spreading replicas. The keys are region, zone, rack and host; each is optional.
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_label)]
    pub labels: Option<Vec<(String, String)>>,
    /// The CPU cores that this node counts as its own, for the load that it reports and the threads of its store, such as 0.5; not a limit [default: all that it may use]
    #[arg(long, value_name = "FRACTION", value_parser = parse_cpus)]
    pub cpus: Option<f64>,
}

/// Flags for the [settings of the whole cluster](proto::settings). `pd::base_settings` says when they have an effect.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterOptions {
    /// The cluster's first flaredb.gc_retention: how long old versions of rows stay readable. Later the flag can only
    /// lengthen it [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Setting::GcRetention.parse(text))]
    pub gc_retention: Option<u64>,
    /// The cluster's first flaredb.down_after: the silence after which a node's replicas are recreated elsewhere
    /// [default: 30min]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Setting::DownAfter.parse(text))]
    pub down_after: Option<u64>,
    /// The cluster's first flaredb.split_size: the size above which a region is split [default: 96MiB]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| Setting::SplitSize.parse(text))]
    pub split_size: Option<u64>,
    /// The cluster's first flaredb.verify_every: the pause between background checks, each of which compares the
    /// replicas of one region; 0 disables them [default: 1min]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| Setting::VerifyEvery.parse(text))]
    pub verify_every: Option<u64>,
}

impl From<ClusterOptions> for ClusterSettings {
    fn from(options: ClusterOptions) -> ClusterSettings {
        ClusterSettings {
            gc_retention_ms: options.gc_retention,
            down_after_ms: options.down_after,
            split_bytes: options.split_size,
            verify_every_ms: options.verify_every,
            ..ClusterSettings::default()
        }
    }
}

/// Flags about TLS for PostgreSQL clients, and about encryption at rest.
#[derive(Args, Clone, Debug, Default)]
pub struct SecurityOptions {
    /// A PEM certificate chain for the SQL port, instead of node.crt. It is reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    pub sql_tls_cert: Option<PathBuf>,
    /// The PEM private key of --sql-tls-cert. It is reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    pub sql_tls_key: Option<PathBuf>,
    /// Refuses PostgreSQL clients that do not use TLS [default: true with --certs-dir]
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub sql_tls_required: Option<bool>,
    /// Encrypts the data directory with the master key in this file: 64 hexadecimal digits. Only a new directory can begin
    /// to be encrypted.
    #[arg(long, value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
    /// Like --encryption-key-file, with a shell command that prints the master key.
    #[arg(long, value_name = "COMMAND")]
    pub encryption_key_command: Option<String>,
    /// Lets this node join a cluster with encrypted nodes, although it has no key and stores rows in plain text.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub allow_unencrypted: Option<bool>,
    /// A shell command that prints the key for a backup schedule that was set with --key-from-nodes.
    #[arg(long, value_name = "COMMAND")]
    pub backup_key_command: Option<String>,
}

/// Parses one `KEY=VALUE` of `--labels`.
fn parse_label(text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) = text.split_once('=').context("a label is written KEY=VALUE")?;
    let key = key.trim();
    let known_keys = node::Rules::default().spread_over;
    ensure!(known_keys.iter().any(|known| known == key), "the keys are {}", known_keys.join(", "));

    let value = value.trim();
    ensure!(
        value.split(' ').all(is_label_word),
        "a value consists of letters, digits and - _ . : /, and commas stand between labels"
    );
    Ok((key.to_owned(), value.to_owned()))
}

/// Parses `--locale`, which is LC_COLLATE and LC_CTYPE at once, as for `initdb`.
fn parse_locale(name: &str) -> anyhow::Result<DatabaseLocale> {
    let locale = DatabaseLocale { collate: name.to_owned(), ctype: name.to_owned(), ..DatabaseLocale::default() };
    let is_valid = !name.is_empty() && locale.check("postgres").is_ok();
    ensure!(is_valid, "expected a locale of the C library with the encoding UTF-8, such as en_US.UTF-8");
    Ok(locale)
}

fn parse_cpus(text: &str) -> anyhow::Result<f64> {
    let cpus = text.trim().parse::<f64>().ok().filter(|cpus| (0.01..=4096.0).contains(cpus));
    cpus.context("expected a number of cores between 0.01 and 4096, such as 0.5")
}

/// How a node's ports and files are protected.
#[derive(Clone, Debug)]
pub struct Security {
    /// The certificate files for the gRPC and HTTP ports, and for calls to other nodes.
    pub node_tls: Option<TlsFiles>,
    /// The certificate files for the SQL port.
    pub sql_tls: Option<TlsFiles>,
    /// Whether SQL connections without TLS are refused.
    pub sql_tls_required: bool,
    /// Whether `--insecure` is set.
    pub insecure: bool,
    /// Where the master key of the data directory comes from; `None` if that is not encrypted.
    pub master_key: Option<KeySource>,
    /// What the node tells PD about its encryption.
    pub encryption: proto::wire::StoreEncryption,
    /// The shell command that prints the key of scheduled backups.
    pub backup_key_command: Option<String>,
}

impl Security {
    fn from_options(insecure: bool, certs_dir: Option<PathBuf>, options: SecurityOptions) -> anyhow::Result<Security> {
        ensure!(!insecure || certs_dir.is_none(), "--insecure and --certs-dir exclude each other");

        let node_tls = certs_dir.map(|dir| TlsFiles::in_dir(&dir, "node"));
        let sql_tls = match (options.sql_tls_cert, options.sql_tls_key) {
            (Some(certificate), Some(key)) => {
                Some(TlsFiles { certificate, key, ca: node_tls.clone().and_then(|node| node.ca) })
            }
            (None, None) => node_tls.clone(),
            (Some(_), None) => bail!("--sql-tls-cert needs --sql-tls-key, the certificate's private key"),
            (None, Some(_)) => bail!("--sql-tls-key needs --sql-tls-cert, the key's certificate"),
        };

        let sql_tls_required = options.sql_tls_required.unwrap_or(node_tls.is_some());
        ensure!(
            !sql_tls_required || sql_tls.is_some(),
            "--sql-tls-required needs --certs-dir, or --sql-tls-cert and --sql-tls-key"
        );

        let master_key = KeySource::from_flags(options.encryption_key_file, options.encryption_key_command)
            .context("--encryption-key-file and --encryption-key-command")?;
        let encryption = match master_key {
            Some(_) => proto::wire::StoreEncryption::On,
            None if options.allow_unencrypted == Some(true) => proto::wire::StoreEncryption::Waived,
            None => proto::wire::StoreEncryption::Off,
        };

        let backup_key_command = options.backup_key_command;
        Ok(Security { node_tls, sql_tls, sql_tls_required, insecure, master_key, encryption, backup_key_command })
    }
}

/// A node's validated settings, with defaults filled in.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The address of the gRPC listener.
    pub listen: SocketAddr,
    /// The address of the listener for PostgreSQL clients.
    pub sql_listen: SocketAddr,
    /// The address of the HTTP listener.
    pub http_listen: SocketAddr,
    /// The address of the listener for Flight SQL clients, if there is one.
    pub flight_listen: Option<SocketAddr>,
    /// The address at which other nodes reach this one. Port 0 stands for the port of the gRPC listener.
    pub advertise: String,
    /// The addresses of the nodes that initially form the cluster. Empty for a single node.
    pub join: Vec<String>,
    /// With `--container`, what the environment asks of the first start.
    pub container: Option<container::Environment>,
    /// The maximum number of SQL sessions.
    pub max_connections: usize,
    /// The load balancers that name their clients to the SQL port.
    pub balancers: Balancers,
    /// The number of regions for user tables that a new cluster starts with.
    pub user_regions: u32,
    /// The locale that a new cluster starts with, if the flag names one.
    pub locale: Option<DatabaseLocale>,
    /// What PD must know of the node to place replicas.
    pub placement: Placement,
    /// The settings of the cluster that the node's flags name. The cluster may have other values.
    pub cluster_flags: ClusterSettings,
    /// How the node's ports and files are protected: its TLS files, its keys, and whether `--insecure` is set.
    pub security: Security,
    /// The memory limit of the process.
    pub memory: Budget,
    /// How fast and how often the scrubber reads the store's files.
    pub scrub_pace: ScrubPace,
    /// The pause between two comparisons of the nodes' numbers of sessions. Zero disables them.
    pub session_balance_interval: Duration,
    /// The times of the phases in which the node stops.
    pub stop: StopTimes,
    /// The release, and the cluster versions that the node supports.
    pub build: Build,
}

impl NodeSettings {
    /// Returns whether the node was started without `--join`. Its ports are on loopback then, except for the
    /// SQL port of a container.
    pub fn is_single_node(&self) -> bool {
        self.join.is_empty()
    }

    /// Returns which SQL clients need no password until a superuser has one.
    pub fn trust(&self) -> gateway::login::Trust {
        if self.security.insecure {
            gateway::login::Trust::Everybody
        } else if self.is_single_node() && self.security.node_tls.is_none() && self.container.is_none() {
            // A single node on loopback is for development and tests, which expect to log in at once.
            gateway::login::Trust::NodeUser
        } else {
            gateway::login::Trust::Nobody
        }
    }

    /// Logs a warning if `--locale` is not the locale of the cluster. That may have come from a backup, so it is no error.
    pub fn warn_of_another_locale(&self, cluster: &CatalogSnapshot) {
        let stored = cluster.database_locale(catalog::database::FIRST);
        if let Some(flag) = self.locale.as_ref().filter(|flag| **flag != stored) {
            tracing::warn!(
                flag = flag.collate,
                cluster = stored.collate,
                "--locale is ignored: the cluster has another"
            );
        }
    }

    /// Fails if other machines can reach a port that is unprotected, or a port that a single node keeps to itself.
    fn check_exposure(&self) -> anyhow::Result<()> {
        let security = &self.security;
        let ports = [
            ("--listen", Some(self.listen), security.node_tls.is_some()),
            ("--sql-listen", Some(self.sql_listen), security.sql_tls_required),
            ("--http-listen", Some(self.http_listen), security.node_tls.is_some()),
            ("--flight-listen", self.flight_listen, security.sql_tls_required),
        ];

        for (flag, address, has_tls) in ports {
            let Some(address) = address.filter(|address| !address.ip().is_loopback()) else { continue };
            if self.container.is_some() {
                ensure!(
                    flag == "--sql-listen",
                    "{flag} {address} is not on loopback: --container opens only the SQL port"
                );
                continue;
            }

            let is_allowed = has_tls || security.insecure;
            ensure!(
                is_allowed || !self.is_single_node(),
                "{flag} {address} is reachable from other machines without TLS, and needs --join. For a cluster of one, start with {} and either --certs-dir (see flaredb cert) or --insecure",
                self.cluster_of_one_flags()
            );
            ensure!(
                is_allowed,
                "{flag} {address} is reachable from other machines without TLS: name certificates with --certs-dir (see flaredb cert), or say --insecure"
            );
            ensure!(
                !self.is_single_node(),
                "{flag} {address} is reachable from other machines, so --join is needed: {JOIN_ADVICE}"
            );
        }

        Ok(())
    }

    /// Returns the flags that make this single node a cluster of one, for error messages.
    fn cluster_of_one_flags(&self) -> String {
        let data_dir = self.data_dir.display();
        if self.listen.ip().is_unspecified() {
            let port = self.listen.port();
            return format!("--data-dir {data_dir} --advertise HOST:{port} --join HOST:{port}");
        }
        format!("--data-dir {data_dir} --join {}", self.advertise)
    }
}

/// A node's placement settings: its location and its capacity.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The values at which the counters of a new cluster start.
    pub initial_counters: InitialCounters,
    /// This node's location labels.
    pub labels: BTreeMap<String, String>,
    /// The CPU cores that this node counts as its own; above 0.
    pub cpus: f64,
}

impl Placement {
    fn from_options(options: PlacementOptions) -> anyhow::Result<Placement> {
        let mut labels = BTreeMap::new();
        for (key, value) in options.labels.unwrap_or_default() {
            let first = labels.entry(key.clone()).or_insert_with(|| value.clone());
            ensure!(*first == value, "--labels has {key}={first} and {key}={value}: a node is in one {key}");
        }

        Ok(Placement {
            initial_counters: InitialCounters::NEW,
            labels,
            cpus: options.cpus.unwrap_or_else(platform::cores::available_cores),
        })
    }
}

impl StartOptions {
    /// Fails if the options come from the config `file` of a server, and lack `join`.
    pub fn check_join_in(self, file: Option<&Path>) -> anyhow::Result<StartOptions> {
        if let Some(path) = file {
            let path = path.display();
            ensure!(self.join.is_some(), "config file {path} has no join, and --join is missing: {JOIN_ADVICE}");
        }
        Ok(self)
    }

    /// Fills in the defaults and validates the settings.
    pub fn settle(self) -> anyhow::Result<NodeSettings> {
        let is_container = self.container == Some(true);
        ensure!(!is_container || self.join.is_none(), "--container is a single node, and excludes --join");
        ensure!(!is_container || self.insecure != Some(true), "--container and --insecure exclude each other");

        match &self.join {
            Some(join) => {
                ensure!(!join.is_empty(), "--join is empty: {JOIN_ADVICE}");
                join.iter().try_for_each(|address| check_address("--join", address, 1))?;
                ensure!(self.data_dir.is_some(), "--data-dir is missing: where should the data be kept?");
            }
            None => ensure!(self.advertise.is_none(), "with --advertise, --join is needed: {JOIN_ADVICE}"),
        }

        let listen_text = self.listen.unwrap_or_else(|| DEFAULT_LISTEN.into());
        let listen = resolve("--listen", &listen_text)?;
        let lacks_advertise = self.advertise.is_none() && listen.ip().is_unspecified();
        let advertise = self.advertise.unwrap_or(listen_text);
        check_address("--advertise", &advertise, 0)?;

        let max_connections = self.max_connections.unwrap_or(MAX_CONNECTIONS);
        let user_regions = self.placement.user_regions.unwrap_or(USER_REGIONS);
        ensure!(max_connections > 0, "--max-connections must be 1 or more");
        ensure!((1..=1000).contains(&user_regions), "--user-regions must be between 1 and 1000");

        let default_sql_listen = if is_container { "0.0.0.0:5433" } else { "127.0.0.1:5433" };
        let settings = NodeSettings {
            data_dir: self.data_dir.unwrap_or_else(|| SINGLE_NODE_DATA_DIR.into()),
            listen,
            sql_listen: resolve("--sql-listen", self.sql_listen.as_deref().unwrap_or(default_sql_listen))?,
            http_listen: resolve("--http-listen", self.http_listen.as_deref().unwrap_or("127.0.0.1:8080"))?,
            flight_listen: self.flight_listen.map(|text| resolve("--flight-listen", &text)).transpose()?,
            advertise,
            join: self.join.unwrap_or_default(),
            container: is_container.then(container::Environment::of_process).transpose()?,
            max_connections,
            balancers: Balancers::new(self.proxy_protocol_from.unwrap_or_default()),
            user_regions,
            locale: self.locale,
            placement: Placement::from_options(self.placement)?,
            security: Security::from_options(self.insecure.unwrap_or(false), self.certs_dir, self.security)?,
            memory: self.memory.unwrap_or_default(),
            cluster_flags: self.cluster.into(),
            scrub_pace: ScrubPace {
                bytes_per_second: self.scrub_rate.unwrap_or(SCRUB_RATE),
                period: self.scrub_every.unwrap_or(SCRUB_PERIOD),
            },
            session_balance_interval: self.session_balance_interval.unwrap_or(SESSION_BALANCE_INTERVAL),
            stop: StopTimes::from_options(self.stop, is_container),
            #[cfg(feature = "test-flags")]
            build: self.cluster_versions.unwrap_or_else(Build::current),
            #[cfg(not(feature = "test-flags"))]
            build: Build::current(),
        };

        settings.check_exposure()?;
        ensure!(
            !lacks_advertise,
            "--listen {listen} is every address of this machine: --advertise must say which one others use"
        );
        Ok(settings)
    }
}

/// Returns the description of this build, narrowed to the cluster versions in `text`.
#[cfg(feature = "test-flags")]
fn parse_cluster_versions(text: &str) -> anyhow::Result<Build> {
    use proto::version::{LATEST, OLDEST};

    let parsed = text.split_once('-').and_then(|(min, max)| min.parse().ok().zip(max.parse().ok()));
    let (min_version, max_version) = parsed
        .filter(|(min, max)| OLDEST <= *min && min <= max && *max <= LATEST)
        .with_context(|| format!("must be a part of {OLDEST}-{LATEST}"))?;
    Ok(Build { min_version, max_version, ..Build::current() })
}

/// Resolves `host:port` to its first address. `flag` names the option in error messages.
pub fn resolve(flag: &str, text: &str) -> anyhow::Result<SocketAddr> {
    let mut addresses = text.to_socket_addrs().with_context(|| format!("{flag} {text:?} is not HOST:PORT"))?;
    addresses.next().with_context(|| format!("{flag} {text:?} has no address"))
}

/// Fails unless `text` has the form `host:port`, with at least `lowest_port`. The host need not exist.
pub fn check_address(flag: &str, text: &str, lowest_port: u16) -> anyhow::Result<()> {
    let is_host = |host: &str| !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || "-_.:[]%".contains(c));
    let port = text.rsplit_once(':').filter(|(host, _)| is_host(host)).and_then(|(_, p)| p.parse::<u16>().ok());
    ensure!(port.is_some_and(|p| p >= lowest_port), "{flag} {text:?} is not HOST:PORT");
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn settle(flags: &str) -> anyhow::Result<NodeSettings> {
        let line = format!("start --data-dir=d --join=127.0.0.1:1 {flags}");
        let matches = StartOptions::augment_args(Command::new("start")).try_get_matches_from(line.split(' '))?;
        StartOptions::from_arg_matches(&matches)?.settle()
    }

    #[test]
    fn what_cannot_be_is_said_with_the_flag() {
        for (flags, expected_message) in [
            ("--listen=0.0.0.0:1", "--insecure"),
            ("--listen=0.0.0.0:1 --insecure", "--advertise"),
            ("--sql-listen=nowhere", "--sql-listen"),
            ("--flight-listen=0.0.0.0:1", "without TLS"),
            ("--advertise=:1", "--advertise"),
            ("--join=a:1;b:1", "--join"),
            ("--certs-dir=c --insecure", "exclude"),
            ("--certs-dir=c --sql-tls-required=false --sql-listen=0.0.0.0:1", "without TLS"),
            ("--memory=5", "unit"),
            ("--max-connections=0", "--max-connections"),
            ("--user-regions=0", "--user-regions"),
            ("--labels=zone", "KEY=VALUE"),
            ("--labels=colour=red", "zone"),
            ("--labels=zone=", "letters"),
            ("--labels=zone=a;rack=1", "commas"),
            ("--labels=zone='a'", "letters"),
            ("--labels=zone=a,zone=b", "one zone"),
            ("--cpus=0", "--cpus"),
            ("--cpus=nan", "--cpus"),
            ("--down-after=1", "--down-after"),
            ("--split-size=0", "--split-size"),
            ("--gc-retention=0", "--gc-retention"),
            ("--stop-unready-time=soon", "--stop-unready-time"),
            ("--stop-session-timeout=2days", "between"),
            ("--sql-tls-cert=c", "--sql-tls-key"),
            ("--sql-tls-key=k", "--sql-tls-cert"),
            ("--sql-tls-required", "--sql-tls-cert"),
        ] {
            assert!(settle(flags).unwrap_err().to_string().contains(expected_message), "{flags}");
        }
        assert!(settle("--listen=0.0.0.0:1 --insecure --advertise=db1:1").is_ok());

        let without_data = StartOptions { join: Some(vec!["h:1".to_owned()]), ..Default::default() };
        assert!(without_data.settle().unwrap_err().to_string().contains("--data-dir"));
    }

    #[test]
    fn sizes_and_durations_take_units_or_their_default_unit() {
        for flags in [
            "--down-after=1.5h --gc-retention=1min30s --verify-every=500ms --split-size=1.5GB --scrub-rate=512KiB",
            "--down-after=5400 --gc-retention=90 --verify-every=0.5 --split-size=1536 --scrub-rate=0.5",
        ] {
            let settings = settle(flags).unwrap();
            assert_eq!(settings.scrub_pace.bytes_per_second, 512 << 10);

            let values = Setting::WITH_FLAGS.map(|setting| settings.cluster_flags.value(setting));
            assert_eq!(values, [90_000, 5_400_000, 1536 << 20, 500]);
        }
    }
}
