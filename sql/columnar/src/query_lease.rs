//! Ends the tasks of a query that its gateway has given up.

use std::sync::{Arc, Weak};

use datafusion::{
    common::{Result, exec_datafusion_err},
    execution::TaskContext,
};
use futures::{FutureExt, future::BoxFuture};

tokio::task_local! {
    /// The lease of the running task. DataFusion does not pass the task's context to functions.
    static CURRENT: Arc<QueryLease>;
}

/// Tells a task whether its gateway still wants it. Aborting a task does not end the poll that it is in. And on a worker,
/// the library's cache may keep the plan of a cancelled task for minutes, with the operators that run in the background.
#[derive(Debug)]
pub struct QueryLease(
    /// What lives as long as the query: its run on the gateway, or its admission on a worker, which the gateway's calls hold.
    pub Weak<dyn Send + Sync>,
);

impl QueryLease {
    /// Returns whether the gateway has given up the query.
    pub fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Fails if the query has ended.
    pub fn check(&self) -> Result<()> {
        if self.has_ended() { Err(exec_datafusion_err!("the query has ended")) } else { Ok(()) }
    }

    /// Returns a function that fails once the query of `task` has ended. It never fails outside of a worker's task.
    pub fn checker(task: &TaskContext) -> impl Fn() -> Result<()> + Send + use<> {
        let lease = task.session_config().get_extension::<QueryLease>();
        move || lease.as_ref().map_or(Ok(()), |lease| lease.check())
    }

    /// Calls `work`, for which and for whose tasks this is the [current](QueryLease::current) lease.
    pub fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Arc::clone(self), work)
    }

    /// Returns the lease of the query for which the caller works.
    pub fn current() -> Option<Arc<QueryLease>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Gives a task that is about to be spawned the lease of the calling task.
    pub fn inherit<T: 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        match QueryLease::current() {
            Some(lease) => CURRENT.scope(lease, task).boxed(),
            None => task,
        }
    }
}
