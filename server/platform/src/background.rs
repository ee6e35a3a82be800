//! The threads for work that takes long. Raft, leases, timestamps, cancels, probes and short statements have the main runtime to themselves.
//!
//! - [`bulk_runtime`]: the pages, spills and columnar operators of large statements, other nodes' large requests, and background jobs.
//! - [`runtime`]: the same at low priority, for large scans while other sessions are busy (`columnar::engine::Limits::background`).
//!
//! Low priority alone leaves the scans every gap between two short statements. The sessions then find cold caches and a core that is taken.
//! So scans also pause between pages, for a multiple of the time that their thread has waited for a core ([`pause`]).
//! With a free core the thread waits for nothing, and nothing pauses. `SCHED_IDLE` would starve a thread that holds a lock.

use std::{cell::RefCell, fs::File, os::unix::fs::FileExt, sync::OnceLock, time::Duration};

use raftstore::Instant;
use tokio::runtime::{Builder, Handle, Runtime};

/// Linux gives such a thread a sixth of the time of an ordinary one, while both want a core. With less, a thread that is preempted
/// while it holds a lock of the store would keep that lock for longer than an election timeout on a busy machine.
const NICENESS: i32 = 8;
/// A pause lasts so many times as long as the thread has waited for a core.
const PAUSE_PER_WAIT: u32 = 3;
/// A pause lasts at most so many times as long as the thread has run. So a scan always advances.
const PAUSE_PER_RUN: u32 = 15;
/// One slow page holds up the thread's other scans for so long at most.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

thread_local! {
    /// Of a background thread: its `schedstat` file and its pace.
    static PACE: RefCell<Option<(File, Pace)>> = const { RefCell::new(None) };
}

/// The times of a thread since its start (Linux, `Documentation/scheduler/sched-stats.rst`).
#[derive(Clone, Copy, Default)]
struct Scheduled {
    ran: Duration,
    waited: Duration,
}

impl Scheduled {
    fn read(file: &File) -> Option<Self> {
        let mut text = [0; 80];
        let length = file.read_at(&mut text, 0).ok()?;
        let mut times =
            str::from_utf8(&text[..length]).ok()?.split(' ').map(|nanos| nanos.parse().map(Duration::from_nanos));
        Some(Scheduled { ran: times.next()?.ok()?, waited: times.next()?.ok()? })
    }
}

const SCHEDSTAT: &str = "/proc/thread-self/schedstat";

/// How long the calling thread has waited for a core since its start. Zero on other systems than Linux.
pub fn thread_run_delay() -> Duration {
    File::open(SCHEDSTAT).ok().and_then(|file| Scheduled::read(&file)).unwrap_or_default().waited
}

/// The pauses of one thread. They follow each other, so that many scans together take no more than one.
#[derive(Default)]
struct Pace {
    counted: Scheduled,
    /// The end of the last pause, as the time since boot.
    resumes: Duration,
}

impl Pace {
    /// Adds the pause for the work since the last call. Returns the time from `now` to its end.
    fn pause(&mut self, now: Duration, times: Scheduled) -> Duration {
        let before = std::mem::replace(&mut self.counted, times);
        let (ran, waited) = (times.ran.saturating_sub(before.ran), times.waited.saturating_sub(before.waited));
        self.resumes = self.resumes.max(now) + (waited * PAUSE_PER_WAIT).min(ran * PAUSE_PER_RUN).min(LONGEST_PAUSE);
        self.resumes - now
    }
}

/// How long the next page of a scan on this thread has to wait. `None` on other threads, and for less than the timer can wait.
pub fn pause(now: Instant) -> Option<Duration> {
    let pause = PACE.with_borrow_mut(|known| {
        let (file, pace) = known.as_mut()?;
        Some(pace.pause(now.0, Scheduled::read(file)?))
    });
    pause.filter(|pause| pause.as_millis() > 0)
}

static BULK: OnceLock<Runtime> = OnceLock::new();

/// The process's runtime of low priority, with a thread for each core.
pub fn runtime(stack_bytes: usize) -> std::io::Result<Handle> {
    static BACKGROUND: OnceLock<Runtime> = OnceLock::new();
    started(&BACKGROUND, "background", stack_bytes, || {
        // Other systems would lower the priority of the whole process.
        if cfg!(target_os = "linux") {
            if let Err(error) = rustix::process::nice(NICENESS) {
                tracing::debug!(%error, "a background thread keeps its priority");
            }
            PACE.set(File::open(SCHEDSTAT).ok().map(|file| (file, Pace::default())));
        }
    })
}

/// The process's runtime for bulk work, with a thread for each core.
pub fn bulk_runtime(stack_bytes: usize) -> std::io::Result<Handle> {
    started(&BULK, "bulk", stack_bytes, raftstore::driver::cease_to_be_worker)
}

/// Where bulk work of the calling thread runs: work of low priority stays so. `None` before [`bulk_runtime`] was called.
pub fn runtime_for_bulk() -> Option<Handle> {
    let own = PACE.with_borrow(Option::is_some).then(Handle::try_current).and_then(Result::ok);
    own.or_else(|| BULK.get().map(|runtime| runtime.handle().clone()))
}

fn started(runtime: &OnceLock<Runtime>, name: &str, stack_bytes: usize, on_start: fn()) -> std::io::Result<Handle> {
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
        let (ms, mut pace) = (Duration::from_millis, Pace::default());
        let mut pause = |now, ran, waited| pace.pause(ms(now), Scheduled { ran: ms(ran), waited: ms(waited) });
        assert_eq!(pause(1000, 4, 0), ms(0), "a free core");
        assert_eq!(pause(2000, 8, 2), ms(2) * PAUSE_PER_WAIT);
        assert_eq!(pause(2001, 12, 4), ms(4) * PAUSE_PER_WAIT - ms(1), "behind the pause of another scan");
        assert_eq!(pause(3000, 13, 900), ms(1) * PAUSE_PER_RUN);
        assert_eq!(pause(6000, 900, 1800), LONGEST_PAUSE);
    }
}
