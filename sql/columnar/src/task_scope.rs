//! Lets the tasks that DataFusion spawns for a query inherit what belongs to it: the user-defined types of its session,
//! its resource group, its lease and its share of the runtime.

use std::any::Any;

use catalog::user_types::TypeScope;
use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use futures::{FutureExt, future::BoxFuture};

use crate::{poll_queue::QueryShare, query_lease::QueryLease};

type TaskOutput = Box<dyn Any + Send>;

/// Gives each new task the scope of the task that spawns it.
struct InheritScope;

impl JoinSetTracer for InheritScope {
    fn trace_future(&self, task: BoxFuture<'static, TaskOutput>) -> BoxFuture<'static, TaskOutput> {
        let task = QueryShare::inherit(kv::resource_group::inherit(QueryLease::inherit(task)));
        match TypeScope::current() {
            Some(scope) => scope.run(task).boxed(),
            None => task,
        }
    }

    fn trace_block(&self, task: Box<dyn FnOnce() -> TaskOutput + Send>) -> Box<dyn FnOnce() -> TaskOutput + Send> {
        match TypeScope::current() {
            Some(scope) => Box::new(move || scope.call(task)),
            None => task,
        }
    }
}

/// Installs the inheritance for the whole process.
pub(crate) fn inherit_in_tasks() {
    // It fails only if another engine of this process has installed it.
    _ = set_join_set_tracer(&InheritScope);
}
