//! Runs the tasks of one HTTP/2 connection on the thread that has just given them work ("inline").
//!
//! Waking a task from outside tokio's workers costs two thread switches, because the woken worker wakes another one. So
//! the store's Raft loop polls the connection's tasks itself, until they have written to the socket. That write never
//! blocks. For all other events (responses, timers, a socket that is writable again), an ordinary tokio task polls the
//! connection's tasks.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered, task::AtomicWaker};
use parking_lot::Mutex;
use tokio::runtime::Handle;

type Task = BoxFuture<'static, ()>;

/// The maximum number of polling rounds in one call of `InlineTasks::poll`. Sending a message needs two rounds: one for
/// the request body's task, then one for the HTTP/2 connection's task.
const ROUNDS: usize = 4;

/// The waker that all tasks of the connection share.
#[derive(Default)]
struct ConnectionWaker {
    /// Whether the tasks have been woken since their last poll. The flag is cleared only while holding the tasks'
    /// mutex, right before the next poll.
    is_woken: AtomicBool,
    /// Whether a thread is inside `InlineTasks::inline`, where it polls the tasks itself. Meanwhile the waker need not
    /// notify tokio, because that thread checks `is_woken` again before it leaves.
    is_inline: AtomicBool,
    runtime_task: AtomicWaker,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        if !self.is_inline.load(SeqCst) {
            self.runtime_task.wake();
        }
    }
}

/// A set of async tasks that a thread can poll directly after waking them, which saves a thread switch. At all other
/// times, an ordinary tokio task polls them.
pub struct InlineTasks {
    running: Mutex<FuturesUnordered<Task>>,
    new_tasks: Arc<Mutex<Vec<Task>>>,
    waker: Arc<ConnectionWaker>,
    runtime: Handle,
}

/// A hyper executor that spawns tasks into an [`InlineTasks`]. It holds the task list by a weak reference, because the
/// tasks hold the executor, and a strong one would form a cycle.
#[derive(Clone)]
pub struct Executor(Weak<Mutex<Vec<Task>>>, Arc<ConnectionWaker>);

impl hyper::rt::Executor<Task> for Executor {
    fn execute(&self, task: Task) {
        if let Some(added) = self.0.upgrade() {
            added.lock().push(task);
            self.1.wake_by_ref();
        }
    }
}

impl InlineTasks {
    /// Creates an empty set of tasks. The tasks will use the sockets and timers of `runtime`.
    pub fn new(runtime: Handle) -> Self {
        InlineTasks { running: Mutex::default(), new_tasks: Arc::default(), waker: Arc::default(), runtime }
    }

    /// Returns the executor to give to the HTTP/2 connection.
    pub fn executor(&self) -> Executor {
        Executor(Arc::downgrade(&self.new_tasks), self.waker.clone())
    }

    /// Polls the tasks whenever no other thread does. Never completes.
    pub async fn run(&self) {
        std::future::poll_fn(|context| {
            self.waker.runtime_task.register(context.waker());
            self.poll();
            Poll::Pending
        })
        .await
    }

    /// Calls `give_work`, and then polls the tasks that it has woken directly on the calling thread.
    pub fn inline<T>(&self, give_work: impl FnOnce() -> T) -> T {
        let _runtime = self.runtime.enter();
        self.waker.is_inline.store(true, SeqCst);
        let work = give_work();
        self.poll();
        self.waker.is_inline.store(false, SeqCst);
        self.forward_wakeup();
        work
    }

    fn poll(&self) {
        let Some(mut running) = self.running.try_lock() else { return };
        let waker = Waker::from(self.waker.clone());
        for _ in (0..ROUNDS).take_while(|_| self.waker.is_woken.swap(false, SeqCst)) {
            running.extend(std::mem::take(&mut *self.new_tasks.lock()));
            while let Poll::Ready(Some(())) = running.poll_next_unpin(&mut Context::from_waker(&waker)) {}
        }
        drop(running);
        self.forward_wakeup();
    }

    /// If a wake-up is still pending, passes it on to the tokio task in `run`, which then polls the tasks.
    fn forward_wakeup(&self) {
        if self.waker.is_woken.load(SeqCst) {
            self.waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn work_is_done_on_the_giving_thread_and_no_wake_up_is_lost() {
        let tasks = Arc::new(InlineTasks::new(Handle::current()));
        let ((give, mut work_queue), (report, mut reports)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        tasks.executor().execute(Box::pin(async move {
            while let Some(()) = work_queue.recv().await {
                report.send(std::thread::current().id()).unwrap();
            }
        }));
        tasks.inline(|| give.send(()).unwrap());
        assert_eq!(reports.try_recv(), Ok(std::thread::current().id()));

        let (polled, other) = (tasks.clone(), give.clone());
        Handle::current().spawn(async move { polled.run().await });
        let outside = std::thread::spawn(move || (0..10_000).for_each(|_| other.send(()).unwrap()));
        (0..10_000).for_each(|_| tasks.inline(|| give.send(()).unwrap()));
        outside.join().unwrap();
        for _ in 0..20_000 {
            tokio::time::timeout(std::time::Duration::from_secs(30), reports.recv()).await.unwrap();
        }
    }
}
