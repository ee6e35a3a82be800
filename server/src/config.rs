//! A node's configuration. Flags of `flaredb start` override the TOML file, which overrides the defaults.
//!
//! Without `--join`, a node is a *single node* for development and tests: it founds a cluster of its own, and asks for
//! no password. A server whose `--join` was forgotten must not do either. So a single node is refused with a config
//! file, with an address that other machines reach, and with the data directory of a larger cluster.

use std::{
    collections::BTreeMap,
    fs,
    net::{SocketAddr, ToSocketAddrs},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use catalog::store::ids::InitialCounters;
use clap::Args;
use platform::{DEFAULT_LISTEN, key_source::KeySource, tls::TlsFiles};
use proto::wire::Build;
use serde::{Deserialize, Deserializer};
use tools::units::{DAY, DURATION_MAX, SECOND, parse_duration, parse_size};

use crate::memory::Budget;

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

/// The default pause of the background replica consistency check between one region and the next. At this pace a
/// thousand regions are checked in under a day.
const VERIFY_EVERY: Duration = Duration::from_secs(60);

/// The default rate of the scrubber, in bytes a second. At this pace a terabyte takes a day and a half.
const SCRUB_RATE: u64 = 8 << 20;

/// The maximum `--gc-retention`. It is limited because reads must skip every retained version of a hot row.
const GC_RETENTION_MAX: Duration = DAY.saturating_mul(30);

/// The minimum `--down-after`: long enough for a restart, an election and a few lost heartbeats.
const DOWN_AFTER_MIN: Duration = Duration::from_secs(10);

/// Flags of `start`; the same names are the keys of `--config`. A flag wins over the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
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
    /// Listens anywhere without TLS, and asks for no password until a role has one. Any client that reaches the ports can do anything.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub insecure: Option<bool>,
    /// TLS on all ports: the directory with ca.crt, node.crt and node.key. The files are read again when they change.
    #[arg(long, value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// The memory limit of the process, such as 4GiB [default: a quarter of the machine's]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<Budget>,
    /// The maximum number of sessions; more are refused with SQLSTATE 53300 [default: 1000]
    #[arg(long, value_name = "N")]
    pub max_connections: Option<usize>,
    /// For testing upgrades: makes the node behave like a build that supports these cluster versions.
    #[arg(long, value_name = "MIN-MAX", hide = true)]
    pub cluster_versions: Option<String>,
    /// The flags for replica placement.
    #[command(flatten)]
    #[serde(flatten)]
    pub placement: PlacementOptions,
    /// The flags for background checks of the data.
    #[command(flatten)]
    #[serde(flatten)]
    pub checks: CheckOptions,
    /// TLS for PostgreSQL clients, and encryption at rest.
    #[command(flatten)]
    #[serde(flatten)]
    pub security: SecurityOptions,
}

/// Flags for replica placement.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PlacementOptions {
    /// The number of regions for user tables that a new cluster starts with, cut at the first object ids [default: 1]
    #[arg(long, value_name = "N")]
    pub user_regions: Option<u32>,
    /// For tests: a new cluster starts with its counters of oids and storage ids just below 2^32.
    #[arg(long, value_name = "BOOL", hide = true)]
    pub old_counters: Option<bool>,
    /// This node's location, for spreading replicas. The keys are region, zone, rack and host; each is optional.
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',')]
    pub labels: Option<Vec<String>>,
    /// The CPU cores that this node counts as its own when it reports its load, such as 0.5; not a limit [default: all that it may use]
    #[arg(long, value_name = "FRACTION")]
    pub cpus: Option<f64>,
    /// The silence after which a node's replicas are recreated elsewhere; the same on every node [default: 30min]
    #[arg(long, value_name = "DURATION")]
    #[serde(default, deserialize_with = "text_or_number")]
    pub down_after: Option<String>,
    /// The size above which a region is split; the same on every node [default: 96MiB]
    #[arg(long, value_name = "SIZE")]
    #[serde(default, deserialize_with = "text_or_number")]
    pub split_size: Option<String>,
    /// How long old versions of rows stay readable; the same on every node [default: 10min]
    #[arg(long, value_name = "DURATION")]
    #[serde(default, deserialize_with = "text_or_number")]
    pub gc_retention: Option<String>,
}

/// Flags about background checks of the data.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct CheckOptions {
    /// The pause between background consistency checks, each of which compares the replicas of one region. Applies while
    /// this node is PD; 0 disables the checks [default: 1min]
    #[arg(long, value_name = "DURATION")]
    #[serde(default, deserialize_with = "text_or_number")]
    pub verify_every: Option<String>,
    /// How much of the store's files is compared with their checksums in a second; 0 disables that [default: 8MiB]
    #[arg(long, value_name = "SIZE")]
    #[serde(default, deserialize_with = "text_or_number")]
    pub scrub_rate: Option<String>,
}

/// Flags about TLS for PostgreSQL clients, and about encryption at rest.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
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
    /// A shell command that prints the key for a backup schedule that was set with --key-from-nodes.
    #[arg(long, value_name = "COMMAND")]
    pub backup_key_command: Option<String>,
}

/// Reads a size or a duration from the config file as text, so that the flag's parser can check it.
fn text_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Some(match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    }))
}

/// Parses the value of `flag`, if it is set. The default unit is the second.
fn duration_flag(
    flag: &str,
    text: Option<String>,
    range: RangeInclusive<Duration>,
) -> anyhow::Result<Option<Duration>> {
    let Some(text) = text else { return Ok(None) };
    parse_duration(&text, Some("s"), range).map(Some).with_context(|| format!("{flag} {text:?}"))
}

/// Parses the value of `flag` into bytes, if it is set. The default unit is MiB.
fn size_flag(flag: &str, text: Option<String>, range: RangeInclusive<u64>) -> anyhow::Result<Option<u64>> {
    let Some(text) = text else { return Ok(None) };
    parse_size(&text, Some("MiB"), range).map(Some).with_context(|| format!("{flag} {text:?}"))
}

impl PlacementOptions {
    fn or_defaults(self, base: PlacementOptions) -> PlacementOptions {
        PlacementOptions {
            user_regions: self.user_regions.or(base.user_regions),
            old_counters: self.old_counters.or(base.old_counters),
            labels: self.labels.or(base.labels),
            cpus: self.cpus.or(base.cpus),
            down_after: self.down_after.or(base.down_after),
            split_size: self.split_size.or(base.split_size),
            gc_retention: self.gc_retention.or(base.gc_retention),
        }
    }
}

impl CheckOptions {
    fn or_defaults(self, base: CheckOptions) -> CheckOptions {
        CheckOptions {
            verify_every: self.verify_every.or(base.verify_every),
            scrub_rate: self.scrub_rate.or(base.scrub_rate),
        }
    }
}

impl SecurityOptions {
    fn or_defaults(self, base: SecurityOptions) -> SecurityOptions {
        // A flag for the master key replaces the file's setting of either kind.
        let has_master_key = self.encryption_key_file.is_some() || self.encryption_key_command.is_some();
        SecurityOptions {
            sql_tls_cert: self.sql_tls_cert.or(base.sql_tls_cert),
            sql_tls_key: self.sql_tls_key.or(base.sql_tls_key),
            sql_tls_required: self.sql_tls_required.or(base.sql_tls_required),
            encryption_key_file: if has_master_key { self.encryption_key_file } else { base.encryption_key_file },
            encryption_key_command: if has_master_key {
                self.encryption_key_command
            } else {
                base.encryption_key_command
            },
            backup_key_command: self.backup_key_command.or(base.backup_key_command),
        }
    }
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
        let backup_key_command = options.backup_key_command;
        Ok(Security { node_tls, sql_tls, sql_tls_required, insecure, master_key, backup_key_command })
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
    /// The maximum number of SQL sessions.
    pub max_connections: usize,
    /// The number of regions for user tables that a new cluster starts with.
    pub user_regions: u32,
    /// The node's location labels, and the placement settings that it applies while it is PD.
    pub placement: Placement,
    /// How the node's ports and files are protected: its TLS files, its keys, and whether `--insecure` is set.
    pub security: Security,
    /// The memory limit of the process.
    pub memory: Budget,
    /// The pause of the background replica consistency check between one region and the next. Zero disables the check.
    pub verify_every: Duration,
    /// The rate at which the scrubber reads the store's files, in bytes a second. Zero disables the scrubber.
    pub scrub_rate: u64,
    /// The release, and the cluster versions that the node supports.
    pub build: Build,
}

impl NodeSettings {
    /// Returns whether the node was started without `--join`. All its ports are on loopback then.
    pub fn is_single_node(&self) -> bool {
        self.join.is_empty()
    }

    /// Returns whether SQL clients need no password until a role has one.
    pub fn trusts_until_password(&self) -> bool {
        // Without certificates, each user of the machine can set a password through the gRPC port anyway.
        self.security.insecure || (self.is_single_node() && self.security.node_tls.is_none())
    }

    /// Fails if other machines can reach a port that is unprotected, or any port of a single node.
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

/// A node's placement settings: its own location, and the rules that it applies while it is PD.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The values at which the counters of a new cluster start.
    pub initial_counters: InitialCounters,
    /// This node's location labels.
    pub labels: BTreeMap<String, String>,
    /// The CPU cores that this node counts as its own; above 0.
    pub cpus: f64,
    /// The time without a heartbeat after which a store counts as down.
    pub down_after: Duration,
    /// The size above which a region is split.
    pub split_bytes: u64,
    /// How long old versions stay readable.
    pub gc_retention: Duration,
}

impl Placement {
    fn from_options(options: PlacementOptions) -> anyhow::Result<Placement> {
        let PlacementOptions { labels, down_after, split_size, gc_retention, .. } = options;
        let defaults = node::Rules::default();
        let known_labels = &defaults.spread_over;
        let mut by_name = BTreeMap::new();
        for text in &labels.unwrap_or_default() {
            let (key, value) = text.split_once('=').with_context(|| format!("--labels {text:?} is not KEY=VALUE"))?;
            ensure!(
                known_labels.iter().any(|k| k == key),
                "--labels {key:?}: the labels are {}",
                known_labels.join(", ")
            );
            ensure!(!value.is_empty(), "--labels {text:?} has no value");
            by_name.insert(key.to_string(), value.to_string());
        }

        let is_in_range = options.cpus.is_none_or(|cpus| (0.01..=4096.0).contains(&cpus));
        ensure!(is_in_range, "--cpus must be between 0.01 and 4096");
        let down_after = duration_flag("--down-after", down_after, DOWN_AFTER_MIN..=DURATION_MAX)?;
        let split_bytes = size_flag("--split-size", split_size, 1 << 20..=16 << 30)?;
        let gc_retention = duration_flag("--gc-retention", gc_retention, SECOND..=GC_RETENTION_MAX)?;

        Ok(Placement {
            initial_counters: if options.old_counters == Some(true) {
                InitialCounters::OLD
            } else {
                InitialCounters::NEW
            },
            labels: by_name,
            cpus: options.cpus.unwrap_or_else(platform::cores::available_cores),
            down_after: down_after.unwrap_or(Duration::from_millis(defaults.down_after_ms)),
            split_bytes: split_bytes.unwrap_or(defaults.split_bytes),
            gc_retention: gc_retention.unwrap_or(Duration::from_millis(defaults.gc.retention_ms)),
        })
    }

    /// Returns the scheduling and GC rules that this node applies while it is PD.
    pub fn rules(&self) -> node::Rules {
        let split_bytes = self.split_bytes;
        let down_after_ms = self.down_after.as_millis() as u64;
        let merge_bytes = split_bytes / node::MERGE_PART;
        let gc = node::GcRules::with_retention(self.gc_retention.as_millis() as u64);
        node::Rules { down_after_ms, split_bytes, merge_bytes, gc, ..node::Rules::default() }
    }
}

impl StartOptions {
    /// Reads the `--config` file, and overrides its values with the flags that are set. Fails if neither the file
    /// nor a flag has `join`.
    pub fn over_file(self, file: Option<&Path>) -> anyhow::Result<StartOptions> {
        let Some(path) = file else { return Ok(self) };
        let text = fs::read_to_string(path).with_context(|| format!("config file {}", path.display()))?;
        let base: StartOptions = toml::from_str(&text).with_context(|| format!("config file {}", path.display()))?;
        ensure!(
            self.join.is_some() || base.join.is_some(),
            "config file {} has no join, and --join is missing: {JOIN_ADVICE}",
            path.display()
        );

        Ok(StartOptions {
            data_dir: self.data_dir.or(base.data_dir),
            listen: self.listen.or(base.listen),
            sql_listen: self.sql_listen.or(base.sql_listen),
            http_listen: self.http_listen.or(base.http_listen),
            flight_listen: self.flight_listen.or(base.flight_listen),
            join: self.join.or(base.join),
            advertise: self.advertise.or(base.advertise),
            insecure: self.insecure.or(base.insecure),
            certs_dir: self.certs_dir.or(base.certs_dir),
            memory: self.memory.or(base.memory),
            max_connections: self.max_connections.or(base.max_connections),
            cluster_versions: self.cluster_versions.or(base.cluster_versions),
            placement: self.placement.or_defaults(base.placement),
            checks: self.checks.or_defaults(base.checks),
            security: self.security.or_defaults(base.security),
        })
    }

    /// Fills in the defaults and validates the settings.
    pub fn settle(self) -> anyhow::Result<NodeSettings> {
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

        let verify_every = duration_flag("--verify-every", self.checks.verify_every, Duration::ZERO..=DURATION_MAX)?;
        let scrub_rate = size_flag("--scrub-rate", self.checks.scrub_rate, 0..=1 << 40)?;

        let settings = NodeSettings {
            data_dir: self.data_dir.unwrap_or_else(|| SINGLE_NODE_DATA_DIR.into()),
            listen,
            sql_listen: resolve("--sql-listen", self.sql_listen.as_deref().unwrap_or("127.0.0.1:5433"))?,
            http_listen: resolve("--http-listen", self.http_listen.as_deref().unwrap_or("127.0.0.1:8080"))?,
            flight_listen: self.flight_listen.map(|text| resolve("--flight-listen", &text)).transpose()?,
            advertise,
            join: self.join.unwrap_or_default(),
            max_connections,
            user_regions,
            placement: Placement::from_options(self.placement)?,
            security: Security::from_options(self.insecure.unwrap_or(false), self.certs_dir, self.security)?,
            memory: self.memory.unwrap_or_default(),
            verify_every: verify_every.unwrap_or(VERIFY_EVERY),
            scrub_rate: scrub_rate.unwrap_or(SCRUB_RATE),
            build: build_info(self.cluster_versions.as_deref())?,
        };

        settings.check_exposure()?;
        ensure!(
            !lacks_advertise,
            "--listen {listen} is every address of this machine: --advertise must say which one others use"
        );
        Ok(settings)
    }
}

/// Returns the description of this build. If `--cluster-versions` is given, the result claims to support that range
/// of cluster versions instead.
fn build_info(versions: Option<&str>) -> anyhow::Result<Build> {
    let current = Build::current();
    let Some(text) = versions else { return Ok(current) };
    let oldest = current.min_version;
    let latest = proto::version::NEXT_FOR_TESTS;
    let parsed = text.split_once('-').and_then(|(min, max)| min.parse().ok().zip(max.parse().ok()));
    let (min_version, max_version) = parsed
        .filter(|(min, max)| oldest <= *min && min <= max && *max <= latest)
        .with_context(|| format!("--cluster-versions {text:?} is not a part of {oldest}-{latest}"))?;
    Ok(Build { min_version, max_version, ..current })
}

/// Resolves `host:port` to its first address. `flag` names the option in error messages.
pub fn resolve(flag: &str, text: &str) -> anyhow::Result<SocketAddr> {
    let mut addresses = text.to_socket_addrs().with_context(|| format!("{flag} {text:?} is not HOST:PORT"))?;
    addresses.next().with_context(|| format!("{flag} {text:?} has no address"))
}

fn check_address(flag: &str, text: &str, lowest_port: u16) -> anyhow::Result<()> {
    let port = text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).and_then(|(_, p)| p.parse::<u16>().ok());
    ensure!(port.is_some_and(|p| p >= lowest_port), "{flag} {text:?} is not HOST:PORT");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(toml: &str) -> Result<StartOptions, String> {
        toml::from_str(toml).map_err(|e| e.to_string())
    }
    fn settle(toml: &str) -> Result<NodeSettings, String> {
        options(&format!("data-dir = 'd'\njoin = ['127.0.0.1:1']\n{toml}"))?.settle().map_err(|e| e.to_string())
    }

    #[test]
    fn a_flag_wins_over_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("flaredb.toml");
        fs::write(&file, "data-dir = 'from-file'\nsql-listen = '127.0.0.1:1'\njoin = ['127.0.0.1:2']\n").unwrap();
        let flags = StartOptions { sql_listen: Some("127.0.0.1:7".into()), ..Default::default() };
        let settings = flags.over_file(Some(&file)).unwrap().settle().unwrap();
        assert_eq!((settings.data_dir, settings.sql_listen.port()), ("from-file".into(), 7));
        assert_eq!((settings.advertise.as_str(), settings.user_regions), ("127.0.0.1:26257", USER_REGIONS));
    }

    #[test]
    fn unknown_keys_and_types_are_refused_by_name() {
        assert!(options("data-dri = 'x'").unwrap_err().contains("data-dri"));
        assert!(options("max-connections = 'many'").unwrap_err().contains("max-connections"));
    }

    #[test]
    fn what_cannot_be_is_said_with_the_flag() {
        for (toml, expected_message) in [
            ("listen = '0.0.0.0:1'", "--insecure"),
            ("listen = '0.0.0.0:1'\ninsecure = true", "--advertise"),
            ("sql-listen = 'nowhere'", "--sql-listen"),
            ("flight-listen = '0.0.0.0:1'", "without TLS"),
            ("advertise = ':1'", "--advertise"),
            ("certs-dir = 'c'\ninsecure = true", "exclude"),
            ("certs-dir = 'c'\nsql-tls-required = false\nsql-listen = '0.0.0.0:1'", "without TLS"),
            ("memory = '5'", "unit"),
            ("max-connections = 0", "--max-connections"),
            ("user-regions = 0", "--user-regions"),
            ("labels = ['zone']", "KEY=VALUE"),
            ("labels = ['colour=red']", "zone"),
            ("cpus = 0", "--cpus"),
            ("cpus = nan", "--cpus"),
            ("down-after = 1", "--down-after"),
            ("split-size = 0", "--split-size"),
            ("gc-retention = 0", "--gc-retention"),
            ("sql-tls-cert = 'c'", "--sql-tls-key"),
            ("sql-tls-key = 'k'", "--sql-tls-cert"),
            ("sql-tls-required = true", "--sql-tls-cert"),
        ] {
            assert!(settle(toml).unwrap_err().contains(expected_message), "{toml}");
        }
        assert!(settle("listen = '0.0.0.0:1'\ninsecure = true\nadvertise = 'db1:1'").is_ok());
        assert!(options("join = ['h:1']").unwrap().settle().unwrap_err().to_string().contains("--data-dir"));
    }

    #[test]
    fn sizes_and_durations_take_units_or_their_default_unit() {
        for toml in [
            "down-after = '1.5h'\ngc-retention = '1min 30s'\nverify-every = '500ms'\nsplit-size = '1.5GB'\nscrub-rate = '512KiB'",
            "down-after = 5400\ngc-retention = '90'\nverify-every = 0.5\nsplit-size = 1536\nscrub-rate = 0.5",
        ] {
            let settings = settle(toml).unwrap();
            assert_eq!(settings.verify_every, Duration::from_millis(500));
            assert_eq!(settings.scrub_rate, 512 << 10);

            let rules = settings.placement.rules();
            assert_eq!(rules.down_after_ms, 5_400_000);
            assert_eq!(rules.gc.retention_ms, 90_000);
            assert_eq!(rules.split_bytes, 1536 << 20);
        }
    }
}
