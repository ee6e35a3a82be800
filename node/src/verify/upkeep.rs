//! Keeps a store with quarantined ranges out of the way, until it has lost their replicas.

use std::{sync::Arc, time::Duration};

use kv::Clock;
use proto::{Cf, KeyRange};
use raftstore::{Role, StoreHandle, engine::Engine};

/// The pause between two rounds. PD's records and the change feed wait this long for a quarantined leader.
const INTERVAL: Duration = Duration::from_secs(1);

/// Hands over the leadership of each region with quarantined keys, and releases the ranges whose replicas were removed.
/// Runs until the node stops.
pub(crate) async fn run(store: StoreHandle, engine: Arc<dyn Engine>, clock: Arc<dyn Clock>) {
    loop {
        clock.sleep(INTERVAL).await;
        for range in store.quarantined_ranges().iter() {
            let mut replicas = store.views();
            replicas.retain(|view| view.region.range.intersect(range).is_some());
            for leader in replicas.iter().filter(|view| view.role == Role::Leader) {
                store.read_failed(leader.region.id);
            }

            // In the middle of a split no replica may be listed, but its records are there.
            if replicas.is_empty()
                && is_empty(&*engine, range)
                && let Err(error) = store.set_quarantine(range, &[])
            {
                tracing::warn!(%error, "the end of a quarantine cannot be stored");
            }
        }
    }
}

fn is_empty(engine: &dyn Engine, range: &KeyRange) -> bool {
    engine.snapshot().cursor(Cf::Data, &range.start, &range.end).seek_to_first() == Ok(false)
}
