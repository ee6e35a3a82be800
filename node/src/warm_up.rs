//! Warms up a leadership transfer: the old leader makes the new one build the column blocks that it has itself.
//!
//! Otherwise each transfer by PD would make the next scan of the region as slow as a first one. The leader skips a
//! transfer step while its warm-up runs, and PD repeats the step, so a cancelled operator moves no leadership. An
//! urgent transfer happens first, and is warmed up afterwards.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::{Client, Clock, JobKind, Service, Spawn};
use parking_lot::Mutex;
use proto::{Region, StoreId};
use raftstore::Instant;

/// The longest delay of a transfer for its warm-up. An eviction of the leader has to wait for this operator.
const WAIT_AT_MOST: Duration = Duration::from_secs(5);
/// The age at which a warm-up's entry is dropped. PD has ended its operator by then.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// One node's warm-ups. Each is a background job.
pub struct WarmUp {
    service: Service,
    client: Client,
    clock: Arc<dyn Clock>,
    spawn: Arc<dyn Spawn>,
    /// For each operator: when its warm-up began, and whether it has ended.
    ahead: Mutex<BTreeMap<u64, (Instant, bool)>>,
}

impl WarmUp {
    /// Creates the warm-ups for the column blocks of `service`.
    pub fn new(service: Service, client: Client, clock: Arc<dyn Clock>, spawn: Arc<dyn Spawn>) -> Arc<Self> {
        Arc::new(WarmUp { service, client, clock, spawn, ahead: Mutex::default() })
    }

    /// Whether the operator's transfer to `store` has to wait. The first call begins the warm-up.
    pub fn holds_back(self: &Arc<Self>, operator: u64, region: &Arc<Region>, store: StoreId) -> bool {
        if self.service.blocks_in(&region.range).is_empty() {
            return false;
        }
        let (now, mut ahead) = (self.clock.now(), self.ahead.lock());
        ahead.retain(|_, (begun, _)| now.since(*begun) < FORGOTTEN_AFTER);
        if let Some((begun, has_ended)) = ahead.get(&operator) {
            return !has_ended && now.since(*begun) < WAIT_AT_MOST;
        }
        ahead.insert(operator, (now, false));
        drop(ahead);
        self.begin(operator, region, store);
        true
    }

    /// Makes the replica on `store` build its missing blocks in the background, as far as it has free memory.
    pub fn begin(self: &Arc<Self>, operator: u64, region: &Arc<Region>, store: StoreId) {
        if self.service.blocks_in(&region.range).is_empty() {
            return;
        }
        let (this, region) = (Arc::clone(self), Arc::clone(region));
        self.spawn.spawn_bulk(Box::pin(async move {
            if let Err(error) = this.run(&region, store).await {
                tracing::debug!(%error, "a new leader did not build its column blocks");
            }
            this.ahead.lock().entry(operator).and_modify(|(_, has_ended)| *has_ended = true);
        }));
    }

    async fn run(&self, region: &Arc<Region>, store: StoreId) -> Result<(), kv::Error> {
        let blocks = self.service.blocks_in(&region.range);
        let job = self.client.jobs().start(JobKind::ColumnBlocks, region.range.start.clone(), blocks.len() as u64);
        for (range, pushdown) in blocks {
            if let Err(error) = job.batch(self.client.build_blocks_on(store, region, range, pushdown)).await {
                return job.end(Err(error));
            }
            job.advance(1);
        }
        job.end(Ok(()))
    }
}
