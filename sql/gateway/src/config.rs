//! The configuration of a gateway, and the startup parameters of a session.

use std::sync::Arc;

use catalog::store::ids::InitialCounters;
use planner::plan::ColumnarEngine;
use table::spill::SpillSpace;

/// The services that a gateway depends on.
#[derive(Clone)]
pub struct GatewayConfig {
    /// The KV client, for transactions.
    pub client: kv::Client,
    /// The PD client, for timestamps, ids and catalog leases.
    pub pd: Arc<dyn kv::Pd>,
    /// The source of time and timers.
    pub clock: Arc<dyn kv::Clock>,
    /// Starts background tasks.
    pub spawn: Arc<dyn kv::Spawn>,
    /// The columnar engine, which runs large read-only parts of queries. If `None`, the row executor runs everything.
    pub columnar: Option<Arc<dyn ColumnarEngine>>,
    /// Memory and files for sorts, hash tables, cursors and trigger queues.
    pub spill: SpillSpace,
    /// The runtime with low-priority threads on which automatic ANALYZE runs.
    pub background: Option<tokio::runtime::Handle>,
    /// The values at which the counters start, if this gateway is the first of its cluster.
    pub initial_counters: InitialCounters,
    /// The locale of the built-in databases, if this gateway is the first of its cluster. `None` for the default.
    pub initial_locale: Option<pg::collation::DatabaseLocale>,
}

impl GatewayConfig {
    /// Returns this node's view of cluster time, in microseconds since 1970 UTC. It neither orders transactions nor
    /// expires data.
    pub fn now_us(&self) -> u64 {
        self.pd.cluster_time_us(self.clock.wall_us())
    }
}

/// The contents of the client's startup packet.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// The name of the user, who is already authenticated.
    pub user: String,
    /// The name of the database to connect to.
    pub database: String,
    /// The run-time parameters that the client requests.
    pub parameters: Vec<(String, String)>,
    /// The client's ADDRESS:PORT, for `pg_stat_activity`; empty if unknown.
    pub client_address: String,
    /// The ADDRESS:PORT to which the client has connected; empty if unknown.
    pub server_address: String,
    /// Whether the client asks for a logical replication connection (`replication=database`).
    pub is_replication: bool,
    /// Whether the session is the worker of a subscription, and has no client.
    pub is_subscription_worker: bool,
    /// Whether the session runs FlareDB's own statements, such as the console's. `pg_stat_statements` omits them.
    pub is_internal: bool,
    /// Whether the session is opened for a role that need not be able to log in, as the console does to plan its statements.
    pub admits_any_role: bool,
    /// How the client has proved its identity, as `METHOD:IDENTITY`; `None` if it was trusted.
    pub system_user: Option<String>,
}

/// How clients reach a node. Sessions show it in settings such as `port`.
#[derive(Clone, Copy, Debug)]
pub struct ClientAccess {
    /// The cluster's id, which replication clients see as the system identifier.
    pub cluster: proto::ClusterId,
    /// The TCP port of the SQL listener.
    pub port: u16,
    /// Whether the listener offers TLS.
    pub has_tls: bool,
    /// The maximum number of sessions on this node.
    pub max_connections: usize,
    /// How many of `max_connections` are reserved for superusers.
    pub reserved_connections: usize,
    /// Who may log in without a password under the default login rules.
    pub trust: crate::login::Trust,
}

impl ClientAccess {
    /// Returns the names and values of the settings that show these properties.
    pub fn settings(&self) -> [(&'static str, String); 5] {
        [
            ("port", self.port.to_string()),
            ("ssl", if self.has_tls { "on" } else { "off" }.to_owned()),
            ("max_connections", self.max_connections.to_string()),
            ("max_wal_senders", self.max_connections.to_string()),
            ("superuser_reserved_connections", self.reserved_connections.to_string()),
        ]
    }
}
