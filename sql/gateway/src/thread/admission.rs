//! CPU admission control: limits how many session threads compute at once. `run_queue.rs` has the scheduling policy.
//!
//! The kernel shares the cores evenly among threads, so hundreds of busy sessions would starve the threads that run
//! Raft and renew the catalog lease. A session's thread therefore computes only while it holds one of a limited number
//! of CPU slots, and releases its slot whenever it waits. The KV layer never waits for a slot.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::channel::oneshot;
use kv::{
    Clock, Instant, resource_group,
    waits::{self, WaitEvent},
};
use parking_lot::Mutex;

use super::{
    pool::ThreadPool,
    run_queue::{GroupQuota, MAX_HOLD, Priority, RunQueue, SLICE, SchedTimes},
};

/// How often a thread that waits for a CPU slot wakes up to reclaim slots that others have held for too long.
const STALL_CHECK: Duration = MAX_HOLD.saturating_mul(2);
/// To see whether its time slice is over, a thread reads the clock only once per this many interrupt checks.
const CHECKS_PER_READING: u32 = 8;

/// Whether a short statement has finished since the last time slice of any long-running statement ended. Lookups and
/// writes by key count as short statements, although they take no CPU slot.
static SAW_SHORT: AtomicBool = AtomicBool::new(false);

/// The operating system services that admission control needs. Each function applies to the calling thread.
#[derive(Clone, Copy)]
pub struct ThreadControl {
    /// The CPU time that the thread has used.
    pub cpu_time: fn() -> Duration,
    /// The time that the thread has waited for a CPU core; zero if the OS does not report it.
    pub run_delay: fn() -> Duration,
    /// Tells the OS scheduler that the thread now runs short statements, which mostly wait.
    pub runs_short: fn(),
    /// Tells the OS scheduler that the thread now runs a long computation.
    pub runs_long: fn(),
}

/// The CPU admission control of a process: limits how many session threads compute at once, and queues the others.
pub struct Admission {
    clock: Arc<dyn Clock>,
    threads: ThreadControl,
    queue: Mutex<RunQueue<oneshot::Sender<CpuSlot>>>,
    pub(super) pool: ThreadPool,
}

/// A CPU slot: a session thread's permission to compute, until it is dropped.
pub(super) struct CpuSlot {
    admission: &'static Admission,
    number: u64,
}

impl Admission {
    /// Creates admission control for all cores that the process may use.
    pub fn new(clock: Arc<dyn Clock>, threads: ThreadControl) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Admission { clock, threads, queue: Mutex::new(RunQueue::new(cores)), pool: ThreadPool::for_cores(cores) }
    }

    /// Waits for a CPU slot, which permits the thread to compute.
    pub(super) async fn acquire(&'static self, quota: GroupQuota, priority: Priority) -> CpuSlot {
        let now = self.clock.now();
        let mut granted = {
            let mut queue = self.queue.lock();
            if let Some(number) = queue.try_acquire(quota, priority, now) {
                return CpuSlot { admission: self, number };
            }
            let (sender, granted) = oneshot::channel();
            queue.push(quota, priority, sender, now);
            granted
        };

        let _wait = waits::begin(WaitEvent::CpuSlot);
        let slot = loop {
            self.dispatch(None);
            tokio::select! {
                biased;
                slot = &mut granted => break slot.expect("the queue keeps a waiter until its turn"),
                () = self.clock.sleep(STALL_CHECK) => {}
            }
        };
        resource_group::with_current(|account| account.add_wait(self.clock.now().since(now)));
        slot
    }

    /// Releases the CPU slot `freed`, if given, and then grants all free slots to waiting threads.
    fn dispatch(&'static self, mut freed: Option<u64>) {
        loop {
            let now = self.clock.now();
            let mut queue = self.queue.lock();
            if let Some(number) = freed.take() {
                queue.release(number, now);
            }
            let Some((waiter, number)) = queue.pop(now) else { return };
            drop(queue);

            if waiter.is_canceled() {
                freed = Some(number)
            } else {
                drop(waiter.send(CpuSlot { admission: self, number }))
            }
        }
    }
}

impl Drop for CpuSlot {
    fn drop(&mut self) {
        self.admission.dispatch(Some(self.number));
    }
}

/// The CPU usage of a thread's running statement.
struct CpuUsage {
    admission: &'static Admission,
    /// The CPU slot that the thread holds, and when it was granted.
    slot: Option<(CpuSlot, Instant)>,
    /// How much of the current time slice was used before the thread last waited.
    slice_time_used: Duration,
    /// The thread's CPU time when the statement's first time slice ended. Later slices are counted in CPU time from
    /// here, so that a thread is not charged for waiting for a core.
    cpu_time: Option<Duration>,
    /// The number of time slices that the statement has used beyond its first. Above 0, the statement is long-running.
    extra_slices: u8,
    checks: u32,
    /// The thread's total CPU time and time spent waiting for a core, as of the end of its last time slice. Only
    /// tracked for a long-running statement.
    last_slice_times: Option<SchedTimes>,
    /// A pause to take after the thread gets its next CPU slot, which throttles a long statement.
    throttle_pause: Duration,
}

impl CpuUsage {
    fn for_short_statement(admission: &'static Admission) -> Self {
        (admission.threads.runs_short)();
        CpuUsage {
            admission,
            slot: None,
            slice_time_used: Duration::ZERO,
            cpu_time: None,
            extra_slices: 0,
            checks: 0,
            last_slice_times: None,
            throttle_pause: Duration::ZERO,
        }
    }

    /// Returns the priority with which the thread requests its next CPU slot.
    fn next_priority(&mut self) -> Priority {
        let was_long = self.extra_slices > 0;
        if self.slice_time_used < SLICE {
            return if was_long {
                Priority::ResumeLong
            } else if self.slice_time_used.is_zero() {
                Priority::Start
            } else {
                Priority::Resume
            };
        }
        self.slice_time_used = Duration::ZERO;

        let now = (self.admission.threads.cpu_time)();
        let used = now - *self.cpu_time.get_or_insert(now) + SLICE / 2;
        self.extra_slices = u8::try_from(used.as_micros() / SLICE.as_micros()).unwrap_or(u8::MAX);
        if self.extra_slices > 0 && !was_long {
            (self.admission.threads.runs_long)();
        }
        if self.extra_slices == 0 {
            return Priority::Start;
        }

        let total = SchedTimes { ran: now, waited: (self.admission.threads.run_delay)() };
        if let Some(before) = self.last_slice_times.replace(total) {
            let times = SchedTimes { ran: total.ran - before.ran, waited: total.waited.saturating_sub(before.waited) };
            let saw_short = SAW_SHORT.swap(false, Relaxed);
            let now = self.admission.clock.now();
            self.throttle_pause = self.admission.queue.lock().end_long_slice(times, saw_short, now);
        }
        Priority::Expired(self.extra_slices)
    }
}

thread_local! {
    /// The CPU usage of this thread's statement. `None` without admission control, as in the simulator.
    static USAGE: RefCell<Option<CpuUsage>> = const { RefCell::new(None) };
}

fn with_usage<T>(change: impl FnOnce(&mut CpuUsage) -> T) -> Option<T> {
    USAGE.with_borrow_mut(|usage| usage.as_mut().map(change))
}

/// Gives a CPU slot to the calling thread, which is under admission control from then on.
pub(super) fn assign_slot(slot: CpuSlot) {
    let admission = slot.admission;
    USAGE.with_borrow_mut(|usage| {
        let usage = usage.get_or_insert_with(|| CpuUsage::for_short_statement(admission));
        usage.slot = Some((slot, admission.clock.now()));
    });
}

/// Returns whether the thread's CPU time slice is over, so that it must await [`next_slice`] before it continues.
pub(crate) fn is_slice_over() -> bool {
    let is_over = with_usage(|usage| {
        let Some((_, since)) = &usage.slot else { return true };
        usage.checks = usage.checks.wrapping_add(1);
        usage.checks.is_multiple_of(CHECKS_PER_READING)
            && usage.slice_time_used + usage.admission.clock.now().since(*since) >= SLICE
    });
    is_over == Some(true)
}

/// Gives up the thread's CPU slot, and waits for the next one.
pub(crate) async fn next_slice() {
    end_slice();
    let next = with_usage(|usage| (usage.admission, usage.next_priority(), std::mem::take(&mut usage.throttle_pause)));
    if let Some((admission, priority, pause)) = next {
        let slot = admission.acquire(current_quota(), priority).await;
        if !pause.is_zero() {
            waits::during(WaitEvent::CpuSlot, admission.clock.sleep(pause)).await;
        }
        assign_slot(slot);
    }
}

/// Returns the quota of the calling task's resource group.
pub(super) fn current_quota() -> GroupQuota {
    resource_group::with_current(|account| GroupQuota { share: account.share(), max_long: account.max_threads() })
        .unwrap_or_default()
}

/// Returns whether the calling thread's node has so many busy sessions that they should share threads.
pub(super) fn is_crowded() -> bool {
    with_usage(|usage| usage.admission.pool.is_crowded()) == Some(true)
}

/// Returns whether the thread has yet to get its first CPU slot since the session last sent ReadyForQuery.
pub(super) fn needs_first_slot() -> bool {
    with_usage(|usage| usage.slot.is_none() && usage.slice_time_used.is_zero()) == Some(true)
}

/// Releases the thread's CPU slot. Call it before the thread blocks.
pub fn end_slice() {
    resource_group::charge_dedicated_thread();
    with_usage(|usage| {
        if let Some((_slot, since)) = usage.slot.take() {
            usage.slice_time_used += usage.admission.clock.now().since(since);
        }
    });
}

/// Resets the thread's CPU usage, so that its next statement starts with the priority of a short-running one.
pub(super) fn reset_usage() {
    // Load before storing, to avoid needless writes to a shared cache line.
    if !SAW_SHORT.load(Relaxed) && with_usage(|usage| usage.extra_slices).is_none_or(|slices| slices == 0) {
        SAW_SHORT.store(true, Relaxed);
    }
    with_usage(|usage| match usage.extra_slices {
        0 => (usage.slot, usage.slice_time_used, usage.cpu_time, usage.checks) = (None, Duration::ZERO, None, 0),
        _ => *usage = CpuUsage::for_short_statement(usage.admission),
    });
}
