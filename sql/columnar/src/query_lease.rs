//! Ends the tasks of a distributed query that its gateway has given up.

use std::sync::{Arc, Weak};

use datafusion::{
    common::{Result, exec_datafusion_err},
    execution::TaskContext,
};
use futures::{Stream, StreamExt, stream};

tokio::task_local! {
    /// The lease of the stream that is being polled. DataFusion does not pass the task's context to functions.
    static CURRENT_LEASE: Option<Arc<QueryLease>>;
}

/// Tells a task whether its gateway still wants it. The library's cache may keep the plan of a cancelled task for minutes,
/// and with it the operators that run in the background.
pub struct QueryLease(
    /// The query's admission on this node, which the gateway's calls hold.
    pub Weak<dyn Send + Sync>,
);

impl QueryLease {
    /// Returns a function that fails once the query of `task` has ended. It never fails outside of a worker's task.
    pub fn checker(task: &TaskContext) -> impl Fn() -> Result<()> + Send + use<> {
        let lease = task.session_config().get_extension::<QueryLease>();
        move || check(&lease)
    }

    /// Returns `input`, during whose polls [`QueryLease::check_current`] refers to the query of `task`.
    pub fn scope<S: Stream + Unpin>(task: &TaskContext, mut input: S) -> impl Stream<Item = S::Item> + use<S> {
        let lease = task.session_config().get_extension::<QueryLease>();
        stream::poll_fn(move |waker| CURRENT_LEASE.sync_scope(lease.clone(), || input.poll_next_unpin(waker)))
    }

    /// Fails if the caller runs in the [scope](QueryLease::scope) of a query that has ended.
    pub fn check_current() -> Result<()> {
        CURRENT_LEASE.try_with(check).unwrap_or(Ok(()))
    }
}

fn check(lease: &Option<Arc<QueryLease>>) -> Result<()> {
    if lease.as_ref().is_some_and(|lease| lease.0.strong_count() == 0) {
        return Err(exec_datafusion_err!("the query has ended"));
    }
    Ok(())
}
