//! Warms up the columnar cache of a region's next leader, so that the first scan after a leader transfer is not slow.
//! The old leader asks the target store to load the same key ranges that it has cached itself.
//!
//! While the warm-up runs, the leader does not start the transfer. PD keeps resending its request, and can still cancel
//! it. An urgent transfer starts at once, and its target is warmed up afterwards.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::{Client, Clock, JobKind, Service, Spawn};
use parking_lot::Mutex;
use proto::{Region, StoreId};
use raftstore::Instant;

/// The longest time that a leader transfer waits for the target store to load the region into its columnar cache. It is
/// kept short, because the wait also delays any urgent transfer of the same region.
const WAIT_AT_MOST: Duration = Duration::from_secs(5);
/// The age at which the record of a cache warm-up is dropped. By then PD has finished or cancelled the leader transfer.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// Runs the background jobs that fill the columnar cache of a region's next leader. That store loads the key ranges
/// that this store has cached.
pub struct WarmUp {
    service: Service,
    client: Client,
    clock: Arc<dyn Clock>,
    spawn: Arc<dyn Spawn>,
    /// The cache warm-ups for pending leader transfers, keyed by PD's id of the transfer: when each began, and whether
    /// it has ended.
    ahead: Mutex<BTreeMap<u64, (Instant, bool)>>,
}

impl WarmUp {
    /// Creates the runner of cache warm-ups. `service` is this store's kv service, which holds its columnar cache.
    pub fn new(service: Service, client: Client, clock: Arc<dyn Clock>, spawn: Arc<dyn Spawn>) -> Arc<Self> {
        Arc::new(WarmUp { service, client, clock, spawn, ahead: Mutex::default() })
    }

    /// Returns whether the leader transfer to `store` must wait for that store to warm up its columnar cache.
    /// `operator` is PD's id of the transfer. The first call with that id starts the warm-up.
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

    /// Starts a background job that warms up the columnar cache of `store`, the region's next leader. That store loads
    /// the parts of the region that are cached here, if it has enough free memory.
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
