//! Advances the GC safe point while this node is PD.

use std::{sync::Arc, time::Duration};

use futures::future::{Either, select};
use kv::Clock;
use proto::Timestamp;

use crate::pd::role::{PdRole, now};

/// The interval between checks for a new safe point.
const PAUSE: Duration = Duration::from_secs(1);
/// The timeout for resolving all locks below a GC safe point, which takes a few minutes with 10,000 regions. After the
/// timeout, the coordinator checks that this node is still PD, and tries again.
const PATIENCE: Duration = Duration::from_secs(20 * 60);

/// The task that advances the safe point while this node is PD.
#[derive(Clone)]
pub struct GcCoordinator {
    /// This node's PD role. The coordinator works only while the node is the active PD.
    pub role: Arc<PdRole>,
    /// The transaction client, used to resolve the locks below a new GC safe point.
    pub client: kv::Client,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

impl GcCoordinator {
    /// Advances the GC safe point and resolves the locks below it, whenever this node is PD. Runs until the node stops.
    pub async fn run(self) {
        loop {
            self.clock.sleep(PAUSE).await;
            let Some(pd) = self.role.service() else { continue };
            match pd.next_safe_point(now(&*self.clock)).await {
                Ok(None) => {}
                Ok(Some(safe_point)) => {
                    if self.resolve_locks(safe_point).await {
                        pd.locks_cleared(safe_point);
                    }
                }
                Err(error) => tracing::debug!(%error, "no safe point could be chosen"),
            }
        }
    }

    /// Resolves all locks of transactions that began below `safe_point`. Returns `false` on a timeout.
    async fn resolve_locks(&self, safe_point: Timestamp) -> bool {
        let ending = std::pin::pin!(self.client.finish_older(safe_point));
        matches!(select(ending, self.clock.sleep(PATIENCE)).await, Either::Left(_))
    }
}
