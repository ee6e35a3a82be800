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

    /// Tells the process that the whole cluster stops. It then waits neither for a quorum nor for clients to leave.
    pub fn ask_to_stop(&self) {
        self.is_asked_to_stop.send_replace(true);
    }

    /// Completes once [`Node::ask_to_stop`] has been called.
    pub async fn asked_to_stop(&self) {
        // This cannot fail, because the node owns the sender.
        let _ = self.is_asked_to_stop.subscribe().wait_for(|is_asked| *is_asked).await;
    }

    /// Completes when this store is empty, and PD is to remove it. PD does that once [`Node::drain`] has begun, so the
    /// node's clients can leave while it still belongs to the cluster.
    pub async fn removal_is_due(&self) {
        // This cannot fail, because the node owns the sender.
        let _ = self.awaits_removal.subscribe().wait_for(|awaits| *awaits).await;
    }

    /// Returns whether this node runs in a cluster that has other stores.
    pub fn has_peers(&self) -> bool {
        self.store().is_some_and(|own| self.book.has_member_besides(own))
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
