//! What a task waits for, and how its time divides among the causes.
//!
//! ```text
//!   code that may wait ── begin(event) ──► Timeline ◄── suspend, resume ── the task's scope, or its parked thread
//!                                             ├──► event(), sample()       pg_stat_activity, the history of waits
//!                                             └──► measure()               a statement's time by cause
//! ```
//!
//! [`begin`] only names what the task would wait for. Time counts for that event while the task is suspended, so a wait
//! that ends at once reads no clock. Of several open waits the one with the lowest number counts, and so the times of a
//! task add up to its duration.
//!
//! A request to another node is one wait here. Its response says what the store has waited for, and [`RemoteCall`] moves
//! that part to its true cause.
//!
//! The timeline lies in a thread-local variable while its task is polled. Spawned tasks have none: whoever awaits one
//! names that wait, or takes over the waits of a task of [`read_ahead`]. No time is measured without [`super::resource_group::measure_with`].

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    ops::{Index, IndexMut},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, channel::oneshot, future::BoxFuture};
use parking_lot::Mutex;
pub use proto::wire::WaitEvent;
use proto::{
    Timestamp,
    wire::{CauseTimes, StoreWaits},
};
use raftstore::Instant;

use super::resource_group::clocks;

/// A task that has run for this long may have lost its core meanwhile, so the kernel is asked. That takes system calls.
const LONG_RUN: Duration = Duration::from_millis(2);
/// The number of values of [`WaitEvent`].
const EVENTS: usize = WaitEvent::Other as usize + 1;

/// What time is spent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Computing.
    Cpu,
    /// Being ready to compute, without a core.
    CpuWait,
    /// Waiting for other transactions.
    Lock,
    /// Waiting for the network, and for what other nodes compute.
    OtherNodes,
    /// Waiting until a write is on the disks of a majority.
    RaftAndDisk,
    /// Being held back by a share, by memory or by flow control.
    Admission,
    /// Waiting for anything else, such as the client.
    Other,
}

impl Cause {
    /// All causes.
    pub const ALL: [Cause; 7] = [
        Cause::Cpu,
        Cause::CpuWait,
        Cause::Lock,
        Cause::OtherNodes,
        Cause::RaftAndDisk,
        Cause::Admission,
        Cause::Other,
    ];

    /// Returns the cause of the time in which a task has `event`.
    pub fn of(event: WaitEvent) -> Cause {
        use WaitEvent::*;
        match event {
            None | Columnar | ReadAhead => Cause::Cpu,
            CpuSlot | CpuCore => Cause::CpuWait,
            Relation | Advisory | SafeSnapshot | Transaction | Tuple => Cause::Lock,
            Lease | Store | Timestamp | Retry => Cause::OtherNodes,
            SyncRep | WriteInFlight | ReadIndex => Cause::RaftAndDisk,
            CpuShare | Memory | FlowControl => Cause::Admission,
            Sleep | ClientRead | ClientWrite | Other => Cause::Other,
        }
    }

    /// Returns the cause's name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Cpu => "cpu",
            Cause::CpuWait => "cpu_wait",
            Cause::Lock => "lock",
            Cause::OtherNodes => "other_nodes",
            Cause::RaftAndDisk => "raft_and_disk",
            Cause::Admission => "admission",
            Cause::Other => "other",
        }
    }
}

/// A time for each cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times([u64; Cause::ALL.len()]);

impl Index<Cause> for Times {
    /// Nanoseconds.
    type Output = u64;
    fn index(&self, cause: Cause) -> &u64 {
        &self.0[cause as usize]
    }
}

impl IndexMut<Cause> for Times {
    fn index_mut(&mut self, cause: Cause) -> &mut u64 {
        &mut self.0[cause as usize]
    }
}

impl From<Times> for CauseTimes {
    fn from(Times([cpu, cpu_wait, lock, other_nodes, raft_and_disk, admission, other]): Times) -> Self {
        CauseTimes { cpu, cpu_wait, lock, other_nodes, raft_and_disk, admission, other }
    }
}

impl From<CauseTimes> for Times {
    fn from(CauseTimes { cpu, cpu_wait, lock, other_nodes, raft_and_disk, admission, other }: CauseTimes) -> Self {
        Times([cpu, cpu_wait, lock, other_nodes, raft_and_disk, admission, other])
    }
}

impl std::ops::AddAssign for Times {
    fn add_assign(&mut self, more: Times) {
        self.0.iter_mut().zip(more.0).for_each(|(time, more)| *time = time.saturating_add(more));
    }
}

/// What a task waited for at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wait {
    /// The kind of wait.
    pub event: WaitEvent,
    /// For a lock: its key; otherwise empty.
    pub key: Bytes,
    /// For a lock: the transaction that held it when the wait began; otherwise zero.
    pub holder: Timestamp,
}

/// The waits and the times of one task.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The [`WaitEvent`] of the suspended task; `None` while it runs.
    event: AtomicI32,
    /// Whether a suspension must lock `state`, because a wait is open or times are measured.
    is_watched: AtomicBool,
    state: Mutex<State>,
}

/// The pure part of a [`Timeline`].
#[derive(Debug, Default)]
struct State {
    /// The number of open waits of each event, and a bit for each that is above zero.
    open_counts: [u32; EVENTS],
    open_events: u32,
    /// The key and the holder of the last lock that was waited for.
    lock: (Bytes, Timestamp),
    measurements: u32,
    /// While times are measured: up to when they are in `times`.
    counted_until: Option<Instant>,
    times: Times,
    /// When a sample has met requests to other nodes, none of which has told of a wait since.
    unresolved_sample: Option<Instant>,
    /// What the store of that request was waiting for.
    resolved_sample: Option<Wait>,
    /// The task of [`read_ahead`] that is awaited.
    awaited_task: Option<Arc<Timeline>>,
    /// Whether only waits are of interest, so that the kernel is never asked.
    ignores_runs: bool,
}

impl State {
    fn first_open_event(&self) -> WaitEvent {
        WaitEvent::try_from(self.open_events.trailing_zeros() as i32).unwrap_or(WaitEvent::Other)
    }

    /// Counts the time until `now` for `event`. `core_wait_share` gives the share of a long run that had no core.
    fn count(&mut self, event: WaitEvent, now: Instant, core_wait_share: impl FnOnce() -> f64) {
        let Some(since) = self.counted_until.replace(now) else { return };
        let time = now.since(since);
        let mut nanos = time.as_nanos() as u64;
        if event == WaitEvent::None && time >= LONG_RUN && !self.ignores_runs {
            let waited = (nanos as f64 * core_wait_share()) as u64;
            self.times[Cause::CpuWait] += waited;
            nanos -= waited.min(nanos);
        }
        self.times[Cause::of(event)] += nanos;
    }

    /// Moves what a store has waited for out of the time for other nodes. `before` are the times when the request was
    /// sent. Parallel requests overlap, so only what exceeds the time that another one has moved is moved.
    fn move_store_waits(&mut self, before: &Times, waits: &StoreWaits) {
        for (event, nanos) in store_waits(waits) {
            let cause = Cause::of(event);
            let missing = nanos.saturating_sub(self.times[cause].saturating_sub(before[cause]));
            let moved = missing.min(self.times[Cause::OtherNodes].saturating_sub(before[Cause::OtherNodes]));
            self.times[Cause::OtherNodes] -= moved;
            self.times[cause] += moved;
        }
    }

    /// Divides the time for a task of [`read_ahead`], which has counted as CPU since `before`, as that task has spent its own.
    fn take_over_waits(&mut self, before: &Times, task: &Times) {
        let waited = self.times[Cause::Cpu].saturating_sub(before[Cause::Cpu]);
        let share = (waited as f64 / task.0.iter().sum::<u64>().max(1) as f64).min(1.0);
        for cause in Cause::ALL {
            let moved = ((task[cause] as f64 * share) as u64).min(self.times[Cause::Cpu]);
            self.times[Cause::Cpu] -= moved;
            self.times[cause] += moved;
        }
    }

    /// Decides what a sample has met that was taken during a request that was sent at `sent_at`. The order of the
    /// store's waits is unknown. Any fixed one gives each of them its share of many samples.
    fn resolve_sample(&mut self, sent_at: Instant, waits: &StoreWaits) {
        let Some(sampled_at) = self.unresolved_sample.filter(|sampled_at| *sampled_at >= sent_at) else { return };
        let mut offset = sampled_at.since(sent_at).as_nanos() as u64;
        for (event, nanos) in store_waits(waits) {
            if offset < nanos {
                self.resolved_sample = Some(wait_of(event, &waits.lock_key, Timestamp(waits.lock_holder)));
                self.unresolved_sample = None;
                return;
            }
            offset -= nanos;
        }
    }
}

fn store_waits(waits: &StoreWaits) -> [(WaitEvent, u64); 3] {
    [
        (WaitEvent::Tuple, waits.lock_ns),
        (WaitEvent::FlowControl, waits.admission_ns),
        (WaitEvent::SyncRep, waits.raft_ns),
    ]
}

fn wait_of(event: WaitEvent, key: &Bytes, holder: Timestamp) -> Wait {
    if matches!(event, WaitEvent::Tuple | WaitEvent::Transaction | WaitEvent::Relation) {
        Wait { event, key: key.clone(), holder }
    } else {
        Wait { event, ..Wait::default() }
    }
}

impl Timeline {
    /// Returns what the task waits for now. A request to another node is [`WaitEvent::Store`], whatever happens there.
    pub fn event(&self) -> WaitEvent {
        WaitEvent::try_from(self.event.load(Relaxed)).unwrap_or_default()
    }

    /// Returns what the task waits for now. If that is another node, [`Timeline::take_resolved_sample`] later tells more.
    pub fn sample(&self) -> Wait {
        let mut state = self.state.lock();
        let event = self.event();
        state.unresolved_sample = now().filter(|_| event == WaitEvent::Store);
        state.resolved_sample = None;
        let task = state.awaited_task.as_ref().filter(|_| event == WaitEvent::ReadAhead);
        let of_task =
            task.map(|task| task.sample()).filter(|wait| !matches!(wait.event, WaitEvent::None | WaitEvent::Other));
        of_task.unwrap_or_else(|| wait_of(event, &state.lock.0, state.lock.1))
    }

    /// Creates the timeline of a task that works for another, which will ask only for its waits.
    fn of_helper() -> Arc<Self> {
        Arc::new(Timeline {
            state: Mutex::new(State { ignores_runs: true, ..State::default() }),
            ..Timeline::default()
        })
    }

    /// Returns what another node was waiting for at the last sample, if it has answered and was waiting.
    pub fn take_resolved_sample(&self) -> Option<Wait> {
        self.state.lock().resolved_sample.take()
    }

    /// Measures times from `now` on, until the result is dropped. The task must be running.
    pub fn measure(self: &Arc<Self>, now: Instant) -> Measurement {
        let mut state = self.state.lock();
        if clocks().is_some() {
            state.count(WaitEvent::None, now, core_wait_share);
        }
        state.measurements += 1;
        self.update_watch(&state);
        Measurement { timeline: Arc::clone(self), before: state.times }
    }

    fn update_watch(&self, state: &State) {
        self.is_watched.store(state.open_events != 0 || state.counted_until.is_some(), Relaxed);
    }

    fn suspend(&self) {
        let event = if self.is_watched.load(Relaxed) { self.count_until_now() } else { WaitEvent::Other };
        self.event.store(event.into(), Relaxed);
    }

    fn resume(&self) {
        if self.is_watched.load(Relaxed) {
            self.count_until_now();
        }
        self.event.store(WaitEvent::None.into(), Relaxed);
    }

    /// Counts the time of the present event. Returns the event that a suspension would have.
    fn count_until_now(&self) -> WaitEvent {
        let mut state = self.state.lock();
        if state.counted_until.is_some()
            && let Some(now) = now()
        {
            state.count(self.event(), now, core_wait_share);
        }
        state.first_open_event()
    }
}

/// A measurement of a task's times. Several may overlap, as those of a cursor and of the statements beside it do.
#[derive(Debug)]
pub struct Measurement {
    timeline: Arc<Timeline>,
    before: Times,
}

impl Measurement {
    /// Returns the times from the measurement's start until `now`. The task must be running.
    pub fn times(&self, now: Instant) -> Times {
        let mut state = self.timeline.state.lock();
        if state.counted_until.is_some() {
            state.count(WaitEvent::None, now, core_wait_share);
        }
        Times(std::array::from_fn(|at| state.times.0[at].saturating_sub(self.before.0[at])))
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let mut state = self.timeline.state.lock();
        state.measurements -= 1;
        if state.measurements == 0 {
            state.counted_until = None;
            self.timeline.update_watch(&state);
        }
    }
}

fn now() -> Option<Instant> {
    clocks().map(|clocks| (clocks.now)())
}

thread_local! {
    /// `None` outside of a [`scope`].
    static CURRENT: RefCell<Option<Option<Arc<Timeline>>>> = const { RefCell::new(None) };
    /// The thread's CPU time and its time without a core, at the last call of [`core_wait_share`].
    static LAST_SCHEDULER_TIMES: Cell<(Duration, Duration)> = const { Cell::new((Duration::ZERO, Duration::ZERO)) };
}

/// Returns which share of the time that the calling thread was ready to run it had no core, since the last call.
fn core_wait_share() -> f64 {
    let Some(clocks) = clocks() else { return 0.0 };
    let (ran, waited) = ((clocks.thread_time)(), (clocks.run_delay)());
    let (ran_before, waited_before) = LAST_SCHEDULER_TIMES.replace((ran, waited));
    let waited = waited.saturating_sub(waited_before);
    if waited.is_zero() { 0.0 } else { waited.div_duration_f64(waited + ran.saturating_sub(ran_before)) }
}

fn current() -> Option<Arc<Timeline>> {
    CURRENT.with_borrow(|current| current.clone().flatten())
}

/// Makes a task's timeline the thread's for one poll, and takes it back when dropped, also after a panic.
struct PollScope<'a>(&'a mut Option<Option<Arc<Timeline>>>);

impl PollScope<'_> {
    fn swap(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

impl Drop for PollScope<'_> {
    fn drop(&mut self) {
        self.swap();
        if let Some(Some(timeline)) = self.0 {
            timeline.suspend();
        }
    }
}

/// Runs `future` on `timeline`, or on the one that it later names with [`enter`]. Returns its output and its last
/// timeline.
pub fn scope<F: Future + Unpin>(
    timeline: Option<Arc<Timeline>>,
    mut future: F,
) -> impl Future<Output = (F::Output, Option<Arc<Timeline>>)> {
    let mut timeline = Some(timeline);
    poll_fn(move |context| {
        if let Some(Some(timeline)) = &timeline {
            timeline.resume();
        }
        let mut poll_scope = PollScope(&mut timeline);
        poll_scope.swap();
        let polled = future.poll_unpin(context);
        drop(poll_scope);
        polled.map(|output| (output, timeline.take().flatten()))
    })
}

/// Puts the calling task on `timeline` from now on. Does nothing outside of [`scope`].
pub fn enter(timeline: &Arc<Timeline>) {
    CURRENT.with_borrow_mut(|current| {
        if let Some(current) = current
            && !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, timeline))
        {
            timeline.resume();
            *current = Some(Arc::clone(timeline));
        }
    });
}

/// Runs `park`, which blocks the thread of the calling task, and counts that as a suspension.
pub fn while_parked<T>(park: impl FnOnce() -> T) -> T {
    let Some(timeline) = current() else { return park() };
    timeline.suspend();
    let result = park();
    timeline.resume();
    result
}

/// An open wait, which ends when this is dropped.
#[must_use]
pub struct WaitGuard(Option<Arc<Timeline>>, WaitEvent);

/// Says that the calling task waits for `event` whenever it is suspended, until the result is dropped.
pub fn begin(event: WaitEvent) -> WaitGuard {
    let timeline = current();
    if let Some(timeline) = &timeline {
        let mut state = timeline.state.lock();
        state.open_counts[event as usize] += 1;
        state.open_events |= 1 << event as u32;
        timeline.update_watch(&state);
    }
    WaitGuard(timeline, event)
}

/// Awaits `future`, and names that wait if it is not ready at once.
pub fn during<F: Future + Unpin>(event: WaitEvent, mut future: F) -> impl Future<Output = F::Output> {
    let mut wait = None;
    poll_fn(move |context| {
        let polled = future.poll_unpin(context);
        wait = polled.is_pending().then(|| wait.take().unwrap_or_else(|| begin(event)));
        polled
    })
}

/// Like [`begin`], for the lock of `key`. `holder` is zero if it is not known.
pub fn begin_lock(event: WaitEvent, key: &Bytes, holder: Timestamp) -> WaitGuard {
    let guard = begin(event);
    if let Some(timeline) = &guard.0 {
        timeline.state.lock().lock = (key.clone(), holder);
    }
    guard
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        let WaitGuard(Some(timeline), event) = self else { return };
        let mut state = timeline.state.lock();
        state.open_counts[*event as usize] -= 1;
        if state.open_counts[*event as usize] == 0 {
            state.open_events &= !(1 << *event as u32);
            timeline.update_watch(&state);
        }
    }
}

/// The wait for a request to another node's store.
#[must_use]
pub struct RemoteCall {
    wait: WaitGuard,
    sent_at: Option<Instant>,
    times_before: Times,
}

impl RemoteCall {
    /// Begins the wait.
    pub fn begin() -> Self {
        let wait = begin(WaitEvent::Store);
        let sent_at = wait.0.as_ref().and_then(|_| now());
        let times_before = wait.0.as_ref().map(|timeline| timeline.state.lock().times).unwrap_or_default();
        RemoteCall { wait, sent_at, times_before }
    }

    /// Ends the wait, with what the response says of the store's own waits.
    pub fn end(self, waits: Option<&StoreWaits>) {
        let (Some(timeline), Some(sent_at)) = (&self.wait.0, self.sent_at) else { return };
        let none = StoreWaits::default();
        let mut state = timeline.state.lock();
        state.move_store_waits(&self.times_before, waits.unwrap_or(&none));
        state.resolve_sample(sent_at, waits.unwrap_or(&none));
    }
}

/// The reader's end of a task that reads ahead.
pub struct ReadAhead<T> {
    task: Arc<Timeline>,
    output: oneshot::Receiver<T>,
}

/// Splits `future` into a task to spawn, and its reader's end.
pub fn read_ahead<T: Send + 'static>(future: BoxFuture<'static, T>) -> (BoxFuture<'static, ()>, ReadAhead<T>) {
    let (send, output) = oneshot::channel();
    let timeline = Timeline::of_helper();
    let reader = ReadAhead { task: Arc::clone(&timeline), output };
    let task = async move {
        let _measurement = now().map(|now| timeline.measure(now));
        // The send fails if the reader was dropped.
        let _ = send.send(scope(Some(timeline), future).await.0);
    };
    (task.boxed(), reader)
}

impl<T> ReadAhead<T> {
    /// Waits for the task's output; `None` if it was dropped. That time counts for what the task has waited for.
    pub async fn output(self) -> Option<T> {
        let wait = begin(WaitEvent::ReadAhead);
        let Some(timeline) = &wait.0 else { return self.output.await.ok() };
        let before = {
            let mut state = timeline.state.lock();
            state.awaited_task = Some(Arc::clone(&self.task));
            state.times
        };

        let output = self.output.await.ok();
        let of_task = self.task.state.lock().times;
        let mut state = timeline.state.lock();
        state.awaited_task = None;
        state.take_over_waits(&before, &of_task);
        output
    }
}

/// Runs `future`, which serves another node's request. Returns its output, and its waits if it had any.
pub async fn serve<F: Future + Unpin>(future: F) -> (F::Output, Option<Box<StoreWaits>>) {
    let timeline = Timeline::of_helper();
    let _measurement = now().map(|now| timeline.measure(now));
    let (output, timeline) = scope(Some(timeline), future).await;

    let waits = timeline.and_then(|timeline| {
        let State { times, lock: (lock_key, holder), .. } = &mut *timeline.state.lock();
        let [lock_ns, raft_ns, admission_ns] = [Cause::Lock, Cause::RaftAndDisk, Cause::Admission].map(|of| times[of]);
        let lock_key = std::mem::take(lock_key);
        (lock_ns + raft_ns + admission_ns > 0)
            .then(|| Box::new(StoreWaits { lock_ns, raft_ns, admission_ns, lock_key, lock_holder: holder.0 }))
    });
    (output, waits)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    fn milliseconds(state: &State) -> [u64; 7] {
        state.times.0.map(|nanos| nanos / MS)
    }

    #[test]
    fn a_suspended_task_shows_its_most_specific_wait() {
        let timeline = Arc::<Timeline>::default();
        let task = async {
            let _retry = begin(WaitEvent::Retry);
            let lock = begin_lock(WaitEvent::Tuple, &Bytes::from("k"), Timestamp(7));
            tokio::task::yield_now().await;
            drop(lock);
            assert_eq!(current().unwrap().event(), WaitEvent::None);
            std::future::pending::<()>().await;
        };
        let mut task = scope(Some(Arc::clone(&timeline)), task.boxed());

        assert!((&mut task).now_or_never().is_none());
        assert_eq!(timeline.sample(), Wait { event: WaitEvent::Tuple, key: "k".into(), holder: Timestamp(7) });
        assert!((&mut task).now_or_never().is_none());
        assert_eq!(timeline.sample(), Wait { event: WaitEvent::Retry, ..Wait::default() });
        assert!(current().is_none());
    }

    #[test]
    fn only_a_long_run_is_split_into_computing_and_waiting_for_a_core() {
        let mut state = State { counted_until: Some(at(0)), ..State::default() };
        state.count(WaitEvent::None, at(1), || panic!("a short run makes no system call"));
        state.count(WaitEvent::Tuple, at(11), || panic!("nor does a wait"));
        state.count(WaitEvent::None, at(51), || 0.75);
        assert_eq!(milliseconds(&state), [11, 30, 10, 0, 0, 0, 0]);
    }

    #[test]
    fn a_reader_takes_over_the_waits_of_the_task_that_reads_ahead() {
        let timeline = Arc::<Timeline>::default();
        let (mut task, output) = read_ahead(during(WaitEvent::Store, std::future::pending::<()>()).boxed());
        let mut reader = scope(Some(Arc::clone(&timeline)), output.output().boxed());
        assert!((&mut reader).now_or_never().is_none() && (&mut task).now_or_never().is_none());
        assert_eq!(timeline.sample().event, WaitEvent::Store);

        let mut state = State { counted_until: Some(at(0)), ..State::default() };
        state.count(WaitEvent::ReadAhead, at(50), || 0.0);
        state.take_over_waits(&Times::default(), &Times([20 * MS, 0, 0, 80 * MS, 0, 0, 0]));
        assert_eq!(milliseconds(&state), [10, 0, 0, 40, 0, 0, 0]);
    }

    #[test]
    fn the_waits_of_parallel_requests_overlap() {
        let mut state = State { counted_until: Some(at(0)), ..State::default() };
        let raft = |ms| StoreWaits { raft_ns: ms * MS, ..StoreWaits::default() };
        state.count(WaitEvent::Store, at(55), || 0.0);
        state.move_store_waits(&Times::default(), &raft(5));
        state.count(WaitEvent::Store, at(57), || 0.0);
        state.move_store_waits(&Times::default(), &raft(7));
        assert_eq!(milliseconds(&state), [0, 0, 0, 50, 7, 0, 0]);

        state.move_store_waits(&Times::default(), &raft(1_000));
        assert_eq!(milliseconds(&state), [0, 0, 0, 0, 57, 0, 0], "a store cannot add time");
    }

    #[test]
    fn samples_of_a_request_meet_each_wait_of_the_store_by_its_share() {
        let waits = StoreWaits { lock_ns: 6 * MS, raft_ns: 3 * MS, lock_key: "k".into(), ..StoreWaits::default() };
        let met = Vec::from_iter((100..110).map(|ms| {
            let mut state = State { unresolved_sample: Some(at(ms)), ..State::default() };
            state.resolve_sample(at(100), &waits);
            state.resolved_sample.map(|wait| (wait.event, wait.key.len()))
        }));
        assert_eq!(met[..6], [Some((WaitEvent::Tuple, 1)); 6]);
        assert_eq!(met[6..9], [Some((WaitEvent::SyncRep, 0)); 3]);
        assert_eq!(met[9], None);
    }
}
