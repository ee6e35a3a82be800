//! The thread that measures the store's backlog, and reports its [debt](crate::debt).
//!
//! Nothing else bounds the memtables, so the measurements must go on whatever hangs. This thread therefore does no I/O.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::Duration,
};

use tracing::{info, warn};

use super::{Drivers, ThreadJoinGuard};
use crate::{
    Event, Instant, MonotonicClock, StoreHandle,
    debt::{Backlog, BacklogRater, DebtByCause, LARGE_WRITES_STOP_DEBT},
    engine::{Engine, EngineBacklog},
};

/// The interval between measurements. The fastest writer fills less than a memtable meanwhile.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between readings of an idle engine's backlog. Ingestions and compactions change it without a write.
const IDLE_ENGINE_INTERVAL: Duration = Duration::from_secs(1);

/// Tells other threads for how long one thread's current call has been running.
#[derive(Default)]
pub(super) struct CallTimer {
    /// Zero between calls.
    started_at_ns: AtomicU64,
}

impl CallTimer {
    pub(super) fn time<T>(&self, now: Instant, call: impl FnOnce() -> T) -> T {
        self.started_at_ns.store(now.0.as_nanos() as u64, Ordering::Relaxed);
        let result = call();
        self.started_at_ns.store(0, Ordering::Relaxed);
        result
    }

    fn age(&self, now: Instant) -> Duration {
        match self.started_at_ns.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            ns => now.0.saturating_sub(Duration::from_nanos(ns)),
        }
    }
}

/// What the store's other threads have to do in the engines.
#[derive(Default)]
pub(super) struct EngineWork {
    pub(super) inline_apply: CallTimer,
    /// One for each worker of the apply pool.
    pub(super) pooled_applies: Vec<CallTimer>,
    pub(super) background_apply: CallTimer,
    pub(super) sync: CallTimer,
    /// That of the log's own thread.
    pub(super) log_write: CallTimer,
    /// The apply thread's backlog.
    pub(super) apply_bytes: AtomicU64,
    pub(super) apply_tasks: AtomicU64,
}

impl EngineWork {
    pub(super) fn new(apply_workers: usize) -> Self {
        EngineWork { pooled_applies: (0..apply_workers).map(|_| CallTimer::default()).collect(), ..Default::default() }
    }

    /// Returns for how long the oldest work has been running that the store loop would do itself without a pool.
    pub(super) fn delegated_work_age(&self, now: Instant) -> Duration {
        self.pooled_applies.iter().map(|timer| timer.age(now)).fold(self.log_write.age(now), Duration::max)
    }

    /// Returns for how long the oldest unfinished batch of light entries has been running.
    fn light_apply_age(&self, now: Instant) -> Duration {
        self.pooled_applies.iter().map(|timer| timer.age(now)).fold(self.inline_apply.age(now), Duration::max)
    }
}

/// Owns the monitor's thread. Dropping it ends the thread.
pub(super) struct MonitorThread {
    // This field must be declared first, so that the channel is closed before the thread is joined.
    _stop_sender: Sender<()>,
    _thread: ThreadJoinGuard,
}

impl MonitorThread {
    pub(super) fn start(drivers: &Drivers, handle: StoreHandle, work: Arc<EngineWork>) -> std::io::Result<Self> {
        let monitor = Monitor { engine: drivers.engine.clone(), clock: drivers.clock.clone(), handle, work };
        let (stop_sender, stop_receiver) = mpsc::channel();

        let run = move || monitor.run(&stop_receiver);
        let thread = drivers.tasks.spawn_vital_thread("store-monitor", drivers.failed.clone(), run)?;
        Ok(MonitorThread { _stop_sender: stop_sender, _thread: ThreadJoinGuard(Some(thread)) })
    }
}

/// A reading of the state engine's backlog. These readings are most of the monitor's work, so it repeats few in vain.
#[derive(Clone, Copy, Default)]
struct EngineReading {
    backlog: EngineBacklog,
    write_sequence: Option<u64>,
    taken_at: Instant,
}

impl EngineReading {
    /// Returns whether the engine had nothing to flush, and has taken no write since this recent reading.
    fn is_current(&self, now: Instant, write_sequence: Option<u64>) -> bool {
        write_sequence.is_some()
            && write_sequence == self.write_sequence
            && self.backlog.immutable_memtables == 0
            && now.since(self.taken_at) < IDLE_ENGINE_INTERVAL
    }
}

struct Monitor {
    engine: Arc<dyn Engine>,
    clock: Arc<dyn MonotonicClock>,
    handle: StoreHandle,
    work: Arc<EngineWork>,
}

impl Monitor {
    fn run(&self, stop_receiver: &Receiver<()>) -> Result<(), String> {
        let mut rater = BacklogRater::default();
        let mut measured_at = self.clock.now();
        let mut reported_debt = 0;
        let mut reading = EngineReading::default();
        while stop_receiver.recv_timeout(MEASURE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = self.clock.now();
            let elapsed = now.since(std::mem::replace(&mut measured_at, now));
            let write_sequence = self.engine.write_sequence();
            if reported_debt > 0 || !reading.is_current(now, write_sequence) {
                let backlog =
                    self.engine.backlog().map_err(|e| format!("reading the state's properties failed: {e}"))?;
                reading = EngineReading { backlog, write_sequence, taken_at: now };
            }

            let rating = rater.rate(elapsed, &self.measure(now, reading.backlog));
            self.publish(&rating, reported_debt);

            if rating.debt() != reported_debt {
                reported_debt = rating.debt();
                self.handle.complete(Event::Debt(reported_debt));
            }
            if rating.is_slow {
                self.handle.complete(Event::EngineSlow(elapsed));
            }
        }
        Ok(())
    }

    fn measure(&self, now: Instant, engine: EngineBacklog) -> Backlog {
        Backlog {
            engine,
            are_compactions_paused: self.engine.damage().is_set(),
            apply_bytes: self.work.apply_bytes.load(Ordering::Relaxed),
            apply_tasks: self.work.apply_tasks.load(Ordering::Relaxed),
            inline_apply_age: self.work.light_apply_age(now),
            background_apply_age: self.work.background_apply.age(now),
            sync_age: self.work.sync.age(now),
        }
    }

    /// Sets the metrics, and logs when large writes stop or go on.
    fn publish(&self, rating: &DebtByCause, previous_debt: u32) {
        let DebtByCause { flush, compaction, apply, .. } = *rating;
        let metrics = self.handle.metrics_without_refresh();
        metrics.flush_debt.set(flush.into());
        metrics.compaction_debt.set(compaction.into());
        metrics.apply_debt.set(apply.into());

        let is_stopped = rating.debt() >= LARGE_WRITES_STOP_DEBT;
        let was_stopped = previous_debt >= LARGE_WRITES_STOP_DEBT;
        if is_stopped && !was_stopped {
            warn!(flush, compaction, apply, "the state engine is too far behind: the store takes no large writes");
        } else if was_stopped && !is_stopped {
            info!("the store takes large writes again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_idle_engine_is_read_less_often() {
        let at = |ms| Instant(Duration::from_millis(ms));
        let idle = EngineReading { write_sequence: Some(7), ..EngineReading::default() };
        assert!(idle.is_current(at(900), Some(7)));
        assert!(!idle.is_current(at(1000), Some(7)));
        assert!(!idle.is_current(at(100), Some(8)));
        assert!(!EngineReading::default().is_current(at(100), None));

        let backlog = EngineBacklog { immutable_memtables: 1, ..EngineBacklog::default() };
        assert!(!EngineReading { backlog, ..idle }.is_current(at(100), Some(7)));
    }
}
