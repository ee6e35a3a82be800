//! Ends the tasks of a distributed query that its gateway has given up.

use std::sync::Weak;

use datafusion::{
    common::{Result, exec_datafusion_err},
    execution::TaskContext,
};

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
        move || match lease.as_ref().is_some_and(|lease| lease.0.strong_count() == 0) {
            true => Err(exec_datafusion_err!("the query has ended")),
            false => Ok(()),
        }
    }
}
