//! The handle by which a session's task controls its thread.

use std::{
    future::poll_fn,
    sync::{Arc, atomic::Ordering::SeqCst},
    task::Poll,
    thread::{Builder, JoinHandle},
};

use pg::stack::THREAD_STACK_BYTES;
use tokio::runtime::{self, Handle};

use super::{
    admission::{self, CpuSlot},
    pool::TakenThread,
    waiter::{Job, JobState, ThreadChannel},
};

/// The handle of a session's dedicated thread. Dropping it ends the thread.
pub(super) struct Worker {
    waiter: Arc<ThreadChannel>,
    thread: Option<JoinHandle<()>>,
    runtime_id: Option<runtime::Id>,
    pub taken: Option<TakenThread>,
}

impl Worker {
    /// Starts a thread for sessions. Returns `None` if the OS cannot start a thread.
    pub fn start(is_lockstep: bool) -> Option<Self> {
        let runtime = Handle::try_current().ok();
        let runtime_id = runtime.as_ref().map(Handle::id);
        let is_lockstep = is_lockstep || runtime.is_none();
        let waiter = Arc::new(ThreadChannel { is_lockstep, ..ThreadChannel::default() });

        let shared = Arc::clone(&waiter);
        let subscriber = tracing::dispatcher::get_default(Clone::clone);
        let thread = Builder::new().name("session".to_owned()).stack_size(THREAD_STACK_BYTES).spawn(move || {
            let _runtime = runtime.as_ref().map(Handle::enter);
            kv::resource_group::on_dedicated_thread(|| {
                tracing::dispatcher::with_default(&subscriber, || shared.serve())
            });
            admission::end_slice();
        });

        let thread = thread.inspect_err(|error| tracing::warn!(%error, "a session's thread could not be started"));
        Some(Worker { waiter, thread: Some(thread.ok()?), runtime_id, taken: None })
    }

    /// Gives the idle thread to a session that has had `predecessors` threads. Its next job begins with `slot`.
    pub fn assign(&self, slot: Option<CpuSlot>, predecessors: u32) {
        *self.waiter.first_slot.lock() = slot;
        self.waiter.predecessors.store(predecessors, SeqCst);
    }

    /// Returns whether the thread's timers and tasks belong to the caller's runtime.
    pub fn is_of_current_runtime(&self) -> bool {
        self.runtime_id == Handle::try_current().ok().map(|runtime| runtime.id())
    }

    /// Returns whether the last job has left the thread to other sessions.
    pub fn is_reusable(&self) -> bool {
        self.waiter.is_reusable.load(SeqCst)
    }

    /// Runs the future `job` on the dedicated thread. Returns the unfinished future if it stops needing the thread, and
    /// `None` once it has completed.
    pub async fn run(&self, job: Job) -> Option<Job> {
        let waiter = &self.waiter;
        let mut job = Some(job);
        poll_fn(|context| {
            waiter.task.register(context.waker());

            let mut stage = waiter.stage.lock();
            let resumed = matches!(*stage, JobState::Suspended).then_some(JobState::Running);
            if let Some(next) = job.take().map(JobState::Submitted).or(resumed) {
                *stage = next;
                waiter.changed.notify_all();
            }

            if waiter.is_lockstep {
                waiter
                    .changed
                    .wait_while(&mut stage, |stage| matches!(stage, JobState::Submitted(_) | JobState::Running));
            }
            if let JobState::Ended(job) = &mut *stage { Poll::Ready(job.take()) } else { Poll::Pending }
        })
        .await
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.waiter.is_abandoned.store(true, SeqCst);
        self.waiter.notify();
        // In deterministic mode, join the thread, so that a crashed node's thread cannot act later in a simulation.
        if let Some(thread) = self.thread.take().filter(|_| self.waiter.is_lockstep) {
            drop(thread.join());
        }
    }
}
