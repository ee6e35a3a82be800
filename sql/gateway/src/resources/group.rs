//! One resource group on one node: its accounts, and the queue in which its transactions wait for CPU time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::Roles;
use kv::{Clock, Instant, resource_group::CpuAccount};
use parking_lot::Mutex;
use proto::wire::GroupUsage;
use table::memory::GroupMemory;

use super::{
    budget::Budget,
    fair_shares::GroupLoad,
    limits::{GroupKey, MEMORY_LIMIT},
};

/// No group is limited to fewer cores than this, so that its transactions still start.
const MIN_CORES: f64 = 0.02;
/// A group gets a budget once it uses this part of its limit. Groups further below need not pay for keeping one.
const BUDGET_FROM: f64 = 0.9;
/// How often the first waiting transaction looks whether the limit has risen or ended.
const MAX_SLEEP: Duration = Duration::from_millis(20);

/// The state of one resource group on one node.
#[derive(Debug)]
pub(super) struct ResourceGroup {
    pub key: GroupKey,
    pub cpu: Arc<CpuAccount>,
    pub memory: Arc<GroupMemory>,
    /// Whether `budget` is set. This flag is all that a transaction reads while the group has no limit.
    is_limited: AtomicBool,
    budget: Mutex<Option<Budget>>,
    /// Held by the first of the waiting transactions. The others queue for it in arrival order.
    turn: tokio::sync::Mutex<()>,
    delayed_transactions: AtomicU64,
    /// The group's CPU time at the end of the last period, and its load until then.
    recent_use: Mutex<(Duration, GroupLoad)>,
}

impl ResourceGroup {
    pub fn new(key: GroupKey) -> Self {
        ResourceGroup {
            key,
            cpu: Arc::new(CpuAccount::new(key.id())),
            memory: GroupMemory::new(),
            is_limited: AtomicBool::new(false),
            budget: Mutex::new(None),
            turn: tokio::sync::Mutex::new(()),
            delayed_transactions: AtomicU64::new(0),
            recent_use: Mutex::new((Duration::ZERO, GroupLoad::IDLE)),
        }
    }

    /// Takes the group's weight and memory limit from the catalog.
    pub fn configure(&self, roles: &Roles) {
        let weight = self.key.weight(roles);
        self.cpu.set_weight(weight);
        self.memory.configure(self.key.byte_limit(roles, MEMORY_LIMIT), weight);
    }

    pub fn is_limited(&self) -> bool {
        self.is_limited.load(Relaxed)
    }

    /// Starts a transaction if the budget allows it and no other one waits.
    pub fn try_start_first(&self, now: Instant) -> bool {
        self.turn.try_lock().is_ok_and(|_turn| self.try_start(now).is_ok())
    }

    /// Waits until the budget allows another transaction.
    pub async fn await_start(&self, clock: &dyn Clock) {
        let arrived_at = clock.now();
        self.delayed_transactions.fetch_add(1, Relaxed);

        let _turn = self.turn.lock().await;
        while let Err(delay) = self.try_start(clock.now()) {
            clock.sleep(delay.min(MAX_SLEEP)).await;
        }
        self.cpu.add_wait(clock.now().since(arrived_at));
    }

    fn try_start(&self, now: Instant) -> Result<(), Duration> {
        self.budget.lock().as_mut().map_or(Ok(()), |budget| budget.try_start(self.cpu.used(), now))
    }

    /// Ends a period of the controller that has lasted `length`. Returns the group's load, and whether its limit has
    /// held it back.
    pub fn end_period(&self, length: Duration, now: Instant) -> (GroupLoad, bool) {
        let used = self.cpu.used();
        let has_delayed = self.budget.lock().as_mut().is_some_and(|budget| budget.end_period(used, now));

        let (used_before, load) = &mut *self.recent_use.lock();
        let time = used - std::mem::replace(used_before, used);
        load.weight = self.cpu.share().weight.into();
        load.record(time.div_duration_f64(length), has_delayed);
        (*load, has_delayed)
    }

    /// Applies the controller's `level`, in cores for each unit of weight, to a group with this `load`.
    pub fn set_limit(&self, level: Option<f64>, load: GroupLoad, has_delayed: bool, now: Instant) {
        let cores = level.map(|level| (level * load.weight).max(MIN_CORES));
        let cores = cores.filter(|cores| load.is_active() && (has_delayed || load.cores >= cores * BUDGET_FROM));

        let mut budget = self.budget.lock();
        match (cores, budget.as_mut()) {
            (None, None) => return,
            (None, Some(_)) => *budget = None,
            (Some(cores), Some(budget)) => budget.set_cores(cores, now),
            (Some(cores), None) => *budget = Some(Budget::new(cores, self.cpu.used(), now)),
        }
        self.is_limited.store(budget.is_some(), Relaxed);

        // Statements that already run are slowed only if delaying new ones was not enough.
        let overdrawn = budget.as_ref().filter(|budget| budget.is_in_debt(now));
        self.cpu.set_max_threads(overdrawn.map(|budget| budget.cores().ceil() as u32));
    }

    /// Returns the group's row of `flaredb.usage`, without what only the registry knows.
    pub fn usage(&self) -> GroupUsage {
        let cpu_cores = self.recent_use.lock().1.cores;
        let cpu_limit_cores = self.budget.lock().as_ref().map(Budget::cores);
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
