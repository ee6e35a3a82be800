//! Every SQL workload ends with the integrity check of all tables.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::wire::CheckTablesRequest;
use rand_chacha::ChaCha8Rng;

use super::SqlClient;
use crate::{
    runtime::World,
    workload::{SessionEnvironment, Workload},
};

/// A workload that runs the integrity check of all tables after its own checks.
struct CheckedWorkload<W>(Arc<W>);

/// Returns the workload `W`, extended by a final `flaredb.check_table` of all tables. Any inconsistency fails the run.
pub fn checked<W: Workload<SqlClient> + Default>() -> Arc<dyn Workload<SqlClient>> {
    with_check(W::default())
}

/// Like [`checked`], for a given `workload`.
pub fn with_check(workload: impl Workload<SqlClient>) -> Arc<dyn Workload<SqlClient>> {
    Arc::new(CheckedWorkload(Arc::new(workload)))
}

impl<W: Workload<SqlClient>> Workload<SqlClient> for CheckedWorkload<W> {
    fn prepare(self: Arc<Self>, client: SqlClient) -> BoxFuture<'static, Result<(), String>> {
        Arc::clone(&self.0).prepare(client)
    }

    fn session(self: Arc<Self>, client: SqlClient, environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Arc::clone(&self.0).session(client, environment)
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        self.0.border(rng)
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn judge(
        self: Arc<Self>,
        client: SqlClient,
        world: World,
    ) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            let sql_node = Arc::clone(client.sql_node());
            if let Err(reason) = Arc::clone(&self.0).judge(client, world.clone()).await? {
                return Ok(Err(reason));
            }
            let found =
                sql_node.check_tables(&CheckTablesRequest::default()).await.map_err(|error| error.to_string())?;
            world.count("tables checked", found.tables);
            Ok(found.faults.first().map_or(Ok(()), |fault| Err(format!("check_table found {fault:?}"))))
        })
    }
}
