//! Runs the steps of PD's operators on the regions that this store leads.
//!
//! Steps run concurrently, at most one for each region. PD sees a success in the region's status, and a failure in the
//! next heartbeat. PD repeats a step until the region shows its result, so a step that is already running is ignored.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use kv::{Clock, Spawn};
use parking_lot::Mutex;
use proto::{
    Peer, PeerId, Region, RegionId, StoreId,
    wire::{
        NewRegionIds, PeerChangeStep, RegionStep, SplitBy, SplitStep, StepFailure, TransferLeaderStep,
        peer_change_step, region_step::Kind,
    },
};
use raftstore::{
    AdminError, NewRegion, PeerChange, StoreHandle, Target,
    engine::{Engine, EngineError},
};
use tokio::sync::watch;

use crate::{Drivers, load::LoadMeter, region_size::SizeHistogramBuilder, split_borders, split_keys, warm_up::WarmUp};

/// The name of the standing task that receives the steps.
pub(crate) const TASK_NAME: &str = "scheduling steps";

/// The maximum number of failed scheduling steps (such as splits) that are queued for the next heartbeat to PD. Further
/// failures are dropped, and PD notices them when the step times out.
const FAILURES_MAX: usize = 1_000;
/// The maximum number of PD's scheduling steps (such as adding a peer) that this node runs at once. This is only a
/// safeguard, because PD normally sends far fewer.
const STEPS_MAX: usize = 1_000;
/// The pause between two calls that advance a [`SizeHistogramBuilder`], while it searches a region for split keys.
const OUTLINE_PAUSE: Duration = Duration::from_millis(1);

/// The failure of a step of a PD operator, such as a split or a leader transfer.
struct FailedStep {
    reason: String,
    retryable: bool,
}

impl From<AdminError> for FailedStep {
    fn from(error: AdminError) -> Self {
        FailedStep { retryable: !matches!(error, AdminError::Refused(_)), reason: error.to_string() }
    }
}

impl From<EngineError> for FailedStep {
    fn from(error: EngineError) -> Self {
        refused(error.to_string())
    }
}

fn refused(reason: impl Into<String>) -> FailedStep {
    FailedStep { reason: reason.into(), retryable: false }
}

/// Runs the steps of PD's operators, such as splits and leader transfers, on this node's store.
pub struct StepRunner {
    store: StoreHandle,
    service: kv::Service,
    client: kv::Client,
    warm_up: Arc<WarmUp>,
    engine: Arc<dyn Engine>,
    load: Arc<LoadMeter>,
    clock: Arc<dyn Clock>,
    spawn: Arc<dyn Spawn>,
    /// The regions on which a scheduling step from PD is running.
    running: Mutex<BTreeSet<RegionId>>,
    failures: Mutex<Vec<StepFailure>>,
    /// Counts the scheduling steps from PD that this store has finished. Each increment triggers a heartbeat to PD.
    finished_steps: watch::Sender<u64>,
}

impl StepRunner {
    /// Creates the runner that executes PD's scheduling steps, such as splits, on this node's store.
    pub fn new(
        store: StoreHandle,
        service: kv::Service,
        client: kv::Client,
        load: Arc<LoadMeter>,
        drivers: &Drivers,
    ) -> Arc<StepRunner> {
        let Drivers { engine, clock, spawn, .. } = drivers.clone();
        let warm_up = WarmUp::new(service.clone(), client.clone(), clock.clone(), spawn.clone());
        Arc::new(StepRunner {
            store,
            service,
            client,
            warm_up,
            engine,
            load,
            clock,
            spawn,
            running: Mutex::default(),
            failures: Mutex::default(),
            finished_steps: watch::Sender::new(0),
        })
    }

    /// Returns a receiver that is notified whenever this store finishes a scheduling step from PD, such as a split.
    pub fn ended(&self) -> watch::Receiver<u64> {
        self.finished_steps.subscribe()
    }

    /// Returns and clears the failures of PD's scheduling steps since the last call, to be reported to PD.
    pub fn failures(&self) -> Vec<StepFailure> {
        std::mem::take(&mut *self.failures.lock())
    }

    /// Starts the scheduling steps that PD has sent (splits, leader transfers and so on), each in a background task.
    /// Skips a step if its region already has one running.
    pub fn begin(self: &Arc<Self>, steps: Vec<RegionStep>) {
        for step in steps {
            let region = RegionId(step.region_id);
            {
                let mut running = self.running.lock();
                if running.len() >= STEPS_MAX || !running.insert(region) {
                    continue;
                }
            }

            let this = self.clone();
            self.spawn.spawn(Box::pin(async move { this.run(region, step).await }));
        }
    }

    async fn run(&self, region: RegionId, step: RegionStep) {
        let operator_id = step.operator_id;
        let index = step.index;
        // After a panic too the region must become free for its next step.
        let execution = Box::pin(self.execute_step(region, step));
        let outcome = kv::supervisor::contain_panic(self.spawn.supervisor(), TASK_NAME, execution).await;
        let result = outcome.unwrap_or_else(|reason| Err(refused(format!("internal error: {reason}"))));
        self.running.lock().remove(&region);

        if let Err(FailedStep { reason, retryable: again }) = result {
            tracing::info!(operator = operator_id, step = index, region = region.0, reason, "a step did not succeed");
            let mut failures = self.failures.lock();
            if failures.len() < FAILURES_MAX {
                failures.push(StepFailure { operator_id, index, region_id: region.0, reason, again });
            }
        }

        self.finished_steps.send_modify(|n| *n += 1);
    }

    async fn execute_step(&self, region: RegionId, step: RegionStep) -> Result<(), FailedStep> {
        let epoch = step.epoch.ok_or_else(|| refused("a step without its region's epoch"))?.into();
        let target = Target { region, epoch, term: None };
        match step.kind {
            Some(Kind::ChangePeers(change)) => {
                let changes: Result<Vec<_>, _> = change.changes.into_iter().map(peer_change).collect();
                self.store.change_peers(&target, changes?).await?;
            }
            Some(Kind::TransferLeader(transfer)) => self.transfer_leader(step.operator_id, &target, transfer).await?,
            Some(Kind::Split(split)) => self.split(&target, split).await?,
            Some(Kind::Merge(merge)) => {
                let into = merge.into.map(Region::try_from).ok_or_else(|| refused("a merge without its target"))?;
                self.merge(&target, &into.map_err(|e| refused(e.to_string()))?).await?;
            }
            None => return Err(refused("a step of a kind that this version does not know")),
        }
        Ok(())
    }

    fn region(&self, target: &Target) -> Result<Arc<Region>, FailedStep> {
        let status = self.store.status(target.region);
        status.map(|r| r.view.region.clone()).ok_or_else(|| refused("the region is not here"))
    }

    async fn transfer_leader(
        &self,
        operator: u64,
        target: &Target,
        step: TransferLeaderStep,
    ) -> Result<(), FailedStep> {
        let region = self.region(target)?;
        let to = StoreId(step.to_store);
        if step.can_wait && self.warm_up.holds_back(operator, &region, to) {
            return Ok(());
        }

        let _flush_guard = self.service.flush_sequences(&region.range).await;
        transfer_leadership(&self.store, &self.service, &self.client, target, to).await?;
        self.warm_up.begin(operator, &region, to);
        Ok(())
    }

    async fn merge(&self, source: &Target, into: &Region) -> Result<(), FailedStep> {
        let _flush_guard = self.service.flush_sequences(&self.region(source)?.range).await;
        let leader_move = self.service.begin_move(&self.client, source).await?;
        let source = leader_move.target();
        Ok(leader_move.merge(into, self.store.merge(&source, into)).await?)
    }

    async fn split(&self, target: &Target, step: SplitStep) -> Result<(), FailedStep> {
        let region = self.region(target)?;
        let keys = match SplitBy::try_from(step.by) {
            Ok(SplitBy::Keys) => step.keys,
            Ok(SplitBy::UncheckedKeys) => {
                self.check_borders(&region, &step.keys)?;
                step.keys
            }
            Ok(SplitBy::Size) => self.split_keys_by_size(&region, step.ids.len()).await?,
            Ok(SplitBy::Load) => Vec::from_iter(self.split_key_by_load(&region)?),
            Err(_) => return Err(refused("a way to split that this version does not know")),
        };
        if keys.is_empty() {
            return Err(refused("no key divides the region"));
        }

        let new_regions = Vec::from_iter(keys.into_iter().zip(step.ids).map(|(key, ids)| new_region(key, ids)));
        let ids = Vec::from_iter(new_regions.iter().map(|new| new.id));
        // Another store may win the first election of a new region.
        let flush_guard = self.service.flush_sequences(&region.range).await;
        let leader_move = self.service.begin_move(&self.client, target).await?;
        let target = leader_move.target();
        let split = async move {
            let _flush_guard = flush_guard;
            self.store.split(&target, new_regions).await
        };
        Ok(leader_move.split(&ids, split).await?)
    }

    fn check_borders(&self, region: &Region, borders: &[Bytes]) -> Result<(), FailedStep> {
        for border in borders {
            if !split_borders::is_valid_border(&*self.engine, &region.range, border)? {
                return Err(refused(format!(
                    "the border {border:x} might lie among the versions of a shorter key: \
                     name the start of a table, an index or a stored key, or use SPLIT AT"
                )));
            }
        }
        Ok(())
    }

    fn split_key_by_load(&self, region: &Region) -> Result<Option<Bytes>, FailedStep> {
        let Some(median) = split_keys::by_load(&region.range, &self.load.samples(region.id)) else { return Ok(None) };

        // A sample need not be a key: a scan resumes at its last key plus further bytes.
        let key = split_borders::stored_key_from(&*self.engine, &region.range, &median)?;
        Ok(key.filter(|key| *key > region.range.start))
    }

    async fn split_keys_by_size(&self, region: &Region, cuts: usize) -> Result<Vec<Bytes>, FailedStep> {
        let mut outliner = SizeHistogramBuilder::new(&*self.engine, &region.range, cuts + 1)?;
        while outliner.advance(&*self.engine)? {
            self.clock.sleep(OUTLINE_PAUSE).await;
        }
        Ok(outliner.outline.cuts(region.range.clone(), cuts + 1))
    }
}

/// Transfers a region's leadership, with its row locks.
pub(crate) async fn transfer_leadership(
    store: &StoreHandle,
    service: &kv::Service,
    client: &kv::Client,
    target: &Target,
    to: StoreId,
) -> Result<(), AdminError> {
    let leader_move = service.begin_move(client, target).await?;
    let target = leader_move.target();
    leader_move.transfer(to, store.transfer_leader(&target, to)).await
}

fn new_region(start: Bytes, ids: NewRegionIds) -> NewRegion {
    NewRegion { start, id: RegionId(ids.region_id), peers: ids.peer_ids.into_iter().map(PeerId).collect() }
}

fn peer_change(change: PeerChangeStep) -> Result<PeerChange, FailedStep> {
    use peer_change_step::Kind;
    Ok(match change.kind.ok_or_else(|| refused("a change of a kind that this version does not know"))? {
        Kind::AddLearner(peer) => PeerChange::AddLearner(Peer::try_from(peer).map_err(|e| refused(e.to_string()))?),
        Kind::Promote(id) => PeerChange::Promote(PeerId(id)),
        Kind::Demote(id) => PeerChange::Demote(PeerId(id)),
        Kind::Remove(id) => PeerChange::Remove(PeerId(id)),
    })
}
