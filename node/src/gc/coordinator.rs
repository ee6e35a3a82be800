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

/// Advances the GC safe point and resolves the locks below it, whenever this node is PD. Runs until the node stops.
pub async fn run(role: Arc<PdRole>, client: kv::Client, clock: Arc<dyn Clock>) {
    loop {
        clock.sleep(PAUSE).await;
        let Some(pd) = role.service() else { continue };
        match pd.next_safe_point(now(&*clock)).await {
            Ok(None) => {}
            Ok(Some(safe_point)) => {
                if resolve_locks(&client, &*clock, safe_point).await {
                    pd.locks_cleared(safe_point);
                }
            }
            Err(error) => tracing::debug!(%error, "no safe point could be chosen"),
        }
    }
}

/// Resolves all locks of transactions that began below `safe_point`. Returns `false` on a timeout.
async fn resolve_locks(client: &kv::Client, clock: &dyn Clock, safe_point: Timestamp) -> bool {
    let ending = std::pin::pin!(client.finish_older(safe_point));
    matches!(select(ending, clock.sleep(PATIENCE)).await, Either::Left(_))
}
