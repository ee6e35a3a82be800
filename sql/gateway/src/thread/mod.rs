//! Gives a session a dedicated thread on demand, so that the synchronous executor can block on asynchronous `kv` calls.
//!
//! ```text
//!   async task   polls the connection's future ─ enter() ─┐                    ┌─► polls it again
//!   thread                                                └─► polls, may block ┘ once the thread is no longer needed
//! ```
//!
//! The whole future moves to the thread, so consecutive statements need no thread switch. Sessions that wait cannot
//! exhaust the threads, because each that needs one gets one. Without a tokio runtime, as in the simulator, the task
//! and the thread run in lockstep: only one of them runs at a time.
//!
//! On a crowded node a thread serves one session after another (`pool`). So whoever keeps a session's objects in a
//! thread-local variable must call [`keep_private`].

mod admission;
mod guard;
mod pool;
mod run_queue;
pub mod running;
mod waiter;
mod worker;

use std::{
    cell::Cell,
    future::poll_fn,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use catalog::error::{SqlError, SqlResult, SqlState};
use futures::{FutureExt, channel::oneshot};
use kv::{
    resource_group::{self, SessionAccount},
    waits::{self, Timeline, WaitEvent},
};
use memory::SessionMemory;
use tokio::runtime::{Handle, RuntimeFlavor};

use self::{
    run_queue::{GroupQuota, Priority},
    worker::Worker,
};

pub use self::admission::{Admission, ThreadControl, end_slice};
pub(crate) use self::admission::{is_slice_over, next_slice};
pub use self::waiter::is_dedicated;
pub use self::waiter::{block_on, is_abandoned, keep_private, note_ready_for_query, pin_session};

/// The state of the handshake by which a session's future asks to be moved from its async task to a dedicated thread.
#[derive(Clone, Copy)]
enum ThreadHandoff {
    /// No [`SessionThread`] is polling the future, so no dedicated thread is available.
    Absent,
    Open,
    /// The future asks for a thread, on behalf of this resource group.
    Accepted(GroupQuota),
    /// The system has refused a new thread.
    Failed,
}

thread_local! {
    static OFFER: Cell<ThreadHandoff> = const { Cell::new(ThreadHandoff::Absent) };
}

/// Polls the futures of one session, and starts a thread for them when they need one.
#[derive(Default)]
pub struct SessionThread {
    is_lockstep: bool,
    admission: Option<&'static Admission>,
    worker: Option<Worker>,
    sequential_round_trips: u64,
    /// The account of the session for which the last future has worked.
    cpu_account: Option<Arc<SessionAccount>>,
    /// The memory of that session.
    memory: Option<Arc<SessionMemory>>,
    /// The waits of that session.
    timeline: Option<Arc<Timeline>>,
}

impl SessionThread {
    /// Creates a `SessionThread` whose threads run under `admission` control.
    pub fn new(admission: &'static Admission) -> Self {
        SessionThread { admission: Some(admission), ..SessionThread::default() }
    }

    /// Creates a `SessionThread` for deterministic tests. The dedicated thread runs only while the async task is being
    /// polled, so the two never run at the same time.
    pub fn in_lockstep() -> Self {
        SessionThread { is_lockstep: true, ..SessionThread::default() }
    }

    /// Returns the sequential round trips of all futures that have finished here; see [`kv::critical_path`].
    pub fn sequential_round_trips(&self) -> u64 {
        self.sequential_round_trips
    }

    /// Takes the session's existing thread, or another one. Returns `None` if the OS cannot start a thread.
    async fn take_worker(&mut self, quota: GroupQuota, predecessors: u32) -> Option<Worker> {
        let (slot, worker) = match (&self.worker, self.admission) {
            (Some(_), _) => return self.worker.take(),
            // Wait for a CPU slot first, so that a burst of new threads cannot starve the runtime's other tasks.
            (None, Some(admission)) => (Some(admission.acquire(quota, Priority::Start).await), admission.pool.take()?),
            (None, None) => (None, Worker::start(self.is_lockstep)?),
        };
        worker.assign(slot, predecessors);
        Some(worker)
    }

    /// Waits for a CPU slot and starts a thread, as a new session's first statement would. Fails with 53000 if no
    /// thread can be started.
    pub async fn probe(mut self) -> SqlResult<()> {
        self.run(enter()).await
    }

    /// Runs a future that uses a `session::Session`, and moves it to a dedicated thread when it asks for one.
    ///
    /// If the returned future is dropped, a blocking wait on that thread fails, so that `future` can be dropped too.
    pub fn run<T: Send + 'static>(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> {
        let (sender, output) = oneshot::channel();
        let future = kv::critical_path::measure(self.sequential_round_trips, future.boxed());
        let future = memory::scope(self.memory.take(), future);
        let future = resource_group::scope(self.cpu_account.take().or_else(resource_group::current), future);
        let future = waits::scope(self.timeline.take(), future);
        let future = running::scope(future);
        let mut job = AssertUnwindSafe(future).catch_unwind().map(|result| drop(sender.send(result))).boxed();

        async move {
            let mut offer = ThreadHandoff::Open;
            let mut ended_threads = 0_u32;
            loop {
                let thread_request = poll_fn(|context| {
                    let outer = OFFER.replace(std::mem::replace(&mut offer, ThreadHandoff::Open));
                    match (job.poll_unpin(context), OFFER.replace(outer)) {
                        (Poll::Pending, ThreadHandoff::Accepted(quota)) => Poll::Ready(Some(quota)),
                        (polled, _) => polled.map(|()| None),
                    }
                });
                let Some(quota) = thread_request.await else { break };

                let Some(worker) = self.take_worker(quota, ended_threads).await else {
                    offer = ThreadHandoff::Failed;
                    continue;
                };
                let Some(returned) = worker.run(job).await else {
                    self.worker = Some(worker);
                    break;
                };
                job = returned;
                ended_threads = ended_threads.saturating_add(1);
                if let Some(admission) = self.admission {
                    admission.pool.give_back(worker);
                }
            }

            let result = output.await.expect("a finished job has sent its output");
            let ((((value, round_trips), memory), cpu_account), timeline) =
                result.unwrap_or_else(|panic| resume_unwind(panic));
            self.cpu_account = cpu_account;
            self.memory = memory;
            self.timeline = timeline;
            self.sequential_round_trips = round_trips;
            value
        }
    }
}

/// Runs a future that uses an internal, short-lived session, on a `SessionThread` of its own. It sees the
/// user-defined types of the calling task.
pub async fn drive<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let future = match catalog::user_types::TypeScope::current() {
        Some(scope) => scope.run(future).boxed(),
        None => future.boxed(),
    };
    SessionThread::default().run(future).await
}

/// Moves the calling future to the session's dedicated thread. It stays there at least until the next ReadyForQuery.
/// Fails with 53000 if no thread can be started.
pub async fn enter() -> SqlResult<()> {
    waits::during(WaitEvent::CpuSlot, move_to_thread()).await?;
    if admission::needs_first_slot() {
        next_slice().await;
    }
    Ok(())
}

/// Moves the calling future from the session's dedicated thread back to its async task, if it is not there already.
pub async fn leave() {
    waiter::release_thread();
    yield_now().await;
}

fn move_to_thread() -> impl Future<Output = SqlResult<()>> {
    poll_fn(|context| match OFFER.get() {
        _ if waiter::retain_thread() => Poll::Ready(Ok(())),
        ThreadHandoff::Absent => Poll::Ready(Err(SqlError::internal("a session runs outside of a SessionThread"))),
        ThreadHandoff::Failed => {
            Poll::Ready(Err(SqlError::new(SqlState("53000"), "could not start a thread for the session")))
        }
        ThreadHandoff::Open | ThreadHandoff::Accepted(_) => {
            OFFER.set(ThreadHandoff::Accepted(admission::current_quota()));
            // Wake this future, because some combinators poll only the futures that were woken.
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
}

/// Blocks until the runtime has run another task, or for `max_wait`: its tasks may all wait for a lock of the caller.
/// If the caller occupies the runtime's last free thread, that starts a new one in its place.
pub(crate) fn let_runtime_advance(max_wait: Duration) {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
    {
        let (sender, has_run) = std::sync::mpsc::channel();
        tokio::task::block_in_place(|| {
            runtime.spawn(async move { sender.send(()) });
            _ = has_run.recv_timeout(max_wait);
        });
    }
}

/// Completes when the other tasks that are ready have been polled.
pub async fn yield_now() {
    let mut polled = false;
    poll_fn(|context| {
        if std::mem::replace(&mut polled, true) {
            Poll::Ready(())
        } else {
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::thread::current;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_task_that_occupies_the_only_thread_lets_another_one_run() {
        let (sender, mut receiver) = oneshot::channel();
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(async move {
            let mut inner = tokio::task::JoinSet::new();
            inner.spawn(async { sender.send(()) });
            while receiver.try_recv() != Ok(Some(())) {
                let_runtime_advance(Duration::from_secs(1));
            }
        });
        assert!(tasks.join_next().await.unwrap().is_ok());
    }

    /// Tests that a wake-up of the outer future is not lost while the thread is blocked in an inner `block_on`.
    async fn nested_waits() {
        let (sender, receiver) = oneshot::channel();
        enter().await.unwrap();
        let inner = async {
            sender.send(()).unwrap();
            block_on(async { block_on(yield_now()) }).unwrap().unwrap();
        };
        futures::future::join(receiver, inner).await.0.unwrap();
    }

    #[test]
    fn waits_nest_in_lockstep() {
        futures::executor::block_on(drive(nested_waits()));
    }

    #[tokio::test]
    async fn waits_nest_on_a_runtime() {
        drive(nested_waits()).await;
    }

    #[tokio::test]
    async fn a_session_that_no_longer_needs_its_thread_returns_to_its_task() {
        let task = current().id();
        drive(async move {
            assert_eq!(current().id(), task);
            enter().await.unwrap();
            while is_dedicated() {
                assert_ne!(current().id(), task);
                note_ready_for_query();
                yield_now().await;
            }
            assert_eq!(current().id(), task);
        })
        .await;
    }

    #[tokio::test]
    async fn a_session_can_leave_its_thread_at_once() {
        let task = current().id();
        drive(async move {
            enter().await.unwrap();
            leave().await;
            assert_eq!(current().id(), task);
        })
        .await;
    }

    #[test]
    fn a_dropped_call_ends_its_thread_before_the_drop_returns() {
        let (sender, mut receiver) = oneshot::channel();
        let call = drive(async move {
            enter().await.unwrap();
            sender.send(block_on(std::future::pending::<()>()).is_err()).unwrap();
        });
        assert!(call.now_or_never().is_none());
        assert_eq!(receiver.try_recv(), Ok(Some(true)));
    }
}
