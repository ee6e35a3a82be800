//! Unsafe recovery: restarts regions that have permanently lost their quorum from a surviving replica.
//!
//! ```text
//!   each surviving store, stopped     survey ──┐
//!                                     survey ──┼──▶ plan ──▶ a person reads it ──▶ each surviving store, stopped: apply
//!                                     survey ──┘
//! ```
//!
//! Recovery is offline, because without a quorum no log entry can change the membership. It loses the data that only
//! the lost stores had, including acknowledged writes and parts of transactions. It may also commit entries that no
//! quorum ever had. [`plan`] chooses the surviving replica of each region, and `raftstore::store::recovery` rewrites
//! its state. If region 1 is affected, `pd::unsafe_recovery` advances PD's records past anything that the lost stores
//! may have issued. The recovery is recorded in the data directory, and logged at every start. PD
//! learns of it from there, and begins a new timeline (`pd::service_safe_points`).
//!
//! The lost stores must never run again. They may form a quorum of the old members, with each other or with a survivor
//! that never got the region, and diverge from the recovered cluster.

pub mod plan;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::{
    Cf, KeyRange, PD_REGION, Region, RegionId, StoreId, Term,
    wire::{self, RecoveryNote, RecoveryPlan, RecoverySurvey, ReplicaRemains},
};
use raftstore::{
    BootError,
    engine::{Engine, EngineError, Snapshot, WriteOp},
    keys::INITIAL,
    log::LogEngine,
    store::recovery::{RecoveryFloor, SurvivingReplica, catch_up, go_on_alone, list_replicas},
};

use crate::{identity::Identity, pd::ClusterClock};
pub use plan::{FORMAT, RecoveryOptions};

/// Why an unsafe recovery could not inspect a store, or apply its plan.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RecoveryError {
    /// The recovery was refused, for the reason in the string. An administrator must resolve the problem.
    #[error("{0}")]
    Refused(String),
    /// The disk failed, or its data is corrupt.
    #[error(transparent)]
    Boot(#[from] BootError),
}

impl From<EngineError> for RecoveryError {
    fn from(e: EngineError) -> Self {
        RecoveryError::Boot(e.into())
    }
}

fn refused<T>(reason: impl Into<String>) -> Result<T, RecoveryError> {
    Err(RecoveryError::Refused(reason.into()))
}

/// The data directory of a stopped store, opened to list its replicas or to apply an unsafe recovery.
pub struct StoppedStore {
    engine: Arc<dyn Engine>,
    log: Arc<dyn LogEngine>,
    identity: Identity,
    store: StoreId,
    cluster: u64,
}

impl StoppedStore {
    /// Opens the store of a data directory that no process is running on. Changes nothing.
    pub fn look(engine: Arc<dyn Engine>, log: Arc<dyn LogEngine>) -> Result<StoppedStore, RecoveryError> {
        let Some(identity) = Identity::look(engine.clone())? else { return refused("the directory is empty") };
        match (identity.store, identity.cluster()) {
            (Some(store), Some(cluster)) => Ok(StoppedStore { engine, log, identity, store, cluster: cluster.0 }),
            _ => refused("the directory belongs to no cluster yet"),
        }
    }

    /// Returns the store's survey: its replicas and the stores that it knows, as input for planning an unsafe recovery.
    pub fn survey(&self) -> Result<RecoverySurvey, RecoveryError> {
        let replicas = list_replicas(&*self.engine, &*self.log)?;

        let founders = self.identity.record.iter().flat_map(|r| &r.founders).map(|s| s.id);
        let regions = replicas.iter().flat_map(|r| r.unapplied_memberships.iter().chain([&r.region]));
        let members = regions.flat_map(|region| &region.peers).map(|peer| peer.store.0);
        let addresses = self.identity.addresses()?;
        let mut known_stores: Vec<_> =
            founders.chain(members).chain(addresses.iter().map(|s| s.id)).chain([self.store.0]).collect();
        known_stores.sort_unstable();
        known_stores.dedup();

        let replica = |r: &SurvivingReplica| ReplicaRemains {
            region: Some((&r.region).into()),
            applied_index: r.applied.index.0,
            last_index: r.last.index.0,
            last_term: r.last.term.0,
            term: r.term.0,
            taking_snapshot: r.taking_snapshot,
            unapplied_memberships: r.unapplied_memberships.iter().map(Into::into).collect(),
        };
        Ok(RecoverySurvey {
            format: FORMAT,
            cluster_id: self.cluster,
            store_id: self.store.0,
            uuid: self.identity.uuid.clone(),
            boot_id: self.identity.boot_id,
            replicas: replicas.iter().map(replica).collect(),
            known_stores,
        })
    }

    /// Checks that the plan of an unsafe recovery includes this store, and that the store has not run since its
    /// replicas were listed for that plan.
    fn check(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        if plan.format != FORMAT {
            return refused(format!("a plan of format {}, this program knows {FORMAT}", plan.format));
        }
        if plan.cluster_id != self.cluster {
            return refused(format!("a plan for cluster {:x}, this is cluster {:x}", plan.cluster_id, self.cluster));
        }

        let Some(site) = plan.sites.iter().find(|s| s.store_id == self.store.0) else {
            return refused(format!("store {} was not surveyed for this plan", self.store.0));
        };
        if site.uuid != self.identity.uuid {
            return refused(format!("store {} was surveyed with another data directory", self.store.0));
        }
        if site.boot_id != self.identity.boot_id {
            return refused(format!("store {} was started after it was surveyed: survey and plan again", self.store.0));
        }
        Ok(())
    }

    /// Returns whether the plan was already applied here. Fails if the plan does not match this store's current state.
    pub fn is_done(&self, plan: &RecoveryPlan) -> Result<bool, RecoveryError> {
        let done = self.identity.recoveries()?.notes.iter().any(|note| note.plan_id == plan.plan_id);
        if !done {
            self.check(plan)?;
        }
        Ok(done)
    }

    /// Returns the present physical part of timestamps, or 0 if this store's part of `plan` needs none.
    ///
    /// After a reboot the store cannot tell how long the lost PD went on. Its wall clock must not decide that: a leap
    /// of timestamps expires rows, old versions and backups. So it takes `operator_unix_ms`, the cluster time that a
    /// person has stated.
    ///
    /// # Errors
    /// Refuses if that time is needed, and is missing or lies before this store's last timestamp.
    pub fn physical_ms(
        &self,
        plan: &RecoveryPlan,
        clock: Arc<dyn kv::Clock>,
        operator_unix_ms: Option<u64>,
    ) -> Result<u64, RecoveryError> {
        if !plan.rescues.iter().any(|rescue| rescue.store_id == self.store.0 && region_of(rescue) == PD_REGION) {
            return Ok(0);
        }

        let time = ClusterClock::open(self.engine.clone(), clock)?;
        if time.estimate().is_some() {
            return Ok(time.physical_ms());
        }
        let Some(unix_ms) = operator_unix_ms else {
            return refused(
                "the store has not run since this machine booted, so it cannot tell how much time has passed: \
                 read the time from a clock that you trust, and give it with --now",
            );
        };

        let physical_ms = unix_ms.saturating_add_signed(time.history().offset_ms().saturating_neg());
        let bound = self.engine.snapshot().get(Cf::Data, &pd::keys::window())?;
        let bound_ms = bound.and_then(|value| pd::keys::decode_u64(&value)).unwrap_or(0);
        let missing_ms = bound_ms.saturating_sub(pd::tso::WINDOW_MS).saturating_sub(physical_ms);
        if missing_ms > 0 {
            return refused(format!(
                "the time of --now is {} s before this store's last timestamp. \
                 If the cluster's clocks were ahead, give the time that they would show now",
                missing_ms.div_ceil(1000)
            ));
        }
        Ok(physical_ms)
    }

    /// Applies the plan to this store, and returns the regions recovered here. `physical_ms` comes from
    /// [`StoppedStore::physical_ms`]. Idempotent.
    pub fn apply(&self, plan: &RecoveryPlan, physical_ms: u64) -> Result<Vec<Region>, RecoveryError> {
        if self.is_done(plan)? {
            let notes = self.identity.recoveries()?.notes;
            let done = notes.into_iter().filter(|n| n.plan_id == plan.plan_id).flat_map(|n| n.regions);
            return Ok(done.filter_map(|r| Region::try_from(r).ok()).collect());
        }

        self.apply_remaining_logs(plan)?;

        let mut regions = Vec::new();
        for rescue in plan.rescues.iter().filter(|r| r.store_id == self.store.0) {
            let id = region_of(rescue);
            if self.engine.snapshot().get(Cf::Meta, &raftstore::keys::region_key(id))?.is_none() {
                // Skip this region: applying a neighbour's log has merged it into that neighbour.
                continue;
            }
            let keeps = rescue.keeps.clone().map(|range| (range.into(), rescue.version_floor));
            regions.push(self.recover_region(plan, id, keeps, physical_ms)?);
        }
        regions.extend(self.recover_split_regions(plan)?);

        if let Some(region_one) = recovered_pd_region(plan) {
            self.identity.set_pd_region(&region_one)?;
        }

        // The note marks the plan as done, so it comes last: a recovery that is interrupted earlier runs again.
        let note = RecoveryNote {
            plan_id: plan.plan_id,
            lost_stores: plan.lost_stores.clone(),
            regions: regions.iter().map(Into::into).collect(),
        };
        self.identity.add_recovery(note)?;
        Ok(regions)
    }

    /// Applies the remaining Raft log entries of all regions that this store recovers. Call it before rewriting any
    /// region's membership: a rewrite changes the region's epoch, and a pending merge entry would then be refused.
    fn apply_remaining_logs(&self, plan: &RecoveryPlan) -> Result<(), RecoveryError> {
        let region_record = |id: RegionId| self.engine.snapshot().get(Cf::Meta, &raftstore::keys::region_key(id));
        let local_regions = plan.rescues.iter().filter(|r| r.store_id == self.store.0).map(region_of);
        let mut waiting: Vec<RegionId> = local_regions.collect();
        while !waiting.is_empty() {
            let mut failed = Vec::new();
            let mut reason = None;
            for &id in &waiting {
                if region_record(id)?.is_none() {
                    continue;
                }
                if let Err(error) = catch_up(&self.engine, &*self.log, self.store, id) {
                    failed.push(id);
                    reason.get_or_insert(error);
                }
            }

            match reason {
                Some(error) if failed.len() == waiting.len() => return Err(error.into()),
                _ => waiting = failed,
            }
        }
        Ok(())
    }

    fn recover_region(
        &self,
        plan: &RecoveryPlan,
        region: RegionId,
        keeps: Option<(KeyRange, u64)>,
        physical_ms: u64,
    ) -> Result<Region, RecoveryError> {
        let floor = RecoveryFloor { conf_ver: plan.conf_ver_floor, term: Term(plan.term_floor), keeps };
        let extra_writes = |state: &dyn Snapshot| match region {
            PD_REGION => pd_counter_writes(state, plan, physical_ms),
            _ => Ok(Vec::new()),
        };
        Ok(go_on_alone(&self.engine, &*self.log, self.store, region, floor, extra_writes)?)
    }

    /// Recovers the regions that were split off while the recovery applied the remaining Raft logs. The recovery plan
    /// does not list them, but they have lost their quorum just like their parents.
    fn recover_split_regions(&self, plan: &RecoveryPlan) -> Result<Vec<Region>, RecoveryError> {
        let lost = plan.lost_stores.iter().map(|id| StoreId(*id)).collect();
        let replicas = list_replicas(&*self.engine, &*self.log)?;
        // A region that was just split off has applied no entry yet, and is unknown to the plan.
        let split_off =
            replicas.into_iter().filter(|r| r.applied == INITIAL && !plan.known_regions.contains(&r.region.id.0));

        let mut regions = Vec::new();
        for survivor in split_off {
            let region = &survivor.region;
            if !plan::has_quorum(region, &lost) && region.peer_on(self.store).is_some() {
                regions.push(self.recover_region(plan, region.id, None, 0)?);
            }
        }
        Ok(regions)
    }
}

fn region_of(rescue: &wire::Rescue) -> RegionId {
    RegionId(rescue.region.as_ref().map_or(0, |r| r.id))
}

/// Returns the writes that advance PD's persisted id and timestamp counters past any value that the lost stores may
/// have issued.
fn pd_counter_writes(state: &dyn Snapshot, plan: &RecoveryPlan, physical_ms: u64) -> Result<Vec<WriteOp>, EngineError> {
    let range = pd::keys::all();
    let mut cursor = state.cursor(Cf::Data, &range.start, &range.end);
    let mut durable = BTreeMap::new();
    let mut more = cursor.seek_to_first()?;
    while more {
        durable.insert(Bytes::copy_from_slice(cursor.key()), Bytes::copy_from_slice(cursor.value()));
        more = cursor.next()?;
    }

    let lost: Vec<_> = plan.lost_stores.iter().map(|id| StoreId(*id)).collect();
    let surveyed: Vec<_> = plan.sites.iter().map(|site| StoreId(site.store_id)).collect();
    let writes = pd::unsafe_recovery::writes(&durable, &lost, &surveyed, plan.largest_id, physical_ms);
    let writes = writes.map_err(|e| EngineError::Corrupt(e.to_string()))?;

    let op = |(key, value): pd::MetaWrite| match value {
        Some(value) => WriteOp::Put(Cf::Data, key, value),
        None => WriteOp::Delete(Cf::Data, key),
    };
    Ok(writes.into_iter().map(op).collect())
}

/// Returns the metadata of region 1 (PD's region) after the recovery, so that the stores can find PD. Returns `None` if
/// the plan does not recover region 1.
fn recovered_pd_region(plan: &RecoveryPlan) -> Option<wire::Region> {
    let rescue = plan.rescues.iter().find(|r| r.region.as_ref().is_some_and(|r| r.id == PD_REGION.0))?;
    let peer = wire::Peer { id: rescue.peer_id, store_id: rescue.store_id, role: wire::PeerRole::Voter as i32 };
    let mut region = rescue.region.clone()?;
    region.peers = vec![peer];
    if let Some(epoch) = &mut region.epoch {
        epoch.conf_ver = plan.conf_ver_floor;
    }
    Some(region)
}

#[cfg(test)]
mod tests;
