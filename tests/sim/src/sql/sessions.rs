//! A generic SQL workload whose sessions perform random actions one after another. Errors and unknown outcomes are only
//! counted. Correctness is checked on the data that the sessions read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use catalog::error::SqlError;
use futures::future::BoxFuture;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::SqlClient;
use crate::{
    runtime::World,
    workload::{SessionEnvironment, Workload},
};

/// The actions that the sessions of a workload perform.
pub trait SessionActions: Default + Send + Sync + 'static {
    /// The maximum pause between two actions of a session.
    const PAUSE_MAX: Duration;

    /// Creates what the workload needs. Must be idempotent, because an earlier attempt may have partly succeeded.
    fn prepare(&self, client: &mut SqlClient) -> impl Future<Output = Result<(), SqlError>> + Send;

    /// Performs one action, and returns its label for the coverage report.
    fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> impl Future<Output = Result<&'static str, SqlError>> + Send;

    /// Returns the name under which the coverage report counts an action that failed with `error`.
    fn refusal(error: &SqlError) -> &'static str;

    /// Draws a key at which a region may be split.
    fn border(&self, rng: &mut ChaCha8Rng) -> Bytes {
        super::random_split_key(rng)
    }

    /// Checks the final state after the sessions have stopped. The inner `Result` is the verdict. The outer one is an
    /// SQL failure, after which the check must be retried.
    fn judge(
        &self,
        client: &mut SqlClient,
        world: &World,
    ) -> impl Future<Output = Result<Result<(), String>, SqlError>> + Send;
}

/// A `Workload` whose sessions keep performing the random actions that `D` defines, until they are stopped.
#[derive(Default)]
pub struct Sessions<D> {
    actions: D,
    stopped: AtomicBool,
}

impl<D> Sessions<D> {
    /// Creates the workload of `actions`.
    pub fn new(actions: D) -> Self {
        Sessions { actions, stopped: AtomicBool::new(false) }
    }
}

impl<D: SessionActions> Workload<SqlClient> for Sessions<D> {
    fn prepare(self: Arc<Self>, mut client: SqlClient) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { self.actions.prepare(&mut client).await.map_err(|error| error.to_string()) })
    }

    fn session(self: Arc<Self>, mut client: SqlClient, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.stopped.load(Ordering::Relaxed) {
                let result = self.actions.perform(&mut client, &mut environment).await;
                let now = environment.world.now();
                let owner = environment.owner;
                let description = match &result {
                    Ok(description) => {
                        tracing::debug!(?now, ?owner, what = description, "done");
                        description
                    }
                    Err(error) => {
                        tracing::debug!(?now, ?owner, %error, detail = error.detail, "refused");
                        D::refusal(error)
                    }
                };
                environment.world.count(description, 1);

                let pause = environment.rng.random_range(Duration::ZERO..D::PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(self.actions.border(rng))
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    fn judge(
        self: Arc<Self>,
        mut client: SqlClient,
        world: World,
    ) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move { self.actions.judge(&mut client, &world).await.map_err(|error| error.to_string()) })
    }
}
