//! The workload of durable jobs: row-level TTL deletes slowly, while its job is paused, resumed and cancelled.
//!
//! Rows with even ids never expire, and none of them may be lost. All others must go in the end. A paused job must stay
//! paused, whichever node has owned it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use catalog::error::SqlError;
use parking_lot::Mutex;
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient};
use crate::{runtime::World, workload::SessionEnvironment};

const CREATE: &str = "CREATE TABLE IF NOT EXISTS note (id bigint PRIMARY KEY, expires timestamptz)
    WITH (ttl_expiration_expression = 'expires', ttl_job_interval = '1s', ttl_select_batch_size = 8,
        ttl_delete_batch_size = 4, ttl_delete_rate_limit = 20)";
const INSERT: &str = "INSERT INTO note VALUES ($1, NULL), ($1 + 1, '2000-01-01')";
const OPEN_JOBS: &str = "FROM flaredb.jobs WHERE is_durable AND table_name = 'note' AND finished IS NULL";
/// Longer than an owner takes to save its position.
const PAUSE: Duration = Duration::from_secs(3);

/// The workload of durable jobs.
#[derive(Default)]
pub struct ExpiryWorkload {
    next_id: AtomicI64,
    /// The rows that never expire, and whose insert was acknowledged.
    kept_ids: Mutex<BTreeSet<i64>>,
    /// Held by the only session that steers jobs.
    steering: tokio::sync::Mutex<()>,
}

impl Connection {
    /// Calls `function` for the table's open job. Returns its id, if there is one.
    async fn steer(&mut self, function: &str) -> Result<Option<i64>, SqlError> {
        let Some(id) = self.query(&format!("SELECT job_id {OPEN_JOBS}")).await?.rows.concat().pop() else {
            return Ok(None);
        };
        self.query(&format!("SELECT count(flaredb.{function}({id}))")).await.map(|_| Some(id))
    }

    async fn pause_for_a_while(&mut self, environment: &SessionEnvironment) -> Result<&'static str, SqlError> {
        let Some(id) = self.steer("pause_job").await? else { return Ok("times without a job") };
        environment.world.sleep(environment.owner, PAUSE).await;
        if self.query(&format!("SELECT job_id {OPEN_JOBS} AND state = 'paused'")).await?.rows != [[id]] {
            environment.world.fail(format!("the job {id} has not stayed paused"));
        }
        self.steer("resume_job").await.map(|_| "jobs paused")
    }
}

impl SessionActions for ExpiryWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(600);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection()?.query(CREATE).await.map(drop)
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let connection = client.connection()?;
        let action = environment.rng.random_range(0..40);
        match self.steering.try_lock().ok().filter(|_| action < 3) {
            Some(_turn) if action == 0 => connection.steer("cancel_job").await.map(|_| "jobs cancelled"),
            Some(_turn) => connection.pause_for_a_while(environment).await,
            None => {
                let id = self.next_id.fetch_add(2, Ordering::Relaxed);
                connection.run(INSERT, &[id]).await?;
                self.kept_ids.lock().insert(id);
                Ok("rows inserted")
            }
        }
    }

    fn refusal(_: &SqlError) -> &'static str {
        "statements refused"
    }

    async fn judge(&self, client: &mut SqlClient, _: &World) -> Result<Result<(), String>, SqlError> {
        let _turn = self.steering.lock().await;
        let connection = client.connection()?;
        connection.steer("resume_job").await?;

        let kept_ids = self.kept_ids.lock().clone();
        let ids = BTreeSet::from_iter(connection.query("SELECT id FROM note").await?.rows.concat());
        if let Some(lost) = kept_ids.difference(&ids).next() {
            return Ok(Err(format!("the row {lost} was deleted, although it never expires")));
        }
        if ids.iter().any(|id| id % 2 == 1) {
            return Err(SqlError::serialization("Expired rows are left."));
        }
        Ok(Ok(()))
    }
}
