//! The handle by which a session's task controls its thread.

use std::{
    future::poll_fn,
    sync::{Arc, atomic::Ordering::SeqCst},
    task::Poll,
    thread::{Builder, JoinHandle},
};

use pg::stack::THREAD_STACK_BYTES;
use tokio::runtime::Handle;

use super::{
    admission::{self, CpuSlot},
    waiter::{Job, JobState, ThreadChannel},
};

/// The handle of a session's dedicated thread. Dropping it ends the thread.
pub(super) struct Worker {
    waiter: Arc<ThreadChannel>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    /// Starts a dedicated thread for a session. Returns `None` if the OS cannot start a thread.
    pub fn start(slot: Option<CpuSlot>, is_lockstep: bool, predecessors: u32) -> Option<Self> {
        let runtime = Handle::try_current().ok();
        let is_lockstep = is_lockstep || runtime.is_none();
        let waiter = Arc::new(ThreadChannel { is_lockstep, predecessors, ..ThreadChannel::default() });

        let shared = Arc::clone(&waiter);
        let subscriber = tracing::dispatcher::get_default(Clone::clone);
        let thread = Builder::new().name("session".to_owned()).stack_size(THREAD_STACK_BYTES).spawn(move || {
            let _runtime = runtime.as_ref().map(Handle::enter);
            if let Some(slot) = slot {
                admission::assign_slot(slot);
            }
            kv::resource_group::on_dedicated_thread(|| {
                tracing::dispatcher::with_default(&subscriber, || shared.serve())
            });
            admission::end_slice();
        });

        let thread = thread.inspect_err(|error| tracing::warn!(%error, "a session's thread could not be started"));
        Some(Worker { waiter, thread: Some(thread.ok()?) })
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
