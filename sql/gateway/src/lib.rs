//! The gateway: the state that all SQL sessions of a node share.
//!
//! | module | contents |
//! | --- | --- |
//! | [`Gateway`] | the leased catalog; writes and publishes its new versions, and answers other gateways |
//! | [`backend`], [`cancel`] | the part of a session that other sessions see, and cancelling it |
//! | [`running`] | the statement that a task runs, for the checks inside of functions |
//! | [`table_locks`], [`advisory`] | table locks and advisory locks across the cluster |
//! | [`liveness`] | whether the session that holds a lock, a slot or an origin is still alive |
//! | [`prepared`] | prepared transactions |
//! | [`xids`] | transaction ids, and which of them a snapshot sees |
//! | [`notify`], [`notification`] | LISTEN and NOTIFY |
//! | [`migration`] | the process id, the notifications and the advisory locks of a session that moves |
//! | [`sequence`] | the cached values of sequences |
//! | [`login`] | login rules and password verifiers |
//! | [`thread`] | the threads that run sessions, and admission control |
//! | [`resources`] | the CPU shares and the quotas of databases and roles |
//! | [`statement_statistics`], [`observations`] | what statements have cost, and what they show about their tables |
//! | [`jobs`] | durable jobs: background work that outlives its node |
//! | [`launcher`] | the loop of `pg_cron` and of subscriptions |
//! | [`garbage`], [`past`] | deleting the data of failed loads, and that of dropped tables once it has expired |
//! | [`branches`] | copying the rows that branches still lack |
//!
//! Not here: statements, plans and sessions (`session`).

pub mod advisory;
pub mod audit_log;
pub mod backend;
pub mod branches;
mod calls;
pub mod cancel;
mod catalog_writes;
mod client_queues;
pub mod config;
pub mod garbage;
pub mod jobs;
pub mod launcher;
pub mod liveness;
pub mod login;
pub mod migration;
pub mod notification;
pub mod notify;
pub mod observations;
pub mod past;
pub mod placement;
pub mod prepared;
pub mod resources;
pub mod secrets;
mod seen_catalogs;
pub mod sequence;
mod sessions;
pub mod split;
pub mod statement_statistics;
mod statistics;
pub mod summary_repair;
mod table_loads;
pub mod table_locks;
mod tasks;
mod temporary;
pub mod thread;
mod writers;
pub mod xids;

use std::{
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use catalog::{
    CatalogSnapshot, Database, LeasedCatalog,
    error::{SqlError, SqlResult, SqlState, sql_error},
    planted::PlantedSlot,
    role::MONITOR,
    store::{self, ids::OidAllocator, storage_ids::StorageIdAllocator},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use kv::resource_group::{SessionAccount, Share};
use proto::wire::TableUse;
use table::{
    counters::{Counters, NodeCounters},
    spill::SpillSpace,
    statistics::Statistics,
    write::RowIds,
};

use self::{
    backend::{Backend, Backends},
    config::{ClientAccess, GatewayConfig},
    garbage::GarbageQueue,
    jobs::Jobs,
    notify::Channels,
    observations::Observations,
    prepared::PreparedTransactions,
    resources::ResourceGroups,
    seen_catalogs::SeenCatalogs,
    sequence::Pools,
    statement_statistics::Statements,
};

pub use thread::running;

/// The age of the catalog lease from which a node counts as cut off. It is long enough for PD's election.
const CUT_OFF_AFTER: Duration = Duration::from_millis(4500);
/// How long a gateway that stops tries to release its catalog lease.
const RELEASE_PATIENCE: Duration = Duration::from_secs(1);

/// Implements `Send` or `Sync` for a struct, given all of its fields. Without explicit impls, rustc walks the fields'
/// types again for each `async_trait` method that can reach the struct, which takes seconds each time.
#[macro_export]
macro_rules! impl_auto_traits {
    ($($auto_trait:ident),+ for $name:ident { $($field:ident),+ $(,)? }) => {
        #[allow(unsafe_code)]
        const _: () = {
            fn _check_fields(value: &mut $name) -> impl $($auto_trait +)+ {
                let $name { $($field),+ } = value;
                ($($field),+)
            }

            // SAFETY: `_check_fields` compiles only if it names every field, and each has the traits.
            $(unsafe impl $auto_trait for $name {})+
        };
    };
}

/// The SQL layer of a node. It holds the state that its sessions share, such as the catalog and their locks.
pub struct Gateway {
    config: GatewayConfig,
    catalog: OnceLock<Arc<LeasedCatalog>>,
    seen_catalogs: SeenCatalogs,
    id_allocators: IdAllocators,
    garbage: parking_lot::Mutex<GarbageQueue>,
    sequence_pools: Arc<Pools>,
    statistics: Arc<Statistics>,
    counters: (Arc<NodeCounters>, Statements),
    observations: Arc<Observations>,
    backends: Arc<Backends>,
    resource_groups: Arc<ResourceGroups>,
    notify_channels: Arc<Channels>,
    jobs: OnceLock<Arc<Jobs>>,
    started_us: u64,
    client_access: OnceLock<ClientAccess>,
    injected_bug: PlantedSlot,
}

impl_auto_traits!(Send, Sync for Gateway {
    config, catalog, seen_catalogs, id_allocators, garbage, sequence_pools, statistics, counters, observations, backends,
    resource_groups, notify_channels, jobs, started_us, client_access, injected_bug,
});

/// The ids that this gateway has reserved in advance.
struct IdAllocators {
    oids: OidAllocator,
    storage_ids: StorageIdAllocator,
    /// The hidden row ids of tables without a primary key.
    row_ids: RowIds,
}

impl Gateway {
    /// Creates a gateway. It accepts no sessions until `start` has been called.
    pub fn new(config: GatewayConfig) -> Arc<Self> {
        Self::with_plant(config, PlantedSlot::default())
    }

    /// Creates a gateway with a deliberately injected bug, to test that the simulator finds the bug.
    pub fn with_plant(config: GatewayConfig, plant: PlantedSlot) -> Arc<Self> {
        running::install();

        let row_ids = RowIds::new(Arc::clone(&config.pd));
        let pools = Arc::new(Pools::new(config.client.clone()));
        let channels = Channels::new(config.clone());
        let started_us = config.now_us();
        let counters = Arc::<NodeCounters>::default();

        Arc::new(Gateway {
            statistics: Arc::new(Statistics::new(
                config.client.clone(),
                Arc::clone(&config.clock),
                config.background.clone(),
                Arc::clone(&counters),
            )),
            counters: (counters, Statements::default()),
            config,
            catalog: OnceLock::new(),
            seen_catalogs: SeenCatalogs::default(),
            id_allocators: IdAllocators {
                oids: OidAllocator::default(),
                storage_ids: StorageIdAllocator::default(),
                row_ids,
            },
            garbage: Default::default(),
            sequence_pools: pools,
            observations: Arc::default(),
            backends: Arc::default(),
            resource_groups: Arc::default(),
            notify_channels: channels,
            jobs: OnceLock::new(),
            started_us,
            client_access: OnceLock::new(),
            injected_bug: plant,
        })
    }

    /// Creates or loads the system catalog, and starts renewing the lease on it. Call before any session begins;
    /// after an error it may be called again.
    pub fn start(self: &Arc<Self>) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let id = self.config.pd.alloc_ids(1).await?;
            let locale = self.config.initial_locale.clone().unwrap_or_default();
            store::bootstrap(&self.config.client, self.config.initial_counters, &locale).await?;
            self.load_reserved_pids().await?;

            let GatewayConfig { client, pd, clock, .. } = self.config.clone();
            let catalog = Arc::new(LeasedCatalog::open(client, pd, clock, id, self.injected_bug).await?);
            let jobs = Arc::new(Jobs::new(self.config.clone(), Arc::clone(&catalog), id, self.injected_bug));
            if self.jobs.set(Arc::clone(&jobs)).is_err() || self.catalog.set(Arc::clone(&catalog)).is_err() {
                return Err(SqlError::internal("the gateway was started twice"));
            }

            self.spawn_maintenance_tasks(&catalog);
            self.spawn_job_tasks(&catalog, jobs);
            self.spawn_catalog_tasks(&catalog);
            Ok(())
        })
    }

    /// Gives up the catalog lease just before the node stops, so that the schema changes of other nodes do not wait for
    /// it. No statement runs here afterwards. If that does not succeed soon, the lease just expires.
    pub fn release_catalog_lease(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(catalog) = self.catalog.get() else { return };
            match select(catalog.release(), self.config.clock.sleep(RELEASE_PATIENCE)).await {
                Either::Left((Ok(()), _)) => {}
                Either::Left((Err(error), _)) => tracing::debug!(%error, "the catalog lease was not released"),
                Either::Right(_) => tracing::debug!("the catalog lease was not released in time"),
            }
        })
    }

    /// Returns when the gateway was created, in microseconds since 1970 by its own clock.
    pub fn started_us(&self) -> u64 {
        self.started_us
    }

    /// Returns the id under which the gateway holds its catalog lease; 0 until the gateway has started.
    pub fn id(&self) -> u64 {
        self.catalog.get().map_or(0, |catalog| catalog.gateway_id())
    }

    /// Returns this gateway's part in the durable jobs, or 57P03 if it has not started.
    pub fn jobs(&self) -> SqlResult<&Arc<Jobs>> {
        self.jobs.get().ok_or_else(starting_up_error)
    }

    /// Returns whether a role may log in and has the privileges of `pg_monitor`, according to this node's newest
    /// catalog.
    pub fn may_monitor(&self, user: &str) -> bool {
        let Some(catalog) = self.catalog.get().map(|catalog| catalog.current()) else { return false };
        login::admit(catalog.roles(), user).is_ok_and(|role| catalog.acts_as(role.oid, MONITOR))
    }

    /// Returns whether a role is a superuser, according to this node's newest catalog.
    pub fn is_superuser(&self, user: &str) -> bool {
        self.known_catalog().roles().named(user).is_some_and(|role| role.superuser)
    }

    /// Returns the time since PD last renewed the catalog lease, normally a second at most. `None` if the lease has
    /// expired. One that is in doubt has an age, because a step of the wall clock cuts no node off.
    pub fn lease_age(&self) -> Option<Duration> {
        self.catalog.get().filter(|catalog| !catalog.has_expired()).map(|catalog| catalog.age())
    }

    /// Fails with a fatal 57P03 if this node is cut off from the cluster: PD has not renewed its catalog lease for longer
    /// than an election takes. Replication then moves to another node, instead of waiting for timeouts here.
    pub fn check_connected(&self) -> SqlResult<()> {
        if self.lease_age().is_some_and(|age| age <= CUT_OFF_AFTER) {
            Ok(())
        } else {
            Err(SqlError::unavailable("This node is cut off from the cluster.").fatal())
        }
    }

    /// Returns the leased catalog, or 57P03 if the gateway has not started.
    pub fn leased_catalog(&self) -> SqlResult<&Arc<LeasedCatalog>> {
        self.catalog.get().ok_or_else(starting_up_error)
    }

    /// Returns the cluster's prepared transactions, or 57P03 if the gateway has not started.
    pub fn prepared(&self) -> SqlResult<PreparedTransactions<'_>> {
        Ok(PreparedTransactions { config: &self.config, catalog: self.leased_catalog()? })
    }

    /// Returns the sessions of this node only.
    pub fn backends(&self) -> &Backends {
        &self.backends
    }

    /// Returns the resource groups of this node's sessions.
    pub fn resource_groups(&self) -> &Arc<ResourceGroups> {
        &self.resource_groups
    }

    /// Charges the calling task's CPU time to the group that a session of `role` in `database` would have. For work
    /// without a session, in a future of [`thread::drive`].
    pub fn charge_task_to(&self, role: u32, database: &Database) {
        self.resource_groups.join(&self.known_catalog(), role, database).charge_task();
    }

    /// Returns the account to charge for another node's request of the group `share`; `None` if it belongs to no group.
    pub fn account_for_request(&self, share: Share) -> Option<Arc<SessionAccount>> {
        (share.group != 0).then(|| self.resource_groups.account_for_request(&self.known_catalog(), share))
    }

    /// Brings the charges of the catalogs in memory up to date.
    pub fn charge_catalogs(&self) {
        if let Some(catalog) = self.catalog.get() {
            self.resource_groups.charge_catalogs(&catalog.current(), catalog.memory_use());
        }
    }

    /// Returns the catalog snapshots that sessions with the same user and search path share.
    pub fn seen_catalogs(&self) -> &SeenCatalogs {
        &self.seen_catalogs
    }

    /// Returns the registry of LISTEN channels and their sessions.
    pub fn channels(&self) -> &Arc<Channels> {
        &self.notify_channels
    }

    /// Returns [`GatewayConfig::now_us`].
    pub fn now_us(&self) -> u64 {
        self.config.now_us()
    }

    /// Returns how many times statements were retried after a conflict, transparently to their clients.
    pub fn retries(&self) -> u64 {
        self.statements().retries.load(Ordering::Relaxed)
    }

    /// Counts one retry of a statement for [`Self::retries`].
    pub fn count_retry(&self) {
        self.statements().retries.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a role's privileges on a namespace of the public KV service, according to this node's newest catalog.
    /// Returns `None` if the role may not log in.
    pub fn namespace_privileges(&self, user: &str, namespace: &str) -> Option<catalog::role::NamespaceGrant> {
        let catalog = self.known_catalog();
        let role = login::admit(catalog.roles(), user).ok()?;
        Some(catalog.roles().namespace_privileges(role.oid, namespace))
    }

    /// Returns the table locks that this gateway's sessions hold or wait for.
    pub(crate) fn table_lock_uses(&self) -> Vec<TableUse> {
        self.catalog.get().map(|catalog| catalog.uses()).unwrap_or_default()
    }

    /// Returns the bug that the simulator has planted in this gateway. There is none outside tests.
    pub fn plant(&self) -> PlantedSlot {
        self.injected_bug
    }
    /// Returns the gateway's configuration.
    pub fn config(&self) -> &GatewayConfig {
        &self.config
    }

    /// Returns the node's KV client, which all its sessions share.
    pub fn client(&self) -> &kv::Client {
        &self.config.client
    }

    /// Returns the node's cache of the table statistics that ANALYZE collects for the planner.
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.statistics
    }

    /// Returns the node's cumulative activity counters, which the `pg_stat_*` views show.
    pub fn node_counters(&self) -> &NodeCounters {
        &self.counters.0
    }

    /// Returns the node's counters of the databases themselves, such as their commits.
    pub fn counters(&self) -> &Arc<Counters> {
        self.counters.0.shared()
    }
    /// Returns the node's working memory, within the quotas of the session of `backend`.
    pub fn spill_space(&self, backend: &Backend) -> SpillSpace {
        let quota = Arc::clone(backend.resources.spill_quota());
        self.config.spill.for_session(Arc::clone(self.counters()), backend.database.id, quota)
    }

    /// Returns the execution statistics of the statements that ran on this node.
    pub fn statements(&self) -> &Statements {
        &self.counters.1
    }
    /// Returns what this node's statements have shown about their tables.
    pub fn observations(&self) -> &Observations {
        &self.observations
    }
    /// Locks and returns the queue of dropped tables and indexes whose keys await deletion.
    pub fn garbage(&self) -> parking_lot::MutexGuard<'_, GarbageQueue> {
        self.garbage.lock()
    }

    /// Returns the allocator of hidden row ids, for tables without a primary key.
    pub fn row_ids(&self) -> &RowIds {
        &self.id_allocators.row_ids
    }

    /// Returns the newest cluster part of the catalog: roles, databases and their summaries, but no tables.
    pub fn known_catalog(&self) -> Arc<CatalogSnapshot> {
        self.catalog.get().map(|catalog| catalog.current()).unwrap_or_default()
    }

    /// Fails with 25006 for `command` if the cluster is a standby.
    pub fn check_not_standby(&self, command: &str) -> SqlResult<()> {
        if self.catalog.get().is_some_and(|catalog| catalog.is_standby()) {
            return Err(SqlError::during_recovery(command));
        }
        Ok(())
    }

    /// Frees what this gateway keeps for dropped sequences.
    pub fn evict_dropped_sequences(&self) {
        self.sequence_pools.evict_empty();
    }

    /// Returns the newest catalog of any database, and loads it if necessary.
    pub async fn database_catalog(&self, database: u32) -> SqlResult<Arc<CatalogSnapshot>> {
        self.leased_catalog()?.load(database).await
    }

    /// Like [`Self::database_catalog`], for DROP DATABASE. If the node has no memory for the whole catalog, returns only
    /// what that needs.
    pub async fn catalog_for_drop(&self, database: u32) -> SqlResult<Arc<CatalogSnapshot>> {
        match self.database_catalog(database).await {
            Err(error) if error.sqlstate == SqlState::OUT_OF_MEMORY => {
                let txn = self.client().begin().await?;
                store::load_for_drop(&txn, database).boxed().await.map(Arc::new)
            }
            loaded => loaded,
        }
    }

    /// Returns the newest known catalog of a database that the caller has a session in.
    pub fn known_database(&self, database: u32) -> Arc<CatalogSnapshot> {
        self.catalog.get().map(|catalog| catalog.of(database)).unwrap_or_default()
    }
}

fn starting_up_error() -> SqlError {
    sql_error!(CANNOT_CONNECT_NOW, "the database system is starting up").fatal()
}
