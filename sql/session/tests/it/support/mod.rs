//! Test support: starts gateways and sessions over a local kv layer.

pub mod random;

use std::sync::Arc;

use bytes::Bytes;
use catalog::{error::SqlResult, store::ids::InitialCounters, types::Datum};
use columnar::{Engine, Limits, RowScan};
use gateway::{
    Gateway,
    config::{GatewayConfig, Startup},
};
use session::SqlNode;
use session::{LocalSession, Step};

/// Starts a local kv layer with region boundaries at the first three user tables.
pub fn local() -> kv::local::LocalKv {
    local_with(kv::ClientConfig::default())
}

/// Like `local`, but transactions send all their writes to the stores before COMMIT instead of buffering them.
pub fn spilling() -> kv::local::LocalKv {
    local_with(kv::ClientConfig { spill_bytes: 0, ..kv::ClientConfig::default() })
}

/// Like `local`, but transactions flush their writes in the background while the next statement runs.
pub fn flushing() -> kv::local::LocalKv {
    local_with(kv::ClientConfig { flush_keys: 1, ..kv::ClientConfig::default() })
}

/// Like `local`, with the given client settings.
pub fn local_with(config: kv::ClientConfig) -> kv::local::LocalKv {
    let first_id = InitialCounters::OLD.storage_id;
    let borders: Vec<Bytes> = [0, 1, 2].map(|n| proto::keyspace::table_prefix(1, first_id + n)).into();
    kv::local::LocalKv::start_with(&borders, Some(Arc::new(RowScan::default())), config)
}

/// Creates and starts a SQL node.
pub async fn node(local: &kv::local::LocalKv) -> Arc<SqlNode> {
    planted_node(local, catalog::planted::PlantedSlot::default()).await
}

/// Creates and starts a SQL node with a deliberately injected bug.
pub async fn planted_node(local: &kv::local::LocalKv, plant: catalog::planted::PlantedSlot) -> Arc<SqlNode> {
    start(Gateway::with_plant(config(local), plant)).await
}

/// Returns the gateway configuration of the tests.
pub fn config(local: &kv::local::LocalKv) -> GatewayConfig {
    GatewayConfig {
        client: local.client.clone(),
        pd: local.pd.clone(),
        clock: local.clock.clone(),
        spawn: local.spawn.clone(),
        columnar: Some(Arc::new(Engine::new(Limits::default()))),
        spill: Default::default(),
        background: None,
        initial_counters: InitialCounters::OLD,
        initial_locale: None,
    }
}

/// Starts a SQL node around `gateway`.
pub async fn start(gateway: Arc<Gateway>) -> Arc<SqlNode> {
    let node = SqlNode::new(gateway, None);
    node.start().await.expect("the node starts");
    node
}

/// Opens a session as the user `postgres` in the database `postgres`.
pub fn connect(node: &Arc<SqlNode>) -> LocalSession {
    let startup = Startup { user: "postgres".into(), database: "postgres".into(), ..Startup::default() };
    let mut session = node.connect_local(startup).expect("the session is let in");
    session.take_parameter_changes();
    session
}

/// Runs a statement and returns its rows. A value that is not of a text type becomes the empty string.
pub async fn rows(session: &mut LocalSession, sql: &str) -> SqlResult<Vec<Vec<String>>> {
    session.simple(sql).await?;
    let mut found = Vec::new();
    while let Some(step) = session.next().await? {
        if let Step::Rows(batch) = step {
            for row in 0..batch.len() {
                let text = |at| match batch.datum(row, at)? {
                    Datum::Text(text) => Ok(text.as_str().to_owned()),
                    _ => Ok(String::new()),
                };
                found.push((0..batch.width()).map(text).collect::<SqlResult<_>>()?);
            }
        }
    }
    Ok(found)
}

/// Runs `test` on a thread with the stack size of the server's threads.
pub fn on_a_server_thread<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test());
    std::thread::Builder::new().stack_size(pg::stack::THREAD_STACK_BYTES).spawn(run).unwrap().join().unwrap();
}
