//! Hints to the kernel's scheduler: short time slices for threads that mostly wait, a lower priority for bulk work.
//!
//! When all cores are busy, Linux lets a CPU-bound thread finish its time slice (about 4 ms) before it runs a thread
//! that just woke up. A thread that asks for a short slice is scheduled at once instead (Linux 6.12 and later, no
//! privilege needed). That suits the store loop, which mostly sleeps.
//!
//! Measured on two busy cores, a small write plus fdatasync takes 0.15 ms instead of 4.0 ms.

/// The time slice of threads that mostly wait, in ns: the minimum that the kernel accepts.
pub(super) const SHORT_TIME_SLICE_NS: u64 = 100_000;
/// The value that selects the kernel's default time slice.
pub(super) const DEFAULT_TIME_SLICE_NS: u64 = 0;
/// What is added to the nice value of a thread for bulk work. It leaves the thread a third of an ordinary one's share.
/// With much less, it could be preempted for long while it holds a lock that short requests need.
const BULK_THREAD_NICE_INCREMENT: i32 = 5;

/// Sets the time slice of the calling thread. An older kernel refuses or ignores it: then nothing changes.
pub(super) fn set_time_slice(slice_ns: u64) {
    set_scheduler_attributes(slice_ns, 0);
}

/// Lowers the priority of the calling thread for good, and gives it the default time slice. Threads that it starts
/// inherit both. Call it once, on a thread that applies, flushes or computes for large statements.
pub fn become_bulk_thread() {
    set_scheduler_attributes(DEFAULT_TIME_SLICE_NS, BULK_THREAD_NICE_INCREMENT);
}

/// Runs `work` on a new bulk thread, and waits for it. Does nothing if no thread can be started.
pub(crate) fn try_run_at_low_priority(work: fn()) {
    let thread = std::thread::Builder::new().spawn(move || {
        become_bulk_thread();
        work();
    });
    // Ignore a panic: the thread has already printed it.
    let _ = thread.map(std::thread::JoinHandle::join);
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn set_scheduler_attributes(slice_ns: u64, added_niceness: i32) {
    use tracing::debug;

    /// `struct sched_attr` of the kernel, its first version.
    #[repr(C)]
    #[derive(Default)]
    struct SchedAttr {
        size: u32,
        policy: u32,
        flags: u64,
        nice: i32,
        priority: u32,
        runtime: u64,
        deadline: u64,
        period: u64,
    }
    const SCHED_ATTR_SIZE: u32 = size_of::<SchedAttr>() as u32;

    let mut attributes = SchedAttr::default();
    // SAFETY: the kernel writes at most SIZE bytes to a struct of that size and layout; 0 is the calling thread.
    let status = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, SCHED_ATTR_SIZE, 0) };
    if status != 0 || attributes.policy != libc::SCHED_OTHER as u32 {
        debug!(policy = attributes.policy, "the thread keeps the time slices it has");
        return;
    }

    attributes.size = SCHED_ATTR_SIZE;
    attributes.runtime = slice_ns;
    attributes.nice += added_niceness;
    // SAFETY: the kernel reads SIZE bytes of a struct of that size and layout; 0 is the calling thread.
    let status = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    if status != 0 {
        debug!(error = %std::io::Error::last_os_error(), "the kernel knows no time slices of a thread's own");
    }
}

/// Does nothing, because only Linux has time slices and priorities for each thread.
#[cfg(not(target_os = "linux"))]
fn set_scheduler_attributes(_: u64, _: i32) {}
