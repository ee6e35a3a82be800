//! A SQL node's cached copy of the catalog, and the lease that allows the node to use it.
//!
//! The placement driver (PD) grants the lease for a few seconds at a time, up to an end timestamp. After that end, the
//! node commits nothing, starts no statement, and sends no newly read result. So a schema change need not wait for an
//! unresponsive node once that node's lease has ended.
//!
//! The node converts the end to its own clock conservatively. It counts from the local time *before* it requested a
//! timestamp from PD, and subtracts a margin for clock drift.
//!
//! After a pause that the local clock may have hidden, the lease is *in doubt*, and is not used. A new timestamp from PD
//! converts its end anew. So a step of the wall clock costs that request, and only a real expiry ends transactions.
//!
//! The lease implicitly grants the weak lock modes on every table ([`crate::table_locks`]). If it expires before its
//! renewal, other sessions may have locked tables in the meantime. The node then aborts its open transactions and
//! reloads the table locks before it uses the next lease.
//!
//! A node that stops *releases* the lease. That is an expiry for good, of which PD hears once no commit is in flight.
//!
//! One task renews the lease, and another follows the published versions. A version is acknowledged once the
//! transactions that it breaks cannot commit, and no statement can start with an older snapshot. That needs only its
//! journal entry. A third task applies the changes to the databases, unless a statement does so first (`databases`).

mod databases;

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures::future::{BoxFuture, Either, select};
use kv::{Client, Clock, CommitBound, Instant, Pd, Txn};
use parking_lot::Mutex;
use proto::{
    Timestamp,
    wire::{CatalogLeaseResponse, TableUse},
};
use tokio::sync::watch;

use self::databases::LoadedCatalogs;
use crate::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    fence::SchemaFence,
    planted::{Planted, PlantedSlot},
    store::journal::Update,
    table_locks,
    table_locks::{Barriers, SessionId, record::Holder},
};

/// How long PD may delay its answer to a catalog lease renewal while it waits for a new catalog version (long polling).
/// Must be well below the lease duration.
const RENEW_WAIT: Duration = Duration::from_secs(1);
/// The longest time for which this node treats a catalog lease as valid, counted from its request. The placement driver
/// (PD) grants 8 s, but may wait up to `RENEW_WAIT` before it does so.
const LONGEST: Duration = Duration::from_secs(8).saturating_add(RENEW_WAIT);
/// The pause after a failed renewal, for example during the election of PD's leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two rounds of applying changes to the loaded databases. It bounds the cost of visiting them all.
const APPLY_PAUSE: Duration = Duration::from_millis(50);
/// The lease is shortened locally by 1/20 of its length, to allow for clock drift.
const DRIFT_DIVISOR: u32 = 20;
/// How long a statement waits for the renewal of an expired catalog lease before it fails.
const LEASE_WAIT: Duration = Duration::from_secs(10);
/// The end of a released lease: the lowest bound that a commit can have.
const RELEASED_END: Timestamp = Timestamp(1);

#[derive(Clone, Copy)]
struct Lease {
    end: Timestamp,
    /// The local time from which `local_end` was counted.
    local_start: Instant,
    local_end: Instant,
    renewed_at: Instant,
}

/// A record of this node's catalog leases that expired before they were renewed.
#[derive(Default)]
struct ExpiredLeases {
    count: u64,
    /// The timestamp at which this node's most recently expired catalog lease ended.
    last_end: Timestamp,
}

/// A timestamp from the placement driver (PD), paired with the local time just before it was requested. The pair
/// converts a lease's end from PD's clock to the local clock, erring on the early side.
#[derive(Clone, Copy)]
struct PdTime {
    requested_at: kv::Instant,
    timestamp: Timestamp,
}

impl PdTime {
    /// Returns the local time at which a lease until `end` has not yet ended.
    fn local_end(self, end: Timestamp) -> Instant {
        // Cap the length, because PD's clock may have jumped forward between issuing the two timestamps.
        let length = Duration::from_millis(end.physical_ms().saturating_sub(self.timestamp.physical_ms())).min(LONGEST);
        self.requested_at + (length - length / DRIFT_DIVISOR)
    }
}

/// The maximum age of a PD timestamp ([`PdTime`]) that a lease renewal may reuse to save a request to PD.
const RECENT: Duration = Duration::from_millis(50);

/// A gateway's cached catalog, which it may use only while its lease from the placement driver (PD) is valid.
pub struct LeasedCatalog {
    client: Client,
    pd: Arc<dyn Pd>,
    clock: Arc<dyn Clock>,
    gateway_id: u64,
    catalogs: LoadedCatalogs,
    /// The fences of the commits in flight that a received version breaks. The mutex is held while one is received.
    broken_commits: Mutex<Vec<Arc<SchemaFence>>>,
    /// PD's last answer that announced a version beyond the acknowledged one.
    announcement: watch::Sender<CatalogLeaseResponse>,
    lease: ArcSwap<Lease>,
    fences: Mutex<Vec<std::sync::Weak<SchemaFence>>>,
    barriers: Arc<Barriers>,
    acknowledged_version: watch::Sender<u64>,
    expired_leases: Mutex<ExpiredLeases>,
    injected_bug: PlantedSlot,
}

impl LeasedCatalog {
    /// Loads the cluster part and takes the first catalog lease. `gateway` is the id of this SQL node.
    pub async fn open(
        client: Client,
        pd: Arc<dyn Pd>,
        clock: Arc<dyn Clock>,
        gateway: u64,
        plant: PlantedSlot,
    ) -> SqlResult<Self> {
        let catalog = LeasedCatalog {
            lease: ArcSwap::from_pointee(Lease {
                end: Timestamp::ZERO,
                local_start: clock.now(),
                local_end: clock.now(),
                renewed_at: clock.now(),
            }),
            client,
            pd,
            clock,
            gateway_id: gateway,
            catalogs: LoadedCatalogs::default(),
            broken_commits: Mutex::default(),
            announcement: watch::Sender::new(CatalogLeaseResponse::default()),
            fences: Mutex::default(),
            barriers: Arc::default(),
            acknowledged_version: watch::Sender::new(0),
            expired_leases: Mutex::default(),
            injected_bug: plant,
        };

        // Ask for a lease before loading the catalog. That registers this node with the placement driver (PD), so
        // that it misses no catalog change. Version 0 tells PD that the node has no catalog yet.
        let acknowledged = catalog.renew(0, Duration::ZERO, None).await?.published_version;
        catalog.load_locks_and_catalog().await?;
        catalog.acknowledge().await;

        // PD grants a lease only for a loaded version. The renewals of `keep` are long polls, so without this request
        // the first statement would wait for `RENEW_WAIT`. After a failure, `keep` gets the lease.
        if let Err(error) = catalog.renew(catalog.current_version(), Duration::ZERO, None).await {
            tracing::debug!(gateway, %error, "the first catalog lease was not granted");
        }

        tracing::info!(gateway, acknowledged, version = catalog.current().version, "catalog loaded");
        Ok(catalog)
    }

    /// Returns the id under which the gateway holds the lease.
    #[inline]
    pub fn gateway_id(&self) -> u64 {
        self.gateway_id
    }

    /// Returns the catalog of a database that a session has open. While the database is not [ready](Self::is_ready),
    /// the result is outdated or empty, and the session's fence refuses the plans that are made from it.
    #[inline]
    pub fn of(&self, database: u32) -> Arc<CatalogSnapshot> {
        self.catalogs.newest(database).unwrap_or_else(|| self.catalogs.outdated(database))
    }

    /// Returns the newest catalog of a database, if that needs no read from storage.
    pub fn loaded(&self, database: u32) -> Option<Arc<CatalogSnapshot>> {
        self.catalogs.newest(database)
    }

    /// Returns [`Self::loaded`] of all databases.
    pub fn loaded_databases(&self) -> Vec<Arc<CatalogSnapshot>> {
        self.catalogs.ids().into_iter().filter_map(|database| self.loaded(database)).collect()
    }

    /// Returns the id of each database in memory, with [`CatalogSnapshot::memory_bytes_of_all_versions`].
    pub fn memory_use(&self) -> Vec<(u32, usize)> {
        self.catalogs.memory_use()
    }

    /// Returns true if a database is in memory, or is being loaded.
    pub fn is_loaded(&self, database: u32) -> bool {
        self.catalogs.has(database)
    }

    /// Returns true if [`Self::of`] gives the newest catalog of a database. Otherwise [`Self::load`] is needed.
    #[inline]
    pub fn is_ready(&self, database: u32) -> bool {
        self.catalogs.newest(database).is_some()
    }

    /// Returns the newest catalog of any database, and reads from storage what memory lacks. The catalog of a database
    /// that does not exist is empty. Fails with 53200 if the process has no memory for it.
    pub fn load(&self, database: u32) -> BoxFuture<'_, SqlResult<Arc<CatalogSnapshot>>> {
        Box::pin(async move {
            loop {
                let slot = self.catalogs.slot(database, self.clock.now());
                let _reading = slot.reading.lock().await;
                if let Some(catalog) = self.catalogs.newest_in(&slot) {
                    return Ok(catalog);
                }

                // The queue must have all versions that the read sees.
                let txn = self.client.begin().await?;
                let version = self.receive_from(&txn).await?;
                self.catalogs.read_queue(&slot, &txn, version).await?;
            }
        })
    }

    /// Returns the newest catalog of a database if it is sure to have been the same at `ts`.
    pub fn unchanged_since(&self, database: u32, ts: Timestamp) -> Option<Arc<CatalogSnapshot>> {
        // A change that is committed, but not received yet, still has its table locks. They are checked first.
        if !self.barriers.are_none() {
            return None;
        }
        self.loaded(database).filter(|catalog| self.catalogs.is_unchanged_since(catalog, ts))
    }

    /// Like [`Self::load`], with the cluster's version in place of the database's. So the journal continues from it.
    pub async fn load_at_cluster_version(&self, database: u32) -> SqlResult<CatalogSnapshot> {
        if database == crate::database::NONE {
            return Ok(CatalogSnapshot::clone(&self.current()));
        }

        loop {
            let newest = self.load(database).await?;
            if let Some(catalog) = self.catalogs.at_cluster_version(&newest) {
                return Ok(catalog);
            }
        }
    }

    /// Frees the databases that no session has open, if they are dropped, idle for long, or too many. Returns true if
    /// there were any.
    pub fn evict_idle(&self) -> bool {
        self.evict(false)
    }

    /// Like [`Self::evict_idle`], for a node that is short of memory. Large databases go after a few idle seconds.
    pub fn evict_idle_or_large(&self) -> bool {
        self.evict(true)
    }

    fn evict(&self, is_memory_short: bool) -> bool {
        // No session begins meanwhile.
        let fences = self.fences.lock();
        let in_use = BTreeSet::from_iter(fences.iter().filter_map(|fence| Some(fence.upgrade()?.database())));
        let evicted = self.catalogs.evict_idle(&in_use, is_memory_short, self.clock.now());
        drop(fences);
        !evicted.is_empty()
    }

    /// Returns the newest cluster part: roles, databases and their summaries. It has no tables or objects.
    #[inline]
    pub fn current(&self) -> Arc<CatalogSnapshot> {
        self.catalogs.cluster.load_full()
    }
    /// Returns the newest catalog version of the cluster.
    #[inline]
    pub fn current_version(&self) -> u64 {
        self.catalogs.cluster.load().version
    }
    /// Returns [`CatalogSnapshot::is_standby`] of the newest cluster part.
    #[inline]
    pub fn is_standby(&self) -> bool {
        self.catalogs.cluster.load().is_standby()
    }
    /// Receives the catalog versions up to the snapshot `ts`, even if they are not published yet. On return, the
    /// transactions whose tables they have changed are doomed.
    pub async fn receive_until(&self, ts: Timestamp) -> SqlResult<()> {
        self.receive_from(&self.client.begin_at(ts)).await?;
        // Another task may have stored the last of these versions, and still be visiting the fences.
        drop(self.broken_commits.lock());
        Ok(())
    }
    /// Returns the version of the newest catalog of a database that a session has open.
    #[inline]
    pub fn version_of(&self, database: u32) -> u64 {
        self.catalogs.version_of(database)
    }
    /// Returns the upper bound for the commit timestamp of the transaction that `fence` tracks: the end of this node's
    /// catalog lease. The bound moves forward whenever the lease is renewed in time.
    pub fn bound(self: &Arc<Self>, fence: &Arc<SchemaFence>) -> CommitBound {
        let catalog = Arc::clone(self);
        let fence = Arc::clone(fence);
        // Read the lease before the fence. When a lease expires, its end is stored in the fences before the next lease
        // is installed. So if this sees the next lease, it also sees the old lease's end in the fence.
        CommitBound::new(move || {
            let end = catalog.lease.load().end;
            fence.bound(end)
        })
    }
    /// Creates and registers a new session's `SchemaFence`, which tracks the tables that its transactions use. The
    /// database is not evicted while the fence lives.
    pub fn fence(&self, pid: u32, database: u32) -> Arc<SchemaFence> {
        let session = SessionId { gateway: self.gateway_id, pid };
        let fence = Arc::new(SchemaFence::new(session, database, Arc::clone(&self.barriers)));
        let mut fences = self.fences.lock();
        fences.retain(|fence| fence.strong_count() > 0);
        fences.push(Arc::downgrade(&fence));
        fence
    }
    /// Returns this gateway's copy of the strong table locks (SHARE UPDATE EXCLUSIVE and above) in the cluster.
    pub fn barriers(&self) -> &Arc<Barriers> {
        &self.barriers
    }
    /// Returns the table locks that this node's sessions hold or are waiting for.
    pub fn uses(&self) -> Vec<TableUse> {
        self.all_fences().iter().flat_map(|fence| fence.uses()).collect()
    }
    /// Handles another session's request for a strong lock (SHARE UPDATE EXCLUSIVE or above) on `table`. Blocks new
    /// conflicting locks on this node, and waits up to `wait` for the existing ones to be released. Returns the
    /// conflicting locks that are still held.
    pub async fn called_back(&self, table: crate::RelationId, holder: Holder, wait: Duration) -> Vec<TableUse> {
        self.barriers.set(table, holder);
        if self.injected_bug.has(Planted::AcknowledgeInUse) {
            return Vec::new();
        }

        // Check only the sessions that exist now. Any later session is blocked by the table lock recorded above.
        let fences = self.all_fences();
        let against = || {
            let conflicts = fences.iter().filter_map(|fence| fence.against(table, holder.modes, holder.session));
            conflicts.collect::<Vec<TableUse>>()
        };
        let unused = self.barriers.unused(|| against().is_empty());
        select(pin!(unused), self.clock.sleep(wait)).await;
        against()
    }
    fn all_fences(&self) -> Vec<Arc<SchemaFence>> {
        self.fences.lock().iter().filter_map(std::sync::Weak::upgrade).collect()
    }
    /// Loads the current table locks, and then the catalog. In this order the node cannot miss a concurrent schema
    /// change: it sees either the change's table lock or, if the change has committed, the new catalog.
    async fn load_locks_and_catalog(&self) -> SqlResult<()> {
        self.barriers.merge(table_locks::read_all(&self.client).await?);
        self.receive_from(&self.client.begin().await?).await.map(drop)
    }
    /// Returns true if the lease is valid right now, so that data read before the call may be returned to the client.
    #[inline]
    pub fn holds(&self) -> bool {
        let lease = self.lease.load();
        self.clock.lease_time().is_within(lease.local_start, lease.local_end)
    }
    /// Returns true if the lease is known to have ended. One that is in doubt neither holds nor has expired.
    #[inline]
    pub fn has_expired(&self) -> bool {
        self.clock.now() >= self.lease.load().local_end
    }
    /// Asks PD for the time while the lease is in doubt. On return it holds or has expired.
    pub fn resolve_doubt(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                let lease = self.lease.load_full();
                let time = self.clock.lease_time();
                let time_left = lease.local_end.since(time.now);
                if time_left.is_zero() || time.is_unpaused_since(lease.local_start) {
                    return;
                }

                let request = pin!(self.fetch_pd_time());
                match select(request, self.clock.sleep(time_left)).await {
                    Either::Left((Ok(pd_time), _)) => {
                        let local_end = pd_time.local_end(lease.end).min(lease.local_end);
                        let converted = Lease { local_start: pd_time.requested_at, local_end, ..*lease };
                        // A renewal may have replaced the lease meanwhile.
                        self.lease.compare_and_swap(&lease, Arc::new(converted));
                    }
                    Either::Left((Err(_), _)) => self.clock.sleep(RETRY_PAUSE).await,
                    Either::Right(_) => {}
                }
            }
        })
    }
    /// The time since the last renewal.
    pub fn age(&self) -> Duration {
        self.clock.now().since(self.lease.load().renewed_at)
    }

    /// Returns how many of this node's catalog leases have expired before their renewal. With each expiry, the node's
    /// sessions lose their session-level locks.
    pub fn lapses(&self) -> u64 {
        self.expired_leases.lock().count
    }
    /// Calls `lost` each time this node's catalog lease expires before its renewal. Never returns.
    pub async fn watch(&self, lost: impl Fn()) {
        let mut seen_lapses = self.lapses();
        loop {
            self.resolve_doubt().await;
            let lease = **self.lease.load();
            let left = lease.local_end.since(self.clock.now());
            if left.is_zero() {
                self.record_expired_lease(lease);
            }

            if self.lapses() != seen_lapses {
                seen_lapses = self.lapses();
                lost();
            }
            // After a hidden pause the lease ends sooner than `left` says.
            self.clock.sleep(left.clamp(RETRY_PAUSE, RENEW_WAIT)).await;
        }
    }
    fn record_expired_lease(&self, lease: Lease) {
        let mut lapsed = self.expired_leases.lock();
        if lapsed.last_end == lease.end {
            return;
        }

        *lapsed = ExpiredLeases { count: lapsed.count + 1, last_end: lease.end };
        if lease.end > RELEASED_END {
            tracing::warn!(gateway = self.gateway_id, "the catalog lease ran out: open transactions are ended");
        }
        if !(self.injected_bug.has(Planted::SkipCatalogAbort) || self.injected_bug.has(Planted::CommitPastLease)) {
            for fence in self.all_fences() {
                fence.lapse(lease.end);
            }
        }
    }
    /// Fails with 40001 if the catalog lease has expired or is in doubt. Call it after a read: without a lease, the read
    /// may have used an outdated schema.
    pub fn check(&self) -> SqlResult<()> {
        if self.holds() { Ok(()) } else { Err(SqlError::serialization("The gateway's catalog lease ran out.")) }
    }
    /// Waits until the lease is valid. Fails with 57P03 after `LEASE_WAIT`.
    pub async fn held(&self) -> SqlResult<()> {
        let deadline = self.clock.now() + LEASE_WAIT;
        while !self.holds() {
            if self.clock.now() >= deadline {
                return Err(SqlError::unavailable("the gateway could not renew its catalog lease with PD"));
            }
            if self.has_expired() {
                self.clock.sleep(RETRY_PAUSE).await;
            } else {
                self.resolve_doubt().await;
            }
        }
        Ok(())
    }
    /// Waits until this node has acknowledged catalog version `version` or a newer one.
    pub async fn reached(&self, version: u64) {
        let mut watching = self.acknowledged_version.subscribe();
        // An error means that the gateway has shut down, so there is nothing to wait for.
        let _ = watching.wait_for(|seen_version| *seen_version >= version).await;
    }

    /// Gives the lease up for good, so that no schema change waits for this node. No statement runs here afterwards.
    pub fn release(&self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            let lease = Lease { end: RELEASED_END, local_end: self.clock.now(), ..**self.lease.load() };
            self.lease.store(Arc::new(lease));
            self.record_expired_lease(lease);

            // A commit that has read its bound before could still take a timestamp above the next schema change.
            for fence in self.all_fences() {
                fence.committed().await;
            }
            Ok(self.pd.release_catalog_lease(self.gateway_id).await?)
        })
    }

    /// Runs forever: renews the lease until it is released. [`Self::follow`] must run too.
    pub async fn keep(&self) {
        let mut time = None;
        while self.lease.load().end != RELEASED_END {
            match self.renew_and_announce(time.take()).await {
                Ok(recent) => time = recent,
                Err(error) => {
                    tracing::debug!(gateway = self.gateway_id, %error, "the catalog lease was not renewed");
                    self.clock.sleep(RETRY_PAUSE).await;
                }
            }
        }
        std::future::pending().await
    }

    /// Renews the catalog lease, and passes a newly published version on to [`Self::follow`]. Then returns a recent PD
    /// timestamp, which the next call can take as `time` to save a request to PD.
    async fn renew_and_announce(&self, time: Option<PdTime>) -> SqlResult<Option<PdTime>> {
        let acknowledged = *self.acknowledged_version.borrow();
        let requested_at = self.clock.now();
        let response = self.renew(acknowledged, RENEW_WAIT, time).await?;
        let published = response.published_version;
        if published <= acknowledged {
            return Ok(None);
        }

        let time = response.change.as_ref().map(|change| PdTime { requested_at, timestamp: Timestamp(change.at) });
        self.announcement.send_replace(response);
        // PD answers at once while this node is behind, so asking again before the acknowledgement would spin.
        select(pin!(self.reached(published)), self.clock.sleep(RENEW_WAIT)).await;
        Ok(time)
    }

    /// Runs forever: receives and acknowledges each published catalog version.
    pub async fn follow(&self) {
        let mut announcements = self.announcement.subscribe();
        loop {
            let announcement = announcements.borrow_and_update().clone();
            if let Err(error) = self.receive_announced(&announcement).await {
                tracing::debug!(gateway = self.gateway_id, %error, "a catalog version was not received");
                self.clock.sleep(RETRY_PAUSE).await;
                continue;
            }

            self.acknowledge().await;
            // The sender is a field of `self`, so it cannot be gone.
            let _ = announcements.changed().await;
        }
    }

    /// Runs forever: applies the received changes to the loaded databases, so that their next statements need not.
    pub async fn apply_changes(&self) {
        let mut versions = self.acknowledged_version.subscribe();
        while versions.changed().await.is_ok() {
            self.clock.sleep(APPLY_PAUSE).await;
            self.catalogs.apply_queues();
        }
    }

    async fn receive_announced(&self, announcement: &CatalogLeaseResponse) -> SqlResult<()> {
        let known_version = self.current_version();
        if announcement.published_version <= known_version {
            return Ok(());
        }

        match announcement.change.as_ref().filter(|_| announcement.published_version == known_version + 1) {
            Some(change) => self.receive(&Update::from_entry(&change.entry)?, Timestamp(change.at)),
            None => _ = self.receive_from(&self.client.begin().await?).await?,
        }
        Ok(())
    }

    async fn fetch_pd_time(&self) -> SqlResult<PdTime> {
        // A step of the wall clock is noticed before the request, so that it puts no new lease in doubt.
        Ok(PdTime { requested_at: self.clock.lease_time().now, timestamp: self.pd.timestamp().await? })
    }

    /// Tells the placement driver (PD) that this node uses catalog version `acknowledged`, and takes a new lease. If
    /// `time` is recent, it is used instead of requesting a new timestamp.
    async fn renew(&self, acknowledged: u64, wait: Duration, time: Option<PdTime>) -> SqlResult<CatalogLeaseResponse> {
        let time = match time.filter(|time| self.clock.now().since(time.requested_at) < RECENT) {
            Some(time) => time,
            None => self.fetch_pd_time().await?,
        };
        let response = self.pd.catalog_lease(self.gateway_id, acknowledged, wait).await?;

        // The new lease continues the old one only if that has lasted until the response.
        self.resolve_doubt().await;
        let old = **self.lease.load();
        let end = Timestamp(response.expires_at);
        if self.clock.now() >= old.local_end {
            self.record_expired_lease(old);
            // Changes may have been missed without a lease, so they are loaded before the new lease takes effect.
            if old.end != Timestamp::ZERO {
                self.load_locks_and_catalog().await?;
            }
        }

        let local_end = time.local_end(end);
        let new = Lease { end, local_start: time.requested_at, local_end, renewed_at: self.clock.now() };
        // The lease may have been released during the request.
        self.lease.rcu(|current| if current.end == RELEASED_END { **current } else { new });
        // A step of the wall clock during the request has put the new lease in doubt too.
        self.resolve_doubt().await;
        Ok(response)
    }

    /// Receives all catalog versions that `txn` sees, and returns the last of them.
    async fn receive_from(&self, txn: &Txn) -> SqlResult<u64> {
        let known_version = self.current_version();
        let version = crate::store::version(txn).await?;
        if version > known_version {
            self.receive(&Update::read(txn, known_version).await?, txn.start_ts());
        }
        Ok(version)
    }

    /// Takes in a catalog update that was committed before `at`. Afterwards no statement starts with an older snapshot,
    /// and no transaction that used an outdated table definition begins to commit.
    fn receive(&self, update: &Update, at: Timestamp) {
        let mut broken_commits = self.broken_commits.lock();
        let known_version = self.current_version();
        if update.version <= known_version {
            return;
        }

        // The new versions are stored first. A statement that enters its fence too late to be doomed then finds its
        // plan stale.
        self.catalogs.receive(update, at, &self.client);
        if self.injected_bug.has(Planted::SkipCatalogAbort) {
            return;
        }

        for fence in self.all_fences() {
            let mut is_committing = update.versions.is_none() && fence.doom_all();
            for change in update.after(known_version).flat_map(|version| &version.databases) {
                is_committing |= match &change.tables {
                    Some(tables) => fence.doom(change.database, tables),
                    None => fence.database() == change.database && fence.doom_all(),
                };
            }
            if is_committing {
                broken_commits.push(fence);
            }
        }
    }

    /// Acknowledges the received versions, once the commits that used the old definitions have ended.
    async fn acknowledge(&self) {
        let (version, fences) = {
            let mut broken_commits = self.broken_commits.lock();
            (self.current_version(), std::mem::take(&mut *broken_commits))
        };

        for fence in fences {
            fence.committed().await;
        }
        self.acknowledged_version.send_replace(version);
    }
}
