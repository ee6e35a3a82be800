//! A Raft proposal in progress. It owns the write's latches and in-memory locks, and holds them until its outcome is
//! known.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt, future::BoxFuture};
use proto::Batch;
use raftstore::{ProposeError, Target};

use crate::{RegionStore, Spawn};

/// A future of a Raft proposal's result. If it is dropped early, the proposal continues in the background, and keeps
/// its latches and in-memory locks. Releasing them early would let the next write miss this one.
pub(super) struct Proposal {
    future: Option<BoxFuture<'static, Result<(), ProposeError>>>,
    spawner: Arc<dyn Spawn>,
}

impl Proposal {
    /// Proposes `batch`. Once the outcome is known, `on_outcome` is called with whether the batch was applied. The
    /// closure should own the latches and other guards that must be held until then.
    pub(crate) fn start(
        store: Arc<dyn RegionStore>,
        spawner: Arc<dyn Spawn>,
        target: Target,
        batch: Batch,
        on_outcome: impl FnOnce(bool) + Send + 'static,
    ) -> Self {
        let future = async move {
            let result = store.propose(&target, batch).await;
            on_outcome(result.is_ok());
            result
        };
        Proposal { future: Some(future.boxed()), spawner }
    }
}

impl Future for Proposal {
    type Output = Result<(), ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let future = self.future.as_mut().expect("a proposal is not polled after its result");
        let result = future.as_mut().poll(cx);
        if result.is_ready() {
            self.future = None;
        }
        result
    }
}

impl Drop for Proposal {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.spawner.spawn(future.map(|_| ()).boxed());
        }
    }
}
