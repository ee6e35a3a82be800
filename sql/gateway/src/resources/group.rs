//! One resource group on one node: its accounts, and the queue in which its transactions wait for CPU time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::CatalogSnapshot;
use kv::{Clock, Instant, resource_group::CpuAccount};
use memory::{GroupMemory, MemoryCharge};
use parking_lot::{Mutex, MutexGuard};
use proto::wire::GroupUsage;

use super::{
    fair_shares::GroupLoad,
    limits::GroupKey,
    rate_limiter::{RateLimiter, STALLED_AFTER},
};

/// No group is limited to fewer cores than this, so that its transactions still start.
const MIN_CORES: f64 = 0.02;
/// A group gets a rate limiter once it uses this part of its limit. Groups further below need not pay for keeping one.
const LIMITER_FROM: f64 = 0.9;
/// How often the first waiting transaction looks whether the limit has risen or ended.
const MAX_SLEEP: Duration = Duration::from_millis(20);
/// The longest wait before one statement of a session whose locks others may need.
const MAX_DELAY_WITH_LOCKS: Duration = Duration::from_secs(1);
/// The charge of a catalog is rounded down to a multiple of this, so that a nearly empty database needs no group.
pub(super) const CATALOG_STEP_BYTES: usize = 64 << 10;

/// Counts a session among the waiters of its group, and its wait when dropped, also after a cancel request.
struct Waiter<'a> {
    group: &'a ResourceGroup,
    clock: &'a dyn Clock,
    arrived_at: Instant,
}

impl<'a> Waiter<'a> {
    fn arrive(group: &'a ResourceGroup, clock: &'a dyn Clock) -> Self {
        group.waiters.fetch_add(1, Relaxed);
        Waiter { group, clock, arrived_at: clock.now() }
    }

    fn waited(&self) -> Duration {
        self.clock.now().since(self.arrived_at)
    }

    /// Returns the rest of the wait for the session's own `cost`; `None` unless the limiter is stalled.
    fn own_delay_left(&self, cost: Duration) -> Option<Duration> {
        self.group.own_delay(cost, self.clock.now()).map(|delay| delay.saturating_sub(self.waited()))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.group.waiters.fetch_sub(1, Relaxed);
        self.group.cpu.add_wait(self.waited());
    }
}

/// The state of one resource group on one node.
#[derive(Debug)]
pub(super) struct ResourceGroup {
    pub key: GroupKey,
    pub cpu: Arc<CpuAccount>,
    pub memory: Arc<GroupMemory>,
    /// In the group of a database: the memory of its catalog.
    catalog_memory: Mutex<MemoryCharge>,
    /// Whether `limiter` is set. This flag is all that a transaction reads while the group has no limit.
    is_limited: AtomicBool,
    limiter: Mutex<Option<RateLimiter>>,
    /// Held by the first of the waiting transactions. The others queue for it in arrival order.
    turn: tokio::sync::Mutex<()>,
    /// The sessions that wait for the limiter.
    waiters: AtomicU32,
    delayed_transactions: AtomicU64,
    /// The group's CPU time at the end of the last period, and its load until then.
    recent_use: Mutex<(Duration, GroupLoad)>,
}

impl ResourceGroup {
    pub fn new(key: GroupKey) -> Self {
        let memory = GroupMemory::new();
        ResourceGroup {
            key,
            cpu: Arc::new(CpuAccount::new(key.id())),
            catalog_memory: Mutex::new(MemoryCharge::kept_by(Arc::clone(&memory))),
            memory,
            is_limited: AtomicBool::new(false),
            limiter: Mutex::new(None),
            turn: tokio::sync::Mutex::new(()),
            waiters: AtomicU32::new(0),
            delayed_transactions: AtomicU64::new(0),
            recent_use: Mutex::new((Duration::ZERO, GroupLoad::IDLE)),
        }
    }

    /// Takes the group's weight and memory limit from the catalog.
    pub fn configure(&self, catalog: &CatalogSnapshot) {
        let settings = self.key.settings(catalog);
        self.cpu.set_weight(settings.cpu_weight);
        self.memory.configure(settings.memory_limit, settings.cpu_weight);
    }

    /// Records that the catalog of the group's database takes `bytes` of memory. Returns its charge.
    pub fn charge_catalog(&self, bytes: usize) -> MutexGuard<'_, MemoryCharge> {
        let mut charge = self.catalog_memory.lock();
        charge.set(bytes / CATALOG_STEP_BYTES * CATALOG_STEP_BYTES);
        charge
    }

    pub fn is_limited(&self) -> bool {
        self.is_limited.load(Relaxed)
    }

    /// Starts a transaction if it need not wait. `cost` is the CPU time of the session's last statement.
    pub fn try_start_at_once(&self, cost: Duration, now: Instant) -> bool {
        if self.turn.try_lock().is_ok_and(|_turn| self.try_start(now).is_ok()) {
            return true;
        }

        let may_pass_queue = self.own_delay(cost, now) == Some(Duration::ZERO);
        if may_pass_queue {
            self.count_start();
        }
        may_pass_queue
    }

    /// Waits until the limiter allows another transaction, or is stalled and the session has waited for its own `cost`.
    pub async fn await_start(&self, cost: Duration, clock: &dyn Clock) {
        let waiter = Waiter::arrive(self, clock);
        self.delayed_transactions.fetch_add(1, Relaxed);

        let turn = async {
            let _turn = self.turn.lock().await;
            while let Err(delay) = self.try_start(clock.now()) {
                clock.sleep(delay.min(MAX_SLEEP)).await;
            }
        };
        let own_delay = async {
            loop {
                match waiter.own_delay_left(cost) {
                    Some(Duration::ZERO) => break,
                    left => clock.sleep(left.unwrap_or(STALLED_AFTER).min(STALLED_AFTER)).await,
                }
            }
        };
        tokio::select! {
            biased;
            () = turn => {}
            () = own_delay => self.count_start(),
        }
    }

    /// Waits for the session's own `cost` while the limiter is stalled, for at most [`MAX_DELAY_WITH_LOCKS`].
    pub async fn await_next_statement(&self, cost: Duration, clock: &dyn Clock) {
        let waiter = Waiter::arrive(self, clock);
        while let Some(left) = waiter.own_delay_left(cost)
            && !left.is_zero()
            && waiter.waited() < MAX_DELAY_WITH_LOCKS
        {
            clock.sleep(left.min(STALLED_AFTER)).await;
        }
    }

    /// Returns how long a session must wait for its own `cost`; `None` unless the limiter is stalled.
    pub fn own_delay(&self, cost: Duration, now: Instant) -> Option<Duration> {
        self.limiter.lock().as_mut()?.own_delay(cost, self.waiters.load(Relaxed), self.cpu.used(), now)
    }

    fn count_start(&self) {
        if let Some(limiter) = self.limiter.lock().as_mut() {
            limiter.count_start();
        }
    }

    fn try_start(&self, now: Instant) -> Result<(), Duration> {
        self.limiter.lock().as_mut().map_or(Ok(()), |limiter| limiter.try_start(self.cpu.used(), now))
    }

    /// Ends a period of the controller that has lasted `length`. Returns the group's load, and whether its limit has
    /// held it back.
    pub fn end_period(&self, length: Duration, now: Instant) -> (GroupLoad, bool) {
        let used = self.cpu.used();
        let has_delayed = self.limiter.lock().as_mut().is_some_and(|limiter| limiter.end_period(used, now));

        let (used_before, load) = &mut *self.recent_use.lock();
        let time = used - std::mem::replace(used_before, used);
        load.weight = self.cpu.share().weight.into();
        load.record(time.div_duration_f64(length), has_delayed);
        (*load, has_delayed)
    }

    /// Applies the controller's `level`, in cores for each unit of weight, to a group with this `load`.
    pub fn set_limit(&self, level: Option<f64>, load: GroupLoad, has_delayed: bool, now: Instant) {
        let cores = level.map(|level| (level * load.weight).max(MIN_CORES));
        let cores = cores.filter(|cores| load.is_active() && (has_delayed || load.cores >= cores * LIMITER_FROM));

        let mut limiter = self.limiter.lock();
        match (cores, limiter.as_mut()) {
            (None, None) => return,
            (None, Some(_)) => *limiter = None,
            (Some(cores), Some(limiter)) => limiter.set_cores(cores, now),
            (Some(cores), None) => *limiter = Some(RateLimiter::new(cores, self.cpu.used(), now)),
        }
        self.is_limited.store(limiter.is_some(), Relaxed);

        // Statements that already run are slowed only if delaying new ones was not enough.
        let overdrawn = limiter.as_ref().filter(|limiter| limiter.is_in_debt(now));
        self.cpu.set_max_threads(overdrawn.map(|limiter| limiter.cores().ceil() as u32));
    }

    /// Returns the group's row of `flaredb.usage`, without what only the registry knows.
    pub fn usage(&self) -> GroupUsage {
        let cpu_cores = self.recent_use.lock().1.cores;
        let cpu_limit_cores = self.limiter.lock().as_ref().map(RateLimiter::cores);
        GroupUsage {
            role_oid: self.key.role,
            database_oid: self.key.database,
            cpu_weight: self.cpu.share().weight,
            cpu_us: self.cpu.used().as_micros() as u64,
            cpu_cores,
            cpu_limit_cores,
            cpu_wait_us: self.cpu.waited().as_micros() as u64,
            delayed_transactions: self.delayed_transactions.load(Relaxed),
            memory_bytes: self.memory.used_bytes(),
            memory_limit: self.memory.limit(),
            memory_refusals: self.memory.refusals(),
            temp_bytes: self.memory.file_bytes(),
            ..GroupUsage::default()
        }
    }
}
