//! Column blocks follow a leadership transfer: the old leader has the new one build the blocks that it has itself.
//!
//! Otherwise each transfer by PD would make the next scan of the region as slow as a first one.

use std::sync::Arc;

use kv::{Client, Clock, Service};
use proto::KeyRange;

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

    /// Has the leaders of `range` build their missing blocks, as far as their memory is free. Ends at the first failure.
    pub async fn run(self: Arc<Self>, range: KeyRange) {
        let _turn = self.turn.lock().await;
        for (range, pushdown) in self.service.blocks_in(&range) {
            let begun = self.clock.now();
            if let Err(error) = self.client.build_blocks_in_background(range, pushdown).await {
                return tracing::debug!(%error, "column blocks did not follow a leadership transfer");
            }
            self.clock.sleep(self.clock.now().since(begun)).await;
        }
    }
}
