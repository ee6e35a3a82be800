//! The *resource group* for which a task works, and the CPU time that each group uses.
//!
//! A resource group is a tenant: a database, or a role. The group lies in a thread-local variable while its task is
//! polled, so the code between a session and the transport does not pass it on. Requests carry it to the stores, and
//! the bulk tasks that a statement spawns inherit it.
//!
//! A runtime polls its tasks in arrival order, so a group with a thousand tasks would get nearly all of its time. While a
//! group is above its share, its bulk tasks therefore queue for a few permits, and only the holders reach the runtime.
//!
//! Reading a thread's CPU clock is a system call, so it is done rarely:
//!
//! - On a thread that tasks share, short polls are sampled. One in up to [`MAX_STRIDE`] is measured, and counts for
//!   that many. The choice is made before the poll, so the estimate has no bias.
//! - A thread that serves one session reads its clock at most once per [`DEDICATED_INTERVAL`], and loses nothing.
//!
//! Nothing is measured until [`measure_with`] has installed the clocks, so the simulator stays deterministic.

use std::{
    cell::RefCell,
    future::poll_fn,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::ready,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use raftstore::Instant;
use tokio::sync::Semaphore;

/// The weight of a group for which none is set, and of work that belongs to no group.
pub const DEFAULT_WEIGHT: u32 = 100;

/// At least one in this many polls of a task is measured, on average.
const MAX_STRIDE: u32 = 32;
/// A task's polls are measured about once per this much of their CPU time. A measurement takes two system calls, and
/// in a busy virtual machine up to 4 µs.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1);
/// The least time between two readings of a dedicated thread's CPU clock.
const DEDICATED_INTERVAL: Duration = Duration::from_millis(2);

/// The clocks with which CPU time is measured.
#[derive(Clone, Copy)]
pub struct CpuClocks {
    /// The CPU time that the calling thread has used.
    pub thread_time: fn() -> Duration,
    /// The time that the calling thread has waited for a core.
    pub run_delay: fn() -> Duration,
    /// The monotonic time, which must be much cheaper to read.
    pub now: fn() -> Instant,
}

static CLOCKS: OnceLock<CpuClocks> = OnceLock::new();

/// Installs the clocks for the whole process. Only the first call has an effect.
pub fn measure_with(clocks: CpuClocks) {
    CLOCKS.get_or_init(|| clocks);
}

/// Returns the clocks, once they are installed.
pub(super) fn clocks() -> Option<&'static CpuClocks> {
    CLOCKS.get()
}

/// What a scheduler needs to know of a resource group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Identifies the group in the cluster; 0 for work that belongs to none.
    pub group: u64,
    /// The group's claim relative to other groups; at least 1.
    pub weight: u32,
}

impl Default for Share {
    fn default() -> Self {
        Share { group: 0, weight: DEFAULT_WEIGHT }
    }
}

impl Share {
    /// Returns the share that another node has sent. The weight 0 stands for work that belongs to no group.
    pub fn from_wire(group: u64, weight: u32) -> Self {
        if weight == 0 { Share::default() } else { Share { group, weight } }
    }
}

impl From<&proto::wire::RequestHeader> for Share {
    fn from(header: &proto::wire::RequestHeader) -> Self {
        Share::from_wire(header.resource_group, header.resource_weight)
    }
}

/// The CPU time of one resource group on one node.
#[derive(Debug)]
pub struct CpuAccount {
    group: u64,
    weight: AtomicU32,
    /// 0 for no limit.
    max_threads: AtomicU32,
    /// Has `max_threads` permits while there is a limit. A bulk task holds one for each poll.
    poll_permits: Mutex<Option<Arc<Semaphore>>>,
    used_ns: AtomicU64,
    waited_ns: AtomicU64,
}

impl CpuAccount {
    /// Creates the empty account of the group with this [`Share::group`].
    pub fn new(group: u64) -> Self {
        CpuAccount {
            group,
            weight: AtomicU32::new(DEFAULT_WEIGHT),
            max_threads: AtomicU32::new(0),
            poll_permits: Mutex::new(None),
            used_ns: AtomicU64::new(0),
            waited_ns: AtomicU64::new(0),
        }
    }

    /// Returns the group's id and weight.
    pub fn share(&self) -> Share {
        Share { group: self.group, weight: self.weight.load(Relaxed) }
    }

    /// Sets the weight, which must be at least 1.
    pub fn set_weight(&self, weight: u32) {
        debug_assert!(weight > 0, "schedulers divide by the weight");
        self.weight.store(weight, Relaxed);
    }

    /// Returns how many long statements, and how many bulk tasks, of the group may compute at once; `None` unless it is
    /// above its share.
    pub fn max_threads(&self) -> Option<u32> {
        Some(self.max_threads.load(Relaxed)).filter(|threads| *threads > 0)
    }

    /// Sets [`CpuAccount::max_threads`], which must not be zero. A change releases the tasks that wait for a permit.
    pub fn set_max_threads(&self, threads: Option<u32>) {
        let mut poll_permits = self.poll_permits.lock();
        if threads == self.max_threads() {
            return;
        }
        self.max_threads.store(threads.unwrap_or(0), Relaxed);

        let new_permits = threads.map(|threads| Arc::new(Semaphore::new(threads as usize)));
        if let Some(old_permits) = std::mem::replace(&mut *poll_permits, new_permits) {
            old_permits.close();
        }
    }

    /// Returns the permits for polls of bulk tasks. Takes no lock unless the group is above its share.
    fn poll_permits(&self) -> Option<Arc<Semaphore>> {
        self.max_threads()?;
        self.poll_permits.lock().clone()
    }

    /// Returns the CPU time that the group's tasks have used.
    pub fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Relaxed))
    }

    /// Adds to [`CpuAccount::used`].
    pub fn charge(&self, time: Duration) {
        self.used_ns.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Returns how long admission control has made the group's sessions wait, summed over the sessions.
    pub fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited_ns.load(Relaxed))
    }

    /// Adds to [`CpuAccount::waited`].
    pub fn add_wait(&self, time: Duration) {
        self.waited_ns.fetch_add(time.as_nanos() as u64, Relaxed);
    }
}

/// The CPU time of one session, which counts for its resource group too.
#[derive(Debug)]
pub struct SessionAccount {
    group: Arc<CpuAccount>,
    unpaid_ns: AtomicU64,
}

impl SessionAccount {
    /// Creates the account of a session in `group`, with a first value for [`SessionAccount::unpaid`].
    pub fn new(group: Arc<CpuAccount>, unpaid: Duration) -> Self {
        SessionAccount { group, unpaid_ns: AtomicU64::new(unpaid.as_nanos() as u64) }
    }

    /// Returns the CPU time that the session has used since [`SessionAccount::settle`].
    pub fn unpaid(&self) -> Duration {
        Duration::from_nanos(self.unpaid_ns.load(Relaxed))
    }

    /// Resets [`SessionAccount::unpaid`].
    pub fn settle(&self) {
        self.unpaid_ns.store(0, Relaxed);
    }

    fn charge(&self, time: Duration) {
        self.unpaid_ns.fetch_add(time.as_nanos() as u64, Relaxed);
        self.group.charge(time);
    }
}

/// Chooses the polls of one task that are measured.
#[derive(Clone, Copy)]
struct PollSampler {
    /// The next poll is measured with the probability 1 / `stride`.
    stride: u32,
    /// The moving average of the measured polls' CPU time.
    mean: Duration,
}

impl PollSampler {
    /// The first polls are all measured, because many tasks have only a few long ones.
    const INITIAL: PollSampler = PollSampler { stride: 1, mean: SAMPLE_INTERVAL };

    /// Records the CPU time of a measured poll, and returns the time to charge for it.
    fn record(&mut self, time: Duration) -> Duration {
        let estimate = time * self.stride;
        self.mean = (self.mean * 7 + time) / 8;

        let polls_per_sample = SAMPLE_INTERVAL.as_nanos() / self.mean.as_nanos().max(1);
        self.stride = polls_per_sample.clamp(1, MAX_STRIDE.into()) as u32;
        estimate
    }
}

/// The last reading of a dedicated thread's clock.
struct DedicatedReading {
    /// The account that the thread has last worked for.
    account: Option<Arc<SessionAccount>>,
    thread_time: Duration,
    read_at: Instant,
}

#[derive(Default)]
struct ThreadState {
    /// Whether the thread is polling a future of [`scope`].
    is_in_scope: bool,
    account: Option<Arc<SessionAccount>>,
    /// Set on a thread that serves one session.
    dedicated: Option<DedicatedReading>,
    /// A linear congruential sequence. A fixed stride would always pick the same step of a repeated transaction.
    lottery: u32,
}

impl ThreadState {
    /// Returns true with the probability 1 / `stride`.
    fn draw(&mut self, stride: u32) -> bool {
        self.lottery = self.lottery.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        u64::from(self.lottery) * u64::from(stride) <= u64::from(u32::MAX)
    }

    /// Charges a dedicated thread's CPU time, if its clock was last read at least `interval` ago.
    fn charge_dedicated(&mut self, interval: Duration) {
        let Some(reading) = &mut self.dedicated else { return };
        let Some(clocks) = CLOCKS.get() else { return };
        if reading.account.is_none() {
            reading.account.clone_from(&self.account);
        }

        let now = (clocks.now)();
        if let Some(account) = &reading.account
            && now.since(reading.read_at) >= interval
        {
            let thread_time = (clocks.thread_time)();
            account.charge(thread_time.saturating_sub(reading.thread_time));
            reading.thread_time = thread_time;
            reading.read_at = now;
        }
    }
}

thread_local! {
    static THREAD: RefCell<ThreadState> = const {
        RefCell::new(ThreadState { is_in_scope: false, account: None, dedicated: None, lottery: 0 })
    };
}

/// Makes a task's account the thread's current one for one poll, and takes it back when dropped, also after a panic.
struct PollScope<'a> {
    /// Holds the account of the enclosing scope during the poll.
    account: &'a mut Option<Arc<SessionAccount>>,
    sampler: &'a mut PollSampler,
    was_in_scope: bool,
    /// The thread's CPU time before a poll that is measured.
    began: Option<Duration>,
}

impl<'a> PollScope<'a> {
    fn enter(account: &'a mut Option<Arc<SessionAccount>>, sampler: &'a mut PollSampler) -> Self {
        THREAD.with_borrow_mut(|thread| {
            std::mem::swap(&mut thread.account, account);
            let was_in_scope = std::mem::replace(&mut thread.is_in_scope, true);

            // An enclosing scope that has an account measures this poll too.
            let is_measured = account.is_none() && thread.dedicated.is_none() && thread.draw(sampler.stride);
            let began = CLOCKS.get().filter(|_| is_measured).map(|clocks| (clocks.thread_time)());
            PollScope { account, sampler, was_in_scope, began }
        })
    }
}

impl Drop for PollScope<'_> {
    fn drop(&mut self) {
        THREAD.with_borrow_mut(|thread| {
            thread.charge_dedicated(DEDICATED_INTERVAL);
            std::mem::swap(&mut thread.account, self.account);
            thread.is_in_scope = self.was_in_scope;
        });

        if let Some(began) = self.began
            && let Some(clocks) = CLOCKS.get()
        {
            let estimate = self.sampler.record((clocks.thread_time)().saturating_sub(began));
            if let Some(account) = self.account {
                account.charge(estimate);
            }
        }
    }
}

/// Runs `future` for the group of `account`, or for the one that it later names with [`enter`]. Returns its output and
/// its last account.
pub fn scope<F: Future + Unpin>(
    mut account: Option<Arc<SessionAccount>>,
    mut future: F,
) -> impl Future<Output = (F::Output, Option<Arc<SessionAccount>>)> {
    let mut sampler = PollSampler::INITIAL;
    poll_fn(move |context| {
        let poll_scope = PollScope::enter(&mut account, &mut sampler);
        let polled = future.poll_unpin(context);
        drop(poll_scope);
        polled.map(|output| (output, account.take()))
    })
}

/// Lets a task that is about to be spawned work for the group of the calling task.
pub fn inherit<T: 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    bulk_task(current(), task)
}

/// Lets a task that is about to be spawned work for the group of `account`, within its [`CpuAccount::max_threads`].
pub fn bulk_task<T: 'static>(
    account: Option<Arc<SessionAccount>>,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let Some(account) = account else { return task };
    let group = Arc::clone(&account.group);
    let task = scope(Some(account), task).map(|(output, _)| output);
    with_poll_permits(group, task).boxed()
}

/// Polls `task` only with one of the permits of `group`, while that has a limit.
fn with_poll_permits<F: Future + Unpin>(group: Arc<CpuAccount>, mut task: F) -> impl Future<Output = F::Output> {
    let mut permit_request = None;
    poll_fn(move |context| {
        if permit_request.is_none() {
            permit_request = group.poll_permits().map(|permits| permits.acquire_owned().boxed());
        }

        // A request fails if the limit has changed. This poll then needs no permit.
        let _permit = match &mut permit_request {
            Some(request) => ready!(request.poll_unpin(context)).ok(),
            None => None,
        };
        permit_request = None;
        task.poll_unpin(context)
    })
}

/// Makes the calling task work for the group of `account` from now on. Does nothing outside of [`scope`].
pub fn enter(account: &Arc<SessionAccount>) {
    THREAD.with_borrow_mut(|thread| {
        if thread.is_in_scope && !thread.account.as_ref().is_some_and(|current| Arc::ptr_eq(current, account)) {
            thread.account = Some(Arc::clone(account));
        }
    });
}

/// Returns the account of the session for which the calling task works.
pub fn current() -> Option<Arc<SessionAccount>> {
    THREAD.with_borrow(|thread| thread.account.clone())
}

/// Calls `read` with the account of the calling task's group, if it has one. `read` must not use this module.
pub fn with_current<T>(read: impl FnOnce(&CpuAccount) -> T) -> Option<T> {
    THREAD.with_borrow(|thread| thread.account.as_ref().map(|account| read(&account.group)))
}

/// Runs `serve`, the whole life of a new thread that works for one session at a time, and charges that session's group.
pub fn on_dedicated_thread(serve: impl FnOnce()) {
    let reading = DedicatedReading { account: None, thread_time: Duration::ZERO, read_at: Instant::default() };
    THREAD.with_borrow_mut(|thread| thread.dedicated = Some(reading));
    serve();
    end_dedicated_work();
}

/// Charges a dedicated thread's remaining CPU time to its session. What follows counts for the next one.
pub fn end_dedicated_work() {
    THREAD.with_borrow_mut(|thread| {
        thread.charge_dedicated(Duration::ZERO);
        if let Some(reading) = &mut thread.dedicated {
            reading.account = None;
        }
    });
}

/// Brings the account of a dedicated thread up to date. Its polls may last for hours, so it calls this when it pauses.
pub fn charge_dedicated_thread() {
    THREAD.with_borrow_mut(|thread| thread.charge_dedicated(DEDICATED_INTERVAL));
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::executor::block_on;

    use super::*;

    fn current_group() -> Option<u64> {
        with_current(|account| account.share().group)
    }

    #[test]
    fn a_group_stays_with_its_task_and_the_tasks_that_it_spawns() {
        let account = Arc::new(SessionAccount::new(Arc::new(CpuAccount::new(7)), Duration::ZERO));
        enter(&account);
        assert_eq!(current_group(), None, "outside of a scope");

        let spawn = async {
            enter(&account);
            Some(inherit(async { current_group() }.boxed()))
        };
        let (spawned, last_account) = block_on(scope(None, spawn.boxed()));
        assert_eq!(current_group(), None);
        assert_eq!(block_on(spawned.unwrap()), Some(7));
        assert!(Arc::ptr_eq(&last_account.unwrap(), &account));
    }

    #[tokio::test]
    async fn many_tasks_of_a_limited_group_are_polled_as_often_as_one() {
        let group = Arc::new(CpuAccount::new(7));
        let account = Arc::new(SessionAccount::new(Arc::clone(&group), Duration::ZERO));
        let polls = Arc::new(AtomicU64::new(0));

        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..50 {
            let polls = Arc::clone(&polls);
            let spin = poll_fn(move |context| {
                polls.fetch_add(1, Relaxed);
                context.waker().wake_by_ref();
                Poll::<u64>::Pending
            });
            tasks.spawn(bulk_task(Some(Arc::clone(&account)), spin.boxed()));
        }

        // The first permit is held elsewhere, as by a poll on another thread, until all tasks have queued for it.
        group.set_max_threads(Some(1));
        let permit = group.poll_permits().unwrap().try_acquire_owned().unwrap();
        assert_eq!(polls_beside_100_of_a_rival(&polls).await, 0);
        drop(permit);
        assert!((90..=110).contains(&polls_beside_100_of_a_rival(&polls).await));

        group.set_max_threads(None);
        assert!(polls_beside_100_of_a_rival(&polls).await > 4500);
    }

    /// Returns by how much `polls` grows while a task without a group is polled 100 times.
    async fn polls_beside_100_of_a_rival(polls: &Arc<AtomicU64>) -> u64 {
        let polls = Arc::clone(polls);
        let before = polls.load(Relaxed);
        let mut polls_left = 100;

        let mut rival = tokio::task::JoinSet::new();
        rival.spawn(poll_fn(move |context| {
            polls_left -= 1;
            context.waker().wake_by_ref();
            if polls_left > 0 { Poll::Pending } else { Poll::Ready(polls.load(Relaxed) - before) }
        }));
        rival.join_next().await.unwrap().unwrap()
    }

    #[test]
    fn few_samples_estimate_a_repeated_pattern_of_polls() {
        let pattern = [2, 40, 2, 2, 5, 2, 2, 25].map(Duration::from_micros);
        let polls = 400_000;
        let mut thread = ThreadState::default();
        let mut sampler = PollSampler::INITIAL;

        let mut estimate = Duration::ZERO;
        let mut samples = 0;
        for time in pattern.iter().cycle().take(polls) {
            if thread.draw(sampler.stride) {
                estimate += sampler.record(*time);
                samples += 1;
            }
        }

        let actual: Duration = pattern.iter().cycle().take(polls).sum();
        assert!((0.95..1.05).contains(&estimate.div_duration_f64(actual)), "{estimate:?} for {actual:?}");
        assert!(samples < polls / 12);
    }
}
