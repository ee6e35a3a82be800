//! The snapshots that a gateway has in memory: the cluster part, and the databases that are in use.
//!
//! A new catalog version is applied to the cluster part at once. For a loaded database it is only queued. A background
//! task applies it, or else the database's next user. So a slow update delays no other database, and never the lease.
//!
//! A database is *behind* while its queue has a change that must be read from storage. Loading is such a change.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use kv::{Instant, Txn};
use parking_lot::Mutex;
use proto::Timestamp;

use crate::{
    CatalogSnapshot,
    error::SqlResult,
    shared_map::SharedMap,
    snapshot::Record,
    store::{
        self,
        journal::{Delta, Update},
    },
    user_types,
};

/// The time without a use after which a database is evicted, unless it is one of [`MIN_IDLE_DATABASES`].
const MAX_IDLE_TIME: Duration = Duration::from_secs(600);
/// The number of idle databases that stay while the node has memory, because a large one takes long to load.
const MIN_IDLE_DATABASES: usize = 8;
/// The number of descriptors in idle databases above which the least recently used ones are evicted.
const MAX_IDLE_DESCRIPTORS: usize = 8_192;
/// What an empty database takes, counted in descriptors.
const DATABASE_OVERHEAD: usize = 16;
/// While memory is short, a database of at least this many bytes is evicted after this time without a use.
const LARGE_DATABASE_BYTES: usize = 8 << 20;
const MAX_IDLE_TIME_IF_LARGE: Duration = Duration::from_secs(5);
/// The number of queued changes from which a database that nobody reads is loaded anew instead.
const MAX_QUEUED_CHANGES: usize = 1_024;

/// A change of a database that its snapshot lacks.
#[derive(Clone)]
struct QueuedChange {
    version: u64,
    /// When the gateway learned of the change, which is after its commit.
    at: Timestamp,
    delta: Delta,
}

/// One database in memory.
pub(super) struct Slot {
    /// Its version is 0 until the database is loaded.
    snapshot: ArcSwap<CatalogSnapshot>,
    /// The last catalog version that has changed the database, or that at which the slot was made.
    changed_version: AtomicU64,
    queue: Mutex<Vec<QueuedChange>>,
    /// Held while `snapshot` is replaced.
    applying: Mutex<()>,
    /// Held while records are read from storage.
    pub reading: tokio::sync::Mutex<()>,
    last_used: Mutex<Instant>,
}

impl Slot {
    fn enqueue(&self, mut change: QueuedChange) {
        let mut queue = self.queue.lock();
        // A database that is being read needs its queue, or a busy schema could keep it behind forever.
        if queue.len() >= MAX_QUEUED_CHANGES && self.reading.try_lock().is_ok() {
            change.delta = Delta::Reload;
            queue.clear();
        }
        self.changed_version.store(change.version, Ordering::SeqCst);
        queue.push(change);
    }

    /// Puts an evicted slot behind for good. It hears of no further change, so it must not pass for the newest in a
    /// task that still has it.
    fn invalidate(&self) {
        self.enqueue(QueuedChange { version: u64::MAX, at: Timestamp::ZERO, delta: Delta::Reload });
    }
}

/// When the databases have last changed, so that one that is loaded late knows since when it is as it is.
#[derive(Default)]
struct ChangeTimes {
    /// The gateway has seen all journal entries since this timestamp.
    known_from: Timestamp,
    by_database: BTreeMap<u32, Timestamp>,
    /// When roles or the privileges on databases have last changed.
    of_roles: Timestamp,
}

/// The cluster part and the loaded databases.
#[derive(Default)]
pub(super) struct LoadedCatalogs {
    /// Its version is the newest that the gateway has received.
    pub cluster: ArcSwap<CatalogSnapshot>,
    /// The last catalog version that has changed roles, databases or their privileges.
    cluster_changed_version: AtomicU64,
    slots: ArcSwap<SharedMap<u32, Arc<Slot>>>,
    /// Its mutex also makes a new version arrive at once in the other fields and in the queues.
    change_times: Mutex<ChangeTimes>,
}

impl LoadedCatalogs {
    /// Takes in an update that was committed before `at`, and that continues the versions received so far. Tells
    /// `client` the origins of branches, before any session can see a new one, and the shortcuts that are off.
    pub(super) fn receive(&self, update: &Update, at: Timestamp, client: &kv::Client) {
        let mut change_times = self.change_times.lock();
        let mut cluster = CatalogSnapshot::clone(&self.cluster.load());
        let known_version = cluster.version;
        let were_disabled = cluster.configuration().disabled_shortcuts();
        update.apply_to_cluster_part(&mut cluster);

        let disabled = cluster.configuration().disabled_shortcuts();
        if disabled != were_disabled {
            client.shortcuts().set_disabled(disabled);
        }

        let records = || update.after(known_version).flat_map(|version| &version.cluster);
        if update.cluster.is_some() || records().any(|record| matches!(record, Record::Database(..))) {
            let origins = cluster.unfilled_branches().flat_map(|(_, origin)| origin.of_tables());
            client.set_fill_sources(origins.collect(), cluster.last_filled_ts());
        }

        let slots = self.slots.load();
        if update.versions.is_none() {
            *change_times = ChangeTimes { known_from: at, by_database: BTreeMap::new(), of_roles: at };
            for slot in slots.values() {
                slot.enqueue(QueuedChange { version: update.version, at, delta: Delta::Reload });
            }
        }
        for version in update.after(known_version) {
            for change in &version.databases {
                if let Some(slot) = slots.get(&change.database) {
                    slot.enqueue(QueuedChange { version: version.version, at, delta: change.delta.clone() });
                }
                match cluster.database_by_id(change.database) {
                    Some(_) => change_times.by_database.insert(change.database, at),
                    None => change_times.by_database.remove(&change.database),
                };
            }
        }

        // The configuration counts, because a read of the past is audited as it would have been then.
        let affects_roles = |record: &Record| {
            matches!(
                record,
                Record::Role(..) | Record::SharedByRoles(..) | Record::Protection(..) | Record::ConfigurationPart(_)
            )
        };
        if update.cluster.is_some() || records().any(affects_roles) {
            change_times.of_roles = at;
        }

        let affects_plans = |record: &Record| !matches!(record, Record::Summary(..) | Record::MentionCount { .. });
        if update.cluster.is_some() || records().any(affects_plans) {
            self.cluster_changed_version.store(update.version, Ordering::SeqCst);
        }
        self.cluster.store(Arc::new(cluster));
    }

    /// Returns the version that a database's snapshot must have; `u64::MAX` if the database has no slot.
    #[inline]
    pub(super) fn version_of(&self, database: u32) -> u64 {
        self.slots.load().get(&database).map_or(u64::MAX, |slot| self.required_version(slot))
    }

    #[inline]
    fn required_version(&self, slot: &Slot) -> u64 {
        slot.changed_version.load(Ordering::SeqCst).max(self.cluster_changed_version.load(Ordering::SeqCst))
    }

    /// Returns the newest snapshot of a database; `None` if it is behind.
    #[inline]
    pub(super) fn newest(&self, database: u32) -> Option<Arc<CatalogSnapshot>> {
        self.newest_in(self.slots.load().get(&database)?)
    }

    /// Like [`Self::newest`].
    #[inline]
    pub(super) fn newest_in(&self, slot: &Slot) -> Option<Arc<CatalogSnapshot>> {
        let snapshot = slot.snapshot.load_full();
        if snapshot.version == self.required_version(slot) { Some(snapshot) } else { self.apply_queue(slot) }
    }

    /// Returns what is known of a database that is behind, with the newest cluster part. No cache keeps it.
    pub(super) fn outdated(&self, database: u32) -> Arc<CatalogSnapshot> {
        let cluster = self.cluster.load();
        let mut snapshot = match self.slots.load().get(&database) {
            Some(slot) => CatalogSnapshot::clone(&slot.snapshot.load()),
            None => unloaded(&cluster, database),
        };
        snapshot.copy_cluster_part(&cluster);
        snapshot.private = true;
        Arc::new(snapshot)
    }

    /// Returns a copy of a database's newest `snapshot` with the cluster's version and summaries; `None` if it is no
    /// longer the newest.
    pub(super) fn at_cluster_version(&self, snapshot: &CatalogSnapshot) -> Option<CatalogSnapshot> {
        let _no_new_version = self.change_times.lock();
        if self.version_of(snapshot.database_id()) != snapshot.version {
            return None;
        }

        let cluster = self.cluster.load();
        let mut snapshot = snapshot.clone();
        snapshot.copy_cluster_part(&cluster);
        snapshot.version = cluster.version;
        Some(snapshot)
    }

    /// Returns true if `snapshot` is the newest of its database, and its last change, also of the roles, was received
    /// by `ts`.
    pub(super) fn is_unchanged_since(&self, snapshot: &CatalogSnapshot, ts: Timestamp) -> bool {
        let change_times = self.change_times.lock();
        let database = snapshot.database_id();
        let changed_at = change_times.by_database.get(&database).copied().unwrap_or(change_times.known_from);
        changed_at.max(change_times.of_roles) <= ts && self.version_of(database) == snapshot.version
    }

    /// Applies the queued changes of all databases that are not behind.
    pub(super) fn apply_queues(&self) {
        for slot in self.slots.load_full().values() {
            let has_changes = !slot.queue.lock().is_empty();
            if has_changes {
                self.apply_queue(slot);
            }
        }
    }

    #[cold]
    fn apply_queue(&self, slot: &Slot) -> Option<Arc<CatalogSnapshot>> {
        let _applying = slot.applying.lock();
        let no_new_version = self.change_times.lock();
        let mut queue = slot.queue.lock();
        if !queue.iter().all(|change| matches!(change.delta, Delta::Records(_))) {
            return None;
        }

        let changes = std::mem::take(&mut *queue);
        let cluster = self.cluster.load_full();
        let version = self.required_version(slot);
        drop((queue, no_new_version));

        let old = slot.snapshot.load_full();
        if old.version == version {
            return Some(old);
        }

        let mut snapshot = CatalogSnapshot::clone(&old);
        snapshot.copy_cluster_part(&cluster);
        snapshot.version = version;
        for change in changes {
            let Delta::Records(records) = change.delta else { continue };
            let older = snapshot.clone();
            let touched = snapshot.apply_all(&records);
            snapshot.record_changes_since(&older, touched, change.at);
        }

        user_types::learn_committed(&snapshot);
        let snapshot = Arc::new(snapshot);
        slot.snapshot.store(Arc::clone(&snapshot));
        Some(snapshot)
    }

    /// Returns the slot of a database, which is used at `now`. A new slot is behind.
    pub(super) fn slot(&self, database: u32, now: Instant) -> Arc<Slot> {
        let _no_new_version = self.change_times.lock();
        let mut slots = SharedMap::clone(&self.slots.load());
        if let Some(slot) = slots.get(&database) {
            *slot.last_used.lock() = now;
            return Arc::clone(slot);
        }

        let cluster = self.cluster.load();
        let slot = Arc::new(Slot {
            snapshot: ArcSwap::from_pointee(unloaded(&cluster, database)),
            changed_version: AtomicU64::new(cluster.version),
            queue: Mutex::new(vec![QueuedChange { version: 0, at: Timestamp::ZERO, delta: Delta::Reload }]),
            applying: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            last_used: Mutex::new(now),
        });
        slots.insert(database, Arc::clone(&slot));
        self.slots.store(Arc::new(slots));
        slot
    }

    /// Applies the queued changes up to `version`, which `txn` sees and which has been received. The caller holds
    /// [`Slot::reading`], and found the database behind before `txn` began.
    pub(super) async fn read_queue(&self, slot: &Slot, txn: &Txn, version: u64) -> SqlResult<()> {
        let changes = Vec::from_iter(slot.queue.lock().iter().filter(|change| change.version <= version).cloned());
        let at = changes.iter().map(|change| change.at).max().unwrap_or_default();
        let deltas = Vec::from_iter(changes.into_iter().map(|change| change.delta));

        // The snapshot keeps its old version, so `apply_queue` finishes it.
        let old = slot.snapshot.load_full();
        let mut snapshot = CatalogSnapshot::clone(&old);
        snapshot.copy_cluster_part(&self.cluster.load());
        let touched = store::apply_deltas(txn, &mut snapshot, &deltas).await?;

        if old.version == 0 {
            let change_times = self.change_times.lock();
            let changed_at = change_times.by_database.get(&snapshot.database_id()).copied();
            snapshot.start_history(changed_at.unwrap_or(change_times.known_from));
        } else {
            snapshot.record_changes_since(&old, touched, at);
        }

        let _applying = slot.applying.lock();
        slot.snapshot.store(Arc::new(snapshot));
        slot.queue.lock().retain(|change| change.version > version);
        Ok(())
    }

    /// Returns true if the database is in memory, or is being loaded.
    pub(super) fn has(&self, database: u32) -> bool {
        self.slots.load().get(&database).is_some()
    }

    /// Returns the ids of the databases in memory.
    pub(super) fn ids(&self) -> Vec<u32> {
        self.slots.load().keys().copied().collect()
    }

    /// Returns the id of each database in memory, with [`CatalogSnapshot::memory_bytes_of_all_versions`].
    pub(super) fn memory_use(&self) -> Vec<(u32, usize)> {
        let slots = self.slots.load();
        slots.iter().map(|(id, slot)| (*id, slot.snapshot.load().memory_bytes_of_all_versions())).collect()
    }

    /// Evicts the databases that are dropped, have been idle for long, or exceed the room for idle ones. Those in
    /// `in_use` stay. Returns the evicted slots, so that the caller can free them outside of its locks.
    pub(super) fn evict_idle(&self, in_use: &BTreeSet<u32>, is_memory_short: bool, now: Instant) -> Vec<Arc<Slot>> {
        let _no_new_version = self.change_times.lock();
        let mut slots = SharedMap::clone(&self.slots.load());
        let mut idle = Vec::new();
        for (database, slot) in slots.iter() {
            let mut last_used = slot.last_used.lock();
            if in_use.contains(database) || slot.applying.is_locked() || slot.reading.try_lock().is_err() {
                *last_used = now;
            } else {
                idle.push((*last_used, *database, slot.snapshot.load_full()));
            }
        }
        idle.sort_by_key(|(last_used, ..)| Reverse(*last_used));

        let cluster = self.cluster.load();
        let mut descriptors = 0;
        let mut evicted = Vec::new();
        for (rank, (last_used, database, snapshot)) in idle.into_iter().enumerate() {
            let mut must_go = cluster.database_by_id(database).is_none();
            if is_memory_short && snapshot.memory_bytes_of_all_versions() >= LARGE_DATABASE_BYTES {
                must_go |= now.since(last_used) > MAX_IDLE_TIME_IF_LARGE;
            }
            if rank >= MIN_IDLE_DATABASES {
                descriptors += snapshot.descriptor_count() + DATABASE_OVERHEAD;
                must_go |= descriptors > MAX_IDLE_DESCRIPTORS || now.since(last_used) > MAX_IDLE_TIME;
            }

            if must_go && let Some(slot) = slots.remove(&database) {
                slot.invalidate();
                user_types::mark_unloaded(database);
                evicted.push(slot);
            }
        }

        if !evicted.is_empty() {
            self.slots.store(Arc::new(slots));
        }
        evicted
    }
}

/// Returns the snapshot of a database that is not loaded. No plan for it is ever current.
fn unloaded(cluster: &CatalogSnapshot, database: u32) -> CatalogSnapshot {
    let mut snapshot = cluster.empty_database(database);
    snapshot.version = 0;
    snapshot
}
