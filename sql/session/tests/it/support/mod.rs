//! A gateway over a local kv layer.

pub mod random;

use std::sync::Arc;

use bytes::Bytes;
use columnar::{Engine, Limits, RowScan};
use session::{Gateway, GatewayConfig, LocalSession, SqlResult, Startup, Step, types::Datum};

/// A local kv layer with region borders at the first tables.
pub fn local() -> kv::local::Local {
    local_with(kv::ClientConfig::default())
}

/// The same, whose transactions leave with the stores whatever they write.
pub fn spilling() -> kv::local::Local {
    local_with(kv::ClientConfig { spill_bytes: 0, ..kv::ClientConfig::default() })
}

/// The same in the background, while the next statement runs.
pub fn flushing() -> kv::local::Local {
    local_with(kv::ClientConfig { flush_keys: 1, ..kv::ClientConfig::default() })
}

fn local_with(config: kv::ClientConfig) -> kv::local::Local {
    let borders: Vec<Bytes> = [100, 101, 102].map(|id| proto::keyspace::table_prefix(1, id)).into();
    kv::local::Local::start_with(&borders, Some(Arc::new(RowScan::default())), config)
}

/// A gateway that has started.
pub async fn gateway(local: &kv::local::Local) -> Arc<Gateway> {
    planted_gateway(local, session::planted::Plant::default()).await
}

/// A gateway with a bug.
pub async fn planted_gateway(local: &kv::local::Local, plant: session::planted::Plant) -> Arc<Gateway> {
    start(Gateway::with_plant(config(local), plant)).await
}

/// What the gateways of the tests are made of.
pub fn config(local: &kv::local::Local) -> GatewayConfig {
    GatewayConfig {
        client: local.client.clone(),
        pd: local.pd.clone(),
        clock: local.clock.clone(),
        spawn: local.spawn.clone(),
        columnar: Some(Arc::new(Engine::new(Limits::default()))),
        spill: Default::default(),
        background: None,
    }
}

/// Starts a gateway.
pub async fn start(gateway: Arc<Gateway>) -> Arc<Gateway> {
    gateway.start().await.expect("the gateway starts");
    gateway
}

/// A session of user and database `postgres`.
pub fn connect(gateway: &Arc<Gateway>) -> LocalSession {
    let startup = Startup { user: "postgres".into(), database: "postgres".into(), ..Startup::default() };
    let mut session = gateway.connect_local(startup).expect("the session is let in");
    session.take_parameter_changes();
    session
}

/// The rows of a statement. A value that is no text is empty.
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
