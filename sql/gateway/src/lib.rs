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
//! | [`sequence`] | the cached values of sequences |
//! | [`login`] | login rules and password verifiers |
//! | [`thread`] | the threads that run sessions, and admission control |
//! | [`resources`] | the CPU shares and the quotas of databases and roles |
//! | [`launcher`] | the loop of background services, such as row-level TTL |
//! | [`garbage`], [`past`] | deleting the data of failed loads, and that of dropped tables once it has expired |
//! | [`branches`] | copying the rows that branches still lack |
//!
//! Not here: statements, plans and sessions (`session`).

pub mod advisory;
pub mod audit_log;
pub mod backend;
pub mod branches;
pub mod cancel;
mod client_queues;
pub mod config;
pub mod garbage;
pub mod launcher;
pub mod liveness;
pub mod login;
pub mod notification;
pub mod notify;
pub mod past;
pub mod placement;
pub mod prepared;
pub mod resources;
mod seen_catalogs;
pub mod sequence;
pub mod split;
pub mod statement_statistics;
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

use async_trait::async_trait;
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Database, LeasedCatalog, SessionRef,
    changes::CatalogChanges,
    error::{SqlError, SqlResult, SqlState},
    journal::Version,
    planted::PlantedSlot,
    role::MONITOR,
    store::{self, ids::OidAllocator, storage_ids::StorageIdAllocator},
    table_locks::{Modes, SessionId, record::Holder},
};
use futures::{FutureExt, future::BoxFuture};
use kv::resource_group::{SessionAccount, Share};
use proto::wire::{
    CallBackRequest, GatewayRequest, GatewayResponse, GroupUsage, JobStatus, SignalRequest, TableUse,
    gateway_request::Body,
};
use table::{
    counters::{Counter, Counters, NodeCounters},
    spill::SpillSpace,
    statistics::Statistics,
    write::RowIds,
};

use self::{
    advisory::SessionAdvisoryLocks,
    backend::{Backend, Backends},
    config::{ClientAccess, GatewayConfig, Startup},
    garbage::GarbageQueue,
    liveness::SessionList,
    login::{LoginRequest, RequiredCredential},
    notify::Channels,
    prepared::PreparedTransactions,
    resources::ResourceGroups,
    seen_catalogs::SeenCatalogs,
    sequence::{Pools, Sequences},
    statement_statistics::Statements,
};
pub use thread::running;

/// The age of the catalog lease from which a node counts as cut off. It is long enough for PD's election.
const CUT_OFF_AFTER: Duration = Duration::from_millis(4500);
/// How long DDL waits for all gateways to adopt its catalog version before it reports the delay to the client.
const PUBLISH_PATIENCE: Duration = Duration::from_secs(60);
/// Pause between attempts to have PD publish a catalog version to all gateways.
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);
/// The longest time that this node delays its answer to another node's table lock request, waiting for local sessions
/// to release the table. It is limited so that the requester does not consider this node dead.
const CALL_BACK_WAIT: Duration = Duration::from_millis(500);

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
    backends: Arc<Backends>,
    resource_groups: Arc<ResourceGroups>,
    notify_channels: Arc<Channels>,
    id: OnceLock<u64>,
    started_us: u64,
    client_access: OnceLock<ClientAccess>,
    injected_bug: PlantedSlot,
}

// Without explicit impls, rustc walks all types of the catalog's trees again for each `async_trait` method that can reach
// a `Gateway`, which takes seconds each time.
#[expect(unsafe_code)]
const _: () = {
    fn _check_fields(value: Gateway) -> impl Send + Sync {
        let Gateway {
            config,
            catalog,
            seen_catalogs,
            id_allocators,
            garbage,
            sequence_pools,
            statistics,
            counters,
            backends,
            resource_groups,
            notify_channels,
            id,
            started_us,
            client_access,
            injected_bug,
        } = value;
        (
            config,
            catalog,
            seen_catalogs,
            id_allocators,
            garbage,
            sequence_pools,
            statistics,
            counters,
            backends,
            resource_groups,
            notify_channels,
            id,
            started_us,
            client_access,
            injected_bug,
        )
    }

    // SAFETY: `_check_fields` compiles only if it names every field, and each is `Send` and `Sync`.
    unsafe impl Send for Gateway {}
    unsafe impl Sync for Gateway {}
};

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
            backends: Arc::default(),
            resource_groups: Arc::default(),
            notify_channels: channels,
            id: OnceLock::new(),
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

            let GatewayConfig { client, pd, clock, .. } = self.config.clone();
            let catalog = Arc::new(LeasedCatalog::open(client, pd, clock, id, self.injected_bug).await?);
            if self.id.set(id).is_err() || self.catalog.set(Arc::clone(&catalog)).is_err() {
                return Err(SqlError::internal("the gateway was started twice"));
            }

            self.spawn_maintenance_tasks(&catalog);
            self.spawn_catalog_tasks(&catalog);
            Ok(())
        })
    }

    /// Returns when the gateway was created, in microseconds since 1970 by its own clock.
    pub fn started_us(&self) -> u64 {
        self.started_us
    }

    /// Returns the id under which the gateway holds its catalog lease; 0 until the gateway has started.
    pub fn id(&self) -> u64 {
        self.id.get().copied().unwrap_or(0)
    }

    /// Tells the gateway how clients reach it. Only the first call has an effect.
    pub fn set_client_access(&self, access: ClientAccess) {
        self.client_access.get_or_init(|| access);
    }

    /// Returns how clients reach this node; `None` until the server has set it.
    pub fn client_access(&self) -> Option<&ClientAccess> {
        self.client_access.get()
    }

    /// Returns whom the node admits without a password under the default login rules.
    pub fn trust(&self) -> login::Trust {
        self.client_access().map(|access| access.trust).unwrap_or_default()
    }

    /// Returns whether no password has ended trust yet and the login rules are the default ones.
    pub fn awaits_first_password(&self) -> bool {
        let current = self.catalog.get().map(|catalog| catalog.current());
        current.is_some_and(|catalog| !catalog.roles().has_ended_trust() && !catalog.configuration().has_login_rules())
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

    /// Returns how a client must authenticate. Fails with 28000 if the login rules reject it, and with 57P03 if this
    /// node does not know the current roles.
    pub async fn proof(&self, applicant: &LoginRequest<'_>) -> SqlResult<RequiredCredential> {
        let catalog = self.catalog.get().ok_or_else(starting_up_error)?;
        let refused = |error: SqlError| {
            let message = "the database system is not accepting connections";
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, message).with_detail(error.message.clone())
        };

        catalog.held().await.map_err(refused)?;
        let current = catalog.current();
        let now_us = self.now_us() as i64;
        let proof =
            login::required_credential(current.roles(), current.configuration(), self.trust(), applicant, now_us);
        catalog.check().map_err(refused)?;
        proof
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

    /// Returns this node's rows of `flaredb.usage`.
    fn usage(&self) -> Vec<GroupUsage> {
        self.charge_catalogs();
        let store_id = self.client().local_store().unwrap_or_default().0;
        let backends = self.backends.all();
        let members = backends.iter().map(|backend| &backend.resources);
        let rows = self.resource_groups.usage(&self.known_catalog(), members, self.config.clock.now());
        rows.into_iter().map(|row| GroupUsage { store_id, ..row }).collect()
    }

    /// Returns the reference by which stored records name this node's session with the process id `pid`.
    pub fn session_ref(&self, pid: u32) -> SessionRef {
        let store = self.config.client.local_store().unwrap_or_default();
        SessionRef { gateway: self.id(), pid, store: store.0 }
    }

    /// Lists the sessions of this node only, which takes no request.
    pub fn local_sessions(&self) -> SessionList {
        let store = self.config.client.local_store().unwrap_or_default();
        let response = GatewayResponse { gateway_id: self.id(), sessions: self.backends.list(), ..Default::default() };
        SessionList::new(&self.config.client, vec![(store, response)])
    }

    /// Returns the number of sessions.
    pub fn sessions(&self) -> usize {
        self.backends.len()
    }

    /// Whether another session has begun a statement within the last 20 ms.
    pub fn is_busy_beside(&self, backend: &Backend) -> bool {
        let since_us = self.now_us().saturating_sub(20_000);
        self.backends.count(|other| other.pid != backend.pid && other.has_begun_since(since_us)) > 0
    }

    /// Ends every session with 57P01.
    pub fn terminate_all(&self) {
        self.backends.terminate_all();
    }

    /// Handles a CancelRequest for a session on any node. A wrong secret or process id is silently ignored.
    pub async fn cancel(&self, pid: u32, secret: Bytes) {
        let signal = SignalRequest { pid, terminate: false, secret };
        // Ignore a request with an empty secret, which would be mistaken for a trusted signal from `pg_cancel_backend`.
        if signal.secret.is_empty() || self.backends.signal(&signal) {
            return;
        }
        if let Err(error) = self.config.client.signal(signal).await {
            tracing::warn!(pid, %error, "a cancel request was not passed on");
        }
    }

    /// Registers a session and assigns its process id. `startup` includes the oid of its role. The caller must call
    /// [`Self::unregister`] when the session ends.
    pub fn enter(&self, startup: (&Startup, u32, Database), catalog: &Arc<LeasedCatalog>) -> Arc<Backend> {
        let store = self.config.client.local_store().map_or(0, |store| store.0);
        let namespace = startup.2.id;
        let sequences = |pid| Sequences::new(Arc::clone(&self.sequence_pools), namespace, self.temporary_schema(pid));
        let advisory = |pid| {
            SessionAdvisoryLocks::new(
                self.config.clone(),
                Arc::clone(catalog),
                self.session_ref(pid),
                namespace,
                self.injected_bug,
            )
        };

        let resources = self.resource_groups.join(&catalog.current(), startup.1, &startup.2);
        self.backends.register(store, startup, resources, sequences, self.now_us(), advisory)
    }

    /// Unregisters a session that has ended: counts its times for the statistics, and stops its LISTENs.
    pub fn leave(&self, backend: &Backend) {
        backend.flush_session_times(self.counters(), self.now_us());
        self.backends.unregister(backend.pid);
        self.notify_channels.unlisten(backend.pid, None);
        self.release_temporary_storage(backend.pid);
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

    /// Allocates `count` consecutive oids that are free in `catalog`, the caller's view of its database, and returns
    /// the first.
    pub async fn new_oids(&self, catalog: &CatalogSnapshot, count: u32) -> SqlResult<u32> {
        self.check_not_standby("a schema change")?;
        let committed = self.catalog.get().and_then(|leased| leased.loaded(catalog.database_id()));
        self.id_allocators.oids.take(self.client(), catalog, committed.as_deref().unwrap_or(catalog), count).await
    }

    /// Allocates the oid for a new index of the table with this storage id. The oid is part of the index's keys, so it
    /// is not that of a dropped index whose entries await their deletion.
    pub async fn new_index_oid(&self, catalog: &CatalogSnapshot, storage_id: u64) -> SqlResult<u32> {
        loop {
            let oid = self.new_oids(catalog, 1).await?;
            let entries = catalog::garbage::Garbage::Index(storage_id, oid);
            if entries.is_temporary() || !entries.has_note(&self.client().begin().await?).await? {
                return Ok(oid);
            }
        }
    }

    /// Allocates `count` consecutive storage ids, which no one has had before, and returns the first.
    pub async fn new_storage_ids(&self, count: u64) -> SqlResult<u64> {
        self.check_not_standby("a schema change")?;
        self.id_allocators.storage_ids.take(self.client(), count).await
    }

    /// Writes catalog changes in `txn`, and returns the catalog version to publish after the commit. `locks` names a
    /// session and tables; the same commit releases the session's DDL locks on them.
    pub async fn write_catalog(
        &self,
        txn: &kv::Txn,
        changes: &CatalogChanges,
        locks: Option<(SessionId, Vec<catalog::RelationId>)>,
    ) -> SqlResult<Version> {
        self.check_not_standby("a schema change")?;
        self.check_cluster_version(&changes.gated_features()).await?;
        let catalog = self.leased_catalog()?.load_at_cluster_version(changes.database).await?;
        store::write((self.client(), txn), &catalog, changes, locks).await
    }

    /// Fails with 55000 if the cluster version does not allow one of the features yet.
    pub async fn check_cluster_version(&self, features: &[proto::version::Feature]) -> SqlResult<()> {
        if features.iter().all(|feature| self.config.pd.known_cluster_version().allows(*feature)) {
            return Ok(());
        }
        let version = self.config.pd.cluster_version().await?;
        let Some(feature) = features.iter().find(|feature| !version.allows(**feature)) else { return Ok(()) };
        let message = format!("{} needs cluster version {}", feature.name(), feature.since());
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("The cluster is at version {}.", version.active))
            .with_hint("Upgrade all nodes, then run `flaredb ctl cluster finalize-upgrade`."))
    }

    /// Asks PD to publish a committed catalog version, and waits until every live gateway uses it, including this one.
    /// Fails if the publication is not confirmed in time.
    pub async fn publish(&self, version: Version) -> SqlResult<()> {
        let Version { number: version, entry, database, changes_placement } = version;
        let clock = &self.config.clock;
        let deadline = clock.now() + PUBLISH_PATIENCE;

        loop {
            match self.config.pd.publish_catalog(version, entry.clone()).await {
                Ok(()) => break,
                Err(error) if clock.now() >= deadline => return Err(error.into()),
                Err(error) => {
                    tracing::info!(version, %error, "a catalog version was not published yet");
                    clock.sleep(PUBLISH_PAUSE).await;
                }
            }
        }

        if let Some(catalog) = self.catalog.get() {
            catalog.reached(version).await;
        }
        if changes_placement.unwrap_or_else(|| self.known_catalog().has_placement()) {
            self.announce_placement().boxed().await;
        }

        // The caller goes on with the new catalog, which a large change has left to be read.
        if let Some(catalog) = self.catalog.get().filter(|catalog| catalog.is_loaded(database)) {
            // The change is committed, so a lack of memory fails only the next statement.
            if let Err(error) = catalog.load(database).await
                && error.sqlstate != SqlState::OUT_OF_MEMORY
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Publishes the stored catalog version, after a schema change whose outcome its session has not learnt. The read
    /// settles a commit that has left its locks behind. If the cluster stays unavailable, this gives up, and leaves the
    /// version to [`Self::reconcile_placement`].
    pub fn publish_stored_version(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let clock = &self.config.clock;
            let deadline = clock.now() + PUBLISH_PATIENCE;
            while let Err(error) = self.try_publish_stored_version().await {
                if clock.now() >= deadline {
                    tracing::warn!(%error, "a schema change with an unknown outcome was not published yet");
                    return;
                }
                clock.sleep(PUBLISH_PAUSE).await;
            }
        })
    }

    async fn try_publish_stored_version(&self) -> SqlResult<()> {
        let stored = store::version(&self.client().begin().await?).await?;
        // A later version has a publisher of its own. This node may know `stored` from a read, and be the only one.
        if stored < self.known_catalog().version {
            return Ok(());
        }
        self.publish(stored.into()).await
    }

    /// Handles the announcement that a session, on any node, wants a DDL lock on a table. Returns the conflicting locks
    /// of this node's sessions. A node that has not started ignores it, and reads all table locks at startup.
    async fn on_lock_announced(&self, call: CallBackRequest) -> GatewayResponse {
        let Some(catalog) = self.catalog.get() else { return GatewayResponse::default() };
        let session = SessionId { gateway: call.gateway_id, pid: call.pid };
        let holder = Holder { session, change_seq: call.change_seq, modes: Modes::from_bits(call.modes as u8) };

        let gateway_id = self.id();
        // A requester on this node checks the local sessions' locks itself, so there is nothing to report.
        let uses = if session.gateway == gateway_id {
            Vec::new()
        } else {
            let wait = Duration::from_millis(call.wait_ms).min(CALL_BACK_WAIT);
            catalog.called_back(call.table.into(), holder, wait).await
        };
        GatewayResponse { gateway_id, uses, ..GatewayResponse::default() }
    }
}

fn starting_up_error() -> SqlError {
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the database system is starting up").fatal()
}

#[async_trait]
impl kv::GatewayService for Gateway {
    async fn call(&self, request: GatewayRequest) -> GatewayResponse {
        match request.body {
            Some(Body::ListSessions(_)) => {
                let uses = self.table_lock_uses();
                let sessions = self.backends.list();
                GatewayResponse { gateway_id: self.id(), sessions, uses, ..GatewayResponse::default() }
            }
            Some(Body::XidReport(request)) => {
                let xid_report = Some(self.backends.xids.report(request, &*self.config.clock).await);
                GatewayResponse { gateway_id: self.id(), xid_report, ..GatewayResponse::default() }
            }
            Some(Body::XidStatus(request)) => {
                let xid_status = self.backends.xids.status(request.xid).into();
                GatewayResponse { xid_status, ..GatewayResponse::default() }
            }
            Some(Body::CallBack(call)) => self.on_lock_announced(call).await,
            Some(Body::HandBack(back)) => {
                if let Some(catalog) = self.catalog.get() {
                    let session = SessionId { gateway: back.gateway_id, pid: back.pid };
                    let holder =
                        Holder { session, change_seq: back.change_seq, modes: Modes::from_bits(back.modes as u8) };
                    catalog.barriers().set(back.table.into(), holder);
                }
                GatewayResponse::default()
            }
            Some(Body::Signal(signal)) => {
                GatewayResponse { signalled: self.backends.signal(&signal), ..GatewayResponse::default() }
            }
            Some(Body::Counters(request)) if request.analysed_oid != 0 => {
                let counters = self.node_counters().of(request.database_id);
                counters.clear(Counter::ModifiedRows, request.analysed_oid);
                counters.clear(Counter::DeadRows, request.analysed_oid);
                GatewayResponse::default()
            }
            Some(Body::Counters(request)) if request.reset || request.reset_oid != 0 => {
                self.backends.flush_session_times(self.counters(), self.now_us());
                let only = Some(request.reset_oid).filter(|oid| *oid != 0);
                let catalog = self.catalog.get().and_then(|catalog| catalog.loaded(request.database_id));
                self.node_counters().reset(request.database_id, catalog.as_deref(), only, self.now_us());
                GatewayResponse::default()
            }
            Some(Body::Counters(request)) => {
                self.backends.flush_session_times(self.counters(), self.now_us());
                let counters = self.node_counters().of(request.database_id).list(&request.object_ids);
                GatewayResponse { counters, ..GatewayResponse::default() }
            }
            Some(Body::Statements(request)) => {
                GatewayResponse { statements: self.statements().answer(&request), ..GatewayResponse::default() }
            }
            Some(Body::ListJobs(_)) => {
                let store_id = self.client().local_store().unwrap_or_default().0;
                let jobs = self.client().jobs().list();
                let jobs = jobs.into_iter().map(|job| JobStatus { store_id, ..job }).collect();
                GatewayResponse { jobs, ..GatewayResponse::default() }
            }
            Some(Body::Usage(_)) => GatewayResponse { usage: self.usage(), ..GatewayResponse::default() },
            Some(Body::ListTasks(_)) => GatewayResponse { tasks: self.standing_tasks(), ..GatewayResponse::default() },
            Some(Body::Poke(_)) => {
                self.notify_channels.wake_delivery();
                GatewayResponse::default()
            }
            None => GatewayResponse::default(),
        }
    }
}
