//! Workloads: client sessions that try to provoke anomalies, and record what they saw.
//!
//! Each session runs on a node, as a SQL session does. When the node crashes, the session ends in the middle of its
//! operation: its locks stay behind, and the outcome of that operation is unknown.

pub mod append;
pub mod bank;
pub mod blocks;
mod cached_reads;
pub mod clocks;
pub mod feed;
pub mod large;
pub mod register;
pub mod row_locks;
pub mod sequence;
pub mod space;
pub mod stale_reads;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use rand_chacha::ChaCha8Rng;

use crate::runtime::{Owner, World};

/// The context of one workload session.
pub struct SessionEnvironment {
    /// The simulation that the session runs in.
    pub world: World,
    /// The node that the session runs on. The session's tasks end when that node crashes.
    pub owner: Owner,
    /// The session's own random stream.
    pub rng: ChaCha8Rng,
}

/// A workload's actions and checks, over clients of type `C`. It knows nothing about faults.
pub trait Workload<C>: Send + Sync + 'static {
    /// Writes the initial data, and waits until everything responds. It is retried until it succeeds.
    fn prepare(self: Arc<Self>, client: C) -> BoxFuture<'static, Result<(), String>>;
    /// Runs one session until [`Workload::stop`].
    fn session(self: Arc<Self>, client: C, environment: SessionEnvironment) -> BoxFuture<'static, ()>;
    /// Draws a user key at which a region may be split; `None` to leave the regions unsplit.
    fn border(&self, _: &mut ChaCha8Rng) -> Option<Bytes> {
        None
    }
    /// Tells the sessions to end after their current operation.
    fn stop(&self);
    /// Checks the final state through `client`, once the cluster is quiet. The outer error means that the check must be
    /// retried; the inner one is a violation.
    fn judge(self: Arc<Self>, client: C, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>>;
}
