//! Column blocks go ahead of a leadership transfer: the old leader has the new one build the blocks that it has itself.
//!
//! Otherwise each transfer by PD would make the next scan of the region as slow as a first one.
//! A transfer that can't wait is followed by its warm-up.

use std::sync::Arc;

use kv::{Client, Clock, Service};
use proto::{Region, StoreId};

/// One node's warm-ups. They run one at a time, and take half a core at most.
pub struct WarmUp {
    service: Service,
    client: Client,
    clock: Arc<dyn Clock>,
    turn: tokio::sync::Mutex<()>,
}

impl WarmUp {
    /// For the blocks of `service`.
    pub fn new(service: Service, client: Client, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(WarmUp { service, client, clock, turn: tokio::sync::Mutex::default() })
    }

    /// Has the replica on `store` build its missing blocks, as far as its memory is free. Ends at the first failure.
    pub async fn run(self: Arc<Self>, region: Arc<Region>, store: StoreId) {
        let _turn = self.turn.lock().await;
        for (range, pushdown) in self.service.blocks_in(&region.range) {
            let begun = self.clock.now();
            if let Err(error) = self.client.build_blocks_on(store, &region, range, pushdown).await {
                return tracing::debug!(%error, "a new leader did not build its column blocks");
            }
            self.clock.sleep(self.clock.now().since(begun)).await;
        }
    }
}
