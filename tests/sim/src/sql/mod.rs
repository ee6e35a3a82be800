//! SQL in the simulator: each node runs the SQL layer (a gateway), and workload sessions send it statements.
//!
//! ```text
//!   workloads ── SQL text, prepared statements ──► Connection ──► session::Session ──► kv::Client of the node
//!                                                                    │
//!                               Gateways: one gateway::Gateway per boot, on the node's clock and tasks
//! ```
//!
//! The simulation covers the fast path for access by key, the planner and executor, transactions, the catalog with its
//! leases, and schema changes. A session's thread runs in lockstep with its task. The columnar engine is left out: its
//! operators start tasks on tokio's runtime and hash with random keys, so a run would not be deterministic. The wire
//! protocol is left to `server`'s tests: a [`Connection`] calls the session as `server` does after decoding a message.

mod accounts;
mod advisory;
mod branches;
mod connection;
mod deferred_constraints;
mod exclusion;
mod expiry;
mod foreign_keys;
mod index_lookups;
mod indexed;
mod integrity;
mod large_writes;
mod lists;
mod migrations;
mod placement;
mod prepared;
mod registers;
mod schema;
mod sessions;
mod undo;
mod warehouse;

use std::{sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use catalog::store::ids::InitialCounters;
use futures::future::BoxFuture;
use gateway::{Gateway, config::GatewayConfig};
use proto::keyspace::{self, SQL_KEYSPACE};
use rand::{Rng, RngExt};
use rand_chacha::ChaCha8Rng;
use table::spill::SpillSpace;

use crate::{
    cluster::nodes::{Application, StartedNode},
    runtime::{NodeIndex, NodeSpawn},
};

pub use advisory::AdvisoryLocks;
pub use branches::BranchWorkload;
pub use connection::{Answer, Connection, SqlClient};
pub use deferred_constraints::DeferredConstraintWorkload;
pub use exclusion::ExclusionWorkload;
pub use expiry::ExpiryWorkload;
pub use foreign_keys::ForeignKeyWorkload;
pub use index_lookups::IndexLookupWorkload;
pub use indexed::{IndexWorkload, long_memory};
pub use integrity::{checked, with_check};
pub use large_writes::LargeWriteWorkload;
pub use lists::Lists;
pub use migrations::Migrations;
pub use placement::{Placement, ZONES};
pub use prepared::PreparedWorkload;
pub use schema::Schema;
pub use sessions::{SessionActions, Sessions};
pub use undo::{StandbyWorkload, UndoWorkload};
pub use warehouse::Warehouse;

/// The pause before retrying to start a node's SQL layer.
const START_AGAIN: Duration = Duration::from_millis(200);
/// A short timeout for kv operations, which a node gets with a probability of 50 % each time it boots. Faults can last
/// longer than this, so some commits end with an unknown outcome.
const IMPATIENT: Duration = Duration::from_millis(800);
/// How long the KV client tries to learn the outcome of a commit that has exceeded the short timeout `IMPATIENT`.
const IMPATIENT_GRACE: Duration = Duration::from_millis(300);

/// The number of keys from which a block sends sorted writes, with [`Gateways::EarlyFlush`].
const EARLY_FLUSH_KEYS: usize = 32;
/// The number of keys that a branch copies at a first touch. It is so small that a few hundred rows take many fills.
const KEYS_PER_FILL: usize = 16;
/// The working memory for a node's sorts, joins and aggregates, in bytes. It is so small that a few hundred rows spill.
const WORKING_MEMORY_BYTES: usize = 32 << 10;
/// The storage id of a run's first table.
pub const FIRST_STORAGE_ID: u64 = InitialCounters::OLD.storage_id;
/// The table ids used in random region split keys. The range covers the tables that a run is likely to create.
const TABLE_IDS: std::ops::Range<u64> = FIRST_STORAGE_ID..FIRST_STORAGE_ID + 24;
/// The primary key values at which regions may be split.
const ROWS: std::ops::Range<i64> = 0..64;

/// Draws a random region split key. It has the form of a row key in a table with a bigint primary key.
fn random_split_key(rng: &mut ChaCha8Rng) -> Bytes {
    row_key(rng.random_range(TABLE_IDS), rng.random_range(ROWS))
}

/// Returns the key of a row in a table with a bigint primary key.
pub fn row_key(table: u64, id: i64) -> Bytes {
    let mut key = BytesMut::from(&keyspace::index_prefix(SQL_KEYSPACE, table, 0)[..]);
    // Flip the sign bit, as `table::codec` does to order integers.
    key.put_i64(id ^ i64::MIN);
    key.freeze()
}

/// Starts the SQL layer (a `Gateway`) on a simulated node each time that node boots. The variants select its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gateways {
    /// At each boot, a node has a 50 % chance that its KV client uses a short timeout.
    Mixed,
    /// Like `Mixed`. A node also has a 50 % chance that a few dozen keys make its transactions large.
    EarlyFlush,
    /// All kv clients have the default timeouts.
    Patient,
    /// All kv clients have the default timeouts, and the nodes are labelled with the zones in [`ZONES`].
    Zoned,
    /// All kv clients have the default timeouts, and the default threshold for run locks.
    Production,
}

impl Application for Gateways {
    type Client = SqlClient;

    fn client_config(&self, rng: &mut dyn Rng) -> kv::ClientConfig {
        let mut patient = kv::ClientConfig { keys_per_fill: KEYS_PER_FILL, ..kv::ClientConfig::default() };
        if *self == Gateways::EarlyFlush && rng.random_bool(0.5) {
            patient.flush_keys = EARLY_FLUSH_KEYS;
        }
        if matches!(self, Gateways::Mixed | Gateways::EarlyFlush) && rng.random_bool(0.5) {
            kv::ClientConfig { operation_timeout: IMPATIENT, outcome_grace: IMPATIENT_GRACE, ..patient }
        } else {
            patient
        }
    }

    fn keeps_run_keys(&self) -> bool {
        *self == Gateways::Production
    }

    fn zone(&self, node: NodeIndex) -> Option<&'static str> {
        ZONES.get(node).copied().filter(|_| *self == Gateways::Zoned)
    }

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<SqlClient, String>> {
        Box::pin(async move {
            let StartedNode { node, world, owner, clock, bug } = floor;
            let config = GatewayConfig {
                background: None,
                initial_counters: InitialCounters::OLD,
                initial_locale: None,
                client: node.client(),
                pd: Arc::new(node.pd_client()),
                clock: Arc::new(clock),
                columnar: None,
                spill: SpillSpace::in_memory(WORKING_MEMORY_BYTES),
                spawn: Arc::new(NodeSpawn { world: world.clone(), owner }),
            };
            let gateway = Gateway::with_plant(config, bug.sql_bug());
            let sql_node = session::SqlNode::new(gateway.clone(), None);

            while let Err(error) = sql_node.start().await {
                tracing::debug!(%error, "a gateway waits for the catalog");
                world.sleep(owner, START_AGAIN).await;
            }

            node.serve_gateway(gateway);
            world.spawn(owner, ttl::run(Arc::clone(&sql_node), Arc::default(), Box::pin(std::future::pending())));
            world.count("gateways started", 1);
            Ok(SqlClient::new(sql_node, node.client(), world))
        })
    }
}
