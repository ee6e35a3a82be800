//! The scrubber: a thread that reads the store's files at a limited rate, and compares them with their checksums.
//!
//! It covers the SST files, the manifest and the Raft log. It reads the files themselves, so the block cache hides no
//! damage from it. Files decay over months, so a pass begins once in a period, and a small store is mostly left alone.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::Duration,
};

use platform::clock::SystemClock;
use raftstore::{
    MonotonicClock,
    damage::{DamageSlot, Severity},
    driver::tasks::TaskRegistry,
    engine::{
        ledger::{FileChecksum, SyncLedger},
        rocks::RocksEngine,
    },
    read_errors::{ReadRetry, is_device_error},
};

/// The pause before the first pass, which leaves the disk to the node's start.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The least pause between two passes, and the pause after one that has ended early.
const MIN_PAUSE: Duration = Duration::from_secs(30);

/// How much the scrubber reads.
#[derive(Clone, Copy, Debug)]
pub struct ScrubPace {
    /// The rate during a pass. Zero disables the scrubber.
    pub bytes_per_second: u64,
    /// The time from the start of one pass to that of the next, unless a pass takes longer.
    pub period: Duration,
}

/// What the scrubber has done since the node started.
#[derive(Debug, Default)]
pub struct ScrubCounts {
    /// The bytes that were read.
    pub bytes: AtomicU64,
    /// The finished passes over all files.
    pub passes: AtomicU64,
}

/// Owns the scrubber's thread, which ends soon after this is dropped.
pub struct Scrubber {
    /// The scrubber's counters.
    pub counts: Arc<ScrubCounts>,
    _stop: Sender<()>,
}

struct ScrubThread {
    engine: Weak<RocksEngine>,
    ledger: Arc<SyncLedger>,
    damage: Arc<DamageSlot>,
    pace: ScrubPace,
    counts: Arc<ScrubCounts>,
    stop: Receiver<()>,
}

impl Scrubber {
    /// Starts the thread. With a rate of 0 there is none.
    pub(super) fn start(
        engine: &Arc<RocksEngine>,
        ledger: Arc<SyncLedger>,
        damage: Arc<DamageSlot>,
        pace: ScrubPace,
        tasks: &Arc<TaskRegistry>,
    ) -> std::io::Result<Scrubber> {
        let (stop_sender, stop) = mpsc::channel();
        let counts = Arc::<ScrubCounts>::default();
        if pace.bytes_per_second > 0 {
            let engine = Arc::downgrade(engine);
            let thread = ScrubThread { engine, ledger, damage, pace, counts: counts.clone(), stop };
            tasks.spawn_restartable_thread("store-scrub", move || thread.run())?;
        }
        Ok(Scrubber { counts, _stop: stop_sender })
    }
}

impl ScrubThread {
    fn run(&self) {
        let mut pause = FIRST_PAUSE;
        while self.wait(pause) && !self.damage.is_set() {
            let started_at = SystemClock.now();
            pause = MIN_PAUSE;
            match self.scrub_files() {
                Ok(Some((severity, defect))) => self.damage.report(severity, &defect),
                Ok(None) => {
                    self.counts.passes.fetch_add(1, Ordering::Relaxed);
                    pause = self.pace.period.saturating_sub(SystemClock.now().since(started_at)).max(MIN_PAUSE);
                }
                Err(error) => tracing::warn!(%error, "the scrubber's pass ends early"),
            }
        }
    }

    /// Waits for `time`. Returns `false` at once if the node has stopped.
    fn wait(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    /// Verifies each file that exists now, and returns the first defect.
    fn scrub_files(&self) -> anyhow::Result<Option<(Severity, String)>> {
        let mut pace = |bytes: u64| {
            self.counts.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.wait(Duration::from_secs_f64(bytes as f64 / self.pace.bytes_per_second as f64));
        };

        for file in self.files()? {
            if !self.wait(Duration::ZERO) {
                break;
            }
            // A file that an engine has deleted or recycled since the pass began is no damage.
            if let Some(defect) = self.defect_after_retries(&file, &mut pace)?
                && self.files()?.iter().any(|live| live.path == file.path)
            {
                let is_table = file.path.extension().is_some_and(|extension| extension == "sst");
                let severity = if is_table { Severity::BadTable } else { Severity::BadChecksum };
                return Ok(Some((severity, defect)));
            }
        }
        Ok(None)
    }

    /// Like [`FileChecksum::defect`], but repeats a read that the disk fails. A lasting error is a defect.
    fn defect_after_retries(&self, file: &FileChecksum, pace: &mut dyn FnMut(u64)) -> std::io::Result<Option<String>> {
        let mut retry = ReadRetry::default();
        loop {
            let reason = match file.defect(pace) {
                Err(error) if is_device_error(&error) => format!("{} cannot be read: {error}", file.path.display()),
                outcome => return outcome,
            };
            if retry.is_lasting() {
                return Ok(Some(reason));
            }

            self.damage.read_errors().record(&reason);
            if !self.wait(retry.fail()) {
                return Ok(None);
            }
        }
    }

    fn files(&self) -> anyhow::Result<Vec<FileChecksum>> {
        let Some(engine) = self.engine.upgrade() else { return Ok(Vec::new()) };
        let tables = engine.file_checksums()?;
        Ok([self.ledger.files(), tables].concat())
    }
}
