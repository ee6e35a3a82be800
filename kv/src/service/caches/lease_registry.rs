//! The tables for which a store grants read leases, and the leases that it has granted. `read_leases.rs` says how.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{
    KeyRange, LogIndex, RegionId,
    keyspace::{SQL_KEYSPACE, table_range, user_table},
};
use raftstore::{Instant, Target};

use crate::concurrency::latch::CommandId;

/// When a store grants read leases.
#[derive(Clone, Copy, Debug)]
pub struct ReadLeaseLimits {
    /// How long a table must have had no write on the store. So its writes wait at most once in this time.
    pub quiet_period: Duration,
}

impl Default for ReadLeaseLimits {
    fn default() -> Self {
        ReadLeaseLimits { quiet_period: Duration::from_secs(5) }
    }
}

/// The last lease of a table in one region.
#[derive(Clone, Copy)]
pub(super) struct ReadLeaseGrant {
    pub(super) leader_region_and_term: Target,
    pub(super) read_index: LogIndex,
    pub(super) granted_at: Instant,
}

/// A time up to now in which no write of a table has begun.
pub(super) struct WriteFreePeriod {
    pub(super) start: Instant,
    /// Earlier commands may write the table.
    pub(super) first_command_id_after_start: CommandId,
    pub(super) grants_by_region: BTreeMap<RegionId, ReadLeaseGrant>,
}

#[derive(Default)]
pub(crate) struct WatchedTable {
    /// `None` from a write until the next request.
    pub(super) period_since_last_write: Option<WriteFreePeriod>,
    pub(super) last_request_at: Instant,
    /// `None` until the first grant.
    pub(super) leases_end: Option<Instant>,
}

/// The watched tables of a store.
#[derive(Default)]
pub(in crate::service) struct ReadLeaseRegistry {
    pub(in crate::service) grant_conditions: Mutex<ReadLeaseLimits>,
    /// Whether `watched_tables` has an entry. Changed only under its mutex.
    pub(super) has_write_watched_tables: AtomicBool,
    pub(super) watched_tables: Mutex<BTreeMap<u64, WatchedTable>>,
}

impl ReadLeaseRegistry {
    /// Returns the watched tables that have one of `keys`.
    pub(super) fn watched_tables_of_keys(&self, keys: &[Bytes]) -> Vec<u64> {
        if !self.has_write_watched_tables.load(Ordering::SeqCst) {
            return Vec::new();
        }

        let watches = self.watched_tables.lock();
        let mut tables = Vec::new();
        let mut previous_table = None;
        for table in keys.iter().filter_map(|key| user_table(key)) {
            if previous_table != Some(table) && watches.contains_key(&table) {
                tables.push(table);
            }
            previous_table = Some(table);
        }
        tables
    }

    /// Returns the watched tables that overlap `range`.
    pub(super) fn watched_tables_in_range(&self, range: &KeyRange) -> Vec<u64> {
        let overlaps = |table: &u64| table_range(SQL_KEYSPACE, *table).intersect(range).is_some();
        self.watched_tables.lock().keys().copied().filter(overlaps).collect()
    }

    /// Returns when the leases of the tables in `range` end, which may be in the past.
    pub(in crate::service) fn latest_lease_expiry(&self, range: &KeyRange) -> Instant {
        let tables = self.watched_tables_in_range(range);
        let watches = self.watched_tables.lock();
        tables.iter().filter_map(|table| watches.get(table)?.leases_end).max().unwrap_or_default()
    }
}
