//! Garbage collection of old versions. Every node sweeps the regions that it leads, and PD's node advances the safe
//! point.
//!
//! ```text
//!   report    the oldest snapshot in use here, and whether there is garbage ──► PD, with the heartbeat
//! coordinator on PD's node: choose a safe point ─► all stores enforce it ─► resolve older locks ─► allow collection
//!   sweeps    on each leader's store: region by region, a page at a time, through the log
//!             large tables with little garbage are left out (`sweep_plan`), except twice a day
//!             claimed tables are always left out (`kv::TableClaims`)
//! ```
//!
//! Garbage is deleted through the region's Raft log, so all replicas stay identical.
//!
//! A sweep scans the local engine without confirming its leadership, so that a hibernating region without garbage is
//! not woken. Stale data is safe here, because no later write makes garbage visible again ([`kv::gc`]). If this store
//! no longer leads the region, the proposal to delete is refused.

pub mod coordinator;
mod sweep_plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kv::{
    Clock, Job, JobKind, Service, TableClaims,
    gc::{GcSweep, Page, PageLimit, rollbacks},
    planted::{Planted, PlantedSlot},
};
use parking_lot::Mutex;
use proto::{Batch, Cf, KeyRange, LogIndex, PD_REGION, RegionId, Timestamp, wire};
use raftstore::{
    Instant, ReplicaStatus, Role, StoreHandle, Target,
    debt::HIGH_DEBT,
    engine::{Engine, Snapshot},
};

use sweep_plan::SweepPlan;

/// The interval between checks for regions that need garbage collection.
const PAUSE: Duration = Duration::from_secs(1);
/// The limits of one step of a GC sweep: the records read (a few milliseconds of work) and the records deleted. One
/// step's deletions form one Raft log entry.
const PAGE: PageLimit = PageLimit { records: 4_096, garbage: 1_024 };
/// The limits of a step on a store without recent commits. No writer waits behind the deletions there, and the disk
/// space comes back sooner with fewer log syncs.
const QUIET_PAGE: PageLimit = PageLimit { records: 32_768, garbage: 8_192 };
/// A store counts as quiet this long after its last commit.
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// The limit on the keys of one proposal's deletions, in bytes.
const PROPOSAL_BYTES: usize = 1 << 20;
/// The time between two sweeps of a region that leave nothing out, in ms.
const COMPLETE_SWEEP_EVERY_MS: u64 = 12 * 3_600_000;

/// The state of a region when this store last scanned it for garbage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SweepRecord {
    version: u64,
    /// The region's applied index at the last GC sweep. If the index has advanced since, there may be new garbage.
    applied: LogIndex,
    safe_point: Timestamp,
    /// The lowest GC safe point at which the region will have new garbage even without further writes.
    next_garbage: Option<Timestamp>,
    /// Whether the sweep has left out parts of the region.
    is_partial: bool,
}

impl SweepRecord {
    /// Returns whether `safe_point` has passed the time of the region's next complete sweep. Those times follow from
    /// the region's id, so they are spread over the day. A leader that has not swept the region before that time
    /// waits for the next one.
    fn needs_complete_sweep(&self, region: RegionId, safe_point: Timestamp) -> bool {
        let offset_ms = region.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) % COMPLETE_SWEEP_EVERY_MS;
        let period = |ts: Timestamp| (ts.physical_ms() + offset_ms) / COMPLETE_SWEEP_EVERY_MS;
        self.is_partial && period(safe_point) > period(self.safe_point)
    }

    fn may_hold_garbage(&self, replica: &ReplicaStatus) -> bool {
        self.is_partial
            || self.next_garbage.is_some()
            || self.applied != replica.applied
            || self.has_range_changed(replica)
    }

    fn has_range_changed(&self, replica: &ReplicaStatus) -> bool {
        self.version != replica.view.region.epoch.version
    }
}

/// What a sweep may delete: the versions that are invisible from `safe_point` on, outside of the claimed tables.
struct SweepBounds {
    safe_point: Timestamp,
    claims: TableClaims,
}

/// Counters of this node's garbage collection since it started.
#[derive(Debug, Default)]
pub struct GcCounts {
    /// The number of deleted versions and rollback records.
    pub records: AtomicU64,
    /// The number of garbage collection passes over a region that have completed, summed over all regions.
    pub sweeps: AtomicU64,
}

/// The garbage collector of the regions that a store leads.
pub struct OldVersions {
    store: StoreHandle,
    engine: Arc<dyn Engine>,
    service: Service,
    client: kv::Client,
    clock: Arc<dyn Clock>,
    plant: PlantedSlot,
    has_garbage: AtomicBool,
    last_sweeps: Mutex<BTreeMap<RegionId, SweepRecord>>,
    /// The store's highest commit timestamp when a sweep last looked, and when it was seen to rise.
    last_commit: Mutex<(Timestamp, Instant)>,
    counts: Arc<GcCounts>,
}

impl OldVersions {
    /// Creates the collector of `store`. `service` is the store's kv service, and `client` is this node's client.
    pub fn new(
        store: StoreHandle,
        engine: Arc<dyn Engine>,
        service: Service,
        client: kv::Client,
        clock: Arc<dyn Clock>,
        plant: PlantedSlot,
    ) -> Self {
        let has_garbage = AtomicBool::new(true);
        let (last_sweeps, last_commit, counts) = Default::default();
        OldVersions { store, engine, service, client, clock, plant, has_garbage, last_sweeps, last_commit, counts }
    }

    /// Returns the collector's counters.
    pub fn counts(&self) -> Arc<GcCounts> {
        self.counts.clone()
    }

    /// Returns the safe point report for the next heartbeat to PD.
    pub fn report(&self) -> wire::SafePointReport {
        wire::SafePointReport {
            oldest_snapshot: self.client.oldest_snapshot().map_or(0, |ts| ts.0),
            known: self.service.refuse_below().0,
            garbage: self.has_garbage.load(Ordering::Relaxed),
        }
    }

    /// Records the safe point that PD granted in response to a heartbeat sent at `requested_at`.
    pub fn granted(&self, requested_at: Instant, grant: &wire::SafePointGrant) {
        self.service.safe_point_granted(requested_at, grant);
    }

    /// Deletes obsolete versions in the regions that this store leads, until the node stops.
    pub async fn run(self: Arc<Self>) {
        // The value of `store.changes()` and the GC safe point after the last pass that left no garbage. While both
        // stay the same, there can be no new garbage, so the pass is skipped.
        let mut done = None;
        loop {
            self.clock.sleep(PAUSE).await;
            let progress = (self.store.changes(), self.service.collect_below());
            if done == Some(progress) {
                continue;
            }

            // A record outlasts a loss of leadership, which often comes back.
            let replicas = self.store.statuses();
            let ids: BTreeSet<_> = replicas.iter().map(|replica| replica.view.region.id).collect();
            self.last_sweeps.lock().retain(|id, _| ids.contains(id));

            let leads =
                |r: &ReplicaStatus| r.view.role == Role::Leader && r.view.serves && r.view.region.id != PD_REGION;
            let led_regions = Vec::from_iter(replicas.into_iter().filter(leads));
            let due = Vec::from_iter(led_regions.iter().filter(|replica| self.is_due(replica)));
            let is_complete = due.is_empty() || self.sweep_all(&due).await.is_ok();

            let may_hold_garbage = {
                let swept = self.last_sweeps.lock();
                let last_sweep = |replica: &ReplicaStatus| swept.get(&replica.view.region.id).copied();
                led_regions
                    .iter()
                    .any(|replica| last_sweep(replica).is_none_or(|swept| swept.may_hold_garbage(replica)))
            };
            self.has_garbage.store(may_hold_garbage, Ordering::Relaxed);
            done = is_complete.then_some(progress);
        }
    }

    fn is_due(&self, replica: &ReplicaStatus) -> bool {
        let Some(swept) = self.last_sweeps.lock().get(&replica.view.region.id).copied() else { return true };
        let safe_point = self.service.collect_below();
        let ripe = swept.next_garbage.is_some_and(|ts| ts <= safe_point);
        swept.has_range_changed(replica)
            || swept.needs_complete_sweep(replica.view.region.id, safe_point)
            || (safe_point > swept.safe_point && (ripe || swept.applied != replica.applied))
    }

    /// Collects the garbage of these regions, tracked as one background job. If a region fails, its leader's store
    /// tries again in a later pass.
    async fn sweep_all(&self, replicas: &[&ReplicaStatus]) -> Result<(), String> {
        let job = self.client.jobs().start(JobKind::OldVersions, Bytes::new(), replicas.len() as u64);
        let mut outcome = Ok(());
        let mut bounds = None::<SweepBounds>;
        for replica in replicas {
            let bounds = match bounds.take().filter(|bounds| bounds.safe_point == self.service.collect_below()) {
                Some(current) => bounds.insert(current),
                None => match self.fetch_bounds().await {
                    Ok(fetched) => bounds.insert(fetched),
                    Err(error) => return job.end(Err(error.to_string())),
                },
            };

            match self.sweep(replica, bounds, &job).await {
                Ok(()) => job.advance(1),
                Err(reason) => outcome = Err(format!("{}: {reason}", replica.view.region.id)),
            }
        }
        job.end(outcome)
    }

    /// Learns what a sweep may delete. The order of the steps protects the claimed tables ([`TableClaims`]).
    async fn fetch_bounds(&self) -> Result<SweepBounds, kv::Error> {
        let safe_point = self.service.collect_below();
        let claims = self.client.table_claims().await?;
        self.service.wait_for_claimed_loads().await;
        Ok(SweepBounds { safe_point, claims })
    }

    async fn sweep(&self, replica: &ReplicaStatus, bounds: &SweepBounds, job: &Job) -> Result<(), String> {
        let region = &replica.view.region;
        let safe_point = bounds.safe_point;
        let target = Target { region: region.id, epoch: region.epoch, term: Some(replica.view.term) };
        let last_sweep = self.last_sweeps.lock().get(&region.id).copied();
        if last_sweep.is_some_and(|sweep| sweep.safe_point > safe_point) {
            return Err(format!("the store's safe point has gone back to {safe_point}"));
        }
        let mut plan = if last_sweep.is_some_and(|sweep| sweep.needs_complete_sweep(region.id, safe_point)) {
            SweepPlan::complete(region.range.clone())
        } else {
            SweepPlan::new(region.range.clone())
        };
        while !plan.is_finished() {
            job.batch(async { plan.advance(&*self.engine) }).await.map_err(|e| e.to_string())?;
        }

        let ranges = Vec::from_iter(plan.ranges.iter().flat_map(|range| bounds.claims.unclaimed_parts(range)));
        let (mut next_garbage, proposals) =
            self.delete_garbage(&region.range, &ranges, &target, job, safe_point).await?;
        // A claim may have ended by the next safe point.
        if ranges != plan.ranges {
            next_garbage = Some(safe_point.next());
        }
        if !self.has_range(&target) {
            return Ok(());
        }

        self.counts.sweeps.fetch_add(1, Ordering::Relaxed);
        // If the only new entries are this sweep's own deletions, they are no reason to sweep again.
        let applied_now = self.store.status(region.id).map_or(replica.applied, |status| status.applied);
        let is_own_write = applied_now.0.checked_sub(replica.applied.0) == Some(proposals);
        let applied = if is_own_write { applied_now } else { replica.applied };

        let version = region.epoch.version;
        let is_partial = plan.is_partial;
        self.last_sweeps
            .lock()
            .insert(region.id, SweepRecord { version, applied, safe_point, next_garbage, is_partial });
        Ok(())
    }

    /// Deletes the obsolete versions in `ranges`, and the rollback records of the whole `region`. Returns
    /// the lowest safe point at which more will become obsolete, and the number of Raft proposals made.
    async fn delete_garbage(
        &self,
        region: &KeyRange,
        ranges: &[KeyRange],
        target: &Target,
        job: &Job,
        safe_point: Timestamp,
    ) -> Result<(Option<Timestamp>, u64), String> {
        let mut sweep = GcSweep::new(safe_point).markers_first(self.plant.has(Planted::GcMarkerFirst));
        let mut next_garbage = None;
        let mut proposals = 0;
        // Each page's deletions are proposed before the next page is read. A delete marker thus goes only after the
        // older versions that it hides.
        for range in ranges {
            let page = |view: &dyn Snapshot, from: &[u8], limit| {
                sweep.page(view, from, &range.end, limit).map_err(|e| e.to_string())
            };
            proposals += self.sweep_pages(&range.start, target, job, page).await?;
        }

        let lowest = |a: Option<Timestamp>, b: Option<Timestamp>| a.into_iter().chain(b).min();
        let page = |view: &dyn Snapshot, from: &[u8], limit| {
            let (page, oldest_kept) =
                rollbacks(view, from, &region.end, safe_point, limit).map_err(|e| e.to_string())?;
            // `oldest_kept` is the timestamp of the oldest rollback record that was too new to delete. That record
            // becomes garbage once the GC safe point passes it.
            next_garbage = lowest(next_garbage, oldest_kept.map(Timestamp::next));
            Ok(page)
        };
        proposals += self.sweep_pages(&region.start, target, job, page).await?;
        Ok((lowest(next_garbage, sweep.next_garbage()), proposals))
    }

    async fn sweep_pages(
        &self,
        start: &Bytes,
        target: &Target,
        job: &Job,
        mut page: impl FnMut(&dyn Snapshot, &[u8], PageLimit) -> Result<Page, String> + Send,
    ) -> Result<u64, String> {
        let mut from = start.clone();
        let mut proposals = 0;
        loop {
            if !self.has_range(target) {
                return Ok(proposals);
            }

            // Deletions are writes too, and leave a slow state engine to those for which a client waits.
            if self.store.region_debt(target.region).quorum >= HIGH_DEBT {
                self.clock.sleep(PAUSE).await;
                continue;
            }

            let is_quiet = self.is_quiet();
            let limit = if is_quiet { QUIET_PAGE } else { PAGE };
            let Page { garbage, resume, .. } =
                job.batch(async { page(&*self.store.engine_snapshot(), &from, limit) }).await?;

            // Normally all these deletions form one Raft proposal. The injected bug `GcMarkerFirst` deletes in the
            // wrong order, and proposes each deletion separately so that a test can observe that order.
            let longest_key = garbage.iter().map(|(_, key)| key.len()).max().unwrap_or(1);
            let part_size =
                if self.plant.has(Planted::GcMarkerFirst) { 1 } else { PROPOSAL_BYTES.div_ceil(longest_key) };
            for part in garbage.chunks(part_size) {
                if is_quiet {
                    self.propose_deletes(target, part).await?
                } else {
                    job.batch(self.propose_deletes(target, part)).await?
                }
                proposals += 1;
            }

            debug_assert!(
                resume.as_ref().is_none_or(|key| *key > from),
                "a sweep visits each record once, in key order"
            );
            match resume {
                Some(key) => from = key,
                None => return Ok(proposals),
            }
        }
    }

    /// Returns whether no commit was seen for [`QUIET_AFTER`]. Commits are noticed only when this is called.
    fn is_quiet(&self) -> bool {
        let now = self.clock.now();
        let newest_commit = self.service.newest_commit();
        let mut last = self.last_commit.lock();
        if newest_commit > last.0 {
            *last = (newest_commit, now);
        }
        now.since(last.1) >= QUIET_AFTER
    }

    /// Returns whether the region still has the range of `target`. A sweep ends otherwise, and the new epoch makes the
    /// region due again. It would else follow a load through all the regions that are split off.
    fn has_range(&self, target: &Target) -> bool {
        self.store.status(target.region).is_some_and(|now| now.view.region.epoch.version == target.epoch.version)
    }

    async fn propose_deletes(&self, target: &Target, garbage: &[(Cf, Bytes)]) -> Result<(), String> {
        let mut batch = Batch { fullest_disk: wire::DiskRoom::LowReserve, ..Batch::default() };
        for (cf, key) in garbage {
            batch.delete(*cf, key.clone());
        }

        self.store.propose(target, batch).await.map_err(|e| e.to_string())?;
        self.counts.records.fetch_add(garbage.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_get_their_complete_sweeps_twice_a_day_at_different_times() {
        let hours_of = |region, is_partial| {
            let ts = |hour: u64| Timestamp::new(hour * 3_600_000, 0);
            let record = |hour| SweepRecord {
                version: 1,
                applied: LogIndex(9),
                safe_point: ts(hour),
                next_garbage: None,
                is_partial,
            };
            Vec::from_iter((0..24).filter(|hour| record(*hour).needs_complete_sweep(RegionId(region), ts(hour + 1))))
        };
        assert!((1..50).all(|region| hours_of(region, true).len() == 2 && hours_of(region, false).is_empty()));
        assert!(BTreeSet::from_iter((1..50).map(|region| hours_of(region, true))).len() >= 8);
    }
}
