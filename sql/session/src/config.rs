//! What a gateway and a session start with.

use std::sync::Arc;

use planner::plan::ColumnarEngine;
use table::spill::SpillSpace;

/// What a gateway is made of.
#[derive(Clone)]
pub struct GatewayConfig {
    /// Transactions.
    pub client: kv::Client,
    /// Timestamps, ids, catalog leases.
    pub pd: Arc<dyn kv::Pd>,
    /// Time.
    pub clock: Arc<dyn kv::Clock>,
    /// Background work.
    pub spawn: Arc<dyn kv::Spawn>,
    /// Runs large read-only query blocks. Without it the executor runs everything.
    pub columnar: Option<Arc<dyn ColumnarEngine>>,
    /// Memory and files for sorts, hash tables, cursors and trigger queues.
    pub spill: SpillSpace,
    /// Threads of low priority, for automatic ANALYZE.
    pub background: Option<tokio::runtime::Handle>,
}

/// What the startup packet says.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// User; already authenticated.
    pub user: String,
    /// Database.
    pub database: String,
    /// Settings the client wants.
    pub parameters: Vec<(String, String)>,
    /// ADDRESS:PORT of the client, for others to see; empty when unknown.
    pub client_address: String,
}
