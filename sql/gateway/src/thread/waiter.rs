//! The main loop of a session's dedicated thread, and the blocking waits with which it awaits futures.

use std::{
    cell::{Cell, OnceCell},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use catalog::error::{SqlError, SqlResult};
use futures::{future::BoxFuture, task::AtomicWaker};
use memory::{MemoryPressure, thread_bytes};
use parking_lot::{Condvar, Mutex};

use super::admission::{CpuSlot, assign_slot, end_slice, is_crowded, reset_usage};

/// A session's dedicated thread ends after this many ReadyForQuery messages in a row without being needed. By then, the
/// savings of running on the async task outweigh the cost of starting a thread again.
const MAX_UNUSED_ROUNDS: u32 = 16;
/// Replaces `MAX_UNUSED_ROUNDS` for a thread that has cached compiled user functions. Such a thread is kept longer,
/// because a new one would have to compile them again.
const MAX_UNUSED_ROUNDS_WITH_FUNCTIONS: u32 = 1000;
/// The count of unused rounds of a thread that its session leaves to others.
const LEFT_TO_OTHERS: u32 = u32::MAX;
/// The initial idle timeout of a session's dedicated thread. Ending an idle thread frees its stack and allocator
/// caches, about 100 KiB.
const FIRST_IDLE_TIMEOUT: Duration = Duration::from_millis(20);
/// Each time a session needs a new thread, its idle timeout doubles, at most this many times.
const MAX_DOUBLINGS: u32 = 6;
/// The idle time after which a session's thread ends if it has cached compiled user functions, unless memory is short.
const IDLE_TIMEOUT_WITH_FUNCTIONS: Duration = Duration::from_secs(60);

/// If a session's thread has grown by this many bytes, its cache of compiled user functions is cleared. That cache has
/// no size limit in bytes, and one entry may take megabytes.
const MAX_GROWTH_BYTES: i64 = 32 << 20;

/// A future for the session's thread. It sends its output through a channel.
pub(super) type Job = BoxFuture<'static, ()>;

thread_local! {
    /// The thread's `ThreadChannel` and waker. Set only on a session's thread.
    static CURRENT: OnceCell<(Arc<ThreadChannel>, Waker)> = const { OnceCell::new() };
    /// The number of ReadyForQuery messages since a statement last asked for this thread, for example for the executor.
    static UNUSED_ROUNDS: Cell<u32> = const { Cell::new(0) };
    /// The baseline for measuring the thread's memory growth, in bytes: its lowest memory use between statements since
    /// its cache of compiled functions was last cleared.
    static LEAST_BYTES: Cell<i64> = const { Cell::new(0) };
    /// See [`keep_private`].
    static IS_PRIVATE: Cell<bool> = const { Cell::new(false) };
    /// See [`pin_session`].
    static IS_PINNED: Cell<bool> = const { Cell::new(false) };
}

/// The state of a future that a session's async task has handed to its thread.
#[derive(Default)]
pub(super) enum JobState {
    #[default]
    Idle,
    Submitted(Job),
    Running,
    /// The thread is paused until the async task is polled again. Only in the deterministic (lockstep) mode.
    Suspended,
    /// The thread has stopped polling the future. Holds the future if it is unfinished, for the async task to continue.
    Ended(Option<Job>),
}

/// The state shared by a session's async task and its dedicated thread. It is also the waker of the futures that the
/// thread polls.
#[derive(Default)]
pub(super) struct ThreadChannel {
    /// Whether the session's async task blocks while its thread runs. This makes simulator runs deterministic.
    pub is_lockstep: bool,
    /// How many threads the session has had before this one.
    pub predecessors: AtomicU32,
    /// The CPU slot with which the next job begins.
    pub first_slot: Mutex<Option<CpuSlot>>,
    /// Whether the last job has left the thread to other sessions.
    pub is_reusable: AtomicBool,
    pub stage: Mutex<JobState>,
    pub changed: Condvar,
    pub task: AtomicWaker,
    /// Whether the session's async task has been dropped, so that the thread must stop.
    pub is_abandoned: AtomicBool,
    /// The number of wake-ups so far. With a plain flag, a nested `block_on` could consume a wake-up meant for its
    /// caller.
    pub wakeups: AtomicU64,
}

impl Wake for ThreadChannel {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.wakeups.fetch_add(1, SeqCst);
        if self.is_lockstep { self.task.wake() } else { self.notify() }
    }
}

impl ThreadChannel {
    /// Wakes the session's thread, so that it rechecks `is_abandoned` and `wakeups`.
    pub fn notify(&self) {
        // Prevent a lost wake-up: the session's thread holds this mutex from checking its condition until it waits.
        drop(self.stage.lock());
        self.changed.notify_all();
    }

    /// The main loop of a session's thread: polls the futures handed to it, until the session's async task is dropped.
    pub fn serve(self: &Arc<Self>) {
        CURRENT.with(|current| {
            let (_, waker) = current.get_or_init(|| (Arc::clone(self), Waker::from(Arc::clone(self))));
            while let Some(job) = self.next_job() {
                let first_slot = self.first_slot.lock().take();
                if let Some(slot) = first_slot {
                    assign_slot(slot);
                }

                let unfinished = self.run_job(job, waker).filter(|_| !self.is_abandoned.load(SeqCst));
                end_slice();
                self.is_reusable.store(unfinished.is_some() && try_forget_session(), SeqCst);
                *self.stage.lock() = JobState::Ended(unfinished);
                if self.is_lockstep { self.notify() } else { self.task.wake() }
            }
        });
    }

    fn next_job(&self) -> Option<Job> {
        let mut stage = self.stage.lock();
        self.changed.wait_while(&mut stage, |stage| {
            !matches!(stage, JobState::Submitted(_)) && !self.is_abandoned.load(SeqCst)
        });
        if let JobState::Submitted(job) = std::mem::replace(&mut *stage, JobState::Running) { Some(job) } else { None }
    }

    /// Polls a session's future on this thread, and returns `None` once it completes. Returns the unfinished future if
    /// the thread has been idle or unneeded for too long, so that the async task can continue it.
    fn run_job(&self, mut job: Job, waker: &Waker) -> Option<Job> {
        while !self.is_abandoned.load(SeqCst) {
            let wakeups = self.wakeups.load(SeqCst);
            if job.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                return None;
            }

            if !is_thread_needed() || !self.await_wakeup(wakeups) {
                break;
            }
        }
        Some(job)
    }

    /// Blocks until the wake-up count differs from `wakeups`. Returns `false` if the thread has been idle for too long.
    fn await_wakeup(&self, wakeups: u64) -> bool {
        let idle_timeout = FIRST_IDLE_TIMEOUT * (1 << self.predecessors.load(SeqCst).min(MAX_DOUBLINGS));
        if self.park(wakeups, (UNUSED_ROUNDS.get() > 0).then_some(idle_timeout)) {
            return true;
        }

        // No group is charged for a thread's stack and allocator caches, and hundreds of them would fill a small node.
        let is_memory_short = || memory::meter().is_some_and(|meter| meter.pressure(0).0 == MemoryPressure::Critical);
        pg::user_function_calls() > 0 && !is_memory_short() && self.park(wakeups, Some(IDLE_TIMEOUT_WITH_FUNCTIONS))
    }

    /// Blocks until the wake-up count differs from `wakeups`. Returns `false` on a timeout.
    fn park(&self, wakeups: u64, timeout: Option<Duration>) -> bool {
        end_slice();
        release_unused_stack();

        let is_woken = || self.wakeups.load(SeqCst) != wakeups;
        if self.is_lockstep && is_woken() {
            self.task.wake();
        }

        let mut stage = self.stage.lock();
        if self.is_lockstep {
            *stage = JobState::Suspended;
            self.changed.notify_all();
        }

        let waits = |stage: &mut JobState| {
            !self.is_abandoned.load(SeqCst)
                && if self.is_lockstep { matches!(stage, JobState::Suspended) } else { !is_woken() }
        };
        if let Some(timeout) = timeout.filter(|_| !self.is_lockstep) {
            return !self.changed.wait_while_for(&mut stage, waits, timeout).timed_out();
        }
        self.changed.wait_while(&mut stage, waits);
        true
    }
}

/// Polls a future to its end, and parks the session's thread while it is pending. Fails with 57P01 once the session's
/// task is gone.
pub fn block_on<T>(future: impl Future<Output = T>) -> SqlResult<T> {
    let mut future = pin!(future);
    CURRENT.with(|current| {
        let (waiter, waker) =
            current.get().ok_or_else(|| SqlError::internal("a wait outside of the session's thread"))?;

        while !waiter.is_abandoned.load(SeqCst) {
            let wakeups = waiter.wakeups.load(SeqCst);
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker)) {
                return Ok(output);
            }
            kv::waits::while_parked(|| waiter.park(wakeups, None));
        }
        Err(SqlError::terminated())
    })
}

/// Returns whether the caller runs on a session's dedicated thread whose async task has been dropped.
pub fn is_abandoned() -> bool {
    CURRENT.with(|current| current.get().is_some_and(|(waiter, _)| waiter.is_abandoned.load(SeqCst)))
}

/// Returns whether the caller may block, because it runs on its session's dedicated thread. Returns `false` on a thread
/// that is about to end because no recent statement has needed it.
pub fn is_dedicated() -> bool {
    CURRENT.with(|current| current.get().is_some()) && is_thread_needed()
}

fn is_thread_needed() -> bool {
    let unused = UNUSED_ROUNDS.get();
    unused < MAX_UNUSED_ROUNDS || (unused < MAX_UNUSED_ROUNDS_WITH_FUNCTIONS && pg::user_function_calls() > 0)
}

/// Keeps the session on its thread until the next ReadyForQuery. Returns `false` if the caller is not on that thread.
pub(super) fn retain_thread() -> bool {
    UNUSED_ROUNDS.set(0);
    is_dedicated()
}

/// Lets the session return to its async task when it next waits.
pub(super) fn release_thread() {
    UNUSED_ROUNDS.set(MAX_UNUSED_ROUNDS_WITH_FUNCTIONS);
}

/// Notes that the calling thread keeps objects of its session in a thread-local variable, so that no other session ever
/// gets it. A call of a user's function has the same effect.
pub fn keep_private() {
    IS_PRIVATE.set(true);
}

/// Keeps the session on the calling thread for as long as it lives, also while it is idle. That is for state in a
/// thread-local variable which, unlike a cache, cannot be built again.
pub fn pin_session() {
    keep_private();
    IS_PINNED.set(true);
}

fn is_private() -> bool {
    IS_PRIVATE.get() || pg::user_function_calls() > 0
}

/// Prepares the calling thread for another session, if its own has left it to others. Returns whether it has.
fn try_forget_session() -> bool {
    if UNUSED_ROUNDS.get() != LEFT_TO_OTHERS || is_private() {
        return false;
    }

    UNUSED_ROUNDS.set(0);
    // A function may have been analysed without a call.
    pg::clear_function_cache();
    kv::resource_group::end_dedicated_work();
    release_unused_stack();
    true
}

/// Called before a wait that may last for as long as clients like, because no allocator counts a stack.
fn release_unused_stack() {
    if let Some(meter) = memory::meter() {
        meter.release_unused_stack();
    }
}

/// Records a ReadyForQuery: no statement runs, so the session may leave its thread.
pub fn note_ready_for_query() {
    reset_usage();
    if is_dedicated() {
        let is_bloated = thread_bytes() - LEAST_BYTES.get() > MAX_GROWTH_BYTES;
        if is_bloated {
            pg::clear_function_cache();
        }
        LEAST_BYTES.set(if is_bloated { thread_bytes() } else { thread_bytes().min(LEAST_BYTES.get()) });
    }

    if IS_PINNED.get() {
        return;
    }
    let is_wanted_by_others = is_crowded() && !is_private();
    UNUSED_ROUNDS.set(if is_wanted_by_others { LEFT_TO_OTHERS } else { UNUSED_ROUNDS.get().saturating_add(1) });
}
