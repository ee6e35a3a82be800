//! Runtimes for long-running work. They keep the main runtime free for Raft, leases, timestamps and short statements.
//!
//! - [`bulk_runtime`] runs the scans, spills and columnar operators of large statements, other nodes' large requests,
//!   and background jobs. Its threads get a third of an ordinary thread's CPU share.
//! - [`runtime`] has a still lower priority. It runs large scans while other sessions are busy
//!   (`columnar::engine::Limits::background`).
//!
//! Low priority alone is not enough: scans would still run in every gap between short statements, which would then find
//! cold CPU caches and a busy core. So a scan also pauses between batches of rows, for a multiple of the time that its
//! thread has waited for a core ([`pause`]). With a free core there is no wait and no pause. `SCHED_IDLE` is not used,
//! because it could starve a thread that holds a lock.

use std::{
    cell::RefCell, collections::BTreeMap, fs::File, os::unix::fs::FileExt, path::PathBuf, sync::OnceLock,
    time::Duration,
};

use raftstore::Instant;
use tokio::runtime::{Builder, Handle, Runtime};

/// The nice value of background threads. It gives them a sixth of an ordinary thread's CPU share. At an even lower
/// priority, a preempted thread could hold a store's mutex for longer than a Raft election timeout.
const NICENESS: i32 = 8;
/// Throttles background scans: a scan pauses for the time that its thread waited for a CPU core, times this factor.
const PAUSE_PER_WAIT: u32 = 3;
/// A throttled background scan pauses for at most its last run time times this factor, so that it always makes
/// progress.
const PAUSE_PER_RUN: u32 = 15;
/// The longest throttling pause after one batch of rows. It is capped because all scans on the thread must wait it out.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

thread_local! {
    /// This thread's Linux `schedstat` file and its throttling state. It is `None` unless this is a low-priority
    /// background thread.
    static PACE: RefCell<Option<(File, Throttle)>> = const { RefCell::new(None) };
}

/// How long a thread has run, and how long it has waited for a core, since its start (Linux,
/// `Documentation/scheduler/sched-stats.rst`).
#[derive(Clone, Copy, Default)]
struct SchedStats {
    run_time: Duration,
    wait_time: Duration,
}

impl SchedStats {
    fn read(file: &File) -> Option<Self> {
        let mut text = [0; 80];
        let length = file.read_at(&mut text, 0).ok()?;
        let mut times =
            str::from_utf8(&text[..length]).ok()?.split(' ').map(|nanos| nanos.parse().map(Duration::from_nanos));
        Some(SchedStats { run_time: times.next()?.ok()?, wait_time: times.next()?.ok()? })
    }
}

const SCHEDSTAT: &str = "/proc/thread-self/schedstat";

/// How long the calling thread has waited for a core since its start. Zero on other systems than Linux.
pub fn thread_run_delay() -> Duration {
    File::open(SCHEDSTAT).ok().and_then(|file| SchedStats::read(&file)).unwrap_or_default().wait_time
}

/// Sums how long the threads of this process have waited for a core. Linux has no such sum, and forgets a thread that
/// has ended.
#[derive(Default)]
pub struct ProcessRunDelay {
    by_thread: BTreeMap<PathBuf, Duration>,
    total: Duration,
}

impl ProcessRunDelay {
    /// Returns the sum so far. A thread counts up to the last call before its end.
    pub fn read(&mut self) -> Duration {
        let before = std::mem::take(&mut self.by_thread);
        for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
            let path = thread.path().join("schedstat");
            if let Some(stats) = File::open(&path).ok().and_then(|file| SchedStats::read(&file)) {
                self.total += stats.wait_time.saturating_sub(before.get(&path).copied().unwrap_or_default());
                self.by_thread.insert(path, stats.wait_time);
            }
        }
        self.total
    }
}

/// Throttles the background scans of one thread. Each new pause is added after the previous one, so that many scans
/// together use no more CPU than one.
#[derive(Default)]
struct Throttle {
    last_stats: SchedStats,
    /// The time at which the thread's latest throttling pause ends, measured since boot.
    resume_at: Duration,
}

impl Throttle {
    /// Extends the thread's throttling pause, and returns how much of it is left at `now`. The extension is
    /// proportional to the time that the thread has waited for a CPU core since the last call, up to a limit.
    fn extend_pause(&mut self, now: Duration, times: SchedStats) -> Duration {
        let before = std::mem::replace(&mut self.last_stats, times);
        let ran = times.run_time.saturating_sub(before.run_time);
        let waited = times.wait_time.saturating_sub(before.wait_time);
        self.resume_at =
            self.resume_at.max(now) + (waited * PAUSE_PER_WAIT).min(ran * PAUSE_PER_RUN).min(LONGEST_PAUSE);
        self.resume_at - now
    }
}

/// Returns how long a scan should pause before its next batch of rows, to leave the CPU to short statements. Returns
/// `None` if this is not a background thread, or if the pause would be under a millisecond.
pub fn pause(now: Instant) -> Option<Duration> {
    let pause = PACE.with_borrow_mut(|pace| {
        let (file, pace) = pace.as_mut()?;
        Some(pace.extend_pause(now.0, SchedStats::read(file)?))
    });
    pause.filter(|pause| pause.as_millis() > 0)
}

static BULK: OnceLock<Runtime> = OnceLock::new();

/// Returns the process-wide, low-priority tokio runtime, which has one thread per core.
pub fn runtime(stack_bytes: usize) -> std::io::Result<Handle> {
    static BACKGROUND: OnceLock<Runtime> = OnceLock::new();
    get_or_start_runtime(&BACKGROUND, "background", stack_bytes, || {
        // Lower the thread's priority only on Linux; other systems would lower that of the whole process.
        if cfg!(target_os = "linux") {
            if let Err(error) = rustix::process::nice(NICENESS) {
                tracing::debug!(%error, "a background thread keeps its priority");
            }
            PACE.set(File::open(SCHEDSTAT).ok().map(|file| (file, Throttle::default())));
        }
    })
}

/// The process's runtime for bulk work, with a thread for each core.
pub fn bulk_runtime(stack_bytes: usize) -> std::io::Result<Handle> {
    get_or_start_runtime(&BULK, "bulk", stack_bytes, raftstore::driver::become_bulk_thread)
}

/// Returns the runtime on which to spawn long-running work. Callers on the low-priority runtime stay there; all others
/// get the bulk runtime. Returns `None` if [`bulk_runtime`] has not been called yet.
pub fn runtime_for_bulk() -> Option<Handle> {
    if PACE.with_borrow(Option::is_some)
        && let Ok(runtime) = Handle::try_current()
    {
        return Some(runtime);
    }
    BULK.get().map(|runtime| runtime.handle().clone())
}

fn get_or_start_runtime(
    runtime: &OnceLock<Runtime>,
    name: &str,
    stack_bytes: usize,
    on_start: fn(),
) -> std::io::Result<Handle> {
    loop {
        if let Some(runtime) = runtime.get() {
            return Ok(runtime.handle().clone());
        }

        let mut builder = Builder::new_multi_thread();
        builder.enable_all().thread_name(name).thread_stack_size(stack_bytes).on_thread_start(on_start);
        if let Err(second) = runtime.set(builder.build()?) {
            second.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_follows_the_wait_and_is_bounded_by_the_work() {
        let ms = Duration::from_millis;
        let mut pace = Throttle::default();
        let mut pause =
            |now, ran, waited| pace.extend_pause(ms(now), SchedStats { run_time: ms(ran), wait_time: ms(waited) });
        assert_eq!(pause(1000, 4, 0), ms(0), "a free core");
        assert_eq!(pause(2000, 8, 2), ms(2) * PAUSE_PER_WAIT);
        assert_eq!(pause(2001, 12, 4), ms(4) * PAUSE_PER_WAIT - ms(1), "behind the pause of another scan");
        assert_eq!(pause(3000, 13, 900), ms(1) * PAUSE_PER_RUN);
        assert_eq!(pause(6000, 900, 1800), LONGEST_PAUSE);
    }
}
