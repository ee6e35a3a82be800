//! Finds the stores that gain from a *read replica* of a table: a learner, which its node reads like any follower.
//!
//! A read replica saves its gateway's reads a request, and costs one more append and apply for each write of its region.
//! So a *demand* is a gateway that reads a table far more often than all gateways write it. It pays off once the other
//! tables in its regions are rarely written too. [`crate::scheduler::read_replica`] cuts them off, and adds the learners.
//!
//! Nothing marks a learner as a read replica. [`crate::checker::orphan_learner`] removes each that no demand keeps, so
//! that is also how a read replica ends. A demand begins at high thresholds, goes on at low ones, and outlasts a pause.
//! The gateways count their reads wherever those are served, so a read replica does not change its own demand.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    KeyRange, RegionId, StoreId,
    keyspace::{SQL_KEYSPACE, table_range},
    placement::WRITE_ACCESSES,
};

use super::tables::LoadReports;
use crate::{Cluster, SchedulingView, cluster::RegionView, scheduler::read_replica};

/// What a read replica must achieve.
struct ReadReplicaThresholds {
    /// The least reads a second through its gateway.
    reads: f64,
    /// The least number of those reads for each write.
    reads_per_write: f64,
}

const TO_ADD: ReadReplicaThresholds = ReadReplicaThresholds { reads: 20.0, reads_per_write: 10.0 };
const TO_KEEP: ReadReplicaThresholds = ReadReplicaThresholds { reads: 5.0, reads_per_write: 3.0 };
/// How long a demand must last before it counts, in ms. That is three of a gateway's reports.
const STEADY_MS: u64 = 4_000;
/// How long a read replica stays after it has last paid off, in ms.
const KEPT_MS: u64 = 300_000;
/// How long a new PD keeps the learners of all small regions, in ms. The gateways have reported to it by then.
const RECOVERY_MS: u64 = 15_000;
/// The most bytes in the regions of a table that gets read replicas. A region loses them at twice this size.
pub const SMALL_TABLE_BYTES: u64 = 32 << 20;
/// The most regions of a table that gets read replicas.
const TABLE_REGIONS_MAX: usize = 4;
/// The most tables of which one store gets read replicas.
const TABLES_PER_STORE_MAX: usize = 64;

impl ReadReplicaThresholds {
    fn are_met(&self, reads: f64, writes: f64) -> bool {
        reads >= self.reads && reads >= self.reads_per_write * writes
    }
}

/// The history of one gateway's demand for one table. The times are in ms on PD's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct ReadDemand {
    since_ms: u64,
    /// When the reads last outweighed the table's own writes.
    seen_ms: u64,
    /// When the reads last outweighed all writes of the table's regions.
    paid_off_ms: Option<u64>,
}

impl ReadDemand {
    fn is_steady(&self) -> bool {
        self.seen_ms >= self.since_ms + STEADY_MS
    }
}

/// A table for which some gateways have a steady demand at present.
#[derive(Debug, Default)]
pub struct ReadMostlyTable {
    /// The stores of those gateways.
    pub readers: Vec<StoreId>,
    /// Those of `readers` that need no split first: their reads also outweigh the other writes in its regions.
    pub ready_readers: Vec<StoreId>,
    /// The reads a second of all `readers`.
    pub reads: f64,
}

/// What follows from the demands, for one planning round.
#[derive(Debug, Default)]
pub struct ReadReplicas {
    /// The tables in demand, by storage id.
    pub tables: BTreeMap<u64, ReadMostlyTable>,
    /// The written rows a second of each table that has any, by storage id.
    table_writes: BTreeMap<u64, f64>,
    /// The regions of the tables in demand, each with the stores whose read replicas have lately paid off.
    holders: BTreeMap<RegionId, BTreeSet<StoreId>>,
    is_recovering: bool,
}

impl ReadReplicas {
    /// Returns whether the region's learner on `store` is a read replica that should stay.
    pub fn keeps(&self, scheduling_view: &SchedulingView<'_>, view: &RegionView, store: StoreId) -> bool {
        let is_wanted = self.is_recovering || self.holders.get(&view.id()).is_some_and(|all| all.contains(&store));
        is_wanted && view.approximate_bytes <= 2 * SMALL_TABLE_BYTES && scheduling_view.may_hold(view, store)
    }

    /// Returns whether the region has a table in demand, which a merge would join with other tables again.
    pub fn is_in_demand(&self, region: RegionId) -> bool {
        self.holders.contains_key(&region)
    }

    /// Returns whether `range` has written tables both before and after `table`.
    pub fn has_writes_around(&self, table: u64, range: &KeyRange) -> bool {
        let is_in_range = |(other, _): (&u64, &f64)| table_range(SQL_KEYSPACE, *other).intersect(range).is_some();
        self.table_writes.range(..table).next_back().is_some_and(is_in_range)
            && self.table_writes.range(table + 1..).next().is_some_and(is_in_range)
    }
}

/// Returns the regions of a table in key order, or none if it has too many for read replicas.
pub fn regions_of_small_table(cluster: &Cluster, table: u64) -> Vec<&RegionView> {
    let regions = cluster.regions(&table_range(SQL_KEYSPACE, table), TABLE_REGIONS_MAX + 1);
    if regions.len() > TABLE_REGIONS_MAX { Vec::new() } else { regions }
}

/// The demands of all gateways. None of it is durable.
#[derive(Debug, Default)]
pub(super) struct ReadDemands {
    /// The demands by the gateway's store and the table's storage id.
    by_store: BTreeMap<StoreId, BTreeMap<u64, ReadDemand>>,
    /// Until when this PD may not know the demands that its predecessor knew, in ms.
    recovery_ends_ms: u64,
}

impl ReadDemands {
    pub(super) fn new(now_ms: u64) -> Self {
        ReadDemands { by_store: BTreeMap::new(), recovery_ends_ms: now_ms + RECOVERY_MS }
    }

    /// Updates the demands from the latest reports, and returns what follows from them.
    pub(super) fn update(&mut self, scheduling_view: &SchedulingView<'_>, reports: &LoadReports) -> ReadReplicas {
        if scheduling_view.rules.disabled.contains(read_replica::RULE) {
            self.by_store.clear();
            return ReadReplicas::default();
        }

        let now_ms = scheduling_view.now.monotonic_ms;
        let mut replicas = ReadReplicas { is_recovering: now_ms < self.recovery_ends_ms, ..ReadReplicas::default() };
        for (_, entry) in reports.entries().filter(|(_, entry)| entry.load > entry.reads) {
            let rows = f64::from(entry.load - entry.reads) / WRITE_ACCESSES as f64;
            *replicas.table_writes.entry(entry.table).or_default() += rows / 60.0;
        }

        for (store, entry) in reports.entries().filter(|(_, entry)| !entry.relays_sessions) {
            self.observe(scheduling_view, &mut replicas, store, entry.table, f64::from(entry.reads) / 60.0);
        }

        for (store, demands) in &mut self.by_store {
            let is_recent = |time_ms: u64| now_ms < time_ms + KEPT_MS;
            demands.retain(|_, demand| demand.seen_ms == now_ms || (demand.is_steady() && is_recent(demand.seen_ms)));
            for (table, demand) in demands {
                for view in regions_of_small_table(scheduling_view.cluster, *table) {
                    let holders = replicas.holders.entry(view.id()).or_default();
                    holders.extend(demand.paid_off_ms.is_some_and(is_recent).then_some(*store));
                }
            }
        }
        replicas
    }

    /// Begins or continues the demand of the gateway of `store`, if its `reads` a second of `table` are enough.
    fn observe(
        &mut self,
        scheduling_view: &SchedulingView<'_>,
        replicas: &mut ReadReplicas,
        store: StoreId,
        table: u64,
        reads: f64,
    ) {
        let table_writes = replicas.table_writes.get(&table).copied().unwrap_or(0.0);
        if !TO_KEEP.are_met(reads, table_writes) {
            return;
        }
        let regions = regions_of_small_table(scheduling_view.cluster, table);
        if !regions.iter().any(|view| !view.has_voter_on(store) && scheduling_view.may_hold(view, store)) {
            return;
        }

        // A learner that is there already need not meet the high thresholds, because a former PD may have added it.
        let has_learner = regions.iter().any(|view| view.learners().any(|peer| peer.store == store));
        let is_enough_to_add = TO_ADD.are_met(reads, table_writes);
        let demands = self.by_store.entry(store).or_default();
        let may_begin = (is_enough_to_add || has_learner) && demands.len() < TABLES_PER_STORE_MAX;
        if !may_begin && !demands.contains_key(&table) {
            return;
        }

        // A region that the table has to itself may still report the writes from before its split.
        let range = table_range(SQL_KEYSPACE, table);
        let shared_regions = regions.iter().filter(|view| !range.covers(&view.region.range));
        let writes =
            shared_regions.map(|view| view.load_at(scheduling_view.now).writes as f64).fold(table_writes, f64::max);

        let now_ms = scheduling_view.now.monotonic_ms;
        let demand =
            demands.entry(table).or_insert(ReadDemand { since_ms: now_ms, seen_ms: now_ms, paid_off_ms: None });
        demand.seen_ms = now_ms;
        if TO_KEEP.are_met(reads, writes) {
            demand.paid_off_ms = Some(now_ms);
        }

        if demand.is_steady() && is_enough_to_add {
            let table = replicas.tables.entry(table).or_default();
            table.reads += reads;
            table.readers.push(store);
            table.ready_readers.extend(TO_ADD.are_met(reads, writes).then_some(store));
        }
    }
}
