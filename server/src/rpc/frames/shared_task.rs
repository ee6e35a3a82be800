//! A connection's task, whose work any thread can do in its place.
//!
//! Waking a task from outside tokio's workers costs two thread switches, because the woken worker wakes another one. So
//! a session's thread or the store loop polls the connection itself ("inline"). If another thread is polling it, that
//! one polls once more, and nobody waits (flat combining). Wake-ups during a poll are handled in the same way: tokio
//! would take them for a yield, and wake a second worker.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

/// The maximum number of steps that a thread takes in a row. It leaves further work to the tokio task.
const MAX_STEPS: usize = 4;

type Step = Box<dyn FnMut(&mut Context<'_>, bool) -> io::Result<()> + Send>;

/// A function that is called after each wake-up, by one thread at a time. This is also its waker.
#[derive(Default)]
pub struct SharedTask {
    step: Mutex<Option<Step>>,
    failure: Mutex<Option<io::Error>>,
    /// Whether there has been a wake-up since the last step began.
    is_woken: AtomicBool,
    /// Whether a thread is taking steps. It checks `is_woken` after it has cleared this flag.
    is_polled: AtomicBool,
    runtime_task: AtomicWaker,
}

impl Wake for SharedTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        if !self.is_polled.load(SeqCst) {
            self.runtime_task.wake();
        }
    }
}

/// Drops the step function with the tokio task, so that its socket and timers do not outlive the runtime.
struct StepGuard<'a>(&'a SharedTask);

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        *self.0.step.lock() = None;
        // A step that panics leaves the flag set, and a restarted task would never take a step.
        if std::thread::panicking() {
            self.0.is_polled.store(false, SeqCst);
        }
    }
}

impl SharedTask {
    /// Calls `step` now and after each wake-up until it fails, and returns its error. The second argument of `step`
    /// says whether it runs inline.
    pub async fn run(
        self: &Arc<Self>,
        step: impl FnMut(&mut Context<'_>, bool) -> io::Result<()> + Send + 'static,
    ) -> io::Error {
        *self.step.lock() = Some(Box::new(step));
        let _guard = StepGuard(self);
        self.is_woken.store(true, SeqCst);

        std::future::poll_fn(|context| {
            self.runtime_task.register(context.waker());
            self.take_steps(false);
            self.failure.lock().take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Takes a step on the calling thread, or makes the thread that is taking one take another. Does nothing unless
    /// [`SharedTask::run`] is in progress.
    pub fn poll_inline(self: &Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        self.take_steps(true);
    }

    fn take_steps(self: &Arc<Self>, is_inline: bool) {
        if self.is_polled.swap(true, SeqCst) {
            return;
        }

        let waker = Waker::from(self.clone());
        let mut slot = self.step.lock();
        for _ in (0..MAX_STEPS).take_while(|_| self.is_woken.swap(false, SeqCst)) {
            let Some(step) = slot.as_mut() else { break };
            if let Err(error) = step(&mut Context::from_waker(&waker), is_inline) {
                *slot = None;
                *self.failure.lock() = Some(error);
                self.runtime_task.wake();
            }
        }
        drop(slot);

        self.is_polled.store(false, SeqCst);
        if self.is_woken.load(SeqCst) {
            self.runtime_task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_task_runs_again_after_a_step_has_panicked() {
        let task = Arc::<SharedTask>::default();
        let faulty_run = AssertUnwindSafe(task.run(|_, _| panic!("a fault"))).catch_unwind();
        assert!(faulty_run.now_or_never().expect("the step is taken").is_err());

        let next_run = task.run(|_, _| Err(io::Error::other("closed")));
        assert_eq!(next_run.now_or_never().expect("the step is taken").to_string(), "closed");
    }
}
