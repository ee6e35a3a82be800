//! Bounds the sessions' threads that compute at the same time.
//!
//! The kernel shares the cores evenly among threads. Hundreds of busy sessions would leave too little to the threads of Raft and of
//! the catalog lease. So a thread that has not waited for some milliseconds needs a slot, which it gives up when it waits again.
//! Short statements never ask for one. In the simulator no time passes while a thread runs.

use std::{cell::RefCell, sync::LazyLock, time::Duration};

use kv::{Clock, Instant};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Some holders wait for the disk or for a mutex, so the slots are more than the cores.
const SLOTS_PER_CORE: usize = 2;
/// How long a thread runs without a slot.
const GRACE: Duration = Duration::from_millis(3);
/// How long a thread keeps its slot while others wait.
const SLICE: Duration = Duration::from_millis(20);
/// After so long in the queue a thread gets another [`GRACE`]. So holders that cannot be interrupted stop nobody.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// A holder of a slot reads the clock at one of so many checks.
const CHECKS_PER_READING: u32 = 16;

static SLOTS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(SLOTS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from)));

/// A thread's right to run.
struct TimeSlice {
    end: Instant,
    slot: Option<SemaphorePermit<'static>>,
    checks: u32,
}

thread_local! {
    /// `None` from a wait until the next check.
    static CURRENT: RefCell<Option<TimeSlice>> = const { RefCell::new(None) };
}

/// Whether the thread has to wait for [`next_slice`] before it computes on.
pub(crate) fn is_slice_over(clock: &dyn Clock) -> bool {
    CURRENT.with_borrow_mut(|current| {
        let slice = current.get_or_insert_with(|| TimeSlice { end: clock.now() + GRACE, slot: None, checks: 0 });
        slice.checks = slice.checks.wrapping_add(1);
        (slice.slot.is_none() || slice.checks.is_multiple_of(CHECKS_PER_READING)) && clock.now() >= slice.end
    })
}

/// Goes to the end of the queue for a slot.
pub(crate) async fn next_slice(clock: &dyn Clock) {
    end_slice();
    tokio::select! {
        biased;
        slot = SLOTS.acquire() => CURRENT.set(Some(TimeSlice { end: clock.now() + SLICE, slot: slot.ok(), checks: 0 })),
        () = clock.sleep(MAX_WAIT) => {}
    }
}

/// The thread is about to wait.
pub fn end_slice() {
    CURRENT.set(None);
}
