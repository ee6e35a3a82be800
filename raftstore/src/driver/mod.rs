//! Threads around a store core, in production.
//!
//! ```text
//!  store loop   inbox ─► turn ─► answers, sends ─► apply ─► turn ─► answers ─► log write + fdatasync ─► turn …
//!  upkeep       sync of the state engine, purge of the log, free space
//!  verify       hashing marked regions
//!  snapshots    making them for others · taking those that have arrived
//! ```
//!
//! The store loop does turns, log writes and applying: a commit costs one fdatasync on each of the quorum's stores.
//! What arrives while the disk works waits in the inbox and becomes one batch: the busier the store, the bigger the batches.
//! A stalled disk stalls the loop, so that heartbeats stop and others elect: a dead disk is a dead store.
//! The core does not depend on it: completions are events.
//!
//! While the loop is parked, a worker that brings an event takes the turn itself (flat combining: Hendler et al., 2010).
//! So a proposal leaves, and the last acknowledgement is applied and answered, without a change of thread.
//! A worker never writes the log, and applies only small entries of leaders that need no sync. It wakes the loop for the rest.

mod hasher;
mod slice;
mod snapshots;
mod upkeep;

use std::{
    cell::Cell,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use parking_lot::Mutex;
use proto::wire::RaftMessage;
use tracing::error;

use crate::{
    Applier, Event, Instant, MonotonicClock, StoreCore, StoreHandle, Transport,
    apply::is_brief,
    effect::{Applied, ApplyTask, Effects, LogWrite},
    engine::Engine,
    log::{LogBatch, LogEngine},
};

use slice::{DEFAULT_SLICE_NS, SHORT_SLICE_NS, set_slice};

/// Messages that go to the transport in one call, bytes; a message alone may be bigger.
const FRAME_BYTES_ABOUT: usize = 4 << 20;

/// A worker's turn that takes longer has met a write stall or a large tick.
const SLOW_TURN: Duration = Duration::from_millis(20);
/// After a slow turn the store loop takes all turns for so long.
const AFTER_SLOW_TURN: Duration = Duration::from_secs(1);

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Declares the calling thread a worker: it mostly waits, has ordinary priority, and holds no lock while it calls a store.
/// A worker gets short time slices, and takes turns of parked stores.
pub fn become_worker() {
    set_slice(SHORT_SLICE_NS);
    IS_WORKER.set(true);
}

/// Undoes [`become_worker`] for a thread that computes for long. The kernel may preempt it for a long time in the middle of a turn.
pub fn cease_to_be_worker() {
    set_slice(DEFAULT_SLICE_NS);
    IS_WORKER.set(false);
}

/// What a store runs on.
pub struct Drivers {
    /// The state.
    pub engine: Arc<dyn Engine>,
    /// The Raft log.
    pub log: Arc<dyn LogEngine>,
    /// The way to other stores.
    pub transport: Arc<dyn Transport>,
    /// Time.
    pub clock: Arc<dyn MonotonicClock>,
    /// How many bytes this process may still write to the disk.
    pub free_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Called, from any thread, when the store can't go on: a log write or sync failed, a record is corrupt. What
    /// was promised may not be on disk: the process must end without running anything that depends on it.
    pub failed: Arc<dyn Fn(String) + Send + Sync>,
}

/// A store that runs; stops when dropped.
pub struct RunningStore {
    stopping: Arc<AtomicBool>,
    store_loop: Option<JoinHandle<()>>,
    upkeep: Option<upkeep::Upkeep>,
    snapshots: Option<snapshots::Snapshots>,
    hasher: Option<hasher::Hasher>,
}

impl RunningStore {
    /// Starts the threads of a store.
    pub fn start(core: StoreCore, handle: StoreHandle, drivers: Drivers) -> std::io::Result<RunningStore> {
        let stopping = Arc::new(AtomicBool::new(false));
        let upkeep = upkeep::Upkeep::start(&drivers, handle.clone())?;
        let snapshots = snapshots::Snapshots::start(&drivers, handle.clone())?;
        let hasher = hasher::Hasher::start(handle.clone())?;
        let failed = drivers.failed.clone();
        let store = handle.store().0;
        let store_loop = StoreLoop {
            applier: Applier::new(drivers.engine.clone(), core.config()),
            core,
            handle: handle.clone(),
            log: drivers.log,
            transport: drivers.transport,
            clock: drivers.clock,
            upkeep: upkeep.starter(),
            snapshots: snapshots.queues(),
            hasher: hasher.queue(),
            stopping: stopping.clone(),
            writes: Vec::new(),
            applies: Vec::new(),
            workers: Workers::default(),
        };
        let shared = Arc::new(Mutex::new(Some(store_loop)));
        let (own, is_stopping) = (shared.clone(), stopping.clone());
        let thread = std::thread::Builder::new().name("store-loop".into()).spawn(move || {
            set_slice(SHORT_SLICE_NS);
            let mut held = None;
            if let Err(reason) = caught(|| run(&own, &mut held, &is_stopping)) {
                error!(store, reason, "the store stops");
                failed(reason);
            }
        })?;
        let parked = thread.thread().clone();
        handle.set_waker(move || {
            let store_loop = IS_WORKER.get().then(|| shared.try_lock()).flatten();
            if !store_loop.is_some_and(|mut store_loop| store_loop.as_mut().is_some_and(StoreLoop::turn_on_worker)) {
                parked.unpark();
            }
        });
        Ok(RunningStore {
            stopping,
            store_loop: Some(thread),
            upkeep: Some(upkeep),
            snapshots: Some(snapshots),
            hasher: Some(hasher),
        })
    }

    /// Stops the threads; what waits for an answer learns that the outcome is unknown.
    pub fn stop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        if let Some(thread) = self.store_loop.take() {
            thread.thread().unpark();
            // A panic was reported by the loop itself.
            let _ = thread.join();
        }
        drop(self.snapshots.take());
        drop(self.hasher.take());
        drop(self.upkeep.take());
    }
}

impl Drop for RunningStore {
    fn drop(&mut self) {
        self.stop();
    }
}

/// What a panic said.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|s| s.to_string())).unwrap_or_else(|| "a panic".into())
}

fn caught<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panic_message(&*panic)))
}

/// The thread of the store loop. The loop is in `shared` only while it is parked, so no worker finds a loop that has ended.
fn run(shared: &Mutex<Option<StoreLoop>>, held: &mut Option<StoreLoop>, stopping: &AtomicBool) -> Result<(), String> {
    // What was committed before the start is applied, and a lone voter leads, without waiting for a tick.
    let mut is_first = true;
    loop {
        *held = shared.lock().take();
        let Some(store_loop) = held else { return Ok(()) };
        store_loop.workers.failure.take().map_or(Ok(()), Err)?;
        let pause = loop {
            if stopping.load(Ordering::Acquire) {
                return Ok(());
            }
            let (events, now) = (store_loop.handle.take_events(), store_loop.clock.now());
            let next_turn = store_loop.core.next_turn();
            if std::mem::take(&mut is_first) || !events.is_empty() || now >= next_turn {
                let completed = store_loop.turn(events)?;
                store_loop.finish(completed)?;
            } else if !store_loop.is_at_rest() {
                let completed = if store_loop.writes.is_empty() { store_loop.apply()? } else { Vec::new() };
                store_loop.finish(completed)?;
            } else {
                store_loop.workers.loop_wakes_at = Some(next_turn);
                break next_turn.since(now);
            }
        };
        *shared.lock() = held.take();
        // An event that has arrived since the last look has left its mark, and the call returns at once.
        std::thread::park_timeout(pause);
    }
}

/// What workers have to know of the parked loop, and what they leave for it.
#[derive(Default)]
struct Workers {
    /// `None` before the loop's first round.
    loop_wakes_at: Option<Instant>,
    /// No worker takes a turn before that.
    not_before: Option<Instant>,
    failure: Option<String>,
}

/// The core with what carries out its effects.
struct StoreLoop {
    core: StoreCore,
    handle: StoreHandle,
    applier: Applier,
    log: Arc<dyn LogEngine>,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn MonotonicClock>,
    upkeep: upkeep::Starter,
    snapshots: snapshots::Queues,
    hasher: hasher::Queue,
    stopping: Arc<AtomicBool>,
    /// Not begun yet, in order.
    writes: Vec<LogWrite>,
    /// Put off for one turn, in order.
    applies: Vec<ApplyTask>,
    workers: Workers,
}

impl StoreLoop {
    fn is_at_rest(&self) -> bool {
        self.writes.is_empty() && self.applies.is_empty() && self.workers.failure.is_none()
    }

    /// Takes the waiting events on the calling thread. Returns whether the loop may stay parked.
    fn turn_on_worker(&mut self) -> bool {
        let begun = self.clock.now();
        if self.workers.loop_wakes_at.is_none() || !self.is_at_rest() || Some(begun) < self.workers.not_before {
            return false;
        }
        let turns = || {
            let mut events = self.handle.take_events();
            while self.decide(events) && is_brief(&self.applies) {
                events = self.apply()?;
            }
            Ok(())
        };
        self.workers.failure = caught(turns).err();
        let now = self.clock.now();
        if now.since(begun) > SLOW_TURN {
            self.workers.not_before = Some(now + AFTER_SLOW_TURN);
        }
        self.is_at_rest() && self.workers.loop_wakes_at <= Some(self.core.next_turn())
    }

    /// Goes on until neither applying nor writing is left to do.
    fn finish(&mut self, mut completed: Vec<Event>) -> Result<(), String> {
        while (!completed.is_empty() || !self.writes.is_empty()) && !self.stopping.load(Ordering::Acquire) {
            // Applied entries are answered before the disk is waited for.
            if !completed.is_empty() {
                completed = self.turn(completed)?;
            }
            if let Some(written) = self.write()? {
                completed.push(written);
                completed.extend(self.handle.take_events());
            }
        }
        Ok(())
    }

    /// One turn and what can be done about it at once; gives back what was completed.
    fn turn(&mut self, events: Vec<Event>) -> Result<Vec<Event>, String> {
        // A follower writes and acknowledges first, because a commit waits for that and nobody waits for its applying.
        let was_put_off = !self.applies.is_empty();
        let may_wait = !self.decide(events) && !was_put_off && !self.writes.is_empty();
        if may_wait || self.applies.is_empty() { Ok(Vec::new()) } else { self.apply() }
    }

    /// One turn of the core, with the effects that never wait. Returns whether a leader has entries to apply.
    fn decide(&mut self, events: Vec<Event>) -> bool {
        let mut effects: Effects = self.core.turn(self.clock.now(), events);
        self.handle.answer(&mut effects);
        for (store, messages) in effects.sends {
            in_frames(messages, |frame| self.transport.send(store, frame));
        }
        self.writes.extend(effects.log);
        if effects.upkeep {
            self.upkeep.start();
        }
        effects.snapshots.into_iter().for_each(|task| self.snapshots.push(task));
        self.applies.extend(effects.apply);
        effects.leader_applies
    }

    fn apply(&mut self) -> Result<Vec<Event>, String> {
        let begun = self.clock.now();
        let applied =
            self.applier.run(std::mem::take(&mut self.applies)).map_err(|e| format!("applying failed: {e}"))?;
        self.count_applied(begun, &applied);
        self.applier.take_marked().into_iter().for_each(|marked| self.hasher.push(marked));
        Ok(vec![Event::Applied(applied)])
    }

    /// Does all log writes that wait, with one sync.
    fn write(&mut self) -> Result<Option<Event>, String> {
        let Some(last) = self.writes.last().map(|w| w.sequence) else { return Ok(None) };
        let sync = self.writes.iter().any(|w| w.sync);
        let begun = self.clock.now();
        self.count_log_write();
        let mut writes = self.writes.drain(..).map(|w| w.batch).peekable();
        while let Some(batch) = writes.next() {
            let sync = sync && writes.peek().is_none();
            write(&*self.log, batch, sync)?;
        }
        self.handle.counters().log_seconds.observe(self.clock.now().since(begun).as_secs_f64());
        Ok(Some(Event::LogWritten(last)))
    }
}

/// What the loop does is counted; nobody waits for it.
impl StoreLoop {
    fn count_applied(&self, begun: Instant, applied: &[Applied]) {
        let counters = self.handle.counters();
        counters.apply_seconds.observe(self.clock.now().since(begun).as_secs_f64());
        for done in applied {
            if let Applied::Entries { region, outcomes, .. } = done {
                counters.applied(*region, outcomes.len());
            }
        }
    }

    fn count_log_write(&self) {
        let regions = || self.writes.iter().flat_map(|w| &w.batch.regions);
        let bytes: usize = regions().flat_map(|(_, log)| &log.entries).map(|entry| entry.data.len()).sum();
        self.handle.counters().log_regions.observe(regions().count() as f64);
        self.handle.counters().log_bytes.observe(bytes as f64);
    }
}

/// Cuts what one store gets into frames: a peer that catches up is sent more at once than a frame should carry.
fn in_frames(messages: Vec<RaftMessage>, mut send: impl FnMut(Vec<RaftMessage>)) {
    let mut frame = Vec::with_capacity(messages.len());
    let mut bytes = 0;
    for message in messages {
        if bytes > 0 && bytes + message.message.len() > FRAME_BYTES_ABOUT {
            send(std::mem::take(&mut frame));
            bytes = 0;
        }
        bytes += message.message.len();
        frame.push(message);
    }
    send(frame);
}

fn write(log: &dyn LogEngine, batch: LogBatch, sync: bool) -> Result<(), String> {
    log.write(batch, sync).map_err(|e| format!("a write to the Raft log failed: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn big_batches_are_cut_and_nothing_is_lost() {
        let message = |bytes: usize| RaftMessage { message: vec![7; bytes].into(), ..RaftMessage::default() };
        let mut frames = Vec::new();
        let sizes = [10, FRAME_BYTES_ABOUT + 1, 20, FRAME_BYTES_ABOUT - 20, 1];
        in_frames(sizes.map(message).to_vec(), |frame| frames.push(frame.len()));
        assert_eq!(frames, [1, 1, 2, 1]);
    }
}
