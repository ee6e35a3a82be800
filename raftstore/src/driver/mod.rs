//! The production threads that run a `StoreCore` (the store's I/O-free state machine) and do its I/O.
//!
//! ```text
//!  store loop   inbox ─► turn ─► answers, sends ─► apply ─► turn ─► answers ─► log write + fdatasync ─► turn …
//!  apply        heavy tasks: large writes, ingestions, splits, removals of replicas
//!  log, pool    with cores to spare: the log writes · light tasks
//!  maintenance  sync of the state engine, purge of the log, free space
//!  monitor      the backlog of flushes, compactions and the apply thread
//!  verify       hashing marked regions
//!  snapshots    building outgoing snapshots · installing received ones
//! ```
//!
//! The store loop calls `StoreCore::turn`, writes the log and applies entries, so a commit costs one fdatasync on each
//! store of the quorum. Events that arrive during a disk write wait in the inbox and form one batch: the busier the
//! store, the bigger the batches. A stalled disk stalls the loop, so heartbeats stop and other stores elect new
//! leaders.
//!
//! The loop leaves heavy entries to the apply thread, so that they delay neither the log nor the heartbeats. It never
//! waits for that thread, for a flush or for a compaction. Their backlog is the store's [debt](crate::debt).
//!
//! A light entry's write can still wait for RocksDB: for a write of its write-ahead log, whose buffer all threads
//! share, and for an ingestion, which keeps writers out until the manifest has it. If such a write hangs, the loop
//! stalls as it does for the Raft log.
//!
//! With many cores that one thread would limit the node. So a store with an apply pool hands light entries to its
//! workers, and the log writes to a thread of their own, and the loop only takes turns. It still stalls while
//! any of that work hangs, so a store fails in the same way with and without a pool.
//!
//! While the loop is parked, a worker thread (such as a SQL session's) that queues an event calls `turn` itself. This
//! is flat combining (Hendler et al., 2010), and saves a thread switch. A worker never writes the log, and applies only
//! small entries of regions that this store leads, or of any if there is a pool. For everything else it wakes the loop.

mod apply;
mod hasher;
mod log_writer;
mod maintenance;
mod monitor;
#[cfg(feature = "planted-bugs")]
mod planted_panics;
mod snapshots;
pub mod tasks;
mod time_slice;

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

use crate::{
    Event, Instant, MonotonicClock, StoreCore, StoreHandle, Transport,
    apply::is_one_small_write,
    effect::{ApplyTask, Effects, LogWrite},
    engine::Engine,
    log::LogEngine,
};

use log_writer::{LogThread, LogWriter};
pub use time_slice::become_bulk_thread;
pub(crate) use time_slice::try_run_at_low_priority;
use time_slice::{DEFAULT_TIME_SLICE_NS, SHORT_TIME_SLICE_NS, set_time_slice};

/// The approximate byte limit of one batch of Raft messages passed to the transport. A single message may exceed it.
const TARGET_MESSAGE_BATCH_BYTES: usize = 4 << 20;

/// A worker thread, such as a SQL session's, may process the store's events while the store loop sleeps. If that takes
/// longer than this, for example on a slow disk, workers stop doing so for `SLOW_INLINE_EVENT_LOOP_BACKOFF`.
const SLOW_INLINE_EVENT_LOOP_THRESHOLD: Duration = Duration::from_millis(20);
/// How long worker threads leave all events to the store loop, after one of them has exceeded
/// `SLOW_INLINE_EVENT_LOOP_THRESHOLD`.
const SLOW_INLINE_EVENT_LOOP_BACKOFF: Duration = Duration::from_secs(1);

/// The store takes no turn while a log write or a batch of the pool has been running for longer than this.
const MAX_DELEGATED_WORK_AGE: Duration = Duration::from_millis(100);
/// How often the stalled loop looks whether that work has ended. Its event wakes nobody if others wait in the inbox.
const STALL_POLL: Duration = Duration::from_millis(5);

thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Lets the calling thread process a store's events itself while the store loop sleeps, which saves a thread switch. It
/// also gives the thread short scheduler time slices.
///
/// The thread must mostly wait, have ordinary priority, and hold no lock while it calls a store.
pub fn become_worker() {
    set_time_slice(SHORT_TIME_SLICE_NS);
    IS_WORKER.set(true);
}

/// Stops the calling thread from processing a store's events, which [`become_worker`] allowed. Call it before long
/// CPU-bound work. The kernel may preempt such a thread for a long time, and that would stall the store.
pub fn cease_to_be_worker() {
    set_time_slice(DEFAULT_TIME_SLICE_NS);
    IS_WORKER.set(false);
}

/// The engines, transport, clock and callbacks that a store runs on.
pub struct Drivers {
    /// The engine that holds the applied state of all regions.
    pub engine: Arc<dyn Engine>,
    /// The engine that stores the Raft logs of all regions.
    pub log: Arc<dyn LogEngine>,
    /// The transport to other stores.
    pub transport: Arc<dyn Transport>,
    /// The monotonic clock.
    pub clock: Arc<dyn MonotonicClock>,
    /// How many bytes this process may still write to the disk.
    pub free_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Called, from any thread, when the store cannot continue: a log write or sync failed, or a record is corrupt. The
    /// process must then exit at once, because acknowledged writes may not be on disk.
    pub failed: Arc<dyn Fn(String) + Send + Sync>,
    /// Starts and supervises the threads.
    pub tasks: Arc<tasks::TaskRegistry>,
}

/// A running store. Dropping it stops its threads, and pending requests fail with an unknown outcome.
pub struct RunningStore {
    stop_requested: Arc<AtomicBool>,
    // Each field joins its threads when it is dropped, in this order. The others serve the store loop, so they end
    // after it. Maintenance is last, because it syncs the engine.
    store_loop_thread: ThreadJoinGuard,
    _monitor: monitor::MonitorThread,
    _snapshots: snapshots::SnapshotWorkers,
    _hasher: hasher::ConsistencyHashWorker,
    _maintenance: maintenance::MaintenanceThread,
}

impl RunningStore {
    /// Starts the threads of a store.
    pub fn start(core: StoreCore, handle: StoreHandle, drivers: Drivers) -> std::io::Result<RunningStore> {
        let stopping = Arc::new(AtomicBool::new(false));
        let work = Arc::new(monitor::EngineWork::new(core.config().apply_workers));
        let monitor = monitor::MonitorThread::start(&drivers, handle.clone(), work.clone())?;
        let maintenance = maintenance::MaintenanceThread::start(&drivers, handle.clone(), work.clone())?;
        let snapshots = snapshots::SnapshotWorkers::start(&drivers, handle.clone())?;
        let hasher = hasher::ConsistencyHashWorker::start(&drivers, handle.clone())?;

        let log_writer = LogWriter::new(&drivers, handle.clone());
        let has_pool = core.config().apply_workers > 0;
        let log_thread =
            if has_pool { Some(LogThread::start(&drivers, log_writer.clone(), work.clone())?) } else { None };

        let hash_queue = hasher.queue.clone();
        let store_loop = StoreLoop {
            apply_driver: apply::ApplyDriver::start(&drivers, core.config(), handle.clone(), hash_queue, work.clone())?,
            work,
            core,
            handle: handle.clone(),
            log_writer,
            log_thread,
            transport: drivers.transport,
            clock: drivers.clock,
            engine_sync_trigger: maintenance.engine_sync_trigger.clone(),
            snapshot_queues: snapshots.queues.clone(),
            stop_requested: stopping.clone(),
            queued_log_writes: Vec::new(),
            deferred_apply_tasks: Vec::new(),
            inline_poll_state: InlineStorePollState::default(),
        };

        // `shared` holds the loop's state while its thread is parked, so that worker threads can borrow it.
        let shared = Arc::new(Mutex::new(Some(store_loop)));
        let thread_shared = shared.clone();
        let is_stopping = stopping.clone();
        let mut held_loop = None;
        let thread = drivers.tasks.spawn_vital_thread("store-loop", drivers.failed, move || {
            set_time_slice(SHORT_TIME_SLICE_NS);
            run_store_loop(&thread_shared, &mut held_loop, &is_stopping)
        })?;

        // A worker handles its event itself if the store loop sleeps. Otherwise, or if work remains, it wakes the loop.
        let loop_thread = thread.thread().clone();
        handle.set_waker(move || {
            let is_handled = IS_WORKER.get() && try_poll_on_caller_thread(&shared);
            if !is_handled {
                loop_thread.unpark();
            }
        });

        Ok(RunningStore {
            stop_requested: stopping,
            store_loop_thread: ThreadJoinGuard(Some(thread)),
            _monitor: monitor,
            _snapshots: snapshots,
            _hasher: hasher,
            _maintenance: maintenance,
        })
    }
}

impl Drop for RunningStore {
    fn drop(&mut self) {
        self.stop_requested.store(true, Ordering::Release);
        if let Some(thread) = &self.store_loop_thread.0 {
            thread.thread().unpark();
        }
    }
}

/// Joins a thread when it is dropped.
#[derive(Default)]
struct ThreadJoinGuard(Option<JoinHandle<()>>);

impl Drop for ThreadJoinGuard {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // Ignore a panic: the thread has already printed it.
            let _ = thread.join();
        }
    }
}

/// Extracts the message from a panic's payload.
pub fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|s| s.to_string())).unwrap_or_else(|| "a panic".into())
}

fn catch_panic<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panic_message(&*panic)))
}

/// Processes the store's events on the calling worker thread, if the store loop sleeps and no other worker does so.
/// Returns whether no work remains.
fn try_poll_on_caller_thread(shared: &Mutex<Option<StoreLoop>>) -> bool {
    let Some(mut sleeping_loop) = shared.try_lock() else { return false };
    sleeping_loop.as_mut().is_some_and(StoreLoop::poll_on_caller_thread)
}

/// Runs the store's event loop on its dedicated thread. Before the thread sleeps, it puts the `StoreLoop` into
/// `shared`, so that worker threads can process events meanwhile. At all other times `shared` is empty.
fn run_store_loop(
    shared: &Mutex<Option<StoreLoop>>,
    held_loop: &mut Option<StoreLoop>,
    stopping: &AtomicBool,
) -> Result<(), String> {
    // Run the first iteration at once, so that committed entries are applied and a sole voter becomes leader without
    // waiting for a tick.
    let mut is_first = true;
    loop {
        // Take the state back from the worker threads. A failure that one of them has hit ends the store here.
        *held_loop = shared.lock().take();
        let Some(store_loop) = held_loop else { return Ok(()) };
        if let Some(reason) = store_loop.inline_poll_state.fatal_error.take() {
            return Err(reason);
        }

        let pause = loop {
            if stopping.load(Ordering::Acquire) {
                return Ok(());
            }

            if store_loop.is_stalled() {
                std::thread::park_timeout(STALL_POLL);
                continue;
            }

            let events = store_loop.handle.take_events();
            let now = store_loop.clock.now();
            let next_turn = store_loop.core.next_turn();
            if std::mem::take(&mut is_first) || !events.is_empty() || now >= next_turn {
                let completed = store_loop.process_events_and_apply(events)?;
                store_loop.run_until_idle(completed)?;
            } else if !store_loop.is_idle() {
                // A worker or an earlier iteration has left disk work behind.
                let completed = if store_loop.queued_log_writes.is_empty() {
                    store_loop.run_deferred_apply_tasks()?
                } else {
                    Vec::new()
                };
                store_loop.run_until_idle(completed)?;
            } else {
                store_loop.inline_poll_state.loop_wakes_at = Some(next_turn);
                break next_turn.since(now);
            }
        };

        *shared.lock() = held_loop.take();
        // An event that arrived since the inbox was checked has already called `unpark`, so this returns at once.
        std::thread::park_timeout(pause);
    }
}

/// The state that worker threads need to process the store's events while the store loop's thread is parked.
#[derive(Default)]
struct InlineStorePollState {
    /// When the parked store loop will wake on its timer; `None` until it first parks.
    loop_wakes_at: Option<Instant>,
    /// Worker threads must not process the store's events before this time. It is set when one of them took longer than
    /// `SLOW_INLINE_EVENT_LOOP_THRESHOLD`.
    backoff_until: Option<Instant>,
    fatal_error: Option<String>,
}

/// The store's state machine, together with the engines and transport that execute its effects.
struct StoreLoop {
    core: StoreCore,
    handle: StoreHandle,
    apply_driver: apply::ApplyDriver,
    work: Arc<monitor::EngineWork>,
    log_writer: LogWriter,
    /// Without it, the loop writes the log itself.
    log_thread: Option<LogThread>,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn MonotonicClock>,
    engine_sync_trigger: maintenance::EngineSyncTrigger,
    snapshot_queues: snapshots::SnapshotTaskQueues,
    stop_requested: Arc<AtomicBool>,
    /// The log writes that have not started yet, in order.
    queued_log_writes: Vec<LogWrite>,
    /// The apply tasks deferred to the next loop iteration, in order.
    deferred_apply_tasks: Vec<ApplyTask>,
    inline_poll_state: InlineStorePollState,
}

impl StoreLoop {
    fn is_idle(&self) -> bool {
        self.queued_log_writes.is_empty()
            && self.deferred_apply_tasks.is_empty()
            && self.inline_poll_state.fatal_error.is_none()
    }

    fn is_stalled(&self) -> bool {
        self.log_thread.is_some() && self.work.delegated_work_age(self.clock.now()) > MAX_DELEGATED_WORK_AGE
    }

    /// Processes the store's queued events on the calling worker thread, while the store loop's own thread sleeps.
    /// Returns `false` if work remains, so that the caller must wake that thread.
    fn poll_on_caller_thread(&mut self) -> bool {
        let started_at = self.clock.now();
        // A worker has its own client to serve, so it declines after a recent slow turn.
        let may_be_slow = Some(started_at) < self.inline_poll_state.backoff_until;
        if self.inline_poll_state.loop_wakes_at.is_none() || !self.is_idle() || may_be_slow || self.is_stalled() {
            return false;
        }

        // A worker applies only a single small write, and that of a follower only if no log write must come first. The
        // rest is left to the loop.
        let turns = || {
            let mut events = self.handle.take_events();
            loop {
                let may_apply = self.process_events(events)? || self.log_thread.is_some();
                let tasks = &self.deferred_apply_tasks;
                if !may_apply || tasks.is_empty() || !is_one_small_write(tasks) {
                    return Ok(());
                }

                events = self.run_deferred_apply_tasks()?;
                if events.is_empty() {
                    return Ok(());
                }
            }
        };
        self.inline_poll_state.fatal_error = catch_panic(turns).err();

        let now = self.clock.now();
        if now.since(started_at) > SLOW_INLINE_EVENT_LOOP_THRESHOLD {
            self.inline_poll_state.backoff_until = Some(now + SLOW_INLINE_EVENT_LOOP_BACKOFF);
        }
        // The loop must also wake if its timer is now set too late.
        self.is_idle() && self.inline_poll_state.loop_wakes_at <= Some(self.core.next_turn())
    }

    /// Alternates event processing and log writes until no completion event or write is pending.
    fn run_until_idle(&mut self, mut completed: Vec<Event>) -> Result<(), String> {
        while (!completed.is_empty() || !self.queued_log_writes.is_empty())
            && !self.stop_requested.load(Ordering::Acquire)
        {
            // Handle finished work before starting the next log write, so that the replies to applied proposals do not
            // wait for the disk.
            if !completed.is_empty() {
                completed = self.process_events_and_apply(completed)?;
            }
            if let Some(written) = self.log_writer.write(&mut self.queued_log_writes)? {
                completed.push(written);
                completed.extend(self.handle.take_events());
            }
        }
        Ok(())
    }

    /// Passes events to the state machine, and then applies the committed entries. Followers put that off until after
    /// the pending log write. Returns the events that report the applied entries.
    fn process_events_and_apply(&mut self, events: Vec<Event>) -> Result<Vec<Event>, String> {
        // Followers write their log before they apply, because the leader's commit waits only for the log write.
        let has_deferred_applies = !self.deferred_apply_tasks.is_empty();
        let is_apply_urgent = self.process_events(events)?;
        let defers_apply = !is_apply_urgent && !has_deferred_applies && !self.queued_log_writes.is_empty();
        if defers_apply || self.deferred_apply_tasks.is_empty() {
            return Ok(Vec::new());
        }
        self.run_deferred_apply_tasks()
    }

    /// Passes events to `StoreCore`, then sends the resulting answers and messages, and queues the disk work. Returns
    /// whether a region that this store leads has entries to apply, or entries have waited for another thread.
    fn process_events(&mut self, mut events: Vec<Event>) -> Result<bool, String> {
        // Finished work of the other threads becomes events, and releases the tasks that were queued behind it.
        let task_count = self.deferred_apply_tasks.len();
        self.apply_driver.collect_results(&mut events, &mut self.deferred_apply_tasks)?;
        let has_late_tasks = self.deferred_apply_tasks.len() > task_count;

        let mut effects: Effects = self.core.turn(self.clock.now(), events);
        // Publish before sending: readers must stop using a lease before TimeoutNow leaves.
        self.handle.answer(&mut effects);
        for (store, messages) in effects.sends {
            send_messages_in_batches(messages, |frame| self.transport.send(store, frame));
        }

        match (&self.log_thread, effects.log) {
            (Some(thread), Some(write)) => thread.push(write)?,
            (_, write) => self.queued_log_writes.extend(write),
        }
        if effects.maintenance {
            self.engine_sync_trigger.request_engine_sync();
        }
        for task in effects.snapshots {
            self.snapshot_queues.push(task);
        }
        self.deferred_apply_tasks.extend(effects.apply);
        Ok(effects.leader_applies || has_late_tasks)
    }

    fn run_deferred_apply_tasks(&mut self) -> Result<Vec<Event>, String> {
        self.apply_driver.apply(std::mem::take(&mut self.deferred_apply_tasks))
    }
}

/// Splits the messages for one store into size-limited batches, because a peer that catches up gets very many at once.
fn send_messages_in_batches(messages: Vec<RaftMessage>, mut send: impl FnMut(Vec<RaftMessage>)) {
    if messages.len() == 1 {
        return send(messages);
    }

    let mut frame = Vec::with_capacity(messages.len());
    let mut bytes = 0;
    for message in messages {
        // The envelope counts too, because it may have a region's borders or many resolved timestamps.
        let message_bytes = prost::Message::encoded_len(&message);
        if bytes > 0 && bytes + message_bytes > TARGET_MESSAGE_BATCH_BYTES {
            send(std::mem::take(&mut frame));
            bytes = 0;
        }
        bytes += message_bytes;
        frame.push(message);
    }
    send(frame);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn big_batches_are_cut_and_nothing_is_lost() {
        let message = |bytes: usize| RaftMessage { message: vec![7; bytes].into(), ..RaftMessage::default() };
        let mut frames = Vec::new();
        let sizes = [10, TARGET_MESSAGE_BATCH_BYTES + 1, 20, TARGET_MESSAGE_BATCH_BYTES - 40, 20];
        send_messages_in_batches(sizes.map(message).to_vec(), |frame| frames.push(frame.len()));
        assert_eq!(frames, [1, 1, 2, 1]);
    }

    #[test]
    fn envelopes_count_towards_a_batch() {
        let range = proto::KeyRange::new(vec![1; 8 << 10], vec![2; 8 << 10]);
        let vote = RaftMessage { range: Some((&range).into()), ..RaftMessage::default() };
        let mut frames = Vec::new();
        send_messages_in_batches(vec![vote; 300], |frame| frames.push(frame.len()));
        assert_eq!(frames, [255, 45]);
    }
}
