//! Resource groups: fair shares of CPU time, and quotas of memory and size, for each database or role.
//!
//! ```text
//!   tasks and threads ── CPU time ──► group ──► `fair_shares` ── limit ──► `rate_limiter` ──► next transaction
//!                                       └─ weight ──► the queue for CPU slots (`thread`), the stores' flow control
//! ```
//!
//! Each node divides only its own resources, so no statement waits for another node's word. While cores are idle or
//! only one group is busy, nothing is limited, and a statement takes no lock and reads no clock.
//!
//! A transaction is delayed before it begins, when it holds no lock. Its later statements wait only if that was not
//! enough (see `rate_limiter`). A running statement is never paused, but takes its turns in the queue for CPU slots.
//! A commit or a rollback does neither.
//!
//! Scans, large writes and the tasks of distributed queries count for their group on the node that serves them. That
//! node cannot delay their transactions, but lets few scans and tasks compute at once (see [`kv::resource_group`]).
//!
//! Memory is counted in `memory`, and temporary files in `table::spill`. A database's catalog counts for the
//! group of that database, whoever has made it.

mod fair_shares;
mod group;
mod limits;
mod rate_limiter;
mod session;
mod size;

use crate::config::GatewayConfig;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use catalog::{CatalogSnapshot, LeasedCatalog, error::SqlResult};
use futures::future::BoxFuture;
use kv::{
    Clock, Instant,
    resource_group::{SessionAccount, Share},
};
use memory::MemoryCharge;
use parking_lot::Mutex;
use proto::wire::GroupUsage;

use self::{
    fair_shares::{FairShares, PeriodStats},
    group::{CATALOG_STEP_BYTES, ResourceGroup},
    limits::GroupKey,
    size::{MeasurementState, StoredSize},
};

pub use self::session::SessionResources;

/// How often the limits are adjusted. The kernel counts idle time in units of 10 ms, so a shorter period is too noisy.
const PERIOD: Duration = Duration::from_millis(100);
/// Replaces [`PERIOD`] while no group uses CPU time.
const IDLE_PERIOD: Duration = Duration::from_millis(500);
/// CPU is scarce if less than this part of the node's cores is idle.
const SCARCE_BELOW: f64 = 0.15;
/// A catalog of at most this many bytes may use the reserve of small sessions.
const SMALL_CATALOG_BYTES: usize = 1 << 20;

/// Tells how busy a node's cores are.
#[derive(Clone, Copy)]
pub struct CpuGauge {
    /// The cores that the process may use; above 0.
    pub cores: f64,
    /// The CPU time that the process has used.
    pub process_time: fn() -> Duration,
    /// The time for which the machine's cores have been idle, summed over the cores; `None` if the OS does not tell.
    pub machine_idle_time: fn() -> Option<Duration>,
}

/// One reading of a [`CpuGauge`].
#[derive(Clone, Copy)]
struct CpuReading {
    time: Instant,
    process_time: Duration,
    machine_idle_time: Option<Duration>,
}

impl CpuGauge {
    fn read(&self, time: Instant) -> CpuReading {
        CpuReading { time, process_time: (self.process_time)(), machine_idle_time: (self.machine_idle_time)() }
    }

    /// Returns whether the process had nearly no CPU time to spare between two readings, by its quota or because the
    /// whole machine was busy.
    fn is_scarce(&self, before: CpuReading, after: CpuReading) -> bool {
        let capacity = after.time.since(before.time).mul_f64(self.cores);
        let mut spare = capacity.saturating_sub(after.process_time.saturating_sub(before.process_time));
        if let Some(before) = before.machine_idle_time
            && let Some(after) = after.machine_idle_time
        {
            spare = spare.min(after.saturating_sub(before));
        }
        spare < capacity.mul_f64(SCARCE_BELOW)
    }
}

/// The most databases that one reading of `flaredb.usage` has measured, and how long it waits for that.
const MEASUREMENTS_PER_USAGE: usize = 16;
const USAGE_PATIENCE: Duration = Duration::from_millis(500);

/// The resource groups that have had a session, or work of other nodes, on one node.
#[derive(Debug, Default)]
pub struct ResourceGroups {
    groups: Mutex<BTreeMap<GroupKey, Arc<ResourceGroup>>>,
    /// By the database's [`catalog::Database::unique_id`].
    sizes: Mutex<BTreeMap<u64, Arc<StoredSize>>>,
}

impl ResourceGroups {
    /// Puts a new session of the login role with the oid `role` into its group.
    pub(crate) fn join(&self, catalog: &CatalogSnapshot, role: u32, database: &catalog::Database) -> SessionResources {
        let group = self.get_or_create(catalog, GroupKey::of_session(catalog.roles(), role, database.id));
        let size = Arc::clone(self.sizes.lock().entry(database.unique_id()).or_default());
        let login = GroupKey { role: Some(role), database: Some(database.id) };
        let resources = SessionResources::new(group, login, size);
        resources.reload_limits(catalog);
        resources
    }

    /// Charges the group of each database with its catalog. `memory_use` has the ids and bytes of those in memory.
    pub fn charge_catalogs(&self, cluster: &CatalogSnapshot, memory_use: Vec<(u32, usize)>) {
        let large = memory_use.into_iter().filter(|(_, bytes)| *bytes >= CATALOG_STEP_BYTES);
        let mut bytes_by_group = BTreeMap::from_iter(large.map(|(id, bytes)| (GroupKey::of_database(id), bytes)));
        for group in self.list() {
            drop(group.charge_catalog(bytes_by_group.remove(&group.key).unwrap_or(0)));
        }
        for (key, bytes) in bytes_by_group {
            drop(self.get_or_create(cluster, key).charge_catalog(bytes));
        }
    }

    /// Returns whether the group of the database of `catalog`, and the node, have room for all its versions in memory.
    pub fn has_room_for_catalog(&self, catalog: &CatalogSnapshot) -> bool {
        self.with_catalog_charge(catalog, MemoryCharge::is_within_bounds)
    }

    /// Fails with 53200 unless [`Self::has_room_for_catalog`].
    pub fn check_catalog(&self, catalog: &CatalogSnapshot) -> SqlResult<()> {
        self.with_catalog_charge(catalog, MemoryCharge::check_bounds).map_err(|error| {
            let hint = format!(
                "The definitions of the database take {}kB, and older versions that sessions still hold {}kB. Drop objects or comments, close idle sessions, or raise the limit.",
                catalog.memory_bytes() >> 10,
                catalog.memory_bytes_of_all_versions().saturating_sub(catalog.memory_bytes()) >> 10,
            );
            error.with_hint(hint)
        })
    }

    /// Calls `check` with the current charge of a database's catalog, and with whether that counts as small.
    fn with_catalog_charge<T>(&self, catalog: &CatalogSnapshot, check: impl FnOnce(&MemoryCharge, bool) -> T) -> T {
        let group = self.get_or_create(catalog, GroupKey::of_database(catalog.database_id()));
        group.configure(catalog);

        // A large DROP must make room at once, although idle sessions still hold what it has dropped.
        let all_bytes = catalog.memory_bytes_of_all_versions();
        let is_small = catalog.memory_bytes() <= SMALL_CATALOG_BYTES.max(all_bytes / 2);
        check(&group.charge_catalog(all_bytes), is_small)
    }

    /// Returns an account for one request of another node's session.
    pub(crate) fn account_for_request(&self, catalog: &CatalogSnapshot, share: Share) -> Arc<SessionAccount> {
        let group = self.get_or_create(catalog, GroupKey::from_id(share.group));
        group.cpu.set_weight(share.weight);
        Arc::new(SessionAccount::new(Arc::clone(&group.cpu), Duration::ZERO))
    }

    fn get_or_create(&self, catalog: &CatalogSnapshot, key: GroupKey) -> Arc<ResourceGroup> {
        let mut groups = self.groups.lock();
        let is_new = !groups.contains_key(&key);
        let group = Arc::clone(groups.entry(key).or_insert_with(|| Arc::new(ResourceGroup::new(key))));
        let group_count = groups.len();
        drop(groups);

        // This bounds the dropped groups by the number of the others, at a constant cost for each new group.
        if is_new && group_count.is_power_of_two() {
            self.forget_dropped(catalog);
        }
        group
    }

    /// Forgets the groups and sizes whose database or role was dropped, and that no session uses.
    fn forget_dropped(&self, catalog: &CatalogSnapshot) {
        let exists = |key: &GroupKey| {
            key.role.is_none_or(|oid| catalog.roles().by_oid(oid).is_some())
                && key.database.is_none_or(|oid| catalog.database_by_id(oid).is_some())
        };
        self.groups.lock().retain(|key, group| Arc::strong_count(group) > 1 || exists(key));

        let databases = std::collections::BTreeSet::from_iter(catalog.databases().map(|database| database.unique_id()));
        self.sizes.lock().retain(|id, size| Arc::strong_count(size) > 1 || databases.contains(id));
    }

    fn list(&self) -> Vec<Arc<ResourceGroup>> {
        self.groups.lock().values().cloned().collect()
    }

    /// Returns the sizes that `flaredb.usage` shows and that are due, with their databases. Outdated ones come first.
    fn due_sizes(&self, catalog: &CatalogSnapshot, now: Instant) -> Vec<(u32, Arc<StoredSize>)> {
        let limited = self.list().into_iter().filter(|group| group.key.settings(catalog).max_database_size.is_some());
        let databases = limited.filter_map(|group| catalog.database_by_id(group.key.database?));
        let size =
            |database: &catalog::Database| Arc::clone(self.sizes.lock().entry(database.unique_id()).or_default());
        let mut sizes = Vec::from_iter(databases.map(|database| (database.id, size(database))));
        sizes.retain(|(_, size)| size.measurement_state(now) != MeasurementState::Fresh);
        sizes.sort_by_cached_key(|(_, size)| size.measurement_state(now) == MeasurementState::Due);
        sizes
    }

    /// Has some of the databases that `flaredb.usage` shows with a size measured, if no statement has done that lately.
    pub(crate) async fn measure_for_usage(&self, config: &GatewayConfig, catalog: &LeasedCatalog) {
        let sizes = self.due_sizes(&catalog.current(), config.clock.now());
        let measure = async |(database, size): (u32, Arc<StoredSize>)| {
            let Ok(tables) = catalog.load(database).await else { return };
            if let Some(result) = size.refresh(config, Some(database), || size::permanent_storage_ids(&tables)) {
                result.await;
            }
        };
        let measurements = futures::future::join_all(sizes.into_iter().take(MEASUREMENTS_PER_USAGE).map(measure));
        futures::future::select(measurements, config.clock.sleep(USAGE_PATIENCE)).await;
    }

    /// Returns this node's rows of `flaredb.usage`. `session_resources` are those of its sessions.
    pub(crate) fn usage<'a>(
        &self,
        catalog: &CatalogSnapshot,
        session_resources: impl Iterator<Item = &'a SessionResources>,
        now: Instant,
    ) -> Vec<GroupUsage> {
        self.forget_dropped(catalog);
        let mut sessions = BTreeMap::<GroupKey, u64>::new();
        for resources in session_resources {
            *sessions.entry(resources.group.key).or_default() += 1;
        }

        let mut rows = Vec::new();
        for group in self.list() {
            // A group without a running session has not seen the latest settings.
            group.configure(catalog);

            let database = group.key.database.and_then(|oid| catalog.database_by_id(oid));
            let size = database.and_then(|database| self.sizes.lock().get(&database.unique_id()).cloned());
            let max_database_size = group.key.settings(catalog).max_database_size;
            let is_measured = |size: &Arc<StoredSize>| size.measurement_state(now) != MeasurementState::Outdated;
            rows.push(GroupUsage {
                sessions: sessions.get(&group.key).copied().unwrap_or(0),
                database_bytes: size
                    .filter(is_measured)
                    .filter(|_| max_database_size.is_some())
                    .map(|size| size.bytes()),
                max_database_size,
                ..group.usage()
            });
        }
        rows
    }

    /// Returns the task that adjusts the groups' CPU limits. Without it, no transaction is delayed. It ends when the
    /// groups are dropped.
    pub fn share_cpu(self: &Arc<Self>, gauge: CpuGauge, clock: Arc<dyn Clock>) -> BoxFuture<'static, ()> {
        Box::pin(adjust_limits_forever(Arc::downgrade(self), gauge, clock))
    }
}

async fn adjust_limits_forever(registry: Weak<ResourceGroups>, gauge: CpuGauge, clock: Arc<dyn Clock>) {
    let mut shares = FairShares::default();
    let mut last_reading = None;
    let mut pause = IDLE_PERIOD;
    loop {
        let began = clock.now();
        clock.sleep(pause).await;
        let Some(groups) = registry.upgrade().map(|registry| registry.list()) else { return };

        let now = clock.now();
        let length = now.since(began).max(pause);
        let (loads, delays): (Vec<_>, Vec<_>) = groups.iter().map(|group| group.end_period(length, now)).unzip();
        let busy_groups = loads.iter().filter(|load| !load.is_idle()).count();
        pause = if busy_groups == 0 { IDLE_PERIOD } else { PERIOD };

        // The gauge reads a file, which is needless while no groups can compete.
        let reading = (busy_groups > 1).then(|| gauge.read(now));
        let readings = std::mem::replace(&mut last_reading, reading).zip(reading);
        let is_cpu_scarce = readings.is_some_and(|(before, after)| gauge.is_scarce(before, after));

        let level = shares.update(&loads, PeriodStats { is_cpu_scarce, has_delayed: delays.contains(&true) });
        for ((group, load), has_delayed) in groups.iter().zip(loads).zip(delays) {
            group.set_limit(level, load, has_delayed, now);
        }
    }
}
