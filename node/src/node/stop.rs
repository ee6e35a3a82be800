//! Tells when a node must stop, and hands its work to others before it does.

use std::{sync::atomic::Ordering, time::Duration};

use futures::future::BoxFuture;

use super::Node;
use crate::drain;

impl Node {
    /// Completes with the reason when the node must stop: `--join` names another cluster, its store was removed, or
    /// [`crate::admission`] has ended it.
    pub async fn must_end(&self) -> String {
        let mut end = self.stop_reason.subscribe();
        let reason = end.wait_for(Option::is_some).await.expect("the node owns the sender");
        reason.clone().unwrap_or_default()
    }

    /// Transfers the leadership of all this store's regions to other stores. Waits up to `limit` for that to finish.
    pub fn drain(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(running) = self.running.get() {
                // Set `stopping` first. The next heartbeat reports it to PD, which then moves no leaders to this store.
                self.stopping.store(true, Ordering::Relaxed);
                let _flush_guard = running.kv_rpc.service.flush_sequences(&proto::KeyRange::default()).await;
                let own_pd = running.role.service();
                drain::hand_over(&running.store, &running.kv_rpc.service, &running.client, &*self.drivers.clock, limit)
                    .await;

                // The role sends this in the background too, but the process may end before it arrives.
                if let Some(service) = own_pd
                    && !running.role.leadership().borrow().serves
                {
                    running.pd.clone().hand_over_timestamps(service.resign()).await;
                }
            }
        })
    }
}
