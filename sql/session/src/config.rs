//! The configuration of a gateway, and the startup parameters of a session.

use std::sync::Arc;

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
}
