//! Warms up the caches of a region's next leader, so that the first scan or vector search after a leader transfer is
//! not slow. The old leader asks the target store to build the column blocks and graphs that it has itself.
//! In a region that transactions change, it leaves out the blocks that no query has read lately.
//!
//! While the warm-up runs, the leader does not start the transfer. PD keeps resending its request, and can still cancel
//! it. An urgent transfer starts at once, and its target is warmed up afterwards.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::{Client, Clock, JobKind, Service, Spawn};
use parking_lot::Mutex;
use proto::{Region, StoreId};
use raftstore::Instant;

/// The longest time that a leader transfer waits for the target store to load the region into its caches. It is
/// kept short, because the wait also delays any urgent transfer of the same region.
const WAIT_AT_MOST: Duration = Duration::from_secs(5);
/// The age at which the record of a cache warm-up is dropped. By then PD has finished or cancelled the leader transfer.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// Runs the background jobs that fill the caches of a region's next leader. That store loads the key ranges
/// that this store has cached.
pub struct WarmUp {
    service: Service,
    client: Client,
    clock: Arc<dyn Clock>,
    spawn: Arc<dyn Spawn>,
    /// The cache warm-ups for pending leader transfers, keyed by PD's id of the transfer: when each began, and whether
    /// it has ended.
    transfer_warm_ups: Mutex<BTreeMap<u64, (Instant, bool)>>,
}

impl WarmUp {
    /// Creates the runner of cache warm-ups. `service` is this store's kv service, which holds its caches.
    pub fn new(service: Service, client: Client, clock: Arc<dyn Clock>, spawn: Arc<dyn Spawn>) -> Arc<Self> {
        Arc::new(WarmUp { service, client, clock, spawn, transfer_warm_ups: Mutex::default() })
    }

    /// Returns whether the leader transfer to `store` must wait for that store to warm up its caches.
    /// `operator` is PD's id of the transfer. The first call with that id starts the warm-up.
    pub fn holds_back(self: &Arc<Self>, operator: u64, region: &Arc<Region>, store: StoreId) -> bool {
        if !self.is_cached(region) {
            return false;
        }

        let now = self.clock.now();
        let mut warm_ups = self.transfer_warm_ups.lock();
        warm_ups.retain(|_, (started_at, _)| now.since(*started_at) < FORGOTTEN_AFTER);
        if let Some((started_at, has_ended)) = warm_ups.get(&operator) {
            return !has_ended && now.since(*started_at) < WAIT_AT_MOST;
        }
        warm_ups.insert(operator, (now, false));
        drop(warm_ups);

        self.begin(operator, region, store);
        true
    }

    /// Starts a background job that warms up the caches of `store`, the region's next leader. That store loads
    /// the parts of the region that are cached here, if it has enough free memory.
    pub fn begin(self: &Arc<Self>, operator: u64, region: &Arc<Region>, store: StoreId) {
        if !self.is_cached(region) {
            return;
        }

        let this = Arc::clone(self);
        let region = Arc::clone(region);
        self.spawn.spawn_bulk(Box::pin(async move {
            if let Err(error) = this.run(&region, store).await {
                tracing::debug!(%error, "a new leader did not warm up its caches");
            }
            this.transfer_warm_ups.lock().entry(operator).and_modify(|(_, has_ended)| *has_ended = true);
        }));
    }

    fn is_cached(&self, region: &Region) -> bool {
        !self.service.blocks_to_warm(&region.range).is_empty() || !self.service.graphs_in(&region.range).is_empty()
    }

    async fn run(&self, region: &Arc<Region>, store: StoreId) -> Result<(), kv::Error> {
        self.build_blocks(region, store).await?;
        for (range, index) in self.service.graphs_in(&region.range) {
            self.client.build_graph_on(store, region, range, index).await?;
        }
        Ok(())
    }

    async fn build_blocks(&self, region: &Arc<Region>, store: StoreId) -> Result<(), kv::Error> {
        let blocks = self.service.blocks_to_warm(&region.range);
        if blocks.is_empty() {
            return Ok(());
        }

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
